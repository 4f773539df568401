//! WriteTxnMarkers (key 27), versions 1-2.
//!
//! Behaviour: ends transactions on partitions that this broker leads by writing a control batch to each, and
//! responds once these are committed. A repeated marker is written again and has no further effect. From v2
//! on a marker states whether its epoch is above its transaction's, and then cannot end a later transaction
//! (KIP-1228). On `__consumer_offsets` the group coordinator writes the marker and makes the offsets visible.
//! Transaction coordinators send this request, and operators through `kafka-transactions abort`.
//! Differences from Apache Kafka: a coordinator's request that its retry has overtaken is refused.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{
    ProducerId as WireProducerId, TopicName, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use ottla_coordinator::shard::{CoordinatorError, Producer, TransactionMarker, TransactionResult};
use ottla_planted_bugs::PlantedBug;
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::model::{ProducerEpoch, ProducerId};
use ottla_protocol::records::{BatchHeader, ControlType, EndTxnMarker, HEADER};
use ottla_replication::partition::{AckLevel, Outcome, Partition, Submission, SubmittedBatch};
use ottla_replication::wait::{Countdown, Waiting};
use ottla_storage::{AppendOrigin, LeaderBatch};

use super::handler::{ApiHandler, Reply, RequestContext};
use crate::coordinators::groups::OFFSETS_TOPIC;
use crate::coordinators::runtime::ReplyHandle;
use crate::coordinators::transactions::marker_fence::SenderEpoch;

/// The timeout for committing all markers (Kafka's `request.timeout.ms`).
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);
/// From this `transaction.version` on each transaction has an epoch of its own.
const EPOCH_BUMP_FROM: i8 = 2;

#[derive(Debug)]
pub(crate) struct WriteTxnMarkers;

/// A marker that is being written to one partition.
struct PendingMarker {
    producer_id: WireProducerId,
    topic: TopicName,
    index: i32,
    sent: Result<MarkerWrite, ErrorCode>,
}

enum MarkerWrite {
    Log(Arc<Submission>),
    /// The group coordinator writes the marker.
    GroupCoordinator(ReplyHandle<()>),
}

impl ApiHandler for WriteTxnMarkers {
    type Request = WriteTxnMarkersRequest;
    const NAME: &'static str = "WriteTxnMarkers";
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=2;

    fn handle(
        ctx: &RequestContext,
        request: WriteTxnMarkersRequest,
    ) -> Reply<WriteTxnMarkersResponse> {
        let wait = Countdown::held();
        let mut writes = Vec::new();
        let fence = &ctx.services.transactions.marker_fence;
        let sender = ctx.from_broker.zip(SenderEpoch::read(&request.unknown_tagged_fields));
        for marker in &request.markers {
            if ctx.from_broker.is_none() {
                let id = marker.producer_id.0;
                let peer = ctx.connection.peer;
                tracing::info!(producer_id = id, client = %peer, "a client is ending a transaction manually");
            }
            let producer = ProducerId(marker.producer_id.0);
            let admission = sender.map(|(node, epoch)| fence.admit(node, epoch, producer));
            for topic in &marker.topics {
                writes.extend(topic.partition_indexes.iter().map(|index| PendingMarker {
                    producer_id: marker.producer_id,
                    topic: topic.name.clone(),
                    index: *index,
                    sent: match &admission {
                        // Coordinators retry this error.
                        Some(None) => Err(ErrorCode::NotLeaderOrFollower),
                        _ => write(ctx, marker, &topic.name, *index, &wait),
                    },
                }));
            }
        }
        wait.done();
        let services = Arc::clone(&ctx.services);
        let deadline = ctx.now.mono.plus(COMMIT_TIMEOUT);
        Reply::staged(async move {
            tokio::select! {
                biased;
                () = Waiting(wait) => {}
                () = services.clock.sleep_until(deadline) => {
                    let cause = "the replicas did not store a transaction marker in time";
                    services.log_failure(&Self::NAME, ErrorCode::RequestTimedOut, cause);
                }
            }
            let mut response = respond(writes).await;
            if let Some((node, _)) = sender {
                let highest = services.transactions.marker_fence.highest(node);
                highest.write(&mut response.unknown_tagged_fields);
            }
            response
        })
    }
}

fn write(
    ctx: &RequestContext,
    marker: &WritableTxnMarker,
    topic: &str,
    index: i32,
    wait: &Arc<Countdown>,
) -> Result<MarkerWrite, ErrorCode> {
    let unknown = ErrorCode::UnknownTopicOrPartition;
    let entry = ctx.services.topics.by_name(topic).ok_or(unknown)?;
    let partition: Arc<Partition> = entry.partition(index).map_err(|_| unknown)?;
    if !partition.is_leader() || partition.is_suspended() {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    if entry.is_read_only(index) {
        // The transaction wrote nothing here, and its coordinator would retry forever.
        let is_coordinator = ctx.from_broker.is_some();
        return Err(if is_coordinator { ErrorCode::None } else { ErrorCode::PolicyViolation });
    }
    let coordinator_epoch = marker.coordinator_epoch;
    let id = ProducerId(marker.producer_id.0);
    let epoch = ProducerEpoch(marker.producer_epoch);
    let bumps_epoch = marker.transaction_version >= EPOCH_BUMP_FROM;
    if topic == OFFSETS_TOPIC {
        let committed = marker.transaction_result;
        let result = if committed { TransactionResult::Commit } else { TransactionResult::Abort };
        let producer = Producer { id, epoch };
        let marker = TransactionMarker { producer, coordinator_epoch, result };
        let groups = ctx.services.groups.runtime();
        let ended = groups.end_transaction(index, ctx.now, (marker, bumps_epoch));
        return ended.map(MarkerWrite::GroupCoordinator).map_err(map_group_error);
    }
    let kind = if marker.transaction_result { ControlType::Commit } else { ControlType::Abort };
    let control = EndTxnMarker { kind, coordinator_epoch };
    let bytes = control.batch(id, epoch, ctx.now.wall).map_err(|error| {
        tracing::error!(%error, "cannot build a transaction marker");
        ErrorCode::UnknownServerError
    })?;
    let header = BatchHeader::parse(&bytes).map_err(|_| ErrorCode::UnknownServerError)?;
    let frame_bytes = bytes.len();
    let batch = LeaderBatch { header, payload: bytes.slice(HEADER..) };
    let origin =
        if bumps_epoch { AppendOrigin::BumpedEpochMarker } else { AppendOrigin::Coordinator };
    let batch = SubmittedBatch { batch, origin, frame_bytes };
    let early = PlantedBug::EarlyMarker.is_active();
    let until = if early { AckLevel::Appended } else { AckLevel::Committed };
    Ok(MarkerWrite::Log(partition.submit(batch, ctx.now, until, Some(wait))))
}

/// Maps a group coordinator error to a partition error, the only kind that transaction coordinators handle.
fn map_group_error(error: CoordinatorError) -> ErrorCode {
    match error {
        CoordinatorError::NotCoordinator
        | CoordinatorError::NotAvailable
        | CoordinatorError::Loading
        | CoordinatorError::MemoryFull
        | CoordinatorError::TransactionEnded => ErrorCode::NotLeaderOrFollower,
        CoordinatorError::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        CoordinatorError::CoordinatorFenced => ErrorCode::TransactionCoordinatorFenced,
        CoordinatorError::RecordTooLarge => ErrorCode::UnknownServerError,
    }
}

/// The result of a marker write. Coordinators retry every error except a fenced epoch.
async fn await_result(sent: Result<MarkerWrite, ErrorCode>) -> ErrorCode {
    let submission = match sent {
        Ok(MarkerWrite::Log(submission)) => submission,
        Ok(MarkerWrite::GroupCoordinator(reply)) => {
            return reply.wait().await.map_or_else(map_group_error, |()| ErrorCode::None);
        }
        Err(code) => return code,
    };
    match submission.outcome() {
        Outcome::Committed(_) => ErrorCode::None,
        Outcome::Appended(_) if submission.ack_level() == AckLevel::Appended => ErrorCode::None,
        Outcome::Pending | Outcome::Appended(_) => ErrorCode::RequestTimedOut,
        Outcome::Rejected(error) => error.code(),
        Outcome::NotLeader | Outcome::Unknown(_) => ErrorCode::NotLeaderOrFollower,
    }
}

/// Groups the results by producer and topic, in request order.
async fn respond(writes: Vec<PendingMarker>) -> WriteTxnMarkersResponse {
    let mut markers: Vec<WritableTxnMarkerResult> = Vec::new();
    for pending in writes {
        let result = WritableTxnMarkerPartitionResult::default()
            .with_partition_index(pending.index)
            .with_error_code(await_result(pending.sent).await.code());
        let known = markers.iter().position(|marker| marker.producer_id == pending.producer_id);
        let at = known.unwrap_or_else(|| {
            let marker = WritableTxnMarkerResult::default().with_producer_id(pending.producer_id);
            markers.push(marker);
            markers.len() - 1
        });
        let topics = &mut markers[at].topics;
        match topics.iter_mut().find(|topic| topic.name == pending.topic) {
            Some(topic) => topic.partitions.push(result),
            None => topics.push(
                WritableTxnMarkerTopicResult::default()
                    .with_name(pending.topic)
                    .with_partitions(vec![result]),
            ),
        }
    }
    WriteTxnMarkersResponse::default().with_markers(markers)
}
