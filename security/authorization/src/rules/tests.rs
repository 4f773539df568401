//! Table-driven authorization tests for every API: with no ACL, the wrong operation, the required ACLs, and a
//! deny ACL.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::list_offsets_request::ListOffsetsTopic;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::produce_request::TopicProduceData;
use kafka_protocol::messages::{GroupId, TransactionalId, alter_configs_request};
use kafka_protocol::messages::{
    create_partitions_request, delete_records_request, describe_producers_request,
    describe_topic_partitions_request, incremental_alter_configs_request, offset_delete_request,
    offset_for_leader_epoch_request, txn_offset_commit_request,
};
use kafka_protocol::protocol::Request;
use ottla_protocol::extensions;
use ottla_protocol::model::Uuid;
use ottla_security::Principal;
use ottla_security::acl::{
    Acl, AclSet, Authorizer, CLUSTER_NAME, Operation as O, PatternKind, Permission,
    ResourceKind as K, WILDCARD,
};

use super::*;
use crate::{Audit, AuditEvent, AuthzContext, Permissions, TopicLookup, api_keys, authorize};

const TOPIC_ID: Uuid = Uuid::from_u128(7);

struct OneTopic;

impl TopicLookup for OneTopic {
    fn name_of(&self, id: Uuid) -> Option<String> {
        (id == TOPIC_ID).then(|| "x".to_owned())
    }

    fn exists(&self, name: &str) -> bool {
        name == "x"
    }

    fn would_auto_create(&self, name: &str) -> bool {
        name != "x"
    }
}

fn one_topic() -> Arc<dyn TopicLookup> {
    Arc::new(OneTopic)
}

fn permissions_with(acls: &[(Permission, O, K)]) -> Arc<Permissions> {
    audited_permissions(acls, None)
}

fn audited_permissions(
    acls: &[(Permission, O, K)],
    audit: Option<Arc<dyn Audit>>,
) -> Arc<Permissions> {
    let mut set = AclSet::default();
    for (permission, operation, resource) in acls {
        set.insert(Acl {
            resource: *resource,
            name: if *resource == K::Cluster { CLUSTER_NAME } else { "x" }.to_owned(),
            pattern: PatternKind::Literal,
            principal: "User:ann".to_owned(),
            host: WILDCARD.to_owned(),
            operation: *operation,
            permission: *permission,
        });
    }
    let ann = Arc::new(Principal::user("ann"));
    Arc::new(Permissions::new(ann, "::1".to_owned(), Arc::default(), Arc::new(set), audit))
}

/// Whether the request passes authorization unchanged.
fn is_authorized<R>(request: &R, version: i16, acls: &[(Permission, O, K)]) -> bool
where
    R: Request + Clone + 'static,
    R::Response: 'static,
{
    let bytes = |request: &R| {
        let mut bytes = Vec::new();
        request.encode(&mut bytes, version).unwrap();
        bytes
    };
    let mut requested = request.clone();
    let context =
        AuthzContext { permissions: &permissions_with(acls), version, topics: &one_topic() };
    let rejected = matches!(
        authorize(&mut requested, &context),
        Authorization::Denied(_) | Authorization::Closed(_)
    );
    !rejected && bytes(&requested) == bytes(request)
}

fn acl_for(extension: &extensions::Extension) -> Option<(O, K)> {
    match extension.permission {
        extensions::Permission::DescribeCluster => Some((O::Describe, K::Cluster)),
        extensions::Permission::AlterCluster => Some((O::Alter, K::Cluster)),
        extensions::Permission::DescribeGroup => Some((O::Describe, K::Group)),
        extensions::Permission::ReadTopic => Some((O::Read, K::Topic)),
        extensions::Permission::DeleteTopic => Some((O::Delete, K::Topic)),
        extensions::Permission::None
        | extensions::Permission::Registry
        | extensions::Permission::Broker => None,
    }
}

#[test]
fn the_backup_status_needs_the_permission_in_the_extension_table() {
    let is_sent = |acls: &[(Permission, O, K)]| {
        let context =
            AuthzContext { permissions: &permissions_with(acls), version: 0, topics: &one_topic() };
        let mut request = kafka::DescribeClusterRequest::default()
            .with_include_cluster_authorized_operations(true);
        let mut response = kafka::DescribeClusterResponse::default()
            .with_cluster_authorized_operations(1 << O::Describe.id())
            .with_unknown_tagged_field(extensions::BACKUP_STATUS.tag(), "{}".into());
        if let Authorization::Partial(complete) = authorize(&mut request, &context) {
            complete(&mut response);
        }
        !response.unknown_tagged_fields.is_empty()
    };
    let (operation, kind) = acl_for(&extensions::BACKUP_STATUS).unwrap();
    assert!(is_sent(&[(Permission::Allow, operation, kind)]));
    assert!(!is_sent(&[(Permission::Allow, O::All, kind), (Permission::Deny, operation, kind)]));
    assert!(!is_sent(&[]));
}

/// The API keys that have been checked so far.
#[derive(Default)]
struct CheckedApis(BTreeSet<i16>);

impl CheckedApis {
    fn check<R>(&mut self, request: &R, version: i16, needed: &[(O, K)])
    where
        R: Request + Clone + 'static,
        R::Response: 'static,
    {
        let key = R::KEY;
        self.0.insert(key);
        // An extension of this API relies on its rule, unless it is only for brokers.
        for extension in extensions::ALL.iter().filter(|extension| extension.api as i16 == key) {
            assert!(acl_for(extension).is_none_or(|acl| needed.contains(&acl)), "{extension:?}");
        }
        let with = |permission: Permission| {
            needed.iter().map(move |(operation, kind)| (permission, *operation, *kind))
        };
        let allowed: Vec<_> = with(Permission::Allow).collect();
        assert!(is_authorized(request, version, &allowed), "API {key}: required ACLs");
        assert!(!is_authorized(request, version, &[]), "API {key}: no ACLs");
        for (at, missing) in needed.iter().enumerate() {
            let mut without = allowed.clone();
            let (_, _, kind) = without.remove(at);
            assert!(!is_authorized(request, version, &without), "API {key}: without {missing:?}");
            // `CreateTokens` implies none of the operations tested here.
            without.push((Permission::Allow, O::CreateTokens, kind));
            assert!(!is_authorized(request, version, &without), "API {key}: a wrong operation");
            let mut denied = allowed.clone();
            denied.push((Permission::Deny, O::All, kind));
            assert!(!is_authorized(request, version, &denied), "API {key}: denied");
        }
    }
}

fn topic() -> TopicName {
    TopicName(StrBytes::from_static_str("x"))
}

fn group() -> GroupId {
    GroupId(StrBytes::from_static_str("x"))
}

fn transaction() -> TransactionalId {
    TransactionalId(StrBytes::from_static_str("x"))
}

fn x() -> StrBytes {
    StrBytes::from_static_str("x")
}

fn check_topic_apis(checked: &mut CheckedApis) {
    let data = TopicProduceData::default();
    let produce = kafka::ProduceRequest::default().with_acks(-1);
    let named = produce.clone().with_topic_data(vec![data.clone().with_name(topic())]);
    checked.check(&named, 9, &[(O::Write, K::Topic)]);
    let transacted = named.with_transactional_id(Some(transaction()));
    checked.check(&transacted, 9, &[(O::Write, K::Topic), (O::Write, K::TransactionalId)]);
    let by_id = produce.with_topic_data(vec![data.with_topic_id(TOPIC_ID)]);
    checked.check(&by_id, 13, &[(O::Write, K::Topic)]);
    let offsets = kafka::ListOffsetsRequest::default();
    let offsets = offsets.with_topics(vec![ListOffsetsTopic::default().with_name(topic())]);
    checked.check(&offsets, 5, &[(O::Describe, K::Topic)]);
    let requested = MetadataRequestTopic::default().with_name(Some(topic()));
    let metadata = kafka::MetadataRequest::default().with_topics(Some(vec![requested]));
    checked.check(&metadata, 9, &[(O::Describe, K::Topic)]);
    let create = CreatableTopic::default().with_name(topic());
    let create = kafka::CreateTopicsRequest::default().with_topics(vec![create]);
    checked.check(&create, 5, &[(O::Create, K::Topic)]);
    checked.check(&create, 5, &[(O::Create, K::Cluster)]);
    let delete = kafka::DeleteTopicsRequest::default();
    checked.check(&delete.clone().with_topic_names(vec![topic()]), 5, &[(O::Delete, K::Topic)]);
    let by_id = DeleteTopicState::default().with_name(None).with_topic_id(TOPIC_ID);
    checked.check(&delete.with_topics(vec![by_id]), 6, &[(O::Delete, K::Topic)]);
    let records = delete_records_request::DeleteRecordsTopic::default().with_name(topic());
    let records = kafka::DeleteRecordsRequest::default().with_topics(vec![records]);
    checked.check(&records, 1, &[(O::Delete, K::Topic)]);
    let epochs = offset_for_leader_epoch_request::OffsetForLeaderTopic::default();
    let epochs =
        kafka::OffsetForLeaderEpochRequest::default().with_topics(vec![epochs.with_topic(topic())]);
    checked.check(&epochs, 3, &[(O::Describe, K::Topic)]);
    checked.check(&epochs, 3, &[(O::ClusterAction, K::Cluster)]);
    let more = create_partitions_request::CreatePartitionsTopic::default().with_name(topic());
    let more = kafka::CreatePartitionsRequest::default().with_topics(vec![more]);
    checked.check(&more, 1, &[(O::Alter, K::Topic)]);
    let producers = describe_producers_request::TopicRequest::default().with_name(topic());
    let producers = kafka::DescribeProducersRequest::default().with_topics(vec![producers]);
    checked.check(&producers, 0, &[(O::Read, K::Topic)]);
    let partitions = describe_topic_partitions_request::TopicRequest::default().with_name(topic());
    let partitions = kafka::DescribeTopicPartitionsRequest::default().with_topics(vec![partitions]);
    checked.check(&partitions, 0, &[(O::Describe, K::Topic)]);
}

fn check_group_apis(checked: &mut CheckedApis) {
    let read = [(O::Read, K::Group)];
    checked.check(&kafka::JoinGroupRequest::default().with_group_id(group()), 5, &read);
    checked.check(&kafka::HeartbeatRequest::default().with_group_id(group()), 3, &read);
    checked.check(&kafka::LeaveGroupRequest::default().with_group_id(group()), 2, &read);
    checked.check(&kafka::SyncGroupRequest::default().with_group_id(group()), 3, &read);
    let commit = OffsetCommitRequestTopic::default().with_name(topic());
    let commit =
        kafka::OffsetCommitRequest::default().with_group_id(group()).with_topics(vec![commit]);
    checked.check(&commit, 7, &[(O::Read, K::Group), (O::Read, K::Topic)]);
    let fetch = OffsetFetchRequestTopics::default().with_name(topic());
    let fetch =
        OffsetFetchRequestGroup::default().with_group_id(group()).with_topics(Some(vec![fetch]));
    let fetch = kafka::OffsetFetchRequest::default().with_groups(vec![fetch]);
    checked.check(&fetch, 8, &[(O::Describe, K::Group), (O::Describe, K::Topic)]);
    let find = kafka::FindCoordinatorRequest::default().with_coordinator_keys(vec![x()]);
    checked.check(&find, 4, &[(O::Describe, K::Group)]);
    checked.check(&find.with_key_type(1), 4, &[(O::Describe, K::TransactionalId)]);
    let mut offsets =
        kafka::DescribeShareGroupOffsetsRequest::default().with_groups(vec![Default::default()]);
    offsets.groups[0].group_id = group();
    checked.check(&offsets, 0, &[(O::Describe, K::Group)]);
    let describe = kafka::DescribeGroupsRequest::default().with_groups(vec![group()]);
    checked.check(&describe, 4, &[(O::Describe, K::Group)]);
    let describe = kafka::ConsumerGroupDescribeRequest::default().with_group_ids(vec![group()]);
    checked.check(&describe, 1, &[(O::Describe, K::Group)]);
    let heartbeat = kafka::ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group())
        .with_subscribed_topic_names(Some(vec![topic()]));
    checked.check(&heartbeat, 1, &[(O::Read, K::Group), (O::Describe, K::Topic)]);
    let delete = kafka::DeleteGroupsRequest::default().with_groups_names(vec![group()]);
    checked.check(&delete, 1, &[(O::Delete, K::Group)]);
    let offsets = offset_delete_request::OffsetDeleteRequestTopic::default().with_name(topic());
    let offsets =
        kafka::OffsetDeleteRequest::default().with_group_id(group()).with_topics(vec![offsets]);
    checked.check(&offsets, 0, &[(O::Delete, K::Group), (O::Read, K::Topic)]);
}

fn check_transaction_apis(checked: &mut CheckedApis) {
    let write = (O::Write, K::TransactionalId);
    let begin = kafka::InitProducerIdRequest::default();
    let transacted = begin.clone().with_transactional_id(Some(transaction()));
    checked.check(&transacted, 4, &[write]);
    checked.check(
        &begin.clone().with_transactional_id(None),
        4,
        &[(O::IdempotentWrite, K::Cluster)],
    );
    checked.check(&begin.with_transactional_id(None), 4, &[(O::Write, K::Topic)]);
    let add = AddPartitionsToTxnTopic::default().with_name(topic());
    let add = kafka::AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(transaction())
        .with_v3_and_below_topics(vec![add]);
    checked.check(&add, 3, &[write, (O::Write, K::Topic)]);
    let by_broker = kafka::AddPartitionsToTxnRequest::default();
    checked.check(&by_broker, 4, &[(O::ClusterAction, K::Cluster)]);
    let offsets = kafka::AddOffsetsToTxnRequest::default()
        .with_transactional_id(transaction())
        .with_group_id(group());
    checked.check(&offsets, 3, &[write, (O::Read, K::Group)]);
    let end = kafka::EndTxnRequest::default().with_transactional_id(transaction());
    checked.check(&end, 3, &[write]);
    let markers = kafka::WriteTxnMarkersRequest::default();
    checked.check(&markers, 1, &[(O::ClusterAction, K::Cluster)]);
    checked.check(&markers, 1, &[(O::Alter, K::Cluster)]);
    let commit = txn_offset_commit_request::TxnOffsetCommitRequestTopic::default();
    let commit = kafka::TxnOffsetCommitRequest::default()
        .with_transactional_id(transaction())
        .with_group_id(group())
        .with_topics(vec![commit.with_name(topic())]);
    checked.check(&commit, 3, &[write, (O::Read, K::Group), (O::Read, K::Topic)]);
    let describe = kafka::DescribeTransactionsRequest::default();
    let describe = describe.with_transactional_ids(vec![transaction()]);
    checked.check(&describe, 0, &[(O::Describe, K::TransactionalId)]);
}

fn check_config_apis(checked: &mut CheckedApis) {
    for (kind, resource) in [(2, K::Topic), (32, K::Group), (4, K::Cluster), (8, K::Cluster)] {
        let describe =
            DescribeConfigsResource::default().with_resource_type(kind).with_resource_name(x());
        let describe = kafka::DescribeConfigsRequest::default().with_resources(vec![describe]);
        checked.check(&describe, 3, &[(O::DescribeConfigs, resource)]);
        let alter = alter_configs_request::AlterConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(x());
        let alter = kafka::AlterConfigsRequest::default().with_resources(vec![alter]);
        checked.check(&alter, 1, &[(O::AlterConfigs, resource)]);
        let some = incremental_alter_configs_request::AlterConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(x());
        let some = kafka::IncrementalAlterConfigsRequest::default().with_resources(vec![some]);
        checked.check(&some, 0, &[(O::AlterConfigs, resource)]);
    }
}

/// Checks APIs that each need one operation on the cluster.
macro_rules! on_cluster {
    ($checked:ident: $($operation:ident => [$($module:ident::$request:ident),*];)*) => {$($(
        let version = <$module::$request as kafka_protocol::protocol::Message>::VERSIONS.max;
        $checked.check(&$module::$request::default(), version, &[(O::$operation, K::Cluster)]);
    )*)*};
}

/// Checks the share group and streams group APIs.
fn check_share_and_streams_apis(checked: &mut CheckedApis) {
    let heartbeat = kafka::ShareGroupHeartbeatRequest::default()
        .with_group_id(group())
        .with_subscribed_topic_names(Some(vec![topic()]));
    checked.check(&heartbeat, 1, &[(O::Read, K::Group), (O::Describe, K::Topic)]);
    let describe = kafka::ShareGroupDescribeRequest::default().with_group_ids(vec![group()]);
    checked.check(&describe, 1, &[(O::Describe, K::Group)]);
    let heartbeat = kafka::StreamsGroupHeartbeatRequest::default().with_group_id(group());
    checked.check(&heartbeat, 0, &[(O::Read, K::Group)]);
    let describe = kafka::StreamsGroupDescribeRequest::default().with_group_ids(vec![group()]);
    checked.check(&describe, 0, &[(O::Describe, K::Group)]);
}

#[test]
fn every_api_needs_exactly_its_permissions() {
    let mut checked = CheckedApis::default();
    check_topic_apis(&mut checked);
    check_group_apis(&mut checked);
    check_share_and_streams_apis(&mut checked);
    check_transaction_apis(&mut checked);
    check_config_apis(&mut checked);
    on_cluster! { checked:
        Alter => [
            kafka::CreateAclsRequest, kafka::DeleteAclsRequest, kafka::AlterReplicaLogDirsRequest,
            kafka::ElectLeadersRequest, kafka::AlterPartitionReassignmentsRequest,
            kafka::AlterUserScramCredentialsRequest, kafka::UpdateFeaturesRequest,
            kafka::UnregisterBrokerRequest, kafka::AddRaftVoterRequest,
            kafka::RemoveRaftVoterRequest, kafka::UnregisterControllerRequest
        ];
        Describe => [
            kafka::DescribeAclsRequest, kafka::DescribeLogDirsRequest,
            kafka::ListPartitionReassignmentsRequest, kafka::DescribeUserScramCredentialsRequest,
            kafka::DescribeQuorumRequest
        ];
        DescribeConfigs => [kafka::DescribeClientQuotasRequest, kafka::ListConfigResourcesRequest];
        AlterConfigs => [kafka::AlterClientQuotasRequest];
        ClusterAction => [
            kafka::InitializeShareGroupStateRequest, kafka::ReadShareGroupStateRequest,
            kafka::DeleteShareGroupStateRequest
        ];
    }
    // Fetch authorizes in its handler, list and describe responses are filtered, and the rest need no
    // permission.
    let others = [1, 16, 17, 18, 36, 38, 39, 40, 41, 60, 66];
    // `tests/differential` compares these with a real Kafka, except API 93, which rejects every client.
    let group_apis = [78, 79, 85, 87, 91, 92, 93];
    let all: BTreeSet<i16> = checked.0.into_iter().chain(others).chain(group_apis).collect();
    assert_eq!(api_keys().collect::<BTreeSet<i16>>(), all);
    assert!(api_keys().is_sorted());
}

#[test]
fn responses_omit_unauthorized_resources() {
    let complete = |acls: &[(Permission, O, K)]| {
        let context =
            AuthzContext { permissions: &permissions_with(acls), version: 9, topics: &one_topic() };
        let mut request = kafka::MetadataRequest::default().with_topics(None);
        let Authorization::Partial(complete) = authorize(&mut request, &context) else {
            panic!("it filters")
        };
        let response_topic = |name: &'static str| {
            MetadataResponseTopic::default()
                .with_name(Some(TopicName(StrBytes::from_static_str(name))))
                .with_topic_authorized_operations(0b1101_1111_1000)
        };
        let mut response = kafka::MetadataResponse::default()
            .with_topics(vec![response_topic("x"), response_topic("secret")])
            .with_cluster_authorized_operations(0b1_1111_1010_0000);
        complete(&mut response);
        let topics = response.topics.iter();
        let topics = topics.map(|topic| {
            (topic_str(topic.name.as_ref().unwrap()).to_owned(), topic.topic_authorized_operations)
        });
        (topics.collect::<Vec<_>>(), response.cluster_authorized_operations)
    };
    assert_eq!(complete(&[]), (Vec::new(), 0));
    let read = (Permission::Allow, O::Read, K::Topic);
    // The bits for Read and Describe.
    let seen = vec![("x".to_owned(), 1 << 3 | 1 << 8)];
    assert_eq!(complete(&[read]), (seen.clone(), 0));
    let alter = (Permission::Allow, O::Alter, K::Cluster);
    assert_eq!(complete(&[read, alter]), (seen, 1 << 7 | 1 << 8));

    let context = AuthzContext {
        permissions: &permissions_with(&[(Permission::Allow, O::Read, K::Group)]),
        version: 4,
        topics: &one_topic(),
    };
    let listed =
        |name| ListedGroup::default().with_group_id(GroupId(StrBytes::from_static_str(name)));
    let Authorization::Partial(complete) =
        authorize(&mut kafka::ListGroupsRequest::default(), &context)
    else {
        panic!("it filters")
    };
    let mut response =
        kafka::ListGroupsResponse::default().with_groups(vec![listed("x"), listed("y")]);
    complete(&mut response);
    assert_eq!(response.groups, [listed("x")]);
}

#[test]
fn auto_topic_creation_needs_create_permission() {
    let requested = |name| {
        MetadataRequestTopic::default().with_name(Some(TopicName(StrBytes::from_static_str(name))))
    };
    let request = kafka::MetadataRequest::default()
        .with_topics(Some(vec![requested("x")]))
        .with_allow_auto_topic_creation(true);
    let describe = (Permission::Allow, O::Describe, K::Topic);
    assert!(is_authorized(&request, 9, &[describe]), "it is there");
    let permissions = permissions_with(&[describe]);
    let context = AuthzContext { permissions: &permissions, version: 9, topics: &one_topic() };
    let mut missing = request.with_topics(Some(vec![requested("new")]));
    assert!(matches!(authorize(&mut missing, &context), Authorization::Partial(_)));
    assert!(missing.topics.unwrap().is_empty());
}

#[test]
fn super_users_bypass_acls() {
    let root = Principal::user("root");
    let authorizer = Authorizer { super_users: [root.clone()].into(), allow_without_acl: false };
    let permissions =
        Permissions::new(Arc::new(root), String::new(), Arc::new(authorizer), Arc::default(), None);
    let context =
        AuthzContext { permissions: &Arc::new(permissions), version: 1, topics: &one_topic() };
    let admitted = authorize(&mut kafka::WriteTxnMarkersRequest::default(), &context);
    assert!(matches!(admitted, Authorization::Allowed));
}

#[derive(Debug, Default)]
struct AuditLines(parking_lot::Mutex<Vec<String>>);

impl Audit for AuditLines {
    fn record(&self, AuditEvent { query, verdict }: &AuditEvent<'_>) {
        self.0.lock().push(format!("{:?} {} {}", query.operation, query.name, verdict.allowed));
    }
}

/// The decisions that are audited for a request from a client with these permissions.
fn audited<R>(request: &R, granted: &[(O, K)]) -> Vec<String>
where
    R: Request + Clone + 'static,
    R::Response: 'static,
{
    let acls: Vec<_> =
        granted.iter().map(|(operation, kind)| (Permission::Allow, *operation, *kind)).collect();
    let lines = Arc::new(AuditLines::default());
    let audit: Arc<dyn Audit> = Arc::<AuditLines>::clone(&lines);
    let permissions = audited_permissions(&acls, Some(audit));
    let context = AuthzContext { permissions: &permissions, version: 6, topics: &one_topic() };
    drop(authorize(&mut request.clone(), &context));
    lines.0.lock().clone()
}

#[test]
fn creations_and_deletions_are_audited_with_the_topic_name() {
    let create = CreatableTopic::default().with_name(topic());
    let create = kafka::CreateTopicsRequest::default().with_topics(vec![create]);
    let by_cluster = audited(&create, &[(O::Create, K::Cluster)]);
    assert_eq!(by_cluster, ["Create kafka-cluster true", "Create x true"]);
    assert_eq!(audited(&create, &[(O::Create, K::Topic)]), ["Create x true"]);
    assert_eq!(audited(&create, &[]), ["Create x false"]);

    let by_id = DeleteTopicState::default().with_name(None).with_topic_id(TOPIC_ID);
    let by_id = kafka::DeleteTopicsRequest::default().with_topics(vec![by_id]);
    let by_name = kafka::DeleteTopicsRequest::default().with_topic_names(vec![topic()]);
    for delete in [by_id, by_name] {
        let by_cluster = audited(&delete, &[(O::Delete, K::Cluster)]);
        assert_eq!(by_cluster, ["Delete kafka-cluster true", "Delete x true"]);
        let by_topic = audited(&delete, &[(O::Delete, K::Topic)]);
        assert_eq!(by_topic, ["Describe x true", "Delete x true"]);
        assert_eq!(audited(&delete, &[]), ["Describe x false", "Delete x false"]);
    }
}

#[test]
fn a_missing_cluster_permission_is_audited_only_if_the_request_is_denied() {
    let init = kafka::InitProducerIdRequest::default().with_transactional_id(None);
    assert!(audited(&init, &[(O::Write, K::Topic)]).is_empty());
    assert_eq!(audited(&init, &[]), ["IdempotentWrite kafka-cluster false"]);
    let markers = kafka::WriteTxnMarkersRequest::default();
    let as_broker = audited(&markers, &[(O::ClusterAction, K::Cluster)]);
    assert_eq!(as_broker, ["ClusterAction kafka-cluster true"]);
    assert_eq!(audited(&markers, &[]), ["Alter kafka-cluster false"]);
    assert!(audited(&kafka::ListGroupsRequest::default(), &[]).is_empty());
    assert!(audited(&kafka::OffsetForLeaderEpochRequest::default(), &[]).is_empty());
}
