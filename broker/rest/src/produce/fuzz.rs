//! Mutates valid requests of both versions, and compares what the parsers accept with `serde_json`'s reading.

use kafka_protocol::messages::metadata_response::{
    MetadataResponsePartition, MetadataResponseTopic,
};
use ottla_platform::random::RandomSource;
use ottla_protocol::model::Timestamp;
use ottla_protocol::records::{Batch, ValidationRules};
use ottla_schema::Format;
use serde_json::Value;

use super::input::Source;
use super::*;
use crate::host::TopicRules;

const SEEDS: u64 = 10_000;
const V2: &str = r#"{"value_schema_id":1,"key_schema":"\"string\"","records":[
  {"key":"a2V5","value":"AA==","partition":1,"timestamp":5,"headers":[{"key":"h","value":"eA"}]},
  {"key":null,"value":"\u0041\u0041"}]}"#;
const V2_JSON: &str =
    r#"{"records":[{"key":"é\n","value":{"b":[1.50,true,null],"a":"\"x\\"}},{"value":-7}]}"#;
const V3: &str = r#"{"partition_id":0,"timestamp":"2027-01-31T12:00:00Z","headers":[{"name":"h"}],
  "key":{"type":"STRING","data":"k"},"value":{"type":"JSON","data":{"a":[{}," "]}}}
  {"key":{"type":"BINARY","data":"AA=="},"value":{"subject":"s","schema_version":2,"data":1}}"#;
const PIECES: [&str; 18] = [
    "{",
    "}",
    "[",
    "]",
    "\"",
    "\\",
    ",",
    ":",
    " ",
    "null",
    "7",
    "AAAA",
    "-1",
    "1e999",
    "\\ud800",
    "😀",
    "\"value\":",
    "\0",
];

fn mutate(text: &str, random: &RandomSource) -> String {
    let below = |bound: usize| random.next_u32() as usize % bound;
    let mut chars = Vec::from_iter(text.chars());
    for _ in 0..=below(2) {
        let start = below(chars.len() + 1);
        let end = chars.len().min(start + below(3) * below(8));
        let copied = chars[below(start + 1)..start].to_vec();
        let new = match below(3) {
            0 => Vec::new(),
            1 => PIECES[below(PIECES.len())].chars().collect(),
            _ => copied,
        };
        chars.splice(start..end, new);
    }
    chars.into_iter().collect()
}

/// Returns whether the request was accepted.
fn check(version: Version, text: &str) -> bool {
    let input = match version.parse(text) {
        Ok(input) => input,
        Err(error) => {
            assert!([400, 422].contains(&error.code.status()), "{error:?}");
            return false;
        }
    };
    let documents: Result<Vec<Value>, _> =
        serde_json::Deserializer::from_str(text).into_iter().collect();
    // `Value` cannot hold every number, and checks the surrogates in data that waits for its schema.
    if let Ok(documents) = documents {
        let (records, pointer) = match version {
            Version::V2 { .. } => (documents[0]["records"].as_array().unwrap(), "/value"),
            Version::V3 => (&documents, "/value/data"),
        };
        assert_eq!(input.records.len(), records.len());
        for (record, expected) in input.records.iter().zip(records) {
            let expected = expected.pointer(pointer).filter(|value| !value.is_null());
            assert_eq!(record.value.is_some(), expected.is_some());
            if let Some(value) = record
                .value
                .as_ref()
                .filter(|value| matches!(value.source, Source::Plain(DataFormat::Json)))
            {
                let stored: Value =
                    serde_json::from_slice(&input.bytes[value.bytes.clone()]).unwrap();
                assert_eq!(Some(&stored), expected);
            }
        }
    }
    check_batches(&input);
    true
}

fn check_batches(input: &Input<'_>) {
    let partition = |index| MetadataResponsePartition::default().with_partition_index(index);
    let topic = MetadataResponseTopic::default().with_partitions(vec![partition(0), partition(1)]);
    let rules = TopicRules { batch_bytes_max: 120, requires_key: false };
    let placement = Placement { topic: &topic, rules, random: 1, now: Timestamp(1) };
    let Ok(queues) = batches::build(input, &placement) else { return };
    let mut records = 0;
    for unsent in queues.iter().flat_map(|queue| &queue.unsent) {
        assert!(unsent.bytes.len() <= rules.batch_bytes_max);
        let decoded = Batch::parse(&unsent.bytes)
            .unwrap()
            .records(ValidationRules::default().decompressed_bytes_max)
            .unwrap();
        assert_eq!(decoded.iter().map(Result::unwrap).count(), unsent.records.len());
        records += unsent.records.len();
    }
    assert_eq!(records, input.records.len());
}

#[test]
fn mutated_requests_are_refused_or_read_as_serde_json_reads_them() {
    let v2 = |format| Version::V2 { format, partition: None };
    for (version, valid) in [
        (v2(DataFormat::Binary), V2),
        (v2(DataFormat::Schema(Format::Avro)), V2),
        (v2(DataFormat::Json), V2_JSON),
        (Version::V3, V3),
    ] {
        assert!(check(version, valid), "{valid}");
        let accepted = (0..SEEDS).filter(|seed| {
            let text = mutate(valid, &RandomSource::seeded(*seed));
            let checked = std::panic::catch_unwind(|| check(version, &text));
            text != valid && checked.unwrap_or_else(|_| panic!("seed {seed}, {version:?}: {text}"))
        });
        let accepted = accepted.count();
        assert!(accepted > 50, "{version:?}: only {accepted} mutations are valid");
    }
}
