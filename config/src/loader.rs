//! From files, environment and command line to one map of values, each with its origin.
//!
//! Owns: the order default < file < environment < `--set`, names of environment variables, placeholders,
//! units, and the sentences for what is unknown, ignored or wrong.
//! Never: opens a file or reads the environment; the caller passes both in.
//! Invariants: no input panics; every value in [`Loaded`] has an origin and passed its key's check.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use crate::broker::BrokerConfig;
use crate::catalog::{self, OTTLA_PREFIX};
use crate::error::ConfigError;
use crate::key::{ConfigKey, Scope};
use crate::layers::{ConfigLayers, Values};
use crate::properties::{self, Slip};
use crate::providers::{self, Lookup, Providers};
use crate::secret::{Shown, key_part};
use crate::{ignored, listener, units};

mod environment;
mod names;
mod toml;

/// Everything that configures a broker at start.
#[derive(Clone, Default)]
pub struct Sources {
    pub file: Option<SourceFile>,
    /// Names and values of the environment, in any order.
    pub environment: Vec<(String, String)>,
    pub environment_of: EnvironmentOf,
    /// Texts of `--set`, each `key=value`; a later one wins.
    pub settings: Vec<String>,
    /// Where config providers find their values.
    pub lookup: Lookup,
}

/// Whose settings an environment holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum EnvironmentOf {
    /// The broker's: that of a container or a service.
    #[default]
    Broker,
    /// A person's shell: what clients and brokers both have is there for an application.
    Person,
}

/// Without the texts: nobody has told yet which of them are secret.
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

/// The outcome of loading.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Loaded {
    /// Texts without units.
    pub values: Values,
    /// Where each of them was set; the winner only.
    pub origins: BTreeMap<String, Origin>,
    /// What a user should know and nothing is wrong with.
    pub notes: Vec<String>,
    /// The values that contained placeholders, as they were written.
    pub unresolved: Values,
    /// Unknown names that look like security or data settings, or like misspelt keys.
    pub unknown: BTreeMap<String, Origin>,
    /// Invalid values of keys that earlier releases ignored. A file that started then still starts.
    pub skipped: Vec<LoadProblem>,
}

impl fmt::Debug for Loaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Loaded")
            .field("values", &Shown(&self.values))
            .field("origins", &self.origins)
            .field("notes", &self.notes)
            .finish()
    }
}

impl Loaded {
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
        let mut lines: Vec<String> = found.iter().map(|it| at(&it.name, it.to_string())).collect();
        let others = self.misspelt().filter(|(name, _)| found.iter().all(|it| it.name != *name));
        lines.extend(others.map(|(_, problem)| problem.to_string()));
        lines.extend(
            self.skipped.iter().map(|problem| format!("{problem}; the setting is ignored")),
        );
        for (name, text) in &self.values {
            let is_secret = key_of(name).is_some_and(KeyOf::is_secret);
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
        in_file.filter_map(|(name, origin)| {
            let sentence = names::did_you_mean(name, &ignored::intended_key(name)?);
            Some((name.as_str(), LoadProblem { origin: origin.clone(), sentence }))
        })
    }

    /// The typed configuration of these values.
    ///
    /// # Errors
    /// Values that do not go together, and where those that are named were set.
    pub fn broker_config(&self) -> Result<BrokerConfig, RefusedConfig> {
        BrokerConfig::from_layers(&self.layers()).map_err(|error| {
            let sentence = error.to_string();
            let is_named = |name: &str| {
                sentence
                    .split(|c: char| !is_name_character(c))
                    .any(|word| word.trim_end_matches('.') == name)
            };
            let named = self.origins.iter().filter(|(name, _)| is_named(name));
            let set_at = named.map(|(name, origin)| (name.clone(), origin.clone())).collect();
            RefusedConfig { error, set_at }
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

/// Values that are fine alone and not together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedConfig {
    pub error: ConfigError,
    /// The keys that the sentence names, and where they were set; defaults are left out.
    pub set_at: Vec<(String, Origin)>,
}

impl fmt::Display for RefusedConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.error)?;
        for (name, origin) in &self.set_at {
            write!(f, "\n  {name} is set at {origin}")?;
        }
        Ok(())
    }
}

impl std::error::Error for RefusedConfig {}

/// One thing wrong, and where.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{origin}: {sentence}")]
pub struct LoadProblem {
    pub origin: Origin,
    pub sentence: String,
}

/// All that is wrong, so that it can be mended at once.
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

/// A key as a source names it.
#[derive(Clone, PartialEq, Eq)]
struct Setting {
    name: String,
    text: String,
    origin: Origin,
    slip: Option<Slip>,
}

impl fmt::Debug for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Setting").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Reads the sources in their order.
///
/// # Errors
/// Every unknown name, refused value and syntax error, each with its place.
pub fn load(sources: &Sources) -> Result<Loaded, LoadError> {
    let mut loading = Loading::default();
    if let Some(file) = &sources.file {
        match read_file(file) {
            Ok(settings) => settings.into_iter().for_each(|setting| loading.add(setting)),
            Err(problem) => loading.problems.push(problem),
        }
        if !loading.strangers.is_empty() {
            let (path, names) = (file.path.display(), loading.strangers.join(", "));
            let note =
                format!("{path}: ignored, as neither Ottla nor Apache Kafka 4.4 has them: {names}");
            loading.notes.push(note);
        }
    }
    let environment = environment::read(&sources.environment, sources.environment_of);
    loading.notes.extend(environment.note());
    loading.unknown.extend(environment.unknown);
    loading.problems.extend(environment.problems);
    environment.settings.into_iter().for_each(|setting| loading.add(setting));
    for text in &sources.settings {
        match command_line(text) {
            Ok(setting) => loading.add(setting),
            Err(problem) => loading.problems.push(problem),
        }
    }
    loading.resolve_placeholders(sources.lookup);
    loading.finish()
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
        Setting { name: property.name, text: property.value, origin, slip: property.slip }
    };
    Ok(properties.into_iter().map(setting).collect())
}

fn command_line(text: &str) -> Result<Setting, LoadProblem> {
    let Some((name, value)) = text.split_once('=') else {
        let sentence = format!("`{}` has no value; write --set key=value", key_part(text));
        return Err(LoadProblem { origin: Origin::CommandLine, sentence });
    };
    let origin = Origin::CommandLine;
    // In `key:pass=word` the name would hold a part of the password.
    let name =
        if key_of(name.trim()).is_some() { name.trim().to_owned() } else { key_part(name.trim()) };
    Ok(Setting { name, text: value.to_owned(), origin, slip: None })
}

#[derive(Default)]
struct Loading {
    values: Values,
    origins: BTreeMap<String, Origin>,
    notes: Vec<String>,
    problems: Vec<LoadProblem>,
    /// Names in the file that no key has and nobody meant for us.
    strangers: Vec<String>,
    unresolved: Values,
    unknown: BTreeMap<String, Origin>,
    skipped: Vec<LoadProblem>,
}

impl Loading {
    fn add(&mut self, setting: Setting) {
        let Some(key) = key_of(&setting.name) else {
            match names::refusal(&setting.name, &setting.origin) {
                Some(sentence) => self.refuse(setting.origin, sentence),
                None if names::is_suspicious(&setting.name)
                    || ignored::intended_key(&setting.name).is_some() =>
                {
                    self.unknown.insert(setting.name, setting.origin);
                }
                None => self.strangers.push(setting.name),
            }
            return;
        };
        if let Some(slip) = &setting.slip {
            let (name, origin) = (&setting.name, &setting.origin);
            if !slip.is_certain() {
                self.notes.push(format!("{origin}: {name}: {slip}"));
            } else if !key.is_secret() {
                let sentence = format!("{name}: {slip}");
                self.refuse(setting.origin, sentence);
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
        match key.text(&setting.text) {
            Ok(text) => {
                self.origins.insert(setting.name.clone(), setting.origin);
                self.values.insert(setting.name, text);
            }
            Err(sentence) if catalog::own_group_default(&setting.name).is_some() => {
                self.skipped.push(LoadProblem { origin: setting.origin, sentence });
            }
            Err(sentence) => self.refuse(setting.origin, sentence),
        }
    }

    fn resolve_placeholders(&mut self, lookup: Lookup) {
        for (name, written) in self.unresolved.clone() {
            let (Some(key), Some(origin)) = (key_of(&name), self.origins.get(&name).cloned())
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
            match resolved.and_then(|text| key.text(&text).map_err(invalid)) {
                Ok(text) => drop(self.values.insert(name, text)),
                Err(sentence) => self.refuse(origin, sentence),
            }
            // A variable that a placeholder reads is not ignored.
            for placeholder in providers::placeholders(&written) {
                let read = Origin::Environment { variable: placeholder.key.to_owned() };
                self.unknown.retain(|_, origin| *origin != read);
            }
        }
    }

    fn refuse(&mut self, origin: Origin, sentence: String) {
        self.problems.push(LoadProblem { origin, sentence });
    }

    fn finish(mut self) -> Result<Loaded, LoadError> {
        if !self.problems.is_empty() {
            return Err(LoadError { problems: self.problems });
        }
        self.notes.extend(notes_without_effect(&self.origins, &self.values));
        self.derive_listeners();
        let Self { values, origins, notes, unresolved, unknown, skipped, .. } = self;
        Ok(Loaded { values, origins, notes, unresolved, unknown, skipped })
    }

    /// Whoever only says what clients are told means the same ports here, as in images of Kafka.
    fn derive_listeners(&mut self) {
        const ADVERTISED: &str = "advertised.listeners";
        let derived = self.values.get(ADVERTISED).and_then(|text| listener::of_advertised(text));
        if let (Some(listeners), false) = (derived, self.values.contains_key("listeners")) {
            let origin = self.origins.get(ADVERTISED).cloned();
            self.origins.extend(origin.map(|origin| ("listeners".to_owned(), origin)));
            self.values.insert("listeners".to_owned(), listeners);
        }
    }
}

/// What a name stands for.
#[derive(Debug, Clone, Copy)]
enum KeyOf {
    Broker(&'static ConfigKey),
    /// `listener.name.…`, over this key.
    Listener(&'static ConfigKey),
    Plugin,
}

fn key_of(name: &str) -> Option<KeyOf> {
    let broker = catalog::lookup(Scope::Broker, name).map(KeyOf::Broker);
    broker
        .or_else(|| catalog::listener_override(name).map(KeyOf::Listener))
        .or_else(|| catalog::is_plugin_key(name).then_some(KeyOf::Plugin))
}

impl KeyOf {
    /// The text without units, if the key takes it.
    fn text(self, text: &str) -> Result<String, String> {
        let (key, text) = match self {
            Self::Broker(key) => (key, units::without_unit(key, text)?),
            Self::Listener(base) => (base, text.to_owned()),
            Self::Plugin => return Ok(text.to_owned()),
        };
        key.parse(&text).map_err(|error| error.to_string())?;
        Ok(text)
    }

    /// Any text may be meant.
    fn is_secret(self) -> bool {
        match self {
            Self::Broker(key) | Self::Listener(key) => key.kind.is_sensitive(),
            Self::Plugin => true,
        }
    }
}

/// One line for each set key that does nothing here and is not worth a warning.
fn notes_without_effect(origins: &BTreeMap<String, Origin>, values: &Values) -> Vec<String> {
    origins
        .iter()
        .filter(|(name, _)| ignored::of_name(name, values).is_none())
        .filter_map(|(name, origin)| {
            let reason = ignored::reason_without_effect(name, values)?;
            Some(format!("{origin}: {name} has no effect in Ottla: {reason}"))
        })
        .collect()
}

/// Line and text of every setting, for tests and for `config check`.
fn file_origin(path: &Path, line: usize) -> Origin {
    Origin::File { path: path.to_owned(), line }
}

#[cfg(test)]
mod tests;
