//! Warns of broker configs that should be the same on every broker, but are not.
//!
//! With such a difference, what a client gets depends on which broker leads or coordinates. Addresses,
//! directories and tuning may differ, and are not compared. This module sends no request.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::configs::ConfigEntry;
use ottla_config::catalog;
use ottla_config::key::Scope;

use super::{Outcome, Step, StepTimer};

/// Compared in addition to the defaults of topic configs and the balancer's configs.
const CLUSTER_WIDE: &[&str] = &[
    "allow.everyone.if.no.acl.found",
    "authorizer.class.name",
    "auto.create.topics.enable",
    "auto.leader.rebalance.enable",
    "default.replication.factor",
    "delete.topic.enable",
    "group.max.session.timeout.ms",
    "group.min.session.timeout.ms",
    "num.partitions",
    "offsets.retention.minutes",
    "offsets.topic.num.partitions",
    "offsets.topic.replication.factor",
    "ottla.oauth.groups.claim",
    "ottla.share.delivery.delay.ms",
    "ottla.share.retry.backoff.max.ms",
    "ottla.share.retry.backoff.ms",
    "ottla.topic.policy",
    "remote.log.storage.system.enable",
    "super.users",
    "transaction.max.timeout.ms",
];

const FIX: &str = "give every broker the same value; `ottla config list --broker ID --non-default` \
                   shows where each is set";

/// A warning for each key that differs between these brokers.
pub(super) fn check(brokers: &[(i32, Vec<ConfigEntry>)]) -> Vec<Step> {
    let mut keys: BTreeSet<&str> = CLUSTER_WIDE.iter().copied().collect();
    keys.extend(
        catalog::keys(Scope::Topic)
            .filter_map(|key| catalog::broker_default_of_topic_key(key.name)),
    );
    let names = catalog::keys(Scope::Broker).map(|key| key.name);
    keys.extend(names.filter(|name| name.starts_with("ottla.balance")));
    keys.into_iter().filter_map(|key| compare(key, brokers)).collect()
}

fn compare(key: &str, brokers: &[(i32, Vec<ConfigEntry>)]) -> Option<Step> {
    let mut by_setting: BTreeMap<(&str, &str), Vec<String>> = BTreeMap::new();
    let mut values = BTreeSet::new();
    let mut sources = BTreeSet::new();
    for (id, entries) in brokers {
        if let Some((value, source)) = effective_value(key, entries) {
            let text = source.value.as_deref().filter(|text| !text.is_empty());
            let setting = (source.name.as_str(), text.unwrap_or("not set"));
            by_setting.entry(setting).or_default().push(id.to_string());
            values.insert(value);
            sources.insert(source.name.as_str());
        }
    }
    if values.len() < 2 {
        return None;
    }
    let key = sources.first().copied().filter(|_| sources.len() == 1).unwrap_or(key);
    let groups = by_setting.iter().map(|((source, value), ids)| {
        let prefix = if *source == key { String::new() } else { format!("{source}=") };
        let noun = if ids.len() == 1 { "broker" } else { "brokers" };
        format!("{prefix}{value} on {noun} {}", ids.join(", "))
    });
    let detail = format!("{key} differs: {}", groups.collect::<Vec<_>>().join("; "));
    Some(StepTimer::start("settings", "brokers").finish(Outcome::Warning, detail).fix(FIX))
}

/// The value in the key's own unit, with a list sorted, and the entry that it comes from.
/// `None` if the broker hides or lacks the key.
fn effective_value<'a>(key: &str, entries: &'a [ConfigEntry]) -> Option<(String, &'a ConfigEntry)> {
    let own = entries.iter().find(|entry| entry.name == key && !entry.sensitive)?;
    for name in catalog::synonyms(key) {
        let Some(entry) = entries.iter().find(|entry| entry.name == name) else { continue };
        let value = entry.value.as_deref();
        let Some(value) = value.filter(|value| !value.is_empty()) else { continue };
        let unit_ms = if name == key { 1 } else { catalog::synonym_unit_ms(name) };
        if let Ok(number @ 0..) = value.parse::<i64>() {
            return Some((number.saturating_mul(unit_ms).to_string(), entry));
        }
        let separator = if key == "super.users" { ";" } else { "," };
        let mut items: Vec<&str> = value.split(separator).map(str::trim).collect();
        items.sort_unstable();
        return Some((items.join(separator), entry));
    }
    Some(("not set".to_owned(), own))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(name: &str, value: Option<&str>) -> ConfigEntry {
        ConfigEntry {
            name: name.to_owned(),
            value: value.map(str::to_owned),
            source: "STATIC_BROKER_CONFIG",
            read_only: true,
            sensitive: false,
            kind: "LONG",
            synonyms: Vec::new(),
            documentation: None,
        }
    }

    #[test]
    fn only_the_value_in_effect_is_compared() {
        let retention = |millis: Option<&str>, hours: &str| {
            vec![entry("log.retention.ms", millis), entry("log.retention.hours", Some(hours))]
        };
        let mut brokers = vec![
            (1, retention(Some("3600000"), "168")),
            (2, retention(None, "1")),
            (3, Vec::new()),
        ];
        assert!(check(&brokers).is_empty());
        brokers.push((4, retention(None, "2")));
        let expected = "log.retention.ms differs: log.retention.hours=1 on broker 2; \
                        log.retention.hours=2 on broker 4; 3600000 on broker 1";
        assert_eq!(check(&brokers)[0].detail, expected);
        brokers[0].1 = retention(None, "1");
        let expected = "log.retention.hours differs: 1 on brokers 1, 2; 2 on broker 4";
        assert_eq!(check(&brokers)[0].detail, expected);
    }

    #[test]
    fn every_compared_key_exists() {
        for name in CLUSTER_WIDE {
            assert!(catalog::lookup(Scope::Broker, name).is_some(), "{name}");
        }
    }
}
