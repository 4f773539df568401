//! A consumer group member's stored metadata and current assignment. Assignments are computed elsewhere.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::partitions::{OwnedPartitions, TopicIdPartition};
use crate::heap_size::heap_size;

/// The metadata that a member sends in its heartbeats.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemberMetadata {
    pub instance_id: Option<Arc<str>>,
    pub rack_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub topics: BTreeSet<Arc<str>>,
    /// A regular expression for further topics; empty where there is none.
    pub regex: Arc<str>,
    pub rebalance_timeout_ms: i32,
    pub assignor: Option<Arc<str>>,
    /// Set for a member that uses the classic protocol.
    pub classic: Option<ClassicMetadata>,
}

heap_size!(MemberMetadata: instance_id, rack_id, client_id, client_host, topics, regex, assignor,
    classic; rebalance_timeout_ms);

/// The additional metadata of a classic protocol member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClassicMetadata {
    pub session_timeout_ms: i32,
    /// In the member's order of preference.
    pub protocols: Vec<Protocol>,
}

heap_size!(ClassicMetadata: protocols; session_timeout_ms);

/// A rebalance protocol that a member supports, with its metadata for the leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Protocol {
    pub name: Arc<str>,
    pub metadata: Bytes,
}

heap_size!(Protocol: name, metadata);

/// A member's reconciliation state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MemberState {
    /// The member has the full assignment of its epoch.
    Stable,
    /// The member must revoke partitions before it can proceed.
    Unrevoked,
    /// The member waits for partitions that other members have not yet revoked.
    Unreleased,
    /// Written by a later version.
    Unknown,
}

impl MemberState {
    pub(crate) const fn code(self) -> i8 {
        match self {
            Self::Stable => 0,
            Self::Unrevoked => 1,
            Self::Unreleased => 2,
            Self::Unknown => 127,
        }
    }

    pub(crate) const fn from_code(code: i8) -> Self {
        match code {
            0 => Self::Stable,
            1 => Self::Unrevoked,
            2 => Self::Unreleased,
            _ => Self::Unknown,
        }
    }
}

/// A member's epoch and the partitions that it owns.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CurrentAssignment {
    pub epoch: i32,
    /// The epoch that the member knew at its last reconciliation step. It still sends this epoch if the
    /// responses since then were lost.
    pub previous_epoch: i32,
    pub state: MemberState,
    pub assigned: OwnedPartitions,
    /// Partitions pending revocation. The member owns them until it confirms the revocation.
    pub revoking: OwnedPartitions,
}

heap_size!(CurrentAssignment: assigned, revoking; epoch, previous_epoch, state);

impl Default for CurrentAssignment {
    fn default() -> Self {
        Self {
            epoch: 0,
            previous_epoch: 0,
            state: MemberState::Stable,
            assigned: OwnedPartitions::new(),
            revoking: OwnedPartitions::new(),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ConsumerMember {
    pub(crate) metadata: MemberMetadata,
    pub(crate) current: CurrentAssignment,
}

heap_size!(ConsumerMember: metadata, current);

impl ConsumerMember {
    pub(crate) fn is_reconciled_to(&self, epoch: i32) -> bool {
        self.current.state == MemberState::Stable && self.current.epoch == epoch
    }

    pub(crate) const fn is_classic(&self) -> bool {
        self.metadata.classic.is_some()
    }

    pub(crate) fn owns(&self, partition: &TopicIdPartition) -> bool {
        let CurrentAssignment { assigned, revoking, .. } = &self.current;
        assigned.contains_key(partition) || revoking.contains_key(partition)
    }

    /// The assigned partitions and those pending revocation. No other member may own them.
    pub(crate) fn owned_partitions(&self) -> impl Iterator<Item = TopicIdPartition> {
        self.current.assigned.keys().chain(self.current.revoking.keys()).copied()
    }
}
