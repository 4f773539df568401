//! JSON Schema, drafts 4 to 2020-12. A schema without a known `$schema` is draft 7.
//!
//! The validator is our own because it runs on the produce path, with schemas that clients supply. The
//! `jsonschema` and `boon` crates limit neither the steps nor the recursion depth of a validation, so a
//! schema could stall a broker or overflow its stack.
//!
//! A schema may contain the following, but validation never refuses a payload because of them:
//! - `format`, the `content` keywords, `$vocabulary` and unknown keywords;
//! - the parts of a regular expression that [`pattern`] lists, such as backreferences;
//! - a `$ref` to a draft's meta-schema;
//! - in a stored or referenced schema, an invalid keyword or a `$ref` that cannot be resolved.
//!
//! Validation is stricter than the specification in one respect: it refuses a payload with a duplicate
//! property or an unpaired surrogate, because consumers would disagree about its value.

mod compare;
mod compile;
mod decimal;
mod decode;
mod describe;
mod document;
mod draft;
mod graph;
mod input;
mod pattern;
mod resolver;
mod text;
mod uri;
mod validate;

use self::document::Document;
use self::graph::Graph;
use crate::description::{Description, Type, TypeId};
use crate::error::{Incompatibility, PayloadError, SchemaError};
use crate::json::Json;
use crate::limits::{self, BatchBudget};
use crate::options::{Import, Policy, Strictness};
use crate::value::Value;
use crate::value_builder::ValueBuilder;
use crate::visitor::Visitor;

#[derive(Debug)]
pub(crate) struct JsonSchema {
    json: Json,
    graph: Graph,
}

impl JsonSchema {
    pub(crate) const ROOT_TYPE: TypeId = describe::ROOT_TYPE;

    pub(crate) fn parse(
        source: &str,
        imports: &[Import<'_>],
        strictness: Strictness,
    ) -> Result<Self, SchemaError> {
        let mut json = Json::parse(source).map_err(SchemaError::invalid)?;
        text::normalize_numbers(&mut json);
        let mut documents = Vec::new();
        for import in imports {
            let document = Json::parse(import.text).map_err(|error| {
                SchemaError::invalid(format!("reference {}: {error}", text::excerpt(import.name)))
            })?;
            documents.push((import.name, document));
        }
        let graph =
            compile::compile(&json, &documents, strictness).map_err(SchemaError::Invalid)?;
        Ok(Self { json, graph })
    }

    pub(crate) fn text(&self) -> String {
        self.json.to_string()
    }

    pub(crate) fn normalized_text(&self) -> String {
        let mut json = self.json.clone();
        text::sort_members(&mut json);
        json.to_string()
    }

    pub(crate) fn incompatibilities(
        &self,
        writer: &Self,
        policy: Policy,
    ) -> Result<Vec<Incompatibility>, SchemaError> {
        compare::incompatibilities(&self.graph, &writer.graph, policy)
    }

    pub(crate) fn record_name(&self) -> Option<String> {
        self.json.get("title")?.as_str().map(str::to_owned)
    }

    pub(crate) fn validate(
        &self,
        payload: &[u8],
        budget: &mut BatchBudget,
    ) -> Result<(), PayloadError> {
        validate::validate(&self.graph, &Document::parse(payload)?, budget)
    }

    pub(crate) fn unchecked(&self) -> Vec<String> {
        let patterns = self.graph.patterns.iter().filter_map(|pattern| pattern.unchecked());
        self.graph.unchecked.iter().cloned().chain(patterns).collect()
    }

    pub(crate) fn describe(&self) -> Description {
        describe::describe(&self.graph)
    }

    /// Applies no types, so that numbers and dates keep their spelling.
    pub(crate) fn decode(&self, payload: &[u8]) -> Result<Value, PayloadError> {
        ValueBuilder::default().build(|builder| {
            self.visit(&Description::new(Vec::new()), &Type::Any, payload, builder)
        })
    }

    pub(crate) fn visit(
        &self,
        types: &Description,
        root: &Type,
        payload: &[u8],
        visitor: &mut impl Visitor,
    ) -> Result<(), PayloadError> {
        let document = Document::parse(payload)?;
        let limit = limits::DECODED_VALUES;
        if document.value_count() as u64 > limit {
            return Err(PayloadError::new(format!("the payload has more than {limit} values")));
        }
        validate::validate(&self.graph, &document, &mut BatchBudget::default())?;
        decode::visit(types, root, document.root(), visitor)
    }

    /// A valid value is written unchanged, so that a decoded payload encodes to the same value.
    pub(crate) fn encode(&self, value: &Json) -> Result<Vec<u8>, PayloadError> {
        let payload = value.to_string().into_bytes();
        if validate::validate(&self.graph, &Document::parse(&payload)?, &mut BatchBudget::default())
            .is_ok()
        {
            return Ok(payload);
        }
        let payload = input::complete(&self.graph, value, payload.len()).to_string().into_bytes();
        self.validate(&payload, &mut BatchBudget::default())?;
        Ok(payload)
    }

    pub(crate) fn example(&self) -> Json {
        input::example(&self.graph)
    }
}
