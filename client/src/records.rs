//! Decodes the batches of a Fetch response into a [`RecordView`] for each record.
//!
//! Control batches, aborted transactions and records outside the offset range are skipped. Corrupt batches
//! are reported. Keys and values are never copied. Invariant: records are visited in offset order, each at
//! most once.

use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::model::{Offset, ProducerId};
use ottla_protocol::records::{Batch, BatchIter, ReadCommittedFilter, Visibility};

use crate::position::FetchPosition;

/// The maximum decompressed size of one batch.
pub(crate) const MAX_DECOMPRESSED_BYTES: usize = 1 << 30;

/// One record, borrowed from the Fetch response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordView<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub offset: i64,
    /// The leader epoch of the record's batch.
    pub epoch: i32,
    /// Epoch milliseconds, or -1 if the record has no timestamp.
    pub timestamp: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: Vec<(&'a [u8], Option<&'a [u8]>)>,
}

/// Fetched batches of one partition, with the bounds that decide which records are visible.
#[derive(Clone, Debug)]
pub struct Chunk {
    pub topic: Arc<str>,
    pub partition: i32,
    pub records: Bytes,
    /// The first visible offset.
    pub from: i64,
    /// The exclusive end offset, or `None` for no limit.
    pub until: Option<i64>,
    /// The aborted transactions to skip, as (producer id, first offset).
    pub aborted: Vec<(i64, i64)>,
}

/// Whether to continue after a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    Next,
    Stop,
}

/// A batch that cannot be read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{topic}-{partition} at offset {offset}: {cause}")]
pub struct CorruptBatch {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    pub cause: String,
}

impl Chunk {
    /// The position after the last complete batch, or `from` if there is none.
    pub fn next_position(&self) -> FetchPosition {
        let last = BatchIter::new(&self.records).map_while(Result::ok).last();
        last.map_or_else(
            || FetchPosition::at(self.from),
            |batch| FetchPosition {
                offset: batch.header().next_offset().0.max(self.from),
                epoch: batch.header().leader_epoch.0,
            },
        )
    }

    /// Calls `visit` with every visible record, until it returns `Step::Stop`.
    pub fn visit(
        &self,
        mut visit: impl FnMut(&RecordView<'_>) -> Step,
    ) -> Result<Step, CorruptBatch> {
        let aborted = self.aborted.iter().map(|(id, first)| (ProducerId(*id), Offset(*first)));
        let mut filter = ReadCommittedFilter::new(aborted);
        for batch in BatchIter::new(&self.records) {
            let batch = batch.map_err(|error| self.corrupt(self.from, &error))?;
            let header = batch.header();
            if filter.classify(header) != Visibility::Visible || header.last_offset().0 < self.from
            {
                continue;
            }
            if self.visit_batch(&batch, &mut visit)? == Step::Stop {
                return Ok(Step::Stop);
            }
        }
        Ok(Step::Next)
    }

    fn visit_batch(
        &self,
        batch: &Batch<'_>,
        visit: &mut impl FnMut(&RecordView<'_>) -> Step,
    ) -> Result<Step, CorruptBatch> {
        let base = batch.header().base_offset.0;
        batch.check_crc().map_err(|error| self.corrupt(base, &error))?;
        let records =
            batch.records(MAX_DECOMPRESSED_BYTES).map_err(|error| self.corrupt(base, &error))?;
        for record in &records {
            let record = record.map_err(|error| self.corrupt(base, &error))?;
            let offset = record.offset.0;
            if offset < self.from || self.until.is_some_and(|until| offset >= until) {
                continue;
            }
            let headers: Result<Vec<_>, _> = record.headers().collect();
            let view = RecordView {
                topic: &self.topic,
                partition: self.partition,
                offset,
                epoch: batch.header().leader_epoch.0,
                timestamp: record.timestamp.0,
                key: record.key,
                value: record.value,
                headers: headers.map_err(|error| self.corrupt(offset, &error))?,
            };
            if visit(&view) == Step::Stop {
                return Ok(Step::Stop);
            }
        }
        Ok(Step::Next)
    }

    fn corrupt(&self, offset: i64, cause: &impl ToString) -> CorruptBatch {
        CorruptBatch {
            topic: self.topic.to_string(),
            partition: self.partition,
            offset,
            cause: cause.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_protocol::model::{ProducerEpoch, Timestamp};
    use ottla_protocol::records::{
        BatchBuilder, Compression, ControlType, EndTxnMarker, NewRecord,
    };

    fn batch(base: i64, values: &[&str]) -> BatchBuilder {
        let mut builder = BatchBuilder::new(Compression::NONE).with_base_offset(Offset(base));
        for value in values {
            let record = NewRecord { value: Some(value.as_bytes()), ..NewRecord::at(Timestamp(7)) };
            builder.push(record).expect("small");
        }
        builder
    }

    fn chunk(batches: Vec<Bytes>, from: i64, until: Option<i64>) -> Chunk {
        let records = batches.concat().into();
        Chunk { topic: "t".into(), partition: 0, records, from, until, aborted: Vec::new() }
    }

    fn offsets(chunk: &Chunk) -> Vec<i64> {
        let mut seen = Vec::new();
        let visited = chunk.visit(|record| {
            seen.push(record.offset);
            Step::Next
        });
        visited.expect("whole");
        seen
    }

    #[test]
    fn only_the_requested_range_is_visible() {
        let two = vec![
            batch(0, &["a", "b", "c"]).build().expect("built"),
            batch(3, &["d", "e"]).build().expect("built"),
        ];
        let chunk = chunk(two, 1, Some(4));
        assert_eq!(offsets(&chunk), [1, 2, 3]);
        assert_eq!(chunk.next_position().offset, 5);
    }

    #[test]
    fn aborted_transactions_are_left_out() {
        let txn_batch = |base: i64, producer: i64| {
            batch(base, &["x", "y"])
                .with_producer(ProducerId(producer), ProducerEpoch(0), 0)
                .with_transactional()
                .build()
                .expect("built")
        };
        let marker = EndTxnMarker { kind: ControlType::Abort, coordinator_epoch: 0 }
            .batch(ProducerId(1), ProducerEpoch(0), Timestamp(7))
            .expect("built");
        let mut marker = marker.to_vec();
        marker[..8].copy_from_slice(&4i64.to_be_bytes());
        let batches = vec![txn_batch(0, 1), txn_batch(2, 2), marker.into(), txn_batch(5, 1)];
        let mut chunk = chunk(batches, 0, None);
        chunk.aborted = vec![(1, 0)];
        assert_eq!(offsets(&chunk), [2, 3, 5, 6]);
        chunk.aborted.clear();
        assert_eq!(offsets(&chunk), [0, 1, 2, 3, 5, 6]);
    }

    #[test]
    fn a_corrupt_batch_reports_its_cause() {
        let mut bytes = batch(0, &["a"]).build().expect("built").to_vec();
        let last = bytes.len() - 1;
        bytes[last] ^= 1;
        let error = chunk(vec![bytes.into()], 0, None).visit(|_| Step::Next).expect_err("damaged");
        assert!(error.cause.contains("CRC"), "{error}");
    }
}
