//! Periodically removes expired delegation tokens from the metadata.
//!
//! `coordinator::metadata` decides whether a token has expired, and authentication checks that independently.
//! Invariant: the task does not run without `delegation.token.secret.key`.

use std::sync::Arc;

use ottla_broker_metadata::service::MetadataService;
use ottla_coordinator::metadata::RemoveExpiredTokens;
use ottla_platform::clock::Clock;
use ottla_platform::failures::{Subject, TaskReporter};
use ottla_platform::live_config::LiveConfig;
use ottla_platform::stop::StopSignal;

use crate::Cluster;

/// Removes expired tokens while this node is the controller.
#[derive(Debug)]
pub struct TokenExpiry {
    pub metadata: Arc<MetadataService>,
    /// `None` on a standalone node.
    pub cluster: Option<Arc<Cluster>>,
    pub config: Arc<LiveConfig>,
    pub clock: Clock,
}

impl TokenExpiry {
    /// Checks periodically until the broker stops.
    pub async fn run(self, failures: TaskReporter, mut stopping: StopSignal) {
        let settings = self.config.get().broker.security.delegation.clone();
        let Some(interval) = settings.map(|settings| settings.check_interval) else { return };
        while stopping.pause(&self.clock, interval).await.is_continue() {
            let now = self.clock.now().wall;
            let image = self.metadata.image();
            let is_controller =
                self.cluster.as_ref().is_none_or(|cluster| cluster.controller().is_local);
            if !is_controller
                || !image.security().tokens().values().any(|token| token.is_expired(now))
            {
                failures.clear(&Subject::Broker);
                continue;
            }
            let removed = self.metadata.submit(RemoveExpiredTokens { now }).await;
            failures.record(&Subject::Broker, &removed);
            match removed {
                Ok(count) => tracing::info!(count, "removed expired delegation tokens"),
                Err(code) => tracing::warn!(%code, "cannot remove expired delegation tokens yet"),
            }
        }
    }
}
