//! Detects and logs hanging transactions, which block `read_committed` consumers beyond the maximum timeout.
//!
//! It never aborts a transaction. The log line names the producer, so that an operator can.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker_metadata::topics::Topics;
use ottla_protocol::model::{Offset, ProducerEpoch, ProducerId, Timestamp};
use ottla_replication::partition::Partition;
use ottla_storage::MirrorRole;

use crate::Maintenance;

/// A transaction is late this long after `transaction.max.timeout.ms`, by which the coordinator should have
/// ended it.
const GRACE: Duration = Duration::from_secs(5 * 60);
/// The maximum number of log lines per scan: an unavailable coordinator blocks many partitions.
const LOGGED_MAX: usize = 10;

/// The transaction that holds back a partition's last stable offset.
#[derive(Clone, Debug)]
pub struct LateTransaction {
    partition: Arc<Partition>,
    producer_id: ProducerId,
    epoch: ProducerEpoch,
    first_offset: Offset,
    last_write: Timestamp,
}

/// The late transactions of all partitions that this broker leads, given the maximum timeout `timeout_max`.
pub fn all(
    topics: &Topics,
    timeout_max: Duration,
    now: Timestamp,
) -> impl Iterator<Item = LateTransaction> + use<> {
    let limit = timeout_max + GRACE;
    let limit = i64::try_from(limit.as_millis()).unwrap_or(i64::MAX);
    let topics = topics.all().into_iter();
    let partitions = topics.flat_map(|topic| {
        topic.partitions().map(|(_, partition)| Arc::clone(partition)).collect::<Vec<_>>()
    });
    partitions.filter(|partition| partition.is_leader()).filter_map(move |partition| {
        let oldest = partition.try_inspect(|log, _| {
            let (id, entry) = log.producers().oldest_open()?;
            // A mirror's source ends its own transactions, and a copy that lags has old timestamps.
            let is_local = log.settings().mirror != MirrorRole::Active;
            let is_late = is_local && now.millis_since(entry.last_timestamp) > limit;
            is_late.then_some((id, entry.epoch, entry.txn_first?, entry.last_timestamp))
        });
        let (producer_id, epoch, first_offset, last_write) = oldest.ok().flatten()?;
        Some(LateTransaction { partition, producer_id, epoch, first_offset, last_write })
    })
}

/// Logs the late transactions.
pub(crate) fn report(context: &Maintenance) {
    let timeout_max = context.config.get().broker.transactions.timeout_max;
    let mut late = all(&context.topics, timeout_max, context.clock.now().wall);
    for transaction in late.by_ref().take(LOGGED_MAX) {
        let watermarks = transaction.partition.watermarks();
        tracing::warn!(
            partition = %transaction.partition.name(),
            producer_id = %transaction.producer_id,
            producer_epoch = %transaction.epoch,
            first_offset = %transaction.first_offset,
            last_write_ms = transaction.last_write.0,
            held_back = watermarks.high_watermark.0 - watermarks.last_stable.0,
            "a transaction has been open for too long and blocks read_committed consumers; abort \
             it with `kafka-transactions abort`"
        );
    }
    let more = late.count();
    if more > 0 {
        tracing::warn!(partitions = more, "more partitions are held back by open transactions");
    }
}
