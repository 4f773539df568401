//! A deterministic simulated disk. A seed determines every crash, error and delay.
//!
//! The disk can lose unsynced data, tear blocks, flip bits, misdirect writes and fail any call. It uses
//! virtual time, and no threads or real files.
//!
//! # Model
//!
//! ```text
//!   write ──> cached ──sync_data──> durable        reads see cached
//!   create, rename, remove ──> visible entries ──sync_dir──> durable entries
//!   crash(): keeps the durable state and a random part of the rest; old handles become invalid
//! ```
//!
//! Invariant: the same seed, options and calls give the same results and trace. Calls from several threads
//! are safe, but their order, and so the trace, is then not deterministic.

mod disk;
mod faults;
mod random;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::io::Errno;

use super::{DirEntry, DiskId, DiskSpace, EntryKind, File, FileSystem, LockGuard, OpenMode};
use crate::disk_fault::reword;
use disk::{Disk, InodeId};
use faults::{FaultPlan, Repeat, Trace};

pub use faults::{DiskError, Fault, FaultRates, Op, OpMatcher};
pub use random::SimRandom;

/// The content that reads return for pages whose sync failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FailedSyncReads {
    /// The new bytes, until a crash: the page stays cached and counts as clean (ext4).
    AsWritten,
    /// The old bytes: the page was dropped or is read again.
    AsOnDisk,
}

/// The content of appended blocks that never reached the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LostBlocks {
    Zeros,
    /// Random bytes, which represent the disk's earlier content.
    Garbage,
}

/// How long calls take in virtual time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Latency {
    pub read: Duration,
    pub write: Duration,
    pub sync: Duration,
    /// The maximum random delay added to each call.
    pub jitter: Duration,
}

/// The settings of a simulated disk.
#[derive(Clone, Copy, Debug)]
pub struct SimOptions {
    /// The unit in which unsynced data survives a crash or not.
    pub block_bytes: usize,
    /// The chance, per million, that an unsynced block survives a crash.
    pub keep_block_per_million: u32,
    /// The chance, per million, that a surviving block is torn at a sector boundary.
    pub torn_block_per_million: u32,
    /// The chance, per million, that an unsynced directory change survives a crash.
    pub keep_name_per_million: u32,
    pub lost_blocks: LostBlocks,
    pub failed_sync_reads: FailedSyncReads,
    pub rates: FaultRates,
    pub latency: Latency,
    /// The disk's size in bytes. A write beyond it fails with `StorageFull`.
    pub capacity: u64,
    /// How many lines of the trace are kept for [`SimFileSystem::trace`].
    pub trace_lines: usize,
}

impl Default for SimOptions {
    fn default() -> Self {
        Self {
            block_bytes: 4096,
            keep_block_per_million: 500_000,
            torn_block_per_million: 200_000,
            keep_name_per_million: 500_000,
            lost_blocks: LostBlocks::Zeros,
            failed_sync_reads: FailedSyncReads::AsWritten,
            rates: FaultRates::default(),
            latency: Latency::default(),
            capacity: u64::MAX,
            trace_lines: 256,
        }
    }
}

#[derive(Clone, Debug)]
struct State {
    disk: Disk,
    options: SimOptions,
    random: SimRandom,
    faults: FaultPlan,
    trace: Trace,
    calls: u64,
    bytes_read: u64,
    clock: Duration,
    /// Incremented by every crash or kill. Handles of older generations are invalid.
    generation: u64,
    /// Incremented by every power failure.
    boots: u64,
    power_off_at: Option<u64>,
    powered_off: bool,
    locks: BTreeSet<PathBuf>,
    /// The generation in which a write-back last failed.
    write_back_failed_in: Option<u64>,
}

/// A simulated disk that a test controls. Clones share the same disk.
#[derive(Clone, Debug)]
pub struct SimFileSystem {
    state: Arc<Mutex<State>>,
}

impl SimFileSystem {
    #[must_use]
    pub fn new(seed: u64, options: SimOptions) -> Self {
        let state = State {
            disk: Disk::new(options.block_bytes),
            random: SimRandom::new(seed),
            faults: FaultPlan::default(),
            trace: Trace::new(options.trace_lines),
            calls: 0,
            bytes_read: 0,
            clock: Duration::ZERO,
            generation: 0,
            boots: 0,
            power_off_at: None,
            powered_off: false,
            locks: BTreeSet::new(),
            write_back_failed_in: None,
            options,
        };
        let sim = Self { state: Arc::new(Mutex::new(state)) };
        sim.state.lock().faults.rates = options.rates;
        sim
    }

    /// Returns an independent copy with the same contents and history, to test several continuations.
    #[must_use]
    pub fn fork(&self, seed: u64) -> Self {
        let mut state = self.state.lock().clone();
        state.random = SimRandom::new(seed);
        state.generation += 1;
        state.locks.clear();
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// How many bytes all reads have returned so far.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        self.state.lock().bytes_read
    }

    /// Simulates a power failure and reboot. Invalidates handles and locks, and clears a scheduled power-off.
    pub fn crash(&self) {
        let mut state = self.state.lock();
        let state = &mut *state;
        state.disk.crash(&state.options, &mut state.random);
        state.generation += 1;
        state.boots += 1;
        state.locks.clear();
        state.powered_off = false;
        state.power_off_at = None;
        let calls = state.calls;
        state.trace.push(&[&calls.to_le_bytes(), b"crash"], || format!("{calls} crash"));
    }

    /// Simulates a process crash. Invalidates handles and locks, but keeps all data.
    pub fn kill_process(&self) {
        let mut state = self.state.lock();
        state.generation += 1;
        state.locks.clear();
        let calls = state.calls;
        state.trace.push(&[&calls.to_le_bytes(), b"kill"], || format!("{calls} kill"));
    }

    /// Fails the next call that matches.
    pub fn fail_next(&self, matcher: OpMatcher, error: DiskError) {
        self.fault_next(matcher, Fault::Error(error));
    }

    /// Fails every call that matches, until [`Self::clear_faults`].
    pub fn fail_always(&self, matcher: OpMatcher, error: DiskError) {
        self.state.lock().faults.schedule(matcher, Fault::Error(error), Repeat::Always);
    }

    /// Injects a fault into the next matching call.
    pub fn fault_next(&self, matcher: OpMatcher, fault: Fault) {
        self.state.lock().faults.schedule(matcher, fault, Repeat::Once);
    }

    /// Removes all scheduled faults and sets all rates to zero.
    pub fn clear_faults(&self) {
        self.state.lock().faults.clear();
    }

    pub fn set_rates(&self, rates: FaultRates) {
        self.state.lock().faults.rates = rates;
    }

    pub fn set_capacity(&self, bytes: u64) {
        self.state.lock().options.capacity = bytes;
    }

    /// Cuts the power during the call with this number (see [`Self::calls`]). That call fails, possibly after
    /// partial effects, and all later calls fail until [`Self::crash`].
    pub fn power_off_at(&self, call: u64) {
        self.state.lock().power_off_at = Some(call);
    }

    /// The number of calls so far that can have a fault injected.
    #[must_use]
    pub fn calls(&self) -> u64 {
        self.state.lock().calls
    }

    /// The virtual time that calls have taken.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.state.lock().clock
    }

    /// Inverts one bit of a file, on the disk and in the cache.
    ///
    /// # Errors
    /// `NotFound` without such a file, `InvalidInput` when the file ends before the bit.
    pub fn flip_bit(&self, path: &Path, bit: u64) -> io::Result<()> {
        let at = (bit / 8) as usize;
        let mut found = false;
        self.damage(path, |bytes| {
            if let Some(byte) = bytes.get_mut(at) {
                *byte ^= 1 << (bit % 8);
                found = true;
            }
        })?;
        if found { Ok(()) } else { Err(Errno::INVAL.into()) }
    }

    /// Corrupts a file by applying `change` to both its durable and its cached content.
    ///
    /// # Errors
    /// `NotFound` if the file does not exist.
    pub fn damage(&self, path: &Path, mut change: impl FnMut(&mut Vec<u8>)) -> io::Result<()> {
        let mut state = self.state.lock();
        let inode = state.disk.find(path)?;
        let file = state.disk.file_mut(inode)?;
        change(&mut file.durable);
        change(&mut file.cached);
        Ok(())
    }

    /// Makes reads of the block at `position` fail until all of it is overwritten, as with a bad sector.
    ///
    /// # Errors
    /// `NotFound` if the file does not exist.
    pub fn make_unreadable(&self, path: &Path, position: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        let inode = state.disk.find(path)?;
        state
            .disk
            .file_mut(inode)?
            .unreadable
            .insert((position - position % super::bad_blocks::BLOCK_BYTES) as usize);
        Ok(())
    }

    /// The most recent calls, as text.
    #[must_use]
    pub fn trace(&self) -> Vec<String> {
        self.state.lock().trace.lines()
    }

    /// Returns and clears the text of the most recent calls.
    #[must_use]
    pub fn take_trace(&self) -> Vec<String> {
        self.state.lock().trace.take_lines()
    }

    /// A hash over all calls and their results: equal for equal histories.
    #[must_use]
    pub fn trace_hash(&self) -> u64 {
        self.state.lock().trace.hash()
    }

    fn call<T>(
        &self,
        op: Op,
        path: &Path,
        action: impl FnOnce(&mut State, Option<Fault>) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut state = self.state.lock();
        let state = &mut *state;
        let (fault, read_before) = (state.begin(op, path)?, state.bytes_read);
        let result = action(state, fault);
        assert!(
            crate::lock_budget::count(1, state.bytes_read - read_before),
            "too much I/O under a lock that appends need, at {op:?} of {}",
            path.display()
        );
        state.end(op, path, result.as_ref().err());
        result
    }
}

/// The error of every call between a power-off and the crash that ends it.
fn powered_off_error() -> io::Error {
    reword(&Errno::NOTCONN.into(), "the simulated machine has no power")
}

impl State {
    /// Counts the call, advances virtual time and returns the fault to inject.
    fn begin(&mut self, op: Op, path: &Path) -> io::Result<Option<Fault>> {
        if self.powered_off {
            return Err(powered_off_error());
        }
        let call = self.calls;
        self.calls += 1;
        let latency = self.options.latency;
        let base = match op {
            Op::SyncData | Op::SyncDir | Op::SyncDisk => latency.sync,
            Op::Read | Op::List | Op::Open | Op::Lock => latency.read,
            _ => latency.write,
        };
        let jitter = u64::try_from(latency.jitter.as_nanos()).unwrap_or(u64::MAX);
        self.clock += base + Duration::from_nanos(self.random.below(jitter));
        if self.power_off_at.is_some_and(|at| call >= at) {
            self.powered_off = true;
            return Ok(Some(Fault::Error(DiskError::Io)));
        }
        let fault = self.faults.next_fault(op, path, &mut self.random);
        if let Some(Fault::Slow(span)) = fault {
            self.clock += span;
            return Ok(None);
        }
        Ok(fault)
    }

    fn end(&mut self, op: Op, path: &Path, error: Option<&io::Error>) {
        let calls = self.calls;
        let result = match error {
            None => Cow::Borrowed("ok"),
            Some(error) => Cow::Owned(format!("{:?}", error.kind())),
        };
        let name = path.as_os_str().as_encoded_bytes();
        self.trace.push(&[&calls.to_le_bytes(), &[op as u8], name, result.as_bytes()], || {
            format!("{calls} {op:?} {} {result}", path.display())
        });
    }

    /// The remaining capacity in bytes.
    fn free_bytes(&self) -> u64 {
        if self.options.capacity == u64::MAX {
            return u64::MAX;
        }
        self.options.capacity.saturating_sub(self.disk.used())
    }
}

/// Converts an error fault into the call's result.
fn injected_error(fault: Option<Fault>) -> io::Result<()> {
    match fault {
        Some(Fault::Error(error)) => Err(error.to_io()),
        _ => Ok(()),
    }
}

impl FileSystem for SimFileSystem {
    fn zeroes_lost_writes(&self, _dir: &Path) -> bool {
        self.state.lock().options.lost_blocks == LostBlocks::Zeros
    }

    fn overwrites_in_place(&self, _dir: &Path) -> bool {
        true
    }

    fn boot_id(&self) -> Option<String> {
        Some(format!("boot {}", self.state.lock().boots))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let (inode, generation, errors_seen) = self.call(Op::Open, path, |state, fault| {
            injected_error(fault)?;
            let inode = match (state.disk.find(path), mode) {
                (Ok(inode), _) if state.disk.is_dir(inode) => Err(Errno::ISDIR.into()),
                (Ok(_), OpenMode::CreateNew) => Err(Errno::EXIST.into()),
                (Ok(inode), _) => Ok(inode),
                (Err(error), OpenMode::Read | OpenMode::ReadWrite) => Err(error),
                (Err(error), _) if error.kind() != io::ErrorKind::NotFound => Err(error),
                (Err(_), OpenMode::Create | OpenMode::CreateNew) => state.disk.create_file(path),
            };
            let inode = inode?;
            Ok((inode, state.generation, state.disk.file(inode)?.errors_seen_at_open()))
        })?;
        Ok(Arc::new(SimFile {
            fs: self.clone(),
            inode,
            path: path.to_owned(),
            writable: mode != OpenMode::Read,
            generation,
            errors_seen: Mutex::new(errors_seen),
        }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.call(Op::CreateDir, path, |state, fault| {
            injected_error(fault)?;
            state.disk.create_dir_all(path)
        })
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.call(Op::Rename, from, |state, fault| {
            injected_error(fault)?;
            state.disk.rename(from, to)
        })
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.call(Op::Link, from, |state, fault| {
            injected_error(fault)?;
            state.disk.link(from, to)
        })
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.call(Op::RemoveFile, path, |state, fault| {
            injected_error(fault)?;
            let inode = state.disk.find(path)?;
            state.disk.file(inode)?;
            state.disk.remove(path)
        })
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.call(Op::RemoveDir, path, |state, fault| {
            injected_error(fault)?;
            let inode = state.disk.find(path)?;
            if !state.disk.is_dir(inode) {
                return Err(Errno::NOTDIR.into());
            }
            state.disk.remove(path)
        })
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.call(Op::List, path, |state, fault| {
            injected_error(fault)?;
            let entries = state.disk.list(path)?;
            Ok(entries
                .into_iter()
                .map(|(name, inode)| match state.disk.file(inode) {
                    Ok(file) => {
                        DirEntry { name, kind: EntryKind::File, len: file.cached.len() as u64 }
                    }
                    Err(_) => DirEntry { name, kind: EntryKind::Directory, len: 0 },
                })
                .collect())
        })
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        let state = self.state.lock();
        if state.powered_off {
            return Err(powered_off_error());
        }
        Ok(state.disk.find(path).is_ok())
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.call(Op::SyncDir, path, |state, fault| {
            injected_error(fault)?;
            let dir = state.disk.find(path)?;
            state.disk.sync_dir(dir);
            Ok(())
        })
    }

    fn sync_disk(&self, path: &Path) -> io::Result<()> {
        self.call(Op::SyncDisk, path, |state, fault| {
            let block = state.disk.block_bytes();
            let failed = injected_error(fault);
            if failed.is_err() {
                state.write_back_failed_in = Some(state.generation);
            } else if state.write_back_failed_in == Some(state.generation) {
                return Err(io::ErrorKind::Unsupported.into());
            }
            for file in state.disk.files_mut() {
                // A failed disk sync has written an unknown subset of the files.
                match fault {
                    Some(Fault::Error(error)) if state.random.chance(500_000) => {
                        if !state.powered_off {
                            file.fail_sync(&state.options, error);
                        }
                    }
                    _ => file.sync(block),
                }
            }
            failed?;
            state.disk.sync_all_dirs();
            Ok(())
        })
    }

    fn disk_id(&self, _path: &Path) -> io::Result<DiskId> {
        Ok(DiskId(0))
    }

    fn space(&self, _path: &Path) -> io::Result<DiskSpace> {
        let state = self.state.lock();
        let total = state.options.capacity.min(1 << 46);
        Ok(DiskSpace { total, available: total.min(state.free_bytes()), reserved: 0 })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>> {
        let generation = self.call(Op::Lock, path, |state, fault| {
            injected_error(fault)?;
            match state.disk.find(path) {
                Ok(_) => {}
                Err(_) => {
                    state.disk.create_file(path)?;
                }
            }
            if !state.locks.insert(path.to_owned()) {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            Ok(state.generation)
        })?;
        Ok(Box::new(SimLock { fs: self.clone(), path: path.to_owned(), generation }))
    }
}

#[derive(Debug)]
struct SimLock {
    fs: SimFileSystem,
    path: PathBuf,
    generation: u64,
}

impl LockGuard for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut state = self.fs.state.lock();
        // A guard from before a crash must not release the next process's lock.
        if state.generation == self.generation {
            state.locks.remove(&self.path);
        }
    }
}

#[derive(Debug)]
struct SimFile {
    fs: SimFileSystem,
    inode: InodeId,
    path: PathBuf,
    writable: bool,
    generation: u64,
    /// The number of write-back errors already reported to this handle.
    errors_seen: Mutex<u64>,
}

impl SimFile {
    fn call<T>(
        &self,
        op: Op,
        action: impl FnOnce(&mut State, Option<Fault>) -> io::Result<T>,
    ) -> io::Result<T> {
        self.fs.call(op, &self.path, |state, fault| {
            self.check_alive(state)?;
            action(state, fault)
        })
    }

    fn check_alive(&self, state: &State) -> io::Result<()> {
        if state.generation == self.generation {
            return Ok(());
        }
        Err(reword(&Errno::NOTCONN.into(), "a simulated crash invalidated this handle"))
    }

    fn check_writable(&self) -> io::Result<()> {
        if self.writable { Ok(()) } else { Err(Errno::ACCESS.into()) }
    }
}

impl File for SimFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.call(Op::Read, |state, fault| {
            injected_error(fault)?;
            let file = state.disk.file(self.inode)?;
            let from = usize::try_from(position).unwrap_or(usize::MAX).min(file.cached.len());
            let mut len = buf.len().min(file.cached.len() - from);
            file.check_readable(from..from + len)?;
            let short_rate = state.faults.rates.short_read;
            if len > 1 && state.random.chance(short_rate) {
                len = 1 + state.random.below(len as u64 - 1) as usize;
            }
            buf[..len].copy_from_slice(&file.cached[from..from + len]);
            if fault == Some(Fault::FlipRead) && len > 0 {
                let bit = state.random.below(len as u64 * 8);
                buf[(bit / 8) as usize] ^= 1 << (bit % 8);
            }
            state.bytes_read += len as u64;
            Ok(len)
        })
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.check_writable()?;
        let bytes = Vec::from_iter(parts.iter().map(|part| &**part)).concat();
        let position = usize::try_from(position).map_err(|_| io::ErrorKind::FileTooLarge)?;
        self.call(Op::Write, |state, fault| {
            let block = state.disk.block_bytes();
            let mut failed = injected_error(fault);
            let mut len = bytes.len();
            if failed.is_err() {
                len = state.random.below(len as u64 + 1) as usize;
            }
            let old = state.disk.file(self.inode)?.cached.len();
            let end = position.checked_add(len).ok_or(io::ErrorKind::FileTooLarge)?;
            let growth = end.saturating_sub(old) as u64;
            let free = state.free_bytes();
            if growth > free {
                len = len.saturating_sub((growth - free) as usize);
                failed = Err(DiskError::NoSpace.to_io());
            }
            let file = state.disk.file_mut(self.inode)?;
            file.replace_unreadable(position..position + len)?;
            file.write(&bytes[..len], position, block);
            if fault == Some(Fault::Misdirect) {
                file.misdirect(position, &mut state.random, block);
            }
            failed
        })
    }

    fn len(&self) -> io::Result<u64> {
        let state = self.fs.state.lock();
        if state.powered_off {
            return Err(powered_off_error());
        }
        self.check_alive(&state)?;
        Ok(state.disk.file(self.inode)?.cached.len() as u64)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.check_writable()?;
        let len = usize::try_from(len).map_err(|_| io::ErrorKind::FileTooLarge)?;
        self.call(Op::SetLen, |state, fault| {
            injected_error(fault)?;
            let block = state.disk.block_bytes();
            let growth = len.saturating_sub(state.disk.file(self.inode)?.cached.len());
            if growth as u64 > state.free_bytes() {
                return Err(DiskError::NoSpace.to_io());
            }
            state.disk.file_mut(self.inode)?.set_len(len, block);
            Ok(())
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.call(Op::SyncData, |state, fault| {
            let block = state.disk.block_bytes();
            let failed = injected_error(fault);
            if failed.is_err() {
                state.write_back_failed_in = Some(state.generation);
            }
            let file = state.disk.file_mut(self.inode)?;
            match fault {
                // After a power-off the blocks stay dirty, and the crash decides which survive.
                Some(Fault::Error(_)) if state.powered_off => return failed,
                Some(Fault::Error(error)) => file.fail_sync(&state.options, error),
                _ => file.sync(block),
            }
            let before = file.take_error(&mut self.errors_seen.lock());
            match before {
                Some(error) if failed.is_ok() => Err(error.to_io()),
                _ => failed,
            }
        })
    }

    fn drop_page_cache(&self, position: u64) -> io::Result<()> {
        let mut state = self.fs.state.lock();
        self.check_alive(&state)?;
        let block = state.disk.block_bytes();
        state.disk.file_mut(self.inode)?.evict_clean(position, block);
        Ok(())
    }
}
