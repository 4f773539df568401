//! Fault injection for the simulated disk: faults that a test schedules, and random faults drawn from the
//! seed.
//!
//! This module selects the fault for a call. The parent module applies it.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::time::Duration;

use super::random::SimRandom;

/// The file system operations that faults and traces refer to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Op {
    Open,
    CreateDir,
    Rename,
    RemoveFile,
    RemoveDir,
    List,
    SyncDir,
    SyncDisk,
    Lock,
    Read,
    Write,
    SetLen,
    SyncData,
    Link,
}

/// Selects the calls that a fault applies to. Every condition that is set must hold.
#[derive(Clone, Debug, Default)]
pub struct OpMatcher {
    op: Option<Op>,
    path_part: Option<String>,
    skip: u64,
}

impl OpMatcher {
    /// Every call.
    #[must_use]
    pub fn any() -> Self {
        Self::default()
    }

    /// Calls of one kind.
    #[must_use]
    pub fn op(op: Op) -> Self {
        Self { op: Some(op), ..Self::default() }
    }

    /// Only calls on paths that contain this text.
    #[must_use]
    pub fn on(mut self, path_part: impl Into<String>) -> Self {
        self.path_part = Some(path_part.into());
        self
    }

    /// Skips this many matching calls first.
    #[must_use]
    pub fn after(mut self, calls: u64) -> Self {
        self.skip = calls;
        self
    }

    /// Whether the fault applies to this call. Counts down the calls to skip.
    fn match_call(&mut self, op: Op, path: &Path) -> bool {
        let matches = self.op.is_none_or(|wanted| wanted == op)
            && self.path_part.as_ref().is_none_or(|part| path.to_string_lossy().contains(&**part));
        if !matches || self.skip == 0 {
            return matches;
        }
        self.skip -= 1;
        false
    }
}

/// Disk errors, with their errno values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskError {
    /// EIO: the device failed.
    Io,
    /// ENOSPC: the disk is full. The error kind is `StorageFull`.
    NoSpace,
    /// EROFS: the file system was remounted read-only after an error.
    ReadOnly,
    /// EACCES: the file belongs to another user.
    Denied,
    /// EMFILE: the process has no file descriptor left.
    TooManyFiles,
}

impl DiskError {
    #[must_use]
    pub fn to_io(self) -> io::Error {
        let errno = match self {
            Self::Io => rustix::io::Errno::IO,
            Self::NoSpace => rustix::io::Errno::NOSPC,
            Self::ReadOnly => rustix::io::Errno::ROFS,
            Self::Denied => rustix::io::Errno::ACCESS,
            Self::TooManyFiles => rustix::io::Errno::MFILE,
        };
        errno.into()
    }
}

/// A fault injected into a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// The call fails. A write may be partial, and a failed sync marks its dirty blocks clean.
    Error(DiskError),
    /// The next sync writes the data to a wrong block of the file. Reads come from the cache and hide this
    /// until the next crash.
    Misdirect,
    /// A read returns one flipped bit. The stored data is intact.
    FlipRead,
    /// The call takes this much longer, in virtual time.
    Slow(Duration),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Repeat {
    Once,
    Always,
}

/// The rates of random faults, per million eligible calls.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FaultRates {
    pub read_error: u32,
    pub write_error: u32,
    pub sync_error: u32,
    /// Errors of open, create, rename and remove.
    pub name_error: u32,
    pub read_flip: u32,
    /// Successful reads that return fewer bytes than requested.
    pub short_read: u32,
    pub misdirect: u32,
}

#[derive(Clone, Debug, Default)]
pub(super) struct FaultPlan {
    scheduled: Vec<(OpMatcher, Fault, Repeat)>,
    pub(super) rates: FaultRates,
}

impl FaultPlan {
    pub(super) fn schedule(&mut self, matcher: OpMatcher, fault: Fault, repeat: Repeat) {
        self.scheduled.push((matcher, fault, repeat));
    }

    pub(super) fn clear(&mut self) {
        self.scheduled.clear();
        self.rates = FaultRates::default();
    }

    /// Returns the first scheduled fault that matches this call, or else possibly a random one.
    pub(super) fn next_fault(
        &mut self,
        op: Op,
        path: &Path,
        random: &mut SimRandom,
    ) -> Option<Fault> {
        let mut found = None;
        for (index, (matcher, fault, repeat)) in self.scheduled.iter_mut().enumerate() {
            if matcher.match_call(op, path) {
                found = Some((index, *fault, *repeat));
                break;
            }
        }
        if let Some((index, fault, repeat)) = found {
            if repeat == Repeat::Once {
                self.scheduled.remove(index);
            }
            return Some(fault);
        }
        let rates = self.rates;
        let error = match op {
            Op::Read => rates.read_error,
            Op::Write | Op::SetLen => rates.write_error,
            Op::SyncData | Op::SyncDir | Op::SyncDisk => rates.sync_error,
            Op::Open | Op::CreateDir | Op::Rename | Op::RemoveFile | Op::RemoveDir => {
                rates.name_error
            }
            Op::List | Op::Lock | Op::Link => 0,
        };
        if random.chance(error) {
            return Some(Fault::Error(DiskError::Io));
        }
        match op {
            Op::Read if random.chance(rates.read_flip) => Some(Fault::FlipRead),
            Op::Write if random.chance(rates.misdirect) => Some(Fault::Misdirect),
            _ => None,
        }
    }
}

/// The most recent calls as text, and a hash of all calls.
#[derive(Clone, Debug)]
pub(super) struct Trace {
    lines: VecDeque<String>,
    keep: usize,
    hash: u64,
}

impl Trace {
    pub(super) fn new(keep: usize) -> Self {
        Self { lines: VecDeque::new(), keep, hash: 0xcbf2_9ce4_8422_2325 }
    }

    /// Adds `parts` to the hash. Calls `line` for the readable text only if lines are kept.
    pub(super) fn push(&mut self, parts: &[&[u8]], line: impl FnOnce() -> String) {
        for part in parts {
            self.hash =
                (self.hash ^ u64::from(crc32c::crc32c(part))).wrapping_mul(0x0100_0000_01b3);
        }
        if self.keep == 0 {
            return;
        }
        if self.lines.len() == self.keep {
            self.lines.pop_front();
        }
        self.lines.push_back(line());
    }

    pub(super) fn hash(&self) -> u64 {
        self.hash
    }

    pub(super) fn take_lines(&mut self) -> Vec<String> {
        std::mem::take(&mut self.lines).into()
    }

    pub(super) fn lines(&self) -> Vec<String> {
        self.lines.iter().cloned().collect()
    }
}
