//! The write-ahead log (WAL) of a log directory, which makes small appends to many segments durable with one
//! sync.
//!
//! It holds byte ranges of segment files, and knows nothing of batches or offsets. A checkpoint syncs the
//! segments and frees their entries. After a crash, [`replay`] writes the remaining entries back before any
//! log is opened.
//!
//! Invariants:
//! - Each live entry equals the current bytes of the file at its path. [`WalFileSystem`] revokes a file's
//!   entries before it lets anything overwrite, truncate, rename or remove that file.
//! - An entry is freed or revoked only after its file was synced. If that sync fails, the WAL stops, and the
//!   next start replays it.

mod file_system;
mod format;
mod marker;
mod replay;
mod segment_file;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::MonoTime;
use parking_lot::{Mutex, MutexGuard};

pub use self::file_system::WalFileSystem;
use self::marker::Marker;
pub use self::replay::{ReplayError, pending_segments, replay};
pub(crate) use self::segment_file::SegmentFile;
use self::writer::Writer;
use crate::file_name::WAL_FILE;
use crate::fs::FileSystem;
use crate::log_dir::{DirHealth, SpaceLevel, is_disk_fault};

/// A larger flush syncs its segment, which costs less than writing the bytes twice.
pub const APPEND_BYTES_MAX: u64 = 32 << 10;
/// The size limit, which bounds a replay. A small disk gives the WAL at most its share.
const FILE_BYTES_MAX: u64 = 256 << 20;
const DISK_SHARE_DIVISOR: u64 = 16;
/// Commits are spaced only under a load on many partitions. A few clients that wait for each response would
/// be slowed down, and no more appends would share a sync.
const SPACED_SEGMENTS_MIN: usize = 32;
const SPACED_APPENDS_MIN: usize = 3;
/// A longer wait for a lock is a wait for the disk.
const LOCK_WAIT_MAX: Duration = Duration::from_millis(10);

/// Runs a step that may wait for a disk, so that an async runtime can replace the thread meanwhile.
pub type Blocking = fn(&mut dyn FnMut());

/// The only unsynced bytes of a segment, if they are few enough for the WAL.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Appended {
    position: u64,
    len: u32,
    crc: u32,
}

impl Appended {
    pub(crate) const fn at(position: u64) -> Self {
        Self { position, len: 0, crc: 0 }
    }

    pub(crate) fn extended(self, parts: &[IoSlice<'_>]) -> Option<Self> {
        let len = u64::from(self.len) + parts.iter().map(|part| part.len() as u64).sum::<u64>();
        (len <= APPEND_BYTES_MAX).then(|| {
            let crc = parts.iter().fold(self.crc, |crc, part| crc32c::crc32c_append(crc, part));
            Self { len: len as u32, crc, ..self }
        })
    }

    pub(crate) const fn end(self) -> u64 {
        self.position.saturating_add(self.len as u64)
    }

    fn matches(self, bytes: &[u8]) -> bool {
        bytes.len() == self.len as usize && crc32c::crc32c(bytes) == self.crc
    }
}

/// The settings of a WAL that is in use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WalSettings {
    pub checkpoint_interval: Duration,
    /// The least time between commits while many partitions are written.
    pub sync_interval: Duration,
}

/// The outcome of [`Wal::commit`].
#[derive(Debug, Default)]
pub(crate) struct Commit {
    /// The numbers of the appends that are durable. The others' segments must be synced.
    pub(crate) durable: Vec<usize>,
    /// How long after its start the next commit should begin.
    pub(crate) spacing: Duration,
}

/// The WAL of one log directory. It takes no appends before [`Self::maintain`] has created its file.
pub struct Wal {
    fs: Arc<dyn FileSystem>,
    dir: PathBuf,
    blocking: Blocking,
    active: Mutex<Option<Active>>,
    /// The time of the last periodic checkpoint. Locked during every checkpoint.
    checkpointed: Mutex<MonoTime>,
    /// The first live frame. It never decreases, even if the file is created again.
    live_from: AtomicU64,
    unsynced_segments: AtomicU64,
    is_supported: OnceLock<bool>,
    failure: OnceLock<String>,
}

struct Active {
    writer: Writer,
    health: Arc<DirHealth>,
    sync_interval: Duration,
    /// The segments with live entries, by id. Only a handle that stays open learns of write-back errors.
    segments: BTreeMap<u64, Arc<SegmentFile>>,
}

impl std::fmt::Debug for Wal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Wal").field("dir", &self.dir).finish_non_exhaustive()
    }
}

impl Wal {
    fn new(fs: Arc<dyn FileSystem>, dir: PathBuf, blocking: Blocking) -> Self {
        Self {
            fs,
            dir,
            blocking,
            active: Mutex::default(),
            checkpointed: Mutex::default(),
            live_from: AtomicU64::new(1),
            unsynced_segments: AtomicU64::new(0),
            is_supported: OnceLock::new(),
            failure: OnceLock::new(),
        }
    }

    /// Creates the file, and checkpoints when that is due. To be called about once a second. `new_salt` must
    /// be unpredictable, so that no record can pass for a frame.
    ///
    /// # Errors
    /// The disk is full or has failed.
    pub fn maintain(
        &self,
        settings: WalSettings,
        health: &Arc<DirHealth>,
        now: MonoTime,
        new_salt: impl FnOnce() -> io::Result<u64>,
    ) -> io::Result<()> {
        if !self.is_supported.get_or_init(|| self.fs.overwrites_in_place(&self.dir)) {
            return Ok(());
        }
        let (mut checkpointed, mut slot) = (self.lock(&self.checkpointed), self.lock(&self.active));
        let WalSettings { checkpoint_interval, sync_interval } = settings;
        let Some(active) = &mut *slot else {
            if health.space().level() != SpaceLevel::Full {
                let limit =
                    FILE_BYTES_MAX.min(self.fs.space(&self.dir)?.total / DISK_SHARE_DIVISOR);
                let writer =
                    Writer::create(&*self.fs, &self.dir, new_salt()?, self.live_from(), limit)?;
                let (health, segments) = (Arc::clone(health), BTreeMap::new());
                (*slot, *checkpointed) =
                    (Some(Active { writer, health, sync_interval, segments }), now);
            }
            return Ok(());
        };
        active.sync_interval = sync_interval;
        self.write(active, Writer::confirm)?;
        if !active.writer.needs_checkpoint() && now.since(*checkpointed) < checkpoint_interval {
            return Ok(());
        }
        *checkpointed = now;
        self.checkpoint(&checkpointed, &mut slot)
    }

    /// Syncs all segments and removes the file.
    ///
    /// # Errors
    /// The disk fails. The next start then replays the file.
    pub fn close(&self) -> io::Result<()> {
        let (checkpointed, mut slot) = (self.lock(&self.checkpointed), self.lock(&self.active));
        let Some(active) = &mut *slot else { return Ok(()) };
        active.writer.suspend();
        self.checkpoint(&checkpointed, &mut slot)?;
        *slot = None;
        Marker::Closed.write(&*self.fs, &self.dir)?;
        self.fs.remove_file(&self.dir.join(WAL_FILE))
    }

    /// How many segments depend on the WAL. A sync of the whole disk would write all of them.
    pub fn unsynced_segments(&self) -> u64 {
        self.unsynced_segments.load(Ordering::Relaxed)
    }

    /// Makes numbered appends durable with one sync, as far as they fit.
    ///
    /// # Errors
    /// The disk has failed.
    pub(crate) fn commit<'a>(
        &self,
        appends: impl Iterator<Item = (usize, &'a SegmentFile, Appended)>,
    ) -> io::Result<Commit> {
        let (mut slot, mut commit) = (self.lock(&self.active), Commit::default());
        let Some(active) = slot.as_mut().filter(|active| !active.writer.is_suspended()) else {
            return Ok(commit);
        };
        let (mut added, live_from) = (Vec::new(), self.live_from());
        let written = self.write(active, |writer| {
            for (number, segment, appended) in appends {
                if segment.log(appended, live_from, writer, &mut added)? {
                    commit.durable.push(number);
                }
            }
            writer.commit()
        });
        active.segments.extend(added);
        self.count_segments(active);
        if commit.durable.len() >= SPACED_APPENDS_MIN
            && active.segments.len() >= SPACED_SEGMENTS_MIN
        {
            commit.spacing = active.sync_interval;
        }
        match written {
            Ok(()) => Ok(commit),
            Err(error) if is_disk_fault(&error) => Err(error),
            Err(_) => Ok(Commit::default()),
        }
    }

    /// Makes a replay ignore all entries so far of a segment that was just synced.
    fn revoke(&self, id: u64, name: &str) -> io::Result<()> {
        let mut slot = self.lock(&self.active);
        let Some(active) = &mut *slot else { return Ok(()) };
        if PlantedBug::WalKeepsStaleEntries.is_active()
            || self.write(active, |writer| writer.revoke(name)).is_ok()
        {
            active.segments.remove(&id);
            self.count_segments(active);
            return Ok(());
        }
        // A checkpoint needs no free space.
        drop(slot);
        self.checkpoint(&self.lock(&self.checkpointed), &mut self.lock(&self.active))
    }

    /// Syncs the segments one at a time, so that the commits in between find the disk's queue empty.
    fn checkpoint(
        &self,
        _one_at_a_time: &MutexGuard<'_, MonoTime>,
        slot: &mut MutexGuard<'_, Option<Active>>,
    ) -> io::Result<()> {
        let Some(active) = &mut **slot else { return Ok(()) };
        let end = self.write(active, |writer| Ok(writer.next_sequence()))?;
        let segments = Vec::from_iter(active.segments.values().cloned());
        if !PlantedBug::WalSkipsSegmentSync.is_active() {
            MutexGuard::unlocked(slot, || segments.iter().try_for_each(|one| one.sync_for_wal()))?;
        }
        let Some(active) = &mut **slot else { return Ok(()) };
        self.write(active, |writer| writer.free_before(end))?;
        self.live_from.store(end, Ordering::SeqCst);
        active.segments.retain(|_, segment| segment.has_entries_from(end));
        self.count_segments(active);
        Ok(())
    }

    /// After a disk fault nothing more is written. After another error, frames wait for a checkpoint.
    fn write<T>(
        &self,
        active: &mut Active,
        step: impl FnOnce(&mut Writer) -> io::Result<T>,
    ) -> io::Result<T> {
        if let Some(reason) =
            self.failure.get().map(String::as_str).or_else(|| active.health.reason())
        {
            return Err(io::Error::other(format!("the write-ahead log has stopped: {reason}")));
        }
        step(&mut active.writer).inspect_err(|error| {
            active.writer.suspend();
            if is_disk_fault(error) {
                self.fail(error);
            }
        })
    }

    /// Stops the WAL, and returns an error that takes the log directory offline.
    fn fail(&self, cause: &io::Error) -> io::Error {
        io::Error::other(self.failure.get_or_init(|| cause.to_string()).clone())
    }

    fn count_segments(&self, active: &Active) {
        self.unsynced_segments.store(active.segments.len() as u64, Ordering::Relaxed);
    }

    fn live_from(&self) -> u64 {
        self.live_from.load(Ordering::SeqCst)
    }

    fn lock<'a, T>(&self, mutex: &'a Mutex<T>) -> MutexGuard<'a, T> {
        let mut guard = mutex.try_lock_for(LOCK_WAIT_MAX);
        if guard.is_none() {
            (self.blocking)(&mut || guard = Some(mutex.lock()));
        }
        guard.unwrap_or_else(|| mutex.lock())
    }
}
