//! Tracks the quota usage of this broker's clients, including the connection rate per address.
//!
//! The rate arithmetic is in `ottla_security::quota`; `api::quota_accounting` decides what a request is
//! charged.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_config::BrokerConfig;
use ottla_protocol::model::MonoTime;
use ottla_security::quota::rate::Windows;
use ottla_security::quota::tracker::QuotaTracker;
use ottla_security::quota::{QuotaKind, Quotas};
use parking_lot::{Mutex, MutexGuard};

pub(crate) use crate::net::limits::millis;

/// The quota usage on one broker.
#[derive(Debug)]
pub(crate) struct ClientQuotas {
    ledger: Mutex<QuotaTracker>,
    /// The maximum throttle time for the request time quota.
    window: Duration,
    /// Indexed by [`QuotaKind`].
    throttled: [ThrottleCounters; QuotaKind::ALL.len()],
}

#[derive(Debug, Default)]
struct ThrottleCounters {
    requests: AtomicU64,
    millis: AtomicU64,
}

impl ClientQuotas {
    pub(crate) fn new(config: &BrokerConfig) -> Self {
        let (_, window) = config.security.quota_windows;
        Self {
            ledger: Mutex::new(QuotaTracker::new(windows(config))),
            window,
            throttled: Default::default(),
        }
    }

    pub(crate) fn count_throttle(&self, kind: QuotaKind, time: Duration) {
        let counters = &self.throttled[kind as usize];
        counters.requests.fetch_add(1, Ordering::Relaxed);
        // A response cannot carry a longer throttle time.
        let time_ms = i32::try_from(time.as_millis()).unwrap_or(i32::MAX);
        counters.millis.fetch_add(u64::from(time_ms.unsigned_abs()), Ordering::Relaxed);
    }

    /// How many requests a quota has throttled, and for how long in total.
    pub(crate) fn throttled(&self, kind: QuotaKind) -> (u64, Duration) {
        let counters = &self.throttled[kind as usize];
        let time = Duration::from_millis(counters.millis.load(Ordering::Relaxed));
        (counters.requests.load(Ordering::Relaxed), time)
    }

    /// Locks the usage records and updates them to the current quotas.
    pub(crate) fn lock(&self, quotas: &Arc<Quotas>) -> MutexGuard<'_, QuotaTracker> {
        let mut ledger = self.ledger.lock();
        ledger.set_quotas(quotas);
        ledger
    }

    /// The maximum throttle time for a client that used too much CPU time.
    pub(crate) const fn window(&self) -> Duration {
        self.window
    }

    /// If the address exceeds its connection rate, returns the delay before the new connection is closed.
    pub(crate) fn connection_throttle(
        &self,
        quotas: &Arc<Quotas>,
        from: IpAddr,
        now: MonoTime,
    ) -> Option<Duration> {
        if quotas.is_empty() {
            return None;
        }
        let wait =
            self.lock(quotas).charge_connection(&from.to_canonical().to_string(), millis(now));
        (wait > 0)
            .then(|| throttle_duration(wait).min(self.window))
            .inspect(|delay| self.count_throttle(QuotaKind::Connection, *delay))
    }
}

/// `quota.window.num` and `quota.window.size.seconds`
pub(crate) fn windows(config: &BrokerConfig) -> Windows {
    let (count, window) = config.security.quota_windows;
    Windows { count, size_ms: i64::try_from(window.as_millis()).unwrap_or(i64::MAX) }
}

/// Converts a throttle time in milliseconds. Negative values give zero.
pub(crate) fn throttle_duration(millis: i64) -> Duration {
    Duration::from_millis(millis.max(0).unsigned_abs())
}
