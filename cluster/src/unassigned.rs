//! Deletes the local replicas that have moved to other brokers, except for records that exist only here.
//!
//! A replica that was absent during its removal may have such records: after an unclean election, which the
//! metadata describes, or after a majority was restored from old copies, which only the leader's log shows.
//!
//! The metadata may also be old: by the time that a broker applies a removal, a later move may have made the
//! same log a voter again.
//!
//! Invariant: a replica is not deleted before the metadata or the leader shows which records to keep. The
//! leader does not answer a member of its group.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::metadata::{ElectionLoss, MetadataImage};
use ottla_platform::clock::Clock;
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::{NodeId, Now, Offset};
use ottla_replication::partition::Partition;
use ottla_replication::raft::journal::RemovalKind;
use ottla_replication::raft::{ElectedLog, GroupId, reidentify};
use ottla_replication::replicas::Replicas;
use ottla_storage::log_dir::SetAsideCause;
use tokio::sync::{Mutex, Notify};

use crate::Cluster;
use crate::commit_check::{self, CommitPoint};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

struct Waiting {
    partition: Arc<Partition>,
    point: CommitPoint,
    formation: u32,
    /// Why the leader would lack its records.
    cause: SetAsideCause,
}

/// The unassigned replicas that wait for their leader's answer. Their logs are open, and not served.
#[derive(Default)]
pub(crate) struct UnassignedReplicas {
    /// Held during a removal, so that the replica is not loaded again meanwhile.
    waiting: Mutex<BTreeMap<GroupId, Waiting>>,
    added: Notify,
}

/// The log from which the partition's current formation started, if that was recorded.
pub(crate) fn elected_log(image: &MetadataImage, id: GroupId) -> Option<ElectedLog> {
    Some(match image.election(id.topic, id.partition)?.loss {
        ElectionLoss::Nothing => ElectedLog::Complete,
        ElectionLoss::After { term, end, committed } => {
            ElectedLog::Partial { term, end: Offset(end), committed: Offset(committed) }
        }
    })
}

impl UnassignedReplicas {
    /// Removes a replica whose group has stopped: now, or once its leader has answered.
    pub(crate) async fn remove(
        &self,
        replicas: &Replicas,
        image: &MetadataImage,
        partition: Arc<Partition>,
        now: Now,
    ) {
        partition.require_group();
        let id = GroupId { topic: partition.topic_id(), partition: partition.name().partition };
        let formation =
            image.partition(partition.name()).map_or(0, |state| state.formation_count());
        let journal = replicas.journal_of(partition.name());
        let known = journal.and_then(|journal| journal.ok()?.group(id)).unwrap_or_default();
        if known.formation() < formation {
            let from = reidentify::first_lost_offset(
                &partition,
                &known,
                formation,
                elected_log(image, id),
            );
            remove_now(
                replicas,
                &partition,
                from.map(|from| (from, SetAsideCause::UncleanElection)),
                now,
            );
        } else if known.vote.is_none() && partition.log_end() == Offset::ZERO {
            remove_now(replicas, &partition, None, now);
        } else {
            tracing::info!(partition = %partition.name(),
                "keeping an unassigned replica until the leader confirms that it has the records");
            let assigned = image.partition(partition.name()).map(|state| &state.replicas[..]);
            let point = CommitPoint::new(id, known.applied(), assigned.unwrap_or_default());
            let replica = Waiting { partition, point, formation, cause: SetAsideCause::Diverged };
            self.waiting.lock().await.insert(id, replica);
            self.added.notify_one();
        }
    }

    /// Ends the wait of replicas whose topic is deleted, or that are assigned here again. It must precede the
    /// loading of the image.
    pub(crate) async fn on_image(&self, replicas: &Replicas, image: &MetadataImage, me: NodeId) {
        self.waiting.lock().await.retain(|id, replica| {
            let Some(topic) = image.topic_by_id(id.topic) else {
                replicas.delete_partition(&replica.partition, RemovalKind::TopicDeleted);
                return false;
            };
            let state = topic.partition(id.partition);
            if state.is_some_and(|state| state.formation_count() > replica.formation) {
                replica.cause = SetAsideCause::UncleanElection;
            }
            state.is_none_or(|state| !state.replicas.contains(&me))
        });
    }
}

/// Runs until the broker stops, and sleeps while no replica waits.
pub async fn run(cluster: Arc<Cluster>, clock: Clock, mut stopping: StopSignal) {
    let UnassignedReplicas { waiting, added } = &cluster.unassigned;
    let Some(replicas) = cluster.groups.replicas() else { return };
    loop {
        let round = async {
            let points: Vec<_> = waiting.lock().await.values().map(|one| one.point).collect();
            if points.is_empty() {
                return added.notified().await;
            }
            for (point, leader_has_all) in commit_check::ask_leaders(&cluster, points).await {
                let (id, mut waiting) = (point.group(), waiting.lock().await);
                if waiting.get(&id).is_some_and(|current| current.point == point)
                    && let Some(Waiting { partition, cause, .. }) = waiting.remove(&id)
                {
                    let lost = (!leader_has_all).then_some((Offset::ZERO, cause));
                    remove_now(replicas, &partition, lost, clock.now());
                }
            }
            clock.sleep_until(clock.now().mono.plus(POLL_INTERVAL)).await;
        };
        tokio::select! {
            biased;
            () = stopping.stopped() => return,
            () = round => {}
        }
    }
}

/// `lost` is the first offset that the partition's other replicas may lack, and why.
fn remove_now(
    replicas: &Replicas,
    partition: &Arc<Partition>,
    lost: Option<(Offset, SetAsideCause)>,
    now: Now,
) {
    if let Some((from, cause)) = lost
        && let Err(error) = partition.set_log_aside(from, cause, now)
    {
        tracing::error!(partition = %partition.name(), %error,
            "cannot set aside records that the leader lacks; the replica stays until the next start");
        return;
    }
    tracing::info!(partition = %partition.name(), "removing the local replica");
    replicas.delete_partition(partition, RemovalKind::ReplicaOnly);
}
