//! Copies a mirror's topics, configs, ACLs, quotas and group offsets, and sets or lifts its fence.
//!
//! This runs periodically, after each change of the mirror, and until a cutover has its last copy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::metadata::{MetadataImage, MirrorTopic, TopicImage};
use ottla_mirroring_model::admin::{Findings, MirrorState, Phase, Problem};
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
    began: Option<MonoTime>,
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
    /// Copies the metadata now, and returns what would keep these topics from their cutover.
    pub(crate) async fn sync_obstacles(&self, topics: &[Uuid]) -> BTreeSet<Problem> {
        let parts = &self.context.parts;
        let asked = parts.clock.mono();
        self.state.lock().is_sync_wanted = true;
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
            self.state.lock().is_sync_wanted = false;
            let (image, began) = (parts.metadata.image(), parts.clock.now().mono);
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
            let synced = Synced { began: Some(began), ..synced };
            let before = std::mem::replace(&mut *self.synced.lock(), Arc::new(synced));
            let problems = self.synced.lock().findings.problems.clone();
            for Problem { cause, fix, .. } in
                problems.iter().filter(|one| !before.findings.problems.contains(one))
            {
                tracing::warn!(
                    mirror = self.name,
                    cause,
                    fix,
                    "the mirror cannot copy all metadata"
                );
            }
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
                    || self.state.lock().is_sync_wanted
                {
                    break;
                }
            }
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
        Ok(Synced { findings, groups, missing_offsets, began: None, obstacles, topics: synced })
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
