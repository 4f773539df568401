//! Resolves the placeholders of Kafka's config providers (KIP-297, KIP-421): `${env:NAME}`,
//! `${file:PATH:KEY}` and `${dir:PATH:FILE}`.
//!
//! Implements the three providers that ship with Kafka, and their allowlists. The environment and files are
//! read only through the caller's [`Lookup`].
//!
//! Invariants: no error contains a resolved value; a resolved value is not scanned for placeholders again.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use ottla_regex::{Charset, Syntax};

use crate::properties;
use crate::value::split_list;

/// The key that lists the aliases. The keys of each provider begin with it.
pub const KEY: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider";
const ALLOWLIST: &str = "param.allowlist.pattern";
const ALLOWED_PATHS: &str = "param.allowed.paths";
const PATTERN_BYTES_MAX: usize = 10 << 20;

/// Access to the environment and the file system.
#[derive(Clone, Copy, Debug)]
pub struct Lookup {
    pub variable: fn(&str) -> Option<String>,
    pub read: fn(&Path) -> Result<Vec<u8>, String>,
    /// The absolute path without `..` and symbolic links.
    pub real_path: fn(&Path) -> Result<PathBuf, String>,
}

/// Finds no variable and no file.
impl Default for Lookup {
    fn default() -> Self {
        const NO_FILES: &str = "an embedded broker resolves no placeholders";
        Self {
            variable: |_| None,
            read: |_| Err(NO_FILES.to_owned()),
            real_path: |_| Err(NO_FILES.to_owned()),
        }
    }
}

/// One `${alias:[path:]key}` in a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placeholder<'a> {
    pub alias: &'a str,
    path: &'a str,
    pub key: &'a str,
    range: Range<usize>,
}

/// The placeholders of a value, in order.
pub fn placeholders(text: &str) -> impl Iterator<Item = Placeholder<'_>> {
    let mut end = 0;
    text.match_indices("${").filter_map(move |(start, _)| {
        if start < end {
            return None;
        }
        let (inner, _) = text[start + 2..].split_once('}')?;
        let (alias, rest) = inner.split_once(':')?;
        let is_name = |c: char| c.is_alphanumeric() || matches!(c, '.' | '-' | '_');
        if alias.is_empty() || !alias.chars().all(is_name) {
            return None;
        }
        let (path, key) = rest.split_once(':').unwrap_or(("", rest));
        end = start + inner.len() + 3;
        Some(Placeholder { alias, path, key, range: start..end })
    })
}

/// Whether the value contains a placeholder.
#[must_use]
pub fn has_placeholder(text: &str) -> bool {
    placeholders(text).next().is_some()
}

/// Whether the key configures providers. Such keys are never resolved themselves.
#[must_use]
pub fn is_provider_key(name: &str) -> bool {
    name.strip_prefix(KEY).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Env,
    File,
    Directory,
}

impl Class {
    fn from_name(name: &str) -> Option<Self> {
        match name.trim().rsplit_once('.')? {
            // Strimzi's class preceded Kafka's and behaves the same.
            (PACKAGE | "io.strimzi.kafka", "EnvVarConfigProvider") => Some(Self::Env),
            (PACKAGE, "FileConfigProvider") => Some(Self::File),
            (PACKAGE, "DirectoryConfigProvider") => Some(Self::Directory),
            _ => None,
        }
    }

    const fn parameter(self) -> &'static str {
        match self {
            Self::Env => ALLOWLIST,
            Self::File | Self::Directory => ALLOWED_PATHS,
        }
    }
}

/// The providers that a configuration declares.
#[derive(Clone, Copy)]
pub struct Providers<'a>(pub &'a BTreeMap<String, String>);

impl std::fmt::Debug for Providers<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Providers").field(&self.aliases()).finish()
    }
}

impl Providers<'_> {
    fn aliases(self) -> Vec<String> {
        self.0.get(KEY).map(|text| split_list(text.trim())).unwrap_or_default()
    }

    /// Whether `config.providers` lists the alias.
    #[must_use]
    pub fn declares(self, alias: &str) -> bool {
        self.aliases().iter().any(|listed| listed == alias)
    }

    fn setting(&self, alias: &str, suffix: &str) -> Option<&str> {
        self.0.get(&format!("{KEY}.{alias}.{suffix}")).map(|text| text.trim())
    }

    /// Whether a `config.providers.*` key is the class or the parameter of a built-in provider.
    #[must_use]
    pub fn reads(self, name: &str) -> bool {
        self.aliases().iter().any(|alias| {
            let class = self.setting(alias, "class").and_then(Class::from_name);
            let suffix = name.strip_prefix(&format!("{KEY}.{alias}."));
            class.is_some_and(|class| suffix == Some("class") || suffix == Some(class.parameter()))
        })
    }

    /// Replaces every placeholder of a value.
    ///
    /// # Errors
    /// Names the first placeholder that cannot be resolved, the cause, and what to write.
    pub fn resolve(self, text: &str, lookup: Lookup) -> Result<String, String> {
        let (mut resolved, mut copied) = (String::new(), 0);
        for placeholder in placeholders(text) {
            let written = &text[placeholder.range.clone()];
            let value = self.value(&placeholder, lookup);
            let value = value.map_err(|cause| format!("cannot resolve {written}: {cause}"))?;
            resolved.push_str(&text[copied..placeholder.range.start]);
            resolved.push_str(&value);
            copied = placeholder.range.end;
        }
        resolved.push_str(&text[copied..]);
        Ok(resolved)
    }

    fn value(self, placeholder: &Placeholder<'_>, lookup: Lookup) -> Result<String, String> {
        let Placeholder { alias, path, key, .. } = *placeholder;
        match self.class(placeholder)? {
            Class::Env if !path.is_empty() => Err(format!("write ${{{alias}:NAME}}")),
            Class::Env => {
                self.check_allowlist(alias, key)?;
                (lookup.variable)(key)
                    .ok_or_else(|| format!("the environment variable {key} is not set"))
            }
            Class::File if path.is_empty() => Err(format!("write ${{{alias}:PATH:KEY}}")),
            Class::File => {
                let bytes = self.read(alias, Path::new(path), lookup)?;
                // The parser's own message may quote the line.
                let all = properties::parse(&bytes).map_err(|error| {
                    format!("line {} of {path} is not in the properties format", error.line)
                })?;
                let last = all.into_iter().rfind(|property| property.name == key);
                last.map(|property| property.value)
                    .ok_or_else(|| format!("{path} has no key {key}"))
            }
            Class::Directory if path.is_empty() || key.contains('/') => {
                Err(format!("write ${{{alias}:DIRECTORY:FILE}}"))
            }
            Class::Directory => {
                let file = Path::new(path).join(key);
                String::from_utf8(self.read(alias, &file, lookup)?)
                    .map_err(|_| format!("{} is not UTF-8 text", file.display()))
            }
        }
    }

    fn class(self, placeholder: &Placeholder<'_>) -> Result<Class, String> {
        let alias = placeholder.alias;
        let Some(class) = self.setting(alias, "class").filter(|_| self.declares(alias)) else {
            let likely = match alias {
                _ if placeholder.path.is_empty() => "EnvVar",
                "dir" | "directory" => "Directory",
                _ => "File",
            };
            return Err(format!(
                "the config provider {alias} is not declared; add {alias} to {KEY} and set \
                 {KEY}.{alias}.class={PACKAGE}.{likely}ConfigProvider"
            ));
        };
        Class::from_name(class).ok_or_else(|| {
            format!(
                "Ottla cannot run the Java class {class}; pass the value in an environment variable or \
                 a file, and use EnvVarConfigProvider, FileConfigProvider or DirectoryConfigProvider \
                 of {PACKAGE}"
            )
        })
    }

    fn check_allowlist(self, alias: &str, variable: &str) -> Result<(), String> {
        let Some(pattern) = self.setting(alias, ALLOWLIST) else { return Ok(()) };
        let allowed = ottla_regex::compile(pattern, Syntax::Java, Charset::Any, PATTERN_BYTES_MAX)
            .map_err(|error| format!("{KEY}.{alias}.{ALLOWLIST} is invalid: {error}"))?;
        if allowed.is_match(variable) {
            return Ok(());
        }
        Err(format!("{variable} does not match {KEY}.{alias}.{ALLOWLIST}"))
    }

    /// Compares real paths, so that neither `..` nor a symbolic link leads out of `allowed.paths`.
    fn read(self, alias: &str, path: &Path, lookup: Lookup) -> Result<Vec<u8>, String> {
        let unreadable = |error| format!("cannot read {}: {error}", path.display());
        let allowed = split_list(self.setting(alias, ALLOWED_PATHS).unwrap_or_default());
        if allowed.is_empty() {
            return (lookup.read)(path).map_err(unreadable);
        }
        if let Some(relative) = allowed.iter().find(|root| !root.starts_with('/')) {
            return Err(format!(
                "{relative} in {KEY}.{alias}.{ALLOWED_PATHS} is not an absolute path"
            ));
        }
        let real = (lookup.real_path)(path).map_err(unreadable)?;
        let mut roots = allowed.iter().filter_map(|root| (lookup.real_path)(Path::new(root)).ok());
        if !roots.any(|root| real.starts_with(root)) {
            return Err(format!("{} is outside {KEY}.{alias}.{ALLOWED_PATHS}", path.display()));
        }
        (lookup.read)(&real).map_err(unreadable)
    }
}

#[cfg(test)]
pub(crate) mod tests;
