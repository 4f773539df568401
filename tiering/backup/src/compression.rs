//! Compresses backup objects with zstd, so that `zstd -d` can read them, and downloads them.
//!
//! Decompression does not trust declared lengths or interpret the text. Invariant: a checksum detects a
//! corrupt object.

use std::io::{self, Read as _, Write as _};

use bytes::Bytes;
use ottla_object_store::{
    ObjectStore, PART_BYTES_MAX, SMALL_BYTES_MAX, StoreError, StoreErrorKind,
};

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

/// Reads a backup, in parts if it is too large for one response. If it is overwritten between two parts,
/// its checksum fails.
///
/// # Errors
/// The store fails, or the object is larger than any backup.
pub(crate) async fn download(store: &dyn ObjectStore, name: &str) -> Result<Bytes, StoreError> {
    let error = match store.get_small(name).await {
        Err(error) if error.kind == StoreErrorKind::Other => error,
        result => return result,
    };
    let is_large = |size: &u64| *size > SMALL_BYTES_MAX && *size <= TEXT_BYTES_MAX;
    let size = store.size(name).await?.filter(is_large).ok_or(error)?;
    let mut object = Vec::with_capacity(size as usize);
    for start in (0..size).step_by(PART_BYTES_MAX as usize) {
        let part = store.get(name, start..size.min(start + PART_BYTES_MAX)).await?;
        object.extend_from_slice(&part);
    }
    Ok(object.into())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_object_store::memory::MemoryStore;
    use ottla_platform::clock::ManualClock;

    use super::*;

    #[tokio::test]
    async fn a_backup_larger_than_one_response_is_read() {
        let store = MemoryStore::new(Arc::new(ManualClock::default()), 1);
        let object = Bytes::from(b"abc".repeat(SMALL_BYTES_MAX as usize / 3 + 100));
        store.put_small("backup", object.clone()).await.unwrap();
        let is_intact = download(&store, "backup").await.unwrap() == object;
        assert!(is_intact);
    }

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
