//! DescribeConfigs (key 32), versions 1-4.
//!
//! Behaviour: returns every config of a topic, this broker, a group or a client metrics subscription, with
//! its source (KIP-226), its type and, on request, its documentation (KIP-569). An empty broker name means
//! the dynamic defaults of all brokers. Sensitive values are withheld, and unknown keys are omitted.
//! Differences from Apache Kafka: keys are sorted, the documentation is Ottla's, and the loggers are those of
//! `crate::loggers`. An unset `default.replication.factor` shows what a new topic gets, and an unset
//! `ottla.balance` the mode in effect.

use std::collections::BTreeSet;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use ottla_config::describe::{self, ConfigSource, DescribedConfig};
use ottla_config::layers::Values;
use ottla_config::value::Kind;
use ottla_config::{ConfigError, ConfigLayers};
use ottla_coordinator::metadata::{ConfigResource, MetadataImage, ResourceType, topic_name};
use ottla_protocol::error_code::ErrorCode;

use super::handler::{ApiHandler, HandlerOutput, Reply, RequestContext};
use super::wire;
use crate::loggers;
use crate::net::encoded_items::EncodedItems;

#[derive(Debug)]
pub(crate) struct DescribeConfigs;

/// An error code and message. For an unknown topic the message is empty, as in Kafka.
type Rejection = (ErrorCode, String);

impl ApiHandler for DescribeConfigs {
    type Request = DescribeConfigsRequest;
    const NAME: &'static str = "DescribeConfigs";
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=4;
    const ON_CONTROLLER_LISTENER: bool = true;

    fn handle(
        ctx: &RequestContext,
        request: DescribeConfigsRequest,
    ) -> Reply<DescribeConfigsResponse> {
        let image = ctx.services.metadata.image();
        let configuration = ctx.services.configuration();
        let include = Include {
            synonyms: request.include_synonyms,
            documentation: request.include_documentation,
        };
        let mut results = EncodedItems::default();
        for resource in &request.resources {
            let described = describe(ctx, &image, &configuration.layers, resource);
            if let Err(error) = results.push(&result(resource, described, include), ctx.version) {
                return Reply::Done(HandlerOutput::Disconnect(format!("DescribeConfigs: {error}")));
            }
        }
        Reply::Done(HandlerOutput::WithBulk(DescribeConfigsResponse::default(), results.into()))
    }
}

/// The optional fields that the client requested.
#[derive(Clone, Copy)]
struct Include {
    synonyms: bool,
    documentation: bool,
}

fn invalid(message: impl Into<String>) -> Rejection {
    (ErrorCode::InvalidRequest, message.into())
}

fn describe(
    ctx: &RequestContext,
    image: &MetadataImage,
    layers: &ConfigLayers,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribedConfig>, Rejection> {
    let name: &str = &resource.resource_name;
    let own = ctx.services.node_id.0;
    let kind = ResourceType::from_id(resource.resource_type)
        .ok_or_else(|| invalid(wire::MALFORMED_REQUEST))?;
    let overrides = || -> Values {
        let key = ConfigResource::new(kind, name);
        image.configs(&key).map(|map| (**map).clone()).unwrap_or_default()
    };
    let stored = |described: Result<Vec<DescribedConfig>, ConfigError>| {
        described.map_err(|error| (ErrorCode::UnknownServerError, error.to_string()))
    };
    match kind {
        ResourceType::Topic => {
            topic_name::check(name)
                .map_err(|error| (ErrorCode::InvalidTopicException, error.to_string()))?;
            if image.topic(name).is_none() {
                return Err((ErrorCode::UnknownTopicOrPartition, String::new()));
            }
            stored(describe::topic(layers, &overrides()))
        }
        ResourceType::Broker if name.is_empty() => Ok(describe::broker_defaults(layers)),
        ResourceType::Broker => match name.parse::<i32>() {
            Ok(id) if id == own => {
                stored(describe::broker(layers)).map(|all| with_cluster_defaults(ctx, image, all))
            }
            Ok(_) => Err(invalid(format!(
                "Unexpected broker id, expected {own} or empty string, but received {name}"
            ))),
            Err(_) => Err(invalid(format!("Broker id must be an integer, but it is: {name}"))),
        },
        ResourceType::BrokerLogger if name.is_empty() => {
            Err(invalid("Broker id must not be empty"))
        }
        ResourceType::BrokerLogger => match name.parse::<i32>() {
            Ok(id) if id == own => Ok(loggers::levels(ctx.services.log_filter.as_deref())
                .into_iter()
                .map(logger)
                .collect()),
            Ok(_) => {
                Err(invalid(format!("Unexpected broker id, expected {own} but received {name}")))
            }
            Err(_) => Err(invalid(format!("Broker id must be an integer, but it is: {name}"))),
        },
        ResourceType::Group if name.is_empty() => Err(invalid("Group name must not be empty")),
        ResourceType::Group => stored(describe::group(layers, &overrides())),
        ResourceType::ClientMetrics if name.is_empty() => {
            Err(invalid("Client metrics subscription name must not be empty"))
        }
        ResourceType::ClientMetrics => stored(describe::client_metrics(&overrides())),
    }
}

/// Fills in the defaults that depend on the metadata, which the config catalog does not know.
fn with_cluster_defaults(
    ctx: &RequestContext,
    image: &MetadataImage,
    mut configs: Vec<DescribedConfig>,
) -> Vec<DescribedConfig> {
    for config in configs.iter_mut().filter(|config| config.source == ConfigSource::Default) {
        let value = match config.name.as_str() {
            "default.replication.factor" => ctx.services.metadata.default_factor().to_string(),
            "ottla.backup.compacted" => image.backs_up_compacted_by_default().to_string(),
            "ottla.balance" if image.has_balanced_defaults() => "on".to_owned(),
            "ottla.balance" => "off".to_owned(),
            _ => continue,
        };
        for synonym in &mut config.synonyms {
            synonym.value = Some(value.clone());
        }
        config.value = Some(value);
    }
    configs
}

fn logger((name, level): (&str, &str)) -> DescribedConfig {
    DescribedConfig {
        name: name.to_owned(),
        value: Some(level.to_owned()),
        source: ConfigSource::DynamicBrokerLogger,
        read_only: false,
        sensitive: false,
        synonyms: Vec::new(),
        kind: Kind::Unknown,
        documentation: String::new(),
    }
}

fn result(
    resource: &DescribeConfigsResource,
    described: Result<Vec<DescribedConfig>, Rejection>,
    include: Include,
) -> DescribeConfigsResult {
    let (configs, (code, message)) = match described {
        Ok(configs) => (configs, (ErrorCode::None, String::new())),
        Err(rejection) => (Vec::new(), rejection),
    };
    let wanted: Option<BTreeSet<&str>> = resource
        .configuration_keys
        .as_ref()
        // An empty list means all keys, as null does; loggers need that (KAFKA-13527).
        .filter(|keys| !keys.is_empty())
        .map(|keys| keys.iter().map(|key| &**key).collect());
    let configs = configs
        .into_iter()
        .filter(|config| wanted.as_ref().is_none_or(|keys| keys.contains(config.name.as_str())))
        .map(|config| entry(config, include))
        .collect();
    DescribeConfigsResult::default()
        .with_error_code(code.code())
        .with_error_message(Some(wire::text(&message)))
        .with_resource_type(resource.resource_type)
        .with_resource_name(resource.resource_name.clone())
        .with_configs(configs)
}

fn entry(config: DescribedConfig, include: Include) -> DescribeConfigsResourceResult {
    let is_logger = config.source == ConfigSource::DynamicBrokerLogger;
    let synonyms = config
        .synonyms
        .iter()
        .filter(|_| include.synonyms)
        .map(|synonym| {
            DescribeConfigsSynonym::default()
                .with_name(wire::text(&synonym.name))
                .with_value(synonym.value.as_deref().map(wire::text))
                .with_source(synonym.source.code())
        })
        .collect();
    let documentation =
        (include.documentation || is_logger).then(|| wire::text(&config.documentation));
    DescribeConfigsResourceResult::default()
        .with_name(wire::text(&config.name))
        .with_value(config.value.as_deref().map(wire::text))
        .with_read_only(config.read_only)
        .with_config_source(config.source.code())
        .with_is_sensitive(config.sensitive)
        .with_synonyms(synonyms)
        .with_config_type(config.kind.code())
        .with_documentation(documentation)
}
