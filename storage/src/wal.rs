//! The write-ahead log (WAL) of a log directory, which makes small appends to many segments durable with one
//! sync.
//!
//! It holds byte ranges of segment files, and knows nothing of batches or offsets. A checkpoint syncs the
//! segments and frees their entries. After a crash, [`replay`] writes the remaining entries back before any
//! log is opened.
//!
//! The replica journal is a separate file, because it is written twice and must never be lost.
//!
//! Invariants:
//! - Each live entry equals the current bytes of the file at its path. [`WalFileSystem`] revokes a file's
//!   entries before it lets anything overwrite, truncate, rename or remove that file. An entry's bytes come
//!   from the tail cache, so it is refused if the file was overwritten or truncated since they were taken.
//! - An entry is freed or revoked only after its file was synced. If that sync fails, the WAL stops, and the
//!   next start replays it.
//! - A freed entry's bytes stay for at most one more checkpoint, because they may be deleted records.

mod checkpoint;
mod chunks;
mod file_system;
mod format;
mod marker;
mod reader;
mod replay;
mod segment_file;
mod status;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use ottla_planted_bugs::PlantedBug;
use ottla_planted_bugs::knobs::Knob;
use ottla_protocol::model::MonoTime;
use parking_lot::{Mutex, MutexGuard};

pub use self::checkpoint::Urgency;
pub use self::file_system::WalFileSystem;
use self::marker::Marker;
pub use self::reader::ReplayError;
pub use self::replay::{Replayed, pending_segments, replay};
use self::segment_file::SegmentFile;
pub use self::status::{FallbackCause, WalStatus};
use self::writer::{Suspension, Writer};
use crate::disk_fault::{OfflineCause, is_disk_fault};
use crate::disk_queue::{DiskQueue, LIGHT_BYTES_MAX};
use crate::file_name::WAL_FILE;
use crate::fs::{FileSystem, WalFileId, WalHandleId};
use crate::log_dir::{DirHealth, SpaceLevel};

const STOPPED: &str = "the write-ahead log has stopped";

/// A larger flush syncs its segment, which costs less than writing the bytes twice.
pub const APPEND_BYTES_MAX: u64 = LIGHT_BYTES_MAX;
/// The size limit, which bounds a replay. A small disk gives the WAL at most its share.
const FILE_BYTES_MAX: u64 = 256 << 20;
const DISK_SHARE_DIVISOR: u64 = 16;
/// Commits are spaced only under a load on many partitions. A few clients that wait for each response would
/// be slowed down, and no more appends would share a sync.
const SPACED_SEGMENTS_MIN: usize = 32;
const SPACED_APPENDS_MIN: usize = 3;
/// A longer wait for a lock is a wait for the disk.
const LOCK_WAIT_MAX: Duration = Duration::from_millis(10);
const SYNC_THREADS: usize = 16;
/// From so many segments on, a checkpoint can be cheaper than revoking each one's entries.
const REMOVED_SEGMENTS_MIN: usize = 8;
/// A revocation takes about this many times the disk writes that a checkpoint needs for a segment.
const REVOCATION_COST: usize = 8;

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

    pub(crate) const fn bytes(self) -> u32 {
        self.len
    }

    fn matches(self, bytes: &[u8]) -> bool {
        bytes.len() == self.len as usize && crc32c::crc32c(bytes) == self.crc
    }
}

/// What a WAL needs to make an [`Appended`] range durable.
#[derive(Clone, Debug)]
pub struct PendingAppend {
    /// Taken while the segment had the range's bytes.
    pub(crate) file: WalFileId,
    pub(crate) range: Appended,
    /// The range's bytes. Empty if they have left the tail cache, and must be read from the segment.
    pub(crate) cached: Vec<Bytes>,
}

/// The settings of a WAL that is in use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WalSettings {
    pub checkpoint_interval: Duration,
    /// The least time between commits while many partitions are written.
    pub sync_interval: Duration,
}

/// An append to one of a WAL's segments.
#[derive(Debug)]
pub(crate) struct Append<'a> {
    /// The caller's number for it.
    pub(crate) number: usize,
    segment: Arc<SegmentFile>,
    pending: &'a PendingAppend,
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
    /// The directory's segments that are open for writing.
    handles: Mutex<BTreeMap<WalHandleId, Weak<SegmentFile>>>,
    active: Mutex<Option<Active>>,
    /// The time of the last periodic checkpoint. Locked during every checkpoint.
    checkpointed: Mutex<MonoTime>,
    /// How many callers wait for the running checkpoint.
    waiting: AtomicUsize,
    /// The first live frame. It never decreases, even if the file is created again.
    live_from: AtomicU64,
    /// Never locked during I/O, so a hanging disk does not block its readers.
    status: Mutex<WalStatus>,
    /// Whether a commit has found it filling since that was last reported, and who waits for that.
    filling: Mutex<(bool, Option<Waker>)>,
    /// Unset if its disk has no flush thread.
    disk_queue: OnceLock<Arc<DiskQueue>>,
    is_supported: OnceLock<bool>,
    failure: OnceLock<OfflineCause>,
}

struct Active {
    writer: Writer,
    health: Arc<DirHealth>,
    sync_interval: Duration,
    /// The segments with live entries, by id. Only a handle that stays open learns of write-back errors.
    segments: BTreeMap<u64, Unsynced>,
}

/// A segment with live entries.
#[derive(Clone)]
struct Unsynced {
    /// No live entry of it is in an earlier frame.
    first_frame: u64,
    file: Arc<SegmentFile>,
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
            handles: Mutex::default(),
            active: Mutex::default(),
            checkpointed: Mutex::default(),
            live_from: AtomicU64::new(1),
            waiting: AtomicUsize::new(0),
            status: Mutex::default(),
            filling: Mutex::default(),
            disk_queue: OnceLock::new(),
            is_supported: OnceLock::new(),
            failure: OnceLock::new(),
        }
    }

    pub(crate) fn set_disk_queue(&self, queue: &Arc<DiskQueue>) {
        self.disk_queue.get_or_init(|| Arc::clone(queue));
    }

    /// Ready once a commit has left it more than half full.
    pub fn poll_filling(&self, cx: &Context<'_>) -> Poll<()> {
        let (is_filling, waker) = &mut *self.filling.lock();
        *waker = Some(cx.waker().clone());
        if std::mem::take(is_filling) { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Creates the file, and checkpoints when that is due. To be called about once a second, and when
    /// [`Self::poll_filling`] is ready. `new_salt` must be unpredictable, so that no record can pass for a
    /// frame. A checkpoint asks `urgency` as it goes.
    ///
    /// # Errors
    /// The disk is full or has failed.
    pub fn maintain(
        &self,
        settings: WalSettings,
        health: &Arc<DirHealth>,
        now: MonoTime,
        new_salt: impl FnOnce() -> io::Result<u64>,
        urgency: &dyn Fn() -> Urgency,
    ) -> io::Result<()> {
        if !self.is_supported.get_or_init(|| self.fs.overwrites_in_place(&self.dir)) {
            return Ok(());
        }
        let (mut checkpointed, mut slot) = (self.lock(&self.checkpointed), self.lock(&self.active));
        let WalSettings { checkpoint_interval, sync_interval } = settings;
        let Some(active) = &mut *slot else {
            if health.space().level() != SpaceLevel::Full {
                let share = self.fs.space(&self.dir)?.total / DISK_SHARE_DIVISOR;
                let limit = Knob::WalBytes.limit(FILE_BYTES_MAX).min(share);
                let writer =
                    Writer::create(&*self.fs, &self.dir, new_salt()?, self.live_from(), limit)?;
                let (health, segments) = (Arc::clone(health), BTreeMap::new());
                (*slot, *checkpointed) =
                    (Some(Active { writer, health, sync_interval, segments }), now);
                self.publish(slot.as_ref());
            }
            return Ok(());
        };
        active.sync_interval = sync_interval;
        self.write(active, Writer::confirm)?;
        self.publish(Some(active));
        let is_due = active.writer.suspension().is_some()
            || self.status().is_filling()
            || now.since(*checkpointed) >= checkpoint_interval;
        if !is_due {
            return Ok(());
        }
        *checkpointed = now;
        let freed_before = self.live_from();
        self.checkpoint(&checkpointed, &mut slot, urgency)?;
        // A shutdown removes the file, and a filling WAL needs its next checkpoint first.
        self.clear_before(&mut slot, freed_before, || urgency() == Urgency::Periodic)
    }

    /// Removes every copy of the records that were flushed before the call.
    ///
    /// # Errors
    /// The disk has failed.
    pub fn erase(&self) -> io::Result<()> {
        let (checkpointed, mut slot) = (self.lock_checkpoints(), self.lock(&self.active));
        self.checkpoint(&checkpointed, &mut slot, &|| Urgency::Awaited)?;
        self.clear_before(&mut slot, self.live_from(), || true)
    }

    /// To be called before the partition folders with these names are renamed or removed. Each one with live
    /// entries would take three syncs, so for many of them this frees all entries at once.
    ///
    /// # Errors
    /// The disk has failed.
    pub fn prepare_removal(&self, folders: &BTreeSet<String>) -> io::Result<()> {
        let is_cheaper = |active: &Active| {
            let is_in_folders = |name: &str| {
                name.split_once('/').is_some_and(|(folder, _)| folders.contains(folder))
            };
            let affected =
                active.segments.values().filter(|one| one.file.has_name(is_in_folders)).count();
            affected >= REMOVED_SEGMENTS_MIN && affected * REVOCATION_COST >= active.segments.len()
        };
        let has_many = folders.len() >= REMOVED_SEGMENTS_MIN;
        if has_many && self.lock(&self.active).as_ref().is_some_and(is_cheaper) {
            self.checkpoint_now()?;
        }
        Ok(())
    }

    /// To be called before these segments are renamed under a lock that appends need. Each one with live
    /// entries takes three syncs, and this takes them now.
    ///
    /// # Errors
    /// The disk has failed.
    pub fn prepare_renames(&self, segments: impl Iterator<Item = PathBuf>) -> io::Result<()> {
        let name = |path: PathBuf| Some(path.strip_prefix(&self.dir).ok()?.to_str()?.to_owned());
        let names = BTreeSet::from_iter(segments.filter_map(name));
        let slot = self.lock(&self.active);
        let logged = slot.iter().flat_map(|active| active.segments.values());
        let named = logged.filter(|one| one.file.has_name(|name| names.contains(name)));
        let files = Vec::from_iter(named.map(|one| Arc::clone(&one.file)));
        drop(slot);
        files.iter().try_for_each(|file| file.revoke(self))
    }

    /// Syncs all segments and removes the file.
    ///
    /// # Errors
    /// The disk fails. The next start then replays the file.
    pub fn close(&self) -> io::Result<()> {
        let (checkpointed, mut slot) = (self.lock_checkpoints(), self.lock(&self.active));
        let Some(active) = &mut *slot else { return Ok(()) };
        active.writer.suspend(Suspension::Closing);
        self.checkpoint(&checkpointed, &mut slot, &|| Urgency::Awaited)?;
        *slot = None;
        self.publish(None);
        Marker::Closed.write(&*self.fs, &self.dir)?;
        self.fs.remove_file(&self.dir.join(WAL_FILE))
    }

    /// The log directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn status(&self) -> WalStatus {
        *self.status.lock()
    }

    /// Why appends have synced their segments since the previous call, if any have.
    pub fn take_fallback(&self) -> Option<FallbackCause> {
        self.status.lock().unreported.take()
    }

    /// Picks the numbered appends that went to this WAL's segments.
    pub(crate) fn own_appends<'a>(
        &self,
        all: impl Iterator<Item = (usize, &'a PendingAppend)>,
    ) -> Vec<Append<'a>> {
        let handles = self.handles.lock();
        let own = |(number, pending): (usize, &'a PendingAppend)| {
            Some(Append { number, segment: handles.get(&pending.file.handle)?.upgrade()?, pending })
        };
        all.filter_map(own).collect()
    }

    /// Makes appends durable with one sync, as far as they fit.
    ///
    /// # Errors
    /// The disk has failed.
    pub(crate) fn commit(&self, appends: &[Append<'_>]) -> io::Result<Commit> {
        let mut slot = self.lock(&self.active);
        let Some(active) = &mut *slot else { return Ok(Commit::default()) };
        let committed = match active.writer.suspension() {
            None => self.commit_to(active, appends),
            Some(_) => Ok(Commit::default()),
        };
        if let (Ok(_), Some(Suspension::Fallback(cause))) = (&committed, active.writer.suspension())
        {
            self.status.lock().count_fallback(cause, appends.len());
        }
        committed
    }

    fn commit_to(&self, active: &mut Active, appends: &[Append<'_>]) -> io::Result<Commit> {
        let (mut commit, mut added, live_from) = (Commit::default(), Vec::new(), self.live_from());
        let written = self.write(active, |writer| {
            for Append { number, segment, pending } in appends {
                if segment.log(pending, live_from, writer, &mut added)? {
                    commit.durable.push(*number);
                }
            }
            writer.commit()
        });
        active.segments.extend(added);
        self.publish(Some(active));
        if self.status().is_filling() {
            let (_, waker) = std::mem::replace(&mut *self.filling.lock(), (true, None));
            waker.into_iter().for_each(Waker::wake);
        }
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
            self.publish(Some(active));
            return Ok(());
        }
        // A checkpoint needs no free space.
        drop(slot);
        self.checkpoint_now()
    }

    fn checkpoint_now(&self) -> io::Result<()> {
        let (checkpointed, mut slot) = (self.lock_checkpoints(), self.lock(&self.active));
        self.checkpoint(&checkpointed, &mut slot, &|| Urgency::Awaited)
    }

    /// After a disk fault nothing more is written. After another error, frames wait for a checkpoint.
    fn write<T>(
        &self,
        active: &mut Active,
        step: impl FnOnce(&mut Writer) -> io::Result<T>,
    ) -> io::Result<T> {
        if let Some(cause) = self.failure.get() {
            return Err(cause.clone().into());
        }
        if let Some(fault) = active.health.fault() {
            return Err(fault.context(STOPPED).into());
        }
        step(&mut active.writer).inspect_err(|error| {
            active.writer.suspend_after(error);
            if is_disk_fault(error) {
                self.fail(error);
            }
        })
    }

    /// Stops the WAL, and returns an error that takes the log directory offline.
    fn fail(&self, cause: &io::Error) -> io::Error {
        self.failure.get_or_init(|| OfflineCause::of(STOPPED, cause)).clone().into()
    }

    fn publish(&self, active: Option<&Active>) {
        let (mut status, chunks) = (self.status.lock(), active.map(|one| one.writer.chunks()));
        status.bytes_max = chunks.map_or(0, |chunks| chunks.bytes_max());
        status.live_bytes = chunks.map_or(0, |chunks| chunks.live_bytes());
        status.unsynced_segments = active.map_or(0, |one| one.segments.len() as u64);
    }

    /// Hurries the running checkpoint, and waits for its end.
    fn lock_checkpoints(&self) -> MutexGuard<'_, MonoTime> {
        self.waiting.fetch_add(1, Ordering::SeqCst);
        let guard = self.lock(&self.checkpointed);
        self.waiting.fetch_sub(1, Ordering::SeqCst);
        guard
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

/// How many threads sync this many files. A simulation has no threads.
fn sync_threads(fs: &dyn FileSystem, files: usize) -> usize {
    if fs.flush_scheduler().is_some() { 1 } else { files.isqrt().min(SYNC_THREADS) }
}
