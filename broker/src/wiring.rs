//! Broker startup and shutdown: the one place that creates and connects all components.
//!
//! Startup goes in the order sockets, disk, metadata, logs, groups, clients. The components' behaviour is
//! defined elsewhere.
//!
//! ```text
//!   listeners ──> bootstrap ──> layers ──> Services ──> connections and handlers
//! ```

mod background;
mod bootstrap;
mod failed_start;
mod http_services;
mod layers;
mod lazy_store;
mod listeners;
mod lost_state;
mod memory;
mod offline_backups;
mod peer_auth;
mod preflight;
mod remote_store;
mod tables;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_authentication::HostEnv;
use ottla_config::security::HTTP;
use ottla_config::{BrokerConfig, ConfigError, ConfigLayers, ignored};
use ottla_coordinator::metadata::MetadataImage;
use ottla_faults::Faults;
use ottla_object_store::{ObjectStore, StoreError};
use ottla_protocol::model::NodeId;
use ottla_registry_server::Registry;
use ottla_replication::movable::movable;
use ottla_replication::replicas::{OpenError, Replicas};
use ottla_storage::fs::FileSystem;
use ottla_storage::fs::memory::MemoryFileSystem;
use ottla_storage::fs::os::OsFileSystem;
use tokio::sync::watch;
use tokio::task::JoinSet;

pub use self::bootstrap::machine_limits;
use self::bootstrap::{join, open_logs, registration};
use self::layers::{BaseLayer, Layers};
use self::listeners::{
    advertised, bind_all, bind_http, bind_services, endpoints, gateways, is_for_peers,
    local_peer_address,
};
pub use self::offline_backups::{BackupEnds, backups_for_recovery};
use self::preflight::Preflight;
pub use self::preflight::{check, peer_dial};
use crate::access_control::{AccessControl, AccessError};
use crate::cluster::Cluster;
use crate::cluster::directory_failures::StartupFailures;
use crate::cluster::groups;
use crate::cluster::identity::IdentityFile;
use crate::cluster::leader_log;
use crate::cluster::lifecycle::{BrokerLifecycle, RegistrationError};
use crate::cluster::producer_ids::ProducerIds;
use crate::cluster::readiness::CatchUp;
use crate::cluster::start::{JoinClusterError, JoinParts};
use crate::connections::listener;
use crate::endpoints::Endpoints;
use crate::loggers::LogFilter;
use crate::maintenance::{self, Maintenance};
use crate::metadata::service::{MetadataError, MetadataService};
use crate::net::RequestLimits;
use crate::net::client_state::auto_creations::AutoCreations;
use crate::net::client_state::batch_order::BatchOrder;
use crate::net::client_state::client_table::ClientTable;
use crate::net::client_state::fetch_sessions::FetchSessions;
use crate::net::client_state::rejected_batches::RejectedBatches;
use crate::net::frame_pool::FramePool;
use crate::net::limits::ConnectionTable;
use crate::net::response_memory::ResponseMemory;
use crate::platform::background::{BackgroundThread, ThreadPriority};
use crate::platform::clock::{Clock, SystemClock};
use crate::platform::failures::{Supervisor, TaskFailures};
use crate::platform::host::Host;
use crate::platform::live_config::{Configuration, LiveConfig};
use crate::platform::log_limiter::LogLimiter;
use crate::platform::memory::{MemoryBudget, Purpose};
use crate::platform::metrics::Metrics;
use crate::platform::random::RandomSource;
use crate::platform::sockets::BoundListener;
use crate::platform::stop::StopTrigger;
use crate::quotas::{self, ClientQuotas};
use crate::services::Services;
use crate::startup::StartupProgress;
use crate::tables::Tables;
use crate::{api, console, http};

/// How long connections may take to finish their accepted requests at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a stopping cluster member waits for a majority to commit in-flight writes.
const COMMIT_GRACE: Duration = Duration::from_secs(3);

/// Where logs are stored.
#[derive(Clone, Debug)]
pub enum Storage {
    /// In `log.dirs`.
    Disk,
    /// In memory only. The data is lost when the broker stops.
    Memory,
    /// A file system supplied by the caller, for tests.
    Custom(Arc<dyn FileSystem>),
}

/// The options for starting a broker.
#[derive(Clone, Debug)]
pub struct BrokerOptions {
    pub config: ConfigLayers,
    pub storage: Storage,
    /// Seeds ids and jitter. `None` uses a seed from the operating system.
    pub seed: Option<u64>,
    /// `None` uses the system clocks.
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
    #[error("cannot listen on {listener} {address}: {error}. {hint}")]
    Bind { listener: String, address: String, error: io::Error, hint: &'static str },
    #[error(
        "brokers and clients share listener {0}, which requires TLS or SASL: add one for brokers, \
         such as CONTROLLER://:9093, to listeners, and name it in controller.listener.names"
    )]
    SharedPeerListener(String),
    #[error(
        "listener {0} is used by other brokers but accepts any TLS client: set \
         ottla.cluster.secret.file or listener.name.{name}.ssl.client.auth=required, or map it to \
         SASL_SSL", name = .0.to_lowercase()
    )]
    UnauthenticatedPeers(String),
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
    Join(#[from] Box<JoinClusterError>),
    #[error(transparent)]
    Membership(#[from] RegistrationError),
    #[error(
        "You have to delete all topics with the property remote.storage.enable=true before disabling tiered \
         storage cluster-wide; {0} is one: until then start with remote.log.storage.system.enable=true"
    )]
    TieredStorageDisabled(String),
    #[error("ottla.remote.store: {0}")]
    RemoteStore(#[from] StoreError),
    #[error("ottla.iceberg.store: {0}")]
    TableStore(StoreError),
    #[error(
        "cannot create the tiered storage cache directory {}: {error}; set ottla.remote.cache.dir", .folder.display()
    )]
    RemoteCache { folder: PathBuf, error: io::Error },
    /// A log directory that the broker requires has failed.
    #[error("{0}")]
    Directory(String),
}

/// A running broker. Dropping it stops it without a drain; call [`Broker::shutdown`] to drain.
#[derive(Debug)]
pub struct Broker {
    services: Arc<Services>,
    addresses: Vec<(Arc<str>, SocketAddr)>,
    http: Option<SocketAddr>,
    /// The address of the schema registry's listener.
    registry: Option<SocketAddr>,
    /// The address of the Iceberg catalog's listener.
    catalog: Option<SocketAddr>,
    /// The address of the REST API's listener.
    rest: Option<SocketAddr>,
    /// Set if the console is enabled.
    console: Option<Arc<ottla_console::Console>>,
    stop: StopTrigger,
    tasks: JoinSet<()>,
    halted: watch::Receiver<Option<String>>,
    /// The broker's cluster membership, if it has one.
    membership: Option<Arc<BrokerLifecycle>>,
}

impl Broker {
    /// Starts a broker on the current tokio runtime. On return, topics are loaded, coordinators are ready and
    /// sockets accept connections.
    ///
    /// # Errors
    /// The error states the cause and, if there is one, the fix.
    pub async fn start(options: BrokerOptions) -> Result<Self, StartError> {
        Self::start_with_faults(options, None).await
    }

    /// Starts a broker with fault injection, for tests.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub async fn start_with_faults(
        options: BrokerOptions,
        faults: Option<Arc<Faults>>,
    ) -> Result<Self, StartError> {
        Self::start_boxed(options, faults, None).await
    }

    /// Starts a broker that uses the caller's object store, if the config enables one.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub async fn start_with_store(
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
        Box::pin(Self::start_retrying(options, faults, store))
    }

    /// Repeats the startup, with new peer links and no old metadata, if the node learns of a cluster recovery
    /// during it.
    async fn start_retrying(
        options: BrokerOptions,
        faults: Option<Arc<Faults>>,
        store: Option<Arc<dyn ObjectStore>>,
    ) -> Result<Self, StartError> {
        loop {
            let configuration = Configuration::from_layers(options.config.clone())?;
            let (fs, dirs) = storage(&options.storage, &configuration.broker);
            let file = IdentityFile::new(Arc::clone(&fs), dirs.clone());
            let known = file.recoveries().unwrap_or(u32::MAX);
            let start = Self::start_once(
                (options.clone(), configuration),
                (Arc::clone(&fs), dirs.clone()),
                faults.clone(),
                store.clone(),
            );
            let started = Box::pin(start).await;
            if started.is_ok() || !file.recoveries().is_ok_and(|now| now > known) {
                return started;
            }
            tracing::info!("the cluster was recovered from another node; joining it");
            failed_start::await_unlocked(&*fs, &dirs).await;
        }
    }

    async fn start_once(
        (options, configuration): (BrokerOptions, Configuration),
        (fs, dirs): (Arc<dyn FileSystem>, Vec<PathBuf>),
        faults: Option<Arc<Faults>>,
        store: Option<Arc<dyn ObjectStore>>,
    ) -> Result<Self, StartError> {
        let settings = &configuration.broker;
        let clock = options.clock.unwrap_or_else(SystemClock::shared);
        let random = Arc::new(RandomSource::seeded(options.seed.unwrap_or_else(random_seed)));
        let (node_id, host) = (NodeId(configuration.broker.node.node_id), options.host);
        let host_env = HostEnv { clock: Arc::clone(&clock), host: host.clone() };
        let Preflight { access, tier, table_store } =
            Preflight::run(settings, &host_env, (&fs, &dirs), store)?.for_tests(faults.is_some());
        let listeners = bind_all(&host, settings).await?;
        let http_port = bind_http(&host, settings).await?;
        let [registry_port, catalog_port, rest_port] = bind_services(&host, settings).await?;
        let gateways = gateways(&host, settings, &listeners);
        let ((stop, stopping), mut tasks) = (StopTrigger::new(), JoinSet::new());
        let startup = StartupProgress::new("its log directories");
        let http = http_port.as_ref().map(|port| port.address);
        if let Some(BoundListener { socket, .. }) = http_port {
            let parts = (Arc::clone(&startup), http::HttpTls::from_config(&access, settings));
            tasks.spawn(movable(http::serve(socket, parts, Arc::clone(&clock), stopping.clone())));
        }
        let addresses = listeners.iter().map(BoundListener::name_and_address).collect();
        let endpoints = endpoints(settings, &listeners, gateways);
        let advertised = advertised(settings, &listeners);
        let (ports, listeners): (Vec<_>, Vec<_>) =
            listeners.into_iter().partition(|bound| is_for_peers(settings, &bound.name));
        let incarnation = random.next_uuid();
        let entry = JoinParts {
            own_address: local_peer_address(settings, &ports, &listeners),
            config: settings,
            fs,
            dirs: &dirs,
            clock: Arc::clone(&clock),
            random: &random,
            dial: Arc::new(host.clone()),
            host: host.clone(),
            memory: MemoryBudget::from_config(settings, host.usable_memory()),
            auth: None,
            join_only_reason: None,
            controllers: Vec::new(),
            first: None,
            listeners: ports,
        };
        let begun = (&mut tasks, &stopping, &*startup);
        let opened = open_logs(entry, (&configuration, &access, &host), begun).await;
        if opened.is_err() {
            failed_start::release_ports(&stop, &mut tasks).await;
        }
        let (storage, mut ports) = opened?;
        startup.set_waiting_for("its partitions, and registration with a controller");
        let (replicas, metadata, member) = storage.into_parts();
        let broker = registration(settings, advertised, incarnation, &replicas, &host);
        let metrics = Arc::new(Metrics::new(&api::names()));
        let config = Arc::new(LiveConfig::new(configuration));
        let tier = tier.map(|tier| tier.open(&config, &host_env, &replicas)).transpose()?;
        let failures = TaskFailures::new(&clock);
        let base = BaseLayer { node_id, config, host, clock, random, metrics, failures, stopping };
        let cluster = member.as_ref().map(|member| Arc::clone(&member.cluster));
        let layers = Layers::new(base, (replicas, metadata), cluster, tier, &access);
        let tables = tables::create(&layers, table_store);
        let services = services(&layers, (endpoints, access), tables, faults, options.log_filter);
        let (joined, early) = join(&layers, &services, member, broker, &mut tasks).await;
        let broker = Self::new(services, addresses, http, stop, tasks);
        ports.extend(listeners);
        let broker = broker.serve_if_joined(joined, early, layers, ports).await?;
        let broker = broker.with_registry(registry_port).with_tables(catalog_port);
        Ok(broker.with_rest_api(rest_port).with_console(&startup))
    }

    fn new(
        services: Arc<Services>,
        addresses: Vec<(Arc<str>, SocketAddr)>,
        http: Option<SocketAddr>,
        stop: StopTrigger,
        tasks: JoinSet<()>,
    ) -> Self {
        let (registry, console, halted, membership) = (None, None, watch::channel(None).1, None);
        Self {
            services,
            addresses,
            http,
            registry,
            catalog: None,
            rest: None,
            console,
            stop,
            tasks,
            halted,
            membership,
        }
    }

    /// The broker's memory pools.
    #[must_use]
    pub fn memory(&self) -> &MemoryBudget {
        self.services.replicas.memory()
    }

    /// The broker's replicas, for the simulation's checks.
    #[must_use]
    pub fn replicas(&self) -> &Arc<Replicas> {
        &self.services.replicas
    }

    /// The broker's part of the cluster and its metadata, for the simulation's checks. `None` if it is
    /// standalone.
    #[must_use]
    pub fn cluster(&self) -> Option<(&Arc<Cluster>, &Arc<MetadataService>)> {
        Some((self.services.cluster.as_ref()?, &self.services.metadata))
    }

    /// Marks startup as finished, and opens the console if it is enabled.
    fn with_console(self, startup: &StartupProgress) -> Self {
        startup.finish(&self.services);
        match console::open(&self.services, self.addresses.clone()) {
            Some(console) => Self { console: Some(startup.set_console(console)), ..self },
            None => self,
        }
    }

    /// Starts serving if the node has joined. Otherwise releases all resources, so that startup can be
    /// retried.
    async fn serve_if_joined(
        mut self,
        joined: Result<Option<Arc<BrokerLifecycle>>, StartError>,
        early: StartupFailures,
        layers: Layers,
        ports: Vec<BoundListener>,
    ) -> Result<Self, StartError> {
        match joined {
            Ok(membership) => {
                self.membership = membership;
                Ok(self.serve(&layers, ports, early).await)
            }
            Err(error) => {
                self.shutdown().await;
                Err(error)
            }
        }
    }

    /// Starts accepting clients and spawns the background tasks.
    async fn serve(
        mut self,
        layers: &Layers,
        ports: Vec<BoundListener>,
        early: StartupFailures,
    ) -> Self {
        let (services, tasks) = (&self.services, &mut self.tasks);
        let stopped = &layers.base.stopping;
        services.metadata.log_changes();
        let (leaders, metadata) = (Arc::clone(&layers.leaders), Arc::clone(&layers.metadata));
        tasks.spawn(leader_log::run(
            leaders,
            metadata,
            Arc::clone(&services.clock),
            stopped.clone(),
        ));
        layers.replicas.resume_moves();
        services.access.warn_of_invalid_acls(services.metadata.image().security().acls());
        services.configuration().warn_of_shadowed();
        warn_of_ignored_topic_configs(&services.metadata.image());
        services.groups.runtime().start().await;
        services.transactions.runtime().start().await;
        services.share_state.runtime().start().await;
        if let Some(tiered) = &services.tiered_storage.handles {
            let peers = layers.cluster.as_ref().map(|cluster| Arc::clone(&cluster.peers));
            let (tiering, replicas) = (Arc::clone(&tiered.tiering), Arc::clone(&layers.replicas));
            let check = ottla_tiering::RestoreCheck::start(tiering, replicas, peers).await;
            Supervisor::new(tasks, &layers.base.failures)
                .spawn_self_reporting("restore_check", movable(check.run(stopped.clone())));
            background::spawn_store_waits(
                &mut Supervisor::new(tasks, &layers.base.failures),
                services,
            );
        }
        for bound in ports {
            tasks.spawn(movable(listener::serve(bound, Arc::clone(services), stopped.clone())));
        }
        let mut tasks = Supervisor::new(tasks, &layers.base.failures);
        self.halted = background::spawn_all(&mut tasks, layers, services, early);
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

    /// The bootstrap address for clients.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        let config = &self.services.configuration().broker;
        let clients =
            |name: &str| config.listeners.broker_listeners().any(|listener| listener.name == *name);
        let first = self.addresses.iter().find(|(name, _)| clients(name));
        first.map_or_else(String::new, |(_, address)| reachable(*address))
    }

    /// Every listener with the address it is bound to.
    #[must_use]
    pub fn listeners(&self) -> &[(Arc<str>, SocketAddr)] {
        &self.addresses
    }

    /// The address of `/metrics` and the health checks.
    #[must_use]
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http
    }

    /// The schema registry, for use within this process.
    #[must_use]
    pub fn schema_registry(&self) -> &Arc<Registry> {
        &self.services.registry
    }

    #[must_use]
    pub fn has_mirror(&self, name: &str) -> bool {
        self.services.metadata.image().mirrors().definitions().contains_key(name)
    }

    /// Handles a request from within this process, which needs no permission.
    pub fn handle_mirror_request(
        &self,
        request: ottla_mirroring_model::admin::Request,
    ) -> BoxFuture<'static, ottla_mirroring_model::admin::Response> {
        Arc::clone(&self.services.mirroring).handle(request)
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
        let key = console.login_key().map_or_else(String::new, |key| format!("#/?key={key}"));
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

    /// For tests: runs retention and compaction on one topic as if `by` had passed, without moving any clock.
    /// Returns false if the topic does not exist.
    pub async fn run_maintenance_ahead(&self, topic: &str, by: Duration) -> bool {
        let services = &self.services;
        let upkeep = Maintenance {
            tables: Box::new(services.tables.clone()),
            metadata: Arc::clone(&services.metadata),
            replicas: Arc::clone(&services.replicas),
            topics: Arc::clone(&services.topics),
            config: Arc::clone(&services.config),
            host: Host::System,
            clock: Arc::clone(&services.clock),
            random: Arc::clone(&services.random),
            stopping: services.stopping.clone(),
        };
        let topic = topic.to_owned();
        let done =
            tokio::task::spawn_blocking(move || maintenance::fast_forward(&upkeep, &topic, by));
        done.await.unwrap_or(false)
    }

    /// The broker's services, for unit tests.
    #[cfg(test)]
    pub(crate) fn services(&self) -> &Arc<Services> {
        &self.services
    }

    /// Completes with the cause and the fix when a required disk has failed and the broker cannot continue.
    /// The caller must then drop the broker, because nothing can be flushed.
    pub async fn halted(&self) -> String {
        let mut halted = self.halted.clone();
        let result = halted.wait_for(Option::is_some).await.map(|reason| reason.clone());
        match result {
            Ok(Some(reason)) => reason,
            // The task ended in a normal shutdown, which is not a halt.
            _ => std::future::pending().await,
        }
    }

    /// Stops accepting, completes the accepted requests, flushes, and marks the logs as cleanly closed.
    #[inline(never)]
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        // Boxed for the same reason as the start.
        Box::pin(self.drain_and_close())
    }

    async fn drain_and_close(mut self) {
        if let Some(backup) = &self.services.backup {
            backup.save_before_transfer().await;
        }
        if self.services.configuration().broker.node.controlled_shutdown {
            if let Some(membership) = &self.membership {
                membership.announce_shutdown().await;
            }
            // Transfer leadership before this broker stops responding.
            if let Some(cluster) = self.services.cluster() {
                let (metadata, clock) = (&self.services.metadata, &self.services.clock);
                groups::transfer_all(cluster, metadata, clock).await;
            }
        }
        if let Some(membership) = &self.membership {
            membership.leave().await;
        }
        let began = self.services.clock.now().mono;
        let took = || self.services.clock.now().mono.since(began);
        self.stop.trigger();
        if self.services.cluster().is_some() {
            let drained = async { while self.tasks.join_next().await.is_some() {} };
            if tokio::time::timeout(COMMIT_GRACE, drained).await.is_err() {
                // Without a majority nothing can commit. Stopping the Raft groups fails the waiting requests.
                self.stop_raft_groups().await;
            }
        }
        let drain = async { while self.tasks.join_next().await.is_some() {} };
        if tokio::time::timeout(DRAIN_TIMEOUT, drain).await.is_err() {
            tracing::warn!("connections did not drain in time; closing them");
            self.tasks.shutdown().await;
        }
        tracing::debug!(took = ?took(), "connections are drained");
        self.stop_raft_groups().await;
        if let Some(cluster) = self.services.cluster() {
            cluster.peers.stop().await;
        }
        tracing::debug!(took = ?took(), "replication has ended");
        self.services.replicas.close(self.services.clock.now());
        tracing::debug!(took = ?took(), "logs are closed");
        tracing::info!(broker = self.node_id().0, "broker stopped");
    }

    async fn stop_raft_groups(&self) {
        if let Some(cluster) = self.services.cluster() {
            cluster.groups.remove_all().await;
            cluster.stop_metadata().await;
        }
    }
}

/// Logs one line for each topic key that affects security or data, has no effect, and is set on some topic.
fn warn_of_ignored_topic_configs(image: &MetadataImage) {
    for key in ignored::topic_keys() {
        let mut affected = image.topics().filter_map(|topic| {
            let text = image.topic_configs(&topic.name)?.get(key.name)?;
            Some((&topic.name, ignored::warning_for_key(key, text)?))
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

/// Builds the services for connections and handlers, including the state that only they use.
fn services(
    layers: &Layers,
    (endpoints, access): (Endpoints, AccessControl),
    tables: Tables,
    faults: Option<Arc<Faults>>,
    log_filter: Option<Arc<dyn LogFilter>>,
) -> Arc<Services> {
    access.set_metadata(&layers.metadata, layers.replicas.defaults());
    let base = &layers.base;
    let config = &base.config.get().broker;
    let backup = layers.backup();
    let connections = layers.replicas.memory().pool(Purpose::Connections);
    let services = Arc::new(Services {
        config: Arc::clone(&base.config),
        node_id: base.node_id,
        clock: Arc::clone(&base.clock),
        host: base.host.clone(),
        supported_apis: api::supported_apis(),
        hot_partitions: crate::hot_partitions::HotPartitions::default(),
        search_thread: BackgroundThread::new(ThreadPriority::Idle),
        limits: request_limits(config, layers.replicas.memory()),
        endpoints,
        access,
        quotas: ClientQuotas::new(config),
        connections: Arc::new(ConnectionTable::new(quotas::windows(config), connections.clone())),
        clients: ClientTable::new(base.node_id, connections.clone()),
        user_requests: Default::default(),
        rest_metrics: Arc::default(),
        metrics: Arc::clone(&base.metrics),
        task_failures: base.failures.clone(),
        topics: Arc::clone(&layers.topics),
        replicas: Arc::clone(&layers.replicas),
        metadata: Arc::clone(&layers.metadata),
        cluster: layers.cluster.clone(),
        leaders: Arc::clone(&layers.leaders),
        commands: Arc::clone(&layers.commands),
        voters: layers.voters(),
        groups: Arc::clone(&layers.groups),
        transactions: Arc::clone(&layers.transactions),
        share_state: Arc::clone(&layers.share_state),
        share_partitions: Arc::clone(&layers.share_partitions),
        verification: layers.verification(),
        catch_up: CatchUp::default(),
        producer_ids: ProducerIds::default(),
        registry: Arc::clone(&layers.registry),
        tiered_storage: Arc::clone(&layers.tiered_storage),
        fetch_sessions: fetch_sessions(config, layers.replicas.memory()),
        stopping: base.stopping.clone(),
        random: Arc::clone(&base.random),
        batch_order: BatchOrder::default(),
        creations: AutoCreations::default(),
        rejected_batches: RejectedBatches::default(),
        log_limiter: LogLimiter::default(),
        restorer: layers.restorer(),
        mirroring: Arc::clone(&layers.mirroring),
        balancer: layers.balancer(backup.clone(), tables.clone()),
        tables,
        backup,
        faults,
        log_filter,
    });
    let edge: Weak<Services> = Arc::downgrade(&services);
    layers.requests.set_handler(edge);
    services
}

fn request_limits(config: &BrokerConfig, memory: &MemoryBudget) -> RequestLimits {
    let connections = &config.connections;
    RequestLimits {
        frame_bytes_max: connections.request_bytes_max.to_usize(),
        fetch_bytes_max: u32::try_from(config.fetch.bytes_max.to_usize()).unwrap_or(u32::MAX),
        idle_max: connections.idle_max.unwrap_or(Duration::MAX),
        responses: ResponseMemory::new(memory),
        frames: FramePool::new(memory),
    }
}

fn fetch_sessions(config: &BrokerConfig, memory: &MemoryBudget) -> FetchSessions {
    /// Kafka's `min.incremental.fetch.session.eviction.ms`, which is no longer configurable.
    const EVICT_AFTER: Duration = Duration::from_secs(120);
    FetchSessions::new(
        config.fetch.session_slots_max as usize,
        EVICT_AFTER,
        memory.pool(Purpose::Sessions).clone(),
    )
}

/// An address that a client on this machine can dial.
fn reachable(address: SocketAddr) -> String {
    if address.ip().is_unspecified() {
        return format!("localhost:{}", address.port());
    }
    address.to_string()
}

/// A seed from the hasher keys of the standard library, which the operating system gave.
fn random_seed() -> u64 {
    use std::hash::{BuildHasher, Hasher};
    std::collections::hash_map::RandomState::new().build_hasher().finish()
}
