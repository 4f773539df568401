//! Replaces replicas on lost and leaving brokers, raises replication factors and spreads replicas over racks.

use ottla_quorum::QuorumRule;

use super::conditions::Pace;
use super::draft::Draft;
use super::layout::{Node, Scope};
use super::targets;
use crate::cluster::Partition;
use crate::plan::BlockerKind;
use crate::racks;
use crate::reason::{Reason, ReasonKind};

pub(super) fn replace_lost(draft: &mut Draft<'_>) {
    replace_all(draft, ReasonKind::BrokerLost, |node, partition| {
        node.lost || (node.disk_lost && partition.failed_replicas.contains(&node.broker.id))
    });
}

pub(super) fn drain_leaving_brokers(draft: &mut Draft<'_>) {
    replace_all(draft, ReasonKind::BrokerLeaving, |node, _| node.is_leaving());
}

/// Replaces one replica of each partition, pinned or not, and keeps the others in their order.
fn replace_all(
    draft: &mut Draft<'_>,
    kind: ReasonKind,
    must_go: fn(&Node<'_>, &Partition) -> bool,
) {
    for at in 0..draft.layout.groups.len() {
        if draft.is_queue_full() {
            return;
        }
        let (layout, group) = (&draft.layout, &draft.layout.groups[at]);
        let going = group
            .replicas
            .iter()
            .copied()
            .filter(|node| must_go(&layout.nodes[*node], group.partition));
        let Some(from) = going.min_by_key(|node| layout.nodes[*node].broker.is_up()) else {
            continue;
        };
        let target = match (&group.partition.reassignment, group.blocked) {
            // A move back cannot end without its original replicas, so it gets a new target.
            (Some(_), None) if group.partition.is_moving_back() => {
                let is_unchanged = group
                    .partition
                    .target()
                    .eq(group.replicas.iter().map(|node| layout.nodes[*node].broker.id));
                if !is_unchanged {
                    continue;
                }
                replacement(draft, at, from, kind)
            }
            (Some(_), Some(blocked)) if group.partition.is_moving_back() => Err(blocked),
            (Some(moving), _) if moving.reason.is_none() => Err(BlockerKind::ManualReassignment),
            _ if group.busy => continue,
            (_, Some(blocked)) => Err(blocked),
            _ => replacement(draft, at, from, kind),
        };
        match target {
            Ok(to) => draft.replace(at, from, to, kind),
            Err(blocked) => draft.block(blocked, draft.reason(kind, from)),
        }
    }
}

fn replacement(
    draft: &Draft<'_>,
    at: usize,
    from: usize,
    kind: ReasonKind,
) -> Result<usize, BlockerKind> {
    let (layout, members) = (&draft.layout, &draft.layout.groups[at].replicas);
    let broker = layout.nodes[from].broker;
    let leads = layout.groups[at].partition.leader == Some(broker.id);
    // Such a leader would block while it applies the move, and never finish it.
    if leads && broker.disk_hangs() && draft.conditions.pace == Pace::Gradual {
        return Err(BlockerKind::DiskHangs);
    }
    // A partition that survives the loss of a rack today must still do so afterwards.
    let cluster = draft.conditions.cluster;
    let min_insync = cluster.topics[layout.groups[at].topic].min_insync_replicas;
    let survives = cluster.rule_for(members.len(), min_insync).tolerated_failures() > 0
        && layout.rack_excess(members) == 0
        && kind != ReasonKind::BrokerLost
        && broker.is_up()
        && members.iter().all(|node| layout.nodes[*node].broker.rack.is_some());
    let cost =
        |to| Some(layout.rack_change(members, from, to)).filter(|change| !survives || *change <= 0);
    targets::choose(layout, draft.conditions.settings, at, members, kind, cost)
}

/// Kafka's tools unregister a stopped broker even if it has replicas. The layout leaves those out.
pub(super) fn replace_unregistered(draft: &mut Draft<'_>) {
    let reason = Reason { kind: ReasonKind::ReplicationFactor, broker: None };
    for at in 0..draft.layout.groups.len() {
        let group = &draft.layout.groups[at];
        let wanted = group.partition.replicas.len();
        if group.replicas.len() < wanted
            && group.partition.reassignment.is_none()
            && !draft.is_queue_full()
        {
            match group.blocked.map_or_else(|| expanded_replicas(draft, at, wanted), Err) {
                Ok(replicas) => draft.reassign(at, replicas, reason),
                Err(blocked) => draft.block(blocked, reason),
            }
        }
    }
}

/// Adds all missing replicas in one move, because two without a witness are less available than one.
pub(super) fn add_missing(draft: &mut Draft<'_>) {
    if !draft.conditions.settled {
        return;
    }
    let reason = Reason { kind: ReasonKind::ReplicationFactor, broker: None };
    let cluster = draft.conditions.cluster;
    let brokers = cluster.remaining_brokers().count();
    let keeps_controller = QuorumRule::majority_of(cluster.voters.len()).tolerated_failures() > 0;
    for at in 0..draft.layout.groups.len() {
        let group = &draft.layout.groups[at];
        let topic = &cluster.topics[group.topic];
        let two_survive =
            keeps_controller && cluster.rule_for(2, topic.min_insync_replicas).counts_witness();
        let wanted = topic.wanted_replicas.unwrap_or(0);
        let wanted = if brokers == 2 && two_survive { wanted.min(2) } else { wanted };
        if group.movable
            && group.replicas.len() < wanted
            && wanted <= brokers
            && !draft.is_queue_full()
        {
            match expanded_replicas(draft, at, wanted) {
                Ok(replicas) => draft.reassign(at, replicas, reason),
                Err(blocked) => draft.block(blocked, reason),
            }
        }
    }
}

fn expanded_replicas(
    draft: &Draft<'_>,
    at: usize,
    wanted: usize,
) -> Result<Vec<usize>, BlockerKind> {
    let (layout, kind) = (&draft.layout, ReasonKind::ReplicationFactor);
    let mut members = layout.groups[at].replicas.clone();
    while members.len() < wanted {
        let cost = |to| {
            Some(i8::from(layout.in_rack(&members, to) >= racks::allowed(layout.rack_rule(wanted))))
        };
        members.push(targets::choose(layout, draft.conditions.settings, at, &members, kind, cost)?);
    }
    Ok(members)
}

pub(super) fn spread_over_racks(draft: &mut Draft<'_>) {
    if !(draft.conditions.stable && draft.conditions.has_racks) {
        return;
    }
    let usable = |node: &usize| draft.layout.nodes[*node].broker.is_active_and_up();
    let usable: Vec<usize> = (0..draft.layout.nodes.len()).filter(usable).collect();
    let (sizes, kind) = (draft.layout.rack_sizes(&usable), ReasonKind::Rack);
    for at in 0..draft.layout.groups.len() {
        let (layout, group) = (&draft.layout, &draft.layout.groups[at]);
        let members = &group.replicas;
        let excess =
            if group.movable && !draft.is_queue_full() { layout.rack_excess(members) } else { 0 };
        if excess == 0 || excess <= racks::least_excess(layout.rack_rule(members.len()), &sizes) {
            continue;
        }
        let crowding = |&node: &usize| {
            (layout.in_rack(members, node), layout.replica_counts(Scope::Topic(group.topic), node))
        };
        let Some(from) = members.iter().copied().max_by_key(crowding) else { continue };
        let cost = |to| (layout.rack_change(members, from, to) < 0).then_some(0);
        match targets::choose(layout, draft.conditions.settings, at, members, kind, cost) {
            Ok(to) => draft.replace(at, from, to, kind),
            Err(blocked) => draft.block(blocked, draft.reason(kind, from)),
        }
    }
}
