//! The shape of every response by version, for the guard to walk.
//!
//! Owns: facts of Kafka's message definitions. Never: edited by hand; it is written by
//! `cargo xtask shapes`, and the hash is checked. Invariant: sorted by API key.
//! Hash of what follows: 93a08ebe91f0e7b8.

use super::shape::{A, B1, B2, B4, B8, B16, BYTES, M, S, STR};
use super::shape::{Request, Struct, f, n, r, s, t};

const PRODUCE_BATCH_INDEX_AND_ERROR_MESSAGE: Struct = s(64, &[f(8, M, B4), n(8, M, 8, M, STR)]);
const PRODUCE_LEADER_ID_AND_EPOCH: Struct = s(40, &[f(10, M, B4), f(10, M, B4)]);
const PRODUCE_PARTITION_PRODUCE_RESPONSE: Struct = s(160, &[
    f(0, M, B4), f(0, M, B2), f(0, M, B8), f(2, M, B8), f(5, M, B8),
    f(8, M, A(&S(&PRODUCE_BATCH_INDEX_AND_ERROR_MESSAGE))), n(8, M, 8, M, STR),
    t(0, 10, M, S(&PRODUCE_LEADER_ID_AND_EPOCH)),
]);
const PRODUCE_TOPIC_PRODUCE_RESPONSE: Struct = s(96, &[
    f(0, 12, STR), f(13, M, B16), f(0, M, A(&S(&PRODUCE_PARTITION_PRODUCE_RESPONSE))),
]);
const PRODUCE_NODE_ENDPOINT: Struct = s(104, &[
    f(10, M, B4), f(10, M, STR), f(10, M, B4), n(10, M, 10, M, STR),
]);
const PRODUCE: Struct = s(80, &[
    f(0, M, A(&S(&PRODUCE_TOPIC_PRODUCE_RESPONSE))), f(1, M, B4),
    t(0, 10, M, A(&S(&PRODUCE_NODE_ENDPOINT))),
]);
const FETCH_EPOCH_END_OFFSET: Struct = s(40, &[f(12, M, B4), f(12, M, B8)]);
const FETCH_LEADER_ID_AND_EPOCH: Struct = s(40, &[f(12, M, B4), f(12, M, B4)]);
const FETCH_SNAPSHOT_ID: Struct = s(40, &[f(0, M, B8), f(0, M, B4)]);
const FETCH_ABORTED_TRANSACTION: Struct = s(40, &[f(4, M, B8), f(4, M, B8)]);
const FETCH_PARTITION_DATA: Struct = s(248, &[
    f(0, M, B4), f(0, M, B2), f(0, M, B8), f(4, M, B8), f(5, M, B8),
    t(0, 12, M, S(&FETCH_EPOCH_END_OFFSET)), t(1, 12, M, S(&FETCH_LEADER_ID_AND_EPOCH)),
    t(2, 12, M, S(&FETCH_SNAPSHOT_ID)), n(4, M, 4, M, A(&S(&FETCH_ABORTED_TRANSACTION))),
    f(11, M, B4), n(0, M, 0, M, BYTES),
]);
const FETCH_FETCHABLE_TOPIC_RESPONSE: Struct = s(96, &[
    f(0, 12, STR), f(13, M, B16), f(0, M, A(&S(&FETCH_PARTITION_DATA))),
]);
const FETCH_NODE_ENDPOINT: Struct = s(104, &[
    f(16, M, B4), f(16, M, STR), f(16, M, B4), n(16, M, 16, M, STR),
]);
const FETCH: Struct = s(96, &[
    f(1, M, B4), f(7, M, B2), f(7, M, B4), f(0, M, A(&S(&FETCH_FETCHABLE_TOPIC_RESPONSE))),
    t(0, 16, M, A(&S(&FETCH_NODE_ENDPOINT))),
]);
const LIST_OFFSETS_LIST_OFFSETS_PARTITION_RESPONSE: Struct = s(64, &[
    f(0, M, B4), f(0, M, B2), f(1, M, B8), f(1, M, B8), f(4, M, B4),
]);
const LIST_OFFSETS_LIST_OFFSETS_TOPIC_RESPONSE: Struct = s(80, &[
    f(0, M, STR), f(0, M, A(&S(&LIST_OFFSETS_LIST_OFFSETS_PARTITION_RESPONSE))),
]);
const LIST_OFFSETS: Struct = s(56, &[
    f(2, M, B4), f(0, M, A(&S(&LIST_OFFSETS_LIST_OFFSETS_TOPIC_RESPONSE))),
]);
const METADATA_METADATA_RESPONSE_BROKER: Struct = s(104, &[
    f(0, M, B4), f(0, M, STR), f(0, M, B4), n(1, M, 1, M, STR),
]);
const METADATA_METADATA_RESPONSE_PARTITION: Struct = s(128, &[
    f(0, M, B2), f(0, M, B4), f(0, M, B4), f(7, M, B4), f(0, M, A(&B4)), f(0, M, A(&B4)),
    f(5, M, A(&B4)),
]);
const METADATA_METADATA_RESPONSE_TOPIC: Struct = s(120, &[
    f(0, M, B2), n(0, M, 12, M, STR), f(10, M, B16), f(1, M, B1),
    f(0, M, A(&S(&METADATA_METADATA_RESPONSE_PARTITION))), f(8, M, B4),
]);
const METADATA: Struct = s(136, &[
    f(3, M, B4), f(0, M, A(&S(&METADATA_METADATA_RESPONSE_BROKER))), n(2, M, 2, M, STR),
    f(1, M, B4), f(0, M, A(&S(&METADATA_METADATA_RESPONSE_TOPIC))), f(8, 10, B4), f(13, M, B2),
]);
const OFFSET_COMMIT_OFFSET_COMMIT_RESPONSE_PARTITION: Struct = s(40, &[f(0, M, B4), f(0, M, B2)]);
const OFFSET_COMMIT_OFFSET_COMMIT_RESPONSE_TOPIC: Struct = s(96, &[
    f(0, 9, STR), f(10, M, B16), f(0, M, A(&S(&OFFSET_COMMIT_OFFSET_COMMIT_RESPONSE_PARTITION))),
]);
const OFFSET_COMMIT: Struct = s(56, &[
    f(3, M, B4), f(0, M, A(&S(&OFFSET_COMMIT_OFFSET_COMMIT_RESPONSE_TOPIC))),
]);
const OFFSET_FETCH_OFFSET_FETCH_RESPONSE_PARTITION: Struct = s(88, &[
    f(0, 7, B4), f(0, 7, B8), f(5, 7, B4), n(0, 7, 0, 7, STR), f(0, 7, B2),
]);
const OFFSET_FETCH_OFFSET_FETCH_RESPONSE_TOPIC: Struct = s(80, &[
    f(0, 7, STR), f(0, 7, A(&S(&OFFSET_FETCH_OFFSET_FETCH_RESPONSE_PARTITION))),
]);
const OFFSET_FETCH_OFFSET_FETCH_RESPONSE_PARTITIONS: Struct = s(88, &[
    f(8, M, B4), f(8, M, B8), f(8, M, B4), n(8, M, 8, M, STR), f(8, M, B2),
]);
const OFFSET_FETCH_OFFSET_FETCH_RESPONSE_TOPICS: Struct = s(96, &[
    f(8, 9, STR), f(10, M, B16), f(8, M, A(&S(&OFFSET_FETCH_OFFSET_FETCH_RESPONSE_PARTITIONS))),
]);
const OFFSET_FETCH_OFFSET_FETCH_RESPONSE_GROUP: Struct = s(88, &[
    f(8, M, STR), f(8, M, A(&S(&OFFSET_FETCH_OFFSET_FETCH_RESPONSE_TOPICS))), f(8, M, B2),
]);
const OFFSET_FETCH: Struct = s(88, &[
    f(3, M, B4), f(0, 7, A(&S(&OFFSET_FETCH_OFFSET_FETCH_RESPONSE_TOPIC))), f(2, 7, B2),
    f(8, M, A(&S(&OFFSET_FETCH_OFFSET_FETCH_RESPONSE_GROUP))),
]);
const FIND_COORDINATOR_COORDINATOR: Struct = s(144, &[
    f(4, M, STR), f(4, M, B4), f(4, M, STR), f(4, M, B4), f(4, M, B2), n(4, M, 4, M, STR),
]);
const FIND_COORDINATOR: Struct = s(144, &[
    f(1, M, B4), f(0, 3, B2), n(1, 3, 1, 3, STR), f(0, 3, B4), f(0, 3, STR), f(0, 3, B4),
    f(4, M, A(&S(&FIND_COORDINATOR_COORDINATOR))),
]);
const JOIN_GROUP_JOIN_GROUP_RESPONSE_MEMBER: Struct = s(120, &[
    f(0, M, STR), n(5, M, 5, M, STR), f(0, M, BYTES),
]);
const JOIN_GROUP: Struct = s(208, &[
    f(2, M, B4), f(0, M, B2), f(0, M, B4), n(7, M, 7, M, STR), n(0, M, 7, M, STR), f(0, M, STR),
    f(9, M, B1), f(0, M, STR), f(0, M, A(&S(&JOIN_GROUP_JOIN_GROUP_RESPONSE_MEMBER))),
]);
const HEARTBEAT: Struct = s(40, &[f(1, M, B4), f(0, M, B2)]);
const LEAVE_GROUP_MEMBER_RESPONSE: Struct = s(96, &[f(3, M, STR), n(3, M, 3, M, STR), f(3, M, B2)]);
const LEAVE_GROUP: Struct = s(64, &[
    f(1, M, B4), f(0, M, B2), f(3, M, A(&S(&LEAVE_GROUP_MEMBER_RESPONSE))),
]);
const SYNC_GROUP: Struct = s(136, &[
    f(1, M, B4), f(0, M, B2), n(5, M, 5, M, STR), n(5, M, 5, M, STR), f(0, M, BYTES),
]);
const DESCRIBE_GROUPS_DESCRIBED_GROUP_MEMBER: Struct = s(216, &[
    f(0, M, STR), n(4, M, 4, M, STR), f(0, M, STR), f(0, M, STR), f(0, M, BYTES), f(0, M, BYTES),
]);
const DESCRIBE_GROUPS_DESCRIBED_GROUP: Struct = s(224, &[
    f(0, M, B2), n(6, M, 6, M, STR), f(0, M, STR), f(0, M, STR), f(0, M, STR), f(0, M, STR),
    f(0, M, A(&S(&DESCRIBE_GROUPS_DESCRIBED_GROUP_MEMBER))), f(3, M, B4),
]);
const DESCRIBE_GROUPS: Struct = s(56, &[
    f(1, M, B4), f(0, M, A(&S(&DESCRIBE_GROUPS_DESCRIBED_GROUP))),
]);
const LIST_GROUPS_LISTED_GROUP: Struct = s(152, &[
    f(0, M, STR), f(0, M, STR), f(4, M, STR), f(5, M, STR),
]);
const LIST_GROUPS: Struct = s(64, &[
    f(1, M, B4), f(0, M, B2), f(0, M, A(&S(&LIST_GROUPS_LISTED_GROUP))),
]);
const SASL_HANDSHAKE: Struct = s(56, &[f(0, M, B2), f(0, M, A(&STR))]);
const API_VERSIONS_API_VERSION: Struct = s(48, &[f(0, M, B2), f(0, M, B2), f(0, M, B2)]);
const API_VERSIONS_SUPPORTED_FEATURE_KEY: Struct = s(72, &[f(3, M, STR), f(3, M, B2), f(3, M, B2)]);
const API_VERSIONS_FINALIZED_FEATURE_KEY: Struct = s(72, &[f(3, M, STR), f(3, M, B2), f(3, M, B2)]);
const API_VERSIONS: Struct = s(128, &[
    f(0, M, B2), f(0, M, A(&S(&API_VERSIONS_API_VERSION))), f(1, M, B4),
    t(0, 3, M, A(&S(&API_VERSIONS_SUPPORTED_FEATURE_KEY))), t(1, 3, M, B8),
    t(2, 3, M, A(&S(&API_VERSIONS_FINALIZED_FEATURE_KEY))), t(3, 3, M, B1),
]);
const CREATE_TOPICS_CREATABLE_TOPIC_CONFIGS: Struct = s(112, &[
    f(5, M, STR), n(5, M, 5, M, STR), f(5, M, B1), f(5, M, B1), f(5, M, B1),
]);
const CREATE_TOPICS_CREATABLE_TOPIC_RESULT: Struct = s(160, &[
    f(0, M, STR), f(7, M, B16), f(0, M, B2), n(1, M, 0, M, STR), t(0, 5, M, B2), f(5, M, B4),
    f(5, M, B2), n(5, M, 5, M, A(&S(&CREATE_TOPICS_CREATABLE_TOPIC_CONFIGS))),
]);
const CREATE_TOPICS: Struct = s(56, &[
    f(2, M, B4), f(0, M, A(&S(&CREATE_TOPICS_CREATABLE_TOPIC_RESULT))),
]);
const DELETE_TOPICS_DELETABLE_TOPIC_RESULT: Struct = s(112, &[
    n(0, M, 6, M, STR), f(6, M, B16), f(0, M, B2), n(5, M, 5, M, STR),
]);
const DELETE_TOPICS: Struct = s(56, &[
    f(1, M, B4), f(0, M, A(&S(&DELETE_TOPICS_DELETABLE_TOPIC_RESULT))),
]);
const DELETE_RECORDS_DELETE_RECORDS_PARTITION_RESULT: Struct = s(48, &[
    f(0, M, B4), f(0, M, B8), f(0, M, B2),
]);
const DELETE_RECORDS_DELETE_RECORDS_TOPIC_RESULT: Struct = s(80, &[
    f(0, M, STR), f(0, M, A(&S(&DELETE_RECORDS_DELETE_RECORDS_PARTITION_RESULT))),
]);
const DELETE_RECORDS: Struct = s(56, &[
    f(0, M, B4), f(0, M, A(&S(&DELETE_RECORDS_DELETE_RECORDS_TOPIC_RESULT))),
]);
const INIT_PRODUCER_ID: Struct = s(72, &[
    f(0, M, B4), f(0, M, B2), f(0, M, B8), f(0, M, B2), f(6, M, B8), f(6, M, B2),
]);
const OFFSET_FOR_LEADER_EPOCH_EPOCH_END_OFFSET: Struct = s(56, &[
    f(0, M, B2), f(0, M, B4), f(1, M, B4), f(0, M, B8),
]);
const OFFSET_FOR_LEADER_EPOCH_OFFSET_FOR_LEADER_TOPIC_RESULT: Struct = s(80, &[
    f(0, M, STR), f(0, M, A(&S(&OFFSET_FOR_LEADER_EPOCH_EPOCH_END_OFFSET))),
]);
const OFFSET_FOR_LEADER_EPOCH: Struct = s(56, &[
    f(2, M, B4), f(0, M, A(&S(&OFFSET_FOR_LEADER_EPOCH_OFFSET_FOR_LEADER_TOPIC_RESULT))),
]);
const ADD_PARTITIONS_TO_TXN_ADD_PARTITIONS_TO_TXN_PARTITION_RESULT: Struct = s(40, &[
    f(0, M, B4), f(0, M, B2),
]);
const ADD_PARTITIONS_TO_TXN_ADD_PARTITIONS_TO_TXN_TOPIC_RESULT: Struct = s(80, &[
    f(0, M, STR), f(0, M, A(&S(&ADD_PARTITIONS_TO_TXN_ADD_PARTITIONS_TO_TXN_PARTITION_RESULT))),
]);
const ADD_PARTITIONS_TO_TXN_ADD_PARTITIONS_TO_TXN_RESULT: Struct = s(80, &[
    f(4, M, STR), f(4, M, A(&S(&ADD_PARTITIONS_TO_TXN_ADD_PARTITIONS_TO_TXN_TOPIC_RESULT))),
]);
const ADD_PARTITIONS_TO_TXN: Struct = s(88, &[
    f(0, M, B4), f(4, M, B2), f(4, M, A(&S(&ADD_PARTITIONS_TO_TXN_ADD_PARTITIONS_TO_TXN_RESULT))),
    f(0, 3, A(&S(&ADD_PARTITIONS_TO_TXN_ADD_PARTITIONS_TO_TXN_TOPIC_RESULT))),
]);
const ADD_OFFSETS_TO_TXN: Struct = s(40, &[f(0, M, B4), f(0, M, B2)]);
const END_TXN: Struct = s(56, &[f(0, M, B4), f(0, M, B2), f(5, M, B8), f(5, M, B2)]);
const WRITE_TXN_MARKERS_WRITABLE_TXN_MARKER_PARTITION_RESULT: Struct = s(40, &[
    f(0, M, B4), f(0, M, B2),
]);
const WRITE_TXN_MARKERS_WRITABLE_TXN_MARKER_TOPIC_RESULT: Struct = s(80, &[
    f(0, M, STR), f(0, M, A(&S(&WRITE_TXN_MARKERS_WRITABLE_TXN_MARKER_PARTITION_RESULT))),
]);
const WRITE_TXN_MARKERS_WRITABLE_TXN_MARKER_RESULT: Struct = s(56, &[
    f(0, M, B8), f(0, M, A(&S(&WRITE_TXN_MARKERS_WRITABLE_TXN_MARKER_TOPIC_RESULT))),
]);
const WRITE_TXN_MARKERS: Struct = s(48, &[
    f(0, M, A(&S(&WRITE_TXN_MARKERS_WRITABLE_TXN_MARKER_RESULT))),
]);
const TXN_OFFSET_COMMIT_TXN_OFFSET_COMMIT_RESPONSE_PARTITION: Struct = s(40, &[
    f(0, M, B4), f(0, M, B2),
]);
const TXN_OFFSET_COMMIT_TXN_OFFSET_COMMIT_RESPONSE_TOPIC: Struct = s(96, &[
    f(0, 5, STR), f(6, M, B16),
    f(0, M, A(&S(&TXN_OFFSET_COMMIT_TXN_OFFSET_COMMIT_RESPONSE_PARTITION))),
]);
const TXN_OFFSET_COMMIT: Struct = s(56, &[
    f(0, M, B4), f(0, M, A(&S(&TXN_OFFSET_COMMIT_TXN_OFFSET_COMMIT_RESPONSE_TOPIC))),
]);
const DESCRIBE_ACLS_ACL_DESCRIPTION: Struct = s(104, &[
    f(0, M, STR), f(0, M, STR), f(0, M, B1), f(0, M, B1),
]);
const DESCRIBE_ACLS_DESCRIBE_ACLS_RESOURCE: Struct = s(96, &[
    f(0, M, B1), f(0, M, STR), f(1, M, B1), f(0, M, A(&S(&DESCRIBE_ACLS_ACL_DESCRIPTION))),
]);
const DESCRIBE_ACLS: Struct = s(96, &[
    f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR),
    f(0, M, A(&S(&DESCRIBE_ACLS_DESCRIBE_ACLS_RESOURCE))),
]);
const CREATE_ACLS_ACL_CREATION_RESULT: Struct = s(64, &[f(0, M, B2), n(0, M, 0, M, STR)]);
const CREATE_ACLS: Struct = s(56, &[f(0, M, B4), f(0, M, A(&S(&CREATE_ACLS_ACL_CREATION_RESULT)))]);
const DELETE_ACLS_DELETE_ACLS_MATCHING_ACL: Struct = s(192, &[
    f(0, M, B2), n(0, M, 0, M, STR), f(0, M, B1), f(0, M, STR), f(1, M, B1), f(0, M, STR),
    f(0, M, STR), f(0, M, B1), f(0, M, B1),
]);
const DELETE_ACLS_DELETE_ACLS_FILTER_RESULT: Struct = s(88, &[
    f(0, M, B2), n(0, M, 0, M, STR), f(0, M, A(&S(&DELETE_ACLS_DELETE_ACLS_MATCHING_ACL))),
]);
const DELETE_ACLS: Struct = s(56, &[
    f(0, M, B4), f(0, M, A(&S(&DELETE_ACLS_DELETE_ACLS_FILTER_RESULT))),
]);
const DESCRIBE_CONFIGS_DESCRIBE_CONFIGS_SYNONYM: Struct = s(96, &[
    f(1, M, STR), n(1, M, 0, M, STR), f(1, M, B1),
]);
const DESCRIBE_CONFIGS_DESCRIBE_CONFIGS_RESOURCE_RESULT: Struct = s(176, &[
    f(0, M, STR), n(0, M, 0, M, STR), f(0, M, B1), f(1, M, B1), f(0, M, B1),
    f(1, M, A(&S(&DESCRIBE_CONFIGS_DESCRIBE_CONFIGS_SYNONYM))), f(3, M, B1), n(3, M, 0, M, STR),
]);
const DESCRIBE_CONFIGS_DESCRIBE_CONFIGS_RESULT: Struct = s(128, &[
    f(0, M, B2), n(0, M, 0, M, STR), f(0, M, B1), f(0, M, STR),
    f(0, M, A(&S(&DESCRIBE_CONFIGS_DESCRIBE_CONFIGS_RESOURCE_RESULT))),
]);
const DESCRIBE_CONFIGS: Struct = s(56, &[
    f(0, M, B4), f(0, M, A(&S(&DESCRIBE_CONFIGS_DESCRIBE_CONFIGS_RESULT))),
]);
const ALTER_CONFIGS_ALTER_CONFIGS_RESOURCE_RESPONSE: Struct = s(104, &[
    f(0, M, B2), n(0, M, 0, M, STR), f(0, M, B1), f(0, M, STR),
]);
const ALTER_CONFIGS: Struct = s(56, &[
    f(0, M, B4), f(0, M, A(&S(&ALTER_CONFIGS_ALTER_CONFIGS_RESOURCE_RESPONSE))),
]);
const ALTER_REPLICA_LOG_DIRS_ALTER_REPLICA_LOG_DIR_PARTITION_RESULT: Struct = s(40, &[
    f(0, M, B4), f(0, M, B2),
]);
const ALTER_REPLICA_LOG_DIRS_ALTER_REPLICA_LOG_DIR_TOPIC_RESULT: Struct = s(80, &[
    f(0, M, STR), f(0, M, A(&S(&ALTER_REPLICA_LOG_DIRS_ALTER_REPLICA_LOG_DIR_PARTITION_RESULT))),
]);
const ALTER_REPLICA_LOG_DIRS: Struct = s(56, &[
    f(0, M, B4), f(0, M, A(&S(&ALTER_REPLICA_LOG_DIRS_ALTER_REPLICA_LOG_DIR_TOPIC_RESULT))),
]);
const DESCRIBE_LOG_DIRS_DESCRIBE_LOG_DIRS_PARTITION: Struct = s(56, &[
    f(0, M, B4), f(0, M, B8), f(0, M, B8), f(0, M, B1),
]);
const DESCRIBE_LOG_DIRS_DESCRIBE_LOG_DIRS_TOPIC: Struct = s(80, &[
    f(0, M, STR), f(0, M, A(&S(&DESCRIBE_LOG_DIRS_DESCRIBE_LOG_DIRS_PARTITION))),
]);
const DESCRIBE_LOG_DIRS_DESCRIBE_LOG_DIRS_RESULT: Struct = s(112, &[
    f(0, M, B2), f(0, M, STR), f(0, M, A(&S(&DESCRIBE_LOG_DIRS_DESCRIBE_LOG_DIRS_TOPIC))),
    f(4, M, B8), f(4, M, B8), f(5, M, B1),
]);
const DESCRIBE_LOG_DIRS: Struct = s(64, &[
    f(0, M, B4), f(3, M, B2), f(0, M, A(&S(&DESCRIBE_LOG_DIRS_DESCRIBE_LOG_DIRS_RESULT))),
]);
const SASL_AUTHENTICATE: Struct = s(104, &[
    f(0, M, B2), n(0, M, 0, M, STR), f(0, M, BYTES), f(1, M, B8),
]);
const CREATE_PARTITIONS_CREATE_PARTITIONS_TOPIC_RESULT: Struct = s(96, &[
    f(0, M, STR), f(0, M, B2), n(0, M, 0, M, STR),
]);
const CREATE_PARTITIONS: Struct = s(56, &[
    f(0, M, B4), f(0, M, A(&S(&CREATE_PARTITIONS_CREATE_PARTITIONS_TOPIC_RESULT))),
]);
const CREATE_DELEGATION_TOKEN: Struct = s(256, &[
    f(0, M, B2), f(0, M, STR), f(0, M, STR), f(3, M, STR), f(3, M, STR), f(0, M, B8), f(0, M, B8),
    f(0, M, B8), f(0, M, STR), f(0, M, BYTES), f(0, M, B4),
]);
const RENEW_DELEGATION_TOKEN: Struct = s(48, &[f(0, M, B2), f(0, M, B8), f(0, M, B4)]);
const EXPIRE_DELEGATION_TOKEN: Struct = s(48, &[f(0, M, B2), f(0, M, B8), f(0, M, B4)]);
const DESCRIBE_DELEGATION_TOKEN_DESCRIBED_DELEGATION_TOKEN_RENEWER: Struct = s(88, &[
    f(0, M, STR), f(0, M, STR),
]);
const DESCRIBE_DELEGATION_TOKEN_DESCRIBED_DELEGATION_TOKEN: Struct = s(264, &[
    f(0, M, STR), f(0, M, STR), f(3, M, STR), f(3, M, STR), f(0, M, B8), f(0, M, B8), f(0, M, B8),
    f(0, M, STR), f(0, M, BYTES),
    f(0, M, A(&S(&DESCRIBE_DELEGATION_TOKEN_DESCRIBED_DELEGATION_TOKEN_RENEWER))),
]);
const DESCRIBE_DELEGATION_TOKEN: Struct = s(64, &[
    f(0, M, B2), f(0, M, A(&S(&DESCRIBE_DELEGATION_TOKEN_DESCRIBED_DELEGATION_TOKEN))), f(0, M, B4),
]);
const DELETE_GROUPS_DELETABLE_GROUP_RESULT: Struct = s(96, &[
    f(0, M, STR), f(0, M, B2), n(3, M, 3, M, STR),
]);
const DELETE_GROUPS: Struct = s(56, &[
    f(0, M, B4), f(0, M, A(&S(&DELETE_GROUPS_DELETABLE_GROUP_RESULT))),
]);
const ELECT_LEADERS_PARTITION_RESULT: Struct = s(72, &[
    f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR),
]);
const ELECT_LEADERS_REPLICA_ELECTION_RESULT: Struct = s(80, &[
    f(0, M, STR), f(0, M, A(&S(&ELECT_LEADERS_PARTITION_RESULT))),
]);
const ELECT_LEADERS: Struct = s(64, &[
    f(0, M, B4), f(1, M, B2), f(0, M, A(&S(&ELECT_LEADERS_REPLICA_ELECTION_RESULT))),
]);
const INCREMENTAL_ALTER_CONFIGS_ALTER_CONFIGS_RESOURCE_RESPONSE: Struct = s(104, &[
    f(0, M, B2), n(0, M, 0, M, STR), f(0, M, B1), f(0, M, STR),
]);
const INCREMENTAL_ALTER_CONFIGS: Struct = s(56, &[
    f(0, M, B4), f(0, M, A(&S(&INCREMENTAL_ALTER_CONFIGS_ALTER_CONFIGS_RESOURCE_RESPONSE))),
]);
const ALTER_PARTITION_REASSIGNMENTS_REASSIGNABLE_PARTITION_RESPONSE: Struct = s(72, &[
    f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR),
]);
const ALTER_PARTITION_REASSIGNMENTS_REASSIGNABLE_TOPIC_RESPONSE: Struct = s(80, &[
    f(0, M, STR), f(0, M, A(&S(&ALTER_PARTITION_REASSIGNMENTS_REASSIGNABLE_PARTITION_RESPONSE))),
]);
const ALTER_PARTITION_REASSIGNMENTS: Struct = s(104, &[
    f(0, M, B4), f(1, M, B1), f(0, M, B2), n(0, M, 0, M, STR),
    f(0, M, A(&S(&ALTER_PARTITION_REASSIGNMENTS_REASSIGNABLE_TOPIC_RESPONSE))),
]);
const LIST_PARTITION_REASSIGNMENTS_ONGOING_PARTITION_REASSIGNMENT: Struct = s(104, &[
    f(0, M, B4), f(0, M, A(&B4)), f(0, M, A(&B4)), f(0, M, A(&B4)),
]);
const LIST_PARTITION_REASSIGNMENTS_ONGOING_TOPIC_REASSIGNMENT: Struct = s(80, &[
    f(0, M, STR), f(0, M, A(&S(&LIST_PARTITION_REASSIGNMENTS_ONGOING_PARTITION_REASSIGNMENT))),
]);
const LIST_PARTITION_REASSIGNMENTS: Struct = s(96, &[
    f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR),
    f(0, M, A(&S(&LIST_PARTITION_REASSIGNMENTS_ONGOING_TOPIC_REASSIGNMENT))),
]);
const OFFSET_DELETE_OFFSET_DELETE_RESPONSE_PARTITION: Struct = s(40, &[f(0, M, B4), f(0, M, B2)]);
const OFFSET_DELETE_OFFSET_DELETE_RESPONSE_TOPIC: Struct = s(80, &[
    f(0, M, STR), f(0, M, A(&S(&OFFSET_DELETE_OFFSET_DELETE_RESPONSE_PARTITION))),
]);
const OFFSET_DELETE: Struct = s(64, &[
    f(0, M, B2), f(0, M, B4), f(0, M, A(&S(&OFFSET_DELETE_OFFSET_DELETE_RESPONSE_TOPIC))),
]);
const DESCRIBE_CLIENT_QUOTAS_ENTITY_DATA: Struct = s(88, &[f(0, M, STR), n(0, M, 0, M, STR)]);
const DESCRIBE_CLIENT_QUOTAS_VALUE_DATA: Struct = s(64, &[f(0, M, STR), f(0, M, B8)]);
const DESCRIBE_CLIENT_QUOTAS_ENTRY_DATA: Struct = s(72, &[
    f(0, M, A(&S(&DESCRIBE_CLIENT_QUOTAS_ENTITY_DATA))),
    f(0, M, A(&S(&DESCRIBE_CLIENT_QUOTAS_VALUE_DATA))),
]);
const DESCRIBE_CLIENT_QUOTAS: Struct = s(96, &[
    f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR),
    n(0, M, 0, M, A(&S(&DESCRIBE_CLIENT_QUOTAS_ENTRY_DATA))),
]);
const ALTER_CLIENT_QUOTAS_ENTITY_DATA: Struct = s(88, &[f(0, M, STR), n(0, M, 0, M, STR)]);
const ALTER_CLIENT_QUOTAS_ENTRY_DATA: Struct = s(88, &[
    f(0, M, B2), n(0, M, 0, M, STR), f(0, M, A(&S(&ALTER_CLIENT_QUOTAS_ENTITY_DATA))),
]);
const ALTER_CLIENT_QUOTAS: Struct = s(56, &[
    f(0, M, B4), f(0, M, A(&S(&ALTER_CLIENT_QUOTAS_ENTRY_DATA))),
]);
const DESCRIBE_USER_SCRAM_CREDENTIALS_CREDENTIAL_INFO: Struct = s(40, &[f(0, M, B1), f(0, M, B4)]);
const DESCRIBE_USER_SCRAM_CREDENTIALS_DESCRIBE_USER_SCRAM_CREDENTIALS_RESULT: Struct = s(120, &[
    f(0, M, STR), f(0, M, B2), n(0, M, 0, M, STR),
    f(0, M, A(&S(&DESCRIBE_USER_SCRAM_CREDENTIALS_CREDENTIAL_INFO))),
]);
const DESCRIBE_USER_SCRAM_CREDENTIALS: Struct = s(96, &[
    f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR),
    f(0, M, A(&S(&DESCRIBE_USER_SCRAM_CREDENTIALS_DESCRIBE_USER_SCRAM_CREDENTIALS_RESULT))),
]);
const ALTER_USER_SCRAM_CREDENTIALS_ALTER_USER_SCRAM_CREDENTIALS_RESULT: Struct = s(96, &[
    f(0, M, STR), f(0, M, B2), n(0, M, 0, M, STR),
]);
const ALTER_USER_SCRAM_CREDENTIALS: Struct = s(56, &[
    f(0, M, B4), f(0, M, A(&S(&ALTER_USER_SCRAM_CREDENTIALS_ALTER_USER_SCRAM_CREDENTIALS_RESULT))),
]);
const DESCRIBE_QUORUM_REPLICA_STATE: Struct = s(72, &[
    f(0, M, B4), f(2, M, B16), f(0, M, B8), f(1, M, B8), f(1, M, B8),
]);
const DESCRIBE_QUORUM_PARTITION_DATA: Struct = s(144, &[
    f(0, M, B4), f(0, M, B2), n(2, M, 2, M, STR), f(0, M, B4), f(0, M, B4), f(0, M, B8),
    f(0, M, A(&S(&DESCRIBE_QUORUM_REPLICA_STATE))), f(0, M, A(&S(&DESCRIBE_QUORUM_REPLICA_STATE))),
]);
const DESCRIBE_QUORUM_TOPIC_DATA: Struct = s(80, &[
    f(0, M, STR), f(0, M, A(&S(&DESCRIBE_QUORUM_PARTITION_DATA))),
]);
const DESCRIBE_QUORUM_LISTENER: Struct = s(96, &[f(2, M, STR), f(2, M, STR), f(2, M, B2)]);
const DESCRIBE_QUORUM_NODE: Struct = s(56, &[
    f(2, M, B4), f(2, M, A(&S(&DESCRIBE_QUORUM_LISTENER))),
]);
const DESCRIBE_QUORUM: Struct = s(112, &[
    f(0, M, B2), n(2, M, 2, M, STR), f(0, M, A(&S(&DESCRIBE_QUORUM_TOPIC_DATA))),
    f(2, M, A(&S(&DESCRIBE_QUORUM_NODE))),
]);
const UPDATE_FEATURES_UPDATABLE_FEATURE_RESULT: Struct = s(96, &[
    f(0, M, STR), f(0, M, B2), n(0, M, 0, M, STR),
]);
const UPDATE_FEATURES: Struct = s(96, &[
    f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR),
    f(0, 1, A(&S(&UPDATE_FEATURES_UPDATABLE_FEATURE_RESULT))),
]);
const DESCRIBE_CLUSTER_DESCRIBE_CLUSTER_BROKER: Struct = s(112, &[
    f(0, M, B4), f(0, M, STR), f(0, M, B4), n(0, M, 0, M, STR), f(2, M, B1),
]);
const DESCRIBE_CLUSTER: Struct = s(152, &[
    f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR), f(1, M, B1), f(0, M, STR), f(0, M, B4),
    f(0, M, A(&S(&DESCRIBE_CLUSTER_DESCRIBE_CLUSTER_BROKER))), f(0, M, B4),
]);
const DESCRIBE_PRODUCERS_PRODUCER_STATE: Struct = s(72, &[
    f(0, M, B8), f(0, M, B4), f(0, M, B4), f(0, M, B8), f(0, M, B4), f(0, M, B8),
]);
const DESCRIBE_PRODUCERS_PARTITION_RESPONSE: Struct = s(96, &[
    f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR),
    f(0, M, A(&S(&DESCRIBE_PRODUCERS_PRODUCER_STATE))),
]);
const DESCRIBE_PRODUCERS_TOPIC_RESPONSE: Struct = s(80, &[
    f(0, M, STR), f(0, M, A(&S(&DESCRIBE_PRODUCERS_PARTITION_RESPONSE))),
]);
const DESCRIBE_PRODUCERS: Struct = s(56, &[
    f(0, M, B4), f(0, M, A(&S(&DESCRIBE_PRODUCERS_TOPIC_RESPONSE))),
]);
const UNREGISTER_BROKER: Struct = s(72, &[f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR)]);
const DESCRIBE_TRANSACTIONS_TOPIC_DATA: Struct = s(80, &[f(0, M, STR), f(0, M, A(&B4))]);
const DESCRIBE_TRANSACTIONS_TRANSACTION_STATE: Struct = s(152, &[
    f(0, M, B2), f(0, M, STR), f(0, M, STR), f(0, M, B4), f(0, M, B8), f(0, M, B8), f(0, M, B2),
    f(0, M, A(&S(&DESCRIBE_TRANSACTIONS_TOPIC_DATA))),
]);
const DESCRIBE_TRANSACTIONS: Struct = s(56, &[
    f(0, M, B4), f(0, M, A(&S(&DESCRIBE_TRANSACTIONS_TRANSACTION_STATE))),
]);
const LIST_TRANSACTIONS_TRANSACTION_STATE: Struct = s(96, &[
    f(0, M, STR), f(0, M, B8), f(0, M, STR),
]);
const LIST_TRANSACTIONS: Struct = s(88, &[
    f(0, M, B4), f(0, M, B2), f(0, M, A(&STR)),
    f(0, M, A(&S(&LIST_TRANSACTIONS_TRANSACTION_STATE))),
]);
const CONSUMER_GROUP_HEARTBEAT_TOPIC_PARTITIONS: Struct = s(64, &[f(0, M, B16), f(0, M, A(&B4))]);
const CONSUMER_GROUP_HEARTBEAT_ASSIGNMENT: Struct = s(48, &[
    f(0, M, A(&S(&CONSUMER_GROUP_HEARTBEAT_TOPIC_PARTITIONS))),
]);
const CONSUMER_GROUP_HEARTBEAT: Struct = s(168, &[
    f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR), n(0, M, 0, M, STR), f(0, M, B4), f(0, M, B4),
    n(0, M, 0, M, S(&CONSUMER_GROUP_HEARTBEAT_ASSIGNMENT)),
]);
const CONSUMER_GROUP_DESCRIBE_TOPIC_PARTITIONS: Struct = s(96, &[
    f(0, M, B16), f(0, M, STR), f(0, M, A(&B4)),
]);
const CONSUMER_GROUP_DESCRIBE_ASSIGNMENT: Struct = s(48, &[
    f(0, M, A(&S(&CONSUMER_GROUP_DESCRIBE_TOPIC_PARTITIONS))),
]);
const CONSUMER_GROUP_DESCRIBE_MEMBER: Struct = s(352, &[
    f(0, M, STR), n(0, M, 0, M, STR), n(0, M, 0, M, STR), f(0, M, B4), f(0, M, STR), f(0, M, STR),
    f(0, M, A(&STR)), n(0, M, 0, M, STR), f(0, M, S(&CONSUMER_GROUP_DESCRIBE_ASSIGNMENT)),
    f(0, M, S(&CONSUMER_GROUP_DESCRIBE_ASSIGNMENT)), f(1, M, B1),
]);
const CONSUMER_GROUP_DESCRIBE_DESCRIBED_GROUP: Struct = s(208, &[
    f(0, M, B2), n(0, M, 0, M, STR), f(0, M, STR), f(0, M, STR), f(0, M, B4), f(0, M, B4),
    f(0, M, STR), f(0, M, A(&S(&CONSUMER_GROUP_DESCRIBE_MEMBER))), f(0, M, B4),
]);
const CONSUMER_GROUP_DESCRIBE: Struct = s(56, &[
    f(0, M, B4), f(0, M, A(&S(&CONSUMER_GROUP_DESCRIBE_DESCRIBED_GROUP))),
]);
const GET_TELEMETRY_SUBSCRIPTIONS: Struct = s(136, &[
    f(0, M, B4), f(0, M, B2), f(0, M, B16), f(0, M, B4), f(0, M, A(&B1)), f(0, M, B4), f(0, M, B4),
    f(0, M, B1), f(0, M, A(&STR)),
]);
const PUSH_TELEMETRY: Struct = s(40, &[f(0, M, B4), f(0, M, B2)]);
const LIST_CONFIG_RESOURCES_CONFIG_RESOURCE: Struct = s(64, &[f(0, M, STR), f(1, M, B1)]);
const LIST_CONFIG_RESOURCES: Struct = s(64, &[
    f(0, M, B4), f(0, M, B2), f(0, M, A(&S(&LIST_CONFIG_RESOURCES_CONFIG_RESOURCE))),
]);
const DESCRIBE_TOPIC_PARTITIONS_DESCRIBE_TOPIC_PARTITIONS_RESPONSE_PARTITION: Struct = s(176, &[
    f(0, M, B2), f(0, M, B4), f(0, M, B4), f(0, M, B4), f(0, M, A(&B4)), f(0, M, A(&B4)),
    n(0, M, 0, M, A(&B4)), n(0, M, 0, M, A(&B4)), f(0, M, A(&B4)),
]);
const DESCRIBE_TOPIC_PARTITIONS_DESCRIBE_TOPIC_PARTITIONS_RESPONSE_TOPIC: Struct = s(120, &[
    f(0, M, B2), n(0, M, 0, M, STR), f(0, M, B16), f(0, M, B1),
    f(0, M, A(&S(&DESCRIBE_TOPIC_PARTITIONS_DESCRIBE_TOPIC_PARTITIONS_RESPONSE_PARTITION))),
    f(0, M, B4),
]);
const DESCRIBE_TOPIC_PARTITIONS_CURSOR: Struct = s(64, &[f(0, M, STR), f(0, M, B4)]);
const DESCRIBE_TOPIC_PARTITIONS: Struct = s(120, &[
    f(0, M, B4),
    f(0, M, A(&S(&DESCRIBE_TOPIC_PARTITIONS_DESCRIBE_TOPIC_PARTITIONS_RESPONSE_TOPIC))),
    n(0, M, 0, M, S(&DESCRIBE_TOPIC_PARTITIONS_CURSOR)),
]);
const SHARE_GROUP_HEARTBEAT_TOPIC_PARTITIONS: Struct = s(64, &[f(0, M, B16), f(0, M, A(&B4))]);
const SHARE_GROUP_HEARTBEAT_ASSIGNMENT: Struct = s(48, &[
    f(0, M, A(&S(&SHARE_GROUP_HEARTBEAT_TOPIC_PARTITIONS))),
]);
const SHARE_GROUP_HEARTBEAT: Struct = s(168, &[
    f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR), n(0, M, 0, M, STR), f(0, M, B4), f(0, M, B4),
    n(0, M, 0, M, S(&SHARE_GROUP_HEARTBEAT_ASSIGNMENT)),
]);
const SHARE_GROUP_DESCRIBE_TOPIC_PARTITIONS: Struct = s(96, &[
    f(0, M, B16), f(0, M, STR), f(0, M, A(&B4)),
]);
const SHARE_GROUP_DESCRIBE_ASSIGNMENT: Struct = s(48, &[
    f(0, M, A(&S(&SHARE_GROUP_DESCRIBE_TOPIC_PARTITIONS))),
]);
const SHARE_GROUP_DESCRIBE_MEMBER: Struct = s(232, &[
    f(0, M, STR), n(0, M, 0, M, STR), f(0, M, B4), f(0, M, STR), f(0, M, STR), f(0, M, A(&STR)),
    f(0, M, S(&SHARE_GROUP_DESCRIBE_ASSIGNMENT)),
]);
const SHARE_GROUP_DESCRIBE_DESCRIBED_GROUP: Struct = s(208, &[
    f(0, M, B2), n(0, M, 0, M, STR), f(0, M, STR), f(0, M, STR), f(0, M, B4), f(0, M, B4),
    f(0, M, STR), f(0, M, A(&S(&SHARE_GROUP_DESCRIBE_MEMBER))), f(0, M, B4),
]);
const SHARE_GROUP_DESCRIBE: Struct = s(56, &[
    f(0, M, B4), f(0, M, A(&S(&SHARE_GROUP_DESCRIBE_DESCRIBED_GROUP))),
]);
const SHARE_FETCH_LEADER_ID_AND_EPOCH: Struct = s(40, &[f(0, M, B4), f(0, M, B4)]);
const SHARE_FETCH_ACQUIRED_RECORDS: Struct = s(48, &[f(0, M, B8), f(0, M, B8), f(0, M, B2)]);
const SHARE_FETCH_PARTITION_DATA: Struct = s(208, &[
    f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR), f(0, M, B2), n(0, M, 0, M, STR),
    f(0, M, S(&SHARE_FETCH_LEADER_ID_AND_EPOCH)), n(0, M, 0, 0, BYTES),
    f(0, M, A(&S(&SHARE_FETCH_ACQUIRED_RECORDS))),
]);
const SHARE_FETCH_SHARE_FETCHABLE_TOPIC_RESPONSE: Struct = s(64, &[
    f(0, M, B16), f(0, M, A(&S(&SHARE_FETCH_PARTITION_DATA))),
]);
const SHARE_FETCH_NODE_ENDPOINT: Struct = s(104, &[
    f(0, M, B4), f(0, M, STR), f(0, M, B4), n(0, M, 0, M, STR),
]);
const SHARE_FETCH: Struct = s(128, &[
    f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR), f(1, M, B4),
    f(0, M, A(&S(&SHARE_FETCH_SHARE_FETCHABLE_TOPIC_RESPONSE))),
    f(0, M, A(&S(&SHARE_FETCH_NODE_ENDPOINT))),
]);
const SHARE_ACKNOWLEDGE_LEADER_ID_AND_EPOCH: Struct = s(40, &[f(0, M, B4), f(0, M, B4)]);
const SHARE_ACKNOWLEDGE_PARTITION_DATA: Struct = s(112, &[
    f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR),
    f(0, M, S(&SHARE_ACKNOWLEDGE_LEADER_ID_AND_EPOCH)),
]);
const SHARE_ACKNOWLEDGE_SHARE_ACKNOWLEDGE_TOPIC_RESPONSE: Struct = s(64, &[
    f(0, M, B16), f(0, M, A(&S(&SHARE_ACKNOWLEDGE_PARTITION_DATA))),
]);
const SHARE_ACKNOWLEDGE_NODE_ENDPOINT: Struct = s(104, &[
    f(0, M, B4), f(0, M, STR), f(0, M, B4), n(0, M, 0, M, STR),
]);
const SHARE_ACKNOWLEDGE: Struct = s(128, &[
    f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR), f(2, M, B4),
    f(0, M, A(&S(&SHARE_ACKNOWLEDGE_SHARE_ACKNOWLEDGE_TOPIC_RESPONSE))),
    f(0, M, A(&S(&SHARE_ACKNOWLEDGE_NODE_ENDPOINT))),
]);
const ADD_RAFT_VOTER: Struct = s(72, &[f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR)]);
const REMOVE_RAFT_VOTER: Struct = s(72, &[f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR)]);
const STREAMS_GROUP_HEARTBEAT_STATUS: Struct = s(64, &[f(0, M, B1), f(0, M, STR)]);
const STREAMS_GROUP_HEARTBEAT_TASK_IDS: Struct = s(80, &[f(0, M, STR), f(0, M, A(&B4))]);
const STREAMS_GROUP_HEARTBEAT_ENDPOINT: Struct = s(64, &[f(0, M, STR), f(0, M, B2)]);
const STREAMS_GROUP_HEARTBEAT_TOPIC_PARTITION: Struct = s(80, &[f(0, M, STR), f(0, M, A(&B4))]);
const STREAMS_GROUP_HEARTBEAT_ENDPOINT_TO_PARTITIONS: Struct = s(136, &[
    f(0, M, S(&STREAMS_GROUP_HEARTBEAT_ENDPOINT)),
    f(0, M, A(&S(&STREAMS_GROUP_HEARTBEAT_TOPIC_PARTITION))),
    f(0, M, A(&S(&STREAMS_GROUP_HEARTBEAT_TOPIC_PARTITION))),
]);
const STREAMS_GROUP_HEARTBEAT: Struct = s(280, &[
    f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR), f(0, M, STR), f(0, M, B4), f(0, M, B4),
    f(0, 0, B4), f(0, M, B4), f(1, M, B8), n(0, M, 0, M, A(&S(&STREAMS_GROUP_HEARTBEAT_STATUS))),
    n(0, M, 0, M, A(&S(&STREAMS_GROUP_HEARTBEAT_TASK_IDS))),
    n(0, M, 0, M, A(&S(&STREAMS_GROUP_HEARTBEAT_TASK_IDS))),
    n(0, M, 0, M, A(&S(&STREAMS_GROUP_HEARTBEAT_TASK_IDS))), f(1, M, B1), f(0, M, B4),
    n(0, M, 0, M, A(&S(&STREAMS_GROUP_HEARTBEAT_ENDPOINT_TO_PARTITIONS))),
]);
const STREAMS_GROUP_DESCRIBE_KEY_VALUE: Struct = s(88, &[f(0, M, STR), f(0, M, STR)]);
const STREAMS_GROUP_DESCRIBE_TOPIC_INFO: Struct = s(96, &[
    f(0, M, STR), f(0, M, B4), f(0, M, B2), f(0, M, A(&S(&STREAMS_GROUP_DESCRIBE_KEY_VALUE))),
]);
const STREAMS_GROUP_DESCRIBE_SUBTOPOLOGY: Struct = s(152, &[
    f(0, M, STR), f(0, M, A(&STR)), f(0, M, A(&STR)),
    f(0, M, A(&S(&STREAMS_GROUP_DESCRIBE_TOPIC_INFO))),
    f(0, M, A(&S(&STREAMS_GROUP_DESCRIBE_TOPIC_INFO))),
]);
const STREAMS_GROUP_DESCRIBE_TOPOLOGY: Struct = s(56, &[
    f(0, M, B4), n(0, M, 0, M, A(&S(&STREAMS_GROUP_DESCRIBE_SUBTOPOLOGY))),
]);
const STREAMS_GROUP_DESCRIBE_ENDPOINT: Struct = s(64, &[f(0, M, STR), f(0, M, B2)]);
const STREAMS_GROUP_DESCRIBE_TASK_OFFSET: Struct = s(72, &[f(0, M, STR), f(0, M, B4), f(0, M, B8)]);
const STREAMS_GROUP_DESCRIBE_TASK_IDS: Struct = s(80, &[f(0, M, STR), f(0, M, A(&B4))]);
const STREAMS_GROUP_DESCRIBE_ASSIGNMENT: Struct = s(96, &[
    f(0, M, A(&S(&STREAMS_GROUP_DESCRIBE_TASK_IDS))),
    f(0, M, A(&S(&STREAMS_GROUP_DESCRIBE_TASK_IDS))),
    f(0, M, A(&S(&STREAMS_GROUP_DESCRIBE_TASK_IDS))),
]);
const STREAMS_GROUP_DESCRIBE_MEMBER: Struct = s(568, &[
    f(0, M, STR), f(0, M, B4), n(0, M, 0, M, STR), n(0, M, 0, M, STR), f(0, M, STR), f(0, M, STR),
    f(0, M, B4), f(0, M, STR), n(0, M, 0, M, S(&STREAMS_GROUP_DESCRIBE_ENDPOINT)),
    f(0, M, A(&S(&STREAMS_GROUP_DESCRIBE_KEY_VALUE))),
    f(0, M, A(&S(&STREAMS_GROUP_DESCRIBE_TASK_OFFSET))),
    f(0, M, A(&S(&STREAMS_GROUP_DESCRIBE_TASK_OFFSET))),
    f(0, M, S(&STREAMS_GROUP_DESCRIBE_ASSIGNMENT)), f(0, M, S(&STREAMS_GROUP_DESCRIBE_ASSIGNMENT)),
    f(0, M, B1),
]);
const STREAMS_GROUP_DESCRIBE_TOPOLOGY_DESCRIPTION_NODE: Struct = s(168, &[
    f(1, M, STR), f(1, M, B1), f(1, M, A(&STR)), n(1, M, 1, M, STR), f(1, M, A(&STR)),
    f(1, M, A(&STR)),
]);
const STREAMS_GROUP_DESCRIBE_TOPOLOGY_DESCRIPTION_SUBTOPOLOGY: Struct = s(80, &[
    f(1, M, STR), f(1, M, A(&S(&STREAMS_GROUP_DESCRIBE_TOPOLOGY_DESCRIPTION_NODE))),
]);
const STREAMS_GROUP_DESCRIBE_TOPOLOGY_DESCRIPTION_GLOBAL_STORE: Struct = s(360, &[
    f(1, M, S(&STREAMS_GROUP_DESCRIBE_TOPOLOGY_DESCRIPTION_NODE)),
    f(1, M, S(&STREAMS_GROUP_DESCRIBE_TOPOLOGY_DESCRIPTION_NODE)),
]);
const STREAMS_GROUP_DESCRIBE_TOPOLOGY_DESCRIPTION: Struct = s(72, &[
    f(1, M, A(&S(&STREAMS_GROUP_DESCRIBE_TOPOLOGY_DESCRIPTION_SUBTOPOLOGY))),
    f(1, M, A(&S(&STREAMS_GROUP_DESCRIBE_TOPOLOGY_DESCRIPTION_GLOBAL_STORE))),
]);
const STREAMS_GROUP_DESCRIBE_DESCRIBED_GROUP: Struct = s(344, &[
    f(0, M, B2), n(0, M, 0, M, STR), f(0, M, STR), f(0, M, STR), f(0, M, B4), f(0, M, B4),
    n(0, M, 0, M, S(&STREAMS_GROUP_DESCRIBE_TOPOLOGY)),
    f(0, M, A(&S(&STREAMS_GROUP_DESCRIBE_MEMBER))), f(0, M, B4),
    n(1, M, 1, M, S(&STREAMS_GROUP_DESCRIBE_TOPOLOGY_DESCRIPTION)), f(1, M, B1), n(1, M, 1, M, STR),
]);
const STREAMS_GROUP_DESCRIBE: Struct = s(56, &[
    f(0, M, B4), f(0, M, A(&S(&STREAMS_GROUP_DESCRIBE_DESCRIBED_GROUP))),
]);
const DESCRIBE_SHARE_GROUP_OFFSETS_DESCRIBE_SHARE_GROUP_OFFSETS_RESPONSE_PARTITION: Struct = s(96, &[
    f(0, M, B4), f(0, M, B8), f(0, M, B4), f(1, M, B8), f(0, M, B2), n(0, M, 0, M, STR),
]);
const DESCRIBE_SHARE_GROUP_OFFSETS_DESCRIBE_SHARE_GROUP_OFFSETS_RESPONSE_TOPIC: Struct = s(96, &[
    f(0, M, STR), f(0, M, B16),
    f(0, M, A(&S(&DESCRIBE_SHARE_GROUP_OFFSETS_DESCRIBE_SHARE_GROUP_OFFSETS_RESPONSE_PARTITION))),
]);
const DESCRIBE_SHARE_GROUP_OFFSETS_DESCRIBE_SHARE_GROUP_OFFSETS_RESPONSE_GROUP: Struct = s(120, &[
    f(0, M, STR),
    f(0, M, A(&S(&DESCRIBE_SHARE_GROUP_OFFSETS_DESCRIBE_SHARE_GROUP_OFFSETS_RESPONSE_TOPIC))),
    f(0, M, B2), n(0, M, 0, M, STR),
]);
const DESCRIBE_SHARE_GROUP_OFFSETS: Struct = s(56, &[
    f(0, M, B4),
    f(0, M, A(&S(&DESCRIBE_SHARE_GROUP_OFFSETS_DESCRIBE_SHARE_GROUP_OFFSETS_RESPONSE_GROUP))),
]);
const ALTER_SHARE_GROUP_OFFSETS_ALTER_SHARE_GROUP_OFFSETS_RESPONSE_PARTITION: Struct = s(72, &[
    f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR),
]);
const ALTER_SHARE_GROUP_OFFSETS_ALTER_SHARE_GROUP_OFFSETS_RESPONSE_TOPIC: Struct = s(96, &[
    f(0, M, STR), f(0, M, B16),
    f(0, M, A(&S(&ALTER_SHARE_GROUP_OFFSETS_ALTER_SHARE_GROUP_OFFSETS_RESPONSE_PARTITION))),
]);
const ALTER_SHARE_GROUP_OFFSETS: Struct = s(96, &[
    f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR),
    f(0, M, A(&S(&ALTER_SHARE_GROUP_OFFSETS_ALTER_SHARE_GROUP_OFFSETS_RESPONSE_TOPIC))),
]);
const DELETE_SHARE_GROUP_OFFSETS_DELETE_SHARE_GROUP_OFFSETS_RESPONSE_TOPIC: Struct = s(112, &[
    f(0, M, STR), f(0, M, B16), f(0, M, B2), n(0, M, 0, M, STR),
]);
const DELETE_SHARE_GROUP_OFFSETS: Struct = s(96, &[
    f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR),
    f(0, M, A(&S(&DELETE_SHARE_GROUP_OFFSETS_DELETE_SHARE_GROUP_OFFSETS_RESPONSE_TOPIC))),
]);
const STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE: Struct = s(72, &[
    f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR),
]);
const UNREGISTER_CONTROLLER: Struct = s(72, &[f(0, M, B4), f(0, M, B2), n(0, M, 0, M, STR)]);

/// The responses, in the order of the keys.
pub(super) const RESPONSES: &[Request] = &[
    r(0, "Produce", 3, 13, 9, &PRODUCE),
    r(1, "Fetch", 4, 18, 12, &FETCH),
    r(2, "ListOffsets", 1, 11, 6, &LIST_OFFSETS),
    r(3, "Metadata", 0, 13, 9, &METADATA),
    r(8, "OffsetCommit", 2, 10, 8, &OFFSET_COMMIT),
    r(9, "OffsetFetch", 1, 10, 6, &OFFSET_FETCH),
    r(10, "FindCoordinator", 0, 6, 3, &FIND_COORDINATOR),
    r(11, "JoinGroup", 0, 9, 6, &JOIN_GROUP),
    r(12, "Heartbeat", 0, 4, 4, &HEARTBEAT),
    r(13, "LeaveGroup", 0, 5, 4, &LEAVE_GROUP),
    r(14, "SyncGroup", 0, 5, 4, &SYNC_GROUP),
    r(15, "DescribeGroups", 0, 6, 5, &DESCRIBE_GROUPS),
    r(16, "ListGroups", 0, 5, 3, &LIST_GROUPS),
    r(17, "SaslHandshake", 0, 1, M, &SASL_HANDSHAKE),
    r(18, "ApiVersions", 0, 5, 3, &API_VERSIONS),
    r(19, "CreateTopics", 2, 7, 5, &CREATE_TOPICS),
    r(20, "DeleteTopics", 1, 6, 4, &DELETE_TOPICS),
    r(21, "DeleteRecords", 0, 2, 2, &DELETE_RECORDS),
    r(22, "InitProducerId", 0, 6, 2, &INIT_PRODUCER_ID),
    r(23, "OffsetForLeaderEpoch", 2, 4, 4, &OFFSET_FOR_LEADER_EPOCH),
    r(24, "AddPartitionsToTxn", 0, 5, 3, &ADD_PARTITIONS_TO_TXN),
    r(25, "AddOffsetsToTxn", 0, 4, 3, &ADD_OFFSETS_TO_TXN),
    r(26, "EndTxn", 0, 5, 3, &END_TXN),
    r(27, "WriteTxnMarkers", 1, 2, 1, &WRITE_TXN_MARKERS),
    r(28, "TxnOffsetCommit", 0, 6, 3, &TXN_OFFSET_COMMIT),
    r(29, "DescribeAcls", 1, 3, 2, &DESCRIBE_ACLS),
    r(30, "CreateAcls", 1, 3, 2, &CREATE_ACLS),
    r(31, "DeleteAcls", 1, 3, 2, &DELETE_ACLS),
    r(32, "DescribeConfigs", 1, 4, 4, &DESCRIBE_CONFIGS),
    r(33, "AlterConfigs", 0, 2, 2, &ALTER_CONFIGS),
    r(34, "AlterReplicaLogDirs", 1, 2, 2, &ALTER_REPLICA_LOG_DIRS),
    r(35, "DescribeLogDirs", 1, 5, 2, &DESCRIBE_LOG_DIRS),
    r(36, "SaslAuthenticate", 0, 2, 2, &SASL_AUTHENTICATE),
    r(37, "CreatePartitions", 0, 3, 2, &CREATE_PARTITIONS),
    r(38, "CreateDelegationToken", 1, 3, 2, &CREATE_DELEGATION_TOKEN),
    r(39, "RenewDelegationToken", 1, 2, 2, &RENEW_DELEGATION_TOKEN),
    r(40, "ExpireDelegationToken", 1, 2, 2, &EXPIRE_DELEGATION_TOKEN),
    r(41, "DescribeDelegationToken", 1, 3, 2, &DESCRIBE_DELEGATION_TOKEN),
    r(42, "DeleteGroups", 0, 3, 2, &DELETE_GROUPS),
    r(43, "ElectLeaders", 0, 2, 2, &ELECT_LEADERS),
    r(44, "IncrementalAlterConfigs", 0, 1, 1, &INCREMENTAL_ALTER_CONFIGS),
    r(45, "AlterPartitionReassignments", 0, 1, 0, &ALTER_PARTITION_REASSIGNMENTS),
    r(46, "ListPartitionReassignments", 0, 0, 0, &LIST_PARTITION_REASSIGNMENTS),
    r(47, "OffsetDelete", 0, 0, M, &OFFSET_DELETE),
    r(48, "DescribeClientQuotas", 0, 1, 1, &DESCRIBE_CLIENT_QUOTAS),
    r(49, "AlterClientQuotas", 0, 1, 1, &ALTER_CLIENT_QUOTAS),
    r(50, "DescribeUserScramCredentials", 0, 0, 0, &DESCRIBE_USER_SCRAM_CREDENTIALS),
    r(51, "AlterUserScramCredentials", 0, 0, 0, &ALTER_USER_SCRAM_CREDENTIALS),
    r(55, "DescribeQuorum", 0, 2, 0, &DESCRIBE_QUORUM),
    r(57, "UpdateFeatures", 0, 2, 0, &UPDATE_FEATURES),
    r(60, "DescribeCluster", 0, 2, 0, &DESCRIBE_CLUSTER),
    r(61, "DescribeProducers", 0, 0, 0, &DESCRIBE_PRODUCERS),
    r(64, "UnregisterBroker", 0, 0, 0, &UNREGISTER_BROKER),
    r(65, "DescribeTransactions", 0, 0, 0, &DESCRIBE_TRANSACTIONS),
    r(66, "ListTransactions", 0, 2, 0, &LIST_TRANSACTIONS),
    r(68, "ConsumerGroupHeartbeat", 0, 1, 0, &CONSUMER_GROUP_HEARTBEAT),
    r(69, "ConsumerGroupDescribe", 0, 1, 0, &CONSUMER_GROUP_DESCRIBE),
    r(71, "GetTelemetrySubscriptions", 0, 0, 0, &GET_TELEMETRY_SUBSCRIPTIONS),
    r(72, "PushTelemetry", 0, 0, 0, &PUSH_TELEMETRY),
    r(74, "ListConfigResources", 0, 1, 0, &LIST_CONFIG_RESOURCES),
    r(75, "DescribeTopicPartitions", 0, 0, 0, &DESCRIBE_TOPIC_PARTITIONS),
    r(76, "ShareGroupHeartbeat", 1, 1, 0, &SHARE_GROUP_HEARTBEAT),
    r(77, "ShareGroupDescribe", 1, 1, 0, &SHARE_GROUP_DESCRIBE),
    r(78, "ShareFetch", 1, 2, 0, &SHARE_FETCH),
    r(79, "ShareAcknowledge", 1, 2, 0, &SHARE_ACKNOWLEDGE),
    r(80, "AddRaftVoter", 0, 1, 0, &ADD_RAFT_VOTER),
    r(81, "RemoveRaftVoter", 0, 0, 0, &REMOVE_RAFT_VOTER),
    r(88, "StreamsGroupHeartbeat", 0, 1, 0, &STREAMS_GROUP_HEARTBEAT),
    r(89, "StreamsGroupDescribe", 0, 1, 0, &STREAMS_GROUP_DESCRIBE),
    r(90, "DescribeShareGroupOffsets", 0, 1, 0, &DESCRIBE_SHARE_GROUP_OFFSETS),
    r(91, "AlterShareGroupOffsets", 0, 0, 0, &ALTER_SHARE_GROUP_OFFSETS),
    r(92, "DeleteShareGroupOffsets", 0, 0, 0, &DELETE_SHARE_GROUP_OFFSETS),
    r(93, "StreamsGroupTopologyDescriptionUpdate", 0, 0, 0, &STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE),
    r(94, "UnregisterController", 0, 0, 0, &UNREGISTER_CONTROLLER),
];
