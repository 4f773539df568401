//! Maps Java's names of TLS versions and cipher suites to rustls.
//!
//! Selects the supported values of `ssl.enabled.protocols` and `ssl.cipher.suites`, and adds no defaults of
//! its own.

use ottla_config::security::TlsConfig;
use rustls::crypto::CryptoProvider;
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use super::{TlsError, algorithms};

const PROTOCOLS: [(&str, &SupportedProtocolVersion); 2] =
    [("TLSv1.3", &TLS13), ("TLSv1.2", &TLS12)];

pub(super) fn versions(
    config: &TlsConfig,
) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    let is_enabled =
        |(name, _): &&(&str, _)| config.protocols.iter().any(|configured| configured == name);
    let found: Vec<_> = PROTOCOLS.iter().filter(is_enabled).map(|(_, version)| *version).collect();
    if found.is_empty() {
        return Err(TlsError::Unsupported {
            setting: "ssl.enabled.protocols",
            values: config.protocols.join(","),
            served: PROTOCOLS.map(|(name, _)| name).join(","),
        });
    }
    Ok(found)
}

pub(super) fn provider(config: &TlsConfig) -> Result<CryptoProvider, TlsError> {
    let mut provider = algorithms::provider();
    if config.cipher_suites.is_empty() {
        return Ok(provider);
    }
    let served: Vec<String> = provider.cipher_suites.iter().map(java_name).collect();
    provider.cipher_suites.retain(|suite| config.cipher_suites.contains(&java_name(suite)));
    if provider.cipher_suites.is_empty() {
        return Err(TlsError::Unsupported {
            setting: "ssl.cipher.suites",
            values: config.cipher_suites.join(","),
            served: served.join(","),
        });
    }
    Ok(provider)
}

fn java_name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replacen("TLS13_", "TLS_", 1)
}

/// A warning for each configured protocol or cipher suite that is not supported.
pub(super) fn config_warnings(config: &TlsConfig) -> Vec<String> {
    let suites: Vec<String> = algorithms::provider().cipher_suites.iter().map(java_name).collect();
    let protocols = config
        .protocols
        .iter()
        .filter(|configured| PROTOCOLS.iter().all(|(name, _)| name != configured));
    let unsupported = config.cipher_suites.iter().filter(|configured| !suites.contains(configured));
    let old = protocols.map(|name| format!("ssl.enabled.protocols: {name} is not supported"));
    old.chain(unsupported.map(|name| format!("ssl.cipher.suites: {name} is not supported")))
        .collect()
}
