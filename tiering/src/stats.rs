//! Statistics on work in progress, for metrics: delete lag, running uploads and throttle time.
//!
//! The broker's counters record completed work. For values derived from a partition, see
//! [`standing`](crate::standing()).

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ottla_protocol::model::TopicPartition;
use parking_lot::Mutex;

/// Remote segments that have expired or were deleted, and are still in the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DeleteLag {
    pub segments: u64,
    pub bytes: u64,
}

/// How long transfers waited for a rate limit, such as `remote.log.manager.copy.max.bytes.per.second`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ThrottleStats {
    pub times: u64,
    pub total: Duration,
    pub longest: Duration,
}

impl ThrottleStats {
    pub(crate) fn add(&mut self, waited: Duration) {
        self.times += 1;
        self.total += waited;
        self.longest = self.longest.max(waited);
    }
}

/// The statistics of one broker.
#[derive(Debug, Default)]
pub(crate) struct TieringStats {
    lags: Mutex<HashMap<TopicPartition, DeleteLag>>,
    throttled: Mutex<ThrottleStats>,
    uploads: AtomicUsize,
}

impl TieringStats {
    /// Sets the number of partitions that are uploading.
    pub(crate) fn set_uploads(&self, uploads: usize) {
        self.uploads.store(uploads, Ordering::Relaxed);
    }

    pub(crate) fn uploads(&self) -> usize {
        self.uploads.load(Ordering::Relaxed)
    }

    pub(crate) fn set_delete_lag(&self, partition: &TopicPartition, lag: DeleteLag) {
        if lag.segments == 0 {
            self.lags.lock().remove(partition);
        } else {
            self.lags.lock().insert(partition.clone(), lag);
        }
    }

    pub(crate) fn delete_lag(&self, topic: &str) -> DeleteLag {
        let lags = self.lags.lock();
        let of_topic = lags.iter().filter(|(name, _)| *name.topic == *topic);
        of_topic.fold(DeleteLag::default(), |sum, (_, lag)| DeleteLag {
            segments: sum.segments + lag.segments,
            bytes: sum.bytes + lag.bytes,
        })
    }

    pub(crate) fn throttled(&self, waited: Duration) {
        self.throttled.lock().add(waited);
    }

    pub(crate) fn throttle_stats(&self) -> ThrottleStats {
        *self.throttled.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lags_of_partitions_add_up() {
        let stats = TieringStats::default();
        let (first, second) = (TopicPartition::new("t", 0), TopicPartition::new("t", 1));
        stats.set_delete_lag(&first, DeleteLag { segments: 2, bytes: 20 });
        stats.set_delete_lag(&second, DeleteLag { segments: 3, bytes: 30 });
        assert_eq!(stats.delete_lag("t"), DeleteLag { segments: 5, bytes: 50 });
        stats.set_delete_lag(&first, DeleteLag::default());
        assert_eq!(stats.delete_lag("t"), DeleteLag { segments: 3, bytes: 30 });
        assert_eq!(stats.delete_lag("other"), DeleteLag::default());
    }
}
