//! Brokers: forming a cluster, registration, epochs, removal, producer ids.

use std::sync::Arc;

use super::*;
use crate::AllocateProducerIds;
use crate::testing::Cluster;

fn register(incarnation: u128) -> RegisterBroker {
    RegisterBroker {
        id: NodeId(0),
        incarnation: Uuid::from_u128(incarnation),
        rack: None,
        endpoints: Vec::new(),
        features: crate::ottla_features(),
        directories: Vec::new(),
    }
}

#[test]
fn a_cluster_is_formed_once() {
    let mut cluster = Cluster::with_settings(0, &[("min.insync.replicas", "2")]);
    let id = cluster.image.cluster_id().to_owned();
    assert_eq!(id.len(), 22);
    let records = cluster.log.len();
    let again = FormCluster { cluster_id: Some("other".into()) };
    assert_eq!(cluster.run(again), id);
    assert_eq!(cluster.log.len(), records);
    assert_eq!(cluster.image.feature_level("metadata.version"), 33);
    let default = ConfigResource::cluster_default();
    assert_eq!(cluster.image.config(&default, "min.insync.replicas"), Some("2"));
}

#[test]
fn features_of_a_newer_release_begin_when_one_of_its_brokers_starts() {
    let mut cluster = Cluster::new(1);
    let group_version = |cluster: &Cluster| cluster.image.feature_level("group.version");
    let set = |level| MetadataRecord::Feature { name: "group.version".into(), level };
    cluster.image.apply_all(&[set(0)]).unwrap();
    cluster.set_state(0, BrokerState::Fenced);
    cluster.run(register(2)).unwrap();
    assert_eq!(group_version(&cluster), 0, "the level was set explicitly");
    let mut old = cluster.image.clone();
    Arc::make_mut(&mut old.features).remove("group.version");
    cluster.image = old;
    cluster.run(register(3)).unwrap();
    assert_eq!(group_version(&cluster), 1);
}

#[test]
fn only_a_brokers_newest_epoch_is_accepted() {
    let mut cluster = Cluster::new(0);
    let first = cluster.run(register(1)).unwrap();
    let activate = |epoch| ChangeBrokerState { id: NodeId(0), epoch, state: BrokerState::Active };
    assert!(!cluster.image.is_active(NodeId(0)));
    cluster.run(activate(first)).unwrap();
    assert!(cluster.image.is_active(NodeId(0)));
    assert_eq!(
        cluster.run(register(2)),
        Err(ControllerError::DuplicateBrokerRegistration),
        "another process while the first one is alive"
    );
    cluster.set_state(0, BrokerState::Fenced);
    let second = cluster.run(register(1)).unwrap();
    assert!(second > first);
    assert_eq!(
        cluster.run(activate(first)),
        Err(ControllerError::StaleBrokerEpoch { expected: second, found: first })
    );
    cluster.run(activate(second)).unwrap();
    cluster.set_state(0, BrokerState::Fenced);
    cluster.run(register(2)).unwrap();
    cluster.check_replay();
}

#[test]
fn a_repeated_registration_leaves_a_running_broker_alone() {
    let mut cluster = Cluster::new(0);
    let epoch = cluster.run(register(1)).unwrap();
    for state in [BrokerState::Active, BrokerState::ControlledShutdown] {
        cluster.set_state(0, state);
        let records = cluster.log.len();
        assert_eq!(cluster.run(register(1)), Ok(epoch));
        assert_eq!(cluster.log.len(), records, "{state:?}");
    }
}

#[test]
fn a_clean_shutdown_is_distinguished_from_a_crash() {
    use crate::{CreateTopics, NewTopic};
    let mut cluster = Cluster::new(3);
    cluster.set_state(0, BrokerState::ControlledShutdown);
    cluster.set_state(0, BrokerState::Fenced);
    cluster.set_state(1, BrokerState::Fenced);
    let left = |cluster: &Cluster, id| {
        let broker = cluster.image.broker(NodeId(id)).unwrap();
        (broker.fenced, broker.in_controlled_shutdown)
    };
    assert_eq!((left(&cluster, 0), left(&cluster, 1)), ((true, true), (true, false)));
    let topic = NewTopic { replication_factor: 3, ..NewTopic::with_defaults("t") };
    let reply = cluster.run(CreateTopics { topics: vec![topic], ..CreateTopics::default() });
    assert!(reply.topics[0].1.is_ok(), "a broker that will return still gets replicas");
    cluster.check_replay();
    cluster.run(register(9)).unwrap();
    cluster.set_state(0, BrokerState::Active);
    assert_eq!(left(&cluster, 0), (false, false));
}

#[test]
fn a_disk_that_came_back_empty_is_another_replica() {
    use crate::{CreateTopics, NewTopic};
    use ottla_protocol::model::PartitionId;
    let mut cluster = Cluster::new(3);
    let lists = [vec![0, 1, 2], vec![0]];
    let assignments =
        (0..).map(PartitionId).zip(lists.iter().map(|ids| crate::testing::nodes(ids)));
    let topics = assignments
        .map(|(at, nodes)| NewTopic {
            assignments: vec![(PartitionId(0), nodes)],
            ..NewTopic::with_defaults(format!("t{at}"))
        })
        .collect();
    cluster.run(CreateTopics { topics, ..CreateTopics::default() });
    let before = cluster.image.broker(NodeId(0)).unwrap().registration.directories.clone();
    let held = |cluster: &Cluster, topic: &str| {
        cluster.image.topic(topic).unwrap().partitions[0].directory_of(NodeId(0)).unwrap()
    };
    assert_eq!((held(&cluster, "t0"), held(&cluster, "t1")), (before[0], before[0]));
    cluster.set_state(0, BrokerState::Fenced);
    let fresh = Uuid::from_u128(7 << 100);
    cluster.run(RegisterBroker { directories: vec![fresh], ..register(9) }).unwrap();
    assert_eq!(held(&cluster, "t0"), fresh, "the replica is rebuilt from its peers");
    assert_eq!(held(&cluster, "t1"), before[0], "a sole replica stays on the lost directory");
    cluster.check_replay();
}

#[test]
fn a_broker_is_unregistered_once() {
    let mut cluster = Cluster::new(1);
    cluster.run(UnregisterBroker { id: NodeId(0) }).unwrap();
    let error = cluster.run(UnregisterBroker { id: NodeId(0) }).unwrap_err();
    assert_eq!(error.to_string(), "Broker ID 0 is not currently registered");
    cluster.check_replay();
}

#[test]
fn blocks_of_producer_ids_do_not_overlap() {
    let mut cluster = Cluster::new(1);
    let firsts: Vec<i64> =
        (0..3).map(|_| cluster.run(AllocateProducerIds).unwrap().first.0).collect();
    // More than a block apart, because a log that lost its end must not repeat the next block.
    assert!(firsts.is_sorted_by(|a, b| a + 1_000 < *b), "{firsts:?}");
    cluster.check_replay();
}

#[test]
fn each_cluster_starts_its_producer_ids_somewhere_else() {
    use crate::{Command as _, DecideContext};

    let cluster = Cluster::new(1);
    let mut firsts = [1_u128, 2, 3].map(|seed| {
        let mut context = DecideContext::new(&cluster.settings, seed);
        AllocateProducerIds.decide(&cluster.image, &mut context).reply.unwrap().first.0
    });
    firsts.sort_unstable();
    assert!(firsts.iter().all(|first| (1 << 40..1 << 53).contains(first)), "{firsts:?}");
    assert!(firsts.windows(2).all(|pair| pair[1] - pair[0] > 1 << 32), "{firsts:?}");
}
