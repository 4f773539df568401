//! Logs the groups whose records exceed the log's size limit, because no error code names that cause.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::model::MonoTime;

use super::settings::BATCH_OVERHEAD;

/// A refused member retries at once, so a group is logged only once in this interval.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
const LOGGED_GROUPS_MAX: usize = 20;

/// When each oversized group was last logged. No decision depends on it.
#[derive(Clone, Debug, Default)]
pub(crate) struct OversizedGroups(RefCell<BTreeMap<String, MonoTime>>);

impl OversizedGroups {
    pub(crate) fn report(&self, group: &str, bytes: usize, limit: usize, now: MonoTime) {
        let mut logged = self.0.borrow_mut();
        logged.retain(|_, at| now.since(*at) < LOG_INTERVAL);
        if logged.len() < LOGGED_GROUPS_MAX && !logged.contains_key(group) {
            logged.insert(group.to_owned(), now);
            tracing::warn!(
                group,
                bytes = bytes.saturating_add(BATCH_OVERHEAD),
                limit = limit.saturating_add(BATCH_OVERHEAD),
                "a group's metadata is too large: raise max.message.bytes of __consumer_offsets"
            );
        }
    }
}
