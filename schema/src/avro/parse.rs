//! Parses a schema and its references into a [`Model`], and resolves names. `defaults` checks the defaults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::jackson;
use super::logical::Logical;
use super::model::{Enum, Field, Kind, Model, Named, Properties, Record, Type, TypeId};
use super::name::{Name, check_identifier, quoted};
use crate::error::SchemaError;
use crate::json::Json;
use crate::options::{Import, Strictness};

const TYPE_ATTRIBUTES: &[&str] = &[
    "type",
    "name",
    "namespace",
    "doc",
    "aliases",
    "fields",
    "symbols",
    "items",
    "values",
    "size",
];
const FIELD_ATTRIBUTES: &[&str] = &["name", "type", "doc", "default", "order", "aliases"];

pub(super) fn parse(
    text: &str,
    imports: &[Import<'_>],
    strictness: Strictness,
) -> Result<Model, SchemaError> {
    let mut parser = Parser {
        types: Kind::PRIMITIVES.map(Type::plain).into(),
        ids: BTreeMap::new(),
        undefined: BTreeSet::new(),
        strictness: Strictness::Stored,
        location: None,
    };
    for import in imports {
        parser.document(import.text).map_err(|error| {
            SchemaError::invalid(format!("reference {}: {error}", quoted(import.name)))
        })?;
    }
    let first_own = parser.types.len();
    parser.strictness = strictness;
    let root = parser.document(text)?;
    Ok(Model { types: parser.types, root, first_own })
}

struct Parser {
    /// Starts with the primitives.
    types: Vec<Type>,
    ids: BTreeMap<Name, TypeId>,
    /// Placeholders for the named types whose definition has not ended yet, or not started.
    undefined: BTreeSet<TypeId>,
    strictness: Strictness,
    /// The innermost type or field in which parsing failed.
    location: Option<String>,
}

impl Parser {
    fn document(&mut self, text: &str) -> Result<TypeId, SchemaError> {
        let json = Json::parse(&jackson::without_comments(text)).map_err(SchemaError::invalid)?;
        let root = self.schema(&json, &Arc::default()).map_err(|error| match &self.location {
            Some(location) => SchemaError::invalid(format!("{location}: {error}")),
            None => error,
        })?;
        match self.undefined.first() {
            Some(id) => Err(SchemaError::invalid(format!(
                "unknown type {}: define it, or add a reference to its schema",
                quoted(&self.types[*id].to_string())
            ))),
            None => Ok(root),
        }
    }

    fn schema(&mut self, json: &Json, namespace: &Arc<str>) -> Result<TypeId, SchemaError> {
        let keyword = match json {
            Json::String(name) => return Ok(self.resolve(name, namespace)),
            Json::Array(branches) => return self.union(branches, namespace),
            Json::Object(_) => required_text(json, "type")?,
            _ => return Err(must_be("a type", "a name, an object or an array")),
        };
        let kind = match keyword {
            "record" | "error" | "enum" | "fixed" => return self.named(json, namespace),
            "array" => Kind::Array(self.schema(required(json, "items")?, namespace)?),
            "map" => Kind::Map(self.schema(required(json, "values")?, namespace)?),
            _ => match Kind::primitive(keyword) {
                Some(kind) => kind,
                None => return Ok(self.resolve(keyword, namespace)),
            },
        };
        Ok(self.add(annotated(kind, json)))
    }

    fn add(&mut self, new: Type) -> TypeId {
        self.types.push(new);
        self.types.len() - 1
    }

    /// Looks in `namespace`, then in the null namespace. An unknown name may still be defined later.
    fn resolve(&mut self, text: &str, namespace: &Arc<str>) -> TypeId {
        if let Some(id) = Kind::PRIMITIVES.iter().position(|kind| kind.keyword() == text) {
            return id;
        }
        let name = Name::new(text, namespace);
        let known = self.ids.get(&name).or_else(|| self.ids.get(&Name::new(text, &Arc::default())));
        known.copied().unwrap_or_else(|| self.declare(&name))
    }

    fn declare(&mut self, name: &Name) -> TypeId {
        if let Some(id) = self.ids.get(name) {
            return *id;
        }
        let named = Named { name: name.clone(), doc: None, aliases: Vec::new() };
        let id = self.add(Type { named: Some(named.into()), ..Type::plain(Kind::Null) });
        self.ids.insert(name.clone(), id);
        self.undefined.insert(id);
        id
    }

    fn union(&mut self, branches: &[Json], namespace: &Arc<str>) -> Result<TypeId, SchemaError> {
        let (mut ids, mut seen) = (Vec::new(), BTreeSet::new());
        for branch in branches {
            if branch.as_array().is_some() {
                return Err(SchemaError::invalid("a union cannot directly contain another union"));
            }
            let id = self.schema(branch, namespace)?;
            let branch = &self.types[id];
            let keyword = || Name::new(branch.kind.keyword(), &Arc::default());
            if !seen.insert(branch.name().cloned().unwrap_or_else(keyword)) {
                let name = quoted(&branch.to_string());
                return Err(SchemaError::invalid(format!("the union contains {name} twice")));
            }
            ids.push(id);
        }
        Ok(self.add(Type::plain(Kind::Union(ids.into()))))
    }

    fn named(&mut self, json: &Json, enclosing: &Arc<str>) -> Result<TypeId, SchemaError> {
        let namespace = text(json, "namespace").map_or_else(|| Arc::clone(enclosing), Arc::from);
        let name = Name::new(required_text(json, "name")?, &namespace).checked(self.strictness)?;
        if name.namespace.is_empty() && Kind::primitive(&name.short).is_some() {
            return Err(SchemaError::invalid(format!(
                "{name} is a primitive type: use another name"
            )));
        }
        let id = self.declare(&name);
        let new = self.definition(json, &name).inspect_err(|_| {
            self.location.get_or_insert_with(|| format!("type {name}"));
        })?;
        if self.undefined.remove(&id) {
            self.types[id] = new;
        } else if !self.is_same_definition(&self.types[id], &new) {
            return Err(SchemaError::invalid(format!(
                "the type {name} has two different definitions"
            )));
        }
        Ok(id)
    }

    fn definition(&mut self, json: &Json, name: &Name) -> Result<Type, SchemaError> {
        let kind = match text(json, "type") {
            Some("enum") => Kind::Enum(enumeration(json, self.strictness)?.into()),
            Some("fixed") => Kind::Fixed(fixed_size(json)?),
            _ => Kind::Record(self.record(json, name)?.into()),
        };
        let aliases = aliases(json)?
            .into_iter()
            .map(|alias| Name::new(alias, &name.namespace).checked(self.strictness))
            .collect::<Result<_, _>>()?;
        let named =
            Named { name: name.clone(), doc: text(json, "doc").map(str::to_owned), aliases };
        Ok(Type { named: Some(named.into()), ..annotated(kind, json) })
    }

    fn record(&mut self, json: &Json, name: &Name) -> Result<Record, SchemaError> {
        let listed = required(json, "fields")?
            .as_array()
            .ok_or_else(|| must_be("\"fields\"", "an array"))?;
        let mut fields = Vec::new();
        for field in listed {
            fields.push(self.field(field, &name.namespace).inspect_err(|_| {
                let field =
                    text(field, "name").map_or_else(|| (fields.len() + 1).to_string(), quoted);
                self.location.get_or_insert_with(|| format!("field {field} of {name}"));
            })?);
        }
        fields.shrink_to_fit();
        let positions = positions(fields.iter().map(|field| &field.name), self.strictness)?;
        Ok(Record { fields, positions, is_error: text(json, "type") == Some("error") })
    }

    fn field(&mut self, json: &Json, namespace: &Arc<str>) -> Result<Field, SchemaError> {
        let name = required_text(json, "name")?.into();
        let type_id = self.schema(required(json, "type")?, namespace)?;
        let is_floating = matches!(self.types[type_id].kind, Kind::Float | Kind::Double);
        let default = json.get("default").map(|default| {
            let number = default.as_str().filter(|_| is_floating).and_then(jackson::parse_double);
            number.map_or_else(|| jackson::normalize_numbers(default), jackson::double)
        });
        Ok(Field {
            name,
            type_id,
            doc: text(json, "doc").map(str::to_owned),
            default,
            order: order(json)?,
            aliases: aliases(json)?.into_iter().map(str::to_owned).collect(),
            properties: properties(json, FIELD_ATTRIBUTES),
        })
    }

    /// Ignores docs and aliases, as Java does.
    fn is_same_definition(&self, first: &Type, second: &Type) -> bool {
        let same = |a: &TypeId, b: &TypeId| match (&self.types[*a], &self.types[*b]) {
            (a @ Type { named: None, .. }, b @ Type { named: None, .. }) => {
                self.is_same_definition(a, b)
            }
            _ => a == b,
        };
        let same_field = |(a, b): (&Field, &Field)| {
            a.name == b.name && a.default == b.default && same(&a.type_id, &b.type_id)
        };
        let has_same_content = match (&first.kind, &second.kind) {
            (Kind::Fixed(a), Kind::Fixed(b)) => a == b,
            (Kind::Enum(a), Kind::Enum(b)) => a.symbols == b.symbols,
            (Kind::Array(a), Kind::Array(b)) | (Kind::Map(a), Kind::Map(b)) => same(a, b),
            (Kind::Union(a), Kind::Union(b)) => {
                a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b))
            }
            (Kind::Record(a), Kind::Record(b)) => {
                a.fields.len() == b.fields.len() && a.fields.iter().zip(&b.fields).all(same_field)
            }
            (a, b) => a.keyword() == b.keyword(),
        };
        let by_key = |ty: &Type| ty.properties.iter().cloned().collect::<BTreeMap<_, _>>();
        has_same_content && by_key(first) == by_key(second)
    }
}

fn annotated(kind: Kind, json: &Json) -> Type {
    let mut properties = properties(json, TYPE_ATTRIBUTES);
    if matches!(kind, Kind::Enum(_)) {
        properties.retain(|(key, _)| key != "default");
    }
    Type { kind, logical: Logical::of(json), named: None, properties }
}

fn enumeration(json: &Json, strictness: Strictness) -> Result<Enum, SchemaError> {
    let symbols: Vec<Arc<str>> = strings(json, "symbols")?.into_iter().map(Arc::from).collect();
    let positions = positions(symbols.iter(), strictness)?;
    let default = text(json, "default");
    if strictness == Strictness::New
        && default.is_some_and(|symbol| !positions.contains_key(symbol))
    {
        return Err(must_be("\"default\"", "one of the symbols"));
    }
    Ok(Enum { symbols, positions, default: default.map(str::to_owned) })
}

fn fixed_size(json: &Json) -> Result<usize, SchemaError> {
    let size = required(json, "size")?.as_number::<i32>().and_then(|size| size.try_into().ok());
    size.ok_or_else(|| must_be("\"size\"", "an integer from 0 to 2147483647"))
}

/// Checks and indexes field names or symbols.
fn positions<'a>(
    names: impl Iterator<Item = &'a Arc<str>>,
    strictness: Strictness,
) -> Result<BTreeMap<Arc<str>, usize>, SchemaError> {
    let mut positions = BTreeMap::new();
    for (position, name) in names.enumerate() {
        check_identifier(name, strictness)?;
        if positions.insert(Arc::clone(name), position).is_some() {
            return Err(SchemaError::invalid(format!("the name {} is used twice", quoted(name))));
        }
    }
    Ok(positions)
}

fn order(field: &Json) -> Result<Option<&'static str>, SchemaError> {
    let Some(order) = field.get("order") else { return Ok(None) };
    match order.as_str().map(str::to_ascii_lowercase).as_deref() {
        Some("ascending") => Ok(None),
        Some("descending") => Ok(Some("descending")),
        Some("ignore") => Ok(Some("ignore")),
        _ => Err(must_be("\"order\"", "ascending, descending or ignore")),
    }
}

fn properties(json: &Json, reserved: &[&str]) -> Properties {
    let members = json.as_object().unwrap_or_default().iter();
    members
        .filter(|(key, _)| !reserved.contains(&key.as_str()))
        .map(|(key, value)| (key.clone(), jackson::normalize_numbers(value)))
        .collect()
}

fn aliases(json: &Json) -> Result<Vec<&str>, SchemaError> {
    if json.get("aliases").is_some() { strings(json, "aliases") } else { Ok(Vec::new()) }
}

fn strings<'a>(json: &'a Json, key: &str) -> Result<Vec<&'a str>, SchemaError> {
    let strings =
        required(json, key)?.as_array().and_then(|items| items.iter().map(Json::as_str).collect());
    strings.ok_or_else(|| must_be(&quoted(key), "an array of strings"))
}

fn text<'a>(json: &'a Json, key: &str) -> Option<&'a str> {
    json.get(key)?.as_str()
}

fn required<'a>(json: &'a Json, key: &str) -> Result<&'a Json, SchemaError> {
    json.get(key).ok_or_else(|| SchemaError::invalid(format!("{key:?} is missing")))
}

fn required_text<'a>(json: &'a Json, key: &str) -> Result<&'a str, SchemaError> {
    required(json, key)?.as_str().ok_or_else(|| must_be(&quoted(key), "a string"))
}

fn must_be(subject: &str, expected: &str) -> SchemaError {
    SchemaError::invalid(format!("{subject} must be {expected}"))
}
