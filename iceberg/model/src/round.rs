//! A round: the coordinator assigns each partition to its leader, and commits their files and offsets.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_protocol::model::Timestamp;
use serde::{Deserialize, Serialize};

use crate::changelog::Observations;
use crate::columns::Columns;
use crate::manifest::{ManifestFile, SnapshotKey};
use crate::names::TableId;
use crate::partitioning::PartitionSpec;
use crate::position::Position;
use crate::snapshot::Edit;
use crate::status::{EpochOrder, Gap, GapCause, Problem};
use crate::truncations::Truncations;

const GAPS_MAX: usize = 20;

/// All that a table remembers of its topic. It is a table property, so it changes together with the files.
/// Each manifest list has a copy, for a rollback to its snapshot. Snapshot summaries are not used for that,
/// because the table's metadata would then repeat every partition for each snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The topic's partition count when the table began.
    pub initial_partitions: i32,
    pub positions: BTreeMap<i32, Position>,
    pub error_rows: u64,
    /// Rows with values in `_kafka_rest`. 0.2.0 does not count them.
    #[serde(default)]
    pub rest_rows: u64,
    /// Whether the table has had a tombstone. 0.3.0 drops this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_tombstones: bool,
    /// 0.4.0 drops this.
    #[serde(default, skip_serializing_if = "Observations::is_empty")]
    pub observations: Observations,
    pub missed_offsets: u64,
    pub gaps: Vec<Gap>,
    /// 0.5.0 drops this.
    #[serde(default, skip_serializing_if = "Truncations::is_empty")]
    pub truncations: Truncations,
    /// The end of each partition's gap after the topic's deletion, so that no offset is counted twice.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub closed_at: BTreeMap<i32, i64>,
}

impl Progress {
    /// `None` means where the log began when the mode was set. A partition that was added later is owed all
    /// its records.
    #[must_use]
    pub fn position(&self, partition: i32) -> Option<Position> {
        let stored = self.positions.get(&partition).cloned();
        stored.or_else(|| (partition >= self.initial_partitions).then(Position::default))
    }

    pub fn add_gaps(&mut self, gaps: &[Gap]) {
        let missed =
            gaps.iter().filter(|gap| matches!(gap.cause, GapCause::Deleted | GapCause::Removed));
        self.missed_offsets += missed.map(|gap| gap.offsets).sum::<u64>();
        self.gaps.extend_from_slice(gaps);
        // All of them, because 0.5.0 may have written the earlier ones.
        self.truncations.add(&self.gaps);
        self.gaps.drain(..self.gaps.len().saturating_sub(GAPS_MAX));
    }

    /// Adds the offsets that a deleted topic had beyond the table as gaps, once. The positions stay, because
    /// a restore can bring the topic back.
    pub fn close(&mut self, logs: &BTreeMap<i32, Range<i64>>, Timestamp(found_at_ms): Timestamp) {
        let gaps = logs.iter().filter_map(|(&partition, log)| {
            let (from, to) = (self.position(partition).map_or(log.start, |at| at.next), log.end);
            let from = self.closed_at.get(&partition).map_or(from, |closed| from.max(*closed));
            let (cause, offsets) = (GapCause::Deleted, to.abs_diff(from));
            let epochs = EpochOrder::Unknown;
            (from < to).then_some(Gap { partition, cause, from, to, offsets, found_at_ms, epochs })
        });
        let gaps: Vec<_> = gaps.collect();
        self.closed_at.extend(gaps.iter().map(|gap| (gap.partition, gap.to)));
        self.add_gaps(&gaps);
    }
}

/// Where the files of the next snapshot go.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    pub location: String,
    pub table_tag: u32,
    pub snapshot: SnapshotKey,
}

/// The coordinator's request to one broker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Assignment {
    pub table: TableId,
    pub target: Target,
    /// The current manifest list. A broker that cannot see it has another store.
    pub manifest_list: String,
    pub columns: Columns,
    pub spec: PartitionSpec,
    pub partitions: BTreeMap<i32, Option<Position>>,
}

/// A broker's response. Its files mix partitions, so it is committed as a whole or not at all.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Converted {
    pub manifests: Vec<ManifestFile>,
    pub bytes: i64,
    pub positions: BTreeMap<i32, Position>,
    pub error_rows: u64,
    /// Rows with values in `_kafka_rest`. 0.2.0 does not count them.
    #[serde(default)]
    pub rest_rows: u64,
    #[serde(default)]
    pub has_tombstones: bool,
    #[serde(default)]
    pub observations: Observations,
    pub gaps: Vec<Gap>,
    /// The columns that the next records need.
    pub columns: Option<Columns>,
    /// The broker ran out of time or memory.
    pub has_backlog: bool,
    pub problems: Vec<Problem>,
}

/// The sum of a round's responses.
#[derive(Debug, Default)]
pub struct Outcome {
    pub progress: Progress,
    pub edit: Edit,
    pub new_gaps: Vec<Gap>,
    /// The first proposal. The others use the same field ids, so their brokers have to ask again.
    pub columns: Option<Columns>,
    pub has_backlog: bool,
    pub problems: Vec<Problem>,
}

impl Outcome {
    #[must_use]
    pub fn new(progress: Progress) -> Self {
        Self { progress, ..Self::default() }
    }

    pub fn add(&mut self, assignment: &Assignment, response: Result<Converted, Problem>) {
        let converted = match response {
            Ok(converted) => converted,
            Err(problem) => return self.problems.push(problem),
        };
        let is_assigned = |partition: &i32| {
            assignment.partitions.get(partition) == Some(&self.progress.position(*partition))
        };
        if !converted.positions.keys().all(is_assigned)
            || converted
                .manifests
                .iter()
                .any(|manifest| manifest.snapshot != assignment.target.snapshot)
        {
            return self.problems.push(Problem::internal(
                "a broker's files do not continue at the table's offsets",
            ));
        }
        let progress = &mut self.progress;
        progress.positions.extend(converted.positions);
        progress.error_rows += converted.error_rows;
        progress.rest_rows += converted.rest_rows;
        progress.has_tombstones |= converted.has_tombstones;
        progress.observations.merge(&converted.observations);
        progress.add_gaps(&converted.gaps);
        self.new_gaps.extend(converted.gaps);
        self.edit.added.extend(converted.manifests);
        self.edit.added_bytes += converted.bytes;
        self.has_backlog |= converted.has_backlog;
        self.columns = self.columns.take().or(converted.columns);
        self.problems.extend(converted.problems);
    }
}
