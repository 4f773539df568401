//! Reconstructs a partition's segment list from the object store, after its remote state was lost.
//!
//! Finds the newest readable list and the segments uploaded after it. Without a list, as in a Kafka bucket,
//! it builds one from the manifests. `ottla_tiering_model` defines the formats and chooses among overlapping
//! segments. Scanning writes nothing.
//! Invariant: the reported range exists: the objects of the first and the last segment were seen.

mod markers;

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ottla_coordinator::metadata::{RestorePoint, RestoredEpoch};
use ottla_object_store::{ObjectStore, StoreError, StoreErrorKind};
use ottla_platform::random::RandomSource;
use ottla_protocol::model::{LeaderEpoch, Offset, PartitionId, Timestamp, Uuid};
use ottla_storage::leader_epoch::LeaderEpochCache;
use ottla_tiering_model::names::{self, SegmentName};
use ottla_tiering_model::takeover::take_over;
use ottla_tiering_model::upload_state::{OldestSegment, Totals};
use ottla_tiering_model::{ListId, Manifest, ObjectKind, Page, Segment, SegmentList, UploadState};

use crate::boundary::is_marker_segment;
use crate::listing::list_all;
use crate::plan::StoredPartition;

/// The number of manifests read concurrently.
const CONCURRENCY: usize = 16;

/// Identifies a partition in the store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RemotePartition {
    pub topic: String,
    pub id: Uuid,
    pub partition: PartitionId,
}

/// The remote segments found for a partition.
#[derive(Clone, Debug, Default)]
pub(crate) struct PartitionScan {
    list: SegmentList,
    /// The id of the stored list; `None` if the list has yet to be written.
    list_id: Option<ListId>,
    /// Pages that must be written before the list.
    pages: Vec<(Uuid, Page)>,
    /// The generation of the newest list found.
    generation: u64,
    totals: Totals,
    oldest: Option<OldestSegment>,
    epochs: Vec<RestoredEpoch>,
    /// Notes for the operator.
    pub notes: Vec<String>,
}

impl RemotePartition {
    fn segments_dir(&self) -> String {
        names::segments_dir(&self.topic, self.id, self.partition)
    }

    /// Finds the partition's remote segments.
    ///
    /// # Errors
    /// A store request fails, or this release cannot read the objects.
    pub(crate) async fn scan(
        &self,
        store: &dyn ObjectStore,
        random: &RandomSource,
    ) -> Result<PartitionScan, StoreError> {
        let mut contents = self.read_newest_list(store).await?;
        // A list can only lack segments that follow its last one.
        let known = contents.list.newest.last().map(|last| last.base);
        let found = self.unlisted_segments(store, known, &mut contents).await?;
        contents.append_unlisted(found, random);
        self.summarize(store, &mut contents).await?;
        Ok(contents)
    }

    /// Reads the newest readable list, and drops the segments that have since been deleted.
    async fn read_newest_list(&self, store: &dyn ObjectStore) -> Result<PartitionScan, StoreError> {
        let mut contents = PartitionScan::default();
        let lists = list_all(store, &names::lists_prefix(self.id, self.partition)).await?;
        for found in lists.iter().rev() {
            let Some(name) = names::ListName::parse(&found.name) else { continue };
            contents.generation = contents.generation.max(name.list.generation);
            let bytes = match store.get_small(&found.name).await {
                Ok(bytes) => bytes,
                Err(error) if error.is_not_found() => continue,
                Err(error) => return Err(error),
            };
            match SegmentList::decode(&bytes) {
                Ok(list) => {
                    (contents.list, contents.list_id) = (list, Some(name.list));
                    break;
                }
                Err(error) => contents.notes.push(format!("skipped {}: {error}", found.name)),
            }
        }
        // Deletion starts with the oldest segment's manifest, and updates the list last.
        let first = self.first_manifest(store).await?;
        let base = first.unwrap_or_else(|| contents.list.end());
        let before = contents.list.clone();
        contents.list.truncate_start(base);
        if contents.list != before {
            contents.list_id = None;
        }
        Ok(contents)
    }

    /// The base offset of the first complete segment.
    async fn first_manifest(&self, store: &dyn ObjectStore) -> Result<Option<Offset>, StoreError> {
        let (dir, mut after) = (self.segments_dir(), None::<String>);
        loop {
            let objects = store.list(&dir, after.as_deref()).await?;
            let mut names = objects.iter().filter_map(|found| SegmentName::parse(&found.name));
            if let Some(first) = names.find(|name| name.kind == ObjectKind::Manifest) {
                return Ok(Some(first.base));
            }
            match objects.last() {
                Some(last) => after = Some(last.name.clone()),
                None => return Ok(None),
            }
        }
    }

    /// Finds complete segments that are not in the list, from base offset `known` on.
    async fn unlisted_segments(
        &self,
        store: &dyn ObjectStore,
        known: Option<Offset>,
        contents: &mut PartitionScan,
    ) -> Result<Vec<Segment>, StoreError> {
        let dir = self.segments_dir();
        let from = known.map(|base| format!("{dir}{:020}", base.get()));
        let listed: BTreeSet<Uuid> = contents.list.newest.iter().map(|entry| entry.id).collect();
        let mut names: Vec<SegmentName> = Vec::new();
        let mut after = from;
        loop {
            let objects = store.list(&dir, after.as_deref()).await?;
            let Some(last) = objects.last() else { break };
            after = Some(last.name.clone());
            let parsed = objects.iter().filter_map(|found| SegmentName::parse(&found.name));
            names.extend(
                parsed.filter(|entry| {
                    entry.kind == ObjectKind::Manifest && !listed.contains(&entry.id)
                }),
            );
        }
        let read = stream::iter(names).map(|name| async move {
            let text = name.to_string();
            let bytes = match store.get_small(&text).await {
                Ok(bytes) => bytes,
                Err(error) if error.is_not_found() => return Ok(None),
                Err(error) => return Err(error),
            };
            let segment =
                Manifest::decode(&bytes).and_then(|entry| Segment::from_manifest(&name, &entry));
            Ok(Some(segment.map_err(|error| format!("skipped {text}: {error}"))))
        });
        let read: Vec<_> = read.buffered(CONCURRENCY).try_collect().await?;
        let mut segments = Vec::new();
        for segment in read.into_iter().flatten() {
            match segment {
                Ok(segment) => segments.push(segment),
                Err(note) => contents.notes.push(note),
            }
        }
        Ok(segments)
    }

    /// Computes the totals, the oldest segment and the leader epochs.
    async fn summarize(
        &self,
        store: &dyn ObjectStore,
        contents: &mut PartitionScan,
    ) -> Result<(), StoreError> {
        let list = &contents.list;
        let Some(last) = list.newest.last() else { return Ok(()) };
        contents.epochs = epochs(store, last).await?;
        let mut totals = Totals::default();
        for page in &list.pages {
            totals.segments += u64::from(page.segments);
            totals.bytes += page.bytes;
            totals.max_timestamp = totals.max_timestamp.max(page.max_timestamp);
        }
        for segment in &list.newest {
            totals.segments += 1;
            totals.bytes += segment.bytes;
            totals.max_timestamp = totals.max_timestamp.max(segment.max_timestamp);
        }
        contents.totals = totals;
        let oldest = |segment: &Segment| OldestSegment {
            to: segment.to,
            bytes: segment.bytes,
            max_timestamp: segment.max_timestamp,
        };
        contents.oldest = match list.pages.first() {
            None => list.newest.first().map(oldest),
            Some(page) => match contents.pages.iter().find(|(id, _)| *id == page.id) {
                Some((_, page)) => page.find(list.start).map(oldest),
                None => {
                    let name = names::page(self.id, self.partition, page.id);
                    let page = Page::decode(&store.get_small(&name).await?);
                    let page = page.map_err(|error| unreadable(&name, &error))?;
                    page.find(list.start).map(oldest)
                }
            },
        };
        Ok(())
    }

    /// Writes the pages and the segment list that the restored partition needs, and returns its summary.
    ///
    /// # Errors
    /// A store request fails.
    pub(crate) async fn write_list(
        &self,
        store: &dyn ObjectStore,
        random: &RandomSource,
        mut contents: PartitionScan,
    ) -> Result<Option<StoredPartition>, StoreError> {
        if contents.list.is_empty() {
            return Ok(None);
        }
        // Always write a new list: the lost cluster's remote state refers to the old one, and would cause its
        // deletion.
        for (id, page) in &contents.pages {
            let name = names::page(self.id, self.partition, *id);
            store.put_small(&name, page.encode()).await?;
        }
        let list_id = ListId { generation: contents.generation + 1, id: random.next_uuid() };
        let name = names::list(self.id, self.partition, list_id);
        store.put_small(&name, contents.list.encode()).await?;
        (contents.list_id, contents.generation) = (Some(list_id), list_id.generation);
        Ok(contents.stored())
    }
}

impl PartitionScan {
    /// Appends the unlisted segments that extend the list.
    fn append_unlisted(&mut self, mut found: Vec<Segment>, random: &RandomSource) {
        let end = self.list.end();
        let is_first = self.list.is_empty();
        // A late upload of a replaced cluster must not fill the offsets that its restore skipped.
        let restored = self.list.newest.iter().rfind(|entry| is_marker_segment(entry.id));
        found.retain(|entry| {
            restored.is_none_or(|restored| entry.last_epoch >= restored.last_epoch)
        });
        let taken = take_over(found);
        for (from, to) in taken.gaps.iter().filter(|(from, _)| is_first || *from >= end) {
            self.notes.push(format!("the offsets {from} to {to} are in no segment"));
        }
        for segment in taken.segments {
            let from = if is_first { segment.from } else { segment.from.max(self.list.end()) };
            if segment.to <= from {
                continue;
            }
            let page = random.next_uuid();
            // The order is valid: each segment starts at or after the end of the previous one.
            if let Ok(full) = self.list.push(Segment { from, ..segment }, page) {
                self.pages.extend(full.map(|full| (page, full)));
                self.list_id = None;
            }
        }
        if is_first && let Some(first) = self.first_offset() {
            self.list.start = self.list.start.max(first);
        }
    }

    fn first_offset(&self) -> Option<Offset> {
        let paged = self.list.pages.first().map(|page| page.from);
        paged.or_else(|| self.list.newest.first().map(|first| first.from))
    }

    /// A summary of the partition's remote segments; `None` if there are none.
    #[must_use]
    pub(crate) fn stored(&self) -> Option<StoredPartition> {
        let first = self.first_offset()?;
        let upload_state = UploadState {
            list: self.list_id,
            totals: self.totals,
            oldest: self.oldest,
            ..UploadState::default()
        };
        let begins = RestorePoint {
            generation: self.generation,
            start: self.list.start.max(first),
            end: self.list.end(),
            epochs: self.epochs.clone(),
            note: upload_state.encode().to_vec().into(),
        };
        Some(StoredPartition { begins, bytes: self.totals.bytes })
    }
}

/// The leader epochs of all records up to the end of a segment, according to its indexes.
pub(crate) async fn epochs(
    store: &dyn ObjectStore,
    last: &Segment,
) -> Result<Vec<RestoredEpoch>, StoreError> {
    let bytes = markers::read_index(store, last, |spans| Some(spans.leader_epoch)).await?;
    let is_damaged = markers::has_damaged_indexes(store, last).await?;
    let text = String::from_utf8_lossy(if is_damaged { &[] } else { &bytes });
    // Fall back on the segment's own first and last epoch.
    let mut cache = LeaderEpochCache::parse(&text).unwrap_or_default();
    if cache.latest() < Some(last.last_epoch) {
        cache.assign(last.first_epoch, last.from);
        cache.assign(last.last_epoch, last.to.min(last.from.next()));
    }
    let entries = cache.entries().iter().filter(|entry| entry.epoch >= LeaderEpoch::ZERO);
    Ok(entries.map(|entry| RestoredEpoch { epoch: entry.epoch, start: entry.start }).collect())
}

/// The producer state at the end of a segment, encoded; empty if it has none.
pub(crate) async fn producer_snapshot(
    store: &dyn ObjectStore,
    segment: &Segment,
) -> Result<bytes::Bytes, StoreError> {
    markers::read_index(store, segment, |spans| Some(spans.producer_snapshot)).await
}

fn unreadable(name: &str, error: &dyn std::fmt::Display) -> StoreError {
    let hint = "restore with the release that wrote it, or delete the topic's directory under ottla/ \
         to rebuild its segment list";
    StoreError::new(StoreErrorKind::BadResponse, format!("{name} cannot be read: {error}"), hint)
}

/// Lists the partitions that Kafka with Aiven's plugin has in the store, and its most recent write.
///
/// # Errors
/// A store request fails.
pub(crate) async fn list_kafka_partitions(
    store: &dyn ObjectStore,
) -> Result<(Vec<RemotePartition>, Option<(String, Timestamp)>), StoreError> {
    let mut partitions: Vec<RemotePartition> = Vec::new();
    let mut newest: Option<(String, Timestamp)> = None;
    let mut after: Option<String> = None;
    loop {
        let objects = store.list("", after.as_deref()).await?;
        let Some(last) = objects.last() else { return Ok((partitions, newest)) };
        after = Some(last.name.clone());
        for found in &objects {
            // Ottla's own objects are no evidence that Kafka is running.
            let name = SegmentName::parse(&found.name);
            let is_ours = found.name.starts_with("ottla/")
                || name.as_ref().is_some_and(|name| is_marker_segment(name.id));
            if !is_ours && newest.as_ref().is_none_or(|(_, at)| found.written > *at) {
                newest = Some((found.name.clone(), found.written));
            }
            let Some(name) = name else { continue };
            let partition = RemotePartition {
                topic: name.topic.clone(),
                id: name.topic_id,
                partition: name.partition,
            };
            if partitions.last() != Some(&partition) {
                partitions.push(partition);
            }
        }
    }
}
