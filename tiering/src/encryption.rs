//! Encrypts a segment during its upload, if encryption keys are configured.
//!
//! Holds the upload's data key and splits its log into chunks. `ottla-objects` loads the RSA keys, and
//! `ottla-remote` defines the chunk format.
//! Invariant: a step has one key, so a retry writes the same bytes.

use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use ottla_object_store::{StoreError, UploadSource};
use ottla_platform::host::Host;
use ottla_platform::memory::Pool;
use ottla_tiering_model::encryption::{CryptoError, ENCRYPTION_OVERHEAD};
use ottla_tiering_model::segment_list::IndexSizes;
use ottla_tiering_model::{ChunkIndex, DataKey, Encryption, ManifestError};

use crate::context::TieringContext;
use crate::error::TieringError;

/// The chunk size in the manifest, which is the unit in which the plugin reads.
pub(crate) const CHUNK_BYTES: u32 = 4 << 20;

/// Encrypts one upload.
#[derive(Debug)]
pub(crate) struct SegmentEncryptor {
    key: Arc<DataKey>,
    pub(crate) encryption: Encryption,
}

impl SegmentEncryptor {
    /// Generates a data key; `None` if encryption is off.
    pub(crate) async fn with_new_key(
        context: &TieringContext,
    ) -> Result<Option<Self>, TieringError> {
        let keys = Arc::clone(context.store.keys());
        let Some(new) = context.on_disk(move || keys.new_key()).await?? else { return Ok(None) };
        let key = DataKey::new(&new.key, new.aad.to_vec());
        let encryption = Encryption { data_key: new.wrapped, aad: new.aad.to_vec() };
        Ok(key.map(|key| Self { key: Arc::new(key), encryption }))
    }

    /// The chunk index for an encrypted log of `size` plaintext bytes.
    pub(crate) fn chunk_index(size: u32) -> Result<ChunkIndex, ManifestError> {
        let last = size.checked_sub(1).map_or(0, |before| before % CHUNK_BYTES + 1);
        Ok(ChunkIndex::fixed(
            size,
            CHUNK_BYTES,
            CHUNK_BYTES + ENCRYPTION_OVERHEAD,
            last + ENCRYPTION_OVERHEAD,
        )?)
    }

    /// Encrypts each index separately, and concatenates the results.
    pub(crate) fn encrypt_indexes(
        &self,
        mut plain: &[u8],
        sizes: IndexSizes,
    ) -> Result<(Vec<u8>, IndexSizes), StoreError> {
        let mut all = Vec::with_capacity(plain.len() + 5 * ENCRYPTION_OVERHEAD as usize);
        let mut next = |number, size: u32| {
            let (index, rest) = plain.split_at(plain.len().min(size as usize));
            plain = rest;
            let encrypted = self.key.encrypt_index(number, index).map_err(too_large_error)?;
            all.extend_from_slice(&encrypted);
            Ok::<_, StoreError>(if encrypted.is_empty() { 0 } else { size + ENCRYPTION_OVERHEAD })
        };
        let sizes = IndexSizes {
            offsets: next(0, sizes.offsets)?,
            times: next(1, sizes.times)?,
            producers: next(2, sizes.producers)?,
            epochs: next(3, sizes.epochs)?,
            aborted: next(4, sizes.aborted)?,
        };
        Ok((all, sizes))
    }
}

fn too_large_error(_: CryptoError) -> StoreError {
    StoreError::unreadable_source("a segment", &io::Error::other("it is too long to be encrypted"))
}

/// An upload source that encrypts a log chunk by chunk.
pub(crate) struct EncryptedSource<'a> {
    parts: &'a mut dyn UploadSource,
    encryptor: &'a SegmentEncryptor,
    host: &'a Host,
    number: u32,
    rest: Bytes,
}

impl<'a> EncryptedSource<'a> {
    pub(crate) fn new(
        parts: &'a mut dyn UploadSource,
        encryptor: &'a SegmentEncryptor,
        host: &'a Host,
    ) -> Self {
        Self { parts, encryptor, host, number: 0, rest: Bytes::new() }
    }
}

#[async_trait]
impl UploadSource for EncryptedSource<'_> {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        // The part's reservation covers only the encrypted copy.
        let plain_bytes = self.parts.bytes().min(CHUNK_BYTES.into()) as usize;
        let _plain = self.memory().map(|pool| pool.charge(plain_bytes));
        let mut chunk = BytesMut::new();
        while chunk.len() < CHUNK_BYTES as usize {
            if self.rest.is_empty() {
                let Some(part) = self.parts.next().await? else { break };
                self.rest = part;
                continue;
            }
            let missing = CHUNK_BYTES as usize - chunk.len();
            chunk.extend_from_slice(&self.rest.split_to(missing.min(self.rest.len())));
        }
        if chunk.is_empty() {
            return Ok(None);
        }
        // Encryption takes milliseconds, which must not delay clients.
        let (key, number) = (Arc::clone(&self.encryptor.key), self.number);
        let encrypted = self.host.run_blocking(move || key.encrypt(number, &chunk)).await;
        let encrypted = encrypted.map_err(io::Error::other)?.map_err(io::Error::other)?;
        self.number += 1;
        Ok(Some(encrypted.into()))
    }

    fn bytes(&self) -> u64 {
        let plain = self.parts.bytes();
        plain + plain.div_ceil(CHUNK_BYTES.into()) * u64::from(ENCRYPTION_OVERHEAD)
    }

    fn memory(&self) -> Option<&Pool> {
        self.parts.memory()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    struct MockSource(VecDeque<Bytes>, u64);

    #[async_trait]
    impl UploadSource for MockSource {
        async fn next(&mut self) -> io::Result<Option<Bytes>> {
            Ok(self.0.pop_front())
        }

        fn bytes(&self) -> u64 {
            self.1
        }
    }

    fn encryptor() -> SegmentEncryptor {
        let encryption = Encryption { data_key: String::new(), aad: Vec::new() };
        SegmentEncryptor { key: Arc::new(DataKey::new(&[3; 32], Vec::new()).unwrap()), encryption }
    }

    #[tokio::test]
    async fn chunks_are_where_the_manifest_has_them() {
        let sealing = encryptor();
        for size in [1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 2 * CHUNK_BYTES + 7] {
            let log: Vec<u8> = (0..size).map(|at| (at ^ (at >> 8)) as u8).collect();
            let buffers = log.chunks(700_001).map(Bytes::copy_from_slice).collect();
            let mut buffers = MockSource(buffers, size.into());
            let mut encrypted = EncryptedSource::new(&mut buffers, &sealing, &Host::System);
            let (bytes, mut all) = (encrypted.bytes(), Vec::new());
            while let Some(part) = encrypted.next().await.unwrap() {
                all.extend_from_slice(&part);
            }
            let chunks = SegmentEncryptor::chunk_index(size).unwrap();
            assert_eq!((all.len() as u64, chunks.stored_size()), (bytes, bytes), "{size}");
            let (mut position, mut opened) = (0, Vec::new());
            while let Some(chunk) = chunks.at(position) {
                let stored = &all[chunk.stored.start as usize..chunk.stored.end as usize];
                opened.extend_from_slice(
                    &sealing.key.decrypt(Bytes::copy_from_slice(stored)).unwrap(),
                );
                position = chunk.original.end;
            }
            assert!(opened == log, "{size}");
        }
    }

    #[test]
    fn indexes_are_decrypted_individually() {
        let sizes = IndexSizes { offsets: 3, times: 0, producers: 2, epochs: 4, aborted: 0 };
        let (all, encrypted) = encryptor().encrypt_indexes(b"aaabbcccc", sizes).unwrap();
        assert_eq!((encrypted.times, encrypted.aborted), (0, 0));
        let from = (encrypted.offsets + encrypted.producers) as usize;
        assert_eq!(all.len(), from + encrypted.epochs as usize);
        let epochs = encryptor().key.decrypt_index(Bytes::copy_from_slice(&all[from..]));
        assert_eq!(epochs.as_deref(), Ok(&b"cccc"[..]));
    }
}
