//! Finds configured settings that Ottla ignores, and classifies their impact.
//!
//! The startup log, `config check` and `doctor` share this classification. It uses only names and non-secret
//! values, so a DescribeConfigs response is enough input. It never rejects a setting.
//!
//! Invariant: an ignored setting that affects security or data is a [`Warning`], never only a note.

use std::fmt;
use std::path::Path;

use crate::catalog::{self, reason};
use crate::key::{ConfigKey, Effect, Impact, Scope};
use crate::layers::Values;
use crate::providers::{self, Providers};
use crate::security::is_built_in_authorizer;
use crate::tiered_storage::plugin;
use crate::topic_policy;
use crate::value::split_list;

mod combinations;
mod unknown;

pub use combinations::warning_for_dynamic;
pub use unknown::intended_key;
pub(crate) use unknown::java_property;

const METADATA_DIR: &str = "metadata.log.dir";

/// An ignored setting that affects security or data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    pub name: String,
    pub impact: Impact,
    pub reason: String,
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let affected = if self.impact == Impact::Data { "data" } else { "security" };
        write!(f, "{} affects {affected} but has no effect in Ottla: {}", self.name, self.reason)
    }
}

/// The warnings for a broker's settings.
#[must_use]
pub fn warnings(values: &Values) -> Vec<Warning> {
    let mut all: Vec<Warning> =
        values.keys().filter_map(|name| warning_for_name(name, values)).collect();
    for warning in combinations::warnings(values) {
        if all.iter().all(|known| known.name != warning.name) {
            all.push(warning);
        }
    }
    all
}

/// The keys that only the active controller applies in full, if a node that is no controller sets them. Each
/// comes with its warning.
pub(crate) fn controller_keys(values: &Values) -> Vec<(&'static str, String)> {
    const POLICY: &str =
        "applies only if the controllers have it too; `ottla config set` sets it for all nodes";
    const NEW_TOPICS: &str = "on a broker applies only to automatically created topics, as in Kafka; \
                              other new topics get the controllers' value, so set it there";
    let is_only_broker = values.get("process.roles").is_some_and(|roles| roles.trim() == "broker");
    let keys = [
        (topic_policy::KEY, POLICY),
        ("num.partitions", NEW_TOPICS),
        ("default.replication.factor", NEW_TOPICS),
    ];
    // Kafka's sample file and installers spell out this default, which the controllers have too.
    let is_chosen = |name: &str| {
        values.get(name).is_some_and(|text| (name, text.trim()) != ("num.partitions", "1"))
    };
    let set = keys.into_iter().filter(|(name, _)| is_only_broker && is_chosen(name));
    set.map(|(name, text)| (name, format!("{name} {text}"))).collect()
}

/// The warning for one value of a key, of any scope.
#[must_use]
pub fn warning_for_key(key: &ConfigKey, text: &str) -> Option<Warning> {
    let Effect::Ignored { reason } = key.effect else { return None };
    let same = |other: &str| other.eq_ignore_ascii_case(text.trim());
    let behaves_as_asked = match reason.satisfied_by {
        [] => same(key.default.unwrap_or_default()),
        values => values.iter().copied().any(same),
    };
    (reason.impact != Impact::None && !behaves_as_asked).then(|| Warning {
        name: key.name.to_owned(),
        impact: reason.impact,
        reason: reason.text.to_owned(),
    })
}

/// Each key that lists a custom assignor class, with a warning.
pub(crate) fn unknown_assignors(values: &Values) -> Vec<(&'static str, String)> {
    const BUILT_IN: [(&str, &[&str]); 2] = [
        (
            "group.consumer.assignors",
            &["uniform", "range", "assignor.UniformAssignor", "assignor.RangeAssignor"],
        ),
        ("group.streams.assignors", &["sticky", "streams.assignor.StickyTaskAssignor"]),
    ];
    let warnings = BUILT_IN.into_iter().filter_map(|(key, known)| {
        let mut names = split_list(values.get(key)?);
        names.retain(|name| {
            !known.contains(&name.trim_start_matches("org.apache.kafka.coordinator.group."))
        });
        let names = (!names.is_empty()).then(|| names.join(", "))?;
        Some((
            key,
            format!("{key} has {names}, which no group can use: {}", reason::JAVA_CLASSES.text),
        ))
    });
    warnings.collect()
}

/// One line for each setting of a mirror's source that guards something, and would not apply on a node with
/// the settings `own`. Each line starts with the key.
#[must_use]
pub fn lost_in_migration(source: &Values, own: &Values) -> Vec<String> {
    // How the source's brokers log in to each other does not concern its clients.
    let known = source.keys().filter(|name| catalog::broker_key(name).is_some());
    let warnings = known
        .filter_map(|name| warning_for_name(name, source))
        .filter(|one| one.reason != reason::LOGIN.text);
    let mut lines = Vec::from_iter(warnings.map(|warning| warning.to_string()));
    lines.extend(unknown_assignors(source).into_iter().map(|(_, line)| line));
    let authorizer = source
        .get("authorizer.class.name")
        .filter(|class| !class.is_empty() && !is_built_in_authorizer(class));
    lines.extend(
        authorizer
            .map(|class| format!("authorizer.class.name is {class}, but Ottla applies only ACLs")),
    );
    let is_set =
        |values: &Values| values.get(topic_policy::KEY).is_some_and(|rules| !rules.is_empty());
    if is_set(source) && !is_set(own) {
        lines.push(format!("{} is not copied, and this cluster has none", topic_policy::KEY));
    }
    lines
}

/// The topic keys that [`warning_for_key`] can warn of.
pub fn topic_keys() -> impl Iterator<Item = &'static ConfigKey> {
    catalog::keys(Scope::Topic).filter(
        |key| matches!(key.effect, Effect::Ignored { reason } if reason.impact != Impact::None),
    )
}

/// Whether `metadata.log.dir` asks for what Ottla does anyway.
fn has_metadata_in_first_log_dir(values: &Values) -> bool {
    let dirs = values.get("log.dirs").or_else(|| values.get("log.dir"));
    let first = dirs.and_then(|dirs| dirs.split(',').next()).map(|dir| Path::new(dir.trim()));
    first.is_some() && first == values.get(METADATA_DIR).map(Path::new)
}

/// The warning that one broker setting gets regardless of the listeners.
pub(crate) fn warning_for_name(name: &str, values: &Values) -> Option<Warning> {
    let warning =
        |impact, reason: &str| Warning { name: name.to_owned(), impact, reason: reason.to_owned() };
    if name == METADATA_DIR && has_metadata_in_first_log_dir(values) {
        return None;
    }
    if let Some(key) = catalog::broker_key(name) {
        let found = warning_for_key(key, values.get(name).map_or("", String::as_str))?;
        return Some(warning(found.impact, &found.reason));
    }
    if name == unknown::ZOOKEEPER && combinations::is_cluster(values) {
        return None;
    }
    if !catalog::is_plugin_key(name) {
        return unknown::warning(name);
    }
    let text = reason_without_effect(name, values)?;
    let impact = match name {
        _ if providers::is_provider_key(name) => Impact::Security,
        // The credentials of a Kafka client that Ottla does not need.
        _ if name.starts_with("rlmm.config.") => Impact::None,
        _ => unknown::impact(name),
    };
    (impact != Impact::None).then(|| warning(impact, text))
}

/// Why a key of the catalog or of a plugin has no effect; `None` if it has one.
pub(crate) fn reason_without_effect(name: &str, values: &Values) -> Option<&'static str> {
    match catalog::broker_key(name).map(|key| key.effect) {
        Some(Effect::Used) => None,
        Some(Effect::Ignored { reason }) => Some(reason.text),
        None if plugin::is_supported(name) || Providers(values).reads(name) => None,
        None if providers::is_provider_key(name) => Some(
            "only the class and param.allowlist.pattern or param.allowed.paths of Kafka's three \
             config providers are read, for the aliases in config.providers.",
        ),
        None => Some(reason::JAVA_CLASSES.text),
    }
}

#[cfg(test)]
mod tests;
