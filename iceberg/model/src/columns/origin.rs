//! [`Origin`]: the field of the records that a column holds.
//!
//! Every metadata file repeats the origins, so their JSON has short keys.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// By the id of a struct's field. Kafka's columns and those of other engines have none.
pub type Origins = BTreeMap<i32, Origin>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Origin {
    #[serde(rename = "n")]
    pub(super) name: String,
    #[serde(rename = "a", skip_serializing_if = "is_default")]
    pub(super) aliases: Vec<String>,
    #[serde(rename = "p", skip_serializing_if = "is_default")]
    pub(super) numbers: Vec<FieldNumber>,
    /// The Protobuf schema that gave `name`. An older one does not rename the column.
    #[serde(rename = "s", skip_serializing_if = "is_default")]
    pub(super) schema_id: Option<i32>,
    /// For a list or map, that of its values.
    #[serde(rename = "e", skip_serializing_if = "is_default")]
    pub(super) encoding: Encoding,
}

impl Origin {
    pub(super) fn has_name(&self, name: &str) -> bool {
        self.name == name || self.aliases.iter().any(|alias| alias == name)
    }
}

/// The CRC-32C of a Protobuf message's full name, and the number of a field in it.
pub(super) type FieldNumber = (u32, u32);

/// Keeps values of one Iceberg type apart if they mean different things.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Encoding {
    #[default]
    Plain,
    /// A string of JSON text.
    Json,
    /// A time of day or a duration, as a long.
    Micros,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
