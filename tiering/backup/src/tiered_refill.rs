//! Lets a replica continue after the records in tiered storage: the one that an unclean election has chosen,
//! or a sole replica that has lost its tail.
//!
//! It writes an empty log beside the replica's, with the leader epochs and producers of the last uploaded
//! segment. `raft::reidentify` swaps the logs as it starts the group, and a sole replica swaps them itself.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use ottla_object_store::{ObjectStore, StoreError, StoreErrorKind};
use ottla_platform::host::Host;
use ottla_protocol::model::{Now, Offset};
use ottla_replication::partition::{Partition, RemoteState};
use ottla_replication::raft::{BackupCheck, UploadedLog};
use ottla_storage::leader_epoch::LeaderEpochCache;
use ottla_storage::producer_state::{ProducerState, snapshot};
use ottla_storage::{IncomingLog, IncomingLogError, LogManifest, TieredRange};
use ottla_tiering::{Continuation, Tiering, TieringError};
use ottla_tiering_model::Segment;

use crate::remote_partition::{epochs, producer_snapshot};

const HINT: &str = "fix the cause, or give up the uploaded records by switching the topic's tiered \
    storage off";

fn failed(cause: impl Display) -> StoreError {
    StoreError::new(StoreErrorKind::Source, cause.to_string(), HINT)
}

pub(crate) async fn check(
    (store, tiering, host): (&dyn ObjectStore, &Tiering, &Host),
    partition: &Arc<Partition>,
    now: Now,
) -> Result<BackupCheck, StoreError> {
    let found = tiering.continuation(partition).await.map_err(from_tiering)?;
    let Some(Continuation { state, last, diverged_from }) = found else {
        // The store has nothing newer, but the log may have lost what its own remote state names.
        let own = partition.remote_state().filter(|own| own.uploaded > partition.log_end());
        let Some(own) = own else { return Ok(BackupCheck::NotAhead) };
        let (log, start) = after_lost_tail((store, tiering, host), partition, &own, now).await?;
        let state = RemoteState { start, ..own };
        return Ok(BackupCheck::Uploaded(log, UploadedLog { state, diverged_from: None }));
    };
    let log =
        empty_log((store, host), partition, Some(&last), (state.tier(), last.to), now).await?;
    Ok(BackupCheck::Uploaded(log, UploadedLog { state, diverged_from }))
}

/// The log with which a replica continues after its own uploads, and its first readable offset.
pub(crate) async fn after_lost_tail(
    (store, tiering, host): (&dyn ObjectStore, &Tiering, &Host),
    partition: &Arc<Partition>,
    state: &RemoteState,
    now: Now,
) -> Result<(Box<IncomingLog>, Offset), StoreError> {
    let last = tiering.last_own_segment(partition).await.map_err(from_tiering)?;
    // Without their producer state, aborted records would pass for committed ones.
    let start = if last.is_some() { state.start } else { state.uploaded };
    let range = TieredRange { start, ..state.tier() };
    let log = empty_log((store, host), partition, last.as_ref(), (range, state.uploaded), now);
    Ok((log.await?, start))
}

fn from_tiering(error: TieringError) -> StoreError {
    match error {
        TieringError::Store(error) => failed(error.cause),
        other => failed(other),
    }
}

/// An empty log that begins at `next`, with the leader epochs and producers as of the end of `last`.
async fn empty_log(
    (store, host): (&dyn ObjectStore, &Host),
    partition: &Arc<Partition>,
    last: Option<&Segment>,
    (uploaded, next): (TieredRange, Offset),
    now: Now,
) -> Result<Box<IncomingLog>, StoreError> {
    let mut known = LeaderEpochCache::default();
    let mut producers = Bytes::new();
    if let Some(last) = last {
        for entry in epochs(store, last).await? {
            known.assign(entry.epoch, entry.start);
        }
        producers = producer_snapshot(store, last).await?;
    }
    if producers.is_empty() {
        producers = snapshot::encode(&ProducerState::default()).into();
    }
    let epochs = known.to_text();
    let manifest = LogManifest {
        first: next,
        log_start: next,
        next,
        producer_bytes: u32::try_from(producers.len()).map_err(failed)?,
        epoch_bytes: u32::try_from(epochs.len()).map_err(failed)?,
        log_bytes: 0,
    };
    let replica = Arc::clone(partition);
    let begin = move || -> Result<_, IncomingLogError> {
        let mut log = Box::new(replica.begin_incoming_log(manifest, now)?);
        log.set_tiered_range(Some(uploaded));
        log.write([&producers, epochs.as_bytes()].concat().into(), now)?;
        log.apply_state(now)?;
        Ok(log)
    };
    host.run_blocking(begin).await.map_err(failed)?.map_err(failed)
}
