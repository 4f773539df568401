//! Repairs the metadata log before its Raft group starts, because a node cannot run without it.

use std::sync::Arc;
use std::time::Duration;

use ottla_platform::clock::Clock;
use ottla_platform::host::Host;
use ottla_protocol::model::Offset;
use ottla_replication::partition::Partition;
use ottla_replication::peer::{AddressBook, Peers};
use ottla_storage::AfterDamage;

use super::ranges::{CopyOutcome, RangeRepair};
use crate::addresses::Addresses;
use crate::groups::METADATA_GROUP;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The number of attempts between two log lines, and before a leader without a known address is trusted.
const ATTEMPTS: u32 = 60;

/// Returns once the log is intact, or may be truncated at its damage. Returns whether it was damaged.
pub(crate) async fn repair_metadata_log(
    partition: &Arc<Partition>,
    peers: &Arc<Peers>,
    addresses: &Addresses,
    host: &Host,
    clock: &Clock,
) -> bool {
    let mut attempt = 0_u32;
    loop {
        attempt += 1;
        // Startup replays the whole log anyway.
        let first = partition.inspect(|log, _| {
            let _recorded = log.first_damage(Offset::ZERO);
            let damage = log.known_damage().into_iter().next()?;
            let is_last = log.missing_segments().is_none()
                && log.after_damage(damage.from) == AfterDamage::Nothing;
            Some((damage, is_last || log.may_accept_loss()))
        });
        let Ok(Some((damage, may_truncate))) = first else { return attempt > 1 };
        let repair = RangeRepair {
            host,
            partition,
            peers: Some(peers),
            store: None,
            nodes: addresses.nodes(),
        };
        let mut outcome = CopyOutcome::NoCopy;
        for mut range in repair.find().await.unwrap_or_default() {
            outcome = outcome.max(repair.copy(&mut range).await);
        }
        if outcome == CopyOutcome::Progress
            || partition.known_damage().is_some_and(|all| all.is_empty())
        {
            let now = clock.now();
            repair.on_disk(move |partition| partition.reopen_repaired(now)).await;
            continue;
        }
        let leader = peers
            .leaderships()
            .leader(&METADATA_GROUP)
            .and_then(|claim| repair.replica_on(claim.leader));
        let can_rebuild = match leader {
            Some(leader) if !peers.is_connected(leader.node) => attempt >= ATTEMPTS,
            Some(leader) => attempt > 2 && leader.is_intact(None).await,
            None => false,
        };
        if can_rebuild || (may_truncate && attempt > 4) {
            return true;
        }
        if attempt % ATTEMPTS == 3 {
            tracing::error!(%damage, "the metadata log is damaged; waiting for a node with an intact copy. If \
                there is none, stop this node and run `ottla cluster accept-loss --dry-run`");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
