//! The Raft types that groups and peer links share: ids, log entries, votes and openraft's type parameters.

mod append_response;
mod entry;
mod identity;
mod runtime;

use openraft::impls::leader_id_std;

pub use append_response::AppendResponse;
pub use entry::{Batch, Entry, InFlightProposal, Payload, Probe};
pub use identity::{GroupId, METADATA_TOPIC_ID, ReplicaId};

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
