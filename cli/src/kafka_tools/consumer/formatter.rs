//! Formats a record as the class in `--formatter` does: Kafka's `DefaultMessageFormatter` with its
//! deserializers, or a formatter of an internal topic.

use ottla_client::records::RecordView;

use super::internal_formatter::InternalFormatter;
use crate::kafka_tools::error::{ToolError, ToolResult};
use crate::kafka_tools::options::{Options, Properties};
use crate::record::number::NumberType;

/// The fields and their properties, in output order.
const FIELDS: [(&str, Field); 8] = [
    ("print.timestamp", Field::Timestamp),
    ("print.partition", Field::Partition),
    ("print.offset", Field::Offset),
    ("print.delivery", Field::Delivery),
    ("print.epoch", Field::Epoch),
    ("print.headers", Field::Headers),
    ("print.key", Field::Key),
    ("print.value", Field::Value),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Field {
    Timestamp,
    Partition,
    Offset,
    Delivery,
    Epoch,
    Headers,
    Key,
    Value,
}

#[derive(Debug)]
pub(super) enum Formatter {
    Default(DefaultFormatter),
    Internal(InternalFormatter),
}

impl Formatter {
    pub(super) fn new(options: &Options) -> ToolResult<Self> {
        let properties = Properties(options.properties("formatter-config", "formatter-property")?);
        match options.value("formatter")? {
            // As in Kafka, properties and deserializers have no effect on these.
            Some(class) if !class.ends_with(".DefaultMessageFormatter") => {
                InternalFormatter::new(class).map(Self::Internal)
            }
            _ => DefaultFormatter::new(options, properties).map(Self::Default),
        }
    }

    /// Appends the record to `out`. After an error, `out` may have a part of it.
    pub(super) fn write(
        &self,
        record: &RecordView<'_>,
        is_append_time: bool,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        match self {
            Self::Default(formatter) => formatter.write(record, is_append_time, out),
            Self::Internal(formatter) => formatter.write(record, out),
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Deserializer {
    Text,
    Number(NumberType),
}

impl Deserializer {
    fn new(class: Option<&str>) -> ToolResult<Self> {
        let Some(class) = class else { return Ok(Self::Text) };
        let name = class.strip_prefix("org.apache.kafka.common.serialization.");
        let known = match name.and_then(|name| name.strip_suffix("Deserializer")) {
            Some("String") => Some(Self::Text),
            name => name.and_then(NumberType::from_java_name).map(Self::Number),
        };
        known.ok_or_else(|| {
            ToolError::usage(format!(
                "{class} is not supported: only StringDeserializer and those for Short, Integer, Long, \
                 Float and Double are; `ottla consume` decodes records that have a schema"
            ))
        })
    }
}

#[derive(Debug)]
pub(super) struct DefaultFormatter {
    fields: Vec<Field>,
    key: Deserializer,
    value: Deserializer,
    headers: Deserializer,
    field_separator: String,
    header_separator: String,
    line_separator: String,
    null_literal: String,
}

impl DefaultFormatter {
    fn new(options: &Options, mut properties: Properties) -> ToolResult<Self> {
        let mut deserializer = |part: &str, option: Option<&str>| {
            let property = properties.text(&format!("{part}.deserializer"));
            Deserializer::new(option.or(property.as_deref()))
        };
        let key = deserializer("key", options.value("key-deserializer")?)?;
        let value = deserializer("value", options.value("value-deserializer")?)?;
        let headers = deserializer("headers", None)?;
        let printed = FIELDS
            .iter()
            .filter(|(key, field)| properties.flag(key).unwrap_or(*field == Field::Value));
        let fields = printed.map(|(_, field)| *field).collect();
        let formatter = Self {
            fields,
            key,
            value,
            headers,
            field_separator: properties.text_or("key.separator", "\t"),
            header_separator: properties.text_or("headers.separator", ","),
            line_separator: properties.text_or("line.separator", "\n"),
            null_literal: properties.text_or("null.literal", "null"),
        };
        properties.finish().map(|()| formatter)
    }

    fn write(
        &self,
        record: &RecordView<'_>,
        is_append_time: bool,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        for (index, field) in self.fields.iter().enumerate() {
            match field {
                Field::Timestamp if is_append_time => {
                    out.extend(format!("LogAppendTime:{}", record.timestamp).bytes())
                }
                Field::Timestamp => out.extend(format!("CreateTime:{}", record.timestamp).bytes()),
                Field::Partition => out.extend(format!("Partition:{}", record.partition).bytes()),
                Field::Offset => out.extend(format!("Offset:{}", record.offset).bytes()),
                Field::Delivery => out.extend(b"Delivery:NOT_PRESENT"),
                Field::Epoch => out.extend(format!("Epoch:{}", record.epoch).bytes()),
                Field::Headers if record.headers.is_empty() => out.extend(b"NO_HEADERS"),
                Field::Headers => {
                    for (index, (key, value)) in record.headers.iter().enumerate() {
                        let separator = if index == 0 { "" } else { &self.header_separator };
                        out.extend([separator.as_bytes(), *key, b":"].concat());
                        self.write_part("a header", self.headers, *value, out)?;
                    }
                }
                Field::Key => self.write_part("the key", self.key, record.key, out)?,
                Field::Value => self.write_part("the value", self.value, record.value, out)?,
            }
            let is_last = index + 1 == self.fields.len();
            out.extend(if is_last { &self.line_separator } else { &self.field_separator }.bytes());
        }
        Ok(())
    }

    fn write_part(
        &self,
        part: &str,
        deserializer: Deserializer,
        data: Option<&[u8]>,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        match (data, deserializer) {
            // Kafka deserializes the literal, and so fails at a tombstone or prints a meaningless number.
            (None, _) => out.extend(self.null_literal.bytes()),
            (Some(data), Deserializer::Text) => out.extend(data),
            (Some(data), Deserializer::Number(ty)) => {
                let wrong_size = || {
                    format!(
                        "the size of {part} is {}, but its deserializer needs {} bytes",
                        data.len(),
                        ty.size()
                    )
                };
                out.extend(ty.text(data).ok_or_else(wrong_size)?.bytes());
            }
        }
        Ok(())
    }
}
