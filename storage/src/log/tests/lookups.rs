//! Tests timestamp lookups, index rebuilds and tail cache reads.

use super::*;
use crate::fs::sim::{SimFileSystem, SimOptions};

fn lookup(log: &PartitionLog, timestamp: i64) -> Option<(i64, i64)> {
    let found = log.offset_for_timestamp(Timestamp(timestamp)).unwrap();
    found.map(|found| (found.offset.get(), found.timestamp.get()))
}

/// Appends batches with out-of-order timestamps.
fn append_unordered(log: &mut PartitionLog) -> Vec<(i64, i64)> {
    let mut all = Vec::new();
    for step in 0..60_i64 {
        let time = step * 10 + (step * 7919) % 97;
        let info = append(log, batch(time, &[b"abc", b"def"]));
        all.push((info.first_offset.get(), time));
        all.push((info.last_offset.get(), time + 1));
    }
    all
}

fn by_scan(all: &[(i64, i64)], timestamp: i64, start: i64) -> Option<(i64, i64)> {
    all.iter().copied().find(|(offset, time)| *time >= timestamp && *offset >= start)
}

#[test]
fn timestamp_lookups_match_a_full_scan() {
    let fixture = Fixture::small_segments();
    let mut log = fixture.create();
    assert_eq!(lookup(&log, 0), None);
    assert_eq!(log.offset_of_max_timestamp().unwrap(), None);
    let all = append_unordered(&mut log);
    let check = |log: &PartitionLog| {
        let start = log.log_start().get();
        for timestamp in 0..800 {
            let wanted = by_scan(&all, timestamp, start);
            assert_eq!(lookup(log, timestamp), wanted, "timestamp {timestamp}");
        }
        let max = all.iter().map(|(_, time)| *time).max().unwrap();
        let wanted = all.iter().find(|(_, time)| *time == max).unwrap();
        let latest = log.offset_of_max_timestamp().unwrap().unwrap();
        assert_eq!((latest.offset.get(), latest.timestamp.get()), *wanted);
    };
    check(&log);
    log.close_clean(now(0)).unwrap();
    drop(log);
    let mut log = fixture.open_clean();
    check(&log);
    log.advance_log_start(Offset(31)).unwrap();
    check(&log);
}

#[test]
fn damaged_and_missing_indexes_change_no_result() {
    let fixture = Fixture::small_segments();
    let mut log = fixture.create();
    let all = append_unordered(&mut log);
    log.close_clean(now(0)).unwrap();
    drop(log);
    let indexes: Vec<String> =
        fixture.names().into_iter().filter(|name| name.ends_with("index")).collect();
    assert!(indexes.len() >= 8, "{indexes:?}");
    let originals: Vec<Vec<u8>> = indexes.iter().map(|name| contents_of(&fixture, name)).collect();
    let check = |what: &str| {
        let log = fixture.open_clean();
        for timestamp in (0..800).step_by(41) {
            assert_eq!(lookup(&log, timestamp), by_scan(&all, timestamp, 0), "{what}");
        }
        for offset in (0..120).step_by(13) {
            let read = log.read(Offset(offset), 1, log.log_end(), MinOneBatch::Yes).unwrap();
            assert_eq!(read.first_offset, Offset(offset / 2 * 2), "{what}");
        }
    };
    for (name, original) in indexes.iter().zip(&originals).take(6) {
        for at in 0..original.len() {
            let mut damaged = original.clone();
            damaged[at] ^= 1 << (at % 8);
            write(&fixture, name, &damaged);
            check(&format!("{name} flipped at {at}"));
        }
        for cut in [0, original.len() / 2, original.len().saturating_sub(1)] {
            write(&fixture, name, &original[..cut]);
            check(&format!("{name} cut at {cut}"));
        }
        let mut longer = original.clone();
        longer.extend_from_slice(&[0; 240]);
        write(&fixture, name, &longer);
        check(&format!("{name} with zeros behind it, as Kafka's are while open"));
        fixture.fs.remove_file(&Fixture::path(name)).unwrap();
        check(&format!("{name} removed"));
        write(&fixture, name, original);
    }
    fixture.fs.remove_file(&Fixture::path(crate::file_name::SEGMENT_SEALS)).unwrap();
    check("no seals");
    for name in &indexes {
        write(&fixture, name, &[0xff; 96]);
    }
    check("garbage in every index");
}

/// Another process removes or truncates indexes while the log is open. Altered content is not checked for.
#[test]
fn indexes_truncated_under_an_open_log_change_no_result() {
    let fixture = Fixture::small_segments();
    let mut log = fixture.create();
    let all = append_unordered(&mut log);
    let end = log.log_end();
    super::producers::abort_one(&mut log);
    log.roll(now(0)).unwrap();
    log.flush_now().unwrap();
    let aborted = log.aborted_transactions(Offset(0), log.log_end()).unwrap();
    assert_eq!(aborted.len(), 1);
    let indexes: Vec<String> =
        fixture.names().into_iter().filter(|name| name.ends_with("index")).collect();
    assert!(indexes.len() >= 8, "{indexes:?}");
    for name in &indexes {
        let original = contents_of(&fixture, name);
        for cut in [0, original.len() / 2, original.len().saturating_sub(1)] {
            write(&fixture, name, &original[..cut]);
            log.clear_tail_cache();
            for timestamp in (0..690).step_by(41) {
                assert_eq!(lookup(&log, timestamp), by_scan(&all, timestamp, 0), "{name} at {cut}");
            }
            for offset in (0..120).step_by(13) {
                let read = log.read(Offset(offset), 1, end, MinOneBatch::Yes).unwrap();
                assert_eq!(read.first_offset, Offset(offset / 2 * 2), "{name} at {cut}");
            }
            let still = log.aborted_transactions(Offset(0), log.log_end()).unwrap();
            assert_eq!(still, aborted, "{name} at {cut}");
        }
    }
}

pub(super) fn contents_of(fixture: &Fixture, name: &str) -> Vec<u8> {
    let file = fixture.fs.open(&Fixture::path(name), crate::fs::OpenMode::Read).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_exact_at(&mut bytes, 0).unwrap();
    bytes
}

pub(super) fn write(fixture: &Fixture, name: &str, bytes: &[u8]) {
    let file = fixture.fs.open(&Fixture::path(name), crate::fs::OpenMode::Create).unwrap();
    file.set_len(0).unwrap();
    file.write_all_at(&[std::io::IoSlice::new(bytes)], 0).unwrap();
}

/// Any number of consumers at the tail read from memory, without a file system call.
#[test]
fn a_thousand_consumers_at_the_tail_read_no_file() {
    let sim = SimFileSystem::new(1, SimOptions::default());
    let fs: Arc<dyn FileSystem> = Arc::new(sim.clone());
    let resources = LogResources::new(64, 8 << 20);
    let ctx = OpenContext::new(now(1_000), resources);
    let mut log = PartitionLog::create(fs, DIR.into(), LogSettings::default(), &ctx).unwrap();
    fill(&mut log, 50);
    log.flush_now().unwrap();
    let mut positions = vec![log.log_end(); 1_000];
    for _ in 0..20 {
        append(&mut log, batch(2_000, &[b"to everybody"]));
        let calls = sim.calls();
        for (index, at) in positions.iter_mut().enumerate() {
            // Some consumers lag by a few batches.
            if index % 7 == 0 && log.log_end().since(*at) < 5 {
                continue;
            }
            let read = log.read(*at, 1 << 20, log.log_end(), MinOneBatch::Yes).unwrap();
            assert!(!read.is_empty());
            assert!(read.slices.iter().all(|slice| matches!(slice, LogSlice::Memory(_))));
            *at = read.next_offset;
        }
        assert_eq!(sim.calls(), calls, "a file was read");
    }
    // Check the counter: without the tail cache, files are read.
    log.clear_tail_cache();
    let calls = sim.calls();
    log.read(Offset(55), 100, log.log_end(), MinOneBatch::Yes).unwrap().to_bytes().unwrap();
    assert!(sim.calls() > calls);
}

/// The indexes have no seals, as in a Kafka directory, and a header in the middle is corrupt.
#[test]
fn records_after_damage_are_not_treated_as_expired() {
    let mut fixture = Fixture::small_segments();
    fixture.settings.retention_age = Some(Duration::from_secs(1));
    let mut log = fixture.create();
    for step in 0..60 {
        append(&mut log, batch(step * 1_000, &[b"abc", b"def"]));
    }
    log.close_clean(now(0)).unwrap();
    let second = log.segments[1].base();
    drop(log);
    fixture.fs.remove_file(&Fixture::path(crate::file_name::SEGMENT_SEALS)).unwrap();
    let name = format!("{:020}.log", second.get());
    let mut bytes = contents_of(&fixture, &name);
    let begins: Vec<usize> = BatchIter::new(&bytes)
        .scan(0, |at, batch| Some(std::mem::replace(at, *at + batch.unwrap().bytes().len())))
        .collect();
    let damaged = begins[1];
    // The magic byte.
    bytes[damaged + 16] = 9;
    write(&fixture, &name, &bytes);
    let log = fixture.open_clean();
    let from = second.get() * 500;
    for _ in 0..2 {
        let end = log.log_end();
        assert_eq!(log.read(second, 1, end, MinOneBatch::Yes).unwrap().first_offset, second);
        log.read(second.plus(2), 1, end, MinOneBatch::Yes).unwrap_err();
        log.offset_for_timestamp(Timestamp(from + 1_500)).unwrap_err();
        // No record of the second segment has expired.
        let aged = log.retention_end(now(from + 900), end);
        assert!(aged.is_err() || aged.unwrap() <= second);
    }
}
