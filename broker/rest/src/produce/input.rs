//! The records of a produce request of either version. This module is pure.

use std::ops::Range;

use base64::Engine as _;
use base64::alphabet;
use base64::engine::general_purpose::{GeneralPurpose, PAD_INDIFFERENT};
use ottla_schema::Format;
use ottla_user_client::decoder::Part;
use serde_json::value::RawValue;

use crate::error::{Code, RestError};
use crate::json::{self, Items, PRODUCE_DEPTH_MAX};
use crate::media_type::DataFormat;

const RECORDS_MAX: usize = 100_000;
/// Each takes a request to the registry.
const SCHEMAS_MAX: usize = 100;
const BASE64: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, PAD_INDIFFERENT);

/// A name, and the range of its value.
pub(super) type Header = (String, Option<Range<usize>>);

#[derive(Debug, Default)]
pub(super) struct Input<'a> {
    pub(super) records: Vec<Record<'a>>,
    /// The keys, values and header values, which the records name by their ranges.
    pub(super) bytes: Vec<u8>,
    pub(super) schemas: Vec<SchemaChoice>,
}

#[derive(Debug)]
pub(super) struct Record<'a> {
    pub(super) partition: Option<i32>,
    /// In milliseconds since 1970.
    pub(super) timestamp: Option<i64>,
    pub(super) headers: Vec<Header>,
    pub(super) key: Option<Payload<'a>>,
    pub(super) value: Option<Payload<'a>>,
}

/// A key or value that is not null.
#[derive(Clone, Debug)]
pub(super) struct Payload<'a> {
    pub(super) source: Source<'a>,
    /// With a schema, it is empty until `schemas::encode` has run.
    pub(super) bytes: Range<usize>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Source<'a> {
    Plain(DataFormat),
    /// The position in [`Input::schemas`], and the data.
    Schema(usize, &'a RawValue),
}

/// How a request names a schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SchemaChoice {
    pub(super) part: Part,
    /// `None` takes any.
    pub(super) format: Option<Format>,
    pub(super) subject: Subject,
    pub(super) version: SchemaVersion,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Named(String),
    TopicName,
    RecordName,
    TopicRecordName,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SchemaVersion {
    Latest,
    Number(i32),
    Id(i32),
    /// It is registered unless the subject has it.
    Text(String),
}

impl<'a> Input<'a> {
    pub(super) fn for_body(text: &str) -> Self {
        Self { bytes: Vec::with_capacity(text.len()), ..Self::default() }
    }

    pub(super) fn push(&mut self, record: Record<'a>) -> Result<(), RestError> {
        if self.records.len() == RECORDS_MAX {
            let message = format!("a request may have {RECORDS_MAX} records");
            return Err(RestError::new(Code::TOO_LARGE, message));
        }
        if record.timestamp.is_some_and(|millis| millis < 0) {
            return Err(RestError::invalid("it is before 1970").at("timestamp"));
        }
        self.records.push(record);
        Ok(())
    }

    /// Encodes data whose format has no schema.
    pub(super) fn plain(
        &mut self,
        field: &str,
        format: DataFormat,
        data: &RawValue,
    ) -> Result<Payload<'a>, RestError> {
        let start = self.bytes.len();
        match format {
            DataFormat::Binary => self.push_base64(field, data)?,
            DataFormat::String => {
                self.bytes.extend_from_slice(json::string(field, data)?.as_bytes())
            }
            DataFormat::Json | DataFormat::Schema(_) => {
                let compacted = json::compact(data, PRODUCE_DEPTH_MAX, &mut self.bytes);
                compacted.map_err(|reason| RestError::invalid(reason).at(field))?;
            }
        }
        Ok(Payload { source: Source::Plain(format), bytes: start..self.bytes.len() })
    }

    /// Returns its position in [`Self::schemas`].
    pub(super) fn choose_schema(&mut self, choice: SchemaChoice) -> Result<usize, RestError> {
        if let Some(known) = self.schemas.iter().position(|known| *known == choice) {
            return Ok(known);
        }
        if self.schemas.len() == SCHEMAS_MAX {
            let message = format!("a request may name {SCHEMAS_MAX} different schemas");
            return Err(RestError::new(Code::TOO_LARGE, message));
        }
        self.schemas.push(choice);
        Ok(self.schemas.len() - 1)
    }

    /// Reads objects with a `name` and a `value` in base64. Strimzi's bridge calls the name `key`.
    pub(super) fn headers(&mut self, array: Option<&RawValue>) -> Result<Vec<Header>, RestError> {
        let mut headers = Vec::new();
        let Some(array) = array else { return Ok(headers) };
        let items = Items::new("header", &["name", "key", "value"], |[name, key, value]| {
            let name = name.or(key).ok_or_else(|| RestError::invalid("it has no name"))?;
            let value =
                value.map(|value| self.plain("value", DataFormat::Binary, value)).transpose()?;
            headers
                .push((json::string("name", name)?.into_owned(), value.map(|value| value.bytes)));
            Ok(())
        });
        json::objects(array, items)?;
        Ok(headers)
    }

    fn push_base64(&mut self, field: &str, data: &RawValue) -> Result<(), RestError> {
        let text = json::string(field, data)?;
        // The `base64` command breaks its lines.
        let joined = text.contains('\n').then(|| text.replace(['\r', '\n'], ""));
        let decoded = BASE64.decode_vec(joined.as_deref().unwrap_or(&text), &mut self.bytes);
        decoded.map_err(|error| RestError::invalid(format!("it is not base64: {error}")).at(field))
    }
}

impl<'a> Payload<'a> {
    pub(super) const fn with_schema(schema: usize, data: &'a RawValue) -> Self {
        Self { source: Source::Schema(schema, data), bytes: 0..0 }
    }
}

pub(super) const fn missing_schema_code(part: Part) -> Code {
    match part {
        Part::Key => Code::NO_KEY_SCHEMA,
        Part::Value => Code::NO_VALUE_SCHEMA,
    }
}
