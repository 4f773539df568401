//! TxnOffsetCommit (key 28), versions 0-6.
//!
//! Behaviour: see `coordinator::group`. Offsets count once their transaction is committed. The transaction's
//! coordinator is asked first whether the group's partition belongs to it; from v5 on it joins by that
//! (KIP-890), before which AddOffsetsToTxn does it. From v3 on the consumer's membership is checked
//! (KIP-447); from v6 on topics go by id (KIP-1319).
//! Differences from Apache Kafka: a member of a group that no longer exists gets UNKNOWN_MEMBER_ID and
//! rejoins, where Kafka's GROUP_ID_NOT_FOUND is fatal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{
    OffsetCommitResponse, TransactionalId, TxnOffsetCommitResponse as Fields,
};
use ottla_coordinator::group::{Input, MissingGroup, OffsetCommitRequest, Reply as GroupReply};
use ottla_coordinator::shard::Producer;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use ottla_protocol::model::{ProducerEpoch, ProducerId, Uuid};
use ottla_storage::Question;

use super::error::KafkaError;
use super::handler::{ApiHandler, Reply, RequestContext};
use super::offset_commit::{Asked, Outcomes, existing};
use super::wire;
use crate::coordinators::groups::OFFSETS_TOPIC;
use crate::coordinators::runtime::Enquiry;
use crate::coordinators::transactions::verification::Writing;

/// Producers before Kafka 2.0 end over a coordinator that loads (KAFKA-7296).
const LOADING_FROM: i16 = 2;
const ABORTABLE_FROM: i16 = 4;
const ADDS_FROM: i16 = 5;
const IDS_FROM: i16 = 6;

/// After a coordinator did not answer.
const AGAIN_AFTER: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct TxnOffsetCommit;

/// Offsets that can be committed, and what the others were told.
struct Commit {
    transactional_id: TransactionalId,
    producer: Producer,
    request: OffsetCommitRequest,
    response: Outcomes,
}

impl ApiHandler for TxnOffsetCommit {
    type Request = TxnOffsetCommitRequest;
    const NAME: &'static str = "TxnOffsetCommit";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=6;

    fn handle(
        ctx: &RequestContext,
        request: TxnOffsetCommitRequest,
    ) -> Reply<TxnOffsetCommitResponse> {
        let commit = read(ctx, request);
        if commit.request.topics.is_empty() {
            return Reply::message(respond(commit.response.into_message()));
        }
        if commit.request.group_id.is_empty() {
            return Reply::message(refuse(ctx.version, commit, ErrorCode::InvalidGroupId));
        }
        let config = ctx.services.configuration();
        // From `ADDS_FROM` on the question is what adds the partition, whatever is set.
        if ctx.version < ADDS_FROM && !config.broker.transactions.partition_verification {
            return write(ctx, commit, None);
        }
        let ctx = ctx.clone();
        Reply::Held(Box::pin(async move {
            match verify(&ctx, &commit).await {
                Ok(enquiry) => {
                    let ctx = RequestContext { now: ctx.services.clock.now(), ..ctx };
                    write(&ctx, commit, Some(&enquiry))
                }
                Err(code) => Reply::message(refuse(ctx.version, commit, code)),
            }
        }))
    }
}

fn read(ctx: &RequestContext, request: TxnOffsetCommitRequest) -> Commit {
    let mut response = Outcomes::new(ctx.version >= IDS_FROM);
    let TxnOffsetCommitRequest { fields, topic_ids } = request;
    let ids = topic_ids.into_iter().chain(std::iter::repeat(Uuid::nil()));
    let topics = fields.topics.into_iter().zip(ids);
    let topics =
        topics.filter_map(|(topic, id)| existing(ctx, &plain(topic, id), &mut response)).collect();
    let epoch = ProducerEpoch(fields.producer_epoch);
    let request = OffsetCommitRequest {
        group_id: wire::shared(&fields.group_id.0),
        member_id: wire::shared(&fields.member_id),
        instance_id: fields.group_instance_id.as_ref().map(wire::shared),
        generation: fields.generation_id,
        retention_ms: None,
        missing_group: match ctx.version {
            IDS_FROM.. => MissingGroup::GroupIdNotFound,
            _ => MissingGroup::IllegalGeneration,
        },
        topics,
    };
    Commit {
        transactional_id: fields.transactional_id,
        producer: Producer { id: ProducerId(fields.producer_id.0), epoch },
        request,
        response,
    }
}

/// The topic as OffsetCommit has it.
fn plain(topic: TxnOffsetCommitRequestTopic, id: Uuid) -> OffsetCommitRequestTopic {
    let partitions = topic.partitions.into_iter().map(|partition| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(partition.partition_index)
            .with_committed_offset(partition.committed_offset)
            .with_committed_leader_epoch(partition.committed_leader_epoch)
            .with_committed_metadata(partition.committed_metadata)
    });
    OffsetCommitRequestTopic::default()
        .with_name(topic.name)
        .with_topic_id(id)
        .with_partitions(partitions.collect())
}

/// Asks the transaction's coordinator about the group's partition, again while that coordinator moves:
/// clients give up after a few refusals.
async fn verify(ctx: &RequestContext, commit: &Commit) -> Result<Enquiry, ErrorCode> {
    let services = &ctx.services;
    let patience = services.configuration().broker.offsets.commit_timeout;
    let deadline = services.clock.now().mono.plus(patience);
    loop {
        // Anew each time: the marker that an earlier question waited for has voided that.
        let enquiry = services.groups.enquire(&commit.request.group_id, commit.producer.id);
        let enquiry = enquiry.map_err(|error| error.code())?;
        let asked = ask(ctx, commit).await;
        let now = services.clock.now().mono;
        let code = match asked {
            // The answer waited for the marker of the last transaction; the epoch tells this one from it.
            Ok(()) if enquiry.is_overtaken() && ctx.version >= ADDS_FROM && now < deadline => {
                continue;
            }
            Ok(()) => return Ok(enquiry),
            Err(code) => code,
        };
        if code != ErrorCode::CoordinatorLoadInProgress || now >= deadline {
            return Err(code);
        }
        tracing::debug!(transactional_id = %*commit.transactional_id, "offsets wait for a coordinator");
        services.clock.sleep_until(now.plus(AGAIN_AFTER)).await;
    }
}

async fn ask(ctx: &RequestContext, commit: &Commit) -> Result<(), ErrorCode> {
    let partition = ctx.services.groups.runtime().partition_of(&commit.request.group_id);
    let topic = wire::topic_name(&Arc::from(OFFSETS_TOPIC));
    let adds = ctx.version >= ADDS_FROM;
    let writing = Writing {
        transactional_id: commit.transactional_id.clone(),
        producer_id: commit.producer.id,
        epoch: commit.producer.epoch,
        question: if adds { Question::Add } else { Question::Verify },
        partitions: BTreeMap::from([(topic.clone(), vec![partition])]),
    };
    let code = match ctx.services.verification.ask(writing).await {
        Ok(refused) => match refused.get(&(topic, partition)) {
            None => return Ok(()),
            Some(code) => *code,
        },
        Err(code) => code,
    };
    Err(match code {
        // Clients ask again after this one, without looking for another group coordinator.
        ErrorCode::NetworkException
        | ErrorCode::NotCoordinator
        | ErrorCode::CoordinatorNotAvailable => ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::ConcurrentTransactions if !adds => ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::TransactionAbortable if ctx.version < ABORTABLE_FROM => {
            ErrorCode::InvalidTxnState
        }
        code => code,
    })
}

fn write(
    ctx: &RequestContext,
    commit: Commit,
    enquiry: Option<&Enquiry>,
) -> Reply<TxnOffsetCommitResponse> {
    let Commit { producer, request, mut response, .. } = commit;
    let asked: Vec<Asked> = request.topics.iter().map(Asked::of).collect();
    let group_id = Arc::clone(&request.group_id);
    let input = |token| Input::CommitInTransaction(token, producer, request);
    let (groups, version) = (&ctx.services.groups, ctx.version);
    let answer = groups.submit_in_transaction(&group_id, ctx.now, (producer, enquiry), input);
    wire::coordinator_reply(answer, move |result| {
        match result {
            Ok(GroupReply::CommitOffsets(Ok(outcomes))) => response.add_outcomes(&outcomes),
            Ok(GroupReply::CommitOffsets(Err(error))) | Err(error) => {
                response.add_refusal(&asked, refusal(version, error.code()));
            }
            Ok(_) => response.add_refusal(&asked, ErrorCode::CoordinatorNotAvailable),
        }
        respond(response.into_message())
    })
}

fn refuse(version: i16, commit: Commit, code: ErrorCode) -> TxnOffsetCommitResponse {
    let mut response = commit.response;
    let asked: Vec<Asked> = commit.request.topics.iter().map(Asked::of).collect();
    response.add_refusal(&asked, refusal(version, code));
    respond(response.into_message())
}

/// A code as clients of this version understand it.
const fn refusal(version: i16, code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::CoordinatorLoadInProgress if version < LOADING_FROM => {
            ErrorCode::CoordinatorNotAvailable
        }
        code => code,
    }
}

fn respond(plain: OffsetCommitResponse) -> TxnOffsetCommitResponse {
    let topic_ids = plain.topics.iter().map(|topic| topic.topic_id).collect();
    let topics = plain.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| {
            TxnOffsetCommitResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(partition.error_code)
        });
        TxnOffsetCommitResponseTopic::default()
            .with_name(topic.name)
            .with_partitions(partitions.collect())
    });
    TxnOffsetCommitResponse { fields: Fields::default().with_topics(topics.collect()), topic_ids }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_producers_hear_nothing_of_a_coordinator_that_loads() {
        let loading = ErrorCode::CoordinatorLoadInProgress;
        let told = [0, 1, 2, 6].map(|version| refusal(version, loading));
        let none = ErrorCode::CoordinatorNotAvailable;
        assert_eq!(told, [none, none, loading, loading]);
        assert_eq!(refusal(0, ErrorCode::InvalidTxnState), ErrorCode::InvalidTxnState);
    }
}
