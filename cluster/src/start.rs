//! Joins the cluster at startup: from bound sockets to a running replica of the metadata log.
//!
//! In this order, it starts the peer links, forms or joins the cluster, opens the log directories and starts
//! the metadata group. It does not interpret the log.
//! Invariants: no peer is contacted before the log directories are known to be this node's. They are
//! formatted with a cluster id only once that id is decided.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ottla_broker_metadata::service::{MetadataError, MetadataParts, MetadataService};
use ottla_config::{BrokerConfig, ReplicaSelector};
use ottla_coordinator::formation::{Formation, FormationStatus, FormingNode, Recovery};
use ottla_coordinator::metadata::{ControllerSettings, NO_LEADER, Release, recovery_epoch};
use ottla_platform::clock::{Clock, flush_options};
use ottla_platform::memory::MemoryBudget;
use ottla_platform::preemption::preemptible;
use ottla_platform::random::RandomSource;
use ottla_platform::sockets::BoundListener;
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::{NodeId, Uuid};
use ottla_replication::peer::{Dial, GroupRegistry, PeerParts, PeerSettings, Peers};
use ottla_replication::raft::{
    BackupCheck, Group, GroupParts, LocalLog, NewFormation, OnDamage, ReplicaId,
    notify_driver_of_changes, reidentify,
};
use ottla_replication::replicas::{NodeIdentity, OpenError, Replicas, check_ownership};
use ottla_storage::fs::FileSystem;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use super::addresses::Addresses;
use super::command::MetadataFollower;
use super::control::ControlRouter;
use super::discovery::Discovery;
use super::formation::{Bootstrapper, FormationError};
use super::groups::{LocalGroups, METADATA_GROUP, start_group};
use super::identity::{FirstNode, Identity, IdentityError, IdentityFile};
use super::mode::ClusterMode;
use super::peer_listener::{self, ConnectionTargets, PeerAuthenticator};
use super::{Cluster, ClusterParts};
use crate::repair::startup::repair_metadata_log;
use crate::request_handler::RequestHandler;
use crate::voters::controller_listeners;

/// The arguments for joining a cluster.
#[allow(missing_debug_implementations, reason = "the dialer has no Debug form")]
pub struct JoinParts<'a> {
    pub config: &'a BrokerConfig,
    pub fs: Arc<dyn FileSystem>,
    pub dirs: &'a [std::path::PathBuf],
    pub clock: Clock,
    pub random: &'a Arc<RandomSource>,
    pub dial: Arc<dyn Dial>,
    /// The listed controllers.
    pub controllers: Vec<String>,
    /// This node's address, if it forms a cluster by itself.
    pub first: Option<String>,
    /// The bound inter-broker listeners.
    pub listeners: Vec<BoundListener>,
    /// The authenticator of these listeners, if they need one.
    pub auth: Option<Arc<dyn PeerAuthenticator>>,
    /// The reason why this node must not form a new cluster, if any.
    pub join_only_reason: Option<String>,
    /// The address at which peers reach this node.
    pub own_address: String,
    pub host: ottla_platform::host::Host,
    pub memory: MemoryBudget,
}

impl JoinParts<'_> {
    fn lists_only_itself(&self) -> bool {
        let bound: Vec<_> = self.listeners.iter().map(|listener| listener.address).collect();
        !matches!(ClusterMode::with_empty_disk(self.config, &bound), ClusterMode::MultiNode(_))
    }
}

/// The handles that the rest of the broker is built on.
#[derive(Debug)]
pub struct JoinedCluster {
    pub replicas: Arc<Replicas>,
    pub metadata: Arc<MetadataService>,
    pub cluster: Arc<Cluster>,
    pub control: Arc<ControlRouter>,
    /// Identifies this node when it requests the metadata log as a learner.
    pub follower: MetadataFollower,
    /// Whether this node was a voter when it last ran.
    pub voter: bool,
    /// Set once clients may use the inter-broker listeners too.
    pub handler: Arc<OnceLock<Arc<dyn RequestHandler>>>,
}

/// Why a node cannot join its cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinClusterError {
    #[error(transparent)]
    Forming(#[from] FormationError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    #[error(transparent)]
    Config(#[from] ottla_config::ConfigError),
    #[error("cannot start the metadata log's Raft group: {0}")]
    Group(#[from] ottla_replication::raft::GroupError),
    #[error("the metadata log has no journal: its log directory is offline")]
    NoJournal,
    #[error(transparent)]
    Journal(#[from] ottla_replication::raft::journal::JournalError),
}

/// Joins the cluster that the node belongs to, or forms it with other nodes.
///
/// # Errors
/// A problem that the operator has to fix first.
pub async fn join_cluster(
    mut args: JoinParts<'_>,
    tasks: &mut JoinSet<()>,
    stopping: &StopSignal,
) -> Result<JoinedCluster, JoinClusterError> {
    let me = NodeId(args.config.node.node_id);
    let file = IdentityFile::new(Arc::clone(&args.fs), args.dirs.to_vec());
    let preset_id = file.formatted_cluster_id().or_else(|| args.config.node.cluster_id.clone());
    let identity = load_identity(&args, &file, preset_id.as_deref())?;
    let directories: Vec<Uuid> = args.dirs.iter().map(|dir| identity.directory(dir)).collect();
    let directory = directories.first().copied().unwrap_or_default();
    let incarnation = args.random.next_u64();
    let control = ControlRouter::new(FormationStatus {
        node: me.0,
        directory: directory.as_u128(),
        incarnation: u128::from(incarnation),
        list: args.controllers.clone(),
        formation: identity.formation.clone(),
        address: args.own_address.clone(),
        release: Some(Release::CURRENT.level()),
    });
    let addresses = known_addresses(me, args.config, &identity);
    let groups = Arc::new(GroupRegistry::default());
    let clock = Arc::clone(&args.clock);
    let local = LocalGroups::new(Arc::clone(&groups), Arc::clone(&args.clock), args.config);
    let parts = PeerParts {
        me,
        cluster: identity.formation.as_ref().map(Formation::link_id),
        directories,
        incarnation,
        seed: args.random.next_u64(),
        dial: Arc::clone(&args.dial),
        addresses: addresses.clone(),
        groups,
        control: control.clone(),
        starter: Some(local.clone()),
        wall: Arc::new(move || clock.now().wall),
        settings: PeerSettings { memory: args.memory.clone(), ..peer_settings(args.config) },
    };
    let peers = Peers::start(parts);
    let lists_only_itself = args.lists_only_itself();
    let handler = serve_peers(&mut args, &peers, tasks, stopping);
    let (stop, clock) = (Arc::clone(&peers), Arc::clone(&args.clock));
    let startup = Startup {
        me,
        preset_id,
        peers,
        addresses,
        local,
        control,
        handler,
        stopping: stopping.clone(),
        lists_only_itself,
    };
    let host = args.host.clone();
    let incarnation = Uuid::from_u128(u128::from(incarnation));
    let asker = FormingNode { node: me, directory, incarnation, list: args.controllers.clone() };
    let joined = startup.join_cluster(args, &file, identity, &asker).await;
    if let Ok(joined) = &joined {
        let (cluster, bootstrap) = (Arc::clone(&joined.cluster), asker.list);
        let discovery = Discovery { cluster, file, bootstrap, clock, host };
        tasks.spawn(preemptible(discovery.run(stopping.clone())));
    } else {
        // A node that fails to start must not look alive to its peers.
        stop.stop().await;
    }
    joined
}

/// The addresses that a node knows before it has read any metadata.
fn known_addresses(me: NodeId, config: &BrokerConfig, identity: &Identity) -> Arc<Addresses> {
    let addresses = Addresses::new(me, &config.node.quorum, peer_listeners(config));
    if let Some(formation) = &identity.formation {
        addresses.set_formation(formation);
    }
    addresses.set_stored(identity.voter_addresses.clone());
    addresses
}

/// Starts the peer listeners. They pass client connections to the returned handler, once it is set.
fn serve_peers(
    args: &mut JoinParts<'_>,
    peers: &Arc<Peers>,
    tasks: &mut JoinSet<()>,
    stopping: &StopSignal,
) -> Arc<OnceLock<Arc<dyn RequestHandler>>> {
    let targets = ConnectionTargets {
        peers: Arc::clone(peers),
        handler: Arc::default(),
        runtime: Handle::current(),
    };
    for bound in std::mem::take(&mut args.listeners) {
        let serving =
            peer_listener::serve(bound, args.auth.clone(), targets.clone(), stopping.clone());
        tasks.spawn(preemptible(ottla_replication::movable::movable(serving)));
    }
    targets.handler
}

/// Reads and checks the node's identity and formation in its log directories. Changes are persisted before
/// any other node learns of them.
fn load_identity(
    args: &JoinParts<'_>,
    file: &IdentityFile,
    preset_id: Option<&str>,
) -> Result<Identity, IdentityError> {
    let (node, auth) = (NodeId(args.config.node.node_id), args.auth.as_deref());
    let closed = auth.is_some_and(|auth| auth.requires_auth());
    let first = args.first.as_deref().map(|address| FirstNode {
        node,
        address,
        closed,
        preset_cluster_id: preset_id,
    });
    let mut identity = file.read(first.as_ref(), || args.random.next_uuid())?;
    let cluster_id = identity.formation.as_ref().map(|formation| formation.cluster_id.clone());
    check_ownership(&*args.fs, args.dirs, node, cluster_id)?;
    file.repair();
    let changed =
        identity.formation.as_mut().is_some_and(|formation| sync_auth_requirement(auth, formation));
    if first.is_some() || changed {
        file.write(&identity)?;
    }
    Ok(identity)
}

/// Notifies the authenticator whether the formation requires authentication. Returns true if a setting has
/// added that requirement since.
fn sync_auth_requirement(auth: Option<&dyn PeerAuthenticator>, formation: &mut Formation) -> bool {
    let Some(auth) = auth else {
        if formation.closed {
            tracing::warn!(
                "this cluster requires inter-broker authentication, and this node has no \
                 credentials: give it the same settings as the other brokers, with the accounts \
                 of their super users or with ottla.cluster.secret.file"
            );
        }
        return false;
    };
    let was_closed = formation.closed;
    formation.closed |= auth.on_formation(was_closed);
    formation.closed && !was_closed
}

/// The components that exist before the log directories are opened.
struct Startup {
    me: NodeId,
    /// The cluster id to use if this node forms the cluster.
    preset_id: Option<String>,
    peers: Arc<Peers>,
    addresses: Arc<Addresses>,
    local: Arc<LocalGroups>,
    control: Arc<ControlRouter>,
    handler: Arc<OnceLock<Arc<dyn RequestHandler>>>,
    stopping: StopSignal,
    lists_only_itself: bool,
}

impl Startup {
    /// Forms or finds the cluster, unless the node already has a formation, and joins it.
    async fn join_cluster(
        self,
        args: JoinParts<'_>,
        file: &IdentityFile,
        mut identity: Identity,
        asker: &FormingNode,
    ) -> Result<JoinedCluster, JoinClusterError> {
        let auth = args.auth.clone();
        let formation = match identity.formation.clone() {
            Some(formation) => {
                Bootstrapper::verify_cluster(&self.peers, &asker.list, file).await?;
                formation
            }
            None => {
                let bootstrapper = Bootstrapper {
                    peers: &self.peers,
                    control: &self.control,
                    file,
                    clock: &args.clock,
                    random: args.random,
                    requires_auth: auth.as_ref().is_some_and(|auth| auth.requires_auth()),
                    join_only_reason: args.join_only_reason.clone(),
                    preset_cluster_id: self.preset_id.clone(),
                };
                let mut formation = bootstrapper.run(asker, &mut identity).await?;
                sync_auth_requirement(auth.as_deref(), &mut formation);
                formation
            }
        };
        self.addresses.set_formation(&formation);
        self.peers.set_cluster(formation.link_id());
        self.peers.addresses_changed();
        self.build(args, &identity, &formation).await
    }

    /// Opens the log directories with the cluster's id, and starts the metadata group.
    async fn build(
        self,
        args: JoinParts<'_>,
        identity: &Identity,
        formation: &Formation,
    ) -> Result<JoinedCluster, JoinClusterError> {
        let Self { me, peers, addresses, local, control, handler, stopping, .. } = self;
        let node_identity = NodeIdentity {
            node: me,
            cluster_id: Some(formation.cluster_id.clone()),
            new_cluster_id: Uuid::nil(),
        };
        let mut ids = args.dirs.iter().map(|dir| identity.directory(dir));
        let flush = flush_options(&args.clock);
        let new_id = || ids.next().unwrap_or_default();
        let replicas = Replicas::open(args.fs, &node_identity, args.dirs, flush, new_id)?;
        let replicas = Arc::new(replicas.with_memory(&args.memory));
        local.attach(&peers, &replicas);
        peers.monitor(replicas.disk_activities());
        peers.set_append_connections(
            args.config.node.parallelism.append_connections(args.host.cores()),
        );
        let parts = MetadataParts {
            settings: ControllerSettings::from_static(args.config.effective().clone())?,
            clock: Arc::clone(&args.clock),
            random: Arc::clone(args.random),
            stopping,
        };
        let mut metadata = MetadataService::open_replicated(&replicas, parts.clone())?;
        let _first = control.logs.set((Arc::downgrade(&replicas), args.host.clone()));
        let node = (&args.host, &args.clock, replicas.memory());
        let repair = repair_metadata_log(metadata.partition(), &peers, &addresses, node);
        let was_damaged = Box::pin(repair).await;
        let (group, voter) =
            metadata_group(&metadata, &replicas, &peers, &local, formation, me).await?;
        let recovery = formation.recovery.clone();
        if recovery.is_some() || was_damaged {
            // Starting the group may have discarded the log that the image was read from.
            metadata = MetadataService::open_replicated(&replicas, parts)?;
        }
        if !voter {
            metadata.defer_loading();
        }
        if was_damaged || !group.may_vote() {
            metadata.defer_loading_until_complete();
        }
        // Read before the group hears from its leader, and learns of later commits.
        metadata.read_image_before_restart();
        let _first = control.metadata.set(Arc::downgrade(&metadata));
        peers.groups().insert(METADATA_GROUP, group.clone());
        // Last, so that the driver already knows the group if it is notified of an early failure.
        notify_driver_of_changes(&group, peers.groups());
        metadata.join(Arc::clone(&group));
        let follower = MetadataFollower {
            node: me.0,
            directory: group.replica().directory.as_u128(),
            address: args.own_address,
        };
        let parts = ClusterParts {
            me,
            peers,
            metadata: group,
            addresses,
            groups: local,
            lists_only_itself: self.lists_only_itself,
            recovery,
        };
        let cluster = Cluster::new(parts);
        Ok(JoinedCluster { replicas, metadata, cluster, control, follower, voter, handler })
    }
}

/// If consumers fetch from followers, the followers must learn of commits immediately.
fn peer_settings(config: &BrokerConfig) -> PeerSettings {
    let spare_linger = config.node.spare_follower_linger;
    let mut settings = PeerSettings {
        spare_linger,
        priority_bytes: config.node.priority_bytes.to_usize(),
        bulk_bytes_per_second: config.node.snapshot_bytes_per_second,
        ..PeerSettings::default()
    };
    settings.liveness.suspect_after = config.node.failover_timeout;
    if config.node.replica_selector == ReplicaSelector::RackAware {
        settings.commit_notify_delay = Duration::ZERO;
    }
    settings
}

/// The listeners on which peers reach a broker: the controller listeners, or else the inter-broker listener.
pub fn peer_listeners(config: &BrokerConfig) -> Vec<String> {
    let mut names = controller_listeners(config);
    names.push(config.listeners.inter_broker.clone());
    names
}

async fn metadata_group(
    metadata: &MetadataService,
    replicas: &Replicas,
    peers: &Arc<Peers>,
    local: &LocalGroups,
    formation: &Formation,
    me: NodeId,
) -> Result<(Arc<Group>, bool), JoinClusterError> {
    let partition = Arc::clone(metadata.partition());
    let directory = replicas.directory_of(partition.name()).unwrap_or_default();
    let replica = ReplicaId { node: me, directory };
    let journal = replicas.journal_of(partition.name()).ok_or(JoinClusterError::NoJournal)??;
    // `repair_metadata_log` has waited until any remaining damage may be truncated.
    let (settings, on_damage) = (local.settings(), OnDamage::Truncate);
    let parts = GroupParts { id: METADATA_GROUP, replica, partition, journal, settings, on_damage };
    let mut formed: BTreeSet<ReplicaId> = formation
        .voters
        .iter()
        .map(|voter| ReplicaId {
            node: NodeId(voter.node),
            directory: Uuid::from_u128(voter.directory),
        })
        .collect();
    if let Some(recovery) = &formation.recovery {
        formed = apply_recovery(&parts, recovery).await?;
    }
    let sole = formed.len() == 1 && formed.contains(&replica);
    if sole {
        // The group adopts the node's standalone metadata log, if there is one.
        Group::adopt(&parts).await?;
    }
    let network = peers.network(METADATA_GROUP).with_eager_commit_notify();
    let group = start_group(parts, peers, network).await?;
    // The voters may have changed since the cluster was formed.
    let known: BTreeSet<ReplicaId> = group.membership().voter_ids().collect();
    let voters = if known.is_empty() { formed } else { known };
    let voter = voters.contains(&replica);
    group.set_preference(voters.iter().map(|voter| voter.node).collect());
    if voter && !sole {
        group.initialize(voters).await?;
    } else if voters.len() == 1 && voter {
        // There is no other voter to wait for.
        group.elect().await;
    }
    Ok((group, voter))
}

/// Once for each recovery, makes the survivor's log the whole metadata group, or discards the log of any
/// other node. Returns the group's first voters as far as this node knows them.
async fn apply_recovery(
    parts: &GroupParts,
    recovery: &Recovery,
) -> Result<BTreeSet<ReplicaId>, JoinClusterError> {
    let ReplicaId { node, directory } = parts.replica;
    let is_survivor = directory.as_u128() == recovery.directory && !recovery.lost.is_empty();
    let local = LocalLog {
        id: parts.id,
        node,
        directory,
        partition: Arc::clone(&parts.partition),
        journal: Arc::clone(&parts.journal),
        unused_id: directory,
        clock: Arc::clone(&parts.settings.clock),
    };
    let formed = NewFormation {
        number: recovery.number,
        // The link id keeps the former group out, so a voter's id can remain that of its directory.
        key: Some(directory),
        leader: if is_survivor { node } else { NO_LEADER },
        epoch: recovery_epoch(recovery.number),
        elected: None,
        elected_key: None,
    };
    reidentify::identify(&local, Some(formed), BackupCheck::NotAhead).await?;
    Ok(is_survivor.then_some(parts.replica).into_iter().collect())
}
