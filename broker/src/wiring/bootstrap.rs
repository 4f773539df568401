//! Opens a node's logs and starts it as a standalone broker or a cluster member, once its sockets are bound.
//!
//! Chooses between the two modes and orders the startup of the layers. Cluster formation is in the cluster
//! crate.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};

use ottla_config::BrokerConfig;
use ottla_config::topic::uses_tiered_storage;
use ottla_coordinator::metadata::{
    BrokerLimits, BrokerRecord, ControllerSettings, Endpoint, RegisterBroker, ottla_features,
};
use ottla_protocol::model::{NodeId, Uuid};
use ottla_replication::movable::movable;
use ottla_replication::replicas::{NodeIdentity, Replicas};
use ottla_storage::checkpoint::MetaProperties;
use ottla_storage::fs::FileSystem;
use tokio::task::JoinSet;

use super::StartError;
use super::layers::Layers;
use super::listeners::replace_wildcard_hosts;
use super::peer_auth::PeerAuthSetup;
use crate::access_control::AccessControl;
use crate::cluster::command::MetadataFollower;
use crate::cluster::control::{ControlHandlers, ControlRouter};
use crate::cluster::directory_failures::StartupFailures;
use crate::cluster::identity::IdentityFile;
use crate::cluster::lifecycle::{BrokerLifecycle, LifecycleParts};
use crate::cluster::mode::ClusterMode;
use crate::cluster::request_handler::RequestHandler;
use crate::cluster::start::{self, JoinParts, JoinedCluster};
use crate::cluster::{Cluster, groups, unassigned, unstarted_voters};
use crate::limit_usage::REPLICAS_MAX;
use crate::metadata::service::{MetadataParts, MetadataService};
use crate::platform::clock::flush_options;
use crate::platform::failures::{Supervisor, Task};
use crate::platform::host::Host;
use crate::platform::live_config::Configuration;
use crate::platform::memory::{self, MemoryBudget};
use crate::platform::sockets::BoundListener;
use crate::platform::stop::StopSignal;
use crate::services::Services;
use crate::startup::StartupProgress;

/// Opens the node's logs, standalone or as a cluster member. Also returns the peer listeners that the cluster
/// layer does not serve.
pub(super) async fn open_logs(
    mut entry: JoinParts<'_>,
    (configuration, access, host): (&Configuration, &AccessControl, &Host),
    (tasks, stopped, startup): (&mut JoinSet<()>, &StopSignal, &StartupProgress),
) -> Result<(OpenedLogs, Vec<BoundListener>), StartError> {
    let file = IdentityFile::new(Arc::clone(&entry.fs), entry.dirs.to_vec());
    let addresses: Vec<_> = entry.listeners.iter().map(|port| port.address).collect();
    match ClusterMode::detect(entry.config, &file, &addresses) {
        ClusterMode::Standalone => {
            let settings = configuration.layers.static_values.clone();
            let parts = MetadataParts {
                settings: ControllerSettings::from_static(settings)?,
                clock: entry.clock,
                random: Arc::clone(entry.random),
                stopping: stopped.clone(),
            };
            let logs = open_standalone((entry.fs, entry.dirs), entry.config, &entry.memory, parts)?;
            Ok((logs, entry.listeners))
        }
        plan => {
            let port = entry.listeners.first().map(BoundListener::name_and_address);
            let links =
                PeerAuthSetup::new(entry.config, port.as_ref(), host, access, &entry.clock)?;
            entry.join_only_reason = links.formation_error;
            (entry.dial, entry.auth) = (links.dial, links.acceptor);
            match plan {
                ClusterMode::MultiNode(list) => entry.controllers = list,
                ClusterMode::FirstNode(address) => {
                    if let Some(reason) = entry.join_only_reason.take_if(|_| file.is_new()) {
                        return Err(StartError::OpenCluster(reason));
                    }
                    entry.controllers = vec![address.clone()];
                    entry.first = Some(address);
                }
                ClusterMode::Standalone => {}
            }
            let nodes = entry.controllers.join(", ");
            startup.set_waiting_for(format!("the nodes {nodes} to form a cluster"));
            let joined = start::join_cluster(entry, tasks, stopped).await;
            let joined = joined.map_err(Box::new)?;
            Ok((OpenedLogs::ClusterMember(Box::new(joined)), Vec::new()))
        }
    }
}

/// A node's opened logs and, in a cluster, its links to the other nodes.
pub(super) enum OpenedLogs {
    Standalone(Arc<Replicas>, Arc<MetadataService>),
    ClusterMember(Box<JoinedCluster>),
}

/// The cluster handles needed to finish joining once the layers are built.
pub(super) struct ClusterMember {
    pub(super) cluster: Arc<Cluster>,
    control: Arc<ControlRouter>,
    follower: MetadataFollower,
    voter: bool,
    edge: Arc<OnceLock<Arc<dyn RequestHandler>>>,
}

impl OpenedLogs {
    pub(super) fn into_parts(self) -> (Arc<Replicas>, Arc<MetadataService>, Option<ClusterMember>) {
        match self {
            Self::Standalone(replicas, metadata) => (replicas, metadata, None),
            Self::ClusterMember(joined) => {
                let JoinedCluster {
                    replicas,
                    metadata,
                    cluster,
                    control,
                    follower,
                    voter,
                    handler,
                } = *joined;
                let member = ClusterMember { cluster, control, follower, voter, edge: handler };
                (replicas, metadata, Some(member))
            }
        }
    }
}

fn open_standalone(
    (fs, dirs): (Arc<dyn FileSystem>, &[PathBuf]),
    config: &BrokerConfig,
    memory: &MemoryBudget,
    parts: MetadataParts,
) -> Result<OpenedLogs, StartError> {
    let random = Arc::clone(&parts.random);
    let new_cluster_id = random.next_uuid();
    // A directory that already belongs to a cluster keeps its cluster id.
    let is_new = |dir: &PathBuf| MetaProperties::read(&*fs, dir).is_ok_and(|meta| meta.is_none());
    let cluster_id = config.node.cluster_id.clone().filter(|_| dirs.iter().all(is_new));
    let node = NodeId(config.node.node_id);
    let identity = NodeIdentity { node, cluster_id, new_cluster_id };
    let flush = flush_options(&parts.clock);
    let replicas = Replicas::open(fs, &identity, dirs, flush, || random.next_uuid())?;
    let replicas = Arc::new(replicas.with_memory(memory));
    let metadata = MetadataService::open(&replicas, parts)?;
    Ok(OpenedLogs::Standalone(replicas, metadata))
}

/// The resource limits that bound the number of replicas on this machine.
#[must_use]
pub fn machine_limits() -> BrokerLimits {
    BrokerLimits {
        replicas: Some(REPLICAS_MAX),
        memory_mib: memory::usable_memory().map(|bytes| bytes >> 20),
        memory_maps: None,
    }
}

// The controller admits replicas by the sizes that brokers charge for them.
const _: () = {
    let (single, replicated) = BrokerLimits::REPLICA_BYTES;
    assert!(single == ottla_storage::log::LOG_BYTES as u64);
    assert!(replicated == single + ottla_replication::raft::Group::MEMORY_BYTES as u64);
};

/// This broker's registration for the controller.
pub(super) fn registration(
    config: &BrokerConfig,
    endpoints: Vec<Endpoint>,
    incarnation: Uuid,
    replicas: &Replicas,
    host: &Host,
) -> RegisterBroker {
    let limits = match (config.node.partitions_max, host) {
        (None, Host::System) => {
            machine_limits().with_replica_memory(replicas.memory().replicas_max() as u64)
        }
        // A simulation's history must not depend on the machine.
        (replicas, _) => BrokerLimits { replicas, ..BrokerLimits::default() },
    };
    RegisterBroker {
        id: NodeId(config.node.node_id),
        incarnation,
        rack: config.node.rack.clone(),
        endpoints,
        features: ottla_features()
            .into_iter()
            .chain(limits.to_features())
            .chain(ottla_registry_server::registration_feature(config))
            .chain([super::tables::support(config).to_feature()])
            .collect(),
        directories: replicas.directory_ids(),
    }
}

/// Starts standalone or joins the cluster. Also returns the log directory failures that occurred meanwhile.
pub(super) async fn join(
    layers: &Layers,
    services: &Arc<Services>,
    member: Option<ClusterMember>,
    registration: RegisterBroker,
    tasks: &mut JoinSet<()>,
) -> (Result<Option<Arc<BrokerLifecycle>>, StartError>, StartupFailures) {
    if services.tiered_storage.handles.is_some() {
        layers.replicas.startup_check().begin();
    }
    spawn_repairer(layers, tasks);
    let mut early = StartupFailures::default();
    let joining = async {
        match member {
            None => start_standalone(layers, registration).await,
            Some(all) => join_cluster(layers, services, all, registration, tasks).await,
        }
    };
    let failures = layers.directory_failures();
    let joined = tokio::select! {
        biased;
        joined = joining => joined,
        // Without its metadata log the node would wait forever to join.
        reason = failures.watch_start(&mut early) => {
            Err(StartError::Directory(reason))
        }
    };
    // A failure during the last step may not have been received yet.
    let joined = match failures.check(&mut early) {
        Some(reason) => joined.and(Err(StartError::Directory(reason))),
        None => joined,
    };
    warn_of_ignored_cluster_id(layers);
    let joined = joined.and_then(|membership| check_tiered_storage(layers).map(|()| membership));
    (joined, early)
}

/// Fails if a topic uses tiered storage but this broker has it disabled, and so could not read the older
/// records.
fn check_tiered_storage(layers: &Layers) -> Result<(), StartError> {
    let config = layers.base.config.get();
    if config.broker.remote.is_enabled() || !config.broker.node.quorum.is_broker {
        return Ok(());
    }
    let image = layers.metadata.image();
    let is_tiered =
        |name: &str| image.topic_configs(name).is_some_and(|configs| uses_tiered_storage(configs));
    match image.topics().find(|topic| is_tiered(&topic.name)) {
        None => Ok(()),
        Some(topic) => Err(StartError::TieredStorageDisabled(topic.name.to_string())),
    }
}

/// Warns if the configured cluster id differs from the actual one, which was fixed when the cluster formed.
fn warn_of_ignored_cluster_id(layers: &Layers) {
    let config = layers.base.config.get();
    let cluster = layers.replicas.cluster_id();
    if let Some(wanted) =
        config.broker.node.cluster_id.as_deref().filter(|wanted| *wanted != cluster)
    {
        tracing::warn!(
            "this node belongs to cluster {cluster}: ottla.cluster.id={wanted} applies only to a \
             new cluster"
        );
    }
}

/// Started before the node joins, which may need a repaired metadata log.
fn spawn_repairer(layers: &Layers, tasks: &mut JoinSet<()>) {
    let repairer = crate::cluster::repair::Repairer {
        store: layers.stored_copies(),
        replicas: Arc::clone(&layers.replicas),
        metadata: Arc::clone(&layers.metadata),
        cluster: layers.cluster.clone(),
        host: layers.base.host.clone(),
        clock: Arc::clone(&layers.base.clock),
    };
    Supervisor::new(tasks, &layers.base.failures).spawn(Task::Repair, |failures| {
        movable(repairer.run(failures, layers.base.stopping.clone()))
    });
}

async fn start_standalone(
    layers: &Layers,
    registration: RegisterBroker,
) -> Result<Option<Arc<BrokerLifecycle>>, StartError> {
    layers.metadata.start_standalone(layers.replicas.cluster_id(), registration).await?;
    Ok(None)
}

/// Follows the metadata log, registers, and starts the tasks of a cluster member.
async fn join_cluster(
    layers: &Layers,
    services: &Arc<Services>,
    member: ClusterMember,
    registration: RegisterBroker,
    tasks: &mut JoinSet<()>,
) -> Result<Option<Arc<BrokerLifecycle>>, StartError> {
    let ClusterMember { cluster, control, follower, voter, edge } = member;
    let handler: Weak<Services> = Arc::downgrade(services);
    control.set_handlers(ControlHandlers {
        cluster: Arc::downgrade(&cluster),
        leaders: Arc::downgrade(&layers.leaders),
        controller: Arc::downgrade(&layers.controller),
        requests: handler,
    });
    spawn_cluster_tasks(layers, &cluster, tasks);
    let membership = BrokerLifecycle::new(
        LifecycleParts {
            cluster,
            controller_client: Arc::clone(&layers.commands),
            metadata: Arc::clone(&layers.metadata),
            config: Arc::clone(&layers.base.config),
            host: layers.base.host.clone(),
            clock: Arc::clone(&layers.base.clock),
            disk_failures: layers.base.failures.of(Task::DiskEpoch).clone(),
            stopping: layers.base.stopping.clone(),
        },
        broker_record(registration),
        follower,
        voter,
    );
    let is_broker = layers.base.config.get().broker.node.quorum.is_broker;
    if is_broker {
        membership.join().await?;
    } else {
        membership.join_as_controller().await?;
    }
    // Peers could connect from the start. Clients on the peer listeners are served only now that the metadata
    // is loaded.
    let clients: Arc<Services> = Arc::clone(services);
    let _first = edge.set(clients);
    if !is_broker {
        return Ok(None);
    }
    Supervisor::new(tasks, &layers.base.failures)
        .spawn(Task::Membership, |failures| movable(Arc::clone(&membership).run(failures)));
    Ok(Some(membership))
}

/// Spawns the tasks that run as long as the node is in a cluster.
fn spawn_cluster_tasks(layers: &Layers, cluster: &Arc<Cluster>, tasks: &mut JoinSet<()>) {
    let (metadata, commands) = (&layers.metadata, &layers.commands);
    let (clock, stopping) = (&layers.base.clock, &layers.base.stopping);
    let mut tasks = Supervisor::new(tasks, &layers.base.failures);
    tasks.spawn(Task::MetadataLog, |failures| {
        movable(Arc::clone(metadata).follow(failures, stopping.clone()))
    });
    tasks.spawn(Task::Controller, |failures| {
        movable(Arc::clone(&layers.controller).run(failures, stopping.clone()))
    });
    tasks.spawn(Task::ReplicaSets, |failures| {
        movable(groups::run_members(
            Arc::clone(cluster),
            Arc::clone(metadata),
            Arc::clone(commands),
            Arc::clone(clock),
            failures,
            stopping.clone(),
        ))
    });
    let witnesses = groups::Witnesses {
        cluster: Arc::clone(cluster),
        metadata: Arc::clone(metadata),
        topics: Arc::clone(&layers.topics),
        client: Arc::clone(commands),
        clock: Arc::clone(clock),
    };
    tasks.spawn(Task::Witness, |failures| movable(witnesses.run(failures, stopping.clone())));
    tasks.spawn_self_reporting(
        "lost_entries",
        movable(groups::lost_entries::run(
            Arc::clone(cluster),
            Arc::clone(metadata),
            Arc::clone(commands),
            Arc::clone(clock),
            stopping.clone(),
        )),
    );
    tasks.spawn_self_reporting(
        "unstarted_voters",
        movable(unstarted_voters::run(
            Arc::clone(cluster),
            Arc::clone(metadata),
            Arc::clone(commands),
            Arc::clone(clock),
            stopping.clone(),
        )),
    );
    tasks.spawn_self_reporting(
        "unassigned_replicas",
        movable(unassigned::run(Arc::clone(cluster), Arc::clone(clock), stopping.clone())),
    );
    let leaderships = cluster.peers.leaderships().subscribe();
    let groups_here = Arc::clone(layers.groups.runtime());
    tasks.spawn_self_reporting(
        "group_leadership",
        movable(groups_here.follow_leadership(leaderships.clone(), stopping.clone())),
    );
    let transactions_here = Arc::clone(layers.transactions.runtime());
    tasks.spawn_self_reporting(
        "transaction_leadership",
        movable(transactions_here.follow_leadership(leaderships.clone(), stopping.clone())),
    );
    let shares_here = Arc::clone(layers.share_state.runtime());
    tasks.spawn_self_reporting(
        "share_leadership",
        movable(shares_here.follow_leadership(leaderships, stopping.clone())),
    );
    spawn_transfer_tasks(&mut tasks, layers, cluster, stopping);
}

/// Starts the tasks that move leadership away from this broker.
fn spawn_transfer_tasks(
    tasks: &mut Supervisor<'_>,
    layers: &Layers,
    cluster: &Arc<Cluster>,
    stopping: &StopSignal,
) {
    let metadata = Arc::clone(&layers.metadata);
    let leaving = groups::leave_while_slow(Arc::clone(cluster), metadata, stopping.clone());
    tasks.spawn_self_reporting("slow_broker", movable(leaving));
    if let Some(every) = layers.base.config.get().broker.node.leader_rebalance {
        let (cluster, leaders) = (Arc::clone(cluster), Arc::clone(&layers.leaders));
        let clock = Arc::clone(&layers.base.clock);
        let returning = groups::rebalance_leaders(cluster, leaders, clock, every, stopping.clone());
        tasks.spawn_self_reporting("leader_rebalance", movable(returning));
    }
}

/// The record that a cluster member registers with.
fn broker_record(registration: RegisterBroker) -> BrokerRecord {
    let mut endpoints = registration.endpoints;
    replace_wildcard_hosts(&mut endpoints);
    BrokerRecord {
        id: registration.id,
        epoch: 0,
        incarnation: registration.incarnation,
        rack: registration.rack,
        endpoints,
        features: registration.features,
        directories: registration.directories,
    }
}
