//! Tests of when a topic may have an Iceberg table.

use ottla_config::iceberg::{MODE, TABLE_NAME};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::NodeId;

use super::*;
use crate::brokers::{BrokerState, RegisterBroker};
use crate::configs::{AlterConfigs, AlterTarget, ResourceValues};
use crate::decide::Validation;
use crate::features::ottla_features;
use crate::new_topic::NewTopic;
use crate::testing::Cluster;
use crate::topics::CreateTopics;

const RAW: (&str, &str) = (MODE, "raw");

/// `None` registers an earlier release.
fn register(
    cluster: &mut Cluster,
    id: i32,
    support: Option<TableSupport>,
) -> Result<(), ControllerError> {
    let mut features = ottla_features();
    features.remove(ICEBERG_FEATURE);
    features.extend(support.map(TableSupport::to_feature));
    let before = &cluster.image.broker(NodeId(id)).unwrap().registration;
    let command = RegisterBroker {
        id: before.id,
        incarnation: before.incarnation,
        rack: None,
        endpoints: Vec::new(),
        features,
        directories: before.directories.clone(),
    };
    cluster.run(command).map(drop)
}

/// Two brokers that can write tables, and the topics `a` and `A`.
fn ready() -> Cluster {
    let mut cluster = Cluster::with_settings(2, &[]);
    let topics = ["a", "A", "_schemas"].map(NewTopic::with_defaults).into();
    cluster.run(CreateTopics { topics, ..CreateTopics::default() });
    for id in 0..2 {
        register(&mut cluster, id, Some(TableSupport::Ready)).unwrap();
        cluster.set_state(id, BrokerState::Active);
    }
    cluster
}

/// Replaces the topics' configs in one request, and returns the errors.
fn set(cluster: &mut Cluster, topics: &[&str], pairs: &[(&str, &str)]) -> String {
    let resource = |name: &&str| ResourceValues {
        target: AlterTarget { kind: 2, name: (*name).to_owned() },
        values: pairs.iter().map(|&(key, text)| (key.into(), Some(text.into()))).collect(),
    };
    let resources = topics.iter().map(resource).collect();
    let reply = cluster.run(AlterConfigs {
        receiver: Some(NodeId(0)),
        resources,
        validation: Validation::AndApply,
    });
    reply.into_iter().filter_map(|(_, result)| Some(result.err()?.to_string())).collect()
}

#[test]
fn no_key_is_stored_while_a_rollback_is_possible() {
    let mut cluster = ready().unfinalized();
    assert!(set(&mut cluster, &["a"], &[(MODE, "off")]).contains("finalize-upgrade"));
}

#[test]
fn column_rules_wait_until_0_2_cannot_return() {
    for pair in [(iceberg::COLUMN_TYPES, "a:long"), ("ottla.iceberg.partition.by", "город")] {
        let mut cluster = ready().formed_by(crate::Release::V0_2);
        assert!(set(&mut cluster, &["a"], &[pair]).contains("finalize-upgrade"));
        assert_eq!(set(&mut ready(), &["a"], &[pair]), "");
    }
}

#[test]
fn every_broker_must_be_able_to_write_tables() {
    let mut cluster = ready();
    for (support, reason) in [
        (None, "runs a release without Iceberg"),
        (Some(TableSupport::NotBuilt), "cargo feature"),
        (Some(TableSupport::NoStore), "ottla.iceberg.store"),
        (Some(TableSupport::NeedsEncryption), "ottla.iceberg.allow.unencrypted"),
    ] {
        register(&mut cluster, 1, support).unwrap();
        let end = cluster.image.end();
        let error = set(&mut cluster, &["a"], &[RAW, ("retention.ms", "1")]);
        assert!(error.starts_with("Broker 1") && error.contains(reason), "{error}");
        assert_eq!(cluster.image.end(), end);
    }
}

#[test]
fn an_earlier_release_joins_only_after_the_keys_are_removed() {
    let mut cluster = ready();
    assert_eq!(set(&mut cluster, &["a"], &[RAW]), "");
    register(&mut cluster, 1, Some(TableSupport::NoStore)).unwrap();
    assert_eq!(set(&mut cluster, &["a"], &[RAW, ("retention.ms", "1")]), "");
    assert_eq!(set(&mut cluster, &["a"], &[(MODE, "off")]), "");
    assert_eq!(register(&mut cluster, 1, None).unwrap_err().code(), ErrorCode::UnsupportedVersion);
    assert_eq!(set(&mut cluster, &["a"], &[]), "");
    register(&mut cluster, 1, None).unwrap();
}

#[test]
fn internal_topics_and_schemas_without_a_registry_are_refused() {
    let mut cluster = ready();
    assert!(set(&mut cluster, &["_schemas"], &[RAW]).contains("internal topic"));
    assert!(set(&mut cluster, &["a"], &[(MODE, "schema")]).contains("registry.listener"));
}

#[test]
fn two_topics_cannot_share_a_table_name() {
    let mut cluster = ready();
    assert!(set(&mut cluster, &["a", "A"], &[RAW]).starts_with("Topic a already has"));
    assert!(set(&mut cluster, &["A"], &[RAW]).starts_with("Topic a already has"));
    assert_eq!(set(&mut cluster, &["A"], &[RAW, (TABLE_NAME, "b")]), "");
}

#[test]
fn only_a_created_topic_reserves_its_table_name() {
    let topic = |(name, replication_factor)| NewTopic {
        configs: vec![(MODE.into(), Some("raw".into()))],
        replication_factor,
        ..NewTopic::with_defaults(name)
    };
    let topics = [("xy", 9), ("xY", 1), ("XY", 1)].map(topic).into();
    let reply = ready().run(CreateTopics { topics, ..CreateTopics::default() });
    let created: Vec<bool> = reply.topics.iter().map(|(_, result)| result.is_ok()).collect();
    assert_eq!(created, [false, true, false]);
}
