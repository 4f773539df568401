//! The safety checks of one partition: what was sent, acknowledged and read, and which losses are excused.
//!
//! Unlike `check::log`, it allows the loss of single records and the reuse of their offsets. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::records::KeySpace;
use crate::check::Violation;
use crate::client::Isolation;
use crate::payload::FOREIGN;

/// How far a record's transaction got.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Transaction {
    None,
    /// Open or aborted.
    Uncommitted,
    CommitRequested,
    Committed,
}

#[derive(Debug)]
struct Record {
    producer: i64,
    transaction: Transaction,
    /// Each offset at which it was acknowledged or read, with the time at which that first happened.
    offsets: BTreeMap<i64, u64>,
    was_read_committed: bool,
    has_no_copy: bool,
    /// A broker may have appended it several times, and in any order with others.
    may_repeat: bool,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// Lower values were sent to a deleted topic of the same name, and may arrive late.
    first_value: u64,
    /// Of a compacted topic.
    keys: Option<KeySpace>,
    records: BTreeMap<u64, Record>,
    values_by_key: BTreeMap<u64, Vec<u64>>,
    /// The highest offset of each key among the values that arrived late.
    late_keys: BTreeMap<u64, i64>,
    /// A coordinator has lost decisions, so a marker may differ from the outcome that its producer knows.
    doubts_outcomes: bool,
    foreign_offsets: BTreeSet<i64>,
    /// The offsets that a page has passed without returning a record.
    skipped_offsets: BTreeSet<i64>,
    /// The highest offset in a DeleteRecords request.
    trimmed_before: i64,
    /// The highest value that is old enough for retention.
    last_expired: u64,
    /// The first offset and the last value of each loss that an unclean election announced.
    accepted_losses: Vec<(i64, u64)>,
    /// The same for the transactions that it aborted, which may have been committed.
    aborted_by_elections: Vec<(i64, u64)>,
}

impl Ledger {
    pub(super) fn new(first_value: u64, keys: Option<KeySpace>) -> Self {
        Self { first_value, keys, ..Self::default() }
    }

    pub(super) fn send(&mut self, value: u64, producer: i64, transaction: Transaction) {
        let offsets = BTreeMap::new();
        let record = Record {
            producer,
            transaction,
            offsets,
            was_read_committed: false,
            has_no_copy: false,
            may_repeat: false,
        };
        self.records.insert(value, record);
        if let Some(keys) = self.keys {
            self.values_by_key.entry(keys.key_of(value)).or_default().push(value);
        }
    }

    pub(super) fn send_at_least_once(&mut self, value: u64) {
        // No other record has this producer, so no order is expected.
        self.send(value, -value.cast_signed(), Transaction::None);
        self.records.entry(value).and_modify(|record| record.may_repeat = true);
    }

    pub(super) fn set_transaction(&mut self, value: u64, transaction: Transaction) {
        self.records.entry(value).and_modify(|record| record.transaction = transaction);
    }

    pub(super) fn acknowledge(&mut self, value: u64, offset: i64, now: u64) {
        if let Some(record) = self.records.get_mut(&value) {
            record.offsets.entry(offset).or_insert(now);
        } else if value == FOREIGN || value >= self.first_value {
            self.foreign_offsets.insert(offset);
        } else if let Some(keys) = self.keys {
            let last = self.late_keys.entry(keys.key_of(value)).or_default();
            *last = offset.max(*last);
        }
    }

    /// A record that a consumer got must last like an acknowledged one.
    pub(super) fn read(&mut self, records: &[(i64, u64)], isolation: Isolation, now: u64) {
        for &(offset, value) in records {
            self.acknowledge(value, offset, now);
            if isolation == Isolation::ReadCommitted {
                self.records.entry(value).and_modify(|record| record.was_read_committed = true);
            }
        }
    }

    /// A broker has given these as all committed records among the offsets.
    pub(super) fn read_page(&mut self, offsets: Range<i64>, records: &[(i64, u64)], now: u64) {
        self.read(records, Isolation::ReadCommitted, now);
        let is_skipped = |offset: &i64| records.iter().all(|(returned, _)| returned != offset);
        self.skipped_offsets.extend(offsets.filter(is_skipped));
    }

    pub(super) const fn doubt_outcomes(&mut self) {
        self.doubts_outcomes = true;
    }

    pub(super) fn trim(&mut self, before: i64) {
        self.trimmed_before = self.trimmed_before.max(before);
    }

    pub(super) const fn expire(&mut self, last_value: u64) {
        self.last_expired = last_value;
    }

    pub(super) const fn is_expired(&self, value: u64) -> bool {
        value <= self.last_expired
    }

    pub(super) const fn has_expired_records(&self) -> bool {
        self.last_expired > 0
    }

    pub(super) fn values(&self) -> BTreeSet<u64> {
        self.records.keys().copied().collect()
    }

    pub(super) fn excuse(&mut self, values: &BTreeSet<u64>) {
        for value in values {
            self.records.entry(*value).and_modify(|record| record.has_no_copy = true);
        }
    }

    /// Accepts the loss that the message of an unclean election announces, of values up to `last_value`.
    pub(super) fn accept_loss(&mut self, message: &str, last_value: u64) {
        if announces_loss(message) {
            let rest = message.split_once("records from offset ").map(|(_, rest)| rest);
            let from = rest.and_then(|rest| rest.split(' ').next()?.parse().ok());
            let from = from.filter(|_| !message.contains("more records may be missing"));
            self.accepted_losses.push((from.unwrap_or(0), last_value));
            let named = message.split_once("ABORTS").map_or("", |(_, named)| named);
            let firsts = named.split("from offset ").skip(1);
            let firsts =
                firsts.filter_map(|rest| rest.split([',', ' ']).next()?.parse::<i64>().ok());
            self.aborted_by_elections.extend(firsts.map(|first| (first, last_value)));
        }
    }

    /// Accepts that the log has gone back to this offset, and lost the later values up to `last_value`.
    pub(super) fn roll_back(&mut self, offset: i64, last_value: u64) {
        self.accepted_losses.push((offset, last_value));
    }

    /// Whether an operator has accepted the loss of this record.
    fn was_given_up(&self, value: u64, offset: i64) -> bool {
        self.accepted_losses.iter().any(|(from, last)| offset >= *from && value <= *last)
    }

    fn is_excused(&self, value: u64, offset: i64) -> bool {
        self.is_trimmed(offset) || self.may_be_lost(value, offset)
    }

    pub(super) const fn is_trimmed(&self, offset: i64) -> bool {
        offset < self.trimmed_before
    }

    /// The highest offset at which DeleteRecords and retention may let the log start.
    pub(super) fn log_start_max(&self) -> i64 {
        let recent = self.records.range(self.last_expired + 1..).flat_map(|(value, record)| {
            record.offsets.keys().copied().filter(|offset| !self.may_be_lost(*value, *offset))
        });
        let expired_before = match self.has_expired_records() {
            true => recent.min().unwrap_or(i64::MAX),
            false => 0,
        };
        self.trimmed_before.max(expired_before)
    }

    pub(super) const fn is_compacted(&self) -> bool {
        self.keys.is_some()
    }

    pub(super) fn is_uncommitted(&self, value: u64) -> bool {
        self.records
            .get(&value)
            .is_some_and(|record| record.transaction == Transaction::Uncommitted)
    }

    /// The offset and value of each record that is known to have been committed.
    pub(super) fn committed(&self) -> Vec<(i64, u64)> {
        let mut all = Vec::new();
        for (value, record) in &self.records {
            if matches!(record.transaction, Transaction::None | Transaction::Committed) {
                all.extend(record.offsets.keys().map(|offset| (*offset, *value)));
            }
        }
        all
    }

    /// Whether a fault or an unclean election may have lost any record.
    pub(super) fn has_loss(&self) -> bool {
        !self.accepted_losses.is_empty() || self.records.values().any(|record| record.has_no_copy)
    }

    pub(super) fn may_be_lost(&self, value: u64, offset: i64) -> bool {
        let Some(record) = self.records.get(&value) else { return true };
        let covers = |(from, last): &(i64, u64)| offset >= *from && value <= *last;
        record.has_no_copy
            || self.was_given_up(value, offset)
            || (record.transaction != Transaction::None
                && self.aborted_by_elections.iter().any(covers))
    }

    /// Whether compaction may have removed the record. A later record is checked in its turn, and `model` checks
    /// that no older value outlasts a tombstone.
    pub(super) fn may_be_compacted(&self, value: u64, offset: i64) -> bool {
        let Some(keys) = self.keys else { return false };
        let key = keys.key_of(value);
        let replaces = |other: &u64| {
            let record = &self.records[other];
            let may_be_committed = record.transaction != Transaction::Uncommitted;
            // Such a record may have come and gone without any client seeing its offset.
            let may_be_unseen = keys.is_tombstone(*other) || record.has_no_copy;
            let last = record.offsets.keys().next_back();
            (may_be_committed || self.doubts_outcomes)
                && (last.is_some_and(|last| *last > offset)
                    || may_be_unseen && (last.is_none() || record.may_repeat))
        };
        let is_in_transaction = |record: &Record| record.transaction != Transaction::None;
        keys.is_tombstone(value)
            || self.doubts_outcomes && self.records.get(&value).is_some_and(is_in_transaction)
            || self.late_keys.get(&key).is_some_and(|last| *last > offset)
            || self.values_by_key.get(&key).is_some_and(|values| values.iter().rev().any(replaces))
    }

    /// Checks everything against the final log. With `read_uncommitted`, aborted records may have been read.
    pub(super) fn check(&mut self, log: &[(i64, u64)], isolation: Isolation) -> Vec<Violation> {
        self.read(log, isolation, u64::MAX);
        let mut found = BTreeMap::<&'static str, Vec<String>>::new();
        let mut add = |check, text| found.entry(check).or_default().push(text);
        self.foreign_offsets.iter().for_each(|at| add("safety-payload", format!("offset {at}")));
        let (mut kept, mut latest) = (BTreeMap::new(), BTreeMap::new());
        // After a loss, other records take the same offsets.
        let checks_pages = isolation == Isolation::ReadCommitted && !self.has_loss();
        for &(offset, value) in log {
            // The replica that served the page may have compacted more than this one.
            if checks_pages
                && self.skipped_offsets.contains(&offset)
                && !self.may_be_compacted(value, offset)
            {
                add("safety-skipped", format!("value {value} at offset {offset}"));
            }
            let Some(record) = self.records.get(&value) else { continue };
            let is_reordered = latest.insert(record.producer, value) > Some(value);
            // An election that takes records back from the store does not remember their producers.
            let may_repeat = |first: &i64| record.may_repeat || self.was_given_up(value, *first);
            if let Some(first) = kept.insert(value, offset).filter(|first| !may_repeat(first)) {
                add("safety-duplicate", format!("value {value} at offsets {first} and {offset}"));
            } else if is_reordered && !self.is_excused(value, offset) {
                add("safety-order", format!("value {value} at offset {offset}"));
            }
        }
        let start = log.first().map_or(i64::MAX, |(offset, _)| *offset);
        let log: BTreeSet<_> = log.iter().copied().collect();
        for (&value, record) in &self.records {
            let must_last = match record.transaction {
                Transaction::None | Transaction::Committed => true,
                Transaction::CommitRequested => record.was_read_committed,
                Transaction::Uncommitted => false,
            };
            if !must_last && record.was_read_committed && isolation == Isolation::ReadCommitted {
                add("safety-aborted-read", format!("value {value} at {:?}", record.offsets.keys()));
            }
            for (&offset, at) in record.offsets.iter().filter(|_| must_last) {
                if !log.contains(&(offset, value))
                    && !self.is_excused(value, offset)
                    && (offset >= start || !self.is_expired(value))
                    && !self.may_be_compacted(value, offset)
                {
                    add(
                        "safety-lost",
                        format!("value {value} at offset {offset}, seen at {at} ms"),
                    );
                }
            }
        }
        let summarize = |(check, all): (_, Vec<String>)| Violation {
            check,
            message: format!("{} records, from {} to {}", all.len(), all[0], all[all.len() - 1]),
        };
        found.into_iter().map(summarize).collect()
    }
}

pub(super) fn announces_loss(election_message: &str) -> bool {
    !election_message.starts_with("nothing is lost")
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: [(i64, u64); 3] = [(0, 1), (1, 2), (2, 13)];

    /// All records have one key.
    const VALUES: KeySpace = KeySpace { keys: 1, tombstone_percent: 0 };
    const TOMBSTONES: KeySpace = KeySpace { tombstone_percent: 100, ..VALUES };

    fn acknowledged() -> Ledger {
        acknowledged_with(None)
    }

    fn acknowledged_with(keys: Option<KeySpace>) -> Ledger {
        let mut ledger = Ledger::new(1, keys);
        for (offset, value) in LOG {
            ledger.send(value, 7, Transaction::None);
            ledger.acknowledge(value, offset, 0);
        }
        ledger
    }

    fn failed(ledger: &mut Ledger, log: &[(i64, u64)]) -> Vec<&'static str> {
        ledger.check(log, Isolation::ReadCommitted).iter().map(|one| one.check).collect()
    }

    #[test]
    fn only_a_record_without_a_copy_may_be_lost() {
        let mut ledger = acknowledged();
        assert!(failed(&mut ledger, &LOG).is_empty());
        ledger.excuse(&BTreeSet::from([13]));
        assert!(failed(&mut ledger, &LOG[..2]).is_empty());
        assert_eq!(failed(&mut ledger, &LOG[..1]), ["safety-lost"]);
    }

    #[test]
    fn an_election_excuses_only_the_loss_that_it_announces() {
        let (mut ledger, message) = (acknowledged(), "any records from offset 2 on are LOST");
        ledger.accept_loss("nothing is lost: 1 has every committed record", 99);
        ledger.accept_loss(message, 12);
        assert_eq!(failed(&mut ledger, &LOG[..2]), ["safety-lost"]);
        ledger.accept_loss(message, 13);
        assert!(failed(&mut ledger, &LOG[..2]).is_empty());
        assert_eq!(failed(&mut ledger, &LOG[..1]), ["safety-lost"]);
    }

    #[test]
    fn only_a_record_that_an_election_gave_up_may_be_written_again() {
        let repeated = [&LOG[..], &[(3, 13)]].concat();
        let mut ledger = acknowledged();
        ledger.accept_loss("any records from offset 3 on are LOST", 13);
        assert_eq!(failed(&mut ledger, &repeated), ["safety-duplicate"]);
        ledger.accept_loss("any records from offset 2 on are LOST", 13);
        assert!(failed(&mut ledger, &repeated).is_empty());
    }

    #[test]
    fn an_election_excuses_only_the_transactions_that_it_names() {
        let mut ledger = acknowledged();
        for value in [1, 2] {
            ledger.set_transaction(value, Transaction::Committed);
        }
        ledger.accept_loss("records from offset 3 on. It ABORTS: producer 7 from offset 1", 99);
        assert!(failed(&mut ledger, &[LOG[0], LOG[2]]).is_empty());
        assert_eq!(failed(&mut ledger, &LOG[1..]), ["safety-lost"]);
        assert_eq!(failed(&mut ledger, &LOG[..2]), ["safety-lost"]);
    }

    #[test]
    fn trimming_excuses_only_its_records() {
        let mut ledger = Ledger { trimmed_before: 1, ..acknowledged() };
        assert!(failed(&mut ledger, &LOG[1..]).is_empty());
        assert_eq!(failed(&mut ledger, &LOG[2..]), ["safety-lost"]);
    }

    #[test]
    fn compaction_excuses_only_tombstones_and_what_a_committed_record_replaces() {
        assert!(failed(&mut acknowledged_with(Some(TOMBSTONES)), &[]).is_empty());
        let mut ledger = acknowledged_with(Some(VALUES));
        assert!(failed(&mut ledger, &LOG[2..]).is_empty());
        ledger.send(14, 8, Transaction::Uncommitted);
        ledger.acknowledge(14, 3, 0);
        assert_eq!(failed(&mut ledger, &LOG[..2]), ["safety-lost"]);
    }

    #[test]
    fn retention_excuses_only_old_records_before_the_start() {
        let mut ledger = acknowledged();
        ledger.expire(2);
        assert!(failed(&mut ledger, &LOG[2..]).is_empty());
        assert_eq!(failed(&mut ledger, &[]), ["safety-lost"]);
        assert_eq!(failed(&mut ledger, &[LOG[0], LOG[2]]), ["safety-lost"]);
    }

    #[test]
    fn a_record_sent_at_least_once_may_repeat_but_must_last() {
        let mut ledger = acknowledged();
        ledger.send_at_least_once(5);
        ledger.acknowledge(5, 4, 0);
        assert_eq!(failed(&mut ledger, &[&LOG[..], &[(3, 5)]].concat()), ["safety-lost"]);
        assert!(failed(&mut ledger, &[&LOG[..], &[(3, 5), (4, 5)]].concat()).is_empty());
    }

    #[test]
    fn a_page_must_not_pass_a_committed_record() {
        let mut ledger = acknowledged();
        ledger.read_page(1..5, &LOG[1..], 0);
        assert!(failed(&mut ledger, &LOG).is_empty());
        ledger.read_page(0..2, &LOG[1..2], 0);
        assert_eq!(failed(&mut ledger, &LOG), ["safety-skipped"]);
        let mut compacted = acknowledged_with(Some(VALUES));
        compacted.read_page(0..2, &[], 0);
        assert!(failed(&mut compacted, &LOG).is_empty());
        compacted.read_page(2..3, &[], 0);
        assert_eq!(failed(&mut compacted, &LOG), ["safety-skipped"]);
    }

    #[test]
    fn a_record_that_must_not_be_in_the_log_is_found() {
        for (value, check) in [
            (13, "safety-duplicate"),
            (5, "safety-order"),
            (14, "safety-aborted-read"),
            (FOREIGN, "safety-payload"),
        ] {
            let mut ledger = acknowledged();
            ledger.send(5, 7, Transaction::None);
            ledger.send(14, 8, Transaction::Uncommitted);
            assert_eq!(failed(&mut ledger, &[&LOG[..], &[(3, value)]].concat()), [check]);
        }
    }
}
