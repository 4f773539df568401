//! Asks the brokers what their replicas of some partitions hold, so that the logs can be compared.
//!
//! Unclean elections and replicas that lost entries draw the conclusions. The JSON is that of every release.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_balancer::{Quorum, Voter, VoterProblem, Witness};
use ottla_coordinator::metadata::{MetadataImage, PartitionImage};
use ottla_protocol::model::{LeaderEpoch, NodeId, Offset, PartitionId, TopicPartition, Uuid};
use ottla_quorum::witness::WitnessState;
use ottla_replication::partition::Partition;
use ottla_replication::peer::ControlError;
use ottla_replication::raft::{EntryId, Group, GroupId, ReplicaId};
use serde::{Deserialize, Serialize};

use crate::controller_client::ControllerClient;
use crate::json_call::JsonCall;
use crate::{Cluster, REPLICA_STATUS};

const CALL: JsonCall<Vec<PartitionRef>, Vec<NodeReport>> = JsonCall::new(REPLICA_STATUS);
/// The timeout for the responses of all replicas.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// A topic's id and a partition.
pub type PartitionRef = (u128, i32);

/// A node's report on one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeReport {
    #[serde(rename = "of")]
    pub(crate) partition: PartitionRef,
    /// How many formations of the group the node knows.
    pub(crate) formations: u32,
    /// The latest leader epoch that the node has seen.
    pub(crate) epoch: i32,
    /// `None` if no replica runs on the node.
    pub(crate) replica: Option<ReplicaReport>,
    /// The log end of a replica that is offline because it is damaged. Earlier releases do not send it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) damaged_log_end: Option<i64>,
    /// The node's log was in a directory that it no longer has. Earlier releases do not send it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_lost: bool,
    /// It was elected, and has yet to read the backup.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) awaits_backup: bool,
    /// The broker's epoch, if its initial voter never started. Earlier releases do not send it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unstarted_in: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ReplicaReport {
    pub(crate) last: Option<EntryId>,
    pub(crate) log_end: i64,
    /// The leader epoch of the last batch. Earlier releases do not send it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_epoch: Option<i32>,
    pub(crate) committed: i64,
    /// Whether the replica has lost nothing that it acknowledged, and so may vote.
    #[serde(rename = "whole")]
    pub(crate) is_complete: bool,
    pub(crate) voters: Vec<i32>,
    /// The replica's own key, and those of the voters. Earlier releases send neither.
    pub(crate) keys: Option<(u128, Vec<u128>)>,
    /// The end of the records in tiered storage, if the replica found that it lacks some of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) missing_up_to: Option<i64>,
    /// During a change of voters: the two sets, as positions in `voters`. Earlier releases do not send it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) joint: Vec<Vec<usize>>,
    /// For each set of voters, whether the witness is in it. Empty if it is in none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) witness_sets: Vec<bool>,
    /// The cluster and the topic allow the use of that witness.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_usable_witness: bool,
    /// Producer and first offset of the transactions that it would abort if it were elected with a loss.
    /// `None` from an earlier release, which aborts none, or if its log cannot tell.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) open_transactions: Option<Vec<(i64, i64)>>,
    /// Whether it is known not to be behind the object store. Earlier releases do not send it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) takes_writes: Option<bool>,
}

impl ReplicaReport {
    /// A sole replica without a group is a candidate only while it lacks uploaded records.
    fn of_stopped(me: NodeId, partition: &Partition) -> Option<Self> {
        let missing_up_to = partition.sole_replica_missing_up_to()?;
        let epoch = partition.try_inspect(|log, _| log.latest_epoch()).ok()?;
        Some(Self {
            last: Some((epoch.map_or(0, |epoch| u64::try_from(epoch.get()).unwrap_or(0)), 0)),
            log_end: partition.log_end().get(),
            committed: partition.high_watermark().get(),
            is_complete: true,
            voters: vec![me.0],
            missing_up_to: Some(missing_up_to.get()),
            ..Self::default()
        })
    }

    fn of(group: &Group) -> Self {
        let status = group.candidate_status();
        let voters: BTreeSet<&ReplicaId> = status.voter_sets.iter().flatten().collect();
        let positions = |set: &BTreeSet<ReplicaId>| {
            (0..).zip(&voters).filter(|(_, voter)| set.contains(voter)).map(|(at, _)| at).collect()
        };
        let keys = voters.iter().map(|voter| voter.directory.as_u128()).collect();
        let last_epoch =
            group.partition().try_inspect(|log, _| log.epochs().epoch_at(status.log_end.plus(-1)));
        let uploaded = group.partition().remote_state().map(|remote| remote.uploaded);
        let open = group.partition().try_inspect(|log, _| log.abortable_transactions()).ok();
        let open = open.filter(|_| uploaded.is_none_or(|uploaded| uploaded <= status.log_end));
        let newer = group.partition().newer_list().and_then(|list| list.missing_up_to);
        Self {
            takes_writes: Some(!group.partition().may_be_behind_store()),
            open_transactions: open
                .map(|all| all.iter().map(|txn| (txn.producer_id.0, txn.first_offset.0)).collect()),
            last: status.last,
            last_epoch: last_epoch.ok().flatten().map(LeaderEpoch::get),
            log_end: status.log_end.get(),
            missing_up_to: newer.max(group.partition().missing_own_uploads()).map(Offset::get),
            committed: status.committed.get(),
            is_complete: status.is_complete,
            voters: voters.iter().map(|voter| voter.node.0).collect(),
            keys: Some((group.replica().directory.as_u128(), keys)),
            joint: status
                .voter_sets
                .iter()
                .filter(|_| status.voter_sets.len() > 1)
                .map(positions)
                .collect(),
            witness_sets: status.witness_sets.clone(),
            has_usable_witness: group.has_usable_witness(),
        }
    }
}

/// The reports on one partition, from the nodes that responded.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reports {
    pub(crate) nodes: BTreeMap<NodeId, NodeReport>,
    /// `None` if the partition has none, or its current state is unknown.
    pub(crate) witness: Option<WitnessState>,
}

impl Reports {
    /// The reports of the assigned nodes that know the current formation.
    pub(crate) fn current(
        &self,
        state: &PartitionImage,
    ) -> impl Iterator<Item = (NodeId, &NodeReport)> {
        let assigned =
            state.replicas.iter().filter_map(|node| Some((*node, self.nodes.get(node)?)));
        assigned.filter(|(_, report)| report.formations == state.formation_count())
    }

    pub(crate) fn running(
        &self,
        state: &PartitionImage,
    ) -> impl Iterator<Item = (NodeId, &ReplicaReport)> {
        self.current(state).filter_map(|(node, report)| Some((node, report.replica.as_ref()?)))
    }

    /// The running replica with the latest entry. What is left of a truncated log is as good as any other.
    pub(crate) fn best(&self, state: &PartitionImage) -> Option<(NodeId, &ReplicaReport)> {
        self.running(state).max_by_key(|(_, replica)| (replica.last, replica.is_complete))
    }

    /// The end of the records in tiered storage, if even the best replica lacks some of them.
    pub(crate) fn missing_up_to(&self, state: &PartitionImage) -> Option<i64> {
        let (_, best) = self.best(state)?;
        let lacks = |(_, other): (NodeId, &ReplicaReport)| {
            other.missing_up_to.filter(|end| other.last == best.last || *end > best.log_end)
        };
        self.running(state).filter_map(lacks).max()
    }

    /// The voters that the best replica knows.
    pub(crate) fn quorum(&self, state: &PartitionImage) -> Quorum {
        let Some((_, best)) = self.best(state) else { return Quorum::default() };
        let voter = |at: &usize| {
            let broker = *best.voters.get(*at)?;
            let key = best.keys.as_ref().and_then(|(_, keys)| keys.get(*at).copied());
            Some(Voter { broker, problem: self.problem(state, NodeId(broker), key) })
        };
        let all = [(0..best.voters.len()).collect()];
        let sets: &[Vec<usize>] = if best.joint.is_empty() { &all } else { &best.joint };
        let sets = sets.iter().filter(|set| !set.is_empty());
        let voter_sets = sets.map(|set| set.iter().filter_map(voter).collect()).collect();
        let electable =
            self.running(state).filter(|(node, replica)| self.is_electable(*node, replica));
        let witness = (!best.witness_sets.is_empty()).then(|| Witness {
            sets: best.witness_sets.clone(),
            is_usable: best.has_usable_witness,
            electable: electable.map(|(node, _)| node.0).collect(),
            holder: self.witness.and_then(|witness| Some(witness.holder?.broker)),
        });
        Quorum { voter_sets, witness }
    }

    /// Whether a replica has all that was acknowledged for the witness. A holder's own log is the measure.
    fn is_electable(&self, node: NodeId, replica: &ReplicaReport) -> bool {
        let key = replica.keys.as_ref().map(|(key, _)| Uuid::from_u128(*key).as_u64_pair());
        self.witness.is_some_and(|witness| {
            let is_holder = witness
                .holder
                .is_some_and(|holder| holder.broker == node.0 && Some(holder.key) == key);
            witness.supports(replica.last.unwrap_or_default()) || (is_holder && replica.is_complete)
        })
    }

    fn problem(
        &self,
        state: &PartitionImage,
        node: NodeId,
        key: Option<u128>,
    ) -> Option<VoterProblem> {
        let Some((_, replica)) = self.running(state).find(|(running, _)| *running == node) else {
            return Some(match self.nodes.get(&node) {
                _ if !state.replicas.contains(&node) => VoterProblem::LogLost,
                Some(_) => VoterProblem::NotRunning,
                None => VoterProblem::BrokerDown,
            });
        };
        let is_same = match (&replica.keys, key) {
            (Some((own, _)), Some(key)) => *own == key,
            _ => replica.last.is_some(),
        };
        if is_same {
            (!replica.is_complete).then_some(VoterProblem::Recovering)
        } else {
            Some(VoterProblem::LogLost)
        }
    }
}

pub(crate) fn group_of(key: PartitionRef) -> GroupId {
    GroupId { topic: Uuid::from_u128(key.0), partition: PartitionId(key.1) }
}

pub(crate) fn state_of(image: &MetadataImage, key: PartitionRef) -> Option<&PartitionImage> {
    let id = group_of(key);
    image.topic_by_id(id.topic)?.partition(id.partition)
}

/// Handles another broker's query.
pub(crate) fn serve(
    cluster: &Cluster,
    image: &MetadataImage,
    body: &[u8],
) -> Result<Bytes, ControlError> {
    let reports = CALL.request(body)?.into_iter().map(|key| local_report(cluster, image, key));
    Ok(CALL.respond(&reports.collect()))
}

fn local_report(cluster: &Cluster, image: &MetadataImage, partition: PartitionRef) -> NodeReport {
    let (id, state) = (group_of(partition), state_of(image, partition));
    let group = cluster.groups.get(&id).filter(|group| group.failure().is_none());
    let claimed = cluster.peers.leaderships().last_known(&id).map(|claim| claim.epoch);
    let epoch = claimed.max(group.as_ref().map(|group| group.leadership().epoch));
    let name = || {
        Some(TopicPartition { topic: image.topic_name(id.topic)?.clone(), partition: id.partition })
    };
    let stopped = || {
        let partition = cluster.groups.replicas()?.partition(&name()?)?;
        ReplicaReport::of_stopped(cluster.me, &partition)
    };
    let is_lost = || {
        let replicas = cluster.groups.replicas()?;
        Some(
            replicas.lacks_directory(state?.directory_of(cluster.me)?)
                && replicas.has_no_log(&name()?),
        )
    };
    NodeReport {
        partition,
        formations: state.map_or(0, PartitionImage::formation_count),
        epoch: epoch.map_or(0, LeaderEpoch::get),
        damaged_log_end: cluster.groups.damaged_log_end(&id).map(Offset::get),
        is_lost: is_lost() == Some(true),
        awaits_backup: cluster.groups.awaiting_backup(&id).is_some(),
        unstarted_in: cluster.unstarted.report(&id),
        replica: group.map(|group| ReplicaReport::of(&group)).or_else(stopped),
    }
}

/// Adds the witnesses' current states, if a controller confirms them. An older state could hide a grant.
pub(crate) async fn add_witnesses(
    client: &ControllerClient,
    reports: &mut BTreeMap<PartitionRef, Reports>,
) {
    let nodes = reports.values().flat_map(|reports| reports.nodes.values());
    if nodes.filter_map(|node| node.replica.as_ref()).all(|one| one.witness_sets.is_empty()) {
        return;
    }
    if let Ok(Ok(image)) = tokio::time::timeout(QUERY_TIMEOUT, client.current_image()).await {
        add_witnesses_from(&image, reports);
    }
}

pub(crate) fn add_witnesses_from(
    image: &MetadataImage,
    reports: &mut BTreeMap<PartitionRef, Reports>,
) {
    for (key, reports) in reports {
        let id = group_of(*key);
        reports.witness = image.witness(id.topic, id.partition);
    }
}

/// Queries the brokers that are assigned one of the partitions, and `others`.
pub(crate) async fn query(
    cluster: &Cluster,
    image: &MetadataImage,
    partitions: &[PartitionRef],
    others: BTreeSet<NodeId>,
) -> BTreeMap<PartitionRef, Reports> {
    let mut nodes = others;
    nodes.extend(
        partitions.iter().filter_map(|key| state_of(image, *key)).flat_map(|state| &state.replicas),
    );
    let request = &partitions.to_vec();
    let calls = nodes.into_iter().map(|node| async move {
        if node == cluster.me {
            return Some((
                node,
                partitions.iter().map(|key| local_report(cluster, image, *key)).collect(),
            ));
        }
        Some((node, CALL.send(&cluster.peers, node, request, QUERY_TIMEOUT).await.ok()?))
    });
    let mut found: BTreeMap<_, _> =
        partitions.iter().map(|key| (*key, Reports::default())).collect();
    for (node, reports) in join_all(calls).await.into_iter().flatten() {
        for report in reports {
            found.entry(report.partition).or_default().nodes.insert(node, report);
        }
    }
    found
}
