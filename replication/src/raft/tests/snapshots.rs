//! Tests snapshot transfers: a replica that lacks purged entries gets another replica's log and then works
//! normally, whenever it crashes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::impls::EmptyNode;
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use ottla_protocol::model::{Offset, Timestamp, Uuid};
use ottla_protocol::records::{Batch as RecordBatch, BatchBuilder, Compression, HEADER, NewRecord};
use ottla_storage::cleaner::range::CompactionSettings;
use ottla_storage::cleaner::{CleanRun, OffsetMapOptions, Unlimited};
use ottla_storage::fs::{FileSystem, OpenMode};
use ottla_storage::log_dir::{DirStage, PartitionDirName};
use ottla_storage::{AppendOrigin, CleanupPolicy, LeaderBatch, LogSettings};

use super::cluster::{Cluster, batch, replica, simulate, submit};
use super::network::Factory;
use super::scenarios::{after_retention, retain};
use crate::partition::group::PurgeUrgency;
use crate::partition::{AckLevel, Outcome, SubmittedBatch};

fn keyed(key: &str, value: &str) -> LeaderBatch {
    let mut builder = BatchBuilder::new(Compression::NONE);
    let record = NewRecord {
        key: Some(key.as_bytes()),
        value: Some(value.as_bytes()),
        ..NewRecord::at(Timestamp(1_700_000_000_000))
    };
    builder.push(record).unwrap();
    let bytes = builder.build().unwrap();
    let header = *RecordBatch::parse(&bytes).unwrap().header();
    LeaderBatch { header, payload: bytes.slice(HEADER..) }
}

async fn put(cluster: &Cluster, node: usize, key: &str, value: &str) {
    let put =
        submit(cluster.partition(node), cluster.now(), keyed(key, value), AckLevel::Committed);
    let outcome = put.await;
    assert!(matches!(outcome, Outcome::Committed(_)), "{key} = {value}: {outcome:?}");
}

/// The latest value of each key, and the number of records.
fn latest(cluster: &Cluster, node: usize) -> (BTreeMap<String, String>, usize) {
    let bytes = cluster.committed_bytes(node);
    let mut rest = &bytes[..];
    let (mut latest, mut records) = (BTreeMap::new(), 0);
    while !rest.is_empty() {
        let batch = RecordBatch::parse(rest).unwrap();
        batch.check_crc().unwrap();
        for record in batch.records(1 << 20).unwrap().iter() {
            let record = record.unwrap();
            let text = |bytes: Option<&[u8]>| String::from_utf8(bytes.unwrap().to_vec()).unwrap();
            latest.insert(text(record.key), text(record.value));
            records += 1;
        }
        rest = &rest[batch.header().size()..];
    }
    (latest, records)
}

/// Compacts the cleanable part of a node's log, as `Replicas` does.
fn compact(cluster: &Cluster, node: usize) {
    let (partition, now) = (cluster.partition(node), cluster.now());
    let settings = CompactionSettings { dirty_ratio_min: 0.0, ..CompactionSettings::default() };
    let purged = partition.cleanable_segments_end();
    let plan = partition.maintain(|log, _| {
        let range = log.cleanable_range(None, purged, &settings, now.wall).unwrap();
        log.clean_plan(&range, &settings).unwrap()
    });
    let mut budget = Unlimited;
    let memory = OffsetMapOptions { bytes: 1 << 16, seeds: [1, 2] };
    let mut run = CleanRun::start(plan.unwrap(), memory, now.wall, &mut budget).unwrap();
    while let Some(group) = run.next_group(&mut budget).unwrap() {
        partition.maintain(|log, _| log.swap_in(group, now)).unwrap().unwrap();
    }
}

pub(super) async fn purge_closed(cluster: &Cluster) {
    for node in (0..cluster.nodes.len()).filter(|node| cluster.is_up(*node)) {
        cluster.partition(node).purge_closed_segments(PurgeUrgency::Normal);
    }
    tokio::time::sleep(Duration::from_millis(500)).await;
}

pub(super) async fn compacted(seed: u64, nodes: i32) -> Cluster {
    let mut cluster = Cluster::new(seed, nodes);
    cluster.settings = LogSettings {
        cleanup: CleanupPolicy::Compact,
        segment_bytes: 1000,
        ..LogSettings::default()
    };
    cluster.form().await;
    cluster
}

pub(super) async fn fill(cluster: &Cluster, leader: usize, count: usize) {
    for index in 0..count {
        put(cluster, leader, &format!("key {}", index % 7), &format!("value {index}")).await;
    }
}

#[test]
fn every_replica_compacts_to_the_same_latest_values() {
    simulate(async {
        let mut cluster = compacted(1, 3).await;
        let leader = cluster.leader().await;
        fill(&cluster, leader, 100).await;
        cluster.converge().await;
        purge_closed(&cluster).await;
        for node in 0..3 {
            compact(&cluster, node);
        }
        fill(&cluster, leader, 9).await;
        cluster.converge().await;
        let (expected, _) = latest(&cluster, leader);
        for node in 0..3 {
            let (found, records) = latest(&cluster, node);
            assert_eq!(found, expected, "node {node}");
            assert!(records < 50, "{records} records on {node}");
        }
        for node in 0..3 {
            cluster.crash(node);
            cluster.start(node).await.unwrap();
        }
        let leader = cluster.leader().await;
        cluster.converge().await;
        for node in 0..3 {
            assert_eq!(latest(&cluster, node).0, expected, "node {node} after a crash");
        }
        fill(&cluster, leader, 3).await;
    });
}

#[test]
fn a_returning_replica_gets_a_compacted_log_as_a_snapshot() {
    simulate(async {
        let mut cluster = compacted(2, 3).await;
        let leader = cluster.leader().await;
        let lagging = (leader + 1) % 3;
        fill(&cluster, leader, 10).await;
        cluster.converge().await;
        // Check the followers' progress, as the broker does regularly for the ISR.
        assert_eq!(cluster.group(leader).followers().len(), 2);
        cluster.crash(lagging);
        fill(&cluster, leader, 100).await;
        // The purge waits for a replica only while it counts as keeping up.
        purge_closed(&cluster).await;
        tokio::time::sleep(Duration::from_secs(12)).await;
        assert_eq!(cluster.partition(leader).cleanable_end(), Offset::ZERO);
        tokio::time::sleep(Duration::from_secs(19)).await;
        fill(&cluster, leader, 1).await;
        purge_closed(&cluster).await;
        let purged = cluster.partition(leader).cleanable_end();
        assert!(purged > Offset(50), "settled up to {purged}");
        compact(&cluster, leader);
        cluster.start(lagging).await.unwrap();
        cluster.converge().await;
        let (snapshots, bytes) = cluster.net.with(|links| (links.snapshots, links.snapshot_bytes));
        assert!(snapshots > 0 && bytes > 500, "{snapshots} snapshots of {bytes} bytes");
        let expected = latest(&cluster, leader);
        assert_eq!(latest(&cluster, lagging), expected);
        cluster.crash(lagging);
        cluster.start(lagging).await.unwrap();
        cluster.converge().await;
        assert_eq!(latest(&cluster, lagging), expected);
        // The replica can lead.
        let leader = cluster.leader().await;
        if leader != lagging {
            cluster.group(leader).transfer_leadership(cluster.nodes[lagging].id).await.unwrap();
        }
        let leader = cluster.leader().await;
        fill(&cluster, leader, 5).await;
        cluster.converge().await;
    });
}

#[test]
fn a_snapshot_has_only_what_a_replica_lacks_unless_that_knows_no_offers_or_rejects_it() {
    for (refuses_offers, is_rejected) in [(false, false), (true, false), (false, true)] {
        simulate(async {
            let mut cluster = compacted(2, 3).await;
            cluster.net.with(|links| links.refuses_offers = refuses_offers);
            cluster.net.with(|links| links.breaks_partial_copies = is_rejected);
            let leader = cluster.leader().await;
            let (partition, stopped) = (cluster.partition(leader).clone(), (leader + 1) % 3);
            partition
                .maintain(|log, _| log.on_cleaner_scan(Offset::ZERO, Some(Offset::ZERO)))
                .unwrap();
            fill(&cluster, leader, 150).await;
            cluster.converge().await;
            let size = || partition.inspect(|log, _| log.size_bytes()).unwrap();
            let had = size();
            cluster.crash(stopped);
            tokio::time::sleep(Duration::from_secs(31)).await;
            fill(&cluster, leader, 40).await;
            purge_closed(&cluster).await;
            cluster.start(stopped).await.unwrap();
            cluster.converge().await;
            assert_eq!(latest(&cluster, stopped), latest(&cluster, leader));
            let (version, bytes) =
                cluster.net.with(|links| (links.snapshot_version, links.snapshot_bytes));
            assert_eq!(version, Some(if refuses_offers { 1 } else { 3 }));
            let is_whole = refuses_offers || is_rejected;
            assert!(if is_whole { bytes > had } else { bytes < had / 3 }, "{bytes} of {had}");
        });
    }
}

#[test]
fn only_a_follower_that_lags_and_advances_counts_as_copying() {
    simulate(async {
        let mut cluster = compacted(4, 3).await;
        let leader = cluster.leader().await;
        let (group, lagging) =
            (cluster.partition(leader).running_group().unwrap(), (leader + 1) % 3);
        fill(&cluster, leader, 5).await;
        cluster.converge().await;
        assert!(!group.has_copying_follower());
        let id = cluster.nodes[lagging].id;
        cluster.net.with(|links| links.slow.insert(id));
        fill(&cluster, leader, 5).await;
        tokio::time::sleep(Duration::from_secs(31)).await;
        assert!(!group.has_copying_follower(), "it only responds");
        // It reaches what was the log's end long ago.
        tokio::time::sleep(Duration::from_secs(31)).await;
        cluster.net.with(|links| links.slow.remove(&id));
        cluster.converge().await;
        cluster.net.with(|links| links.slow.insert(id));
        fill(&cluster, leader, 5).await;
        assert!(group.has_copying_follower());
        cluster.crash(lagging);
        tokio::time::sleep(Duration::from_secs(31)).await;
        assert!(!group.has_copying_follower());
    });
}

#[test]
fn an_empty_directory_gets_a_compacted_log_and_votes() {
    simulate(async {
        let mut cluster = compacted(3, 4).await;
        let leader = cluster.leader().await;
        fill(&cluster, leader, 100).await;
        cluster.converge().await;
        purge_closed(&cluster).await;
        for node in 0..3 {
            compact(&cluster, node);
        }
        let group = cluster.group(leader).clone();
        cluster.start(3).await.unwrap();
        group.add_learner(replica(4)).await.unwrap();
        cluster.converge().await;
        assert_eq!(latest(&cluster, 3), latest(&cluster, leader));
        let leaves = (leader + 1) % 3;
        let stay = (0..4).filter(|node| *node != leaves).map(|node| replica(node as i32 + 1));
        group.change_voters(stay.collect::<BTreeSet<_>>()).await.unwrap();
        cluster.crash(leaves);
        fill(&cluster, leader, 5).await;
        cluster.converge().await;
        assert_eq!(latest(&cluster, 3), latest(&cluster, leader));
    });
}

#[test]
fn compaction_spares_the_entries_in_the_segment_of_an_adopted_logs_end() {
    simulate(async {
        let mut cluster = Cluster::new(4, 2);
        cluster.settings.cleanup = CleanupPolicy::Compact;
        cluster.settings.segment_bytes = 1000;
        cluster.start_unreplicated(0).await;
        submit(cluster.unreplicated(0), cluster.now(), keyed("a", "b"), AckLevel::Committed).await;
        cluster.adopt(0).await;
        cluster.leader().await;
        // The cleaner drops a record without a key wherever it drops an aborted one.
        let mut builder = BatchBuilder::new(Compression::NONE);
        builder.push(NewRecord::at(Timestamp(1_700_000_000_000))).unwrap();
        let bytes = builder.build().unwrap();
        let header = *RecordBatch::parse(&bytes).unwrap().header();
        let keyless = LeaderBatch { header, payload: bytes.slice(HEADER..) };
        submit(cluster.partition(0), cluster.now(), keyless, AckLevel::Committed).await;
        fill(&cluster, 0, 30).await;
        let size = || cluster.partition(0).inspect(|log, _| log.size_bytes()).unwrap();
        let before = size();
        compact(&cluster, 0);
        assert_eq!(size(), before);
        purge_closed(&cluster).await;
        compact(&cluster, 0);
        assert!(size() < before);
    });
}

#[test]
fn a_compacted_log_of_one_replica_becomes_a_group() {
    simulate(async {
        let mut cluster = Cluster::new(4, 2);
        cluster.settings.cleanup = CleanupPolicy::Compact;
        cluster.settings.segment_bytes = 1000;
        cluster.start_unreplicated(0).await;
        for index in 0..60 {
            let batch = keyed(&format!("key {}", index % 7), &format!("value {index}"));
            let put =
                submit(cluster.unreplicated(0), cluster.now(), batch, AckLevel::Committed).await;
            assert!(matches!(put, Outcome::Committed(_)), "{put:?}");
        }
        cluster.adopt(0).await;
        compact(&cluster, 0);
        cluster.leader().await;
        cluster.start(1).await.unwrap();
        cluster.group(0).add_learner(replica(2)).await.unwrap();
        fill(&cluster, 0, 3).await;
        cluster.converge().await;
        let (values, records) = latest(&cluster, 1);
        assert_eq!((&values, records), (&latest(&cluster, 0).0, latest(&cluster, 0).1));
        assert!(values.len() == 7 && records < 40, "{records} records");
    });
}

/// Retention or DeleteRecords deletes nearly all records while a replica is down.
async fn delete_while_down(delete_records: bool) {
    let mut cluster = Cluster::formed(5).await;
    let leader = cluster.leader().await;
    let lagging = (leader + 1) % 3;
    cluster.produce(leader, "first").await;
    cluster.converge().await;
    cluster.crash(lagging);
    for index in 0..200 {
        cluster.produce(leader, &format!("value-{index:04}")).await;
    }
    if delete_records {
        cluster.group(leader).delete_records(Offset(150)).await.unwrap();
    }
    for _ in 0..40 {
        for node in (0..3).filter(|node| cluster.is_up(*node)) {
            let partition = cluster.partition(node);
            let keep = (!delete_records).then_some(6_000);
            partition
                .maintain(|log, _| {
                    let settings = log.settings().clone();
                    log.update_settings(LogSettings { retention_bytes: keep, ..settings });
                })
                .unwrap();
            partition.apply_retention(cluster.now()).unwrap();
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    let purged = cluster.partition(leader).cleanable_end();
    assert!(purged > Offset(50), "the purge waits for the absent replica: {purged}");
    let start = cluster.partition(leader).watermarks().log_start;
    cluster.start(lagging).await.unwrap();
    cluster.converge().await;
    assert!(cluster.net.with(|links| links.snapshots) > 0, "the replica caught up from a snapshot");
    assert_eq!(cluster.partition(lagging).watermarks().log_start, start);
    assert_eq!(cluster.committed_bytes(lagging), cluster.committed_bytes(leader));
    cluster.crash(lagging);
    cluster.start(lagging).await.unwrap();
    cluster.produce(leader, "more").await;
    cluster.converge().await;
    assert_eq!(cluster.committed_bytes(lagging), cluster.committed_bytes(leader));
}

#[test]
fn retention_does_not_wait_for_a_down_replica_which_resumes_at_the_log_start() {
    simulate(delete_while_down(false));
}

#[test]
fn records_deleted_while_a_replica_was_down_are_deleted_there_too() {
    simulate(delete_while_down(true));
}

/// A replica that returns for a snapshot loses power at disk call number `call`. Returns whether that was
/// before the installation completed.
async fn power_cut_at(call: u64) -> bool {
    let mut cluster = compacted(6, 3).await;
    let leader = cluster.leader().await;
    let lagging = (leader + 1) % 3;
    fill(&cluster, leader, 20).await;
    cluster.converge().await;
    cluster.crash(lagging);
    fill(&cluster, leader, 60).await;
    tokio::time::sleep(Duration::from_secs(31)).await;
    fill(&cluster, leader, 1).await;
    purge_closed(&cluster).await;
    compact(&cluster, leader);
    let purged = cluster.partition(leader).cleanable_end();
    assert!(purged > Offset(40), "settled up to {purged}");
    let fs = cluster.nodes[lagging].fs.clone();
    fs.power_off_at(fs.calls() + call);
    let mut early = cluster.start(lagging).await.is_err();
    if !early {
        tokio::time::sleep(Duration::from_millis(1500)).await;
        early = cluster.partition(lagging).log_end() < purged || fs.list("/data".as_ref()).is_err();
    }
    cluster.crash(lagging);
    cluster.start(lagging).await.unwrap_or_else(|error| panic!("call {call}: {error}"));
    assert!(
        cluster.group(lagging).may_vote(),
        "call {call}: the log was mistaken for a damaged one"
    );
    let leader = cluster.leader().await;
    fill(&cluster, leader, 1).await;
    cluster.converge().await;
    assert_eq!(latest(&cluster, lagging).0, latest(&cluster, leader).0, "call {call}");
    early
}

fn power_cuts(calls: impl Iterator<Item = u64>) {
    let early: u32 = calls.map(|call| u32::from(simulate(power_cut_at(call)))).sum();
    assert!((10..30).contains(&early), "{early} of 30 power cuts interrupted the snapshot");
}

#[test]
fn a_power_cut_during_an_installation_leaves_a_usable_replica() {
    power_cuts((0..240).step_by(8));
}

/// A separate test, so that both run in parallel: each power cut takes a second or two.
#[test]
fn a_power_cut_at_other_installation_calls_leaves_a_usable_replica() {
    power_cuts((4..240).step_by(8));
}

#[test]
fn a_damaged_compacted_log_is_replaced_by_a_snapshot() {
    simulate(async {
        let mut cluster = compacted(7, 3).await;
        let leader = cluster.leader().await;
        fill(&cluster, leader, 100).await;
        cluster.converge().await;
        purge_closed(&cluster).await;
        for node in 0..3 {
            compact(&cluster, node);
        }
        fill(&cluster, leader, 3).await;
        cluster.converge().await;
        let bad = (leader + 1) % 3;
        let group = cluster.group(bad).clone();
        group.verify_at_next_start().await.unwrap();
        cluster.crash(bad);
        let fs = cluster.nodes[bad].fs.clone();
        let folder = std::path::Path::new("/data/topic-0");
        let mut names = fs.list(folder).unwrap().into_iter();
        let first = names.find(|file| file.name.ends_with(".log") && file.len > 0).unwrap();
        assert!(first.name.starts_with("00000000000000000000"));
        fs.flip_bit(&folder.join(first.name), (first.len - 3) * 8).unwrap();
        cluster.start(bad).await.unwrap();
        let leader = cluster.leader().await;
        fill(&cluster, leader, 1).await;
        cluster.converge().await;
        assert!(cluster.net.with(|links| links.snapshots) > 0, "nothing was sent");
        assert_eq!(latest(&cluster, bad).0, latest(&cluster, leader).0);
    });
}

/// Startup defers the removal of old directories, and snapshots may arrive before it.
#[test]
fn a_snapshot_is_installed_despite_leftover_directories() {
    simulate(async {
        let (mut cluster, leader) = after_retention(5, 4).await;
        cluster.start(3).await.unwrap();
        let partition = cluster.partition(3).name().clone();
        let dir_name = |number| {
            let unique = Uuid::from_u128(number);
            PartitionDirName::in_stage(partition.clone(), DirStage::Deleting, unique).text()
        };
        for number in 1..3 {
            let left = Path::new("/data").join(dir_name(number)).join("0.log");
            let fs = &cluster.nodes[3].fs;
            fs.create_dir_all(left.parent().unwrap()).unwrap();
            fs.open(&left, OpenMode::CreateNew).unwrap();
        }
        cluster.group(leader).add_learner(replica(4)).await.unwrap();
        cluster.converge().await;
        assert!(
            cluster.net.with(|links| links.snapshots) > 0,
            "the replica caught up from a snapshot"
        );
        assert_eq!(cluster.committed_bytes(3), cluster.committed_bytes(leader));
    });
}

#[test]
fn a_replica_that_has_more_than_its_leader_knows_keeps_it_when_a_snapshot_comes() {
    simulate(async {
        let cluster = Cluster::formed(41).await;
        let leader = cluster.leader().await;
        let lagging = (leader + 1) % 3;
        let [from, to, other] =
            [leader, lagging, 3 - leader - lagging].map(|at| cluster.nodes[at].id);
        cluster.produce(leader, "first").await;
        cluster.converge().await;
        // The follower's responses do not reach the leader.
        cluster.net.cut(to, from);
        for index in 0..100 {
            let batch = batch(None, &format!("value-{index:04}"));
            let batch = SubmittedBatch { batch, origin: AppendOrigin::Client, frame_bytes: 200 };
            let partition = cluster.partition(leader);
            drop(partition.submit(batch, cluster.now(), AckLevel::Committed, None));
        }
        let marks = loop {
            let marks = cluster.partition(lagging).watermarks();
            if marks.log_end > Offset(90) {
                break marks;
            }
            tokio::time::sleep(Duration::from_micros(20)).await;
        };
        cluster.net.cut(from, to);
        assert!(marks.high_watermark < Offset(20), "{marks:?}");
        while cluster.partition(leader).watermarks().high_watermark < Offset(101) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        retain(&cluster, 1_500).await;
        // Entries that are being sent to a replica are not purged until the send fails.
        tokio::time::sleep(Duration::from_secs(30)).await;
        retain(&cluster, 1_500).await;
        let purged = cluster.partition(leader).cleanable_end();
        assert!(purged > marks.high_watermark && purged < marks.log_end, "{purged} {marks:?}");
        let snapshot = cluster.group(leader).raft().get_snapshot().await.unwrap().unwrap();
        let vote = cluster.group(leader).raft().metrics().borrow_watched().vote;
        let mut link =
            Factory { net: cluster.net.clone(), me: other }.new_client(to, &EmptyNode {}).await;
        let option = RPCOption::new(Duration::from_secs(9));
        link.full_snapshot(vote, snapshot, std::future::pending(), option).await.unwrap();
        let known = cluster.partition(lagging).watermarks();
        assert_eq!((known.high_watermark, known.log_end), (purged, marks.log_end));
        cluster.net.heal();
        cluster.converge().await;
        cluster.produce(leader, "last").await;
        cluster.converge().await;
        assert_eq!(cluster.partition(lagging).watermarks().log_end, Offset(102));
    });
}
