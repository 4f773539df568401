//! REST requests and responses, the calls between brokers, and their encoding.
//!
//! A message is a 32-bit length, a JSON header of that length, and a payload. The CLI sends REST requests in
//! a tagged field of DescribeCluster, which every client may send and which other brokers ignore.
//! Brokers of different releases exchange these messages: add optional fields, and rename none.

use std::fmt::Display;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
pub(crate) use ottla_http::Caller;
use ottla_http::{Refusal, RefusalKind};
use ottla_registry::{ApiError, ErrorCode, HttpRequest, Record, Request, Response, limits};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const TAG: i32 = ottla_protocol::extensions::SCHEMA_REGISTRY.tag();
/// Room for the longest HTTP request head, even if every character is escaped.
const HEADER_BYTES_MAX: usize = 4 * ottla_platform::http_server::HEAD_BYTES_MAX;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestRequest {
    pub method: String,
    /// The path and query, percent-encoded.
    pub target: String,
    pub content_type: Option<String>,
    pub accept: Option<String>,
    /// Whether `ottla produce` or `consume` looks for a schema that its user did not ask for.
    #[serde(default)]
    pub is_implicit: bool,
    #[serde(skip)]
    pub body: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestResponse {
    pub status: u16,
    pub content_type: String,
    /// The rules of a newly registered schema that payload validation skips.
    #[serde(skip)]
    pub unchecked: Vec<String>,
    #[serde(skip)]
    pub body: Bytes,
}

/// A call to the leader of `_schemas`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum LeaderCall {
    /// Reads committed batches. The reply is a [`Chunk`].
    Read { from: i64 },
    /// Waits, for a limited time, until records from this offset on are committed.
    Wait { from: i64 },
    /// The payload is the request's body. The reply is a [`RestResponse`].
    Write { caller: Box<Caller>, request: RestRequest },
    /// The payload is an export.
    Restore { id_gap: i32 },
}

/// Identifies one history of `_schemas`. Deleting the topic or an unclean election begins another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogId {
    pub(crate) topic: u128,
    pub(crate) formation: u32,
}

/// A part of the committed log.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Chunk {
    pub(crate) log: LogId,
    /// The offset for the next read.
    pub(crate) next: i64,
    /// Every change that was acknowledged before the call is below this offset.
    pub(crate) end: i64,
    #[serde(skip)]
    pub(crate) batches: Bytes,
}

impl RestRequest {
    #[must_use]
    pub fn new(method: &str, target: &str, body: impl Into<Bytes>) -> Self {
        let (method, target) = (method.to_owned(), target.to_owned());
        Self {
            method,
            target,
            content_type: None,
            accept: None,
            is_implicit: false,
            body: body.into(),
        }
    }

    /// Wraps this request for a Kafka connection.
    #[must_use]
    pub fn to_kafka(&self) -> DescribeClusterRequest {
        DescribeClusterRequest::default().with_unknown_tagged_field(TAG, encode(self, &self.body))
    }

    /// Returns `None` for a plain DescribeCluster request, and an error response for a malformed field.
    #[must_use]
    pub fn from_kafka(request: &DescribeClusterRequest) -> Option<Result<Self, RestResponse>> {
        Some(match decode::<Self>(request.unknown_tagged_fields.get(&TAG)?.clone()) {
            Some((header, body)) => Ok(Self { body, ..header }),
            None => Err(RestResponse::error(ErrorCode::BadRequest, "the request is malformed")),
        })
    }

    pub(crate) fn route(&self) -> Result<Request, RestResponse> {
        if self.body.len() > limits::BODY_BYTES {
            return Err(Refusal::body_too_large(limits::BODY_BYTES).into());
        }
        let (path, query) = self.target.split_once('?').unwrap_or((self.target.as_str(), ""));
        let (content_type, accept) = (self.content_type.as_deref(), self.accept.as_deref());
        let http = HttpRequest {
            method: &self.method,
            path,
            query,
            content_type,
            accept,
            body: &self.body,
        };
        Request::parse(&http).map_err(RestResponse::from)
    }
}

impl RestResponse {
    #[must_use]
    pub fn to_kafka(&self) -> DescribeClusterResponse {
        DescribeClusterResponse::default().with_unknown_tagged_field(TAG, encode(self, &self.body))
    }

    /// Returns `None` if the broker ignored the request: it is Kafka, or an earlier release.
    #[must_use]
    pub fn from_kafka(response: &DescribeClusterResponse) -> Option<Self> {
        let (header, body) = decode::<Self>(response.unknown_tagged_fields.get(&TAG)?.clone())?;
        Some(Self { body, ..header })
    }

    pub(crate) fn error(code: ErrorCode, message: impl Display) -> Self {
        ApiError::new(code, message).response().into()
    }
}

impl From<Refusal> for RestResponse {
    fn from(Refusal { kind, message }: Refusal) -> Self {
        let code = match kind {
            RefusalKind::BadRequest => ErrorCode::BadRequest,
            RefusalKind::Unauthorized => ErrorCode::Unauthorized,
            RefusalKind::Forbidden => ErrorCode::Forbidden,
            RefusalKind::BodyTooLarge => ErrorCode::BodyTooLarge,
            RefusalKind::TooManyRequests => ErrorCode::TooManyRequests,
        };
        Self::error(code, message)
    }
}

impl From<Response> for RestResponse {
    fn from(Response { status, content_type, body }: Response) -> Self {
        Self {
            status,
            content_type: content_type.to_owned(),
            unchecked: Vec::new(),
            body: body.into(),
        }
    }
}

pub(crate) fn encode(header: &impl Serialize, payload: &[u8]) -> Bytes {
    // Serializing strings and numbers cannot fail.
    let header = serde_json::to_vec(header).unwrap_or_default();
    let mut message = BytesMut::with_capacity(4 + header.len() + payload.len());
    put_sized(&mut message, &header);
    message.put_slice(payload);
    message.freeze()
}

pub(crate) fn decode<T: DeserializeOwned>(mut message: Bytes) -> Option<(T, Bytes)> {
    let header = take_sized(&mut message).filter(|header| header.len() <= HEADER_BYTES_MAX)?;
    Some((serde_json::from_slice(&header).ok()?, message))
}

/// A value is JSON and so never empty, which leaves the empty value for tombstones.
pub(crate) fn encode_records(records: &[Record]) -> Bytes {
    let mut out = BytesMut::new();
    for record in records {
        put_sized(&mut out, &record.key);
        put_sized(&mut out, record.value.as_deref().unwrap_or_default());
    }
    out.freeze()
}

pub(crate) fn decode_records(mut bytes: Bytes) -> Option<Vec<Record>> {
    let mut records = Vec::new();
    while !bytes.is_empty() {
        let (key, value) = (take_sized(&mut bytes)?, take_sized(&mut bytes)?);
        records
            .push(Record { key: key.to_vec(), value: (!value.is_empty()).then(|| value.to_vec()) });
    }
    Some(records)
}

fn put_sized(out: &mut BytesMut, bytes: &[u8]) {
    out.put_u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    out.put_slice(bytes);
}

fn take_sized(bytes: &mut Bytes) -> Option<Bytes> {
    let length = bytes.try_get_u32().ok()? as usize;
    (length <= bytes.len()).then(|| bytes.split_to(length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_in_a_kafka_request_is_decoded_or_refused() {
        assert_eq!(RestRequest::from_kafka(&DescribeClusterRequest::default()), None);
        let request = RestRequest::new("POST", "/subjects/a%2Fb?deleted=true", "{}");
        let mut kafka = request.to_kafka();
        assert_eq!(RestRequest::from_kafka(&kafka), Some(Ok(request)));
        kafka.unknown_tagged_fields.get_mut(&TAG).unwrap().truncate(20);
        assert_eq!(RestRequest::from_kafka(&kafka).unwrap().unwrap_err().status, 400);
    }

    #[test]
    fn records_keep_their_tombstones() {
        let records =
            [Some(b"{}".to_vec()), None].map(|value| Record { key: b"k".to_vec(), value });
        let encoded = encode_records(&records);
        assert_eq!(decode_records(encoded.slice(..encoded.len() - 1)), None);
        assert_eq!(decode_records(encoded).unwrap(), records);
    }
}
