//! Tests that the share coordinator writes Kafka's record format, and that a replay restores its state.

use ottla_coordinator::shard::ShardRecord;

use super::*;

const TOPIC: u128 = 0x32c8_e3ce_cbac_4c99_9278_6e75_d0aa_d245;

fn key() -> SharePartitionKey {
    SharePartitionKey { group: "sample-share".into(), topic: Uuid::from_u128(TOPIC), partition: 0 }
}

fn step(shard: &mut StateShard, log: &mut Vec<ShardRecord>, input: Input) -> Reply {
    let now = Now { wall: Timestamp(1_797_806_547_472), ..Now::default() };
    let effects = shard.step(now, input);
    log.extend(effects.records);
    effects.replies.into_iter().next().unwrap().1
}

fn state_of(reply: Reply) -> Result<Option<StoredState>, StateError> {
    let Reply::State(state) = reply else { panic!("another reply") };
    state
}

fn write(leader_epoch: i32, start: i64, batches: &[(i64, i64, i8, i16)]) -> Input {
    let batches = batches.iter().map(|(first, last, state, deliveries)| StateBatch {
        first: *first,
        last: *last,
        state: *state,
        deliveries: *deliveries,
        due: (*state == crate::delivery::AVAILABLE && *deliveries > 1).then_some(Timestamp(77)),
    });
    let write =
        StateWrite { state_epoch: 2, leader_epoch, start, done: 7, batches: batches.collect() };
    Input::Write { token: ReplyToken(1), key: key(), write }
}

fn read(leader_epoch: i32) -> Input {
    Input::Read { token: ReplyToken(1), key: key(), leader_epoch }
}

fn replayed(log: &[ShardRecord]) -> StateShard {
    let mut shard = StateShard::new(3);
    for record in log {
        let record =
            ReplayRecord { key: &record.key, value: record.value.as_deref(), transaction: None };
        shard.replay(record).unwrap();
    }
    shard
}

/// Compares with records written by Kafka 4.4 (`__share_group_state-2`).
#[test]
fn records_match_kafkas_format() {
    let (mut shard, mut log) = (StateShard::new(500), Vec::new());
    let init = Input::Initialize { token: ReplyToken(1), key: key(), state_epoch: 2, start: -1 };
    state_of(step(&mut shard, &mut log, init)).unwrap();
    state_of(step(&mut shard, &mut Vec::new(), read(0))).unwrap();
    let states = [(0, 0, 2, 1), (1, 1, 0, 1), (2, 3, 2, 1)];
    state_of(step(&mut shard, &mut log, write(0, 0, &states))).unwrap();
    let sizes: Vec<(usize, usize)> =
        log.iter().map(|record| (record.key.len(), record.value.as_ref().unwrap().len())).collect();
    // Four batches more in Kafka's second record, of 20 bytes each.
    assert_eq!(sizes, [(36, 40), (36, 166 - 4 * 20)]);
    let start = &log[1].value.as_ref().unwrap()[..22];
    assert_eq!(start, [&[0; 18][..], &[4, 0, 0, 0]].concat());
    assert!(log[1].value.as_ref().unwrap().ends_with(&[1, 0, 4, 0, 0, 0, 7]));
}

#[test]
fn replay_restores_the_written_state() {
    let (mut shard, mut log) = (StateShard::new(3), Vec::new());
    let init = Input::Initialize { token: ReplyToken(1), key: key(), state_epoch: 2, start: 0 };
    state_of(step(&mut shard, &mut log, init)).unwrap();
    state_of(step(&mut shard, &mut log, read(0))).unwrap();
    for round in 0..10 {
        let states = [(round, round, 2, 1), (round + 3, round + 4, 0, 2)];
        state_of(step(&mut shard, &mut log, write(0, -1, &states))).unwrap();
        assert_eq!(replayed(&log).partitions, shard.partitions, "after {round}");
    }
    let all = shard.partitions[&key()].state.clone();
    assert_eq!(
        (all.start, all.snapshot_epoch),
        (10, 2),
        "the start offset is past the accepted records"
    );
    let renew = Input::SnapshotAll { token: ReplyToken(1), round: 1 };
    let before = log.len();
    assert_eq!(step(&mut shard, &mut log, renew), Reply::Snapshotted { all: true });
    let read = replayed(&log[before..]);
    assert_eq!(
        read.partitions[&key()].state,
        shard.partitions[&key()].state,
        "older records are not needed"
    );
    let delete = Input::Delete { token: ReplyToken(1), key: key() };
    state_of(step(&mut shard, &mut log, delete)).unwrap();
    assert!(replayed(&log).is_empty());
}

#[test]
fn a_write_that_arrives_late_brings_no_done_record_back() {
    let (mut shard, mut log) = (StateShard::new(9), Vec::new());
    let init = Input::Initialize { token: ReplyToken(1), key: key(), state_epoch: 2, start: 0 };
    state_of(step(&mut shard, &mut log, init)).unwrap();
    state_of(step(&mut shard, &mut log, read(0))).unwrap();
    let late = write(0, 1, &[(1, 9, 0, 1)]);
    for input in [late.clone(), write(0, 4, &[(6, 7, 2, 1)]), late] {
        state_of(step(&mut shard, &mut log, input)).unwrap();
    }
    let state = &shard.partitions[&key()].state;
    let ranges = Vec::from_iter(state.batches().iter().map(|one| (one.first, one.last, one.state)));
    assert_eq!((state.start, ranges), (4, vec![(4, 5, 0), (6, 7, 2), (8, 9, 0)]));
    assert_eq!(replayed(&log).partitions, shard.partitions);
}

#[test]
fn old_leader_and_state_epochs_are_fenced() {
    let (mut shard, mut log) = (StateShard::new(3), Vec::new());
    let unknown = state_of(step(&mut shard, &mut log, write(0, 0, &[])));
    assert_eq!(unknown, Err(StateError::Uninitialized));
    let init =
        |state_epoch| Input::Initialize { token: ReplyToken(1), key: key(), state_epoch, start: 0 };
    state_of(step(&mut shard, &mut log, init(2))).unwrap();
    state_of(step(&mut shard, &mut log, read(5))).unwrap();
    let old = state_of(step(&mut shard, &mut log, write(4, 0, &[])));
    assert_eq!(old, Err(StateError::FencedLeaderEpoch));
    assert_eq!(state_of(step(&mut shard, &mut log, read(4))), Err(StateError::FencedLeaderEpoch));
    assert_eq!(replayed(&log).partitions[&key()].state.leader_epoch, 5, "also after a restart");
    state_of(step(&mut shard, &mut log, init(3))).unwrap();
    let before = state_of(step(&mut shard, &mut log, write(5, 0, &[])));
    assert_eq!(before, Err(StateError::FencedStateEpoch));
    assert_eq!(state_of(step(&mut shard, &mut log, init(2))), Err(StateError::FencedStateEpoch));
}

#[test]
fn a_duplicate_initialization_loses_no_state() {
    let (mut shard, mut log) = (StateShard::new(3), Vec::new());
    let init = Input::Initialize { token: ReplyToken(1), key: key(), state_epoch: 2, start: 0 };
    state_of(step(&mut shard, &mut log, init.clone())).unwrap();
    assert!(
        state_of(step(&mut shard, &mut log, init.clone())).is_ok(),
        "a retry after a lost response succeeds"
    );
    assert_eq!(log.len(), 1);
    state_of(step(&mut shard, &mut log, read(0))).unwrap();
    state_of(step(&mut shard, &mut log, write(0, 1, &[(2, 2, 2, 1)]))).unwrap();
    assert_eq!(state_of(step(&mut shard, &mut log, init)), Err(StateError::FencedStateEpoch));
    assert_eq!(shard.partitions[&key()].state.start, 1);
}

#[test]
fn the_leader_of_a_deleted_group_cannot_write_to_a_new_group_of_that_name() {
    // The old group's state epoch is 2: the new one's may be the same, or lower.
    for state_epoch in [2, 1] {
        let (mut shard, mut log) = (StateShard::new(3), Vec::new());
        let init = Input::Initialize { token: ReplyToken(1), key: key(), state_epoch, start: -1 };
        state_of(step(&mut shard, &mut log, init)).unwrap();
        let mut shard = replayed(&log);
        let stale = state_of(step(&mut shard, &mut log, write(0, 10, &[])));
        assert_eq!(stale, Err(StateError::FencedStateEpoch));
        assert_eq!(state_of(step(&mut shard, &mut log, read(0))).unwrap().unwrap().start, -1);
        let after_read = state_of(step(&mut shard, &mut log, write(0, 10, &[])));
        assert_eq!(after_read.is_ok(), state_epoch == 2);
    }
}

#[test]
fn done_records_of_an_older_leader_or_snapshot_become_one_range() {
    let (mut shard, mut log) = (StateShard::new(3), Vec::new());
    let init = Input::Initialize { token: ReplyToken(1), key: key(), state_epoch: 2, start: 0 };
    state_of(step(&mut shard, &mut log, init)).unwrap();
    state_of(step(&mut shard, &mut log, read(0))).unwrap();
    let states = [(0, 0, 0, 1), (1, 1, 2, 1), (2, 2, 4, 5), (3, 3, 2, 2), (4, 9, 4, 0)];
    let merged = state_of(step(&mut shard, &mut log, write(0, 0, &states))).unwrap().unwrap();
    let ranges = merged.batches().into_iter().map(|batch| (batch.first, batch.last, batch.state));
    assert_eq!(Vec::from_iter(ranges), [(0, 0, 0), (1, 9, 2)]);
    assert_eq!(replayed(&log).partitions, shard.partitions);

    let mut old = merged.clone();
    for (first, last, state, deliveries) in states {
        old.batches.set(first, last, (state, deliveries, None));
    }
    let loaded = replayed(&[StateRecord::snapshot(&key(), &old)]);
    assert_eq!(loaded.partitions[&key()].state, merged);
}
