//! Parses and validates `listeners`, `advertised.listeners` and `listener.security.protocol.map`.
//!
//! Follows Kafka's `SocketServerConfigs` and `AbstractKafkaConfig`. It does not resolve host names or bind
//! sockets.
//!
//! Invariant: listener names are upper case and unique.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::error::ConfigError;
use crate::typed::TypedValues;
use crate::value::split_list;

/// The value of `advertised.listeners` that lets the broker choose for each connection.
pub const ADVERTISED_AUTO: &str = "auto";

/// A listener's security protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SecurityProtocol {
    Plaintext,
    Ssl,
    SaslPlaintext,
    SaslSsl,
}

impl SecurityProtocol {
    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    fn from_name(name: &str) -> Option<Self> {
        [Self::Plaintext, Self::Ssl, Self::SaslPlaintext, Self::SaslSsl]
            .into_iter()
            .find(|protocol| protocol.name().eq_ignore_ascii_case(name))
    }
}

/// The kind of traffic that a listener serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerRole {
    /// Clients and other brokers.
    Broker,
    /// The metadata quorum; never advertised to clients.
    Controller,
}

/// One address to listen on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    pub name: String,
    pub protocol: SecurityProtocol,
    /// A host name, or an IP address without brackets; `None` binds all interfaces.
    pub host: Option<String>,
    /// 0 picks a free port.
    pub port: u16,
    pub role: ListenerRole,
}

/// An address that is advertised to clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdvertisedListener {
    /// The name of the listener that advertises this address.
    pub name: String,
    /// `None` means this machine's host name.
    pub host: Option<String>,
    /// 0 means the port that the listener is bound to.
    pub port: u16,
}

/// The addresses that are advertised to clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AdvertisedListeners {
    /// The configured addresses.
    Fixed(Vec<AdvertisedListener>),
    /// An address chosen for each connection, based on where the client connects from.
    Auto,
}

/// A node's validated listener configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listeners {
    pub listeners: Vec<Listener>,
    pub advertised: AdvertisedListeners,
    /// The addresses at which other nodes reach the controller listeners. A listener without one announces
    /// the address that it is bound to.
    pub advertised_to_peers: Vec<AdvertisedListener>,
    /// In a container, the host port that is mapped to the first listener, if it differs from the listener's
    /// port.
    pub published_port: Option<u16>,
    /// The name of the inter-broker listener.
    pub inter_broker: String,
}

/// A parsed `NAME://host:port`.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Endpoint {
    name: String,
    host: Option<String>,
    port: u16,
}

impl Listeners {
    pub(crate) fn from_typed(typed: TypedValues<'_>) -> Result<Self, ConfigError> {
        let controllers = controller_names(typed)?;
        let protocols = protocol_map(typed, &controllers)?;
        let texts = typed.list("listeners")?;
        let endpoints = parse_all("listeners", &texts)?;
        reject_duplicate_names("listeners", &endpoints)?;
        reject_duplicate_ports(&endpoints)?;
        let listeners: Vec<Listener> = endpoints
            .into_iter()
            .map(|endpoint| listener(endpoint, &protocols, &controllers))
            .collect::<Result<_, _>>()?;
        let is_broker = typed.list("process.roles")?.iter().any(|role| role == "broker");
        check_roles(is_broker, &listeners)?;
        let (advertised, explicit) = advertised(typed, &listeners, &protocols, &controllers)?;
        let inter_broker = match is_broker {
            true => inter_broker(typed, &listeners, &advertised, &protocols)?,
            // A controller-only node has no inter-broker listener.
            false => String::new(),
        };
        let published_port = u16::try_from(typed.int("ottla.published.port")?).ok();
        let published_port = published_port.filter(|port| *port != 0);
        let advertised_to_peers = to_peers(&listeners, &explicit, &advertised, &inter_broker);
        Ok(Self { listeners, advertised, advertised_to_peers, published_port, inter_broker })
    }

    /// Whether `name` is one of this node's controller listeners.
    #[must_use]
    pub fn is_controller(&self, name: &str) -> bool {
        self.listeners.iter().any(|one| one.name == name && one.role == ListenerRole::Controller)
    }

    /// The listeners that clients use.
    pub fn broker_listeners(&self) -> impl Iterator<Item = &Listener> {
        self.listeners.iter().filter(|listener| listener.role == ListenerRole::Broker)
    }
}

/// A broker needs a client listener; a controller-only node may have only controller listeners.
fn check_roles(is_broker: bool, listeners: &[Listener]) -> Result<(), ConfigError> {
    let mut for_clients = listeners.iter().filter(|listener| listener.role == ListenerRole::Broker);
    let message = match (is_broker, for_clients.next()) {
        (true, None) => "listeners has no address for clients: every name in it is in \
             controller.listener.names; add one such as PLAINTEXT://127.0.0.1:9092"
            .to_owned(),
        (false, Some(listener)) => format!(
            "The listeners config must only contain KRaft controller listeners from \
             controller.listener.names when process.roles=controller: take {} out of listeners, or \
             add `broker` to process.roles",
            listener.name
        ),
        _ => return Ok(()),
    };
    Err(ConfigError::Rejected(message))
}

fn controller_names(typed: TypedValues<'_>) -> Result<BTreeSet<String>, ConfigError> {
    let names = typed.list("controller.listener.names")?;
    Ok(names.iter().map(|name| name.to_uppercase()).collect())
}

/// The effective protocol map. If none is configured, controller listeners use PLAINTEXT, as in Kafka.
fn protocol_map(
    typed: TypedValues<'_>,
    controllers: &BTreeSet<String>,
) -> Result<BTreeMap<String, SecurityProtocol>, ConfigError> {
    const KEY: &str = "listener.security.protocol.map";
    let text = typed.text(KEY)?;
    let mut map = BTreeMap::new();
    for pair in text.split(',').map(str::trim).filter(|pair| !pair.is_empty()) {
        let Some((name, protocol)) = pair.rsplit_once(':') else {
            let reason = format!("`{pair}` is not of the form NAME:PROTOCOL");
            return Err(ConfigError::invalid(KEY, text, reason));
        };
        let Some(protocol) = SecurityProtocol::from_name(protocol.trim()) else {
            return Err(ConfigError::Rejected(format!(
                "Invalid security protocol `{protocol}` defined in {KEY}; it must be one of \
                 PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL"
            )));
        };
        map.insert(name.trim().to_uppercase(), protocol);
    }
    if !typed.is_set(KEY) {
        for name in controllers {
            map.entry(name.clone()).or_insert(SecurityProtocol::Plaintext);
        }
    }
    Ok(map)
}

/// Derives `listeners` from `advertised.listeners`, as Kafka's container images do: the advertised ports on
/// all interfaces. Returns `None` if the default `listeners` covers all the names, because Kafka itself then
/// starts on its default port.
pub(crate) fn derive_from_advertised(advertised: &str) -> Option<String> {
    let endpoints = parse_all("advertised.listeners", &split_list(advertised)).ok()?;
    if endpoints.iter().all(|endpoint| endpoint.name == "PLAINTEXT") {
        return None;
    }
    let each = endpoints.iter().map(|endpoint| format!("{}://:{}", endpoint.name, endpoint.port));
    Some(each.collect::<Vec<_>>().join(","))
}

fn parse_all(key: &str, texts: &[String]) -> Result<Vec<Endpoint>, ConfigError> {
    texts.iter().map(|text| parse(key, text)).collect()
}

fn parse(key: &str, text: &str) -> Result<Endpoint, ConfigError> {
    let reject = |what: &str| {
        let reason = format!("{what}; write it as NAME://host:port");
        Err(ConfigError::invalid(key, text, reason))
    };
    let Some((name, address)) = text.split_once("://") else {
        return reject("the listener has no name");
    };
    let known = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
    if name.is_empty() || !name.chars().all(known) {
        return reject("a listener name may contain only letters, digits, `_`, `-` and `.`");
    }
    let Some((host, port)) = address.rsplit_once(':') else { return reject("the port is missing") };
    let Ok(port) = port.parse::<u16>() else { return reject("the port is not from 0 to 65535") };
    let host = match host.strip_prefix('[').map(|inner| inner.strip_suffix(']')) {
        Some(Some(inner)) => inner,
        Some(None) => return reject("the bracket of the IPv6 address is not closed"),
        None => host,
    };
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '%' | '.' | '_' | ':');
    if !host.chars().all(allowed) {
        return reject("the host name contains an invalid character");
    }
    let host = (!host.is_empty()).then(|| host.to_owned());
    Ok(Endpoint { name: name.to_uppercase(), host, port })
}

fn listener(
    endpoint: Endpoint,
    protocols: &BTreeMap<String, SecurityProtocol>,
    controllers: &BTreeSet<String>,
) -> Result<Listener, ConfigError> {
    let Some(protocol) = protocols.get(&endpoint.name).copied() else {
        return Err(missing_protocol_error(&endpoint.name));
    };
    let role = if controllers.contains(&endpoint.name) {
        ListenerRole::Controller
    } else {
        ListenerRole::Broker
    };
    Ok(Listener { name: endpoint.name, protocol, host: endpoint.host, port: endpoint.port, role })
}

fn missing_protocol_error(name: &str) -> ConfigError {
    ConfigError::Rejected(format!(
        "No security protocol defined for listener {name}; add {name}:PLAINTEXT to \
         listener.security.protocol.map"
    ))
}

fn reject_duplicate_names(key: &str, endpoints: &[Endpoint]) -> Result<(), ConfigError> {
    let mut seen = BTreeSet::new();
    match endpoints.iter().find(|endpoint| !seen.insert(&endpoint.name)) {
        Some(duplicate) => Err(ConfigError::Rejected(format!(
            "Each listener must have a different name, and {} is in {key} twice",
            duplicate.name
        ))),
        None => Ok(()),
    }
}

/// One port may be shared by exactly one IPv4 and one IPv6 address (KIP-797).
fn reject_duplicate_ports(endpoints: &[Endpoint]) -> Result<(), ConfigError> {
    let mut by_port: BTreeMap<u16, Vec<&Endpoint>> = BTreeMap::new();
    for endpoint in endpoints.iter().filter(|endpoint| endpoint.port != 0) {
        by_port.entry(endpoint.port).or_default().push(endpoint);
    }
    for (port, shared) in by_port.iter().filter(|(_, shared)| shared.len() > 1) {
        let families: Vec<Option<bool>> =
            shared.iter().map(|e| is_ipv4(e.host.as_deref())).collect();
        if !matches!(families.as_slice(), [Some(a), Some(b)] if a != b) {
            return Err(ConfigError::Rejected(format!(
                "Each listener must have a different port, and port {port} is used twice; only one \
                 IPv4 and one IPv6 address may share one"
            )));
        }
    }
    Ok(())
}

fn is_ipv4(host: Option<&str>) -> Option<bool> {
    host?.parse::<IpAddr>().ok().map(|address| address.is_ipv4())
}

/// The addresses for clients, and those that `advertised.listeners` gives the controller listeners.
fn advertised(
    typed: TypedValues<'_>,
    listeners: &[Listener],
    protocols: &BTreeMap<String, SecurityProtocol>,
    controllers: &BTreeSet<String>,
) -> Result<(AdvertisedListeners, Vec<AdvertisedListener>), ConfigError> {
    const KEY: &str = "advertised.listeners";
    let texts = typed.list(KEY)?;
    if texts == [ADVERTISED_AUTO] {
        return Ok((AdvertisedListeners::Auto, Vec::new()));
    }
    let endpoints: Vec<Endpoint> = if texts.is_empty() {
        let broker = listeners.iter().filter(|l| l.role == ListenerRole::Broker);
        broker
            .map(|l| Endpoint { name: l.name.clone(), host: l.host.clone(), port: l.port })
            .collect()
    } else {
        parse_all(KEY, &texts)?
    };
    reject_duplicate_names(KEY, &endpoints)?;
    if endpoints.iter().any(|endpoint| endpoint.host.as_deref() == Some("0.0.0.0")) {
        return Err(ConfigError::Rejected(format!(
            "{KEY} cannot use the nonroutable meta-address 0.0.0.0. Use a routable IP address: set \
             {KEY} to what clients can reach, or to `{ADVERTISED_AUTO}`."
        )));
    }
    for endpoint in &endpoints {
        if !protocols.contains_key(&endpoint.name) {
            return Err(missing_protocol_error(&endpoint.name));
        }
        if !listeners.iter().any(|listener| listener.name == endpoint.name) {
            return Err(ConfigError::Rejected(format!(
                "{KEY} names {}, which is not one of listeners; add it there or take it out here",
                endpoint.name
            )));
        }
    }
    let (for_peers, for_clients) = endpoints
        .into_iter()
        .map(|e| AdvertisedListener { name: e.name, host: e.host, port: e.port })
        .partition(|endpoint| controllers.contains(&endpoint.name));
    Ok((AdvertisedListeners::Fixed(for_clients), for_peers))
}

/// A controller listener announces its `explicit` address. Without one, a listener on all interfaces takes
/// the inter-broker listener's host, which other nodes must be able to reach in Kafka too.
///
/// A loopback host does not count, unless the listener is bound to it: Kafka's sample file advertises
/// `CONTROLLER://localhost:9093`, and that line often stays in a cluster's files.
fn to_peers(
    listeners: &[Listener],
    explicit: &[AdvertisedListener],
    advertised: &AdvertisedListeners,
    inter_broker: &str,
) -> Vec<AdvertisedListener> {
    let AdvertisedListeners::Fixed(for_clients) = advertised else { return Vec::new() };
    let is_wildcard = |host: &str| host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    let is_loopback = |host: &str| {
        host.eq_ignore_ascii_case("localhost")
            || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    };
    let reachable = |name: &str| {
        let found = explicit.iter().chain(for_clients).find(|address| address.name == name)?;
        let host = found.host.as_deref()?;
        (!is_wildcard(host) && !is_loopback(host)).then_some(found)
    };
    let address = |listener: &Listener| {
        reachable(&listener.name).cloned().or_else(|| {
            let host = reachable(inter_broker)?.host.clone();
            let address = AdvertisedListener { name: listener.name.clone(), host, port: 0 };
            listener.host.as_deref().is_none_or(is_wildcard).then_some(address)
        })
    };
    let controllers = listeners.iter().filter(|l| l.role == ListenerRole::Controller);
    // Its certificate has the name, and may lack the loopback address.
    let by_name = |listener: &Listener| {
        let named = explicit.iter().find(|address| address.name == listener.name);
        let host = match listener.host.as_deref() {
            Some("127.0.0.1") => named?.host.clone(),
            _ => listener.host.clone(),
        };
        let name = listener.name.clone();
        (host.as_deref() == Some("localhost")).then_some(AdvertisedListener { name, host, port: 0 })
    };
    controllers.filter_map(|listener| address(listener).or_else(|| by_name(listener))).collect()
}

fn inter_broker(
    typed: TypedValues<'_>,
    listeners: &[Listener],
    advertised: &AdvertisedListeners,
    protocols: &BTreeMap<String, SecurityProtocol>,
) -> Result<String, ConfigError> {
    const NAME: &str = "inter.broker.listener.name";
    const PROTOCOL: &str = "security.inter.broker.protocol";
    let name = match typed.optional_text(NAME)? {
        Some(_) if typed.is_set(PROTOCOL) => {
            return Err(ConfigError::Rejected(format!(
                "Only one of {NAME} and {PROTOCOL} should be set."
            )));
        }
        Some(name) => name.to_uppercase(),
        None => typed.text(PROTOCOL)?,
    };
    if !protocols.contains_key(&name) {
        return Err(ConfigError::Rejected(format!(
            "Listener with name {name} defined in {NAME} not found in \
             listener.security.protocol.map."
        )));
    }
    let names: Vec<&str> = match advertised {
        AdvertisedListeners::Fixed(fixed) => fixed.iter().map(|l| l.name.as_str()).collect(),
        AdvertisedListeners::Auto => {
            let broker = listeners.iter().filter(|l| l.role == ListenerRole::Broker);
            broker.map(|l| l.name.as_str()).collect()
        }
    };
    if !names.contains(&name.as_str()) {
        return Err(ConfigError::Rejected(format!(
            "{NAME} must be a listener name defined in advertised.listeners. The valid options \
             based on currently configured listeners are {}",
            names.join(",")
        )));
    }
    Ok(name)
}

#[cfg(test)]
mod tests;
