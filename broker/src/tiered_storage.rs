//! Serves fetches and timestamp lookups from tiered storage (KIP-405), for records that are no longer on
//! local disk.
//!
//! Applies the timeouts and records the metrics. `ottla_tiering` accesses the store. Invariant: if tiered
//! storage is disabled, none of its components exist.

mod deleted_topics;
mod failed_reads;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::model::{MonoTime, Offset, Timestamp};
use ottla_replication::partition::{Partition, PartitionRead, ReadPlan, TimeSearches};
use ottla_storage::TimestampedOffset;
use ottla_tiering::{RemoteReadError, RemoteReader, Tiering};

use self::failed_reads::Request;
use crate::coordinators::share_partitions::RemoteRecords;
use crate::platform::clock::Clock;
use crate::platform::failures::TaskReporter;
use crate::platform::live_config::LiveConfig;
use crate::platform::log_limiter::LogLimiter;
use crate::platform::metrics::Metrics;
use crate::platform::stop::StopSignal;

pub(crate) use deleted_topics::DeletedTieredTopics;
pub(crate) use failed_reads::FailedReads;

/// The reader and the upload scheduler of a broker with tiered storage.
#[derive(Clone, Debug)]
pub(crate) struct TieringHandles {
    pub(crate) reader: RemoteReader,
    pub(crate) tiering: Arc<Tiering>,
}

/// See the [module](self).
#[derive(Debug)]
pub(crate) struct TieredStorage {
    /// Set where `remote.log.storage.system.enable` is true.
    pub(crate) handles: Option<TieringHandles>,
    pub(crate) config: Arc<LiveConfig>,
    pub(crate) clock: Clock,
    pub(crate) metrics: Arc<Metrics>,
    /// By topic.
    pub(crate) read_errors: LogLimiter<Arc<str>>,
    pub(crate) failed_reads: FailedReads,
    /// Also for logs without tiered storage.
    pub(crate) searches: TimeSearches,
}

impl TieredStorage {
    /// The maximum wait of a remote fetch.
    pub(crate) fn fetch_wait_max(&self) -> Duration {
        self.config.get().broker.remote.fetch_wait_max
    }

    /// The timeout of an offset lookup whose request specifies none.
    pub(crate) fn lookup_wait_max(&self) -> Duration {
        self.config.get().broker.remote.list_offsets_wait_max
    }

    /// The error code for a failed read. Logs a cause that this code hides.
    fn client_error(&self, partition: &Partition, error: &RemoteReadError) -> ErrorCode {
        let (code, name) = (error.code(), partition.name());
        if matches!(
            code,
            ErrorCode::UnknownServerError
                | ErrorCode::KafkaStorageError
                | ErrorCode::RequestTimedOut
        ) && !matches!(error, RemoteReadError::Stopped)
            && let Some(suppressed) =
                self.read_errors.record(Arc::clone(&name.topic), self.clock.now().mono)
        {
            tracing::warn!(partition = %name, %error, suppressed, "cannot read from tiered storage");
        }
        code
    }

    /// Repeats failed reads until the broker stops, and reports those that keep failing.
    pub(crate) async fn retry_reads(self: Arc<Self>, failures: TaskReporter, stopping: StopSignal) {
        if let Ok(reader) = self.reader() {
            self.failed_reads.run((reader, &self.clock, &self.searches), &failures, stopping).await;
        }
    }

    fn reader(&self) -> Result<&RemoteReader, ErrorCode> {
        // Tiered topics are rejected if tiered storage is disabled.
        let handles = self.handles.as_ref().ok_or(ErrorCode::OffsetMovedToTieredStorage)?;
        Ok(&handles.reader)
    }

    /// Reads records that are no longer on local disk. The result is empty if they do not arrive in time.
    ///
    /// # Errors
    /// Kafka's error codes: the offset is in neither tier, or the store fails.
    pub(crate) async fn read(
        &self,
        partition: &Arc<Partition>,
        plan: ReadPlan,
        deadline: MonoTime,
    ) -> Result<PartitionRead, ErrorCode> {
        let (reader, name) = (self.reader()?, partition.name());
        let found = Box::pin(reader.read(partition, plan, deadline)).await;
        let counters = self.metrics.tiers.topic(&name.topic).fetched;
        counters.requests.inc();
        match &found {
            Ok(found) => counters.bytes.inc_by(found.read.bytes.into()),
            Err(_) => counters.errors.inc(),
        };
        match &found {
            Ok(found) if !found.is_timed_out => self.failed_reads.on_fetched(name, &plan),
            Err(error) if !error.is_failure() => {}
            _ => self.failed_reads.add(partition, Request::Fetch(plan), self.clock.now().mono),
        }
        let found = found.map_err(|error| {
            tracing::debug!(partition = %name, offset = %plan.from, %error, "cannot read from tiered storage");
            self.client_error(partition, &error)
        })?;
        if found.is_timed_out {
            self.metrics.tiers.expired_fetches.inc();
        }
        let watermarks = partition.watermarks();
        Ok(PartitionRead { watermarks, read: found.read, aborted: found.aborted, dir_handle: None })
    }

    /// Finds the first record at or after `time`, in either tier.
    ///
    /// # Errors
    /// `RequestTimedOut` if the deadline passes, or as [`Self::read`].
    pub(crate) async fn offset_for_time(
        &self,
        partition: &Arc<Partition>,
        time: Timestamp,
        deadline: MonoTime,
    ) -> Result<Option<TimestampedOffset>, ErrorCode> {
        let lookup = self.reader()?.offset_for_time(partition, time, deadline, &self.searches);
        Box::pin(lookup).await.map_err(|error| {
            if error.is_failure() {
                self.failed_reads.add(partition, Request::Lookup(time), self.clock.now().mono);
            }
            if matches!(error, RemoteReadError::Timeout) {
                self.metrics.tiers.expired_lookups.inc();
            }
            tracing::debug!(partition = %partition.name(), %time, %error, "cannot look up a timestamp in tiered storage");
            self.client_error(partition, &error)
        })
    }
}

impl RemoteRecords for TieredStorage {
    fn read<'a>(
        &'a self,
        partition: &'a Arc<Partition>,
        plan: ReadPlan,
        deadline: MonoTime,
    ) -> BoxFuture<'a, Result<PartitionRead, ErrorCode>> {
        Box::pin(Self::read(self, partition, plan, deadline))
    }

    fn offset_for_time<'a>(
        &'a self,
        partition: &'a Arc<Partition>,
        time: Timestamp,
    ) -> BoxFuture<'a, Result<Option<Offset>, ErrorCode>> {
        Box::pin(async move {
            let marks = partition.watermarks();
            let found = if marks.log_start < marks.local_start {
                let deadline = self.clock.now().mono.plus(self.lookup_wait_max());
                self.offset_for_time(partition, time, deadline).await?
            } else {
                let search = self.searches.run(partition, |memory| {
                    Ok(partition
                        .inspect_in_steps(|log, _| log.search_timestamp(time, memory))??)
                });
                search.await.map_err(|error| error.code())?
            };
            Ok(found.map(|found| found.offset))
        })
    }
}
