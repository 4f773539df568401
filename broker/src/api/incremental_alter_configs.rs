//! IncrementalAlterConfigs (key 44), versions 0-1.
//!
//! Behaviour: sets, deletes, appends to and subtracts from single configs (KIP-339) of topics, this
//! broker, all brokers (empty name), groups and client metrics subscriptions; a resource changes in
//! all of its keys or in none. Log levels (KIP-412) change on the broker that receives the request,
//! until it restarts.
//! Differences from Apache Kafka: in a cluster, loggers need a request without other resources, which is how
//! Java's admin client sends them.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
use kafka_protocol::protocol::Decodable;
use ottla_coordinator::metadata::{
    AlterTarget, ConfigChange, ControllerError,
    IncrementalAlterConfigs as IncrementalAlterConfigsCommand, ResourceAlterations, ResourceType,
    Validation,
};
use tracing::level_filters::LevelFilter;

use super::handler::{ApiHandler, Reply, RequestContext, Route};
use super::{alter_configs, wire};
use crate::loggers::{self, LEVELS};

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

#[derive(Debug)]
pub(crate) struct IncrementalAlterConfigs;

impl ApiHandler for IncrementalAlterConfigs {
    type Request = IncrementalAlterConfigsRequest;
    const NAME: &'static str = "IncrementalAlterConfigs";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const ROUTE: Route = Route::Controller;

    fn is_local(version: i16, body: &Bytes) -> bool {
        let is_logger = |resource: &AlterConfigsResource| {
            resource.resource_type == ResourceType::BrokerLogger.id()
        };
        IncrementalAlterConfigsRequest::decode(&mut body.clone(), version)
            .is_ok_and(|request| request.resources.iter().all(is_logger))
    }

    fn handle(
        ctx: &RequestContext,
        request: IncrementalAlterConfigsRequest,
    ) -> Reply<IncrementalAlterConfigsResponse> {
        let controller = ctx.controller();
        let services = Arc::clone(&ctx.services);
        let resources: Vec<ResourceAlterations> =
            request.resources.into_iter().map(alterations).collect();
        let targets: Vec<AlterTarget> =
            resources.iter().map(|resource| resource.target.clone()).collect();
        // Log levels are not metadata. They change here, and their results keep their positions in the
        // response.
        let loggers: Vec<Option<Result<(), ControllerError>>> = resources
            .iter()
            .map(|resource| {
                is_logger(&resource.target)
                    .then(|| alter_logger(ctx, resource, request.validate_only))
            })
            .collect();
        let command = IncrementalAlterConfigsCommand {
            receiver: ctx.receiving_broker(),
            resources,
            validation: Validation::from_validate_only(request.validate_only),
        };
        Reply::staged(async move {
            let altered = if loggers.iter().all(Option::is_some) {
                // No controller is needed: log levels matter most when there is none.
                targets.into_iter().map(|target| (target, (0, None))).collect()
            } else {
                alter_configs::submit((&controller, &services), command, targets).await
            };
            let responses = altered.into_iter().zip(loggers).map(|((target, outcome), logger)| {
                let (code, message) = logger.map_or(outcome, wire::outcome);
                AlterConfigsResourceResponse::default()
                    .with_error_code(code)
                    .with_error_message(message)
                    .with_resource_type(target.kind)
                    .with_resource_name(wire::text(&target.name))
            });
            IncrementalAlterConfigsResponse::default().with_responses(responses.collect())
        })
    }
}

fn alterations(resource: AlterConfigsResource) -> ResourceAlterations {
    ResourceAlterations {
        target: AlterTarget {
            kind: resource.resource_type,
            name: resource.resource_name.to_string(),
        },
        changes: resource
            .configs
            .into_iter()
            .map(|config| ConfigChange {
                key: config.name.to_string(),
                operation: config.config_operation,
                value: config.value.map(|value| value.to_string()),
            })
            .collect(),
    }
}

fn is_logger(target: &AlterTarget) -> bool {
    target.kind == ResourceType::BrokerLogger.id()
}

/// Kafka's `RuntimeLoggerManager`: applies all changes of a resource, or none.
fn alter_logger(
    ctx: &RequestContext,
    resource: &ResourceAlterations,
    validate_only: bool,
) -> Result<(), ControllerError> {
    let node = ctx.origin_node;
    let reject = |text: String| Err(ControllerError::InvalidRequest(text));
    let nulls: Vec<&str> = resource
        .changes
        .iter()
        .filter(|change| change.operation != DELETE && change.value.is_none())
        .map(|change| change.key.as_str())
        .collect();
    if !nulls.is_empty() {
        return reject(format!("Null value not supported for : {}", nulls.join(", ")));
    }
    match resource.target.name.parse::<i32>() {
        Err(_) => {
            return reject(format!(
                "Node id must be an integer, but it is: {}",
                resource.target.name
            ));
        }
        Ok(id) if id != node.0 => {
            return reject(format!("Unexpected node id. Expected {node}, but received {id}"));
        }
        Ok(_) => {}
    }
    if node != ctx.services.node_id {
        return reject(
            "Send BROKER_LOGGER changes in a request without other resources".to_owned(),
        );
    }
    let changes = resource.changes.iter().map(level_change).collect::<Result<Vec<_>, _>>()?;
    let Some(filter) = &ctx.services.log_filter else {
        return reject(
            "This broker is embedded in a program that sets the log levels itself".to_owned(),
        );
    };
    if validate_only {
        return Ok(());
    }
    for (change, (targets, level)) in resource.changes.iter().zip(changes) {
        targets.iter().for_each(|target| filter.set_level(target, level));
        tracing::warn!(
            logger = change.key,
            new_level = change.value,
            "changed a log level until the next restart"
        );
    }
    Ok(())
}

/// The log targets of a change, and their new level; `None` removes an override.
fn level_change(
    change: &ConfigChange,
) -> Result<(&'static [&'static str], Option<LevelFilter>), ControllerError> {
    let reject = |text: String| Err(ControllerError::InvalidRequest(text));
    let not_allowed =
        |name: &str| format!("{name} operation is not allowed for the BROKER_LOGGER resource");
    match change.operation {
        SET | DELETE => {}
        APPEND => return reject(not_allowed("APPEND")),
        SUBTRACT => return reject(not_allowed("SUBTRACT")),
        other => return reject(format!("Unknown operation type {other}")),
    }
    let Some(targets) = loggers::targets(&change.key) else {
        return Err(ControllerError::InvalidConfig(format!(
            "Logger {} does not exist!",
            change.key
        )));
    };
    if change.operation == DELETE {
        return match change.key.as_str() {
            loggers::ROOT => {
                reject("Removing the log level of the root logger is not allowed".to_owned())
            }
            _ => Ok((targets, None)),
        };
    }
    let asked = change.value.as_deref().unwrap_or_default();
    match LEVELS.iter().find(|(name, _)| *name == asked) {
        Some((_, level)) => Ok((targets, Some(*level))),
        None => Err(ControllerError::InvalidConfig(format!(
            "Cannot set the log level of {} to {asked} as it is not a supported log level. Valid log levels are {}",
            change.key,
            LEVELS.map(|(name, _)| name).join(", ")
        ))),
    }
}
