//! Loads a shard by replaying its partition of an internal topic.
//!
//! Passes the log's records and markers to the shard without interpreting them. An unreadable record fails
//! the load, because skipping it would silently produce wrong state.

use std::ops::Range;
use std::time::Duration;

use ottla_broker_metadata::replay::{ReplayError, ReplayLimits, replay};
use ottla_coordinator::shard::{
    Producer, ReplayRecord, Shard, TransactionMarker, TransactionResult,
};
use ottla_protocol::model::{MonoTime, Offset};
use ottla_protocol::records::{BatchHeader, ControlRecord, ControlType, Record};
use ottla_replication::partition::Partition;

/// Reads are small, because a failover loads dozens of shards at once.
const LIMITS: ReplayLimits = ReplayLimits { read_bytes: 128 << 10, expanded_bytes_max: 64 << 20 };
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(5);
/// A pause is this many times as long as the failed load, so that retries of a large log take little time.
const RETRY_PAUSE_FACTOR: u32 = 10;

#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    #[error(transparent)]
    Replay(#[from] ReplayError),
    #[error("the transaction marker at offset {offset} is corrupt: {cause}")]
    Marker { offset: Offset, cause: String },
    #[error("offset {offset}: {cause}")]
    Record { offset: Offset, cause: String },
}

/// Why a load failed, and when it is worth another attempt.
#[derive(Clone, Debug)]
pub(super) struct FailedLoad {
    pub(super) cause: String,
    /// How often the log had been repaired before the load.
    pub(super) repairs: u64,
    /// `None` if only a repair can help. A read can also fail for a passing reason, such as a lack of file
    /// descriptors.
    pub(super) retry_at: Option<MonoTime>,
}

impl FailedLoad {
    pub(super) fn new(error: &LoadError, repairs: u64, attempt: Range<MonoTime>) -> Self {
        let may_pass =
            matches!(error, LoadError::Replay(ReplayError::Log(_) | ReplayError::Read(_)));
        let pause = RETRY_PAUSE_MIN.max(attempt.end.since(attempt.start) * RETRY_PAUSE_FACTOR);
        Self {
            cause: error.to_string(),
            repairs,
            retry_at: may_pass.then(|| attempt.end.plus(pause)),
        }
    }
}

/// Replays the whole log into a new shard.
pub(super) fn load<S: Shard>(partition: &Partition, mut shard: S) -> Result<S, LoadError> {
    replay(partition, LIMITS, |header, record| {
        if header.attributes.is_control() {
            return replay_control(&mut shard, header, record);
        }
        // A record without a key cannot update any state; Kafka never writes one.
        let Some(key) = record.key else { return Ok(()) };
        let transaction = header.attributes.is_transactional().then_some(producer(header));
        shard
            .replay(ReplayRecord { key, value: record.value, transaction })
            .map_err(|error| LoadError::Record { offset: record.offset, cause: error.to_string() })
    })?;
    Ok(shard)
}

fn producer(header: &BatchHeader) -> Producer {
    Producer { id: header.producer_id, epoch: header.producer_epoch }
}

fn replay_control<S: Shard>(
    shard: &mut S,
    header: &BatchHeader,
    record: &Record<'_>,
) -> Result<(), LoadError> {
    let control = ControlRecord::decode(record.key, record.value)
        .map_err(|error| LoadError::Marker { offset: record.offset, cause: error.to_string() })?;
    if let ControlRecord::EndTxn(marker) = control {
        let result = match marker.kind {
            ControlType::Commit => TransactionResult::Commit,
            _ => TransactionResult::Abort,
        };
        let coordinator_epoch = marker.coordinator_epoch;
        shard.replay_marker(TransactionMarker {
            producer: producer(header),
            coordinator_epoch,
            result,
        });
    }
    Ok(())
}
