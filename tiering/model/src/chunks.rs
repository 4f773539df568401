//! Aiven's chunk index, which maps positions in a segment to positions in its `.log` object.
//!
//! Also packs the chunk sizes, and compresses and decompresses chunks without interpreting them. Invariant:
//! chunks are contiguous in both the segment and the object.
//!
//! ```text
//!   segment   [0, 4 MiB) [4 MiB, 8 MiB) [8 MiB, 9 MiB)      equal sizes, except the last
//!   object    [0, 1 MiB) [1 MiB, 3 MiB) [3 MiB, 3.2 MiB)    after compression and encryption
//! ```

use std::ops::Range;

use bytes::Buf as _;
use ottla_protocol::records::compress::compress;
use ottla_protocol::records::decompress::{DecompressError, decompress};
use ottla_protocol::records::{Codec, Compression};

/// The size limit of the packed chunk sizes, as in Aiven's plugin.
const PACKED_MAX: usize = 10 << 20;

/// Twice the number of 4 KiB chunks in a 2 GiB segment.
const COUNT_MAX: u32 = 1 << 20;

/// A part of a segment that is compressed or encrypted independently.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Chunk {
    pub number: u32,
    /// Its bytes in the segment.
    pub original: Range<u64>,
    /// Its bytes in the object.
    pub stored: Range<u64>,
}

/// Why a chunk index is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ChunkError {
    #[error("its chunk size is zero")]
    Empty,
    #[error("it has more than {COUNT_MAX} chunks")]
    TooMany,
    #[error("it names {found} chunks, and the segment has {expected}")]
    Count { found: usize, expected: u32 },
    #[error("the packed sizes of its chunks are damaged")]
    Packed,
}

/// All chunks of one object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChunkIndex {
    original_chunk: u32,
    original_size: u32,
    stored: StoredSizes,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum StoredSizes {
    Fixed {
        each: u32,
        last: u32,
    },
    /// The end position of each chunk.
    Ends(Vec<u64>),
}

impl ChunkIndex {
    /// The index of an object that is identical to the segment.
    ///
    /// # Errors
    /// `chunk` is 0, or gives too many chunks for `size`.
    pub fn plain(size: u32, chunk: u32) -> Result<Self, ChunkError> {
        let count = chunk_count(size, chunk)?;
        let last = if count == 0 { 0 } else { size - (count - 1) * chunk };
        Self::fixed(size, chunk, chunk, last)
    }

    /// The index of an object in which all chunks but the last are `each` bytes long.
    ///
    /// # Errors
    /// As [`Self::plain`].
    pub fn fixed(size: u32, chunk: u32, each: u32, last: u32) -> Result<Self, ChunkError> {
        chunk_count(size, chunk)?;
        let stored = StoredSizes::Fixed { each, last };
        Ok(Self { original_chunk: chunk, original_size: size, stored })
    }

    /// The index of an object whose chunks have these sizes.
    ///
    /// # Errors
    /// The number of sizes differs from the segment's chunk count.
    pub fn variable(size: u32, chunk: u32, sizes: &[u32]) -> Result<Self, ChunkError> {
        let expected = chunk_count(size, chunk)?;
        if sizes.len() != expected as usize {
            return Err(ChunkError::Count { found: sizes.len(), expected });
        }
        let ends = sizes.iter().scan(0u64, |end, size| {
            *end += u64::from(*size);
            Some(*end)
        });
        let stored = StoredSizes::Ends(ends.collect());
        Ok(Self { original_chunk: chunk, original_size: size, stored })
    }

    #[must_use]
    pub const fn chunk_size(&self) -> u32 {
        self.original_chunk
    }

    /// The size of the segment.
    #[must_use]
    pub const fn size(&self) -> u32 {
        self.original_size
    }

    /// The size of the object.
    #[must_use]
    pub fn stored_size(&self) -> u64 {
        self.count().checked_sub(1).map_or(0, |last| self.stored(last).end)
    }

    #[must_use]
    pub const fn count(&self) -> u32 {
        self.original_size.div_ceil(self.original_chunk)
    }

    /// The chunk with the byte at `position` of the segment; `None` past its end.
    #[must_use]
    pub fn at(&self, position: u64) -> Option<Chunk> {
        let size = u64::from(self.original_size);
        if position >= size {
            return None;
        }
        let each = u64::from(self.original_chunk);
        let number = u32::try_from(position / each).ok()?;
        let start = u64::from(number) * each;
        let original = start..(start + each).min(size);
        Some(Chunk { number, original, stored: self.stored(number) })
    }

    fn stored(&self, number: u32) -> Range<u64> {
        match &self.stored {
            StoredSizes::Fixed { each, last } => {
                let start = u64::from(number) * u64::from(*each);
                let is_last = number + 1 == self.count();
                start..start + u64::from(if is_last { *last } else { *each })
            }
            StoredSizes::Ends(ends) => {
                let end = |number: usize| ends.get(number).copied().unwrap_or_default();
                let number = number as usize;
                number.checked_sub(1).map_or(0, end)..end(number)
            }
        }
    }

    /// The size of every chunk but the last, and of the last; `None` where they differ.
    #[must_use]
    pub const fn fixed_sizes(&self) -> Option<(u32, u32)> {
        match self.stored {
            StoredSizes::Fixed { each, last } => Some((each, last)),
            StoredSizes::Ends(_) => None,
        }
    }

    /// The size of every chunk in the object.
    pub fn sizes(&self) -> impl Iterator<Item = u32> {
        (0..self.count()).map(|number| {
            let stored = self.stored(number);
            u32::try_from(stored.end - stored.start).unwrap_or(u32::MAX)
        })
    }
}

fn chunk_count(size: u32, chunk: u32) -> Result<u32, ChunkError> {
    if chunk == 0 {
        return Err(ChunkError::Empty);
    }
    let count = size.div_ceil(chunk);
    if count > COUNT_MAX { Err(ChunkError::TooMany) } else { Ok(count) }
}

/// Packs sizes as in Aiven's manifest, before base64: the count, the minimum, the byte width of a delta, each
/// size as a delta from the minimum, and the last size in full, because it is often much smaller. The result
/// is compressed with zstd.
///
/// # Errors
/// The encoder fails, which does not happen on valid input.
pub fn pack_sizes(sizes: &[u32]) -> std::io::Result<Vec<u8>> {
    let mut out = u32::try_from(sizes.len()).unwrap_or(u32::MAX).to_be_bytes().to_vec();
    if let Some((last, others)) = sizes.split_last() {
        if let Some(base) = others.iter().min() {
            let longest = others.iter().max().map_or(0, |max| max - base);
            let width = (4 - longest.leading_zeros() as usize / 8).max(1);
            out.extend_from_slice(&base.to_be_bytes());
            out.push(width as u8);
            for size in others {
                out.extend_from_slice(&(size - base).to_be_bytes()[4 - width..]);
            }
        }
        out.extend_from_slice(&last.to_be_bytes());
    }
    compress(Compression::new(Codec::Zstd, None), &out)
}

/// Unpacks sizes that [`pack_sizes`] or the plugin wrote.
///
/// # Errors
/// The data is corrupt or too large.
pub fn unpack_sizes(packed: &[u8]) -> Result<Vec<u32>, ChunkError> {
    let bytes = decompress(Codec::Zstd, packed, PACKED_MAX).map_err(|_| ChunkError::Packed)?;
    parse_sizes(&bytes).ok_or(ChunkError::Packed)
}

fn parse_sizes(mut bytes: &[u8]) -> Option<Vec<u32>> {
    let count = bytes.try_get_u32().ok()?;
    match count {
        0 => return Some(Vec::new()),
        1 => return Some(vec![bytes.try_get_u32().ok()?]),
        _ => {}
    }
    let base = bytes.try_get_u32().ok()?;
    let width = usize::from(bytes.try_get_u8().ok()?);
    let others = count as usize - 1;
    // Check that the input has this many bytes before allocating.
    let others = bytes.split_off(..others.checked_mul(width)?)?;
    if !(1..=4).contains(&width) {
        return None;
    }
    let mut sizes = Vec::with_capacity(count as usize);
    for size in others.chunks_exact(width) {
        let distance = size.iter().fold(0, |value, byte| value << 8 | u32::from(*byte));
        sizes.push(base.checked_add(distance)?);
    }
    sizes.push(bytes.try_get_u32().ok()?);
    Some(sizes)
}

/// Decompresses a chunk to at most `bytes_max` bytes.
///
/// # Errors
/// The chunk is corrupt or exceeds the limit.
pub fn decompress_chunk(chunk: &[u8], bytes_max: u32) -> Result<Vec<u8>, DecompressError> {
    decompress(Codec::Zstd, chunk, bytes_max as usize)
}

/// Compresses a chunk as the plugin does.
///
/// # Errors
/// The encoder fails, which does not happen on valid input.
pub fn compress_chunk(chunk: &[u8]) -> std::io::Result<Vec<u8>> {
    compress(Compression::new(Codec::Zstd, None), chunk)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn chunks_are_contiguous() {
        let index = ChunkIndex::variable(250, 100, &[30, 20, 10]).unwrap();
        assert_eq!((index.count(), index.stored_size()), (3, 60));
        assert_eq!(index.at(249), Some(Chunk { number: 2, original: 200..250, stored: 50..60 }));
        assert_eq!(index.at(250), None);
        let plain = ChunkIndex::plain(250, 100).unwrap();
        let all: Vec<_> = [0, 100, 200].into_iter().filter_map(|at| plain.at(at)).collect();
        assert!(all.iter().all(|chunk| chunk.original == chunk.stored), "{all:?}");
        assert_eq!(plain.stored_size(), 250);
        assert_eq!(ChunkIndex::plain(0, 100).unwrap().at(0), None);
        assert_eq!(ChunkIndex::plain(5, 0), Err(ChunkError::Empty));
        assert_eq!(ChunkIndex::plain(u32::MAX, 1), Err(ChunkError::TooMany));
        let short = ChunkIndex::variable(250, 100, &[1, 2]);
        assert_eq!(short, Err(ChunkError::Count { found: 2, expected: 3 }));
    }

    #[test]
    fn sizes_take_few_bytes_as_in_the_plugin() {
        let plain =
            |sizes: &[u32]| decompress(Codec::Zstd, &pack_sizes(sizes).unwrap(), 1_000).unwrap();
        assert_eq!(plain(&[]), [0, 0, 0, 0]);
        assert_eq!(plain(&[7]), [0, 0, 0, 1, 0, 0, 0, 7]);
        // The plugin's own example: 1000000, 1000010, 1000020.
        let expected = [0, 0, 0, 3, 0, 0x0f, 0x42, 0x40, 1, 0, 10, 0, 0x0f, 0x42, 0x54];
        assert_eq!(plain(&[1_000_000, 1_000_010, 1_000_020]), expected);
        assert_eq!(plain(&[1, 257, 9])[8..], [2, 0, 0, 1, 0, 0, 0, 0, 9]);
    }

    proptest! {
        #[test]
        fn sizes_are_packed_and_unpacked(sizes in prop::collection::vec(any::<u32>(), 0..50), narrow in 0u32..4) {
            let sizes: Vec<u32> = sizes.iter().map(|size| size >> (narrow * 8)).collect();
            prop_assert_eq!(unpack_sizes(&pack_sizes(&sizes).unwrap()), Ok(sizes));
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
            let _ = (parse_sizes(&bytes), unpack_sizes(&bytes), decompress_chunk(&bytes, 1_000));
        }
    }

    #[test]
    fn decompression_is_limited_to_the_chunk_size() {
        let chunk = vec![7; 100_000];
        let small = compress_chunk(&chunk).unwrap();
        assert!(small.len() < 1_000);
        assert_eq!(decompress_chunk(&small, 100_000), Ok(chunk));
        assert!(decompress_chunk(&small, 99_999).is_err());
    }
}
