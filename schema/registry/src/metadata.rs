//! A schema's metadata: tags by field, properties, and the names of sensitive properties.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::lenient::{or_default, properties};

/// The property that holds a version's own number, if the client asked for a number.
pub(crate) const VERSION_PROPERTY: &str = "confluent:version";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(deserialize_with = "properties", skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) properties: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeSet::is_empty")]
    sensitive: BTreeSet<String>,
}

impl Metadata {
    /// Entries of `other` replace those with the same name.
    pub(crate) fn merge(mut self: Box<Self>, other: &Self) -> Box<Self> {
        self.tags.extend(other.tags.clone());
        self.properties.extend(other.properties.clone());
        self.sensitive.extend(other.sensitive.clone());
        self
    }

    /// Whether this is `wanted` (where absent, nothing) plus the version number that the registry added.
    pub(crate) fn equals_with_version(&self, wanted: Option<&Self>) -> bool {
        let empty = Self::default();
        let wanted = wanted.unwrap_or(&empty);
        let others = self.properties.iter().filter(|(name, _)| *name != VERSION_PROPERTY);
        self.properties.contains_key(VERSION_PROPERTY)
            && others.eq(&wanted.properties)
            && (&self.tags, &self.sensitive) == (&wanted.tags, &wanted.sensitive)
    }

    /// The strings that go into the GUID, in order.
    pub(crate) fn guid_parts(&self) -> impl Iterator<Item = &String> {
        let tags = self.tags.iter().flat_map(|(field, tags)| [field].into_iter().chain(tags));
        let properties = self.properties.iter().flat_map(|(name, value)| [name, value]);
        tags.chain(properties).chain(&self.sensitive)
    }
}
