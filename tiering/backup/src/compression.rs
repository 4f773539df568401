//! Compresses backup objects with zstd, so that `zstd -d` can read them.
//!
//! Decompression does not trust declared lengths or interpret the text. Invariant: a checksum detects a
//! corrupt object.

use std::io::{self, Read as _, Write as _};

use bytes::Bytes;

/// A million partitions with a thousand groups fit.
pub(crate) const TEXT_BYTES_MAX: u64 = 1 << 30;

/// # Errors
/// The encoder fails, which does not happen when writing to memory.
pub(crate) fn compress(text: &[u8]) -> io::Result<Bytes> {
    let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 0)?;
    encoder.include_checksum(true)?;
    encoder.write_all(text)?;
    Ok(encoder.finish()?.into())
}

/// # Errors
/// The bytes are corrupt, truncated, or not zstd.
pub(crate) fn decompress(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    let mut decoder = zstd::stream::read::Decoder::new(bytes)?.take(TEXT_BYTES_MAX + 1);
    decoder.read_to_end(&mut text)?;
    if text.len() as u64 > TEXT_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "too large for a backup"));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corruption_is_detected() {
        let text = "a line\n".repeat(1_000).into_bytes();
        let compressed = compress(&text).unwrap();
        assert!(compressed.len() < 200);
        assert_eq!(decompress(&compressed).unwrap(), text);
        for at in 0..compressed.len() {
            let mut bytes = compressed.to_vec();
            bytes[at] ^= 0x01;
            // Some header bits are not significant.
            assert!(
                decompress(&bytes).is_ok_and(|read| read == text) || decompress(&bytes).is_err(),
                "{at}"
            );
            assert!(decompress(&compressed[..at]).is_err() || at == 0, "cut at {at}");
        }
    }
}
