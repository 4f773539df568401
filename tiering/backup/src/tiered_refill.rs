//! Lets the replica that an unclean election has chosen continue after the records in tiered storage.
//!
//! It writes an empty log beside the replica's, with the leader epochs and producers of the last uploaded
//! segment. `raft::reidentify` swaps the logs as it starts the group.

use std::fmt::Display;
use std::sync::Arc;

use ottla_object_store::{ObjectStore, StoreError, StoreErrorKind};
use ottla_platform::host::Host;
use ottla_protocol::model::Now;
use ottla_replication::partition::Partition;
use ottla_replication::raft::{BackupCheck, UploadedLog};
use ottla_storage::leader_epoch::LeaderEpochCache;
use ottla_storage::producer_state::{ProducerState, snapshot};
use ottla_storage::{IncomingLogError, LogManifest};
use ottla_tiering::{Continuation, Tiering, TieringError};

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
    let found = tiering.continuation(partition).await.map_err(|error| match error {
        TieringError::Store(error) => failed(error.cause),
        other => failed(other),
    })?;
    let Some(Continuation { state, last, diverged_from }) = found else {
        return Ok(BackupCheck::NotAhead);
    };
    let mut known = LeaderEpochCache::default();
    for entry in epochs(store, &last).await? {
        known.assign(entry.epoch, entry.start);
    }
    let (mut producers, epochs) = (producer_snapshot(store, &last).await?, known.to_text());
    if producers.is_empty() {
        producers = snapshot::encode(&ProducerState::default()).into();
    }
    let manifest = LogManifest {
        first: last.to,
        log_start: last.to,
        next: last.to,
        producer_bytes: u32::try_from(producers.len()).map_err(failed)?,
        epoch_bytes: u32::try_from(epochs.len()).map_err(failed)?,
        log_bytes: 0,
    };
    let replica = Arc::clone(partition);
    let begin = move || -> Result<_, IncomingLogError> {
        let mut log = Box::new(replica.begin_incoming_log(manifest, now)?);
        log.set_tiered_range(Some(state.tier()));
        log.write([&producers, epochs.as_bytes()].concat().into(), now)?;
        log.apply_state(now)?;
        Ok(BackupCheck::Uploaded(log, UploadedLog { state, diverged_from }))
    };
    host.run_blocking(begin).await.map_err(failed)?.map_err(failed)
}
