//! The trait through which the cluster layer passes Kafka requests up to the API layer.
//!
//! These requests arrive on inter-broker listeners, but only the API layer can decode and handle them.

use std::fmt;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use ottla_authentication::AuthSession;
use ottla_platform::sockets::{BoundListener, Incoming};
use ottla_platform::stop::StopSignal;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::NodeId;
use ottla_replication::peer::{ControlError, ControlKind, Fault, PeerError};

/// A pending response to another broker.
pub type ResponseFuture = BoxFuture<'static, Result<Bytes, ControlError>>;

/// Wraps a Kafka error code in a control error.
pub fn control_error(code: ErrorCode, message: impl Into<String>) -> ControlError {
    ControlError { code: code.code().unsigned_abs(), message: message.into() }
}

/// Whether the peer's release does not know the call.
#[must_use]
pub fn is_unsupported(error: &PeerError) -> bool {
    let unsupported = ErrorCode::UnsupportedVersion.code().unsigned_abs();
    matches!(error, PeerError::Fault(Fault::Control { code, .. }) if *code == unsupported)
}

/// A client's connection, as a listener accepted it.
#[derive(Debug)]
pub struct AcceptedClient {
    pub incoming: Incoming,
    /// The bytes of its first request that were already read.
    pub buffered: BytesMut,
    /// Set if the listener has already authenticated the client.
    pub session: Option<Arc<AuthSession>>,
}

/// Handles Kafka protocol requests.
pub trait RequestHandler: Send + Sync + fmt::Debug {
    /// Handles a request that a broker sent on its own behalf, encoded by [`crate::broker_client`].
    fn handle_request(self: Arc<Self>, from: NodeId, encoded: Bytes) -> ResponseFuture;
    /// Handles a client request that another broker forwarded ([`crate::FORWARD`]).
    fn handle_forwarded(self: Arc<Self>, encoded: Bytes) -> ResponseFuture;
    /// Handles a call of another node's balancer ([`crate::NODE_STATUS`], [`crate::BALANCER_REQUEST`]).
    fn handle_balancer_call(self: Arc<Self>, kind: ControlKind, body: Bytes) -> ResponseFuture;
    /// Handles a call of another broker's schema registry ([`crate::SCHEMA_REGISTRY`]).
    fn handle_registry_call(self: Arc<Self>, encoded: Bytes) -> ResponseFuture;
    /// Counts a connection that an inter-broker listener refused.
    fn count_refused_connection(&self);
    /// Tells health that a listener leaves connections waiting.
    fn report_accept_failure(&self, listener: &str, cause: &dyn std::fmt::Display);
    /// Serves a client that connected to an inter-broker listener.
    fn serve_client(
        self: Arc<Self>,
        listener: Arc<BoundListener>,
        client: AcceptedClient,
        stopping: StopSignal,
    ) -> BoxFuture<'static, ()>;
}
