//! The typed configuration of one broker: the structs that other crates receive.
//!
//! A dynamic config change builds a new `BrokerConfig` from the updated [`ConfigLayers`], and its users
//! replace the old one as a whole. The origin of a value is not recorded here (see [`crate::loader`] and
//! [`crate::describe`]).
//!
//! Invariant: every field is validated, and the cross-key rules of `broker/validate.rs` hold.

mod parallelism;
mod streams;
mod validate;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

pub use self::parallelism::Parallelism;
use crate::balance::BalanceConfig;
use crate::console::ConsoleConfig;
use crate::error::ConfigError;
use crate::http_service::REST_API;
use crate::iceberg::IcebergConfig;
use crate::key::Scope;
use crate::layers::{ConfigLayers, Values};
use crate::listener::{Listener, Listeners};
use crate::mirror::MirrorConfig;
use crate::quorum::QuorumConfig;
use crate::schema_registry::RegistryConfig;
use crate::secret::RedactedValues;
use crate::security::SecurityConfig;
use crate::service_listener::ServiceListener;
use crate::share_groups::ShareConfig;
use crate::tiered_storage::RemoteConfig;
use crate::topic::TopicConfig;
use crate::typed::{TypedValues, millis_limit};
use crate::units::ByteSize;

pub use crate::http_listener::HttpListener;
pub use streams::StreamsProtocolConfig;

const DEDUPE_BUFFER: &str = "log.cleaner.dedupe.buffer.size";

/// All settings of a broker.
#[derive(Debug, Clone, PartialEq)]
pub struct BrokerConfig {
    pub node: NodeConfig,
    pub listeners: Listeners,
    pub connections: ConnectionsConfig,
    pub http: Option<HttpListener>,
    /// Whether the HTTP listener takes a free port if its own is in use.
    pub http_port_fallback: bool,
    pub console: ConsoleConfig,
    pub balance: BalanceConfig,
    pub mirror: MirrorConfig,
    /// Set if this broker has a schema registry listener.
    pub schema_registry: Option<RegistryConfig>,
    /// Set if this broker produces and fetches over HTTP.
    pub rest: Option<ServiceListener>,
    pub fetch: FetchConfig,
    pub log: LogConfig,
    pub topics: TopicsConfig,
    pub groups: GroupsConfig,
    pub shares: ShareConfig,
    pub offsets: OffsetsConfig,
    pub transactions: TransactionsConfig,
    pub security: SecurityConfig,
    pub remote: RemoteConfig,
    pub iceberg: IcebergConfig,
    effective: EffectiveValues,
}

/// The effective values as strings, including secrets.
#[derive(Clone, PartialEq, Eq, Default)]
struct EffectiveValues(Values);

impl fmt::Debug for EffectiveValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        RedactedValues(&self.0).fmt(f)
    }
}

/// This node's identity, cluster membership and replication settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    pub node_id: i32,
    /// The id to use if this node forms a new cluster; `None` generates one.
    pub cluster_id: Option<String>,
    pub rack: Option<String>,
    pub quorum: QuorumConfig,
    /// A broker that sends no heartbeat for this long is fenced.
    pub session_timeout: Duration,
    pub heartbeat_interval: Duration,
    /// A replica that has not caught up for this long leaves the ISR.
    pub replica_lag_max: Duration,
    /// The shortest silence after which a peer is suspected.
    pub failover_timeout: Duration,
    /// The interval between checks that move leadership back to preferred replicas; `None` disables them.
    pub leader_rebalance: Option<Duration>,
    /// Whether a broker transfers its leaderships before it stops.
    pub controlled_shutdown: bool,
    pub replica_selector: ReplicaSelector,
    /// How long the leader may batch small appends for a spare follower, which commits do not depend on.
    pub spare_follower_linger: Duration,
    /// `ottla.replica.priority.bytes`
    pub priority_bytes: ByteSize,
    /// `ottla.replica.snapshot.bytes.per.second`
    pub snapshot_bytes_per_second: u64,
    pub parallelism: Parallelism,
    /// The maximum number of replicas on this broker; `None` derives it from the machine's limits.
    pub partitions_max: Option<u64>,
    /// `ottla.memory.bytes`; `None` derives it from the memory of the machine or container.
    pub memory: Option<ByteSize>,
}

/// Selects the replica that a consumer fetches from (KIP-392).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ReplicaSelector {
    #[default]
    Leader,
    /// A replica in the consumer's rack, if the leader is in another rack.
    RackAware,
}

/// Limits on connections, sockets and requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionsConfig {
    /// Largest request frame.
    pub request_bytes_max: ByteSize,
    /// The memory budget for in-flight requests; `None` lets the broker choose.
    pub queued_bytes_max: Option<ByteSize>,
    /// `None` unless set explicitly, because Ottla's default is larger than Kafka's.
    pub listen_backlog: Option<u32>,
    /// `None` unless set explicitly, so that the operating system auto-tunes the buffer.
    pub receive_buffer: Option<ByteSize>,
    pub send_buffer: Option<ByteSize>,
    pub connections_max: u32,
    pub connections_per_ip_max: u32,
    /// Connection limits by host name or IP address.
    pub connections_per_ip_overrides: BTreeMap<String, u32>,
    /// The maximum number of connections accepted per second.
    pub connection_rate_max: u32,
    /// Connection count and rate limits by listener name.
    pub listeners: BTreeMap<String, ListenerLimits>,
    /// `None` keeps idle connections.
    pub idle_max: Option<Duration>,
}

/// The connection limits of one listener, which apply within the broker-wide limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListenerLimits {
    pub connections_max: u32,
    pub connection_rate_max: u32,
}

/// Limits on read requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchConfig {
    pub bytes_max: ByteSize,
    pub session_slots_max: u32,
    /// The maximum number of partitions in a DescribeTopicPartitions response.
    pub described_partitions_max: u32,
}

/// Log directories and log maintenance. Settings that a topic can override are in [`TopicConfig`].
#[derive(Debug, Clone, PartialEq)]
pub struct LogConfig {
    pub dirs: Vec<PathBuf>,
    /// Produce requests are rejected below this much free space; `None` derives it from the disk's size.
    pub min_free_bytes: Option<u64>,
    pub is_wal_enabled: bool,
    pub wal_sync_interval: Duration,
    /// `ottla.retention.paused`
    pub is_retention_paused: bool,
    /// Whether fetches verify the batches that they send from files.
    pub verify_fetches: bool,
    /// The time from the end of one pass of the scrubber to the start of the next.
    pub scrub_interval: Duration,
    pub scrub_bytes_per_second: u64,
    /// How long the deleted partitions that are found at startup stay on disk.
    pub delete_delay: Duration,
    pub retention_check_interval: Duration,
    /// The delay between startup and the first retention check.
    pub initial_task_delay: Duration,
    pub recovery_checkpoint_interval: Duration,
    pub start_offset_checkpoint_interval: Duration,
    pub cleaner: CleanerConfig,
    /// How long the state of an inactive idempotent producer is kept.
    pub producer_id_expiration: Duration,
    pub producer_id_expiration_check_interval: Duration,
}

/// Log compaction settings.
#[derive(Debug, Clone, PartialEq)]
pub struct CleanerConfig {
    pub enabled: bool,
    pub backoff: Duration,
    /// `None` leaves it to the memory budget.
    pub dedupe_buffer: Option<ByteSize>,
    /// The maximum bytes read and written per second; `f64::MAX` means no limit.
    pub io_bytes_per_second_max: f64,
}

/// Topic creation, deletion and defaults.
#[derive(Debug, Clone, PartialEq)]
pub struct TopicsConfig {
    pub auto_create: bool,
    pub delete_enabled: bool,
    pub partitions_default: i32,
    pub replication_factor_default: i16,
    /// The configuration of a topic without overrides.
    pub(crate) defaults: TopicConfig,
}

/// Settings of classic, consumer and streams groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupsConfig {
    pub initial_rebalance_delay: Duration,
    pub session_timeout_min: Duration,
    pub session_timeout_max: Duration,
    pub size_max: u32,
    pub consumers: ConsumerProtocolConfig,
    pub streams: StreamsProtocolConfig,
}

/// Groups of the consumer protocol (KIP-848).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerProtocolConfig {
    pub enabled: bool,
    pub size_max: u32,
    /// Assignor names; the first is the default.
    pub assignors: Vec<String>,
    pub migration_policy: String,
    pub regex_refresh_interval: Duration,
    pub session_timeout: Duration,
    pub heartbeat_interval: Duration,
    pub assignment_interval: Duration,
}

/// Committed offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetsConfig {
    /// The timeout for committing a group's record to `__consumer_offsets`.
    pub commit_timeout: Duration,
    pub metadata_bytes_max: ByteSize,
    pub retention: Duration,
    pub retention_check_interval: Duration,
    pub topic_partitions: i32,
    pub topic_replication_factor: i16,
    pub topic_segment_bytes: ByteSize,
}

/// Transactions and their coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionsConfig {
    pub topic_partitions: i32,
    pub topic_replication_factor: i16,
    pub topic_segment_bytes: ByteSize,
    pub topic_min_isr: i32,
    /// The interval between checks for timed-out transactions.
    pub timeout_check_interval: Duration,
    /// How long an unused transactional id is kept. The next field is the interval between checks.
    pub id_expiration: Duration,
    pub expiration_check_interval: Duration,
    /// The maximum transaction timeout that a producer may request.
    pub timeout_max: Duration,
    /// Whether a leader verifies a transaction with the coordinator before its first write to a partition.
    pub partition_verification: bool,
    /// How long a leader waits for the producer's previous transaction to end. The next field is the retry
    /// backoff.
    pub add_partitions_retry_max: Duration,
    pub add_partitions_retry: Duration,
}

impl BrokerConfig {
    /// The listeners of the schema registry, the Iceberg catalog and the REST API.
    #[must_use]
    pub fn service_listeners(&self) -> [Option<&ServiceListener>; 3] {
        [self.schema_registry.as_deref(), self.iceberg.listener.as_ref(), self.rest.as_ref()]
    }

    /// Builds the typed configuration from these layers.
    ///
    /// # Errors
    /// The first invalid value or combination of values.
    pub fn from_layers(layers: &ConfigLayers) -> Result<Self, ConfigError> {
        let effective = layers.effective();
        validate::check_values(&effective)?;
        let typed = TypedValues::new(Scope::Broker, &effective);
        let listeners = Listeners::from_typed(typed)?;
        let node = NodeConfig::from_typed(typed)?;
        let security = SecurityConfig::from_typed(typed, &listeners.listeners)?;
        let config = Self {
            node,
            iceberg: IcebergConfig::from_typed(typed, &listeners, &security)?,
            schema_registry: RegistryConfig::from_typed(typed, &listeners, &security)?,
            rest: ServiceListener::from_typed(REST_API, typed, &listeners, &security)?,
            security,
            connections: ConnectionsConfig::from_typed(typed, &listeners.listeners)?,
            listeners,
            http: HttpListener::parse("ottla.http.listener", &typed.text("ottla.http.listener")?)?,
            http_port_fallback: typed.boolean("ottla.http.port.fallback")?,
            console: ConsoleConfig::from_typed(typed)?,
            balance: BalanceConfig::from_typed(typed)?,
            mirror: MirrorConfig::from_typed(typed)?,
            fetch: FetchConfig {
                bytes_max: typed.bytes("fetch.max.bytes")?,
                session_slots_max: typed.count("max.incremental.fetch.session.cache.slots")?,
                described_partitions_max: typed.count("max.request.partition.size.limit")?,
            },
            log: LogConfig::from_typed(typed)?,
            topics: TopicsConfig::from_typed(typed, &effective)?,
            groups: GroupsConfig {
                initial_rebalance_delay: typed.millis("group.initial.rebalance.delay.ms")?,
                session_timeout_min: typed.millis("group.min.session.timeout.ms")?,
                session_timeout_max: typed.millis("group.max.session.timeout.ms")?,
                size_max: typed.count("group.max.size")?,
                consumers: ConsumerProtocolConfig::from_typed(typed)?,
                streams: StreamsProtocolConfig::from_typed(typed)?,
            },
            shares: ShareConfig::from_typed(typed)?,
            offsets: OffsetsConfig::from_typed(typed)?,
            transactions: TransactionsConfig::from_typed(typed)?,
            remote: RemoteConfig::from_typed(typed)?,
            effective: EffectiveValues::default(),
        };
        validate::check_relations(&config, typed, &effective)?;
        Ok(Self { effective: EffectiveValues(effective), ..config })
    }

    /// The effective values as strings, without defaults. Topic configs are resolved against them.
    pub fn effective(&self) -> &Values {
        &self.effective.0
    }
}

impl Default for BrokerConfig {
    fn default() -> Self {
        Self::from_layers(&ConfigLayers::default())
            .expect("the catalog's defaults are valid; a test checks this")
    }
}

impl TopicConfig {
    /// Resolves the configuration of a topic with these overrides on this broker.
    ///
    /// # Errors
    /// A name is unknown, or a value is invalid or conflicts with another.
    pub fn resolve(overrides: &Values, broker: &BrokerConfig) -> Result<Self, ConfigError> {
        Self::resolve_over(overrides, broker.effective())
    }
}

impl ConsumerProtocolConfig {
    fn from_typed(typed: TypedValues<'_>) -> Result<Self, ConfigError> {
        let protocols = typed.list("group.coordinator.rebalance.protocols")?;
        Ok(Self {
            enabled: protocols.iter().any(|protocol| protocol == "consumer"),
            size_max: typed.count("group.consumer.max.size")?,
            assignors: typed.list("group.consumer.assignors")?,
            migration_policy: typed.text("group.consumer.migration.policy")?,
            regex_refresh_interval: typed.millis("group.consumer.regex.refresh.interval.ms")?,
            session_timeout: typed.millis("group.consumer.session.timeout.ms")?,
            heartbeat_interval: typed.millis("group.consumer.heartbeat.interval.ms")?,
            assignment_interval: typed.millis("group.consumer.assignment.interval.ms")?,
        })
    }
}

impl NodeConfig {
    fn from_typed(typed: TypedValues<'_>) -> Result<Self, ConfigError> {
        Ok(Self {
            node_id: typed.int("node.id")?,
            cluster_id: typed.optional_text("ottla.cluster.id")?.filter(|id| !id.is_empty()),
            rack: typed.optional_text("broker.rack")?,
            quorum: QuorumConfig::from_typed(typed)?,
            session_timeout: typed.millis("broker.session.timeout.ms")?,
            heartbeat_interval: typed.millis("broker.heartbeat.interval.ms")?,
            replica_lag_max: typed.millis("replica.lag.time.max.ms")?,
            failover_timeout: typed.millis("ottla.failover.timeout.ms")?,
            spare_follower_linger: typed.millis("ottla.replica.gather.ms")?,
            priority_bytes: typed.bytes("ottla.replica.priority.bytes")?,
            snapshot_bytes_per_second: typed
                .long("ottla.replica.snapshot.bytes.per.second")?
                .unsigned_abs(),
            parallelism: Parallelism::read(typed)?,
            partitions_max: u64::try_from(typed.long("ottla.max.partitions.per.broker")?).ok(),
            memory: typed.bytes_limit("ottla.memory.bytes")?,
            leader_rebalance: typed
                .boolean("auto.leader.rebalance.enable")?
                .then(|| typed.long("leader.imbalance.check.interval.seconds"))
                .transpose()?
                .map(|seconds| Duration::from_secs(seconds.unsigned_abs())),
            controlled_shutdown: typed.boolean("controlled.shutdown.enable")?,
            replica_selector: ReplicaSelector::from_class_name(
                typed.optional_text("replica.selector.class")?,
            )?,
        })
    }
}

impl ReplicaSelector {
    /// Selects by the name of the equivalent Kafka class.
    fn from_class_name(class: Option<String>) -> Result<Self, ConfigError> {
        match class.as_deref() {
            None | Some("" | "org.apache.kafka.common.replica.LeaderSelector") => Ok(Self::Leader),
            Some("org.apache.kafka.common.replica.RackAwareReplicaSelector") => Ok(Self::RackAware),
            Some(class) => Err(ConfigError::invalid(
                "replica.selector.class",
                class.to_owned(),
                "Ottla runs no Java classes; use the built-in LeaderSelector or \
                 RackAwareReplicaSelector of org.apache.kafka.common.replica"
                    .to_owned(),
            )),
        }
    }
}

impl ConnectionsConfig {
    fn from_typed(typed: TypedValues<'_>, listeners: &[Listener]) -> Result<Self, ConfigError> {
        const OPEN: &str = "max.connections";
        const RATE: &str = "max.connection.creation.rate";
        let overrides = typed.text("max.connections.per.ip.overrides")?;
        let limits_of = |listener: &Listener| {
            let limits = ListenerLimits {
                connections_max: typed.listener_count(&listener.name, OPEN)?,
                connection_rate_max: typed.listener_count(&listener.name, RATE)?,
            };
            Ok((listener.name.clone(), limits))
        };
        let when_set = |name| if typed.is_set(name) { typed.bytes_limit(name) } else { Ok(None) };
        Ok(Self {
            request_bytes_max: typed.bytes("socket.request.max.bytes")?,
            queued_bytes_max: typed.bytes_limit("queued.max.request.bytes")?,
            listen_backlog: when_set("socket.listen.backlog.size")?
                .map(|size| u32::try_from(size.bytes()).unwrap_or(u32::MAX)),
            receive_buffer: when_set("socket.receive.buffer.bytes")?,
            send_buffer: when_set("socket.send.buffer.bytes")?,
            connections_max: typed.count(OPEN)?,
            connections_per_ip_max: typed.count("max.connections.per.ip")?,
            connections_per_ip_overrides: per_ip_overrides(&overrides)?,
            connection_rate_max: typed.count(RATE)?,
            listeners: listeners.iter().map(limits_of).collect::<Result<_, ConfigError>>()?,
            idle_max: typed.millis_limit("connections.max.idle.ms")?,
        })
    }
}

fn per_ip_overrides(text: &str) -> Result<BTreeMap<String, u32>, ConfigError> {
    let mut overrides = BTreeMap::new();
    for pair in text.split(',').map(str::trim).filter(|pair| !pair.is_empty()) {
        let parsed = pair.rsplit_once(':').and_then(|(host, count)| {
            Some((host.trim().trim_matches(['[', ']']).to_owned(), count.trim().parse().ok()?))
        });
        let Some((host, count)) = parsed else {
            return Err(ConfigError::invalid(
                "max.connections.per.ip.overrides",
                text,
                format!("`{pair}` is not of the form host:count"),
            ));
        };
        overrides.insert(host, count);
    }
    Ok(overrides)
}

impl LogConfig {
    fn from_typed(typed: TypedValues<'_>) -> Result<Self, ConfigError> {
        let dirs = match typed.list("log.dirs")? {
            dirs if dirs.is_empty() => typed.list("log.dir")?,
            dirs => dirs,
        };
        Ok(Self {
            dirs: dirs.into_iter().map(PathBuf::from).collect(),
            min_free_bytes: u64::try_from(typed.long("ottla.log.dir.min.free.bytes")?).ok(),
            is_retention_paused: typed.boolean("ottla.retention.paused")?,
            is_wal_enabled: typed.boolean("ottla.wal.enable")?,
            wal_sync_interval: typed.millis("ottla.wal.sync.interval.ms")?,
            verify_fetches: typed.boolean("ottla.fetch.verify")?,
            scrub_interval: typed.millis("ottla.scrub.interval.ms")?,
            scrub_bytes_per_second: typed.long("ottla.scrub.bytes.per.second")?.unsigned_abs(),
            delete_delay: typed.millis("log.segment.delete.delay.ms")?,
            retention_check_interval: typed.millis("log.retention.check.interval.ms")?,
            initial_task_delay: typed.millis("log.initial.task.delay.ms")?,
            recovery_checkpoint_interval: typed
                .millis("log.flush.offset.checkpoint.interval.ms")?,
            start_offset_checkpoint_interval: typed
                .millis("log.flush.start.offset.checkpoint.interval.ms")?,
            cleaner: CleanerConfig {
                enabled: typed.boolean("log.cleaner.enable")?,
                backoff: typed.millis("log.cleaner.backoff.ms")?,
                dedupe_buffer: typed
                    .is_set(DEDUPE_BUFFER)
                    .then(|| typed.bytes(DEDUPE_BUFFER))
                    .transpose()?,
                io_bytes_per_second_max: cleaner_rate(typed)?,
            },
            producer_id_expiration: typed.millis("producer.id.expiration.ms")?,
            producer_id_expiration_check_interval: typed
                .millis("producer.id.expiration.check.interval.ms")?,
        })
    }
}

impl TopicsConfig {
    fn from_typed(typed: TypedValues<'_>, effective: &Values) -> Result<Self, ConfigError> {
        Ok(Self {
            auto_create: typed.boolean("auto.create.topics.enable")?,
            delete_enabled: typed.boolean("delete.topic.enable")?,
            partitions_default: typed.int("num.partitions")?,
            replication_factor_default: typed.short("default.replication.factor")?,
            defaults: TopicConfig::resolve_over(&Values::new(), effective)?,
        })
    }
}

impl OffsetsConfig {
    fn from_typed(typed: TypedValues<'_>) -> Result<Self, ConfigError> {
        let minutes = typed.long("offsets.retention.minutes")?;
        Ok(Self {
            commit_timeout: typed.millis("offsets.commit.timeout.ms")?,
            metadata_bytes_max: typed.bytes("offset.metadata.max.bytes")?,
            retention: millis_limit(minutes.saturating_mul(60_000)).unwrap_or(Duration::MAX),
            retention_check_interval: typed.millis("offsets.retention.check.interval.ms")?,
            topic_partitions: typed.int("offsets.topic.num.partitions")?,
            topic_replication_factor: typed.short("offsets.topic.replication.factor")?,
            topic_segment_bytes: typed.bytes("offsets.topic.segment.bytes")?,
        })
    }
}

impl TransactionsConfig {
    fn from_typed(typed: TypedValues<'_>) -> Result<Self, ConfigError> {
        Ok(Self {
            topic_partitions: typed.int("transaction.state.log.num.partitions")?,
            topic_replication_factor: typed.short("transaction.state.log.replication.factor")?,
            topic_segment_bytes: typed.bytes("transaction.state.log.segment.bytes")?,
            topic_min_isr: typed.int("transaction.state.log.min.isr")?,
            timeout_check_interval: typed
                .millis("transaction.abort.timed.out.transaction.cleanup.interval.ms")?,
            id_expiration: typed.millis("transactional.id.expiration.ms")?,
            expiration_check_interval: typed
                .millis("transaction.remove.expired.transaction.cleanup.interval.ms")?,
            timeout_max: typed.millis("transaction.max.timeout.ms")?,
            partition_verification: typed.boolean("transaction.partition.verification.enable")?,
            add_partitions_retry_max: typed.millis("add.partitions.to.txn.retry.backoff.max.ms")?,
            add_partitions_retry: typed.millis("add.partitions.to.txn.retry.backoff.ms")?,
        })
    }
}

/// As in Kafka, a negative rate is no limit. Nor is 0, with which the cleaner would never finish.
fn cleaner_rate(typed: TypedValues<'_>) -> Result<f64, ConfigError> {
    let rate = typed.double("log.cleaner.io.max.bytes.per.second")?;
    Ok(if rate > 0.0 { rate } else { f64::MAX })
}

#[cfg(test)]
mod tests;
