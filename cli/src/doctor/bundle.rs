//! `ottla doctor --bundle`: collects the cluster's state into one archive for a bug report.
//!
//! Most files are the JSON documents of read-only commands. They run concurrently and with short timeouts, so
//! that a broker that is down delays the bundle once. `manifest.json` says what is missing, and why.
//! Invariant: nothing here fetches a record, and every config value passes through [`config_value`].

mod archive;
mod metrics;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use hyper::Uri;
use ottla_client::configs::{self, ConfigEntry, Resource};
use ottla_client::metadata::BrokerView;
use ottla_client::{Client, groups};
use ottla_config::secret::{is_sensitive, redacted};
use serde_json::{Value, json};

use crate::context::Context;
use crate::failure::Failure;
use crate::output::{Format, Report};
use crate::settings::Origin;
use crate::{file, units};
pub(super) use metrics::parse_url;

/// Runs the command with these words.
pub(crate) type RunCommand =
    for<'a> fn(&'a Context, Vec<&'a str>) -> LocalBoxFuture<'a, Result<Report, Failure>>;

/// Each file's name, and the command that prints it.
const COMMANDS: &[(&str, &str)] = &[
    ("cluster", "cluster info"),
    ("health", "cluster health"),
    ("quorum", "cluster quorum"),
    ("brokers", "broker list"),
    ("api-versions", "broker apis"),
    ("topics", "topic describe *"),
    ("partitions", "partition list"),
    ("log-dirs", "partition dirs"),
    ("reassignments", "partition moves"),
    ("groups", "group list"),
    ("transactions", "txn list"),
    ("mirrors", "mirror status"),
];

/// These apply unless the user sets them.
const TIMEOUTS: &[(&str, &str)] =
    &[("request.timeout.ms", "10000"), ("socket.connection.setup.timeout.ms", "3000")];
/// How many operations' timeouts one file may take.
const TIMEOUTS_PER_FILE: u32 = 4;
/// The client settings whose values are included. The others are only named.
const PUBLIC_SETTINGS: [&str; 3] = ["bootstrap.servers", "security.protocol", "sasl.mechanism"];

/// One file of the bundle.
#[derive(Debug)]
struct Part {
    name: String,
    /// `None` if it could not be collected.
    contents: Option<Vec<u8>>,
    /// Why it is missing or incomplete.
    problems: Vec<String>,
}

impl Part {
    fn new(name: String, contents: Result<Vec<u8>, String>) -> Self {
        Self {
            name,
            problems: Vec::from_iter(contents.as_ref().err().cloned()),
            contents: contents.ok(),
        }
    }

    fn from_report(name: &str, result: Result<Report, Failure>) -> Self {
        let name = format!("{name}.json");
        let mut report = match result {
            Ok(report) => report,
            Err(failure) => return Self::new(name, Err(failure.message)),
        };
        report.items.iter_mut().for_each(remove_offset_metadata);
        let mut document = report.document();
        document["notes"] = json!(report.notes);
        let warnings = report.notes.iter().filter(|note| note.starts_with("warning: ")).cloned();
        let problems = report.errors.iter().map(Failure::text).chain(warnings).collect();
        Self { name, contents: Some(pretty(&document)), problems }
    }
}

/// Fails before anything is collected if the bundle would replace a file.
pub(super) fn check_path(path: &Path) -> Result<(), Failure> {
    let problem = if path == Path::new("-") {
        "a bundle cannot be written to stdout"
    } else if path.symlink_metadata().is_ok() {
        "it exists already"
    } else {
        return Ok(());
    };
    let failure = Failure::usage(problem).with_target(path.display().to_string());
    Err(failure.fix("give --bundle the name of a new file, such as bundle.tar.gz"))
}

/// A context for the bundle's requests.
pub(super) fn context(given: &Context) -> Context {
    Context::new(given.settings.clone().with_defaults(TIMEOUTS), Format::Json, given.style)
}

/// Writes the bundle, and returns the doctor's report with notes on what the bundle lacks.
pub(super) async fn write(
    context: &Context,
    path: &Path,
    metrics_urls: &[Uri],
    diagnosis: Result<Report, Failure>,
    run: RunCommand,
) -> Result<Report, Failure> {
    let limit = context.settings.client_options()?.api_timeout.saturating_mul(TIMEOUTS_PER_FILE);
    let mut parts = vec![Part::from_report("doctor", diagnosis.clone())];
    let scrapes = metrics_urls.iter().enumerate().map(|(index, url)| async move {
        let scraped = metrics::scrape(url, &context.settings).await;
        Part::new(format!("metrics/url-{}.txt", index + 1), scraped)
    });
    let (state, scraped) = tokio::join!(collect(context, limit, run), join_all(scrapes));
    parts.extend(state.into_iter().chain(scraped));
    let now = jiff::Timestamp::now();
    let manifest = pretty(&manifest(context, &parts, metrics_urls, now));
    let files =
        parts.iter().filter_map(|part| Some((part.name.as_str(), part.contents.as_deref()?)));
    let files: Vec<_> = [("manifest.json", manifest.as_slice())].into_iter().chain(files).collect();
    let mut report = diagnosis.unwrap_or_else(|failure| Report::failed("doctor", failure));
    let packed =
        archive::pack(&files, now.as_second()).map_err(|error| file::io_failure(path, &error));
    if let Err(failure) = packed.and_then(|bytes| file::create(path, &bytes)) {
        return Ok(report.with_errors(vec![failure]));
    }
    let incomplete: Vec<&Part> = parts.iter().filter(|part| !part.problems.is_empty()).collect();
    report.notes.extend(warnings(&incomplete));
    if let Some(item) = report.items.first_mut() {
        let names: Vec<&str> = incomplete.iter().map(|part| part.name.as_str()).collect();
        item["bundle"] = json!({"file": path.display().to_string(), "incomplete": names});
    }
    Ok(report.note(format!(
        "wrote {} with {}; it has names and addresses, but no secrets or records",
        path.display(),
        units::count(files.len(), "file")
    )))
}

/// One warning for each cause, with the files that it affects.
fn warnings(incomplete: &[&Part]) -> Vec<String> {
    let mut by_cause: BTreeMap<(&str, &str), Vec<&str>> = BTreeMap::new();
    for part in incomplete {
        let state = if part.contents.is_some() { "incomplete" } else { "missing" };
        let cause = part.problems.first().and_then(|text| text.lines().next()).unwrap_or_default();
        let cause = cause.trim_start_matches("warning: ").trim_start_matches("error: ");
        by_cause.entry((state, cause)).or_default().push(&part.name);
    }
    by_cause
        .into_iter()
        .map(|((state, cause), names)| format!("warning: {state} {}: {cause}", names.join(", ")))
        .collect()
}

async fn collect(context: &Context, limit: Duration, run: RunCommand) -> Vec<Part> {
    let connect = async {
        let client = context.client().await?;
        let view = client.metadata(Some(&[])).await?;
        Ok::<_, Failure>((client, view.brokers))
    };
    let (client, brokers) = match connect.await {
        Ok(connected) => connected,
        Err(failure) => return vec![Part::from_report("cluster", Err(failure))],
    };
    let commands = COMMANDS.iter().map(|(name, line)| async move {
        Part::from_report(name, within(limit, run(context, line.split(' ').collect())).await)
    });
    let (mut parts, groups, defaults, brokers) = tokio::join!(
        join_all(commands),
        within(limit, describe_groups(context, &client, &brokers, run)),
        configs::describe(&*client, &Resource::Broker(None)),
        join_all(brokers.iter().map(|broker| broker_parts(context, &client, broker))),
    );
    parts.push(Part::from_report("group-details", groups));
    let defaults = defaults.map(|entries| config_file(&entries)).map_err(|error| error.to_string());
    parts.push(Part::new("configs/cluster-defaults.json".to_owned(), defaults));
    parts.extend(brokers.into_iter().flatten());
    let absent = absent_brokers(&parts);
    parts.extend(absent);
    parts
}

/// Metadata omits dedicated controllers and the brokers that are down, but `broker list` has them.
fn absent_brokers(parts: &[Part]) -> Vec<Part> {
    let find = |name: &str| parts.iter().find(|part| part.name == name);
    let listed = find("brokers.json").and_then(|part| part.contents.as_deref());
    let listed: Value =
        listed.and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default();
    let mut absent = Vec::new();
    for node in listed["items"].as_array().into_iter().flatten() {
        let cause = match node["liveness"].as_str() {
            Some("down") => "the node is down",
            _ => {
                "the node serves no clients, like a dedicated controller; --metrics-url adds its metrics"
            }
        };
        let names = node["id"].as_i64().into_iter().flat_map(broker_file_names);
        let names = names.filter(|name| find(name).is_none());
        absent.extend(names.map(|name| Part::new(name, Err(cause.to_owned()))));
    }
    absent
}

fn broker_file_names(id: i64) -> [String; 2] {
    [format!("configs/broker-{id}.json"), format!("metrics/broker-{id}.txt")]
}

async fn within(
    limit: Duration,
    command: impl Future<Output = Result<Report, Failure>>,
) -> Result<Report, Failure> {
    tokio::time::timeout(limit, command).await.unwrap_or_else(|_| {
        let message = format!("it took over {}; raise --timeout", units::duration(limit));
        Err(Failure::item("", "TIMED_OUT", message))
    })
}

/// Unlike `group list`, it keeps the groups of the other brokers if a coordinator is down.
async fn describe_groups(
    context: &Context,
    client: &Client,
    brokers: &[BrokerView],
    run: RunCommand,
) -> Result<Report, Failure> {
    let (mut names, mut errors) = (BTreeSet::new(), Vec::new());
    for listed in join_all(brokers.iter().map(|broker| groups::list_at(client, broker.id))).await {
        match listed {
            Ok(listed) => names.extend(listed.into_iter().map(|group| group.id)),
            Err(error) => errors.push(Failure::from(error)),
        }
    }
    let mut report = Report { command: "group describe", ..Report::default() };
    if !names.is_empty() {
        let words = ["group", "describe", "--"].into_iter().chain(names.iter().map(String::as_str));
        report = run(context, words.collect()).await?;
    }
    report.errors.extend(errors);
    Ok(report)
}

/// A broker's configs and metrics.
async fn broker_parts(context: &Context, client: &Client, broker: &BrokerView) -> [Part; 2] {
    let described = configs::describe(client, &Resource::Broker(Some(broker.id))).await;
    let scraped = match &described {
        Ok(entries) => metrics::scrape_broker(broker, entries, &context.settings).await,
        Err(_) => Err("its HTTP listener is unknown without its configs".to_owned()),
    };
    let described =
        described.map(|entries| config_file(&entries)).map_err(|error| error.to_string());
    let [configs, metrics] = broker_file_names(broker.id.into());
    [Part::new(configs, described), Part::new(metrics, scraped)]
}

fn config_file(entries: &[ConfigEntry]) -> Vec<u8> {
    let item = |entry: &ConfigEntry| {
        let (name, source) = (&entry.name, entry.source);
        json!({"name": name, "value": config_value(entry), "source": source})
    };
    pretty(&entries.iter().map(item).collect())
}

/// Does not rely on the broker, which may be Apache Kafka and report a plugin's password or a URL's.
fn config_value(entry: &ConfigEntry) -> Option<String> {
    if entry.sensitive || is_sensitive(&entry.name) {
        let is_set = entry.value.is_some() || entry.source != "DEFAULT_CONFIG";
        return is_set.then(|| "(secret)".to_owned());
    }
    entry.value.as_deref().map(|value| redacted(&entry.name, value))
}

/// An application can store anything with a committed offset, including parts of records.
fn remove_offset_metadata(item: &mut Value) {
    let partitions = item.get_mut("partitions").and_then(Value::as_array_mut);
    for partition in partitions.into_iter().flatten().filter_map(Value::as_object_mut) {
        partition.remove("metadata");
    }
}

fn manifest(context: &Context, parts: &[Part], urls: &[Uri], now: jiff::Timestamp) -> Value {
    let given = context.settings.entries().filter(|(.., origin)| *origin != Origin::Default);
    let settings = given.map(|(key, value, _)| {
        (key.to_owned(), json!(if PUBLIC_SETTINGS.contains(&key) { value } else { "(set)" }))
    });
    let files = parts.iter().map(|part| {
        json!({"name": part.name, "included": part.contents.is_some(), "problems": part.problems})
    });
    json!({
        "created": now.to_string(),
        "cli_version": env!("CARGO_PKG_VERSION"),
        "cli_platform": format!("{}-{}", std::env::consts::OS, std::env::consts::ARCH),
        "client_settings": Value::Object(settings.collect()),
        "metrics_urls": Value::from_iter(urls.iter().map(Uri::to_string)),
        "files": Value::from_iter(files),
    })
}

fn pretty(document: &Value) -> Vec<u8> {
    format!("{document:#}\n").into_bytes()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn every_command_is_read_only() {
        for (_, line) in COMMANDS {
            let cli = Cli::parse_from(format!("ottla {line}").split(' '));
            assert!(cli.command.is_read_only(), "{line}");
        }
    }

    #[test]
    fn secrets_that_a_broker_reports_are_removed() {
        let value = |name: &str, value: &str| {
            config_value(&ConfigEntry {
                name: name.to_owned(),
                value: Some(value.to_owned()),
                source: "STATIC_BROKER_CONFIG",
                read_only: true,
                sensitive: false,
                kind: "STRING",
                synonyms: Vec::new(),
                documentation: None,
            })
        };
        assert_eq!(value("num.partitions", "3").unwrap(), "3");
        assert_eq!(value("ssl.key.password", "geheim").unwrap(), "(secret)");
        assert_eq!(value("plugin.token", "geheim").unwrap(), "(secret)");
        let url = value("sasl.oauthbearer.jwks.endpoint.url", "https://a:geheim@idp/keys");
        assert_eq!(url.unwrap(), "https://[hidden]@idp/keys");
    }
}
