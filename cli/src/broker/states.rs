//! `ottla broker maintain`, `drain`, `resume` and `remove`: sets a broker's state and waits for its effect.
//!
//! The state is in the metadata, so the work continues if the command ends. Clusters without broker states
//! are served by `client_side`, and so is a plain drain with balancing off.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ottla_balancer::admin::{Request, Response};
use ottla_balancer::{BrokerReport, BrokerState, Liveness, Mode};
use ottla_client::Client;
use ottla_client::metadata::PartitionView;
use ottla_protocol::error_code::ErrorCode;
use serde_json::json;

use super::{DrainArgs, RemoveArgs, client_side, may_stop, moves_report, no_such_broker};
use crate::balancer::{self, Poller};
use crate::context::{Confirmation, Context, DryRun, Wait};
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::partition::plan::Reassignment;
use crate::units;

pub(super) const STATE_COLUMNS: &[Column] =
    &[Column::number("BROKER", "broker"), Column::text("STATE", "state")];

/// During a failover a report may predate the command, so one with another state proves no cancellation.
const MAX_STALE_REPORTS: u32 = 8;
/// How long a removal without `--wait` waits for an empty, stopped broker to be unregistered.
const UNREGISTER_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns whether the cluster knows the request.
async fn set_state(client: &Client, id: i32, request: &Request) -> Result<bool, Failure> {
    match balancer::send(client, request).await {
        Err(failure) if failure.code == ErrorCode::BrokerIdNotRegistered.name() => {
            Err(no_such_broker(id))
        }
        result => Ok(result?.is_some()),
    }
}

/// The wanted partitions, with their assignments unchanged.
async fn assignments(
    client: &Client,
    is_wanted: impl Fn(&PartitionView) -> bool,
) -> Result<Vec<Reassignment>, Failure> {
    let mut found = Vec::new();
    for topic in client.metadata(None).await?.topics {
        found.extend(topic.partitions.iter().filter(|one| is_wanted(one)).map(|one| {
            Reassignment {
                partition: (topic.name.clone(), one.index),
                from: one.replicas.clone(),
                to: one.replicas.clone(),
            }
        }));
    }
    Ok(found)
}

async fn drain_without_state(context: &Context, args: &DrainArgs) -> Result<Report, Failure> {
    if args.maintenance {
        return Err(Failure::usage("maintenance needs broker states, which this cluster lacks")
            .fix("upgrade every broker, or use a plain `ottla broker drain`"));
    }
    client_side::drain(context, args).await
}

/// The running brokers in maintenance without which a partition that `id` leads could get no other leader.
/// A script that drains and restarts one broker after another needs them at its last broker.
fn needed_as_leaders(brokers: &[BrokerReport], id: i32, led: &[Reassignment]) -> BTreeSet<i32> {
    let mut needed = BTreeSet::new();
    for partition in led {
        let others = || brokers.iter().filter(|it| it.id != id && partition.from.contains(&it.id));
        if others().all(|it| it.state == BrokerState::Maintenance) {
            needed.extend(others().filter(|it| it.liveness == Liveness::Up).map(|it| it.id));
        }
    }
    needed
}

pub(super) async fn drain(context: &Context, args: &DrainArgs) -> Result<Report, Failure> {
    let (client, id) = (context.client().await?, args.id);
    let cluster = balancer::report_for_planning(&client).await?;
    let Some(cluster) = cluster.filter(|cluster| args.maintenance || cluster.mode != Mode::Off)
    else {
        return drain_without_state(context, args).await;
    };
    if !cluster.brokers.iter().any(|broker| broker.id == id) {
        return Err(no_such_broker(id));
    }
    let led = assignments(&client, |one| one.leader == id && one.replicas.len() > 1).await?;
    // An empty preview only asks whether every node knows broker states.
    let request = if args.dry_run.dry_run {
        Request::PreviewRemoval { brokers: Vec::new() }
    } else {
        Request::Drain { broker: id }
    };
    if !set_state(&client, id, &request).await? {
        return drain_without_state(context, args).await;
    }
    let mut report = moves_report("broker drain", &led);
    let needed = needed_as_leaders(&cluster.brokers, id, &led);
    let stays = |one: &&Reassignment| {
        args.maintenance
            && !needed_as_leaders(&cluster.brokers, id, std::slice::from_ref(one)).is_empty()
    };
    let kept = led.iter().filter(stays).count();
    let count = units::count(led.len() - kept, "partition");
    report.text = Some(format!("broker {id} enters maintenance and stops leading {count}\n"));
    if kept > 0 {
        let kept = units::count(kept, "partition");
        report = report.note(format!("warning: it leads {kept} until you resume another broker"));
    }
    for other in balancer::in_maintenance(&cluster).into_iter().filter(|other| *other != id) {
        let effect = if args.maintenance || !needed.contains(&other) {
            "is in maintenance too, and takes no leadership"
        } else {
            if !args.dry_run.dry_run {
                set_state(&client, other, &Request::Resume { broker: other }).await?;
            }
            "leaves maintenance, because no other broker can take the leadership"
        };
        report = report.note(format!("warning: broker {other} {effect}"));
    }
    if args.dry_run.dry_run {
        return Ok(Report { dry_run: true, ..report });
    }
    Ok(match wait_for(&client, context.wait(args.wait), &[id], BrokerState::Maintenance).await {
        Ok(()) => report.note(format!(
            "check `ottla broker may-stop {id}` before you stop it; `ottla broker resume {id}` \
             ends the maintenance"
        )),
        Err(failure) => report.with_errors(vec![failure]),
    })
}

/// A drain that is the same in every balancing mode, followed by the may-stop check.
pub(super) async fn maintain(
    context: &Context,
    id: i32,
    dry_run: DryRun,
) -> Result<Report, Failure> {
    let wait = context.wait(!dry_run.dry_run);
    let drained = drain(context, &DrainArgs { id, maintenance: true, wait: true, dry_run }).await?;
    let mut report = Report { command: "broker maintain", ..drained };
    if !report.errors.is_empty() {
        return Ok(report);
    }
    let verdict = may_stop::await_verdict(&*context.client().await?, id, wait).await?;
    report.condition_failed = !verdict.may_stop;
    // The drain's other note asks for the check that was just made.
    report.notes.retain(|note| note.starts_with("warning:"));
    Ok(report
        .note(may_stop::lines(&verdict).join("\n  "))
        .note(format!("`ottla broker resume {id}` ends the maintenance")))
}

pub(super) async fn resume(context: &Context, id: i32) -> Result<Report, Failure> {
    let client = context.client().await?;
    let item = json!({ "broker": id, "state": "active" });
    let report = Report::table("broker resume", STATE_COLUMNS, vec![item]);
    if set_state(&client, id, &Request::Resume { broker: id }).await? {
        return Ok(report);
    }
    client.address(id).map_err(|_| no_such_broker(id))?;
    Ok(Report::table("broker resume", STATE_COLUMNS, Vec::new()).note(format!(
        "nothing was changed, because this cluster has no broker states; undo a drain with `ottla \
         partition rebalance --apply` and `ottla partition elect`, and a removal with `ottla \
         config unset --broker {id} cordoned.log.dirs`"
    )))
}

pub(super) async fn remove(context: &Context, args: &RemoveArgs) -> Result<Report, Failure> {
    let (client, ids) = (context.client().await?, &args.ids);
    let plan =
        match balancer::send(&client, &Request::PreviewRemoval { brokers: ids.clone() }).await {
            Ok(Some(Response::Plan { plan, .. })) => plan,
            Ok(Some(_)) => return Err(balancer::bad_response()),
            Ok(None) => return client_side::remove(context, args).await,
            Err(failure) => return Err(explain_rejected_removal(&client, ids, failure).await?),
        };
    if args.danger.dry_run && !args.if_exists {
        require_known(&client, ids).await?;
    }
    let steps: Vec<_> = plan.steps.iter().filter_map(Reassignment::from_step).collect();
    let mut report = moves_report("broker remove", &steps);
    let names: Vec<String> = ids.iter().map(|id| format!("broker {id}")).collect();
    let prompt = format!("Remove {} from the cluster", names.join(", "));
    let resume: Vec<String> = ids.iter().map(|id| format!("`ottla broker resume {id}`")).collect();
    let undo = format!("with {} until the broker is empty and stopped", resume.join(" and "));
    let answer = context.confirm_with_undo(report.clone(), args.danger, &prompt, Some(&undo));
    if let Confirmation::Stop(result) = answer {
        return Ok(*result);
    }
    let request = Request::Remove { brokers: ids.clone(), if_exists: args.if_exists };
    let sent = balancer::send(&client, &request).await;
    let unknown = match sent.map_err(|failure| failure.with_target(names.join(", ")))? {
        Some(Response::Removing { not_registered }) => not_registered,
        Some(_) => return Err(balancer::bad_response()),
        None => return client_side::remove(context, args).await,
    };
    let wait = removal_wait(context, &client, args).await?;
    if let Err(failure) = wait_for(&client, wait, ids, BrokerState::Leaving).await {
        return Ok(report.with_errors(vec![failure]));
    }
    let cluster = balancer::progress(&client).await?;
    for id in ids {
        let outcome = match cluster.brokers.iter().find(|broker| broker.id == *id) {
            _ if unknown.contains(id) && !cluster.removed_brokers.contains(id) => {
                "is not registered"
            }
            None => "was removed from the cluster",
            Some(broker) if !args.wait && pending(broker, BrokerState::Leaving).is_some() => {
                "is leaving; repeat this with --wait to wait until it is empty"
            }
            Some(_) => "has no replicas and no vote; stop it, and the cluster unregisters it",
        };
        report = report.note(format!("broker {id} {outcome}"));
    }
    Ok(report)
}

/// Fails for an id that never joined. The cluster checks that in a removal, but not in its preview.
async fn require_known(client: &Client, ids: &[i32]) -> Result<(), Failure> {
    let Some(cluster) = balancer::report_for_planning(client).await? else { return Ok(()) };
    for id in ids {
        let is_registered = cluster.brokers.iter().any(|broker| broker.id == *id);
        if !is_registered && !cluster.removed_brokers.contains(id) {
            let code = ErrorCode::BrokerIdNotRegistered.name().to_owned();
            return Err(Failure { code, ..no_such_broker(*id) });
        }
    }
    Ok(())
}

/// Scripts expect an empty, stopped broker to be unregistered when the command ends, also without `--wait`.
async fn removal_wait(
    context: &Context,
    client: &Client,
    args: &RemoveArgs,
) -> Result<Wait, Failure> {
    if args.wait {
        return Ok(context.wait(args.wait));
    }
    let cluster = balancer::progress(client).await?;
    let mut leaving = cluster.brokers.iter().filter(|broker| args.ids.contains(&broker.id));
    if leaving.any(|broker| broker.replicas > 0 || broker.liveness != Liveness::Down) {
        return Ok(Wait::No);
    }
    Ok(Wait::Until(Some(Instant::now() + context.settings.timeout.unwrap_or(UNREGISTER_TIMEOUT))))
}

/// Gives a refused removal the error codes that it has on every cluster, `NO_COPY` and `NO_ROOM`.
async fn explain_rejected_removal(
    client: &Client,
    ids: &[i32],
    failure: Failure,
) -> Result<Failure, Failure> {
    if failure.code != ErrorCode::InvalidRequest.name() {
        return Ok(failure);
    }
    let view = client.metadata(Some(&[])).await?;
    let moves = ottla_client::replicas::list_reassignments(client).await.unwrap_or_default();
    for id in ids {
        let mut held =
            assignments(client, |one| one.leader < 0 && one.replicas.contains(id)).await?;
        // Without a leader a cancelled move cannot end, and its new replicas have no copy.
        for step in &mut held {
            let moving =
                moves.iter().find(|one| one.partition == step.partition && one.adding.is_empty());
            step.from.retain(|id| moving.is_none_or(|moving| !moving.removing.contains(id)));
        }
        if let Some(lost) = client_side::check_live_replicas(&view, *id, &held) {
            return Ok(lost);
        }
    }
    Ok(Failure { code: "NO_ROOM".to_owned(), ..failure })
}

/// What remains until a broker has reached `state`.
fn pending(broker: &BrokerReport, state: BrokerState) -> Option<String> {
    let remains = if broker.state != state {
        "does not show its new state".to_owned()
    } else if state == BrokerState::Maintenance {
        let leaders = Some(broker.transferable_leaders).filter(|leaders| *leaders > 0)?;
        format!(
            "still leads {}; each needs more than half of its replicas in sync",
            balancer::count(leaders, "partition")
        )
    } else if broker.replicas > 0 {
        format!("still has {}", balancer::count(broker.replicas, "replica"))
    } else if broker.voter {
        "is still a metadata voter".to_owned()
    } else if broker.liveness == Liveness::Down {
        "is stopped, and is unregistered when its session ends".to_owned()
    } else {
        return None;
    };
    Some(format!("broker {} {remains}", broker.id))
}

async fn wait_for(
    client: &Client,
    wait: Wait,
    ids: &[i32],
    state: BrokerState,
) -> Result<(), Failure> {
    let Some(mut poller) = Poller::new(wait) else { return Ok(()) };
    let mut stale_reports = 0;
    loop {
        let cluster = balancer::progress(client).await?;
        let brokers = || cluster.brokers.iter().filter(|broker| ids.contains(&broker.id));
        match brokers().find(|broker| broker.state != state) {
            Some(broker) if stale_reports >= MAX_STALE_REPORTS => {
                let message = "another command has changed its state";
                return Err(Failure::item(format!("broker {}", broker.id), "CANCELLED", message)
                    .fix("see `ottla broker list` before you stop it"));
            }
            Some(_) => stale_reports += 1,
            None => stale_reports = 0,
        }
        let mut lines: Vec<String> =
            brokers().filter_map(|broker| pending(broker, state)).collect();
        if lines.is_empty() {
            return Ok(());
        }
        lines.extend(balancer::progress_lines(&cluster));
        poller.pause(&lines).await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_waits_for_replicas_the_vote_and_unregistration() {
        let empty = || BrokerReport { state: BrokerState::Leaving, ..BrokerReport::default() };
        assert_eq!(pending(&empty(), BrokerState::Leaving), None);
        for broker in [
            BrokerReport { replicas: 1, ..empty() },
            BrokerReport { voter: true, ..empty() },
            BrokerReport { liveness: Liveness::Down, ..empty() },
            BrokerReport { state: BrokerState::Active, ..empty() },
        ] {
            assert!(pending(&broker, BrokerState::Leaving).is_some(), "{broker:?}");
        }
    }
}
