//! TLS for listeners and clients: rustls, configured from Kafka's `ssl.*` settings.
//!
//! [`TlsServer`] and [`TlsClient`] are built from a [`TlsConfig`], and rebuilt when a setting or one of its
//! files changes. This file does not handle traffic after the handshake.
//! Invariant: a listener uses only certificates that it has loaded with its current settings. So it keeps
//! them while a file is being replaced, but admits nobody while changed settings cannot be loaded.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use ottla_config::security::{ClientAuth, KeyStoreConfig, KeyStoreFormat, TlsConfig};
use ottla_platform::stream::Stream;
use ottla_protocol::model::{MonoTime, Timestamp};
use ottla_security::Principal;
use ottla_security::certificate::Certificate;
use ottla_security::certificate::properties::Properties;
use ottla_security::principal_mapping::MappingRules;
use ottla_security::stores::{KeyEntry, KeyFormat, KeyStore, Passwords, PrivateKey, StoreError};
use parking_lot::Mutex;
use rustls::client::UnbufferedClientConnection;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer,
    ServerName,
};
use rustls::server::UnbufferedServerConnection;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, Error, InconsistentKeys, ServerConfig};

use crate::diagnosis::SecurityProblem;
pub use crate::diagnosis::UnsupportedCertificate;
use crate::file_stamps::FileStamps;

mod algorithms;
mod probe;
mod protocols;
mod stream;
mod trust;
pub(crate) mod unsupported;

pub use probe::probe_certificate;
use stream::TlsStream;
use trust::TrustStore;
use unsupported::Position;

/// The minimum interval between checks of the files that new connections trigger.
const RELOAD_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Why TLS cannot be set up with these settings.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("{setting}: {path} cannot be read: {error}")]
    File { setting: &'static str, path: PathBuf, error: io::Error },
    #[error("{setting}: {place}: {error}")]
    Store { setting: &'static str, place: String, error: StoreError },
    #[error(
        "TLS needs a certificate: set ssl.keystore.location, or ssl.keystore.certificate.chain"
    )]
    NoIdentity,
    #[error("{place} has no key with a certificate: it is a trust store")]
    NoKey { place: String },
    #[error(
        "ssl.client.auth requests client certificates: set ssl.truststore.location to the \
         certificates to trust"
    )]
    NoTrust,
    #[error("no trusted CA certificates are configured or installed")]
    NoCaCertificates,
    #[error("no value of {setting}={values} is supported; supported values: {served}")]
    Unsupported { setting: &'static str, values: String, served: String },
    #[error("ssl.principal.mapping.rules: {0}")]
    Mapping(#[from] ottla_security::principal_mapping::MappingError),
    #[error("the key store cannot be used, because {0}")]
    UnsupportedKey(UnsupportedCertificate),
    #[error(
        "the certificate of {subject} is not for servers: its extended key usage lacks serverAuth"
    )]
    NotForServers { subject: String },
    #[error("the certificate has expired, or is not valid yet")]
    NotValidNow,
    #[error("the certificate or its key was rejected: {0}")]
    Rejected(#[from] rustls::Error),
}

/// The server side of TLS for one listener.
#[derive(Debug)]
pub struct TlsServer {
    state: Mutex<ServerState>,
    /// A copy of the acceptor's expiry, which can be read while a reload waits for a disk.
    not_after: AtomicI64,
}

#[derive(Debug)]
struct ServerState {
    config: TlsConfig,
    stamps: FileStamps,
    checked_at: MonoTime,
    acceptor: Acceptor,
    /// The settings that `acceptor` has.
    loaded: TlsConfig,
    /// Why the latest reload failed, if it did.
    reload_error: Option<TlsError>,
}

impl ServerState {
    fn reload_if_changed(&mut self, config: &TlsConfig) {
        let has_changed = self.config != *config || self.stamps.have_changed();
        // A read can fail for a reason that no stamp shows, such as a lack of file descriptors.
        let was_unreadable = matches!(self.reload_error, Some(TlsError::File { .. }));
        if !has_changed && !was_unreadable {
            return;
        }
        self.stamps = stamps(config);
        self.config = config.clone();
        match Acceptor::new(config) {
            Ok(acceptor) => {
                tracing::info!(not_after = acceptor.not_after, "reloaded the TLS certificates");
                self.acceptor = acceptor;
                self.loaded = config.clone();
                self.reload_error = None;
            }
            Err(error) => {
                let is_new = has_changed || !matches!(error, TlsError::File { .. });
                if is_new && self.loaded != *config {
                    tracing::error!(%error, "cannot apply the TLS settings; the listener is closed");
                } else if is_new {
                    tracing::error!(
                        %error,
                        "cannot reload the TLS certificates; keeping the previous ones"
                    );
                }
                self.reload_error = Some(error);
            }
        }
    }

    fn closed_because(&self) -> Option<String> {
        self.reload_error.as_ref().filter(|_| self.loaded != self.config).map(ToString::to_string)
    }
}

/// The configuration used for one handshake.
#[derive(Clone)]
struct Acceptor {
    server: Arc<ServerConfig>,
    mapping: Arc<MappingRules>,
    /// The certificate's expiry, in seconds since the Unix epoch.
    not_after: i64,
}

impl std::fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Acceptor").field("not_after", &self.not_after).finish_non_exhaustive()
    }
}

impl TlsServer {
    /// # Errors
    /// A setting, key store or trust store is invalid.
    pub fn new(config: &TlsConfig, now: MonoTime) -> Result<Self, TlsError> {
        for note in protocols::config_warnings(config) {
            tracing::warn!("{note}");
        }
        let stamps = stamps(config);
        let acceptor = Acceptor::new(config)?;
        let not_after = AtomicI64::new(acceptor.not_after);
        let state = Mutex::new(ServerState {
            config: config.clone(),
            stamps,
            checked_at: now,
            acceptor,
            loaded: config.clone(),
            reload_error: None,
        });
        Ok(Self { state, not_after })
    }

    /// Loads the settings and their files, without using them.
    ///
    /// # Errors
    /// As [`Self::new`], or every client that verifies the certificate would refuse it.
    pub(crate) fn check(config: &TlsConfig, now: Timestamp) -> Result<(), TlsError> {
        Acceptor::new(config)?;
        let identity = load_identity(config)?.ok_or(TlsError::NoIdentity)?;
        let leaf = identity.chain.first().and_then(|der| Certificate::parse(der));
        if leaf.is_some_and(|leaf| !(leaf.not_before..=leaf.not_after).contains(&(now.0 / 1_000))) {
            return Err(TlsError::NotValidNow);
        }
        match identity.chain.first().and_then(|der| Properties::parse(der)) {
            Some(Properties { excludes_servers: true, subject, .. }) => {
                Err(TlsError::NotForServers { subject })
            }
            _ => Ok(()),
        }
    }

    /// Why no client is admitted, if so. Waits for a reload in progress.
    #[must_use]
    pub fn closed_because(&self) -> Option<String> {
        self.state.lock().closed_because()
    }

    /// When the listener's certificate expires, in seconds since the Unix epoch.
    #[must_use]
    pub fn not_after(&self) -> i64 {
        self.not_after.load(Ordering::Relaxed)
    }

    /// Reloads changed files without a handshake. `config` replaces the settings, if it is given.
    pub fn refresh(&self, config: Option<&TlsConfig>) {
        let mut state = self.state.lock();
        let config = config.unwrap_or(&state.config).clone();
        self.reload_if_changed(&mut state, &config);
    }

    /// Why the latest reload failed, if it did. Waits for a reload in progress.
    #[must_use]
    pub fn reload_error(&self) -> Option<String> {
        self.state.lock().reload_error.as_ref().map(ToString::to_string)
    }

    /// Whether the latest reload failed. Checks the files first, because an idle listener does not.
    #[must_use]
    pub fn has_failed_reload(&self) -> bool {
        self.refresh(None);
        self.reload_error().is_some()
    }

    fn reload_if_changed(&self, state: &mut ServerState, config: &TlsConfig) {
        state.reload_if_changed(config);
        self.not_after.store(state.acceptor.not_after, Ordering::Relaxed);
    }

    /// Returns the acceptor, after rebuilding it if the settings or files have changed.
    fn current(&self, config: &TlsConfig, now: MonoTime) -> io::Result<Acceptor> {
        let mut state = self.state.lock();
        let is_due =
            state.config != *config || now.since(state.checked_at) >= RELOAD_CHECK_INTERVAL;
        if is_due {
            self.reload_if_changed(&mut state, config);
            state.checked_at = now;
        }
        match state.closed_because() {
            Some(cause) => Err(io::Error::other(format!("the listener is closed: {cause}"))),
            None => Ok(state.acceptor.clone()),
        }
    }

    /// Runs the server handshake. Returns the principal of the client certificate, if there is one.
    ///
    /// # Errors
    /// The handshake fails, the certificate cannot be parsed, or no mapping rule matches its subject.
    pub async fn accept(
        &self,
        config: &TlsConfig,
        now: MonoTime,
        stream: Stream,
    ) -> io::Result<(Stream, Option<Principal>)> {
        let Acceptor { server, mapping, .. } = self.current(config, now)?;
        let connection = UnbufferedServerConnection::new(server).map_err(io::Error::other)?;
        let stream = TlsStream::handshake(connection, stream).await?;
        let presented = stream.state().peer_certificates().and_then(<[_]>::first);
        let principal = presented.map(|der| map_principal(der, &mapping)).transpose()?;
        Ok((Stream::Wrapped(Box::new(stream)), principal))
    }
}

fn map_principal(der: &CertificateDer<'_>, mapping: &MappingRules) -> io::Result<Principal> {
    // rustls verifies a certificate without parsing its subject.
    let unreadable = || io::Error::other("the client certificate is malformed: issue a new one");
    let subject = Certificate::parse(der).ok_or_else(unreadable)?.subject;
    let user = mapping.apply(&subject);
    let no_rule = || format!("no rule in ssl.principal.mapping.rules matches {subject}");
    user.map(Principal::user).ok_or_else(|| io::Error::other(no_rule()))
}

impl Acceptor {
    fn new(config: &TlsConfig) -> Result<Self, TlsError> {
        let mapping = Arc::new(MappingRules::parse(&config.mapping_rules)?);
        let identity = load_identity(config)?.ok_or(TlsError::NoIdentity)?;
        let first = identity.chain.first().and_then(|der| Certificate::parse(der));
        let provider = Arc::new(protocols::provider(config)?);
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&protocols::versions(config)?)?;
        let (builder, own_chain) = match config.client_auth {
            ClientAuth::None => {
                // Here the trust store only completes the chain for the warning, so it need not be usable.
                let trusted = load_trust_store(config, ChainTrust::Whole).ok().flatten();
                (
                    builder.with_no_client_auth(),
                    trusted.unwrap_or_default().own_chain(&identity.chain),
                )
            }
            mode => {
                let chain = if config.trusts_chain { ChainTrust::Whole } else { ChainTrust::Leaf };
                let trusted = load_trust_store(config, chain)?.ok_or(TlsError::NoTrust)?;
                for problem in trusted.unsupported() {
                    tracing::warn!("clients of a trusted CA will be refused, because {problem}");
                }
                let own_chain = trusted.own_chain(&identity.chain);
                let verifier = trusted
                    .into_client_verifier(mode == ClientAuth::Required, Arc::clone(&provider))?;
                (builder.with_client_cert_verifier(verifier), own_chain)
            }
        };
        let problem = UnsupportedCertificate::in_chain(&own_chain)
            .or_else(|| UnsupportedCertificate::constrained_common_name(&own_chain));
        let key = Arc::new(certified_key(identity, &provider)?);
        if let Some(problem) = problem {
            tracing::warn!(
                "Ottla's nodes and commands will refuse this listener, because {problem}"
            );
        }
        let server = Arc::new(builder.with_cert_resolver(key));
        Ok(Self { server, mapping, not_after: first.map_or(0, |first| first.not_after) })
    }
}

/// The client side of TLS.
#[derive(Clone)]
pub struct TlsClient {
    config: Arc<ClientConfig>,
    certificate_problem: Option<Arc<UnsupportedCertificate>>,
}

impl std::fmt::Debug for TlsClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsClient")
    }
}

/// Whether the server's host name must match its certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostCheck {
    Strict,
    /// `ssl.endpoint.identification.algorithm` is empty.
    Off,
}

impl TlsClient {
    /// Uses the configured trust store, or the system's CA certificates if there is none.
    ///
    /// # Errors
    /// A setting, key store or trust store is invalid.
    pub fn new(config: &TlsConfig, host: HostCheck) -> Result<Self, TlsError> {
        let provider = Arc::new(protocols::provider(config)?);
        let trusted = match load_trust_store(config, ChainTrust::Whole)? {
            Some(trusted) => trusted,
            None => TrustStore::from_system().ok_or(TlsError::NoCaCertificates)?,
        };
        let identity = load_identity(config)?;
        let problem = identity
            .as_ref()
            .and_then(|own| UnsupportedCertificate::in_chain(&trusted.own_chain(&own.chain)));
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&protocols::versions(config)?)?
            .dangerous()
            .with_custom_certificate_verifier(
                trusted.into_server_verifier(host, Arc::clone(&provider))?,
            );
        let client = match identity {
            None => builder.with_no_client_auth(),
            Some(identity) => {
                builder.with_client_cert_resolver(Arc::new(certified_key(identity, &provider)?))
            }
        };
        Ok(Self { config: Arc::new(client), certificate_problem: problem.map(Arc::new) })
    }

    /// Why an Ottla broker would refuse the client's own certificate, unless it trusts it directly.
    #[must_use]
    pub fn certificate_problem(&self) -> Option<&UnsupportedCertificate> {
        self.certificate_problem.as_deref()
    }

    /// Runs the handshake with the server named `host`.
    ///
    /// # Errors
    /// The handshake fails. [`SecurityProblem::from_io_error`] suggests a fix.
    pub async fn connect(&self, host: &str, stream: Stream) -> io::Result<Stream> {
        self.connect_with_certificate(host, stream).await.map(|(stream, _)| stream)
    }

    /// Like [`Self::connect`], but also returns the server's certificate.
    ///
    /// # Errors
    /// The handshake fails.
    pub async fn connect_with_certificate(
        &self,
        host: &str,
        stream: Stream,
    ) -> io::Result<(Stream, Option<Certificate>)> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let connection = UnbufferedClientConnection::new(Arc::clone(&self.config), name);
        let stream = TlsStream::handshake(connection.map_err(io::Error::other)?, stream).await;
        let stream = stream.map_err(|error| SecurityProblem::wrap_handshake_error(host, error))?;
        let presented = stream.state().peer_certificates().and_then(<[_]>::first);
        let presented = presented.and_then(|der| Certificate::parse(der));
        Ok((Stream::Wrapped(Box::new(stream)), presented))
    }
}

/// Pairs a key with certificates of any X.509 version. `openssl x509 -req` without extensions creates version
/// 1 certificates, and Java clients accept them.
fn certified_key(
    identity: KeyEntry,
    provider: &CryptoProvider,
) -> Result<SingleCertAndKey, TlsError> {
    let (chain, key) = for_rustls(KeyEntry { key: identity.key.with_public_point(), ..identity });
    let key = provider.key_provider.load_private_key(key).map_err(|error| {
        let leaf = chain.first().and_then(|der| Properties::parse(der));
        let problem = leaf.and_then(|leaf| UnsupportedCertificate::find(&leaf, Position::Leaf));
        problem.map_or(TlsError::Rejected(error), TlsError::UnsupportedKey)
    })?;
    let certified = CertifiedKey::new(chain, key);
    match certified.keys_match() {
        Ok(()) | Err(Error::InconsistentKeys(InconsistentKeys::Unknown)) => {}
        Err(Error::InvalidCertificate(_)) => {
            // rustls cannot parse this certificate, but its bytes must still contain the public key.
            let public_key = certified.key.public_key();
            let der = certified.end_entity_cert()?;
            if public_key.is_some_and(|public_key| {
                !der.windows(public_key.len()).any(|part| part == public_key.as_ref())
            }) {
                return Err(Error::from(InconsistentKeys::KeyMismatch).into());
            }
        }
        Err(error) => return Err(error.into()),
    }
    Ok(SingleCertAndKey::from(certified))
}

fn for_rustls(identity: KeyEntry) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
    let KeyEntry { key: PrivateKey { format, der }, chain } = identity;
    let key = match format {
        KeyFormat::Pkcs8 => PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(der)),
        KeyFormat::Pkcs1 => PrivateKeyDer::Pkcs1(PrivatePkcs1KeyDer::from(der)),
        KeyFormat::Sec1 => PrivateKeyDer::Sec1(PrivateSec1KeyDer::from(der)),
    };
    (chain.into_iter().map(CertificateDer::from).collect(), key)
}

fn load_identity(config: &TlsConfig) -> Result<Option<KeyEntry>, TlsError> {
    let Some(store) = &config.key_store else { return Ok(None) };
    let key = config.key_password.as_ref().map(|password| password.expose());
    let (found, place) = read_store(store, "ssl.keystore.location", key)?;
    found.identity.map(Some).ok_or(TlsError::NoKey { place })
}

/// Which certificates of a private key entry in a trust store are trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChainTrust {
    /// Only the key's own certificate, as in Java, because its CA has also signed others.
    Leaf,
    Whole,
}

fn load_trust_store(config: &TlsConfig, chain: ChainTrust) -> Result<Option<TrustStore>, TlsError> {
    let Some(store) = &config.trust_store else { return Ok(None) };
    let (found, _) = read_store(store, "ssl.truststore.location", None)?;
    // PEM has no key entries, so every certificate in it is trusted.
    let is_whole = chain == ChainTrust::Whole || is_pem(store);
    let max = if is_whole { usize::MAX } else { 1 };
    let chain_len = found.identity.as_ref().map_or(0, |identity| identity.chain.len());
    if config.trusts_chain
        && config.client_auth != ClientAuth::None
        && !is_pem(store)
        && chain_len > 1
    {
        tracing::warn!(
            "the trust store of a controller listener is a key store: any holder of a \
             certificate from the same CA can act as a broker, which Java would not allow. Set \
             listener.name.CONTROLLER.ssl.truststore.location to a store with a CA that signs \
             only brokers"
        );
    }
    let key_chain =
        found.identity.into_iter().flat_map(|identity| identity.chain.into_iter().take(max));
    Ok(Some(TrustStore::new(found.certificates.into_iter().chain(key_chain))))
}

const fn is_pem(store: &KeyStoreConfig) -> bool {
    matches!(
        store,
        KeyStoreConfig::Inline { .. } | KeyStoreConfig::File { format: KeyStoreFormat::Pem, .. }
    )
}

fn read_store(
    store: &KeyStoreConfig,
    setting: &'static str,
    key_password: Option<&str>,
) -> Result<(KeyStore, String), TlsError> {
    let (bytes, password, place) = match store {
        KeyStoreConfig::File { path, password, .. } => {
            let read = std::fs::read(path);
            let bytes =
                read.map_err(|error| TlsError::File { setting, path: path.clone(), error })?;
            (bytes, password.as_ref(), path.display().to_string())
        }
        KeyStoreConfig::Inline { certificates, key } => {
            let key = key.as_ref().map_or("", |key| key.expose());
            let text = format!("{key}\n{}", certificates.expose());
            (text.into_bytes(), None, "PEM in the settings".to_owned())
        }
    };
    let passwords = Passwords { store: password.map(|secret| secret.expose()), key: key_password };
    match KeyStore::read(&bytes, passwords) {
        Ok(found) => Ok((found, place)),
        Err(error) => Err(TlsError::Store { setting, place, error }),
    }
}

pub(crate) fn stamps(config: &TlsConfig) -> FileStamps {
    let stores = config.key_store.iter().chain(&config.trust_store);
    FileStamps::new(stores.filter_map(|store| match store {
        KeyStoreConfig::File { path, .. } => Some(Path::to_owned(path)),
        KeyStoreConfig::Inline { .. } => None,
    }))
}

#[cfg(test)]
mod tests;
