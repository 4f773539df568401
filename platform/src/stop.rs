//! The broker's shutdown signal: a flag that is set once.
//!
//! Tasks can wait for it, or take pauses that it interrupts. This module does not decide which tasks stop, or
//! in which order.

use std::ops::ControlFlow;
use std::time::Duration;

use ottla_protocol::model::MonoTime;
use tokio::sync::watch;

use crate::clock::Clock;

/// Sends the shutdown signal.
#[derive(Debug)]
pub struct StopTrigger(watch::Sender<bool>);

/// Receives the shutdown signal. Clones observe the same signal.
#[derive(Clone, Debug)]
pub struct StopSignal(watch::Receiver<bool>);

impl StopTrigger {
    pub fn new() -> (Self, StopSignal) {
        let (sender, receiver) = watch::channel(false);
        (Self(sender), StopSignal(receiver))
    }

    pub fn trigger(&self) {
        self.0.send_replace(true);
    }
}

impl StopSignal {
    /// Whether shutdown has begun. The broker then starts no long-running work.
    #[must_use]
    pub fn is_triggered(&self) -> bool {
        *self.0.borrow()
    }

    /// Completes when shutdown begins or the trigger is dropped.
    pub async fn stopped(&mut self) {
        let _triggered_or_dropped = self.0.wait_for(|stop| *stop).await;
    }

    /// Waits between two rounds of work; `Break` as soon as the broker stops.
    pub async fn pause(&mut self, clock: &Clock, span: Duration) -> ControlFlow<()> {
        self.pause_until(clock, clock.now().mono.plus(span)).await
    }

    /// Like [`Self::pause`], until a deadline.
    pub async fn pause_until(&mut self, clock: &Clock, deadline: MonoTime) -> ControlFlow<()> {
        tokio::select! {
            biased;
            () = self.stopped() => ControlFlow::Break(()),
            () = clock.sleep_until(deadline) => ControlFlow::Continue(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::clock::ManualClock;

    #[tokio::test]
    async fn a_pause_ends_at_its_deadline_or_at_shutdown() {
        let manual = Arc::new(ManualClock::default());
        let clock: Clock = manual.clone();
        let (stop, mut stopping) = StopTrigger::new();
        {
            let mut pause = std::pin::pin!(stopping.pause(&clock, Duration::from_secs(5)));
            assert!(futures_util::poll!(&mut pause).is_pending());
            manual.advance(Duration::from_secs(5));
            assert_eq!(pause.await, ControlFlow::Continue(()));
        }
        assert!(!stopping.is_triggered());
        stop.trigger();
        assert!(stopping.is_triggered());
        assert_eq!(stopping.pause(&clock, Duration::from_secs(5)).await, ControlFlow::Break(()));
        assert_eq!(
            stopping.pause(&clock, Duration::ZERO).await,
            ControlFlow::Break(()),
            "even then"
        );
    }
}
