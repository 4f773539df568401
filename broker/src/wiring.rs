//! Start and stop of a broker: the one place where its parts are made and joined.
//!
//! Owns: the order of start (sockets, disk, metadata, logs, groups, clients) and the shutdown. Never:
//! behaviour of the parts.
//!
//! ```text
//!   listeners ──> entering ──> floors ──> Services ──> the edge
//! ```

mod awaited;
mod entering;
mod floors;
mod listeners;
mod peers;
mod preflight;
mod tiers;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_config::security::HTTP;
use ottla_config::{BrokerConfig, ByteSize, ConfigError, ConfigLayers, ignored};
use ottla_coordinator::metadata::MetadataImage;
use ottla_faults::Faults;
use ottla_gate::Machine;
use ottla_objects::{ObjectStore, StoreError};
use ottla_protocol::model::NodeId;
use ottla_replication::movable::movable;
use ottla_replication::replicas::OpenError;
use ottla_storage::fs::FileSystem;
use ottla_storage::fs::memory::MemoryFileSystem;
use ottla_storage::fs::os::OsFileSystem;
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::entering::{enter, registration, stored};
use self::floors::{Floors, Ground};
use self::listeners::{
    advertised, bind_all, bind_http, endpoints, gateways, is_for_peers, own_address,
};
use self::preflight::Preflight;
pub use self::preflight::check;
use crate::access::{Access, AccessError};
use crate::cluster::directory_failures::Early;
use crate::cluster::groups;
use crate::cluster::identity::IdentityFile;
use crate::cluster::leader_log;
use crate::cluster::membership::{Membership, MembershipError};
use crate::cluster::producer_ids::ProducerIds;
use crate::cluster::readiness::CatchUp;
use crate::cluster::start::{EnterError, Entry};
use crate::connections::listener;
use crate::endpoints::Endpoints;
use crate::loggers::LogFilter;
use crate::maintenance::{self, Upkeep};
use crate::metadata::service::MetadataError;
use crate::net::EdgeLimits;
use crate::net::budget::ByteBudget;
use crate::net::frames::FramePool;
use crate::net::limits::ConnectionTable;
use crate::net::remembered::creations::Creations;
use crate::net::remembered::fetch_sessions::FetchSessions;
use crate::net::remembered::refused_batches::RefusedBatches;
use crate::net::remembered::turns::Turns;
use crate::platform::clock::{Clock, SystemClock};
use crate::platform::host::Host;
use crate::platform::lane::{Lane, Rank};
use crate::platform::live_config::{Configuration, LiveConfig};
use crate::platform::memory::MemoryShares;
use crate::platform::metrics::Metrics;
use crate::platform::random::RandomSource;
use crate::platform::sockets::BoundListener;
use crate::platform::stop::Stop;
use crate::quotas::{self, ClientQuotas};
use crate::services::Services;
use crate::startup::Startup;
use crate::{api, console, http};

/// How long connections may take to finish what they accepted once the broker stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a stopping broker of several waits for a majority to commit what is under way.
const COMMIT_GRACE: Duration = Duration::from_secs(3);

/// Where logs live.
#[derive(Clone, Debug)]
pub enum Storage {
    /// In `log.dirs`.
    Disk,
    /// Nowhere but in memory: gone with the broker.
    Memory,
    /// A file system of the caller's, for tests.
    Custom(Arc<dyn FileSystem>),
}

/// What a broker is started with.
#[derive(Clone, Debug)]
pub struct BrokerOptions {
    pub config: ConfigLayers,
    pub storage: Storage,
    /// Decides ids and jitter; from the operating system where it is `None`.
    pub seed: Option<u64>,
    /// The machine's clocks where it is `None`.
    pub clock: Option<Clock>,
    pub host: Host,
    /// Lets administrators change log levels through the `BROKER_LOGGER` config resource.
    pub log_filter: Option<Arc<dyn LogFilter>>,
}

/// Why a broker did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error("cannot listen on {listener} {address}: {error}. {cure}")]
    Bind { listener: String, address: String, error: io::Error, cure: &'static str },
    #[error(
        "brokers and clients share listener {0}, which asks for a proof: add a listener for brokers, and \
         name it in controller.listener.names"
    )]
    SharedByPeers(String),
    #[error(
        "listener {0} lets in whoever speaks TLS, and other brokers come by it: set \
         listener.name.{name}.ssl.client.auth=required, or map it to SASL_SSL", name = .0.to_lowercase()
    )]
    UnprovenPeers(String),
    /// A new cluster with an authorizer would let anyone join as a broker.
    #[error("{0}")]
    OpenCluster(String),
    #[error("cannot create an async runtime: {0}")]
    Runtime(io::Error),
    #[error("ottla.cluster.secret.file: {}: {reason}", .path.display())]
    Secret { path: PathBuf, reason: String },
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    #[error(transparent)]
    Enter(#[from] Box<EnterError>),
    #[error(transparent)]
    Membership(#[from] MembershipError),
    #[error(
        "You have to delete all topics with the property remote.storage.enable=true before disabling tiered \
         storage cluster-wide; {0} is one: until then start with remote.log.storage.system.enable=true"
    )]
    UnservedTier(String),
    #[error("ottla.remote.store: {0}")]
    Tier(#[from] StoreError),
    #[error(
        "the folder {} for what is read of the second tier cannot be made: {error}; set ottla.remote.cache.dir", .folder.display()
    )]
    TierCache { folder: PathBuf, error: io::Error },
    /// A log directory failed that the broker cannot do without.
    #[error("{0}")]
    Directory(String),
}

/// A running broker. Dropping it stops it without a drain; call [`Broker::shutdown`] to drain.
#[derive(Debug)]
pub struct Broker {
    services: Arc<Services>,
    addresses: Vec<(Arc<str>, SocketAddr)>,
    http: Option<SocketAddr>,
    /// Set where there is a console.
    console: Option<Arc<ottla_console::Console>>,
    stop: Stop,
    tasks: JoinSet<()>,
    halted: watch::Receiver<Option<String>>,
    /// Its place among others.
    membership: Option<Arc<Membership>>,
}

impl Broker {
    /// Starts a broker on the current tokio runtime. When this returns it serves: topics are loaded,
    /// coordinators are ready, sockets accept.
    ///
    /// # Errors
    /// With the cause and, where there is one, the cure.
    pub async fn start(options: BrokerOptions) -> Result<Self, StartError> {
        Self::start_under_test(options, None).await
    }

    /// The same for a test that has requests go wrong.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub async fn start_under_test(
        options: BrokerOptions,
        faults: Option<Arc<Faults>>,
    ) -> Result<Self, StartError> {
        Self::start_boxed(options, faults, None).await
    }

    /// The same over an object store of the caller's, where the settings ask for one.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub async fn start_over(
        options: BrokerOptions,
        store: Arc<dyn ObjectStore>,
    ) -> Result<Self, StartError> {
        Self::start_boxed(options, None, Some(store)).await
    }

    /// An `async fn` is compiled in every crate that awaits it, together with every task that it spawns: here
    /// that is the console, tiered storage and the coordinators. Behind a box they are compiled once.
    #[inline(never)]
    fn start_boxed(
        options: BrokerOptions,
        faults: Option<Arc<Faults>>,
        store: Option<Arc<dyn ObjectStore>>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::start_with(options, faults, store))
    }

    /// A node that learns of a recovery while it starts begins again, with new links and no old metadata.
    async fn start_with(
        options: BrokerOptions,
        faults: Option<Arc<Faults>>,
        store: Option<Arc<dyn ObjectStore>>,
    ) -> Result<Self, StartError> {
        loop {
            let configuration = Configuration::of(options.config.clone())?;
            let (fs, dirs) = storage(&options.storage, &configuration.broker);
            let file = IdentityFile::new(Arc::clone(&fs), dirs.clone());
            let known = file.recoveries().unwrap_or(u32::MAX);
            let start = Self::start_once(
                (options.clone(), configuration),
                (fs, dirs),
                faults.clone(),
                store.clone(),
            );
            let started = Box::pin(start).await;
            if started.is_ok() || !file.recoveries().is_ok_and(|now| now > known) {
                return started;
            }
            tracing::info!("the cluster was recovered from another node; joining it");
        }
    }

    async fn start_once(
        (options, configuration): (BrokerOptions, Configuration),
        (fs, dirs): (Arc<dyn FileSystem>, Vec<PathBuf>),
        faults: Option<Arc<Faults>>,
        store: Option<Arc<dyn ObjectStore>>,
    ) -> Result<Self, StartError> {
        let clock = options.clock.unwrap_or_else(SystemClock::shared);
        let random = Arc::new(RandomSource::seeded(options.seed.unwrap_or_else(entropy)));
        let node_id = NodeId(configuration.broker.node.node_id);
        let host = options.host;
        let machine = Machine { clock: Arc::clone(&clock), host: host.clone() };
        let Preflight { access, tier } =
            Preflight::run(&configuration.broker, &machine, (&fs, &dirs), store)?;
        let listeners = bind_all(&host, &configuration.broker).await?;
        let socket = bind_http(&host, &configuration.broker)?;
        let gateways = gateways(&host, &configuration.broker, &listeners);
        let ((stop, stopping), mut tasks) = (Stop::new(), JoinSet::new());
        let startup = Startup::new("its log directories");
        let http = socket.as_ref().and_then(|socket| socket.local_addr().ok());
        if let Some(socket) = socket {
            let door = (Arc::clone(&startup), http::Door::of(&access, &configuration.broker));
            tasks.spawn(movable(http::serve(socket, door, Arc::clone(&clock), stopping.clone())));
        }
        let addresses = listeners.iter().map(BoundListener::named).collect();
        let endpoints = endpoints(&configuration.broker, &listeners, gateways);
        let advertised = advertised(&configuration.broker, &listeners);
        let (ports, listeners): (Vec<_>, Vec<_>) = listeners
            .into_iter()
            .partition(|bound| is_for_peers(&configuration.broker, &bound.name));
        let incarnation = random.next_uuid();
        let entry = Entry {
            own_address: own_address(&configuration.broker, &ports, &listeners),
            config: &configuration.broker,
            fs,
            dirs: &dirs,
            clock: Arc::clone(&clock),
            random: &random,
            dial: Arc::new(host.clone()),
            door: None,
            refusal_to_form: None,
            list: Vec::new(),
            first: None,
            ports,
        };
        let begun = (&mut tasks, &stopping, &*startup);
        let (storage, mut ports) = stored(entry, (&configuration, &access, &host), begun).await?;
        startup.awaits("its partitions, and a controller that registers it");
        let (replicas, metadata, several) = storage.parts();
        let broker = registration(&configuration.broker, advertised, incarnation, &replicas, &host);
        let metrics = Arc::new(Metrics::new(&api::names()));
        let config = Arc::new(LiveConfig::new(configuration));
        let tier = tier.map(|tier| tier.open(&config, &machine, &replicas)).transpose()?;
        let ground = Ground { me: node_id, config, host, clock, random, metrics, stopping };
        let cluster = several.as_ref().map(|several| Arc::clone(&several.cluster));
        let floors = Floors::join(ground, (replicas, metadata), cluster, tier);
        let services = services(&floors, (endpoints, access), faults, options.log_filter);
        let (entered, early) = enter(&floors, &services, several, broker, &mut tasks).await;
        let broker = Self {
            services,
            addresses,
            http,
            console: None,
            stop,
            tasks,
            halted: watch::channel(None).1,
            membership: None,
        };
        ports.extend(listeners);
        Ok(broker.serve_once_entered(entered, early, floors, ports).await?.with_console(&startup))
    }

    /// The start has ended; opens the console, where there is one.
    fn with_console(self, startup: &Startup) -> Self {
        startup.ended(&self.services);
        match console::open(&self.services, self.bootstrap()) {
            Some(console) => Self { console: Some(startup.opened(console)), ..self },
            None => self,
        }
    }

    /// Serves, unless there is nothing to serve: then everything is let go again, so that the start may be
    /// tried once more.
    async fn serve_once_entered(
        mut self,
        entered: Result<Option<Arc<Membership>>, StartError>,
        early: Early,
        floors: Floors,
        ports: Vec<BoundListener>,
    ) -> Result<Self, StartError> {
        match entered {
            Ok(membership) => {
                self.membership = membership;
                Ok(self.serve(&floors, ports, early).await)
            }
            Err(error) => {
                self.shutdown().await;
                Err(error)
            }
        }
    }

    /// Lets clients in, and begins what runs now and then.
    async fn serve(mut self, floors: &Floors, ports: Vec<BoundListener>, early: Early) -> Self {
        let (services, tasks) = (&self.services, &mut self.tasks);
        let stopped = &floors.ground.stopping;
        services.metadata.log_changes();
        let (leaders, metadata) = (Arc::clone(&floors.leaders), Arc::clone(&floors.metadata));
        tasks.spawn(leader_log::run(
            leaders,
            metadata,
            Arc::clone(&services.clock),
            stopped.clone(),
        ));
        floors.replicas.resume_moves();
        services.access.look_through(services.metadata.image().security().acls());
        warn_of_ignored_topic_configs(&services.metadata.image());
        services.groups.runtime().start().await;
        services.transactions.runtime().start().await;
        services.shares.runtime().start().await;
        for bound in ports {
            tasks.spawn(movable(listener::serve(bound, Arc::clone(services), stopped.clone())));
        }
        tasks.spawn(movable(Arc::clone(services.groups.runtime()).run_timers(stopped.clone())));
        tasks.spawn(movable(
            Arc::clone(services.transactions.runtime()).run_timers(stopped.clone()),
        ));
        tasks.spawn(movable(Arc::clone(services.shares.runtime()).run_timers(stopped.clone())));
        tasks.spawn(Arc::clone(&services.shares).prune(stopped.clone()));
        tasks.spawn(movable(Arc::clone(&services.sharing).run(stopped.clone())));
        tasks.spawn(movable(floors.markers().run(stopped.clone())));
        tasks.spawn(floors.ended_tokens().run(stopped.clone()));
        if let (Some(served), Some(backup)) = (&services.second_tier.served, &services.backup) {
            served.tiering.set_gone_topics(Arc::new(floors.gone_tiers(backup)));
            served.tiering.rest();
            tasks.spawn(Arc::clone(&served.tiering).run(stopped.clone()));
            tasks.spawn(Arc::clone(backup).run(stopped.clone()));
        }
        if let Some(writer) = services.access.take_writer() {
            let means = floors.of_audit(&services.connections);
            tasks.spawn(writer.run(means, stopped.clone()));
        }
        maintenance::spawn(tasks, floors.upkeep());
        let (halt, halted) = watch::channel(None);
        let directories = Arc::new(floors.replica_directories());
        tasks.spawn(floors.log_dir_moves(&directories).run(stopped.clone()));
        tasks.spawn(directories.run(stopped.clone()));
        tasks.spawn(movable(floors.directory_failures().run(halt, early)));
        self.halted = halted;
        self.log_start();
        self
    }

    fn log_start(&self) {
        let image = self.services.metadata.image();
        let listeners = self.addresses.iter().map(|(name, address)| format!("{name}://{address}"));
        tracing::info!(
            broker = self.node_id().0,
            cluster_id = image.cluster_id(),
            version = env!("CARGO_PKG_VERSION"),
            listeners = listeners.collect::<Vec<_>>().join(","),
            topics = image.topic_count(),
            "broker started"
        );
    }

    /// What to give a client as its bootstrap address.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        let config = &self.services.configuration().broker;
        let clients = |name: &str| config.listeners.of_brokers().any(|of| of.name == *name);
        let first = self.addresses.iter().find(|(name, _)| clients(name));
        first.map_or_else(String::new, |(_, address)| reachable(*address))
    }

    /// Every listener with the address it is bound to.
    #[must_use]
    pub fn listeners(&self) -> &[(Arc<str>, SocketAddr)] {
        &self.addresses
    }

    /// Where `/metrics` and the health checks are.
    #[must_use]
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http
    }

    /// Lets viewers on this machine into the console without a key, where there are no users. Only for
    /// `ottla dev` and tests: a proxy on this machine makes anyone look local.
    pub fn allow_local_console_access(&self) {
        if let Some(console) = &self.console {
            console.allow_local_access();
        }
    }

    /// A link to the console. Where there are no users it has a key that signs in once, unless the viewer
    /// needs none.
    #[must_use]
    pub fn console_link(&self) -> Option<String> {
        let (address, console) = (self.http?, self.console.as_ref()?);
        let config = &self.services.configuration().broker;
        let key = console.key().map_or_else(String::new, |key| format!("#/?key={key}"));
        if let Some(url) = &config.console.url {
            return Some(format!("{}/console/{key}", url.trim_end_matches('/')));
        }
        let scheme = if config.security.listener(HTTP).is_some() { "https" } else { "http" };
        if address.ip().is_loopback() {
            let key = if console.allows_local_access() { "" } else { &key };
            return Some(format!("{scheme}://{address}/console/{key}"));
        }
        let host =
            if address.ip().is_unspecified() { "localhost" } else { &address.ip().to_string() };
        Some(format!("{scheme}://{host}:{}/console/{key}", address.port()))
    }

    #[must_use]
    pub fn cluster_id(&self) -> String {
        self.services.metadata.image().cluster_id().to_owned()
    }

    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.services.node_id
    }

    /// Does for one topic now what retention and compaction do after `by`, as a test wants it; false where
    /// there is none of that name. No clock moves.
    pub async fn later(&self, topic: &str, by: Duration) -> bool {
        let services = &self.services;
        let upkeep = Upkeep {
            replicas: Arc::clone(&services.replicas),
            topics: Arc::clone(&services.topics),
            config: Arc::clone(&services.config),
            host: Host::System,
            clock: Arc::clone(&services.clock),
            random: Arc::clone(&services.random),
            stopping: services.stopping.clone(),
        };
        let topic = topic.to_owned();
        let done = tokio::task::spawn_blocking(move || maintenance::later(&upkeep, &topic, by));
        done.await.unwrap_or(false)
    }

    /// The parts, for tests of one of them.
    #[cfg(test)]
    pub(crate) fn services(&self) -> &Arc<Services> {
        &self.services
    }

    /// Completes when the broker cannot go on, because the disks that it needs have failed, with the
    /// cause and the cure. It is then to be dropped: nothing can be flushed any more.
    pub async fn halted(&self) -> String {
        let mut halted = self.halted.clone();
        let said = halted.wait_for(Option::is_some).await.map(|reason| reason.clone());
        match said {
            Ok(Some(reason)) => reason,
            // The task ended with the broker, which is no halt.
            _ => std::future::pending().await,
        }
    }

    /// Stops accepting, answers what was accepted, flushes, and marks the logs as cleanly closed.
    #[inline(never)]
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        // Boxed for the same reason as the start.
        Box::pin(self.drain_and_close())
    }

    async fn drain_and_close(mut self) {
        if let Some(backup) = &self.services.backup {
            backup.hand_over().await;
        }
        if self.services.configuration().broker.node.controlled_shutdown {
            if let Some(membership) = &self.membership {
                membership.announce().await;
            }
            // Others lead before this one stops to answer.
            if let Some(cluster) = self.services.cluster() {
                let (metadata, clock) = (&self.services.metadata, &self.services.clock);
                groups::leave_all(cluster, metadata, clock).await;
            }
        }
        if let Some(membership) = &self.membership {
            membership.leave().await;
        }
        let began = self.services.clock.now().mono;
        let took = || self.services.clock.now().mono.since(began);
        self.stop.now();
        if self.services.cluster().is_some() {
            let drained = async { while self.tasks.join_next().await.is_some() {} };
            if tokio::time::timeout(COMMIT_GRACE, drained).await.is_err() {
                // Where no majority is left nothing is committed any more: whoever waits is told.
                self.end_groups().await;
            }
        }
        let drain = async { while self.tasks.join_next().await.is_some() {} };
        if tokio::time::timeout(DRAIN_TIMEOUT, drain).await.is_err() {
            tracing::warn!("connections did not drain in time; closing them");
            self.tasks.shutdown().await;
        }
        tracing::debug!(took = ?took(), "connections are drained");
        self.end_groups().await;
        if let Some(cluster) = self.services.cluster() {
            cluster.peers.stop().await;
        }
        tracing::debug!(took = ?took(), "replication has ended");
        self.services.replicas.close(self.services.clock.now());
        tracing::debug!(took = ?took(), "logs are closed");
        tracing::info!(broker = self.node_id().0, "broker stopped");
    }

    async fn end_groups(&self) {
        if let Some(cluster) = self.services.cluster() {
            cluster.groups.end_all().await;
            cluster.metadata.stop().await;
        }
    }
}

/// Logs one line for each topic key that affects security or data, has no effect, and is set on some topic.
fn warn_of_ignored_topic_configs(image: &MetadataImage) {
    for key in ignored::topic_keys() {
        let mut affected = image.topics().filter_map(|topic| {
            let text = image.topic_configs(&topic.name)?.get(key.name)?;
            Some((&topic.name, ignored::of_key(key, text)?))
        });
        if let Some((topic, warning)) = affected.next() {
            tracing::warn!(%topic, other_topics = affected.count(), "{warning}");
        }
    }
}

fn storage(storage: &Storage, config: &BrokerConfig) -> (Arc<dyn FileSystem>, Vec<PathBuf>) {
    match storage {
        Storage::Disk => (Arc::new(OsFileSystem::new()), config.log.dirs.clone()),
        Storage::Memory => (Arc::new(MemoryFileSystem::new()), vec![PathBuf::from("/ottla")]),
        Storage::Custom(fs) => (Arc::clone(fs), config.log.dirs.clone()),
    }
}

/// What the edge asks, with what it keeps itself.
fn services(
    floors: &Floors,
    (endpoints, access): (Endpoints, Access),
    faults: Option<Arc<Faults>>,
    log_filter: Option<Arc<dyn LogFilter>>,
) -> Arc<Services> {
    access.know(&floors.metadata, floors.replicas.defaults());
    let ground = &floors.ground;
    let of_broker = &ground.config.get().broker;
    let services = Arc::new(Services {
        config: Arc::clone(&ground.config),
        node_id: ground.me,
        clock: Arc::clone(&ground.clock),
        host: ground.host.clone(),
        served: api::served(),
        searches: Lane::new(Rank::Idle),
        edge: edge_limits(of_broker),
        endpoints,
        access,
        quotas: ClientQuotas::new(of_broker),
        connections: Arc::new(ConnectionTable::new(quotas::windows(of_broker))),
        metrics: Arc::clone(&ground.metrics),
        topics: Arc::clone(&floors.topics),
        replicas: Arc::clone(&floors.replicas),
        metadata: Arc::clone(&floors.metadata),
        cluster: floors.cluster.clone(),
        leaders: Arc::clone(&floors.leaders),
        orders: Arc::clone(&floors.orders),
        voters: floors.voters(),
        groups: Arc::clone(&floors.groups),
        transactions: Arc::clone(&floors.transactions),
        shares: Arc::clone(&floors.shares),
        sharing: Arc::clone(&floors.sharing),
        verification: floors.verification(),
        catch_up: CatchUp::default(),
        producer_ids: ProducerIds::default(),
        second_tier: Arc::clone(&floors.second_tier),
        fetch_sessions: fetch_sessions(of_broker),
        stopping: ground.stopping.clone(),
        random: Arc::clone(&ground.random),
        turns: Turns::default(),
        creations: Creations::default(),
        refused: RefusedBatches::default(),
        restorer: floors.restorer(),
        backup: floors.backup(),
        faults,
        log_filter,
    });
    let edge: Weak<Services> = Arc::downgrade(&services);
    floors.requests.answered_by(edge);
    services
}

fn edge_limits(config: &BrokerConfig) -> EdgeLimits {
    let connections = &config.connections;
    let queued = connections.queued_bytes_max.map(ByteSize::to_usize);
    EdgeLimits {
        frame_bytes_max: connections.request_bytes_max.to_usize(),
        fetch_bytes_max: u32::try_from(config.fetch.bytes_max.to_usize()).unwrap_or(u32::MAX),
        idle_max: connections.idle_max.unwrap_or(Duration::MAX),
        budget: ByteBudget::new(queued.unwrap_or_else(|| MemoryShares::here().requests)),
        frames: FramePool::default(),
    }
}

fn fetch_sessions(config: &BrokerConfig) -> FetchSessions {
    /// Kafka's `min.incremental.fetch.session.eviction.ms`, which is no longer configurable.
    const EVICT_AFTER: Duration = Duration::from_secs(120);
    FetchSessions::new(config.fetch.session_slots_max as usize, EVICT_AFTER)
}

/// An address that a client on this machine can dial.
fn reachable(address: SocketAddr) -> String {
    if address.ip().is_unspecified() {
        return format!("localhost:{}", address.port());
    }
    address.to_string()
}

/// A seed from the hasher keys of the standard library, which the operating system gave.
fn entropy() -> u64 {
    use std::hash::{BuildHasher, Hasher};
    std::collections::hash_map::RandomState::new().build_hasher().finish()
}
