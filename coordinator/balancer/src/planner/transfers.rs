//! Transfers leadership from brokers in maintenance or with a hanging disk, and back to preferred leaders.

use std::collections::BTreeSet;

use super::draft::Draft;
use super::layout::Group;
use crate::plan::Action;
use crate::reason::{Reason, ReasonKind};
use crate::settings::Mode;

pub(super) fn transfer(draft: &mut Draft<'_>) {
    let changed = draft.steps().iter().filter_map(|step| step.action.partition());
    let changed: BTreeSet<_> = changed.map(|(topic, index)| (topic.to_owned(), index)).collect();
    for at in 0..draft.layout.groups.len() {
        if draft.is_full() {
            return;
        }
        let Some((to, reason)) = next_leader(draft, &draft.layout.groups[at]) else { continue };
        let name = draft.name(at);
        if !changed.contains(&name) {
            draft.push(Action::TransferLeader { topic: name.0, partition: name.1, to }, reason);
        }
    }
}

fn next_leader(draft: &Draft<'_>, group: &Group<'_>) -> Option<(i32, Reason)> {
    let (layout, partition) = (&draft.layout, group.partition);
    let node = layout.node(partition.leader?)?;
    let leader = node.broker;
    let is_replaced =
        leader.disk_hangs() && (node.is_leaving() || (node.lost && draft.conditions.may_repair));
    if is_replaced || (leader.is_up() && leader.is_in_maintenance()) {
        let in_sync = partition.original().filter(|id| partition.is_in_sync(*id));
        let active = in_sync
            .filter_map(|id| layout.node(id))
            .filter(|node| node.broker.is_active_and_up() && !node.broker.disk_hangs());
        let to = active.min_by_key(|node| node.broker.cordoned)?.broker.id;
        let kind = if is_replaced { ReasonKind::BrokerLost } else { ReasonKind::Maintenance };
        return Some((to, Reason { kind, broker: Some(leader.id) }));
    }
    let preferred = &layout.nodes[*group.replicas.first()?];
    let to = preferred.broker.id;
    let wanted = draft.conditions.settings.mode == Mode::On && to != leader.id && !group.busy;
    (wanted && leader.is_up() && preferred.ready && partition.is_in_sync(to))
        .then_some((to, Reason { kind: ReasonKind::PreferredLeader, broker: Some(to) }))
}
