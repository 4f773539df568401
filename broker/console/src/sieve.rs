//! Looking through fetched batches, at the broker that has them.
//!
//! Owns: which records of a partition's answer are shown, and the form in which a leader gives those alone to
//! the broker with the page: a search sends no log over the links that replication needs. Pure. Never:
//! fetches, or asks for a right; it gets what the user's own Fetch gave.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use kafka_protocol::messages::FetchResponse;
use kafka_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::records::{Batch, BatchIter, ControlRecord, ControlType, EndTxnMarker};
use serde::{Deserialize, Serialize};

use crate::find::{Find, Needle};
use crate::frame;
use crate::shown::{Ended, ShownRecord};
use crate::span::Span;

/// Of the Fetch whose answer is looked through.
pub(crate) const FETCH_VERSION: i16 = 12;
/// The tagged field of a partition that stands in the place of its records. Kafka counts its own from 0.
const SIFTED: i32 = 10_000;
/// About the size of all matches of one Fetch response.
const FOUND_BYTES_MAX: usize = 1024 * 1024;
/// Matches of one partition, however many partitions share the limit: a single odd timestamp should not
/// decide where the partition stands in the list.
const PARTITION_ROWS_MIN: usize = 4;
/// A compressed batch may grow to this.
pub(crate) const BATCH_BYTES_MAX: usize = 256 * 1024 * 1024;
const MARKER_BYTES_MAX: usize = 64 * 1024;

/// What is wanted of the records that a Fetch gives.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Sieve {
    pub(crate) find: Find,
    /// Matches that the partitions of one response share.
    pub(crate) limit: usize,
    /// Keeps the last matches of a span instead of the first.
    pub(crate) backwards: bool,
    /// Whether they lie beyond the last stable offset.
    pub(crate) is_open: bool,
    pub(crate) spans: BTreeMap<i32, Span>,
}

/// What is left of one partition's batches.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sifted {
    /// In offset order.
    pub(crate) records: Vec<ShownRecord>,
    /// Earlier matches were dropped to keep the last ones.
    pub(crate) has_older: bool,
    /// Timestamps of the first and the last record looked at.
    pub(crate) first_time: Option<i64>,
    pub(crate) last_time: Option<i64>,
    /// Records looked at, and their bytes.
    pub(crate) seen: u64,
    pub(crate) bytes: usize,
    /// The offset after them.
    pub(crate) next: i64,
}

/// Whether a partition's answer has batches, or what is left of them.
pub(crate) fn has_records(data: &PartitionData) -> bool {
    data.unknown_tagged_fields.contains_key(&SIFTED)
        || data.records.as_ref().is_some_and(|records| !records.is_empty())
}

/// How many partitions of a response have records, and so share its limits.
pub(crate) fn partitions_with_records(response: &FetchResponse) -> usize {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.filter(|data| has_records(data)).count()
}

/// The matches of one partition, within its part of the limits.
struct Matches {
    rows: VecDeque<ShownRecord>,
    bytes: usize,
    rows_max: usize,
    bytes_max: usize,
}

impl Matches {
    fn new(limit: usize, partitions: usize) -> Self {
        let partitions = partitions.max(1);
        let rows_max = (limit / partitions).max(PARTITION_ROWS_MIN.min(limit));
        Self { rows: VecDeque::new(), bytes: 0, rows_max, bytes_max: FOUND_BYTES_MAX / partitions }
    }

    fn is_full(&self) -> bool {
        !self.rows.is_empty() && (self.rows.len() >= self.rows_max || self.bytes >= self.bytes_max)
    }

    /// Returns whether older matches had to make room.
    fn push(&mut self, row: ShownRecord) -> bool {
        let was_full = self.is_full();
        while self.is_full() {
            self.bytes -= self.rows.pop_front().map_or(0, |oldest| oldest.weight());
        }
        self.bytes += row.weight();
        self.rows.push_back(row);
        was_full
    }
}

impl Sieve {
    /// The frame of a Fetch's answer with what was found in the place of the batches. What cannot be read
    /// stays as it is, for whoever asked to find out why. Takes as long as the search does.
    #[must_use]
    pub fn sift(&self, frame: Bytes) -> Bytes {
        self.try_sift(&frame).unwrap_or(frame)
    }

    fn try_sift(&self, frame: &Bytes) -> Option<Bytes> {
        let (header, mut answer): (_, FetchResponse) =
            frame::opened(frame.clone(), FETCH_VERSION).ok()?;
        let sharing = partitions_with_records(&answer);
        let partitions = answer.responses.iter_mut().flat_map(|topic| &mut topic.partitions);
        for data in partitions.filter(|data| has_records(data)) {
            let Ok(sifted) = self.look_through(data, sharing) else { continue };
            data.unknown_tagged_fields.insert(SIFTED, serde_json::to_vec(&sifted).ok()?.into());
            (data.records, data.aborted_transactions) = (None, None);
        }
        frame::closed(&header, &answer, FETCH_VERSION)
    }

    /// What is to be shown of a partition's answer, whether or not its leader has looked through it: this
    /// broker has not, nor has one of an older release. The error says why it is unreadable. `sharing` is
    /// [`partitions_with_records`].
    pub(crate) fn sifted(&self, data: &PartitionData, sharing: usize) -> Result<Sifted, String> {
        match data.unknown_tagged_fields.get(&SIFTED) {
            Some(sifted) => serde_json::from_slice(sifted).map_err(|error| error.to_string()),
            None => self.look_through(data, sharing),
        }
    }

    fn look_through(&self, data: &PartitionData, sharing: usize) -> Result<Sifted, String> {
        let partition = data.partition_index;
        let span = self.spans.get(&partition).ok_or("it was not asked for")?;
        let (needle, bytes) = (Needle::new(&self.find), data.records.clone().unwrap_or_default());
        let mut aborted = Aborted::of(data);
        let mut sifted = Sifted { next: span.next, ..Sifted::default() };
        let mut matches = Matches::new(self.limit, sharing);
        for batch in BatchIter::new(&bytes) {
            let batch = batch.map_err(|error| error.to_string())?;
            let header = batch.header();
            let last = header.base_offset.get() + i64::from(header.last_offset_delta);
            let ended = aborted.end_of(&batch, last, self.is_open);
            if header.attributes.is_control() || last < sifted.next {
                sifted.next = sifted.next.max(last + 1);
                continue;
            }
            sifted.bytes += batch.bytes().len();
            let records = batch.records(BATCH_BYTES_MAX).map_err(|error| error.to_string())?;
            for record in &records {
                let record = record.map_err(|error| error.to_string())?;
                let offset = record.offset.get();
                if offset < sifted.next {
                    continue;
                }
                if offset >= span.high || !self.backwards && matches.is_full() {
                    let (records, next) = (matches.rows.into(), offset.min(span.high));
                    return Ok(Sifted { records, next, ..sifted });
                }
                sifted.next = offset + 1;
                sifted.seen += 1;
                sifted.last_time = Some(record.timestamp.get());
                sifted.first_time = sifted.first_time.or(sifted.last_time);
                if needle.as_ref().is_none_or(|needle| needle.is_in(&record)) {
                    let shown = ShownRecord::of(partition, &batch, &record, ended);
                    sifted.has_older |= matches.push(shown);
                }
            }
            sifted.next = sifted.next.max(last + 1);
        }
        Ok(Sifted { records: matches.rows.into(), next: sifted.next.min(span.high), ..sifted })
    }
}

/// Which transactions came to nothing.
struct Aborted {
    /// First offset and producer of those that are still to come.
    ahead: Vec<(i64, i64)>,
    now: BTreeSet<i64>,
}

impl Aborted {
    fn of(data: &PartitionData) -> Self {
        let all = data.aborted_transactions.iter().flatten();
        let mut ahead: Vec<_> = all.map(|of| (of.first_offset, of.producer_id.0)).collect();
        ahead.sort_unstable_by(|one, other| other.cmp(one));
        Self { ahead, now: BTreeSet::new() }
    }

    /// How the transaction of a batch ended, where it has one.
    fn end_of(&mut self, batch: &Batch<'_>, last: i64, is_open: bool) -> Option<Ended> {
        while let Some((_, producer)) = self.ahead.pop_if(|(first, _)| *first <= last) {
            self.now.insert(producer);
        }
        let (header, producer) = (batch.header(), batch.header().producer_id.get());
        if header.attributes.is_control() {
            if is_abort(batch) {
                self.now.remove(&producer);
            }
            return None;
        }
        let ended = if is_open {
            Ended::Open
        } else if self.now.contains(&producer) {
            Ended::Aborted
        } else {
            Ended::Committed
        };
        header.attributes.is_transactional().then_some(ended)
    }
}

fn is_abort(batch: &Batch<'_>) -> bool {
    let Ok(records) = batch.records(MARKER_BYTES_MAX) else { return false };
    records.iter().map_while(Result::ok).any(|record| {
        let control = ControlRecord::decode(record.key, record.value);
        matches!(control, Ok(ControlRecord::EndTxn(EndTxnMarker { kind: ControlType::Abort, .. })))
    })
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::fetch_response::FetchableTopicResponse;
    use ottla_protocol::model::Timestamp;
    use ottla_protocol::records::{BatchBuilder, Codec, Compression, NewRecord};

    use super::*;
    use crate::pretended::framed;

    /// 3,000 records of 1,000 bytes, of which every 1,000th is `y`s and the others are `x`s.
    fn log() -> PartitionData {
        let mut batch = BatchBuilder::new(Compression::new(Codec::None, None));
        for offset in 0..3000 {
            let value = [if offset % 1000 == 7 { b'y' } else { b'x' }; 1000];
            batch.push(NewRecord { value: Some(&value), ..NewRecord::at(Timestamp(1)) }).unwrap();
        }
        PartitionData::default().with_records(Some(batch.build().unwrap()))
    }

    fn sieve(text: &str) -> Sieve {
        let find = Find { text: text.to_owned(), ..Find::default() };
        let spans = BTreeMap::from([(0, Span { low: 0, next: 8, high: 2500 })]);
        Sieve { find, limit: 5000, backwards: false, is_open: false, spans }
    }

    /// What comes over the link of a leader that has looked through `data`, and how long that is.
    fn sent(sieve: &Sieve, data: PartitionData) -> (PartitionData, usize) {
        let topic = FetchableTopicResponse::default().with_partitions(vec![data]);
        let frame = framed(&FetchResponse::default().with_responses(vec![topic]), FETCH_VERSION);
        let frame = sieve.sift(frame);
        let (_, mut answer): (_, FetchResponse) =
            frame::opened(frame.clone(), FETCH_VERSION).unwrap();
        (answer.responses.remove(0).partitions.remove(0), frame.len())
    }

    #[test]
    fn a_leader_sends_what_was_found_and_no_more() {
        let sieve = sieve("yyy");
        let (data, bytes) = sent(&sieve, log());
        let sifted = sieve.sifted(&data, 1).unwrap();
        let offsets: Vec<i64> = sifted.records.iter().map(|of| of.offset).collect();
        assert_eq!(offsets, [1007, 2007]);
        assert_eq!((sifted.seen, sifted.next), (2492, 2500));
        assert!(has_records(&data) && bytes < 3000, "{bytes}");
        assert_eq!(sieve.sifted(&log(), 1), Ok(sifted), "as if they were looked through here");
    }

    #[test]
    fn where_everything_is_found_it_comes_in_parts() {
        let sieve = sieve("xxx");
        let (data, bytes) = sent(&sieve, log());
        let sifted = sieve.sifted(&data, 1).unwrap();
        assert!((FOUND_BYTES_MAX / 2..FOUND_BYTES_MAX * 11 / 10).contains(&bytes), "{bytes}");
        assert_eq!(sifted.records.last().unwrap().offset, sifted.next - 1);
    }

    #[test]
    fn what_is_damaged_is_named_by_whoever_asked() {
        let mut batch = log().records.unwrap().to_vec();
        // The version of its format.
        batch[16] = 9;
        let (data, _) = sent(&sieve("yyy"), log().with_records(Some(batch.into())));
        assert!(sieve("yyy").sifted(&data, 1).is_err());
    }
}
