//! Parses the framing around compressed blocks: gzip members, snappy chunks and the lz4 frame.
//!
//! The boundaries match those of the JVM's decoders, because Kafka's consumers use them. The codec crates do
//! the actual decompression. Invariant: a declared length is rejected if the input cannot hold it.

use std::io::{self, Read};

use flate2::bufread::GzDecoder;

/// Reads consecutive gzip members. Like `java.util.zip`, ignores any bytes after the last member.
pub(super) struct GzipReader<'a> {
    /// Taken only at the end of a member, to start the next one.
    decoder: Option<Box<GzDecoder<&'a [u8]>>>,
}

const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];

impl<'a> GzipReader<'a> {
    pub(super) fn new(payload: &'a [u8]) -> Self {
        Self { decoder: Some(Box::new(GzDecoder::new(payload))) }
    }
}

impl Read for GzipReader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            let Some(decoder) = &mut self.decoder else { return Ok(0) };
            let read = decoder.read(out)?;
            if read > 0 || out.is_empty() {
                return Ok(read);
            }
            let rest = self.decoder.take().map(|decoder| decoder.into_inner()).unwrap_or_default();
            if rest.starts_with(GZIP_MAGIC) {
                self.decoder = Some(Box::new(GzDecoder::new(rest)));
            }
        }
    }
}

/// Checks that an lz4 frame has its end mark. Our decoder does not require one, but JVM clients do, and would
/// fail to read the stored batch.
pub(super) fn check_lz4_frame(payload: &[u8]) -> io::Result<()> {
    const CONTENT_SIZE: u8 = 0x08;
    const DICTIONARY: u8 = 0x01;
    const BLOCK_CHECKSUM: u8 = 0x10;
    let truncated = || io::Error::from(io::ErrorKind::UnexpectedEof);
    // Magic, flags, block descriptor, optional fields, checksum of the header.
    let flags = *payload.get(4).ok_or_else(truncated)?;
    let optional =
        if flags & CONTENT_SIZE == 0 { 0 } else { 8 } + if flags & DICTIONARY == 0 { 0 } else { 4 };
    let mut blocks = payload.get(7 + optional..).ok_or_else(truncated)?;
    let checksum = if flags & BLOCK_CHECKSUM == 0 { 0 } else { 4 };
    loop {
        let (len, rest) = blocks.split_first_chunk::<4>().ok_or_else(truncated)?;
        // The highest bit says that the block is not compressed.
        let len = (u32::from_le_bytes(*len) & 0x7fff_ffff) as usize;
        if len == 0 {
            return Ok(());
        }
        blocks = rest.get(len.saturating_add(checksum)..).ok_or_else(truncated)?;
    }
}

/// The magic that snappy-java, and so every Kafka client on the JVM, writes before its blocks.
pub(in crate::records) const XERIAL_MAGIC: &[u8; 8] = b"\x82SNAPPY\0";

/// Magic, version, lowest compatible version.
const XERIAL_HEADER: usize = 16;

/// An upper bound on snappy's compression ratio. Its best case is a copy element of three bytes that yields
/// 64.
const SNAPPY_RATIO_MAX: usize = 32;

/// Reads snappy in snappy-java's framing or as one raw block. The magic distinguishes the two.
pub(super) struct SnappyReader<'a> {
    rest: &'a [u8],
    framed: bool,
    /// Whether the whole payload is empty. That is an error, unlike the end of input after a block.
    empty: bool,
    block: Vec<u8>,
    position: usize,
    bytes_max: usize,
}

impl<'a> SnappyReader<'a> {
    pub(super) fn new(payload: &'a [u8], bytes_max: usize) -> Self {
        let framed = payload.len() >= XERIAL_HEADER && payload.starts_with(XERIAL_MAGIC);
        let rest = if framed { &payload[XERIAL_HEADER..] } else { payload };
        let empty = payload.is_empty();
        Self { rest, framed, empty, block: Vec::new(), position: 0, bytes_max }
    }

    /// The decompressed size of the largest block before any error.
    pub(super) fn largest_block(mut self) -> usize {
        std::iter::from_fn(|| self.next_chunk().ok()?).map(|(_, len)| len).max().unwrap_or(0)
    }

    /// The next compressed block, and its decompressed size.
    fn next_chunk(&mut self) -> io::Result<Option<(&'a [u8], usize)>> {
        if self.empty {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        // Streams may be concatenated: a header in the middle starts a new one.
        while self.framed && self.rest.starts_with(XERIAL_MAGIC) {
            self.rest = self.rest.get(XERIAL_HEADER..).ok_or(io::ErrorKind::UnexpectedEof)?;
        }
        if self.rest.is_empty() {
            return Ok(None);
        }
        let chunk = if self.framed {
            let (len, rest) =
                self.rest.split_first_chunk::<4>().ok_or(io::ErrorKind::UnexpectedEof)?;
            let len = usize::try_from(i32::from_be_bytes(*len))
                .map_err(|_| io::Error::other("a block has a negative length"))?;
            let (chunk, rest) = rest.split_at_checked(len).ok_or(io::ErrorKind::UnexpectedEof)?;
            self.rest = rest;
            chunk
        } else {
            std::mem::take(&mut self.rest)
        };
        let len = snap::raw::decompress_len(chunk).map_err(io::Error::other)?;
        if len > self.bytes_max {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        if len > chunk.len().saturating_mul(SNAPPY_RATIO_MAX) {
            return Err(io::Error::other("a block declares an impossible decompressed size"));
        }
        Ok(Some((chunk, len)))
    }

    /// Decompresses the next block. Returns `false` at the end.
    fn next_block(&mut self) -> io::Result<bool> {
        let Some((chunk, len)) = self.next_chunk()? else { return Ok(false) };
        self.block.clear();
        self.block.resize(len, 0);
        self.position = 0;
        snap::raw::Decoder::new().decompress(chunk, &mut self.block).map_err(io::Error::other)?;
        Ok(true)
    }
}

impl Read for SnappyReader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.position == self.block.len() {
            if !self.next_block()? {
                return Ok(0);
            }
        }
        let available = self.block.get(self.position..).unwrap_or_default();
        let len = available.len().min(out.len());
        out[..len].copy_from_slice(&available[..len]);
        self.position += len;
        Ok(len)
    }
}
