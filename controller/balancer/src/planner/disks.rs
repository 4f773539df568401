//! Moves replicas off disks that are over the limit, until they are some way below it.

use super::draft::Draft;
use super::layout::{Group, Pool, Role, Scope};
use super::targets;
use crate::plan::BlockerKind;
use crate::reason::ReasonKind;

const KIND: ReasonKind = ReasonKind::DiskFull;
/// The largest and the smallest replicas of a broker are each tried this often without success.
const MAX_FAILURES: usize = 64;

pub(super) fn offload_full_disks(draft: &mut Draft<'_>) {
    let recent = |group: &&Group<'_>| {
        group.partition.moved_at.is_some_and(|at| !draft.conditions.has_settled(at))
    };
    let recent: Vec<_> =
        draft.layout.groups.iter().filter(recent).map(|group| group.partition).collect();
    for from in 0..draft.layout.nodes.len() {
        let (node, settings) = (&draft.layout.nodes[from], draft.conditions.settings);
        let Some(disk) = node.broker.disk.filter(|_| node.broker.is_active_and_up()) else {
            continue;
        };
        // The disk's report may still include replicas that have just moved away.
        let elsewhere = recent.iter().filter(|one| !one.replicas.contains(&node.broker.id));
        let freed = elsewhere
            .filter_map(|one| one.size_bytes)
            .fold(node.outgoing_bytes, u64::saturating_add);
        let used = disk.used_bytes.saturating_sub(freed);
        if used > disk.bytes_at(settings.disk_percent) {
            free(
                draft,
                from,
                used.saturating_sub(disk.bytes_at(targets::max_disk_percent(settings, KIND))),
            );
        }
    }
}

fn free(draft: &mut Draft<'_>, from: usize, mut excess: u64) {
    let groups = &draft.layout.groups;
    let held = Pool::ALL.map(|pool| draft.layout.movable(Role::Replica, Scope::Pool(pool), from));
    let held = held.into_iter().flatten().filter(|at| groups[**at].movable);
    let mut by_size: Vec<(u64, usize)> = held.map(|at| (groups[*at].size(), *at)).collect();
    by_size.retain(|(size, _)| *size > 0);
    by_size.sort_unstable();
    let (mut failures, mut blocker) = (0, None);
    while excess > 0 && !by_size.is_empty() && failures < 2 * MAX_FAILURES && !draft.is_queue_full()
    {
        // The smallest replica that is enough, or else the largest.
        let enough = by_size.partition_point(|(size, _)| *size < excess).min(by_size.len() - 1);
        let (size, at) = by_size.remove(if failures < MAX_FAILURES { enough } else { 0 });
        let (layout, members) = (&draft.layout, &draft.layout.groups[at].replicas);
        let cost = |to| (layout.rack_change(members, from, to) <= 0).then_some(0);
        match targets::choose(layout, draft.conditions.settings, at, members, KIND, cost) {
            Ok(to) => {
                draft.replace(at, from, to, KIND);
                excess = excess.saturating_sub(size);
            }
            Err(blocked) => (failures, blocker) = (failures + 1, Some(blocked)),
        }
    }
    if let Some(blocker) = blocker.filter(|_| excess > 0) {
        draft.block_many(blocker, draft.reason(KIND, from), (failures + by_size.len()) as u64);
    }
}

/// Names the brokers that stay below the others' replica count for lack of room.
pub(super) fn explain_uneven_counts(draft: &mut Draft<'_>) {
    let percent = targets::max_disk_percent(draft.conditions.settings, ReasonKind::ReplicaCount);
    let (layout, ready) = (&draft.layout, draft.layout.receivers(Role::Replica));
    let count = |node: &usize| -> usize {
        Pool::ALL.iter().map(|pool| layout.count(Role::Replica, Scope::Pool(*pool), *node)).sum()
    };
    let most = ready.iter().map(count).max().unwrap_or(0);
    for node in ready.iter().filter(|node| count(node) + 2 <= most) {
        let broker = layout.nodes[*node].broker;
        let average = layout.nodes[*node].total_load(Role::Replica) / count(node).max(1) as u64;
        if !layout.nodes[*node].has_space_after_growth(average, percent) {
            let message = format!(
                "broker {} keeps fewer replicas: it is near its disk or partition limit",
                broker.id
            );
            draft.conditions.block(BlockerKind::NearDiskLimit, Some(broker.id), None, message);
        }
    }
}
