//! AlterClientQuotas (key 49), versions 0-1.
//!
//! Behaviour: sets and removes quotas. The changes to one entity are atomic (KIP-546).
//! Differences from Apache Kafka: an IP entity must be a numeric address, not a host name.

use kafka_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use kafka_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use ottla_coordinator::metadata::{
    AlterClientQuotas as AlterClientQuotasCommand, QuotaAlteration, Validation,
};

use super::handler::{ApiHandler, Reply, RequestContext, Route};
use super::wire;

#[derive(Debug)]
pub(crate) struct AlterClientQuotas;

type Entity = Vec<(String, Option<String>)>;

impl ApiHandler for AlterClientQuotas {
    type Request = AlterClientQuotasRequest;
    const NAME: &'static str = "AlterClientQuotas";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const ROUTE: Route = Route::Controller;

    fn handle(
        ctx: &RequestContext,
        request: AlterClientQuotasRequest,
    ) -> Reply<AlterClientQuotasResponse> {
        let controller = ctx.controller();
        let alterations: Vec<QuotaAlteration> = request
            .entries
            .iter()
            .map(|entry| {
                let name = |name: &Option<kafka_protocol::protocol::StrBytes>| {
                    name.as_ref().map(|name| name.to_string())
                };
                let entity = entry.entity.iter();
                let changes = entry.ops.iter();
                QuotaAlteration {
                    entity: entity
                        .map(|item| (item.entity_type.to_string(), name(&item.entity_name)))
                        .collect(),
                    changes: changes
                        .map(|item| (item.key.to_string(), (!item.remove).then_some(item.value)))
                        .collect(),
                }
            })
            .collect();
        let entities: Vec<Entity> = alterations.iter().map(|item| item.entity.clone()).collect();
        let validation = Validation::from_validate_only(request.validate_only);
        Reply::staged(async move {
            let command = AlterClientQuotasCommand { alterations, validation };
            let entries = match controller.submit(command).await {
                Ok(reply) => reply
                    .into_iter()
                    .map(|(item, result)| entry(item, wire::outcome(result)))
                    .collect(),
                Err(code) => {
                    entities.into_iter().map(|item| entry(item, (code.code(), None))).collect()
                }
            };
            AlterClientQuotasResponse::default().with_entries(entries)
        })
    }
}

fn entry(
    entity: Entity,
    (code, message): (i16, Option<kafka_protocol::protocol::StrBytes>),
) -> EntryData {
    let parts = entity.into_iter().map(|(kind, name)| {
        EntityData::default()
            .with_entity_type(wire::text(&kind))
            .with_entity_name(wire::message(name))
    });
    EntryData::default()
        .with_error_code(code)
        .with_error_message(message)
        .with_entity(parts.collect())
}
