//! The code of the `ottla` binary: parses the arguments, runs the command and prints its report.
//!
//! This file handles stdout, stderr and the exit code; the commands are implemented elsewhere.
//! Invariant: in JSON format, stdout carries exactly one document, even on failure. Streams (`consume`,
//! `--watch`) carry one document per line.

mod acl;
mod apply;
mod args;
mod balancer;
mod bench;
mod broker;
mod cert;
mod client;
mod cluster;
mod completion;
mod config;
mod consume;
mod context;
mod coordinators;
mod doctor;
mod escape;
mod exit;
mod failure;
mod file;
mod group;
mod group_consumer;
mod help;
mod kafka_tools;
mod log;
mod mirror;
mod offset_bounds;
mod output;
mod partition;
mod produce;
mod profile;
mod progress;
mod quota;
mod record;
mod registry;
mod rows;
mod schema;
mod select;
mod server;
mod settings;
mod signals;
mod store_status;
mod suggest;
mod topic;
mod txn;
mod user;
mod values;
mod written_positions;

use std::io::{IsTerminal, Write};
use std::process::ExitCode;

use clap::CommandFactory;

use crate::values::{glob, position, units};
use args::{Cli, Color, Command, GlobalArgs, ServerCommand};
use context::{Context, warn};
use exit::Exit;
use failure::Failure;
use output::{Format, Report, TableStyle};
use signals::OutputLock;

/// Call this before any thread is started.
pub fn main() -> ExitCode {
    let started = std::time::Instant::now();
    use_javas_kerberos_file();
    if let Some(exit) = kafka_tools::main() {
        return exit;
    }
    let cli = match Cli::from_process_args() {
        Ok(cli) => cli,
        Err(error) => {
            return report_parse_error(&help::expand_help(error, std::env::args_os())).into();
        }
    };
    let style = table_style(&cli.global);
    let format = cli.global.format.unwrap_or_default();
    let served = match &cli.command {
        Command::Help(args) => help::run(args).map(|text| print(&text)).map_err(|f| vec![f]),
        Command::Completion(args) => {
            let (text, exit) = completion::run(args, Cli::command());
            print(&text);
            Ok(exit)
        }
        Command::Server(ServerCommand::Dev(args)) => {
            server::dev(args, cli.global.bootstrap_server.as_deref(), started)
        }
        Command::Server(ServerCommand::Serve(args)) => server::serve(args, started),
        _ => return run_client_command(&cli, format, style).into(),
    };
    let exit = served.unwrap_or_else(|failures| {
        let report = Report { command: cli.command.name(), ..Report::default() };
        print_report(&report.with_errors(failures), format, style)
    });
    exit.into()
}

/// MIT's library takes the path of its configuration only from the environment.
#[allow(unsafe_code, reason = "sets a variable before any thread exists")]
fn use_javas_kerberos_file() {
    if let Some(path) = ottla_config::loader::kerberos_file(ottla_client_settings::SYSTEM_LOOKUP) {
        // SAFETY: `main` calls this first, so no other thread reads the environment.
        unsafe { std::env::set_var("KRB5_CONFIG", path) };
    }
}

fn run_client_command(cli: &Cli, format: Format, style: TableStyle) -> Exit {
    if cli.global.columns {
        let headers = cli.command.columns().iter().map(|column| column.header);
        return print(&format!("{}\n", headers.collect::<Vec<_>>().join("\t")));
    }
    match build_context(&cli.global, &cli.command, format, style) {
        Ok(context) => run(cli, &context),
        Err(failure) => print_report(&Report::failed(cli.command.name(), failure), format, style),
    }
}

fn build_context(
    global: &GlobalArgs,
    command: &Command,
    format: Format,
    style: TableStyle,
) -> Result<Context, Failure> {
    let mut environment = settings::environment();
    // A broken profile must not block these commands, and a new one must not inherit from the current one.
    let skips_default = args::is_offline(command.name()) || command.name() == profile::CREATE;
    if skips_default {
        environment = profile::selection::without_default(environment);
    }
    let mut settings = profile::selection::settings(&global.setting_sources(), environment)?;
    if skips_default {
        settings.profile_fallback = None;
    }
    if !command.may_change(&settings) {
        settings.profile_notice = settings.allow_fallback();
    }
    for warning in &settings.warnings {
        warn(warning);
    }
    if global.verbose > 0 {
        for (name, value, origin) in settings.entries() {
            writeln!(std::io::stderr(), "{name} = {value} ({})", origin.text()).ok();
        }
    }
    Ok(Context::new(settings, format, style))
}

fn run(cli: &Cli, context: &Context) -> Exit {
    let name = cli.command.name();
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            let failure = Failure::new("RUNTIME", error.to_string(), Exit::ItemFailed);
            return print_report(&Report::failed(name, failure), context.format, context.style);
        }
    };
    let output_lock = OutputLock::default();
    // These three commands handle signals themselves, to clean up first (for example, abort a transaction).
    if !matches!(cli.command, Command::Consume(_) | Command::Produce(_) | Command::Bench(_)) {
        let (format, style) = (context.format, context.style);
        let is_document = matches!(format, Format::Json | Format::Yaml);
        let prints_report = is_document && cli.global.watch.is_none() && !is_stream(name);
        let fix = match &cli.command {
            Command::Mirror(command) => command.continuation(),
            _ => None,
        };
        let on_interrupt = move || {
            if prints_report {
                let failure = Failure { fix, ..Failure::interrupted() };
                print(&Report::failed(name, failure).render(format, style));
            } else if let Some(fix) = fix {
                writeln!(std::io::stderr(), "\n{}", output::escape_line(&fix)).ok();
            }
        };
        if let Err(error) = signals::exit_on_ctrl_c(output_lock.clone(), on_interrupt) {
            warn(&format!("cannot install the Ctrl-C handler: {error}"));
        }
    }
    if let Some(period) = cli.global.watch {
        if !cli.command.is_read_only() {
            let failure = Failure::usage(format!(
                "--watch works only with read-only commands, not with {name}"
            ));
            return print_report(&Report::failed(name, failure), context.format, context.style);
        }
        return runtime.block_on(watch(cli, context, period, &output_lock));
    }
    let report = runtime.block_on(run_once(cli, context));
    // Threads that are blocked on stdin must not delay the exit.
    runtime.shutdown_background();
    output_lock.acquire();
    print_report(&report, context.format, context.style)
}

async fn run_once(cli: &Cli, context: &Context) -> Report {
    let result = cli.command.run(context).await;
    let mut report = result.unwrap_or_else(|failure| Report::failed(cli.command.name(), failure));
    for failure in &mut report.errors {
        failure.explain_denial(cli.command.name());
    }
    report
}

async fn watch(
    cli: &Cli,
    context: &Context,
    period: std::time::Duration,
    output_lock: &OutputLock,
) -> Exit {
    let mut ticks = tokio::time::interval(period);
    loop {
        ticks.tick().await;
        let report = run_once(cli, context).await;
        output_lock.acquire();
        let exit = if context.format == Format::Json {
            print(&report.json_line());
            report.exit()
        } else {
            if context.style.colour {
                print("\x1b[H\x1b[2J");
            }
            print_report(&report, context.format, context.style)
        };
        output_lock.release();
        if matches!(exit, Exit::Usage) {
            return exit;
        }
    }
}

/// Whether a command streams its output while it runs.
fn is_stream(command: &str) -> bool {
    matches!(command, "consume" | "log dump" | "log find" | "log export")
}

/// Writes a report to stdout and stderr.
fn print_report(report: &Report, format: Format, style: TableStyle) -> Exit {
    let text = match (is_stream(report.command), format) {
        (true, Format::Json) if report.errors.is_empty() => String::new(),
        (true, Format::Json) => report.json_line(),
        _ => report.render(format, style),
    };
    let mut exit = report.exit();
    if print(&text) != Exit::Ok && exit == Exit::Ok {
        exit = Exit::ItemFailed;
    }
    let mut err = std::io::stderr().lock();
    // In JSON and YAML, the document is the only output.
    if !matches!(format, Format::Json | Format::Yaml) {
        for note in &report.notes {
            writeln!(err, "{}", output::escape_multiline(note)).ok();
        }
        if report.dry_run {
            writeln!(err, "dry run: nothing was changed").ok();
        }
        for failure in report.errors.iter().filter(|failure| failure.exit != Exit::Interrupted) {
            writeln!(err, "{}", output::escape_multiline(&failure.text())).ok();
        }
    }
    exit
}

fn print(text: &str) -> Exit {
    let mut out = std::io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => Exit::Ok,
        // The reader closed the pipe, as `head` does.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Exit::Ok,
        Err(error) => {
            writeln!(std::io::stderr(), "error: stdout cannot be written: {error} [OUTPUT]").ok();
            Exit::ItemFailed
        }
    }
}

/// Prints help and version to stdout. A usage error goes to stderr, or in JSON format into a document.
fn report_parse_error(error: &clap::Error) -> Exit {
    if !error.use_stderr() {
        return print(&error.render().to_string());
    }
    let arguments: Vec<String> =
        std::env::args_os().filter_map(|argument| argument.into_string().ok()).collect();
    let text = match help::other_tools::explain(error, &arguments) {
        Some(message) => format!("error: {message}\n"),
        None => error.render().to_string(),
    };
    if is_json_requested(&arguments) {
        let message = text.lines().next().unwrap_or_default();
        let message = message.strip_prefix("error: ").unwrap_or(message);
        let report = Report::failed("", Failure::usage(message));
        return print_report(&report, Format::Json, TableStyle::default());
    }
    std::io::stderr().write_all(text.as_bytes()).ok();
    Exit::Usage
}

fn is_json_requested(arguments: &[String]) -> bool {
    arguments.iter().any(|argument| argument == "--format=json")
        || arguments.windows(2).any(|pair| pair[0] == "--format" && pair[1] == "json")
        || std::env::var_os("OTTLA_FORMAT").is_some_and(|format| format == "json")
}

fn table_style(global: &GlobalArgs) -> TableStyle {
    let set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let colour = match global.color {
        Color::Always => true,
        Color::Never => false,
        Color::Auto if set("NO_COLOR") => false,
        Color::Auto if set("CLICOLOR_FORCE") => true,
        Color::Auto => std::io::stdout().is_terminal(),
    };
    TableStyle { raw: global.raw, colour }
}
