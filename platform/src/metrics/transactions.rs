//! Metrics of transaction verification on the partitions that this broker leads.
//!
//! The names match dashboards for Kafka's JMX beans. Verification itself happens elsewhere.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

/// Bucket bounds in milliseconds. They cover a local coordinator, a remote one, and one that is being
/// elected.
const BUCKETS_MS: [f64; 11] =
    [0.5, 1.0, 2.0, 5.0, 10.0, 25.0, 50.0, 100.0, 250.0, 1_000.0, 10_000.0];

/// Metrics of verification requests to transaction coordinators.
#[derive(Debug)]
pub struct TransactionMetrics {
    /// Partitions that were not in their transaction, or could not be verified in time.
    failures: AtomicU64,
    times: Histogram,
}

impl TransactionMetrics {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let times = Histogram::new(BUCKETS_MS);
        registry.register(
            "kafka_server_addpartitionstotxnmanager_verificationtimems",
            "Milliseconds until the transaction coordinator responded to a partition's \
             verification",
            times.clone(),
        );
        Self { failures: AtomicU64::new(0), times }
    }

    pub fn record_verification(&self, took: Duration, failures: usize) {
        self.times.observe(took.as_secs_f64() * 1_000.0);
        self.failures.fetch_add(failures as u64, Ordering::Relaxed);
    }

    /// The number of partition writes that failed verification or could not be verified in time.
    #[must_use]
    pub fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }
}
