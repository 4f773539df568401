//! The tasks whose failures are reported: their stable names, severities, grace periods and usual fixes.

use std::time::Duration;

/// Whether a failure makes the cluster unhealthy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Severity {
    /// Clients are affected, or records lack the protection that their topic asks for.
    Error,
    Warning,
}

const SEE_LOG: &str = "fix the cause, which the broker's log has too; the broker retries";
const CHECK_STORE: &str = "fix the object store, or the broker's access to it; the broker retries";
const CHECK_DISK: &str = "check the broker's disk and its free space; the broker retries";
const FIX_SECURITY: &str = "restore the files, or correct the dynamic configs: see \
    docs/running.md#if-a-config-locks-you-out";

/// Declares [`Task`] from one list, so that no task lacks a property.
macro_rules! tasks {
    ($(
        $task:ident = $name:literal,
        $severity:ident, $grace:literal, $action:literal, $advice:expr;
    )*) => {
        /// A kind of read, load or background work.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Task {
            $($task,)*
        }

        impl Task {
            pub const ALL: &[Self] = &[$(Self::$task,)*];

            /// The name in JSON and metric labels.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$task => $name,)* }
            }

            /// Whether its failure makes the cluster unhealthy.
            #[must_use]
            pub fn is_error(self) -> bool {
                Severity::Error == match self { $(Self::$task => Severity::$severity,)* }
            }

            /// How long its attempts must fail before they are reported. Zero for a task that is not retried,
            /// or whose every attempt includes retries.
            #[must_use]
            pub const fn grace(self) -> Duration {
                Duration::from_secs(match self { $(Self::$task => $grace,)* })
            }

            /// What it does, to follow "cannot".
            #[must_use]
            pub const fn action(self) -> &'static str {
                match self { $(Self::$task => $action,)* }
            }

            /// What to do, unless the failure has its own advice.
            #[must_use]
            pub const fn advice(self) -> &'static str {
                match self { $(Self::$task => $advice,)* }
            }
        }
    };
}

impl Task {
    /// For work that clients cause, a success does not show that the failures are over, and there may be no
    /// further attempt. Its failure ends when it has not recurred for this long.
    pub(super) const fn expiry(self) -> Option<Duration> {
        match self {
            Self::Accept | Self::ShareStateLost => Some(Duration::from_secs(10)),
            Self::LogRead | Self::CoordinatorTopic | Self::Witness => Some(Duration::from_secs(30)),
            Self::ShareStateLoad | Self::CatalogRead | Self::WalFallback => {
                Some(Duration::from_secs(60))
            }
            Self::RemoteCache => Some(Duration::from_secs(120)),
            Self::DroppedDeadLetters => Some(Duration::from_secs(600)),
            _ => None,
        }
    }
}

tasks! {
    Background = "background", Error, 0, "run a background task",
        "restart the broker, and report its log as a bug";
    MetadataLog = "metadata_log", Error, 30, "apply the metadata log", CHECK_DISK;
    MetadataSnapshot = "metadata_snapshot", Warning, 30, "shorten the metadata log",
        "fix the cause; the controller retries at the next change of the metadata";
    BrokerConfig = "broker_config", Warning, 0, "apply its dynamic settings",
        "correct them with `ottla config set`";
    TopicConfig = "topic_config", Warning, 0, "apply a topic's configs as they are set",
        "change the topic's config with `ottla topic set`, or the broker's default that it conflicts with";
    TopicLoad = "topic_load", Error, 0, "load a topic",
        "fix the cause, and restart the broker if this remains";
    // Health reports a partition without a leader as an error.
    ReplicaStart = "replica_start", Warning, 30, "start a replica", SEE_LOG;
    LogRead = "log_read", Error, 10, "read a log for its consumers",
        "fix the cause, such as the limit of open files; the consumers retry";
    CoordinatorTopic = "coordinator_topic", Error, 10, "create a coordinator's topic",
        "check the controller, the limits on partitions, and the broker's settings for this topic";
    CoordinatorLoad = "coordinator_load", Error, 0, "load a coordinator",
        "repair the partition, or move its leadership to another replica";
    LostState = "lost_state", Warning, 0, "find all earlier offsets and transactions",
        "check the groups with `ottla group lag`, and run `ottla txn hanging`";
    StateMemory = "state_memory", Error, 30, "accept new producers or groups",
        "raise ottla.memory.bytes, or free state: see docs/memory.md#when-memory-runs-short";
    HotPartition = "hot_partition", Warning, 0, "keep up with its leaders' load",
        "give those clients a quota, spread their load over more partitions, or let consumers fetch \
         from followers";
    Limit = "limit", Warning, 30, "grow much further", "see docs/limits.md";
    Memory = "memory", Warning, 60, "get enough memory",
        "raise ottla.memory.bytes, or move load to other brokers";
    StoreCheck = "store_check", Error, 0, "take writes",
        "see docs/disaster-recovery.md#tiered-topics-after-a-restore-of-the-disks; an unclean \
         election continues after the uploaded records";
    RestoreCheck = "restore_check", Error, 0, "take writes before it has read the object store",
        "fix the object store; or, if the broker's disks were not restored from a copy, run \
         `ottla config set --broker default ottla.remote.restore.check=false`";
    LostTail = "lost_tail", Error, 0, "serve a partition before it has read the object store",
        "fix the object store; or give up the uploaded records by switching the topic's tiered \
         storage off";
    LastUse = "last_use", Warning, 30, "record that its disks are in use", CHECK_DISK;
    DiskEpoch = "disk_epoch", Warning, 30, "save a disk's epoch", CHECK_DISK;
    Witness = "witness", Warning, 10, "reach the witness of its partitions",
        "check the controllers, and the space on their disks; the broker retries";
    RemoteCache = "remote_cache", Warning, 10, "cache reads from tiered storage", CHECK_DISK;
    RemoteRead = "remote_read", Error, 0, "read from tiered storage",
        "fix the object store and put missing or damaged objects back, or give up those records \
         with `ottla topic trim`";
    RemoteUpload = "remote_upload", Error, 30, "upload to tiered storage", CHECK_STORE;
    RemoteDeletion = "remote_deletion", Warning, 30, "delete from tiered storage", CHECK_STORE;
    TopicPurge = "topic_purge", Warning, 30, "delete the objects of a deleted topic", CHECK_STORE;
    MetadataBackup = "metadata_backup", Warning, 0, "write the metadata backup", CHECK_STORE;
    RestoreProbe = "restore_probe", Error, 10, "verify that its backup is restorable", CHECK_STORE;
    // A change of leader can fail an attempt or two.
    CompactedBackup = "compacted_backup", Warning, 2, "access the backup of records", CHECK_STORE;
    // A broker recognizes a write-once bucket after two heartbeats.
    BackupPruning = "backup_pruning", Warning, 100, "delete old versions of the backup",
        "let the broker list and delete objects in the store; it retries each minute";
    Retention = "retention", Warning, 30, "apply retention", CHECK_DISK;
    // The cleaner retries after a minute.
    Compaction = "compaction", Warning, 120, "compact a log",
        "fix the cause, and retry with `ottla topic compact`";
    ReplicaCheck = "replica_check", Warning, 0, "trust a replica's records",
        "run `ottla partition verify`, and see docs/upgrades.md#check-the-replicas-after-050";
    Scrub = "scrub", Warning, 0, "verify its replicas",
        "fix the cause, and retry with `ottla cluster scrub`";
    // Health reports the damage itself as an error.
    Repair = "repair", Warning, 30, "repair a replica", SEE_LOG;
    FileRemoval = "file_removal", Warning, 30, "remove deleted files", CHECK_DISK;
    RecoveryCheckpoint = "recovery_checkpoint", Warning, 30, "save its recovery points", CHECK_DISK;
    LogStartCheckpoint = "log_start_checkpoint", Warning, 30, "save its log start offsets", CHECK_DISK;
    Flush = "flush", Warning, 30, "flush its logs", CHECK_DISK;
    WalCheckpoint = "wal_checkpoint", Warning, 30, "checkpoint a write-ahead log", CHECK_DISK;
    WalFallback = "wal_fallback", Warning, 0, "always use a write-ahead log",
        "no record is at risk, but small appends are slow: use a faster disk, free space on it, or \
         move load to other disks";
    DiskProbe = "disk_probe", Warning, 30, "check its disks", SEE_LOG;
    ProducerExpiry = "producer_expiry", Warning, 30, "expire producers", SEE_LOG;
    TransactionCheck = "transaction_check", Warning, 30, "look for late transactions", SEE_LOG;
    TransactionMarkers = "transaction_markers", Warning, 30, "send transaction markers", SEE_LOG;
    ShareStatePruning = "share_state_pruning", Warning, 30, "prune the state of share groups", SEE_LOG;
    ShareState = "share_state", Warning, 30, "store a share group's acknowledgements",
        "check the partitions of __share_group_state; the broker retries";
    ShareStateLoad = "share_state_load", Warning, 0, "load the state of a share group",
        "check the partitions of __share_group_state; the consumers retry";
    // A member of a deleted group fetches until its next heartbeat.
    ShareStateLost = "share_state_lost", Error, 20, "find the progress of a share group",
        "stop the group's consumers, and set its offsets with `ottla group seek`";
    DeadLetters = "dead_letters", Warning, 30, "write dead letters",
        "check the group's dead letter topic; the broker retries";
    DroppedDeadLetters = "dropped_dead_letters", Warning, 0, "keep rejected records as dead letters",
        "create and enable the group's dead letter topic; the broker's log has the offsets";
    TableState = "table_state", Warning, 10, "save the state of Iceberg tables", CHECK_DISK;
    TableGaps = "table_gaps", Warning, 10, "record a deleted topic's gaps in its Iceberg table",
        "fix the object store, or the table's files in it; the broker retries for a week";
    CatalogRead = "catalog_read", Warning, 10, "read the store for the Iceberg catalog",
        "fix the store for tables, or the broker's access to it; the broker's log has the paths";
    SchemaLoad = "schema_load", Warning, 30, "read the schemas", SEE_LOG;
    AuditLog = "audit_log", Warning, 30, "write the audit log", SEE_LOG;
    SigningKeys = "signing_keys", Warning, 30, "update the keys that sign OAuth tokens",
        "check sasl.oauthbearer.jwks.endpoint.url; the broker keeps its previous keys";
    TlsReload = "tls_reload", Warning, 0, "reload its certificates",
        "correct the files before the broker restarts; until then it keeps the previous certificates";
    Certificate = "certificate", Warning, 0, "present a valid certificate",
        "replace the listener's key store; new connections fail until then";
    Keytab = "keytab", Warning, 0, "accept Kerberos logins",
        "fix the cause; the broker reads its keytab and krb5.conf again for every login";
    SaslSettings = "sasl_settings", Error, 0, "offer a SASL mechanism", FIX_SECURITY;
    Listener = "listener", Error, 0, "open a listener", FIX_SECURITY;
    Accept = "accept", Warning, 10, "accept connections",
        "close unused clients, or raise the limit; `ulimit -n` also limits max.connections";
    TokenExpiry = "token_expiry", Warning, 30, "remove expired delegation tokens", SEE_LOG;
    DirectoryAssignment = "directory_assignment", Warning, 30,
        "report its replicas' log directories", SEE_LOG;
    DirectoryMove = "directory_move", Warning, 30, "move a replica to another log directory",
        "fix the cause, or cancel the move by moving the replica to its current directory";
    FailedMove = "failed_move", Warning, 0, "finish a move to another log directory",
        "fix the cause and repeat the move, or cancel it by moving the replica to its current directory";
    Controller = "controller", Error, 30, "work as the active controller", SEE_LOG;
    Membership = "membership", Warning, 30, "keep its session with the controller", SEE_LOG;
    ReplicaSets = "replica_sets", Warning, 30, "change the replicas or the leader of a partition",
        "check the brokers of the other replicas; the leader retries";
    Balancing = "balancing", Warning, 30, "balance the cluster", SEE_LOG;
}
