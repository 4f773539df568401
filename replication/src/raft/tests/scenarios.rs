//! Scripted scenarios that each test one behaviour of a group.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteRequest;
use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::Offset;
use ottla_storage::LogSettings;

use super::cluster::{Cluster, batch, replica, simulate, submit};
use crate::partition::{AckLevel, Outcome};
use crate::peer::GroupRpc;
use crate::raft::Vote;

#[test]
fn three_replicas_commit_and_hold_the_same() {
    simulate(async {
        let cluster = Cluster::formed(1).await;
        let leader = cluster.leader().await;
        for index in 0..50 {
            let offset = cluster.produce(leader, &format!("v{index}")).await;
            assert_eq!(offset, Offset(index), "blank and membership entries take no offset");
        }
        cluster.converge().await;
        let bytes = cluster.committed_bytes(leader);
        for node in 0..3 {
            assert_eq!(cluster.committed_bytes(node), bytes);
        }
        assert_eq!(cluster.values(0).len(), 50);
    });
}

#[test]
fn records_survive_a_restart_of_all_replicas() {
    simulate(async {
        let mut cluster = Cluster::formed(2).await;
        let leader = cluster.leader().await;
        for index in 0..20 {
            cluster.produce(leader, &format!("v{index}")).await;
        }
        cluster.converge().await;
        let before = cluster.values(leader);
        for node in 0..3 {
            cluster.stop(node).await;
        }
        for node in 0..3 {
            cluster.start(node).await.unwrap();
        }
        let leader = cluster.leader().await;
        cluster.converge().await;
        assert_eq!(cluster.values(leader), before);
        assert_eq!(cluster.produce(leader, "after").await, Offset(20));
    });
}

#[test]
fn a_new_leader_reports_its_log_end_until_it_knows_the_commit_point() {
    simulate(async {
        let mut cluster = Cluster::formed(31).await;
        let leader = cluster.leader().await;
        for value in ["one", "two", "three"] {
            cluster.produce(leader, value).await;
        }
        // Crash before any replica has written an anchor.
        (0..3).for_each(|node| cluster.crash(node));
        // A commit notification that is still in the network must not reach a restarted replica.
        tokio::time::sleep(Duration::from_millis(10)).await;
        for node in 0..3 {
            cluster.start(node).await.unwrap();
        }
        let elected = |node: &usize| {
            let leadership = cluster.group(*node).leadership();
            leadership.leader == Some(cluster.nodes[*node].id) && !leadership.leads_here
        };
        let new_leader = loop {
            if let Some(node) = (0..3).find(elected) {
                break cluster.partition(node);
            }
            assert_eq!(
                cluster.leader_now(),
                None,
                "the leader was ready immediately after its election"
            );
            tokio::time::sleep(Duration::from_micros(100)).await;
        };
        let marks = new_leader.watermarks();
        assert!(marks.high_watermark < Offset(3), "{marks:?}");
        let reported = new_leader.reported_watermarks(marks);
        assert_eq!((reported.high_watermark, reported.last_stable), (Offset(3), Offset(3)));
        cluster.converge().await;
        assert_eq!(new_leader.watermarks().high_watermark, Offset(3));
    });
}

/// Lets retention delete all but about `bytes` on every node.
pub(super) async fn retain(cluster: &Cluster, bytes: u64) {
    for node in 0..3 {
        let partition = cluster.partition(node);
        partition
            .maintain(|log, _| {
                let settings = log.settings().clone();
                log.update_settings(LogSettings { retention_bytes: Some(bytes), ..settings });
            })
            .unwrap();
        partition.apply_retention(cluster.now()).unwrap();
    }
    tokio::time::sleep(Duration::from_millis(200)).await;
}

/// Three replicas whose oldest records retention has deleted, plus nodes that are not started. Also returns
/// the leader.
pub(super) async fn after_retention(seed: u64, nodes: i32) -> (Cluster, usize) {
    let cluster = Cluster::formed_of(seed, nodes).await;
    let leader = cluster.leader().await;
    for index in 0..200 {
        cluster.produce(leader, &format!("value-{index:04}")).await;
    }
    cluster.converge().await;
    retain(&cluster, 6_000).await;
    (cluster, leader)
}

#[test]
fn retention_purges_entries_then_segments_and_survives_a_restart() {
    simulate(async {
        let (mut cluster, _leader) = after_retention(3, 3).await;
        for node in 0..3 {
            let start = cluster.partition(node).watermarks().log_start;
            assert!(start > Offset(50) && start < Offset(160), "log start {start} on {node}");
        }
        for node in 0..3 {
            cluster.crash(node);
            cluster.start(node).await.unwrap();
        }
        let leader = cluster.leader().await;
        assert_eq!(cluster.produce(leader, "after").await, Offset(200));
        cluster.converge().await;
    });
}

#[test]
fn a_new_replica_starts_at_the_leaders_log_start() {
    simulate(async {
        let (mut cluster, leader) = after_retention(4, 4).await;
        let start = cluster.partition(leader).watermarks().log_start;
        assert!(start > Offset(50));
        let group = cluster.group(leader).clone();
        cluster.start(3).await.unwrap();
        group.add_learner(replica(4)).await.unwrap();
        cluster.converge().await;
        assert!(
            cluster.net.with(|links| links.snapshots) > 0,
            "the replica caught up from a snapshot"
        );
        assert_eq!(cluster.partition(3).watermarks().log_start, start);
        // It is a replica like any other: it holds the same bytes, and restarts with them.
        assert_eq!(cluster.committed_bytes(3), cluster.committed_bytes(leader));
        cluster.crash(3);
        cluster.start(3).await.unwrap();
        cluster.produce(leader, "more").await;
        cluster.converge().await;
        assert_eq!(cluster.committed_bytes(3), cluster.committed_bytes(leader));
        group.change_voters(BTreeSet::from([2, 3, 4].map(replica))).await.unwrap();
    });
}

/// Whether openraft still treats a leader as the leader after a crash and an immediate restart.
async fn leads_after_a_restart() -> bool {
    let mut cluster = Cluster::formed(12).await;
    let leader = cluster.leader().await;
    cluster.produce(leader, "one").await;
    cluster.crash(leader);
    cluster.start(leader).await.unwrap();
    tokio::time::sleep(Duration::from_millis(10)).await;
    cluster.group(leader).raft().is_leader()
}

#[test]
fn a_restarted_leader_does_not_resume_its_term() {
    assert!(!simulate(leads_after_a_restart()));
}

/// Whether a voter that crashed after voting grants a second vote in the same term.
async fn votes_twice(seed: u64) -> bool {
    let mut cluster = Cluster::formed(seed).await;
    let leader = cluster.leader().await;
    cluster.produce(leader, "one").await;
    cluster.stop_drivers();
    // Until no lease forbids a vote.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let voter = (leader + 1) % 3;
    let last = cluster.group(leader).raft().metrics().borrow_watched().last_applied;
    let term = 50;
    let request = |candidate: i32| VoteRequest::new(Vote::new(term, replica(candidate)), last);
    let first = cluster.group(voter).vote(request(11)).await.unwrap();
    assert!(first.vote_granted, "{first}");
    cluster.crash(voter);
    cluster.start(voter).await.unwrap();
    cluster.stop_drivers();
    tokio::time::sleep(Duration::from_secs(5)).await;
    let second = cluster.group(voter).vote(request(12)).await.unwrap();
    second.vote_granted
}

#[test]
fn a_vote_survives_a_crash() {
    for seed in 0..8 {
        assert!(!simulate(votes_twice(seed)), "seed {seed}");
    }
    let found = (0..8).any(|seed| {
        let _bug = PlantedBug::VoteNotSynced.activate();
        simulate(votes_twice(seed))
    });
    assert!(found, "the test misses an unsynced vote");
}

#[test]
fn deleted_records_are_deleted_on_every_replica_and_stay_so() {
    simulate(async {
        let mut cluster = Cluster::formed(5).await;
        let leader = cluster.leader().await;
        for index in 0..20 {
            cluster.produce(leader, &format!("v{index}")).await;
        }
        let group = cluster.group(leader).clone();
        assert!(group.delete_records(Offset(21)).await.is_err(), "beyond the high watermark");
        // An idle leader has no lease, so the deletion renews it first.
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(group.delete_records(Offset(7)).await.unwrap(), Offset(7));
        assert_eq!(cluster.produce(leader, "more").await, Offset(20));
        cluster.converge().await;
        for node in 0..3 {
            assert_eq!(cluster.partition(node).watermarks().log_start, Offset(7));
        }
        for node in 0..3 {
            cluster.crash(node);
            cluster.start(node).await.unwrap();
        }
        let leader = cluster.leader().await;
        assert_eq!(cluster.produce(leader, "again").await, Offset(21));
        cluster.converge().await;
        for node in 0..3 {
            assert_eq!(cluster.partition(node).watermarks().log_start, Offset(7), "after a crash");
        }
    });
}

/// Runs a corrupt replica and a stale one while the complete replica is down. Returns whether they elected a
/// leader, and the final record count.
async fn corrupt_replica_with_a_stale_majority() -> (bool, usize) {
    let mut cluster = Cluster::formed(6).await;
    let leader = cluster.leader().await;
    let (bad, other) = ((leader + 1) % 3, (leader + 2) % 3);
    // Only `leader` and `bad` have the records.
    cluster.crash(other);
    for index in 0..60 {
        cluster.produce(leader, &format!("v{index}")).await;
    }
    tokio::time::sleep(Duration::from_millis(1500)).await;
    cluster.produce(leader, "last").await;
    cluster.produce(leader, "very last").await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    cluster.crash(bad);
    assert!(cluster.flip_durable_bit(bad));
    cluster.crash(leader);
    cluster.start(bad).await.unwrap();
    cluster.start(other).await.unwrap();
    for _ in 0..20 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        // The corrupt replica may be elected based on its headers, and detects the damage when it sends the
        // batches.
        if cluster.group(bad).log.is_damaged() {
            cluster.group(bad).verify_at_next_start().await.unwrap();
            cluster.crash(bad);
            cluster.start(bad).await.unwrap();
        }
    }
    let led = cluster.leader_now().is_some();
    cluster.start(leader).await.unwrap();
    let leader = cluster.leader().await;
    if !led {
        cluster.converge().await;
        assert_eq!(cluster.committed_bytes(bad), cluster.committed_bytes(leader));
    }
    (led, cluster.values(leader).len())
}

#[test]
fn a_replica_that_lost_acked_entries_votes_only_after_recovering_them() {
    assert_eq!(simulate(corrupt_replica_with_a_stale_majority()), (false, 62));
    let _bug = PlantedBug::TruncateOnBadChecksum.activate();
    let (led, values) = simulate(corrupt_replica_with_a_stale_majority());
    assert!(led && values < 62, "with the planted bug, {values} of 62 are left");
}

#[test]
fn a_leader_of_an_idle_group_takes_a_batch_at_once() {
    simulate(async {
        let cluster = Cluster::formed(7).await;
        let leader = cluster.leader().await;
        cluster.net.with(|links| links.delay_max_ms = 1);
        // The lease is no longer renewed.
        cluster.stop_drivers();
        tokio::time::sleep(Duration::from_secs(60)).await;
        let before = tokio::time::Instant::now();
        assert_eq!(cluster.produce(leader, "one").await, Offset(0));
        assert!(before.elapsed() < Duration::from_millis(100), "no election, no refusal");
    });
}

#[test]
fn acks_1_completes_on_append_and_lost_leadership_is_reported() {
    simulate(async {
        let cluster = Cluster::formed(8).await;
        let leader = cluster.leader().await;
        for other in [(leader + 1) % 3, (leader + 2) % 3] {
            cluster.net.cut(cluster.nodes[leader].id, cluster.nodes[other].id);
        }
        let partition = cluster.partition(leader);
        let one = submit(partition, cluster.now(), batch(None, "one"), AckLevel::Appended).await;
        assert!(
            matches!(one, Outcome::Appended(info) if info.first_offset == Offset(0)),
            "{one:?}"
        );
        let all = submit(partition, cluster.now(), batch(None, "two"), AckLevel::Committed).await;
        assert!(matches!(all, Outcome::Unknown(_) | Outcome::Appended(_)), "{all:?}");
        assert_eq!(partition.high_watermark(), Offset(0));
        cluster.net.heal();
        let next = cluster.leader().await;
        cluster.produce(next, "three").await;
        cluster.converge().await;
        let follower = cluster.partition((next + 1) % 3);
        let refused =
            submit(follower, cluster.now(), batch(None, "four"), AckLevel::Committed).await;
        assert!(matches!(refused, Outcome::NotLeader), "{refused:?}");
    });
}

#[test]
fn a_log_of_one_replica_becomes_a_group_of_three_and_shrinks_again() {
    simulate(async {
        let mut cluster = Cluster::new(10, 3);
        cluster.start_unreplicated(0).await;
        for index in 0..30 {
            let partition = cluster.unreplicated(0).clone();
            let value = format!("v{index}");
            let alone =
                submit(&partition, cluster.now(), batch(None, &value), AckLevel::Committed).await;
            assert!(matches!(alone, Outcome::Committed(_)), "{alone:?}");
        }
        cluster.adopt(0).await;
        for node in 1..3 {
            cluster.start(node).await.unwrap();
        }
        let leader = cluster.leader().await;
        assert_eq!(leader, 0);
        let group = cluster.group(0).clone();
        for node in [2, 3] {
            group.add_learner(replica(node)).await.unwrap();
        }
        let all = BTreeSet::from([1, 2, 3].map(replica));
        group.change_voters(all).await.unwrap();
        assert_eq!(cluster.produce(0, "as three").await, Offset(30));
        cluster.converge().await;
        for node in 0..3 {
            assert_eq!(cluster.values(node).len(), 31);
        }
        group.change_voters(BTreeSet::from([replica(1)])).await.unwrap();
        cluster.crash(1);
        cluster.crash(2);
        assert_eq!(cluster.produce(0, "alone again").await, Offset(31));
        // Restart, so that the entries' journal records are read from disk.
        cluster.crash(0);
        cluster.start(0).await.unwrap();
        let leader = cluster.leader().await;
        assert_eq!(cluster.produce(leader, "and after").await, Offset(32));
        assert_eq!(cluster.values(0).len(), 33);
    });
}

#[test]
fn the_leader_tracks_follower_progress() {
    simulate(async {
        let cluster = Cluster::formed(11).await;
        let leader = cluster.leader().await;
        cluster.produce(leader, "one").await;
        cluster.converge().await;
        let group = cluster.group(leader);
        let followers = group.followers();
        assert_eq!(followers.len(), 2);
        for follower in followers {
            assert_eq!(follower.matched, Offset(1), "{follower:?}");
            assert!(follower.voter && follower.caught_up.is_some(), "{follower:?}");
        }
        assert!(cluster.group((leader + 1) % 3).followers().is_empty());
    });
}

#[test]
fn a_lagging_replica_leaves_the_isr_until_it_catches_up() {
    simulate(async {
        let cluster = Cluster::formed(15).await;
        let leader = cluster.leader().await;
        let slow = cluster.nodes[(leader + 1) % 3].id;
        let group = cluster.group(leader);
        let isr = std::cell::RefCell::new(Vec::new());
        // Steady appends keep the slow replica behind. The ISR is computed about as often as in a broker.
        let in_sync_after = async |seconds: usize| {
            for second in 0..seconds {
                cluster.produce(leader, &format!("v{second}")).await;
                isr.replace_with(|before| group.isr(Duration::MAX, before));
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            isr.replace_with(|before| group.isr(Duration::MAX, before));
            isr.borrow().contains(&slow.node)
        };
        assert!(in_sync_after(2).await);
        cluster.net.with(|links| links.slow.insert(slow));
        // The limit is 30 s.
        assert!(in_sync_after(25).await);
        assert!(!in_sync_after(10).await);
        assert_eq!(group.isr(Duration::MAX, &[]).len(), 2, "the other follower keeps up");
        let last_append = cluster.net.last_append(slow).unwrap();
        assert!(
            last_append.elapsed() < Duration::from_secs(1),
            "the slow follower still gets appends"
        );
        cluster.net.with(|links| links.slow.clear());
        cluster.converge().await;
        assert!(in_sync_after(1).await);
    });
}

#[test]
fn an_idle_group_sends_nothing_and_holds_no_election() {
    simulate(async {
        let cluster = Cluster::formed(13).await;
        let leader = cluster.leader().await;
        cluster.produce(leader, "one").await;
        cluster.converge().await;
        cluster.stop_drivers();
        tokio::time::sleep(Duration::from_secs(5)).await;
        let (epoch, before) =
            (cluster.group(leader).leadership().epoch, cluster.net.with(|links| links.appends));
        tokio::time::sleep(Duration::from_secs(120)).await;
        assert_eq!(cluster.net.with(|links| links.appends), before, "a heartbeat was sent");
        for node in 0..3 {
            assert_eq!(cluster.group(node).leadership().epoch, epoch, "an election was held");
        }
    });
}

#[test]
fn a_reconnected_replica_does_not_depose_the_leader() {
    simulate(async {
        let cluster = Cluster::formed(14).await;
        let leader = cluster.leader().await;
        let epoch = cluster.group(leader).leadership().epoch;
        let isolated = cluster.nodes[(leader + 1) % 3].id;
        for node in (0..3).map(|node| cluster.nodes[node].id).filter(|node| *node != isolated) {
            cluster.net.cut(node, isolated);
            cluster.net.cut(isolated, node);
        }
        // The isolated replica keeps campaigning, but reaches no other replica.
        tokio::time::sleep(Duration::from_secs(30)).await;
        cluster.net.heal();
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(cluster.leader().await, leader);
        assert_eq!(cluster.group(leader).leadership().epoch, epoch);
    });
}
