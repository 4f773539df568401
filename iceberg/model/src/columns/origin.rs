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
    /// Empty for JSON without a schema, and for what 0.2.0 wrote.
    #[serde(rename = "h", skip_serializing_if = "is_default")]
    pub(super) history: Vec<Usage>,
}

impl Origin {
    /// Whether it lost this name before it had a history. Such a column never takes the name back, because
    /// that could rename it at an upgrade, without a new schema.
    pub(super) fn had_name_before_history(&self, name: &str) -> bool {
        self.has_name(name) && self.history.iter().all(|usage| usage.field.name != self.name)
    }

    /// The field in the newest version that has written to the column and is not deleted.
    pub(super) fn newest_field(&self) -> Option<&Declaration> {
        let live = self.history.iter().filter(|usage| !usage.is_deleted);
        live.max_by_key(|usage| usage.last).map(|usage| &usage.field)
    }

    pub(super) fn has_name(&self, name: &str) -> bool {
        self.name == name || self.aliases.iter().any(|alias| alias == name)
    }
}

/// Orders schemas by their subject's versions, and otherwise by id: the highest id up to this version, and
/// the number of versions since that one. A schema that another subject had first can have a lower id than
/// its predecessor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Revision(pub(super) i32, u32);

impl Revision {
    const BEFORE_ALL: Self = Self(i32::MIN, 0);

    #[must_use]
    pub fn new(earlier_ids: impl IntoIterator<Item = i32>, id: i32) -> Self {
        earlier_ids.into_iter().chain([id]).fold(Self::BEFORE_ALL, Self::next)
    }

    /// The revisions of a subject's live versions. Each of `versions` is an id, and whether it is deleted.
    #[must_use]
    pub fn live(versions: &[(i32, bool)]) -> Vec<Self> {
        let (mut last, mut firsts, mut live) = (Self::BEFORE_ALL, BTreeMap::new(), Vec::new());
        for &(id, is_deleted) in versions {
            last = last.next(id);
            let first = *firsts.entry(id).or_insert(last);
            if !is_deleted {
                // A schema that was deleted and registered again has rows with its old revision.
                live.extend([first, Self::new([], id)]);
            }
        }
        live
    }

    const fn next(self, id: i32) -> Self {
        if id > self.0 { Self(id, 0) } else { Self(self.0, self.1 + 1) }
    }
}

/// A field as one schema declares it, without its type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Declaration {
    /// The CRC-32C of the full name of its record or message.
    #[serde(rename = "r", skip_serializing_if = "is_default")]
    pub(super) record: u32,
    #[serde(rename = "n")]
    pub(super) name: String,
    #[serde(rename = "a", skip_serializing_if = "is_default")]
    pub(super) aliases: Vec<String>,
    #[serde(rename = "p", skip_serializing_if = "is_default")]
    pub(super) number: Option<u32>,
}

impl Declaration {
    pub(super) fn field_number(&self) -> Option<FieldNumber> {
        Some((self.record, self.number?))
    }
}

/// The schemas from `first` to `last` that have this field write it to the column.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Usage {
    #[serde(rename = "d")]
    pub(super) field: Declaration,
    #[serde(rename = "f")]
    pub(super) first: Revision,
    #[serde(rename = "l")]
    pub(super) last: Revision,
    /// These versions were deleted while an older one remained.
    #[serde(rename = "x", default, skip_serializing_if = "is_default")]
    pub(super) is_deleted: bool,
}

impl Usage {
    pub(super) fn overlaps(&self, field: &Declaration, first: Revision, last: Revision) -> bool {
        self.first <= last && first <= self.last && self.field == *field
    }
}

/// A column with this many usages records no more, and keeps its name.
pub(super) const HISTORY_MAX: usize = 32;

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn live_revisions_count_deleted_versions_and_the_first_use_of_an_id() {
        let live = Revision::live(&[(5, true), (3, true), (4, false), (3, false)]);
        let expected = [(&[5, 3][..], 4), (&[], 4), (&[5], 3), (&[], 3)];
        assert_eq!(live, expected.map(|(earlier, id)| Revision::new(earlier.iter().copied(), id)));
    }
}
