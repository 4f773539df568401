//! Decides at which offset a restored partition continues, and which open transactions are aborted.
//!
//! ```text
//!   uploaded                     lost, or never used                  new records
//!   [ start ........ uploaded )  . . . . . . . . . .  [ markers )     [ next ...
//!         └─ a transaction that is open here ─────────────┘ aborted
//! ```
//!
//! Also builds the small segment of abort markers. It is an ordinary segment, so older releases and the next
//! restore read it like any other. This module does not access the object store (`remote_partition::markers`
//! does).
//! Invariants: no transaction is open at `next`; `next` is not below any offset that is known to be used.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_coordinator::metadata::RestoredEpoch;
use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::{
    LeaderEpoch, NodeId, Offset, PartitionId, ProducerEpoch, ProducerId, Timestamp, Uuid,
};
use ottla_protocol::records::{OpenTransaction, end_transactions};
use ottla_storage::AbortedTxn;
use ottla_storage::leader_epoch::LeaderEpochCache;
use ottla_storage::producer_state::{ProducerState, snapshot};
use ottla_tiering_model::indexes::{Indexer, concat_indexes};
use ottla_tiering_model::manifest::{IndexSpans, RemoteSegmentMetadata};
use ottla_tiering_model::names::SegmentName;
use ottla_tiering_model::{ChunkIndex, Manifest, ObjectKind, Segment};

use crate::node_backup::PartitionPosition;

/// Offsets that are skipped beyond the last recorded high watermark, which is some minutes old: enough for
/// almost three hours at 100,000 records a second in one partition.
pub(crate) const OFFSET_GAP: i64 = 1_000_000_000;
/// How many leader changes a partition may have had since its epoch was last recorded.
pub(crate) const EPOCHS_UNSEEN_MAX: i32 = 1_000;

/// The first half of the id of every marker segment.
const MARKER_SEGMENT: u64 = u64::from_be_bytes(*b"restored");
/// A fetch in the gap needs a later batch to advance. If there is nothing to abort, that batch is the marker
/// of this transaction, whose producer id is never allocated.
pub(crate) const NO_TRANSACTION: OpenTransaction =
    OpenTransaction::new(ProducerId(i64::MAX), ProducerEpoch(0), Offset::NONE);
/// The chunk size in the manifest, as in uploaded segments.
const CHUNK_BYTES: u32 = 4 << 20;

/// How many offsets are skipped beyond the last recorded high watermark.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OffsetGap {
    Fixed(i64),
    /// The end was recorded at a clean shutdown, so a partition that lost no records skips no offsets.
    OnlyIfRecordsLost,
}

impl Default for OffsetGap {
    /// No gap, for a bucket written by Apache Kafka: its remaining records are to be appended at their
    /// original offsets.
    fn default() -> Self {
        Self::Fixed(0)
    }
}

/// The state of a partition at the end of its remote segments.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct RemoteTail {
    pub start: Offset,
    /// The end offset of the last segment that the lost cluster knew.
    pub uploaded: Offset,
    /// The end offset of the last segment. It is higher if an interrupted restore left markers.
    pub end: Offset,
    pub last_epoch: LeaderEpoch,
    /// The newest timestamp, without those of markers from a restore.
    pub newest: Option<Timestamp>,
    pub open: Vec<OpenTransaction>,
    /// Producer and first offset of each transaction that an interrupted restore has already aborted.
    pub aborted_before: Vec<(ProducerId, Offset)>,
    /// Every transactional producer that has written here.
    pub producers: Vec<ProducerId>,
}

/// How a partition continues.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Boundary {
    pub tail: RemoteTail,
    /// The first offset that can be read.
    pub start: Offset,
    /// The offset of the first new record.
    pub next: Offset,
    /// How many offsets are skipped beyond the last one that is known to be used.
    pub gap: i64,
    /// The leader epoch of the markers. It is higher than any of the lost cluster, so that clients detect the
    /// truncation.
    epoch: LeaderEpoch,
}

/// A marker segment and its objects, in the order in which they are to be written.
#[derive(Debug)]
pub(crate) struct MarkerSegment {
    pub segment: Segment,
    pub objects: [(ObjectKind, Bytes); 3],
}

/// Whether a restore wrote the segment with this id.
pub(crate) fn is_marker_segment(id: Uuid) -> bool {
    id.as_u64_pair().0 == MARKER_SEGMENT
}

/// The first marker's offset, the batches, and the transaction index.
type Markers = (Offset, Vec<u8>, Vec<AbortedTxn>);

impl Boundary {
    /// `known` is the partition's position as the lost cluster last recorded it.
    pub(crate) fn decide(mut tail: RemoteTail, known: PartitionPosition, gap: OffsetGap) -> Self {
        if PlantedBug::RestoreLeavesOpen.is_active() {
            tail.open.clear();
        }
        // Deleted records stay deleted.
        let start = tail.start.max(known.start);
        let end = tail.end.max(start);
        let gap = match gap {
            OffsetGap::Fixed(offsets) => offsets,
            OffsetGap::OnlyIfRecordsLost if known.high_watermark <= end => 0,
            OffsetGap::OnlyIfRecordsLost => OFFSET_GAP,
        };
        let unused = match PlantedBug::RestoreReusesOffsets.is_active() {
            true => end,
            false => end.max(known.high_watermark).plus(gap),
        };
        let next = unused.max(end.plus(i64::try_from(tail.open.len()).unwrap_or_default()));
        let last = known.epoch.max(tail.last_epoch).max(LeaderEpoch::ZERO);
        Self {
            tail,
            start,
            next,
            gap,
            epoch: LeaderEpoch(last.0.saturating_add(EPOCHS_UNSEEN_MAX)),
        }
    }

    /// The offset after the last restored record.
    pub(crate) fn restored_end(&self) -> Offset {
        self.tail.uploaded.max(self.start)
    }

    /// How many offsets below the last recorded high watermark are not restored.
    pub(crate) fn lost_offsets(&self, known: PartitionPosition) -> i64 {
        // With only the markers of an interrupted restore in the store, `start` is beyond the lost records.
        let has_only_markers =
            self.tail.uploaded == Offset::ZERO && self.tail.start < self.tail.end;
        let first_lost = if has_only_markers { known.start } else { self.restored_end() };
        known.high_watermark.since(first_lost).max(0)
    }

    /// Producer and first offset of each transaction that the restore aborts.
    pub(crate) fn aborted(&self) -> impl Iterator<Item = (ProducerId, Offset)> {
        let open = self.tail.open.iter().map(|open| (open.producer_id, open.first_offset));
        self.tail.aborted_before.iter().copied().chain(open)
    }

    /// The segment that ends at `next`; `None` where the object store ends there already. `epochs` are those
    /// of the records before it, and `random` makes its id unique.
    pub(crate) fn marker_segment(
        &self,
        (topic, topic_id, partition): (&str, Uuid, PartitionId),
        epochs: &[RestoredEpoch],
        (random, now): (u64, Timestamp),
    ) -> Result<Option<MarkerSegment>, Box<dyn std::error::Error>> {
        let end = self.tail.end.max(self.start);
        if self.next == end {
            return Ok(None);
        }
        let (base, log, aborted) = self.markers(now)?;
        let mut indexer = Indexer::new(base);
        indexer.feed(&log)?;
        let mut all_epochs = LeaderEpochCache::default();
        for began in epochs {
            all_epochs.assign(began.epoch, began.start);
        }
        all_epochs.assign(self.epoch, end);
        let producers = snapshot::encode(&ProducerState::starting_at(self.next));
        let indexed = indexer.finish()?;
        let (mut indexes, sizes) =
            concat_indexes(&indexed, &producers, all_epochs.to_text().as_bytes(), &aborted)?;
        indexed.checksums.append_to(&mut indexes);
        let id = Uuid::from_u64_pair(MARKER_SEGMENT, random);
        let manifest = Manifest {
            chunks: ChunkIndex::plain(u32::try_from(log.len())?, CHUNK_BYTES)?,
            indexes: IndexSpans::from_sizes(&sizes),
            compressed: false,
            encryption: None,
            segment: Some(RemoteSegmentMetadata {
                topic: topic.to_owned(),
                topic_id,
                partition,
                id,
                from: base,
                to: self.next,
                max_timestamp: now,
                broker: NodeId(0),
                uploaded_at: now,
                epochs: BTreeMap::from([(self.epoch.get(), base.get())]),
            }),
        };
        let (topic, kind) = (topic.to_owned(), ObjectKind::Manifest);
        let name = SegmentName { topic, topic_id, partition, base, id, kind };
        let objects = [
            (ObjectKind::Log, log.into()),
            (ObjectKind::Indexes, indexes.into()),
            (ObjectKind::Manifest, manifest.encode()?.into()),
        ];
        Ok(Some(MarkerSegment { segment: Segment::from_manifest(&name, &manifest)?, objects }))
    }

    fn markers(&self, now: Timestamp) -> Result<Markers, Box<dyn std::error::Error>> {
        let open = &self.tail.open;
        let ended = if open.is_empty() { &[NO_TRANSACTION] } else { open.as_slice() };
        let base = self.next.plus(-i64::try_from(ended.len())?);
        let log = end_transactions(ended, base, |_| self.epoch, now)?.concat();
        let mut aborted = Vec::with_capacity(open.len());
        for (index, txn) in open.iter().enumerate() {
            let last_offset = base.plus(i64::try_from(index)?);
            let still_open = open[index + 1..].iter().map(|later| later.first_offset).min();
            aborted.push(AbortedTxn {
                producer_id: txn.producer_id,
                first_offset: txn.first_offset,
                last_offset,
                last_stable: still_open.unwrap_or(self.next),
            });
        }
        Ok((base, log, aborted))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use ottla_protocol::records::BatchIter;
    use ottla_tiering_model::indexes::aborted_in;

    use super::*;

    pub(crate) fn tail(start: i64, end: i64, open: &[(i64, i64)]) -> RemoteTail {
        let open = open.iter().map(|(producer, first)| {
            OpenTransaction::new(ProducerId(*producer), ProducerEpoch(3), Offset(*first))
        });
        let (start, end) = (Offset(start), Offset(end));
        RemoteTail { start, uploaded: end, end, open: open.collect(), ..RemoteTail::default() }
    }

    pub(crate) fn known(start: i64, high_watermark: i64) -> PartitionPosition {
        PartitionPosition {
            start: Offset(start),
            high_watermark: Offset(high_watermark),
            epoch: LeaderEpoch(9),
        }
    }

    fn segment(boundary: &Boundary) -> Option<MarkerSegment> {
        let partition = ("t", Uuid::from_u128(7 << 64), PartitionId(0));
        boundary.marker_segment(partition, &[], (1, Timestamp(5))).unwrap()
    }

    #[test]
    fn new_records_get_offsets_that_no_record_had() {
        let decided = |tail, known, gap| {
            let boundary = Boundary::decide(tail, known, OffsetGap::Fixed(gap));
            (boundary.start.0, boundary.next.0, segment(&boundary).is_some())
        };
        assert_eq!(decided(tail(0, 0, &[]), known(350, 350), 0), (350, 350, false), "all expired");
        assert_eq!(decided(tail(0, 90, &[]), known(95, 95), 0), (95, 95, false), "all deleted");
        assert_eq!(decided(tail(0, 90, &[]), known(0, 90), 0), (0, 90, false), "all uploaded");
        assert_eq!(decided(tail(0, 90, &[]), known(0, 99), 0), (0, 99, true), "some lost");
        assert_eq!(decided(tail(0, 90, &[]), known(0, 99), 100), (0, 199, true));
        assert_eq!(decided(tail(0, 90, &[]), known(0, 20), 100), (0, 190, true), "an old backup");
        assert_eq!(decided(tail(0, 0, &[]), known(0, 0), 100), (0, 100, true), "nothing is known");
        assert_eq!(decided(tail(0, 90, &[(1, 5), (2, 7)]), known(0, 0), 0), (0, 92, true));
        let after_shutdown = |end| {
            Boundary::decide(tail(0, 90, &[]), known(0, end), OffsetGap::OnlyIfRecordsLost).next.0
        };
        assert_eq!((after_shutdown(90), after_shutdown(99)), (90, 99 + OFFSET_GAP));
    }

    #[test]
    fn each_open_transaction_gets_an_abort_marker() {
        let boundary = Boundary::decide(
            tail(0, 90, &[(1, 70), (2, 50)]),
            known(0, 100),
            OffsetGap::Fixed(100),
        );
        let MarkerSegment { segment, objects: [(_, log), (_, indexes), _] } =
            segment(&boundary).unwrap();
        assert!(is_marker_segment(segment.id));
        assert_eq!((segment.from, segment.to), (Offset(198), Offset(200)));
        assert_eq!(segment.last_epoch, LeaderEpoch(1_009));
        let markers = BatchIter::new(&log).map(|batch| {
            let batch = batch.unwrap();
            batch.check_crc().unwrap();
            assert!(batch.header().attributes.is_control());
            (batch.header().base_offset.0, batch.header().producer_id.0)
        });
        assert_eq!(markers.collect::<Vec<_>>(), [(198, 1), (199, 2)]);
        let indexes = &indexes[..segment.indexes.total() as usize];
        let index = &indexes[indexes.len() - segment.indexes.aborted as usize..];
        let aborted = aborted_in(index, Offset(0), Offset(90)).into_iter();
        let aborted = aborted.map(|txn| (txn.first_offset.0, txn.last_offset.0, txn.last_stable.0));
        assert_eq!(aborted.collect::<Vec<_>>(), [(70, 198, 50), (50, 199, 200)]);
    }
}
