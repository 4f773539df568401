//! The identity and lifecycle of Iceberg tables: their records, and the part of the image that they build.
//!
//! `table_configs` writes the records that belong to a change of a topic, and `table_reports` those that a
//! node asks for. A table's offsets and files are in the table itself.
//! Invariant: once the upgrade to 0.5.0 is finalized, exactly the topics whose config asks for a table have a
//! [`TableState`], and it has the configured name.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use ottla_protocol::model::{Timestamp, Uuid};
use serde::{Deserialize, Serialize};

use super::error::ApplyError;
use super::text;

/// So many partitions fit a record, whatever their offsets.
const PARTITIONS_PER_RECORD: usize = 10_000;

/// From the log start offset to the end, by partition.
pub type LogRanges = BTreeMap<i32, Range<i64>>;

/// A table that its topic writes to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableState {
    pub origin: TableOrigin,
    /// What the leaders of the existing partitions saw when they learnt of the table.
    starts: LogRanges,
    /// The UUID of the table that was created at each location. There are several after a change of the
    /// store. A UUID is `None` if only a node's file from before the upgrade named the location.
    pub created: BTreeMap<String, Option<String>>,
}

/// What is fixed when a topic's config begins to ask for a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TableOrigin {
    pub name: String,
    /// Tells it from the topic's earlier tables with this name, so that a late report changes nothing.
    pub epoch: i64,
    /// How many partitions the topic had before. The table is owed all records of the later ones.
    pub existing_partitions: i32,
    /// The table is older than its records here, so the nodes' files may know more.
    pub predates_upgrade: bool,
}

impl TableState {
    /// The table is owed every record from the start of this range on. `None` until a leader has reported it.
    #[must_use]
    pub fn start(&self, partition: i32) -> Option<Range<i64>> {
        let is_later = partition >= self.origin.existing_partitions;
        self.starts.get(&partition).cloned().or_else(|| is_later.then_some(0..0))
    }
}

/// The last offsets of a topic that is deleted, until its table has those that it lacks as gaps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TableEnd {
    #[serde(with = "text")]
    pub topic_id: Uuid,
    pub topic: String,
    pub name: String,
    #[serde(with = "log_ranges")]
    pub logs: LogRanges,
    /// The table was created and not dropped, so its absence is a failure.
    pub has_table: bool,
    #[serde(with = "text")]
    pub at: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum TableRecord {
    /// Replaces the topic's table, if it has one.
    Enabled {
        #[serde(with = "text")]
        topic_id: Uuid,
        origin: TableOrigin,
    },
    /// Adds partitions to [`TableState::start`].
    Starts {
        #[serde(with = "text")]
        topic_id: Uuid,
        #[serde(with = "log_ranges")]
        logs: LogRanges,
    },
    Created {
        #[serde(with = "text")]
        topic_id: Uuid,
        location: String,
        uuid: Option<String>,
    },
    /// The mode is off, or the topic is deleted.
    Disabled {
        #[serde(with = "text")]
        topic_id: Uuid,
    },
    /// Replaces an earlier one of the same table, except for the partitions that it does not name.
    Ended(TableEnd),
    /// Removes a [`TableEnd`].
    Closed {
        #[serde(with = "text")]
        topic_id: Uuid,
        name: String,
    },
}

/// All that the metadata has about tables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TablesImage {
    pub(super) by_topic: BTreeMap<Uuid, Arc<TableState>>,
    ends: BTreeMap<(Uuid, String), Arc<TableEnd>>,
}

impl TablesImage {
    #[must_use]
    pub fn of_topic(&self, topic_id: Uuid) -> Option<&TableState> {
        self.by_topic.get(&topic_id).map(Arc::as_ref)
    }

    pub fn ends(&self) -> impl Iterator<Item = &TableEnd> {
        self.ends.values().map(Arc::as_ref)
    }

    pub(super) fn end(&self, topic_id: Uuid, name: &str) -> Option<&TableEnd> {
        self.ends.get(&(topic_id, name.to_owned())).map(Arc::as_ref)
    }

    pub(super) fn record_count(&self) -> usize {
        3 * self.by_topic.len() + self.ends.len()
    }

    pub(super) fn apply(&mut self, record: &TableRecord) -> Result<(), ApplyError> {
        let missing = ApplyError::NothingToRemove("an Iceberg table");
        match record {
            TableRecord::Enabled { topic_id, origin } => {
                let (starts, created) = Default::default();
                let state = TableState { origin: origin.clone(), starts, created };
                self.by_topic.insert(*topic_id, Arc::new(state));
            }
            TableRecord::Starts { topic_id, logs } => {
                self.state_mut(*topic_id)?.starts.extend(logs.clone());
            }
            TableRecord::Created { topic_id, location, uuid } => {
                self.state_mut(*topic_id)?.created.insert(location.clone(), uuid.clone());
            }
            TableRecord::Disabled { topic_id } => {
                self.by_topic.remove(topic_id).ok_or(missing)?;
            }
            TableRecord::Ended(end) => {
                let earlier = self.end(end.topic_id, &end.name);
                let mut logs = earlier.map(|earlier| earlier.logs.clone()).unwrap_or_default();
                logs.extend(end.logs.clone());
                let merged = Arc::new(TableEnd { logs, ..end.clone() });
                self.ends.insert((end.topic_id, end.name.clone()), merged);
            }
            TableRecord::Closed { topic_id, name } => {
                self.ends.remove(&(*topic_id, name.clone())).ok_or(missing)?;
            }
        }
        Ok(())
    }

    fn state_mut(&mut self, topic_id: Uuid) -> Result<&mut TableState, ApplyError> {
        let state = self.by_topic.get_mut(&topic_id);
        state.map(Arc::make_mut).ok_or(ApplyError::UnknownTable(topic_id))
    }

    /// The records of all ends, and of the tables whose topics pass the filter.
    pub(super) fn to_records(&self, includes: impl Fn(Uuid) -> bool) -> Vec<TableRecord> {
        let mut records = Vec::new();
        for (&topic_id, state) in self.by_topic.iter().filter(|(id, _)| includes(**id)) {
            records.push(TableRecord::Enabled { topic_id, origin: state.origin.clone() });
            records.extend(start_records(topic_id, &state.starts));
            records.extend(state.created.iter().map(|(location, uuid)| TableRecord::Created {
                topic_id,
                location: location.clone(),
                uuid: uuid.clone(),
            }));
        }
        records.extend(self.ends().flat_map(end_records));
        records
    }
}

fn split(logs: &LogRanges) -> Vec<LogRanges> {
    let all = Vec::from_iter(logs.clone());
    all.chunks(PARTITIONS_PER_RECORD).map(|part| part.iter().cloned().collect()).collect()
}

pub(super) fn start_records(topic_id: Uuid, logs: &LogRanges) -> Vec<TableRecord> {
    split(logs).into_iter().map(|logs| TableRecord::Starts { topic_id, logs }).collect()
}

pub(super) fn end_records(end: &TableEnd) -> Vec<TableRecord> {
    let record = |logs| TableRecord::Ended(TableEnd { logs, ..end.clone() });
    split(&end.logs).into_iter().map(record).collect()
}

/// A list of `[partition, start, end]`. Serde cannot read a map with numbers as keys inside a tagged record.
pub(super) mod log_ranges {
    use serde::{Deserialize as _, Deserializer, Serializer};

    use super::LogRanges;

    pub(crate) fn serialize<S: Serializer>(logs: &LogRanges, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(logs.iter().map(|(partition, log)| (partition, log.start, log.end)))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<LogRanges, D::Error> {
        let all = Vec::<(i32, i64, i64)>::deserialize(from)?;
        Ok(all.into_iter().map(|(partition, start, end)| (partition, start..end)).collect())
    }
}
