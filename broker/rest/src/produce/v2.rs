//! Parses a version 2 request: one object with `records`, whose format is in the content type.
//!
//! A record may also have the `headers` and the `timestamp` of Strimzi's bridge. This module is pure.

use ottla_user_client::decoder::Part;
use serde_json::value::RawValue;

use super::input::{
    Input, Payload, Record, SchemaChoice, SchemaVersion, Subject, missing_schema_code,
};
use crate::error::RestError;
use crate::json::{self, Items};
use crate::media_type::DataFormat;

const REQUEST: [&str; 5] =
    ["records", "key_schema", "key_schema_id", "value_schema", "value_schema_id"];
const RECORD: [&str; 5] = ["key", "value", "partition", "headers", "timestamp"];

/// Encodes all keys, or all values, of a request.
struct PartFormat {
    part: Part,
    format: DataFormat,
    /// Set once a record has needed a schema.
    needed: Option<NeededSchema>,
}

#[derive(Clone, Copy)]
struct NeededSchema {
    /// The position in [`Input::schemas`].
    position: usize,
    first_record: usize,
}

pub(super) fn parse(
    text: &str,
    format: DataFormat,
    path_partition: Option<i32>,
) -> Result<Input<'_>, RestError> {
    let mut keys = PartFormat { part: Part::Key, format, needed: None };
    let mut values = PartFormat { part: Part::Value, format, needed: None };
    let mut input = Input::for_body(text);
    let records = Items::new("record", &RECORD, |[key, value, partition, headers, timestamp]| {
        let partition = json::integer("partition", partition)?;
        if partition.zip(path_partition).is_some_and(|(own, of_path)| own != of_path) {
            return Err(RestError::invalid("it is not the one in the path").at("partition"));
        }
        let record = Record {
            partition: partition.or(path_partition),
            timestamp: json::integer("timestamp", timestamp)?,
            headers: input.headers(headers)?,
            key: key.map(|data| keys.payload(&mut input, data)).transpose()?,
            value: value.map(|data| values.payload(&mut input, data)).transpose()?,
        };
        input.push(record)
    });
    let [_, key_schema, key_schema_id, value_schema, value_schema_id] =
        json::object_with_items(text, &REQUEST, records)?;
    keys.set_schema(&mut input, key_schema, key_schema_id)?;
    values.set_schema(&mut input, value_schema, value_schema_id)?;
    Ok(input)
}

impl PartFormat {
    fn payload<'a>(
        &mut self,
        input: &mut Input<'a>,
        data: &'a RawValue,
    ) -> Result<Payload<'a>, RestError> {
        let DataFormat::Schema(format) = self.format else {
            return input.plain(self.part.name(), self.format, data);
        };
        let needed = match self.needed {
            Some(needed) => needed,
            None => NeededSchema {
                // The request may name its schemas after its records, so `set_schema` sets the version.
                position: input.choose_schema(SchemaChoice {
                    part: self.part,
                    format: Some(format),
                    subject: Subject::TopicName,
                    version: SchemaVersion::Latest,
                })?,
                first_record: input.records.len(),
            },
        };
        self.needed = Some(needed);
        Ok(Payload::with_schema(needed.position, data))
    }

    fn set_schema(
        self,
        input: &mut Input<'_>,
        schema: Option<&RawValue>,
        schema_id: Option<&RawValue>,
    ) -> Result<(), RestError> {
        if let Some(NeededSchema { position, first_record }) = self.needed {
            let version = self.version(schema, schema_id);
            input.schemas[position].version =
                version.map_err(|error| error.in_record(first_record))?;
        }
        Ok(())
    }

    fn version(
        &self,
        schema: Option<&RawValue>,
        schema_id: Option<&RawValue>,
    ) -> Result<SchemaVersion, RestError> {
        let part = self.part.name();
        if let Some(id) = json::integer(&format!("{part}_schema_id"), schema_id)? {
            return Ok(SchemaVersion::Id(id));
        }
        let Some(text) = schema else {
            let message =
                format!("it has a {part}, so the request needs {part}_schema or {part}_schema_id");
            return Err(RestError::new(missing_schema_code(self.part), message));
        };
        Ok(SchemaVersion::Text(json::string(&format!("{part}_schema"), text)?.into_owned()))
    }
}

#[cfg(test)]
mod tests {
    use ottla_schema::Format;

    use super::*;

    fn parse_avro(text: &str) -> Result<Input<'_>, RestError> {
        parse(text, DataFormat::Schema(Format::Avro), None)
    }

    #[test]
    fn schemas_may_stand_before_or_after_the_records() {
        let text =
            r#"{"value_schema_id":7,"records":[{"value":1},{"key":2}],"key_schema":"\"int\""}"#;
        let schemas = parse_avro(text).unwrap().schemas;
        let chosen = Vec::from_iter(schemas.into_iter().map(|one| (one.part, one.version)));
        let key_schema = SchemaVersion::Text("\"int\"".to_owned());
        assert_eq!(chosen, [(Part::Value, SchemaVersion::Id(7)), (Part::Key, key_schema)]);
    }

    #[test]
    fn an_error_names_a_record_only_if_it_is_about_one() {
        for (text, status, start) in [
            (r#"{"records":[{},{"key":2}]}"#, 422, "record 1: it has a key"),
            (r#"{"records":[{},{"key":}]}"#, 400, "record 1: malformed JSON"),
            (r#"{"records":[{}],"other":1}"#, 422, "unknown field `other`"),
            (r#"{"records":[{}],"records":[{}]}"#, 422, "duplicate field `records`"),
            (r#"{"records":"long"}"#, 422, "invalid type: string, expected an array of records"),
            (r#"{"records":[{}]} x"#, 400, "malformed JSON"),
        ] {
            let error = parse_avro(text).unwrap_err();
            assert!(error.code.status() == status && error.message.starts_with(start), "{error:?}");
        }
    }
}
