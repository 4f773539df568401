//! Asks the running brokers whether they have newer metadata than the survivor, and takes the newest.
//!
//! Every broker follows the metadata log, so one may have changes that a stopped controller missed. The calls
//! use probe connections, which the brokers do not take for the survivor itself.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_config::BrokerConfig;
use ottla_coordinator::formation::FormationStatus;
use ottla_platform::clock::Clock;
use ottla_protocol::model::NodeId;
use ottla_replication::peer::{AddressBook, Dial, PeerParts, PeerSettings, Peers};

use super::{RecoveryError, SurvivingNode};
use crate::METADATA_COPY;
use crate::addresses::Addresses;
use crate::control::ControlRouter;
use crate::metadata_copy::{MetadataCopy, Position, WITH_RECORDS};
use crate::start::peer_listeners;

const POSITION_TIMEOUT: Duration = Duration::from_secs(10);
const COPY_TIMEOUT: Duration = Duration::from_secs(120);

/// Keeps the peer links from connecting to any node by themselves.
struct NoNodes;

impl AddressBook for NoNodes {
    fn nodes(&self) -> Vec<NodeId> {
        Vec::new()
    }

    fn address(&self, _: NodeId) -> Option<String> {
        None
    }
}

impl SurvivingNode {
    /// Continues with the newest metadata of any broker that is not `named` as lost. Returns the brokers that
    /// did not respond.
    ///
    /// # Errors
    /// A broker is ahead, and its metadata cannot be copied.
    pub async fn take_newest_metadata(
        &mut self,
        config: &BrokerConfig,
        dial: Arc<dyn Dial>,
        clock: Clock,
        named: &[i32],
    ) -> Result<Vec<NodeId>, RecoveryError> {
        let peers = self.start_peers(dial, clock);
        let addresses = Addresses::new(self.node, &config.node.quorum, peer_listeners(config));
        let mut asked = BTreeSet::from_iter(self.named_or_other_voters(named));
        asked.insert(self.node);
        let mut silent = Vec::new();
        // Newer metadata may name more brokers.
        let result = loop {
            addresses.update_registered(&self.image);
            let brokers = self.image.brokers().map(|broker| broker.registration.id);
            let nodes: Vec<NodeId> = brokers.filter(|node| asked.insert(*node)).collect();
            if nodes.is_empty() {
                break Ok(());
            }
            if let Err(error) = self.ask(&peers, &addresses, &nodes, &mut silent).await {
                break Err(error);
            }
        };
        peers.stop().await;
        result.map(|()| silent)
    }

    async fn ask(
        &mut self,
        peers: &Peers,
        addresses: &Addresses,
        nodes: &[NodeId],
        silent: &mut Vec<NodeId>,
    ) -> Result<(), RecoveryError> {
        let positions = nodes.iter().map(async |node| {
            let response = call(peers, addresses, *node, b"", POSITION_TIMEOUT).await.ok()?;
            serde_json::from_slice::<Position>(&response).ok()
        });
        let (mut best, mut end) = (None, self.newer.map_or(0, |(_, position)| position.end));
        for (node, position) in nodes.iter().zip(join_all(positions).await) {
            match position {
                None => silent.push(*node),
                Some(found) if found.end > end => (best, end) = (Some((*node, found)), found.end),
                Some(_) => {}
            }
        }
        // Only the furthest broker counts: any other may have diverged long ago.
        let Some((node, _)) = best.filter(|(_, found)| self.own_log.lacks(*found)) else {
            return Ok(());
        };
        let copy = call(peers, addresses, node, WITH_RECORDS, COPY_TIMEOUT)
            .await
            .and_then(|bytes| MetadataCopy::decode(&bytes).map_err(|error| error.to_string()))
            .map_err(|cause| RecoveryError::NewerMetadata { node, cause })?;
        self.continue_with(copy);
        Ok(())
    }

    fn start_peers(&self, dial: Arc<dyn Dial>, clock: Clock) -> Arc<Peers> {
        let control = ControlRouter::new(FormationStatus {
            node: self.node.0,
            directory: self.directory.as_u128(),
            incarnation: 0,
            list: Vec::new(),
            formation: None,
            address: String::new(),
            release: None,
        });
        Peers::start(PeerParts {
            me: self.node,
            cluster: self.link_id.clone(),
            directories: Vec::new(),
            incarnation: 0,
            seed: 0,
            dial,
            addresses: Arc::new(NoNodes),
            groups: Arc::default(),
            control,
            starter: None,
            wall: Arc::new(move || clock.now().wall),
            settings: PeerSettings::default(),
        })
    }
}

async fn call(
    peers: &Peers,
    addresses: &Addresses,
    node: NodeId,
    body: &'static [u8],
    timeout: Duration,
) -> Result<Bytes, String> {
    let address = addresses.address(node).ok_or("its address is unknown")?;
    match peers.call_at(&address, METADATA_COPY, Bytes::from_static(body), timeout).await {
        Ok((info, response)) if info.node == node => Ok(response),
        Ok((info, _)) => Err(format!("node {} is at its address", info.node)),
        Err(error) => Err(error.to_string()),
    }
}
