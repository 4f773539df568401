//! Replaces the journal's file and its copy with ones that hold only the current state.
//!
//! ```text
//!   without the lock: write and sync the state  ─>  in a flush: add the later frames, sync, rename
//! ```
//!
//! The flush thread does both for a small journal, and after a sync that ran out of space.

use std::io::{self, IoSlice};
use std::sync::Arc;

use ottla_planted_bugs::knobs::Knob;
use ottla_storage::fs::{File, is_out_of_descriptors};
use ottla_storage::is_disk_fault;

use super::files::{self, COPY_NAME, header};
use super::{FILE_NAME, Inner, Journal};
use crate::disk_frame;

pub(super) const TEMP_FILE_NAME: &str = "replica-journal.new";
pub(super) const TEMP_COPY_NAME: &str = "replica-journal.tmp.new";

/// The file is rewritten once it exceeds both this size and twice the size of its live state. If there is no
/// space for a copy, the rewrite is retried after it has grown by half this size.
pub(super) const REWRITE_BYTES: u64 = if cfg!(test) { 2048 } else { 1 << 20 };
/// Up to this size, the flush thread writes the state too.
const SMALL_BYTES_MAX: u64 = if cfg!(test) { 256 << 10 } else { 2 << 20 };

/// A rewrite whose state was taken.
#[derive(Default)]
pub(super) struct Rewrite {
    /// The bodies of the frames that the old file has got since.
    pub(super) later_frames: Vec<Vec<u8>>,
    /// Set once the state is durable.
    files: Option<NewFiles>,
}

struct NewFiles {
    file: Arc<dyn File>,
    /// On a full disk the journal goes without a copy until its next rewrite.
    copy: Option<Arc<dyn File>>,
    len: u64,
}

/// Why a journal rewrite failed.
pub(super) enum RewriteError {
    /// The old file is unchanged.
    Unchanged(io::Error),
    /// The journal's name may refer to the old or the new file.
    Incomplete(io::Error),
}

pub(super) fn rewrite_threshold(len: u64) -> u64 {
    len.saturating_mul(2).max(Knob::JournalBytes.limit(REWRITE_BYTES))
}

impl Inner {
    pub(super) fn is_ready_to_rewrite(&self) -> bool {
        match &self.rewrite {
            Some(rewrite) => rewrite.files.is_some(),
            None => {
                self.needs_rewrite
                    || (self.len > self.rewrite_threshold && self.len <= SMALL_BYTES_MAX)
            }
        }
    }

    fn encode_state(&self) -> Vec<u8> {
        let (mut bytes, mut body) = (header(0), Vec::new());
        for record in self.state.records() {
            body.clear();
            record.encode(&mut body);
            disk_frame::push(&mut bytes, 0, 0, &body);
        }
        bytes
    }
}

impl Journal {
    /// Writes the state of a large journal that is due for a rewrite, which the next flush then finishes.
    /// Blocks.
    pub fn prepare_rewrite(self: &Arc<Self>) {
        let mut inner = self.inner.lock();
        let is_due = inner.len > inner.rewrite_threshold.max(SMALL_BYTES_MAX);
        if !is_due
            || inner.rewrite.is_some()
            || inner.failed.is_some()
            || self.check_online().is_err()
        {
            return;
        }
        let bytes = inner.encode_state();
        inner.rewrite = Some(Rewrite::default());
        drop(inner);
        let (files, mut inner) = (self.write_state(&bytes), self.inner.lock());
        match files {
            Ok(files) => inner.rewrite.get_or_insert_default().files = Some(files),
            Err(error) => self.on_rewrite_failed(&mut inner, RewriteError::Unchanged(error)),
        }
        drop(inner);
        // There is no flush without a write.
        let _reported = self.write(&[]);
    }

    fn write_state(&self, bytes: &[u8]) -> io::Result<NewFiles> {
        let file = files::create(&*self.fs, &self.dir.join(TEMP_FILE_NAME), bytes)?;
        let copy = files::create_copy(&*self.fs, &self.dir.join(TEMP_COPY_NAME), bytes)?;
        Ok(NewFiles { file, copy, len: bytes.len() as u64 })
    }

    /// Durable on return.
    pub(super) fn rewrite(&self, inner: &mut Inner) -> Result<(), RewriteError> {
        let Rewrite { later_frames, files } = inner.rewrite.take().unwrap_or_default();
        let files = files.map_or_else(|| self.write_state(&inner.encode_state()), Ok);
        let files = files.and_then(|files| files.extended(&later_frames));
        let NewFiles { file, copy, len } = files.map_err(RewriteError::Unchanged)?;
        let rename = |from, to| self.fs.rename(&self.dir.join(from), &self.dir.join(to));
        rename(TEMP_FILE_NAME, FILE_NAME).map_err(RewriteError::Incomplete)?;
        (inner.file, inner.has_header) = (Arc::clone(&file), true);
        (inner.len, inner.synced, inner.rewrite_threshold) = (len, len, rewrite_threshold(len));
        let replace_copy = || match &copy {
            Some(_) => rename(TEMP_COPY_NAME, COPY_NAME),
            None => files::remove(&*self.fs, &self.dir.join(COPY_NAME)),
        };
        let sync_dir = || self.fs.sync_dir(&self.dir);
        let replaced = sync_dir().and_then(|()| replace_copy());
        replaced
            .map(|()| inner.file = files::mirrored(file, copy))
            .and_then(|()| sync_dir())
            .map_err(|error| {
                if !is_out_of_descriptors(&error) {
                    return RewriteError::Incomplete(error);
                }
                // Both files hold all durable records. Nothing more becomes durable until a rewrite succeeds.
                inner.needs_rewrite = true;
                RewriteError::Unchanged(error)
            })
    }

    /// Handles a failed rewrite. If the old file is certainly still in place, the journal keeps using it.
    pub(super) fn on_rewrite_failed(&self, inner: &mut Inner, error: RewriteError) {
        let (RewriteError::Unchanged(source) | RewriteError::Incomplete(source)) = &error;
        tracing::error!(dir = %self.dir.display(), error = %source, "cannot rewrite the replica journal");
        inner.rewrite = None;
        if matches!(error, RewriteError::Incomplete(_)) || is_disk_fault(source) {
            inner.fail(&self.dir_handle, source);
            return;
        }
        inner.rewrite_threshold = inner.len + REWRITE_BYTES / 2;
        // Free the temporary files' space. If that fails, the next startup removes them.
        let remove = |name| files::remove(&*self.fs, &self.dir.join(name));
        if let Err(error) = [TEMP_FILE_NAME, TEMP_COPY_NAME].into_iter().try_for_each(remove) {
            tracing::debug!(dir = %self.dir.display(), %error, "cannot remove a temporary journal file");
        }
    }
}

impl NewFiles {
    /// Appends frames with these bodies, durably.
    fn extended(self, bodies: &[Vec<u8>]) -> io::Result<Self> {
        let mut bytes = Vec::new();
        bodies.iter().for_each(|body| disk_frame::push(&mut bytes, self.len, self.len, body));
        let len = self.len + bytes.len() as u64;
        for file in [&self.file].into_iter().chain(&self.copy).filter(|_| len > self.len) {
            file.write_all_at(&[IoSlice::new(&bytes)], self.len)?;
            file.write_all_at(&[IoSlice::new(&header(len))], 0)?;
            file.sync_data()?;
        }
        Ok(Self { len, ..self })
    }
}
