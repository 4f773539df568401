//! Parses a version 3 request: one object for each record, one after another. This module is pure.

use ottla_user_client::decoder::Part;
use serde_json::value::RawValue;

use super::input::{Input, Payload, Record, SchemaChoice, SchemaVersion, Subject};
use crate::error::RestError;
use crate::json;
use crate::media_type::DataFormat;

const RECORD: [&str; 5] = ["key", "value", "partition_id", "headers", "timestamp"];
const PAYLOAD: [&str; 7] =
    ["data", "type", "subject", "subject_name_strategy", "schema", "schema_id", "schema_version"];

pub(super) fn parse(text: &str) -> Result<Input<'_>, RestError> {
    let mut input = Input::for_body(text);
    for (index, object) in
        serde_json::Deserializer::from_str(text).into_iter::<&RawValue>().enumerate()
    {
        let added = object
            .map_err(|error| json::to_error(&error))
            .and_then(|object| add(&mut input, object));
        added.map_err(|error| error.in_record(index))?;
    }
    Ok(input)
}

fn add<'a>(input: &mut Input<'a>, object: &'a RawValue) -> Result<(), RestError> {
    let [key, value, partition, headers, timestamp] = json::object(object.get(), &RECORD)?;
    let mut part = |part: Part, object: Option<&'a RawValue>| match object {
        Some(object) => payload(input, part, object).map_err(|error| error.at(part.name())),
        None => Ok(None),
    };
    let record = Record {
        key: part(Part::Key, key)?,
        value: part(Part::Value, value)?,
        partition: json::integer("partition_id", partition)?,
        timestamp: timestamp.map(milliseconds).transpose()?,
        headers: input.headers(headers)?,
    };
    input.push(record)
}

fn milliseconds(timestamp: &RawValue) -> Result<i64, RestError> {
    let time = json::string("timestamp", timestamp)
        .ok()
        .and_then(|text| text.parse::<jiff::Timestamp>().ok());
    let invalid = || RestError::invalid("write it like \"2027-01-31T12:00:00Z\"").at("timestamp");
    time.map(jiff::Timestamp::as_millisecond).ok_or_else(invalid)
}

fn payload<'a>(
    input: &mut Input<'a>,
    part: Part,
    object: &'a RawValue,
) -> Result<Option<Payload<'a>>, RestError> {
    let [data, type_name, naming @ ..] = json::object(object.get(), &PAYLOAD)?;
    let format = type_name.map(data_format).transpose()?;
    let schema_format = match format {
        None => None,
        Some(DataFormat::Schema(format)) => Some(format),
        Some(plain) if naming.iter().any(Option::is_some) => {
            return Err(RestError::invalid(format!(
                "type {} takes no schema or subject",
                plain.name()
            )));
        }
        Some(plain) => return data.map(|data| input.plain("data", plain, data)).transpose(),
    };
    let [subject_name, strategy, text, id, number] = naming;
    let version =
        match (text, json::integer("schema_id", id)?, json::integer("schema_version", number)?) {
            (None, None, None) => SchemaVersion::Latest,
            (None, Some(id), None) => SchemaVersion::Id(id),
            (None, None, Some(number)) => SchemaVersion::Number(number),
            (Some(_), None, None) if format.is_none() => {
                return Err(RestError::invalid(
                    "a schema needs the type AVRO, JSONSCHEMA or PROTOBUF",
                ));
            }
            (Some(text), None, None) => {
                SchemaVersion::Text(json::string("schema", text)?.into_owned())
            }
            _ => {
                return Err(RestError::invalid(
                    "give only one of schema, schema_id and schema_version",
                ));
            }
        };
    let subject = subject(subject_name, strategy)?;
    let Some(data) = data else { return Ok(None) };
    let schema =
        input.choose_schema(SchemaChoice { part, format: schema_format, subject, version })?;
    Ok(Some(Payload::with_schema(schema, data)))
}

fn data_format(name: &RawValue) -> Result<DataFormat, RestError> {
    DataFormat::from_name(&json::string("type", name)?).ok_or_else(|| {
        RestError::invalid("it must be BINARY, JSON, STRING, AVRO, JSONSCHEMA or PROTOBUF")
            .at("type")
    })
}

fn subject(name: Option<&RawValue>, strategy: Option<&RawValue>) -> Result<Subject, RestError> {
    const FIELD: &str = "subject_name_strategy";
    let strategy = strategy.map(|strategy| json::string(FIELD, strategy)).transpose()?;
    Ok(match (name, strategy.as_deref()) {
        (Some(_), Some(_)) => {
            return Err(RestError::invalid(format!("give only one of subject and {FIELD}")));
        }
        (Some(name), None) => match json::string("subject", name)? {
            name if name.is_empty() => return Err(RestError::invalid("it is empty").at("subject")),
            name => Subject::Named(name.into_owned()),
        },
        (None, None | Some("TOPIC_NAME")) => Subject::TopicName,
        (None, Some("RECORD_NAME")) => Subject::RecordName,
        (None, Some("TOPIC_RECORD_NAME")) => Subject::TopicRecordName,
        (None, Some(_)) => {
            return Err(RestError::invalid(
                "it must be TOPIC_NAME, RECORD_NAME or TOPIC_RECORD_NAME",
            )
            .at(FIELD));
        }
    })
}
