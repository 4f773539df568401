//! Finds the new partitions whose initial voters never started, because their log directories had failed.
//!
//! A broker can vouch for that only if the partition is newer than its process, and the process has not
//! started its group. A failed directory stays offline, so that remains true until the broker restarts. The
//! controller decides from the brokers' reports: see [`ReplaceUnstartedVoters`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_broker_metadata::service::{ImageChange, MetadataService};
use ottla_broker_metadata::topics::PartitionSlot;
use ottla_coordinator::metadata::{MetadataImage, ReplaceUnstartedVoters};
use ottla_platform::clock::Clock;
use ottla_platform::preemption::preemptible;
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::{NodeId, Uuid};
use ottla_replication::raft::GroupId;
use ottla_replication::replicas::Replicas;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::Cluster;
use crate::command::ControllerCommand;
use crate::controller_client::ControllerClient;
use crate::replica_reports::{self, Reports, group_of, state_of};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// A slow disk must not hold up the metadata for longer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
struct Voter {
    directory: Uuid,
    /// The epoch of this broker's registration when the partition was created.
    broker_epoch: i64,
    /// The directory is offline, and no attempt to create the log in it is under way.
    cannot_start: bool,
}

/// This broker's initial voters whose groups have never started.
#[derive(Debug, Default)]
pub(crate) struct UnstartedVoters {
    voters: Mutex<BTreeMap<GroupId, Voter>>,
    added: Notify,
}

impl UnstartedVoters {
    /// Notes the result of each attempt to open a replica's log, before its group starts.
    pub(crate) fn on_load(&self, id: &GroupId, slot: &PartitionSlot, replicas: &Replicas) {
        let mut voters = self.voters.lock();
        if matches!(slot, PartitionSlot::Local(_)) {
            voters.remove(id);
        } else if let Some(voter) = voters.get_mut(id) {
            voter.cannot_start = replicas.may_have_failed(voter.directory);
        }
    }

    /// The broker's epoch, if the voter has never started and cannot start in this process.
    pub(crate) fn report(&self, id: &GroupId) -> Option<i64> {
        self.voters.lock().get(id).filter(|voter| voter.cannot_start).map(|one| one.broker_epoch)
    }
}

/// Notes the voters of new partitions, before their logs are created.
pub(crate) async fn on_image(cluster: &Cluster, replicas: &Arc<Replicas>, change: ImageChange<'_>) {
    let ImageChange { before, image, delta, .. } = change;
    let is_deleted = |id: &GroupId| delta.deleted_topics.iter().any(|topic| topic.id == id.topic);
    cluster.unstarted.voters.lock().retain(|id, _| !is_deleted(id));
    let Some(broker) = before.broker(cluster.me) else { return };
    // A broker exits with its only directory.
    if !cluster.has_joined() || broker.registration.directories.len() < 2 {
        return;
    }
    let mut directories = BTreeSet::new();
    for (topic, partitions) in &delta.partitions {
        for key in partitions.iter().map(|partition| (topic.as_u128(), partition.get())) {
            let state = state_of(image, key).filter(|_| state_of(before, key).is_none());
            let voters = state.map(|state| state.initial_replicas()).unwrap_or_default();
            let own = voters.iter().find(|(node, _)| *node == cluster.me && voters.len() > 1);
            if let Some(&(_, directory)) = own {
                let broker_epoch = broker.registration.epoch;
                let voter = Voter { directory, broker_epoch, cannot_start: false };
                cluster.unstarted.voters.lock().insert(group_of(key), voter);
                directories.insert(directory);
            }
        }
    }
    if directories.is_empty() {
        return;
    }
    cluster.unstarted.added.notify_one();
    // Creating a log syncs nothing, so it would succeed on a disk that has failed unnoticed.
    let replicas = Arc::clone(replicas);
    let probe =
        tokio::spawn(preemptible(async move { replicas.probe_syncs_of(&directories).await }));
    let _slow = tokio::time::timeout(PROBE_TIMEOUT, probe).await;
}

/// Runs until the broker stops, and sleeps while all of its voters have started.
pub fn run(
    cluster: Arc<Cluster>,
    metadata: Arc<MetadataService>,
    client: Arc<ControllerClient>,
    clock: Clock,
    mut stopping: StopSignal,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        loop {
            let round = async {
                if cluster.unstarted.voters.lock().is_empty() {
                    cluster.unstarted.added.notified().await;
                }
                clock.sleep_until(clock.now().mono.plus(POLL_INTERVAL)).await;
                replace_voters(&cluster, &metadata.image(), &client).await;
            };
            tokio::select! {
                biased;
                () = stopping.stopped() => return,
                () = round => {}
            }
        }
    })
}

async fn replace_voters(cluster: &Cluster, image: &MetadataImage, client: &ControllerClient) {
    let leaderships = cluster.peers.leaderships();
    cluster.unstarted.voters.lock().retain(|id, _| leaderships.last_known(id).is_none());
    let mut ids = Vec::from_iter(cluster.unstarted.voters.lock().keys().copied());
    ids.retain(|id| cluster.unstarted.report(id).is_some());
    let keys = Vec::from_iter(ids.iter().map(|id| (id.topic.as_u128(), id.partition.get())));
    for (key, reports) in replica_reports::query(cluster, image, &keys, BTreeSet::new()).await {
        let id = group_of(key);
        let nodes = reports.nodes.iter();
        let unstarted = nodes.filter_map(|(node, report)| Some((*node, report.unstarted_in?)));
        let replacement = ReplaceUnstartedVoters {
            topic_id: id.topic,
            partition: id.partition,
            unstarted: unstarted.collect(),
        };
        // One broker asks for all.
        let is_first = replacement.unstarted.keys().next() == Some(&cluster.me);
        let leader = replacement.leader(image);
        if !is_first || !leader.is_some_and(|leader| has_tried_to_start(&reports, leader)) {
            continue;
        }
        let command = ControllerCommand::ReplaceUnstartedVoters {
            topic: key.0,
            partition: key.1,
            unstarted: replacement.unstarted.iter().map(|(node, epoch)| (node.0, *epoch)).collect(),
        };
        if let Err(code) = client.submit(&command, COMMAND_TIMEOUT).await {
            tracing::debug!(group = %id, %code, "cannot replace the voters that never started yet");
            return;
        }
    }
}

/// Whether the node's replica runs, or is known to be unable to. The voters are replaced only once, so the
/// group must not start from a broker that has yet to create its log, and may fail to.
fn has_tried_to_start(reports: &Reports, node: NodeId) -> bool {
    let report = reports.nodes.get(&node);
    report.is_some_and(|report| report.replica.is_some() || report.unstarted_in.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica_reports::{NodeReport, ReplicaReport};

    #[test]
    fn a_group_does_not_start_from_a_broker_that_has_yet_to_create_its_log() {
        let runs = NodeReport { replica: Some(ReplicaReport::default()), ..NodeReport::default() };
        let has_failed = NodeReport { unstarted_in: Some(5), ..NodeReport::default() };
        let nodes = (1..).map(NodeId).zip([runs, has_failed, NodeReport::default()]).collect();
        let reports = Reports { nodes, witness: None };
        let has_tried = [1, 2, 3, 4].map(|node| has_tried_to_start(&reports, NodeId(node)));
        assert_eq!(has_tried, [true, true, false, false]);
    }
}
