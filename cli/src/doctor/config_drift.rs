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
    let mut by_value: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (id, entries) in brokers {
        if let Some(value) = effective_value(key, entries) {
            by_value.entry(value).or_default().push(id.to_string());
        }
    }
    if by_value.len() < 2 {
        return None;
    }
    let groups = by_value.iter().map(|(value, ids)| {
        let noun = if ids.len() == 1 { "broker" } else { "brokers" };
        format!("{value} on {noun} {}", ids.join(", "))
    });
    let detail = format!("{key} differs: {}", groups.collect::<Vec<_>>().join("; "));
    Some(StepTimer::start("settings", "brokers").finish(Outcome::Warning, detail).fix(FIX))
}

/// The value in the key's own unit, with a list sorted. `None` if the broker hides or lacks the key.
fn effective_value(key: &str, entries: &[ConfigEntry]) -> Option<String> {
    entries.iter().find(|entry| entry.name == key && !entry.sensitive)?;
    for name in catalog::synonyms(key) {
        let entry = entries.iter().find(|entry| entry.name == name);
        let value = entry.and_then(|entry| entry.value.as_deref());
        let Some(value) = value.filter(|value| !value.is_empty()) else { continue };
        let unit_ms = if name == key { 1 } else { catalog::synonym_unit_ms(name) };
        if let Ok(number @ 0..) = value.parse::<i64>() {
            return Some(number.saturating_mul(unit_ms).to_string());
        }
        let separator = if key == "super.users" { ";" } else { "," };
        let mut items: Vec<&str> = value.split(separator).map(str::trim).collect();
        items.sort_unstable();
        return Some(items.join(separator));
    }
    Some("not set".to_owned())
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
        let expected = "log.retention.ms differs: 3600000 on brokers 1, 2; 7200000 on broker 4";
        assert_eq!(check(&brokers)[0].detail, expected);
    }

    #[test]
    fn every_compared_key_exists() {
        for name in CLUSTER_WIDE {
            assert!(catalog::lookup(Scope::Broker, name).is_some(), "{name}");
        }
    }
}
