//! Compares a replica with the newest segment list in the object store.
//!
//! A list's generation is committed before the list is written. So a list above the remote state's generation
//! shows that the state is old: the replica lags, its disk was restored, or an unclean election chose it.
//! This module only reads. Invariant: it relies on a list only if that list's last segment exists.

use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::model::Offset;
use ottla_protocol::records::HEADER;
use ottla_replication::partition::{NewerList, RemoteState};
use ottla_storage::LogRead;
use ottla_tiering_model::names::{self, ListName};
use ottla_tiering_model::upload_state::NextList;
use ottla_tiering_model::{ListId, ObjectKind, Segment, SegmentList, Totals, UploadState};

use crate::attempt::oldest;
use crate::context::TieringContext;
use crate::error::TieringError;
use crate::leader_partition::LeaderPartition;
use crate::orphans::read_deadline;
use crate::partition_view::PartitionView;
use crate::reader::RemoteReadError;
use crate::segment_lists::SegmentCursor;

/// How a log relates to the records of a newer list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LogMatch {
    /// It has all of them that it has not deleted.
    Complete,
    /// It ends before them.
    Prefix,
    /// It has other records at their offsets, or the two cannot be compared.
    Diverged,
}

/// A segment list in the store.
#[derive(Clone, Debug)]
pub(crate) struct StoredLog {
    pub(crate) id: ListId,
    pub(crate) last: Segment,
    list: SegmentList,
}

/// What an elected replica needs to continue after the uploaded records.
#[derive(Debug)]
pub struct Continuation {
    pub state: RemoteState,
    pub last: Segment,
    /// The log's records from this offset on may differ from the uploaded ones.
    pub diverged_from: Option<Offset>,
}

/// The newest list that `current` does not account for.
pub(crate) async fn find_newer(
    context: &TieringContext,
    current: &PartitionView,
) -> Result<Option<StoredLog>, TieringError> {
    let (topic_id, partition) = (current.topic_id(), current.partition());
    let prefix = names::lists_prefix(topic_id, partition);
    let mut after = format!("{prefix}{:020}", current.next_generation());
    let mut newer = Vec::from_iter(completed_step(context, current).await?);
    loop {
        let found = context.store.list(&prefix, Some(&after)).await?;
        newer.extend(found.iter().filter_map(|object| Some(ListName::parse(&object.name)?.list)));
        match found.into_iter().last() {
            Some(last) => after = last.name,
            None => break,
        }
    }
    if newer.is_empty() {
        return Ok(None);
    }
    let own = match current.upload_state.list {
        Some(id) => load(context, current, id).await?,
        None => None,
    };
    for id in newer.into_iter().rev() {
        let Some(stored) = load(context, current, id).await? else { continue };
        // Without its last segment, a list's step was abandoned, or all of its segments have expired.
        if context.store.size(&stored.last.name(ObjectKind::Manifest)).await?.is_some()
            && stored.may_follow(context, current, own.as_ref()).await?
        {
            return Ok(Some(stored));
        }
    }
    Ok(None)
}

async fn load(
    context: &TieringContext,
    current: &PartitionView,
    id: ListId,
) -> Result<Option<StoredLog>, TieringError> {
    match current.lists(context).list(id).await {
        Err(TieringError::Store(error)) if error.is_not_found() => Ok(None),
        list => list.map(|list| Some(StoredLog { id, last: list.newest.last()?.clone(), list })),
    }
}

/// The list of the announced step, if the list before it is deleted. Only a later state deletes that one, so
/// the step was completed, and its objects are no orphans.
async fn completed_step(
    context: &TieringContext,
    current: &PartitionView,
) -> Result<Option<ListId>, TieringError> {
    let UploadState { step: Some(step), list: Some(before), .. } = current.upload_state else {
        return Ok(None);
    };
    let name = names::list(current.topic_id(), current.partition(), before);
    Ok(context.store.size(&name).await?.is_none().then(|| step.list()))
}

impl StoredLog {
    /// Whether this list may have been derived from the state's `own`. Release 0.2.0 continued an old state
    /// and left the newer lists behind, and those must not replace what it has uploaded since.
    async fn may_follow(
        &self,
        context: &TieringContext,
        current: &PartitionView,
        own: Option<&Self>,
    ) -> Result<bool, TieringError> {
        let Some(Self { last: own, .. }) = own else {
            return Ok(current.upload_state.list.is_some() || self.last.to > current.start);
        };
        let mut cursor =
            SegmentCursor::starting_at(&self.list, current.lists(context), own.to.plus(-1));
        Ok(cursor.next().await?.is_some_and(|next| next.id == own.id || next.from >= own.to))
    }

    pub(crate) fn as_newer_list(&self, log: Option<LogMatch>) -> NewerList {
        let is_missing = log.is_some_and(|log| log != LogMatch::Complete);
        let missing_up_to = is_missing.then_some(self.last.to);
        NewerList { generation: self.id.generation, id: self.id.id, missing_up_to }
    }

    /// Compares the last batch that both should have. Its header has its offsets, leader epoch and checksum,
    /// and logs that agree on a batch agree on the earlier ones.
    pub(crate) async fn compare(
        &self,
        context: &TieringContext,
        current: &PartitionView,
    ) -> Result<LogMatch, TieringError> {
        let (log_end, to) = (current.leader.log_end(), self.last.to);
        let equal = if log_end >= to { LogMatch::Complete } else { LogMatch::Prefix };
        let offset = log_end.min(to).plus(-1);
        if offset < current.source.from {
            // Earlier records were uploaded from this log, or are no longer in it.
            return Ok(equal);
        }
        let name = (current.topic_id(), current.partition());
        let stored = match context.reader.first_batch(name, self.id, offset..to).await {
            Err(RemoteReadError::Store(error)) if !error.is_not_found() => return Err(error.into()),
            stored => stored.ok(),
        };
        let leader: Arc<dyn LeaderPartition> = Arc::clone(&current.leader);
        let is_same = move || {
            let local = leader.first_batch(offset, to).ok()?;
            Some(first_header(&local).ok()? == first_header(&stored?).ok()?)
        };
        Ok(if context.on_disk(is_same).await? == Some(true) { equal } else { LogMatch::Diverged })
    }

    /// Makes this the current list of `current`, without committing that.
    pub(crate) async fn apply_to(
        &self,
        context: &TieringContext,
        current: &mut PartitionView,
    ) -> Result<(), TieringError> {
        let list = &self.list;
        let first = SegmentCursor::new(list, current.lists(context)).next().await?;
        let paged = list.pages.iter().map(|page| u64::from(page.segments)).sum::<u64>();
        let times = list.pages.iter().map(|page| page.max_timestamp);
        let times = times.chain(list.newest.iter().map(|segment| segment.max_timestamp));
        let totals = Totals {
            segments: paged + list.newest.len() as u64,
            bytes: SegmentCursor::new(list, current.lists(context)).remaining_bytes().await?,
            max_timestamp: times.max().unwrap_or(self.last.max_timestamp),
        };
        let state = &mut current.upload_state;
        // The newer list may name the objects of the announced step, so that step is dropped, not abandoned.
        // The list before it is left to the purge of the topic if there is no room to remember it.
        let is_remembered = state.has_capacity();
        state.list.take_if(|before| *before == self.id || !is_remembered);
        state.is_disabling = false;
        let oldest = first.as_ref().map(oldest);
        let next = NextList { id: Some(self.id), totals, oldest, pages: Vec::new() };
        state.replace_list(next, read_deadline(context.wall()));
        current.start = current.start.max(first.map_or(list.start, |first| first.from));
        current.uploaded = self.last.to.max(current.start);
        Ok(())
    }
}

/// The header of the first batch; `None` in a gap of the offsets.
fn first_header(read: &LogRead) -> std::io::Result<Option<Bytes>> {
    let bytes = read.slices.first().map(ottla_storage::LogSlice::to_bytes).transpose()?;
    Ok(bytes.map(|bytes| bytes.slice(..HEADER.min(bytes.len()))))
}
