//! Acquires records from tiered storage (KIP-405) for share groups, when they are no longer on a local disk.
//!
//! Defines the reads that share partitions need. A higher layer implements them on the object store.

use std::fmt::Debug;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use ottla_platform::clock::Clock;
use ottla_platform::preemption::preemptible;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{MonoTime, Offset, Timestamp};
use ottla_replication::partition::{Partition, PartitionRead, ReadPlan};
use ottla_storage::MinOneBatch;

use super::SharePartitionManager;
use super::group_config::ShareGroupConfig;
use super::handle::{AcquireRequest, AcquireResult, ShareHandle};

/// Read access to a partition's tiered storage.
pub trait RemoteRecords: Debug + Send + Sync {
    /// Reads offsets that the local log reported as [`Remote`](ottla_storage::ReadError::Remote). Returns an
    /// empty read if the data does not arrive by the deadline.
    fn read<'a>(
        &'a self,
        partition: &'a Arc<Partition>,
        plan: ReadPlan,
        until: MonoTime,
    ) -> BoxFuture<'a, Result<PartitionRead, ErrorCode>>;

    /// The first offset with this timestamp or a later one, local or remote.
    fn offset_for_time<'a>(
        &'a self,
        partition: &'a Arc<Partition>,
        time: Timestamp,
    ) -> BoxFuture<'a, Result<Option<Offset>, ErrorCode>>;
}

/// The deadlines for a read from tiered storage.
#[derive(Clone, Copy, Debug)]
pub struct RemoteDeadlines {
    /// For the inline read, which delays other members and partitions.
    pub inline: MonoTime,
    /// For the background read, which wakes the member when it ends.
    pub background: MonoTime,
}

impl SharePartitionManager {
    /// Acquires available records for a member, from the local log or tiered storage. A remote read that
    /// misses its deadline continues in the background and wakes the member when it completes.
    ///
    /// # Errors
    /// As [`ShareHandle::acquire`], or the remote read fails.
    pub async fn acquire(
        &self,
        handle: &Arc<ShareHandle>,
        request: &AcquireRequest,
        config: &ShareGroupConfig,
        deadlines: RemoteDeadlines,
    ) -> Result<AcquireResult, ErrorCode> {
        acquire((&self.remote, &self.clock), handle, request, config, deadlines).await
    }
}

pub(super) async fn acquire(
    (remote, clock): (&Arc<dyn RemoteRecords>, &Clock),
    handle: &Arc<ShareHandle>,
    request: &AcquireRequest,
    config: &ShareGroupConfig,
    deadlines: RemoteDeadlines,
) -> Result<AcquireResult, ErrorCode> {
    let fetched = handle.acquire(request, config)?;
    let Some(from) = fetched.remote_offset else { return Ok(fetched) };
    let plan = ReadPlan {
        from,
        bytes_max: request.bytes_max,
        isolation: config.isolation,
        min_one: MinOneBatch::Yes,
    };
    let read = remote.read(handle.partition(), plan, deadlines.inline).await?;
    if read.read.is_empty() {
        let (remote, clock, handle) = (Arc::clone(remote), Arc::clone(clock), Arc::clone(handle));
        let watch = Arc::clone(&request.watch);
        tokio::spawn(preemptible(async move {
            let read = remote.read(handle.partition(), plan, deadlines.background).await;
            if read.is_ok_and(|read| read.read.is_empty()) {
                clock.sleep_until(deadlines.background).await;
            }
            // The member's next attempt gets the records or the error.
            watch.fire();
        }));
        return Ok(AcquireResult::default());
    }
    // Locks start when the records have arrived.
    let request = AcquireRequest { now: clock.now(), ..request.clone() };
    handle.acquire_remote(&request, config, (from, read))
}
