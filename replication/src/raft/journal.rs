//! The replica journal: one file per log directory with the Raft state that record batches cannot hold, for
//! all groups.
//!
//! It stores votes, entries without batches, purge points and anchors, and makes them durable by group
//! commit. It stores no batches and makes no Raft decisions.
//!
//! Invariants: a record for which [`Journal::wait_durable`] returned `Ok` survives any crash. Records are
//! recovered in write order, without gaps. Records that were written together are recovered together or not
//! at all. A file with damage in its durable part is never opened, because a replica that forgot its vote
//! could vote twice. The first frame is empty, and is overwritten with the durable length after each sync, so
//! that a file which lost its end is not taken for a torn one.

mod anchors;
mod files;
mod record;
mod rewrite;
mod state;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, IoSlice};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::executor::lock::Mutex;
use ottla_protocol::model::Offset;
use ottla_storage::disk_queue::DiskQueue;
use ottla_storage::flush::{FlushJob, FlushTarget, FlushTicket};
use ottla_storage::fs::{File, FileSystem, OpenMode, is_out_of_descriptors};
use ottla_storage::lock_budget::Hold;
use ottla_storage::log_dir::SpaceGuard;
use ottla_storage::{DiskFault, is_disk_fault};
use tokio::sync::{Semaphore, oneshot};

pub(super) use anchors::ANCHOR_GAP;
pub use files::{COPY_NAME, exists};
pub use record::{EntryPosition, Identity, MoveStage, Record, Recordless, RecordlessKind};
pub use state::GroupRecords;
pub(crate) use state::UNKNOWN_TERM;

use super::GroupId;
use crate::dir_handle::LogDirHandle;
use crate::disk_frame;
use files::{Contents, header};
use rewrite::{REWRITE_BYTES, Rewrite, TEMP_COPY_NAME, TEMP_FILE_NAME, rewrite_threshold};
use state::State;

/// The journal's file name, next to the partition directories.
pub const FILE_NAME: &str = "replica-journal";
/// Beyond this many queued records, the next one is written at once, with them.
const QUEUED_MAX: usize = 256;

/// Whether a group continues elsewhere after its replica is removed from a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RemovalKind {
    /// The topic is deleted, and the group id is never used again.
    TopicDeleted,
    ReplicaOnly,
}

/// Why a journal cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    #[error("{action} {}: {source}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    #[error(
        "{} is damaged at byte {position} and has no intact second copy: the votes and Raft state \
         of its replicas are lost. If other brokers have these partitions, move this log \
         directory's contents away; otherwise restore it from a backup",
        path.display()
    )]
    Damaged { path: PathBuf, position: usize },
}

/// A position in the journal, which is durable once everything before it is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct JournalPosition(i64);

type DurableCallback = Box<dyn FnOnce(Result<(), io::ErrorKind>) + Send>;

struct Inner {
    file: Arc<dyn File>,
    len: u64,
    /// The file is durable below this byte position.
    synced: u64,
    /// Whether the first frame holds the durable length. An earlier release's file gets it at its first
    /// flush.
    has_header: bool,
    /// Positions count writes, and continue across rewrites of the file.
    written: JournalPosition,
    durable: JournalPosition,
    /// The file length that the running flush covers.
    flushing: u64,
    state: State,
    /// Records that are in `state`, but not yet in the file. Every write begins with them.
    queued: Vec<Record>,
    /// One of the records that were queued since [`Journal::write_queued`] needs a flush.
    queued_flush: bool,
    /// The file is rewritten once it is longer.
    rewrite_threshold: u64,
    rewrite: Option<Rewrite>,
    waiting: Vec<(JournalPosition, DurableCallback)>,
    /// A sync ran out of space, so the file's content after `synced` is unknown. Nothing more becomes durable
    /// until the file is rewritten.
    needs_rewrite: bool,
    failed: Option<io::ErrorKind>,
}

/// Without this limit, a request to thousands of idle groups would renew so many leases at once that each
/// expires before it is used.
const RENEWALS_MAX: usize = 32;

/// A log directory's journal.
pub struct Journal {
    fs: Arc<dyn FileSystem>,
    dir: PathBuf,
    dir_handle: LogDirHandle,
    ticket: FlushTicket,
    inner: Mutex<Inner>,
    /// The last term in which a replica acknowledged entries without a sync. A start notes it again.
    unsynced_terms: Mutex<BTreeMap<GroupId, u64>>,
    /// Bounds the lease renewals of the groups on this disk. Per disk, because a paused group keeps its
    /// permit.
    pub(super) renewals: Semaphore,
    /// Lets the groups on this disk read for replicas that catch up one at a time.
    pub(super) catch_up_reads: Semaphore,
}

impl fmt::Debug for Journal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Journal").field("dir", &self.dir).finish_non_exhaustive()
    }
}

impl Journal {
    /// Opens the journal of a log directory, or creates it.
    ///
    /// # Errors
    /// The disk fails, or a durable part of both copies is corrupt.
    pub fn open(
        fs: Arc<dyn FileSystem>,
        dir: &Path,
        dir_handle: LogDirHandle,
    ) -> Result<Arc<Self>, JournalError> {
        let inner = Inner::open(&*fs, dir, Contents::recover(&*fs, dir)?).map_err(|source| {
            JournalError::Io { action: "open", path: dir.join(FILE_NAME), source }
        })?;
        Ok(Arc::new(Self {
            fs,
            dir: dir.to_path_buf(),
            dir_handle,
            ticket: FlushTicket::new(),
            inner: Mutex::new(inner),
            unsynced_terms: Mutex::default(),
            renewals: Semaphore::new(RENEWALS_MAX),
            catch_up_reads: Semaphore::new(1),
        }))
    }

    /// The free space of its log directory.
    pub(super) fn space(&self) -> &SpaceGuard {
        self.dir_handle.health.space()
    }

    /// The queue of its disk.
    pub(super) fn disk_queue(&self) -> &DiskQueue {
        self.dir_handle.flusher.disk_queue()
    }

    /// A group's state, including records that are not durable yet.
    #[must_use]
    pub fn group(&self, group: GroupId) -> Option<GroupRecords> {
        self.inner.lock().state.group(group).cloned()
    }

    /// The newest anchor of a group for which `is_before` holds.
    pub(super) fn last_anchor(
        &self,
        group: GroupId,
        is_before: impl Fn(&EntryPosition) -> bool,
    ) -> Option<EntryPosition> {
        // The election driver calls this, and must not wait for a disk.
        let inner = self.inner.lock_unless(|| self.dir_handle.health.activity().is_overdue())?;
        let anchors = inner.state.group(group)?.anchors.iter();
        anchors.map(|(&index, &(term, end))| EntryPosition { index, term, end }).rfind(is_before)
    }

    /// Drops superseded records from the file, so that the next start does not read them. Blocks.
    pub fn compact(self: &Arc<Self>) {
        self.inner.lock().rewrite_threshold = REWRITE_BYTES / 64;
        self.prepare_rewrite();
        // A flush does the rewrite, and there is none without a write.
        if self.write_lazily(&[]).is_ok() {
            self.dir_handle.flusher.flush_all([Arc::<Self>::clone(self) as Arc<dyn FlushTarget>]);
        }
    }

    /// Has the file written again from memory.
    pub fn request_rewrite(self: &Arc<Self>) {
        self.inner.lock().rewrite_threshold = 0;
        let _reported = self.write(&[]);
    }

    /// Purges a stopped group's entries up to the first anchor that ends in `usable`. Without the batches
    /// before it, only an anchor can tell the indexes of the later entries.
    ///
    /// # Errors
    /// `InvalidData` if there is no such anchor, or the disk fails.
    pub async fn purge_through(
        self: &Arc<Self>,
        group: GroupId,
        usable: RangeInclusive<Offset>,
    ) -> io::Result<()> {
        let Some(known) = self.group(group).filter(|known| !known.has_no_history()) else {
            return Ok(());
        };
        if known.purged.as_ref().is_some_and(|(point, _)| point.end >= *usable.start()) {
            return Ok(());
        }
        let Some((&index, &(term, end))) =
            known.anchors.iter().find(|(_, (_, end))| usable.contains(end))
        else {
            let text = "the journal has no position after the lost records; save the remaining ones with \
                        `ottla log export`";
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        };
        self.commit(&[Record::Purge(
            group,
            EntryPosition { index, term, end },
            known.membership_at(index),
        )])
        .await
    }

    /// All groups that have state in this journal.
    #[must_use]
    pub fn groups(&self) -> Vec<GroupId> {
        self.inner.lock().state.groups().collect()
    }

    /// Records that a group's replica is removed from this directory. Its vote and its last acknowledged
    /// entry are kept, because it may return under the same id. Nothing is kept for a deleted topic. The
    /// record becomes durable with the next flush; if startup finds the log missing before that, it relies on
    /// the purge point.
    ///
    /// # Errors
    /// As [`Self::write`].
    pub fn remove_replica(
        self: &Arc<Self>,
        group: GroupId,
        removal: RemovalKind,
        (term, end): (u64, Offset),
    ) -> io::Result<()> {
        self.unsynced_terms.lock().remove(&group);
        let Some(known) = self.group(group) else { return Ok(()) };
        let record = match removal {
            RemovalKind::TopicDeleted => Record::Forget(group),
            RemovalKind::ReplicaOnly => Record::Removed(group, known.last_acked(term, end)),
        };
        self.write(&[record]).map(|_| ())
    }

    /// Records that a replica may have lost entries that it acknowledged. One without a vote never
    /// acknowledged any.
    ///
    /// # Errors
    /// As [`Self::write`].
    pub fn record_possible_loss(self: &Arc<Self>, group: GroupId) -> io::Result<()> {
        let known = self.group(group).filter(|known| !known.is_removed).unwrap_or_default();
        let Some(vote) = known.vote else { return Ok(()) };
        // An old copy's own vote does not bound what it has acknowledged.
        let term = vote.leader_id.term.max(known.lost_term.unwrap_or(0));
        self.write(&[Record::EntriesLost(group, term)]).map(|_| ())
    }

    /// Durably records that a replica is an old copy, which may have acknowledged entries of any term since.
    /// It takes effect at the group's next start.
    ///
    /// # Errors
    /// As [`Self::commit`].
    pub async fn record_old_copy(self: &Arc<Self>, group: GroupId) -> io::Result<()> {
        self.commit(&[Record::EntriesLost(group, UNKNOWN_TERM)]).await
    }

    /// Notes that the replica has used `page-cache` up to its current term, whatever it uses later.
    pub fn note_unsynced(&self, group: GroupId) {
        if let Some(vote) = self.group(group).and_then(|known| known.vote) {
            self.unsynced_terms.lock().insert(group, vote.leader_id.term);
        }
    }

    /// Whether [`Self::note_unsynced`] covers the entries that were lost in `term`.
    pub(super) fn was_unsynced(&self, group: GroupId, term: u64) -> bool {
        self.unsynced_terms.lock().get(&group).is_some_and(|last| term <= *last)
    }

    /// Whether the replica has yet to recover entries that it had acknowledged without a sync.
    pub fn lacks_unsynced_entries(&self, group: GroupId) -> bool {
        let lost_term = self.inner.lock().state.group(group).and_then(|known| {
            known
                .lost_term
                .filter(|lost| known.applied().is_none_or(|applied| applied.term <= *lost))
        });
        lost_term.is_some_and(|term| self.was_unsynced(group, term))
    }

    /// Writes records atomically and requests a flush. Returns the position to pass to
    /// [`Self::wait_durable`].
    ///
    /// # Errors
    /// The disk failed, now or earlier. Nothing is written after that.
    pub fn write(self: &Arc<Self>, records: &[Record]) -> io::Result<JournalPosition> {
        let position = self.write_lazily(records)?;
        self.request_flush();
        Ok(position)
    }

    /// Requests a flush of lazily written records.
    pub fn request_flush(self: &Arc<Self>) {
        let target: Arc<dyn FlushTarget> = Arc::<Self>::clone(self);
        self.dir_handle.flusher.request(&target);
    }

    /// Retries a flush that ran out of space, if there are waiters.
    pub fn retry_flush(self: &Arc<Self>) {
        let should_retry = {
            let inner = self.inner.lock();
            inner.needs_rewrite && !inner.waiting.is_empty()
        };
        if should_retry {
            self.request_flush();
        }
    }

    /// Adds a record to the next write, so that the periodic records of all groups share one.
    ///
    /// # Errors
    /// As [`Self::write`].
    pub(super) fn queue(&self, record: Record) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.queued_flush |= matches!(record, Record::Synced(..));
        if inner.queued.len() >= QUEUED_MAX || inner.failed.is_some() {
            return self.write_locked(&mut inner, &[record]).map(drop);
        }
        inner.state.apply(&record);
        inner.queued.push(record);
        Ok(())
    }

    /// Writes the queued records. After an error they stay queued.
    pub fn write_queued(self: &Arc<Self>) {
        let mut inner = self.inner.lock();
        if !inner.queued.is_empty()
            && let Err(error) = self.write_locked(&mut inner, &[])
        {
            tracing::debug!(dir = %self.dir.display(), %error, "cannot write to the replica journal");
        } else if std::mem::take(&mut inner.queued_flush) {
            drop(inner);
            self.request_flush();
        }
    }

    /// Writes records that become durable with the next flush, whenever that is.
    ///
    /// # Errors
    /// As [`Self::write`].
    pub fn write_lazily(&self, records: &[Record]) -> io::Result<JournalPosition> {
        self.write_locked(&mut self.inner.lock(), records)
    }

    fn write_locked(&self, inner: &mut Inner, records: &[Record]) -> io::Result<JournalPosition> {
        if let Some(kind) = inner.failed {
            return Err(failed_error(kind));
        }
        self.check_online()?;
        let (mut bytes, mut bodies) = (Vec::new(), Vec::new());
        for frame in [&inner.queued, records].into_iter().filter(|frame| !frame.is_empty()) {
            let mut body = Vec::new();
            record::encode_all(frame, &mut body);
            disk_frame::push(&mut bytes, inner.len, inner.synced, &body);
            bodies.extend(inner.rewrite.is_some().then_some(body));
        }
        let write = || inner.file.write_all_at(&[IoSlice::new(&bytes)], inner.len);
        let written = write().or_else(|error| match error.kind() {
            io::ErrorKind::StorageFull if self.space().ensure_space(2 * bytes.len()) => write(),
            _ => Err(error),
        });
        if let Err(error) = written {
            if is_out_of_descriptors(&error) {
                return Err(error);
            }
            // Remove a partial write: the next write starts at the same position.
            if let Err(error) = inner.file.set_len(inner.len) {
                inner.fail(&self.dir_handle, &error);
            }
            if let Some(fault) = DiskFault::of(&error) {
                self.dir_handle.fail(&fault.context("the replica journal could not be written"));
            }
            return Err(error);
        }
        inner.len += bytes.len() as u64;
        inner.queued.clear();
        if let Some(rewrite) = &mut inner.rewrite {
            rewrite.later_frames.append(&mut bodies);
        }
        records.iter().for_each(|record| inner.state.apply(record));
        inner.written.0 += 1;
        Ok(inner.written)
    }

    /// A broker that was restarted in this process may have reopened a failed directory. It then owns the
    /// file, and a late write from this journal would corrupt it.
    fn check_online(&self) -> io::Result<()> {
        match self.dir_handle.health.fault() {
            None => Ok(()),
            Some(fault) => Err(fault.context("the log directory failed").into()),
        }
    }

    /// Returns once everything up to `position` is durable.
    ///
    /// # Errors
    /// It never will be: a sync failed.
    pub async fn wait_durable(&self, position: JournalPosition) -> io::Result<()> {
        if let Some(known) = self.check_durable(position) {
            return known;
        }
        let (sender, receiver) = oneshot::channel();
        self.when_durable(position, move |result| {
            // The waiter may have been dropped.
            let _ignored = sender.send(result);
        });
        receiver.await.unwrap_or(Err(io::ErrorKind::Other)).map_err(failed_error)
    }

    /// Whether `position` is durable, or the error if it never will be.
    #[must_use]
    pub fn check_durable(&self, position: JournalPosition) -> Option<io::Result<()>> {
        let inner = self.inner.lock();
        match inner.failed {
            _ if inner.durable >= position => Some(Ok(())),
            Some(kind) => Some(Err(failed_error(kind))),
            None => None,
        }
    }

    /// Calls `callback` once `position` is durable, or never will be.
    pub fn when_durable(
        &self,
        position: JournalPosition,
        callback: impl FnOnce(Result<(), io::ErrorKind>) + Send + 'static,
    ) {
        let mut inner = self.inner.lock();
        let known = match inner.failed {
            _ if inner.durable >= position => Ok(()),
            Some(kind) => Err(kind),
            None => {
                inner.waiting.push((position, Box::new(callback)));
                return;
            }
        };
        drop(inner);
        callback(known);
    }

    /// Writes records and returns once they are durable.
    ///
    /// # Errors
    /// The disk fails.
    pub async fn commit(self: &Arc<Self>, records: &[Record]) -> io::Result<()> {
        let position = self.write(records)?;
        self.wait_durable(position).await
    }
}

/// Encodes records as checksummed frames.
pub(crate) fn encode_frames(records: &[Record]) -> Vec<u8> {
    let (mut bytes, mut body) = (Vec::new(), Vec::new());
    for record in records {
        body.clear();
        record.encode(&mut body);
        disk_frame::push(&mut bytes, 0, 0, &body);
    }
    bytes
}

/// Decodes the output of [`encode_frames`]; `None` if it is corrupt.
pub(super) fn decode_frames(bytes: &[u8]) -> Option<Vec<Record>> {
    let mut records = Vec::new();
    let mut at = 0;
    while at < bytes.len() {
        let frame = disk_frame::parse(bytes, at)?;
        records.push(Record::decode(frame.body)?);
        at = frame.end;
    }
    Some(records)
}

fn failed_error(kind: io::ErrorKind) -> io::Error {
    io::Error::new(kind, "the replica journal could not be made durable; its disk must be checked")
}

impl FlushTarget for Journal {
    fn ticket(&self) -> &FlushTicket {
        &self.ticket
    }

    fn begin(&self) -> FlushJob {
        let (mut inner, _hold) = (self.inner.lock(), Hold::begin());
        let inner = &mut *inner;
        let up_to = Offset(inner.written.0);
        if inner.failed.is_some() || inner.durable == inner.written {
            return FlushJob { up_to, ..FlushJob::default() };
        }
        if inner.is_ready_to_rewrite() {
            match self.rewrite(inner) {
                Ok(()) => {
                    inner.needs_rewrite = false;
                    inner.flushing = inner.len;
                    return FlushJob { up_to, ..FlushJob::default() };
                }
                Err(error) => self.on_rewrite_failed(inner, error),
            }
        }
        if inner.needs_rewrite {
            inner.flushing = inner.synced;
            return FlushJob { up_to: Offset(inner.durable.0), ..FlushJob::default() };
        }
        inner.flushing = inner.len;
        FlushJob { up_to, files: vec![Arc::clone(&inner.file)], ..FlushJob::default() }
    }

    fn complete(&self, job: FlushJob, result: io::Result<()>) {
        let mut inner = self.inner.lock();
        match result.and_then(|()| self.check_online()) {
            Ok(()) => {}
            // Waiters are notified once there is space and the file has been rewritten from memory.
            Err(error) if !is_disk_fault(&error) => {
                tracing::warn!(dir = %self.dir.display(), %error, "cannot sync the replica journal; it will be rewritten");
                inner.needs_rewrite = true;
                self.dir_handle.health.record_failed_sync();
                return;
            }
            Err(error) => {
                tracing::error!(dir = %self.dir.display(), %error, "cannot sync the replica journal; its log directory goes offline");
                inner.fail(&self.dir_handle, &error);
            }
        }
        let callback: Vec<(DurableCallback, Result<(), io::ErrorKind>)> = match inner.failed {
            Some(kind) => {
                inner.waiting.drain(..).map(|(_, callback)| (callback, Err(kind))).collect()
            }
            None => {
                let position = JournalPosition(job.up_to.get());
                inner.durable = inner.durable.max(position);
                inner.synced = inner.synced.max(inner.flushing);
                let durable = inner.durable;
                inner.write_sync_marker(&self.dir_handle);
                let ready = inner.waiting.extract_if(.., |(position, _)| *position <= durable);
                ready.map(|(_, callback)| (callback, Ok(()))).collect()
            }
        };
        drop(inner);
        for (callback, result) in callback {
            callback(result);
        }
    }
}

impl Inner {
    fn open(fs: &dyn FileSystem, dir: &Path, contents: Contents) -> io::Result<Self> {
        let Contents { mut bytes, durable, state } = contents;
        let has_header = durable.is_some() || bytes.is_empty();
        files::remove(fs, &dir.join(TEMP_FILE_NAME))?;
        files::remove(fs, &dir.join(TEMP_COPY_NAME))?;
        let mut file = fs.open(&dir.join(FILE_NAME), OpenMode::Create)?;
        if file.len()? > bytes.len() as u64 {
            tracing::info!(dir = %dir.display(), at = bytes.len(), "truncating the torn tail of the replica journal");
            file.set_len(bytes.len() as u64)?;
        }
        if bytes.is_empty() {
            bytes = header(0);
            file.write_all_at(&[IoSlice::new(&bytes)], 0)?;
        }
        // The data just read is relied on from now on, so it must be durable.
        file.sync_data()?;
        if has_header {
            file = files::with_copy(file, fs, dir, &bytes)?;
        } else {
            files::remove(fs, &dir.join(COPY_NAME))?;
        }
        fs.sync_dir(dir)?;
        let len = bytes.len() as u64;
        Ok(Self {
            file,
            len,
            synced: len,
            has_header,
            written: JournalPosition(0),
            durable: JournalPosition(0),
            flushing: 0,
            state,
            queued: Vec::new(),
            queued_flush: false,
            rewrite_threshold: if has_header { rewrite_threshold(len) } else { 0 },
            rewrite: None,
            waiting: Vec::new(),
            needs_rewrite: false,
            failed: None,
        })
    }

    /// Stops all writes and fails the whole directory: the disk's contents are unknown until the process
    /// restarts.
    fn fail(&mut self, dir_handle: &LogDirHandle, error: &io::Error) {
        self.failed = Some(error.kind());
        match DiskFault::of_unfinished_change(error) {
            Some(fault) => dir_handle.fail(&fault.context("the replica journal failed")),
            None => tracing::error!(%error, "the replica journal has stopped on a healthy disk"),
        }
    }

    /// Appends an empty frame that marks all earlier frames as durable, unless a later record follows.
    /// Without it, a corrupt last record would look like a torn tail. It needs no sync of its own.
    fn write_sync_marker(&mut self, dir_handle: &LogDirHandle) {
        if self.has_header
            && let Err(error) = self.file.write_all_at(&[IoSlice::new(&header(self.synced))], 0)
        {
            tracing::warn!(%error, "cannot record the durable length of the replica journal");
        }
        if self.synced < self.len {
            return;
        }
        let mut bytes = Vec::new();
        disk_frame::push(&mut bytes, self.len, self.synced, &[]);
        match self.file.write_all_at(&[IoSlice::new(&bytes)], self.len) {
            Ok(()) => self.len += bytes.len() as u64,
            Err(error) if is_out_of_descriptors(&error) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot write a sync marker to the replica journal");
                if let Err(error) = self.file.set_len(self.len) {
                    self.fail(dir_handle, &error);
                }
            }
        }
    }
}
