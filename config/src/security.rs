//! Typed configuration of TLS, SASL authentication and authorization.
//!
//! Each listener has its own settings: `listener.name.X.MECHANISM.` overrides `listener.name.X.`, which
//! overrides the plain key. Keystores are not read and JAAS configs are not parsed here.
//!
//! Invariant: every sensitive value has the type `Secret`.

mod initial_users;

use std::path::PathBuf;
use std::time::Duration;

pub use self::initial_users::InitialUser;
use crate::audit::AuditConfig;
use crate::error::ConfigError;
pub use crate::groups_claim::GROUPS_CLAIM;
use crate::groups_claim::groups_claim;
use crate::http_service;
use crate::listener::{Listener, ListenerRole, SecurityProtocol};
use crate::secret::Secret;
use crate::typed::{TypedValues, millis_limit};
use crate::value::Value;

/// The Kafka class name that selects the built-in authorizer.
const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
/// Its predecessors for ZooKeeper, which have the same ACLs and settings.
const ZOOKEEPER_AUTHORIZERS: [&str; 2] =
    ["kafka.security.authorizer.AclAuthorizer", "kafka.security.auth.SimpleAclAuthorizer"];
/// Kafka's store type for certificates and keys in PEM format.
const PEM: &str = "PEM";
/// The listener name of the HTTP port, for per-listener overrides and lookups.
pub const HTTP: &str = "HTTP";
/// The listener name of the schema registry, likewise.
pub const REGISTRY: &str = http_service::SCHEMA_REGISTRY.listener_name;
/// The key that names the file with the cluster secret, with which brokers authenticate each other.
const CLUSTER_SECRET: &str = "ottla.cluster.secret.file";
const SECRET_REQUIRED: &str = "ottla.cluster.secret.required";
/// The SASL mechanism for authentication with the cluster secret.
const SECRET_MECHANISM: &str = "SCRAM-SHA-512";
/// The size limit for that mechanism's messages, which are much shorter in practice.
const SECRET_MESSAGE_BYTES_MAX: u32 = 4_096;
const KERBEROS: &str = "GSSAPI";
pub const KERBEROS_RULES: &str = "sasl.kerberos.principal.to.local.rules";
/// The SASL mechanisms that need no system library.
const BUILT_IN_MECHANISMS: [&str; 4] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"];

/// All security settings of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecurityConfig {
    listeners: Vec<(String, ListenerSecurity)>,
    /// The listeners that admit nobody, each with the reason.
    closed: Vec<(String, String)>,
    /// `None` disables authorization: every operation is allowed.
    pub authorizer: Option<AuthorizerConfig>,
    /// Whether [`GROUPS_CLAIM`] is set.
    pub has_groups_claim: bool,
    /// `None` disables delegation tokens.
    pub delegation: Option<DelegationConfig>,
    /// The delay before the response to a failed authentication.
    pub failure_delay: Duration,
    pub peers: PeerConfig,
    /// The SCRAM users that a new cluster starts with.
    pub initial_users: Vec<InitialUser>,
    /// `None` disables the audit log.
    pub audit: Option<AuditConfig>,
    /// The number and length of the sample windows for quotas.
    pub quota_windows: (u32, Duration),
}

/// How brokers authenticate on each other's controller listeners.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerConfig {
    /// The SASL mechanism to use if the listener enables several.
    pub mechanism: String,
    /// Whether a peer's certificate must match the host name that was dialed.
    pub verifies_hostname: bool,
    /// The shared cluster secret. With it, no user account authenticates a broker.
    pub secret: Option<ClusterSecretConfig>,
    /// Whether peers must authenticate when there is no cluster secret. If `None`, the setting that the
    /// cluster has stored applies.
    pub is_auth_required: Option<bool>,
    /// Whether a new cluster with an authorizer may form without authentication between brokers.
    pub allows_unauthenticated: bool,
}

/// The secret that the brokers of a cluster share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterSecretConfig {
    pub path: PathBuf,
    /// If false, unauthenticated peer links are also accepted, and are opened to peers that do not require
    /// authentication yet.
    pub is_required: bool,
}

/// The TLS and SASL settings of one listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerSecurity {
    pub tls: Option<TlsConfig>,
    pub sasl: Option<SaslConfig>,
}

/// Authorization (ACL) settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthorizerConfig {
    /// `User:a;User:b`
    pub super_users: String,
    pub allow_without_acl: bool,
}

/// Delegation tokens (KIP-48).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DelegationConfig {
    /// The key that signs tokens; it must be the same on every broker.
    pub secret_key: Secret,
    /// The maximum lifetime of a token, including renewals.
    pub lifetime_max: Duration,
    /// How long a token is valid before it must be renewed.
    pub renewal: Duration,
    /// The interval at which the controller checks for expired tokens.
    pub check_interval: Duration,
}

/// The TLS settings of a server or client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsConfig {
    pub key_store: Option<KeyStoreConfig>,
    /// The private key's password, if it differs from the keystore's.
    pub key_password: Option<Secret>,
    pub trust_store: Option<KeyStoreConfig>,
    pub client_auth: ClientAuth,
    /// Such as `TLSv1.3`.
    pub protocols: Vec<String>,
    /// Java cipher suite names; if empty, the broker chooses.
    pub cipher_suites: Vec<String>,
    /// Whether a key entry in the truststore also makes the CAs in its certificate chain trusted. This is set
    /// between brokers, where each uses its own file as both keystore and truststore. Client certificates
    /// follow Java's trust rules.
    pub trusts_chain: bool,
    /// The rules that map a certificate's distinguished name to a user name.
    pub mapping_rules: String,
}

/// The source of a keystore or truststore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyStoreConfig {
    File {
        path: PathBuf,
        format: KeyStoreFormat,
        password: Option<Secret>,
    },
    /// PEM text in the config value itself.
    Inline {
        certificates: Secret,
        key: Option<Secret>,
    },
}

/// The file format of a keystore or truststore. JKS and PKCS12 are interchangeable, as in Java.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyStoreFormat {
    Java,
    Pem,
}

/// Whether clients must present a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuth {
    None,
    /// A certificate is optional, but must be valid if presented.
    Requested,
    Required,
}

/// The SASL authentication settings of a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SaslConfig {
    pub mechanisms: Vec<MechanismConfig>,
    /// The maximum message size before authentication completes.
    pub message_bytes_max: u32,
    pub tokens: OAuthBearerConfig,
    /// The rules that map a Kerberos principal to a user name.
    pub kerberos_rules: Vec<String>,
}

/// One SASL mechanism of a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MechanismConfig {
    /// Such as `PLAIN`.
    pub name: String,
    /// `MODULE required KEY="VALUE";`
    pub jaas: Option<Secret>,
    /// The session lifetime, after which a client must re-authenticate (KIP-368).
    pub session_max: Option<Duration>,
}

/// Token validation settings for OAUTHBEARER.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OAuthBearerConfig {
    /// The URL of the signing keys (JWKS); without it, every token is rejected.
    pub jwks_url: Option<String>,
    /// The interval between JWKS refreshes.
    pub jwks_refresh: Duration,
    /// The initial backoff after a failed JWKS request. The next field is the maximum.
    pub jwks_retry: Duration,
    pub jwks_retry_max: Duration,
    pub audiences: Vec<String>,
    /// Whether tokens for any audience are allowed.
    pub any_audience: bool,
    /// The audience of the console's ID tokens, which "any" does not include.
    pub console_audience: Option<String>,
    pub issuer: Option<String>,
    /// Whether the operator explicitly allowed tokens from any issuer.
    pub any_issuer: bool,
    pub subject_claim: String,
    /// A JSON pointer to the user's groups.
    pub groups_claim: Option<String>,
    pub clock_skew: Duration,
}

impl SecurityConfig {
    pub(crate) fn from_typed(
        typed: TypedValues<'_>,
        listeners: &[Listener],
    ) -> Result<Self, ConfigError> {
        let entry = |listener: &Listener| {
            Ok((listener.name.clone(), ListenerSecurity::from_typed(typed, listener)?))
        };
        let mut by_listener: Vec<_> =
            listeners.iter().map(entry).collect::<Result<_, ConfigError>>()?;
        if typed.text("ottla.http.listener")?.starts_with("https://")
            && listeners.iter().all(|listener| listener.name != HTTP)
        {
            by_listener.push((HTTP.to_owned(), ListenerSecurity::for_http(typed, HTTP)?));
        }
        for service in http_service::ALL {
            if !typed.text(&service.key("listener"))?.starts_with("https://") {
                continue;
            }
            let name = service.listener_name;
            if listeners.iter().any(|listener| listener.name == name) {
                return reject(format!(
                    "the {}'s TLS uses the listener name {name}: rename it in listeners",
                    service.name
                ));
            }
            by_listener.push((name.to_owned(), ListenerSecurity::for_http(typed, name)?));
        }
        Ok(Self {
            listeners: by_listener,
            closed: Vec::new(),
            authorizer: AuthorizerConfig::from_typed(typed)?,
            has_groups_claim: groups_claim(typed)?.is_some(),
            delegation: DelegationConfig::from_typed(typed)?,
            failure_delay: typed.millis("connection.failed.authentication.delay.ms")?,
            peers: PeerConfig {
                mechanism: typed.text("sasl.mechanism.controller.protocol")?,
                verifies_hostname: !typed.text("ssl.endpoint.identification.algorithm")?.is_empty(),
                secret: cluster_secret(typed, listeners)?,
                is_auth_required: match typed.is_set(SECRET_REQUIRED) {
                    true => Some(typed.boolean(SECRET_REQUIRED)?),
                    false => None,
                },
                allows_unauthenticated: typed.boolean("ottla.cluster.allow.unauthenticated")?,
            },
            initial_users: initial_users::parse(typed.raw(initial_users::KEY).unwrap_or_default())?,
            audit: AuditConfig::from_typed(typed)?,
            quota_windows: (
                typed.int("quota.window.num")?.unsigned_abs(),
                Duration::from_secs(typed.int("quota.window.size.seconds")?.unsigned_abs().into()),
            ),
        })
    }

    /// Closes the listeners that a dynamic config concerns, because the broker cannot apply it. The value
    /// from its file may be a weaker one.
    pub fn close_listeners_of(&mut self, key: &str, cause: &dyn std::fmt::Display) {
        let prefixed = key.strip_prefix("listener.name.");
        for (name, security) in &mut self.listeners {
            let is_named =
                prefixed.is_none_or(|rest| rest.starts_with(&format!("{}.", name.to_lowercase())));
            let is_used = if key.contains("sasl.") {
                security.sasl.is_some()
            } else {
                security.tls.is_some()
            };
            if is_security_key(key) && is_named && is_used {
                // The console and the schema registry take passwords through these too.
                security.sasl.iter_mut().for_each(|sasl| sasl.mechanisms.clear());
                self.closed.push((name.clone(), format!("{key} cannot be applied: {cause}")));
            }
        }
    }

    /// Why [`Self::close_listeners_of`] has closed this listener, if it has.
    #[must_use]
    pub fn closed_because(&self, name: &str) -> Option<&str> {
        self.closed.iter().find(|(closed, _)| closed == name).map(|(_, reason)| reason.as_str())
    }

    /// The security settings of the listener with this name.
    #[must_use]
    pub fn listener(&self, name: &str) -> Option<&ListenerSecurity> {
        self.listeners.iter().find(|(candidate, _)| candidate == name).map(|(_, security)| security)
    }

    /// The name and security settings of every listener.
    pub fn listeners(&self) -> impl Iterator<Item = (&str, &ListenerSecurity)> {
        self.listeners.iter().map(|(name, security)| (name.as_str(), security))
    }
}

/// The settings of the cluster secret that controller listeners require, if one is configured.
/// Whether a broker's key, with or without a listener's prefix, is one of TLS or SASL.
#[must_use]
pub fn is_security_key(name: &str) -> bool {
    crate::catalog::broker_key(name)
        .is_some_and(|key| key.name.starts_with("ssl.") || key.name.starts_with("sasl."))
}

fn cluster_secret(
    typed: TypedValues<'_>,
    listeners: &[Listener],
) -> Result<Option<ClusterSecretConfig>, ConfigError> {
    let path = typed.text(CLUSTER_SECRET)?;
    if path.is_empty() {
        return Ok(None);
    }
    if listeners.iter().all(|listener| listener.role != ListenerRole::Controller) {
        return reject(format!(
            "{CLUSTER_SECRET} is for controller listeners, and there is none: add one to listeners, and \
             name it in controller.listener.names"
        ));
    }
    let is_required = typed.boolean(SECRET_REQUIRED)?;
    Ok(Some(ClusterSecretConfig { path: PathBuf::from(path), is_required }))
}

pub(crate) fn is_built_in_authorizer(class: &str) -> bool {
    class == STANDARD_AUTHORIZER || ZOOKEEPER_AUTHORIZERS.contains(&class)
}

impl AuthorizerConfig {
    fn from_typed(typed: TypedValues<'_>) -> Result<Option<Self>, ConfigError> {
        const CLASS: &str = "authorizer.class.name";
        let class = typed.text(CLASS)?;
        if class.is_empty() {
            return Ok(None);
        }
        if !is_built_in_authorizer(&class) {
            let reason = format!(
                "Ottla runs no Java classes; use the built-in {STANDARD_AUTHORIZER}, or leave \
                 the value empty"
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
    fn from_typed(typed: TypedValues<'_>) -> Result<Option<Self>, ConfigError> {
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
    /// Whether the listener uses neither TLS nor SASL.
    #[must_use]
    pub const fn is_plaintext(&self) -> bool {
        self.tls.is_none() && self.sasl.is_none()
    }

    /// Whether the listener checks passwords or tokens, which HTTP clients can send too.
    #[must_use]
    pub fn has_http_logins(&self) -> bool {
        self.sasl.iter().flat_map(|sasl| &sasl.mechanisms).any(|one| one.name != KERBEROS)
    }

    /// Whether clients must authenticate, with SASL or a certificate.
    #[must_use]
    pub fn requires_auth(&self) -> bool {
        let requires_cert =
            self.tls.as_ref().is_some_and(|tls| tls.client_auth == ClientAuth::Required);
        self.sasl.is_some() || requires_cert
    }

    /// A copy of these settings that requires brokers to authenticate with SCRAM, using the credentials in
    /// the JAAS config `jaas`.
    #[must_use]
    pub fn with_peer_auth(&self, jaas: Secret) -> Self {
        let (name, jaas, session_max) = (SECRET_MECHANISM.to_owned(), Some(jaas), None);
        let sasl = SaslConfig {
            mechanisms: vec![MechanismConfig { name, jaas, session_max }],
            message_bytes_max: SECRET_MESSAGE_BYTES_MAX,
            tokens: OAuthBearerConfig::default(),
            kerberos_rules: Vec::new(),
        };
        Self { tls: self.tls.clone(), sasl: Some(sasl) }
    }

    /// The settings of an HTTP listener. Its clients need no certificate unless this listener
    /// overrides `ssl.client.auth`.
    fn for_http(typed: TypedValues<'_>, name: &str) -> Result<Self, ConfigError> {
        let prefixes = vec![format!("listener.name.{}.", name.to_lowercase())];
        let settings = ListenerSettings { typed, prefixes };
        let mut tls = TlsConfig::from_settings(&settings)?;
        if !settings.is_overridden("ssl.client.auth") {
            tls.client_auth = ClientAuth::None;
        }
        Ok(Self { tls: Some(tls), sasl: None })
    }

    fn from_typed(typed: TypedValues<'_>, listener: &Listener) -> Result<Self, ConfigError> {
        let prefix = format!("listener.name.{}.", listener.name.to_lowercase());
        let settings = ListenerSettings { typed, prefixes: vec![prefix] };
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
        // A SASL listener requests client certificates only if it overrides `ssl.client.auth` itself
        // (KIP-684).
        if let Some(tls) =
            tls.as_mut().filter(|_| sasl && !settings.is_overridden("ssl.client.auth"))
        {
            tls.client_auth = ClientAuth::None;
        }
        let sasl = if is_controller && !typed.text(CLUSTER_SECRET)?.is_empty() {
            sasl.then(|| SaslConfig::beside_cluster_secret(&settings)).transpose()?
        } else {
            sasl.then(|| SaslConfig::from_settings(&settings, &listener.name)).transpose()?
        };
        Ok(Self { tls, sasl })
    }
}

impl TlsConfig {
    fn from_settings(settings: &ListenerSettings<'_>) -> Result<Self, ConfigError> {
        let client_auth = match settings.text_or_empty("ssl.client.auth")?.as_str() {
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
            mapping_rules: settings.text_or_empty("ssl.principal.mapping.rules")?,
        })
    }
}

impl SaslConfig {
    fn from_settings(settings: &ListenerSettings<'_>, listener: &str) -> Result<Self, ConfigError> {
        const ENABLED: &str = "sasl.enabled.mechanisms";
        let enabled = settings.list(ENABLED)?;
        let unsupported = enabled
            .iter()
            .find(|name| *name != KERBEROS && !BUILT_IN_MECHANISMS.contains(&name.as_str()));
        if let Some(name) = unsupported {
            return Err(ConfigError::Rejected(format!(
                "{ENABLED} of listener {listener} has {name}, which Ottla does not support: set \
                 it to one or more of {}, {KERBEROS}",
                BUILT_IN_MECHANISMS.join(", ")
            )));
        }
        if enabled.is_empty() {
            return Err(ConfigError::Rejected(format!(
                "listener {listener} uses SASL, but {ENABLED} has no mechanism for it"
            )));
        }
        if enabled.iter().any(|name| name == KERBEROS)
            && !settings.for_mechanism(KERBEROS).is_overridden("sasl.jaas.config")
        {
            return reject(format!(
                "{ENABLED} of listener {listener} has {KERBEROS}, which needs a keytab: set \
                 listener.name.{}.gssapi.sasl.jaas.config, or enable only some of {}",
                listener.to_lowercase(),
                BUILT_IN_MECHANISMS.join(", ")
            ));
        }
        let mechanisms =
            enabled.into_iter().map(|name| MechanismConfig::from_settings(settings, name));
        Self::from_mechanisms(settings, mechanisms.collect::<Result<_, _>>()?)
    }

    /// The settings for the clients of a controller listener whose brokers use the cluster secret. A
    /// mechanism that is not set up for this listener is left out and is no error, because brokers need none.
    fn beside_cluster_secret(settings: &ListenerSettings<'_>) -> Result<Self, ConfigError> {
        let enabled = settings.list("sasl.enabled.mechanisms")?.into_iter();
        let known =
            enabled.filter(|name| name == KERBEROS || BUILT_IN_MECHANISMS.contains(&name.as_str()));
        let mechanisms = known.map(|name| MechanismConfig::from_settings(settings, name));
        let mut config = Self::from_mechanisms(settings, mechanisms.collect::<Result<_, _>>()?)?;
        let has_keys = config.tokens.jwks_url.is_some();
        config.mechanisms.retain(|mechanism| match mechanism.name.as_str() {
            "PLAIN" | KERBEROS => mechanism.jaas.is_some(),
            "OAUTHBEARER" => has_keys,
            _ => true,
        });
        Ok(config)
    }

    fn from_mechanisms(
        settings: &ListenerSettings<'_>,
        mechanisms: Vec<MechanismConfig>,
    ) -> Result<Self, ConfigError> {
        let message_bytes = settings.long("sasl.server.max.receive.size")?;
        Ok(Self {
            mechanisms,
            message_bytes_max: u32::try_from(message_bytes).unwrap_or_default(),
            tokens: OAuthBearerConfig::from_settings(&settings.for_mechanism("OAUTHBEARER"))?,
            kerberos_rules: settings.for_mechanism(KERBEROS).list(KERBEROS_RULES)?,
        })
    }
}

impl MechanismConfig {
    fn from_settings(settings: &ListenerSettings<'_>, name: String) -> Result<Self, ConfigError> {
        let specific = settings.for_mechanism(&name);
        let session = specific.long("connections.max.reauth.ms")?;
        Ok(Self {
            // As in Kafka, a broker's JAAS config applies to one mechanism and is never inherited.
            jaas: specific.overridden_secret("sasl.jaas.config")?,
            session_max: millis_limit(session).filter(|session| !session.is_zero()),
            name,
        })
    }
}

impl OAuthBearerConfig {
    fn from_settings(settings: &ListenerSettings<'_>) -> Result<Self, ConfigError> {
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
            console_audience: crate::console::id_token_audience(settings.typed)?,
            issuer: settings.text("sasl.oauthbearer.expected.issuer")?,
            any_issuer: settings.boolean("sasl.oauthbearer.allow.unverified.issuer")?,
            subject_claim: settings.text_or_empty("sasl.oauthbearer.sub.claim.name")?,
            groups_claim: groups_claim(settings.typed)?,
            clock_skew: Duration::from_secs(seconds.max(0).unsigned_abs()),
        })
    }
}

/// Reads the config keys of one listener, trying the most specific prefix first.
struct ListenerSettings<'a> {
    typed: TypedValues<'a>,
    prefixes: Vec<String>,
}

impl<'a> ListenerSettings<'a> {
    fn for_mechanism(&self, mechanism: &str) -> Self {
        let specific =
            self.prefixes.iter().map(|prefix| format!("{prefix}{}.", mechanism.to_lowercase()));
        Self {
            typed: self.typed,
            prefixes: specific.chain(self.prefixes.iter().cloned()).collect(),
        }
    }

    fn value(&self, name: &str) -> Result<Option<Value>, ConfigError> {
        self.typed.value_with_prefixes(&self.prefixes, name)
    }

    /// An empty value also yields `None`.
    fn text(&self, name: &str) -> Result<Option<String>, ConfigError> {
        Ok(self.value(name)?.map(|value| value.text()).filter(|text| !text.is_empty()))
    }

    fn text_or_empty(&self, name: &str) -> Result<String, ConfigError> {
        Ok(self.text(name)?.unwrap_or_default())
    }

    fn secret(&self, name: &str) -> Result<Option<Secret>, ConfigError> {
        Ok(self.text(name)?.map(Secret::new))
    }

    /// The secret, only if it is set under the most specific prefix.
    fn overridden_secret(&self, name: &str) -> Result<Option<Secret>, ConfigError> {
        if self.is_overridden(name) { self.secret(name) } else { Ok(None) }
    }

    fn is_overridden(&self, name: &str) -> bool {
        let specific = self.prefixes.first();
        specific.is_some_and(|prefix| self.typed.is_set(&format!("{prefix}{name}")))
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

    /// The keystore or truststore configured by the keys with prefix `name`, or by PEM text in the key
    /// `inline`.
    fn store(
        &self,
        name: &str,
        inline: &str,
        key: Option<Secret>,
    ) -> Result<Option<KeyStoreConfig>, ConfigError> {
        let kind = self.text_or_empty(&format!("{name}.type"))?;
        let is_pem = kind.eq_ignore_ascii_case(PEM);
        let location = self.text(&format!("{name}.location"))?;
        let password = self.secret(&format!("{name}.password"))?;
        if let Some(certificates) = self.secret(inline)? {
            if location.is_some() {
                return reject(format!("{inline} and {name}.location are both set: keep one"));
            }
            if !is_pem {
                return reject(format!("{inline} holds PEM: set {name}.type=PEM with it"));
            }
            return Ok(Some(KeyStoreConfig::Inline { certificates, key }));
        }
        let Some(path) = location else { return Ok(None) };
        if is_pem && password.is_some() {
            return reject(format!(
                "{name}.password has no meaning with {name}.type=PEM: the key's own password is \
                 ssl.key.password"
            ));
        }
        if !is_pem && !["JKS", "PKCS12"].iter().any(|known| kind.eq_ignore_ascii_case(known)) {
            return reject(format!(
                "{name}.type is {kind}: only JKS, PKCS12 and PEM are supported"
            ));
        }
        let format = if is_pem { KeyStoreFormat::Pem } else { KeyStoreFormat::Java };
        Ok(Some(KeyStoreConfig::File { path: path.into(), format, password }))
    }
}

fn reject<T>(message: String) -> Result<T, ConfigError> {
    Err(ConfigError::Rejected(message))
}

#[cfg(test)]
mod tests;
