//! Keeps a delayed WriteTxnMarkers request from ending the next transaction of its producer.
//!
//! Before `transaction.version` 2, all transactions of a producer have the same epoch, so a marker does not
//! say which one it ends. For example, a request to commit is stuck behind a broken link, its retry succeeds,
//! and the producer begins again. The first request would now commit half of the new transaction.
//!
//! So a broker raises its *sender epoch* whenever a request gets no response, and a leader refuses an epoch
//! below the highest that it has seen from that broker. The epochs are in memory: a restarted sender learns
//! its epoch from the first refusal.
//!
//! Invariant: no marker is submitted after a marker for the same producer with a higher sender epoch.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_protocol::extensions::MARKER_SENDER_EPOCH;
use ottla_protocol::model::{NodeId, ProducerId};
use parking_lot::Mutex;

const TAG: i32 = MARKER_SENDER_EPOCH.tag();

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct SenderEpoch(pub i64);

impl SenderEpoch {
    /// `None` for a client, or a broker of an earlier release.
    #[must_use]
    pub fn read(fields: &BTreeMap<i32, Bytes>) -> Option<Self> {
        Some(Self(i64::from_be_bytes(*fields.get(&TAG)?.first_chunk()?)))
    }

    pub fn write(self, fields: &mut BTreeMap<i32, Bytes>) {
        fields.insert(TAG, Bytes::copy_from_slice(&self.0.to_be_bytes()));
    }
}

/// What a partition leader knows of the brokers that send it markers.
#[derive(Debug, Default)]
pub struct MarkerFence(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    highest: BTreeMap<NodeId, SenderEpoch>,
    /// A submission may wait for a disk, so it cannot hold the lock.
    submitting: BTreeSet<ProducerId>,
}

/// Keeps other markers of a producer out while one is submitted.
#[derive(Debug)]
pub struct Admission<'a> {
    fence: &'a MarkerFence,
    producer: ProducerId,
}

impl MarkerFence {
    /// `None` if the marker must be refused. Its sender retries, unless it has done so already.
    pub fn admit(
        &self,
        sender: NodeId,
        epoch: SenderEpoch,
        producer: ProducerId,
    ) -> Option<Admission<'_>> {
        let mut state = self.0.lock();
        let highest = state.highest.entry(sender).or_default();
        *highest = epoch.max(*highest);
        let is_admitted = epoch == *highest && state.submitting.insert(producer);
        is_admitted.then(|| Admission { fence: self, producer })
    }

    pub fn highest(&self, sender: NodeId) -> SenderEpoch {
        self.0.lock().highest.get(&sender).copied().unwrap_or_default()
    }
}

impl Drop for Admission<'_> {
    fn drop(&mut self) {
        self.fence.0.lock().submitting.remove(&self.producer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_waits_for_a_running_request_and_fences_a_delayed_one() {
        let fence = MarkerFence::default();
        let admit = |node, epoch, id| fence.admit(NodeId(node), SenderEpoch(epoch), ProducerId(id));
        let stuck = admit(1, 0, 7).unwrap();
        assert!(admit(1, 1, 7).is_none(), "the first marker could still follow it");
        assert!(admit(1, 1, 8).is_some(), "other producers do not wait");
        drop(stuck);
        assert!(admit(1, 1, 7).is_some());
        assert!(admit(1, 0, 7).is_none());
        assert!(admit(2, 0, 7).is_some(), "each broker has its own epochs");
        assert_eq!(fence.highest(NodeId(1)), SenderEpoch(1));
    }
}
