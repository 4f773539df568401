//! Pieces of segments on their way from the store to the disk.
//!
//! Owns: fetching one, again where it comes damaged, and finding batches in it. Never: judges the bytes of
//! one (`coming` does). Invariant: a piece is written while it comes, so that little of it is in memory.

use std::future::ready;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use ottla_objects::StoreError;
use ottla_protocol::model::{Offset, Uuid};
use ottla_remote::chunks::expand;
use ottla_remote::manifest::IndexSpans;
use ottla_remote::{Chunk, DataKey, Encryption, Manifest, ObjectKind, Segment};
use ottla_storage::MinOneBatch;
use ottla_storage::segment::scan::BatchScan;

use super::cache::{Piece, PieceId};
use super::coming::{Coming, Fault};
use super::kept::Kept;
use super::layout::{Group, Layout, Stored};
use super::once::Waiting;
use super::source::{Inflow, Source};
use super::trails::LONG_PIECE_BYTES;
use super::{Parts, ReadFailure};

/// What one request brings of a piece: mostly all of it, since one ends where a batch does.
const PART_BYTES: u64 = LONG_PIECE_BYTES + (4 << 20);

/// Chunks as they were, whose end is the beginning of the next piece: as many as are read ahead at once.
const EXPANDED_BYTES: usize = 32 << 20;

/// Groups of chunks that were compressed or encrypted, as they were.
pub(super) type Expanded = Kept<(Uuid, u32), Bytes>;

pub(super) fn expanded() -> Expanded {
    Kept::new(EXPANDED_BYTES)
}

/// Why a piece has not come.
enum Failed {
    Way(ReadFailure),
    Piece(Fault),
}

impl<E: Into<ReadFailure>> From<E> for Failed {
    fn from(failure: E) -> Self {
        Self::Way(failure.into())
    }
}

/// Brings a piece into the cache; into memory where the disk does not take it.
pub(super) async fn fetch(
    parts: Arc<Parts>,
    layout: Arc<Layout>,
    range: Range<u64>,
) -> Result<Piece, ReadFailure> {
    let id = PieceId { segment: layout.segment.id, range };
    // Since somebody looked, it may have come. Pieces were smaller while more read at once.
    let there = parts.cache.range(id.segment, id.range.start);
    if there.is_some_and(|there| there.end >= id.range.end) {
        let (cache, segment, position) = (Arc::clone(&parts.cache), id.segment, id.range.start);
        if let Some(piece) = parts.host.on_disk(move || cache.open(segment, position)).await? {
            return Ok(piece);
        }
    }
    let name = layout.segment.name(ObjectKind::Log);
    let begun = parts.source.now();
    let mut tries = parts.source.tries();
    let (mut odd, mut wrong, mut is_refused) = (None, None::<String>, false);
    loop {
        let coming = Coming::new(&parts.cache, id.clone(), &layout.segment, !is_refused);
        let is_again = odd.is_some() || wrong.is_some();
        let how = (odd, is_again);
        let brought = bring(&parts, &layout, &mut Request::for_piece(&name), coming, how).await;
        let failure = match brought {
            Ok(piece) => {
                parts.trails.fetched_in(parts.source.now().since(begun));
                return Ok(piece);
            }
            Err(Failed::Way(failure)) => failure,
            Err(Failed::Piece(Fault::Disk(error))) => {
                is_refused = true;
                ReadFailure::disk(error)
            }
            Err(Failed::Piece(Fault::Odd(sum))) => {
                odd = Some(sum);
                ReadFailure::damaged(&name, "offsets are missing")
            }
            Err(Failed::Piece(Fault::Wrong(what))) => {
                if wrong.as_ref() == Some(&what) {
                    return Err(ReadFailure::damaged_there(&name, what));
                }
                ReadFailure::damaged(&name, wrong.insert(what))
            }
        };
        tries.after(failure).await?;
    }
}

/// One try for a piece, by a request that has come up to its first byte.
pub(super) async fn take_from<'a>(
    parts: &'a Arc<Parts>,
    layout: &Arc<Layout>,
    request: &mut Request<'a>,
    range: Range<u64>,
) -> Option<Piece> {
    let id = PieceId { segment: layout.segment.id, range };
    let coming = Coming::new(&parts.cache, id, &layout.segment, true);
    bring(parts, layout, request, coming, (None, false)).await.ok()
}

/// The second time nothing is taken from memory: it may be what was wrong.
async fn bring<'a>(
    parts: &'a Arc<Parts>,
    layout: &Arc<Layout>,
    request: &mut Request<'a>,
    mut coming: Coming,
    (odd, is_again): (Option<u32>, bool),
) -> Result<Piece, Failed> {
    let Range { start: mut position, end } = coming.range();
    let mut came = part_of(parts, layout, request, (position..end, is_again)).await;
    loop {
        let part = match came {
            Ok(part) => part,
            Err(failure) => {
                parts.host.on_disk(move || coming.give_up()).await?;
                return Err(failure.into());
            }
        };
        position += part.iter().map(|portion| portion.len() as u64).sum::<u64>();
        let is_last = position >= end;
        // It is looked at and written in one go: every way to the disk's threads takes its time.
        let taken = parts.host.on_disk(move || {
            let taken = coming.take(&part);
            let done = taken.and_then(|()| is_last.then(|| coming.finish(odd)).transpose());
            if done.is_err() {
                coming.give_up();
            }
            (coming, done)
        });
        // The next part comes meanwhile.
        let next = part_of(parts, layout, request, (position..end, is_again));
        let (taken, next) = futures_util::join!(taken, next);
        came = next;
        let (rest, done) = taken?;
        coming = rest;
        if let Some((piece, next)) = done.map_err(Failed::Piece)? {
            layout.learn(next, end);
            return Ok(piece);
        }
    }
}

/// The beginning of `range`, wherever it comes from.
async fn part_of<'a>(
    parts: &'a Arc<Parts>,
    layout: &Arc<Layout>,
    request: &mut Request<'a>,
    (range, is_again): (Range<u64>, bool),
) -> Result<Vec<Bytes>, ReadFailure> {
    match &layout.stored {
        _ if range.is_empty() => Ok(Vec::new()),
        None => request.next(&parts.source, range).await,
        Some(stored) => Ok(vec![of_chunks(parts, layout, stored, (range, is_again)).await?]),
    }
}

/// Asks for an object whose bytes are taken in order.
pub(super) struct Request<'a> {
    name: &'a str,
    /// Where it is asked for more than a piece: up to there.
    end: Option<u64>,
    inflow: Option<Inflow<'a>>,
}

impl<'a> Request<'a> {
    const fn for_piece(name: &'a str) -> Self {
        Self { name, end: None, inflow: None }
    }

    /// For the first piece that is taken, and all that follow it up to `end`.
    pub(super) const fn up_to(name: &'a str, end: u64) -> Self {
        Self { name, end: Some(end), inflow: None }
    }

    /// The beginning of `range`: by what is under way, or by asking.
    async fn next(
        &mut self,
        source: &'a Source,
        range: Range<u64>,
    ) -> Result<Vec<Bytes>, ReadFailure> {
        let most = range.end - range.start;
        if let Some(under_way) = &mut self.inflow
            && let Some(part) = under_way.next(most).await?
        {
            return Ok(part);
        }
        // Its turn is free before another one is waited for.
        self.inflow = None;
        let end = self.end.unwrap_or_else(|| range.end.min(range.start + PART_BYTES));
        let inflow = self.inflow.insert(source.inflow(self.name, range.start..end).await?);
        Ok(inflow.next(most).await?.unwrap_or_default())
    }
}

/// What one group of chunks has of `range`.
async fn of_chunks(
    parts: &Arc<Parts>,
    layout: &Arc<Layout>,
    stored: &Stored,
    (range, is_again): (Range<u64>, bool),
) -> Result<Bytes, ReadFailure> {
    let name = layout.segment.name(ObjectKind::Log);
    let group = |position| (position < range.end).then(|| stored.group(position)).flatten();
    let own = group(range.start);
    let own = own.ok_or_else(|| ReadFailure::damaged_there(&name, "its manifest ends early"))?;
    // The next one comes meanwhile.
    if let Some(next) = group(own.original.end) {
        drop(chunks(parts, layout, stored, (next, is_again)));
    }
    let (from, end) = (own.original.start, range.end.min(own.original.end));
    let whole = chunks(parts, layout, stored, (own, is_again)).await?;
    Ok(whole.slice((range.start - from) as usize..(end - from) as usize))
}

/// A group of chunks as they were: from memory, or on its way.
fn chunks(
    parts: &Arc<Parts>,
    layout: &Layout,
    stored: &Stored,
    (group, is_again): (Group, bool),
) -> Waiting<Bytes> {
    let key = (layout.segment.id, group.number);
    if let Some(whole) = parts.expanded.get(&key).filter(|_| !is_again) {
        return ready(Ok(whole)).boxed().shared();
    }
    let (of, stored, name) =
        (Arc::clone(parts), stored.clone(), layout.segment.name(ObjectKind::Log));
    parts.fetched_chunks.fetch(key, async move {
        let came = of.source.get(&name, group.stored.clone()).await?;
        let restored = of.host.on_disk(move || restore(&stored, &group, came)).await?;
        let whole = restored.map_err(|error| ReadFailure::damaged(&name, error))?;
        of.expanded.put(key, whole.clone(), whole.len());
        Ok(whole)
    })
}

/// The bytes of a group as they were before they were compressed and encrypted.
fn restore(stored: &Stored, group: &Group, came: Bytes) -> Result<Bytes, String> {
    let mut whole = BytesMut::new();
    for chunk in stored.chunks_of(group) {
        if chunk.original == group.original {
            return restore_one(stored, &chunk, came);
        }
        let at = |position: u64| (position - group.stored.start) as usize;
        let bytes = came.slice(at(chunk.stored.start)..at(chunk.stored.end));
        whole.extend_from_slice(&restore_one(stored, &chunk, bytes)?);
    }
    Ok(whole.freeze())
}

fn restore_one(stored: &Stored, chunk: &Chunk, mut bytes: Bytes) -> Result<Bytes, String> {
    if let Some(key) = &stored.key {
        bytes = key.open(bytes).map_err(|error| error.to_string())?;
    }
    let size = chunk.original.end - chunk.original.start;
    if stored.is_compressed {
        let most = u32::try_from(size).unwrap_or(u32::MAX);
        bytes = expand(&bytes, most).map_err(|error| error.to_string())?.into();
    }
    if bytes.len() as u64 == size {
        Ok(bytes)
    } else {
        Err("a chunk has another length".to_owned())
    }
}

/// Some batches of a piece.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Found {
    /// In the piece's file.
    pub(super) position: u64,
    pub(super) bytes: u32,
    pub(super) first_offset: Offset,
    pub(super) next_offset: Offset,
    /// There is nothing behind them in the piece.
    pub(super) is_end: bool,
}

/// Whole batches from the one with `from` on, about `bytes_max` of them. Looks from `position` of the
/// segment on. `None` where all end before it. Waits for the disk.
pub(super) fn find(
    piece: &Piece,
    segment: &Segment,
    position: u64,
    from: Offset,
    (bytes_max, min_one): (u32, MinOneBatch),
) -> io::Result<Option<Found>> {
    let len = piece.range.end - piece.range.start;
    let start = position.saturating_sub(piece.range.start);
    let mut scan = BatchScan::new(Arc::clone(&piece.file), start..len, segment.base);
    let mut found: Option<Found> = None;
    // It was sound when it came: what is wrong now is the disk's.
    while let Some(frame) = scan.advance().map_err(io::Error::other)? {
        if frame.header.last_offset() < from {
            continue;
        }
        let bytes = frame.end() - found.as_ref().map_or(frame.position, |found| found.position);
        let is_more = bytes > u64::from(bytes_max);
        let Some(found) = &mut found else {
            let is_wanted = !is_more || min_one == MinOneBatch::Yes;
            found = Some(Found {
                position: frame.position,
                bytes: if is_wanted { u32::try_from(bytes).unwrap_or(u32::MAX) } else { 0 },
                first_offset: frame.header.base_offset,
                next_offset: if is_wanted { frame.header.next_offset() } else { from },
                is_end: is_wanted && frame.end() == len,
            });
            if is_more {
                break;
            }
            continue;
        };
        if is_more {
            break;
        }
        found.bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        found.next_offset = frame.header.next_offset();
        found.is_end = frame.end() == len;
    }
    Ok(found)
}

/// The key of an encrypted segment.
async fn key_of(
    parts: &Parts,
    segment: &Segment,
    encryption: Encryption,
) -> Result<DataKey, ReadFailure> {
    let Encryption { data_key, aad } = encryption;
    let keys = Arc::clone(parts.source.keys());
    // It takes a millisecond or more.
    let key = parts.host.on_disk(move || keys.unwrap_key(&data_key)).await?;
    let key = key.map_err(|error| {
        let name = segment.name(ObjectKind::Log);
        let error = StoreError { cause: format!("{name}: {}", error.cause), ..error };
        parts.source.tell(&error);
        ReadFailure::Store(error)
    })?;
    let name = segment.name(ObjectKind::Manifest);
    DataKey::new(&key, aad).ok_or_else(|| ReadFailure::damaged_there(&name, "its key is too short"))
}

/// Reads what says where the records of a segment stand.
pub(super) async fn lay_out(
    parts: Arc<Parts>,
    segment: Segment,
) -> Result<Arc<Layout>, ReadFailure> {
    let source = &parts.source;
    let name = segment.name(ObjectKind::Indexes);
    let (stored, spans) = if segment.transformed {
        let manifest = segment.name(ObjectKind::Manifest);
        let manifest = source.get_sound(&manifest, Manifest::decode).await?;
        let key = match manifest.encryption.clone() {
            Some(encryption) => Some(key_of(&parts, &segment, encryption).await?),
            None => None,
        };
        (Some(Stored::new(&manifest, key)), manifest.indexes)
    } else {
        (None, IndexSpans::of(&segment.indexes))
    };
    let ends = [
        Some(spans.offset),
        Some(spans.timestamp),
        Some(spans.producer_snapshot),
        spans.transaction,
    ];
    let end =
        ends.into_iter().flatten().map(|span| u64::from(span.position) + u64::from(span.size));
    let all = source.get_twice(&name, end.max().unwrap_or(0)).await?;
    let (id, damaged) = (segment.id, name);
    let layout = Layout::new(segment, stored, &spans, &all);
    let layout = Arc::new(layout.map_err(|what| ReadFailure::damaged_there(&damaged, what))?);
    parts.layouts.put(id, Arc::clone(&layout), layout.weight());
    Ok(layout)
}
