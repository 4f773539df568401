//! [`Resolver`]: finds the target of a `$ref` in a schema and its references, by `$id`, anchor or pointer.
//!
//! A URI is only a name. Nothing is fetched.

use std::collections::BTreeMap;
use std::ptr;

use super::draft::Draft;
use super::text::excerpt;
use super::uri;
use crate::json::Json;

/// Relative URIs repeat their base, so the size of the schema alone does not bound their memory.
const URI_BYTES_MAX: usize = 1_024;
const RESOURCES_MAX: usize = 50_000;

/// The name under which `$recursiveAnchor` is kept among the dynamic anchors.
const RECURSIVE_ANCHOR: &str = "";

/// A subschema and the index of the resource that contains it.
#[derive(Clone, Copy)]
pub(super) struct Location<'a> {
    pub(super) json: &'a Json,
    pub(super) resource: usize,
}

/// A document, or a subschema with an `$id`.
struct Resource<'a> {
    json: &'a Json,
    uri: String,
    draft: Draft,
    anchors: BTreeMap<&'a str, &'a Json>,
}

#[derive(Default)]
pub(super) struct Resolver<'a> {
    resources: Vec<Resource<'a>>,
    /// The resources from this index on belong to references.
    first_imported: usize,
    by_uri: BTreeMap<String, usize>,
    by_address: BTreeMap<*const Json, usize>,
    /// The members of the objects that pointers have passed through, because `Json::get` is linear.
    members: BTreeMap<*const Json, BTreeMap<&'a str, &'a Json>>,
    pub(super) dynamic_anchors: Vec<(&'a str, Location<'a>)>,
}

impl<'a> Resolver<'a> {
    pub(super) fn new(root: &'a Json, imports: &'a [(&str, Json)]) -> Result<Self, String> {
        let mut resolver = Self::default();
        let root = resolver.add_document(root, String::new(), Draft::V7)?;
        resolver.first_imported = resolver.resources.len();
        for (name, json) in imports {
            let name = uri::split_fragment(name).0;
            let Resource { uri: base, draft, .. } = &resolver.resources[root];
            let resource = resolver.add_document(json, uri::join(base, name), *draft)?;
            // A reference's name takes precedence over an `$id`.
            resolver.by_uri.insert(name.to_owned(), resource);
        }
        Ok(resolver)
    }

    pub(super) fn is_imported(&self, at: Location<'_>) -> bool {
        at.resource >= self.first_imported
    }

    pub(super) fn draft(&self, at: Location<'_>) -> Draft {
        self.resources[at.resource].draft
    }

    /// The location of a subschema whose parent is in the resource `parent`.
    pub(super) fn locate(&self, json: &'a Json, parent: usize) -> Location<'a> {
        Location { json, resource: *self.by_address.get(&ptr::from_ref(json)).unwrap_or(&parent) }
    }

    pub(super) fn resolve(&mut self, from: usize, reference: &str) -> Result<Location<'a>, String> {
        let (name, fragment) = uri::split_fragment(reference);
        let resource = if name.is_empty() { from } else { self.find_resource(from, name)? };
        self.find_fragment(resource, &uri::percent_decode(fragment))
            .ok_or_else(|| format!("points to {:?}, which does not exist", excerpt(reference)))
    }

    fn find_resource(&self, from: usize, name: &str) -> Result<usize, String> {
        let absolute = uri::join(&self.resources[from].uri, name);
        self.by_uri.get(&absolute).or_else(|| self.by_uri.get(name)).copied().ok_or_else(|| {
            format!(
                "points to {:?}, which is not among the references. URLs and files are never \
                 fetched: register that schema, and add a reference with this name",
                excerpt(name)
            )
        })
    }

    fn find_fragment(&mut self, resource: usize, fragment: &str) -> Option<Location<'a>> {
        let mut at = self.locate(self.resources[resource].json, resource);
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return Some(Location {
                json: self.resources[at.resource].anchors.get(fragment)?,
                ..at
            });
        }
        for segment in fragment.split('/').skip(1) {
            let child = match self.child(at.json, &segment.replace("~1", "/").replace("~0", "~")) {
                // Confluent's registry accepts this mix of two drafts.
                None if segment == "$defs" => self.child(at.json, "definitions"),
                child => child,
            };
            at = self.locate(child?, at.resource);
        }
        Some(at)
    }

    /// A member or an item, in logarithmic time.
    fn child(&mut self, parent: &'a Json, name: &str) -> Option<&'a Json> {
        if let Json::Array(items) = parent {
            return items.get(name.parse::<usize>().ok()?);
        }
        let members = parent.as_object()?.iter().map(|(name, value)| (name.as_str(), value));
        self.members.entry(parent).or_insert_with(|| members.collect()).get(name).copied()
    }

    fn add_document(&mut self, json: &'a Json, uri: String, draft: Draft) -> Result<usize, String> {
        let resource = self.add_resource(json, uri, draft)?;
        self.scan(json, resource)?;
        Ok(self.locate(json, resource).resource)
    }

    fn add_resource(&mut self, json: &'a Json, uri: String, draft: Draft) -> Result<usize, String> {
        let index = self.resources.len();
        if uri.len() > URI_BYTES_MAX {
            return Err(format!("the URI {:?} has more than {URI_BYTES_MAX} bytes", excerpt(&uri)));
        }
        if index > RESOURCES_MAX {
            return Err(format!("more than {RESOURCES_MAX} subschemas have an $id"));
        }
        self.by_uri.entry(uri.clone()).or_insert(index);
        self.by_address.insert(json, index);
        let draft = Draft::declared_by(json).unwrap_or(draft);
        self.resources.push(Resource { json, uri, draft, anchors: BTreeMap::new() });
        Ok(index)
    }

    /// Records the identifiers in a subschema, or in a list of subschemas.
    fn scan(&mut self, json: &'a Json, parent: usize) -> Result<(), String> {
        for item in json.as_array().unwrap_or_default() {
            self.scan(item, parent)?;
        }
        let Json::Object(members) = json else { return Ok(()) };
        let resource = self.add_identifiers(json, parent)?;
        for (keyword, value) in members {
            match keyword.as_str() {
                "$defs" | "definitions" | "properties" | "patternProperties" | "dependencies"
                | "dependentSchemas" => {
                    for (_, subschema) in value.as_object().unwrap_or_default() {
                        self.scan(subschema, resource)?;
                    }
                }
                "allOf"
                | "anyOf"
                | "oneOf"
                | "not"
                | "if"
                | "then"
                | "else"
                | "items"
                | "prefixItems"
                | "additionalItems"
                | "unevaluatedItems"
                | "contains"
                | "additionalProperties"
                | "unevaluatedProperties"
                | "propertyNames" => {
                    self.scan(value, resource)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the resource that the subschema belongs to.
    fn add_identifiers(&mut self, json: &'a Json, parent: usize) -> Result<usize, String> {
        let Resource { uri: base, draft, json: root, .. } = &self.resources[parent];
        let draft = *draft;
        let text = |keyword| draft.get(json, keyword).and_then(Json::as_str);
        // Generators put `$id` and `$ref` side by side at the root, and mean both.
        let has_id = ptr::eq(json, *root) || !draft.is_only_reference(json);
        let id = text("$id").or_else(|| text("id")).filter(|_| has_id);
        let (name, fragment) = uri::split_fragment(id.unwrap_or_default());
        let resource = match name {
            "" => parent,
            _ => self.add_resource(json, uri::join(base, name), draft)?,
        };
        for anchor in
            [Some(fragment), text("$anchor"), text("$dynamicAnchor")].into_iter().flatten()
        {
            self.resources[resource].anchors.entry(anchor).or_insert(json);
        }
        let is_recursive = draft.get(json, "$recursiveAnchor") == Some(&Json::Bool(true))
            && ptr::eq(json, self.resources[resource].json);
        let dynamic = if is_recursive { Some(RECURSIVE_ANCHOR) } else { text("$dynamicAnchor") };
        self.dynamic_anchors.extend(dynamic.map(|name| (name, Location { json, resource })));
        Ok(resource)
    }
}
