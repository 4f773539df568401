//! Simulated clocks: the run's global time, and per-host wall clocks that can jump. None reads real time.
//!
//! This module also captures the panics of a run.

use std::cell::Cell;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use ottla_broker::clock::{Sleep, TimeSource};
use ottla_protocol::model::{MonoTime, Now, Timestamp};
use tokio::sync::watch;

thread_local! {
    static ELAPSED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// The simulated time, for code that runs outside any host.
#[must_use]
pub fn elapsed() -> Duration {
    ELAPSED.get()
}

/// The scenario calls this between its steps.
pub fn set_elapsed(elapsed: Duration) {
    ELAPSED.set(elapsed);
}

/// The wall time at the start of a run.
pub(crate) const WALL_START: i64 = 1_700_000_000_000;

/// The offsets of a host's clocks, in milliseconds. Clones share the values.
#[derive(Clone, Debug, Default)]
pub struct ClockSkew {
    wall: Arc<AtomicI64>,
    has_jumped: Arc<AtomicBool>,
    mono: Arc<AtomicU64>,
}

impl ClockSkew {
    /// Moves the wall clock.
    pub fn jump(&self, millis: i64) {
        self.wall.fetch_add(millis, Ordering::Relaxed);
        self.has_jumped.store(true, Ordering::Relaxed);
    }

    /// How far the wall clock is ahead.
    pub(crate) fn wall_millis(&self) -> i64 {
        self.wall.load(Ordering::Relaxed)
    }

    pub(crate) fn has_jumped(&self) -> bool {
        self.has_jumped.load(Ordering::Relaxed)
    }

    pub(crate) fn wall_now(&self) -> Timestamp {
        Timestamp(GlobalClock.now().wall.0 + self.wall_millis())
    }

    /// Advances the monotonic clock, as after a long pause. Running sleeps keep their duration.
    pub(crate) fn skip(&self, millis: u64) {
        self.mono.fetch_add(millis, Ordering::Relaxed);
    }

    fn skipped(&self) -> Duration {
        Duration::from_millis(self.mono.load(Ordering::Relaxed))
    }
}

/// A host's clocks: simulated time, and a wall clock that may jump.
pub struct HostClock {
    start: tokio::time::Instant,
    skew: ClockSkew,
}

impl fmt::Debug for HostClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HostClock").field("skew", &self.skew).finish_non_exhaustive()
    }
}

impl HostClock {
    /// Creates the clock of the current host.
    #[must_use]
    pub fn new(skew: ClockSkew) -> Self {
        Self { start: tokio::time::Instant::now(), skew }
    }
}

impl TimeSource for HostClock {
    fn now(&self) -> Now {
        Now {
            mono: MonoTime::from_start(self.start.elapsed() + self.skew.skipped()),
            wall: self.skew.wall_now(),
        }
    }

    fn sleep_until(&self, deadline: MonoTime) -> Sleep {
        // Caps the deadline at about a century, because tokio's clock cannot represent every duration.
        let span = deadline.since_start().min(Duration::from_secs(3_000_000_000));
        Box::pin(tokio::time::sleep_until(self.start + span.saturating_sub(self.skew.skipped())))
    }
}

/// Holds back a host's timers, as in a stopped process. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Timers(watch::Sender<bool>);

impl Timers {
    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.0.send_replace(is_paused);
    }
}

/// A clock whose sleeps do not end while its timers are paused.
#[derive(Debug)]
pub(crate) struct PausableClock {
    pub clock: HostClock,
    pub timers: Timers,
}

impl TimeSource for PausableClock {
    fn now(&self) -> Now {
        self.clock.now()
    }

    fn sleep_until(&self, deadline: MonoTime) -> Sleep {
        let (sleep, mut paused) = (self.clock.sleep_until(deadline), self.timers.0.subscribe());
        Box::pin(async move {
            sleep.await;
            let _resumed = paused.wait_for(|is_paused| !*is_paused).await;
        })
    }
}

/// The clock for components outside any host, such as the object store.
#[derive(Debug)]
pub struct GlobalClock;

impl TimeSource for GlobalClock {
    fn now(&self) -> Now {
        let elapsed = turmoil::sim_elapsed().unwrap_or_else(elapsed);
        let wall = i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX);
        Now { mono: MonoTime::from_start(elapsed), wall: Timestamp(WALL_START + wall) }
    }

    fn sleep_until(&self, deadline: MonoTime) -> Sleep {
        let left = deadline.since_start().saturating_sub(self.now().mono.since_start());
        Box::pin(tokio::time::sleep(left))
    }
}

static PANICS: parking_lot::Mutex<Vec<String>> = parking_lot::Mutex::new(Vec::new());

/// Records every panic in the process, inside a task or not, as a violation.
pub fn capture_panics() {
    std::panic::set_hook(Box::new(|info| {
        tracing::error!("{info}\n{}", std::backtrace::Backtrace::capture());
        PANICS.lock().push(info.to_string().replace('\n', " "));
    }));
}

/// The panics so far.
#[must_use]
pub fn take_panics() -> Vec<crate::check::Violation> {
    let all = std::mem::take(&mut *PANICS.lock());
    all.into_iter().map(|message| crate::check::Violation { check: "panic", message }).collect()
}
