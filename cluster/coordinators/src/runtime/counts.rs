//! Shard counts and load times of a runtime, for metrics. Reading them changes no shard.

use std::time::Duration;

/// The number of this broker's shards in each state, and their load times.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ShardCounts {
    pub active: usize,
    pub loading: usize,
    /// Shards whose logs cannot be replayed.
    pub failed: usize,
    /// Shards that were unloaded after a failed write. The next request reloads them.
    pub interrupted: usize,
    /// The number of loads since the broker started.
    pub loads: u32,
    pub load_time: Duration,
    pub load_time_max: Duration,
}

impl ShardCounts {
    pub(super) fn record_load(&mut self, took: Duration) {
        self.loads += 1;
        self.load_time += took;
        self.load_time_max = self.load_time_max.max(took);
    }
}
