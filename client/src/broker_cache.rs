//! The client's cache of broker addresses, recently failed addresses and coordinators.
//!
//! The cache opens no connections. Invariant: its lock is never held across an await.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::metadata::ClusterView;

/// The connect timeout for a broker that has just timed out: enough to notice that it is back.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long `PROBE_TIMEOUT` applies. By then a frozen broker is fenced, and a slow one gets the full timeout.
const PROBE_PERIOD: Duration = Duration::from_secs(20);

/// The FindCoordinator key type, and the group id or transactional id.
type CoordinatorKey<'a> = (i8, &'a str);

#[derive(Debug, Default)]
pub(crate) struct BrokerCache(Mutex<CacheState>);

#[derive(Debug, Default)]
struct CacheState {
    cluster_id: Option<String>,
    brokers: BTreeMap<i32, String>,
    /// Addresses that did not respond, with the most recent failure last.
    failed: Vec<String>,
    /// When each address last used up a full timeout.
    timed_out: BTreeMap<String, Instant>,
    coordinators: BTreeMap<(i8, String), i32>,
}

impl BrokerCache {
    fn state(&self) -> MutexGuard<'_, CacheState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether any broker has returned a broker list yet.
    pub(crate) fn has_brokers(&self) -> bool {
        !self.state().brokers.is_empty()
    }

    pub(crate) fn update(&self, view: &ClusterView) {
        let brokers: BTreeMap<i32, String> =
            view.brokers.iter().map(|broker| (broker.id, broker.address())).collect();
        let mut state = self.state();
        if state.cluster_id.is_none() {
            state.cluster_id = view.cluster_id.clone().filter(|id| !id.is_empty());
        }
        // A broker that is still starting may return an empty broker list.
        if !brokers.is_empty() {
            state.brokers = brokers;
        }
    }

    pub(crate) fn cluster_id(&self) -> Option<String> {
        self.state().cluster_id.clone()
    }

    pub(crate) fn address(&self, id: i32) -> Option<String> {
        self.state().brokers.get(&id).cloned()
    }

    pub(crate) fn record_failure(&self, address: &str) {
        let mut state = self.state();
        state.failed.retain(|failed| failed != address);
        state.failed.push(address.to_owned());
    }

    pub(crate) fn record_timeout(&self, address: &str, now: Instant) {
        self.state().timed_out.insert(address.to_owned(), now);
    }

    /// The timeout for connecting to `address`: `full`, unless the address has just timed out.
    pub(crate) fn connect_timeout(&self, address: &str, full: Duration, now: Instant) -> Duration {
        let is_recent =
            self.state().timed_out.get(address).is_some_and(|at| now < *at + PROBE_PERIOD);
        if is_recent { full.min(PROBE_TIMEOUT) } else { full }
    }

    /// The addresses to try, in order: bootstrap addresses, then addresses from the metadata. Failed
    /// addresses move to the end, with the oldest failure first.
    pub(crate) fn candidates(&self, bootstrap: &[String]) -> Vec<String> {
        let state = self.state();
        let mut seen = BTreeSet::new();
        let all = bootstrap.iter().chain(state.brokers.values());
        let mut candidates: Vec<String> =
            all.filter(|address| seen.insert(*address)).cloned().collect();
        let failure = |address: &String| state.failed.iter().position(|failed| failed == address);
        candidates.sort_by_key(failure);
        candidates
    }

    pub(crate) fn coordinator(&self, (kind, name): CoordinatorKey<'_>) -> Option<i32> {
        self.state().coordinators.get(&(kind, name.to_owned())).copied()
    }

    pub(crate) fn set_coordinator(&self, (kind, name): CoordinatorKey<'_>, node: Option<i32>) {
        let mut state = self.state();
        match node {
            Some(node) => state.coordinators.insert((kind, name.to_owned()), node),
            None => state.coordinators.remove(&(kind, name.to_owned())),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::BrokerView;

    #[test]
    fn failed_addresses_are_tried_last() {
        let cache = BrokerCache::default();
        let bootstrap = ["h:1".to_owned(), "h:2".to_owned()];
        assert!(!cache.has_brokers());
        assert_eq!(cache.candidates(&bootstrap), ["h:1", "h:2"]);
        let broker = |id: i32| BrokerView { id, host: "h".to_owned(), port: id, rack: None };
        let brokers = vec![broker(1), broker(3)];
        cache.update(&ClusterView { brokers, ..ClusterView::default() });
        cache.update(&ClusterView::default());
        assert!(cache.has_brokers());
        assert_eq!(cache.candidates(&bootstrap), ["h:1", "h:2", "h:3"]);
        cache.record_failure("h:1");
        cache.record_failure("h:2");
        cache.record_failure("h:1");
        assert_eq!(cache.candidates(&bootstrap), ["h:3", "h:2", "h:1"]);
    }

    #[test]
    fn an_address_that_timed_out_is_only_probed_for_a_while() {
        let (cache, full, now) = (BrokerCache::default(), Duration::from_secs(10), Instant::now());
        cache.record_timeout("h:1", now);
        assert_eq!(cache.connect_timeout("h:1", full, now), PROBE_TIMEOUT);
        assert_eq!(cache.connect_timeout("h:2", full, now), full);
        assert_eq!(cache.connect_timeout("h:1", full, now + PROBE_PERIOD), full);
    }
}
