//! How far a table has read one partition, and whether the log still has what it read.

use serde::{Deserialize, Serialize};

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
}

impl Position {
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

    pub(crate) fn rewind(&mut self, to: i64) {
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
