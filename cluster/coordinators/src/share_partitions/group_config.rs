//! A share group's effective configuration: group overrides, then broker defaults.
//!
//! Covers the keys that share partitions use, including the start position of a new group. Session and
//! heartbeat timing is in `coordinator::group_id`.

use std::sync::Arc;
use std::time::Duration;

use ottla_config::share_groups::{ShareConfig, WAIT_KEYS};
use ottla_coordinator::metadata::{ConfigResource, MetadataImage, ResourceType};
use ottla_protocol::model::{Timestamp, TopicName};
use ottla_replication::partition::Isolation;
use ottla_share::partition::{Limits, Waits};

/// See the [module](self).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareGroupConfig {
    pub limits: Limits,
    pub isolation: Isolation,
    /// Whether members may renew their locks.
    pub renew_enabled: bool,
    /// The destination of records that no member accepts.
    pub dead_letters: Option<DeadLetterTarget>,
    reset: OffsetReset,
}

/// A group's dead letter topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterTarget {
    pub topic: TopicName,
    /// Whether dead letters carry the original record, in addition to the failure headers.
    pub copy_records: bool,
    /// The group has not named the topic itself.
    pub is_broker_default: bool,
}

/// The value of `share.auto.offset.reset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OffsetReset {
    Earliest,
    Latest,
    /// Start with the records that are no older than this.
    ByDuration(Duration),
}

/// The position at which a group starts to read a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StartPosition {
    Earliest,
    /// After all existing records.
    Latest,
    /// At the first record with this timestamp or a later one.
    Since(Timestamp),
}

impl OffsetReset {
    fn parse(text: &str) -> Self {
        match text {
            "earliest" => Self::Earliest,
            text => match text.strip_prefix("by_duration:").and_then(iso_duration) {
                Some(span) => Self::ByDuration(span),
                None => Self::Latest,
            },
        }
    }
}

/// Reads `PnDTnHnMn.nS`.
fn iso_duration(text: &str) -> Option<Duration> {
    let (mut seconds, mut number) = (0.0, String::new());
    for letter in text.to_ascii_uppercase().strip_prefix('P')?.chars() {
        let unit = match letter {
            'T' => continue,
            'D' => 86_400.0,
            'H' => 3_600.0,
            'M' => 60.0,
            'S' => 1.0,
            digit => {
                number.push(digit);
                continue;
            }
        };
        seconds += std::mem::take(&mut number).parse::<f64>().ok()? * unit;
    }
    Duration::try_from_secs_f64(seconds).ok()
}

impl ShareGroupConfig {
    pub(super) fn resolve(group: &str, broker: &ShareConfig, image: &MetadataImage) -> Self {
        let resource = ConfigResource::new(ResourceType::Group, group);
        let overrides = image.configs(&resource);
        let text = |key: &str| Some(overrides.as_ref()?.get(key)?.trim());
        let number = |key: &str, default: i64| {
            text(key).and_then(|text| text.parse().ok()).unwrap_or(default)
        };
        let flag = |key: &str, default: bool| {
            text(key).map_or(default, |text| text.eq_ignore_ascii_case("true"))
        };
        let lock = i64::try_from(broker.lock_duration.as_millis()).unwrap_or(i64::MAX);
        let lock = number("share.record.lock.duration.ms", lock);
        let deliveries = number("share.delivery.count.limit", i64::from(broker.deliveries_max));
        let group_topic = text("errors.deadletterqueue.topic.name");
        let dead_letters = group_topic.unwrap_or(&broker.dead_letters.default_topic);
        let dead_letters = Some(dead_letters).filter(|name| !name.is_empty());
        let [backoff, backoff_max, delay] = std::array::from_fn(|index| {
            text(WAIT_KEYS[index])
                .and_then(|text| text.parse().ok())
                .map_or(broker.waits[index], Duration::from_millis)
        });
        Self {
            limits: Limits {
                waits: Waits { backoff, backoff_max, delay },
                locks_max: number("share.partition.max.record.locks", broker.locks_max),
                deliveries_max: i16::try_from(deliveries).unwrap_or(i16::MAX),
                lock: Duration::from_millis(lock.unsigned_abs()),
                dead_letters: dead_letters.is_some(),
            },
            isolation: match text("share.isolation.level").unwrap_or(&broker.isolation_level) {
                level if level.eq_ignore_ascii_case("read_committed") => Isolation::ReadCommitted,
                _ => Isolation::ReadUncommitted,
            },
            renew_enabled: flag("share.renew.acknowledge.enable", broker.renew_enabled),
            dead_letters: dead_letters.map(|topic| DeadLetterTarget {
                topic: Arc::from(topic),
                copy_records: flag(
                    "errors.deadletterqueue.copy.record.enable",
                    broker.dead_letters.copy_records,
                ),
                is_broker_default: group_topic.is_none(),
            }),
            reset: OffsetReset::parse(
                text("share.auto.offset.reset").unwrap_or(&broker.offset_reset),
            ),
        }
    }

    /// The start position in a partition that the group has not read yet.
    pub(super) fn start(&self, now: Timestamp) -> StartPosition {
        match self.reset {
            OffsetReset::Earliest => StartPosition::Earliest,
            OffsetReset::Latest => StartPosition::Latest,
            OffsetReset::ByDuration(span) => {
                let span = i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
                StartPosition::Since(Timestamp(now.get().saturating_sub(span)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_config::{BrokerConfig, ConfigLayers};
    use ottla_coordinator::metadata::MetadataRecord;

    use super::*;

    #[test]
    fn durations_are_read() {
        for (text, seconds) in
            [("PT1H2M3.5S", 3_723.5), ("P1D", 86_400.0), ("P2DT1M", 172_860.0), ("PT0.5S", 0.5)]
        {
            assert_eq!(iso_duration(text), Some(Duration::from_secs_f64(seconds)), "{text}");
        }
        assert_eq!(
            OffsetReset::parse("by_duration:PT1S"),
            OffsetReset::ByDuration(Duration::from_secs(1))
        );
        assert_eq!(
            OffsetReset::parse("by_duration:pt1h"),
            OffsetReset::ByDuration(Duration::from_secs(3_600))
        );
        assert_eq!(OffsetReset::parse("latest"), OffsetReset::Latest);
    }

    #[test]
    fn broker_defaults_apply_unless_the_group_has_its_own() {
        let defaults = [
            ("group.share.auto.offset.reset", "earliest"),
            ("group.share.isolation.level", "read_committed"),
            ("group.share.renew.acknowledge.enable", "false"),
            ("group.errors.deadletterqueue.topic.name", "dlq.all"),
            ("group.errors.deadletterqueue.copy.record.enable", "true"),
        ];
        let defaults = defaults.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let broker =
            BrokerConfig::from_layers(&ConfigLayers::from_static(defaults.into())).unwrap();
        let mut image = MetadataImage::default();
        let resource =
            [("share.auto.offset.reset", "latest"), ("errors.deadletterqueue.topic.name", "")];
        let resource = resource.map(|(key, value)| MetadataRecord::Config {
            resource: ResourceType::Group,
            name: "own".to_owned(),
            key: key.to_owned(),
            value: Some(value.to_owned()),
        });
        image.apply_all(&resource).unwrap();
        let config = ShareGroupConfig::resolve("g", &broker.shares, &image);
        assert_eq!(
            (config.reset, config.isolation, config.renew_enabled),
            (OffsetReset::Earliest, Isolation::ReadCommitted, false)
        );
        let to = DeadLetterTarget {
            topic: "dlq.all".into(),
            copy_records: true,
            is_broker_default: true,
        };
        assert_eq!(config.dead_letters, Some(to));
        let config = ShareGroupConfig::resolve("own", &broker.shares, &image);
        assert_eq!((config.reset, config.dead_letters), (OffsetReset::Latest, None));
    }

    #[test]
    fn config_values_are_case_insensitive() {
        let set = |key: &str, value: &str| MetadataRecord::Config {
            resource: ResourceType::Group,
            name: "g".to_owned(),
            key: key.to_owned(),
            value: Some(value.to_owned()),
        };
        let mut image = MetadataImage::default();
        let records = [
            set("errors.deadletterqueue.topic.name", "dlq.t"),
            set("errors.deadletterqueue.copy.record.enable", "TRUE"),
            set("share.renew.acknowledge.enable", "False"),
        ];
        image.apply_all(&records).unwrap();
        let broker = BrokerConfig::from_layers(&ConfigLayers::default()).unwrap();
        let config = ShareGroupConfig::resolve("g", &broker.shares, &image);
        assert!(!config.renew_enabled && config.dead_letters.unwrap().copy_records);
    }
}
