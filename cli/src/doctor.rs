//! `ottla doctor`: checks each step of a client's connection to the cluster, and suggests a fix for a failed
//! one.
//!
//! This file runs the steps in order and reports the result. The only writes are one record with `--write`,
//! the brokers' test object in their object store, and the file of `--bundle`.
//! Invariant: a step that cannot run because an earlier one failed is not reported as failed.

mod bootstrap_clusters;
mod bundle;
mod config_drift;
mod connectivity;
mod controllers;
mod failing_tasks;
mod group_acls;
mod handshake;
mod identity;
mod object_store;
mod replication_factor;
mod settings;
mod stale_addresses;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use futures_util::future::join_all;
use ottla_authentication::ClientSecurity;
use ottla_client::Client;
use ottla_client::fetcher::{Event, FetchRange, FetchSettings, Fetcher};
use ottla_client::metadata::ClusterView;
use ottla_client::producer::{Producer, ProducerSettings, Target};
use ottla_client::quorum;
use ottla_client::records::Step as RecordStep;
use ottla_protocol::check::Check;
use serde::Serialize;
use serde_json::json;

use crate::context::{Context, warn};
use crate::failure::Failure;
use crate::output::{CellKind, Column, Report};
use crate::settings::records::FETCH_LIMITS;
use crate::settings::{Settings, security};
use crate::{rows, units};

pub(crate) const COLUMNS: &[Column] = &[
    Column::text("STEP", "step"),
    Column::text("TARGET", "target"),
    Column::text("RESULT", "result"),
    Column::new("TOOK", "took_ms", CellKind::Millis),
    Column::text("DETAIL", "detail"),
];

#[derive(Args, Debug)]
pub(crate) struct DoctorArgs {
    /// Also write one record to this topic and read it back
    #[arg(long, value_name = "TOPIC")]
    write: Option<String>,
    /// Also save versions, health, configs, metrics, partitions and groups in a new .tar.gz file
    #[arg(long, value_name = "FILE")]
    bundle: Option<PathBuf>,
    /// Add the metrics at this HTTP listener, such as a controller's, to the bundle; repeatable
    #[arg(long, value_name = "URL", requires = "bundle", value_parser = bundle::parse_url)]
    metrics_url: Vec<hyper::Uri>,
}

/// The outcome of a step.
#[derive(Serialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
enum Outcome {
    Ok,
    Warning,
    Failed,
    #[serde(rename = "not checked")]
    NotChecked,
}

/// One diagnostic step and its result.
#[derive(Serialize, Clone, Debug)]
struct Step {
    step: &'static str,
    target: String,
    result: Outcome,
    took_ms: i64,
    detail: String,
    /// The suggested fix.
    #[serde(skip_serializing_if = "Option::is_none")]
    fix: Option<String>,
    /// The server accepted the connection, and then did not respond.
    #[serde(skip)]
    is_silent: bool,
    /// The broker rejected the credentials.
    #[serde(skip)]
    is_rejected: bool,
    /// The target is a dead bootstrap address that belongs to no broker.
    #[serde(skip)]
    is_stale: bool,
}

/// Measures the duration of a step.
#[derive(Debug)]
struct StepTimer {
    step: &'static str,
    target: String,
    started: Instant,
}

impl StepTimer {
    fn start(step: &'static str, target: impl Into<String>) -> Self {
        Self { step, target: target.into(), started: Instant::now() }
    }

    fn not_checked(self, cause: impl ToString) -> Step {
        self.finish(Outcome::NotChecked, cause.to_string())
    }

    fn finish(self, result: Outcome, detail: impl Into<String>) -> Step {
        Step {
            step: self.step,
            target: self.target,
            result,
            took_ms: i64::try_from(self.started.elapsed().as_millis()).unwrap_or(i64::MAX),
            detail: detail.into(),
            fix: None,
            is_silent: false,
            is_rejected: false,
            is_stale: false,
        }
    }
}

impl Step {
    fn check(&self) -> Check<&'static str> {
        match self.result {
            Outcome::Ok | Outcome::Warning => Check::Passed,
            Outcome::NotChecked => Check::NotChecked(self.step),
            Outcome::Failed => Check::Failed(self.step),
        }
    }

    /// Whether clients fail if this step does.
    fn is_needed_by_clients(&self) -> bool {
        !self.is_stale && ![object_store::BACKUP_STEP, failing_tasks::STEP].contains(&self.step)
    }

    fn fix(mut self, fix: impl Into<String>) -> Self {
        self.fix = Some(fix.into());
        self
    }
}

pub(crate) async fn run(
    context: &Context,
    args: &DoctorArgs,
    run_command: bundle::RunCommand,
) -> Result<Report, Failure> {
    let Some(path) = &args.bundle else { return Box::pin(diagnose(context, args)).await };
    bundle::check_path(path)?;
    let context = bundle::context(context);
    let diagnosis = Box::pin(diagnose(&context, args)).await;
    Box::pin(bundle::write(&context, path, &args.metrics_url, diagnosis, run_command)).await
}

async fn diagnose(context: &Context, args: &DoctorArgs) -> Result<Report, Failure> {
    context.name_implicit_profile();
    let options = context.settings.client_options()?;
    let security = security::client_security(&context.settings).await?;
    let security = security.as_ref();
    let mut steps = Vec::new();
    let (mut reached, mut connections) = (None, Vec::new());
    let probes = options
        .bootstrap
        .iter()
        .map(|address| connectivity::probe(address.clone(), (&options, security)));
    let probes = join_all(probes).await;
    for (address, (found, connection)) in options.bootstrap.iter().zip(probes) {
        steps.extend(found);
        if let Some(connection) = connection {
            reached.get_or_insert_with(|| address.clone());
            connections.push(connection);
        }
    }
    handshake::explain_iam_rejections(&context.settings, &mut steps);
    steps.extend(Box::pin(bootstrap_clusters::check(connections, options.connect_timeout)).await);
    if let Some(address) = reached {
        let timer = StepTimer::start("metadata", address.as_str());
        let timeout = options.connect_timeout;
        match Client::connect(options).await {
            Ok(client) => {
                let view = client.metadata(None).await?;
                steps.push(timer.finish(Outcome::Ok, summary(&view)));
                steps.push(check_quorum(&client).await);
                let view = check_advertised((&client, security), view, &address, &mut steps).await;
                Box::pin(stale_addresses::mark(&client, &view, &mut steps)).await;
                steps.extend(controllers::check(&client, security).await);
                steps.extend(settings::check(&client, &view).await);
                steps.extend(object_store::check_access(&client).await);
                steps.extend(object_store::check_backup(&client, &view).await);
                steps.extend(Box::pin(failing_tasks::check(&client)).await);
                if let Some(topic) = &args.write {
                    steps.push(Box::pin(check_round_trip(&client, topic, &context.settings)).await);
                }
            }
            Err(error) => {
                let has_login = security.is_some_and(|security| security.login.is_some());
                let sasl_hint = match has_login {
                    true => None,
                    false => handshake::detect_sasl(&address, security, timeout).await,
                };
                steps.push(match (sasl_hint, error.hint()) {
                    (Some((cause, fix)), _) => timer.finish(Outcome::Failed, cause).fix(fix),
                    (None, Some(fix)) => timer.finish(Outcome::Failed, error.to_string()).fix(fix),
                    (None, None) => timer.finish(Outcome::Failed, error.to_string()),
                });
            }
        }
        connectivity::explain_unresponsive_brokers(&mut steps);
    }
    Ok(report(&steps))
}

/// With more clock skew than this, certificates and tokens expire at the wrong time.
const MAX_CLOCK_SKEW_MS: i64 = 5_000;

/// Reports a lost majority of the controllers, or else compares this machine's clock with the cluster's.
async fn check_quorum(client: &Client) -> Step {
    let timer = StepTimer::start("clock", "");
    let quorum = match quorum::describe(client).await {
        Ok(quorum) => quorum,
        Err(error) => return timer.not_checked(error),
    };
    if let Some(error) = quorum.no_majority_error() {
        let step = StepTimer { step: "quorum", target: "controllers".to_owned(), ..timer };
        let Failure { message, fix, .. } = error.into();
        return Step { fix, ..step.finish(Outcome::Failed, message) };
    }
    if quorum.now <= 0 {
        return timer.not_checked("the cluster does not report its time");
    }
    clock_skew_step(timer, jiff::Timestamp::now().as_millisecond() - quorum.now)
}

fn clock_skew_step(timer: StepTimer, ahead_ms: i64) -> Step {
    let skew = units::duration(Duration::from_millis(ahead_ms.unsigned_abs()));
    if ahead_ms.abs() <= MAX_CLOCK_SKEW_MS {
        return timer.finish(Outcome::Ok, "as the cluster's");
    }
    let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
    let detail = format!("this machine's clock is {skew} {side} the cluster's");
    let fix = "synchronize both clocks with NTP: certificates, tokens and retention depend on them";
    timer.finish(Outcome::Warning, detail).fix(fix)
}

fn summary(view: &ClusterView) -> String {
    format!(
        "cluster {}, {}, {}",
        view.cluster_id.as_deref().unwrap_or("without id"),
        units::count(view.brokers.len(), "broker"),
        units::count(view.topics.len(), "topic")
    )
}

/// Connects to each broker's advertised address, which is where most setups fail.
/// Returns the view without the brokers that failed, so that later steps do not wait for them again.
async fn check_advertised(
    (client, security): (&Client, Option<&ClientSecurity>),
    view: ClusterView,
    bootstrap: &str,
    steps: &mut Vec<Step>,
) -> ClusterView {
    let params = (client.options(), security);
    let probes = view.brokers.iter().map(|broker| connectivity::probe(broker.address(), params));
    let probes = join_all(probes).await;
    let is_advertised = view.brokers.iter().any(|broker| broker.address() == bootstrap);
    let mut brokers = Vec::new();
    for (broker, (mut found, connection)) in view.brokers.iter().zip(probes) {
        let Some(last) = found.pop() else { continue };
        let target = format!("{} {}", broker.id, broker.address());
        let step = Step { step: "advertised", target, ..last };
        if let Some(connection) = connection {
            let timeout = client.options().connect_timeout;
            let mut step =
                Box::pin(identity::check(step, &view, broker, connection, timeout)).await;
            if step.result == Outcome::Failed {
                steps.push(step);
                continue;
            }
            // This is normal behind a load balancer or a port forwarder, so it is not a warning.
            if !is_advertised {
                let address = broker.address();
                step.detail += &format!("; clients bootstrap at {bootstrap}, then use {address}");
            }
            steps.push(step);
            brokers.push(broker.clone());
        } else {
            steps.push(step.fix(connectivity::advertised_fix(broker, bootstrap)));
        }
    }
    ClusterView { brokers, ..view }
}

/// Whether `--write` applies a producer or consumer setting. It must not fence an application's producer,
/// join its group, or wait for its transaction.
fn applies_to_write(key: &str, value: &str) -> bool {
    match key {
        // The record's offset is in the response.
        "acks" => value != "0",
        "isolation.level" => value != "read_committed",
        "compression.type"
        | "enable.idempotence"
        | "batch.size"
        | "buffer.memory"
        | "max.request.size"
        | "delivery.timeout.ms"
        | "metadata.max.age.ms" => true,
        _ => FETCH_LIMITS.contains(&key),
    }
}

async fn check_round_trip(client: &Arc<Client>, topic: &str, given: &Settings) -> Step {
    let mut given = given.clone();
    for warning in given.remove_unsupported("doctor", applies_to_write) {
        warn(&warning);
    }
    let timer = StepTimer::start("write", topic);
    match write_and_read(client, topic, &given).await {
        Ok(location) => {
            timer.finish(Outcome::Ok, format!("a record was produced to {location} and consumed"))
        }
        Err(mut failure) => {
            // A denied write already has its fix.
            failure.explain_denial("consume");
            let step = timer.finish(Outcome::Failed, failure.message);
            match failure.fix {
                Some(fix) => step.fix(fix),
                None => step,
            }
        }
    }
}

async fn write_and_read(
    client: &Arc<Client>,
    topic: &str,
    given: &Settings,
) -> Result<String, Failure> {
    let defaults = ProducerSettings { idempotent: false, ..ProducerSettings::default() };
    let settings = given.producer(&defaults)?;
    let fetch = given.fetch(FetchSettings::default())?;
    let found = client.topic_for_produce(topic).await;
    let found = found.map_err(|error| Failure::from(error).explain_denied_write(Some(topic)))?;
    let found = found.ok_or_else(|| {
        Failure::item(topic, "UNKNOWN_TOPIC_OR_PARTITION", "there is no such topic")
            .fix(format!("ottla topic create {topic}"))
    })?;
    let partitions = i32::try_from(found.partitions.len()).unwrap_or(i32::MAX);
    let mut producer = Producer::open(Arc::clone(client), settings).await?;
    producer.add_topic(topic, partitions);
    producer.update_leaders(&found);
    let now = ottla_protocol::model::Timestamp(jiff::Timestamp::now().as_millisecond());
    let value = format!("ottla doctor {} {}", std::process::id(), now.0);
    let record = ottla_protocol::records::NewRecord {
        value: Some(value.as_bytes()),
        ..ottla_protocol::records::NewRecord::at(now)
    };
    producer.push(topic, Target::Any, record).await?;
    let (sent, result) = producer.finish().await;
    result?;
    let Some(((_, partition), sent)) = sent.into_iter().next() else {
        return Err(Failure::item(topic, "NOT_SENT", "the record was not sent"));
    };
    let span = FetchRange { from: sent.first_offset, until: Some(sent.first_offset + 1) };
    let spans = BTreeMap::from([((topic.to_owned(), partition), span)]);
    let mut fetcher = Fetcher::start(Arc::clone(client), fetch, spans);
    let mut same = false;
    // With acks=1, the record may never be committed.
    let limit = client.options().api_timeout.saturating_add(fetch.max_wait);
    while let Ok(Some(event)) = tokio::time::timeout(limit, fetcher.next()).await {
        if let Event::Records(chunk) = event? {
            let visited = chunk.visit(|record| {
                same |= record.value == Some(value.as_bytes());
                RecordStep::Next
            });
            visited
                .map_err(|corrupt| Failure::item(topic, "CORRUPT_MESSAGE", corrupt.to_string()))?;
        }
    }
    if !same {
        return Err(Failure::item(
            topic,
            "NOT_READ",
            "the record that was written could not be read back",
        ));
    }
    Ok(format!("{topic}-{partition} at offset {}", sent.first_offset))
}

fn report(steps: &[Step]) -> Report {
    let failed: Vec<&Step> = steps.iter().filter(|s| s.result == Outcome::Failed).collect();
    let blocking = failed.iter().find(|step| step.is_needed_by_clients());
    let mut verdict = match blocking.or_else(|| failed.iter().find(|step| !step.is_stale)) {
        None if !failed.is_empty() => stale_addresses::verdict(&failed),
        None if steps.iter().any(|step| step.result == Outcome::Warning) => {
            "clients can work with this cluster, with the warnings above".to_owned()
        }
        None => "clients can work with this cluster".to_owned(),
        Some(first) if blocking.is_none() => format!(
            "clients can work with this cluster, but the {} check failed ({}): {}",
            first.step, first.target, first.detail
        ),
        Some(first) => {
            format!("clients fail at {} ({}): {}", first.step, first.target, first.detail)
        }
    };
    if let Check::NotChecked(mut names) = Check::from_iter(steps.iter().map(Step::check)) {
        names.dedup();
        verdict = format!("{verdict}; not checked: {}", names.join(", "));
    }
    let mut report = Report::table("doctor", COLUMNS, rows::from_items(steps));
    report.items = vec![json!({
        "healthy": failed.is_empty(),
        "complete": steps.iter().all(|step| step.result != Outcome::NotChecked),
        "verdict": verdict,
        "steps": steps,
    })];
    report.condition_failed = !failed.is_empty();
    report.notes.push(verdict);
    for fix in steps.iter().filter_map(|step| step.fix.as_deref()) {
        let note = format!("  {fix}");
        if !report.notes.contains(&note) {
            report.notes.push(note);
        }
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_skew_is_a_warning() {
        let skew = |ahead| clock_skew_step(StepTimer::start("clock", ""), ahead);
        assert_eq!(skew(-1_000).result, Outcome::Ok);
        let behind = skew(-300_000);
        assert_eq!(behind.result, Outcome::Warning);
        assert_eq!(behind.detail, "this machine's clock is 5m behind the cluster's");
    }

    #[test]
    fn a_failed_backup_is_not_a_client_failure() {
        let backup =
            StepTimer::start(object_store::BACKUP_STEP, "broker 1").finish(Outcome::Failed, "old");
        let alone = report(std::slice::from_ref(&backup));
        assert!(alone.condition_failed);
        assert!(alone.notes[0].starts_with("clients can work with this cluster, but the metadata"));
        let write = StepTimer::start("write", "t").finish(Outcome::Failed, "denied");
        assert_eq!(report(&[backup, write]).notes[0], "clients fail at write (t): denied");
    }

    #[test]
    fn the_first_failure_is_the_verdict() {
        let ok = StepTimer::start("dns", "h").finish(Outcome::Ok, "1.2.3.4");
        let bad = StepTimer::start("tcp", "h:1").finish(Outcome::Failed, "refuses connections");
        let good = report(std::slice::from_ref(&ok));
        assert!(!good.condition_failed);
        let report = report(&[ok, bad.fix("start it")]);
        assert!(report.condition_failed);
        assert_eq!(report.notes[0], "clients fail at tcp (h:1): refuses connections");
        assert_eq!(report.notes[1], "  start it");
    }
}
