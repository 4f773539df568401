//! What operators see of a table.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::changelog::Changelog;

const RESTORE_TABLE: &str = "restore the table as it was, or set another ottla.iceberg.table.name to build a \
    new one from the topic";

/// Why a table, or a part of it, makes no progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{cause}; {fix}")]
pub struct Problem {
    pub cause: String,
    pub fix: String,
}

impl Problem {
    pub fn new(cause: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { cause: cause.into(), fix: fix.into() }
    }

    /// Another program, or damage, has changed the table.
    pub fn unusable_table(cause: impl Into<String>) -> Self {
        Self::new(cause, RESTORE_TABLE)
    }

    /// Whether a retry is unlikely to help.
    #[must_use]
    pub fn is_unusable_table(&self) -> bool {
        self.fix == RESTORE_TABLE
    }

    pub fn in_partition(partition: i32, cause: impl fmt::Display) -> Self {
        Self::new(
            format!("cannot read partition {partition}: {cause}"),
            "the table continues when consumers can read that partition; see `ottla cluster health`",
        )
    }

    pub fn internal(cause: impl fmt::Display) -> Self {
        Self::new(cause.to_string(), "the broker will retry; report this if it persists")
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableStatus {
    pub topic: String,
    pub namespace: String,
    pub name: String,
    pub mode: String,
    /// `ottla.iceberg.lag.ms`
    pub lag_target_ms: u64,
    /// The broker that commits to the table. `None` if none has responded, and then the rest is unknown.
    pub coordinator: Option<i32>,
    /// `None` until the coordinator has loaded the table.
    pub contents: Option<Contents>,
    /// The committed offsets that the table has not reached. `None` if a partition's leader did not respond.
    pub lag_records: Option<u64>,
    /// How long ago the table had every committed record. `None` while a new coordinator catches up.
    pub lag_ms: Option<u64>,
    pub problems: Vec<Problem>,
    /// Remarks on a table that works, such as a field that is split between two columns.
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contents {
    pub location: String,
    pub rows: i64,
    pub files: i64,
    pub bytes: i64,
    pub snapshots: usize,
    pub committed_at_ms: i64,
    /// The rows that were ever written with `_kafka_error`.
    pub error_rows: u64,
    /// Rows with values in `_kafka_rest`. 0.2.0 does not count them.
    #[serde(default)]
    pub rest_rows: u64,
    /// The offsets that ever left the topic before the table had them.
    pub missed_offsets: u64,
    /// The latest ones, oldest first.
    pub gaps: Vec<Gap>,
    /// Set for a compacted topic, and for one whose rows are changes by key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changelog: Option<Changelog>,
}

/// A range of offsets in which table and topic differ.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    pub partition: i32,
    pub cause: GapCause,
    pub from: i64,
    /// Exclusive.
    pub to: i64,
    /// How many offsets of the range are affected.
    pub offsets: u64,
    pub found_at_ms: i64,
    /// Only for [`GapCause::Truncated`]. 0.5.0 drops this.
    #[serde(default, skip_serializing_if = "EpochOrder::is_unknown")]
    pub epochs: EpochOrder,
}

/// How the leader epochs of new records compare with those of the lost records that had their offsets.
/// Where ranges overlap, the last variant counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EpochOrder {
    /// They are higher, as after an unclean election.
    Increasing,
    #[default]
    Unknown,
    /// They may be the same or lower, as after a restore of all disks.
    Repeated,
}

impl EpochOrder {
    fn is_unknown(&self) -> bool {
        *self == Self::Unknown
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GapCause {
    /// The log start offset passed the table, or the topic was deleted.
    Deleted,
    /// By log compaction, or as the accepted loss of damaged records.
    Removed,
    /// A restore skipped the offsets. Most of them never had a record.
    Restore,
    /// The topic lost records that the table has.
    Truncated,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "partition {}, offsets {} to {}: ", self.partition, self.from, self.to - 1)?;
        let count = self.offsets;
        match self.cause {
            GapCause::Deleted => write!(f, "{count} were deleted before the table had them"),
            GapCause::Removed => write!(f, "{count} were compacted or lost before the table had them"),
            GapCause::Restore => f.write_str("a restore skipped them; the table lacks any that the lost cluster used"),
            GapCause::Truncated => f.write_str(
                "the topic lost them and the table keeps them; _kafka_epoch or _kafka_timestamp tells them from new records with these offsets",
            ),
        }
    }
}
