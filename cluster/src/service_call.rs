//! Typed calls between the same service on two nodes, as JSON in a tagged field of DescribeCluster.
//!
//! The extension names the service. A node that cannot serve a call responds with an empty field or `null`.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::DescribeClusterRequest;
use ottla_protocol::extensions::Extension;
use ottla_protocol::model::NodeId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use crate::broker_client::{BrokerClient, BrokerRequestError};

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

/// The field for a call or its result.
pub fn encode(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).unwrap_or_default().into()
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
        service: &Extension,
        call: &(impl Serialize + Sync),
        timeout: Duration,
    ) -> Result<T, CallError> {
        let tag = service.tag();
        let request =
            DescribeClusterRequest::default().with_unknown_tagged_field(tag, encode(call));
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
