//! Detects Metadata and DescribeTopicPartitions requests for all topics, which name no topic.

use bytes::Bytes;
use kafka_protocol::messages::{DescribeTopicPartitionsRequest, MetadataRequest, MetadataResponse};
use kafka_protocol::protocol::Decodable as _;

use crate::error_fields::{ResponseSource, edit_response};
use crate::raw_request::RawRequest;

pub(crate) const KEY: i16 = 3;
const DESCRIBE_TOPIC_PARTITIONS: i16 = 75;

/// Whether the request is for all topics.
pub(crate) fn requests_all_topics(raw: &RawRequest<'_>) -> bool {
    let (body, version) = (&mut raw.body.clone(), raw.version);
    match raw.key {
        KEY => MetadataRequest::decode(body, version).is_ok_and(|request| {
            request.topics.is_none_or(|topics| version == 0 && topics.is_empty())
        }),
        DESCRIBE_TOPIC_PARTITIONS => DescribeTopicPartitionsRequest::decode(body, version)
            .is_ok_and(|request| request.topics.is_empty()),
        _ => false,
    }
}

/// The topic names in a Metadata response.
pub(crate) fn topics_in(key: i16, version: i16, response: Bytes) -> Option<Vec<String>> {
    let mut names = None;
    if key == KEY {
        edit_response((key, version), ResponseSource::Frame(response), |fields| {
            names = fields.as_any_mut().downcast_ref::<MetadataResponse>().map(|response| {
                response
                    .topics
                    .iter()
                    .filter_map(|topic| Some(topic.name.as_ref()?.to_string()))
                    .collect()
            });
        });
    }
    names
}
