//! Compares health and may-stop with what clients see, while no fault starts or ends.
//!
//! A check is skipped if a broker exits or starts by itself meanwhile, because detection then restarts.

use std::rc::Rc;

use ottla_balancer::admin::{Request, Response};
use ottla_balancer::{Report, Risk, RiskKind, Severity, StopVerdict};

use super::clients::{probe, probe_these};
use super::faults::{self, FOREVER, FaultKind};
use super::hosts::SHUTDOWN_TIMEOUT;
use super::machine::Process;
use super::topics::{self, Partition};
use super::world::{World, now, sleep, wait_until};
use super::{admin, moves, vanished_objects};
use crate::history::Access;

/// How long a partition may take no writes or serve no reads before health must say so.
pub(super) const DETECTION_MILLIS: u64 = 10_000;
/// A broker retries a missing object for this long, because a store may show it late.
const OBJECT_RETRY_MILLIS: u64 = 30_000;
/// The time for a client to find that a partition has recovered: a request timeout and a few retries.
const CLIENT_RETRY_MILLIS: u64 = 4_000;

pub(super) fn is_about_table(risk: &Risk) -> bool {
    risk.kind.name().starts_with("table")
}

/// A mirror or a table has its own checks, and its risks must not hide an unreported outage.
pub(super) fn is_failure(risk: &Risk) -> bool {
    let kind = risk.kind.name();
    !kind.starts_with("mirror")
        && !is_about_table(risk)
        && (risk.is_failure() || risk.severity == Severity::Error || kind == "voter_unavailable")
}

pub(super) fn is_healthy(report: &Report) -> bool {
    !report.risks.iter().any(is_failure)
}

/// Whether the risk can stand for an outage of this access. A task that fails beside an outage, such as an upload,
/// does not report it. Only these tasks say that clients are refused.
fn reports_outage(risk: &Risk, access: Access) -> bool {
    let tasks: &[_] = match access {
        Access::Write => &["store_check", "restore_check", "lost_tail"],
        Access::Read => &["remote_read", "lost_tail"],
    };
    let refuses = risk.task.as_deref().is_some_and(|task| tasks.contains(&task));
    is_failure(risk) && (risk.kind != RiskKind::TaskFailing || refuses)
}

fn has_error_for(report: &Report, topic: &str, access: Access) -> bool {
    let errors = report
        .risks
        .iter()
        .filter(|risk| risk.severity == Severity::Error && reports_outage(risk, access));
    errors.flat_map(|risk| risk.topic.iter().chain(&risk.other_topics)).any(|name| name == topic)
}

/// The check that this report violates if a partition of the topic is unavailable for this access.
fn violated_check(report: &Report, topic: &str, access: Access) -> Option<&'static str> {
    // Without a controller the responding broker may not even know the topic.
    let has_controller = report.brokers.iter().any(|broker| broker.controller);
    if report.risks.iter().any(|risk| reports_outage(risk, access)) {
        (has_controller && !has_error_for(report, topic, access)).then_some("truth-unnamed")
    } else {
        Some("truth-healthy")
    }
}

fn warns_of(verdict: &StopVerdict, topic: &str) -> bool {
    verdict.warnings.iter().any(|warning| {
        warning.contains("other topics")
            || warning.split(|letter: char| !letter.is_alphanumeric()).any(|word| word == topic)
    })
}

/// The report's failures in one line.
pub(super) fn summarize(report: &Report) -> String {
    let failures = report.risks.iter().filter(|risk| is_failure(risk));
    let all: Vec<_> =
        failures.map(|risk| format!("{} {}", risk.kind.name(), risk.subject)).collect();
    if all.is_empty() { "healthy".to_owned() } else { all.join(", ") }
}

pub(super) fn describe_outage(world: &World, partition: &Partition) -> String {
    let state = partition.find_in(&world.view.borrow()).map(ToString::to_string);
    format!(
        "{} is unavailable ({}) with faults {}",
        state.unwrap_or_else(|| partition.name.clone()),
        partition.last_error.borrow(),
        world.describe_faults()
    )
}

pub(super) async fn quiet_period(world: &Rc<World>) {
    // Which faults end together is drawn too, so that brokers also return at the same moment.
    let heals_percent = world.pick(&[0, 0, 50, 100]).unwrap_or(0);
    faults::end(world, |fault| {
        let heals = fault.kind != FaultKind::LoseBroker && world.below(100) < heals_percent;
        heals || fault.kind.disturbs_probes()
    });
    world.quiet.set(true);
    wait_for_shutdowns(world).await;
    world.note(format!("quiet period with faults {}", world.describe_faults()));
    // From before the first election until after brokers are fenced.
    sleep(1_500 + world.below(world.setup.quiet_millis_max)).await;
    // A probe ends a topic's idleness, so may-stop is also asked before it.
    let asks_first = world.one_in(2);
    if asks_first {
        check_may_stop(world).await;
    }
    check_health(world).await;
    if !asks_first {
        check_may_stop(world).await;
    }
}

async fn wait_for_shutdowns(world: &World) {
    sleep(20).await;
    let is_stopping = |process| matches!(process, Process::Stopping { .. } | Process::Exited);
    let have_ended = || !world.machines.iter().any(|one| is_stopping(one.process.get()));
    wait_until(2 * SHUTDOWN_TIMEOUT, have_ended).await;
}

pub(super) async fn check_health(world: &Rc<World>) {
    // May-stop does not promise these reads, which a cache on the stopped broker may have served.
    world.probes_old_records.set(true);
    compare_health(world).await;
    world.probes_old_records.set(false);
}

async fn compare_health(world: &Rc<World>) -> Option<()> {
    topics::start_clients(world, &admin::refresh_view(world).await?);
    let since = now();
    let mut stuck = probe(world, DETECTION_MILLIS).await;
    if stuck.is_empty() {
        world.note("every partition works");
        let has_half = |one: &&admin::PartitionView| one.isr.len() * 2 == one.replicas.len();
        if let Some(one) = world.view.borrow().partitions.iter().find(has_half) {
            world.note(format!("{} works with half of its replicas", one.name));
        }
        return moves::check_ended(world).await;
    }
    let mut report = admin::report(world).await?;
    let access =
        |one: &Partition| if one.written_at.get() < since { Access::Write } else { Access::Read };
    let is_retried = |one: &Partition, report: &Report| {
        !vanished_objects::offsets(world, one).is_empty()
            && !has_error_for(report, &one.spec.name, access(one))
    };
    while now() < since + DETECTION_MILLIS + OBJECT_RETRY_MILLIS
        && stuck.iter().any(|one| is_retried(one, &report))
    {
        stuck = probe_these(world, stuck, CLIENT_RETRY_MILLIS).await;
        report = admin::report(world).await?;
    }
    let names: Vec<_> = stuck.iter().map(|one| &one.name).collect();
    world.note(format!("{names:?} are unavailable; health: {}", summarize(&report)));
    stuck.retain(|one| violated_check(&report, &one.spec.name, access(one)).is_some());
    let stuck = probe_these(world, stuck, CLIENT_RETRY_MILLIS).await;
    admin::refresh_view(world).await;
    for partition in stuck.iter().filter(|_| world.changed_at.get() <= since) {
        let outage = describe_outage(world, partition);
        let message = format!("{outage}; health: {}", summarize(&report));
        if let Some(check) = violated_check(&report, &partition.spec.name, access(partition)) {
            world.fail(check, message);
        }
    }
    Some(())
}

/// Returns the verdict if it allows the stop.
pub(super) async fn ask_may_stop(world: &World, broker: i32) -> Option<StopVerdict> {
    let response = admin::ask_balancer(world, &Request::MayStop { broker }).await;
    let Ok(Response::MayStop(verdict)) = response else { return None };
    world.note(format!("{verdict:?}"));
    verdict.may_stop.then_some(verdict)
}

/// The stop is to blame for an outage that health did not report before, and that ends with the restart.
async fn check_may_stop(world: &World) -> Option<()> {
    // Only time tells a hanging disk from a slow one.
    if world.faults.borrow().iter().any(|fault| fault.kind == FaultKind::HangingSyncs) {
        sleep(DETECTION_MILLIS).await;
    }
    let broker = world.pick(&world.reachable())?;
    let before = admin::report(world).await?;
    let verdict = ask_may_stop(world, broker).await?;
    let stops = || world.machines.iter().map(|machine| machine.stops.get()).sum::<u64>();
    let stops_before = stops();
    faults::start(world, FaultKind::CleanStop, broker, FOREVER);
    wait_for_shutdowns(world).await;
    let mut promised = world.partitions();
    promised.retain(|one| !warns_of(&verdict, &one.spec.name));
    promised.retain(|one| !has_error_for(&before, &one.spec.name, Access::Write));
    let stuck = probe_these(world, promised, DETECTION_MILLIS + CLIENT_RETRY_MILLIS).await;
    admin::refresh_view(world).await;
    let outages: Vec<_> = stuck.iter().map(|one| describe_outage(world, one)).collect();
    let (is_only_stop, restarted_at) = (stops() == stops_before + 1, now());
    faults::end(world, |fault| fault.node == broker && fault.kind == FaultKind::CleanStop);
    sleep(50).await;
    probe_these(world, stuck.clone(), DETECTION_MILLIS).await;
    for (partition, outage) in stuck.iter().zip(outages) {
        if is_only_stop && partition.has_worked_since(restarted_at) {
            world.fail("truth-may-stop", format!("n{broker} was allowed to stop, but {outage}"));
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use ottla_balancer::BrokerReport;

    use super::*;

    fn report(kind: RiskKind, severity: Severity) -> Report {
        Report {
            brokers: vec![BrokerReport { controller: true, ..BrokerReport::default() }],
            risks: vec![Risk { kind, severity, topic: Some("t0".to_owned()), ..Risk::default() }],
            ..Report::default()
        }
    }

    #[test]
    fn an_outage_needs_an_error_that_names_its_topic() {
        let check =
            |kind, severity, topic| violated_check(&report(kind, severity), topic, Access::Write);
        assert_eq!(check(RiskKind::OneReplica, Severity::Warning, "t0"), Some("truth-healthy"));
        assert_eq!(
            check(RiskKind::UnderReplicated, Severity::Warning, "t0"),
            Some("truth-unnamed")
        );
        assert_eq!(check(RiskKind::Offline, Severity::Error, "t1"), Some("truth-unnamed"));
        assert_eq!(check(RiskKind::Offline, Severity::Error, "t0"), None);
    }

    #[test]
    fn a_failing_task_excuses_only_the_access_that_it_refuses() {
        let excused = |task: &str| {
            let mut report = report(RiskKind::TaskFailing, Severity::Error);
            report.risks[0].task = Some(task.to_owned());
            [Access::Write, Access::Read].map(|one| violated_check(&report, "t0", one).is_none())
        };
        assert_eq!(excused("remote_upload"), [false, false]);
        assert_eq!(excused("topic_load"), [false, false]);
        assert_eq!(excused("remote_read"), [false, true]);
        assert_eq!(excused("store_check"), [true, false]);
    }

    #[test]
    fn a_may_stop_warning_excuses_only_its_topics() {
        let warnings = vec!["3 partitions of t0, t12 will be offline".to_owned()];
        let verdict = StopVerdict { warnings, ..StopVerdict::default() };
        assert!(warns_of(&verdict, "t0"));
        assert!(!warns_of(&verdict, "t1"));
    }
}
