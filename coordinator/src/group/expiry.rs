//! Expires committed offsets after `offsets.retention.minutes` (KIP-211), and finds groups with none left.
//!
//! The shard calls this every `offsets.retention.check.interval.ms`.
//!
//! | group | an offset expires when no member subscribes to its topic and |
//! |---|---|
//! | without membership | its commit is older than the retention |
//! | empty | the group has been empty for longer than the retention |
//! | stable, of consumers | its commit is older than the retention |
//! | consumer protocol | its commit and the end of the last membership are older than the retention |
//! | any other | never |
//!
//! Offsets with an explicit expiry time (OffsetCommit v2-4) use that instead. Those that a mirror copied may
//! be kept longer: see [`LastCopies`].

use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::Timestamp;

use super::classic::{ClassicGroup, GroupState};
use super::events;
use super::kind::{RetentionStart, Subscribed};
use super::mirrored::LastCopies;
use super::offsets::Offsets;
use super::record::OffsetValue;
use crate::shard::ShardRecord;

/// The properties of a group that determine when its offsets expire.
#[derive(Debug)]
pub(crate) struct GroupRetention<'a> {
    pub(crate) id: &'a Arc<str>,
    /// `None` if the offsets cannot expire now.
    pub(crate) since: Option<RetentionStart>,
    pub(crate) subscribed: Subscribed<'a>,
    pub(crate) copies: &'a LastCopies,
}

/// Removes the expired offsets of a group. True when none is left.
pub(crate) fn expire_offsets(
    group: &GroupRetention<'_>,
    offsets: &mut Offsets,
    now: Timestamp,
    retention: Duration,
    records: &mut Vec<ShardRecord>,
) -> bool {
    let Some(topics) = offsets.for_group(group.id) else {
        return !offsets.has_open_transaction(group.id);
    };
    let Some(since) = group.since else { return false };
    let mut expired: Vec<(Arc<str>, i32)> = Vec::new();
    let mut kept = false;
    for (topic, partitions) in topics {
        let subscribed = group.subscribed.contains(topic);
        for (partition, offset) in partitions {
            let expires = !subscribed
                && is_expired(&offset.value, since, now, retention)
                && !group.copies.keeps(topic, &offset.value, retention)
                && !offsets.has_pending(group.id, topic, *partition);
            if expires {
                expired.push((Arc::clone(topic), *partition));
            } else {
                kept = true;
            }
        }
    }
    if !expired.is_empty() {
        events::offsets_expired(group.id, expired.len());
    }
    for (topic, partition) in expired {
        offsets.delete_offset(group.id, &topic, partition, records);
    }
    !kept && !offsets.has_open_transaction(group.id)
}

impl RetentionStart {
    pub(crate) fn for_classic(group: &ClassicGroup) -> Option<Self> {
        if group.protocol_type.is_none() {
            return Some(Self::Commit);
        }
        match group.state {
            GroupState::Empty => Some(group.state_since.map_or(Self::Commit, Self::Moment)),
            GroupState::Stable if group.uses_consumer_protocol() && group.subscribed.is_some() => {
                Some(Self::Commit)
            }
            _ => None,
        }
    }
}

fn is_expired(
    value: &OffsetValue,
    since: RetentionStart,
    now: Timestamp,
    retention: Duration,
) -> bool {
    if let Some(expiry) = value.expire_timestamp {
        return now >= expiry;
    }
    let start = match since {
        RetentionStart::Commit => value.commit_timestamp,
        RetentionStart::Moment(moment) => moment,
        RetentionStart::CommitOr(moment) => moment.max(value.commit_timestamp),
    };
    let retention_ms = i64::try_from(retention.as_millis()).unwrap_or(i64::MAX);
    now.millis_since(start) >= retention_ms
}
