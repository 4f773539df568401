//! Where the broker listens, and what others are told of that.
//!
//! Owns: binding every socket, ports of `0`, the addresses for clients, for other brokers and for the
//! cluster's metadata. Never: accepts.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::sync::Arc;

use ottla_config::listener::{AdvertisedListeners, Listener, ListenerRole, SecurityProtocol};
use ottla_config::{BrokerConfig, ByteSize};
use ottla_coordinator::metadata::Endpoint;
use ottla_protocol::model::NodeId;
use tokio::net::TcpListener;

use super::StartError;
use crate::cluster::addresses::is_every_interface;
use crate::endpoints::{Advertised, Endpoints, gateway};
use crate::platform::host::{Host, machine_name};
use crate::platform::sockets::{self, Addresses, BoundListener, SocketOptions};

/// Whether other brokers connect to a listener: controller listeners, or that of brokers among themselves
/// where a node has none.
pub(super) fn is_for_peers(config: &BrokerConfig, listener: &str) -> bool {
    let role = |name: &str| config.listeners.listeners.iter().find(|of| of.name == *name);
    let controllers =
        config.listeners.listeners.iter().any(|of| of.role == ListenerRole::Controller);
    if controllers {
        return role(listener).is_some_and(|of| of.role == ListenerRole::Controller);
    }
    listener == config.listeners.inter_broker
}

/// Where peers find this node, as `host:port`.
pub(super) fn own_address(
    config: &BrokerConfig,
    ports: &[BoundListener],
    all: &[BoundListener],
) -> String {
    let Some(port) = ports.first() else { return String::new() };
    let known = advertised(config, std::slice::from_ref(port));
    let host = known.first().map(|end| end.host.clone()).unwrap_or_default();
    let specified = host.parse::<IpAddr>().is_ok_and(|address| !address.is_unspecified());
    let host = if specified { host } else { told_host(&advertised(config, all)) };
    if host.contains(':') {
        return format!("[{host}]:{}", port.address.port());
    }
    format!("{host}:{}", port.address.port())
}

/// A host that clients are told is one that peers may use as well.
fn told_host(endpoints: &[Endpoint]) -> String {
    let told = endpoints.iter().find(|end| !is_every_interface(&end.host));
    let host = told.map(|end| end.host.clone()).or_else(machine_name);
    host.unwrap_or_else(|| "localhost".to_owned())
}

/// Gives listeners on every interface a host that other machines can reach.
pub(super) fn name_hosts(endpoints: &mut [Endpoint]) {
    let host = told_host(endpoints);
    let unnamed = endpoints.iter_mut().filter(|end| is_every_interface(&end.host));
    unnamed.for_each(|end| end.host.clone_from(&host));
}

pub(super) async fn bind_all(
    host: &Host,
    config: &BrokerConfig,
) -> Result<Vec<BoundListener>, StartError> {
    let connections = &config.connections;
    let options = SocketOptions {
        backlog: connections.listen_backlog,
        receive_buffer: connections.receive_buffer.map(ByteSize::to_usize),
        send_buffer: connections.send_buffer.map(ByteSize::to_usize),
        only_v6: false,
    };
    let mut bound = Vec::new();
    for wanted in &config.listeners.listeners {
        let place = Place::of(wanted);
        let listening = sockets::bind(host, &wanted.name, place.addresses()?, options).await;
        bound.push(listening.map_err(|error| place.refused(error))?);
    }
    Ok(bound)
}

/// Finds the bind errors that the configuration alone causes: a host that is not this machine's, and an HTTP
/// port that a listener has too. Returns the listeners for other brokers.
pub(super) fn check_addresses(
    config: &BrokerConfig,
) -> Result<Vec<(Arc<str>, SocketAddr)>, StartError> {
    let local = |place: Place<'_>| {
        let address = place.addresses()?.first;
        // An unconnected UDP socket on any port: the configured port may belong to the running broker.
        UdpSocket::bind((address.ip(), 0)).map_err(|error| place.refused(error))?;
        Ok::<_, StartError>(address)
    };
    let mut all = Vec::new();
    for listener in &config.listeners.listeners {
        all.push((Arc::<str>::from(listener.name.as_str()), local(Place::of(listener))?));
    }
    if let Some(http) = &config.http {
        let place = Place { listener: HTTP, host: &http.host, port: http.port };
        let own = local(place)?;
        let overlaps =
            |ip: IpAddr| ip == own.ip() || ip.is_unspecified() || own.ip().is_unspecified();
        if own.port() != 0 && all.iter().any(|(_, it)| it.port() == own.port() && overlaps(it.ip()))
        {
            return Err(place.refused(io::ErrorKind::AddrInUse.into()));
        }
    }
    all.retain(|(name, _)| is_for_peers(config, name));
    Ok(all)
}

/// Health and metrics are for the operating system's users: a simulated host has none.
pub(super) fn bind_http(
    host: &Host,
    config: &BrokerConfig,
) -> Result<Option<TcpListener>, StartError> {
    let (Some(http), Host::System) = (&config.http, host) else { return Ok(None) };
    let place = Place { listener: HTTP, host: &http.host, port: http.port };
    let bound = sockets::bind_socket(place.addresses()?.first, SocketOptions::default());
    bound.map(Some).map_err(|error| place.refused(error))
}

/// What messages call the HTTP port.
const HTTP: &str = "HTTP";

/// Where one listener is to be, for messages.
#[derive(Clone, Copy, Debug)]
struct Place<'a> {
    listener: &'a str,
    host: &'a str,
    port: u16,
}

impl<'a> Place<'a> {
    fn of(listener: &'a Listener) -> Self {
        let host = listener.host.as_deref().unwrap_or("0.0.0.0");
        Self { listener: &listener.name, host, port: listener.port }
    }

    /// All interfaces and `localhost` are places of IPv4 and of IPv6: many clients try only the
    /// latter.
    fn addresses(self) -> Result<Addresses, StartError> {
        let both = |first: Ipv4Addr, twin: Ipv6Addr| Addresses {
            first: SocketAddr::from((first, self.port)),
            twin: Some(SocketAddr::from((twin, self.port))),
        };
        match self.host {
            "0.0.0.0" => return Ok(both(Ipv4Addr::UNSPECIFIED, Ipv6Addr::UNSPECIFIED)),
            "localhost" => return Ok(both(Ipv4Addr::LOCALHOST, Ipv6Addr::LOCALHOST)),
            _ => {}
        }
        let mut resolved =
            (self.host, self.port).to_socket_addrs().map_err(|error| self.refused(error))?;
        let first = resolved.next().ok_or_else(|| self.refused(io::ErrorKind::NotFound.into()))?;
        Ok(Addresses { first, twin: None })
    }

    fn refused(self, error: io::Error) -> StartError {
        StartError::Bind {
            listener: self.listener.to_owned(),
            address: format!("{}:{}", self.host, self.port),
            cure: match error.kind() {
                io::ErrorKind::AddrInUse if self.listener == HTTP => {
                    "Another process has this port: set ottla.http.listener to another one, or to \
                     nothing"
                }
                io::ErrorKind::AddrInUse => {
                    "Another process has this port: set another one by --port or in listeners, \
                     0 for any that is free"
                }
                io::ErrorKind::PermissionDenied => {
                    "Ports below 1024 need privileges: choose a higher one"
                }
                _ => "The host must be an address of this machine",
            },
            error,
        }
    }
}

/// What clients are told, with the ports that were really bound.
pub(super) fn endpoints(
    config: &BrokerConfig,
    bound: &[BoundListener],
    gateways: BTreeSet<IpAddr>,
) -> Endpoints {
    let mut by_listener = BTreeMap::new();
    for (index, bound) in bound.iter().enumerate() {
        let explicit = match &config.listeners.advertised {
            AdvertisedListeners::Auto => {
                let published_port = config.listeners.published_port.filter(|_| index == 0);
                Some(Advertised::Auto { published_port })
            }
            AdvertisedListeners::Fixed(all) => {
                all.iter().find(|advertised| advertised.name == *bound.name).map(|advertised| {
                    let port =
                        if advertised.port == 0 { bound.address.port() } else { advertised.port };
                    match &advertised.host {
                        Some(host) => Advertised::Address { host: host.clone(), port },
                        None => default_address(bound),
                    }
                })
            }
        };
        let advertised = explicit.unwrap_or_else(|| default_address(bound));
        by_listener.insert(Arc::clone(&bound.name), advertised);
    }
    let node_id = NodeId(config.node.node_id);
    Endpoints::new(node_id, config.node.rack.clone(), by_listener, gateways)
}

/// Said aloud where it applies: it is a guess, and `advertised.listeners` overrides it.
pub(super) fn gateways(
    host: &Host,
    config: &BrokerConfig,
    bound: &[BoundListener],
) -> BTreeSet<IpAddr> {
    // From outside nobody reaches a loopback address.
    if bound.iter().all(|bound| bound.address.ip().is_loopback()) {
        return BTreeSet::new();
    }
    if !matches!(host, Host::System) || config.listeners.advertised != AdvertisedListeners::Auto {
        return BTreeSet::new();
    }
    let gateways = gateway::of_container(Path::new("/"));
    for gateway in &gateways {
        tracing::warn!(
            %gateway,
            "advertised.listeners=auto: clients that come through the container's gateway are told \
             localhost, with ottla.published.port or the listener's own; set advertised.listeners \
             for clients on other machines"
        );
    }
    gateways
}

/// Bound to every address, a client is answered with the one it used.
fn default_address(bound: &BoundListener) -> Advertised {
    if bound.address.ip().is_unspecified() {
        return Advertised::AsReached;
    }
    Advertised::Address { host: bound.address.ip().to_string(), port: bound.address.port() }
}

/// What this broker says of its listeners to the cluster.
pub(super) fn advertised(config: &BrokerConfig, bound: &[BoundListener]) -> Vec<Endpoint> {
    let advertised = match &config.listeners.advertised {
        AdvertisedListeners::Fixed(all) => all.as_slice(),
        AdvertisedListeners::Auto => &[],
    };
    let endpoint = |bound: &BoundListener| {
        let fixed = advertised.iter().find(|fixed| fixed.name == *bound.name);
        let host = fixed.and_then(|fixed| fixed.host.clone());
        let port = fixed.map_or(0, |fixed| fixed.port);
        Endpoint {
            listener: bound.name.to_string(),
            host: host.unwrap_or_else(|| bound.address.ip().to_string()),
            port: if port == 0 { bound.address.port() } else { port },
            protocol: protocol(config, bound).name().to_owned(),
        }
    };
    bound.iter().map(endpoint).collect()
}

/// What a bound listener speaks.
pub(super) fn protocol(config: &BrokerConfig, bound: &BoundListener) -> SecurityProtocol {
    let of = config.listeners.listeners.iter().find(|of| of.name == *bound.name);
    of.map_or(SecurityProtocol::Plaintext, |of| of.protocol)
}
