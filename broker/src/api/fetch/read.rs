//! Reads each partition of a fetch once.
//!
//! Finds the partitions, applies the byte limits and builds each partition's response. It never waits for new
//! records.

use std::sync::Arc;

use kafka_protocol::messages::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchableTopicResponse, PartitionData,
};
use ottla_authorization::Permissions;
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::model::{LeaderEpoch, MonoTime, NodeId, Offset, Uuid};
use ottla_replication::partition::{
    ChangeCount, Isolation, Partition, PartitionError, PartitionRead, ReadPlan, Watermarks,
};
use ottla_security::acl::Operation;
use ottla_storage::{LogError, MinOneBatch, ReadError};

use super::params::FetcherKind;
use super::replica_selector::RackSelector;
use crate::metadata::topics::TopicEntry;
use crate::net::client_state::fetch_sessions::{PartitionKey, PartitionUpdate, RequestedPartition};
use crate::net::response::StoredRecords;
use crate::platform::failures::{Subject, Task};
use crate::services::Services;
use crate::tiered_storage::TieredStorage;

/// From this version on clients know what a storage error is (KIP-112).
const STORAGE_ERROR_FROM: i16 = 6;

/// The limits and options for all reads of one request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadLimits {
    pub isolation: Isolation,
    pub bytes_max: u32,
    /// How many bytes may come from the tail cache. Others are sent from their files.
    pub cached_max: usize,
    /// The request names topics by id.
    pub by_id: bool,
    pub reader: FetcherKind,
    /// A hash that identifies the client.
    pub client: u64,
    /// Whether a follower may serve the client (KIP-392).
    pub replica: ServingReplica,
}

/// Which replicas may serve a fetch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ServingReplica {
    Leader,
    Any,
}

/// The fetch result of one partition.
#[derive(Debug)]
pub(crate) struct PartitionFetch {
    pub key: PartitionKey,
    /// Set if the fetch can wait for more records from this partition.
    pub partition: Option<Arc<Partition>>,
    topic: Option<Arc<TopicEntry>>,
    topic_id: Option<Uuid>,
    /// The consumer's hash and fetch offset, recorded to track its progress.
    consumer_position: Option<(u64, Offset)>,
    /// The offset that limited this read. More records are readable once the limit passes it.
    pub read_bound: Offset,
    /// The partition's changes that this result reflects.
    pub seen_changes: ChangeCount,
    /// See [`PartitionUpdate::is_at_end`].
    is_at_end: bool,
    outcome: Result<Outcome, ErrorCode>,
}

#[derive(Debug)]
enum Outcome {
    Read(PartitionRead),
    Diverging {
        epoch: LeaderEpoch,
        end: Offset,
        read: PartitionRead,
    },
    /// The requested offset is in tiered storage and has not been read yet.
    Remote {
        plan: ReadPlan,
        marks: Watermarks,
    },
    /// The consumer should fetch from this replica instead.
    Preferred {
        node: NodeId,
        marks: Watermarks,
    },
}

/// Reads every requested partition once.
pub(crate) fn all_partitions(
    services: &Services,
    wanted: &[RequestedPartition],
    mut limits: ReadLimits,
    (rack, permissions): (Option<&RackSelector>, Option<&Permissions>),
) -> Vec<PartitionFetch> {
    let mut remaining = limits.bytes_max;
    let mut min_one = MinOneBatch::Yes;
    wanted
        .iter()
        .map(|wanted| {
            let bytes_max = remaining.min(wanted.bytes_max);
            let isolation = limits.isolation;
            let plan = ReadPlan { from: wanted.offset, bytes_max, isolation, min_one };
            let result = fetch_partition(services, wanted, limits, plan, (rack, permissions));
            // The size of a remote read is not known yet, so it reserves its whole limit.
            let bytes = if result.is_remote() { bytes_max.into() } else { result.bytes() };
            if bytes > 0 {
                min_one = MinOneBatch::No;
            }
            limits.cached_max = limits.cached_max.saturating_sub(result.cached_bytes());
            remaining = remaining.saturating_sub(u32::try_from(bytes).unwrap_or(u32::MAX));
            result
        })
        .collect()
}

fn fetch_partition(
    services: &Services,
    wanted: &RequestedPartition,
    limits: ReadLimits,
    plan: ReadPlan,
    (rack, permissions): (Option<&RackSelector>, Option<&Permissions>),
) -> PartitionFetch {
    let found = find_partition(services, &wanted.key, limits, permissions);
    let topic = found.as_ref().ok().map(|(topic, ..)| Arc::clone(topic));
    let partition = found.as_ref().ok().map(|(_, partition, _)| Arc::clone(partition));
    let seen_changes = found.as_ref().map(|(.., seen)| *seen).unwrap_or_default();
    let mut outcome = found.and_then(|(_, partition, _)| {
        partition.check_epoch(wanted.leader_epoch).map_err(|error| error.code())?;
        if limits.reader == FetcherKind::Replica {
            return Err(unknown_follower_error(wanted.leader_epoch));
        }
        let other = rack.and_then(|rack| rack.choose(services, &partition, wanted.offset));
        if let Some(node) = other {
            return Ok(Outcome::Preferred { node, marks: partition.watermarks() });
        }
        read(&partition, wanted, plan, limits.cached_max)
            .map_err(|error| error_code(services, &error, &partition))
    });
    let read_bound = match &outcome {
        Ok(Outcome::Read(read) | Outcome::Diverging { read, .. }) => {
            read.watermarks.bound(limits.isolation)
        }
        Ok(Outcome::Remote { .. } | Outcome::Preferred { .. }) | Err(_) => Offset::NONE,
    };
    let mut is_at_end = false;
    if let (Ok(Outcome::Read(read)), Some(partition)) = (&mut outcome, &partition) {
        let reported = partition.reported_watermarks(read.watermarks);
        // No watch reports changes of the uncommitted records or of their epochs.
        is_at_end = wanted.offset == read_bound
            && wanted.last_fetched_epoch == LeaderEpoch::NONE
            && reported == read.watermarks;
        read.watermarks = reported;
    }
    let partition = partition.filter(|_| outcome.is_ok());
    let topic_id = match &topic {
        Some(topic) => Some(topic.id),
        None if limits.by_id => Some(wanted.key.topic_id),
        None => services.topics.by_name(&wanted.key.topic).map(|topic| topic.id),
    };
    let consumer_position =
        (limits.reader == FetcherKind::Consumer).then_some((limits.client, wanted.offset));
    PartitionFetch {
        key: wanted.key.clone(),
        partition,
        topic,
        topic_id,
        consumer_position,
        read_bound,
        seen_changes,
        is_at_end,
        outcome,
    }
}

fn find_partition(
    services: &Services,
    key: &PartitionKey,
    limits: ReadLimits,
    permissions: Option<&Permissions>,
) -> Result<(Arc<TopicEntry>, Arc<Partition>, ChangeCount), ErrorCode> {
    let may_read = |name: &str| {
        permissions.is_none_or(|permissions| permissions.may_topic(Operation::Read, name))
    };
    // Do not reveal whether a topic exists to a client that may not read it.
    if !limits.by_id && !may_read(&key.topic) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    let topic = if limits.by_id {
        services.topics.by_id(key.topic_id).ok_or(ErrorCode::UnknownTopicId)?
    } else {
        services.topics.by_name(&key.topic).ok_or(ErrorCode::UnknownTopicOrPartition)?
    };
    if limits.by_id && !may_read(&topic.name) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    // Before the partition's leader and health are checked.
    let seen = topic.partition(key.partition).map_err(|error| error.code())?.change_count();
    let partition = match limits.replica {
        ServingReplica::Leader => topic.leader_partition(key.partition),
        ServingReplica::Any => topic.serving(key.partition),
    }
    .map_err(|error| error.code())?;
    // A replica without a leader may be behind the consumer's position. The error makes the client look for
    // the next leader.
    if partition.leader().is_none() {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    Ok((topic, partition, seen))
}

/// The error code for a failed read. A follower may be behind the consumer's position, so it avoids
/// OFFSET_OUT_OF_RANGE there, which would reset the consumer's offset.
fn error_code(services: &Services, error: &PartitionError, partition: &Partition) -> ErrorCode {
    // An error that is no disk fault, such as a lack of file descriptors, is logged nowhere else.
    if let PartitionError::Read(ReadError::Log(cause @ LogError::Io { .. })) = error {
        services.log_failure(cause, error.code(), "a fetch cannot read the log");
        services.task_failures.of(Task::LogRead).fail(&Subject::partition(partition.name()), cause);
    }
    match error {
        PartitionError::Read(ReadError::OutOfRange { offset, end, .. })
            if offset > end && !partition.is_leader() =>
        {
            ErrorCode::OffsetNotAvailable
        }
        error => error.code(),
    }
}

/// The error for a follower that the leader does not know. One that sends its epoch gets a retriable error,
/// because the leader's metadata may be stale (Kafka's `Partition.followerReplicaOrThrow`).
fn unknown_follower_error(epoch: LeaderEpoch) -> ErrorCode {
    match epoch {
        LeaderEpoch::NONE => ErrorCode::NotLeaderOrFollower,
        _ => ErrorCode::UnknownLeaderEpoch,
    }
}

fn read(
    partition: &Arc<Partition>,
    wanted: &RequestedPartition,
    plan: ReadPlan,
    cached_max: usize,
) -> Result<Outcome, PartitionError> {
    if wanted.last_fetched_epoch != LeaderEpoch::NONE {
        let (epoch, end) =
            partition.inspect(|log, _| log.epoch_end_offset(wanted.last_fetched_epoch))?;
        if epoch == LeaderEpoch::NONE || end == Offset::NONE {
            // The point of divergence cannot be determined.
            let marks = partition.watermarks();
            let (start, end) = (marks.log_start, marks.log_end);
            return Err(ReadError::OutOfRange { offset: wanted.offset, start, end }.into());
        }
        if epoch < wanted.last_fetched_epoch || end < wanted.offset {
            let plan = ReadPlan { bytes_max: 0, min_one: MinOneBatch::No, ..plan };
            let from = plan.from.min(end).max(Offset::ZERO);
            let read = partition.read(ReadPlan { from, ..plan })?;
            return Ok(Outcome::Diverging { epoch, end, read });
        }
    }
    match partition.read_for_fetch(plan, cached_max) {
        Err(PartitionError::Read(ReadError::Remote { .. })) => {
            Ok(Outcome::Remote { plan, marks: partition.watermarks() })
        }
        read => read.map(Outcome::Read),
    }
}

pub(crate) fn total_bytes(results: &[PartitionFetch]) -> u64 {
    results.iter().map(PartitionFetch::bytes).sum()
}

impl PartitionFetch {
    fn cached_bytes(&self) -> usize {
        match &self.outcome {
            Ok(Outcome::Read(read)) if read.dir_handle.is_none() => read.read.bytes as usize,
            _ => 0,
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        match &self.outcome {
            Ok(Outcome::Read(read)) => u64::from(read.read.bytes),
            _ => 0,
        }
    }

    /// `None` unless the client may read the partition here.
    #[inline]
    pub(super) fn topic_and_bytes(&self) -> Option<(Uuid, u64)> {
        Some((self.topic.as_ref()?.id, self.bytes()))
    }

    /// The topic's id and the partition's index, with the bytes that were read.
    pub(super) fn traffic(&self) -> Option<((Uuid, i32), u64)> {
        Some(((self.topic.as_ref()?.id, self.key.partition), self.bytes()))
    }

    /// Whether the requested offset is in tiered storage and has not been read yet.
    pub(crate) fn is_remote(&self) -> bool {
        matches!(&self.outcome, Ok(Outcome::Remote { .. }))
    }

    /// Reads the records from tiered storage, if they arrive before `until`.
    pub(super) async fn read_remote(&mut self, tier: &TieredStorage, until: MonoTime) {
        let (Ok(Outcome::Remote { plan, .. }), Some(partition)) = (&self.outcome, &self.partition)
        else {
            return;
        };
        if plan.bytes_max == 0 && plan.min_one == MinOneBatch::No {
            return;
        }
        let isolation = plan.isolation;
        let read = tier.read(partition, *plan, until).await;
        self.outcome = read.map(|mut read| {
            self.read_bound = read.watermarks.bound(isolation);
            read.watermarks = partition.reported_watermarks(read.watermarks);
            Outcome::Read(read)
        });
    }

    /// Whether the byte limits excluded readable records.
    pub(crate) fn has_more(&self) -> bool {
        matches!(&self.outcome, Ok(Outcome::Read(read)) if read.read.next_offset < self.read_bound)
    }

    /// The topic id and partition, if the client must look for the current leader.
    pub(crate) fn needing_leader_hint(&self) -> Option<(Uuid, i32)> {
        let code = *self.outcome.as_ref().err()?;
        let elsewhere =
            matches!(code, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch);
        elsewhere.then_some((self.topic_id?, self.key.partition))
    }

    /// Whether the result completes the fetch at once, and is always listed in an incremental response.
    pub(crate) fn must_report(&self) -> bool {
        !matches!(self.outcome, Ok(Outcome::Read(_)))
    }

    pub(crate) fn session_update(&self) -> PartitionUpdate {
        let marks = match &self.outcome {
            Ok(Outcome::Read(read) | Outcome::Diverging { read, .. }) => {
                (read.watermarks.high_watermark, read.watermarks.log_start)
            }
            Ok(Outcome::Remote { marks, .. } | Outcome::Preferred { marks, .. }) => {
                (marks.high_watermark, marks.log_start)
            }
            Err(_) => (Offset::NONE, Offset::NONE),
        };
        PartitionUpdate {
            high_watermark: marks.0,
            log_start: marks.1,
            bytes: self.bytes(),
            must_send: self.must_report(),
            is_at_end: self.is_at_end,
        }
    }

    /// Converts the result to its wire form. The records go to `bulk`, and a placeholder into the message.
    pub(crate) fn into_message(self, bulk: &mut StoredRecords, version: i16) -> PartitionData {
        let bytes = self.bytes();
        let mut data = PartitionData::default()
            .with_partition_index(self.key.partition)
            .with_high_watermark(-1)
            .with_last_stable_offset(-1)
            .with_log_start_offset(-1)
            .with_aborted_transactions(Some(Vec::new()))
            .with_records(Some(bytes::Bytes::new()));
        if let Some(topic) = &self.topic {
            topic.metrics.fetch_requests.inc();
            topic.metrics.bytes_out.inc_by(bytes);
            topic.metrics.fetch_failures.inc_by(u64::from(self.outcome.is_err()));
        }
        if let (Some(partition), Some((client, from)), 1..) =
            (&self.partition, self.consumer_position, bytes)
        {
            partition.record_read(client, from);
        }
        let read = match self.outcome {
            Err(code) => return error_data(data, code, version),
            Ok(Outcome::Diverging { epoch, end, read }) => {
                data.diverging_epoch =
                    EpochEndOffset::default().with_epoch(epoch.0).with_end_offset(end.0);
                read
            }
            Ok(Outcome::Remote { plan, marks }) => {
                // The records may be ready for the next fetch.
                let aborted = plan.isolation == Isolation::ReadCommitted;
                return data
                    .with_aborted_transactions(aborted.then(Vec::new))
                    .with_high_watermark(marks.high_watermark.0)
                    .with_last_stable_offset(marks.last_stable.0)
                    .with_log_start_offset(marks.log_start.0);
            }
            Ok(Outcome::Preferred { node, marks }) => {
                return data
                    .with_high_watermark(marks.high_watermark.0)
                    .with_last_stable_offset(marks.last_stable.0)
                    .with_log_start_offset(marks.log_start.0)
                    .with_aborted_transactions(None)
                    .with_preferred_read_replica(node.0.into());
            }
            Ok(Outcome::Read(read)) => read,
        };
        data.high_watermark = read.watermarks.high_watermark.0;
        data.last_stable_offset = read.watermarks.last_stable.0;
        data.log_start_offset = read.watermarks.log_start.0;
        data.aborted_transactions = read.aborted.map(|aborted| {
            aborted
                .iter()
                .map(|aborted| {
                    AbortedTransaction::default()
                        .with_producer_id(aborted.producer_id.0.into())
                        .with_first_offset(aborted.first_offset.0)
                })
                .collect()
        });
        if read.read.bytes > 0 {
            data.records = Some(bulk.attach(read.read.slices, read.dir_handle));
        }
        data
    }
}

/// The response for a partition that could not be read.
fn error_data(data: PartitionData, code: ErrorCode, version: i16) -> PartitionData {
    // Kafka's list of aborted transactions is null if the read failed, and empty if it found no log.
    let no_log = matches!(
        code,
        ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::InconsistentTopicId
    );
    let aborted = no_log.then(Vec::new);
    let code = match code {
        // Kafka 0.11 clients do not know this code, and treat it as fatal.
        ErrorCode::KafkaStorageError if version < STORAGE_ERROR_FROM => {
            ErrorCode::NotLeaderOrFollower
        }
        code => code,
    };
    data.with_error_code(code.code()).with_aborted_transactions(aborted)
}

/// Groups the results by topic, keeping their order.
pub(super) fn group_by_topic(
    topics: &mut Vec<FetchableTopicResponse>,
    bulk: &mut StoredRecords,
    results: Vec<PartitionFetch>,
    version: i16,
    mut keep: impl FnMut(&PartitionFetch) -> bool,
) {
    for result in results {
        if !keep(&result) {
            continue;
        }
        let same = topics.last().is_some_and(|last: &FetchableTopicResponse| {
            last.topic_id == result.key.topic_id && *last.topic.0 == *result.key.topic
        });
        if !same {
            topics.push(
                FetchableTopicResponse::default()
                    .with_topic_id(result.key.topic_id)
                    .with_topic(crate::api::wire::topic_name(&result.key.topic)),
            );
        }
        if let Some(topic) = topics.last_mut() {
            topic.partitions.push(result.into_message(bulk, version));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kafka_0_11_clients_get_not_leader_for_a_storage_error() {
        let result = || PartitionFetch {
            key: PartitionKey { topic_id: Uuid::nil(), topic: Arc::from("t"), partition: 0 },
            partition: None,
            topic: None,
            topic_id: None,
            consumer_position: None,
            read_bound: Offset::NONE,
            seen_changes: ChangeCount::default(),
            is_at_end: false,
            outcome: Err(ErrorCode::KafkaStorageError),
        };
        let error_code =
            |version| result().into_message(&mut StoredRecords::default(), version).error_code;
        assert_eq!([4, 5, 6, 18].map(error_code), [6, 6, 56, 56]);
    }
}
