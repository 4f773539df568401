//! `ottla config`: reads and changes the configs of topics, brokers and groups.
//!
//! This file has the arguments, and the code that alters configs, which `topic set` uses too. The cluster
//! reports which keys exist; there is no list of them here.
//! Invariant: the current values are read before a change, so that the report shows the old and the new
//! value.

mod explain;
mod list;
mod server;
mod set;

use clap::{Args, Subcommand};
use ottla_client::Client;
use ottla_client::admin::ApplyMode;
use ottla_client::configs::{self, Change, ConfigEntry, Resource};
use ottla_config::key::Scope;
use ottla_config::secret::{is_sensitive, key_part, redacted};
use ottla_config::{catalog, ignored, units};
use serde::Serialize;

use crate::context::{Context, DryRun};
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::select::item_failure;
use crate::{rows, suggest};

/// The placeholder for a sensitive value.
const REDACTED: &str = "(secret)";

pub(crate) const CHANGE_COLUMNS: &[Column] = &[
    Column::text("RESOURCE", "resource"),
    Column::text("NAME", "name"),
    Column::text("KEY", "key"),
    Column::text("BEFORE", "before"),
    Column::text("AFTER", "after"),
];

#[derive(Subcommand, Debug)]
pub(crate) enum ConfigCommand {
    /// Show settings by key
    Get(list::GetArgs),
    /// Change settings
    Set(set::SetArgs),
    /// Reset settings to their defaults
    Unset(set::UnsetArgs),
    /// Show all settings of a topic, broker or group; without one, list all known keys offline
    #[command(visible_alias = "ls")]
    List(list::ListArgs),
    /// Show a setting's documentation, its value, and where the value comes from
    Explain(explain::ExplainArgs),
    /// Show a server's effective configuration, and where each value comes from
    Show(server::ShowArgs),
    /// Validate a server's configuration file; exit code 3 when it is invalid
    Check(server::CheckArgs),
}

impl ConfigCommand {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Get(_) => "config get",
            Self::Set(_) => "config set",
            Self::Unset(_) => "config unset",
            Self::List(_) => "config list",
            Self::Explain(_) => "config explain",
            Self::Show(_) => "config show",
            Self::Check(_) => "config check",
        }
    }

    pub(crate) const fn columns(&self) -> &'static [Column] {
        match self {
            Self::Get(_) | Self::List(_) => list::COLUMNS,
            Self::Set(_) | Self::Unset(_) => CHANGE_COLUMNS,
            Self::Explain(_) => explain::COLUMNS,
            Self::Show(_) => server::COLUMNS,
            Self::Check(_) => server::NOTE_COLUMNS,
        }
    }

    pub(crate) async fn run(&self, context: &Context) -> Result<Report, Failure> {
        match self {
            Self::Get(args) => list::run_get(context, args).await,
            Self::Set(args) => set::run(context, args).await,
            Self::Unset(args) => set::run_unset(context, args).await,
            Self::List(args) => list::run(context, args).await,
            Self::Explain(args) => explain::run(context, args).await,
            Self::Show(args) => Ok(server::show(args)),
            Self::Check(args) => Ok(server::check(args)),
        }
    }
}

/// The resource whose configs a command reads or changes.
#[derive(Args, Clone, Debug)]
#[group(required = true, multiple = false)]
pub(crate) struct Target {
    /// A topic's settings
    #[arg(long)]
    topic: Option<String>,
    /// A broker's settings, by id; `default` selects the cluster-wide defaults
    #[arg(long)]
    broker: Option<String>,
    /// A consumer group's settings
    #[arg(long)]
    group: Option<String>,
}

impl Target {
    const fn scope(&self) -> Scope {
        match (&self.topic, &self.group) {
            (Some(_), _) => Scope::Topic,
            (None, Some(_)) => Scope::Group,
            (None, None) => Scope::Broker,
        }
    }

    pub(crate) fn resource(&self) -> Result<Resource, Failure> {
        if let Some(topic) = &self.topic {
            return Ok(Resource::Topic(topic.clone()));
        }
        if let Some(group) = &self.group {
            return Ok(Resource::Group(group.clone()));
        }
        match self.broker.as_deref() {
            None | Some("default") => Ok(Resource::Broker(None)),
            Some(id) => {
                let invalid = || Failure::usage(format!("--broker {id}: write an id, or default"));
                Ok(Resource::Broker(Some(id.parse().map_err(|_| invalid())?)))
            }
        }
    }
}

/// Parses `KEY=VALUE`.
pub(crate) fn parse_assignment(text: &str) -> Result<(String, String), Failure> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => {
            Ok((key.trim().to_owned(), value.to_owned()))
        }
        _ => Err(Failure::usage(format!("\"{}\": write KEY=VALUE", key_part(text)))),
    }
}

/// Parses a topic's `KEY=VALUE`, whose value may have a unit.
pub(crate) fn parse_topic_setting(text: &str) -> Result<(String, String), Failure> {
    let (key, value) = parse_assignment(text)?;
    let value = expand_unit(Scope::Topic, &key, value)?;
    Ok((key, value))
}

fn expand_unit(scope: Scope, key: &str, value: String) -> Result<String, Failure> {
    units::expand_setting(scope, key, value).map_err(Failure::usage)
}

/// Parses `KEY=VALUE`, `KEY+=VALUE` and `KEY-=VALUE`.
pub(crate) fn parse_changes(
    scope: Scope,
    texts: &[String],
) -> Result<Vec<(String, Change)>, Failure> {
    texts
        .iter()
        .map(|text| {
            let (key, value) = parse_assignment(text)?;
            Ok(if let Some(key) = key.strip_suffix('+') {
                (key.to_owned(), Change::Append(value))
            } else if let Some(key) = key.strip_suffix('-') {
                (key.to_owned(), Change::Subtract(value))
            } else {
                let value = expand_unit(scope, &key, value)?;
                (key, Change::Set(value))
            })
        })
        .collect()
}

#[derive(Serialize, Debug, PartialEq, Eq)]
struct ChangeItem {
    resource: &'static str,
    name: String,
    key: String,
    before: Option<String>,
    /// `None` means the default value.
    after: Option<String>,
}

/// Changes settings of resources and reports each key's value before and after.
pub(crate) async fn apply_changes(
    client: &Client,
    command: &'static str,
    resources: &[Resource],
    changes: &[(String, Change)],
    dry_run: DryRun,
) -> Result<Report, Failure> {
    let effect = if dry_run.dry_run { ApplyMode::ValidateOnly } else { ApplyMode::Apply };
    let (mut items, mut failures, mut notes) = (Vec::new(), Vec::new(), Vec::new());
    for resource in resources {
        let title = failure_target(resource);
        let before = match configs::describe(client, resource).await {
            Ok(entries) => entries,
            Err(error) => {
                failures.push(item_failure(&title, error));
                continue;
            }
        };
        if let Some(failure) = check_unset_keys(resource, changes, &before) {
            failures.push(failure);
            continue;
        }
        let result = match configs::alter(client, resource, changes, effect).await {
            Ok(result) => result,
            Err(error) => {
                failures.push(item_failure(&title, error));
                continue;
            }
        };
        if result.code.is_none() {
            notes.extend(no_effect_warnings(resource, changes, &before));
            notes.extend(not_set_notes(resource, changes, &before));
            if matches!(resource, Resource::Broker(_)) {
                let set = changes.iter().filter(|(_, change)| matches!(change, Change::Set(_)));
                notes.extend(set.filter_map(|(key, _)| misspelling_warning(key)));
            }
            items.extend(changes.iter().map(|(key, change)| {
                let current = before.iter().find(|entry| entry.name == *key);
                item(resource, key, change, current)
            }));
        } else {
            let failure = Failure::rejected(title, result.code, result.message.as_deref());
            let hint = read_only_hint(&failure).or_else(|| suggest_key(changes, &before));
            failures.push(match hint {
                Some(hint) => failure.fix(hint),
                None => failure,
            });
        }
    }
    let mut report = Report::table(command, CHANGE_COLUMNS, rows::from_items(&items));
    report.dry_run = dry_run.dry_run;
    report.notes = notes;
    Ok(report.with_errors(failures))
}

/// Apache Kafka's documentation of keys does not mention Ottla.
fn is_from_ottla(entries: &[ConfigEntry]) -> bool {
    entries
        .iter()
        .any(|entry| entry.documentation.as_ref().is_some_and(|text| text.contains("Ottla")))
}

/// Warnings for new values that affect security or data and have no effect. Apache Kafka gets none.
fn no_effect_warnings(
    resource: &Resource,
    changes: &[(String, Change)],
    entries: &[ConfigEntry],
) -> Vec<String> {
    let is_ottla = is_from_ottla(entries);
    let warnings = changes.iter().filter(|_| is_ottla).filter_map(|(name, change)| {
        let Change::Set(value) = change else { return None };
        let key = match resource {
            Resource::Topic(_) => catalog::lookup(Scope::Topic, name),
            Resource::Group(_) => catalog::lookup(Scope::Group, name),
            Resource::Broker(_) => catalog::broker_key(name),
            Resource::BrokerLogger(_) => None,
        };
        ignored::warning_for_key(key?, value)
    });
    warnings.map(|warning| format!("warning: {}: {warning}", resource.title())).collect()
}

/// A broker stores any unknown key, as in Kafka, so a typo would pass unnoticed.
fn misspelling_warning(key: &str) -> Option<String> {
    if catalog::is_plugin_key(key) || catalog::broker_key(key).is_some() {
        return None;
    }
    let hint = catalog::nearest_name(Scope::Broker, key)
        .map_or_else(String::new, |nearest| format!("; did you mean {nearest}?"));
    Some(format!("warning: this release has no setting {key}{hint}"))
}

/// The resource's name in an error. A bare broker id would be unclear, so brokers get their full title.
fn failure_target(resource: &Resource) -> String {
    match resource {
        Resource::Broker(_) | Resource::BrokerLogger(_) => resource.title(),
        Resource::Topic(name) | Resource::Group(name) => name.clone(),
    }
}

/// A failure if a change unsets an unknown key, which a broker would report as success. The cluster-wide
/// broker defaults cannot be checked, because they list only the keys that are set.
fn check_unset_keys(
    resource: &Resource,
    changes: &[(String, Change)],
    entries: &[ConfigEntry],
) -> Option<Failure> {
    if matches!(resource, Resource::Broker(None)) {
        return None;
    }
    // A broker does not list a listener's key while it ignores the stored value.
    let is_known = |key: &str| {
        entries.iter().any(|entry| entry.name == key)
            || matches!(resource, Resource::Broker(_)) && catalog::broker_key(key).is_some()
    };
    let (key, _) =
        changes.iter().find(|(key, change)| matches!(change, Change::Delete) && !is_known(key))?;
    let message = format!("there is no setting {key}");
    let failure = Failure::item(failure_target(resource), "UNKNOWN_CONFIG", message);
    let names = entries.iter().map(|entry| entry.name.as_str());
    Some(match suggest::did_you_mean(key, names) {
        Some(hint) => failure.fix(hint),
        None => failure,
    })
}

/// The fix for read-only keys. Their error has no code of its own, but Kafka and Ottla word it alike.
fn read_only_hint(failure: &Failure) -> Option<String> {
    let (_, refused) = failure.message.split_once("Cannot update these configs dynamically")?;
    let hint = "set them in the broker's startup configuration, and restart the broker";
    let replacements: Vec<String> = refused
        .split(['[', ']', '(', ')', ',', ' '])
        .filter_map(|key| dynamic_synonym(key).map(|name| format!("{name} instead of {key}")))
        .collect();
    Some(if replacements.is_empty() {
        hint.to_owned()
    } else {
        format!("at run time, use {}; or {hint}", replacements.join(", "))
    })
}

/// Another name of a broker key, under which it can change without a restart.
fn dynamic_synonym(key: &str) -> Option<&str> {
    catalog::synonyms(key).into_iter().find(|name| {
        *name != key && catalog::broker_key(name).is_some_and(|known| !known.needs_restart())
    })
}

/// A suggestion for the first changed key that the resource does not have.
fn suggest_key(changes: &[(String, Change)], entries: &[ConfigEntry]) -> Option<String> {
    let names = || entries.iter().map(|entry| entry.name.as_str());
    // Ottla's own keys are listed only once they are set.
    let is_unlisted = |key: &str| {
        key.starts_with("ottla.") && ottla_config::catalog::lookup(Scope::Topic, key).is_some()
    };
    let unknown =
        changes.iter().find(|(key, _)| !is_unlisted(key) && names().all(|name| name != key))?;
    suggest::did_you_mean(&unknown.0, names())
}

fn item(
    resource: &Resource,
    key: &str,
    change: &Change,
    current: Option<&ConfigEntry>,
) -> ChangeItem {
    let before = current.and_then(|entry| entry.value.clone());
    let list = |value: &Option<String>| -> Vec<String> {
        let text = value.as_deref().unwrap_or_default();
        text.split(',').filter(|part| !part.is_empty()).map(str::to_owned).collect()
    };
    let after = match change {
        Change::Delete => current.and_then(|entry| default_value(entry, resource)),
        _ if is_secret(resource, key, current) => Some(REDACTED.to_owned()),
        Change::Set(value) => Some(redacted(key, value)),
        Change::Append(value) => {
            let mut parts = list(&before);
            for added in value.split(',') {
                if !parts.iter().any(|part| part == added) {
                    parts.push(added.to_owned());
                }
            }
            Some(parts.join(","))
        }
        Change::Subtract(value) => {
            let removed: Vec<&str> = value.split(',').collect();
            let mut parts = list(&before);
            parts.retain(|part| !removed.contains(&part.as_str()));
            Some(parts.join(","))
        }
    };
    ChangeItem {
        resource: resource.kind(),
        name: resource.name(),
        key: key.to_owned(),
        before,
        after,
    }
}

/// Whether a value must be redacted. If the cluster describes the config, its sensitive flag decides.
/// Otherwise the name decides, because a broker key may belong to a listener or a plugin.
fn is_secret(resource: &Resource, key: &str, current: Option<&ConfigEntry>) -> bool {
    let is_broker = matches!(resource, Resource::Broker(_));
    current.map_or_else(|| is_broker && is_sensitive(key), |entry| entry.sensitive)
}

/// The value that applies once the resource's override is removed: the next synonym.
fn default_value(entry: &ConfigEntry, resource: &Resource) -> Option<String> {
    let rest = entry.synonyms.iter().find(|synonym| synonym.source != own_source(resource));
    rest.and_then(|synonym| synonym.value.clone())
}

/// The source of a value that is set on the resource itself.
const fn own_source(resource: &Resource) -> &'static str {
    match resource {
        Resource::Topic(_) => "DYNAMIC_TOPIC_CONFIG",
        Resource::Group(_) => "DYNAMIC_GROUP_CONFIG",
        Resource::Broker(Some(_)) => "DYNAMIC_BROKER_CONFIG",
        Resource::Broker(None) => "DYNAMIC_DEFAULT_BROKER_CONFIG",
        Resource::BrokerLogger(_) => "DYNAMIC_BROKER_LOGGER_CONFIG",
    }
}

/// A note for each key that is unset although the resource has no override for it.
fn not_set_notes(
    resource: &Resource,
    changes: &[(String, Change)],
    entries: &[ConfigEntry],
) -> Vec<String> {
    let source = own_source(resource);
    let is_set =
        |key: &str| entries.iter().any(|entry| entry.name == key && entry.source == source);
    // A broker lists no stored value that it ignores.
    let state = if matches!(resource, Resource::Broker(_)) { "in effect" } else { "set" };
    changes
        .iter()
        .filter(|(key, change)| matches!(change, Change::Delete) && !is_set(key))
        .map(|(key, _)| format!("{}: no override of {key} was {state}", resource.title()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_client::configs::Synonym;

    #[test]
    fn changes_parse_and_predict_the_result() {
        let texts = ["a=1", "b+=x,y", "b-=x", "c="].map(str::to_owned);
        let changes = parse_changes(Scope::Topic, &texts).expect("valid");
        assert_eq!(changes[1], ("b".to_owned(), Change::Append("x,y".to_owned())));
        assert_eq!(changes[3], ("c".to_owned(), Change::Set(String::new())));
        let synonym = |source, value: &str| Synonym {
            name: "b".to_owned(),
            value: Some(value.to_owned()),
            source,
        };
        let entry = ConfigEntry {
            name: "b".to_owned(),
            value: Some("x,z".to_owned()),
            source: "DYNAMIC_TOPIC_CONFIG",
            read_only: false,
            sensitive: false,
            kind: "LIST",
            synonyms: vec![synonym("DYNAMIC_TOPIC_CONFIG", "x,z"), synonym("DEFAULT_CONFIG", "d")],
            documentation: None,
        };
        let topic = Resource::Topic("t".to_owned());
        let after = |change: &Change| item(&topic, "b", change, Some(&entry)).after;
        assert_eq!(after(&changes[1].1).as_deref(), Some("x,z,y"));
        assert_eq!(after(&changes[2].1).as_deref(), Some("z"));
        assert_eq!(after(&Change::Delete).as_deref(), Some("d"));
        let set = Change::Set("hidden".to_owned());
        let shown = |resource: &Resource, key: &str, entry: Option<&ConfigEntry>| {
            item(resource, key, &set, entry).after == Some("hidden".to_owned())
        };
        let broker = Resource::Broker(Some(1));
        for key in ["listener.name.a.ssl.keystore.password", "ssl.key.password", "rsm.config.a"] {
            assert!(!shown(&broker, key, None), "{key}");
        }
        assert!(shown(&broker, "num.io.threads", None) && shown(&topic, "b", Some(&entry)));
        let secret = ConfigEntry { sensitive: true, ..entry.clone() };
        assert!(!shown(&topic, "b", Some(&secret)));
        let invalid = [("bb".to_owned(), Change::Delete)];
        assert_eq!(suggest_key(&invalid, &[entry]).as_deref(), Some("did you mean \"b\"?"));
        assert!(parse_changes(Scope::Topic, &["nothing".to_owned()]).is_err());
    }

    #[test]
    fn a_misspelled_broker_key_gets_a_warning() {
        assert!(misspelling_warning("ottla.balanse").unwrap().ends_with("ottla.balance?"));
        assert!(misspelling_warning("log.retension.ms").unwrap().ends_with("log.retention.ms?"));
        assert!(misspelling_warning("xyz").unwrap().ends_with("has no setting xyz"));
        for key in [
            "ottla.balance",
            "leader.replication.throttled.rate",
            "listener.name.a.ssl.key.password",
            "rsm.config.a",
        ] {
            assert_eq!(misspelling_warning(key), None);
        }
    }

    #[test]
    fn every_byte_rate_takes_a_unit() {
        let expand = |key: &str| expand_unit(Scope::Broker, key, "1MiB".to_owned()).unwrap();
        for key in [
            "follower.replication.throttled.rate",
            "leader.replication.throttled.rate",
            "replica.alter.log.dirs.io.max.bytes.per.second",
            "ottla.balance.bytes.per.second",
        ] {
            assert_eq!(expand(key), "1048576", "{key}");
        }
        assert_eq!(expand("max.connection.creation.rate"), "1MiB", "it counts connections");
    }
}
