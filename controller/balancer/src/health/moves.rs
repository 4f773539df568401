//! Describes the moves under way: their progress, the time left, and why one is stalled.

use std::collections::BTreeMap;

use super::context::Context;
use crate::busy_links::BusyLinks;
use crate::cluster::{BrokerId, Millis, Partition, Reassignment, Topic};
use crate::plan::BlockerKind;
use crate::report::{MoveReport, Report};
use crate::text;

const MAX_LISTED_MOVES: usize = 200;

pub(super) fn describe(context: &Context<'_>, report: &mut Report) {
    let mut moves = Vec::new();
    let mut incoming: BTreeMap<BrokerId, Vec<u64>> = BTreeMap::new();
    let busy = BusyLinks::new(context.cluster, |moving| {
        context.elapsed(moving.progressed_at) < context.settings.stall_ms()
    });
    for (topic, partition) in context.cluster.partitions() {
        let Some(moving) = &partition.reassignment else { continue };
        for id in &moving.adding {
            if moving.reason.is_some() {
                incoming.entry(*id).or_default().push(partition.bytes_left());
            }
            report.bytes_left = report.bytes_left.saturating_add(partition.bytes_left());
        }
        moves.push((topic, partition, moving, stall(context, &busy, topic, partition, moving)));
    }
    // Moves into one broker share its rate equally, so each of the others copies at most `bytes` meanwhile.
    let time = |id: &BrokerId, bytes: u64| -> Option<Millis> {
        let total =
            incoming.get(id)?.iter().map(|left| bytes.min(*left)).fold(0, u64::saturating_add);
        total.saturating_mul(1_000).checked_div(context.settings.bytes_per_second)
    };
    report.moves_total = moves.len() as u64;
    report.moves_stalled = moves.iter().filter(|(.., stalled)| stalled.is_some()).count() as u64;
    if moves
        .iter()
        .all(|(_, partition, _, stalled)| stalled.is_none() && partition.size_bytes.is_some())
    {
        let running = incoming.keys().filter_map(|id| time(id, u64::MAX)).max();
        let queued = report.blockers.iter().find(|blocker| blocker.kind == BlockerKind::Queued);
        report.time_left_ms = queued.map_or(running, |blocker| blocker.remaining_ms);
        let manual = moves.iter().filter(|(_, _, moving, _)| moving.reason.is_none());
        let times = manual.map(|(_, partition, moving, _)| measured_time(partition, moving));
        report.time_left_ms = times
            .collect::<Option<Vec<_>>>()
            .and_then(|times| times.into_iter().max().max(report.time_left_ms));
    }
    moves.sort_by_key(|(.., stalled)| stalled.is_none());
    let listed = moves.into_iter().filter(|(topic, ..)| (context.visible)(&topic.name));
    for (topic, partition, moving, stalled) in listed.take(MAX_LISTED_MOVES) {
        let left = match moving.reason {
            Some(_) => moving.adding.iter().filter_map(|id| time(id, partition.bytes_left())).max(),
            None => measured_time(partition, moving),
        };
        report.moves.push(MoveReport {
            topic: topic.name.clone(),
            partition: partition.index,
            from: partition.original().collect(),
            to: partition.target().collect(),
            kind: moving.reason.map(|reason| reason.kind),
            reason: match moving.reason {
                Some(reason) => reason.to_string(),
                None if partition.is_moving_back() => "cancelled, moving back".to_owned(),
                None => "manual reassignment".to_owned(),
            },
            size_bytes: partition.size_bytes,
            copied_bytes: moving.copied_bytes.min(partition.size_bytes.unwrap_or(u64::MAX)),
            time_left_ms: left.filter(|_| stalled.is_none() && partition.size_bytes.is_some()),
            stalled,
        });
    }
}

/// The time left of a person's reassignment, to which the balancer's rate does not apply.
fn measured_time(partition: &Partition, moving: &Reassignment) -> Option<Millis> {
    partition.bytes_left().saturating_mul(1_000).checked_div(moving.bytes_per_second?)
}

fn stall(
    context: &Context<'_>,
    busy: &BusyLinks,
    topic: &Topic,
    partition: &Partition,
    moving: &Reassignment,
) -> Option<String> {
    if let Some(id) = moving.adding.iter().find(|id| !context.is_up(**id)) {
        return Some(format!("broker {id}, which gets the new replica, is unavailable"));
    }
    if !partition.has_quorum_on(|id| context.is_up(id)) {
        return Some("no majority of the replicas is up".to_owned());
    }
    let (up, down): (Vec<_>, Vec<_>) = partition.target().partition(|id| context.is_up(*id));
    let rule = context.cluster.rule_for(up.len() + down.len(), topic.min_insync_replicas);
    if !partition.is_moving_back() && !rule.is_met_by(up.len()) {
        return Some(format!("its target has no majority without {}", text::brokers(&down)));
    }
    let idle = context.elapsed(moving.progressed_at);
    if idle < context.settings.stall_ms() || busy.is_queued(partition, moving) {
        return None;
    }
    if let Some(id) =
        partition.target().find(|id| !context.is_up(*id)).filter(|_| partition.is_moving_back())
    {
        return Some(format!("broker {id}, which gets its replica back, is unavailable"));
    }
    let is_full = |id: &&BrokerId| {
        let disk = context.broker(**id).and_then(|broker| broker.disk);
        disk.is_some_and(|disk| {
            disk.used_bytes.saturating_add(partition.bytes_left()) > disk.total_bytes
        })
    };
    Some(match moving.adding.iter().find(is_full) {
        Some(id) => format!("broker {id} has no disk space for the replica"),
        None if partition.leader.is_none() => "the partition has no leader".to_owned(),
        None => format!(
            "nothing was copied for {}; check the throttles and the leader's log",
            text::duration(idle)
        ),
    })
}
