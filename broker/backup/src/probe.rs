//! What time it is in the store, and whether it does what a broker asks of it.
//!
//! Owns: an object of its own that is written, read, found and deleted. Never: touches another one, so that
//! any number of these may go on at once. Invariant: the store's time is never later than it really is:
//! whoever was silent for long enough by it was so indeed.

use std::time::Duration;

use bytes::Bytes;
use ottla_objects::{ObjectStore, StoreError};
use ottla_platform::clock::Clock;
use ottla_platform::random::RandomSource;
use ottla_protocol::model::{MonoTime, Timestamp};

use crate::places::{self, Place};
use crate::refusal::Stopped;

/// The store's clock, as it was read once. The brokers' own may go wrong by hours.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoreTime {
    read: Timestamp,
    at: MonoTime,
}

impl StoreTime {
    /// Has the store do once what a broker asks of it, and sees when it did.
    ///
    /// # Errors
    /// The store's; or it does not show what was written.
    pub(crate) async fn read(
        store: &dyn ObjectStore,
        means: (&Clock, &RandomSource),
        cluster: &str,
    ) -> Result<Self, Stopped> {
        Self::probe(store, means, cluster).await.map(|(time, _)| time)
    }

    /// As [`Self::read`], with the store's refusal to delete, if any: a restore deletes nothing.
    pub(crate) async fn probe(
        store: &dyn ObjectStore,
        (clock, random): (&Clock, &RandomSource),
        cluster: &str,
    ) -> Result<(Self, Option<StoreError>), Stopped> {
        let name = places::name(cluster, Place::Check(random.next_u64()));
        let text = Bytes::from(format!("{{\"at\":{}}}\n", clock.now().wall));
        store.put_small(&name, text.clone()).await?;
        let at = clock.now().mono;
        let read = store.get_small(&name).await;
        let found = store.list(&name, None).await;
        // Whatever came of it, nothing is to stay.
        let refusal = match store.delete(&name).await {
            Err(error) if !error.is_refused() => return Err(error.into()),
            deleted => deleted.err(),
        };
        let found = found?.into_iter().find(|found| found.name == name);
        match found {
            Some(found) if read? == text => Ok((Self { read: found.written, at }, refusal)),
            _ => {
                let cure = "use a store that shows an object as soon as it is written";
                Err(Stopped::new("the object store does not give back what was written", cure))
            }
        }
    }

    /// How long ago something was written there, at `now`.
    #[must_use]
    pub(crate) fn since(&self, written: Timestamp, now: MonoTime) -> Duration {
        let since_read = i64::try_from(now.since(self.at).as_millis()).unwrap_or(i64::MAX);
        let millis = self.read.millis_since(written).saturating_add(since_read);
        Duration::from_millis(millis.max(0).unsigned_abs())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use ottla_objects::memory::{Faults, MemoryStore};
    use ottla_platform::clock::ManualClock;

    use super::*;

    /// A store whose clock is an hour ahead of the broker's, which is the second one.
    pub(crate) fn ahead() -> (MemoryStore, Clock) {
        let there = Arc::new(ManualClock::default());
        there.advance(Duration::from_secs(3_600));
        (MemoryStore::new(there, 1), Arc::new(ManualClock::default()))
    }

    #[tokio::test]
    async fn an_age_is_told_by_the_clock_that_wrote() {
        let (store, clock) = ahead();
        store.put_small("x", "x".into()).await.unwrap();
        let written = store.list("x", None).await.unwrap()[0].written;
        let random = RandomSource::seeded(1);
        let time = StoreTime::read(&store, (&clock, &random), "me").await.unwrap();
        assert_eq!(time.since(written, clock.now().mono), Duration::ZERO);
        let later = clock.now().mono.plus(Duration::from_secs(7));
        assert_eq!(time.since(written, later), Duration::from_secs(7));
        assert_eq!(store.names(), ["x"], "nothing of it stays");
        let after = Timestamp(written.0 + 5_000);
        assert_eq!(time.since(after, later), Duration::from_secs(2), "of one that is younger");

        store.set_faults(Faults { write_once: true, ..Faults::default() });
        let (_, refusal) = StoreTime::probe(&store, (&clock, &random), "me").await.unwrap();
        assert!(refusal.is_some(), "a store that refuses to delete still tells the time");

        store.set_faults(Faults { late: Duration::from_secs(1), ..Faults::default() });
        let refused = StoreTime::read(&store, (&clock, &random), "me").await.unwrap_err();
        assert!(refused.cause.contains("does not give back"), "{}", refused.cause);
    }
}
