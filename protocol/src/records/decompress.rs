//! Decompresses the payload of a batch with any codec, as a stream or into memory, up to a size limit.
//!
//! Lengths declared in the data are never trusted. Invariant: the output that is produced and retained stays
//! within the caller's limit, whatever size the input claims.

pub(super) mod framing;
mod lz4_reader;
mod zstd_reader;

use std::io::{self, Read as _};

use lz4_flex::frame::FrameDecoder;

use self::framing::{GzipReader, SnappyReader, check_lz4_frame};
use self::lz4_reader::Lz4Reader;
use self::zstd_reader::ZstdReader;
use super::codec::Codec;

/// Why a payload could not be decompressed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DecompressError {
    #[error("the batch names a compression codec that does not exist")]
    UnknownCodec,
    #[error("the {codec} data is corrupt: {reason}")]
    Corrupt { codec: Codec, reason: String },
    #[error("the batch decompresses to more than {bytes_max} bytes")]
    TooLarge { bytes_max: usize },
}

/// Streams the decompressed bytes of one payload.
#[allow(missing_debug_implementations, reason = "the decoders do not implement Debug")]
pub struct Decompressor<'a> {
    codec: Codec,
    inner: CodecReader<'a>,
    bytes_left: usize,
    bytes_max: usize,
}

enum CodecReader<'a> {
    None(&'a [u8]),
    Gzip(GzipReader<'a>),
    Snappy(SnappyReader<'a>),
    Lz4(Lz4Reader<'a>),
    /// For frames with checksums or linked blocks.
    Lz4Fallback(Box<FrameDecoder<&'a [u8]>>),
    Zstd(ZstdReader<'a>),
}

impl<'a> Decompressor<'a> {
    /// Creates a stream that yields at most `bytes_max` bytes.
    ///
    /// # Errors
    /// The decoder cannot be initialized.
    pub fn new(codec: Codec, payload: &'a [u8], bytes_max: usize) -> Result<Self, DecompressError> {
        let inner = match codec {
            Codec::None => CodecReader::None(payload),
            Codec::Gzip => CodecReader::Gzip(GzipReader::new(payload)),
            Codec::Snappy => CodecReader::Snappy(SnappyReader::new(payload, bytes_max)),
            Codec::Lz4 => {
                check_lz4_frame(payload).map_err(|error| corrupt_data(codec, &error))?;
                match Lz4Reader::new(payload) {
                    Some(reader) => CodecReader::Lz4(reader),
                    None => CodecReader::Lz4Fallback(Box::new(FrameDecoder::new(payload))),
                }
            }
            Codec::Zstd => CodecReader::Zstd(
                ZstdReader::new(payload).map_err(|error| corrupt_data(codec, &error))?,
            ),
        };
        Ok(Self { codec, inner, bytes_left: bytes_max, bytes_max })
    }

    /// Reads once from the decoder into `out`. Returns the number of bytes, or 0 at the end.
    ///
    /// # Errors
    /// The data is corrupt, or the output exceeds the limit.
    pub fn read_chunk(&mut self, out: &mut [u8]) -> Result<usize, DecompressError> {
        let read = loop {
            let read = match &mut self.inner {
                CodecReader::None(rest) => rest.read(out),
                CodecReader::Gzip(decoder) => decoder.read(out),
                CodecReader::Snappy(decoder) => decoder.read(out),
                CodecReader::Lz4(decoder) => decoder.read(out),
                CodecReader::Lz4Fallback(decoder) => decoder.read(out),
                CodecReader::Zstd(decoder) => decoder.read(out),
            };
            match read {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::OutOfMemory => {
                    return Err(DecompressError::TooLarge { bytes_max: self.bytes_max });
                }
                Err(error) => return Err(corrupt_data(self.codec, &error)),
                Ok(read) => break read,
            }
        };
        match self.bytes_left.checked_sub(read) {
            Some(left) => self.bytes_left = left,
            None => return Err(DecompressError::TooLarge { bytes_max: self.bytes_max }),
        }
        Ok(read)
    }
}

/// The most memory that a [`Decompressor`] allocates for `payload`, by the sizes that it declares.
#[must_use]
pub fn decoder_bytes(codec: Codec, payload: &[u8]) -> usize {
    match codec {
        Codec::None => 0,
        Codec::Gzip => 64 << 10,
        Codec::Snappy => SnappyReader::new(payload, usize::MAX).largest_block(),
        // The fallback keeps an input block, two output blocks and a window.
        Codec::Lz4 => 4 << (8 + 2 * payload.get(5).map_or(0, |sizes| sizes >> 4 & 7)),
        Codec::Zstd => zstd_reader::context_bytes(payload),
    }
}

/// Decompresses a payload only to measure it.
///
/// # Errors
/// See [`Decompressor::read_chunk`].
pub fn decompressed_len(
    codec: Codec,
    payload: &[u8],
    bytes_max: usize,
) -> Result<usize, DecompressError> {
    let (mut decompressor, mut buffer) =
        (Decompressor::new(codec, payload, bytes_max)?, [0; 16 * 1024]);
    while decompressor.read_chunk(&mut buffer)? > 0 {}
    Ok(bytes_max - decompressor.bytes_left)
}

fn corrupt_data(codec: Codec, error: &io::Error) -> DecompressError {
    DecompressError::Corrupt { codec, reason: error.to_string() }
}

/// Decompresses a whole payload into at most `bytes_max` bytes of memory.
///
/// # Errors
/// See [`Decompressor::read_chunk`].
pub fn decompress(
    codec: Codec,
    payload: &[u8],
    bytes_max: usize,
) -> Result<Vec<u8>, DecompressError> {
    const STEP: usize = 16 * 1024;
    let mut decompressor = Decompressor::new(codec, payload, bytes_max)?;
    let mut out = Vec::new();
    let mut filled = 0;
    loop {
        // Grow by doubling, so that the vector is at most about twice the actual output.
        let len = (filled * 2).max(filled + STEP).min(bytes_max.saturating_add(1));
        out.reserve_exact(len - filled);
        out.resize(len, 0);
        while filled < out.len() {
            let read = decompressor.read_chunk(out.get_mut(filled..).unwrap_or_default())?;
            if read == 0 {
                out.truncate(filled);
                return Ok(out);
            }
            filled += read;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::codec::Compression;
    use crate::records::compress::compress;

    fn sample() -> Vec<u8> {
        (0..200_000u32).map(|n| (n % 251) as u8 ^ (n / 1_000) as u8).collect()
    }

    #[test]
    fn every_codec_round_trips_at_several_levels() {
        for codec in Codec::ALL {
            for level in [None, Some(1), Some(9)] {
                let compressed =
                    compress(Compression::new(codec, level), &sample()).expect("packed");
                assert_eq!(decompress(codec, &compressed, 1 << 20).as_ref(), Ok(&sample()));
                assert_eq!(
                    decompress(codec, &compressed, 200_000).map(|out| out.len()),
                    Ok(200_000)
                );
            }
        }
    }

    #[test]
    fn a_decompression_bomb_stops_at_the_limit() {
        let zeros = vec![0; 50 << 20];
        for codec in Codec::ALL.into_iter().filter(|codec| *codec != Codec::None) {
            let compressed = compress(codec.into(), &zeros).expect("packed");
            let error = decompress(codec, &compressed, 1 << 20);
            assert_eq!(error, Err(DecompressError::TooLarge { bytes_max: 1 << 20 }), "{codec}");
        }
    }

    #[test]
    fn plain_snappy_is_read_too() {
        let compressed = snap::raw::Encoder::new().compress_vec(&sample()).expect("packed");
        assert_eq!(decompress(Codec::Snappy, &compressed, 1 << 20), Ok(sample()));
        // Nine bytes that declare 256 MiB must not cause an allocation.
        let false_length = [0x80, 0x80, 0x80, 0x80, 0x01, 0, 0, 0, 0];
        assert!(matches!(
            decompress(Codec::Snappy, &false_length, usize::MAX),
            Err(DecompressError::Corrupt { .. })
        ));
    }

    #[test]
    fn bytes_after_gzip_data_are_ignored() {
        let compressed = compress(Codec::Gzip.into(), &sample()).expect("packed");
        let twice = [&compressed[..], &compressed].concat();
        assert_eq!(decompress(Codec::Gzip, &twice, 1 << 20), Ok([sample(), sample()].concat()));
        let garbage = [&compressed[..], b"garbage after the end of the data"].concat();
        assert_eq!(decompress(Codec::Gzip, &garbage, 1 << 20), Ok(sample()));
    }

    #[test]
    fn corrupt_data_is_an_error() {
        for codec in Codec::ALL.into_iter().filter(|codec| *codec != Codec::None) {
            let compressed = compress(codec.into(), &sample()).expect("packed");
            for cut in [1, compressed.len() / 2, compressed.len() - 1] {
                let result = decompress(codec, &compressed[..cut], 1 << 20);
                assert!(result.is_err(), "{codec} cut at {cut}");
            }
            assert!(decompress(codec, b"no such format", 1 << 20).is_err(), "{codec}");
        }
    }

    #[test]
    fn the_decoders_memory_follows_the_largest_declared_window() {
        let small = compress(Codec::Zstd.into(), &sample()).unwrap();
        let mut encoder = zstd::stream::write::Encoder::new(small.clone(), 1).unwrap();
        encoder.window_log(25).unwrap();
        io::Write::write_all(&mut encoder, &sample()).unwrap();
        assert!((200_000..1 << 20).contains(&decoder_bytes(Codec::Zstd, &small)));
        assert_eq!(decoder_bytes(Codec::Zstd, &encoder.finish().unwrap()) >> 20, 32);
        let raw = snap::raw::Encoder::new().compress_vec(&sample()).unwrap();
        let framed = compress(Codec::Snappy.into(), &sample()).unwrap();
        assert_eq!(
            [raw, framed].map(|payload| decoder_bytes(Codec::Snappy, &payload)),
            [200_000, 32 << 10]
        );
    }
}
