//! What the store has of a partition, without the mark that named its list.
//!
//! Owns: finding the newest list that can be read, what was copied after it, and a list of manifests where
//! there is none, as in a bucket of Kafka's. Never: formats or the choice among segments (`ottla_remote` has
//! them), or writes anything before it is asked to. Invariant: what is answered is there: the objects of the
//! first and the last segment were seen.

mod markers;

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ottla_coordinator::metadata::{Beginning, EpochBegan};
use ottla_objects::{ObjectStore, StoreError, Trouble};
use ottla_platform::random::RandomSource;
use ottla_protocol::model::{LeaderEpoch, Offset, PartitionId, Timestamp, Uuid};
use ottla_remote::names::{self, SegmentName};
use ottla_remote::note::{Oldest, Totals};
use ottla_remote::takeover::take_over;
use ottla_remote::{List, ListId, Manifest, Note, ObjectKind, Page, Segment};
use ottla_storage::leader_epoch::LeaderEpochCache;

use crate::boundary::is_marker_segment;
use crate::listing::list_all;
use crate::plan::Stored;

/// Manifests that are read side by side.
const AT_ONCE: usize = 16;

/// A partition by its names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Partition {
    pub topic: String,
    pub id: Uuid,
    pub partition: PartitionId,
}

/// What there is of one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contents {
    list: List,
    /// Where the list stands in the store; `None` where it has to be written.
    root: Option<ListId>,
    /// Pages that have to be written before it.
    pages: Vec<(Uuid, Page)>,
    /// The newest list there was.
    generation: u64,
    totals: Totals,
    oldest: Option<Oldest>,
    epochs: Vec<EpochBegan>,
    /// What a person should know.
    pub notes: Vec<String>,
}

impl Partition {
    fn folder(&self) -> String {
        names::segments_folder(&self.topic, self.id, self.partition)
    }

    /// Looks what there is of it.
    ///
    /// # Errors
    /// The store's; or what is there cannot be read by this release.
    pub(crate) async fn look(
        &self,
        store: &dyn ObjectStore,
        random: &RandomSource,
    ) -> Result<Contents, StoreError> {
        let mut contents = self.listed(store).await?;
        // Only what lies behind the last segment may be missing in a list.
        let known = contents.list.newest.last().map(|last| last.base);
        let found = self.manifests(store, known, &mut contents).await?;
        contents.take_in(found, random);
        self.measure(store, &mut contents).await?;
        Ok(contents)
    }

    /// The newest list that can be read, without what is gone by now.
    async fn listed(&self, store: &dyn ObjectStore) -> Result<Contents, StoreError> {
        let mut contents = Contents::default();
        let lists = list_all(store, &names::lists_prefix(self.id, self.partition)).await?;
        for found in lists.iter().rev() {
            let Some(name) = names::ListName::parse(&found.name) else { continue };
            contents.generation = contents.generation.max(name.list.generation);
            let bytes = match store.get_small(&found.name).await {
                Ok(bytes) => bytes,
                Err(error) if error.is_absent() => continue,
                Err(error) => return Err(error),
            };
            match List::decode(&bytes) {
                Ok(list) => {
                    (contents.list, contents.root) = (list, Some(name.list));
                    break;
                }
                Err(error) => contents.notes.push(format!("{} is left out: {error}", found.name)),
            }
        }
        // Deletion begins with the oldest segment, and there with the manifest; it ends with the list.
        let first = self.first_manifest(store).await?;
        let base = first.unwrap_or_else(|| contents.list.end());
        let before = contents.list.clone();
        contents.list.forget(base);
        if contents.list != before {
            contents.root = None;
        }
        Ok(contents)
    }

    /// The base of the first segment that is complete.
    async fn first_manifest(&self, store: &dyn ObjectStore) -> Result<Option<Offset>, StoreError> {
        let (folder, mut after) = (self.folder(), None::<String>);
        loop {
            let some = store.list(&folder, after.as_deref()).await?;
            let mut names = some.iter().filter_map(|found| SegmentName::parse(&found.name));
            if let Some(first) = names.find(|name| name.kind == ObjectKind::Manifest) {
                return Ok(Some(first.base));
            }
            match some.last() {
                Some(last) => after = Some(last.name.clone()),
                None => return Ok(None),
            }
        }
    }

    /// Complete segments that no list names, from the one that begins at `known` on.
    async fn manifests(
        &self,
        store: &dyn ObjectStore,
        known: Option<Offset>,
        contents: &mut Contents,
    ) -> Result<Vec<Segment>, StoreError> {
        let folder = self.folder();
        let from = known.map(|base| format!("{folder}{:020}", base.get()));
        let listed: BTreeSet<Uuid> = contents.list.newest.iter().map(|of| of.id).collect();
        let mut names: Vec<SegmentName> = Vec::new();
        let mut after = from;
        loop {
            let some = store.list(&folder, after.as_deref()).await?;
            let Some(last) = some.last() else { break };
            after = Some(last.name.clone());
            let parsed = some.iter().filter_map(|found| SegmentName::parse(&found.name));
            names.extend(
                parsed.filter(|of| of.kind == ObjectKind::Manifest && !listed.contains(&of.id)),
            );
        }
        let read = stream::iter(names).map(|name| async move {
            let text = name.to_string();
            let bytes = match store.get_small(&text).await {
                Ok(bytes) => bytes,
                Err(error) if error.is_absent() => return Ok(None),
                Err(error) => return Err(error),
            };
            let segment = Manifest::decode(&bytes).and_then(|of| Segment::found(&name, &of));
            Ok(Some(segment.map_err(|error| format!("{text} is left out: {error}"))))
        });
        let read: Vec<_> = read.buffered(AT_ONCE).try_collect().await?;
        let mut segments = Vec::new();
        for segment in read.into_iter().flatten() {
            match segment {
                Ok(segment) => segments.push(segment),
                Err(note) => contents.notes.push(note),
            }
        }
        Ok(segments)
    }

    /// How much there is, and whose.
    async fn measure(
        &self,
        store: &dyn ObjectStore,
        contents: &mut Contents,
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
        let oldest = |segment: &Segment| Oldest {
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

    /// Writes what has to be there before somebody goes on with it, and says how.
    ///
    /// # Errors
    /// The store's.
    pub(crate) async fn settle(
        &self,
        store: &dyn ObjectStore,
        random: &RandomSource,
        mut contents: Contents,
    ) -> Result<Option<Stored>, StoreError> {
        if contents.list.is_empty() {
            return Ok(None);
        }
        // Always a new list: the lost cluster's mark names the old one, and would have it deleted.
        for (id, page) in &contents.pages {
            let name = names::page(self.id, self.partition, *id);
            store.put_small(&name, page.encode()).await?;
        }
        let root = ListId { generation: contents.generation + 1, id: random.next_uuid() };
        let name = names::list(self.id, self.partition, root);
        store.put_small(&name, contents.list.encode()).await?;
        (contents.root, contents.generation) = (Some(root), root.generation);
        Ok(contents.stored())
    }
}

impl Contents {
    /// Takes segments in that no list named, as far as they follow what is there.
    fn take_in(&mut self, mut found: Vec<Segment>, random: &RandomSource) {
        let end = self.list.end();
        let is_first = self.list.is_empty();
        // A late upload of a replaced cluster must not fill the offsets that its restore skipped.
        let restored = self.list.newest.iter().rfind(|of| is_marker_segment(of.id));
        found.retain(|of| restored.is_none_or(|restored| of.last_epoch >= restored.last_epoch));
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
            // It ascends: each begins where the last one ends, or later.
            if let Ok(full) = self.list.push(Segment { from, ..segment }, page) {
                self.pages.extend(full.map(|full| (page, full)));
                self.root = None;
            }
        }
        if is_first && let Some(first) = self.first() {
            self.list.start = self.list.start.max(first);
        }
    }

    fn first(&self) -> Option<Offset> {
        let paged = self.list.pages.first().map(|page| page.from);
        paged.or_else(|| self.list.newest.first().map(|first| first.from))
    }

    /// The partition's second tier; `None` where there is nothing.
    #[must_use]
    pub(crate) fn stored(&self) -> Option<Stored> {
        let first = self.first()?;
        let note =
            Note { list: self.root, totals: self.totals, oldest: self.oldest, ..Note::default() };
        let begins = Beginning {
            generation: self.generation,
            start: self.list.start.max(first),
            end: self.list.end(),
            epochs: self.epochs.clone(),
            note: note.encode().to_vec().into(),
        };
        Some(Stored { begins, bytes: self.totals.bytes })
    }
}

/// The leader epochs of all records up to the end of a segment, as far as its indexes say.
async fn epochs(store: &dyn ObjectStore, last: &Segment) -> Result<Vec<EpochBegan>, StoreError> {
    let bytes = markers::read_index(store, last, |spans| Some(spans.leader_epoch)).await?;
    let text = String::from_utf8_lossy(&bytes);
    // The segment itself knows its own first and last.
    let mut cache = LeaderEpochCache::parse(&text).unwrap_or_default();
    if cache.latest() < Some(last.last_epoch) {
        cache.assign(last.first_epoch, last.from);
        cache.assign(last.last_epoch, last.to.min(last.from.next()));
    }
    let entries = cache.entries().iter().filter(|entry| entry.epoch >= LeaderEpoch::ZERO);
    Ok(entries.map(|entry| EpochBegan { epoch: entry.epoch, start: entry.start }).collect())
}

fn unreadable(name: &str, error: &dyn std::fmt::Display) -> StoreError {
    let cure = "restore with the release that wrote it, or delete the topic's folder below ottla/ to have its \
                list made anew";
    StoreError::new(Trouble::Broken, format!("{name} cannot be read: {error}"), cure)
}

/// The partitions that a Kafka with Aiven's plugin has in the store, and when it wrote last.
///
/// # Errors
/// The store's.
pub(crate) async fn of_kafka(
    store: &dyn ObjectStore,
) -> Result<(Vec<Partition>, Option<(String, Timestamp)>), StoreError> {
    let mut partitions: Vec<Partition> = Vec::new();
    let mut newest: Option<(String, Timestamp)> = None;
    let mut after: Option<String> = None;
    loop {
        let some = store.list("", after.as_deref()).await?;
        let Some(last) = some.last() else { return Ok((partitions, newest)) };
        after = Some(last.name.clone());
        for found in &some {
            // What this cluster keeps there says nothing of a Kafka.
            let name = SegmentName::parse(&found.name);
            let is_ours = found.name.starts_with("ottla/")
                || name.as_ref().is_some_and(|name| is_marker_segment(name.id));
            if !is_ours && newest.as_ref().is_none_or(|(_, at)| found.written > *at) {
                newest = Some((found.name.clone(), found.written));
            }
            let Some(name) = name else { continue };
            let partition = Partition {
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
