//! A table's columns: Kafka's own, and those that the records' fields add.
//!
//! Invariant: a record adds, widens or renames columns only for a newer schema. So any mix of old and new
//! records stops changing the schema.

mod deleted_versions;
mod evolution;
mod matching;
mod naming;
mod origin;
mod rules;
mod shape;
mod splits;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use self::evolution::Evolution;
pub use self::evolution::{Binding, BoundMember};
pub use self::origin::{Encoding, Origin, Origins, Revision};
pub use self::rules::Rules;
pub use self::shape::{Cast, JsonKind, LEAVES_MAX, NAME_BYTES_MAX, RecordShape};
use crate::schema::{Field, Nested, Primitive, Schema, Type};

pub const TIMESTAMP_COLUMN: &str = "_kafka_timestamp";

/// In the table's order.
pub const KAFKA_COLUMNS: [&str; 9] = [
    "_kafka_partition",
    "_kafka_offset",
    "_kafka_epoch",
    TIMESTAMP_COLUMN,
    "_kafka_key",
    "_kafka_headers",
    "_kafka_value",
    "_kafka_rest",
    "_kafka_error",
];

/// JSON without a schema adds top-level columns up to this number.
pub const JSON_COLUMNS_MAX: usize = 200;
/// A double holds every integer up to this one.
pub const EXACT_INTEGER_MAX: u64 = 1 << f64::MANTISSA_DIGITS;
const NOTES_MAX: usize = 50;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Columns {
    pub schema: Schema,
    /// The highest field id that the table has ever had.
    pub last_id: i32,
    pub origins: Origins,
    #[serde(default)]
    pub rules: Rules,
}

impl Columns {
    #[must_use]
    pub fn initial() -> Self {
        let schema = Schema { schema_id: 0, fields: Vec::new() };
        Self { schema, last_id: 0, origins: Origins::new(), rules: Rules::default() }
            .with_kafka_columns()
    }

    /// Adds the Kafka columns that are missing.
    ///
    /// Top-level ids come before nested ones, because a catalog renumbers a new table in that order.
    #[must_use]
    pub fn with_kafka_columns(mut self) -> Self {
        use Primitive::{Binary, Int, Long, String, Timestamptz};
        let is_missing = |name: &&str| self.schema.field(name).is_none();
        let missing: Vec<_> = KAFKA_COLUMNS.into_iter().filter(is_missing).collect();
        let first_id = self.last_id + 1;
        self.last_id += missing.len() as i32;
        for (name, id) in missing.into_iter().zip(first_id..) {
            let ty = match name {
                "_kafka_partition" | "_kafka_epoch" => Type::Primitive(Int),
                "_kafka_offset" => Type::Primitive(Long),
                TIMESTAMP_COLUMN => Type::Primitive(Timestamptz),
                "_kafka_key" | "_kafka_value" => Type::Primitive(Binary),
                "_kafka_headers" => self.new_headers_type(),
                _ => Type::Primitive(String),
            };
            self.schema.fields.push(evolution::optional(id, name, ty));
        }
        self
    }

    fn new_headers_type(&mut self) -> Type {
        let element_id = self.last_id + 1;
        self.last_id += 3;
        let fields = vec![
            evolution::optional(element_id + 1, "key", Type::Primitive(Primitive::String)),
            evolution::optional(element_id + 2, "value", Type::Primitive(Primitive::Binary)),
        ];
        let element = Type::Nested(Nested::Struct { fields }.into());
        Type::Nested(Nested::List { element_id, element_required: false, element }.into())
    }

    /// Makes the columns hold such records as far as the limits allow, and returns where each field goes.
    /// A second call changes nothing.
    pub fn evolve(&mut self, record: &RecordShape) -> Vec<BoundMember> {
        loop {
            let mut evolution = Evolution {
                leaves_left: self.leaves_left(),
                last_id: &mut self.last_id,
                origins: &mut self.origins,
                revision: record.revision,
                keeps_history: self.rules.keeps_history,
                has_changed: false,
            };
            let members = evolution.members(&mut self.schema.fields, &record.members);
            if !evolution.has_changed {
                return members;
            }
        }
    }

    /// Undoes the renames of deleted schema versions, and repeats those of versions that have returned.
    /// `live` lists the versions that are not deleted in the subjects of a schema id.
    #[must_use]
    pub fn with_versions(mut self, live: impl Fn(i32) -> Vec<Revision>) -> Self {
        let usages = self.origins.values().flat_map(|origin| &origin.history);
        let ids: BTreeSet<i32> = usages.map(|usage| usage.last.0).collect();
        let live = ids.into_iter().map(|id| (id, live(id))).collect();
        deleted_versions::follow(&mut self.schema.fields, &mut self.origins, &live);
        self
    }

    /// Whether JSON without a schema may add a column.
    #[must_use]
    pub fn can_add_json_column(&self) -> bool {
        self.value_columns().count() < JSON_COLUMNS_MAX && self.leaves_left() > 0
    }

    /// The property names that have a column, with its kind and id. Former names come last.
    #[must_use]
    pub fn json_columns(&self) -> Vec<(&str, JsonKind, i32)> {
        let (mut current, mut former) = (Vec::new(), Vec::new());
        for (field, origin) in self.value_columns() {
            if let Some(kind) = JsonKind::of_column(&field.ty, origin.encoding) {
                current.push((origin.name.as_str(), kind, field.id));
                former.extend(origin.aliases.iter().map(|name| (name.as_str(), kind, field.id)));
            }
        }
        [current, former].concat()
    }

    /// The kind of a new column for a JSON integer. It is a double where a fraction may follow, because
    /// Iceberg cannot change a long to one.
    #[must_use]
    pub fn integer_kind(&self, name: &str, value: i64) -> JsonKind {
        let can_widen = self.value_columns().any(|(field, origin)| {
            origin.has_name(name) && field.ty == Type::Primitive(Primitive::Int)
        });
        let is_long =
            can_widen || value.unsigned_abs() > EXACT_INTEGER_MAX || self.rules.is_identifier(name);
        if is_long { JsonKind::Long } else { JsonKind::Double }
    }

    /// Adds columns for one record's properties, as far as the limits allow.
    pub fn add_json_columns(&mut self, mut properties: Vec<(String, JsonKind)>) {
        naming::sort_by_claim(&mut properties, |(name, _)| name);
        for (name, kind) in properties {
            if !self.can_add_json_column() {
                break;
            }
            self.evolve(&RecordShape::of_json_property(&name, kind.leaf()));
        }
    }

    /// Adds the declared columns for JSON without a schema.
    pub fn add_declared_columns(&mut self) {
        let mut declared = Vec::from_iter(self.rules.declared.clone());
        naming::sort_by_claim(&mut declared, |(name, _)| name);
        for (name, ty) in declared {
            self.evolve(&RecordShape::of_json_property(&name, (ty, Encoding::Plain)));
        }
    }

    /// The id of the column that has a top-level field's declared type.
    #[must_use]
    pub fn declared_column(&self, name: &str) -> Option<i32> {
        let declared = self.rules.declared.get(name)?;
        let holds = |ty: &Primitive| ty == declared || matching::widens(declared, ty);
        let fitting = self.value_columns().filter(|(field, origin)| {
            origin.has_name(name)
                && origin.encoding == Encoding::Plain
                && matches!(&field.ty, Type::Primitive(ty) if holds(ty))
        });
        fitting.min_by_key(|(_, origin)| origin.name != name).map(|(field, _)| field.id)
    }

    /// Remarks on split fields, clashing names and unused declarations.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        splits::find(&self.schema.fields, &self.origins, "", &mut notes);
        let unused = self.rules.declared.keys().filter(|name| self.declared_column(name).is_none());
        notes.extend(unused.map(|name| format!("no column has the declared type of {name} yet")));
        if let others @ 1.. = notes.len().saturating_sub(NOTES_MAX) {
            notes.truncate(NOTES_MAX);
            notes.push(format!("notes on columns that are not listed: {others}"));
        }
        notes
    }

    fn value_columns(&self) -> impl Iterator<Item = (&Field, &Origin)> {
        self.schema.fields.iter().filter_map(|field| Some((field, self.origins.get(&field.id)?)))
    }

    fn leaves_left(&self) -> usize {
        LEAVES_MAX.saturating_sub(self.value_columns().map(|(field, _)| leaves(&field.ty)).sum())
    }
}

fn leaves(ty: &Type) -> usize {
    let Type::Nested(nested) = ty else { return 1 };
    match &**nested {
        Nested::Struct { fields } => fields.iter().map(|field| leaves(&field.ty)).sum(),
        Nested::List { element, .. } => leaves(element),
        Nested::Map { key, value, .. } => leaves(key) + leaves(value),
    }
}
