//! The segment list of a partition: its newest remote segments, and references to pages of older ones.
//!
//! Defines both formats, lookups, appending and truncation. The remote state decides which list is current,
//! and callers fetch pages.
//! Invariants: segments ascend and do not overlap; a page is immutable, and the list's start offset says
//! which of its segments still exist; a million segments need a thousand references.

use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::model::{LeaderEpoch, Offset, Timestamp, Uuid};

use crate::codec::{FormatError, Kind, Reader, Writer};
use crate::names::{self, ObjectKind};

/// The number of segments in a page.
pub const SEGMENTS_PER_PAGE: usize = 1_024;

const VERSION: u8 = 1;
/// The minimum encoded size of a segment: its id and one byte per number.
const SEGMENT_BYTES_MIN: usize = 16 + 14;
const PAGE_BYTES_MIN: usize = 16 + 6;

/// The sizes of a segment's indexes, in their order in `.indexes`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct IndexSizes {
    pub offsets: u32,
    pub times: u32,
    pub producers: u32,
    pub epochs: u32,
    /// Aborted transactions; 0 where it has none.
    pub aborted: u32,
}

/// A remote segment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Segment {
    pub id: Uuid,
    /// The directory of its objects, with a trailing `/`; see [`names::segments_dir`].
    pub dir: Arc<str>,
    /// The first offset in its objects. It is part of their names, and the base of the indexes' relative
    /// offsets.
    pub base: Offset,
    /// The first offset that is read from this segment. Higher than `base` if it overlaps an older segment.
    pub from: Offset,
    /// The end offset, exclusive.
    pub to: Offset,
    /// The size of the record batches, before chunk compression.
    pub bytes: u64,
    pub max_timestamp: Timestamp,
    pub first_epoch: LeaderEpoch,
    pub last_epoch: LeaderEpoch,
    pub indexes: IndexSizes,
    /// Whether the log object differs from the plain batches. The manifest then says how to read it.
    pub transformed: bool,
}

impl Segment {
    /// The name of one of its objects.
    #[must_use]
    pub fn name(&self, kind: ObjectKind) -> String {
        names::segment(&self.dir, self.base, self.id, kind)
    }

    #[must_use]
    pub const fn has_aborted(&self) -> bool {
        self.indexes.aborted > 0
    }
}

/// The list's summary of a page.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PageRef {
    pub id: Uuid,
    pub from: Offset,
    pub to: Offset,
    pub segments: u32,
    pub bytes: u64,
    pub max_timestamp: Timestamp,
    pub first_epoch: LeaderEpoch,
}

/// Older segments, oldest first.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Page {
    pub segments: Vec<Segment>,
}

/// All segments of a partition, as one object and its pages.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SegmentList {
    /// Segments that end at or below this offset are deleted, even if a page lists them.
    pub start: Offset,
    /// Oldest first, like the segments that follow them.
    pub pages: Vec<PageRef>,
    pub newest: Vec<Segment>,
}

/// The result of a lookup in a list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SegmentLocation<'a> {
    Inline(&'a Segment),
    /// In this page, or after it.
    Page(&'a PageRef),
}

/// A segment does not follow the last one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a segment of the offsets {from} to {to} cannot follow one that ends at {end}")]
pub struct OutOfOrder {
    pub from: Offset,
    pub to: Offset,
    pub end: Offset,
}

impl SegmentList {
    /// The end offset of the last segment; the start offset if the list is empty.
    #[must_use]
    pub fn end(&self) -> Offset {
        let paged = self.pages.last().map(|page| page.to);
        self.newest.last().map(|last| last.to).or(paged).unwrap_or(self.start)
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.pages.is_empty() && self.newest.is_empty()
    }

    /// The segment that contains `offset`, or the next segment if the offset is in a gap.
    #[must_use]
    pub fn find(&self, offset: Offset) -> Option<SegmentLocation<'_>> {
        let offset = offset.max(self.start);
        let page = self.pages.partition_point(|page| page.to <= offset);
        match self.pages.get(page) {
            Some(page) => Some(SegmentLocation::Page(page)),
            None => find(&self.newest, offset).map(SegmentLocation::Inline),
        }
    }

    /// The first segment from offset `from` on that has a record at or after `time`. A returned page may have
    /// no match; the caller then continues at its end.
    #[must_use]
    pub fn find_time(&self, time: Timestamp, from: Offset) -> Option<SegmentLocation<'_>> {
        let from = from.max(self.start);
        let may_match = |page: &&PageRef| page.to > from && page.max_timestamp >= time;
        let paged = self.pages.iter().find(may_match).map(SegmentLocation::Page);
        paged.or_else(|| find_time(&self.newest, time, from).map(SegmentLocation::Inline))
    }

    /// The last segment that has records of `epoch` or an earlier one. Its leader epoch index says where
    /// that epoch ended.
    #[must_use]
    pub fn find_epoch(&self, epoch: LeaderEpoch) -> Option<SegmentLocation<'_>> {
        let inline = self.newest.iter().rfind(|segment| segment.first_epoch <= epoch);
        let paged = || self.pages.iter().rfind(|page| page.first_epoch <= epoch);
        inline.map(SegmentLocation::Inline).or_else(|| paged().map(SegmentLocation::Page))
    }

    /// Appends a segment. A returned page must be stored under the id `page` before the list is stored.
    ///
    /// # Errors
    /// The segment begins before the last one ends.
    pub fn push(&mut self, segment: Segment, page: Uuid) -> Result<Option<Page>, OutOfOrder> {
        let end = self.end();
        if segment.from < end || segment.to <= segment.from || segment.base > segment.from {
            return Err(OutOfOrder { from: segment.from, to: segment.to, end });
        }
        let full = (self.newest.len() >= SEGMENTS_PER_PAGE).then(|| {
            let full = Page { segments: std::mem::take(&mut self.newest) };
            self.pages.extend(full.reference(page));
            full
        });
        self.newest.push(segment);
        Ok(full)
    }

    /// Removes the segments that end at or below `start`, and returns the pages that are no longer needed.
    pub fn truncate_start(&mut self, start: Offset) -> Vec<PageRef> {
        self.start = self.start.max(start);
        let removed = self.pages.partition_point(|page| page.to <= self.start);
        let pages = self.pages.drain(..removed).collect();
        let removed = self.newest.partition_point(|segment| segment.to <= self.start);
        self.newest.drain(..removed);
        pages
    }

    /// Encodes the list object.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Writer::new(Kind::List, VERSION);
        out.signed(self.start.get());
        out.unsigned(self.pages.len() as u64);
        let mut end = Offset::ZERO;
        for page in &self.pages {
            out.id(page.id);
            out.signed(page.from.since(end));
            out.signed(page.to.since(page.from));
            out.unsigned(u64::from(page.segments));
            out.unsigned(page.bytes);
            out.signed(page.max_timestamp.get());
            out.signed(i64::from(page.first_epoch.get()));
            end = page.to;
        }
        write_segments(&mut out, &self.newest);
        out.finish()
    }

    /// Decodes the output of [`Self::encode`].
    ///
    /// # Errors
    /// The bytes are corrupt, or from a later release.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let mut input = Reader::new(Kind::List, VERSION, bytes)?;
        let start = Offset(input.signed()?);
        let count = input.count(PAGE_BYTES_MIN)?;
        let mut pages = Vec::with_capacity(count);
        let mut end = Offset::ZERO;
        for _ in 0..count {
            let id = input.id()?;
            let (from, to) = read_offset_range(&mut input, end)?;
            pages.push(PageRef {
                id,
                from,
                to,
                segments: input.number()?,
                bytes: input.unsigned()?,
                max_timestamp: Timestamp(input.signed()?),
                first_epoch: read_epoch(&mut input)?,
            });
            end = to;
        }
        let newest = read_segments(&mut input)?;
        input.end()?;
        if newest.first().is_some_and(|first| first.from < end) {
            return Err(FormatError::Invalid("its segments overlap"));
        }
        Ok(Self { start, pages, newest })
    }
}

impl Page {
    /// As [`SegmentList::find`].
    #[must_use]
    pub fn find(&self, offset: Offset) -> Option<&Segment> {
        find(&self.segments, offset)
    }

    /// As [`SegmentList::find_time`].
    #[must_use]
    pub fn find_time(&self, time: Timestamp, from: Offset) -> Option<&Segment> {
        find_time(&self.segments, time, from)
    }

    /// As [`SegmentList::find_epoch`].
    #[must_use]
    pub fn find_epoch(&self, epoch: LeaderEpoch) -> Option<&Segment> {
        self.segments.iter().rfind(|segment| segment.first_epoch <= epoch)
    }

    fn reference(&self, id: Uuid) -> Option<PageRef> {
        let (first, last) = (self.segments.first()?, self.segments.last()?);
        Some(PageRef {
            id,
            from: first.from,
            to: last.to,
            segments: u32::try_from(self.segments.len()).unwrap_or(u32::MAX),
            bytes: self.segments.iter().fold(0, |sum, segment| sum.saturating_add(segment.bytes)),
            max_timestamp: self.segments.iter().map(|segment| segment.max_timestamp).max()?,
            first_epoch: first.first_epoch,
        })
    }

    /// Encodes the page object.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Writer::new(Kind::Page, VERSION);
        write_segments(&mut out, &self.segments);
        out.finish()
    }

    /// Decodes the output of [`Self::encode`].
    ///
    /// # Errors
    /// The bytes are corrupt, or from a later release.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let mut input = Reader::new(Kind::Page, VERSION, bytes)?;
        let segments = read_segments(&mut input)?;
        input.end()?;
        Ok(Self { segments })
    }
}

fn find(segments: &[Segment], offset: Offset) -> Option<&Segment> {
    segments.get(segments.partition_point(|segment| segment.to <= offset))
}

fn find_time(segments: &[Segment], time: Timestamp, from: Offset) -> Option<&Segment> {
    segments.iter().find(|segment| segment.to > from && segment.max_timestamp >= time)
}

fn write_segments(out: &mut Writer, segments: &[Segment]) {
    let mut dirs: Vec<&Arc<str>> = Vec::new();
    let mut numbers = Vec::with_capacity(segments.len());
    for segment in segments {
        // There is nearly always one directory; otherwise the last one is the likely match.
        let known = dirs.iter().rposition(|dir| **dir == segment.dir);
        numbers.push(known.unwrap_or(dirs.len()));
        if known.is_none() {
            dirs.push(&segment.dir);
        }
    }
    out.unsigned(dirs.len() as u64);
    dirs.iter().for_each(|dir| out.text(dir));
    out.unsigned(segments.len() as u64);
    let mut end = Offset::ZERO;
    for (segment, dir) in segments.iter().zip(numbers) {
        out.id(segment.id);
        out.byte(u8::from(segment.transformed));
        out.unsigned(dir as u64);
        out.signed(segment.from.since(end));
        out.signed(segment.to.since(segment.from));
        out.signed(segment.from.since(segment.base));
        out.unsigned(segment.bytes);
        out.signed(segment.max_timestamp.get());
        out.signed(i64::from(segment.first_epoch.get()));
        out.signed(i64::from(segment.last_epoch.get()));
        let IndexSizes { offsets, times, producers, epochs, aborted } = segment.indexes;
        for size in [offsets, times, producers, epochs, aborted] {
            out.unsigned(u64::from(size));
        }
        end = segment.to;
    }
}

fn read_segments(input: &mut Reader<'_>) -> Result<Vec<Segment>, FormatError> {
    let count = input.count(1)?;
    let mut dirs: Vec<Arc<str>> = Vec::new();
    for _ in 0..count {
        dirs.push(input.text()?.into());
    }
    let count = input.count(SEGMENT_BYTES_MIN)?;
    let mut segments = Vec::with_capacity(count);
    let mut end = Offset::ZERO;
    for _ in 0..count {
        let segment = read_segment(input, &dirs, end)?;
        end = segment.to;
        segments.push(segment);
    }
    Ok(segments)
}

fn read_segment(
    input: &mut Reader<'_>,
    dirs: &[Arc<str>],
    end: Offset,
) -> Result<Segment, FormatError> {
    let id = input.id()?;
    let transformed = match input.byte()? {
        0 => false,
        1 => true,
        _ => return Err(FormatError::Invalid("a segment has an unknown format")),
    };
    let dir = dirs.get(input.number::<usize>()?);
    let dir = dir.ok_or(FormatError::Invalid("a segment has no directory"))?;
    let (from, to) = read_offset_range(input, end)?;
    let before = input.signed()?;
    if before < 0 || before > from.get() {
        return Err(FormatError::Invalid("a segment begins before its objects"));
    }
    Ok(Segment {
        id,
        dir: Arc::clone(dir),
        base: Offset(from.get() - before),
        from,
        to,
        bytes: input.unsigned()?,
        max_timestamp: Timestamp(input.signed()?),
        first_epoch: read_epoch(input)?,
        last_epoch: read_epoch(input)?,
        indexes: IndexSizes {
            offsets: input.number()?,
            times: input.number()?,
            producers: input.number()?,
            epochs: input.number()?,
            aborted: input.number()?,
        },
        transformed,
    })
}

/// Reads an offset range that is encoded relative to the previous `end`.
fn read_offset_range(input: &mut Reader<'_>, end: Offset) -> Result<(Offset, Offset), FormatError> {
    let (gap, length) = (input.signed()?, input.signed()?);
    let from = end.get().checked_add(gap).filter(|_| gap >= 0);
    let to = from.and_then(|from| from.checked_add(length)).filter(|_| length > 0);
    match (from, to) {
        (Some(from), Some(to)) => Ok((Offset(from), Offset(to))),
        _ => Err(FormatError::Invalid("its offsets do not ascend")),
    }
}

fn read_epoch(input: &mut Reader<'_>) -> Result<LeaderEpoch, FormatError> {
    let epoch = i32::try_from(input.signed()?);
    epoch.map(LeaderEpoch).map_err(|_| FormatError::Invalid("a leader epoch is too large"))
}

#[cfg(test)]
pub(crate) mod tests;
