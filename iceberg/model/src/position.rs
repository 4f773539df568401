//! How far a table has read one partition, and whether the log still has what it read.

use ottla_protocol::records::BatchHeader;
use serde::{Deserialize, Serialize};

use crate::status::EpochOrder;

/// An unclean election that goes back over more epochs is placed by the log's epochs alone.
const EPOCHS_MAX: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The first offset that the table lacks.
    pub next: i64,
    /// The latest leader epochs, each with the offset after the last record that was read in it.
    pub epochs: Vec<(i32, i64)>,
    /// Where reading began in the first of `epochs`.
    pub epochs_start: i64,
    /// The partition's end when the table began. Earlier offsets may have been compacted already.
    pub initial_end: i64,
    /// The first batch that was read in each of the latest epochs. 0.3.0 drops this field and the next.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub first_batches: Vec<Fingerprint>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_batch: Option<Fingerprint>,
}

/// Identifies a batch that was read. A cluster whose disks were all restored uses leader epochs again,
/// and only the contents then show that the log has other records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    epoch: i32,
    offset: i64,
    last_offset: i64,
    crc: u32,
}

impl Fingerprint {
    /// `None` if compaction has rewritten the batch, which each replica does at its own time.
    fn of(header: &BatchHeader) -> Option<Self> {
        let is_whole = header.records_count - 1 == header.last_offset_delta;
        (is_whole && !header.attributes.has_delete_horizon()).then_some(Self {
            epoch: header.leader_epoch.0,
            offset: header.base_offset.0,
            last_offset: header.last_offset().0,
            crc: header.crc,
        })
    }

    /// Whether `found` is another batch with some of the same offsets. `None` if compaction hides that.
    fn is_replaced_by(&self, found: &BatchHeader) -> Option<bool> {
        let found = Self::of(found).filter(|found| found.offset <= self.last_offset)?;
        Some((found.offset, found.crc) != (self.offset, self.crc))
    }
}

impl Position {
    /// Takes each batch that the position has passed, in whole or in part.
    pub(crate) fn remember(&mut self, header: &BatchHeader) {
        let Some(batch) = Fingerprint::of(header).filter(|batch| batch.offset < self.next) else {
            return;
        };
        self.last_batch = Some(batch);
        if self.first_batches.last().is_none_or(|first| first.epoch != batch.epoch) {
            self.first_batches.push(batch);
            self.first_batches.drain(..self.first_batches.len().saturating_sub(EPOCHS_MAX));
        }
    }

    /// The offset from which the log has other batches than the table read, if it does. `read` returns the
    /// log's first batch from an offset on, and is usually called twice.
    pub fn replaced_from(&self, read: impl Fn(i64) -> Option<BatchHeader>) -> Option<i64> {
        // The log may start or end within a batch that it has lost.
        let read = |batch: &Fingerprint| read(batch.offset).or_else(|| read(batch.last_offset));
        // A leader writes an offset only once, so another batch in the same epoch shows a reused epoch.
        let reused = self.last_batch.filter(|last| {
            let found = read(last).filter(|found| found.leader_epoch.0 == last.epoch);
            found.is_some_and(|found| last.is_replaced_by(&found) == Some(true))
        });
        let compare = |first: &Fingerprint| match reused {
            Some(last) if last.epoch == first.epoch => Some((first.offset, true)),
            _ => Some((first.offset, first.is_replaced_by(&read(first)?)?)),
        };
        let compared = self.first_batches.iter().rev().filter_map(compare);
        compared.map_while(|(offset, is_replaced)| is_replaced.then_some(offset)).min()
    }

    pub(crate) fn advance(&mut self, epoch: i32, next: i64) {
        if self.epochs.is_empty() {
            self.epochs_start = self.next;
        }
        self.next = next;
        match self.epochs.last_mut() {
            Some(last) if last.0 == epoch => last.1 = next,
            _ => {
                if self.epochs.len() >= EPOCHS_MAX {
                    self.epochs_start = self.epochs.remove(0).1;
                }
                self.epochs.push((epoch, next));
            }
        }
    }

    /// The offset from which the log differs from what the table has read, if it does. `local` is the range
    /// on the leader's disk, and `epoch_end` answers as OffsetForLeaderEpoch does (KIP-320).
    pub fn divergence(
        &self,
        local: std::ops::Range<i64>,
        epoch_end: impl Fn(i32) -> Option<(i32, i64)>,
    ) -> Option<i64> {
        let mut common = self.next.min(local.end);
        for (age, &(epoch, end)) in self.epochs.iter().rev().enumerate() {
            // A log need not remember the epochs of records that have left its disk.
            let found = epoch_end(epoch).or_else(|| (end <= local.start).then_some((epoch, end)));
            let Some((found_epoch, found_end)) = found else { continue };
            if age > 0 || found_end < end {
                common = common.min(end).min(found_end);
            }
            if found_epoch == epoch {
                break;
            }
            if age + 1 == self.epochs.len() {
                // The log has none of these epochs, however long it is.
                common = common.min(self.epochs_start);
            }
        }
        (common < self.next).then_some(common)
    }

    /// Whether the log's records from the offset `diverged` on, and all future ones, have higher epochs than
    /// those that were read. `epoch_end` is as for [`Self::divergence`].
    pub fn epoch_order(
        &self,
        diverged: i64,
        leader_epoch: i32,
        epoch_end: impl Fn(i32) -> Option<(i32, i64)>,
    ) -> EpochOrder {
        let is_repeated = self.epochs.last().is_some_and(|&(last, _)| {
            leader_epoch <= last || epoch_end(last).is_some_and(|(_, end)| end > diverged)
        });
        if is_repeated { EpochOrder::Repeated } else { EpochOrder::Increasing }
    }

    /// Forgets what was read from this offset on.
    pub fn rewind(&mut self, to: i64) {
        self.first_batches.retain(|batch| batch.offset < to);
        self.last_batch = None;
        self.next = to;
        self.initial_end = self.initial_end.min(to);
        if to <= self.epochs_start {
            self.epochs.clear();
        } else if let Some(last) = self.epochs.iter().position(|(_, end)| *end >= to) {
            self.epochs.truncate(last + 1);
            self.epochs[last].1 = to;
        }
    }
}
