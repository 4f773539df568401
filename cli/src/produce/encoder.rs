//! Encodes JSON keys and values with their topic's schemas, in the wire format of Confluent's serializers.
//!
//! Invariant: text is sent unencoded only if the topic is known to have no schema for it, or with a warning.

use std::collections::BTreeMap;

use clap::Args;
use ottla_schema::{Json, Schema, wire};

use crate::context::warn;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::registry::version::{LATEST, Version, parse_key};
use crate::registry::{NO_REGISTRY, NOT_FOUND, Registry, versions_path};

const RAW_HINT: &str = "--input raw sends lines without a schema";

#[derive(Args, Debug)]
pub(super) struct SchemaArgs {
    /// Encode JSON values with this schema [default: TOPIC-value, if it exists]
    #[arg(long, value_name = "SUBJECT[@N]")]
    value_schema: Option<String>,
    /// Encode JSON keys with this schema [default: TOPIC-key, if it exists]
    #[arg(long, value_name = "SUBJECT[@N]")]
    key_schema: Option<String>,
    /// The full name of the values' Protobuf message [default: the first]
    #[arg(long, value_name = "NAME")]
    value_message: Option<String>,
    /// The full name of the keys' Protobuf message [default: the first]
    #[arg(long, value_name = "NAME")]
    key_message: Option<String>,
    /// Read Avro's own JSON encoding, as kafka-avro-console-consumer prints it
    #[arg(long)]
    avro_json: bool,
}

impl SchemaArgs {
    pub(super) fn is_given(&self) -> bool {
        self.avro_json
            || [&self.key_schema, &self.value_schema, &self.key_message, &self.value_message]
                .iter()
                .any(|option| option.is_some())
    }

    /// The encoders of keys and of values.
    pub(super) fn encoders(&self, registry: &Registry) -> [Encoder; 2] {
        let parts = [
            ("key", &self.key_schema, &self.key_message),
            ("value", &self.value_schema, &self.value_message),
        ];
        parts.map(|(part, subject, message)| Encoder {
            registry: registry.clone(),
            part,
            subject: subject.clone(),
            message: message.clone(),
            avro_json: self.avro_json,
            topics: BTreeMap::new(),
        })
    }
}

/// Encodes either keys or values. It looks up a topic's schema once, for the first record that needs it.
pub(super) struct Encoder {
    registry: Registry,
    part: &'static str,
    subject: Option<String>,
    message: Option<String>,
    avro_json: bool,
    topics: BTreeMap<String, Option<TopicSchema>>,
}

struct TopicSchema {
    label: String,
    id: i32,
    schema: Schema,
    message: Vec<u32>,
    /// The names and indexes of the other Protobuf messages, unless the user chose one.
    alternatives: Vec<(String, Vec<u32>)>,
    avro_json: bool,
}

impl Encoder {
    /// Returns `None` for null, and if the topic has no schema.
    pub(super) async fn encode(
        &mut self,
        topic: &str,
        text: Option<&[u8]>,
        line: u64,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let Some(text) = text else { return Ok(None) };
        let part = self.part;
        let Some(found) = self.schema(topic).await? else { return Ok(None) };
        let invalid = |message: String| {
            Failure::item(format!("line {line} of stdin"), "INVALID_RECORD", message)
        };
        let encoded = found.encode(text).map_err(|cause| {
            invalid(format!("the {part} does not match {}: {cause}", found.label))
                .fix(format!("`ottla schema show` prints the schema; {RAW_HINT}"))
        })?;
        if text.is_empty() {
            // `consume` prints nothing for null, and quotes around every string.
            let option = if part == "key" { "--null-key" } else { "--null" };
            return Err(invalid(format!("an empty {part} may be null or an empty string"))
                .fix(format!("add {option} '' for null, or write \"\" for the string")));
        }
        if let Some(other) = found.alternative_for(text) {
            let first = found.schema.record_name(&found.message).unwrap_or_default();
            let doubt = format!("the {part} may be the message {first} or {other}");
            let fix = format!(
                "choose one with --{part}-message NAME, or copy records with --format json"
            );
            return Err(invalid(doubt).fix(fix));
        }
        Ok(Some(encoded))
    }

    /// Whether the topic has a schema that cannot encode this text.
    pub(super) async fn schema_rejects(
        &mut self,
        topic: &str,
        text: &[u8],
    ) -> Result<bool, Failure> {
        Ok(self.schema(topic).await?.is_some_and(|found| found.encode(text).is_err()))
    }

    async fn schema(&mut self, topic: &str) -> Result<Option<&TopicSchema>, Failure> {
        if !self.topics.contains_key(topic) {
            let found = Box::pin(self.look_up(topic)).await?;
            self.topics.insert(topic.to_owned(), found);
        }
        Ok(self.topics.get(topic).and_then(Option::as_ref))
    }

    async fn latest_if_any(&self, subject: &str) -> Result<Option<Version>, Failure> {
        let target = format!("{}/latest", versions_path(subject));
        let failure = match self.registry.get_implicitly(&target).await {
            Ok(version) => return Ok(Some(version)),
            Err(failure) => failure,
        };
        if [NOT_FOUND, NO_REGISTRY].contains(&failure.code.as_str())
            || self.registry.is_unused().await
        {
            return Ok(None);
        }
        if failure.exit != Exit::Unreachable || !self.registry.is_built_in() {
            return Err(failure.fix(RAW_HINT));
        }
        let (part, cause) = (self.part, failure.message);
        warn(&format!("{part}s are sent as they are, without a schema of {subject}: {cause}"));
        Ok(None)
    }

    async fn look_up(&self, topic: &str) -> Result<Option<TopicSchema>, Failure> {
        let default = || (format!("{topic}-{}", self.part), LATEST);
        let (subject, number) = self.subject.as_deref().map_or_else(default, parse_key);
        let version = if self.subject.is_some() || self.message.is_some() {
            Some(self.registry.version(&subject, number).await?)
        } else {
            self.latest_if_any(&subject).await?
        };
        let Some(version) = version else { return Ok(None) };
        let (label, schema) = (version.label(), self.registry.parse(&version).await?);
        let mut message = wire::FIRST_MESSAGE.to_vec();
        if let Some(wanted) = &self.message {
            let mut messages: BTreeMap<_, _> = schema.messages().into_iter().collect();
            message = messages.remove(wanted).ok_or_else(|| {
                Failure::usage(format!(
                    "{label} has no message {wanted}, only {:?}",
                    messages.keys()
                ))
            })?;
        }
        let mut alternatives = schema.messages();
        alternatives.retain(|(_, indexes)| self.message.is_none() && *indexes != message);
        alternatives.sort_by_key(|(_, indexes)| indexes.len());
        Ok(Some(TopicSchema {
            label,
            id: version.id,
            schema,
            message,
            alternatives,
            avro_json: self.avro_json,
        }))
    }
}

impl TopicSchema {
    /// Another message that `consume` prints as exactly this JSON. The default could be the wrong one.
    fn alternative_for(&self, text: &[u8]) -> Option<&str> {
        if self.alternatives.is_empty() {
            return None;
        }
        let json = Json::parse(str::from_utf8(text).ok()?).ok()?;
        let mut all = self.alternatives.iter();
        all.find(|(_, indexes)| self.schema.is_decoded_form(indexes, &json))
            .map(|(name, _)| name.as_str())
    }

    fn encode(&self, text: &[u8]) -> Result<Vec<u8>, String> {
        let text = std::str::from_utf8(text).map_err(|_| "it is not UTF-8")?;
        let encode = |json: Json| {
            let payload = if self.avro_json {
                self.schema.encode_avro_json(&self.message, &json)
            } else {
                self.schema.encode(&self.message, &json)
            };
            payload.map_err(|error| error.to_string())
        };
        let mut payload =
            Json::parse_strict(text).map_err(|error| error.to_string()).and_then(encode);
        // A string needs no quotes, unless it looks like JSON or like data that is already encoded.
        if !text.trim_start().starts_with(['{', '[', '"', '\0', '\x01']) {
            payload =
                payload.or_else(|cause| encode(Json::String(text.to_owned())).map_err(|_| cause));
        }
        Ok(wire::frame(self.id, self.schema.format(), &self.message, &payload?))
    }
}
