//! A FIFO queue of the members that wait for records of a share partition.
//!
//! It only wakes members and does not acquire records.
//!
//! Invariant: while records are available, the first waiter has been woken. A waiter leaves the queue when it
//! is done, and the next one becomes first, so a record wakes one member and not all.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::model::Offset;
use ottla_replication::partition::{Isolation, Partition, WatchGuard};
use ottla_replication::wait::Watch;
use ottla_share::partition::{Limits, SharePartition};

use super::group_config::ShareGroupConfig;

#[derive(Debug)]
struct Waiter {
    watch: Arc<Watch>,
    isolation: Isolation,
    limits: Limits,
    /// The watch for new records in the log. Only the first waiter has one.
    log: Option<WatchGuard>,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct WaitQueue {
    waiting: BTreeMap<u64, Waiter>,
    next: u64,
    /// The log had no available records up to this offset.
    seen: Offset,
}

impl WaitQueue {
    /// Adds a member that found no records up to `seen`. Returns the position to pass to [`Self::leave`].
    pub(super) fn join(
        &mut self,
        watch: &Arc<Watch>,
        config: &ShareGroupConfig,
        seen: Offset,
    ) -> u64 {
        let position = self.next;
        self.next += 1;
        self.seen = seen;
        let ShareGroupConfig { isolation, limits, .. } = *config;
        let watch = Arc::clone(watch);
        self.waiting.insert(position, Waiter { watch, isolation, limits, log: None });
        position
    }

    pub(super) fn leave(&mut self, position: u64) {
        self.waiting.remove(&position);
    }

    /// Notes that records were released and may be available again.
    pub(super) fn on_release(&mut self) {
        self.seen = Offset::NONE;
    }

    /// Wakes the first waiter as soon as records are available.
    pub(super) fn wake_first(&mut self, records: &SharePartition, partition: &Arc<Partition>) {
        let Some(mut first) = self.waiting.first_entry() else { return };
        let first = first.get_mut();
        if let Some(from) = records.next_available(&first.limits) {
            let seen = self.seen.max(Offset(from));
            first.log = partition.watch(&first.watch, first.isolation, seen);
        }
    }

    /// Wakes all waiters because the share partition is closed.
    pub(super) fn wake_all(&self) {
        self.waiting.values().for_each(|waiter| waiter.watch.fire());
    }
}
