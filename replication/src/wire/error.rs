//! Errors of peer calls, connections and remote handlers, and their wire encoding.
//!
//! The messages name the cause and the fix. These errors are not Kafka protocol responses.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::NodeId;

use crate::wire::primitives::{CodecError, WireReader, WireWrite};

/// Why a call to a peer failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PeerError {
    #[error(
        "no address is known for node {0}: it has never registered, or is missing from \
         controller.quorum.voters"
    )]
    NoAddress(NodeId),
    #[error("node {0} is not connected")]
    NotConnected(NodeId),
    /// The request may or may not have been executed.
    #[error("the connection broke before the response arrived: {0}")]
    Broken(Arc<LinkError>),
    /// The request may or may not have been executed.
    #[error("request timed out after {0:?}")]
    Timeout(Duration),
    #[error(transparent)]
    Rejected(#[from] HandshakeRejection),
    #[error(transparent)]
    Fault(#[from] Fault),
    #[error("the response cannot be read: {0}")]
    Codec(#[from] CodecError),
    #[error("the request cannot be sent: {0}")]
    Unsendable(String),
    #[error("this broker is stopping")]
    Stopping,
}

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the peer closed the connection")]
    Closed,
    #[error("invalid data from the peer: {0}")]
    Codec(#[from] CodecError),
    #[error("invalid frame size of {bytes} bytes (at most {max})")]
    FrameSize { bytes: usize, max: usize },
    #[error("received frame {got}, expected frame {expected}: the network lost or repeated bytes")]
    Sequence { expected: u32, got: u32 },
    #[error("unexpected frame kind")]
    UnexpectedFrame,
    #[error("the peer has not responded to a heartbeat for {0:?}")]
    Silent(Duration),
    #[error("the peer's request backlog has been full for {0:?}")]
    Stalled(Duration),
    #[error("the route to the peer is cut or has changed")]
    NoRoute,
    #[error("connecting took longer than {0:?}")]
    ConnectTimeout(Duration),
    #[error(transparent)]
    Rejected(#[from] HandshakeRejection),
    #[error("this broker is stopping")]
    Stopping,
}

impl LinkError {
    /// Whether the peer was reached, but one side rejected the other.
    #[must_use]
    pub fn is_rejection(&self) -> bool {
        match self {
            Self::Rejected(_) => true,
            // With an OS error code, the error comes from a firewall instead.
            Self::Io(error) if error.raw_os_error().is_none() => {
                matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidData)
            }
            _ => false,
        }
    }

    /// Whether no process listens at the address: the peer is dead rather than slow or cut off.
    #[must_use]
    pub fn is_connection_refused(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }
}

/// Why a broker rejects a handshake.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HandshakeRejection {
    #[error(
        "the peer speaks version {theirs} of the broker protocol and this node up to {ours}; upgrade \
         the older of the two"
    )]
    Version { ours: u16, theirs: u16 },
    #[error(
        "node {node} belongs to cluster {theirs} and not to {ours}: an address in \
         controller.quorum.voters or bootstrap.servers leads to another cluster, or log.dirs was \
         copied from one"
    )]
    Cluster { node: NodeId, ours: String, theirs: String },
    #[error(
        "the address of node {expected} leads to node {actual}: correct the address, or the node.id of \
         that broker"
    )]
    Node { expected: NodeId, actual: NodeId },
    #[error(
        "two brokers run with node.id={node}; give each its own, and never start a copy of a broker's \
         log.dirs beside it"
    )]
    DuplicateNode { node: NodeId },
    #[error("the other node is stopping or restarting")]
    Stopping,
}

/// An error response from the peer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Fault {
    #[error("the node has no replica of this partition, or has not opened it yet")]
    NoSuchGroup,
    #[error("the partition's replica is in another log directory than the one addressed")]
    OtherDirectory,
    #[error("the partition's replica has stopped: {0}")]
    Stopped(String),
    #[error("cannot receive the snapshot: {0}")]
    Snapshot(String),
    #[error("the request cannot be read: {0}")]
    Unreadable(String),
    /// An error from `ControlService`.
    #[error("{message} (code {code})")]
    Control { code: u16, message: String },
}

/// Longest text that is sent with an error.
const TEXT_MAX: usize = 1024;

fn put_text(out: &mut Vec<u8>, text: &str) {
    let end = text.floor_char_boundary(TEXT_MAX);
    out.put_bytes(text.get(..end).unwrap_or_default().as_bytes());
}

impl Fault {
    /// Appends the wire encoding.
    pub fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::NoSuchGroup => out.push(0),
            Self::OtherDirectory => out.push(1),
            Self::Stopped(reason) => {
                out.push(2);
                put_text(out, reason);
            }
            Self::Snapshot(reason) => {
                out.push(3);
                put_text(out, reason);
            }
            Self::Unreadable(reason) => {
                out.push(4);
                put_text(out, reason);
            }
            Self::Control { code, message } => {
                out.push(5);
                out.put_varint(u64::from(*code));
                put_text(out, message);
            }
        }
    }

    /// Decodes the output of [`Self::put`].
    pub fn read(read: &mut WireReader) -> Result<Self, CodecError> {
        Ok(match read.u8("a fault")? {
            0 => Self::NoSuchGroup,
            1 => Self::OtherDirectory,
            2 => Self::Stopped(read.text("a reason")?),
            3 => Self::Snapshot(read.text("a reason")?),
            4 => Self::Unreadable(read.text("a reason")?),
            5 => Self::Control {
                code: u16::try_from(read.varint("a code")?)
                    .map_err(|_| CodecError::Overflow("a code"))?,
                message: read.text("a message")?,
            },
            tag => return Err(CodecError::Tag { what: "a fault", tag }),
        })
    }
}

impl HandshakeRejection {
    /// Appends the wire encoding.
    pub fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Version { ours, theirs } => {
                out.push(0);
                out.put_varint(u64::from(*ours));
                out.put_varint(u64::from(*theirs));
            }
            Self::Cluster { node, ours, theirs } => {
                out.push(1);
                out.put_node(*node);
                put_text(out, ours);
                put_text(out, theirs);
            }
            Self::Node { expected, actual } => {
                out.push(2);
                out.put_node(*expected);
                out.put_node(*actual);
            }
            Self::DuplicateNode { node } => {
                out.push(3);
                out.put_node(*node);
            }
            Self::Stopping => out.push(4),
        }
    }

    /// Decodes the output of [`Self::put`].
    pub fn read(read: &mut WireReader) -> Result<Self, CodecError> {
        let version = |read: &mut WireReader| {
            u16::try_from(read.varint("a version")?).map_err(|_| CodecError::Overflow("a version"))
        };
        Ok(match read.u8("a refusal")? {
            0 => Self::Version { ours: version(read)?, theirs: version(read)? },
            1 => Self::Cluster {
                node: read.node()?,
                ours: read.text("a cluster id")?,
                theirs: read.text("a cluster id")?,
            },
            2 => Self::Node { expected: read.node()?, actual: read.node()? },
            3 => Self::DuplicateNode { node: read.node()? },
            4 => Self::Stopping,
            tag => return Err(CodecError::Tag { what: "a refusal", tag }),
        })
    }
}
