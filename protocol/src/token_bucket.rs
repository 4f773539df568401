//! The token bucket of every rate limit except client quotas, whose throttle times must equal Kafka's.
//!
//! Time is an argument: the bucket never sleeps or reads a clock.

use std::time::Duration;

use crate::model::MonoTime;

/// A bucket that refills at a rate, up to a burst. Taking more tokens than it holds leaves a debt, which the
/// caller waits out.
#[derive(Clone, Debug, Default)]
pub struct TokenBucket {
    per_second: f64,
    burst: f64,
    tokens: f64,
    refilled_at: MonoTime,
}

impl TokenBucket {
    #[must_use]
    pub fn new(per_second: u64, burst: u64, now: MonoTime) -> Self {
        let burst = burst.max(1) as f64;
        Self { per_second: per_second.max(1) as f64, burst, tokens: burst, refilled_at: now }
    }

    /// A bucket without tokens, which gets its rate from [`Self::delay`].
    #[must_use]
    pub fn empty(now: MonoTime) -> Self {
        Self { refilled_at: now, ..Self::default() }
    }

    /// How long to wait until the debt is repaid, for a limit that may change between calls. The rate counts
    /// from the previous call, and unused rate is kept for `burst`. No limit cancels the debt.
    pub fn delay(&mut self, per_second: Option<f64>, burst: Duration, now: MonoTime) -> Duration {
        let Some(per_second) = per_second else {
            *self = Self::empty(now);
            return Duration::ZERO;
        };
        self.per_second = per_second.max(1.0);
        self.burst = burst.as_secs_f64() * self.per_second;
        self.take(0, now)
    }

    /// Takes `amount` tokens, or returns them if it is negative.
    pub fn charge(&mut self, amount: f64) {
        self.tokens -= amount;
    }

    /// Takes `amount` tokens, and returns how long to wait until the debt is repaid.
    pub fn take(&mut self, amount: u64, now: MonoTime) -> Duration {
        self.refill(now);
        self.tokens -= amount as f64;
        if self.tokens >= 0.0 {
            return Duration::ZERO;
        }
        Duration::from_secs_f64((-self.tokens / self.per_second).min(3600.0))
    }

    /// Takes one token if one is available.
    pub fn try_take_one(&mut self, now: MonoTime) -> bool {
        self.refill(now);
        let available = self.tokens >= 1.0;
        if available {
            self.tokens -= 1.0;
        }
        available
    }

    #[must_use]
    pub fn per_second(&self) -> f64 {
        self.per_second
    }

    /// Changes the rate from `now` on.
    pub fn set_per_second(&mut self, per_second: f64, now: MonoTime) {
        self.refill(now);
        self.per_second = per_second.max(1.0);
    }

    fn refill(&mut self, now: MonoTime) {
        let added = now.since(self.refilled_at).as_secs_f64() * self.per_second;
        self.tokens = (self.tokens + added).min(self.burst);
        self.refilled_at = self.refilled_at.max(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_millis(millis))
    }

    #[test]
    fn a_burst_is_free_and_a_debt_is_waited_for() {
        let mut bucket = TokenBucket::new(1_000, 500, at(0));
        assert_eq!(bucket.take(500, at(0)), Duration::ZERO);
        assert_eq!(bucket.take(250, at(0)), Duration::from_millis(250));
        assert_eq!(bucket.take(0, at(250)), Duration::ZERO);
        assert!(!bucket.try_take_one(at(250)));
        assert!(bucket.try_take_one(at(252)));
        // An hour fills no more than the burst.
        assert_eq!(bucket.take(500, at(3_600_000)), Duration::ZERO);
        assert!(!bucket.try_take_one(at(3_600_000)));
    }

    #[test]
    fn a_changed_limit_applies_to_the_debt() {
        let (mut bucket, second) = (TokenBucket::empty(at(9_000)), Duration::from_secs(1));
        bucket.charge(4_000.0);
        assert_eq!(bucket.delay(Some(1_000.0), second, at(9_000)), 4 * second);
        assert_eq!(bucket.delay(Some(2_000.0), second, at(10_000)), second);
        assert_eq!(bucket.delay(None, second, at(10_000)), Duration::ZERO);
        assert_eq!(bucket.delay(Some(1.0), second, at(10_000)), Duration::ZERO);
    }
}
