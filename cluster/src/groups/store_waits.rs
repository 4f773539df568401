//! Keeps a replica that waits for the object store from stopping its partition's writes.
//!
//! After a start from a disk that may have been restored, a tiered replica refuses writes until it has read
//! the store. It passes its leadership to a replica that takes writes, and its wait ends once it has caught
//! up with one. If all replicas wait, as after a start of the whole cluster, nothing changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt as _};
use ottla_broker_metadata::service::MetadataService;
use ottla_platform::clock::Clock;
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::NodeId;
use ottla_replication::partition::Partition;
use ottla_replication::raft::{EntryId, Group, GroupId};

use crate::Cluster;
use crate::replica_reports::{self, ReplicaReport, group_of, state_of};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const TRANSFERS_MAX: usize = 16;

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Wait,
    /// The wait ends once the replica has this entry.
    CatchUp(EntryId),
    EndWait,
    TransferToOneOf(BTreeSet<NodeId>),
}

/// A replica that waits.
struct Waiting<'a> {
    me: NodeId,
    /// With its term.
    leader: Option<(NodeId, u64)>,
    /// From an earlier [`Step::CatchUp`]. Under load a follower may never have the leader's newest entry.
    target: Option<EntryId>,
    running: BTreeMap<NodeId, &'a ReplicaReport>,
}

impl Waiting<'_> {
    fn next_step(&self) -> Step {
        let Some((leader, term)) = self.leader else { return Step::Wait };
        if leader == self.me {
            // An earlier release does not say. If it waits too, the transfer does no harm.
            let may_write =
                |one: &ReplicaReport| one.is_complete && one.takes_writes != Some(false);
            let others =
                self.running.iter().filter(|(node, one)| **node != self.me && may_write(one));
            return Step::TransferToOneOf(others.map(|(node, _)| *node).collect());
        }
        let of_term = |entry: &EntryId| entry.0 == term;
        let last_of = |node| self.running.get(&node).and_then(|one| one.last).filter(of_term);
        let takes_writes = self.running.get(&leader).and_then(|one| one.takes_writes) == Some(true);
        match self.target.filter(of_term).or_else(|| last_of(leader)).filter(|_| takes_writes) {
            Some(target) if last_of(self.me) >= Some(target) => Step::EndWait,
            Some(target) => Step::CatchUp(target),
            None => Step::Wait,
        }
    }
}

/// Runs until no replica waits. Waits begin only at startup, before this is called.
pub fn run(
    cluster: Arc<Cluster>,
    metadata: Arc<MetadataService>,
    clock: Clock,
    mut stopping: StopSignal,
) -> BoxFuture<'static, ()> {
    let _first = cluster.store_waits_known.set(());
    let work = async move {
        let mut partitions = cluster.groups.replicas().map(|all| all.all()).unwrap_or_default();
        let mut targets = BTreeMap::new();
        loop {
            partitions.retain(|partition| partition.awaits_store() != Some(false));
            if partitions.is_empty() {
                return;
            }
            round(&cluster, &metadata, &partitions, &mut targets).await;
            clock.sleep_until(clock.now().mono.plus(POLL_INTERVAL)).await;
        }
    };
    Box::pin(async move {
        tokio::select! {
            biased;
            () = stopping.stopped() => {}
            () = work => {}
        }
    })
}

async fn round(
    cluster: &Cluster,
    metadata: &MetadataService,
    partitions: &[Arc<Partition>],
    targets: &mut BTreeMap<GroupId, EntryId>,
) {
    let groups = partitions.iter().filter(|one| one.awaits_store() == Some(true));
    let ids = groups.filter_map(|partition| Some(partition.group()?.id()));
    let keys = Vec::from_iter(ids.map(|id| (id.topic.as_u128(), id.partition.get())));
    let (image, mut transfers) = (metadata.image(), Vec::new());
    for (key, reports) in replica_reports::query(cluster, &image, &keys, BTreeSet::new()).await {
        let id = group_of(key);
        let Some((group, state)) = cluster.groups.get(&id).zip(state_of(&image, key)) else {
            continue;
        };
        let leadership = group.leadership();
        let term = u64::try_from(leadership.epoch.get()).ok();
        let waiting = Waiting {
            me: cluster.me,
            leader: leadership.leader.map(|leader| leader.node).zip(term),
            target: targets.remove(&id),
            running: reports.running(state).collect(),
        };
        match waiting.next_step() {
            Step::Wait => {}
            Step::CatchUp(target) => drop(targets.insert(id, target)),
            Step::EndWait => group.partition().set_awaits_store(false),
            Step::TransferToOneOf(mut nodes) => {
                nodes.retain(|node| image.is_active(*node));
                transfers.push((group, nodes));
            }
        }
    }
    stream::iter(transfers).for_each_concurrent(TRANSFERS_MAX, transfer).await;
}

async fn transfer((group, nodes): (Arc<Group>, BTreeSet<NodeId>)) {
    if let Some(successor) = group.transfer_target(|node| nodes.contains(&node))
        && let Err(error) = group.transfer_leadership(successor).await
    {
        tracing::debug!(group = %group.id(), %successor, %error, "leadership stays");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 0 waits, and `leader` leads in term 5.
    fn step(leader: i32, target: Option<EntryId>, nodes: [(EntryId, Option<bool>); 3]) -> Step {
        let reports = nodes.map(|(last, takes_writes)| ReplicaReport {
            last: Some(last),
            takes_writes,
            is_complete: true,
            ..ReplicaReport::default()
        });
        let running = (0..).map(NodeId).zip(&reports).collect();
        Waiting { me: NodeId(0), leader: Some((NodeId(leader), 5)), target, running }.next_step()
    }

    const WAITS: Option<bool> = Some(false);
    const WRITES: Option<bool> = Some(true);

    #[test]
    fn a_waiting_leader_yields_to_any_replica_that_may_take_writes() {
        let to = |others: [Option<bool>; 2]| {
            step(0, None, [((5, 9), WAITS), ((5, 9), others[0]), ((5, 9), others[1])])
        };
        let nodes = |ids: &[i32]| Step::TransferToOneOf(ids.iter().copied().map(NodeId).collect());
        assert_eq!(to([WAITS, WRITES]), nodes(&[2]));
        assert_eq!(to([None, WAITS]), nodes(&[1]));
        assert_eq!(to([WAITS, WAITS]), nodes(&[]));
    }

    #[test]
    fn the_wait_ends_only_after_catching_up_with_a_leader_that_takes_writes() {
        let follow = |own, target, leader| {
            step(1, target, [(own, WAITS), ((5, 20), leader), ((5, 20), WRITES)])
        };
        assert_eq!(follow((5, 10), None, WRITES), Step::CatchUp((5, 20)));
        assert_eq!(follow((5, 10), Some((5, 10)), WRITES), Step::EndWait);
        assert_eq!(follow((5, 10), Some((4, 8)), WRITES), Step::CatchUp((5, 20)), "an old term");
        assert_eq!(follow((5, 20), None, WAITS), Step::Wait);
        assert_eq!(follow((5, 20), None, None), Step::Wait, "an earlier release may wait too");
    }
}
