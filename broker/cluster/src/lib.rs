//! This broker as one of several.
//!
//! ```text
//!   forming ──> identity ──> metadata group ──> image ──> groups of partitions here
//!      │ cards                    │ leader                        │ leaderships
//!      └────────── Peers ─────────┴─── orders, forwarded requests ┴──> who leads what
//! ```
//!
//! Owns: the links to the other brokers, who the active controller is, the way of an order to it, the
//! groups of the partitions that are here. Never: what an order decides (`coordinator::metadata`), how
//! a group works (`replication::raft`), or what clients are told: floors above are known by the traits
//! [`edge::Edge`] and [`coordinators::Coordinator`] alone.

pub mod addresses;
pub mod command;
pub mod control;
pub mod controller;
pub mod coordinators;
pub mod directory_failures;
mod discovery;
pub mod edge;
pub mod ended_tokens;
pub mod forming;
pub mod groups;
pub mod identity;
pub mod leader_log;
pub mod leaders;
pub mod log_dir_moves;
pub mod membership;
pub mod orders;
pub mod plan;
pub mod port;
pub mod producer_ids;
pub mod readiness;
pub mod recovery;
pub mod replica_directories;
pub mod requests;
mod restored;
pub mod start;
pub mod succession;
mod throttle;
pub mod topic_loader;
pub mod unclean;
pub mod voters;

use std::sync::Arc;

use ottla_coordinator::forming::Recovery;
use ottla_coordinator::metadata::PartitionImage;
use ottla_protocol::model::{LeaderEpoch, NodeId};
use ottla_replication::leadership::Claim;
use ottla_replication::liveness::Liveness;
use ottla_replication::peer::{ControlKind, GroupRpc, Peers};
use ottla_replication::raft::{Group, GroupId};
use tokio::sync::watch;

use self::addresses::Addresses;

/// Requests of clients, passed on.
pub const FORWARD: ControlKind = ControlKind(1);
/// [`command::Order`]s.
pub(crate) const ORDER: ControlKind = ControlKind(2);
/// Leadership of partitions is to be moved by their leader.
pub(crate) const MOVE: ControlKind = ControlKind(3);
/// What replicas have is asked, before an unclean election.
pub(crate) const STANDING: ControlKind = ControlKind(4);
/// Requests of brokers themselves.
pub const ASK: ControlKind = ControlKind(5);

/// Who keeps the metadata.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Controller {
    pub node: Option<NodeId>,
    pub epoch: LeaderEpoch,
    /// This node, and all that was decided before is known here.
    pub here: bool,
}

/// The handle of everything between brokers.
pub struct Cluster {
    pub me: NodeId,
    pub peers: Arc<Peers>,
    pub metadata: Arc<Group>,
    pub addresses: Arc<Addresses>,
    pub groups: Arc<groups::LocalGroups>,
    /// Held while the metadata's voters change.
    pub(crate) voter_change: Arc<tokio::sync::Mutex<()>>,
    /// The last recovery from a lost majority, as of this node's start.
    pub(crate) recovery: Option<Recovery>,
    /// Set once a later one is known; the node must restart.
    pub(crate) superseded: watch::Sender<bool>,
    controller: watch::Receiver<Controller>,
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cluster").field("me", &self.me).finish_non_exhaustive()
    }
}

/// What a cluster's handle is made of.
pub(crate) struct ClusterParts {
    pub(crate) me: NodeId,
    pub(crate) peers: Arc<Peers>,
    pub(crate) metadata: Arc<Group>,
    pub(crate) addresses: Arc<Addresses>,
    pub(crate) groups: Arc<groups::LocalGroups>,
    pub(crate) recovery: Option<Recovery>,
}

impl Cluster {
    pub(crate) fn new(parts: ClusterParts) -> Arc<Self> {
        let (tell, controller) = watch::channel(Controller::default());
        parts.metadata.on_leadership(Arc::new(move |_, leadership| {
            tell.send_replace(Controller {
                node: leadership.leader.map(|replica| replica.node),
                epoch: leadership.epoch,
                here: leadership.here,
            });
        }));
        let ClusterParts { me, peers, metadata, addresses, groups, recovery } = parts;
        let superseded = watch::Sender::new(false);
        let voter_change = Arc::default();
        Arc::new(Self {
            me,
            peers,
            metadata,
            addresses,
            groups,
            voter_change,
            recovery,
            superseded,
            controller,
        })
    }

    /// The active controller as it is known here: from the log, or from what others say of themselves,
    /// because a quiet leader sends nothing to a node that has just come.
    pub fn controller(&self) -> Controller {
        let local = *self.controller.borrow();
        let claim = self.peers.leaderships().leader(&groups::METADATA_GROUP);
        match claim.filter(|claim| claim.leader != self.me) {
            Some(claim) if local.node.is_none() || claim.epoch > local.epoch => {
                Controller { node: Some(claim.leader), epoch: claim.epoch, here: false }
            }
            _ => local,
        }
    }

    pub(crate) fn controller_changes(&self) -> watch::Receiver<Controller> {
        self.controller.clone()
    }

    /// Whether a partition's leader says for itself what it leads: it has several replicas, or had once. What
    /// the metadata has of its leader and epoch does not count then.
    pub(crate) fn has_group(&self, group: &GroupId, image: &PartitionImage) -> bool {
        image.replicas.len() > 1 || self.peers.leaderships().look(group, |claim| claim.is_some())
    }

    /// Whether a node is there. One that was never heard is not: a replica here may remember it as the leader
    /// that it followed before this broker started.
    pub(crate) fn hears(&self, node: NodeId) -> bool {
        node == self.me || self.peers.liveness(node) == Liveness::Alive
    }

    pub(crate) fn suspects(&self, node: NodeId) -> bool {
        matches!(self.peers.liveness(node), Liveness::Suspected { .. })
    }

    /// Who leads a partition with several replicas, as far as is known here.
    pub fn leadership(&self, group: &GroupId) -> Option<Claim> {
        let table = self.peers.leaderships();
        let local = self.groups.get(group).map(|group| {
            let voters = if group.is_new() { GroupRpc::voters(&*group) } else { Vec::new() };
            (group.leadership(), voters)
        });
        let said = (table.leader(group), table.last_known(group));
        succession::newest(said, local, self.me, |node| self.hears(node))
    }
}
