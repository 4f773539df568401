//! The backup of a compacted partition: its batches, cut into parts, and an index that lists the parts.
//!
//! ```text
//!   ottla/TOPICID/compacted/PARTITION/index-N ──> part-VERSION-ID, part-VERSION-ID ...
//! ```
//!
//! This module has the formats. `upload` writes a new version, `download` restores one, `reader` reads
//! one for a repair, and `refill` downloads one after an unclean election.
//! Invariants: no object is replaced; a version exists once its index does, which only one broker can create.

pub(crate) mod download;
pub(crate) mod reader;
mod refill;
pub(crate) mod upload;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use ottla_object_store::{KeyRing, ObjectStore, StoreError, StoreErrorKind};
use ottla_platform::host::Host;
use ottla_platform::memory::{Pool, Reservation};
use ottla_protocol::model::{PartitionId, Uuid};
use ottla_tiering_model::{DataKey, names};
use serde::{Deserialize, Serialize};

use crate::compression;

const FORMAT: u32 = 1;

/// One version of a partition's backup.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Index {
    v: u32,
    /// The writer's leader epoch and time.
    leader_epoch: i32,
    written: i64,
    /// The log start offset. The parts may begin earlier.
    start: i64,
    end: i64,
    last_batch: Option<LastBatch>,
    max_timestamp: Option<i64>,
    /// The first offset of each transaction that is open at the end, by producer id.
    open: BTreeMap<i64, i64>,
    /// Concatenated, they are whole batches.
    parts: Vec<Part>,
    /// The objects of the last version with records that the partition has lost since. They are not deleted.
    set_aside: Vec<String>,
}

/// Identifies the batch at which the next upload continues.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct LastBatch {
    epoch: i32,
    header_crc: u32,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Part {
    name: String,
    /// The size of its batches.
    bytes: usize,
    /// The CRC-32C of the object.
    crc: u32,
}

/// The first line of an encrypted part. That of a plain one is `null`.
#[derive(Serialize, Deserialize)]
struct PartKey {
    wrapped: String,
    aad: Vec<u8>,
}

impl Index {
    fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes as u64).sum()
    }

    fn decode(object: &[u8]) -> std::io::Result<Self> {
        let index: Self = serde_json::from_slice(&compression::decompress(object)?)?;
        match index.v {
            FORMAT => Ok(index),
            other => Err(std::io::Error::other(format!("it has format version {other}"))),
        }
    }
}

/// It is below the topic's segment lists, so it is purged with them.
pub(crate) fn topic_dir(topic: Uuid) -> String {
    format!("{}compacted/", names::topic_lists_dir(topic))
}

/// The newest index sorts first, so one request finds it even in a bucket that deletes nothing.
fn index_name(version: u64) -> String {
    format!("index-{:020}", u64::MAX - version)
}

/// The version for which an index or a part was written.
fn version_of(name: &str) -> Option<u64> {
    let mut words = name.rsplit('/').next()?.split('-');
    match (words.next()?, words.next()?.parse::<u64>().ok()?) {
        ("index", number) => Some(u64::MAX - number),
        ("part", version) => Some(version),
        _ => None,
    }
}

fn local_error(error: impl Display) -> StoreError {
    StoreError::new(StoreErrorKind::Source, error.to_string(), "see the broker's log")
}

/// The objects of one partition.
pub(crate) struct PartitionBackup<'a> {
    store: &'a dyn ObjectStore,
    host: &'a Host,
    dir: String,
    memory: Pool,
}

impl<'a> PartitionBackup<'a> {
    pub(crate) fn new(
        store: &'a dyn ObjectStore,
        host: &'a Host,
        topic: Uuid,
        partition: PartitionId,
    ) -> Self {
        Self {
            store,
            host,
            dir: format!("{}{partition}/", topic_dir(topic)),
            memory: Pool::unlimited(),
        }
    }

    /// Makes each part wait for memory. The caller must hold none of `pool`, which a repair does.
    pub(crate) fn with_memory(self, pool: &Pool) -> Self {
        Self { memory: pool.clone(), ..self }
    }

    /// Replaces `held` by memory for a part's batches, their encrypted copy and the object. Partitions thus
    /// take turns part by part.
    async fn reserve_part(&self, held: &mut Option<Reservation>, bytes: usize) {
        *held = None;
        *held = Some(self.memory.reserve(3 * bytes.min(upload::PART_BYTES)).await);
    }

    fn path(&self, name: &str) -> String {
        format!("{}{name}", self.dir)
    }

    async fn blocking<T: Send + 'static, E: Display + Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, E> + Send + 'static,
    ) -> Result<T, StoreError> {
        self.host.run_blocking(work).await.map_err(local_error)?.map_err(local_error)
    }

    fn damaged(&self, name: &str, cause: impl Display) -> StoreError {
        let hint = format!(
            "put an intact copy back, or move {} away before the restore to leave that partition empty",
            self.dir
        );
        StoreError::new(
            StoreErrorKind::BadResponse,
            format!("{} cannot be read: {cause}", self.path(name)),
            hint,
        )
    }

    /// 0 if there is no backup.
    async fn newest_version(&self) -> Result<u64, StoreError> {
        let found = self.store.list(&self.path("index-"), None).await?;
        Ok(found.iter().find_map(|object| version_of(&object.name)).unwrap_or(0))
    }

    /// The inner error says that the index is damaged.
    async fn read_index(&self, version: u64) -> Result<Result<Index, StoreError>, StoreError> {
        if version == 0 {
            return Ok(Ok(Index::default()));
        }
        let name = index_name(version);
        let object = self.store.get_small(&self.path(&name)).await?;
        let decoded = self.blocking(move || Index::decode(&object)).await;
        Ok(decoded.map_err(|error| self.damaged(&name, error.cause)))
    }

    /// The inner error says that the part is damaged or missing, or that its key is.
    async fn read_part(&self, part: &Part) -> Result<Result<Bytes, StoreError>, StoreError> {
        let object = match self.store.get_small(&self.path(&part.name)).await {
            Err(error) if error.is_not_found() => {
                return Ok(Err(self.damaged(&part.name, "it is missing")));
            }
            object => object?,
        };
        let (keys, crc) = (Arc::clone(self.store.keys()), part.crc);
        let decoded = self
            .host
            .run_blocking(move || decode_part(object, crc, &keys))
            .await
            .map_err(local_error)?;
        Ok(decoded
            .and_then(|batches| batches.ok_or_else(|| self.damaged(&part.name, "it is damaged"))))
    }

    async fn write_part(&self, name: String, batches: Bytes) -> Result<Part, StoreError> {
        let (keys, bytes, path) = (Arc::clone(self.store.keys()), batches.len(), self.path(&name));
        let (crc, object) = self.blocking(move || encode_part(&batches, &keys)).await?;
        let size = object.len() as u64;
        self.store.put_small(&path, object.into()).await?;
        if self.store.size(&path).await? != Some(size) {
            return Err(local_error(format!("the store does not have all of {path}")));
        }
        Ok(Part { name, bytes, crc })
    }
}

/// Returns the object with its checksum.
fn encode_part(batches: &[u8], keys: &KeyRing) -> Result<(u32, Vec<u8>), StoreError> {
    let (mut header, mut encrypted) = (None, None);
    if let Some(new) = keys.new_key()? {
        let key = DataKey::new(&new.key, new.aad.to_vec())
            .ok_or_else(|| local_error("the new key is invalid"))?;
        encrypted = Some(key.encrypt(0, batches).map_err(local_error)?);
        header = Some(PartKey { wrapped: new.wrapped, aad: new.aad.to_vec() });
    }
    let header = serde_json::to_vec(&header).map_err(local_error)?;
    let object = [&*header, b"\n", encrypted.as_deref().unwrap_or(batches)].concat();
    Ok((crc32c::crc32c(&object), object))
}

/// `None` if the object is damaged.
fn decode_part(mut object: Bytes, crc: u32, keys: &KeyRing) -> Result<Option<Bytes>, StoreError> {
    let line = object.iter().position(|byte| *byte == b'\n');
    let Some(line) = line.filter(|_| crc32c::crc32c(&object) == crc) else { return Ok(None) };
    let Ok(header) = serde_json::from_slice(&object[..line]) else { return Ok(None) };
    object.advance(line + 1);
    let Some(PartKey { wrapped, aad }) = header else { return Ok(Some(object)) };
    Ok(DataKey::new(&keys.unwrap_key(&wrapped)?, aad).and_then(|key| key.decrypt(object).ok()))
}

#[cfg(test)]
mod tests;
