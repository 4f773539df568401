//! Decides, first thing at startup, whether this node runs standalone or in a cluster.
//!
//! It uses only the configuration and the disk, and contacts no other node.

use std::net::{TcpListener, ToSocketAddrs};

use ottla_config::BrokerConfig;

use super::identity::IdentityFile;

/// How the node keeps its metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterMode {
    /// Without other nodes.
    Standalone,
    /// As the first node of a cluster, which others may join at this address.
    FirstNode(String),
    /// Replicated with, or from, the nodes at these addresses.
    MultiNode(Vec<String>),
}

impl ClusterMode {
    /// `controller_ports` are the ports to which the controller listeners are bound.
    pub fn detect(config: &BrokerConfig, file: &IdentityFile, controller_ports: &[u16]) -> Self {
        let quorum = &config.node.quorum;
        let list = quorum.addresses();
        if file.is_formed() || !quorum.is_controller {
            return Self::MultiNode(list);
        }
        let is_local = |address: &String| {
            let by_id = |voter: &ottla_config::quorum::QuorumVoter| {
                voter.address == *address && voter.node_id == config.node.node_id
            };
            quorum.voters.iter().any(by_id)
                || (quorum.voters.is_empty() && is_local_listener(address, controller_ports))
        };
        match list.as_slice() {
            [] => Self::Standalone,
            [only] if is_local(only) && controller_ports.is_empty() => Self::Standalone,
            [only] if is_local(only) => Self::FirstNode(only.clone()),
            _ => Self::MultiNode(list),
        }
    }
}

/// Whether an address belongs to a local listener: the port matches and the host is this machine. Without a
/// controller listener, a single address on this machine can only mean this node.
fn is_local_listener(address: &str, controller_ports: &[u16]) -> bool {
    let Some((host, port)) = address.rsplit_once(':') else { return false };
    let port = port.parse::<u16>().ok();
    if !controller_ports.is_empty() && !port.is_some_and(|port| controller_ports.contains(&port)) {
        return false;
    }
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let Ok(mut addresses) = (host, 0).to_socket_addrs() else { return false };
    // Only an address of this machine can be bound.
    addresses.any(|address| TcpListener::bind(address).is_ok())
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::sync::Arc;

    use ottla_config::ConfigLayers;
    use ottla_config::layers::Values;
    use ottla_storage::fs::memory::MemoryFileSystem;

    use super::*;

    fn mode(pairs: &[(&str, &str)]) -> ClusterMode {
        let mut values: Values =
            pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
        values.insert("listeners".into(), "PLAINTEXT://:9092,CONTROLLER://:9093".into());
        values.insert("controller.listener.names".into(), "CONTROLLER".into());
        let config = BrokerConfig::from_layers(&ConfigLayers::from_static(values)).unwrap();
        let file = IdentityFile::new(Arc::new(MemoryFileSystem::new()), vec![PathBuf::from("/a")]);
        ClusterMode::detect(&config, &file, &[9093])
    }

    #[test]
    fn a_node_is_standalone_without_a_list_and_first_if_it_lists_only_itself() {
        assert_eq!(mode(&[]), ClusterMode::Standalone);
        let first = |address: &str| ClusterMode::FirstNode(address.to_owned());
        assert_eq!(mode(&[("controller.quorum.voters", "1@somewhere:7")]), first("somewhere:7"));
        let key = "controller.quorum.bootstrap.servers";
        assert_eq!(mode(&[(key, "localhost:9093")]), first("localhost:9093"));
        assert_eq!(
            mode(&[(key, "localhost:9094")]),
            ClusterMode::MultiNode(vec!["localhost:9094".into()])
        );
        let two = mode(&[("controller.quorum.voters", "1@localhost:9093,2@b:9093")]);
        assert_eq!(two, ClusterMode::MultiNode(vec!["b:9093".into(), "localhost:9093".into()]));
        let follower = mode(&[("process.roles", "broker"), (key, "localhost:9093")]);
        assert_eq!(follower, ClusterMode::MultiNode(vec!["localhost:9093".into()]));
    }
}
