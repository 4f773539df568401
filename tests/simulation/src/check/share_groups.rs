//! Checks C18 to C21 and C32, for share groups.
//!
//! A finished record is not redelivered, no record is skipped or lost, at most one member holds a record's
//! lock, and no record is redelivered or dead-lettered too early. The topic's contents are not checked here.
//!
//! Only the leader knows the locks, and a new leader redelivers locked records. So acquisitions are compared
//! only within one leadership: the same node, process and epoch, as the member observed before and after.

use std::collections::{BTreeMap, BTreeSet};

use super::{Counts, Findings, Tp};
use crate::history::{AckType, Acknowledgement, Acquired, Event, Kind, Op};

const NANOS_PER_MILLI: u64 = 1_000_000;

/// The leader's node id, its restart count, and the leader epoch.
type Leadership = (i32, u32, i32);

/// One member's acquisition of one record.
#[derive(Clone, Debug)]
struct Acquisition {
    member: String,
    /// When the member requested the record or last renewed its lock, and when it received the record.
    requested_at: u64,
    received_at: u64,
    /// The indexes of the events between which the member holds the record.
    from: usize,
    to: usize,
    /// The leadership that granted the lock, if it is known for certain.
    leadership: Option<Leadership>,
}

#[derive(Debug, Default)]
struct Record {
    /// The index of the first event that confirmed an accept or a reject.
    done: Option<usize>,
    /// A member sent this acknowledgement, regardless of the response.
    accepted: bool,
    rejected: bool,
    dead_lettered: bool,
    /// The index of the event that confirmed the last release, and when that was sent.
    released: Option<(usize, u64)>,
    acquisitions: Vec<Acquisition>,
}

/// What is known of a member and its connection.
#[derive(Debug, Default)]
struct Member {
    leadership: Option<Leadership>,
    /// The event index and time of its last fetch.
    last_fetch: (usize, u64),
    /// The time at which it sent its last acknowledgement.
    last_ack_at: u64,
    /// Acquisitions and rejected acknowledgements since the member last observed the leader epoch.
    uncertain: Vec<(Tp, i64, usize)>,
    rejected_acks: Vec<String>,
}

#[derive(Debug, Default)]
struct Checker<'a> {
    rules: BTreeMap<&'a str, (u64, i16)>,
    records: BTreeMap<Tp, BTreeMap<i64, Record>>,
    members: BTreeMap<&'a str, Member>,
    starts: BTreeMap<i32, u32>,
    backoffs: BTreeMap<&'a str, u64>,
}

fn offsets(ranges: &[(i64, i64)]) -> impl Iterator<Item = i64> + '_ {
    ranges.iter().flat_map(|(first, last)| *first..=*last)
}

pub(super) fn check(events: &[Event], findings: &mut Findings, counts: &mut Counts) {
    let mut checker = Checker::default();
    for (number, event) in events.iter().enumerate() {
        match (&event.op, event.kind) {
            (Op::ShareConfig { topic, lock_millis, deliveries_max, backoff_millis }, _) => {
                checker.backoffs.insert(topic, backoff_millis * NANOS_PER_MILLI);
                checker.rules.insert(topic, (lock_millis * NANOS_PER_MILLI, *deliveries_max));
            }
            (Op::ShareFetch(_), Kind::Invoke) => {
                checker.members.entry(&event.proc).or_default().last_fetch = (number, event.t);
            }
            (Op::ShareFetch(acquired), _) => {
                counts.taken += acquired.records.len();
                checker.on_acquire((number, event), acquired, findings);
            }
            (Op::ShareAcknowledge(ack), _) => checker.on_acknowledge((number, event), ack),
            (Op::LeaderEpoch { node, epoch, .. }, _) => {
                checker.on_leader(&event.proc, (*node, *epoch), findings)
            }
            // A stored due time is only as good as the clock that reads it.
            (Op::ClockJump, _) => checker.backoffs.clear(),
            (Op::ShareClose, _) => checker.on_leave(&event.proc, number),
            (Op::Started { node, .. }, _) => *checker.starts.entry(*node).or_default() += 1,
            (Op::DeadLetter { topic, partition, offset, deliveries }, _) => {
                let tp = (topic.clone(), *partition);
                checker.on_dead_letter(&tp, *offset, *deliveries, findings);
            }
            _ => {}
        }
    }
    for event in events {
        let Op::FinalRead(poll) = &event.op else { continue };
        let tp = (poll.topic.clone(), poll.partition);
        let Some(records) = checker.records.get(&tp) else { continue };
        let is_unfinished = |offset: &i64| {
            !records.get(offset).is_some_and(|record| record.accepted || record.dead_lettered)
        };
        for (offset, _) in poll.records.iter().filter(|(offset, _)| is_unfinished(offset)) {
            findings
                .add("C19", format!("{tp:?} offset {offset}: neither accepted nor a dead letter"));
        }
    }
    checker.check_locks(findings);
}

impl<'a> Checker<'a> {
    fn on_acquire(
        &mut self,
        (number, event): (usize, &'a Event),
        acquired: &Acquired,
        findings: &mut Findings,
    ) {
        let member = self.members.entry(&event.proc).or_default();
        let tp = (acquired.topic.clone(), acquired.partition);
        let limit = self.rules.get(&*acquired.topic).map_or(i16::MAX, |(_, limit)| *limit);
        let delivered: BTreeSet<i64> = acquired.records.iter().map(|(offset, _)| *offset).collect();
        for (first, last, deliveries) in &acquired.ranges {
            for offset in *first..=*last {
                let record = self.records.entry(tp.clone()).or_default().entry(offset).or_default();
                let message = |message: &str| {
                    format!("{} gets {tp:?} offset {offset}, {message}", event.proc)
                };
                if record.done.is_some_and(|done_at| done_at < member.last_fetch.0) {
                    findings.add("C18", message("which was already accepted or rejected"));
                }
                if let Some(((confirmed, sent_at), backoff)) =
                    record.released.zip(self.backoffs.get(&*acquired.topic))
                    && confirmed < member.last_fetch.0
                    && event.t < sent_at + backoff
                {
                    findings.add("C32", message("before its backoff has ended"));
                }
                if *deliveries > limit {
                    findings
                        .add("C21", message(&format!("in delivery {deliveries}, limit {limit}")));
                }
                if !delivered.contains(&offset) {
                    findings.add("C19", message("but the response lacks the record"));
                }
                member.uncertain.push((tp.clone(), offset, record.acquisitions.len()));
                record.acquisitions.push(Acquisition {
                    member: event.proc.clone(),
                    requested_at: member.last_fetch.1,
                    received_at: event.t,
                    from: number,
                    to: usize::MAX,
                    leadership: None,
                });
            }
        }
    }

    fn on_acknowledge(&mut self, (number, event): (usize, &'a Event), ack: &Acknowledgement) {
        let member = self.members.entry(&event.proc).or_default();
        let tp = (ack.topic.clone(), ack.partition);
        let lock = self.rules.get(&*ack.topic).map_or(0, |(lock, _)| *lock);
        if event.kind == Kind::Invoke {
            member.last_ack_at = event.t;
        }
        let mut holds_lock = true;
        for offset in offsets(&ack.ranges) {
            let record = self.records.entry(tp.clone()).or_default().entry(offset).or_default();
            let acquisition = record
                .acquisitions
                .iter_mut()
                .rev()
                .find(|acquisition| acquisition.member == event.proc);
            holds_lock &=
                acquisition.as_ref().is_some_and(|acquired| event.t < acquired.requested_at + lock);
            match (event.kind, ack.ack_type) {
                (Kind::Invoke, AckType::Accept) => record.accepted = true,
                (Kind::Invoke, AckType::Reject) => record.rejected = true,
                (Kind::Ok, AckType::Release) => {
                    record.released = Some((number, member.last_ack_at))
                }
                (Kind::Ok, AckType::Accept | AckType::Reject) => {
                    record.done.get_or_insert(number);
                }
                _ => {}
            }
            match (event.kind, ack.ack_type, acquisition) {
                (Kind::Ok, AckType::Renew, Some(acquisition)) => {
                    acquisition.requested_at = member.last_ack_at
                }
                (
                    Kind::Invoke,
                    AckType::Accept | AckType::Release | AckType::Reject,
                    Some(acquisition),
                ) => {
                    acquisition.to = acquisition.to.min(number);
                }
                _ => {}
            }
        }
        if event.kind == Kind::Fail && holds_lock {
            let ack_type = ack.ack_type;
            let message = format!(
                "{} failed to {ack_type:?} {tp:?} {:?} while holding the lock",
                event.proc, ack.ranges
            );
            member.rejected_acks.push(message);
        }
    }

    /// A member observes the leadership. If it is unchanged, that leader handled all requests in between.
    fn on_leader(&mut self, member: &'a str, (node, epoch): (i32, i32), findings: &mut Findings) {
        let member = self.members.entry(member).or_default();
        let leadership = (node, self.starts.get(&node).copied().unwrap_or_default(), epoch);
        let is_same = member.leadership.replace(leadership) == Some(leadership);
        for (tp, offset, acquisition) in std::mem::take(&mut member.uncertain) {
            let record = self.records.get_mut(&tp).and_then(|records| records.get_mut(&offset));
            if let Some(acquisition) =
                record.and_then(|record| record.acquisitions.get_mut(acquisition))
            {
                acquisition.leadership = is_same.then_some(leadership);
            }
        }
        for message in std::mem::take(&mut member.rejected_acks).into_iter().filter(|_| is_same) {
            findings.add("C20", message);
        }
    }

    fn on_leave(&mut self, name: &'a str, number: usize) {
        self.members.insert(name, Member::default());
        let acquisitions = self.records.values_mut().flat_map(BTreeMap::values_mut);
        let acquisitions = acquisitions
            .flat_map(|record| &mut record.acquisitions)
            .filter(|acquisition| acquisition.member == name);
        acquisitions.for_each(|acquisition| acquisition.to = acquisition.to.min(number));
    }

    /// C21: a dead-lettered record was rejected or has reached the delivery limit.
    fn on_dead_letter(&mut self, tp: &Tp, offset: i64, deliveries: i16, findings: &mut Findings) {
        let limit = self.rules.get(&*tp.0).map_or(0, |(_, limit)| *limit);
        let record = self.records.entry(tp.clone()).or_default().entry(offset).or_default();
        record.dead_lettered = true;
        if !record.rejected && deliveries < limit {
            let message =
                format!("{tp:?} offset {offset}: dead letter after {deliveries} of {limit} tries");
            findings.add("C21", message);
        }
    }

    /// C20: under one leader, the locks of two members on a record do not overlap.
    fn check_locks(&self, findings: &mut Findings) {
        for (tp, records) in &self.records {
            let lock = self.rules.get(&*tp.0).map_or(0, |(lock, _)| *lock);
            for (offset, record) in records {
                for (index, one) in record
                    .acquisitions
                    .iter()
                    .enumerate()
                    .filter(|(_, acquired)| acquired.leadership.is_some())
                {
                    let others = record.acquisitions[index + 1..].iter();
                    let both = others.filter(|other| {
                        other.leadership == one.leadership
                            && other.from < one.to
                            && other.received_at < one.requested_at + lock
                            && one.received_at < other.requested_at + lock
                    });
                    for other in both {
                        let (first, second) = (&one.member, &other.member);
                        let message = format!(
                            "{tp:?} offset {offset} is locked by both {first} and {second}"
                        );
                        findings.add("C20", message);
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
