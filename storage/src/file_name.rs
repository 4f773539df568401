//! Formats and parses the file names in a partition directory (Kafka's `LogFileUtils`).
//!
//! This module does no I/O and does not handle orphaned files. Callers must leave files with unknown names
//! untouched.

use ottla_protocol::model::Offset;

/// The type of a segment file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum FileKind {
    Log,
    OffsetIndex,
    TimeIndex,
    TransactionIndex,
    ProducerSnapshot,
}

impl FileKind {
    pub const ALL: [Self; 5] = [
        Self::Log,
        Self::OffsetIndex,
        Self::TimeIndex,
        Self::TransactionIndex,
        Self::ProducerSnapshot,
    ];

    #[must_use]
    pub const fn suffix(self) -> &'static str {
        match self {
            Self::Log => ".log",
            Self::OffsetIndex => ".index",
            Self::TimeIndex => ".timeindex",
            Self::TransactionIndex => ".txnindex",
            Self::ProducerSnapshot => ".snapshot",
        }
    }
}

/// The lifecycle stage of a file, which Kafka encodes as a second suffix.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum FileStage {
    Live,
    /// Waiting for `file.delete.delay.ms`.
    Deleted,
    /// Being written by the cleaner. Removed after a crash.
    Cleaned,
    /// Complete, replacing older segments; after a crash the swap is finished.
    Swap,
}

impl FileStage {
    #[must_use]
    pub const fn suffix(self) -> &'static str {
        match self {
            Self::Live => "",
            Self::Deleted => ".deleted",
            Self::Cleaned => ".cleaned",
            Self::Swap => ".swap",
        }
    }
}

/// The parsed name of a segment file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SegmentFileName {
    pub base: Offset,
    pub kind: FileKind,
    pub stage: FileStage,
}

/// `leader-epoch-checkpoint`.
pub const LEADER_EPOCH_CHECKPOINT: &str = "leader-epoch-checkpoint";
/// `partition.metadata`.
pub const PARTITION_METADATA: &str = "partition.metadata";
/// A log directory's identity.
pub const META_PROPERTIES_FILE: &str = "meta.properties";
/// The write-ahead log of a log directory.
pub const WAL_FILE: &str = "ottla-wal";
/// Says whether the segments depend on that log.
pub const WAL_MARKER_FILE: &str = "ottla-wal-marker";
/// An Ottla-specific file with the index checksums of sealed segments. Kafka ignores it.
pub const SEGMENT_SEALS: &str = "segment-seals";
/// The offsets next to the gaps in a mirror's last segment. Kafka ignores this file.
pub const GAP_OFFSETS: &str = "gap-offsets";
/// Holds the partition's remote state for tiered storage.
pub const REMOTE_STATE_FILE: &str = "remote-mark";
/// Marks a log that arrived by snapshot transfer. The receiver chooses the content.
pub const SNAPSHOT_MARKER_FILE: &str = "shipped-log";
/// In a staging directory: how far an interrupted snapshot transfer is durable.
pub const SNAPSHOT_PROGRESS_FILE: &str = "snapshot-progress";
/// Holds the replica's state for a log that moved to another log directory.
pub const MOVED_REPLICA: &str = "moved-replica";
/// An operator creates this file to let a replica start although segment files are missing.
pub const ACCEPT_DATA_LOSS: &str = "accept-data-loss";
const START_MARKER_PREFIX: &str = "segments-from-";

/// The name of the empty file which states that every segment from `start` on exists.
#[must_use]
pub fn start_marker_name(start: Offset) -> String {
    format!("{START_MARKER_PREFIX}{}", start.get())
}

/// Parses a name from [`start_marker_name`].
#[must_use]
pub fn parse_start_marker_name(name: &str) -> Option<Offset> {
    let start = Offset(name.strip_prefix(START_MARKER_PREFIX)?.parse().ok()?);
    (start_marker_name(start) == name).then_some(start)
}

/// The name of the empty file which states that the segment at `base` is damaged.
pub(crate) fn damage_marker_name(base: Offset) -> String {
    format!("{DAMAGE_MARKER_PREFIX}{base}")
}

/// Parses the name of a damage marker, and returns the segment's base offset.
#[must_use]
pub fn parse_damage_marker_name(name: &str) -> Option<Offset> {
    name.strip_prefix(DAMAGE_MARKER_PREFIX)?.parse().ok().map(Offset)
}

const DAMAGE_MARKER_PREFIX: &str = "damaged-segment-";

/// The name of the file that keeps the bytes which recovery truncated at `end`. `attempt` makes the name
/// unique.
#[must_use]
pub fn aside_file_name(end: Offset, attempt: u32) -> String {
    match attempt {
        0 => format!("{:020}{ASIDE_SUFFIX}", end.get()),
        _ => format!("{:020}-{attempt}{ASIDE_SUFFIX}", end.get()),
    }
}

/// Parses a name from [`aside_file_name`] and returns the truncation offset.
#[must_use]
pub fn parse_aside_file_name(name: &str) -> Option<Offset> {
    let (digits, attempt) = name.strip_suffix(ASIDE_SUFFIX)?.split_at_checked(20)?;
    let number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let known = attempt.is_empty() || attempt.strip_prefix('-').is_some_and(number);
    if known && number(digits) { digits.parse().ok().map(Offset) } else { None }
}

const ASIDE_SUFFIX: &str = ".aside";

impl SegmentFileName {
    #[must_use]
    pub const fn live(base: Offset, kind: FileKind) -> Self {
        Self { base, kind, stage: FileStage::Live }
    }

    #[must_use]
    pub const fn with_stage(self, stage: FileStage) -> Self {
        Self { stage, ..self }
    }

    /// `00000000000000000042.index`, with the stage's suffix after it.
    #[must_use]
    pub fn text(self) -> String {
        format!("{:020}{}{}", self.base.get(), self.kind.suffix(), self.stage.suffix())
    }

    /// The inverse of [`text`](Self::text). Returns `None` for any other name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (digits, rest) = name.split_at_checked(20)?;
        if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let base = Offset(digits.parse().ok()?);
        let kind = FileKind::ALL.into_iter().find(|kind| {
            rest.strip_prefix(kind.suffix())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        })?;
        let stage = match &rest[kind.suffix().len()..] {
            "" => FileStage::Live,
            ".deleted" => FileStage::Deleted,
            ".cleaned" => FileStage::Cleaned,
            ".swap" => FileStage::Swap,
            _ => return None,
        };
        Some(Self { base, kind, stage })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        for kind in FileKind::ALL {
            for stage in [FileStage::Live, FileStage::Deleted, FileStage::Cleaned, FileStage::Swap]
            {
                for base in [0, 7, i64::MAX] {
                    let name = SegmentFileName { base: Offset(base), kind, stage };
                    assert_eq!(SegmentFileName::parse(&name.text()), Some(name));
                }
            }
        }
        let name = SegmentFileName::live(Offset(42), FileKind::TimeIndex);
        assert_eq!(name.text(), "00000000000000000042.timeindex");
    }

    #[test]
    fn aside_file_names_round_trip() {
        for attempt in [0, 1, 12] {
            assert_eq!(
                parse_aside_file_name(&aside_file_name(Offset(42), attempt)),
                Some(Offset(42))
            );
        }
        for name in ["42.aside", "00000000000000000042-x.aside", "00000000000000000042.log", ""] {
            assert_eq!(parse_aside_file_name(name), None, "{name}");
        }
    }

    #[test]
    fn unknown_names_are_not_parsed() {
        for name in [
            "leader-epoch-checkpoint",
            "partition.metadata",
            "42.log",
            "0000000000000000000x.log",
            "00000000000000000000-0000000000.checkpoint",
            "00000000000000000000.log.bak",
            "00000000000000000000.logs",
            "99999999999999999999.log",
            "",
            "ääääääääääää",
        ] {
            assert_eq!(SegmentFileName::parse(name), None, "{name}");
        }
    }
}
