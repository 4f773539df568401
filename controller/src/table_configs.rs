//! Keeps the tables' records in step with the topics' configs, in the batch that changes those.
//!
//! It looks at a command's records and not at the command, so no command can forget a table.

use std::collections::BTreeMap;

use ottla_config::iceberg::{MODE, TABLE_NAME, TableConfig};
use ottla_protocol::model::Uuid;

use super::image::{MetadataImage, TopicImage};
use super::record::{MetadataRecord, ResourceType};
use super::release::{RELEASE_FEATURE, StoredFormat};
use super::tables::{TableOrigin, TableRecord};

impl MetadataImage {
    /// Whether the metadata has the tables. Before that, each node keeps them in files.
    #[must_use]
    pub fn stores_tables(&self) -> bool {
        StoredFormat::TableRecords.since() <= self.finalized_release()
    }

    /// The records that have to follow `records`, which were decided on this image.
    pub(super) fn table_records_after(&self, records: &[MetadataRecord]) -> Vec<MetadataRecord> {
        let affects_table = |record: &MetadataRecord| match record {
            MetadataRecord::Config { resource: ResourceType::Topic, key, .. } => {
                key == MODE || key == TABLE_NAME
            }
            MetadataRecord::TopicRemoved { id } => self.tables.of_topic(*id).is_some(),
            MetadataRecord::Feature { name, .. } => name == RELEASE_FEATURE,
            MetadataRecord::Table(TableRecord::Enabled { .. }) => true,
            // The first builds with format 8 kept tables in files.
            MetadataRecord::Broker(_) => true,
            _ => false,
        };
        if !records.iter().any(affects_table) {
            return Vec::new();
        }
        let mut after = self.clone();
        // Records that cannot be applied fail by themselves.
        if after.apply_all(records).is_err() {
            return Vec::new();
        }
        after.missing_table_records(self).into_iter().map(MetadataRecord::Table).collect()
    }

    /// Empty if the tables are those that the configs ask for.
    pub(super) fn missing_table_records(&self, before: &Self) -> Vec<TableRecord> {
        if !self.stores_tables() {
            return Vec::new();
        }
        let (configured, earlier) = (self.configured_tables(), before.configured_tables());
        let gone = self.tables.by_topic.keys().filter(|id| !configured.contains_key(id));
        let mut records = Vec::from_iter(gone.map(|&topic_id| TableRecord::Disabled { topic_id }));
        for (topic_id, (topic, name)) in configured {
            if self.tables.of_topic(topic_id).is_some_and(|state| state.origin.name == name) {
                continue;
            }
            // A restored topic is new here. If its table is lost, the next one reports what it lacks.
            let is_new = before.topic_by_id(topic_id).is_none();
            let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
            let origin = TableOrigin {
                predates_upgrade: earlier.get(&topic_id).is_some_and(|(_, old)| *old == name),
                name,
                epoch: self.end.0,
                existing_partitions: if is_new { 0 } else { count },
            };
            records.push(TableRecord::Enabled { topic_id, origin });
        }
        records
    }

    fn configured_tables(&self) -> BTreeMap<Uuid, (&TopicImage, String)> {
        let tables = self.config_resources(ResourceType::Topic).filter_map(|name| {
            let config = TableConfig::from_overrides(name, self.topic_configs(name)?)?;
            self.topic(name).map(|topic| (topic.id, (topic.as_ref(), config.name)))
        });
        tables.collect()
    }
}
