//! Which cluster a backup, and the objects that go with it, belong to.
//!
//! Owns: the notes by which a restored cluster takes a lost one's place, and what the lost one makes of them
//! should it come back. Never: decides whether a cluster is lost (`speaker` does).
//!
//! ```text
//!   lost ──successor──> restored it, and was lost with nothing ──successor──> goes on now
//! ```
//!
//! Invariant: a note is written once and never replaced, so that each cluster has one successor at most, and
//! one cluster at a time stands at the end of the line.

use ottla_objects::{ObjectStore, StoreError, Trouble};
use ottla_platform::clock::Clock;
use ottla_protocol::model::Timestamp;
use serde::{Deserialize, Serialize};

use crate::places::{self, Place};
use crate::probe::StoreTime;
use crate::refusal::Refusal;
use crate::speaker;

/// Nobody loses so many clusters in a row before one of them has a topic.
const LINE_MAX: usize = 64;

/// Who took a cluster's place.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Successor {
    pub cluster: String,
    /// Since when, by the clock of its controller.
    pub at: i64,
}

impl Successor {
    #[must_use]
    pub(crate) fn new(cluster: &str, at: Timestamp) -> Self {
        Self { cluster: cluster.to_owned(), at: at.0 }
    }

    /// Who took the place of `cluster`; `None` while nobody did.
    ///
    /// # Errors
    /// The store's; or the note cannot be read.
    pub(crate) async fn read(
        store: &dyn ObjectStore,
        cluster: &str,
    ) -> Result<Option<Self>, StoreError> {
        let name = places::name(cluster, Place::Successor);
        let bytes = match store.get_small(&name).await {
            Ok(bytes) => bytes,
            Err(error) if error.is_absent() => return Ok(None),
            Err(error) => return Err(error),
        };
        serde_json::from_slice(&bytes).map(Some).map_err(|error| {
            let cure = "read it, and delete it if no other cluster goes on with this one's topics";
            StoreError::new(Trouble::Broken, format!("{name} cannot be read: {error}"), cure)
        })
    }

    /// Notes that this one takes the place of `cluster`; `false` where another one has.
    ///
    /// # Errors
    /// The store's.
    pub(crate) async fn claim(
        &self,
        store: &dyn ObjectStore,
        cluster: &str,
    ) -> Result<bool, StoreError> {
        let text = serde_json::to_vec(self).unwrap_or_default();
        store.create(&places::name(cluster, Place::Successor), text.into()).await
    }
}

/// Who stands at the end of the line that begins with `cluster`: that one itself while nobody took its place.
///
/// # Errors
/// The store's; or the line has no end.
pub(crate) async fn last_in_line(
    store: &dyn ObjectStore,
    cluster: &str,
) -> Result<String, StoreError> {
    let mut last = cluster.to_owned();
    for _ in 0..LINE_MAX {
        match Successor::read(store, &last).await? {
            Some(next) => last = next.cluster,
            None => return Ok(last),
        }
    }
    let name = places::name(cluster, Place::Successor);
    let cause = format!("nobody is the last that took the place of cluster {cluster}");
    let cure = format!("read {name} and what it leads to, and delete the note that is wrong");
    Err(StoreError::new(Trouble::Broken, cause, cure))
}

/// Has cluster `me` go on with the objects of another one, as soon as it is certain that nobody else does.
///
/// # Errors
/// The store's; within, who does.
pub(crate) async fn take_place(
    store: &dyn ObjectStore,
    (clock, time): (&Clock, StoreTime),
    (cluster, me): (&str, &str),
) -> Result<Result<(), Refusal>, StoreError> {
    let by = last_in_line(store, me).await?;
    if by != me {
        return Ok(Err(Refusal::Replaced { by }));
    }
    for _ in 0..LINE_MAX {
        let last = last_in_line(store, cluster).await?;
        if last == me {
            return await_leases(store, (clock, time), (cluster, me)).await;
        }
        if let Err(refusal) = speaker::is_lost(store, (clock, time), &last).await? {
            return Ok(Err(refusal));
        }
        // Whoever comes next has to find this cluster alive, though it has no topic yet.
        let now = clock.now().wall;
        speaker::say_for_all(store, me, now).await?;
        if Successor::new(me, now).claim(store, &last).await? {
            return await_leases(store, (clock, time), (cluster, me)).await;
        }
        // Somebody else was faster, and is the last one now.
    }
    Ok(Err(Refusal::Alive(cluster.to_owned())))
}

/// Waits until no predecessor of `me` can hold a lease: one may have renewed it just before its successor was
/// written. Each of its brokers writes at most one more heartbeat before it sees the successor.
async fn await_leases(
    store: &dyn ObjectStore,
    (clock, time): (&Clock, StoreTime),
    (cluster, me): (&str, &str),
) -> Result<Result<(), Refusal>, StoreError> {
    let deadline = clock.now().mono.plus(2 * speaker::SILENT_AFTER);
    let mut predecessor = cluster.to_owned();
    for _ in 0..LINE_MAX {
        while let Err(alive) = speaker::is_lost(store, (clock, time), &predecessor).await? {
            if clock.now().mono >= deadline {
                return Ok(Err(alive));
            }
        }
        match Successor::read(store, &predecessor).await? {
            Some(next) if next.cluster != me => predecessor = next.cluster,
            _ => break,
        }
    }
    Ok(Ok(()))
}

/// Makes sure that `me` still has the place of `cluster`: it may have stood still for so long that it was
/// taken for lost.
///
/// # Errors
/// The store's; within, who has the place now.
pub(crate) async fn confirm(
    store: &dyn ObjectStore,
    clock: &Clock,
    (cluster, me): (&str, &str),
) -> Result<Result<(), Refusal>, StoreError> {
    speaker::say_for_all(store, me, clock.now().wall).await?;
    let by = last_in_line(store, cluster).await?;
    Ok(if by == me { Ok(()) } else { Err(Refusal::Replaced { by }) })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use ottla_objects::memory::MemoryStore;
    use ottla_platform::clock::ManualClock;
    use ottla_platform::random::RandomSource;

    use super::*;

    struct Bench {
        manual: Arc<ManualClock>,
        store: MemoryStore,
    }

    impl Bench {
        fn clock(&self) -> Clock {
            self.manual.clone()
        }

        /// What comes of it, while time goes on and the brokers of another cluster speak.
        async fn take(&self, me: &str, speaks: Option<&str>) -> Result<(), Refusal> {
            let (clock, random) = (self.clock(), RandomSource::seeded(1));
            let time = StoreTime::read(&self.store, (&clock, &random), me).await.unwrap();
            let mut taken = Box::pin(take_place(&self.store, (&clock, time), ("a", me)));
            loop {
                if let std::task::Poll::Ready(taken) = futures_util::poll!(&mut taken) {
                    return taken.unwrap();
                }
                tokio::task::yield_now().await;
                self.manual.advance(Duration::from_secs(5));
                if let Some(other) = speaks {
                    let now = self.clock().now().wall;
                    speaker::say_for_all(&self.store, other, now).await.unwrap();
                }
            }
        }

        async fn confirm(&self, me: &str) -> Result<(), Refusal> {
            confirm(&self.store, &self.clock(), ("a", me)).await.unwrap()
        }
    }

    #[tokio::test]
    async fn a_lost_cluster_has_one_successor() {
        let manual = Arc::new(ManualClock::default());
        let store = MemoryStore::new(manual.clone(), 1);
        let bench = Bench { manual, store };
        assert_eq!(bench.take("b", None).await, Ok(()));
        assert_eq!(bench.take("b", None).await, Ok(()), "it goes on after an interruption");
        // It looks through the store, and has no topic yet.
        let lives = Err(Refusal::Alive("b".to_owned()));
        assert_eq!(bench.take("c", Some("b")).await, lives);
        assert_eq!(bench.confirm("b").await, Ok(()));

        // Now b stands still, and is taken for lost.
        bench.manual.advance(speaker::SILENT_AFTER);
        assert_eq!(bench.take("c", None).await, Ok(()));
        let replaced = Err(Refusal::Replaced { by: "c".to_owned() });
        assert_eq!(bench.confirm("b").await, replaced, "it wakes before it creates the topics");
        assert_eq!(bench.take("b", None).await, replaced);
        assert_eq!(bench.confirm("c").await, Ok(()));
        assert_eq!(last_in_line(&bench.store, "a").await.unwrap(), "c");
    }

    #[tokio::test]
    async fn notes_that_lead_in_a_circle_say_so() {
        let store = MemoryStore::new(Arc::new(ManualClock::default()), 1);
        for (of, by) in [("a", "b"), ("b", "a")] {
            assert!(Successor::new(by, Timestamp(0)).claim(&store, of).await.unwrap());
        }
        let error = last_in_line(&store, "a").await.unwrap_err();
        assert!(error.cure.contains("ottla/cluster/a/successor"), "{error:?}");
    }
}
