//! Tests a log's memory charges, and that its steps cost the same however many segments it has.

use ottla_memory::Pool;

use super::*;
use crate::segment::visits;

fn append_and_roll(log: &mut PartitionLog) {
    fill(log, 1);
    log.take_producer_snapshot().unwrap();
    fill(log, 1);
    log.roll(now(2_000)).unwrap();
    log.flush_now().unwrap();
}

fn with_segments(fixture: &Fixture, count: usize) -> PartitionLog {
    let mut log = fixture.create();
    (1..count).for_each(|_| append_and_roll(&mut log));
    log
}

#[test]
fn appends_rolls_and_flushes_do_not_scan_the_segments() {
    let [few, many] = [100, 10_000].map(|count| {
        let mut log = with_segments(&Fixture::small_segments(), count);
        let visited = visits::during(|| append_and_roll(&mut log));
        assert!(visited < count, "{visited} visits with {count} segments");
        assert!(log.snapshots.len() <= log.segment_count() + 1);
        visited
    });
    assert!(many <= 2 * few, "only binary searches may grow: {few} and {many} visits");
}

#[test]
fn retention_costs_the_same_for_each_deleted_segment() {
    let [few, many] = [20, 400].map(|count| {
        let mut log = with_segments(&Fixture::small_segments(), count);
        let visited = visits::during(|| {
            let deleted = log.delete_old_segments(now(1 << 40), log.log_end()).unwrap();
            assert_eq!(deleted.len(), count - 1);
        });
        visited / count
    });
    assert!(many <= few + 2, "{few} and {many} visits for each segment");
}

#[test]
fn the_transaction_indexes_of_many_small_segments_are_rebuilt_in_steps() {
    let log = with_segments(&Fixture::small_segments(), 400);
    for segment in log.segments.iter() {
        segment.indexes().transaction_trust = crate::segment::Trust::Untrusted;
    }
    let search = || log.aborted_transactions(Offset(0), log.log_end());
    let unfinished = (0..1_000).take_while(|_| crate::lock_budget::step(search).is_none()).count();
    assert!((40..=400).contains(&unfinished), "{unfinished} steps");
}

#[test]
fn the_lookup_indexes_of_many_small_segments_are_rebuilt_in_steps() {
    let log = with_segments(&Fixture::small_segments(), 400);
    for segment in log.segments.iter() {
        segment.indexes().trust = crate::segment::Trust::Untrusted;
    }
    let search = || log.offset_of_max_timestamp();
    let unfinished = (0..1_000).take_while(|_| crate::lock_budget::step(search).is_none()).count();
    assert!((60..=400).contains(&unfinished), "{unfinished} steps");
    assert!(search().unwrap().is_some());
}

fn first_batch_of(producer: i64) -> LeaderBatch {
    let builder = BatchBuilder::new(Compression::NONE).with_producer(
        ProducerId(producer),
        ProducerEpoch(0),
        0,
    );
    leader_batch(build(builder, 1_000, &[b"v"]))
}

#[test]
fn a_full_pool_refuses_only_new_producers_and_expiry_makes_room() {
    let pools = StatePools { producers: Pool::new(600), ..StatePools::default() };
    let mut fixture = Fixture::small_segments();
    fixture.resources = fixture.resources.with_state_pools(pools.clone());
    let mut log = fixture.create();
    for producer in [1, 2] {
        log.admit_producer(ProducerId(producer)).unwrap();
        append(&mut log, first_batch_of(producer));
    }
    assert!(matches!(log.admit_producer(ProducerId(3)), Err(AppendError::ProducerMemoryFull)));
    try_append(&mut log, first_batch_of(4), AppendOrigin::Replication).unwrap();
    log.roll(now(2_000)).unwrap();
    let used = || [&pools.replicas, &pools.producers].map(|pool| pool.usage().used);
    assert_eq!(used(), [14 << 10, 3 * 256]);
    drop(log);
    assert_eq!(used(), [0, 0]);

    let (mut log, _) = fixture.open(&fixture.context());
    assert_eq!(used(), [14 << 10, 3 * 256]);
    for producer in [1, 2, 4] {
        log.admit_producer(ProducerId(producer)).unwrap();
        assert!(append(&mut log, first_batch_of(producer)).duplicate);
    }
    log.expire_producers(Timestamp(1 << 40));
    log.admit_producer(ProducerId(3)).unwrap();
    log.delete_old_segments(now(1 << 40), log.log_end()).unwrap();
    assert_eq!(used(), [12 << 10, 0]);
}

#[test]
fn only_producers_that_are_idle_by_the_brokers_clock_expire_early() {
    let mut log = Fixture::small_segments().create();
    let after = minutes_later;
    append(&mut log, first_batch_of(1));
    append(&mut log, super::producers::from_producer(2, 0, 0, true));
    append(&mut log, super::producers::from_producer(3, 0, 0, true));
    super::producers::end(&mut log, 3, ControlType::Commit);
    assert_eq!(log.expire_idle_producers(after(14), 0), 0, "whatever the timestamps say");
    assert_eq!(log.idle_producer_ages(after(60)).count(), 1);
    assert_eq!(log.expire_idle_producers(after(60), i64::MAX), 0);
    assert_eq!(log.expire_idle_producers(after(60), 0), 1);
    assert_eq!(Vec::from_iter(log.producers().iter().map(|(id, _)| id.0)), [2, 3]);
}

fn minutes_later(minutes: u64) -> Now {
    Now { mono: now(1_000).mono.plus(Duration::from_secs(60 * minutes)), wall: Timestamp(1 << 40) }
}

#[test]
fn old_timestamps_alone_do_not_make_a_producer_overdue() {
    let mut log = Fixture::small_segments().create();
    append(&mut log, first_batch_of(1));
    log.expire_overdue_producers(minutes_later(14));
    assert!(append(&mut log, first_batch_of(1)).duplicate);
    log.expire_overdue_producers(minutes_later(16));
    assert!(log.producers().is_empty());
}

#[test]
fn producers_that_expired_early_do_not_return_after_a_crash() {
    for (has_snapshot, is_rolled) in [(false, false), (true, false), (true, true)] {
        let fixture = Fixture::small_segments();
        let mut log = fixture.create();
        append(&mut log, first_batch_of(1));
        append(&mut log, super::producers::from_producer(2, 0, 0, true));
        if has_snapshot {
            log.take_producer_snapshot().unwrap();
        }
        if is_rolled {
            log.roll(now(1_000)).unwrap();
        }
        while log.needs_flush() {
            log.flush_now().unwrap();
        }
        assert_eq!(log.expire_idle_producers(minutes_later(60), 0), 1);
        log.checkpoint_producers().unwrap();
        drop(log);
        let (log, _) = fixture.open(&fixture.context());
        let ids = Vec::from_iter(log.producers().iter().map(|(id, _)| id.0));
        assert_eq!(ids, [2], "snapshot: {has_snapshot}, rolled: {is_rolled}");
    }
}
