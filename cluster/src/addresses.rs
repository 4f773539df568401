//! The address book for peer links.
//!
//! Picks each node's address from several sources by priority. It does not resolve names or connect.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ottla_config::quorum::QuorumConfig;
use ottla_coordinator::formation::{Formation, FormationStatus};
use ottla_coordinator::metadata::{Endpoint, MetadataImage};
use ottla_protocol::model::NodeId;
use ottla_replication::peer::{AddressBook, PeerInfo};
use parking_lot::RwLock;

use crate::voter_addresses::VoterAddresses;

/// Addresses by source, highest priority first.
#[derive(Debug, Default)]
struct Sources {
    /// From the current `controller.quorum.voters`.
    configured: BTreeMap<NodeId, String>,
    /// Where a probe found a node that does not respond at its recorded address.
    discovered: BTreeMap<NodeId, String>,
    /// From broker registrations.
    registered: BTreeMap<NodeId, String>,
    /// The nodes that formed the cluster.
    formed: BTreeMap<NodeId, String>,
    /// Nodes that requested to join, or connected, and are not registered yet.
    announced: BTreeMap<NodeId, String>,
    /// The voters, as this node has stored them or a peer has reported them.
    voters: BTreeMap<NodeId, String>,
}

impl Sources {
    fn all(&self) -> [&BTreeMap<NodeId, String>; 6] {
        let Self { configured, discovered, registered, formed, announced, voters } = self;
        [configured, discovered, registered, formed, announced, voters]
    }

    fn best(&self, node: NodeId) -> Option<&String> {
        self.all().into_iter().find_map(|source| source.get(&node))
    }
}

/// The addresses of this broker's peers.
#[derive(Debug)]
pub struct Addresses {
    me: NodeId,
    /// Listeners that peers may use, in order of preference.
    listeners: Vec<String>,
    sources: RwLock<Sources>,
    /// The brokers whose registration records a controlled shutdown.
    shut_down: RwLock<BTreeSet<NodeId>>,
    /// The other voters' addresses in `ottla-quorum.json`.
    stored: RwLock<VoterAddresses>,
}

impl Addresses {
    pub(crate) fn new(me: NodeId, quorum: &QuorumConfig, listeners: Vec<String>) -> Arc<Self> {
        let configured =
            quorum.voters.iter().map(|voter| (NodeId(voter.node_id), voter.address.clone()));
        let sources = Sources { configured: configured.collect(), ..Sources::default() };
        Arc::new(Self {
            me,
            listeners,
            sources: RwLock::new(sources),
            shut_down: RwLock::default(),
            stored: RwLock::default(),
        })
    }

    pub(crate) fn set_formation(&self, formation: &Formation) {
        let voters = formation.voters.iter();
        let voters = voters.map(|voter| (NodeId(voter.node), voter.address.clone()));
        self.sources.write().formed = voters.collect();
    }

    pub(crate) fn set_announced(&self, node: NodeId, address: String) {
        self.sources.write().announced.insert(node, address);
    }

    pub(crate) fn stored(&self) -> VoterAddresses {
        self.stored.read().clone()
    }

    /// Records what is on the disk, and forgets the former voters.
    pub(crate) fn set_stored(&self, voters: VoterAddresses) {
        let by_node = voters.iter().map(|(id, address)| (NodeId(*id), address.clone()));
        self.sources.write().voters = by_node.collect();
        *self.stored.write() = voters;
    }

    /// Adds the addresses that a peer has reported. Returns whether any is new.
    pub(crate) fn add_reported(&self, reported: VoterAddresses) -> bool {
        let voters = &mut self.sources.write().voters;
        let before = voters.clone();
        voters.extend(reported.into_iter().map(|(id, address)| (NodeId(id), address)));
        *voters != before
    }

    /// Every address that these nodes may have.
    pub(crate) fn candidates(&self, nodes: &[NodeId]) -> BTreeSet<String> {
        let sources = self.sources.read();
        let all = sources.all().into_iter().flatten();
        all.filter(|(node, _)| nodes.contains(node)).map(|(_, address)| address.clone()).collect()
    }

    /// Records the addresses at which a node responded, if any. Returns whether its address changed.
    pub(crate) fn set_discovered(&self, node: NodeId, mut found: Vec<String>) -> bool {
        let mut sources = self.sources.write();
        let before = sources.best(node).cloned();
        sources.discovered.remove(&node);
        if sources.best(node).is_none_or(|recorded| !found.contains(recorded)) {
            sources.discovered.extend(found.pop().map(|address| (node, address)));
        }
        let changed = sources.best(node) != before.as_ref();
        if let Some(address) = sources.discovered.get(&node).filter(|_| changed) {
            tracing::info!(%node, address, "found a node at a new address");
        }
        changed
    }

    /// Loads the addresses and shutdowns from the broker registrations. Returns whether an address changed.
    pub(crate) fn update_registered(&self, image: &MetadataImage) -> bool {
        let shut_down = image.brokers().filter(|broker| broker.in_controlled_shutdown);
        *self.shut_down.write() = shut_down.map(|broker| broker.registration.id).collect();
        let mut registered = BTreeMap::new();
        for broker in image.brokers() {
            let registration = &broker.registration;
            let endpoint = preferred_endpoint(&self.listeners, &registration.endpoints);
            let usable = endpoint.filter(|endpoint| !is_wildcard_host(&endpoint.host));
            if let Some(endpoint) = usable {
                let host = &endpoint.host;
                let bracket = host.contains(':') && !host.starts_with('[');
                let host = if bracket { format!("[{host}]") } else { host.clone() };
                registered.insert(registration.id, format!("{host}:{}", endpoint.port));
            }
        }
        let mut sources = self.sources.write();
        let changed = sources.registered != registered;
        sources.registered = registered;
        changed
    }
}

/// Whether the host is a wildcard address such as `0.0.0.0`, which other machines cannot connect to.
pub fn is_wildcard_host(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified())
}

/// The endpoint at which peers reach a broker: that of the first of `listeners` that the broker has.
pub fn preferred_endpoint<'a>(
    listeners: &[String],
    endpoints: &'a [Endpoint],
) -> Option<&'a Endpoint> {
    listeners.iter().find_map(|name| endpoints.iter().find(|endpoint| endpoint.listener == *name))
}

impl AddressBook for Addresses {
    fn nodes(&self) -> Vec<NodeId> {
        let sources = self.sources.read();
        let all: BTreeSet<NodeId> =
            sources.all().into_iter().flat_map(BTreeMap::keys).copied().collect();
        all.into_iter().filter(|node| *node != self.me).collect()
    }

    fn address(&self, node: NodeId) -> Option<String> {
        self.sources.read().best(node).cloned()
    }

    fn has_announced_shutdown(&self, node: NodeId) -> bool {
        self.shut_down.read().contains(&node)
    }

    /// Records the address of a peer that connected. A restarted node may not know a recently added voter: it
    /// cannot read the address from the metadata before an election, and the election may need that vote.
    fn on_peer_connected(&self, peer: &PeerInfo) {
        let announced =
            serde_json::from_slice::<FormationStatus>(&peer.node_info).map(|info| info.address);
        if let Some(address) = announced.ok().filter(|address| !address.is_empty()) {
            self.set_announced(peer.node, address);
        }
    }
}
