//! Discovers the new addresses of nodes that cannot be reached at their recorded ones.
//!
//! Probes the bootstrap addresses and those that peers announce, keeps the voters' addresses, and detects
//! that the cluster was recovered without this node. It sends nothing while all nodes are connected and there
//! is a controller. New addresses are registered through the controller, so without discovery a cluster whose
//! addresses all changed could not elect one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use ottla_platform::clock::Clock;
use ottla_platform::host::Host;
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::NodeId;
use ottla_replication::peer::{AddressBook, HandshakeRejection, PeerError};

use crate::formation::recovery_from_rejection;
use crate::identity::IdentityFile;
use crate::{Cluster, voter_addresses};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// After this many rounds every address is probed again: a name may lead to another node by then.
const FORGET_AFTER_ROUNDS: u64 = 15;

pub(crate) struct Discovery {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) file: IdentityFile,
    pub(crate) bootstrap: Vec<String>,
    pub(crate) clock: Clock,
    pub(crate) host: Host,
}

impl Discovery {
    pub(crate) async fn run(self, mut stopping: StopSignal) {
        let mut owners = BTreeMap::new();
        let mut has_failed = false;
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
                _ = join(self.probe(&mut owners), self.ask_for_voters(round)) => {}
            }
            // The write is not cancelled, or it could end after the next start has read the file.
            let stored = self.store_voters().await;
            if let Some(error) = stored.as_ref().err().filter(|_| !has_failed) {
                tracing::warn!(%error, "cannot store the addresses of the metadata voters; retrying");
            }
            has_failed = stored.is_err();
        }
    }

    /// Asks the controller while a voter is missing. Without a controller, asks another node in each round.
    async fn ask_for_voters(&self, round: u64) {
        let cluster = &*self.cluster;
        let is_linked = |node: &NodeId| *node == cluster.me || cluster.peers.is_connected(*node);
        let reported = match cluster.controller().node.filter(is_linked) {
            Some(controller) => {
                let is_complete =
                    cluster.metadata.membership().voter_ids().all(|one| is_linked(&one.node));
                if is_complete || controller == cluster.me {
                    return;
                }
                voter_addresses::ask(cluster, controller).await
            }
            None => {
                let mut peers = cluster.addresses.nodes();
                peers.retain(is_linked);
                let count = peers.len() + self.bootstrap.len();
                let Some(index) = (round as usize).checked_rem(count) else { return };
                match index.checked_sub(peers.len()) {
                    None => voter_addresses::ask(cluster, peers[index]).await,
                    Some(index) => voter_addresses::ask_at(cluster, &self.bootstrap[index]).await,
                }
            }
        };
        if reported.is_ok_and(|voters| cluster.addresses.add_reported(voters)) {
            cluster.peers.addresses_changed();
        }
    }

    /// Without a controller the own membership may be old or empty, so the stored addresses stay.
    async fn store_voters(&self) -> Result<(), String> {
        let cluster = &*self.cluster;
        let mut voters = voter_addresses::current(cluster);
        let stored = cluster.addresses.stored();
        let controller = cluster.controller().node;
        if !controller.is_some_and(|node| node == cluster.me || voters.contains_key(&node.0)) {
            voters = stored.clone().into_iter().chain(voters).collect();
        }
        if voters == stored {
            return Ok(());
        }
        let file = self.file.clone();
        let copy = voters.clone();
        let written = self.host.run_blocking(move || file.record_voter_addresses(copy)).await;
        written.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        cluster.addresses.set_stored(voters);
        cluster.peers.addresses_changed();
        Ok(())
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
