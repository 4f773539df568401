//! The transaction coordinator's settings, with Kafka's defaults. The broker parses the configuration.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::state::Partitions;

/// The `transaction.*` settings, and what the coordinator needs of the cluster's metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionSettings {
    /// `transaction.max.timeout.ms`: the longest timeout that a producer may ask for.
    pub max_timeout: Duration,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    pub timeout_check_interval: Duration,
    /// `transactional.id.expiration.ms`: how long an unused id is kept.
    pub id_expiration: Duration,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub expiration_check_interval: Duration,
    /// The finalized level of `transaction.version`: 0 writes records that Kafka before 3.8 reads, and
    /// from 2 on an abort by the coordinator counts as the end of a transaction of version 2.
    pub version: i16,
    /// See [`MetadataImage::lossy_elections`](crate::metadata::MetadataImage::lossy_elections).
    pub lossy_elections: Arc<BTreeMap<(Arc<str>, i32), u32>>,
}

impl TransactionSettings {
    /// A number that rises whenever one of these partitions may have lost records.
    pub(super) fn lossy_elections_of(&self, partitions: &Partitions) -> u64 {
        if self.lossy_elections.is_empty() {
            return 0;
        }
        let keys = partitions
            .iter()
            .flat_map(|(topic, indexes)| indexes.iter().map(|index| (Arc::clone(topic), *index)));
        keys.filter_map(|key| self.lossy_elections.get(&key)).map(|count| u64::from(*count)).sum()
    }
}

impl Default for TransactionSettings {
    fn default() -> Self {
        Self {
            max_timeout: Duration::from_secs(15 * 60),
            timeout_check_interval: Duration::from_secs(10),
            id_expiration: Duration::from_secs(7 * 24 * 60 * 60),
            expiration_check_interval: Duration::from_secs(60 * 60),
            version: 2,
            lossy_elections: Arc::default(),
        }
    }
}
