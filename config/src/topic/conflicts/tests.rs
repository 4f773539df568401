//! Tests of the values that apply while a topic's settings conflict with its broker's.

use std::time::Duration;

use super::*;
use crate::topic::{CleanupPolicy, TopicConfig, defaults, rules};
use crate::units::ByteSize;

const ENABLED: &str = "remote.log.storage.system.enable=true";

fn values(text: &str) -> Values {
    let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn tiered(topic: &str, broker: &str) -> TopicConfig {
    let topic = values(&format!("remote.storage.enable=true {topic}"));
    TopicConfig::resolve_stored(&topic, &values(broker)).unwrap()
}

#[test]
fn the_longer_retention_applies() {
    let config = tiered("local.retention.ms=4000", &format!("{ENABLED} log.retention.ms=3000"));
    assert_eq!(config.retention, Some(Duration::from_secs(4)));
    assert_eq!(config.tier.unwrap().local_retention, config.retention);
    let description = "Invalid value 4000 for configuration local.retention.ms: Value must not be more \
                       than retention.ms property value: 3000 (using retention.ms=4000)";
    assert_eq!(config.conflicts, [description]);

    let config = tiered("retention.bytes=5", &format!("{ENABLED} log.local.retention.bytes=9"));
    assert_eq!(config.retention_bytes, Some(ByteSize(9)));
    assert_eq!(tiered("local.retention.ms=-1", ENABLED).retention, None);
}

#[test]
fn a_tiered_topic_is_not_compacted_and_expires_only_if_the_default_says_so() {
    for (default, delete) in [("compact", false), ("compact,delete", true)] {
        let config = tiered("", &format!("{ENABLED} log.cleanup.policy={default}"));
        assert_eq!(config.cleanup_policy, CleanupPolicy { delete, compact: false });
        assert!(config.tier.is_some(), "its uploaded segments would be deleted");
    }
}

#[test]
fn a_broker_without_tiered_storage_deletes_nothing() {
    let config = tiered("local.retention.ms=1 local.retention.bytes=1 retention.bytes=2", "");
    let tier = config.tier.unwrap();
    assert_eq!((config.retention, config.retention_bytes), (None, None));
    assert_eq!((tier.local_retention, tier.local_retention_bytes), (None, None));
    assert_eq!(config.conflicts.len(), 1);
}

#[test]
fn compaction_waits_for_the_minimum_lag() {
    let topic = values("cleanup.policy=compact max.compaction.lag.ms=1000");
    let broker = values("log.cleaner.min.compaction.lag.ms=2000");
    let config = TopicConfig::resolve_stored(&topic, &broker).unwrap();
    let lag = Duration::from_secs(2);
    assert_eq!((config.min_compaction_lag, config.max_compaction_lag), (lag, Some(lag)));
}

#[test]
fn fallbacks_end_every_conflict_and_shorten_no_retention() {
    let choices: [(&str, &[&str]); 6] = [
        ("retention.ms", &["-1", "2", "4"]),
        ("local.retention.ms", &["-2", "-1", "1", "2", "5"]),
        ("remote.copy.lag.ms", &["-1", "0", "3", "6"]),
        ("remote.log.copy.disable", &["false", "true"]),
        ("cleanup.policy", &["delete", "compact"]),
        ("min.compaction.lag.ms", &["0", "9"]),
    ];
    let mut topics = vec!["remote.storage.enable=true max.compaction.lag.ms=5".to_owned()];
    for (key, options) in choices {
        let extend = |topic: &String| {
            Vec::from_iter(options.iter().map(|value| format!("{topic} {key}={value}")))
        };
        topics = topics.iter().flat_map(extend).collect();
    }
    let broker = values(ENABLED);
    let inherited = defaults(&broker).unwrap();
    let limit = |values: &Values, key: &str| match values[key].as_str() {
        "-1" => i64::MAX,
        number => number.parse().unwrap(),
    };
    for topic in topics {
        let given: Values = inherited.clone().into_iter().chain(values(&topic)).collect();
        let (mut used, rules) = (given.clone(), rules(&given));
        let conflicts = fall_back(&rules, &mut used, &broker).unwrap();
        assert_eq!(conflicts.is_empty(), reject(&rules, &given, &broker).is_ok(), "{topic}");
        assert_eq!(reject(&rules, &used, &broker), Ok(()), "{topic}");
        let longest = limit(&given, "retention.ms").max(limit(&given, "local.retention.ms"));
        assert_eq!(limit(&used, "retention.ms"), longest, "{topic}");
        assert_eq!(used["min.compaction.lag.ms"], given["min.compaction.lag.ms"]);
    }
}
