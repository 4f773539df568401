//! The log lines about groups, in the same words for every kind of group.
//!
//! Owns: their texts and fields. Never: is called while records are replayed, so a restart repeats nothing.
//! Names come from clients; as string fields they are quoted, and cannot forge a line.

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
        TimerKind::Join | TimerKind::JoinAgain(_) => "did not rejoin within the rebalance timeout",
        TimerKind::Sync | TimerKind::SyncAgain(_) => {
            "did not send SyncGroup within the rebalance timeout"
        }
        TimerKind::Revocation(..) => "did not revoke its partitions within the rebalance timeout",
    };
    tracing::info!(group, member, reason, "member timed out and was removed from the group");
}

/// Only classic groups stop consuming while they rebalance, so only they have a beginning worth a line.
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
