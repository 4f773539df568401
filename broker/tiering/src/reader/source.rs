//! What is asked of the store, for all readers together.
//!
//! Owns: how many requests there are at once, at what rate bytes come, and asking again. Never: what the
//! bytes are; whoever asks looks whether they are whole.

use std::future::ready;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ottla_objects::{Flow, KeyRing, ObjectStore, StoreError};
use ottla_platform::clock::Clock;
use ottla_platform::live_config::LiveConfig;
use ottla_protocol::model::MonoTime;
use parking_lot::Mutex;
use tokio::sync::SemaphorePermit;

use super::ReadFailure;
use crate::counts::Throttled;
use crate::pace::Pace;
use crate::tools::Turns;

/// How long something is tried again that a store may not show yet, or that comes damaged.
const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// A store that is away is told of once in such a while.
const TOLD_EVERY: Duration = Duration::from_secs(60);
/// All indexes of a segment of 2 GiB with the smallest batches, and a million producers, have less.
const INDEXES_BYTES_MAX: u64 = 512 << 20;
/// What one request asks for of a long object.
const PART_BYTES: u64 = 8 << 20;
/// Parts of one long object that come at once.
const PARTS_AT_ONCE: usize = 4;
/// What goes to the disk's threads at once: worth the way there, and still in the processor's cache.
const GATHERED_BYTES: u64 = 768 << 10;

/// The store as readers see it.
#[derive(Debug)]
pub(super) struct Source {
    store: Arc<dyn ObjectStore>,
    clock: Clock,
    config: Arc<LiveConfig>,
    turns: Turns,
    /// Requests that are under way or wait for their turn.
    asked: AtomicUsize,
    pace: Pace,
    throttled: Mutex<Throttled>,
    told: Mutex<Option<MonoTime>>,
}

/// Counts a request for as long as it lasts.
struct Turn<'a> {
    asked: &'a AtomicUsize,
    permit: Option<SemaphorePermit<'a>>,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.asked.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A part of an object that is coming in.
pub(super) struct Inflow<'a> {
    source: &'a Source,
    name: &'a str,
    flow: Flow<'a>,
    /// What has come and was not given yet.
    over: Bytes,
    /// What was not given yet.
    missing: u64,
    _turn: Turn<'a>,
}

impl Inflow<'_> {
    /// The next [`GATHERED_BYTES`] or more, or the rest, but at `most` so many; `None` once all was given.
    pub(super) async fn next(&mut self, most: u64) -> Result<Option<Vec<Bytes>>, ReadFailure> {
        let (mut portions, mut left) = (Vec::new(), most.min(self.missing));
        let enough = left.saturating_sub(GATHERED_BYTES);
        while left > enough {
            if self.over.is_empty() {
                self.over = self.portion().await?;
            }
            let portion = self.over.split_to(left.min(self.over.len() as u64) as usize);
            left -= portion.len() as u64;
            self.missing -= portion.len() as u64;
            portions.push(portion);
        }
        Ok((!portions.is_empty()).then_some(portions))
    }

    async fn portion(&mut self) -> Result<Bytes, ReadFailure> {
        let came = self.flow.try_next().await.map_err(|error| self.source.failed(error))?;
        let came = came.ok_or_else(|| ReadFailure::damaged(self.name, "it ends early"))?;
        if came.len() as u64 > self.missing {
            return Err(ReadFailure::damaged(self.name, "more came than was asked"));
        }
        Ok(came)
    }
}

/// Tries that have a common end.
#[derive(Debug)]
pub(super) struct Tries {
    clock: Clock,
    until: MonoTime,
    pause: Duration,
}

impl Tries {
    /// Waits before the next try; the error where there is no time left for one.
    pub(super) async fn after(&mut self, failure: ReadFailure) -> Result<(), ReadFailure> {
        let now = self.clock.now().mono;
        if now >= self.until || !failure.may_pass() {
            return Err(failure);
        }
        tracing::debug!(%failure, "the second tier is asked again");
        self.clock.sleep_until(now.plus(self.pause)).await;
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        Ok(())
    }
}

impl Source {
    pub(super) fn new(store: Arc<dyn ObjectStore>, clock: Clock, config: Arc<LiveConfig>) -> Self {
        let turns = Turns::new(config.get().broker.remote.reads_max);
        let (asked, pace, throttled) = (AtomicUsize::new(0), Pace::default(), Mutex::default());
        Self { store, clock, config, turns, asked, pace, throttled, told: Mutex::default() }
    }

    pub(super) fn now(&self) -> MonoTime {
        self.clock.now().mono
    }

    pub(super) async fn sleep_until(&self, moment: MonoTime) {
        self.clock.sleep_until(moment).await;
    }

    pub(super) fn tries(&self) -> Tries {
        let until = self.clock.now().mono.plus(PATIENCE);
        Tries { clock: Clock::clone(&self.clock), until, pause: PAUSE_MIN }
    }

    pub(super) fn keys(&self) -> &Arc<KeyRing> {
        self.store.keys()
    }

    /// Whether something may be fetched ahead beside what is on its way. Half of the turns are for those who
    /// wait.
    pub(super) fn has_room_ahead(&self, begun: usize) -> bool {
        begun * 2 < self.config.get().broker.remote.reads_max as usize
    }

    /// How many requests may stay open between two pieces: a quarter of the turns, and none where bytes are
    /// limited, which are counted when they are asked for.
    pub(super) fn runs_max(&self) -> usize {
        let remote = &self.config.get().broker.remote;
        let is_limited = remote.fetch_rate.bytes_per_second_max.is_some();
        if is_limited { 0 } else { remote.reads_max as usize / 4 }
    }

    /// Requests that are under way or wait for their turn.
    pub(super) fn asked(&self) -> usize {
        self.asked.load(Ordering::Relaxed)
    }

    /// How long `remote.log.manager.fetch.max.bytes.per.second` has held them up.
    pub(super) fn throttled(&self) -> Throttled {
        *self.throttled.lock()
    }

    /// All of `range`, as it came.
    pub(super) async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, ReadFailure> {
        if range.end - range.start <= PART_BYTES {
            return self.part(name, range).await;
        }
        let starts = range.clone().step_by(PART_BYTES as usize);
        let parts = starts.map(|at| self.part(name, at..range.end.min(at + PART_BYTES)));
        // A length that is not true ends with the first part that is not there.
        let whole = stream::iter(parts).buffered(PARTS_AT_ONCE);
        let whole = whole.try_fold(BytesMut::new(), |mut whole, part| {
            whole.extend_from_slice(&part);
            ready(Ok(whole))
        });
        whole.await.map(BytesMut::freeze)
    }

    /// The same while it comes. It has its turn for as long as it is kept.
    pub(super) async fn inflow<'a>(
        &'a self,
        name: &'a str,
        range: Range<u64>,
    ) -> Result<Inflow<'a>, ReadFailure> {
        let missing = range.end - range.start;
        let turn = self.turn(missing).await;
        let flow = self.store.flow(name, range).await.map_err(|error| self.failed(error))?;
        Ok(Inflow { source: self, name, flow, over: Bytes::new(), missing, _turn: turn })
    }

    /// The same with one request.
    async fn part(&self, name: &str, range: Range<u64>) -> Result<Bytes, ReadFailure> {
        let expected = range.end - range.start;
        let came = self.ask(expected, self.store.get(name, range)).await?;
        if came.len() as u64 != expected {
            return Err(ReadFailure::damaged(name, "it ends early"));
        }
        Ok(came)
    }

    /// A whole object that `decode` finds sound.
    pub(super) async fn get_sound<T, E: std::fmt::Display>(
        &self,
        name: &str,
        decode: impl Fn(&[u8]) -> Result<T, E>,
    ) -> Result<T, ReadFailure> {
        let mut tries = self.tries();
        loop {
            let came = self.ask(0, self.store.get_small(name)).await;
            let failure = match came.map(|bytes| decode(&bytes)) {
                Ok(Ok(sound)) => return Ok(sound),
                Ok(Err(error)) => ReadFailure::damaged(name, error),
                Err(failure) => failure,
            };
            tries.after(failure).await?;
        }
    }

    /// Bytes that have no checksum: they are right when they came twice.
    pub(super) async fn get_twice(&self, name: &str, bytes: u64) -> Result<Bytes, ReadFailure> {
        if bytes > INDEXES_BYTES_MAX {
            return Err(ReadFailure::damaged(name, format!("it has {bytes} bytes")));
        }
        let mut tries = self.tries();
        loop {
            let (one, other) =
                futures_util::join!(self.get(name, 0..bytes), self.get(name, 0..bytes));
            let failure = match (one, other) {
                (Ok(one), Ok(other)) if one == other => return Ok(one),
                (Ok(_), Ok(_)) => ReadFailure::damaged(name, "each time it is another one"),
                (Err(failure), _) | (_, Err(failure)) => failure,
            };
            tries.after(failure).await?;
        }
    }

    async fn ask(
        &self,
        expected: u64,
        request: impl Future<Output = Result<Bytes, StoreError>>,
    ) -> Result<Bytes, ReadFailure> {
        let _turn = self.turn(expected).await;
        request.await.map_err(|error| self.failed(error))
    }

    /// Waits until so many bytes may be asked for.
    async fn turn(&self, expected: u64) -> Turn<'_> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        let mut turn = Turn { asked: &self.asked, permit: None };
        self.turns.set(self.config.get().broker.remote.reads_max);
        turn.permit = self.turns.take().await;
        let rate = || self.config.get().broker.remote.fetch_rate;
        let waited = self.pace.wait(expected, &self.clock, rate).await;
        if !waited.is_zero() {
            self.throttled.lock().add(waited);
        }
        turn
    }

    fn failed(&self, error: StoreError) -> ReadFailure {
        self.tell(&error);
        ReadFailure::Store(error)
    }

    /// Warns of it, now and then.
    pub(super) fn tell(&self, error: &StoreError) {
        let now = self.clock.now().mono;
        let mut told = self.told.lock();
        if told.is_none_or(|at| now.since(at) >= TOLD_EVERY) {
            *told = Some(now);
            tracing::warn!(%error, "the second tier cannot be read");
        }
    }
}
