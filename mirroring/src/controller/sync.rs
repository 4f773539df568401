//! Copies a mirror's topics, configs, ACLs, quotas and group offsets, and sets or lifts its fence.
//!
//! This runs periodically, after each change of the mirror, and until a cutover has its last copy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::metadata::{MetadataImage, MirrorTopic, TopicImage};
use ottla_mirroring_model::admin::{Findings, Mirror, MirrorState, Phase, Problem};
use ottla_mirroring_model::operations::{self, UpdateTopics};
use ottla_protocol::model::{MonoTime, Uuid};

use super::{Controller, INTERVAL, SHORT_INTERVAL};
use crate::context::{SourceView, TopicScope};
use crate::topic_sync::{TopicSync, TopicsSynced};
use crate::{groups, security};

/// Unchanged group offsets are committed again, so that they do not expire.
const RECOMMIT_INTERVAL: Duration = Duration::from_secs(3_600);

/// The result of one copy.
#[derive(Debug, Default)]
pub(super) struct Synced {
    pub(super) findings: Findings,
    pub(super) groups: Option<usize>,
    /// Concerns promoted topics, so it keeps no other topic from its cutover.
    pub(super) missing_offsets: Option<Problem>,
    /// Some leaders had not reported yet, so group offsets were left out.
    is_partial: bool,
    began: Option<MonoTime>,
    definition: Option<Mirror>,
    /// What keeps every topic from its cutover.
    obstacles: Vec<Problem>,
    topics: BTreeMap<Uuid, SyncedTopic>,
}

#[derive(Debug)]
struct SyncedTopic {
    generation: u64,
    /// Of its group offsets.
    limits: Vec<Option<i64>>,
    obstacle: Option<Problem>,
}

impl Synced {
    /// Whether a status that was asked for at this time can use this copy. An earlier copy will do if it had
    /// the same settings and no problem, so that polls of a healthy mirror cause no further copies.
    fn is_current(&self, definition: &Mirror, asked: MonoTime) -> bool {
        let mut settings = self.definition.clone();
        // The other states copy less, and the polls of a cutover must not be delayed.
        if let Some(own) = settings.as_mut().filter(|_| definition.state != MirrorState::Active) {
            own.state = definition.state;
        }
        let is_healthy =
            self.findings.problems.is_empty() && self.missing_offsets.is_none() && !self.is_partial;
        self.began >= Some(asked) || is_healthy && settings.as_ref() == Some(definition)
    }

    /// `None` unless the topic was copied in this generation, and without an obstacle.
    pub(super) fn limits(&self, topic: Uuid, generation: u64) -> Option<&[Option<i64>]> {
        let own = self.topics.get(&topic).filter(|own| own.generation == generation)?;
        self.obstacles_of(topic).next().is_none().then_some(&own.limits[..])
    }

    fn obstacles_of(&self, topic: Uuid) -> impl Iterator<Item = &Problem> {
        self.obstacles.iter().chain(self.topics.get(&topic).and_then(|own| own.obstacle.as_ref()))
    }
}

impl Controller {
    /// The last copy, if a status that was asked for at this time can use it. Otherwise requests a new one.
    pub(super) fn current_or_request_sync(&self, asked: MonoTime) -> Option<Arc<Synced>> {
        let (image, synced) =
            (self.context.parts.metadata.image(), Arc::clone(&self.synced.lock()));
        let definition = image.mirrors().definitions().get(&self.name);
        // In a status, the source's problem replaces those of the copy.
        if definition.is_none_or(|definition| synced.is_current(definition, asked))
            || self.state.lock().source_problem.is_some()
        {
            return Some(synced);
        }
        self.request_sync(asked);
        None
    }

    fn request_sync(&self, asked: MonoTime) {
        let wanted = &mut self.state.lock().sync_wanted_since;
        *wanted = Some(asked).max(*wanted);
    }

    /// Copies the metadata now, and returns what would keep these topics from their cutover.
    pub(crate) async fn sync_obstacles(&self, topics: &[Uuid]) -> BTreeSet<Problem> {
        let parts = &self.context.parts;
        let asked = parts.clock.mono();
        self.request_sync(asked);
        loop {
            let synced = Arc::clone(&self.synced.lock());
            if synced.began >= Some(asked) {
                return topics.iter().flat_map(|id| synced.obstacles_of(*id)).cloned().collect();
            }
            parts.sleep(SHORT_INTERVAL).await;
        }
    }

    pub(super) async fn keep_synced(&self) {
        let parts = &self.context.parts;
        let version = |image: &MetadataImage| {
            let topics =
                image.mirrors().topics_of(&self.name).map(|(id, state)| (id, state.generation));
            (image.mirrors().definitions().get(&self.name).cloned(), Vec::from_iter(topics))
        };
        let mut recommit_at = parts.clock.now().mono;
        loop {
            let (began, image) = (parts.clock.now().mono, parts.metadata.image());
            // The topics that are being adopted would be reported as conflicts.
            if self.context.adoptions.contains(&self.name) {
                parts.sleep(SHORT_INTERVAL).await;
                continue;
            }
            let is_cutover =
                self.has_phase(|phase| matches!(phase, Phase::Stopping | Phase::FailingBack));
            if is_cutover {
                self.refresh(None).await;
            }
            let recommits = is_cutover || began >= recommit_at;
            let synced = self.sync(&image, recommits).await;
            let synced = synced.unwrap_or_else(|problem| Synced {
                findings: problem.clone().into(),
                obstacles: vec![problem],
                ..Synced::default()
            });
            let definition = image.mirrors().definitions().get(&self.name).cloned();
            self.publish(Synced { began: Some(began), definition, ..synced });
            if recommits {
                recommit_at = began.plus(RECOMMIT_INTERVAL);
            }
            let (seen, ended) = (version(&image), parts.clock.now().mono);
            drop(image);
            let interval = || {
                if is_cutover {
                    INTERVAL / 2
                } else {
                    parts.config.get().broker.mirror.sync_interval
                }
            };
            loop {
                parts.sleep(SHORT_INTERVAL).await;
                if parts.clock.now().mono.since(ended) >= interval()
                    || version(&parts.metadata.image()) != seen
                    || self.state.lock().sync_wanted_since > Some(began)
                {
                    break;
                }
            }
        }
    }

    fn publish(&self, synced: Synced) {
        let problems = synced.findings.problems.clone();
        let before = std::mem::replace(&mut *self.synced.lock(), Arc::new(synced));
        for Problem { cause, fix, .. } in
            problems.iter().filter(|one| !before.findings.problems.contains(one))
        {
            tracing::warn!(mirror = self.name, cause, fix, "the mirror cannot copy all metadata");
        }
    }

    async fn sync(&self, image: &MetadataImage, recommits: bool) -> Result<Synced, Problem> {
        let (parts, mirror) = (&self.context.parts, self.name.as_str());
        let definition =
            operations::definition(image, mirror).map_err(|refusal| refusal.problem)?;
        let topics = operations::select(image, mirror, &[]).map_err(|refusal| refusal.problem)?;
        let view = &self.context.view(mirror, TopicScope::All).await?;
        let mut shared =
            self.sync_fence(view, &topics).await.err().map(Findings::from).unwrap_or_default();
        let sync = TopicSync { parts, view, mirror, definition, adopt: false, is_preview: false };
        let TopicsSynced { mut findings, mut failed, .. } = Box::pin(sync.run()).await?;
        if topics.iter().any(|(_, state)| state.phase.writes_back()) {
            findings.notes.extend(sync.not_written_back());
        }
        if let Some(missing) = sync.missing()? {
            let is_promoting =
                self.has_phase(|phase| matches!(phase, Phase::Promoting | Phase::Stopping));
            match is_promoting && definition.state == MirrorState::CutOver {
                true => shared.problems.push(missing),
                false => findings.notes.push(missing.cause),
            }
        }
        let is_waiting_for_topics = topics.is_empty() && definition.state == MirrorState::Active;
        if is_waiting_for_topics || topics.iter().any(|(_, state)| state.phase.follows_source()) {
            shared.extend(Box::pin(security::copy(parts, &view.client, mirror)).await);
        }
        let (mut limits, mut synced) = (BTreeMap::new(), BTreeMap::new());
        for (topic, own) in &topics {
            let state = self.state.lock();
            let observed =
                state.partitions.get(&topic.id).into_iter().flatten().zip(&own.partitions);
            let each =
                Vec::from_iter(observed.map(|(seen, partition)| seen.offset_limit(own, partition)));
            let known = (0..)
                .zip(&each)
                .filter_map(|(index, limit)| Some(((topic.name.to_string(), index), (*limit)?)));
            limits.extend(known);
            let obstacle = failed.remove(&*topic.name);
            synced.insert(
                topic.id,
                SyncedTopic { generation: own.generation, limits: each, obstacle },
            );
        }
        let copied = Box::pin(groups::copy(parts, &view.client, mirror, &limits, recommits)).await;
        for (topic, own) in &topics {
            if let Some((problem, entry)) =
                copied.obstacle(&topic.name).zip(synced.get_mut(&topic.id))
            {
                findings.problems.extend(own.phase.is_cutting_over().then(|| problem.clone()));
                entry.obstacle.get_or_insert(problem);
            }
        }
        let (groups, missing_offsets) = (copied.count, copied.missing_offsets(mirror));
        shared.extend(copied.findings);
        let obstacles = shared.problems.clone();
        findings.extend(shared);
        let mut copying = topics.iter().filter(|(_, own)| own.phase == Phase::Mirroring);
        Ok(Synced {
            is_partial: copying
                .any(|(topic, _)| synced[&topic.id].limits.iter().all(Option::is_none)),
            findings,
            groups,
            missing_offsets,
            obstacles,
            topics: synced,
            ..Synced::default()
        })
    }

    async fn sync_fence(
        &self,
        view: &SourceView,
        topics: &[(&TopicImage, &Arc<MirrorTopic>)],
    ) -> Result<(), Problem> {
        let (mut set, mut lifted, mut updates) = (Vec::new(), Vec::new(), UpdateTopics::default());
        for (topic, state) in topics {
            match state.phase {
                _ if !state.is_fenced => {}
                Phase::Promoting | Phase::Stopping => set.push(topic.name.to_string()),
                Phase::FailingOver | Phase::Promoted => {}
                _ => {
                    lifted.push(topic.name.to_string());
                    let new = MirrorTopic { is_fenced: false, ..MirrorTopic::clone(state) };
                    updates.0.push((topic.id, Arc::clone(state), new));
                }
            }
        }
        if !lifted.is_empty() {
            security::set_fence(&view.client, &lifted, false).await?;
            self.update_topics(updates).await;
        }
        if !set.is_empty() {
            security::set_fence(&view.client, &set, true).await?;
        }
        Ok(())
    }
}
