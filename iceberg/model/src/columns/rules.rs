//! [`Rules`]: what decides a table's columns besides its records.

use std::collections::{BTreeMap, BTreeSet};

use ottla_config::iceberg::TableConfig;
use ottla_schema::TimeUnit;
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
    /// Connect's JSON and keys are decoded, and rows name their type. A table that began without that keeps
    /// its columns.
    pub has_record_types: bool,
    /// By the name of a top-level field.
    pub declared: BTreeMap<String, Primitive>,
    /// For the declared timestamps with a unit: the power of ten that makes their numbers microseconds.
    pub time_units: BTreeMap<String, i8>,
    pub partition_columns: BTreeSet<String>,
}

/// How a value is read whose column has another type than its schema gives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cast {
    /// As the column's type suggests. An integer counts days for a date, and milliseconds for a timestamp.
    ToColumn,
    /// An integer is the time since midnight.
    Time(TimeUnit),
    /// An integer is the time since 1970.
    Timestamp(TimeUnit),
    /// A number is the time since 1970. Ten to this power makes it microseconds.
    Epoch(i8),
    /// A record has a scale and an unscaled value.
    ScaledDecimal,
}

impl Rules {
    #[must_use]
    pub fn of_topic(config: &TableConfig) -> Self {
        let types = config.column_types.iter().map(|(field, ty)| (field, without_unit(ty)));
        Self {
            declared: types
                .clone()
                .map(|(field, (ty, _))| (field.clone(), ty.to_owned().into()))
                .collect(),
            time_units: types
                .filter_map(|(field, (_, unit))| Some((field.clone(), unit?)))
                .collect(),
            partition_columns: config.partition_by.iter().map(|term| term.column.clone()).collect(),
            ..Self::default()
        }
    }

    /// How a field's values get its declared type.
    #[must_use]
    pub fn cast(&self, field: &str) -> Cast {
        self.time_units.get(field).map_or(Cast::ToColumn, |digits| Cast::Epoch(*digits))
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

fn without_unit(ty: &str) -> (&str, Option<i8>) {
    let units = [("(s)", 6), ("(ms)", 3), ("(us)", 0), ("(ns)", -3)];
    let found =
        units.into_iter().find_map(|(unit, digits)| Some((ty.strip_suffix(unit)?, Some(digits))));
    found.unwrap_or((ty, None))
}
