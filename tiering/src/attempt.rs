//! Runs one upload or deletion step: announces it, stores its objects, writes the next segment list, and
//! commits it.
//!
//! `ottla-remote` decides which segments are due. Invariant: a retry writes each object of a step with the
//! same bytes, so a write that was believed lost cannot corrupt a later one.

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_protocol::model::Timestamp;
use ottla_tiering_model::segment_list::Segment;
use ottla_tiering_model::upload_policy::LocalSegment;
use ottla_tiering_model::upload_state::{NextList, OldestSegment, Step, StepKind};
use ottla_tiering_model::{ObjectKind, SegmentList, Totals, names};

use crate::context::TieringContext;
use crate::encryption::SegmentEncryptor;
use crate::error::TieringError;
use crate::orphans::read_deadline;
use crate::partition_view::PartitionView;
use crate::policy::TieringPolicy;
use crate::upload::{Uploaded, check_length, upload};

/// A step that this task has announced, and its progress.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) step: Step,
    /// Set once an encrypted upload has started.
    encryptor: Option<SegmentEncryptor>,
    /// Set once the log object of an upload is stored.
    uploaded: Option<Uploaded>,
    /// Set once the next segment list has been built.
    prepared: Option<PreparedList>,
}

/// A segment list that is ready to be stored and committed.
#[derive(Debug)]
pub(crate) struct PreparedList {
    pub(crate) next: NextList,
    pub(crate) list: Bytes,
    /// Stored under the step's id.
    pub(crate) page: Option<Bytes>,
}

impl Attempt {
    /// Records in the remote state that objects with a new id are about to be written.
    pub(crate) async fn announce(
        context: &TieringContext,
        current: &mut PartitionView,
        kind: StepKind,
    ) -> Result<Self, TieringError> {
        let id = context.random.next_uuid();
        let step = Step { generation: current.next_generation(), id, kind };
        current.upload_state.step = Some(step);
        let is_first_upload =
            !current.has_remote_state() && matches!(kind, StepKind::Upload { .. });
        current.commit().await?;
        // A deletion of records advances the remote state's start, but only once there is such a state.
        let local_start = current.leader.local_start();
        if is_first_upload && local_start > current.start {
            current.start = local_start;
            current.commit().await?;
        }
        Ok(Self { step, encryptor: None, uploaded: None, prepared: None })
    }

    /// As [`Self::announce`], for a list whose content is already known. `prepared` receives the step that
    /// names the list.
    pub(crate) async fn announce_list(
        context: &TieringContext,
        current: &mut PartitionView,
        kind: StepKind,
        prepared: impl FnOnce(Step) -> PreparedList,
    ) -> Result<Self, TieringError> {
        let mut attempt = Self::announce(context, current, kind).await?;
        attempt.prepared = Some(prepared(attempt.step));
        Ok(attempt)
    }

    /// Resumes the step, and runs it until the new list is committed.
    pub(crate) async fn finish(
        &mut self,
        context: &TieringContext,
        current: &mut PartitionView,
    ) -> Result<(), TieringError> {
        if let StepKind::Upload { base, from, to } = self.step.kind
            && self.prepared.is_none()
        {
            if self.uploaded.is_none() {
                let offsets = [base, from, to];
                if self.encryptor.is_none() {
                    self.encryptor = SegmentEncryptor::with_new_key(context).await?;
                }
                let encryptor = self.encryptor.as_ref();
                self.uploaded =
                    Some(upload(context, current, self.step, offsets, encryptor).await?);
            }
            if let Some(uploaded) = &self.uploaded {
                put_indexes_and_manifest(context, uploaded).await?;
                self.prepared =
                    Some(append_to_list(context, current, self.step, &uploaded.segment).await?);
            }
        }
        let Some(prepared) = &self.prepared else { return Ok(()) };
        self.put_lists(context, current, prepared).await?;
        self.verify(context, current, prepared).await?;
        if let StepKind::Upload { to, .. } = self.step.kind {
            current.uploaded = to;
        }
        current.upload_state.replace_list(prepared.next.clone(), read_deadline(context.wall()));
        current.commit().await
    }

    /// The last check before the remote state lets replicas delete their local segments. Earlier objects of
    /// the step may have been written long ago, or to a directory that is no longer mounted.
    async fn verify(
        &self,
        context: &TieringContext,
        current: &PartitionView,
        prepared: &PreparedList,
    ) -> Result<(), TieringError> {
        context.store.verify().await?;
        let mut objects = Vec::new();
        if let Some(Uploaded { segment, log_bytes, indexes, manifest }) = &self.uploaded {
            objects.push((segment.name(ObjectKind::Log), *log_bytes));
            objects.push((segment.name(ObjectKind::Indexes), indexes.len() as u64));
            objects.push((segment.name(ObjectKind::Manifest), manifest.len() as u64));
        }
        let (topic_id, partition) = (current.topic_id(), current.partition());
        let page =
            |page: &Bytes| (names::page(topic_id, partition, self.step.id), page.len() as u64);
        objects.extend(prepared.page.as_ref().map(page));
        let list = |id| (names::list(topic_id, partition, id), prepared.list.len() as u64);
        objects.extend(prepared.next.id.map(list));
        let checks = objects.into_iter().map(|(name, bytes)| check_length(context, name, bytes));
        match join_all(checks).await.into_iter().collect() {
            Err(TieringError::Length { name, .. }) => Err(TieringError::Vanished(name)),
            checked => checked,
        }
    }

    async fn put_lists(
        &self,
        context: &TieringContext,
        current: &PartitionView,
        prepared: &PreparedList,
    ) -> Result<(), TieringError> {
        let (topic_id, partition) = (current.topic_id(), current.partition());
        if let Some(page) = &prepared.page {
            let name = names::page(topic_id, partition, self.step.id);
            put(context, name, page).await?;
        }
        if let Some(id) = prepared.next.id {
            put(context, names::list(topic_id, partition, id), &prepared.list).await?;
        }
        Ok(())
    }
}

async fn put(context: &TieringContext, name: String, bytes: &Bytes) -> Result<(), TieringError> {
    context.store.put_small(&name, bytes.clone()).await?;
    check_length(context, name, bytes.len() as u64).await
}

/// Writes the indexes and then the manifest, which completes the segment.
async fn put_indexes_and_manifest(
    context: &TieringContext,
    uploaded: &Uploaded,
) -> Result<(), TieringError> {
    let Uploaded { segment, indexes, manifest, .. } = uploaded;
    put(context, segment.name(ObjectKind::Indexes), indexes).await?;
    put(context, segment.name(ObjectKind::Manifest), manifest).await
}

/// Builds the next segment list by appending `segment`.
async fn append_to_list(
    context: &TieringContext,
    current: &PartitionView,
    step: Step,
    segment: &Segment,
) -> Result<PreparedList, TieringError> {
    let mut list = match current.upload_state.list {
        Some(id) => current.lists(context).list(id).await?,
        None => SegmentList { start: segment.from, ..SegmentList::default() },
    };
    let page = list.push(segment.clone(), step.id)?;
    let before = current.upload_state.totals;
    let totals = Totals {
        segments: before.segments.saturating_add(1),
        bytes: before.bytes.saturating_add(segment.bytes),
        max_timestamp: before.max_timestamp.max(segment.max_timestamp),
    };
    let oldest = current.upload_state.oldest.unwrap_or_else(|| oldest(segment));
    let next = NextList { id: Some(step.list()), totals, oldest: Some(oldest), pages: Vec::new() };
    Ok(PreparedList { next, list: list.encode(), page: page.map(|page| page.encode()) })
}

pub(crate) const fn oldest(segment: &Segment) -> OldestSegment {
    OldestSegment { to: segment.to, bytes: segment.bytes, max_timestamp: segment.max_timestamp }
}

/// Whether an upload is due.
pub(crate) fn is_upload_due(
    current: &PartitionView,
    rules: &TieringPolicy,
    now: Timestamp,
) -> bool {
    current.upload_state.can_free_capacity() && next_segment(current, rules, now).is_some()
}

fn next_segment(
    current: &PartitionView,
    rules: &TieringPolicy,
    now: Timestamp,
) -> Option<LocalSegment> {
    let local = |range: &ottla_storage::ClosedRange| LocalSegment {
        from: range.from,
        to: range.to,
        bytes: range.bytes,
        max_timestamp: range.max_timestamp,
    };
    let closed: Vec<_> = current.source.closed.iter().map(local).collect();
    rules.upload.as_ref()?.next_upload(&closed, current.source.bytes, now)
}

/// Chooses the next upload. Advances the start offset if records were deleted locally before they were
/// uploaded.
pub(crate) fn next_upload(
    current: &mut PartitionView,
    rules: &TieringPolicy,
    now: Timestamp,
) -> Option<StepKind> {
    let next = next_segment(current, rules, now)?;
    let from = current.source.from;
    if from > current.uploaded {
        if current.start < current.uploaded {
            let partition = current.leader.name();
            let (lost, copied) = (from.since(current.uploaded), current.uploaded);
            tracing::error!(
                %partition, %copied, %from,
                "{lost} offsets are neither in the store nor on this disk; earlier records can \
                 no longer be read"
            );
        }
        current.start = current.start.max(from);
        current.uploaded = from;
    }
    Some(StepKind::Upload { base: next.from, from: from.max(next.from), to: next.to })
}
