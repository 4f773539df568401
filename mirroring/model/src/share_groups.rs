//! Decides where a share group continues on the other cluster, and counts what it gets again there.
//!
//! Kafka reports a start offset from before the last acknowledgement. Its lag tells how many later records
//! are acknowledged, but not which. Invariant: no record is skipped that may be unacknowledged.

use crate::admin::Phase;

/// What a cluster reports about a share group in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareProgress {
    pub start: i64,
    /// Kafka reports it since 4.2.
    pub lag: Option<i64>,
}

/// The acknowledged records that a group gets again after a cutover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redelivery {
    Here(i64),
    OnSource(i64),
    Unknown,
}

impl ShareProgress {
    /// Too low, or even negative, if the log had grown beyond `end`.
    fn acknowledged(self, end: i64) -> Option<i64> {
        Some(end.saturating_sub(self.start).saturating_sub(self.lag?))
    }

    /// The start offset for the other cluster, which has `current`. This cluster had reached `end` before it
    /// was asked.
    #[must_use]
    pub fn start_of_copy(self, end: i64, current: Option<i64>) -> i64 {
        if self.lag == Some(0) {
            return self.start.max(end);
        }
        // An earlier copy without lag may have passed the reported start. That is not ahead of the group.
        let may_be_reached = |current: &i64| {
            self.acknowledged(end).is_some_and(|count| count < 0 || *current <= self.start + count)
        };
        current.filter(may_be_reached).map_or(self.start, |current| current.max(self.start))
    }

    fn repeated_from(self, start: i64, end: i64) -> Option<i64> {
        let passed = start.saturating_sub(self.start).max(0);
        Some(self.acknowledged(end)?.saturating_sub(passed)).filter(|count| *count > 0)
    }
}

/// For a copy from `origin` to `current`. There is a result from the last step of a cutover, when `end` is
/// exact, until the group has moved on.
#[must_use]
pub fn redelivery(
    phase: Phase,
    origin: ShareProgress,
    current: Option<ShareProgress>,
    end: i64,
) -> Option<Redelivery> {
    let known = current.map(|current| current.start);
    let start = match phase {
        // Nothing is copied any more.
        Phase::Promoted => known?,
        _ => origin.start_of_copy(end, known).max(known.unwrap_or(0)),
    };
    match phase {
        Phase::Stopping | Phase::Promoted if origin.lag.is_none() => {
            (start <= origin.start && start < end).then_some(Redelivery::Unknown)
        }
        Phase::Stopping | Phase::Promoted => origin.repeated_from(start, end).map(Redelivery::Here),
        Phase::FailingBack => origin.repeated_from(start, end).map(Redelivery::OnSource),
        // After a failback, the group has left this cluster.
        Phase::Mirroring => current?.repeated_from(start, end).map(Redelivery::OnSource),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(start: i64, lag: i64) -> ShareProgress {
        ShareProgress { start, lag: Some(lag) }
    }

    #[test]
    fn only_a_group_without_lag_passes_its_reported_start() {
        assert_eq!(at(15, 0).start_of_copy(20, None), 20);
        assert_eq!(at(15, 1).start_of_copy(20, Some(3)), 15, "15 may be the unacknowledged one");
        assert_eq!(ShareProgress { start: 15, lag: None }.start_of_copy(20, None), 15);
    }

    #[test]
    fn an_earlier_copy_is_not_taken_for_local_progress() {
        assert_eq!(at(15, 10).start_of_copy(30, Some(20)), 20);
        assert_eq!(at(15, 10).start_of_copy(20, Some(20)), 20, "the end is outdated");
        assert_eq!(at(15, 10).start_of_copy(30, Some(21)), 15);
    }

    #[test]
    fn redeliveries_are_counted_until_the_group_has_moved_on() {
        use Redelivery::{Here, OnSource, Unknown};
        for (phase, origin, current, expected) in [
            (Phase::Stopping, at(15, 0), at(3, 27), None),
            (Phase::Stopping, at(15, 10), at(3, 27), Some(Here(5))),
            (Phase::Promoted, at(15, 10), at(17, 13), Some(Here(3))),
            (Phase::Promoted, at(15, 10), at(25, 5), None),
            (Phase::Promoted, ShareProgress { start: 15, lag: None }, at(15, 15), Some(Unknown)),
            (Phase::FailingBack, at(15, 13), at(3, 27), Some(OnSource(2))),
            (Phase::Mirroring, at(15, 15), at(15, 13), Some(OnSource(2))),
            (Phase::Mirroring, at(15, 10), at(15, 15), None),
        ] {
            assert_eq!(
                redelivery(phase, origin, Some(current), 30),
                expected,
                "{phase} {origin:?}"
            );
        }
    }
}
