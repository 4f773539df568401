//! Reads one version of a compacted partition's backup in order, for a restore, an unclean election or
//! the repair of a damaged log.
//!
//! It holds one part at a time. Parts have no offsets, so it starts at the first.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use ottla_broker_cluster::repair::BackupReader;
use ottla_object_store::{ObjectStore, StoreError};
use ottla_platform::host::Host;
use ottla_platform::memory::Reservation;
use ottla_protocol::model::{LeaderEpoch, Offset, PartitionId, Uuid};
use ottla_protocol::records::BatchHeader;
use ottla_storage::{BackupEnd, IntactRead};

use super::{Index, PartitionBackup};

/// Large, because each search for a range starts at the first part.
const RANGE_BYTES: usize = 64 << 20;

pub(crate) struct VersionReader<'a> {
    pub(super) backup: PartitionBackup<'a>,
    pub(super) index: Index,
    next_part: usize,
    /// Begins with the first batch that was not returned.
    buffer: BytesMut,
    memory: Option<Reservation>,
    /// The end of the last read.
    at: Offset,
}

/// Where the backup of a compacted partition ends; `None` if it has none.
///
/// # Errors
/// The store fails, or no index is readable.
pub async fn compacted_backup_end(
    store: &dyn ObjectStore,
    host: &Host,
    topic: Uuid,
    partition: PartitionId,
) -> Result<Option<BackupEnd>, StoreError> {
    let reader = PartitionBackup::new(store, host, topic, partition).reader().await?;
    Ok(reader.map(|reader| reader.end()))
}

impl<'a> PartitionBackup<'a> {
    pub(super) fn reader_of(self, index: Index) -> VersionReader<'a> {
        VersionReader {
            backup: self,
            index,
            next_part: 0,
            buffer: BytesMut::new(),
            memory: None,
            at: Offset::ZERO,
        }
    }

    /// `None` if there is no backup.
    pub(crate) async fn reader(self) -> Result<Option<VersionReader<'a>>, StoreError> {
        let (version, index) = self.readable_index(&mut Vec::new()).await?;
        Ok((version > 0).then(|| self.reader_of(index)))
    }
}

impl VersionReader<'_> {
    /// See [`StoredCopies::read`](ottla_broker_cluster::repair::StoredCopies::read).
    pub(crate) async fn read_range(
        &mut self,
        offsets: Range<Offset>,
    ) -> Result<Option<Bytes>, StoreError> {
        let (batches, end) = self.read_batches(offsets.clone(), RANGE_BYTES).await?;
        Ok((!batches.is_empty() || end == offsets.end).then_some(batches))
    }

    /// All batches from the start of `offsets` up to the returned offset. It reads no further part once it
    /// has `enough` bytes.
    pub(super) async fn read_batches(
        &mut self,
        offsets: Range<Offset>,
        enough: usize,
    ) -> Result<(Bytes, Offset), StoreError> {
        if offsets.start < self.at {
            (self.next_part, self.buffer) = (0, BytesMut::new());
        }
        let (end, mut found) = (offsets.end.min(Offset(self.index.end)), BytesMut::new());
        self.at = offsets.start;
        while self.at < end {
            match BatchHeader::parse(&self.buffer) {
                Ok(header) if header.base_offset >= end => self.at = end,
                Ok(header) if header.size() <= self.buffer.len() => {
                    let batch = self.buffer.split_to(header.size());
                    if header.next_offset() > offsets.start {
                        found.extend_from_slice(&batch);
                        self.at = header.next_offset();
                    }
                }
                _ if found.len() >= enough => break,
                _ => match self.index.parts.get(self.next_part) {
                    Some(part) => {
                        // The copy frees the last part's allocation.
                        self.buffer = BytesMut::from(&self.buffer[..]);
                        self.backup.reserve_part(&mut self.memory, part.bytes).await;
                        self.buffer.extend_from_slice(&self.backup.read_part(part).await??);
                        self.next_part += 1;
                    }
                    None if self.buffer.is_empty() => self.at = end,
                    None => return Err(self.backup.damaged("", "its last batch is incomplete")),
                },
            }
        }
        Ok((found.freeze(), self.at.min(offsets.end)))
    }
}

impl BackupReader for VersionReader<'_> {
    fn end(&self) -> BackupEnd {
        let epoch = self.index.last_batch.map(|last| LeaderEpoch(last.epoch));
        BackupEnd { offset: Offset(self.index.end), epoch }
    }

    fn read_intact(&mut self, offsets: Range<Offset>) -> BoxFuture<'_, Result<IntactRead, String>> {
        Box::pin(async move {
            let from = offsets.start;
            let (batches, to) = self.read_batches(offsets, 1).await.map_err(|error| error.cause)?;
            // The records before its first batch are deleted, so they count as a gap.
            Ok(IntactRead { batches, ..IntactRead::empty(from..to) })
        })
    }
}
