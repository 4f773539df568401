//! Replicates a partition as a Raft group, by running openraft over the partition's own log.
//!
//! Defines a group's storage, state machine and handle. `peer` has the
//! sockets, and the cluster metadata decides which groups exist.
//!
//! Invariant: an entry with records is one v2 batch in the partition's log and is stored nowhere else. An
//! entry without records is stored in the replica journal and takes no offset.

mod compaction_purge;
mod divergence;
pub mod entry_map;
mod group;
mod group_log;
pub mod journal;
mod leadership_transfer;
mod lease;
mod log_store;
mod lost_entries;
mod membership;
mod partition_link;
mod proposer;
mod quorum;
pub mod reidentify;
mod remote_state;
mod replica_state;
mod resignation;
mod role;
mod rpc;
mod snapshot;
mod snapshot_install;
pub(crate) mod space;
mod stall;
mod state_machine;
#[cfg(test)]
mod tests;

pub use crate::model::{
    AppendResponse, Batch, CommittedLeaderId, Entry, GroupId, InFlightProposal, LogId,
    METADATA_TOPIC_ID, Membership, Payload, Probe, ReplicaId, SnapshotMeta, StoredMembership,
    TypeConfig, Vote,
};
pub use crate::partition::{Proposal, UploadedLog};
#[cfg(test)]
pub(crate) use group::SNAPSHOT_STEP_TIMEOUT;
pub use group::witness::{PendingCommand, WitnessLink, WitnessRequest, WitnessView};
pub use group::{FollowerProgress, Group, GroupError, GroupParts, GroupSettings};
#[cfg(test)]
pub(crate) use group_log::GroupLog;
pub use group_log::{Clock, LeadershipListener, OnDamage};
pub use journal::Journal;
pub use membership::RemovedVoters;
pub use ottla_quorum::witness::EntryId;
pub use reidentify::{BackupCheck, ElectedLog, LocalLog, NewFormation};
pub use role::Leadership;
pub use rpc::notify_driver_of_changes;
pub use snapshot::SnapshotContent;
pub use state_machine::StateMachine;

use ottla_protocol::records::{Batch as RecordBatch, BatchHeader};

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
    if header.leader_epoch != role::epoch_of(term) {
        let epoch = header.leader_epoch;
        return Err(invalid(format!("a batch of epoch {epoch} in an entry of term {term}")));
    }
    Ok(header)
}
