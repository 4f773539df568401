//! `ottla cluster quorum`: shows the status of the metadata quorum, and adds or removes voters.
//!
//! Changes have safety checks, and one that could lose the majority requires confirmation.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use kafka_protocol::messages::describe_quorum_response::ReplicaState;
use ottla_balancer::{BrokerState, Mode};
use ottla_client::Client;
use ottla_client::error::ClientError;
use ottla_client::quorum::{self, Quorum, ReplicaStatus};
use ottla_client::replicas::{self, Voter};
use ottla_protocol::model::{Uuid, kafka_uuid_text};
use serde_json::json;

use crate::balancer;
use crate::context::{ConfirmArgs, Confirmation, Context};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Column, Report};

#[derive(Args, Debug)]
pub(crate) struct QuorumArgs {
    #[command(subcommand)]
    change: Option<QuorumChange>,
}

#[derive(Subcommand, Debug)]
enum QuorumChange {
    /// Promote an observer to a metadata voter
    Add(AddArgs),
    /// Remove a metadata voter, such as one whose disk is lost
    Remove(RemoveArgs),
}

#[derive(Args, Debug)]
struct AddArgs {
    /// The node id
    node: i32,
    /// The node's controller listener, NAME://HOST:PORT; by default the one that it registered
    #[arg(long)]
    listener: Option<String>,
}

#[derive(Args, Debug)]
struct RemoveArgs {
    /// The node id
    node: i32,
    #[command(flatten)]
    danger: ConfirmArgs,
}

pub(super) const COLUMNS: &[Column] = &[
    Column::number("NODE", "node"),
    Column::text("ROLE", "role"),
    Column::number("LOG-END", "log_end"),
    Column::number("LAG", "lag"),
    Column::number("CAUGHT-UP-MS", "caught_up_ms"),
    Column::text("DIRECTORY", "directory"),
    Column::text("STATE", "state"),
];

impl QuorumArgs {
    pub(super) const fn name(&self) -> &'static str {
        match self.change {
            None => "cluster quorum",
            Some(QuorumChange::Add(_)) => "cluster quorum add",
            Some(QuorumChange::Remove(_)) => "cluster quorum remove",
        }
    }

    pub(super) async fn run(&self, context: &Context) -> Result<Report, Failure> {
        let client = context.client().await?;
        let quorum = quorum::describe(&client).await?;
        match (&self.change, quorum.no_majority_error()) {
            (None, lost) => Ok(status_report(&quorum, lost, self.name())),
            (Some(_), Some(lost)) => Err(lost.into()),
            (Some(QuorumChange::Add(args)), _) => add(&client, &quorum, args).await,
            (Some(QuorumChange::Remove(args)), _) => remove(context, &client, &quorum, args).await,
        }
    }
}

/// The text of the STATE column.
const fn status_label(status: ReplicaStatus) -> &'static str {
    match status {
        ReplicaStatus::InSync => "ok",
        ReplicaStatus::Lagging => "behind",
        ReplicaStatus::Unresponsive => "silent",
    }
}

fn status_report(quorum: &Quorum, lost: Option<ClientError>, command: &'static str) -> Report {
    let partition = &quorum.partition;
    let leader = partition.leader_id.0;
    let states = || {
        let voters = partition.current_voters.iter().map(|state| (state, true));
        voters.chain(partition.observers.iter().map(|state| (state, false)))
    };
    let newest = states().map(|(state, _)| state.log_end_offset).max().unwrap_or_default();
    let row = |(state, is_voter): (&ReplicaState, bool)| {
        let (at, end) = (state.last_caught_up_timestamp, state.log_end_offset);
        json!({
            "node": state.replica_id.0,
            "role": match (state.replica_id.0 == leader, is_voter) {
                (true, true) => "leader",
                (false, true) => "voter",
                (_, false) => "observer",
            },
            "log_end": (end >= 0).then_some(end),
            "lag": (end >= 0).then(|| newest.saturating_sub(end)),
            "caught_up_ms": (at >= 0).then(|| quorum.now.saturating_sub(at)),
            "directory": kafka_uuid_text(state.replica_directory_id),
            "state": status_label(quorum.status(state)),
        })
    };
    let rows: Vec<_> = states().map(row).collect();
    let voters: Vec<&ReplicaState> = partition.current_voters.iter().collect();
    let healthy = quorum.has_leader() && quorum.has_majority(&voters);
    let mut report = Report::table(command, COLUMNS, rows.clone());
    report.items = vec![json!({
        "leader": leader,
        "epoch": partition.leader_epoch,
        "high_watermark": partition.high_watermark,
        "healthy": healthy,
        "replicas": rows,
    })];
    report.condition_failed = !healthy;
    // The cluster did respond, so this is a failed check and not an unreachable cluster.
    let failure = |lost| Failure { exit: Exit::ConditionNotMet, ..Failure::from(lost) };
    report.with_errors(lost.map(failure).into_iter().collect())
}

/// A report with one row, for the node whose role changes.
fn change_report(command: &'static str, role: &str, state: &ReplicaState) -> Report {
    let directory = kafka_uuid_text(state.replica_directory_id);
    let (node, end) = (state.replica_id.0, state.log_end_offset);
    let row = json!({"node": node, "role": role, "log_end": end, "directory": directory});
    Report::table(command, COLUMNS, vec![row])
}

fn voter(state: &ReplicaState) -> Voter {
    let directory: Uuid = state.replica_directory_id;
    Voter { node: state.replica_id.0, directory }
}

async fn add(client: &Client, quorum: &Quorum, args: &AddArgs) -> Result<Report, Failure> {
    // Scripts run this after starting a node, which the balancer may have made a voter already.
    if let Some(state) = quorum.voter(args.node)
        && quorum.partition.observers.iter().all(|one| one.replica_id.0 != args.node)
        && let Ok(Some(cluster)) = balancer::report(client).await
        && cluster.mode != Mode::Off
    {
        let note = "the node is already a voter; nothing to do";
        return Ok(change_report("cluster quorum add", "voter", state).note(note));
    }
    let partition = &quorum.partition;
    let found = partition.observers.iter().find(|state| state.replica_id.0 == args.node);
    let Some(state) = found else {
        let target = format!("node {}", args.node);
        let failure = match quorum.voter(args.node).is_some() {
            true => Failure::item(target, "DUPLICATE_VOTER", "the node is already a voter")
                .fix("nothing to do"),
            false => Failure::item(
                target,
                "VOTER_NOT_FOUND",
                "the node is not an observer of the metadata log",
            )
            .fix(
                "start the node with the controllers in \
                     controller.quorum.bootstrap.servers, then retry",
            ),
        };
        return Err(failure);
    };
    let listener = args.listener.as_deref().map(parse_listener).transpose()?;
    let view = client.metadata(Some(&[])).await?;
    // Unlike the balancer's report, Metadata lists no dedicated controllers.
    let brokers: BTreeSet<i32> = view.brokers.iter().map(|broker| broker.id).collect();
    let (code, error_message) =
        replicas::add_voter(client, voter(state), view.cluster_id, listener).await?;
    let target = format!("node {}", args.node);
    if !code.is_none() {
        return Err(Failure::rejected(target, code, error_message.as_deref()));
    }
    let note = "the node is now a voter; also add it to controller.quorum.bootstrap.servers on every \
         node";
    let mut report = change_report("cluster quorum add", "voter", state).note(note);
    if let Ok(Some(balancing)) = balancer::report(client).await {
        let voters = partition.current_voters.iter().map(|one| one.replica_id.0);
        let voters: BTreeSet<i32> = voters.chain([args.node]).collect();
        report.notes.extend(balancer_note(balancing.mode, &brokers, &voters));
    }
    Ok(report)
}

/// Warns that the balancer will not keep an even number of voters. It leaves dedicated controllers alone.
fn balancer_note(mode: Mode, brokers: &BTreeSet<i32>, voters: &BTreeSet<i32>) -> Option<String> {
    let is_combined = voters.is_subset(brokers);
    let count = voters.len();
    if mode == Mode::Off || !is_combined || count < 4 || count % 2 == 1 {
        return None;
    }
    // With five brokers, their racks and states decide between three voters and five.
    let change = if count == 4 && brokers.len() > 4 {
        "add a fifth or demote one"
    } else {
        "demote one, possibly this node"
    };
    Some(format!(
        "there are now {count} voters; the balancer keeps an odd number, and will soon {change}. \
         To choose the voters yourself, set ottla.balance=off"
    ))
}

/// Parses `NAME://HOST:PORT`.
fn parse_listener(text: &str) -> Result<(String, String, u16), Failure> {
    let parts = text.split_once("://").and_then(|(name, at)| {
        let (host, port) = at.rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        Some((name.to_owned(), host.to_owned(), port.parse().ok()?))
    });
    parts.ok_or_else(|| Failure::usage(format!("{text}: write a listener as NAME://HOST:PORT")))
}

async fn remove(
    context: &Context,
    client: &Client,
    quorum: &Quorum,
    args: &RemoveArgs,
) -> Result<Report, Failure> {
    let target = format!("node {}", args.node);
    let Some(state) = quorum.voter(args.node) else {
        // Scripts run this after `broker remove`, which may have taken the vote already.
        if let Ok(Some(cluster)) = balancer::report(client).await
            && (cluster.removed_brokers.contains(&args.node)
                || cluster
                    .brokers
                    .iter()
                    .any(|one| one.id == args.node && one.state == BrokerState::Leaving))
        {
            let note = format!("{target} has no vote, and is leaving or removed; nothing to do");
            return Ok(Report::table("cluster quorum remove", COLUMNS, Vec::new()).note(note));
        }
        return Err(Failure::item(target, "VOTER_NOT_FOUND", "the node is not a voter"));
    };
    let voters = quorum.partition.current_voters.iter();
    let remaining: Vec<&ReplicaState> =
        voters.filter(|voter| voter.replica_id.0 != args.node).collect();
    let role = if quorum.partition.leader_id.0 == args.node { "leader" } else { "voter" };
    let plan = || change_report("cluster quorum remove", role, state);
    if !quorum.has_majority(&remaining) {
        let message = format!(
            "no majority of the {} remaining voters is caught up, so metadata changes could not \
             be committed",
            remaining.len()
        );
        let failure = Failure::item(target, "NO_MAJORITY", message);
        let failure = failure.fix("first add a voter, or restart the missing ones");
        return Ok(plan().with_errors(vec![failure]));
    }
    let prompt =
        format!("Remove node {} from the voters, which leaves {}", args.node, remaining.len());
    let undo = format!("with `ottla cluster quorum add {}`", args.node);
    let preview = plan().note(format!("{target} would lose its vote and become an observer"));
    match context.confirm_with_undo(preview, args.danger, &prompt, Some(&undo)) {
        Confirmation::Stop(report) => return Ok(*report),
        Confirmation::Proceed => {}
    }
    let (code, error_message) = replicas::remove_voter(client, voter(state)).await?;
    if code.is_none() {
        let report = change_report("cluster quorum remove", "observer", state);
        return Ok(report.note(format!("node {} is no longer a voter", args.node)));
    }
    Ok(plan().with_errors(vec![Failure::rejected(target, code, error_message.as_deref())]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_demotion_is_announced_only_where_the_balancer_chooses_the_voters() {
        let note = |mode: Mode, brokers: i32, voters: &[i32]| {
            balancer_note(mode, &(1..=brokers).collect(), &voters.iter().copied().collect())
        };
        assert!(note(Mode::On, 4, &[1, 2, 3, 4]).unwrap().contains("soon demote one"));
        assert!(note(Mode::Repair, 7, &[1, 2, 3, 4, 5, 6]).unwrap().contains("soon demote one"));
        assert!(note(Mode::On, 5, &[1, 2, 3, 4]).unwrap().contains("add a fifth"));
        assert_eq!(note(Mode::On, 5, &[1, 2, 3, 4, 5]), None);
        assert_eq!(note(Mode::Off, 4, &[1, 2, 3, 4]), None);
        assert_eq!(note(Mode::On, 4, &[1, 2, 3, 104]), None);
    }

    #[test]
    fn a_listener_is_parsed() {
        let expected = ("C".to_owned(), "::1".to_owned(), 9093);
        assert_eq!(parse_listener("C://[::1]:9093").unwrap(), expected);
        assert!(parse_listener("h:9093").is_err() && parse_listener("C://h:x").is_err());
    }
}
