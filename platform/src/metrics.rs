//! The Prometheus counters of one broker.
//!
//! Holds the registry (one per broker, never global) and the handles that the request path increments. Metric
//! names match Strimzi's dashboards and kafka_exporter. Values that a scrape can compute, such as offsets,
//! sizes and lags, stay off the hot path.

mod console;
mod latency;
mod tiering;
mod transactions;

use std::fmt;

use ottla_protocol::error_code::ErrorCode;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

pub use self::console::ConsoleMetrics;
pub use self::latency::{LatencyHistogram, LatencySnapshot};
pub use self::tiering::{TierCounters, TierMetrics, TopicTierMetrics};
pub use self::transactions::TransactionMetrics;

/// `{topic="..."}`
#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
pub struct TopicLabel {
    pub topic: String,
}

/// `{request="Fetch"}`, Kafka's API names.
#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
pub struct ApiLabel {
    pub request: String,
}

/// `{error="INVALID_RECORD"}`, Kafka's names.
#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
pub struct ErrorLabel {
    pub error: &'static str,
}

/// The handles of one topic, looked up once.
#[derive(Clone, Debug, Default)]
pub struct TopicMetrics {
    pub messages_in: Counter,
    pub bytes_in: Counter,
    pub bytes_out: Counter,
    pub produce_requests: Counter,
    pub fetch_requests: Counter,
    pub produce_failures: Counter,
    pub fetch_failures: Counter,
}

impl TopicMetrics {
    pub fn count_appended(&self, records: u64, bytes: usize) {
        self.messages_in.inc_by(records);
        self.bytes_in.inc_by(bytes as u64);
    }
}

/// All metrics that are updated as events happen.
pub struct Metrics {
    registry: Registry,
    messages_in: Family<TopicLabel, Counter>,
    bytes_in: Family<TopicLabel, Counter>,
    bytes_out: Family<TopicLabel, Counter>,
    produce_requests: Family<TopicLabel, Counter>,
    fetch_requests: Family<TopicLabel, Counter>,
    produce_failures: Family<TopicLabel, Counter>,
    fetch_failures: Family<TopicLabel, Counter>,
    /// One per row of the API table, in its order.
    requests: Vec<Counter>,
    /// In the same order. They are not in the registry.
    pub request_durations: Vec<LatencyHistogram>,
    pub rejected_connections: Counter,
    pub producers_expired_early: Counter,
    pub transactions: TransactionMetrics,
    pub tiers: TierMetrics,
    pub console: ConsoleMetrics,
    rejected_batches: Family<ErrorLabel, Counter>,
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}

impl Metrics {
    /// # Panics
    /// Never: names are constants.
    #[must_use]
    pub fn new(apis: &[&'static str]) -> Self {
        let mut registry = Registry::default();
        let mut topic = |name: &str, help: &str| {
            let family = Family::<TopicLabel, Counter>::default();
            let name = format!("kafka_server_brokertopicmetrics_{name}");
            registry.register(name, help, family.clone());
            family
        };
        let messages_in = topic("messagesin", "Records that were appended");
        let bytes_in = topic("bytesin", "Bytes of record batches that were appended");
        let bytes_out = topic("bytesout", "Bytes of record batches that were fetched");
        let produce_requests = topic("totalproducerequests", "Produce requests");
        let fetch_requests = topic("totalfetchrequests", "Fetch requests");
        let produce_failures = topic("failedproducerequests", "Produce requests that failed");
        let fetch_failures = topic("failedfetchrequests", "Fetch requests that failed");
        let by_api = Family::<ApiLabel, Counter>::default();
        registry.register(
            "kafka_network_requestmetrics_requests",
            "Requests by API",
            by_api.clone(),
        );
        let requests = apis
            .iter()
            .map(|name| by_api.get_or_create(&ApiLabel { request: (*name).to_owned() }).clone())
            .collect();
        let rejected_connections = Counter::default();
        registry.register(
            "ottla_connections_refused",
            "Connections closed by a per-IP limit, a failed login or a rejected request",
            rejected_connections.clone(),
        );
        let producers_expired_early = Counter::default();
        registry.register(
            "ottla_producers_expired_early",
            "Pairs of idle producer and replica that were forgotten to free memory",
            producers_expired_early.clone(),
        );
        let transactions = TransactionMetrics::new(&mut registry);
        let tiers = TierMetrics::new(&mut registry);
        let console = ConsoleMetrics::new(&mut registry);
        let rejected_batches = Family::<ErrorLabel, Counter>::default();
        registry.register(
            "ottla_produce_batches_refused",
            "Record batches rejected as invalid; the log names topic, client and reason",
            rejected_batches.clone(),
        );
        Self {
            registry,
            messages_in,
            bytes_in,
            bytes_out,
            produce_requests,
            fetch_requests,
            produce_failures,
            fetch_failures,
            requests,
            request_durations: apis.iter().map(|_| LatencyHistogram::default()).collect(),
            rejected_connections,
            producers_expired_early,
            transactions,
            tiers,
            console,
            rejected_batches,
        }
    }

    pub fn count_rejected_batch(&self, code: ErrorCode) {
        self.rejected_batches.get_or_create(&ErrorLabel { error: code.name() }).inc();
    }

    /// The handles of a topic.
    #[must_use]
    pub fn topic(&self, name: &str) -> TopicMetrics {
        let label = TopicLabel { topic: name.to_owned() };
        let counter = |family: &Family<TopicLabel, Counter>| family.get_or_create(&label).clone();
        TopicMetrics {
            messages_in: counter(&self.messages_in),
            bytes_in: counter(&self.bytes_in),
            bytes_out: counter(&self.bytes_out),
            produce_requests: counter(&self.produce_requests),
            fetch_requests: counter(&self.fetch_requests),
            produce_failures: counter(&self.produce_failures),
            fetch_failures: counter(&self.fetch_failures),
        }
    }

    /// Removes the series of a deleted topic.
    pub fn remove_topic(&self, name: &str) {
        let label = TopicLabel { topic: name.to_owned() };
        for family in [
            &self.messages_in,
            &self.bytes_in,
            &self.bytes_out,
            &self.produce_requests,
            &self.fetch_requests,
            &self.produce_failures,
            &self.fetch_failures,
        ] {
            family.remove(&label);
        }
        self.tiers.remove_topic(&label);
    }

    /// Counts a request of the API in this row of the table.
    pub fn count_request(&self, row: usize) {
        if let Some(counter) = self.requests.get(row) {
            counter.inc();
        }
    }

    /// Appends the metrics as OpenMetrics text, without the EOF marker.
    ///
    /// # Errors
    /// Never in practice: writing to a string does not fail.
    pub fn encode(&self, body: &mut String) -> fmt::Result {
        prometheus_client::encoding::text::encode_registry(body, &self.registry)
    }
}
