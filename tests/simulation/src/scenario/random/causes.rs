//! Checks that a broker gives up only for a cause that the run has injected into its own machine.
//!
//! It covers a failed start, an exit, a failed log directory, and a log that the cleaner skips. The other checks
//! would miss these, because the operator restarts the broker, which repairs them all.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::Path;

use ottla_replication::replicas::Replicas;

use super::faults::{ActiveFault, FaultKind};
use super::machine::{Machine, Role};
use super::world::World;

/// What the run has done to one machine's disks.
#[derive(Default)]
pub(super) struct Causes {
    /// The log directories in which calls may have failed with an I/O error since the process started.
    failing_dirs: RefCell<BTreeSet<&'static str>>,
    /// Whether those errors all come from a write-back that failed in an earlier process.
    is_inherited: Cell<bool>,
    has_failed_start: Cell<bool>,
    /// Whether calls may have failed for lack of space or descriptors since then.
    had_shortage: Cell<bool>,
    /// Whether stored files were ever damaged, or replaced with old copies.
    pub was_tampered_with: Cell<bool>,
}

impl Causes {
    /// Returns whether the new process may still see an error of a failed write-back. As on Linux, each file
    /// reports its own once, and a start that fails has not used all files.
    pub(super) fn on_start(&self, had_failed_sync: bool) -> bool {
        let were_reported = self.is_inherited.get() && !self.has_failed_start.get();
        let inherits_errors = had_failed_sync && !were_reported;
        if !inherits_errors {
            self.failing_dirs.take();
        }
        self.is_inherited.set(inherits_errors);
        self.has_failed_start.set(false);
        self.had_shortage.set(false);
        inherits_errors
    }

    /// Whether only an earlier process had a fault.
    pub(super) const fn is_inherited(&self) -> bool {
        self.is_inherited.get()
    }

    pub(super) fn on_fault(&self, fault: &ActiveFault, log_dirs: &[&'static str]) {
        let mut failing = self.failing_dirs.borrow_mut();
        self.is_inherited.update(|is| is && !fault.kind.fails_log_dir());
        match fault.kind {
            FaultKind::FailingSyncs | FaultKind::PowerLossInCall => failing.extend(log_dirs),
            kind if kind.fails_log_dir() => failing.extend(log_dirs.last()),
            // At the other levels every call succeeds.
            FaultKind::FullDisk if fault.level == 2 => self.had_shortage.set(true),
            FaultKind::NoSpace | FaultKind::OutOfFiles => self.had_shortage.set(true),
            _ => {}
        }
    }

    fn had_failed_calls(&self) -> bool {
        self.had_shortage.get() || !self.failing_dirs.borrow().is_empty()
    }
}

pub(super) fn on_failed_start(world: &World, machine: &Machine, error: &str) {
    machine.causes.has_failed_start.set(true);
    let text = format!("n{} does not start: {error}", machine.id);
    let has_cause = machine.causes.had_failed_calls()
        || machine.causes.was_tampered_with.get()
        || machine.role == Role::Clone
        || is_superseded(world, error);
    note_or_fail(world, "cause-start", has_cause, text);
}

pub(super) fn on_halt(world: &World, machine: &Machine, reason: &str) {
    // A broker must survive a disk whose space it can free.
    let had_failed_calls = machine.had_disk_fault.get() && machine.causes.had_failed_calls();
    let has_cause = had_failed_calls || is_superseded(world, reason);
    note_or_fail(world, "cause-exit", has_cause, format!("n{} halts: {reason}", machine.id));
}

fn is_superseded(world: &World, reason: &str) -> bool {
    world.was_recovered.get() && reason.contains("was recovered from another")
}

fn note_or_fail(world: &World, check: &'static str, has_cause: bool, text: String) {
    match has_cause {
        true => world.note(text),
        false => world.fail(check, format!("without an injected cause, {text}")),
    }
}

/// To be repeated while the broker serves.
pub(super) fn check(world: &World, machine: &Machine, replicas: &Replicas) {
    let causes = &machine.causes;
    if causes.was_tampered_with.get() {
        return;
    }
    for dir in replicas.offline_directories() {
        if !causes.failing_dirs.borrow().iter().any(|failing| Path::new(failing) == dir) {
            let reports = replicas.directories();
            let reason =
                reports.iter().find(|one| one.path == dir).and_then(|one| one.offline.clone());
            let text = format!(
                "{} fails on n{}: {}",
                dir.display(),
                machine.id,
                reason.unwrap_or_default()
            );
            note_or_fail(world, "cause-directory", false, text);
        }
    }
    for (log, error) in replicas.compaction_failures().iter().filter(|_| !causes.had_failed_calls())
    {
        let text = format!("n{} compacts {log:?} no more: {error}", machine.id);
        note_or_fail(world, "cause-uncleanable", false, text);
    }
}
