//! Resolves client settings. The precedence is flags, `-X`, environment, a file or profile, defaults.
//!
//! This module tracks each value's origin and rejects invalid settings. It does not connect. The keys are
//! listed in `ottla_client_settings`.
//! Invariant: an unknown key is never silently dropped.

mod export;
pub(crate) mod records;
pub(crate) mod security;
pub(crate) mod sources;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use ottla_client::ClientOptions;
pub(crate) use ottla_client_settings::SYSTEM_LOOKUP;
use ottla_client_settings::dialects::{self, Ignored};
use ottla_client_settings::keys::{KEYS, is_secret, known_setting};
use ottla_client_settings::{parse_bootstrap, strimzi, tls};
use ottla_config::key::Scope;
use ottla_config::properties::{self, Property};
use ottla_config::providers::{self, Providers};
use ottla_config::secret::key_part;
use ottla_config::{catalog, encoding};

use crate::failure::Failure;
use crate::{suggest, units};

pub(crate) const PROFILE_VARIABLE: &str = "OTTLA_PROFILE";
const DEFAULT_BOOTSTRAP: &str = "localhost:9092";
pub(crate) const BOOTSTRAP_KEY: &str = "bootstrap.servers";

/// Where a value came from.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Origin {
    Default,
    Profile,
    File,
    Environment,
    Option,
    Flag,
}

impl Origin {
    pub(crate) const fn text(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Profile => "profile",
            Self::File => "--command-config",
            Self::Environment => "environment",
            Self::Option => "-X",
            Self::Flag => "flag",
        }
    }
}

/// The sources of settings on the command line.
#[derive(Clone, Debug, Default)]
pub(crate) struct SettingSources<'a> {
    pub(crate) bootstrap: Option<&'a str>,
    pub(crate) options: &'a [String],
    pub(crate) file: Option<&'a Path>,
    /// The name of the profile that `file` belongs to.
    pub(crate) profile: Option<&'a str>,
    pub(crate) timeout: Option<Duration>,
}

/// All values that were given, under Java's names.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    values: BTreeMap<&'static str, (String, Origin)>,
    /// `config.providers` and the keys below it.
    providers: BTreeMap<String, String>,
    /// The values that contained placeholders, as they were written; messages show these.
    unresolved: BTreeMap<&'static str, String>,
    /// The given keys that only tune a client library, and have no effect here.
    pub(crate) tuning_keys: BTreeSet<String>,
    /// The name of the profile in use.
    pub(crate) profile: Option<String>,
    /// What to say before a change, if a profile was chosen or bypassed without an option.
    pub(crate) profile_notice: Option<String>,
    /// Why the default address would replace the chosen profile. No client connects while this is set.
    pub(crate) profile_fallback: Option<String>,
    /// The value of `--timeout`.
    pub(crate) timeout: Option<Duration>,
    /// Warnings, such as for unknown keys in the file.
    pub(crate) warnings: Vec<String>,
}

impl Settings {
    pub(crate) fn resolve(
        sources: &SettingSources<'_>,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, Failure> {
        let profile = sources.profile.map(str::to_owned);
        let mut settings = Self { timeout: sources.timeout, profile, ..Self::default() };
        if let Some(path) = sources.file {
            settings.read_file(path)?;
        }
        for (name, value) in environment {
            if let Some(key) = environment_key(&name) {
                // A password from the environment is taken exactly as it is.
                if is_secret(key) {
                    settings.values.insert(key, (value, Origin::Environment));
                } else {
                    settings.set(key, &value, Origin::Environment);
                }
            }
        }
        for option in sources.options {
            let (name, value) = option.split_once('=').ok_or_else(|| {
                Failure::usage(format!("-X {}: write -X key=value", key_part(option)))
                    .fix("`ottla help settings` lists the keys")
            })?;
            let name = name.trim();
            if let Some(known) = known_setting(name, value) {
                settings.set(known, value, Origin::Option);
            } else if !settings.accept_other_key(name, value) {
                return Err(unknown_option(&key_part(name)));
            }
        }
        if let Some(bootstrap) = sources.bootstrap {
            settings.values.insert("bootstrap.servers", (bootstrap.to_owned(), Origin::Flag));
        }
        if let Some(timeout) = sources.timeout {
            let millis = timeout.as_millis().to_string();
            settings.values.insert("request.timeout.ms", (millis, Origin::Flag));
        }
        settings.resolve_placeholders()?;
        settings.warnings.extend(tls::warnings(&settings));
        settings.warnings.extend(strimzi::warning(&settings));
        Ok(settings)
    }

    fn read_file(&mut self, path: &Path) -> Result<(), Failure> {
        let origin = self.file_origin().text();
        let unreadable =
            |error: String| Failure::usage(format!("{origin} {}: {error}", path.display()));
        let bytes = std::fs::read(path).map_err(|error| unreadable(error.to_string()))?;
        let properties =
            properties::parse(&bytes).map_err(|error| unreadable(error.to_string()))?;
        let text = encoding::decode_lines(&bytes)
            .unwrap_or_else(|_| encoding::with_lf(&String::from_utf8_lossy(&bytes)));
        for property in properties {
            self.warn_of_backslash(&property, &text);
            self.set_from_file(property)?;
        }
        // Its credentials would go to the default address.
        if self.profile.is_some() && self.get(BOOTSTRAP_KEY).is_none() {
            return Err(unreadable(format!("it has no {BOOTSTRAP_KEY}")));
        }
        Ok(())
    }

    const fn file_origin(&self) -> Origin {
        if self.profile.is_some() { Origin::Profile } else { Origin::File }
    }

    /// What warnings call the file.
    const fn file_title(&self) -> &'static str {
        if self.profile.is_some() { "the profile" } else { "the command config" }
    }

    /// Adds the values whose keys were not given.
    pub(crate) fn with_defaults(mut self, defaults: &[(&'static str, &str)]) -> Self {
        for (key, value) in defaults {
            self.values.entry(key).or_insert_with(|| ((*value).to_owned(), Origin::Default));
        }
        self
    }

    fn set(&mut self, key: &'static str, value: &str, origin: Origin) {
        if matches!(key.rsplit('.').next(), Some("bytes" | "size" | "memory")) {
            let warning = units::ambiguous_size_warning(value);
            self.warnings.extend(warning.map(|warning| format!("{key}: {warning}")));
        }
        match dialects::normalized(key, value) {
            Some(value) => self.values.insert(key, (value, origin)),
            None => self.values.remove(key),
        };
    }

    /// Accepts a config provider's key, or a documented key without effect. Returns false for any other key.
    fn accept_other_key(&mut self, name: &str, value: &str) -> bool {
        if providers::is_provider_key(name) {
            self.providers.insert(name.to_owned(), value.to_owned());
            return true;
        }
        let ignored = dialects::ignored(name, value.trim());
        if let Some(Ignored::WithWarning(reason)) = ignored {
            self.warnings.push(format!("{name} has no effect: {reason}"));
        } else if ignored == Some(Ignored::AsTuning) {
            self.tuning_keys.insert(name.to_owned());
        }
        ignored.is_some()
    }

    /// Resolves the values of the file and of `-X`, as Java's clients do.
    fn resolve_placeholders(&mut self) -> Result<(), Failure> {
        for (key, (written, origin)) in self.values.clone() {
            if !matches!(origin, Origin::Profile | Origin::File | Origin::Option)
                || !providers::has_placeholder(&written)
            {
                continue;
            }
            let providers = Providers(&self.providers);
            // librdkafka has no providers, so there such a text may really be the password.
            if !providers::placeholders(&written)
                .any(|placeholder| providers.declares(placeholder.alias))
            {
                self.warnings.push(format!(
                    "{key} contains a placeholder, which is used literally because config.providers does \
                     not list its provider"
                ));
                continue;
            }
            let resolved = providers.resolve(&written, SYSTEM_LOOKUP);
            let resolved = resolved
                .map_err(|cause| Failure::usage(format!("{key} ({}): {cause}", origin.text())))?;
            self.set(key, &resolved, origin);
            self.unresolved.insert(key, written);
        }
        Ok(())
    }

    /// These keys come from librdkafka's files, where a backslash is an ordinary character.
    fn warn_of_backslash(&mut self, property: &Property, file: &str) {
        let line = || file.lines().nth(property.line - 1).unwrap_or_default();
        if matches!(property.name.as_str(), "sasl.username" | "sasl.password")
            && line().contains('\\')
            && !property.value.contains('\\')
        {
            self.warnings.push(format!(
                "{} in {}: a backslash starts an escape, as in Java; write two for one",
                property.name,
                self.file_title()
            ));
        }
    }

    fn set_from_file(&mut self, property: Property) -> Result<(), Failure> {
        let Property { line, name, value, mistake } = property;
        let (origin, file) = (self.file_origin(), self.file_title());
        let Some(known) = known_setting(&name, &value) else {
            if !self.accept_other_key(&name, &value) {
                let hint = suggest::did_you_mean(&name, KEYS.iter().map(|key| key.name));
                let hint = hint.map(|hint| format!("; {hint}")).unwrap_or_default();
                self.warnings.push(format!("{name} in {file} has no effect{hint}"));
            }
            return Ok(());
        };
        // A password can contain any character, and must not appear in a message.
        match mistake.filter(|_| !is_secret(known)) {
            Some(mistake) if mistake.is_certain() => {
                return Err(Failure::usage(format!(
                    "{}, line {line}: {name}: {mistake}",
                    origin.text()
                )));
            }
            Some(mistake) => self.warnings.push(format!("{name} in {file}: {mistake}")),
            None => {}
        }
        let earlier = self.get(known).map(str::to_owned);
        self.set(known, &value, origin);
        if earlier.is_some_and(|earlier| self.get(known) != Some(&earlier)) {
            self.warnings.push(format!("{name} in {file}: line {line} replaces an earlier line"));
        }
        Ok(())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(|(value, _)| value.as_str())
    }

    /// Every value with its origin, for `-v`.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&str, &str, Origin)> {
        self.values.iter().map(|(name, (value, origin))| {
            let value = self.unresolved.get(name).unwrap_or(value);
            (*name, if is_secret(name) { "(hidden)" } else { value.as_str() }, *origin)
        })
    }

    fn parsed<T>(
        &self,
        name: &str,
        kind: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, Failure> {
        let Some((value, origin)) = self.values.get(name) else { return Ok(None) };
        parse(value).map(Some).ok_or_else(|| {
            let value = self.unresolved.get(name).unwrap_or(value);
            Failure::usage(format!("{name}={value} ({}) is not {kind}", origin.text()))
        })
    }

    pub(crate) fn millis(&self, name: &str, default: u64) -> Result<Duration, Failure> {
        let parse = |text: &str| {
            let number = text.parse().ok().map(Duration::from_millis);
            number.or_else(|| units::parse_duration(text))
        };
        let found = self.parsed(name, "a number of milliseconds", parse)?;
        Ok(found.unwrap_or_else(|| Duration::from_millis(default)))
    }

    pub(crate) fn bytes(&self, name: &str, default: i32) -> Result<i32, Failure> {
        let parse = |text: &str| units::parse_bytes(text).and_then(|n| i32::try_from(n).ok());
        Ok(self.parsed(name, "a number of bytes", parse)?.unwrap_or(default))
    }

    pub(crate) fn boolean(&self, name: &str) -> Result<Option<bool>, Failure> {
        self.parsed(name, "true or false", dialects::parse_bool)
    }

    /// Lets a command that only reads use the default address in place of a profile. Returns its warning.
    pub(crate) fn allow_fallback(&mut self) -> Option<String> {
        let cause = self.profile_fallback.take()?;
        Some(format!("warning: {cause}; connecting to {DEFAULT_BOOTSTRAP}"))
    }

    pub(crate) fn client_options(&self) -> Result<ClientOptions, Failure> {
        if let Some(cause) = &self.profile_fallback {
            return Err(Failure::usage(format!("no cluster is given: {cause}")).fix(format!(
                "give the address, such as --bootstrap-server {DEFAULT_BOOTSTRAP}, or the profile's file \
                 with --command-config; `ottla profile list --format wide` shows it"
            )));
        }
        let list = self.get("bootstrap.servers").unwrap_or(DEFAULT_BOOTSTRAP);
        let bootstrap = ottla_client_settings::canonical_addresses(self, parse_bootstrap(list)?);
        let request_timeout = self.millis("request.timeout.ms", 30_000)?;
        let api_timeout = match (self.timeout, self.get("default.api.timeout.ms")) {
            (Some(timeout), _) => timeout,
            (None, Some(_)) => self.millis("default.api.timeout.ms", 0)?,
            (None, None) => 2 * request_timeout,
        };
        let delivery_timeout = self.timeout.map_or(120_000, |timeout| timeout.as_millis());
        let delivery_timeout = u64::try_from(delivery_timeout).unwrap_or(u64::MAX);
        let default_id = concat!("ottla-cli/", env!("CARGO_PKG_VERSION"));
        Ok(ClientOptions {
            bootstrap,
            client_id: self.get("client.id").unwrap_or(default_id).to_owned(),
            api_timeout,
            request_timeout,
            delivery_timeout: self.millis("delivery.timeout.ms", delivery_timeout)?,
            connect_timeout: self
                .millis("socket.connection.setup.timeout.ms", 10_000)?
                .min(api_timeout),
            dialer: None,
            handshake: security::connector(self)?,
            on_slow_connect: None,
        })
    }
}

fn unknown_option(name: &str) -> Failure {
    let names =
        KEYS.iter().flat_map(|key| std::iter::once(key.name).chain(key.aliases.iter().copied()));
    let failure = Failure::usage(format!("-X {name}: there is no such client setting"));
    // rpk's name.
    let name = if name == "brokers" { "bootstrap.servers" } else { name };
    let fix = suggest::did_you_mean(name, names)
        .unwrap_or_else(|| "`ottla help settings` lists them".to_owned());
    failure.fix(fix)
}

/// The environment variables. Those that are not valid UTF-8 are ignored.
pub(crate) fn environment() -> Vec<(String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

/// `OTTLA_BOOTSTRAP_SERVERS` is `bootstrap.servers`.
pub(crate) fn environment_key(name: &str) -> Option<&'static str> {
    let rest = name.strip_prefix("OTTLA_")?;
    if matches!(rest, "BOOTSTRAP_SERVER" | "BROKERS") {
        return Some("bootstrap.servers");
    }
    let dotted = rest.to_ascii_lowercase().replace('_', ".");
    KEYS.iter().find(|key| key.name == dotted).map(|key| key.name)
}

/// The environment variable that gives tests the path of the program to start.
const PROGRAM_VARIABLE: &str = "OTTLA_PROGRAM";

/// Whether an environment variable is a client setting and not a broker config.
pub(crate) fn is_client_only(variable: &str) -> bool {
    let is_unknown = |key| catalog::lookup(Scope::Broker, key).is_none();
    [PROGRAM_VARIABLE, PROFILE_VARIABLE].contains(&variable)
        || environment_key(variable).is_some_and(is_unknown)
}

/// The table that `ottla help settings` prints.
pub(crate) fn documentation() -> String {
    let mut out = String::new();
    for key in KEYS {
        out.push_str(&format!("  {:<36} {}", key.name, key.doc));
        if !key.aliases.is_empty() {
            out.push_str(&format!(" (also {})", key.aliases.join(", ")));
        }
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(options: &[&str], environment: &[(&str, &str)]) -> Result<Settings, Failure> {
        let options: Vec<String> = options.iter().map(|text| (*text).to_owned()).collect();
        let environment =
            environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Settings::resolve(
            &SettingSources { options: &options, ..SettingSources::default() },
            environment,
        )
    }

    #[test]
    fn both_spellings_and_the_order_of_sources() {
        let environment = [("OTTLA_BROKERS", "a:1"), ("OTTLA_CLIENT_ID", "me"), ("PATH", "/")];
        let settings = resolve(&["metadata.broker.list=b:2,c"], &environment).expect("valid");
        let options = settings.client_options().expect("valid");
        assert_eq!(options.bootstrap, ["b:2", "c:9092"]);
        assert_eq!(options.client_id, "me");
        assert_eq!(settings.entries().count(), 2);
    }

    #[test]
    fn invalid_settings_are_rejected_with_a_fix() {
        let failure = resolve(&["bootstrap.server=x"], &[]).expect_err("unknown");
        assert_eq!(failure.fix.as_deref(), Some("did you mean \"bootstrap.servers\"?"));
        let settings = resolve(&["security.protocol=SASL_PLAINTEXT"], &[]).expect("read later");
        let failure = settings.client_options().expect_err("Kerberos");
        assert!(failure.fix.is_some_and(|fix| fix.contains("SCRAM-SHA-512")));
        let secrets = ["sasl.password=geheim", "ssl.key.pem=geheim"];
        let settings = resolve(&secrets, &[]).expect("valid");
        assert_eq!(settings.entries().filter(|(_, value, _)| *value == "(hidden)").count(), 2);
        assert!(resolve(&["security.protocol=plaintext", "linger.ms=5"], &[]).is_ok());
        let failure = resolve(&["list"], &[]).expect_err("no value");
        assert!(failure.fix.is_some_and(|fix| fix.contains("help settings")));
        let settings = resolve(&["fetch.max.bytes=lots"], &[]).expect("read later");
        assert!(settings.bytes("fetch.max.bytes", 1).is_err());
    }

    #[test]
    fn command_configs_are_read_as_editors_save_them() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let read = |bytes: &[u8]| {
            std::fs::write(file.path(), bytes).expect("written");
            Settings::resolve(
                &SettingSources { file: Some(file.path()), ..SettingSources::default() },
                [],
            )
        };
        let text = "bootstrap.servers = h:1 \r\nclient.id=a\\u0041\r\n";
        let units: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in
            [[b"\xef\xbb\xbf", text.as_bytes()].concat(), [b"\xff\xfe", &units[..]].concat()]
        {
            let settings = read(&bytes).expect("valid");
            assert_eq!(settings.get("bootstrap.servers"), Some("h:1"));
            assert_eq!(settings.get("client.id"), Some("aA"));
            assert!(settings.warnings.is_empty());
        }
        let failure = read(b"\nclient.id=me # at home").expect_err("a comment");
        assert!(
            failure.message.contains("line 2: client.id: trailing comments are not supported"),
            "{failure:?}"
        );
        assert!(read(b"a=\0").is_err(), "no text");
    }

    #[test]
    fn values_mean_what_they_mean_to_java_and_librdkafka() {
        let options = [
            "enable.idempotence=TRUE",
            "auto.commit.enable=0",
            "topic.request.required.acks=ALL",
            "message.timeout.ms=0",
            "transactional.id=",
            "ssl.ca.location=probe",
            "compression.codec=inherit",
            "bootstrap.servers=a:1 b:2",
            "socket.keepalive.enable=true",
            "value.serializer=x.StringSerializer",
        ];
        let settings = resolve(&options, &[]).expect("valid");
        assert_eq!(settings.boolean("enable.idempotence").ok(), Some(Some(true)));
        assert_eq!(settings.boolean("enable.auto.commit").ok(), Some(Some(false)));
        let values = ["acks", "transactional.id", "ssl.ca.location", "compression.type"];
        assert_eq!(values.map(|key| settings.get(key)), [Some("all"), None, None, None]);
        let client = settings.client_options().expect("valid");
        assert_eq!(client.bootstrap, ["a:1", "b:2"]);
        assert!(client.delivery_timeout > Duration::from_secs(86_400), "0 is no limit");
        assert_eq!(settings.warnings, Vec::<String>::new());
    }

    #[test]
    fn ignored_settings_that_change_records_or_security_are_warnings() {
        for option in [
            "interceptor.classes=x.Encrypt",
            "value.serializer=x.KafkaAvroSerializer",
            "partitioner=consistent",
            "ssl.crl.location=crl.pem",
            "ssl.cipher.suites=HIGH:!aNULL",
            "sasl.password=${env:UNDECLARED}",
        ] {
            assert_eq!(resolve(&[option], &[]).expect(option).warnings.len(), 1, "{option}");
        }
    }
}
