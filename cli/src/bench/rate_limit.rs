//! The request schedule of a benchmark, and its measurement window.
//!
//! This module sends nothing.
//! Invariant: the schedule does not wait for responses, so a late request keeps its original scheduled time.

use std::hint;
use std::time::{Duration, Instant};

use super::BenchArgs;

/// How long after the window's end the requests scheduled inside it are still sent and awaited.
pub(super) const GRACE_PERIOD: Duration = Duration::from_secs(5);
/// The last part of a wait is a spin of this length, because the OS wakes a thread about this much too late.
const SPIN_TIME: Duration = Duration::from_micros(80);

/// The measurement window.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    pub(super) begin: Instant,
    pub(super) from: Instant,
    pub(super) until: Instant,
}

impl Window {
    /// The window of a load that starts now.
    pub(super) fn start(common: &BenchArgs) -> Self {
        let begin = Instant::now();
        let from = begin + common.warm_up;
        Self { begin, from, until: from + common.duration }
    }

    pub(super) fn contains(&self, at: Instant) -> bool {
        self.from <= at && at < self.until
    }

    pub(super) fn is_over(&self) -> bool {
        Instant::now() >= self.until
    }

    /// Whether a request scheduled at `due` should still be sent. At a fixed rate, this includes a backlog.
    fn should_send(&self, due: Instant) -> bool {
        due < self.until && Instant::now() < self.until + GRACE_PERIOD
    }
}

/// The interval between two requests of one sender; `None` sends as fast as responses arrive.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct RateLimit(Option<Duration>);

impl RateLimit {
    /// `records` is the rate per second of all senders together, and `share` is this sender's fraction of it.
    /// Each request has `records_per_request` records.
    pub(super) fn new(records: Option<f64>, share: f64, records_per_request: usize) -> Self {
        let per_second = records.map(|records| records * share / records_per_request as f64);
        Self(per_second.filter(|rate| *rate > 0.0).map(|rate| Duration::from_secs_f64(1.0 / rate)))
    }

    /// Waits until request `number` is due, and returns the time from which its latency counts. Returns
    /// `None` when the load is over.
    pub(super) fn wait(self, window: &Window, number: u64) -> Option<Instant> {
        let due = match self.0 {
            Some(interval) => window.begin + interval.mul_f64(number as f64),
            None => Instant::now(),
        };
        if !window.should_send(due) {
            return None;
        }
        let remaining = due.saturating_duration_since(Instant::now());
        if remaining > SPIN_TIME {
            std::thread::sleep(remaining - SPIN_TIME);
        }
        while Instant::now() < due {
            hint::spin_loop();
        }
        Some(due)
    }

    /// The time that must lie in the window for a request to count. At a fixed rate it is the scheduled time,
    /// however late the response is; otherwise it is the response time.
    pub(super) fn sample_time(self, due: Instant, responded: Instant) -> Instant {
        if self.0.is_some() { due } else { responded }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_shared_among_senders_and_batches() {
        assert_eq!(
            RateLimit::new(Some(1000.0), 0.5, 10),
            RateLimit(Some(Duration::from_millis(20)))
        );
        assert_eq!(RateLimit::new(None, 0.5, 10), RateLimit(None));
    }

    #[test]
    fn a_backlog_is_sent_and_nothing_after_the_end() {
        let begin = Instant::now();
        let second = Duration::from_secs(1);
        let window = Window { begin, from: begin, until: begin + second };
        let rate_limit = RateLimit(Some(Duration::from_nanos(1)));
        assert_eq!(
            rate_limit.wait(&window, 5),
            Some(begin + Duration::from_nanos(5)),
            "late already"
        );
        assert_eq!(rate_limit.wait(&window, 1_000_000_000), None);
        assert_eq!(rate_limit.sample_time(begin, begin + second), begin);
        assert_eq!(RateLimit(None).sample_time(begin, begin + second), begin + second);
    }
}
