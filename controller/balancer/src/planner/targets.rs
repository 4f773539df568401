//! Chooses the broker for a new replica, and defines how full a move may make its disk. That limit depends on
//! the move's reason: a repair may use more space than evening out the load.

use super::layout::{Layout, Role, Scope};
use crate::plan::BlockerKind;
use crate::reason::ReasonKind;
use crate::settings::Settings;

/// The disk use, in percent, up to which a rule adds replicas. The gap below the limit keeps retention's
/// rising and falling sizes from moving replicas back and forth.
pub(super) fn max_disk_percent(settings: &Settings, kind: ReasonKind) -> u8 {
    let limit = settings.disk_percent.min(100);
    match kind {
        // A missing replica is a greater risk than a disk somewhat over the limit.
        ReasonKind::BrokerLost | ReasonKind::ReplicationFactor => limit.midpoint(100),
        ReasonKind::DiskFull | ReasonKind::ReplicaCount | ReasonKind::ReplicaBytes => {
            limit - limit / 16
        }
        _ => limit,
    }
}

/// The best broker outside `members` for partition `at`: by rack, disk limit, the topic's count and the
/// pool's count. A drained broker comes last. `rack_cost` ranks a broker's rack, or rejects it with `None`.
pub(super) fn choose(
    layout: &Layout<'_>,
    settings: &Settings,
    at: usize,
    members: &[usize],
    kind: ReasonKind,
    rack_cost: impl Fn(usize) -> Option<i8>,
) -> Result<usize, BlockerKind> {
    let (group, percent) = (&layout.groups[at], max_disk_percent(settings, kind));
    let (mut best, mut blocker) = (None, BlockerKind::TooFewBrokers);
    for (position, node) in layout.nodes.iter().enumerate() {
        if !node.is_candidate() || members.contains(&position) {
            continue;
        }
        if node.broker.disk.is_some() && !node.has_space(group.size(), percent) {
            blocker = BlockerKind::NoRoom;
            continue;
        }
        let Some(cost) = rack_cost(position) else {
            if blocker == BlockerKind::TooFewBrokers {
                blocker = BlockerKind::TooFewRacks;
            }
            continue;
        };
        // Waiting for a broker in the right rack is better than copying twice. But maintenance has no
        // deadline, so a lost replica does not wait for its end.
        let waits = !node.ready || node.broker.disk.is_none();
        let order =
            (kind == ReasonKind::BrokerLost && node.broker.is_in_maintenance(), cost, waits);
        let over_limit = !node.has_space(group.size(), settings.disk_percent);
        let counts = layout.replica_counts(Scope::Topic(group.topic), position);
        let rank = (node.is_drained(Role::Replica), order, over_limit, counts, position);
        if best.is_none_or(|best| rank < best) {
            best = Some(rank);
        }
    }
    let (.., position) = best.ok_or(blocker)?;
    match &layout.nodes[position] {
        node if node.is_drained(Role::Replica) && !kind.may_use_drained() => {
            Err(BlockerKind::ManualDrain)
        }
        node if !node.ready => Err(BlockerKind::BrokerAway),
        node if node.broker.disk.is_none() => Err(BlockerKind::MissingData),
        _ => Ok(position),
    }
}
