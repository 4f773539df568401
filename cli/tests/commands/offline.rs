//! Tests of `ottla log` on files that a real Kafka wrote: every subcommand on every kind of path.
//!
//! They check exit codes, the output format, and that no file changes. They need no broker.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

const OTTLA: &str = env!("CARGO_BIN_EXE_ottla");
const SEGMENT: &str = "transactions-0/00000000000000000003.log";
const INDEX: &str = "transactions-0/00000000000000000003.index";
const TIME_INDEX: &str = "transactions-0/00000000000000000003.timeindex";
const ABORTED: &str = "transactions-0/00000000000000000003.txnindex";
const SNAPSHOT: &str = "transactions-0/00000000000000000030.snapshot";
const PARTITION: &str = "transactions-0";
const TARGETS: [&str; 7] = [SEGMENT, INDEX, TIME_INDEX, ABORTED, SNAPSHOT, PARTITION, ""];

struct CommandOutput {
    code: i32,
    out: String,
    errors: String,
}

impl CommandOutput {
    fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|_| panic!("{}{}", self.out, self.errors))
    }

    fn lines(&self) -> Vec<Value> {
        self.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

/// Copies the sample files into a temporary Kafka data directory.
fn samples() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../storage/tests/records");
    for sample in std::fs::read_dir(root).unwrap().map(|entry| entry.unwrap().path()) {
        let name = sample.file_name().unwrap();
        if !sample.is_dir() || name == "data-directory" {
            continue;
        }
        let to = directory.path().join(name);
        std::fs::create_dir(&to).unwrap();
        for file in std::fs::read_dir(&sample).unwrap().map(|entry| entry.unwrap().path()) {
            if file.extension().is_none_or(|ext| ext != "txt") {
                std::fs::copy(&file, to.join(file.file_name().unwrap())).unwrap();
            }
        }
    }
    directory
}

fn log(root: &Path, verb: &str, path: &str, extra_args: &[&str]) -> CommandOutput {
    let output = Command::new(OTTLA)
        .args(["log", verb])
        .arg(root.join(path))
        .args(extra_args)
        .env_clear()
        .output()
        .unwrap();
    CommandOutput {
        code: output.status.code().unwrap(),
        out: String::from_utf8(output.stdout).unwrap(),
        errors: String::from_utf8(output.stderr).unwrap(),
    }
}

/// The contents and modification time of every file.
fn snapshot_files(root: &Path) -> BTreeMap<PathBuf, (Vec<u8>, std::time::SystemTime)> {
    let mut files = BTreeMap::new();
    for directory in std::fs::read_dir(root).unwrap().map(|entry| entry.unwrap().path()) {
        for file in std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap()) {
            let changed = file.metadata().unwrap().modified().unwrap();
            files.insert(file.path(), (std::fs::read(file.path()).unwrap(), changed));
        }
    }
    files
}

#[test]
fn every_subcommand_works_on_every_path_and_changes_nothing() {
    let directory = samples();
    let root = directory.path();
    let before = snapshot_files(root);
    for target in TARGETS {
        let dumped = log(root, "dump", target, &["--records", "--format", "json"]);
        assert_eq!(dumped.code, 0, "{target}: {}", dumped.errors);
        assert!(dumped.lines().iter().all(|item| item["item"].is_string()), "{target}");
        assert!(dumped.out.lines().count() > 1, "{target}");
        assert_eq!(log(root, "dump", target, &[]).code, 0, "{target}");
        let stat = log(root, "stat", target, &["--format", "json"]);
        assert_eq!(stat.code, 0, "{target}: {}", stat.errors);
        let items = stat.json()["items"].as_array().unwrap().len();
        assert_eq!(items, if target.is_empty() { 14 } else { 1 }, "{target}");
        let verified = log(root, "verify", target, &["--format", "json"]);
        assert_eq!(verified.code, 0, "{target}: {}{}", verified.out, verified.errors);
        assert_eq!(verified.json()["errors"], serde_json::json!([]), "{target}");
        // By default, an export has only committed records.
        let all = ["--format", "json", "--isolation", "read-uncommitted"];
        for (verb, args) in [("find", &all[..2]), ("export", &all[..])] {
            let result = log(root, verb, target, args);
            assert_eq!(result.code, 0, "{verb} {target}: {}", result.errors);
            assert!(result.out.lines().count() >= 15, "{verb} {target}");
        }
    }
    assert_eq!(snapshot_files(root), before, "the commands change no file");
}

/// The working directory is the partition directory.
#[test]
fn a_file_can_be_named_without_its_directory() {
    let directory = samples();
    let dir = directory.path().join("indexed-0");
    for verb in ["dump", "stat", "verify", "find", "export"] {
        for path in ["00000000000000000000.log", "00000000000000000000.index", "."] {
            let output = Command::new(OTTLA)
                .args(["log", verb, path, "--format", "json"])
                .current_dir(&dir)
                .output()
                .unwrap();
            let out = String::from_utf8(output.stdout).unwrap();
            assert_eq!(output.status.code(), Some(0), "{verb} {path}: {out}");
            let tells = ["dump", "verify"].contains(&verb) || out.contains("\"indexed\"");
            assert!(tells, "{verb} {path}: {out}");
        }
    }
}

#[test]
fn an_exported_line_has_the_record() {
    let directory = samples();
    let result = log(directory.path(), "export", "codec-gzip-0", &["--format", "json"]);
    let lines = result.lines();
    assert_eq!(lines.len(), 10);
    let fields: Vec<&str> = lines[1].as_object().unwrap().keys().map(String::as_str).collect();
    for name in ["offset", "timestamp", "key", "value", "headers"] {
        assert!(fields.contains(&name), "{fields:?}");
    }
    assert_eq!(lines[1]["offset"], 1);
    assert_eq!(lines[1]["timestamp"], 1_700_000_001_000_i64);
    assert_eq!(lines[1]["key"], "key-1");
    assert_eq!(lines[1]["headers"][0], serde_json::json!({ "key": "h1", "value": "hv1" }));
    assert_eq!(lines[0]["key"], Value::Null);
}

/// The command must stop reading at the limit, because the rest of the log may be a terabyte.
#[test]
fn find_stops_at_the_record_limit() {
    let directory = samples();
    let path = directory.path().join("indexed-0/00000000000000000000.log");
    let mut bytes = std::fs::read(&path).unwrap();
    let end = bytes.len();
    bytes[end - 1] ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    assert_eq!(
        log(directory.path(), "find", "indexed-0", &[]).code,
        3,
        "the last batch is damaged"
    );
    let result = log(directory.path(), "find", "indexed-0", &["--offset", "5", "-n", "1"]);
    assert_eq!((result.code, result.out.lines().count(), &*result.errors), (0, 1, ""));
}

#[test]
fn streaming_commands_reject_yaml_and_tsv() {
    let directory = samples();
    for verb in ["dump", "find", "export"] {
        for format in ["yaml", "tsv"] {
            let result = log(directory.path(), verb, PARTITION, &["--format", format]);
            assert_eq!(result.code, 2, "{verb} {format}: {}", result.out);
        }
    }
    for verb in ["stat", "verify"] {
        for format in ["table", "wide", "json", "yaml", "tsv"] {
            let result = log(directory.path(), verb, PARTITION, &["--format", format]);
            assert_eq!(result.code, 0, "{verb} {format}: {}", result.errors);
        }
    }
}

#[test]
fn records_of_internal_topics_are_decoded() {
    let directory = samples();
    for (topic, name) in [
        ("__consumer_offsets-4", "ShareGroupMetadata"),
        ("__consumer_offsets-7", "OffsetCommit"),
        ("__consumer_offsets-7", "GroupMetadata"),
        ("__transaction_state-7", "TransactionLog"),
    ] {
        let result = log(directory.path(), "dump", topic, &["--records", "--format", "json"]);
        let found = result.lines().into_iter().find(|item| item["decoded"]["type"] == name);
        let key = found.map(|item| item["decoded"]["key"].clone());
        assert!(key.is_some_and(|key| key.is_object()), "{name} in {topic}");
        // Decoding also works for a single segment, and an export has both the decoded and the raw record.
        let segment = format!("{topic}/00000000000000000000.log");
        let dumped = log(directory.path(), "dump", &segment, &["--records", "--format", "json"]);
        let exported = log(directory.path(), "export", &segment, &["--format", "json"]);
        for lines in [dumped.lines(), exported.lines()] {
            assert!(
                lines.iter().any(|line| line["decoded"]["type"] == name),
                "{name} in {segment}"
            );
        }
        assert!(exported.lines().iter().all(|line| !line["key"].is_null()));
    }
}

#[test]
fn corruption_exits_with_code_3() {
    let directory = samples();
    let root = directory.path();
    let path = root.join(SEGMENT);
    let valid = std::fs::read(&path).unwrap();
    let mut bytes = valid.clone();
    bytes[100] ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    for target in [SEGMENT, PARTITION, ""] {
        let result = log(root, "verify", target, &["--format", "json"]);
        assert_eq!(result.code, 3, "{target}: {}", result.errors);
        let damaged = result.json()["items"][0]["worst"] == "damage";
        assert!(damaged, "{}", result.out);
    }
    for verb in ["dump", "find", "export"] {
        let result = log(root, verb, PARTITION, &[]);
        assert_eq!(result.code, 3, "{verb}: {}", result.errors);
        assert!(result.out.lines().count() > 5, "{verb} shows the rest");
    }
    for target in [SEGMENT, PARTITION, ""] {
        let result = log(root, "stat", target, &[]);
        assert_eq!(result.code, 3, "stat {target}: {}", result.out);
    }
    assert_eq!(std::fs::read(&path).unwrap(), bytes, "nothing is repaired");
    // A torn tail is not corruption: any crash can leave one.
    std::fs::write(&path, &valid[..valid.len() - 10]).unwrap();
    assert_eq!(log(root, "verify", SEGMENT, &[]).code, 0);
    std::fs::write(&path, &valid).unwrap();
    let index = root.join("indexed-0/00000000000000000000.index");
    let mut bytes = std::fs::read(&index).unwrap();
    bytes[7] ^= 4;
    std::fs::write(&index, &bytes).unwrap();
    for target in ["indexed-0", "indexed-0/00000000000000000000.index"] {
        let result = log(root, "verify", target, &["--format", "json"]);
        assert_eq!(
            (result.code, &result.json()["items"][0]["worst"]),
            (3, &"rot".into()),
            "{target}"
        );
    }
    std::fs::remove_file(root.join(ABORTED)).unwrap();
    for target in [SEGMENT, PARTITION, ""] {
        let result = log(root, "verify", target, &[]);
        let reported =
            result.out.contains(ABORTED) && result.out.contains("Ottla rebuilds the index");
        assert!(result.code == 3 && reported, "{target}: {}", result.out);
    }
    std::fs::write(root.join(SNAPSHOT), b"rubbish").unwrap();
    for verb in ["dump", "stat", "verify"] {
        assert_eq!(log(root, verb, SNAPSHOT, &[]).code, 3, "{verb}");
    }
    assert_eq!(log(root, "find", PARTITION, &["--key", "nobody"]).code, 3);
    assert_eq!(log(root, "verify", "absent", &[]).code, 1);
}

#[test]
fn find_warns_about_the_files_that_it_skips() {
    let directory = samples();
    let root = directory.path();
    let find = |path: &str| log(root, "find", path, &["--key", "no-such-key"]);
    assert!(!find(PARTITION).errors.contains("did not search"));
    std::fs::copy(root.join(INDEX), root.join(format!("{INDEX}.deleted"))).unwrap();
    for name in [format!("{SEGMENT}.deleted"), SEGMENT.replace(".log", ".aside")] {
        std::fs::copy(root.join(SEGMENT), root.join(&name)).unwrap();
        let named = log(root, "find", &name, &["--format", "json"]);
        assert!(named.code == 0 && !named.errors.contains("did not search"), "{}", named.errors);
    }
    assert_eq!(find(PARTITION).code, 3);
    for path in [PARTITION, ""] {
        let errors = find(path).errors;
        for part in ["search 1 .log.deleted file", "file.delete.delay.ms", "search 1 .aside file"] {
            assert!(errors.contains(part), "{errors}");
        }
    }
}

#[test]
fn export_warns_about_the_folders_of_deleted_topics() {
    let directory = samples();
    let root = directory.path();
    let warns = |path: &str| log(root, "export", path, &[]).errors.contains("reading 1 folder of");
    assert!(!warns(""));
    std::fs::create_dir(root.join(format!("old-0.{}-delete", "a".repeat(32)))).unwrap();
    assert!(warns("") && !warns(PARTITION));
}
