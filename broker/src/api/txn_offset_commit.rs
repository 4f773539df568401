//! TxnOffsetCommit (key 28), versions 0-6.
//!
//! Behaviour: see `coordinator::group`. Offsets take effect when their transaction commits. The transaction
//! coordinator first verifies that the group's partition is in the transaction. From v5 on that call adds the
//! partition (KIP-890); older clients use AddOffsetsToTxn. From v3 on the consumer's membership is checked
//! (KIP-447). From v6 on topics are identified by id (KIP-1319).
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
    OffsetCommitResponse, TransactionalId, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use ottla_coordinator::group::{Input, MissingGroup, OffsetCommitRequest, Reply as GroupReply};
use ottla_coordinator::shard::Producer;
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::model::{ProducerEpoch, ProducerId};
use ottla_storage::VerificationMode;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::offset_commit::{CommitResults, RequestedTopic, filter_existing};
use super::wire;
use crate::coordinators::groups::OFFSETS_TOPIC;
use crate::coordinators::runtime::VerificationTicket;
use crate::coordinators::transactions::verification::TransactionalWrite;

/// Producers before Kafka 2.0 treat COORDINATOR_LOAD_IN_PROGRESS as fatal (KAFKA-7296).
const LOADING_FROM: i16 = 2;
const ABORTABLE_FROM: i16 = 4;
const ADDS_FROM: i16 = 5;
const IDS_FROM: i16 = 6;

/// The delay before retrying an unavailable coordinator.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct TxnOffsetCommit;

/// The offsets to commit, and the errors for the other partitions.
struct Commit {
    transactional_id: TransactionalId,
    producer: Producer,
    request: OffsetCommitRequest,
    response: CommitResults,
}

impl ApiHandler for TxnOffsetCommit {
    type Request = TxnOffsetCommitRequest;
    const NAME: &'static str = "TxnOffsetCommit";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=6;

    fn handle(
        ctx: &RequestContext,
        request: TxnOffsetCommitRequest,
    ) -> Reply<TxnOffsetCommitResponse> {
        let commit = parse_request(ctx, request);
        if commit.request.topics.is_empty() {
            return Reply::message(respond(commit.response.into_message()));
        }
        if commit.request.group_id.is_empty() {
            return Reply::message(error_response(ctx.version, commit, ErrorCode::InvalidGroupId));
        }
        let config = ctx.services.configuration();
        // From `ADDS_FROM` on the verification adds the partition, so the setting cannot disable it.
        if ctx.version < ADDS_FROM && !config.broker.transactions.partition_verification {
            return write(ctx, commit, None);
        }
        let ctx = ctx.clone();
        Reply::Held(Box::pin(async move {
            match verify(&ctx, &commit).await {
                Ok(guard) => {
                    let ctx = RequestContext { now: ctx.services.clock.now(), ..ctx };
                    write(&ctx, commit, Some(&guard))
                }
                Err(code) => Reply::message(error_response(ctx.version, commit, code)),
            }
        }))
    }
}

fn parse_request(ctx: &RequestContext, request: TxnOffsetCommitRequest) -> Commit {
    let mut response = CommitResults::new(ctx.version >= IDS_FROM);
    let topics = request
        .topics
        .into_iter()
        .filter_map(|topic| filter_existing(ctx, &convert_topic(topic), &mut response))
        .collect();
    let epoch = ProducerEpoch(request.producer_epoch);
    let offsets = OffsetCommitRequest {
        group_id: wire::shared(&request.group_id.0),
        member_id: wire::shared(&request.member_id),
        instance_id: request.group_instance_id.as_ref().map(wire::shared),
        generation: request.generation_id_or_member_epoch,
        retention_ms: None,
        missing_group: match ctx.version {
            IDS_FROM.. => MissingGroup::GroupIdNotFound,
            _ => MissingGroup::IllegalGeneration,
        },
        topics,
    };
    Commit {
        transactional_id: request.transactional_id,
        producer: Producer { id: ProducerId(request.producer_id.0), epoch },
        request: offsets,
        response,
    }
}

/// Converts a topic to the OffsetCommit format.
fn convert_topic(topic: TxnOffsetCommitRequestTopic) -> OffsetCommitRequestTopic {
    let partitions = topic.partitions.into_iter().map(|partition| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(partition.partition_index)
            .with_committed_offset(partition.committed_offset)
            .with_committed_leader_epoch(partition.committed_leader_epoch)
            .with_committed_metadata(partition.committed_metadata)
    });
    OffsetCommitRequestTopic::default()
        .with_name(topic.name)
        .with_topic_id(topic.topic_id)
        .with_partitions(partitions.collect())
}

/// Verifies the group's partition with the transaction coordinator. Retries while that coordinator moves,
/// because clients give up after a few errors.
async fn verify(ctx: &RequestContext, commit: &Commit) -> Result<VerificationTicket, ErrorCode> {
    let services = &ctx.services;
    let timeout = services.configuration().broker.offsets.commit_timeout;
    let deadline = services.clock.now().mono.plus(timeout);
    loop {
        // Each attempt needs a new guard: a marker that an earlier attempt waited for has invalidated the old
        // one.
        let guard =
            services.groups.begin_verification(&commit.request.group_id, commit.producer.id);
        let guard = guard.map_err(|error| error.code())?;
        let result = verify_once(ctx, commit).await;
        let now = services.clock.now().mono;
        let code = match result {
            // The verification waited for the previous transaction's marker. The epoch distinguishes the two
            // transactions.
            Ok(()) if guard.is_invalidated() && ctx.version >= ADDS_FROM && now < deadline => {
                continue;
            }
            Ok(()) => return Ok(guard),
            Err(code) => code,
        };
        if code != ErrorCode::CoordinatorLoadInProgress || now >= deadline {
            return Err(code);
        }
        tracing::debug!(transactional_id = %*commit.transactional_id, "an offset commit waits for the transaction coordinator");
        services.clock.sleep_until(now.plus(RETRY_BACKOFF)).await;
    }
}

async fn verify_once(ctx: &RequestContext, commit: &Commit) -> Result<(), ErrorCode> {
    let partition = ctx.services.groups.runtime().partition_of(&commit.request.group_id);
    let topic = wire::topic_name(&Arc::from(OFFSETS_TOPIC));
    let adds = ctx.version >= ADDS_FROM;
    let request = TransactionalWrite {
        transactional_id: commit.transactional_id.clone(),
        producer_id: commit.producer.id,
        epoch: commit.producer.epoch,
        mode: if adds { VerificationMode::Add } else { VerificationMode::Verify },
        partitions: BTreeMap::from([(topic.clone(), vec![partition])]),
    };
    let code = match ctx.services.verification.verify(request).await {
        Ok(errors) => match errors.get(&(topic, partition)) {
            None => return Ok(()),
            Some(code) => *code,
        },
        Err(code) => code,
    };
    Err(match code {
        // Clients retry after this error without looking for another group coordinator.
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
    guard: Option<&VerificationTicket>,
) -> Reply<TxnOffsetCommitResponse> {
    let Commit { producer, request, mut response, .. } = commit;
    let requested: Vec<RequestedTopic> = request.topics.iter().map(RequestedTopic::new).collect();
    let group_id = Arc::clone(&request.group_id);
    let input = |token| Input::CommitInTransaction(token, producer, request);
    let (groups, version) = (&ctx.services.groups, ctx.version);
    let pending = groups.submit_in_transaction(&group_id, ctx.now, (producer, guard), input);
    wire::coordinator_reply(pending, move |result| {
        match result {
            Ok(GroupReply::CommitOffsets(Ok(outcomes))) => response.add_outcomes(&outcomes),
            Ok(GroupReply::CommitOffsets(Err(error))) | Err(error) => {
                response.add_error(&requested, code_for_version(version, error.code()));
            }
            Ok(_) => response.add_error(&requested, ErrorCode::CoordinatorNotAvailable),
        }
        respond(response.into_message())
    })
}

fn error_response(version: i16, commit: Commit, code: ErrorCode) -> TxnOffsetCommitResponse {
    let mut response = commit.response;
    let requested: Vec<RequestedTopic> =
        commit.request.topics.iter().map(RequestedTopic::new).collect();
    response.add_error(&requested, code_for_version(version, code));
    respond(response.into_message())
}

/// Maps an error code to one that clients of this version understand.
const fn code_for_version(version: i16, code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::CoordinatorLoadInProgress if version < LOADING_FROM => {
            ErrorCode::CoordinatorNotAvailable
        }
        code => code,
    }
}

fn respond(plain: OffsetCommitResponse) -> TxnOffsetCommitResponse {
    let topics = plain.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| {
            TxnOffsetCommitResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(partition.error_code)
        });
        TxnOffsetCommitResponseTopic::default()
            .with_name(topic.name)
            .with_topic_id(topic.topic_id)
            .with_partitions(partitions.collect())
    });
    TxnOffsetCommitResponse::default().with_topics(topics.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_producers_never_get_coordinator_load_in_progress() {
        let loading = ErrorCode::CoordinatorLoadInProgress;
        let codes = [0, 1, 2, 6].map(|version| code_for_version(version, loading));
        let none = ErrorCode::CoordinatorNotAvailable;
        assert_eq!(codes, [none, none, loading, loading]);
        assert_eq!(code_for_version(0, ErrorCode::InvalidTxnState), ErrorCode::InvalidTxnState);
    }
}
