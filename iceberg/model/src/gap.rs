//! [`Gap`]: a range of offsets in which a table and its topic differ.

use std::fmt;

use serde::{Deserialize, Serialize};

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
