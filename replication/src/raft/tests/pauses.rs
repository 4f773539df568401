//! Tests a leader that pauses without its majority, and resumes in the same term.

use std::time::Duration;

use ottla_protocol::model::Offset;
use tokio::time::sleep;

use super::cluster::{Cluster, batch, simulate, submit};
use crate::leader_step::{Role, Step};
use crate::partition::{AckLevel, Outcome};
use crate::peer::GroupRpc;

/// A group with one record and no election timers, and its leader, which is cut off if `is_cut_off`.
async fn group(is_cut_off: bool) -> (Cluster, usize) {
    let cluster = Cluster::formed(11).await;
    let leader = cluster.leader().await;
    cluster.produce(leader, "first").await;
    cluster.converge().await;
    cluster.stop_drivers();
    for other in [(leader + 1) % 3, (leader + 2) % 3].into_iter().filter(|_| is_cut_off) {
        cluster.net.cut(cluster.nodes[leader].id, cluster.nodes[other].id);
    }
    (cluster, leader)
}

#[test]
fn a_paused_leader_serves_again_only_once_its_undecided_batch_is_committed() {
    simulate(async {
        let (cluster, leader) = group(true).await;
        let (group, partition) = (cluster.group(leader), cluster.partition(leader));
        let epoch = group.leadership().epoch;
        let send =
            || submit(partition, cluster.now(), batch(Some((1, 0)), "once"), AckLevel::Committed);
        let pause = async {
            sleep(Duration::from_millis(100)).await;
            group.take_step(Step::Pause, epoch);
        };
        assert!(matches!(tokio::join!(send(), pause).0, Outcome::Unknown(_)));
        group.take_step(Step::Resume, epoch);
        assert_eq!((group.role(), partition.is_leader()), (Role::Paused, false));
        assert!(matches!(send().await, Outcome::NotLeader));
        assert!(group.confirm_leadership().await.is_err());

        cluster.net.heal();
        sleep(Duration::from_secs(5)).await;
        assert!(!partition.is_leader(), "only the driver ends a pause");
        group.take_step(Step::Resume, epoch);
        assert!(partition.leads_in_epoch(epoch));
        assert!(matches!(send().await, Outcome::Committed(info) if info.duplicate));
        assert_eq!(partition.high_watermark(), Offset(2));
    });
}

#[test]
fn a_paused_leader_that_was_replaced_stays_a_follower() {
    simulate(async {
        let (cluster, leader) = group(false).await;
        let (group, other) = (cluster.group(leader), cluster.group((leader + 1) % 3));
        let epoch = group.leadership().epoch;
        group.take_step(Step::Pause, epoch);
        sleep(Duration::from_secs(1)).await;
        other.elect().await;
        sleep(Duration::from_secs(1)).await;
        group.take_step(Step::Resume, epoch);
        assert_eq!((group.role(), other.role()), (Role::Follower, Role::Leader));
        assert!(!cluster.partition(leader).is_leader());
    });
}
