//! A token bucket for rate limits.
//!
//! Time is an argument: the bucket never sleeps or reads a clock.

use std::time::Duration;

use ottla_protocol::model::MonoTime;

/// A bucket that refills at a rate, up to a burst. Taking more tokens than it holds leaves a debt, which the
/// caller waits out.
#[derive(Clone, Debug)]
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
}
