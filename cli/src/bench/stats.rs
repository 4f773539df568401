//! Benchmark statistics: counts, rates, latency percentiles and ratios.
//!
//! Percentiles are exact, because every latency is kept and sorted. This module does not read the clock.

use std::time::Duration;

use serde::{Serialize, Serializer};

/// The share of the requested rate that counts as reaching it.
const RATE_SHARE_MIN: f64 = 0.99;
/// A latency that indicates a backlog. Requests stay unsent only if they are several seconds late.
const BACKLOG_LATENCY_MS: f64 = 1000.0;

/// The measurements of one sender or reader.
#[derive(Clone, Debug, Default)]
pub(super) struct Stats {
    pub(super) records: u64,
    /// Total size of the record batches.
    pub(super) bytes: u64,
    pub(super) requests: u64,
    /// Records that were acknowledged and never arrived.
    pub(super) lost: u64,
    latencies: Vec<Duration>,
}

/// The result of a round. Every number has its unit in its name; in a ratio they have none.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(super) struct RoundResult {
    #[serde(serialize_with = "serialize_count")]
    pub(super) records: f64,
    #[serde(serialize_with = "serialize_count")]
    pub(super) bytes: f64,
    #[serde(serialize_with = "serialize_count")]
    pub(super) seconds: f64,
    #[serde(serialize_with = "serialize_count")]
    pub(super) records_per_s: f64,
    pub(super) mb_per_s: f64,
    #[serde(serialize_with = "serialize_count")]
    pub(super) requests_per_s: f64,
    pub(super) p50_ms: f64,
    pub(super) p95_ms: f64,
    pub(super) p99_ms: f64,
    pub(super) p999_ms: f64,
    pub(super) max_ms: f64,
    pub(super) lost: u64,
}

impl Stats {
    pub(super) fn record_latency(&mut self, latency: Duration) {
        self.latencies.push(latency);
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.records += other.records;
        self.bytes += other.bytes;
        self.requests += other.requests;
        self.lost += other.lost;
        self.latencies.extend(other.latencies);
    }

    /// Computes the rates and percentiles; `None` if nothing was measured.
    pub(super) fn summarize(mut self, window: Duration) -> Option<RoundResult> {
        self.latencies.sort_unstable();
        let last = self.latencies.len().checked_sub(1)?;
        // Nearest rank: the smallest latency that at least this fraction of the samples does not exceed.
        let percentile = |fraction: f64| {
            let rank = (self.latencies.len() as f64 * fraction).ceil() as usize;
            millis(self.latencies[rank.saturating_sub(1).min(last)])
        };
        let seconds = window.as_secs_f64();
        Some(RoundResult {
            records: self.records as f64,
            bytes: self.bytes as f64,
            seconds,
            records_per_s: (self.records as f64 / seconds).round(),
            mb_per_s: round_to_hundredths(self.bytes as f64 / 1e6 / seconds),
            requests_per_s: (self.requests as f64 / seconds).round(),
            p50_ms: percentile(0.50),
            p95_ms: percentile(0.95),
            p99_ms: percentile(0.99),
            p999_ms: percentile(0.999),
            max_ms: millis(self.latencies[last]),
            lost: self.lost,
        })
    }
}

impl RoundResult {
    /// A warning if the round fell behind the requested `rate`. A shortfall without a late response is not a
    /// backlog: it comes from sending whole batches.
    pub(super) fn rate_warning(&self, rate: f64) -> Option<String> {
        let is_short = self.records < rate * self.seconds * RATE_SHARE_MIN;
        (is_short && self.max_ms >= BACKLOG_LATENCY_MS).then(|| {
            format!(
                "reached only {} of {rate} records/s, so its latencies include the time that \
                 requests waited to be sent; lower --rate",
                self.records_per_s
            )
        })
    }

    /// The medians of `numerator` divided by those of `denominator`; 0 where the divisor is 0.
    pub(super) fn ratio(numerator: &[Self], denominator: &[Self]) -> Self {
        let ratio = |field: fn(&Self) -> f64| {
            let divisor = median(denominator, field);
            if divisor == 0.0 {
                0.0
            } else {
                round_to_hundredths(median(numerator, field) / divisor)
            }
        };
        Self {
            records: ratio(|f| f.records),
            bytes: ratio(|f| f.bytes),
            seconds: ratio(|f| f.seconds),
            records_per_s: ratio(|f| f.records_per_s),
            mb_per_s: ratio(|f| f.mb_per_s),
            requests_per_s: ratio(|f| f.requests_per_s),
            p50_ms: ratio(|f| f.p50_ms),
            p95_ms: ratio(|f| f.p95_ms),
            p99_ms: ratio(|f| f.p99_ms),
            p999_ms: ratio(|f| f.p999_ms),
            max_ms: ratio(|f| f.max_ms),
            lost: numerator.iter().map(|f| f.lost).sum(),
        }
    }
}

/// Serializes a count as an integer. A ratio of counts keeps its fraction.
fn serialize_count<S: Serializer>(value: &f64, serializer: S) -> Result<S::Ok, S::Error> {
    if value.fract() == 0.0 && (0.0..=9e15).contains(value) {
        serializer.serialize_u64(*value as u64)
    } else {
        serializer.serialize_f64(*value)
    }
}

fn median(rounds: &[RoundResult], field: fn(&RoundResult) -> f64) -> f64 {
    let mut values: Vec<f64> = rounds.iter().map(field).collect();
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.len() {
        0 => 0.0,
        count if count % 2 == 1 => values[middle],
        _ => f64::midpoint(values[middle - 1], values[middle]),
    }
}

fn millis(latency: Duration) -> f64 {
    (latency.as_secs_f64() * 1e6).round() / 1e3
}

fn round_to_hundredths(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_latencies_that_occurred() {
        let mut stats =
            Stats { records: 2000, bytes: 4_000_000, requests: 1000, ..Stats::default() };
        (1..=1000).rev().for_each(|ms| stats.record_latency(Duration::from_millis(ms)));
        let figures = stats.summarize(Duration::from_secs(2)).unwrap();
        let found = [figures.p50_ms, figures.p95_ms, figures.p99_ms, figures.p999_ms];
        assert_eq!(found, [500.0, 950.0, 990.0, 999.0]);
        assert_eq!(
            (figures.max_ms, figures.records_per_s, figures.mb_per_s),
            (1000.0, 1000.0, 2.0)
        );
        assert_eq!(Stats::default().summarize(Duration::from_secs(1)), None);
    }

    #[test]
    fn a_missed_rate_gets_a_warning() {
        let warning = |records: f64, max_ms: f64| {
            let (seconds, records_per_s) = (10.0, records / 10.0);
            RoundResult { records, seconds, records_per_s, max_ms, ..RoundResult::default() }
                .rate_warning(100.0)
        };
        assert!(warning(810.0, 7000.0).unwrap().contains("only 81 of 100 records/s"));
        assert_eq!(warning(1000.0, 2000.0), None, "caught up after a stall");
        assert_eq!(warning(810.0, 3.0), None, "a few large batches, all on time");
    }

    #[test]
    fn ratios_are_of_medians() {
        let rounds = |values: &[f64]| -> Vec<RoundResult> {
            values
                .iter()
                .map(|value| RoundResult { p50_ms: *value, ..RoundResult::default() })
                .collect()
        };
        let ratio = RoundResult::ratio(&rounds(&[9.0, 3.0, 2.0]), &rounds(&[1.0, 3.0]));
        assert_eq!(ratio.p50_ms, 1.5);
        assert_eq!(ratio.mb_per_s, 0.0, "zero divided by zero");
    }
}
