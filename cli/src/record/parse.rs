//! Parses a JSON record for `produce --input json`, in Ottla's format or another [dialect].
//!
//! The caller reads stdin.
//! Invariant: a record gets the bytes that its writer meant. If they are lost or ambiguous, there is an error
//! or a warning.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{DeserializeOwned, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::base64;
use super::dialect::{self, Dialect};

const HEX_DOCUMENT: &str =
    "an object {\"hex\": …} is stored as JSON text; write binary data as {\"base64\": …}";
const RPK_NO_VALUE: &str = "rpk writes no value for empty and null values alike; such records are stored as null (tombstones)";
const CONSOLE_TRUNCATED: &str = "the web console that saved this file may have truncated headers; \
                           `ottla consume --format json` exports them whole";
const REPEATED_FIELD: &str = "a field is given twice; the last one counts";
const NO_VALUE: &str = "a record without \"value\" is stored as null (a tombstone); write \"value\": null to mean that";
const ONLY_DECODED: &str =
    "\"decoded\" is ignored, so a record without \"value\" is stored as null (a tombstone)";

/// A header's name and value.
type Header = (String, Option<Vec<u8>>);

/// A record to produce, read from a line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct JsonRecord {
    pub(crate) topic: Option<String>,
    pub(crate) partition: Option<i32>,
    pub(crate) timestamp: Option<i64>,
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) headers: Vec<Header>,
    /// Whether the key and the value were JSON documents, which a schema can encode, and not exact bytes.
    pub(crate) is_key_document: bool,
    pub(crate) is_value_document: bool,
    /// Whether the record has an offset, which means that a consumer exported it.
    pub(crate) is_exported: bool,
    /// How the record may differ from what its writer meant.
    pub(crate) warning: Option<&'static str>,
}

/// The fields of an object in their order, each as raw JSON text, so that no number is rounded.
struct Fields<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Fields<'de> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Object;
        impl<'de> Visitor<'de> for Object {
            type Value = Fields<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Fields<'de>, A::Error> {
                let mut fields = Vec::new();
                while let Some(field) = map.next_entry()? {
                    fields.push(field);
                }
                Ok(Fields(fields))
            }
        }
        from.deserialize_map(Object)
    }
}

impl<'a> Fields<'a> {
    /// Removes a field and returns it; `None` if it is absent or null. Among duplicates, the last one wins.
    fn take(&mut self, name: &str) -> Option<&'a RawValue> {
        let mut found = None;
        self.0.retain(|(field, value)| {
            let is_match = field == name;
            found = if is_match { Some(*value) } else { found };
            !is_match
        });
        found.filter(|value| value.get() != "null")
    }

    fn names(&self) -> Vec<&str> {
        self.0.iter().map(|(name, _)| name.as_str()).collect()
    }
}

pub(crate) fn parse(line: &[u8]) -> Result<JsonRecord, String> {
    // kcat puts raw bytes into strings. Such a line is parsed as Latin-1, with one character per byte.
    let latin1: String;
    let (text, is_latin1) = match std::str::from_utf8(line) {
        Ok(text) => (text, false),
        Err(_) => {
            latin1 = line.iter().copied().map(char::from).collect();
            (latin1.as_str(), true)
        }
    };
    let fields: Fields<'_> =
        serde_json::from_str(text).map_err(|error| explain_error(text, &error))?;
    let names = fields.names();
    let dialect = Dialect::detect(&names);
    if names.contains(&"command") && names.contains(&"errors") {
        return Err("this is the error report of the command that wrote the input".to_owned());
    }
    if is_latin1 && dialect != Dialect::Kcat {
        return Err("not UTF-8: save the input as UTF-8, or write binary data as {\"base64\": …}"
            .to_owned());
    }
    if dialect == Dialect::Rpk && dialect::rpk_lost_bytes(text) {
        return Err("rpk has replaced binary data in this record by \\ufffd: export it with \
                    `ottla consume --format json`"
            .to_owned());
    }
    Reader { dialect, is_latin1, warning: None }.record(fields)
}

/// Explains why a line is not a valid record.
fn explain_error(line: &str, error: &serde_json::Error) -> String {
    match serde_json::from_str::<IgnoredAny>(line) {
        Ok(_) if line.trim_start().starts_with('{') => format!("not JSON: {error}"),
        Err(_) if line.contains('\0') => {
            "the input is UTF-16, but JSON must be UTF-8: save it as UTF-8, or convert it with \
             iconv"
                .to_owned()
        }
        _ if line.starts_with('[') => {
            "write one record per line, as an object, without [ ] around them".to_owned()
        }
        Ok(_) => "a record must be a JSON object".to_owned(),
        Err(error) => format!("not JSON: {error}"),
    }
}

fn read<T: DeserializeOwned>(value: &RawValue) -> Option<T> {
    serde_json::from_str(value.get()).ok()
}

/// Reads the fields of one record.
struct Reader {
    dialect: Dialect,
    /// Whether each character of the line represents one byte.
    is_latin1: bool,
    warning: Option<&'static str>,
}

impl Reader {
    fn record(mut self, mut fields: Fields<'_>) -> Result<JsonRecord, String> {
        let (timestamp, value, ignored) = match self.dialect {
            Dialect::Kcat => ("ts", "payload", ["tstype", "broker"]),
            _ => ("timestamp", "value", ["decoded", "transaction"]),
        };
        let names = fields.names();
        if self.dialect == Dialect::Rpk && !names.contains(&value) {
            self.warning = Some(RPK_NO_VALUE);
        } else if names.contains(&"decoded") && !names.contains(&value) {
            self.warning = Some(ONLY_DECODED);
        } else if BTreeSet::from_iter(&names).len() < names.len() {
            self.warning = Some(REPEATED_FIELD);
        } else if self.dialect == Dialect::Ottla && !names.contains(&value) {
            self.warning = Some(NO_VALUE);
        }
        let is_exported = fields.take("offset").is_some();
        let mut record = JsonRecord { is_exported, ..JsonRecord::default() };
        if let Some(partition) = fields.take("partition") {
            record.partition = Some(read(partition).ok_or("\"partition\" must be a number")?);
        }
        if let Some(time) = fields.take(timestamp) {
            let invalid = || format!("\"{timestamp}\" must be epoch milliseconds");
            record.timestamp = Some(read(time).ok_or_else(invalid)?);
        }
        let (key_json, value_json) = (fields.take("key"), fields.take(value));
        record.key = self.bytes("key", key_json)?;
        record.value = self.bytes(value, value_json)?;
        record.is_key_document = key_json.is_some_and(|json| self.is_document(json));
        record.is_value_document = value_json.is_some_and(|json| self.is_document(json));
        if let Some(headers) = fields.take("headers") {
            record.headers = self.headers(headers)?;
        }
        if let Some(topic) = fields.take("topic") {
            record.topic = Some(read(topic).ok_or("\"topic\" must be a name")?);
        }
        // Ignore the fields that a consumer reports but a producer cannot set.
        for known in ignored {
            fields.take(known);
        }
        match fields.0.first() {
            Some((other, _)) => Err(self.dialect.unknown_field_error(other)),
            None => Ok(JsonRecord { warning: self.warning, ..record }),
        }
    }

    fn is_document(&self, json: &RawValue) -> bool {
        let is_base64 = |fields: Fields<'_>| fields.names() == ["base64"];
        self.dialect != Dialect::Console
            && !json.get().starts_with('"')
            && !serde_json::from_str::<Fields<'_>>(json.get()).is_ok_and(is_base64)
    }

    /// Parses headers: a list of key-value objects, an object of values, or a dialect's own list.
    fn headers(&mut self, headers: &RawValue) -> Result<Vec<Header>, String> {
        let text = headers.get();
        if let Ok(list) = serde_json::from_str::<Vec<Fields<'_>>>(text) {
            let each = list.into_iter().map(|mut entry| {
                let key = entry.take("key").ok_or("a header needs a \"key\"")?;
                let header = self.header(read(key), entry.take("value"))?;
                match entry.0.first() {
                    Some((other, _)) => Err(format!("\"{other}\" is not a header field")),
                    None => Ok(header),
                }
            });
            return each.collect();
        }
        if let Ok(fields) = serde_json::from_str::<Fields<'_>>(text) {
            let each = fields.0.into_iter();
            return each.map(|(key, value)| self.header(Some(key), Some(value))).collect();
        }
        let pairs: Option<Vec<(&RawValue, &RawValue)>> = match self.dialect {
            Dialect::Console => serde_json::from_str(text).ok(),
            Dialect::Kcat => serde_json::from_str::<Vec<&RawValue>>(text)
                .ok()
                .filter(|flat| flat.len().is_multiple_of(2))
                .map(|flat| flat.chunks(2).map(|pair| (pair[0], pair[1])).collect()),
            Dialect::Ottla | Dialect::Rpk => None,
        };
        let pairs = pairs.ok_or("\"headers\" must be [{\"key\": …, \"value\": …}] or an object")?;
        let each = pairs.into_iter().map(|(key, value)| self.header(read(key), Some(value)));
        let headers: Vec<Header> = each.collect::<Result<_, _>>()?;
        let values: Vec<_> = headers.iter().map(|(_, value)| value.as_deref()).collect();
        if self.dialect == Dialect::Console && dialect::console_may_have_truncated(&values) {
            self.warning = Some(CONSOLE_TRUNCATED);
        }
        Ok(headers)
    }

    fn header(&mut self, key: Option<String>, value: Option<&RawValue>) -> Result<Header, String> {
        let key = self.original_bytes(key.ok_or("a header's key must be a string")?)?;
        let key = String::from_utf8(key).map_err(|_| "a header's key must be UTF-8")?;
        Ok((key, self.bytes("header value", value)?))
    }

    fn bytes(&mut self, field: &str, value: Option<&RawValue>) -> Result<Option<Vec<u8>>, String> {
        let Some(json) = value.map(RawValue::get).filter(|json| *json != "null") else {
            return Ok(None);
        };
        if json.starts_with('"') {
            let text = serde_json::from_str(json);
            let text =
                text.map_err(|error| format!("\"{field}\" is not valid Unicode: {error}"))?;
            return self.original_bytes(text).map(Some);
        }
        if let Ok(fields) = serde_json::from_str::<Fields<'_>>(json)
            && let [(name, text)] = &fields.0[..]
            && let Some(text) = read::<String>(text)
        {
            let invalid = || format!("the {name} of \"{field}\" is invalid");
            match (name.as_str(), self.dialect) {
                ("base64", _) => return base64::decode(&text).map(Some).ok_or_else(invalid),
                ("hex", Dialect::Console) => {
                    return base64::from_hex(&text).map(Some).ok_or_else(invalid);
                }
                // It could also be a user's own JSON document, such as a colour.
                ("hex", _) if base64::from_hex(&text).is_some() => {
                    self.warning = Some(HEX_DOCUMENT)
                }
                _ => {}
            }
        }
        // A JSON document or number is stored verbatim.
        self.original_bytes(json.to_owned()).map(Some)
    }

    /// Converts text from the line back to the bytes that it represents.
    fn original_bytes(&self, text: String) -> Result<Vec<u8>, String> {
        if !self.is_latin1 {
            return Ok(text.into_bytes());
        }
        let bytes: Result<Vec<u8>, _> = text.chars().map(u8::try_from).collect();
        bytes.map_err(|_| "the line mixes raw bytes and Unicode escapes".to_owned())
    }
}

#[cfg(test)]
mod tests;
