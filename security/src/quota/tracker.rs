//! Tracks how much of their quotas clients have used.
//!
//! Keeps one rate per quota kind and set of clients that share it. It computes throttle times but does not
//! apply them.
//! Invariants: nothing is recorded for a client without a quota, and idle entries are evicted to free their
//! memory.

use std::collections::HashMap;
use std::sync::Arc;

use super::rate::{SampledRate, TokenBucket, Windows};
use super::{QuotaKind, Quotas, ResolvedQuota, resolve, resolve_address};

/// Above this many entries, idle ones are evicted. The scan delays the request being charged, so it runs at
/// most once per full span of windows.
const EVICTION_THRESHOLD: usize = 1_000;

type UsageKey = (QuotaKind, Option<String>, Option<String>);

/// The quota usage on one broker.
#[derive(Debug)]
pub struct QuotaTracker {
    windows: Windows,
    quotas: Arc<Quotas>,
    rates: HashMap<UsageKey, SampledRate>,
    buckets: HashMap<UsageKey, TokenBucket>,
    /// The time of the last scan for idle entries.
    last_eviction_ms: i64,
}

/// The user and client id that usage is charged to.
#[derive(Clone, Copy, Debug)]
pub struct Client<'a> {
    pub user: &'a str,
    pub id: &'a str,
}

impl QuotaTracker {
    #[must_use]
    pub fn new(windows: Windows) -> Self {
        let quotas = Arc::default();
        let (rates, buckets) = (HashMap::new(), HashMap::new());
        Self { windows, quotas, rates, buckets, last_eviction_ms: i64::MIN }
    }

    /// Replaces the quotas. Recorded usage still counts.
    pub fn set_quotas(&mut self, quotas: &Arc<Quotas>) {
        if !Arc::ptr_eq(&self.quotas, quotas) {
            self.quotas = Arc::clone(quotas);
        }
    }

    /// Records usage and returns the throttle time in milliseconds.
    pub fn charge(&mut self, kind: QuotaKind, client: Client<'_>, used: f64, now_ms: i64) -> i64 {
        let Some(quota) = resolve(&self.quotas, kind, client.user, client.id) else { return 0 };
        self.evict_idle(now_ms);
        let (limit, windows) = (quota.limit, self.windows);
        let entry = self.rates.entry(usage_key(kind, quota));
        let rate = entry.or_insert_with(|| SampledRate::new(windows));
        rate.record(used, now_ms);
        rate.throttle_ms(limit, now_ms)
    }

    /// Whether the client has no usage in the current windows.
    pub fn is_unused(&mut self, kind: QuotaKind, client: Client<'_>, now_ms: i64) -> bool {
        let quota = resolve(&self.quotas, kind, client.user, client.id);
        let rate = quota.and_then(|quota| self.rates.get_mut(&usage_key(kind, quota)));
        rate.is_none_or(|rate| rate.per_second(now_ms) <= 0.0)
    }

    /// Reverses a charge for something that the client did not receive after all.
    pub fn refund(&mut self, kind: QuotaKind, client: Client<'_>, used: f64, now_ms: i64) {
        let Some(quota) = resolve(&self.quotas, kind, client.user, client.id) else { return };
        if let Some(rate) = self.rates.get_mut(&usage_key(kind, quota)) {
            rate.record(-used, now_ms);
        }
    }

    /// The most that one response may contain. A larger one would always exceed the quota.
    #[must_use]
    pub fn max_in_window(&self, kind: QuotaKind, client: Client<'_>) -> Option<f64> {
        let quota = resolve(&self.quotas, kind, client.user, client.id)?;
        let windows = f64::from(self.windows.count.saturating_sub(1).max(1));
        Some(quota.limit * windows * self.windows.size_ms as f64 / 1_000.0)
    }

    /// Records a new connection and returns the address's throttle time in milliseconds. A connection over
    /// the limit is not counted.
    pub fn charge_connection(&mut self, ip: &str, now_ms: i64) -> i64 {
        let Some(limit) = resolve_address(&self.quotas, ip) else { return 0 };
        self.evict_idle(now_ms);
        let windows = self.windows;
        let key = (QuotaKind::Connection, Some(ip.to_owned()), None);
        let rate = self.rates.entry(key).or_insert_with(|| SampledRate::new(windows));
        rate.record(1.0, now_ms);
        let wait = rate.throttle_ms(limit, now_ms);
        if wait > 0 {
            rate.record(-1.0, now_ms);
        }
        wait
    }

    /// Charges controller mutations and returns 0. If the quota is already exceeded, charges nothing and
    /// returns the throttle time in milliseconds.
    pub fn try_charge_mutations(&mut self, client: Client<'_>, count: f64, now_ms: i64) -> i64 {
        self.evict_idle(now_ms);
        let Some((bucket, limit)) = self.bucket(client) else { return 0 };
        let wait = bucket.throttle_ms(limit, now_ms);
        if wait == 0 {
            bucket.take(count, limit, now_ms);
        }
        wait
    }

    /// Charges controller mutations even if the quota is exceeded, and returns the resulting throttle time in
    /// milliseconds.
    pub fn force_charge_mutations(&mut self, client: Client<'_>, count: f64, now_ms: i64) -> i64 {
        self.evict_idle(now_ms);
        let Some((bucket, limit)) = self.bucket(client) else { return 0 };
        bucket.take(count, limit, now_ms);
        bucket.throttle_ms(limit, now_ms)
    }

    fn bucket(&mut self, client: Client<'_>) -> Option<(&mut TokenBucket, f64)> {
        let kind = QuotaKind::ControllerMutation;
        let quota = resolve(&self.quotas, kind, client.user, client.id)?;
        let (limit, windows) = (quota.limit, self.windows);
        let entry = self.buckets.entry(usage_key(kind, quota));
        Some((entry.or_insert_with(|| TokenBucket::new(windows)), limit))
    }

    fn evict_idle(&mut self, now_ms: i64) {
        let is_due = now_ms.saturating_sub(self.last_eviction_ms) >= self.windows.total_ms();
        if !is_due || self.rates.len().max(self.buckets.len()) <= EVICTION_THRESHOLD {
            return;
        }
        self.last_eviction_ms = now_ms;
        self.rates.retain(|_, rate| !rate.is_idle(now_ms));
        self.buckets.retain(|_, bucket| !bucket.is_idle(now_ms));
    }
}

fn usage_key(kind: QuotaKind, quota: ResolvedQuota) -> UsageKey {
    (kind, quota.user, quota.client_id)
}

#[cfg(test)]
mod tests {
    use super::super::{EntityName, QuotaEntity, QuotaValue};
    use super::*;

    fn new_tracker(kind: QuotaKind, limit: f64) -> QuotaTracker {
        let user = Some(EntityName::Default);
        let entity = QuotaEntity { user, ..QuotaEntity::default() };
        let quotas = [(entity, [(kind.key().to_owned(), QuotaValue(limit))].into())].into();
        let mut tracker = QuotaTracker::new(Windows::default());
        tracker.set_quotas(&Arc::new(quotas));
        tracker
    }

    const ANN: Client<'_> = Client { user: "ann", id: "a" };

    #[test]
    fn a_default_gives_each_user_a_rate_of_its_own() {
        let mut tracker = new_tracker(QuotaKind::Fetch, 1_000.0);
        assert_eq!(tracker.charge(QuotaKind::Fetch, ANN, 20_000.0, 0), 10_000);
        let other_id = Client { id: "b", ..ANN };
        assert!(tracker.charge(QuotaKind::Fetch, other_id, 1.0, 0) > 0, "the user is the same");
        let bob = Client { user: "bob", id: "a" };
        assert_eq!(tracker.charge(QuotaKind::Fetch, bob, 1.0, 0), 0);
        assert_eq!(tracker.charge(QuotaKind::Produce, ANN, 1e9, 0), 0, "there is no such quota");
        assert!(!tracker.is_unused(QuotaKind::Fetch, ANN, 0));
        tracker.refund(QuotaKind::Fetch, ANN, 20_001.0, 1);
        assert!(tracker.is_unused(QuotaKind::Fetch, ANN, 1));
        assert_eq!(tracker.charge(QuotaKind::Fetch, ANN, 1.0, 2), 0);
        assert_eq!(tracker.max_in_window(QuotaKind::Fetch, ANN), Some(10_000.0));
    }

    #[test]
    fn idle_rates_are_evicted_periodically_not_on_each_charge() {
        let mut tracker = new_tracker(QuotaKind::Produce, 1_000.0);
        let mut use_some = |names: std::ops::Range<usize>, now| {
            for name in names {
                let client = Client { user: &name.to_string(), id: "a" };
                tracker.charge(QuotaKind::Produce, client, 1.0, now);
            }
            tracker.rates.len()
        };
        assert_eq!(use_some(0..1_500, 0), 1_500);
        // The first scan found no idle entry. The next one runs after all windows have passed.
        assert_eq!(use_some(0..1, 10_999), 1_500);
        assert_eq!(use_some(0..1, 11_000), 1);
    }

    #[test]
    fn refilled_buckets_are_evicted() {
        let mut tracker = new_tracker(QuotaKind::ControllerMutation, 1.0);
        for name in 0..1_500 {
            let client = Client { user: &name.to_string(), id: "a" };
            tracker.try_charge_mutations(client, 20.0, 0);
        }
        assert_eq!(tracker.try_charge_mutations(ANN, 20.0, 19_999), 0);
        assert_eq!(tracker.buckets.len(), 1_501, "buckets that may be in debt are kept");
        tracker.try_charge_mutations(ANN, 1.0, 40_000);
        assert_eq!(tracker.buckets.len(), 1);
    }

    #[test]
    fn mutations_stop_once_the_tokens_are_gone() {
        let mut tracker = new_tracker(QuotaKind::ControllerMutation, 1.0);
        assert_eq!(
            tracker.try_charge_mutations(ANN, 15.0, 0),
            0,
            "one burst may overdraw the bucket"
        );
        assert_eq!(tracker.try_charge_mutations(ANN, 1.0, 0), 4_000);
        assert_eq!(tracker.try_charge_mutations(ANN, 1.0, 4_000), 0);
        assert_eq!(
            tracker.force_charge_mutations(ANN, 2.0, 4_000),
            3_000,
            "a client that cannot be rejected is throttled longer"
        );
    }
}
