//! Sends a reversal's batches and markers to one source broker, those of many partitions in one request.
//!
//! Invariant: a connection has one request in flight, and a request is built once its connection is open. A
//! marker that waited could arrive after its partition has given up and sent it again.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{ProduceRequest, TopicName, WriteTxnMarkersRequest};
use kafka_protocol::protocol::StrBytes;
use ottla_client::{Client, ConnectionKind, Throttled};
use ottla_mirroring_model::admin::Problem;
use ottla_mirroring_model::cursor::source_error;
use ottla_platform::clock::Clock;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{Offset, ProducerId};

use crate::combiner::{Call, Combiner, Destination, Query};
use crate::fetch::Target;
use crate::source;

pub(crate) const MARKERS_PER_CALL: i64 = 1_000;

#[derive(Debug)]
pub(crate) struct Writes {
    pub(crate) batches: Combiner<Batch>,
    pub(crate) markers: Combiner<Markers>,
}

impl Writes {
    pub(crate) fn new(clock: &Clock, client: &Arc<Client>, broker: i32) -> Self {
        Self {
            batches: Combiner::new(clock, client, broker),
            markers: Combiner::new(clock, client, broker),
        }
    }
}

pub(crate) struct Batch {
    pub(crate) target: Target,
    pub(crate) bytes: Bytes,
}

/// Abort markers. Kafka returns one result for all that a producer has in a partition.
pub(crate) struct Markers {
    pub(crate) target: Target,
    pub(crate) count: i64,
    pub(crate) producer: ProducerId,
    pub(crate) coordinator_epoch: i32,
}

impl Query for Batch {
    /// The batch's base offset, or the partition's error.
    type Answer = Result<Offset, ErrorCode>;
    const SLOTS: Range<u8> = 0..16;
    const WEIGHT_MAX: usize = 512 << 10;

    fn weight(&self) -> usize {
        self.bytes.len()
    }

    fn send<'a>(
        to: Destination<'a>,
        calls: &'a [Call<Self>],
    ) -> BoxFuture<'a, Vec<Result<Self::Answer, Problem>>> {
        let build = |_| {
            let mut topics = BTreeMap::<&StrBytes, Vec<_>>::new();
            for Self { target, bytes } in calls.iter().filter_map(Call::if_wanted) {
                let data = PartitionProduceData::default().with_index(target.partition);
                topics
                    .entry(&target.topic)
                    .or_default()
                    .push(data.with_records(Some(bytes.clone())));
            }
            let topics = topics.into_iter().map(|(name, partitions)| {
                TopicProduceData::default()
                    .with_name(TopicName(name.clone()))
                    .with_partition_data(partitions)
            });
            ProduceRequest::default()
                .with_acks(-1)
                .with_timeout_ms(8_000)
                .with_topic_data(topics.collect())
        };
        Box::pin(async move {
            let found = request(to, build).await.map(|response| {
                let results = response.responses.into_iter().flat_map(|topic| {
                    let partitions = topic.partition_responses.into_iter();
                    partitions.map(move |one| {
                        ((topic.name.0.clone(), one.index), (one.error_code, one.base_offset))
                    })
                });
                BTreeMap::from_iter(results)
            });
            let result = |Call { query: Self { target, .. }, .. }: &Call<Self>| {
                let found = found
                    .as_ref()
                    .map_err(Clone::clone)?
                    .get(&(target.topic.clone(), target.partition));
                let offset = Offset(found.map_or(-1, |(_, offset)| *offset));
                Ok(check(found.map(|(code, _)| *code)).map(|()| offset))
            };
            calls.iter().map(result).collect()
        })
    }
}

impl Query for Markers {
    type Answer = ();
    const SLOTS: Range<u8> = Batch::SLOTS.end..Batch::SLOTS.end + 6;
    const WEIGHT_MAX: usize = 2 * MARKERS_PER_CALL as usize;

    fn weight(&self) -> usize {
        self.count as usize
    }

    fn send<'a>(
        to: Destination<'a>,
        calls: &'a [Call<Self>],
    ) -> BoxFuture<'a, Vec<Result<(), Problem>>> {
        let build = |_| {
            let markers = calls.iter().filter_map(Call::if_wanted).flat_map(|own| {
                let topic = WritableTxnMarkerTopic::default()
                    .with_name(TopicName(own.target.topic.clone()))
                    .with_partition_indexes(vec![own.target.partition]);
                let marker = WritableTxnMarker::default()
                    .with_producer_id(own.producer.0.into())
                    .with_coordinator_epoch(own.coordinator_epoch)
                    .with_topics(vec![topic]);
                std::iter::repeat_n(marker, own.count as usize)
            });
            WriteTxnMarkersRequest::default().with_markers(markers.collect())
        };
        Box::pin(async move {
            let found = request(to, build).await.map(|response| {
                let mut codes = BTreeMap::new();
                for topic in response.markers.iter().flat_map(|marker| &marker.topics) {
                    for one in &topic.partitions {
                        let code =
                            codes.entry((topic.name.0.clone(), one.partition_index)).or_insert(0);
                        *code = if *code == 0 { one.error_code } else { *code };
                    }
                }
                codes
            });
            let result = |Call { query: Self { target, .. }, .. }: &Call<Self>| {
                check(
                    found
                        .as_ref()
                        .map_err(Clone::clone)?
                        .get(&(target.topic.clone(), target.partition))
                        .copied(),
                )
                .map_err(source_error)
            };
            calls.iter().map(result).collect()
        })
    }
}

async fn request<R: Throttled>(
    to: Destination<'_>,
    build: impl Fn(i16) -> R,
) -> Result<R::Response, Problem> {
    let timeout = to.client.options().request_timeout;
    let sent = to.client.send_on(ConnectionKind::Write(to.slot), to.broker, build, timeout).await;
    sent.map_err(|error| source::problem(&error))
}

/// `None` if the response lacks the partition.
fn check(code: Option<i16>) -> Result<(), ErrorCode> {
    let code = code.map_or(ErrorCode::UnknownServerError, ErrorCode::from_code);
    code.is_none().then_some(()).ok_or(code)
}
