//! Tests follower appends of several batches at once.

use super::producers::{end, from_producer};
use super::*;
use crate::fs::OpenMode;

/// All batches of a log, as a follower receives them.
fn leader_batches(leader: &PartitionLog) -> Vec<LeaderBatch> {
    let (mut batches, mut at) = (Vec::new(), Offset::ZERO);
    while at < leader.log_end() {
        let read = leader.read(at, 1, leader.log_end(), MinOneBatch::Yes).unwrap();
        batches.push(leader_batch(read.to_bytes().unwrap()));
        at = read.next_offset;
    }
    batches
}

/// Appends `at_once` batches per call to a follower. Returns its files and the number of writes.
fn replicate(mut left: &[LeaderBatch], at_once: usize) -> (Vec<(String, Bytes)>, usize) {
    let fixture = Fixture::small_segments();
    let (mut log, mut writes) = (fixture.create(), 0);
    while !left.is_empty() {
        let taken = log.append_checked(&left[..at_once.min(left.len())], now(0)).unwrap();
        (left, writes) = (&left[taken..], writes + 1);
    }
    log.validate().unwrap();
    let names =
        fixture.names().into_iter().filter(|name| name.ends_with("log") || name.ends_with("index"));
    let files = names.map(|name| {
        let file = fixture.fs.open(&Fixture::path(&name), OpenMode::Read).unwrap();
        (name, file.read_bytes_at(0, file.len().unwrap() as usize).unwrap())
    });
    (files.collect(), writes)
}

#[test]
fn grouped_appends_need_fewer_writes_and_give_the_same_files() {
    let mut leader = Fixture::small_segments().create();
    for producer in 1..6 {
        fill(&mut leader, 3);
        append(&mut leader, from_producer(producer, 0, 0, true));
        end(&mut leader, producer, ControlType::Abort);
        // Make the last stable offset after the marker differ from the next transaction's first offset.
        fill(&mut leader, 1);
        append(&mut leader, from_producer(producer + 10, 0, 0, true));
        end(&mut leader, producer + 10, ControlType::Commit);
    }
    let batches = leader_batches(&leader);
    let (alone, _) = replicate(&batches, 1);
    assert!(alone.iter().filter(|(name, _)| name.ends_with(".txnindex")).count() > 1);
    for at_once in [3, 7] {
        let (together, writes) = replicate(&batches, at_once);
        assert_eq!(together, alone, "{at_once} at once");
        assert!(writes < batches.len(), "{writes} writes of {at_once} at once");
    }
}

#[test]
fn a_batch_after_an_offset_gap_is_rejected() {
    let mut leader = Fixture::small_segments().create();
    fill(&mut leader, 5);
    let mut batches = leader_batches(&leader);
    batches.remove(3);
    let mut log = Fixture::small_segments().create();
    assert_eq!(log.append_checked(&batches[..1], now(0)).unwrap(), 1);
    assert_eq!(log.append_checked(&batches[1..], now(0)).unwrap(), 2);
    let gap = log.append_checked(&batches[3..], now(0));
    assert!(matches!(gap, Err(AppendError::OffsetMismatch { .. })), "{gap:?}");
    assert_eq!(log.log_end(), Offset(3));
}

#[test]
fn an_epoch_that_continues_after_an_empty_one_keeps_its_start() {
    for base in [4, 9] {
        let settings =
            LogSettings { mirror: crate::settings::MirrorRole::Active, ..LogSettings::default() };
        let mut log = Fixture::new(settings).create();
        let append = |log: &mut PartitionLog, epoch, base| {
            let bytes = build(BatchBuilder::new(Compression::NONE), 0, &[b"a", b"b"]);
            let mut header = *Batch::parse(&bytes).unwrap().header();
            header.base_offset = Offset(base);
            header.leader_epoch = LeaderEpoch(epoch);
            let bytes: Bytes = [&header.encode()[..], &bytes[HEADER..]].concat().into();
            log.append_as_follower(&bytes, now(0)).unwrap();
        };
        append(&mut log, 4, 0);
        append(&mut log, 5, 2);
        let before = log.epochs().clone();
        log.assign_epoch(LeaderEpoch(6), log.log_end());
        append(&mut log, 5, base);
        assert_eq!(log.epochs(), &before, "with the next batch at {base}");
    }
}
