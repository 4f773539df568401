//! One pass over the partitions of a fetch.
//!
//! Owns: routing to partitions, the byte limits, the shape of one partition's answer. Never: waits.

use std::sync::Arc;

use kafka_protocol::messages::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchableTopicResponse, PartitionData,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{LeaderEpoch, MonoTime, NodeId, Offset, Uuid};
use ottla_replication::partition::{
    Isolation, Partition, PartitionError, PartitionRead, ReadPlan, Watermarks,
};
use ottla_rights::Rights;
use ottla_security::acl::Operation;
use ottla_storage::{MinOneBatch, ReadError};

use super::asked::Reader;
use super::preferred::RackOfReader;
use crate::metadata::topics::TopicEntry;
use crate::net::remembered::fetch_sessions::{PartitionKey, Telling, Wanted};
use crate::net::response::Bulk;
use crate::platform::error::KafkaError;
use crate::second_tier::SecondTier;
use crate::services::Services;

/// From this version on clients know what a storage error is (KIP-112).
const STORAGE_ERROR_FROM: i16 = 6;

/// What bounds all reads of one request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadLimits {
    pub isolation: Isolation,
    pub bytes_max: u32,
    /// The request names topics by id.
    pub by_id: bool,
    pub reader: Reader,
    /// Tells the client from others.
    pub client: u64,
    /// The client may be answered by a follower (KIP-392).
    pub replica: Replica,
}

/// Which replicas may answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Replica {
    Leader,
    Any,
}

/// What is answered for one partition.
#[derive(Debug)]
pub(crate) struct PartitionAnswer {
    pub key: PartitionKey,
    /// Set where waiting for more makes sense.
    pub partition: Option<Arc<Partition>>,
    topic: Option<Arc<TopicEntry>>,
    topic_id: Option<Uuid>,
    /// Which consumer reads on, and where: how it gets on can be asked.
    consumed: Option<(u64, Offset)>,
    /// The bound of the read: more is readable once the bound passes it.
    pub seen: Offset,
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
    /// What is asked for is in the second tier, and not read yet.
    Older {
        plan: ReadPlan,
        marks: Watermarks,
    },
    /// The reader had better ask this replica.
    Preferred {
        node: NodeId,
        marks: Watermarks,
    },
}

/// Reads every wanted partition once.
pub(crate) fn all(
    services: &Services,
    wanted: &[Wanted],
    limits: ReadLimits,
    (rack, rights): (Option<&RackOfReader>, Option<&Rights>),
) -> Vec<PartitionAnswer> {
    let mut left = limits.bytes_max;
    let mut min_one = MinOneBatch::Yes;
    wanted
        .iter()
        .map(|wanted| {
            let bytes_max = left.min(wanted.bytes_max);
            let isolation = limits.isolation;
            let plan = ReadPlan { from: wanted.offset, bytes_max, isolation, min_one };
            let answer = one(services, wanted, limits, plan, (rack, rights));
            // How much the second tier gives is not known yet.
            let bytes = if answer.is_older() { bytes_max.into() } else { answer.bytes() };
            if bytes > 0 {
                min_one = MinOneBatch::No;
            }
            left = left.saturating_sub(u32::try_from(bytes).unwrap_or(u32::MAX));
            answer
        })
        .collect()
}

fn one(
    services: &Services,
    wanted: &Wanted,
    limits: ReadLimits,
    plan: ReadPlan,
    (rack, rights): (Option<&RackOfReader>, Option<&Rights>),
) -> PartitionAnswer {
    let found = find(services, &wanted.key, limits, rights);
    let topic = found.as_ref().ok().map(|(topic, _)| Arc::clone(topic));
    let partition = found.as_ref().ok().map(|(_, partition)| Arc::clone(partition));
    let mut outcome = found.and_then(|(_, partition)| {
        partition.check_epoch(wanted.leader_epoch).map_err(|error| error.code())?;
        if limits.reader == Reader::Replica {
            return Err(not_a_follower(wanted.leader_epoch));
        }
        let other = rack.and_then(|rack| rack.choose(services, &partition, wanted.offset));
        if let Some(node) = other {
            return Ok(Outcome::Preferred { node, marks: partition.watermarks() });
        }
        read(&partition, wanted, plan).map_err(|error| code_of(&error, &partition))
    });
    let seen = match &outcome {
        Ok(Outcome::Read(read) | Outcome::Diverging { read, .. }) => {
            read.marks.bound(limits.isolation)
        }
        Ok(Outcome::Older { .. } | Outcome::Preferred { .. }) | Err(_) => Offset::NONE,
    };
    if let (Ok(Outcome::Read(read)), Some(partition)) = (&mut outcome, &partition) {
        read.marks = partition.expected(read.marks);
    }
    let partition = partition.filter(|_| outcome.is_ok());
    let topic_id = match &topic {
        Some(topic) => Some(topic.id),
        None if limits.by_id => Some(wanted.key.topic_id),
        None => services.topics.by_name(&wanted.key.topic).map(|topic| topic.id),
    };
    let consumed = (limits.reader == Reader::Consumer).then_some((limits.client, wanted.offset));
    PartitionAnswer { key: wanted.key.clone(), partition, topic, topic_id, consumed, seen, outcome }
}

fn find(
    services: &Services,
    key: &PartitionKey,
    limits: ReadLimits,
    rights: Option<&Rights>,
) -> Result<(Arc<TopicEntry>, Arc<Partition>), ErrorCode> {
    let may_read = |name: &str| rights.is_none_or(|rights| rights.may_topic(Operation::Read, name));
    // Whether there is a topic is not told to who may not read it.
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
    let partition = match limits.replica {
        Replica::Leader => topic.led(key.partition),
        Replica::Any => topic.serving(key.partition),
    }
    .map_err(|none| none.code())?;
    // A replica without a leader may be behind what was read before: who asks finds the next one.
    if partition.leader().is_none() {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    Ok((topic, partition))
}

/// What a reader is told. A replica that does not lead may be behind what was read elsewhere: that is
/// no reason for a consumer to begin anew, as the code for an offset that is in no log would be.
fn code_of(error: &PartitionError, partition: &Partition) -> ErrorCode {
    match error {
        PartitionError::Read(ReadError::OutOfRange { offset, end, .. })
            if offset > end && !partition.is_leader() =>
        {
            ErrorCode::OffsetNotAvailable
        }
        error => error.code(),
    }
}

/// A follower that the leader does not know: one that says its epoch is told to come again, since the
/// leader may only not have heard yet (Kafka's `Partition.followerReplicaOrThrow`).
fn not_a_follower(epoch: LeaderEpoch) -> ErrorCode {
    match epoch {
        LeaderEpoch::NONE => ErrorCode::NotLeaderOrFollower,
        _ => ErrorCode::UnknownLeaderEpoch,
    }
}

fn read(
    partition: &Arc<Partition>,
    wanted: &Wanted,
    plan: ReadPlan,
) -> Result<Outcome, PartitionError> {
    if wanted.last_fetched_epoch != LeaderEpoch::NONE {
        let (epoch, end) =
            partition.inspect(|log, _| log.epoch_end_offset(wanted.last_fetched_epoch))?;
        if epoch == LeaderEpoch::NONE || end == Offset::NONE {
            // Nobody can say where such a log parts from ours.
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
    match partition.read_for_client(plan) {
        Err(PartitionError::Read(ReadError::Remote { .. })) => {
            Ok(Outcome::Older { plan, marks: partition.watermarks() })
        }
        read => read.map(Outcome::Read),
    }
}

pub(crate) fn bytes_of(answers: &[PartitionAnswer]) -> u64 {
    answers.iter().map(PartitionAnswer::bytes).sum()
}

impl PartitionAnswer {
    pub(crate) fn bytes(&self) -> u64 {
        match &self.outcome {
            Ok(Outcome::Read(read)) => u64::from(read.read.bytes),
            _ => 0,
        }
    }

    /// What is asked for is in the second tier, and not read yet.
    pub(crate) fn is_older(&self) -> bool {
        matches!(&self.outcome, Ok(Outcome::Older { .. }))
    }

    /// Reads that, if it comes in time.
    pub(super) async fn read_older(&mut self, tier: &SecondTier, until: MonoTime) {
        let (Ok(Outcome::Older { plan, .. }), Some(partition)) = (&self.outcome, &self.partition)
        else {
            return;
        };
        if plan.bytes_max == 0 && plan.min_one == MinOneBatch::No {
            return;
        }
        let isolation = plan.isolation;
        let read = tier.read(partition, *plan, until).await;
        self.outcome = read.map(|mut read| {
            self.seen = read.marks.bound(isolation);
            read.marks = partition.expected(read.marks);
            Outcome::Read(read)
        });
    }

    /// There is more to read, which the limits kept out.
    pub(crate) fn has_more(&self) -> bool {
        matches!(&self.outcome, Ok(Outcome::Read(read)) if read.read.next_offset < self.seen)
    }

    /// The topic's partition where the client has to look for its leader.
    pub(crate) fn misdirected(&self) -> Option<(Uuid, i32)> {
        let code = *self.outcome.as_ref().err()?;
        let elsewhere =
            matches!(code, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch);
        elsewhere.then_some((self.topic_id?, self.key.partition))
    }

    /// Answered at once instead of after a wait, and always named in an incremental answer.
    pub(crate) fn is_remarkable(&self) -> bool {
        !matches!(self.outcome, Ok(Outcome::Read(_)))
    }

    pub(crate) fn telling(&self) -> Telling {
        let marks = match &self.outcome {
            Ok(Outcome::Read(read) | Outcome::Diverging { read, .. }) => {
                (read.marks.high_watermark, read.marks.log_start)
            }
            Ok(Outcome::Older { marks, .. } | Outcome::Preferred { marks, .. }) => {
                (marks.high_watermark, marks.log_start)
            }
            Err(_) => (Offset::NONE, Offset::NONE),
        };
        Telling {
            high_watermark: marks.0,
            log_start: marks.1,
            bytes: self.bytes(),
            remarkable: self.is_remarkable(),
        }
    }

    /// The wire form; stored bytes go to `bulk` and a stand-in into the message.
    pub(crate) fn into_message(self, bulk: &mut Bulk, version: i16) -> PartitionData {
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
            (&self.partition, self.consumed, bytes)
        {
            partition.note_read(client, from);
        }
        let read = match self.outcome {
            Err(code) => return refused(data, code, version),
            Ok(Outcome::Diverging { epoch, end, read }) => {
                data.diverging_epoch =
                    EpochEndOffset::default().with_epoch(epoch.0).with_end_offset(end.0);
                read
            }
            Ok(Outcome::Older { plan, marks }) => {
                // In time for another fetch, perhaps.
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
        data.high_watermark = read.marks.high_watermark.0;
        data.last_stable_offset = read.marks.last_stable.0;
        data.log_start_offset = read.marks.log_start.0;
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
            data.records = Some(bulk.keep(read.read.slices, read.home));
        }
        data
    }
}

/// The answer of a partition that nothing was read of.
fn refused(data: PartitionData, code: ErrorCode, version: i16) -> PartitionData {
    // Kafka has no list where a log was read in vain, and an empty one where it found no log to read.
    let no_log = matches!(
        code,
        ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::InconsistentTopicId
    );
    let aborted = no_log.then(Vec::new);
    let code = match code {
        // Clients of Kafka 0.11 do not know the code, and take it for final.
        ErrorCode::KafkaStorageError if version < STORAGE_ERROR_FROM => {
            ErrorCode::NotLeaderOrFollower
        }
        code => code,
    };
    data.with_error_code(code.code()).with_aborted_transactions(aborted)
}

/// Groups the answers by topic, in their order.
pub(super) fn collect(
    topics: &mut Vec<FetchableTopicResponse>,
    bulk: &mut Bulk,
    answers: Vec<PartitionAnswer>,
    version: i16,
    mut keep: impl FnMut(&PartitionAnswer) -> bool,
) {
    for answer in answers {
        if !keep(&answer) {
            continue;
        }
        let same = topics.last().is_some_and(|last: &FetchableTopicResponse| {
            last.topic_id == answer.key.topic_id && *last.topic.0 == *answer.key.topic
        });
        if !same {
            topics.push(
                FetchableTopicResponse::default()
                    .with_topic_id(answer.key.topic_id)
                    .with_topic(crate::api::wire::topic_name(&answer.key.topic)),
            );
        }
        if let Some(topic) = topics.last_mut() {
            topic.partitions.push(answer.into_message(bulk, version));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_of_kafka_0_11_are_told_to_look_for_another_leader() {
        let answer = || PartitionAnswer {
            key: PartitionKey { topic_id: Uuid::nil(), topic: Arc::from("t"), partition: 0 },
            partition: None,
            topic: None,
            topic_id: None,
            consumed: None,
            seen: Offset::NONE,
            outcome: Err(ErrorCode::KafkaStorageError),
        };
        let told = |version| answer().into_message(&mut Bulk::default(), version).error_code;
        assert_eq!([4, 5, 6, 18].map(told), [6, 6, 56, 56]);
    }
}
