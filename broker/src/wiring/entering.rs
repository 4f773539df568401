//! From bound sockets to a member of a cluster, or to a broker that is alone.
//!
//! Owns: which of the two, and the order in which the floors begin. Never: how a cluster forms.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};

use ottla_config::BrokerConfig;
use ottla_config::topic::has_tier;
use ottla_coordinator::metadata::{
    BrokerLimits, BrokerRecord, ControllerSettings, Endpoint, RegisterBroker, own_features,
};
use ottla_protocol::model::{NodeId, Uuid};
use ottla_replication::movable::movable;
use ottla_replication::replicas::{NodeIdentity, Replicas};
use ottla_storage::checkpoint::MetaProperties;
use ottla_storage::fs::FileSystem;
use tokio::task::JoinSet;

use super::StartError;
use super::floors::Floors;
use super::listeners::name_hosts;
use super::peers::Links;
use crate::access::Access;
use crate::cluster::command::Follower;
use crate::cluster::control::{Callees, Control};
use crate::cluster::directory_failures::Early;
use crate::cluster::edge::Edge;
use crate::cluster::identity::IdentityFile;
use crate::cluster::membership::{Membership, MembershipParts};
use crate::cluster::plan::Plan;
use crate::cluster::start::{self, Entered, Entry};
use crate::cluster::{Cluster, groups};
use crate::metadata::service::{MetadataParts, MetadataService};
use crate::platform::clock::flush_options;
use crate::platform::host::Host;
use crate::platform::live_config::Configuration;
use crate::platform::memory::{MemoryShares, machine_limits};
use crate::platform::sockets::BoundListener;
use crate::platform::stop::Stopping;
use crate::services::Services;
use crate::startup::Startup;

/// Opens the node's logs, alone or as one of several; gives the ports of peers back that nobody serves.
pub(super) async fn stored(
    mut entry: Entry<'_>,
    (configuration, access, host): (&Configuration, &Access, &Host),
    (tasks, stopped, startup): (&mut JoinSet<()>, &Stopping, &Startup),
) -> Result<(Stored, Vec<BoundListener>), StartError> {
    let file = IdentityFile::new(Arc::clone(&entry.fs), entry.dirs.to_vec());
    let numbers: Vec<u16> = entry.ports.iter().map(|port| port.address.port()).collect();
    match Plan::of(entry.config, &file, &numbers) {
        Plan::Alone => {
            let settings = configuration.layers.static_values.clone();
            let parts = MetadataParts {
                settings: ControllerSettings::from_static(settings)?,
                clock: entry.clock,
                random: Arc::clone(entry.random),
                stopping: stopped.clone(),
            };
            let stored = alone((entry.fs, entry.dirs), entry.config, parts)?;
            Ok((stored, entry.ports))
        }
        plan => {
            let port = entry.ports.first().map(BoundListener::named);
            let links = Links::new(entry.config, port.as_ref(), host, access, &entry.clock)?;
            entry.refusal_to_form = links.refusal_to_form;
            (entry.dial, entry.door) = (links.dial, links.door);
            match plan {
                Plan::Several(list) => entry.list = list,
                Plan::First(address) => {
                    if let Some(refusal) = entry.refusal_to_form.take_if(|_| file.is_new()) {
                        return Err(StartError::OpenCluster(refusal));
                    }
                    entry.list = vec![address.clone()];
                    entry.first = Some(address);
                }
                Plan::Alone => {}
            }
            let nodes = entry.list.join(", ");
            startup.awaits(format!("the nodes {nodes} to be one cluster"));
            let entered = start::enter(entry, tasks, stopped).await;
            if entered.is_err() {
                // Frees the ports for another attempt.
                tasks.shutdown().await;
            }
            let entered = entered.map_err(Box::new)?;
            Ok((Stored::Several(Box::new(entered)), Vec::new()))
        }
    }
}

/// A node's logs, and the others it keeps metadata with.
pub(super) enum Stored {
    Alone(Arc<Replicas>, Arc<MetadataService>),
    Several(Box<Entered>),
}

/// What is left of entering a cluster once the floors are joined.
pub(super) struct Several {
    pub(super) cluster: Arc<Cluster>,
    control: Arc<Control>,
    follower: Follower,
    voter: bool,
    edge: Arc<OnceLock<Arc<dyn Edge>>>,
}

impl Stored {
    pub(super) fn parts(self) -> (Arc<Replicas>, Arc<MetadataService>, Option<Several>) {
        match self {
            Self::Alone(replicas, metadata) => (replicas, metadata, None),
            Self::Several(entered) => {
                let Entered { replicas, metadata, cluster, control, follower, voter, edge } =
                    *entered;
                let several = Several { cluster, control, follower, voter, edge };
                (replicas, metadata, Some(several))
            }
        }
    }
}

fn alone(
    (fs, dirs): (Arc<dyn FileSystem>, &[PathBuf]),
    config: &BrokerConfig,
    parts: MetadataParts,
) -> Result<Stored, StartError> {
    let random = Arc::clone(&parts.random);
    let new_cluster_id = random.next_uuid();
    // A directory that belongs to a cluster keeps it.
    let is_new = |dir: &PathBuf| MetaProperties::read(&*fs, dir).is_ok_and(|it| it.is_none());
    let cluster_id = config.node.cluster_id.clone().filter(|_| dirs.iter().all(is_new));
    let node = NodeId(config.node.node_id);
    let identity = NodeIdentity { node, cluster_id, new_cluster_id };
    let flush = flush_options(&parts.clock);
    let replicas = Replicas::open(fs, &identity, dirs, flush, || random.next_uuid())?;
    let replicas = Arc::new(replicas.with_tails(MemoryShares::here().tails));
    let metadata = MetadataService::open(&replicas, parts)?;
    Ok(Stored::Alone(replicas, metadata))
}

/// What this broker says of itself to the cluster.
pub(super) fn registration(
    config: &BrokerConfig,
    endpoints: Vec<Endpoint>,
    incarnation: Uuid,
    replicas: &Replicas,
    host: &Host,
) -> RegisterBroker {
    let limits = match (config.node.partitions_max, host) {
        (None, Host::System) => machine_limits(),
        // A simulation's history must not depend on the machine.
        (replicas, _) => BrokerLimits { replicas, ..BrokerLimits::default() },
    };
    RegisterBroker {
        id: NodeId(config.node.node_id),
        incarnation,
        rack: config.node.rack.clone(),
        endpoints,
        features: own_features().into_iter().chain(limits.to_features()).collect(),
        directories: replicas.directory_ids(),
    }
}

/// Begins alone or takes part; and what failed of the log directories meanwhile.
pub(super) async fn enter(
    floors: &Floors,
    services: &Arc<Services>,
    several: Option<Several>,
    registration: RegisterBroker,
    tasks: &mut JoinSet<()>,
) -> (Result<Option<Arc<Membership>>, StartError>, Early) {
    let mut early = Early::default();
    let entering = async {
        match several {
            None => begin_alone(floors, registration).await,
            Some(all) => take_part(floors, services, all, registration, tasks).await,
        }
    };
    let failures = floors.directory_failures();
    let entered = tokio::select! {
        biased;
        entered = entering => entered,
        // Without its metadata log it would wait for ever to be let in.
        reason = failures.watch_start(&mut early) => {
            Err(StartError::Directory(reason))
        }
    };
    // What failed with the last step may not have been heard yet.
    let entered = match failures.look(&mut early) {
        Some(reason) => entered.and(Err(StartError::Directory(reason))),
        None => entered,
    };
    say_whose(floors);
    let entered = entered.and_then(|membership| serves_tiers(floors).map(|()| membership));
    (entered, early)
}

/// A topic's older records are in a store that only a broker with tiered storage reads.
fn serves_tiers(floors: &Floors) -> Result<(), StartError> {
    let config = floors.ground.config.get();
    if config.broker.remote.is_enabled() || !config.broker.node.quorum.is_broker {
        return Ok(());
    }
    let image = floors.metadata.image();
    let has_one = |name: &str| image.topic_configs(name).is_some_and(|configs| has_tier(configs));
    match image.topics().find(|topic| has_one(&topic.name)) {
        None => Ok(()),
        Some(topic) => Err(StartError::UnservedTier(topic.name.to_string())),
    }
}

/// A cluster has its id from whoever formed it, whatever this node is told now.
fn say_whose(floors: &Floors) {
    let config = floors.ground.config.get();
    let cluster = floors.replicas.cluster_id();
    if let Some(told) = config.broker.node.cluster_id.as_deref().filter(|told| *told != cluster) {
        tracing::warn!(
            "this node belongs to cluster {cluster}: ottla.cluster.id={told} names a new one only"
        );
    }
}

async fn begin_alone(
    floors: &Floors,
    registration: RegisterBroker,
) -> Result<Option<Arc<Membership>>, StartError> {
    floors.metadata.start_alone(floors.replicas.cluster_id(), registration).await?;
    Ok(None)
}

/// Follows the metadata, registers, and begins what a member of a cluster does.
async fn take_part(
    floors: &Floors,
    services: &Arc<Services>,
    several: Several,
    registration: RegisterBroker,
    tasks: &mut JoinSet<()>,
) -> Result<Option<Arc<Membership>>, StartError> {
    let Several { cluster, control, follower, voter, edge } = several;
    let called: Weak<Services> = Arc::downgrade(services);
    control.serve(Callees {
        cluster: Arc::downgrade(&cluster),
        leaders: Arc::downgrade(&floors.leaders),
        controller: Arc::downgrade(&floors.controller),
        edge: called,
    });
    follow(floors, &cluster, tasks);
    let membership = Membership::new(
        MembershipParts {
            cluster,
            orders: Arc::clone(&floors.orders),
            metadata: Arc::clone(&floors.metadata),
            config: Arc::clone(&floors.ground.config),
            clock: Arc::clone(&floors.ground.clock),
            stopping: floors.ground.stopping.clone(),
        },
        record(registration),
        follower,
        voter,
    );
    if !floors.ground.config.get().broker.node.quorum.is_broker {
        membership.enter_as_controller().await?;
        return Ok(None);
    }
    membership.enter().await?;
    // Peers were links from the start; clients of their ports find a broker that knows the metadata.
    let clients: Arc<Services> = Arc::clone(services);
    let _first = edge.set(clients);
    tasks.spawn(movable(Arc::clone(&membership).run()));
    Ok(Some(membership))
}

/// Begins what goes on as long as the broker is one of several.
fn follow(floors: &Floors, cluster: &Arc<Cluster>, tasks: &mut JoinSet<()>) {
    let (metadata, orders) = (&floors.metadata, &floors.orders);
    let (clock, stopping) = (&floors.ground.clock, &floors.ground.stopping);
    tasks.spawn(movable(Arc::clone(metadata).follow(stopping.clone())));
    tasks.spawn(movable(Arc::clone(&floors.controller).run(stopping.clone())));
    tasks.spawn(movable(groups::run_members(
        Arc::clone(cluster),
        Arc::clone(metadata),
        Arc::clone(orders),
        Arc::clone(clock),
        stopping.clone(),
    )));
    let leaderships = cluster.peers.leaderships().subscribe();
    let groups_here = Arc::clone(floors.groups.runtime());
    tasks.spawn(movable(groups_here.follow_leadership(leaderships.clone(), stopping.clone())));
    let transactions_here = Arc::clone(floors.transactions.runtime());
    tasks
        .spawn(movable(transactions_here.follow_leadership(leaderships.clone(), stopping.clone())));
    let shares_here = Arc::clone(floors.shares.runtime());
    tasks.spawn(movable(shares_here.follow_leadership(leaderships, stopping.clone())));
    if let Some(every) = floors.ground.config.get().broker.node.leader_rebalance {
        let (cluster, leaders) = (Arc::clone(cluster), Arc::clone(&floors.leaders));
        tasks.spawn(movable(groups::prefer(
            cluster,
            leaders,
            Arc::clone(clock),
            every,
            stopping.clone(),
        )));
    }
}

/// What a member of a cluster registers with.
fn record(registration: RegisterBroker) -> BrokerRecord {
    let mut endpoints = registration.endpoints;
    name_hosts(&mut endpoints);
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
