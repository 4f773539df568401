//! Limits the byte rate to or from the store across all partitions
//! (`remote.log.manager.copy.max.bytes.per.second`).
//!
//! Invariants: a window exceeds the limit by at most the block in flight; a changed limit applies at once,
//! also to transfers that are already waiting.

use std::time::Duration;

use ottla_config::tiered_storage::RateConfig;
use ottla_platform::clock::Clock;
use ottla_protocol::model::MonoTime;
use ottla_protocol::token_bucket::TokenBucket;
use parking_lot::Mutex;

/// How often a waiter checks whether the limit has changed.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Makes transfers wait until the earlier ones fit the limit.
#[derive(Debug, Default)]
pub(crate) struct RateLimiter(Mutex<TokenBucket>);

impl RateLimiter {
    /// Waits until `bytes` may be transferred, and returns the time waited. `rate` is called for each check.
    pub(crate) async fn wait(
        &self,
        bytes: u64,
        clock: &Clock,
        rate: impl Fn() -> RateConfig,
    ) -> Duration {
        let started = clock.now().mono;
        loop {
            let now = clock.now().mono;
            match self.try_acquire(bytes, &rate(), now) {
                None => return now.since(started),
                Some(due) => clock.sleep_until(due).await,
            }
        }
    }

    /// Admits `bytes`, or returns when to retry.
    fn try_acquire(&self, bytes: u64, rate: &RateConfig, now: MonoTime) -> Option<MonoTime> {
        let mut bucket = self.0.lock();
        let limit = rate.bytes_per_second_max.map(|limit| limit as f64);
        let delay = bucket.delay(limit, rate.window, now);
        if !delay.is_zero() {
            return Some(now.plus(delay.min(RECHECK_INTERVAL)));
        }
        if limit.is_some() {
            bucket.charge(bytes as f64);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rate(limit: Option<u64>) -> RateConfig {
        RateConfig { bytes_per_second_max: limit, windows: 11, window: Duration::from_secs(1) }
    }

    fn at(millis: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_millis(millis))
    }

    #[test]
    fn throughput_stays_within_the_limit() {
        let limiter = RateLimiter::default();
        assert_eq!(limiter.try_acquire(1 << 40, &rate(None), at(5)), None);
        let mut now = at(10_000);
        let went = [0; 5].map(|_| {
            while let Some(due) = limiter.try_acquire(500, &rate(Some(1_000)), now) {
                now = due;
            }
            now
        });
        assert_eq!(went, [at(10_000), at(10_000), at(10_000), at(10_500), at(11_000)]);
    }

    #[test]
    fn a_raised_limit_applies_to_waiters() {
        let limiter = RateLimiter::default();
        assert_eq!(limiter.try_acquire(1 << 20, &rate(Some(1)), at(5_000)), None);
        let due = limiter.try_acquire(1 << 20, &rate(Some(1)), at(5_000));
        assert_eq!(due, Some(at(6_000)), "the wait is capped");
        assert_eq!(limiter.try_acquire(1 << 20, &rate(Some(10 << 20)), at(6_000)), None);
    }
}
