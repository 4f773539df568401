//! Decodes keys and values to JSON with schemas that are already loaded, and limits that work.
//!
//! This module is pure. A [`Decoder`] notes the schema ids that it meets, so that `schema_loader` can load
//! the missing ones and repeat the job.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::records::Record;
use ottla_schema::wire::{Framed, KEY_HEADER, SchemaId, VALUE_HEADER};
use ottla_schema::{BranchLabel, Json, Schema, Value};
use serde::{Deserialize, Serialize};

/// The largest key or value that is decoded, parsed as JSON or encoded.
pub const PAYLOAD_BYTES_MAX: usize = 4 << 20;
/// The most memory for one decoded document. Every item repeats its field names, so a small payload can
/// expand a thousandfold.
const DOCUMENT_BYTES_MAX: usize = 32 << 20;
/// The bytes read and built for one Fetch response, after which its scans end early.
const WORK_BYTES_MAX: usize = 32 << 20;
/// The number of different schema ids after which a scan ends early.
pub const SCHEMAS_MAX: usize = 256;

/// A part of a record that can have a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Part {
    Key,
    Value,
}

impl Part {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    pub const fn header(self) -> &'static str {
        match self {
            Self::Key => KEY_HEADER,
            Self::Value => VALUE_HEADER,
        }
    }

    const fn of<'a>(self, record: &Record<'a>) -> Option<&'a [u8]> {
        match self {
            Self::Key => record.key,
            Self::Value => record.value,
        }
    }
}

/// A version of a subject that the user may read.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct SchemaLink {
    pub subject: String,
    pub version: i32,
}

/// The schema for each id, or the reason why the user has none.
pub type SchemaTable = BTreeMap<(Part, SchemaId), Result<(SchemaLink, Arc<Schema>), String>>;

/// A key or value that names a schema.
#[derive(Debug)]
pub struct Decoded {
    pub link: Option<SchemaLink>,
    pub json: Result<Json, String>,
    /// The JSON without the names of union branches, if it has any.
    unlabeled: Option<Json>,
}

/// Decodes the records of one job. The default uses no schemas.
#[derive(Debug, Default)]
pub struct Decoder {
    schemas: Option<Arc<SchemaTable>>,
    seen_ids: BTreeSet<(Part, SchemaId)>,
    work_bytes: usize,
    /// The first reason why a search could not look into a record.
    pub failure: Option<String>,
}

impl Decoder {
    pub fn new(schemas: Option<Arc<SchemaTable>>) -> Self {
        Self { schemas, ..Self::default() }
    }

    pub fn into_seen_ids(self) -> BTreeSet<(Part, SchemaId)> {
        self.seen_ids
    }

    /// Whether one of `partitions` scans has used its share of the work. Never true before its first record.
    pub fn is_over_budget(&self, partitions: usize) -> bool {
        self.work_bytes.saturating_mul(partitions) > WORK_BYTES_MAX
            || self.seen_ids.len() >= SCHEMAS_MAX
    }

    /// Returns `None` if the part names no schema.
    pub fn decode(&mut self, record: &Record<'_>, part: Part) -> Option<Decoded> {
        self.schemas.as_ref()?;
        let headers = record.headers().map_while(Result::ok);
        let header = headers.filter(|(name, _)| *name == part.header().as_bytes()).last();
        self.decode_bytes(part, part.of(record)?, header.and_then(|(_, value)| value))
    }

    pub fn decode_bytes(
        &mut self,
        part: Part,
        data: &[u8],
        header: Option<&[u8]>,
    ) -> Option<Decoded> {
        let failed = |reason: String| Decoded { link: None, json: Err(reason), unlabeled: None };
        if header.is_none() && !matches!(data, [0 | 1, ..]) {
            return None;
        }
        let framed = match Framed::parse(data, header) {
            // Small big-endian integers start like this.
            Ok(framed) if header.is_none() && framed.id == SchemaId::Number(0) => return None,
            Ok(framed) => framed,
            Err(error) => return header.map(|_| failed(error.to_string())),
        };
        self.seen_ids.insert((part, framed.id));
        match self.schemas.as_ref()?.get(&(part, framed.id))? {
            Ok((link, schema)) => {
                let (json, unlabeled) = match to_value(schema, &framed, &mut self.work_bytes) {
                    Ok(mut value) => {
                        (Ok(value.to_json()), remove_labels(&mut value).then(|| value.to_json()))
                    }
                    Err(reason) => (Err(reason), None),
                };
                Some(Decoded { link: Some(link.clone()), json, unlabeled })
            }
            // Longs, UUIDs and hashes can start like an id by chance.
            Err(_) if header.is_none() && (data.len() == 8 || !data.starts_with(&[0, 0])) => None,
            Err(reason) => Some(failed(reason.clone())),
        }
    }

    /// The decoded part, for a search.
    pub fn searchable(&mut self, record: &Record<'_>, part: Part) -> Option<Json> {
        let json = self.decode(record, part)?.json;
        self.note_failure(json)
    }

    /// The decoded part with and without the names of union branches, or else the part itself if it is JSON.
    pub fn documents(&mut self, record: &Record<'_>, part: Part) -> Option<Vec<Json>> {
        if let Some(Decoded { json, unlabeled, .. }) = self.decode(record, part)
            && let Some(json) = self.note_failure(json)
        {
            return Some(std::iter::once(json).chain(unlabeled).collect());
        }
        let data = part.of(record)?;
        self.note_failure(check_size(data))?;
        self.work_bytes += data.len();
        Some(vec![Json::parse(str::from_utf8(data).ok()?).ok()?])
    }

    fn note_failure<T>(&mut self, result: Result<T, String>) -> Option<T> {
        if self.failure.is_none() {
            self.failure = result.as_ref().err().cloned();
        }
        result.ok()
    }
}

pub fn check_size(payload: &[u8]) -> Result<(), String> {
    match payload.len() {
        ..=PAYLOAD_BYTES_MAX => Ok(()),
        bytes => Err(format!("it has {bytes} bytes, and the limit is {PAYLOAD_BYTES_MAX}")),
    }
}

fn to_value(schema: &Schema, framed: &Framed<'_>, work_bytes: &mut usize) -> Result<Value, String> {
    let (message, payload) = framed.split(schema.format()).map_err(|error| error.to_string())?;
    check_size(payload)?;
    *work_bytes += payload.len();
    let value = schema.decode(&message, payload).map_err(|error| error.to_string())?;
    let bytes = document_bytes(&value);
    *work_bytes += bytes;
    if bytes > DOCUMENT_BYTES_MAX {
        return Err(format!("as JSON it exceeds the limit of {DOCUMENT_BYTES_MAX} bytes"));
    }
    Ok(value)
}

/// Returns whether any union named its branch.
fn remove_labels(value: &mut Value) -> bool {
    let any = |found: bool, value: &mut Value| remove_labels(value) | found;
    match value {
        Value::Array(items) => items.iter_mut().fold(false, any),
        Value::Map(entries) => entries.iter_mut().map(|(_, value)| value).fold(false, any),
        Value::Record(fields) => fields.iter_mut().map(|(_, value)| value).fold(false, any),
        Value::Union(branch) => {
            let label = std::mem::replace(&mut branch.label, BranchLabel::None);
            any(label != BranchLabel::None, &mut branch.value)
        }
        _ => false,
    }
}

/// About the memory that `value` takes as [`Json`].
fn document_bytes(value: &Value) -> usize {
    let member =
        |name: &str, value: &Value| size_of::<String>() + name.len() + document_bytes(value);
    let content: usize = match value {
        Value::String(text) | Value::Decimal(text) => text.len(),
        Value::Bytes(bytes) => bytes.len(),
        Value::Enum(symbol) => symbol.len(),
        Value::Array(items) => items.iter().map(document_bytes).sum(),
        Value::Map(entries) => entries.iter().map(|(name, value)| member(name, value)).sum(),
        Value::Record(fields) => fields.iter().map(|(name, value)| member(name, value)).sum(),
        Value::Union(branch) => member(&branch.name, &branch.value),
        _ => 0,
    };
    size_of::<Json>() + content
}

#[cfg(test)]
mod tests {
    use ottla_schema::{Format, Strictness};

    use super::*;

    #[test]
    fn a_filter_sees_a_union_with_and_without_its_branch_name() {
        let record = |name| serde_json::json!({"type": "record", "name": name, "fields": [{"name": "id", "type": "long"}]});
        let text = serde_json::json!([record("Created"), record("Deleted")]).to_string();
        let schema = Schema::parse(Format::Avro, &text, &[], Strictness::Stored).unwrap();
        let loaded = (SchemaLink { subject: "s".into(), version: 1 }, Arc::new(schema));
        let table = SchemaTable::from([((Part::Value, SchemaId::Number(1)), Ok(loaded))]);
        let decoded = Decoder::new(Some(Arc::new(table)))
            .decode_bytes(Part::Value, &[0, 0, 0, 0, 1, 2, 14], None)
            .unwrap();
        assert_eq!(decoded.json.unwrap().to_string(), r#"{"Deleted":{"id":7}}"#);
        assert_eq!(decoded.unlabeled.unwrap().to_string(), r#"{"id":7}"#);
    }

    #[test]
    fn a_payload_that_expands_too_far_stays_bytes_and_ends_the_scan() {
        let symbol = "s".repeat(1000);
        let items = serde_json::json!({"type": "enum", "name": "E", "symbols": [symbol]});
        let text = serde_json::json!({"type": "array", "items": items}).to_string();
        let schema = Schema::parse(Format::Avro, &text, &[], Strictness::Stored).unwrap();
        let loaded = (SchemaLink { subject: "s".into(), version: 1 }, Arc::new(schema));
        let table = SchemaTable::from([((Part::Value, SchemaId::Number(1)), Ok(loaded))]);
        let mut decoder = Decoder::new(Some(Arc::new(table)));
        assert!(!decoder.is_over_budget(usize::MAX));
        // The id, a block of 65,536 items, and the end of the array.
        let data = [vec![0_u8, 0, 0, 0, 1, 0x80, 0x80, 8], vec![0; 65_537]].concat();
        let reason = decoder.decode_bytes(Part::Value, &data, None).unwrap().json.unwrap_err();
        assert!(reason.contains("limit") && decoder.is_over_budget(1), "{reason}");
    }
}
