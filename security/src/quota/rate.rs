//! Measures quota usage rates and computes throttle times.
//!
//! [`SampledRate`] follows Kafka's `Rate` over a windowed sum, with `QuotaUtils.throttleTime`.
//! [`TokenBucket`] follows KIP-599. Callers pass the time in milliseconds, from any monotonic clock.
//! Invariant: a client that waits for its throttle time is within the limit afterwards.

/// `quota.window.num` windows of `quota.window.size.seconds`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Windows {
    pub count: u32,
    pub size_ms: i64,
}

impl Default for Windows {
    fn default() -> Self {
        Self { count: 11, size_ms: 1_000 }
    }
}

impl Windows {
    /// The total length of all windows. Older usage does not count.
    #[must_use]
    pub fn total_ms(self) -> i64 {
        i64::from(self.count) * self.size_ms
    }
}

/// The usage in one window.
#[derive(Clone, Copy, Debug)]
struct Sample {
    start_ms: i64,
    last_ms: i64,
    sum: f64,
}

impl Sample {
    const fn starting_at(now_ms: i64) -> Self {
        Self { start_ms: now_ms, last_ms: now_ms, sum: 0.0 }
    }
}

/// A rate over the last windows.
#[derive(Clone, Debug)]
pub struct SampledRate {
    windows: Windows,
    samples: Vec<Sample>,
    current: usize,
}

impl SampledRate {
    #[must_use]
    pub const fn new(windows: Windows) -> Self {
        Self { windows, samples: Vec::new(), current: 0 }
    }

    /// Records usage. A refund is a negative value.
    pub fn record(&mut self, value: f64, now_ms: i64) {
        if self.samples.is_empty() {
            self.samples.push(Sample::starting_at(now_ms));
        }
        if now_ms - self.samples[self.current].start_ms >= self.windows.size_ms {
            self.advance(now_ms);
        }
        let sample = &mut self.samples[self.current];
        sample.sum += value;
        sample.last_ms = now_ms;
    }

    /// Starts a new window in place of the oldest. One extra sample is kept for the window that has only
    /// partly expired.
    fn advance(&mut self, now_ms: i64) {
        self.current = (self.current + 1) % (self.windows.count as usize + 1);
        match self.samples.get_mut(self.current) {
            Some(sample) => *sample = Sample::starting_at(now_ms),
            None => self.samples.push(Sample::starting_at(now_ms)),
        }
    }

    fn expire_samples(&mut self, now_ms: i64) {
        let age_max = self.windows.total_ms();
        for sample in self.samples.iter_mut().filter(|sample| now_ms - sample.last_ms >= age_max) {
            *sample = Sample::starting_at(now_ms);
        }
    }

    /// The period over which the rate is averaged. All windows but the last count in full, so that a short
    /// history does not give a high rate.
    fn span_ms(&mut self, now_ms: i64) -> i64 {
        self.expire_samples(now_ms);
        let oldest = self.samples.iter().map(|sample| sample.start_ms).min().unwrap_or(now_ms);
        let elapsed = now_ms - oldest;
        let (full_windows, min_windows) =
            (elapsed / self.windows.size_ms, i64::from(self.windows.count) - 1);
        let missing = (min_windows - full_windows).max(0) * self.windows.size_ms;
        (elapsed + missing).max(1)
    }

    /// The usage per second.
    pub fn per_second(&mut self, now_ms: i64) -> f64 {
        let span = self.span_ms(now_ms) as f64 / 1_000.0;
        self.samples.iter().map(|sample| sample.sum).sum::<f64>() / span
    }

    /// The time until the rate falls to the limit, or 0 if it is within the limit.
    pub fn throttle_ms(&mut self, limit: f64, now_ms: i64) -> i64 {
        let rate = self.per_second(now_ms);
        if rate <= limit {
            return 0;
        }
        ((rate - limit) / limit * self.span_ms(now_ms) as f64).round() as i64
    }

    /// Whether all samples have expired.
    #[must_use]
    pub fn is_idle(&self, now_ms: i64) -> bool {
        let age_max = self.windows.total_ms();
        self.samples.iter().all(|sample| now_ms - sample.last_ms >= age_max)
    }
}

/// A token bucket that refills at the quota's rate. A burst may use the tokens of all windows, and may make
/// the balance negative once.
#[derive(Clone, Debug)]
pub struct TokenBucket {
    windows: Windows,
    tokens: f64,
    last_ms: Option<i64>,
    /// The time at which the bucket is full again.
    full_at_ms: i64,
}

impl TokenBucket {
    #[must_use]
    pub const fn new(windows: Windows) -> Self {
        Self { windows, tokens: 0.0, last_ms: None, full_at_ms: 0 }
    }

    fn refill(&mut self, limit: f64, now_ms: i64) -> f64 {
        let burst = self.windows.total_ms() as f64 / 1_000.0 * limit;
        self.tokens = match self.last_ms {
            None => burst,
            Some(last) => (self.tokens + limit * (now_ms - last) as f64 / 1_000.0).min(burst),
        };
        self.last_ms = Some(now_ms);
        burst
    }

    /// The time until tokens may be taken again, or 0 if the balance is not negative.
    pub fn throttle_ms(&mut self, limit: f64, now_ms: i64) -> i64 {
        self.refill(limit, now_ms);
        if self.tokens >= 0.0 { 0 } else { (-self.tokens / limit * 1_000.0).round() as i64 }
    }

    /// Takes tokens, even if the balance becomes negative.
    pub fn take(&mut self, count: f64, limit: f64, now_ms: i64) {
        let burst = self.refill(limit, now_ms);
        self.tokens = (self.tokens - count).min(burst);
        let missing_ms = ((burst - self.tokens) / limit * 1_000.0).ceil() as i64;
        self.full_at_ms = now_ms.saturating_add(missing_ms);
    }

    /// Whether the bucket is full, and so equivalent to a new one.
    #[must_use]
    pub const fn is_idle(&self, now_ms: i64) -> bool {
        now_ms >= self.full_at_ms
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_rate_is_taken_over_all_windows_but_the_last_from_the_start() {
        let mut rate = SampledRate::new(Windows::default());
        rate.record(10_000.0, 5_000);
        // The rate is averaged over ten seconds although no time has passed.
        assert_eq!(rate.per_second(5_000), 1_000.0);
        assert_eq!(rate.throttle_ms(1_000.0, 5_000), 0);
        rate.record(10_000.0, 5_000);
        assert_eq!(rate.throttle_ms(1_000.0, 5_000), 10_000);
        assert_eq!(rate.per_second(15_000), 2_000.0);
        assert!(!rate.is_idle(15_999));
        assert_eq!(rate.per_second(16_000), 0.0);
        assert!(rate.is_idle(30_000));
    }

    #[test]
    fn refunded_usage_does_not_count() {
        let mut rate = SampledRate::new(Windows::default());
        rate.record(500.0, 0);
        rate.record(-500.0, 10);
        assert_eq!(rate.per_second(20), 0.0);
    }

    #[test]
    fn a_bucket_gives_a_burst_and_then_the_rate() {
        let mut bucket = TokenBucket::new(Windows::default());
        assert_eq!(bucket.throttle_ms(1.0, 1_000), 0);
        bucket.take(21.0, 1.0, 1_000);
        assert_eq!(bucket.throttle_ms(1.0, 1_000), 10_000);
        assert_eq!(bucket.throttle_ms(1.0, 7_000), 4_000);
        assert_eq!(bucket.throttle_ms(1.0, 11_000), 0);
    }

    proptest! {
        /// A client that sends as fast as throttling allows reaches its limit. The bounds are loose, because
        /// some cases send only a few requests per minute.
        #[test]
        fn a_client_that_waits_gets_its_rate(request in 1_000u32..200_000, limit in 50_000u32..2_000_000) {
            let (request, limit) = (f64::from(request), f64::from(limit));
            let mut rate = SampledRate::new(Windows::default());
            let (mut now, mut sent, mut from) = (0, 0.0, 0);
            while now < 120_000 {
                // The burst of the first windows does not count.
                if now < 60_000 {
                    (sent, from) = (0.0, now);
                }
                rate.record(request, now);
                sent += request;
                now += 1 + rate.throttle_ms(limit, now);
            }
            let seen = sent / ((now - from) as f64 / 1_000.0);
            prop_assert!(seen < limit * 1.25, "{seen} of {limit}");
            let most = request * 1_000.0;
            prop_assert!(seen > limit.min(most) * 0.75, "{seen} of {limit}");
        }
    }
}
