//! The schema registry's configuration: its listener, who may use it, and when it takes over `_schemas`.

use std::ops::Deref;

use crate::error::ConfigError;
use crate::http_service::SCHEMA_REGISTRY;
use crate::listener::Listeners;
use crate::security::SecurityConfig;
use crate::service_listener::ServiceListener;
use crate::typed::TypedValues;

pub const LISTENER: &str = "ottla.schema.registry.listener";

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
    pub http: ServiceListener,
    pub takeover: Takeover,
}

impl Deref for RegistryConfig {
    type Target = ServiceListener;

    fn deref(&self) -> &ServiceListener {
        &self.http
    }
}

impl RegistryConfig {
    pub(crate) fn from_typed(
        typed: TypedValues<'_>,
        listeners: &Listeners,
        security: &SecurityConfig,
    ) -> Result<Option<Self>, ConfigError> {
        let http = ServiceListener::from_typed(SCHEMA_REGISTRY, typed, listeners, security)?;
        let Some(http) = http else { return Ok(None) };
        Ok(Some(Self {
            http,
            takeover: match typed.text("ottla.schema.registry.takeover")?.as_str() {
                "first-write" => Takeover::FirstWrite,
                _ => Takeover::Start,
            },
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Scope;
    use crate::layers::Values;

    const SASL_LISTENER: &str = "ottla.schema.registry.sasl.listener";
    const ALLOWED_HOSTS: &str = "ottla.schema.registry.allowed.hosts";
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
