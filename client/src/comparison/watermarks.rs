//! Decides from the replicas' watermarks which offsets to compare, and whether a last stable offset differs.
//!
//! Under load, no two replicas are asked at the same high watermark. But the last stable offset only grows
//! with it. So a replica that has reached another one's high watermark must also have reached its last stable
//! offset; otherwise they disagree about a transaction.

use std::ops::Range;

use super::verdict::{Delivered, Difference};

#[derive(Clone, Copy, Debug)]
pub(super) struct Watermarks {
    pub(super) broker: i32,
    pub(super) start: i64,
    /// Earlier records are only in tiered storage.
    pub(super) local_start: i64,
    pub(super) last_stable: i64,
    pub(super) high_watermark: i64,
}

/// Every replica in `after` has reached all high watermarks in `before`.
pub(super) fn common_offsets(
    before: &[Watermarks],
    after: &[Watermarks],
) -> Result<Range<i64>, Difference> {
    let end = before.iter().map(|marks| marks.last_stable).max().unwrap_or_default();
    // Each replica applies retention at its own time. That can also raise its last stable offset.
    let start = after.iter().map(|marks| marks.start).max().unwrap_or_default();
    let lowest = after.iter().map(|marks| marks.last_stable).min().unwrap_or_default();
    if lowest.max(start) < end {
        let delivered = |marks: &Watermarks| match marks.last_stable == lowest {
            true => (marks.broker, Delivered::OpenTransaction),
            false => (marks.broker, Delivered::NoOpenTransaction),
        };
        return Err(Difference::new(lowest, None, after.iter().map(delivered)));
    }
    // Below this, all replicas serve the same objects.
    let local_start = after.iter().map(|marks| marks.local_start).min().unwrap_or_default();
    Ok(start.max(local_start).min(end)..end)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes each replica's start, local start and last stable offset.
    fn marks<const N: usize>(offsets: [(i64, i64, i64); N]) -> Vec<Watermarks> {
        let one = |(broker, (start, local_start, last_stable))| Watermarks {
            broker,
            start,
            local_start,
            last_stable,
            high_watermark: 100,
        };
        (1..).zip(offsets).map(one).collect()
    }

    #[test]
    fn a_replica_that_was_behind_does_not_differ() {
        let before = marks([(0, 0, 50), (0, 0, 30)]);
        assert_eq!(common_offsets(&before, &marks([(0, 0, 50), (0, 0, 70)])), Ok(0..50));
    }

    #[test]
    fn a_transaction_that_is_open_on_one_replica_differs() {
        let stuck = marks([(0, 0, 50), (0, 0, 30), (0, 0, 50)]);
        let difference = common_offsets(&stuck, &stuck).unwrap_err();
        assert_eq!(difference.offset, 30);
        assert_eq!(difference.sides[0].brokers, [1, 3]);
        assert_eq!(difference.sides[1].delivered, Delivered::OpenTransaction);
    }

    #[test]
    fn retention_and_tiered_storage_shorten_the_range() {
        for (offsets, expected) in [
            ([(10, 10, 50), (20, 20, 50)], 20..50),
            ([(0, 30, 50), (0, 40, 50)], 30..50),
            // Retention has passed the start of an open transaction on one replica.
            ([(0, 0, 5), (20, 20, 20)], 20..20),
        ] {
            assert_eq!(common_offsets(&marks(offsets), &marks(offsets)), Ok(expected));
        }
    }
}
