//! Access to the values of client settings, and the syntax of addresses.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::Path;

use ottla_config::providers::Lookup;

/// Gives config providers access to the environment and files of this process.
pub const SYSTEM_LOOKUP: Lookup = Lookup {
    variable: |name| std::env::var(name).ok(),
    read: |path| std::fs::read(path).map_err(|error| error.to_string()),
    real_path: |path| std::fs::canonicalize(path).map_err(|error| error.to_string()),
};

/// Normalized values, by the names in [`KEYS`](crate::keys::KEYS).
pub trait Values {
    fn get(&self, name: &str) -> Option<&str>;

    /// Reads a PEM file that a value names.
    fn read_text(&self, path: &Path) -> Result<String, String>;

    /// The JAAS config to use if the settings have no credentials.
    fn default_jaas_config(&self) -> Result<Option<String>, String> {
        Ok(None)
    }
}

/// A setting is missing or invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingsError {
    pub message: String,
    pub fix: Option<&'static str>,
}

impl SettingsError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), fix: None }
    }

    pub(crate) fn fix(self, fix: &'static str) -> Self {
        Self { fix: Some(fix), ..self }
    }
}

/// Parses `bootstrap.servers` into `host:port` addresses.
pub fn parse_bootstrap(list: &str) -> Result<Vec<String>, SettingsError> {
    let entries = list.split([',', ' ']).map(str::trim).filter(|entry| !entry.is_empty());
    let addresses: Vec<String> = entries.map(parse_address).collect::<Result<_, _>>()?;
    if addresses.is_empty() {
        return Err(SettingsError::new("the list of bootstrap servers is empty"));
    }
    Ok(addresses)
}

/// Applies `client.dns.lookup` to the bootstrap servers. Kerberos needs the name that is in the broker's
/// principal, and not an alias. It may wait for DNS.
pub fn canonical_addresses(settings: &dyn Values, addresses: Vec<String>) -> Vec<String> {
    let lookup = settings.get("client.dns.lookup").unwrap_or_default();
    if !lookup.eq_ignore_ascii_case("resolve_canonical_bootstrap_servers_only") {
        return addresses;
    }
    let mut all = Vec::new();
    for address in addresses {
        let resolved = address.to_socket_addrs().into_iter().flatten();
        let names = Vec::from_iter(resolved.filter_map(canonical_address));
        for name in if names.is_empty() { vec![address] } else { names } {
            if !all.contains(&name) {
                all.push(name);
            }
        }
    }
    all
}

/// As in Java, the name must lead back to the address.
fn canonical_address(address: SocketAddr) -> Option<String> {
    let name = format!("{}:{}", dns_lookup::lookup_addr(&address.ip()).ok()?, address.port());
    name.to_socket_addrs().ok()?.any(|found| found == address).then_some(name)
}

/// Parses `host`, `host:port` or `[::1]:port`, and adds the default port if it is missing.
fn parse_address(text: &str) -> Result<String, SettingsError> {
    let plain = text.split_once("://").map_or(text, |(_, rest)| rest);
    let invalid =
        || SettingsError::new(format!("\"{text}\" is not a valid address: write HOST:PORT"));
    let (host, port) = match plain.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && !port.contains(']') => (host, port),
        Some(("", _)) => return Err(invalid()),
        _ => (plain, "9092"),
    };
    let port: u16 = port.parse().map_err(|_| invalid())?;
    let bare_ipv6 = host.contains(':') && !host.starts_with('[');
    if bare_ipv6 || host.contains(char::is_whitespace) {
        return Err(invalid());
    }
    Ok(format!("{host}:{port}"))
}

#[cfg(test)]
impl Values for Vec<(&str, &str)> {
    fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(key, _)| *key == name).map(|(_, value)| *value)
    }

    fn read_text(&self, _: &Path) -> Result<String, String> {
        Err("no such file".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_completed() {
        for (text, expected) in [
            ("host", Some("host:9092")),
            ("host:1", Some("host:1")),
            ("[::1]:9093", Some("[::1]:9093")),
            ("[::1]", Some("[::1]:9092")),
            ("PLAINTEXT://host:5", Some("host:5")),
            ("host:port", None),
            ("::1", None),
            (":9092", None),
        ] {
            assert_eq!(parse_address(text).ok().as_deref(), expected, "{text}");
        }
    }
}
