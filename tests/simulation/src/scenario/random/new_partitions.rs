//! Checks that a log directory which had already failed does not leave a new partition without a leader.
//!
//! The check needs brokers that have run since before the burst, because only they can tell that their
//! replica never existed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use uuid::Uuid;

use super::admin::{self, PartitionView};
use super::copies;
use super::machine::Process;
use super::truth::DETECTION_MILLIS;
use super::world::{World, retry};

/// The state before a burst.
pub(super) struct Before {
    partitions: BTreeSet<(Uuid, i32)>,
    /// How often each serving node had stopped.
    stops: BTreeMap<i32, u64>,
}

impl Before {
    pub(super) fn of(world: &World) -> Self {
        let view = world.view.borrow();
        let seen = view.partitions.iter().map(|one| (one.topic_id, one.index));
        let used = world.partitions().into_iter().map(|one| (one.topic_id, one.index));
        let serving = world.machines.iter().filter(|one| one.process.get() == Process::Serving);
        Self {
            partitions: seen.chain(used).collect(),
            stops: serving.map(|one| (one.id, one.stops.get())).collect(),
        }
    }

    /// Whether every node runs with no fault but a failed log directory, and the partition's brokers have
    /// not stopped since.
    fn is_otherwise_healthy(&self, world: &World, view: &PartitionView) -> bool {
        world.nodes().into_iter().map(|id| world.machine(id)).all(|machine| {
            let has_run = self.stops.get(&machine.id) == Some(&machine.stops.get());
            matches!(machine.process.get(), Process::Starting | Process::Serving)
                && (has_run || !view.replicas.contains(&machine.id))
                && !world.has_fault(machine.id, |kind| !kind.fails_log_dir())
        })
    }

    /// Whether the partition is new, and at most one of its brokers has begun a log.
    fn has_not_started(&self, world: &World, view: &PartitionView) -> bool {
        let has_log = |id: &&i32| !copies::files(world, world.machine(**id), &view.name).is_empty();
        view.replicas.len() > 1
            && !self.partitions.contains(&(view.topic_id, view.index))
            && view.replicas.iter().filter(has_log).count() <= 1
    }
}

/// Runs in the quiet period after the burst.
pub(super) async fn check(world: &World, before: &Before) {
    let is_stuck = |one: &&PartitionView| one.leader < 0 && before.has_not_started(world, one);
    if !world.view.borrow().partitions.iter().any(|one| is_stuck(&one)) {
        return;
    }
    let have_leaders = async || {
        let view = admin::refresh_view(world).await.unwrap_or_default();
        match view.partitions.iter().find(is_stuck) {
            Some(stuck) if before.is_otherwise_healthy(world, stuck) => {
                Err(io::Error::other(format!("{stuck} with faults {}", world.describe_faults())))
            }
            _ => Ok(()),
        }
    };
    if let Err(error) = retry(DETECTION_MILLIS, have_leaders).await {
        world.fail("progress-new-partition", error.to_string());
    }
}
