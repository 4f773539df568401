//! What holds for a share group: its own settings before those of the broker.
//!
//! Owns: the keys of groups as share partitions use them, and where a group begins that has not begun yet.
//! Never: the times of members (`coordinator::group`).

use std::sync::Arc;
use std::time::Duration;

use ottla_config::sharing::ShareConfig;
use ottla_coordinator::metadata::{ConfigResource, MetadataImage, ResourceType};
use ottla_protocol::model::{Timestamp, TopicName};
use ottla_replication::partition::Isolation;
use ottla_share::partition::Limits;

/// See the [module](self).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupRules {
    pub limits: Limits,
    pub isolation: Isolation,
    /// Whether members may keep records for longer.
    pub renews: bool,
    /// Where what nobody accepts goes.
    pub dead_letters: Option<DeadLetters>,
    reset: Reset,
}

/// Where a group's dead letters go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetters {
    pub topic: TopicName,
    /// With the record, and not only with what became of it.
    pub copies: bool,
    /// The group has not named the topic itself.
    pub is_broker_default: bool,
}

/// Where a group begins (`share.auto.offset.reset`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reset {
    Earliest,
    Latest,
    /// With what is not older.
    Back(Duration),
}

/// The first record of a group in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    First,
    /// Behind all that are there.
    End,
    /// The first of this time or later.
    Since(Timestamp),
}

impl Reset {
    fn parse(text: &str) -> Self {
        match text {
            "earliest" => Self::Earliest,
            text => match text.strip_prefix("by_duration:").and_then(iso_duration) {
                Some(span) => Self::Back(span),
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

impl GroupRules {
    pub(super) fn of(group: &str, broker: &ShareConfig, image: &MetadataImage) -> Self {
        let own = ConfigResource::new(ResourceType::Group, group);
        let text = |key: &str| image.config(&own, key).map(str::trim);
        let number = |key: &str, default: i64| {
            text(key).and_then(|text| text.parse().ok()).unwrap_or(default)
        };
        let is = |key: &str, default: bool| {
            text(key).map_or(default, |text| text.eq_ignore_ascii_case("true"))
        };
        let lock = i64::try_from(broker.lock.as_millis()).unwrap_or(i64::MAX);
        let lock = number("share.record.lock.duration.ms", lock);
        let deliveries = number("share.delivery.count.limit", i64::from(broker.deliveries_max));
        let own_topic = text("errors.deadletterqueue.topic.name");
        let dead_letters = own_topic.unwrap_or(&broker.dead_letters.default_topic);
        let dead_letters = Some(dead_letters).filter(|of| !of.is_empty());
        Self {
            limits: Limits {
                locks_max: number("share.partition.max.record.locks", broker.locks_max),
                deliveries_max: i16::try_from(deliveries).unwrap_or(i16::MAX),
                lock: Duration::from_millis(lock.unsigned_abs()),
                dead_letters: dead_letters.is_some(),
            },
            isolation: match text("share.isolation.level").unwrap_or(&broker.isolation_level) {
                level if level.eq_ignore_ascii_case("read_committed") => Isolation::ReadCommitted,
                _ => Isolation::ReadUncommitted,
            },
            renews: is("share.renew.acknowledge.enable", broker.renew_enabled),
            dead_letters: dead_letters.map(|topic| DeadLetters {
                topic: Arc::from(topic),
                copies: is(
                    "errors.deadletterqueue.copy.record.enable",
                    broker.dead_letters.copy_records,
                ),
                is_broker_default: own_topic.is_none(),
            }),
            reset: Reset::parse(text("share.auto.offset.reset").unwrap_or(&broker.offset_reset)),
        }
    }

    /// Where a group begins that has not begun in a partition.
    pub(super) fn start(&self, now: Timestamp) -> Start {
        match self.reset {
            Reset::Earliest => Start::First,
            Reset::Latest => Start::End,
            Reset::Back(span) => {
                let span = i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
                Start::Since(Timestamp(now.get().saturating_sub(span)))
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
        assert_eq!(Reset::parse("by_duration:PT1S"), Reset::Back(Duration::from_secs(1)));
        assert_eq!(Reset::parse("by_duration:pt1h"), Reset::Back(Duration::from_secs(3_600)));
        assert_eq!(Reset::parse("latest"), Reset::Latest);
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
        let own =
            [("share.auto.offset.reset", "latest"), ("errors.deadletterqueue.topic.name", "")];
        let own = own.map(|(key, value)| MetadataRecord::Config {
            resource: ResourceType::Group,
            name: "own".to_owned(),
            key: key.to_owned(),
            value: Some(value.to_owned()),
        });
        image.apply_all(&own).unwrap();
        let rules = GroupRules::of("g", &broker.shares, &image);
        assert_eq!(
            (rules.reset, rules.isolation, rules.renews),
            (Reset::Earliest, Isolation::ReadCommitted, false)
        );
        let to = DeadLetters { topic: "dlq.all".into(), copies: true, is_broker_default: true };
        assert_eq!(rules.dead_letters, Some(to));
        let rules = GroupRules::of("own", &broker.shares, &image);
        assert_eq!((rules.reset, rules.dead_letters), (Reset::Latest, None));
    }

    #[test]
    fn what_is_true_may_be_written_in_capitals() {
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
        let rules = GroupRules::of("g", &broker.shares, &image);
        assert!(!rules.renews && rules.dead_letters.unwrap().copies);
    }
}
