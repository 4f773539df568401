//! Compares the committed records of a partition and its source: offsets, timestamps, keys, values, headers.
//!
//! Clusters compact independently. So in a compacted topic one side may lack a tombstone, or a record whose
//! key has a later one. Memory grows only with the keys for which that later record is still to come.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use ottla_protocol::model::{Offset, Timestamp};
use ottla_protocol::records::TimestampType;

use crate::admin::Verdict;
use crate::batches::{Fetched, is_written_back};

/// About 200 MB.
const UNMATCHED_MAX: usize = 5_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Local,
    Source,
}

#[derive(Clone, Copy, Debug)]
struct Digest {
    offset: Offset,
    key: Option<u64>,
    content: u64,
    /// `None` if the source assigned a new one during a reversal.
    timestamp: Option<Timestamp>,
    is_tombstone: bool,
}

#[derive(Debug)]
struct Reader {
    records: VecDeque<Digest>,
    next: Offset,
    /// Any record that made compaction remove a compared one lies below this offset.
    end: Offset,
}

#[derive(Debug)]
pub struct Comparison {
    range: Range<Offset>,
    by_key: bool,
    readers: [Reader; 2],
    /// By key, the records that only one side has.
    unmatched: BTreeMap<u64, (Offset, Side)>,
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn only_on(offset: Offset, side: Side) -> Verdict {
    Verdict::Differs(match side {
        Side::Local => format!("only this cluster has the record at offset {offset}"),
        Side::Source => format!("only the source has the record at offset {offset}"),
    })
}

impl Comparison {
    #[must_use]
    pub fn new(range: Range<Offset>, by_key: bool) -> Self {
        let reader = || Reader { records: VecDeque::new(), next: range.start, end: range.end };
        Self { readers: [reader(), reader()], range, by_key, unmatched: BTreeMap::new() }
    }

    /// The side that is behind, unless both are read to their ends.
    fn lagging(&self) -> Option<(Side, Offset)> {
        let sides = [Side::Local, Side::Source].into_iter().zip(&self.readers);
        let unread = sides.filter(|(_, reader)| reader.next < reader.end);
        unread.map(|(side, reader)| (side, reader.next)).min_by_key(|(_, next)| *next)
    }

    /// Where to fetch next, with `read_committed`. The error is the result.
    pub fn next_fetch(&mut self) -> Result<(Side, Offset), Verdict> {
        let lagging = self.lagging();
        self.merge(lagging.map_or(Offset(i64::MAX), |(_, next)| next))?;
        match lagging {
            Some((side, next)) if next < self.range.end || !self.unmatched.is_empty() => {
                Ok((side, next))
            }
            _ => {
                let first = self.unmatched.values().min_by_key(|(offset, _)| *offset);
                Err(first.map_or(Verdict::Same, |(offset, side)| only_on(*offset, *side)))
            }
        }
    }

    /// Adds the response to [`Self::next_fetch`], and returns whether it had a batch.
    pub fn add(&mut self, side: Side, fetched: &Fetched) -> Result<bool, String> {
        let reader = &mut self.readers[side as usize];
        let from = reader.next;
        let (batches, next) = fetched.committed(from)?;
        for batch in batches {
            let is_restamped = is_written_back(&batch.header)
                && batch.header.attributes.timestamp_type() == TimestampType::LogAppendTime;
            for record in &batch.records()? {
                let record = record.map_err(|error| error.to_string())?;
                reader.records.extend((record.offset >= from).then(|| {
                    Digest {
                        offset: record.offset,
                        key: record.key.map(hash),
                        content: record
                            .headers()
                            .flatten()
                            .fold(hash(record.value), |all, one| hash((all, one))),
                        timestamp: (!is_restamped).then_some(record.timestamp),
                        is_tombstone: record.value.is_none(),
                    }
                }));
            }
        }
        if from < self.range.end {
            reader.end = reader.end.max(fetched.last_stable);
        }
        reader.next = next;
        Ok(next > from)
    }

    /// Compaction has removed the rest of this side.
    pub fn finish(&mut self, side: Side) {
        let reader = &mut self.readers[side as usize];
        reader.next = reader.end;
    }

    /// Retention has deleted the records below `start` on one side.
    pub fn skip_to(&mut self, start: Offset) {
        self.unmatched.retain(|_, (offset, _)| *offset >= start);
        for reader in &mut self.readers {
            reader.records.retain(|record| record.offset >= start);
            reader.next = reader.next.max(start);
        }
    }

    fn merge(&mut self, below: Offset) -> Result<(), Verdict> {
        loop {
            let fronts = self.readers.iter().filter_map(|reader| reader.records.front());
            let Some(offset) = fronts.map(|record| record.offset).min().filter(|at| *at < below)
            else {
                return Ok(());
            };
            let pair = self
                .readers
                .each_mut()
                .map(|reader| reader.records.pop_front_if(|one| one.offset == offset));
            let is_compared = offset < self.range.end;
            match pair {
                [Some(own), None] if is_compared => self.add_unmatched(own, Side::Local)?,
                [None, Some(theirs)] if is_compared => self.add_unmatched(theirs, Side::Source)?,
                [Some(own), Some(theirs)] if is_compared && !own.matches(&theirs) => {
                    return Err(Verdict::Differs(format!("the records at offset {offset} differ")));
                }
                _ => {
                    for key in pair.iter().flatten().filter_map(|record| record.key) {
                        self.unmatched.remove(&key);
                    }
                }
            }
        }
    }

    fn add_unmatched(&mut self, record: Digest, side: Side) -> Result<(), Verdict> {
        if !self.by_key {
            return Err(only_on(record.offset, side));
        }
        // Compaction drops records without a key.
        let Some(key) = record.key else { return Ok(()) };
        if !record.is_tombstone {
            self.unmatched.insert(key, (record.offset, side));
        } else if self.unmatched.get(&key).is_some_and(|(_, holder)| *holder == side) {
            self.unmatched.remove(&key);
        }
        if self.unmatched.len() > UNMATCHED_MAX {
            return Err(Verdict::Unknown(format!(
                "over {UNMATCHED_MAX} keys are compacted on one side only; run `ottla topic compact`"
            )));
        }
        Ok(())
    }
}

/// The source's offsets that a comparison leaves out, apart from the lag.
#[derive(Clone, Debug)]
pub struct Omitted {
    /// Before this cluster's log start offset.
    pub missing: Range<Offset>,
    /// Copied, but after the start of an open transaction.
    pub unstable: Range<Offset>,
    /// After the cutover.
    pub late: Range<Offset>,
    /// Clients deleted the missing offsets in this cluster, while it took the topic's writes.
    pub were_deleted_here: bool,
}

impl Omitted {
    #[must_use]
    pub fn count(&self) -> i64 {
        [&self.missing, &self.unstable, &self.late]
            .iter()
            .map(|range| range.end.since(range.start).max(0))
            .sum()
    }

    /// The verdict for the whole partition, given that for the compared offsets.
    #[must_use]
    pub fn apply(&self, compared: Verdict) -> Verdict {
        let text =
            |range: &Range<Offset>| format!("offsets {} to {}", range.start, range.end.plus(-1));
        match compared {
            Verdict::Same if !self.missing.is_empty() && !self.were_deleted_here => {
                Verdict::Differs(format!("only the source has {}", text(&self.missing)))
            }
            Verdict::Same if !self.unstable.is_empty() => Verdict::Unknown(format!(
                "{} were not compared, because a transaction is open there",
                text(&self.unstable)
            )),
            Verdict::Same if !self.late.is_empty() => Verdict::Unknown(format!(
                "the source has {} after the cutover, which were not copied",
                text(&self.late)
            )),
            verdict => verdict,
        }
    }
}

impl Digest {
    fn matches(&self, other: &Self) -> bool {
        (self.key, self.content) == (other.key, other.content)
            && self.timestamp.zip(other.timestamp).is_none_or(|(own, theirs)| own == theirs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batches::tests::fetched;

    /// Compares offsets 0 to 4.
    fn compare(local: &str, source: &str, by_key: bool) -> Verdict {
        let mut comparison = Comparison::new(Offset(0)..Offset(5), by_key);
        loop {
            let side = match comparison.next_fetch() {
                Ok((side, _)) => side,
                Err(verdict) => return verdict,
            };
            if !comparison.add(side, &fetched([local, source][side as usize], 9)).unwrap() {
                comparison.finish(side);
            }
        }
    }

    #[test]
    fn without_compaction_every_record_must_match() {
        assert_eq!(compare("0:a=1 4:a=2", "0:a=1 4:a=2 5:b=1", false), Verdict::Same);
        assert_eq!(compare("4:a=2", "0:a=1 4:a=2", false), only_on(Offset(0), Side::Source));
        assert!(matches!(compare("4:a=2", "4:a=3", false), Verdict::Differs(_)));
    }

    #[test]
    fn records_that_were_deleted_here_before_a_failback_are_no_difference() {
        let none = Offset(9)..Offset(9);
        let omitted = |were_deleted_here| Omitted {
            missing: Offset(0)..Offset(4),
            unstable: none.clone(),
            late: none.clone(),
            were_deleted_here,
        };
        assert!(matches!(omitted(false).apply(Verdict::Same), Verdict::Differs(_)));
        assert_eq!((omitted(true).apply(Verdict::Same), omitted(true).count()), (Verdict::Same, 4));
    }

    #[test]
    fn compactions_may_differ_but_no_deleted_key_survives() {
        assert_eq!(compare("0:a=1 1:b=1 2:b 4:a=2", "3:a=9 4:a=2", true), Verdict::Same);
        assert_eq!(compare("0:a=1 4:b=1", "4:b=1 7:a=2", true), Verdict::Same);
        assert_eq!(compare("0:a=1 4:b=1", "4:b=1", true), only_on(Offset(0), Side::Local));
        assert_eq!(compare("0:a=1 4:b=1", "2:a 4:b=1", true), only_on(Offset(0), Side::Local));
    }
}
