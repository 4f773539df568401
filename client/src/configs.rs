//! DescribeConfigs and IncrementalAlterConfigs for topics, brokers and groups.
//!
//! Builds the two requests and converts their responses to plain values. The caller decides which configs to
//! change.
//!
//! Invariant: a request for a broker's configs goes to that broker, as Kafka requires.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use ottla_protocol::error_code::ErrorCode;
use serde::Serialize;

use crate::admin::{AdminResult, ApplyMode};
use crate::error::ClientError;
use crate::transport::{Route, Transport};
use crate::{Client, text};

/// A topic's configs take about 4 kB of a response.
const TOPICS_PER_REQUEST: usize = 500;

/// A resource that has configs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Resource {
    Topic(String),
    /// `None`: the default of all brokers.
    Broker(Option<i32>),
    /// The log levels of a broker.
    BrokerLogger(i32),
    Group(String),
}

impl Resource {
    pub const fn code(&self) -> i8 {
        match self {
            Self::Topic(_) => 2,
            Self::Broker(_) => 4,
            Self::BrokerLogger(_) => 8,
            Self::Group(_) => 32,
        }
    }

    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Topic(_) => "topic",
            Self::Broker(_) => "broker",
            Self::BrokerLogger(_) => "broker-logger",
            Self::Group(_) => "group",
        }
    }

    pub fn name(&self) -> String {
        match self {
            Self::Topic(name) | Self::Group(name) => name.clone(),
            Self::Broker(id) => id.map(|id| id.to_string()).unwrap_or_default(),
            Self::BrokerLogger(id) => id.to_string(),
        }
    }

    const fn route<A>(&self) -> Route<A> {
        match self {
            Self::Broker(Some(id)) | Self::BrokerLogger(id) => Route::Broker(*id),
            _ => Route::Any,
        }
    }

    /// The display name: `topic orders`, `broker 1`, `every broker`.
    pub fn title(&self) -> String {
        match self {
            Self::Broker(None) => "every broker".to_owned(),
            _ => format!("{} {}", self.kind(), self.name()),
        }
    }
}

#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
pub struct ConfigEntry {
    pub name: String,
    /// `None`: not set, or a secret.
    pub value: Option<String>,
    pub source: &'static str,
    pub read_only: bool,
    pub sensitive: bool,
    #[serde(rename = "type")]
    pub kind: &'static str,
    pub synonyms: Vec<Synonym>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub documentation: Option<String>,
}

#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
pub struct Synonym {
    pub name: String,
    pub value: Option<String>,
    pub source: &'static str,
}

/// One change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    Set(String),
    Delete,
    Append(String),
    Subtract(String),
}

impl Change {
    pub(crate) const fn code(&self) -> i8 {
        match self {
            Self::Set(_) => 0,
            Self::Delete => 1,
            Self::Append(_) => 2,
            Self::Subtract(_) => 3,
        }
    }

    fn value(&self) -> Option<&str> {
        match self {
            Self::Set(value) | Self::Append(value) | Self::Subtract(value) => Some(value),
            Self::Delete => None,
        }
    }
}

/// Every config of a resource, sorted by name.
pub async fn describe<T: Transport>(
    client: &T,
    resource: &Resource,
) -> Result<Vec<ConfigEntry>, T::Error> {
    let build = |version: i16| {
        describe_request(std::slice::from_ref(resource)).with_include_documentation(version >= 3)
    };
    let result = client.send(resource.route(), build).await?.results.pop();
    Ok(result.map_or(Ok(Vec::new()), |result| read_entries(resource, result))?)
}

fn describe_request(resources: &[Resource]) -> DescribeConfigsRequest {
    let requested = resources.iter().map(|resource| {
        DescribeConfigsResource::default()
            .with_resource_type(resource.code())
            .with_resource_name(text(&resource.name()))
            .with_configuration_keys(None)
    });
    DescribeConfigsRequest::default()
        .with_resources(requested.collect())
        .with_include_synonyms(true)
}

fn read_entries(
    resource: &Resource,
    result: DescribeConfigsResult,
) -> Result<Vec<ConfigEntry>, ClientError> {
    ClientError::check(resource.title(), result.error_code, result.error_message.as_deref())?;
    let mut entries = Vec::from_iter(result.configs.into_iter().map(|config| {
        let synonyms = config.synonyms.into_iter().map(|synonym| Synonym {
            name: synonym.name.to_string(),
            value: synonym.value.map(|value| value.to_string()),
            source: source_name(synonym.source),
        });
        ConfigEntry {
            name: config.name.to_string(),
            value: config.value.map(|value| value.to_string()),
            source: source_name(config.config_source),
            read_only: config.read_only,
            sensitive: config.is_sensitive,
            kind: type_name(config.config_type),
            synonyms: synonyms.collect(),
            documentation: config.documentation.map(|text| text.to_string()),
        }
    }));
    entries.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(entries)
}

/// The configs of many topics or groups, without their documentation, from a few requests.
#[derive(Debug)]
pub struct FetchedConfigs(BTreeMap<Resource, Result<Vec<ConfigEntry>, ClientError>>);

impl FetchedConfigs {
    pub async fn fetch_topics(client: &Client, topics: impl IntoIterator<Item = String>) -> Self {
        Self::fetch_each(client, topics.into_iter().collect(), Resource::Topic).await
    }

    pub async fn fetch_groups(client: &Client, groups: Vec<String>) -> Self {
        Self::fetch_each(client, groups, Resource::Group).await
    }

    async fn fetch_each(client: &Client, names: Vec<String>, kind: fn(String) -> Resource) -> Self {
        let resources = Vec::from_iter(names.into_iter().map(kind));
        let mut found = BTreeMap::new();
        for chunk in resources.chunks(TOPICS_PER_REQUEST) {
            // `take` asks again, and reports the error.
            let Ok(response) = client.send(Route::Any, |_| describe_request(chunk)).await else {
                break;
            };
            for result in response.results {
                let resource = kind(result.resource_name.to_string());
                found.insert(resource.clone(), read_entries(&resource, result));
            }
        }
        Self(found)
    }

    /// As [`describe`], which it calls for a resource that was not fetched.
    pub async fn take(
        &mut self,
        client: &Client,
        resource: &Resource,
    ) -> Result<Vec<ConfigEntry>, ClientError> {
        match self.0.remove(resource) {
            Some(entries) => entries,
            None => describe(client, resource).await,
        }
    }
}

/// [`alter_once`], repeated if the controller changes during the request. That does no harm.
pub async fn alter(
    client: &Client,
    resource: &Resource,
    changes: &[(String, Change)],
    effect: ApplyMode,
) -> Result<AdminResult, ClientError> {
    let mut deadline = client.deadline();
    loop {
        let result = alter_once(client, resource, changes, effect).await?;
        if result.code != ErrorCode::NotController || !deadline.pause().await {
            return Ok(result);
        }
    }
}

/// Applies `changes` to one resource.
pub async fn alter_once<T: Transport>(
    client: &T,
    resource: &Resource,
    changes: &[(String, Change)],
    effect: ApplyMode,
) -> Result<AdminResult, T::Error> {
    let build = |_| {
        let configs = changes.iter().map(|(name, change)| {
            AlterableConfig::default()
                .with_name(text(name))
                .with_config_operation(change.code())
                .with_value(change.value().map(text))
        });
        let requested = AlterConfigsResource::default()
            .with_resource_type(resource.code())
            .with_resource_name(text(&resource.name()))
            .with_configs(configs.collect());
        IncrementalAlterConfigsRequest::default()
            .with_resources(vec![requested])
            .with_validate_only(effect == ApplyMode::ValidateOnly)
    };
    let response = client.send(resource.route(), build).await?;
    let result = response.responses.first();
    let code = result.map_or(-1, |result| result.error_code);
    let message = result.and_then(|result| result.error_message.as_deref());
    Ok(AdminResult::new(&resource.name(), code, message, response.throttle_time_ms))
}

/// Kafka's `ConfigEntry.ConfigSource`.
const fn source_name(code: i8) -> &'static str {
    match code {
        1 => "DYNAMIC_TOPIC_CONFIG",
        2 => "DYNAMIC_BROKER_CONFIG",
        3 => "DYNAMIC_DEFAULT_BROKER_CONFIG",
        4 => "STATIC_BROKER_CONFIG",
        5 => "DEFAULT_CONFIG",
        6 => "DYNAMIC_BROKER_LOGGER_CONFIG",
        7 => "DYNAMIC_CLIENT_METRICS_CONFIG",
        8 => "DYNAMIC_GROUP_CONFIG",
        _ => "UNKNOWN",
    }
}

/// Kafka's `ConfigEntry.ConfigType`.
const fn type_name(code: i8) -> &'static str {
    match code {
        1 => "BOOLEAN",
        2 => "STRING",
        3 => "INT",
        4 => "SHORT",
        5 => "LONG",
        6 => "DOUBLE",
        7 => "LIST",
        8 => "CLASS",
        9 => "PASSWORD",
        _ => "UNKNOWN",
    }
}
