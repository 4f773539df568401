//! Sends Kafka requests to other brokers, or directly to this one.
//!
//! Wraps a request for the peer link, applies the timeout and classifies failures. It does not interpret
//! requests (the request handler does) or retry them.
//!
//! A request may have been executed although no response came, so only requests that are safe to repeat are
//! sent.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use kafka_protocol::messages::ResponseHeader;
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request};
use ottla_platform::clock::Clock;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::guard;
use ottla_protocol::model::NodeId;
use ottla_replication::peer::{Fault, PeerError};
use thiserror::Error;

use crate::request_handler::RequestHandler;
use crate::{BROKER_REQUEST, Cluster};

/// Why a request got no usable response.
#[derive(Clone, Debug, Error)]
pub enum BrokerRequestError {
    /// The request may have been executed.
    #[error("node {node} does not respond: {reason}")]
    Link { node: NodeId, reason: PeerError },
    /// The request may have been executed.
    #[error("a request to this broker itself timed out after {0:?}")]
    Timeout(Duration),
    #[error("node {node} runs a version that does not know the request: {reason}; upgrade it")]
    Outdated { node: NodeId, reason: String },
    #[error("invalid inter-broker message for {name}: {reason}")]
    Invalid { name: &'static str, reason: String },
}

impl BrokerRequestError {
    /// Whether a retry may succeed, on the same broker or another.
    #[must_use]
    pub const fn may_retry(&self) -> bool {
        !matches!(self, Self::Invalid { .. })
    }
}

/// Sends requests to any broker, including this one.
#[derive(Debug)]
pub struct BrokerClient {
    me: NodeId,
    /// `None` on a standalone node.
    cluster: Option<Arc<Cluster>>,
    clock: Clock,
    /// Handles the requests that this broker sends to itself.
    handler: OnceLock<Weak<dyn RequestHandler>>,
}

impl BrokerClient {
    #[must_use]
    pub fn new(me: NodeId, cluster: Option<&Arc<Cluster>>, clock: &Clock) -> Self {
        let (cluster, clock) = (cluster.cloned(), Arc::clone(clock));
        Self { me, cluster, clock, handler: OnceLock::new() }
    }

    /// Enables requests to this broker itself.
    pub fn set_handler(&self, handler: Weak<dyn RequestHandler>) {
        // Called only once; a second call would be ignored.
        let _first = self.handler.set(handler);
    }

    /// Sends a request to a broker and waits for the response.
    ///
    /// # Errors
    /// No response arrives within the timeout. The broker's own rejections are in the response.
    pub async fn send<Q>(
        &self,
        node: NodeId,
        version: i16,
        request: &Q,
        timeout: Duration,
    ) -> Result<Q::Response, BrokerRequestError>
    where
        Q: Request,
        Q::Response: Decodable + HeaderVersion,
    {
        let name = guard::shape(Q::KEY).map_or("an unknown request", guard::RequestShape::name);
        let invalid = |reason: String| BrokerRequestError::Invalid { name, reason };
        let mut encoded = BytesMut::new();
        encoded.put_i16(Q::KEY);
        encoded.put_i16(version);
        request.encode(&mut encoded, version).map_err(|error| invalid(error.to_string()))?;
        let encoded = encoded.freeze();
        let mut response = if node == self.me {
            let Some(handler) = self.handler.get().and_then(Weak::upgrade) else {
                return Err(BrokerRequestError::Link {
                    node,
                    reason: PeerError::NotConnected(node),
                });
            };
            let pending = handler.handle_request(node, encoded);
            let deadline = self.clock.now().mono.plus(timeout);
            let response = tokio::select! {
                biased;
                response = pending => response,
                () = self.clock.sleep_until(deadline) => {
                    return Err(BrokerRequestError::Timeout(timeout))
                }
            };
            response.map_err(|error| from_error_code(node, name, error.code, error.message))?
        } else {
            let Some(cluster) = &self.cluster else {
                return Err(BrokerRequestError::Link { node, reason: PeerError::NoAddress(node) });
            };
            let called =
                cluster.peers.call_unless_down(node, BROKER_REQUEST, encoded, timeout).await;
            called.map_err(|error| from_peer_error(node, name, error))?
        };
        // Skips the frame length; the peer link does its own framing.
        if response.len() < 4 {
            return Err(invalid("the response is empty".to_owned()));
        }
        response.advance(4);
        let read = ResponseHeader::decode(&mut response, Q::Response::header_version(version))
            .and_then(|_| Q::Response::decode(&mut response, version));
        read.map_err(|error| invalid(format!("cannot decode the response: {error}")))
    }
}

fn from_peer_error(node: NodeId, name: &'static str, error: PeerError) -> BrokerRequestError {
    match error {
        PeerError::Fault(Fault::Control { code, message }) => {
            from_error_code(node, name, code, message)
        }
        PeerError::Codec(_) | PeerError::Unsendable(_) => {
            BrokerRequestError::Invalid { name, reason: error.to_string() }
        }
        reason => BrokerRequestError::Link { node, reason },
    }
}

fn from_error_code(
    node: NodeId,
    name: &'static str,
    code: u16,
    reason: String,
) -> BrokerRequestError {
    let known = i16::try_from(code).map_or(ErrorCode::UnknownServerError, ErrorCode::from_code);
    match known {
        ErrorCode::UnsupportedVersion => BrokerRequestError::Outdated { node, reason },
        ErrorCode::InvalidRequest => BrokerRequestError::Invalid { name, reason },
        _ => {
            let fault = Fault::Control { code, message: reason };
            BrokerRequestError::Link { node, reason: PeerError::Fault(fault) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_request_is_not_retried() {
        let error_for = |code: ErrorCode| {
            from_error_code(NodeId(1), "Metadata", code.code().unsigned_abs(), String::new())
        };
        assert!(!error_for(ErrorCode::InvalidRequest).may_retry());
        let outdated = error_for(ErrorCode::UnsupportedVersion);
        assert!(matches!(outdated, BrokerRequestError::Outdated { .. }) && outdated.may_retry());
        assert!(matches!(error_for(ErrorCode::NotController), BrokerRequestError::Link { .. }));
    }
}
