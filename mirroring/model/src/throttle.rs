//! Limits a mirror's byte rate on one broker, and divides that rate among the brokers.

use std::time::Duration;

use ottla_protocol::model::MonoTime;
use ottla_protocol::token_bucket::TokenBucket;
use serde::{Deserialize, Serialize};

/// Unused rate is kept for this long, which makes up for late wake-ups.
const BURST: Duration = Duration::from_millis(200);
const WINDOW: Duration = Duration::from_secs(1);

/// How much of the rate a broker wants.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Demand {
    BytesPerSecond(f64),
    More,
}

/// Measures the demand on a token bucket. It is overdrawn, because a response's size is known afterwards.
#[derive(Debug, Default)]
pub struct RateLimit {
    bucket: TokenBucket,
    limited_until: MonoTime,
    window: (MonoTime, f64),
    measured: f64,
}

impl RateLimit {
    /// The time until the debt is at most `allowance` at this rate.
    pub fn delay(&mut self, rate: Option<f64>, allowance: Duration, now: MonoTime) -> Duration {
        let delay = self.bucket.delay(rate, BURST, now).saturating_sub(allowance);
        if !delay.is_zero() {
            self.limited_until = now.plus(WINDOW / 2);
        }
        delay
    }

    /// A negative amount returns what was charged in advance.
    pub fn charge(&mut self, bytes: f64) {
        self.bucket.charge(bytes);
        self.window.1 += bytes;
    }

    pub fn demand(&mut self, now: MonoTime) -> Demand {
        let elapsed = now.since(self.window.0);
        if elapsed >= WINDOW {
            self.measured = self.window.1.max(0.0) / elapsed.as_secs_f64();
            self.window = (now, 0.0);
        }
        if now < self.limited_until { Demand::More } else { Demand::BytesPerSecond(self.measured) }
    }
}

/// The part of `rate` that each broker may use. Those that want more get what the others leave.
#[must_use]
pub fn share(rate: f64, demands: &[Demand]) -> f64 {
    let used = demands.iter().filter_map(|demand| match demand {
        Demand::BytesPerSecond(used) => Some(used / rate),
        Demand::More => None,
    });
    let (all, spare) = (demands.len().max(1) as f64, 1.0 - used.clone().sum::<f64>());
    let share = match demands.len() - used.clone().count() {
        0 => used.fold(0.0, f64::max) + spare / all,
        limited => spare / limited as f64,
    };
    share.clamp(1.0 / all, 1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_larger_than_the_rate_keep_the_average() {
        let (mut limit, mut now) = (RateLimit::default(), MonoTime::default());
        for _ in 0..20 {
            limit.charge(5_000.0);
            now = now.plus(limit.delay(Some(1_000.0), Duration::ZERO, now));
        }
        assert_eq!(now.since_start().as_secs(), 100);
    }

    #[test]
    fn lagging_brokers_share_what_the_others_leave() {
        let (idle, quarter) = (Demand::BytesPerSecond(0.0), Demand::BytesPerSecond(25.0));
        assert_eq!(share(100.0, &[Demand::More, idle, idle]), 1.0);
        assert_eq!(share(100.0, &[Demand::More, Demand::More, quarter]), 0.375);
        assert_eq!(share(100.0, &[idle, idle]), 0.5);
    }
}
