//! Reads the end of a partition from the object store, and appends the restore's marker segment to it.
//!
//! `crate::boundary` decides which transactions are aborted and which offsets are skipped.

use bytes::Bytes;
use ottla_object_store::{ObjectStore, SMALL_BYTES_MAX, StoreError, StoreErrorKind};
use ottla_platform::random::RandomSource;
use ottla_protocol::model::{LeaderEpoch, Offset, Timestamp};
use ottla_storage::producer_state::snapshot::{Expiry, decode};
use ottla_tiering_model::checksums::HeaderChecksums;
use ottla_tiering_model::indexes::aborted_in;
use ottla_tiering_model::manifest::{IndexSpans, Span};
use ottla_tiering_model::{DataKey, Manifest, ObjectKind, Segment};

use super::{PartitionScan, RemotePartition, unreadable};
use crate::boundary::{Boundary, MarkerSegment, RemoteTail, is_marker_segment};

impl PartitionScan {
    /// How the partition ends. `known_epoch` is the last leader epoch that the lost cluster recorded: marker
    /// segments of a later one are from an interrupted restore.
    pub(crate) async fn tail(
        &self,
        store: &dyn ObjectStore,
        known_epoch: LeaderEpoch,
    ) -> Result<RemoteTail, StoreError> {
        let (segments, end) = (&self.list.newest, self.list.end());
        let is_left_over =
            |segment: &&Segment| is_marker_segment(segment.id) && segment.last_epoch > known_epoch;
        let left_over = segments.iter().rev().take_while(is_left_over).count();
        let (uploaded, left_over) = segments.split_at(segments.len() - left_over);
        let paged = self.list.pages.iter().map(|page| page.max_timestamp);
        let records = uploaded.iter().filter(|segment| !is_marker_segment(segment.id));
        let newest = paged.chain(records.map(|segment| segment.max_timestamp)).max();
        let before = uploaded
            .last()
            .map(|last| last.to)
            .or_else(|| self.list.pages.last().map(|page| page.to));
        let mut tail = RemoteTail {
            start: self.first_offset().map_or(end, |first| self.list.start.max(first)),
            uploaded: before.unwrap_or(Offset::ZERO),
            end,
            last_epoch: segments.last().map_or(LeaderEpoch::ZERO, |last| last.last_epoch),
            newest: newest.filter(|newest| *newest >= Timestamp(0)),
            ..RemoteTail::default()
        };
        for segment in left_over {
            let index = read_index(store, segment, |spans| spans.transaction).await?;
            let aborted = aborted_in(&index, Offset::ZERO, end).into_iter();
            tail.aborted_before.extend(aborted.map(|txn| (txn.producer_id, txn.first_offset)));
        }
        let Some(last) = uploaded.last() else { return Ok(tail) };
        let snapshot = read_index(store, last, |spans| Some(spans.producer_snapshot)).await?;
        if snapshot.is_empty() {
            return Ok(tail);
        }
        let state = decode(&snapshot, last.to, Expiry::Never).map_err(|error| {
            let name = last.name(ObjectKind::Indexes);
            let cause = format!("the producer snapshot in {name} cannot be read: {error}");
            let hint = "try again; if it stays damaged, delete that segment's objects and the partition's \
                        lists below ottla/ to restore without it";
            StoreError::new(StoreErrorKind::BadResponse, cause, hint)
        })?;
        for (producer_id, entry) in state.iter() {
            if entry.txn_first.is_some() || entry.coordinator_epoch >= 0 {
                tail.producers.push(producer_id);
            }
        }
        if left_over.is_empty() {
            tail.open = state.open_transactions();
        }
        Ok(tail)
    }
}

impl RemotePartition {
    /// Writes the marker segment, if the boundary needs one, and adds it to the list.
    pub(crate) async fn write_markers(
        &self,
        store: &dyn ObjectStore,
        (random, now): (&RandomSource, Timestamp),
        boundary: &Boundary,
        contents: &mut PartitionScan,
    ) -> Result<(), StoreError> {
        let bug = |error: &dyn std::fmt::Display| {
            let cause = format!(
                "cannot create abort markers for {}-{}: {error}",
                self.topic, self.partition
            );
            StoreError::new(StoreErrorKind::Source, cause, "report this as a bug")
        };
        let name = (self.topic.as_str(), self.id, self.partition);
        let built = boundary
            .marker_segment(name, &contents.epochs, (random.next_u64(), now))
            .map_err(|error| bug(&error))?;
        let Some(MarkerSegment { segment, objects }) = built else { return Ok(()) };
        for (kind, bytes) in objects {
            store.put_small(&segment.name(kind), bytes).await?;
        }
        let page = random.next_uuid();
        let full = contents.list.push(segment, page).map_err(|error| bug(&error))?;
        contents.pages.extend(full.map(|full| (page, full)));
        self.summarize(store, contents).await
    }
}

/// Whether a segment's indexes contradict their checksum. Indexes too large for one request are not checked.
pub(super) async fn has_damaged_indexes(
    store: &dyn ObjectStore,
    segment: &Segment,
) -> Result<bool, StoreError> {
    if segment.transformed || !(1..SMALL_BYTES_MAX / 2).contains(&segment.indexes.total()) {
        return Ok(false);
    }
    let object = store.get_small(&segment.name(ObjectKind::Indexes)).await?;
    Ok(HeaderChecksums::verify(&object, &segment.indexes).is_err())
}

/// One of a segment's indexes, decrypted; empty where it has none.
pub(super) async fn read_index(
    store: &dyn ObjectStore,
    segment: &Segment,
    pick: fn(&IndexSpans) -> Option<Span>,
) -> Result<Bytes, StoreError> {
    let (spans, key) = if segment.transformed {
        let name = segment.name(ObjectKind::Manifest);
        let manifest = Manifest::decode(&store.get_small(&name).await?);
        let manifest = manifest.map_err(|error| unreadable(&name, &error))?;
        let key = match manifest.encryption {
            Some(entry) => DataKey::new(&store.keys().unwrap_key(&entry.data_key)?, entry.aad),
            None => None,
        };
        (manifest.indexes, key)
    } else {
        (IndexSpans::from_sizes(&segment.indexes), None)
    };
    let Some(span) = pick(&spans).filter(|span| span.size > 0) else { return Ok(Bytes::new()) };
    let (name, from) = (segment.name(ObjectKind::Indexes), u64::from(span.position));
    let bytes = store.get(&name, from..from + u64::from(span.size)).await?;
    match key {
        Some(key) => key.decrypt_index(bytes).map_err(|error| unreadable(&name, &error)),
        None => Ok(bytes),
    }
}
