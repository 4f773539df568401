//! Tests of creating mirror topics and following their source.

use ottla_protocol::error_code::ErrorCode;

use super::*;
use crate::release::Release;
use crate::testing::Cluster;
use crate::upgrade::finalizing_record;
use crate::{Backup, CreatePartitions, CreateTopics, DeleteTopics, TopicToDelete};

const ID: Uuid = Uuid::from_u128(7 << 100);

struct Define;

impl Command for Define {
    type Reply = ();

    fn decide(self, _: &MetadataImage, _: &mut DecideContext<'_>) -> Decision<()> {
        let definition = Some(Mirror::of_everything("source".to_owned()));
        let record = MirrorRecord::Definition { name: "m".to_owned(), definition };
        Decision { records: vec![MetadataRecord::Mirror(record)], reply: () }
    }
}

fn source(partitions: usize, configs: &[(&str, &str)]) -> SourceTopic {
    SourceTopic {
        name: "t".to_owned(),
        id: ID,
        epoch: LeaderEpoch(21),
        starts: vec![Offset(5); partitions],
        configs: configs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        overrides: configs.iter().map(|(key, _)| key.to_string()).collect(),
        may_share_objects: false,
        adopt: false,
    }
}

fn sync(cluster: &mut Cluster, topic: SourceTopic) -> SyncedTopics {
    cluster.run(Define);
    let (mirror, topics) = ("m".to_owned(), vec![topic]);
    cluster.run(SyncMirrorTopics { mirror, preview: None, topics, now: Timestamp(1) })
}

#[test]
fn a_copy_follows_partitions_and_valid_configs_and_reports_the_others() {
    let mut cluster = Cluster::new(1);
    let configs = [("retention.ms", "-1"), ("min.insync.replicas", "2"), ("segment.bytes", "x")];
    let synced = sync(&mut cluster, source(1, &configs));
    let omitted: Vec<&str> = synced.omitted.iter().map(|(_, key)| key.as_str()).collect();
    assert_eq!(omitted, ["min.insync.replicas", "segment.bytes"]);
    assert_eq!(cluster.image.topic_configs("t").unwrap()["retention.ms"], "-1");

    sync(&mut cluster, source(3, &[("retention.ms", "9")]));
    assert_eq!(cluster.image.topic_configs("t").unwrap()["retention.ms"], "9");
    let topic = cluster.image.topic_by_id(ID).unwrap();
    let epochs: Vec<i32> = topic.partitions.iter().map(|one| one.leader_epoch.0).collect();
    assert_eq!(epochs, [100_021; 3]);

    let topics = vec![NewPartitions { name: "t".to_owned(), count: 9, assignments: None }];
    let grown = cluster.run(CreatePartitions { topics, ..CreatePartitions::default() });
    assert_eq!(grown[0].1.as_ref().unwrap_err().code(), ErrorCode::PolicyViolation);
}

#[test]
fn a_new_copy_gets_a_new_id_and_all_survives_a_snapshot_but_no_backup() {
    let mut cluster = Cluster::new(1);
    sync(&mut cluster, source(1, &[]));
    cluster.run(DeleteTopics { topics: vec![TopicToDelete::by_id(ID)] });
    sync(&mut cluster, source(1, &[]));
    assert_ne!(cluster.image.topic("t").unwrap().id, ID);

    let records = cluster.image.snapshot().into_iter();
    let records: Vec<_> =
        records.map(|record| MetadataRecord::decode(&record.encode().unwrap()).unwrap()).collect();
    let mut image = MetadataImage::default();
    image.apply_all(&records).unwrap();
    assert_eq!(image.mirrors(), cluster.image.mirrors());
    let backup = Backup::decode(&Backup::encode(&image, Timestamp(0), "").unwrap()).unwrap();
    assert_eq!(backup.image.mirrors().record_count(), 0);
}

#[test]
fn an_existing_topic_becomes_a_copy_only_on_request() {
    let mut cluster = Cluster::new(1);
    cluster.run(CreateTopics { topics: vec![NewTopic::with_defaults("t")], ..Default::default() });
    assert!(sync(&mut cluster, source(2, &[])).failed[0].1.cause.contains("exists"));
    assert_eq!(sync(&mut cluster, SourceTopic { adopt: true, ..source(2, &[]) }).failed, []);
    let (_, state) = cluster.image.mirrors().topics_of("m").next().unwrap();
    assert_eq!(Vec::from_iter(state.partitions.iter().map(|one| one.start.0)), [0, 5]);
}

/// The file has records that a running cluster wrote.
#[test]
fn stored_mirror_records_keep_their_format() {
    let lines = include_str!("format-5.jsonl").lines();
    assert_eq!(lines.clone().count(), 5);
    for line in lines {
        assert_eq!(MetadataRecord::decode(line.as_bytes()).unwrap().encode().unwrap(), line);
    }
}

#[test]
fn the_old_timestamp_limit_applies_unless_a_new_one_is_set() {
    let ([after, before], unlimited) = (TIMESTAMP_LIMITS, &*i64::MAX.to_string());
    for (configs, expected) in [
        (&[(TIMESTAMP_DIFFERENCE, unlimited)][..], [unlimited, unlimited]),
        (&[(TIMESTAMP_DIFFERENCE, "9"), (after, "5"), (before, unlimited)], ["5", "9"]),
    ] {
        let mut topic = source(1, configs);
        topic.translate_configs();
        assert_eq!(TIMESTAMP_LIMITS.map(|key| &*topic.configs[key]), expected);
    }
}

#[test]
fn the_name_of_a_promoted_topic_is_stored_once_the_upgrade_is_finalized() {
    for (release, is_stored) in [(Release::V0_2, false), (Release::V0_3, true)] {
        let mut cluster = Cluster::new(1);
        sync(&mut cluster, source(1, &[]));
        let old = MirrorTopic::clone(cluster.image.mirrors().topic(ID).unwrap());
        let state = MirrorTopic { phase: MirrorPhase::Promoted, is_fenced: true, ..old };
        let promotion = MetadataRecord::Mirror(MirrorRecord::Topic { id: ID, state });
        let records =
            [finalizing_record(release), promotion, MetadataRecord::TopicRemoved { id: ID }];
        cluster.image.apply_all(&records).unwrap();
        let mut image = MetadataImage::default();
        image.apply_all(&cluster.image.snapshot()).unwrap();
        let mirrors = image.mirrors();
        assert_eq!([mirrors.was_promoted("m", "t"), mirrors.was_fenced("t")], [is_stored; 2]);
        assert_eq!(mirrors.to_records().map(|record| record.release()).max(), Some(release));
    }
}
