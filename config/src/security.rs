//! What a listener asks of who connects, and who may do what.
//!
//! Owns: Kafka's keys for TLS, SASL and the authorizer as typed values, each listener with its own
//! (`listener.name.X.`, and `listener.name.X.MECHANISM.` before that). Never: reads a store or a JAAS line;
//! these are texts here. Invariant: what is a secret has the type for it.

use std::path::PathBuf;
use std::time::Duration;

use crate::audit::AuditConfig;
use crate::error::ConfigError;
use crate::listener::{Listener, ListenerRole, SecurityProtocol};
use crate::secret::Secret;
use crate::typed::{Typed, millis_limit};
use crate::value::Value;

/// The authorizer that is built in, by the name of Kafka's.
const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
/// What Kafka writes for a store that is a file of certificates and keys as text.
const PEM: &str = "PEM";
/// By which name the HTTP port has settings of its own, and is found among the listeners.
pub const HTTP: &str = "HTTP";
/// The key of what brokers know each other by.
const CLUSTER_SECRET: &str = "ottla.cluster.secret.file";
const SECRET_REQUIRED: &str = "ottla.cluster.secret.required";
/// The mechanism by which they prove that they know it.
const SECRET_MECHANISM: &str = "SCRAM-SHA-512";
/// Its messages are much shorter.
const SECRET_MESSAGE_BYTES_MAX: u32 = 4_096;
/// SASL mechanisms.
const SERVED: [&str; 4] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"];

/// Everything about security that a broker is told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecurityConfig {
    listeners: Vec<(String, ListenerSecurity)>,
    /// Without one everybody may do everything.
    pub authorizer: Option<AuthorizerConfig>,
    /// Without it there are no delegation tokens.
    pub delegation: Option<DelegationConfig>,
    /// How long somebody waits for the answer who could not be authenticated.
    pub failure_delay: Duration,
    pub peers: PeerConfig,
    /// Set where it is noted who does what.
    pub audit: Option<AuditConfig>,
    /// Over what time quotas are counted: so many windows, each this long.
    pub quota_windows: (u32, Duration),
}

/// How brokers come in at each other's controller listeners.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerConfig {
    /// The SASL mechanism, where the listener has several.
    pub mechanism: String,
    /// A certificate has to be for the host that was dialed.
    pub checks_host: bool,
    /// What all of them know, in the place of accounts.
    pub secret: Option<SecretConfig>,
    /// Whether a broker has to prove that it is one where there is no such secret; where nobody says so, the
    /// cluster knows.
    pub is_proof_required: Option<bool>,
    /// Whether a new cluster with an authorizer may form without authentication between brokers.
    pub allows_unauthenticated: bool,
}

/// The secret that the brokers of a cluster share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecretConfig {
    pub path: PathBuf,
    /// Otherwise plain links are taken, too, and made where the other side asks for nothing yet.
    pub is_required: bool,
}

/// What one listener asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerSecurity {
    pub tls: Option<TlsConfig>,
    pub sasl: Option<SaslConfig>,
}

/// Rights.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthorizerConfig {
    /// `User:a;User:b`
    pub super_users: String,
    pub allow_without_acl: bool,
}

/// Delegation tokens (KIP-48).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DelegationConfig {
    /// The same on every broker: what proves a token is made with it.
    pub secret_key: Secret,
    /// The longest that a token can hold, however often it is renewed.
    pub lifetime_max: Duration,
    /// How long it holds until it has to be renewed.
    pub renewal: Duration,
    /// How often the controller looks for those that hold no more.
    pub check_interval: Duration,
}

/// One side of a TLS connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsConfig {
    pub key_store: Option<StoreConfig>,
    /// Of the key within its store, where it has another one than that.
    pub key_password: Option<Secret>,
    pub trust_store: Option<StoreConfig>,
    pub client_auth: ClientAuth,
    /// Such as `TLSv1.3`.
    pub protocols: Vec<String>,
    /// Java's names; empty leaves the choice to the broker.
    pub cipher_suites: Vec<String>,
    /// Whether a key in the trust store speaks for the authorities behind its certificate, too: among
    /// brokers, of which each has a file of its own for both stores. Clients are known by what Java trusts.
    pub trusts_chain: bool,
    /// From a certificate's name to a user's.
    pub mapping_rules: String,
}

/// Where certificates or keys are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreConfig {
    File {
        path: PathBuf,
        format: StoreFormat,
        password: Option<Secret>,
    },
    /// In the setting itself, as PEM.
    Inline {
        certificates: Secret,
        key: Option<Secret>,
    },
}

/// What a store's file is. Java takes its two binary ones for each other, and so does everybody here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreFormat {
    Java,
    Pem,
}

/// Whether clients show a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuth {
    None,
    /// One that is shown has to be right.
    Requested,
    Required,
}

/// How clients of a listener prove who they are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SaslConfig {
    pub mechanisms: Vec<MechanismConfig>,
    /// The longest message before somebody is known.
    pub message_bytes_max: u32,
    pub tokens: TokenConfig,
}

/// One SASL mechanism of a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MechanismConfig {
    /// Such as `PLAIN`.
    pub name: String,
    /// `MODULE required KEY="VALUE";`
    pub jaas: Option<Secret>,
    /// After this long a client has to prove again who it is (KIP-368).
    pub session_max: Option<Duration>,
}

/// What OAUTHBEARER asks of tokens.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TokenConfig {
    /// Where the keys are that sign; without them no token is good.
    pub jwks_url: Option<String>,
    /// How often a server is asked for them,
    pub jwks_refresh: Duration,
    /// and how soon again when that was in vain: at first, and at most.
    pub jwks_retry: Duration,
    pub jwks_retry_max: Duration,
    pub audiences: Vec<String>,
    /// Whether it does not matter for whom a token is,
    pub any_audience: bool,
    pub issuer: Option<String>,
    /// or who has issued it.
    pub any_issuer: bool,
    pub subject_claim: String,
    pub clock_skew: Duration,
}

impl SecurityConfig {
    pub(crate) fn from_typed(
        typed: Typed<'_>,
        listeners: &[Listener],
    ) -> Result<Self, ConfigError> {
        let of = |listener: &Listener| {
            Ok((listener.name.clone(), ListenerSecurity::from_typed(typed, listener)?))
        };
        let mut asked: Vec<_> = listeners.iter().map(of).collect::<Result<_, ConfigError>>()?;
        if typed.text("ottla.http.listener")?.starts_with("https://")
            && listeners.iter().all(|listener| listener.name != HTTP)
        {
            asked.push((HTTP.to_owned(), ListenerSecurity::of_http(typed)?));
        }
        Ok(Self {
            listeners: asked,
            authorizer: AuthorizerConfig::from_typed(typed)?,
            delegation: DelegationConfig::from_typed(typed)?,
            failure_delay: typed.millis("connection.failed.authentication.delay.ms")?,
            peers: PeerConfig {
                mechanism: typed.text("sasl.mechanism.controller.protocol")?,
                checks_host: !typed.text("ssl.endpoint.identification.algorithm")?.is_empty(),
                secret: cluster_secret(typed, listeners)?,
                is_proof_required: match typed.is_set(SECRET_REQUIRED) {
                    true => Some(typed.boolean(SECRET_REQUIRED)?),
                    false => None,
                },
                allows_unauthenticated: typed.boolean("ottla.cluster.allow.unauthenticated")?,
            },
            audit: AuditConfig::from_typed(typed)?,
            quota_windows: (
                typed.int("quota.window.num")?.unsigned_abs(),
                Duration::from_secs(typed.int("quota.window.size.seconds")?.unsigned_abs().into()),
            ),
        })
    }

    /// What the listener of this name asks for.
    #[must_use]
    pub fn listener(&self, name: &str) -> Option<&ListenerSecurity> {
        self.listeners.iter().find(|(of, _)| of == name).map(|(_, security)| security)
    }

    /// Every listener with what it asks for.
    pub fn listeners(&self) -> impl Iterator<Item = (&str, &ListenerSecurity)> {
        self.listeners.iter().map(|(name, security)| (name.as_str(), security))
    }
}

/// Where the secret is that controller listeners ask for.
fn cluster_secret(
    typed: Typed<'_>,
    listeners: &[Listener],
) -> Result<Option<SecretConfig>, ConfigError> {
    let path = typed.text(CLUSTER_SECRET)?;
    if path.is_empty() {
        return Ok(None);
    }
    if listeners.iter().all(|listener| listener.role != ListenerRole::Controller) {
        return refuse(format!(
            "{CLUSTER_SECRET} is for controller listeners, and there is none: add one to listeners, and \
             name it in controller.listener.names"
        ));
    }
    let is_required = typed.boolean(SECRET_REQUIRED)?;
    Ok(Some(SecretConfig { path: PathBuf::from(path), is_required }))
}

impl AuthorizerConfig {
    fn from_typed(typed: Typed<'_>) -> Result<Option<Self>, ConfigError> {
        const CLASS: &str = "authorizer.class.name";
        let class = typed.text(CLASS)?;
        if class.is_empty() {
            return Ok(None);
        }
        if class != STANDARD_AUTHORIZER {
            let reason = format!(
                "Ottla runs no Java classes; built in is {STANDARD_AUTHORIZER}, or nothing"
            );
            return Err(ConfigError::invalid(CLASS, class, reason));
        }
        let allow = typed.optional_text("allow.everyone.if.no.acl.found")?;
        Ok(Some(Self {
            super_users: typed.optional_text("super.users")?.unwrap_or_default(),
            allow_without_acl: allow.is_some_and(|text| text.eq_ignore_ascii_case("true")),
        }))
    }
}

impl DelegationConfig {
    fn from_typed(typed: Typed<'_>) -> Result<Option<Self>, ConfigError> {
        let secret_key = typed.optional_text("delegation.token.secret.key")?;
        let Some(secret_key) = secret_key.filter(|key| !key.is_empty()) else { return Ok(None) };
        Ok(Some(Self {
            secret_key: Secret::new(secret_key),
            lifetime_max: typed.millis("delegation.token.max.lifetime.ms")?,
            renewal: typed.millis("delegation.token.expiry.time.ms")?,
            check_interval: typed.millis("delegation.token.expiry.check.interval.ms")?,
        }))
    }
}

impl ListenerSecurity {
    /// Whether everybody may come in.
    #[must_use]
    pub const fn is_open(&self) -> bool {
        self.tls.is_none() && self.sasl.is_none()
    }

    /// Whether whoever comes has to say who they are.
    #[must_use]
    pub fn asks_who(&self) -> bool {
        let is_certified =
            self.tls.as_ref().is_some_and(|tls| tls.client_auth == ClientAuth::Required);
        self.sasl.is_some() || is_certified
    }

    /// The same listener where brokers prove that they know a secret, of which `jaas` is the line.
    #[must_use]
    pub fn asking_for(&self, jaas: Secret) -> Self {
        let (name, jaas, session_max) = (SECRET_MECHANISM.to_owned(), Some(jaas), None);
        let sasl = SaslConfig {
            mechanisms: vec![MechanismConfig { name, jaas, session_max }],
            message_bytes_max: SECRET_MESSAGE_BYTES_MAX,
            tokens: TokenConfig::default(),
        };
        Self { tls: self.tls.clone(), sasl: Some(sasl) }
    }

    /// Of the HTTP port: whoever scrapes it has no certificate, unless its own key asks for one.
    fn of_http(typed: Typed<'_>) -> Result<Self, ConfigError> {
        let prefixes = vec![format!("listener.name.{}.", HTTP.to_lowercase())];
        let settings = Settings { typed, prefixes };
        let mut tls = TlsConfig::from_settings(&settings)?;
        if !settings.is_own("ssl.client.auth") {
            tls.client_auth = ClientAuth::None;
        }
        Ok(Self { tls: Some(tls), sasl: None })
    }

    fn from_typed(typed: Typed<'_>, listener: &Listener) -> Result<Self, ConfigError> {
        let prefix = format!("listener.name.{}.", listener.name.to_lowercase());
        let settings = Settings { typed, prefixes: vec![prefix] };
        let (tls, sasl) = match listener.protocol {
            SecurityProtocol::Plaintext => (false, false),
            SecurityProtocol::Ssl => (true, false),
            SecurityProtocol::SaslPlaintext => (false, true),
            SecurityProtocol::SaslSsl => (true, true),
        };
        let is_controller = listener.role == ListenerRole::Controller;
        let mut tls = tls.then(|| TlsConfig::from_settings(&settings)).transpose()?;
        if let Some(tls) = &mut tls {
            tls.trusts_chain = is_controller;
        }
        // Where there are passwords, certificates are asked for only by the listener's own key (KIP-684).
        if let Some(tls) = tls.as_mut().filter(|_| sasl && !settings.is_own("ssl.client.auth")) {
            tls.client_auth = ClientAuth::None;
        }
        let sasl = if is_controller && !typed.text(CLUSTER_SECRET)?.is_empty() {
            Some(SaslConfig::of_secret(&settings, &listener.name)?)
        } else {
            sasl.then(|| SaslConfig::from_settings(&settings, &listener.name)).transpose()?
        };
        Ok(Self { tls, sasl })
    }
}

impl TlsConfig {
    fn from_settings(settings: &Settings<'_>) -> Result<Self, ConfigError> {
        let client_auth = match settings.required("ssl.client.auth")?.as_str() {
            "required" => ClientAuth::Required,
            "requested" => ClientAuth::Requested,
            _ => ClientAuth::None,
        };
        let key = settings.secret("ssl.keystore.key")?;
        Ok(Self {
            key_store: settings.store("ssl.keystore", "ssl.keystore.certificate.chain", key)?,
            key_password: settings.secret("ssl.key.password")?,
            trust_store: settings.store("ssl.truststore", "ssl.truststore.certificates", None)?,
            client_auth,
            protocols: settings.list("ssl.enabled.protocols")?,
            cipher_suites: settings.list("ssl.cipher.suites")?,
            trusts_chain: false,
            mapping_rules: settings.required("ssl.principal.mapping.rules")?,
        })
    }
}

impl SaslConfig {
    fn from_settings(settings: &Settings<'_>, listener: &str) -> Result<Self, ConfigError> {
        const ENABLED: &str = "sasl.enabled.mechanisms";
        let enabled = settings.list(ENABLED)?;
        let unserved = enabled.iter().find(|name| !SERVED.contains(&name.as_str()));
        if let Some(name) = unserved {
            return Err(ConfigError::Refused(format!(
                "{ENABLED} of listener {listener} has {name}, which Ottla does not serve: set it to \
                 some of {}",
                SERVED.join(", ")
            )));
        }
        if enabled.is_empty() {
            return Err(ConfigError::Refused(format!(
                "listener {listener} speaks SASL, and {ENABLED} has no mechanism for it"
            )));
        }
        let mechanisms =
            enabled.into_iter().map(|name| MechanismConfig::from_settings(settings, name));
        Self::of_mechanisms(settings, mechanisms.collect::<Result<_, _>>()?)
    }

    /// Of a listener where brokers prove that they know the cluster's secret.
    fn of_secret(settings: &Settings<'_>, listener: &str) -> Result<Self, ConfigError> {
        const ACCOUNTS: &str = "sasl.jaas.config";
        if SERVED.iter().any(|name| settings.of_mechanism(name).is_own(ACCOUNTS)) {
            return refuse(format!(
                "listener {listener} has accounts in {ACCOUNTS}, and {CLUSTER_SECRET} takes their place: \
                 keep one of both"
            ));
        }
        let (name, jaas, session_max) = (SECRET_MECHANISM.to_owned(), None, None);
        Self::of_mechanisms(settings, vec![MechanismConfig { name, jaas, session_max }])
    }

    fn of_mechanisms(
        settings: &Settings<'_>,
        mechanisms: Vec<MechanismConfig>,
    ) -> Result<Self, ConfigError> {
        let message_bytes = settings.long("sasl.server.max.receive.size")?;
        Ok(Self {
            mechanisms,
            message_bytes_max: u32::try_from(message_bytes).unwrap_or_default(),
            tokens: TokenConfig::from_settings(&settings.of_mechanism("OAUTHBEARER"))?,
        })
    }
}

impl MechanismConfig {
    fn from_settings(settings: &Settings<'_>, name: String) -> Result<Self, ConfigError> {
        let own = settings.of_mechanism(&name);
        let session = own.long("connections.max.reauth.ms")?;
        Ok(Self {
            // A broker's line belongs to one mechanism, as in Kafka: others do not take it.
            jaas: own.own_secret("sasl.jaas.config")?,
            session_max: millis_limit(session).filter(|session| !session.is_zero()),
            name,
        })
    }
}

impl TokenConfig {
    fn from_settings(settings: &Settings<'_>) -> Result<Self, ConfigError> {
        let seconds = settings.long("sasl.oauthbearer.clock.skew.seconds")?;
        let millis = |name: &str| {
            let value = settings.long(&format!("sasl.oauthbearer.jwks.endpoint.{name}"))?;
            Ok::<_, ConfigError>(Duration::from_millis(value.max(0).unsigned_abs()))
        };
        Ok(Self {
            jwks_url: settings.text("sasl.oauthbearer.jwks.endpoint.url")?,
            jwks_refresh: millis("refresh.ms")?,
            jwks_retry: millis("retry.backoff.ms")?,
            jwks_retry_max: millis("retry.backoff.max.ms")?,
            audiences: settings.list("sasl.oauthbearer.expected.audience")?,
            any_audience: settings.boolean("sasl.oauthbearer.allow.unverified.audience")?,
            issuer: settings.text("sasl.oauthbearer.expected.issuer")?,
            any_issuer: settings.boolean("sasl.oauthbearer.allow.unverified.issuer")?,
            subject_claim: settings.required("sasl.oauthbearer.sub.claim.name")?,
            clock_skew: Duration::from_secs(seconds.max(0).unsigned_abs()),
        })
    }
}

/// The keys of one listener, with what overrides them; what is more particular first.
struct Settings<'a> {
    typed: Typed<'a>,
    prefixes: Vec<String>,
}

impl<'a> Settings<'a> {
    fn of_mechanism(&self, mechanism: &str) -> Self {
        let own = self.prefixes.iter().map(|of| format!("{of}{}.", mechanism.to_lowercase()));
        Self { typed: self.typed, prefixes: own.chain(self.prefixes.iter().cloned()).collect() }
    }

    fn value(&self, name: &str) -> Result<Option<Value>, ConfigError> {
        self.typed.overridden(&self.prefixes, name)
    }

    /// `None` also for an empty text.
    fn text(&self, name: &str) -> Result<Option<String>, ConfigError> {
        Ok(self.value(name)?.map(|value| value.text()).filter(|text| !text.is_empty()))
    }

    fn required(&self, name: &str) -> Result<String, ConfigError> {
        Ok(self.text(name)?.unwrap_or_default())
    }

    fn secret(&self, name: &str) -> Result<Option<Secret>, ConfigError> {
        Ok(self.text(name)?.map(Secret::new))
    }

    /// What is set under the most particular prefix.
    fn own_secret(&self, name: &str) -> Result<Option<Secret>, ConfigError> {
        if self.is_own(name) { self.secret(name) } else { Ok(None) }
    }

    fn is_own(&self, name: &str) -> bool {
        let own = self.prefixes.first();
        own.is_some_and(|prefix| self.typed.is_set(&format!("{prefix}{name}")))
    }

    fn list(&self, name: &str) -> Result<Vec<String>, ConfigError> {
        Ok(match self.value(name)? {
            Some(Value::List(items)) => items,
            _ => Vec::new(),
        })
    }

    fn boolean(&self, name: &str) -> Result<bool, ConfigError> {
        Ok(self.value(name)? == Some(Value::Boolean(true)))
    }

    fn long(&self, name: &str) -> Result<i64, ConfigError> {
        Ok(match self.value(name)? {
            Some(Value::Int(number)) => i64::from(number),
            Some(Value::Long(number)) => number,
            _ => 0,
        })
    }

    /// The store whose keys begin with `name`, or what `inline` has in its place.
    fn store(
        &self,
        name: &str,
        inline: &str,
        key: Option<Secret>,
    ) -> Result<Option<StoreConfig>, ConfigError> {
        let kind = self.required(&format!("{name}.type"))?;
        let is_pem = kind.eq_ignore_ascii_case(PEM);
        let location = self.text(&format!("{name}.location"))?;
        let password = self.secret(&format!("{name}.password"))?;
        if let Some(certificates) = self.secret(inline)? {
            if location.is_some() {
                return refuse(format!("{inline} and {name}.location are both set: keep one"));
            }
            if !is_pem {
                return refuse(format!("{inline} holds PEM: set {name}.type=PEM with it"));
            }
            return Ok(Some(StoreConfig::Inline { certificates, key }));
        }
        let Some(path) = location else { return Ok(None) };
        if is_pem && password.is_some() {
            return refuse(format!(
                "{name}.password has no meaning with {name}.type=PEM: the key's own password is \
                 ssl.key.password"
            ));
        }
        if !is_pem && !["JKS", "PKCS12"].iter().any(|known| kind.eq_ignore_ascii_case(known)) {
            return refuse(format!("{name}.type is {kind}: JKS, PKCS12 and PEM are read"));
        }
        let format = if is_pem { StoreFormat::Pem } else { StoreFormat::Java };
        Ok(Some(StoreConfig::File { path: path.into(), format, password }))
    }
}

fn refuse<T>(sentence: String) -> Result<T, ConfigError> {
    Err(ConfigError::Refused(sentence))
}

#[cfg(test)]
mod tests;
