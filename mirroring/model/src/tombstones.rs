//! Decides when a copy must be compared with its source, whose compaction may have removed tombstones or
//! markers before they were copied.

use std::time::Duration;

use ottla_protocol::model::Timestamp;

use crate::progress::Completeness;

/// One leader's knowledge of one partition.
#[derive(Debug, Default)]
pub struct TombstoneCheck {
    pub completeness: Completeness,
    pub needs_comparison: bool,
}

impl TombstoneCheck {
    /// The source may have compacted records that the copy lacks. `stored` is the topic's `complete_at`, and
    /// `retention` its `delete.retention.ms`.
    pub fn on_compaction(&mut self, stored: Timestamp, retention: Duration, now: Timestamp) {
        // Half of the retention leaves a margin for the clocks.
        self.needs_comparison |= self.completeness.at.unwrap_or(stored).plus(retention / 2) <= now;
    }

    /// When no tombstone was missing; unknown while a comparison is due.
    #[must_use]
    pub fn complete_at(&self) -> Option<Timestamp> {
        self.completeness.at.filter(|_| !self.needs_comparison)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RETENTION: Duration = Duration::from_millis(100);

    #[test]
    fn a_comparison_is_due_after_half_of_the_retention_and_outlasts_catching_up() {
        let mut check = TombstoneCheck::default();
        check.on_compaction(Timestamp(10), RETENTION, Timestamp(59));
        check.completeness.observe(5, 5, Timestamp(200));
        check.on_compaction(Timestamp(10), RETENTION, Timestamp(249));
        assert_eq!(check.complete_at(), Some(Timestamp(200)));
        check.on_compaction(Timestamp(10), RETENTION, Timestamp(250));
        check.completeness.observe(9, 9, Timestamp(300));
        check.on_compaction(Timestamp(10), RETENTION, Timestamp(300));
        assert_eq!(check.complete_at(), None);
    }

    #[test]
    fn a_new_leader_uses_the_stored_time() {
        let mut check = TombstoneCheck::default();
        check.on_compaction(Timestamp(10), RETENTION, Timestamp(60));
        assert!(check.needs_comparison);
    }
}
