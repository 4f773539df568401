//! What the console and the REST API need to act for a user within the broker: Kafka requests, the schema
//! registry with that user's permissions, and the decoding of records.
//!
//! This crate has no authorization rules. The broker checks each request as it would a Kafka client's.

pub mod decoder;
pub mod frame;
pub mod registry;
pub mod schema_loader;

use bytes::Bytes;
use ottla_protocol::model::NodeId;

/// A Kafka request that the broker handles or forwards for a user.
#[derive(Clone, Debug)]
pub struct UserRequest {
    /// The broker that must handle the request; `None` for any broker.
    pub node: Option<NodeId>,
    pub api_key: i16,
    pub api_version: i16,
    pub body: Bytes,
    pub response: ResponseSize,
}

/// The size of the response that the sender of a request is prepared for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseSize {
    Small,
    /// The sender has reserved this much memory.
    Reserved(usize),
    /// A larger response is replaced with an empty frame. A request that waits for records then needs no
    /// memory for a batch of any size.
    EmptyAbove(usize),
}
