//! Deletes orphaned objects left by failed uploads and replaced segment lists.
//!
//! The objects of a failed step are deleted at once. Every orphan is deleted for good when no broker can
//! still write or read it. A listed segment is never deleted.
//! Invariant: the upload state refers to an object until it is deleted, or the store has rejected that.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_object_store::StoreError;
use ottla_protocol::model::{MonoTime, Timestamp, Uuid};
use ottla_tiering_model::UploadState;
use ottla_tiering_model::upload_state::PendingCleanup;

use crate::context::TieringContext;
use crate::error::TieringError;
use crate::partition_view::PartitionView;

/// How long a broker that paused during an upload may still complete it.
pub(crate) const LATE_UPLOAD_WINDOW: Duration = Duration::from_secs(60 * 60);
/// How long a reader may still use a replaced segment list.
const STALE_READ_WINDOW: Duration = Duration::from_secs(5 * 60);
/// How long deletion waits after the store rejects a delete. Other work continues.
pub(crate) const REJECTION_BACKOFF: Duration = Duration::from_secs(5 * 60);
/// The most rejected deletes that a partition retries. Further objects remain until the topic is deleted.
const REJECTED_MAX: usize = 16;

/// The time until which a step abandoned now may still write.
pub(crate) fn upload_deadline(now: Timestamp) -> Timestamp {
    now.plus(LATE_UPLOAD_WINDOW)
}

/// The time until which a list or page replaced now may still be read.
pub(crate) fn read_deadline(now: Timestamp) -> Timestamp {
    now.plus(STALE_READ_WINDOW)
}

/// Tracks the abandoned steps whose objects this task has deleted once.
#[derive(Debug, Default)]
pub(crate) struct OrphanCleaner {
    swept: Vec<Uuid>,
    /// The objects that the store refused to delete. In the upload state they would block further uploads.
    rejected: BTreeMap<String, StoreError>,
    retry_at: MonoTime,
}

impl OrphanCleaner {
    /// Whether there is something to delete.
    pub(crate) fn is_due(&self, context: &TieringContext, current: &PartitionView) -> bool {
        let now = context.wall();
        self.is_retry_due(context)
            || current.upload_state.cleanups.iter().any(|cleanup| {
                is_final_sweep(&current.upload_state, cleanup, now)
                    || self.needs_first_sweep(cleanup)
            })
    }

    /// Why orphans stay in the store, although the rounds succeed.
    pub(crate) fn rejection(&self) -> Option<&StoreError> {
        self.rejected.values().next()
    }

    fn is_retry_due(&self, context: &TieringContext) -> bool {
        !self.rejected.is_empty() && context.clock.now().mono >= self.retry_at
    }

    /// The objects of an abandoned step are deleted at once, and again when no broker can still write them.
    fn needs_first_sweep(&self, cleanup: &PendingCleanup) -> bool {
        !cleanup.step.may_have_readers() && !self.swept.contains(&cleanup.step.id)
    }

    /// Deletes the orphans that are due, which frees capacity in the upload state for another step.
    ///
    /// # Errors
    /// The store is unavailable. A rejected delete is retried later.
    pub(crate) async fn sweep(
        &mut self,
        context: &TieringContext,
        current: &mut PartitionView,
    ) -> Result<(), TieringError> {
        let now = context.wall();
        self.swept.retain(|id| {
            current.upload_state.cleanups.iter().any(|cleanup| cleanup.step.id == *id)
        });
        if self.is_retry_due(context) {
            for name in Vec::from_iter(self.rejected.keys().cloned()) {
                self.delete(context, name).await?;
            }
        }
        for cleanup in current.upload_state.cleanups.clone() {
            let is_final = is_final_sweep(&current.upload_state, &cleanup, now);
            if !is_final && !self.needs_first_sweep(&cleanup) {
                continue;
            }
            let dir = current.segments_dir();
            for name in cleanup.step.objects(&dir, current.topic_id(), current.partition()) {
                self.delete(context, name).await?;
            }
            if is_final {
                current.update_deferred(|state| state.cleanups.retain(|other| *other != cleanup));
            } else {
                self.swept.push(cleanup.step.id);
            }
        }
        Ok(())
    }

    async fn delete(&mut self, context: &TieringContext, name: String) -> Result<(), StoreError> {
        // A log object may have an invisible, incomplete multipart upload.
        let deleted = match name.ends_with(".log") {
            true => context.store.abort_and_delete(&name).await,
            false => context.store.delete(&name).await,
        };
        match deleted {
            Err(error) if !error.is_rejected() => return Err(error),
            Err(error) => {
                if self.rejected.remove(&name).is_none() {
                    tracing::warn!(%name, %error, "cannot delete an orphaned object");
                }
                if self.rejected.len() < REJECTED_MAX {
                    self.rejected.insert(name, error);
                    self.retry_at = context.clock.now().mono.plus(REJECTION_BACKOFF);
                }
            }
            Ok(()) => drop(self.rejected.remove(&name)),
        }
        Ok(())
    }
}

/// Whether a step is removed from the upload state once its objects are deleted.
fn is_final_sweep(state: &UploadState, cleanup: &PendingCleanup, now: Timestamp) -> bool {
    // Without a current list, no reader uses an old one. If a list must be deleted early, its readers find
    // the next one.
    let is_unread = state.list.is_none() || !state.has_capacity();
    cleanup.deadline <= now || (cleanup.step.may_have_readers() && is_unread)
}
