//! Replays the corpus of the fuzz targets for schemas and payloads (`tests/fuzz`), with small mutations.

use std::path::Path;
use std::{fs, panic};

#[path = "../../../tests/fuzz/schema_entry.rs"]
mod entry;

fn replay(target: &str, run: fn(&[u8])) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fuzz/corpus").join(target);
    let files: Vec<_> = fs::read_dir(directory).expect("a corpus").collect();
    assert!(files.len() >= 7, "{} files", files.len());
    let check = |input: &[u8]| {
        assert!(panic::catch_unwind(|| run(input)).is_ok(), "{target}: {}", input.escape_ascii());
    };
    for file in files {
        let data = fs::read(file.expect("readable").path()).expect("readable");
        check(&data);
        // Only the end changes, which is the payload or the second schema.
        for at in (0..data.len()).rev().take(40) {
            check(&[&data[..at], &data[at + 1..]].concat());
            check(&[&data[..at], &[data[at] ^ 1], &data[at + 1..]].concat());
        }
    }
}

#[test]
fn schemas() {
    replay("schemas", entry::schemas);
}

#[test]
fn payloads() {
    replay("payloads", entry::payloads);
}
