//! Encodes JSON that a user typed with a subject's schema, and gives the template to start from.

use std::sync::Arc;

use bytes::Bytes;
use ottla_schema::wire::{self, FIRST_MESSAGE};
use ottla_schema::{Json, Schema};
use ottla_user_client::registry::{Version, load_version};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::context::QueryContext;
use crate::decoder::{Part, check_size};
use crate::error::ConsoleError;

#[derive(Debug, Deserialize)]
pub(crate) struct SchemaChoice {
    subject: String,
    /// `None` means the latest.
    version: Option<i32>,
    /// The full name of a Protobuf message. `None` means the first.
    message: Option<String>,
}

impl SchemaChoice {
    async fn load(&self, context: &QueryContext) -> Result<(Version, Arc<Schema>), ConsoleError> {
        let registry = context.user.require_registry()?;
        Ok(load_version(&*registry, &self.subject, self.version).await?)
    }

    fn message_indexes(&self, schema: &Schema) -> Result<Vec<u32>, String> {
        let Some(wanted) = &self.message else { return Ok(FIRST_MESSAGE.to_vec()) };
        let found = schema.messages().into_iter().find(|(name, _)| name == wanted);
        found
            .map(|(_, indexes)| indexes)
            .ok_or_else(|| format!("the schema has no message {wanted}"))
    }

    fn frame(&self, id: i32, schema: &Schema, typed: &str) -> Result<Bytes, String> {
        check_size(typed.as_bytes())?;
        let message = self.message_indexes(schema)?;
        let value = Json::parse_strict(typed).map_err(|error| error.to_string())?;
        let payload = schema.encode(&message, &value).map_err(|error| error.to_string())?;
        Ok(wire::frame(id, schema.format(), &message, &payload).into())
    }
}

/// The rules of a schema that payload validation skips.
pub(crate) async fn unchecked_rules(
    context: &QueryContext,
    subject: String,
    version: Option<i32>,
) -> Result<Vec<String>, ConsoleError> {
    let (_, schema) = SchemaChoice { subject, version, message: None }.load(context).await?;
    let rules = context.budget.run(move || schema.unchecked()).await;
    rules.ok_or_else(|| ConsoleError::unavailable("inspecting the schema failed"))
}

pub(crate) async fn template(
    context: &QueryContext,
    choice: SchemaChoice,
) -> Result<Value, ConsoleError> {
    let (found, schema) = choice.load(context).await?;
    let template = context.budget.run(move || -> Result<Value, ConsoleError> {
        let message = choice.message_indexes(&schema).map_err(ConsoleError::invalid)?;
        let messages: Vec<String> = schema.messages().into_iter().map(|(name, _)| name).collect();
        let example = format!("{:#}", schema.example(&message));
        Ok(json!({ "version": found.version, "messages": messages, "example": example }))
    });
    template.await.ok_or_else(|| ConsoleError::unavailable("building the template failed"))?
}

/// Returns the schema id and the payload, as a serializer writes them.
pub(crate) async fn encode(
    context: &QueryContext,
    choice: SchemaChoice,
    part: Part,
    typed: String,
) -> Result<Bytes, ConsoleError> {
    let (Version { subject, version, id, .. }, schema) = choice.load(context).await?;
    let encoded = context.budget.run(move || choice.frame(id, &schema, &typed)).await;
    encoded.ok_or_else(|| ConsoleError::unavailable("encoding failed"))?.map_err(|reason| {
        let part = part.name();
        ConsoleError::invalid(format!(
            "cannot encode the {part} with version {version} of {subject}: {reason}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use ottla_schema::{Format, Strictness};

    use super::*;

    #[test]
    fn the_chosen_message_is_encoded_and_errors_name_the_field() {
        let text = r#"syntax = "proto3"; message A {} message B { int64 amount = 1; }"#;
        let schema = Schema::parse(Format::Protobuf, text, &[], Strictness::Stored).unwrap();
        let frame = |message: &str, typed: &str| {
            let message = Some(message.to_owned());
            SchemaChoice { subject: "s".into(), version: None, message }.frame(7, &schema, typed)
        };
        assert_eq!(frame("B", r#"{"amount":5}"#).unwrap().to_vec(), [0_u8, 0, 0, 0, 7, 2, 2, 8, 5]);
        assert!(frame("B", r#"{"amount":true}"#).unwrap_err().contains("field amount"));
        assert!(frame("B", "{").unwrap_err().contains("line 1"));
        assert!(frame("C", "{}").unwrap_err().contains("no message C"));
    }
}
