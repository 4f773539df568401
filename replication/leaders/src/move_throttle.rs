//! Limits the rate at which the balancer's moves copy data to their new replicas.
//!
//! The caller supplies each new replica's rate. Kafka's throttle configs apply in addition (`throttle`).
//! Invariant: bytes that the leader appends during a move are free. So the backlog shrinks at the given rate
//! however fast the partition is written, and every move ends.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::model::{MonoTime, NodeId};
use ottla_protocol::token_bucket::TokenBucket;
use parking_lot::Mutex;

use crate::GroupId;

/// How often a wait is recomputed, so that a rate change takes effect.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A partition and the broker of its new replica.
pub type NewReplica = (GroupId, NodeId);

#[derive(Debug, Default)]
struct Limit {
    rate: u64,
    bucket: Option<TokenBucket>,
    /// The partition's count of appended bytes up to which the free bytes are used up.
    credited: Option<u64>,
    snapshot_bytes: u64,
}

/// The limits of the moves whose partitions this broker may lead.
#[derive(Debug, Default)]
pub struct MoveThrottle(Mutex<BTreeMap<NewReplica, Limit>>);

impl MoveThrottle {
    /// Sets the bytes per second of all moves. A move that goes on keeps its debt.
    pub fn set(&self, rates: BTreeMap<NewReplica, u64>) {
        let mut limits = self.0.lock();
        limits.retain(|replica, _| rates.contains_key(replica));
        for (replica, rate) in rates {
            limits.entry(replica).or_default().rate = rate;
        }
    }

    /// Records how much of a snapshot was sent. The new replica's size shows it only at the end.
    pub fn set_snapshot_bytes(&self, to: &NewReplica, bytes: u64) {
        if let Some(limit) = self.0.lock().get_mut(to) {
            limit.snapshot_bytes = bytes;
        }
    }

    /// How much of its latest snapshot each new replica was sent.
    #[must_use]
    pub fn snapshot_bytes(&self) -> Vec<(NewReplica, u64)> {
        self.0.lock().iter().map(|(to, limit)| (*to, limit.snapshot_bytes)).collect()
    }

    fn take(&self, to: &NewReplica, bytes: u64, appended: Option<u64>, now: MonoTime) -> Duration {
        let mut limits = self.0.lock();
        let Some(Limit { rate, bucket, credited, .. }) = limits.get_mut(to) else {
            return Duration::ZERO;
        };
        let mut free = 0;
        if let Some(appended) = appended {
            let used = credited.unwrap_or(appended).min(appended);
            free = (appended - used).min(bytes);
            *credited = Some(used + free);
        }
        let bucket = bucket.get_or_insert_with(|| TokenBucket::new(*rate, *rate / 10, now));
        bucket.set_per_second(*rate as f64, now);
        bucket.take(bytes - free, now)
    }

    /// Waits until `bytes` more may be sent. `appended` is the partition's running total, if it is known.
    pub async fn wait(
        &self,
        to: NewReplica,
        bytes: u64,
        appended: Option<u64>,
        clock: impl Fn() -> MonoTime,
    ) {
        let mut left = self.take(&to, bytes, appended, clock());
        while !left.is_zero() {
            tokio::time::sleep(left.min(RECHECK_INTERVAL)).await;
            left = self.take(&to, 0, None, clock());
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::{PartitionId, Uuid};

    use super::*;

    #[test]
    fn only_the_backlog_is_throttled_and_a_new_rate_applies_to_the_debt() {
        let to = (GroupId { topic: Uuid::from_u128(7), partition: PartitionId(0) }, NodeId(2));
        let throttle = MoveThrottle::default();
        let wait = |bytes, appended| throttle.take(&to, bytes, Some(appended), MonoTime::default());
        throttle.set([(to, 1_000)].into());
        assert_eq!(wait(100, 5_000), Duration::ZERO, "the burst");
        assert_eq!(wait(50_000, 55_000), Duration::ZERO, "as much as was produced");
        assert_eq!(wait(2_000, 55_000), Duration::from_secs(2));
        throttle.set([(to, 2_000)].into());
        assert_eq!(wait(0, 55_000), Duration::from_secs(1));
        throttle.set(BTreeMap::new());
        assert_eq!(wait(1 << 30, 55_000), Duration::ZERO);
    }
}
