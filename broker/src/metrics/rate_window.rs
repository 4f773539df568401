//! Computes a counter's rate over about the last minute.
//!
//! Only scrapes add samples; nothing runs between them.
//! Invariant: several scrapers see the same rate, whatever their intervals.

use std::collections::VecDeque;
use std::time::Duration;

use ottla_protocol::model::MonoTime;

const SPAN: Duration = Duration::from_secs(60);
/// More frequent samples would add no information.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Samples of a counter. An empty window gets its first sample from the first query.
#[derive(Debug, Default)]
pub(super) struct RateWindow(VecDeque<(MonoTime, f64)>);

impl RateWindow {
    /// `value` is the counter's value at `since`.
    pub(super) fn new(since: MonoTime, value: f64) -> Self {
        Self(VecDeque::from([(since, value)]))
    }

    /// Samples `value` and returns the increase per second.
    pub(super) fn rate(&mut self, now: MonoTime, value: f64) -> f64 {
        while self.0.get(1).is_some_and(|(at, _)| now.since(*at) >= SPAN) {
            self.0.pop_front();
        }
        let first = self.0.front().copied();
        if self.0.back().is_none_or(|(at, _)| now.since(*at) >= SAMPLE_INTERVAL_MIN) {
            self.0.push_back((now, value));
        }
        let Some((since, before)) = first else { return 0.0 };
        let elapsed = now.since(since).as_secs_f64();
        // A counter that was reset has a rate of zero.
        if elapsed > 0.0 { (value - before).max(0.0) / elapsed } else { 0.0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_secs(seconds))
    }

    #[test]
    fn the_rate_covers_the_last_minute_at_any_scrape_interval() {
        let mut window = RateWindow::new(at(0), 0.0);
        assert_eq!(window.rate(at(0), 0.0), 0.0);
        assert_eq!(window.rate(at(10), 100.0), 10.0);
        assert_eq!(window.rate(at(10), 100.0), 10.0);
        for second in 11..=100 {
            window.rate(at(second), 100.0);
        }
        assert_eq!(window.rate(at(101), 100.0), 0.0, "old samples have expired");
        assert!(window.0.len() <= 62);
    }
}
