//! Reads a partition's batches from the object store, for the repair of a damaged local log.
//!
//! They come from a tiered partition's segments or a compacted one's backup. The repair verifies them.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use ottla_broker_cluster::repair::{BackupReader, StoredCopies};
use ottla_object_store::ObjectStore;
use ottla_platform::clock::Clock;
use ottla_platform::host::Host;
use ottla_protocol::model::Offset;
use ottla_protocol::records::BatchIter;
use ottla_replication::partition::{Isolation, Partition, ReadPlan};
use ottla_storage::MinOneBatch;
use ottla_tiering::{RemoteReadError, RemoteReader};

use crate::compacted::PartitionBackup;
use crate::compacted::reader::VersionReader;

const READ_BYTES: u32 = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);

/// The object store as a source for repairs.
#[derive(Debug)]
pub struct StoreReader {
    pub store: Arc<dyn ObjectStore>,
    pub reader: RemoteReader,
    pub host: Host,
    pub clock: Clock,
}

impl StoreReader {
    async fn read_tiered(
        &self,
        partition: &Partition,
        offsets: Range<Offset>,
    ) -> Result<Bytes, String> {
        let plan = ReadPlan {
            from: offsets.start,
            bytes_max: READ_BYTES,
            isolation: Isolation::ReadUncommitted,
            min_one: MinOneBatch::Yes,
        };
        let read = match self
            .reader
            .read(partition, plan, self.clock.now().mono.plus(TIMEOUT))
            .await
        {
            Ok(remote) if remote.is_timed_out => return Err(RemoteReadError::Timeout.to_string()),
            Ok(remote) => remote.read,
            Err(RemoteReadError::OutOfRange { .. } | RemoteReadError::Corrupt { .. }) => {
                return Ok(Bytes::new());
            }
            Err(RemoteReadError::Store(error)) if error.is_not_found() => return Ok(Bytes::new()),
            Err(error) => return Err(error.to_string()),
        };
        let loaded = self
            .host
            .run_blocking(move || read.to_bytes())
            .await
            .map_err(|error| error.to_string())?;
        let (loaded, mut found) = (loaded.map_err(|error| error.to_string())?, BytesMut::new());
        for batch in BatchIter::new(&loaded).map_while(Result::ok) {
            let header = batch.header();
            if header.base_offset >= offsets.start && header.next_offset() <= offsets.end {
                found.extend_from_slice(batch.bytes());
            }
        }
        Ok(found.freeze())
    }

    async fn backup_of(&self, partition: &Partition) -> Result<Option<VersionReader<'_>>, String> {
        let is_compacted = partition.try_inspect(|log, _| log.settings().cleanup.compacts());
        if !is_compacted.map_err(|error| error.to_string())? {
            return Ok(None);
        }
        let (topic, index) = (partition.topic_id(), partition.name().partition);
        let backup = PartitionBackup::new(&*self.store, &self.host, topic, index);
        backup.reader().await.map_err(|error| error.to_string())
    }
}

impl StoredCopies for StoreReader {
    fn read<'a>(
        &'a self,
        partition: &'a Partition,
        offsets: Range<Offset>,
    ) -> BoxFuture<'a, Result<Option<Bytes>, String>> {
        Box::pin(async move {
            if partition
                .remote_state()
                .is_some_and(|remote| (remote.start..remote.uploaded).contains(&offsets.start))
            {
                let batches = self.read_tiered(partition, offsets).await?;
                return Ok((!batches.is_empty()).then_some(batches));
            }
            let Some(mut backup) = self.backup_of(partition).await? else { return Ok(None) };
            backup.read_range(offsets).await.map_err(|error| error.to_string())
        })
    }

    fn open_backup<'a>(
        &'a self,
        partition: &'a Partition,
    ) -> BoxFuture<'a, Result<Option<Box<dyn BackupReader + 'a>>, String>> {
        Box::pin(async move { Ok(self.backup_of(partition).await?.map(|one| Box::new(one) as _)) })
    }
}
