//! Tests of tiered topics: broker support, and remote deletion.

use std::collections::BTreeMap;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::NodeId;

use super::*;
use crate::brokers::RegisterBroker;
use crate::configs::{AlterTarget, ConfigChange, IncrementalAlterConfigs, ResourceAlterations};
use crate::decide::Validation;
use crate::features::{TIERING_FEATURE, ottla_features};
use crate::image::RemoteDeletion;
use crate::new_topic::NewTopic;
use crate::testing::{Cluster, code_and_message};
use crate::topic_deletion::{DeleteTopics, TopicToDelete};
use crate::topics::CreateTopics;

const ENABLED: [(&str, &str); 2] =
    [("remote.log.storage.system.enable", "true"), ("ottla.remote.store", "file:///tmp/store")];

fn create(cluster: &mut Cluster, configs: &[(&str, &str)]) -> (ErrorCode, String) {
    let configs = configs.iter().map(|(key, value)| ((*key).into(), Some((*value).into())));
    let topic = NewTopic { configs: configs.collect(), ..NewTopic::with_defaults("t") };
    let reply = cluster.run(CreateTopics { topics: vec![topic], ..CreateTopics::default() });
    code_and_message(reply.topics.into_iter().next().unwrap().1)
}

fn alter(cluster: &mut Cluster, changes: &[(&str, &str)]) -> (ErrorCode, String) {
    let change = |(key, value): &(&str, &str)| ConfigChange {
        key: (*key).into(),
        operation: 0,
        value: Some((*value).into()),
    };
    let target = AlterTarget { kind: 2, name: "t".into() };
    let changes = changes.iter().map(change).collect();
    let resources = vec![ResourceAlterations { target, changes }];
    let (receiver, validation) = (Some(NodeId(0)), Validation::AndApply);
    let reply = cluster.run(IncrementalAlterConfigs { receiver, resources, validation });
    code_and_message(reply.into_iter().next().unwrap().1)
}

/// The registration of an older release without tiered storage support.
fn older_registration(cluster: &Cluster, id: i32) -> RegisterBroker {
    let before = &cluster.image.broker(NodeId(id)).unwrap().registration;
    RegisterBroker {
        id: before.id,
        incarnation: before.incarnation,
        rack: None,
        endpoints: Vec::new(),
        features: BTreeMap::new(),
        directories: before.directories.clone(),
    }
}

#[test]
fn tiered_storage_requires_support_from_every_broker() {
    let mut cluster = Cluster::with_settings(2, &ENABLED).unfinalized();
    cluster.run(older_registration(&cluster, 1)).unwrap();
    let (code, text) = create(&mut cluster, &[("remote.storage.enable", "true")]);
    assert_eq!(code, ErrorCode::InvalidConfig);
    assert!(text.starts_with("Broker 1 runs a release that does not support"), "{text}");
    assert_eq!(create(&mut cluster, &[]).0, ErrorCode::None);
    assert_eq!(cluster.image.feature_level(TIERING_FEATURE), 0, "no topic needs it");
    assert_eq!(
        alter(&mut cluster, &[("remote.storage.enable", "true")]).0,
        ErrorCode::InvalidConfig
    );

    let newer = RegisterBroker { features: ottla_features(), ..older_registration(&cluster, 1) };
    cluster.run(newer).unwrap();
    assert_eq!(alter(&mut cluster, &[("remote.storage.enable", "true")]).0, ErrorCode::None);
    assert_eq!(cluster.image.feature_level(TIERING_FEATURE), 1);
    let refused = cluster.run(older_registration(&cluster, 1)).unwrap_err();
    assert_eq!(refused.code(), ErrorCode::UnsupportedVersion);
    cluster.check_replay();
}

#[test]
fn schema_validation_requires_support_from_every_broker_and_a_registry() {
    let validated = [("ottla.value.schema.validation", "id")];
    let mut cluster = Cluster::with_settings(2, &ENABLED).unfinalized();
    assert!(create(&mut cluster, &validated).1.contains("ottla.schema.registry.listener"));
    cluster.run(older_registration(&cluster, 1)).unwrap();
    assert_eq!(create(&mut cluster, &[]).0, ErrorCode::None);
    assert!(alter(&mut cluster, &validated).1.starts_with("Broker 1 runs a release without"));

    let mut features = ottla_features();
    features.insert(crate::SCHEMA_REGISTRY_FEATURE.to_owned(), (0, 2));
    cluster.run(RegisterBroker { features, ..older_registration(&cluster, 1) }).unwrap();
    assert_eq!(alter(&mut cluster, &validated).0, ErrorCode::None);
    let refused = cluster.run(older_registration(&cluster, 1)).unwrap_err();
    assert_eq!(refused.code(), ErrorCode::UnsupportedVersion);
}

#[test]
fn disabling_tiered_storage_requires_deleting_the_objects() {
    let mut cluster = Cluster::with_settings(1, &ENABLED);
    assert_eq!(create(&mut cluster, &[("remote.storage.enable", "true")]).0, ErrorCode::None);
    let (code, text) = alter(&mut cluster, &[("remote.storage.enable", "false")]);
    assert_eq!(code, ErrorCode::InvalidConfig);
    assert!(text.starts_with("It is invalid to disable remote storage without"), "{text}");
    let changes = [("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];
    assert_eq!(alter(&mut cluster, &changes).0, ErrorCode::None);
}

#[test]
fn a_remote_deletion_is_tracked_until_it_completes() {
    let mut cluster = Cluster::with_settings(1, &ENABLED);
    let delete = || DeleteTopics { topics: vec![TopicToDelete::by_name("t")] };
    create(&mut cluster, &[("remote.storage.enable", "false")]);
    cluster.run(delete());
    assert!(cluster.image.remote_deletions().is_empty(), "it had no objects");

    create(&mut cluster, &[("remote.storage.enable", "true")]);
    let id = cluster.image.topic("t").unwrap().id;
    cluster.run(delete());
    let left = RemoteDeletion { name: "t".into(), partitions: 1 };
    assert_eq!(cluster.image.remote_deletions().get(&id), Some(&left));
    cluster.check_replay();
    assert_eq!(cluster.run(CompleteRemoteDeletion { topics: vec![id, Uuid::nil()] }), 1);
    assert_eq!(cluster.run(CompleteRemoteDeletion { topics: vec![id] }), 0, "already completed");
    assert!(cluster.image.remote_deletions().is_empty());
    cluster.check_replay();
}

#[test]
fn a_repeated_topic_id_completes_one_deletion() {
    let mut cluster = Cluster::with_settings(1, &ENABLED);
    create(&mut cluster, &[("remote.storage.enable", "true")]);
    let id = cluster.image.topic("t").unwrap().id;
    cluster.run(DeleteTopics { topics: vec![TopicToDelete::by_name("t")] });
    assert_eq!(cluster.run(CompleteRemoteDeletion { topics: vec![id, id] }), 1);
    cluster.check_replay();
}
