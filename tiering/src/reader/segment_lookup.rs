//! Finds the remote segment for an offset or a timestamp in a partition's segment list.
//!
//! Lists and pages are cached, so that a sequential reader does not refetch them. The remote state decides
//! which list is current.

use std::sync::Arc;

use ottla_platform::memory::Pool;
use ottla_protocol::model::{Offset, PartitionId, Timestamp, Uuid};
use ottla_replication::partition::{Partition, RemoteState};
use ottla_tiering_model::{
    ListId, Page, PageRef, Segment, SegmentList, SegmentLocation, UploadState, names,
};

use super::lru::{self, LruCache};
use super::single_flight::SingleFlight;
use super::{ReaderInner, RemoteReadError};

const SEGMENT_BYTES: usize = 144;

/// A partition's remote offset range and current segment list.
#[derive(Clone, Copy, Debug)]
pub(super) struct RemoteLog {
    pub(super) topic_id: Uuid,
    pub(super) partition: PartitionId,
    /// The first offset that may be read.
    pub(super) start: Offset,
    /// The first offset that is not in the store.
    pub(super) uploaded: Offset,
    pub(super) list: Option<ListId>,
}

impl RemoteLog {
    pub(super) fn from_partition(partition: &Partition) -> Result<Self, RemoteReadError> {
        let state = partition.remote_state();
        let remote = Self::new(partition.topic_id(), partition.name().partition, state.as_ref())?;
        // The state's own list may have been deleted, and a newer one has the same segments.
        let newer = partition.newer_list();
        let newer = newer.map(|list| ListId { generation: list.generation, id: list.id });
        Ok(Self { list: newer.or(remote.list), ..remote })
    }

    /// Without a remote state, the range is empty.
    pub(super) fn new(
        topic_id: Uuid,
        partition: PartitionId,
        state: Option<&RemoteState>,
    ) -> Result<Self, RemoteReadError> {
        let upload_state = state.map_or_else(
            || Ok(UploadState::default()),
            |state| UploadState::decode(&state.upload_state),
        );
        let list = upload_state.map_err(RemoteReadError::UploadState)?.list;
        let (start, uploaded) =
            state.map(|state| (state.start, state.uploaded)).unwrap_or_default();
        Ok(Self { topic_id, partition, start, uploaded, list })
    }
}

#[derive(Debug)]
pub(super) struct ListCache {
    lists: LruCache<ListId, Arc<SegmentList>>,
    pages: LruCache<Uuid, Arc<Page>>,
    list_fetches: SingleFlight<ListId, Arc<SegmentList>>,
    page_fetches: SingleFlight<Uuid, Arc<Page>>,
}

impl ListCache {
    pub(super) fn new(memory: &Pool) -> Self {
        Self {
            lists: LruCache::new(memory, lru::LISTS),
            pages: LruCache::new(memory, lru::PAGES),
            list_fetches: SingleFlight::default(),
            page_fetches: SingleFlight::default(),
        }
    }

    pub(super) fn shrink(&self) {
        self.lists.shrink();
        self.pages.shrink();
    }
}

impl ReaderInner {
    /// The segment that contains `offset`, or the next segment if the offset is in a gap.
    pub(super) async fn segment(
        self: &Arc<Self>,
        remote: &RemoteLog,
        offset: Offset,
    ) -> Result<Option<Segment>, RemoteReadError> {
        let Some(list) = self.list(remote).await? else { return Ok(None) };
        let found = match list.find(offset) {
            None => None,
            Some(SegmentLocation::Inline(segment)) => Some(segment.clone()),
            Some(SegmentLocation::Page(page)) => {
                self.page(remote, page).await?.find(offset).cloned()
            }
        };
        Ok(found.inspect(|segment| self.origins.record(remote, segment)))
    }

    /// Finds the segment for `offset` using only cached lists and pages.
    pub(super) fn cached_segment(&self, remote: &RemoteLog, offset: Offset) -> Option<Segment> {
        let list = self.lists.lists.get(&remote.list?)?;
        match list.find(offset)? {
            SegmentLocation::Inline(segment) => Some(segment.clone()),
            SegmentLocation::Page(page) => self.lists.pages.get(&page.id)?.find(offset).cloned(),
        }
    }

    /// The first segment from offset `from` on that has a record at or after `time`.
    pub(super) async fn segment_for_time(
        self: &Arc<Self>,
        remote: &RemoteLog,
        time: Timestamp,
        mut from: Offset,
    ) -> Result<Option<Segment>, RemoteReadError> {
        let Some(list) = self.list(remote).await? else { return Ok(None) };
        loop {
            match list.find_time(time, from) {
                None => return Ok(None),
                Some(SegmentLocation::Inline(segment)) => return Ok(Some(segment.clone())),
                Some(SegmentLocation::Page(page)) => {
                    if let Some(found) = self.page(remote, page).await?.find_time(time, from) {
                        return Ok(Some(found.clone()));
                    }
                    from = page.to;
                }
            }
        }
    }

    async fn list(
        self: &Arc<Self>,
        remote: &RemoteLog,
    ) -> Result<Option<Arc<SegmentList>>, RemoteReadError> {
        let Some(id) = remote.list else { return Ok(None) };
        if let Some(list) = self.lists.lists.get(&id) {
            return Ok(Some(list));
        }
        let (inner, name) = (Arc::clone(self), names::list(remote.topic_id, remote.partition, id));
        let fetched = self.lists.list_fetches.fetch(id, async move {
            let list = Arc::new(inner.downloader.get_decoded(&name, SegmentList::decode).await?);
            let weight = list.newest.len() * SEGMENT_BYTES + list.pages.len() * 64 + 256;
            inner.lists.lists.put(id, Arc::clone(&list), weight);
            Ok(list)
        });
        fetched.await.map(Some)
    }

    async fn page(
        self: &Arc<Self>,
        remote: &RemoteLog,
        page_ref: &PageRef,
    ) -> Result<Arc<Page>, RemoteReadError> {
        let id = page_ref.id;
        if let Some(page) = self.lists.pages.get(&id) {
            return Ok(page);
        }
        let (inner, name) = (Arc::clone(self), names::page(remote.topic_id, remote.partition, id));
        let fetched = self.lists.page_fetches.fetch(id, async move {
            let page = Arc::new(inner.downloader.get_decoded(&name, Page::decode).await?);
            let weight = page.segments.len() * SEGMENT_BYTES;
            inner.lists.pages.put(id, Arc::clone(&page), weight);
            Ok(page)
        });
        fetched.await
    }
}
