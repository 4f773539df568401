//! Pauses the tasks of a Raft replica whose disk hangs.
//!
//! This bounds the threads that groups block on one disk. `replicas/stalls` detects the hang.

use std::sync::Arc;
use std::task::Waker;

use crate::executor::task_group::Pause;
use crate::executor::workers;
use ottla_storage::activity::DiskActivity;

use crate::partition::Partition;

/// Beyond this many blocked threads, groups wait for a late disk without a thread each.
const BLOCKED_THREADS_MAX: usize = 64;

/// Pauses a group's tasks while its replica is suspended, or its disk has taken too many threads.
pub(super) fn pause(partition: &Arc<Partition>, disk: &Arc<DiskActivity>) -> Pause {
    let (partition, disk) = (Arc::downgrade(partition), Arc::clone(disk));
    Box::new(move |waker: &Waker| {
        let is_paused = || {
            (disk.is_overdue() || disk.accesses.count() >= BLOCKED_THREADS_MAX / 2)
                && (workers::blocked_threads() >= BLOCKED_THREADS_MAX
                    || partition.upgrade().is_some_and(|partition| partition.is_suspended()))
        };
        is_paused() && {
            disk.wake_after_sample(waker);
            // The monitor may have taken its last sample meanwhile.
            is_paused()
        }
    })
}
