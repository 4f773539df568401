//! A Kafka client for tools and mirrors: connections to the brokers of one cluster, with retries.
//!
//! ```no_run
//! # async fn example() -> Result<(), ottla_client::error::ClientError> {
//! let options = ottla_client::ClientOptions::to(["localhost:9092"]);
//! let client = ottla_client::Client::connect(options).await?;
//! println!("{} brokers", client.metadata(None).await?.brokers.len());
//! # Ok(()) }
//! ```
//!
//! The client routes requests (to any broker, a specific one, the controller or a coordinator), pools
//! connections and applies the overall timeout. It does not print or know about CLI commands, and only
//! [`apply`] reads files.
//!
//! The console shares the admin operations through [`transport::Transport`].
//!
//! Invariants: every request has a deadline. A change to the cluster is not retried if its outcome is
//! unknown. All connections of a client lead to the cluster that responded first.
//!
//! No library does all that the commands need (as of December 2026). rdkafka 0.40 wraps librdkafka, which
//! takes minutes to build and adds over a megabyte to the binary; its admin API lacks reassignments, the
//! quorum and other producers' transactions. rskafka 0.6 has neither groups nor transactions. samsa 0.1.8 has
//! no transactions and hardly any admin API. confluent-kafka 1.0 and kafkit-client 0.1 need Kafka 4.0 for
//! groups. krafka 0.28 comes closest, but has breaking changes every few weeks and exposes single records,
//! while our commands and benchmarks read and write whole batches with the broker's own code.

pub mod acls;
pub mod admin;
mod any_broker;
pub mod apply;
pub mod backoff;
mod broker_cache;
pub mod clients;
mod cluster_check;
pub mod comparison;
pub mod configs;
pub mod connection;
mod consumer_protocol;
mod coordinators;
mod epochs;
pub mod error;
pub mod fetcher;
pub mod first_batches;
mod group_view;
pub mod groups;
pub mod handshake;
pub mod internal_topics;
pub mod leaders;
pub mod member;
pub mod metadata;
pub mod offsets;
pub mod outage;
pub mod partitioner;
mod pool;
pub mod position;
pub mod producer;
pub mod quorum;
pub mod quotas;
pub mod rebalance;
pub mod records;
pub mod replicas;
pub mod response_buffers;
mod sequencer;
pub mod share_groups;
mod streams_groups;
mod throttle;
pub mod transactions;
pub mod transport;
pub mod users;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use kafka_protocol::messages::{ApiKey, FindCoordinatorRequest, MetadataRequest};
use kafka_protocol::protocol::StrBytes;
use ottla_protocol::error_code::ErrorCode;
use tokio::time::Instant;

use backoff::Deadline;
use broker_cache::BrokerCache;
use connection::Connection;
use error::ClientError;
use handshake::{Dial, Handshake};
use metadata::ClusterView;
use outage::{Outage, RetryTracker};
use pool::Pool;
pub use throttle::Throttled;
use transport::{Route, Transport};

/// How long to wait for a newly created topic to appear in the metadata.
const TOPIC_CREATION_TIMEOUT: Duration = Duration::from_secs(3);

/// How to reach the cluster.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// The bootstrap servers, as `host:port`.
    pub bootstrap: Vec<String>,
    pub client_id: String,
    /// How long one operation may take, with its retries (`default.api.timeout.ms`).
    pub api_timeout: Duration,
    /// How long to wait for one response (`request.timeout.ms`).
    pub request_timeout: Duration,
    /// How long fetching and producing are retried without success (`delivery.timeout.ms`).
    pub delivery_timeout: Duration,
    /// How long one attempt to connect may take.
    pub connect_timeout: Duration,
    /// `None` uses the sockets of the operating system.
    pub dialer: Option<Arc<dyn Dial>>,
    /// The TLS and SASL handshake that the listeners require; `None` for plaintext.
    pub handshake: Option<Arc<dyn Handshake>>,
    /// Called with a message for the user when an attempt to connect is slow, or when logins that worked
    /// begin to fail. The client keeps trying.
    pub on_slow_connect: Option<fn(&str)>,
}

impl ClientOptions {
    /// The defaults of Kafka's own clients.
    pub fn to<A: Into<String>>(bootstrap: impl IntoIterator<Item = A>) -> Self {
        Self {
            bootstrap: bootstrap.into_iter().map(Into::into).collect(),
            client_id: concat!("ottla-client/", env!("CARGO_PKG_VERSION")).to_owned(),
            api_timeout: Duration::from_secs(60),
            request_timeout: Duration::from_secs(30),
            delivery_timeout: Duration::from_secs(120),
            connect_timeout: Duration::from_secs(10),
            dialer: None,
            handshake: None,
            on_slow_connect: None,
        }
    }
}

/// How many times a connection may close in a way that suggests a wrong setting before the client gives up. A
/// broker that shuts down closes connections in the same way.
const SUSPECT_CLOSES_MAX: u32 = 3;

/// The purpose of a pooled connection. A long poll must not block other kinds of requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ConnectionKind {
    Requests,
    Fetch,
    Group,
    /// One of several for records, which other requests should not queue behind.
    Write(u8),
}

/// The group or transaction whose coordinator is needed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CoordinatorKey<'a> {
    Group(&'a str),
    /// A transactional id.
    Transaction(&'a str),
}

impl CoordinatorKey<'_> {
    const fn key(&self) -> (i8, &str) {
        match self {
            Self::Group(name) => (0, name),
            Self::Transaction(name) => (1, name),
        }
    }

    fn title(&self) -> String {
        match self {
            Self::Group(name) => format!("the coordinator of group {name}"),
            Self::Transaction(name) => format!("the coordinator of transactional id {name}"),
        }
    }
}

#[derive(Debug)]
pub struct Client {
    options: ClientOptions,
    directory: BrokerCache,
    /// The key `None` is for the requests that any broker can handle.
    pool: Pool<Option<(ConnectionKind, i32)>>,
    latency_micros: AtomicU64,
    retries: std::sync::Mutex<RetryTracker>,
    is_handshake_reported: AtomicBool,
}

impl Client {
    /// Connects to the first bootstrap server that responds and reads the list of brokers.
    pub async fn connect(options: ClientOptions) -> Result<Arc<Self>, ClientError> {
        let client = Arc::new(Self {
            options,
            directory: BrokerCache::default(),
            pool: Pool::default(),
            latency_micros: AtomicU64::new(0),
            retries: std::sync::Mutex::default(),
            is_handshake_reported: AtomicBool::new(false),
        });
        client.metadata(Some(&[])).await?;
        Ok(client)
    }

    pub fn options(&self) -> &ClientOptions {
        &self.options
    }

    /// The id of the cluster that responded first. Every later connection must lead to it.
    pub fn cluster_id(&self) -> Option<String> {
        self.directory.cluster_id()
    }

    /// How long the last Metadata request took on an open connection.
    pub fn latency(&self) -> Duration {
        Duration::from_micros(self.latency_micros.load(Ordering::Relaxed))
    }

    pub fn deadline(&self) -> Deadline {
        Deadline::after(self.options.api_timeout)
    }

    /// Whether to retry a request for a partition after an attempt that began at `started` has failed.
    pub(crate) fn may_retry(&self, outage: Option<&Outage>, started: Instant) -> bool {
        let timeout = self.options.api_timeout.min(self.options.request_timeout);
        self.retries().allow(outage, (started, Instant::now()), timeout)
    }

    pub(crate) fn retries(&self) -> std::sync::MutexGuard<'_, RetryTracker> {
        self.retries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The cluster's brokers and `topics` (`None`: every topic), as one broker sees them.
    pub async fn metadata(&self, topics: Option<&[&str]>) -> Result<ClusterView, ClientError> {
        let view = admin::cluster_view(self, topics).await?;
        self.directory.update(&view);
        Ok(view)
    }

    /// The cluster's brokers and `topics`, as broker `id` sees them.
    pub async fn metadata_from(
        &self,
        id: i32,
        topics: &[&str],
    ) -> Result<ClusterView, ClientError> {
        let build = |version| metadata::request(Some(topics), version);
        Ok(ClusterView::from_response(self.send_to::<MetadataRequest>(id, build).await?))
    }

    /// Waits briefly until all of these new topics are usable: a broker may respond before its own metadata
    /// has the topic. A topic that takes longer is not an error.
    pub async fn await_topics(&self, names: &[&str]) -> Result<(), ClientError> {
        let mut deadline = Deadline::after(TOPIC_CREATION_TIMEOUT);
        loop {
            let view = self.metadata(Some(names)).await?;
            let is_ready = |name: &&str| {
                view.topic(name).is_some_and(|topic| {
                    let has_leaders =
                        topic.partitions.iter().all(|partition| partition.leader >= 0);
                    topic.error.is_none() && has_leaders && !topic.partitions.is_empty()
                })
            };
            if names.iter().all(is_ready) || !deadline.pause().await {
                return Ok(());
            }
        }
    }

    /// Returns the metadata of a topic to produce to. Brokers with `auto.create.topics.enable` create it now,
    /// and the call waits briefly for that. Returns `None` if the topic does not appear.
    pub async fn topic_for_produce(
        &self,
        name: &str,
    ) -> Result<Option<metadata::TopicView>, ClientError> {
        let mut deadline = Deadline::after(TOPIC_CREATION_TIMEOUT);
        loop {
            let response = self
                .send_any::<MetadataRequest>(|version| {
                    let request = metadata::request(Some(&[name]), version);
                    if version >= 4 {
                        request.with_allow_auto_topic_creation(true)
                    } else {
                        request
                    }
                })
                .await?;
            let view = ClusterView::from_response(response);
            let topic = view.topics.into_iter().next().unwrap_or_default();
            if topic.error.is_none() && !topic.partitions.is_empty() {
                return Ok(Some(topic));
            }
            if !topic.error.is_none() && !topic.error.retriable() {
                return Err(ClientError::rejected(format!("topic {name}"), topic.error));
            }
            if !deadline.pause().await {
                return Ok(None);
            }
        }
    }

    /// Sends a request to any broker. After a connection error, retries on other brokers until the deadline.
    pub async fn send_any<R: Throttled>(
        &self,
        build: impl Fn(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        self.send_with_retries(build, ClientError::is_connection_error).await
    }

    /// Sends a cluster change to the controller. Any broker of a KRaft cluster forwards it. A ZooKeeper-based
    /// broker responds with NOT_CONTROLLER, which `is_not_controller` detects.
    ///
    /// A change that may have been applied is not retried.
    pub async fn send_to_controller<R: Throttled>(
        &self,
        build: impl Fn(i16) -> R,
        is_not_controller: impl Fn(&R::Response) -> bool,
    ) -> Result<R::Response, ClientError> {
        let mut deadline = self.deadline();
        let should_retry = |error: &ClientError| {
            error.is_connection_error() && !matches!(error, ClientError::TimedOut { .. })
        };
        let mut response = self.send_with_retries(&build, should_retry).await?;
        while is_not_controller(&response) && deadline.pause().await {
            let controller = self.metadata(Some(&[])).await?.controller;
            match self.send_to(controller, &build).await {
                Ok(retried) => response = retried,
                // The controller is down, or there is none at the moment.
                Err(error)
                    if should_retry(&error) || matches!(error, ClientError::NoSuchBroker(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(response)
    }

    async fn send_with_retries<R: Throttled>(
        &self,
        build: impl Fn(i16) -> R,
        should_retry: impl Fn(&ClientError) -> bool,
    ) -> Result<R::Response, ClientError> {
        // A cluster that was never reached may not exist: a long wait would only hide a wrong address.
        let is_known = self.directory.has_brokers();
        let mut deadline = Deadline::after(if is_known {
            self.options.api_timeout
        } else {
            self.options.api_timeout.min(self.options.request_timeout)
        });
        let mut suspect_closes = 0;
        loop {
            let attempt = async {
                let connection = self.any_connection().await?;
                let timeout = deadline.remaining().min(self.options.request_timeout);
                let result = tokio::select! {
                    biased;
                    result = self.call(&connection, &build, timeout) => result,
                    lost = quorum::wait_for_majority_loss(self) => Err(lost),
                };
                if result.as_ref().is_err_and(ClientError::is_connection_error) {
                    self.directory.record_failure(connection.address());
                }
                result
            };
            match attempt.await {
                Err(error) if should_retry(&error) => {
                    suspect_closes += u32::from(error.hint().is_some());
                    let may_be_transient = matches!(error, ClientError::Closed { .. })
                        && suspect_closes < SUSPECT_CLOSES_MAX;
                    // More retries would make a revoked password look like a timeout.
                    let is_locked_out = error.code() == ErrorCode::SaslAuthenticationFailed.name()
                        && suspect_closes >= SUSPECT_CLOSES_MAX;
                    if is_locked_out || !(is_known || may_be_transient) || !deadline.pause().await {
                        return Err(error);
                    }
                }
                other => return other,
            }
        }
    }

    /// Sends a request to broker `id`, once.
    pub async fn send_to<R: Throttled>(
        &self,
        id: i32,
        build: impl Fn(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let timeout = self.options.request_timeout;
        self.send_on(ConnectionKind::Requests, id, build, timeout).await
    }

    /// Sends a request to broker `id`, once, on the given kind of connection and with the given timeout.
    pub async fn send_on<R: Throttled>(
        &self,
        kind: ConnectionKind,
        id: i32,
        build: impl Fn(i16) -> R,
        timeout: Duration,
    ) -> Result<R::Response, ClientError> {
        let connection = self.connection(kind, id).await?;
        let result = self.call(&connection, &build, timeout).await;
        if let Err(ClientError::TimedOut { .. }) = &result
            && let Some(address) = self.directory.address(id)
        {
            self.directory.record_timeout(&address, Instant::now());
        }
        result
    }

    /// The pooled connection to broker `id`, opened when there is none.
    pub(crate) async fn connection(
        &self,
        kind: ConnectionKind,
        id: i32,
    ) -> Result<Arc<Connection>, ClientError> {
        let address = self.address(id)?;
        let open =
            async { self.open_or_probe(&address).await.map_err(|error| error.at_broker(id)) };
        // A broker may have come back at another address.
        self.pool.get(Some((kind, id)), Some(&address), Box::pin(open)).await
    }

    async fn call<R: Throttled>(
        &self,
        connection: &Connection,
        build: &impl Fn(i16) -> R,
        timeout: Duration,
    ) -> Result<R::Response, ClientError> {
        let (version, began) = (connection.version_of::<R>()?, Instant::now());
        let response = connection.call(version, &build(version), timeout).await?;
        if R::KEY == ApiKey::Metadata as i16 {
            let micros = began.elapsed().as_micros().try_into().unwrap_or(u64::MAX);
            self.latency_micros.store(micros, Ordering::Relaxed);
        }
        Ok(response)
    }

    /// Opens a connection, without waiting out a second timeout for a frozen broker.
    async fn open_or_probe(&self, address: &str) -> Result<Connection, ClientError> {
        let (full, started) = (self.options.connect_timeout, Instant::now());
        let connect_timeout = self.directory.connect_timeout(address, full, started);
        let options = ClientOptions { connect_timeout, ..self.options.clone() };
        let opened = self.open_checked(address, &options).await;
        if opened.is_err() && started.elapsed() >= full {
            self.directory.record_timeout(address, Instant::now());
        }
        self.report_handshake(&opened);
        opened
    }

    /// Says once why handshakes have begun to fail, as after a ticket has expired. Retries can take minutes.
    fn report_handshake(&self, opened: &Result<Connection, ClientError>) {
        match opened {
            Ok(_) => self.is_handshake_reported.store(false, Ordering::Relaxed),
            Err(error @ ClientError::Unreachable(_)) => {
                if let Some((report, hint)) = self.options.on_slow_connect.zip(error.hint())
                    && self.directory.has_brokers()
                    && !self.is_handshake_reported.swap(true, Ordering::Relaxed)
                {
                    report(&format!("{error}; retrying. To fix it: {hint}"));
                }
            }
            Err(_) => {}
        }
    }

    /// Finds the coordinator, retrying until there is one.
    pub async fn coordinator(&self, key: CoordinatorKey<'_>) -> Result<i32, ClientError> {
        let mut deadline = self.deadline();
        loop {
            let found = find_coordinator(self, key).await?;
            let code = match found {
                Ok(node) => {
                    if self.directory.address(node).is_none() {
                        self.metadata(Some(&[])).await?;
                    }
                    return Ok(node);
                }
                Err(code) => code,
            };
            if !code.retriable() || !deadline.pause().await {
                return Err(ClientError::rejected(key.title(), code));
            }
        }
    }

    /// Sends a request to the coordinator. Retries while the coordinator is moving, loading or unreachable.
    ///
    /// `send` reports such a state by returning the error that [`coordinator_error`] builds from the error
    /// code.
    pub async fn with_coordinator<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        key: CoordinatorKey<'_>,
        send: impl Fn(i32) -> F,
    ) -> Result<T, ClientError> {
        let mut deadline = self.deadline();
        loop {
            let known = self.directory.coordinator(key.key());
            let node = match known {
                Some(node) => node,
                None => self.coordinator(key).await?,
            };
            self.directory.set_coordinator(key.key(), Some(node));
            match send(node).await {
                Err(error) if error.retriable() => {
                    self.directory.set_coordinator(key.key(), None);
                    // The cached coordinator may be stale, so the first retry has no backoff.
                    if known.is_none() && !deadline.pause().await {
                        return Err(error);
                    }
                }
                other => return other,
            }
        }
    }

    /// The level of a feature that the cluster has finalized; 0 where it has none.
    pub async fn finalized_level(&self, feature: &str) -> Result<i16, ClientError> {
        let connection = self.any_connection().await?;
        let finalized = &connection.api_versions().finalized_features;
        let found = finalized.iter().find(|found| &*found.name == feature);
        Ok(found.map_or(0, |found| found.max_version_level))
    }

    /// The address of broker `id`.
    pub fn address(&self, id: i32) -> Result<String, ClientError> {
        self.directory.address(id).ok_or(ClientError::NoSuchBroker(id))
    }

    /// Opens a connection to this broker, outside the pool.
    pub async fn open_broker(
        &self,
        broker: &metadata::BrokerView,
    ) -> Result<Connection, ClientError> {
        self.open(&broker.address()).await.map_err(|error| error.at_broker(broker.id))
    }

    pub async fn open(&self, address: &str) -> Result<Connection, ClientError> {
        let opened = self.open_checked(address, &self.options).await;
        self.report_handshake(&opened);
        opened
    }

    async fn any_connection(&self) -> Result<Arc<Connection>, ClientError> {
        self.pool.get(None, None, Box::pin(self.connect_any())).await
    }
}

/// Asks once which broker is the coordinator.
pub async fn find_coordinator<T: Transport>(
    client: &T,
    key: CoordinatorKey<'_>,
) -> Result<Result<i32, ErrorCode>, T::Error> {
    let (kind, name) = key.key();
    let response = client
        .send(Route::Any, |version| {
            let request = FindCoordinatorRequest::default().with_key_type(kind);
            if version >= 4 {
                request.with_coordinator_keys(vec![text(name)])
            } else {
                request.with_key(text(name))
            }
        })
        .await?;
    let (code, node) = match response.coordinators.first() {
        Some(found) => (found.error_code, found.node_id.0),
        None => (response.error_code, response.node_id.0),
    };
    let code = ErrorCode::from_code(code);
    Ok(if code.is_none() { Ok(node) } else { Err(code) })
}

/// Returns the error that makes [`Client::with_coordinator`] look up the coordinator again; `None` for any
/// other code, even a retriable one.
pub fn coordinator_error(key: CoordinatorKey<'_>, code: ErrorCode) -> Option<ClientError> {
    let needs_lookup = matches!(
        code,
        ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
    );
    needs_lookup.then(|| ClientError::rejected(key.title(), code))
}

/// A string for a request's field.
pub fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}
