//! A Kafka client for tools: connections to the brokers of one cluster, with retries.
//!
//! ```no_run
//! # async fn example() -> Result<(), ottla_client::error::ClientError> {
//! let options = ottla_client::ClientOptions::to(["localhost:9092"]);
//! let client = ottla_client::Client::connect(options).await?;
//! println!("{} brokers", client.metadata(None).await?.brokers.len());
//! # Ok(()) }
//! ```
//!
//! Owns: whom to ask (any broker, a certain one, the controller, a coordinator), the connection
//! pool, and the overall patience. Never: prints, reads settings, knows a command. Invariants: every
//! request ends by a deadline; a change of the cluster is not sent again when nobody knows whether it
//! was made.
//!
//! No library does all that the commands need (as of December 2026). rdkafka 0.40 wraps librdkafka: minutes
//! of C to build and another megabyte and more in the binary, without reassignments, quorum and transactions
//! of others in its admin part. rskafka 0.6 has neither groups nor transactions, samsa 0.1.8 no transactions
//! and hardly an admin part; confluent-kafka 1.0 and kafkit-client 0.1 want Kafka 4.0 for groups. krafka 0.28
//! comes closest, with breaking changes every few weeks; it hands out records, where our commands and benches
//! read and write whole batches with the very code of the broker.

pub mod admin;
pub mod configs;
pub mod connection;
mod coordinators;
mod described;
mod directory;
pub mod entry;
mod epochs;
pub mod error;
pub mod fetcher;
pub mod groups;
pub mod leaders;
pub mod member;
pub mod metadata;
pub mod offsets;
pub mod outage;
pub mod partitioner;
pub mod producer;
pub mod quorum;
pub mod records;
pub mod replicas;
pub mod shares;
mod streams;
mod throttle;
pub mod transactions;
mod turns;
pub mod wait;

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use kafka_protocol::messages::{FindCoordinatorRequest, MetadataRequest};
use kafka_protocol::protocol::StrBytes;
use ottla_protocol::error_code::ErrorCode;
use tokio::sync::Mutex;
use tokio::time::Instant;

use connection::Connection;
use directory::Directory;
use entry::Entry;
use error::{Attempt, ClientError};
use metadata::ClusterView;
use outage::{Outage, Retries};
pub use throttle::Throttled;
use wait::Deadline;

/// How long a topic may take to appear after it was asked for.
const CREATION_PATIENCE: Duration = Duration::from_secs(3);

/// How to reach the cluster.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// `host:port` of brokers to ask first.
    pub bootstrap: Vec<String>,
    pub client_id: String,
    /// How long one operation may take, with its retries (`default.api.timeout.ms`).
    pub patience: Duration,
    /// How long one answer may take (`request.timeout.ms`).
    pub request_patience: Duration,
    /// How long reading and writing go on without success (`delivery.timeout.ms`).
    pub endurance: Duration,
    /// How long one attempt to connect may take.
    pub dial_patience: Duration,
    /// What the listeners ask for; `None` where they speak plain text.
    pub entry: Option<Arc<dyn Entry>>,
}

impl ClientOptions {
    /// The defaults of Kafka's own clients.
    pub fn to<A: Into<String>>(bootstrap: impl IntoIterator<Item = A>) -> Self {
        Self {
            bootstrap: bootstrap.into_iter().map(Into::into).collect(),
            client_id: concat!("ottla-client/", env!("CARGO_PKG_VERSION")).to_owned(),
            patience: Duration::from_secs(60),
            request_patience: Duration::from_secs(30),
            endurance: Duration::from_secs(120),
            dial_patience: Duration::from_secs(10),
            entry: None,
        }
    }
}

/// How often a connection may end as it does with a wrong setting: a broker that stops ends it as well.
const EXPLAINED_MAX: u32 = 3;

type Shared = Arc<Mutex<Connection>>;

/// What a connection is used for; a long poll must not hold up another kind of request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Lane {
    Requests,
    Fetch,
    Group,
}

/// What has a coordinator among the brokers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Coordinated<'a> {
    Group(&'a str),
    /// By its transactional id.
    Transaction(&'a str),
}

impl Coordinated<'_> {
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
    directory: Directory,
    pool: Mutex<BTreeMap<(Lane, i32), Shared>>,
    /// The connection for what any broker answers, and whose it is.
    entrance: Mutex<Option<(String, Shared)>>,
    retries: std::sync::Mutex<Retries>,
}

impl Client {
    /// Connects to the first bootstrap server that answers and reads the list of brokers.
    pub async fn connect(options: ClientOptions) -> Result<Arc<Self>, ClientError> {
        let client = Arc::new(Self {
            options,
            directory: Directory::default(),
            pool: Mutex::default(),
            entrance: Mutex::default(),
            retries: std::sync::Mutex::default(),
        });
        client.metadata(Some(&[])).await?;
        Ok(client)
    }

    pub fn options(&self) -> &ClientOptions {
        &self.options
    }

    pub fn deadline(&self) -> Deadline {
        Deadline::after(self.options.patience)
    }

    /// Whether to ask again for a partition after an attempt that began at `started` has failed.
    pub(crate) fn may_retry(&self, outage: Option<&Outage>, started: Instant) -> bool {
        let timeout = self.options.patience.min(self.options.request_patience);
        self.retries().allow(outage, (started, Instant::now()), timeout)
    }

    pub(crate) fn retries(&self) -> std::sync::MutexGuard<'_, Retries> {
        self.retries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What a broker is told about how long it may take: it shall answer before nobody listens.
    pub(crate) fn timeout_ms(&self) -> i32 {
        let most = self.options.patience.min(self.options.request_patience);
        i32::try_from((most - most / 20).as_millis()).unwrap_or(i32::MAX)
    }

    /// The cluster's brokers and `topics` (`None`: every topic), as one broker sees them.
    pub async fn metadata(&self, topics: Option<&[&str]>) -> Result<ClusterView, ClientError> {
        let response =
            self.any::<MetadataRequest>(|version| metadata::request(topics, version)).await?;
        let view = ClusterView::from_response(response);
        self.directory.learn(&view);
        Ok(view)
    }

    /// Waits a moment until every one of these new topics can be used: a broker may answer before its
    /// own view of the cluster has a topic. A topic that takes longer is no failure.
    pub async fn await_topics(&self, names: &[&str]) -> Result<(), ClientError> {
        let mut pauses = Deadline::after(CREATION_PATIENCE);
        loop {
            let view = self.metadata(Some(names)).await?;
            let is_there = |name: &&str| {
                view.topic(name).is_some_and(|topic| {
                    let led = topic.partitions.iter().all(|partition| partition.leader >= 0);
                    topic.error.is_none() && led && !topic.partitions.is_empty()
                })
            };
            if names.iter().all(is_there) || !pauses.pause().await {
                return Ok(());
            }
        }
    }

    /// A topic that is about to be written to: brokers with `auto.create.topics.enable` create it
    /// now, and are given a moment for it. `None`: it does not come to exist.
    pub async fn topic_for_produce(
        &self,
        name: &str,
    ) -> Result<Option<metadata::TopicView>, ClientError> {
        let mut pauses = Deadline::after(CREATION_PATIENCE);
        loop {
            let response = self
                .any::<MetadataRequest>(|version| {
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
                return Err(ClientError::refused(format!("topic {name}"), topic.error));
            }
            if !pauses.pause().await {
                return Ok(None);
            }
        }
    }

    /// Sends a request to whichever broker answers, and again to others while there is time.
    pub async fn any<R: Throttled>(
        &self,
        build: impl Fn(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        self.ask_anybody(build, ClientError::is_of_connection).await
    }

    /// Sends a change of the cluster to its controller. Any broker of a KRaft cluster passes it on; one
    /// with ZooKeeper says in its answer, which `refused` reads, that another has to be asked.
    ///
    /// A change that may have been made is not sent again.
    pub async fn controller<R: Throttled>(
        &self,
        build: impl Fn(i16) -> R,
        refused: impl Fn(&R::Response) -> bool,
    ) -> Result<R::Response, ClientError> {
        let mut deadline = self.deadline();
        let again = |error: &ClientError| {
            error.is_of_connection() && !matches!(error, ClientError::TimedOut { .. })
        };
        let mut response = self.ask_anybody(&build, again).await?;
        while refused(&response) && deadline.pause().await {
            let controller = self.metadata(Some(&[])).await?.controller;
            match self.broker(controller, &build).await {
                Ok(answer) => response = answer,
                // It is down, or there is none at the moment.
                Err(error) if again(&error) || matches!(error, ClientError::NoSuchBroker(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(response)
    }

    async fn ask_anybody<R: Throttled>(
        &self,
        build: impl Fn(i16) -> R,
        again: impl Fn(&ClientError) -> bool,
    ) -> Result<R::Response, ClientError> {
        // Who was never reached may not exist: waiting for long would only hide a wrong address.
        let is_known = self.directory.is_known();
        let mut deadline = Deadline::after(if is_known {
            self.options.patience
        } else {
            self.options.patience.min(self.options.request_patience)
        });
        let mut explained = 0;
        loop {
            let attempt = async {
                let (address, shared) = self.entrance().await?;
                let patience = deadline.left().min(self.options.request_patience);
                let answer = tokio::select! {
                    answer = call(&shared, &build, patience) => answer,
                    lost = quorum::majority_lost(self) => Err(lost),
                };
                if answer.as_ref().is_err_and(ClientError::is_of_connection) {
                    self.directory.note_failure(&address);
                }
                answer
            };
            match attempt.await {
                Err(error) if again(&error) => {
                    explained += u32::from(error.cure().is_some());
                    let may_pass =
                        matches!(error, ClientError::Closed { .. }) && explained < EXPLAINED_MAX;
                    if !(is_known || may_pass) || !deadline.pause().await {
                        return Err(error);
                    }
                }
                other => return other,
            }
        }
    }

    /// Sends a request to broker `id`, once.
    pub async fn broker<R: Throttled>(
        &self,
        id: i32,
        build: impl Fn(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let patience = self.options.request_patience;
        self.broker_in(Lane::Requests, id, build, patience).await
    }

    /// The same on the connection of `lane`, with a patience of its own.
    pub async fn broker_in<R: Throttled>(
        &self,
        lane: Lane,
        id: i32,
        build: impl Fn(i16) -> R,
        patience: Duration,
    ) -> Result<R::Response, ClientError> {
        let shared = self.connection(lane, id).await?;
        call(&shared, &build, patience).await
    }

    /// The pooled connection to broker `id`, opened when there is none.
    pub(crate) async fn connection(&self, lane: Lane, id: i32) -> Result<Shared, ClientError> {
        let address = self.address(id)?;
        let known = self.pool.lock().await.get(&(lane, id)).cloned();
        if let Some(shared) = known {
            // A broker may have come back at another address.
            let is_of_use = {
                let connection = shared.lock().await;
                !connection.broken() && connection.address() == address
            };
            if is_of_use {
                return Ok(shared);
            }
        }
        let shared = Arc::new(Mutex::new(self.open(&address).await?));
        self.pool.lock().await.insert((lane, id), Arc::clone(&shared));
        Ok(shared)
    }

    /// Asks who coordinates, waiting until there is somebody.
    pub async fn coordinator(&self, of: Coordinated<'_>) -> Result<i32, ClientError> {
        let mut deadline = self.deadline();
        loop {
            let found = self.find_coordinator(of).await?;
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
                return Err(ClientError::refused(of.title(), code));
            }
        }
    }

    pub(crate) async fn find_coordinator(
        &self,
        of: Coordinated<'_>,
    ) -> Result<Result<i32, ErrorCode>, ClientError> {
        let (kind, name) = of.key();
        let response = self
            .any::<FindCoordinatorRequest>(|version| {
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

    /// Asks whoever coordinates, and again while that moves, loads or cannot be reached.
    ///
    /// `ask` answers such a state with the error that [`moving`] makes of its code.
    pub async fn at_coordinator<T>(
        &self,
        of: Coordinated<'_>,
        ask: impl AsyncFn(i32) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut deadline = self.deadline();
        loop {
            let known = self.directory.coordinator(of.key());
            let node = match known {
                Some(node) => node,
                None => self.coordinator(of).await?,
            };
            self.directory.note_coordinator(of.key(), Some(node));
            match ask(node).await {
                Err(error) if error.retriable() => {
                    self.directory.note_coordinator(of.key(), None);
                    // What was known may be old: the first time costs no pause.
                    if known.is_none() && !deadline.pause().await {
                        return Err(error);
                    }
                }
                other => return other,
            }
        }
    }

    /// The level of a feature that the cluster has finalized; 0 where it has none.
    pub async fn finalized(&self, feature: &str) -> Result<i16, ClientError> {
        let (_, shared) = self.entrance().await?;
        let connection = shared.lock().await;
        let finalized = &connection.api_versions().finalized_features;
        let found = finalized.iter().find(|found| &*found.name == feature);
        Ok(found.map_or(0, |found| found.max_version_level))
    }

    /// Where broker `id` is.
    pub fn address(&self, id: i32) -> Result<String, ClientError> {
        self.directory.address(id).ok_or(ClientError::NoSuchBroker(id))
    }

    pub async fn open(&self, address: &str) -> Result<Connection, ClientError> {
        Connection::open(address, &self.options).await
    }

    async fn entrance(&self) -> Result<(String, Shared), ClientError> {
        let mut slot = self.entrance.lock().await;
        if let Some((address, shared)) = slot.as_ref()
            && !shared.lock().await.broken()
        {
            return Ok((address.clone(), Arc::clone(shared)));
        }
        let connection = self.dial().await?;
        let found = (connection.address().to_owned(), Arc::new(Mutex::new(connection)));
        *slot = Some(found.clone());
        Ok(found)
    }

    /// A new connection to the first broker that answers: those that failed lately are asked last.
    pub(crate) async fn dial(&self) -> Result<Connection, ClientError> {
        let candidates = self.directory.candidates(&self.options.bootstrap);
        let mut attempts = Vec::new();
        for address in &candidates {
            match self.open(address).await {
                Ok(connection) => return Ok(connection),
                Err(ClientError::Unreachable(mut causes)) => attempts.append(&mut causes),
                Err(other) if candidates.len() == 1 => return Err(other),
                Err(other) => {
                    let cure = other.cure().map(str::to_owned);
                    let (address, cause) = (address.clone(), other.to_string());
                    attempts.push(Attempt { address, cause, cure, is_login_refused: false });
                }
            }
            self.directory.note_failure(address);
        }
        Err(ClientError::Unreachable(attempts))
    }
}

async fn call<R: Throttled>(
    shared: &Mutex<Connection>,
    build: &impl Fn(i16) -> R,
    patience: Duration,
) -> Result<R::Response, ClientError> {
    let mut connection = shared.lock().await;
    let version = connection.version_of::<R>()?;
    connection.call(version, &build(version), patience).await
}

/// The error by which [`Client::at_coordinator`] knows that it has to look again; `None` for any other
/// code, also one that is retriable by itself.
pub fn moving(of: Coordinated<'_>, code: ErrorCode) -> Option<ClientError> {
    let moves = matches!(
        code,
        ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
    );
    moves.then(|| ClientError::refused(of.title(), code))
}

/// A string for a request's field.
pub fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}
