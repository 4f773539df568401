//! [`Rules`]: what decides a table's columns besides its records.

use std::collections::{BTreeMap, BTreeSet};

use ottla_config::iceberg::TableConfig;
use serde::{Deserialize, Serialize};

use super::naming;
use crate::schema::Primitive;

/// The coordinator sends them to the leaders. One of 0.2.0 sends none, which gives the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rules {
    /// Columns record which schemas fill them. 0.2.0 would drop that, so the same proposal would never end.
    pub keeps_history: bool,
    /// Debezium's types get SQL types. A table that began without them keeps its integers.
    pub has_connect_types: bool,
    /// By the name of a top-level field.
    pub declared: BTreeMap<String, Primitive>,
    pub partition_columns: BTreeSet<String>,
}

impl Rules {
    #[must_use]
    pub fn of_topic(config: &TableConfig) -> Self {
        let types = config.column_types.iter();
        Self {
            declared: types.map(|(field, ty)| (field.clone(), ty.clone().into())).collect(),
            partition_columns: config.partition_by.iter().map(|term| term.column.clone()).collect(),
            ..Self::default()
        }
    }

    /// Whether a JSON field's integers identify something, so that no fraction is expected.
    pub(super) fn is_identifier(&self, field: &str) -> bool {
        let column = naming::sanitize(field);
        let stem = field.strip_suffix("Id").or_else(|| field.strip_suffix("ID"));
        column == "id"
            || column.ends_with("_id")
            || stem.is_some_and(|stem| !stem.ends_with(char::is_uppercase))
            || self.partition_columns.contains(&column)
    }
}
