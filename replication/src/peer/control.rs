//! Control calls: the non-Raft requests between brokers, such as forwarding, cluster formation and
//! registration.
//!
//! This module defines only their shape. The broker defines the kinds and handles them.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_protocol::model::NodeId;

use crate::model::GroupId;

/// The type of a control call. The broker assigns the numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ControlKind(pub u16);

/// Asks a follower how long some throttled bytes must wait. The peer links handle this kind themselves.
pub(super) const FOLLOWER_THROTTLE: ControlKind = ControlKind(1_000);
/// Asks a follower how much of a snapshot it has. The same holds for this kind.
pub(super) const SNAPSHOT_OFFER: ControlKind = ControlKind(1_001);

/// Why a control call failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message} (code {code})")]
pub struct ControlError {
    /// An error code defined by the broker.
    pub code: u16,
    pub message: String,
}

/// Handles control calls.
pub trait ControlService: Send + Sync {
    /// The node info to send in a handshake. Called for each inbound and outbound connection.
    fn node_info(&self) -> Bytes;

    /// Whether the peer that sent this node info may be elected in `group`.
    fn may_elect(&self, _group: GroupId, _node_info: &[u8]) -> bool {
        true
    }

    /// Handles a call, in a separate task. The caller may stop waiting before it ends.
    fn handle(
        &self,
        from: NodeId,
        kind: ControlKind,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, ControlError>>;
}
