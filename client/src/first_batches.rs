//! Reads the one batch at each of many offsets, for tools that show the age of a group's next record.
//!
//! A Fetch takes one offset per partition, and only its first batch may exceed the size limit. Further
//! offsets and large batches need their own requests, which are pipelined. This module never retries.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::future::join_all;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use ottla_protocol::error_code::ErrorCode;

use crate::metadata::{Partition, by_topic};
use crate::transport::{Route, Transport};

/// Twice the default `batch.size` of Java's producer.
const PARTITION_BYTES: i32 = 32 << 10;
/// The most that is in flight to one leader. Together they bound the memory of the responses.
const POSITIONS_MAX: usize = 1_024;
const REQUESTS_MAX: usize = 32;
/// A batch begins with its base offset, and the length of the rest.
const LENGTH: std::ops::Range<usize> = 8..12;

/// A partition and an offset in it.
pub type Position = (Partition, i64);

#[derive(Debug)]
pub struct FirstBatch {
    pub bytes: Bytes,
    pub high_watermark: i64,
}

/// Reads at the positions of each leader, and keeps what `convert` makes of each result. A position is left
/// out if it has no complete batch, or its leader does not respond.
pub async fn read<T: Transport, R>(
    client: &T,
    replica_id: i32,
    by_leader: BTreeMap<i32, BTreeSet<Position>>,
    convert: &(dyn Fn(&Position, Result<FirstBatch, ErrorCode>) -> R + Sync),
) -> BTreeMap<Position, R> {
    let read_at = |(leader, positions)| read_leader(client, replica_id, leader, positions, convert);
    join_all(by_leader.into_iter().map(read_at)).await.into_iter().flatten().collect()
}

async fn read_leader<T: Transport, R>(
    client: &T,
    replica_id: i32,
    leader: i32,
    positions: BTreeSet<Position>,
    convert: &(dyn Fn(&Position, Result<FirstBatch, ErrorCode>) -> R + Sync),
) -> Vec<(Position, R)> {
    let (mut pending, mut found) = (pack(positions), Vec::new());
    while !pending.is_empty() {
        let requests = take_pipelined(&mut pending);
        let sent = requests.iter().map(|positions| fetch(client, replica_id, leader, positions));
        let responses = join_all(sent).await;
        // Every further request could take a whole timeout.
        let has_failed = responses.iter().any(Option::is_none);
        for (positions, response) in requests.into_iter().zip(responses) {
            let (mut batches, is_alone) = (response.unwrap_or_default(), positions.len() == 1);
            for position in positions {
                match batches.remove(&position.0) {
                    Some(result) => found.push((position.clone(), convert(&position, result))),
                    None if is_alone => {}
                    None => pending.push(vec![position]),
                }
            }
        }
        if has_failed {
            break;
        }
    }
    found
}

/// Divides positions into the fewest requests in which no partition occurs twice.
fn pack(positions: BTreeSet<Position>) -> Vec<Vec<Position>> {
    let positions = Vec::from_iter(positions);
    let mut layers: Vec<Vec<Position>> = Vec::new();
    for offsets in positions.chunk_by(|one, next| one.0 == next.0) {
        layers.resize_with(layers.len().max(offsets.len()), Vec::new);
        for (layer, position) in layers.iter_mut().zip(offsets) {
            layer.push(position.clone());
        }
    }
    layers.iter().flat_map(|layer| layer.chunks(POSITIONS_MAX)).map(<[Position]>::to_vec).collect()
}

/// Takes the requests that are sent without waiting for a response.
fn take_pipelined(pending: &mut Vec<Vec<Position>>) -> Vec<Vec<Position>> {
    let mut positions = 0;
    let fitting = pending.iter().rev().take(REQUESTS_MAX).take_while(|request| {
        positions += request.len();
        positions <= POSITIONS_MAX
    });
    let count = fitting.count();
    pending.split_off(pending.len() - count)
}

type Batches = BTreeMap<Partition, Result<FirstBatch, ErrorCode>>;

async fn fetch<T: Transport>(
    client: &T,
    replica_id: i32,
    leader: i32,
    positions: &[Position],
) -> Option<Batches> {
    let bytes = if positions.len() == 1 { 1 } else { PARTITION_BYTES };
    let build = |_| {
        let entries = positions.iter().map(|((topic, index), offset)| {
            let entry = FetchPartition::default().with_partition(*index);
            (topic, entry.with_fetch_offset(*offset).with_partition_max_bytes(bytes))
        });
        FetchRequest::default().with_replica_id(replica_id.into()).with_topics(by_topic(
            entries,
            FetchTopic::with_topic,
            FetchTopic::with_partitions,
        ))
    };
    let response = client.send(Route::Broker(leader), build).await.ok()?;
    (response.error_code == 0).then(|| batches(response))
}

fn batches(response: FetchResponse) -> Batches {
    let mut batches = Batches::new();
    for topic in response.responses {
        for data in topic.partitions {
            let high_watermark = data.high_watermark;
            let result = match ErrorCode::from_code(data.error_code) {
                ErrorCode::None => match data.records.as_ref().and_then(first_batch) {
                    Some(bytes) => Ok(FirstBatch { bytes, high_watermark }),
                    None => continue,
                },
                code => Err(code),
            };
            batches.insert((topic.topic.0.to_string(), data.partition_index), result);
        }
    }
    batches
}

/// Apache Kafka cuts a batch off at the size limit.
fn first_batch(records: &Bytes) -> Option<Bytes> {
    let length = i32::from_be_bytes(records.get(LENGTH)?.try_into().ok()?);
    let end = LENGTH.end + usize::try_from(length).ok()?;
    (end <= records.len()).then(|| records.slice(..end))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of requests in each round trip.
    fn round_trips(partitions: i32, offsets: i64) -> Vec<usize> {
        let positions = (0..partitions)
            .flat_map(|index| (0..offsets).map(move |offset| (("t".to_owned(), index), offset)));
        let mut pending = pack(positions.collect());
        let next = || Some(take_pipelined(&mut pending).len()).filter(|count| *count > 0);
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn partitions_share_a_request_and_their_further_offsets_are_pipelined() {
        assert_eq!(round_trips(1_000, 1), [1]);
        assert_eq!(round_trips(2_000, 1), [1, 1]);
        assert_eq!(round_trips(10, 40), [32, 8]);
    }
}
