//! [`Budget`]: the byte rate and the responses that one mirror may use on this broker.

use std::sync::Arc;
use std::time::Duration;

use ottla_client::response_buffers::ResponseBuffers;
use ottla_mirroring_model::long_link::{CONNECTIONS_MAX, CONNECTIONS_MIN};
use ottla_mirroring_model::throttle::{Demand, RateLimit};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::context::Context;

/// Uncommitted responses: for a mirror's backlog, and for the polls of each source broker.
pub(crate) const RESPONSES: usize = 8;
/// How soon a changed throttle applies.
const THROTTLE_STEP: Duration = Duration::from_millis(200);

/// A mirror's limits on this broker.
#[derive(Debug)]
pub(crate) struct Budget {
    pub(crate) context: Arc<Context>,
    pub(crate) mirror: String,
    share: Mutex<Option<f64>>,
    limit: Mutex<RateLimit>,
    responses: Arc<Semaphore>,
    pub(crate) buffers: ResponseBuffers,
}

impl Budget {
    pub(crate) fn new(context: Arc<Context>, mirror: String) -> Self {
        let responses = Arc::new(Semaphore::new(RESPONSES * CONNECTIONS_MAX));
        let (share, limit, buffers) = Default::default();
        Self { context, mirror, share, limit, responses, buffers }
    }

    pub(crate) fn exchange(&self, share: Option<f64>) -> Demand {
        *self.share.lock() = share;
        self.limit.lock().demand(self.context.parts.clock.now().mono)
    }

    pub(crate) fn rate(&self) -> Option<f64> {
        let image = self.context.parts.metadata.image();
        let rate = image.mirrors().definitions().get(&self.mirror)?.bytes_per_second?;
        let even = || 1.0 / image.brokers().count().max(1) as f64;
        Some(rate as f64 * self.share.lock().unwrap_or_else(even))
    }

    /// A negative amount returns what was charged in advance.
    pub(crate) fn charge(&self, bytes: f64) {
        self.limit.lock().charge(bytes);
    }

    /// Waits until a backlog may have another response. Those of more connections are smaller.
    pub(crate) async fn admit_response(&self, connections: usize) -> Option<OwnedSemaphorePermit> {
        let permits = CONNECTIONS_MAX * CONNECTIONS_MIN / connections;
        Arc::clone(&self.responses).acquire_many_owned(permits as u32).await.ok()
    }

    /// Charges `bytes`, and waits until the throttle is overdrawn by no more than `allowance`.
    pub(crate) async fn throttle(&self, bytes: usize, allowance: Duration) {
        let parts = &self.context.parts;
        self.charge(bytes as f64);
        loop {
            let delay = self.limit.lock().delay(self.rate(), allowance, parts.clock.now().mono);
            if delay.is_zero() {
                return;
            }
            parts.sleep(delay.min(THROTTLE_STEP)).await;
        }
    }
}
