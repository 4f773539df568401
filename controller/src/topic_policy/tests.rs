//! Tests that each command of a client applies the topic policy.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::PartitionId;

use super::*;
use crate::brokers::{BrokerState, UnregisterBroker};
use crate::configs::{AlterTarget, ConfigChange, IncrementalAlterConfigs, ResourceAlterations};
use crate::decide::Validation;
use crate::new_topic::NewTopic;
use crate::partitions::{CreatePartitions, NewPartitions};
use crate::reassignments::{
    AlterPartitionReassignments, ReplicationFactorChange, TopicReassignments,
};
use crate::release::Release;
use crate::testing::{Cluster, nodes};
use crate::topics::CreateTopics;

const RULES: &str = r#"[{"name": "names", "require": "(prod|dev)-.+"},
    {"name": "prod", "topics": "prod-.+", "partitions": {"max": 4}, "replicas": {"min": 3},
     "configs": {"retention.ms": {"max": 1000}}}]"#;
const BROKERS: (ResourceType, &str) = (ResourceType::Broker, "");

type Outcome = Result<(), ControllerError>;

fn set(
    cluster: &mut Cluster,
    (kind, name): (ResourceType, &str),
    key: &str,
    value: Option<&str>,
) -> Outcome {
    let change = ConfigChange {
        key: key.to_owned(),
        operation: value.is_none().into(),
        value: value.map(str::to_owned),
    };
    let resources = vec![ResourceAlterations {
        target: AlterTarget { kind: kind.id(), name: name.to_owned() },
        changes: vec![change],
    }];
    let receiver = Some(cluster.settings.node_id);
    cluster
        .run(IncrementalAlterConfigs { receiver, resources, validation: Validation::AndApply })
        .remove(0)
        .1
}

fn create(
    cluster: &mut Cluster,
    name: &str,
    replication_factor: i16,
    retention: Option<&str>,
) -> Outcome {
    let configs =
        Vec::from_iter(retention.map(|ms| ("retention.ms".to_owned(), Some(ms.to_owned()))));
    let topics = vec![NewTopic {
        name: name.to_owned(),
        partitions: 1,
        replication_factor,
        assignments: Vec::new(),
        configs,
    }];
    cluster.run(CreateTopics { topics, ..CreateTopics::default() }).topics.remove(0).1.map(drop)
}

fn reassign(cluster: &mut Cluster, topic: &str, to: &[i32]) -> Outcome {
    let topics = vec![TopicReassignments {
        topic: topic.to_owned(),
        partitions: vec![(PartitionId(0), Some(nodes(to)))],
    }];
    cluster
        .run(AlterPartitionReassignments {
            topics,
            factor_change: ReplicationFactorChange::Allowed,
        })
        .remove(0)
        .1
        .remove(0)
        .1
}

/// The broker reports a file with this setting and a password.
fn report(cluster: &mut Cluster, broker: i32, setting: (&str, &str)) {
    let file = [setting, ("ssl.key.password", "secret")].map(|(a, b)| (a.into(), b.into()));
    let values = Some(crate::RecordBrokerDefaults::select(&file.into()));
    cluster.run(crate::RecordBrokerDefaults { broker: NodeId(broker), values });
}

#[track_caller]
fn assert_violates(outcome: Outcome, part: &str) {
    let error = outcome.unwrap_err();
    assert_eq!(error.code(), ErrorCode::PolicyViolation, "{error}");
    assert!(error.to_string().contains(part), "{error}");
}

#[test]
fn no_command_takes_a_topic_past_a_limit() {
    let cluster =
        &mut Cluster::with_settings(3, &[(KEY, RULES), ("ottla.audit.log", "topic:audit")]);
    assert_violates(create(cluster, "orders", 3, None), "'names': its name must match");
    assert_violates(
        create(cluster, "prod-a", 3, None),
        "retention.ms is 604800000, but the maximum is 1000",
    );
    assert_violates(create(cluster, "prod-a", 2, Some("5")), "factor is 2, but the minimum is 3");
    for name in ["dev-a", "__consumer_offsets", "_schemas", "audit"] {
        create(cluster, name, 1, None).unwrap();
    }
    create(cluster, "prod-a", 3, Some("5")).unwrap();
    let topic = (ResourceType::Topic, "prod-a");
    assert_violates(set(cluster, topic, "retention.ms", Some("-1")), "unlimited");
    assert_violates(set(cluster, topic, "retention.ms", None), "604800000");
    assert_violates(reassign(cluster, "prod-a", &[0, 1]), "factor is 2");
    let topics = vec![NewPartitions { name: "prod-a".to_owned(), count: 5, assignments: None }];
    assert_violates(
        cluster.run(CreatePartitions { topics, validation: Validation::Only }).remove(0).1,
        "partitions is 5",
    );
    set(cluster, BROKERS, "log.retention.ms", Some("900")).unwrap();
    set(cluster, topic, "retention.ms", None).unwrap();
    assert_violates(set(cluster, BROKERS, "log.retention.ms", Some("2000")), "'prod-a'");
}

#[test]
fn the_defaults_of_every_broker_count_and_not_the_controllers() {
    let cluster = &mut Cluster::with_settings(3, &[(KEY, RULES), ("log.retention.hours", "9")]);
    (0..3).for_each(|broker| report(cluster, broker, ("log.retention.ms", "900")));
    create(cluster, "prod-a", 3, None).unwrap();
    create(cluster, "prod-b", 3, Some("5")).unwrap();
    report(cluster, 2, ("log.retention.minutes", "1"));
    assert_violates(create(cluster, "prod-c", 3, None), "retention.ms is 60000");
    assert_violates(set(cluster, (ResourceType::Topic, "prod-b"), "retention.ms", None), "60000");
    assert!(!format!("{:?}", cluster.log).contains("secret"));
    cluster.check_replay();
}

#[test]
fn the_defaults_of_a_stopped_broker_count_until_it_is_removed() {
    let cluster = &mut Cluster::with_settings(4, &[(KEY, RULES)]);
    (0..3).for_each(|broker| report(cluster, broker, ("log.retention.ms", "900")));
    report(cluster, 3, ("log.retention.ms", "5000"));
    cluster.set_state(3, BrokerState::Fenced);
    let cause = "The default is that of broker 3.";
    assert_violates(create(cluster, "prod-a", 3, None), "retention.ms is 5000");
    assert_violates(create(cluster, "prod-a", 3, None), cause);
    let unrelated = create(cluster, "orders", 3, None).unwrap_err().to_string();
    assert!(!unrelated.contains("The default"), "{unrelated}");
    create(cluster, "prod-b", 3, Some("5")).unwrap();
    assert_violates(set(cluster, (ResourceType::Topic, "prod-b"), "retention.ms", None), cause);
    cluster.run(UnregisterBroker { id: NodeId(3) }).unwrap();
    create(cluster, "prod-a", 3, None).unwrap();
}

#[test]
fn a_stopped_broker_without_known_defaults_refuses_no_topic() {
    let cluster = &mut Cluster::with_settings(4, &[(KEY, RULES)]);
    (0..3).for_each(|broker| report(cluster, broker, ("log.retention.ms", "900")));
    cluster.set_state(3, BrokerState::Fenced);
    create(cluster, "prod-a", 3, None).unwrap();
}

#[test]
fn a_topic_from_before_the_rules_stays_editable() {
    let cluster = &mut Cluster::new(3);
    create(cluster, "prod-a", 1, None).unwrap();
    set(cluster, BROKERS, KEY, Some(RULES)).unwrap();
    set(cluster, (ResourceType::Topic, "prod-a"), "segment.ms", Some("99999")).unwrap();
    reassign(cluster, "prod-a", &[2]).unwrap();
    set(cluster, BROKERS, KEY, Some("[{}]")).unwrap_err();
    assert_violates(create(cluster, "other", 1, None), "names");
}

#[test]
fn new_keys_wait_until_the_upgrade_is_finalized() {
    let cluster = &mut Cluster::new(1).formed_by(Release::V0_2);
    for (target, key, value) in [
        (BROKERS, KEY, RULES),
        (BROKERS, "ottla.share.delivery.delay.ms", "5"),
        ((ResourceType::Group, "g"), "ottla.share.retry.backoff.ms", "5"),
    ] {
        let error = set(cluster, target, key, Some(value)).unwrap_err();
        assert!(error.to_string().contains("finalize-upgrade"), "{error}");
    }
}
