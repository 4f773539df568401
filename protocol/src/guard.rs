//! The guard: checks the lengths and counts of a request or response before it is decoded.
//!
//! The check verifies that every count and length fits the remaining bytes, and estimates the memory of the
//! decoded request. It does not allocate or interpret fields.
//! Invariant: a body that passes is safe to decode with kafka-protocol. That crate sizes vectors from counts
//! on the wire, so four unchecked bytes could abort the process.
//!
//! The guard rejects some bodies that Kafka accepts, because kafka-protocol cannot read them: those with a
//! length below -1, or with a nullable struct whose presence byte is neither 1 nor negative. Strings with
//! invalid UTF-8 pass the guard and fail to decode; [`repair_utf8()`] repairs them. Like Kafka, the guard
//! accepts trailing bytes, and tags that repeat or are out of order.

#[rustfmt::skip]
mod response_shapes;
pub mod sample;
mod shape;
mod utf8;
#[rustfmt::skip]
mod shapes;
mod walk;

#[cfg(test)]
mod tests;

use bytes::{Buf as _, Bytes};
use kafka_protocol::protocol::{Decodable as _, Request};

pub use self::shape::Request as RequestShape;
use self::walk::Walker;

/// A decoded response may take this many times its size, within [`RESPONSE_MEMORY`].
const RESPONSE_MEMORY_RATIO: usize = 32;
const RESPONSE_MEMORY: (usize, usize) = (4 << 20, 1 << 30);

/// The size of a request body, on the wire and in memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BodyCost {
    /// The estimated memory of the decoded request. Excludes strings and records, which remain slices of the
    /// frame.
    pub decoded_bytes: usize,
    /// The length of the body on the wire.
    pub body_bytes: usize,
    /// The number of bytes after the body. Kafka ignores them.
    pub trailing_bytes: usize,
}

/// Why the guard rejects a body. Kafka closes the connection in each case.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum GuardError {
    #[error("API key {0} does not exist")]
    UnknownApi(i16),
    #[error(
        "version {version} of API key {key} is not supported, only {from} to {to}; clients of \
         0.11 and newer choose one of these"
    )]
    UnknownVersion { key: i16, version: i16, from: i16, to: i16 },
    #[error("the body ends at byte {at}, within a field")]
    Truncated { at: usize },
    #[error("at byte {at}, a length or count of {len} does not fit the {left} bytes left")]
    TooLong { at: usize, len: u32, left: usize },
    #[error("at byte {at}, {len} is not a valid length")]
    Negative { at: usize, len: i32 },
    #[error("at byte {at}, a string of {len} bytes exceeds the limit of {max}")]
    LongText { at: usize, len: usize, max: usize },
    #[error("at byte {at}, a non-nullable field is null")]
    Null { at: usize },
    #[error("at byte {at}, a varint has too many bytes")]
    Overlong { at: usize },
    #[error("at byte {at}, tag {tag} is not valid in this version")]
    Tag { at: usize, tag: u32 },
    #[error("the body has more than {max} unknown tagged fields")]
    Tags { max: usize },
    #[error("decoding it would take {bytes} bytes of memory")]
    Memory { bytes: usize },
}

/// The shape of a request, or `None` for an unknown API key.
#[must_use]
pub fn shape(api_key: i16) -> Option<&'static RequestShape> {
    let index = shapes::REQUESTS.binary_search_by_key(&api_key, |request| request.key).ok()?;
    shapes::REQUESTS.get(index)
}

/// The shapes of all requests, sorted by API key.
#[must_use]
pub fn requests() -> &'static [RequestShape] {
    shapes::REQUESTS
}

/// Checks every length and count of a request body.
///
/// # Errors
/// The first violation found. The body must not be decoded then.
pub fn check(api_key: i16, version: i16, body: &[u8]) -> Result<BodyCost, GuardError> {
    let request = shape(api_key).ok_or(GuardError::UnknownApi(api_key))?;
    let &RequestShape { key, from, to, .. } = request;
    if version < from || version > to {
        return Err(GuardError::UnknownVersion { key, version, from, to });
    }
    let mut walk = Walker::new(body, version, request.is_flexible(version));
    walk.structure(request.body)?;
    Ok(BodyCost {
        decoded_bytes: walk.decoded_bytes() + request.body.memory,
        body_bytes: walk.position(),
        trailing_bytes: body.len() - walk.position(),
    })
}

/// Removes the header from a response, and returns its correlation id.
///
/// # Errors
/// The header is malformed.
pub fn take_response_header(response: &mut Bytes, header_version: i16) -> Result<i32, GuardError> {
    let correlation_id = response.try_get_i32().map_err(|_| GuardError::Truncated { at: 0 })?;
    if header_version >= 1 {
        response.advance(check_tags(response)?);
    }
    Ok(correlation_id)
}

/// Checks and decodes the body of a response to `R`.
///
/// # Errors
/// The body is malformed, or would take far more memory than its size.
pub fn decode_response<R: Request>(mut body: Bytes, version: i16) -> anyhow::Result<R::Response> {
    check_response(R::KEY, version, &body)?;
    R::Response::decode(&mut body, version)
}

fn response_shape(api_key: i16) -> Option<&'static RequestShape> {
    response_shapes::RESPONSES.iter().find(|response| response.key == api_key)
}

fn check_response(api_key: i16, version: i16, body: &[u8]) -> Result<(), GuardError> {
    let response = response_shape(api_key).ok_or(GuardError::UnknownApi(api_key))?;
    let mut walk = Walker::new(body, version, response.is_flexible(version)).of_response();
    walk.structure(response.body)?;
    let (bytes, (min, max)) = (walk.decoded_bytes(), RESPONSE_MEMORY);
    if bytes > body.len().saturating_mul(RESPONSE_MEMORY_RATIO).clamp(min, max) {
        return Err(GuardError::Memory { bytes });
    }
    Ok(())
}

/// Copies a body that failed to decode, substituting replacement characters for invalid UTF-8 in its strings,
/// as Kafka does. Returns `None` if the failure has another cause.
#[must_use]
pub fn repair_utf8(api_key: i16, version: i16, body: &[u8]) -> Option<Bytes> {
    utf8::repair_utf8(shape(api_key)?, version, body)
}

/// Checks the tagged fields of a header and returns their length in bytes.
pub(crate) fn check_tags(bytes: &[u8]) -> Result<usize, GuardError> {
    const NONE: shape::Struct = shape::s(0, &[]);
    let mut walk = Walker::new(bytes, 0, true);
    walk.tags(&NONE)?;
    Ok(walk.position())
}

/// A request body that has passed the guard.
#[derive(Clone, Debug)]
pub struct CheckedBody {
    api_key: i16,
    version: i16,
    cost: BodyCost,
    body: Bytes,
}

impl CheckedBody {
    /// Checks `body` and stores it with its cost.
    ///
    /// # Errors
    /// See [`check`].
    pub fn new(api_key: i16, version: i16, body: Bytes) -> Result<Self, GuardError> {
        let cost = check(api_key, version, &body)?;
        Ok(Self { api_key, version, cost, body })
    }

    #[must_use]
    pub const fn api_key(&self) -> i16 {
        self.api_key
    }

    #[must_use]
    pub const fn version(&self) -> i16 {
        self.version
    }

    #[must_use]
    pub const fn cost(&self) -> BodyCost {
        self.cost
    }

    /// The body, including any trailing bytes.
    #[must_use]
    pub const fn body(&self) -> &Bytes {
        &self.body
    }
}
