//! The ids of Raft groups and replicas. They contain no network addresses.

use std::fmt;

pub use ottla_leaders::GroupId;
use ottla_protocol::model::{NodeId, Uuid};

/// Kafka's `Uuid.METADATA_TOPIC_ID`.
pub const METADATA_TOPIC_ID: Uuid = Uuid::from_u128(1);

/// Identifies a replica of a group by the node and the log directory that hold it.
///
/// The directory is part of the identity because a directory that comes back empty has lost its votes and its
/// log. It gets a new id when it is formatted, and so is a different voter (Kafka's KIP-853 identifies voters
/// the same way).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ReplicaId {
    pub node: NodeId,
    pub directory: Uuid,
}

impl ReplicaId {
    /// The voter that has no log: see `ottla_quorum::witness`. Node -1 stands for an abstention.
    pub const WITNESS: Self = Self { node: NodeId(-2), directory: Uuid::nil() };

    #[must_use]
    pub fn is_witness(self) -> bool {
        self == Self::WITNESS
    }
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_witness() {
            return f.write_str("witness");
        }
        write!(f, "{}@{}", self.node, self.directory)
    }
}
