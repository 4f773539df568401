//! Turns a mirror's problems into failures, with one for all partitions that have the same problem.
//!
//! The texts may quote the source, so each is kept on one line.

use std::collections::BTreeMap;

use ottla_mirroring_model::admin::{Findings, MirrorStatus, PartitionStatus, Problem, TopicStatus};
use ottla_protocol::check::Check;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::escape_line;
use crate::units;

const NAMES_MAX: usize = 5;
const PROBLEM: &str = "MIRROR_PROBLEM";

/// The first few names, and the number of the others.
pub(super) fn some_names(names: &[String]) -> String {
    let (shown, others) = names.split_at(names.len().min(NAMES_MAX));
    let shown = escape_line(&shown.join(", "));
    if others.is_empty() { shown } else { format!("{shown} and {} more", others.len()) }
}

pub(super) fn partitions(
    mirror: &MirrorStatus,
) -> impl Iterator<Item = (&TopicStatus, &PartitionStatus)> {
    mirror.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)))
}

pub(super) fn partition_name(topic: &TopicStatus, partition: &PartitionStatus) -> String {
    format!("{}-{}", topic.name, partition.partition)
}

fn failure(target: String, code: &str, problem: &Problem) -> Failure {
    Failure::new(code, escape_line(&problem.cause), Exit::ConditionNotMet)
        .with_target(target)
        .fix(escape_line(&problem.fix))
}

/// A failure for each distinct code and problem that `find` returns.
pub(super) fn grouped(
    mirror: &MirrorStatus,
    find: impl Fn(&PartitionStatus) -> Option<(&'static str, Problem)>,
) -> Vec<Failure> {
    let mut groups = BTreeMap::<_, Vec<String>>::new();
    for (topic, partition) in partitions(mirror) {
        if let Some(found) = find(partition) {
            groups.entry(found).or_default().push(partition_name(topic, partition));
        }
    }
    groups
        .iter()
        .map(|((code, problem), names)| failure(some_names(names), code, problem))
        .collect()
}

pub(super) fn of_findings(mirror: &str, findings: &Findings) -> Vec<Failure> {
    findings.problems.iter().map(|one| failure(format!("mirror {mirror}"), PROBLEM, one)).collect()
}

pub(super) fn of_status(mirror: &MirrorStatus) -> Vec<Failure> {
    let mut failures = of_findings(&mirror.name, &mirror.findings);
    failures.extend(grouped(mirror, |one| {
        Some((if one.is_failed { "PARTITION_FAILED" } else { PROBLEM }, one.problem.clone()?))
    }));
    failures
}

/// A problem that does not fail this command.
pub(super) fn warning(failure: &Failure) -> String {
    format!("{}\n  {}", failure.warning(), failure.fix.as_deref().unwrap_or_default())
}

pub(super) fn notes(findings: &Findings) -> impl Iterator<Item = String> {
    let notes = findings.notes.iter().map(|note| format!("note: {}", escape_line(note)));
    notes.chain(
        findings.not_checked.iter().map(|what| format!("not checked: {}", escape_line(what))),
    )
}

/// The last line of a check. Failures speak for themselves.
pub(super) fn conclusion(findings: &Findings) -> Option<String> {
    match findings.result() {
        Check::Passed => Some("no problems found".to_owned()),
        Check::NotChecked(all) => Some(format!(
            "incomplete: {} could not be made; the others passed",
            units::count(all.len(), "check")
        )),
        Check::Failed(_) => None,
    }
}

/// A line for each reason for which topics stay in a transition.
pub(super) fn waiting_lines(mirror: &MirrorStatus) -> Vec<String> {
    let mut groups = BTreeMap::<_, Vec<String>>::new();
    for topic in &mirror.topics {
        if let Some(reason) = &topic.waiting_for {
            groups.entry(escape_line(reason)).or_default().push(topic.name.clone());
        }
    }
    groups
        .iter()
        .map(|(reason, names)| format!("{}: waiting for {reason}", some_names(names)))
        .collect()
}
