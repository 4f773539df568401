//! Loads segment lists from the store, and iterates over their segments page by page.
//!
//! Truncated or corrupt responses are rejected. Callers decide which list is current and what happens to a
//! segment.

use std::collections::VecDeque;

use ottla_object_store::ObjectStore;
use ottla_protocol::model::{Offset, PartitionId, Uuid};
use ottla_tiering_model::segment_list::Segment;
use ottla_tiering_model::{FormatError, ListId, Page, SegmentList, names};

use crate::error::TieringError;

/// The total number of attempts if responses are corrupt.
const ATTEMPTS: usize = 3;

/// Loads the segment lists and pages of one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ListLoader<'a> {
    pub(crate) store: &'a dyn ObjectStore,
    pub(crate) topic_id: Uuid,
    pub(crate) partition: PartitionId,
}

impl ListLoader<'_> {
    pub(crate) async fn list(&self, id: ListId) -> Result<SegmentList, TieringError> {
        self.get(names::list(self.topic_id, self.partition, id), SegmentList::decode).await
    }

    async fn page(&self, id: Uuid) -> Result<Page, TieringError> {
        self.get(names::page(self.topic_id, self.partition, id), Page::decode).await
    }

    async fn get<T>(
        &self,
        name: String,
        decode: impl Fn(&[u8]) -> Result<T, FormatError>,
    ) -> Result<T, TieringError> {
        let mut attempt = 1;
        loop {
            match decode(&self.store.get_small(&name).await?) {
                Ok(found) => return Ok(found),
                Err(error) if attempt == ATTEMPTS || matches!(error, FormatError::Version(_)) => {
                    return Err(TieringError::Object { name, error });
                }
                Err(_) => attempt += 1,
            }
        }
    }
}

/// Iterates over the segments of a list, oldest first. Pages are fetched on demand.
pub(crate) struct SegmentCursor<'a> {
    lists: ListLoader<'a>,
    list: &'a SegmentList,
    next_page: usize,
    buffered: VecDeque<Segment>,
    is_at_newest: bool,
    /// Segments that end at or below this offset are skipped.
    start: Offset,
}

impl<'a> SegmentCursor<'a> {
    pub(crate) fn new(list: &'a SegmentList, lists: ListLoader<'a>) -> Self {
        Self::starting_at(list, lists, list.start)
    }

    /// Iterates over the segments with records at or after `start`.
    pub(crate) fn starting_at(list: &'a SegmentList, lists: ListLoader<'a>, start: Offset) -> Self {
        let start = start.max(list.start);
        let next_page = list.pages.partition_point(|page| page.to <= start);
        Self { lists, list, next_page, buffered: VecDeque::new(), is_at_newest: false, start }
    }

    /// The total size of the remaining segments.
    pub(crate) async fn remaining_bytes(&mut self) -> Result<u64, TieringError> {
        // The first page may begin before the start offset.
        self.fill().await?;
        let ready = self.buffered.iter().map(|segment| segment.bytes);
        let pages = self.list.pages.iter().skip(self.next_page).map(|page| page.bytes);
        let newest =
            self.list.newest.iter().filter(|segment| !self.is_at_newest && segment.to > self.start);
        Ok(ready.chain(pages).chain(newest.map(|segment| segment.bytes)).sum())
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Segment>, TieringError> {
        self.fill().await?;
        Ok(self.buffered.pop_front())
    }

    /// Buffers the next segment, if there is one.
    async fn fill(&mut self) -> Result<(), TieringError> {
        while self.buffered.is_empty() && !self.is_at_newest {
            let segments = match self.list.pages.get(self.next_page) {
                Some(page) => {
                    let page = self.lists.page(page.id).await?;
                    self.next_page += 1;
                    page.segments
                }
                None => {
                    self.is_at_newest = true;
                    self.list.newest.clone()
                }
            };
            self.buffered.extend(segments.into_iter().filter(|segment| segment.to > self.start));
        }
        Ok(())
    }
}
