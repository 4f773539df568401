//! Sends transaction markers to partition leaders (Kafka's `TransactionMarkerChannelManager`).
//!
//! Tracks which partitions still need a marker, and schedules the requests. It never decides or abandons an
//! outcome: a transaction completes once every partition has its marker or is deleted. A few requests per
//! broker are in flight at a time; markers that arrive meanwhile are batched into the next one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{TopicName, WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_broker_cluster::broker_client::{BrokerClient, BrokerRequestError};
use ottla_broker_cluster::controller_client::ControllerClient;
use ottla_broker_cluster::leaders::Leaders;
use ottla_coordinator::shard::TransactionResult;
use ottla_coordinator::transaction::{
    Action, EndVersion, Input, MarkerBatch, MarkerBatchId, MarkerDestination, MarkerOutcome,
    MarkerTracker, MarkersAction,
};
use ottla_platform::clock::Clock;
use ottla_platform::failures::{Subject, TaskReporter};
use ottla_platform::stop::StopSignal;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{LeaderEpoch, MonoTime, ProducerId, TopicPartition};
use tokio::sync::mpsc;

use super::TransactionService;
use super::marker_fence::SenderEpoch;
use crate::runtime::ShardAction;

/// The first version of WriteTxnMarkers that carries the transaction version (KIP-1228).
const VERSION: i16 = 2;
/// The timeout for markers to be committed (Kafka's `request.timeout.ms`).
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay before a retry after a leader has changed or did not respond.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

type BatchResult = (MarkerBatchId, Result<WriteTxnMarkersResponse, BrokerRequestError>);

/// Executes the actions of the transaction shards.
#[derive(Debug)]
pub struct MarkerSender {
    pub transactions: Arc<TransactionService>,
    pub leaders: Arc<Leaders>,
    pub commands: Arc<ControllerClient>,
    pub requests: Arc<BrokerClient>,
    pub clock: Clock,
}

impl MarkerSender {
    /// Sends the markers of all shards, until the broker stops.
    pub async fn run(self, failures: TaskReporter, mut stopping: StopSignal) {
        let Some(mut actions) = self.transactions.take_actions() else { return };
        let mut tracker = MarkerTracker::default();
        let mut in_flight = FuturesUnordered::new();
        let mut syncing = FuturesUnordered::new();
        let mut retry_at: Option<MonoTime> = None;
        let mut epoch = SenderEpoch::default();
        loop {
            let sync = tracker.route(|partition| self.destination(partition));
            if let Some(sync) = sync.filter(|_| syncing.is_empty()) {
                let commands = &self.commands;
                syncing.push(async move { commands.sync_metadata().await.map(|()| sync) });
            }
            for (id, batch) in tracker.take_batches() {
                let mut request = build_request(&batch);
                epoch.write(&mut request.unknown_tagged_fields);
                let requests = &self.requests;
                in_flight.push(async move {
                    let result = requests.send(id.node, VERSION, &request, REQUEST_TIMEOUT);
                    (id, result.await)
                });
            }
            self.complete(&mut tracker);
            self.transactions.markers_deferred.store(tracker.deferred(), Ordering::Relaxed);
            if in_flight.is_empty() && tracker.deferred() == 0 {
                failures.retain(|_| false);
            }
            if retry_at.is_none() && tracker.deferred() > 0 {
                retry_at = Some(self.clock.now().mono.plus(RETRY_BACKOFF));
            }
            let retry = async {
                match retry_at {
                    Some(at) => self.clock.sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = stopping.stopped() => return,
                Some(finished) = in_flight.next() => {
                    epoch = next_epoch(epoch, &finished);
                    on_response(&mut tracker, &failures, finished);
                }
                Some(synced) = syncing.next() => match synced {
                    Ok(sync) => tracker.on_metadata_synced(sync),
                    Err(code) => {
                        tracing::warn!(%code, "cannot sync metadata for transaction markers");
                    }
                },
                action = actions.recv() => match action {
                    Some(action) => drain_actions(&mut tracker, action, &mut actions),
                    None => return,
                },
                () = retry => {
                    retry_at = None;
                    tracker.retry_deferred();
                }
            }
        }
    }

    fn complete(&self, tracker: &mut MarkerTracker) {
        for (load, action) in tracker.take_completed() {
            let input = Input::MarkersWritten {
                transactional_id: action.transactional_id,
                producer: action.producer,
            };
            self.transactions.runtime().notify(load, self.clock.now(), input);
        }
    }

    fn destination(&self, partition: &TopicPartition) -> MarkerDestination {
        let image = self.leaders.image();
        let topic = image.topic(&partition.topic);
        let Some((id, state)) =
            topic.and_then(|entry| Some((entry.id, entry.partition(partition.partition)?)))
        else {
            return MarkerDestination::Missing;
        };
        match self.leaders.view(id, partition.partition, state).leader {
            Some(leader) => MarkerDestination::LedBy(leader),
            None => MarkerDestination::Leaderless,
        }
    }
}

/// Takes all queued actions, so that their markers share one request.
fn drain_actions(
    tracker: &mut MarkerTracker,
    first: ShardAction<Action>,
    actions: &mut mpsc::UnboundedReceiver<ShardAction<Action>>,
) {
    let mut next = Some(first);
    while let Some(ShardAction { load, epoch, action: Action::WriteMarkers(action) }) = next {
        tracker.add(load, epoch, action);
        next = actions.try_recv().ok();
    }
}

/// A request without a response may still arrive, so its retry must fence it.
fn next_epoch(epoch: SenderEpoch, (_, result): &BatchResult) -> SenderEpoch {
    match result {
        Ok(response) => {
            epoch.max(SenderEpoch::read(&response.unknown_tagged_fields).unwrap_or(epoch))
        }
        Err(_) => SenderEpoch(epoch.0 + 1),
    }
}

fn on_response(tracker: &mut MarkerTracker, failures: &TaskReporter, (batch, result): BatchResult) {
    if result.is_err() || failures.has_failures() {
        failures.record(&Subject::Other(format!("broker {}", batch.node)), &result);
    }
    match result {
        Ok(response) => tracker.on_response(batch, outcomes(&response)),
        Err(error) => {
            tracing::debug!(node = %batch.node, %error, "cannot send transaction markers; retrying");
            tracker.on_failure(batch);
        }
    }
}

fn build_request(batch: &MarkerBatch) -> WriteTxnMarkersRequest {
    let marker = |(coordinator, action): &(LeaderEpoch, MarkersAction)| {
        let topics = action.partitions.iter().map(|(name, indexes)| {
            WritableTxnMarkerTopic::default()
                .with_name(TopicName(StrBytes::from_string(name.to_string())))
                .with_partition_indexes(indexes.iter().copied().collect())
        });
        let transaction_version = if action.version == EndVersion::NewEpoch { 2 } else { 0 };
        WritableTxnMarker::default()
            .with_producer_id(action.producer.id.get().into())
            .with_producer_epoch(action.producer.epoch.get())
            .with_transaction_result(action.result == TransactionResult::Commit)
            .with_coordinator_epoch(coordinator.get())
            .with_topics(topics.collect())
            .with_transaction_version(transaction_version)
    };
    let markers = batch.iter().map(marker).collect();
    WriteTxnMarkersRequest::default().with_markers(markers)
}

fn outcomes(
    response: &WriteTxnMarkersResponse,
) -> Vec<(ProducerId, TopicPartition, MarkerOutcome)> {
    let mut outcomes = Vec::new();
    for marker in &response.markers {
        for topic in &marker.topics {
            for partition in &topic.partitions {
                let name: &str = &topic.name.0;
                let key = TopicPartition::new(name, partition.partition_index);
                let outcome = match ErrorCode::from_code(partition.error_code) {
                    ErrorCode::None
                    | ErrorCode::InvalidProducerEpoch
                    | ErrorCode::ProducerFenced => MarkerOutcome::Done,
                    ErrorCode::TransactionCoordinatorFenced => MarkerOutcome::CoordinatorFenced,
                    _ => MarkerOutcome::Retry,
                };
                outcomes.push((ProducerId(marker.producer_id.0), key, outcome));
            }
        }
    }
    outcomes
}
