//! Reads one replica as it would serve a consumer, whether or not it leads.

use std::io::{self, Error, ErrorKind};
use std::ops::Range;
use std::time::Duration;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, FetchRequest, ListOffsetsRequest};
use ottla_protocol::ErrorCode;

use super::batch::decode_response;
use super::judge::Read;
use super::producers::{State, States};
use crate::client::{Connection, Isolation};
use crate::scenario::random::admin::{PartitionView, check_code};
use crate::scenario::random::expiry;

const TIMEOUT: Duration = Duration::from_secs(1);
/// A broker does not take this replica id for an application, and lets a follower answer it.
const DEBUGGING_CONSUMER: BrokerId = BrokerId(-2);
const EARLIEST: i64 = -2;
/// More than a log has.
const FETCH_BYTES: i32 = 8 << 20;
/// A download from tiered storage may take longer than a fetch waits.
const EMPTY_RESPONSES_MAX: u32 = 4;

/// Also returns the number of responses, between which the log may have been compacted.
pub(super) async fn read(
    replica: &mut Connection,
    view: &PartitionView,
    isolation: Isolation,
    is_gap: impl Fn(Range<i64>) -> bool,
) -> io::Result<(Read, usize)> {
    let mut from = 0;
    let mut data = fetch(replica, view, isolation, from).await?;
    if ErrorCode::from_code(data.error_code) == ErrorCode::OffsetOutOfRange {
        from = list_offset(replica, view, EARLIEST).await?;
        data = fetch(replica, view, isolation, from).await?;
    }
    let mut read = Read {
        isolation,
        log_start: from,
        last_stable: data.last_stable_offset,
        high_watermark: data.high_watermark,
        batches: Vec::new(),
    };
    let end = read.end();
    let mut empty_responses = 0;
    for responses in 1.. {
        check_code(ErrorCode::from_code(data.error_code))?;
        let aborted = data.aborted_transactions.iter().flatten();
        let aborted = aborted.map(|one| (one.producer_id.0, one.first_offset)).collect();
        let batches = decode_response(&data.records.unwrap_or_default(), aborted)?;
        let next = batches.last().map_or(from, |last| last.batch.header.end);
        read.batches.extend(batches.into_iter().filter(|one| one.batch.header.base < end));
        if next >= end || is_gap(next..end) {
            return Ok((read, responses));
        }
        empty_responses = if next > from { 0 } else { empty_responses + 1 };
        if empty_responses > EMPTY_RESPONSES_MAX {
            break;
        }
        from = next;
        data = fetch(replica, view, isolation, from).await?;
    }
    Err(Error::other(format!("{isolation:?} stops at {from} of {end}")))
}

/// Names the topic by its id, so that a deleted topic does not stand in for its successor.
async fn fetch(
    replica: &mut Connection,
    view: &PartitionView,
    isolation: Isolation,
    from: i64,
) -> io::Result<PartitionData> {
    let partition = FetchPartition::default()
        .with_partition(view.index)
        .with_fetch_offset(from)
        .with_partition_max_bytes(FETCH_BYTES);
    let topic = FetchTopic::default().with_topic_id(view.topic_id).with_partitions(vec![partition]);
    // Only a read from tiered storage waits.
    let request = FetchRequest::default()
        .with_replica_id(DEBUGGING_CONSUMER)
        .with_max_wait_ms(500)
        .with_min_bytes(0)
        .with_max_bytes(FETCH_BYTES)
        .with_isolation_level(isolation as i8)
        .with_topics(vec![topic]);
    let response = replica.call(13, &request, TIMEOUT).await?;
    let mut results = response.responses.into_iter().flat_map(|topic| topic.partitions);
    results.next().ok_or_else(|| ErrorKind::UnexpectedEof.into())
}

/// Returns -1 if no record is as late as `timestamp`.
pub(super) async fn list_offset(
    replica: &mut Connection,
    view: &PartitionView,
    timestamp: i64,
) -> io::Result<i64> {
    let partition =
        ListOffsetsPartition::default().with_partition_index(view.index).with_timestamp(timestamp);
    let topic =
        ListOffsetsTopic::default().with_name(view.topic_name()).with_partitions(vec![partition]);
    let request =
        ListOffsetsRequest::default().with_replica_id(DEBUGGING_CONSUMER).with_topics(vec![topic]);
    let response = replica.call(7, &request, TIMEOUT).await?;
    let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
    let result = results.next().ok_or(ErrorKind::UnexpectedEof)?;
    check_code(ErrorCode::from_code(result.error_code))?;
    Ok(result.offset)
}

pub(super) async fn producers(
    replica: &mut Connection,
    view: &PartitionView,
) -> io::Result<States> {
    let all = expiry::producers(replica, view.target()).await?;
    let states = all.iter().map(|one| {
        let state = State {
            epoch: one.producer_epoch,
            last_sequence: one.last_sequence,
            coordinator_epoch: one.coordinator_epoch,
            open_from: Some(one.current_txn_start_offset).filter(|offset| *offset >= 0),
        };
        (one.producer_id.0, state)
    });
    Ok(states.collect())
}
