//! Exponential backoff between retries. It only computes delays: the caller sleeps, and adds any jitter.

use std::time::Duration;

/// A delay that doubles up to a maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    delay: Duration,
    max: Duration,
}

impl Backoff {
    #[must_use]
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { delay: first, max }
    }

    /// The current delay.
    #[must_use]
    pub fn delay(&self) -> Duration {
        self.delay_after(0)
    }

    /// The delay after this many doublings, for callers that count their failures.
    #[must_use]
    pub fn delay_after(&self, doublings: u32) -> Duration {
        self.delay.saturating_mul(2_u32.saturating_pow(doublings)).min(self.max)
    }

    /// Returns the current delay, and doubles the next one.
    pub fn advance(&mut self) -> Duration {
        let delay = self.delay();
        self.delay = self.delay_after(1);
        delay
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_the_maximum() {
        let seconds = Duration::from_secs;
        let mut backoff = Backoff::new(seconds(1), seconds(5));
        assert_eq!(
            [0, 2, u32::MAX].map(|count| backoff.delay_after(count)),
            [1, 4, 5].map(seconds)
        );
        assert_eq!([(); 5].map(|()| backoff.advance()), [1, 2, 4, 5, 5].map(seconds));
        assert_eq!(Backoff::new(seconds(9), seconds(5)).advance(), seconds(5));
    }
}
