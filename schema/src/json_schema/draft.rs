//! [`Draft`]: the versions of JSON Schema, and the keywords that each has.

use crate::json::Json;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Draft {
    V4,
    V6,
    V7,
    V2019,
    V2020,
}

impl Draft {
    /// The draft that has a meta-schema with this URI.
    pub(super) fn from_uri(uri: &str) -> Option<Self> {
        let uri = uri.strip_prefix("http://").or_else(|| uri.strip_prefix("https://"))?;
        match uri.strip_prefix("json-schema.org/")?.trim_end_matches('#') {
            "draft-04/schema" => Some(Self::V4),
            "draft-06/schema" => Some(Self::V6),
            "draft-07/schema" => Some(Self::V7),
            "draft/2019-09/schema" => Some(Self::V2019),
            "draft/2020-12/schema" => Some(Self::V2020),
            path if path.starts_with("draft/2019-09/meta/") => Some(Self::V2019),
            path if path.starts_with("draft/2020-12/meta/") => Some(Self::V2020),
            _ => None,
        }
    }

    pub(super) fn declared_by(schema: &Json) -> Option<Self> {
        Self::from_uri(schema.get("$schema")?.as_str()?)
    }

    /// The keyword's value in the schema, unless the keyword belongs to other drafts.
    pub(super) fn get<'a>(self, schema: &'a Json, keyword: &str) -> Option<&'a Json> {
        schema.get(keyword).filter(|_| self.has(keyword))
    }

    pub(super) fn has(self, keyword: &str) -> bool {
        match keyword {
            "id" => self == Self::V4,
            "$id" | "const" | "contains" | "propertyNames" => self >= Self::V6,
            "if" | "then" | "else" => self >= Self::V7,
            "$anchor"
            | "dependentRequired"
            | "dependentSchemas"
            | "minContains"
            | "maxContains"
            | "unevaluatedItems"
            | "unevaluatedProperties" => self >= Self::V2019,
            "$recursiveRef" | "$recursiveAnchor" => self == Self::V2019,
            "$dynamicRef" | "$dynamicAnchor" | "prefixItems" => self == Self::V2020,
            "additionalItems" => self < Self::V2020,
            _ => true,
        }
    }

    /// Up to draft 7, the keywords beside a `$ref` are ignored.
    pub(super) fn is_only_reference(self, schema: &Json) -> bool {
        self <= Self::V7 && schema.get("$ref").is_some()
    }
}
