//! `ottla dev` and `ottla serve`: a broker in this process until a signal.
//!
//! Owns: arguments, the order configuration - logging - broker - ready line - signals - drain.
//! Never: a rule of the broker. Invariant: nothing that is not needed to listen happens before
//! listening.

pub(crate) mod check;
mod fleet;
mod footprint;
mod lifetime;
mod logging;
mod ready;
pub(crate) mod sources;
mod under_test;

use std::path::PathBuf;
use std::time::Instant;

use clap::{Args, ValueEnum};
use futures_util::future::{join_all, select_all, try_join_all};
use ottla_broker::host::Host;
use ottla_broker::{Broker, BrokerOptions, StartError, Storage};
use ottla_replication::replicas::OpenError;
use ottla_storage::log_dir::LogDirError;
use ottla_testkit::Started;

use crate::exit::Exit;
use crate::failure::Failure;
use ready::Ready;
use sources::Configured;

/// With `--brokers 3`, as many brokers in this one process, which form a cluster.
#[derive(Args, Debug)]
pub(crate) struct DevArgs {
    /// Configuration: TOML, or Kafka's server.properties
    #[arg(long = "config", short = 'c', value_name = "FILE")]
    file: Option<PathBuf>,
    /// Keep data in this directory instead of in memory
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The port for Kafka clients; 0 takes a free one, for HTTP, too
    #[arg(long, default_value_t = 9092)]
    port: u16,
    /// Let the process that reads the ready line steer the brokers, as tests do
    #[arg(long)]
    control: bool,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args, Debug)]
pub(crate) struct ServeArgs {
    /// Configuration: TOML, or Kafka's server.properties
    #[arg(long = "config", short = 'c', value_name = "FILE")]
    file: Option<PathBuf>,
    /// Another port for the listener; 0 takes a free one, for HTTP, too
    #[arg(long)]
    port: Option<u16>,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args, Debug, Default)]
pub(crate) struct CommonArgs {
    /// A configuration key, such as num.partitions=3; may be repeated, wins over everything else
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
    /// What to print when ready; text on a terminal, json otherwise
    #[arg(long, value_enum)]
    print: Option<Print>,
    /// End when the process that started this one ends, or closes the pipe on stdin
    #[arg(long)]
    exit_with_parent: bool,
    /// Log levels: error, warn, info, debug, trace, or TARGET=LEVEL,...
    #[arg(long, value_name = "LEVELS", env = "OTTLA_LOG")]
    log: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Print {
    Text,
    /// One line: {"bootstrap":"...","http":"...","pid":...}
    Json,
}

/// Why a server is started, for its defaults and its first screen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Mode {
    Dev {
        /// Whether others steer it.
        control: bool,
    },
    Serve,
}

/// Runs `ottla dev` until it is told to stop.
///
/// `brokers` is the value of the common option `--brokers`: there is nobody to ask yet, so it says how many
/// brokers there shall be.
pub(crate) fn dev(
    args: &DevArgs,
    brokers: Option<&str>,
    began: Instant,
) -> Result<Exit, Vec<Failure>> {
    let log_filter =
        logging::start(args.common.log.as_deref(), "warn").map_err(|failure| vec![failure])?;
    let brokers = brokers.map(fleet::count).transpose().map_err(|failure| vec![failure])?;
    let configured =
        Configured { log_filter: Some(log_filter), ..sources::dev(args, environment())? };
    let all = match brokers {
        None => vec![configured],
        Some(brokers) => fleet::of(&configured, args, brokers)?,
    };
    serve_until_stopped(all, &args.common, Mode::Dev { control: args.control }, began)
}

/// Runs `ottla serve` until it is told to stop.
pub(crate) fn serve(args: &ServeArgs, began: Instant) -> Result<Exit, Vec<Failure>> {
    let log_filter =
        logging::start(args.common.log.as_deref(), "info").map_err(|failure| vec![failure])?;
    let configured =
        Configured { log_filter: Some(log_filter), ..sources::serve(args, environment())? };
    serve_until_stopped(vec![configured], &args.common, Mode::Serve, began)
}

/// The environment as text; what is not text configures nothing.
pub(crate) fn environment() -> Vec<(String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

fn log_notes(configured: &[Configured], mode: Mode) {
    for note in configured.iter().flat_map(|configured| &configured.notes) {
        match mode {
            // There are few, each for something that was just typed.
            Mode::Dev { .. } => tracing::warn!("{note}"),
            Mode::Serve => tracing::info!("{note}"),
        }
    }
    for warning in configured.first().map(|first| first.loaded.warnings()).unwrap_or_default() {
        tracing::warn!("{warning}");
    }
}

fn serve_until_stopped(
    configured: Vec<Configured>,
    common: &CommonArgs,
    mode: Mode,
    began: Instant,
) -> Result<Exit, Vec<Failure>> {
    log_notes(&configured, mode);
    lifetime::raise_file_limit();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let runtime = ottla_broker::runtime(cores)
        .map_err(|error| vec![Failure::new("RUNTIME", error.to_string(), Exit::ItemFailed)])?;
    runtime.block_on(async {
        let parent = common.exit_with_parent.then(lifetime::Parent::current);
        let mut stop = lifetime::Stop::listen(parent)
            .map_err(|error| vec![Failure::new("SIGNALS", error.to_string(), Exit::ItemFailed)])?;
        if mode == (Mode::Dev { control: true }) {
            return under_test::run(&configured, common, stop, began).await;
        }
        // All at once: brokers that form a cluster wait for each other, and may be told to stop meanwhile.
        // What one of them says of its failure ends the wait of the others.
        let starting = try_join_all(configured.iter().map(|one| Broker::start(options(one))));
        let started = tokio::select! {
            started = starting => started,
            reason = stop.first() => {
                tracing::info!(%reason, "stopped before the broker was ready");
                return Ok(Exit::Ok);
            }
        };
        let mut brokers = started.map_err(|error| vec![refused(&error)])?;
        if mode != Mode::Serve {
            brokers.iter().for_each(Broker::allow_local_console_access);
        }
        let told: Vec<Started> = brokers.iter().map(Started::of).collect();
        let ready = Ready::of(&told, &configured, mode, began.elapsed());
        ready.print(common.print);
        ready::tell_service_manager();
        footprint::forget_start();
        let halted = tokio::select! {
            reason = stop.first() => {
                tracing::info!(%reason, "shutting down: draining connections");
                None
            }
            (halted, index, _) = select_all(brokers.iter().map(Broker::halted).map(Box::pin)) => {
                Some((halted, index))
            }
        };
        // A broker that halted is not closed: whatever it would write, its disk may not hold.
        let failure = halted.map(|(halted, index)| {
            drop(brokers.remove(index));
            vec![Failure::new("HALTED", halted, Exit::ItemFailed)]
        });
        // A second signal does not wait for connections to drain.
        let exit = tokio::select! {
            _all = join_all(brokers.into_iter().map(Broker::shutdown)) => Exit::Ok,
            _ = stop.next() => Exit::Interrupted,
        };
        failure.map_or(Ok(exit), Err)
    })
}

fn options(configured: &Configured) -> BrokerOptions {
    BrokerOptions {
        config: configured.layers(),
        storage: if configured.in_memory { Storage::Memory } else { Storage::Disk },
        seed: None,
        clock: None,
        host: Host::System,
        log_filter: configured.log_filter.clone(),
    }
}

fn refused(error: &StartError) -> Failure {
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
            "the folder must be one that this user can make and write: choose it with --data (dev) \
             or log.dirs",
        ),
        _ => failure,
    }
}
