//! [`ReportTables`]: records what nodes have seen of tables and their topics.
//!
//! Invariant: a report that is repeated, or is about a table that has been replaced, writes nothing.

use ottla_protocol::model::Uuid;
use serde::{Deserialize, Serialize};

use super::decide::{Command, DecideContext, Decision};
use super::image::MetadataImage;
use super::record::MetadataRecord;
use super::tables::{
    LogRanges, TableEnd, TableRecord, TablesImage, end_records, log_ranges, start_records,
};
use super::text;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TableReport {
    /// The first report of each partition counts.
    Starts {
        #[serde(with = "text")]
        topic_id: Uuid,
        epoch: i64,
        #[serde(with = "log_ranges")]
        logs: LogRanges,
    },
    /// The first UUID of each location counts.
    Created {
        #[serde(with = "text")]
        topic_id: Uuid,
        epoch: i64,
        location: String,
        uuid: Option<String>,
    },
    /// The highest end of each partition counts.
    Ended(TableEnd),
    /// The table has this end as gaps. One that has grown since then stays.
    Closed(TableEnd),
    /// The table has lost its name, and its files may be deleted.
    Dropped {
        #[serde(with = "text")]
        topic_id: Uuid,
        name: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportTables(pub Vec<TableReport>);

impl Command for ReportTables {
    type Reply = ();

    fn decide(self, image: &MetadataImage, _context: &mut DecideContext<'_>) -> Decision<()> {
        let (mut tables, mut records) = (image.tables().clone(), Vec::new());
        for report in self.0.into_iter().filter(|_| image.stores_tables()) {
            for record in report.records(&tables) {
                // A later report may be about the same table.
                records.extend(tables.apply(&record).ok().map(|()| MetadataRecord::Table(record)));
            }
        }
        Decision { records, reply: () }
    }
}

impl TableReport {
    fn records(self, tables: &TablesImage) -> Vec<TableRecord> {
        let state =
            |topic_id, epoch| tables.of_topic(topic_id).filter(|one| one.origin.epoch == epoch);
        match self {
            Self::Starts { topic_id, epoch, mut logs } => {
                let state = state(topic_id, epoch);
                logs.retain(|index, _| state.is_some_and(|state| state.start(*index).is_none()));
                start_records(topic_id, &logs)
            }
            Self::Created { topic_id, epoch, location, uuid } => {
                // The first UUID at a location wins, so that a table that replaces it is reported.
                let is_news = state(topic_id, epoch).is_some_and(|state| {
                    let known = state.created.get(&location);
                    known.is_none_or(|known| known.is_none() && uuid.is_some())
                });
                Vec::from_iter(is_news.then_some(TableRecord::Created { topic_id, location, uuid }))
            }
            Self::Ended(mut end) => {
                let Some(earlier) = tables.end(end.topic_id, &end.name) else {
                    return end_records(&end);
                };
                for (index, log) in &earlier.logs {
                    if end.logs.get(index).is_none_or(|later| later.end <= log.end) {
                        end.logs.insert(*index, log.clone());
                    }
                }
                (end.has_table, end.at) =
                    (end.has_table || earlier.has_table, end.at.max(earlier.at));
                if end == *earlier { Vec::new() } else { end_records(&end) }
            }
            Self::Closed(end) => {
                let is_unchanged = tables.end(end.topic_id, &end.name) == Some(&end);
                let TableEnd { topic_id, name, .. } = end;
                Vec::from_iter(is_unchanged.then_some(TableRecord::Closed { topic_id, name }))
            }
            Self::Dropped { topic_id, name } => {
                let end = tables.end(topic_id, &name).filter(|end| end.has_table);
                let dropped = end.map(|end| TableEnd { has_table: false, ..end.clone() });
                dropped.iter().flat_map(end_records).collect()
            }
        }
    }
}

#[cfg(test)]
mod tests;
