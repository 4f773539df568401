//! Lets the latest reachable log win the first election after a restart.
//!
//! A disk can lose the last records that it synced before a crash, and recovery cannot tell that from a write
//! which the crash interrupted. Raft would let a majority of such logs overwrite the one that is intact.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::groups::GroupRpc;
use super::links::Links;
use super::network::GroupNetwork;
use crate::model::GroupId;

const RESPONSE_TIMEOUT: Duration = Duration::from_millis(200);
/// For this long after this broker's start, a connected peer that does not respond may be starting too.
const START_WINDOW: Duration = Duration::from_secs(10);

/// Starts an election, unless it is the first and another voter may have later entries.
pub(super) async fn campaign(links: &Arc<Links>, id: GroupId, group: &dyn GroupRpc) {
    if let Some((request, voters)) = group.first_election() {
        let network = GroupNetwork::<()>::new(Arc::clone(links), id);
        let connected = voters.into_iter().filter(|voter| links.is_connected(voter.node));
        let clients: Vec<_> = connected.map(|voter| network.client(voter)).collect();
        let asking = clients.iter().map(|one| one.request_pre_vote(&request, RESPONSE_TIMEOUT));
        let is_starting = links.shared.now().since_start() < START_WINDOW;
        let may_be_behind = join_all(asking).await.into_iter().any(|response| {
            response.map_or(is_starting, |other| other.last_log_id > request.last_log_id)
        });
        if may_be_behind {
            return tracing::debug!(group = %id, "leaving the election to a later log");
        }
    }
    group.elect().await;
}
