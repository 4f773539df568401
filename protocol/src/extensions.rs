//! The table of Ottla's extensions to Kafka's protocol: each one's API, marker, permission and route.
//!
//! `docs/reference/protocol-extensions.md` is generated from it. Payloads are encoded by their own types.
//! Invariants: no other module declares a wire tag or a special value, and a released one never changes.

use kafka_protocol::messages::ApiKey;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Extension {
    pub name: &'static str,
    pub api: ApiKey,
    pub marker: Marker,
    pub permission: Permission,
    pub route: Route,
    pub description: &'static str,
}

/// How a message shows that it uses an extension.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Marker {
    /// A tagged field of the request, and of the response to such a request. Kafka's own tags start at 0.
    Tag(i32),
    /// A tagged field of the response only.
    ResponseTag(i32),
    /// A ListOffsets timestamp of this value plus an offset.
    Timestamp(i64),
    /// The request arrives over a peer link.
    PeerLink,
}

/// What the sender needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Permission {
    /// Any client that may send the request.
    None,
    DescribeCluster,
    AlterCluster,
    DescribeGroup,
    ReadTopic,
    DeleteTopic,
    /// What the schema registry requires for the same request over HTTP.
    Registry,
    /// The sender is a broker that acts on its own behalf.
    Broker,
}

/// Which broker responds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Route {
    /// The broker that receives the request.
    Local,
    /// The active controller, to which the whole request is forwarded.
    Controller,
    /// The receiving broker authorizes the request, and its balancer or registry passes it on if necessary.
    Service,
}

impl Extension {
    /// # Panics
    /// The extension has no tag. In a constant, that is a compile error.
    #[must_use]
    pub const fn tag(&self) -> i32 {
        match self.marker {
            Marker::Tag(tag) | Marker::ResponseTag(tag) => tag,
            Marker::Timestamp(_) | Marker::PeerLink => panic!("the extension has no tag"),
        }
    }
}

/// The base of the timestamps of [`REFETCHES`].
pub const REFETCH_QUERY: i64 = i64::MIN;

macro_rules! extensions {
    ($($(#[doc = $doc:literal])+
       $name:ident: $api:ident, $marker:ident $(($value:expr))?,
       $permission:ident, $route:ident;)*) => {
        $($(#[doc = $doc])+
        pub const $name: Extension = Extension {
            name: stringify!($name),
            api: ApiKey::$api,
            marker: Marker::$marker $(($value))?,
            permission: Permission::$permission,
            route: Route::$route,
            description: concat!($($doc),+),
        };)*

        pub const ALL: &[Extension] = &[$($name),*];
    };
}

extensions! {
    /// A health report, a preview or a compaction's progress, as JSON.
    BALANCER_QUERY: DescribeCluster, Tag(0x6f62), DescribeCluster, Service;
    /// Any other admin request, such as a drain, a scrub or a compaction, as JSON.
    BALANCER_COMMAND: DescribeCluster, Tag(BALANCER_QUERY.tag()), AlterCluster, Service;
    /// The status of mirrors, as JSON.
    MIRROR_QUERY: DescribeCluster, Tag(0x6f6d), DescribeCluster, Service;
    /// Any other request about a mirror, as JSON.
    MIRROR_COMMAND: DescribeCluster, Tag(MIRROR_QUERY.tag()), AlterCluster, Service;
    /// A call between the controller and the leaders of mirror topics, as JSON.
    MIRROR_CALL: DescribeCluster, Tag(0x6f6e), Broker, Local;
    /// The status of the Iceberg tables whose topics the client may describe, as JSON. The request's field is
    /// empty, or one topic's name.
    TABLE_STATUS: DescribeCluster, Tag(0x6f69), DescribeCluster, Service;
    /// Removes a table from the built-in Iceberg catalog, as JSON.
    TABLE_DROP: DescribeCluster, Tag(0x6f6b), AlterCluster, Local;
    /// Starts erasing rows from a topic's Iceberg table, or polls the progress, as JSON.
    TABLE_ERASE: DescribeCluster, Tag(0x6f65), DeleteTopic, Service;
    /// A call between a table's coordinator and the leaders of its topic, as JSON.
    TABLE_CALL: DescribeCluster, Tag(0x6f6a), Broker, Local;
    /// The controller's question whether a change is safe on a broker, as JSON.
    BROKER_CHECK: DescribeCluster, Tag(0x6f76), Broker, Local;
    /// A REST call of the schema registry: an int32 length, a JSON header of that length, and the body.
    SCHEMA_REGISTRY: DescribeCluster, Tag(0x6f72), Registry, Service;
    /// The state of the broker's backup, as JSON. The request must set `IncludeClusterAuthorizedOperations`.
    BACKUP_STATUS: DescribeCluster, Tag(0x6f73), DescribeCluster, Local;
    /// As `BACKUP_STATUS`, after writing a backup up to the int64 metadata offset in the request's field.
    BACKUP_NOW: DescribeCluster, Tag(BACKUP_STATUS.tag()), AlterCluster, Local;
    /// The broker's client connections by application, as JSON, without the topics and groups that the client
    /// may not describe. The request's field has the filter.
    CLIENT_LIST: DescribeCluster, Tag(0x6f63), DescribeCluster, Local;
    /// The active controller's id as int32, if it is not a listed broker. `ControllerId` then names a broker.
    ACTIVE_CONTROLLER: Metadata, ResponseTag(10_140), None, Local;
    /// Of an internal topic that has grown, the number of first partitions that have its keys, as int32.
    KEY_PARTITIONS: Metadata, ResponseTag(10_177), None, Local;
    /// Starts a restore of the cluster or polls its progress, as JSON.
    RESTORE: UpdateFeatures, Tag(0x6f74), AlterCluster, Controller;
    /// Commits a restored group's offsets before its topics exist.
    RESTORE_OFFSETS: OffsetCommit, PeerLink, Broker, Local;
    /// Commits offsets that a mirror copied. The field has each topic's mirror generation, as int64.
    MIRROR_OFFSETS: OffsetCommit, Tag(10_120), Broker, Local;
    /// The sender's count of requests without a response, as int64, by which a leader refuses delayed ones.
    /// The response has the highest count that the leader has seen.
    MARKER_SENDER_EPOCH: WriteTxnMarkers, Tag(10_180), Broker, Local;
    /// Per tiered partition, on its leader, as int64: local start offset, first offset not uploaded, remote
    /// segments, remote bytes, bytes to upload.
    TIERED_STATUS: DescribeLogDirs, ResponseTag(10_000), DescribeCluster, Local;
    /// Per directory that is short of space, one byte: 1 for low, 2 for full.
    SPACE_LEVEL: DescribeLogDirs, ResponseTag(10_040), DescribeCluster, Local;
    /// Per stalled directory, one byte: 1 for slow, 2 for hanging.
    DIRECTORY_STALL: DescribeLogDirs, ResponseTag(10_100), DescribeCluster, Local;
    /// Per directory, the file system's reserved bytes, as int64.
    RESERVED_SPACE: DescribeLogDirs, Tag(10_101), DescribeCluster, Local;
    /// The listeners that cannot reload their certificates, separated by commas.
    FAILED_TLS_RELOADS: DescribeLogDirs, Tag(10_103), DescribeCluster, Local;
    /// Per offline directory, its error as text.
    DIRECTORY_FAILURE: DescribeLogDirs, Tag(10_104), DescribeCluster, Local;
    /// The broker's memory budget, the use of each pool, and the unaccounted rest, as JSON.
    MEMORY_USAGE: DescribeLogDirs, Tag(10_150), DescribeCluster, Local;
    /// One line `TOPIC PARTITION OFFSET` for each damaged unreplicated log.
    DAMAGED_LOGS: DescribeLogDirs, Tag(10_111), DescribeCluster, Local;
    /// `allow.everyone.if.no.acl.found` as one byte, then `super.users` as text.
    AUTHORIZER_SETTINGS: DescribeAcls, Tag(10_102), DescribeCluster, Local;
    /// An empty field beside `AUTHORIZER_SETTINGS`, if clients get the groups in their OAuth tokens.
    GROUP_PRINCIPALS: DescribeAcls, ResponseTag(10_160), DescribeCluster, Local;
    /// Imports the request's only upsertion: one byte for the mechanism, the stored key, and the server key.
    /// The upsertion names mechanism 0, so that a broker without this extension refuses it.
    SCRAM_IMPORT: AlterUserScramCredentials, Tag(10_130), AlterCluster, Controller;
    /// Per member, one byte: whether the rebalance waits for it.
    BLOCKS_REBALANCE: DescribeGroups, Tag(10_110), DescribeGroup, Local;
    /// Per partition, as int64: locked records, waiting records, highest delivery count, dead letters,
    /// pending dead letters. If records wait for a time: the next due time, and 1 if new records wait too.
    SHARE_DELIVERY_STATS: DescribeShareGroupOffsets, ResponseTag(10_000), DescribeGroup, Local;
    /// Per state batch, the Unix millisecond at which its retry backoff ends, as int64.
    SHARE_DUE_TIME: WriteShareGroupState, Tag(10_161), None, Local;
    /// Per state batch, its stored `SHARE_DUE_TIME`.
    SHARE_STORED_DUE_TIME: ReadShareGroupState, ResponseTag(SHARE_DUE_TIME.tag()), None, Local;
    /// A request that names partitions gets their `SHARE_DELIVERY_STATS` from the leader.
    SHARE_LEADER_STATS: DescribeShareGroupOffsets, PeerLink, Broker, Local;
    /// Per partition, the matches of a console search as JSON, instead of the records. The filter is in the
    /// envelope in which a broker forwards its viewer's request.
    SEARCH_RESULT: Fetch, ResponseTag(10_000), ReadTopic, Local;
    /// Where consumers keep restarting, from an offset on. The response has the position in `Offset`, the
    /// number of restarts in `Timestamp`, and the seconds observed in `LeaderEpoch`.
    REFETCHES: ListOffsets, Timestamp(REFETCH_QUERY), Broker, Local;
}
