//! Unclean leader election: restarts a partition that lost its majority from the best remaining replica.
//!
//! Queries the replicas and the backup, and has the controller record the choice. It runs only on request
//! (`unclean.leader.election.enable` has no effect) and changes no log: `raft::reidentify` does that once the
//! metadata has the new formation.

mod backups;
mod choice;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_balancer::Voter;
use ottla_config::topic::uses_tiered_storage;
use ottla_coordinator::metadata::{Election, ElectionLoss, MetadataImage, PartitionImage};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::NodeId;
use ottla_quorum::QuorumRule;
use ottla_storage::BackupEnd;
use tokio::sync::{Semaphore, SemaphorePermit};

use self::backups::BackupLookups;
pub use self::backups::CompactedBackups;
pub use self::choice::continuation_message;
use self::choice::{Choice, choose_with_backup, is_outdated};
use crate::command::{CommandResponse, ControllerCommand};
use crate::controller_client::ControllerClient;
use crate::leaders::Leaders;
pub use crate::replica_reports::PartitionRef;
use crate::replica_reports::{self, Reports, group_of, state_of};
use crate::{Cluster, voters};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for the new leader's claim.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout for an ordinary election with the witness.
const WITNESS_TIMEOUT: Duration = Duration::from_secs(5);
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
    backups: Option<&dyn CompactedBackups>,
    partitions: &[PartitionRef],
) -> BTreeMap<PartitionRef, ElectionOutcome> {
    if partitions.is_empty() {
        return BTreeMap::new();
    }
    let controllers = QuorumRule::majority_of(cluster.metadata.membership().voter_ids().count());
    let has_controller = voters::unavailable_count(cluster) <= controllers.tolerated_failures();
    let image = &leaders.image();
    // Brokers without a replica may have seen a later leader epoch than those with one.
    let alive =
        image.brokers().filter(|broker| !broker.fenced).map(|broker| broker.registration.id);
    let mut reports = replica_reports::query(cluster, image, partitions, alive.collect()).await;
    replica_reports::add_witnesses(client, &mut reports).await;
    let (permits, backups) =
        (&Semaphore::new(COMMANDS_IN_FLIGHT_MAX), &BackupLookups::new(backups));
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
        if is_elected_with_witness(cluster, key, state, &reports).await {
            let text = "nothing is lost: the witness has helped to elect a current replica";
            return (ErrorCode::None, text.to_owned());
        }
        let backup = backups.end_of(group_of(key)).await;
        let Ok(permit) = permits.acquire().await else {
            let text = "not attempted, because the controller does not respond; retry";
            return (ErrorCode::RequestTimedOut, text.to_owned());
        };
        match decide(cluster, leaders, key, state, &reports, backup) {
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

/// Whether the partition has a leader that a quorum of its voters can follow, and that takes writes.
fn has_working_leader(
    leaders: &Leaders,
    key: PartitionRef,
    state: &PartitionImage,
    reports: &Reports,
) -> bool {
    let id = group_of(key);
    let has_no_group = state.replicas.len() == 1 && reports.best(state).is_none();
    leaders.view(id.topic, id.partition, state).leader.is_some()
        && reports.missing_up_to(state).is_none()
        && (has_no_group || reports.quorum(state).can_have_leader(true))
}

/// Waits for an ordinary election that the witness allows. Kafka would need the unclean one for a replica
/// that has left the ISR, even if it lacks nothing, so its users expect this request to succeed.
async fn is_elected_with_witness(
    cluster: &Cluster,
    key: PartitionRef,
    state: &PartitionImage,
    reports: &Reports,
) -> bool {
    let quorum = reports.quorum(state);
    quorum.has_usable_witness()
        && quorum.has_quorum(Voter::can_vote)
        && cluster.peers.leaderships().leader(&group_of(key)).is_none()
        && tokio::time::timeout(WITNESS_TIMEOUT, await_leader(cluster, key, -1)).await.is_ok()
}

/// Chooses the leader, unless a broker or a leader has returned since the reports were made.
fn decide(
    cluster: &Cluster,
    leaders: &Leaders,
    key: PartitionRef,
    state: &PartitionImage,
    reports: &Reports,
    backup: Result<Option<BackupEnd>, String>,
) -> Result<Choice, ElectionOutcome> {
    let id = group_of(key);
    let is_unfenced =
        |node: &NodeId| leaders.image().broker(*node).is_some_and(|broker| !broker.fenced);
    let mut choice = choose_with_backup(state, reports, is_unfenced, backup)
        .map_err(|rejection| (ErrorCode::EligibleLeadersNotAvailable, rejection))?;
    if let Some(message) = refill_message(&leaders.image(), key, &choice) {
        choice.message = message;
    }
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
        && !choice.uses_backup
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

/// Describes the election of an empty replica of a tiered topic, which then reads the store.
fn refill_message(image: &MetadataImage, key: PartitionRef, choice: &Choice) -> Option<String> {
    let topic = image.topic_name(group_of(key).topic)?;
    let configs = image.topic_configs(topic)?;
    let is_emptied = choice.log_end == 0 && choice.loss != ElectionLoss::Nothing;
    (is_emptied && uses_tiered_storage(configs)).then(|| {
        format!(
            "no replica has a record, so broker {} continues after the records that it finds in \
             tiered storage. Any that were not uploaded are LOST",
            choice.leader
        )
    })
}

/// Describes what [`elect`] would do now with each of these partitions that needs an election. It changes
/// nothing.
pub async fn preview(
    cluster: &Cluster,
    leaders: &Leaders,
    backups: Option<&dyn CompactedBackups>,
    partitions: &[PartitionRef],
) -> BTreeMap<PartitionRef, String> {
    let image: &MetadataImage = &leaders.image();
    let is_unfenced = |node: &NodeId| image.broker(*node).is_some_and(|broker| !broker.fenced);
    let mut reports = replica_reports::query(cluster, image, partitions, BTreeSet::new()).await;
    replica_reports::add_witnesses_from(image, &mut reports);
    let backups = &BackupLookups::new(backups);
    let previews = reports.into_iter().map(|(key, reports)| async move {
        let state = state_of(image, key)
            .filter(|state| !has_working_leader(leaders, key, state, &reports))?;
        let backup = backups.end_of(group_of(key)).await;
        let text = match choose_with_backup(state, &reports, is_unfenced, backup) {
            Ok(choice) if let Some(message) = refill_message(image, key, &choice) => message,
            Ok(Choice { leader, log_end, loss, uses_backup, transactions, .. }) => {
                let (source, lost) = match loss {
                    ElectionLoss::Nothing => ("", "nothing"),
                    _ if uses_backup => {
                        (", from the backup", "any later records and transactions open there")
                    }
                    ElectionLoss::After { .. } => ("", "any later records"),
                };
                format!(
                    "broker {leader} would lead with the records before offset {log_end}{source}; \
                     {lost} would be lost{transactions}"
                )
            }
            Err(rejection) => format!("the election would be refused: {rejection}"),
        };
        Some((key, text))
    });
    join_all(previews).await.into_iter().flatten().collect()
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
