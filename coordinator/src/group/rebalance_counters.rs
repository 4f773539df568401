//! Counts rebalances per group type since the broker started. Used only for metrics.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counts for all groups of a broker. A shard only adds to them.
#[derive(Debug, Default)]
pub struct RebalanceCounters {
    pub(crate) classic: Counter,
    pub(crate) consumer: Counter,
    pub(crate) share: Counter,
    pub(crate) streams: Counter,
}

#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn increment(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl RebalanceCounters {
    /// The counts under the names that Kafka's metrics give the kinds.
    #[must_use]
    pub fn counts(&self) -> [(&'static str, u64); 4] {
        let Self { classic, consumer, share, streams } = self;
        [
            ("group_completed", classic),
            ("consumer_group", consumer),
            ("share_group", share),
            ("streams_group", streams),
        ]
        .map(|(name, count)| (name, count.0.load(Ordering::Relaxed)))
    }
}
