//! Builds the client's TLS and SASL configuration from settings with Java's or librdkafka's names.
//!
//! The protocols are implemented in `ottla_authentication`.
//! Invariant: no message contains a password.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_authentication::tls::{HostCheck, TlsClient};
use ottla_authentication::{ClientSecurity, SecurityProblem, Stream};
use ottla_client::handshake::{AsyncStream, Diagnosis, Handshake, HandshakeFuture};
use ottla_config::Secret;
use ottla_config::security::{ClientAuth, KeyStoreConfig, KeyStoreFormat, TlsConfig};
use ottla_config::value::split_list;
use ottla_security::jaas::LoginModule;
use ottla_security::sasl::Mechanism;
use ottla_security::sasl::client::Login;
use tokio::net::TcpStream;

use crate::failure::Failure;
use crate::file::{SECRET_BYTES_MAX, read_input};
use crate::settings::Settings;

#[derive(Debug)]
struct SecureConnector(ClientSecurity);

impl Handshake for SecureConnector {
    fn perform<'a>(&'a self, host: &'a str, stream: TcpStream) -> HandshakeFuture<'a> {
        Box::pin(async move {
            let stream = self.0.handshake(host, Stream::Tcp(stream)).await?;
            Ok(Box::new(stream) as Box<dyn AsyncStream>)
        })
    }

    fn explain(&self, error: &std::io::Error) -> Option<Diagnosis> {
        let SecurityProblem { mut cause, hint } = SecurityProblem::from_io_error(error)?;
        if let Some(login) = &self.0.login
            && error.kind() == std::io::ErrorKind::PermissionDenied
            && !login.user.is_empty()
        {
            let reason = cause.strip_prefix("Authentication failed: ").unwrap_or(&cause);
            cause = format!("authentication failed for user {}: {reason}", login.user);
        }
        Some(Diagnosis { cause, hint })
    }

    fn is_tls_only(&self) -> bool {
        self.0.login.is_none()
    }
}

/// The connector that commands use for `security.protocol`; `None` for PLAINTEXT.
pub(crate) fn connector(settings: &Settings) -> Result<Option<Arc<dyn Handshake>>, Failure> {
    Ok(client_security(settings)?
        .map(|security| Arc::new(SecureConnector(security)) as Arc<dyn Handshake>))
}

/// The TLS and SASL configuration as separate parts; `None` for PLAINTEXT.
pub(crate) fn client_security(settings: &Settings) -> Result<Option<ClientSecurity>, Failure> {
    let protocol = settings.get("security.protocol").unwrap_or("PLAINTEXT").to_uppercase();
    let (tls, sasl) = match protocol.as_str() {
        "PLAINTEXT" => return Ok(None),
        "SSL" => (true, false),
        "SASL_PLAINTEXT" => (false, true),
        "SASL_SSL" => (true, true),
        other => {
            return Err(Failure::usage(format!(
                "security.protocol={other}: there is no such protocol"
            ))
            .fix("PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"));
        }
    };
    Ok(Some(ClientSecurity {
        tls: tls.then(|| tls_client(settings)).transpose()?,
        login: sasl.then(|| sasl_login(settings)).transpose()?,
    }))
}

pub(crate) fn tls_client(settings: &Settings) -> Result<TlsClient, Failure> {
    let config = TlsConfig {
        key_store: key_store(settings)?,
        key_password: settings.get("ssl.key.password").map(Secret::new),
        trust_store: trust_store(settings)?,
        client_auth: ClientAuth::None,
        protocols: list_setting(settings, "ssl.enabled.protocols")
            .unwrap_or_else(|| split_list("TLSv1.2,TLSv1.3")),
        cipher_suites: list_setting(settings, "ssl.cipher.suites").unwrap_or_default(),
        trusts_chain: false,
        mapping_rules: "DEFAULT".to_owned(),
    };
    let check = match settings.get("ssl.endpoint.identification.algorithm") {
        Some("" | "none") => HostCheck::Off,
        _ => HostCheck::Strict,
    };
    TlsClient::new(&config, check).map_err(|error| Failure::usage(error.to_string()))
}

fn list_setting(settings: &Settings, name: &str) -> Option<Vec<String>> {
    settings.get(name).map(split_list).filter(|items| !items.is_empty())
}

/// Java's trust store, librdkafka's file or directory of PEM files, or PEM in the setting itself.
fn trust_store(settings: &Settings) -> Result<Option<KeyStoreConfig>, Failure> {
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

/// A warning for each unreadable file, if `ssl.ca.location` is a directory.
pub(super) fn ca_warnings(settings: &Settings) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(path) = settings.get("ssl.ca.location") {
        // An error is reported if TLS is used.
        read_ca_directory(Path::new(path), &mut warnings).ok();
    }
    warnings
}

/// The PEM certificates of a directory. An unreadable file is only a warning: another may have the CA.
fn read_ca_directory(directory: &Path, warnings: &mut Vec<String>) -> Result<String, Failure> {
    let failed =
        |error: std::io::Error| Failure::usage(format!("{}: {error}", directory.display()));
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
        return Err(Failure::usage(format!("ssl.ca.location: {} {cause}", directory.display())));
    }
    Ok(certificates.join("\n"))
}

fn java_store(settings: &Settings, name: &str) -> Option<KeyStoreConfig> {
    let setting = |part: &str| settings.get(&format!("{name}.{part}"));
    let path = PathBuf::from(setting("location")?);
    let is_pem = setting("type").is_some_and(|kind| kind.eq_ignore_ascii_case("PEM"));
    let format = if is_pem { KeyStoreFormat::Pem } else { KeyStoreFormat::Java };
    Some(KeyStoreConfig::File { path, format, password: setting("password").map(Secret::new) })
}

/// Java's key store, or a certificate and a key of which each is a PEM file or PEM in the setting itself.
fn key_store(settings: &Settings) -> Result<Option<KeyStoreConfig>, Failure> {
    let pem = |file: &str, inline: &str| match settings.get(file) {
        Some(path) => read_input(path.as_ref(), SECRET_BYTES_MAX)
            .map(|text| Some(Secret::new(text)))
            .map_err(|failure| Failure::usage(format!("{path}: {}", failure.message))),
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

fn sasl_login(settings: &Settings) -> Result<Login, Failure> {
    let name = settings.get("sasl.mechanism").unwrap_or("GSSAPI");
    let mechanism = Mechanism::from_name(name).ok_or_else(|| {
        Failure::usage(format!("sasl.mechanism={name} is not supported"))
            .fix("-X sasl.mechanism=SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER")
    })?;
    let line = settings.get("sasl.jaas.config").map(LoginModule::parse).transpose();
    let module = line.map_err(|error| Failure::usage(format!("sasl.jaas.config: {error}")))?;
    let option = |name: &str| module.as_ref().and_then(|module| module.options.get(name).cloned());
    let user = settings.get("sasl.username").map(str::to_owned).or_else(|| option("username"));
    let secret = settings.get("sasl.password").map(str::to_owned).or_else(|| option("password"));
    match (mechanism, user, secret) {
        (Mechanism::OAuthBearer, _, Some(secret)) => {
            Ok(Login { mechanism, user: String::new(), secret, is_delegated: false })
        }
        (Mechanism::OAuthBearer, ..) => {
            Err(Failure::usage("OAUTHBEARER needs a token: -X sasl.password=TOKEN"))
        }
        (_, Some(user), Some(secret)) => {
            let is_delegated =
                option("tokenauth").is_some_and(|is| is.eq_ignore_ascii_case("true"));
            Ok(Login { mechanism, user, secret, is_delegated })
        }
        _ => Err(Failure::usage(format!("{name} needs sasl.username and sasl.password")).fix(
            "set them in the --command-config file, or as OTTLA_SASL_USERNAME and \
             OTTLA_SASL_PASSWORD",
        )),
    }
}
