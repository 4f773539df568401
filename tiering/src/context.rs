//! The handles that all rounds share: store, reader, clock, disk threads and rate limiter.
//!
//! This module does not decide what work is done.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use ottla_object_store::ObjectStore;
use ottla_platform::clock::Clock;
use ottla_platform::failures::TaskFailures;
use ottla_platform::host::{BlockingTaskFailed, Host};
use ottla_platform::live_config::LiveConfig;
use ottla_platform::memory::{Pool, Purpose};
use ottla_platform::metrics::{Metrics, TopicTierMetrics};
use ottla_platform::random::RandomSource;
use ottla_protocol::model::{NodeId, Timestamp};

use crate::rate_limit::RateLimiter;
use crate::reader::RemoteReader;
use crate::stats::TieringStats;

/// Shared by all partitions.
#[derive(Debug)]
pub(crate) struct TieringContext {
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) reader: RemoteReader,
    pub(crate) failures: TaskFailures,
    pub(crate) config: Arc<LiveConfig>,
    pub(crate) clock: Clock,
    pub(crate) host: Host,
    pub(crate) random: Arc<RandomSource>,
    pub(crate) node: NodeId,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) rate_limiter: RateLimiter,
    pub(crate) stats: TieringStats,
    /// Whether store access is suspended, because another cluster may have replaced this one.
    pub(crate) is_suspended: AtomicBool,
}

impl TieringContext {
    pub(crate) fn wall(&self) -> Timestamp {
        self.clock.now().wall
    }

    pub(crate) fn upload_memory(&self) -> &Pool {
        self.reader.memory().pool(Purpose::Uploads)
    }

    /// The counters of a topic.
    pub(crate) fn counters(&self, topic: &str) -> TopicTierMetrics {
        self.metrics.tiers.topic(topic)
    }

    /// See [`Host::run_blocking`].
    pub(crate) async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, BlockingTaskFailed> {
        self.host.run_blocking(work).await
    }

    /// Waits until the rate limit admits an upload of `bytes`.
    pub(crate) async fn throttle_upload(&self, bytes: u64) {
        let rate = || self.config.get().broker.remote.upload_rate;
        let waited = self.rate_limiter.wait(bytes, &self.clock, rate).await;
        if !waited.is_zero() {
            self.stats.throttled(waited);
        }
    }
}
