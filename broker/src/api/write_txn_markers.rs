//! WriteTxnMarkers (key 27), versions 1-2.
//!
//! Behaviour: ends transactions on partitions that this broker leads, with a control batch each, and answers
//! once these are committed. One that comes again is written again: it ends nothing more. From v2 on a marker
//! says whether its epoch is above its transaction's, and then ends no later one (KIP-1228).
//! On partitions of `__consumer_offsets` the group coordinator ends them, and shows the offsets.
//! It is asked by coordinators of transactions, and by people through `kafka-transactions abort`.
//! Differences from Apache Kafka: none intended.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{
    ProducerId as WireProducerId, TopicName, WriteTxnMarkersResponse as Fields,
};
use ottla_coordinator::shard::{Producer, TransactionMarker, TransactionResult, Unserved};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{
    WritableTxnMarker, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use ottla_protocol::model::{ProducerEpoch, ProducerId};
use ottla_protocol::records::{BatchHeader, ControlType, EndTxnMarker, HEADER};
use ottla_replication::partition::{Outcome, Partition, Submission, SubmittedBatch, Until};
use ottla_replication::wait::{Countdown, Waiting};
use ottla_storage::known_bugs::KnownBug;
use ottla_storage::{AppendOrigin, LeaderBatch};

use super::error::KafkaError;
use super::handler::{ApiHandler, Reply, RequestContext};
use crate::coordinators::groups::OFFSETS_TOPIC;
use crate::coordinators::runtime::Answer;

/// For the commit of all markers (Kafka's `request.timeout.ms`).
const COMMITTED_WITHIN: Duration = Duration::from_secs(30);
/// From this `transaction.version` on each transaction has an epoch of its own.
const OWN_EPOCHS_FROM: i8 = 2;

#[derive(Debug)]
pub(crate) struct WriteTxnMarkers;

/// A marker on its way into one partition.
struct Marking {
    producer_id: WireProducerId,
    topic: TopicName,
    index: i32,
    sent: Result<Sent, ErrorCode>,
}

enum Sent {
    ToLog(Arc<Submission>),
    /// To the group coordinator.
    ToGroups(Answer<()>),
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
        let mut markings = Vec::new();
        for marker in &request.markers {
            if ctx.broker.is_none() {
                let (id, peer) = (marker.fields.producer_id.0, ctx.connection.peer);
                tracing::info!(producer_id = id, client = %peer, "a client ends a transaction by hand");
            }
            for topic in &marker.fields.topics {
                markings.extend(topic.partition_indexes.iter().map(|index| Marking {
                    producer_id: marker.fields.producer_id,
                    topic: topic.name.clone(),
                    index: *index,
                    sent: write(ctx, marker, &topic.name, *index, &wait),
                }));
            }
        }
        wait.done();
        let clock = Arc::clone(&ctx.services.clock);
        let deadline = ctx.now.mono.plus(COMMITTED_WITHIN);
        Reply::staged(async move {
            tokio::select! {
                biased;
                () = Waiting(wait) => {}
                () = clock.sleep_until(deadline) => {}
            }
            respond(markings).await
        })
    }
}

fn write(
    ctx: &RequestContext,
    marker: &WritableTxnMarker,
    topic: &str,
    index: i32,
    wait: &Arc<Countdown>,
) -> Result<Sent, ErrorCode> {
    let unknown = ErrorCode::UnknownTopicOrPartition;
    let entry = ctx.services.topics.by_name(topic).ok_or(unknown)?;
    let partition: Arc<Partition> = entry.partition(index).map_err(|_| unknown)?;
    if !partition.is_leader() || partition.is_suspended() {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    let fields = &marker.fields;
    let coordinator_epoch = fields.coordinator_epoch;
    let (id, epoch) = (ProducerId(fields.producer_id.0), ProducerEpoch(fields.producer_epoch));
    let has_own_epoch = marker.transaction_version >= OWN_EPOCHS_FROM;
    if topic == OFFSETS_TOPIC {
        let committed = fields.transaction_result;
        let result = if committed { TransactionResult::Commit } else { TransactionResult::Abort };
        let producer = Producer { id, epoch };
        let marker = TransactionMarker { producer, coordinator_epoch, result };
        let groups = ctx.services.groups.runtime();
        let ended = groups.end_transaction(index, ctx.now, (marker, has_own_epoch));
        return ended.map(Sent::ToGroups).map_err(of_groups);
    }
    let kind = if fields.transaction_result { ControlType::Commit } else { ControlType::Abort };
    let marker_of = EndTxnMarker { kind, coordinator_epoch };
    let bytes = marker_of.batch(id, epoch, ctx.now.wall).map_err(|error| {
        tracing::error!(%error, "a marker cannot be made");
        ErrorCode::UnknownServerError
    })?;
    let header = BatchHeader::parse(&bytes).map_err(|_| ErrorCode::UnknownServerError)?;
    let frame_bytes = bytes.len();
    let batch = LeaderBatch { header, payload: bytes.slice(HEADER..) };
    let origin = if has_own_epoch { AppendOrigin::MarkerAbove } else { AppendOrigin::Coordinator };
    let batch = SubmittedBatch { batch, origin, frame_bytes };
    let early = KnownBug::EarlyMarker.is_back();
    let until = if early { Until::Appended } else { Until::Committed };
    Ok(Sent::ToLog(partition.submit(batch, ctx.now, until, Some(wait))))
}

/// Coordinators of transactions know the codes of partitions, and not those of groups.
fn of_groups(error: Unserved) -> ErrorCode {
    match error {
        Unserved::NotCoordinator
        | Unserved::NotAvailable
        | Unserved::Loading
        | Unserved::TransactionEnded => ErrorCode::NotLeaderOrFollower,
        Unserved::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        Unserved::CoordinatorFenced => ErrorCode::TransactionCoordinatorFenced,
        Unserved::RecordTooLarge => ErrorCode::UnknownServerError,
    }
}

/// What became of a marker. All but a fenced epoch is tried again by coordinators.
async fn code(sent: Result<Sent, ErrorCode>) -> ErrorCode {
    let submission = match sent {
        Ok(Sent::ToLog(submission)) => submission,
        Ok(Sent::ToGroups(answer)) => {
            return answer.wait().await.map_or_else(of_groups, |()| ErrorCode::None);
        }
        Err(code) => return code,
    };
    match submission.outcome() {
        Outcome::Committed(_) => ErrorCode::None,
        Outcome::Appended(_) if submission.until() == Until::Appended => ErrorCode::None,
        Outcome::Pending | Outcome::Appended(_) => ErrorCode::RequestTimedOut,
        Outcome::Refused(error) => error.code(),
        Outcome::NotLeader | Outcome::Unknown(_) => ErrorCode::NotLeaderOrFollower,
    }
}

/// By producer and topic, in the request's order.
async fn respond(markings: Vec<Marking>) -> WriteTxnMarkersResponse {
    let mut markers: Vec<WritableTxnMarkerResult> = Vec::new();
    for marking in markings {
        let result = WritableTxnMarkerPartitionResult::default()
            .with_partition_index(marking.index)
            .with_error_code(code(marking.sent).await.code());
        let known = markers.iter().position(|of| of.producer_id == marking.producer_id);
        let at = known.unwrap_or_else(|| {
            let of = WritableTxnMarkerResult::default().with_producer_id(marking.producer_id);
            markers.push(of);
            markers.len() - 1
        });
        let topics = &mut markers[at].topics;
        match topics.iter_mut().find(|topic| topic.name == marking.topic) {
            Some(topic) => topic.partitions.push(result),
            None => topics.push(
                WritableTxnMarkerTopicResult::default()
                    .with_name(marking.topic)
                    .with_partitions(vec![result]),
            ),
        }
    }
    WriteTxnMarkersResponse(Fields::default().with_markers(markers))
}
