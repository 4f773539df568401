//! `ottla-simulation`: runs one seed, runs many seeds in separate processes, or checks a history file.
//!
//! This file parses the command line and makes the process's clock and randomness deterministic. A process
//! never runs more than one seed.

#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a program for a terminal and for CI"
)]

use std::fs::File;
use std::io::{self, BufReader, IsTerminal as _};
use std::path::Path;
use std::process::{Command, ExitCode, Output, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_planted_bugs::{Activation, PlantedBug};
use ottla_simulation::check;
use ottla_simulation::clock;
use ottla_simulation::history::{self, History};
use ottla_simulation::scenario::RunOptions;
use ottla_simulation::scenario::random::{self, Features};
use rand::SeedableRng as _;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::Identity;
use tracing_subscriber::prelude::*;

const USAGE: &str = "\
usage: ottla-simulation run  <scenario> <seed> [options]
       ottla-simulation soak <scenario> <first seed> <seeds> [--jobs N] [options]
       ottla-simulation check <history.jsonl>
scenarios: random, which draws everything from the seed and ignores --millis;
           its presets single, cluster, repeats, decay, rot, absences, gone, spares,
           restarts, elections, copies, handovers, ends, markers, queue, queues,
           tier, tiers, archives, topics, balancing;
           presets that ignore --millis: restore, restores, cut-off, isolated, link,
           one-way, no-outbound, blocked-port, hanging-syncs, paused, returning,
           replaced-disks, full-disk, out-of-files, slow-disk, slow-network, all-outage, all-stall,
           all-slow, deposed, replaced, planned, planned-slow, catch-up, slow-follower,
           busy-table, hot-partition;
           with -rf2 or -rf4 after its name, a preset for several brokers has a witness;
           commits, whose seeds 0 to 740 each interrupt an Iceberg table at another step
options: --millis N      how long faults go on, in simulated milliseconds
         --bug A,B       enables these planted bugs
         --features A,B  gives random these features, or none, in place of the seed's
         --history F     writes the history as JSON lines
         --details       prints the setup, timeline and last state of a run that passes, too
         --brief         prints them for no run
         --tell          prints events as they happen
OTTLA_SIM_LOG=info,openraft=warn prints the brokers' logs, with the simulated time and the host";

/// The CPU time limit for a seed, which may need a minute. Its wall time may be much longer, because CI
/// runs seeds at low priority.
const CPU_LIMIT: Duration = Duration::from_secs(600);
/// The wall time limit, for a seed that deadlocks and uses no CPU time.
const HANG_LIMIT: Duration = Duration::from_secs(1_800);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The scenario that has no fixed configuration.
const RANDOM: &str = "random";
/// The scenario whose seed only chooses the fault.
const COMMITS: &str = "commits";

/// The parsed command line.
#[derive(Clone, Debug, Default)]
struct Options {
    positional: Vec<String>,
    millis: Option<u64>,
    bug: Option<String>,
    features: Option<Features>,
    history: Option<String>,
    jobs: usize,
    print_events: bool,
    /// By default only a run that fails prints its details.
    print_details: Option<bool>,
}

fn parse_options() -> Result<Options, String> {
    let mut options = Options { jobs: 2, ..Options::default() };
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        let mut value = || args.next().ok_or(USAGE);
        match arg.as_str() {
            "--millis" => options.millis = Some(value()?.parse().map_err(|_| USAGE)?),
            "--bug" => options.bug = Some(value()?),
            "--features" => options.features = Some(value()?.parse()?),
            "--history" => options.history = Some(value()?),
            "--jobs" => options.jobs = value()?.parse().map_err(|_| USAGE)?,
            "--details" => options.print_details = Some(true),
            "--brief" => options.print_details = Some(false),
            "--tell" => options.print_events = true,
            _ => options.positional.push(arg),
        }
    }
    Ok(options)
}

fn main() -> ExitCode {
    let options = match parse_options() {
        Ok(options) => options,
        Err(message) => return refuse(&message),
    };
    let args: Vec<&str> = options.positional.iter().map(String::as_str).collect();
    match args.as_slice() {
        [_, scenario, ..] if options.features.is_some() && *scenario != RANDOM => {
            refuse("only the scenario random takes --features")
        }
        ["run", scenario, seed] => match seed.parse() {
            Ok(seed) => run(scenario, seed, &options),
            Err(_) => usage(),
        },
        ["soak", scenario, first, seeds] => match (first.parse(), seeds.parse()) {
            (Ok(first), Ok(seeds)) => soak(scenario, (first, seeds), &options),
            _ => usage(),
        },
        ["check", path] => check(path),
        _ => usage(),
    }
}

fn usage() -> ExitCode {
    refuse(USAGE)
}

fn refuse(message: &str) -> ExitCode {
    eprintln!("{message}");
    ExitCode::from(2)
}

/// A log line's arguments may take a lock, where the simulation draws a delay. So the brokers evaluate them in
/// every run, and printing the log down to `info` does not change what a seed does.
fn start_logging(printed: Option<Targets>) {
    let evaluated = Targets::new().with_target("ottla", tracing::Level::INFO);
    let log = printed.map(|filter| {
        let ansi = io::stderr().is_terminal();
        let log = tracing_subscriber::fmt::layer().with_writer(io::stderr).with_ansi(ansi);
        // Turmoil's span names the host of each line.
        let filter = filter.with_target("turmoil", tracing::Level::INFO);
        log.with_timer(SimulatedTimer).with_filter(filter)
    });
    tracing_subscriber::registry().with(log).with(Identity::new().with_filter(evaluated)).init();
}

fn run(scenario: &str, seed: u64, options: &Options) -> ExitCode {
    let preset = random::Preset::named(scenario);
    if preset.is_none() && scenario != RANDOM && scenario != COMMITS {
        return usage();
    }
    let Ok(filter) = std::env::var("OTTLA_SIM_LOG").ok().map(|text| text.parse()).transpose()
    else {
        return usage();
    };
    start_logging(filter);
    let bugs = options.bug.iter().flat_map(|names| names.split(','));
    let _bugs: Vec<_> = match bugs.map(plant_bug).collect() {
        Ok(activations) => activations,
        Err(message) => return refuse(&message),
    };
    clock::capture_panics();
    let (case, seed) = (seed, if scenario == COMMITS { 1 } else { seed });
    mad_turmoil::rand::set_rng(rand::rngs::StdRng::seed_from_u64(seed));
    let clocks = mad_turmoil::time::SimClocksGuard::init();
    let history = if options.print_events { History::printing() } else { History::default() };
    let plan = RunOptions { seed, millis: options.millis.unwrap_or(12_000), history };
    let (outcome, details) = match preset {
        Some(preset) => random::run_preset(&plan, preset),
        None if scenario == COMMITS => random::run_commits(&plan, case),
        None => {
            random::run(&plan, options.features.clone().unwrap_or_else(|| Features::draw(seed)))
        }
    };
    drop(clocks);
    if let Some(path) = &options.history
        && let Err(error) = File::create(path).and_then(|file| plan.history.write(file))
    {
        eprintln!("{path}: {error}");
    }
    if options.print_details.unwrap_or(!outcome.violations.is_empty()) {
        println!("{details}\nreplay: {}", std::env::args().collect::<Vec<_>>().join(" "));
    }
    println!("{outcome}");
    for violation in &outcome.violations {
        println!("  {violation}");
    }
    if outcome.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Prefixes each broker log line with the simulated time in milliseconds.
struct SimulatedTimer;

impl FormatTime for SimulatedTimer {
    fn format_time(&self, line: &mut Writer<'_>) -> std::fmt::Result {
        write!(line, "{:>6}", clock::elapsed().as_millis())
    }
}

/// Activates the planted bug with this name.
fn plant_bug(name: &str) -> Result<Activation, String> {
    let Some(bug) = PlantedBug::ALL.iter().find(|bug| bug.name() == name) else {
        let all = Vec::from_iter(PlantedBug::ALL.iter().map(|bug| bug.name())).join(", ");
        return Err(format!("there is no bug {name}; there are {all}"));
    };
    let activation = bug.activate();
    match bug.is_active() {
        true => Ok(activation),
        false => Err("a build without debug assertions has no planted bugs".to_owned()),
    }
}

/// The counters that are summed over all seeds.
const COUNTERS: [&str; 16] = [
    "faults=",
    "crashes=",
    "shipped=",
    "acknowledged=",
    "taken=",
    "evicted=",
    "shortages=",
    "rows=",
    "compared=",
    "unread=",
    "gaps=",
    "promotions=",
    "cancellations=",
    "failovers=",
    "aborts=",
    "failbacks=",
];

/// Runs each seed in a separate process, and prints each failure with the command that replays it.
fn soak(scenario: &str, (first, seeds): (u64, u64), options: &Options) -> ExitCode {
    let Ok(program) = std::env::current_exe() else { return ExitCode::from(2) };
    let next = AtomicU64::new(first);
    let sums = Mutex::new((0_u64, 0_u64, [0_u64; COUNTERS.len()]));
    std::thread::scope(|scope| {
        for _ in 0..options.jobs {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= first + seeds {
                        return;
                    }
                    let args = run_arguments(scenario, seed, options);
                    let mut command = with_cpu_limit(&program);
                    command.args(args.split(' ')).arg("--brief").stderr(Stdio::null());
                    let Ok(output) = run_with_timeout(&mut command) else { return };
                    let text = String::from_utf8_lossy(&output.stdout);
                    let Ok(mut sums) = sums.lock() else { return };
                    sums.0 += 1;
                    for (sum, name) in sums.2.iter_mut().zip(COUNTERS) {
                        *sum += parse_counter(&text, name);
                    }
                    if !output.status.success() {
                        sums.1 += 1;
                        let failure = describe_failure(seed, &output);
                        println!("FAILED {failure}replay: {} {args}", program.display());
                    }
                }
            });
        }
    });
    let Ok((
        runs,
        failed,
        [
            faults,
            crashes,
            shipped,
            acknowledged,
            taken,
            evicted,
            shortages,
            rows,
            compared,
            unread,
            mirror @ ..,
        ],
    )) = sums.into_inner()
    else {
        return ExitCode::FAILURE;
    };
    println!(
        "{scenario}: {runs} seeds, {failed} failed; {faults} faults, {crashes} crashes, {shipped} logs \
         shipped, {acknowledged} values acknowledged, {taken} given to workers, {evicted} evictions"
    );
    if let [gaps @ (1..), promotions, cancellations, failovers, aborts, failbacks] = mirror {
        println!(
            "mirrors: {gaps} offset gaps, {promotions} promotions, {cancellations} cancelled, \
             {failovers} failovers, {aborts} transactions aborted, {failbacks} failbacks"
        );
    }
    if compared + unread > 0 {
        println!("replicas: {compared} compared with the model, {unread} could not be read");
    }
    if shortages > 0 {
        println!("memory: {shortages} shortages");
    }
    if rows > 0 {
        println!("tables: {rows} rows compared");
    }
    if failed == 0 && runs == seeds { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The arguments that run one seed of a soak.
fn run_arguments(scenario: &str, seed: u64, options: &Options) -> String {
    let mut args = format!("run {scenario} {seed}");
    args.extend(options.millis.map(|millis| format!(" --millis {millis}")));
    args.extend(options.bug.as_ref().map(|bug| format!(" --bug {bug}")));
    args.extend(options.features.as_ref().map(|features| format!(" --features {features}")));
    args
}

/// One line, with the violated checks and the first violation.
fn describe_failure(seed: u64, output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stdout);
    let violations = text.lines().filter_map(|line| line.strip_prefix("  ")?.split_once(": "));
    let (mut checks, messages): (Vec<_>, Vec<_>) = violations.unzip();
    checks.dedup();
    match messages.first() {
        Some(first) => format!("seed {seed} {}: {first}; ", checks.join(",")),
        None => format!("seed {seed} {}; ", output.status),
    }
}

/// Wraps the program so that the OS kills it if it spins without advancing simulated time.
fn with_cpu_limit(program: &Path) -> Command {
    let mut command = Command::new("sh");
    let script = format!("ulimit -t {} && exec \"$0\" \"$@\"", CPU_LIMIT.as_secs());
    command.arg("-c").arg(script).arg(program);
    command
}

/// Runs a seed. If it hangs, it is killed and fails.
fn run_with_timeout(command: &mut Command) -> io::Result<Output> {
    let mut child = command.stdout(Stdio::piped()).spawn()?;
    // The process's clock stands still outside a simulation, so the pauses are counted instead.
    let mut waited = Duration::ZERO;
    while child.try_wait()?.is_none() {
        if waited > HANG_LIMIT {
            child.kill()?;
            break;
        }
        std::thread::sleep(POLL_INTERVAL);
        waited += POLL_INTERVAL;
    }
    child.wait_with_output()
}

/// The value of a named counter in a run's summary line.
fn parse_counter(text: &str, name: &str) -> u64 {
    let arg = text.split_whitespace().find_map(|arg| arg.strip_prefix(name));
    arg.and_then(|arg| arg.parse().ok()).unwrap_or_default()
}

fn check(path: &str) -> ExitCode {
    let read = File::open(path).and_then(|file| history::read(BufReader::new(file)));
    let events = match read {
        Ok(events) => events,
        Err(error) => {
            eprintln!("{path}: {error}");
            return ExitCode::from(2);
        }
    };
    let verdict = check::check(&events);
    println!("{} events, {:?}", events.len(), verdict.counts);
    for violation in &verdict.violations {
        println!("{violation}");
    }
    if verdict.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
