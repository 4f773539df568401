//! The registry's only writer, which runs on the leader of `_schemas`.
//!
//! Invariant: a change is decided against every record in the log, and is appended only in the leader epoch
//! in which it was decided. This also holds if an earlier caller gave up while its batch was in flight.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ottla_broker_metadata::replay::{ReplayError, ReplayLimits, replay};
use ottla_protocol::model::LeaderEpoch;
use ottla_registry::{Audit, ErrorCode, Record, Request, State};
use ottla_replication::partition::Partition;
use ottla_replication::wait::{Countdown, Waiting};
use tokio::sync::{Mutex, MutexGuard};

use crate::error::RegistryError;
use crate::evaluator::Evaluator;
use crate::follower::Follower;
use crate::leader_log::{EXPANDED_BYTES_MAX, LeaderLog, READ_BYTES};
use crate::message::{self, Caller, LogId, RestResponse};
use crate::parts::RegistryParts;
use crate::topic;

/// A restore writes batches of about this size, well below the topic's limit.
const RESTORE_BATCH_BYTES: usize = 512 << 10;

#[derive(Debug)]
pub(crate) struct Writer {
    parts: Arc<RegistryParts>,
    follower: Arc<Follower>,
    /// Separate from the readers', so that the lock's holder does not queue behind them.
    evaluator: Evaluator,
    last_append: Mutex<Option<LastAppend>>,
}

#[derive(Debug)]
struct LastAppend {
    term: (LogId, LeaderEpoch),
    finished: Arc<Countdown>,
}

/// Exclusive access to the log, and the state at its end.
struct WriteGuard<'a> {
    last_append: MutexGuard<'a, Option<LastAppend>>,
    log: LeaderLog,
    state: Arc<State>,
}

impl WriteGuard<'_> {
    async fn append(
        &mut self,
        parts: &RegistryParts,
        records: &[Record],
    ) -> Result<(), RegistryError> {
        let finished = Countdown::held();
        *self.last_append =
            Some(LastAppend { term: self.log.term(), finished: Arc::clone(&finished) });
        self.log.append(records, parts.clock.now(), finished).await
    }
}

/// Audits a change when dropped, so that a client cannot avoid the audit log by disconnecting.
struct PendingAudit<'a> {
    parts: &'a RegistryParts,
    caller: &'a Caller,
    event: Option<Audit>,
    error: Option<ErrorCode>,
}

impl PendingAudit<'_> {
    fn set_result(&mut self, result: &Result<(), RegistryError>) {
        self.error = result.as_ref().err().map(RegistryError::code);
    }
}

impl Drop for PendingAudit<'_> {
    fn drop(&mut self) {
        if let Some(event) = self.event.take() {
            self.parts.audit.record_request(self.caller, &Audit { error: self.error, ..event });
        }
    }
}

impl Writer {
    pub(crate) fn new(parts: &Arc<RegistryParts>, follower: &Arc<Follower>) -> Self {
        Self {
            parts: Arc::clone(parts),
            follower: Arc::clone(follower),
            evaluator: Evaluator::new(parts, 1),
            last_append: Mutex::new(None),
        }
    }

    async fn lock(&self) -> Result<WriteGuard<'_>, RegistryError> {
        let last_append = self.last_append.lock().await;
        let log = LeaderLog::open(&self.parts)?;
        // A batch that is still queued for Raft is not in the log yet. One of an older epoch never will be.
        if let Some(last) = &*last_append
            && last.term == log.term()
        {
            Waiting(Arc::clone(&last.finished)).await;
        } else {
            // A replica can lead before the image with its unclean election is published, and new ids
            // depend on that image.
            self.parts.metadata.await_pending_image().await;
        }
        // Before the end is read, because a mirror appends until its cutover.
        topic::check_writable(&self.parts.metadata.image())?;
        let end = log.committed_end().await?;
        let snapshot = self.follower.catch_up().await?;
        if snapshot.next != end || (end > 0 && snapshot.log != log.topic.log) {
            return Err(RegistryError::unavailable("another writer changed _schemas"));
        }
        Ok(WriteGuard { last_append, log, state: snapshot.state })
    }

    pub(crate) async fn write(
        &self,
        caller: &Caller,
        request: &Arc<Request>,
    ) -> Result<RestResponse, RegistryError> {
        let mut guard = self.lock().await?;
        let outcome = self.evaluator.evaluate(Arc::clone(&guard.state), caller, request).await?;
        if outcome.records.is_empty() {
            return Ok(self.evaluator.respond(caller, outcome));
        }
        let error = Some(ErrorCode::Timeout);
        let mut audit = PendingAudit { parts: &self.parts, caller, event: outcome.audit, error };
        let result = guard.append(&self.parts, &outcome.records).await;
        audit.set_result(&result);
        result?;
        Ok(outcome.response.into())
    }

    /// Writes an export, with a gap after its ids. Continues an earlier restore of the same export.
    pub(crate) async fn restore(&self, export: Bytes, id_gap: i32) -> Result<(), RegistryError> {
        let mut guard = self.lock().await?;
        let (partition, state) = (Arc::clone(&guard.log.partition), Arc::clone(&guard.state));
        let planning = self.parts.host.run_blocking(move || {
            missing_records(restore_records(export, id_gap)?, &partition, &state)
        });
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for record in planning.await.map_err(RegistryError::unavailable)?? {
            let size = record.key.len() + record.value.as_ref().map_or(0, Vec::len);
            if bytes > 0 && bytes + size > RESTORE_BATCH_BYTES {
                guard.append(&self.parts, &batch).await?;
                (batch, bytes) = (Vec::new(), 0);
            }
            bytes += size;
            batch.push(record);
        }
        if !batch.is_empty() {
            guard.append(&self.parts, &batch).await?;
        }
        Ok(())
    }
}

fn restore_records(export: Bytes, id_gap: i32) -> Result<Vec<Record>, RegistryError> {
    let records = message::decode_records(export);
    let mut state = State::default();
    for record in records.ok_or_else(|| RegistryError::store("the backup is truncated"))? {
        let applied = state.apply(&record.key, record.value.as_deref());
        applied.map_err(|error| RegistryError::Store(format!("the backup is invalid: {error}")))?;
    }
    Ok(state.restore_records(id_gap))
}

/// Returns the records that the log lacks. Fails if they would be mixed with schemas from another source.
fn missing_records(
    mut records: Vec<Record>,
    partition: &Partition,
    state: &State,
) -> Result<Vec<Record>, RegistryError> {
    let mut stored = BTreeSet::new();
    let limits = ReplayLimits { read_bytes: READ_BYTES, expanded_bytes_max: EXPANDED_BYTES_MAX };
    let replayed: Result<(), ReplayError> = replay(partition, limits, |header, record| {
        if let Some(key) = record.key.filter(|_| !header.attributes.is_control()) {
            stored.insert((key.to_vec(), record.value.map(<[u8]>::to_vec)));
        }
        Ok(())
    });
    replayed.map_err(RegistryError::unavailable)?;
    records.retain(|record| !stored.remove(&(record.key.clone(), record.value.clone())));
    if !records.is_empty() && !stored.is_empty() && state.counts().schemas > 0 {
        return Err(RegistryError::NotEmpty);
    }
    Ok(records)
}
