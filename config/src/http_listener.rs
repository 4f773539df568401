//! Parses the address of an HTTP listener: the one for metrics and the console, or a service's.

use crate::error::ConfigError;

/// The bind address of an HTTP listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpListener {
    /// A host name, or an IP address without brackets; empty binds all interfaces.
    pub host: String,
    /// 0 picks a free port.
    pub port: u16,
}

impl HttpListener {
    /// Parses `host:port`; an empty string disables the listener.
    pub(crate) fn parse(key: &str, text: &str) -> Result<Option<Self>, ConfigError> {
        let reject = |reason: &str| Err(ConfigError::invalid(key, text, reason));
        if text.is_empty() {
            return Ok(None);
        }
        // `SecurityConfig` handles the TLS that `https://` enables.
        let bare = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://"));
        let address = bare.map_or(text, |rest| rest.trim_end_matches('/'));
        if address.contains([',', '/']) {
            return reject(
                "write one address, as host:port, http://host:port or https://host:port",
            );
        }
        let Some((host, port)) = address.rsplit_once(':') else {
            return reject("write it as host:port, or leave it empty to switch the HTTP port off");
        };
        let Ok(port) = port.parse() else { return reject("the port is not from 0 to 65535") };
        let host = host.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).unwrap_or(host);
        Ok(Some(Self { host: host.to_owned(), port }))
    }
}
