//! Keeps this broker's registry state up to date with the committed records of `_schemas`.
//!
//! It reads from the partition's leader, so a broker needs no replica.
//! Invariant: a published snapshot is the state at an offset that was the committed end; a half-loaded state
//! is never visible.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_platform::failures::{Subject, TaskReporter};
use ottla_protocol::records::BatchIter;
use ottla_registry::State;
use tokio::sync::{Mutex, watch};

use crate::error::RegistryError;
use crate::leader_log::{EXPANDED_BYTES_MAX, LONG_POLL, LeaderLog, WRITER_HEADER};
use crate::message::{Chunk, LeaderCall, LogId};
use crate::parts::{REQUEST_TIMEOUT, RegistryParts};
use crate::topic::{self, SchemasTopic};

/// The pause between two rounds of the background task. Requests catch up by themselves.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);
const ERROR_BACKOFF: Duration = Duration::from_secs(1);
/// Further skipped records are only counted.
const SKIP_WARNINGS_MAX: usize = 10;

/// The registry's state at one offset of `_schemas`.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    pub state: Arc<State>,
    /// The offset of the next record to apply.
    pub next: i64,
    pub(crate) log: LogId,
    /// Whether the log has records that Ottla's registry wrote.
    pub(crate) has_own_records: bool,
}

impl Snapshot {
    /// Applies a chunk that was read at `self.next`. Returns how many of its offsets had no record.
    fn apply(&mut self, chunk: &Chunk) -> Result<i64, RegistryError> {
        let state = Arc::make_mut(&mut self.state);
        let mut missing = chunk.next - self.next;
        for batch in BatchIter::new(&chunk.batches) {
            let batch = batch.map_err(RegistryError::store)?;
            let is_data = !batch.header().attributes.is_control();
            for record in &batch.records(EXPANDED_BYTES_MAX).map_err(RegistryError::store)? {
                let record = record.map_err(RegistryError::store)?;
                missing -= 1;
                let Some(key) = record.key.filter(|_| is_data) else { continue };
                let mut headers = record.headers().map_while(Result::ok);
                self.has_own_records |= headers.any(|(name, _)| name == WRITER_HEADER.as_bytes());
                if let Err(error) = state.apply(key, record.value)
                    && state.counts().skipped_records <= SKIP_WARNINGS_MAX
                {
                    let (offset, error) = (record.offset.get(), error.to_string());
                    tracing::warn!(offset, ?error, "skipped a record of _schemas");
                }
            }
        }
        (self.log, self.next) = (chunk.log, chunk.next);
        Ok(missing)
    }
}

#[derive(Debug)]
pub(crate) struct Follower {
    parts: Arc<RegistryParts>,
    pub(crate) published: watch::Sender<Snapshot>,
    rounds_begun: AtomicU64,
    /// The number and result of the last finished round. Locked during a round.
    last_round: Mutex<(u64, Result<(), RegistryError>)>,
}

impl Follower {
    pub(crate) fn new(parts: &Arc<RegistryParts>) -> Self {
        Self {
            parts: Arc::clone(parts),
            published: watch::Sender::new(Snapshot::default()),
            rounds_begun: AtomicU64::new(0),
            last_round: Mutex::new((0, Ok(()))),
        }
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        self.published.borrow().clone()
    }

    /// Returns a snapshot with every change that was acknowledged before this call. Concurrent calls share a
    /// round, but never one that began before them.
    pub(crate) async fn catch_up(&self) -> Result<Snapshot, RegistryError> {
        let earlier = self.rounds_begun.load(Ordering::SeqCst);
        let mut last = self.last_round.lock().await;
        if last.0 <= earlier {
            let number = self.rounds_begun.fetch_add(1, Ordering::SeqCst) + 1;
            let result = Box::pin(self.read_to_end()).await;
            *last = (number, result.map(|snapshot| self.publish(snapshot)));
        }
        last.1.clone().map(|()| self.snapshot())
    }

    fn publish(&self, snapshot: Snapshot) {
        let before = self.snapshot();
        if (before.log, before.next) != (snapshot.log, snapshot.next) {
            self.published.send_replace(snapshot);
        }
    }

    async fn read_to_end(&self) -> Result<Snapshot, RegistryError> {
        if SchemasTopic::find(&self.parts)?.is_none() {
            return topic::confirm_missing(&self.parts).await.map(|()| Snapshot::default());
        }
        let mut snapshot = self.snapshot();
        let mut is_incremental = snapshot.next > 0;
        loop {
            let chunk = self.read(snapshot.next).await?;
            let end = chunk.end;
            let mut must_reload =
                snapshot.next > 0 && (chunk.log != snapshot.log || snapshot.next > end);
            if !must_reload && chunk.next > snapshot.next {
                let applying =
                    self.parts.host.run_blocking(move || (snapshot.apply(&chunk), snapshot));
                let (missing, applied) = applying.await.map_err(RegistryError::unavailable)?;
                snapshot = applied;
                // Compaction has overtaken this broker, and may have removed tombstones that it needs.
                must_reload = missing? > 0 && is_incremental;
            }
            if must_reload {
                (snapshot, is_incremental) = (Snapshot::default(), false);
            } else if snapshot.next >= end {
                return Ok(snapshot);
            }
        }
    }

    async fn read(&self, from: i64) -> Result<Chunk, RegistryError> {
        let parts = &*self.parts;
        let leader = SchemasTopic::get(parts)?.leader()?;
        if leader == parts.me {
            let log = LeaderLog::open(parts)?;
            let read = parts.clock.timeout(REQUEST_TIMEOUT, log.read(parts, from)).await;
            return read
                .unwrap_or_else(|| Err(RegistryError::unavailable("reading _schemas timed out")));
        }
        let reply =
            parts.call::<Chunk>(leader, &LeaderCall::Read { from }, &[], REQUEST_TIMEOUT).await;
        let (chunk, batches) = reply.map_err(RegistryError::into_retriable)?;
        Ok(Chunk { batches, ..chunk })
    }

    /// Follows the log until the future is dropped. Sleeps while there is no registry or no topic.
    pub(crate) async fn follow(&self, failures: &TaskReporter) {
        let (parts, mut reported) = (&*self.parts, None);
        loop {
            let seen = parts.metadata.image().end();
            if self.clear_if_unused().await {
                failures.clear(&Subject::Broker);
                parts.metadata.await_change_after(seen).await;
                continue;
            }
            let result = self.catch_up_and_wait().await;
            failures.record(&Subject::Broker, &result);
            let error = result.err();
            if let Some(new @ RegistryError::Store(_)) = &error
                && error != reported
            {
                tracing::warn!("{new}");
            }
            let pause = if error.is_some() { ERROR_BACKOFF } else { ROUND_INTERVAL };
            reported = error;
            parts.clock.sleep_until(parts.clock.now().mono.plus(pause)).await;
        }
    }

    /// Drops the state, and returns true, if there is no registry or no topic.
    async fn clear_if_unused(&self) -> bool {
        let mut last = self.last_round.lock().await;
        if topic::takeover(&self.parts).is_some()
            && !matches!(SchemasTopic::find(&self.parts), Ok(None))
        {
            return false;
        }
        // No waiting caller may take the empty state for the result of its round.
        last.0 = 0;
        self.publish(Snapshot::default());
        true
    }

    async fn catch_up_and_wait(&self) -> Result<(), RegistryError> {
        let (parts, from) = (&*self.parts, self.catch_up().await?.next);
        let leader = SchemasTopic::get(parts)?.leader()?;
        if leader == parts.me {
            let log = LeaderLog::open(parts)?;
            parts.clock.timeout(LONG_POLL, log.wait_for(from)).await;
            return Ok(());
        }
        let call = LeaderCall::Wait { from };
        parts.call::<()>(leader, &call, &[], LONG_POLL + REQUEST_TIMEOUT).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::Timestamp;
    use ottla_protocol::records::{BatchBuilder, Compression, NewRecord};

    use super::*;

    #[test]
    fn offsets_without_records_are_counted() {
        let mut batch = BatchBuilder::new(Compression::NONE);
        let key = br#"{"keytype":"NOOP","magic":0}"#;
        batch.push(NewRecord { key: Some(key), ..NewRecord::at(Timestamp(0)) }).unwrap();
        let batches = batch.build().unwrap();
        let chunk =
            |next| Chunk { log: LogId::default(), next, end: next, batches: batches.clone() };
        let mut snapshot = Snapshot::default();
        assert_eq!(snapshot.apply(&chunk(1)), Ok(0));
        assert_eq!(snapshot.apply(&chunk(4)), Ok(2));
        assert!(!snapshot.has_own_records);
    }
}
