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

use futures_util::future::join_all;
use ottla_balancer::Voter;
use ottla_coordinator::metadata::{Election, ElectionLoss, MetadataImage, PartitionImage};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::NodeId;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::command::{CommandResponse, ControllerCommand};
use crate::controller_client::ControllerClient;
use crate::leaders::Leaders;
pub use crate::replica_reports::PartitionRef;
use crate::replica_reports::{self, NodeReport, ReplicaReport, Reports, group_of, state_of};
use crate::{Cluster, voters};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for the new leader's claim.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);
/// The controller runs one command at a time, so a longer queue there would only time out.
const COMMANDS_IN_FLIGHT_MAX: usize = 4;

const NO_CONTROLLER: &str = "an unclean election needs a controller, and this broker reaches no majority of \
    the metadata voters. Start them; if their disks are lost for good, run `ottla cluster recover` on a \
    surviving node";

/// The outcome of an election: a Kafka error code and a message, also on success.
pub type ElectionOutcome = (ErrorCode, String);

/// Elects a leader for each of these partitions that has no leader, or one that cannot commit.
pub async fn elect(
    cluster: &Cluster,
    leaders: &Leaders,
    client: &ControllerClient,
    partitions: &[PartitionRef],
) -> BTreeMap<PartitionRef, ElectionOutcome> {
    if partitions.is_empty() {
        return BTreeMap::new();
    }
    let has_controller =
        voters::unavailable_count(cluster) * 2 < cluster.metadata.membership().voter_ids().count();
    let image = &leaders.image();
    // Brokers without a replica may have seen a later leader epoch than those with one.
    let alive =
        image.brokers().filter(|broker| !broker.fenced).map(|broker| broker.registration.id);
    let reports = replica_reports::query(cluster, image, partitions, alive.collect()).await;
    let permits = &Semaphore::new(COMMANDS_IN_FLIGHT_MAX);
    let one = async |key: PartitionRef, reports: Reports| {
        let Some(state) = state_of(image, key) else {
            return (
                ErrorCode::UnknownTopicOrPartition,
                "the partition no longer exists".to_owned(),
            );
        };
        if has_working_leader(leaders, key, state, &reports) {
            return (
                ErrorCode::ElectionNotNeeded,
                ErrorCode::ElectionNotNeeded.message().to_owned(),
            );
        }
        if !has_controller {
            return (ErrorCode::EligibleLeadersNotAvailable, NO_CONTROLLER.to_owned());
        }
        let Ok(permit) = permits.acquire().await else {
            let text = "not attempted, because the controller does not respond; retry";
            return (ErrorCode::RequestTimedOut, text.to_owned());
        };
        match decide(cluster, leaders, key, state, &reports) {
            Ok(choice) => execute((cluster, client), (permits, permit), key, state, choice).await,
            Err(rejection) => rejection,
        }
    };
    let one = &one;
    join_all(
        reports.into_iter().map(|(key, reports)| async move { (key, one(key, reports).await) }),
    )
    .await
    .into_iter()
    .collect()
}

/// Whether the partition has a leader that a majority of its voters can follow.
fn has_working_leader(
    leaders: &Leaders,
    key: PartitionRef,
    state: &PartitionImage,
    reports: &Reports,
) -> bool {
    let id = group_of(key);
    let has_no_group = state.replicas.len() == 1 && reports.best(state).is_none();
    leaders.view(id.topic, id.partition, state).leader.is_some()
        && (has_no_group || reports.quorum(state).can_have_leader(true))
}

/// Chooses the leader, unless a broker or a leader has returned since the reports were made.
fn decide(
    cluster: &Cluster,
    leaders: &Leaders,
    key: PartitionRef,
    state: &PartitionImage,
    reports: &Reports,
) -> Result<Choice, ElectionOutcome> {
    let id = group_of(key);
    let is_unfenced =
        |node: &NodeId| leaders.image().broker(*node).is_some_and(|broker| !broker.fenced);
    let mut choice = choose(state, reports, is_unfenced)
        .map_err(|rejection| (ErrorCode::EligibleLeadersNotAvailable, rejection))?;
    let view = leaders.view(id.topic, id.partition, state);
    if view.leader.is_some() && view.epoch.get() > choice.epoch {
        return Err((
            ErrorCode::ElectionNotNeeded,
            "the partition has elected a leader meanwhile".to_owned(),
        ));
    }
    // A leader without a majority steps down, so the last claim counts, too. That proves nothing if the
    // absent replicas could have elected another leader among themselves, or if it has lost records since.
    let last_leader = cluster.peers.leaderships().last_known(&id).map(|claim| claim.leader);
    let is_intact = reports
        .quorum(state)
        .voters()
        .any(|voter| voter.broker == choice.leader.0 && voter.can_vote());
    // Stepping down takes one epoch.
    let is_latest = view.epoch.get() + 1 >= choice.epoch;
    if choice.loss != ElectionLoss::Nothing
        && last_leader == Some(choice.leader)
        && is_intact
        && reports.best(state).is_some_and(|(_, best)| !is_outdated(state, best))
        && is_latest
    {
        choice.message = format!(
            "{} was the last known leader, so nothing is lost unless the others elected one \
             without it. If they did, {}",
            choice.leader, choice.message
        );
    }
    Ok(choice)
}

/// Describes what [`elect`] would do now with each of these partitions that needs an election. It changes
/// nothing.
pub async fn preview(
    cluster: &Cluster,
    leaders: &Leaders,
    partitions: &[PartitionRef],
) -> BTreeMap<PartitionRef, String> {
    let image: &MetadataImage = &leaders.image();
    let is_unfenced = |node: &NodeId| image.broker(*node).is_some_and(|broker| !broker.fenced);
    let mut previews = BTreeMap::new();
    for (key, reports) in replica_reports::query(cluster, image, partitions, BTreeSet::new()).await
    {
        let state =
            state_of(image, key).filter(|state| !has_working_leader(leaders, key, state, &reports));
        let Some(state) = state else { continue };
        let text = match choose(state, &reports, is_unfenced) {
            Ok(Choice { leader, log_end, loss, .. }) => {
                let lost =
                    if loss == ElectionLoss::Nothing { "nothing" } else { "any later records" };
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

/// The chosen replica, and the known data loss.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Choice {
    leader: NodeId,
    log_end: i64,
    /// The latest leader epoch that any node has seen.
    epoch: i32,
    loss: ElectionLoss,
    /// As [`Election::replica`].
    replica: Option<u128>,
    message: String,
}

fn format_nodes(nodes: &[NodeId]) -> String {
    let ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    format!("broker{} {}", if ids.len() == 1 { "" } else { "s" }, ids.join(", "))
}

/// Chooses the replica to restart the group from, or returns why the election is rejected.
fn choose(
    state: &PartitionImage,
    reports: &Reports,
    is_unfenced: impl Fn(&NodeId) -> bool,
) -> Result<Choice, String> {
    let (present, absent): (Vec<NodeId>, Vec<NodeId>) =
        state.replicas.iter().copied().partition(|node| reports.0.contains_key(node));
    if let Some(alive) = absent.iter().find(|node| is_unfenced(node)) {
        return Err(format!(
            "replica {alive} does not respond to this broker, but the controller has not fenced \
             it: it may lead elsewhere. If it has just failed, wait some seconds until it is \
             fenced (broker.session.timeout.ms) and retry; otherwise use another broker"
        ));
    }
    let current: Vec<(NodeId, &NodeReport)> = reports.current(state).collect();
    // Without a group, the leader epoch is that of the metadata.
    let known = (state.replication_factor() == 1).then_some(state.leader_epoch.get());
    let epoch = reports.0.values().map(|report| report.epoch).chain(known).max().unwrap_or(0);
    let is_empty = |report: &NodeReport| {
        report.is_lost || report.replica.as_ref().is_some_and(|replica| replica.last.is_none())
    };
    if let Some(leader) = state.preferred_leader()
        && current.iter().filter(|(_, report)| is_empty(report)).count() == state.replicas.len()
    {
        let message =
            format!("all records are LOST: the partition starts empty on broker {leader}");
        let loss = ElectionLoss::After { term: 0, end: 0, committed: 0 };
        return Ok(Choice { leader, log_end: 0, epoch, loss, replica: Some(0), message });
    }
    let Some((leader, best)) = reports.best(state) else {
        return Err(no_replica_message(&present, &absent));
    };
    let quorum = reports.quorum(state);
    let voting: BTreeSet<_> = quorum
        .voters()
        .filter(|voter| voter.can_vote())
        .map(|voter| NodeId(voter.broker))
        .collect();
    let lost =
        possible_holders(state, reports, best, |node| node != leader && !voting.contains(&node));
    if best.voters.is_empty() {
        return Err(format!(
            "the available replica on broker {leader} never had the log: start or repair a \
             replica on {}, or delete the topic",
            format_nodes(&lost)
        ));
    }
    if quorum.has_majority(Voter::can_vote) {
        let voting = voting.len();
        return Err(format!(
            "{voting} of its {} voters are available, which is enough for an ordinary election \
             without data loss. Retry in a moment",
            best.voters.len()
        ));
    }
    check_damaged_logs(&current, leader, best.log_end)?;
    let committed = reports.running(state).map(|(_, replica)| replica.committed).max().unwrap_or(0);
    let (loss, message) =
        if quorum.has_all_commits() && committed <= best.log_end && !is_outdated(state, best) {
            (ElectionLoss::Nothing, no_loss_message(leader))
        } else {
            let term = best.last.map_or(0, |(term, _)| term);
            let loss = ElectionLoss::After { term, end: best.log_end, committed: best.committed };
            (loss, loss_message(state, leader, best, committed, &lost))
        };
    let replica = best.keys.as_ref().map(|(own, _)| *own);
    Ok(Choice { leader, log_end: best.log_end, epoch, loss, replica, message })
}

/// Whether a replica knows voters that are no longer assigned: it has missed a change, it is an old copy, or
/// an earlier release has deleted them.
fn is_outdated(state: &PartitionImage, replica: &ReplicaReport) -> bool {
    replica.voters.iter().any(|id| !state.replicas.contains(&NodeId(*id)))
}

/// The brokers without a vote now that may have had acknowledged records.
fn possible_holders(
    state: &PartitionImage,
    reports: &Reports,
    best: &ReplicaReport,
    lacks_vote: impl Fn(NodeId) -> bool,
) -> Vec<NodeId> {
    let is_copying = |node: &NodeId| {
        state.adding.contains(node)
            && reports.0.contains_key(node)
            && !best.voters.contains(&node.0)
    };
    state.replicas.iter().copied().filter(|node| lacks_vote(*node) && !is_copying(node)).collect()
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
fn loss_message(
    state: &PartitionImage,
    leader: NodeId,
    best: &ReplicaReport,
    committed: i64,
    lost: &[NodeId],
) -> String {
    let end = best.log_end;
    let mut message = if committed > end {
        format!("offsets {end} to {} were acknowledged and are LOST; ", committed - 1)
    } else {
        String::new()
    };
    let holders = if is_outdated(state, best) {
        format!(", and the copy on broker {leader} is from before the last change of replicas")
    } else if lost.is_empty() {
        String::new()
    } else {
        format!(", and only {} can have had them", format_nodes(lost))
    };
    message += &format!(
        "any acknowledged records from offset {end} on are LOST: their number is unknown{holders}. \
         A replica that returns with such records sets them aside. The log of broker {leader} is \
         kept, up to offset {end}"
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
    let Choice { leader, epoch, loss, replica, message: words, .. } = choice;
    let command = ControllerCommand::ForceLeader {
        topic: key.0,
        partition: key.1,
        partition_epoch: state.partition_epoch,
        leader: leader.0,
        epoch,
        election: Some(Election { loss, replica }),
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
    use ottla_protocol::model::{LeaderEpoch, Uuid};

    use super::*;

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
            ..ReplicaReport::default()
        })
    }

    fn answers(replicas: &[(i32, Option<ReplicaReport>)]) -> Reports {
        let node_report = |(node, replica): &(i32, Option<ReplicaReport>)| {
            let report =
                NodeReport { epoch: 10 + node, replica: replica.clone(), ..NodeReport::default() };
            (NodeId(*node), report)
        };
        Reports(replicas.iter().map(node_report).collect())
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
        for has in reports.0.values_mut().filter_map(|node| node.replica.as_mut()) {
            has.voters = vec![1, 2, 3, 4, 5];
        }
        let choice = choose(&five, &reports, all_fenced).unwrap();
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
        let choice = choose(&state(0), &present, all_fenced).unwrap();
        assert_eq!((choice.leader, choice.epoch), (NodeId(1), 14), "node 4 only knows the epoch");
    }

    #[test]
    fn failed_replicas_on_running_brokers_are_named() {
        let damaged = has(4, 2, 5, 5).map(|has| ReplicaReport { is_complete: false, ..has });
        let reports = answers(&[(1, None), (2, damaged), (3, has(4, 9, 30, 30))]);
        let message = choose(&state(0), &reports, all_fenced).unwrap().message;
        assert!(message.contains("only brokers 1, 2 can have had them"), "{message}");
        let reports = answers(&[(1, None), (2, None), (3, None)]);
        let message = choose(&state(0), &reports, all_fenced).unwrap_err();
        assert!(message.contains("running: see the log output of brokers 1, 2, 3"), "{message}");
    }

    #[test]
    fn a_replica_on_a_replaced_disk_is_no_voter() {
        let keyed = |key, has: Option<ReplicaReport>| {
            has.map(|has| ReplicaReport { keys: Some((key, vec![1, 2, 3])), ..has })
        };
        let with =
            |key| answers(&[(1, keyed(1, has(4, 9, 30, 30))), (2, keyed(key, has(4, 2, 5, 5)))]);
        let choice = choose(&state(0), &with(77), all_fenced).unwrap();
        assert_eq!(
            (choice.leader, choice.loss),
            (NodeId(1), ElectionLoss::After { term: 4, end: 30, committed: 30 })
        );
        assert!(choose(&state(0), &with(2), all_fenced).is_err());
    }

    #[test]
    fn a_partition_starts_empty_only_if_every_replica_is_known_to_be_empty() {
        let empty = || Some(ReplicaReport::default());
        let mut reports = answers(&[(1, empty()), (2, empty()), (3, None)]);
        assert!(choose(&state(0), &reports, all_fenced).unwrap_err().contains("never had the log"));
        reports.0.get_mut(&NodeId(3)).unwrap().is_lost = true;
        assert!(
            choose(&state(0), &reports, all_fenced)
                .unwrap()
                .message
                .starts_with("all records are LOST")
        );
    }

    /// An earlier release left partitions like this when a move was cancelled.
    #[test]
    fn voters_that_are_no_longer_assigned_are_lost() {
        let joint = vec![vec![0, 1, 2], vec![0, 3, 4]];
        let stuck = has(4, 9, 30, 30).map(|has| ReplicaReport {
            voters: vec![1, 2, 3, 4, 5],
            joint,
            ..has
        });
        let reports = answers(&[(1, stuck), (2, has(4, 8, 30, 30)), (3, has(4, 8, 30, 30))]);
        assert_eq!(choose(&state(0), &reports, all_fenced).unwrap().leader, NodeId(1));
    }

    #[test]
    fn the_rest_of_a_truncated_log_is_preferred_to_an_older_log() {
        let mut one = has(5, 70, 400, 390);
        one.as_mut().unwrap().is_complete = false;
        let choice = choose(&state(0), &answers(&[(1, one.clone())]), all_fenced).unwrap();
        assert!(choice.message.contains("it was damaged before"), "{}", choice.message);
        let both = answers(&[(1, one), (2, has(4, 9, 30, 30))]);
        assert_eq!(choose(&state(0), &both, all_fenced).unwrap().leader, NodeId(1));
    }

    #[test]
    fn no_leader_is_chosen_while_a_clean_election_is_possible() {
        let rejection = |answers: &Reports, state: &PartitionImage, heard: fn(&NodeId) -> bool| {
            choose(state, answers, heard).unwrap_err()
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
