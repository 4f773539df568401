//! Tests how much a restart and the following election read from disk, and reads of cold entries.

use ottla_config::topic::Durability;
use ottla_protocol::model::{LeaderEpoch, Offset};
use ottla_storage::fs::sim::{DiskError, Op, OpMatcher};

use super::cluster::{Cluster, replica, simulate};
use crate::partition::group::GroupLogEvents as _;

async fn fill(cluster: &Cluster, batches: usize, bytes: usize) {
    let leader = cluster.leader().await;
    for index in 0..batches {
        cluster.produce(leader, &format!("{index:bytes$}")).await;
    }
    cluster.converge().await;
}

/// Bytes that three replicas read from their start until all have the next record.
async fn read_by_restart(cluster: &mut Cluster) -> u64 {
    // Advance simulated time, so that the tick records the recovery point again.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    fill(cluster, 1, 1).await;
    for node in 0..3 {
        cluster.group(node).log.on_tick();
        cluster.stop(node).await;
    }
    let read =
        |cluster: &Cluster| cluster.nodes.iter().map(|node| node.fs.bytes_read()).sum::<u64>();
    let before = read(cluster);
    for node in 0..3 {
        cluster.start(node).await.unwrap();
    }
    fill(cluster, 1, 1).await;
    read(cluster) - before
}

#[test]
fn a_restart_reads_no_more_of_a_longer_log() {
    simulate(async {
        let mut cluster = Cluster::new(1, 3);
        cluster.settings.segment_bytes = 128 << 10;
        cluster.form().await;
        fill(&cluster, 100, 3_000).await;
        let short = read_by_restart(&mut cluster).await;
        fill(&cluster, 900, 3_000).await;
        assert!(cluster.group(0).log.with_map(|map| map.is_cold(950)), "memory grows with batches");
        let long = read_by_restart(&mut cluster).await;
        assert!(long < short * 3 / 2, "{short} bytes for 100 batches, {long} for 1,000");
    });
}

#[test]
fn a_follower_catches_up_from_cold_entries_of_several_terms() {
    simulate(async {
        let mut cluster = Cluster::formed(2).await;
        fill(&cluster, 45, 10).await;
        cluster.stop(2).await;
        for _term in 0..3 {
            fill(&cluster, 70, 10).await;
            for node in 0..2 {
                cluster.crash(node);
                cluster.start(node).await.unwrap();
            }
        }
        let leader = cluster.leader().await;
        assert!(cluster.group(leader).log.with_map(|map| map.is_cold(150)));
        cluster.start(2).await.unwrap();
        cluster.converge().await;
        assert_eq!(cluster.committed_bytes(2), cluster.committed_bytes(leader));
        assert_eq!(cluster.net.with(|links| links.snapshots), 0);
    });
}

#[test]
fn an_adopted_log_is_scanned_once_and_keeps_its_terms() {
    use super::cluster::{batch, submit};
    simulate(async {
        let mut cluster = Cluster::new(3, 2);
        cluster.start_unreplicated(0).await;
        for epoch in [1, 4, 5] {
            let alone = cluster.unreplicated(0);
            alone.reconfigure(cluster.settings.clone(), Durability::Fsync, LeaderEpoch(epoch));
            for _ in 0..150 {
                let batch = batch(None, &"x".repeat(500));
                submit(alone, cluster.now(), batch, crate::partition::AckLevel::Committed).await;
            }
        }
        cluster.adopt(0).await;
        fill(&cluster, 1, 1).await;
        cluster.stop(0).await;
        let prepared = cluster.prepare(0).unwrap();
        let before = cluster.nodes[0].fs.bytes_read();
        cluster.nodes[0].running = Some(prepared.run().await.unwrap());
        let read = cluster.nodes[0].fs.bytes_read() - before;
        assert!(read < 450 * 500 / 2, "{read} bytes");
        cluster.leader().await;
        cluster.start(1).await.unwrap();
        cluster.group(0).add_learner(replica(2)).await.unwrap();
        cluster.converge().await;
        assert_eq!(cluster.committed_bytes(1), cluster.committed_bytes(0));
    });
}

#[test]
fn a_damaged_header_of_a_cold_entry_is_found_when_it_is_read_and_repaired() {
    simulate(async {
        let mut cluster = Cluster::formed(4).await;
        fill(&cluster, 200, 10).await;
        read_by_restart(&mut cluster).await;
        let leader = cluster.leader().await;
        let node = (leader + 1) % 3;
        // The leader epoch of the first batch, which its checksum does not cover.
        let first = std::path::Path::new("/data/topic-0/00000000000000000000.log");
        cluster.nodes[node].fs.flip_bit(first, 14 * 8).unwrap();
        assert!(cluster.group(node).log.find_last_entry_below(Offset(1)).await.is_err());
        assert!(cluster.group(node).log.is_damaged() && cluster.group(node).failure().is_none());
        cluster.group(node).verify_at_next_start().await.unwrap();
        cluster.stop(node).await;
        cluster.start(node).await.unwrap();
        fill(&cluster, 1, 1).await;
        assert_eq!(cluster.committed_bytes(node), cluster.committed_bytes(leader));
    });
}

/// Otherwise creating a topic costs a heartbeat in every existing partition.
#[test]
fn peers_are_told_of_a_restarted_replica_but_not_of_a_new_one() {
    simulate(async {
        let resumed = |cluster: &Cluster| {
            let (registry, group) = (crate::peer::GroupRegistry::default(), cluster.group(0));
            registry.insert(group.id(), group.clone());
            registry.resumed_count()
        };
        let mut new = Cluster::new(1, 3);
        new.start(0).await.unwrap();
        new.group(0).initialize((0..3).map(replica).collect()).await.unwrap();
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        assert!(new.group(0).leadership().epoch > LeaderEpoch::ZERO);
        assert_eq!(resumed(&new), 0);

        let mut old = Cluster::formed(1).await;
        fill(&old, 1, 1).await;
        old.stop(0).await;
        old.start(0).await.unwrap();
        assert_eq!(resumed(&old), 1);
    });
}

#[test]
fn a_purge_that_cannot_read_its_entries_is_reported() {
    simulate(async {
        let mut cluster = Cluster::new(1, 3);
        cluster.settings.segment_bytes = 128 << 10;
        cluster.form().await;
        fill(&cluster, 300, 3_000).await;
        read_by_restart(&mut cluster).await;
        let (group, fs) = (cluster.group(0), &cluster.nodes[0].fs);
        fs.fail_always(OpMatcher::op(Op::Read).on(".log"), DiskError::TooManyFiles);
        for is_failing in [true, false] {
            group.purge_below(Offset(50));
            // Advance simulated time, so that the purge runs.
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
            assert_eq!(group.take_purge_error().is_some(), is_failing);
            fs.clear_faults();
        }
    });
}
