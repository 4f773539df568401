//! Leaves a broker's compacted logs as a rollback to 0.5.0 and another upgrade would.
//!
//! That release writes the record of a log's compacted bounds without the cleaner's state. The next one must
//! then check the log's transactions before it trusts their indexes.

use std::io::IoSlice;
use std::path::Path;

use ottla_storage::file_name::SEGMENT_SEALS;
use ottla_storage::fs::{FileSystem as _, OpenMode};
use ottla_storage::seal::{self, CleanerState};

use super::copies;
use super::faults::{self, FaultKind};
use super::machine::{Machine, Process};
use super::world::{World, sleep};

pub(super) async fn inject(world: &World, node: i32, millis: u64) -> Option<()> {
    let machine = world.machine(node);
    // The records below would meet the disk's fault.
    (!world.has_fault(node, |_| true) && !machine.had_disk_fault.get()).then_some(())?;
    faults::start(world, FaultKind::Kill, node, 50 + millis);
    sleep(20).await;
    (machine.process.get() == Process::Down && !machine.had_disk_fault.get()).then_some(())?;
    let partitions = world.view.borrow().partitions.clone();
    for view in partitions {
        for (path, bytes) in copies::files(world, machine, &view.name) {
            if path.ends_with(SEGMENT_SEALS) && clear_state(machine, &path, &bytes).is_some() {
                world.note(format!("fault: {} on n{node} is of an earlier release", view.name));
            }
        }
    }
    Some(())
}

/// Returns `None` if the file is torn, or the log was not checked anyway.
fn clear_state(machine: &Machine, path: &Path, bytes: &[u8]) -> Option<()> {
    let seals = seal::parse(bytes);
    (seal::valid_bytes(bytes) == bytes.len() && seals.cleaner.has_checked_txns).then_some(())?;
    let record = seal::encode_compacted(seals.compacted, CleanerState::default());
    let file = machine.disk.sim().open(path, OpenMode::ReadWrite).ok()?;
    file.write_all_at(&[IoSlice::new(&record)], bytes.len() as u64).ok()
}
