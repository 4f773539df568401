//! Sends the store requests of all remote readers, with a concurrency limit, a rate limit and retries.
//!
//! Callers validate the bytes, and reserve memory for the ranges and indexes that they download whole.
//! Invariant: memory is reserved before a request permit, and never while either is held.

use std::future::ready;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ottla_object_store::{KeyRing, ObjectStore, ObjectStream, SMALL_BYTES_MAX, StoreError};
use ottla_platform::clock::Clock;
use ottla_platform::live_config::LiveConfig;
use ottla_platform::memory::{Pool, Reservation};
use ottla_protocol::backoff::Backoff;
use ottla_protocol::model::MonoTime;
use ottla_tiering_model::checksums::HeaderChecksums;
use ottla_tiering_model::segment_list::IndexSizes;
use parking_lot::Mutex;
use tokio::sync::SemaphorePermit;

use super::RemoteReadError;
use crate::rate_limit::RateLimiter;
use crate::semaphore::ResizableSemaphore;
use crate::stats::ThrottleStats;

/// How long to retry an object that is not visible yet, or that arrives corrupt.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// The minimum interval between warnings about a failing store.
const WARN_INTERVAL: Duration = Duration::from_secs(60);
/// More than all indexes of a 2 GiB segment with the smallest batches and a million producers.
const INDEXES_BYTES_MAX: u64 = 512 << 20;
/// The range size of each request for a large object.
const PART_BYTES: u64 = 8 << 20;
/// The number of concurrent requests for one large object.
const PART_CONCURRENCY: usize = 4;
/// The bytes passed to a disk thread at once: enough to justify the switch, and few enough to stay in the CPU
/// cache.
const WRITE_BATCH_BYTES: u64 = 768 << 10;
/// A streaming download has one batch on its way to the disk, and receives the next.
const STREAM_BYTES: u64 = 2 << 20;
/// An estimate for a segment list, a page or a manifest.
const METADATA_BYTES: u64 = 256 << 10;

/// The readers' shared access to the store.
#[derive(Debug)]
pub(super) struct Downloader {
    store: Arc<dyn ObjectStore>,
    clock: Clock,
    config: Arc<LiveConfig>,
    permits: ResizableSemaphore,
    memory: Pool,
    /// The number of requests that are in flight or waiting for a permit.
    requests: AtomicUsize,
    rate_limiter: RateLimiter,
    throttled: Mutex<ThrottleStats>,
    warned_at: Mutex<Option<MonoTime>>,
}

/// Counts a request for as long as it lasts.
struct RequestPermit<'a> {
    requests: &'a AtomicUsize,
    permit: Option<SemaphorePermit<'a>>,
}

impl Drop for RequestPermit<'_> {
    fn drop(&mut self) {
        self.requests.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A streaming download of a range.
pub(super) struct Download<'a> {
    downloader: &'a Downloader,
    name: &'a str,
    stream: ObjectStream<'a>,
    /// Bytes received but not yet returned.
    buffered: Bytes,
    /// The number of bytes not yet returned.
    remaining: u64,
    _permit: RequestPermit<'a>,
    _memory: Reservation,
}

impl Download<'_> {
    /// Returns the next [`WRITE_BATCH_BYTES`] or more, or the rest, limited to `limit` bytes; `None` at the
    /// end.
    pub(super) async fn next(&mut self, limit: u64) -> Result<Option<Vec<Bytes>>, RemoteReadError> {
        let (mut buffers, mut left) = (Vec::new(), limit.min(self.remaining));
        let enough = left.saturating_sub(WRITE_BATCH_BYTES);
        while left > enough {
            if self.buffered.is_empty() {
                self.buffered = self.next_buffer().await?;
            }
            let buffer = self.buffered.split_to(left.min(self.buffered.len() as u64) as usize);
            left -= buffer.len() as u64;
            self.remaining -= buffer.len() as u64;
            buffers.push(buffer);
        }
        Ok((!buffers.is_empty()).then_some(buffers))
    }

    async fn next_buffer(&mut self) -> Result<Bytes, RemoteReadError> {
        let received =
            self.stream.try_next().await.map_err(|error| self.downloader.on_error(error))?;
        let received = received
            .ok_or_else(|| RemoteReadError::corrupt(self.name, "the response is truncated"))?;
        if received.len() as u64 > self.remaining {
            return Err(RemoteReadError::corrupt(
                self.name,
                "the response is longer than requested",
            ));
        }
        Ok(received)
    }
}

/// Retries with exponential backoff and a shared deadline.
#[derive(Debug)]
pub(super) struct Retries {
    clock: Clock,
    deadline: MonoTime,
    backoff: Backoff,
}

impl Retries {
    /// Waits before the next retry. Returns the error if it is not retriable or the deadline has passed.
    pub(super) async fn back_off(
        &mut self,
        failure: RemoteReadError,
    ) -> Result<(), RemoteReadError> {
        let now = self.clock.now().mono;
        if now >= self.deadline || !failure.is_retriable() {
            return Err(failure);
        }
        tracing::debug!(%failure, "retrying a read from tiered storage");
        self.clock.sleep_until(now.plus(self.backoff.advance())).await;
        Ok(())
    }
}

impl Downloader {
    pub(super) fn new(
        store: Arc<dyn ObjectStore>,
        clock: Clock,
        config: Arc<LiveConfig>,
        memory: &Pool,
    ) -> Self {
        let permits = ResizableSemaphore::new(config.get().broker.remote.reads_max);
        let (requests, rate_limiter, throttled) =
            (AtomicUsize::new(0), RateLimiter::default(), Mutex::default());
        Self {
            store,
            clock,
            config,
            permits,
            memory: memory.clone(),
            requests,
            rate_limiter,
            throttled,
            warned_at: Mutex::default(),
        }
    }

    pub(super) fn now(&self) -> MonoTime {
        self.clock.now().mono
    }

    pub(super) async fn sleep_until(&self, moment: MonoTime) {
        self.clock.sleep_until(moment).await;
    }

    pub(super) fn retries(&self) -> Retries {
        let deadline = self.clock.now().mono.plus(RETRY_TIMEOUT);
        Retries { clock: Clock::clone(&self.clock), deadline, backoff: BACKOFF }
    }

    pub(super) fn keys(&self) -> &Arc<KeyRing> {
        self.store.keys()
    }

    /// Waits for memory, and counts as a waiting request meanwhile.
    pub(super) async fn reserve(&self, bytes: u64) -> Reservation {
        let _waiting = self.count_request();
        self.memory.reserve(bytes.min(2 * INDEXES_BYTES_MAX) as usize).await
    }

    fn count_request(&self) -> RequestPermit<'_> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        RequestPermit { requests: &self.requests, permit: None }
    }

    /// How many blocks can be downloaded at once.
    fn downloads_max(&self) -> usize {
        let permits = self.config.get().broker.remote.reads_max as usize;
        permits.min(self.memory.capacity() / STREAM_BYTES as usize)
    }

    /// Whether another prefetch may start. Half of the permits are reserved for waiting readers.
    pub(super) fn can_prefetch(&self, in_flight: usize) -> bool {
        in_flight * 2 < self.downloads_max()
    }

    /// How many requests may stay open between blocks: a quarter of the permits. None under a rate limit,
    /// which charges bytes when they are requested.
    pub(super) fn streams_max(&self) -> usize {
        let remote = &self.config.get().broker.remote;
        let is_limited = remote.fetch_rate.bytes_per_second_max.is_some();
        if is_limited { 0 } else { self.downloads_max() / 4 }
    }

    /// The number of requests that are in flight or waiting for a permit.
    pub(super) fn requests(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }

    /// How long `remote.log.manager.fetch.max.bytes.per.second` has delayed requests.
    pub(super) fn throttled(&self) -> ThrottleStats {
        *self.throttled.lock()
    }

    /// Downloads all of `range`, without validating it.
    pub(super) async fn get(
        &self,
        name: &str,
        range: Range<u64>,
    ) -> Result<Bytes, RemoteReadError> {
        if range.end - range.start <= PART_BYTES {
            return self.get_part(name, range).await;
        }
        let starts = range.clone().step_by(PART_BYTES as usize);
        let parts = starts.map(|at| self.get_part(name, at..range.end.min(at + PART_BYTES)));
        // A bogus length fails at the first part that does not exist.
        let whole = stream::iter(parts).buffered(PART_CONCURRENCY);
        let whole = whole.try_fold(BytesMut::new(), |mut whole, part| {
            whole.extend_from_slice(&part);
            ready(Ok(whole))
        });
        whole.await.map(BytesMut::freeze)
    }

    /// Starts a streaming download of `range`. It holds a permit until it is dropped.
    pub(super) async fn start_download<'a>(
        &'a self,
        name: &'a str,
        range: Range<u64>,
    ) -> Result<Download<'a>, RemoteReadError> {
        let remaining = range.end - range.start;
        let memory = self.reserve(remaining.min(STREAM_BYTES)).await;
        let permit = self.acquire(remaining).await;
        let stream =
            self.store.get_stream(name, range).await.map_err(|error| self.on_error(error))?;
        Ok(Download {
            downloader: self,
            name,
            stream,
            buffered: Bytes::new(),
            remaining,
            _permit: permit,
            _memory: memory,
        })
    }

    /// Downloads `range` with one request.
    async fn get_part(&self, name: &str, range: Range<u64>) -> Result<Bytes, RemoteReadError> {
        let expected = range.end - range.start;
        let received = self.send(expected, self.store.get(name, range)).await?;
        if received.len() as u64 != expected {
            return Err(RemoteReadError::corrupt(name, "the response is truncated"));
        }
        Ok(received)
    }

    /// Downloads a whole object, and retries until `decode` accepts it.
    pub(super) async fn get_decoded<T, E: std::fmt::Display>(
        &self,
        name: &str,
        decode: impl Fn(&[u8]) -> Result<T, E>,
    ) -> Result<T, RemoteReadError> {
        let mut retries = self.retries();
        loop {
            let memory = self.reserve(METADATA_BYTES).await;
            let received = self.send(0, self.store.get_small(name)).await;
            let failure = match received.map(|bytes| decode(&bytes)) {
                Ok(Ok(decoded)) => return Ok(decoded),
                Ok(Err(error)) => RemoteReadError::corrupt(name, error),
                Err(failure) => failure,
            };
            drop(memory);
            retries.back_off(failure).await?;
        }
    }

    /// Downloads and verifies an unencrypted `.indexes` object. One without checksums is trusted if two
    /// downloads match.
    pub(super) async fn get_indexes(
        &self,
        name: &str,
        sizes: &IndexSizes,
    ) -> Result<(Bytes, HeaderChecksums), RemoteReadError> {
        let (mut retries, mut before) = (self.retries(), None);
        loop {
            let object = match self.get_whole(name, sizes.total()).await {
                Ok(object) => object,
                Err(failure) => {
                    retries.back_off(failure).await?;
                    continue;
                }
            };
            let is_repeated = before.replace(object.clone()).map(|before| before == object);
            let failure = match (HeaderChecksums::verify(&object, sizes), is_repeated) {
                (Ok(Some(checksums)), _) => return Ok((object, checksums)),
                (Ok(None), None) => continue,
                (Ok(None), Some(true)) => return Ok((object, HeaderChecksums::default())),
                (Ok(None), Some(false)) => RemoteReadError::corrupt(name, "two downloads differ"),
                (Err(error), Some(true)) => RemoteReadError::corrupt_in_store(name, error),
                (Err(error), _) => RemoteReadError::corrupt(name, error),
            };
            retries.back_off(failure).await?;
        }
    }

    /// Downloads an object of `least` bytes or slightly more.
    async fn get_whole(&self, name: &str, least: u64) -> Result<Bytes, RemoteReadError> {
        if least < SMALL_BYTES_MAX / 2 {
            return self.send(least, self.store.get_small(name)).await;
        }
        match self.store.size(name).await.map_err(|error| self.on_error(error))?.unwrap_or(least) {
            bytes @ ..=INDEXES_BYTES_MAX => self.get(name, 0..bytes).await,
            bytes => Err(RemoteReadError::corrupt(name, format!("it has {bytes} bytes"))),
        }
    }

    /// Downloads bytes that have no checksum. They are trusted if two downloads match.
    pub(super) async fn get_twice(&self, name: &str, bytes: u64) -> Result<Bytes, RemoteReadError> {
        if bytes > INDEXES_BYTES_MAX {
            return Err(RemoteReadError::corrupt(name, format!("it has {bytes} bytes")));
        }
        let mut retries = self.retries();
        loop {
            let (one, other) =
                futures_util::join!(self.get(name, 0..bytes), self.get(name, 0..bytes));
            let failure = match (one, other) {
                (Ok(one), Ok(other)) if one == other => return Ok(one),
                (Ok(_), Ok(_)) => RemoteReadError::corrupt(name, "two downloads differ"),
                (Err(failure), _) | (_, Err(failure)) => failure,
            };
            retries.back_off(failure).await?;
        }
    }

    async fn send(
        &self,
        expected: u64,
        request: impl Future<Output = Result<Bytes, StoreError>>,
    ) -> Result<Bytes, RemoteReadError> {
        let _permit = self.acquire(expected).await;
        request.await.map_err(|error| self.on_error(error))
    }

    /// Waits for a request permit, and until the rate limit admits `expected` bytes.
    async fn acquire(&self, expected: u64) -> RequestPermit<'_> {
        let mut permit = self.count_request();
        self.permits.resize(self.config.get().broker.remote.reads_max);
        permit.permit = self.permits.acquire().await;
        let rate = || self.config.get().broker.remote.fetch_rate;
        let waited = self.rate_limiter.wait(expected, &self.clock, rate).await;
        if !waited.is_zero() {
            self.throttled.lock().add(waited);
        }
        permit
    }

    fn on_error(&self, error: StoreError) -> RemoteReadError {
        self.warn(&error);
        RemoteReadError::Store(error)
    }

    /// Logs a rate-limited warning.
    pub(super) fn warn(&self, error: &dyn std::fmt::Display) {
        let now = self.clock.now().mono;
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_none_or(|at| now.since(at) >= WARN_INTERVAL) {
            *warned_at = Some(now);
            tracing::warn!(%error, "cannot read from tiered storage");
        }
    }
}
