//! Decides whether a table's rows are changes by key, and how a delete looks there.

mod layout;
mod observations;

use serde::{Deserialize, Serialize};

pub(crate) use self::layout::{Column, CommonType, Envelope, Layout, Placeholder, SOURCE_FIELDS};
pub use self::observations::{Observations, with_field};
use crate::columns::{Columns, KEY_FIELDS_COLUMN, TOMBSTONE_COLUMN};
use crate::schema::{Field, Primitive, Type};
use crate::truncations::Truncations;

/// Debezium's ExtractNewRecordState adds it, if it rewrites deletes.
pub(crate) const DELETED_FIELD: &str = "__deleted";

/// What the query for the current state needs to know of a table's columns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changelog {
    /// A key's bytes change with its schema, and its fields do not.
    pub(crate) has_key_fields: bool,
    pub(crate) deletes: Deletes,
    pub(crate) has_deleted_field: bool,
    /// `None` from a broker of 0.4.0.
    #[serde(default)]
    pub(crate) layout: Option<Layout>,
    #[serde(default, skip_serializing_if = "Observations::is_empty")]
    pub(crate) observations: Observations,
    /// Whether the table has a retention, or has lost rows to an earlier one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_expiry: bool,
    #[serde(default, skip_serializing_if = "Truncations::is_empty")]
    pub truncations: Truncations,
}

/// How a deleted key's last row looks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Deletes {
    /// Debezium's column `after` is null. As a struct, it has the source table's columns.
    Envelope {
        is_struct: bool,
        /// Whether other records can be told from tombstones, and fit the query's columns.
        keeps_others: bool,
    },
    TombstoneColumn,
    /// In an older table, all of these columns are null.
    NullColumns(Vec<String>),
}

impl Changelog {
    /// `None` if nothing suggests that the rows are changes by key.
    #[must_use]
    pub fn of(columns: &Columns, is_compacted: bool, has_tombstones: bool) -> Option<Self> {
        let field = |name| columns.schema.field(name);
        let after = after_column(columns);
        let has_deleted_field = field(DELETED_FIELD).is_some_and(|field| {
            matches!(field.ty, Type::Primitive(Primitive::String | Primitive::Boolean))
        });
        let has_key_fields = field(KEY_FIELDS_COLUMN).is_some();
        let deletes = match after {
            Some(after) => {
                let is_struct = after.ty.fields().is_some();
                let keeps_others = !is_struct && field(TOMBSTONE_COLUMN).is_some();
                Deletes::Envelope { is_struct, keeps_others }
            }
            None if field(TOMBSTONE_COLUMN).is_some() => Deletes::TombstoneColumn,
            None => {
                let values = columns.value_columns().map(|(field, _)| field.name.clone());
                Deletes::NullColumns(
                    values.chain(["_kafka_value", "_kafka_rest"].map(str::to_owned)).collect(),
                )
            }
        };
        (is_compacted || has_tombstones || after.is_some() || has_deleted_field || has_key_fields)
            .then(|| Self {
                has_key_fields,
                deletes,
                has_deleted_field,
                layout: Some(Layout::of(columns, after.is_some())),
                observations: Observations::default(),
                has_expiry: false,
                truncations: Truncations::default(),
            })
    }

    #[must_use]
    pub fn with_observations(self, observations: Observations) -> Self {
        Self { observations, ..self }
    }
}

/// `None` unless the records are change events like Debezium's.
fn after_column(columns: &Columns) -> Option<&Field> {
    let has = |name| columns.schema.field(name).is_some();
    columns.schema.field("after").filter(|_| has("op") && (has("source") || has("before")))
}

/// The ids of the columns in which Debezium marks the end of a snapshot: `source.snapshot`, or `source` as
/// JSON text.
#[must_use]
pub fn snapshot_columns(columns: &Columns) -> Vec<i32> {
    let sources = after_column(columns).map(|_| layout::parts(columns, "source"));
    let markers = sources.into_iter().flatten().filter_map(|source| match source.ty.fields() {
        Some(fields) => fields.iter().find(|field| field.name == "snapshot"),
        None => Some(source),
    });
    let texts = markers.filter(|field| field.ty == Type::Primitive(Primitive::String));
    texts.map(|field| field.id).collect()
}
