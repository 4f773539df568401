//! Connects this broker to the cluster: formation, registration, controller commands and partition leaders.
//!
//! ```text
//!   formation ──> identity ──> metadata group ──> image ──> local Raft groups
//!      │ node info                │ leader                          │ leadership claims
//!      └────────── Peers ─────────┴─── commands, forwarded requests ┴──> partition leaders
//! ```
//!
//! This crate manages the peer links, tracks the active controller, sends commands to it and runs the Raft
//! groups of the local replicas. It does not decide commands (`coordinator::metadata`), implement Raft
//! (`replication::raft`) or build client responses. It calls higher layers only through the traits
//! [`request_handler::RequestHandler`] and [`coordinators::Coordinator`].

pub mod addresses;
pub mod broker_client;
pub mod command;
mod commit_check;
pub mod control;
pub mod controller;
pub mod controller_client;
pub mod coordinators;
pub mod directory_failures;
mod discovery;
mod disk_epochs;
pub mod first_leaders;
pub mod formation;
pub mod groups;
pub mod identity;
pub mod json_call;
pub mod leader_change;
pub mod leader_log;
pub mod leaders;
pub mod lifecycle;
pub mod log_dir_moves;
mod metadata_copy;
pub mod mode;
pub mod peer_listener;
pub mod producer_ids;
pub mod readiness;
pub mod recovery;
pub mod repair;
pub mod replica_directories;
mod replica_reports;
pub mod request_handler;
pub mod restored;
pub mod service_call;
pub mod start;
pub mod throttle;
pub mod token_expiry;
pub mod topic_loader;
pub mod unassigned;
pub mod unclean_election;
pub mod unstarted_voters;
mod voter_addresses;
pub mod voters;

use std::sync::{Arc, OnceLock};

use ottla_coordinator::formation::Recovery;
use ottla_coordinator::metadata::PartitionImage;
use ottla_protocol::model::{LeaderEpoch, NodeId, PartitionId, Uuid};
use ottla_replication::leadership::Claim;
use ottla_replication::liveness::Liveness;
use ottla_replication::peer::{ControlKind, GroupRpc, Peers};
use ottla_replication::raft::{Group, GroupId};
use tokio::sync::watch;

use self::addresses::Addresses;

/// Carries a forwarded client request.
pub const FORWARD: ControlKind = ControlKind(1);
/// Carries a [`command::ControllerCommand`].
pub(crate) const COMMAND: ControlKind = ControlKind(2);
/// Requests leadership transfers from the partitions' leader.
pub(crate) const TRANSFER: ControlKind = ControlKind(3);
/// Queries the status of replicas before an unclean election.
pub(crate) const REPLICA_STATUS: ControlKind = ControlKind(4);
/// Carries a Kafka request that a broker sends on its own behalf.
pub const BROKER_REQUEST: ControlKind = ControlKind(5);
/// Queries a node's disks, replica sizes and traffic for the balancer.
pub const NODE_STATUS: ControlKind = ControlKind(6);
/// Carries an operator's request to the balancer on the active controller.
pub const BALANCER_REQUEST: ControlKind = ControlKind(7);
/// Queries a leader's last entry for a replica that lost entries.
pub(crate) const LAST_ENTRY: ControlKind = ControlKind(8);
/// Asks a leader whether it has the committed records of a removed replica.
pub(crate) const COMMIT_CHECK: ControlKind = ControlKind(9);
/// Reads a replica's batches for another replica that is damaged.
pub(crate) const READ_REPLICA: ControlKind = ControlKind(10);
/// Carries an operator's request from the balancer to the node that it concerns.
pub const NODE_COMMAND: ControlKind = ControlKind(11);
/// Reads a broker's committed metadata for `ottla cluster recover`.
pub(crate) const METADATA_COPY: ControlKind = ControlKind(12);
/// Reads the voters' addresses that a node has stored.
pub(crate) const VOTER_ADDRESSES: ControlKind = ControlKind(13);
/// Carries a schema registry's call to the leader of `_schemas`.
pub const SCHEMA_REGISTRY: ControlKind = ControlKind(16);

/// The active controller: the leader of the metadata log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ControllerInfo {
    pub node: Option<NodeId>,
    pub epoch: LeaderEpoch,
    /// Whether this node is the controller and has everything that was committed before its term.
    pub is_local: bool,
}

/// The handle to the peer links, the metadata group and the local Raft groups.
pub struct Cluster {
    pub me: NodeId,
    pub peers: Arc<Peers>,
    pub metadata: Arc<Group>,
    pub addresses: Arc<Addresses>,
    pub groups: Arc<groups::LocalGroups>,
    /// The configuration names no other controller, so with an empty disk this node would form a new cluster.
    pub lists_only_itself: bool,
    /// Set once this process is registered and unfenced. Until then the metadata may still describe its
    /// predecessor as running.
    pub(crate) joined: OnceLock<()>,
    pub(crate) unassigned: unassigned::UnassignedReplicas,
    pub(crate) unstarted: unstarted_voters::UnstartedVoters,
    pub(crate) new_topics: first_leaders::NewTopics,
    pub(crate) outdated: parking_lot::Mutex<disk_epochs::Outdated>,
    /// Held while the metadata's voters change.
    pub(crate) voter_change: Arc<tokio::sync::Mutex<()>>,
    /// The last recovery from a lost majority, as of this node's start.
    pub(crate) recovery: Option<Recovery>,
    /// Set once a later recovery is known; the node must then restart.
    pub(crate) superseded: watch::Sender<bool>,
    controller: watch::Receiver<ControllerInfo>,
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cluster").field("me", &self.me).finish_non_exhaustive()
    }
}

/// Constructor arguments of `Cluster`.
pub(crate) struct ClusterParts {
    pub(crate) me: NodeId,
    pub(crate) peers: Arc<Peers>,
    pub(crate) metadata: Arc<Group>,
    pub(crate) addresses: Arc<Addresses>,
    pub(crate) groups: Arc<groups::LocalGroups>,
    pub(crate) lists_only_itself: bool,
    pub(crate) recovery: Option<Recovery>,
}

impl Cluster {
    pub(crate) fn new(parts: ClusterParts) -> Arc<Self> {
        let (sender, controller) = watch::channel(ControllerInfo::default());
        parts.metadata.on_leadership(Arc::new(move |_, leadership| {
            sender.send_replace(ControllerInfo {
                node: leadership.leader.map(|replica| replica.node),
                epoch: leadership.epoch,
                is_local: leadership.leads_here,
            });
        }));
        let ClusterParts { me, peers, metadata, addresses, groups, lists_only_itself, recovery } =
            parts;
        let superseded = watch::Sender::new(false);
        let voter_change = Arc::default();
        Arc::new(Self {
            me,
            peers,
            metadata,
            addresses,
            groups,
            lists_only_itself,
            joined: OnceLock::new(),
            unassigned: unassigned::UnassignedReplicas::default(),
            unstarted: unstarted_voters::UnstartedVoters::default(),
            new_topics: first_leaders::NewTopics::default(),
            outdated: parking_lot::Mutex::default(),
            voter_change,
            recovery,
            superseded,
            controller,
        })
    }

    /// The active controller, according to the local metadata replica or the peers' leadership claims. The
    /// claims are needed because an idle leader sends nothing to a node that has just started.
    pub fn controller(&self) -> ControllerInfo {
        let local = *self.controller.borrow();
        let claim = self.peers.leaderships().leader(&groups::METADATA_GROUP);
        match claim.filter(|claim| claim.leader != self.me) {
            Some(claim) if local.node.is_none() || claim.epoch > local.epoch => {
                ControllerInfo { node: Some(claim.leader), epoch: claim.epoch, is_local: false }
            }
            _ => local,
        }
    }

    /// Whether this broker has joined the cluster, which it does before it accepts clients.
    pub fn has_joined(&self) -> bool {
        self.joined.get().is_some()
    }

    /// The log directories that are old copies, and whose sole replicas are offline.
    pub fn outdated_directories(&self) -> Vec<String> {
        self.outdated.lock().directories.values().map(|path| path.display().to_string()).collect()
    }

    /// Whether this broker's replica must not be served, because its log directory is an old copy.
    pub(crate) fn is_outdated(&self, topic: Uuid, partition: PartitionId) -> bool {
        self.outdated.lock().replicas.contains(&GroupId { topic, partition })
    }

    /// Whether this node is a voter, as far as its metadata log tells.
    pub(crate) fn is_metadata_voter(&self) -> bool {
        self.metadata.membership().voter_ids().any(|voter| voter == self.metadata.replica())
    }

    /// Stops the metadata replica. An observer keeps a log that is ahead of the controllers', because
    /// `ottla cluster recover` can still take it.
    pub async fn stop_metadata(&self) {
        match self.is_metadata_voter() {
            true => self.metadata.stop().await,
            false => self.metadata.stop_keeping_log().await,
        }
    }

    pub fn controller_changes(&self) -> watch::Receiver<ControllerInfo> {
        self.controller.clone()
    }

    /// Whether the partition is a Raft group: it has several replicas, or once had. If so, leadership claims
    /// override the leader and epoch in the metadata.
    pub(crate) fn has_group(&self, group: &GroupId, image: &PartitionImage) -> bool {
        image.replicas.len() > 1
            || image.formation.is_some()
            // A group has moved the sole replica, and this node has heard no claim since it started.
            || image.isr.iter().any(|node| !image.replicas.contains(node))
            || self.peers.leaderships().with_claim(group, |claim| claim.is_some())
    }

    /// Whether a node is alive. A node that has not sent a heartbeat yet does not count: a local replica may
    /// remember it as the leader from before this broker started.
    pub fn is_alive(&self, node: NodeId) -> bool {
        node == self.me || self.peers.liveness(node) == Liveness::Alive
    }

    pub(crate) fn suspects(&self, node: NodeId) -> bool {
        matches!(self.peers.liveness(node), Liveness::Suspected { .. })
    }

    /// The claim that stands while the local replica hands its leadership over.
    pub(crate) fn handover_claim(&self, group: &GroupId) -> Option<Claim> {
        self.groups.get(group).filter(|group| group.is_handing_over())?;
        self.peers.leaderships().leader(group)
    }

    /// The leader of a replicated partition, as far as this node knows.
    pub fn leadership(&self, group: &GroupId) -> Option<Claim> {
        let table = self.peers.leaderships();
        let claims = (table.leader(group), table.last_known(group));
        let local = self.groups.get(group).map(|group| {
            let needs_voters = claims.1.is_none() && group.is_new();
            let voters = if needs_voters { GroupRpc::voters(&*group) } else { Vec::new() };
            let mut local = group.leadership();
            // A leader known only from the journal no longer leads unless its claims say so.
            if local == group.leadership_at_start() {
                local.leader = local.leader.filter(|one| !self.peers.has_claims_from(one.node));
            }
            (local, voters)
        });
        leader_change::newest_claim(claims, local, self.me, |node| self.is_alive(node))
    }
}
