//! Warns of broker and topic configs that affect security or data but have no effect in Ottla.
//!
//! This module fetches the configs, and `ottla_config::ignored` classifies them. It skips Apache Kafka, where
//! they do have an effect. A resource that cannot be described is reported as not checked.
//! It also passes the brokers' configs to `config_drift`, on any cluster, and to `replication_factor`.
//! The same topic configs show which topics violate the topic policy.

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::protocol::StrBytes;
use ottla_client::Client;
use ottla_client::configs::{self, ConfigEntry, Resource};
use ottla_client::metadata::{ClusterView, TopicView};
use ottla_config::catalog::{self, OTTLA_PREFIX};
use ottla_config::describe::ConfigSource;
use ottla_config::key::Scope;
use ottla_config::layers::Values;
use ottla_config::topic_policy::{self, TopicFacts, TopicPolicy, Violation};
use ottla_config::{ignored, providers};

use super::{Outcome, Step, StepTimer, config_drift, group_acls, replication_factor};

/// Keeps each DescribeConfigs request small.
const TOPICS_PER_REQUEST: usize = 1_000;
const HIDDEN: &str = "[hidden]";

pub(super) async fn check(client: &Client, view: &ClusterView) -> Vec<Step> {
    let results = view.brokers.iter().map(|broker| describe_broker(client, broker.id));
    let (mut described, mut steps) = (Vec::new(), Vec::new());
    for (result, broker) in
        futures_util::future::join_all(results).await.into_iter().zip(&view.brokers)
    {
        match result {
            Ok(entries) => described.push((broker.id, entries)),
            Err(cause) => steps.push(
                StepTimer::start("settings", format!("broker {}", broker.id)).not_checked(cause),
            ),
        }
    }
    steps.extend(config_drift::check(&described));
    steps.extend(Box::pin(replication_factor::check(client, &described)).await);
    let first = described.first().map(|(_, entries)| entries.clone()).unwrap_or_default();
    let broker_steps: Vec<Vec<Step>> =
        described.into_iter().filter_map(|(id, entries)| check_broker(id, entries)).collect();
    if broker_steps.is_empty() {
        return steps;
    }
    steps.extend(broker_steps.concat());
    steps.extend(Box::pin(group_acls::check(client, &first)).await);
    let settings = first.into_iter().filter_map(|entry| Some((entry.name, entry.value?))).collect();
    let timer = || StepTimer::start("policy", "topics");
    let policy = TopicPolicy::from_settings(&settings)
        .map_err(|cause| steps.push(timer().not_checked(cause)));
    let (policy, mut violations) = (policy.unwrap_or_default(), Vec::new());
    for topics in view.topics.chunks(TOPICS_PER_REQUEST) {
        steps.extend(check_topics(client, topics, (&policy, &mut violations)).await);
    }
    steps.extend(
        topic_policy::summarize(&violations)
            .into_iter()
            .map(|line| timer().finish(Outcome::Warning, line)),
    );
    steps
}

async fn describe_broker(client: &Client, id: i32) -> Result<Vec<ConfigEntry>, String> {
    let resource = Resource::Broker(Some(id));
    let describing = configs::describe(client, &resource);
    let result = tokio::time::timeout(client.options().connect_timeout, describing).await;
    result.map_err(|_| "the broker does not respond")?.map_err(|error| error.to_string())
}

/// `None` if the broker is not Ottla.
fn check_broker(id: i32, entries: Vec<ConfigEntry>) -> Option<Vec<Step>> {
    let resource = Resource::Broker(Some(id));
    entries.iter().find(|entry| entry.name.starts_with(OTTLA_PREFIX))?;
    let dynamic = entries.iter().filter(|entry| entry.source.starts_with("DYNAMIC_"));
    let dynamic: Vec<String> = dynamic.map(|entry| entry.name.clone()).collect();
    let set = entries.into_iter().filter(|entry| entry.source != ConfigSource::Default.name());
    // A value that the broker hides is set, and not empty.
    let values: Values =
        set.map(|entry| (entry.name, entry.value.unwrap_or_else(|| HIDDEN.to_owned()))).collect();
    let mut warnings = ignored::warnings(&values);
    // Whether a provider's key has an effect depends on its class, which is hidden.
    warnings.retain(|warning| !providers::is_provider_key(&warning.name));
    warnings.extend(dynamic.iter().filter_map(|name| ignored::warning_for_dynamic(name, &values)));
    Some(warnings.iter().map(|warning| warning_step(&resource, warning)).collect())
}

async fn check_topics(
    client: &Client,
    topics: &[TopicView],
    (policy, violations): (&TopicPolicy, &mut Vec<Violation>),
) -> Vec<Step> {
    let keys: Vec<StrBytes> =
        ignored::topic_keys().map(|key| StrBytes::from_static_str(key.name)).collect();
    let resource = |TopicView { name, .. }: &TopicView| {
        DescribeConfigsResource::default()
            .with_resource_type(Resource::Topic(name.clone()).code())
            .with_resource_name(StrBytes::from_string(name.clone()))
            .with_configuration_keys(policy.is_empty().then(|| keys.clone()))
    };
    let request =
        DescribeConfigsRequest::default().with_resources(topics.iter().map(resource).collect());
    let timer = StepTimer::start("settings", "topics");
    let response = match client.send_any(|_| request.clone()).await {
        Ok(response) => response,
        Err(error) => return vec![timer.not_checked(error)],
    };
    let refused = response.results.iter().filter(|result| result.error_code != 0).count();
    let mut steps =
        Vec::from_iter((refused > 0).then(|| {
            timer.not_checked(format!("cannot describe the configs of {refused} of them"))
        }));
    for result in response.results.iter().filter(|result| result.error_code == 0) {
        if !policy.is_empty()
            && let Some(topic) = topics.iter().find(|topic| *topic.name == *result.resource_name)
        {
            let values = result
                .configs
                .iter()
                .filter_map(|one| Some((one.name.to_string(), one.value.as_ref()?.to_string())));
            // A partition has more replicas while it moves.
            let replicas = topic.partitions.iter().map(|partition| partition.replicas.len()).min();
            violations.extend(policy.violations(
                &topic.name,
                &TopicFacts::whole(topic.partitions.len(), replicas, &values.collect()),
            ));
        }
        let topic = Resource::Topic(result.resource_name.to_string());
        let overrides = result
            .configs
            .iter()
            .filter(|config| config.config_source == ConfigSource::Topic.code());
        let warnings = overrides.filter_map(|config| {
            ignored::warning_for_key(
                catalog::lookup(Scope::Topic, &config.name)?,
                config.value.as_deref()?,
            )
        });
        steps.extend(warnings.map(|warning| warning_step(&topic, &warning)));
    }
    steps
}

fn warning_step(resource: &Resource, warning: &ignored::Warning) -> Step {
    StepTimer::start("settings", resource.title()).finish(Outcome::Warning, warning.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hidden_value_does_not_count_as_empty() {
        let entry = |(name, value): (&str, Option<&str>)| ConfigEntry {
            name: name.to_owned(),
            value: value.map(str::to_owned),
            source: ConfigSource::StaticBroker.name(),
            read_only: true,
            sensitive: value.is_none(),
            kind: "STRING",
            synonyms: Vec::new(),
            documentation: None,
        };
        let entries = [
            ("ottla.console", Some("on")),
            ("config.providers", Some("env")),
            ("config.providers.env.class", None),
        ];
        assert_eq!(check_broker(1, entries.map(entry).into()).map(|steps| steps.len()), Some(0));
    }
}
