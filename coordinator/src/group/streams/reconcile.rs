//! Reconciles a member's current tasks with its target (Kafka's `CurrentAssignmentBuilder`).
//!
//! Each heartbeat takes at most one step, and never changes the target.
//!
//! Invariants: an active task is assigned to a new member only after its previous owner has confirmed the
//! revocation. No two members of a process hold the same task, because they share its state on disk.
//!
//! A role change within one member is immediate: a standby that becomes active keeps its state, and the
//! member itself closes and reopens an active task that becomes a standby.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_planted_bugs::PlantedBug;

use super::StreamsGroup;
use super::record::StreamsChange;
use crate::group::classic::StepContext;
use crate::group::members::millis;
use crate::group::model::streams_member::{CurrentTasks, StreamsMember, StreamsMemberState};
use crate::group::model::tasks::{HeldTasks, TaskAssignment, TaskId, Tasks};
use crate::group::reply::{GroupError, GroupRejection};
use crate::group::timers::TimerKind;

/// A reconciliation step under construction.
struct Step<'a> {
    assigned: HeldTasks,
    revoking: HeldTasks,
    /// The tasks that the member gets if it has nothing to revoke first.
    granted: TaskAssignment,
    target: &'a TaskAssignment,
    waits: bool,
}

impl StreamsGroup {
    /// Runs one reconciliation step, given the epoch and, optionally, the tasks that the member reports.
    pub(super) fn reconcile(
        &mut self,
        ctx: &mut StepContext<'_>,
        id: &Arc<str>,
        (epoch, owned): (i32, Option<&TaskAssignment>),
    ) {
        let Some(next) = self.next_tasks(id, epoch, owned) else { return };
        let member = &self.members[id];
        if next == member.current {
            return;
        }
        if member.current.state == StreamsMemberState::Unrevoked {
            let kind = TimerKind::Revocation(Arc::clone(id), member.current.epoch);
            ctx.timers.cancel(&self.id, kind);
        }
        if next.state == StreamsMemberState::Unrevoked {
            let timeout = millis(member.metadata.rebalance_timeout_ms);
            let kind = TimerKind::Revocation(Arc::clone(id), next.epoch);
            ctx.timers.schedule(&self.id, kind, ctx.now.mono.plus(timeout));
        }
        self.write_change(ctx, StreamsChange::Current(Arc::clone(id), Some(next)));
    }

    /// A member in a state written by a later version must rejoin.
    pub(super) fn check_state(
        &self,
        id: &str,
        owned: Option<&TaskAssignment>,
    ) -> Result<(), GroupRejection> {
        let state = self.members.get(id).map(|member| member.current.state);
        let has_nothing = owned.is_some_and(TaskAssignment::is_empty);
        if state != Some(StreamsMemberState::Unknown) || has_nothing {
            return Ok(());
        }
        let message = "The streams group member is in a unknown state. The member must abandon all its \
                       tasks and rejoin.";
        Err(GroupRejection::new(GroupError::FencedMemberEpoch, message))
    }

    fn next_tasks(
        &self,
        id: &Arc<str>,
        known_epoch: i32,
        owned: Option<&TaskAssignment>,
    ) -> Option<CurrentTasks> {
        let current = &self.members.get(id)?.current;
        let stays = match current.state {
            StreamsMemberState::Stable => current.epoch == self.target.epoch,
            StreamsMemberState::Unrevoked => still_owns(&current.revoking, owned),
            StreamsMemberState::Unreleased | StreamsMemberState::Unknown => false,
        };
        (!stays).then(|| self.reconcile_with_target(id, known_epoch, owned))
    }

    /// The member stays in its epoch until it has revoked everything that is not in its target.
    fn reconcile_with_target(
        &self,
        id: &Arc<str>,
        previous_epoch: i32,
        owned: Option<&TaskAssignment>,
    ) -> CurrentTasks {
        let none = TaskAssignment::default();
        let target = self.targets.get(id).unwrap_or(&none);
        let member = &self.members[id];
        let current = &member.current;
        let mut step = self.differences(id, member, target);
        step.change_roles(&current.assigned);
        let has_to_revoke = !step.revoking.is_empty() && still_owns(&step.revoking, owned);
        step.keep_until_active(&current.assigned, has_to_revoke);
        let Step { mut assigned, revoking, granted, waits, .. } = step;
        if has_to_revoke {
            let (epoch, state) = (current.epoch, StreamsMemberState::Unrevoked);
            return CurrentTasks { epoch, previous_epoch, state, assigned, revoking };
        }
        let since = self.target.epoch;
        assigned.active.extend(granted.active.into_iter().map(|task| (task, since)));
        assigned.standby.extend(granted.standby);
        assigned.warmup.extend(granted.warmup);
        let state = if waits { StreamsMemberState::Unreleased } else { StreamsMemberState::Stable };
        let revoking = HeldTasks::default();
        CurrentTasks { epoch: since, previous_epoch, state, assigned, revoking }
    }

    /// Computes the tasks to keep, revoke and grant in each role.
    fn differences<'a>(
        &self,
        id: &Arc<str>,
        member: &StreamsMember,
        target: &'a TaskAssignment,
    ) -> Step<'a> {
        let held = &member.current.assigned;
        let (active, revoked): (BTreeMap<_, _>, BTreeMap<_, _>) = held
            .active
            .iter()
            .map(|(task, since)| (task.clone(), *since))
            .partition(|(task, _)| target.active.contains(task));
        let mut waits = false;
        let mut free = |wanted: Tasks, is_free: &dyn Fn(&TaskId) -> bool| -> Tasks {
            let count = wanted.len();
            let free: Tasks = wanted.into_iter().filter(is_free).collect();
            waits |= free.len() < count;
            free
        };
        let active_wanted = target.active.iter().filter(|task| !held.active.contains_key(*task));
        let granted = TaskAssignment {
            active: free(active_wanted.cloned().collect(), &|task| {
                !self.is_active_elsewhere(task, id) && !self.is_standby_in_process(task, id, member)
            }),
            standby: free(&target.standby - &held.standby, &|task| {
                !self.is_active_in_process(task, id, member)
                    && !self.is_standby_in_process(task, id, member)
            }),
            warmup: free(&target.warmup - &held.warmup, &|task| {
                !held.active.contains_key(task)
                    && !self.is_active_in_process(task, id, member)
                    && !self.is_standby_in_process(task, id, member)
            }),
        };
        let assigned = HeldTasks {
            active,
            standby: &held.standby & &target.standby,
            warmup: &held.warmup & &target.warmup,
        };
        let revoking = HeldTasks {
            active: revoked,
            standby: &held.standby - &target.standby,
            warmup: &held.warmup - &target.warmup,
        };
        Step { assigned, revoking, granted, target, waits }
    }

    /// The other members that hold the task in any role, including pending revocation.
    fn other_holders(&self, task: &TaskId, id: &Arc<str>) -> impl Iterator<Item = &StreamsMember> {
        let all = self.holders.get(task).into_iter().flatten();
        let others = all.filter(move |holder| *holder != id);
        others.filter_map(move |holder| self.members.get(holder))
    }

    /// Whether another member holds the task as active.
    fn is_active_elsewhere(&self, task: &TaskId, id: &Arc<str>) -> bool {
        self.other_holders(task, id).any(|other| is_active(other, task))
    }

    /// Whether another member of the same process has the task active.
    fn is_active_in_process(&self, task: &TaskId, id: &Arc<str>, member: &StreamsMember) -> bool {
        let process = &member.metadata.process_id;
        self.other_holders(task, id)
            .any(|other| other.metadata.process_id == *process && is_active(other, task))
    }

    /// Whether another member of the same process holds the task as standby or warm-up.
    fn is_standby_in_process(&self, task: &TaskId, id: &Arc<str>, member: &StreamsMember) -> bool {
        let process = &member.metadata.process_id;
        self.other_holders(task, id)
            .any(|other| other.metadata.process_id == *process && !is_active(other, task))
    }
}

impl Step<'_> {
    /// Immediately changes the role of tasks that stay with the member.
    fn change_roles(&mut self, held: &HeldTasks) {
        for task in held.active.keys() {
            if let Some(task) = self.granted.standby.take(task) {
                self.assigned.standby.insert(task);
            }
        }
        for task in &held.standby {
            if let Some(task) = self.granted.warmup.take(task) {
                self.revoking.standby.remove(&task);
                self.assigned.warmup.insert(task);
            }
        }
        for task in &held.warmup {
            if let Some(task) = self.granted.standby.take(task) {
                self.revoking.warmup.remove(&task);
                self.assigned.standby.insert(task);
            }
        }
        // Do not revoke a standby or warm-up task that will become active.
        self.revoking.standby.retain(|task| !self.target.active.contains(task));
        self.revoking.warmup.retain(|task| !self.target.active.contains(task));
    }

    /// Keeps a standby or warm-up task until the active task is granted.
    fn keep_until_active(&mut self, held: &HeldTasks, has_to_revoke: bool) {
        let becomes_active = |task: &&TaskId| {
            let is_granted = !has_to_revoke && self.granted.active.contains(*task);
            self.target.active.contains(*task) && !is_granted
        };
        self.assigned.standby.extend(held.standby.iter().filter(becomes_active).cloned());
        self.assigned.warmup.extend(held.warmup.iter().filter(becomes_active).cloned());
    }
}

fn is_active(member: &StreamsMember, task: &TaskId) -> bool {
    let CurrentTasks { assigned, revoking, .. } = &member.current;
    assigned.active.contains_key(task)
        || (revoking.active.contains_key(task) && !PlantedBug::AssignUnrevokedTask.is_active())
}

/// Whether the member still holds a task that it must revoke. True if it does not report its tasks.
fn still_owns(revoking: &HeldTasks, owned: Option<&TaskAssignment>) -> bool {
    owned.is_none_or(|owned| revoking.overlaps(owned))
}
