//! Each kind of difference between a replica and the model is found, and each legal one is accepted.

use std::collections::BTreeSet;

use super::batch::{Batch, Header, Marker, NONE, Record, Served};
use super::judge::{Read, Rules, judge};
use super::producers::{self, Expiry, State, States};
use super::tree::Tree;
use crate::client::Isolation;

const PRODUCER: i64 = 7;
const ALL: [i64; 9] = [0, 1, 2, 3, 4, 5, 6, 7, 8];
/// The offset of the aborted record.
const ABORTED: i64 = 2;

fn value(offset: i64, key: u8) -> Batch {
    let header = Header {
        base: offset,
        end: offset + 1,
        producer: NONE.into(),
        last_sequence: NONE,
        ..Header::default()
    };
    let records = vec![Record { offset, key: vec![key], ..Record::default() }];
    Batch { header, records, marker: None }
}

fn tombstone(offset: i64, key: u8) -> Batch {
    let mut batch = value(offset, key);
    batch.records[0].is_tombstone = true;
    batch
}

fn in_transaction(mut batch: Batch, sequence: i32) -> Batch {
    batch.header.producer = PRODUCER;
    batch.header.last_sequence = sequence;
    batch.header.is_transactional = true;
    batch
}

fn marker(offset: i64, commits: bool) -> Batch {
    let mut batch = in_transaction(value(offset, 0), NONE);
    batch.header.is_control = true;
    batch.marker = Some(Marker { commits, coordinator_epoch: 3 });
    batch
}

/// Only offsets 0 and 5 have a key's latest committed value.
fn history() -> [Batch; 9] {
    [
        value(0, b'a'),
        value(1, b'b'),
        in_transaction(value(ABORTED, b'a'), 0),
        marker(3, false),
        value(4, b'c'),
        in_transaction(value(5, b'c'), 1),
        marker(6, true),
        tombstone(7, b'b'),
        in_transaction(value(8, b'a'), 2),
    ]
}

fn write(tree: &mut Tree, disk: i32, batch: &Batch) {
    let crc = crc32c::crc32c(format!("{batch:?}").as_bytes());
    tree.add(disk, batch.header, crc, || Some(batch.clone()));
}

fn tree() -> Tree {
    let mut tree = Tree::default();
    history().iter().for_each(|batch| write(&mut tree, 1, batch));
    tree
}

fn read(isolation: Isolation, offsets: &[i64]) -> Read {
    let mut read =
        Read { isolation, log_start: 0, last_stable: 8, high_watermark: 9, batches: Vec::new() };
    let end = read.end();
    read.batches.extend(offsets.iter().filter(|offset| **offset < end).map(|offset| Served {
        batch: history()[*offset as usize].clone(),
        is_skipped: *offset == ABORTED,
    }));
    read
}

fn committed(offsets: &[i64]) -> Read {
    read(Isolation::ReadCommitted, offsets)
}

fn compacted() -> Rules {
    Rules { is_compacted: true, ..Rules::default() }
}

fn failed(read: &Read, rules: &Rules) -> Option<&'static str> {
    judge(&tree(), read, rules).err()?.check.strip_prefix("safety-replica-")
}

#[test]
fn a_log_without_compaction_lacks_nothing() {
    for isolation in [Isolation::ReadCommitted, Isolation::ReadUncommitted] {
        assert_eq!(failed(&read(isolation, &ALL), &Rules::default()), None);
        for lacking in 0..8 {
            let rest = Vec::from_iter(ALL.into_iter().filter(|offset| *offset != lacking));
            assert_eq!(failed(&read(isolation, &rest), &Rules::default()), Some("lost"));
            let rules = Rules { lost: BTreeSet::from([lacking]), ..Rules::default() };
            assert_eq!(failed(&read(isolation, &rest), &rules), None);
        }
    }
}

#[test]
fn a_log_starts_only_where_a_deletion_explains_it() {
    let trimmed = Read { log_start: 4, ..committed(&ALL[4..]) };
    let rules = |log_start_max| Rules { log_start_max, ..Rules::default() };
    assert_eq!(failed(&trimmed, &rules(4)), None);
    assert_eq!(failed(&trimmed, &rules(3)), Some("lost"));
}

#[test]
fn compaction_keeps_the_latest_committed_values_and_open_transactions() {
    let all = |offsets| read(Isolation::ReadUncommitted, offsets);
    assert_eq!(failed(&all(&[0, 5, 6, 8]), &compacted()), None);
    assert_eq!(failed(&all(&[0, 5, 6]), &compacted()), Some("lost"));
    // Neither an aborted nor an open transaction replaces offset 0.
    assert_eq!(failed(&all(&ALL[1..]), &compacted()), Some("lost"));
    assert_eq!(failed(&all(&[0, 4, 8]), &compacted()), Some("lost"));
}

#[test]
fn a_value_must_not_outlast_its_tombstone_nor_a_record_its_marker() {
    assert_eq!(failed(&committed(&[0, 1, 2, 3, 5, 6, 7]), &compacted()), None);
    for offsets in [&[0, 1, 5, 6][..], &[0, 5], &[0, 2, 5, 6]] {
        assert_eq!(failed(&committed(offsets), &compacted()), Some("deleted"), "{offsets:?}");
    }
}

#[test]
fn a_snapshot_may_lack_what_a_record_after_its_end_replaces() {
    let behind = |offsets| Read { last_stable: 5, high_watermark: 5, ..committed(offsets) };
    assert_eq!(failed(&behind(&[0]), &compacted()), None);
    assert_eq!(failed(&behind(&[4]), &compacted()), Some("lost"));
}

#[test]
fn a_consumer_skips_exactly_the_aborted_records() {
    for offset in [ABORTED as usize, 5] {
        let mut read = committed(&ALL);
        read.batches[offset].is_skipped ^= true;
        assert_eq!(failed(&read, &compacted()), Some("aborted"));
    }
}

#[test]
fn the_last_stable_offset_is_that_of_the_high_watermark() {
    let with = |last_stable, high_watermark| {
        let mut read = Read { last_stable, high_watermark, ..committed(&ALL) };
        read.batches.truncate(last_stable as usize);
        failed(&read, &compacted())
    };
    assert_eq!([with(5, 6), with(7, 7), with(8, 9)], [None; 3]);
    assert_eq!([with(6, 6), with(5, 7), with(9, 9), with(2, 9)], [Some("stable"); 4]);
}

#[test]
fn a_changed_or_repeated_batch_is_found() {
    let changes: [fn(&mut Vec<Served>); 4] = [
        |batches| batches[1].batch.records[0].digest = 1,
        |batches| batches[1].batch.header.leader_epoch = 1,
        |batches| batches.swap(0, 1),
        |batches| batches.insert(1, batches[0].clone()),
    ];
    for change in changes {
        let mut read = committed(&ALL);
        change(&mut read.batches);
        assert_eq!(failed(&read, &compacted()), Some("batch"));
    }
}

#[test]
fn a_replica_has_one_leader_s_history_and_no_mixture() {
    let later = |offset| {
        let batch = value(offset, b'z');
        Batch { header: Header { leader_epoch: 1, ..batch.header }, ..batch }
    };
    let mut tree = tree();
    [value(0, b'a'), later(1), later(2)].iter().for_each(|batch| write(&mut tree, 2, batch));
    let judged = |batches: &[Batch]| {
        let end = batches.len() as i64;
        let served = batches.iter().map(|batch| Served { batch: batch.clone(), is_skipped: false });
        let mut read = Read { last_stable: end, high_watermark: end, ..committed(&[]) };
        read.batches.extend(served);
        judge(&tree, &read, &Rules::default()).map(Option::unwrap).map_err(|error| error.check)
    };
    let common = judged(&history()[..1]).unwrap();
    let old = judged(&history()[..2]).unwrap();
    let new = judged(&[value(0, b'a'), later(1), later(2)]).unwrap();
    assert!(tree.agree(common, old) && tree.agree(new, common) && !tree.agree(old, new));
    assert_eq!(judged(&[value(0, b'a'), value(1, b'b'), later(2)]), Err("safety-replica-batch"));
}

#[test]
fn a_compacted_copy_adds_no_history() {
    let mut tree = tree();
    write(&mut tree, 2, &Batch { records: Vec::new(), ..history()[5].clone() });
    assert_eq!(tree.histories(Some(0)).len(), 1);
}

#[test]
fn the_producer_state_is_one_from_the_high_watermark_on() {
    let holds = |state: Option<State>, high_watermark, expiry| {
        let tree = tree();
        let found = States::from_iter(state.map(|state| (PRODUCER, state)));
        let last = tree.ending_by(high_watermark).next();
        producers::judge(&tree, last, &found, expiry, &BTreeSet::new()).is_ok()
    };
    let closed = State { epoch: 0, last_sequence: 1, coordinator_epoch: 3, open_from: None };
    let open = State { last_sequence: 2, open_from: Some(8), ..closed };
    assert!(holds(Some(closed), 8, Expiry::Never) && holds(Some(open), 8, Expiry::Never));
    assert!(holds(None, 8, Expiry::Possible) && !holds(None, 8, Expiry::Never));
    for wrong in [
        None,
        Some(closed),
        Some(State { epoch: 1, ..open }),
        Some(State { last_sequence: 1, ..open }),
        Some(State { coordinator_epoch: 4, ..open }),
        Some(State { open_from: None, ..open }),
        Some(State { open_from: Some(5), ..open }),
    ] {
        assert!(!holds(wrong, 9, Expiry::Possible), "{wrong:?}");
    }
}
