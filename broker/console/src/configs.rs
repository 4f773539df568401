//! Describes and changes the configs of a topic or a broker.
//!
//! Sensitive values are never shown: the DescribeConfigs response omits them.

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::metadata::is_rejected_for_one_broker;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::text;
use crate::context::QueryContext;
use crate::error::{self, ConsoleError};

const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;
const SET: i8 = 0;
const DELETE: i8 = 1;
/// Kafka's config sources.
const DYNAMIC_TOPIC_CONFIG: i8 = 1;
const DYNAMIC_BROKER_CONFIG: i8 = 2;
const DYNAMIC_DEFAULT_BROKER_CONFIG: i8 = 3;
const STATIC_BROKER_CONFIG: i8 = 4;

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

impl Resource {
    fn type_and_name(&self) -> (i8, StrBytes) {
        match self {
            Self::Topic(name) => (TOPIC_RESOURCE, text(name)),
            Self::Broker(id) => (BROKER_RESOURCE, text(&id.to_string())),
        }
    }
}

pub(crate) async fn describe(
    context: &QueryContext,
    resource: Resource,
) -> Result<Value, ConsoleError> {
    let (kind, name) = resource.type_and_name();
    let requested = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(name)
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default()
        .with_resources(vec![requested])
        .with_include_documentation(true);
    let (response, own_source) = match resource {
        Resource::Topic(_) => (context.user.send(4, &request).await?, DYNAMIC_TOPIC_CONFIG),
        Resource::Broker(id) => {
            (context.user.send_to(id, 4, &request).await?, DYNAMIC_BROKER_CONFIG)
        }
    };
    let result = response.results.into_iter().next();
    let result = result.ok_or_else(|| ConsoleError::unavailable("the broker sent no configs"))?;
    error::check(result.error_code, result.error_message.as_deref())?;
    let rows = result.configs.into_iter().map(|config| {
        let inherited = match config.config_source {
            DYNAMIC_DEFAULT_BROKER_CONFIG => Some("set for all brokers"),
            STATIC_BROKER_CONFIG => Some("set at startup"),
            _ => None,
        };
        let is_rejected =
            kind == BROKER_RESOURCE && is_rejected_for_one_broker(config.name.as_str());
        json!({
            "key": config.name.as_str(),
            "value": config.value.as_deref(),
            "own": config.config_source == own_source,
            "inherited": inherited,
            "fixed": config.read_only || is_rejected,
            "secret": config.is_sensitive,
            "doc": config.documentation.as_deref(),
        })
    });
    Ok(rows.collect())
}

/// Sets or deletes one config.
pub(crate) async fn set(
    context: &QueryContext,
    args: SetConfigArgs,
) -> Result<Value, ConsoleError> {
    let (kind, name) = args.resource.type_and_name();
    let setting = AlterableConfig::default()
        .with_name(text(&args.key))
        .with_config_operation(if args.value.is_some() { SET } else { DELETE })
        .with_value(args.value.as_deref().map(text));
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(name)
        .with_configs(vec![setting]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let response = match args.resource {
        Resource::Topic(_) => context.user.send(1, &request).await?,
        Resource::Broker(id) => context.user.send_to(id, 1, &request).await?,
    };
    for result in response.responses {
        error::check(result.error_code, result.error_message.as_deref())?;
    }
    Ok(json!({}))
}
