//! Injects errors into single partitions of a Fetch request.
//!
//! Also disables fetch sessions, so that every request names its partitions. It does not read records.

use std::any::Any;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::fetch_request::FetchTopic;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use kafka_protocol::protocol::{Decodable as _, Encodable as _};
use ottla_protocol::error_code::ErrorCode;

use crate::error_fields::{ResponseSource, edit_response};
use crate::fault::RequestFilter;
use crate::history::RequestDetails;
use crate::names::TopicNames;
use crate::raw_request::RawRequest;
use crate::responses::{Injection, error_response, serve_remainder};

pub(crate) const KEY: i16 = 1;
/// The longest that the remaining partitions wait for records, so that the client gets the error promptly.
const PARTIAL_WAIT_MS: i32 = 10;

fn topic_name(raw: &RawRequest<'_>, topic: &FetchTopic) -> String {
    let by_id = raw.topics.name_of(topic.topic_id);
    by_id.unwrap_or_else(|| topic.topic.0.to_string())
}

pub(crate) fn inspect(raw: &RawRequest<'_>) -> RequestDetails {
    let Ok(request) = FetchRequest::decode(&mut raw.body.clone(), raw.version) else {
        return RequestDetails::default();
    };
    let mut details = RequestDetails::default();
    details.names.topics.extend(request.topics.iter().map(|topic| TopicNames {
        name: topic_name(raw, topic),
        partitions: topic.partitions.iter().map(|entry| entry.partition).collect(),
    }));
    details
}

pub(crate) fn inject_error(
    raw: &RawRequest<'_>,
    filter: &RequestFilter,
    code: ErrorCode,
) -> Injection {
    let Ok(mut request) = FetchRequest::decode(&mut raw.body.clone(), raw.version) else {
        return Injection::Closed;
    };
    let mut rejected = Vec::new();
    for topic in &mut request.topics {
        let name = topic_name(raw, topic);
        let all = std::mem::take(&mut topic.partitions);
        let (matched, kept): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|entry| filter.matches_partition(&name, entry.partition));
        topic.partitions = kept;
        let partitions = matched.iter().map(|entry| {
            PartitionData::default()
                .with_partition_index(entry.partition)
                .with_error_code(code.code())
                .with_high_watermark(-1)
                .with_records(Some(Bytes::new()))
        });
        rejected.push(
            FetchableTopicResponse::default()
                .with_topic(topic.topic.clone())
                .with_topic_id(topic.topic_id)
                .with_partitions(partitions.collect()),
        );
    }
    rejected.retain(|topic| !topic.partitions.is_empty());
    request.topics.retain(|topic| !topic.partitions.is_empty());
    if request.topics.is_empty() {
        let rejected = move |fields: &mut dyn Any| {
            if let Some(response) = fields.downcast_mut::<FetchResponse>() {
                response.responses = rejected;
            }
        };
        return error_response(raw, Some(Box::new(rejected)), code);
    }
    request.max_wait_ms = request.max_wait_ms.min(PARTIAL_WAIT_MS);
    let mut rest = BytesMut::with_capacity(raw.body.len());
    if request.encode(&mut rest, raw.version).is_err() {
        return Injection::Closed;
    }
    serve_remainder(raw, rest.freeze(), move |fields| {
        let Some(response) = fields.as_any_mut().downcast_mut::<FetchResponse>() else { return };
        for topic in rejected {
            let is_same = |other: &&mut FetchableTopicResponse| {
                other.topic == topic.topic && other.topic_id == topic.topic_id
            };
            match response.responses.iter_mut().find(is_same) {
                Some(same) => same.partitions.extend(topic.partitions),
                None => response.responses.push(topic),
            }
        }
    })
}

/// The first version with fetch sessions, in which a request may omit its partitions.
const SESSIONS_FROM: i16 = 7;

/// Rewrites a Fetch request as sessionless, so that the client always names all its partitions.
///
/// # Errors
/// The client already has a session. The error holds the response that makes it drop the session.
pub fn without_session(version: i16, correlation_id: i32, body: &Bytes) -> Result<Bytes, Bytes> {
    if version < SESSIONS_FROM {
        return Ok(body.clone());
    }
    let Ok(mut request) = FetchRequest::decode(&mut body.clone(), version) else {
        return Ok(body.clone());
    };
    if request.session_id != 0 {
        let frame =
            edit_response((KEY, version), ResponseSource::Empty(correlation_id), |fields| {
                if let Some(response) = fields.as_any_mut().downcast_mut::<FetchResponse>() {
                    response.error_code = ErrorCode::FetchSessionIdNotFound.code();
                }
            });
        return Err(frame.unwrap_or_default());
    }
    request.session_epoch = -1;
    let mut sessionless = BytesMut::with_capacity(body.len());
    match request.encode(&mut sessionless, version) {
        Ok(()) => Ok(sessionless.freeze()),
        Err(_) => Ok(body.clone()),
    }
}
