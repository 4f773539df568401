//! A control call whose request and response are JSON.
//!
//! The module that owns a call declares it once, as a constant with its number and both types. Sender and
//! handler use that constant, so they cannot disagree. The numbers are in the crate's root.

use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::NodeId;
use ottla_replication::peer::{ControlError, ControlKind, PeerError, Peers};
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use crate::request_handler::{control_error, is_unsupported};

#[derive(Debug)]
pub struct JsonCall<Request, Response> {
    kind: ControlKind,
    types: PhantomData<fn(Request) -> Response>,
}

/// Why a call has no response.
#[derive(Debug, Error)]
pub enum JsonCallError {
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("cannot decode the response: {0}")]
    Malformed(#[from] serde_json::Error),
}

impl JsonCallError {
    /// Whether the peer's release does not know the call.
    #[must_use]
    pub fn is_unsupported(&self) -> bool {
        matches!(self, Self::Peer(error) if is_unsupported(error))
    }
}

impl<Request, Response> JsonCall<Request, Response>
where
    Request: Serialize + DeserializeOwned,
    Response: Serialize + DeserializeOwned,
{
    #[must_use]
    pub const fn new(kind: ControlKind) -> Self {
        Self { kind, types: PhantomData }
    }

    /// Calls a peer, and fails early if it goes down.
    ///
    /// # Errors
    /// No usable response arrives in time. The call may have been executed.
    pub async fn send(
        &self,
        peers: &Peers,
        node: NodeId,
        request: &Request,
        timeout: Duration,
    ) -> Result<Response, JsonCallError> {
        let response = peers.call_unless_down(node, self.kind, encode(request), timeout).await?;
        Ok(serde_json::from_slice(&response)?)
    }

    /// Calls a peer, and waits for the whole timeout even if it seems to be down.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn send_and_wait(
        &self,
        peers: &Peers,
        node: NodeId,
        request: &Request,
        timeout: Duration,
    ) -> Result<Response, JsonCallError> {
        let response = peers.call(node, self.kind, encode(request), timeout).await?;
        Ok(serde_json::from_slice(&response)?)
    }

    /// Calls the node at an address, to which there may be no link. Also returns its id.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn send_to_address(
        &self,
        peers: &Peers,
        address: &str,
        request: &Request,
        timeout: Duration,
    ) -> Result<(NodeId, Response), JsonCallError> {
        let (peer, response) = peers.call_at(address, self.kind, encode(request), timeout).await?;
        Ok((peer.node, serde_json::from_slice(&response)?))
    }

    /// Decodes the request for a handler.
    ///
    /// # Errors
    /// The body is not such a request.
    pub fn request(&self, body: &[u8]) -> Result<Request, ControlError> {
        serde_json::from_slice(body)
            .map_err(|error| control_error(ErrorCode::InvalidRequest, error.to_string()))
    }

    /// Encodes a handler's response.
    pub fn respond(&self, response: &Response) -> Bytes {
        encode(response)
    }
}

/// The JSON of a call between nodes, or of its response.
pub fn encode(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).unwrap_or_default().into()
}
