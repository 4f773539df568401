//! Finds the risks of brokers, metadata voters, the backup and the balancer itself.

use ottla_quorum::QuorumRule;

use super::context::Context;
use super::fixes::{Fix, Problem};
use super::integrity_risks::{damaged_records, overdue_scrub};
use super::load_risks::{saturated_disk, slow_broker};
use crate::cluster::{Broker, BrokerState, DiskFault, DrainExtent, Liveness, ManualDrain, Millis};
use crate::plan::{Blocker, BlockerKind};
use crate::report::{Report, Risk, RiskKind, Severity};
use crate::text;

const LONG_MAINTENANCE_MS: Millis = 3_600_000;

pub(super) fn find(context: &Context<'_>, report: &Report) -> Vec<Risk> {
    let mut risks = Vec::new();
    for row in &report.brokers {
        let Some(broker) = context.broker(row.id) else { continue };
        if row.state != BrokerState::Leaving || row.replicas > 0 || row.voter {
            let checks = [
                broker_down,
                disk_fault,
                slow_broker,
                saturated_disk,
                outdated_disk,
                duplicate_node,
                filling_disk,
                long_maintenance,
                broker_drained,
                missing_rack,
                records_set_aside,
                damaged_records,
                overdue_scrub,
                lists_only_itself,
                release_too_old,
                missing_authorizer,
            ];
            let found = checks.iter().filter_map(|check| check(context, broker));
            risks.extend(found.map(|risk| Risk { broker: Some(broker.id), ..risk }));
        }
    }
    let checks = [
        few_voters,
        unavailable_voters,
        disconnected_voters,
        relaying_voter,
        voter_racks,
        stale_backup,
        retention_paused,
        unreadable_state,
        balancing_off,
    ];
    risks.extend(checks.iter().filter_map(|check| check(context)));
    risks.extend(stalled_moves(report));
    risks.extend(report.blockers.iter().filter_map(|blocker| blocked(context, blocker)));
    risks
}

fn stalled_moves(report: &Report) -> Option<Risk> {
    let fix = match report.moves.iter().find(|one| one.stalled.is_some()) {
        Some(first) if first.from == first.to => Fix::new(
            "fix the cause that each move names, or move those partitions to other brokers",
            "ottla partition moves",
        ),
        Some(first) => Fix::new(
            "fix the cause that each move names, or cancel the moves of its topic",
            format!("ottla partition cancel {}", text::quote_last_argument(&first.topic)),
        ),
        None => Fix::new("list them as a user who may see their topics", "ottla partition moves"),
    };
    let message = format!("no progress in {}", text::count(report.moves_stalled, "move"));
    let risk = Problem::warning(RiskKind::MoveStalled, "cluster", message).with(fix);
    (report.moves_stalled > 0).then_some(Risk { partitions: report.moves_stalled, ..risk })
}

fn blocked(context: &Context<'_>, blocker: &Blocker) -> Option<Risk> {
    let start = || Fix::start(context, context.cluster.remaining_brokers().map(|broker| broker.id));
    let elect = || {
        Fix::new(
            "see what an unclean election loses",
            "ottla partition elect --unclean --dry-run '*'",
        )
    };
    let fix = match blocker.kind {
        // A missing rack is a risk of its broker.
        kind if kind == BlockerKind::PartialRacks || !kind.needs_operator() => return None,
        BlockerKind::TooFewRacks => Fix::add_rack(context),
        BlockerKind::TooFewBrokers => start().unwrap_or_else(|| Fix::add_broker(context)),
        BlockerKind::NoRoom => {
            Fix::add_broker(context).or("free disk space, raise ottla.balance.disk.percent")
        }
        BlockerKind::NoLeader => elect(),
        _ if blocker.partitions > 0 => start().unwrap_or_else(elect),
        _ => start().unwrap_or_else(|| Fix::new("check the links between them", "ottla doctor")),
    };
    // The blocker's own advice follows its last semicolon.
    let message = blocker.message.rsplit_once("; ").map_or(&*blocker.message, |(cause, _)| cause);
    let risk = Problem::warning(RiskKind::BalancingBlocked, "cluster", message).with(fix);
    Some(Risk { broker: blocker.broker, partitions: blocker.partitions, ..risk })
}

fn broker_warning(broker: &Broker, kind: RiskKind, message: impl Into<String>) -> Problem {
    Problem::warning(kind, &format!("broker {}", broker.id), message)
}

/// How long a state has lasted, as the end of a sentence. Empty if it was only just noticed.
fn observed_for(context: &Context<'_>, since: Millis) -> String {
    match context.elapsed(since) {
        ..1_000 => String::new(),
        elapsed => format!(" for at least {}", text::duration(elapsed)),
    }
}

fn broker_down(context: &Context<'_>, broker: &Broker) -> Option<Risk> {
    if broker.liveness == Liveness::Up {
        return None;
    }
    let time = observed_for(context, broker.changed_at);
    let problem = |state| broker_warning(broker, RiskKind::BrokerAbsent, format!("{state}{time}"));
    let Some(start) = Fix::start(context, [broker.id]) else {
        let fix = Fix::new("if this lasts, check its log and its network", "ottla doctor");
        return Some(problem("starting, stopping or cut off from the controller").with(fix));
    };
    let remove = |advice| Fix::new(advice, format!("ottla broker remove {} --wait", broker.id));
    let (severity, fix) = match broker.state {
        _ if broker.controller_only => {
            (Severity::Error, start.or("replace it with `ottla cluster quorum add` and `remove`"))
        }
        BrokerState::Active if context.running_brokers_suffice => {
            (Severity::Error, remove("start or restart it, or remove it if it is lost"))
        }
        BrokerState::Active => (Severity::Error, start),
        BrokerState::Leaving => (Severity::Warning, remove("wait for its removal")),
        _ => (Severity::Warning, start),
    };
    Some(Risk { severity, ..problem("down").with(fix) })
}

fn disk_fault(context: &Context<'_>, broker: &Broker) -> Option<Risk> {
    let state = match broker.disk_fault.filter(|_| !context.is_down(broker.id))? {
        DiskFault::Failed => "offline",
        DiskFault::Hanging => "hanging",
    };
    let time = observed_for(context, broker.disk_fault_since);
    let verb = if time.is_empty() { "is" } else { "has been" };
    let message = format!("a log directory {verb} {state}{time}");
    let risk = broker_warning(broker, RiskKind::DiskFault, message).with(Fix::replace_disk());
    Some(Risk { severity: Severity::Error, ..risk })
}

fn outdated_disk(_: &Context<'_>, broker: &Broker) -> Option<Risk> {
    let path = broker.outdated_directories.first()?;
    let message = format!(
        "log directory {path} is an old copy, so its partitions with one replica are offline"
    );
    let risk =
        broker_warning(broker, RiskKind::OutdatedDisk, message).with(Fix::current_disk(path));
    Some(Risk { severity: Severity::Error, ..risk })
}

fn duplicate_node(_: &Context<'_>, broker: &Broker) -> Option<Risk> {
    broker.has_duplicate.then(|| {
        let message = format!("a second process with node.id={} tries to join", broker.id);
        let advice = "see at which address the cluster has this broker, and stop the process that \
                      runs on a copy of its disks or settings";
        broker_warning(broker, RiskKind::DuplicateNode, message)
            .with(Fix::new(advice, "ottla broker list"))
    })
}

fn filling_disk(context: &Context<'_>, broker: &Broker) -> Option<Risk> {
    let limit = context.settings.disk_percent;
    let disk = broker.disk.filter(|disk| disk.used_bytes > disk.bytes_at(limit))?;
    let message =
        format!("its disk is {} % full and has reached the limit of {limit} %", disk.percent());
    let others =
        context.cluster.remaining_brokers().filter(|one| one.is_active_and_up() && !one.cordoned);
    let with_space: Vec<_> = others
        .filter(|one| one.disk.is_some_and(|disk| disk.used_bytes < disk.bytes_at(limit)))
        .collect();
    let movable = context.cluster.partitions().filter(|(_, partition)| {
        partition.replicas.contains(&broker.id)
            && with_space.iter().any(|other| !partition.original().any(|id| id == other.id))
    });
    let excess = disk.used_bytes - disk.bytes_at(limit);
    let (mut pins, mut pinned_bytes, mut unpinned_bytes) = (0_u64, 0_u64, 0_u64);
    for (_, partition) in movable {
        let bytes = if partition.pinned { &mut pinned_bytes } else { &mut unpinned_bytes };
        // A replica whose size has not been reported yet may be large enough.
        *bytes = bytes.saturating_add(partition.size_bytes.unwrap_or(excess));
        pins += u64::from(partition.pinned);
    }
    let fix = if unpinned_bytes >= excess {
        Fix::by_balancer(context)
    } else if pinned_bytes > 0 {
        let is_enough = pinned_bytes >= excess - unpinned_bytes;
        let also = if is_enough { "" } else { "enlarge the disk or lower the retention, and " };
        let pins = text::count(pins, "pinned partition");
        Fix::new(format!("{also}let the balancer move its {pins}"), "ottla partition unpin --all")
    } else {
        Fix::add_broker(context).or("enlarge the disk, lower the retention of the largest topics")
    };
    Some(broker_warning(broker, RiskKind::DiskFilling, message).with(fix))
}

fn long_maintenance(context: &Context<'_>, broker: &Broker) -> Option<Risk> {
    let time = context.now.saturating_sub(broker.state_since);
    (broker.is_in_maintenance() && time >= LONG_MAINTENANCE_MS).then(|| {
        let message = format!(
            "in maintenance for {}: balancing waits, and it is not replaced if it fails",
            text::duration(time)
        );
        broker_warning(broker, RiskKind::LongMaintenance, message)
            .with(Fix::new("end the maintenance", format!("ottla broker resume {}", broker.id)))
    })
}

fn broker_drained(context: &Context<'_>, broker: &Broker) -> Option<Risk> {
    let is_respected = context.settings.mode.repairs() && broker.state == BrokerState::Active;
    let message = match broker.manual_drain {
        _ if !is_respected => return None,
        ManualDrain { replicas: Some(DrainExtent::Complete), .. } => {
            "a reassignment took its replicas, so it gets new ones only if no other broker can"
        }
        ManualDrain { leaders: Some(DrainExtent::Complete), .. } => {
            "a reassignment took its leaderships, so it gets no new ones"
        }
        _ => return None,
    };
    let advice = format!("remove it with `ottla broker remove {}`, or use it again", broker.id);
    let fix = Fix::new(advice, format!("ottla broker resume {}", broker.id));
    let risk = broker_warning(broker, RiskKind::BrokerDrained, message).with(fix);
    Some(Risk { severity: Severity::Info, ..risk })
}

fn missing_rack(context: &Context<'_>, broker: &Broker) -> Option<Risk> {
    (context.racks > 0 && broker.rack.is_none() && !broker.controller_only).then(|| {
        broker_warning(broker, RiskKind::MissingRack, "it has no rack, but other brokers do")
            .with(Fix::set_rack())
    })
}

fn records_set_aside(context: &Context<'_>, broker: &Broker) -> Option<Risk> {
    let logs = &broker.set_aside;
    let is_accepted = logs.iter().map(|log| log.is_accepted).min()?;
    let cause = if is_accepted {
        "that an unclean election, a recovery or a rebuilt replica may have lost"
    } else {
        "that were committed, but that the other replicas have lost or that had no segment"
    };
    let partitions = logs.len() as u64;
    let message = format!("it keeps {} with records {cause}", text::count(partitions, "folder"));
    let named =
        logs.iter().filter(|log| (context.visible)(&log.topic)).min_by_key(|log| log.is_accepted);
    let path =
        named.map_or_else(|| "FOLDER".to_owned(), |log| text::quote_last_argument(&log.path));
    let advice = "on its machine, save the records that you need from each folder named *-stray, then \
                  delete the folder";
    let risk = broker_warning(broker, RiskKind::RecordsSetAside, message)
        .with(Fix::new(advice, format!("ottla log export {path}")));
    Some(Risk {
        severity: if is_accepted { Severity::Warning } else { Severity::Error },
        partitions,
        ..risk
    })
}

fn lists_only_itself(context: &Context<'_>, broker: &Broker) -> Option<Risk> {
    (broker.lists_only_itself && context.cluster.voters != [broker.id]).then(|| {
        let message = "it lists no other controller, so after the loss of its disk it would form a \
                       second cluster";
        broker_warning(broker, RiskKind::ListsOnlyItself, message).with(Fix::list_controllers())
    })
}

fn release_too_old(_: &Context<'_>, broker: &Broker) -> Option<Risk> {
    broker.is_too_old.then(|| {
        let message = "it runs a release before the finalized one; as the active controller it would \
                       refuse every change";
        let fix = Fix::new("restart it with the current release", "ottla serve -c controller.properties");
        let risk = broker_warning(broker, RiskKind::ReleaseTooOld, message).with(fix);
        Risk { severity: Severity::Error, ..risk }
    })
}

/// The active controller authorizes the requests that brokers forward, so it needs the authorizer too.
fn missing_authorizer(context: &Context<'_>, broker: &Broker) -> Option<Risk> {
    let is_expected = context.cluster.brokers.iter().any(|one| one.has_authorizer == Some(true));
    (is_expected && broker.has_authorizer == Some(false)).then(|| {
        let message = if context.cluster.voters.contains(&broker.id) {
            "it has no authorizer, unlike other nodes; as the active controller it lets any client \
             change topics, configs and users"
        } else {
            "it has no authorizer, unlike other nodes, so it ignores the ACLs"
        };
        let advice = "restart it with the other nodes' authorizer.class.name and super.users";
        let fix = Fix::new(advice, "ottla serve -c server.properties");
        broker_warning(broker, RiskKind::MissingAuthorizer, message).with(fix)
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
    let others = || cluster.brokers.iter().filter(|one| !cluster.voters.contains(&one.id));
    let next = others().filter(|one| one.is_active_and_up()).min_by_key(|one| one.never_voter);
    let is_dedicated = cluster.brokers.iter().any(|one| one.controller_only);
    let next = next.filter(|one| cluster.brokers.len() > 2 && !(is_dedicated && one.never_voter));
    let fix = match cluster.observer_controllers.first().or_else(|| next.map(|one| &one.id)) {
        Some(next) => {
            Fix::new("add voters until there are three", format!("ottla cluster quorum add {next}"))
        }
        None if is_dedicated => Fix::new(
            "start another node with process.roles=controller, then add it as a voter",
            "ottla serve -c controller.properties",
        ),
        None => Fix::start(context, others().map(|one| one.id))
            .unwrap_or_else(|| Fix::add_broker(context)),
    };
    let severity = if cluster.brokers.len() == 1 { Severity::Info } else { Severity::Warning };
    Some(Risk {
        severity,
        ..Problem::warning(RiskKind::FewVoters, "controller", message).with(fix)
    })
}

fn unavailable_voters(context: &Context<'_>) -> Option<Risk> {
    let mut voters = context.cluster.voters.clone();
    voters.retain(|id| !context.broker(*id).is_some_and(Broker::has_current_metadata));
    (!voters.is_empty()).then(|| {
        let message =
            format!("metadata voters that are down or behind: {}", text::join(&voters, ", "));
        let fix = Fix::start(context, voters).unwrap_or_else(|| {
            let advice = "stop no other voter until they have caught up";
            Fix::new(advice, "ottla cluster quorum --watch")
        });
        Problem::warning(RiskKind::VoterUnavailable, "controller", message).with(fix)
    })
}

fn disconnected_voters(context: &Context<'_>) -> Option<Risk> {
    let pairs = context.cluster.missing_links(&context.cluster.voters);
    (!pairs.is_empty()).then(|| {
        let message =
            format!("metadata voters cannot elect each other: {}", text::missing_links(&pairs));
        let advice = "stop no voter; check their addresses, the firewall and their logs";
        Problem::warning(RiskKind::VotersDisconnected, "controller", message)
            .with(Fix::watch(advice))
    })
}

/// The other voters lose their link together with the voter that relays it.
fn relaying_voter(context: &Context<'_>) -> Option<Risk> {
    let voters = &context.cluster.voters;
    voters.iter().filter_map(|id| context.broker(*id)).find_map(|relay| {
        let mut ends = relay.relays_for.clone();
        ends.retain(|id| voters.contains(id));
        let message = format!(
            "metadata voters {} have a cut link, which voter {} relays",
            text::join(&ends, ", "),
            relay.id
        );
        let advice = "check their addresses and the firewall before that voter stops";
        let problem = Problem::warning(RiskKind::VotersDisconnected, "controller", message);
        (ends.len() > 1).then(|| problem.with(Fix::watch(advice)))
    })
}

fn voter_racks(context: &Context<'_>) -> Option<Risk> {
    let voters = &context.cluster.voters;
    let rack = context.critical_rack(voters, QuorumRule::majority_of(voters.len()))?;
    let message = format!("the metadata voters have no majority without rack {rack}");
    let fix = if context.racks < 3 { Fix::add_rack(context) } else { Fix::by_balancer(context) };
    Some(Problem::warning(RiskKind::VoterRackMajority, "controller", message).with(fix))
}

fn stale_backup(context: &Context<'_>) -> Option<Risk> {
    let backup = context.cluster.backup?;
    let age =
        context.now.saturating_sub(backup.succeeded_at.unwrap_or(context.cluster.observed_since));
    (age > backup.max_age_ms).then(|| {
        let message = format!("no metadata backup has succeeded for {}", text::duration(age));
        let fix = Fix::new("back up now, or see why that fails", "ottla cluster backup");
        Problem::warning(RiskKind::StaleBackup, "cluster", message).with(fix)
    })
}

fn retention_paused(context: &Context<'_>) -> Option<Risk> {
    context.cluster.is_retention_paused.then(|| {
        let message = "retention is paused, as after `ottla cluster recover`, so the disks fill up";
        let fix = Fix::new(
            "check each topic's retention.ms and retention.bytes, which may be older ones; then let them apply",
            "ottla config unset --broker default ottla.retention.paused",
        );
        Problem::warning(RiskKind::RetentionPaused, "cluster", message).with(fix)
    })
}

fn unreadable_state(context: &Context<'_>) -> Option<Risk> {
    let (first, others) = context.cluster.unreadable_state.split_first()?;
    let more =
        if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    let message = format!("the metadata's value of {first}{more} cannot be parsed, and is ignored");
    let fix = Fix::new(
        "run the release that wrote it, or repeat the operation that set it; this shows the value",
        "ottla log dump DIRECTORY/__cluster_metadata-0",
    );
    let risk = Problem::warning(RiskKind::UnreadableState, "cluster", message).with(fix);
    Some(Risk { severity: Severity::Error, ..risk })
}

fn balancing_off(context: &Context<'_>) -> Option<Risk> {
    (!context.settings.mode.repairs() && context.cluster.remaining_brokers().count() > 1).then(|| {
        let message =
            "balancing is off: lost replicas are not replaced, and nothing moves to new brokers";
        let problem = Problem::warning(RiskKind::BalancingOff, "cluster", message);
        Risk { severity: Severity::Info, ..problem.with(Fix::enable_balancing()) }
    })
}
