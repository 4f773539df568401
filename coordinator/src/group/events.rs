//! Logs group events, with the same messages for every group type.
//!
//! These functions are not called during a replay, so a restart repeats no events. Names come from clients;
//! they are logged as quoted string fields and cannot forge a line.

use super::classic::{GroupState, Member};
use super::timers::TimerKind;

pub(crate) fn member_joined(group: &str, member: &str, client_id: &str, host: &str) {
    tracing::info!(group, member, client_id, host, "member joined the group");
}

pub(crate) fn member_left(group: &str, member: &str) {
    tracing::info!(group, member, "member left the group");
}

pub(crate) fn member_timed_out(group: &str, member: &str, timer: &TimerKind) {
    let reason = timeout_reason(timer);
    tracing::info!(group, member, reason, "member timed out and was removed from the group");
}

pub(crate) fn classic_member_left(group: &str, member: &Member, state: GroupState) {
    let reason = if state == GroupState::PreparingRebalance && member.awaiting_join.is_none() {
        "LeaveGroup request while the rebalance was waiting for this member to rejoin"
    } else {
        "LeaveGroup request"
    };
    classic_event(group, member, reason, "member left the group");
}

pub(crate) fn classic_member_timed_out(group: &str, member: &Member, timer: &TimerKind) {
    let reason = timeout_reason(timer);
    classic_event(group, member, reason, "member timed out and was removed from the group");
}

/// A static member that misses a rebalance stays in the group until its session expires.
pub(crate) fn static_member_absent(group: &str, member: &Member) {
    let reason = timeout_reason(&TimerKind::Join);
    classic_event(group, member, reason, "static member delayed the rebalance");
}

fn classic_event(group: &str, member: &Member, reason: &str, event: &str) {
    let (member, client_id, host) = (&*member.id, &*member.client_id, &*member.client_host);
    tracing::info!(group, member, client_id, host, reason, "{event}");
}

fn timeout_reason(timer: &TimerKind) -> &'static str {
    match timer {
        TimerKind::Session(_) => "no heartbeat within the session timeout",
        TimerKind::Join | TimerKind::ClassicJoin(_) => {
            "did not rejoin within the rebalance timeout"
        }
        TimerKind::Sync | TimerKind::ClassicSync(_) => {
            "did not send SyncGroup within the rebalance timeout"
        }
        TimerKind::Revocation(..) => "did not revoke its partitions within the rebalance timeout",
    }
}

/// Logged only for classic groups, because only they stop consuming during a rebalance.
pub(crate) fn rebalance_started(group: &str, generation: i32) {
    tracing::info!(group, generation, "group is rebalancing");
}

/// `generation` is the assignment's epoch in the newer protocols.
pub(crate) fn rebalanced(group: &str, generation: i32, members: usize) {
    if members == 0 {
        tracing::info!(group, generation, "group is empty");
    } else {
        tracing::info!(group, generation, members, "group rebalanced");
    }
}

/// `count` is the number of partitions whose offsets one retention check removed.
pub(crate) fn offsets_expired(group: &str, count: usize) {
    let reason = "offsets.retention.minutes, or the retention time set by the client, has passed";
    tracing::info!(group, count, reason, "committed offsets expired");
}

pub(crate) fn deleted(group: &str) {
    tracing::info!(group, "group deleted");
}
