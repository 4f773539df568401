//! Tests that the catalog of configuration keys is consistent and documented, and that it matches responses
//! recorded from a real Kafka 4.4 broker (`kafka-4.4.tsv`).

use std::collections::BTreeSet;

use super::*;
use crate::key::{Effect, Importance, Validator, Visibility};
use crate::value::Kind;

/// Keys whose default deliberately differs from Kafka's.
const OTTLA_DEFAULTS: &[&str] = &["log.dir", "node.id", "process.roles"];

/// One line of `kafka-4.4.tsv`; `None` is null.
struct KafkaKey {
    scope: Scope,
    name: String,
    kind: Option<String>,
    default: Option<String>,
    valid: Option<String>,
    importance: Option<String>,
    visibility: Visibility,
    update: Option<String>,
}

fn kafka_keys() -> Vec<KafkaKey> {
    include_str!("kafka-4.4.tsv").lines().map(parse_line).collect()
}

fn parse_line(line: &str) -> KafkaKey {
    let mut columns = line.split('\t').map(|text| (text != "\\N").then(|| text.to_owned()));
    let mut next = || columns.next().unwrap();
    let scope = match next().unwrap().as_str() {
        "broker" => Scope::Broker,
        "topic" => Scope::Topic,
        "group" => Scope::Group,
        _ => Scope::ClientMetrics,
    };
    KafkaKey {
        scope,
        name: next().unwrap(),
        kind: next(),
        default: next(),
        valid: next(),
        importance: next(),
        visibility: match next().unwrap().as_str() {
            "internal" => Visibility::Internal,
            _ => Visibility::Public,
        },
        update: next(),
    }
}

#[test]
fn key_names_are_kafkas_plus_ottlas() {
    for scope in [Scope::Broker, Scope::Topic, Scope::Group, Scope::ClientMetrics] {
        let kafka: BTreeSet<String> =
            kafka_keys().into_iter().filter(|f| f.scope == scope).map(|f| f.name).collect();
        let here: BTreeSet<String> = keys(scope)
            .map(|key| key.name.to_owned())
            .filter(|name| !name.starts_with(OTTLA_PREFIX) && ottla_group_default(name).is_none())
            .filter(|name| !is_schema_validation_key(name))
            .collect();
        assert_eq!(here, kafka, "{scope:?}");
    }
    assert_eq!(
        keys(Scope::Broker).count(),
        381 + 63
            + group_defaults::KEYS.len()
            + iceberg_tables::BROKER_KEYS.len()
            + iceberg_catalog::KEYS.len()
            + rest::KEYS.len()
    );
    assert_eq!(
        keys(Scope::Topic).count(),
        38 + 2 + schema_validation::KEYS.len() + iceberg_tables::TOPIC_KEYS.len()
    );
}

#[test]
fn each_key_is_declared_once_and_sorted() {
    for (title, keys) in areas() {
        let names: Vec<(Scope, &str)> = keys.iter().map(|key| (key.scope, key.name)).collect();
        assert!(names.is_sorted(), "{title}");
    }
    let total: usize = areas().map(|(_, keys)| keys.len()).sum();
    let scopes = [Scope::Broker, Scope::Topic, Scope::Group, Scope::ClientMetrics];
    let distinct: usize = scopes.into_iter().map(|scope| keys(scope).count()).sum();
    assert_eq!(total, distinct);
}

#[test]
fn key_definitions_match_kafka() {
    for kafka_key in kafka_keys() {
        let key = lookup(kafka_key.scope, &kafka_key.name).unwrap();
        let kind = kafka_key.kind.as_deref().unwrap_or("UNKNOWN");
        assert_eq!(key.kind.name(), kind, "{}", kafka_key.name);
        if !OTTLA_DEFAULTS.contains(&key.name) {
            assert_eq!(key.default, kafka_key.default.as_deref(), "{}", kafka_key.name);
        }
        assert_eq!(key.visibility, kafka_key.visibility, "{}", kafka_key.name);
        if let Some(update) = kafka_key.update {
            assert_eq!(key.update.name(), update, "{}", kafka_key.name);
        }
        if let Some(importance) = kafka_key.importance {
            let here = match key.importance {
                Importance::High => "HIGH",
                Importance::Medium => "MEDIUM",
                Importance::Low => "LOW",
            };
            assert_eq!(here, importance, "{}", kafka_key.name);
        }
        assert_eq!(
            valid_values_text(key.check),
            kafka_key.valid.unwrap_or_default(),
            "{}",
            kafka_key.name
        );
    }
}

/// Kafka's "valid values" text for the same rule, if it has one.
fn valid_values_text(check: Validator) -> String {
    match check {
        Validator::Any | Validator::Distinct => String::new(),
        Validator::AtLeast(minimum) => format!("[{minimum},...]"),
        Validator::Between(minimum, maximum) => format!("[{minimum},...,{maximum}]"),
        Validator::UpToHalf => "[0,...,0.5]".to_owned(),
        Validator::GzipLevel => "[1,...,9] or -1".to_owned(),
        Validator::OneOf(words) | Validator::EachOf(words) => format!("[{}]", words.join(", ")),
        Validator::OneOfIgnoreCase(words) => format!("(case insensitive) [{}]", words.join(", ")),
        Validator::NonEmpty => "non-empty string".to_owned(),
        Validator::NonNull => "non-null string".to_owned(),
        Validator::NonEmptyList => "non-empty list".to_owned(),
        Validator::ThrottledReplicas => {
            "[partitionId]:[brokerId],[partitionId]:[brokerId],...".to_owned()
        }
        Validator::OffsetReset => "[latest, earliest, by_duration:PnDTnHnMn.nS]".to_owned(),
    }
}

#[test]
fn defaults_pass_their_own_checks() {
    for key in areas().flat_map(|(_, keys)| keys) {
        if let Some(default) = key.default {
            assert_eq!(
                key.parse(default).map(|v| v.text()),
                Ok(default.to_owned()),
                "{}",
                key.name
            );
        }
    }
}

#[test]
fn every_key_is_documented() {
    for key in areas().flat_map(|(_, keys)| keys) {
        let doc = key.documentation();
        assert!(doc.ends_with('.') && doc.len() > 10 && !doc.contains("  "), "{}: {doc}", key.name);
        if let Effect::Ignored { reason } = key.effect {
            assert!(doc.ends_with(reason.text));
        }
    }
}

#[test]
fn topic_and_group_keys_default_to_broker_keys_of_the_same_type() {
    let pairs = keys(Scope::Topic)
        .filter_map(|key| Some((key, broker_default_of_topic_key(key.name)?.to_owned())))
        .chain(keys(Scope::Group).map(|key| (key, broker_default_of_group_key(key.name))));
    for (key, broker_name) in pairs {
        let broker = lookup(Scope::Broker, &broker_name).unwrap();
        // Kafka's one exception: a group has one of the assignors that the brokers list.
        let kind = if key.name == "streams.assignor.name" { Kind::List } else { key.kind };
        assert_eq!(broker.kind, kind, "{} and {broker_name}", key.name);
    }
}

#[test]
fn overrides_of_listeners_find_their_base_key() {
    let base = |name| listener_override(name).map(|key| key.name);
    assert_eq!(base("listener.name.internal.ssl.keystore.location"), Some("ssl.keystore.location"));
    assert_eq!(base("listener.name.a.plain.sasl.jaas.config"), Some("sasl.jaas.config"));
    assert_eq!(base("listener.name.a.nothing"), None);
    assert_eq!(base("listener.name."), None);
    assert_eq!(lookup(Scope::Broker, "sasl.jaas.config").unwrap().kind, Kind::Password);
}
