//! Sets and removes client quotas.
//!
//! Converts one quota from the page into an AlterClientQuotas request. It does not decide which quota applies
//! to a client.

use kafka_protocol::messages::AlterClientQuotasRequest;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::text;
use crate::context::QueryContext;
use crate::error::{self, ConsoleError};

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
    let entity = args.entity.iter().map(|(kind, name)| {
        let name = name.as_deref().map(text);
        EntityData::default().with_entity_type(text(kind)).with_entity_name(name)
    });
    let change = OpData::default()
        .with_key(text(&args.key))
        .with_remove(args.value.is_none())
        .with_value(args.value.unwrap_or_default());
    let entry = EntryData::default().with_entity(entity.collect()).with_ops(vec![change]);
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    for result in context.user.send(1, &request).await?.entries {
        error::check(result.error_code, result.error_message.as_deref())?;
    }
    Ok(json!({}))
}
