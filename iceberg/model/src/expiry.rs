//! Decides which snapshots expire, and which files no snapshot can ever need again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::model::Timestamp;

use crate::metadata::TableMetadata;
use crate::names::{FileName, table_tag};
use crate::snapshot::Snapshot;

/// Bounds the metadata of a table with a short `ottla.iceberg.lag.ms`.
pub const SNAPSHOTS_MAX: usize = 1_000;

/// The current snapshot and its ancestors, newest first.
fn ancestors(table: &TableMetadata) -> Vec<&Snapshot> {
    let mut by_id: BTreeMap<_, _> =
        table.snapshots.iter().map(|one| (one.snapshot_id, one)).collect();
    std::iter::successors(table.current_snapshot(), |child| {
        by_id.remove(&child.parent_snapshot_id?)
    })
    .collect()
}

/// Iceberg's switch for a table that shares its files with another.
fn may_delete(table: &TableMetadata) -> bool {
    table.properties.get("gc.enabled").is_none_or(|value| !value.eq_ignore_ascii_case("false"))
}

/// A snapshot's age counts from its successor, because a query may have started just before that.
#[must_use]
pub fn expired_snapshots(
    table: &TableMetadata,
    retention: Duration,
    now: Timestamp,
) -> BTreeSet<i64> {
    let history = ancestors(table);
    let last_kept =
        history.iter().position(|snapshot| Timestamp(snapshot.timestamp_ms).plus(retention) <= now);
    let kept = last_kept.map_or(SNAPSHOTS_MAX, |last| SNAPSHOTS_MAX.min(last + 1));
    let old = history.iter().skip(kept).map(|snapshot| snapshot.snapshot_id);
    old.filter(|id| may_delete(table) && table.refs.values().all(|named| named.snapshot_id != *id))
        .collect()
}

/// Finds replaced files and the orphans of failed rounds, without a clock.
///
/// A file's name has the only sequence number at which it can be added. If that is not above the oldest
/// snapshot's, and this snapshot lacks the file, so does every later one. That holds for stale metadata too.
#[derive(Debug)]
pub struct Garbage {
    table: u32,
    sequence: i64,
    /// The manifest lists to [`keep`](Self::keep), with all that they refer to.
    pub roots: BTreeSet<String>,
    kept: BTreeSet<u64>,
}

impl Garbage {
    #[must_use]
    pub fn of(table: &TableMetadata) -> Option<Self> {
        let mut history = ancestors(table);
        let oldest = history.pop().filter(|_| may_delete(table))?;
        // The current snapshot stays a root, in case another engine has brought an old file back.
        let implied: BTreeSet<_> =
            history.iter().skip(1).map(|snapshot| snapshot.snapshot_id).collect();
        let roots =
            table.snapshots.iter().filter(|snapshot| !implied.contains(&snapshot.snapshot_id));
        Some(Self {
            table: table_tag(&table.table_uuid),
            sequence: oldest.sequence_number,
            roots: roots.map(|snapshot| snapshot.manifest_list.clone()).collect(),
            kept: BTreeSet::new(),
        })
    }

    /// There is new garbage only when this has changed.
    #[must_use]
    pub const fn sequence(&self) -> i64 {
        self.sequence
    }

    pub fn keep(&mut self, path: &str) {
        self.kept.extend(FileName::parse(path).map(|name| name.random));
    }

    #[must_use]
    pub fn contains(&self, path: &str) -> bool {
        FileName::parse(path).is_some_and(|name| {
            name.table == self.table
                && name.sequence <= self.sequence
                && !self.kept.contains(&name.random)
        })
    }
}
