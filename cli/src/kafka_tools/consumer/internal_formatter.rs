//! Formats the records of `__consumer_offsets` as JSON, like Kafka's `OffsetsMessageFormatter` and
//! `GroupMetadataMessageFormatter`. Unlike them, it ends each record with a line break.

use std::ops::RangeInclusive;

use ottla_client::records::RecordView;
use ottla_coordinator::metadata::topic_name::CONSUMER_OFFSETS;
use ottla_offline::internal_topics::InternalDecoder;
use serde_json::json;

use crate::kafka_tools::error::{ToolError, ToolResult};
use crate::record::base64;
use crate::record::json::internal_field;

const PACKAGE: &str = "org.apache.kafka.tools.consumer.";

#[derive(Debug)]
pub(super) struct InternalFormatter {
    /// The record types that it prints. It passes over the others.
    types: RangeInclusive<i16>,
    decoder: InternalDecoder,
}

impl InternalFormatter {
    pub(super) fn new(class: &str) -> ToolResult<Self> {
        let types = match class.strip_prefix(PACKAGE) {
            Some("OffsetsMessageFormatter") => 0..=1,
            Some("GroupMetadataMessageFormatter") => 2..=2,
            _ => {
                return Err(ToolError::usage(format!(
                    "--formatter: only DefaultMessageFormatter, OffsetsMessageFormatter and \
                     GroupMetadataMessageFormatter of {PACKAGE}* are supported; `ottla consume` decodes \
                     every internal topic, and records that have a schema"
                )));
            }
        };
        Ok(Self { types, decoder: InternalDecoder::new() })
    }

    pub(super) fn write(&self, record: &RecordView<'_>, out: &mut Vec<u8>) -> Result<(), String> {
        let Some(kind) = leading_number(record.key).filter(|kind| self.types.contains(kind)) else {
            return Ok(());
        };
        let decoded = self
            .decoder
            .decode(CONSUMER_OFFSETS, record.key, record.value)
            .ok_or_else(|| format!("it is not a valid record of type {kind}"))?;
        let data = |field| internal_field(field, |bytes| json!(bytes.map(base64::encode)));
        let version = leading_number(record.value);
        let value =
            decoded.value.as_ref().map(|value| json!({"version": version, "data": data(value)}));
        let line = json!({"key": {"type": kind, "data": data(&decoded.key)}, "value": value});
        out.extend(format!("{line}\n").bytes());
        Ok(())
    }
}

/// The type at the start of a key, or the version at the start of a value.
fn leading_number(data: Option<&[u8]>) -> Option<i16> {
    data?.first_chunk().copied().map(i16::from_be_bytes)
}
