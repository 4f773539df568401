//! Finds the members that block a group's rebalance, from its describe response. Sends no requests.
//!
//! Consumer and streams groups need only Kafka's fields. Classic groups need Ottla's `BlocksRebalance`.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup as ConsumerGroup,
};
use kafka_protocol::messages::describe_groups_response::DescribedGroup as ClassicGroup;
use kafka_protocol::messages::streams_group_describe_response::{
    Assignment as StreamsAssignment, DescribedGroup as StreamsGroup,
};
use ottla_protocol::messages::BlocksRebalance;

/// The epoch of a static member that has left and keeps its assignment.
const STATIC_LEAVE_EPOCH: i32 = -2;

/// The step that a rebalance awaits from a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AwaitedStep {
    /// A classic member has not rejoined, or a static member has left.
    Rejoin,
    /// The leader of a classic group has not sent the assignment.
    Sync,
    /// The member holds partitions or tasks that are not in its target assignment.
    Revoke,
    /// The member has not reached its target. It may be revoking, which not every response shows.
    Reconcile,
}

/// The members that block a rebalance, by member id.
pub type Blockers = BTreeMap<String, AwaitedStep>;

/// `None` if the group is rebalancing and the broker does not report the members that it waits for.
pub(crate) fn classic_blockers(group: &ClassicGroup) -> Option<Blockers> {
    let mut blockers = Blockers::new();
    let step = match group.group_state.as_str() {
        "PreparingRebalance" => AwaitedStep::Rejoin,
        "CompletingRebalance" => AwaitedStep::Sync,
        _ => return Some(blockers),
    };
    for member in &group.members {
        if BlocksRebalance::read(&member.unknown_tagged_fields)?.0 {
            blockers.insert(member.member_id.to_string(), step);
        }
    }
    Some(blockers)
}

pub(crate) fn consumer_blockers(group: &ConsumerGroup) -> Blockers {
    let members = group.members.iter().map(|member| MemberProgress {
        id: member.member_id.as_str(),
        epoch: member.member_epoch,
        assigned: partitions(&member.assignment),
        target: partitions(&member.target_assignment),
    });
    reconciliation_blockers(group.group_state.as_str(), group.assignment_epoch, members)
}

pub(crate) fn streams_blockers(group: &StreamsGroup) -> Blockers {
    let members = group.members.iter().map(|member| MemberProgress {
        id: member.member_id.as_str(),
        epoch: member.member_epoch,
        assigned: tasks(&member.assignment),
        target: tasks(&member.target_assignment),
    });
    reconciliation_blockers(group.group_state.as_str(), group.assignment_epoch, members)
}

fn partitions(assignment: &Assignment) -> BTreeSet<(&str, i32)> {
    let mut found = BTreeSet::new();
    for topic in &assignment.topic_partitions {
        let name = topic.topic_name.0.as_str();
        found.extend(topic.partitions.iter().map(|index| (name, *index)));
    }
    found
}

/// Each task as its role, subtopology and partition.
fn tasks(assignment: &StreamsAssignment) -> BTreeSet<(usize, &str, i32)> {
    let roles = [&assignment.active_tasks, &assignment.standby_tasks, &assignment.warmup_tasks];
    let mut found = BTreeSet::new();
    for (role, subtopologies) in roles.into_iter().enumerate() {
        for ids in subtopologies {
            let name = ids.subtopology_id.as_str();
            found.extend(ids.partitions.iter().map(|index| (role, name, *index)));
        }
    }
    found
}

/// A member of a consumer or streams group. `T` is a partition or a task.
struct MemberProgress<'a, T> {
    id: &'a str,
    epoch: i32,
    assigned: BTreeSet<T>,
    target: BTreeSet<T>,
}

/// A member stays in an old epoch until it has revoked what it must. A member in the target epoch that lacks
/// part of its target may be waiting for such a member, so it counts only if no member is behind.
fn reconciliation_blockers<'a, T: Ord>(
    state: &str,
    target_epoch: i32,
    members: impl Iterator<Item = MemberProgress<'a, T>>,
) -> Blockers {
    if !matches!(state, "Assigning" | "Reconciling") {
        return Blockers::new();
    }
    let (mut behind, mut incomplete) = (Blockers::new(), Blockers::new());
    for member in members {
        let id = member.id.to_owned();
        if member.epoch == STATIC_LEAVE_EPOCH {
            behind.insert(id, AwaitedStep::Rejoin);
        } else if !member.assigned.is_subset(&member.target) {
            behind.insert(id, AwaitedStep::Revoke);
        } else if member.epoch < target_epoch {
            behind.insert(id, AwaitedStep::Reconcile);
        } else if member.assigned != member.target {
            incomplete.insert(id, AwaitedStep::Reconcile);
        }
    }
    if behind.is_empty() { incomplete } else { behind }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::consumer_group_describe_response::{Member, TopicPartitions};
    use kafka_protocol::messages::describe_groups_response::DescribedGroupMember;
    use kafka_protocol::messages::streams_group_describe_response::{
        Member as StreamsMember, TaskIds,
    };

    use super::*;
    use crate::text;

    fn only(id: &str, step: AwaitedStep) -> Blockers {
        Blockers::from([(id.to_owned(), step)])
    }

    fn consumer(id: &str, epoch: i32, assigned: &[i32], target: &[i32]) -> Member {
        let assignment = |indexes: &[i32]| {
            let topic = TopicPartitions::default().with_partitions(indexes.to_vec());
            Assignment::default().with_topic_partitions(vec![topic])
        };
        Member::default()
            .with_member_id(text(id))
            .with_member_epoch(epoch)
            .with_assignment(assignment(assigned))
            .with_target_assignment(assignment(target))
    }

    #[test]
    fn a_consumer_that_waits_for_another_does_not_block() {
        for (old, expected) in [
            (consumer("old", 2, &[0, 1], &[0]), only("old", AwaitedStep::Revoke)),
            (consumer("old", 2, &[0], &[0]), only("old", AwaitedStep::Reconcile)),
            (consumer("old", -2, &[0, 1], &[0]), only("old", AwaitedStep::Rejoin)),
            (consumer("old", 3, &[0], &[0]), only("new", AwaitedStep::Reconcile)),
        ] {
            let group = ConsumerGroup::default()
                .with_group_state(text("Reconciling"))
                .with_assignment_epoch(3)
                .with_members(vec![old, consumer("new", 3, &[], &[1])]);
            assert_eq!(consumer_blockers(&group), expected);
        }
    }

    #[test]
    fn a_task_that_changes_its_role_must_be_revoked() {
        let task =
            || vec![TaskIds::default().with_subtopology_id(text("0")).with_partitions(vec![0])];
        let member = StreamsMember::default()
            .with_member_id(text("m"))
            .with_assignment(StreamsAssignment::default().with_active_tasks(task()))
            .with_target_assignment(StreamsAssignment::default().with_standby_tasks(task()));
        let mut group = StreamsGroup::default()
            .with_group_state(text("Reconciling"))
            .with_members(vec![member]);
        assert_eq!(streams_blockers(&group), only("m", AwaitedStep::Revoke));
        group.group_state = text("NotReady");
        assert_eq!(streams_blockers(&group), Blockers::new(), "the group waits for topics");
    }

    #[test]
    fn classic_blockers_are_unknown_without_the_tagged_field() {
        let member = DescribedGroupMember::default().with_member_id(text("m"));
        let mut group =
            ClassicGroup::default().with_group_state(text("Stable")).with_members(vec![member]);
        assert_eq!(classic_blockers(&group), Some(Blockers::new()));
        group.group_state = text("CompletingRebalance");
        assert_eq!(classic_blockers(&group), None);
        BlocksRebalance(true).write(&mut group.members[0].unknown_tagged_fields);
        assert_eq!(classic_blockers(&group), Some(only("m", AwaitedStep::Sync)));
    }
}
