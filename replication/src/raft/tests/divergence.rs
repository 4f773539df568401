//! Tests a replica whose committed entries the other replicas have forgotten.

use std::path::Path;
use std::time::Duration;

use ottla_storage::fs::sim::SimFileSystem;
use ottla_storage::fs::{FileSystem, OpenMode};

use super::cluster::{Cluster, simulate, values};
use super::snapshots::{compacted, fill, purge_closed};

/// Stops the leader and restarts the others, one of them from `copy`. Returns their new leader.
async fn fail_over_to_copy(
    cluster: &mut Cluster,
    leader: usize,
    restored: usize,
    copy: SimFileSystem,
) -> usize {
    cluster.stop(leader).await;
    cluster.stop(restored).await;
    cluster.nodes[restored].fs = copy;
    for node in [restored, (restored + 1) % 3] {
        cluster.start(node).await.unwrap();
    }
    cluster.leader().await
}

/// `later` is the number of records of the new leader, whose log may be shorter or longer than the old one.
async fn restore_old_copy(seed: u64, later: usize) {
    let mut cluster = Cluster::formed(seed).await;
    let leader = cluster.leader().await;
    let (restored, stale) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.produce(leader, "first").await;
    cluster.converge().await;
    cluster.stop(stale).await;
    let copy = cluster.nodes[restored].fs.fork(seed);
    for _ in 0..5 {
        cluster.produce(leader, "only").await;
    }
    let next = fail_over_to_copy(&mut cluster, leader, restored, copy).await;
    for _ in 0..later {
        cluster.produce(next, "later").await;
    }

    assert_set_aside_and_rebuilt(&mut cluster, leader, next, seed).await;
}

/// `node` is stopped, and has six committed records of which `next` lacks some.
async fn assert_set_aside_and_rebuilt(cluster: &mut Cluster, node: usize, next: usize, seed: u64) {
    cluster.start(node).await.unwrap();
    // Simulated time, in which the new leader reaches the node.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(cluster.group(node).failure().is_some(), "seed {seed}: {:?}", cluster.state());
    cluster.stop(node).await;
    let disk = &cluster.nodes[node].fs;
    disk.crash();
    let path = format!("/data/topic-0.{:032x}-stray/{:020}.log", 1, 0);
    let file = disk.open(Path::new(&path), OpenMode::Read).unwrap();
    assert_eq!(
        values(&file.read_bytes_at(0, file.len().unwrap() as usize).unwrap()).len(),
        6,
        "seed {seed}"
    );

    cluster.start(node).await.unwrap();
    assert!(!cluster.group(node).may_vote(), "seed {seed}");
    cluster.converge().await;
    assert_eq!(cluster.values(node), cluster.values(next), "seed {seed}");
}

#[test]
fn a_diverged_replica_stops_sets_its_records_aside_and_is_rebuilt() {
    for (seed, later) in [(1, 0), (2, 2), (3, 4), (4, 60)] {
        simulate(restore_old_copy(seed, later));
    }
}

#[test]
fn a_snapshot_does_not_silently_replace_committed_records() {
    simulate(async {
        let mut cluster = compacted(1, 3).await;
        let leader = cluster.leader().await;
        let (restored, stale) = ((leader + 1) % 3, (leader + 2) % 3);
        cluster.converge().await;
        cluster.stop(stale).await;
        let copy = cluster.nodes[restored].fs.fork(1);
        fill(&cluster, leader, 6).await;
        let next = fail_over_to_copy(&mut cluster, leader, restored, copy).await;
        fill(&cluster, next, 60).await;
        purge_closed(&cluster).await;
        let purged = cluster.group(next).log.with_map(|map| map.first_index());
        assert!(purged > 20, "the leader can still send entries from {purged}");
        assert_set_aside_and_rebuilt(&mut cluster, leader, next, 1).await;
    });
}

/// Starts node 0 and one other, and makes node 0 their leader in the next term.
async fn elect_first_node(cluster: &mut Cluster, other: usize) {
    for node in [0, other] {
        cluster.start(node).await.unwrap();
    }
    cluster.stop_driver(other);
    assert_eq!(cluster.leader().await, 0);
}

#[test]
fn a_second_leadership_of_one_replica_in_one_term_is_detected() {
    // The first value has the size of the records that it replaces.
    for (seed, value) in [(1, "next"), (2, "longer")] {
        simulate(async {
            let mut cluster = Cluster::formed(seed).await;
            cluster.converge().await;
            for node in 0..3 {
                cluster.stop(node).await;
            }
            let copy = cluster.nodes[0].fs.fork(seed);
            elect_first_node(&mut cluster, 1).await;
            let epoch = cluster.group(0).leadership().epoch;
            for _ in 0..6 {
                cluster.produce(0, "only").await;
            }
            cluster.stop(0).await;
            cluster.stop(1).await;
            cluster.nodes[0].fs = copy;
            elect_first_node(&mut cluster, 2).await;
            assert_eq!(cluster.group(0).leadership().epoch, epoch, "seed {seed}");
            for _ in 0..9 {
                cluster.produce(0, value).await;
            }
            assert_set_aside_and_rebuilt(&mut cluster, 1, 0, seed).await;
        });
    }
}

#[test]
fn a_leader_with_shifted_entries_does_not_stop_an_intact_follower() {
    use crate::peer::GroupRpc as _;
    use crate::raft::{Batch, Entry, Payload};
    simulate(async {
        let cluster = Cluster::formed(1).await;
        let leader = cluster.leader().await;
        cluster.produce(leader, "first").await;
        cluster.converge().await;
        let follower = cluster.group((leader + 1) % 3);
        let last = follower.log.with_map(|map| map.log_id(map.next_index() - 1)).unwrap();
        let payload = Payload::Batch(Batch::Received(cluster.committed_bytes(leader)));
        let request = openraft::raft::AppendEntriesRequest {
            vote: follower.log.journal.group(follower.id()).unwrap().vote.unwrap(),
            prev_log_id: Some(last),
            entries: vec![Entry { term: last.leader_id, index: last.index + 1, payload }],
            leader_commit: Some(last),
        };
        assert!(follower.append_entries(request).await.is_err());
        assert_eq!(follower.failure(), None);
        cluster.produce(leader, "second").await;
        cluster.converge().await;
    });
}
