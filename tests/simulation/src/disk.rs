//! A host's simulated disk: the storage crate's simulated file system, flushed in simulated time.
//!
//! This module decides when syncs run and how long they take, and cuts the power in the middle of a call.
//! `ottla_storage::fs::sim` decides which data survives a crash.

mod bandwidth;
mod observed_file;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ottla_platform::preemption::preemptible;
use ottla_protocol::model::{MonoTime, TopicPartition};
use ottla_storage::disk_queue::Clock;
use ottla_storage::file_name::SNAPSHOT_PROGRESS_FILE;
use ottla_storage::fs::sim::{Fault, FaultRates, LostBlocks, Op, OpMatcher};
use ottla_storage::fs::{
    DirEntry, DiskId, DiskSpace, File, FileSystem, FlushScheduler, LockGuard, OpenMode,
    PendingFlushes, SimFileSystem, SimOptions,
};
use ottla_storage::log_dir::PartitionDirName;
use parking_lot::Mutex;

pub(crate) use self::bandwidth::Bandwidth;
use self::bandwidth::{Device, TimedFile};
use self::observed_file::{ObservedFile, WriteObserver};
use crate::check::Violation;
use crate::clock;
use crate::delays::run_on_thread;
use crate::delays::threads::{after_removing, before_using};
use crate::random::Random;

/// The folders in which replicas of this process's run have set a diverged log aside.
static DIVERGED: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// No fault here makes a disk forget what it has synced, so logs diverge only through a bug. The broker
/// repairs that, which hides it from the other checks.
#[must_use]
pub fn take_divergences() -> Vec<Violation> {
    let folders = std::mem::take(&mut *DIVERGED.lock());
    folders.into_iter().map(|message| Violation { check: "diverged", message }).collect()
}

/// A disk's current sync latency.
#[derive(Clone, Copy, Debug)]
pub struct SyncLatency {
    /// The minimum and maximum duration of a flush.
    pub sync_millis_min: u64,
    pub sync_millis_max: u64,
}

impl Default for SyncLatency {
    fn default() -> Self {
        Self { sync_millis_min: 0, sync_millis_max: 4 }
    }
}

/// Which unsynced blocks survive a power cut.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UnsyncedBlocks {
    /// Any of them, torn or whole: later ones may survive where earlier ones do not.
    AnySubset,
    AllOrNothing,
}

/// How a snapshot transfer that followed an offer has built its log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CopyKind {
    /// It has linked the replica's own segments.
    Partial,
    /// It has gone on with the batches that it had received before a fault.
    Resumed,
    Whole,
}

/// Returns the observer of a file, if it has one.
type ChooseObserver = dyn Fn(&Path) -> Option<WriteObserver> + Send + Sync;

#[derive(Default)]
struct Observers(Mutex<Option<Box<ChooseObserver>>>);

impl fmt::Debug for Observers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Observers").finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct Shared {
    observers: Observers,
    sim: SimFileSystem,
    device: Device,
    random: Mutex<Random>,
    latency: Mutex<SyncLatency>,
    snapshots_installed: AtomicU64,
    /// The staging directories that have batches.
    staged: Mutex<BTreeMap<PathBuf, CopyKind>>,
    installed: Mutex<Vec<CopyKind>>,
    /// The partitions whose logs a copy has replaced, since they were last taken.
    replaced: Mutex<Vec<TopicPartition>>,
    hangs: AtomicBool,
    out_of_files: AtomicBool,
    cuts_power_in_swap: AtomicBool,
    is_saturated: AtomicBool,
    backpressure_waits: AtomicU64,
    /// How often the files were replaced with copies.
    restores: AtomicU64,
    free_percent: Mutex<Option<u64>>,
    flush_poll_millis: AtomicU64,
}

/// One host's disk. Clones share the state.
#[derive(Clone, Debug)]
pub struct HostDisk {
    shared: Arc<Shared>,
}

impl HostDisk {
    #[must_use]
    pub fn new(random: &mut Random, unsynced: UnsyncedBlocks) -> Self {
        let lost_blocks = if random.one_in(2) { LostBlocks::Zeros } else { LostBlocks::Garbage };
        let keeps = match unsynced {
            // Some disks lose nearly everything, others nearly nothing.
            UnsyncedBlocks::AnySubset => [50_000, 500_000, 950_000],
            UnsyncedBlocks::AllOrNothing => [0, 0, 1_000_000],
        };
        let keep = keeps[random.below(3) as usize];
        let options = SimOptions {
            block_bytes: if random.one_in(2) { 512 } else { 4096 },
            keep_block_per_million: keep,
            torn_block_per_million: if unsynced == UnsyncedBlocks::AnySubset { 200_000 } else { 0 },
            keep_name_per_million: [50_000, 500_000, 950_000][random.below(3) as usize],
            lost_blocks,
            trace_lines: 0,
            ..SimOptions::default()
        };
        let sim = SimFileSystem::new(random.next(), options);
        let (random, latency) = (Mutex::new(random.split()), Mutex::default());
        let snapshots_installed = AtomicU64::new(0);
        let (hangs, out_of_files) = Default::default();
        let shared = Shared {
            observers: Observers::default(),
            sim,
            device: Device::default(),
            random,
            latency,
            snapshots_installed,
            staged: Mutex::default(),
            installed: Mutex::default(),
            replaced: Mutex::default(),
            hangs,
            out_of_files,
            cuts_power_in_swap: AtomicBool::new(false),
            is_saturated: AtomicBool::new(false),
            backpressure_waits: AtomicU64::new(0),
            restores: AtomicU64::new(0),
            free_percent: Mutex::default(),
            flush_poll_millis: AtomicU64::new(1),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Watches for the next write to a file whose path contains `part`. The result says whether it has happened.
    /// [`Self::heal`] ends the watch, and simultaneous ones report each other's writes too.
    pub fn watch_for_write(&self, part: &str) -> impl Fn() -> bool {
        let since = self.shared.sim.elapsed();
        // This fault only advances the disk's internal clock, which makes the write detectable.
        let fault = Fault::Slow(Duration::from_millis(1));
        self.shared.sim.fault_next(OpMatcher::op(Op::Write).on(part), fault);
        move || self.shared.sim.elapsed() > since
    }

    /// Shows the broker's writes to an observer, which `choose` returns whenever a file is opened.
    pub(crate) fn observe_writes(
        &self,
        choose: impl Fn(&Path) -> Option<WriteObserver> + Send + Sync + 'static,
    ) {
        *self.shared.observers.0.lock() = Some(Box::new(choose));
    }

    /// How many logs were replaced by a transferred snapshot.
    #[must_use]
    pub fn snapshots_installed(&self) -> u64 {
        self.shared.snapshots_installed.load(Ordering::Relaxed)
    }

    /// How many logs were installed after such a transfer.
    pub(crate) fn copies(&self, kind: CopyKind) -> usize {
        self.shared.installed.lock().iter().filter(|one| **one == kind).count()
    }

    /// The partitions whose transfers have begun, and have been neither installed nor given up.
    pub(crate) fn staged_partitions(&self) -> Vec<TopicPartition> {
        self.shared.staged.lock().keys().filter_map(|dir| partition_of(dir)).collect()
    }

    /// The partitions whose logs a snapshot or a move has replaced since the last call.
    pub(crate) fn take_replaced(&self) -> Vec<TopicPartition> {
        std::mem::take(&mut self.shared.replaced.lock())
    }

    /// The directories of running transfers whose names begin with `prefix`.
    pub(crate) fn staging_dirs(&self, prefix: &str) -> Vec<PathBuf> {
        let has_prefix = |dir: &&PathBuf| {
            dir.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix))
        };
        self.shared.staged.lock().keys().filter(has_prefix).cloned().collect()
    }

    /// A running transfer counts as resumed if its directory is installed after all.
    pub(crate) fn mark_transfers_interrupted(&self) {
        for kind in self.shared.staged.lock().values_mut().filter(|kind| **kind == CopyKind::Whole)
        {
            *kind = CopyKind::Resumed;
        }
    }

    fn note_staged(&self, file: &Path, kind: CopyKind) {
        if let Some(dir) = file.parent() {
            self.shared.staged.lock().entry(dir.to_path_buf()).or_insert(kind);
        }
    }

    /// Copies of files have other ids than their originals.
    pub(crate) fn change_file_ids(&self) {
        self.shared.restores.fetch_add(1, Ordering::Relaxed);
    }

    /// The underlying file system, for injecting faults.
    #[must_use]
    pub fn sim(&self) -> &SimFileSystem {
        &self.shared.sim
    }

    pub fn set_latency(&self, latency: SyncLatency) {
        *self.shared.latency.lock() = latency;
    }

    /// Cuts the power during one of the next calls. [`Self::has_power`] reports when that has happened.
    pub fn cut_power_soon(&self, within_calls: u64) {
        let call = self.shared.sim.calls() + self.shared.random.lock().below(within_calls);
        self.shared.sim.power_off_at(call);
    }

    /// Cuts the power when a move between log directories next swaps its folders, or shortly before.
    pub(crate) fn cut_power_in_swap(&self) {
        self.shared.cuts_power_in_swap.store(true, Ordering::Relaxed);
    }

    /// A move marks its source, completes the copy, and renames the source and then the copy.
    fn note_swap_step(&self, is_rename: bool) {
        let is_armed = self.shared.cuts_power_in_swap.load(Ordering::Relaxed);
        if is_armed && (is_rename || self.shared.random.lock().one_in(4)) {
            self.shared.cuts_power_in_swap.store(false, Ordering::Relaxed);
            let within_calls =
                if is_rename && !self.shared.random.lock().one_in(3) { 5 } else { 60 };
            self.cut_power_soon(within_calls);
        }
    }

    #[must_use]
    pub fn has_power(&self) -> bool {
        self.shared.sim.exists(Path::new("/")).is_ok()
    }

    /// Stops flushes from completing. Direct sync calls still complete, because they would block the
    /// simulation's only thread.
    pub(crate) fn hang(&self) {
        self.shared.hangs.store(true, Ordering::Relaxed);
    }

    /// Every write counts as heavy, and waits while any other is unsynced.
    pub(crate) fn saturate(&self) {
        self.shared.is_saturated.store(true, Ordering::Relaxed);
    }

    pub(crate) fn limit(&self, bandwidth: Bandwidth) {
        self.shared.device.set(Some(bandwidth));
    }

    /// How many writes have waited for this disk.
    #[must_use]
    pub fn backpressure_waits(&self) -> u64 {
        self.shared.backpressure_waits.load(Ordering::Relaxed)
    }

    /// Calls that need a new file descriptor fail.
    pub(crate) fn run_out_of_files(&self) {
        self.shared.out_of_files.store(true, Ordering::Relaxed);
    }

    fn take_descriptor(&self) -> io::Result<()> {
        const EMFILE: i32 = 24;
        if self.shared.out_of_files.load(Ordering::Relaxed) {
            return Err(io::Error::from_raw_os_error(EMFILE));
        }
        Ok(())
    }

    /// Leaves no free space, except what is deleted from now on. Returns the new capacity.
    pub(crate) fn fill(&self) -> io::Result<u64> {
        // A disk without a capacity does not count what is used.
        self.shared.sim.set_capacity(1 << 40);
        let space = self.shared.sim.space(Path::new("/"))?;
        let used = space.total - space.available;
        self.shared.sim.set_capacity(used);
        Ok(used)
    }

    /// Reports this much free space, as if another program had taken the rest. Writes still succeed.
    pub(crate) fn report_free_percent(&self, percent: u64) {
        *self.shared.free_percent.lock() = Some(percent);
    }

    /// Sets how often an idle disk looks for flushes. A longer interval saves CPU time.
    pub(crate) fn set_flush_poll_millis(&self, millis: u64) {
        self.shared.flush_poll_millis.store(millis, Ordering::Relaxed);
    }

    /// Removes all injected faults. A crash still loses unsynced data.
    pub fn heal(&self) {
        self.shared.hangs.store(false, Ordering::Relaxed);
        self.shared.out_of_files.store(false, Ordering::Relaxed);
        self.shared.is_saturated.store(false, Ordering::Relaxed);
        self.shared.device.set(None);
        self.shared.cuts_power_in_swap.store(false, Ordering::Relaxed);
        *self.shared.free_percent.lock() = None;
        self.shared.sim.power_off_at(u64::MAX);
        self.shared.sim.clear_faults();
        self.shared.sim.set_rates(FaultRates::default());
        self.shared.sim.set_capacity(u64::MAX);
        self.set_latency(SyncLatency::default());
    }

    fn next_sync_latency(&self) -> Duration {
        let latency = *self.shared.latency.lock();
        let span = latency.sync_millis_max.saturating_sub(latency.sync_millis_min);
        let more = self.shared.random.lock().below(span * 1000);
        Duration::from_micros(300 + latency.sync_millis_min * 1000 + more)
    }
}

/// Runs pending flushes, each after this disk's sync latency. The task ends with its host.
async fn run_flusher(disk: HostDisk, queue: Box<dyn PendingFlushes>) {
    let queue: Arc<dyn PendingFlushes> = queue.into();
    let mut counted = 0;
    loop {
        let waits =
            queue.limit_unsynced(disk.shared.is_saturated.load(Ordering::Relaxed).then_some(1));
        let new = waits - std::mem::replace(&mut counted, waits);
        disk.shared.backpressure_waits.fetch_add(new, Ordering::Relaxed);
        if !queue.is_empty() && !disk.shared.hangs.load(Ordering::Relaxed) {
            tokio::time::sleep(disk.next_sync_latency()).await;
            if disk.shared.device.is_limited() {
                let queue = Arc::clone(&queue);
                run_on_thread("flush", move || queue.flush()).await;
            } else {
                queue.flush();
            }
        } else {
            let millis = disk.shared.flush_poll_millis.load(Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(millis)).await;
        }
    }
}

impl FlushScheduler for HostDisk {
    fn schedule(&self, queue: Box<dyn PendingFlushes>) {
        tokio::spawn(preemptible(run_flusher(self.clone(), queue)));
    }

    fn clock(&self) -> Clock {
        Arc::new(|| MonoTime::from_start(clock::elapsed()))
    }
}

fn partition_of(dir: &Path) -> Option<TopicPartition> {
    Some(PartitionDirName::parse(dir.file_name()?.to_str()?)?.partition)
}

impl FileSystem for HostDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        before_using(path);
        self.take_descriptor()?;
        if path.ends_with("set-aside-after-divergence") {
            DIVERGED.lock().push(path.display().to_string());
        }
        if path.ends_with(SNAPSHOT_PROGRESS_FILE) && mode == OpenMode::Create {
            self.note_staged(path, CopyKind::Whole);
        }
        if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("moving-")) {
            self.note_swap_step(false);
        }
        let file = self.shared.sim.open(path, mode)?;
        let file = match self.shared.observers.0.lock().as_ref().and_then(|choose| choose(path)) {
            Some(observer) => Arc::new(ObservedFile { file, observer }),
            None => file,
        };
        Ok(Arc::new(TimedFile::new(file, self.shared.device.clone())))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        before_using(path);
        // A power loss may have removed a staging directory, whose name is then used again.
        self.shared
            .staged
            .lock()
            .retain(|dir, _| dir != path || self.shared.sim.exists(dir).unwrap_or(false));
        self.shared.sim.create_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        before_using(from);
        self.shared.sim.rename(from, to)?;
        if to.to_str().is_some_and(|name| name.ends_with("-delete")) {
            self.note_swap_step(true);
        }
        if from.to_str().is_some_and(|name| name.ends_with("-future")) {
            self.shared.snapshots_installed.fetch_add(1, Ordering::Relaxed);
            let kind = self.shared.staged.lock().remove(from);
            self.shared.installed.lock().extend(kind);
            self.shared.replaced.lock().extend(partition_of(from));
        }
        after_removing(from);
        Ok(())
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        before_using(from);
        self.note_staged(to, CopyKind::Partial);
        self.shared.sim.hard_link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        before_using(path);
        self.shared.sim.remove_file(path)?;
        after_removing(path);
        Ok(())
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        before_using(path);
        self.shared.sim.remove_dir_all(path)?;
        self.shared.staged.lock().remove(path);
        after_removing(path);
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        before_using(path);
        self.take_descriptor()?;
        self.shared.sim.list(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        before_using(path);
        self.shared.sim.exists(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        before_using(path);
        self.take_descriptor()?;
        self.shared.sim.sync_dir(path)
    }

    fn sync_disk(&self, path: &Path) -> io::Result<()> {
        self.shared.device.sync_all();
        self.shared.sim.sync_disk(path)
    }

    fn disk_id(&self, path: &Path) -> io::Result<DiskId> {
        self.shared.sim.disk_id(path)
    }

    fn file_id(&self, _: &Path) -> io::Result<Option<String>> {
        Ok(Some(self.shared.restores.load(Ordering::Relaxed).to_string()))
    }

    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        /// Small, because the broker's reserve file grows with the disk.
        const TOTAL: u64 = 32 << 20;
        match *self.shared.free_percent.lock() {
            Some(free) => {
                Ok(DiskSpace { total: TOTAL, available: TOTAL * free / 100, reserved: 0 })
            }
            None => self.shared.sim.space(path),
        }
    }

    fn flush_scheduler(&self) -> Option<Arc<dyn FlushScheduler>> {
        Some(Arc::new(self.clone()))
    }

    fn zeroes_lost_writes(&self, dir: &Path) -> bool {
        self.shared.sim.zeroes_lost_writes(dir)
    }

    fn overwrites_in_place(&self, dir: &Path) -> bool {
        self.shared.sim.overwrites_in_place(dir)
    }

    fn boot_id(&self) -> Option<String> {
        self.shared.sim.boot_id()
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>> {
        self.shared.sim.lock(path)
    }
}
