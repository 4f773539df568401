//! Downloads blocks and layouts of remote segments, retries corrupt downloads, and finds batches in a block.
//!
//! `super::block_writer` validates the bytes. Invariant: a block is written as it arrives, so little of it is
//! in memory.

use std::future::ready;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use ottla_object_store::StoreError;
use ottla_platform::memory::Purpose;
use ottla_protocol::model::{Offset, Uuid};
use ottla_storage::segment::scan::BatchScan;
use ottla_storage::{LogSlice, MinOneBatch};
use ottla_tiering_model::checksums::HeaderChecksums;
use ottla_tiering_model::chunks::decompress_chunk;
use ottla_tiering_model::manifest::IndexSpans;
use ottla_tiering_model::{Chunk, DataKey, Encryption, Manifest, ObjectKind, Segment};

use super::block_cache::{Block, BlockId};
use super::block_writer::{BlockError, BlockWriter};
use super::downloader::{Download, Downloader};
use super::layout::{ChunkEncoding, ChunkGroup, SegmentLayout};
use super::lru::LruCache;
use super::read_ahead::LARGE_BLOCK_BYTES;
use super::single_flight::SharedFetch;
use super::{ReaderInner, RemoteReadError};

/// The maximum size of one request. It usually covers a whole block, which extends to the end of a batch.
const REQUEST_BYTES: u64 = LARGE_BLOCK_BYTES + (4 << 20);

/// A cache of decrypted and decompressed chunk groups. The end of one is the start of the next block.
pub(super) type ChunkCache = LruCache<(Uuid, u32), Bytes>;

/// Why a block download failed.
enum DownloadError {
    Transfer(RemoteReadError),
    Block(BlockError),
}

impl<E: Into<RemoteReadError>> From<E> for DownloadError {
    fn from(error: E) -> Self {
        Self::Transfer(error.into())
    }
}

/// Downloads a block into the cache, or into memory if the disk cannot store it.
pub(super) async fn fetch(
    inner: Arc<ReaderInner>,
    layout: Arc<SegmentLayout>,
    range: Range<u64>,
) -> Result<Block, RemoteReadError> {
    let id = BlockId { segment: layout.segment.id, range };
    // The block may have arrived since the caller checked. A cached one may be shorter, from a time with more
    // readers.
    let cached = inner.cache.range(id.segment, id.range.start);
    if cached.is_some_and(|cached| cached.end >= id.range.end) {
        let (cache, segment, position) = (Arc::clone(&inner.cache), id.segment, id.range.start);
        if let Some(block) = inner.host.run_blocking(move || cache.open(segment, position)).await? {
            return Ok(block);
        }
    }
    let name = layout.segment.name(ObjectKind::Log);
    let started = inner.downloader.now();
    let mut retries = inner.downloader.retries();
    let (mut suspect, mut corruption, mut skips_cache) = (None, None::<String>, false);
    loop {
        let writer = BlockWriter::new(&inner.cache, id.clone(), &layout, !skips_cache);
        let is_retry = suspect.is_some() || corruption.is_some();
        let retry = (suspect, is_retry);
        let result =
            download_block(&inner, &layout, &mut RangeRequest::for_block(&name), writer, retry)
                .await;
        let failure = match result {
            Ok(block) => {
                inner.read_ahead.record_latency(inner.downloader.now().since(started));
                return Ok(block);
            }
            Err(DownloadError::Transfer(failure)) => failure,
            Err(DownloadError::Block(BlockError::Disk(error))) => {
                skips_cache = true;
                RemoteReadError::disk(error)
            }
            Err(DownloadError::Block(BlockError::Suspicious(sum))) => {
                suspect = Some(sum);
                RemoteReadError::corrupt(&name, "offsets are missing")
            }
            Err(DownloadError::Block(BlockError::Corrupt(reason))) => {
                if corruption.as_ref() == Some(&reason) {
                    return Err(RemoteReadError::corrupt_in_store(&name, reason));
                }
                RemoteReadError::corrupt(&name, corruption.insert(reason))
            }
        };
        retries.back_off(failure).await?;
    }
}

/// Makes one attempt to read a block from a request that has reached the block's first byte.
pub(super) async fn fetch_from_stream<'a>(
    inner: &'a Arc<ReaderInner>,
    layout: &Arc<SegmentLayout>,
    request: &mut RangeRequest<'a>,
    range: Range<u64>,
) -> Option<Block> {
    let id = BlockId { segment: layout.segment.id, range };
    let writer = BlockWriter::new(&inner.cache, id, layout, true);
    download_block(inner, layout, request, writer, (None, false)).await.ok()
}

/// Makes one download attempt. A retry bypasses the chunk cache, which may hold the corrupt data.
async fn download_block<'a>(
    inner: &'a Arc<ReaderInner>,
    layout: &Arc<SegmentLayout>,
    request: &mut RangeRequest<'a>,
    mut writer: BlockWriter,
    (suspect, is_retry): (Option<u32>, bool),
) -> Result<Block, DownloadError> {
    let Range { start: mut position, end } = writer.range();
    let mut received = next_part(inner, layout, request, (position..end, is_retry)).await;
    loop {
        let part = match received {
            Ok(part) => part,
            Err(error) => {
                inner.host.run_blocking(move || writer.abort()).await?;
                return Err(error.into());
            }
        };
        position += part.iter().map(|buffer| buffer.len() as u64).sum::<u64>();
        let is_last = position >= end;
        let memory = inner.memory.pool(Purpose::RemoteCache).clone();
        // Validate and write in one call, because each switch to a disk thread is slow.
        let written = inner.host.run_blocking(move || {
            let written = writer.append(&part);
            let done =
                written.and_then(|()| is_last.then(|| writer.finish(suspect, &memory)).transpose());
            if done.is_err() {
                writer.abort();
            }
            (writer, done)
        });
        // Download the next part concurrently.
        let next = next_part(inner, layout, request, (position..end, is_retry));
        let (written, next) = futures_util::join!(written, next);
        received = next;
        let (rest, done) = written?;
        writer = rest;
        if let Some((block, next)) = done.map_err(DownloadError::Block)? {
            layout.record_position(next, end);
            return Ok(block);
        }
    }
}

/// Reads the first part of `range`, from the request or from decoded chunks.
async fn next_part<'a>(
    inner: &'a Arc<ReaderInner>,
    layout: &Arc<SegmentLayout>,
    request: &mut RangeRequest<'a>,
    (range, is_retry): (Range<u64>, bool),
) -> Result<Vec<Bytes>, RemoteReadError> {
    match &layout.encoding {
        _ if range.is_empty() => Ok(Vec::new()),
        None => request.next(&inner.downloader, range).await,
        Some(encoding) => Ok(vec![read_chunked(inner, layout, encoding, (range, is_retry)).await?]),
    }
}

/// Reads an object sequentially with range requests.
pub(super) struct RangeRequest<'a> {
    name: &'a str,
    /// The end of the range, if the request covers more than one block.
    end: Option<u64>,
    download: Option<Download<'a>>,
}

impl<'a> RangeRequest<'a> {
    const fn for_block(name: &'a str) -> Self {
        Self { name, end: None, download: None }
    }

    /// A request for the first block that is read and all following ones up to `end`.
    pub(super) const fn up_to(name: &'a str, end: u64) -> Self {
        Self { name, end: Some(end), download: None }
    }

    /// Reads the first part of `range` from the open download, or starts a new one.
    async fn next(
        &mut self,
        downloader: &'a Downloader,
        range: Range<u64>,
    ) -> Result<Vec<Bytes>, RemoteReadError> {
        let limit = range.end - range.start;
        if let Some(active) = &mut self.download
            && let Some(part) = active.next(limit).await?
        {
            return Ok(part);
        }
        // Release the permit before waiting for another.
        self.download = None;
        let end = self.end.unwrap_or_else(|| range.end.min(range.start + REQUEST_BYTES));
        let download =
            self.download.insert(downloader.start_download(self.name, range.start..end).await?);
        Ok(download.next(limit).await?.unwrap_or_default())
    }
}

/// Reads the part of `range` that lies in its first chunk group.
async fn read_chunked(
    inner: &Arc<ReaderInner>,
    layout: &Arc<SegmentLayout>,
    encoding: &ChunkEncoding,
    (range, is_retry): (Range<u64>, bool),
) -> Result<Bytes, RemoteReadError> {
    let name = layout.segment.name(ObjectKind::Log);
    let group = |position| (position < range.end).then(|| encoding.group(position)).flatten();
    let first = group(range.start);
    let first =
        first.ok_or_else(|| RemoteReadError::corrupt_in_store(&name, "its manifest ends early"))?;
    // Prefetch the next group, if the cache can keep both.
    if let Some(next) = group(first.original.end)
        && next.original.end - first.original.start <= inner.decoded_chunks.capacity() as u64
    {
        drop(fetch_chunks(inner, layout, encoding, (next, is_retry)));
    }
    let (from, end) = (first.original.start, range.end.min(first.original.end));
    let whole = fetch_chunks(inner, layout, encoding, (first, is_retry)).await?;
    Ok(whole.slice((range.start - from) as usize..(end - from) as usize))
}

/// Returns a decoded chunk group from the cache, or fetches it.
fn fetch_chunks(
    inner: &Arc<ReaderInner>,
    layout: &SegmentLayout,
    encoding: &ChunkEncoding,
    (group, is_retry): (ChunkGroup, bool),
) -> SharedFetch<Bytes> {
    let key = (layout.segment.id, group.number);
    if let Some(whole) = inner.decoded_chunks.get(&key).filter(|_| !is_retry) {
        return ready(Ok(whole)).boxed().shared();
    }
    let (shared, encoding, name) =
        (Arc::clone(inner), encoding.clone(), layout.segment.name(ObjectKind::Log));
    inner.chunk_fetches.fetch(key, async move {
        let ChunkGroup { stored, original, .. } = &group;
        let bytes = (stored.end - stored.start) + (original.end - original.start);
        let _memory = shared.downloader.reserve(bytes).await;
        let received = shared.downloader.get(&name, group.stored.clone()).await?;
        let decoded =
            shared.host.run_blocking(move || decode_group(&encoding, &group, received)).await?;
        let whole = decoded.map_err(|error| RemoteReadError::corrupt(&name, error))?;
        shared.decoded_chunks.put(key, whole.clone(), whole.len());
        Ok(whole)
    })
}

/// Decrypts and decompresses a chunk group.
fn decode_group(
    encoding: &ChunkEncoding,
    group: &ChunkGroup,
    received: Bytes,
) -> Result<Bytes, String> {
    let mut whole = BytesMut::new();
    for chunk in encoding.chunks_of(group) {
        if chunk.original == group.original {
            return decode_chunk(encoding, &chunk, received);
        }
        let at = |position: u64| (position - group.stored.start) as usize;
        let bytes = received.slice(at(chunk.stored.start)..at(chunk.stored.end));
        whole.extend_from_slice(&decode_chunk(encoding, &chunk, bytes)?);
    }
    Ok(whole.freeze())
}

fn decode_chunk(
    encoding: &ChunkEncoding,
    chunk: &Chunk,
    mut bytes: Bytes,
) -> Result<Bytes, String> {
    if let Some(key) = &encoding.key {
        bytes = key.decrypt(bytes).map_err(|error| error.to_string())?;
    }
    let size = chunk.original.end - chunk.original.start;
    if encoding.is_compressed {
        let limit = u32::try_from(size).unwrap_or(u32::MAX);
        bytes = decompress_chunk(&bytes, limit).map_err(|error| error.to_string())?.into();
    }
    if bytes.len() as u64 == size {
        Ok(bytes)
    } else {
        Err("a chunk has the wrong length".to_owned())
    }
}

/// Consecutive batches in a block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct BatchRange {
    /// The position in the block's file.
    pub(super) position: u64,
    pub(super) bytes: u32,
    pub(super) first_offset: Offset,
    pub(super) next_offset: Offset,
    /// Whether the batches reach the end of the block.
    pub(super) is_end: bool,
}

/// The limits of a read within one segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wanted {
    pub(super) bytes_max: u32,
    pub(super) min_one: MinOneBatch,
    /// No batch may reach this offset.
    pub(super) bound: Offset,
}

/// How much of a block is in memory while it is verified.
const VERIFY_BYTES: usize = 128 << 10;

/// Verifies the batches that [`find_batches`] finds. As in a local read, they stay in their file, so a
/// response takes no memory while it waits for its client.
pub(super) fn read_batches(
    block: &Block,
    segment: &Segment,
    position: u64,
    from: Offset,
    wanted: Wanted,
) -> io::Result<Option<(LogSlice, BatchRange)>> {
    let Some(found) = find_batches(block, segment, position, from, wanted)? else {
        return Ok(None);
    };
    let BatchRange { position, bytes: len, .. } = found;
    for done in (0..len as usize).step_by(VERIFY_BYTES) {
        block.file.read_bytes_at(position + done as u64, VERIFY_BYTES.min(len as usize - done))?;
    }
    Ok(Some((LogSlice::File { file: Arc::clone(&block.file), position, len }, found)))
}

/// Finds about `bytes_max` of whole batches, starting with the one that contains `from`. Scans from
/// `position` of the segment. `None` if all batches end before `from`. Blocks on disk I/O.
fn find_batches(
    block: &Block,
    segment: &Segment,
    position: u64,
    from: Offset,
    Wanted { bytes_max, min_one, bound }: Wanted,
) -> io::Result<Option<BatchRange>> {
    let len = block.range.end - block.range.start;
    let start = position.saturating_sub(block.range.start);
    let mut scan = BatchScan::new(Arc::clone(&block.file), start..len, segment.base);
    let mut found: Option<BatchRange> = None;
    // The block was valid when it arrived, so an error now is a disk error.
    while let Some(frame) = scan.advance().map_err(io::Error::other)? {
        if frame.header.last_offset() < from {
            continue;
        }
        let bytes = frame.end() - found.as_ref().map_or(frame.position, |found| found.position);
        let is_below_bound = frame.header.last_offset() < bound;
        let is_more = bytes > u64::from(bytes_max) || !is_below_bound;
        let Some(found) = &mut found else {
            let is_wanted = !is_more || (min_one == MinOneBatch::Yes && is_below_bound);
            found = Some(BatchRange {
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
async fn unwrap_data_key(
    inner: &ReaderInner,
    segment: &Segment,
    encryption: Encryption,
) -> Result<DataKey, RemoteReadError> {
    let Encryption { data_key, aad } = encryption;
    let keys = Arc::clone(inner.downloader.keys());
    // RSA decryption takes a millisecond or more.
    let key = inner.host.run_blocking(move || keys.unwrap_key(&data_key)).await?;
    let key = key.map_err(|error| {
        let name = segment.name(ObjectKind::Log);
        let error = StoreError { cause: format!("{name}: {}", error.cause), ..error };
        inner.downloader.warn(&error);
        RemoteReadError::Store(error)
    })?;
    let name = segment.name(ObjectKind::Manifest);
    DataKey::new(&key, aad)
        .ok_or_else(|| RemoteReadError::corrupt_in_store(&name, "its key is too short"))
}

/// Downloads a segment's indexes, and builds and caches its layout.
pub(super) async fn load_layout(
    inner: Arc<ReaderInner>,
    segment: Segment,
) -> Result<Arc<SegmentLayout>, RemoteReadError> {
    let downloader = &inner.downloader;
    let name = segment.name(ObjectKind::Indexes);
    let (encoding, spans) = if segment.transformed {
        let manifest = segment.name(ObjectKind::Manifest);
        let manifest = downloader.get_decoded(&manifest, Manifest::decode).await?;
        // A manifest has no checksum, and a damaged one could hide the transaction index.
        if segment.indexes.total() > 0 && manifest.indexes.sizes() != Some(segment.indexes) {
            let name = segment.name(ObjectKind::Manifest);
            return Err(RemoteReadError::corrupt(&name, "it contradicts the segment list"));
        }
        let key = match manifest.encryption.clone() {
            Some(encryption) => Some(unwrap_data_key(&inner, &segment, encryption).await?),
            None => None,
        };
        (Some(ChunkEncoding::new(&manifest, key)), manifest.indexes)
    } else {
        (None, IndexSpans::from_sizes(&segment.indexes))
    };
    let ends = [
        Some(spans.offset),
        Some(spans.timestamp),
        Some(spans.producer_snapshot),
        spans.transaction,
    ];
    let end =
        ends.into_iter().flatten().map(|span| u64::from(span.position) + u64::from(span.size));
    let end = end.max().unwrap_or(0);
    // Indexes without checksums are downloaded twice.
    let _memory = downloader.reserve(2 * end).await;
    let (all, checksums) = if segment.transformed {
        (downloader.get_twice(&name, end).await?, HeaderChecksums::default())
    } else {
        downloader.get_indexes(&name, &segment.indexes).await?
    };
    let (id, damaged) = (segment.id, name);
    let layout = SegmentLayout::new(segment, encoding, &spans, &all, checksums);
    let layout =
        Arc::new(layout.map_err(|reason| RemoteReadError::corrupt_in_store(&damaged, reason))?);
    inner.layouts.put(id, Arc::clone(&layout), layout.weight());
    Ok(layout)
}
