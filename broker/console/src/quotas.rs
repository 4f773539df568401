//! Sets and removes client quotas.
//!
//! Converts one quota from the page into an AlterClientQuotas request. It does not decide which quota applies
//! to a client.

use ottla_client::quotas;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::context::QueryContext;
use crate::error::ConsoleError;

#[derive(Debug, Deserialize)]
pub(crate) struct QuotaArgs {
    /// Entity types and names, as in the quota list. No name means the default entity.
    entity: Vec<(String, Option<String>)>,
    /// For example `producer_byte_rate`.
    key: String,
    /// `None` removes the quota.
    value: Option<f64>,
}

pub(crate) async fn set(context: &QueryContext, args: QuotaArgs) -> Result<Value, ConsoleError> {
    if args.entity.is_empty() {
        return Err(ConsoleError::invalid(
            "a quota needs an entity, such as a user or a client id",
        ));
    }
    quotas::alter(&context.user, &args.entity, &[(&args.key, args.value)]).await?;
    Ok(json!({}))
}
