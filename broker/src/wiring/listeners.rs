//! Binds the broker's listeners and computes their advertised addresses.
//!
//! Resolves port `0`, and derives the addresses for clients, peers and the cluster metadata. It accepts no
//! connections.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::sync::Arc;

use ottla_config::http_service::{ICEBERG_CATALOG, REST_API};
use ottla_config::listener::{AdvertisedListeners, Listener, ListenerRole, SecurityProtocol};
use ottla_config::service_listener::ServiceListener;
use ottla_config::{BrokerConfig, ByteSize};
use ottla_coordinator::metadata::Endpoint;
use ottla_protocol::model::NodeId;

use super::StartError;
use crate::cluster::addresses::is_wildcard_host;
use crate::endpoints::{Advertised, Endpoints, gateway};
use crate::host::loopback;
use crate::platform::host::{Host, read_hostname};
use crate::platform::sockets::{self, BoundListener, ListenAddresses, SocketOptions};

/// Whether peers connect to this listener: a controller listener, or the inter-broker listener if the node
/// has none.
pub(super) fn is_for_peers(config: &BrokerConfig, listener: &str) -> bool {
    let role = |name: &str| config.listeners.listeners.iter().find(|entry| entry.name == *name);
    let controllers =
        config.listeners.listeners.iter().any(|entry| entry.role == ListenerRole::Controller);
    if controllers {
        return role(listener).is_some_and(|entry| entry.role == ListenerRole::Controller);
    }
    listener == config.listeners.inter_broker
}

/// Where peers find this node, as `host:port`: the peer listener's endpoint, as in its registration. Only a
/// wildcard host is replaced by another listener's.
pub(super) fn local_peer_address(
    config: &BrokerConfig,
    ports: &[BoundListener],
    all: &[BoundListener],
) -> String {
    let Some(Endpoint { mut host, port, .. }) = advertised(config, ports).into_iter().next() else {
        return String::new();
    };
    if is_wildcard_host(&host) {
        host = advertised_host(&advertised(config, all));
    }
    sockets::join_host_port(&host, port)
}

/// A host advertised to clients, which peers can use as well.
fn advertised_host(endpoints: &[Endpoint]) -> String {
    let specific = endpoints.iter().find(|endpoint| !is_wildcard_host(&endpoint.host));
    let host = specific.map(|endpoint| endpoint.host.clone()).or_else(read_hostname);
    host.unwrap_or_else(|| "localhost".to_owned())
}

/// Replaces wildcard hosts with a host that other machines can reach.
pub(super) fn replace_wildcard_hosts(endpoints: &mut [Endpoint]) {
    let host = advertised_host(endpoints);
    let unnamed = endpoints.iter_mut().filter(|endpoint| is_wildcard_host(&endpoint.host));
    unnamed.for_each(|endpoint| endpoint.host.clone_from(&host));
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
    for listener in &config.listeners.listeners {
        let target = BindTarget::new(listener);
        let listening = sockets::bind(host, &listener.name, target.addresses()?, options).await;
        bound.push(listening.map_err(|error| target.bind_error(error))?);
    }
    Ok(bound)
}

/// Finds the bind errors that the configuration alone causes: a host that is not this machine's, and an HTTP
/// port that a listener has too. Returns the listeners for other brokers.
pub(super) fn check_addresses(
    config: &BrokerConfig,
) -> Result<Vec<(Arc<str>, SocketAddr)>, StartError> {
    let local = |target: BindTarget<'_>| {
        let address = target.addresses()?.primary;
        // An unconnected UDP socket on any port: the configured port may belong to the running broker.
        UdpSocket::bind((address.ip(), 0)).map_err(|error| target.bind_error(error))?;
        Ok::<_, StartError>(address)
    };
    let mut all = Vec::new();
    for listener in &config.listeners.listeners {
        all.push((Arc::<str>::from(listener.name.as_str()), local(BindTarget::new(listener))?));
    }
    let mut taken: Vec<SocketAddr> = all.iter().map(|(_, address)| *address).collect();
    let services = config.service_listeners().into_iter().flatten().map(BindTarget::for_service);
    for target in BindTarget::for_http(config).into_iter().chain(services) {
        let target = if target.port_fallback { BindTarget { port: 0, ..target } } else { target };
        let address = local(target)?;
        let overlaps =
            |ip: IpAddr| ip == address.ip() || ip.is_unspecified() || address.ip().is_unspecified();
        if address.port() != 0
            && taken.iter().any(|other| other.port() == address.port() && overlaps(other.ip()))
        {
            return Err(target.bind_error(io::ErrorKind::AddrInUse.into()));
        }
        taken.push(address);
    }
    all.retain(|(name, _)| is_for_peers(config, name));
    Ok(all)
}

/// Binds the HTTP port. A simulated host has none.
pub(super) async fn bind_http(
    host: &Host,
    config: &BrokerConfig,
) -> Result<Option<BoundListener>, StartError> {
    let target = BindTarget::for_http(config).filter(|_| matches!(host, Host::System));
    bind_optional(host, target).await
}

/// Binds the [`BrokerConfig::service_listeners`] that this broker has.
pub(super) async fn bind_services(
    host: &Host,
    config: &BrokerConfig,
) -> Result<[Option<BoundListener>; 3], StartError> {
    let [registry, catalog, rest] =
        config.service_listeners().map(|service| service.map(BindTarget::for_service));
    Ok([
        bind_optional(host, registry).await?,
        bind_optional(host, catalog).await?,
        bind_optional(host, rest).await?,
    ])
}

async fn bind_optional(
    host: &Host,
    target: Option<BindTarget<'_>>,
) -> Result<Option<BoundListener>, StartError> {
    let Some(mut target) = target else { return Ok(None) };
    loop {
        match sockets::bind(host, target.listener, target.addresses()?, SocketOptions::default())
            .await
        {
            Err(_) if target.port_fallback && target.port != 0 => target.port = 0,
            bound => return bound.map(Some).map_err(|error| target.bind_error(error)),
        }
    }
}

/// The name of the HTTP port in error messages.
const HTTP: &str = "HTTP";
/// The name of the schema registry's port in error messages.
const REGISTRY: &str = "the schema registry's address";
const CATALOG: &str = "the Iceberg catalog's address";
const REST: &str = "the REST API's address";

/// A listener's name and configured address, for binding and error messages.
#[derive(Clone, Copy, Debug)]
struct BindTarget<'a> {
    listener: &'a str,
    host: &'a str,
    port: u16,
    /// Whether a free port replaces one that is in use.
    port_fallback: bool,
}

impl<'a> BindTarget<'a> {
    fn new(listener: &'a Listener) -> Self {
        let host = listener.host.as_deref().unwrap_or("0.0.0.0");
        Self { listener: &listener.name, host, port: listener.port, port_fallback: false }
    }

    fn for_http(config: &'a BrokerConfig) -> Option<Self> {
        let (http, port_fallback) = (config.http.as_ref()?, config.http_port_fallback);
        Some(Self { listener: HTTP, host: &http.host, port: http.port, port_fallback })
    }

    fn for_service(service: &'a ServiceListener) -> Self {
        let (host, port) = (service.listener.host.as_str(), service.listener.port);
        let listener = match service.service {
            ICEBERG_CATALOG => CATALOG,
            REST_API => REST,
            _ => REGISTRY,
        };
        let host = if host.is_empty() { "0.0.0.0" } else { host };
        Self { listener, host, port, port_fallback: service.port_fallback }
    }

    /// The addresses to bind. The wildcard and `localhost` bind both IPv4 and IPv6, because many clients try
    /// only IPv6.
    fn addresses(self) -> Result<ListenAddresses, StartError> {
        let both = |primary: Ipv4Addr, twin: Ipv6Addr| ListenAddresses {
            primary: SocketAddr::from((primary, self.port)),
            ipv6: Some(SocketAddr::from((twin, self.port))),
        };
        // 127.0.0.1 is the HTTP port's default, which must not stop a machine without IPv4.
        let is_loopback =
            self.host == "localhost" || (self.listener, self.host) == (HTTP, "127.0.0.1");
        if is_loopback && let ip @ IpAddr::V6(_) = loopback() {
            return Ok(ListenAddresses { primary: SocketAddr::new(ip, self.port), ipv6: None });
        }
        match self.host {
            "0.0.0.0" => return Ok(both(Ipv4Addr::UNSPECIFIED, Ipv6Addr::UNSPECIFIED)),
            "localhost" => return Ok(both(Ipv4Addr::LOCALHOST, Ipv6Addr::LOCALHOST)),
            _ => {}
        }
        let mut resolved =
            (self.host, self.port).to_socket_addrs().map_err(|error| self.bind_error(error))?;
        let primary =
            resolved.next().ok_or_else(|| self.bind_error(io::ErrorKind::NotFound.into()))?;
        Ok(ListenAddresses { primary, ipv6: None })
    }

    fn bind_error(self, error: io::Error) -> StartError {
        StartError::Bind {
            listener: self.listener.to_owned(),
            address: sockets::join_host_port(self.host, self.port),
            hint: match error.kind() {
                io::ErrorKind::AddrInUse if self.listener == HTTP => {
                    "Another process uses this port: set ottla.http.listener to a different one, \
                     or leave it empty"
                }
                io::ErrorKind::AddrInUse if self.listener == REGISTRY => {
                    "Another process or listener uses this port: choose a different one with \
                     ottla.schema.registry.listener or --schema-registry-port"
                }
                io::ErrorKind::AddrInUse if self.listener == CATALOG => {
                    "Another process or listener uses this port: choose a different one with \
                     ottla.iceberg.catalog.listener or --iceberg-catalog-port"
                }
                io::ErrorKind::AddrInUse if self.listener == REST => {
                    "Another process or listener uses this port: choose a different one with \
                     ottla.rest.listener or --rest-port"
                }
                io::ErrorKind::AddrInUse => {
                    "Another process uses this port: choose a different one with --port or \
                     listeners; 0 picks a free port"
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

/// The addresses advertised to clients, with the ports that were actually bound.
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

/// Detects the container's gateways. Logs a warning for each, because this is a heuristic that
/// `advertised.listeners` overrides.
pub(super) fn gateways(
    host: &Host,
    config: &BrokerConfig,
    bound: &[BoundListener],
) -> BTreeSet<IpAddr> {
    // A loopback address is unreachable from outside the container.
    if bound.iter().all(|bound| bound.address.ip().is_loopback()) {
        return BTreeSet::new();
    }
    if !matches!(host, Host::System) || config.listeners.advertised != AdvertisedListeners::Auto {
        return BTreeSet::new();
    }
    let gateways = gateway::detect(Path::new("/"));
    for gateway in &gateways {
        tracing::warn!(
            %gateway,
            "advertised.listeners=auto: advertising localhost to clients that connect through \
             the container's gateway, with ottla.published.port or the listener's port; set \
             advertised.listeners for clients on other machines"
        );
    }
    gateways
}

/// A listener on the wildcard address advertises the address that each client used.
fn default_address(bound: &BoundListener) -> Advertised {
    if bound.address.ip().is_unspecified() {
        return Advertised::LocalAddress;
    }
    Advertised::Address { host: bound.address.ip().to_string(), port: bound.address.port() }
}

/// The endpoints that this broker registers with the cluster.
pub(super) fn advertised(config: &BrokerConfig, bound: &[BoundListener]) -> Vec<Endpoint> {
    let advertised = match &config.listeners.advertised {
        AdvertisedListeners::Fixed(all) => all.as_slice(),
        AdvertisedListeners::Auto => &[],
    };
    let endpoint = |bound: &BoundListener| {
        let mut all = advertised.iter().chain(&config.listeners.advertised_to_peers);
        let fixed = all.find(|fixed| fixed.name == *bound.name);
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

/// The security protocol of a bound listener.
pub(super) fn protocol(config: &BrokerConfig, bound: &BoundListener) -> SecurityProtocol {
    let entry = config.listeners.listeners.iter().find(|entry| entry.name == *bound.name);
    entry.map_or(SecurityProtocol::Plaintext, |entry| entry.protocol)
}
