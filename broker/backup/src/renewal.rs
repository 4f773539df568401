//! Renews a broker's lease on the object store.
//!
//! Owns: the order of the requests that make the lease safe. A broker first makes sure of a recent heartbeat
//! and then looks for a successor; a restore first writes the successor and then waits until the heartbeat is
//! older than any lease. So at least one of them sees the other. Never: checks the lease at a write
//! (`LeasedStore` does).

use ottla_objects::{LeasedStore, ObjectStore, StoreError, Trouble};
use ottla_protocol::model::{NodeId, Now};

use crate::speaker::Listener;
use crate::succession::Successor;

/// The result of a renewal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Renewal {
    Granted {
        speaks: bool,
    },
    /// Another cluster was restored from this one.
    Replaced {
        by: String,
    },
}

/// Renews the lease on the store in which `marker` was just seen.
pub(crate) async fn renew(
    (leased, marker): (&LeasedStore, String),
    listener: &mut Listener,
    (cluster, me): (&str, NodeId),
    now: Now,
) -> Result<Renewal, StoreError> {
    let store = leased.unchecked();
    // A heartbeat of a cluster that is already replaced would keep the restore waiting.
    if leased.lease().is_err()
        && let Some(by) = successor(store, cluster).await?
    {
        return Ok(replaced(leased, by));
    }
    let turn = listener.turn(store, (cluster, me), now).await?;
    if let Some(by) = successor(store, cluster).await? {
        return Ok(replaced(leased, by));
    }
    leased.grant(turn.heartbeat_since, marker);
    Ok(Renewal::Granted { speaks: turn.speaks })
}

async fn successor(store: &dyn ObjectStore, cluster: &str) -> Result<Option<String>, StoreError> {
    Ok(Successor::read(store, cluster).await?.map(|of| of.cluster).filter(|by| by != cluster))
}

fn replaced(leased: &LeasedStore, by: String) -> Renewal {
    let cause = format!("cluster {by} was restored from this one and has replaced it");
    leased.revoke(StoreError::new(Trouble::Away, cause, "stop these brokers"));
    Renewal::Replaced { by }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::Poll;
    use std::time::Duration;

    use futures_util::poll;
    use ottla_objects::memory::MemoryStore;
    use ottla_platform::clock::{Clock, ManualClock};
    use ottla_platform::random::RandomSource;

    use super::*;
    use crate::probe::StoreTime;
    use crate::speaker::{self, SILENT_AFTER};
    use crate::succession::take_place;

    /// A cluster that was cut off renews its lease between any two requests of the restore that replaces it.
    #[tokio::test]
    async fn no_lease_is_valid_once_a_restore_may_go_on() {
        let mut replaced = 0;
        for steps in 0..16 {
            let manual = Arc::new(ManualClock::default());
            let clock: Clock = manual.clone();
            let store = MemoryStore::new(Arc::clone(&clock), 1);
            let old = LeasedStore::new(Arc::new(store.another(2)), Arc::clone(&clock), false);
            speaker::say_for_all(&store, "old", clock.now().wall).await.unwrap();
            manual.advance(SILENT_AFTER);
            let random = RandomSource::seeded(1);
            let time = StoreTime::read(&store, (&clock, &random), "new").await.unwrap();

            store.stand_still_after(store.steps() + steps);
            let mut restore = Box::pin(take_place(&store, (&clock, time), ("old", "new")));
            let mut result = poll!(&mut restore);
            let (leased, listener) = ((&old, String::new()), &mut Listener::default());
            renew(leased, listener, ("old", NodeId(1)), clock.now()).await.unwrap();
            store.go_on();
            while result.is_pending() {
                tokio::task::yield_now().await;
                manual.advance(Duration::from_secs(1));
                result = poll!(&mut restore);
            }
            if result == Poll::Ready(Ok(Ok(()))) {
                assert!(old.lease().is_err(), "renewed after {steps} steps of the restore");
                replaced += 1;
            }
        }
        assert!(replaced > 0);
    }
}
