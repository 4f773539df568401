//! Renews a broker's lease on the object store.
//!
//! The order of requests makes the lease safe. A broker first ensures a recent heartbeat and then checks for
//! a successor; a restore first writes the successor and then waits until the heartbeat is older than any
//! lease. So at least one of them sees the other. `LeasedStore` checks the lease at each write.

use ottla_object_store::{LeasedStore, ObjectStore, StoreError, StoreErrorKind};
use ottla_protocol::model::{NodeId, Now};

use crate::renewer_election::RenewerElection;
use crate::successor::Successor;

/// The result of a renewal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Renewal {
    Granted {
        is_renewer: bool,
    },
    /// Another cluster was restored from this one.
    Replaced {
        by: String,
    },
}

/// Renews the lease on the store in which `marker` was just seen.
pub(crate) async fn renew(
    (leased, marker): (&LeasedStore, String),
    election: &mut RenewerElection,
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
    let outcome = election.tick(store, (cluster, me), now).await?;
    if let Some(by) = successor(store, cluster).await? {
        return Ok(replaced(leased, by));
    }
    leased.grant(outcome.heartbeat_since, marker);
    Ok(Renewal::Granted { is_renewer: outcome.is_renewer })
}

async fn successor(store: &dyn ObjectStore, cluster: &str) -> Result<Option<String>, StoreError> {
    Ok(Successor::read(store, cluster)
        .await?
        .map(|successor| successor.cluster)
        .filter(|by| by != cluster))
}

fn replaced(leased: &LeasedStore, by: String) -> Renewal {
    let cause = format!("cluster {by} was restored from this one and has replaced it");
    leased.revoke(StoreError::new(StoreErrorKind::Unavailable, cause, "stop these brokers"));
    Renewal::Replaced { by }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::Poll;
    use std::time::Duration;

    use futures_util::poll;
    use ottla_object_store::memory::MemoryStore;
    use ottla_platform::clock::{Clock, ManualClock};
    use ottla_platform::random::RandomSource;

    use super::*;
    use crate::probe::StoreTime;
    use crate::renewer_election::{self, HEARTBEAT_TIMEOUT};
    use crate::successor::become_successor;

    /// A cluster that was cut off renews its lease between any two requests of the restore that replaces it.
    #[tokio::test]
    async fn no_lease_is_valid_once_a_restore_may_proceed() {
        let mut replaced = 0;
        for steps in 0..16 {
            let manual = Arc::new(ManualClock::default());
            let clock: Clock = manual.clone();
            let store = MemoryStore::new(Arc::clone(&clock), 1);
            let old = LeasedStore::new(Arc::new(store.new_client(2)), Arc::clone(&clock), false);
            renewer_election::write_unowned_heartbeat(&store, "old", clock.now().wall)
                .await
                .unwrap();
            manual.advance(HEARTBEAT_TIMEOUT);
            let random = RandomSource::seeded(1);
            let time = StoreTime::read(&store, (&clock, &random), "new").await.unwrap();

            store.pause_after(store.steps() + steps);
            let mut restore = Box::pin(become_successor(&store, (&clock, time), ("old", "new")));
            let mut result = poll!(&mut restore);
            let (leased, election) = ((&old, String::new()), &mut RenewerElection::default());
            renew(leased, election, ("old", NodeId(1)), clock.now()).await.unwrap();
            store.resume();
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
