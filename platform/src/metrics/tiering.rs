//! Tiered storage counters (KIP-405), named after Kafka's JMX beans.
//!
//! Sizes and lags are not kept here; they are read at scrape time.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::TopicLabel;

/// The counters of one kind of operation.
#[derive(Clone, Debug, Default)]
pub struct TierCounters {
    pub requests: Counter,
    pub bytes: Counter,
    pub errors: Counter,
}

/// The tiered storage counters of one topic.
#[derive(Clone, Debug, Default)]
pub struct TopicTierMetrics {
    pub uploaded: TierCounters,
    pub fetched: TierCounters,
    /// Deleted bytes are not counted.
    pub deleted: TierCounters,
}

#[derive(Clone, Debug, Default)]
struct Families {
    requests: Family<TopicLabel, Counter>,
    bytes: Family<TopicLabel, Counter>,
    errors: Family<TopicLabel, Counter>,
}

impl Families {
    /// `operation` is spelled as in Kafka's metric names.
    fn register(registry: &mut Registry, (operation, verb): (&str, &str), has_bytes: bool) -> Self {
        let families = Self::default();
        let mut register = |suffix: &str, help: &str, family: &Family<TopicLabel, Counter>| {
            let name = format!("kafka_server_brokertopicmetrics_remote{operation}{suffix}");
            registry.register(name, format!("{help} {verb} tiered storage"), family.clone());
        };
        register("requests", "Segments or ranges", &families.requests);
        register("errors", "Errors while data was", &families.errors);
        if has_bytes {
            register("bytes", "Bytes", &families.bytes);
        }
        families
    }

    fn for_topic(&self, label: &TopicLabel) -> TierCounters {
        TierCounters {
            requests: self.requests.get_or_create(label).clone(),
            bytes: self.bytes.get_or_create(label).clone(),
            errors: self.errors.get_or_create(label).clone(),
        }
    }

    fn remove(&self, label: &TopicLabel) {
        for family in [&self.requests, &self.bytes, &self.errors] {
            family.remove(label);
        }
    }
}

/// The tiered storage counters of all topics, and of timed-out requests.
#[derive(Debug)]
pub struct TierMetrics {
    uploaded: Families,
    fetched: Families,
    deleted: Families,
    /// Fetches that timed out waiting for tiered storage.
    pub expired_fetches: Counter,
    /// Timestamp lookups that timed out waiting for tiered storage.
    pub expired_lookups: Counter,
}

impl TierMetrics {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let uploaded = Families::register(registry, ("copy", "copied to"), true);
        let fetched = Families::register(registry, ("fetch", "read from"), true);
        let deleted = Families::register(registry, ("delete", "deleted in"), false);
        let mut expired = |operation: &str, help: &str| {
            let counter = Counter::default();
            let name = format!("kafka_server_delayedremote{operation}metrics_expires");
            registry.register(name, help, counter.clone());
            counter
        };
        Self {
            uploaded,
            fetched,
            deleted,
            expired_fetches: expired("fetch", "Fetches that timed out waiting for tiered storage"),
            expired_lookups: expired(
                "listoffsets",
                "Timestamp lookups that timed out waiting for tiered storage",
            ),
        }
    }

    /// The handles of a tiered topic.
    #[must_use]
    pub fn topic(&self, name: &str) -> TopicTierMetrics {
        let label = TopicLabel { topic: name.to_owned() };
        TopicTierMetrics {
            uploaded: self.uploaded.for_topic(&label),
            fetched: self.fetched.for_topic(&label),
            deleted: self.deleted.for_topic(&label),
        }
    }

    pub(super) fn remove_topic(&self, label: &TopicLabel) {
        for families in [&self.uploaded, &self.fetched, &self.deleted] {
            families.remove(label);
        }
    }
}
