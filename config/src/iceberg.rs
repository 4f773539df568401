//! The broker's settings for Iceberg tables. A topic's settings are in [`TableConfig`].

mod catalog;
mod column_types;
mod partition_by;
mod table;

use std::time::Duration;

pub use self::catalog::{CATALOG_LISTENER, REST_URI, RestCatalogConfig, RestLogin};
pub use self::partition_by::{PartitionTerm, Transform, is_column_character};
pub use self::table::{
    COLUMN_TYPES, MODE, Mode, TABLE_NAME, TableConfig, declares_time_units, is_table_name,
    uses_column_rules,
};
use crate::error::ConfigError;
use crate::listener::Listeners;
use crate::secret::Secret;
use crate::security::SecurityConfig;
use crate::service_listener::ServiceListener;
use crate::tiered_storage::{SYSTEM_ENABLE, StoreConfig};
use crate::typed::TypedValues;
use crate::units::ByteSize;

/// Begins every broker key and topic key of tables.
pub const KEY_PREFIX: &str = "ottla.iceberg.";
pub const STORE: &str = "ottla.iceberg.store";
pub const STORE_CREATE: &str = "ottla.iceberg.store.create";
const NAMESPACE: &str = "ottla.iceberg.namespace";
const MEMORY: &str = "ottla.iceberg.memory.bytes";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IcebergConfig {
    /// `None` uses the store of tiered storage, if there is one.
    pub store: Option<StoreConfig>,
    /// Whether the directory of [`Self::store`] is created at its first use.
    pub creates_store: bool,
    pub namespace: String,
    /// `None` lets the broker choose.
    pub memory: Option<ByteSize>,
    pub snapshot_retention: Duration,
    pub allows_unencrypted: bool,
    /// An external catalog, which replaces the built-in one.
    pub rest: Option<RestCatalogConfig>,
    /// Set if this broker serves the built-in catalog.
    pub listener: Option<ServiceListener>,
    /// Signs the built-in catalog's access tokens.
    pub token_secret: Option<Secret>,
}

impl IcebergConfig {
    /// Whether another cluster may use the separate store. A directory that the broker creates is its own.
    pub fn may_share_store(&self) -> bool {
        let is_own = |store: &StoreConfig| self.creates_store && store.address.starts_with("file:");
        self.store.as_ref().is_some_and(|store| !is_own(store))
    }

    pub(crate) fn from_typed(
        typed: TypedValues<'_>,
        listeners: &Listeners,
        security: &SecurityConfig,
    ) -> Result<Self, ConfigError> {
        let store = StoreConfig::from_key(typed, STORE)?;
        check_catalog(typed, store.is_some() || typed.boolean(SYSTEM_ENABLE)?)?;
        Ok(Self {
            store,
            rest: RestCatalogConfig::from_typed(typed)?,
            listener: catalog::listener(typed, listeners, security)?,
            token_secret: catalog::token_secret(typed)?,
            creates_store: typed.boolean(STORE_CREATE)?,
            namespace: table::checked_name(NAMESPACE, typed.text(NAMESPACE)?)?,
            memory: typed.is_set(MEMORY).then(|| typed.bytes(MEMORY)).transpose()?,
            snapshot_retention: typed.millis("ottla.iceberg.snapshot.retention.ms")?,
            allows_unencrypted: typed.boolean("ottla.iceberg.allow.unencrypted")?,
        })
    }
}

fn check_catalog(typed: TypedValues<'_>, has_store: bool) -> Result<(), ConfigError> {
    let is_set = |key| typed.raw(key).is_some_and(|text| !text.trim().is_empty());
    if is_set(CATALOG_LISTENER) && is_set(REST_URI) {
        return Err(ConfigError::Rejected(format!(
            "Tables are in either the built-in catalog or an external one: remove \
             {CATALOG_LISTENER} or {REST_URI}"
        )));
    }
    if is_set(CATALOG_LISTENER) && !has_store {
        return Err(ConfigError::Rejected(format!(
            "{CATALOG_LISTENER} needs a store for tables: set {STORE}, such as \
             s3://BUCKET?region=eu-central-1 or file:///DIR, or enable tiered storage"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
