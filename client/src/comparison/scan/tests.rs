//! Tests of the comparison on real batches.
//!
//! A log is written as one word per offset: `a=1` is a value, `a=` a tombstone, `=1` has no key, and `_` was
//! removed. `+` before a record puts it in a transaction, and `-` in one that the broker lists as aborted.
//! `commit` and `abort` are markers.

use bytes::Bytes;
use ottla_protocol::model::{Offset, ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::{
    BatchBuilder, Compression, ControlType, EndTxnMarker, NewRecord, ReadCommittedFilter,
};

use super::CleanupPolicy::{Compact, Delete};
use super::*;
use crate::comparison::cursor::{Batches, Cursor, scan_fetched};

const PRODUCER: ProducerId = ProducerId(7);

fn batch(offset: i64, word: &str) -> Bytes {
    let Some((key, value)) = word.trim_start_matches(['+', '-']).split_once('=') else {
        let kind = if word == "abort" { ControlType::Abort } else { ControlType::Commit };
        let marker = EndTxnMarker { kind, coordinator_epoch: 0 };
        let marker = marker.batch(PRODUCER, ProducerEpoch(0), Timestamp(1)).unwrap();
        return [&offset.to_be_bytes(), &marker[8..]].concat().into();
    };
    let mut builder = BatchBuilder::new(Compression::NONE).with_base_offset(Offset(offset));
    if word.starts_with(['+', '-']) {
        builder = builder.with_producer(PRODUCER, ProducerEpoch(0), 0).with_transactional();
    }
    let [key, value] = [key, value].map(|text| (!text.is_empty()).then_some(text.as_bytes()));
    builder.push(NewRecord { key, value, ..NewRecord::at(Timestamp(1)) }).unwrap();
    builder.build().unwrap()
}

/// Responds with one batch. As in a real log, the last offset is never missing.
fn fetch(log: &str, from: i64) -> Batches {
    let mut words = (0..).zip(log.split_whitespace().chain(["last=1"]));
    let (offset, word) = words.find(|(offset, word)| *offset >= from && *word != "_").unwrap();
    let aborted = word.starts_with('-').then_some((PRODUCER, Offset(offset)));
    Batches { records: batch(offset, word), filter: ReadCommittedFilter::new(aborted) }
}

/// Each round reads the next state of the logs, and the last one stays. Also returns the number of rounds.
fn run(policy: CleanupPolicy, bytes_max: usize, states: &[&[&str]]) -> (Next, usize) {
    let mut scan = Scan::new((1..).take(states[0].len()).collect(), policy, bytes_max);
    for round in 0.. {
        let logs = states[round.min(states.len() - 1)];
        let end = logs[0].split_whitespace().count() as i64;
        let mut cursors = vec![Cursor::new(scan.first_offset()..end); logs.len()];
        while let Some((index, offset)) = scan_fetched(&mut cursors, &mut scan).unwrap() {
            cursors[index].add(fetch(logs[index], offset));
            assert!(scan.suspects.len() * SUSPECT_BYTES <= bytes_max);
        }
        match scan.end_round() {
            Next::Round => {}
            next => return (next, round + 1),
        }
    }
    unreachable!()
}

/// `same`, or the offset, the key and the differing brokers.
fn outcome(policy: CleanupPolicy, states: &[&[&str]]) -> String {
    match run(policy, usize::MAX, states).0 {
        Next::Same { overwritten: None } => "same".to_owned(),
        Next::Differs(found) => {
            let key = found.key.as_ref().map_or(&[][..], |key| &key.bytes).escape_ascii();
            format!("{} {key} {:?}", found.offset, found.differing())
        }
        other => format!("{other:?}"),
    }
}

#[test]
fn equal_logs_are_read_once() {
    let log = "a=1 +b=1 commit -b=2 abort =1 a=";
    for policy in [Compact, Delete] {
        assert_eq!(run(policy, 0, &[&[log; 3]]), (Next::Same { overwritten: None }, 1));
    }
}

#[test]
fn replicas_may_be_at_any_stage_of_compaction() {
    let stages = [
        "a=1 b=1 -a=2 abort +b= commit =1 +a=3 commit",
        "_   _   _    abort +b= commit _  +a=3 commit",
        "_   _   _    _     _   _      _  +a=3 commit",
    ];
    assert_eq!(outcome(Compact, &[&stages]), "same");
}

#[test]
fn a_cleaner_that_overtakes_the_reader_is_no_difference() {
    // The successor was written after the first round began.
    assert_eq!(outcome(Compact, &[&["a=1", "_"], &["a=1 a=2", "_ _"]]), "same");
    // The tombstone expired on the second replica after its value was read.
    assert_eq!(outcome(Compact, &[&["a=1 a=", "a=1 _"], &["a=1 a=", "_ _"]]), "same");
    // The successor was a tombstone, which expired on both during the second round.
    assert_eq!(outcome(Compact, &[&["a=1", "_"], &["a=1 _", "_ _"], &["_ _", "_ _"]]), "same");
    // A commit marker expired after its record was read.
    assert_eq!(outcome(Compact, &[&["+a=1 _ a=2 abort"; 2], &["_ _ a=2 abort"; 2]]), "same");
}

#[test]
fn an_aborted_record_is_found_at_each_stage_of_compaction() {
    let intact = "a=1 b=1 -b= -a=2 abort";
    let cleaned = "a=1 b=1 _ _ _";
    for (damaged, expected) in [
        ("a=1 b=1 +b= +a=2 abort", "2 b [2]"),
        ("a=1 b=1 +b= +a=2 _", "2 b [2]"),
        ("_ _ +b= +a=2 _", "2 b [2]"),
        ("_ _ _ +a=2 _", "1 b [2]"),
    ] {
        for (first, third) in [(intact, intact), (intact, cleaned), (cleaned, cleaned)] {
            assert_eq!(outcome(Compact, &[&[first, damaged, third]]), expected, "{damaged}");
        }
    }
}

#[test]
fn a_replica_that_contradicts_its_marker_is_wrong_even_if_all_agree() {
    assert_eq!(outcome(Delete, &[&["=0 +a=1 abort"; 3]]), "1 a [1]");
}

#[test]
fn a_deleted_key_that_one_replica_keeps_differs() {
    assert_eq!(outcome(Compact, &[&["a=1 a=", "a=1 _", "_ _"]]), "1 a [2]");
    assert_eq!(outcome(Compact, &[&["_ _", "a=1 _", "_ _"]]), "0 a [2]");
}

#[test]
fn a_suspect_that_expires_uncovers_the_key_it_deleted() {
    assert_eq!(
        outcome(Compact, &[&["a=1 _", "a=1 _", "_ +a="], &["a=1 _", "a=1 _", "_ _"]]),
        "0 a [3]"
    );
}

#[test]
fn an_uncompacted_topic_must_have_every_record() {
    assert_eq!(outcome(Delete, &[&["=1 =2", "=1 =3", "=1 =2"]]), "1  [2]");
    assert_eq!(outcome(Delete, &[&["=1 =2", "=1 =2", "_ =2"]]), "0  [3]");
    assert_eq!(outcome(Delete, &[&["a=1 b=1", "a=1 b=1", "_ b=1"]]), "0 a [3]");
    assert_eq!(outcome(Delete, &[&["a=1 a=2", "_ a=2"]]), "Same { overwritten: Some(0) }");
}

#[test]
fn every_key_is_checked_within_the_memory_limit() {
    let values = Vec::from_iter((0..40).map(|key| format!("{key}=1")));
    let full = [values.join(" "), values.join(" ")].join(" ");
    let cleaned = |values: &[String]| format!("{}{}", "_ ".repeat(40), values.join(" "));
    let (next, rounds) = run(Compact, 5 * SUSPECT_BYTES, &[&[&full, &cleaned(&values)]]);
    assert_eq!((next, rounds), (Next::Same { overwritten: None }, 10));
    for lost in 0..values.len() {
        let mut values = values.clone();
        values[lost] = "_".to_owned();
        let next = run(Compact, 5 * SUSPECT_BYTES, &[&[&full, &cleaned(&values)]]).0;
        assert!(matches!(next, Next::Differs(found) if found.offset == 40 + lost as i64), "{lost}");
    }
}

#[test]
fn differences_that_never_repeat_are_not_passed() {
    let logs = ["a=1", "a=2"];
    let growing = Vec::from_iter((0..12).map(|round| logs.map(|log| "_ ".repeat(round) + log)));
    let growing = Vec::from_iter(growing.iter().map(|logs| logs.each_ref().map(String::as_str)));
    let growing = Vec::from_iter(growing.iter().map(|logs| &logs[..]));
    assert_eq!(outcome(Delete, &growing), "Unsettled");
}
