//! Unclean leader election: restarts a partition that lost its majority from the best remaining replica.
//!
//! Queries the replicas, chooses one and describes the data loss. It runs only on request
//! (`unclean.leader.election.enable` has no effect) and changes no log: `raft::reidentify` does that once the
//! metadata has the new formation.
//!
//! Nothing is lost if the absent replicas are not a majority by themselves, as with one of two.
//!
//! Invariants: no leader is chosen while enough replicas for a normal election are available, or while an
//! unresponsive replica still has a session with the controller. Among the responding replicas, the one with
//! the latest entry wins, unless a damaged one has later records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_coordinator::metadata::{MetadataImage, PartitionImage};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{LeaderEpoch, NodeId, Offset, PartitionId, Uuid};
use ottla_replication::peer::ControlError;
use ottla_replication::raft::GroupId;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::command::{CommandResponse, ControllerCommand};
use crate::controller_client::ControllerClient;
use crate::leaders::Leaders;
use crate::request_handler::control_error;
use crate::{Cluster, REPLICA_STATUS, voters};

/// The timeout for the responses of all replicas.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for the new leader's claim.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);
/// The controller runs one command at a time, so a longer queue there would only time out.
const COMMANDS_IN_FLIGHT_MAX: usize = 4;

const NO_CONTROLLER: &str = "an unclean election needs a controller, and this broker reaches no majority of \
    the metadata voters. Start them; if their disks are lost for good, run `ottla cluster recover` on a \
    surviving node";

/// A topic's id and a partition.
pub type PartitionRef = (u128, i32);

/// A node's report on one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct NodeReport {
    #[serde(rename = "of")]
    partition: PartitionRef,
    /// How many formations of the group the node knows.
    formations: u32,
    /// The latest leader epoch that the node has seen.
    epoch: i32,
    /// `None` if no replica runs on the node.
    replica: Option<ReplicaReport>,
    /// The log end of a replica that is offline because it is damaged. Earlier releases do not send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    damaged_log_end: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ReplicaReport {
    /// Term and index of the last entry.
    last: Option<(u64, u64)>,
    log_end: i64,
    committed: i64,
    /// Whether the replica has lost nothing that it acknowledged, and so may vote.
    #[serde(rename = "whole")]
    is_complete: bool,
    voters: Vec<i32>,
    /// The replica's own key, and those of the voters. Earlier releases send neither.
    #[serde(default)]
    keys: Option<(u128, Vec<u128>)>,
}

impl ReplicaReport {
    /// Whether the replica is one of the voters that `best` knows. One on a replaced disk is not.
    fn is_voter_known_to(&self, node: NodeId, best: &Self) -> bool {
        let is_same = match (&self.keys, &best.keys) {
            (Some((key, _)), Some((_, voters))) => voters.contains(key),
            _ => self.last.is_some(),
        };
        self.is_complete && is_same && best.voters.contains(&node.0)
    }
}

/// The outcome of an election: a Kafka error code and a message, also on success.
pub type ElectionOutcome = (ErrorCode, String);

/// Handles another broker's query for the status of the local replicas.
pub(crate) fn serve(
    cluster: &Cluster,
    image: &MetadataImage,
    body: &[u8],
) -> Result<Bytes, ControlError> {
    let partitions: Vec<PartitionRef> = serde_json::from_slice(body)
        .map_err(|error| control_error(ErrorCode::InvalidRequest, error.to_string()))?;
    let reports: Vec<NodeReport> =
        partitions.into_iter().map(|key| local_report(cluster, image, key)).collect();
    Ok(serde_json::to_vec(&reports).unwrap_or_default().into())
}

fn group_of((topic, partition): PartitionRef) -> GroupId {
    GroupId { topic: Uuid::from_u128(topic), partition: PartitionId(partition) }
}

fn local_report(cluster: &Cluster, image: &MetadataImage, partition: PartitionRef) -> NodeReport {
    let id = group_of(partition);
    let state = image.topic_by_id(id.topic).and_then(|topic| topic.partition(id.partition));
    let formations = state.map_or(0, PartitionImage::formation_count);
    let claim = cluster.peers.leaderships().last_known(&id);
    let group = cluster.groups.get(&id);
    let key = group.as_ref().map(|group| group.replica().directory.as_u128());
    let status =
        group.filter(|group| group.failure().is_none()).map(|group| group.candidate_status());
    let epochs = [claim.map(|claim| claim.epoch), status.as_ref().map(|status| status.epoch)];
    NodeReport {
        partition,
        formations,
        epoch: epochs.into_iter().flatten().max().map_or(0, LeaderEpoch::get),
        damaged_log_end: cluster.groups.damaged_log_end(&id).map(Offset::get),
        replica: status.map(|status| ReplicaReport {
            last: status.last,
            log_end: status.log_end.get(),
            committed: status.committed.get(),
            is_complete: status.is_complete,
            keys: key.map(|key| {
                (key, status.voters.iter().map(|voter| voter.directory.as_u128()).collect())
            }),
            voters: status.voters.iter().map(|voter| voter.node.0).collect(),
        }),
    }
}

/// Elects a leader for each of these partitions, which have no leader, or one that cannot commit.
pub async fn elect(
    cluster: &Cluster,
    leaders: &Leaders,
    client: &ControllerClient,
    partitions: &[PartitionRef],
) -> BTreeMap<PartitionRef, ElectionOutcome> {
    if voters::unavailable_count(cluster) * 2 >= cluster.metadata.membership().voter_ids().count() {
        let rejection = (ErrorCode::EligibleLeadersNotAvailable, NO_CONTROLLER.to_owned());
        return partitions.iter().map(|key| (*key, rejection.clone())).collect();
    }
    let image = leaders.image();
    let state_of = |key: &PartitionRef| {
        let id = group_of(*key);
        image.topic_by_id(id.topic)?.partition(id.partition)
    };
    // Brokers without a replica may have seen a later leader epoch than those with one.
    let alive =
        image.brokers().filter(|broker| !broker.fenced).map(|broker| broker.registration.id);
    let replicas = partitions.iter().filter_map(state_of).flat_map(|state| state.replicas.clone());
    let nodes: BTreeSet<NodeId> = replicas.chain(alive).collect();
    let reports = query_nodes(cluster, &image, partitions, &nodes).await;
    let permits = &Semaphore::new(COMMANDS_IN_FLIGHT_MAX);
    let one = |key: PartitionRef| {
        let reports = &reports;
        let image = &image;
        async move {
            let id = group_of(key);
            let state = image.topic_by_id(id.topic).and_then(|topic| topic.partition(id.partition));
            let Some(state) = state else {
                let text = "the partition no longer exists".to_owned();
                return (key, (ErrorCode::UnknownTopicOrPartition, text));
            };
            let Ok(permit) = permits.acquire().await else {
                let text = "not attempted, because the controller does not respond; retry";
                return (key, (ErrorCode::RequestTimedOut, text.to_owned()));
            };
            // An absent broker may have returned during the wait.
            let is_unfenced =
                |node: &NodeId| leaders.image().broker(*node).is_some_and(|broker| !broker.fenced);
            match choose(key, state, reports, is_unfenced) {
                Ok(mut choice) => {
                    let view = leaders.view(id.topic, id.partition, state);
                    if view.leader.is_some() && view.epoch.get() > choice.epoch {
                        let text = "the partition has elected a leader meanwhile".to_owned();
                        return (key, (ErrorCode::ElectionNotNeeded, text));
                    }
                    // A leader without a majority steps down, so the last claim counts, too. That proves
                    // nothing if the absent replicas could have elected another leader among themselves.
                    let last = cluster.peers.leaderships().last_known(&id);
                    let last_leader = view.leader.or_else(|| last.map(|claim| claim.leader));
                    // Stepping down takes one epoch.
                    let is_latest = view.epoch.get() + 1 >= choice.epoch;
                    if choice.is_complete {
                        choice.message = no_loss_message(choice.leader);
                    } else if last_leader == Some(choice.leader) && is_latest {
                        choice.message = format!(
                            "{} was the last known leader, so nothing is lost unless the others elected one without it. If they did, {}",
                            choice.leader, choice.message
                        );
                    }
                    (key, execute((cluster, client), (permits, permit), key, state, choice).await)
                }
                Err(rejection) => (key, (ErrorCode::EligibleLeadersNotAvailable, rejection)),
            }
        }
    };
    join_all(partitions.iter().copied().map(one)).await.into_iter().collect()
}

/// Describes what [`elect`] would do with each of these partitions now. It changes nothing.
pub async fn preview(
    cluster: &Cluster,
    image: &MetadataImage,
    partitions: &[PartitionRef],
) -> BTreeMap<PartitionRef, String> {
    let mut states = Vec::new();
    let mut nodes: BTreeSet<NodeId> = BTreeSet::new();
    for key in partitions {
        let id = group_of(*key);
        let state = image.topic_by_id(id.topic).and_then(|topic| topic.partition(id.partition));
        if let Some(state) = state.filter(|state| state.replicas.len() > 1) {
            nodes.extend(state.replicas.iter().copied());
            states.push((*key, state));
        }
    }
    let reports = query_nodes(cluster, image, partitions, &nodes).await;
    let is_unfenced = |node: &NodeId| image.broker(*node).is_some_and(|broker| !broker.fenced);
    let mut previews = BTreeMap::new();
    for (key, state) in states {
        let text = match choose(key, state, &reports, is_unfenced) {
            Ok(Choice { leader, log_end, is_complete, .. }) => {
                let lost = if is_complete { "nothing" } else { "any later records" };
                format!(
                    "broker {leader} would lead with the records before offset {log_end}; \
                     {lost} would be lost"
                )
            }
            Err(rejection) => format!("the election would be refused: {rejection}"),
        };
        previews.insert(key, text);
    }
    previews
}

type Reports = BTreeMap<NodeId, Vec<NodeReport>>;

async fn query_nodes(
    cluster: &Cluster,
    image: &MetadataImage,
    partitions: &[PartitionRef],
    nodes: &BTreeSet<NodeId>,
) -> Reports {
    let body = Bytes::from(serde_json::to_vec(partitions).unwrap_or_default());
    let calls = nodes.iter().map(|node| {
        let body = body.clone();
        async move {
            if *node == cluster.me {
                return Some((
                    *node,
                    partitions.iter().map(|key| local_report(cluster, image, *key)).collect(),
                ));
            }
            let response =
                cluster.peers.call(*node, REPLICA_STATUS, body, QUERY_TIMEOUT).await.ok()?;
            Some((*node, serde_json::from_slice(&response).ok()?))
        }
    });
    join_all(calls).await.into_iter().flatten().collect()
}

/// The chosen replica, and the known data loss.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Choice {
    leader: NodeId,
    log_end: i64,
    /// The latest leader epoch that any node has seen.
    epoch: i32,
    /// Every majority includes an available replica, so the chosen one has all committed records.
    is_complete: bool,
    message: String,
}

fn format_nodes(nodes: &[NodeId]) -> String {
    let ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    format!("broker{} {}", if ids.len() == 1 { "" } else { "s" }, ids.join(", "))
}

/// Chooses the replica to restart the group from, or returns why the election is rejected.
fn choose(
    key: PartitionRef,
    state: &PartitionImage,
    reports: &Reports,
    is_unfenced: impl Fn(&NodeId) -> bool,
) -> Result<Choice, String> {
    let (present, absent): (Vec<NodeId>, Vec<NodeId>) =
        state.replicas.iter().copied().partition(|node| reports.contains_key(node));
    if let Some(alive) = absent.iter().find(|node| is_unfenced(node)) {
        return Err(format!(
            "replica {alive} does not respond to this broker, but the controller has not fenced \
             it: it may lead elsewhere. If it has just failed, wait some seconds until it is \
             fenced (broker.session.timeout.ms) and retry; otherwise use another broker"
        ));
    }
    let report = |node: NodeId| reports.get(&node)?.iter().find(|report| report.partition == key);
    let current = present.iter().filter_map(|node| report(*node).map(|report| (*node, report)));
    let current: Vec<(NodeId, &NodeReport)> =
        current.filter(|(_, report)| report.formations == state.formation_count()).collect();
    let replicas: Vec<(NodeId, &ReplicaReport)> = current
        .iter()
        .filter_map(|(node, report)| report.replica.as_ref().map(|replica| (*node, replica)))
        .collect();
    let order = |(_, replica): &&(NodeId, &ReplicaReport)| {
        (replica.last.is_some(), replica.is_complete, replica.last)
    };
    let Some((leader, best)) = replicas.iter().max_by_key(order) else {
        return Err(no_replica_message(&present, &absent));
    };
    let votes =
        |(node, replica): &&(NodeId, &ReplicaReport)| replica.is_voter_known_to(*node, best);
    let (voting, needed) = (replicas.iter().filter(votes).count(), best.voters.len() / 2 + 1);
    let is_intact = |node: NodeId| replicas.iter().filter(votes).any(|(voter, _)| *voter == node);
    let mut lost = state.replicas.clone();
    lost.retain(|node| node != leader && !is_intact(*node));
    if best.voters.is_empty() {
        return Err(format!(
            "the available replica on broker {leader} never had the log: start or repair a \
             replica on {}, or delete the topic",
            format_nodes(&lost)
        ));
    }
    if voting >= needed {
        return Err(format!(
            "{voting} of its {} voters are available, which is enough for an ordinary election \
             without data loss. Retry in a moment",
            best.voters.len()
        ));
    }
    check_damaged_logs(&current, *leader, best.log_end)?;
    let all = reports.values().flatten().filter(|report| report.partition == key);
    let epoch = all.map(|report| report.epoch).max().unwrap_or(0);
    let committed = replicas.iter().map(|(_, replica)| replica.committed).max().unwrap_or(0);
    let is_complete = best.voters.len() - voting < needed && committed <= best.log_end;
    Ok(Choice {
        leader: *leader,
        log_end: best.log_end,
        epoch,
        is_complete,
        message: loss_message(*leader, best, committed, &lost),
    })
}

/// Rejects a leader that lacks records of a damaged replica, because the election would discard that replica.
fn check_damaged_logs(
    reports: &[(NodeId, &NodeReport)],
    leader: NodeId,
    log_end: i64,
) -> Result<(), String> {
    let damaged = reports.iter().filter_map(|(node, report)| Some((report.damaged_log_end?, node)));
    match damaged.max() {
        Some((end, node)) if end > log_end => Err(format!(
            "the best running replica, on broker {leader}, ends at offset {log_end}, but a damaged \
             one on broker {node} has records up to {end}. Repair it as that broker's log says; \
             or, to give up its records, move its folder away while the broker is stopped"
        )),
        _ => Ok(()),
    }
}

/// The rejection for a partition without a running replica.
fn no_replica_message(present: &[NodeId], absent: &[NodeId]) -> String {
    let mut fixes = Vec::new();
    if !absent.is_empty() {
        fixes.push(format!("start {}", format_nodes(absent)));
    }
    if !present.is_empty() {
        fixes.push(format!("see the log output of {} for the cause", format_nodes(present)));
    }
    format!("no replica of the partition is running: {}", fixes.join(", or "))
}

/// The message for a partition whose remaining replica has all acknowledged records.
fn no_loss_message(leader: NodeId) -> String {
    format!(
        "nothing is lost: {leader} has every committed record, and leads alone until the other replicas are back"
    )
}

/// Describes the data loss, as far as it can be known. `lost` has the other replicas that cannot vote.
fn loss_message(leader: NodeId, best: &ReplicaReport, committed: i64, lost: &[NodeId]) -> String {
    let end = best.log_end;
    let mut message = if committed > end {
        format!("offsets {end} to {} were acknowledged and are LOST; ", committed - 1)
    } else {
        String::new()
    };
    let holders = if lost.is_empty() {
        String::new()
    } else {
        format!(", and only {} can have had them", format_nodes(lost))
    };
    message += &format!(
        "any acknowledged records from offset {end} on are LOST: their number is unknown{holders}. \
         The other replicas discard their logs. The log of broker {leader} is kept, up to offset \
         {end}"
    );
    if best.committed < end {
        let from = best.committed;
        message +=
            &format!("; it is not known whether offsets {from} to {} were acknowledged", end - 1);
    }
    if !best.is_complete {
        message += "; it was damaged before, so more records may be missing";
    }
    message
}

/// Holds the permit until the controller responds. If it does not, the waiting elections are cancelled.
async fn execute(
    (cluster, client): (&Cluster, &ControllerClient),
    (permits, permit): (&Semaphore, SemaphorePermit<'_>),
    key: PartitionRef,
    state: &PartitionImage,
    choice: Choice,
) -> ElectionOutcome {
    let Choice { leader, epoch, message: words, .. } = choice;
    let command = ControllerCommand::ForceLeader {
        topic: key.0,
        partition: key.1,
        partition_epoch: state.partition_epoch,
        leader: leader.0,
        epoch,
    };
    match client.submit(&command, COMMAND_TIMEOUT).await {
        Ok(CommandResponse::Refused { code, message }) => {
            return (ErrorCode::from_code(code), message);
        }
        Ok(_) => drop(permit),
        Err(code) => {
            permits.close();
            let text = "the controller did not confirm the election, which may still take effect";
            return (code, format!("{text}: {words}"));
        }
    }
    tracing::error!(group = %group_of(key), "UNCLEAN ELECTION: {words}");
    match tokio::time::timeout(LEADER_TIMEOUT, await_leader(cluster, key, epoch)).await {
        Ok(()) => (ErrorCode::None, words),
        Err(_) => {
            let text = format!("{leader} was made the leader and does not lead yet: {words}");
            (ErrorCode::RequestTimedOut, text)
        }
    }
}

/// Returns once the partition has a leader in a later epoch.
async fn await_leader(cluster: &Cluster, key: PartitionRef, epoch: i32) {
    let table = cluster.peers.leaderships();
    let mut changes = table.subscribe();
    while table.leader(&group_of(key)).is_none_or(|claim| claim.epoch.get() <= epoch) {
        if changes.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARTITION: PartitionRef = (7, 0);

    fn state(formation: u32) -> PartitionImage {
        let nodes: Vec<NodeId> = [1, 2, 3].map(NodeId).into();
        let leader = NodeId(1);
        let formed = ottla_coordinator::metadata::Formation {
            number: formation,
            leader,
            epoch: LeaderEpoch(0),
        };
        PartitionImage {
            directories: vec![Uuid::nil(); nodes.len()],
            initial_replicas: Vec::new(),
            keys: Vec::new(),
            formation: (formation > 0).then_some(formed),
            isr: nodes.clone(),
            adding: Vec::new(),
            removing: Vec::new(),
            leader,
            leader_epoch: LeaderEpoch(0),
            partition_epoch: 0,
            replicas: nodes,
        }
    }

    fn has(term: u64, index: u64, log_end: i64, committed: i64) -> Option<ReplicaReport> {
        let last = Some((term, index));
        Some(ReplicaReport {
            last,
            log_end,
            committed,
            is_complete: true,
            voters: vec![1, 2, 3],
            keys: None,
        })
    }

    fn answers(replicas: &[(i32, Option<ReplicaReport>)]) -> Reports {
        let node_report = |(node, replica): &(i32, Option<ReplicaReport>)| {
            let report = NodeReport {
                partition: PARTITION,
                formations: 0,
                epoch: 10 + node,
                replica: replica.clone(),
                damaged_log_end: None,
            };
            (NodeId(*node), vec![report])
        };
        replicas.iter().map(node_report).collect()
    }

    fn all_fenced(_: &NodeId) -> bool {
        false
    }

    #[test]
    fn the_latest_entry_counts_and_the_loss_is_named() {
        let two = answers(&[(1, has(4, 90, 500, 480)), (2, has(5, 70, 400, 390))]);
        let mut five = state(0);
        five.replicas = [1, 2, 3, 4, 5].map(NodeId).into();
        let mut reports = two;
        for has in reports.values_mut().filter_map(|node| node[0].replica.as_mut()) {
            has.voters = vec![1, 2, 3, 4, 5];
        }
        let choice = choose(PARTITION, &five, &reports, all_fenced).unwrap();
        assert_eq!((choice.leader, choice.epoch), (NodeId(2), 12));
        for message in [
            "offsets 400 to 479 were acknowledged and are LOST",
            "from offset 400 on",
            "only brokers 3, 4, 5 can have had them",
            "whether offsets 390 to 399 were acknowledged",
        ] {
            assert!(choice.message.contains(message), "{message}: {}", choice.message);
        }
    }

    /// Otherwise brokers and clients that know a later epoch would ignore the new leader.
    #[test]
    fn the_epoch_is_the_latest_that_any_node_has_seen() {
        let present = answers(&[(1, has(4, 90, 500, 480)), (4, None)]);
        let choice = choose(PARTITION, &state(0), &present, all_fenced).unwrap();
        assert_eq!((choice.leader, choice.epoch), (NodeId(1), 14), "node 4 only knows the epoch");
    }

    #[test]
    fn failed_replicas_on_running_brokers_are_named() {
        let damaged = has(4, 2, 5, 5).map(|has| ReplicaReport { is_complete: false, ..has });
        let reports = answers(&[(1, None), (2, damaged), (3, has(4, 9, 30, 30))]);
        let message = choose(PARTITION, &state(0), &reports, all_fenced).unwrap().message;
        assert!(message.contains("only brokers 1, 2 can have had them"), "{message}");
        let reports = answers(&[(1, None), (2, None), (3, None)]);
        let message = choose(PARTITION, &state(0), &reports, all_fenced).unwrap_err();
        assert!(message.contains("running: see the log output of brokers 1, 2, 3"), "{message}");
    }

    #[test]
    fn a_replica_on_a_replaced_disk_is_no_voter() {
        let keyed = |key, has: Option<ReplicaReport>| {
            has.map(|has| ReplicaReport { keys: Some((key, vec![1, 2, 3])), ..has })
        };
        let with =
            |key| answers(&[(1, keyed(1, has(4, 9, 30, 30))), (2, keyed(key, has(4, 2, 5, 5)))]);
        let choice = choose(PARTITION, &state(0), &with(77), all_fenced).unwrap();
        assert_eq!((choice.leader, choice.is_complete), (NodeId(1), false));
        assert!(choose(PARTITION, &state(0), &with(2), all_fenced).is_err());
    }

    #[test]
    fn an_intact_shorter_log_is_preferred_to_a_damaged_one() {
        let mut one = has(5, 70, 400, 390);
        one.as_mut().unwrap().is_complete = false;
        let choice =
            choose(PARTITION, &state(0), &answers(&[(1, one.clone())]), all_fenced).unwrap();
        assert!(choice.message.contains("it was damaged before"), "{}", choice.message);
        let both = answers(&[(1, one), (2, has(4, 9, 30, 30))]);
        assert_eq!(choose(PARTITION, &state(0), &both, all_fenced).unwrap().leader, NodeId(2));
    }

    #[test]
    fn no_leader_is_chosen_while_a_clean_election_is_possible() {
        let rejection = |answers: &Reports, state: &PartitionImage, heard: fn(&NodeId) -> bool| {
            choose(PARTITION, state, answers, heard).unwrap_err()
        };
        let majority = answers(&[(1, has(4, 9, 30, 30)), (2, has(4, 9, 30, 30))]);
        let message = rejection(&majority, &state(0), all_fenced);
        assert!(message.starts_with("2 of its 3 voters are available"), "{message}");
        let one = answers(&[(1, has(4, 9, 30, 30))]);
        let message = rejection(&one, &state(0), |node| *node == NodeId(3));
        assert!(message.starts_with("replica 3 does not respond"), "{message}");
        assert!(message.contains("wait some seconds"), "{message}");
        let message = rejection(&answers(&[(1, None)]), &state(0), all_fenced);
        assert!(
            message
                .starts_with("no replica of the partition is running: start brokers 2, 3, or see"),
            "{message}"
        );
        let message = rejection(&one, &state(1), all_fenced);
        assert!(
            message.starts_with("no replica of the partition is running"),
            "a replica of an earlier group is ignored: {message}"
        );
    }
}
