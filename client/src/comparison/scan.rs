//! Decides whether replicas deliver the same records, from their entries at each offset. It does no I/O.
//!
//! Replicas compact on their own, also while they are read. So a record that some of them lack is only a
//! *suspect*, which a later record with its key clears. Only the keys of suspects are kept in memory.
//!
//! ```text
//! offset      0     1     2     3     4
//! broker 1    a=1   b=1   a=2   c=1   c deleted
//! broker 2          b=1   a=2
//! ```
//!
//! Here offset 2 clears offset 0, and offset 4 remains. Another round reads the logs again, up to their new
//! end, and follows all records with the suspects' keys. It finds no replica left with a value of `c`.
//!
//! A suspect is a difference once it has lasted three rounds. The first sees a replica lack the record. The
//! second reaches every record that can have replaced it there, and finds none. The third still finds the
//! record, so no cleaner has removed its successor meanwhile: a cleaner removes the older record first.
//!
//! If the suspects exceed the memory limit, those with the highest key hashes wait for later rounds.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::verdict::{Delivered, Difference, Key};

/// A bit for each replica, by its index.
type ReplicaSet = u64;
pub(super) const REPLICAS_MAX: usize = ReplicaSet::BITS as usize;

const ROUNDS_TO_CONFIRM: u32 = 3;
/// For one range of key hashes.
const ROUNDS_MAX: u32 = 10;
/// What a tracked key takes beside its bytes, in half-full tree nodes.
const SUSPECT_BYTES: usize = 2 * size_of::<(u64, Suspect)>();

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CleanupPolicy {
    Delete,
    /// With or without `delete`.
    Compact,
}

/// What a replica has at one offset.
#[derive(Clone, Debug)]
pub(super) enum Entry {
    Record(Record),
    Marker { producer: i64, is_abort: bool },
}

#[derive(Clone, Debug)]
pub(super) struct Record {
    /// With the hash of the whole key.
    pub(super) key: Option<(u64, Key)>,
    /// Of its key, value, headers and timestamp.
    pub(super) digest: u64,
    pub(super) is_tombstone: bool,
    /// The producer id, if it is part of a transaction.
    pub(super) transaction: Option<i64>,
    pub(super) is_aborted: bool,
}

impl Record {
    fn shown_key(&self) -> Option<Key> {
        self.key.as_ref().map(|(_, key)| key.clone())
    }

    const fn delivered(&self) -> Delivered {
        Delivered::Record { digest: self.digest, is_transactional: self.transaction.is_some() }
    }
}

/// The last record of a key that any replica delivers.
#[derive(Debug)]
struct Suspect {
    key: Key,
    offset: i64,
    delivered: Delivered,
    is_tombstone: bool,
    /// The replicas that deliver it.
    holders: ReplicaSet,
    /// The replicas whose last record with the key is a value, as far as this round has followed the key.
    with_value: ReplicaSet,
    /// Its offset at the end of the previous round.
    previous: Option<i64>,
    /// In how many rounds it has had that offset.
    rounds: u32,
    /// The replicas that had a value at the end of each of those rounds but the first.
    always_with_value: ReplicaSet,
}

impl Suspect {
    /// Returns whether it remains a suspect.
    fn end_round(&mut self, all: ReplicaSet) -> bool {
        // A later record than the suspect was written after the comparison began.
        let is_replaced = self.previous.is_some_and(|previous| self.offset > previous);
        if self.holders == 0 || self.holders == all || is_replaced {
            return false;
        }
        if self.previous == Some(self.offset) {
            self.rounds += 1;
            self.always_with_value &= self.with_value;
        } else {
            self.rounds = 1;
            self.always_with_value = all;
        }
        self.previous = Some(self.offset);
        self.always_with_value != 0
    }

    fn difference(&self, brokers: &[i32]) -> Difference {
        let delivered = |(index, broker): (usize, &i32)| {
            let has = |set: ReplicaSet| set >> index & 1 == 1;
            let delivered = match (has(self.holders), has(self.with_value)) {
                (true, _) => self.delivered,
                (false, true) => Delivered::OlderValue,
                // The tombstone has expired there.
                (false, false) if self.is_tombstone => self.delivered,
                (false, false) => Delivered::Nothing,
            };
            (*broker, delivered)
        };
        Difference::new(
            self.offset,
            Some(self.key.clone()),
            brokers.iter().enumerate().map(delivered),
        )
    }
}

/// The first difference of a kind that one offset shows, whatever follows. A second round confirms it.
#[derive(Debug, Default)]
struct Conflict {
    found: Option<Difference>,
    previous: Option<i64>,
}

impl Conflict {
    fn is_first(&self, offset: i64) -> bool {
        self.found.as_ref().is_none_or(|found| offset < found.offset)
    }

    /// Returns the difference if it is confirmed.
    fn end_round(&mut self) -> Option<Difference> {
        let found = self.found.take();
        let previous = std::mem::replace(&mut self.previous, found.as_ref().map(|one| one.offset));
        found.filter(|found| previous == Some(found.offset))
    }
}

/// What follows a round.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Next {
    /// See [`super::Comparison::overwritten`].
    Same {
        overwritten: Option<i64>,
    },
    Differs(Difference),
    /// Read again from [`Scan::first_offset`], up to the highest last stable offset of now.
    Round,
    /// Every round had other suspects.
    Unsettled,
}

#[derive(Debug)]
pub(super) struct Scan {
    brokers: Vec<i32>,
    policy: CleanupPolicy,
    /// The rounds that have ended for `hashes`. Only the first adds suspects.
    rounds: u32,
    hashes: RangeInclusive<u64>,
    suspects: BTreeMap<u64, Suspect>,
    bytes: usize,
    bytes_max: usize,
    /// Replicas have different records at an offset, or only some of them hide it as aborted.
    mismatch: Conflict,
    /// A replica delivers a record whose transaction its own marker aborts.
    contradiction: Conflict,
    /// The first delivered record of each transaction without a marker so far, by replica and producer.
    open: BTreeMap<(usize, i64), (i64, Option<Key>)>,
    overwritten: Option<i64>,
}

impl Scan {
    /// Takes between one and [`REPLICAS_MAX`] brokers.
    pub(super) fn new(brokers: Vec<i32>, policy: CleanupPolicy, bytes_max: usize) -> Self {
        assert!((1..=REPLICAS_MAX).contains(&brokers.len()));
        Self {
            brokers,
            policy,
            rounds: 0,
            hashes: 0..=u64::MAX,
            suspects: BTreeMap::new(),
            bytes: 0,
            bytes_max,
            mismatch: Conflict::default(),
            contradiction: Conflict::default(),
            open: BTreeMap::new(),
            overwritten: None,
        }
    }

    const fn all(&self) -> ReplicaSet {
        ReplicaSet::MAX >> (REPLICAS_MAX - self.brokers.len())
    }

    /// The next round needs no earlier offsets.
    pub(super) fn first_offset(&self) -> i64 {
        let conflicts = [self.mismatch.previous, self.contradiction.previous];
        conflicts.into_iter().flatten().min().filter(|_| self.suspects.is_empty()).unwrap_or(0)
    }

    /// Notes that retention has deleted offsets before they were read, and perhaps markers with them.
    pub(super) fn skip_deleted(&mut self) {
        self.open.clear();
    }

    /// Takes each replica's entry at the next offset at which any has one.
    pub(super) fn add(&mut self, offset: i64, row: &[Option<Entry>]) {
        let mut holders = 0;
        let mut first: Option<&Record> = None;
        let mut is_mismatch = false;
        for (index, entry) in row.iter().enumerate() {
            match entry {
                Some(Entry::Record(record)) if !record.is_aborted => {
                    holders |= 1 << index;
                    is_mismatch |= first.get_or_insert(record).digest != record.digest;
                    if let Some(producer) = record.transaction {
                        let begin = || (offset, record.shown_key());
                        self.open.entry((index, producer)).or_insert_with(begin);
                    }
                }
                Some(Entry::Marker { producer, is_abort }) => {
                    is_mismatch = true;
                    self.end_transaction(index, *producer, *is_abort);
                }
                Some(Entry::Record(_)) => is_mismatch = true,
                None => {}
            }
        }
        let Some(record) = first else { return };
        let is_uncompacted = self.policy == CleanupPolicy::Delete;
        // The cleaner drops records without a key.
        if is_mismatch || (is_uncompacted && holders != self.all() && record.key.is_none()) {
            self.add_mismatch(offset, record, row);
        }
        if let Some((hash, key)) = &record.key {
            if is_uncompacted && holders != self.all() {
                self.overwritten.get_or_insert(offset);
            }
            self.follow_key((*hash, key), offset, record, holders);
        }
    }

    fn end_transaction(&mut self, index: usize, producer: i64, is_abort: bool) {
        let Some((offset, key)) = self.open.remove(&(index, producer)) else { return };
        // The next comparison, without this replica, finds others that have the same fault.
        if is_abort && self.contradiction.is_first(offset) {
            let side = (self.brokers[index], Delivered::AbortedRecord);
            self.contradiction.found = Some(Difference::new(offset, key, [side]));
        }
    }

    fn add_mismatch(&mut self, offset: i64, record: &Record, row: &[Option<Entry>]) {
        if !self.mismatch.is_first(offset) {
            return;
        }
        let has_aborted =
            row.iter().any(|entry| matches!(entry, Some(Entry::Record(one)) if one.is_aborted));
        let delivered = row.iter().map(|entry| match entry {
            Some(Entry::Record(record)) if !record.is_aborted => record.delivered(),
            // The cleaner removes aborted records.
            _ if has_aborted => Delivered::HiddenAsAborted,
            _ => Delivered::Nothing,
        });
        let sides = self.brokers.iter().copied().zip(delivered);
        self.mismatch.found = Some(Difference::new(offset, record.shown_key(), sides));
    }

    fn follow_key(&mut self, (hash, key): (u64, &Key), offset: i64, record: &Record, holders: u64) {
        if self.rounds == 0 && holders == self.all() {
            let cleared = self.suspects.remove(&hash);
            self.bytes -= cleared.map_or(0, |suspect| SUSPECT_BYTES + suspect.key.bytes.len());
            return;
        }
        if self.rounds == 0 && self.hashes.contains(&hash) {
            self.add_suspect(hash, key);
        }
        let Some(suspect) = self.suspects.get_mut(&hash) else { return };
        suspect.offset = offset;
        suspect.delivered = record.delivered();
        suspect.is_tombstone = record.is_tombstone;
        suspect.holders = holders;
        match record.is_tombstone {
            true => suspect.with_value &= !holders,
            false => suspect.with_value |= holders,
        }
    }

    fn add_suspect(&mut self, hash: u64, key: &Key) {
        self.suspects.entry(hash).or_insert_with(|| {
            self.bytes += SUSPECT_BYTES + key.bytes.len();
            Suspect {
                key: key.clone(),
                offset: 0,
                delivered: Delivered::Nothing,
                is_tombstone: false,
                holders: 0,
                with_value: 0,
                previous: None,
                rounds: 0,
                always_with_value: 0,
            }
        });
        while self.bytes > self.bytes_max
            && self.suspects.len() > 1
            && let Some((highest, suspect)) = self.suspects.pop_last()
        {
            self.bytes -= SUSPECT_BYTES + suspect.key.bytes.len();
            self.hashes = *self.hashes.start()..=highest - 1;
        }
    }

    pub(super) fn end_round(&mut self) -> Next {
        let all = self.all();
        self.rounds += 1;
        self.open.clear();
        self.suspects.retain(|_, suspect| suspect.end_round(all));
        let mismatch = self.mismatch.end_round();
        // It comes first, because it proves which replica is wrong.
        if let Some(difference) = self.contradiction.end_round() {
            return Next::Differs(difference);
        }
        let first = self.suspects.values().min_by_key(|suspect| suspect.offset);
        let first = first.filter(|one| self.mismatch.previous.is_none_or(|at| one.offset < at));
        let confirmed = match first {
            Some(suspect) if suspect.rounds < ROUNDS_TO_CONFIRM => None,
            Some(suspect) => Some(suspect.difference(&self.brokers)),
            None => mismatch,
        };
        if let Some(difference) = confirmed {
            return Next::Differs(difference);
        }
        for suspect in self.suspects.values_mut() {
            suspect.holders = 0;
            suspect.with_value = 0;
        }
        let has_conflict = self.mismatch.previous.or(self.contradiction.previous).is_some();
        if has_conflict || !self.suspects.is_empty() {
            return if self.rounds < ROUNDS_MAX { Next::Round } else { Next::Unsettled };
        }
        let Some(next_hash) = self.hashes.end().checked_add(1) else {
            return Next::Same { overwritten: self.overwritten };
        };
        self.hashes = next_hash..=u64::MAX;
        self.rounds = 0;
        self.bytes = 0;
        Next::Round
    }
}

#[cfg(test)]
mod tests;
