//! Tests what an idle leader may do without contacting a majority first.

use std::time::Duration;

use ottla_protocol::model::Offset;
use tokio::time::sleep;

use super::cluster::{Cluster, batch, simulate, submit};
use crate::partition::{AckLevel, Outcome};
use crate::peer::GroupRpc;

const IDLE: Duration = Duration::from_secs(5);

/// A group with one record, whose leases have expired. Returns it with its leader.
async fn idle_group() -> (Cluster, usize) {
    let cluster = Cluster::formed(7).await;
    let leader = cluster.leader().await;
    let first = batch(Some((1, 0)), "first");
    submit(cluster.partition(leader), cluster.now(), first, AckLevel::Committed).await;
    cluster.converge().await;
    cluster.stop_drivers();
    sleep(IDLE).await;
    (cluster, leader)
}

pub(super) fn isolate(cluster: &Cluster, node: usize) {
    for other in [(node + 1) % 3, (node + 2) % 3] {
        cluster.net.cut(cluster.nodes[node].id, cluster.nodes[other].id);
    }
}

/// Submits a batch with `acks=all`, and waits only for its append.
async fn append_uncommitted(cluster: &Cluster, leader: usize) {
    let partition = cluster.partition(leader);
    let submitted = submit(partition, cluster.now(), batch(None, "all"), AckLevel::Committed);
    assert!(tokio::time::timeout(Duration::from_millis(10), submitted).await.is_err());
    assert_eq!((partition.log_end(), partition.high_watermark()), (Offset(2), Offset(1)));
}

#[test]
fn only_a_batch_that_waits_for_its_commit_skips_the_round_of_heartbeats() {
    simulate(async {
        let (cluster, leader) = idle_group().await;
        let mut requests = Vec::new();
        for level in [AckLevel::Committed, AckLevel::Appended, AckLevel::Committed] {
            let before = cluster.net.with(|links| links.appends);
            submit(cluster.partition(leader), cluster.now(), batch(None, "next"), level).await;
            sleep(IDLE).await;
            requests.push(cluster.net.with(|links| links.appends) - before);
        }
        // This network sends each follower the batch, and then its commit.
        assert_eq!(requests, [4, 6, 4]);
    });
}

#[test]
fn an_assumed_lease_confirms_no_leadership() {
    simulate(async {
        let (cluster, leader) = idle_group().await;
        isolate(&cluster, leader);
        append_uncommitted(&cluster, leader).await;
        let responded = |span| GroupRpc::majority_responded_within(&**cluster.group(leader), span);
        assert!(!responded(IDLE / 5) && responded(IDLE * 2));
        assert!(cluster.group(leader).confirm_leadership().await.is_err());
    });
}

#[test]
fn a_confirmation_in_progress_gets_no_local_answer() {
    simulate(async {
        let (cluster, leader) = idle_group().await;
        isolate(&cluster, leader);
        let write = async {
            sleep(Duration::from_millis(50)).await;
            let all = batch(None, "all");
            submit(cluster.partition(leader), cluster.now(), all, AckLevel::Committed).await
        };
        let (confirmed, written) = tokio::join!(cluster.group(leader).confirm_leadership(), write);
        assert!(confirmed.is_err() && matches!(written, Outcome::NotLeader), "{written:?}");
    });
}

#[test]
fn an_assumed_lease_answers_no_producer_before_the_commit() {
    let out_of_order = batch(Some((1, 5)), "out of order");
    for (batch, level) in
        [(batch(None, "one"), AckLevel::Appended), (out_of_order, AckLevel::Committed)]
    {
        simulate(async {
            let (cluster, leader) = idle_group().await;
            isolate(&cluster, leader);
            append_uncommitted(&cluster, leader).await;
            let outcome = submit(cluster.partition(leader), cluster.now(), batch, level).await;
            assert!(matches!(outcome, Outcome::NotLeader), "{level:?}: {outcome:?}");
        });
    }
}

#[test]
fn a_lease_is_not_assumed_again_before_a_majority_has_the_log() {
    simulate(async {
        let (cluster, leader) = idle_group().await;
        isolate(&cluster, leader);
        append_uncommitted(&cluster, leader).await;
        sleep(IDLE).await;
        let next = batch(None, "next");
        let outcome =
            submit(cluster.partition(leader), cluster.now(), next, AckLevel::Committed).await;
        assert!(matches!(outcome, Outcome::NotLeader), "{outcome:?}");
    });
}
