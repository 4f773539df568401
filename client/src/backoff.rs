//! Deadlines and exponential backoff for retries, independent of the operation that is retried.

use std::time::Duration;

use ottla_protocol::backoff::Backoff as Delays;
use tokio::time::Instant;

const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
const DELAYS: Delays = Delays::new(INITIAL_BACKOFF, MAX_BACKOFF);

/// An operation's deadline, with exponential backoff between its attempts.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    at: Instant,
    delays: Delays,
}

impl Deadline {
    pub fn after(timeout: Duration) -> Self {
        Self { at: Instant::now() + timeout, delays: DELAYS }
    }

    /// A deadline whose backoff starts at 1 ms, for conditions that clear within milliseconds.
    pub fn with_short_backoff(timeout: Duration) -> Self {
        Self { delays: Delays::new(Duration::from_millis(1), MAX_BACKOFF), ..Self::after(timeout) }
    }

    pub fn remaining(&self) -> Duration {
        self.at.saturating_duration_since(Instant::now()).max(Duration::from_millis(1))
    }

    /// Sleeps before the next attempt. Returns false if the deadline leaves no time for one.
    pub async fn pause(&mut self) -> bool {
        if Instant::now() + self.delays.delay() >= self.at {
            return false;
        }
        tokio::time::sleep(self.delays.delay()).await;
        self.delays.advance();
        true
    }
}

/// The state of an operation that keeps failing: when it first failed, and when to retry. The caller supplies
/// the time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Backoff {
    since: Instant,
    retry_at: Instant,
    delays: Delays,
}

impl Backoff {
    /// The state after a failure at `now`. `previous` is `None` for the first failure.
    #[must_use]
    pub fn after_failure(previous: Option<Self>, now: Instant) -> Self {
        let (since, mut delays) = previous.map_or((now, DELAYS), |last| (last.since, last.delays));
        Self { since, retry_at: now + delays.advance(), delays }
    }

    #[must_use]
    pub fn failing_for(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.since)
    }

    #[must_use]
    pub const fn retry_at(&self) -> Instant {
        self.retry_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_grows_and_keeps_the_first_failure_time() {
        let begin = Instant::now();
        let first = Backoff::after_failure(None, begin);
        assert_eq!(first.retry_at(), begin + INITIAL_BACKOFF);
        let second = Backoff::after_failure(Some(first), first.retry_at());
        assert_eq!(second.retry_at(), first.retry_at() + 2 * INITIAL_BACKOFF);
        assert_eq!(second.failing_for(first.retry_at()), INITIAL_BACKOFF);
        let mut last = second;
        for _ in 0..10 {
            last = Backoff::after_failure(Some(last), last.retry_at());
        }
        let next = Backoff::after_failure(Some(last), last.retry_at());
        assert_eq!(next.retry_at() - last.retry_at(), MAX_BACKOFF);
        assert_eq!(next.failing_for(begin), Duration::ZERO, "a clock that goes back does no harm");
    }
}
