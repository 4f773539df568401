//! Detects whether a consumer fetches the same record repeatedly, or fetched it once and stopped.
//!
//! This module requests the refetch counts from the brokers and interprets them. The brokers that serve a
//! partition do the counting, and only while the console queries them.

use std::collections::BTreeMap;

use crate::client::KafkaClient;
use crate::offsets::{RefetchStats, refetches_since};
use crate::sample::{Sample, TopicPartition};

/// A consumer that retries a record does so within this time.
const RETRY_WINDOW_SECONDS: i32 = 10;
/// A single refetch may come from a new member that took over the partition.
const REFETCHES_MIN: i64 = 2;

/// How consumers fetch from a group's current offset on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum FetchPattern {
    /// The partition has not been observed for long enough.
    #[default]
    Unknown,
    /// Fetching restarts at this offset repeatedly.
    Repeated(i64),
    /// No consumer has refetched repeatedly.
    Once,
}

impl FetchPattern {
    const fn from_stats(stats: RefetchStats) -> Self {
        match stats {
            RefetchStats { offset, count: REFETCHES_MIN.., .. } => Self::Repeated(offset),
            RefetchStats { watched_seconds: RETRY_WINDOW_SECONDS.., .. } => Self::Once,
            _ => Self::Unknown,
        }
    }
}

/// Returns the fetch pattern at each of these offsets, as far as the brokers report it.
pub(crate) async fn fetch_patterns(
    internal: &KafkaClient,
    sample: &Sample,
    positions: &[(TopicPartition, i64)],
) -> BTreeMap<TopicPartition, FetchPattern> {
    let stats = refetches_since(internal, sample, positions).await;
    stats.into_iter().map(|(key, stats)| (key, FetchPattern::from_stats(stats))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pattern_is_unknown_until_the_consumer_had_time_to_retry() {
        let pattern = |offset, count, watched_seconds| {
            FetchPattern::from_stats(RefetchStats { offset, count, watched_seconds })
        };
        assert_eq!(pattern(-1, 0, 0), FetchPattern::Unknown);
        assert_eq!(pattern(42, 1, 9), FetchPattern::Unknown);
        assert_eq!(pattern(42, 1, 10), FetchPattern::Once);
        assert_eq!(pattern(42, 2, 3), FetchPattern::Repeated(42));
        assert_eq!(pattern(-1, -1, -1), FetchPattern::Unknown, "the leader reports no start time");
    }
}
