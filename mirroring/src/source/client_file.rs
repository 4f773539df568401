//! Reads a mirror's `NAME.properties`, which has the source's address and credentials. The reads block.
//!
//! Invariant: a message names a line's number and a known key, but never quotes an unknown key or a malformed
//! value. In a damaged file, either can be a password.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use futures_util::future::BoxFuture;
use ottla_client::ClientOptions;
use ottla_client::handshake::{Dial, Handshake, Socket};
use ottla_client_settings::dialects::{self, Ignored};
use ottla_client_settings::keys::{KEYS, is_secret, known_setting};
use ottla_client_settings::{Connector, SYSTEM_LOOKUP, Values, parse_bootstrap, strimzi, tls};
use ottla_config::properties::{self, Property};
use ottla_config::providers::{self, Providers};
use ottla_config::{Secret, encoding, spelling, units};
use ottla_mirroring_model::admin::Problem;
use ottla_platform::host::Host;
use ottla_platform::stream::Stream;
use ottla_protocol::model::NodeId;
use ottla_security::jaas::LoginModule;

const NAME_BYTES_MAX: usize = 200;
const FILE_BYTES_MAX: u64 = 1 << 20;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
const TIMEOUT_MAX: Duration = Duration::from_secs(3_600);
const CONTENTS: &str = "the line bootstrap.servers=HOST:PORT and the source's security settings";

/// Where a client file is.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Location {
    node: NodeId,
    mirror: String,
    path: PathBuf,
}

impl Location {
    pub(super) fn new(node: NodeId, dir: Option<&Path>, mirror: &str) -> Result<Self, Problem> {
        if !(1..=NAME_BYTES_MAX).contains(&mirror.len())
            || mirror.starts_with('.')
            || !is_word(mirror, "._-")
        {
            let fix = format!(
                "use 1 to {NAME_BYTES_MAX} letters, digits, '.', '_' or '-', and no leading dot"
            );
            return Err(Problem::new("the mirror's name is invalid", fix));
        }
        let file = format!("{mirror}.properties");
        let Some(dir) = dir else {
            return Err(Problem::new(
                format!("ottla.mirror.config.dir is not set on node {node}"),
                format!(
                    "on node {node} and every other node, create DIR/{file} with {CONTENTS}, set \
                     ottla.mirror.config.dir=DIR, and restart the node"
                ),
            ));
        };
        Ok(Self { node, mirror: mirror.to_owned(), path: dir.join(file) })
    }

    fn unreadable(&self, error: &io::Error) -> Problem {
        let (node, path) = (self.node, self.path.display());
        if error.kind() == io::ErrorKind::NotFound {
            let fix = format!("on node {node} and every other node, create {path} with {CONTENTS}");
            return Problem::new(format!("{path} does not exist on node {node}"), fix);
        }
        Problem::new(
            format!("{self} cannot be read: {error}"),
            "make it a file that the broker's user can read",
        )
    }

    fn invalid(&self, cause: &str) -> Problem {
        Problem::new(format!("{self}: {cause}"), "correct the file; the broker reloads it")
    }
}

impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} on node {}", self.path.display(), self.node)
    }
}

/// A file's inode, size and change time, behind any symbolic link. `None` if it is missing.
type Stamp = Option<(u64, u64, i64, i64)>;

/// Two values are equal if neither the settings nor the files that they name have changed.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ClientFile {
    location: Location,
    values: BTreeMap<&'static str, Secret>,
    stamps: Vec<Stamp>,
    warnings: Vec<String>,
}

impl ClientFile {
    pub(super) fn read(location: Location) -> Result<Self, Problem> {
        let bytes = read_file(&location.path).map_err(|error| location.unreadable(&error))?;
        let all = properties::parse(&bytes).map_err(|error| {
            location.invalid(&format!("line {} is not in the properties format", error.line))
        })?;
        let (declared, settings): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|property| providers::is_provider_key(&property.name));
        let mut file =
            Self { location, values: BTreeMap::new(), stamps: Vec::new(), warnings: Vec::new() };
        let mut providers = BTreeMap::new();
        for Property { line, name, value, .. } in declared {
            if contains_secret(&value) {
                return Err(file.location.invalid(&format!("line {line} has several settings")));
            }
            providers.insert(name, value);
        }
        for property in settings {
            let set = file.set(&property, Providers(&providers));
            set.map_err(|cause| {
                file.location.invalid(&format!("line {}: {cause}", property.line))
            })?;
        }
        file.stamps = file.read_stamps();
        Ok(file)
    }

    fn set(&mut self, property: &Property, providers: Providers<'_>) -> Result<(), String> {
        let Property { line, name, value, mistake } = property;
        let Some(key) = known_setting(name, value) else {
            let reason = why_ignored(name, value.trim());
            self.warnings.extend(reason.map(|why| format!("line {line} has no effect: {why}")));
            return Ok(());
        };
        let mut value = value.clone();
        if providers::placeholders(&value).any(|found| providers.declares(found.alias)) {
            value = providers.resolve(&value, SYSTEM_LOOKUP)?;
        } else if providers::has_placeholder(&value) {
            self.warnings.push(format!("config.providers lacks the provider of line {line}"));
        }
        if !is_secret(key) && mistake.as_ref().is_some_and(|mistake| mistake.is_certain()) {
            return Err(format!("{key} must have no quotes around it and no comment after it"));
        }
        let Some(mut value) = dialects::normalized(key, &value) else {
            self.values.remove(key);
            return Ok(());
        };
        if !is_safe_to_show(key, &value) {
            return Err(format!("{key} is malformed, or the line has several settings"));
        }
        if key.ends_with(".location") || key == "sasl.kerberos.keytab" {
            // A Kubernetes secret has the certificates next to this file, wherever it is mounted.
            let beside = self.location.path.with_file_name(&value);
            if beside.exists() {
                value = beside.to_string_lossy().into_owned();
            }
        }
        self.values.insert(key, Secret::new(value));
        Ok(())
    }

    fn read_stamps(&self) -> Vec<Stamp> {
        // The JAAS options can name the trust store for a token endpoint.
        let jaas = self.get("sasl.jaas.config").and_then(|line| LoginModule::parse(line).ok());
        let options = jaas.iter().flat_map(|module| &module.options);
        let values = self.values.iter().map(|(key, value)| (*key, value.expose()));
        values
            .chain(options.map(|(key, value)| (key.as_str(), value.as_str())))
            .filter(|(key, _)| key.ends_with(".location"))
            .map(|(_, path)| fs::metadata(path).ok())
            .map(|stat| stat.map(|stat| (stat.ino(), stat.len(), stat.ctime(), stat.ctime_nsec())))
            .collect()
    }

    pub(super) fn user(&self) -> Option<String> {
        self.get("sasl.username").map(str::to_owned).or_else(|| {
            let module = LoginModule::parse(self.get("sasl.jaas.config")?).ok()?;
            module
                .options
                .iter()
                .find(|(key, _)| key.as_str() == "username")
                .map(|(_, name)| name.as_str().to_owned())
        })
    }

    /// Loads the key stores.
    pub(super) fn options(&self, host: Host) -> Result<ClientOptions, Problem> {
        let Some(Ok(bootstrap)) = self.get("bootstrap.servers").map(parse_bootstrap) else {
            return Err(self.invalid("it needs the line bootstrap.servers=HOST:PORT"));
        };
        let connector = Connector::for_broker(self, host.clone()).map_err(|error| {
            let fix = error.fix.map(|fix| format!(" ({fix})")).unwrap_or_default();
            self.invalid(&(error.message + &fix))
        })?;
        let request_timeout = self.timeout("request.timeout.ms", DEFAULT_TIMEOUT)?;
        let default_id = format!("ottla-mirror-{}", self.location.mirror);
        Ok(ClientOptions {
            client_id: self.get("client.id").map_or(default_id, str::to_owned),
            request_timeout,
            api_timeout: self.timeout("default.api.timeout.ms", request_timeout)?,
            connect_timeout: self.timeout("socket.connection.setup.timeout.ms", DEFAULT_TIMEOUT)?,
            dialer: Some(Arc::new(HostDialer(host))),
            handshake: connector.map(|connector| Arc::new(connector) as Arc<dyn Handshake>),
            ..ClientOptions::to(ottla_client_settings::canonical_addresses(self, bootstrap))
        })
    }

    fn timeout(&self, key: &str, default: Duration) -> Result<Duration, Problem> {
        let Some(text) = self.get(key) else { return Ok(default) };
        let span =
            text.parse().ok().map(Duration::from_millis).or_else(|| units::parse_duration(text));
        let span = span.filter(|span| !span.is_zero()).map(|span| span.min(TIMEOUT_MAX));
        span.ok_or_else(|| self.invalid(&format!("{key} is not a positive number of milliseconds")))
    }

    pub(super) fn log_loaded(&self) {
        let path = self.location.path.display();
        tracing::info!(%path, "loaded a mirror's client file");
        for warning in
            self.warnings.iter().chain(&tls::warnings(self)).chain(&strimzi::warning(self))
        {
            tracing::warn!(%path, "{warning}");
        }
    }

    /// Tells where the settings of a failed connection are.
    pub(super) fn annotate(&self, Problem { cause, fix, .. }: Problem) -> Problem {
        let warning = self.first_warning();
        Problem::new(cause, format!("{fix}; the settings are in {}{warning}", self.location))
    }

    fn invalid(&self, cause: &str) -> Problem {
        self.location.invalid(&format!("{cause}{}", self.first_warning()))
    }

    /// A misspelled key is a likely cause of any failure.
    fn first_warning(&self) -> String {
        self.warnings.first().map(|warning| format!("; {warning}")).unwrap_or_default()
    }
}

impl Values for ClientFile {
    fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(Secret::expose)
    }

    fn read_text(&self, path: &Path) -> Result<String, String> {
        let bytes = read_file(path).map_err(|error| error.to_string())?;
        encoding::decode_lines(&bytes).map_err(|error| error.to_string())
    }
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let stat = fs::metadata(path)?;
    // Opening a pipe would block forever.
    if !stat.is_file() || stat.len() > FILE_BYTES_MAX {
        return Err(io::Error::other("it is not a regular file of at most 1 MiB"));
    }
    fs::read(path)
}

/// `None` if ignoring this key needs no warning.
fn why_ignored(name: &str, value: &str) -> Option<String> {
    match dialects::ignored(name, value) {
        Some(Ignored::Silently | Ignored::AsTuning) => None,
        Some(Ignored::WithWarning(reason)) => Some(reason.to_owned()),
        None => Some(match spelling::nearest(name, KEYS.iter().map(|key| key.name)) {
            Some(key) => format!("did you mean {key}?"),
            None => "its key is unknown".to_owned(),
        }),
    }
}

/// Addresses, paths and names reach errors and name servers. A stray backslash or a folded YAML string joins
/// lines, and so can put a password into them.
fn is_safe_to_show(key: &str, value: &str) -> bool {
    match key {
        "bootstrap.servers" => is_word(value, "._-:/[]%, \t") && !contains_secret(value),
        "security.protocol" | "sasl.mechanism" => is_word(value, "_-"),
        // These are never shown.
        "sasl.username" | "ssl.truststore.certificates" | "ssl.keystore.certificate.chain" => true,
        _ => is_secret(key) || !contains_secret(value),
    }
}

/// Whether the text contains a private key, or assigns a secret setting.
fn contains_secret(text: &str) -> bool {
    let secret_keys = KEYS.iter().filter(|key| is_secret(key.name));
    let mut names = secret_keys.flat_map(|key| key.aliases.iter().chain([&key.name]));
    text.contains("PRIVATE KEY")
        || names.any(|name| {
            text.split(name).skip(1).any(|rest| rest.starts_with(['=', ':', ' ', '\t']))
        })
}

fn is_word(text: &str, punctuation: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

/// Connects over the broker's network, which may be simulated.
#[derive(Debug)]
struct HostDialer(Host);

impl Dial for HostDialer {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Socket>> {
        Box::pin(async move {
            Ok(match self.0.dial(address).await? {
                Stream::Tcp(stream) => Socket::Tcp(stream),
                other => Socket::Custom(Box::new(other)),
            })
        })
    }
}
