//! [`Truncations`]: the ranges of offsets in which a table keeps records that its topic has lost.
//!
//! Invariant: outside these ranges, a partition's offsets order its rows.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::gap::{EpochOrder, Gap, GapCause};

/// For each partition. Beyond that, the two oldest ranges become one.
const RANGES_MAX: usize = 4;

/// Unlike a table's gaps, none is ever forgotten. Each partition's ranges are disjoint and ascending.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Truncations(BTreeMap<i32, Vec<Truncation>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Truncation {
    from: i64,
    /// Exclusive.
    to: i64,
    epochs: EpochOrder,
}

impl Truncation {
    fn join(self, other: Self) -> Self {
        Self {
            from: self.from.min(other.from),
            to: self.to.max(other.to),
            epochs: self.epochs.max(other.epochs),
        }
    }
}

impl Truncations {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adding a gap again changes nothing.
    pub(crate) fn add(&mut self, gaps: &[Gap]) {
        for gap in gaps.iter().filter(|gap| gap.cause == GapCause::Truncated) {
            let ranges = self.0.entry(gap.partition).or_default();
            let new = Truncation { from: gap.from, to: gap.to, epochs: gap.epochs };
            // A table can go back in several steps, each of which ends where the previous one began.
            let touching = ranges.extract_if(.., |old| old.from <= new.to && new.from <= old.to);
            let joined = touching.fold(new, Truncation::join);
            ranges.insert(ranges.partition_point(|old| old.from < joined.from), joined);
            if ranges.len() > RANGES_MAX {
                let oldest = ranges.remove(0);
                ranges[0] = ranges[0].join(oldest);
            }
        }
    }

    /// The ranges with this order, and their partitions.
    pub(crate) fn ranges(&self, epochs: EpochOrder) -> Vec<(i32, Range<i64>)> {
        let all = self.0.iter().flat_map(|(index, all)| all.iter().map(move |one| (*index, one)));
        let wanted = all.filter(|(_, one)| one.epochs == epochs);
        wanted.map(|(index, one)| (index, one.from..one.to)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gap::EpochOrder::{Increasing, Repeated};
    use crate::round::Progress;

    fn gap(partition: i32, Range { start: from, end: to }: Range<i64>, epochs: EpochOrder) -> Gap {
        Gap { partition, cause: GapCause::Truncated, from, to, offsets: 1, found_at_ms: 0, epochs }
    }

    #[test]
    fn a_restore_takes_over_the_ranges_that_it_touches() {
        let gaps =
            [gap(0, 30..40, Increasing), gap(0, 10..20, Increasing), gap(0, 5..10, Repeated)];
        let mut all = Truncations::default();
        for _ in 0..2 {
            all.add(&gaps);
            assert_eq!(all.ranges(Repeated), [(0, 5..20)]);
            assert_eq!(all.ranges(Increasing), [(0, 30..40)]);
        }
    }

    #[test]
    fn no_range_is_forgotten_with_its_gap() {
        let mut progress = Progress::default();
        progress.add_gaps(&Vec::from_iter((0..100).map(|index| gap(index, 0..1, Repeated))));
        progress.add_gaps(&Vec::from_iter((1..7).map(|n| gap(0, n * 10..n * 10 + 1, Increasing))));
        let repeated = progress.truncations.ranges(Repeated);
        assert_eq!((repeated.len(), &repeated[0]), (100, &(0, 0..31)));
        assert_eq!(progress.truncations.ranges(Increasing).len(), RANGES_MAX - 1);
    }
}
