//! `ottla dev` and `ottla serve`: run a broker in this process until a signal arrives.
//!
//! This file has the arguments and the sequence of logging, configuration, broker start, ready message,
//! signals and drain. It contains no broker logic.
//! Invariant: only work that is needed for listening happens before the broker listens.

pub(crate) mod check;
pub(crate) mod config;
mod dev_apply;
mod dev_cluster;
mod dev_mirror;
mod dev_tables;
mod footprint;
mod isolation;
mod logging;
mod ready;
mod shutdown;
mod test_control;

use std::path::PathBuf;
use std::time::Instant;

use clap::{Args, ValueEnum};
use futures_util::future::{join_all, select_all, try_join_all};
use ottla_broker::host::Host;
use ottla_broker::{Broker, BrokerOptions, StartError, Storage};
use ottla_replication::replicas::OpenError;
use ottla_storage::log_dir::LogDirError;
use ottla_testkit::StartedBroker;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::settings::environment;
use config::ServerConfig;
use dev_apply::DevApply;
use dev_mirror::DevMirror;
use ready::ReadyMessage;

/// The options of `ottla dev`. With `--brokers 3`, it runs a cluster of three brokers in this process.
#[derive(Args, Debug, Default)]
pub(crate) struct DevArgs {
    /// Configuration file: TOML, or Kafka's server.properties
    #[arg(long = "config", short = 'c', value_name = "FILE")]
    file: Option<PathBuf>,
    /// Keep data in this directory instead of in memory
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The port for Kafka clients; 0 picks free ports for Kafka and HTTP
    #[arg(long, default_value_t = 9092)]
    port: u16,
    /// The schema registry's port; by default 8081 if it is free, and any free port with --port 0
    #[arg(long, value_name = "PORT")]
    schema_registry_port: Option<u16>,
    /// Turn the schema registry off, to run another one
    #[arg(long, conflicts_with = "schema_registry_port")]
    no_schema_registry: bool,
    /// The Iceberg catalog's port; by default 8181 if it is free, and any free port with --port 0
    #[arg(long, value_name = "PORT")]
    iceberg_catalog_port: Option<u16>,
    /// Turn the Iceberg catalog off
    #[arg(long, conflicts_with = "iceberg_catalog_port")]
    no_iceberg_catalog: bool,
    /// The REST API's port; by default 8082 if it is free, and any free port with --port 0
    #[arg(long, value_name = "PORT")]
    rest_port: Option<u16>,
    /// Turn producing and fetching over HTTP off
    #[arg(long, conflicts_with = "rest_port")]
    no_rest: bool,
    /// Enable the test control API, whose URL is in the ready line
    #[arg(long)]
    control: bool,
    /// Apply this file or directory of `ottla apply` before reporting ready; may be repeated
    #[arg(long, value_name = "FILE")]
    apply: Vec<PathBuf>,
    /// Copy this Kafka or Ottla cluster with a mirror named `source`, which only reads from it
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "control")]
    mirror: Option<String>,
    /// TLS and SASL settings for --mirror, in a Java .properties file
    #[arg(long, value_name = "FILE", requires = "mirror")]
    mirror_config: Option<PathBuf>,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args, Debug)]
pub(crate) struct ServeArgs {
    /// Configuration file: TOML, or Kafka's server.properties
    #[arg(long = "config", short = 'c', value_name = "FILE")]
    file: Option<PathBuf>,
    /// Override the listener's port; 0 picks free ports for Kafka and HTTP
    #[arg(long)]
    port: Option<u16>,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args, Debug, Default)]
pub(crate) struct CommonArgs {
    /// Set a configuration key, such as num.partitions=3; may be repeated; overrides all other sources
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
    /// The format of the ready message; by default text on a terminal, json otherwise
    #[arg(long, value_enum)]
    print: Option<ReadyFormat>,
    /// Exit when the parent process exits or closes the pipe on stdin
    #[arg(long)]
    exit_with_parent: bool,
    /// Log levels: error, warn, info, debug, trace, or TARGET=LEVEL,...
    #[arg(long, value_name = "LEVELS", env = "OTTLA_LOG")]
    log: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum ReadyFormat {
    Text,
    /// One line: {"bootstrap":"...","http":"...","pid":...}
    Json,
}

/// The command that started the server, which decides its defaults and its ready message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Mode {
    Dev {
        /// Whether the test control API is enabled.
        control: bool,
    },
    Serve,
}

/// What `ottla dev` does between the start of its brokers and its ready message.
#[derive(Clone, Copy, Debug, Default)]
struct DevSetup<'a> {
    mirror: Option<&'a DevMirror>,
    apply: Option<&'a DevApply>,
}

/// Runs `ottla dev` until shutdown.
///
/// `brokers` is the value of the global option `--brokers`. There is no cluster to connect to yet, so here it
/// is the number of brokers to start.
pub(crate) fn dev(
    args: &DevArgs,
    brokers: Option<&str>,
    start_time: Instant,
) -> Result<Exit, Vec<Failure>> {
    let log_filter =
        logging::start(args.common.log.as_deref(), "warn").map_err(|failure| vec![failure])?;
    let brokers =
        brokers.map(dev_cluster::parse_count).transpose().map_err(|failure| vec![failure])?;
    let mut configured =
        ServerConfig { log_filter: Some(log_filter), ..config::dev(args, environment())? };
    let prepare =
        |address| DevMirror::prepare(address, args.mirror_config.as_deref(), &mut configured);
    let mirror =
        args.mirror.as_deref().map(prepare).transpose().map_err(|failure| vec![failure])?;
    let all = match brokers {
        None => vec![configured],
        Some(brokers) => dev_cluster::broker_configs(&configured, args, brokers)?,
    };
    let mode = Mode::Dev { control: args.control };
    let apply = DevApply::load(&args.apply)?;
    let setup = DevSetup { mirror: mirror.as_ref(), apply: apply.as_ref() };
    serve_until_stopped(all, &args.common, mode, setup, start_time)
}

/// Runs `ottla serve` until shutdown.
pub(crate) fn serve(args: &ServeArgs, start_time: Instant) -> Result<Exit, Vec<Failure>> {
    let log_filter =
        logging::start(args.common.log.as_deref(), "info").map_err(|failure| vec![failure])?;
    let configured =
        ServerConfig { log_filter: Some(log_filter), ..config::serve(args, environment())? };
    serve_until_stopped(
        vec![configured],
        &args.common,
        Mode::Serve,
        DevSetup::default(),
        start_time,
    )
}

fn log_notes(configured: &[ServerConfig], mode: Mode) {
    for note in configured.iter().flat_map(|configured| &configured.notes) {
        match mode {
            // In dev mode there are few notes, and each concerns a setting that the user just typed.
            Mode::Dev { .. } => tracing::warn!("{note}"),
            Mode::Serve => tracing::info!("{note}"),
        }
    }
    for warning in configured.first().map(|first| first.loaded.warnings()).unwrap_or_default() {
        tracing::warn!("{warning}");
    }
}

fn serve_until_stopped(
    configured: Vec<ServerConfig>,
    common: &CommonArgs,
    mode: Mode,
    setup: DevSetup<'_>,
    start_time: Instant,
) -> Result<Exit, Vec<Failure>> {
    log_notes(&configured, mode);
    shutdown::raise_file_limit();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let runtime = ottla_broker::runtime(cores)
        .map_err(|error| vec![Failure::new("RUNTIME", error.to_string(), Exit::ItemFailed)])?;
    runtime.block_on(async {
        let parent = common.exit_with_parent.then(shutdown::Parent::current);
        let mut shutdown = shutdown::ShutdownListener::listen(parent)
            .map_err(|error| vec![Failure::new("SIGNALS", error.to_string(), Exit::ItemFailed)])?;
        if mode == (Mode::Dev { control: true }) {
            return test_control::run(&configured, common, setup.apply, shutdown, start_time).await;
        }
        let started = tokio::select! {
            started = start_brokers(&configured, setup) => started,
            reason = shutdown.wait() => {
                tracing::info!(%reason, "stopped before the broker was ready");
                return Ok(Exit::Ok);
            }
        };
        let mut brokers = started?;
        if mode != Mode::Serve {
            brokers.iter().for_each(Broker::allow_local_console_access);
        }
        let infos: Vec<StartedBroker> = brokers.iter().map(StartedBroker::from_broker).collect();
        let mut ready = ReadyMessage::new(&infos, &configured, mode, start_time.elapsed());
        ready.mirror = setup.mirror.map(|mirror| mirror.address.clone());
        ready.print(common.print);
        ready::notify_service_manager();
        footprint::release_startup_pages();
        let halted = tokio::select! {
            reason = shutdown.wait() => {
                tracing::info!(%reason, "shutting down: draining connections");
                None
            }
            (halted, index, _) = select_all(brokers.iter().map(Broker::halted).map(Box::pin)) => {
                Some((halted, index))
            }
        };
        // A halted broker gets no clean shutdown, because its disk may not persist further writes.
        let failure = halted.map(|(halted, index)| {
            drop(brokers.remove(index));
            vec![Failure::new("HALTED", halted, Exit::ItemFailed)]
        });
        // A second signal does not wait for connections to drain.
        let exit = tokio::select! {
            _all = join_all(brokers.into_iter().map(Broker::shutdown)) => Exit::Ok,
            _ = shutdown.wait_for_signal() => Exit::Interrupted,
        };
        failure.map_or(Ok(exit), Err)
    })
}

/// Starts the brokers concurrently, because they wait for each other to form a cluster. The failure of one
/// cancels the wait.
async fn start_brokers(
    configured: &[ServerConfig],
    DevSetup { mirror, apply }: DevSetup<'_>,
) -> Result<Vec<Broker>, Vec<Failure>> {
    let starting = configured.iter().map(|config| {
        Broker::start_with_faults(broker_options(config), apply.map(|one| one.controls.clone()))
    });
    let brokers = try_join_all(starting).await.map_err(|error| vec![start_failure(&error)])?;
    let mut result = Ok(());
    if let (Some(mirror), [broker, ..], [config, ..]) = (mirror, &*brokers, configured) {
        result = mirror.create_if_absent(broker, config).await.map_err(|failure| vec![failure]);
    }
    if let (Some(apply), Ok(())) = (apply, &result) {
        let started = Vec::from_iter(brokers.iter().map(StartedBroker::from_broker));
        result = apply.run(&StartedBroker::bootstrap_of(&started)).await;
    }
    if let Err(failures) = result {
        join_all(brokers.into_iter().map(Broker::shutdown)).await;
        return Err(failures);
    }
    Ok(brokers)
}

fn broker_options(configured: &ServerConfig) -> BrokerOptions {
    BrokerOptions {
        config: configured.layers(),
        storage: if configured.in_memory { Storage::Memory } else { Storage::Disk },
        seed: None,
        clock: None,
        host: Host::System,
        log_filter: configured.log_filter.clone(),
    }
}

fn start_failure(error: &StartError) -> Failure {
    let exit = if matches!(error, StartError::Config(_) | StartError::OpenCluster(_)) {
        Exit::Usage
    } else {
        Exit::ItemFailed
    };
    let mut message = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(cause) = source {
        let text = cause.to_string();
        if !message.contains(&text) {
            message.push_str(": ");
            message.push_str(&text);
        }
        source = cause.source();
    }
    let failure = Failure::new("NOT_STARTED", message, exit);
    match error {
        StartError::Open(
            OpenError::Directory(LogDirError::Io { .. }) | OpenError::NoDirectory(_),
        ) => failure.fix(
            "this user must be able to create and write the directory: choose another with \
             --data (dev) or log.dirs",
        ),
        StartError::Metadata(error) if error.is_damage() => failure.fix(
            "restore the file from a backup, or see what is lost with `ottla cluster accept-loss \
             --dry-run` and this node's configuration",
        ),
        _ => failure,
    }
}
