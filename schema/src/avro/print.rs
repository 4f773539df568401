//! Prints a schema as Java's `Schema.toString` does: attributes in a fixed order, and each named type
//! defined where it is first used. A stored or normalized text is within the limits for parsing.

use std::collections::BTreeSet;

use super::defaults::Defaults;
use super::model::{Field, Kind, Model, Named, Properties, Type, TypeId};
use super::name::Name;
use crate::error::SchemaError;
use crate::json::Json;
use crate::limits::{JSON_DEPTH, SCHEMA_BYTES};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Stored,
    /// With sorted properties and aliases, and normalized defaults.
    Normalized,
    /// With the definitions of referenced types.
    Resolved,
    /// Normalized, resolved, and without the property that Java's code generator adds.
    Lookup,
}

impl Form {
    fn is_normalized(self) -> bool {
        matches!(self, Self::Normalized | Self::Lookup)
    }

    fn is_resolved(self) -> bool {
        matches!(self, Self::Resolved | Self::Lookup)
    }
}

pub(super) fn print(model: &Model, form: Form) -> Result<String, SchemaError> {
    let imported = if form.is_resolved() { &[] } else { &model.types[..model.first_own] };
    let defined = imported.iter().filter_map(Type::name).collect();
    let mut printer = Printer { model, form, defined, defaults: Defaults::new(model) };
    let json = printer.schema(model.root, "", 0)?;
    check_depth(depth_of(&json))?;
    let text = json.to_string();
    if text.len() > SCHEMA_BYTES && !form.is_resolved() {
        return Err(SchemaError::TooLarge { bytes: text.len(), limit: SCHEMA_BYTES });
    }
    Ok(text)
}

struct Printer<'a> {
    model: &'a Model,
    form: Form,
    defined: BTreeSet<&'a Name>,
    defaults: Defaults<'a>,
}

impl Printer<'_> {
    fn schema(&mut self, id: TypeId, namespace: &str, depth: usize) -> Result<Json, SchemaError> {
        check_depth(depth)?;
        let ty = &self.model[id];
        if let Some(name) = ty.name().filter(|name| !self.defined.insert(name)) {
            return Ok(Json::String(self.reference(name, namespace)));
        }
        let mut object = self.header(ty, namespace);
        let namespace = ty.name().map_or(namespace, |name| &name.namespace);
        match &ty.kind {
            Kind::Union(branches) => {
                let branches = branches.iter().map(|id| self.schema(*id, namespace, depth + 1));
                return branches.collect::<Result<_, _>>().map(Json::Array);
            }
            Kind::Array(id) => object.add("items", self.schema(*id, namespace, depth + 1)?),
            Kind::Map(id) => object.add("values", self.schema(*id, namespace, depth + 1)?),
            Kind::Fixed(size) => object.add("size", Json::Number(size.to_string())),
            Kind::Enum(symbols) => {
                object.add(
                    "symbols",
                    Json::Array(symbols.symbols.iter().map(|s| string(s)).collect()),
                );
                object.add_optional("default", symbols.default.as_deref());
            }
            Kind::Record(record) => {
                let fields =
                    record.fields.iter().map(|field| self.field(field, namespace, depth + 2));
                object.add("fields", Json::Array(fields.collect::<Result<_, _>>()?));
            }
            _ => {}
        }
        object.0.extend(self.properties(&ty.properties));
        let mut aliases: Vec<_> = ty.aliases().iter().collect();
        if self.form.is_normalized() {
            aliases.sort_by(|a, b| a.cmp_full(b));
        }
        object.add_aliases(aliases.into_iter().map(|alias| relative(alias, namespace)));
        Ok(if object.0.len() == 1 { string(ty.kind.keyword()) } else { Json::Object(object.0) })
    }

    /// The attributes before a type's content.
    fn header(&self, ty: &Type, enclosing: &str) -> Object {
        let mut object = Object::default();
        let is_normalized = self.form.is_normalized();
        let is_error =
            matches!(&ty.kind, Kind::Record(record) if record.is_error && !is_normalized);
        object.add("type", string(if is_error { "error" } else { ty.kind.keyword() }));
        if let Some(Named { name, doc, .. }) = ty.named.as_deref() {
            object.add("name", string(&name.short));
            object
                .add_optional("namespace", Some(&*name.namespace).filter(|own| *own != enclosing));
            object.add_optional(
                "doc",
                doc.as_deref().filter(|doc| !(is_normalized && doc.is_empty())),
            );
        }
        object
    }

    fn reference(&self, name: &Name, namespace: &str) -> String {
        // Without the dot, the name would resolve to the type in the enclosing namespace.
        let is_shadowed = name.namespace.is_empty()
            && !namespace.is_empty()
            && self.defined.contains(&Name::new(&name.short, &namespace.into()));
        if is_shadowed { format!(".{name}") } else { relative(name, namespace) }
    }

    fn field(&mut self, field: &Field, namespace: &str, depth: usize) -> Result<Json, SchemaError> {
        let mut object = Object::default();
        object.add("name", string(&field.name));
        object.add("type", self.schema(field.type_id, namespace, depth + 1)?);
        object.add_optional("doc", field.doc.as_deref());
        let (mut default, mut aliases) = (field.default.clone(), field.aliases.clone());
        if self.form.is_normalized() {
            aliases.sort();
            if let Some(written) = default.take() {
                let normalized = self.defaults.normalize(field.type_id, &written)?;
                sort_keys(default.insert(normalized.unwrap_or(written)));
            }
        }
        if let Some(default) = default {
            object.add("default", default);
        }
        object.add_optional("order", field.order);
        object.add_aliases(aliases.into_iter());
        object.0.extend(self.properties(&field.properties));
        Ok(Json::Object(object.0))
    }

    fn properties(&self, properties: &Properties) -> Properties {
        let mut properties = properties.clone();
        if self.form == Form::Lookup {
            properties.retain(|(key, _)| key != "avro.java.string");
        }
        if self.form.is_normalized() {
            sort_members(&mut properties);
        }
        properties
    }
}

#[derive(Default)]
struct Object(Vec<(String, Json)>);

impl Object {
    fn add(&mut self, key: &str, value: Json) {
        self.0.push((key.to_owned(), value));
    }

    fn add_optional(&mut self, key: &str, text: Option<&str>) {
        if let Some(text) = text {
            self.add(key, string(text));
        }
    }

    fn add_aliases(&mut self, aliases: impl Iterator<Item = String>) {
        let mut seen = BTreeSet::new();
        let distinct: Vec<_> =
            aliases.filter(|alias| seen.insert(alias.clone())).map(Json::String).collect();
        if !distinct.is_empty() {
            self.add("aliases", Json::Array(distinct));
        }
    }
}

fn string(text: &str) -> Json {
    Json::String(text.to_owned())
}

/// The short name inside its own namespace, unless it could be read as a keyword.
fn relative(name: &Name, namespace: &str) -> String {
    let is_keyword = Kind::primitive(&name.short).is_some()
        || matches!(&*name.short, "record" | "enum" | "fixed" | "array" | "map" | "union");
    if *name.namespace == *namespace && !is_keyword {
        name.short.to_string()
    } else {
        name.to_string()
    }
}

fn sort_keys(json: &mut Json) {
    match json {
        Json::Array(items) => items.iter_mut().for_each(sort_keys),
        Json::Object(members) => sort_members(members),
        _ => {}
    }
}

/// Java compares strings by their UTF-16 units.
fn sort_members(members: &mut [(String, Json)]) {
    members.sort_by(|(a, _), (b, _)| a.encode_utf16().cmp(b.encode_utf16()));
    members.iter_mut().for_each(|(_, value)| sort_keys(value));
}

fn depth_of(json: &Json) -> usize {
    match json {
        Json::Array(items) => 1 + items.iter().map(depth_of).max().unwrap_or(0),
        Json::Object(members) => {
            1 + members.iter().map(|(_, value)| depth_of(value)).max().unwrap_or(0)
        }
        _ => 0,
    }
}

fn check_depth(depth: usize) -> Result<(), SchemaError> {
    if depth > JSON_DEPTH {
        return Err(SchemaError::invalid(format!(
            "with each type defined at its first use, the schema is nested more than \
             {JSON_DEPTH} levels deep"
        )));
    }
    Ok(())
}
