//! The reasons why some Kafka config keys have no effect in Ottla.
//!
//! Each reason has a message, and states whether ignoring the key affects security or data. The key tables
//! assign the reasons to keys.

use crate::key::Reason;

pub(super) const CERTIFICATE_CHANGES: Reason = Reason::security(
    "a renewed certificate may always change its subject (DN) and host names (SANs).",
)
.satisfied_by(&["true"]);
pub(super) const CLEANER_BUFFERS: Reason = Reason::harmless("compaction sizes its own buffers.");
pub(super) const CLIENT_METRICS: Reason =
    Reason::harmless("client metrics (KIP-714) are not collected yet.");
pub(super) const COORDINATOR_BATCHING: Reason = Reason::harmless(
    "coordinators batch writes automatically and load their state with a bounded buffer.",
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
pub(super) const KERBEROS: Reason = Reason::harmless(
    "a broker checks tickets for the principal in its JAAS config, and never logs in to the KDC.",
);
pub(super) const POLICY_CLASS: Reason = Reason::security(
    "Ottla runs no Java classes, so the checks of this class are not applied; write them as rules \
     in `ottla.topic.policy`.",
);
pub(crate) const LOGIN: Reason = Reason::security(
    "brokers authenticate to each other on the controller listener, with its own settings or `ottla.cluster.secret.file`.",
);
pub(super) const LOG_DIR_HANDLING: Reason =
    Reason::harmless("a failed log directory is taken offline immediately.");
pub(super) const METADATA_DIR: Reason =
    Reason::data("the metadata log is stored in the first directory of `log.dirs`.");
pub(super) const METADATA_LOG: Reason =
    Reason::harmless("the metadata log is small and managed by Ottla itself.");
pub(super) const METRICS: Reason =
    Reason::harmless("metrics are counters read over HTTP; there are no sample windows.");
pub(super) const MUTATION_WINDOWS: Reason =
    Reason::harmless("controller mutation quotas use the sample windows of quota.window.num.");
pub(super) const OFFSETS_CODEC: Reason = Reason::harmless("offsets are stored uncompressed.");
pub(super) const PEERS: Reason =
    Reason::harmless("timeouts and message sizes between brokers are chosen automatically.");
pub(super) const PREALLOCATE: Reason = Reason::harmless(
    "preallocated segments made no measurable difference, so files grow as they are written.",
);
pub(super) const PURGATORY: Reason =
    Reason::harmless("delayed requests are removed as soon as they complete.");
pub(super) const QUOTA_WINDOWS: Reason =
    Reason::harmless("replication throttles do not use sample windows.");
pub(super) const SERVER_CALLBACK: Reason = JAVA_SECURITY.satisfied_by(&[
    "",
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
]);
pub(super) const SHARE_ASSIGNOR: Reason = Reason::harmless("share groups have one assignor.");
pub(super) const SHARE_CODEC: Reason =
    Reason::harmless("the state of share groups is stored uncompressed.");
pub(super) const SHARE_SNAPSHOTS: Reason =
    Reason::harmless("all share partitions are snapshotted before old state records are deleted.");
pub(super) const STARTUP: Reason = Reason::harmless(
    "client listeners accept connections once the broker is ready, and startup has no timeout.",
);
pub(super) const THREADS: Reason =
    Reason::harmless("work is spread over all CPU cores automatically.");
pub(super) const TIER_FOLLOWERS: Reason = Reason::harmless(
    "followers run no tiered storage tasks, and uploads and deletions have their own \
     concurrency limits.",
);
pub(super) const TIER_INDEXES: Reason = Reason::harmless(
    "remote indexes share the tiered storage read cache, which `ottla.remote.cache.bytes` limits.",
);
pub(super) const TIER_METADATA: Reason =
    Reason::harmless("each partition's replicas track its remote log metadata themselves.");
pub(super) const TIER_METADATA_CLASS: Reason = JAVA_STORAGE.satisfied_by(&[
    "",
    "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager",
]);
pub(super) const TIER_PLUGIN: Reason = Reason::harmless(
    "object store support is built in; the `rsm.config.` settings of Aiven's plugin are used if \
     they have an equivalent in `ottla.remote.store`.",
);
pub(super) const TIER_PLUGIN_CLASS: Reason = Reason::data(TIER_PLUGIN.text)
    .satisfied_by(&["", "io.aiven.kafka.tieredstorage.RemoteStorageManager"]);
pub(super) const TIER_PLUGIN_PREFIX: Reason =
    Reason::data("tiered storage plugin settings are read only with the prefix `rsm.config.`.");
pub(super) const TIER_READ_QUEUE: Reason = Reason::harmless(
    "tiered storage reads beyond `remote.log.reader.threads` wait, and are never rejected.",
);
pub(super) const TLS: Reason =
    Reason::security("the built-in TLS implementation does not have this option.");
pub(super) const TOPOLOGY_PLUGIN: Reason = Reason::harmless(
    "Ottla runs no Java classes; topology descriptions come from the members' join requests.",
);
pub(super) const TWO_PHASE_COMMIT: Reason =
    Reason::data("participation in an external two-phase commit (KIP-939) is not supported yet.");
pub(super) const UNCLEAN_ELECTION: Reason = Reason::data(
    "a replica that may lack acknowledged records is never elected automatically; an operator \
     can force an unclean election with `ottla partition elect --unclean`.",
);
pub(super) const UNSTABLE: Reason = Reason::harmless("there are no unstable versions to enable.");
pub(super) const VOTERS: Reason =
    Reason::data("a node becomes a voter only when it is added with `ottla cluster quorum add`.");
pub(super) const WARMUP: Reason = Reason::harmless(
    "as in Kafka 4.4, tasks move immediately without warmup; use standby replicas to keep their \
     state ready.",
);
