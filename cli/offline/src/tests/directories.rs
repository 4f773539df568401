//! Tests directories with missing, truncated or unreadable files. The remaining files must still be scanned.

use ottla_protocol::model::{LeaderEpoch, MonoTime, Now};
use ottla_protocol::records::{Batch, BatchBuilder, Compression, HEADER, NewRecord};

use super::*;
use ottla_storage::checkpoint::{CheckpointKind, write_offsets};
use ottla_storage::fs::sim::{DiskError, Op, OpMatcher, SimFileSystem, SimOptions};
use ottla_storage::{
    AppendOrigin, LeaderAppend, LeaderBatch, LogResources, LogSettings, OpenContext, PartitionLog,
    UnsyncedDamage,
};

const DIR: &str = "/data/orders-0";

fn now() -> Now {
    Now { mono: MonoTime::default(), wall: Timestamp(1_700_000_000_000) }
}

fn context() -> OpenContext {
    OpenContext::new(now(), LogResources::new(16, 0))
}

fn open(fs: &SimFileSystem, ctx: &OpenContext) -> PartitionLog {
    let settings = LogSettings { segment_bytes: 400, ..LogSettings::default() };
    PartitionLog::open(Arc::new(fs.clone()), DIR.into(), settings, ctx).unwrap().0
}

/// Creates an Ottla log with several segments and one record per batch.
fn ottla_log() -> SimFileSystem {
    let fs = SimFileSystem::new(1, SimOptions::default());
    fs.create_dir_all(Path::new(DIR)).unwrap();
    let mut log = open(&fs, &context());
    for number in 0..20 {
        let mut builder = BatchBuilder::new(Compression::NONE);
        let value = format!("value {number}");
        let record = NewRecord { value: Some(value.as_bytes()), ..NewRecord::at(now().wall) };
        builder.push(record).unwrap();
        let bytes = builder.build().unwrap();
        let header = *Batch::parse(&bytes).unwrap().header();
        let batch = LeaderBatch { header, payload: bytes.slice(HEADER..) };
        let origin = AppendOrigin::Client;
        let append = LeaderAppend { batches: &[batch], origin, frame_bytes: 0 };
        log.append_as_leader(&append, LeaderEpoch(0), now()).unwrap();
    }
    assert!(log.segment_count() >= 4);
    log.close_clean(now()).unwrap();
    fs
}

/// The paths of the log's segment files.
fn logs(fs: &SimFileSystem) -> Vec<PathBuf> {
    let entries = fs.list(Path::new(DIR)).unwrap().into_iter();
    entries.filter(|e| e.name.ends_with(".log")).map(|e| Path::new(DIR).join(e.name)).collect()
}

fn offsets(fs: &SimFileSystem, path: &Path) -> (Vec<i64>, usize) {
    let (mut found, mut findings) = (Vec::new(), 0);
    let mut sink = |item| {
        match item {
            RecordItem::Record(record, _) => found.push(record.offset.0),
            RecordItem::Finding(_) => findings += 1,
            RecordItem::Partition(_) => {}
        }
        ControlFlow::Continue(())
    };
    scan_records(fs, path, &Query::default(), &mut sink, &mut no_progress()).unwrap();
    (found, findings)
}

#[test]
fn a_missing_segment_is_data_loss_in_an_ottla_log() {
    let fs = ottla_log();
    let report = verify(&fs, Path::new(DIR), &mut no_progress()).unwrap();
    assert!(report.findings.is_empty(), "{:?}", report.findings);
    write(&fs, &Path::new(DIR).join("leader-epoch-checkpoint.tmp"), b"0");
    let report = verify(&fs, Path::new(DIR), &mut no_progress()).unwrap();
    assert!(matches!(report.findings[..], [Finding { kind: FindingKind::LeftOver, .. }]));
    let logs_before = logs(&fs);
    fs.remove_file(&logs_before[1]).unwrap();
    let report = verify(&fs, Path::new(DIR), &mut no_progress()).unwrap();
    assert!(report.findings.iter().any(|f| matches!(f.kind, FindingKind::SegmentsLost { .. })));
    assert_eq!(report.max_severity(), Some(Severity::DataLoss));
    fs.remove_file(&Path::new(DIR).join("segment-seals")).unwrap();
    for kind in ["index", "timeindex"] {
        fs.remove_file(&logs_before[1].with_extension(kind)).unwrap();
    }
    assert_eq!(verify_summary(&fs, DIR).0, Some(Severity::DataLoss));
    // In a Kafka log, compaction may have removed the segment together with its indexes.
    fs.remove_file(&Path::new(DIR).join("segments-from-0")).unwrap();
    let report = verify(&fs, Path::new(DIR), &mut no_progress()).unwrap();
    assert!(report.findings.iter().any(|f| matches!(f.kind, FindingKind::SegmentGap { .. })));
    assert_eq!(report.max_severity(), Some(Severity::Notice), "{:?}", report.findings);
}

/// Verifies a directory. Returns the highest severity, and the findings as text.
fn verify_summary(fs: &dyn FileSystem, path: &str) -> (Option<Severity>, String) {
    let report = verify(fs, Path::new(path), &mut no_progress()).unwrap();
    (report.max_severity(), format!("{:?}", report.findings))
}

/// Writes the recovery point checkpoint, as a broker does.
fn write_recovery_point(fs: &dyn FileSystem, offset: i64) {
    let points = [(TopicPartition::new("orders", 0), Offset(offset))].into();
    write_offsets(fs, Path::new("/data"), CheckpointKind::RecoveryPoint, &points).unwrap();
}

#[test]
fn a_truncated_closed_segment_is_data_loss() {
    let (fs, dir) = copy_to_memory("transactions-0");
    let log = dir.join(SegmentFileName::live(Offset(0), FileKind::Log).text());
    let good = read(&*fs, &log);
    write(&*fs, &log, &good[..good.len() - 20]);
    let (worst, findings) = verify_summary(&*fs, dir.to_str().unwrap());
    assert_eq!(worst, Some(Severity::DataLoss));
    assert!(findings.contains("TornTail") && findings.contains("SegmentsLost"), "{findings}");
}

/// A power loss keeps synced data, but may lose unsynced data in any order.
#[test]
fn a_power_cut_may_cut_a_closed_segment_short() {
    let fs = ottla_log();
    let second = &logs(&fs)[1];
    let base = SegmentFileName::parse(second.file_name().unwrap().to_str().unwrap()).unwrap().base;
    fs.damage(second, |bytes| bytes.truncate(bytes.len() - 20)).unwrap();
    for (synced, boot, expected) in [
        (base.get(), "another", Severity::Repairable),
        (20, "another", Severity::DataLoss),
        (base.get(), &*fs.boot_id().unwrap(), Severity::DataLoss),
    ] {
        write_recovery_point(&fs, synced);
        write(&fs, Path::new("/data/ottla-boot-id"), boot.as_bytes());
        for path in ["/data", DIR] {
            let (worst, findings) = verify_summary(&fs, path);
            assert_eq!(worst, Some(expected), "{path} {synced} {boot}: {findings}");
        }
    }
}

#[test]
fn a_log_that_ends_below_its_recovery_point_is_damaged() {
    let fs = ottla_log();
    write_recovery_point(&fs, 20);
    assert_eq!(verify_summary(&fs, "/data").0, None);
    let last = logs(&fs).pop().unwrap();
    let bytes = read(&fs, &last);
    fs.damage(&last, |bytes| bytes.truncate(bytes.len() - 20)).unwrap();
    let (worst, findings) = verify_summary(&fs, "/data");
    assert_eq!(worst, Some(Severity::DataLoss), "{findings}");
    // A crash tore a tail that was not yet synced.
    write_recovery_point(&fs, 19);
    assert_eq!(verify_summary(&fs, "/data").0, Some(Severity::Repairable));
    write(&fs, &last, &bytes);
    write_recovery_point(&fs, 20);
    // A deliberate truncation, which is newer than the recovery point.
    let mut log = open(&fs, &OpenContext { recovery_point: Offset(20), ..context() });
    log.truncate_to(Offset(7), now()).unwrap();
    drop(log);
    let (worst, findings) = verify_summary(&fs, "/data");
    assert!(worst < Some(Severity::BitRot), "{findings}");
    let fs = ottla_log();
    write_recovery_point(&fs, 20);
    for log in logs(&fs).into_iter().skip(1) {
        for kind in ["log", "index", "timeindex"] {
            fs.remove_file(&log.with_extension(kind)).unwrap();
        }
    }
    let (worst, findings) = verify_summary(&fs, "/data");
    assert_eq!(worst, Some(Severity::DataLoss));
    assert!(findings.contains("EndsEarly { synced: 20, found: 5 }"), "{findings}");
}

#[test]
fn a_missing_first_segment_whose_indexes_remain_is_data_loss() {
    let (fs, dir) = copy_to_memory("transactions-0");
    let log = dir.join(SegmentFileName::live(Offset(0), FileKind::Log).text());
    fs.remove_file(&log).unwrap();
    let worst = || verify_summary(&*fs, dir.to_str().unwrap()).0;
    assert_eq!(worst(), Some(Severity::DataLoss));
    // A broker was killed while it deleted or replaced the segment.
    for stage in ["log.deleted", "log.swap"] {
        write(&*fs, &log.with_extension(stage), b"");
        assert_eq!(worst(), Some(Severity::Repairable), "{stage}");
        fs.remove_file(&log.with_extension(stage)).unwrap();
    }
}

/// A Kafka broker that is killed early leaves its checkpoint files empty.
#[test]
fn empty_kafka_checkpoints_are_valid() {
    let fs = MemoryFileSystem::new();
    let data = Path::new("/data");
    fs.create_dir_all(Path::new(DIR)).unwrap();
    let add = |name: &str| write(&fs, &data.join(name), b"");
    let worst = || verify(&fs, data, &mut no_progress()).unwrap().max_severity();
    add("recovery-point-offset-checkpoint");
    add("orders-0/leader-epoch-checkpoint");
    assert_eq!(worst(), None);
    // Ottla's checkpoint files are never empty.
    add("orders-0/segment-seals");
    assert_eq!(worst(), Some(Severity::BitRot));
    add("ottla-boot-id");
    assert_eq!(worst(), Some(Severity::DataLoss));
}

#[test]
fn an_unreadable_file_is_reported_and_the_scan_continues() {
    let fs = ottla_log();
    let whole = verify(&fs, Path::new(DIR), &mut no_progress()).unwrap();
    let all = offsets(&fs, Path::new(DIR)).0;
    for op in [Op::Open, Op::Read] {
        let bad = logs(&fs)[1].clone();
        fs.fail_always(OpMatcher::op(op).on(bad.to_str().unwrap()), DiskError::Io);
        for root in ["/data", DIR] {
            let root = Path::new(root);
            let report = verify(&fs, root, &mut no_progress()).unwrap();
            assert_eq!(report.max_severity(), Some(Severity::DataLoss));
            assert!(report.batches > whole.batches / 2 && report.batches < whole.batches);
            let (found, findings) = offsets(&fs, root);
            assert!(found.len() > all.len() / 2 && found.contains(&19), "{found:?}");
            assert!(findings > 0);
            let items = all_items(&fs, root);
            let unreadable = |item: &&Item| matches!(item, Item::Finding(f) if matches!(f.kind, FindingKind::Unreadable(_)));
            assert_eq!(items.iter().filter(unreadable).count(), 1, "{op:?}");
            let mut stats = Vec::new();
            stat(&fs, root, &mut |stat| stats.push(stat), &mut no_progress()).unwrap();
            assert_eq!((stats.len(), stats[0].findings.len()), (1, 1));
            assert_eq!(stats[0].next_offset, Offset(20));
        }
        fs.clear_faults();
    }
}

/// A wrong last offset in a corrupt batch must not hide the valid batches after it.
#[test]
fn a_corrupt_batch_does_not_hide_later_batches() {
    let fs = ottla_log();
    let second = &logs(&fs)[1];
    let all = offsets(&fs, second).0;
    assert!(all.len() > 3);
    // Increase the batch's last offset by 256.
    fs.damage(second, |bytes| bytes[25] ^= 1).unwrap();
    assert_eq!(offsets(&fs, second), (all[1..].to_vec(), 1));
}

/// Data that recovery truncates after the recovery point is saved next to the log, and can be read from
/// there.
#[test]
fn data_truncated_by_recovery_can_be_exported() {
    let fs = ottla_log();
    let second = &logs(&fs)[1];
    let base = SegmentFileName::parse(second.file_name().unwrap().to_str().unwrap()).unwrap().base;
    // A lost write leaves zeros, here at the end of the first batch.
    let lose = |bytes: &mut Vec<u8>| {
        let end = ottla_protocol::records::BatchHeader::parse(bytes).unwrap().size();
        bytes[end - 32..end].fill(0);
    };
    fs.damage(second, lose).unwrap();
    let ctx = OpenContext { unsynced_damage: UnsyncedDamage::Truncate, ..context() };
    let log = open(&fs, &ctx);
    assert_eq!(log.log_end(), base);
    drop(log);
    let report = verify(&fs, Path::new(DIR), &mut no_progress()).unwrap();
    let kept = report.findings.iter().find(|f| matches!(f.kind, FindingKind::CutOff)).unwrap();
    assert_eq!(report.max_severity(), Some(Severity::Notice), "{:?}", report.findings);
    // All batches except the corrupt one.
    let (found, findings) = offsets(&fs, &kept.path);
    assert_eq!((found, findings), ((base.get() + 1..20).collect(), 1));
    let items = all_items(&fs, &kept.path);
    assert!(items.iter().any(|item| matches!(item, Item::Batch { crc: CrcState::Good, .. })));
    assert!(verify(&fs, &kept.path, &mut no_progress()).unwrap().batches > 5);
}

/// Reads a partition that was created by Kafka 0.10.
#[test]
fn messages_from_before_kafka_0_11_are_read() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    let dir = dir.join("../../storage/tests/old-formats/upgraded-0");
    let old = |f: &&Finding| matches!(f.kind, FindingKind::OldFormat { magic: 1 });
    let (found, findings) = records_and_findings(&dir, &Query::default());
    assert_eq!((findings.len(), findings.iter().filter(old).count()), (1, 1), "{findings:?}");
    let text = |bytes: &Option<bytes::Bytes>| String::from_utf8(bytes.as_ref().unwrap().to_vec());
    assert_eq!(found.len(), 18);
    for (number, record) in found.iter().enumerate().take(12) {
        assert_eq!(record.offset, Offset(number as i64));
        assert_eq!(text(&record.key).unwrap(), format!("k{number}"));
        assert_eq!(text(&record.value).unwrap(), format!("v{number}"));
        assert_eq!(record.timestamp, Timestamp(1_500_000_000_000 + number as i64));
    }
    let report = verify(&OsFileSystem::new(), &dir, &mut no_progress()).unwrap();
    assert_eq!(report.records, 18);
    assert_eq!(report.findings.iter().filter(old).count(), 1, "{:?}", report.findings);
    assert!(report.max_severity() < Some(Severity::BitRot), "{:?}", report.findings);
}

/// A restore from a directory must yield the records that a `read_committed` consumer would have seen.
#[test]
fn records_of_aborted_and_open_transactions_are_identified() {
    let (fs, dir) = copy_to_memory("transactions-0");
    let outcomes = || {
        let mut found = std::collections::BTreeMap::new();
        let mut sink = |item| {
            if let RecordItem::Record(record, outcome) = item
                && record.control.is_none()
            {
                found.insert(record.offset, (record.is_transactional, outcome));
            }
            ControlFlow::Continue(())
        };
        scan_records(&*fs, &dir, &Query::default(), &mut sink, &mut no_progress()).unwrap();
        found
    };
    let aborted = all_items(&*fs, &dir).into_iter().filter_map(|item| match item {
        Item::AbortedTransaction(txn) => Some(txn),
        _ => None,
    });
    let aborted: Vec<_> = aborted.collect();
    let whole = outcomes();
    let is_aborted = |offset: &Offset| {
        aborted.iter().any(|txn| txn.first_offset <= *offset && *offset <= txn.last_offset)
    };
    assert!(whole.iter().any(|(offset, _)| is_aborted(offset)));
    for (offset, (is_transactional, outcome)) in &whole {
        let aborted = *is_transactional && is_aborted(offset);
        let expected = if aborted { TxnOutcome::Aborted } else { TxnOutcome::Committed };
        assert_eq!(*outcome, expected, "{offset}");
    }
    // Remove the last transaction's marker from the end of the segment, and the snapshots that cover it.
    let last = SegmentFileName::live(Offset(3), FileKind::Log).text();
    let bytes = read(&*fs, &dir.join(&last));
    let batches: Vec<usize> = ottla_protocol::records::BatchIter::new(&bytes)
        .map(|batch| batch.unwrap().bytes().len())
        .collect();
    let marker = batches.last().unwrap();
    write(&*fs, &dir.join(&last), &bytes[..bytes.len() - marker]);
    for name in fs.list(&dir).unwrap().into_iter().filter(|entry| entry.name.ends_with(".snapshot"))
    {
        fs.remove_file(&dir.join(name.name)).unwrap();
    }
    assert!(outcomes().values().any(|(_, outcome)| *outcome == TxnOutcome::Open));
}

#[test]
fn a_deleted_segment_is_not_called_interrupted() {
    let fs = ottla_log();
    write(&fs, &Path::new(DIR).join("00000000000000000900.log.deleted"), b"");
    let report = verify(&fs, Path::new(DIR), &mut no_progress()).unwrap();
    assert!(matches!(report.findings[..], [Finding { kind: FindingKind::AwaitingRemoval, .. }]));
    assert_eq!(report.max_severity(), Some(Severity::Notice));
}

#[test]
fn a_deleted_replica_is_verified_only_if_it_is_named() {
    let fs = ottla_log();
    fs.remove_file(&logs(&fs)[1]).unwrap();
    let deleted = format!("{DIR}.{}-delete", "a".repeat(32));
    fs.rename(Path::new(DIR), Path::new(&deleted)).unwrap();
    let (severity, findings) = verify_summary(&fs, "/data");
    assert_eq!(severity, Some(Severity::Notice), "{findings}");
    assert_eq!(verify_summary(&fs, &deleted).0, Some(Severity::DataLoss));
}
