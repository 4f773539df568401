//! The metadata records for a cluster's incarnation, its store marker and similar facts.
//!
//! `store_identity` defines their meaning.
//!
//! All are config records of a broker resource whose name is not a node id. No request can read or change
//! such a resource, and older releases keep and ignore it. Backups have only the record of `schema_losses`.
//! `config_state` has the closed list of such records.

use super::record::{MetadataRecord, ResourceType};

pub(super) const RESOURCE: &str = "ottla-cluster";
pub(super) const BACKUP_DEFAULT: &str = "backup.compacted.default";
pub(super) const INCARNATION: &str = "incarnation";
pub(super) const RECOVERY: &str = "recovery";
pub(super) const SCHEMA_LOSSES: &str = "schema.losses";
pub(super) const STORE_MARKER: &str = "store.marker";

pub(super) fn record(key: &str, id: u64) -> MetadataRecord {
    MetadataRecord::Config {
        resource: ResourceType::Broker,
        name: RESOURCE.to_owned(),
        key: key.to_owned(),
        value: Some(format!("{id:016x}")),
    }
}
