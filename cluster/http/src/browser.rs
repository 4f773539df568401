//! Refuses requests that a web page makes through its visitor's browser.
//!
//! A browser sends `Origin` with every write and every cross-site read; serializers never send it. After DNS
//! rebinding a read has no `Origin`, but its `Host` is a public name that the page's owner controls.

use std::net::IpAddr;

use hyper::HeaderMap;
use hyper::header::{HOST, HeaderName, ORIGIN, USER_AGENT};
use ottla_config::service_listener::ServiceListener;

/// Suffixes under which no public name can be registered.
const PRIVATE_SUFFIXES: [&str; 5] = [".localhost", ".local", ".localdomain", ".internal", ".svc"];

/// Which requests must name a private or allowed host.
#[derive(Clone, Copy, Debug)]
enum HostCheck {
    /// A rebound name has neither the certificate nor the user's credentials.
    Never,
    /// Serializers on other machines may use any name.
    Browsers,
    Always,
}

#[derive(Debug)]
pub(crate) struct BrowserPolicy {
    allowed_hosts: Vec<String>,
    allowed_hosts_key: String,
    host_check: HostCheck,
}

impl BrowserPolicy {
    pub(crate) fn new(config: &ServiceListener, bound: IpAddr) -> Self {
        let host_check = if config.is_tls || config.requires_login {
            HostCheck::Never
        } else if bound.is_loopback() {
            HostCheck::Always
        } else {
            HostCheck::Browsers
        };
        Self {
            allowed_hosts: config.allowed_hosts.clone(),
            allowed_hosts_key: config.service.key("allowed.hosts"),
            host_check,
        }
    }

    /// The error is the message for the client.
    pub(crate) fn check(&self, headers: &HeaderMap) -> Result<(), String> {
        let header = |name: HeaderName| {
            headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).to_lowercase())
        };
        if let Some(origin) = header(ORIGIN) {
            self.require_allowed("Origin", host_of(&origin))?;
        }
        let is_checked = match self.host_check {
            HostCheck::Never => false,
            HostCheck::Browsers => {
                header(USER_AGENT).is_some_and(|agent| agent.starts_with("mozilla/"))
            }
            HostCheck::Always => true,
        };
        match header(HOST).filter(|host| is_checked && !is_private(host_of(host))) {
            Some(host) => self.require_allowed("Host", host_of(&host)),
            None => Ok(()),
        }
    }

    fn require_allowed(&self, header: &str, host: &str) -> Result<(), String> {
        if self.allowed_hosts.iter().any(|allowed| allowed.eq_ignore_ascii_case(host)) {
            return Ok(());
        }
        Err(format!(
            "the {header} header names {host}, so a web page may have sent this request. To allow \
             it, add that name to {}",
            self.allowed_hosts_key
        ))
    }
}

/// Removes the scheme and the port.
fn host_of(text: &str) -> &str {
    let authority = text.split_once("://").map_or(text, |(_, rest)| rest);
    let host = match authority.strip_prefix('[') {
        Some(ipv6) => ipv6.split(']').next(),
        None => authority.split(':').next(),
    };
    host.unwrap_or_default().trim_end_matches('.')
}

fn is_private(host: &str) -> bool {
    !host.contains('.')
        || host.parse::<IpAddr>().is_ok()
        || PRIVATE_SUFFIXES.iter().any(|suffix| host.ends_with(suffix))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(host_check: HostCheck, headers: &[(HeaderName, &str)]) -> bool {
        let policy = BrowserPolicy {
            allowed_hosts: vec!["UI.example".to_owned()],
            allowed_hosts_key: String::new(),
            host_check,
        };
        let headers = headers.iter().map(|(name, text)| (name.clone(), text.parse().unwrap()));
        policy.check(&headers.collect::<HeaderMap>()).is_ok()
    }

    #[test]
    fn only_allowed_origins_pass() {
        for origin in ["null", "http://localhost", "https://ui.example.other.example"] {
            assert!(!passes(HostCheck::Never, &[(ORIGIN, origin)]), "{origin}");
        }
        assert!(passes(HostCheck::Never, &[(ORIGIN, "https://ui.example:8443")]));
    }

    #[test]
    fn public_host_names_are_refused_where_rebinding_could_work() {
        for host in ["ottla:1", "[::1]:1", "192.0.2.1", "host.docker.internal:1", "ui.example"] {
            assert!(passes(HostCheck::Always, &[(HOST, host)]), "{host}");
        }
        let public = || (HOST, "localhost.other.example:1");
        assert!(!passes(HostCheck::Always, &[public()]));
        assert!(!passes(HostCheck::Browsers, &[public(), (USER_AGENT, "Mozilla/5.0")]));
        assert!(passes(HostCheck::Browsers, &[public(), (USER_AGENT, "Java/21")]));
    }
}
