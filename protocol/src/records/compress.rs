//! Compresses the payload of a batch in the same format as Kafka's Java clients.
//!
//! The caller chooses the codec. Invariant: every client can decompress the result, so snappy uses
//! snappy-java's framing and lz4 uses independent blocks of 64 KiB.

use std::io::{self, Write};

use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};

use super::codec::{Codec, Compression};
use super::decompress::framing::XERIAL_MAGIC;

/// The block size of snappy-java.
pub(super) const BLOCK_BYTES: usize = 32 * 1024;
/// The window of zstd's default level. It also bounds the tables of the higher levels.
const SMALL_WINDOW_LOG: u32 = 21;

/// Compresses `payload`.
///
/// # Errors
/// The encoder fails, which does not happen for valid input.
pub fn compress(compression: Compression, payload: &[u8]) -> io::Result<Vec<u8>> {
    let mut out = Vec::with_capacity(payload.len() / 2 + 64);
    compress_into(compression, payload, &mut out)?;
    Ok(out)
}

/// Appends the compressed form of `payload` to `out`.
pub(super) fn compress_into(
    compression: Compression,
    payload: &[u8],
    out: &mut Vec<u8>,
) -> io::Result<()> {
    let mut encoder = Encoder::new(compression, payload.len(), out)?;
    encoder.write(payload)?;
    encoder.finish().map(drop)
}

/// The memory that an encoder with a small window needs for up to `plain_bytes`.
pub(super) fn encoder_bytes(compression: Compression, plain_bytes: usize) -> usize {
    let window = plain_bytes.min(1 << SMALL_WINDOW_LOG).next_power_of_two();
    match compression.codec() {
        Codec::Zstd if compression.level() > 3 => (2 << 20) + 18 * window,
        Codec::Zstd => (2 << 20) + window,
        _ => 512 << 10,
    }
}

/// Compresses a payload that comes in pieces.
pub(super) enum Encoder<W: Write> {
    None(W),
    Gzip(Box<flate2::write::GzEncoder<W>>),
    Snappy { encoder: Box<snap::raw::Encoder>, block: Vec<u8>, out: W },
    Lz4(Box<FrameEncoder<W>>),
    Zstd(zstd::stream::write::Encoder<'static, W>),
}

impl<W: Write> Encoder<W> {
    /// The pieces must add up to `plain_bytes`.
    pub(super) fn new(
        compression: Compression,
        plain_bytes: usize,
        mut out: W,
    ) -> io::Result<Self> {
        Ok(match compression.codec() {
            Codec::None => Self::None(out),
            Codec::Gzip => {
                let level = flate2::Compression::new(compression.level().unsigned_abs());
                Self::Gzip(Box::new(flate2::write::GzEncoder::new(out, level)))
            }
            Codec::Snappy => {
                out.write_all(XERIAL_MAGIC)?;
                // The format version and the lowest compatible version, both 1.
                out.write_all(&[0, 0, 0, 1, 0, 0, 0, 1])?;
                let block = vec![0; snap::raw::max_compress_len(plain_bytes.min(BLOCK_BYTES))];
                Self::Snappy { encoder: Box::new(snap::raw::Encoder::new()), block, out }
            }
            Codec::Lz4 => {
                let info = FrameInfo::new()
                    .block_size(BlockSize::Max64KB)
                    .block_mode(BlockMode::Independent);
                Self::Lz4(Box::new(FrameEncoder::with_frame_info(info, out)))
            }
            Codec::Zstd => {
                let mut encoder = zstd::stream::write::Encoder::new(out, compression.level())?;
                // Lets the encoder shrink its window, and so the reader's memory, to the data.
                encoder.set_pledged_src_size(Some(plain_bytes as u64))?;
                Self::Zstd(encoder)
            }
        })
    }

    /// Keeps the encoder within [`encoder_bytes`]. zstd's highest level would otherwise take 700 MB.
    pub(super) fn with_small_window(mut self) -> io::Result<Self> {
        if let Self::Zstd(encoder) = &mut self {
            encoder.window_log(SMALL_WINDOW_LOG)?;
        }
        Ok(self)
    }

    /// All pieces but the last should be multiples of [`BLOCK_BYTES`], because each ends a snappy block.
    pub(super) fn write(&mut self, plain: &[u8]) -> io::Result<()> {
        match self {
            Self::None(out) => out.write_all(plain),
            Self::Gzip(encoder) => encoder.write_all(plain),
            Self::Snappy { encoder, block, out } => {
                plain.chunks(BLOCK_BYTES).try_for_each(|plain| {
                    let len = encoder.compress(plain, block).map_err(io::Error::other)?;
                    out.write_all(&(len as u32).to_be_bytes())?;
                    out.write_all(&block[..len])
                })
            }
            Self::Lz4(encoder) => encoder.write_all(plain),
            Self::Zstd(encoder) => encoder.write_all(plain),
        }
    }

    pub(super) fn finish(self) -> io::Result<W> {
        match self {
            Self::None(out) | Self::Snappy { out, .. } => Ok(out),
            Self::Gzip(encoder) => encoder.finish(),
            Self::Lz4(mut encoder) => {
                // Without the flush, a frame of one block would get a content size, which Java's frames lack.
                encoder.flush()?;
                encoder.finish().map_err(io::Error::other)
            }
            Self::Zstd(encoder) => encoder.finish(),
        }
    }
}
