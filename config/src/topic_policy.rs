//! The rules in `ottla.topic.policy`: their syntax, and whether a topic's name and values obey them.
//!
//! The controller, `doctor` and `mirror check` share this module. It does not know which topics exist.
//! Invariant: a rule with an unknown field or key is refused, because it would restrict nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ottla_regex::{Charset, Regex, Syntax};
use serde::Deserialize;
use serde_json::Number;

use crate::catalog;
use crate::key::{ConfigKey, Scope};
use crate::value::{Kind, split_list};

type Values = BTreeMap<String, String>;

pub const KEY: &str = "ottla.topic.policy";

const PATTERN_BYTES_MAX: usize = 1 << 20;
/// Brokers create these for themselves.
const INTERNAL_TOPICS: [&str; 4] =
    ["__consumer_offsets", "__transaction_state", "__share_group_state", "_schemas"];
/// With these keys, and their `local.` forms, a negative value means no limit.
const RETENTION_KEYS: [&str; 2] = ["retention.ms", "retention.bytes"];

/// All rules that match a topic apply to it.
#[derive(Debug, Default)]
pub struct TopicPolicy {
    rules: Vec<Rule>,
    audit_topic: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    name: String,
    /// The topics that the rule is for; by default all.
    topics: Option<Pattern>,
    /// What their names must match.
    require: Option<Pattern>,
    partitions: Option<Limit>,
    replicas: Option<Limit>,
    #[serde(default)]
    configs: BTreeMap<String, Limit>,
}

#[derive(Debug, Deserialize)]
#[serde(try_from = "String")]
struct Pattern {
    text: String,
    regex: Regex,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Limit {
    min: Option<Number>,
    max: Option<Number>,
    #[serde(rename = "in")]
    one_of: Option<Vec<Allowed>>,
}

/// A value, written as a JSON string, number or boolean.
#[derive(Debug, Deserialize)]
#[serde(from = "serde_json::Value")]
struct Allowed(String);

/// The facts about a topic to check. What is left out is not checked.
#[derive(Clone, Copy, Debug, Default)]
pub struct TopicFacts<'a> {
    pub checks_name: bool,
    pub partitions: Option<usize>,
    pub replicas: Option<usize>,
    /// The effective values, defaults included.
    pub configs: Option<&'a Values>,
    /// The effective values before a change. Those that stay the same are not checked.
    pub previous_configs: Option<&'a Values>,
}

impl<'a> TopicFacts<'a> {
    #[must_use]
    pub const fn whole(partitions: usize, replicas: Option<usize>, configs: &'a Values) -> Self {
        Self {
            checks_name: true,
            partitions: Some(partitions),
            replicas,
            configs: Some(configs),
            previous_configs: None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Topic '{topic}' violates the policy rule '{rule}': {}.", problems.join("; "))]
pub struct Violation {
    pub topic: String,
    pub rule: String,
    /// Each with the value and the limit.
    pub problems: Vec<String>,
}

impl TopicPolicy {
    /// The policy in a node's effective settings.
    ///
    /// # Errors
    /// The first mistake in the rules.
    pub fn from_settings(settings: &Values) -> Result<Self, String> {
        let text = |key| settings.get(key).map_or("", |text: &String| text.trim());
        let audit_topic = text("ottla.audit.log").strip_prefix("topic:").map(str::to_owned);
        Ok(Self { audit_topic, ..Self::parse(text(KEY))? })
    }

    /// # Errors
    /// The first mistake in the rules.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        if !text.starts_with('[') {
            return Err("write a JSON list of rules; kafka-configs keeps its square brackets only with --add-config-file".to_owned());
        }
        let mut rules: Vec<Rule> = serde_json::from_str(text)
            .map_err(|error| format!("it is not a JSON list of rules: {error}"))?;
        let mut names = BTreeSet::new();
        for rule in &mut rules {
            if rule.name.trim().is_empty() || !names.insert(rule.name.clone()) {
                return Err(format!("the rule name {:?} is empty or used twice", rule.name));
            }
            rule.validate().map_err(|cause| format!("rule {:?}: {cause}", rule.name))?;
        }
        Ok(Self { rules, audit_topic: None })
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// One entry for each rule that the topic breaks.
    #[must_use]
    pub fn violations(&self, topic: &str, facts: &TopicFacts<'_>) -> Vec<Violation> {
        if INTERNAL_TOPICS.contains(&topic) || self.audit_topic.as_deref() == Some(topic) {
            return Vec::new();
        }
        let applies =
            |rule: &&Rule| rule.topics.as_ref().is_none_or(|topics| topics.regex.is_match(topic));
        let broken = self.rules.iter().filter(applies).filter_map(|rule| {
            let problems = rule.problems(topic, facts);
            (!problems.is_empty()).then(|| Violation {
                topic: topic.to_owned(),
                rule: rule.name.clone(),
                problems,
            })
        });
        broken.collect()
    }
}

/// One line for each broken rule: its first violation, and the other topics that break it.
#[must_use]
pub fn summarize(violations: &[Violation]) -> Vec<String> {
    const NAMES_MAX: usize = 20;
    let mut by_rule: BTreeMap<&str, Vec<&Violation>> = BTreeMap::new();
    for violation in violations {
        by_rule.entry(&violation.rule).or_default().push(violation);
    }
    let line = |(first, others): (&&Violation, &[&Violation])| {
        let names =
            Vec::from_iter(others.iter().take(NAMES_MAX).map(|other| &*other.topic)).join(", ");
        match others.len() {
            0 => first.to_string(),
            1..=NAMES_MAX => format!("{first} The rule is also violated by {names}."),
            count => format!(
                "{first} The rule is also violated by {names} and {} more.",
                count - NAMES_MAX
            ),
        }
    };
    by_rule.values().filter_map(|all| all.split_first()).map(line).collect()
}

impl Rule {
    /// Also rewrites allowed values as DescribeConfigs shows them.
    fn validate(&mut self) -> Result<(), String> {
        if self.require.is_none()
            && self.partitions.is_none()
            && self.replicas.is_none()
            && self.configs.is_empty()
        {
            return Err("it needs require, partitions, replicas or configs".to_owned());
        }
        for (name, limit) in
            [("partitions", &mut self.partitions), ("replicas", &mut self.replicas)]
        {
            limit.iter_mut().try_for_each(|limit| {
                if limit.max.as_ref().and_then(Number::as_f64).is_some_and(|max| max < 1.0) {
                    return Err(format!("the max of {name} is below 1; leave it out for no limit"));
                }
                limit.validate(&crate::key::topic(name, Kind::Int).at_least(1))
            })?;
        }
        for (name, limit) in &mut self.configs {
            let key = catalog::lookup(Scope::Topic, name).ok_or_else(|| {
                let hint = catalog::nearest_name(Scope::Topic, name)
                    .map(|near| format!("; did you mean {near}?"));
                format!("there is no topic config {name}{}", hint.unwrap_or_default())
            })?;
            limit.validate(key)?;
        }
        Ok(())
    }

    fn problems(&self, topic: &str, facts: &TopicFacts<'_>) -> Vec<String> {
        let unmatched =
            self.require.as_ref().filter(|name| facts.checks_name && !name.regex.is_match(topic));
        let mut problems =
            Vec::from_iter(unmatched.map(|name| format!("its name must match `{}`", name.text)));
        for (name, limit, count) in [
            ("the number of partitions", &self.partitions, facts.partitions),
            ("the replication factor", &self.replicas, facts.replicas),
        ] {
            problems.extend(
                limit
                    .as_ref()
                    .zip(count)
                    .and_then(|(limit, count)| limit.problem(name, &count.to_string())),
            );
        }
        let Some(configs) = facts.configs else { return problems };
        for (name, limit) in &self.configs {
            let value = effective(configs, name);
            if facts.previous_configs.is_none_or(|previous| effective(previous, name) != value) {
                problems.extend(limit.problem(name, value));
            }
        }
        problems
    }
}

fn effective<'a>(configs: &'a Values, name: &str) -> &'a str {
    // DescribeConfigs omits some keys while they are unset.
    let value = configs
        .get(name)
        .map(String::as_str)
        .or_else(|| catalog::lookup(Scope::Topic, name)?.default);
    match (name.strip_prefix("local."), value.unwrap_or_default()) {
        (Some(total), "-2") => effective(configs, total),
        (_, value) => value,
    }
}

/// `None` if the text is not a number.
fn magnitude(name: &str, text: &impl fmt::Display) -> Option<f64> {
    let number = text.to_string().parse::<f64>().ok().filter(|number| !number.is_nan())?;
    let is_unlimited = number < 0.0 && RETENTION_KEYS.contains(&name.trim_start_matches("local."));
    Some(if is_unlimited { f64::INFINITY } else { number })
}

impl Limit {
    fn validate(&mut self, key: &ConfigKey) -> Result<(), String> {
        let name = key.name;
        let is_number = matches!(key.kind, Kind::Short | Kind::Int | Kind::Long | Kind::Double);
        match (&self.min, &self.max, &self.one_of) {
            (None, None, None) => return Err(format!("{name} needs min, max or in")),
            (_, _, Some(values)) if values.is_empty() => {
                return Err(format!("{name} has an empty list"));
            }
            (Some(_), ..) | (_, Some(_), _) if !is_number => {
                return Err(format!("{name} is not a number: use in"));
            }
            (Some(min), Some(max), _) if magnitude(name, min) > magnitude(name, max) => {
                return Err(format!("the min of {name} is above its max"));
            }
            _ => {}
        }
        for Allowed(text) in self.one_of.iter_mut().flatten() {
            *text = key.parse(text).map_err(|error| error.to_string())?.text();
        }
        Ok(())
    }

    fn problem(&self, name: &str, value: &str) -> Option<String> {
        let number = magnitude(name, &value);
        let limit = match self {
            Self { min: Some(min), .. } if number < magnitude(name, min) => {
                format!("the minimum is {min}")
            }
            Self { max: Some(max), .. } if number.is_none() || number > magnitude(name, max) => {
                format!("the maximum is {max}")
            }
            Self { one_of: Some(all), .. } if !is_allowed(name, value, all) => {
                format!(
                    "it must be one of {:?}",
                    Vec::from_iter(all.iter().map(|allowed| &allowed.0))
                )
            }
            _ => return None,
        };
        let shown = if value.is_empty() { "empty" } else { value };
        let note = if number == Some(f64::INFINITY) { " (unlimited)" } else { "" };
        Some(format!("{name} is {shown}{note}, but {limit}"))
    }
}

/// A list must have the same items as an allowed value, in any order.
fn is_allowed(name: &str, value: &str, all: &[Allowed]) -> bool {
    let is_list = catalog::lookup(Scope::Topic, name).is_some_and(|key| key.kind == Kind::List);
    let items = |text| BTreeSet::from_iter(split_list(text));
    all.iter().any(|Allowed(text)| text == value || (is_list && items(text) == items(value)))
}

impl TryFrom<String> for Pattern {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match ottla_regex::compile(&text, Syntax::Java, Charset::Ascii, PATTERN_BYTES_MAX) {
            Ok(_) if text.is_empty() => Err("an empty pattern matches no topic".to_owned()),
            Ok(regex) => Ok(Self { text, regex }),
            Err(error) => Err(format!("the pattern `{text}` is invalid ({error})")),
        }
    }
}

impl From<serde_json::Value> for Allowed {
    fn from(value: serde_json::Value) -> Self {
        Self(value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    }
}

#[cfg(test)]
mod tests;
