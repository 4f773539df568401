//! Checks C5 to C7 and C11, for transactions.
//!
//! Aborted records are invisible, each transaction is atomic, committed offsets match the output, and each
//! record is copied once and in order. Logs that no transaction writes to are ignored.

use std::collections::{BTreeMap, BTreeSet};

use super::{Counts, Findings, Tp};
use crate::history::{CopyTransaction, Event, Kind, Op, Poll};

/// A transaction, identified by the first value that it wrote.
#[derive(Debug)]
struct Transaction<'a> {
    copied: &'a CopyTransaction,
    /// The outcome according to its last event.
    outcome: Kind,
}

#[derive(Debug, Default)]
struct Checker<'a> {
    transactions: Vec<Transaction<'a>>,
    /// The index of the transaction that wrote each value.
    by_value: BTreeMap<u64, usize>,
}

pub(super) fn check(events: &[Event], findings: &mut Findings, counts: &mut Counts) {
    let mut checker = Checker::default();
    let mut last: Vec<&Poll> = Vec::new();
    let mut up_to: BTreeMap<Tp, i64> = BTreeMap::new();
    for event in events {
        match &event.op {
            Op::Copy(copied) => checker.record(copied, event.kind),
            Op::PollCommitted(poll) => {
                counts.polled += poll.records.len();
                checker.check_visibility(poll, findings);
            }
            Op::FinalCommitted(poll) => {
                counts.partitions_read += 1;
                checker.check_visibility(poll, findings);
                last.push(poll);
            }
            Op::CopiedUpTo { topic, partition, offset } => {
                up_to.insert((topic.clone(), *partition), *offset);
            }
            _ => {}
        }
    }
    if last.is_empty() {
        return;
    }
    let seen: BTreeSet<u64> = values(&last).collect();
    if seen.len() != values(&last).count() {
        findings.add("C3", "the output has a duplicate record".to_owned());
    }
    counts.acknowledged +=
        checker.transactions.iter().filter(|txn| txn.outcome == Kind::Ok).count();
    checker.check_atomicity(&seen, findings);
    checker.check_order(&last, findings);
    for (tp, up_to) in &up_to {
        checker.check_exactly_once(tp, *up_to, &seen, findings);
    }
}

fn values<'a>(polls: &'a [&'a Poll]) -> impl Iterator<Item = u64> + 'a {
    polls.iter().flat_map(|poll| poll.records.iter().map(|(_, value)| *value))
}

impl<'a> Checker<'a> {
    fn record(&mut self, copied: &'a CopyTransaction, kind: Kind) {
        let Some((_, first)) = copied.wrote.first() else { return };
        let index = match self.by_value.get(first) {
            Some(index) => *index,
            None => {
                self.transactions.push(Transaction { copied, outcome: kind });
                self.transactions.len() - 1
            }
        };
        self.by_value.extend(copied.wrote.iter().map(|(_, value)| (*value, index)));
        if let Some(transaction) = self.transactions.get_mut(index) {
            transaction.outcome = kind;
        }
    }

    /// C5: every visible record belongs to a transaction whose commit was requested earlier.
    fn check_visibility(&self, poll: &Poll, findings: &mut Findings) {
        for (offset, value) in &poll.records {
            let found = self.by_value.get(value).and_then(|found| self.transactions.get(*found));
            let reason = match found.map(|transaction| transaction.outcome) {
                None => "no commit was requested",
                Some(Kind::Fail) => "was aborted",
                Some(_) => continue,
            };
            let (partition, node) = (poll.partition, poll.node);
            let message = format!(
                "node {node} shows {value:x} at {partition}:{offset}, whose transaction {reason}"
            );
            findings.add("C5", message);
        }
    }

    /// C6: a transaction is visible completely or not at all, and completely if its commit was acknowledged.
    fn check_atomicity(&self, seen: &BTreeSet<u64>, findings: &mut Findings) {
        for Transaction { copied, outcome } in &self.transactions {
            let present = copied.wrote.iter().filter(|(_, value)| seen.contains(value)).count();
            let whole = present == copied.wrote.len();
            if !whole && (present > 0 || *outcome == Kind::Ok) {
                let message = format!(
                    "{} copied {}:{}..{} ({outcome:?}): {present} of {} values are there",
                    copied.session,
                    copied.partition,
                    copied.first,
                    copied.next,
                    copied.wrote.len()
                );
                findings.add("C6", message);
            }
        }
    }

    /// C4: the output for one input partition is in input order.
    fn check_order(&self, last: &[&Poll], findings: &mut Findings) {
        for poll in last {
            let mut ends: BTreeMap<(&str, i32), i64> = BTreeMap::new();
            for (offset, value) in &poll.records {
                let found = self.by_value.get(value).and_then(|at| self.transactions.get(*at));
                let Some(Transaction { copied, .. }) = found else { continue };
                let end = ends.entry((&copied.topic, copied.partition)).or_default();
                if copied.first < *end && copied.next != *end {
                    let message = format!(
                        "{}:{offset} is a copy of {}..{}, after one that ends at {end}",
                        poll.partition, copied.first, copied.next
                    );
                    findings.add("C4", message);
                }
                *end = copied.next;
            }
        }
    }

    /// C11: the output covers each input offset below the committed offset exactly once.
    fn check_exactly_once(
        &self,
        tp: &Tp,
        up_to: i64,
        seen: &BTreeSet<u64>,
        findings: &mut Findings,
    ) {
        let in_partition =
            |copied: &&CopyTransaction| copied.topic == tp.0 && copied.partition == tp.1;
        let is_visible =
            |copied: &&CopyTransaction| copied.wrote.iter().any(|(_, value)| seen.contains(value));
        let all = self.transactions.iter().map(|transaction| transaction.copied);
        let mut ranges: Vec<(i64, i64)> = all
            .filter(in_partition)
            .filter(is_visible)
            .map(|copied| (copied.first, copied.next))
            .collect();
        ranges.sort_unstable();
        let mut expected = 0;
        for (first, next) in ranges {
            if first != expected {
                let message =
                    format!("{tp:?}: the next copy starts at {first}, expected {expected}");
                findings.add("C11", message);
            }
            expected = next;
        }
        if expected != up_to {
            let message = format!("{tp:?}: {up_to} is committed, and copies end at {expected}");
            findings.add("C11", message);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::check;

    fn copied(first: i64, next: i64, wrote: &[(i32, u64)]) -> Op {
        let (session, topic, wrote) = ("id".to_owned(), "log".to_owned(), wrote.to_vec());
        Op::Copy(CopyTransaction { session, topic, partition: 0, first, next, wrote })
    }

    fn poll(records: &[(i64, u64)]) -> Poll {
        Poll {
            topic: "copies".to_owned(),
            partition: 0,
            node: 1,
            from: 0,
            records: records.to_vec(),
            high_watermark: 100,
            log_start: 0,
        }
    }

    fn up_to(offset: i64) -> Op {
        Op::CopiedUpTo { topic: "log".to_owned(), partition: 0, offset }
    }

    fn found(ops: Vec<(Kind, Op)>) -> Vec<&'static str> {
        let event = |(kind, op)| Event { t: 0, proc: "c".to_owned(), kind, op };
        let events: Vec<Event> = ops.into_iter().map(event).collect();
        check(&events).violations.iter().map(|violation| violation.check).collect()
    }

    #[test]
    fn an_exactly_once_copy_passes() {
        let (one, two) = (copied(0, 2, &[(0, 1), (0, 2)]), copied(2, 3, &[(0, 3)]));
        let ops = vec![
            (Kind::Invoke, one.clone()),
            (Kind::Ok, one),
            (Kind::Fail, copied(2, 3, &[(0, 9)])),
            (Kind::Invoke, two.clone()),
            (Kind::Info, two),
            (Kind::Ok, Op::FinalCommitted(poll(&[(0, 1), (1, 2), (5, 3)]))),
            (Kind::Ok, up_to(3)),
        ];
        assert_eq!(found(ops), Vec::<&str>::new());
    }

    #[test]
    fn an_aborted_value_and_one_before_its_commit_are_found() {
        let ops = vec![
            (Kind::Fail, copied(0, 1, &[(0, 1)])),
            (Kind::Ok, Op::PollCommitted(poll(&[(0, 1)]))),
            (Kind::Ok, Op::PollCommitted(poll(&[(1, 2)]))),
        ];
        assert_eq!(found(ops), ["C5", "C5"]);
    }

    #[test]
    fn a_torn_transaction_is_found() {
        let torn = copied(0, 2, &[(0, 1), (0, 2)]);
        let ops = vec![
            (Kind::Invoke, torn.clone()),
            (Kind::Info, torn),
            (Kind::Ok, Op::FinalCommitted(poll(&[(0, 1)]))),
            (Kind::Ok, up_to(2)),
        ];
        assert_eq!(found(ops), ["C6"]);
    }

    #[test]
    fn offsets_without_output_and_output_twice_are_found() {
        let one = copied(0, 2, &[(0, 1)]);
        let again = copied(0, 2, &[(0, 5)]);
        let seen = |records: &[(i64, u64)]| (Kind::Ok, Op::FinalCommitted(poll(records)));
        let lost = vec![(Kind::Invoke, one.clone()), seen(&[]), (Kind::Ok, up_to(2))];
        assert_eq!(found(lost), ["C11"]);
        let twice = vec![
            (Kind::Invoke, one),
            (Kind::Invoke, again),
            seen(&[(0, 1), (1, 5)]),
            (Kind::Ok, up_to(2)),
        ];
        assert_eq!(found(twice), ["C11"]);
    }
}
