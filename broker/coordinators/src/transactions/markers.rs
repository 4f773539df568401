//! Tells the leaders of partitions how transactions ended (Kafka's `TransactionMarkerChannelManager`).
//!
//! Owns: which partition still has to hear of which end, and who is asked when. Never: decides an end, or
//! gives one up: a transaction is complete once every partition has its marker or is gone. A few requests
//! are under way to a broker at a time; what comes meanwhile goes with the next.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker as WireMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::protocol::StrBytes;
use ottla_broker_cluster::leaders::Leaders;
use ottla_broker_cluster::requests::{BrokerRequests, Unanswered};
use ottla_coordinator::shard::TransactionResult;
use ottla_coordinator::transaction::{
    EndVersion, Input, Letter, LetterId, MarkerLedger, MarkerOutcome, MarkersOrder, Order,
    Whereabouts,
};
use ottla_platform::clock::Clock;
use ottla_platform::stop::Stopping;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{
    WritableTxnMarker, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use ottla_protocol::model::{LeaderEpoch, MonoTime, ProducerId, TopicPartition};
use tokio::sync::mpsc;

use super::TransactionService;
use crate::runtime::Ordered;

/// The first version that says by which version of transactions an end was decided (KIP-1228).
const VERSION: i16 = 2;
/// For markers to be committed (Kafka's `request.timeout.ms`).
const ANSWERED_WITHIN: Duration = Duration::from_secs(30);
/// After a leader has moved, or did not answer.
const AGAIN_AFTER: Duration = Duration::from_millis(50);

type Told = (LetterId, Result<WriteTxnMarkersResponse, Unanswered>);

/// Carries out what the shards of transactions order.
#[derive(Debug)]
pub struct Markers {
    pub transactions: Arc<TransactionService>,
    pub leaders: Arc<Leaders>,
    pub requests: Arc<BrokerRequests>,
    pub clock: Clock,
}

impl Markers {
    /// Carries out the orders of all shards, until the broker stops.
    pub async fn run(self, mut stopping: Stopping) {
        let Some(mut orders) = self.transactions.take_orders() else { return };
        let mut ledger = MarkerLedger::default();
        let mut asked = FuturesUnordered::new();
        let mut again: Option<MonoTime> = None;
        loop {
            ledger.address(|partition| self.whereabouts(partition), self.clock.now().mono);
            for (id, letter) in ledger.letters() {
                let request = request(&letter);
                let requests = &self.requests;
                asked.push(async move {
                    let answer = requests.ask(id.node, VERSION, &request, ANSWERED_WITHIN);
                    (id, answer.await)
                });
            }
            self.complete(&mut ledger);
            self.transactions.markers_put_off.store(ledger.put_off(), Ordering::Relaxed);
            if again.is_none() && ledger.put_off() > 0 {
                again = Some(self.clock.now().mono.plus(AGAIN_AFTER));
            }
            let later = async {
                match again {
                    Some(at) => self.clock.sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = stopping.stopped() => return,
                Some(told) = asked.next() => on_answer(&mut ledger, told),
                order = orders.recv() => match order {
                    Some(order) => take(&mut ledger, order, &mut orders),
                    None => return,
                },
                () = later => {
                    again = None;
                    ledger.try_again();
                }
            }
        }
    }

    fn complete(&self, ledger: &mut MarkerLedger) {
        for (place, order) in ledger.completed() {
            let input = Input::MarkersWritten {
                transactional_id: order.transactional_id,
                producer: order.producer,
            };
            self.transactions.runtime().tell(place, self.clock.now(), input);
        }
    }

    fn whereabouts(&self, partition: &TopicPartition) -> Whereabouts {
        let image = self.leaders.image();
        let topic = image.topic(&partition.topic);
        let Some((id, state)) =
            topic.and_then(|of| Some((of.id, of.partition(partition.partition)?)))
        else {
            return Whereabouts::Gone;
        };
        match self.leaders.view(id, partition.partition, state).leader {
            Some(leader) => Whereabouts::LedBy(leader),
            None => Whereabouts::Leaderless,
        }
    }
}

/// Everything that has been ordered by now, so that it goes in one request.
fn take(
    ledger: &mut MarkerLedger,
    first: Ordered<Order>,
    orders: &mut mpsc::UnboundedReceiver<Ordered<Order>>,
) {
    let mut next = Some(first);
    while let Some(Ordered { partition, epoch, order: Order::WriteMarkers(order) }) = next {
        ledger.add((partition, epoch), order);
        next = orders.try_recv().ok();
    }
}

fn on_answer(ledger: &mut MarkerLedger, (letter, answer): Told) {
    match answer {
        Ok(response) => ledger.on_answer(letter, outcomes(&response)),
        Err(error) => {
            tracing::debug!(node = %letter.node, %error, "transaction markers are sent again");
            ledger.on_silence(letter);
        }
    }
}

fn request(letter: &Letter) -> WriteTxnMarkersRequest {
    let marker = |(coordinator, order): &(LeaderEpoch, MarkersOrder)| {
        let topics = order.partitions.iter().map(|(name, indexes)| {
            WritableTxnMarkerTopic::default()
                .with_name(TopicName(StrBytes::from_string(name.to_string())))
                .with_partition_indexes(indexes.iter().copied().collect())
        });
        let fields = WireMarker::default()
            .with_producer_id(order.producer.id.get().into())
            .with_producer_epoch(order.producer.epoch.get())
            .with_transaction_result(order.result == TransactionResult::Commit)
            .with_coordinator_epoch(coordinator.get())
            .with_topics(topics.collect());
        let transaction_version = if order.version == EndVersion::NewEpoch { 2 } else { 0 };
        WritableTxnMarker { fields, transaction_version }
    };
    let markers = letter.iter().map(marker).collect();
    WriteTxnMarkersRequest { markers, ..WriteTxnMarkersRequest::default() }
}

fn outcomes(
    response: &WriteTxnMarkersResponse,
) -> Vec<(ProducerId, TopicPartition, MarkerOutcome)> {
    let mut outcomes = Vec::new();
    for marker in &response.0.markers {
        for topic in &marker.topics {
            for partition in &topic.partitions {
                let name: &str = &topic.name.0;
                let of = TopicPartition::new(name, partition.partition_index);
                let outcome = match ErrorCode::from_code(partition.error_code) {
                    ErrorCode::None
                    | ErrorCode::InvalidProducerEpoch
                    | ErrorCode::ProducerFenced => MarkerOutcome::Settled,
                    ErrorCode::TransactionCoordinatorFenced => MarkerOutcome::Superseded,
                    _ => MarkerOutcome::Again,
                };
                outcomes.push((ProducerId(marker.producer_id.0), of, outcome));
            }
        }
    }
    outcomes
}
