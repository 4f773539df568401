//! Whether a cluster lives, and which of its brokers says so in the object store.
//!
//! Owns: `alive`, the word that one broker says again and again, who goes on when that one falls silent, and
//! when a cluster is lost. Never: asks the metadata who is there: the first of them may be one without a
//! store. Invariants: as long as a single broker reaches the store, the cluster is heard, and two that speak
//! for a moment do no harm; silence is measured by the store's clock alone.

use std::time::Duration;

use bytes::Bytes;
use ottla_objects::{LEASE_DURATION, ObjectStore, StoreError};
use ottla_platform::clock::Clock;
use ottla_protocol::model::{NodeId, Now, Timestamp};
use serde::Deserialize;

use crate::heartbeat::{self, Heartbeat};
use crate::probe::StoreTime;
use crate::refusal::Refusal;

/// How often each broker listens, and one of them speaks. Where that one is lost, another one is heard after
/// twice as long at most.
pub(crate) const LISTEN_EVERY: Duration = Duration::from_secs(45);

/// A cluster that was not heard for so long is lost: three words of it are missing.
pub(crate) const SILENT_AFTER: Duration = Duration::from_secs(150);
const _: () = assert!(SILENT_AFTER.as_secs() > 3 * LISTEN_EVERY.as_secs());
// A request that was sent just before a lease expired has time to arrive.
const _: () = assert!(SILENT_AFTER.as_secs() >= LEASE_DURATION.as_secs() + 30);
/// A lease that counts from an older read than this could expire before its next renewal.
const PREVIOUS_READ_MAX: Duration = Duration::from_secs(55);
const _: () = assert!(2 * PREVIOUS_READ_MAX.as_secs() < LEASE_DURATION.as_secs());
/// How often it is looked at one that spoke lately.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Who speaks where any broker may go on.
const ANYBODY: NodeId = NodeId(-1);

/// Says that the cluster is there, for all of its brokers.
///
/// # Errors
/// The store's.
pub(crate) async fn say_for_all(
    store: &dyn ObjectStore,
    cluster: &str,
    now: Timestamp,
) -> Result<(), StoreError> {
    Heartbeat::default().write(store, cluster, (word(ANYBODY, now), now)).await
}

fn word(node: NodeId, now: Timestamp) -> Bytes {
    format!("{{\"node\":{node},\"at\":{now}}}\n").into()
}

/// The broker that a heartbeat names as the speaker.
fn speaker_in(word: &[u8]) -> Option<NodeId> {
    #[derive(Deserialize)]
    struct Word {
        node: i32,
    }
    let node = NodeId(serde_json::from_slice::<Word>(word).ok()?.node);
    (node != ANYBODY).then_some(node)
}

/// Waits until it is certain that a cluster is lost.
///
/// # Errors
/// The store's; within, that the cluster lives.
pub(crate) async fn is_lost(
    store: &dyn ObjectStore,
    (clock, time): (&Clock, StoreTime),
    cluster: &str,
) -> Result<Result<(), Refusal>, StoreError> {
    let mut first = None;
    loop {
        let Some(written) = heartbeat::last_written(store, cluster).await? else {
            return Ok(Ok(()));
        };
        if first.is_some_and(|first| first != written) {
            return Ok(Err(Refusal::Alive(cluster.to_owned())));
        }
        first = Some(written);
        let now = clock.now().mono;
        if time.since(written, now) >= SILENT_AFTER {
            return Ok(Ok(()));
        }
        clock.sleep_until(now.plus(LOOK_EVERY)).await;
    }
}

/// What one broker has heard.
#[derive(Debug, Default)]
pub(crate) struct Listener {
    pub heartbeat: Heartbeat,
    /// The heartbeat that this broker read or wrote last, and a time before that request.
    last: Option<(Bytes, Now)>,
}

/// The result of [`Listener::turn`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Turn {
    /// Whether this broker is the speaker.
    pub speaks: bool,
    /// The store has a heartbeat that was written at this time or later.
    pub heartbeat_since: Now,
}

impl Listener {
    /// Reads the heartbeat, and writes it unless another broker has done so recently.
    ///
    /// # Errors
    /// The store's.
    pub(crate) async fn turn(
        &mut self,
        store: &dyn ObjectStore,
        (cluster, me): (&str, NodeId),
        now: Now,
    ) -> Result<Turn, StoreError> {
        let heard = self.heartbeat.read(store, cluster).await?.unwrap_or_default();
        let other = speaker_in(&heard).filter(|node| *node != me);
        let speaker = match (other, &self.last) {
            (None, _) => me,
            (Some(_), Some((last, at)))
                if *last == heard && now.mono.since(at.mono) >= LISTEN_EVERY =>
            {
                me
            }
            (Some(_), Some((last, at)))
                if *last != heard && now.mono.since(at.mono) <= PREVIOUS_READ_MAX =>
            {
                let turn = Turn { speaks: false, heartbeat_since: *at };
                self.last = Some((heard, now));
                return Ok(turn);
            }
            // The heartbeat's age is unknown. Writing it in the speaker's name leaves the roles as they are.
            (Some(other), _) => other,
        };
        let word = word(speaker, now.wall);
        self.heartbeat.write(store, cluster, (word.clone(), now.wall)).await?;
        self.last = Some((word, now));
        Ok(Turn { speaks: speaker == me, heartbeat_since: now })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_objects::memory::{Faults, MemoryStore};
    use ottla_platform::clock::{ManualClock, TimeSource as _};
    use ottla_platform::random::RandomSource;

    use super::*;

    /// Brokers that listen one after the other, and who of them spoke.
    struct Brokers {
        stores: Vec<MemoryStore>,
        listeners: Vec<Listener>,
        clock: Arc<ManualClock>,
    }

    impl Brokers {
        async fn turn(&mut self) -> Vec<usize> {
            let mut spoke = Vec::new();
            self.clock.advance(LISTEN_EVERY);
            for (at, (store, listener)) in self.stores.iter().zip(&mut self.listeners).enumerate() {
                self.clock.advance(Duration::from_millis(1));
                let (me, now) = (NodeId(at as i32), self.clock.now());
                let Ok(turn) = listener.turn(store, ("c", me), now).await else { continue };
                let written = heartbeat::last_written(store, "c").await.unwrap();
                assert!(
                    Some(turn.heartbeat_since.wall) <= written,
                    "a lease would outlast the heartbeat"
                );
                assert!(now.mono.since(turn.heartbeat_since.mono) <= PREVIOUS_READ_MAX);
                if turn.speaks {
                    spoke.push(at);
                }
            }
            spoke
        }

        fn new() -> Self {
            let clock = Arc::new(ManualClock::default());
            let first = MemoryStore::new(clock.clone(), 1);
            let stores = vec![first.another(2), first.another(3), first];
            let listeners = stores.iter().map(|_| Listener::default()).collect();
            Self { stores, listeners, clock }
        }
    }

    #[tokio::test]
    async fn heartbeats_go_on_in_a_write_once_bucket() {
        let mut brokers = Brokers::new();
        for store in &brokers.stores {
            store.set_faults(Faults { write_once: true, ..Faults::default() });
        }
        for _ in 0..3 {
            brokers.turn().await;
        }
        for _ in 0..3 {
            assert_eq!(brokers.turn().await.len(), 1);
        }
    }

    #[tokio::test]
    async fn one_speaks_and_the_next_goes_on_when_it_is_away() {
        let mut brokers = Brokers::new();
        assert_eq!(brokers.turn().await, [0]);
        assert_eq!(brokers.turn().await, [0]);

        // The first one is there for clients, but does not reach the store.
        brokers.stores[0].set_faults(Faults { away: true, ..Faults::default() });
        assert_eq!(brokers.turn().await, [1], "it has heard nothing new");
        assert_eq!(brokers.turn().await, [1]);
        brokers.stores[0].set_faults(Faults::default());
        assert_eq!(brokers.turn().await, [1], "who comes back listens first");

        say_for_all(&brokers.stores[2], "c", Timestamp(0)).await.unwrap();
        assert_eq!(brokers.turn().await, [0], "whoever listens next");
        assert_eq!(brokers.turn().await, [0]);
    }

    #[tokio::test]
    async fn one_that_spoke_lately_is_waited_for() {
        let manual = Arc::new(ManualClock::default());
        let clock: Clock = manual.clone();
        let store = MemoryStore::new(Arc::clone(&clock), 1);
        let random = RandomSource::seeded(1);
        let time = StoreTime::read(&store, (&clock, &random), "me").await.unwrap();
        let own = (&clock, time);
        assert_eq!(is_lost(&store, own, "a").await.unwrap(), Ok(()), "it never spoke");
        for lives in [false, true] {
            say_for_all(&store, "a", Timestamp(0)).await.unwrap();
            let mut judged = Box::pin(is_lost(&store, own, "a"));
            let mut waited = Duration::ZERO;
            let verdict = loop {
                if let std::task::Poll::Ready(verdict) = futures_util::poll!(&mut judged) {
                    break verdict.unwrap();
                }
                // tokio lets a task do so much at once, and no more.
                tokio::task::yield_now().await;
                manual.advance(LOOK_EVERY);
                waited += LOOK_EVERY;
                if lives && waited == LISTEN_EVERY {
                    say_for_all(&store, "a", Timestamp(0)).await.unwrap();
                }
            };
            let expected = if lives { Err(Refusal::Alive("a".to_owned())) } else { Ok(()) };
            assert_eq!(verdict, expected, "after {waited:?}");
        }
    }
}
