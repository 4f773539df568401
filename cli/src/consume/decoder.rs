//! Decodes the records of internal topics, and keys and values that carry a schema id, to JSON. It runs on
//! the writer's thread.
//!
//! Invariant: data that cannot be decoded stays as it is, and causes at most one warning per command.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_client::records::RecordView;
use ottla_coordinator::metadata::topic_name;
use ottla_offline::internal_topics::InternalDecoder;
use ottla_schema::Schema;
use ottla_schema::wire::{Framed, KEY_HEADER, SchemaId, VALUE_HEADER};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::context::warn;
use crate::escape;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::record::json;
use crate::registry::version::Version;
use crate::registry::{NO_REGISTRY, Registry, encode};

/// Other binary data can look like a new schema id in every record. After this many failed lookups for a
/// subject, there are none until `RETRY_AFTER` has passed.
const MISSES_MAX: usize = 100;
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// The most parsed schemas that are kept for a subject.
const SCHEMAS_MAX: usize = 1_000;

/// The JSON text of a record's key and value, where they were decoded.
#[derive(Debug)]
pub(super) struct Decoded {
    key: Option<DecodedPart>,
    value: Option<DecodedPart>,
}

#[derive(Debug)]
struct DecodedPart {
    json: String,
    /// The full name of a Protobuf message.
    message: Option<String>,
}

impl Decoded {
    pub(super) fn view<'a>(&'a self, record: &RecordView<'a>) -> RecordView<'a> {
        RecordView {
            key: self.key.as_ref().map(|part| part.json.as_bytes()).or(record.key),
            value: self.value.as_ref().map(|part| part.json.as_bytes()).or(record.value),
            ..record.clone()
        }
    }

    /// Adds the member `decoded` to a record's JSON object. It works on text, so that no number is rounded.
    pub(super) fn append_to(&self, object: &mut String) {
        let mut members = Vec::new();
        for (name, part) in [("key", &self.key), ("value", &self.value)] {
            let Some(DecodedPart { json, message }) = part else { continue };
            members.push(format!("\"{name}\":{json}"));
            if let Some(message) = message {
                members.push(format!("\"{name}_message\":{}", serde_json::json!(message)));
            }
        }
        object.pop();
        object.push_str(&format!(",\"decoded\":{{{}}}}}", members.join(",")));
    }
}

#[derive(Debug, Default)]
struct SubjectCache {
    schemas: BTreeMap<SchemaId, Schema>,
    misses: BTreeMap<SchemaId, Instant>,
}

#[derive(Debug)]
pub(super) struct Decoder {
    /// `None` once the cluster is known to have no registry.
    registry: Option<Registry>,
    runtime: Handle,
    internal: InternalDecoder,
    /// Whether keys, and values, are numbers, which can look like a schema id.
    pub(super) numeric_parts: [bool; 2],
    preferred_messages: Arc<[String]>,
    /// By subject, because the subject selects the context of an id.
    caches: BTreeMap<String, SubjectCache>,
    unavailable_at: Option<Instant>,
    has_warned: bool,
}

impl Decoder {
    pub(super) fn new(registry: Registry, runtime: Handle, preferred_messages: &[String]) -> Self {
        Self {
            registry: Some(registry),
            runtime,
            internal: InternalDecoder::new(),
            numeric_parts: [false; 2],
            preferred_messages: preferred_messages.into(),
            caches: BTreeMap::new(),
            unavailable_at: None,
            has_warned: false,
        }
    }

    pub(super) fn decode(&mut self, record: &RecordView<'_>) -> Option<Decoded> {
        if topic_name::is_internal(record.topic) {
            return self.decode_internal(record);
        }
        self.registry.as_ref()?;
        let [is_key_numeric, is_value_numeric] = self.numeric_parts;
        let parts = [
            ("key", KEY_HEADER, record.key.filter(|_| !is_key_numeric)),
            ("value", VALUE_HEADER, record.value.filter(|_| !is_value_numeric)),
        ];
        let [key, value] = parts.map(|(part, header, data)| {
            let header = record
                .headers
                .iter()
                .rfind(|pair| pair.0 == header.as_bytes())
                .and_then(|pair| pair.1);
            // Checked here, because an error from `parse` would allocate for every plain record.
            let data =
                data.filter(|data| header.is_some() || matches!(data.first(), Some(0 | 1)))?;
            let framed = Framed::parse(data, header).ok()?;
            self.decode_part(&format!("{}-{part}", record.topic), &framed).unwrap_or_else(|cause| {
                // Small 64-bit numbers, which are common keys, look like id 0.
                if framed.id != SchemaId::Number(0) {
                    self.warn_once(record, part, &cause);
                }
                None
            })
        });
        (key.is_some() || value.is_some()).then_some(Decoded { key, value })
    }

    /// These records start with a type or a version, which looks like the start of a schema id.
    fn decode_internal(&mut self, record: &RecordView<'_>) -> Option<Decoded> {
        let Some(decoded) = self.internal.decode(record.topic, record.key, record.value) else {
            self.warn_once(record, "record", "its type or version is unknown");
            return None;
        };
        let part = |value: serde_json::Value| DecodedPart {
            json: escape::json(&value.to_string()).into_owned(),
            message: None,
        };
        let key =
            serde_json::json!({decoded.name: json::internal_field(&decoded.key, json::bytes)});
        let value = decoded.value.map(|value| part(json::internal_field(&value, json::bytes)));
        Some(Decoded { key: Some(part(key)), value })
    }

    fn warn_once(&mut self, record: &RecordView<'_>, part: &str, cause: &str) {
        let RecordView { topic, partition, offset, .. } = record;
        if !std::mem::replace(&mut self.has_warned, true) {
            warn(&format!(
                "records that cannot be decoded are printed as bytes; the first is the {part} at \
                 offset {offset} of {topic}-{partition}: {cause}"
            ));
        }
    }

    fn decode_part(
        &mut self,
        subject: &str,
        framed: &Framed<'_>,
    ) -> Result<Option<DecodedPart>, String> {
        let preferred = Arc::clone(&self.preferred_messages);
        let Some(schema) = self.schema(subject, framed.id)? else { return Ok(None) };
        let (value, message) = framed
            .split(schema.format())
            .and_then(|(message, payload)| schema.decode_message(&message, payload, &preferred))
            .map_err(|error| error.to_string())?;
        let json = value.to_json().to_string();
        Ok(Some(DecodedPart { json: escape::json(&json).into_owned(), message }))
    }

    fn schema(&mut self, subject: &str, id: SchemaId) -> Result<Option<&Schema>, String> {
        let cache = self.caches.entry(subject.to_owned()).or_default();
        if cache.schemas.contains_key(&id) {
            return Ok(cache.schemas.get(&id));
        }
        let now = Instant::now();
        cache.misses.retain(|_, at| now - *at < RETRY_AFTER);
        let may_ask = cache.misses.len() < MISSES_MAX
            && !cache.misses.contains_key(&id)
            && self.unavailable_at.is_none_or(|at| now - at >= RETRY_AFTER);
        let Some(registry) = self.registry.clone().filter(|_| may_ask) else { return Ok(None) };
        let (reply, fetched) = oneshot::channel();
        let subject = subject.to_owned();
        self.runtime.spawn(async move { reply.send(fetch(&registry, &subject, id).await).ok() });
        match fetched.blocking_recv() {
            Ok(Ok(schema)) => {
                if cache.schemas.len() >= SCHEMAS_MAX {
                    cache.schemas.pop_first();
                }
                cache.schemas.insert(id, schema);
            }
            Ok(Err(failure)) if failure.code != NO_REGISTRY => {
                cache.misses.insert(id, now);
                self.unavailable_at = (failure.exit == Exit::Unreachable).then(Instant::now);
                return Err(failure.message);
            }
            // There is no registry, or the command is ending.
            _ => self.registry = None,
        }
        Ok(cache.schemas.get(&id))
    }
}

async fn fetch(registry: &Registry, subject: &str, id: SchemaId) -> Result<Schema, Failure> {
    let target = match id {
        SchemaId::Number(_) => format!("/schemas/ids/{id}?subject={}", encode(subject)),
        SchemaId::Guid(_) => format!("/schemas/guids/{id}"),
    };
    let mut version: Version = registry.get_implicitly(&target).await?;
    if matches!(id, SchemaId::Guid(_)) && !version.references().is_empty() {
        // References are relative to a context, which the response for a GUID does not name.
        let ids: serde_json::Value = registry.get(&format!("{target}/ids")).await?;
        version.subject = format!(":{}:", ids[0]["context"].as_str().unwrap_or("."));
    }
    registry.parse(&version).await
}
