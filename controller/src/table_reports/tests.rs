//! Tests of the tables' records: with configs, reports, finalizing and a restore.

use std::sync::Arc;

use ottla_config::iceberg::{MODE, TABLE_NAME};
use ottla_protocol::model::{LeaderEpoch, NodeId, Offset, Timestamp};

use super::*;
use crate::testing::Cluster;
use crate::{
    AlterConfigs, AlterTarget, Backup, BrokerState, CreateTopics, DeleteTopics, FinalizeUpgrade,
    LostPartition, LostTopic, NewTopic, RegisterBroker, Release, ResourceValues, RestoreCluster,
    TableOrigin, TableState, TableSupport, TopicToDelete, Validation, ottla_features,
};

const RAW: (&str, &str) = (MODE, "raw");

fn ready(release: Release) -> Cluster {
    let mut cluster = Cluster::new(1).formed_by(release);
    register(&mut cluster);
    cluster
}

fn register(cluster: &mut Cluster) {
    let mut features = ottla_features();
    features.extend([TableSupport::Ready.to_feature()]);
    let before = cluster.image.broker(NodeId(0)).unwrap().registration.clone();
    let (id, incarnation, directories) = (before.id, before.incarnation, before.directories);
    let endpoints = Vec::new();
    cluster
        .run(RegisterBroker { id, incarnation, rack: None, endpoints, features, directories })
        .unwrap();
    cluster.set_state(0, BrokerState::Active);
}

fn owned(pairs: &[(&str, &str)]) -> Vec<(String, Option<String>)> {
    pairs.iter().map(|&(key, text)| (key.into(), Some(text.into()))).collect()
}

/// Creates the topic `t` with two partitions.
fn create(cluster: &mut Cluster, configs: &[(&str, &str)]) -> Uuid {
    let topic = NewTopic { partitions: 2, configs: owned(configs), ..NewTopic::with_defaults("t") };
    cluster.run(CreateTopics { topics: vec![topic], ..CreateTopics::default() });
    cluster.image.topic("t").unwrap().id
}

fn set(cluster: &mut Cluster, pairs: &[(&str, &str)]) {
    let target = AlterTarget { kind: 2, name: "t".to_owned() };
    let resources = vec![ResourceValues { target, values: owned(pairs) }];
    cluster.run(AlterConfigs {
        receiver: Some(NodeId(0)),
        resources,
        validation: Validation::AndApply,
    });
}

fn state(cluster: &Cluster) -> Option<TableState> {
    cluster.image.tables().of_topic(cluster.image.topic("t")?.id).cloned()
}

fn created(cluster: &Cluster, uuid: Option<&str>) -> TableReport {
    TableReport::Created {
        topic_id: cluster.image.topic("t").unwrap().id,
        epoch: state(cluster).unwrap().origin.epoch,
        location: "s3://b/t".to_owned(),
        uuid: uuid.map(str::to_owned),
    }
}

fn uuids(cluster: &Cluster) -> Vec<Option<String>> {
    state(cluster).unwrap().created.into_values().collect()
}

/// Returns the number of records.
fn report(cluster: &mut Cluster, reports: &[TableReport]) -> u64 {
    cluster.run(ReportTables(reports.to_vec()));
    cluster.check_replay();
    cluster.delta.records
}

fn end(topic_id: Uuid, logs: LogRanges) -> TableEnd {
    let (topic, name) = ("t".to_owned(), "t".to_owned());
    TableEnd { topic_id, topic, name, logs, has_table: true, at: Timestamp(7) }
}

fn ends(cluster: &Cluster) -> Vec<TableEnd> {
    cluster.image.tables().ends().cloned().collect()
}

#[test]
fn the_first_uuid_stays_until_the_name_changes_or_the_mode_is_off() {
    let mut cluster = ready(Release::CURRENT);
    create(&mut cluster, &[RAW]);
    let reports = [None, Some("first"), Some("second"), None].map(|one| created(&cluster, one));
    assert_eq!(report(&mut cluster, &reports), 2);
    assert_eq!(report(&mut cluster, &reports), 0);
    set(&mut cluster, &[(MODE, "json"), (TABLE_NAME, "t")]);
    assert_eq!(uuids(&cluster), [Some("first".to_owned())]);

    for other in [&[(MODE, "off")][..], &[], &[RAW, (TABLE_NAME, "u")]] {
        let late = [created(&cluster, Some("late"))];
        report(&mut cluster, &late);
        set(&mut cluster, other);
        assert_eq!(state(&cluster).map(|one| one.origin.name), other.get(1).map(|_| "u".into()));
        set(&mut cluster, &[RAW]);
        assert_eq!((report(&mut cluster, &late), uuids(&cluster)), (0, Vec::new()));
    }
    cluster.run(DeleteTopics { topics: vec![TopicToDelete::by_name("t")] });
    assert_eq!(cluster.image.tables(), &TablesImage::default());
}

#[test]
fn only_partitions_from_before_the_table_need_a_reported_start() {
    let mut cluster = ready(Release::CURRENT);
    let topic_id = create(&mut cluster, &[RAW]);
    let starts = |cluster: &Cluster| [0, 1, 2].map(|index| state(cluster).unwrap().start(index));
    assert_eq!(starts(&cluster), [Some(0..0), Some(0..0), Some(0..0)]);
    set(&mut cluster, &[RAW, (TABLE_NAME, "u")]);
    assert_eq!(starts(&cluster), [None, None, Some(0..0)]);
    let epoch = state(&cluster).unwrap().origin.epoch;
    let seen = |epoch, logs: LogRanges| TableReport::Starts { topic_id, epoch, logs };
    let reports = [
        seen(epoch - 1, [(0, 1..2)].into()),
        seen(epoch, [(0, 3..5)].into()),
        seen(epoch, [(0, 9..9), (1, 4..6), (2, 7..7)].into()),
    ];
    assert_eq!(report(&mut cluster, &reports), 2);
    assert_eq!(starts(&cluster), [Some(3..5), Some(4..6), Some(0..0)]);
}

#[test]
fn an_end_outlasts_its_topic_until_all_of_it_is_closed() {
    let mut cluster = ready(Release::CURRENT);
    let topic_id = create(&mut cluster, &[RAW]);
    let first = end(topic_id, [(0, 0..9), (1, 0..5)].into());
    report(&mut cluster, &[TableReport::Ended(first.clone())]);
    cluster.run(DeleteTopics { topics: vec![TopicToDelete::by_name("t")] });
    let second = TableEnd { has_table: false, ..end(topic_id, [(0, 0..3), (1, 2..8)].into()) };
    let reports = [TableReport::Ended(second), TableReport::Closed(first)];
    assert_eq!((report(&mut cluster, &reports), report(&mut cluster, &reports)), (1, 0));
    let merged = end(topic_id, [(0, 0..9), (1, 2..8)].into());
    assert_eq!(ends(&cluster), std::slice::from_ref(&merged));

    report(&mut cluster, &[TableReport::Dropped { topic_id, name: "t".to_owned() }]);
    let closed = TableReport::Closed(TableEnd { has_table: false, ..merged });
    assert_eq!(report(&mut cluster, &[closed.clone(), closed]), 1);
    assert_eq!(ends(&cluster), []);
}

#[test]
fn the_offsets_of_very_many_partitions_fit_the_records() {
    let mut cluster = ready(Release::CURRENT);
    let logs = (0..100_001).map(|index| (index, i64::MAX - 1..i64::MAX)).collect();
    let huge = end(Uuid::from_u128(9), logs);
    assert_eq!(report(&mut cluster, &[TableReport::Ended(huge.clone())]), 11);
    assert!(ends(&cluster) == [huge]);
}

#[test]
fn tables_get_their_records_only_when_the_upgrade_is_finalized() {
    let mut cluster = ready(Release::V0_4);
    let topic_id = create(&mut cluster, &[RAW]);
    report(&mut cluster, &[TableReport::Ended(end(topic_id, [(0, 0..1)].into()))]);
    assert!(!cluster.log.iter().any(|record| matches!(record, MetadataRecord::Table(_))));
    let finalize = FinalizeUpgrade {
        nodes: [].into(),
        releases: [(NodeId(0), Release::CURRENT)].into(),
        asked_at: Offset(i64::MAX),
        validation: Validation::AndApply,
    };
    cluster.run(finalize).unwrap();
    let TableOrigin { existing_partitions, predates_upgrade, .. } = state(&cluster).unwrap().origin;
    assert_eq!((existing_partitions, predates_upgrade), (2, true));
    set(&mut cluster, &[RAW, (TABLE_NAME, "u")]);
    assert!(!state(&cluster).unwrap().origin.predates_upgrade);
}

#[test]
fn a_registration_adds_the_records_that_a_finalized_cluster_lacks() {
    let mut cluster = ready(Release::CURRENT);
    create(&mut cluster, &[RAW]);
    cluster.set_state(0, BrokerState::Fenced);
    cluster.image.tables = Arc::default();
    assert_eq!(cluster.image.validate(), Err(crate::InvalidImage::Tables));
    register(&mut cluster);
    assert!(state(&cluster).unwrap().origin.predates_upgrade);
}

#[test]
fn a_restore_keeps_the_table_of_a_topic_that_keeps_its_id() {
    let mut old = ready(Release::CURRENT);
    let topic_id = create(&mut old, &[RAW]);
    let pending = end(Uuid::from_u128(9), [(0, 0..1)].into());
    let reports = [created(&old, Some("first")), TableReport::Ended(pending.clone())];
    report(&mut old, &reports);
    let backup = Backup::encode(&old.image, Timestamp(1), "test").unwrap();
    let restore = |release, id| {
        let partition = LostPartition { epoch: LeaderEpoch(1), restore_point: None };
        let topic = LostTopic {
            name: "t".into(),
            id,
            replication_factor: 1,
            configs: [(MODE.to_owned(), "raw".to_owned())].into(),
            partitions: vec![partition; 2],
        };
        let (mut new, lost) = (ready(release), Backup::decode(&backup).unwrap().image);
        let (now, validation) = (Timestamp(2), Validation::AndApply);
        new.run(RestoreCluster { topics: vec![topic], lost, schema_losses: 0, now, validation })
            .unwrap();
        new.check_replay();
        new
    };
    assert_eq!(restore(Release::CURRENT, Some(topic_id)).image.tables(), old.image.tables());
    let emptied = restore(Release::CURRENT, None);
    assert_eq!((uuids(&emptied), ends(&emptied)), (Vec::new(), vec![pending]));
    assert_eq!(restore(Release::V0_4, Some(topic_id)).image.tables(), &TablesImage::default());
}
