//! The fault in which one kind of call fails in the last log directory, and all others work.
//!
//! A disk that fails every write is noticed by the next append. This one is noticed only by the step that
//! makes such a call, as a roll, a swap or the creation of a log does, and that step is left half done.

use std::rc::Rc;

use ottla_storage::fs::sim::{DiskError, Op, OpMatcher};

use super::actions::{self, Action};
use super::faults::{self, FaultKind};
use super::machine::Machine;
use super::world::World;

/// A fault's level is an index into this. Brokers create folders rarely, so that call is listed more often.
const CALLS: [Op; 14] = [
    Op::CreateDir,
    Op::CreateDir,
    Op::CreateDir,
    Op::CreateDir,
    Op::Open,
    Op::Rename,
    Op::RemoveFile,
    Op::RemoveDir,
    Op::List,
    Op::SyncDir,
    Op::SyncData,
    Op::Read,
    Op::SetLen,
    Op::Link,
];

const ACTIONS: [Action; 7] = [
    Action::CreateTopic,
    Action::GrowTopic,
    Action::DeleteTopic,
    Action::Move,
    Action::MoveBetweenDisks,
    Action::Trim,
    Action::Compact,
];
/// Long enough for the action to reach the disks.
const MILLIS_MIN: u64 = 2_000;

pub(super) fn call_at(level: usize) -> Op {
    CALLS[level % CALLS.len()]
}

/// Starts the fault, and then an action that changes files. An idle broker would make none of the calls.
pub(super) async fn inject(world: &Rc<World>) {
    let victim = world.pick_broker();
    // Disks of one make fail together.
    let is_shared = world.setup.log_dirs.len() > 1 && world.one_in(2);
    let nodes = if is_shared { world.members() } else { vec![victim] };
    start_any(world, &nodes);
    if let Some(action) = world.pick(&ACTIONS) {
        actions::run(world, action).await;
    }
}

/// The same call fails on all of these nodes.
pub(super) fn start_any(world: &World, nodes: &[i32]) {
    let level = world.below(CALLS.len() as u64) as usize;
    let millis = MILLIS_MIN + faults::draw_duration(world);
    for &node in nodes.iter().filter(|node| !world.is_lost(**node)) {
        faults::start_exactly(world, FaultKind::FailingCalls, (node, node), level, millis);
    }
}

pub(super) fn apply(world: &World, machine: &Machine, level: usize) {
    let dir = world.setup.log_dirs.last().copied().unwrap_or_default();
    let call = call_at(level);
    machine.had_failed_sync.update(|had| had || call == Op::SyncData);
    machine.disk.sim().fail_always(OpMatcher::op(call).on(dir), DiskError::Io);
}
