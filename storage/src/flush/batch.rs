//! Runs one flush batch: begins every job, syncs their files and directories, and completes every job.
//!
//! The caller handles queueing and threads, and chooses the sync method.
//!
//! Invariant: an error is reported to the logs whose job includes the failed file or directory. A failed
//! `syncfs` does not identify the file, so every file is then synced individually.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::disk_sync::DiskSync;
use super::strategy::SyncMethod;
use super::{FlushJob, FlushTarget, logged};
use crate::disk_fault::clone_error;
use crate::disk_queue::{DiskQueue, OPERATION_BYTES, Priority};
use crate::fs::FileSystem;
use crate::parallel;
use crate::wal::Wal;

/// Syncing a file by itself takes about this many times the disk writes that `syncfs` needs for it.
const FILE_SYNC_COST: u64 = 4;
/// Up to this many files are synced one by one while `syncfs` would also write other logs' large appends.
const BESIDE_BACKLOG_FILES_MAX: usize = 64;

/// Any number of files is, if the other bytes would take longer than they do, and than this many steps.
const BACKLOG_STEPS_MAX: u64 = 8;

type Started = Vec<(Arc<dyn FlushTarget>, FlushJob)>;
type Finished = ((Arc<dyn FlushTarget>, FlushJob), io::Result<()>);

/// What the batches of one disk share.
#[derive(Debug)]
pub(super) struct Disk {
    pub(super) fs: Arc<dyn FileSystem>,
    pub(super) path: PathBuf,
    pub(super) wals: Vec<Arc<Wal>>,
    pub(super) queue: Arc<DiskQueue>,
    pub(super) around_completions: Option<AroundCompletions>,
}

/// Wraps the completion of all jobs that one sync has made durable, so that the work which they wake can run
/// together.
pub type AroundCompletions = fn(&mut dyn FnMut());

impl Disk {
    fn complete_all(&self, mut jobs: impl Iterator<Item = Finished>) {
        let mut run =
            || jobs.by_ref().for_each(|((target, job), result)| complete(&*target, job, result));
        match self.around_completions {
            Some(around) => around(&mut run),
            None => run(),
        }
    }
}

/// Statistics of one batch, for metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SyncReport {
    pub logs: usize,
    /// The logs that went through a write-ahead log. Their files are not counted.
    pub logged: usize,
    /// How long after this batch's start the next one should begin.
    pub spacing: Duration,
    pub files: usize,
    pub dirs: usize,
    /// One `syncfs` covered all files and directories.
    pub whole_disk: bool,
    /// The files were written in steps before their syncs.
    pub is_paced: bool,
    /// The number of logs whose flush failed.
    pub failed: usize,
}

/// Runs a batch to its end. A target that panics is reported and does not stop the others. Individual
/// syncs use up to `threads` threads.
pub(super) fn run(
    disk: &Disk,
    choose: impl FnOnce(usize) -> SyncMethod,
    targets: Vec<Arc<dyn FlushTarget>>,
    threads: usize,
) -> SyncReport {
    let (mut started, mut bytes) = (Vec::with_capacity(targets.len()), 0);
    for target in targets {
        // Release the ticket first, so that an append after `begin` can queue the log again.
        let (syncs_segment, counted) = target.ticket().release();
        bytes += counted;
        match catch_unwind(AssertUnwindSafe(|| target.begin())) {
            Ok(job) if syncs_segment => started.push((target, FlushJob { appended: None, ..job })),
            Ok(job) => started.push((target, job)),
            Err(_) => tracing::error!(log = ?target, "a log panicked when its flush began"),
        }
    }
    let flush = || run_jobs(disk, choose, (started, bytes), threads);
    let report = disk.queue.measure_flush(bytes, flush);
    disk.queue.on_flushed(bytes);
    report
}

fn run_jobs(
    disk: &Disk,
    choose: impl FnOnce(usize) -> SyncMethod,
    (started, bytes): (Started, u64),
    threads: usize,
) -> SyncReport {
    let Disk { wals, queue, .. } = disk;
    let mut commit = Some(queue.begin_commit());
    let logged = logged::commit(wals, started.iter().map(|(_, job)| job));
    let mut report =
        SyncReport { logs: started.len(), spacing: logged.spacing, ..SyncReport::default() };
    let mut unlogged = Vec::new();
    disk.complete_all(started.into_iter().zip(logged.results).filter_map(|(job, result)| {
        let Some(result) = result else {
            unlogged.push(job);
            return None;
        };
        report.logged += 1;
        report.failed += usize::from(result.is_err());
        Some((job, result))
    }));
    if unlogged.is_empty() {
        return report;
    }
    let step_bytes = queue.step_bytes();
    if bytes > step_bytes {
        drop(commit.take());
        let files = unlogged.iter().flat_map(|(_, job)| &job.files).map(|file| &**file);
        report.is_paced = queue.write_back(Priority::Appends, &Vec::from_iter(files));
    }
    let deferred: u64 = wals.iter().map(|wal| wal.status().unsynced_segments).sum();
    let backlog = queue.unsynced_bytes().saturating_sub(bytes);
    let logged: u64 = wals.iter().map(|wal| wal.status().live_bytes).sum();
    // `syncfs` would write other logs' bytes too, all at once, and commits would wait behind them.
    let is_overloaded = report.is_paced && queue.status().has_waiters;
    let choose = |files| {
        let avoids_backlog = is_overloaded
            || (backlog > step_bytes && files <= BESIDE_BACKLOG_FILES_MAX)
            || backlog + logged
                > (BACKLOG_STEPS_MAX * step_bytes).max(files as u64 * OPERATION_BYTES);
        match avoids_backlog || files as u64 * FILE_SYNC_COST < deferred {
            true => SyncMethod::PerFile,
            false => choose(files),
        }
    };
    queue.measure_syncs(bytes, || sync_directly(disk, choose, unlogged, threads, report))
}

fn sync_directly(
    disk: &Disk,
    choose: impl FnOnce(usize) -> SyncMethod,
    started: Started,
    threads: usize,
    mut report: SyncReport,
) -> SyncReport {
    let Disk { fs, path, .. } = disk;
    let files = started.iter().map(|(_, job)| job.files.len()).sum();
    report.files = files;
    // Most batches of a busy broker have no directories, and an empty map does not allocate.
    let mut dirs: BTreeMap<PathBuf, Option<io::Error>> = BTreeMap::new();
    for (_, job) in &started {
        dirs.extend(job.dirs.iter().map(|dir| (dir.clone(), None)));
    }
    report.dirs = dirs.len();
    let disk_sync = if choose(files + dirs.len()) == SyncMethod::WholeDisk {
        DiskSync::run(&**fs, path, started.iter().map(|(_, job)| job))
    } else {
        DiskSync::Incomplete
    };
    report.whole_disk = matches!(disk_sync, DiskSync::Complete);
    if report.whole_disk {
        disk.complete_all(started.into_iter().map(|job| (job, Ok(()))));
        return report;
    }
    let errors = parallel::map(&Vec::from_iter(dirs.keys()), threads, |dir| fs.sync_dir(dir).err());
    dirs.values_mut().zip(errors).for_each(|(slot, error)| *slot = error);
    let sync =
        |index, job: &_| disk_sync.result(index).unwrap_or_else(|| sync_per_file(job, &dirs));
    // Starting a thread costs about as much as a fast sync.
    if threads > 1 && files > 2 {
        let jobs = Vec::from_iter(started.iter().map(|(_, job)| job).enumerate());
        let results = parallel::map(&jobs, threads.min(files), |(index, job)| sync(*index, job));
        report.failed += results.iter().filter(|result| result.is_err()).count();
        disk.complete_all(started.into_iter().zip(results));
        return report;
    }
    for (index, (target, job)) in started.into_iter().enumerate() {
        let result = sync(index, &job);
        report.failed += usize::from(result.is_err());
        complete(&*target, job, result);
    }
    report
}

/// Syncs each file of a job once, even if another file fails.
fn sync_per_file(job: &FlushJob, dirs: &BTreeMap<PathBuf, Option<io::Error>>) -> io::Result<()> {
    let mut result = Ok(());
    for file in &job.files {
        // Continue after an error, to save as much of the failed log as possible.
        if let Err(error) = file.sync_data() {
            result = Err(error);
        }
    }
    for dir in &job.dirs {
        if let Some(Some(error)) = dirs.get(dir) {
            result = Err(clone_error(error));
        }
    }
    result
}

fn complete(target: &dyn FlushTarget, job: FlushJob, result: io::Result<()>) {
    if let Err(error) = &result {
        tracing::error!(log = ?target, up_to = %job.up_to, %error, "flush failed; the log rejects writes");
    }
    if catch_unwind(AssertUnwindSafe(|| target.complete(job, result))).is_err() {
        tracing::error!(log = ?target, "a log panicked when its flush completed");
    }
}
