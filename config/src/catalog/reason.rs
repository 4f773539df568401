//! The reasons why some Kafka config keys have no effect in Ottla.
//!
//! Each reason has a message, and states whether ignoring the key affects security or data. The key tables
//! assign the reasons to keys.

use crate::key::Reason;

pub(super) const CERTIFICATE_CHANGES: Reason =
    Reason::security("a renewed certificate may always have another subject and other host names.")
        .satisfied_by(&["true"]);
pub(super) const CLEANER_BUFFERS: Reason = Reason::harmless("compaction sizes its own buffers.");
pub(super) const CLIENT_METRICS: Reason =
    Reason::harmless("client metrics (KIP-714) are not collected yet.");
pub(super) const COORDINATOR_BATCHING: Reason =
    Reason::harmless("coordinators batch by themselves and load with a bounded buffer.");
pub(super) const CORDON: Reason = Reason::data(
    "single log directories cannot be cordoned; only `*`, set on a running broker, keeps new partitions \
     away.",
);
pub(super) const REGEX_REFRESH: Reason = Reason::harmless(
    "topics are matched with a group's regular expressions as soon as they change.",
);
pub(crate) const JAVA_CLASSES: Reason = Reason::harmless("Ottla runs no Java classes.");
pub(super) const JAVA_SECURITY: Reason =
    Reason::security("Ottla runs no Java classes, so the checks of this class are not applied.");
pub(super) const JAVA_STORAGE: Reason =
    Reason::data("Ottla runs no Java classes and stores this state itself.");
pub(super) const JWT_VALIDATOR: Reason = JAVA_SECURITY.satisfied_by(&[
    "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator",
    "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
]);
pub(super) const KERBEROS: Reason = Reason::security("Kerberos is not served.");
pub(super) const LOGIN: Reason = Reason::security(
    "brokers authenticate to each other on the controller listener, with its own settings or `ottla.cluster.secret.file`.",
);
pub(super) const LOG_DIR_HANDLING: Reason =
    Reason::harmless("a log directory that fails is taken offline at once.");
pub(super) const METADATA_DIR: Reason =
    Reason::data("the metadata log is stored in the first directory of `log.dirs`.");
pub(super) const METADATA_LOG: Reason =
    Reason::harmless("the metadata log is small and managed by Ottla itself.");
pub(super) const METRICS: Reason =
    Reason::harmless("metrics are counters read over HTTP; there are no sample windows.");
pub(super) const MUTATION_WINDOWS: Reason =
    Reason::harmless("mutations of metadata are counted over the windows of quota.window.num.");
pub(super) const OFFSETS_CODEC: Reason = Reason::harmless("offsets are stored uncompressed.");
pub(super) const PEERS: Reason =
    Reason::harmless("brokers time and size what they say to each other by themselves.");
pub(super) const PREALLOCATE: Reason = Reason::harmless(
    "preallocated segments made no measurable difference, so files grow as they are written.",
);
pub(super) const PURGATORY: Reason =
    Reason::harmless("waiting requests are removed as soon as they are done.");
pub(super) const QUOTA_WINDOWS: Reason =
    Reason::harmless("throttles of replication need no sample windows.");
pub(super) const SERVER_CALLBACK: Reason = JAVA_SECURITY.satisfied_by(&[
    "",
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
]);
pub(super) const SHARE_ASSIGNOR: Reason = Reason::harmless("share groups have one assignor.");
pub(super) const SHARE_CODEC: Reason =
    Reason::harmless("the state of share groups is stored uncompressed.");
pub(super) const SHARE_SNAPSHOTS: Reason =
    Reason::harmless("the state of all partitions is written again before old records go.");
pub(super) const STARTUP: Reason = Reason::harmless(
    "listeners for clients accept once the broker is ready, which has no deadline.",
);
pub(super) const THREADS: Reason = Reason::harmless("the work is spread over all cores by itself.");
pub(super) const TIER_FOLLOWERS: Reason = Reason::harmless(
    "followers have no work with the second tier; who copies and who deletes has its own limit.",
);
pub(super) const TIER_INDEXES: Reason = Reason::harmless(
    "indexes are cached with what else is read of the store, up to `ottla.remote.cache.bytes`.",
);
pub(super) const TIER_METADATA: Reason =
    Reason::harmless("the replicas of a partition keep themselves what of it is in the store.");
pub(super) const TIER_METADATA_CLASS: Reason = JAVA_STORAGE.satisfied_by(&[
    "",
    "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager",
]);
pub(super) const TIER_PLUGIN: Reason = Reason::harmless(
    "object stores are built in: what Aiven's plugin is told below `rsm.config.` is taken where it says the same as `ottla.remote.store`.",
);
pub(super) const TIER_PLUGIN_CLASS: Reason = Reason::data(TIER_PLUGIN.text)
    .satisfied_by(&["", "io.aiven.kafka.tieredstorage.RemoteStorageManager"]);
pub(super) const TIER_PLUGIN_PREFIX: Reason =
    Reason::data("the settings of the tiered storage plugin are read only below `rsm.config.`.");
pub(super) const TLS: Reason = Reason::security("TLS is built in and has no such choice.");
pub(super) const TOPOLOGY_PLUGIN: Reason = Reason::harmless(
    "Ottla runs no Java classes; what it says of a topology is what members say when they join.",
);
pub(super) const TWO_PHASE_COMMIT: Reason =
    Reason::data("no client can take part in a two-phase commit of others yet (KIP-939).");
pub(super) const UNCLEAN_ELECTION: Reason = Reason::data(
    "a replica that may lack acknowledged records never leads by itself; a person may ask for it with `ottla partition elect --unclean`.",
);
pub(super) const UNSTABLE: Reason =
    Reason::harmless("there are no unstable versions to switch on.");
pub(super) const VOTERS: Reason =
    Reason::data("a node votes once it is added, with `ottla cluster quorum add`.");
pub(super) const WARMUP: Reason = Reason::harmless(
    "as in Kafka 4.4, tasks move at once; standby replicas are what keeps their state near.",
);
