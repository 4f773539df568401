//! Tests that rejected and duplicate batches do not accumulate as entries.

use futures_util::future::join_all;
use ottla_protocol::model::Offset;

use super::cluster::{Cluster, batch, simulate, submit};
use crate::partition::{AckLevel, Outcome};

async fn send(cluster: &Cluster, leader: usize, sequences: &[i32]) -> Vec<Outcome> {
    let batches = sequences.iter().map(|sequence| batch(Some((7, *sequence)), "value"));
    let partition = cluster.partition(leader);
    join_all(batches.map(|batch| submit(partition, cluster.now(), batch, AckLevel::Committed)))
        .await
}

#[test]
fn a_producer_that_repeats_bad_batches_adds_one_entry() {
    simulate(async {
        let cluster = Cluster::formed(3).await;
        let leader = cluster.leader().await;
        let entries = || cluster.group(leader).log.with_map(|map| map.next_index());
        let before = entries();
        send(&cluster, leader, &[0, 0]).await;
        for next in (1..100).step_by(2) {
            let outcomes = send(&cluster, leader, &[next - 1, 1_000, next, next + 1]).await;
            let offsets = outcomes.iter().map(|outcome| match outcome {
                Outcome::Committed(info) => Some(info.first_offset),
                Outcome::Rejected(_) => None,
                other => panic!("{other:?}"),
            });
            let at = |sequence: i32| Some(Offset(sequence.into()));
            assert_eq!(Vec::from_iter(offsets), [at(next - 1), None, at(next), at(next + 1)]);
        }
        assert_eq!(entries() - before, 101 + 1);
    });
}

/// A newer leader may have accepted the batches in between.
#[test]
fn a_leader_without_a_lease_does_not_reject_a_sequence() {
    simulate(async {
        let mut cluster = Cluster::formed(3).await;
        let leader = cluster.leader().await;
        send(&cluster, leader, &[0, 0]).await;
        (1..3).for_each(|other| cluster.crash((leader + other) % 3));
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        let outcomes = send(&cluster, leader, &[5]).await;
        assert!(matches!(outcomes[..], [Outcome::NotLeader]), "{outcomes:?}");
    });
}
