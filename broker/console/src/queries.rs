//! Dispatches the console's API calls, queries and changes, to their handlers by name.
//!
//! Also lists the queries whose response is shared by viewers with the same view of the cluster. It does no
//! authentication or authorization.
//!
//! Invariant: every mutation goes through [`change`].

use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::context::QueryContext;
use crate::error::ConsoleError;
use crate::response_cache::QueryResult;
use crate::{
    access, acls, brokers, clients, configs, encoder, groups, health, mirrors, overview,
    partitions, position, produce, quotas, records, reset, subject_changes, subjects, tables,
    topics, transactions, users,
};

/// Queries for the current state. Their response is cached until the next cluster sample, and a page can
/// subscribe to updates.
const LIVE_QUERIES: &[&str] = &[
    "overview",
    "health",
    "topics",
    "topic",
    "topic-acls",
    "configs",
    "groups",
    "group",
    "group-history",
    "clients",
    "transactions",
    "brokers",
    "mirrors",
    "mirror-topic",
    "table",
    "access",
];

/// Whether a page can subscribe to live updates of a query.
pub(crate) fn is_live(name: &str) -> bool {
    LIVE_QUERIES.contains(&name)
}

/// Runs a read-only query.
pub(crate) async fn query(context: &QueryContext, name: &str, args: &str) -> QueryResult {
    // Boxed, because this future has to fit the state of every handler.
    let read = Box::pin(dispatch(context, name, args));
    if !is_live(name) {
        return read.await.map(|response| Arc::from(response.to_string()));
    }
    let sample = context.sample().await?;
    sample.responses.get_or_compute((name, args), read).await
}

async fn dispatch(context: &QueryContext, name: &str, body: &str) -> Result<Value, ConsoleError> {
    let body = body.as_bytes();
    match name {
        "overview" => overview::show(context).await,
        "health" => health::show(context).await,
        "topics" => topics::list(context, parse_args(body)?).await,
        "topic" => topics::describe(context, parse_args(body)?).await,
        "topic-acls" => access::of_topic(context, parse_args(body)?).await,
        "configs" => configs::describe(context, parse_args(body)?).await,
        "position" => position::find(context, parse_args(body)?).await,
        "records" => records::read(context, parse_args(body)?).await,
        "groups" => groups::list(context, parse_args(body)?).await,
        "group" => groups::describe(context, parse_args(body)?).await,
        "group-history" => groups::lag_history(context, parse_args(body)?).await,
        "reset" => reset::plan(context, parse_args(body)?).await,
        "clients" => clients::list(context, parse_args(body)?).await,
        "transactions" => transactions::list(context).await,
        "brokers" => brokers::list(context).await,
        "mirrors" => mirrors::list(context, parse_args(body)?).await,
        "mirror-topic" => mirrors::topic(context, parse_args(body)?).await,
        "table" => tables::describe(context, parse_args(body)?).await,
        "access" => access::list(context).await,
        "may" => access::check_access(context, parse_args(body)?).await,
        _ => dispatch_schemas(context, name, body).await,
    }
}

async fn dispatch_schemas(
    context: &QueryContext,
    name: &str,
    body: &[u8],
) -> Result<Value, ConsoleError> {
    match name {
        "subjects" => subjects::list(context, parse_args(body)?).await,
        "subject" => subjects::describe(context, parse_args(body)?).await,
        "schema" => subjects::version(context, parse_args(body)?).await,
        "check-schema" => subject_changes::check(context, parse_args(body)?).await,
        "template" => encoder::template(context, parse_args(body)?).await,
        _ => Err(ConsoleError::not_found(format!("unknown query: {name}"))),
    }
}

/// Whether a change carries a password, and so needs a confidential connection.
pub(crate) fn has_password(change: &str) -> bool {
    change == "set-user"
}

pub(crate) async fn change(
    context: &QueryContext,
    name: &str,
    body: &Bytes,
) -> Result<Value, ConsoleError> {
    match name {
        "produce" => produce::send(context, parse_args(body)?).await,
        "create-topic" => topics::create(context, parse_args(body)?).await,
        "delete-topic" => topics::delete(context, parse_args(body)?).await,
        "add-partitions" => partitions::add(context, parse_args(body)?).await,
        "delete-records" => partitions::delete_records(context, parse_args(body)?).await,
        "register-schema" => subject_changes::register(context, parse_args(body)?).await,
        "delete-schema" => subject_changes::delete_version(context, parse_args(body)?).await,
        "delete-subject" => subject_changes::delete_subject(context, parse_args(body)?).await,
        "set" => configs::set(context, parse_args(body)?).await,
        "reset" => reset::execute(context, parse_args(body)?).await,
        "delete-group" => groups::delete(context, parse_args(body)?).await,
        "abort" => transactions::abort(context, parse_args(body)?).await,
        "set-user" => users::set_password(context, parse_args(body)?).await,
        "delete-user" => users::delete(context, parse_args(body)?).await,
        "grant" => acls::grant(context, parse_args(body)?).await,
        "revoke" => acls::revoke(context, parse_args(body)?).await,
        "limit" => quotas::set(context, parse_args(body)?).await,
        _ => Err(ConsoleError::not_found(format!("unknown change: {name}"))),
    }
}

/// Parses JSON arguments. An empty body means no arguments.
pub(crate) fn parse_args<T: DeserializeOwned>(body: &[u8]) -> Result<T, ConsoleError> {
    let body: &[u8] = if body.is_empty() { b"{}" } else { body };
    serde_json::from_slice(body).map_err(|error| ConsoleError::invalid(explain(&error)))
}

/// Rewords errors about integers, the only arguments whose type a form or a link can get wrong.
fn explain(error: &serde_json::Error) -> String {
    const INTEGERS: [&str; 9] = ["i8", "i16", "i32", "i64", "u8", "u16", "u32", "u64", "usize"];
    let message = error.to_string();
    let parts = message.rsplit_once(", expected ");
    let Some((found, _)) =
        parts.filter(|(_, expected)| INTEGERS.iter().any(|name| expected.starts_with(name)))
    else {
        return message;
    };
    match found.split('`').nth(1) {
        Some(number) => format!("{number} is not a whole number in the allowed range"),
        None => "a whole number is required: check the form and the page's address".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_number_is_explained_without_rust_types() {
        let message = |id: &str| {
            let body = format!(r#"{{"broker":{id}}}"#);
            parse_args::<configs::Resource>(body.as_bytes()).unwrap_err().message
        };
        assert!(message("99999999999").starts_with("99999999999 is not a whole number in"));
        assert!(message("null").starts_with("a whole number is required"));
    }
}
