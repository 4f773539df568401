//! Cancels the balancer's own moves that can no longer finish. A later plan chooses a target again.

use super::draft::Draft;
use super::layout::{Group, Role};
use super::targets;
use crate::busy_links::BusyLinks;
use crate::cluster::Reassignment;
use crate::plan::Action;
use crate::reason::{Reason, ReasonKind};

/// A move is cancelled after this many times [`crate::Settings::stall_ms`] without progress.
const STALL_PERIODS: u64 = 5;

fn is_stalled(draft: &Draft<'_>, moving: &Reassignment) -> bool {
    let timeout = draft.conditions.settings.stall_ms().saturating_mul(STALL_PERIODS);
    draft.conditions.remaining(moving.progressed_at, timeout) == 0
}

pub(super) fn cancel(draft: &mut Draft<'_>) {
    let busy = BusyLinks::new(draft.conditions.cluster, |moving| !is_stalled(draft, moving));
    for at in 0..draft.layout.groups.len() {
        if let Some(reason) = reason_to_cancel(draft, &draft.layout.groups[at], &busy) {
            let (topic, partition) = draft.name(at);
            draft.push(Action::Cancel { topic, partition }, reason);
        }
    }
}

fn reason_to_cancel(draft: &Draft<'_>, group: &Group<'_>, busy: &BusyLinks) -> Option<Reason> {
    let moving = group.partition.reassignment.as_ref()?;
    let started_for = moving.reason?.kind;
    // The old replicas must be able to go on alone.
    if group.blocked.is_some() || draft.is_full() {
        return None;
    }
    let settings = draft.conditions.settings;
    let full = targets::max_disk_percent(settings, ReasonKind::BrokerLost).midpoint(100);
    let mut yields_to_repairs = false;
    for &id in &moving.adding {
        let because = |kind| Some(Reason { kind, broker: Some(id) });
        let Some(node) = draft.layout.node(id).filter(|node| !node.lost && !node.is_leaving())
        else {
            return because(ReasonKind::TargetUnavailable);
        };
        if node.is_drained(Role::Replica) && !started_for.may_use_drained() {
            return because(ReasonKind::TargetUnavailable);
        }
        let left = group.partition.bytes_left();
        if node
            .broker
            .disk
            .is_some_and(|disk| disk.used_bytes.saturating_add(left) > disk.bytes_at(full))
        {
            return because(ReasonKind::TargetFull);
        }
        yields_to_repairs |=
            !started_for.is_repair() && draft.budget.is_repairing(draft.layout.position(id)?);
    }
    let stalled = is_stalled(draft, moving) && !busy.is_queued(group.partition, moving);
    (stalled && !yields_to_repairs).then_some(Reason { kind: ReasonKind::Stalled, broker: None })
}
