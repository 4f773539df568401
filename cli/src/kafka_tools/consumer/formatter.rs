//! Formats a record as Kafka's `DefaultMessageFormatter` does.

use ottla_client::records::RecordView;

use crate::kafka_tools::error::{ToolError, ToolResult};
use crate::kafka_tools::options::{Options, Properties};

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
pub(super) struct Formatter {
    fields: Vec<Field>,
    field_separator: String,
    header_separator: String,
    line_separator: String,
    null_literal: String,
}

impl Formatter {
    pub(super) fn new(options: &Options) -> ToolResult<Self> {
        let mut properties =
            Properties(options.properties("formatter-config", "formatter-property")?);
        if options
            .value("formatter")?
            .is_some_and(|class| !class.ends_with(".DefaultMessageFormatter"))
        {
            return Err(ToolError::usage("--formatter: only DefaultMessageFormatter is supported"));
        }
        let from_properties = ["key", "value", "headers"]
            .map(|part| properties.text(&format!("{part}.deserializer")));
        let from_options =
            [options.value("key-deserializer")?, options.value("value-deserializer")?];
        let mut classes =
            from_properties.iter().map(Option::as_deref).chain(from_options).flatten();
        if let Some(class) = classes
            .find(|class| *class != "org.apache.kafka.common.serialization.StringDeserializer")
        {
            return Err(ToolError::usage(format!(
                "{class} is not supported: only StringDeserializer is"
            )));
        }
        let printed = FIELDS
            .iter()
            .filter(|(key, field)| properties.flag(key).unwrap_or(*field == Field::Value));
        let fields = printed.map(|(_, field)| *field).collect();
        let formatter = Self {
            fields,
            field_separator: properties.text_or("key.separator", "\t"),
            header_separator: properties.text_or("headers.separator", ","),
            line_separator: properties.text_or("line.separator", "\n"),
            null_literal: properties.text_or("null.literal", "null"),
        };
        properties.finish().map(|()| formatter)
    }

    pub(super) fn write(&self, record: &RecordView<'_>, is_append_time: bool, out: &mut Vec<u8>) {
        let null = self.null_literal.as_bytes();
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
                    let pairs = record
                        .headers
                        .iter()
                        .map(|(key, value)| [*key, b":", value.unwrap_or(null)].concat());
                    out.extend(pairs.collect::<Vec<_>>().join(self.header_separator.as_bytes()));
                }
                Field::Key => out.extend(record.key.unwrap_or(null)),
                Field::Value => out.extend(record.value.unwrap_or(null)),
            }
            let is_last = index + 1 == self.fields.len();
            out.extend(if is_last { &self.line_separator } else { &self.field_separator }.bytes());
        }
    }
}
