//! Describes and changes the configs of a topic or a broker.
//!
//! Sensitive values are never shown: the DescribeConfigs response omits them.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use ottla_client::admin::ApplyMode;
use ottla_client::configs::{self, Change};
use ottla_client::text;
use ottla_config::key::Scope;
use ottla_config::units;
use ottla_coordinator::metadata::is_rejected_for_one_broker;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::context::QueryContext;
use crate::error::ConsoleError;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Resource {
    Topic(String),
    Broker(i32),
}

#[derive(Debug, Deserialize)]
pub(crate) struct SetConfigArgs {
    #[serde(flatten)]
    resource: Resource,
    key: String,
    /// `None` reverts to the inherited value.
    value: Option<String>,
}

impl From<Resource> for configs::Resource {
    fn from(resource: Resource) -> Self {
        match resource {
            Resource::Topic(name) => Self::Topic(name),
            Resource::Broker(id) => Self::Broker(Some(id)),
        }
    }
}

pub(crate) async fn describe(
    context: &QueryContext,
    resource: Resource,
) -> Result<Value, ConsoleError> {
    let is_broker = matches!(resource, Resource::Broker(_));
    let own_source = if is_broker { "DYNAMIC_BROKER_CONFIG" } else { "DYNAMIC_TOPIC_CONFIG" };
    let rows =
        configs::describe(&context.user, &resource.into()).await?.into_iter().map(|config| {
            let inherited = match config.source {
                "DYNAMIC_DEFAULT_BROKER_CONFIG" => Some("set for all brokers"),
                "STATIC_BROKER_CONFIG" => Some("set at startup"),
                _ => None,
            };
            let is_rejected = is_broker && is_rejected_for_one_broker(config.name.as_str());
            json!({
                "key": config.name.as_str(),
                "value": config.value.as_deref(),
                "own": config.source == own_source,
                "inherited": inherited,
                "fixed": config.read_only || is_rejected,
                "secret": config.sensitive,
                "doc": config.documentation.as_deref(),
            })
        });
    Ok(rows.collect())
}

/// The `cleanup.policy` of those topics whose configs the viewer may describe. Empty if the request fails,
/// because a list is useful without it.
pub(crate) async fn cleanup_policies(
    context: &QueryContext,
    topics: Vec<Arc<str>>,
) -> BTreeMap<String, String> {
    let resources = topics.into_iter().map(|name| {
        DescribeConfigsResource::default()
            .with_resource_type(configs::Resource::Topic(String::new()).code())
            .with_resource_name(text(&name))
            .with_configuration_keys(Some(vec![text("cleanup.policy")]))
    });
    let request = DescribeConfigsRequest::default().with_resources(resources.collect());
    let results = context.user.call(None, request).await.unwrap_or_default().results;
    let policies = results.into_iter().filter_map(|result| {
        Some((
            result.resource_name.to_string(),
            result.configs.first()?.value.as_ref()?.to_string(),
        ))
    });
    policies.collect()
}

/// Sets or deletes one config.
pub(crate) async fn set(
    context: &QueryContext,
    args: SetConfigArgs,
) -> Result<Value, ConsoleError> {
    let scope = match args.resource {
        Resource::Topic(_) => Scope::Topic,
        Resource::Broker(_) => Scope::Broker,
    };
    let value = args.value.map(|value| units::expand_setting(scope, &args.key, value));
    let value = value.transpose().map_err(ConsoleError::invalid)?;
    let changes = [(args.key, value.map_or(Change::Delete, Change::Set))];
    let resource = args.resource.into();
    configs::alter_once(&context.user, &resource, &changes, ApplyMode::Apply).await?.check()?;
    Ok(json!({}))
}
