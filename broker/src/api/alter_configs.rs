//! AlterConfigs (key 33), versions 0-2.
//!
//! Behaviour: replaces all dynamic configs of a resource (KIP-133); IncrementalAlterConfigs changes single
//! keys. Resources are topics, this broker, all brokers (empty name), groups and client metrics
//! subscriptions.
//! Differences from Apache Kafka: a duplicate resource is rejected (42); Kafka never responds.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::metadata::{
    AlterConfigs as AlterConfigsCommand, AlterTarget, ConfigCommand, ControllerError, ResourceType,
    ResourceValues, Validation,
};

use super::handler::{ActiveController, ApiHandler, Reply, RequestContext, Route};
use super::{broker_checks, wire};
use crate::services::Services;

#[derive(Debug)]
pub(crate) struct AlterConfigs;

impl ApiHandler for AlterConfigs {
    type Request = AlterConfigsRequest;
    const NAME: &'static str = "AlterConfigs";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const ROUTE: Route = Route::Controller;

    fn handle(ctx: &RequestContext, request: AlterConfigsRequest) -> Reply<AlterConfigsResponse> {
        let controller = ctx.controller();
        let services = Arc::clone(&ctx.services);
        let resources: Vec<ResourceValues> = request
            .resources
            .into_iter()
            .map(|resource| ResourceValues {
                target: AlterTarget {
                    kind: resource.resource_type,
                    name: resource.resource_name.to_string(),
                },
                values: resource
                    .configs
                    .into_iter()
                    .map(|item| (item.name.to_string(), item.value.map(|value| value.to_string())))
                    .collect(),
            })
            .collect();
        let targets: Vec<AlterTarget> = resources.iter().map(|item| item.target.clone()).collect();
        let command = AlterConfigsCommand {
            receiver: ctx.receiving_broker(),
            resources,
            validation: Validation::from_validate_only(request.validate_only),
        };
        Reply::staged(async move {
            let altered = submit((&controller, &services), command, targets).await;
            let responses = altered.into_iter().map(|(target, (code, message))| {
                AlterConfigsResourceResponse::default()
                    .with_error_code(code)
                    .with_error_message(message)
                    .with_resource_type(target.kind)
                    .with_resource_name(wire::text(&target.name))
            });
            AlterConfigsResponse::default().with_responses(responses.collect())
        })
    }
}

/// Submits a config change, for this API and IncrementalAlterConfigs. Returns an error code and message per
/// resource. If the whole command fails, all resources get the same code.
pub(super) async fn submit<C>(
    (controller, services): (&ActiveController, &Services),
    mut command: C,
    targets: Vec<AlterTarget>,
) -> Vec<(AlterTarget, (i16, Option<StrBytes>))>
where
    C: ConfigCommand + Send + 'static,
{
    let mut refused = BTreeMap::new();
    let new_values = command.new_values(&services.metadata.image());
    for (position, entry) in new_values.into_iter().enumerate().rev() {
        if let Some((resource, values)) = entry.filter(|(one, _)| one.kind == ResourceType::Broker)
            && let Err(error) = broker_checks::check_security(services, &resource, values).await
        {
            command.remove(position);
            refused.insert(position, error);
        }
    }
    let mut results = controller.submit(command).await.map(Vec::into_iter);
    let outcome = |(position, target)| match (refused.remove(&position), &mut results) {
        (Some(error), _) => (target, wire::outcome(Err(error))),
        (None, Ok(results)) => {
            let result = results.next().map_or(Err(ControllerError::Unexpected), |one| one.1);
            (target, wire::outcome(result))
        }
        (None, Err(code)) => (target, (code.code(), None)),
    };
    targets.into_iter().enumerate().map(outcome).collect()
}
