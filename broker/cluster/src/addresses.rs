//! Where the other brokers are, for the links between brokers.
//!
//! Owns: which of several sources counts. Never: resolves a name or dials.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ottla_config::quorum::QuorumConfig;
use ottla_coordinator::forming::{Answer, Formation};
use ottla_coordinator::metadata::{Endpoint, MetadataImage};
use ottla_protocol::model::NodeId;
use ottla_replication::peer::{AddressBook, PeerInfo};
use parking_lot::RwLock;

/// Addresses by source; in the order in which they are believed.
#[derive(Debug, Default)]
struct Sources {
    /// `controller.quorum.voters`: what the operator says now.
    configured: BTreeMap<NodeId, String>,
    /// Where a probe found a node that does not respond at its recorded address.
    discovered: BTreeMap<NodeId, String>,
    /// Brokers that registered.
    registered: BTreeMap<NodeId, String>,
    /// The nodes that formed the cluster.
    formed: BTreeMap<NodeId, String>,
    /// Nodes that asked to be let in, or connected, and are not registered yet.
    introduced: BTreeMap<NodeId, String>,
}

impl Sources {
    fn all(&self) -> [&BTreeMap<NodeId, String>; 5] {
        [&self.configured, &self.discovered, &self.registered, &self.formed, &self.introduced]
    }

    fn best(&self, node: NodeId) -> Option<&String> {
        self.all().into_iter().find_map(|source| source.get(&node))
    }
}

/// The broker's book of addresses.
#[derive(Debug)]
pub struct Addresses {
    me: NodeId,
    /// Listeners that peers may use, the better ones first.
    listeners: Vec<String>,
    sources: RwLock<Sources>,
}

impl Addresses {
    pub(crate) fn new(me: NodeId, quorum: &QuorumConfig, listeners: Vec<String>) -> Arc<Self> {
        let configured =
            quorum.voters.iter().map(|voter| (NodeId(voter.node_id), voter.address.clone()));
        let sources = Sources { configured: configured.collect(), ..Sources::default() };
        Arc::new(Self { me, listeners, sources: RwLock::new(sources) })
    }

    pub(crate) fn formed(&self, formation: &Formation) {
        let voters = formation.voters.iter();
        let voters = voters.map(|voter| (NodeId(voter.node), voter.address.clone()));
        self.sources.write().formed = voters.collect();
    }

    pub(crate) fn introduce(&self, node: NodeId, address: String) {
        self.sources.write().introduced.insert(node, address);
    }

    /// Every address that these nodes may have.
    pub(crate) fn candidates(&self, nodes: &[NodeId]) -> BTreeSet<String> {
        let sources = self.sources.read();
        let all = sources.all().into_iter().flatten();
        all.filter(|(node, _)| nodes.contains(node)).map(|(_, address)| address.clone()).collect()
    }

    /// Notes at which addresses a node responded, if at any; says whether its address changed.
    pub(crate) fn discovered(&self, node: NodeId, mut found: Vec<String>) -> bool {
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

    /// Takes over what brokers registered; says whether anything changed.
    pub(crate) fn registered(&self, image: &MetadataImage) -> bool {
        let mut registered = BTreeMap::new();
        for broker in image.brokers() {
            let of = &broker.registration;
            let end = preferred(&self.listeners, &of.endpoints);
            let usable = end.filter(|end| !is_every_interface(&end.host));
            if let Some(end) = usable {
                let host = &end.host;
                let bracket = host.contains(':') && !host.starts_with('[');
                let host = if bracket { format!("[{host}]") } else { host.clone() };
                registered.insert(of.id, format!("{host}:{}", end.port));
            }
        }
        let mut sources = self.sources.write();
        let changed = sources.registered != registered;
        sources.registered = registered;
        changed
    }
}

/// Whether a host stands for every interface of its machine, which says nothing to other machines.
pub fn is_every_interface(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified())
}

/// Where peers reach a broker: its endpoint of the first of `listeners` that it has.
pub fn preferred<'a>(listeners: &[String], endpoints: &'a [Endpoint]) -> Option<&'a Endpoint> {
    listeners.iter().find_map(|name| endpoints.iter().find(|end| end.listener == *name))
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

    /// Who came to vote lately may be known to nobody who starts anew: without an election there is no
    /// metadata to read its address from, and without its vote perhaps no election.
    fn visited(&self, by: &PeerInfo) {
        let said = serde_json::from_slice::<Answer>(&by.card).map(|card| card.address);
        if let Some(address) = said.ok().filter(|address| !address.is_empty()) {
            self.introduce(by.node, address);
        }
    }
}
