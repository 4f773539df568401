//! Tests the share group checks with a hand-written history for each violation.

use super::*;
use crate::check::check;
use crate::history::Poll;

const MILLI: u64 = 1_000_000;

/// A history of two members and one partition with two records, a millisecond for each event.
#[derive(Clone, Default)]
struct HistoryBuilder(Vec<Event>);

impl HistoryBuilder {
    fn new() -> Self {
        let op = Op::ShareConfig {
            topic: "log".to_owned(),
            lock_millis: 1_000,
            deliveries_max: 3,
            backoff_millis: 0,
        };
        Self::default().event("run", Kind::Info, op)
    }

    fn event(mut self, member: &str, kind: Kind, op: Op) -> Self {
        let t = self.0.last().map_or(0, |last| last.t) + MILLI;
        self.0.push(Event { t, proc: member.to_owned(), kind, op });
        self
    }

    fn sees_epoch(self, member: &str, epoch: i32) -> Self {
        let op = Op::LeaderEpoch { topic: "log".to_owned(), partition: 0, node: 1, epoch };
        self.event(member, Kind::Ok, op)
    }

    fn acquires(self, member: &str, (first, last): (i64, i64), deliveries: i16) -> Self {
        let taken = |ranges, records| {
            Op::ShareFetch(Acquired { topic: "log".to_owned(), partition: 0, ranges, records })
        };
        let records = (first..=last).map(|offset| (offset, offset.unsigned_abs() + 1)).collect();
        self.event(member, Kind::Invoke, taken(Vec::new(), Vec::new())).event(
            member,
            Kind::Ok,
            taken(vec![(first, last, deliveries)], records),
        )
    }

    fn acknowledges(self, member: &str, ack_type: AckType, offset: i64, kinds: &[Kind]) -> Self {
        let (topic, ranges) = ("log".to_owned(), vec![(offset, offset)]);
        let op = Op::ShareAcknowledge(Acknowledgement { topic, partition: 0, ack_type, ranges });
        kinds.iter().fold(self, |history, kind| history.event(member, *kind, op.clone()))
    }

    fn waits(mut self, millis: u64) -> Self {
        if let Some(last) = self.0.last().cloned() {
            let (t, op) = (last.t + millis * MILLI, Op::Note { text: "later".to_owned() });
            self.0.push(Event { t, op, ..last });
        }
        self
    }

    fn dead_letter(self, offset: i64, deliveries: i16) -> Self {
        let topic = "log".to_owned();
        self.event("a", Kind::Ok, Op::DeadLetter { topic, partition: 0, offset, deliveries })
    }

    /// The checks that fail, given that the log has both records.
    fn violations(self) -> Vec<&'static str> {
        let poll = Poll {
            topic: "log".to_owned(),
            partition: 0,
            node: 1,
            from: 0,
            records: vec![(0, 1), (1, 2)],
            high_watermark: 2,
            log_start: 0,
        };
        let violations = check(&self.event("a", Kind::Ok, Op::FinalRead(poll)).0).violations;
        let checks = violations.iter().map(|violation| violation.check);
        checks.filter(|check| ("C18".."C22").contains(check)).collect()
    }
}

const DONE: &[Kind] = &[Kind::Invoke, Kind::Ok];

#[test]
fn accepted_or_dead_lettered_records_pass() {
    let history =
        HistoryBuilder::new().sees_epoch("a", 1).acquires("a", (0, 1), 1).sees_epoch("a", 1);
    let history = history.acknowledges("a", AckType::Accept, 0, DONE).acknowledges(
        "a",
        AckType::Reject,
        1,
        DONE,
    );
    assert_eq!(history.clone().dead_letter(1, 1).violations(), Vec::<&str>::new());
    assert_eq!(history.clone().violations(), ["C19"], "a rejected record has no dead letter");
    assert_eq!(
        history.dead_letter(1, 1).acquires("b", (0, 0), 1).violations(),
        ["C18"],
        "an accepted record is redelivered"
    );
}

#[test]
fn an_early_or_late_dead_letter_is_found() {
    let history =
        HistoryBuilder::new().acquires("a", (0, 1), 3).acknowledges("a", AckType::Accept, 0, DONE);
    assert_eq!(history.clone().dead_letter(1, 3).violations(), Vec::<&str>::new());
    assert_eq!(history.clone().dead_letter(1, 2).violations(), ["C21"]);
    assert_eq!(
        history.waits(2_000).acquires("b", (1, 1), 4).dead_letter(1, 4).violations(),
        ["C21"]
    );
}

#[test]
fn a_record_has_one_holder_until_its_lock_expires() {
    let ends = |history: HistoryBuilder| {
        history
            .acknowledges("b", AckType::Accept, 0, DONE)
            .acknowledges("b", AckType::Accept, 1, DONE)
            .violations()
    };
    let history = HistoryBuilder::new()
        .sees_epoch("b", 1)
        .sees_epoch("a", 1)
        .acquires("a", (0, 1), 1)
        .sees_epoch("a", 1);
    let takes = |history: HistoryBuilder, epoch| {
        ends(history.acquires("b", (0, 1), 2).sees_epoch("b", epoch))
    };
    assert_eq!(takes(history.clone(), 1), ["C20", "C20"], "two members hold the same two records");
    assert_eq!(
        takes(history.clone(), 2),
        Vec::<&str>::new(),
        "a new leader may redeliver the records"
    );
    assert_eq!(takes(history.clone().waits(1_000), 1), Vec::<&str>::new(), "the lock has expired");
    assert_eq!(takes(history.clone().event("a", Kind::Ok, Op::ShareClose), 1), Vec::<&str>::new());
    let released = history.clone().acknowledges("a", AckType::Release, 0, DONE);
    assert_eq!(takes(released, 1), ["C20"], "the first member still holds the other record");
    let kept = history.clone().waits(900).acknowledges("a", AckType::Renew, 0, DONE).waits(500);
    assert_eq!(takes(kept, 1), ["C20"], "the renewed lock is still held");
    let refused = history
        .acknowledges("a", AckType::Release, 0, &[Kind::Invoke, Kind::Fail])
        .sees_epoch("a", 1);
    assert_eq!(
        ends(refused.waits(1_000).acquires("b", (0, 1), 2)),
        ["C20"],
        "the lock holder's acknowledgement was rejected"
    );
}
