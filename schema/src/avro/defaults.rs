//! Checks and normalizes the defaults of fields.
//!
//! As in Java, a default may match any branch of a union, and any string passes as an enum or fixed value.

use super::budget::{BYTES_PER_STEP, Budget, Exceeded};
use super::jackson;
use super::model::{Kind, Model, Record, TypeId};
use super::name::quoted;
use crate::error::SchemaError;
use crate::json::Json;
use crate::limits::AVRO_DEFAULT_STEPS;

/// Checks the schema's own fields. Those of its references were checked when they were registered.
pub(super) fn check(model: &Model) -> Result<(), SchemaError> {
    let mut defaults = Defaults::new(model);
    for owner in &model.types[model.first_own..] {
        let Kind::Record(record) = &owner.kind else { continue };
        for field in &record.fields {
            let Some(default) = &field.default else { continue };
            let expected = &model[field.type_id];
            // Java accepts "NaN" and "Infinity" only here, not inside a union or collection.
            let is_quoted_number = matches!(expected.kind, Kind::Float | Kind::Double)
                && default.as_str().and_then(jackson::parse_double).is_some();
            if !is_quoted_number && defaults.normalize(field.type_id, default)?.is_none() {
                return Err(SchemaError::invalid(format!(
                    "field {} of {owner}: the default ({}) is not a valid {expected} value",
                    quoted(&field.name),
                    default.kind()
                )));
            }
        }
    }
    Ok(())
}

/// A default spells each byte as a character. Java reads characters above 255 as `?`.
pub(super) fn latin1(text: &str) -> impl Iterator<Item = u8> {
    text.chars().map(|c| u8::try_from(c).unwrap_or(b'?'))
}

pub(super) struct Defaults<'a> {
    model: &'a Model,
    budget: Budget,
}

impl<'a> Defaults<'a> {
    pub(super) fn new(model: &'a Model) -> Self {
        Self { model, budget: Budget::new(AVRO_DEFAULT_STEPS, "steps for checking defaults") }
    }

    /// Spells `json` as its type's value is printed. `None` if it does not match the type.
    pub(super) fn normalize(&mut self, id: TypeId, json: &Json) -> Result<Option<Json>, Exceeded> {
        self.budget.spend(steps(json))?;
        match (&self.model[id].kind, json) {
            (Kind::Union(branches), _) => {
                branches.iter().find_map(|id| self.normalize(*id, json).transpose()).transpose()
            }
            (Kind::Array(id), Json::Array(items)) => {
                let mut normalized = Vec::new();
                for item in items {
                    let Some(item) = self.normalize(*id, item)? else { return Ok(None) };
                    normalized.push(item);
                }
                Ok(Some(Json::Array(normalized)))
            }
            (Kind::Map(id), Json::Object(members)) => self.members(members, |_| Some(*id)),
            (Kind::Record(record), Json::Object(members)) => self.record(record, members),
            (kind, _) => Ok(scalar(kind, json)),
        }
    }

    fn record(
        &mut self,
        record: &Record,
        members: &[(String, Json)],
    ) -> Result<Option<Json>, Exceeded> {
        self.budget.spend(record.fields.len())?;
        let required = record.fields.iter().filter(|field| field.default.is_none()).count();
        let given = members.iter().filter_map(|(key, _)| record.field(key));
        if given.filter(|field| field.default.is_none()).count() < required {
            return Ok(None);
        }
        self.members(members, |key| Some(record.field(key)?.type_id))
    }

    /// Drops the members that have no type, because readers ignore them.
    fn members(
        &mut self,
        members: &[(String, Json)],
        type_of: impl Fn(&str) -> Option<TypeId>,
    ) -> Result<Option<Json>, Exceeded> {
        let mut normalized = Vec::new();
        for (key, value) in members {
            let Some(id) = type_of(key) else { continue };
            let Some(value) = self.normalize(id, value)? else { return Ok(None) };
            normalized.push((key.clone(), value));
        }
        Ok(Some(Json::Object(normalized)))
    }
}

/// The cost of matching a value against one type, without the values inside it.
pub(super) fn steps(json: &Json) -> usize {
    1 + match json {
        Json::String(text) | Json::Number(text) => text.len() / BYTES_PER_STEP,
        Json::Object(members) => {
            members.iter().map(|(key, _)| 1 + key.len() / BYTES_PER_STEP).sum()
        }
        _ => 0,
    }
}

fn scalar(kind: &Kind, json: &Json) -> Option<Json> {
    match (kind, json) {
        (Kind::Null, Json::Null)
        | (Kind::Boolean, Json::Bool(_))
        | (Kind::String | Kind::Enum(_), Json::String(_)) => Some(json.clone()),
        (Kind::Int, _) => json.as_number::<i32>().map(|_| json.clone()),
        (Kind::Long, _) => json.as_number::<i64>().map(|_| json.clone()),
        (Kind::Float | Kind::Double, _) => {
            let value: f64 = match kind {
                Kind::Float => json.as_number::<f32>()?.to_string().parse().ok()?,
                _ => json.as_number()?,
            };
            Some(if value.is_finite() { jackson::double(value) } else { json.clone() })
        }
        (Kind::Bytes | Kind::Fixed(_), Json::String(text)) => {
            Some(Json::String(latin1(text).map(char::from).collect()))
        }
        _ => None,
    }
}
