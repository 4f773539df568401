//! On the active controller, observes each mirror's partitions, ends phases, and keeps the mirror's status.
//!
//! Invariant: all that must survive a controller failover is in the metadata log.

mod sync;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_coordinator::metadata::{MetadataImage, MirrorTopic, TopicImage};
use ottla_mirroring_model::admin::{MirrorState, MirrorStatus, Phase, Problem, TopicStatus};
use ottla_mirroring_model::cursor::{Stop, with_names};
use ottla_mirroring_model::cutover::{self, Step};
use ottla_mirroring_model::entries::name_some;
use ottla_mirroring_model::operations::{self, Selected, UpdateTopics};
use ottla_mirroring_model::progress::{
    Observed, Report, SourceOffsets, TopicProgress, WRITTEN_BACK_INTERVAL,
};
use ottla_mirroring_model::{link_report, throttle, write_back};
use ottla_protocol::model::{MonoTime, Uuid};
use parking_lot::Mutex;
use tokio::sync::Mutex as AsyncMutex;
use tokio::task::JoinSet;

use self::sync::Synced;
use crate::calls::{self, Poll};
use crate::context::{Context, SourceView, TopicScope, spawn};
use crate::topics::{self, Bounds, SOURCE_TIMEOUT};

const INTERVAL: Duration = Duration::from_secs(1);
/// While clients wait for a cutover.
const SHORT_INTERVAL: Duration = Duration::from_millis(200);

type Running = BTreeMap<String, (Arc<Controller>, JoinSet<()>)>;

/// `None` once the node has stopped.
#[derive(Debug)]
pub(crate) struct Controllers(Mutex<Option<Running>>);

impl Default for Controllers {
    fn default() -> Self {
        Self(Mutex::new(Some(Running::new())))
    }
}

impl Controllers {
    /// Runs one for each mirror while this node is the active controller, and returns them.
    pub(crate) fn reconcile(&self, context: &Arc<Context>) -> Vec<Arc<Controller>> {
        let mut running = self.0.lock();
        let Some(running) = &mut *running else { return Vec::new() };
        let (image, is_active) = (context.parts.metadata.image(), context.parts.is_controller());
        let mirrors = image.mirrors().definitions();
        running.retain(|name, (_, task)| {
            is_active && mirrors.contains_key(name) && task.try_join_next().is_none()
        });
        for name in mirrors.keys().filter(|_| is_active) {
            running.entry(name.clone()).or_insert_with(|| {
                let (last_round, state, synced) = Default::default();
                let (context, name) = (Arc::clone(context), name.clone());
                let controller = Arc::new(Controller { context, name, last_round, state, synced });
                (Arc::clone(&controller), spawn(controller.run()))
            });
        }
        running.values().map(|(controller, _)| Arc::clone(controller)).collect()
    }

    pub(crate) async fn stop(&self) {
        let running = self.0.lock().take().unwrap_or_default();
        for (_, mut task) in running.into_values() {
            task.shutdown().await;
        }
    }
}

#[derive(Debug)]
pub(crate) struct Controller {
    context: Arc<Context>,
    pub(crate) name: String,
    /// When the last complete round began. Held during a round.
    last_round: AsyncMutex<Option<MonoTime>>,
    state: Mutex<State>,
    synced: Mutex<Arc<Synced>>,
}

#[derive(Debug, Default)]
struct State {
    partitions: BTreeMap<Uuid, Vec<Observed>>,
    waiting_for: BTreeMap<Uuid, String>,
    source_problem: Option<Problem>,
    source_bootstrap: Option<String>,
    source_latency: Duration,
    share: Option<f64>,
    /// When reversals' progress is next stored.
    written_back_due: MonoTime,
    /// A request waits for a copy of the metadata that begins at this time or later.
    sync_wanted_since: Option<MonoTime>,
}

impl State {
    /// At most one for each topic that is being copied.
    fn warnings(&self, image: &MetadataImage, mirror: &str) -> Vec<String> {
        let copies =
            image.mirrors().topics_of(mirror).filter(|(_, own)| own.phase == Phase::Mirroring);
        let warnings =
            copies.filter_map(|(id, own)| {
                let (name, observed) =
                    (image.topic_name(id)?, self.partitions.get(&id)?.iter().enumerate());
                Some(name_some(observed.filter_map(|(index, one)| {
                    Some(format!("{name}-{index} {}", one.warning(own)?))
                })))
            });
        warnings.filter(|text| !text.is_empty()).collect()
    }
}

impl Controller {
    async fn run(self: Arc<Self>) {
        let observe = async {
            loop {
                self.refresh(None).await;
                let is_urgent = self.has_phase(|phase| {
                    matches!(phase, Phase::Promoting | Phase::Stopping | Phase::FailingOver)
                });
                self.context.parts.sleep(if is_urgent { SHORT_INTERVAL } else { INTERVAL }).await;
            }
        };
        futures_util::join!(observe, Box::pin(self.keep_synced()));
    }

    fn has_phase(&self, is_wanted: impl Fn(Phase) -> bool) -> bool {
        let image = self.context.parts.metadata.image();
        image.mirrors().topics_of(&self.name).any(|(_, state)| is_wanted(state.phase))
    }

    /// Returns after a round that began after this call. Concurrent callers share one.
    pub(crate) async fn refresh(&self, verify: Option<(u64, Vec<u128>)>) {
        let clock = &self.context.parts.clock;
        let asked = clock.now().mono;
        let mut last = self.last_round.lock().await;
        if verify.is_some() || last.is_none_or(|began| began <= asked) {
            let began = clock.now().mono;
            Box::pin(self.round(verify)).await;
            *last = Some(began);
        }
    }

    /// The order matters for a cutover: the source's offsets are read after all that they have to confirm.
    async fn round(&self, verify: Option<(u64, Vec<u128>)>) {
        let parts = &self.context.parts;
        let (image, synced) = (parts.metadata.image(), Arc::clone(&self.synced.lock()));
        let mut reports = self.poll_brokers(&image, verify).await;
        let now = parts.clock.now();
        let source = self.observe_source().await;
        let (selected, mut steps) =
            (operations::select(&image, &self.name, &[]).unwrap_or_default(), Vec::new());
        {
            let mut state = self.state.lock();
            let mut known = std::mem::take(&mut state.partitions);
            state.source_problem = source.as_ref().err().cloned();
            // A verification after a failback needs to know that there was a reversal.
            let is_failback = selected.iter().any(|(_, own)| own.phase == Phase::FailingBack);
            let stores_written_back = image.stores_mirror_progress()
                && (is_failback || now.mono >= state.written_back_due);
            if stores_written_back {
                state.written_back_due = now.mono.plus(WRITTEN_BACK_INTERVAL);
            }
            let source = source.as_ref().ok();
            if let Some((view, _)) = source {
                state.source_bootstrap = Some(view.client.options().bootstrap.join(","));
                state.source_latency = view.client.latency();
            }
            for &(topic, old) in &selected {
                let mut partitions = known.remove(&topic.id).unwrap_or_default();
                partitions.resize_with(old.partitions.len(), Observed::default);
                for (index, observed) in (0..).zip(&mut partitions) {
                    let offsets = source_offsets(source, topic, old, index);
                    observed.update(old, reports.remove(&(topic.id, index)), offsets, now);
                }
                let found = source
                    .and_then(|(view, _)| topics::find(view, &topic.name, old.source_id).ok());
                let compacted = parts
                    .topics
                    .by_id(topic.id)
                    .filter(|entry| entry.config.cleanup_policy.compact);
                let progress = TopicProgress {
                    state: old,
                    partitions: &partitions,
                    source_partitions: found.map(|found| found.partitions.len()),
                    synced_limits: synced.limits(topic.id, old.generation),
                    tombstone_retention: compacted.map(|entry| entry.config.delete_retention),
                    stores_written_back,
                };
                let (new, waiting_for) = progress.advance(now.mono);
                steps.push(Step { name: &topic.name, old, new, waiting_for });
                state.partitions.insert(topic.id, partitions);
            }
        }
        cutover::keep_together(&mut steps);
        self.take_steps(&selected, steps).await;
    }

    async fn take_steps(&self, topics: &[Selected<'_>], steps: Vec<Step<'_>>) {
        let (mut updates, mut waiting) = (UpdateTopics::default(), BTreeMap::new());
        for (&(topic, old), Step { new, waiting_for, .. }) in topics.iter().zip(steps) {
            if new.phase.to_string() != old.phase.to_string() {
                tracing::info!(mirror = self.name, topic = %topic.name, phase = %new.phase, "a mirror topic changes its phase");
            }
            updates.0.extend((new != **old).then(|| (topic.id, Arc::clone(old), new)));
            waiting.extend(waiting_for.map(|text| (topic.id, text)));
        }
        self.state.lock().waiting_for = waiting;
        self.update_topics(updates).await;
    }

    /// The next round repeats an update that failed.
    async fn update_topics(&self, updates: UpdateTopics) {
        if !updates.0.is_empty()
            && let Err(code) = self.context.parts.metadata.submit(updates).await
        {
            tracing::warn!(
                mirror = self.name,
                error = code.name(),
                "cannot update the mirror's topics"
            );
        }
    }

    async fn poll_brokers(
        &self,
        image: &MetadataImage,
        verify: Option<(u64, Vec<u128>)>,
    ) -> BTreeMap<(Uuid, i32), Report> {
        let share = self.state.lock().share;
        let call = calls::POLL.request(Poll { mirror: self.name.clone(), share, verify });
        let nodes = Vec::from_iter(
            image.brokers().filter(|one| !one.fenced).map(|one| one.registration.id),
        );
        let polls = nodes
            .into_iter()
            .map(|node| calls::to_node(&self.context.parts, node, &call, calls::TIMEOUT));
        let polled = Vec::from_iter(join_all(polls).await.into_iter().flatten());
        let demands = Vec::from_iter(polled.iter().filter_map(|one| one.demand));
        let rate =
            image.mirrors().definitions().get(&self.name).and_then(|one| one.bytes_per_second);
        self.state.lock().share =
            rate.filter(|_| !demands.is_empty()).map(|rate| throttle::share(rate as f64, &demands));
        let mut reports = Vec::from_iter(polled.into_iter().flat_map(|one| one.reports));
        // The latest leader's report replaces the others.
        reports.sort_by_key(|(_, _, report)| report.epoch);
        reports
            .into_iter()
            .map(|(topic, index, report)| ((Uuid::from_u128(topic), index), report))
            .collect()
    }

    async fn observe_source(&self) -> Result<(SourceView, Bounds), Problem> {
        let observe = async {
            let view = self.context.view(&self.name, TopicScope::Mirrored);
            let client = self.context.client(&self.name).await?;
            let view = topics::within_timeout(&self.context.parts.clock, &client, view).await?;
            let bounds = topics::bounds(&view, &Vec::from_iter(&view.cluster.topics)).await;
            Ok((view, bounds))
        };
        let failover = async {
            loop {
                self.context.parts.sleep(INTERVAL / 2).await;
                if self.has_phase(|phase| phase == Phase::FailingOver)
                    && !self
                        .has_phase(|phase| !matches!(phase, Phase::FailingOver | Phase::Promoted))
                {
                    return Problem::new(
                        "the source does not respond",
                        "the failover does not need it",
                    );
                }
            }
        };
        tokio::select! {
            biased;
            observed = observe => observed,
            problem = failover => Err(problem),
        }
    }

    /// As [`Self::latest`], after a new round, and without problems that were corrected before this call.
    pub(crate) async fn fresh_status(
        &self,
        verify: Option<(u64, Vec<u128>)>,
    ) -> Option<MirrorStatus> {
        let parts = &self.context.parts;
        let asked = parts.clock.mono();
        self.current_or_request_sync(asked);
        self.refresh(verify).await;
        loop {
            if let Some(synced) = self.current_or_request_sync(asked) {
                return self.status(&synced);
            }
            // A slow source delays the status no longer than one that does not respond.
            if parts.clock.mono().since(asked) >= SOURCE_TIMEOUT {
                let mut status = self.latest()?;
                let what =
                    "recent changes to topics, groups and ACLs, which were still being copied";
                status.findings.not_checked.push(what.to_owned());
                return Some(status);
            }
            parts.sleep(SHORT_INTERVAL).await;
        }
    }

    /// The current metadata with the last round's observations; `None` if the mirror is deleted.
    pub(crate) fn latest(&self) -> Option<MirrorStatus> {
        let synced = Arc::clone(&self.synced.lock());
        self.status(&synced)
    }

    fn status(&self, synced: &Synced) -> Option<MirrorStatus> {
        let (image, now) = (self.context.parts.metadata.image(), self.context.parts.clock.now());
        let mut findings = synced.findings.clone();
        let (state, unknown) = (self.state.lock(), Observed::default());
        let status = |(topic, own): (&TopicImage, &Arc<MirrorTopic>)| {
            let observed = state
                .partitions
                .get(&topic.id)
                .into_iter()
                .flatten()
                .chain(std::iter::repeat(&unknown));
            let partitions = (0..).zip(&own.partitions).zip(observed);
            TopicStatus {
                name: topic.name.to_string(),
                phase: own.phase,
                waiting_for: state.waiting_for.get(&topic.id).cloned(),
                partitions: partitions
                    .map(|((index, one), seen)| {
                        let mut status = seen.status(own, index, one, now);
                        status.problem =
                            status.problem.map(|found| with_names(found, &self.name, &topic.name));
                        status
                    })
                    .collect(),
            }
        };
        let topics = Vec::from_iter(
            operations::select(&image, &self.name, &[]).ok()?.into_iter().map(status),
        );
        if let Some(problem) = &state.source_problem {
            findings.problems = vec![problem.clone()];
        }
        findings.notes.extend(topics.iter().flat_map(write_back::skipped_notes));
        findings.notes.extend(link_report::reversal_note(&topics, state.source_latency));
        findings.notes.extend(state.warnings(&image, &self.name));
        let fenced = image
            .mirrors()
            .topics_of(&self.name)
            .filter(|(_, own)| own.is_fenced && own.phase == Phase::Promoted);
        let fenced = name_some(fenced.filter_map(|(id, _)| image.topic_name(id)));
        findings.notes.extend((!fenced.is_empty()).then(|| {
            format!("the source's ACLs deny writes to {fenced}, also once the mirror is deleted")
        }));
        let definition = operations::definition(&image, &self.name).ok()?.clone();
        // The source may be shut down after a cutover.
        if definition.state == MirrorState::CutOver
            && topics.iter().all(|topic| topic.phase == Phase::Promoted)
        {
            findings.notes.extend(findings.problems.drain(..).map(|problem| problem.cause));
        }
        findings.problems.extend(synced.missing_offsets.clone());
        let (groups, skips_deleted) = (synced.groups, image.mirrors().skips_deleted(&self.name));
        let (name, source_bootstrap) = (self.name.clone(), state.source_bootstrap.clone());
        Some(MirrorStatus {
            name,
            definition,
            source_bootstrap,
            groups,
            skips_deleted,
            topics,
            findings,
        })
    }
}

fn source_offsets(
    source: Option<&(SourceView, Bounds)>,
    topic: &TopicImage,
    state: &MirrorTopic,
    index: i32,
) -> SourceOffsets {
    let (view, bounds) = source.ok_or(None)?;
    let found = topics::find(view, &topic.name, state.source_id);
    let found = found.map_err(|(Stop::Retry(problem) | Stop::Fail(problem))| problem)?;
    topics::find_partition(found, index)?;
    Ok(bounds.get(&(topic.name.to_string(), index)).cloned().ok_or(None)??)
}
