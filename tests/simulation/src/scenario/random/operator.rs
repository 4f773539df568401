//! The operator at the end of a run, who must reach a healthy cluster by following the report's advice.
//!
//! The network heals by itself. Stopped brokers and faulty disks stay as they are until a risk, or the
//! refusal of an advised command, names them. The operator knows only which machines are lost.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use ottla_balancer::admin::{Request, Response};
use ottla_balancer::{BlockerKind, BrokerState, Report, Risk};
use ottla_protocol::ErrorCode;
use ottla_storage::fs::FileSystem as _;

use super::actions::{self, Action, UNTHROTTLED};
use super::admin::{self, Election, PartitionView};
use super::faults::{self, FaultKind};
use super::setup::Event;
use super::truth::{DETECTION_MILLIS, is_failure, is_healthy, summarize};
use super::world::{World, now, sleep};
use super::{moves, old_copies, vanished_objects};

/// A move counts as stalled after 30 s, and its cancellation may be followed by a removal.
const TIMEOUT: u64 = 90_000;
/// The pause before the same advice is followed again.
const RETRY_MILLIS: u64 = 6_000;

struct Operator<'a> {
    world: &'a World,
    /// Whether a lost broker is removed where health offers that, or replaced under its id.
    removes_lost: bool,
    /// When each risk's advice is followed next.
    due: BTreeMap<String, u64>,
    /// When a fault last ended. An unclean election waits for ordinary ones after that.
    repaired_at: u64,
    /// The partitions that were moving in the last report.
    moving: Vec<String>,
}

/// The check that fails if the cluster stays as in this report.
fn unfinished(report: &Report) -> Option<&'static str> {
    let mut leaving = report.brokers.iter().filter(|one| one.state == BrokerState::Leaving);
    if !is_healthy(report) {
        Some("truth-advice")
    } else if report.moves_total > 0 {
        Some("progress-moves")
    } else {
        leaving.any(|one| one.replicas > 0 || one.voter).then_some("progress-removal")
    }
}

/// Returns whether the cluster became healthy.
pub(super) async fn restore_health(world: &World) -> bool {
    faults::end(world, |fault| !fault.kind.needs_operator());
    world.quiet.set(true);
    world.finishing.set(true);
    world.note("the operator begins");
    let (removes_lost, began) = (!world.one_in(4), now());
    let mut operator = Operator {
        world,
        removes_lost,
        due: BTreeMap::new(),
        repaired_at: began,
        moving: Vec::new(),
    };
    let mut is_throttled = world.setup.events.contains(&Event::Action(Action::Throttle));
    let (mut check, mut summary, mut good_reports) = (None, String::new(), 0);
    // One good report may precede the detection of the last fault.
    while good_reports < 3 && (now() < began + TIMEOUT || check.is_none()) {
        sleep(if now() < began + 10_000 { 700 } else { 2_000 }).await;
        let report = admin::report(world).await;
        check = report.as_ref().map_or(Some("truth-advice"), unfinished);
        good_reports = if check.is_none() { good_reports + 1 } else { 0 };
        let latest = report.as_ref().map_or_else(|| "no response".to_owned(), summarize);
        if latest != summary {
            world.note(format!("health: {latest}"));
            summary = latest;
        }
        let Some(report) = report else {
            world.nodes().into_iter().for_each(|node| operator.repair(node));
            continue;
        };
        operator.follow_all(&report).await;
        is_throttled = is_throttled && actions::throttle(world, UNTHROTTLED).await.is_err();
    }
    if let Some(check) = check {
        let faults = world.describe_faults();
        world.fail(check, format!("after {TIMEOUT} ms with faults {faults}, health: {summary}"));
    }
    check != Some("truth-advice")
}

impl Operator<'_> {
    async fn follow_all(&mut self, report: &Report) {
        self.moving =
            report.moves.iter().map(|one| format!("{}-{}", one.topic, one.partition)).collect();
        if report.blockers.iter().any(|blocker| blocker.kind == BlockerKind::BrokerAway)
            && now() > self.repaired_at + RETRY_MILLIS
        {
            end_maintenance(self.world, report).await;
        }
        for risk in &report.risks {
            let key = format!("{} {} {:?}", risk.kind.name(), risk.subject, risk.command);
            if self.due.get(&key).is_some_and(|due| now() < *due) {
                continue;
            }
            self.due.insert(key, now() + RETRY_MILLIS);
            if let Err(error) = self.follow(report, risk).await {
                self.world.note(format!("the advice for {} failed: {error}", risk.kind.name()));
            }
        }
    }

    async fn follow(&mut self, report: &Report, risk: &Risk) -> io::Result<()> {
        let (world, command) = (self.world, risk.command.as_deref().unwrap_or_default());
        match (risk.kind.name(), risk.broker) {
            ("broker_absent", Some(node)) if world.is_lost(node) => {
                if self.removes_lost && command.contains("broker remove") {
                    self.remove_lost(report).await?;
                } else if !command.contains("doctor") && !self.awaits_offer(report) {
                    self.replace(node);
                }
            }
            ("broker_absent", Some(node)) => self.repair(node),
            ("disk_fault", Some(node)) => {
                self.repair(node);
                faults::start(world, FaultKind::Kill, node, 0);
            }
            ("disk_filling", Some(node)) => {
                self.repaired_at = now();
                faults::end(world, |one| one.node == node && one.kind == FaultKind::FullDisk);
            }
            ("records_set_aside", Some(node)) => delete_stray_logs(world, node)?,
            ("outdated_disk", Some(node)) => {
                old_copies::follow_advice(world, node, &risk.advice).await?
            }
            ("task_failing", _) if risk.task.as_deref() == Some("remote_read") => {
                vanished_objects::put_back(world, risk.topic.as_deref()).await?;
            }
            // The store is back, so the check must pass without being switched off.
            ("task_failing", _)
                if matches!(risk.task.as_deref(), Some("restore_check" | "lost_tail")) => {}
            ("move_stalled", _) => cancel_stalled_moves(world, report).await?,
            ("offline", _) => self.elect(risk.topic.as_deref()).await?,
            ("balancing_blocked", _) if unfinished(report).is_some() => {
                self.follow_command(risk, command).await?;
            }
            _ if is_failure(risk) => self.follow_command(risk, command).await?,
            _ => {}
        }
        Ok(())
    }

    /// Any command that is not known here only shows something, so the operator waits.
    async fn follow_command(&mut self, risk: &Risk, command: &str) -> io::Result<()> {
        let world = self.world;
        let last_word = command.rsplit(' ').next().unwrap_or_default();
        if command.contains("--set node.id=") {
            actions::add_broker(world, i32::MAX);
        } else if command.starts_with("ottla serve") {
            named_brokers(world, &risk.advice).into_iter().for_each(|node| self.repair(node));
        } else if command.contains("elect --unclean") {
            self.elect(risk.topic.as_deref()).await?;
        } else if command.contains("broker resume") {
            let broker = last_word.parse().map_err(io::Error::other)?;
            actions::send(world, &Request::Resume { broker }).await?;
        } else if let Some(config) = last_word.split_once('=') {
            let topic = risk.topic.as_deref().filter(|_| command.contains("topic set"));
            world.balancer_may_move.update(|may| may || topic.is_none());
            admin::set_configs(world, topic, &[config]).await?;
        }
        Ok(())
    }

    /// Health offers a removal only once the other brokers run and every partition has a leader, so the
    /// advice for those comes first.
    fn awaits_offer(&self, report: &Report) -> bool {
        let is_offline = report.risks.iter().any(|risk| risk.kind.name() == "offline");
        let wait = if is_offline { 3 * RETRY_MILLIS } else { RETRY_MILLIS / 2 };
        self.removes_lost && now() < self.repaired_at + wait
    }

    /// Fixes a machine that is not lost, and starts its broker.
    fn repair(&mut self, node: i32) {
        if !self.world.is_lost(node) {
            self.replace(node);
        }
    }

    /// As [`Self::repair`], but a lost broker starts with empty disks.
    fn replace(&mut self, node: i32) {
        if self.world.has_fault(node, |_| true) {
            self.repaired_at = now();
            faults::end(self.world, |fault| fault.node == node);
        }
    }

    async fn remove_lost(&self, report: &Report) -> io::Result<()> {
        let world = self.world;
        let staying = report.brokers.iter().filter(|one| one.state != BrokerState::Leaving);
        let brokers: Vec<i32> = staying.map(|one| one.id).filter(|id| world.is_lost(*id)).collect();
        if !brokers.is_empty()
            && let Response::Refused { message, .. } =
                actions::send(world, &Request::Remove { brokers, if_exists: true }).await?
        {
            if message.contains("add a broker") {
                actions::add_broker(world, i32::MAX);
            } else if message.contains("in maintenance") {
                end_maintenance(world, report).await;
            }
        }
        Ok(())
    }

    async fn elect(&mut self, topic: Option<&str>) -> io::Result<()> {
        let world = self.world;
        // Where no election should be needed, waiting longer costs time only in runs that fail.
        let has_losses = world.machines.iter().any(|machine| machine.was_erased.get());
        let wait = if has_losses { DETECTION_MILLIS / 2 } else { 2 * DETECTION_MILLIS };
        if now() < self.repaired_at + wait {
            return Ok(());
        }
        let view = admin::refresh_view(world).await.unwrap_or_default();
        for one in view.partitions.iter().filter(|one| topic.is_none_or(|name| one.topic == name)) {
            let (code, message) = admin::elect(world, one, Election::Unclean).await?;
            // After a power loss, a new replica without a vote may have the longest log.
            let may_need_new_replica = self.moving.contains(&one.name)
                && world.partition(one).is_some_and(|partition| partition.spec.page_cache);
            // The request also succeeds if it has only waited for an ordinary election.
            let is_ordinary = message.contains("the witness has helped to elect");
            if code == ErrorCode::None
                && !is_ordinary
                && !may_have_lost_replica(world, one)
                && !may_need_new_replica
            {
                world.fail("safety-unclean-needed", format!("{one}, and no replica was destroyed"));
            } else if code == ErrorCode::EligibleLeadersNotAvailable {
                // The risk's advice begins with starting the brokers, which is all that is left then.
                let are_all_lost = one.replicas.iter().all(|node| world.is_lost(*node));
                if are_all_lost || message.contains("start ") {
                    one.replicas.iter().for_each(|node| self.replace(*node));
                }
            }
        }
        Ok(())
    }
}

fn may_have_lost_replica(world: &World, view: &PartitionView) -> bool {
    let mut destroyed = world.machines.iter().filter(|machine| machine.was_erased.get());
    destroyed.any(|machine| view.replicas.contains(&machine.id))
}

fn named_brokers(world: &World, advice: &str) -> Vec<i32> {
    let numbers = advice.split([' ', ',']).filter_map(|word| word.parse().ok());
    numbers.filter(|id| world.nodes().contains(id)).collect()
}

async fn end_maintenance(world: &World, report: &Report) -> Option<Response> {
    let broker = report.brokers.iter().find(|one| one.state == BrokerState::Maintenance)?.id;
    actions::send(world, &Request::Resume { broker }).await.ok()
}

/// Cancels only moves to lost brokers. Any other move must end once its cause is fixed.
async fn cancel_stalled_moves(world: &World, report: &Report) -> io::Result<()> {
    let view = admin::refresh_view(world).await.unwrap_or_default();
    for stalled in report.moves.iter().filter(|one| one.to.iter().any(|id| world.is_lost(*id))) {
        let name = format!("{}-{}", stalled.topic, stalled.partition);
        let found = view.partitions.iter().find(|one| one.name == name);
        let (Some(found), Some(cause)) = (found, &stalled.stalled) else { continue };
        world.note(format!("the move of {name} is stalled: {cause}"));
        moves::reassign(world, found, None).await?;
    }
    Ok(())
}

fn delete_stray_logs(world: &World, node: i32) -> io::Result<()> {
    let disk = world.machine(node).disk.sim();
    for dir in world.setup.log_dirs.iter().map(Path::new) {
        for entry in disk.list(dir)?.iter().filter(|entry| entry.name.ends_with("-stray")) {
            world.note(format!("delete {} on n{node}", entry.name));
            disk.remove_dir_all(&dir.join(&entry.name))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ottla_balancer::{BrokerReport, RiskKind};

    use super::*;

    #[test]
    fn the_operator_is_done_only_without_failures_moves_and_removals() {
        let mut report = Report::default();
        assert_eq!(unfinished(&report), None);
        let state = BrokerState::Leaving;
        report.brokers.push(BrokerReport { state, replicas: 1, ..BrokerReport::default() });
        assert_eq!(unfinished(&report), Some("progress-removal"));
        report.moves_total = 1;
        assert_eq!(unfinished(&report), Some("progress-moves"));
        report.risks.push(Risk { kind: RiskKind::VoterUnavailable, ..Risk::default() });
        assert_eq!(unfinished(&report), Some("truth-advice"));
    }
}
