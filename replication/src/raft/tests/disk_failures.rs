//! Tests failing and full disks under a replica: its instance stops when it must, and reports that.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use ottla_protocol::model::Offset;
use ottla_storage::fs::FileSystem;
use ottla_storage::fs::sim::{DiskError, Op, OpMatcher};
use ottla_storage::{AppendOrigin, MinOneBatch};

use super::cluster::{Cluster, GROUP, batch, replica, simulate, submit};
use super::lease::isolate;
use super::scenarios::{after_retention, retain};
use super::snapshots::compacted;
use crate::partition::{AckLevel, Isolation, PartitionError, ReadPlan, SubmittedBatch};
use crate::raft::journal::{Record, RemovalKind, UNKNOWN_TERM};

#[test]
fn a_journal_failure_with_a_pending_entry_is_reported() {
    simulate(async {
        let cluster = Cluster::formed(31).await;
        let leader = cluster.leader().await;
        cluster.produce(leader, "one").await;
        cluster.produce(leader, "two").await;
        cluster.converge().await;
        let follower = (leader + 1) % 3;
        let journal = OpMatcher::op(Op::SyncData).on("replica-journal");
        cluster.nodes[follower].fs.fail_always(journal, DiskError::Io);
        let group = cluster.group(leader).clone();
        assert_eq!(group.delete_records(Offset(1)).await.unwrap(), Offset(1));
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(cluster.group(follower).failure().is_some(), "only a failed group is restarted");
    });
}

/// Raft writes nothing to an idle log, so it would never notice.
#[test]
fn a_log_that_fails_outside_raft_stops_its_instance() {
    simulate(async {
        let cluster = Cluster::formed(33).await;
        let (group, partition) = (cluster.group(0), cluster.partition(0));
        cluster.converge().await;
        partition.stop_group_if_full();
        assert_eq!(group.failure(), None);
        partition
            .maintain(|log, _| log.fail_flush(&std::io::ErrorKind::StorageFull.into()))
            .unwrap();
        partition.stop_group_if_full();
        assert!(group.failure().is_some(), "only a failed group is restarted");
    });
}

#[test]
fn a_snapshot_that_cannot_be_installed_ends_the_instance_and_another_can_be_started() {
    simulate(async {
        let (mut cluster, leader) = after_retention(32, 4).await;
        cluster.start(3).await.unwrap();
        let group = cluster.group(leader).clone();
        group.add_learner(replica(4)).await.unwrap();
        while cluster.net.with(|links| links.snapshots) == 0 {
            tokio::time::sleep(Duration::from_micros(100)).await;
        }
        // The snapshot is in flight, and its installation cannot be written to the journal.
        let journal = OpMatcher::op(Op::Write).on("replica-journal");
        cluster.nodes[3].fs.fail_always(journal, DiskError::NoSpace);
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert!(cluster.group(3).failure().is_some(), "only a failed group is restarted");
        cluster.nodes[3].fs.clear_faults();
        cluster.crash(3);
        cluster.start(3).await.unwrap();
        cluster.converge().await;
        assert_eq!(cluster.committed_bytes(3), cluster.committed_bytes(leader));
    });
}

#[test]
fn a_disk_failure_during_truncation_takes_the_directory_offline() {
    simulate(async {
        for way in 0..3 {
            let mut cluster = Cluster::new(34 + way, 1);
            cluster.start_unreplicated(0).await;
            let partition = cluster.unreplicated(0).clone();
            let now = cluster.now();
            let submitted = SubmittedBatch {
                batch: batch(None, "one"),
                origin: AppendOrigin::Client,
                frame_bytes: 200,
            };
            let _appended = partition.submit(submitted, now, AckLevel::Appended, None);
            for op in [Op::SetLen, Op::Write, Op::Open, Op::Rename, Op::SyncDir, Op::RemoveFile] {
                cluster.nodes[0].fs.fail_always(OpMatcher::op(op), DiskError::Io);
            }
            let failed = match way {
                0 => partition.truncate(Offset(0), now).is_err(),
                1 => partition.truncate_damaged(Offset(0), now).is_err(),
                _ => partition.reset_log(Offset(9), now).is_err(),
            };
            assert!(failed, "way {way}");
            assert!(partition.is_offline(), "way {way}");
        }
    });
}

#[test]
fn a_full_disk_during_truncation_takes_nothing_offline() {
    simulate(async {
        let mut cluster = Cluster::new(37, 1);
        cluster.start_unreplicated(0).await;
        let partition = cluster.unreplicated(0).clone();
        for value in ["one", "two"] {
            let submitted = SubmittedBatch {
                batch: batch(None, value),
                origin: AppendOrigin::Client,
                frame_bytes: 200,
            };
            let _appended = partition.submit(submitted, cluster.now(), AckLevel::Appended, None);
        }
        let disk = &cluster.nodes[0].fs;
        disk.fail_always(OpMatcher::op(Op::Write), DiskError::NoSpace);
        assert!(partition.truncate(Offset(1), cluster.now()).is_err());
        assert!(!partition.is_offline(), "a full disk does not take the partition offline");
        disk.clear_faults();
        partition.truncate(Offset(1), cluster.now()).unwrap();
        assert_eq!(partition.log_end(), Offset(1));
    });
}

/// A compacted log would take the leader's next batch after the gap.
#[test]
fn a_truncation_that_meets_earlier_damage_leaves_no_gap() {
    const MAGIC_BYTE: u64 = 16;
    simulate(async {
        let mut cluster = compacted(38, 3).await;
        let old = cluster.leader().await;
        for value in ["one", "two", "three"] {
            cluster.produce(old, value).await;
        }
        cluster.converge().await;
        isolate(&cluster, old);
        let uncommitted = batch(None, "uncommitted");
        submit(cluster.partition(old), cluster.now(), uncommitted, AckLevel::Committed).await;
        assert_eq!(cluster.partition(old).log_end(), Offset(4));
        let second = batch(None, "one").header.size() as u64;
        let segment = Path::new("/data/topic-0/00000000000000000000.log");
        cluster.nodes[old].fs.flip_bit(segment, 8 * (second + MAGIC_BYTE)).unwrap();
        // Simulated time, in which the others elect a leader.
        tokio::time::sleep(Duration::from_secs(10)).await;
        let new = cluster.leader().await;
        cluster.produce(new, "four").await;
        cluster.net.heal();
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert!(cluster.group(old).failure().is_some(), "it serves {:?}", cluster.values(old));

        cluster.stop(old).await;
        cluster.start(old).await.unwrap();
        cluster.converge().await;
        assert_eq!(cluster.values(old), cluster.values(new));
        assert_eq!(cluster.values(old).len(), 4);
    });
}

/// Corruption after the recorded durable offset passes for a torn tail.
#[test]
fn the_last_flush_of_an_idle_log_is_recorded() {
    simulate(async {
        let cluster = Cluster::formed(39).await;
        let leader = cluster.leader().await;
        for index in 0..5 {
            cluster.produce(leader, &format!("value-{index}")).await;
        }
        cluster.converge().await;
        for _ in 0..3 {
            tokio::time::sleep(Duration::from_secs(1)).await;
            (0..3).for_each(|node| cluster.partition(node).flush_if_due(cluster.now().mono));
        }
        for node in 0..3 {
            let known = cluster.group(node).log.journal.group(GROUP).unwrap();
            assert_eq!(known.synced, Offset(5));
        }
    });
}

#[test]
fn a_leader_refuses_a_damaged_batch_and_keeps_leading() {
    simulate(async {
        let mut cluster = Cluster::formed(38).await;
        let leader = cluster.leader().await;
        for index in 0..20 {
            cluster.produce(leader, &format!("value-{index:04}")).await;
        }
        cluster.converge().await;
        // Restart to empty the tail cache, which would serve the intact batch.
        for node in 0..3 {
            cluster.stop(node).await;
        }
        for node in 0..3 {
            cluster.start(node).await.unwrap();
        }
        let leader = cluster.leader().await;
        cluster.converge().await;
        let plan = ReadPlan {
            from: Offset(0),
            bytes_max: 1 << 20,
            isolation: Isolation::ReadUncommitted,
            min_one: MinOneBatch::Yes,
        };
        let read = || cluster.partition(leader).read_for_client(plan, None);
        assert!(read().is_ok(), "the log is intact");
        let log = Path::new("/data/topic-0/00000000000000000000.log");
        cluster.nodes[leader].fs.flip_bit(log, 70 * 8).unwrap();
        assert!(matches!(read(), Err(PartitionError::Repairing(_))));
        cluster.produce(leader, "later").await;
        let later = cluster.partition(leader).read(ReadPlan { from: Offset(1), ..plan }).unwrap();
        assert_eq!(later.read.next_offset, Offset(21));
    });
}

#[test]
fn a_replica_that_lost_entries_of_an_unknown_term_votes_once_it_has_caught_up() {
    simulate(async {
        let mut cluster = Cluster::formed(39).await;
        let leader = cluster.leader().await;
        let lost = (leader + 1) % 3;
        let record = Record::EntriesLost(GROUP, UNKNOWN_TERM);
        cluster.group(lost).log.journal.commit(&[record]).await.unwrap();
        cluster.stop(lost).await;
        cluster.produce(leader, "missed").await;
        cluster.start(lost).await.unwrap();
        let target = cluster.group(leader).last_entry_as_leader().unwrap();
        cluster.group(lost).regain_vote(target).unwrap();
        assert!(!cluster.group(lost).may_vote(), "it lacks the leader's last entry");
        cluster.converge().await;
        // Simulated time, in which the replica flushes.
        tokio::time::sleep(Duration::from_millis(100)).await;
        cluster.group(lost).regain_vote(target).unwrap();
        assert!(cluster.group(lost).may_vote());
    });
}

/// Deletes the directory of a log that the journal records as durable.
pub(super) fn delete_partition_dir(cluster: &Cluster, node: usize) {
    let fs = &cluster.nodes[node].fs;
    fs.remove_dir_all(Path::new("/data/topic-0")).unwrap();
    fs.sync_dir(Path::new("/data")).unwrap();
}

async fn recover_lost_directory(seed: u64, retained: Option<u64>) {
    let mut cluster = Cluster::formed(seed).await;
    let leader = cluster.leader().await;
    for index in 0..200 {
        cluster.produce(leader, &format!("value-{index:04}")).await;
    }
    cluster.converge().await;
    if let Some(bytes) = retained {
        retain(&cluster, bytes).await;
    }
    let lost = (leader + 1) % 3;
    cluster.stop(lost).await;
    delete_partition_dir(&cluster, lost);
    cluster.start(lost).await.unwrap();
    let target = cluster.group(leader).last_entry_as_leader().unwrap();
    cluster.group(lost).regain_vote(target).unwrap();
    assert!(!cluster.group(lost).may_vote(), "the replica lost acknowledged entries");
    cluster.produce(leader, "more").await;
    cluster.converge().await;
    assert_eq!(cluster.group(lost).last_entry_as_leader(), None);
    // Simulated time, in which the replica flushes.
    tokio::time::sleep(Duration::from_millis(100)).await;
    cluster.group(lost).regain_vote(target).unwrap();
    cluster.stop(lost).await;
    cluster.crash(leader);
    cluster.start(lost).await.unwrap();
    assert!(cluster.group(lost).may_vote(), "the replica caught up in the same term");
    assert_ne!(cluster.leader().await, leader);
}

#[test]
fn a_replica_that_lost_its_directory_votes_only_after_catching_up() {
    simulate(recover_lost_directory(33, None));
    simulate(recover_lost_directory(33, Some(6_000)));
}

/// Two replicas acknowledge records. Then one loses its directory and the other goes down. Returns whether
/// the first and the third replica elected a leader, and the final record count.
async fn lose_directory_with_a_stale_majority() -> (bool, usize) {
    let mut cluster = Cluster::formed(36).await;
    let leader = cluster.leader().await;
    let (lost, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.crash(behind);
    // Records acknowledged right after the start must be protected too.
    for index in 0..3 {
        cluster.produce(leader, &format!("v{index}")).await;
    }
    tokio::time::sleep(Duration::from_millis(100)).await;
    cluster.crash(lost);
    delete_partition_dir(&cluster, lost);
    cluster.crash(leader);
    cluster.start(lost).await.unwrap();
    cluster.start(behind).await.unwrap();
    tokio::time::sleep(Duration::from_secs(20)).await;
    let led = cluster.leader_now().is_some();
    cluster.start(leader).await.unwrap();
    let leader = cluster.leader().await;
    cluster.converge().await;
    (led, cluster.values(leader).len())
}

#[test]
fn a_replica_that_lost_its_directory_elects_no_stale_leader() {
    assert_eq!(simulate(lose_directory_with_a_stale_majority()), (false, 3));
}

#[test]
fn a_replica_that_was_removed_comes_back_to_the_same_directory() {
    simulate(async {
        let mut cluster = Cluster::formed(35).await;
        let leader = cluster.leader().await;
        for index in 0..20 {
            cluster.produce(leader, &format!("value-{index:04}")).await;
        }
        cluster.converge().await;
        let removed = (leader + 1) % 3;
        let others = (0..3).filter(|node| *node != removed).map(|node| cluster.nodes[node].id);
        let others: BTreeSet<_> = others.collect();
        let group = cluster.group(leader).clone();
        group.change_voters(others.clone()).await.unwrap();
        let left = {
            let group = cluster.group(removed).clone();
            let journal = group.log.journal.clone();
            cluster.stop(removed).await;
            let last = group
                .partition()
                .inspect(|log, _| (log.latest_epoch().unwrap().get() as u64, log.log_end()));
            let last = last.unwrap();
            group.log.journal.remove_replica(GROUP, RemovalKind::ReplicaOnly, last).unwrap();
            // Journal writes from the stopping instance are ignored.
            drop(group);
            let known = journal.group(GROUP).unwrap();
            assert!(known.is_removed && known.anchors.is_empty());
            last.1
        };
        // The directory may still exist when the power fails.
        assert!(left > Offset::ZERO);
        cluster.produce(leader, "meanwhile").await;
        cluster.start(removed).await.unwrap();
        assert_eq!(
            cluster.partition(removed).log_end(),
            Offset::ZERO,
            "the stale log is discarded"
        );
        assert!(!cluster.group(removed).may_vote(), "the replica lost acknowledged entries");
        group.add_learner(cluster.nodes[removed].id).await.unwrap();
        cluster.converge().await;
        assert!(cluster.group(removed).may_vote(), "the replica caught up in the same term");
        let all: BTreeSet<_> = cluster.nodes.iter().map(|node| node.id).collect();
        group.change_voters(all).await.unwrap();
        cluster.produce(leader, "more").await;
        cluster.crash(removed);
        cluster.start(removed).await.unwrap();
        cluster.converge().await;
        assert_eq!(cluster.committed_bytes(removed), cluster.committed_bytes(leader));
    });
}

#[test]
fn a_proposal_keeps_its_memory_until_its_append_or_a_disk_hang() {
    simulate(async {
        let cluster = Cluster::formed(41).await;
        let (leader, pool) = (cluster.leader().await, ottla_platform::memory::Pool::unlimited());
        let propose = || {
            let batch = SubmittedBatch {
                batch: batch(None, "value"),
                origin: AppendOrigin::Client,
                frame_bytes: 200,
            };
            let submission =
                cluster.partition(leader).submit(batch, cluster.now(), AckLevel::Appended, None);
            submission.hold(crate::partition::QueuedMemory {
                frame: Some(pool.charge(200).into()),
                rebuilt: None,
            });
        };
        propose();
        assert_eq!(pool.usage().used, 200);
        cluster.produce(leader, "next").await;
        assert_eq!(pool.usage().used, 0);
        propose();
        cluster.partition(leader).on_disk_hang(false);
        assert_eq!(pool.usage().used, 0);
    });
}
