//! A fast lz4 reader that decompresses block by block into one reused buffer.
//!
//! It handles frames of independent blocks without checksums, which the Java client and librdkafka write.
//! Other frames go to the frame decoder of `lz4_flex`. That decoder allocates and zeroes two full blocks for
//! every batch, which costs more than decompressing the few KB of a typical batch.
//! Invariant: a block never yields more than the frame's maximum block size.

use std::io::{self, Read};

use lz4_flex::block::decompress_into;

/// The supported frame headers, each with its maximum block size. A header consists of the magic, the flags
/// (version 1, independent blocks), the block size, and a checksum over the last two. These are all the
/// headers without data checksums, content size or dictionary.
const FRAME_HEADERS: [([u8; 7], usize); 4] = [
    ([0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82], 64 << 10),
    ([0x04, 0x22, 0x4d, 0x18, 0x60, 0x50, 0xfb], 256 << 10),
    ([0x04, 0x22, 0x4d, 0x18, 0x60, 0x60, 0x51], 1 << 20),
    ([0x04, 0x22, 0x4d, 0x18, 0x60, 0x70, 0x73], 4 << 20),
];

/// The maximum number of output bytes per byte of lz4 input.
const RATIO_MAX: usize = 255;

/// The bit in a block's length that marks the block as uncompressed.
const UNCOMPRESSED: u32 = 0x8000_0000;

pub(super) struct Lz4Reader<'a> {
    /// The input from the next block on. Empty after the end mark.
    rest: &'a [u8],
    block_max: usize,
    buffer: Vec<u8>,
    /// The unread part of the current block in `buffer`.
    unread: std::ops::Range<usize>,
}

impl<'a> Lz4Reader<'a> {
    /// Returns `None` if the frame header is not supported.
    pub(super) fn new(payload: &'a [u8]) -> Option<Self> {
        let (head, rest) = payload.split_first_chunk::<7>()?;
        let (_, block_max) = FRAME_HEADERS.iter().find(|(known, _)| known == head)?;
        Some(Self { rest, block_max: *block_max, buffer: Vec::new(), unread: 0..0 })
    }

    /// Decompresses the next block. Returns `false` at the end.
    fn next_block(&mut self) -> io::Result<bool> {
        let truncated = || io::Error::from(io::ErrorKind::UnexpectedEof);
        if self.rest.is_empty() {
            return Ok(false);
        }
        let (len, rest) = self.rest.split_first_chunk::<4>().ok_or_else(truncated)?;
        let word = u32::from_le_bytes(*len);
        let len = (word & !UNCOMPRESSED) as usize;
        if len == 0 {
            self.rest = &[];
            return Ok(false);
        }
        if len > self.block_max {
            return Err(io::Error::other("a block is larger than its frame allows"));
        }
        let (block, rest) = rest.split_at_checked(len).ok_or_else(truncated)?;
        self.rest = rest;
        let capacity = if word & UNCOMPRESSED == 0 { len.saturating_mul(RATIO_MAX) } else { len };
        let capacity = capacity.min(self.block_max);
        if self.buffer.len() < capacity {
            self.buffer.resize(capacity, 0);
        }
        let buffer = self.buffer.get_mut(..capacity).unwrap_or_default();
        let written = if word & UNCOMPRESSED == 0 {
            decompress_into(block, buffer).map_err(io::Error::other)?
        } else {
            buffer.copy_from_slice(block);
            len
        };
        self.unread = 0..written;
        Ok(true)
    }
}

impl Read for Lz4Reader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            if !self.next_block()? {
                return Ok(0);
            }
        }
        let available = self.buffer.get(self.unread.clone()).unwrap_or_default();
        let len = available.len().min(out.len());
        out[..len].copy_from_slice(&available[..len]);
        self.unread.start += len;
        Ok(len)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use lz4_flex::frame::{BlockMode, BlockSize, FrameDecoder, FrameEncoder, FrameInfo};

    use super::*;

    fn frame(size: BlockSize, content: &[u8]) -> Vec<u8> {
        let info = FrameInfo::new().block_size(size).block_mode(BlockMode::Independent);
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(content).unwrap();
        encoder.flush().unwrap();
        encoder.finish().unwrap()
    }

    fn content(len: usize) -> Vec<u8> {
        // Text that repeats itself, and a part that does not compress.
        let mut state = 1u32;
        let mut noise = || {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            (state >> 24) as u8
        };
        (0..len).map(|at| if at % 200_000 < 70_000 { noise() } else { (at % 97) as u8 }).collect()
    }

    #[test]
    fn output_matches_the_lz4_flex_decoder() {
        let sizes = [BlockSize::Max64KB, BlockSize::Max256KB, BlockSize::Max1MB, BlockSize::Max4MB];
        for (size, (head, _)) in sizes.into_iter().zip(FRAME_HEADERS) {
            for len in [0, 1, 100, 65_536, 65_537, 700_000] {
                let content = content(len);
                let compressed = frame(size, &content);
                assert_eq!(compressed[..7], head, "the frame header matches");
                let mut read = Vec::new();
                Lz4Reader::new(&compressed).unwrap().read_to_end(&mut read).unwrap();
                assert!(read == content, "{len} bytes in blocks of {size:?}");
            }
        }
    }

    /// Whichever byte is corrupted, both decoders return the same content or an error.
    #[test]
    fn corruption_is_handled_as_by_the_lz4_flex_decoder() {
        let compressed = frame(BlockSize::Max64KB, &content(3_000));
        for at in 7..compressed.len() {
            let mut corrupt = compressed.clone();
            corrupt[at] ^= 0x55;
            let (mut ours, mut theirs) = (Vec::new(), Vec::new());
            let here = Lz4Reader::new(&corrupt).unwrap().read_to_end(&mut ours).is_ok();
            let there = FrameDecoder::new(&corrupt[..]).read_to_end(&mut theirs).is_ok();
            assert_eq!(here, there, "byte {at}");
            assert!(!here || ours == theirs, "byte {at}");
        }
    }

    #[test]
    fn other_frames_are_left_to_the_lz4_flex_decoder() {
        let info = FrameInfo::new().block_size(BlockSize::Max64KB).content_checksum(true);
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(b"abc").unwrap();
        assert!(Lz4Reader::new(&encoder.finish().unwrap()).is_none());
        assert!(Lz4Reader::new(b"").is_none());
    }
}
