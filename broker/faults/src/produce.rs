//! Extracts the batches of a Produce request and injects errors into single partitions.
//!
//! It does not decode records.

use std::any::Any;

use bytes::BytesMut;
use kafka_protocol::messages::produce_request::TopicProduceData;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use kafka_protocol::protocol::{Decodable as _, Encodable as _};
use ottla_protocol::error_code::ErrorCode;

use crate::fault::RequestFilter;
use crate::history::{Batch, RequestDetails};
use crate::names::{Names, TopicNames};
use crate::raw_request::RawRequest;
use crate::responses::{Injection, error_response, serve_remainder};

pub(crate) const KEY: i16 = 0;

fn topic_name(raw: &RawRequest<'_>, topic: &TopicProduceData) -> String {
    let by_id = raw.topics.name_of(topic.topic_id);
    by_id.unwrap_or_else(|| topic.name.0.to_string())
}

pub(crate) fn inspect(raw: &RawRequest<'_>) -> RequestDetails {
    let Ok(request) = ProduceRequest::decode(&mut raw.body.clone(), raw.version) else {
        return RequestDetails::default();
    };
    let mut details = RequestDetails { acks: Some(request.acks), ..RequestDetails::default() };
    for topic in &request.topic_data {
        let name = topic_name(raw, topic);
        let partitions = topic.partition_data.iter().map(|data| data.index).collect();
        let batches = topic.partition_data.iter().map(|data| Batch {
            topic: name.clone(),
            partition: data.index,
            records: data.records.clone().unwrap_or_default(),
        });
        details.batches.extend(batches);
        details.names.topics.push(TopicNames { name, partitions });
    }
    let transactions = request.transactional_id.iter().map(|id| id.0.to_string()).collect();
    details.names = Names { transactions, ..details.names };
    details
}

pub(crate) fn inject_error(
    raw: &RawRequest<'_>,
    filter: &RequestFilter,
    code: ErrorCode,
) -> Injection {
    let Ok(mut request) = ProduceRequest::decode(&mut raw.body.clone(), raw.version) else {
        return Injection::Closed;
    };
    let mut rejected = Vec::new();
    for topic in &mut request.topic_data {
        let name = topic_name(raw, topic);
        let data = std::mem::take(&mut topic.partition_data);
        let (matched, kept): (Vec<_>, Vec<_>) =
            data.into_iter().partition(|data| filter.matches_partition(&name, data.index));
        topic.partition_data = kept;
        let partitions = matched.iter().map(|data| {
            PartitionProduceResponse::default()
                .with_index(data.index)
                .with_error_code(code.code())
                .with_base_offset(-1)
                .with_log_append_time_ms(-1)
                .with_log_start_offset(-1)
        });
        rejected.push(
            TopicProduceResponse::default()
                .with_name(topic.name.clone())
                .with_topic_id(topic.topic_id)
                .with_partition_responses(partitions.collect()),
        );
    }
    rejected.retain(|topic| !topic.partition_responses.is_empty());
    request.topic_data.retain(|topic| !topic.partition_data.is_empty());
    if request.acks == 0 {
        // As in Kafka: with `acks=0`, closing the connection is the only way to report an error.
        return Injection::Closed;
    }
    if request.topic_data.is_empty() {
        let rejected = move |fields: &mut dyn Any| {
            if let Some(response) = fields.downcast_mut::<ProduceResponse>() {
                response.responses = rejected;
            }
        };
        return error_response(raw, Some(Box::new(rejected)), code);
    }
    let mut rest = BytesMut::with_capacity(raw.body.len());
    if request.encode(&mut rest, raw.version).is_err() {
        return Injection::Closed;
    }
    serve_remainder(raw, rest.freeze(), move |fields| {
        let Some(response) = fields.as_any_mut().downcast_mut::<ProduceResponse>() else { return };
        for topic in rejected {
            let is_same = |other: &&mut TopicProduceResponse| {
                other.name == topic.name && other.topic_id == topic.topic_id
            };
            match response.responses.iter_mut().find(is_same) {
                Some(same) => same.partition_responses.extend(topic.partition_responses),
                None => response.responses.push(topic),
            }
        }
    })
}
