//! The Iceberg tab of a topic's page. The status is requested as the viewer.

use ottla_client::admin;
use ottla_iceberg_model::admin::{DENIAL, Response};
use ottla_protocol::error_code::ErrorCode;
use serde_json::{Value, json};

use crate::context::QueryContext;
use crate::error::ConsoleError;
use crate::topics::TopicArgs;

/// Null for a topic without a table.
pub(crate) async fn describe(
    context: &QueryContext,
    args: TopicArgs,
) -> Result<Value, ConsoleError> {
    let body = admin::table_status(&context.user, Some(&args.name)).await?;
    let tables = match body.and_then(|body| serde_json::from_slice(&body).ok()) {
        Some(Response::Status(tables)) => tables,
        Some(Response::Denied) => {
            let message = DENIAL.to_owned();
            return Err(ConsoleError { message, ..ErrorCode::ClusterAuthorizationFailed.into() });
        }
        None => return Err(ConsoleError::unavailable("the response has no table status")),
    };
    let Some(table) = tables.describe(&args.name) else { return Ok(Value::Null) };
    // As text, because JavaScript rounds large offsets.
    let gaps = table.status.contents.iter().flat_map(|contents| &contents.gaps).rev();
    let mut shown = json!(table);
    shown["gaps"] = gaps
        .map(|gap| json!({ "found_at_ms": gap.found_at_ms, "text": gap.to_string() }))
        .collect();
    Ok(shown)
}
