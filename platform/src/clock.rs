//! The monotonic and wall clocks, from the system or controlled by a test.
//!
//! The broker reads the time once per request or step, and passes it to lower crates as an argument. This
//! module can sleep until a deadline but schedules no work.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ottla_protocol::model::{MonoTime, Now, Timestamp};
use ottla_storage::flush::FlushOptions;

use crate::threads::worker_waker;

/// A sleep that ends at a deadline on the monotonic clock.
pub type Sleep = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A source of monotonic and wall-clock time.
pub trait TimeSource: Send + Sync + fmt::Debug {
    fn now(&self) -> Now;
    /// `now().mono`, without the cost of reading the wall clock.
    fn mono(&self) -> MonoTime {
        self.now().mono
    }
    /// Completes once `now().mono` is at or past `deadline`.
    fn sleep_until(&self, deadline: MonoTime) -> Sleep;
}

impl dyn TimeSource {
    /// The work's result, or `None` once `limit` has passed on this clock.
    pub fn timeout<F: Future>(
        &self,
        limit: Duration,
        work: F,
    ) -> impl Future<Output = Option<F::Output>> + use<F> {
        // Boxed, so that the caller's future does not hold the work twice.
        let (work, expiry) = (Box::pin(work), self.sleep_until(self.mono().plus(limit)));
        async move {
            tokio::select! {
                biased;
                done = work => Some(done),
                () = expiry => None,
            }
        }
    }
}

/// A shared time source.
pub type Clock = Arc<dyn TimeSource>;

/// Flush options with a clock, so that flush threads can detect when another program slows down fsync. Must
/// be called within the runtime that serves clients.
#[must_use]
pub fn flush_options(clock: &Clock) -> FlushOptions {
    let clock = Arc::clone(clock);
    let clock: Arc<dyn Fn() -> MonoTime + Send + Sync> = Arc::new(move || clock.now().mono);
    FlushOptions { clock: Some(clock), on_stall: worker_waker(), ..FlushOptions::default() }
}

/// The machine's clocks; the monotonic one counts from this value's creation.
#[derive(Debug)]
pub struct SystemClock {
    start: Instant,
}

impl SystemClock {
    #[must_use]
    pub fn shared() -> Clock {
        Arc::new(Self { start: Instant::now() })
    }
}

impl TimeSource for SystemClock {
    fn now(&self) -> Now {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        Now {
            mono: self.mono(),
            wall: Timestamp(i64::try_from(wall.as_millis()).unwrap_or(i64::MAX)),
        }
    }

    fn mono(&self) -> MonoTime {
        MonoTime::from_start(self.start.elapsed())
    }

    fn sleep_until(&self, deadline: MonoTime) -> Sleep {
        let moment = self.start + deadline.since_start();
        Box::pin(tokio::time::sleep_until(tokio::time::Instant::from_std(moment)))
    }
}

/// Clocks that stand still until a test moves them.
#[cfg(any(test, feature = "manual-clock"))]
#[derive(Debug, Default)]
pub struct ManualClock {
    state: parking_lot::Mutex<ManualState>,
}

#[cfg(any(test, feature = "manual-clock"))]
#[derive(Debug, Default)]
struct ManualState {
    elapsed: Duration,
    sleepers: Vec<(MonoTime, tokio::sync::oneshot::Sender<()>)>,
}

#[cfg(any(test, feature = "manual-clock"))]
impl ManualClock {
    /// Advances both clocks and wakes the sleepers that are due.
    pub fn advance(&self, span: Duration) {
        let mut state = self.state.lock();
        state.elapsed += span;
        let now = MonoTime::from_start(state.elapsed);
        let (due, later) = state.sleepers.drain(..).partition(|(deadline, _)| *deadline <= now);
        state.sleepers = later;
        let _woken: Vec<_> = Vec::into_iter(due).map(|(_, sleeper)| sleeper.send(())).collect();
    }
}

#[cfg(any(test, feature = "manual-clock"))]
impl TimeSource for ManualClock {
    fn now(&self) -> Now {
        const WALL_START: i64 = 1_700_000_000_000;
        let elapsed = self.state.lock().elapsed;
        let millis = i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX);
        Now { mono: MonoTime::from_start(elapsed), wall: Timestamp(WALL_START + millis) }
    }

    fn sleep_until(&self, deadline: MonoTime) -> Sleep {
        let mut state = self.state.lock();
        if deadline <= MonoTime::from_start(state.elapsed) {
            return Box::pin(std::future::ready(()));
        }
        let (wake, woken) = tokio::sync::oneshot::channel();
        state.sleepers.push((deadline, wake));
        Box::pin(async move {
            let _woken_or_forever = woken.await;
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_moment_in_the_past_does_not_wait() {
        let clock = SystemClock::shared();
        clock.sleep_until(MonoTime::default()).await;
        assert!(clock.now().wall > Timestamp(1_600_000_000_000));
    }
}
