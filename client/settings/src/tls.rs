//! Builds a client's TLS configuration from settings with Java's or librdkafka's names.

use std::path::{Path, PathBuf};

use ottla_authentication::tls::{HostCheck, TlsClient};
use ottla_config::Secret;
use ottla_config::security::{ClientAuth, KeyStoreConfig, KeyStoreFormat, TlsConfig};
use ottla_config::value::split_list;

use crate::values::{SettingsError, Values};

pub fn tls_client(settings: &dyn Values) -> Result<TlsClient, SettingsError> {
    let config = TlsConfig {
        key_store: key_store(settings)?,
        key_password: settings.get("ssl.key.password").map(Secret::new),
        trust_store: trust_store(settings)?,
        client_auth: ClientAuth::None,
        protocols: list_setting(settings, "ssl.enabled.protocols")
            .unwrap_or_else(|| split_list("TLSv1.2,TLSv1.3")),
        cipher_suites: list_setting(settings, "ssl.cipher.suites")
            .filter(|_| !has_openssl_suites(settings))
            .unwrap_or_default(),
        trusts_chain: false,
        mapping_rules: "DEFAULT".to_owned(),
    };
    let check = match settings.get("ssl.endpoint.identification.algorithm") {
        Some("" | "none") => HostCheck::Off,
        _ => HostCheck::Strict,
    };
    TlsClient::new(&config, check).map_err(|error| SettingsError::new(error.to_string()))
}

fn list_setting(settings: &dyn Values, name: &str) -> Option<Vec<String>> {
    settings.get(name).map(split_list).filter(|items| !items.is_empty())
}

/// Java's trust store, librdkafka's file or directory of PEM files, or PEM in the setting itself.
fn trust_store(settings: &dyn Values) -> Result<Option<KeyStoreConfig>, SettingsError> {
    let inline = |text: &str| KeyStoreConfig::Inline { certificates: Secret::new(text), key: None };
    Ok(
        match (
            java_store(settings, "ssl.truststore"),
            settings.get("ssl.ca.location").map(PathBuf::from),
        ) {
            (Some(store), _) => Some(store),
            (None, Some(path)) if path.is_dir() => {
                Some(inline(&read_ca_directory(&path, &mut Vec::new())?))
            }
            (None, Some(path)) => {
                Some(KeyStoreConfig::File { path, format: KeyStoreFormat::Pem, password: None })
            }
            (None, None) => settings.get("ssl.truststore.certificates").map(inline),
        },
    )
}

fn has_openssl_suites(settings: &dyn Values) -> bool {
    let suites = settings.get("ssl.cipher.suites").unwrap_or_default();
    !suites.is_empty() && (!suites.starts_with("TLS_") || suites.contains(':'))
}

/// Warnings for ignored cipher suites, and for unreadable files if `ssl.ca.location` is a directory.
pub fn warnings(settings: &dyn Values) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(path) = settings.get("ssl.ca.location") {
        // An error is reported if TLS is used.
        read_ca_directory(Path::new(path), &mut warnings).ok();
    }
    if has_openssl_suites(settings) {
        let warning = "ssl.cipher.suites has no effect: write Java's names, not OpenSSL's";
        warnings.push(warning.to_owned());
    }
    warnings
}

/// The PEM certificates of a directory. An unreadable file is only a warning: another may have the CA.
fn read_ca_directory(
    directory: &Path,
    warnings: &mut Vec<String>,
) -> Result<String, SettingsError> {
    let failed =
        |error: std::io::Error| SettingsError::new(format!("{}: {error}", directory.display()));
    let mut certificates = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        if path.metadata().is_ok_and(|found| !found.is_file()) {
            continue;
        }
        match std::fs::read(&path).as_deref().map(String::from_utf8_lossy) {
            Ok(text) if text.contains("BEGIN CERTIFICATE") && !text.contains("PRIVATE KEY") => {
                certificates.push(text.into_owned());
            }
            Ok(_) => {}
            Err(error) => {
                warnings.push(format!("ssl.ca.location: {} is skipped: {error}", path.display()))
            }
        }
    }
    if certificates.is_empty() {
        let cause = "has no readable PEM file with certificates and without a private key";
        return Err(SettingsError::new(format!(
            "ssl.ca.location: {} {cause}",
            directory.display()
        )));
    }
    Ok(certificates.join("\n"))
}

fn java_store(settings: &dyn Values, name: &str) -> Option<KeyStoreConfig> {
    let setting = |part: &str| settings.get(&format!("{name}.{part}"));
    let path = PathBuf::from(setting("location")?);
    let is_pem = setting("type").is_some_and(|kind| kind.eq_ignore_ascii_case("PEM"));
    let format = if is_pem { KeyStoreFormat::Pem } else { KeyStoreFormat::Java };
    Some(KeyStoreConfig::File { path, format, password: setting("password").map(Secret::new) })
}

/// Java's key store, or a certificate and a key of which each is a PEM file or PEM in the setting itself.
fn key_store(settings: &dyn Values) -> Result<Option<KeyStoreConfig>, SettingsError> {
    let pem = |file: &str, inline: &str| match settings.get(file) {
        Some(path) => settings
            .read_text(path.as_ref())
            .map(|text| Some(Secret::new(text)))
            .map_err(|cause| SettingsError::new(format!("{path}: {cause}"))),
        None => Ok(settings.get(inline).map(Secret::new)),
    };
    let java = java_store(settings, "ssl.keystore");
    if java.is_some() && settings.get("ssl.certificate.location").is_none() {
        return Ok(java);
    }
    let Some(certificates) = pem("ssl.certificate.location", "ssl.keystore.certificate.chain")?
    else {
        return Ok(None);
    };
    Ok(Some(KeyStoreConfig::Inline {
        certificates,
        key: pem("ssl.key.location", "ssl.keystore.key")?,
    }))
}
