//! Entering a cluster: from bound sockets to a replica of the metadata log.
//!
//! Owns: the order: links, forming or joining, log directories, the metadata group. Never: what the log says.
//! Invariant: log directories are marked with a cluster's id only once that is decided.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ottla_broker_metadata::service::{MetadataError, MetadataParts, MetadataService};
use ottla_config::{BrokerConfig, ReplicaSelector};
use ottla_coordinator::forming::{Answer, Asker, Formation, Recovery};
use ottla_coordinator::metadata::{ControllerSettings, NO_LEADER, recovery_epoch};
use ottla_platform::clock::{Clock, flush_options};
use ottla_platform::memory::MemoryShares;
use ottla_platform::random::RandomSource;
use ottla_platform::sockets::BoundListener;
use ottla_platform::stop::Stopping;
use ottla_protocol::model::{NodeId, Uuid};
use ottla_replication::peer::{Dial, Groups, PeerParts, PeerSettings, Peers};
use ottla_replication::raft::{
    Formed, Group, GroupParts, LocalLog, ReplicaId, succession, tell_driver,
};
use ottla_replication::replicas::{NodeIdentity, OpenError, Replicas};
use ottla_storage::fs::FileSystem;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use super::addresses::Addresses;
use super::command::Follower;
use super::control::Control;
use super::discovery::Discovery;
use super::forming::{Former, FormingError};
use super::groups::{LocalGroups, METADATA_GROUP, start_group};
use super::identity::{First, Identity, IdentityError, IdentityFile};
use super::port::{self, Door, Within};
use super::{Cluster, ClusterParts};
use crate::edge::Edge;
use crate::voters::controller_listeners;

/// What a node enters with.
#[allow(missing_debug_implementations, reason = "how to dial is no value")]
pub struct Entry<'a> {
    pub config: &'a BrokerConfig,
    pub fs: Arc<dyn FileSystem>,
    pub dirs: &'a [std::path::PathBuf],
    pub clock: Clock,
    pub random: &'a Arc<RandomSource>,
    pub dial: Arc<dyn Dial>,
    /// The listed controllers.
    pub list: Vec<String>,
    /// Set where this node begins a cluster without others.
    pub first: Option<String>,
    /// Listeners that peers use, bound.
    pub ports: Vec<BoundListener>,
    /// Who guards them, where they ask for more than an open connection.
    pub door: Option<Arc<dyn Door>>,
    /// Set where this node must not form a new cluster, with the reason.
    pub refusal_to_form: Option<String>,
    /// Where this node is reached by its peers.
    pub own_address: String,
}

/// What the rest of the broker is built on.
#[derive(Debug)]
pub struct Entered {
    pub replicas: Arc<Replicas>,
    pub metadata: Arc<MetadataService>,
    pub cluster: Arc<Cluster>,
    pub control: Arc<Control>,
    /// How it gets the metadata log where it has no vote.
    pub follower: Follower,
    /// Whether it had one when it was here last.
    pub voter: bool,
    /// Filled once clients may use the ports of peers, too.
    pub edge: Arc<OnceLock<Arc<dyn Edge>>>,
}

/// Why a node is not in its cluster.
#[derive(Debug, thiserror::Error)]
pub enum EnterError {
    #[error(transparent)]
    Forming(#[from] FormingError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    #[error(transparent)]
    Config(#[from] ottla_config::ConfigError),
    #[error("the metadata log cannot take part in its group: {0}")]
    Group(#[from] ottla_replication::raft::GroupError),
    #[error("the metadata log has no journal: its log directory is out of use")]
    NoJournal,
    #[error(transparent)]
    Journal(#[from] ottla_replication::raft::journal::JournalError),
}

/// Enters the cluster that the node belongs to, or forms it with others.
///
/// # Errors
/// What somebody has to change first.
pub async fn enter(
    mut entry: Entry<'_>,
    tasks: &mut JoinSet<()>,
    stopping: &Stopping,
) -> Result<Entered, EnterError> {
    let me = NodeId(entry.config.node.node_id);
    let file = IdentityFile::new(Arc::clone(&entry.fs), entry.dirs.to_vec());
    let named = file.marked().or_else(|| entry.config.node.cluster_id.clone());
    let identity = identify(&entry, &file, named.as_deref())?;
    let directories: Vec<Uuid> = entry.dirs.iter().map(|dir| identity.directory(dir)).collect();
    let directory = directories.first().copied().unwrap_or_default();
    let incarnation = entry.random.next_u64();
    let card = Answer {
        node: me.0,
        directory: directory.as_u128(),
        incarnation: u128::from(incarnation),
        list: entry.list.clone(),
        formation: identity.formation.clone(),
        address: entry.own_address.clone(),
    };
    let control = Control::new(card);
    let addresses = Addresses::new(me, &entry.config.node.quorum, peer_listeners(entry.config));
    let groups = Arc::new(Groups::default());
    let clock = Arc::clone(&entry.clock);
    let formed = identity.formation.clone();
    if let Some(formation) = &formed {
        addresses.formed(formation);
    }
    let local = LocalGroups::new(Arc::clone(&groups), Arc::clone(&entry.clock), entry.config);
    let parts = PeerParts {
        me,
        cluster: formed.as_ref().map(Formation::link_id),
        directories,
        incarnation,
        seed: entry.random.next_u64(),
        dial: Arc::clone(&entry.dial),
        addresses: addresses.clone(),
        groups,
        control: control.clone(),
        starter: Some(local.clone()),
        wall: Arc::new(move || clock.now().wall),
        settings: peer_settings(entry.config),
    };
    let peers = Peers::start(parts);
    let edge = Arc::new(OnceLock::new());
    let ports = std::mem::take(&mut entry.ports);
    let within =
        Within { peers: Arc::clone(&peers), edge: Arc::clone(&edge), work: Handle::current() };
    for bound in ports {
        let serving = port::serve(bound, entry.door.clone(), within.clone(), stopping.clone());
        tasks.spawn(ottla_replication::movable::movable(serving));
    }
    let (stop, clock) = (Arc::clone(&peers), Arc::clone(&entry.clock));
    let base =
        Base { me, named, peers, addresses, local, control, edge, stopping: stopping.clone() };
    let incarnation = Uuid::from_u128(u128::from(incarnation));
    let asker = Asker { node: me, directory, incarnation, list: entry.list.clone() };
    let entered = base.enter(entry, &file, identity, &asker).await;
    if let Ok(entered) = &entered {
        let (cluster, bootstrap) = (Arc::clone(&entered.cluster), asker.list);
        tasks.spawn(Discovery { cluster, file, bootstrap, clock }.run(stopping.clone()));
    } else {
        // Its links must not speak for a node that does not start.
        stop.stop().await;
    }
    entered
}

/// Who the node is and which cluster it has formed, as its log directories say. What is new is written there
/// before anybody is told of it.
fn identify(
    entry: &Entry<'_>,
    file: &IdentityFile,
    named: Option<&str>,
) -> Result<Identity, IdentityError> {
    let (node, door) = (NodeId(entry.config.node.node_id), entry.door.as_deref());
    let closed = door.is_some_and(|door| door.closes());
    let first = entry.first.as_deref().map(|address| First { node, address, closed, named });
    let mut identity = file.read(first.as_ref(), || entry.random.next_uuid())?;
    let is_news = identity.formation.as_mut().is_some_and(|of| meet_door(door, of));
    if first.is_some() || is_news {
        file.write(&identity)?;
    }
    Ok(identity)
}

/// Tells the door whether the cluster is closed; true where a setting has closed it since.
fn meet_door(door: Option<&dyn Door>, formation: &mut Formation) -> bool {
    let Some(door) = door else {
        if formation.closed {
            tracing::warn!(
                "the brokers of this cluster prove to each other that they are some, and this node has \
                 nothing to prove it with: give it the settings that they have, with the accounts of their \
                 super users or with ottla.cluster.secret.file"
            );
        }
        return false;
    };
    let was_closed = formation.closed;
    formation.closed |= door.formed(was_closed);
    formation.closed && !was_closed
}

/// What is there before the log directories are opened.
struct Base {
    me: NodeId,
    /// What a cluster is to be called that this node forms.
    named: Option<String>,
    peers: Arc<Peers>,
    addresses: Arc<Addresses>,
    local: Arc<LocalGroups>,
    control: Arc<Control>,
    edge: Arc<OnceLock<Arc<dyn Edge>>>,
    stopping: Stopping,
}

impl Base {
    /// Forms the cluster or finds it, where that has not happened before, and takes part in it.
    async fn enter(
        self,
        entry: Entry<'_>,
        file: &IdentityFile,
        mut identity: Identity,
        asker: &Asker,
    ) -> Result<Entered, EnterError> {
        let door = entry.door.clone();
        let formation = match identity.formation.clone() {
            Some(formation) => {
                Former::compare(&self.peers, &asker.list, file).await?;
                formation
            }
            None => {
                let former = Former {
                    peers: &self.peers,
                    control: &self.control,
                    file,
                    clock: &entry.clock,
                    random: entry.random,
                    closes: door.as_ref().is_some_and(|door| door.closes()),
                    refusal: entry.refusal_to_form.clone(),
                    named: self.named.clone(),
                };
                let mut formation = former.run(asker, &mut identity).await?;
                meet_door(door.as_deref(), &mut formation);
                formation
            }
        };
        self.addresses.formed(&formation);
        self.peers.set_cluster(formation.link_id());
        self.peers.addresses_changed();
        self.build(entry, &identity, &formation).await
    }

    /// Opens the log directories as the cluster's, and takes part in its metadata group.
    async fn build(
        self,
        entry: Entry<'_>,
        identity: &Identity,
        formation: &Formation,
    ) -> Result<Entered, EnterError> {
        let Self { me, named: _, peers, addresses, local, control, edge, stopping } = self;
        let who = NodeIdentity {
            node: me,
            cluster_id: Some(formation.cluster_id.clone()),
            new_cluster_id: Uuid::nil(),
        };
        let mut ids = entry.dirs.iter().map(|dir| identity.directory(dir));
        let flush = flush_options(&entry.clock);
        let new_id = || ids.next().unwrap_or_default();
        let replicas = Replicas::open(entry.fs, &who, entry.dirs, flush, new_id)?;
        let replicas = Arc::new(replicas.with_tails(MemoryShares::here().tails));
        local.serve(&peers, &replicas);
        let parts = MetadataParts {
            settings: ControllerSettings::from_static(entry.config.effective().clone())?,
            clock: Arc::clone(&entry.clock),
            random: Arc::clone(entry.random),
            stopping,
        };
        let mut metadata = MetadataService::open_one_of_several(&replicas, parts.clone())?;
        let (group, voter) =
            metadata_group(&metadata, &replicas, &peers, &local, formation, me).await?;
        let recovery = formation.recovery.clone();
        if recovery.is_some() {
            // Starting the group may have discarded the log that the image was read from.
            metadata = MetadataService::open_one_of_several(&replicas, parts)?;
        }
        if !voter && !replicas.is_fresh() {
            metadata.defer_loading();
        }
        metadata.join(Arc::clone(&group));
        let follower = Follower {
            node: me.0,
            directory: group.replica().directory.as_u128(),
            address: entry.own_address,
        };
        let parts = ClusterParts { me, peers, metadata: group, addresses, groups: local, recovery };
        let cluster = Cluster::new(parts);
        Ok(Entered { replicas, metadata, cluster, control, follower, voter, edge })
    }
}

/// Who reads from followers wants to hear at once of what is committed.
fn peer_settings(config: &BrokerConfig) -> PeerSettings {
    let gather_for = config.node.replica_gather;
    let mut settings = PeerSettings { gather_for, ..PeerSettings::default() };
    if config.node.replica_selector == ReplicaSelector::RackAware {
        settings.commit_news_after = Duration::ZERO;
    }
    settings
}

/// Listeners by which peers reach a broker: controller listeners, and the brokers' own where a node has none.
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
) -> Result<(Arc<Group>, bool), EnterError> {
    let partition = Arc::clone(metadata.partition());
    let directory = replicas.directory_of(partition.name()).unwrap_or_default();
    let replica = ReplicaId { node: me, directory };
    let journal = replicas.journal_of(partition.name()).ok_or(EnterError::NoJournal)??;
    let parts =
        GroupParts { id: METADATA_GROUP, replica, partition, journal, settings: local.settings() };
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
        // What the node kept alone, if it did, becomes the group's.
        Group::adopt(&parts).await?;
    }
    let network = peers.network(METADATA_GROUP).telling_commits();
    let group = start_group(parts, peers, network).await?;
    // Voters may have come and gone since the cluster was formed.
    let known: BTreeSet<ReplicaId> = group.membership().voter_ids().collect();
    let voters = if known.is_empty() { formed } else { known };
    let voter = voters.contains(&replica);
    group.set_preference(voters.iter().map(|voter| voter.node).collect());
    if voter && !sole {
        group.initialize(voters).await?;
    } else if voters.len() == 1 && voter {
        // There is nobody to wait for.
        group.elect().await;
    }
    peers.groups().insert(METADATA_GROUP, group.clone());
    // Last: should it have failed already, the driver hears of a group that it knows.
    tell_driver(&group, peers.groups());
    Ok((group, voter))
}

/// Once for each recovery, makes the survivor's log the whole metadata group, or discards the log of any
/// other node. Returns the group's first voters as far as this node knows them.
async fn apply_recovery(
    parts: &GroupParts,
    recovery: &Recovery,
) -> Result<BTreeSet<ReplicaId>, EnterError> {
    let ReplicaId { node, directory } = parts.replica;
    let is_survivor = directory.as_u128() == recovery.directory && !recovery.lost.is_empty();
    let local = LocalLog {
        id: parts.id,
        node,
        directory,
        partition: Arc::clone(&parts.partition),
        journal: Arc::clone(&parts.journal),
        fresh: directory,
        clock: Arc::clone(&parts.settings.clock),
    };
    let formed = Formed {
        number: recovery.number,
        // The link id keeps the former group out, so a voter's id can remain that of its directory.
        key: Some(directory),
        leader: if is_survivor { node } else { NO_LEADER },
        epoch: recovery_epoch(recovery.number),
    };
    succession::identify(&local, Some(formed)).await?;
    Ok(is_survivor.then_some(parts.replica).into_iter().collect())
}
