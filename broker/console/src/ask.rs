//! Kafka requests of whoever looks at the page.
//!
//! Owns: encoding a question, decoding its answer, and how long one is waited for. Never: decides what is
//! asked, or asks twice.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request, StrBytes};
use ottla_platform::clock::Clock;
use ottla_platform::lane::Lane;
use ottla_protocol::guard;
use ottla_protocol::model::NodeId;
use ottla_security::Principal;

use crate::frame;
use crate::host::{Caller, Question, Sight};
use crate::problem::Problem;
use crate::sieve::Sieve;

/// Longer than a controller takes that has to elect another one first.
const PATIENCE: Duration = Duration::from_secs(35);
/// On a busy machine a lane gets little of the processor. Another broker's silence ends sooner, with its
/// link.
const PATIENCE_IN_LANE: Duration = Duration::from_secs(300);

/// By which a Fetch says that no application depends on it.
pub(crate) const ONLOOKER: i32 = -2;

/// Somebody who asks.
#[derive(Clone, Debug)]
pub(crate) struct User {
    caller: Arc<dyn Caller>,
    clock: Clock,
    lane: Option<Lane>,
    sieve: Option<Sieve>,
}

impl User {
    pub(crate) fn new(caller: Arc<dyn Caller>, clock: &Clock) -> Self {
        Self { caller, clock: Arc::clone(clock), lane: None, sieve: None }
    }

    /// The same, whose long answers are read in this lane, or sifted by another broker.
    pub(crate) fn in_lane(&self, lane: &Lane, sieve: Option<Sieve>) -> Self {
        Self { lane: Some(lane.clone()), sieve, ..self.clone() }
    }

    pub(crate) fn principal(&self) -> Principal {
        self.caller.principal()
    }

    /// Whoever has the same sees the same.
    pub(crate) fn view(&self) -> String {
        format!("{} from {}", self.caller.principal(), self.caller.address())
    }

    /// What it may describe; `None` for everything.
    pub(crate) fn sight(&self) -> Option<Sight> {
        self.caller.sight()
    }

    pub(crate) const fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Asks any broker.
    pub(crate) async fn ask<Q>(&self, version: i16, request: &Q) -> Result<Q::Response, Problem>
    where
        Q: Request,
        Q::Response: Decodable + HeaderVersion,
    {
        self.ask_of(None, version, request).await
    }

    /// Asks the broker that has the answer.
    pub(crate) async fn ask_node<Q>(
        &self,
        node: i32,
        version: i16,
        request: &Q,
    ) -> Result<Q::Response, Problem>
    where
        Q: Request,
        Q::Response: Decodable + HeaderVersion,
    {
        self.ask_of(Some(NodeId(node)), version, request).await
    }

    async fn ask_of<Q>(
        &self,
        node: Option<NodeId>,
        version: i16,
        request: &Q,
    ) -> Result<Q::Response, Problem>
    where
        Q: Request,
        Q::Response: Decodable + HeaderVersion,
    {
        let name = guard::shape(Q::KEY).map_or("a request", guard::RequestShape::name);
        let mut body = BytesMut::new();
        let encoded = request.encode(&mut body, version);
        encoded.map_err(|error| Problem::invalid(format!("{name}: {error}")))?;
        let answer = self.exchange(node, (Q::KEY, version), body.freeze()).await;
        let opened = answer.and_then(|frame| frame::opened(frame, version));
        let (_, answer) = opened.map_err(|reason| Problem::silent(format!("{name}: {reason}")))?;
        Ok(answer)
    }

    /// The part of a request that does not depend on its type, so that it is compiled once.
    async fn exchange(
        &self,
        node: Option<NodeId>,
        (api_key, api_version): (i16, i16),
        body: Bytes,
    ) -> Result<Bytes, String> {
        let (lane, sieve) = (self.lane.clone(), self.sieve.clone());
        let question = Question { node, api_key, api_version, body, lane, sieve };
        let patience = if self.lane.is_some() { PATIENCE_IN_LANE } else { PATIENCE };
        let deadline = self.clock.now().mono.plus(patience);
        tokio::select! {
            biased;
            answer = self.caller.call(question) => answer,
            () = self.clock.sleep_until(deadline) => Err("it took too long".to_owned()),
        }
    }
}

/// A string of the protocol.
pub(crate) fn text(of: &str) -> StrBytes {
    StrBytes::from_string(of.to_owned())
}
