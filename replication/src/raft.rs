//! Replicates a partition as a Raft group, by running openraft over the partition's own log.
//!
//! Defines groups, replicas and entries, and a group's storage, state machine and handle. `peer` has the
//! sockets, and the cluster metadata decides which groups exist.
//!
//! Invariant: an entry with records is one v2 batch in the partition's log and is stored nowhere else. An
//! entry without records is stored in the replica journal and takes no offset.

pub mod defects;
pub mod entry;
pub mod entry_map;
mod group;
mod group_log;
pub mod identity;
pub mod journal;
mod leadership_transfer;
mod log_store;
mod membership;
mod proposer;
mod quorum;
pub mod reidentify;
mod remote_state;
mod rpc;
mod runtime;
mod snapshot;
mod snapshot_install;
pub(crate) mod space;
mod stall;
mod state_machine;
#[cfg(test)]
mod tests;

pub use entry::{Batch, Entry, InFlightProposal, Payload, Probe, Proposal};
#[cfg(test)]
pub(crate) use group::SNAPSHOT_STEP_TIMEOUT;
pub use group::{FollowerProgress, Group, GroupError, GroupParts, GroupSettings};
pub(crate) use group_log::GroupLog;
pub use group_log::{Clock, Leadership, LeadershipListener};
pub use identity::{GroupId, ReplicaId};
pub use journal::Journal;
pub use membership::RemovedVoters;
pub use reidentify::{LocalLog, NewFormation};
pub use rpc::notify_driver_of_changes;
pub use snapshot::SnapshotContent;
pub(crate) use snapshot::SnapshotProvider;
pub use state_machine::StateMachine;

use openraft::impls::leader_id_std;
use ottla_protocol::records::{Batch as RecordBatch, BatchHeader};

openraft::declare_raft_types!(
    /// openraft's type parameters. There is one leader per term, so a term is a leader epoch.
    pub TypeConfig:
        D = Batch,
        // For a remote state update: whether it was accepted.
        R = bool,
        NodeId = ReplicaId,
        Node = openraft::impls::EmptyNode,
        Term = u64,
        LeaderId = leader_id_std::LeaderId<u64, ReplicaId>,
        Vote = openraft::impls::Vote<leader_id_std::LeaderId<u64, ReplicaId>>,
        Payload = Payload,
        Entry = Entry,
        AsyncRuntime = runtime::SmallRuntime,
);

/// The leader of a term, as log ids carry it: the term alone.
pub type CommittedLeaderId = openraft::alias::CommittedLeaderIdOf<TypeConfig>;
/// Term and index of an entry.
pub type LogId = openraft::LogId<CommittedLeaderId>;
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
pub type Membership = openraft::Membership<ReplicaId, openraft::impls::EmptyNode>;
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
pub type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotContent>;
/// The openraft instance of a group.
pub type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// Verifies that `bytes` are exactly one valid batch appended by the leader of `term`, and returns its
/// header.
///
/// # Errors
/// The batch is invalid or belongs to another term.
pub(crate) fn check_batch(bytes: &[u8], term: u64) -> std::io::Result<BatchHeader> {
    let invalid = |text: String| std::io::Error::new(std::io::ErrorKind::InvalidData, text);
    let batch = RecordBatch::parse(bytes).map_err(|error| invalid(error.to_string()))?;
    batch.check_crc().map_err(|error| invalid(error.to_string()))?;
    let header = *batch.header();
    if header.size() != bytes.len() || header.last_offset_delta < 0 {
        return Err(invalid(format!("{} bytes are not one batch", bytes.len())));
    }
    if header.leader_epoch != group_log::epoch_of(term) {
        let epoch = header.leader_epoch;
        return Err(invalid(format!("a batch of epoch {epoch} in an entry of term {term}")));
    }
    Ok(header)
}
