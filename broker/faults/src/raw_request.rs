//! [`RawRequest`]: a request as the broker received it, with its body not yet decoded.

use std::sync::Arc;

use bytes::Bytes;
use ottla_authorization::TopicLookup;

/// A request's header fields, origin and encoded body.
#[derive(Clone, Copy)]
#[allow(missing_debug_implementations, reason = "topics need not be Debug")]
pub struct RawRequest<'a> {
    pub key: i16,
    pub api: &'static str,
    pub version: i16,
    pub correlation_id: i32,
    pub broker: i32,
    pub client: Option<&'a Arc<str>>,
    /// The client's TCP port, which tells its connections apart.
    pub client_port: u16,
    pub body: &'a Bytes,
    pub topics: &'a Arc<dyn TopicLookup>,
    pub at_ms: i64,
}
