//! Each committed offset becomes one row or a reported gap, also when the log changes.

use std::ops::ControlFlow::{Break, Continue};

use bytes::Bytes;
use ottla_iceberg_model::cursor::{Chunk, Cursor};
use ottla_iceberg_model::position::Position;
use ottla_iceberg_model::status::EpochOrder::{Increasing, Repeated};
use ottla_iceberg_model::status::GapCause::{self, Deleted, Removed, Restore, Truncated};
use ottla_protocol::model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::{BatchBuilder, BatchHeader, Compression, HEADER, NewRecord};

fn cursor(end: i64) -> Cursor {
    Cursor {
        partition: 0,
        position: Position::default(),
        end,
        mirrored_start: 0,
        mirrored_end: 0,
        restored_end: None,
        now: Timestamp(0),
        gaps: Vec::new(),
    }
}

fn in_epoch(epoch: i32) -> BatchBuilder {
    BatchBuilder::new(Compression::NONE).with_leader_epoch(LeaderEpoch(epoch))
}

fn batch(builder: BatchBuilder, offsets: &[i32]) -> Bytes {
    let mut builder = builder.with_base_offset(Offset(offsets[0].into()));
    for offset in offsets {
        builder.push_at(offset - offsets[0], NewRecord::at(Timestamp(1))).unwrap();
    }
    builder.build().unwrap()
}

fn chunk(batches: &[Bytes]) -> Chunk {
    Chunk { batches: batches.concat().into(), ..Chunk::default() }
}

fn take(cursor: &mut Cursor, chunk: &Chunk, rows: usize) -> Vec<i64> {
    let mut offsets = Vec::new();
    let read = cursor.read(chunk, &mut |row| {
        if offsets.len() == rows {
            return Break(());
        }
        offsets.push(row.offset);
        Continue(())
    });
    assert!(read.is_ok());
    offsets
}

fn gaps(cursor: &Cursor) -> Vec<(GapCause, u64)> {
    cursor.gaps.iter().map(|gap| (gap.cause, gap.offsets)).collect()
}

#[test]
fn committed_records_appear_once_wherever_reading_stops() {
    let of = |producer| {
        in_epoch(0).with_producer(ProducerId(producer), ProducerEpoch(0), 0).with_transactional()
    };
    let mut chunk = chunk(&[
        batch(of(1), &[0, 1]),
        batch(of(1).with_control(), &[2]),
        batch(of(1), &[3]),
        batch(of(2), &[4]),
        batch(of(1).with_control(), &[5]),
        batch(of(1), &[6, 9]),
        batch(of(3), &[10]),
    ]);
    chunk.aborted.insert((1, 5), 3);
    for first in 0..=5 {
        let mut cursor = cursor(10);
        let rows = [take(&mut cursor, &chunk, first), take(&mut cursor, &chunk, 99)];
        assert_eq!(rows.concat(), [0, 1, 4, 6, 9]);
        assert_eq!((cursor.position.next, gaps(&cursor)), (10, vec![(Removed, 2)]));
    }
}

#[test]
fn an_unreadable_batch_is_one_row() {
    let mut bad = batch(in_epoch(0), &[0, 1]).to_vec();
    bad[HEADER..].fill(0xff);
    assert_eq!(take(&mut cursor(3), &chunk(&[bad.into(), batch(in_epoch(0), &[2])]), 99), [0, 2]);
}

#[test]
fn gaps_have_their_cause() {
    let read = |mut cursor: Cursor| {
        assert_eq!(take(&mut cursor, &chunk(&[batch(in_epoch(0), &[50])]), 99), [50]);
        gaps(&cursor)
    };
    assert_eq!(read(Cursor { mirrored_end: 50, ..cursor(51) }), []);
    assert_eq!(
        read(Cursor { restored_end: Some(48), ..cursor(51) }),
        [(Restore, 48), (Removed, 2)]
    );
    assert_eq!(read(Cursor { restored_end: Some(51), ..cursor(51) }), [(Restore, 50)]);
    let mut mirrored = Cursor { mirrored_start: 20, mirrored_end: i64::MAX, ..cursor(51) };
    mirrored.skip_deleted(50);
    assert_eq!(read(mirrored), [(Deleted, 30)]);
    let mut late = cursor(51);
    late.position.initial_end = 45;
    late.skip_deleted(10);
    assert_eq!(read(late), [(Deleted, 10), (Removed, 5)]);
}

/// A log is given as the epoch of each offset.
fn follow(cursor: &mut Cursor, log: &[i32]) -> Vec<i64> {
    cursor.end = log.len() as i64;
    let epoch_end = |epoch| {
        let end = log.partition_point(|other| *other <= epoch);
        Some((log[..end].last().copied().unwrap_or(epoch), end as i64))
    };
    if let Some(offset) = cursor.position.divergence(0..cursor.end, epoch_end) {
        cursor.rewind(offset, Increasing);
    }
    assert_eq!(cursor.position.divergence(0..cursor.end, epoch_end), None);
    let batches = (0..).zip(log).map(|(offset, epoch)| batch(in_epoch(*epoch), &[offset]));
    take(cursor, &chunk(&Vec::from_iter(batches)), 99)
}

#[test]
fn an_unclean_election_continues_at_the_divergence() {
    let cases: [(&[i32], &[i32], i64); 6] = [
        (&[1, 1, 1], &[1, 2, 2, 2], 1),
        (&[1, 1, 1], &[1, 1], 2),
        (&[1, 2, 2], &[1, 1, 1, 1, 3], 1),
        (&[1, 1], &[2, 2, 2], 0),
        (&[2, 2], &[1, 1, 1, 3], 0),
        (&[0, 1, 2, 3, 4, 5, 6, 7, 8], &[0, 0, 0, 9], 1),
    ];
    for (before, after, common) in cases {
        let mut cursor = cursor(0);
        follow(&mut cursor, before);
        assert_eq!(
            follow(&mut cursor, after),
            Vec::from_iter(common..after.len() as i64),
            "{after:?}"
        );
        assert_eq!(follow(&mut cursor, &[after, &[20]].concat()), [after.len() as i64]);
        assert_eq!(gaps(&cursor), [(Truncated, common.abs_diff(before.len() as i64))]);
    }
}

#[test]
fn epochs_that_left_the_disk_are_no_divergence() {
    let mut cursor = cursor(0);
    follow(&mut cursor, &[1, 2]);
    assert_eq!(cursor.position.divergence(5..9, |_| None), None);
}

#[test]
fn other_records_in_the_same_epoch_are_noticed_and_compaction_is_not() {
    let of = |epoch, offsets: &[i32]| batch(in_epoch(epoch), offsets);
    let (mut cursor, read) = (cursor(9), [of(0, &[0, 1]), of(1, &[2, 3, 4]), of(1, &[5])]);
    take(&mut cursor, &chunk(&read), 99);
    let replaced = |cursor: &Cursor, log: &[Bytes]| {
        let headers = || log.iter().map(|batch| BatchHeader::parse(batch).unwrap());
        cursor.position.replaced_from(|offset| headers().find(|one| one.last_offset().0 >= offset))
    };
    let with_horizon = batch(in_epoch(1).with_delete_horizon(Timestamp(9)), &[2, 3, 4]);
    for (case, log, expected) in [
        ("unchanged", read.to_vec(), None),
        ("compacted", vec![of(1, &[2, 4]), of(1, &[6])], None),
        ("with a tombstone", vec![with_horizon], None),
        ("an election, which epochs show", vec![of(1, &[2, 3, 4]), of(2, &[5, 6])], None),
        ("new and shorter", vec![of(0, &[0, 1]), of(1, &[2, 3])], Some(2)),
        ("new and trimmed", vec![of(1, &[4, 5, 6])], Some(2)),
        ("new after an equal batch", vec![of(1, &[2, 3, 4]), of(1, &[5, 6])], Some(2)),
        ("new and compacted", vec![of(1, &[3, 4])], Some(2)),
        ("two new epochs", vec![of(0, &[0]), of(1, &[1, 2])], Some(0)),
    ] {
        assert_eq!(replaced(&cursor, &log), expected, "{case}");
    }
    let after_trim = BatchHeader::parse(&of(1, &[3, 4])).ok();
    assert_eq!(
        cursor.position.replaced_from(|at| after_trim.filter(|_| (3..5).contains(&at))),
        Some(2)
    );
    cursor.rewind(2, Repeated);
    assert_eq!(replaced(&cursor, &[of(0, &[0, 1]), of(1, &[2, 3, 4, 5])]), None);
}

#[test]
fn epochs_order_lost_and_new_records_only_if_every_new_one_is_higher() {
    let position = Position { next: 20, epochs: vec![(1, 10), (3, 20)], ..Position::default() };
    let order = |leader, end| position.epoch_order(10, leader, |_| Some((1, end)));
    assert_eq!(order(4, 10), Increasing);
    assert_eq!(order(3, 10), Repeated);
    // The leader has passed the lost epoch again, but the log has new records from before that.
    assert_eq!(order(4, 12), Repeated);
}
