//! Parses the arguments of the Kafka-compatible tools, and connects to the cluster that they specify.
//!
//! It defines the syntax (`--name value`, `--name=value`, `-name`) and the options that all tools share.
//! Invariant: an option that is not in a tool's [`Spec`] is an error.

use std::collections::BTreeMap;
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

use ottla_client::Client;
use ottla_config::properties;

use super::error::{ToolError, ToolResult};
use super::output::{err, joined};
use crate::profile::selection;
use crate::settings::{SettingSources, Settings, environment, sources};

const COMMON_VALUES: &str = "bootstrap-server command-config";
const COMMON_FLAGS: &str = "help version";

/// The options of a tool, each list separated by spaces.
#[derive(Debug)]
pub(super) struct Spec {
    pub(super) values: &'static str,
    pub(super) flags: &'static str,
    /// Options whose value may be left out.
    pub(super) optional: &'static str,
    /// Pairs of an alias and the option's main name.
    pub(super) aliases: &'static [(&'static str, &'static str)],
    /// Whether the tool has subcommands.
    pub(super) has_subcommands: bool,
}

impl Spec {
    pub(super) const NONE: Self =
        Self { values: "", flags: "", optional: "", aliases: &[], has_subcommands: false };

    pub(super) fn help(&self) -> String {
        let lists = [
            (COMMON_VALUES, " VALUE"),
            (self.values, " VALUE"),
            (self.optional, " [VALUE]"),
            (self.flags, ""),
        ];
        let lines = lists.iter().flat_map(|(names, value)| {
            names.split_whitespace().map(move |name| format!("  --{name}{value}"))
        });
        format!("Ottla supports these options of Kafka's tool:\n{}", joined(lines, "\n"))
    }
}

fn list_contains(list: &str, name: &str) -> bool {
    list.split_whitespace().any(|known| known == name)
}

#[derive(Debug, Default)]
pub(super) struct Options {
    given: Vec<(String, Option<String>)>,
    pub(super) positionals: Vec<String>,
    /// Whether the tool may change the cluster with these options.
    pub(super) may_change: bool,
}

impl Options {
    pub(super) fn parse(spec: &Spec, arguments: &[String]) -> ToolResult<Self> {
        let mut options = Self::default();
        let mut arguments = arguments.iter().peekable();
        while let Some(argument) = arguments.next() {
            let Some(option) = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-'))
            else {
                if !spec.has_subcommands {
                    // Kafka ignores it too. The argument may be a password, so the warning does not include
                    // it.
                    err("warning: ignoring an argument that belongs to no option");
                }
                options.positionals.push(argument.clone());
                continue;
            };
            let (name, value) = option
                .split_once('=')
                .map_or((option, None), |(name, value)| (name, Some(value.to_owned())));
            let name = spec
                .aliases
                .iter()
                .find(|(alias, _)| *alias == name)
                .map_or(name, |(_, name)| name);
            let value = if list_contains(spec.values, name) || list_contains(COMMON_VALUES, name) {
                let value = value.or_else(|| arguments.next().cloned());
                Some(value.ok_or_else(|| ToolError::usage(format!("--{name} needs a value")))?)
            } else if list_contains(spec.optional, name) {
                value.or_else(|| arguments.next_if(|next| !next.starts_with('-')).cloned())
            } else if name == "zookeeper" {
                return Err(ToolError::usage(
                    "--zookeeper is not supported, because there is no ZooKeeper: give a broker's \
                     address in --bootstrap-server, once that broker runs",
                ));
            } else if !list_contains(spec.flags, name) && !list_contains(COMMON_FLAGS, name) {
                return Err(ToolError::usage(format!(
                    "--{name} is not supported. {}",
                    spec.help()
                )));
            } else if value.is_some() {
                return Err(ToolError::usage(format!("--{name} takes no value")));
            } else {
                None
            };
            options.given.push((name.to_owned(), value));
        }
        Ok(options)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.given.iter().any(|(given, _)| given == name)
    }

    /// The values of an option that may be repeated.
    pub(super) fn values(&self, name: &str) -> Vec<&str> {
        self.given
            .iter()
            .filter(|(given, _)| given == name)
            .filter_map(|(_, value)| value.as_deref())
            .collect()
    }

    pub(super) fn value(&self, name: &str) -> ToolResult<Option<&str>> {
        match self.values(name)[..] {
            [] => Ok(None),
            [value] => Ok(Some(value)),
            _ => Err(ToolError::failed(format!(
                "Found multiple arguments for option {name}, but you asked for only one"
            ))),
        }
    }

    pub(super) fn required(&self, name: &str) -> ToolResult<&str> {
        self.value(name)?
            .ok_or_else(|| ToolError::usage(format!("Missing required argument \"[{name}]\"")))
    }

    pub(super) fn number<T: FromStr>(&self, name: &str) -> ToolResult<Option<T>> {
        self.value(name)?.map(|text| number(name, text)).transpose()
    }

    /// The one option of `list` that is given.
    pub(super) fn one_of(&self, list: &'static str) -> ToolResult<&'static str> {
        let given: Vec<_> = list.split_whitespace().filter(|name| self.has(name)).collect();
        match given[..] {
            [name] => Ok(name),
            _ => Err(ToolError::usage(format!(
                "give exactly one of --{}",
                joined(list.split_whitespace(), ", --")
            ))),
        }
    }

    /// Rejects every option that `action` would ignore.
    pub(super) fn allow_only(&self, action: &str, allowed: &str) -> ToolResult {
        let is_used = |name: &str| {
            name == action || list_contains(allowed, name) || list_contains(COMMON_VALUES, name)
        };
        match self.given.iter().find(|(name, _)| !is_used(name)) {
            Some((name, _)) => {
                Err(ToolError::usage(format!("--{name} cannot be used with --{action}")))
            }
            None => Ok(()),
        }
    }

    /// The properties from the file in the option `file`, overridden by the `KEY=VALUE` pairs of `option`.
    pub(super) fn properties(
        &self,
        file: &str,
        option: &str,
    ) -> ToolResult<BTreeMap<String, String>> {
        let mut all = BTreeMap::new();
        if let Some(path) = self.value(file)? {
            let unreadable = |cause: String| ToolError::usage(format!("--{file} {path}: {cause}"));
            let bytes = std::fs::read(path).map_err(|error| unreadable(error.to_string()))?;
            let read = properties::parse(&bytes).map_err(|error| unreadable(error.to_string()))?;
            for properties::Property { line, name, value, mistake } in read {
                let warn =
                    |cause: &str| err(format!("warning: {path}, line {line}: {name}: {cause}"));
                // A separator may well be `#`.
                if let Some(mistake) = mistake.filter(|_| !value.starts_with('#')) {
                    warn(&mistake.to_string());
                }
                if all.insert(name.clone(), value.clone()).is_some_and(|earlier| earlier != value) {
                    warn("this replaces an earlier line");
                }
            }
        }
        for pair in self.values(option) {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            all.insert(key.to_owned(), value.to_owned());
        }
        Ok(all)
    }

    /// The client's settings; `overrides` are `KEY=VALUE` and win over all others.
    pub(super) fn settings(&self, overrides: Vec<String>) -> ToolResult<Settings> {
        let properties = self.values("command-property").into_iter().map(str::to_owned);
        let options: Vec<String> = properties.chain(overrides).collect();
        let given = SettingSources {
            bootstrap: self.value("bootstrap-server")?,
            options: &options,
            file: self.value("command-config")?.map(Path::new),
            ..SettingSources::default()
        };
        let profile = selection::exported_profile(&environment());
        let resolve = |environment| sources::without_profile(&given, environment);
        let mut settings = sources::for_own_cluster(environment(), profile.as_deref(), resolve)?;
        settings.warnings.iter().for_each(|warning| err(format!("warning: {warning}")));
        settings.profile_fallback =
            selection::fallback(&settings, &environment(), "Kafka's tools ignore profiles");
        if !self.may_change
            && let Some(warning) = settings.allow_fallback()
        {
            err(warning);
        }
        Ok(settings)
    }

    pub(super) async fn client(&self) -> ToolResult<Arc<Client>> {
        connect(&self.settings(Vec::new())?).await
    }
}

pub(super) async fn connect(settings: &Settings) -> ToolResult<Arc<Client>> {
    let options = settings.client_options()?;
    // Kafka's tools wait for a broker that is still starting, and init containers rely on it.
    let deadline = tokio::time::Instant::now() + options.api_timeout;
    let mut has_warned = false;
    loop {
        match Client::connect(options.clone()).await {
            Err(error)
                if error.is_connection_error()
                    && error.hint().is_none()
                    && tokio::time::Instant::now() < deadline =>
            {
                if !std::mem::replace(&mut has_warned, true) {
                    err(format!("warning: {error}; retrying"));
                }
                tokio::time::sleep(std::time::Duration::from_millis(250)).await;
            }
            connected => return Ok(connected.map_err(crate::failure::Failure::from)?),
        }
    }
}

pub(super) fn number<T: FromStr>(option: &str, text: &str) -> ToolResult<T> {
    text.trim()
        .parse()
        .map_err(|_| ToolError::usage(format!("--{option}: '{text}' is not a valid number")))
}

/// The properties of a console tool's reader or formatter. Reading one removes it, so any left are
/// unsupported.
#[derive(Debug)]
pub(super) struct Properties(pub(super) BTreeMap<String, String>);

impl Properties {
    pub(super) fn text(&mut self, key: &str) -> Option<String> {
        self.0.remove(key)
    }

    pub(super) fn text_or(&mut self, key: &str, default: &str) -> String {
        self.text(key).unwrap_or_else(|| default.to_owned())
    }

    pub(super) fn flag(&mut self, key: &str) -> Option<bool> {
        let value = self.text(key)?;
        let parsed = value.trim().to_ascii_lowercase().parse();
        if parsed.is_err() {
            err(format!("warning: {key}={value} counts as false: write true or false"));
        }
        Some(parsed.unwrap_or(false))
    }

    pub(super) fn finish(self) -> ToolResult {
        self.0.keys().next().map_or(Ok(()), |key| {
            Err(ToolError::usage(format!("the property {key} is not supported")))
        })
    }
}
