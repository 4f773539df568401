//! Tests when records in backoff and delayed records become available.

use super::*;
use crate::partition::{
    AcknowledgeType, AcknowledgementBatch, AcquireOptions, Departure, LogBatch,
};

const EPOCH: i64 = 1_000_000;

fn at(millis: u64) -> Now {
    let span = Duration::from_millis(millis);
    Now { mono: MonoTime::from_start(span), wall: Timestamp(EPOCH).plus(span) }
}

struct Queue {
    records: SharePartition,
    limits: Limits,
    /// The timestamps of a log with one record per batch.
    log: Vec<Timestamp>,
}

impl Queue {
    fn new(backoff: u64, delay: u64, log: &[u64]) -> Self {
        let [backoff, backoff_max, delay, lock] =
            [backoff, 6_000, delay, 30_000].map(Duration::from_millis);
        let limits = Limits {
            locks_max: 4,
            deliveries_max: 5,
            lock,
            dead_letters: true,
            waits: Waits { backoff, backoff_max, delay },
        };
        Self {
            records: SharePartition::restore(0, &[], at(0)),
            limits,
            log: log.iter().map(|ms| at(*ms).wall).collect(),
        }
    }

    fn fetch(&mut self, millis: u64) -> Vec<i64> {
        let (now, Self { records, limits, log }) = (at(millis), self);
        records.tick(now.mono, limits);
        let cutoff = records.delay_cutoff(now, log.len() as i64, limits);
        let Some(from) = records.next_available(limits) else { return Vec::new() };
        let delayed = (0..)
            .zip(log.iter().copied())
            .find(|(first, time)| cutoff.is_some_and(|cutoff| cutoff.is_delayed(*first, *time)));
        let offsets = from..delayed.map_or(log.len() as i64, |(first, _)| first);
        let batches = offsets.map(|first| LogBatch { first, last: first, is_deliverable: true });
        let options = AcquireOptions { records_max: 9, batch_size: 9, strict: true };
        let acquired = records.acquire(now.mono, &"m".into(), options, (from, batches), limits);
        if let Some(batch) = delayed {
            records.wait_for_batch(now, batch, limits);
        }
        assert!(records.deliver(now.mono, "m", &acquired, limits));
        acquired.iter().flat_map(|range| range.first..=range.last).collect()
    }

    /// Returns the stored states.
    fn acknowledge(
        &mut self,
        millis: u64,
        (first, last): (i64, i64),
        kind: AcknowledgeType,
    ) -> Vec<StateBatch> {
        let batch = AcknowledgementBatch { first, last, types: vec![kind] };
        self.records.acknowledge(at(millis).mono, "m", &[batch], &self.limits).unwrap();
        let update = self.records.take_update(at(millis)).unwrap();
        self.records.complete_write(true);
        update.batches
    }
}

#[test]
fn the_backoff_doubles_up_to_its_maximum_and_the_last_failure_does_not_wait() {
    let mut queue = Queue::new(1_000, 0, &[0]);
    let mut delivered = Vec::new();
    for millis in 0..=13_000 {
        if !queue.fetch(millis).is_empty() {
            delivered.push(millis);
            queue.acknowledge(millis, (0, 0), AcknowledgeType::Release);
        }
    }
    assert_eq!(delivered, [0, 1_000, 3_000, 7_000, 13_000]);
    assert_eq!(queue.records.archiving().len(), 1);
}

#[test]
fn new_records_overtake_waiting_ones_until_their_allowance_is_full() {
    let mut queue = Queue::new(1_000, 0, &[0; 20]);
    assert_eq!(queue.fetch(0), [0, 1, 2, 3]);
    queue.acknowledge(0, (0, 2), AcknowledgeType::Release);
    queue.acknowledge(0, (3, 3), AcknowledgeType::Accept);
    assert_eq!(queue.fetch(0), [4, 5, 6, 7]);
    queue.acknowledge(50, (4, 7), AcknowledgeType::Release);
    assert!(queue.fetch(999).is_empty());
    assert_eq!(queue.records.deadline(), Some(at(1_000).mono));
    assert_eq!(queue.fetch(1_000), [0, 1, 2]);
}

#[test]
fn only_a_clean_close_frees_a_delivered_record_at_once() {
    for (departure, due) in [
        (Some(Departure::Closed), None),
        (Some(Departure::Lost), Some(31_000)),
        (None, Some(31_000)),
    ] {
        let mut queue = Queue::new(1_000, 0, &[0]);
        queue.fetch(0);
        match departure {
            Some(how) => queue.records.release_member(at(30_000).mono, "m", how, &queue.limits),
            None => queue.records.tick(at(30_000).mono, &queue.limits),
        };
        assert_eq!(queue.records.next_due(), due.map(|ms| at(ms).mono), "{departure:?}");
    }
}

#[test]
fn a_new_leader_keeps_the_due_time_within_the_maximum() {
    for (clock_behind, backoff, expected) in [(0, 1_000, 1_100), (900_000, 1_000, 6_000), (0, 0, 0)]
    {
        let mut old = Queue::new(1_000, 0, &[0]);
        old.fetch(0);
        let stored = old.acknowledge(0, (0, 0), AcknowledgeType::Release);
        let records = SharePartition::restore(
            0,
            &stored,
            Now { wall: Timestamp(EPOCH - clock_behind), ..at(0) },
        );
        let mut new = Queue { records, ..Queue::new(backoff, 0, &[0]) };
        assert_eq!((0..9_000).find(|millis| !new.fetch(*millis).is_empty()), Some(expected));
    }
}

#[test]
fn a_delayed_record_has_no_state_and_a_future_timestamp_waits_for_one_delay() {
    let mut queue = Queue::new(0, 5_000, &[0, 3_600_000, 900]);
    assert!(queue.fetch(1_000).is_empty());
    assert_eq!((queue.records.end(), queue.records.next_available(&queue.limits)), (0, None));
    queue.log.push(at(3_600_000).wall);
    let delivered = (2_000..9_000).flat_map(|millis| vec![millis; queue.fetch(millis).len()]);
    assert_eq!(Vec::from_iter(delivered), [5_100, 6_000, 6_000, 7_000]);
}

#[test]
fn a_changed_delay_applies_to_the_records_that_wait() {
    let mut queue = Queue::new(0, 5_000, &[0]);
    assert!(queue.fetch(0).is_empty());
    queue.limits.waits.delay = Duration::ZERO;
    assert_eq!(queue.fetch(1), [0]);
}

#[test]
fn deleted_records_in_backoff_do_not_hold_back_new_ones() {
    let mut queue = Queue::new(5_000, 0, &[0; 5]);
    assert_eq!(queue.fetch(0), [0, 1, 2, 3]);
    queue.acknowledge(0, (0, 3), AcknowledgeType::Release);
    assert!(queue.fetch(1).is_empty());
    queue.records.advance_log_start(4);
    assert_eq!(queue.fetch(2), [4]);
}

#[test]
fn a_record_from_the_future_is_due_after_a_reload() {
    let mut queue = Queue::new(0, 1_000, &[900_000]);
    assert!(queue.fetch(0).is_empty());
    let arrivals = queue.records.arrivals().unwrap();
    queue.records = SharePartition::restore(0, &[], at(1_100));
    queue.records.set_arrivals(arrivals);
    assert_eq!(queue.fetch(1_100), [0]);
}
