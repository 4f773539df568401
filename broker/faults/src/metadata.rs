//! Detects Metadata and DescribeTopicPartitions requests for all topics, which name no topic.

use kafka_protocol::messages::{DescribeTopicPartitionsRequest, MetadataRequest};
use kafka_protocol::protocol::Decodable as _;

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
