//! Reports each record's result in the JSON of either version, and chooses the status. This module is pure.
//!
//! Invariant: the status is 200 only if every record is in a committed batch.

use ottla_protocol::model::Timestamp;
use ottla_user_client::decoder::Part;

use super::batches::PartitionQueue;
use super::input::{Input, Payload, Source};
use super::schemas::LoadedSchema;
use crate::error::{Code, RestError};
use crate::json::{write, write_value};
use crate::media_type::DataFormat;

/// A record's `error_code` in version 2 if a retry may succeed.
const V2_RETRIABLE: u32 = 50003;
/// The message of each further record that has failed with its partition. The first has the whole one.
const REPEATED_MESSAGE_CHARS: usize = 160;

#[derive(Clone, Copy)]
struct Stored {
    partition: i32,
    offset: i64,
    timestamp: i64,
}

#[derive(Clone, Copy)]
enum Outcome<'a> {
    Committed(Stored),
    Failed { error: &'a RestError, is_first: bool },
}

pub(super) struct Results<'a> {
    input: &'a Input<'a>,
    schemas: &'a [LoadedSchema],
    outcomes: Vec<Outcome<'a>>,
}

/// For a record that no batch accounts for.
static NOT_SENT: RestError =
    RestError { code: Code::UNAVAILABLE, message: String::new(), retry_after: None };

impl<'a> Results<'a> {
    pub(super) fn new(
        input: &'a Input<'a>,
        schemas: &'a [LoadedSchema],
        queues: &'a [PartitionQueue],
        now: Timestamp,
    ) -> Self {
        let mut outcomes =
            vec![Outcome::Failed { error: &NOT_SENT, is_first: true }; input.records.len()];
        for queue in queues {
            for batch in &queue.committed {
                for (offset, index) in
                    (batch.base_offset..).zip(&queue.records[batch.records.clone()])
                {
                    let timestamp =
                        batch.append_time.or(input.records[*index].timestamp).unwrap_or(now.0);
                    outcomes[*index] = Outcome::Committed(Stored {
                        partition: queue.partition,
                        offset,
                        timestamp,
                    });
                }
            }
            if let Some((error, batch)) = queue.failure.as_ref().zip(queue.unsent.front()) {
                for (position, index) in queue.records[batch.records.start..].iter().enumerate() {
                    outcomes[*index] = Outcome::Failed { error, is_first: position == 0 };
                }
            }
        }
        Self { input, schemas, outcomes }
    }

    pub(super) fn status(&self) -> u16 {
        self.failure().map_or(200, |error| error.code.status())
    }

    /// A retriable one if there is any, or else the first.
    fn failure(&self) -> Option<&RestError> {
        let mut failures = self.outcomes.iter().filter_map(|outcome| match outcome {
            Outcome::Committed(_) => None,
            Outcome::Failed { error, .. } => Some(*error),
        });
        failures.clone().find(|error| error.is_retriable()).or_else(|| failures.next())
    }

    pub(super) fn to_v2(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(128 + 72 * self.outcomes.len());
        out.push(b'{');
        if let Some(error) = self.failure() {
            write(&mut out, format_args!(r#""error_code":{},"message":"#, error.code.0));
            write_value(&mut out, &error.message);
            out.push(b',');
        }
        out.extend_from_slice(br#""offsets":["#);
        for outcome in &self.outcomes {
            match *outcome {
                Outcome::Committed(Stored { partition, offset, .. }) => {
                    out.extend_from_slice(br#"{"partition":"#);
                    write_value(&mut out, partition);
                    out.extend_from_slice(br#","offset":"#);
                    write_value(&mut out, offset);
                    out.extend_from_slice(br#","error_code":null,"error":null"#);
                }
                Outcome::Failed { error, is_first } => {
                    let code = if error.is_retriable() { V2_RETRIABLE } else { error.code.0 };
                    write(
                        &mut out,
                        format_args!(
                            r#"{{"partition":null,"offset":null,"error_code":{code},"error":"#
                        ),
                    );
                    write_value(&mut out, message(error, is_first));
                }
            }
            out.extend_from_slice(b"},");
        }
        out.pop_if(|last| *last == b',');
        out.push(b']');
        for part in [Part::Key, Part::Value] {
            write(&mut out, format_args!(r#","{}_schema_id":"#, part.name()));
            write_value(
                &mut out,
                self.schemas.iter().find(|schema| schema.part == part).map(|schema| schema.id),
            );
        }
        out.extend_from_slice(b"}\n");
        out
    }

    pub(super) fn to_v3(&self, cluster_id: &str, topic: &str) -> Vec<u8> {
        let mut start = br#"{"error_code":200,"cluster_id":"#.to_vec();
        write_value(&mut start, cluster_id);
        start.extend_from_slice(br#","topic_name":"#);
        write_value(&mut start, topic);
        let mut out = Vec::new();
        for (outcome, record) in self.outcomes.iter().zip(&self.input.records) {
            match *outcome {
                Outcome::Committed(Stored { partition, offset, timestamp }) => {
                    out.extend_from_slice(&start);
                    write(
                        &mut out,
                        format_args!(r#","partition_id":{partition},"offset":{offset}"#),
                    );
                    if let Ok(time) = jiff::Timestamp::from_millisecond(timestamp) {
                        write(&mut out, format_args!(r#","timestamp":"{time}""#));
                    }
                    self.write_payload(&mut out, Part::Key, record.key.as_ref());
                    self.write_payload(&mut out, Part::Value, record.value.as_ref());
                }
                Outcome::Failed { error, is_first } => {
                    write(&mut out, format_args!(r#"{{"error_code":{},"message":"#, error.code.0));
                    write_value(&mut out, message(error, is_first));
                }
            }
            out.extend_from_slice(b"}\n");
        }
        out
    }

    fn write_payload(&self, out: &mut Vec<u8>, part: Part, payload: Option<&Payload<'_>>) {
        let Some(payload) = payload else { return };
        write(out, format_args!(r#","{}":{{"size":{}"#, part.name(), payload.bytes.len()));
        let format = match payload.source {
            Source::Plain(format) => format,
            Source::Schema(index, _) => {
                let LoadedSchema { subject, version, id, schema, .. } = &self.schemas[index];
                write(
                    out,
                    format_args!(r#","schema_id":{id},"schema_version":{version},"subject":"#),
                );
                write_value(out, subject);
                DataFormat::Schema(schema.format())
            }
        };
        write(out, format_args!(r#","type":"{}"}}"#, format.name()));
    }
}

fn message(error: &RestError, is_first: bool) -> &str {
    let end = error.message.char_indices().nth(REPEATED_MESSAGE_CHARS).filter(|_| !is_first);
    end.map_or(&error.message, |(end, _)| &error.message[..end])
}
