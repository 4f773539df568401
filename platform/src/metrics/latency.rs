//! A latency histogram for the request path. That of `prometheus_client` takes a lock for each observation.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The inclusive upper bounds of the buckets, up to the clients' default request timeout.
const BOUNDS_MICROS: [u64; 17] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 5_000_000, 10_000_000, 30_000_000,
];

/// Allocates its buckets at the first observation, because most APIs are never used.
#[derive(Debug, Default)]
pub struct LatencyHistogram(OnceLock<Box<Buckets>>);

#[derive(Debug, Default)]
struct Buckets {
    sum_micros: AtomicU64,
    /// The last bucket has no upper bound.
    counts: [AtomicU64; BOUNDS_MICROS.len() + 1],
}

/// The values of a histogram at a scrape.
#[derive(Debug)]
pub struct LatencySnapshot {
    /// Each finite upper bound in seconds, with the number of observations up to it.
    pub buckets: Vec<(f64, u64)>,
    pub count: u64,
    pub sum_seconds: f64,
}

impl LatencyHistogram {
    pub fn observe(&self, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let index = BOUNDS_MICROS.iter().take_while(|bound| **bound < micros).count();
        let buckets = self.0.get_or_init(Box::default);
        buckets.counts[index].fetch_add(1, Ordering::Relaxed);
        buckets.sum_micros.fetch_add(micros, Ordering::Relaxed);
    }

    /// `None` before the first observation.
    #[must_use]
    pub fn snapshot(&self) -> Option<LatencySnapshot> {
        let live = self.0.get()?;
        let seconds = |micros: u64| micros as f64 / 1e6;
        let (mut buckets, mut count) = (Vec::new(), 0);
        for (index, bucket) in live.counts.iter().enumerate() {
            count += bucket.load(Ordering::Relaxed);
            buckets.extend(BOUNDS_MICROS.get(index).map(|bound| (seconds(*bound), count)));
        }
        let sum_seconds = seconds(live.sum_micros.load(Ordering::Relaxed));
        Some(LatencySnapshot { buckets, count, sum_seconds })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_cumulative_and_include_their_bound() {
        let histogram = LatencyHistogram::default();
        assert!(histogram.snapshot().is_none());
        for micros in [0, 100, 101, 59_999_799] {
            histogram.observe(Duration::from_micros(micros));
        }
        let snapshot = histogram.snapshot().unwrap();
        assert_eq!(snapshot.buckets[..2], [(0.0001, 2), (0.00025, 3)]);
        assert_eq!(snapshot.buckets.last(), Some(&(30.0, 3)));
        assert_eq!((snapshot.count, snapshot.sum_seconds), (4, 60.0));
    }
}
