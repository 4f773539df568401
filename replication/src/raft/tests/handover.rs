//! Leadership goes from one replica to another, and a group is never left without.

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::VoteRequest;
use ottla_protocol::model::{NodeId, Offset};

use super::cluster::{Cluster, simulate};
use crate::peer::GroupRpc;
use crate::raft::{GroupError, Vote};

/// Three replicas that have the same, the leader's place, and the one after it.
async fn with_heir(seed: u64) -> (Cluster, usize, usize) {
    let cluster = Cluster::formed(seed).await;
    let leader = cluster.leader().await;
    cluster.produce(leader, "one").await;
    cluster.converge().await;
    (cluster, leader, (leader + 1) % 3)
}

/// Nothing comes to a node, and nothing from it.
fn cut_off(cluster: &Cluster, node: usize) {
    let ids = [0, 1, 2].map(|node| cluster.nodes[node].id);
    for other in ids.into_iter().filter(|other| *other != ids[node]) {
        cluster.net.cut(ids[node], other);
        cluster.net.cut(other, ids[node]);
    }
}

#[test]
fn leadership_is_handed_over_without_a_gap() {
    simulate(async {
        let (cluster, leader, to) = with_heir(9).await;
        let before = tokio::time::Instant::now();
        cluster.group(leader).transfer(cluster.nodes[to].id).await.unwrap();
        let next = cluster.leader().await;
        assert_eq!(next, to);
        assert_eq!(cluster.produce(next, "two").await, Offset(1));
        let took = before.elapsed();
        assert!(took < Duration::from_millis(100), "{took:?}: no lease is waited for");
    });
}

#[test]
fn a_replica_that_lacks_entries_is_not_handed_to() {
    simulate(async {
        let (cluster, leader, to) = with_heir(16).await;
        cut_off(&cluster, to);
        cluster.produce(leader, "two").await;
        let refused = cluster.group(leader).transfer(cluster.nodes[to].id).await;
        assert!(matches!(refused, Err(GroupError::Refused(..))), "{refused:?}");
        assert_eq!(cluster.leader().await, leader);
        assert_eq!(cluster.produce(leader, "three").await, Offset(2), "it takes batches still");
    });
}

/// These replicas hear nothing of what their leader wants to hand over.
fn deafen(cluster: &Cluster, nodes: &[usize]) {
    let ids = nodes.iter().map(|node| cluster.nodes[*node].id);
    cluster.net.with(|links| links.deaf_to_transfers.extend(ids));
}

#[test]
fn another_takes_over_where_the_heir_does_not_answer() {
    simulate(async {
        let (cluster, leader, to) = with_heir(15).await;
        // No driver mends it: the leader has told its heir that it may lead, and takes nothing any more.
        cluster.quiet();
        deafen(&cluster, &[to]);
        cluster.group(leader).transfer(cluster.nodes[to].id).await.unwrap();
        let next = cluster.leader().await;
        assert_eq!(next, (leader + 2) % 3);
        assert_eq!(cluster.produce(next, "two").await, Offset(1));
    });
}

#[test]
fn a_leader_that_nobody_succeeds_ends_and_may_lead_again() {
    simulate(async {
        let (mut cluster, leader, to) = with_heir(17).await;
        cluster.quiet();
        deafen(&cluster, &[to, (leader + 2) % 3]);
        let refused = cluster.group(leader).transfer(cluster.nodes[to].id).await;
        assert!(matches!(refused, Err(GroupError::Refused(..))), "{refused:?}");
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert!(cluster.group(leader).failure().is_some(), "it could take nothing for ever");
        assert_eq!(cluster.group(leader).leadership().leader, None);
        // As the driver does with an instance that ended.
        cluster.stop(leader).await;
        cluster.start(leader).await.unwrap();
        let next = cluster.leader().await;
        assert_eq!(cluster.produce(next, "two").await, Offset(1));
    });
}

#[test]
fn a_quiet_replica_that_came_back_takes_over() {
    simulate(async {
        let (mut cluster, leader, to) = with_heir(19).await;
        cluster.quiet();
        cluster.stop(to).await;
        cluster.start(to).await.unwrap();
        cluster.quiet();
        tokio::time::sleep(Duration::from_secs(60)).await;
        let before = tokio::time::Instant::now();
        cluster.group(leader).transfer(cluster.nodes[to].id).await.unwrap();
        assert_eq!(cluster.leader().await, to);
        let took = before.elapsed();
        assert!(took < Duration::from_millis(100), "{took:?}");
    });
}

#[test]
fn a_follower_knows_for_how_long_its_leader_is_believed() {
    simulate(async {
        let (cluster, leader, to) = with_heir(18).await;
        let left = |node: usize| cluster.group(node).lease_left();
        assert!(left(to) > Duration::ZERO && left(to) <= Duration::from_millis(600));
        assert_eq!(left(leader), Duration::ZERO, "nobody leads the leader");
        cluster.quiet();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(left(to), Duration::ZERO);
    });
}

/// Whoever was in sync had no time yet to fall behind: producers who want two copies are not refused.
#[test]
fn who_was_in_sync_is_so_under_a_new_leader_until_it_lags() {
    simulate(async {
        let (cluster, leader, heir) = with_heir(26).await;
        let slow = cluster.nodes[(leader + 2) % 3].id;
        cluster.net.with(|links| links.slow.insert(slow));
        cluster.group(leader).transfer(cluster.nodes[heir].id).await.unwrap();
        assert_eq!(cluster.leader().await, heir);
        let group = cluster.group(heir);
        let before = [1, 2, 3].map(NodeId);
        assert_eq!(group.isr(Duration::MAX, &before), before);
        assert!(!group.isr(Duration::MAX, &[]).contains(&slow.node), "it has answered nothing yet");
        assert_eq!(group.isr(Duration::MAX, &before), before, "the next look is as patient");
        let gone = [1, 2, 3, 9].map(NodeId);
        assert_eq!(group.isr(Duration::MAX, &gone), before, "9 has no replica any more");
        let (out, led) = ([cluster.nodes[leader].id.node], cluster.nodes[heir].id.node);
        assert!(!group.isr(Duration::MAX, &out).contains(&slow.node), "it was out of sync");
        assert!(group.isr(Duration::MAX, &[]).contains(&led), "the leader is");
        for second in 0..31 {
            cluster.produce(heir, &format!("v{second}")).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        assert!(!group.isr(Duration::MAX, &before).contains(&slow.node));
    });
}

/// What the leader reads by its lease would be out of date once another is elected.
#[test]
fn a_replica_that_was_started_again_keeps_its_word_to_the_leader() {
    simulate(async {
        let (mut cluster, leader, voter) = with_heir(21).await;
        let candidate = (leader + 2) % 3;
        cluster.stop(voter).await;
        cluster.start(voter).await.unwrap();
        cluster.quiet();
        let group = Arc::clone(cluster.group(voter));
        let term = u64::try_from(group.leadership().epoch.get()).unwrap() + 1;
        let last = group.log.with_map(|map| map.last().map(|point| point.log_id()));
        let request = |node: usize| VoteRequest::new(Vote::new(term, cluster.nodes[node].id), last);
        let asked = async |node| group.pre_vote(request(node)).await.unwrap().vote_granted;
        assert!(!asked(candidate).await, "the leader counts on it");
        assert!(!group.may_stand(), "nor does it stand itself");
        // (openraft may have heard the leader since the start, and then helps nobody for a while.)
        assert!(group.no_vote(&request(leader)).is_none(), "who led may lead again");
        tokio::time::sleep(Duration::from_millis(600)).await;
        assert!(asked(candidate).await && group.may_stand());
    });
}

#[test]
fn a_leader_that_steps_down_is_succeeded_and_loses_nothing() {
    simulate(async {
        let (cluster, leader, _) = with_heir(27).await;
        let group = cluster.group(leader);
        let (epoch, end) = (group.leadership().epoch, group.partition().log_end());
        group.step_down(epoch).await;
        assert!(!group.partition().is_leader());
        let next = cluster.group(cluster.leader().await);
        assert!(next.leadership().epoch > epoch);
        assert_eq!(next.partition().high_watermark(), end);
        next.step_down(epoch).await;
        assert!(next.leadership().here, "a late request of an earlier epoch changes nothing");
    });
}
