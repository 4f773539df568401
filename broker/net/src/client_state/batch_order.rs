//! Keeps an idempotent producer's batches in order after one is rejected with a retriable error.
//!
//! Remembers recently rejected batches per connection and partition. Sequence numbers are validated by the
//! log, not here.
//!
//! Producers pipeline requests. If the first is rejected because the partition has no leader yet, and the
//! second arrives just after this broker is elected, the second follows a sequence gap. If Apache Kafka does
//! not know the producer, it accepts the second batch and rejects the first forever. Otherwise it returns
//! OUT_OF_ORDER_SEQUENCE_NUMBER. librdkafka then bumps its epoch and resends the unacknowledged batches of
//! all partitions, which duplicates those already written. So batches that follow a rejected one get the same
//! error until that one is retried.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kafka_protocol::messages::produce_request::TopicProduceData;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{MonoTime, ProducerEpoch, ProducerId};
use ottla_protocol::records::BatchHeader;
use parking_lot::Mutex;

/// How long a producer has to retry the batch. All its pipelined requests have arrived by then. A producer
/// that abandoned the batch gets the sequence error afterwards.
const RETRY_WINDOW: Duration = Duration::from_secs(5);
/// Sequence numbers wrap to 0 after `i32::MAX`.
const SEQUENCE_MODULUS: i64 = 1 << 31;
/// Bounds the memory that clients can fill to about 5 MB.
const ENTRIES_MAX: usize = 1 << 16;

/// A connection and a partition. The broker may not know the partition yet.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct OrderKey {
    connection: u64,
    /// A hash of the topic name or id in the request.
    topic: u64,
    partition: i32,
}

impl OrderKey {
    pub fn new(connection: u64, topic: &TopicProduceData, partition: i32) -> Self {
        let mut hasher = DefaultHasher::new();
        (topic.name.as_str(), topic.topic_id).hash(&mut hasher);
        Self { connection, topic: hasher.finish(), partition }
    }
}

/// A batch's producer id, epoch and base sequence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchSequence {
    producer: ProducerId,
    epoch: ProducerEpoch,
    sequence: i32,
}

impl BatchSequence {
    /// Returns `None` if the batch has no producer id or no valid header.
    pub fn parse(records: &[u8]) -> Option<Self> {
        let header = BatchHeader::parse(records).ok().filter(BatchHeader::has_producer_id)?;
        let (producer, epoch) = (header.producer_id, header.producer_epoch);
        Some(Self { producer, epoch, sequence: header.base_sequence })
    }

    pub const fn producer(&self) -> ProducerId {
        self.producer
    }

    fn follows(&self, other: &Self) -> bool {
        let ahead =
            (i64::from(self.sequence) - i64::from(other.sequence)).rem_euclid(SEQUENCE_MODULUS);
        ahead > 0 && ahead < SEQUENCE_MODULUS / 2
    }

    fn has_same_producer(&self, other: &Self) -> bool {
        (self.producer, self.epoch) == (other.producer, other.epoch)
    }
}

#[derive(Debug)]
struct RejectedBatch {
    batch: BatchSequence,
    code: ErrorCode,
    at: MonoTime,
}

/// Briefly remembers the first rejected batch of each producer.
#[derive(Debug, Default)]
pub struct BatchOrder {
    /// When the last entry expires, in monotonic milliseconds. Avoids the lock in the usual case of no
    /// entries.
    until: AtomicU64,
    rejected: Mutex<HashMap<OrderKey, RejectedBatch>>,
}

impl BatchOrder {
    /// The error code of an earlier batch that was rejected and has not been retried.
    pub fn earlier_rejection(
        &self,
        key: impl FnOnce() -> OrderKey,
        batch: &BatchSequence,
        now: MonoTime,
    ) -> Option<ErrorCode> {
        if millis(now) > self.until.load(Ordering::Acquire) {
            return None;
        }
        let key = key();
        let mut rejected = self.rejected.lock();
        let first = rejected.get(&key)?;
        if first.batch.has_same_producer(batch)
            && batch.follows(&first.batch)
            && now.since(first.at) <= RETRY_WINDOW
        {
            return Some(first.code);
        }
        rejected.remove(&key);
        None
    }

    /// Handles the delayed response to a batch that was not rejected at once. Replaces a sequence error with
    /// the error of an earlier rejected batch, and records other rejections.
    pub fn adjust_response(
        &self,
        key: OrderKey,
        batch: &BatchSequence,
        mut response: PartitionProduceResponse,
        now: MonoTime,
    ) -> PartitionProduceResponse {
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::OutOfOrderSequenceNumber => {
                if let Some(code) = self.earlier_rejection(|| key, batch, now) {
                    response.error_code = code.code();
                }
            }
            code => self.record_rejection(key, batch, code, now),
        }
        response
    }

    /// Records a rejected batch, if its producer will retry it unchanged.
    pub fn record_rejection(
        &self,
        key: OrderKey,
        batch: &BatchSequence,
        code: ErrorCode,
        now: MonoTime,
    ) {
        let is_retriable = matches!(
            code,
            ErrorCode::NotLeaderOrFollower
                | ErrorCode::NotEnoughReplicas
                | ErrorCode::ConcurrentTransactions
                | ErrorCode::KafkaStorageError
                | ErrorCode::UnknownTopicOrPartition
                | ErrorCode::UnknownTopicId
        );
        if !is_retriable {
            return;
        }
        let mut rejected = self.rejected.lock();
        if rejected.len() >= ENTRIES_MAX {
            rejected.retain(|_, entry| now.since(entry.at) <= RETRY_WINDOW);
        }
        let earlier = rejected.get(&key).is_some_and(|first| {
            first.batch.has_same_producer(batch)
                && !first.batch.follows(batch)
                && now.since(first.at) <= RETRY_WINDOW
        });
        if !earlier && rejected.len() < ENTRIES_MAX {
            rejected.insert(key, RejectedBatch { batch: *batch, code, at: now });
            self.until.fetch_max(millis(now.plus(RETRY_WINDOW)), Ordering::AcqRel);
        }
    }
}

fn millis(at: MonoTime) -> u64 {
    u64::try_from(at.since_start().as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: MonoTime = MonoTime::from_start(Duration::from_secs(100));
    const NOT_LEADER: Option<ErrorCode> = Some(ErrorCode::NotLeaderOrFollower);

    const KEY: OrderKey = OrderKey { connection: 1, topic: 1, partition: 0 };

    fn batch_at(sequence: i32) -> BatchSequence {
        BatchSequence { producer: ProducerId(7), epoch: ProducerEpoch(0), sequence }
    }

    fn rejected(sequence: i32) -> BatchOrder {
        let order = BatchOrder::default();
        order.record_rejection(KEY, &batch_at(sequence), ErrorCode::NotLeaderOrFollower, AT);
        order
    }

    fn missing(order: &BatchOrder, sequence: i32) -> Option<ErrorCode> {
        order.earlier_rejection(|| KEY, &batch_at(sequence), AT)
    }

    #[test]
    fn later_batches_are_rejected_until_the_first_is_retried() {
        let order = rejected(5);
        order.record_rejection(KEY, &batch_at(6), ErrorCode::NotEnoughReplicas, AT);
        assert_eq!(missing(&order, 6), NOT_LEADER);
        assert_eq!(missing(&order, 9), NOT_LEADER);
        assert_eq!(missing(&order, 5), None, "the rejected batch was resent");
        assert_eq!(missing(&order, 6), None);
    }

    #[test]
    fn sequences_wrap_around() {
        assert_eq!(missing(&rejected(i32::MAX), 0), NOT_LEADER);
        assert_eq!(missing(&rejected(0), i32::MAX), None);
    }

    #[test]
    fn unrelated_and_late_batches_are_not_rejected() {
        let other = BatchSequence { producer: ProducerId(8), ..batch_at(6) };
        let epoch = BatchSequence { epoch: ProducerEpoch(1), ..batch_at(6) };
        for batch in [other, epoch] {
            assert_eq!(rejected(5).earlier_rejection(|| KEY, &batch, AT), None, "{batch:?}");
        }
        let elsewhere = OrderKey { connection: 2, ..KEY };
        assert_eq!(rejected(5).earlier_rejection(|| elsewhere, &batch_at(6), AT), None);
        let late = AT.plus(RETRY_WINDOW + Duration::from_millis(1));
        let missing = rejected(5).earlier_rejection(|| KEY, &batch_at(6), late);
        assert_eq!(missing, None, "the retry window has expired");
    }

    #[test]
    fn a_sequence_gap_is_reported_only_without_an_earlier_rejection() {
        let gap = PartitionProduceResponse::default()
            .with_error_code(ErrorCode::OutOfOrderSequenceNumber.code());
        let reported = |order: &BatchOrder| {
            ErrorCode::from_code(
                order.adjust_response(KEY, &batch_at(6), gap.clone(), AT).error_code,
            )
        };
        assert_eq!(reported(&rejected(5)), ErrorCode::NotLeaderOrFollower);
        assert_eq!(reported(&BatchOrder::default()), ErrorCode::OutOfOrderSequenceNumber);
    }

    #[test]
    fn the_number_of_entries_is_bounded() {
        let order = BatchOrder::default();
        let reject = |partition: usize, now| {
            let key = OrderKey { partition: i32::try_from(partition).unwrap(), ..KEY };
            order.record_rejection(key, &batch_at(5), ErrorCode::NotLeaderOrFollower, now);
        };
        (0..=ENTRIES_MAX).for_each(|partition| reject(partition, AT));
        assert_eq!(order.rejected.lock().len(), ENTRIES_MAX);
        reject(ENTRIES_MAX, AT.plus(RETRY_WINDOW * 2));
        assert_eq!(order.rejected.lock().len(), 1, "expired entries are removed");
    }

    #[test]
    fn a_non_retriable_rejection_does_not_block_later_batches() {
        let order = BatchOrder::default();
        order.record_rejection(KEY, &batch_at(5), ErrorCode::MessageTooLarge, AT);
        assert_eq!(missing(&order, 6), None);
    }
}
