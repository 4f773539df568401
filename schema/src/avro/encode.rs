//! Encodes plain JSON as a payload: fills in defaults and chooses the branches of unions.
//!
//! A union takes the most specific branch that accepts the value. If none does, `{"branch": value}` selects
//! a branch by name, as in Avro's JSON encoding.

use super::binary::{child_depth, write_bytes, write_long};
use super::budget::{BYTES_PER_STEP, Budget};
use super::logical::Logical;
use super::model::{Kind, Model, Record, Type, TypeId};
use super::name::{listed, quoted};
use super::scalar::{self, Source};
use super::{decimal, defaults};
use crate::error::PayloadError;
use crate::json::Json;
use crate::limits::DECODED_VALUES;

/// A branch that fails builds an error, which costs about as much as encoding this many values.
const FAILED_BRANCH_STEPS: usize = 8;

pub(super) fn encode(model: &Model, json: &Json) -> Result<Vec<u8>, PayloadError> {
    // Nested defaults and nested unions can both take exponential time.
    let steps = DECODED_VALUES + 4 * json.to_string().len() as u64;
    let budget = Budget::new(steps, "steps for encoding this value");
    let mut encoder = Encoder { model, output: Vec::new(), budget };
    encoder.value(model.root, json, Context { source: Source::Input, depth: 0 })?;
    Ok(encoder.output)
}

struct Encoder<'a> {
    model: &'a Model,
    output: Vec<u8>,
    budget: Budget,
}

#[derive(Clone, Copy)]
struct Context {
    source: Source,
    depth: usize,
}

impl Encoder<'_> {
    fn value(&mut self, id: TypeId, json: &Json, context: Context) -> Result<(), PayloadError> {
        self.budget.spend(defaults::steps(json))?;
        let ty = &self.model[id];
        let inner = || child_depth(context.depth).map(|depth| Context { depth, ..context });
        match (&ty.kind, json) {
            (Kind::Union(branches), _) => self.union(branches, json, context),
            (Kind::Record(record), Json::Object(members)) => self.record(record, members, inner()?),
            (Kind::Array(id), Json::Array(items)) => {
                let inner = inner()?;
                self.block(items, |encoder, index, item| {
                    encoder.value(*id, item, inner).map_err(|error| error.at_index(index))
                })
            }
            (Kind::Map(id), Json::Object(entries)) => {
                let inner = inner()?;
                self.block(entries, |encoder, _, (key, value)| {
                    write_bytes(&mut encoder.output, key.as_bytes());
                    encoder.value(*id, value, inner).map_err(|error| error.in_field(key))
                })
            }
            _ => {
                let start = self.output.len();
                scalar::write(&mut self.output, ty, json, context.source)
                    .ok_or_else(|| mismatch(&scalar::expected(ty), json, context.source))?;
                if let Some(Logical::Decimal(_)) = ty.logical {
                    // A short text such as 1e999 gives a long value, in quadratic time.
                    self.budget.spend(
                        (self.output.len() - start).min(decimal::BYTES_MAX).pow(2) / BYTES_PER_STEP,
                    )?;
                }
                Ok(())
            }
        }
    }

    fn block<T>(
        &mut self,
        items: &[T],
        write: impl Fn(&mut Self, usize, &T) -> Result<(), PayloadError>,
    ) -> Result<(), PayloadError> {
        if !items.is_empty() {
            write_long(&mut self.output, items.len() as i64);
        }
        for (index, item) in items.iter().enumerate() {
            write(self, index, item)?;
        }
        self.output.push(0);
        Ok(())
    }

    fn record(
        &mut self,
        record: &Record,
        members: &[(String, Json)],
        context: Context,
    ) -> Result<(), PayloadError> {
        self.budget.spend(record.fields.len())?;
        let mut given = vec![None; record.fields.len()];
        for (key, value) in members {
            match record.positions.get(key.as_str()) {
                Some(position) => given[*position] = Some(value),
                None if context.source == Source::Default => {}
                None => return Err(PayloadError::new("the schema has no such field").in_field(key)),
            }
        }
        for (field, given) in record.fields.iter().zip(given) {
            let written = match (given, &field.default) {
                (Some(value), _) => self.value(field.type_id, value, context),
                (None, Some(default)) => self.value(
                    field.type_id,
                    default,
                    Context { source: Source::Default, ..context },
                ),
                (None, None) => Err(PayloadError::new("the field is missing and has no default")),
            };
            written.map_err(|error| error.in_field(&field.name))?;
        }
        Ok(())
    }

    fn union(
        &mut self,
        branches: &[TypeId],
        json: &Json,
        context: Context,
    ) -> Result<(), PayloadError> {
        self.budget.spend(branches.len())?;
        let types = branches.iter().map(|id| &self.model[*id]);
        let start = self.output.len();
        let mut best_error = None;
        for (fit, index, value) in candidates(types.clone(), json, context.source) {
            write_long(&mut self.output, index as i64);
            let Err(error) = self.value(branches[index], value, context) else { return Ok(()) };
            self.output.truncate(start);
            self.budget.spend(FAILED_BRANCH_STEPS)?;
            if best_error.is_none() || fit >= BranchMatch::FullName {
                best_error = Some(error);
            }
        }
        Err(best_error.unwrap_or_else(|| {
            mismatch(&format!("one of [{}]", listed(types)), json, context.source)
        }))
    }
}

/// How well a branch suits a JSON value, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum BranchMatch {
    /// The branch accepts only values of its own form, as an enum does.
    Specific,
    /// The branch accepts nearly all values of this JSON type, as a string does.
    General,
    /// The value is rounded to a double, read as base64 or completed with defaults.
    Converted,
    /// A number is read from a string, or rounded to a float.
    Coerced,
    /// The value is `{"branch": value}`.
    FullName,
    ShortName,
}

/// The indexes of the branches to try, in order, each with the value to encode.
fn candidates<'a, 'j>(
    branches: impl Iterator<Item = &'a Type>,
    json: &'j Json,
    source: Source,
) -> Vec<(BranchMatch, usize, &'j Json)> {
    let mut candidates = Vec::new();
    for (index, branch) in branches.enumerate() {
        candidates.extend(fit(branch, json).map(|fit| (fit, index, json)));
        if let (Source::Input, Some([(key, value)])) = (source, json.as_object())
            && branch
                .name()
                .map_or_else(|| key == branch.kind.keyword(), |name| name.matches_name(key))
        {
            let fit = if branch.to_string() == *key {
                BranchMatch::FullName
            } else {
                BranchMatch::ShortName
            };
            candidates.push((fit, index, value));
        }
    }
    match source {
        Source::Input => candidates.sort_by_key(|(fit, ..)| *fit),
        // A default belongs to the first branch that it matches, and never quotes a number in a union.
        Source::Default => {
            candidates.retain(|(fit, ..)| *fit != BranchMatch::Coerced || json.as_str().is_none())
        }
    }
    candidates
}

fn fit(ty: &Type, json: &Json) -> Option<BranchMatch> {
    Some(match (json, &ty.kind, ty.logical) {
        (Json::Null, Kind::Null, _)
        | (Json::Bool(_), Kind::Boolean, _)
        | (Json::Array(_), Kind::Array(_), _)
        | (Json::Number(_), Kind::Int | Kind::Long, None)
        | (Json::String(_), Kind::Enum(_), _)
        | (Json::String(_), Kind::Fixed(_), Some(Logical::Uuid)) => BranchMatch::Specific,
        (Json::String(text), Kind::Int | Kind::Long, Some(_)) if text.parse::<i64>().is_err() => {
            BranchMatch::Specific
        }
        (Json::Object(members), Kind::Record(record), _)
            if members.len() == record.fields.len() =>
        {
            BranchMatch::Specific
        }
        (Json::Number(_), _, Some(Logical::Decimal(_)))
        | (Json::Number(_), Kind::Int | Kind::Long, _)
        | (Json::String(_), Kind::String, _)
        | (Json::Object(_), Kind::Map(_), _) => BranchMatch::General,
        (Json::Number(_), Kind::Double, _)
        | (Json::String(_), Kind::Bytes | Kind::Fixed(_), _)
        | (Json::Object(_), Kind::Record(_), _) => BranchMatch::Converted,
        (Json::Number(_), Kind::Float, _)
        | (Json::String(_), Kind::Int | Kind::Long | Kind::Float | Kind::Double, _) => {
            BranchMatch::Coerced
        }
        _ => return None,
    })
}

fn mismatch(expected: &str, json: &Json, source: Source) -> PayloadError {
    if source == Source::Default {
        return PayloadError::new("the field is missing, and its default does not match its type");
    }
    let found = match json {
        Json::String(text) => quoted(text),
        Json::Number(text) => quoted(text).replace('"', ""),
        _ => json.kind().to_owned(),
    };
    PayloadError::new(format_args!("expected {expected}, found {found}"))
}
