//! Logs group events, with the same messages and fields for every group type.
//!
//! These functions are not called during a replay, so a restart repeats no events. Names come from clients;
//! they are logged as quoted string fields and cannot forge a line.

use super::timers::TimerKind;

pub(crate) fn member_joined(group: &str, member: &str, client_id: &str, host: &str) {
    tracing::info!(group, member, client_id, host, "member joined the group");
}

pub(crate) fn member_left(group: &str, member: &str) {
    tracing::info!(group, member, "member left the group");
}

pub(crate) fn member_timed_out(group: &str, member: &str, timer: &TimerKind) {
    let reason = match timer {
        TimerKind::Session(_) => "no heartbeat within the session timeout",
        TimerKind::Join | TimerKind::ClassicJoin(_) => {
            "did not rejoin within the rebalance timeout"
        }
        TimerKind::Sync | TimerKind::ClassicSync(_) => {
            "did not send SyncGroup within the rebalance timeout"
        }
        TimerKind::Revocation(..) => "did not revoke its partitions within the rebalance timeout",
    };
    tracing::info!(group, member, reason, "member timed out and was removed from the group");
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

pub(crate) fn deleted(group: &str) {
    tracing::info!(group, "group deleted");
}
