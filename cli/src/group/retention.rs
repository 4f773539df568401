//! Warns if a topic's retention is shorter than a share group's delivery delay and retry backoffs.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_client::Client;
use ottla_client::configs::{self, ConfigEntry, FetchedConfigs, Resource};
use ottla_config::catalog;
use ottla_config::key::Scope;
use ottla_config::share_groups::WAIT_KEYS;
use ottla_share::partition::Waits;

fn value<'a>(entries: &'a [ConfigEntry], key: &str) -> Option<&'a str> {
    entries.iter().find(|entry| entry.name == key)?.value.as_deref()
}

/// Empty for a user who may not read the configs. The partitions' leaders log the same warnings.
pub(super) async fn warnings(
    client: &Client,
    group: &str,
    topics: BTreeSet<&String>,
) -> Vec<String> {
    let settings =
        configs::describe(client, &Resource::Group(group.to_owned())).await.unwrap_or_default();
    let setting = |key| {
        value(&settings, key)
            .or_else(|| catalog::lookup(Scope::Group, key)?.default)
            .unwrap_or_default()
    };
    let [backoff, backoff_max, delay] =
        WAIT_KEYS.map(|key| Duration::from_millis(setting(key).parse().unwrap_or(0)));
    let deliveries = setting("share.delivery.count.limit").parse().unwrap_or(0);
    let mut warnings = Vec::new();
    if backoff.is_zero() && delay.is_zero() {
        return warnings;
    }
    let names = Vec::from_iter(topics.iter().copied().cloned());
    let mut fetched = FetchedConfigs::fetch_topics(client, names).await;
    for topic in topics {
        let entries =
            fetched.take(client, &Resource::Topic(topic.clone())).await.unwrap_or_default();
        if value(&entries, "cleanup.policy").is_some_and(|policy| policy.contains("delete"))
            && let Some(Ok(millis)) = value(&entries, "retention.ms").map(str::parse)
        {
            let warning = Waits { backoff, backoff_max, delay }.retention_warning(
                deliveries,
                topic,
                Duration::from_millis(millis),
            );
            warnings.extend(warning.map(|text| format!("warning: {group}: {text}")));
        }
    }
    warnings
}
