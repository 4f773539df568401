//! What the metadata log keeps about mirrors: their definitions, their topics and the entries they copied.
//!
//! `ottla_mirroring_model` decides the changes, and `mirror_topics` creates the topics.
//! Invariant: no record holds a source's address or credentials.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use ottla_protocol::model::{LeaderEpoch, Offset, PartitionId, Timestamp, Uuid};
use ottla_security::acl::Acl;
use ottla_security::quota::QuotaEntity;
use serde::{Deserialize, Serialize};

use super::release::Release;
use super::text;

/// The topic configs that follow the source. The others depend on a cluster's brokers and storage.
pub(super) const MIRRORED_CONFIGS: [&str; 24] = [
    "cleanup.policy",
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.type",
    "compression.zstd.level",
    "delete.retention.ms",
    "errors.deadletterqueue.group.enable",
    "index.interval.bytes",
    "internal.segment.bytes",
    "max.compaction.lag.ms",
    "max.decompressed.message.bytes",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.index.bytes",
    "segment.jitter.ms",
    "segment.ms",
    "unclean.leader.election.enable",
];

/// A mirror's definition. The patterns are regular expressions that match whole names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mirror {
    pub source_cluster: String,
    pub state: MirrorState,
    pub topics: Vec<String>,
    pub exclude_topics: Vec<String>,
    pub groups: Vec<String>,
    pub exclude_groups: Vec<String>,
    /// For all brokers together.
    pub bytes_per_second: Option<u64>,
    /// `None` is the cluster's default.
    pub replication_factor: Option<i16>,
    pub copies_acls: bool,
    pub copies_quotas: bool,
}

impl Mirror {
    /// The defaults of a new mirror.
    #[must_use]
    pub fn of_everything(source_cluster: String) -> Self {
        Self {
            source_cluster,
            state: MirrorState::Active,
            topics: vec![".*".to_owned()],
            exclude_topics: Vec::new(),
            groups: vec![".*".to_owned()],
            exclude_groups: Vec::new(),
            bytes_per_second: None,
            replication_factor: None,
            copies_acls: true,
            copies_quotas: true,
        }
    }
}

/// Only an active mirror adds topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MirrorState {
    Active,
    Paused,
    /// The whole mirror was promoted or failed over.
    CutOver,
}

/// Where a topic is in its migration. `docs/design/mirroring.md` has the transitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MirrorPhase {
    Mirroring,
    Paused,
    /// Waits until the source has no new records and no open transaction.
    Promoting,
    /// The last step of a promotion: the leaders stop copying, and the end offsets are compared again.
    Stopping,
    /// The leaders stop copying and abort open transactions.
    FailingOver,
    Promoted,
    /// Writable, and new records are written back to the source.
    Reversing,
    /// Refuses producers, and becomes a mirror topic again once the source has all records.
    FailingBack,
    /// Its mirror was deleted. The record stays, because offset gaps and the source's epochs do.
    Detached,
}

impl MirrorPhase {
    /// Whether the source's records and metadata are being copied.
    #[must_use]
    pub const fn follows_source(self) -> bool {
        matches!(self, Self::Mirroring | Self::Promoting | Self::Stopping)
    }

    #[must_use]
    pub const fn writes_back(self) -> bool {
        matches!(self, Self::Reversing | Self::FailingBack)
    }

    /// Whether a promotion or a failback is in progress.
    #[must_use]
    pub const fn is_cutting_over(self) -> bool {
        matches!(self, Self::Promoting | Self::Stopping | Self::FailingBack)
    }

    /// Whether the topic is an ordinary one again.
    #[must_use]
    pub const fn is_independent(self) -> bool {
        matches!(self, Self::Promoted | Self::Detached)
    }
}

impl fmt::Display for MirrorPhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Mirroring => "mirroring",
            Self::Paused => "paused",
            Self::Promoting | Self::Stopping => "promoting",
            Self::FailingOver => "failing over",
            Self::Promoted => "promoted",
            Self::Reversing => "reversing",
            Self::FailingBack => "failing back",
            Self::Detached => "detached",
        })
    }
}

/// A topic that is or was copied by a mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MirrorTopic {
    pub mirror: String,
    /// Nil if the source has no topic ids.
    #[serde(with = "text")]
    pub source_id: Uuid,
    pub phase: MirrorPhase,
    /// Grows whenever leaders must start over. A report counts only for the generation that it names.
    pub generation: u64,
    /// Leaders use this epoch or later ones. Lower epochs are the source's.
    #[serde(with = "text")]
    pub first_epoch: LeaderEpoch,
    /// No tombstone that the source had at this time was missed. Kept current only for compacted topics.
    #[serde(with = "text")]
    pub complete_at: Timestamp,
    /// The mirror may have denied writes to this topic on the source.
    pub is_fenced: bool,
    /// The source's records beyond the cutover may come from a reversal.
    pub was_reversed: bool,
    /// The same for the topics of one promotion or failback, while it is in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cutover_id: Option<u64>,
    /// By index. Partitions that were added after the cutover are missing.
    pub partitions: Vec<MirrorPartition>,
}

impl MirrorTopic {
    #[must_use]
    pub fn partition(&self, partition: PartitionId) -> Option<&MirrorPartition> {
        self.partitions.get(usize::try_from(partition.0).ok()?)
    }

    /// Topics of a mirror with the same key cut over together. Those without an id count as one command's.
    #[must_use]
    pub fn cutover_key(&self) -> Option<(bool, Option<u64>)> {
        self.phase.is_cutting_over().then_some((self.phase.writes_back(), self.cutover_id))
    }

    /// Whether only the mirror appends to the partition.
    #[must_use]
    pub fn is_read_only(&self, partition: PartitionId) -> bool {
        self.partition(partition).is_some_and(|state| state.cutover.is_none())
    }

    /// The message for a client whose change is refused.
    #[must_use]
    pub fn refusal(&self, topic: &str) -> String {
        let Self { mirror, phase, .. } = self;
        format!(
            "Topic {topic} belongs to the mirror {mirror} and is {phase}: use the source \
             cluster, or run `ottla mirror promote {mirror}`."
        )
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MirrorPartition {
    /// The copy may omit the offsets below this one, and no others.
    #[serde(with = "text")]
    pub start: Offset,
    /// Where the source's records end. Set once clients may write.
    #[serde(with = "text", default, skip_serializing_if = "Option::is_none")]
    pub cutover: Option<Offset>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover: Option<FailoverLoss>,
    /// Why copying has stopped until an operator acts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<MirrorProblem>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_written_back: Option<SkippedOffsets>,
    /// What the source deleted before it was copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped: Option<SkippedOffsets>,
    /// A reversal has sent the offsets below this one to the source, and perhaps more in the last seconds.
    #[serde(with = "text", default, skip_serializing_if = "Option::is_none")]
    pub written_back: Option<Offset>,
}

/// Offsets whose records were deleted before they reached the other cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SkippedOffsets {
    pub first: i64,
    pub last: i64,
    /// Other offsets between the two did reach it.
    pub count: i64,
}

/// What a failover gave up in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FailoverLoss {
    /// The source's last known end offset. It may have had more records.
    pub source_end: Option<i64>,
    /// When the copy was last known to be complete, in epoch milliseconds.
    pub synced_at: Option<i64>,
    /// The producers whose open transactions were aborted. Each may have committed in other partitions.
    pub aborted_producers: Vec<i64>,
}

/// A failure and its fix, for operators.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MirrorProblem {
    pub cause: String,
    pub fix: String,
    /// The fix suggests deleting this cluster's topic.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fix_deletes_copy: bool,
}

impl MirrorProblem {
    pub fn new(cause: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { cause: cause.into(), fix: fix.into(), fix_deletes_copy: false }
    }
}

/// An entry that a mirror created here, and may therefore change or delete.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum MirroredEntry {
    Acl(Acl),
    Quota { entity: QuotaEntity, key: String },
    GroupConfig { group: String, key: String },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum MirrorRecord {
    /// Without a definition, deletes the mirror and forgets its entries.
    Definition {
        name: String,
        definition: Option<Mirror>,
    },
    Topic {
        #[serde(with = "text")]
        id: Uuid,
        state: MirrorTopic,
    },
    Entry {
        mirror: String,
        entry: MirroredEntry,
        is_copied: bool,
    },
    /// Only in a snapshot: see [`MirrorsImage::is_retired`].
    Retired {
        #[serde(with = "text")]
        id: Uuid,
    },
    /// See [`MirrorsImage::skips_deleted`]. It is no part of [`Mirror`], which 0.2.0 parses strictly.
    SkipsDeleted {
        mirror: String,
        is_on: bool,
    },
    /// Only in a snapshot: see [`MirrorsImage::was_promoted`].
    Promoted {
        mirror: String,
        topic: String,
    },
    /// Only in a snapshot: see [`MirrorsImage::was_fenced`].
    Fenced {
        topic: String,
    },
}

impl MirrorRecord {
    /// The first release that reads it.
    pub(super) fn release(&self) -> Release {
        let has_progress =
            |one: &MirrorPartition| one.skipped.is_some() || one.written_back.is_some();
        match self {
            Self::SkipsDeleted { .. } | Self::Promoted { .. } | Self::Fenced { .. } => {
                Release::V0_3
            }
            Self::Topic { state, .. }
                if state.cutover_id.is_some() || state.partitions.iter().any(has_progress) =>
            {
                Release::V0_3
            }
            _ => Release::V0_2,
        }
    }
}

/// All mirrors of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorsImage {
    definitions: BTreeMap<String, Mirror>,
    topics: BTreeMap<Uuid, Arc<MirrorTopic>>,
    entries: BTreeMap<String, Arc<BTreeSet<MirroredEntry>>>,
    retired: BTreeSet<Uuid>,
    skipping: BTreeSet<String>,
    /// By mirror and topic.
    promoted: BTreeSet<(String, String)>,
    fenced: BTreeSet<String>,
}

impl MirrorsImage {
    #[must_use]
    pub const fn definitions(&self) -> &BTreeMap<String, Mirror> {
        &self.definitions
    }

    #[must_use]
    pub fn topic(&self, id: Uuid) -> Option<&Arc<MirrorTopic>> {
        self.topics.get(&id)
    }

    /// All topics that are or were mirrored.
    pub fn topics(&self) -> impl Iterator<Item = (Uuid, &Arc<MirrorTopic>)> {
        self.topics.iter().map(|(id, state)| (*id, state))
    }

    pub fn topics_of(&self, mirror: &str) -> impl Iterator<Item = (Uuid, &Arc<MirrorTopic>)> {
        self.topics().filter(move |(_, state)| {
            state.mirror == mirror && state.phase != MirrorPhase::Detached
        })
    }

    #[must_use]
    pub fn entries_of(&self, mirror: &str) -> Arc<BTreeSet<MirroredEntry>> {
        self.entries.get(mirror).cloned().unwrap_or_default()
    }

    /// Whether a deleted mirror topic had this id. A new copy must not reuse it: a broker that missed the
    /// deletion would take its old log for the new one.
    #[must_use]
    pub fn is_retired(&self, id: Uuid) -> bool {
        self.retired.contains(&id)
    }

    /// Whether the mirror continues when the source deletes records before they are copied.
    #[must_use]
    pub fn skips_deleted(&self, mirror: &str) -> bool {
        self.skipping.contains(mirror)
    }

    /// Whether the mirror's last deleted topic of this name was cut over. The source's is then outdated.
    #[must_use]
    pub fn was_promoted(&self, mirror: &str, topic: &str) -> bool {
        self.promoted.contains(&(mirror.to_owned(), topic.to_owned()))
    }

    /// Whether a deleted topic of this name left a fence on its source. A fence outlasts its mirror.
    #[must_use]
    pub fn was_fenced(&self, topic: &str) -> bool {
        self.fenced.contains(topic)
    }

    /// Keeps what must outlast a topic that is being deleted.
    pub(super) fn remember_name(&mut self, id: Uuid, name: &str) {
        let Some(state) = self.topics.get(&id) else { return };
        self.fenced.extend(state.is_fenced.then(|| name.to_owned()));
        let key = (state.mirror.clone(), name.to_owned());
        if state.phase == MirrorPhase::Promoted || state.phase.writes_back() {
            self.promoted.insert(key);
        } else {
            self.promoted.remove(&key);
        }
    }

    pub(super) fn apply(&mut self, record: &MirrorRecord) {
        match record {
            MirrorRecord::Definition { name, definition: Some(definition) } => {
                self.definitions.insert(name.clone(), definition.clone());
            }
            MirrorRecord::Definition { name, definition: None } => {
                self.definitions.remove(name);
                self.entries.remove(name);
                self.skipping.remove(name);
                self.promoted.retain(|(mirror, _)| mirror != name);
            }
            MirrorRecord::Topic { id, state } => {
                self.topics.insert(*id, Arc::new(state.clone()));
            }
            MirrorRecord::Entry { mirror, entry, is_copied } => {
                let entries = Arc::make_mut(self.entries.entry(mirror.clone()).or_default());
                if *is_copied {
                    entries.insert(entry.clone());
                } else {
                    entries.remove(entry);
                }
                self.entries.retain(|_, entries| !entries.is_empty());
            }
            MirrorRecord::Retired { id } => {
                self.topics.remove(id);
                self.retired.insert(*id);
            }
            MirrorRecord::SkipsDeleted { mirror, is_on } => {
                self.skipping.remove(mirror);
                self.skipping.extend(is_on.then(|| mirror.clone()));
            }
            MirrorRecord::Promoted { mirror, topic } => {
                self.promoted.insert((mirror.clone(), topic.clone()));
            }
            MirrorRecord::Fenced { topic } => {
                self.fenced.insert(topic.clone());
            }
        }
    }

    pub(super) fn record_count(&self) -> usize {
        let entries: usize = self.entries.values().map(|entries| entries.len()).sum();
        let names = self.skipping.len() + self.promoted.len() + self.fenced.len();
        self.definitions.len() + self.topics.len() + names + entries + self.retired.len()
    }

    pub(super) fn to_records(&self) -> impl Iterator<Item = MirrorRecord> {
        let definitions = self.definitions.iter().map(|(name, definition)| {
            MirrorRecord::Definition { name: name.clone(), definition: Some(definition.clone()) }
        });
        let retired = self.retired.iter().map(|id| MirrorRecord::Retired { id: *id });
        let topics =
            self.topics().map(|(id, state)| MirrorRecord::Topic { id, state: (**state).clone() });
        let entries = self.entries.iter().flat_map(|(mirror, entries)| {
            entries.iter().map(|entry| MirrorRecord::Entry {
                mirror: mirror.clone(),
                entry: entry.clone(),
                is_copied: true,
            })
        });
        let skipping = self
            .skipping
            .iter()
            .cloned()
            .map(|mirror| MirrorRecord::SkipsDeleted { mirror, is_on: true });
        let promoted = self
            .promoted
            .iter()
            .cloned()
            .map(|(mirror, topic)| MirrorRecord::Promoted { mirror, topic });
        let fenced = self.fenced.iter().cloned().map(|topic| MirrorRecord::Fenced { topic });
        definitions
            .chain(retired)
            .chain(topics)
            .chain(entries)
            .chain(skipping)
            .chain(promoted)
            .chain(fenced)
    }
}
