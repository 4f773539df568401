//! Plans the requests that give the source a promoted partition's new records, at the same offsets.
//!
//! Committed records are produced in order. Every other offset is filled with an abort marker.
//! Records are joined into batches. One that the source refuses for its size is split.
//! Invariant: the source's last batch tells the next sequence number. A marker has it as coordinator epoch.

use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::model::{Offset, ProducerEpoch, ProducerId};
use ottla_protocol::records::{
    BatchBuilder, Codec, Compression, ControlRecord, increment_sequence,
};

use crate::admin::{PartitionStatus, SkippedOffsets, TopicStatus};
use crate::batches::{Fetched, RawBatch, WRITE_BACK_IDS};
use crate::entries::name_some;

/// Before compression.
const BATCH_BYTES: usize = 512 << 10;
/// The most that a record takes besides its key, value and headers.
const RECORD_OVERHEAD: usize = 40;
/// Each takes a round trip, and a plan keeps its memory until the last one.
const WRITES_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    Batch { offset: Offset, bytes: Bytes },
    Markers { offset: Offset, count: i64, producer: ProducerId, coordinator_epoch: i32 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteBack {
    /// Derived from the offset at which its sequence began.
    /// Markers use the next id, so that they leave this one's state alone.
    producer: ProducerId,
    sequence: i32,
    pub next: Offset,
    /// What the source may accept, as far as its refusals have shown.
    bytes_max: usize,
}

impl WriteBack {
    #[must_use]
    pub const fn new(cutover: Offset) -> Self {
        let producer = ProducerId(WRITE_BACK_IDS + 2 * cutover.0);
        Self { producer, sequence: 0, next: cutover, bytes_max: 2 * BATCH_BYTES }
    }

    /// Continues after the source's last batch; `None` if another producer wrote that.
    #[must_use]
    pub fn after(self, last: &RawBatch) -> Option<Self> {
        // A later id means that the reversal began again, in an empty log.
        let producer = ProducerId(last.header.producer_id.0 & !1);
        if !(self.producer..=Self::new(last.header.base_offset).producer).contains(&producer) {
            return None;
        }
        let sequence = match last.header.producer_id.0 - producer.0 {
            0 => increment_sequence(last.header.last_sequence(), 1),
            _ => {
                let records = last.records().ok()?;
                let record = records.iter().next()?.ok()?;
                let Ok(ControlRecord::EndTxn(marker)) =
                    ControlRecord::decode(record.key, record.value)
                else {
                    return None;
                };
                marker.coordinator_epoch
            }
        };
        Some(Self { producer, sequence, next: last.header.next_offset(), ..self })
    }

    /// Goes back to the batch at `offset`, which the source has refused for its size, and plans smaller
    /// batches from there on. `None` if the batch has only one record.
    #[must_use]
    pub fn split(self, offset: Offset, refused: Bytes) -> Option<Self> {
        let len = refused.len();
        let header = RawBatch::parse(refused).ok()?.header;
        // The limit counts uncompressed bytes, of which a compressed batch's length says little.
        let is_plain = header.attributes.codec() == Some(Codec::None);
        let bytes_max = if is_plain { len.min(self.bytes_max / 2) } else { self.bytes_max / 2 };
        let earlier = Self { sequence: header.base_sequence, next: offset, bytes_max, ..self };
        (header.records_count > 1).then_some(earlier)
    }

    /// The first requests for a local `read_committed` fetch at [`Self::next`].
    pub fn plan(&mut self, fetched: &Fetched, bytes_max: usize) -> Result<Vec<Write>, String> {
        let (batches, end) = fetched.committed(self.next)?;
        // Half of the limit leaves space for data that compression makes larger.
        let batch_bytes = bytes_max.min(self.bytes_max) / 2;
        let mut writes = Vec::new();
        let mut open = None::<BatchBuilder>;
        for batch in batches {
            let compression =
                batch.header.attributes.codec().map_or(Compression::NONE, Compression::from);
            for record in &batch.records()? {
                let record = record.map_err(|error| error.to_string())?;
                if record.offset < self.next {
                    continue;
                }
                let len = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
                let headers =
                    record.headers().flatten().map(|(key, value)| key.len() + len(value) + 10);
                let size =
                    RECORD_OVERHEAD + len(record.key) + len(record.value) + headers.sum::<usize>();
                let continues = open.as_ref().is_some_and(|open| {
                    record.offset == self.next.plus(open.records_count().into())
                        && open.size() + size <= batch_bytes
                });
                if !continues {
                    self.close(open.take(), record.offset, &mut writes)?;
                    if writes.len() >= WRITES_MAX {
                        return Ok(writes);
                    }
                }
                let builder = open.get_or_insert_with(|| {
                    BatchBuilder::new(compression).with_producer(
                        self.producer,
                        ProducerEpoch(0),
                        self.sequence,
                    )
                });
                builder
                    .push_record(builder.records_count(), &record)
                    .map_err(|error| error.to_string())?;
            }
        }
        self.close(open, end, &mut writes)?;
        Ok(writes)
    }

    /// The requests for offsets that this cluster no longer has.
    pub fn skip_to(&mut self, log_start: Offset) -> Result<Vec<Write>, String> {
        let mut writes = Vec::new();
        self.close(None, log_start, &mut writes).map(|()| writes)
    }

    /// Finishes a batch, and fills the offsets between it and `next`.
    fn close(
        &mut self,
        open: Option<BatchBuilder>,
        next: Offset,
        writes: &mut Vec<Write>,
    ) -> Result<(), String> {
        if let Some(builder) = open {
            let count = builder.records_count();
            let bytes = builder.build().map_err(|error| error.to_string())?;
            writes.push(Write::Batch { offset: self.next, bytes });
            self.sequence = increment_sequence(self.sequence, count);
            self.next = self.next.plus(count.into());
        }
        if next > self.next {
            let (count, producer) = (next.since(self.next), ProducerId(self.producer.0 + 1));
            writes.push(Write::Markers {
                offset: self.next,
                count,
                producer,
                coordinator_epoch: self.sequence,
            });
            self.next = next;
        }
        Ok(())
    }
}

/// Offsets that a retry or a new leader reports again count once.
#[must_use]
pub fn add_skipped(known: Option<SkippedOffsets>, offsets: &Range<i64>) -> Option<SkippedOffsets> {
    if offsets.is_empty() {
        return known;
    }
    let (first, last, count) = (offsets.start, offsets.end - 1, offsets.end - offsets.start);
    let Some(known) = known else { return Some(SkippedOffsets { first, last, count }) };
    let overlap = (last.min(known.last) - first.max(known.first) + 1).max(0);
    Some(SkippedOffsets {
        first: first.min(known.first),
        last: last.max(known.last),
        count: known.count + count - overlap,
    })
}

/// Each topic has its own notes, so that repartition topics cannot hide another one.
#[must_use]
pub fn skipped_notes(topic: &TopicStatus) -> Vec<String> {
    let note = |text: &str, offsets: fn(&PartitionStatus) -> Option<SkippedOffsets>| {
        let partitions = name_some(topic.partitions.iter().filter_map(|one| {
            let SkippedOffsets { first, last, count } = offsets(one)?;
            Some(format!(
                "{}-{} ({count} of the offsets {first} to {last})",
                topic.name, one.partition
            ))
        }));
        (!partitions.is_empty()).then(|| format!("{text}: {partitions}"))
    };
    let here =
        note("skipped records that the source deleted before they were copied", |one| one.skipped);
    let there = note(
        "the source lacks records that were deleted here before they were written back",
        |one| one.not_written_back,
    );
    here.into_iter().chain(there).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batches::tests::fetched;

    #[test]
    fn gaps_become_markers_and_a_new_leader_continues_after_the_last_batch() {
        let (start, local) = (WriteBack::new(Offset(0)), fetched("0:a=1 1:b=1 5:c=1", 6));
        let writes = { start }.plan(&local, 1 << 20).unwrap();
        let [
            Write::Batch { offset: Offset(0), bytes },
            Write::Markers { count: 3, coordinator_epoch: 2, .. },
            Write::Batch { offset: Offset(5), .. },
        ] = &writes[..]
        else {
            panic!("{writes:?}")
        };

        let source = Fetched { records: bytes.clone(), ..fetched("", 2) };
        let mut resumed = start.after(&source.batches(Offset(1)).unwrap()[0]).unwrap();
        assert_eq!(resumed.plan(&local, 1 << 20).unwrap(), writes[1..]);
        assert_eq!(start.after(&local.batches(Offset(0)).unwrap()[0]), None, "another producer");
    }

    #[test]
    fn refused_batches_are_split_until_they_fit_and_keep_their_offsets_and_sequences() {
        const SOURCE_BYTES_MAX: usize = 200;
        let local = fetched(&String::from_iter((0..60).map(|at| format!("{at}:a=1 "))), 60);
        let mut position = WriteBack::new(Offset(0));
        let mut stored = 0;
        let mut refusals = 0;
        while stored < 60 {
            for write in position.plan(&local, 1 << 20).unwrap() {
                let Write::Batch { offset, bytes } = write else { panic!("{write:?}") };
                if bytes.len() > SOURCE_BYTES_MAX {
                    position = position.split(offset, bytes).unwrap();
                    refusals += 1;
                    break;
                }
                let header = RawBatch::parse(bytes).unwrap().header;
                assert_eq!((offset, header.base_sequence), (Offset(stored.into()), stored));
                stored += header.records_count;
            }
        }
        assert!((1..=3).contains(&refusals), "{refusals} refusals");
    }

    #[test]
    fn a_single_record_cannot_be_split() {
        let mut position = WriteBack::new(Offset(0));
        let writes = position.plan(&fetched("0:a=1", 1), 1 << 20).unwrap();
        let [Write::Batch { offset, bytes }] = &writes[..] else { panic!("{writes:?}") };
        assert_eq!(position.split(*offset, bytes.clone()), None);
    }

    #[test]
    fn a_long_plan_is_cut_and_continues_at_the_same_offset() {
        let records = String::from_iter((0..40).map(|at| format!("{}:a=1 ", 2 * at)));
        let (mut position, local) = (WriteBack::new(Offset(0)), fetched(&records, 79));
        let plans = [(); 2].map(|()| position.plan(&local, 1 << 20).unwrap());
        let offset =
            |(Write::Batch { offset, .. } | Write::Markers { offset, .. }): &Write| offset.0;
        assert_eq!(plans[0].len(), WRITES_MAX);
        assert!(plans.iter().flatten().map(offset).eq(0..79));
    }
}
