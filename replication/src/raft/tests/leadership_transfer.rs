//! Tests that leadership transfers never leave a group without a leader.

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::VoteRequest;
use ottla_protocol::model::{NodeId, Offset};

use super::cluster::{Cluster, simulate};
use crate::leader_step::Step;
use crate::peer::GroupRpc;
use crate::raft::{GroupError, Vote};

/// Returns three converged replicas, the leader's index, and the next index.
async fn converged_cluster(seed: u64) -> (Cluster, usize, usize) {
    let cluster = Cluster::formed(seed).await;
    let leader = cluster.leader().await;
    cluster.produce(leader, "one").await;
    cluster.converge().await;
    (cluster, leader, (leader + 1) % 3)
}

/// Drops all traffic to and from a node.
fn cut_off(cluster: &Cluster, node: usize) {
    let ids = [0, 1, 2].map(|node| cluster.nodes[node].id);
    for other in ids.into_iter().filter(|other| *other != ids[node]) {
        cluster.net.cut(ids[node], other);
        cluster.net.cut(other, ids[node]);
    }
}

#[test]
fn leadership_is_transferred_without_a_gap() {
    simulate(async {
        let (cluster, leader, to) = converged_cluster(9).await;
        let before = tokio::time::Instant::now();
        cluster.group(leader).transfer_leadership(cluster.nodes[to].id).await.unwrap();
        let next = cluster.leader().await;
        assert_eq!(next, to);
        assert_eq!(cluster.produce(next, "two").await, Offset(1));
        let took = before.elapsed();
        assert!(
            took < Duration::from_millis(100),
            "{took:?}: a transfer does not wait for the lease"
        );
    });
}

#[test]
fn a_transfer_to_a_lagging_replica_is_rejected() {
    simulate(async {
        let (cluster, leader, to) = converged_cluster(16).await;
        cut_off(&cluster, to);
        cluster.produce(leader, "two").await;
        let rejected = cluster.group(leader).transfer_leadership(cluster.nodes[to].id).await;
        assert!(matches!(rejected, Err(GroupError::Rejected(..))), "{rejected:?}");
        assert_eq!(cluster.leader().await, leader);
        assert_eq!(
            cluster.produce(leader, "three").await,
            Offset(2),
            "the leader still accepts batches"
        );
    });
}

/// Drops leadership transfer requests to these replicas.
fn drop_transfers_to(cluster: &Cluster, nodes: &[usize]) {
    let ids = nodes.iter().map(|node| cluster.nodes[*node].id);
    cluster.net.with(|links| links.drops_transfers.extend(ids));
}

#[test]
fn another_replica_takes_over_if_the_target_does_not_respond() {
    simulate(async {
        let (cluster, leader, to) = converged_cluster(15).await;
        // No driver can repair this: the leader has started the transfer and accepts no more batches.
        cluster.stop_drivers();
        drop_transfers_to(&cluster, &[to]);
        cluster.group(leader).transfer_leadership(cluster.nodes[to].id).await.unwrap();
        let next = cluster.leader().await;
        assert_eq!(next, (leader + 2) % 3);
        assert_eq!(cluster.produce(next, "two").await, Offset(1));
    });
}

#[test]
fn a_leader_resigns_after_a_failed_transfer_and_may_lead_again() {
    simulate(async {
        let (cluster, leader, to) = converged_cluster(17).await;
        cluster.stop_drivers();
        drop_transfers_to(&cluster, &[to, (leader + 2) % 3]);
        let rejected = cluster.group(leader).transfer_leadership(cluster.nodes[to].id).await;
        assert!(matches!(rejected, Err(GroupError::Rejected(..))), "{rejected:?}");
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(cluster.group(leader).leadership().leader, None);
        cluster.group(leader).elect().await;
        let next = cluster.leader().await;
        assert_eq!(cluster.produce(next, "two").await, Offset(1));
    });
}

#[test]
fn a_restarted_idle_replica_takes_over() {
    simulate(async {
        let (mut cluster, leader, to) = converged_cluster(19).await;
        cluster.stop_drivers();
        cluster.stop(to).await;
        cluster.start(to).await.unwrap();
        cluster.stop_drivers();
        tokio::time::sleep(Duration::from_secs(60)).await;
        let before = tokio::time::Instant::now();
        cluster.group(leader).transfer_leadership(cluster.nodes[to].id).await.unwrap();
        assert_eq!(cluster.leader().await, to);
        let took = before.elapsed();
        assert!(took < Duration::from_millis(100), "{took:?}");
    });
}

#[test]
fn a_follower_knows_the_remaining_lease() {
    simulate(async {
        let (cluster, leader, to) = converged_cluster(18).await;
        let left = |node: usize| cluster.group(node).lease_left();
        assert!(left(to) > Duration::ZERO && left(to) <= Duration::from_millis(600));
        assert_eq!(left(leader), Duration::ZERO, "the leader follows no node");
        cluster.stop_drivers();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(left(to), Duration::ZERO);
    });
}

/// ISR members have had no time to fall behind, so producers that need two replicas are not rejected.
#[test]
fn isr_members_stay_in_sync_under_a_new_leader_until_they_lag() {
    simulate(async {
        let (cluster, leader, target) = converged_cluster(26).await;
        let slow = cluster.nodes[(leader + 2) % 3].id;
        cluster.net.with(|links| links.slow.insert(slow));
        cluster.group(leader).transfer_leadership(cluster.nodes[target].id).await.unwrap();
        assert_eq!(cluster.leader().await, target);
        let group = cluster.group(target);
        let before = [1, 2, 3].map(NodeId);
        assert_eq!(group.isr(Duration::MAX, &before), before);
        assert!(
            !group.isr(Duration::MAX, &[]).contains(&slow.node),
            "the follower has not responded yet"
        );
        assert_eq!(group.isr(Duration::MAX, &before), before, "the next check allows the same lag");
        let gone = [1, 2, 3, 9].map(NodeId);
        assert_eq!(group.isr(Duration::MAX, &gone), before, "9 has no replica any more");
        let (out, led) = ([cluster.nodes[leader].id.node], cluster.nodes[target].id.node);
        assert!(
            !group.isr(Duration::MAX, &out).contains(&slow.node),
            "the follower was out of sync"
        );
        assert!(group.isr(Duration::MAX, &[]).contains(&led), "the leader is always in sync");
        for second in 0..31 {
            cluster.produce(target, &format!("v{second}")).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        assert!(!group.isr(Duration::MAX, &before).contains(&slow.node));
    });
}

/// The leader's lease reads would be stale once another leader is elected.
#[test]
fn a_restarted_replica_honours_the_leaders_lease() {
    simulate(async {
        let (mut cluster, leader, voter) = converged_cluster(21).await;
        let candidate = (leader + 2) % 3;
        cluster.stop(voter).await;
        cluster.start(voter).await.unwrap();
        cluster.stop_drivers();
        let group = Arc::clone(cluster.group(voter));
        let term = u64::try_from(group.leadership().epoch.get()).unwrap() + 1;
        let last = group.log.with_map(|map| map.last().map(|point| point.log_id()));
        let request = |node: usize| VoteRequest::new(Vote::new(term, cluster.nodes[node].id), last);
        let grants = async |node| group.pre_vote(request(node)).await.unwrap().vote_granted;
        assert!(!grants(candidate).await, "no vote is granted during the leader's lease");
        assert!(!group.may_campaign(), "no campaign during the leader's lease");
        tokio::time::sleep(Duration::from_millis(610)).await;
        assert!(grants(candidate).await && group.may_campaign());
    });
}

#[test]
fn a_leader_that_steps_down_is_succeeded_and_loses_nothing() {
    simulate(async {
        let (cluster, leader, _) = converged_cluster(27).await;
        let group = cluster.group(leader);
        let (epoch, end) = (group.leadership().epoch, group.partition().log_end());
        group.take_step(Step::EndTerm, epoch);
        assert!(!group.partition().is_leader());
        let next = cluster.group(cluster.leader().await);
        assert!(next.leadership().epoch > epoch);
        assert_eq!(next.partition().high_watermark(), end);
        next.take_step(Step::EndTerm, epoch);
        assert!(next.leadership().leads_here, "a late request of an earlier epoch changes nothing");
    });
}
