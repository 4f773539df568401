//! Decides whether a table's rows are changes by key, and how a delete looks there.

use serde::{Deserialize, Serialize};

use crate::columns::{Columns, KEY_FIELDS_COLUMN, TOMBSTONE_COLUMN};
use crate::schema::{Primitive, Type};

/// Debezium's ExtractNewRecordState adds it, if it rewrites deletes.
pub(crate) const DELETED_FIELD: &str = "__deleted";

/// What the query for the current state needs to know of a table's columns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changelog {
    /// A key's bytes change with its schema, and its fields do not.
    pub(crate) has_key_fields: bool,
    pub(crate) deletes: Deletes,
    pub(crate) has_deleted_field: bool,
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
        let after = field("after").filter(|_| {
            field("op").is_some() && (field("source").is_some() || field("before").is_some())
        });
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
            .then_some(Self { has_key_fields, deletes, has_deleted_field })
    }
}
