//! Counters for the load that the web console causes. They do not identify its users.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

#[derive(Clone, Debug, Default)]
pub struct ConsoleMetrics {
    samples: Counter,
    records: Counter,
}

impl ConsoleMetrics {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register(
            "ottla_console_looks",
            "Samples of the whole cluster's state, each shared by all console viewers",
            metrics.samples.clone(),
        );
        registry.register(
            "ottla_console_records",
            "Records that were read for viewers of the console",
            metrics.records.clone(),
        );
        metrics
    }

    pub fn count_sample(&self) {
        self.samples.inc();
    }

    pub fn count_records(&self, records: u64) {
        self.records.inc_by(records);
    }

    #[must_use]
    pub fn samples(&self) -> u64 {
        self.samples.get()
    }
}
