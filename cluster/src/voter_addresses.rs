//! Lets every node find every metadata voter, also after the controller that added it is gone.
//!
//! Raft's membership has no addresses, and a dedicated controller does not register. So each node keeps the
//! voters' addresses in `ottla-quorum.json`, and asks a peer for them while it misses a voter. They are no
//! metadata records, because a restarted voter needs them for the election that makes the metadata readable.
//!
//! For example, 101 adds 102 and then 103. 103 asks 101 where 102 is, stores that, and connects to 102, which
//! learns the address of 103 from the handshake. 101 promotes 103 only once it has stored the address.
//! Invariant: of any two voters, the one that was added later has stored the address of the other.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::model::NodeId;
use ottla_replication::peer::AddressBook;

use crate::json_call::{JsonCall, JsonCallError};
use crate::{Cluster, VOTER_ADDRESSES};

const CALL: JsonCall<(), VoterAddresses> = JsonCall::new(VOTER_ADDRESSES);
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// `host:port` by node id.
pub(crate) type VoterAddresses = BTreeMap<i32, String>;

/// The addresses that this node knows of the voters in its own metadata log.
pub(crate) fn current(cluster: &Cluster) -> VoterAddresses {
    let membership = cluster.metadata.membership();
    let known = |node: NodeId| Some((node.0, cluster.addresses.address(node)?));
    let others = membership.voter_ids().map(|voter| voter.node).filter(|node| *node != cluster.me);
    others.filter_map(known).collect()
}

/// Responds with the stored addresses.
pub(crate) fn serve(cluster: &Cluster) -> Bytes {
    CALL.respond(&cluster.addresses.stored())
}

/// What a connected peer has stored.
pub(crate) async fn ask(cluster: &Cluster, node: NodeId) -> Result<VoterAddresses, JsonCallError> {
    CALL.send_and_wait(&cluster.peers, node, &(), CALL_TIMEOUT).await
}

/// What the node at a bootstrap address has stored. This node may have no link to it.
pub(crate) async fn ask_at(
    cluster: &Cluster,
    address: &str,
) -> Result<VoterAddresses, JsonCallError> {
    let (node, mut voters) =
        CALL.send_to_address(&cluster.peers, address, &(), CALL_TIMEOUT).await?;
    // It may be the controller itself.
    voters.insert(node.0, address.to_owned());
    Ok(voters)
}

/// Whether a future voter could find the other voters without this controller. An earlier release cannot
/// tell, and passes.
pub(crate) async fn are_stored_by(cluster: &Cluster, node: NodeId) -> bool {
    if node == cluster.me {
        return true;
    }
    let mut needed = Vec::from_iter(current(cluster).into_keys());
    needed.extend(cluster.is_metadata_voter().then_some(cluster.me.0));
    match ask(cluster, node).await {
        Ok(stored) => needed.iter().all(|id| stored.contains_key(id)),
        Err(error) => error.is_unsupported(),
    }
}
