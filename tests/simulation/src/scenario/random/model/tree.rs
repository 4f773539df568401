//! Every batch that any broker has ever appended to one partition, before compaction. It does no I/O.
//!
//! Leaders that are replaced append different batches at the same offsets, so the batches form a tree. A path from
//! a root is a history: one log that some leader has had.
//!
//! ```text
//!   0 ── 1 ── 2 ── 3          epoch 1, whose leader was cut off after offset 1
//!         └── 2 ── 3 ── 4     epoch 2
//! ```
//!
//! A batch is new when it is first written to any disk, which its leader does. Its parent is the batch that this
//! disk had before it. All later writes are copies.

use std::collections::BTreeMap;
use std::ops::Range;

use super::batch::{Batch, Header};

/// A batch's place in the tree. It is higher than its parent's.
pub(super) type BatchId = usize;

#[derive(Debug)]
struct Node {
    batch: Batch,
    crc: u32,
    parent: Option<BatchId>,
}

#[derive(Debug, Default)]
pub(super) struct Tree {
    nodes: Vec<Node>,
    by_end: BTreeMap<i64, Vec<BatchId>>,
    /// Each disk's log, by end offset. It includes what compaction and retention have removed.
    on_disk: BTreeMap<i32, BTreeMap<i64, BatchId>>,
    ends_at_start: BTreeMap<i32, i64>,
}

impl Tree {
    /// Notes a write. `decode` is not called for an unchanged copy, and returns `None` for a damaged batch.
    pub(super) fn add(
        &mut self,
        disk: i32,
        header: Header,
        crc: u32,
        decode: impl FnOnce() -> Option<Batch>,
    ) {
        let is_same = |node: &Node| node.crc == crc && node.batch.header == header;
        let id = self.find(header.end, is_same).or_else(|| {
            let batch = decode()?;
            let original = self.find(header.end, |node| batch.is_copy_of(&node.batch));
            Some(original.unwrap_or_else(|| self.insert(disk, batch, crc)))
        });
        if let Some(id) = id {
            self.note_on_disk(disk, id);
        }
    }

    /// A batch of another history shows that the disk has truncated or lost its later ones.
    fn note_on_disk(&mut self, disk: i32, id: BatchId) {
        let Header { base, end, .. } = self.header(id);
        let mut log = self.on_disk.remove(&disk).unwrap_or_default();
        let is_outdated =
            |(last_end, last): (&i64, &BatchId)| *last_end > base && !self.agree(id, *last);
        if log.get(&end) != Some(&id) && log.last_key_value().is_some_and(is_outdated) {
            log.split_off(&(base + 1));
        }
        log.insert(end, id);
        self.on_disk.insert(disk, log);
    }

    fn find(&self, end: i64, matches: impl Fn(&Node) -> bool) -> Option<BatchId> {
        self.by_end.get(&end)?.iter().rev().copied().find(|id| matches(&self.nodes[*id]))
    }

    fn insert(&mut self, disk: i32, batch: Batch, crc: u32) -> BatchId {
        let Header { base, end, .. } = batch.header;
        let own = self.on_disk.get(&disk).and_then(|log| log.range(..=base).next_back());
        // A mirror's log has gaps. Otherwise this disk has never had the parent, as after a snapshot.
        let is_parent = |(own_end, id): &(&i64, &BatchId)| {
            **own_end == base || self.header(**id).leader_epoch == batch.header.leader_epoch
        };
        let parent =
            own.filter(is_parent).map(|(_, id)| *id).or_else(|| self.ending_by(base).next());
        let id = self.nodes.len();
        self.nodes.push(Node { batch, crc, parent });
        self.by_end.entry(end).or_default().push(id);
        id
    }

    pub(super) fn on_start(&mut self, disk: i32) {
        let end = self.on_disk.get(&disk).and_then(|ends| ends.keys().next_back());
        self.ends_at_start.extend(end.map(|end| (disk, *end)));
    }

    /// The end of the last batch that was written to this disk before its broker last started.
    pub(super) fn end_at_start(&self, disk: i32) -> i64 {
        self.ends_at_start.get(&disk).copied().unwrap_or(0)
    }

    /// The end of the longest history.
    pub(super) fn end(&self) -> i64 {
        self.by_end.keys().next_back().copied().unwrap_or(0)
    }

    /// The batches that may be the last below this offset, newest first. Offsets can have gaps.
    pub(super) fn ending_by(&self, offset: i64) -> impl Iterator<Item = BatchId> {
        let last = self.by_end.range(..=offset).next_back();
        last.into_iter().flat_map(|(_, ids)| ids.iter().rev().copied())
    }

    /// Whether these offsets, such as a mirror skips, lie between the batches.
    pub(super) fn is_gap(&self, offsets: Range<i64>) -> bool {
        let mut later = self.by_end.range(offsets.start + 1..).flat_map(|(_, ids)| ids);
        later.next().is_some_and(|id| self.header(*id).base >= offsets.end)
    }

    fn ancestors(&self, last: Option<BatchId>) -> impl Iterator<Item = BatchId> {
        std::iter::successors(last, |id| self.nodes[*id].parent)
    }

    /// Whether one history has both batches.
    pub(super) fn agree(&self, one: BatchId, other: BatchId) -> bool {
        self.ancestors(Some(one.max(other))).any(|id| id == one.min(other))
    }

    pub(super) fn header(&self, id: BatchId) -> Header {
        self.nodes[id].batch.header
    }

    /// The longest histories that have this batch, or all for `None`. The first is that of the latest leader, which
    /// has every committed batch.
    pub(super) fn histories(&self, with: Option<BatchId>) -> Vec<Vec<&Batch>> {
        let mut descends = vec![with.is_none(); self.nodes.len()];
        let mut has_child = vec![false; self.nodes.len()];
        for (id, node) in self.nodes.iter().enumerate() {
            descends[id] |= Some(id) == with || node.parent.is_some_and(|parent| descends[parent]);
            node.parent.inspect(|parent| has_child[*parent] = true);
        }
        let mut leaves =
            Vec::from_iter((0..self.nodes.len()).filter(|id| descends[*id] && !has_child[*id]));
        leaves.sort_by_key(|id| std::cmp::Reverse((self.header(*id).leader_epoch, *id)));
        let history = |leaf| {
            let mut batches =
                Vec::from_iter(self.ancestors(Some(leaf)).map(|id| &self.nodes[id].batch));
            batches.reverse();
            batches
        };
        let mut histories = Vec::from_iter(leaves.into_iter().map(history));
        // A log without committed batches may have no batches at all.
        histories.extend(with.is_none().then(Vec::new));
        histories
    }
}
