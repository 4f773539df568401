//! Transfers leadership from brokers in maintenance or with a hanging disk, and back to preferred leaders.

use std::collections::{BTreeMap, BTreeSet};

use ottla_quorum::QuorumRule;

use super::conditions::Pace;
use super::draft::Draft;
use super::layout::Group;
use crate::cluster::{Broker, Fitness};
use crate::plan::{Action, Blocker, BlockerKind};
use crate::reason::{Reason, ReasonKind};
use crate::settings::Mode;
use crate::text;

pub(super) fn transfer(draft: &mut Draft<'_>) {
    let changed = draft.steps().iter().filter_map(|step| step.action.partition());
    let changed: BTreeSet<_> = changed.map(|(topic, index)| (topic.to_owned(), index)).collect();
    let mut waiting = BTreeMap::new();
    for at in 0..draft.layout.groups.len() {
        if draft.is_full() {
            break;
        }
        let Some((to, reason)) = next_leader(draft, &draft.layout.groups[at]) else { continue };
        let unfit = draft.layout.node(to).map(|node| node.broker).filter(|to| !is_fit(draft, to));
        let is_optional = reason.kind == ReasonKind::PreferredLeader;
        let blocker = match unfit {
            Some(broker) => Some(unfit_leader(broker)),
            None => needs_late_voter(draft, &draft.layout.groups[at]).then(|| late_voters(to)),
        };
        if let Some(blocker) = blocker.filter(|_| is_optional) {
            waiting.entry(to).or_insert(blocker).partitions += 1;
            continue;
        }
        let name = draft.name(at);
        if !changed.contains(&name) {
            draft.push(Action::TransferLeader { topic: name.0, partition: name.1, to }, reason);
        }
    }
    draft.conditions.blockers.extend(waiting.into_values());
}

fn is_fit(draft: &Draft<'_>, broker: &Broker) -> bool {
    match broker.fitness {
        Fitness::Good => true,
        Fitness::Recovering { .. } | Fitness::Overloaded => {
            draft.conditions.pace == Pace::Immediate
        }
        Fitness::Slow { .. } => false,
    }
}

/// Whether an election would wait for a slow or overloaded broker, and leave the partition without a leader
/// meanwhile.
fn needs_late_voter(draft: &Draft<'_>, group: &Group<'_>) -> bool {
    let brokers = group.replicas.iter().map(|at| draft.layout.nodes[*at].broker);
    let late =
        brokers.filter(|one| matches!(one.fitness, Fitness::Overloaded | Fitness::Slow { .. }));
    draft.conditions.pace == Pace::Gradual
        && late.count() > QuorumRule::majority_of(group.replicas.len()).tolerated_failures()
}

fn late_voters(to: i32) -> Blocker {
    let message = format!(
        "broker {to} gets its leaders back later: their other replicas are slow or overloaded"
    );
    Blocker {
        kind: BlockerKind::Overloaded,
        broker: Some(to),
        partitions: 0,
        message,
        remaining_ms: None,
    }
}

fn unfit_leader(broker: &Broker) -> Blocker {
    let (state, remaining_ms) = match broker.fitness {
        Fitness::Recovering { left_ms, relapses: 0 } => {
            ("has just been silent or slow".to_owned(), left_ms)
        }
        Fitness::Recovering { left_ms, relapses } => (
            format!("was silent or slow, with {}", text::count(relapses.into(), "relapse")),
            left_ms,
        ),
        Fitness::Slow { .. } => ("is much slower than its peers".to_owned(), None),
        Fitness::Good | Fitness::Overloaded => ("is overloaded".to_owned(), None),
    };
    let message = format!("broker {} gets its leaders back later: it {state}", broker.id);
    let (kind, broker) = (BlockerKind::UnfitLeader, Some(broker.id));
    Blocker { kind, broker, partitions: 0, message, remaining_ms }
}

fn next_leader(draft: &Draft<'_>, group: &Group<'_>) -> Option<(i32, Reason)> {
    let (layout, partition) = (&draft.layout, group.partition);
    let node = layout.node(partition.leader?)?;
    let leader = node.broker;
    // While half of the replicas commit with the witness, no successor would get its vote.
    let in_sync = partition.original().filter(|id| partition.is_in_sync(*id));
    if QuorumRule::majority_of(partition.original().count()).is_half(in_sync.clone().count()) {
        return None;
    }
    let is_replaced =
        leader.disk_hangs() && (node.is_leaving() || (node.lost && draft.conditions.may_repair));
    if is_replaced || (leader.is_up() && leader.is_in_maintenance()) {
        let active = in_sync
            .filter_map(|id| layout.node(id))
            .filter(|node| node.broker.is_active_and_up() && !node.broker.disk_hangs());
        let is_slow = |broker: &Broker| matches!(broker.fitness, Fitness::Slow { .. });
        let to = active.min_by_key(|node| (node.broker.cordoned, is_slow(node.broker)))?.broker.id;
        let kind = if is_replaced { ReasonKind::BrokerLost } else { ReasonKind::Maintenance };
        return Some((to, Reason { kind, broker: Some(leader.id) }));
    }
    let preferred = &layout.nodes[*group.replicas.first()?];
    let to = preferred.broker.id;
    let wanted = draft.conditions.settings.mode == Mode::On && to != leader.id && !group.busy;
    (wanted && leader.is_up() && preferred.ready && partition.is_in_sync(to))
        .then_some((to, Reason { kind: ReasonKind::PreferredLeader, broker: Some(to) }))
}
