//! `ottla mirror verify`: has the leaders compare their logs with the source's, and reports the verdicts.
//!
//! Invariant: a partition that could not be compared fails the command.

use ottla_client::Client;
use ottla_mirroring_model::admin::{
    MirrorStatus, PartitionStatus, Problem, Request, TopicStatus, Verdict,
};
use ottla_mirroring_model::summary::Lag;
use ottla_protocol::check::Check;
use serde_json::{Value, json};

use super::problems;
use super::requests::{self, Selection};
use super::wait::Waiter;
use crate::context::Context;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::{units, user};

pub(super) const NAME: &str = "mirror verify";
pub(super) const COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("COMPARED", "compared"),
    Column::number("NOT-COPIED", "not_copied"),
    Column::text("RESULT", "result"),
    Column::number("NOT-COMPARED", "not_compared"),
];

pub(super) async fn run(
    context: &Context,
    client: &Client,
    Selection { mirror, topics }: &Selection,
) -> Result<Report, Failure> {
    // Small enough for every JSON reader.
    let id = u32::from_be_bytes(user::random_bytes()?).into();
    let request = Request::Verify { mirror: mirror.clone(), topics: topics.clone(), id };
    let mut waiter = Waiter::new(context, "compared");
    loop {
        let mut status = requests::status(client, &request).await?;
        status.topics.retain(|topic| topics.is_empty() || topics.contains(&topic.name));
        for partition in status.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            partition.verification.take_if(|earlier| earlier.id != id);
        }
        if problems::partitions(&status).all(|(_, one)| verdict(one).is_some()) {
            // They may name topics that are not copied at all.
            status.findings.problems.retain(|_| topics.is_empty());
            return Ok(report(&status));
        }
        let (mut left, mut silent) = (0_i64, Vec::new());
        for (topic, partition) in problems::partitions(&status) {
            match &partition.verification {
                Some(one) if one.result.is_some() => {}
                Some(one) => left = left.saturating_add(one.total.saturating_sub(one.compared)),
                None => silent.push(problems::partition_name(topic, partition)),
            }
        }
        let pending = (!silent.is_empty())
            .then(|| format!("{}: waiting for a leader", problems::some_names(&silent)));
        waiter.pause(compared(&status.topics), left, pending.as_slice()).await?;
    }
}

fn verdict(partition: &PartitionStatus) -> Option<&Verdict> {
    partition.verification.as_ref()?.result.as_ref()
}

fn compared<'a>(topics: impl IntoIterator<Item = &'a TopicStatus>) -> i64 {
    let partitions = topics.into_iter().flat_map(|topic| &topic.partitions);
    partitions
        .flat_map(|one| &one.verification)
        .map(|one| one.compared)
        .fold(0, i64::saturating_add)
}

fn row(topic: &TopicStatus) -> Value {
    let results = topic
        .partitions
        .iter()
        .map(|one| verdict(one).map_or(Check::NotChecked("no result"), Verdict::result));
    let result = match Check::from_iter(results) {
        Check::Passed => "same",
        Check::NotChecked(_) => "unknown",
        Check::Failed(_) => "differs",
    };
    let not_compared: Option<i64> =
        topic.partitions.iter().map(|one| one.verification.as_ref()?.not_compared).sum();
    let (compared, not_copied) = (compared([topic]), topic.lag().records);
    json!({"topic": topic.name, "compared": compared, "not_copied": not_copied, "result": result, "not_compared": not_compared})
}

fn report(mirror: &MirrorStatus) -> Report {
    let mut failures = problems::grouped(mirror, |partition| match verdict(partition)? {
        Verdict::Same if partition.is_failed => {
            Some(("PARTITION_FAILED", partition.problem.clone()?))
        }
        Verdict::Same => None,
        Verdict::Differs(cause) => {
            let fix =
                "export what you need; deleting a topic that is not promoted starts a new copy";
            Some(("DIFFERS", Problem::new(cause, fix)))
        }
        Verdict::Unknown(cause) => {
            let fix = "fix what `ottla mirror status` reports, and verify again";
            Some(("NOT_VERIFIED", Problem::new(cause, fix)))
        }
    });
    failures.extend(problems::of_findings(&mirror.name, &mirror.findings));
    if mirror.topics.is_empty() {
        let message = "the mirror has no topic that you may describe";
        failures.push(Failure::new("NOT_VERIFIED", message, Exit::ConditionNotMet));
    }
    let lag = Lag::of(mirror.topics.iter().flat_map(|topic| &topic.partitions)).records;
    let summary = format!(
        "compared {} offsets in {}{}; not yet copied: {}",
        compared(&mirror.topics),
        units::count(problems::partitions(mirror).count(), "partition"),
        if failures.is_empty() { ", and found no difference" } else { "" },
        lag.map_or_else(|| "unknown".to_owned(), |lag| lag.to_string()),
    );
    let rows = mirror.topics.iter().map(row).collect();
    Report::table(NAME, COLUMNS, rows).note(summary).with_errors(failures)
}
