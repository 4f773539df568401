//! The definition of a config key, and the builder methods with which the catalog declares keys.
//!
//! The keys themselves are listed in [`crate::catalog`]. No values are stored here.
//!
//! Invariants: every declaration is a constant, and every default passes its key's validation (a test checks
//! this).

use crate::error::ConfigError;
use crate::value::{Kind, Value};

pub use validator::Validator;

mod validator;

/// Configs that Apache Kafka lets an administrator change at runtime, to no use: it opens the new listener,
/// but advertises no broker on it until the next start.
pub const RESTART_REQUIRED: [&str; 2] = ["listeners", "listener.security.protocol.map"];

/// Other keys that Kafka describes as dynamic. Ottla reads them before it has the metadata.
const READ_AT_STARTUP: [&str; 2] = ["config.providers", "ssl.endpoint.identification.algorithm"];

/// The resource type that a key applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    Broker,
    Topic,
    Group,
    ClientMetrics,
}

/// A broker key's update mode as DescribeConfigs reports it. [`ConfigKey::changes`] has the exceptions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateMode {
    /// A change requires a restart.
    ReadOnly,
    /// Dynamic, for one broker.
    PerBroker,
    /// Dynamic, for one broker or as a cluster-wide default.
    ClusterWide,
}

impl UpdateMode {
    /// Kafka's name for the mode.
    pub fn name(self) -> &'static str {
        match self {
            Self::ReadOnly => "read-only",
            Self::PerBroker => "per-broker",
            Self::ClusterWide => "cluster-wide",
        }
    }
}

/// The importance that Kafka's documentation assigns to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Importance {
    High,
    Medium,
    Low,
}

/// Whether a key is described when it is not set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visibility {
    Public,
    /// Described only when it is set.
    Internal,
}

/// Whether a key has an effect in Ottla.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The key changes Ottla's behavior.
    Used,
    /// The key is accepted, stored and described as in Kafka, but has no effect, for this reason.
    Ignored { reason: Reason },
}

/// The risk to an operator who relies on an ignored key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Impact {
    /// Only tuning, or a component that Ottla does not need.
    None,
    /// Authentication, authorization, encryption, policies or quotas.
    Security,
    /// Where data is stored, or whether it is kept and available.
    Data,
}

/// Why a key has no effect. Every constructor names an [`Impact`], so no key can be ignored without one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reason {
    pub text: &'static str,
    pub impact: Impact,
    /// The values that match Ottla's behavior; if empty, the key's default does.
    pub satisfied_by: &'static [&'static str],
}

impl Reason {
    pub(crate) const fn harmless(text: &'static str) -> Self {
        Self { text, impact: Impact::None, satisfied_by: &[] }
    }

    pub(crate) const fn security(text: &'static str) -> Self {
        Self { text, impact: Impact::Security, satisfied_by: &[] }
    }

    pub(crate) const fn data(text: &'static str) -> Self {
        Self { text, impact: Impact::Data, satisfied_by: &[] }
    }

    pub(crate) const fn satisfied_by(self, values: &'static [&'static str]) -> Self {
        Self { satisfied_by: values, ..self }
    }
}

/// The definition of a config key, and the only source of its type, default and bounds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ConfigKey {
    pub name: &'static str,
    pub kind: Kind,
    /// The default as a string; `None` is Kafka's null.
    pub default: Option<&'static str>,
    pub check: Validator,
    pub importance: Importance,
    pub visibility: Visibility,
    pub scope: Scope,
    pub update: UpdateMode,
    pub effect: Effect,
    doc: &'static str,
}

/// Starts the declaration of a broker key.
pub(crate) const fn broker(name: &'static str, kind: Kind) -> ConfigKey {
    ConfigKey {
        name,
        kind,
        default: None,
        check: Validator::Any,
        importance: Importance::Medium,
        visibility: Visibility::Public,
        scope: Scope::Broker,
        update: UpdateMode::ReadOnly,
        effect: Effect::Used,
        doc: "",
    }
}

/// Starts the declaration of a topic key.
pub(crate) const fn topic(name: &'static str, kind: Kind) -> ConfigKey {
    ConfigKey { scope: Scope::Topic, update: UpdateMode::ClusterWide, ..broker(name, kind) }
}

/// Starts the declaration of a group key.
pub(crate) const fn group(name: &'static str, kind: Kind) -> ConfigKey {
    ConfigKey { scope: Scope::Group, ..topic(name, kind) }
}

/// Starts the declaration of a key of client metrics subscriptions.
pub(crate) const fn client_metrics(name: &'static str, kind: Kind) -> ConfigKey {
    ConfigKey { scope: Scope::ClientMetrics, ..topic(name, kind) }
}

/// Builder methods for declaring a key.
impl ConfigKey {
    pub(crate) const fn default(self, text: &'static str) -> Self {
        Self { default: Some(text), ..self }
    }

    pub(crate) const fn at_least(self, minimum: i64) -> Self {
        Self { check: Validator::AtLeast(minimum), ..self }
    }

    pub(crate) const fn between(self, minimum: i64, maximum: i64) -> Self {
        Self { check: Validator::Between(minimum, maximum), ..self }
    }

    pub(crate) const fn fraction_up_to_half(self) -> Self {
        Self { check: Validator::UpToHalf, ..self }
    }

    pub(crate) const fn gzip_level(self) -> Self {
        Self { check: Validator::GzipLevel, ..self }
    }

    pub(crate) const fn one_of(self, words: &'static [&'static str]) -> Self {
        Self { check: Validator::OneOf(words), ..self }
    }

    pub(crate) const fn one_of_ignore_case(self, words: &'static [&'static str]) -> Self {
        Self { check: Validator::OneOfIgnoreCase(words), ..self }
    }

    pub(crate) const fn each_of(self, words: &'static [&'static str]) -> Self {
        Self { check: Validator::EachOf(words), ..self }
    }

    pub(crate) const fn distinct(self) -> Self {
        Self { check: Validator::Distinct, ..self }
    }

    pub(crate) const fn non_empty(self) -> Self {
        Self { check: Validator::NonEmpty, ..self }
    }

    pub(crate) const fn non_null(self) -> Self {
        Self { check: Validator::NonNull, ..self }
    }

    pub(crate) const fn non_empty_list(self) -> Self {
        Self { check: Validator::NonEmptyList, ..self }
    }

    pub(crate) const fn throttled_replicas(self) -> Self {
        Self { check: Validator::ThrottledReplicas, ..self }
    }

    pub(crate) const fn offset_reset(self) -> Self {
        Self { check: Validator::OffsetReset, ..self }
    }

    pub(crate) const fn high(self) -> Self {
        Self { importance: Importance::High, ..self }
    }

    pub(crate) const fn low(self) -> Self {
        Self { importance: Importance::Low, ..self }
    }

    pub(crate) const fn internal(self) -> Self {
        Self { visibility: Visibility::Internal, ..self }
    }

    pub(crate) const fn per_broker(self) -> Self {
        Self { update: UpdateMode::PerBroker, ..self }
    }

    pub(crate) const fn cluster_wide(self) -> Self {
        Self { update: UpdateMode::ClusterWide, ..self }
    }

    pub(crate) const fn used(self, doc: &'static str) -> Self {
        Self { effect: Effect::Used, doc, ..self }
    }

    pub(crate) const fn ignored(self, reason: Reason) -> Self {
        Self { effect: Effect::Ignored { reason }, ..self }
    }
}

impl ConfigKey {
    /// Whether a change takes effect only through the broker's own configuration and a restart.
    pub fn needs_restart(&self) -> bool {
        self.update == UpdateMode::ReadOnly
            || RESTART_REQUIRED.contains(&self.name)
            || READ_AT_STARTUP.contains(&self.name)
    }

    /// Whether a dynamic value is accepted only as `listener.name.<listener>.<key>`.
    pub fn needs_listener_prefix(&self) -> bool {
        self.update == UpdateMode::PerBroker && self.name.starts_with("ssl.")
    }

    /// How the key can be changed in Ottla, in the words of the reference.
    pub fn changes(&self) -> &'static str {
        match self.scope {
            Scope::Broker if self.needs_restart() => UpdateMode::ReadOnly.name(),
            Scope::Broker if self.needs_listener_prefix() => "per-listener",
            Scope::Broker => self.update.name(),
            Scope::Topic | Scope::Group | Scope::ClientMetrics => "any time",
        }
    }

    /// The key's description, or the reason why it has no effect in Ottla.
    pub fn documentation(&self) -> String {
        match self.effect {
            Effect::Used => self.doc.to_owned(),
            Effect::Ignored { reason } => format!("No effect in Ottla: {}", reason.text),
        }
    }

    /// Parses and validates a value.
    ///
    /// # Errors
    /// The value is invalid. The error has Kafka's message, for INVALID_CONFIG (40).
    pub fn parse(&self, text: &str) -> Result<Value, ConfigError> {
        let value = Value::parse(self.name, self.kind, text)?;
        self.check.validate(self.name, &value)?;
        Ok(value)
    }
}
