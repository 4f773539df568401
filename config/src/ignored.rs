//! Finds configured settings that Ottla ignores, and classifies their impact.
//!
//! The startup log, `config check` and `doctor` share this classification. It uses only names and non-secret
//! values, so a DescribeConfigs response is enough input. It never rejects a setting.
//!
//! Invariant: an ignored setting that affects security or data is a [`Warning`], never only a note.

use std::fmt;

use crate::catalog::{self, reason};
use crate::key::{ConfigKey, Effect, Impact, Scope};
use crate::layers::Values;
use crate::providers::{self, Providers};
use crate::tiered_storage::plugin;

mod combinations;
mod unknown;

pub use combinations::warning_for_dynamic;
pub use unknown::intended_key;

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

/// The topic keys that [`warning_for_key`] can warn of.
pub fn topic_keys() -> impl Iterator<Item = &'static ConfigKey> {
    catalog::keys(Scope::Topic).filter(
        |key| matches!(key.effect, Effect::Ignored { reason } if reason.impact != Impact::None),
    )
}

/// The warning that one broker setting gets regardless of the listeners.
pub(crate) fn warning_for_name(name: &str, values: &Values) -> Option<Warning> {
    let warning =
        |impact, reason: &str| Warning { name: name.to_owned(), impact, reason: reason.to_owned() };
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
