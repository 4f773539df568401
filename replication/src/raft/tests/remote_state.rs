//! Tests that all replicas agree on the remote state, across crashes, snapshots and concurrent updates.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use openraft::storage::{IOFlushed, RaftStateMachine};
use openraft::type_config::TypeConfigExt;
use ottla_config::topic::Durability;
use ottla_protocol::model::{LeaderEpoch, Offset, ProducerId};
use ottla_storage::fs::sim::SimFileSystem;
use ottla_storage::{LogSettings, MinOneBatch, ReadError, Retention};

use super::cluster::{Cluster, GROUP, batch, replica, simulate, submit};
use super::crashes::{disk, entry, open_as, with_flushes};
use super::disk_failures::delete_partition_dir;
use super::durability::apply;
use crate::partition::{
    AckLevel, Isolation, PartitionError, ReadPlan, RemoteState, RemoteStateError,
};
use crate::raft::journal::RecordlessKind;
use crate::raft::{Batch, CommittedLeaderId, Entry, Payload, StateMachine, TypeConfig};

fn remote_state(generation: u64, uploaded: i64) -> RemoteState {
    let upload_state = Bytes::from(vec![generation as u8; 500]);
    RemoteState { generation, start: Offset(0), uploaded: Offset(uploaded), upload_state }
}

/// Three replicas of a topic with zero local retention, plus nodes that are not started. Also returns the
/// leader.
async fn tiered(seed: u64, nodes: i32) -> (Cluster, usize) {
    let mut cluster = Cluster::new(seed, nodes);
    cluster.settings = LogSettings {
        segment_bytes: 1_000,
        retention_age: None,
        local_retention: Some(Retention { age: None, bytes: Some(0) }),
        ..LogSettings::default()
    };
    cluster.form().await;
    let leader = cluster.leader().await;
    for index in 0..100 {
        cluster.produce(leader, &format!("value-{index:04}")).await;
    }
    cluster.converge().await;
    (cluster, leader)
}

/// Waits until every running node has the expected remote state.
async fn wait_for_state(cluster: &Cluster, expected: &RemoteState) {
    let up = || (0..cluster.nodes.len()).filter(|node| cluster.is_up(*node));
    for _ in 0..20_000 {
        if up().all(|node| cluster.partition(node).remote_state().as_ref() == Some(expected)) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let found: Vec<_> = up().map(|node| cluster.partition(node).remote_state()).collect();
    panic!("the replicas do not agree on {expected:?}: {found:?}");
}

/// Applies retention until all eligible local segments are deleted.
async fn retain(cluster: &Cluster) {
    for _ in 0..4 {
        for node in (0..cluster.nodes.len()).filter(|node| cluster.is_up(*node)) {
            cluster.partition(node).apply_retention(cluster.now()).unwrap();
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[test]
fn replicas_delete_uploaded_segments_and_keep_the_remote_state() {
    simulate(async {
        let (mut cluster, leader) = tiered(61, 3).await;
        retain(&cluster).await;
        assert_eq!(cluster.partition(leader).watermarks().local_start, Offset(0));
        for generation in 1..=20 {
            let next = remote_state(generation, 2 * generation as i64);
            cluster.partition(leader).propose_remote_state(next).await.unwrap();
        }
        wait_for_state(&cluster, &remote_state(20, 40)).await;
        for node in 0..3 {
            let known = cluster.group(node).log.journal.group(GROUP).unwrap();
            let marks = known
                .recordless
                .values()
                .filter(|entry| matches!(entry.kind, RecordlessKind::Remote(_)));
            assert!(marks.count() <= 1, "superseded remote states remain on {node}");
        }
        retain(&cluster).await;
        let check = |cluster: &Cluster, node: usize| {
            let partition = cluster.partition(node);
            let marks = partition.watermarks();
            assert_eq!(marks.log_start, Offset(0), "on {node}");
            assert!((Offset(20)..=Offset(40)).contains(&marks.local_start), "{marks:?} on {node}");
            let (isolation, min_one) = (Isolation::ReadUncommitted, MinOneBatch::Yes);
            let read =
                partition.read(ReadPlan { from: Offset(3), bytes_max: 1, isolation, min_one });
            let elsewhere = matches!(read, Err(PartitionError::Read(ReadError::Remote { .. })));
            assert!(elsewhere, "{read:?}");
            let first = partition.inspect(|log, _| log.epochs().entries()[0].start).unwrap();
            assert_eq!(first, Offset(0), "{node} keeps the epochs of uploaded records");
        };
        (0..3).for_each(|node| check(&cluster, node));
        (0..3).for_each(|node| cluster.crash(node));
        for node in 0..3 {
            cluster.start(node).await.unwrap();
        }
        let leader = cluster.leader().await;
        cluster.converge().await;
        wait_for_state(&cluster, &remote_state(20, 40)).await;
        (0..3).for_each(|node| check(&cluster, node));
        // A deletion applies locally and in tiered storage.
        cluster.group(leader).delete_records(Offset(12)).await.unwrap();
        wait_for_state(&cluster, &RemoteState { start: Offset(12), ..remote_state(20, 40) }).await;
        assert_eq!(cluster.partition(leader).watermarks().log_start, Offset(12));
        // An update that does not know of the deletion cannot undo it.
        cluster.partition(leader).propose_remote_state(remote_state(21, 44)).await.unwrap();
        wait_for_state(&cluster, &RemoteState { start: Offset(12), ..remote_state(21, 44) }).await;
    });
}

#[test]
fn a_replica_that_lost_uploaded_segments_gets_the_producers_from_its_leader() {
    simulate(async {
        let (mut cluster, leader) = tiered(64, 3).await;
        let first = batch(Some((7, 0)), "idempotent");
        submit(cluster.partition(leader), cluster.now(), first, AckLevel::Committed).await;
        let end = cluster.partition(leader).log_end();
        cluster.converge().await;
        for node in 0..3 {
            let rolled = cluster.partition(node).maintain(|log, _| log.roll(cluster.now()));
            rolled.unwrap().unwrap();
        }
        cluster.partition(leader).propose_remote_state(remote_state(1, end.0)).await.unwrap();
        retain(&cluster).await;
        let lost = (leader + 1) % 3;
        assert_eq!(cluster.partition(lost).watermarks().local_start, end);
        cluster.stop(lost).await;
        delete_partition_dir(&cluster, lost);
        cluster.start(lost).await.unwrap();
        cluster.produce(leader, "more").await;
        cluster.converge().await;
        let is_known =
            cluster.partition(lost).inspect(|log, _| log.producers().get(ProducerId(7)).is_some());
        assert!(is_known.unwrap());
    });
}

#[test]
fn a_replica_that_lost_its_log_takes_no_writes_below_the_uploaded_offset() {
    simulate(async {
        let (mut cluster, leader) = tiered(65, 3).await;
        let uploaded = remote_state(1, 50);
        cluster.partition(leader).propose_remote_state(uploaded.clone()).await.unwrap();
        wait_for_state(&cluster, &uploaded).await;
        for node in 0..3 {
            cluster.stop(node).await;
        }
        delete_partition_dir(&cluster, leader);
        cluster.start(leader).await.unwrap();
        let admitted = cluster.partition(leader).admit_produce(1);
        assert!(matches!(admitted, Err(PartitionError::BehindStore(_))), "{admitted:?}");
    });
}

#[test]
fn one_concurrent_update_wins_and_the_others_get_its_state() {
    simulate(async {
        let (cluster, leader) = tiered(62, 3).await;
        let partition = cluster.partition(leader);
        let (first, second) = (remote_state(1, 10), remote_state(1, 20));
        let (one, other) = tokio::join!(
            partition.propose_remote_state(first.clone()),
            partition.propose_remote_state(second.clone())
        );
        let (held, void) = if one.is_ok() { (first, other) } else { (second, one) };
        match void {
            Err(RemoteStateError::Stale(Some(found))) => assert_eq!(found, held),
            void => panic!("{void:?}"),
        }
        wait_for_state(&cluster, &held).await;
        let follower = cluster.partition((leader + 1) % 3);
        let refused = follower.propose_remote_state(remote_state(2, 30)).await;
        assert!(matches!(refused, Err(RemoteStateError::Group(_))), "{refused:?}");
    });
}

#[test]
fn a_new_replica_gets_the_remote_state_and_the_local_records() {
    simulate(async {
        let (mut cluster, leader) = tiered(63, 4).await;
        cluster.partition(leader).propose_remote_state(remote_state(1, 60)).await.unwrap();
        retain(&cluster).await;
        let start = cluster.partition(leader).watermarks().local_start;
        assert!(start > Offset(40), "{start}");
        cluster.start(3).await.unwrap();
        cluster.group(leader).add_learner(replica(4)).await.unwrap();
        cluster.converge().await;
        assert!(
            cluster.net.with(|links| links.snapshots) > 0,
            "the replica caught up from a snapshot"
        );
        let check = |cluster: &Cluster| {
            let marks = cluster.partition(3).watermarks();
            assert_eq!((marks.log_start, marks.local_start), (Offset(0), start));
            let epochs = |node: usize| {
                let look = |log: &ottla_storage::PartitionLog| log.epochs().clone();
                cluster.partition(node).inspect(|log, _| look(log)).unwrap()
            };
            assert_eq!(epochs(3), epochs(leader));
        };
        wait_for_state(&cluster, &remote_state(1, 60)).await;
        check(&cluster);
        cluster.crash(3);
        cluster.start(3).await.unwrap();
        cluster.converge().await;
        wait_for_state(&cluster, &remote_state(1, 60)).await;
        check(&cluster);
    });
}

#[test]
fn a_new_replica_can_skip_uploaded_records() {
    simulate(async {
        let (mut cluster, leader) = tiered(65, 4).await;
        for node in 0..3 {
            let partition = cluster.partition(node);
            let settings = partition.inspect(|log, _| log.settings().clone()).unwrap();
            let keep = Some(Retention { age: None, bytes: None });
            let settings =
                LogSettings { replicas_skip_uploaded: true, local_retention: keep, ..settings };
            partition.reconfigure(settings, Durability::Fsync, LeaderEpoch(0));
        }
        cluster.partition(leader).propose_remote_state(remote_state(1, 60)).await.unwrap();
        retain(&cluster).await;
        assert_eq!(cluster.partition(leader).watermarks().local_start, Offset(0));
        cluster.start(3).await.unwrap();
        cluster.group(leader).add_learner(replica(4)).await.unwrap();
        cluster.converge().await;
        wait_for_state(&cluster, &remote_state(1, 60)).await;
        let marks = cluster.partition(3).watermarks();
        assert_eq!((marks.log_start, marks.local_start), (Offset(0), Offset(60)));
    });
}

#[test]
fn records_that_cannot_be_uploaded_expire_on_all_replicas() {
    simulate(async {
        let (cluster, leader) = tiered(64, 3).await;
        for node in 0..3 {
            let partition = cluster.partition(node);
            let settings = partition.inspect(|log, _| log.settings().clone()).unwrap();
            let settings = LogSettings { retention_bytes: Some(3_000), ..settings };
            partition.reconfigure(settings, Durability::Fsync, LeaderEpoch(0));
        }
        retain(&cluster).await;
        cluster.produce(leader, "more").await;
        cluster.converge().await;
        retain(&cluster).await;
        let start = cluster.partition(leader).watermarks().log_start;
        assert!((Offset(40)..Offset(90)).contains(&start), "{start}");
        for node in 0..3 {
            let marks = cluster.partition(node).watermarks();
            assert_eq!((marks.log_start, marks.local_start), (start, start), "on {node}");
            let first = cluster.partition(node).inspect(|log, _| log.segments().next().unwrap().0);
            assert!(first.unwrap() > start.plus(-20), "the old segments are deleted on {node}");
        }
    });
}

/// Otherwise it would be applied as a blank entry, and reported to its proposer as accepted.
#[test]
fn a_stale_update_is_not_blanked_before_it_is_applied() {
    simulate(async {
        let (log, flusher) = open_as(&disk(7), Durability::Fsync).await.unwrap();
        for index in 0..4 {
            let next = match index {
                0 => entry(0),
                _ => {
                    let payload =
                        Payload::Batch(Batch::Remote(remote_state([1, 2, 1][index - 1], 0).into()));
                    Entry { term: CommittedLeaderId::new(2), index: index as u64, payload }
                }
            };
            let (sender, receiver) = TypeConfig::oneshot();
            let appending = log.append(std::iter::once(next), IOFlushed::signal(sender));
            with_flushes(&flusher, appending).await.unwrap();
            with_flushes(&flusher, receiver).await.unwrap().unwrap();
        }
        let kept = || log.with_map(|map| (1..4).map(|at| map.recordless(at).cloned()).collect());
        let is_mark = |kind: &Option<_>| matches!(kind, Some(RecordlessKind::Remote(_)));
        let marks = || -> Vec<bool> {
            let kept: Vec<_> = kept();
            kept.iter().map(is_mark).collect()
        };
        let entries = log.with_map(|map| (0..3).filter_map(|at| map.entry(at)).collect::<Vec<_>>());
        let mut machine = StateMachine::new(Arc::clone(&log));
        machine
            .apply(stream::iter(entries.into_iter().map(|entry| Ok((entry, None)))))
            .await
            .unwrap();
        assert_eq!(marks(), [false, true, true], "the second follows the first; the third is late");
    });
}

/// Appends and applies two remote state updates after other entries, until the power fails. Returns the last
/// durable generation.
async fn write(fs: &SimFileSystem) -> u64 {
    let mut durable = 0;
    let _failed = write_on(fs, &mut durable).await;
    durable
}

async fn write_on(fs: &SimFileSystem, durable: &mut u64) -> Result<(), String> {
    let (log, flusher) = open_as(fs, Durability::Fsync).await?;
    let text = |error: &dyn std::fmt::Display| error.to_string();
    for index in 0..8 {
        let next = match index {
            0..6 => entry(index),
            _ => {
                let state = remote_state(index - 5, index as i64 - 4);
                let payload = Payload::Batch(Batch::Remote(state.into()));
                Entry { term: CommittedLeaderId::new(2), index, payload }
            }
        };
        let (sender, receiver) = TypeConfig::oneshot();
        let appending = log.append(std::iter::once(next), IOFlushed::signal(sender));
        with_flushes(&flusher, appending).await.map_err(|error| text(&error))?;
        let receiver = with_flushes(&flusher, receiver).await.map_err(|error| text(&error))?;
        receiver.map_err(|error| text(&error))?;
        *durable = index.saturating_sub(5);
        let applied = log.with_map(|map| map.entry(index)).map(|entry| Ok((entry, None)));
        let mut machine = StateMachine::new(Arc::clone(&log));
        machine.apply(stream::iter(applied)).await.map_err(|error| text(&error))?;
        log.write_anchor();
    }
    Ok(())
}

#[test]
fn a_power_cut_at_any_call_leaves_the_remote_state_or_its_entry() {
    simulate(async {
        let calls = {
            let fs = disk(0);
            let before = fs.calls();
            assert_eq!(write(&fs).await, 2);
            fs.calls() - before
        };
        let known = [None, Some(remote_state(1, 2)), Some(remote_state(2, 3))];
        let mut seen = BTreeSet::new();
        for call in 0..calls {
            let fs = disk(call);
            fs.power_off_at(fs.calls() + call);
            let durable = write(&fs).await;
            fs.crash();
            let (log, _) = open_as(&fs, Durability::Fsync).await.unwrap();
            let found = || {
                let found = log.partition.remote_state();
                let generation = known.iter().position(|state| *state == found);
                generation.unwrap_or_else(|| panic!("call {call}: {found:?}")) as u64
            };
            let remembered = found();
            // Raft reapplies the entries that are not known to be applied.
            let next = log.applied.lock().last.map_or(0, |last| last.index + 1);
            apply(&log, next).await;
            let held = found();
            assert!(
                held >= remembered && held >= durable,
                "call {call}: {held}, {durable} durable"
            );
            seen.insert((remembered, held));
        }
        // Recovery finds either the state or only its entry, which is reapplied.
        assert!(seen.contains(&(1, 1)) && seen.contains(&(1, 2)), "{seen:?}");
    });
}

#[test]
fn records_before_a_remote_state_are_synced_even_with_page_cache() {
    simulate(async {
        for seed in 0..20 {
            let fs = disk(seed);
            let (log, flusher) = open_as(&fs, Durability::PageCache).await.unwrap();
            for index in 0..7 {
                let next = match index {
                    0..6 => entry(index),
                    _ => {
                        let payload = Payload::Batch(Batch::Remote(remote_state(1, 4).into()));
                        Entry { term: CommittedLeaderId::new(2), index, payload }
                    }
                };
                let (sender, receiver) = TypeConfig::oneshot();
                let appending = log.append(std::iter::once(next), IOFlushed::signal(sender));
                with_flushes(&flusher, appending).await.unwrap();
                with_flushes(&flusher, receiver).await.unwrap().unwrap();
            }
            drop(log);
            fs.crash();
            let (log, _) = open_as(&fs, Durability::PageCache).await.unwrap();
            assert_eq!(log.partition.log_end(), Offset(4), "seed {seed}");
        }
    });
}
