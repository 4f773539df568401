//! Logs metadata changes: topics, configs, brokers, ACLs, users and quotas.
//!
//! The number of lines is limited. Leaders and ISRs of replicated partitions are not in the metadata;
//! `cluster::leader_log` logs them.
//! Invariant: no line contains a secret.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_config::secret::is_sensitive;
use ottla_coordinator::metadata::{
    BrokerImage, ConfigResource, MetadataDelta, MetadataImage, ResourceType,
};
use tracing::info;

/// The maximum number of lines of one kind per change. One more line counts the rest.
const LINES_MAX: usize = 20;
/// The maximum characters of a logged config value. A list of throttled replicas may name every partition.
const VALUE_MAX: usize = 200;

/// Logs the differences between two images.
pub(crate) fn log(before: &MetadataImage, after: &MetadataImage, delta: &MetadataDelta) {
    if !tracing::enabled!(tracing::Level::INFO) {
        return;
    }
    log_brokers(before, after, delta);
    log_topics(before, after, delta);
    log_configs(before, after, delta);
    for feature in &delta.features {
        info!(feature, new_level = after.feature_level(feature), "feature level changed");
    }
    if delta.security {
        log_acls(before, after);
        log_users(before, after);
        log_quotas(before, after);
    }
}

fn log_limited<T>(kind: &str, items: impl IntoIterator<Item = T>, log: impl FnMut(T)) {
    let mut items = items.into_iter();
    items.by_ref().take(LINES_MAX).for_each(log);
    let count = items.count();
    if count > 0 {
        info!(count, "more {kind}");
    }
}

fn log_brokers(before: &MetadataImage, after: &MetadataImage, delta: &MetadataDelta) {
    for id in &delta.brokers {
        let (old, new) = (before.broker(*id), after.broker(*id));
        if let Some(event) = broker_event(old.map(Arc::as_ref), new.map(Arc::as_ref)) {
            info!(broker = id.0, "{event}");
        }
    }
}

fn broker_event(old: Option<&BrokerImage>, new: Option<&BrokerImage>) -> Option<&'static str> {
    let Some(new) = new else { return Some("broker was removed from the cluster") };
    // A broker registers as fenced: it has joined only once that ends.
    let (was_fenced, was_active) = old.map_or((true, false), |old| (old.fenced, old.is_active()));
    match (new.fenced, new.in_controlled_shutdown) {
        (false, false) if !was_active => Some("broker joined the cluster"),
        (false, true) if was_active => Some("broker is shutting down"),
        (true, true) if !was_fenced => Some("broker left the cluster"),
        (true, false) if !was_fenced => Some("broker was fenced"),
        _ => None,
    }
}

fn log_topics(before: &MetadataImage, after: &MetadataImage, delta: &MetadataDelta) {
    log_limited("topics deleted", &delta.deleted_topics, |topic| {
        info!(topic = &*topic.name, partitions = topic.partitions.len(), "topic deleted");
    });
    let changed = delta.partitions.keys().filter_map(|id| after.topic_by_id(*id));
    let created = changed.clone().filter(|topic| before.topic_by_id(topic.id).is_none());
    log_limited("topics created", created, |topic| {
        info!(
            topic = &*topic.name,
            partitions = topic.partitions.len(),
            replication_factor = topic.replication_factor(),
            configs = config_changes(None, after, &ConfigResource::topic(&*topic.name)),
            "topic created"
        );
    });
    let pairs = changed.filter_map(|new| Some((before.topic_by_id(new.id)?, new)));
    let grown = pairs.clone().filter(|(old, new)| new.partitions.len() > old.partitions.len());
    log_limited("partitions were added to topics", grown, |(old, new)| {
        let (from, to) = (old.partitions.len(), new.partitions.len());
        info!(topic = &*new.name, from, to, "partitions added");
    });
    let moved = pairs.map(|(old, new)| {
        let both = old.partitions.iter().zip(&new.partitions);
        (new, both.filter(|(old, new)| !old.is_reassigning() && new.is_reassigning()).count())
    });
    log_limited(
        "topics are being reassigned",
        moved.filter(|(_, count)| *count > 0),
        |(topic, count)| {
            info!(topic = &*topic.name, partitions = count, "partition reassignment started");
        },
    );
}

fn log_configs(before: &MetadataImage, after: &MetadataImage, delta: &MetadataDelta) {
    let id = |image: &MetadataImage, name: &str| image.topic(name).map(|topic| topic.id);
    // The configs of a new topic are in its own line.
    let changed = delta.configs.iter().filter(|resource| {
        resource.kind != ResourceType::Topic
            || id(before, &resource.name) == id(after, &resource.name)
    });
    log_limited("configs changed", changed, |resource| {
        let (name, configs) = (&*resource.name, config_changes(Some(before), after, resource));
        match resource.kind {
            ResourceType::Topic => info!(topic = name, configs, "topic config changed"),
            ResourceType::Group => info!(group = name, configs, "group config changed"),
            ResourceType::Broker if name.is_empty() => {
                info!(configs, "default broker config changed");
            }
            // The cluster's own bookkeeping, which no operator set.
            ResourceType::Broker if name.parse::<i32>().is_err() => {}
            ResourceType::Broker | ResourceType::BrokerLogger => {
                info!(broker = name, configs, "broker config changed");
            }
            ResourceType::ClientMetrics => {
                info!(subscription = name, configs, "client metrics config changed");
            }
        }
    });
}

/// Such as `retention.ms=1000, segment.ms (removed)`.
fn config_changes(
    before: Option<&MetadataImage>,
    after: &MetadataImage,
    resource: &ConfigResource,
) -> String {
    let (old, new) = (before.and_then(|image| image.configs(resource)), after.configs(resource));
    let keys: BTreeSet<&String> = old.into_iter().chain(new).flat_map(|map| map.keys()).collect();
    let change = |key: &String| match after.config(resource, key) {
        value if value == before.and_then(|image| image.config(resource, key)) => None,
        None => Some(format!("{key} (removed)")),
        Some(value) => Some(format!("{key}={}", display_value(resource.kind, key, value))),
    };
    keys.into_iter().filter_map(change).collect::<Vec<_>>().join(", ")
}

fn display_value(kind: ResourceType, key: &str, value: &str) -> String {
    // A URL may hold a password or a token, although its key is not a sensitive one.
    if kind == ResourceType::Broker && (is_sensitive(key) || value.contains(['@', '?'])) {
        return "(hidden)".to_owned();
    }
    match value.char_indices().nth(VALUE_MAX) {
        Some((end, _)) => format!("{}...", &value[..end]),
        None => value.to_owned(),
    }
}

fn log_acls(before: &MetadataImage, after: &MetadataImage) {
    let (old, new) = (before.security().acls(), after.security().acls());
    if Arc::ptr_eq(old, new) {
        return;
    }
    for (verb, all, others) in [("deleted", old, new), ("created", new, old)] {
        log_limited(
            &format!("ACLs {verb}"),
            all.iter().filter(|acl| !others.contains(acl)),
            |acl| {
                info!(
                    principal = acl.principal,
                    permission = acl.permission.name(),
                    operation = acl.operation.name(),
                    resource_type = acl.resource.name(),
                    resource = acl.name,
                    pattern = acl.pattern.name(),
                    host = acl.host,
                    "ACL {verb}"
                );
            },
        );
    }
}

fn log_users(before: &MetadataImage, after: &MetadataImage) {
    let (old, new) = (before.security(), after.security());
    let mut events = BTreeMap::new();
    for (user, mechanisms) in old.credentials().chain(new.credentials()) {
        for (hash, _) in mechanisms {
            let verb = match (old.credential(user, hash), new.credential(user, hash)) {
                (None, _) => "created",
                (_, None) => "deleted",
                (old, new) if old != new => "changed",
                _ => continue,
            };
            events.insert((user, hash), verb);
        }
    }
    log_limited("SCRAM credentials changed", events, |((user, hash), verb)| {
        info!(user, mechanism = hash.mechanism(), "SCRAM credential {verb}");
    });
}

fn log_quotas(before: &MetadataImage, after: &MetadataImage) {
    let (old, new) = (before.security().quotas(), after.security().quotas());
    let entities: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    let changed = entities.into_iter().filter(|entity| old.get(*entity) != new.get(*entity));
    log_limited("quotas changed", changed, |entity| {
        let values = new.get(entity).into_iter().flatten();
        let quotas: Vec<String> = values.map(|(key, value)| format!("{key}={}", value.0)).collect();
        info!(entity = entity.to_string(), quotas = quotas.join(", "), "client quota changed");
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_and_long_values_are_cut() {
        let broker = |key, value| display_value(ResourceType::Broker, key, value);
        assert_eq!(broker("log.retention.ms", "1000"), "1000");
        assert_eq!(broker("listener.name.a.ssl.key.password", "1000"), "(hidden)");
        assert_eq!(broker("plugin.of.somebody", "x"), "(hidden)");
        assert_eq!(broker("sasl.oauthbearer.jwks.endpoint.url", "https://a:b@host"), "(hidden)");
        let long = display_value(
            ResourceType::Topic,
            "leader.replication.throttled.replicas",
            &"é".repeat(900),
        );
        assert_eq!(long.chars().count(), VALUE_MAX + 3);
    }
}
