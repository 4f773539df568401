//! Turns a partition's batches into rows, as a `read_committed` consumer sees them.
//!
//! Invariant: every offset that the position passes is a row, a transaction marker, an aborted record, a
//! reported gap, or was missing before the table could have read it.

use std::collections::BTreeMap;
use std::ops::ControlFlow::{self, Break, Continue};

use ottla_protocol::model::{Offset, ProducerId, Timestamp};
use ottla_protocol::records::{
    Batch, BatchError, BatchIter, HeaderIter, ReadCommittedFilter, ValidationRules, Visibility,
};

use crate::position::Position;
use crate::status::{EpochOrder, Gap, GapCause};

/// A restored compacted partition does not record where its gap is. Compaction leaves none of this length.
const RESTORE_GAP_MIN: i64 = 100_000_000;
/// Begins the error of a row that holds a whole batch. Tables have it stored.
pub(crate) const UNREADABLE_BATCH: &str = "the batch up to offset";

#[derive(Clone, Debug, Default)]
pub struct Row<'a> {
    pub partition: i32,
    pub offset: i64,
    pub epoch: i32,
    pub timestamp_ms: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: Option<HeaderIter<'a>>,
    /// Set if `value` is a whole batch whose records cannot be read.
    pub error: Option<&'a str>,
}

/// Takes a row, or breaks without taking it.
pub type Sink<'a> = dyn FnMut(&Row<'_>) -> ControlFlow<()> + 'a;

/// The result of one read.
#[derive(Clone, Debug, Default)]
pub struct Chunk {
    pub batches: bytes::Bytes,
    /// The first offset of each aborted transaction, by producer id and marker offset.
    pub aborted: BTreeMap<(i64, i64), i64>,
    /// The log has no other batch below this offset.
    pub next: i64,
}

#[derive(Clone, Debug)]
pub struct Cursor {
    pub partition: i32,
    pub position: Position,
    /// The last stable offset when the round began.
    pub end: i64,
    /// The source had deleted the offsets below this one before a mirror began.
    pub mirrored_start: i64,
    /// A mirror copied the offsets below this one, with the gaps of its source.
    pub mirrored_end: i64,
    /// Where the log continued after a restore. It is 0 for a restored compacted partition.
    pub restored_end: Option<i64>,
    pub now: Timestamp,
    /// At most one for each cause.
    pub gaps: Vec<Gap>,
}

impl Cursor {
    #[must_use]
    pub const fn is_done(&self) -> bool {
        self.position.next >= self.end
    }

    /// Goes back to where the log diverges from the table.
    pub fn rewind(&mut self, to: i64, epochs: EpochOrder) {
        self.add_gap(GapCause::Truncated, to, self.position.next);
        if let Some(gap) = self.gaps.iter_mut().find(|gap| gap.cause == GapCause::Truncated) {
            gap.epochs = epochs;
        }
        self.position.rewind(to);
    }

    /// Passes the offsets below the log start offset.
    pub fn skip_deleted(&mut self, log_start: i64) {
        let from = if self.position.epochs.is_empty() { self.mirrored_start } else { 0 };
        self.skip(GapCause::Deleted, from, log_start);
    }

    fn skip_removed(&mut self, to: i64) {
        self.skip(GapCause::Removed, self.position.initial_end.max(self.mirrored_end), to);
    }

    fn skip(&mut self, cause: GapCause, reported_from: i64, to: i64) {
        let from = self.position.next.max(reported_from);
        self.position.next = self.position.next.max(to);
        if from >= to {
            return;
        }
        match self.restored_end {
            // Markers follow the gap, so it ends a little earlier.
            Some(end) if from < end && (end <= to || cause == GapCause::Removed) => {
                let end = end.min(to);
                self.add_gap(GapCause::Restore, from, end);
                self.add_gap(cause, end, to);
            }
            Some(end) if (end == 0 || from < end) && to - from >= RESTORE_GAP_MIN => {
                self.add_gap(GapCause::Restore, from, to)
            }
            _ => self.add_gap(cause, from, to),
        }
    }

    fn add_gap(&mut self, cause: GapCause, from: i64, to: i64) {
        let offsets = to.abs_diff(from);
        match self.gaps.iter_mut().find(|gap| gap.cause == cause) {
            _ if offsets == 0 => {}
            Some(gap) => (gap.to, gap.offsets) = (to, gap.offsets + offsets),
            None => self.gaps.push(Gap {
                partition: self.partition,
                cause,
                from,
                to,
                offsets,
                found_at_ms: self.now.0,
                epochs: EpochOrder::Unknown,
            }),
        }
    }

    /// Sends the chunk's rows from the position on. After a break, the position is at the refused row.
    ///
    /// # Errors
    /// The chunk does not consist of batches.
    pub fn read(
        &mut self,
        chunk: &Chunk,
        sink: &mut Sink<'_>,
    ) -> Result<ControlFlow<()>, BatchError> {
        // The batches before the position are skipped, and so are the transactions that end there.
        let aborted = chunk.aborted.iter().filter(|((_, marker), _)| *marker >= self.position.next);
        let mut filter = ReadCommittedFilter::new(
            aborted.map(|((id, _), first)| (ProducerId(*id), Offset(*first))),
        );
        for batch in BatchIter::new(&chunk.batches) {
            let batch = batch?;
            let header = batch.header();
            let (base, next) = (header.base_offset.0, header.next_offset().0);
            if base >= self.end {
                break;
            }
            if next <= self.position.next {
                continue;
            }
            let visibility = filter.classify(header);
            if header.records_count == 0 {
                self.skip_removed(next);
                continue;
            }
            self.skip_removed(base);
            if visibility == Visibility::Visible && self.read_batch(&batch, sink).is_break() {
                self.position.remember(header);
                return Ok(Break(()));
            }
            self.position.advance(header.leader_epoch.0, next);
            self.position.remember(header);
        }
        self.skip_removed(chunk.next.min(self.end));
        Ok(Continue(()))
    }

    fn read_batch(&mut self, batch: &Batch<'_>, sink: &mut Sink<'_>) -> ControlFlow<()> {
        // A mirror stores batches that no producer could write here.
        self.read_records(batch, sink).unwrap_or_else(|error| {
            let header = batch.header();
            if self.position.next >= header.next_offset().0 {
                return Continue(());
            }
            sink(&Row {
                partition: self.partition,
                offset: self.position.next,
                epoch: header.leader_epoch.0,
                timestamp_ms: header.max_timestamp.0,
                value: Some(batch.bytes()),
                error: Some(&format!(
                    "{UNREADABLE_BATCH} {} cannot be read: {error}",
                    header.last_offset()
                )),
                ..Row::default()
            })
        })
    }

    fn read_records(
        &mut self,
        batch: &Batch<'_>,
        sink: &mut Sink<'_>,
    ) -> Result<ControlFlow<()>, String> {
        let (epoch, next) = (batch.header().leader_epoch.0, batch.header().next_offset().0);
        let records = batch.records(ValidationRules::default().decompressed_bytes_max);
        for record in &records.map_err(|error| error.to_string())? {
            let record = record.map_err(|error| error.to_string())?;
            let offset = record.offset.0;
            if offset >= next {
                return Err(format!("it has a record with offset {offset}"));
            }
            if offset < self.position.next {
                continue;
            }
            self.skip_removed(offset);
            let row = Row {
                partition: self.partition,
                offset,
                epoch,
                timestamp_ms: record.timestamp.0,
                key: record.key,
                value: record.value,
                headers: Some(record.headers()),
                error: None,
            };
            if sink(&row).is_break() {
                return Ok(Break(()));
            }
            self.position.advance(epoch, offset + 1);
        }
        self.skip_removed(next);
        Ok(Continue(()))
    }
}
