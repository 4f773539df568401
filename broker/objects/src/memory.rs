//! An object store in memory, which fails in every way that stores have: for tests and the simulation.
//!
//! Owns: the objects of one bucket, and what goes wrong for each of its clients, as a seed decides. Never:
//! asks another clock than the one it is given. One seed and one order of requests give one history.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use ottla_platform::clock::Clock;
use ottla_platform::random::RandomSource;
use ottla_protocol::model::{MonoTime, Timestamp};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{
    FOUND_MAX, Flow, Found, KeyRing, ObjectStore, PART_BYTES_MAX, Parts, SMALL_BYTES_MAX,
    StoreError, Trouble,
};

/// What a flow gives at once: no batch ends with it.
const PORTION_BYTES: usize = 100_003;

/// What goes wrong. Shares are in a thousand requests; an upload is one request for each part, and one
/// more.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// What a request takes.
    pub takes: Range<Duration>,
    /// Refused with "slow down" (503).
    pub busy: u32,
    /// Carried out, and told as failed.
    pub lost: u32,
    /// Answers that end early.
    pub cut: u32,
    /// Answers with a wrong byte.
    pub garbled: u32,
    /// New objects of which only the beginning is kept, though they are told as written.
    pub torn: u32,
    /// How long others see nothing of a change.
    pub late: Duration,
    /// Nobody answers.
    pub away: bool,
    /// Nothing more is taken.
    pub full: bool,
    /// No object is replaced or deleted.
    pub write_once: bool,
}

/// What was asked for by one client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Asked {
    pub puts: u64,
    pub gets: u64,
    /// What the gets brought.
    pub bytes: u64,
    pub deletes: u64,
    pub lists: u64,
}

/// One client of a bucket.
#[derive(Debug)]
pub struct MemoryStore {
    clock: Clock,
    bucket: Arc<Mutex<Bucket>>,
    client: Mutex<Client>,
    keys: Arc<KeyRing>,
    /// Steps up to this number are taken, the others wait.
    steps_max: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct Bucket {
    objects: BTreeMap<String, Versions>,
    /// Names of what is being written.
    uploads: BTreeMap<u64, String>,
    uploads_begun: u64,
}

/// An object, and what others see of it until its time comes.
#[derive(Clone, Debug)]
struct Versions {
    before: Option<Bytes>,
    now: Option<Bytes>,
    seen_from: MonoTime,
    written: Timestamp,
}

#[derive(Debug)]
struct Client {
    random: RandomSource,
    faults: Faults,
    steps: u64,
    asked: Asked,
    gets: BTreeMap<String, u64>,
}

impl MemoryStore {
    /// An empty bucket with one client.
    #[must_use]
    pub fn new(clock: Clock, seed: u64) -> Self {
        Self::client_of(Arc::default(), clock, seed)
    }

    /// Another client of the same bucket, for which nothing goes wrong yet.
    #[must_use]
    pub fn another(&self, seed: u64) -> Self {
        Self::client_of(Arc::clone(&self.bucket), Clock::clone(&self.clock), seed)
    }

    fn client_of(bucket: Arc<Mutex<Bucket>>, clock: Clock, seed: u64) -> Self {
        let random = RandomSource::seeded(seed);
        let (faults, asked, gets) = (Faults::default(), Asked::default(), BTreeMap::new());
        let client = Mutex::new(Client { random, faults, steps: 0, asked, gets });
        let keys = Arc::default();
        Self { clock, bucket, client, keys, steps_max: watch::Sender::new(u64::MAX) }
    }

    /// The same client with keys for what is encrypted.
    #[must_use]
    pub fn with_keys(self, keys: Arc<KeyRing>) -> Self {
        Self { keys, ..self }
    }

    /// From now on this goes wrong.
    pub fn set_faults(&self, faults: Faults) {
        self.client.lock().faults = faults;
    }

    /// How many steps were taken or are waited for: each request has one before it is carried out and one
    /// before its answer.
    #[must_use]
    pub fn steps(&self) -> u64 {
        self.client.lock().steps
    }

    /// Lets nothing happen after this step, as where a process is stopped or killed there. Whoever drops
    /// what waits has killed it; with [`Self::go_on`] it was only asleep.
    pub fn stand_still_after(&self, step: u64) {
        self.steps_max.send_replace(step);
    }

    pub fn go_on(&self) {
        self.stand_still_after(u64::MAX);
    }

    #[must_use]
    pub fn asked(&self) -> Asked {
        self.client.lock().asked
    }

    /// How often this client got something of one object.
    #[must_use]
    pub fn gets_of(&self, name: &str) -> u64 {
        self.client.lock().gets.get(name).copied().unwrap_or(0)
    }

    /// The names of all objects, also of those that nobody sees yet.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        let bucket = self.bucket.lock();
        let held = bucket.objects.iter().filter(|(_, versions)| versions.now.is_some());
        held.map(|(name, _)| name.clone()).collect()
    }

    /// What an object holds, without a request.
    #[must_use]
    pub fn held(&self, name: &str) -> Option<Bytes> {
        self.bucket.lock().objects.get(name)?.now.clone()
    }

    /// The names of what was begun and neither completed nor given up.
    #[must_use]
    pub fn unfinished(&self) -> Vec<String> {
        self.bucket.lock().uploads.values().cloned().collect()
    }

    async fn step(&self) {
        let step = {
            let mut client = self.client.lock();
            client.steps += 1;
            client.steps
        };
        let mut most = self.steps_max.subscribe();
        // The sender is this store's own.
        let _taken = most.wait_for(|most| step <= *most).await;
    }

    /// What comes before a request is carried out.
    async fn ask(&self, count: impl FnOnce(&mut Client)) -> Result<(), StoreError> {
        self.step().await;
        let (takes, refused) = {
            let mut client = self.client.lock();
            count(&mut client);
            (client.takes(), client.refusal())
        };
        if !takes.is_zero() {
            self.clock.sleep_until(self.clock.now().mono.plus(takes)).await;
        }
        refused.map_or(Ok(()), Err)
    }

    fn check_mutable(&self, name: &str) -> Result<(), StoreError> {
        let is_write_once = self.client.lock().faults.write_once;
        if is_write_once && self.held(name).is_some() {
            return Err(StoreError::new(
                Trouble::Right,
                format!("{name} is immutable"),
                "leave it",
            ));
        }
        Ok(())
    }

    /// Keeps an object, or a part of it.
    fn write(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        let is_there = self.held(name).is_some_and(|held| held == bytes);
        if !is_there {
            self.check_mutable(name)?;
        }
        let kept = {
            let mut client = self.client.lock();
            if client.faults.full {
                return Err(StoreError::new(Trouble::Full, "the store is full", "make room there"));
            }
            if is_there { bytes } else { client.tear(bytes) }
        };
        self.change(name, Some(kept));
        Ok(())
    }

    /// What there is of `range`, once the store has answered.
    async fn part(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.ask(|client| client.asked.gets += 1).await?;
        let bytes = self.seen(name).ok_or_else(|| StoreError::absent(name))?;
        let end = range.end.min(bytes.len() as u64);
        let part = bytes.slice(range.start.min(end) as usize..end as usize);
        self.answer().await.map(|()| part)
    }

    /// What comes before its answer.
    async fn answer(&self) -> Result<(), StoreError> {
        self.step().await;
        let mut client = self.client.lock();
        let lost = client.faults.lost;
        if client.chance(lost) { Err(away()) } else { Ok(()) }
    }

    fn seen(&self, name: &str) -> Option<Bytes> {
        let now = self.clock.now().mono;
        self.bucket.lock().objects.get(name)?.seen(now).cloned()
    }

    fn change(&self, name: &str, to: Option<Bytes>) {
        let now = self.clock.now();
        let late = self.client.lock().faults.late;
        let mut bucket = self.bucket.lock();
        let before = bucket.objects.get(name).and_then(|versions| versions.seen(now.mono).cloned());
        if to.is_none() && (before.is_none() || late.is_zero()) {
            bucket.objects.remove(name);
            return;
        }
        let versions =
            Versions { before, now: to, seen_from: now.mono.plus(late), written: now.wall };
        bucket.objects.insert(name.to_owned(), versions);
    }

    async fn receive(&self, name: &str, parts: &mut dyn Parts) -> Result<Bytes, StoreError> {
        let mut whole = BytesMut::new();
        while let Some(part) =
            parts.next().await.map_err(|error| StoreError::source(name, &error))?
        {
            self.ask(|client| client.asked.puts += 1).await?;
            whole.extend_from_slice(&part);
        }
        if whole.len() as u64 != parts.bytes() {
            return Err(StoreError::length(name, parts.bytes(), whole.len() as u64));
        }
        Ok(whole.freeze())
    }
}

impl Versions {
    fn seen(&self, now: MonoTime) -> Option<&Bytes> {
        if now >= self.seen_from { self.now.as_ref() } else { self.before.as_ref() }
    }
}

impl Client {
    fn chance(&mut self, in_thousand: u32) -> bool {
        in_thousand > 0 && self.random.next_u64() % 1_000 < u64::from(in_thousand)
    }

    fn below(&mut self, end: usize) -> usize {
        (self.random.next_u64() % (end.max(1) as u64)) as usize
    }

    fn takes(&mut self) -> Duration {
        let Range { start, end } = self.faults.takes.clone();
        let spread = u64::try_from(end.saturating_sub(start).as_micros()).unwrap_or(u64::MAX);
        if spread == 0 {
            return start;
        }
        start + Duration::from_micros(self.random.next_u64() % spread)
    }

    fn refusal(&mut self) -> Option<StoreError> {
        if self.faults.away {
            return Some(away());
        }
        let busy = self.faults.busy;
        self.chance(busy).then(|| {
            StoreError::new(Trouble::Busy, "the store asks to slow down", "it is tried again later")
        })
    }

    /// What is kept of an object.
    fn tear(&mut self, bytes: Bytes) -> Bytes {
        let torn = self.faults.torn;
        if !self.chance(torn) {
            return bytes;
        }
        let end = self.below(bytes.len());
        bytes.slice(..end)
    }

    /// What becomes of an answer on its way.
    fn spoil(&mut self, bytes: Bytes) -> Bytes {
        let (cut, garbled) = (self.faults.cut, self.faults.garbled);
        if self.chance(cut) {
            let end = self.below(bytes.len());
            return bytes.slice(..end);
        }
        if !bytes.is_empty() && self.chance(garbled) {
            let mut wrong = bytes.to_vec();
            let at = self.below(wrong.len());
            wrong[at] ^= 1 << self.below(8);
            return wrong.into();
        }
        bytes
    }

    fn got(&mut self, name: &str, bytes: Bytes) -> Bytes {
        self.asked.bytes += bytes.len() as u64;
        self.begin(name, bytes)
    }

    /// An answer whose bytes count as they are taken.
    fn begin(&mut self, name: &str, bytes: Bytes) -> Bytes {
        *self.gets.entry(name.to_owned()).or_default() += 1;
        self.spoil(bytes)
    }
}

fn away() -> StoreError {
    StoreError::new(Trouble::Away, "the store does not answer", "it is tried again later")
}

#[async_trait]
impl ObjectStore for MemoryStore {
    fn keys(&self) -> &Arc<KeyRing> {
        &self.keys
    }

    async fn put(&self, name: &str, parts: &mut dyn Parts) -> Result<(), StoreError> {
        self.ask(|client| client.asked.puts += 1).await?;
        let upload = {
            let mut bucket = self.bucket.lock();
            bucket.uploads_begun += 1;
            let upload = bucket.uploads_begun;
            bucket.uploads.insert(upload, name.to_owned());
            upload
        };
        let received = self.receive(name, parts).await;
        // Given up by `clear`, it cannot be completed.
        let is_known = self.bucket.lock().uploads.remove(&upload).is_some();
        let whole = received?;
        if !is_known {
            return Err(StoreError::absent(name));
        }
        self.write(name, whole)?;
        self.answer().await
    }

    async fn put_small(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.ask(|client| client.asked.puts += 1).await?;
        self.write(name, bytes)?;
        self.answer().await
    }

    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool, StoreError> {
        self.ask(|client| client.asked.puts += 1).await?;
        let is_new = self.held(name).is_none();
        if is_new {
            self.write(name, bytes)?;
        }
        self.answer().await.map(|()| is_new)
    }

    async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        if range.end - range.start > PART_BYTES_MAX {
            return Err(StoreError::too_long(name, range.end - range.start));
        }
        let part = self.part(name, range).await?;
        Ok(self.client.lock().got(name, part))
    }

    async fn flow<'a>(&'a self, name: &'a str, range: Range<u64>) -> Result<Flow<'a>, StoreError> {
        let part = self.part(name, range).await?;
        let whole = self.client.lock().begin(name, part);
        let starts = (0..whole.len()).step_by(PORTION_BYTES);
        let portion = move |at: usize| {
            let portion = whole.slice(at..whole.len().min(at + PORTION_BYTES));
            self.client.lock().asked.bytes += portion.len() as u64;
            Ok(portion)
        };
        Ok(Box::pin(futures_util::stream::iter(starts.map(portion))))
    }

    async fn get_small(&self, name: &str) -> Result<Bytes, StoreError> {
        self.ask(|client| client.asked.gets += 1).await?;
        let bytes = self.seen(name).ok_or_else(|| StoreError::absent(name))?;
        if bytes.len() as u64 > SMALL_BYTES_MAX {
            return Err(StoreError::too_long(name, bytes.len() as u64));
        }
        self.answer().await?;
        Ok(self.client.lock().got(name, bytes))
    }

    async fn size(&self, name: &str) -> Result<Option<u64>, StoreError> {
        self.ask(|client| client.asked.gets += 1).await?;
        let size = self.seen(name).map(|bytes| bytes.len() as u64);
        self.answer().await.map(|()| size)
    }

    async fn delete(&self, name: &str) -> Result<(), StoreError> {
        self.ask(|client| client.asked.deletes += 1).await?;
        self.check_mutable(name)?;
        self.change(name, None);
        self.answer().await
    }

    async fn clear(&self, name: &str) -> Result<(), StoreError> {
        self.ask(|client| client.asked.deletes += 1).await?;
        self.bucket.lock().uploads.retain(|_, of| of != name);
        self.check_mutable(name)?;
        self.change(name, None);
        self.answer().await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<Found>, StoreError> {
        self.ask(|client| client.asked.lists += 1).await?;
        let now = self.clock.now().mono;
        let found = {
            let bucket = self.bucket.lock();
            let from = after.map_or(prefix, |after| after.max(prefix)).to_owned();
            let named =
                bucket.objects.range(from..).take_while(|(name, _)| name.starts_with(prefix));
            let later = named.filter(|(name, _)| after.is_none_or(|after| name.as_str() > after));
            let found = |(name, versions): (&String, &Versions)| {
                let bytes = versions.seen(now)?.len() as u64;
                Some(Found { name: name.clone(), bytes, written: versions.written })
            };
            later.filter_map(found).take(FOUND_MAX).collect()
        };
        self.answer().await.map(|()| found)
    }
}

#[cfg(test)]
mod tests;
