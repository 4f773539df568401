//! Decides, first thing at startup, whether this node runs standalone or in a cluster.
//!
//! It uses only the configuration and the disk, and contacts no other node.

use std::net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs};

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
    /// `listeners` are the addresses to which the controller listeners are bound.
    pub fn detect(config: &BrokerConfig, file: &IdentityFile, listeners: &[SocketAddr]) -> Self {
        if file.is_formed() {
            Self::MultiNode(config.node.quorum.addresses())
        } else {
            Self::with_empty_disk(config, listeners)
        }
    }

    /// The mode of a node that does not belong to a cluster yet, or has lost its disk.
    pub(crate) fn with_empty_disk(config: &BrokerConfig, listeners: &[SocketAddr]) -> Self {
        let quorum = &config.node.quorum;
        let list = quorum.addresses();
        if !quorum.is_controller {
            return Self::MultiNode(list);
        }
        let is_local = |address: &String| {
            let by_id = |voter: &ottla_config::quorum::QuorumVoter| {
                voter.address == *address && voter.node_id == config.node.node_id
            };
            quorum.voters.iter().any(by_id)
                || (quorum.voters.is_empty() && is_local_listener(address, listeners))
        };
        match list.as_slice() {
            [] => Self::Standalone,
            [only] if is_local(only) && listeners.is_empty() => Self::Standalone,
            [only] if is_local(only) => Self::FirstNode(only.clone()),
            _ => Self::MultiNode(list),
        }
    }
}

/// Whether an address belongs to one of this node's controller listeners. Without such a listener, a single
/// address on this machine can only mean this node.
fn is_local_listener(address: &str, listeners: &[SocketAddr]) -> bool {
    let Some((host, port)) = address.rsplit_once(':') else { return false };
    let port = port.parse::<u16>().ok();
    let on_port = || listeners.iter().filter(|listener| Some(listener.port()) == port);
    if !listeners.is_empty() && on_port().next().is_none() {
        return false;
    }
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let Ok(addresses) = (host, 0).to_socket_addrs() else { return false };
    // Only an address of this machine can be bound.
    let local = addresses.filter(|address| TcpListener::bind(address).is_ok());
    let ips: Vec<IpAddr> = local.map(|address| address.ip()).collect();
    !ips.is_empty()
        && (listeners.is_empty() || on_port().any(|listener| names_listener(&ips, *listener)))
}

/// Whether a host with these addresses of this machine means `listener`, and not another node on its port.
fn names_listener(ips: &[IpAddr], listener: SocketAddr) -> bool {
    let own = listener.ip();
    if own.is_unspecified() || ips.iter().any(|ip| *ip == own || ip.is_unspecified()) {
        return true;
    }
    // A single node often listens on its host name and lists itself as `localhost`, or the reverse.
    ips.iter().all(|ip| TcpListener::bind((*ip, listener.port())).is_ok())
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
        ClusterMode::detect(&config, &file, &[SocketAddr::from(([0, 0, 0, 0], 9093))])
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

    #[test]
    fn the_same_port_on_another_address_of_this_machine_is_another_node() {
        let is_local = |ip: [u8; 4], port: u16| {
            is_local_listener(&format!("127.0.0.1:{port}"), &[SocketAddr::from((ip, port))])
        };
        let other = TcpListener::bind("127.0.0.1:0").unwrap();
        let (taken, free) = (other.local_addr().unwrap().port(), 0);
        assert!(is_local([127, 0, 0, 1], taken));
        assert!(!is_local([127, 0, 0, 2], taken));
        assert!(is_local([127, 0, 1, 1], free), "Debian's address for the host name");
        assert!(!is_local([192, 0, 2, 1], taken));
        assert!(is_local([192, 0, 2, 1], free), "a single node that lists itself as localhost");
    }
}
