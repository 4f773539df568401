//! Tells work that runs without a log's lock whether the log has changed under it.

use std::path::Path;
use std::sync::Arc;

use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::Offset;

use super::PartitionLog;

/// Earlier truncations are merged, which can only make one seem more recent.
const RECENT_MAX: usize = 8;

/// The truncations of a log in this process.
#[derive(Debug, Default)]
pub(super) struct Truncations {
    /// Their numbers and offsets, both ascending. One to a lower offset hides the earlier ones.
    recent: Vec<(u64, Offset)>,
}

impl Truncations {
    pub(super) fn count(&self) -> u64 {
        self.recent.last().map_or(0, |(number, _)| *number)
    }

    pub(super) fn record(&mut self, at: Offset) {
        let number = self.count() + 1;
        self.recent.retain(|(_, earlier)| *earlier < at);
        self.recent.push((number, at));
        if self.recent.len() > RECENT_MAX {
            self.recent[1].1 = self.recent[0].1;
            self.recent.remove(0);
        }
    }

    /// The lowest offset of the truncations after the first `count`.
    fn lowest_since(&self, count: u64) -> Option<Offset> {
        self.recent.iter().find(|(number, _)| *number > count).map(|(_, at)| *at)
    }
}

/// The files of a log at one moment.
#[derive(Clone, Debug)]
pub struct LogVersion {
    /// Each opening allocates its own.
    root: Arc<Path>,
    truncations: u64,
    swaps: u64,
}

impl LogVersion {
    #[must_use]
    pub fn of(log: &PartitionLog) -> Self {
        let truncations = log.truncations.count();
        Self { root: Arc::clone(&log.dir.root), truncations, swaps: log.swaps }
    }

    /// Whether the log was replaced or opened again.
    #[must_use]
    pub fn was_replaced(&self, log: &PartitionLog) -> bool {
        !Arc::ptr_eq(&self.root, &log.dir.root)
    }

    /// A replacement counts too.
    #[must_use]
    pub fn was_truncated(&self, log: &PartitionLog) -> bool {
        self.was_truncated_below(Offset(i64::MAX), log)
    }

    pub(super) fn was_truncated_below(&self, end: Offset, log: &PartitionLog) -> bool {
        let lowest = log.truncations.lowest_since(self.truncations);
        self.was_replaced(log)
            || lowest.is_some_and(|at| at < end || PlantedBug::RefusalFailsDisk.is_active())
    }

    #[must_use]
    pub const fn was_cleaned(&self, log: &PartitionLog) -> bool {
        self.swaps != log.swaps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_truncation_is_never_overestimated() {
        let offsets = [50, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 30, 24, 40].map(Offset);
        let mut truncations = Truncations::default();
        for (index, at) in offsets.into_iter().enumerate() {
            truncations.record(at);
            assert_eq!(truncations.count(), index as u64 + 1);
            assert_eq!(truncations.lowest_since(truncations.count()), None);
            for since in 0..=index {
                let lowest = offsets[since..=index].iter().min().copied();
                assert!(truncations.lowest_since(since as u64).unwrap() <= lowest.unwrap());
            }
        }
        assert_eq!(truncations.lowest_since(offsets.len() as u64 - 1), Some(Offset(40)));
    }
}
