//! The part of `mirror check` about rules: those of the source that Ottla would not apply, and the topic
//! policy of this cluster, from which mirrors are exempt.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use ottla_client::configs::{self, Resource};
use ottla_client::error::ClientError;
use ottla_config::describe::ConfigSource;
use ottla_config::ignored;
use ottla_config::layers::Values;
use ottla_config::topic_policy::{self, TopicFacts, TopicPolicy};
use ottla_mirroring_model::admin::{Findings, PlannedTopic, Problem};

use crate::topic_sync::TopicSync;

/// Asks every broker, because each can have its own plugins.
pub(crate) async fn ignored_settings(sync: &TopicSync<'_>) -> Result<Findings, ClientError> {
    let (own, mut warnings) = (sync.parts.config.get(), BTreeSet::new());
    let brokers =
        Vec::from_iter(sync.view.cluster.brokers.iter().map(|one| Resource::Broker(Some(one.id))));
    let requests =
        Vec::from_iter(brokers.iter().map(|broker| configs::describe(&*sync.view.client, broker)));
    for entries in try_join_all(requests).await? {
        let set = entries.into_iter().filter(|entry| entry.source != ConfigSource::Default.name());
        let values: Values = set.filter_map(|entry| Some((entry.name, entry.value?))).collect();
        warnings.extend(ignored::lost_in_migration(&values, own.broker.effective()));
    }
    let notes = warnings.iter().map(|warning| format!("the source's {warning}")).collect();
    Ok(Findings { notes, ..Findings::default() })
}

pub(crate) async fn policy_conflicts(
    sync: &TopicSync<'_>,
    planned: &[PlannedTopic],
) -> Result<Findings, Problem> {
    let policy =
        TopicPolicy::from_settings(sync.parts.config.get().broker.effective()).unwrap_or_default();
    let mut violations = Vec::new();
    if !policy.is_empty() {
        // The plan already has the topics that cannot be described, as problems.
        for topic in sync.describe(&sync.selected()?, &mut Vec::new()).await? {
            let replicas =
                planned.iter().find(|one| one.name == topic.name).and_then(|one| one.replicas);
            violations.extend(policy.violations(
                &topic.name,
                &TopicFacts::whole(topic.starts.len(), replicas, &topic.configs),
            ));
        }
    }
    let lines = topic_policy::summarize(&violations).into_iter();
    Ok(Findings {
        notes: lines.map(|line| format!("{line} A mirror copies such topics anyway.")).collect(),
        ..Findings::default()
    })
}
