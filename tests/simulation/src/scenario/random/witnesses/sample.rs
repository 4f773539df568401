//! Reads the Raft groups and the metadata of a running node, between two steps of the hosts.

use std::sync::{Arc, Weak};

use openraft::Instant as _;
use openraft::alias::InstantOf;
use openraft::async_runtime::WatchReceiver as _;
use ottla_broker::Broker;
use ottla_broker_cluster::Cluster;
use ottla_broker_metadata::service::MetadataService;
use ottla_quorum::witness::EntryId;
use ottla_replication::raft::{Group, LogId, ReplicaId, TypeConfig};

use super::rules::Voter;
use crate::delays::threads;
use crate::history;

/// A node of a cluster, from the end of its start until it stops.
pub(super) struct Node {
    cluster: Weak<Cluster>,
    metadata: Weak<MetadataService>,
    host: tokio::runtime::Id,
    /// One moment on Raft's clock and on the run's.
    started: (InstantOf<TypeConfig>, u64),
}

/// What a leader knows of its group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leader {
    pub term: u64,
    pub committed: EntryId,
    /// The last entry on its own disk, or in its snapshot.
    pub durable: EntryId,
    /// The last entry that it counts the witness for.
    pub witness_has: EntryId,
    /// When the lease from the witness's last answer began.
    pub answered_at: Option<u64>,
}

#[derive(Clone, Debug)]
pub(super) struct Replica {
    pub voter: Voter,
    pub leader: Option<Leader>,
}

fn entry_id(id: Option<LogId>) -> EntryId {
    id.map_or((0, 0), |id| (id.leader_id.term, id.index))
}

impl Node {
    /// Must be called on the broker's host.
    pub(super) fn of(broker: &Broker) -> Option<Self> {
        let (cluster, metadata) = broker.cluster()?;
        Some(Self {
            cluster: Arc::downgrade(cluster),
            metadata: Arc::downgrade(metadata),
            host: tokio::runtime::Handle::current().id(),
            started: (InstantOf::<TypeConfig>::now(), history::now() / 1_000_000),
        })
    }

    /// `None` while reading would wait for a paused thread.
    pub(super) fn parts(&self) -> Option<(Arc<Cluster>, Arc<MetadataService>)> {
        let parts = self.cluster.upgrade().zip(self.metadata.upgrade());
        parts.filter(|_| !threads::holds_lock(self.host))
    }

    pub(super) fn read(&self, group: &Group) -> Replica {
        let status = group.candidate_status();
        let mut voter_sets = status.voter_sets;
        for (set, has_witness) in voter_sets.iter_mut().zip(status.witness_sets) {
            set.extend(has_witness.then_some(ReplicaId::WITNESS));
        }
        let last = status.last.unwrap_or_default();
        // Raft publishes the voters after the entries that change them.
        if group.raft().metrics().borrow_watched().last_log_index.unwrap_or(0) != last.1 {
            voter_sets.clear();
        }
        let voter = Voter { id: group.replica(), last, may_vote: status.is_complete, voter_sets };
        Replica { voter, leader: self.read_leader(group) }
    }

    fn read_leader(&self, group: &Group) -> Option<Leader> {
        group.leadership().leads_here.then_some(())?;
        let metrics = group.raft().metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.as_ref()?;
        let matched = |id| entry_id(matched.get(&id).copied().flatten());
        let answer = metrics.heartbeat.as_ref().and_then(|all| *all.get(&ReplicaId::WITNESS)?);
        let (instant, millis) = self.started;
        Some(Leader {
            term: metrics.current_term,
            committed: entry_id(metrics.local_committed),
            durable: matched(group.replica()).max(entry_id(metrics.snapshot)),
            witness_has: matched(ReplicaId::WITNESS),
            answered_at: answer
                .filter(|at| **at >= instant)
                .map(|at| millis + at.saturating_duration_since(instant).as_millis() as u64),
        })
    }
}
