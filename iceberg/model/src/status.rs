//! What operators see of a table.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::changelog::Changelog;
pub use crate::gap::{EpochOrder, Gap, GapCause};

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
