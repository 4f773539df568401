//! Keeps a replica that waits for the object store from stopping its partition's writes.
//!
//! After a start from a disk that may have been restored, a tiered replica refuses writes until it has read
//! the store. It passes its leadership to a replica that takes writes, and its wait ends once it has caught
//! up with one. If all replicas wait, as after a start of the whole cluster, nothing changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt as _};
use ottla_broker_metadata::service::MetadataService;
use ottla_coordinator::metadata::Release;
use ottla_platform::clock::Clock;
use ottla_platform::failures::Task;
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::NodeId;
use ottla_replication::partition::Partition;
use ottla_replication::raft::{EntryId, Group, GroupId};
use serde::Deserialize;

use crate::replica_reports::{self, ReplicaReport, group_of, state_of};
use crate::{Cluster, NODE_STATUS};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
const TRANSFERS_MAX: usize = 16;

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Wait,
    /// The wait ends once the replica has this entry.
    CatchUp(EntryId),
    EndWait,
    TransferToOneOf(BTreeSet<NodeId>),
}

/// What the status of a broker of an earlier release says about its waits. Its replicas do not report them.
#[derive(Default, Deserialize)]
#[serde(default)]
struct EarlierStatus {
    release: i16,
    failing_tasks: Vec<FailingTask>,
}

#[derive(Deserialize)]
struct FailingTask {
    task: String,
}

impl EarlierStatus {
    fn takes_writes(&self) -> bool {
        let fails = |task: Task| self.failing_tasks.iter().any(|one| one.task == task.name());
        // These tasks begin after the restore check, so their failure shows that it has run.
        let is_checked = fails(Task::MetadataBackup) || fails(Task::RemoteUpload);
        let never_waits = Release::from_level(self.release) < Release::V0_3;
        never_waits || (is_checked && !fails(Task::RestoreCheck) && !fails(Task::StoreCheck))
    }
}

async fn earlier_release_takes_writes(cluster: &Cluster, node: NodeId) -> bool {
    let status =
        cluster.peers.call_unless_down(node, NODE_STATUS, Bytes::new(), STATUS_TIMEOUT).await;
    let status = status.ok().and_then(|body| serde_json::from_slice::<EarlierStatus>(&body).ok());
    status.is_some_and(|status| status.takes_writes())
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
            // That may be unknown for an earlier release. If it waits too, the transfer does no harm.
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
    let mut found = replica_reports::query(cluster, &image, &keys, BTreeSet::new()).await;
    let mut earlier = BTreeMap::new();
    for (node, report) in found.values_mut().flat_map(|reports| &mut reports.nodes) {
        let Some(replica) = report.replica.as_mut().filter(|one| one.takes_writes.is_none()) else {
            continue;
        };
        let takes_writes = match earlier.get(node) {
            Some(known) => *known,
            None => earlier_release_takes_writes(cluster, *node).await,
        };
        earlier.insert(*node, takes_writes);
        replica.takes_writes = (takes_writes && replica.missing_up_to.is_none()).then_some(true);
    }
    for (key, reports) in found {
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
    fn a_broker_of_0_3_takes_writes_if_it_is_past_the_check_and_does_not_wait() {
        let takes_writes = |release, tasks: &[&str]| {
            let failing = tasks.iter().map(|task| FailingTask { task: (*task).to_owned() });
            EarlierStatus { release, failing_tasks: failing.collect() }.takes_writes()
        };
        assert!(takes_writes(1, &[]) && takes_writes(2, &["metadata_backup"]));
        assert!(!takes_writes(2, &[]) && !takes_writes(2, &["metadata_backup", "restore_check"]));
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
        assert_eq!(follow((5, 20), None, None), Step::Wait, "it may wait too");
    }
}
