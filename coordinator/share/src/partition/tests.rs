//! Share partitions against a model of what is promised: a record is with one member at most until its lock ends,
//! it is given out again until somebody accepts it or its count is full, and none is forgotten, whoever leads.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;

const RECORDS: i64 = 30;
const LOCK: Duration = Duration::from_millis(100);

fn limits(dead_letters: bool) -> Limits {
    Limits { locks_max: 20, deliveries_max: 3, lock: LOCK, dead_letters }
}

fn at(millis: u64) -> MonoTime {
    MonoTime::from_start(Duration::from_millis(millis))
}

fn want(records_max: i64) -> Want {
    Want { records_max, batch_size: 100, strictly: true }
}

/// A log of batches of three records, whose last one is a marker here and there.
fn log(from: i64) -> Vec<LogBatch> {
    let batches = (0..RECORDS / 3).map(|index| LogBatch {
        first: index * 3,
        last: index * 3 + 2,
        is_for_members: index % 5 != 4,
    });
    batches.filter(|batch| batch.last >= from).collect()
}

fn is_for_members(offset: i64) -> bool {
    (offset / 3) % 5 != 4
}

#[derive(Clone, Debug)]
enum Step {
    Acquire {
        member: usize,
        records: i64,
    },
    /// What a member says of its nth record.
    Say {
        member: usize,
        nth: usize,
        word: Acknowledge,
    },
    Pass {
        millis: u64,
    },
    Leave {
        member: usize,
    },
    /// The last update has come to this; or one is taken where none is under way. A coordinator may have
    /// kept what nobody was told of.
    Write {
        is_kept: bool,
        is_told: bool,
    },
    /// Another leader goes on with what is written.
    Fail,
    Bury,
}

fn step() -> impl Strategy<Value = Step> {
    let word = prop_oneof![
        4 => Just(Acknowledge::Accept),
        2 => Just(Acknowledge::Release),
        1 => Just(Acknowledge::Reject),
        1 => Just(Acknowledge::Renew),
    ];
    prop_oneof![
        4 => (0..3usize, 1..9i64).prop_map(|(member, records)| Step::Acquire { member, records }),
        8 => (0..3usize, 0..9usize, word)
            .prop_map(|(member, nth, word)| Step::Say { member, nth, word }),
        1 => (1..80u64).prop_map(|millis| Step::Pass { millis }),
        1 => (0..3usize).prop_map(|member| Step::Leave { member }),
        6 => (prop::bool::weighted(0.9), prop::bool::weighted(0.8))
            .prop_map(|(is_kept, is_told)| Step::Write { is_kept, is_told: is_kept && is_told }),
        1 => Just(Step::Fail),
        1 => Just(Step::Bury),
    ]
}

/// What the members believe, and what a coordinator keeps.
struct Model {
    queue: SharePartition,
    limits: Limits,
    now: u64,
    /// Who has a record, and until when; as members see it.
    held: BTreeMap<i64, (usize, u64)>,
    /// Accepted, and told so.
    accepted: BTreeSet<i64>,
    /// What members have said, by the update that is to be written for it.
    said: Vec<(u64, i64, Acknowledge)>,
    kept_start: i64,
    kept: Spans<(i8, i16)>,
    writing: Option<Update>,
    buried: BTreeSet<i64>,
}

impl Model {
    fn new(dead_letters: bool) -> Self {
        Self {
            queue: SharePartition::new(0, &[]),
            limits: limits(dead_letters),
            now: 0,
            held: BTreeMap::new(),
            accepted: BTreeSet::new(),
            said: Vec::new(),
            kept_start: 0,
            kept: Spans::default(),
            writing: None,
            buried: BTreeSet::new(),
        }
    }

    fn step(&mut self, step: Step) {
        let now = at(self.now);
        match step {
            Step::Acquire { member, records } => self.acquire(member, records),
            Step::Say { member, nth, word } => {
                let own = self.held.iter().filter(|(_, (of, _))| *of == member);
                let Some(offset) = own.map(|(offset, _)| *offset).nth(nth) else { return };
                let batch = AcknowledgementBatch { first: offset, last: offset, words: vec![word] };
                let name = member.to_string();
                self.queue.tick(now, &self.limits);
                let is_late = self.held[&offset].1 <= self.now;
                match self.queue.acknowledge(now, &name, &[batch], &self.limits) {
                    Ok(Some(update)) => {
                        self.said.push((update, offset, word));
                        self.held.remove(&offset);
                    }
                    Ok(None) => {
                        self.held.insert(offset, (member, self.now + 100));
                    }
                    Err(_) => {
                        assert!(is_late, "{offset} is {member}'s, and its word does not count");
                        self.held.remove(&offset);
                    }
                }
            }
            Step::Pass { millis } => {
                self.now += millis;
                self.queue.tick(at(self.now), &self.limits);
            }
            Step::Leave { member } => {
                self.queue.part_with(&member.to_string(), &self.limits);
                self.held.retain(|_, (of, _)| *of != member);
            }
            Step::Write { is_kept, is_told } => self.write(is_kept, is_told),
            Step::Fail => self.fail(),
            Step::Bury => {
                for of in self.queue.dying() {
                    self.buried.extend(of.first..=of.last);
                    self.queue.buried(of.first, of.last);
                }
            }
        }
        self.queue.validate().unwrap();
    }

    fn acquire(&mut self, member: usize, records: i64) {
        let now = at(self.now);
        self.queue.tick(now, &self.limits);
        let Some(from) = self.queue.next_free(&self.limits) else { return };
        let name: Arc<str> = member.to_string().into();
        let batches = log(from);
        let got = self.queue.acquire(now, &name, want(records), (from, &batches), &self.limits);
        assert!(self.queue.deliver(now, &name, &got, &self.limits));
        let count: i64 = got.iter().map(|of| of.last - of.first + 1).sum();
        assert!(count <= records, "more than was wanted");
        for of in got {
            assert!((1..=self.limits.deliveries_max).contains(&of.deliveries), "{of:?}");
            for offset in of.first..=of.last {
                assert!(is_for_members(offset), "{offset} is for nobody");
                assert!(!self.accepted.contains(&offset), "{offset} was accepted");
                assert!(!self.buried.contains(&offset), "{offset} is a dead letter");
                if let Some((other, until)) = self.held.get(&offset) {
                    assert!(*until <= self.now, "{offset} is with {other} and {member}");
                }
                self.held.insert(offset, (member, self.now + 100));
            }
        }
    }

    fn write(&mut self, is_kept: bool, is_told: bool) {
        let Some(update) = self.writing.take() else {
            self.writing = self.queue.update();
            return;
        };
        if is_kept {
            for of in &update.batches {
                self.kept.set(of.first, of.last, (of.state, of.deliveries));
            }
            self.kept_start = update.start;
            if update.start > 0 {
                self.kept.clear(0, update.start - 1);
            }
        }
        self.queue.wrote(is_told);
        let (done, open): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.said).into_iter().partition(|of| of.0 <= update.number);
        self.said = open;
        if is_told {
            let accepted = done.iter().filter(|(_, _, word)| *word == Acknowledge::Accept);
            self.accepted.extend(accepted.map(|(_, offset, _)| *offset));
        }
    }

    fn fail(&mut self) {
        let kept = self.kept.iter().map(|(first, last, (state, deliveries))| StateBatch {
            first,
            last,
            state: *state,
            deliveries: *deliveries,
        });
        self.queue = SharePartition::new(self.kept_start, &kept.collect::<Vec<_>>());
        self.writing = None;
        self.said.clear();
        // Locks are the old leader's; members hear that with their next word.
        self.held.clear();
        // Dead letters that are not noted are sent again.
        self.buried.clear();
    }

    /// Everybody goes, and somebody who accepts everything comes: then every record must have its end.
    fn finish(mut self) {
        self.held.clear();
        for _ in 0..4 * RECORDS {
            self.now += 200;
            self.queue.tick(at(self.now), &self.limits);
            self.write(true, true);
            self.write(true, true);
            self.step(Step::Bury);
            self.acquire(7, 5);
            let own: Vec<i64> = self.held.keys().copied().collect();
            for _ in own {
                self.step(Step::Say { member: 7, nth: 0, word: Acknowledge::Accept });
            }
        }
        self.write(true, true);
        self.write(true, true);
        assert_eq!((self.queue.start(), self.queue.end()), (RECORDS, RECORDS), "all is done");
        assert!(self.queue.is_written());
    }
}

proptest! {
    #[test]
    fn promises_hold_with_members_and_leaders_that_fail(
        steps in prop::collection::vec(step(), 1..120),
        dead_letters in any::<bool>(),
    ) {
        let mut model = Model::new(dead_letters);
        steps.into_iter().for_each(|step| model.step(step));
        model.finish();
    }
}

fn member() -> Arc<str> {
    "m".into()
}

fn batch(first: i64, last: i64) -> LogBatch {
    LogBatch { first, last, is_for_members: true }
}

#[test]
fn whole_batches_are_given_unless_no_more_is_wanted() {
    let limits = limits(false);
    let loose = Want { records_max: 2, batch_size: 100, strictly: false };
    let batches = [batch(0, 9), batch(10, 19)];
    let mut queue = SharePartition::new(0, &[]);
    let got = queue.acquire(at(0), &member(), loose, (0, &batches), &limits);
    assert_eq!(got, [Acquired { first: 0, last: 9, deliveries: 1 }]);
    let got = queue.acquire(at(0), &member(), want(2), (10, &batches[1..]), &limits);
    assert_eq!(got, [Acquired { first: 10, last: 11, deliveries: 1 }]);
    assert_eq!(queue.next_free(&limits), Some(12));
}

#[test]
fn what_nobody_accepts_is_given_up_after_its_last_delivery() {
    for (dead_letters, ends) in [(false, true), (true, false)] {
        let limits = limits(dead_letters);
        let mut queue = SharePartition::new(0, &[]);
        for delivery in 1..=3 {
            let from = queue.next_free(&limits).unwrap();
            let got = queue.acquire(at(0), &member(), want(1), (from, &[batch(0, 0)]), &limits);
            assert_eq!(got, [Acquired { first: 0, last: 0, deliveries: delivery }]);
            assert!(queue.deliver(at(0), "m", &got, &limits));
            queue.part_with("m", &limits);
        }
        assert_eq!(queue.start() == 1, ends, "without dead letters it is done");
        let dying = queue.dying();
        assert_eq!(dying.is_empty(), ends);
        for of in dying {
            queue.buried(of.first, of.last);
        }
        assert_eq!(queue.start(), 1);
    }
}

#[test]
fn a_word_counts_for_all_or_for_nothing() {
    let limits = limits(false);
    let mut queue = SharePartition::new(0, &[]);
    queue.acquire(at(0), &member(), want(3), (0, &[batch(0, 2)]), &limits);
    let say = |first, last| AcknowledgementBatch { first, last, words: vec![Acknowledge::Accept] };
    let wrong = queue.acknowledge(at(0), "m", &[say(0, 1), say(2, 3)], &limits);
    assert_eq!(wrong, Err(AcknowledgeError::NotLocked(3)));
    let twice = queue.acknowledge(at(0), "m", &[say(0, 1), say(1, 2)], &limits);
    assert_eq!(twice, Err(AcknowledgeError::Invalid));
    let other = queue.acknowledge(at(0), "n", &[say(0, 0)], &limits);
    assert_eq!(other, Err(AcknowledgeError::NotLocked(0)));
    assert_eq!(queue.acknowledge(at(0), "m", &[say(0, 2)], &limits), Ok(Some(1)));
    let update = queue.update().unwrap();
    assert_eq!((update.start, update.batches), (3, Vec::new()));
}

#[test]
fn records_that_the_log_lets_go_of_hold_nothing_up() {
    let limits = limits(false);
    let mut queue = SharePartition::new(0, &[]);
    queue.acquire(at(0), &member(), want(1), (0, &[batch(0, 9)]), &limits);
    queue.log_starts_at(5);
    assert_eq!(queue.next_free(&limits), Some(5));
    queue.part_with("m", &limits);
    queue.log_starts_at(20);
    assert_eq!((queue.start(), queue.end()), (20, 20));
}

#[test]
fn what_is_done_outlives_a_write_whose_answer_is_lost() {
    let limits = limits(false);
    let mut queue = SharePartition::new(0, &[]);
    queue.acquire(at(0), &member(), want(3), (0, &[batch(0, 2)]), &limits);
    let accept =
        |first, last| AcknowledgementBatch { first, last, words: vec![Acknowledge::Accept] };
    queue.acknowledge(at(0), "m", &[accept(1, 2)], &limits).unwrap();
    queue.update().unwrap();
    queue.wrote(true);
    queue.acknowledge(at(0), "m", &[accept(0, 0)], &limits).unwrap();
    assert_eq!(queue.update().unwrap().start, 3, "the coordinator lets go of all before");
    queue.wrote(false);
    let again = queue.update().unwrap();
    let said: Vec<_> = again.batches.iter().map(|of| (of.first, of.last, of.state)).collect();
    assert_eq!(again.start, 0);
    assert_eq!(said, [(0, 0, delivery::AVAILABLE), (1, 2, delivery::ACKNOWLEDGED)]);
}

#[test]
fn ranges_reach_to_the_last_offset_that_there_is() {
    let limits = limits(false);
    let mut queue = SharePartition::new(0, &[]);
    queue.acquire(at(0), &member(), want(3), (0, &[batch(0, 2)]), &limits);
    let words = vec![Acknowledge::Accept, Acknowledge::Reject];
    let end = AcknowledgementBatch { first: i64::MAX - 1, last: i64::MAX, words };
    let strange = queue.acknowledge(at(0), "m", &[end], &limits);
    assert_eq!(strange, Err(AcknowledgeError::NotLocked(i64::MAX - 1)));
}

#[test]
fn the_last_try_takes_no_other_record_of_its_batch_along() {
    let limits = limits(false);
    let loose = Want { records_max: 500, batch_size: 500, strictly: false };
    let kept =
        |offset, state, deliveries| StateBatch { first: offset, last: offset, state, deliveries };
    let states = [
        kept(0, delivery::AVAILABLE, 2),
        kept(1, delivery::ACKNOWLEDGED, 1),
        kept(2, delivery::AVAILABLE, 1),
    ];
    let mut queue = SharePartition::new(0, &states);
    let got = queue.acquire(at(0), &member(), loose, (0, &[batch(0, 2)]), &limits);
    assert_eq!(got, [Acquired { first: 0, last: 0, deliveries: 3 }]);
    let from = queue.next_free(&limits).unwrap();
    let got = queue.acquire(at(0), &member(), loose, (from, &[batch(0, 2)]), &limits);
    assert_eq!(got, [], "a prefetch gets nothing beside the last delivery");
    assert!(queue.patience(at(0), "m", &limits).is_some(), "and is answered early");
    let got = queue.acquire(at(0), &"n".into(), loose, (from, &[batch(0, 2)]), &limits);
    assert_eq!(got, [Acquired { first: 2, last: 2, deliveries: 2 }]);
}

#[test]
fn what_is_known_stays_small_behind_a_record_that_lasts() {
    let limits = limits(false);
    let accept = |offset| AcknowledgementBatch {
        first: offset,
        last: offset,
        words: vec![Acknowledge::Accept],
    };
    let mut queue = SharePartition::new(0, &[]);
    queue.acquire(at(0), &member(), want(1), (0, &[batch(0, 0)]), &limits);
    let mut next = 2;
    while let Some(from) = queue.next_free(&limits) {
        assert!(next < 1_000, "it grows for ever");
        // Before each record there is one that nobody gets, as with transactions.
        queue.acquire(at(0), &"n".into(), want(1), (from, &[batch(next, next)]), &limits);
        queue.acknowledge(at(0), "n", &[accept(next)], &limits).unwrap();
        queue.update().unwrap();
        queue.wrote(true);
        next += 2;
    }
    queue.acknowledge(at(0), "m", &[accept(0)], &limits).unwrap();
    queue.update().unwrap();
    queue.wrote(true);
    assert_eq!((queue.start(), queue.next_free(&limits)), (queue.end(), Some(queue.end())));
}

#[test]
fn a_batch_that_an_earlier_leader_gave_in_part_holds_nothing_up() {
    let limits = limits(false);
    let kept = StateBatch { first: 0, last: 24, state: delivery::AVAILABLE, deliveries: 1 };
    // More is free than may be under way, and the batch has records that nobody has looked at.
    let mut queue = SharePartition::new(0, &[kept]);
    let from = queue.next_free(&limits).unwrap();
    let got = queue.acquire(at(0), &member(), want(5), (from, &[batch(0, 29)]), &limits);
    assert_eq!(got, [Acquired { first: 0, last: 4, deliveries: 2 }]);
}

#[test]
fn a_member_whose_records_fill_the_locks_waits_by_how_long_it_has_had_them() {
    let (mut queue, limits) = (SharePartition::new(0, &[]), limits(false));
    let member: Arc<str> = Arc::from("ahead");
    let mut take = |millis, records| {
        let from = queue.next_free(&limits).unwrap();
        queue.acquire(at(millis), &member, want(records), (from, log(from)), &limits);
        queue.clone()
    };
    assert_eq!(take(0, 6).patience(at(10), "ahead", &limits), None, "there is room for more");
    // A batch of markers among them takes no lock.
    take(10, 12);
    let full = take(10, 3);
    let patience = |millis| full.patience(at(millis), "ahead", &limits).map(|of| of.as_millis());
    assert_eq!([10, 18, 90].map(patience), [Some(1), Some(2), Some(20)]);
    assert_eq!(full.patience(at(90), "other", &limits), None, "it has none of them");
}

#[test]
fn a_member_that_holds_records_gets_no_last_delivery() {
    let limits = limits(false);
    let last = StateBatch { first: 1, last: 1, state: delivery::AVAILABLE, deliveries: 2 };
    let mut queue = SharePartition::new(0, &[last]);
    let mut fetch =
        |from| queue.acquire(at(0), &member(), want(5), (from, &[batch(0, 1)]), &limits);
    assert_eq!(fetch(0), [Acquired { first: 0, last: 0, deliveries: 1 }]);
    assert_eq!(fetch(1), []);
    let accept = AcknowledgementBatch { first: 0, last: 0, words: vec![Acknowledge::Accept] };
    queue.acknowledge(at(0), "m", &[accept], &limits).unwrap();
    let got = queue.acquire(at(0), &member(), want(5), (1, &[batch(0, 1)]), &limits);
    assert_eq!(got, [Acquired { first: 1, last: 1, deliveries: 3 }]);
}

#[test]
fn compacted_records_that_fill_the_locks_do_not_stop_the_partition() {
    let limits = limits(false);
    let released = StateBatch { first: 0, last: 19, state: delivery::AVAILABLE, deliveries: 1 };
    let mut queue = SharePartition::new(0, &[released]);
    let got = queue.acquire(at(0), &member(), want(5), (0, &[batch(25, 29)]), &limits);
    assert_eq!(got, [Acquired { first: 25, last: 29, deliveries: 1 }]);
    assert_eq!(queue.start(), 25);
}

#[test]
fn a_record_deleted_from_the_log_still_gets_its_dead_letter() {
    let rejected = StateBatch { first: 3, last: 4, state: delivery::ARCHIVING, deliveries: 1 };
    let mut queue = SharePartition::new(0, &[rejected]);
    queue.log_starts_at(10);
    assert_eq!(queue.dying(), [Acquired { first: 3, last: 4, deliveries: 1 }]);
    queue.buried(3, 4);
    assert_eq!(queue.start(), 10);
}

#[test]
fn a_delivery_counts_only_once_its_response_is_sent() {
    let limits = limits(false);
    let mut queue = SharePartition::new(0, &[]);
    let first = [Acquired { first: 0, last: 2, deliveries: 1 }];
    let ways: [fn(&mut SharePartition, &[Acquired], &Limits); 3] = [
        |queue, got, _| queue.withdraw("m", got),
        |queue, _, limits| assert!(queue.part_with("m", limits)),
        |queue, _, limits| assert!(queue.tick(at(100), limits)),
    ];
    for take_back in ways {
        assert_eq!(queue.acquire(at(0), &member(), want(3), (0, &[batch(0, 2)]), &limits), first);
        take_back(&mut queue, &first, &limits);
        assert!(!queue.deliver(at(0), "m", &first, &limits), "the member has lost them");
    }
    assert_eq!(queue.acquire(at(0), &member(), want(3), (0, &[batch(0, 2)]), &limits), first);
    assert!(queue.deliver(at(60), "m", &first, &limits));
    assert_eq!(queue.deadline(), Some(at(160)), "the lock starts with the response");
    queue.part_with("m", &limits);
    let got = queue.acquire(at(60), &member(), want(3), (0, &[batch(0, 2)]), &limits);
    assert_eq!(got, [Acquired { first: 0, last: 2, deliveries: 2 }]);
}
