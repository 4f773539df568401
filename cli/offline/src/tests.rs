//! Tests reading, statistics and verification on files written by Apache Kafka, both intact and corrupted.

use std::io::IoSlice;
use std::sync::Arc;

use ottla_protocol::model::{ProducerId, Timestamp, TopicPartition};

use super::dump::{CrcState, Depth, Item, dump};
use super::internal_topics::{InternalDecoder, Value};
use super::records::{Control, OwnedRecord, Query, RecordItem, scan_records};
use super::stat::{PartitionStat, stat};
use super::verify::verify;
use super::*;
use ottla_storage::file_name::{FileKind, SegmentFileName};
use ottla_storage::fs::sim::SimRandom;
use ottla_storage::fs::{FileSystem, MemoryFileSystem, OpenMode, OsFileSystem};

mod directories;

fn no_progress() -> impl FnMut(u64) -> ControlFlow<()> {
    |_| ControlFlow::Continue(())
}

/// The directory with files that Apache Kafka wrote.
fn fixtures_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../storage/tests/records")
}

fn kafka_fixture(name: &str) -> PathBuf {
    fixtures_dir().join(name)
}

fn all_records(path: &Path, query: &Query) -> Vec<OwnedRecord> {
    let (found, findings) = records_and_findings(path, query);
    assert!(findings.is_empty(), "{findings:?}");
    found
}

fn records_and_findings(path: &Path, query: &Query) -> (Vec<OwnedRecord>, Vec<Finding>) {
    let (mut found, mut findings) = (Vec::new(), Vec::new());
    let mut sink = |item| {
        match item {
            RecordItem::Record(record, _) => found.push(record),
            RecordItem::Finding(finding) => findings.push(finding),
            RecordItem::Partition(_) => {}
        }
        ControlFlow::Continue(())
    };
    scan_records(&OsFileSystem::new(), path, query, &mut sink, &mut no_progress()).unwrap();
    (found, findings)
}

fn all_items(fs: &dyn FileSystem, path: &Path) -> Vec<Item> {
    let mut items = Vec::new();
    let mut sink = |item| {
        items.push(item);
        ControlFlow::Continue(())
    };
    dump(fs, path, Depth::Records, &mut sink, &mut no_progress()).unwrap();
    items
}

#[test]
fn logs_written_by_kafka_pass_verification() {
    let fs = OsFileSystem::new();
    for entry in fs.list(&fixtures_dir()).unwrap() {
        let path = kafka_fixture(&entry.name);
        if !path.is_dir() {
            continue;
        }
        let mut bytes = 0;
        let mut progress = |more| {
            bytes += more;
            ControlFlow::Continue(())
        };
        let report = verify(&fs, &path, &mut progress).unwrap();
        let bad: Vec<String> = report
            .findings
            .iter()
            .filter(|finding| finding.severity() > Severity::Notice)
            .map(ToString::to_string)
            .collect();
        assert_eq!(bad, [""; 0], "{}", entry.name);
        assert_eq!(bytes, report.bytes);
        if entry.name != "data-directory" {
            assert_eq!(bytes, total_bytes(&fs, &path).unwrap(), "{}", entry.name);
            assert!(report.batches > 0 && report.records > 0, "{}", entry.name);
        }
    }
}

#[test]
fn paths_are_classified() {
    let fs = OsFileSystem::new();
    let is = |name: &str| classify(&fs, &kafka_fixture(name));
    assert_eq!(is("transactions-0").unwrap(), PathKind::Partition);
    assert_eq!(is("data-directory").unwrap(), PathKind::DataDirectory);
    assert_eq!(is("").unwrap(), PathKind::DataDirectory, "it holds partitions");
    let log = SegmentFileName::live(Offset(0), FileKind::Log);
    let path = format!("transactions-0/{}", log.text());
    assert_eq!(is(&path).unwrap(), PathKind::SegmentFile(log));
    assert_eq!(is("transactions-0/leader-epoch-checkpoint").unwrap(), PathKind::LeaderEpochs);
    assert!(matches!(is("README.md"), Err(OfflineError::Unknown { .. })));
    assert!(matches!(is("absent"), Err(OfflineError::Io { .. })));
    let partition = partition_of(&kafka_fixture(&path)).unwrap();
    assert_eq!(partition, TopicPartition::new("transactions", 0));
}

#[test]
fn statistics_match_kafkas_dump() {
    let fs = OsFileSystem::new();
    let mut stats: Vec<PartitionStat> = Vec::new();
    for name in ["indexed-0", "codec-zstd-0", "transactions-0"] {
        stat(&fs, &kafka_fixture(name), &mut |stat| stats.push(stat), &mut no_progress()).unwrap();
    }
    let [indexed, zstd, transactions] = &stats[..] else { panic!("three partitions") };
    for (stat, name) in stats.iter().zip(["indexed-0", "codec-zstd-0", "transactions-0"]) {
        let text = std::fs::read_to_string(kafka_fixture(name).join("dump.txt")).unwrap();
        let batches = text.lines().filter(|line| line.starts_with("baseOffset: ")).count();
        assert_eq!(stat.batches, batches as u64, "{name}");
        assert!(stat.topic_id.is_some() && stat.findings.is_empty());
    }
    assert_eq!((indexed.next_offset, indexed.first_offset), (Offset(120), Some(Offset(0))));
    assert!(indexed.index_bytes > 0 && indexed.segments == 1);
    assert_eq!(zstd.codecs["zstd"].records, zstd.records);
    assert!(transactions.control_batches > 0 && transactions.transactional_batches > 0);
    assert!(!transactions.producers.is_empty());
}

#[test]
fn queries_filter_records() {
    let path = kafka_fixture("indexed-0");
    let all = all_records(&path, &Query::default());
    assert_eq!(all.len(), 120);
    let offsets = |query: &Query| -> Vec<i64> {
        all_records(&path, query).iter().map(|record| record.offset.0).collect()
    };
    let range = Query { from: Some(Offset(50)), to: Some(Offset(53)), ..Query::default() };
    assert_eq!(offsets(&range), [50, 51, 52]);
    let time = all[70].timestamp;
    let at_time =
        Query { from_time: Some(time), to_time: Some(Timestamp(time.0 + 1)), ..Query::default() };
    let expected: Vec<i64> =
        all.iter().filter(|r| r.timestamp == time).map(|r| r.offset.0).collect();
    assert_eq!(offsets(&at_time), expected);
    if let Some(key) = &all[3].key {
        let by_key = Query { key: Some(key.to_vec()), ..Query::default() };
        assert!(offsets(&by_key).contains(&3));
    }
    let unknown_producer = Query { producer: Some(ProducerId(123_456)), ..Query::default() };
    assert_eq!(offsets(&unknown_producer), [0; 0]);
}

#[test]
fn transactions_show_their_markers_and_aborted_ranges() {
    let path = kafka_fixture("transactions-0");
    let records = all_records(&path, &Query::default());
    let commits = records.iter().filter(|r| matches!(r.control, Some(Control::Commit { .. })));
    let aborts = records.iter().filter(|r| matches!(r.control, Some(Control::Abort { .. })));
    let (commits, aborts) = (commits.count(), aborts.count());
    assert!(commits > 0 && aborts > 0, "{commits} {aborts}");
    let items = all_items(&OsFileSystem::new(), &path);
    let aborted = items.iter().filter(|item| matches!(item, Item::AbortedTransaction(_))).count();
    assert_eq!(aborted, aborts);
    assert!(items.iter().any(|item| matches!(item, Item::Producer { .. })));
    assert!(items.iter().any(|item| matches!(item, Item::Epoch(_))));
    assert!(items.iter().any(|item| matches!(item, Item::TopicId(_))));
    let bad = |item: &&Item| matches!(item, Item::Batch { crc: CrcState::Bad, .. });
    assert_eq!(items.iter().filter(bad).count(), 0);
}

#[test]
fn internal_topics_are_fully_decoded() {
    let decoder = InternalDecoder::new();
    let mut names = std::collections::BTreeSet::new();
    for (dir, topic) in [
        ("__consumer_offsets-4", "__consumer_offsets"),
        ("__consumer_offsets-7", "__consumer_offsets"),
        ("__transaction_state-7", "__transaction_state"),
        ("__share_group_state-6", "__share_group_state"),
    ] {
        for record in all_records(&kafka_fixture(dir), &Query::default()) {
            if record.control.is_some() {
                continue;
            }
            let decoded = decoder.decode(topic, record.key.as_deref(), record.value.as_deref());
            let decoded = decoded.unwrap_or_else(|| panic!("{dir} {record:?}"));
            assert_eq!(decoded.value.is_some(), record.value.is_some());
            if decoded.name == "OffsetCommit"
                && let Some(value) = &decoded.value
            {
                assert!(matches!(value.field("offset"), Some(Value::Int(0..))));
                assert!(matches!(decoded.key.field("topic"), Some(Value::Text(_))));
            }
            assert!(matches!(decoded.key, Value::Struct(_)));
            names.insert(decoded.name);
        }
    }
    for name in ["OffsetCommit", "GroupMetadata", "TransactionLog", "ShareSnapshot"] {
        assert!(names.contains(name), "{names:?}");
    }
    assert_eq!(decoder.decode("orders", Some(b"\0\x01"), None), None);
    assert_eq!(decoder.decode("__consumer_offsets", Some(b"\0\x01\x7f"), None), None);
}

/// Copies one of Kafka's partitions into memory, where a test can corrupt it.
fn copy_to_memory(name: &str) -> (Arc<MemoryFileSystem>, PathBuf) {
    let fs = Arc::new(MemoryFileSystem::new());
    let to = Path::new("/").join(name);
    fs.create_dir_all(&to).unwrap();
    let os = OsFileSystem::new();
    for entry in os.list(&kafka_fixture(name)).unwrap() {
        if entry.name == "dump.txt" {
            continue;
        }
        let bytes = std::fs::read(kafka_fixture(name).join(&entry.name)).unwrap();
        write(&*fs, &to.join(&entry.name), &bytes);
    }
    (fs, to)
}

fn write(fs: &dyn FileSystem, path: &Path, bytes: &[u8]) {
    let file = fs.open(path, OpenMode::Create).unwrap();
    file.set_len(0).unwrap();
    file.write_all_at(&[IoSlice::new(bytes)], 0).unwrap();
}

fn read(fs: &dyn FileSystem, path: &Path) -> Vec<u8> {
    fs.open(path, OpenMode::Read).unwrap().read_bytes_at(0, usize::MAX).unwrap().to_vec()
}

#[test]
fn every_flipped_byte_of_a_log_is_found() {
    let (fs, dir) = copy_to_memory("transactions-0");
    let log = dir.join(SegmentFileName::live(Offset(0), FileKind::Log).text());
    let good = read(&*fs, &log);
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 0x10;
        write(&*fs, &log, &bad);
        let report = verify(&*fs, &dir, &mut no_progress()).unwrap();
        // The CRC does not cover the leader epoch, and an increase to 16 in the last batch is valid.
        let epoch_of_last = bad.len() - at > 61 && report.max_severity().is_none();
        let worst = report.max_severity();
        assert!(worst >= Some(Severity::Repairable) || epoch_of_last, "byte {at}: {worst:?}");
    }
}

#[test]
fn corruption_in_the_middle_is_distinguished_from_a_torn_tail() {
    let (fs, dir) = copy_to_memory("codec-none-0");
    let log = dir.join(SegmentFileName::live(Offset(0), FileKind::Log).text());
    let good = read(&*fs, &log);
    write(&*fs, &log, &good[..good.len() - 1]);
    let report = verify(&*fs, &dir, &mut no_progress()).unwrap();
    assert_eq!(report.max_severity(), Some(Severity::Repairable));
    assert!(report.findings.iter().any(|f| matches!(f.kind, FindingKind::TornTail { .. })));

    let (fs, dir) = copy_to_memory("indexed-0");
    let log = dir.join(SegmentFileName::live(Offset(0), FileKind::Log).text());
    let mut bad = read(&*fs, &log);
    let first = SegmentScanner::open(&*fs, &log).unwrap().next().unwrap();
    let ScanItem::Batch(first) = first else { panic!("a batch") };
    let second = first.position as usize + first.header.size();
    bad[second + 8..second + 12].fill(255);
    write(&*fs, &log, &bad);
    let report = verify(&*fs, &dir, &mut no_progress()).unwrap();
    let frame = report.findings.iter().find_map(|finding| match finding.kind {
        FindingKind::Frame { position, resumes, from, to, .. } => {
            Some((position, resumes, from, to))
        }
        _ => None,
    });
    let (position, resumes, from, to) = frame.expect("found");
    assert_eq!((position, from), (second as u64, first.header.next_offset()));
    assert!(resumes > Some(position) && to > Some(from));
}

#[test]
fn damaged_indexes_are_found() {
    let (fs, dir) = copy_to_memory("indexed-0");
    for kind in [FileKind::OffsetIndex, FileKind::TimeIndex] {
        let path = dir.join(SegmentFileName::live(Offset(0), kind).text());
        let good = read(&*fs, &path);
        assert!(!good.is_empty());
        let mut found = 0;
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            write(&*fs, &path, &bad);
            found += usize::from(
                verify(&*fs, &dir, &mut no_progress()).unwrap().max_severity().is_some(),
            );
        }
        // An entry with a slightly wrong offset may still point to the right batch.
        assert!(found * 3 > good.len() * 2, "{kind:?}: {found} of {}", good.len());
        write(&*fs, &path, &good);
        fs.remove_file(&path).unwrap();
        let report = verify(&*fs, &dir, &mut no_progress()).unwrap();
        assert!(report.findings.iter().any(|f| matches!(f.kind, FindingKind::Missing)));
        write(&*fs, &path, &good);
    }
}

/// An entry whose end offset is too high hides aborted transactions from consumers.
#[test]
fn a_wrong_transaction_index_entry_is_found() {
    let (fs, dir) = copy_to_memory("transactions-0");
    let path = dir.join(SegmentFileName::live(Offset(3), FileKind::TransactionIndex).text());
    let good = read(&*fs, &path);
    // The fields after the version: producer id, first offset, last offset and last stable offset.
    for at in 2..34 {
        let mut bad = good.clone();
        bad[at] ^= 0x10;
        write(&*fs, &path, &bad);
        let report = verify(&*fs, &dir, &mut no_progress()).unwrap();
        let wrong = |f: &Finding| matches!(f.kind, FindingKind::TransactionEntry { entry: 0, .. });
        assert!(report.findings.iter().any(wrong), "byte {at}");
        assert_eq!(report.max_severity(), Some(Severity::BitRot));
    }
}

#[test]
fn an_aborted_transaction_without_an_index_entry_is_found() {
    let (fs, dir) = copy_to_memory("transactions-0");
    let name = |kind| dir.join(SegmentFileName::live(Offset(3), kind).text());
    let path = name(FileKind::TransactionIndex);
    let good = read(&*fs, &path);
    let unindexed = || {
        let report = verify(&*fs, &dir, &mut no_progress()).unwrap();
        let is_one = |f: &&Finding| matches!(f.kind, FindingKind::TransactionUnindexed { .. });
        let found = report.findings.iter().filter(is_one).map(|f| f.path.clone()).next();
        assert_eq!(found.is_some(), report.max_severity() == Some(Severity::BitRot), "{report:?}");
        found
    };
    assert_eq!(unindexed(), None);
    for len in [good.len() - 34, good.len() - 1, 0] {
        write(&*fs, &path, &good[..len]);
        assert_eq!(unindexed(), Some(path.clone()), "{len}");
    }
    fs.remove_file(&path).unwrap();
    assert_eq!(unindexed(), Some(path));
    // Kafka's log cleaner removes the records first, then the index entry, and the marker last.
    let bytes = read(&*fs, &name(FileKind::Log));
    let batches = ottla_protocol::records::BatchIter::new(&bytes).map(Result::unwrap);
    let markers = batches.filter(|batch| batch.header().attributes.is_control());
    let markers: Vec<u8> = markers.flat_map(|batch| batch.bytes().to_vec()).collect();
    write(&*fs, &name(FileKind::Log), &markers);
    for kind in [FileKind::OffsetIndex, FileKind::TimeIndex] {
        write(&*fs, &name(kind), &[]);
    }
    assert_eq!(unindexed(), None);
}

/// A running Kafka preallocates its active indexes at full size.
#[test]
fn preallocated_indexes_are_valid() {
    for written in [true, false] {
        let (fs, dir) = copy_to_memory("indexed-0");
        let names: Vec<String> = fs.list(&dir).unwrap().into_iter().map(|e| e.name).collect();
        for name in names.iter().filter(|name| name.ends_with("index")) {
            let file = fs.open(&dir.join(name), OpenMode::ReadWrite).unwrap();
            if !written {
                file.set_len(0).unwrap();
            }
            file.set_len(1 << 20).unwrap();
        }
        let report = verify(&*fs, &dir, &mut |_| ControlFlow::Continue(())).unwrap();
        assert!(report.findings.is_empty(), "{:?}", report.findings);
    }
}

#[test]
fn random_file_contents_cause_no_panic() {
    let mut random = SimRandom::new(5);
    let mut names: Vec<String> =
        FileKind::ALL.map(|kind| SegmentFileName::live(Offset(7), kind).text()).to_vec();
    names
        .extend(["leader-epoch-checkpoint", "partition.metadata", "segment-seals"].map(Into::into));
    for seed in 0..300 {
        let fs = MemoryFileSystem::new();
        let dir = Path::new("/orders-0");
        fs.create_dir_all(dir).unwrap();
        for name in &names {
            let len = random.below(400) as usize;
            let mut bytes: Vec<u8> = (0..len).map(|_| random.next() as u8).collect();
            // Give some files a header that passes the first checks.
            if len > 16 && seed % 2 == 0 {
                bytes[0..12].copy_from_slice(&[0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 60]);
                bytes[16] = 2;
            }
            write(&fs, &dir.join(name), &bytes);
        }
        let report = verify(&fs, dir, &mut no_progress()).unwrap();
        assert!(!report.findings.is_empty());
        all_items(&fs, dir);
        stat(&fs, dir, &mut |_| {}, &mut no_progress()).unwrap();
    }
}

#[test]
fn a_scan_can_be_stopped() {
    let mut calls = 0;
    let mut progress = |_| {
        calls += 1;
        if calls == 3 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    let result = verify(&OsFileSystem::new(), &kafka_fixture("indexed-0"), &mut progress);
    assert!(matches!(result, Err(OfflineError::Stopped)));
    assert_eq!(calls, 3);
}

#[test]
fn a_wrong_leader_epoch_is_reported_once() {
    let (fs, dir) = copy_to_memory("indexed-0");
    let log = dir.join(SegmentFileName::live(Offset(0), FileKind::Log).text());
    let mut bad = read(&*fs, &log);
    // The lowest byte of the first batch's leader epoch, which the CRC does not cover.
    bad[15] ^= 4;
    write(&*fs, &log, &bad);
    let report = verify(&*fs, &dir, &mut no_progress()).unwrap();
    let wrong = |f: &&Finding| matches!(f.kind, FindingKind::EpochOrder { .. });
    assert_eq!(report.findings.iter().filter(wrong).count(), 1);
}
