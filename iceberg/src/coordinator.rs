//! One table's coordinator: runs rounds and maintenance, and publishes the status.
//!
//! Invariant: files are committed only onto the version that they were written for. After a conflict, the
//! records are converted again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_config::iceberg::Mode;
use ottla_iceberg_model::metadata::Change;
use ottla_iceberg_model::partitioning;
use ottla_iceberg_model::round::{Assignment, Converted, Outcome, Target};
use ottla_iceberg_model::snapshot::Edit;
use ottla_iceberg_model::status::Problem;
use ottla_protocol::model::{MonoTime, NodeId};
use parking_lot::Mutex;

use crate::calls;
use crate::context::{Context, TopicTable};
use crate::erasure::{Admission, Eraser};
use crate::maintenance::{Maintenance, period};
use crate::survey::{Published, Survey};
use crate::sweep::Sweeper;
use crate::table::Table;
use crate::writer::Schemas;

/// The shortest pause, unless there is a backlog.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(15);
const RELOAD_INTERVAL: Duration = Duration::from_secs(45);
/// A leader change or a conflict passes within this time, and is not reported.
const PROBLEM_DELAY: Duration = Duration::from_secs(3);

struct Coordinator<'a> {
    context: &'a Arc<Context>,
    topic: &'a TopicTable,
    published: Arc<Mutex<Published>>,
    maintenance: Maintenance,
    eraser: Eraser,
    admission: Admission,
    sweeper: Sweeper,
    /// A commit has failed. An empty one must succeed next, or a catalog that refuses commits would make each
    /// retry leave orphans.
    must_test_commit: bool,
    failing_since: Option<MonoTime>,
}

/// What a round achieved.
#[derive(Default)]
struct Step {
    has_advanced: bool,
    has_rows: bool,
    has_backlog: bool,
    problems: Vec<Problem>,
}

pub(crate) async fn run(
    context: Arc<Context>,
    survey: Arc<Survey>,
    topic: TopicTable,
    published: Arc<Mutex<Published>>,
) {
    let mut coordinator = Coordinator {
        context: &context,
        topic: &topic,
        published,
        maintenance: Maintenance::default(),
        eraser: Eraser::default(),
        admission: Admission::default(),
        sweeper: Sweeper::default(),
        must_test_commit: false,
        failing_since: None,
    };
    let (parts, mut table) = (&context.parts, None);
    // Half of the lag is for the round itself.
    let interval = topic.config.lag / 2;
    loop {
        let began = parts.clock.mono();
        if coordinator.published.lock().begin_round(began) {
            // No later round would notice that another engine has rolled the table back.
            table = None;
        }
        let step = Box::pin(coordinator.step(&mut table)).await;
        let step =
            step.unwrap_or_else(|problem| Step { problems: vec![problem], ..Step::default() });
        let failing_for = coordinator.publish_problems(step.problems, began);
        if step.has_backlog && step.has_advanced {
            tokio::task::yield_now().await;
            continue;
        }
        let pause = failing_for.map_or(interval, |span| span.min(BACKOFF_MAX).min(interval));
        // The first records of an idle topic need not wait.
        let is_idle = !step.has_rows && failing_for.is_none();
        let ended = parts.clock.mono();
        parts.sleep(PAUSE_MIN).await;
        let is_requested = || coordinator.published.lock().is_round_requested;
        let is_due = || is_requested() || (is_idle && survey.has_seen_lag(&topic, ended));
        while !step.has_backlog && parts.clock.mono().since(began) < pause && !is_due() {
            parts.sleep(PAUSE_MIN).await;
        }
    }
}

impl<'a> Coordinator<'a> {
    /// An idle or failing table is loaded again, because someone may have changed or deleted it.
    async fn step(&mut self, kept: &mut Option<Table<'a>>) -> Result<Step, Problem> {
        let (now, age_max) =
            (self.context.parts.clock.mono(), RELOAD_INTERVAL.min(period(self.context)));
        let mut table = match kept.take().filter(|table| now.since(table.confirmed_at) < age_max) {
            Some(table) => table,
            None => Table::open(self.context, self.topic).await?,
        };
        self.publish_table(&table)?;
        let step = self.advance(&mut table).await;
        self.must_test_commit |= step.is_err() || table.is_stale();
        self.publish_table(&table)?;
        if step.as_ref().is_ok_and(|step| step.problems.is_empty()) && !table.is_stale() {
            *kept = Some(table);
        }
        step
    }

    async fn advance(&mut self, table: &mut Table<'_>) -> Result<Step, Problem> {
        let mut notes = self.prepare(table).await?;
        notes.extend(self.maintenance.note.clone());
        // Before the round, so that no status shows the rows of a split field without its note.
        self.published.lock().notes = notes;
        let began = self.context.parts.clock.mono();
        let requested = self.published.lock().erasures.requested();
        if let Some(request) = &requested {
            Box::pin(self.admission.note(self.context, self.topic, request.id)).await;
        }
        let mut step = self.round(table).await?;
        self.publish_table(table)?;
        let is_complete = !step.has_backlog && step.problems.is_empty();
        if is_complete {
            self.published.lock().complete_at = Some(began);
        }
        Box::pin(table.expire(&self.sweeper.swept)).await?;
        let mut admitted = None;
        if let Some(request) = requested.filter(|_| is_complete) {
            let ends = self.admission.admit(&request, &table.progress()?, began);
            self.published.lock().is_round_requested |= ends.is_none();
            admitted = ends.map(|ends| (request, ends));
        }
        let erasing = self.eraser.run(self.context, table, &self.published, admitted);
        // A merge would make files that have to be searched again.
        if Box::pin(erasing).await || table.is_stale() {
            return Ok(Step { has_backlog: true, ..step });
        }
        self.sweeper.start_if_due(self.context, table.metadata());
        Box::pin(self.maintenance.run_if_due(table, &self.topic.config)).await;
        step.has_backlog |= self.maintenance.has_backlog;
        Ok(step)
    }

    /// Makes the table match the topic's config, and returns notes on its columns and partitions.
    async fn prepare(&mut self, table: &mut Table<'_>) -> Result<Vec<String>, Problem> {
        let mut columns = table.columns(&self.topic.config)?.with_kafka_columns();
        if self.topic.config.mode == Mode::Json {
            columns.add_declared_columns();
        } else if self.topic.config.mode == Mode::Schema {
            let schemas = Schemas::new(&self.context.parts.registry, self.topic);
            columns = schemas.follow_deletions(columns).await;
        }
        let column_notes = columns.notes();
        table.commit_columns(columns).await?;
        let metadata = table.metadata();
        let known = (&metadata.partition_specs[..], metadata.last_partition_id);
        let (spec, notes) = partitioning::resolve(
            &self.topic.config.partition_by,
            &metadata.columns()?.schema,
            known,
        );
        if spec.fields != metadata.spec(metadata.default_spec_id)?.fields {
            table.commit(Change { spec: Some(spec), ..Change::default() }).await?;
        }
        let is_new = table.metadata().current_snapshot().is_none();
        if is_new {
            tracing::info!(
                topic = self.topic.id.topic,
                location = table.metadata().location,
                "created an Iceberg table"
            );
        }
        if self.must_test_commit || is_new {
            table.commit_snapshot(&table.target(), &Edit::default(), None).await?;
            self.must_test_commit = false;
        }
        Ok([column_notes, notes].concat())
    }

    async fn round(&self, table: &mut Table<'_>) -> Result<Step, Problem> {
        let (target, before) = (table.target(), table.progress()?);
        let mut outcome = Outcome::new(before.clone());
        let assignments = self.assign(table, &target, &mut outcome)?;
        let responses =
            join_all(assignments.iter().map(|(node, assignment)| self.call(*node, assignment)))
                .await;
        for (assignment, response) in assignments.values().zip(responses) {
            outcome.add(assignment, response);
        }
        let has_offsets = outcome.progress != before;
        if has_offsets {
            table.commit_snapshot(&target, &outcome.edit, Some(&outcome.progress)).await?;
        }
        for gap in &outcome.new_gaps {
            tracing::warn!(topic = self.topic.id.topic, %gap, "an Iceberg table differs from its topic");
        }
        let has_columns = outcome.columns.is_some();
        if let Some(columns) = outcome.columns {
            table.commit_columns(columns).await?;
        }
        Ok(Step {
            has_advanced: has_offsets || has_columns,
            has_rows: !outcome.edit.added.is_empty(),
            has_backlog: outcome.has_backlog,
            problems: outcome.problems,
        })
    }

    fn assign(
        &self,
        table: &Table<'_>,
        target: &Target,
        outcome: &mut Outcome,
    ) -> Result<BTreeMap<NodeId, Assignment>, Problem> {
        let metadata = table.metadata();
        let empty = Assignment {
            table: self.topic.id.clone(),
            target: target.clone(),
            manifest_list: metadata
                .current_snapshot()
                .map(|snapshot| snapshot.manifest_list.clone())
                .unwrap_or_default(),
            columns: table.columns(&self.topic.config)?,
            spec: metadata.spec(metadata.default_spec_id)?.clone(),
            partitions: BTreeMap::new(),
        };
        let mut assignments = BTreeMap::new();
        for (partition, leader) in (0..).zip(self.context.leaders(self.topic)) {
            let Some(leader) = leader else {
                outcome.problems.push(Problem::in_partition(partition, "it has no leader"));
                continue;
            };
            let assignment = assignments.entry(leader).or_insert_with(|| empty.clone());
            assignment.partitions.insert(partition, outcome.progress.position(partition));
        }
        Ok(assignments)
    }

    async fn call(&self, node: NodeId, assignment: &Assignment) -> Result<Converted, Problem> {
        let call = calls::CONVERT.request(Box::new(assignment.clone()));
        calls::send(&self.context.parts, node, &call, calls::CONVERT_TIMEOUT).await?
    }

    fn publish_table(&self, table: &Table<'_>) -> Result<(), Problem> {
        let progress = table.progress()?;
        let topic = self.context.parts.topics.by_id(self.topic.topic_id);
        let is_compacted = topic.is_some_and(|topic| topic.config.cleanup_policy.compact);
        let mut published = self.published.lock();
        published.offsets = progress
            .positions
            .iter()
            .map(|(partition, position)| (*partition, position.next))
            .collect();
        published.contents = Some(table.contents(progress, is_compacted));
        published.maintenance_problems =
            [self.eraser.problem(), self.maintenance.problem(table), self.sweeper.problem()]
                .into_iter()
                .flatten()
                .collect();
        Ok(())
    }

    /// Returns how long there have been problems.
    fn publish_problems(
        &mut self,
        mut problems: Vec<Problem>,
        began: MonoTime,
    ) -> Option<Duration> {
        self.failing_since = problems.first().map(|_| self.failing_since.unwrap_or(began));
        let failing_for =
            self.failing_since.map(|since| self.context.parts.clock.mono().since(since));
        let topic = &self.topic.id.topic;
        if let Some(problem) = problems.first().filter(|_| failing_for < Some(PROBLEM_DELAY)) {
            tracing::debug!(topic, %problem, "a round of an Iceberg table failed");
            problems.clear();
        }
        problems.dedup();
        let mut published = self.published.lock();
        match (published.problems.first(), problems.first()) {
            (None, Some(problem)) => {
                tracing::warn!(topic, %problem, "an Iceberg table cannot be updated")
            }
            (Some(_), None) => tracing::info!(topic, "an Iceberg table is updated again"),
            _ => {}
        }
        (published.problems, published.round_began) = (problems, None);
        failing_for
    }
}
