//! Encrypting a copy on its way to the store, where the settings have keys for that.
//!
//! Owns: the key of one copy, and cutting its log into chunks. Never: where RSA keys come from
//! (`ottla-objects`), or the bytes of a chunk (`ottla-remote`).
//! Invariant: a step has one key, so that what is tried again is written with the same bytes.

use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use ottla_objects::{Parts, StoreError};
use ottla_platform::host::Host;
use ottla_remote::list::IndexSizes;
use ottla_remote::sealed::{GROWS_BY, Sealed};
use ottla_remote::{ChunkIndex, DataKey, Encryption, ManifestError};

use crate::failure::Failure;
use crate::tools::Tools;

/// What readers get at once, as the manifest tells the plugin.
pub(crate) const CHUNK: u32 = 4 << 20;

/// What one copy is encrypted with.
#[derive(Debug)]
pub(crate) struct Sealing {
    key: Arc<DataKey>,
    pub(crate) encryption: Encryption,
}

impl Sealing {
    /// With a new key; `None` where nothing is encrypted.
    pub(crate) async fn begin(tools: &Tools) -> Result<Option<Self>, Failure> {
        let keys = Arc::clone(tools.store.keys());
        let Some(new) = tools.on_disk(move || keys.new_key()).await?? else { return Ok(None) };
        let key = DataKey::new(&new.key, new.aad.to_vec());
        let encryption = Encryption { data_key: new.wrapped, aad: new.aad.to_vec() };
        Ok(key.map(|key| Self { key: Arc::new(key), encryption }))
    }

    /// Where the chunks of a log of `size` bytes stand.
    pub(crate) fn chunks(size: u32) -> Result<ChunkIndex, ManifestError> {
        let last = size.checked_sub(1).map_or(0, |before| before % CHUNK + 1);
        Ok(ChunkIndex::fixed(size, CHUNK, CHUNK + GROWS_BY, last + GROWS_BY)?)
    }

    /// Each index by itself, one behind the other.
    pub(crate) fn indexes(
        &self,
        mut plain: &[u8],
        sizes: IndexSizes,
    ) -> Result<(Vec<u8>, IndexSizes), StoreError> {
        let mut all = Vec::with_capacity(plain.len() + 5 * GROWS_BY as usize);
        let mut next = |number, size: u32| {
            let (index, rest) = plain.split_at(plain.len().min(size as usize));
            plain = rest;
            let sealed = self.key.seal_index(number, index).map_err(failed)?;
            all.extend_from_slice(&sealed);
            Ok::<_, StoreError>(if sealed.is_empty() { 0 } else { size + GROWS_BY })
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

fn failed(_: Sealed) -> StoreError {
    StoreError::source("a segment", &io::Error::other("it is too long to be encrypted"))
}

/// The parts of a log, as chunks that are encrypted one by one.
pub(crate) struct SealedParts<'a> {
    parts: &'a mut dyn Parts,
    sealing: &'a Sealing,
    host: &'a Host,
    number: u32,
    rest: Bytes,
}

impl<'a> SealedParts<'a> {
    pub(crate) fn new(parts: &'a mut dyn Parts, sealing: &'a Sealing, host: &'a Host) -> Self {
        Self { parts, sealing, host, number: 0, rest: Bytes::new() }
    }
}

#[async_trait]
impl Parts for SealedParts<'_> {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let mut chunk = BytesMut::new();
        while chunk.len() < CHUNK as usize {
            if self.rest.is_empty() {
                let Some(part) = self.parts.next().await? else { break };
                self.rest = part;
                continue;
            }
            let missing = CHUNK as usize - chunk.len();
            chunk.extend_from_slice(&self.rest.split_to(missing.min(self.rest.len())));
        }
        if chunk.is_empty() {
            return Ok(None);
        }
        // It takes milliseconds, for which no client is to wait.
        let (key, number) = (Arc::clone(&self.sealing.key), self.number);
        let sealed = self.host.on_disk(move || key.seal(number, &chunk)).await;
        let sealed = sealed.map_err(io::Error::other)?.map_err(io::Error::other)?;
        self.number += 1;
        Ok(Some(sealed.into()))
    }

    fn bytes(&self) -> u64 {
        let plain = self.parts.bytes();
        plain + plain.div_ceil(CHUNK.into()) * u64::from(GROWS_BY)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    struct Pieces(VecDeque<Bytes>, u64);

    #[async_trait]
    impl Parts for Pieces {
        async fn next(&mut self) -> io::Result<Option<Bytes>> {
            Ok(self.0.pop_front())
        }

        fn bytes(&self) -> u64 {
            self.1
        }
    }

    fn sealing() -> Sealing {
        let encryption = Encryption { data_key: String::new(), aad: Vec::new() };
        Sealing { key: Arc::new(DataKey::new(&[3; 32], Vec::new()).unwrap()), encryption }
    }

    #[tokio::test]
    async fn chunks_are_where_the_manifest_has_them() {
        let sealing = sealing();
        for size in [1, CHUNK - 1, CHUNK, CHUNK + 1, 2 * CHUNK + 7] {
            let log: Vec<u8> = (0..size).map(|at| (at ^ (at >> 8)) as u8).collect();
            let pieces = log.chunks(700_001).map(Bytes::copy_from_slice).collect();
            let mut pieces = Pieces(pieces, size.into());
            let mut sealed = SealedParts::new(&mut pieces, &sealing, &Host::System);
            let (bytes, mut all) = (sealed.bytes(), Vec::new());
            while let Some(part) = sealed.next().await.unwrap() {
                all.extend_from_slice(&part);
            }
            let chunks = Sealing::chunks(size).unwrap();
            assert_eq!((all.len() as u64, chunks.stored_size()), (bytes, bytes), "{size}");
            let (mut position, mut opened) = (0, Vec::new());
            while let Some(chunk) = chunks.at(position) {
                let stored = &all[chunk.stored.start as usize..chunk.stored.end as usize];
                opened
                    .extend_from_slice(&sealing.key.open(Bytes::copy_from_slice(stored)).unwrap());
                position = chunk.original.end;
            }
            assert!(opened == log, "{size}");
        }
    }

    #[test]
    fn indexes_are_opened_one_by_one() {
        let sizes = IndexSizes { offsets: 3, times: 0, producers: 2, epochs: 4, aborted: 0 };
        let (all, sealed) = sealing().indexes(b"aaabbcccc", sizes).unwrap();
        assert_eq!((sealed.times, sealed.aborted), (0, 0));
        let from = (sealed.offsets + sealed.producers) as usize;
        assert_eq!(all.len(), from + sealed.epochs as usize);
        let epochs = sealing().key.open_index(Bytes::copy_from_slice(&all[from..]));
        assert_eq!(epochs.as_deref(), Ok(&b"cccc"[..]));
    }
}
