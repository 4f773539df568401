//! Typed calls between the same service on two nodes, as JSON in a tagged field of DescribeCluster.
//!
//! The extension names the service. Each call is declared once, as a [`Method`] with both of its types.
//! A node that cannot serve a call responds with an empty field or `null`.

use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::DescribeClusterRequest;
use ottla_protocol::extensions::Extension;
use ottla_protocol::model::NodeId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use crate::broker_client::{BrokerClient, BrokerRequestError};
pub use crate::json_call::encode;

/// Why a call has no result.
#[derive(Debug, Error)]
pub enum CallError {
    #[error(transparent)]
    Request(#[from] BrokerRequestError),
    #[error("node {0} runs a release without this service")]
    NoService(NodeId),
    #[error("node {0} is stopping, or its build does not know the call")]
    NotServed(NodeId),
    #[error("node {0} could not finish the call")]
    Unfinished(NodeId),
    #[error("cannot decode the response of node {0}: {1}")]
    Malformed(NodeId, serde_json::Error),
}

/// One call of a service.
#[derive(Debug)]
pub struct Method<Request, Response> {
    tag: i32,
    encode: fn(Request) -> Bytes,
    response: PhantomData<fn() -> Response>,
}

/// An encoded call, which may be sent to several nodes.
#[derive(Debug)]
pub struct ServiceRequest<Response> {
    tag: i32,
    body: Bytes,
    response: PhantomData<fn() -> Response>,
}

impl<Request, Response: Serialize> Method<Request, Response> {
    /// `encode` writes the request as the variant by which the service recognises this call.
    #[must_use]
    pub const fn new(service: &Extension, encode: fn(Request) -> Bytes) -> Self {
        Self { tag: service.tag(), encode, response: PhantomData }
    }

    pub fn request(&self, request: Request) -> ServiceRequest<Response> {
        ServiceRequest { tag: self.tag, body: (self.encode)(request), response: PhantomData }
    }

    /// Encodes a handler's response.
    pub fn respond(&self, response: &Response) -> Bytes {
        encode(response)
    }

    /// Without a response, the caller gets [`CallError::Unfinished`].
    pub fn respond_if_finished(&self, response: Option<&Response>) -> Bytes {
        encode(&response)
    }
}

fn decode<T: DeserializeOwned>(node: NodeId, field: Option<&[u8]>) -> Result<T, CallError> {
    match field {
        None => Err(CallError::NoService(node)),
        Some(b"") => Err(CallError::NotServed(node)),
        Some(b"null") => Err(CallError::Unfinished(node)),
        Some(json) => {
            serde_json::from_slice(json).map_err(|error| CallError::Malformed(node, error))
        }
    }
}

impl BrokerClient {
    /// Calls a service on another node, or on this one.
    ///
    /// # Errors
    /// No result arrives within the timeout. The call may have been executed.
    pub async fn call<T: DeserializeOwned>(
        &self,
        node: NodeId,
        call: &ServiceRequest<T>,
        timeout: Duration,
    ) -> Result<T, CallError> {
        let tag = call.tag;
        let request =
            DescribeClusterRequest::default().with_unknown_tagged_field(tag, call.body.clone());
        let response = self.send(node, 0, &request, timeout).await?;
        decode(node, response.unknown_tagged_fields.get(&tag).map(|field| &field[..]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_missing_result_keeps_its_cause() {
        let read = |field: Option<&str>| decode::<u8>(NodeId(2), field.map(str::as_bytes));
        assert!(matches!(read(Some("7")), Ok(7)));
        assert!(matches!(read(None), Err(CallError::NoService(_))));
        assert!(matches!(read(Some("")), Err(CallError::NotServed(_))));
        assert!(matches!(read(Some("null")), Err(CallError::Unfinished(_))));
        assert!(read(Some("[]")).unwrap_err().to_string().contains("expected u8"));
    }
}
