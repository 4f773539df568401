//! The format of a node backup: the committed offsets of a broker's groups, and the positions of the
//! partitions that it leads.
//!
//! Also merges the backups of several brokers. Each broker writes its own, so no broker has to query the
//! others.
//! Invariants: decoding never panics; of two commits for one partition the later one wins; a later leader
//! never lowers the high watermark that an earlier one recorded.

use std::collections::BTreeMap;

use ottla_protocol::model::{
    LeaderEpoch, NodeId, Offset, PartitionId, Timestamp, Uuid, kafka_uuid_text, parse_kafka_uuid,
};
use serde::{Deserialize, Serialize};

use crate::coverage::Coverage;

const VERSION: u32 = 1;
const FORMAT: &str = "ottla-node-backup";

/// The group, topic and partition of a committed offset.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct OffsetKey {
    pub group: String,
    pub topic: String,
    pub partition: PartitionId,
}

/// A committed offset in the backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SavedOffset {
    pub offset: Offset,
    pub epoch: LeaderEpoch,
    pub metadata: String,
    pub at: Timestamp,
}

/// A partition's start offset, high watermark and leader epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PartitionPosition {
    /// Records below this offset were deleted and must not reappear.
    pub start: Offset,
    pub high_watermark: Offset,
    pub epoch: LeaderEpoch,
}

/// The contents of one node backup, or of several merged.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct NodeBackup {
    pub offsets: BTreeMap<OffsetKey, SavedOffset>,
    pub ends: BTreeMap<(Uuid, PartitionId), PartitionPosition>,
    /// Of a single backup.
    pub coverage: Coverage,
    /// The backups that were merged. A later one may supersede a part of each.
    pub sources: Vec<Self>,
}

#[derive(Serialize, Deserialize)]
struct Header {
    format: String,
    v: u32,
    cluster: String,
    node: i32,
    taken: i64,
    /// How many lines follow.
    lines: usize,
    #[serde(default)]
    coverage: Coverage,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
enum Line {
    /// Partition, offset, leader epoch, time of the commit, metadata.
    Offsets { group: String, topic: String, committed: Vec<(i32, i64, i32, i64, String)> },
    /// Partition, first offset, high watermark, leader epoch.
    Ends { topic_id: String, ends: Vec<(i32, i64, i64, i32)> },
}

/// Why a node backup cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NodeBackupError {
    #[error("not a node backup")]
    WrongFormat,
    #[error("format version {0} needs a later release of ottla")]
    UnsupportedVersion(u32),
    #[error("found {found} lines, expected {expected}")]
    Truncated { found: usize, expected: usize },
    #[error("line {line}: {error}")]
    Line { line: usize, error: serde_json::Error },
    #[error("line {0}: invalid topic id")]
    InvalidTopicId(usize),
}

impl NodeBackup {
    /// Encodes the object's text, as of `taken`.
    ///
    /// # Errors
    /// The encoder fails, which does not happen when writing to memory.
    pub(crate) fn encode(
        &self,
        cluster: &str,
        node: NodeId,
        taken: Timestamp,
    ) -> Result<Vec<u8>, serde_json::Error> {
        let mut lines: Vec<Line> = Vec::new();
        for (key, committed) in &self.offsets {
            let SavedOffset { offset, epoch, metadata, at } = committed;
            let entry = (key.partition.0, offset.0, epoch.0, at.0, metadata.clone());
            match lines.last_mut() {
                Some(Line::Offsets { group, topic, committed })
                    if *group == key.group && *topic == key.topic =>
                {
                    committed.push(entry);
                }
                _ => lines.push(Line::Offsets {
                    group: key.group.clone(),
                    topic: key.topic.clone(),
                    committed: vec![entry],
                }),
            }
        }
        let mut last = None;
        for ((topic, partition), end) in &self.ends {
            let entry = (partition.0, end.start.0, end.high_watermark.0, end.epoch.0);
            match lines.last_mut() {
                Some(Line::Ends { ends, .. }) if last == Some(topic) => ends.push(entry),
                _ => {
                    let topic_id = kafka_uuid_text(*topic);
                    lines.push(Line::Ends { topic_id, ends: vec![entry] });
                }
            }
            last = Some(topic);
        }
        let header = Header {
            format: FORMAT.to_owned(),
            v: VERSION,
            cluster: cluster.to_owned(),
            node: node.0,
            taken: taken.0,
            lines: lines.len(),
            coverage: self.coverage.clone(),
        };
        let mut text = serde_json::to_vec(&header)?;
        for line in &lines {
            text.push(b'\n');
            serde_json::to_writer(&mut text, line)?;
        }
        text.push(b'\n');
        Ok(text)
    }

    /// Merges a backup that [`encode`](Self::encode) wrote on another broker, and returns when it was taken.
    ///
    /// # Errors
    /// The text is not a valid node backup. `self` is then unchanged.
    pub(crate) fn merge(&mut self, text: &[u8]) -> Result<Timestamp, NodeBackupError> {
        let (mut new, taken) = Self::decode(text)?;
        for (key, position) in std::mem::take(&mut new.ends) {
            self.merge_position(key, position);
        }
        for source in &mut self.sources {
            source.remove_superseded(&new.coverage);
            new.remove_superseded(&source.coverage);
        }
        self.sources.push(new);
        self.offsets.clear();
        for (key, saved) in self.sources.iter().flat_map(|source| &source.offsets) {
            if self.offsets.get(key).is_none_or(|known| known.at < saved.at) {
                self.offsets.insert(key.clone(), saved.clone());
            }
        }
        Ok(taken)
    }

    fn remove_superseded(&mut self, other: &Coverage) {
        let own = self.coverage.clone();
        self.offsets.retain(|key, _| {
            own.partition_of(&key.group).is_none_or(|index| !other.supersedes(&own, index))
        });
        self.coverage.partitions.retain(|index, _| !other.supersedes(&own, *index));
    }

    /// Removes from a broker's own backup what another broker has backed up since.
    pub(crate) fn remove_covered_by(&mut self, other: &Coverage) {
        self.remove_superseded(other);
        // Offsets that an earlier release wrote have no epoch to compare.
        self.offsets.retain(|key, saved| {
            self.coverage.read_stamp_of(&key.group).is_some()
                || other.read_stamp_of(&key.group).is_none_or(|read| read.at <= saved.at.0)
        });
    }

    /// Whether this has anything from other partitions of `__consumer_offsets` than these.
    pub(crate) fn exceeds(&self, is_loaded: impl Fn(i32) -> bool) -> bool {
        self.coverage.partitions.keys().any(|index| !is_loaded(*index))
            || self.offsets.keys().any(|key| self.coverage.read_stamp_of(&key.group).is_none())
    }

    /// Removes the offsets of the partitions that were just read, for the caller to add. The others stay.
    pub(crate) fn update_coverage(&mut self, read: Coverage) {
        self.offsets.retain(|key, _| read.read_stamp_of(&key.group).is_none());
        if read.partition_count == self.coverage.partition_count {
            self.coverage.partitions.extend(read.partitions);
        } else if !read.partitions.is_empty() {
            self.coverage = read;
        }
    }

    /// Decodes one backup, and returns when it was taken.
    pub(crate) fn decode(text: &[u8]) -> Result<(Self, Timestamp), NodeBackupError> {
        let mut lines = text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        let header = lines.next().and_then(|line| serde_json::from_slice::<Header>(line).ok());
        let header =
            header.filter(|header| header.format == FORMAT).ok_or(NodeBackupError::WrongFormat)?;
        if header.v > VERSION {
            return Err(NodeBackupError::UnsupportedVersion(header.v));
        }
        let mut read = Vec::new();
        for (line, text) in (2..).zip(lines) {
            let parsed = serde_json::from_slice::<Line>(text);
            read.push(parsed.map_err(|error| NodeBackupError::Line { line, error })?);
        }
        if read.len() != header.lines {
            return Err(NodeBackupError::Truncated { found: read.len(), expected: header.lines });
        }
        let ids = (2..).zip(&read).map(|(line, entry)| match entry {
            Line::Ends { topic_id, .. } => {
                parse_kafka_uuid(topic_id).map(Some).ok_or(NodeBackupError::InvalidTopicId(line))
            }
            Line::Offsets { .. } => Ok(None),
        });
        let ids: Vec<Option<Uuid>> = ids.collect::<Result<_, _>>()?;
        let mut backup = Self { coverage: header.coverage, ..Self::default() };
        for (line, id) in read.into_iter().zip(ids) {
            backup.merge_line(line, id.unwrap_or_default());
        }
        Ok((backup, Timestamp(header.taken)))
    }

    /// Merges the position that a leader recorded. A new leader does not yet know its predecessor's high
    /// watermark.
    pub(crate) fn merge_position(&mut self, key: (Uuid, PartitionId), new: PartitionPosition) {
        let known = self.ends.entry(key).or_insert(new);
        let high_watermark = known.high_watermark.max(new.high_watermark);
        let is_later = (known.epoch, known.start) < (new.epoch, new.start);
        *known = PartitionPosition { high_watermark, ..if is_later { new } else { *known } };
    }

    fn merge_line(&mut self, line: Line, id: Uuid) {
        match line {
            Line::Offsets { group, topic, committed } => {
                for (partition, offset, epoch, at, metadata) in committed {
                    let (group, topic) = (group.clone(), topic.clone());
                    let key = OffsetKey { group, topic, partition: PartitionId(partition) };
                    let (offset, epoch, at) = (Offset(offset), LeaderEpoch(epoch), Timestamp(at));
                    self.offsets.insert(key, SavedOffset { offset, epoch, metadata, at });
                }
            }
            Line::Ends { ends, .. } => {
                for (partition, start, end, epoch) in ends {
                    let (high_watermark, epoch) = (Offset(end), LeaderEpoch(epoch));
                    let new = PartitionPosition { start: Offset(start), high_watermark, epoch };
                    self.merge_position((id, PartitionId(partition)), new);
                }
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::coverage::ReadStamp;

    pub(crate) fn offset_key(group: &str, topic: &str, partition: i32) -> OffsetKey {
        let (group, topic) = (group.to_owned(), topic.to_owned());
        OffsetKey { group, topic, partition: PartitionId(partition) }
    }

    pub(crate) fn committed(offset: i64, at: i64) -> SavedOffset {
        let metadata = "m\n\"".to_owned();
        SavedOffset { offset: Offset(offset), epoch: LeaderEpoch(2), metadata, at: Timestamp(at) }
    }

    fn node_backup(offset: i64, at: i64, epoch: i32) -> NodeBackup {
        let (start, high_watermark) = (Offset(offset / 2), Offset(offset));
        let end = PartitionPosition { start, high_watermark, epoch: LeaderEpoch(epoch) };
        let id = Uuid::from_u128(7 << 64);
        NodeBackup {
            offsets: [
                (offset_key("g", "a", 0), committed(offset, at)),
                (offset_key("g", "a", 1), committed(offset + 1, at)),
                (offset_key("g", "b", 0), committed(5, 5)),
                (offset_key("h", "b", 0), committed(6, 6)),
            ]
            .into(),
            ends: [((id, PartitionId(0)), end), ((id, PartitionId(1)), end)].into(),
            ..NodeBackup::default()
        }
    }

    fn text(known: &NodeBackup) -> Vec<u8> {
        known.encode("c", NodeId(1), Timestamp(9)).unwrap()
    }

    #[test]
    fn the_later_commit_and_the_later_leader_win() {
        let (old, new) = (node_backup(10, 1, 7), node_backup(20, 2, 6));
        for order in [[&old, &new], [&new, &old]] {
            let mut all = NodeBackup::default();
            for backup in order {
                assert_eq!(all.merge(&text(backup)).unwrap(), Timestamp(9));
            }
            assert_eq!(all.offsets, new.offsets);
            let end = PartitionPosition {
                start: Offset(5),
                high_watermark: Offset(20),
                epoch: LeaderEpoch(7),
            };
            assert!(all.ends.len() == 2 && all.ends.values().all(|found| *found == end), "{all:?}");
        }
    }

    #[test]
    fn malformed_backups_are_rejected() {
        let text = String::from_utf8(text(&node_backup(1, 1, 1))).unwrap();
        let rejected = |text: &str| NodeBackup::default().merge(text.as_bytes()).unwrap_err();
        assert!(matches!(rejected(""), NodeBackupError::WrongFormat));
        assert!(matches!(
            rejected(&text.replace("\"v\":1", "\"v\":2")),
            NodeBackupError::UnsupportedVersion(2)
        ));
        let short = &text[..text.trim_end().rfind('\n').unwrap()];
        assert!(matches!(rejected(short), NodeBackupError::Truncated { found: 3, expected: 4 }));
        assert!(matches!(
            rejected(&text.replace("ends\":[", "ends\":")),
            NodeBackupError::Line { .. }
        ));
        assert!(matches!(
            rejected(&text.replace("id\":\"", "id\":\"x")),
            NodeBackupError::InvalidTopicId(5)
        ));
    }

    /// Group "h" is in partition 0, and "g" in partition 1.
    fn coverage(partitions: &[i32], epoch: i32, at: i64) -> Coverage {
        let partitions = partitions.iter().map(|index| (*index, ReadStamp { epoch, at })).collect();
        Coverage { partition_count: 2, partitions }
    }

    fn groups(backup: &NodeBackup) -> String {
        backup.offsets.keys().map(|key| key.group.as_str()).collect()
    }

    #[test]
    fn a_broker_keeps_offsets_until_another_has_backed_them_up() {
        for before in [coverage(&[0, 1], 3, 10), Coverage::default()] {
            let mut own = NodeBackup { coverage: before, ..node_backup(1, 1, 1) };
            own.update_coverage(coverage(&[1], 4, 20));
            own.remove_covered_by(&coverage(&[0], 2, 5));
            assert_eq!(groups(&own), "h");
            assert!(own.exceeds(|index| index == 1));
            own.remove_covered_by(&coverage(&[0], 4, 20));
            assert_eq!(groups(&own), "");
            assert!(!own.exceeds(|index| index == 1));
        }
    }

    #[test]
    fn the_newest_backup_of_a_partition_decides_which_groups_exist() {
        let old = text(&NodeBackup { coverage: coverage(&[0, 1], 3, 10), ..node_backup(1, 1, 1) });
        let uncovered = String::from_utf8_lossy(&old).replace("coverage", "unknown").into_bytes();
        for (old, epoch, at, expected) in [
            (&old, 4, 20, "h"),
            (&old, 2, 20, "gggh"),
            (&old, 4, 5, "gggh"),
            (&uncovered, 4, 20, "gggh"),
        ] {
            let new =
                text(&NodeBackup { coverage: coverage(&[1], epoch, at), ..NodeBackup::default() });
            for order in [[old, &new], [&new, old]] {
                let mut all = NodeBackup::default();
                for backup in order {
                    all.merge(backup).unwrap();
                }
                assert_eq!(groups(&all), expected);
            }
        }
    }
}
