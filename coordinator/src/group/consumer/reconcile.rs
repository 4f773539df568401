//! Reconciles a member's current assignment with its target (Kafka's `CurrentAssignmentBuilder`).
//!
//! Each heartbeat takes at most one step, and never changes the target.
//!
//! Invariant: a partition is assigned to a new member only after its previous owner has confirmed the
//! revocation.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_protocol::model::Uuid;

use super::ConsumerGroup;
use super::record::ConsumerChange;
use crate::group::classic::StepContext;
use crate::group::members::millis;
use crate::group::model::consumer_member::{CurrentAssignment, MemberState};
use crate::group::model::partitions::{OwnedPartitions, Partitions, TopicIdPartition};
use crate::group::timers::TimerKind;
use crate::metadata::MetadataImage;

/// The state that a member reports in its request.
pub(super) struct MemberReport<'a> {
    /// The epoch that the member knows.
    pub(super) epoch: i32,
    /// The partitions that the member owns, if it reports them.
    pub(super) owned: Option<&'a Partitions>,
    /// Whether the member's subscription has changed.
    pub(super) resubscribed: bool,
}

impl ConsumerGroup {
    /// Runs one reconciliation step. Returns true if the member's assigned partitions changed.
    pub(super) fn reconcile(
        &mut self,
        ctx: &mut StepContext<'_>,
        id: &Arc<str>,
        report: &MemberReport<'_>,
    ) -> bool {
        let Some(next) = self.next_assignment(id, report, ctx.image) else { return false };
        let member = &self.members[id];
        if next == member.current {
            return false;
        }
        let reassigned = !next.assigned.keys().eq(member.current.assigned.keys());
        let (epoch, state) = (next.epoch, next.state);
        // Members of the classic protocol have deadlines of their own, for JoinGroup and SyncGroup.
        if !member.is_classic() {
            if state == MemberState::Unrevoked {
                let timeout = millis(member.metadata.rebalance_timeout_ms);
                let deadline = ctx.now.mono.plus(timeout);
                let kind = TimerKind::Revocation(Arc::clone(id), epoch);
                ctx.timers.schedule(&self.id, kind, deadline);
            }
            if member.current.state == MemberState::Unrevoked
                && (state, epoch) != (member.current.state, member.current.epoch)
            {
                let kind = TimerKind::Revocation(Arc::clone(id), member.current.epoch);
                ctx.timers.cancel(&self.id, kind);
            }
        }
        self.write_change(ctx, ConsumerChange::Current(Arc::clone(id), Some(next)));
        reassigned
    }

    fn next_assignment(
        &self,
        id: &Arc<str>,
        report: &MemberReport<'_>,
        image: &MetadataImage,
    ) -> Option<CurrentAssignment> {
        let current = &self.members.get(id)?.current;
        let stays = match current.state {
            MemberState::Stable => current.epoch == self.target.epoch,
            MemberState::Unrevoked => still_owns(&current.revoking, report.owned),
            MemberState::Unreleased | MemberState::Unknown => false,
        };
        if stays && !report.resubscribed {
            return None;
        }
        let subscribed = self.subscribed_ids(id, image);
        match stays {
            true => revoke_unsubscribed(current, report, &subscribed),
            false => Some(self.reconcile_with_target(id, report, &subscribed)),
        }
    }

    fn subscribed_ids(&self, id: &Arc<str>, image: &MetadataImage) -> BTreeSet<Uuid> {
        let topics = self.members.get(id).into_iter().flat_map(|member| self.topics_of(member));
        topics.filter_map(|name| image.topic(name)).map(|topic| topic.id).collect()
    }

    /// The member stays in its epoch until it has revoked everything that is not in its target.
    fn reconcile_with_target(
        &self,
        id: &Arc<str>,
        report: &MemberReport<'_>,
        subscribed: &BTreeSet<Uuid>,
    ) -> CurrentAssignment {
        // The target may be older than the member's subscription.
        let target = self.targets.get(id).into_iter().flatten();
        let target: Partitions =
            target.filter(|partition| subscribed.contains(&partition.topic)).copied().collect();
        let current = &self.members[id].current;
        let (mut assigned, revoking): (OwnedPartitions, OwnedPartitions) =
            current.assigned.iter().partition(|(partition, _)| target.contains(*partition));
        let previous_epoch = report.epoch;
        if !revoking.is_empty() && still_owns(&revoking, report.owned) {
            let (epoch, state) = (current.epoch, MemberState::Unrevoked);
            return CurrentAssignment { epoch, previous_epoch, state, assigned, revoking };
        }
        let is_free = |partition: &TopicIdPartition| {
            self.owners.get(partition).is_none_or(|owner| owner == id)
        };
        let mut state = MemberState::Stable;
        for partition in target {
            if assigned.contains_key(&partition) {
                continue;
            }
            if is_free(&partition) {
                assigned.insert(partition, self.target.epoch);
            } else {
                state = MemberState::Unreleased;
            }
        }
        let epoch = self.target.epoch;
        CurrentAssignment {
            epoch,
            previous_epoch,
            state,
            assigned,
            revoking: OwnedPartitions::new(),
        }
    }

    /// Whether the member waits for partitions that others hold.
    pub(super) fn awaits_release(&self, id: &Arc<str>) -> bool {
        let (Some(member), Some(target)) = (self.members.get(id), self.targets.get(id)) else {
            return false;
        };
        member.current.state == MemberState::Unreleased
            && target
                .iter()
                .any(|partition| self.owners.get(partition).is_some_and(|owner| owner != id))
    }
}

/// Revokes the partitions of unsubscribed topics at once, without waiting for the next target.
fn revoke_unsubscribed(
    current: &CurrentAssignment,
    report: &MemberReport<'_>,
    subscribed: &BTreeSet<Uuid>,
) -> Option<CurrentAssignment> {
    let (assigned, dropped): (OwnedPartitions, OwnedPartitions) =
        current.assigned.iter().partition(|(partition, _)| subscribed.contains(&partition.topic));
    if dropped.is_empty() {
        return None;
    }
    let next = CurrentAssignment { previous_epoch: report.epoch, assigned, ..current.clone() };
    let mut revoking = current.revoking.clone();
    revoking.extend(dropped);
    if !still_owns(&revoking, report.owned) {
        return Some(next);
    }
    Some(CurrentAssignment { state: MemberState::Unrevoked, revoking, ..next })
}

/// Whether the member still owns a partition that it must revoke. True if it does not report its partitions.
fn still_owns(revoking: &OwnedPartitions, owned: Option<&Partitions>) -> bool {
    owned.is_none_or(|owned| owned.iter().any(|partition| revoking.contains_key(partition)))
}
