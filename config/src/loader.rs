//! Loads the static configuration from a file, the environment and the command line, and records each value's
//! origin.
//!
//! The precedence is default < file < environment < `--set`. The loader maps environment variables to keys,
//! resolves placeholders and units, and reports unknown, ignored and invalid settings. It does not open files
//! or read the environment; the caller passes both in.
//!
//! Invariants: no input causes a panic; every value in [`LoadedConfig`] has an origin and passed its key's
//! validation.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use crate::broker::BrokerConfig;
use crate::catalog::{self, OTTLA_PREFIX};
use crate::error::ConfigError;
use crate::key::{ConfigKey, Scope};
use crate::layers::{ConfigLayers, Values};
use crate::properties::{self, ValueMistake};
use crate::providers::{self, Lookup, Providers};
use crate::secret::{RedactedValues, key_part};
use crate::{ignored, listener, units};

mod accounts;
mod environment;
mod jaas_file;
mod java_options;
mod toml;
mod unknown_keys;

pub use jaas_file::client_jaas_config;
pub use java_options::kerberos_file;

/// The sources of a broker's static configuration.
#[derive(Clone, Default)]
pub struct Sources {
    pub file: Option<SourceFile>,
    /// The environment variables as names and values, in any order.
    pub environment: Vec<(String, String)>,
    pub environment_kind: EnvironmentKind,
    /// The `--set` arguments, each `key=value`; a later one overrides an earlier one.
    pub settings: Vec<String>,
    /// Where config providers find their values.
    pub lookup: Lookup,
}

/// Whether the environment is dedicated to the broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum EnvironmentKind {
    /// The environment of a container or service that runs the broker.
    #[default]
    Broker,
    /// A user's shell. Variables for keys that both clients and brokers have are assumed to be meant for a
    /// client application.
    UserShell,
}

/// Omits the values, because it is not yet known which of them are secret.
impl fmt::Debug for Sources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sources").field("file", &self.file).finish_non_exhaustive()
    }
}

/// A configuration file that the caller has read.
#[derive(Clone)]
pub struct SourceFile {
    /// For its extension (`.toml`, otherwise properties) and for messages.
    pub path: PathBuf,
    pub bytes: Vec<u8>,
}

impl fmt::Debug for SourceFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SourceFile").field("path", &self.path).finish_non_exhaustive()
    }
}

/// Where a value was set.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    File {
        path: PathBuf,
        line: usize,
    },
    Environment {
        variable: String,
    },
    /// `--set`.
    CommandLine,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { path, line } => write!(f, "{}:{line}", path.display()),
            Self::Environment { variable } => write!(f, "environment {variable}"),
            Self::CommandLine => write!(f, "--set"),
        }
    }
}

/// The loaded static configuration and its diagnostics.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct LoadedConfig {
    /// The values, with unit suffixes converted to plain numbers.
    pub values: Values,
    /// The origin of each effective value; overridden settings are not recorded.
    pub origins: BTreeMap<String, Origin>,
    /// Informational messages for the user.
    pub notes: Vec<String>,
    /// The values that contained placeholders, as they were written.
    pub unresolved: Values,
    /// Unknown names that look like security or data settings, or like misspelt keys.
    pub unknown: BTreeMap<String, Origin>,
    /// Invalid values of keys that earlier releases ignored. A file that started then still starts.
    pub skipped: Vec<LoadProblem>,
}

impl fmt::Debug for LoadedConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoadedConfig")
            .field("values", &RedactedValues(&self.values))
            .field("origins", &self.origins)
            .field("notes", &self.notes)
            .finish()
    }
}

impl LoadedConfig {
    /// The static layer of a broker.
    pub fn layers(&self) -> ConfigLayers {
        ConfigLayers::from_static(self.with_unknown_names())
    }

    /// Unknown names are kept without their values: DescribeConfigs lists them as Kafka does, which is how
    /// `doctor` finds them.
    fn with_unknown_names(&self) -> Values {
        let mut values = self.values.clone();
        values.extend(self.unknown.keys().map(|name| (name.clone(), String::new())));
        values
    }

    /// One line for each ignored setting that affects security or data, and for each probable mistake.
    pub fn warnings(&self) -> Vec<String> {
        let at = |name: &str, text: String| match self
            .origins
            .get(name)
            .or_else(|| self.unknown.get(name))
        {
            Some(origin) => format!("{origin}: {text}"),
            None => text,
        };
        let found = ignored::warnings(&self.with_unknown_names());
        let mut lines: Vec<String> =
            found.iter().map(|entry| at(&entry.name, entry.to_string())).collect();
        let others =
            self.misspelt().filter(|(name, _)| found.iter().all(|entry| entry.name != *name));
        lines.extend(others.map(|(_, problem)| problem.to_string()));
        lines.extend(
            self.skipped.iter().map(|problem| format!("{problem}; the setting is ignored")),
        );
        lines.extend(
            ignored::unknown_assignors(&self.values).into_iter().map(|(name, text)| at(name, text)),
        );
        lines.extend(
            ignored::controller_keys(&self.values).into_iter().map(|(name, text)| at(name, text)),
        );
        for (name, text) in &self.values {
            let is_secret = resolve_key(name).is_some_and(ResolvedKey::is_secret);
            if is_secret && !self.unresolved.contains_key(name) && has_shell_variable(text) {
                let advice = "contains ${NAME}, which is used literally; to read an environment variable, \
                              write ${env:NAME} and declare the provider in config.providers";
                lines.push(at(name, format!("{name} {advice}")));
            }
        }
        lines
    }

    /// The unknown names in the file that closely resemble a key. They do not stop a broker, as in Kafka.
    pub fn misspelt(&self) -> impl Iterator<Item = (&str, LoadProblem)> {
        let in_file =
            self.unknown.iter().filter(|(_, origin)| matches!(origin, Origin::File { .. }));
        // Bitnami's chart writes `logs.dir` beside it, for Java's own log.
        let has_log_dir =
            self.values.contains_key("log.dir") || self.values.contains_key("log.dirs");
        let in_file = in_file.filter(move |(name, _)| !has_log_dir || *name != "logs.dir");
        in_file.filter_map(|(name, origin)| {
            let sentence = unknown_keys::did_you_mean(name, &ignored::intended_key(name)?);
            Some((name.as_str(), LoadProblem { origin: origin.clone(), sentence }))
        })
    }

    /// Builds the typed configuration from these values.
    ///
    /// # Errors
    /// Some values conflict. The error includes the origins of the keys that it names.
    pub fn broker_config(&self) -> Result<BrokerConfig, ConfigConflict> {
        BrokerConfig::from_layers(&self.layers()).map_err(|error| {
            let sentence = error.to_string();
            let is_named = |name: &str| {
                sentence
                    .split(|c: char| !is_name_character(c))
                    .any(|word| word.trim_end_matches('.') == name)
            };
            let named = self.origins.iter().filter(|(name, _)| is_named(name));
            let set_at = named.map(|(name, origin)| (name.clone(), origin.clone())).collect();
            ConfigConflict { error, set_at }
        })
    }
}

/// Whether a template variable such as `${PASSWORD}` or `${ env:PASSWORD }` was left unexpanded.
fn has_shell_variable(text: &str) -> bool {
    let is_part = |c: char| is_name_character(c) || matches!(c, ' ' | ':' | '/');
    let is_name = |name: &str| !name.is_empty() && name.chars().all(is_part);
    text.split("${").skip(1).any(|rest| rest.split_once('}').is_some_and(|(name, _)| is_name(name)))
}

fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_')
}

/// Values that are valid individually but conflict with each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigConflict {
    pub error: ConfigError,
    /// The keys that the error message names, with their origins. Keys left at their default are omitted.
    pub set_at: Vec<(String, Origin)>,
}

impl fmt::Display for ConfigConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.error)?;
        for (name, origin) in &self.set_at {
            write!(f, "\n  {name} is set at {origin}")?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigConflict {}

/// One error message and the origin of the setting that caused it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{origin}: {sentence}")]
pub struct LoadProblem {
    pub origin: Origin,
    pub sentence: String,
}

/// All problems found while loading, so that the user can fix them in one pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadError {
    pub problems: Vec<LoadProblem>,
}

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, problem) in self.problems.iter().enumerate() {
            if index > 0 {
                writeln!(f)?;
            }
            write!(f, "{problem}")?;
        }
        Ok(())
    }
}

impl std::error::Error for LoadError {}

/// An unvalidated name and value from one source.
#[derive(Clone, PartialEq, Eq)]
struct Setting {
    name: String,
    text: String,
    origin: Origin,
    mistake: Option<ValueMistake>,
}

impl fmt::Debug for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Setting").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Loads the sources, from lowest to highest precedence.
///
/// # Errors
/// Every unknown name, invalid value and syntax error, each with its origin.
pub fn load(sources: &Sources) -> Result<LoadedConfig, LoadError> {
    let mut loader = Loader::default();
    if let Some(file) = &sources.file {
        match read_file(file) {
            Ok(settings) => settings.into_iter().for_each(|setting| loader.add(setting)),
            Err(problem) => loader.problems.push(problem),
        }
        if !loader.foreign_keys.is_empty() {
            let (path, names) = (file.path.display(), loader.foreign_keys.join(", "));
            let note =
                format!("{path}: ignored, as neither Ottla nor Apache Kafka 4.4 has them: {names}");
            loader.notes.push(note);
        }
    }
    let environment = environment::read(&sources.environment, sources.environment_kind);
    loader.notes.extend(environment.note());
    loader.unknown.extend(environment.unknown);
    loader.problems.extend(environment.problems);
    environment.settings.into_iter().for_each(|setting| loader.add(setting));
    for text in &sources.settings {
        match parse_set_argument(text) {
            Ok(setting) => loader.add(setting),
            Err(problem) => loader.problems.push(problem),
        }
    }
    loader.resolve_placeholders(sources.lookup);
    let mut loaded = loader.finish()?;
    if sources.environment_kind == EnvironmentKind::Broker {
        let java = java_options::JavaOptions::of_broker(sources);
        accounts::derive(&mut loaded, sources, &java);
        java.report_ignored(&mut loaded, sources.lookup);
    }
    Ok(loaded)
}

fn read_file(file: &SourceFile) -> Result<Vec<Setting>, LoadProblem> {
    let is_toml = file.path.extension().is_some_and(|e| e.eq_ignore_ascii_case("toml"));
    if is_toml { toml::read(file) } else { read_properties(file) }
}

fn read_properties(file: &SourceFile) -> Result<Vec<Setting>, LoadProblem> {
    let properties = properties::parse(&file.bytes).map_err(|error| {
        let origin = file_origin(&file.path, error.line);
        LoadProblem { origin, sentence: error.sentence }
    })?;
    let setting = |property: properties::Property| {
        let origin = file_origin(&file.path, property.line);
        Setting { name: property.name, text: property.value, origin, mistake: property.mistake }
    };
    Ok(properties.into_iter().map(setting).collect())
}

fn parse_set_argument(text: &str) -> Result<Setting, LoadProblem> {
    let Some((name, value)) = text.split_once('=') else {
        let sentence = format!("`{}` has no value; write --set key=value", key_part(text));
        return Err(LoadProblem { origin: Origin::CommandLine, sentence });
    };
    let origin = Origin::CommandLine;
    // In `key:pass=word` the name would hold a part of the password.
    let name = if resolve_key(name.trim()).is_some() {
        name.trim().to_owned()
    } else {
        key_part(name.trim())
    };
    Ok(Setting { name, text: value.to_owned(), origin, mistake: None })
}

#[derive(Default)]
struct Loader {
    values: Values,
    origins: BTreeMap<String, Origin>,
    notes: Vec<String>,
    problems: Vec<LoadProblem>,
    /// Unknown names in the file that appear to be meant for other software.
    foreign_keys: Vec<String>,
    unresolved: Values,
    unknown: BTreeMap<String, Origin>,
    skipped: Vec<LoadProblem>,
}

impl Loader {
    fn add(&mut self, setting: Setting) {
        let Some(key) = resolve_key(&setting.name) else {
            match unknown_keys::rejection_reason(&setting.name, &setting.origin) {
                Some(sentence) => self.reject(setting.origin, sentence),
                None if unknown_keys::is_suspicious(&setting.name)
                    || ignored::intended_key(&setting.name).is_some() =>
                {
                    self.unknown.insert(setting.name, setting.origin);
                }
                None => self.foreign_keys.push(setting.name),
            }
            return;
        };
        if let Some(mistake) = &setting.mistake {
            let (name, origin) = (&setting.name, &setting.origin);
            if !mistake.is_certain() {
                self.notes.push(format!("{origin}: {name}: {mistake}"));
            } else if !key.is_secret() {
                let sentence = format!("{name}: {mistake}");
                self.reject(setting.origin, sentence);
                return;
            }
        }
        self.unresolved.remove(&setting.name);
        if providers::has_placeholder(&setting.text) && !providers::is_provider_key(&setting.name) {
            // A later source may still override the value or declare its provider.
            self.origins.insert(setting.name.clone(), setting.origin);
            self.unresolved.insert(setting.name, setting.text);
            return;
        }
        match key.normalize(&setting.text) {
            Ok(text) => {
                self.origins.insert(setting.name.clone(), setting.origin);
                self.values.insert(setting.name, text);
            }
            Err(sentence) if catalog::ottla_group_default(&setting.name).is_some() => {
                self.skipped.push(LoadProblem { origin: setting.origin, sentence });
            }
            Err(sentence) => self.reject(setting.origin, sentence),
        }
    }

    fn resolve_placeholders(&mut self, lookup: Lookup) {
        for (name, written) in self.unresolved.clone() {
            let (Some(key), Some(origin)) = (resolve_key(&name), self.origins.get(&name).cloned())
            else {
                continue;
            };
            // The key's own message would repeat the resolved value.
            let invalid = |_| {
                format!(
                    "{name}: the value that its placeholder resolves to is not valid for this key"
                )
            };
            let resolved = Providers(&self.values).resolve(&written, lookup);
            let resolved = resolved.map_err(|cause| format!("{name}: {cause}"));
            match resolved.and_then(|text| key.normalize(&text).map_err(invalid)) {
                Ok(text) => drop(self.values.insert(name, text)),
                Err(sentence) => self.reject(origin, sentence),
            }
            // A variable that a placeholder reads is not ignored.
            for placeholder in providers::placeholders(&written) {
                let read = Origin::Environment { variable: placeholder.key.to_owned() };
                self.unknown.retain(|_, origin| *origin != read);
            }
        }
    }

    fn reject(&mut self, origin: Origin, sentence: String) {
        self.problems.push(LoadProblem { origin, sentence });
    }

    fn finish(mut self) -> Result<LoadedConfig, LoadError> {
        if !self.problems.is_empty() {
            return Err(LoadError { problems: self.problems });
        }
        self.notes.extend(notes_without_effect(&self.origins, &self.values));
        self.derive_listeners();
        let Self { values, origins, notes, unresolved, unknown, skipped, .. } = self;
        Ok(LoadedConfig { values, origins, notes, unresolved, unknown, skipped })
    }

    /// If only `advertised.listeners` is set, listens on the same ports, as Kafka's container images do.
    fn derive_listeners(&mut self) {
        const ADVERTISED: &str = "advertised.listeners";
        let derived =
            self.values.get(ADVERTISED).and_then(|text| listener::derive_from_advertised(text));
        if let (Some(listeners), false) = (derived, self.values.contains_key("listeners")) {
            let origin = self.origins.get(ADVERTISED).cloned();
            self.origins.extend(origin.map(|origin| ("listeners".to_owned(), origin)));
            self.values.insert("listeners".to_owned(), listeners);
        }
    }
}

/// The key that a setting's name refers to.
#[derive(Debug, Clone, Copy)]
enum ResolvedKey {
    Broker(&'static ConfigKey),
    /// A `listener.name.…` override of this key.
    Listener(&'static ConfigKey),
    Plugin,
}

fn resolve_key(name: &str) -> Option<ResolvedKey> {
    let broker = catalog::lookup(Scope::Broker, name).map(ResolvedKey::Broker);
    broker
        .or_else(|| catalog::listener_override(name).map(ResolvedKey::Listener))
        .or_else(|| catalog::is_plugin_key(name).then_some(ResolvedKey::Plugin))
}

impl ResolvedKey {
    /// Converts a unit suffix to a plain number and validates the value.
    fn normalize(self, text: &str) -> Result<String, String> {
        let (key, text) = match self {
            Self::Broker(key) => (key, units::to_plain_number(key, text)?),
            Self::Listener(base) => (base, text.to_owned()),
            Self::Plugin => return Ok(text.to_owned()),
        };
        key.parse(&text).map_err(|error| error.to_string())?;
        Ok(text)
    }

    /// Whether the value may be a secret, in which any characters may be intentional.
    fn is_secret(self) -> bool {
        match self {
            Self::Broker(key) | Self::Listener(key) => key.kind.is_sensitive(),
            Self::Plugin => true,
        }
    }
}

/// One note for each ignored setting that does not warrant a warning.
fn notes_without_effect(origins: &BTreeMap<String, Origin>, values: &Values) -> Vec<String> {
    origins
        .iter()
        .filter(|(name, _)| ignored::warning_for_name(name, values).is_none())
        .filter_map(|(name, origin)| {
            let reason = ignored::reason_without_effect(name, values)?;
            Some(format!("{origin}: {name} has no effect in Ottla: {reason}"))
        })
        .collect()
}

/// The origin for a line of a file.
fn file_origin(path: &Path, line: usize) -> Origin {
    Origin::File { path: path.to_owned(), line }
}

#[cfg(test)]
mod tests;
