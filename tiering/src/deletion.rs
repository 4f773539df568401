//! Applies `retention.*` to remote segments: advances a partition's start offset and deletes the segments
//! below it.
//!
//! Readable records are never deleted. Invariant: the start offset moves first, then the objects are deleted,
//! and last the list that named them.

use futures_util::future::{join, join_all};
use ottla_object_store::StoreError;
use ottla_protocol::model::{MonoTime, Offset};
use ottla_tiering_model::retention::{Retention, RetentionLimits, RetentionOutcome};
use ottla_tiering_model::segment_list::Segment;
use ottla_tiering_model::upload_state::{NextList, Step, StepKind};
use ottla_tiering_model::{ListId, ObjectKind, SegmentList, Totals};

use crate::attempt::{Attempt, PreparedList, oldest};
use crate::context::TieringContext;
use crate::error::TieringError;
use crate::orphans::REJECTION_BACKOFF;
use crate::partition_view::PartitionView;
use crate::policy::TieringPolicy;
use crate::segment_lists::SegmentCursor;
use crate::stats::DeleteLag;

/// The maximum number of segments removed by one change of the list. It drops at most one page.
const SEGMENTS_PER_STEP: usize = 256;
/// The number of segments deleted concurrently.
const CONCURRENCY: usize = 16;
/// The maximum number of segments scanned before the start offset is advanced.
const SCANNED_MAX: usize = 4_096;

/// Deletes segments of one partition.
#[derive(Debug, Default)]
pub(crate) struct SegmentDeleter {
    /// When to retry after the store rejected a delete.
    retry_at: MonoTime,
    /// When to check again after there was nothing to delete.
    idle_until: MonoTime,
    /// Why the store rejected the last delete, if it did.
    rejection: Option<StoreError>,
}

/// The offset below which records can no longer be read.
fn deletable_below(current: &PartitionView) -> Offset {
    if current.upload_state.is_disabling { Offset(i64::MAX) } else { current.start }
}

impl SegmentDeleter {
    /// Whether deletion may be due, judged without a store request.
    pub(crate) fn is_due(
        &self,
        context: &TieringContext,
        current: &PartitionView,
        rules: &TieringPolicy,
    ) -> bool {
        let now = context.clock.now().mono;
        let Some(oldest) = current.upload_state.oldest.filter(|_| now >= self.idle_until) else {
            return false;
        };
        if oldest.to <= deletable_below(current) && self.may_delete(now, current) {
            return true;
        }
        if !rules.is_tiered
            || current.upload_state.is_disabling
            || current.start >= current.uploaded
        {
            return false;
        }
        let (limits, totals) = (rules.limits, current.upload_state.totals);
        let mut retention =
            Retention::new(limits, current.source.bytes + totals.bytes, context.wall());
        // A segment that could not be deleted hides the oldest readable one.
        if oldest.to <= current.start {
            return limits != RetentionLimits::default();
        }
        retention.evaluate(oldest.bytes, oldest.max_timestamp) != RetentionOutcome::Keep
    }

    /// Why expired segments stay in the store, although the rounds succeed.
    pub(crate) const fn rejection(&self) -> Option<&StoreError> {
        self.rejection.as_ref()
    }

    fn may_delete(&self, now: MonoTime, current: &PartitionView) -> bool {
        now >= self.retry_at && current.upload_state.can_free_capacity()
    }

    /// Postpones the next check, after a round found nothing to delete.
    pub(crate) fn postpone(&mut self, context: &TieringContext) {
        let interval = context.config.get().broker.remote.task_interval;
        self.idle_until = context.clock.now().mono.plus(interval);
    }

    /// Deletes the oldest segments that have no readable records. Returns the step that the caller must
    /// finish, or `None` if there is nothing to do.
    pub(crate) async fn run(
        &mut self,
        context: &TieringContext,
        current: &mut PartitionView,
    ) -> Result<Option<Attempt>, TieringError> {
        let below = deletable_below(current);
        let has_expired = current.upload_state.oldest.is_some_and(|oldest| oldest.to <= below);
        let may_delete = self.may_delete(context.clock.now().mono, current);
        let (Some(id), true) = (current.upload_state.list.filter(|_| has_expired), may_delete)
        else {
            return Ok(None);
        };
        let list = current.lists(context).list(id).await?;
        let lag = delete_lag(&list, below);
        context.stats.set_delete_lag(current.leader.name(), lag);
        let mut cursor = SegmentCursor::new(&list, current.lists(context));
        let (mut removed, mut first_kept) = (Vec::new(), cursor.next().await?);
        while let Some(segment) =
            first_kept.take_if(|segment| segment.to <= below && removed.len() < SEGMENTS_PER_STEP)
        {
            removed.push(segment);
            first_kept = cursor.next().await?;
        }
        let deleted = self.delete_all(context, current, &removed).await?;
        first_kept = removed.drain(deleted..).next().or(first_kept);
        let Some(to) = removed.last().map(|last| last.to) else { return Ok(None) };
        let freed: u64 = removed.iter().map(|segment| segment.bytes).sum();
        let lag = DeleteLag {
            segments: lag.segments.saturating_sub(removed.len() as u64),
            bytes: lag.bytes.saturating_sub(freed),
        };
        context.stats.set_delete_lag(current.leader.name(), lag);
        let before = current.upload_state.totals;
        let totals = Totals {
            segments: before.segments.saturating_sub(removed.len() as u64),
            bytes: before.bytes.saturating_sub(freed),
            max_timestamp: before.max_timestamp,
        };
        let prepare =
            |step: Step| truncated_list(list, to, totals, first_kept.as_ref(), step.list());
        Attempt::announce_list(context, current, StepKind::Delete { to }, prepare).await.map(Some)
    }

    /// The start offset according to `retention.*`, if it is higher than the current one. The partition
    /// itself applies retention to records that are only local.
    pub(crate) async fn retention_start(
        &self,
        context: &TieringContext,
        current: &PartitionView,
        rules: &TieringPolicy,
    ) -> Result<Option<Offset>, TieringError> {
        let Some(id) =
            current.upload_state.list.filter(|_| rules.limits != RetentionLimits::default())
        else {
            return Ok(None);
        };
        let list = current.lists(context).list(id).await?;
        // Expired segments that could not be deleted do not count.
        let mut cursor = SegmentCursor::starting_at(&list, current.lists(context), current.start);
        let bytes = current.source.bytes + cursor.remaining_bytes().await?;
        let mut retention = Retention::new(rules.limits, bytes, context.wall());
        let mut start = None;
        for _ in 0..SCANNED_MAX {
            let Some(segment) = cursor.next().await? else { break };
            match retention.evaluate(segment.bytes, segment.max_timestamp) {
                RetentionOutcome::Delete => start = Some(segment.to),
                RetentionOutcome::SameAsNext => {}
                RetentionOutcome::Keep => break,
            }
        }
        Ok(start)
    }

    /// Deletes the objects of segments, oldest first. Returns the number of segments deleted, which is lower
    /// if the store rejects a delete.
    async fn delete_all(
        &mut self,
        context: &TieringContext,
        current: &PartitionView,
        segments: &[Segment],
    ) -> Result<usize, TieringError> {
        let counters = context.counters(&current.leader.name().topic).deleted;
        let mut deleted = 0;
        for batch in segments.chunks(CONCURRENCY) {
            counters.requests.inc_by(batch.len() as u64);
            let all = join_all(batch.iter().map(|segment| delete(context, segment))).await;
            let Some(error) = all.into_iter().find_map(Result::err) else {
                deleted += batch.len();
                self.rejection = None;
                continue;
            };
            counters.errors.inc();
            if error.is_temporary() {
                return Err(error.into());
            }
            self.retry_at = context.clock.now().mono.plus(REJECTION_BACKOFF);
            tracing::warn!(
                partition = %current.leader.name(), %error,
                "the object store rejects deleting expired segments; uploads and reads continue"
            );
            self.rejection = Some(error);
            break;
        }
        Ok(deleted)
    }
}

/// Deletes the objects of one segment.
async fn delete(context: &TieringContext, segment: &Segment) -> Result<(), StoreError> {
    let [log, indexes, manifest] = ObjectKind::ALL.map(|kind| segment.name(kind));
    // Delete the manifest first: a segment that has one must be complete.
    context.store.delete(&manifest).await?;
    let (log, indexes) = join(context.store.delete(&log), context.store.delete(&indexes)).await;
    log.and(indexes)
}

/// Counts the segments that end at or below an offset, and their bytes, without fetching pages.
fn delete_lag(list: &SegmentList, below: Offset) -> DeleteLag {
    let pages = list.pages.iter().filter(|page| page.to <= below);
    let pages = pages.map(|page| (u64::from(page.segments), page.bytes));
    let newest = list.newest.iter().filter(|segment| segment.to <= below);
    let newest = newest.map(|segment| (1, segment.bytes));
    pages.chain(newest).fold(DeleteLag::default(), |sum, (segments, bytes)| DeleteLag {
        segments: sum.segments + segments,
        bytes: sum.bytes + bytes,
    })
}

/// Builds the list without the segments that end at or below `to`. `first_kept` is the first remaining
/// segment.
fn truncated_list(
    mut list: SegmentList,
    to: Offset,
    totals: Totals,
    first_kept: Option<&Segment>,
    id: ListId,
) -> PreparedList {
    let pages = list.truncate_start(to).into_iter().map(|page| page.id).collect();
    let next = NextList {
        id: first_kept.map(|_| id),
        totals: if first_kept.is_some() { totals } else { Totals::default() },
        oldest: first_kept.map(oldest),
        pages,
    };
    PreparedList { next, list: list.encode(), page: None }
}

/// Whether all remote segments have expired under `retention.*`. This works while the store is unavailable.
pub(crate) fn all_expired(
    context: &TieringContext,
    current: &PartitionView,
    rules: &TieringPolicy,
) -> bool {
    let totals = current.upload_state.totals;
    let bytes = current.source.bytes + totals.bytes;
    let mut retention = Retention::new(rules.limits, bytes, context.wall());
    totals.segments > 0
        && retention.evaluate(totals.bytes, totals.max_timestamp) == RetentionOutcome::Delete
}
