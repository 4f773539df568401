//! `ottla mirror pause`, `resume`, `promote`, `failover`, `reverse` and `delete`: previews an operation,
//! starts it, and waits for its end.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::Client;
use ottla_mirroring_model::admin::{
    Findings, MirrorStatus, Operation, Phase, Request, Response, TopicChange, TopicStatus,
};
use ottla_protocol::error_code::ErrorCode;
use serde_json::json;

use super::requests::{self, Selection};
use super::wait::Waiter;
use super::{losses, problems};
use crate::context::{ConfirmArgs, Confirmation, Context};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::units;

pub(super) const COLUMNS: &[Column] =
    &[Column::text("TOPIC", "topic"), Column::text("FROM", "from"), Column::text("TO", "to")];

pub(super) struct Change<'a> {
    pub(super) command: &'static str,
    pub(super) context: &'a Context,
    pub(super) client: &'a Client,
    pub(super) selection: &'a Selection,
    pub(super) operation: Operation,
}

impl Change<'_> {
    pub(super) async fn run(&self, danger: ConfirmArgs, waits: bool) -> Result<Report, Failure> {
        // With several topics, the refusal for one has also kept the others.
        let deletes_one =
            matches!(self.operation, Operation::Delete { .. }) && self.selection.topics.len() <= 1;
        match self.apply(danger, waits).await {
            Err(absent) if deletes_one && absent.code == ErrorCode::ResourceNotFound.name() => {
                let report = Report { dry_run: danger.dry_run, ..self.table(&[]) };
                Ok(report.note(format!("nothing to delete: {}", absent.message)))
            }
            result => result,
        }
    }

    async fn apply(&self, danger: ConfirmArgs, waits: bool) -> Result<Report, Failure> {
        let mut notes = Vec::new();
        let skips = self.operation == Operation::Resume { skip_deleted: true };
        let prompt = self.prompt();
        // A failover with --yes must not wait for a preview that asks the source.
        if danger.dry_run || skips || (prompt.is_some() && !danger.yes) {
            let changes = self.send(true).await?;
            let mut preview = match self.operation {
                Operation::Promote { .. } | Operation::Reverse { .. } => {
                    self.predict(&changes).await?
                }
                _ => self.report(&changes, true).await?,
            };
            if skips {
                notes = losses::of_skipping(&self.status(&changes, true).await?);
                preview.notes.clone_from(&notes);
            }
            let answer = self.context.confirm(preview, danger, prompt.unwrap_or_default());
            if let Confirmation::Stop(report) = answer {
                return Ok(*report);
            }
        }
        if matches!(self.operation, Operation::Delete { .. })
            && let Ok(status) = self.status(&[], false).await
        {
            // The last chance to see them, such as that of a fence.
            notes.extend(problems::notes(&status.findings));
        }
        let changes = self.send(false).await?;
        if waits {
            return self.wait(changes).await;
        }
        let report = self.report(&changes, false).await?;
        notes.extend(self.still_promoted().await);
        Ok(notes.into_iter().chain(self.started_note()).fold(report, Report::note))
    }

    /// The dry run of a promotion or a reversal. It fails if the real command would not finish.
    async fn predict(&self, changes: &[TopicChange]) -> Result<Report, Failure> {
        let Selection { mirror, topics } = self.selection;
        let request = Request::Preview {
            mirror: mirror.clone(),
            topics: topics.clone(),
            operation: self.operation,
        };
        let mut findings = match requests::call(self.client, &request).await {
            Ok(Response::Preview(findings)) => findings,
            Ok(_) => return Err(requests::bad_response()),
            // Brokers of 0.2.0 refuse the request.
            Err(failure) if failure.exit == Exit::ItemFailed => {
                Findings::not_checked("whether it would finish", failure.message)
            }
            Err(failure) => return Err(failure),
        };
        let mut status = self.status(changes, false).await?;
        let is_promotion = matches!(self.operation, Operation::Promote { .. });
        status.topics.retain(|topic| {
            if is_promotion { topic.phase.follows_source() } else { topic.phase.writes_back() }
        });
        findings.notes.append(&mut status.findings.notes);
        match status.lag().records {
            Some(0) => {}
            Some(lag) => findings
                .notes
                .push(format!("it would wait for {lag} offsets that are not copied yet")),
            None => findings.not_checked.push("the lag: it is unknown".to_owned()),
        }
        status.findings = findings;
        let mut report = self.table(changes).with_errors(problems::of_status(&status));
        report.notes.extend(problems::notes(&status.findings));
        report
            .notes
            .extend(problems::conclusion(&status.findings).filter(|_| report.errors.is_empty()));
        Ok(report)
    }

    /// Resuming the whole mirror may come too late to cancel a promotion.
    async fn still_promoted(&self) -> Option<String> {
        let Selection { mirror, topics } = self.selection;
        if !matches!(self.operation, Operation::Resume { .. }) || !topics.is_empty() {
            return None;
        }
        let request = Request::Status { mirror: Some(mirror.clone()), is_fresh: false };
        let all = requests::status(self.client, &request).await.ok()?.topics.into_iter();
        let names = Vec::from_iter(
            all.filter(|topic| topic.phase == Phase::Promoted).map(|topic| topic.name),
        );
        (!names.is_empty()).then(|| {
            format!(
                "still promoted: {}; `ottla mirror reverse {mirror} --finish` undoes that",
                problems::some_names(&names)
            )
        })
    }

    /// The question before an operation that gives up records.
    const fn prompt(&self) -> Option<&'static str> {
        match self.operation {
            Operation::Failover => Some("Fail over, and give up what is not copied"),
            Operation::Resume { skip_deleted: true } => {
                Some("Skip the records that the source deleted")
            }
            Operation::Delete { delete_topics: true } => {
                Some("Delete the topics that are not promoted")
            }
            _ => None,
        }
    }

    async fn send(&self, dry_run: bool) -> Result<Vec<TopicChange>, Failure> {
        let (mirror, topics) = (self.selection.mirror.clone(), self.selection.topics.clone());
        let request = Request::Change { mirror, topics, operation: self.operation, dry_run };
        match requests::call(self.client, &request).await? {
            Response::Changed(changes) => Ok(changes),
            _ => Err(requests::bad_response()),
        }
    }

    /// The status of the topics that the operation covers.
    async fn status(
        &self,
        changes: &[TopicChange],
        is_fresh: bool,
    ) -> Result<MirrorStatus, Failure> {
        let request = Request::Status { mirror: Some(self.selection.mirror.clone()), is_fresh };
        let mut status = requests::status(self.client, &request).await?;
        let covered: BTreeSet<_> = changes.iter().map(|change| &change.topic).collect();
        status.topics.retain(|topic| covered.contains(&topic.name));
        Ok(status)
    }

    async fn report(&self, changes: &[TopicChange], is_fresh: bool) -> Result<Report, Failure> {
        Ok(match self.operation {
            Operation::Failover => losses::of_failover(&self.status(changes, is_fresh).await?),
            Operation::Promote { .. } | Operation::Reverse { .. } => {
                let status = self.status(changes, false).await?;
                problems::notes(&status.findings).fold(self.table(changes), Report::note)
            }
            _ => self.table(changes),
        })
    }

    fn table(&self, changes: &[TopicChange]) -> Report {
        let rows = changes.iter().map(|TopicChange { topic, from, to }| {
            let to = to.map_or_else(|| json!("deleted"), |phase| json!(phase));
            json!({"topic": topic, "from": from, "to": to})
        });
        Report::table(self.command, COLUMNS, rows.collect())
    }

    async fn wait(&self, mut changes: Vec<TopicChange>) -> Result<Report, Failure> {
        let mut waiter = Waiter::new(self.context, "copied");
        let is_failover = self.operation == Operation::Failover;
        // A note about groups whose offsets differ ends with the cutover.
        let mut notes = BTreeSet::new();
        let mut groups = None;
        let (status, errors) = loop {
            // A failover must not wait for the source.
            let status = self.status(&changes, !is_failover).await?;
            notes.extend(problems::notes(&status.findings));
            groups = status.groups.or(groups);
            let mut pending = status.clone();
            pending.topics.retain(|topic| !self.is_done(&waiter, topic));
            let errors = if is_failover { Vec::new() } else { self.obstacles(&pending) };
            if pending.topics.is_empty() || !errors.is_empty() {
                break (status, errors);
            }
            waiter.pause_copying(&[status]).await?;
        };
        let phases: BTreeMap<_, _> =
            status.topics.iter().map(|one| (&one.name, one.phase)).collect();
        let mut unseen = Vec::new();
        for change in &mut changes {
            match phases.get(&change.topic) {
                Some(phase) => change.to = Some(*phase),
                None => unseen.push(change.topic.clone()),
            }
        }
        let report = if is_failover { losses::of_failover(&status) } else { self.table(&changes) };
        let mut report = report.with_errors(errors);
        if !unseen.is_empty() {
            let message =
                "the result is unknown: the topic was deleted, or you may not describe it";
            report.errors.push(Failure::item(
                problems::some_names(&unseen),
                "UNKNOWN_RESULT",
                message,
            ));
        }
        if !report.errors.is_empty() {
            return Ok(report);
        }
        if !is_failover {
            report.notes.extend(notes);
            report.notes.extend(problems::of_status(&status).iter().map(problems::warning));
        }
        if changes.iter().any(|change| change.from.follows_source())
            && matches!(self.operation, Operation::Promote { .. })
        {
            let groups = groups.map_or_else(
                || "an unknown number of groups".to_owned(),
                |count| units::count(count, "group"),
            );
            report.notes.push(format!("the mirror has copied the offsets of {groups}"));
        }
        Ok(report.note(self.finished_note(changes.len())))
    }

    fn is_done(&self, waiter: &Waiter, topic: &TopicStatus) -> bool {
        let mut partitions = topic.partitions.iter();
        match self.operation {
            Operation::Reverse { finish: true } => topic.phase == Phase::Mirroring,
            Operation::Reverse { finish: false } => {
                topic.phase.writes_back()
                    && partitions.all(|one| waiter.has_reached_first_end(topic, one))
            }
            _ => topic.phase.is_independent(),
        }
    }

    /// Why the unfinished topics will not finish by themselves.
    fn obstacles(&self, pending: &MirrorStatus) -> Vec<Failure> {
        if problems::partitions(pending).any(|(_, one)| one.is_failed) {
            let failures = problems::of_status(pending).into_iter();
            return failures.map(|one| Failure { exit: Exit::ItemFailed, ..one }).collect();
        }
        let cancelled = pending.topics.iter().filter(|topic| match self.operation {
            Operation::Reverse { finish: true } => topic.phase != Phase::FailingBack,
            Operation::Reverse { finish: false } => !topic.phase.writes_back(),
            _ => !matches!(topic.phase, Phase::Promoting | Phase::Stopping),
        });
        let failure = |topic: &TopicStatus| {
            let message = format!("another command intervened, and the topic is {}", topic.phase);
            Failure::item(&topic.name, "CANCELLED", message)
        };
        cancelled.map(failure).collect()
    }

    fn started_note(&self) -> Option<String> {
        let Selection { mirror, topics } = self.selection;
        match self.operation {
            Operation::Pause | Operation::Resume { .. } => None,
            Operation::Delete { .. } => {
                topics.is_empty().then(|| format!("deleted mirror {mirror}"))
            }
            _ => Some(format!("started; `ottla mirror status {mirror} --wait` waits for the end")),
        }
    }

    fn finished_note(&self, topics: usize) -> String {
        let topics = units::count(topics, "topic");
        match self.operation {
            Operation::Reverse { finish: true } => {
                format!(
                    "the source takes the writes for {topics}; restart the clients with its address"
                )
            }
            Operation::Reverse { finish: false } => format!(
                "the source has caught up with {topics}, and keeps following; to move back, stop the \
                 clients and run `ottla mirror reverse {} --finish`",
                self.selection
            ),
            _ => format!("promoted {topics}; start the clients with this cluster's address"),
        }
    }
}
