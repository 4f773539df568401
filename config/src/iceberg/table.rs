//! A topic's table settings, and the rule for table names.

use std::collections::BTreeMap;
use std::time::Duration;

use super::column_types;
use super::partition_by::{self, PartitionTerm};
use crate::error::ConfigError;
use crate::key::Scope;
use crate::layers::Values;
use crate::typed::TypedValues;

pub const MODE: &str = "ottla.iceberg.mode";
pub const TABLE_NAME: &str = "ottla.iceberg.table.name";
pub const COLUMN_TYPES: &str = "ottla.iceberg.column.types";
const PARTITION_BY: &str = "ottla.iceberg.partition.by";

/// With the topic id, the name must fit the 255 bytes of a directory's name.
const NAME_LENGTH_MAX: usize = 200;

/// How a record's value becomes columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Raw,
    Json,
    Schema,
}

impl Mode {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Raw => "raw",
            Self::Json => "json",
            Self::Schema => "schema",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableConfig {
    pub mode: Mode,
    pub name: String,
    pub lag: Duration,
    pub partition_by: Vec<PartitionTerm>,
    /// Iceberg's names of the declared types, by top-level field. A timestamp can name its unit.
    pub column_types: BTreeMap<String, String>,
    /// `None` keeps rows forever.
    pub retention: Option<Duration>,
}

impl TableConfig {
    /// The table of a topic with these valid overrides. `None` if its mode is off.
    pub fn from_overrides(topic: &str, overrides: &Values) -> Option<Self> {
        overrides.get(MODE)?;
        Self::from_typed(topic, TypedValues::new(Scope::Topic, overrides)).ok()?
    }

    /// Rejects invalid values even while the mode is off.
    pub(crate) fn check(typed: TypedValues<'_>) -> Result<(), ConfigError> {
        Self::from_typed("", typed).map(drop)
    }

    fn from_typed(topic: &str, typed: TypedValues<'_>) -> Result<Option<Self>, ConfigError> {
        let word = typed.text(MODE)?;
        let mode =
            [Mode::Raw, Mode::Json, Mode::Schema].into_iter().find(|mode| mode.name() == word);
        let name = match typed.text(TABLE_NAME)? {
            name if name.is_empty() => default_name(topic),
            name => checked_name(TABLE_NAME, name)?,
        };
        let terms = typed.text(PARTITION_BY)?;
        let partition_by = partition_by::parse(&terms, mode != Some(Mode::Raw))
            .map_err(|reason| ConfigError::invalid(PARTITION_BY, terms, reason))?;
        let types = typed.text(COLUMN_TYPES)?;
        let column_types = column_types::parse(&types)
            .map_err(|reason| ConfigError::invalid(COLUMN_TYPES, types, reason))?;
        let lag = typed.millis("ottla.iceberg.lag.ms")?;
        let retention = typed.millis_limit("ottla.iceberg.retention.ms")?;
        Ok(mode.map(|mode| Self { mode, name, lag, partition_by, column_types, retention }))
    }
}

/// Whether a topic declares column types or partitions by a non-ASCII name, which 0.2.0 cannot load.
pub fn uses_column_rules(overrides: &Values) -> bool {
    let is_new = |c: char| !c.is_ascii() && !c.is_whitespace();
    overrides.contains_key(COLUMN_TYPES)
        || overrides.get(PARTITION_BY).is_some_and(|terms| terms.contains(is_new))
}

/// Whether a declared timestamp has a unit, which 0.3.0 cannot load.
pub fn declares_time_units(overrides: &Values) -> bool {
    let types = overrides.get(COLUMN_TYPES).and_then(|text| column_types::parse(text).ok());
    types.is_some_and(|types| types.values().any(|ty| column_types::has_time_unit(ty)))
}

/// Whether a table or a namespace can have this name.
pub fn is_table_name(name: &str) -> bool {
    name.len() <= NAME_LENGTH_MAX && partition_by::is_identifier(name)
}

pub(super) fn checked_name(key: &str, name: String) -> Result<String, ConfigError> {
    if is_table_name(&name) {
        return Ok(name);
    }
    let reason = format!("a name has 1 to {NAME_LENGTH_MAX} of the characters a-z, 0-9 and _");
    Err(ConfigError::invalid(key, name, reason))
}

fn default_name(topic: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '_' };
    topic.chars().take(NAME_LENGTH_MAX).map(plain).collect()
}
