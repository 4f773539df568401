//! Computes the heartbeat interval for groups whose members get their assignments in heartbeat responses.

use std::time::Duration;

use ottla_protocol::model::{MonoTime, Now};

/// How long heartbeats stay fast after the group's last change.
const FAST_PERIOD: Duration = Duration::from_secs(10);
/// The fast interval is proportional to the number of members, with this minimum.
const INTERVAL_MIN: Duration = Duration::from_millis(500);
const INTERVAL_PER_MEMBER: Duration = Duration::from_millis(2);

/// The time that a consumer gets to find its position in new partitions. That lookup can wait behind a fetch
/// of 0.5 s, and librdkafka reads a partition twice if its assignment changes again meanwhile.
const STARTUP_INTERVAL: Duration = Duration::from_millis(1_500);

/// Lengthens the interval of a consumer whose assignment has just changed.
pub(crate) fn after_assignment(interval: Duration, regular: Duration) -> Duration {
    interval.max(STARTUP_INTERVAL.min(regular))
}

/// Members learn from heartbeats which partitions to revoke and which were released. Heartbeats are faster
/// while a group changes, so that a rebalance takes two seconds instead of ten.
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
