//! Copies a mirror's topics, configs, ACLs, quotas and group offsets, and sets or lifts its fence.
//!
//! This runs periodically, after each change of the mirror, and until a cutover has its last copy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::metadata::{MetadataImage, MirrorTopic, TopicImage};
use ottla_mirroring_model::admin::{Findings, MirrorState, Phase, Problem};
use ottla_mirroring_model::operations::{self, UpdateTopics};
use ottla_protocol::model::Uuid;

use super::{Controller, INTERVAL, SHORT_INTERVAL};
use crate::context::{SourceView, TopicScope};
use crate::topic_sync::TopicSync;
use crate::{groups, security};

/// Unchanged group offsets are committed again, so that they do not expire.
const RECOMMIT_INTERVAL: Duration = Duration::from_secs(3_600);

/// The result of one copy.
#[derive(Debug, Default)]
pub(super) struct Synced {
    pub(super) findings: Findings,
    /// For each topic that was copied without a problem: its generation, and the limits of its group offsets.
    complete: BTreeMap<Uuid, (u64, Vec<Option<i64>>)>,
}

impl Synced {
    pub(super) fn limits(&self, topic: Uuid, generation: u64) -> Option<&[Option<i64>]> {
        self.complete.get(&topic).filter(|(at, _)| *at == generation).map(|(_, limits)| &limits[..])
    }
}

impl Controller {
    pub(super) async fn keep_synced(&self) {
        let parts = &self.context.parts;
        let version = |image: &MetadataImage| {
            let topics =
                image.mirrors().topics_of(&self.name).map(|(id, state)| (id, state.generation));
            (image.mirrors().definitions().get(&self.name).cloned(), Vec::from_iter(topics))
        };
        let mut recommit_at = parts.clock.now().mono;
        loop {
            let (image, began) = (parts.metadata.image(), parts.clock.now().mono);
            let is_cutover =
                self.has_phase(|phase| matches!(phase, Phase::Stopping | Phase::FailingBack));
            if is_cutover {
                self.refresh(None).await;
            }
            let recommits = is_cutover || began >= recommit_at;
            let synced = self.sync(&image, recommits).await;
            let synced = synced
                .unwrap_or_else(|problem| Synced { findings: problem.into(), ..Synced::default() });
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
        let (mut findings, failed) = Box::pin(sync.run()).await?;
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
        let (mut limits, mut complete) = (BTreeMap::new(), BTreeMap::new());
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
            complete.extend(
                (!failed.contains(&*topic.name)).then_some((topic.id, (own.generation, each))),
            );
        }
        shared
            .extend(Box::pin(groups::copy(parts, &view.client, mirror, &limits, recommits)).await);
        complete.retain(|_, _| shared.problems.is_empty());
        findings.extend(shared);
        Ok(Synced { findings, complete })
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
