//! The SASL setup of one listener: its enabled mechanisms and their accounts.
//!
//! [`SaslServer`] is built from a [`SaslConfig`]. The mechanisms' message formats are in
//! `ottla_security::sasl`.
//! Invariant: only enabled mechanisms are accepted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use ottla_config::security::{MechanismConfig, SaslConfig};
use ottla_security::jaas::{JaasError, LoginModule};
use ottla_security::sasl::Mechanism;
use ring::digest::{Context, Digest, SHA256};
use ring::rand::{SecureRandom as _, SystemRandom};

pub mod accounts;
pub(crate) mod failed_login;
mod jwks;
pub(crate) mod negotiation;
mod unused_options;

use accounts::{Credentials, JaasUsers};
use jwks::JwksSource;

use crate::HostEnv;
use crate::kerberos::{KerberosError, KerberosServer};
use crate::tls::TlsClient;

/// Why a listener's SASL cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum SaslSetupError {
    #[error("{key}: {error}")]
    Jaas { key: String, error: JaasError },
    #[error(
        "{mechanism} needs accounts: set {key}=org.apache.kafka.common.security.plain.PlainLoginModule \
         required user_NAME=\"PASSWORD\";"
    )]
    NoAccounts { mechanism: &'static str, key: String },
    #[error("{key} names {found}, but {mechanism} requires {wanted}")]
    WrongModule { key: String, mechanism: &'static str, found: String, wanted: &'static str },
    #[error(
        "{key} has no username=\"NAME\" password=\"PASSWORD\": brokers need them to \
         authenticate to each other, unless ottla.cluster.secret.file is set"
    )]
    NoLogin { key: String },
    #[error(
        "{key} gives the user {user} an empty password, so anyone could log in as that user: set a \
         password or remove the user. If the password comes from a variable or a file, that is empty"
    )]
    EmptyPassword { key: String, user: String },
    #[error("GSSAPI: {0}")]
    Kerberos(#[from] KerberosError),
    #[error(
        "nodes do not use Kerberos among themselves: run `ottla cluster secret FILE`, and set \
         ottla.cluster.secret.file on every node"
    )]
    KerberosBetweenNodes,
    #[error("sasl.oauthbearer.jwks.endpoint.url: {0}")]
    Jwks(String),
    #[error("the system's random number generator failed")]
    Random,
}

/// The mechanisms, accounts and limits with which a listener authenticates clients.
pub struct SaslServer {
    mechanisms: Vec<Arc<EnabledMechanism>>,
    pub(crate) message_bytes_max: usize,
    tokens: Arc<JwksSource>,
    kerberos: Option<Arc<KerberosServer>>,
    credentials: Arc<dyn Credentials>,
    secret: [u8; 32],
}

struct EnabledMechanism {
    mechanism: Mechanism,
    session_max: Option<Duration>,
    users: JaasUsers,
    /// Unlike the salted credentials in `users`, these are equal on all brokers.
    password_digests: BTreeMap<String, Digest>,
}

impl std::fmt::Debug for SaslServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SaslServer").finish_non_exhaustive()
    }
}

impl SaslServer {
    pub(crate) fn signing_key_error(&self) -> Option<String> {
        self.tokens.error()
    }

    /// Why OAUTHBEARER can never succeed. An endpoint that is down may come back.
    pub(crate) fn missing_signing_keys(&self) -> Option<String> {
        self.tokens.error().filter(|_| matches!(*self.tokens, JwksSource::Missing))
    }

    pub(crate) fn kerberos_error(&self) -> Option<String> {
        self.kerberos.as_ref()?.problem()
    }

    /// # Errors
    /// A setting is invalid.
    pub fn new(
        listener: &str,
        config: &SaslConfig,
        credentials: Arc<dyn Credentials>,
        host_env: &HostEnv,
    ) -> Result<Self, SaslSetupError> {
        let mut server = Self::without_mechanisms(config, credentials, random_bytes()?);
        for entry in &config.mechanisms {
            server.enable(listener, config, entry, host_env)?;
        }
        Ok(server)
    }

    /// The setup for changed settings. A mechanism that cannot be set up is not offered, and does not prevent
    /// the removal of another mechanism's user.
    pub(crate) fn updated(
        &self,
        listener: &str,
        config: &SaslConfig,
        host_env: &HostEnv,
    ) -> (Self, Vec<SaslSetupError>) {
        let mut server =
            Self::without_mechanisms(config, Arc::clone(&self.credentials), self.secret);
        let enable = |entry| server.enable(listener, config, entry, host_env).err();
        let errors = config.mechanisms.iter().filter_map(enable).collect();
        (server, errors)
    }

    fn without_mechanisms(
        config: &SaslConfig,
        credentials: Arc<dyn Credentials>,
        secret: [u8; 32],
    ) -> Self {
        Self {
            mechanisms: Vec::new(),
            message_bytes_max: config.message_bytes_max as usize,
            tokens: Arc::new(JwksSource::Unconfigured),
            kerberos: None,
            credentials,
            secret,
        }
    }

    fn enable(
        &mut self,
        listener: &str,
        config: &SaslConfig,
        entry: &MechanismConfig,
        host_env: &HostEnv,
    ) -> Result<(), SaslSetupError> {
        let Some(mechanism) = Mechanism::from_name(&entry.name) else { return Ok(()) };
        let key = jaas_key(listener, mechanism);
        let module = parse_login_module(entry, &key)?;
        check_module(mechanism, module.as_ref(), &key)?;
        let users = JaasUsers::from_module(mechanism, module.as_ref(), &key)?;
        let unused = module.as_ref().and_then(|one| unused_options::warning(mechanism, one, &key));
        if let Some(warning) = unused {
            tracing::warn!("{warning}");
        }
        if mechanism == Mechanism::OAuthBearer {
            self.tokens = Arc::new(JwksSource::new(&config.tokens, module.as_ref(), host_env)?);
        }
        if mechanism == Mechanism::Gssapi {
            let server = KerberosServer::new(module.as_ref(), &config.kerberos_rules, host_env)?;
            self.kerberos = Some(Arc::new(server));
        }
        let (password_digests, session_max) =
            (users.password_digests(module.as_ref()), entry.session_max);
        self.mechanisms.push(Arc::new(EnabledMechanism {
            mechanism,
            session_max,
            users,
            password_digests,
        }));
        Ok(())
    }

    /// The names of the enabled mechanisms.
    pub(crate) fn mechanism_names(&self) -> Vec<StrBytes> {
        let names = self.mechanisms.iter().map(|entry| entry.mechanism.name());
        names.map(StrBytes::from_static_str).collect()
    }

    /// A hash of all that the user's password is checked against. `None` for an unknown user.
    pub(crate) fn credential_fingerprint(&self, user: &str) -> Option<Vec<u8>> {
        let (mut all, mut is_known) = (Context::new(&SHA256), false);
        for entry in Mechanism::BUILT_IN.into_iter().filter_map(|mechanism| self.find(mechanism)) {
            let stored = match entry.mechanism {
                Mechanism::Scram(hash) => self.credentials.scram(hash, user),
                Mechanism::Plain | Mechanism::OAuthBearer | Mechanism::Gssapi => None,
            };
            let stored = stored.as_ref().map(|credential| &credential.stored_key[..]);
            if let Some(key) =
                stored.or_else(|| entry.password_digests.get(user).map(Digest::as_ref))
            {
                all.update(key);
                is_known = true;
            }
        }
        is_known.then(|| all.finish().as_ref().to_vec())
    }

    fn find_by_name(&self, name: &str) -> Option<&EnabledMechanism> {
        self.mechanisms.iter().find(|entry| entry.mechanism.name() == name).map(Arc::as_ref)
    }

    fn find(&self, mechanism: Mechanism) -> Option<&EnabledMechanism> {
        self.mechanisms.iter().find(|entry| entry.mechanism == mechanism).map(Arc::as_ref)
    }
}

/// A TLS client for an issuer of tokens. It trusts what the OAUTHBEARER mechanism `entry` trusts, or else the
/// system's CAs.
///
/// # Errors
/// The trust store cannot be read.
pub fn issuer_tls_client(entry: Option<&MechanismConfig>) -> Result<TlsClient, String> {
    let module = entry.map_or(Ok(None), |entry| parse_login_module(entry, "sasl.jaas.config"));
    let module = module.map_err(|error| error.to_string())?;
    jwks::tls_client(module.as_ref())
}

/// Parses a mechanism's JAAS config.
pub(crate) fn parse_login_module(
    entry: &MechanismConfig,
    key: &str,
) -> Result<Option<LoginModule>, SaslSetupError> {
    let module = entry.jaas.as_ref().map(|line| LoginModule::parse(line.expose())).transpose();
    module.map_err(|error| SaslSetupError::Jaas { key: key.to_owned(), error })
}

/// Kafka's config key for the JAAS config of a listener and mechanism.
pub(crate) fn jaas_key(listener: &str, mechanism: Mechanism) -> String {
    let (listener, mechanism) = (listener.to_lowercase(), mechanism.name().to_lowercase());
    format!("listener.name.{listener}.{mechanism}.sasl.jaas.config")
}

fn check_module(
    mechanism: Mechanism,
    module: Option<&LoginModule>,
    key: &str,
) -> Result<(), SaslSetupError> {
    let wanted = match mechanism {
        Mechanism::Plain => "PlainLoginModule",
        Mechanism::Scram(_) => "ScramLoginModule",
        Mechanism::OAuthBearer => "OAuthBearerLoginModule",
        Mechanism::Gssapi => "Krb5LoginModule",
    };
    let (key, mechanism_name) = (key.to_owned(), mechanism.name());
    match module {
        None if mechanism == Mechanism::Plain => {
            Err(SaslSetupError::NoAccounts { mechanism: mechanism_name, key })
        }
        Some(module) if module.simple_name() != wanted => Err(SaslSetupError::WrongModule {
            key,
            mechanism: mechanism_name,
            found: module.simple_name().to_owned(),
            wanted,
        }),
        _ => Ok(()),
    }
}

/// Cryptographically secure random bytes.
fn random_bytes<const N: usize>() -> Result<[u8; N], SaslSetupError> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| SaslSetupError::Random)?;
    Ok(bytes)
}
