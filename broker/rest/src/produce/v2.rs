//! Parses a version 2 request: one object with `records`, whose format is in the content type.
//!
//! A record may also have the `headers` and the `timestamp` of Strimzi's bridge. This module is pure.

use ottla_user_client::decoder::Part;
use serde_json::value::RawValue;

use super::input::{
    Input, Payload, Record, SchemaChoice, SchemaVersion, Subject, missing_schema_code,
};
use crate::error::RestError;
use crate::json;
use crate::media_type::DataFormat;

const REQUEST: [&str; 5] =
    ["records", "key_schema", "key_schema_id", "value_schema", "value_schema_id"];
const RECORD: [&str; 5] = ["key", "value", "partition", "headers", "timestamp"];

/// What the request says about all its keys, or all its values.
struct PartFormat<'a> {
    part: Part,
    format: DataFormat,
    schema: Option<&'a RawValue>,
    schema_id: Option<&'a RawValue>,
    /// The position in [`Input::schemas`], once a record has needed it.
    chosen: Option<usize>,
}

pub(super) fn parse(
    text: &str,
    format: DataFormat,
    path_partition: Option<i32>,
) -> Result<Input<'_>, RestError> {
    let [records, key_schema, key_schema_id, value_schema, value_schema_id] =
        json::object(text, &REQUEST)?;
    let part_format =
        |part, schema, schema_id| PartFormat { part, format, schema, schema_id, chosen: None };
    let mut keys = part_format(Part::Key, key_schema, key_schema_id);
    let mut values = part_format(Part::Value, value_schema, value_schema_id);
    let mut input = Input::for_body(text);
    let Some(records) = records else { return Ok(input) };
    json::objects(
        records,
        ("record", &RECORD),
        |_, [key, value, partition, headers, timestamp]| {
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
        },
    )?;
    Ok(input)
}

impl<'a> PartFormat<'a> {
    fn payload(
        &mut self,
        input: &mut Input<'a>,
        data: &'a RawValue,
    ) -> Result<Payload<'a>, RestError> {
        let DataFormat::Schema(format) = self.format else {
            return input.plain(self.part.name(), self.format, data);
        };
        let schema = match self.chosen {
            Some(chosen) => chosen,
            None => input.choose_schema(SchemaChoice {
                part: self.part,
                format: Some(format),
                subject: Subject::TopicName,
                version: self.version()?,
            })?,
        };
        self.chosen = Some(schema);
        Ok(Payload::with_schema(schema, data))
    }

    fn version(&self) -> Result<SchemaVersion, RestError> {
        let part = self.part.name();
        if let Some(id) = json::integer(&format!("{part}_schema_id"), self.schema_id)? {
            return Ok(SchemaVersion::Id(id));
        }
        let Some(text) = self.schema else {
            let message =
                format!("it has a {part}, so the request needs {part}_schema or {part}_schema_id");
            return Err(RestError::new(missing_schema_code(self.part), message));
        };
        Ok(SchemaVersion::Text(json::string(&format!("{part}_schema"), text)?.into_owned()))
    }
}
