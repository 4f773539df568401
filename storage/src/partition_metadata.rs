//! Formats and parses `partition.metadata`, which stores the topic id in a partition directory (KIP-516).
//!
//! The caller writes the file and handles mismatched ids.

use std::path::Path;

use ottla_protocol::model::{Uuid, kafka_uuid_text, parse_kafka_uuid};

use crate::file_name::PARTITION_METADATA;
use crate::fs::{FileSystem, OpenMode};

/// The topic id of the partition directory `dir`. `None` if the file is missing, unreadable or damaged.
#[must_use]
pub fn read(fs: &dyn FileSystem, dir: &Path) -> Option<Uuid> {
    let file = fs.open(&dir.join(PARTITION_METADATA), OpenMode::Read).ok()?;
    let len = usize::try_from(file.len().ok()?.min(4096)).ok()?;
    parse(std::str::from_utf8(&file.read_bytes_at(0, len).ok()?).ok()?)
}

/// Whether `found` is `expected` with a few wrong characters. The file has no checksum, but two random ids
/// differ in about 60 bits, and in at most 12 with a chance below 10^-20.
#[must_use]
pub fn is_damaged_copy(found: Uuid, expected: Uuid) -> bool {
    let is_random = expected.as_u128().count_ones() > 24;
    is_random && (1..=12).contains(&(found.as_u128() ^ expected.as_u128()).count_ones())
}

/// The file's text for `topic_id`, identical to Kafka's. It has no trailing newline.
#[must_use]
pub fn to_text(topic_id: Uuid) -> String {
    format!("version: 0\ntopic_id: {}", kafka_uuid_text(topic_id))
}

/// Parses text written by Kafka or [`to_text`]. Returns `None` if it is damaged.
#[must_use]
pub fn parse(text: &str) -> Option<Uuid> {
    let mut version = None;
    let mut topic_id = None;
    for line in text.lines() {
        let (key, value) = line.split_once(": ")?;
        match key {
            "version" => version = Some(value.trim()),
            "topic_id" => topic_id = parse_kafka_uuid(value.trim()),
            _ => {}
        }
    }
    version.filter(|version| *version == "0").and(topic_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_and_writes_kafkas_file() {
        let kafkas = "version: 0\ntopic_id: XllZ5qQbQgaiuJc61bquJw";
        let id = parse(kafkas).unwrap();
        assert_eq!(to_text(id), kafkas);
        for cut in 0..kafkas.len() {
            assert_eq!(parse(&kafkas[..cut]), None, "cut at {cut}");
        }
        assert_eq!(parse("version: 1\ntopic_id: XllZ5qQbQgaiuJc61bquJw"), None);
    }
}
