//! The listener of an HTTP service for the broker's users: its address, TLS and logins.
//!
//! Invariant: if any listener for clients requires authentication, so does the service, unless the operator
//! allows anonymous requests.

use std::net::IpAddr;

use crate::error::ConfigError;
use crate::http_listener::HttpListener;
use crate::http_service::HttpService;
use crate::listener::Listeners;
use crate::security::{ClientAuth, ListenerSecurity, SecurityConfig};
use crate::typed::TypedValues;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceListener {
    pub service: HttpService,
    pub listener: HttpListener,
    pub is_tls: bool,
    /// Whether a free port replaces one that is in use.
    pub port_fallback: bool,
    pub connections_max: u32,
    pub requires_login: bool,
    /// The listener whose SASL mechanisms check passwords and tokens.
    pub sasl_listener: Option<String>,
    pub allowed_hosts: Vec<String>,
}

impl ServiceListener {
    pub(crate) fn from_typed(
        service: HttpService,
        typed: TypedValues<'_>,
        listeners: &Listeners,
        security: &SecurityConfig,
    ) -> Result<Option<Self>, ConfigError> {
        let text = typed.text(&service.key("listener"))?;
        let Some(listener) = HttpListener::parse(&service.key("listener"), &text)? else {
            return Ok(None);
        };
        let clients: Vec<(&str, &ListenerSecurity)> = listeners
            .broker_listeners()
            .filter_map(|client| Some((client.name.as_str(), security.listener(&client.name)?)))
            .collect();
        // A node that is only a controller has no listener for clients, and so no users.
        let is_secured =
            clients.is_empty() || clients.iter().any(|(_, client)| client.requires_auth());
        let wanted = typed.text(&service.key("sasl.listener"))?;
        let sasl = clients.iter().find(|(name, client)| {
            client.has_http_logins() && (wanted.is_empty() || name.eq_ignore_ascii_case(&wanted))
        });
        if sasl.is_none() && !wanted.is_empty() {
            return Err(ConfigError::invalid(
                service.key("sasl.listener"),
                wanted,
                "name a client listener that uses SASL with passwords or tokens",
            ));
        }
        let allowed_hosts = typed.list(&service.key("allowed.hosts"))?;
        let is_invalid =
            |host: &&String| host.contains([':', '/', '*']) && host.parse::<IpAddr>().is_err();
        if let Some(host) = allowed_hosts.iter().find(is_invalid) {
            let reason = "write host names without a scheme, port or wildcard";
            return Err(ConfigError::invalid(service.key("allowed.hosts"), host.as_str(), reason));
        }
        Ok(Some(Self {
            service,
            listener,
            is_tls: text.starts_with("https://"),
            port_fallback: typed.boolean(&service.key("port.fallback"))?,
            connections_max: typed.count(&service.key("max.connections"))?,
            requires_login: is_secured && !typed.boolean(&service.key("allow.anonymous"))?,
            sasl_listener: sasl.map(|(name, _)| (*name).to_owned()),
            allowed_hosts,
        }))
    }

    /// What is unsafe or unusable about a listener that other machines can reach.
    #[must_use]
    pub fn warning(&self, security: &SecurityConfig) -> Option<String> {
        let host = self.listener.host.as_str();
        if host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()) {
            return None;
        }
        let tls = security
            .listener(self.service.listener_name)
            .filter(|_| self.is_tls)
            .and_then(|own| own.tls.as_ref());
        let certificates = tls.map_or(ClientAuth::None, |tls| tls.client_auth);
        if !self.requires_login
            && certificates != ClientAuth::Required
            && security.authorizer.is_none()
        {
            Some(format!(
                "anyone who reaches the {} can {}",
                self.service.name, self.service.exposure
            ))
        } else if self.sasl_listener.is_some() && !self.is_tls {
            Some(
                "clients send their passwords unencrypted: write the address with https://"
                    .to_owned(),
            )
        } else if self.requires_login
            && self.sasl_listener.is_none()
            && certificates == ClientAuth::None
        {
            Some(format!(
                "no client can authenticate: write the address with https://, and set \
                 listener.name.{}.ssl.client.auth=required",
                self.service.listener_name.to_lowercase()
            ))
        } else {
            None
        }
    }
}
