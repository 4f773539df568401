//! What a broker reports about damaged records and its scrubber.

use serde::{Deserialize, Serialize};

/// The progress of a broker's scrubber.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScrubStatus {
    /// The time since the last complete pass; `None` if there was none.
    pub age_ms: Option<u64>,
    pub interval_ms: u64,
    /// What the running pass has verified; `None` between passes.
    pub verified_bytes: Option<u64>,
}

/// How far the repair of a damaged range has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RepairStatus {
    /// Every replica has responded, and none has the records.
    NoIntactCopy,
    /// An attempt has failed, but a replica that did not respond or was compacted differently may have them.
    Waiting,
    #[default]
    #[serde(other)]
    Repairing,
}

/// A transaction that was open where a damaged range begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AffectedTransaction {
    pub producer_id: i64,
    pub first_offset: i64,
    /// Its outcome is unknown, so accepting the loss aborts its earlier records.
    pub loses_outcome: bool,
}

/// Offsets that one replica cannot read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DamagedRange {
    pub topic: String,
    pub partition: i32,
    pub broker: i32,
    pub from: i64,
    /// The first offset after the range; `None` until the segment has been inspected.
    pub to: Option<i64>,
    pub status: RepairStatus,
    pub cause: String,
    /// `None` if they are unknown.
    pub transactions: Option<Vec<AffectedTransaction>>,
}
