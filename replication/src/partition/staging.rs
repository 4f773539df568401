//! Keeps the log of a partition's incoming snapshot, also between the attempts of its transfer.
//!
//! It answers a leader's offer with the offset at which the transfer should begin. `snapshot_swap` installs
//! the result.
//!
//! Invariant: one transfer at a time writes to a staged log. A new offer takes it from the previous one.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_protocol::model::{Now, Offset};
use ottla_storage::{
    AppendError, IncomingLog, IncomingLogError, LogError, LogManifest, SnapshotOffer,
};

use super::Partition;
use crate::executor::lock::Mutex;

/// A transfer's log, until another transfer or the installation takes it.
pub(crate) type StagedLog = Arc<Mutex<Option<IncomingLog>>>;

#[derive(Default)]
pub(super) struct Staging {
    log: StagedLog,
    /// The checksum of the last offer, until its transfer begins.
    offer: Option<u32>,
    /// A replica that has the log up to here needs the staged one no more.
    next: Offset,
    /// The directory of a transfer that a restart has interrupted.
    leftover: Option<PathBuf>,
}

impl Drop for Staging {
    fn drop(&mut self) {
        if let Some(log) = self.log.lock().take() {
            log.leave();
        }
    }
}

fn invalid(error: impl std::fmt::Display) -> IncomingLogError {
    IncomingLogError::Invalid(error.to_string())
}

impl Partition {
    /// Stages what this replica has of the offered log, and returns where that ends. Blocks.
    pub(crate) fn accept_offer(
        &self,
        offer: &SnapshotOffer,
        now: Now,
    ) -> Result<Offset, IncomingLogError> {
        let mut staging = self.staging.lock();
        let earlier = self.take_staged(&mut staging, now);
        let is_usable = |log: &IncomingLog| {
            self.inspect(|live, _| log.fits(live) && log.dir().parent() == live.dir().parent())
                .unwrap_or(false)
        };
        let continued = earlier
            .filter(is_usable)
            .and_then(|mut log| log.continue_with(offer, now).ok()?.then_some(log));
        let own_end = self
            .inspect(|log, marks| log.reusable_end(offer, marks.high_watermark))
            .map_err(invalid)?
            .filter(|_| !self.needs_whole_copy.load(Ordering::Relaxed));
        let kept = match continued.filter(|log| Some(log.end()) >= own_end) {
            Some(log) => Some(log),
            None if own_end.is_some() => self.stage_own_prefix(offer, now)?,
            None => None,
        };
        let log = match kept {
            Some(log) => {
                tracing::info!(partition = %self.name, from = %log.end(), to = %offer.next, "copying the rest of the log");
                log
            }
            None => {
                let prepared =
                    self.inspect(|log, _| (log.staging_context(now), self.staging_dir(log)));
                let (context, dir) = prepared.map_err(invalid)?;
                if self.log_end() > Offset::ZERO {
                    tracing::info!(partition = %self.name, to = %offer.next, "copying the whole log; this replica's own records cannot be reused");
                }
                context.create_for(dir?, offer)?
            }
        };
        let end = log.end();
        (staging.offer, staging.next) = (Some(offer.checksum()), offer.next);
        staging.log = Arc::new(Mutex::new(Some(log)));
        Ok(end)
    }

    /// How much of the log that will replace this one has arrived.
    pub fn staged_bytes(&self) -> u64 {
        self.staged_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn set_staged_bytes(&self, bytes: u64) {
        self.staged_bytes.store(bytes, Ordering::Relaxed);
    }

    fn take_staged(&self, staging: &mut Staging, now: Now) -> Option<IncomingLog> {
        let (running, leftover) = (staging.log.lock().take(), staging.leftover.take());
        staging.offer = None;
        let context = self.state.lock().log.staging_context(now);
        running.or_else(|| context.reopen(leftover?))
    }

    /// `None` if the whole log has to be copied instead.
    fn stage_own_prefix(
        &self,
        offer: &SnapshotOffer,
        now: Now,
    ) -> Result<Option<IncomingLog>, IncomingLogError> {
        let long = self.long_operation();
        let mut state = self.state.lock();
        self.check_writable(&state).map_err(invalid)?;
        let Some(end) = state.log.reusable_end(offer, state.high_watermark) else {
            return Ok(None);
        };
        let (dir, queue) =
            (self.staging_dir(&state.log)?, Arc::clone(state.dir_handle.flusher.disk_queue()));
        let committed = state.high_watermark;
        let prefix = match state.log.own_prefix(offer, end, committed, now) {
            Ok(prefix) => prefix,
            Err(error) => return Err(invalid(self.handle_error(state, error.into()))),
        };
        drop((state, long));
        // Raft may wait for records that this has flushed.
        self.request_flush();
        let staged = prefix.stage(dir, offer, &queue);
        if !self.inspect(|log, _| log.has_prefix(&prefix)).map_err(invalid)? {
            return Err(invalid("this replica's log has changed meanwhile"));
        }
        let warn = |error: &_| {
            tracing::warn!(partition = %self.name, %error, "cannot reuse this replica's segments; copying the whole log");
        };
        Ok(staged.inspect_err(warn).ok())
    }

    /// The staged log for the transfer that follows the offer with this checksum.
    pub(crate) fn begin_offered(
        &self,
        offer: u32,
        manifest: LogManifest,
    ) -> Result<StagedLog, IncomingLogError> {
        let replaced = || invalid("another transfer has replaced it");
        let mut staging = self.staging.try_lock().ok_or_else(replaced)?;
        staging.offer.take_if(|known| *known == offer).ok_or_else(replaced)?;
        staging.log.lock().as_mut().ok_or_else(replaced)?.begin_stream(manifest)?;
        Ok(Arc::clone(&staging.log))
    }

    /// If the leader's data does not fit the staged log, the same attempt would fail forever. So the next one
    /// leaves out this replica's own segments. A full or failing disk is no reason for that.
    pub(crate) fn on_transfer_error(&self, error: &IncomingLogError) {
        self.report_staging_error(error);
        if matches!(
            error,
            IncomingLogError::Invalid(_)
                | IncomingLogError::Append(AppendError::OffsetMismatch { .. })
        ) {
            self.needs_whole_copy.store(true, Ordering::Relaxed);
        }
    }

    /// Nothing else may use the call that fails, and health would then only advise to wait for this replica.
    pub(crate) fn report_staging_error(&self, error: &IncomingLogError) {
        use IncomingLogError::{Append, Log};
        let (Log(error) | Append(AppendError::Log(error))) = error else { return };
        // A staging directory is removed when its transfer is no longer needed.
        let is_removed =
            matches!(error, LogError::Io { source, .. } if source.kind() == ErrorKind::NotFound);
        if error.is_disk_fault() && !is_removed {
            self.report_log_error(error);
        }
    }

    /// Offers an earlier process's directory to the next transfer. Returns false if there is one already.
    pub(crate) fn adopt_staged(&self, dir: PathBuf, next: Offset) -> bool {
        let mut staging = self.staging.lock();
        let is_free = staging.leftover.is_none() && staging.log.lock().is_none();
        if is_free {
            (staging.leftover, staging.next) = (Some(dir), next);
        }
        is_free
    }

    /// Removes a staged log once the replica has got that far in another way.
    pub(crate) fn discard_outdated_staging(&self) {
        if let Some(mut staging) = self.staging.try_lock()
            && (self.high_watermark() >= staging.next || self.is_leader())
        {
            self.discard(&mut staging);
        }
    }

    pub(super) fn discard_staged(&self) {
        self.discard(&mut self.staging.lock());
    }

    fn discard(&self, staging: &mut Staging) {
        drop(staging.log.lock().take());
        self.needs_whole_copy.store(false, Ordering::Relaxed);
        self.set_staged_bytes(0);
        if let Some(dir) = staging.leftover.take() {
            let fs = self.state.lock().log.file_system();
            if let Err(error) = fs.remove_dir_all(&dir) {
                tracing::warn!(dir = %dir.display(), %error, "cannot remove an unused incoming log; the next start will retry");
            }
        }
    }
}
