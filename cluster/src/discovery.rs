//! Discovers the new addresses of nodes that cannot be reached at their recorded ones.
//!
//! Probes the bootstrap addresses and those that peers announce, and detects that the cluster was recovered
//! without this node. It sends nothing while all nodes are connected. New addresses are registered through
//! the controller, so without discovery a cluster whose addresses all changed could not elect one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_platform::clock::Clock;
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::NodeId;
use ottla_replication::peer::{AddressBook, HandshakeRejection, PeerError};

use crate::Cluster;
use crate::formation::recovery_from_rejection;
use crate::identity::IdentityFile;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// After this many rounds every address is probed again: a name may lead to another node by then.
const FORGET_AFTER_ROUNDS: u64 = 15;

pub(crate) struct Discovery {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) file: IdentityFile,
    pub(crate) bootstrap: Vec<String>,
    pub(crate) clock: Clock,
}

impl Discovery {
    pub(crate) async fn run(self, mut stopping: StopSignal) {
        let mut owners = BTreeMap::new();
        for round in 1u64.. {
            if round.is_multiple_of(FORGET_AFTER_ROUNDS) {
                owners.clear();
            }
            if stopping.pause(&self.clock, PROBE_INTERVAL).await.is_break() {
                return;
            }
            tokio::select! {
                biased;
                () = stopping.stopped() => return,
                () = self.probe(&mut owners) => {}
            }
        }
    }

    /// `owners` has the node that last responded at each address.
    async fn probe(&self, owners: &mut BTreeMap<String, NodeId>) {
        let Cluster { me, peers, addresses, .. } = &*self.cluster;
        let is_missing =
            |node: &NodeId| node != me && (!peers.is_connected(*node) || peers.is_relayed(*node));
        let mut missing = addresses.nodes();
        missing.extend(self.cluster.metadata.membership().voter_ids().map(|voter| voter.node));
        missing.retain(is_missing);
        if missing.is_empty() {
            return;
        }
        owners.retain(|_, node| !is_missing(node));
        let mut candidates = addresses.candidates(&missing);
        candidates.extend(self.bootstrap.iter().cloned());
        candidates.retain(|address| !owners.contains_key(address));
        let responses =
            join_all(candidates.iter().map(|address| peers.probe(address, PROBE_TIMEOUT))).await;
        for (address, response) in candidates.into_iter().zip(responses) {
            match response {
                Ok(info) if info.cluster.is_some() => {
                    owners.insert(address, info.node);
                }
                // Only a controller in this node's own configuration is trusted. Any other peer may run on a
                // copied disk, in a rehearsal of a recovery.
                Err(PeerError::Rejected(rejection)) if self.bootstrap.contains(&address) => {
                    self.check_recovery(&rejection)
                }
                _ => {}
            }
        }
        for node in missing.into_iter().filter(is_missing) {
            let found = owners.iter().filter(|(_, owner)| **owner == node);
            if addresses.set_discovered(node, found.map(|(address, _)| address.clone()).collect()) {
                peers.addresses_changed();
            }
        }
    }

    /// Stops this node if it missed a recovery: with other such nodes it could act as a second cluster.
    fn check_recovery(&self, rejection: &HandshakeRejection) {
        let known = self.cluster.recovery.as_ref().map_or(0, |recovery| recovery.number);
        let Some(recovery) =
            recovery_from_rejection(rejection).filter(|recovery| recovery.number > known)
        else {
            return;
        };
        if let Err(error) = self.file.record_recovery(recovery) {
            tracing::error!(%error, "cannot record the cluster's recovery");
        }
        self.cluster.superseded.send_replace(true);
    }
}
