//! Decides when to compute a streams group's target assignment, and builds the assignor's input.
//!
//! Members get their tasks in `reconcile`.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::record::StreamsChange;
use super::{StreamsGroup, TaskAssignment};
use crate::group::classic::StepContext;
use crate::group::consumer::TargetEpoch;
use crate::group::model::streams_member::TaskOffsets;
use crate::group::reply::{Status, StatusCode};
use crate::group::settings::streams::StreamsGroupSettings;
use crate::group::task_assignor::{MemberSpec, TaskSpec};
use crate::group::timers::TimerKind;

impl StreamsGroup {
    /// Computes the target assignment for the group's epoch. If it is too early, returns a status for the
    /// member instead.
    pub(super) fn update_target(
        &mut self,
        ctx: &mut StepContext<'_>,
        settings: &StreamsGroupSettings,
    ) -> Option<Status> {
        let delayed = |detail: &str| Some(Status::new(StatusCode::AssignmentDelayed, detail));
        if ctx.timers.is_set(&self.id, TimerKind::Join) {
            return delayed("Assignment delayed due to the configured initial rebalance delay.");
        }
        if self.epoch.epoch <= self.target.epoch {
            return None;
        }
        let passed = ctx.now.wall.millis_since(self.target.computed_at);
        // If the clock went backwards, treat the interval as elapsed.
        let is_early = u128::try_from(passed)
            .is_ok_and(|passed| passed < settings.assignment_interval.as_millis());
        if is_early && !self.targets.is_empty() {
            return delayed("Assignment delayed due to the configured assignment interval.");
        }
        self.assign(ctx, settings);
        None
    }

    /// Handles the end of the initial rebalance delay.
    pub(crate) fn on_initial_deadline(&mut self, ctx: &mut StepContext<'_>) {
        if !self.members.is_empty() && self.configured.is_some() {
            let settings = ctx.settings.streams.for_group(&self.id, ctx.image);
            self.update_target(ctx, &settings);
        }
    }

    fn assign(&mut self, ctx: &mut StepContext<'_>, settings: &StreamsGroupSettings) {
        let ready =
            self.configured.as_ref().map(|(_, entry)| entry).filter(|entry| entry.is_ready());
        let mut spec = TaskSpec {
            standby_replicas: usize::try_from(settings.standby_replicas).unwrap_or(usize::MAX),
            subtopologies: BTreeMap::new(),
        };
        if let (Some(configured), Some(topology)) = (ready, &self.topology) {
            for (id, count) in &configured.tasks {
                let entry = topology.subtopologies.get(id);
                let has_state = entry.is_some_and(|entry| !entry.changelog_topics.is_empty());
                spec.subtopologies.insert(Arc::clone(id), (*count, has_state));
            }
        }
        let unknown = TaskOffsets::default();
        let members: Vec<MemberSpec<'_>> = self
            .members
            .iter()
            .map(|(id, member)| MemberSpec {
                process: &member.metadata.process_id,
                previous: &member.current.assigned,
                offsets: &self.offsets.get(id).unwrap_or(&unknown).offsets,
            })
            .collect();
        let targets = settings.assignor.assign(&spec, &members);
        let ids: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for (id, target) in ids.into_iter().zip(targets) {
            if self.targets.get(&id) != Some(&target) {
                self.write_change(ctx, StreamsChange::Target(id, Some(target)));
            }
        }
        let target_epoch = TargetEpoch { epoch: self.epoch.epoch, computed_at: ctx.now.wall };
        self.write_change(ctx, StreamsChange::TargetEpoch(Some(target_epoch)));
    }

    pub(super) fn target_of(&self, id: &str) -> TaskAssignment {
        self.targets.get(id).cloned().unwrap_or_default()
    }
}
