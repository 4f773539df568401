//! `ottla partition rebalance` on a cluster with a balancer: shows or starts its plan, with the reasons.
//!
//! `--apply` undoes `broker drain` on every cluster, so here it ends the maintenance of running brokers.

use std::collections::BTreeSet;

use ottla_balancer::admin::{Rebalance, Request, Response};
use ottla_balancer::{
    Action, Blocker, BlockerKind, Liveness, Mode, Plan, Report as ClusterReport, Step,
};
use ottla_client::{Client, replicas};
use serde_json::{Value, json};

use super::plan::Reassignment;
use super::{PLAN_COLUMNS, RebalanceArgs, join_ids, propagation};
use crate::balancer::{self, Poller};
use crate::context::{Context, Wait};
use crate::failure::Failure;
use crate::output::{CellKind, Column, Format, Report};
use crate::units;

const COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::text("FROM", "from"),
    Column::text("TO", "to"),
    Column::new("COPIES", "bytes", CellKind::Bytes),
    Column::text("REASON", "reason"),
];

/// Returns `None` if the cluster cannot plan.
pub(super) async fn run(
    context: &Context,
    client: &Client,
    args: &RebalanceArgs,
) -> Result<Option<Report>, Failure> {
    if args.apply {
        balancer::require_alter(client).await?;
    }
    let Some(cluster) = balancer::report_for_planning(client).await? else { return Ok(None) };
    require_known(&cluster, &args.exclude_broker)?;
    let drained = balancer::in_maintenance(&cluster);
    let mut scope = Rebalance {
        include_pinned: !args.skip_pinned,
        max_moves: args.max_moves,
        ..Rebalance::default()
    };
    let mut notes = Vec::new();
    for broker in &cluster.brokers {
        if args.exclude_broker.contains(&broker.id) {
            scope.exclude_brokers.push(broker.id);
        } else if drained.contains(&broker.id) && broker.liveness == Liveness::Up {
            scope.resumed_brokers.push(broker.id);
            notes.push(format!("--apply ends the maintenance of broker {}", broker.id));
            if args.apply {
                balancer::send(client, &Request::Resume { broker: broker.id }).await?;
            }
        }
    }
    if refills_excluded(&cluster, &scope) {
        notes.push("warning: balancing refills excluded brokers; see `ottla broker remove`".into());
    }
    let wait = context.wait(args.wait);
    let planned = if args.apply {
        apply(client, scope, wait).await?
    } else {
        request_plan(client, Request::Preview(scope)).await?
    };
    let Some((plan, hidden)) = planned else { return Ok(None) };
    // Scripts read TSV by position, so it has the same columns on every cluster.
    let columns = if context.format == Format::Tsv { PLAN_COLUMNS } else { COLUMNS };
    let items = plan.steps.iter().filter_map(item).collect();
    let mut report = Report { notes, ..Report::table("partition rebalance", columns, items) };
    report.notes.extend(plan.blockers.iter().map(balancer::blocker_line));
    if hidden > 0 {
        let count = units::count(hidden, "partition");
        report = report.note(format!("the plan has {count} of topics that you may not describe"));
    }
    if plan.steps.is_empty() && hidden == 0 {
        if plan.blockers.is_empty() && cluster.moves_total == 0 && args.max_moves != Some(0) {
            let note = "replicas and preferred leaders are already balanced; nothing to do";
            return Ok(Some(report.note(note)));
        }
        report = report.note("no further move can start now; see `ottla cluster health`");
    } else if !args.apply {
        report.dry_run = true;
        report = report.note("add --apply to execute this plan");
    } else if cluster.mode != Mode::On {
        report = report.note("after the moves, `ottla partition elect` elects the new leaders");
    }
    report.errors.extend(wait_for_moves(client, wait, &plan).await.err());
    if args.apply && has_deferred_moves(&plan) {
        let failure = Failure::item("rebalance", "INCOMPLETE", "some moves have not started");
        report.errors.push(failure.fix(if args.wait {
            "repeat the command when they can start; see `ottla cluster health`"
        } else {
            "with --wait, they start as the others finish"
        }));
    }
    Ok(Some(report))
}

/// With a mistyped id, the plan would fill the broker that was to be emptied.
fn require_known(cluster: &ClusterReport, excluded: &[i32]) -> Result<(), Failure> {
    let is_known = |id: &&i32| cluster.brokers.iter().any(|broker| broker.id == **id);
    excluded.iter().find(|id| !is_known(id)).map_or(Ok(()), |id| {
        let failure = Failure::usage(format!("--exclude-broker {id}: there is no such broker"));
        Err(failure.fix("`ottla broker list` shows the brokers"))
    })
}

/// Returns the plan and the number of its hidden steps.
async fn request_plan(client: &Client, request: Request) -> Result<Option<(Plan, usize)>, Failure> {
    match balancer::send(client, &request).await? {
        Some(Response::Plan { plan, hidden }) => Ok(Some((plan, hidden))),
        Some(_) => Err(balancer::bad_response()),
        None => Ok(None),
    }
}

/// Only a finalized cluster of this release remembers that a whole rebalance has emptied a broker.
fn refills_excluded(cluster: &ottla_balancer::Report, scope: &Rebalance) -> bool {
    let is_current = |version: &str| version == env!("CARGO_PKG_VERSION");
    let remembers = cluster.rollback_release.is_none()
        && scope.max_moves.is_none()
        && cluster.brokers.iter().all(|broker| broker.version.as_deref().is_none_or(is_current));
    cluster.mode == Mode::On && !scope.exclude_brokers.is_empty() && !remembers
}

fn has_deferred_moves(plan: &Plan) -> bool {
    plan.blockers.iter().any(|blocker| blocker.kind == BlockerKind::Queued)
}

/// A blocked planner omits the moves that an earlier round deferred, so they are marked as deferred again.
/// `first` are the blockers of the first round.
fn keep_deferred_moves(plan: &mut Plan, first: &[Blocker]) {
    let interrupts = |blocker: &Blocker| match blocker.kind {
        BlockerKind::PartialRacks | BlockerKind::NearDiskLimit => false,
        // Moves that were impossible from the start were never part of the plan.
        BlockerKind::TooFewBrokers | BlockerKind::TooFewRacks | BlockerKind::NoRoom => {
            !first.iter().any(|one| (one.kind, one.broker) == (blocker.kind, blocker.broker))
        }
        _ => true,
    };
    if !has_deferred_moves(plan) && plan.blockers.iter().any(interrupts) {
        let message = "the remaining moves cannot start now".to_owned();
        plan.blockers.push(Blocker { kind: BlockerKind::Queued, message, ..Blocker::default() });
    }
}

/// The cluster starts only the moves that fit at once. With `--wait`, the others follow in further rounds.
async fn apply(
    client: &Client,
    mut scope: Rebalance,
    wait: Wait,
) -> Result<Option<(Plan, usize)>, Failure> {
    let (mut all, mut all_hidden, mut is_first) = (Plan::default(), 0, true);
    let mut first_blockers = Vec::new();
    loop {
        let Some((plan, hidden)) = request_plan(client, Request::Apply(scope.clone())).await?
        else {
            return Ok(None);
        };
        let started = plan.steps.len() + hidden;
        all.steps.extend(plan.steps);
        (all.blockers, all_hidden) = (plan.blockers, all_hidden + hidden);
        scope.max_moves = scope.max_moves.map(|most| most.saturating_sub(started));
        if is_first {
            first_blockers.clone_from(&all.blockers);
        } else if scope.max_moves != Some(0) {
            keep_deferred_moves(&mut all, &first_blockers);
        }
        // The first round may start nothing because an earlier command's moves are running.
        let can_continue = matches!(wait, Wait::Until(_)) && (started > 0 || is_first);
        if !can_continue || !has_deferred_moves(&all) {
            return Ok(Some((all, all_hidden)));
        }
        wait_for_moves(client, wait, &all).await?;
        is_first = false;
    }
}

fn item(step: &Step) -> Option<Value> {
    let Reassignment { partition: (topic, partition), from, to } = Reassignment::from_step(step)?;
    let size = if let Action::Move { bytes, .. } = step.action { bytes } else { 0 };
    let added = to.iter().filter(|id| !from.contains(id)).count() as u64;
    Some(json!({
        "topic": topic,
        "partition": partition,
        "from": join_ids(&from),
        "to": join_ids(&to),
        "bytes": size.saturating_mul(added),
        "reason": step.reason.to_string(),
    }))
}

/// Waits for the balancer's moves, but not for manual reassignments, which may never end. They may be more
/// than the plan has: a request that was repeated after a failover finds its moves already running.
async fn wait_for_moves(client: &Client, wait: Wait, plan: &Plan) -> Result<(), Failure> {
    let Some(mut poller) = Poller::new(wait) else { return Ok(()) };
    let steps: Vec<_> = plan.steps.iter().filter_map(Reassignment::from_step).collect();
    let planned: BTreeSet<_> = steps.iter().map(|step| step.partition.clone()).collect();
    loop {
        let cluster = balancer::progress(client).await?;
        if cluster.moves.iter().all(|one| one.kind.is_none()) {
            // The report lists only the first moves.
            let ongoing = replicas::list_reassignments(client).await?;
            if !ongoing.iter().any(|one| planned.contains(&one.partition)) {
                propagation::wait_for_isr(client, &steps, wait).await;
                return Ok(());
            }
        }
        let mut lines = vec!["replicas are still moving".to_owned()];
        lines.extend(balancer::progress_lines(&cluster));
        poller.pause(&lines).await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocked_later_round_leaves_the_rebalance_incomplete() {
        let blocker = |kind| Blocker { kind, ..Blocker::default() };
        for (kind, expected) in [
            (BlockerKind::BrokerAway, true),
            (BlockerKind::Outage, true),
            (BlockerKind::NoRoom, true),
            (BlockerKind::TooFewRacks, false),
            (BlockerKind::NearDiskLimit, false),
        ] {
            let mut plan = Plan { blockers: vec![blocker(kind)], ..Plan::default() };
            keep_deferred_moves(&mut plan, &[blocker(BlockerKind::TooFewRacks)]);
            assert_eq!(has_deferred_moves(&plan), expected, "{kind:?}");
        }
    }
}
