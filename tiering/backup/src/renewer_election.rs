//! Elects the lease renewer, the broker that writes the cluster's heartbeat to the object store, and decides
//! when a cluster is lost.
//!
//! Another broker takes over when the heartbeats stop. The election does not use the metadata, because the
//! first broker listed there may be unable to reach the store.
//! Invariants: heartbeats continue while any broker reaches the store, and two renewers for a moment do no
//! harm; a cluster is declared lost by the store's clock only.

use std::time::Duration;

use bytes::Bytes;
use ottla_object_store::{LEASE_DURATION, ObjectStore, StoreError};
use ottla_platform::clock::Clock;
use ottla_protocol::model::{NodeId, Now, Timestamp};
use serde::Deserialize;

use crate::error::RestoreRejection;
use crate::heartbeat::{self, Heartbeat};
use crate::probe::StoreTime;

/// How often each broker reads the heartbeat and the renewer writes it. If the renewer fails, another broker
/// writes within two intervals.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(45);

/// A cluster without a heartbeat for this long is lost: it has missed three.
pub(crate) const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(150);
const _: () = assert!(HEARTBEAT_TIMEOUT.as_secs() > 3 * HEARTBEAT_INTERVAL.as_secs());
// A request that was sent just before a lease expired has time to arrive.
const _: () = assert!(HEARTBEAT_TIMEOUT.as_secs() >= LEASE_DURATION.as_secs() + 30);
/// A lease that counts from an older read than this could expire before its next renewal.
const PREVIOUS_READ_MAX: Duration = Duration::from_secs(55);
const _: () = assert!(2 * PREVIOUS_READ_MAX.as_secs() < LEASE_DURATION.as_secs());
/// How often a restore polls a recent heartbeat.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The node id in a heartbeat that lets any broker become the renewer.
const NO_RENEWER: NodeId = NodeId(-1);

/// Writes a heartbeat that names no renewer.
///
/// # Errors
/// A store request fails.
pub(crate) async fn write_unowned_heartbeat(
    store: &dyn ObjectStore,
    cluster: &str,
    now: Timestamp,
) -> Result<(), StoreError> {
    Heartbeat::default().write(store, cluster, (encode_heartbeat(NO_RENEWER, now), now)).await
}

fn encode_heartbeat(node: NodeId, now: Timestamp) -> Bytes {
    format!("{{\"node\":{node},\"at\":{now}}}\n").into()
}

/// The broker that a heartbeat names as the renewer.
fn parse_renewer(body: &[u8]) -> Option<NodeId> {
    #[derive(Deserialize)]
    struct HeartbeatBody {
        node: i32,
    }
    let node = NodeId(serde_json::from_slice::<HeartbeatBody>(body).ok()?.node);
    (node != NO_RENEWER).then_some(node)
}

/// Waits until it is certain that a cluster is lost.
///
/// # Errors
/// A store request fails. The inner error means that the cluster is still running.
pub(crate) async fn wait_until_lost(
    store: &dyn ObjectStore,
    (clock, time): (&Clock, StoreTime),
    cluster: &str,
) -> Result<Result<(), RestoreRejection>, StoreError> {
    let mut first = None;
    loop {
        let Some(written) = heartbeat::last_written(store, cluster).await? else {
            return Ok(Ok(()));
        };
        if first.is_some_and(|first| first != written) {
            return Ok(Err(RestoreRejection::Alive(cluster.to_owned())));
        }
        first = Some(written);
        let now = clock.now().mono;
        if time.since(written, now) >= HEARTBEAT_TIMEOUT {
            return Ok(Ok(()));
        }
        clock.sleep_until(now.plus(POLL_INTERVAL)).await;
    }
}

/// One broker's state in the election of the lease renewer.
#[derive(Debug, Default)]
pub(crate) struct RenewerElection {
    pub heartbeat: Heartbeat,
    /// The heartbeat that this broker read or wrote last, and a time before that request.
    last: Option<(Bytes, Now)>,
}

/// The result of [`RenewerElection::tick`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeartbeatOutcome {
    /// Whether this broker is the lease renewer.
    pub is_renewer: bool,
    /// The store has a heartbeat that was written at this time or later.
    pub heartbeat_since: Now,
}

impl RenewerElection {
    /// Reads the heartbeat, and writes it unless another broker has done so recently.
    ///
    /// # Errors
    /// A store request fails.
    pub(crate) async fn tick(
        &mut self,
        store: &dyn ObjectStore,
        (cluster, me): (&str, NodeId),
        now: Now,
    ) -> Result<HeartbeatOutcome, StoreError> {
        let latest = self.heartbeat.read(store, cluster).await?.unwrap_or_default();
        let other = parse_renewer(&latest).filter(|node| *node != me);
        let renewer = match (other, &self.last) {
            (None, _) => me,
            (Some(_), Some((last, at)))
                if *last == latest && now.mono.since(at.mono) >= HEARTBEAT_INTERVAL =>
            {
                me
            }
            (Some(_), Some((last, at)))
                if *last != latest && now.mono.since(at.mono) <= PREVIOUS_READ_MAX =>
            {
                let outcome = HeartbeatOutcome { is_renewer: false, heartbeat_since: *at };
                self.last = Some((latest, now));
                return Ok(outcome);
            }
            // The heartbeat's age is unknown. Writing it in the renewer's name leaves the roles unchanged.
            (Some(other), _) => other,
        };
        let body = encode_heartbeat(renewer, now.wall);
        self.heartbeat.write(store, cluster, (body.clone(), now.wall)).await?;
        self.last = Some((body, now));
        Ok(HeartbeatOutcome { is_renewer: renewer == me, heartbeat_since: now })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_object_store::memory::{Faults, MemoryStore};
    use ottla_platform::clock::{ManualClock, TimeSource as _};
    use ottla_platform::random::RandomSource;

    use super::*;

    /// Brokers that tick in sequence, to observe which one is the renewer.
    struct Brokers {
        stores: Vec<MemoryStore>,
        elections: Vec<RenewerElection>,
        clock: Arc<ManualClock>,
    }

    impl Brokers {
        async fn tick(&mut self) -> Vec<usize> {
            let mut renewers = Vec::new();
            self.clock.advance(HEARTBEAT_INTERVAL);
            for (at, (store, election)) in self.stores.iter().zip(&mut self.elections).enumerate() {
                self.clock.advance(Duration::from_millis(1));
                let (me, now) = (NodeId(at as i32), self.clock.now());
                let Ok(outcome) = election.tick(store, ("c", me), now).await else { continue };
                let written = heartbeat::last_written(store, "c").await.unwrap();
                assert!(
                    Some(outcome.heartbeat_since.wall) <= written,
                    "a lease would outlast the heartbeat"
                );
                assert!(now.mono.since(outcome.heartbeat_since.mono) <= PREVIOUS_READ_MAX);
                if outcome.is_renewer {
                    renewers.push(at);
                }
            }
            renewers
        }

        fn new() -> Self {
            let clock = Arc::new(ManualClock::default());
            let first = MemoryStore::new(clock.clone(), 1);
            let stores = vec![first.new_client(2), first.new_client(3), first];
            let elections = stores.iter().map(|_| RenewerElection::default()).collect();
            Self { stores, elections, clock }
        }
    }

    #[tokio::test]
    async fn heartbeats_continue_in_a_write_once_bucket() {
        let mut brokers = Brokers::new();
        for store in &brokers.stores {
            store.set_faults(Faults { write_once: true, ..Faults::default() });
        }
        for _ in 0..3 {
            brokers.tick().await;
        }
        for _ in 0..3 {
            assert_eq!(brokers.tick().await.len(), 1);
        }
    }

    #[tokio::test]
    async fn another_broker_takes_over_when_the_renewer_loses_the_store() {
        let mut brokers = Brokers::new();
        assert_eq!(brokers.tick().await, [0]);
        assert_eq!(brokers.tick().await, [0]);

        // The first broker still serves clients, but cannot reach the store.
        brokers.stores[0].set_faults(Faults { unavailable: true, ..Faults::default() });
        assert_eq!(brokers.tick().await, [1], "broker 0 cannot reach the store");
        assert_eq!(brokers.tick().await, [1]);
        brokers.stores[0].set_faults(Faults::default());
        assert_eq!(brokers.tick().await, [1], "a returning broker does not take over");

        write_unowned_heartbeat(&brokers.stores[2], "c", Timestamp(0)).await.unwrap();
        assert_eq!(brokers.tick().await, [0], "the next broker that checks");
        assert_eq!(brokers.tick().await, [0]);
    }

    #[tokio::test]
    async fn a_restore_waits_after_a_recent_heartbeat() {
        let manual = Arc::new(ManualClock::default());
        let clock: Clock = manual.clone();
        let store = MemoryStore::new(Arc::clone(&clock), 1);
        let random = RandomSource::seeded(1);
        let time = StoreTime::read(&store, (&clock, &random), "me").await.unwrap();
        let own = (&clock, time);
        assert_eq!(wait_until_lost(&store, own, "a").await.unwrap(), Ok(()), "no heartbeat exists");
        for lives in [false, true] {
            write_unowned_heartbeat(&store, "a", Timestamp(0)).await.unwrap();
            let mut waiting = Box::pin(wait_until_lost(&store, own, "a"));
            let mut waited = Duration::ZERO;
            let verdict = loop {
                if let std::task::Poll::Ready(verdict) = futures_util::poll!(&mut waiting) {
                    break verdict.unwrap();
                }
                // Yield to reset tokio's cooperative budget.
                tokio::task::yield_now().await;
                manual.advance(POLL_INTERVAL);
                waited += POLL_INTERVAL;
                if lives && waited == HEARTBEAT_INTERVAL {
                    write_unowned_heartbeat(&store, "a", Timestamp(0)).await.unwrap();
                }
            };
            let expected =
                if lives { Err(RestoreRejection::Alive("a".to_owned())) } else { Ok(()) };
            assert_eq!(verdict, expected, "after {waited:?}");
        }
    }
}
