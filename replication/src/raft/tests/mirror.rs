//! Tests a group whose entries have offset gaps between them, as a mirror topic's do.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use ottla_protocol::model::{LeaderEpoch, Offset};
use ottla_storage::{AppendOrigin, MirrorRole};

use super::cluster::{Cluster, GROUP, batch, replica, simulate, submit};
use super::scenarios::retain;
use crate::executor::wait::{Countdown, Waiting};
use crate::partition::{AckLevel, Outcome, SubmittedBatch};

async fn mirrored(seed: u64, nodes: i32) -> Cluster {
    let mut cluster = Cluster::new(seed, nodes);
    cluster.settings.mirror = MirrorRole::Active;
    cluster.form().await;
    cluster
}

/// Submits a record whose value is its offset.
async fn copy(cluster: &Cluster, node: usize, offset: i64) -> Outcome {
    let (partition, wait) = (cluster.partition(node), Countdown::held());
    let mut batch = batch(None, &offset.to_string());
    batch.header.base_offset = Offset(offset);
    let origin = AppendOrigin::Mirror { log_end: partition.log_end() };
    let batch = SubmittedBatch { batch, origin, frame_bytes: 200 };
    let submission = partition.submit(batch, cluster.now(), AckLevel::Committed, Some(&wait));
    wait.done();
    let _undecided = tokio::time::timeout(Duration::from_secs(3), Waiting(wait)).await;
    submission.outcome()
}

/// Copies records with a gap before two of every three, and returns their offsets.
async fn fill(cluster: &Cluster, count: i64) -> Vec<i64> {
    let (leader, mut offsets) = (cluster.leader().await, Vec::new());
    for index in 1..=count {
        let offset = cluster.partition(leader).log_end().get() + index % 3;
        let outcome = copy(cluster, leader, offset).await;
        assert!(matches!(outcome, Outcome::Committed(_)), "{offset}: {outcome:?}");
        offsets.push(offset);
    }
    offsets
}

/// Every replica has these records from its log start on, also after all have lost power.
async fn assert_lasts(cluster: &mut Cluster, offsets: &[i64]) {
    cluster.converge().await;
    for node in 0..cluster.nodes.len() {
        cluster.crash(node);
    }
    for node in 0..cluster.nodes.len() {
        cluster.start(node).await.unwrap();
        // Otherwise the leader would hide a truncation by copying the records again.
        let records = cluster.group(node).log.journal.group(GROUP).unwrap();
        assert_eq!(records.lost_term, None, "node {node} took a gap for damage");
    }
    cluster.converge().await;
    for node in 0..cluster.nodes.len() {
        let start = cluster.partition(node).watermarks().log_start.get();
        let kept = offsets.iter().filter(|offset| **offset >= start);
        let wanted: Vec<_> = kept.map(|offset| (Offset(*offset), offset.to_string())).collect();
        assert!(!wanted.is_empty());
        assert_eq!(cluster.values(node), wanted, "node {node}");
    }
}

#[test]
fn a_follower_catches_up_from_cold_entries_with_gaps() {
    simulate(async {
        let mut cluster = mirrored(1, 3).await;
        let mut offsets = fill(&cluster, 20).await;
        cluster.converge().await;
        cluster.stop(2).await;
        for _term in 0..3 {
            offsets.extend(fill(&cluster, 70).await);
            for node in 0..2 {
                cluster.crash(node);
                cluster.start(node).await.unwrap();
            }
        }
        assert!(cluster.group(cluster.leader().await).log.with_map(|map| map.is_cold(150)));
        cluster.start(2).await.unwrap();
        assert_lasts(&mut cluster, &offsets).await;
        assert_eq!(cluster.net.with(|links| links.snapshots), 0);
    });
}

#[test]
fn a_truncation_removes_the_gap_before_an_entry() {
    simulate(async {
        let mut cluster = mirrored(2, 3).await;
        let mut offsets = fill(&cluster, 5).await;
        cluster.converge().await;
        let old = cluster.leader().await;
        for other in (0..3).filter(|other| *other != old) {
            cluster.net.cut(cluster.nodes[old].id, cluster.nodes[other].id);
            cluster.net.cut(cluster.nodes[other].id, cluster.nodes[old].id);
        }
        copy(&cluster, old, 1_000).await;
        assert_eq!(cluster.partition(old).log_end(), Offset(1_001));
        cluster.stop(old).await;
        // These offsets are inside the old leader's gap.
        offsets.extend(fill(&cluster, 5).await);
        cluster.net.heal();
        cluster.start(old).await.unwrap();
        assert_lasts(&mut cluster, &offsets).await;
    });
}

#[test]
fn a_snapshot_keeps_the_gaps() {
    simulate(async {
        let mut cluster = mirrored(3, 4).await;
        let mut offsets = fill(&cluster, 200).await;
        cluster.converge().await;
        retain(&cluster, 6_000).await;
        cluster.start(3).await.unwrap();
        let group = cluster.group(cluster.leader().await).clone();
        group.add_learner(replica(4)).await.unwrap();
        group.change_voters(BTreeSet::from([1, 2, 3, 4].map(replica))).await.unwrap();
        drop(group);
        offsets.extend(fill(&cluster, 5).await);
        assert_lasts(&mut cluster, &offsets).await;
        assert!(cluster.net.with(|links| links.snapshots) > 0);
    });
}

#[test]
fn damaged_seals_on_every_replica_lose_no_entry() {
    simulate(async {
        let mut cluster = mirrored(4, 3).await;
        let offsets = fill(&cluster, 100).await;
        cluster.converge().await;
        for node in &cluster.nodes {
            node.fs.flip_bit(Path::new("/data/topic-0/segment-seals"), 8 * 30).unwrap();
        }
        assert_lasts(&mut cluster, &offsets).await;
    });
}

#[test]
fn a_follower_that_missed_the_cutover_gets_the_gaps_before_it() {
    simulate(async {
        let mut cluster = mirrored(5, 3).await;
        cluster.converge().await;
        cluster.stop(2).await;
        let mut offsets = fill(&cluster, 10).await;
        let leader = cluster.leader().await;
        let partition = cluster.partition(leader).clone();
        let early = submit(&partition, cluster.now(), batch(None, "early"), AckLevel::Committed);
        assert!(matches!(early.await, Outcome::Rejected(_)));
        let at = partition.log_end();
        cluster.settings.mirror = MirrorRole::Ended { at, is_failover: false };
        partition.maintain(|log, _| log.update_settings(cluster.settings.clone())).unwrap();
        assert!(matches!(copy(&cluster, leader, at.get()).await, Outcome::Rejected(_)));
        offsets.push(cluster.produce(leader, &at.get().to_string()).await.get());
        cluster.start(2).await.unwrap();
        assert_lasts(&mut cluster, &offsets).await;
    });
}

#[test]
fn a_group_continues_above_a_raised_epoch() {
    simulate(async {
        let mut cluster = mirrored(6, 3).await;
        let mut offsets = fill(&cluster, 3).await;
        cluster.group(cluster.leader().await).raise_epoch(LeaderEpoch(100_000));
        offsets.extend(fill(&cluster, 3).await);
        assert!(cluster.partition(cluster.leader().await).leader_epoch() >= LeaderEpoch(100_000));
        assert_lasts(&mut cluster, &offsets).await;
    });
}
