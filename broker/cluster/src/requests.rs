//! Kafka requests that brokers send each other.
//!
//! Owns: the envelope of a request on a link, the short way for the broker itself, the deadline, and what the
//! lack of an answer means. Never: what a request means (the edge answers it), or sends one again.
//!
//! A request may have been carried out although no answer came: only such are sent as bear to be repeated.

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

use crate::edge::Edge;
use crate::{ASK, Cluster};

/// Why there is no answer to use.
#[derive(Clone, Debug, Error)]
pub enum Unanswered {
    /// It may have been carried out.
    #[error("node {node} does not answer: {reason}")]
    Link { node: NodeId, reason: PeerError },
    /// It may have been carried out.
    #[error("this broker did not answer itself within {0:?}")]
    Timeout(Duration),
    #[error("node {node} runs a version that does not know the request: {reason}; upgrade it")]
    Outdated { node: NodeId, reason: String },
    #[error("{name} between brokers is not understood: {reason}")]
    Invalid { name: &'static str, reason: String },
}

impl Unanswered {
    /// Whether the same request may do better later, there or at another broker.
    #[must_use]
    pub const fn may_retry(&self) -> bool {
        !matches!(self, Self::Invalid { .. })
    }
}

/// Asks brokers, of which this is one.
#[derive(Debug)]
pub struct BrokerRequests {
    me: NodeId,
    /// Set where there are other brokers.
    cluster: Option<Arc<Cluster>>,
    clock: Clock,
    /// Answers what this broker asks itself.
    edge: OnceLock<Weak<dyn Edge>>,
}

impl BrokerRequests {
    #[must_use]
    pub fn new(me: NodeId, cluster: Option<&Arc<Cluster>>, clock: &Clock) -> Self {
        let (cluster, clock) = (cluster.cloned(), Arc::clone(clock));
        Self { me, cluster, clock, edge: OnceLock::new() }
    }

    /// From now on this broker can ask itself.
    pub fn answered_by(&self, edge: Weak<dyn Edge>) {
        // Only the first counts, and there is one.
        let _first = self.edge.set(edge);
    }

    /// Asks a broker and waits for its answer.
    ///
    /// # Errors
    /// There is none within `allowed`. What the broker itself refuses stands in its answer.
    pub async fn ask<Q>(
        &self,
        node: NodeId,
        version: i16,
        request: &Q,
        allowed: Duration,
    ) -> Result<Q::Response, Unanswered>
    where
        Q: Request,
        Q::Response: Decodable + HeaderVersion,
    {
        let name = guard::shape(Q::KEY).map_or("an unknown request", guard::RequestShape::name);
        let invalid = |reason: String| Unanswered::Invalid { name, reason };
        let mut packed = BytesMut::new();
        packed.put_i16(Q::KEY);
        packed.put_i16(version);
        request.encode(&mut packed, version).map_err(|error| invalid(error.to_string()))?;
        let packed = packed.freeze();
        let mut answer = if node == self.me {
            let Some(edge) = self.edge.get().and_then(Weak::upgrade) else {
                return Err(Unanswered::Link { node, reason: PeerError::NotConnected(node) });
            };
            let answering = edge.answer(node, packed);
            let deadline = self.clock.now().mono.plus(allowed);
            let answer = tokio::select! {
                biased;
                answer = answering => answer,
                () = self.clock.sleep_until(deadline) => return Err(Unanswered::Timeout(allowed)),
            };
            answer.map_err(|error| of_code(node, name, error.code, error.message))?
        } else {
            let Some(cluster) = &self.cluster else {
                return Err(Unanswered::Link { node, reason: PeerError::NoAddress(node) });
            };
            let called = cluster.peers.call_unless_down(node, ASK, packed, allowed).await;
            called.map_err(|error| of_link(node, name, error))?
        };
        // The frame's length, of which the link has taken care.
        if answer.len() < 4 {
            return Err(invalid("the answer is empty".to_owned()));
        }
        answer.advance(4);
        let read = ResponseHeader::decode(&mut answer, Q::Response::header_version(version))
            .and_then(|_| Q::Response::decode(&mut answer, version));
        read.map_err(|error| invalid(format!("the answer does not decode: {error}")))
    }
}

fn of_link(node: NodeId, name: &'static str, error: PeerError) -> Unanswered {
    match error {
        PeerError::Fault(Fault::Control { code, message }) => of_code(node, name, code, message),
        PeerError::Codec(_) | PeerError::Unsendable(_) => {
            Unanswered::Invalid { name, reason: error.to_string() }
        }
        reason => Unanswered::Link { node, reason },
    }
}

fn of_code(node: NodeId, name: &'static str, code: u16, reason: String) -> Unanswered {
    let known = i16::try_from(code).map_or(ErrorCode::UnknownServerError, ErrorCode::from_code);
    match known {
        ErrorCode::UnsupportedVersion => Unanswered::Outdated { node, reason },
        ErrorCode::InvalidRequest => Unanswered::Invalid { name, reason },
        _ => {
            let fault = Fault::Control { code, message: reason };
            Unanswered::Link { node, reason: PeerError::Fault(fault) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_nobody_understands_is_not_asked_again() {
        let of = |code: ErrorCode| {
            of_code(NodeId(1), "Metadata", code.code().unsigned_abs(), String::new())
        };
        assert!(!of(ErrorCode::InvalidRequest).may_retry());
        let outdated = of(ErrorCode::UnsupportedVersion);
        assert!(matches!(outdated, Unanswered::Outdated { .. }) && outdated.may_retry());
        assert!(matches!(of(ErrorCode::NotController), Unanswered::Link { .. }));
    }
}
