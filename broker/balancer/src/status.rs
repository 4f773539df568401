//! Measures this node for the balancer, and collects the measurements of all nodes.
//!
//! A node reports running totals and keeps nothing between two calls; `history` derives the rates.
//! Invariant: a hanging disk or a dead peer delays a collection by its timeout at most.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_balancer::{
    DamagedRange, Disk, DiskFault, FailingTask, Millis, Quorum, SaturatedDisk, ScrubStatus,
    SetAsideLog, Voter, VoterProblem,
};
use ottla_broker_cluster::request_handler::is_unsupported;
use ottla_broker_cluster::{Cluster, NODE_STATUS};
use ottla_coordinator::metadata::{PartitionImage, Release};
use ottla_protocol::model::NodeId;
use ottla_replication::partition::Partition;
use ottla_replication::peer::AddressBook;
use ottla_replication::raft::{EntryId, FollowerProgress, Group, GroupId, ReplicaId};

use ottla_storage::log_dir::SetAsideCause;
use serde::{Deserialize, Serialize};

use crate::{Balancer, BalancerParts, failing_tasks, integrity, millis};

const MEASURE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The body of a status call that first tests the disks. Earlier releases ignore it.
const PROBE_DISKS: &[u8] = b"probe-disks";
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const CALL_TIMEOUT: Duration = Duration::from_millis(2_500);
/// Under load a follower always lacks the last few records. Leaders check their followers every second.
const CAUGHT_UP_WITHIN: Duration = Duration::from_millis(2_500);

/// What a node reports. It is JSON, and readers default the fields that they miss.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeStatus {
    pub(crate) version: Option<String>,
    /// [`Release::level`].
    pub(crate) release: i16,
    /// Whether `process.roles` lets it be a metadata voter.
    pub(crate) may_vote: bool,
    /// Whether `process.roles` makes it a broker.
    pub(crate) is_broker: bool,
    /// It does not serve clients yet.
    pub(crate) is_starting: bool,
    /// The peers that it hears from.
    pub(crate) alive: BTreeSet<i32>,
    /// The peers through which it reaches others.
    pub(crate) relays: BTreeSet<i32>,
    pub(crate) backup_age_ms: Option<Millis>,
    /// The bytes that clients have produced and fetched.
    pub(crate) traffic: Option<(u64, u64)>,
    pub(crate) disk: Option<Disk>,
    pub(crate) hanging_directories: usize,
    pub(crate) failed_directories: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) saturated_disks: Vec<SaturatedDisk>,
    /// The replicas that can be read, by topic id and partition. Empty if the measurement timed out.
    pub(crate) replicas: BTreeMap<u128, BTreeMap<i32, ReplicaStatus>>,
    /// From the active controller: the nodes that have the committed metadata.
    pub(crate) metadata_in_sync: Option<BTreeSet<i32>>,
    /// The node responded, but its release has no balancer.
    pub(crate) is_outdated: bool,
    pub(crate) set_aside: Vec<SetAsideLog>,
    pub(crate) damage: Vec<DamagedRange>,
    pub(crate) scrub: Option<ScrubStatus>,
    pub(crate) lists_only_itself: bool,
    pub(crate) has_authorizer: Option<bool>,
    pub(crate) outdated_directories: Vec<String>,
    /// The node ids for which it has rejected a second process.
    pub(crate) duplicates: BTreeSet<i32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) failing_tasks: Vec<FailingTask>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ReplicaStatus {
    pub(crate) size: u64,
    pub(crate) appended: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last: Option<EntryId>,
    /// The voters that it knows, unless they are the assigned replicas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) voters: Option<Quorum>,
    /// For each set of voters, whether the witness is in it. Empty if it is in none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) witness_sets: Vec<bool>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_usable_witness: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) problem: Option<VoterProblem>,
    /// It knows no leader.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_leaderless: bool,
    /// It lost entries, and cannot vote yet. Its leader may count it as in sync.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) lacks_vote: bool,
    /// Its log is open, but its Raft group failed to start.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) failed_to_start: bool,
    /// The reason is that it downloads the backup after an unclean election.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) awaits_backup: bool,
    /// It refuses writes until it has read the object store.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) awaits_store: bool,
    /// From the leader: the followers that lack committed records. The ISR keeps them for a while.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) lagging: Vec<i32>,
    /// From the leader: how much of a snapshot each new replica was sent.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) sent: BTreeMap<i32, u64>,
}

impl NodeStatus {
    pub(crate) fn replica(&self, id: GroupId) -> Option<&ReplicaStatus> {
        self.replicas.get(&id.topic.as_u128())?.get(&id.partition.0)
    }

    /// Whether `replicas` lists every replica that works.
    pub(crate) const fn is_measured(&self) -> bool {
        self.traffic.is_some()
    }

    pub(crate) fn disk_fault(&self) -> Option<DiskFault> {
        if self.hanging_directories > 0 {
            return Some(DiskFault::Hanging);
        }
        (self.failed_directories > 0).then_some(DiskFault::Failed)
    }

    fn replica_mut(&mut self, id: GroupId) -> Option<&mut ReplicaStatus> {
        self.replicas.get_mut(&id.topic.as_u128())?.get_mut(&id.partition.0)
    }

    fn encode(&self) -> Bytes {
        serde_json::to_vec(self).unwrap_or_default().into()
    }

    /// The part that needs no disk.
    fn basic(parts: &BalancerParts) -> Self {
        let cluster = parts.cluster.as_deref();
        let alive = cluster.map(live_peers).unwrap_or_default();
        let duplicates = cluster.map(|cluster| cluster.peers.duplicate_nodes());
        let saturated_disks = parts.replicas.saturations().into_iter().map(|one| SaturatedDisk {
            path: one.path.display().to_string(),
            bytes_per_second: one.bytes_per_second,
            topics: one.topics.iter().map(ToString::to_string).collect(),
        });
        Self {
            saturated_disks: saturated_disks.collect(),
            version: Some(env!("CARGO_PKG_VERSION").to_owned()),
            release: Release::CURRENT.level(),
            may_vote: parts.config.get().broker.node.quorum.is_controller,
            is_broker: parts.config.get().broker.node.quorum.is_broker,
            has_authorizer: Some(parts.config.get().broker.security.authorizer.is_some()),
            is_starting: parts.cluster.as_ref().is_some_and(|cluster| !cluster.has_joined()),
            relays: alive
                .iter()
                .filter_map(|node| Some(parts.cluster.as_ref()?.peers.relay_to(*node)?.0))
                .collect(),
            alive: alive.into_iter().map(|node| node.0).collect(),
            backup_age_ms: parts.backup_age.as_ref().map(|age| millis(age())),
            failing_tasks: failing_tasks::summarize(&parts.failures, parts.clock.now().mono),
            hanging_directories: parts.replicas.hanging_directories(),
            failed_directories: parts.replicas.offline_directories().len(),
            lists_only_itself: parts
                .cluster
                .as_ref()
                .is_some_and(|cluster| cluster.lists_only_itself),
            outdated_directories: cluster.map(Cluster::outdated_directories).unwrap_or_default(),
            duplicates: duplicates.into_iter().flatten().map(|node| node.0).collect(),
            ..Self::default()
        }
    }

    fn measure(parts: &BalancerParts) -> Self {
        let mut status = Self::basic(parts);
        let topics = parts.topics.all();
        status.traffic = Some((
            topics.iter().map(|topic| topic.metrics.bytes_in.get()).sum(),
            topics.iter().map(|topic| topic.metrics.bytes_out.get()).sum(),
        ));
        let set_aside = parts.replicas.set_aside_logs().into_iter().map(|log| SetAsideLog {
            topic: log.partition.topic.to_string(),
            path: log.path.display().to_string(),
            is_accepted: !matches!(
                log.cause,
                SetAsideCause::Diverged | SetAsideCause::MissingSegment
            ),
        });
        status.set_aside = set_aside.collect();
        // Before the damage, so that a completed pass is reported with all that it found.
        status.scrub = Some(integrity::scrub_status(parts));
        let (image, mut counted) = (parts.metadata.image(), BTreeSet::new());
        let files = parts.replicas.is_out_of_files().then_some(VoterProblem::OutOfFiles);
        for directory in parts.replicas.directories() {
            // A hanging disk reports no space.
            let Some(space) = directory.space.filter(|_| directory.offline.is_none()) else {
                continue;
            };
            if directory.disk.is_none_or(|id| counted.insert(id)) {
                let disk = status.disk.get_or_insert_default();
                disk.total_bytes = disk.total_bytes.saturating_add(space.capacity());
                disk.used_bytes = disk.used_bytes.saturating_add(space.used());
            }
            for partition in &directory.partitions {
                status.damage.extend(integrity::damaged_ranges(parts.me, partition));
                let disk = parts
                    .replicas
                    .is_on_full_disk(partition.name())
                    .then_some(VoterProblem::DiskFull)
                    .or(files);
                let Some(replica) =
                    replica_status(partition, image.partition(partition.name()), disk)
                else {
                    continue;
                };
                let topic = status.replicas.entry(partition.topic_id().as_u128()).or_default();
                topic.insert(partition.name().partition.0, replica);
            }
        }
        if let Some(cluster) = &parts.cluster {
            status.add_followers(cluster);
            for id in cluster.groups.failed_to_start() {
                if let Some(replica) = status.replica_mut(id) {
                    replica.failed_to_start = true;
                    replica.awaits_backup = cluster.groups.awaiting_backup(&id).is_some();
                }
            }
        }
        status
    }

    fn add_followers(&mut self, cluster: &Cluster) {
        for group in cluster.groups.led() {
            if let Some(replica) = self.replica_mut(group.id()) {
                let lagging =
                    group.followers().into_iter().filter(|follower| !keeps_up(&group, follower));
                replica.lagging = lagging.map(|follower| follower.replica.node.0).collect();
            }
        }
        for ((id, node), bytes) in cluster.peers.move_throttle().snapshot_bytes() {
            if let Some(replica) = self.replica_mut(id) {
                replica.sent.insert(node.0, bytes);
            }
        }
        if cluster.controller().is_local {
            let is_current = |follower: &FollowerProgress| {
                let replica = follower.replica;
                keeps_up(&cluster.metadata, follower)
                    && cluster.peers.has_directory(replica.node, replica.directory) == Some(true)
            };
            // A node with a new disk is listed twice until its vote has moved.
            let (current, behind): (Vec<_>, Vec<_>) =
                cluster.metadata.followers().into_iter().partition(is_current);
            let nodes = current.iter().map(|follower| follower.replica.node);
            let nodes = nodes.filter(|node| behind.iter().all(|other| other.replica.node != *node));
            self.metadata_in_sync = Some(nodes.chain([cluster.me]).map(|node| node.0).collect());
        }
    }
}

/// What a local replica reports about itself. `disk` is the problem of its log directory.
fn replica_status(
    partition: &Partition,
    state: Option<&PartitionImage>,
    disk: Option<VoterProblem>,
) -> Option<ReplicaStatus> {
    let (size, appended) = partition.size_and_appended_bytes()?;
    let mut status = ReplicaStatus {
        size,
        appended,
        problem: disk,
        is_leaderless: partition.leader().is_none(),
        awaits_store: partition.awaits_store() == Some(true),
        ..ReplicaStatus::default()
    };
    let group = partition.group().filter(|group| group.failure().is_none());
    let is_writable = partition.try_inspect(|log, _| log.is_writable()).unwrap_or(false);
    if !is_writable || (group.is_none() && status.is_leaderless) {
        status.problem = Some(VoterProblem::NotRunning);
    }
    let (Some(group), Some(state)) = (group, state) else { return Some(status) };
    if partition.is_leader() && !group.leadership().leads_here {
        // It was elected, but has committed nothing yet.
        status.problem = status.problem.max(Some(VoterProblem::Behind));
    }
    let log = group.candidate_status();
    (status.last, status.lacks_vote) = (log.last, !log.is_complete);
    let voter = |id: &ReplicaId| {
        let is_lost = *id != group.replica() && state.key_of(id.node) != Some(id.directory);
        Voter { broker: id.node.0, problem: is_lost.then_some(VoterProblem::LogLost) }
    };
    let quorum = Quorum {
        voter_sets: log.voter_sets.iter().map(|set| set.iter().map(voter).collect()).collect(),
        witness: None,
    };
    status.witness_sets = log.witness_sets;
    status.has_usable_witness = group.has_usable_witness();
    let assigned = Quorum::of(state.replicas.iter().map(|node| node.0).collect::<BTreeSet<_>>());
    status.voters = (state.is_reassigning() || quorum != assigned).then_some(quorum);
    Some(status)
}

fn keeps_up(group: &Group, follower: &FollowerProgress) -> bool {
    follower.caught_up.is_some_and(|at| {
        follower.matched >= group.partition().high_watermark()
            || group.now().mono.since(at) < CAUGHT_UP_WITHIN
    })
}

pub(crate) fn live_peers(cluster: &Cluster) -> Vec<NodeId> {
    cluster.addresses.nodes().into_iter().filter(|node| cluster.is_alive(*node)).collect()
}

async fn peer_status(
    cluster: &Cluster,
    node: NodeId,
    body: &'static [u8],
) -> Option<(NodeId, Bytes)> {
    let timeout = if body == PROBE_DISKS { CALL_TIMEOUT + PROBE_TIMEOUT } else { CALL_TIMEOUT };
    match cluster.peers.call_unless_down(node, NODE_STATUS, Bytes::from_static(body), timeout).await
    {
        Ok(status) => Some((node, status)),
        Err(error) if is_unsupported(&error) => {
            Some((node, NodeStatus { is_outdated: true, ..NodeStatus::default() }.encode()))
        }
        Err(error) => {
            tracing::debug!(%node, %error, "a node did not report its status");
            None
        }
    }
}

impl Balancer {
    /// This node's encoded status.
    pub(crate) async fn local_status(self: &Arc<Self>, body: &[u8]) -> Bytes {
        if body == PROBE_DISKS {
            let replicas = Arc::clone(&self.parts.replicas);
            // In a task of its own, because the write may block.
            let probe = tokio::spawn(async move { replicas.probe_syncs().await });
            if tokio::time::timeout(PROBE_TIMEOUT, probe).await.is_err() {
                return NodeStatus { hanging_directories: 1, ..NodeStatus::basic(&self.parts) }
                    .encode();
            }
        }
        let measured = async {
            let guard = Arc::clone(&self.measuring).lock_owned().await;
            let balancer = Arc::clone(self);
            let measure = move || {
                let _guard = guard;
                NodeStatus::measure(&balancer.parts).encode()
            };
            self.compute(measure).await
        };
        match tokio::time::timeout(MEASURE_TIMEOUT, measured).await {
            Ok(Ok(status)) => status,
            _ => NodeStatus::basic(&self.parts).encode(),
        }
    }

    /// The encoded status of each node that responds.
    pub(crate) async fn collect_statuses(
        self: &Arc<Self>,
        probes_disks: bool,
    ) -> Vec<(NodeId, Bytes)> {
        let body = if probes_disks { PROBE_DISKS } else { &[] };
        let mut calls = Vec::new();
        if let Some(cluster) = &self.parts.cluster {
            calls.extend(
                live_peers(cluster).into_iter().map(|node| peer_status(cluster, node, body)),
            );
        }
        let (own, others) = tokio::join!(self.local_status(body), join_all(calls));
        others.into_iter().flatten().chain([(self.parts.me, own)]).collect()
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::{PartitionId, Uuid};

    use super::*;

    #[test]
    fn a_status_with_missing_and_unknown_fields_is_read() {
        let text = format!(r#"{{"later":1,"replicas":{{"{}":{{"2":{{"size":7}}}}}}}}"#, u128::MAX);
        let status: NodeStatus = serde_json::from_str(&text).unwrap();
        let again: NodeStatus = serde_json::from_slice(&status.encode()).unwrap();
        let id = GroupId { topic: Uuid::from_u128(u128::MAX), partition: PartitionId(2) };
        assert_eq!(again.replica(id).map(|replica| replica.size), Some(7));
    }
}
