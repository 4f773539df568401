//! Tests unfinished membership changes: which replicas count meanwhile, and that a leader can complete them
//! later.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_protocol::model::NodeId;

use super::cluster::{Cluster, replica, simulate};
use crate::peer::GroupRpc as _;
use crate::raft::{GroupError, RemovedVoters};

#[test]
fn a_new_voter_is_in_sync_only_after_the_change_completes() {
    simulate(async {
        let mut cluster = Cluster::new(51, 3);
        cluster.start_unreplicated(0).await;
        cluster.adopt(0).await;
        for node in 1..3 {
            cluster.start(node).await.unwrap();
        }
        assert_eq!(cluster.leader().await, 0);
        let group = cluster.group(0).clone();
        for node in [2, 3] {
            group.add_learner(replica(node)).await.unwrap();
        }
        cluster.produce(0, "one").await;
        cluster.converge().await;
        let changing = {
            let (group, all) = (group.clone(), BTreeSet::from([1, 2, 3].map(replica)));
            tokio::spawn(async move { group.change_voters(all).await })
        };
        while !group.is_joint() {
            tokio::time::sleep(Duration::from_micros(50)).await;
        }
        // The caller stops waiting.
        changing.abort();
        cluster.produce(0, "two").await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        cluster.converge().await;
        assert!(group.is_joint(), "the joint configuration remains");
        assert_eq!(group.followers().iter().filter(|follower| follower.voter).count(), 2);
        assert_eq!(group.isr(Duration::MAX, &[]), [NodeId(1)], "a leader needs its vote");
        group.finish_joint_change(RemovedVoters::Remove).await.unwrap();
        assert!(!group.is_joint());
        assert_eq!(group.isr(Duration::MAX, &[]), [1, 2, 3].map(NodeId));
        cluster.crash(0);
        let next = cluster.leader().await;
        cluster.produce(next, "three").await;
    });
}

#[test]
fn a_replica_that_never_responded_is_not_caught_up_with_an_empty_log() {
    simulate(async {
        let mut cluster = Cluster::new(52, 2);
        cluster.start_unreplicated(0).await;
        cluster.adopt(0).await;
        assert_eq!(cluster.leader().await, 0);
        let group = cluster.group(0).clone();
        group.add_learner(replica(2)).await.unwrap();
        let caught_up =
            || group.followers().first().is_some_and(|follower| follower.caught_up.is_some());
        for _ in 0..5 {
            assert!(!caught_up(), "a stopped learner must not count as caught up");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        cluster.start(1).await.unwrap();
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert!(caught_up());
    });
}

/// Such a change would fail an assertion in openraft (simulation: members 10064, 10127, 10149).
#[test]
fn a_removed_leader_adds_no_members() {
    simulate(async {
        let cluster = Cluster::formed(53).await;
        let leader = cluster.leader().await;
        let (group, local) = (cluster.group(leader).clone(), cluster.group(leader).replica());
        group.remove_voters(BTreeSet::from([local]), RemovedVoters::Remove).await.unwrap();
        assert!(group.leadership().leader == Some(local), "the leader has not stepped down yet");
        let rejected = group.add_learner(local).await.unwrap_err();
        assert!(matches!(rejected, GroupError::NotLeader(_)), "{rejected}");
        assert!(group.failure().is_none(), "the Raft instance keeps running");
        while cluster.leader().await == leader {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let next = cluster.leader().await;
        cluster.group(next).add_learner(local).await.unwrap();
        cluster.produce(next, "after").await;
        cluster.converge().await;
    });
}

/// A dead follower of an idle log still looks caught up. A change that needs its vote could be neither
/// completed nor rolled back, and nothing would commit until it returns.
#[test]
fn no_change_starts_with_unresponsive_voters() {
    simulate(async {
        let mut cluster = Cluster::formed(54).await;
        let leader = cluster.leader().await;
        let group = cluster.group(leader).clone();
        let (dead, other) = ((leader + 1) % 3, (leader + 2) % 3);
        let [local, gone, left] = [leader, dead, other].map(|at| cluster.group(at).replica());
        cluster.crash(dead);
        let absent = |result: Result<(), GroupError>| match result {
            Err(GroupError::VotersUnavailable(_, missing)) => missing == BTreeSet::from([gone]),
            other => panic!("{other:?}"),
        };
        // If the change started, it would wait forever.
        let change = group.change_voters(BTreeSet::from([local, gone]));
        let rejected = tokio::time::timeout(Duration::from_secs(10), change).await;
        assert!(absent(rejected.expect("the change is rejected before the timeout")));
        assert!(absent(
            group.remove_voters(BTreeSet::from([left]), RemovedVoters::KeepAsLearners).await
        ));
        assert!(!group.is_joint());
        cluster.produce(leader, "still").await;
        group.remove_voters(BTreeSet::from([gone]), RemovedVoters::KeepAsLearners).await.unwrap();
        assert!(
            absent(group.add_voters(BTreeSet::from([gone])).await),
            "an absent replica cannot become a voter"
        );
        cluster.produce(leader, "and still").await;
        cluster.start(dead).await.unwrap();
        while group.add_voters(BTreeSet::from([gone])).await.is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        cluster.produce(leader, "and with it").await;
        cluster.converge().await;
    });
}
