//! Loads the JSON Web Key Set (JWKS) that verifies OAUTHBEARER tokens.
//!
//! The keys come from a file, which is reloaded when it changes, or from an HTTP endpoint. This module does
//! not validate claims.
//! Invariant: without keys, no token is accepted.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_config::Secret;
use ottla_config::security::{
    ClientAuth, KeyStoreConfig, KeyStoreFormat, OAuthBearerConfig, TlsConfig,
};
use ottla_protocol::model::MonoTime;
use ottla_security::jaas::LoginModule;
use ottla_security::sasl::oauth::{Keys, TokenRules};
use parking_lot::Mutex;

use super::SaslSetupError;
use crate::HostEnv;
use crate::file_stamps::FileStamps;
use crate::tls::TlsClient;

mod endpoint;
mod http_get;

use endpoint::JwksEndpoint;

/// The minimum interval between checks of the file. Only authenticating clients trigger a check.
const RELOAD_CHECK_INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);

const NO_KEYS: &str =
    "every OAUTHBEARER login fails, because sasl.oauthbearer.jwks.endpoint.url is not set";

/// The source of the keys.
pub(super) enum JwksSource {
    /// OAUTHBEARER is not enabled.
    Unconfigured,
    /// It is enabled, but no setting names the keys.
    Missing,
    File(PathBuf, Mutex<FileKeys>),
    Server(JwksEndpoint),
}

pub(super) struct FileKeys {
    rules: Arc<TokenRules>,
    stamps: FileStamps,
    checked_at: MonoTime,
    /// Why the last reload failed, if it did.
    error: Option<String>,
}

impl JwksSource {
    /// `module` is the mechanism's JAAS config, which names the trust store for the JWKS endpoint.
    pub(super) fn new(
        config: &OAuthBearerConfig,
        module: Option<&LoginModule>,
        host_env: &HostEnv,
    ) -> Result<Self, SaslSetupError> {
        let Some(url) = config.jwks_url.as_deref() else {
            tracing::warn!("{NO_KEYS}");
            return Ok(Self::Missing);
        };
        config_warnings(config).for_each(|note| tracing::warn!("{note}"));
        let rules = TokenRules {
            keys: Keys::default(),
            audiences: config.audiences.clone(),
            any_audience: config.any_audience,
            excluded_audience: config.console_audience.clone(),
            issuer: config.issuer.clone(),
            subject_claim: config.subject_claim.clone(),
            groups_claim: config.groups_claim.clone(),
            skew_ms: i64::try_from(config.clock_skew.as_millis()).unwrap_or(i64::MAX),
        };
        let file = url.strip_prefix("file://").or_else(|| url.strip_prefix("file:"));
        let file = file.or_else(|| (!url.contains("://")).then_some(url));
        let Some(path) = file.map(PathBuf::from) else {
            let keys = JwksEndpoint::new(url, config, tls_config(module), rules, host_env);
            return keys.map(Self::Server).map_err(SaslSetupError::Jwks);
        };
        let stamps = FileStamps::new([path.clone()]);
        let keys = read_keys(&path).map_err(SaslSetupError::Jwks)?;
        let rules = Arc::new(TokenRules { keys, ..rules });
        let cached = FileKeys { rules, stamps, checked_at: MonoTime::default(), error: None };
        Ok(Self::File(path, Mutex::new(cached)))
    }

    /// Why the keys could not be updated the last time, if so. A file is checked when a client logs in.
    pub(super) fn error(&self) -> Option<String> {
        match self {
            Self::Unconfigured => None,
            Self::Missing => Some(NO_KEYS.to_owned()),
            Self::Server(keys) => keys.fetch_error(),
            // The lock is taken while the file is read.
            Self::File(_, cached) => cached.try_lock()?.error.clone(),
        }
    }

    /// The current keys and validation rules for tokens.
    pub(super) fn current(&self, now: MonoTime) -> Option<Arc<TokenRules>> {
        let (path, cached) = match self {
            Self::Unconfigured | Self::Missing => return None,
            Self::Server(keys) => return keys.current(),
            Self::File(path, cached) => (path, cached),
        };
        let mut cached = cached.lock();
        if now.since(cached.checked_at) >= RELOAD_CHECK_INTERVAL {
            cached.checked_at = now;
            let has_changed = cached.stamps.have_changed();
            // A read can fail for a reason that no stamp shows, such as a lack of file descriptors.
            if has_changed || cached.error.is_some() {
                cached.stamps = FileStamps::new([path.clone()]);
                let keys = read_keys(path);
                cached.error = keys.as_ref().err().cloned();
                match keys {
                    Ok(keys) => {
                        cached.rules = Arc::new(TokenRules { keys, ..(*cached.rules).clone() })
                    }
                    Err(_) if !has_changed => {}
                    Err(error) => {
                        tracing::error!(
                            error,
                            "cannot reload the JWKS file; keeping the previous keys"
                        );
                    }
                }
            }
        }
        Some(Arc::clone(&cached.rules))
    }

    /// Waits for the signing key of the token in a client's message, if keys come from an endpoint.
    pub(super) async fn wait_for_key(&self, message: &[u8]) {
        if let Self::Server(keys) = self {
            keys.wait_for_key(message).await;
        }
    }
}

/// Warnings about unset options that Apache Kafka requires at startup, and about a shared audience.
fn config_warnings(config: &OAuthBearerConfig) -> impl Iterator<Item = &'static str> {
    let audience = "sasl.oauthbearer.expected.audience is not set: tokens with an audience may be meant \
         for another service and are rejected, unless this broker already accepted them in an \
         earlier release. Set it to the issuer's name for this cluster, or accept any audience \
         with sasl.oauthbearer.allow.unverified.audience=true";
    let issuer = "sasl.oauthbearer.expected.issuer is not set: tokens from any issuer are accepted if \
         their signing key is known. Set it to the `iss` of your tokens, or set \
         sasl.oauthbearer.allow.unverified.issuer=true if this is intended";
    let no_audience = config.audiences.is_empty() && !config.any_audience;
    let no_issuer = config.issuer.is_none() && !config.any_issuer;
    let console = "sasl.oauthbearer.expected.audience names the console's client id: its ID tokens log in \
         on this listener too, without the check of ottla.console.oidc.required.claims. Register the \
         console as a client of its own";
    let is_shared = config.console_audience.iter().any(|id| config.audiences.contains(id));
    let all = [(no_audience, audience), (no_issuer, issuer), (is_shared, console)];
    all.into_iter().filter_map(|(applies, warning)| applies.then_some(warning))
}

/// A client that trusts the same CAs as the one for the JWKS endpoint.
pub(super) fn tls_client(module: Option<&LoginModule>) -> Result<TlsClient, String> {
    endpoint::tls_client(&tls_config(module))
}

/// TLS settings with the trust store from the JAAS config's `ssl.truststore.*` options, or the system's if
/// there is none.
fn tls_config(module: Option<&LoginModule>) -> TlsConfig {
    let option = |name: &str| {
        let options = module.map(|module| &module.options);
        options.and_then(|options| options.get(&format!("ssl.truststore.{name}")).cloned())
    };
    let is_pem = option("type").is_some_and(|kind| kind.eq_ignore_ascii_case("PEM"));
    let file = option("location").map(|path| KeyStoreConfig::File {
        path: PathBuf::from(path),
        format: if is_pem { KeyStoreFormat::Pem } else { KeyStoreFormat::Java },
        password: option("password").map(Secret::new),
    });
    let inline = option("certificates").map(|certificates| KeyStoreConfig::Inline {
        certificates: Secret::new(certificates),
        key: None,
    });
    TlsConfig {
        key_store: None,
        key_password: None,
        trust_store: file.or(inline),
        client_auth: ClientAuth::None,
        protocols: vec!["TLSv1.2".to_owned(), "TLSv1.3".to_owned()],
        cipher_suites: Vec::new(),
        trusts_chain: false,
        mapping_rules: "DEFAULT".to_owned(),
    }
}

fn read_keys(path: &PathBuf) -> Result<Keys, String> {
    let text = std::fs::read_to_string(path);
    let keys = text.map_err(|error| error.to_string()).and_then(|text| Keys::parse(&text));
    keys.map_err(|error| format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use ottla_platform::clock::ManualClock;
    use ottla_platform::host::Host;

    use super::*;
    use crate::testing::MockProvider;

    #[tokio::test]
    async fn a_failed_reload_is_retried_although_the_stamp_stays_the_same() {
        let provider = MockProvider::start(&["key"]).await;
        let response = provider.jwks_response();
        let (_, keys) = response.split_once("\r\n\r\n").unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, keys).unwrap();
        let jwks_url = Some(file.path().display().to_string());
        let config = OAuthBearerConfig { jwks_url, ..provider.config() };
        let host_env = HostEnv { clock: Arc::new(ManualClock::default()), host: Host::System };
        let source = JwksSource::new(&config, None, &host_env).unwrap();
        let mut now = MonoTime::default();
        for (text, is_failing) in [(" ".repeat(keys.len()), true), (keys.to_owned(), false)] {
            std::fs::write(&file, text).unwrap();
            file.as_file().set_modified(std::time::UNIX_EPOCH).unwrap();
            now = now.plus(RELOAD_CHECK_INTERVAL);
            assert!(source.current(now).is_some());
            assert_eq!(source.error().is_some(), is_failing);
        }
    }
}
