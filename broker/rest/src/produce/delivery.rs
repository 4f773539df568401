//! Sends each partition's batches to its leader in order, with `acks=all`, and retries until the deadline.
//!
//! A leader may have appended a batch that it reports as failed, so a retry can duplicate records.
//! Invariant: a partition has one batch in flight, and none is sent after one has failed for good.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{ApiKey, ProduceRequest};
use ottla_client::text;
use ottla_protocol::model::Uuid;

use super::batches::{CommittedBatch, PartitionQueue};
use crate::error::RestError;
use crate::host::Usage;
use crate::kafka::{self, IfMissing, Kafka};

const ACKS_ALL: i16 = -1;
/// A request has more only if it is one batch. Heartbeats wait behind it on the link to another broker.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// The leader's own timeout ends this much earlier, so that its reason arrives in time.
const RESPONSE_TIME: Duration = Duration::from_millis(500);

type Queues<'a> = Vec<&'a mut PartitionQueue>;

#[derive(Clone, Copy)]
struct Delivery<'a> {
    kafka: Kafka<'a>,
    topic: &'a str,
    topic_id: Uuid,
}

/// Afterwards each queue has either no unsent batch, or a failure.
pub(super) async fn deliver(
    kafka: Kafka<'_>,
    name: &str,
    topic: &MetadataResponseTopic,
    queues: &mut [PartitionQueue],
) {
    let delivery = Delivery { kafka, topic: name, topic_id: topic.topic_id };
    // Each leader's partitions are retried by themselves, so that one dead broker holds up no other.
    let groups = by_leader(topic, queues.iter_mut().collect()).into_values();
    join_all(groups.map(|queues| delivery.retry(topic, queues))).await;
}

/// A partition without a leader is under `None`, and has that as its failure.
fn by_leader<'a>(
    topic: &MetadataResponseTopic,
    queues: Queues<'a>,
) -> BTreeMap<Option<i32>, Queues<'a>> {
    let mut groups = BTreeMap::<_, Queues<'a>>::new();
    for queue in queues {
        let leader = kafka::leader(topic, queue.partition);
        // An earlier failure stays, because its batch may have been appended.
        let earlier = queue.failure.take();
        queue.failure = leader.as_ref().err().map(|error| earlier.unwrap_or_else(|| error.clone()));
        groups.entry(leader.ok()).or_default().push(queue);
    }
    groups
}

impl Delivery<'_> {
    async fn retry(self, topic: &MetadataResponseTopic, mut queues: Queues<'_>) {
        let mut backoff = Kafka::backoff();
        let mut refreshed = None;
        loop {
            let borrowed = queues.iter_mut().map(|queue| &mut **queue).collect();
            let groups = by_leader(refreshed.as_ref().unwrap_or(topic), borrowed).into_iter();
            join_all(groups.filter_map(|(leader, queues)| Some(self.send_all(leader?, queues))))
                .await;
            queues.retain(|queue| queue.failure.as_ref().is_some_and(RestError::is_retriable));
            if queues.is_empty() || !self.kafka.pause(&mut backoff).await {
                return;
            }
            match self.kafka.topic(self.topic, IfMissing::Fail).await {
                Ok(topic) => refreshed = Some(topic),
                Err(error) if error.is_retriable() => {}
                Err(error) => {
                    return queues.iter_mut().for_each(|queue| queue.failure = Some(error.clone()));
                }
            }
        }
    }

    /// Sends to one leader until each queue is empty or has failed.
    async fn send_all(self, leader: i32, mut queues: Queues<'_>) {
        loop {
            queues.retain(|queue| queue.failure.is_none() && !queue.unsent.is_empty());
            let mut bytes = 0;
            let mut data = Vec::new();
            for (partition, batch) in
                queues.iter().filter_map(|queue| Some((queue.partition, queue.unsent.front()?)))
            {
                bytes += batch.bytes.len();
                if bytes > REQUEST_BYTES_MAX && !data.is_empty() {
                    break;
                }
                data.push(
                    PartitionProduceData::default()
                        .with_index(partition)
                        .with_records(Some(batch.bytes.clone())),
                );
            }
            if data.is_empty() {
                return;
            }
            let sent = data.len();
            let responses = match self.send(leader, data).await {
                Ok(responses) => responses,
                Err(error) => {
                    return queues.iter_mut().for_each(|queue| queue.failure = Some(error.clone()));
                }
            };
            for queue in &mut queues[..sent] {
                queue.failure = self.record(queue, responses.get(&queue.partition)).err();
            }
        }
    }

    async fn send(
        self,
        leader: i32,
        data: Vec<PartitionProduceData>,
    ) -> Result<BTreeMap<i32, PartitionProduceResponse>, RestError> {
        // One attempt may take all the time. A retry after a timeout would add a second copy.
        let timeout = self.kafka.time_left().saturating_sub(RESPONSE_TIME);
        let topic = TopicProduceData::default()
            .with_name(text(self.topic).into())
            .with_partition_data(data);
        let request = ProduceRequest::default()
            .with_acks(ACKS_ALL)
            .with_timeout_ms(timeout.as_millis() as i32)
            .with_topic_data(vec![topic]);
        let topics = self.kafka.call(Some(leader), request).await?.responses;
        let partitions = topics.into_iter().flat_map(|topic| topic.partition_responses);
        Ok(partitions.map(|response| (response.index, response)).collect())
    }

    /// Moves the queue's first batch to the committed ones, if the response says so.
    fn record(
        self,
        queue: &mut PartitionQueue,
        response: Option<&PartitionProduceResponse>,
    ) -> Result<(), RestError> {
        let response =
            response.ok_or_else(|| RestError::unavailable("the leader returned no offset"))?;
        let refused = response.record_errors.first();
        let detail = refused.and_then(|error| error.batch_index_error_message.as_deref());
        let checked = self.kafka.check(
            ApiKey::Produce,
            response.error_code,
            detail.or(response.error_message.as_deref()),
        );
        if let Err(error) = checked {
            let first = queue.unsent.front().map_or(0, |batch| batch.records.start);
            let position = refused.and_then(|error| usize::try_from(error.batch_index).ok());
            return Err(match position.and_then(|position| queue.records.get(first + position)) {
                Some(index) => error.in_record(*index),
                None => error,
            });
        }
        if let Some(batch) = queue.unsent.pop_front() {
            let usage = Usage::Write {
                topic: self.topic_id,
                records: batch.records.len(),
                bytes: batch.bytes.len(),
            };
            self.kafka.session.record(usage);
            let append_time = Some(response.log_append_time_ms).filter(|millis| *millis >= 0);
            queue.committed.push(CommittedBatch {
                records: batch.records,
                base_offset: response.base_offset,
                append_time,
            });
        }
        Ok(())
    }
}
