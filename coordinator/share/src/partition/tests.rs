//! Tests share partitions against a model of their guarantees. At most one member holds a record until its
//! lock expires. A record is redelivered until it is accepted or reaches the delivery limit. No record is
//! lost in a leader change.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::model::{Now, Timestamp};
use proptest::prelude::*;

use super::*;

const RECORDS: i64 = 30;
const LOCK: Duration = Duration::from_millis(100);

fn limits(dead_letters: bool) -> Limits {
    Limits { locks_max: 20, deliveries_max: 3, lock: LOCK, dead_letters, waits: Waits::default() }
}

fn at(millis: u64) -> MonoTime {
    MonoTime::from_start(Duration::from_millis(millis))
}

fn wall(millis: u64) -> Now {
    Now { mono: at(millis), wall: Timestamp(millis.cast_signed()) }
}

fn options(records_max: i64) -> AcquireOptions {
    AcquireOptions { records_max, batch_size: 100, strict: true }
}

/// A log of three-record batches, in which every fifth batch is not deliverable.
fn log(from: i64) -> Vec<LogBatch> {
    let batches = (0..RECORDS / 3).map(|index| LogBatch {
        first: index * 3,
        last: index * 3 + 2,
        is_deliverable: index % 5 != 4,
    });
    batches.filter(|batch| batch.last >= from).collect()
}

fn is_deliverable(offset: i64) -> bool {
    (offset / 3) % 5 != 4
}

#[derive(Clone, Debug)]
enum Step {
    Acquire {
        member: usize,
        records: i64,
    },
    /// A member acknowledges its nth record.
    Acknowledge {
        member: usize,
        nth: usize,
        kind: AcknowledgeType,
    },
    Advance {
        millis: u64,
    },
    Leave {
        member: usize,
    },
    /// Completes the in-flight update with this outcome, or starts one. The coordinator may store an update
    /// whose response is lost.
    Write {
        is_stored: bool,
        is_confirmed: bool,
    },
    /// A new leader starts from the persisted state.
    Failover,
    DeadLetter,
}

fn step() -> impl Strategy<Value = Step> {
    let kind = prop_oneof![
        4 => Just(AcknowledgeType::Accept),
        2 => Just(AcknowledgeType::Release),
        1 => Just(AcknowledgeType::Reject),
        1 => Just(AcknowledgeType::Renew),
    ];
    prop_oneof![
        4 => (0..3usize, 1..9i64).prop_map(|(member, records)| Step::Acquire { member, records }),
        8 => (0..3usize, 0..9usize, kind)
            .prop_map(|(member, nth, kind)| Step::Acknowledge { member, nth, kind }),
        1 => (1..80u64).prop_map(|millis| Step::Advance { millis }),
        1 => (0..3usize).prop_map(|member| Step::Leave { member }),
        6 => (prop::bool::weighted(0.9), prop::bool::weighted(0.8))
            .prop_map(|(is_stored, is_confirmed)| Step::Write { is_stored, is_confirmed: is_stored && is_confirmed }),
        1 => Just(Step::Failover),
        1 => Just(Step::DeadLetter),
    ]
}

/// The members' view, and the coordinator's stored state.
struct Model {
    partition: SharePartition,
    limits: Limits,
    now: u64,
    /// Each record's holder and lock expiry, as the members see them.
    held: BTreeMap<i64, (usize, u64)>,
    /// Records whose acceptance was confirmed to the member.
    accepted: BTreeSet<i64>,
    /// Acknowledgements, each with the update that will persist it.
    pending_acks: Vec<(u64, i64, AcknowledgeType)>,
    stored_start: i64,
    stored: RangeMap<(i8, i16, Option<Timestamp>)>,
    writing: Option<Update>,
    dead_lettered: BTreeSet<i64>,
}

impl Model {
    fn new(dead_letters: bool) -> Self {
        Self {
            partition: SharePartition::without_waits(0, &[]),
            limits: limits(dead_letters),
            now: 0,
            held: BTreeMap::new(),
            accepted: BTreeSet::new(),
            pending_acks: Vec::new(),
            stored_start: 0,
            stored: RangeMap::default(),
            writing: None,
            dead_lettered: BTreeSet::new(),
        }
    }

    fn step(&mut self, step: Step) {
        let now = at(self.now);
        match step {
            Step::Acquire { member, records } => self.acquire(member, records),
            Step::Acknowledge { member, nth, kind } => {
                let own = self.held.iter().filter(|(_, (entry, _))| *entry == member);
                let Some(offset) = own.map(|(offset, _)| *offset).nth(nth) else { return };
                let batch = AcknowledgementBatch { first: offset, last: offset, types: vec![kind] };
                let name = member.to_string();
                self.partition.tick(now, &self.limits);
                let is_late = self.held[&offset].1 <= self.now;
                match self.partition.acknowledge(now, &name, &[batch], &self.limits) {
                    Ok(Some(update)) => {
                        self.pending_acks.push((update, offset, kind));
                        self.held.remove(&offset);
                    }
                    Ok(None) => {
                        self.held.insert(offset, (member, self.now + 100));
                    }
                    Err(_) => {
                        assert!(is_late, "{member} holds {offset}, but its acknowledgement failed");
                        self.held.remove(&offset);
                    }
                }
            }
            Step::Advance { millis } => {
                self.now += millis;
                self.partition.tick(at(self.now), &self.limits);
            }
            Step::Leave { member } => {
                self.partition.release_member(
                    now,
                    &member.to_string(),
                    Departure::Lost,
                    &self.limits,
                );
                self.held.retain(|_, (entry, _)| *entry != member);
            }
            Step::Write { is_stored, is_confirmed } => self.write(is_stored, is_confirmed),
            Step::Failover => self.fail_over(),
            Step::DeadLetter => {
                for entry in self.partition.archiving() {
                    self.dead_lettered.extend(entry.first..=entry.last);
                    self.partition.finish_archiving(entry.first, entry.last);
                }
            }
        }
        self.partition.validate().unwrap();
        let RecordCounts { locked, waiting, archiving, .. } = self.partition.counts();
        let ranges = i64::try_from(self.partition.states.len()).unwrap();
        assert!(ranges <= 2 * (locked + waiting + archiving), "done records add ranges");
    }

    fn acquire(&mut self, member: usize, records: i64) {
        let now = at(self.now);
        self.partition.tick(now, &self.limits);
        let Some(from) = self.partition.next_available(&self.limits) else { return };
        let name: Arc<str> = member.to_string().into();
        let batches = log(from);
        let got =
            self.partition.acquire(now, &name, options(records), (from, &batches), &self.limits);
        assert!(self.partition.deliver(now, &name, &got, &self.limits));
        let count: i64 = got.iter().map(|entry| entry.last - entry.first + 1).sum();
        assert!(count <= records, "more than was wanted");
        for entry in got {
            assert!((1..=self.limits.deliveries_max).contains(&entry.deliveries), "{entry:?}");
            for offset in entry.first..=entry.last {
                assert!(is_deliverable(offset), "{offset} is not deliverable");
                assert!(!self.accepted.contains(&offset), "{offset} was accepted");
                assert!(!self.dead_lettered.contains(&offset), "{offset} is a dead letter");
                if let Some((other, until)) = self.held.get(&offset) {
                    assert!(
                        *until <= self.now,
                        "{offset} is acquired by both {other} and {member}"
                    );
                }
                self.held.insert(offset, (member, self.now + 100));
            }
        }
    }

    fn write(&mut self, is_stored: bool, is_confirmed: bool) {
        let Some(update) = self.writing.take() else {
            self.writing = self.partition.take_update(wall(self.now));
            return;
        };
        if is_stored {
            for entry in &update.batches {
                self.stored.set(
                    entry.first,
                    entry.last,
                    (entry.state, entry.deliveries, entry.due),
                );
            }
            self.stored_start = update.start;
            if update.start > 0 {
                self.stored.clear(0, update.start - 1);
            }
        }
        self.partition.complete_write(is_confirmed);
        let (done, open): (Vec<_>, Vec<_>) = std::mem::take(&mut self.pending_acks)
            .into_iter()
            .partition(|entry| entry.0 <= update.number);
        self.pending_acks = open;
        if is_confirmed {
            let accepted = done.iter().filter(|(_, _, word)| *word == AcknowledgeType::Accept);
            self.accepted.extend(accepted.map(|(_, offset, _)| *offset));
        }
    }

    fn fail_over(&mut self) {
        let stored = self.stored.iter().map(|(first, last, (state, deliveries, due))| StateBatch {
            due: *due,
            first,
            last,
            state: *state,
            deliveries: *deliveries,
        });
        self.partition =
            SharePartition::restore(self.stored_start, &stored.collect::<Vec<_>>(), wall(self.now));
        self.writing = None;
        self.pending_acks.clear();
        // Locks are lost with the old leader; members find out at their next acknowledgement.
        self.held.clear();
        // Dead letters whose completion was not persisted are sent again.
        self.dead_lettered.clear();
    }

    /// Replaces all members by one that accepts everything, and checks that every record ends up done.
    fn finish(mut self) {
        self.held.clear();
        for _ in 0..4 * RECORDS {
            self.now += 200;
            self.partition.tick(at(self.now), &self.limits);
            self.write(true, true);
            self.write(true, true);
            self.step(Step::DeadLetter);
            self.acquire(7, 5);
            let own: Vec<i64> = self.held.keys().copied().collect();
            for _ in own {
                self.step(Step::Acknowledge { member: 7, nth: 0, kind: AcknowledgeType::Accept });
            }
        }
        self.write(true, true);
        self.write(true, true);
        assert_eq!(
            (self.partition.start(), self.partition.end()),
            (RECORDS, RECORDS),
            "every record is finished"
        );
        assert!(self.partition.is_written());
    }
}

proptest! {
    #[test]
    fn guarantees_hold_when_members_and_leaders_fail(
        steps in prop::collection::vec(step(), 1..120),
        dead_letters in any::<bool>(),
        backoff in prop_oneof![Just(0), 1..90u64],
    ) {
        let mut model = Model::new(dead_letters);
        model.limits.waits.backoff = Duration::from_millis(backoff);
        model.limits.waits.backoff_max = LOCK;
        steps.into_iter().for_each(|step| model.step(step));
        model.finish();
    }
}

fn member() -> Arc<str> {
    "m".into()
}

fn batch(first: i64, last: i64) -> LogBatch {
    LogBatch { first, last, is_deliverable: true }
}

#[test]
fn whole_batches_are_acquired_unless_the_limit_is_strict() {
    let limits = limits(false);
    let loose = AcquireOptions { records_max: 2, batch_size: 100, strict: false };
    let batches = [batch(0, 9), batch(10, 19)];
    let mut partition = SharePartition::without_waits(0, &[]);
    let got = partition.acquire(at(0), &member(), loose, (0, &batches), &limits);
    assert_eq!(got, [Acquired { first: 0, last: 9, deliveries: 1 }]);
    let got = partition.acquire(at(0), &member(), options(2), (10, &batches[1..]), &limits);
    assert_eq!(got, [Acquired { first: 10, last: 11, deliveries: 1 }]);
    assert_eq!(partition.next_available(&limits), Some(12));
}

#[test]
fn an_unaccepted_record_is_archived_after_its_last_delivery() {
    for (dead_letters, ends) in [(false, true), (true, false)] {
        let limits = limits(dead_letters);
        let mut partition = SharePartition::without_waits(0, &[]);
        for delivery in 1..=3 {
            let from = partition.next_available(&limits).unwrap();
            let got =
                partition.acquire(at(0), &member(), options(1), (from, &[batch(0, 0)]), &limits);
            assert_eq!(got, [Acquired { first: 0, last: 0, deliveries: delivery }]);
            assert!(partition.deliver(at(0), "m", &got, &limits));
            partition.release_member(at(0), "m", Departure::Lost, &limits);
        }
        assert_eq!(
            partition.start() == 1,
            ends,
            "without a dead-letter topic the record is archived"
        );
        let dying = partition.archiving();
        assert_eq!(dying.is_empty(), ends);
        for entry in dying {
            partition.finish_archiving(entry.first, entry.last);
        }
        assert_eq!(partition.start(), 1);
    }
}

#[test]
fn acknowledgements_are_all_or_nothing() {
    let limits = limits(false);
    let mut partition = SharePartition::without_waits(0, &[]);
    partition.acquire(at(0), &member(), options(3), (0, &[batch(0, 2)]), &limits);
    let ack =
        |first, last| AcknowledgementBatch { first, last, types: vec![AcknowledgeType::Accept] };
    let wrong = partition.acknowledge(at(0), "m", &[ack(0, 1), ack(2, 3)], &limits);
    assert_eq!(wrong, Err(AcknowledgeError::NotLocked(3)));
    let twice = partition.acknowledge(at(0), "m", &[ack(0, 1), ack(1, 2)], &limits);
    assert_eq!(twice, Err(AcknowledgeError::Invalid));
    let other = partition.acknowledge(at(0), "n", &[ack(0, 0)], &limits);
    assert_eq!(other, Err(AcknowledgeError::NotLocked(0)));
    assert_eq!(partition.acknowledge(at(0), "m", &[ack(0, 2)], &limits), Ok(Some(1)));
    let update = partition.take_update(wall(0)).unwrap();
    assert_eq!((update.start, update.batches), (3, Vec::new()));
}

#[test]
fn deleted_records_do_not_block_the_partition() {
    let limits = limits(false);
    let mut partition = SharePartition::without_waits(0, &[]);
    partition.acquire(at(0), &member(), options(1), (0, &[batch(0, 9)]), &limits);
    partition.advance_log_start(5);
    assert_eq!(partition.next_available(&limits), Some(5));
    partition.release_member(at(0), "m", Departure::Lost, &limits);
    partition.advance_log_start(20);
    assert_eq!((partition.start(), partition.end()), (20, 20));
}

#[test]
fn done_records_survive_a_lost_write_response() {
    let limits = limits(false);
    let mut partition = SharePartition::without_waits(0, &[]);
    partition.acquire(at(0), &member(), options(3), (0, &[batch(0, 2)]), &limits);
    let accept =
        |first, last| AcknowledgementBatch { first, last, types: vec![AcknowledgeType::Accept] };
    partition.acknowledge(at(0), "m", &[accept(1, 2)], &limits).unwrap();
    partition.take_update(wall(0)).unwrap();
    partition.complete_write(true);
    partition.acknowledge(at(0), "m", &[accept(0, 0)], &limits).unwrap();
    assert_eq!(
        partition.take_update(wall(0)).unwrap().start,
        3,
        "the stored start offset advances"
    );
    partition.complete_write(false);
    let again = partition.take_update(wall(0)).unwrap();
    let stored_states: Vec<_> =
        again.batches.iter().map(|entry| (entry.first, entry.last, entry.state)).collect();
    assert_eq!(again.start, 0);
    assert_eq!(stored_states, [(0, 0, delivery::AVAILABLE), (1, 2, delivery::ACKNOWLEDGED)]);
}

#[test]
fn ranges_at_the_maximum_offset_do_not_overflow() {
    let limits = limits(false);
    let mut partition = SharePartition::without_waits(0, &[]);
    partition.acquire(at(0), &member(), options(3), (0, &[batch(0, 2)]), &limits);
    let types = vec![AcknowledgeType::Accept, AcknowledgeType::Reject];
    let end = AcknowledgementBatch { first: i64::MAX - 1, last: i64::MAX, types };
    let strange = partition.acknowledge(at(0), "m", &[end], &limits);
    assert_eq!(strange, Err(AcknowledgeError::NotLocked(i64::MAX - 1)));
}

#[test]
fn a_last_delivery_includes_no_other_record_of_its_batch() {
    let limits = limits(false);
    let loose = AcquireOptions { records_max: 500, batch_size: 500, strict: false };
    let stored = |offset, state, deliveries| StateBatch {
        first: offset,
        last: offset,
        state,
        deliveries,
        due: None,
    };
    let states = [
        stored(0, delivery::AVAILABLE, 2),
        stored(1, delivery::ACKNOWLEDGED, 1),
        stored(2, delivery::AVAILABLE, 1),
    ];
    let mut partition = SharePartition::without_waits(0, &states);
    let got = partition.acquire(at(0), &member(), loose, (0, &[batch(0, 2)]), &limits);
    assert_eq!(got, [Acquired { first: 0, last: 0, deliveries: 3 }]);
    let from = partition.next_available(&limits).unwrap();
    let got = partition.acquire(at(0), &member(), loose, (from, &[batch(0, 2)]), &limits);
    assert_eq!(got, [], "a prefetch gets nothing beside the last delivery");
    assert!(
        partition.max_wait(at(0), "m", &limits).is_some(),
        "the prefetch gets an early response"
    );
    let got = partition.acquire(at(0), &"n".into(), loose, (from, &[batch(0, 2)]), &limits);
    assert_eq!(got, [Acquired { first: 2, last: 2, deliveries: 2 }]);
}

/// Delivers one record and acknowledges it.
fn work_on(model: &mut Model, from: i64, offset: i64, kind: AcknowledgeType) {
    let (now, Model { partition, limits, .. }) = (at(model.now), &mut *model);
    let got =
        partition.acquire(now, &member(), options(1), (from, &[batch(offset, offset)]), limits);
    assert_eq!(got.len(), 1, "{offset} is delivered");
    assert!(partition.deliver(now, "m", &got, limits));
    let ack = AcknowledgementBatch { first: offset, last: offset, types: vec![kind] };
    partition.acknowledge(now, "m", &[ack], limits).unwrap();
    model.write(true, true);
    model.write(true, true);
}

#[test]
fn done_records_behind_a_failing_one_neither_stop_delivery_nor_grow_the_state() {
    use AcknowledgeType::{Accept, Reject, Release};
    let outcomes: [&[AcknowledgeType]; 5] =
        [&[Accept], &[Reject], &[Release, Accept], &[Release; 3], &[Release, Reject]];
    for dead_letters in [false, true] {
        let mut model = Model::new(dead_letters);
        let day = Duration::from_secs(86_400);
        model.limits.waits = Waits { backoff: day, backoff_max: day, delay: Duration::ZERO };
        work_on(&mut model, 0, 0, Release);
        // Without a tick, record 0 keeps its backoff while the others return at once.
        model.limits.waits.backoff = Duration::ZERO;
        for (job, kinds) in (1..2_000).zip(outcomes.iter().cycle()) {
            // Compaction has removed every third offset.
            let offset = job + job / 2;
            for kind in *kinds {
                let from = model.partition.next_available(&model.limits).unwrap();
                work_on(&mut model, from, offset, *kind);
            }
            model.step(Step::DeadLetter);
            model.write(true, true);
            model.write(true, true);
            assert_eq!((model.partition.states.len(), model.stored.len()), (2, 2), "at {offset}");
            if job % 500 == 0 {
                model.fail_over();
            }
        }
        let end = model.partition.end();
        model.partition.tick(at(0), &model.limits);
        work_on(&mut model, 0, 0, Accept);
        assert_eq!((model.stored_start, model.stored.len()), (end, 0));
    }
}

#[test]
fn stored_outcomes_and_delivery_counts_of_done_records_do_not_stop_delivery() {
    let stored = (1..=1_000).map(|offset| {
        let (state, deliveries) =
            if offset % 2 == 0 { (delivery::ARCHIVED, 3) } else { (delivery::ACKNOWLEDGED, 2) };
        StateBatch { first: offset, last: offset, state, deliveries, due: None }
    });
    let (mut partition, limits) =
        (SharePartition::restore(0, &Vec::from_iter(stored), wall(0)), limits(false));
    partition.acquire(at(0), &member(), options(1), (0, &[batch(0, 0)]), &limits);
    assert_eq!((partition.states.len(), partition.next_available(&limits)), (2, Some(1_001)));
}

#[test]
fn a_batch_partly_delivered_by_an_earlier_leader_does_not_block() {
    let limits = limits(false);
    let stored =
        StateBatch { first: 0, last: 24, state: delivery::AVAILABLE, deliveries: 1, due: None };
    // More records are available than may be in flight, and the batch has unscanned records.
    let mut partition = SharePartition::without_waits(0, &[stored]);
    let from = partition.next_available(&limits).unwrap();
    let got = partition.acquire(at(0), &member(), options(5), (from, &[batch(0, 29)]), &limits);
    assert_eq!(got, [Acquired { first: 0, last: 4, deliveries: 2 }]);
}

#[test]
fn a_member_whose_records_fill_the_locks_waits_by_how_long_it_has_had_them() {
    let (mut partition, limits) = (SharePartition::without_waits(0, &[]), limits(false));
    let member: Arc<str> = Arc::from("ahead");
    let mut take = |millis, records| {
        let from = partition.next_available(&limits).unwrap();
        partition.acquire(at(millis), &member, options(records), (from, log(from)), &limits);
        partition.clone()
    };
    assert_eq!(take(0, 6).max_wait(at(10), "ahead", &limits), None, "more records can be acquired");
    // A batch of markers among them takes no lock.
    take(10, 12);
    let full = take(10, 3);
    let max_wait =
        |millis| full.max_wait(at(millis), "ahead", &limits).map(|entry| entry.as_millis());
    assert_eq!([10, 18, 90].map(max_wait), [Some(1), Some(2), Some(20)]);
    assert_eq!(full.max_wait(at(90), "other", &limits), None, "the member holds no records");
}

#[test]
fn a_member_that_holds_records_gets_no_last_delivery() {
    let limits = limits(false);
    let last =
        StateBatch { first: 1, last: 1, state: delivery::AVAILABLE, deliveries: 2, due: None };
    let mut partition = SharePartition::without_waits(0, &[last]);
    let mut fetch =
        |from| partition.acquire(at(0), &member(), options(5), (from, &[batch(0, 1)]), &limits);
    assert_eq!(fetch(0), [Acquired { first: 0, last: 0, deliveries: 1 }]);
    assert_eq!(fetch(1), []);
    let accept = AcknowledgementBatch { first: 0, last: 0, types: vec![AcknowledgeType::Accept] };
    partition.acknowledge(at(0), "m", &[accept], &limits).unwrap();
    let got = partition.acquire(at(0), &member(), options(5), (1, &[batch(0, 1)]), &limits);
    assert_eq!(got, [Acquired { first: 1, last: 1, deliveries: 3 }]);
}

#[test]
fn compacted_records_that_fill_the_locks_do_not_stop_the_partition() {
    let limits = limits(false);
    let released =
        StateBatch { first: 0, last: 19, state: delivery::AVAILABLE, deliveries: 1, due: None };
    let mut partition = SharePartition::without_waits(0, &[released]);
    let got = partition.acquire(at(0), &member(), options(5), (0, &[batch(25, 29)]), &limits);
    assert_eq!(got, [Acquired { first: 25, last: 29, deliveries: 1 }]);
    assert_eq!(partition.start(), 25);
}

#[test]
fn a_record_deleted_from_the_log_still_gets_its_dead_letter() {
    let rejected =
        StateBatch { first: 3, last: 4, state: delivery::ARCHIVING, deliveries: 1, due: None };
    let mut partition = SharePartition::without_waits(0, &[rejected]);
    partition.advance_log_start(10);
    assert_eq!(partition.archiving(), [Acquired { first: 3, last: 4, deliveries: 1 }]);
    partition.finish_archiving(3, 4);
    assert_eq!(partition.start(), 10);
}

#[test]
fn a_delivery_counts_only_once_its_response_is_sent() {
    let limits = limits(false);
    let mut partition = SharePartition::without_waits(0, &[]);
    let first = [Acquired { first: 0, last: 2, deliveries: 1 }];
    let ways: [fn(&mut SharePartition, &[Acquired], &Limits); 3] = [
        |partition, got, _| partition.withdraw("m", got),
        |partition, _, limits| {
            assert!(partition.release_member(at(0), "m", Departure::Lost, limits))
        },
        |partition, _, limits| assert!(partition.tick(at(100), limits)),
    ];
    for take_back in ways {
        assert_eq!(
            partition.acquire(at(0), &member(), options(3), (0, &[batch(0, 2)]), &limits),
            first
        );
        take_back(&mut partition, &first, &limits);
        assert!(
            !partition.deliver(at(0), "m", &first, &limits),
            "the member no longer holds the records"
        );
    }
    assert_eq!(
        partition.acquire(at(0), &member(), options(3), (0, &[batch(0, 2)]), &limits),
        first
    );
    assert!(partition.deliver(at(60), "m", &first, &limits));
    assert_eq!(partition.deadline(), Some(at(160)), "the lock starts with the response");
    partition.release_member(at(0), "m", Departure::Lost, &limits);
    let got = partition.acquire(at(60), &member(), options(3), (0, &[batch(0, 2)]), &limits);
    assert_eq!(got, [Acquired { first: 0, last: 2, deliveries: 2 }]);
}
