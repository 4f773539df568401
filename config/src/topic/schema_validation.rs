//! A topic's schema validation settings. Ottla's keys take precedence over Confluent's and Redpanda's.

use crate::error::ConfigError;
use crate::key::Scope;
use crate::layers::Values;
use crate::typed::TypedValues;

/// What Produce requires of a topic's keys and values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SchemaValidation {
    pub key: Option<SchemaRule>,
    pub value: Option<SchemaRule>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SchemaRule {
    pub level: ValidationLevel,
    pub strategy: SubjectStrategy,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValidationLevel {
    /// The schema id must be registered under the subject.
    Id,
    /// The payload must also match that schema.
    Payload,
}

/// How the subject is named.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SubjectStrategy {
    /// `orders-key` or `orders-value`
    Topic,
    /// `com.shop.Order`
    Record,
    /// `orders-com.shop.Order`
    TopicRecord,
}

struct KeyNames {
    level: &'static str,
    switches: [&'static str; 2],
    /// In order of precedence.
    strategies: [&'static str; 3],
}

const KEY: KeyNames = KeyNames {
    level: "ottla.key.schema.validation",
    switches: ["confluent.key.schema.validation", "redpanda.key.schema.id.validation"],
    strategies: [
        "ottla.key.subject.name.strategy",
        "confluent.key.subject.name.strategy",
        "redpanda.key.subject.name.strategy",
    ],
};

const VALUE: KeyNames = KeyNames {
    level: "ottla.value.schema.validation",
    switches: ["confluent.value.schema.validation", "redpanda.value.schema.id.validation"],
    strategies: [
        "ottla.value.subject.name.strategy",
        "confluent.value.subject.name.strategy",
        "redpanda.value.subject.name.strategy",
    ],
};

impl SchemaValidation {
    /// Whether a topic with these valid overrides validates keys or values.
    pub fn is_enabled(overrides: &Values) -> bool {
        matches!(Self::from_typed(TypedValues::new(Scope::Topic, overrides)), Ok(Some(_)))
    }

    pub(super) fn from_typed(typed: TypedValues<'_>) -> Result<Option<Self>, ConfigError> {
        let (key, value) = (rule(typed, &KEY)?, rule(typed, &VALUE)?);
        if key.is_some() && typed.boolean("errors.deadletterqueue.group.enable")? {
            let text = "A dead letter topic cannot validate keys: it would refuse the keys that \
                        the broker generates. Set ottla.key.schema.validation=off.";
            return Err(ConfigError::Rejected(text.to_owned()));
        }
        Ok(key.or(value).map(|_| Self { key, value }))
    }
}

fn rule(typed: TypedValues<'_>, names: &KeyNames) -> Result<Option<SchemaRule>, ConfigError> {
    let [confluent, redpanda] = names.switches;
    let is_switched_on = typed.boolean(confluent)? || typed.boolean(redpanda)?;
    let level = match typed.text(names.level)?.as_str() {
        "payload" => ValidationLevel::Payload,
        "id" => ValidationLevel::Id,
        _ if is_switched_on && !typed.is_set(names.level) => ValidationLevel::Id,
        _ => return Ok(None),
    };
    let name = names.strategies.into_iter().find(|name| typed.is_set(name));
    let class = name.map(|name| typed.text(name)).transpose()?.unwrap_or_default();
    let strategy = match class.rsplit('.').next() {
        Some("RecordNameStrategy") => SubjectStrategy::Record,
        Some("TopicRecordNameStrategy") => SubjectStrategy::TopicRecord,
        _ => SubjectStrategy::Topic,
    };
    Ok(Some(SchemaRule { level, strategy }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(pairs: &[(&str, &str)]) -> Result<Option<SchemaValidation>, ConfigError> {
        let values: Values =
            pairs.iter().map(|&(key, text)| (key.to_owned(), text.to_owned())).collect();
        SchemaValidation::from_typed(TypedValues::new(Scope::Topic, &values))
    }

    #[test]
    fn a_vendors_key_means_id_unless_ottlas_is_set() {
        let value =
            Some(SchemaRule { level: ValidationLevel::Id, strategy: SubjectStrategy::Topic });
        for name in VALUE.switches {
            assert_eq!(resolve(&[(name, "true")]), Ok(Some(SchemaValidation { key: None, value })));
            assert_eq!(resolve(&[(name, "true"), (VALUE.level, "off")]), Ok(None));
        }
    }

    #[test]
    fn a_dead_letter_topic_validates_only_values() {
        let dead_letters = ("errors.deadletterqueue.group.enable", "true");
        assert!(resolve(&[dead_letters, (KEY.level, "id")]).is_err());
        assert!(resolve(&[dead_letters, (VALUE.level, "id")]).is_ok());
    }
}
