//! Looking through fetched batches, at the broker that has them.
//!
//! Owns: which records of a partition's answer are shown, and the form in which a leader gives those alone to
//! the broker with the page: a search sends no log over the links that replication needs. Pure. Never:
//! fetches, or asks for a right; it gets what the user's own Fetch gave.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kafka_protocol::messages::FetchResponse;
use kafka_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::records::{Batch, BatchIter, ControlRecord, ControlType, EndTxnMarker};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::find::{Find, Needle};
use crate::frame;
use crate::shown::{Ended, ShownRecord};
use crate::span::Span;

/// Of the Fetch whose answer is looked through.
pub(crate) const FETCH_VERSION: i16 = 12;
/// The tagged field of a partition that stands in the place of its records. Kafka counts its own from 0.
const SIFTED: i32 = 10_000;
/// What was found in one answer goes over a link: about so much of it.
const FOUND_BYTES_MAX: usize = 1024 * 1024;
/// A compressed batch may grow to this.
pub(crate) const BATCH_BYTES_MAX: usize = 256 * 1024 * 1024;
const MARKER_BYTES_MAX: usize = 64 * 1024;

/// What is wanted of the records that a Fetch gives.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Sieve {
    pub(crate) find: Find,
    /// Records of each partition at most.
    pub(crate) limit: usize,
    /// Whether they lie beyond the last stable offset.
    pub(crate) is_open: bool,
    pub(crate) spans: BTreeMap<i32, Span>,
}

/// What is left of one partition's batches.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sifted {
    /// Each a [`ShownRecord`].
    pub(crate) records: Vec<Value>,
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
        let room = FOUND_BYTES_MAX / self.spans.len().max(1);
        let partitions = answer.responses.iter_mut().flat_map(|topic| &mut topic.partitions);
        for data in partitions.filter(|data| has_records(data)) {
            let Ok(sifted) = self.look_through(data, room) else { continue };
            data.unknown_tagged_fields.insert(SIFTED, serde_json::to_vec(&sifted).ok()?.into());
            (data.records, data.aborted_transactions) = (None, None);
        }
        frame::closed(&header, &answer, FETCH_VERSION)
    }

    /// What is to be shown of a partition's answer, whether or not its leader has looked through it: this
    /// broker has not, nor has one of an older release. The error says why it is unreadable.
    pub(crate) fn sifted(&self, data: &PartitionData) -> Result<Sifted, String> {
        match data.unknown_tagged_fields.get(&SIFTED) {
            Some(sifted) => serde_json::from_slice(sifted).map_err(|error| error.to_string()),
            None => self.look_through(data, usize::MAX),
        }
    }

    /// Ends behind the record with which `room` is used up.
    fn look_through(&self, data: &PartitionData, mut room: usize) -> Result<Sifted, String> {
        let partition = data.partition_index;
        let span = self.spans.get(&partition).ok_or("it was not asked for")?;
        let (needle, bytes) = (Needle::new(&self.find), data.records.clone().unwrap_or_default());
        let mut aborted = Aborted::of(data);
        let mut sifted = Sifted { next: span.next, ..Sifted::default() };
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
                if offset >= span.high || sifted.records.len() >= self.limit || room == 0 {
                    return Ok(Sifted { next: offset.min(span.high), ..sifted });
                }
                sifted.next = offset + 1;
                sifted.seen += 1;
                if needle.as_ref().is_none_or(|needle| needle.is_in(&record)) {
                    let shown = ShownRecord::of(partition, &batch, &record, ended);
                    room = room.saturating_sub(shown.weight());
                    sifted.records.push(serde_json::json!(shown));
                }
            }
            sifted.next = sifted.next.max(last + 1);
        }
        Ok(sifted)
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
        Sieve { find, limit: 5000, is_open: false, spans }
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
        let sifted = sieve.sifted(&data).unwrap();
        let offsets: Vec<&Value> = sifted.records.iter().map(|of| &of["offset"]).collect();
        assert_eq!(offsets, ["1007", "2007"]);
        assert_eq!((sifted.seen, sifted.next), (2492, 2500));
        assert!(has_records(&data) && bytes < 3000, "{bytes}");
        assert_eq!(sieve.sifted(&log()), Ok(sifted), "as if they were looked through here");
    }

    #[test]
    fn where_everything_is_found_it_comes_in_parts() {
        let sieve = sieve("xxx");
        let (data, bytes) = sent(&sieve, log());
        let sifted = sieve.sifted(&data).unwrap();
        assert!((FOUND_BYTES_MAX / 2..FOUND_BYTES_MAX * 11 / 10).contains(&bytes), "{bytes}");
        assert_eq!(sifted.records.last().unwrap()["offset"], (sifted.next - 1).to_string());
    }

    #[test]
    fn what_is_damaged_is_named_by_whoever_asked() {
        let mut batch = log().records.unwrap().to_vec();
        // The version of its format.
        batch[16] = 9;
        let (data, _) = sent(&sieve("yyy"), log().with_records(Some(batch.into())));
        assert!(sieve("yyy").sifted(&data).is_err());
    }
}
