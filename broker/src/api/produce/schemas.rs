//! Checks a Produce request's batches for topics with schema validation, before any partition is locked.
//!
//! The rules are in `ottla_registry_server`. This module appends nothing.

use ottla_registry_server::Validator;

use super::cost::ValidationCost;
use super::rejection::{Rejection, log_start};
use super::state::{PartitionWrite, ProduceState, Stage, TopicWrite};
use crate::api::handler::RequestContext;

pub(super) async fn check_all(
    ctx: &mut RequestContext,
    request: &mut ProduceState,
    cost: ValidationCost,
) {
    let mut validator = Validator::new(&ctx.services.registry, ctx.services.replicas.memory());
    if cost.is_expensive_recompression() {
        validator.mark_expensive();
    }
    let mut refused = Vec::new();
    for TopicWrite { wire_topic, entry, partitions } in &mut request.topics {
        let Some(entry) = entry.as_deref() else { continue };
        let Some(settings) = entry.config.schema_validation else { continue };
        let rules = (entry.rules_for(ctx.version), settings);
        for write in partitions {
            let Stage::Checked { partition, records, validated, .. } = &mut write.stage else {
                continue;
            };
            let result = validator.validate(entry, rules, records).await;
            match result {
                Ok(batch) => *validated = Some(Box::new(batch)),
                Err(refusal) => {
                    let start = log_start(partition);
                    refused.push((&*wire_topic, entry, write, refusal, start));
                }
            }
        }
    }
    drop(validator);
    // Rejections are recorded after all waiting: they hold back a producer's later batches only briefly.
    ctx.now = ctx.services.clock.now();
    for (wire_topic, entry, write, refusal, start) in refused {
        let rejection = Rejection::from_schema_rejection(refusal, start);
        let position = (write.index, write.sequence);
        *write = PartitionWrite::rejected(ctx, (wire_topic, Some(entry)), position, rejection);
    }
}
