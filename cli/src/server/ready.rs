//! The message that a server prints when it is ready: a text banner, or a JSON line for test harnesses.
//!
//! It also logs warnings that matter in production, and notifies the service manager. Nothing is printed
//! before the sockets accept connections.
//! Invariant: the JSON is one line on stdout.

use std::io::{IsTerminal, Write};
use std::net::SocketAddr;
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;
use std::time::Duration;

use ottla_config::BrokerConfig;
use ottla_config::listener::SecurityProtocol;
use ottla_testkit::StartedBroker;
use serde::Serialize;

use super::config::ServerConfig;
use super::{Mode, ReadyFormat};
use crate::profile::selection;
use crate::units;

#[derive(Serialize, Debug, Default)]
pub(super) struct ReadyMessage {
    bootstrap: String,
    /// `None` if the HTTP listener is disabled.
    http: Option<String>,
    /// The URL of the web console.
    #[serde(skip_serializing_if = "Option::is_none")]
    console: Option<String>,
    /// The URL of the first broker's schema registry.
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_registry: Option<String>,
    /// The registry URL of every broker, for tests that stop brokers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    schema_registries: Vec<String>,
    /// The URL of the first broker's Iceberg catalog.
    #[serde(skip_serializing_if = "Option::is_none")]
    iceberg_catalog: Option<String>,
    /// The catalog URL of every broker.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    iceberg_catalogs: Vec<String>,
    /// The URL of the first broker's REST API.
    #[serde(skip_serializing_if = "Option::is_none")]
    rest_url: Option<String>,
    /// The REST API's URL on every broker.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    rest_urls: Vec<String>,
    /// Holds the tables of in-memory brokers, and exists only with a table. The server removes it at exit; a
    /// caller that kills the server has to remove it.
    #[serde(skip_serializing_if = "Option::is_none")]
    temporary_directory: Option<String>,
    /// The URL of the test control API, including its key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) control: Option<String>,
    /// The address of the cluster that `dev --mirror` copies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) mirror: Option<String>,
    pid: u32,
    cluster_id: String,
    node_id: i32,
    listeners: Vec<Listener>,
    /// The data directories; `None` for in-memory storage.
    data: Option<String>,
    mode: &'static str,
    start_ms: f64,
    warnings: Vec<String>,
    /// The connection flags for the example commands in the banner.
    #[serde(skip)]
    options: String,
}

#[derive(Serialize, Debug)]
struct Listener {
    name: String,
    address: String,
    /// The advertised address, if the configuration sets a different one.
    #[serde(skip_serializing_if = "Option::is_none")]
    advertised: Option<String>,
}

impl ReadyMessage {
    /// Builds the message for one broker, or for several that form a cluster.
    pub(super) fn new(
        brokers: &[StartedBroker],
        configured: &[ServerConfig],
        mode: Mode,
        elapsed: Duration,
    ) -> Self {
        let listeners = brokers.iter().zip(configured).flat_map(|(broker, config)| {
            broker.listeners.iter().map(|(name, address)| Listener {
                name: name.clone(),
                address: address.clone(),
                advertised: advertised(config.value("advertised.listeners"), name)
                    .filter(|public| public != address),
            })
        });
        let listeners = listeners.collect();
        let (Some(broker), Some(config)) = (brokers.first(), configured.first()) else {
            return Self::default();
        };
        let bootstrap = StartedBroker::bootstrap_of(brokers);
        let options = connection_flags(config, &bootstrap);
        let bound = broker
            .listeners
            .iter()
            .filter_map(|(name, address)| Some((Arc::from(name.as_str()), address.parse().ok()?)));
        let bound: Vec<(Arc<str>, SocketAddr)> = bound.collect();
        let is_secure =
            config.value("ottla.http.listener").is_some_and(|url| url.starts_with("https"));
        let scheme = if is_secure { "https" } else { "http" };
        let data = |config: &ServerConfig| {
            let directories = config.value("log.dirs").or_else(|| config.value("log.dir"));
            directories.unwrap_or_default().to_owned()
        };
        let urls = |url: fn(&StartedBroker) -> Option<String>| -> Vec<String> {
            brokers.iter().filter_map(url).collect()
        };
        let temporary = config.temporary_tables.as_ref();
        Self {
            bootstrap,
            http: broker.http.as_ref().map(|address| format!("{scheme}://{address}")),
            console: broker.console.clone(),
            schema_registry: broker.schema_registry.clone(),
            schema_registries: urls(|broker| broker.schema_registry.clone()),
            iceberg_catalog: broker.iceberg_catalog.clone(),
            iceberg_catalogs: urls(|broker| broker.iceberg_catalog.clone()),
            rest_url: broker.rest_url.clone(),
            rest_urls: urls(|broker| broker.rest_url.clone()),
            temporary_directory: temporary.map(|tables| tables.path().display().to_string()),
            control: None,
            mirror: None,
            pid: std::process::id(),
            cluster_id: broker.cluster_id.clone(),
            node_id: broker.node_id,
            listeners,
            data: (!config.in_memory)
                .then(|| configured.iter().map(data).collect::<Vec<_>>().join(",")),
            mode: match mode {
                Mode::Dev { .. } => "dev",
                Mode::Serve => "serve",
            },
            start_ms: (elapsed.as_secs_f64() * 10_000.0).round() / 10.0,
            warnings: match mode {
                Mode::Serve => warnings(config, &bound),
                Mode::Dev { .. } => Vec::new(),
            },
            options,
        }
    }

    /// Writes the message to stdout. Write errors are ignored: a closed stdout must not affect the server.
    pub(super) fn print(&self, print: Option<ReadyFormat>) {
        let terminal = std::io::stdout().is_terminal();
        let text =
            match print.unwrap_or(if terminal { ReadyFormat::Text } else { ReadyFormat::Json }) {
                ReadyFormat::Json => serde_json::to_string(self).unwrap_or_default() + "\n",
                ReadyFormat::Text => self.text(),
            };
        let mut out = std::io::stdout().lock();
        out.write_all(text.as_bytes()).and_then(|()| out.flush()).ok();
        drop(out);
        for warning in &self.warnings {
            tracing::warn!("{warning}");
        }
    }

    fn text(&self) -> String {
        let data = self.data.as_deref().unwrap_or("in memory, lost on exit");
        let elapsed = if self.start_ms < 1000.0 {
            format!("{:.0} ms", self.start_ms.max(1.0))
        } else {
            units::duration(Duration::from_secs_f64(self.start_ms / 1000.0))
        };
        let mut text = format!("ready in {elapsed}\n");
        for listener in &self.listeners {
            let suffix = listener.advertised.as_ref();
            let suffix =
                suffix.map_or_else(String::new, |suffix| format!(", advertised as {suffix}"));
            text.push_str(&format!(
                "  kafka    {} ({}){suffix}\n",
                listener.address, listener.name
            ));
        }
        if let Some(registry) = &self.schema_registry {
            text.push_str(&format!("  schemas  {registry}\n"));
        }
        if let Some(catalog) = &self.iceberg_catalog {
            text.push_str(&format!("  iceberg  {catalog}\n"));
        }
        if let Some(rest) = &self.rest_url {
            text.push_str(&format!("  rest     {rest}\n"));
        }
        if let Some(console) = &self.console {
            text.push_str(&format!("  console  {console}\n"));
        }
        if let Some(http) = &self.http {
            text.push_str(&format!("  http     {http}/metrics\n"));
        }
        if let Some(control) = &self.control {
            text.push_str(&format!("  control  {control}\n"));
        }
        text.push_str(&format!("  data     {data}\n"));
        text.push_str(&format!("  cluster  {}, node {}\n", self.cluster_id, self.node_id));
        let option = &self.options;
        if let Some(source) = &self.mirror {
            text.push_str(&format!(
                "  mirror   source, a copy of {source}\n\n  ottla mirror status --wait{option}\n"
            ));
        } else if self.mode == "dev" {
            text.push_str(&format!(
                "\n  seq 3 | ottla produce hello{option}\n  ottla consume hello -e{option}\n"
            ));
        }
        text
    }
}

/// Notifies a waiting service manager (systemd with `Type=notify`) that the server is ready.
pub(super) fn notify_service_manager() {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else { return };
    let sent = UnixDatagram::unbound().and_then(|from| from.send_to(b"READY=1", &socket));
    if let Err(error) = sent {
        tracing::warn!(%error, "cannot notify the service manager that this node is ready");
    }
}

fn connection_flags(config: &ServerConfig, bootstrap: &str) -> String {
    match &config.client_config {
        Some(file) => format!(" --command-config {}", file.display()),
        // With a profile, a command without an address would go to the profile's cluster.
        None if bootstrap.ends_with(":9092") && !selection::has_default(&super::environment()) => {
            String::new()
        }
        None => format!(" -b {bootstrap}"),
    }
}

/// The address that `advertised.listeners` has for a listener.
fn advertised(setting: Option<&str>, listener: &str) -> Option<String> {
    let mut all = setting?.split(',').filter_map(|one| one.trim().split_once("://"));
    let (_, address) = all.find(|(name, _)| name.eq_ignore_ascii_case(listener))?;
    Some(address.to_owned())
}

/// Warnings about this configuration for the operator.
fn warnings(config: &ServerConfig, bound: &[(Arc<str>, SocketAddr)]) -> Vec<String> {
    let mut warnings = Vec::new();
    if config.value("ottla.durability") == Some("page-cache") {
        warnings.push(
            "ottla.durability=page-cache: an acknowledged record can be lost when the machine \
             stops"
                .to_owned(),
        );
    }
    let open = config.loaded.broker_config().map(|broker| open_listeners(&broker, bound));
    warnings.extend(open.unwrap_or_default().into_iter().map(|name| {
        format!(
            "listener {name} has no TLS or authentication and is reachable from other machines: anyone \
             there can read and write every topic"
        )
    }));
    warnings
}

/// The listeners that give unauthenticated clients on other machines full access.
fn open_listeners(config: &BrokerConfig, bound: &[(Arc<str>, SocketAddr)]) -> Vec<String> {
    let requires_acls = config.security.authorizer.as_ref().is_some_and(|authorizer| {
        !authorizer.allow_without_acl && !authorizer.super_users.contains("User:ANONYMOUS")
    });
    let is_plain = |name: &str| {
        let mut clients = config.listeners.broker_listeners();
        clients.any(|listener| {
            listener.name == name && listener.protocol == SecurityProtocol::Plaintext
        })
    };
    let open = bound
        .iter()
        .filter(|(name, address)| !requires_acls && !address.ip().is_loopback() && is_plain(name));
    open.map(|(name, _)| name.to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listeners_open_to_other_machines_cause_a_warning() {
        let open = |pairs: &[(&str, &str)], host: &str| {
            let values = pairs.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
            let layers = ottla_config::ConfigLayers::from_static(values.collect());
            let config = BrokerConfig::from_layers(&layers).expect("valid");
            let bound = |listener: &ottla_config::listener::Listener| {
                (
                    Arc::from(listener.name.as_str()),
                    format!("{host}:1").parse().expect("an address"),
                )
            };
            let bound: Vec<_> = config.listeners.listeners.iter().map(bound).collect();
            open_listeners(&config, &bound)
        };
        let map = ("listener.security.protocol.map", "IN:PLAINTEXT,OUT:SSL,C:PLAINTEXT");
        let listeners = ("listeners", "IN://:1,OUT://:2,C://:3");
        let names = [("inter.broker.listener.name", "IN"), ("controller.listener.names", "C")];
        let all = [map, listeners, names[0], names[1]];
        assert_eq!(open(&all, "0.0.0.0"), ["IN"]);
        assert!(open(&all, "127.0.0.1").is_empty());
        let class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        let guarded = [&all[..], &[("authorizer.class.name", class)]].concat();
        assert!(open(&guarded, "0.0.0.0").is_empty());
        let anybody = [&guarded[..], &[("super.users", "User:ANONYMOUS")]].concat();
        assert_eq!(open(&anybody, "0.0.0.0"), ["IN"]);
    }

    #[test]
    fn the_banner_shows_advertised_addresses() {
        let public = advertised(Some("A://h:1, Plaintext://kafka.example:9092"), "PLAINTEXT");
        assert_eq!(public.as_deref(), Some("kafka.example:9092"));
        assert_eq!(advertised(Some("auto"), "PLAINTEXT"), None);
        let address = "0.0.0.0:9092".to_owned();
        let listener = Listener { name: "PLAINTEXT".to_owned(), address, advertised: public };
        let ready = ReadyMessage { listeners: vec![listener], ..ReadyMessage::default() };
        let line = "  kafka    0.0.0.0:9092 (PLAINTEXT), advertised as kafka.example:9092\n";
        assert!(ready.text().contains(line), "{}", ready.text());
    }
}
