//! Runs the tiered storage work of one partition, one round at a time.
//!
//! A check round rolls the active segment if that is due, and picks the next round. Upload rounds and delete
//! rounds alternate. The scheduler decides when rounds run.
//! Invariant: a worker writes and deletes no object until it has compared its remote state with the store.

use std::sync::Arc;
use std::time::Duration;

use ottla_object_store::StoreError;
use ottla_protocol::model::MonoTime;
use ottla_tiering_model::UploadState;
use ottla_tiering_model::upload_state::StepKind;

use crate::attempt::{Attempt, is_upload_due, next_upload};
use crate::context::TieringContext;
use crate::deletion::{SegmentDeleter, all_expired};
use crate::error::TieringError;
use crate::leader_partition::LeaderPartition;
use crate::orphans::{OrphanCleaner, upload_deadline};
use crate::partition_view::PartitionView;
use crate::policy::TieringPolicy;
use crate::store_check::{LogMatch, find_newer};
use crate::upload::validate_local;

/// How long to wait before rereading corrupt local records.
const CORRUPTION_BACKOFF: Duration = Duration::from_secs(10 * 60);

/// The purpose of a round. Each kind has its own slots, so that no kind delays another.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum RoundKind {
    /// Determines which work is due, without store requests.
    Check,
    /// Compares the remote state with the store's newest segment list.
    Verify,
    Upload,
    /// Deletes objects, and reads the segment list to find expired segments.
    Delete,
}

impl RoundKind {
    /// The kind of round that runs a step.
    const fn for_step(work: &StepKind) -> Self {
        if matches!(work, StepKind::Upload { .. }) { Self::Upload } else { Self::Delete }
    }
}

/// The result of a round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RoundOutcome {
    /// A round of this kind may have more work immediately.
    Next(RoundKind),
    /// Nothing is due.
    Idle,
    /// No work will ever be due: the topic is not tiered, and has no objects left in the store.
    Finished,
}

/// Whether this leader has compared its remote state with the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Verification {
    #[default]
    Pending,
    Failed,
    Done,
}

/// A partition's in-memory state between rounds. It may be lost at any time.
#[derive(Debug, Default)]
pub(crate) struct PartitionWorker {
    attempt: Option<Attempt>,
    orphans: OrphanCleaner,
    deleter: SegmentDeleter,
    /// Set after a local read failed: when to retry. The retry validates the records before uploading.
    corrupt_retry_at: Option<MonoTime>,
    /// Uploads and deletions alternate when both are due.
    has_deleted: bool,
    verification: Verification,
}

impl PartitionWorker {
    /// Runs the next task that is due.
    pub(crate) async fn run_round(
        &mut self,
        context: &TieringContext,
        leader: &Arc<dyn LeaderPartition>,
        rules: &TieringPolicy,
        kind: RoundKind,
    ) -> Result<RoundOutcome, TieringError> {
        let result = self.try_round(context, leader, rules, kind).await;
        if result.as_ref().is_err_and(TieringError::is_source_error) {
            // The next round abandons the step, so that other due work can run.
            self.attempt = None;
            if !leader.is_leader() {
                // The read failed because leadership moved, which is not an error.
                return Ok(RoundOutcome::Idle);
            }
            self.corrupt_retry_at = Some(context.clock.now().mono.plus(CORRUPTION_BACKOFF));
        }
        result
    }

    /// See [`SegmentDeleter::rejection`] and [`OrphanCleaner::rejection`].
    pub(crate) fn rejected_deletion(&self) -> Option<&StoreError> {
        self.deleter.rejection().or_else(|| self.orphans.rejection())
    }

    async fn try_round(
        &mut self,
        context: &TieringContext,
        leader: &Arc<dyn LeaderPartition>,
        rules: &TieringPolicy,
        kind: RoundKind,
    ) -> Result<RoundOutcome, TieringError> {
        if !leader.is_leader() {
            return Ok(RoundOutcome::Idle);
        }
        if let Some(end) = leader.missing_own_uploads() {
            return Err(TieringError::BehindStore(end));
        }
        if kind == RoundKind::Check && rules.upload.is_some() {
            roll(context, leader, rules).await?;
        }
        let mut current = PartitionView::load(context, leader).await?;
        let is_behind = leader.newer_list().is_some();
        if !rules.is_tiered && !current.has_remote_state() && !is_behind {
            return Ok(RoundOutcome::Finished);
        }
        if kind == RoundKind::Verify {
            self.verification = Verification::Failed;
            verify(context, &mut current, rules).await?;
            self.verification = Verification::Done;
            return Ok(RoundOutcome::Next(RoundKind::Check));
        }
        if is_behind || self.verification != Verification::Done {
            if !is_behind && self.verification == Verification::Failed {
                // An outage must not keep retention from freeing the disks.
                expire_all(context, &mut current, rules).await?;
            }
            return Ok(RoundOutcome::Next(RoundKind::Verify));
        }
        self.reconcile(context, &mut current, rules).await?;
        match kind {
            RoundKind::Check | RoundKind::Verify => self.check(context, &mut current, rules).await,
            RoundKind::Upload => self.upload(context, &mut current, rules).await,
            RoundKind::Delete => self.delete(context, &mut current, rules).await,
        }
    }

    async fn check(
        &mut self,
        context: &TieringContext,
        current: &mut PartitionView,
        rules: &TieringPolicy,
    ) -> Result<RoundOutcome, TieringError> {
        let is_ending = !rules.is_tiered || current.upload_state.is_disabling;
        expire_all(context, current, rules).await?;
        if let Some(attempt) = &self.attempt {
            return Ok(RoundOutcome::Next(RoundKind::for_step(&attempt.step.kind)));
        }
        let deletes = self.deleter.is_due(context, current, rules);
        let uploads =
            !is_ending && self.may_upload(context) && is_upload_due(current, rules, context.wall());
        Ok(match (uploads, deletes) {
            (true, true) if self.has_deleted => RoundOutcome::Next(RoundKind::Upload),
            (_, true) => RoundOutcome::Next(RoundKind::Delete),
            (true, false) => RoundOutcome::Next(RoundKind::Upload),
            // An upload round also cleans up orphans.
            (false, false) if self.orphans.is_due(context, current) => {
                RoundOutcome::Next(RoundKind::Delete)
            }
            (false, false)
                if !rules.is_tiered && current.upload_state == UploadState::default() =>
            {
                RoundOutcome::Finished
            }
            (false, false) => RoundOutcome::Idle,
        })
    }

    fn may_upload(&self, context: &TieringContext) -> bool {
        self.corrupt_retry_at.is_none_or(|until| context.clock.now().mono >= until)
    }

    async fn upload(
        &mut self,
        context: &TieringContext,
        current: &mut PartitionView,
        rules: &TieringPolicy,
    ) -> Result<RoundOutcome, TieringError> {
        self.has_deleted = false;
        self.orphans.sweep(context, current).await?;
        if self.attempt.is_none() && current.upload_state.has_capacity() {
            let Some(work) = next_upload(current, rules, context.wall()) else {
                current.commit_if_dirty().await?;
                return Ok(RoundOutcome::Next(RoundKind::Check));
            };
            if self.corrupt_retry_at.is_some() {
                // Send nothing to the store unless all records are readable.
                validate_local(context, current, work).await?;
                self.corrupt_retry_at = None;
            }
            self.attempt = Some(Attempt::announce(context, current, work).await?);
        }
        self.finish(context, current).await
    }

    async fn delete(
        &mut self,
        context: &TieringContext,
        current: &mut PartitionView,
        rules: &TieringPolicy,
    ) -> Result<RoundOutcome, TieringError> {
        self.has_deleted = true;
        self.orphans.sweep(context, current).await?;
        if self.attempt.is_none() {
            self.attempt = self.deleter.run(context, current).await?;
        }
        if self.attempt.is_some() {
            return self.finish(context, current).await;
        }
        if rules.is_tiered
            && !current.upload_state.is_disabling
            && let Some(start) = self.deleter.retention_start(context, current, rules).await?
        {
            current.start = start;
            current.commit().await?;
        } else {
            self.deleter.postpone(context);
            current.commit_if_dirty().await?;
        }
        Ok(RoundOutcome::Next(RoundKind::Check))
    }

    /// Abandons a step that another task announced or that is no longer wanted. Starts deleting the remote
    /// segments of a topic whose tiered storage was disabled.
    async fn reconcile(
        &mut self,
        context: &TieringContext,
        current: &mut PartitionView,
        rules: &TieringPolicy,
    ) -> Result<(), TieringError> {
        let announced = current.upload_state.step;
        let own = self.attempt.as_ref().map(|attempt| attempt.step);
        let is_upload = announced.is_some_and(|step| matches!(step.kind, StepKind::Upload { .. }));
        let is_unwanted = is_upload && rules.upload.is_none();
        let ends = !rules.is_tiered
            && !current.upload_state.is_disabling
            && current.upload_state.oldest.is_some();
        if ends {
            // From now on the partition has only its local records.
            current.start = current.leader.local_start().max(current.start);
            current.uploaded = current.start;
            current.upload_state.is_disabling = true;
        }
        let abandons = announced.is_some() && (announced != own || is_unwanted || ends);
        if abandons {
            current.upload_state.abandon_step(upload_deadline(context.wall()));
        }
        if abandons || announced.is_none() {
            self.attempt = None;
        }
        if abandons || ends { current.commit().await } else { Ok(()) }
    }

    async fn finish(
        &mut self,
        context: &TieringContext,
        current: &mut PartitionView,
    ) -> Result<RoundOutcome, TieringError> {
        let Some(attempt) = &mut self.attempt else {
            return Ok(RoundOutcome::Next(RoundKind::Check));
        };
        let uploads = matches!(attempt.step.kind, StepKind::Upload { .. });
        let counters = uploads.then(|| context.counters(&current.leader.name().topic).uploaded);
        if let Some(counters) = &counters {
            counters.requests.inc();
        }
        let bytes = current.upload_state.totals.bytes;
        let finished = attempt.finish(context, current).await;
        if let Some(counters) = &counters {
            match &finished {
                Ok(()) => {
                    counters.bytes.inc_by(current.upload_state.totals.bytes.saturating_sub(bytes))
                }
                Err(_) => counters.errors.inc(),
            };
        }
        if matches!(finished, Err(TieringError::Vanished(_))) {
            // The next round abandons the step, and starts another under a new id.
            self.attempt = None;
        }
        finished?;
        self.attempt = None;
        Ok(RoundOutcome::Next(RoundKind::Check))
    }
}

/// Advances the start offset past all remote segments if they have expired, without a store request.
async fn expire_all(
    context: &TieringContext,
    current: &mut PartitionView,
    rules: &TieringPolicy,
) -> Result<(), TieringError> {
    let is_ending = !rules.is_tiered || current.upload_state.is_disabling;
    if !is_ending && current.start < current.uploaded && all_expired(context, current, rules) {
        current.start = current.uploaded;
        current.commit().await?;
    }
    Ok(())
}

/// Adopts a newer segment list if the log has its records, and otherwise stops the partition's writes.
async fn verify(
    context: &TieringContext,
    current: &mut PartitionView,
    rules: &TieringPolicy,
) -> Result<(), TieringError> {
    let Some(stored) = find_newer(context, current).await? else {
        return current.set_newer_list(None).await;
    };
    if current.leader.newer_list().is_none() {
        // First, so that the log does not grow while it is compared.
        current.set_newer_list(Some(stored.as_newer_list(None))).await?;
    }
    let log = stored.compare(context, current).await?;
    if log != LogMatch::Complete && rules.is_tiered {
        current.set_newer_list(Some(stored.as_newer_list(Some(log)))).await?;
        return Err(TieringError::BehindStore(stored.last.to));
    }
    // The list may be that of a cluster that has replaced this one.
    context.store.verify().await?;
    let start = current.start;
    stored.apply_to(context, current).await?;
    if !rules.is_tiered {
        // The operator has asked to delete the uploaded records, and to keep the local ones.
        current.start = current.leader.local_start().max(start);
        current.uploaded = current.start;
        current.upload_state.is_disabling = true;
    }
    // Only a commit on top of the loaded generation shows that this is still the leader, so there is no jump.
    // Later lists must sort after this one.
    current.commit().await?;
    while current.next_generation() <= stored.id.generation {
        current.commit().await?;
    }
    tracing::warn!(partition = %current.leader.name(), uploaded = %current.uploaded,
        "continuing from a newer segment list in the object store");
    Ok(())
}

/// Closes the active segment once its records are due in the object store.
async fn roll(
    context: &TieringContext,
    leader: &Arc<dyn LeaderPartition>,
    rules: &TieringPolicy,
) -> Result<(), TieringError> {
    let (rolled, age, now) = (Arc::clone(leader), rules.roll_age(), context.clock.now());
    // On a full disk the roll fails, and uploading the closed segments frees space.
    if let Err(error) = context.on_disk(move || rolled.roll_for_upload(age, now)).await? {
        tracing::debug!(partition = %leader.name(), %error, "the active segment was not rolled for its upload");
    }
    Ok(())
}
