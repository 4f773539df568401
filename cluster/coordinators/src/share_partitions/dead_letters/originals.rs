//! Reads the original records that dead letters carry a copy of.
//!
//! Limits how much is read for one batch of dead letters. A deleted, compacted or corrupt record gets no
//! copy, and does not affect the copies of other records.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::model::Offset;
use ottla_protocol::records::{BatchIter, Codec};
use ottla_replication::partition::{Isolation, Partition, PartitionError, ReadPlan};
use ottla_storage::{LogRead, MinOneBatch, ReadError};

use crate::share_partitions::SharePartitionManager;

/// The approximate size limit of the copies in one batch of dead letters.
const BYTES_MAX: usize = 512 * 1024;
/// The timeout of a read from tiered storage.
const REMOTE_READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The contents of a record.
pub(super) struct Original {
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) headers: Vec<(String, Option<Vec<u8>>)>,
    /// The codec of the record's batch.
    pub(super) codec: Option<Codec>,
}

impl Original {
    fn size(&self) -> usize {
        let size = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
        let headers = self.headers.iter().map(|(name, value)| name.len() + size(value.as_deref()));
        size(self.key.as_deref()) + size(self.value.as_deref()) + headers.sum::<usize>()
    }
}

/// Records by offset.
#[derive(Default)]
pub(super) struct Originals {
    pub(super) records: BTreeMap<i64, Original>,
    bytes: usize,
    /// The first offset that did not fit. Its dead letter and later ones go into the next batch.
    pub(super) full_at: Option<i64>,
}

impl Originals {
    /// Reads the records at these ascending offsets, until the size limit is reached.
    ///
    /// # Errors
    /// A disk or the object store is unavailable; a retry may succeed.
    pub(super) async fn read(
        manager: &SharePartitionManager,
        partition: &Arc<Partition>,
        offsets: &[i64],
    ) -> Result<Self, String> {
        let mut originals = Self::default();
        let mut next = partition.watermarks().log_start.get();
        for &offset in offsets {
            if originals.full_at.is_some() {
                break;
            }
            if offset < next {
                continue;
            }
            let Some(read) = read_batch(manager, partition, offset).await? else { continue };
            let bytes = read.to_bytes().map_err(|error| error.to_string())?;
            if let Err(error) = originals.add(&bytes, offsets) {
                tracing::error!(partition = %partition.name(), offset, %error,
                    "a batch is damaged; dead letters of its records have no copy");
            }
            next = read.next_offset.get();
        }
        Ok(originals)
    }

    fn add(&mut self, batches: &[u8], offsets: &[i64]) -> Result<(), Box<dyn Error>> {
        for batch in BatchIter::new(batches) {
            let batch = batch?;
            for record in &batch.records(usize::MAX)? {
                let record = record?;
                let offset = record.offset.get();
                if offsets.binary_search(&offset).is_err() {
                    continue;
                }
                let header = |(name, value): (&[u8], Option<&[u8]>)| {
                    (String::from_utf8_lossy(name).into_owned(), value.map(<[u8]>::to_vec))
                };
                let original = Original {
                    key: record.key.map(<[u8]>::to_vec),
                    value: record.value.map(<[u8]>::to_vec),
                    headers: record.headers().filter_map(Result::ok).map(header).collect(),
                    codec: batch.header().attributes.codec(),
                };
                self.bytes += original.size();
                if self.bytes > BYTES_MAX && !self.records.is_empty() {
                    self.full_at = Some(offset);
                    return Ok(());
                }
                self.records.insert(offset, original);
            }
        }
        Ok(())
    }
}

/// The batch at or after an offset; `None` if the log has none.
async fn read_batch(
    manager: &SharePartitionManager,
    partition: &Arc<Partition>,
    offset: i64,
) -> Result<Option<LogRead>, String> {
    let plan = ReadPlan {
        from: Offset(offset),
        bytes_max: 0,
        isolation: Isolation::ReadUncommitted,
        min_one: MinOneBatch::Yes,
    };
    match partition.read(plan) {
        Ok(read) => Ok(Some(read.read).filter(|read| !read.is_empty())),
        Err(PartitionError::Read(ReadError::Remote { .. })) => {
            let until = manager.clock.now().mono.plus(REMOTE_READ_TIMEOUT);
            match manager.remote.read(partition, plan, until).await {
                Ok(read) if read.read.is_empty() => {
                    Err("the read from tiered storage timed out".to_owned())
                }
                Ok(read) => Ok(Some(read.read)),
                Err(code) => Err(code.to_string()),
            }
        }
        // The disk may come back.
        Err(error) if error.code() == ErrorCode::KafkaStorageError => Err(error.to_string()),
        // The record, or its whole topic, was deleted meanwhile.
        Err(_) => Ok(None),
    }
}
