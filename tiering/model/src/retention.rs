//! Decides which segments expire under `retention.ms` and `retention.bytes`, across both tiers.
//!
//! Applies Kafka's two conditions to segments that the caller passes oldest first, each once, wherever they
//! are stored.

use std::time::Duration;

use ottla_protocol::model::Timestamp;

/// A topic's limits; `None` is no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RetentionLimits {
    pub age: Option<Duration>,
    pub bytes: Option<u64>,
}

/// The decision for the oldest remaining segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RetentionOutcome {
    Delete,
    /// The segment is kept, and so are all later ones.
    Keep,
    /// The segment has neither record timestamps nor a recorded write time. It is deleted together with a
    /// later segment.
    SameAsNext,
}

/// The state of one retention pass.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    limits: RetentionLimits,
    now: Timestamp,
    /// The size of the remaining segments.
    bytes: u64,
}

impl Retention {
    /// `bytes` is the partition's total size: the remote segments, plus the records that are only local.
    #[must_use]
    pub const fn new(limits: RetentionLimits, bytes: u64, now: Timestamp) -> Self {
        Self { limits, now, bytes }
    }

    /// Decides on the oldest remaining segment. The next call is for the following one.
    #[must_use]
    pub fn evaluate(&mut self, bytes: u64, max_timestamp: Timestamp) -> RetentionOutcome {
        let remaining = self.bytes.saturating_sub(bytes);
        let exceeds_size = bytes > 0 && self.limits.bytes.is_some_and(|limit| remaining >= limit);
        let outcome = match self.limits.age {
            _ if exceeds_size => RetentionOutcome::Delete,
            Some(_) if max_timestamp == Timestamp::NONE => RetentionOutcome::SameAsNext,
            Some(limit) if self.is_older(max_timestamp, limit) => RetentionOutcome::Delete,
            _ => RetentionOutcome::Keep,
        };
        if outcome != RetentionOutcome::Keep {
            self.bytes = remaining;
        }
        outcome
    }

    fn is_older(&self, time: Timestamp, limit: Duration) -> bool {
        let age = self.now.millis_since(time);
        u128::try_from(age).is_ok_and(|age| age > limit.as_millis())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count_deleted(limits: RetentionLimits, segments: &[(u64, i64)]) -> usize {
        let bytes = segments.iter().map(|(bytes, _)| bytes).sum();
        let mut retention = Retention::new(limits, bytes, Timestamp(1_000));
        let mut deleted = 0;
        for (number, (bytes, time)) in (1..).zip(segments) {
            match retention.evaluate(*bytes, Timestamp(*time)) {
                RetentionOutcome::Delete => deleted = number,
                RetentionOutcome::SameAsNext => {}
                RetentionOutcome::Keep => break,
            }
        }
        deleted
    }

    #[test]
    fn both_limits_count_from_the_oldest_on() {
        let segments = [(10, 100), (10, 200), (10, 900), (10, 300)];
        let age =
            |millis| RetentionLimits { age: Some(Duration::from_millis(millis)), bytes: None };
        assert_eq!(count_deleted(RetentionLimits::default(), &segments), 0);
        assert_eq!(
            [900, 899, 799, 0].map(|millis| count_deleted(age(millis), &segments)),
            [0, 1, 2, 4]
        );
        let bytes = |bytes| RetentionLimits { age: None, bytes: Some(bytes) };
        assert_eq!(
            [40, 31, 30, 29, 0].map(|limit| count_deleted(bytes(limit), &segments)),
            [0, 0, 1, 1, 4]
        );
        assert_eq!(count_deleted(age(0), &[(10, -1)]), 0, "its age is unknown");
        assert_eq!(count_deleted(age(500), &[(10, -1), (10, -1), (10, 400), (10, 600)]), 3);
        assert_eq!(count_deleted(bytes(20), &[(10, -1), (10, -1), (10, 400)]), 1);
    }
}
