//! Condenses samples of a delay into one figure that a single pause does not change.
//!
//! The figure is the median of the last few seconds' means. Time is an argument.

use std::collections::VecDeque;
use std::time::Duration;

use ottla_protocol::model::MonoTime;

const BUCKET: Duration = Duration::from_secs(1);
const BUCKETS_MAX: usize = 5;
/// With fewer seconds that had a sample, the delay is unknown.
const BUCKETS_MIN: usize = 3;
/// Longer than [`BUCKETS_MAX`] seconds, because a very slow broker takes fewer samples than one a second.
const BUCKET_AGE_MAX: Duration = Duration::from_secs(12);

#[derive(Clone, Copy, Debug)]
struct Bucket {
    began: MonoTime,
    sum: Duration,
    count: u32,
}

/// The recent samples of one delay.
#[derive(Clone, Debug, Default)]
pub struct DelayWindow(VecDeque<Bucket>);

impl DelayWindow {
    pub fn record(&mut self, delay: Duration, now: MonoTime) {
        match self.0.back_mut() {
            Some(last) if now.since(last.began) < BUCKET => {
                (last.sum, last.count) = (last.sum.saturating_add(delay), last.count + 1);
            }
            _ => self.0.push_back(Bucket { began: now, sum: delay, count: 1 }),
        }
        if self.0.len() > BUCKETS_MAX {
            self.0.pop_front();
        }
    }

    /// The usual delay; `None` if there are too few recent samples.
    #[must_use]
    pub fn typical(&self, now: MonoTime) -> Option<Duration> {
        let recent = self.0.iter().filter(|bucket| now.since(bucket.began) <= BUCKET_AGE_MAX);
        let means: Vec<_> = recent.map(|bucket| bucket.sum / bucket.count).collect();
        (means.len() >= BUCKETS_MIN).then(|| median(means)).flatten()
    }
}

/// Of two middle values, the lower one.
fn median(mut delays: Vec<Duration>) -> Option<Duration> {
    delays.sort_unstable();
    delays.get(delays.len().checked_sub(1)? / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_millis(millis))
    }

    /// Takes eight samples a second for ten seconds.
    fn window(millis_at: impl Fn(u64) -> u64) -> DelayWindow {
        let mut window = DelayWindow::default();
        for now in (0..10_000).step_by(125) {
            window.record(Duration::from_millis(millis_at(now)), at(now));
        }
        window
    }

    #[test]
    fn frequent_delays_count_and_one_long_pause_does_not() {
        let typical = |window: DelayWindow| window.typical(at(10_000)).unwrap().as_millis();
        assert_eq!(typical(window(|now| if now % 1_000 == 0 { 200 } else { 0 })), 25);
        assert_eq!(typical(window(|now| if now >= 8_000 { 2_000 } else { 1 })), 1);
    }

    #[test]
    fn without_recent_samples_the_delay_is_unknown() {
        assert_eq!(DelayWindow::default().typical(at(0)), None);
        assert_eq!(window(|_| 50).typical(at(20_000)), None);
    }
}
