//! Tests of JSON Schema through the crate's public interface.

mod bounds;
mod compatibility;
mod fuzz;
mod payloads;
mod recorded;
mod references;

use ottla_schema::{Format, Incompatibility, Policy, Schema, SchemaError, Strictness};

const DRAFT_2020: &str = "https://json-schema.org/draft/2020-12/schema";

fn parse(text: impl ToString) -> Result<Schema, SchemaError> {
    Schema::parse(Format::Json, &text.to_string(), &[], Strictness::New)
}

fn schema(text: impl ToString) -> Schema {
    parse(text).expect("a valid schema")
}

fn accepts(schema: &Schema, payload: impl ToString) -> bool {
    schema.validate(&[], payload.to_string().as_bytes()).is_ok()
}

fn refusal(schema: &Schema, payload: impl ToString) -> String {
    schema.validate(&[], payload.to_string().as_bytes()).expect_err("a refusal").to_string()
}

fn compare(reader: impl ToString, writer: impl ToString) -> Vec<Incompatibility> {
    schema(reader).incompatibilities(&schema(writer), Policy::Strict).expect("a verdict")
}
