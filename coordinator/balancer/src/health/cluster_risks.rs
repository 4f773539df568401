//! Finds the risks of brokers, metadata voters, the backup and the balancer itself.

use super::context::{Context, ENABLE_BALANCING};
use crate::cluster::{Broker, BrokerState, Liveness, Millis};
use crate::plan::BlockerKind;
use crate::report::{Report, Risk, RiskKind, Severity};
use crate::text;

const LONG_MAINTENANCE_MS: Millis = 3_600_000;

pub(super) fn find(context: &Context<'_>, report: &Report) -> Vec<Risk> {
    let mut risks = Vec::new();
    for row in &report.brokers {
        let Some(broker) = context.broker(row.id) else { continue };
        if row.state != BrokerState::Leaving || row.replicas > 0 || row.voter {
            let checks = [absence, filling_disk, long_maintenance, missing_rack];
            risks.extend(checks.iter().filter_map(|check| check(context, broker)));
        }
    }
    let checks = [few_voters, unavailable_voters, voter_racks, stale_backup, balancing_off];
    risks.extend(checks.iter().filter_map(|check| check(context)));
    if report.moves_stalled > 0 {
        let message = format!("no progress in {}", text::count(report.moves_stalled, "move"));
        let risk = Risk::warning(RiskKind::MoveStalled, "cluster", message);
        let risk = risk
            .advise("fix the cause that each move names, or cancel it")
            .run("ottla partition moves");
        risks.push(Risk { partitions: report.moves_stalled, ..risk });
    }
    let blocked = report.blockers.iter().filter(|one| one.kind.needs_operator());
    for blocker in blocked.filter(|one| one.kind != BlockerKind::PartialRacks) {
        let (message, advice) = blocker.message.rsplit_once("; ").unwrap_or((&blocker.message, ""));
        let risk = Risk::warning(RiskKind::BalancingBlocked, "cluster", message).advise(advice);
        risks.push(Risk { broker: blocker.broker, partitions: blocker.partitions, ..risk });
    }
    risks
}

fn about(broker: &Broker, kind: RiskKind, message: String) -> Risk {
    Risk {
        broker: Some(broker.id),
        ..Risk::warning(kind, &format!("broker {}", broker.id), message)
    }
}

fn absence(context: &Context<'_>, broker: &Broker) -> Option<Risk> {
    let time = text::duration(context.elapsed(broker.changed_at));
    let risk =
        |state| about(broker, RiskKind::BrokerAbsent, format!("{state} for at least {time}"));
    Some(match (broker.liveness, broker.state) {
        (Liveness::Up, _) => return None,
        (Liveness::Down, BrokerState::Active) => Risk { severity: Severity::Error, ..risk("down") }
            .advise("start it, or remove it if it is lost")
            .run(format!("ottla broker remove {} --wait", broker.id)),
        (Liveness::Down, BrokerState::Leaving) => risk("down").advise("wait for its removal"),
        (Liveness::Down, _) => risk("down").advise("start it when its maintenance is done"),
        _ => risk("starting, stopping or cut off from the controller")
            .advise("if this lasts, check its log and the network between them"),
    })
}

fn filling_disk(context: &Context<'_>, broker: &Broker) -> Option<Risk> {
    let limit = context.settings.disk_percent;
    let disk = broker.disk.filter(|disk| disk.used_bytes > disk.bytes_at(limit))?;
    let message =
        format!("its disk is {} % full and has reached the limit of {limit} %", disk.percent());
    let advice = "enlarge the disk, add a broker, or lower the retention of the largest topics";
    Some(
        about(broker, RiskKind::DiskFilling, message)
            .advise(advice)
            .run("ottla topic list --sort size"),
    )
}

fn long_maintenance(context: &Context<'_>, broker: &Broker) -> Option<Risk> {
    let time = context.now.saturating_sub(broker.state_since);
    (broker.is_in_maintenance() && time >= LONG_MAINTENANCE_MS).then(|| {
        let message = format!(
            "in maintenance for {}: balancing waits, and it is not replaced if it fails",
            text::duration(time)
        );
        about(broker, RiskKind::LongMaintenance, message)
            .advise("end the maintenance")
            .run(format!("ottla broker resume {}", broker.id))
    })
}

fn missing_rack(context: &Context<'_>, broker: &Broker) -> Option<Risk> {
    (context.racks > 0 && broker.rack.is_none() && !broker.controller_only).then(|| {
        about(broker, RiskKind::MissingRack, "it has no rack, but other brokers do".to_owned())
            .advise("set broker.rack and restart it")
    })
}

fn few_voters(context: &Context<'_>) -> Option<Risk> {
    let cluster = context.cluster;
    if !(1..3).contains(&cluster.voters.len()) {
        return None;
    }
    let message = format!(
        "the metadata has only {}: without node {} the cluster has no controller",
        text::count(cluster.voters.len() as u64, "voter"),
        text::join(&cluster.voters, " or node ")
    );
    let risk = Risk::warning(RiskKind::FewVoters, "controller", message);
    let others = cluster
        .brokers
        .iter()
        .filter(|one| one.is_active_and_up() && !cluster.voters.contains(&one.id));
    Some(match others.min_by_key(|one| one.never_voter).filter(|_| cluster.brokers.len() > 2) {
        Some(next) => risk
            .advise("add voters until there are three")
            .run(format!("ottla cluster quorum add {}", next.id)),
        None if cluster.brokers.len() == 1 => {
            Risk { severity: Severity::Info, ..risk }.advise("run three brokers")
        }
        None => risk.advise("run three brokers"),
    })
}

fn unavailable_voters(context: &Context<'_>) -> Option<Risk> {
    let mut voters = context.cluster.voters.clone();
    voters.retain(|id| !context.broker(*id).is_some_and(Broker::has_current_metadata));
    (!voters.is_empty()).then(|| {
        let message =
            format!("metadata voters that are down or behind: {}", text::join(&voters, ", "));
        Risk::warning(RiskKind::VoterUnavailable, "controller", message)
            .advise("start them, and stop no other voter until they have caught up")
            .run("ottla cluster quorum")
    })
}

fn voter_racks(context: &Context<'_>) -> Option<Risk> {
    let rack = context.critical_rack(&context.cluster.voters)?;
    let message = format!("the metadata voters have no majority without rack {rack}");
    let risk = Risk::warning(RiskKind::VoterRackMajority, "controller", message);
    Some(if context.racks < 3 {
        risk.advise("add a broker in a third rack")
    } else {
        context.fixed_by_balancer(risk)
    })
}

fn stale_backup(context: &Context<'_>) -> Option<Risk> {
    let backup = context.cluster.backup?;
    let age =
        context.now.saturating_sub(backup.succeeded_at.unwrap_or(context.cluster.observed_since));
    (age > backup.max_age_ms).then(|| {
        let message = format!("no metadata backup has succeeded for {}", text::duration(age));
        Risk::warning(RiskKind::StaleBackup, "cluster", message).advise(
            "check that the brokers can write to the object store; their logs have the error",
        )
    })
}

fn balancing_off(context: &Context<'_>) -> Option<Risk> {
    (!context.settings.mode.repairs() && context.cluster.staying().count() > 1).then(|| {
        let message =
            "balancing is off: lost replicas are not replaced, and nothing moves to new brokers";
        Risk {
            severity: Severity::Info,
            ..Risk::warning(RiskKind::BalancingOff, "cluster", message)
        }
        .advise("switch it on")
        .run(ENABLE_BALANCING)
    })
}
