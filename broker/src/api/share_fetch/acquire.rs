//! Acquires records for a ShareFetch request, or waits until some are available.
//!
//! Decides the order in which partitions are polled and the events that wake the request. It builds no
//! response.
//! Invariant: a wait on one partition never delays the records of another.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::MonoTime;
use ottla_replication::wait::{Waiting, Watch};
use ottla_share::partition::AcquireOptions;

use super::PendingShareFetch;
use crate::coordinators::share_partitions::group_config::ShareGroupConfig;
use crate::coordinators::share_partitions::sessions::SessionPartition;
use crate::coordinators::share_partitions::{
    AcquireRequest, AcquireResult, Delivery, LoadFuture, RemoteDeadlines, ShareHandle, WaitGuard,
};

/// The read limit per partition. Members typically request a few hundred records.
const PARTITION_BYTES_MAX: u32 = 1024 * 1024;

/// The total wait for tiered storage over all partitions. It is long enough to read remote data that is
/// cached on a local disk.
const CACHED_READ_WAIT: Duration = Duration::from_millis(20);

/// The records acquired from one partition, or its error.
pub(super) type PartitionDelivery = (SessionPartition, Result<Option<Delivery>, ErrorCode>);

/// Whether the result has records or an error, and so completes the request.
pub(super) fn has_content(found: &PartitionDelivery) -> bool {
    !matches!(found.1, Ok(None))
}

/// A share partition that the member reads, or the error that prevents it.
type PartitionSlot = (SessionPartition, Result<LoadFuture, ErrorCode>);

/// The result of polling all partitions once.
#[derive(Default)]
struct AcquirePass {
    found: Vec<PartitionDelivery>,
    /// Share partitions that are not loaded yet.
    loading: Vec<LoadFuture>,
    /// The member's positions in the partitions' wait queues.
    waiters: Vec<WaitGuard>,
    /// There are more records to scan.
    has_more: bool,
    /// When to respond without records, because the member's own locks block further ones.
    respond_by: Option<MonoTime>,
}

impl PendingShareFetch {
    /// Acquires available records. If there are none and `may_wait` is set, waits until the deadline.
    pub(super) async fn fetch(&self, may_wait: bool) -> Vec<PartitionDelivery> {
        let services = &self.ctx.services;
        let open =
            |partition: &SessionPartition| (*partition, self.member.open(&self.ctx, *partition));
        let slots: Vec<_> = self.partitions.iter().map(open).collect();
        let (mut deadline, mut timer) = (self.deadline, services.clock.sleep_until(self.deadline));
        let mut stopping = services.stopping.clone();
        let mut expired = !may_wait;
        let mut waiters = Vec::new();
        loop {
            let watch = Watch::for_bytes(self.bytes_min);
            let pass = self.acquire_once(&slots, &watch).await;
            if expired || pass.found.iter().any(has_content) {
                return pass.found;
            }
            if let Some(until) = pass.respond_by.filter(|until| *until < deadline) {
                (deadline, timer) = (until, services.clock.sleep_until(until));
            }
            // Leave the old queue positions only after polling again, so that the next waiter is woken for
            // the remaining records.
            drop(std::mem::replace(&mut waiters, pass.waiters));
            let mut loading: FuturesUnordered<LoadFuture> = pass.loading.into_iter().collect();
            expired = tokio::select! {
                biased;
                () = stopping.stopped() => true,
                () = Waiting(watch) => false,
                Some(_) = loading.next() => false,
                () = &mut timer => true,
                () = tokio::task::yield_now(), if pass.has_more => false,
            };
        }
    }

    /// Polls every partition once.
    async fn acquire_once(&self, slots: &[PartitionSlot], watch: &Arc<Watch>) -> AcquirePass {
        let rules = self.ctx.services.share_partitions.group_config(&self.member.group);
        let mut pass = AcquirePass::default();
        let (mut records, mut bytes) = (self.limits.records_max, self.bytes_max);
        let (now, wait_max) =
            (self.ctx.services.clock.now().mono, self.ctx.services.tiered_storage.fetch_wait_max());
        let waits = RemoteDeadlines {
            inline: now.plus(CACHED_READ_WAIT.min(wait_max)),
            background: now.plus(wait_max),
        };
        for (partition, slot) in slots {
            if records <= 0 || bytes == 0 {
                break;
            }
            let opened = match slot {
                Err(code) => Err(*code),
                Ok(loading) => match loading.peek() {
                    Some(opened) => opened.clone(),
                    // A slow share coordinator must not delay the other partitions.
                    None => {
                        pass.loading.push(loading.clone());
                        continue;
                    }
                },
            };
            let request = AcquireRequest {
                member: Arc::clone(&self.member.id),
                options: AcquireOptions { records_max: records, ..self.limits },
                bytes_max: bytes.min(PARTITION_BYTES_MAX),
                now: self.ctx.services.clock.now(),
                watch: Arc::clone(watch),
            };
            let fetched = match opened {
                Ok(shared) => self
                    .acquire_partition(&shared, (&request, &rules, waits))
                    .await
                    .map(|acquired| (shared, acquired)),
                Err(code) => Err(code),
            };
            let fetched = fetched.map(|(shared, mut fetched)| {
                records -= fetched.records();
                bytes = bytes.saturating_sub(u32::try_from(fetched.bytes()).unwrap_or(u32::MAX));
                pass.has_more |= fetched.has_more;
                pass.waiters.extend(fetched.wait_guard.take());
                let until = fetched.max_wait.map(|timeout| now.plus(timeout));
                pass.respond_by = pass.respond_by.into_iter().chain(until).min();
                Delivery::from_acquired(&shared, &self.member.id, fetched)
            });
            pass.found.push((*partition, fetched));
        }
        pass
    }

    /// Acquires one partition's available records, or joins its wait queue.
    async fn acquire_partition(
        &self,
        shared: &Arc<ShareHandle>,
        (request, rules, waits): (&AcquireRequest, &ShareGroupConfig, RemoteDeadlines),
    ) -> Result<AcquireResult, ErrorCode> {
        let sharing = &self.ctx.services.share_partitions;
        let fetched = sharing.acquire(shared, request, rules, waits).await?;
        sharing.schedule_expiry(shared.deadline());
        sharing.persist(shared);
        Ok(fetched)
    }
}
