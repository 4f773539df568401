//! Replaces a partition's log with a snapshot received from a peer.
//!
//! Names the staging directory of the incoming log, and swaps the logs under the partition's lock. It does
//! not decide whether to replace a log.
//!
//! Invariant: the incoming log is durable before it replaces the old one, and is committed up to its end.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_protocol::model::{Now, Uuid};
use ottla_storage::log_dir::{DirStage, PartitionDirName};
use ottla_storage::{
    IncomingLog, IncomingLogError, LogError, LogManifest, PartitionLog, ReplaceLogError,
    ReplacedDir,
};

use super::Partition;
use super::flushing::LogFlush;

/// File names have at most 255 bytes, and a truncated topic name would be mistaken for another topic.
const NAME_BYTES_MAX: usize = 255;

impl Partition {
    /// Starts receiving a log in an unused directory next to the current log.
    ///
    /// # Errors
    /// The directory cannot be written, or the manifest is invalid.
    pub fn begin_incoming_log(
        &self,
        manifest: LogManifest,
        now: Now,
    ) -> Result<IncomingLog, IncomingLogError> {
        let state = self.state.lock();
        state.log.incoming(self.staging_dir(&state.log)?, manifest, now)
    }

    /// Transfers before the last restart may have left directories behind, and the swap also needs a free
    /// name for the old log.
    pub(super) fn staging_dir(&self, log: &PartitionLog) -> Result<PathBuf, IncomingLogError> {
        let (dir_name, text) = loop {
            let number = self.incoming_count.fetch_add(1, Ordering::Relaxed) + 1;
            let name_in = |stage| {
                PartitionDirName::in_stage(self.name.clone(), stage, Uuid::from_u128(number.into()))
            };
            let (dir_name, old_dir) = (name_in(DirStage::Future), name_in(DirStage::Deleting));
            if !log.sibling_exists(&dir_name.text())? && !log.sibling_exists(&old_dir.text())? {
                let text = dir_name.text();
                break (dir_name, text);
            }
        };
        if PartitionDirName::parse(&text).as_ref() != Some(&dir_name) || text.len() > NAME_BYTES_MAX
        {
            let name = &self.name;
            let text = format!("the name of {name} is too long for a snapshot's staging directory");
            return Err(IncomingLogError::Invalid(text));
        }
        Ok(log.dir().with_file_name(text))
    }

    /// Gives the old directory the name by which startup finishes an interrupted swap.
    pub(super) fn swap_dirs(
        log: &mut PartitionLog,
        incoming: IncomingLog,
        now: Now,
    ) -> Result<ReplacedDir, ReplaceLogError> {
        let name =
            incoming.dir().file_name().and_then(|name| PartitionDirName::parse(name.to_str()?));
        let Some(name) = name else {
            let (action, path) = ("parse the directory name of", incoming.dir().to_path_buf());
            let source = io::ErrorKind::InvalidInput.into();
            return Err(ReplaceLogError::Unchanged(LogError::Io { action, path, source }));
        };
        let old_dir = PartitionDirName { stage: DirStage::Deleting, ..name };
        let old_dir = log.dir().with_file_name(old_dir.text());
        log.replace_with(incoming, &old_dir, now)
    }

    /// Replaces the log with a received one, which is fully committed. Durable on return.
    pub(crate) fn replace_log(
        self: &Arc<Self>,
        incoming: IncomingLog,
        now: Now,
    ) -> Result<(), ReplaceLogError> {
        let long = self.long_operation();
        let mut state = self.state.lock();
        let old_dir = match Self::swap_dirs(&mut state.log, incoming, now) {
            Ok(old_dir) => old_dir,
            Err(error) => {
                let (ReplaceLogError::Unchanged(log) | ReplaceLogError::Interrupted(log)) = &error;
                self.handle_log_error(state, log);
                return Err(error);
            }
        };
        // Pending flushes of the old log must not apply to the new one.
        state.flush = Arc::new(LogFlush::new(Arc::downgrade(self)));
        let end = state.log.log_end();
        self.log_replaced.fetch_or(state.log.is_replacement(), Ordering::AcqRel);
        let bytes = state.bytes_committed;
        let wakeups = self.advance_high_watermark(&mut state, end, bytes);
        // The log end may have changed although the high watermark has not.
        self.publish_watermarks(&state);
        drop((state, long));
        wakeups.notify();
        old_dir.remove();
        Ok(())
    }

    /// As [`Self::take_log_replaced`], but does not reset the flag.
    pub(crate) fn is_log_replaced(&self) -> bool {
        self.log_replaced.load(Ordering::Acquire)
    }

    /// Whether the log was replaced or emptied since the last call, which invalidates any state about its
    /// files.
    pub(crate) fn take_log_replaced(&self) -> bool {
        self.log_replaced.swap(false, Ordering::AcqRel)
    }
}
