//! The records of `_schemas`, in Confluent's format.
//!
//! Invariant: only Confluent's key types are written, because its reader stops at any other. A context's
//! highest id is therefore stored as the config of a reserved subject.

use ottla_schema::Format;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::config::{Config, Level, Mode};
use crate::content::{Content, Reference, Version};
use crate::metadata::Metadata;
use crate::rules::RuleSet;
use crate::subject::{self, DEFAULT_CONTEXT, HIGHEST_ID};

/// A record of `_schemas`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub key: Vec<u8>,
    /// `None` for a tombstone.
    pub value: Option<Vec<u8>>,
}

/// Why a record was skipped.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    #[error("the record is malformed: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("the record has a missing or unknown {0}")]
    Unknown(&'static str),
}

/// A parsed key. Subjects and scopes are canonical.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Schema(String, i32),
    Config(String),
    Mode(String),
    Context(String),
    HighestId(String),
    DeleteSubject(String),
    ClearSubject(String),
    Noop,
}

/// The members are in Confluent's order, because compaction compares the bytes of keys.
#[derive(Default, Serialize, Deserialize)]
struct KeyJson {
    keytype: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tenant: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
    #[serde(skip_deserializing)]
    magic: u8,
}

impl Key {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, RecordError> {
        let key: KeyJson = serde_json::from_slice(bytes)?;
        let scope = subject::qualify(DEFAULT_CONTEXT, key.subject.as_deref().unwrap_or_default());
        Ok(match key.keytype.as_str() {
            "SCHEMA" => Self::Schema(scope, key.version.ok_or(RecordError::Unknown("version"))?),
            "CONFIG" => match subject::split(&scope) {
                (context, HIGHEST_ID) => Self::HighestId(context.to_owned()),
                _ => Self::Config(scope),
            },
            "MODE" => Self::Mode(scope),
            "CONTEXT" => {
                let name = key.context.filter(|name| name.starts_with('.') && !name.contains(':'));
                Self::Context(name.ok_or(RecordError::Unknown("context"))?)
            }
            "DELETE_SUBJECT" => Self::DeleteSubject(scope),
            "CLEAR_SUBJECT" => Self::ClearSubject(scope),
            "NOOP" => Self::Noop,
            _ => return Err(RecordError::Unknown("keytype")),
        })
    }

    pub(crate) fn of(version: &Version) -> Self {
        Self::Schema(version.subject.to_string(), version.number)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        encode(&self.to_json())
    }

    fn to_json(&self) -> KeyJson {
        let key = |keytype: &str, scope: &str| KeyJson {
            keytype: keytype.to_owned(),
            subject: (!scope.is_empty()).then(|| scope.to_owned()),
            ..KeyJson::default()
        };
        match self {
            Self::Schema(subject, version) => {
                KeyJson { version: Some(*version), magic: 1, ..key("SCHEMA", subject) }
            }
            Self::Config(scope) => key("CONFIG", scope),
            Self::Mode(scope) => key("MODE", scope),
            Self::Context(name) => KeyJson {
                tenant: Some(TENANT.to_owned()),
                context: Some(name.clone()),
                ..key("CONTEXT", "")
            },
            Self::HighestId(context) => key("CONFIG", &subject::qualify(context, HIGHEST_ID)),
            Self::DeleteSubject(subject) => key("DELETE_SUBJECT", subject),
            Self::ClearSubject(scope) => key("CLEAR_SUBJECT", scope),
            Self::Noop => key("NOOP", ""),
        }
    }
}

const TENANT: &str = "default";
const UNCLEAN_ELECTIONS: &str = "uncleanElections";
const FAILOVER_OFFSET: &str = "failoverOffset";

/// The events that may have lost the newest schemas of `_schemas`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Losses {
    pub(crate) unclean_elections: u32,
    /// An offset instead of a count, because a copied log has the records of other clusters' failovers.
    pub(crate) failover_offset: Option<i64>,
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("every map in a record has string keys")
}

impl Record {
    /// A value repeats its key's subject.
    fn new(key: &Key, mut value: Value) -> Self {
        let key = key.to_json();
        if let Some(subject) = &key.subject {
            value["subject"] = json!(subject);
        }
        Self { key: encode(&key), value: Some(encode(&value)) }
    }

    pub(crate) fn version(version: &Version) -> Self {
        let mut value = json!(*version.content);
        value["version"] = json!(version.number);
        value["id"] = json!(version.id);
        value["deleted"] = json!(version.deleted);
        if let Some(time) = version.registered_ms {
            value["ts"] = json!(time);
        }
        Self::new(&Key::of(version), value)
    }

    pub(crate) fn config(scope: &str, config: &Config) -> Self {
        Self::new(&Key::Config(scope.to_owned()), json!(config))
    }

    pub(crate) fn mode(scope: &str, mode: Mode) -> Self {
        Self::new(&Key::Mode(scope.to_owned()), json!({"mode": mode}))
    }

    pub(crate) fn context(name: &str) -> Self {
        Self::new(&Key::Context(name.to_owned()), json!({"tenant": TENANT, "context": name}))
    }

    pub(crate) fn delete_subject(subject: &str, last_version: i32) -> Self {
        Self::new(&Key::DeleteSubject(subject.to_owned()), json!({"version": last_version}))
    }

    pub(crate) fn highest_id(context: &str, id: i32, losses: Losses) -> Self {
        let Losses { unclean_elections, failover_offset } = losses;
        let mut metadata = json!({"properties": {"id": id.to_string()}});
        if unclean_elections > 0 {
            metadata["properties"][UNCLEAN_ELECTIONS] = json!(unclean_elections.to_string());
        }
        if let Some(offset) = failover_offset {
            metadata["properties"][FAILOVER_OFFSET] = json!(offset.to_string());
        }
        let value = json!({"compatibilityLevel": Level::default(), "defaultMetadata": metadata});
        Self::new(&Key::HighestId(context.to_owned()), value)
    }
}

/// Returns the id, and the losses whose gaps it includes.
pub(crate) fn parse_highest_id(value: &[u8]) -> Result<(i32, Losses), RecordError> {
    let metadata: Metadata = parse_member(value, "defaultMetadata")?;
    let id = metadata.properties.get("id").and_then(|id| id.parse::<i32>().ok());
    let elections =
        metadata.properties.get(UNCLEAN_ELECTIONS).and_then(|count| count.parse::<u32>().ok());
    let failover_offset =
        metadata.properties.get(FAILOVER_OFFSET).and_then(|text| text.parse().ok());
    let losses = Losses { unclean_elections: elections.unwrap_or(0), failover_offset };
    Ok((id.ok_or(RecordError::Unknown("id"))?, losses))
}

pub(crate) fn parse_member<T: serde::de::DeserializeOwned>(
    value: &[u8],
    name: &'static str,
) -> Result<T, RecordError> {
    let value: Value = serde_json::from_slice(value)?;
    Ok(T::deserialize(value.get(name).ok_or(RecordError::Unknown(name))?)?)
}

pub(crate) fn parse_version(
    subject: &str,
    number: i32,
    value: &[u8],
) -> Result<Version, RecordError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Stored {
        id: i32,
        schema_type: Option<String>,
        references: Option<Vec<Reference>>,
        metadata: Option<Box<Metadata>>,
        rule_set: Option<Box<RuleSet>>,
        schema: String,
        deleted: Option<bool>,
        ts: Option<i64>,
    }
    let stored: Stored = serde_json::from_slice(value)?;
    let format = stored.schema_type.as_deref().map_or(Some(Format::Avro), Format::from_name);
    let content = Content {
        format: format.ok_or(RecordError::Unknown("schemaType"))?,
        references: stored.references.unwrap_or_default(),
        metadata: stored.metadata,
        rule_set: stored.rule_set,
        text: stored.schema,
    };
    Ok(Version {
        deleted: stored.deleted == Some(true),
        registered_ms: stored.ts,
        ..Version::new(subject, number, stored.id, content)
    })
}
