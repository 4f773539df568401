//! [`Schema`]: a parsed schema of any format. Checks the size limits and delegates to the format's module.

use std::sync::OnceLock;

use crate::avro::AvroSchema;
use crate::description::{Description, TypeId};
use crate::error::{Incompatibility, PayloadError, SchemaError};
use crate::json::Json;
use crate::json_schema::JsonSchema;
use crate::limits::{self, BatchBudget};
use crate::options::{Format, Import, Policy, Strictness};
use crate::protobuf::ProtobufSchema;
use crate::value::Value;
use crate::visitor::Visitor;

/// A parsed schema together with its references.
///
/// A `message` argument selects a message of a Protobuf file by its indexes, as in
/// [`Framed::split`](crate::wire::Framed::split). The other formats ignore it.
#[derive(Debug)]
pub struct Schema {
    parsed: Parsed,
    /// Built at its first use, because most schemas never need it.
    description: OnceLock<Description>,
}

#[derive(Debug)]
enum Parsed {
    Avro(Box<AvroSchema>),
    Json(Box<JsonSchema>),
    Protobuf(Box<ProtobufSchema>),
}

impl Schema {
    fn new(parsed: Parsed) -> Self {
        Self { parsed, description: OnceLock::new() }
    }

    /// `imports` holds the direct and indirect references, each after the ones that it depends on.
    pub fn parse(
        format: Format,
        text: &str,
        imports: &[Import<'_>],
        strictness: Strictness,
    ) -> Result<Self, SchemaError> {
        check_size(text, imports)?;
        Ok(Self::new(match format {
            Format::Avro => Parsed::Avro(AvroSchema::parse(text, imports, strictness)?.into()),
            Format::Json => Parsed::Json(JsonSchema::parse(text, imports, strictness)?.into()),
            Format::Protobuf => {
                Parsed::Protobuf(ProtobufSchema::parse(text, imports, strictness)?.into())
            }
        }))
    }

    /// The schema as Confluent's registry and earlier releases read and print `text`, where that gives
    /// another stored or normalized text. A registry that already holds such a text must keep giving its id.
    pub fn legacy_forms(&self, text: &str, imports: &[Import<'_>]) -> Vec<Self> {
        let (Parsed::Protobuf(schema), Ok(())) = (&self.parsed, check_size(text, imports)) else {
            return Vec::new();
        };
        let forms = schema.legacy_forms(text, imports).into_iter();
        forms.map(|form| Self::new(Parsed::Protobuf(form.into()))).collect()
    }

    pub fn format(&self) -> Format {
        match self.parsed {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Json(_) => Format::Json,
            Parsed::Protobuf(_) => Format::Protobuf,
        }
    }

    /// The text that the registry stores. It determines the schema's id and GUID.
    pub fn text(&self) -> String {
        match &self.parsed {
            Parsed::Avro(schema) => schema.text(),
            Parsed::Json(schema) => schema.text(),
            Parsed::Protobuf(schema) => schema.text(),
        }
    }

    /// The text that the registry stores with `normalize=true`.
    pub fn normalized_text(&self) -> Result<String, SchemaError> {
        match &self.parsed {
            Parsed::Avro(schema) => schema.normalized_text(),
            Parsed::Json(schema) => Ok(schema.normalized_text()),
            Parsed::Protobuf(schema) => schema.normalized_text(),
        }
    }

    /// A text that is equal for equivalent schemas: normalized, and without what code generators add
    /// (`avro.java.string`, default `json_name`s). It is never stored.
    pub fn lookup_text(&self) -> String {
        match &self.parsed {
            Parsed::Avro(schema) => schema.lookup_text(),
            Parsed::Json(schema) => schema.normalized_text(),
            Parsed::Protobuf(schema) => schema.lookup_text(),
        }
    }

    /// [`Self::lookup_text`] without the custom options that a Protobuf descriptor loses.
    pub fn descriptor_lookup_text(&self) -> String {
        match &self.parsed {
            Parsed::Protobuf(schema) => schema.descriptor_lookup_text(),
            Parsed::Avro(_) | Parsed::Json(_) => self.lookup_text(),
        }
    }

    /// Whether this is a Protobuf schema with an edition in place of a syntax.
    pub fn has_edition(&self) -> bool {
        matches!(&self.parsed, Parsed::Protobuf(schema) if schema.has_edition())
    }

    /// Whether the schema was parsed from a Protobuf descriptor.
    pub fn is_descriptor(&self) -> bool {
        matches!(&self.parsed, Parsed::Protobuf(schema) if schema.is_descriptor())
    }

    /// The text for the registry's `format` parameter, such as `resolved` for Avro or `serialized` for
    /// Protobuf. `None` if this schema's language has no such form.
    pub fn formatted_text(&self, form: &str) -> Option<Result<String, SchemaError>> {
        match &self.parsed {
            Parsed::Avro(schema) => schema.formatted_text(form),
            Parsed::Json(_) => None,
            Parsed::Protobuf(schema) => schema.formatted_text(form),
        }
    }

    /// Lists why this schema cannot read data that was written with `writer`. Empty if it can.
    pub fn incompatibilities(
        &self,
        writer: &Self,
        policy: Policy,
    ) -> Result<Vec<Incompatibility>, SchemaError> {
        match (&self.parsed, &writer.parsed) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.incompatibilities(writer),
            (Parsed::Json(reader), Parsed::Json(writer)) => {
                reader.incompatibilities(writer, policy)
            }
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => {
                reader.incompatibilities(writer)
            }
            _ => Ok(vec![format_changed(self.format(), writer.format())]),
        }
    }

    /// The name that `RecordNameStrategy` uses: the full name of the record or message, or the `title`.
    pub fn record_name(&self, message: &[u32]) -> Option<String> {
        match &self.parsed {
            Parsed::Avro(schema) => schema.record_name(),
            Parsed::Json(schema) => schema.record_name(),
            Parsed::Protobuf(schema) => schema.record_name(message),
        }
    }

    /// The full names and indexes of a Protobuf file's messages, in the file's order.
    pub fn messages(&self) -> Vec<(String, Vec<u32>)> {
        match &self.parsed {
            Parsed::Avro(_) | Parsed::Json(_) => Vec::new(),
            Parsed::Protobuf(schema) => schema.messages(),
        }
    }

    /// Checks that `payload` is exactly one value of this schema.
    pub fn validate(&self, message: &[u32], payload: &[u8]) -> Result<(), PayloadError> {
        self.validate_in_batch(message, payload, &mut BatchBudget::default())
    }

    /// Like [`Self::validate`], with a limit on the work for all payloads of a batch.
    pub fn validate_in_batch(
        &self,
        message: &[u32],
        payload: &[u8],
        budget: &mut BatchBudget,
    ) -> Result<(), PayloadError> {
        match &self.parsed {
            Parsed::Avro(schema) => schema.validate(payload),
            Parsed::Json(schema) => schema.validate(payload, budget),
            Parsed::Protobuf(schema) => schema.validate(message, payload),
        }
    }

    /// The rules of this schema that validation does not check, each worded to follow "does not check".
    pub fn unchecked(&self) -> Vec<String> {
        let mut rules = match &self.parsed {
            Parsed::Avro(schema) => schema.unchecked(),
            Parsed::Json(schema) => schema.unchecked(),
            Parsed::Protobuf(schema) => schema.unchecked(),
        };
        rules.sort();
        rules.dedup();
        rules
    }

    pub fn decode(&self, message: &[u32], payload: &[u8]) -> Result<Value, PayloadError> {
        self.decode_message(message, payload, &[]).map(|(value, _)| value)
    }

    /// Also returns the full name of the Protobuf message. If the indexes and the payload fit several
    /// messages, the first of them in `preferred` is taken; without one, decoding fails.
    pub fn decode_message(
        &self,
        message: &[u32],
        payload: &[u8],
        preferred: &[String],
    ) -> Result<(Value, Option<String>), PayloadError> {
        match &self.parsed {
            Parsed::Avro(schema) => Ok((schema.decode(payload)?, None)),
            Parsed::Json(schema) => Ok((schema.decode(payload)?, None)),
            Parsed::Protobuf(schema) => {
                schema.decode(message, payload, preferred).map(|(value, name)| (value, Some(name)))
            }
        }
    }

    /// The schema's types. [`Self::root_type`] gives the one to start with.
    pub fn description(&self) -> &Description {
        self.description.get_or_init(|| match &self.parsed {
            Parsed::Avro(schema) => schema.describe(),
            Parsed::Json(schema) => schema.describe(),
            Parsed::Protobuf(schema) => schema.describe(),
        })
    }

    /// The type of the value that [`Self::visit`] sends. The payload matters only for a nested Protobuf
    /// message, whose indexes can have several readings.
    pub fn root_type(&self, message: &[u32], payload: &[u8]) -> Result<TypeId, PayloadError> {
        match &self.parsed {
            Parsed::Avro(schema) => Ok(schema.root_type()),
            Parsed::Json(_) => Ok(JsonSchema::ROOT_TYPE),
            Parsed::Protobuf(schema) => schema.root_type(message, payload),
        }
    }

    /// Decodes a payload without building a [`Value`]. It accepts the same payloads as [`Self::decode`].
    pub fn visit(
        &self,
        message: &[u32],
        payload: &[u8],
        visitor: &mut impl Visitor,
    ) -> Result<(), PayloadError> {
        match &self.parsed {
            Parsed::Avro(schema) => schema.visit(payload, visitor),
            Parsed::Json(schema) => {
                let types = self.description();
                schema.visit(types, &types[JsonSchema::ROOT_TYPE], payload, visitor)
            }
            Parsed::Protobuf(schema) => schema.visit(message, payload, visitor),
        }
    }

    /// Whether a payload of this Protobuf message decodes to exactly `value`.
    pub fn is_decoded_form(&self, message: &[u32], value: &Json) -> bool {
        matches!(&self.parsed, Parsed::Protobuf(schema) if schema.is_decoded_form(message, value))
    }

    /// Encodes JSON of the form that [`Value::to_json`] gives. The payload passes [`Self::validate`].
    pub fn encode(&self, message: &[u32], value: &Json) -> Result<Vec<u8>, PayloadError> {
        match &self.parsed {
            Parsed::Avro(schema) => schema.encode(value),
            Parsed::Json(schema) => schema.encode(value),
            Parsed::Protobuf(schema) => schema.encode(message, value),
        }
    }

    /// Like [`Self::encode`], but an Avro schema takes the JSON encoding of Avro's specification.
    pub fn encode_avro_json(&self, message: &[u32], value: &Json) -> Result<Vec<u8>, PayloadError> {
        match &self.parsed {
            Parsed::Avro(schema) => schema.encode_avro_json(value),
            Parsed::Json(_) | Parsed::Protobuf(_) => self.encode(message, value),
        }
    }

    /// A small value with this schema's fields, as a template for typing a record.
    pub fn example(&self, message: &[u32]) -> Json {
        match &self.parsed {
            Parsed::Avro(schema) => schema.example(),
            Parsed::Json(schema) => schema.example(),
            Parsed::Protobuf(schema) => schema.example(message),
        }
    }
}

fn check_size(text: &str, imports: &[Import<'_>]) -> Result<(), SchemaError> {
    let total = text.len() + imports.iter().map(|import| import.text.len()).sum::<usize>();
    for (bytes, limit) in
        [(text.len(), limits::SCHEMA_BYTES), (total, limits::SCHEMA_BYTES_WITH_IMPORTS)]
    {
        if bytes > limit {
            return Err(SchemaError::TooLarge { bytes, limit });
        }
    }
    if imports.len() > limits::IMPORTS {
        let (count, limit) = (imports.len(), limits::IMPORTS);
        return Err(SchemaError::invalid(format!(
            "the schema has {count} references, and the limit is {limit}"
        )));
    }
    Ok(())
}

fn format_changed(reader: Format, writer: Format) -> Incompatibility {
    let fix = "use another subject, or set the compatibility level to NONE";
    Incompatibility {
        kind: "SCHEMA_TYPE_CHANGED",
        path: String::new(),
        message: format!("the reader is {} and the writer is {}", reader.name(), writer.name()),
        reader_fix: fix.to_owned(),
        writer_fix: fix.to_owned(),
    }
}
