//! Computes the heartbeat interval for groups whose members get their assignments in heartbeat responses.

use std::time::Duration;

use ottla_protocol::model::{MonoTime, Now};

/// How long heartbeats stay fast after the group's last change.
const FAST_PERIOD: Duration = Duration::from_secs(10);
/// The fast interval is proportional to the number of members, with this minimum.
const INTERVAL_MIN: Duration = Duration::from_millis(500);
const INTERVAL_PER_MEMBER: Duration = Duration::from_millis(2);

/// Members learn from heartbeats which partitions to revoke and which were released. Heartbeats are faster
/// while a group changes, so that a rebalance takes one second instead of ten.
pub(crate) fn next_interval(
    changed_at: Option<MonoTime>,
    now: Now,
    members: usize,
    regular: Duration,
) -> Duration {
    if changed_at.is_none_or(|at| now.mono.since(at) >= FAST_PERIOD) {
        return regular;
    }
    let members = u32::try_from(members).unwrap_or(u32::MAX);
    regular.min(INTERVAL_PER_MEMBER.saturating_mul(members).max(INTERVAL_MIN))
}
