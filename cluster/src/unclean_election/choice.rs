//! Chooses the leader of an unclean election from the replicas' reports, and describes the loss. Pure code.
//!
//! Nothing is lost if the absent replicas are not a quorum by themselves or with the witness.
//!
//! Invariants: no leader is chosen while enough replicas for a normal election are available and have all
//! uploaded records, or while an unresponsive replica still has a session with the controller. Among the
//! responding replicas, the one with the latest entry wins, unless a damaged one has later records.

use std::collections::BTreeSet;

use ottla_balancer::Voter;
use ottla_coordinator::metadata::{ElectionLoss, PartitionImage};
use ottla_protocol::model::{LeaderEpoch, NodeId, Offset};
use ottla_storage::BackupEnd;

use crate::replica_reports::{NodeReport, ReplicaReport, Reports};

/// Far more than a partition's elections, and far less than the gap of a recovery.
const ELECTION_EPOCH_GAP: i32 = 10_000;

/// The chosen replica, and the known data loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Choice {
    pub(super) leader: NodeId,
    pub(super) log_end: i64,
    /// The latest leader epoch that any node has seen.
    pub(super) epoch: i32,
    pub(super) loss: ElectionLoss,
    /// As `Election::replica`.
    pub(super) replica: Option<u128>,
    pub(super) uses_backup: bool,
    pub(super) message: String,
    /// The end of `message`, which names the open transactions. Empty if there is nothing to say.
    pub(super) transactions: String,
}

impl Choice {
    /// Describes the smaller loss if the backup is ahead of the chosen replica. `loss` stays that of the
    /// replica, because the download may fail.
    fn with_backup(
        self,
        reports: &Reports,
        backup: Result<Option<BackupEnd>, String>,
    ) -> Result<Self, String> {
        let ElectionLoss::After { end, committed, .. } = self.loss else { return Ok(self) };
        let leader = self.leader;
        let epoch =
            reports.nodes.get(&leader).and_then(|report| report.replica.as_ref()?.last_epoch);
        let is_ahead = |backup: &BackupEnd| {
            backup.is_ahead_of(Offset(end), epoch.map(LeaderEpoch), Offset(committed))
        };
        let Some(BackupEnd { offset, .. }) = backup?.filter(is_ahead) else { return Ok(self) };
        let message = format!(
            "any acknowledged records from offset {offset} on are LOST: their number is unknown. \
             Broker {leader} downloads the earlier ones from the backup before it leads, and \
             aborts the transactions that are open there"
        );
        Ok(Self {
            log_end: offset.get(),
            uses_backup: true,
            message,
            transactions: String::new(),
            ..self
        })
    }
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
        state.replicas.iter().copied().partition(|node| reports.nodes.contains_key(node));
    check_no_other_leader(state, reports, is_unfenced)?;
    let current: Vec<(NodeId, &NodeReport)> = reports.current(state).collect();
    if absent.is_empty()
        && let Some(choice) = choose_empty(state, reports, None)
    {
        return Ok(choice);
    }
    let Some((leader, best)) = reports.best(state) else {
        return Err(no_replica_message(&present, &absent));
    };
    if let Some(end) = reports.missing_up_to(state) {
        check_damaged_logs(&current, leader, end)?;
        return Ok(after_uploaded(state, reports, (leader, best), end));
    }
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
    if quorum.has_quorum(Voter::can_vote) {
        let voting = voting.len();
        let witness = if quorum.witness.is_some() { " and the witness" } else { "" };
        return Err(format!(
            "{voting} of its {} voters{witness} are available, which is enough for an ordinary election \
             without data loss. Retry in a moment",
            best.voters.len()
        ));
    }
    check_damaged_logs(&current, leader, best.log_end)?;
    let committed = reports.running(state).map(|(_, replica)| replica.committed).max().unwrap_or(0);
    let (loss, message, transactions) =
        if quorum.has_all_commits() && committed <= best.log_end && !is_outdated(state, best) {
            (ElectionLoss::Nothing, no_loss_message(leader), String::new())
        } else {
            let term = best.last.map_or(0, |(term, _)| term);
            let loss = ElectionLoss::After { term, end: best.log_end, committed: best.committed };
            (loss, loss_message(state, leader, best, committed, &lost), transactions_message(best))
        };
    let (replica, epoch) = (best.keys.as_ref().map(|(own, _)| *own), latest_epoch(state, reports));
    let (log_end, message) = (best.log_end, message + &transactions);
    Ok(Choice { leader, log_end, epoch, loss, replica, uses_backup: false, message, transactions })
}

/// As [`choose`]. With a backup, an empty replica may be elected even while others are down.
pub(super) fn choose_with_backup(
    state: &PartitionImage,
    reports: &Reports,
    is_unfenced: impl Fn(&NodeId) -> bool,
    backup: Result<Option<BackupEnd>, String>,
) -> Result<Choice, String> {
    check_no_other_leader(state, reports, &is_unfenced)?;
    let is_empty = matches!(backup, Ok(None | Some(BackupEnd { offset: Offset::ZERO, .. })));
    let backup_end = backup.as_ref().ok().and_then(|end| Some(end.as_ref()?.offset.get()));
    match choose_empty(state, reports, backup_end).filter(|_| !is_empty) {
        Some(mut choice) => {
            // If no node remembers the leader of the backup's last batch, the leaders after it are unknown.
            let stored = backup.as_ref().ok().and_then(|end| Some((*end)?.epoch?.get()));
            if let Some(stored) = stored.filter(|stored| *stored >= choice.epoch) {
                choice.epoch = stored.saturating_add(ELECTION_EPOCH_GAP);
            }
            choice.with_backup(reports, backup)
        }
        None => choose(state, reports, is_unfenced)?.with_backup(reports, backup),
    }
}

/// Restarts a group that has stopped because tiered storage has records up to `end`, which its log lacks.
fn after_uploaded(
    state: &PartitionImage,
    reports: &Reports,
    (leader, best): (NodeId, &ReplicaReport),
    end: i64,
) -> Choice {
    let term = best.last.map_or(0, |(term, _)| term);
    Choice {
        leader,
        log_end: end,
        epoch: latest_epoch(state, reports),
        loss: ElectionLoss::After { term, end: best.log_end, committed: best.committed },
        replica: best.keys.as_ref().map(|(own, _)| *own),
        uses_backup: true,
        transactions: String::new(),
        message: continuation_message(leader, end),
    }
}

/// Describes an election after which a partition continues at `end`, the end of its uploaded records.
#[must_use]
pub fn continuation_message(leader: NodeId, end: i64) -> String {
    format!(
        "broker {leader} continues after the records in tiered storage, and aborts the \
         transactions that are open there. Any acknowledged records from offset {end} on are \
         LOST: their number is unknown"
    )
}

/// The first empty replica, if each one that responds is empty, or is damaged and ends within the backup.
fn choose_empty(
    state: &PartitionImage,
    reports: &Reports,
    backup_end: Option<i64>,
) -> Option<Choice> {
    let is_empty = |report: &NodeReport| {
        report.is_lost || report.replica.as_ref().is_some_and(|replica| replica.last.is_none())
    };
    let is_backed_up = |report: &NodeReport| {
        report.damaged_log_end.is_some_and(|end| Some(end) <= backup_end) && !is_empty(report)
    };
    let mut present = Vec::from_iter(&state.replicas);
    present.retain(|node| reports.nodes.get(node).is_some_and(|report| !is_backed_up(report)));
    let leader = state
        .preferred_leader()
        .filter(|node| present.contains(&node))
        .unwrap_or(**present.first()?);
    (reports.current(state).filter(|(_, report)| is_empty(report)).count() == present.len()).then(
        || Choice {
            leader,
            log_end: 0,
            epoch: epoch_of_lost_logs(state, reports),
            loss: ElectionLoss::After { term: 0, end: 0, committed: 0 },
            replica: Some(0),
            uses_backup: false,
            message: format!("all records are LOST: the partition starts empty on broker {leader}"),
            transactions: String::new(),
        },
    )
}

/// An epoch that the lost logs did not pass. If no node remembers one of their leaders, it leaves a gap:
/// consumers and tables would take new records with the same offsets and epochs for the lost ones.
fn epoch_of_lost_logs(state: &PartitionImage, reports: &Reports) -> i32 {
    // An empty replica gets to term 1 by itself.
    let first = state
        .formation
        .as_ref()
        .map_or(0, |formation| formation.epoch.get().max(0))
        .saturating_add(1);
    match latest_epoch(state, reports) {
        known if known > first || state.replication_factor() == 1 => known,
        _ => first.saturating_add(ELECTION_EPOCH_GAP),
    }
}

fn latest_epoch(state: &PartitionImage, reports: &Reports) -> i32 {
    // Without a group, the leader epoch is that of the metadata.
    let known = (state.replication_factor() == 1).then_some(state.leader_epoch.get());
    reports.nodes.values().map(|report| report.epoch).chain(known).max().unwrap_or(0)
}

/// Rejects an election while a replica may lead, or is about to.
fn check_no_other_leader(
    state: &PartitionImage,
    reports: &Reports,
    is_unfenced: impl Fn(&NodeId) -> bool,
) -> Result<(), String> {
    let mut absent = state.replicas.iter().filter(|node| !reports.nodes.contains_key(node));
    if let Some(alive) = absent.find(|node| is_unfenced(node)) {
        return Err(format!(
            "replica {alive} does not respond to this broker, but the controller has not fenced \
             it: it may lead elsewhere. If it has just failed, wait some seconds until it is \
             fenced (broker.session.timeout.ms) and retry; otherwise use another broker"
        ));
    }
    match reports.nodes.iter().find(|(_, report)| report.awaits_backup) {
        Some((node, _)) => Err(format!(
            "broker {node} is already elected, and leads once it has read the backup; see \
             `ottla cluster health`"
        )),
        None => Ok(()),
    }
}

/// Whether a replica knows voters that are no longer assigned: it has missed a change, it is an old copy, or
/// an earlier release has deleted them.
pub(super) fn is_outdated(state: &PartitionImage, replica: &ReplicaReport) -> bool {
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
            && reports.nodes.contains_key(node)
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

/// Names the transactions that the elected replica aborts.
fn transactions_message(best: &ReplicaReport) -> String {
    const SHOWN_MAX: usize = 20;
    let Some(open) = &best.open_transactions else {
        return ". Transactions that are open there may have lost their outcome, and are not \
            aborted: check `ottla txn hanging` before their producers continue"
            .to_owned();
    };
    if open.is_empty() {
        return String::new();
    }
    let name = |(id, first): &(i64, i64)| format!("producer {id} from offset {first}");
    let mut names = open.iter().take(SHOWN_MAX).map(name).collect::<Vec<_>>().join(", ");
    if let Some(earliest) = open.iter().skip(SHOWN_MAX).map(|(_, first)| first).min() {
        names += &format!(" and {} more from offset {earliest}", open.len() - SHOWN_MAX);
    }
    format!(". The election ABORTS the open transactions, even if they were committed: {names}")
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::Uuid;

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
            open_transactions: Some(Vec::new()),
            ..ReplicaReport::default()
        })
    }

    fn answers(replicas: &[(i32, Option<ReplicaReport>)]) -> Reports {
        let node_report = |(node, replica): &(i32, Option<ReplicaReport>)| {
            let report =
                NodeReport { epoch: 10 + node, replica: replica.clone(), ..NodeReport::default() };
            (NodeId(*node), report)
        };
        Reports { nodes: replicas.iter().map(node_report).collect(), witness: None }
    }

    fn all_fenced(_: &NodeId) -> bool {
        false
    }

    #[test]
    fn a_stale_replica_continues_after_the_uploads_that_only_a_damaged_one_knows() {
        let damaged = has(1, 5, 11, 11).map(|one| ReplicaReport {
            missing_up_to: Some(33),
            is_complete: false,
            ..one
        });
        let end = |stale_end| {
            let reports = answers(&[(1, damaged.clone()), (2, has(1, 6, stale_end, 11))]);
            choose(&state(0), &reports, all_fenced).map(|choice| (choice.leader.0, choice.log_end))
        };
        assert_eq!([12, 40].map(end), [Ok((2, 33)), Ok((2, 40))]);
    }

    #[test]
    fn a_backup_counts_only_if_it_is_ahead_of_the_chosen_replica() {
        let replica = has(5, 90, 500, 480).map(|one| ReplicaReport { last_epoch: Some(4), ..one });
        let reports = answers(&[(1, replica)]);
        let choice = choose(&state(0), &reports, all_fenced).unwrap();
        for (epoch, offset, end) in [
            (4, 501, 501),
            (4, 499, 500),
            // The replica's last records were never committed.
            (5, 480, 480),
            // These are from before an earlier loss.
            (5, 479, 500),
            (3, 900, 500),
        ] {
            let backup = BackupEnd { offset: Offset(offset), epoch: Some(LeaderEpoch(epoch)) };
            let Choice { message, .. } =
                choice.clone().with_backup(&reports, Ok(Some(backup))).unwrap();
            assert!(message.contains(&format!("from offset {end} on")), "{backup:?}: {message}");
        }
        let lossless = Choice { loss: ElectionLoss::Nothing, ..choice.clone() };
        assert!(lossless.with_backup(&reports, Err(String::new())).is_ok());
        assert!(choice.with_backup(&reports, Err(String::new())).is_err());
    }

    #[test]
    fn an_empty_replica_skips_the_epochs_after_the_backups_last_batch() {
        let reports = answers(&[(3, Some(ReplicaReport::default()))]);
        let backup = BackupEnd { offset: Offset(7), epoch: Some(LeaderEpoch(100_003)) };
        let choice = choose_with_backup(&state(0), &reports, all_fenced, Ok(Some(backup)));
        assert_eq!(choice.unwrap().epoch, 110_003);
    }

    #[test]
    fn an_empty_replica_is_elected_while_others_are_down_only_to_download_a_backup() {
        let empty = || Some(ReplicaReport::default());
        let backup = BackupEnd { offset: Offset(7), epoch: Some(LeaderEpoch(1)) };
        let leader = |replicas: &[_], backup, is_unfenced| {
            let choice =
                choose_with_backup(&state(0), &answers(replicas), |_| is_unfenced, Ok(backup));
            choice.ok().map(|choice| (choice.leader.0, choice.log_end))
        };
        assert_eq!(leader(&[(3, empty())], Some(backup), false), Some((3, 7)));
        assert_eq!(leader(&[(3, empty())], None, false), None);
        assert_eq!(leader(&[(3, empty())], Some(backup), true), None);
        // The replica that does not run may have more than the backup.
        assert_eq!(leader(&[(2, None), (3, empty())], Some(backup), false), None);
    }

    #[test]
    fn the_latest_entry_counts_and_the_loss_is_named() {
        let two = answers(&[(1, has(4, 90, 500, 480)), (2, has(5, 70, 400, 390))]);
        let mut five = state(0);
        five.replicas = [1, 2, 3, 4, 5].map(NodeId).into();
        let mut reports = two;
        for has in reports.nodes.values_mut().filter_map(|node| node.replica.as_mut()) {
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

    #[test]
    fn open_transactions_are_named_unless_nothing_is_lost() {
        let message = |open_transactions, voters: &[i32]| {
            let voters = voters.to_vec();
            let replica =
                has(4, 9, 30, 30).map(|one| ReplicaReport { open_transactions, voters, ..one });
            choose(&state(0), &answers(&[(1, replica)]), all_fenced).unwrap().message
        };
        let many = Some((0..22).map(|id| (id, 29 - id)).collect::<Vec<_>>());
        let named = message(many.clone(), &[1, 2, 3]);
        assert!(named.contains("committed: producer 0 from offset 29, producer 1 "), "{named}");
        assert!(named.ends_with("from offset 10 and 2 more from offset 8"), "{named}");
        assert_eq!(message(many, &[1, 2]), no_loss_message(NodeId(1)));
        assert!(!message(Some(Vec::new()), &[1, 2, 3]).contains("ransactions"));
        assert!(message(None, &[1, 2, 3]).contains("are not aborted"));
    }

    /// Otherwise brokers and clients that know a later epoch would ignore the new leader.
    #[test]
    fn the_epoch_is_the_latest_that_any_node_has_seen() {
        let present = answers(&[(1, has(4, 90, 500, 480)), (4, None)]);
        let choice = choose(&state(0), &present, all_fenced).unwrap();
        assert_eq!((choice.leader, choice.epoch), (NodeId(1), 14), "node 4 only knows the epoch");
    }

    #[test]
    fn an_empty_start_skips_the_epochs_that_nobody_remembers() {
        let mut reports = answers(&[(1, None), (2, None)]);
        assert_eq!(epoch_of_lost_logs(&state(0), &reports), 12);
        reports.nodes.values_mut().for_each(|report| report.epoch = 1);
        assert_eq!(epoch_of_lost_logs(&state(0), &reports), 10_001);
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
        reports.nodes.get_mut(&NodeId(3)).unwrap().is_lost = true;
        assert!(
            choose(&state(0), &reports, all_fenced)
                .unwrap()
                .message
                .starts_with("all records are LOST")
        );
    }

    #[test]
    fn a_damaged_replica_does_not_keep_out_a_backup_that_has_all_its_records() {
        let mut reports = answers(&[(1, None), (2, Some(ReplicaReport::default()))]);
        reports.nodes.get_mut(&NodeId(1)).unwrap().damaged_log_end = Some(174);
        let with_backup = |end| {
            let backup = Some(BackupEnd { offset: Offset(end), epoch: None });
            choose_with_backup(&state(0), &reports, all_fenced, Ok(backup))
        };
        let choice = with_backup(174).unwrap();
        assert_eq!((choice.leader, choice.log_end, choice.uses_backup), (NodeId(2), 174, true));
        assert!(with_backup(173).is_err());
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
