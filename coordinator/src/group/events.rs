//! Logs group events, with the same messages for every group type.
//!
//! These functions are not called during a replay, so a restart repeats no events. Names come from clients;
//! they are logged as quoted string fields and cannot forge a line.

use super::classic::{GroupState, Member};
use super::model::consumer_member::MemberMetadata;
use super::model::share::ShareMemberMetadata;
use super::model::streams_member::StreamsMetadata;
use super::request::{ClientReason, JoinRequest};
use super::timers::TimerKind;

/// What every line about a member says of it.
#[derive(Clone, Copy)]
pub(crate) struct MemberLabel<'a> {
    id: &'a str,
    client_id: &'a str,
    host: &'a str,
}

impl Member {
    fn label(&self) -> MemberLabel<'_> {
        MemberLabel { id: &self.id, client_id: &self.client_id, host: &self.client_host }
    }
}

macro_rules! label_from_client_fields {
    ($($source:ty),*) => {$(
        impl $source {
            pub(crate) fn label<'a>(&'a self, id: &'a str) -> MemberLabel<'a> {
                MemberLabel { id, client_id: &self.client_id, host: &self.client_host }
            }
        }
    )*};
}

label_from_client_fields!(JoinRequest, MemberMetadata, ShareMemberMetadata, StreamsMetadata);

pub(crate) fn member_joined(group: &str, member: MemberLabel<'_>, own: Option<&ClientReason>) {
    member_event(group, member, None, own, "member joined the group");
}

/// A member of a classic group starts a rebalance. The others, who only follow, are not logged.
pub(crate) fn member_rejoined(group: &str, member: MemberLabel<'_>, own: Option<&ClientReason>) {
    member_event(group, member, None, own, "member rejoined the group");
}

/// With the newer protocols, a client gives no reason.
pub(crate) fn member_left(group: &str, member: MemberLabel<'_>) {
    member_event(group, member, None, None, "member left the group");
}

pub(crate) fn member_timed_out(group: &str, member: MemberLabel<'_>, timer: &TimerKind) {
    let event = "member timed out and was removed from the group";
    member_event(group, member, Some(timeout_reason(timer)), None, event);
}

/// LeaveGroup has removed a member of a consumer group.
pub(crate) fn member_left_by_request(
    group: &str,
    member: MemberLabel<'_>,
    own: Option<&ClientReason>,
) {
    member_event(group, member, Some("LeaveGroup request"), own, "member left the group");
}

pub(crate) fn classic_member_left(
    group: &str,
    member: &Member,
    state: GroupState,
    own: Option<&ClientReason>,
) {
    if state == GroupState::PreparingRebalance && member.awaiting_join.is_none() {
        let reason = "LeaveGroup request while the rebalance was waiting for this member to rejoin";
        member_event(group, member.label(), Some(reason), own, "member left the group");
    } else {
        member_left_by_request(group, member.label(), own);
    }
}

pub(crate) fn classic_member_timed_out(group: &str, member: &Member, timer: &TimerKind) {
    member_timed_out(group, member.label(), timer);
}

/// A static member that misses a rebalance stays in the group until its session expires.
pub(crate) fn static_member_absent(group: &str, member: &Member) {
    let reason = Some(timeout_reason(&TimerKind::Join));
    member_event(group, member.label(), reason, None, "static member delayed the rebalance");
}

/// The client's reason has a field of its own, so that it cannot pass for the coordinator's.
fn member_event(
    group: &str,
    MemberLabel { id: member, client_id, host }: MemberLabel<'_>,
    reason: Option<&str>,
    own: Option<&ClientReason>,
    event: &str,
) {
    let client_reason = own.map(ClientReason::text);
    tracing::info!(group, member, client_id, host, reason, client_reason, "{event}");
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
