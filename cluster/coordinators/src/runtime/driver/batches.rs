//! Builds record batches from a coordinator's records.
//!
//! Splits a step's records into batches, sets the producer fields, and maps append failures to client errors.
//! It does not append.

use bytes::Bytes;
use ottla_coordinator::shard::{
    CoordinatorError, Producer, ShardRecord, TransactionMarker, TransactionResult,
};
use ottla_protocol::error_code::KafkaError;
use ottla_protocol::model::Now;
use ottla_protocol::records::{
    BatchBuilder, BatchError, BatchHeader, BuildError, Compression, ControlType, EndTxnMarker,
    HEADER, NO_SEQUENCE, NewRecord,
};
use ottla_replication::partition::PartitionError;
use ottla_storage::log::LeaderBatch;

use crate::runtime::commit_tracker::to_coordinator_error;

/// Records of one step go into batches of about this size, well below any topic's limit.
pub(super) const BATCH_BYTES: usize = 512 << 10;

/// The largest record that a shard has tried to write, until its key gets a smaller one.
#[derive(Debug, Default)]
pub(super) struct LargestRecord(Option<(Bytes, usize)>);

impl LargestRecord {
    pub(super) fn observe(&mut self, records: &[ShardRecord]) {
        for ShardRecord { key, value } in records {
            let size = key.len() + value.as_ref().map_or(0, Bytes::len);
            if self.0.as_ref().is_none_or(|(largest, bytes)| size > *bytes || key == largest) {
                self.0 = Some((key.clone(), size));
            }
        }
    }

    pub(super) fn bytes(&self) -> Option<usize> {
        self.0.as_ref().map(|(_, bytes)| *bytes)
    }
}

/// A batch of a coordinator's records, in the transaction of `producer` if there is one.
pub(super) fn batch(
    records: &[ShardRecord],
    now: Now,
    producer: Option<Producer>,
) -> Result<LeaderBatch, AppendFailure> {
    let mut builder = BatchBuilder::new(Compression::NONE);
    if let Some(Producer { id, epoch }) = producer {
        // No sequence number, as in Kafka: these batches are never resent.
        builder = builder.with_producer(id, epoch, NO_SEQUENCE).with_transactional();
    }
    for record in records {
        builder.push(NewRecord {
            key: Some(&record.key),
            value: record.value.as_deref(),
            ..NewRecord::at(now.wall)
        })?;
    }
    to_leader_batch(&builder.build()?)
}

/// The control batch of a marker.
pub(super) fn marker_batch(
    marker: &TransactionMarker,
    now: Now,
) -> Result<LeaderBatch, AppendFailure> {
    let TransactionMarker { producer, coordinator_epoch, result } = *marker;
    let kind = match result {
        TransactionResult::Commit => ControlType::Commit,
        TransactionResult::Abort => ControlType::Abort,
    };
    let marker = EndTxnMarker { kind, coordinator_epoch };
    to_leader_batch(&marker.batch(producer.id, producer.epoch, now.wall)?)
}

fn to_leader_batch(bytes: &Bytes) -> Result<LeaderBatch, AppendFailure> {
    Ok(LeaderBatch { header: BatchHeader::parse(bytes)?, payload: bytes.slice(HEADER..) })
}

#[derive(Debug, thiserror::Error)]
pub(super) enum AppendFailure {
    #[error(transparent)]
    Build(#[from] BuildError),
    #[error(transparent)]
    Header(#[from] BatchError),
    #[error(transparent)]
    Partition(#[from] PartitionError),
}

impl AppendFailure {
    pub(super) fn client_error(&self) -> CoordinatorError {
        match self {
            Self::Build(_) | Self::Header(_) => CoordinatorError::RecordTooLarge,
            Self::Partition(error) => to_coordinator_error(error.code()),
        }
    }
}

/// Splits a step's records into chunks of about one batch each.
pub(super) fn chunks(records: &[ShardRecord]) -> impl Iterator<Item = &[ShardRecord]> {
    let mut rest = records;
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let full = rest.iter().position(|record| {
            let before = bytes;
            bytes += record.size();
            before > 0 && bytes > BATCH_BYTES
        });
        let (chunk, after) = rest.split_at(full.unwrap_or(rest.len()));
        rest = after;
        (!chunk.is_empty()).then_some(chunk)
    })
}
