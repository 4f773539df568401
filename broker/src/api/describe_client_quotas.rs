//! DescribeClientQuotas (key 48), versions 0-1.
//!
//! Behaviour: returns the quotas of the entities that match a filter (KIP-546).
//! Differences from Apache Kafka: none in the responses that `tests/differential` compares.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kafka_protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
use ottla_coordinator::metadata::{QuotaFilter, QuotaMatch};
use ottla_protocol::error_code::ErrorCode;
use ottla_security::quota::{EntityKind, EntityName, QuotaEntity, QuotaValue};

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;

const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;

#[derive(Debug)]
pub(crate) struct DescribeClientQuotas;

impl ApiHandler for DescribeClientQuotas {
    type Request = DescribeClientQuotasRequest;
    const NAME: &'static str = "DescribeClientQuotas";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;

    fn handle(
        ctx: &RequestContext,
        request: DescribeClientQuotasRequest,
    ) -> Reply<DescribeClientQuotasResponse> {
        let response = DescribeClientQuotasResponse::default();
        Reply::message(match parse_filter(&request.components) {
            Ok(parts) => {
                let filter = QuotaFilter { parts, strict: request.strict };
                let image = ctx.services.metadata.image();
                let found =
                    image.security().quotas().iter().filter(|(entity, _)| filter.matches(entity));
                let entries = found.map(|(entity, quotas)| entry(entity, quotas)).collect();
                response.with_error_message(Some(wire::text(""))).with_entries(Some(entries))
            }
            Err((code, message)) => response
                .with_error_code(code.code())
                .with_error_message(Some(wire::text(&message)))
                .with_entries(None),
        })
    }
}

fn entry(entity: &QuotaEntity, quotas: &BTreeMap<String, QuotaValue>) -> EntryData {
    let parts = entity.parts().map(|(kind, name)| {
        EntityData::default()
            .with_entity_type(wire::text(kind.name()))
            .with_entity_name(name.as_named().map(wire::text))
    });
    let values = quotas
        .iter()
        .map(|(key, value)| ValueData::default().with_key(wire::text(key)).with_value(value.0));
    EntryData::default().with_entity(parts.collect()).with_values(values.collect())
}

/// Validates the filter as Kafka's `ClientQuotaManager.describe` does.
fn parse_filter(
    components: &[ComponentData],
) -> Result<Vec<(EntityKind, QuotaMatch)>, (ErrorCode, String)> {
    let invalid = |message: &str| Err((ErrorCode::InvalidRequest, message.to_owned()));
    for component in components {
        match (component.match_type, &component._match) {
            (MATCH_EXACT, None) => {
                return invalid(
                    "Request specified MATCH_TYPE_EXACT, but set match string to null.",
                );
            }
            (MATCH_DEFAULT, Some(_)) => {
                return invalid(
                    "Request specified MATCH_TYPE_DEFAULT, but also specified a match string.",
                );
            }
            (MATCH_ANY, Some(_)) => {
                return invalid(
                    "Request specified MATCH_TYPE_SPECIFIED, but also specified a match string.",
                );
            }
            (MATCH_EXACT | MATCH_DEFAULT | MATCH_ANY, _) => {}
            (other, _) => return invalid(&format!("Unknown match type {other}")),
        }
    }
    let mut seen: BTreeSet<&str> = BTreeSet::new();
    for component in components {
        let entity: &str = &component.entity_type;
        match entity {
            "" => return invalid("Invalid empty entity type."),
            "user" | "client-id" | "ip" => {}
            other => {
                let message = format!("Unsupported entity type {other}");
                return Err((ErrorCode::UnsupportedVersion, message));
            }
        }
        if !seen.insert(entity) {
            return invalid(&format!(
                "Entity type {entity} cannot appear more than once in the filter."
            ));
        }
    }
    if seen.contains("ip") && seen.len() > 1 {
        return invalid(
            "Invalid entity filter component combination. IP filter component should not be used with user or clientId filter component.",
        );
    }
    let parts = components.iter().filter_map(|component| {
        let wanted = match component.match_type {
            MATCH_ANY => QuotaMatch::Any,
            _ => QuotaMatch::Is(EntityName::from_wire(
                component._match.as_ref().map(|name| name.to_string()),
            )),
        };
        Some((EntityKind::from_name(&component.entity_type)?, wanted))
    });
    Ok(parts.collect())
}
