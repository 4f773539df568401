//! The schema registry's configuration: its listener, who may use it, and when it takes over `_schemas`.
//!
//! Invariant: if any listener for clients requires authentication, so does the registry, unless the operator
//! allows anonymous requests.

use std::net::IpAddr;

use crate::error::ConfigError;
use crate::http_listener::HttpListener;
use crate::listener::Listeners;
use crate::security::{ClientAuth, ListenerSecurity, REGISTRY, SecurityConfig};
use crate::typed::TypedValues;

pub const LISTENER: &str = "ottla.schema.registry.listener";
const SASL_LISTENER: &str = "ottla.schema.registry.sasl.listener";
const ALLOWED_HOSTS: &str = "ottla.schema.registry.allowed.hosts";

/// When `_schemas` becomes read-only for Kafka clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Takeover {
    Start,
    /// Another registry can use the topic until this one writes to it.
    FirstWrite,
}

/// The settings of a broker that has a registry listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegistryConfig {
    pub listener: HttpListener,
    pub is_tls: bool,
    /// Whether a free port replaces one that is in use.
    pub port_fallback: bool,
    pub connections_max: u32,
    pub requires_login: bool,
    /// The listener whose SASL mechanisms check passwords and tokens.
    pub sasl_listener: Option<String>,
    pub allowed_hosts: Vec<String>,
    pub takeover: Takeover,
}

impl RegistryConfig {
    pub(crate) fn from_typed(
        typed: TypedValues<'_>,
        listeners: &Listeners,
        security: &SecurityConfig,
    ) -> Result<Option<Self>, ConfigError> {
        let text = typed.text(LISTENER)?;
        let Some(listener) = HttpListener::parse(LISTENER, &text)? else { return Ok(None) };
        let clients: Vec<(&str, &ListenerSecurity)> = listeners
            .broker_listeners()
            .filter_map(|client| Some((client.name.as_str(), security.listener(&client.name)?)))
            .collect();
        // A node that is only a controller has no listener for clients, and so no users.
        let is_secured =
            clients.is_empty() || clients.iter().any(|(_, client)| client.requires_auth());
        let wanted = typed.text(SASL_LISTENER)?;
        let sasl = clients.iter().find(|(name, client)| {
            client.sasl.is_some() && (wanted.is_empty() || name.eq_ignore_ascii_case(&wanted))
        });
        if sasl.is_none() && !wanted.is_empty() {
            return Err(ConfigError::invalid(
                SASL_LISTENER,
                wanted,
                "name a client listener that uses SASL",
            ));
        }
        let allowed_hosts = typed.list(ALLOWED_HOSTS)?;
        let is_invalid =
            |host: &&String| host.contains([':', '/', '*']) && host.parse::<IpAddr>().is_err();
        if let Some(host) = allowed_hosts.iter().find(is_invalid) {
            let reason = "write host names without a scheme, port or wildcard";
            return Err(ConfigError::invalid(ALLOWED_HOSTS, host.as_str(), reason));
        }
        Ok(Some(Self {
            listener,
            is_tls: text.starts_with("https://"),
            port_fallback: typed.boolean("ottla.schema.registry.port.fallback")?,
            connections_max: typed.count("ottla.schema.registry.max.connections")?,
            requires_login: is_secured
                && !typed.boolean("ottla.schema.registry.allow.anonymous")?,
            sasl_listener: sasl.map(|(name, _)| (*name).to_owned()),
            allowed_hosts,
            takeover: match typed.text("ottla.schema.registry.takeover")?.as_str() {
                "first-write" => Takeover::FirstWrite,
                _ => Takeover::Start,
            },
        }))
    }

    /// What is unsafe or unusable about a listener that other machines can reach.
    #[must_use]
    pub fn warning(&self, security: &SecurityConfig) -> Option<&'static str> {
        let host = self.listener.host.as_str();
        if host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()) {
            return None;
        }
        let tls =
            security.listener(REGISTRY).filter(|_| self.is_tls).and_then(|own| own.tls.as_ref());
        let certificates = tls.map_or(ClientAuth::None, |tls| tls.client_auth);
        if !self.requires_login
            && certificates != ClientAuth::Required
            && security.authorizer.is_none()
        {
            Some("anyone who reaches the schema registry can change and delete every schema")
        } else if self.sasl_listener.is_some() && !self.is_tls {
            Some("clients send their passwords unencrypted: write the address with https://")
        } else if self.requires_login
            && self.sasl_listener.is_none()
            && certificates == ClientAuth::None
        {
            Some(
                "no client can authenticate: write the address with https://, and set \
                 listener.name.registry.ssl.client.auth=required",
            )
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Scope;
    use crate::layers::Values;

    const MIXED: [(&str, &str); 3] = [
        (LISTENER, ":0"),
        ("listeners", "PLAINTEXT://:1,SASL_PLAINTEXT://:2"),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-256"),
    ];

    fn read(more: &[(&str, &str)]) -> Result<(RegistryConfig, SecurityConfig), ConfigError> {
        let pairs = MIXED.iter().chain(more);
        let values: Values =
            pairs.map(|(key, text)| ((*key).to_owned(), (*text).to_owned())).collect();
        let typed = TypedValues::new(Scope::Broker, &values);
        let listeners = Listeners::from_typed(typed)?;
        let security = SecurityConfig::from_typed(typed, &listeners.listeners)?;
        Ok((RegistryConfig::from_typed(typed, &listeners, &security)?.unwrap(), security))
    }

    #[test]
    fn one_authenticated_listener_makes_the_registry_require_a_login() {
        let (mixed, security) = read(&[]).unwrap();
        assert!(mixed.requires_login && mixed.warning(&security).unwrap().contains("unencrypted"));
        for open in
            [("listeners", "PLAINTEXT://:1"), ("ottla.schema.registry.allow.anonymous", "true")]
        {
            let (open, security) = read(&[open]).unwrap();
            assert!(!open.requires_login && open.warning(&security).unwrap().contains("anyone"));
        }
    }

    #[test]
    fn the_listener_is_one_address_or_url() {
        assert_eq!(read(&[(LISTENER, "http://a:8081/")]).unwrap().0.listener.port, 8081);
        for wrong in ["http://a:1,http://b:2", "HTTPS://a:1", "http://a:1/registry"] {
            assert!(read(&[(LISTENER, wrong)]).unwrap_err().to_string().contains("one address"));
        }
    }

    #[test]
    fn an_invalid_value_names_its_key() {
        for wrong in [(LISTENER, "on"), (SASL_LISTENER, "PLAINTEXT"), (ALLOWED_HOSTS, "http://ui")]
        {
            assert!(read(&[wrong]).unwrap_err().to_string().contains(wrong.0));
        }
    }
}
