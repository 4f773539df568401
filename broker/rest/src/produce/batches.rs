//! Gives each record its partition, as Java's producer does, and builds each partition's batches.
//!
//! A partition gets one batch, unless that would exceed `max.message.bytes`. This module is pure.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_client::partitioner::partition_of;
use ottla_protocol::model::Timestamp;
use ottla_protocol::records::{BatchBuilder, Compression, NewRecord};

use super::input::{Input, Payload, Record};
use crate::error::{Code, RestError};
use crate::host::TopicRules;
use crate::kafka;

/// The most bytes that a record's lengths, attributes and deltas take, and that a header's lengths take.
const RECORD_OVERHEAD_MAX: usize = 36;
const HEADER_OVERHEAD_MAX: usize = 10;

pub(super) struct Placement<'a> {
    pub(super) topic: &'a MetadataResponseTopic,
    pub(super) rules: TopicRules,
    pub(super) random: u32,
    /// For the records without a timestamp.
    pub(super) now: Timestamp,
}

/// The batches of one partition, and what has become of them.
#[derive(Debug, Default)]
pub(super) struct PartitionQueue {
    pub(super) partition: i32,
    /// The positions of its records in the request.
    pub(super) records: Vec<usize>,
    pub(super) unsent: VecDeque<UnsentBatch>,
    pub(super) committed: Vec<CommittedBatch>,
    /// Why the first unsent batch has failed.
    pub(super) failure: Option<RestError>,
}

#[derive(Debug)]
pub(super) struct UnsentBatch {
    pub(super) bytes: Bytes,
    /// A range of [`PartitionQueue::records`].
    pub(super) records: Range<usize>,
}

#[derive(Debug)]
pub(super) struct CommittedBatch {
    pub(super) records: Range<usize>,
    pub(super) base_offset: i64,
    /// Set if the topic replaces timestamps.
    pub(super) append_time: Option<i64>,
}

pub(super) fn build(
    input: &Input<'_>,
    placement: &Placement<'_>,
) -> Result<Vec<PartitionQueue>, RestError> {
    let keyless = placement.keyless_partition();
    let mut by_partition = BTreeMap::<i32, Vec<usize>>::new();
    for (index, record) in input.records.iter().enumerate() {
        let key = bytes_of(input, record.key.as_ref());
        if key.is_none() && placement.rules.requires_key {
            return Err(RestError::invalid("a compacted topic needs one")
                .at("key")
                .in_record(index));
        }
        let partition = match (record.partition, key) {
            (Some(given), _) => {
                kafka::partition(placement.topic, given).map_err(|error| error.in_record(index))?;
                given
            }
            (None, Some(key)) => partition_of(key, placement.topic.partitions.len() as i32),
            (None, None) => keyless,
        };
        by_partition.entry(partition).or_default().push(index);
    }
    let queue = |(partition, records): (i32, Vec<usize>)| {
        let unsent = split(input, &records, placement)?;
        Ok(PartitionQueue { partition, records, unsent, ..PartitionQueue::default() })
    };
    by_partition.into_iter().map(queue).collect()
}

impl Placement<'_> {
    /// One that has a leader, if any has.
    fn keyless_partition(&self) -> i32 {
        let all = &self.topic.partitions;
        let available = all.iter().filter(|partition| partition.leader_id.0 >= 0);
        let chosen = available.clone().nth(self.random as usize % available.count().max(1));
        let any = (self.random as usize % all.len().max(1)) as i32;
        chosen.map_or(any, |one| one.partition_index)
    }
}

fn split(
    input: &Input<'_>,
    records: &[usize],
    placement: &Placement<'_>,
) -> Result<VecDeque<UnsentBatch>, RestError> {
    let bytes_max = placement.rules.batch_bytes_max;
    let mut batches = VecDeque::new();
    let mut next = 0;
    while next < records.len() {
        let first = next;
        let mut batch = BatchBuilder::new(Compression::NONE);
        while let Some(record) = records.get(next).map(|index| &input.records[*index])
            && (batch.is_empty() || batch.size() + size_bound(record) <= bytes_max)
        {
            let headers = record.headers.iter();
            let headers =
                Vec::from_iter(headers.map(|(name, value)| {
                    (name.as_str(), value.clone().map(|at| &input.bytes[at]))
                }));
            let pushed = batch.push(NewRecord {
                timestamp: record.timestamp.map_or(placement.now, Timestamp),
                key: bytes_of(input, record.key.as_ref()),
                value: bytes_of(input, record.value.as_ref()),
                headers: &headers,
            });
            pushed.map_err(|error| RestError::new(Code::TOO_LARGE, error))?;
            next += 1;
        }
        if batch.size() > bytes_max {
            let message = format!(
                "it takes {} bytes, and the topic's max.message.bytes is {bytes_max}",
                batch.size()
            );
            return Err(RestError::new(Code::TOO_LARGE, message).in_record(records[first]));
        }
        let bytes = batch.build().map_err(|error| RestError::new(Code::TOO_LARGE, error))?;
        batches.push_back(UnsentBatch { bytes, records: first..next });
    }
    Ok(batches)
}

fn bytes_of<'a>(input: &'a Input<'_>, payload: Option<&Payload<'_>>) -> Option<&'a [u8]> {
    payload.map(|payload| &input.bytes[payload.bytes.clone()])
}

fn size_bound(record: &Record<'_>) -> usize {
    let payloads = record.key.iter().chain(&record.value).map(|payload| payload.bytes.len());
    let headers = record.headers.iter().map(|(name, value)| {
        HEADER_OVERHEAD_MAX + name.len() + value.as_ref().map_or(0, Range::len)
    });
    RECORD_OVERHEAD_MAX + payloads.chain(headers).sum::<usize>()
}
