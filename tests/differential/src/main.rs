//! `ottla-differential --a HOST:PORT --b HOST:PORT`: sends the same requests to two brokers and compares the
//! responses.
//!
//! This file parses the command line and prints the report. The `run` script starts the brokers. The exit
//! status is 1 if there is a difference that is not listed as intended.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use ottla_differential::compare::{IntendedDifference, Report, compare};
use ottla_differential::scenario::{self, authorization};
use ottla_differential::session::{Entry, Session};

/// How many differences are printed in full for each API.
const SHOWN_PER_API: usize = 12;

struct Options {
    a: String,
    b: String,
    differences: Vec<PathBuf>,
    only: Vec<String>,
    all: bool,
    intended: bool,
    /// Both brokers have users and an authorizer.
    guarded: bool,
    /// Both brokers have tiered storage.
    tiered: bool,
    /// `None` leaves each administration scenario with the brokers that it was written for.
    administration: Option<Administration>,
}

/// Whether the scenarios of [`scenario::administration`] run.
#[derive(Clone, Copy)]
enum Administration {
    No,
    Too,
    Only,
}

impl Administration {
    fn parse(text: &str) -> Result<Self> {
        Ok(match text {
            "no" => Self::No,
            "too" => Self::Too,
            "only" => Self::Only,
            other => bail!("--administration {other}: known are no, too and only"),
        })
    }
}

fn parse_options() -> Result<Options> {
    let mut options = Options {
        a: String::new(),
        b: String::new(),
        differences: Vec::new(),
        only: Vec::new(),
        all: false,
        intended: false,
        guarded: false,
        tiered: false,
        administration: None,
    };
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        let mut value = || args.next().with_context(|| format!("{arg} needs a value"));
        match arg.as_str() {
            "--a" => options.a = value()?,
            "--b" => options.b = value()?,
            "--differences" => options.differences.push(value()?.into()),
            "--only" => options.only.push(value()?),
            "--all" => options.all = true,
            "--intended" => options.intended = true,
            "--guarded" => options.guarded = true,
            "--tiered" => options.tiered = true,
            "--administration" => options.administration = Some(Administration::parse(&value()?)?),
            // Prints the users in the format of a SASL/PLAIN JAAS config.
            "--users" => {
                let users = authorization::users()
                    .into_iter()
                    .map(|user| format!("user_{user}=\"{user}\""));
                print_line(&users.collect::<Vec<_>>().join(" "));
                std::process::exit(0);
            }
            other => {
                bail!(
                    "{other}: known are --a, --b, --differences FILE, --only SCENARIO, --all, --intended, --guarded, --tiered, --administration no|too|only, --users"
                )
            }
        }
    }
    if options.a.is_empty() || options.b.is_empty() {
        bail!("--a HOST:PORT (the reference) and --b HOST:PORT are needed");
    }
    if options.differences.is_empty() {
        let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
        let names = ["differences.json", "administration.json", "standalone.json"];
        options.differences = names.iter().map(|name| folder.join(name)).collect();
    }
    Ok(options)
}

fn run_scenarios(address: &str, options: &Options) -> (Vec<Entry>, Vec<String>) {
    let mut session = Session::new(address);
    let mut errors = Vec::new();
    let mut scenarios = match (options.guarded, options.tiered) {
        (true, _) => scenario::secured(),
        (_, true) => scenario::tiered(),
        _ => scenario::unsecured(),
    };
    if let Some(choice) = options.administration {
        let administration = scenario::administration();
        scenarios.retain(|(name, _)| administration.iter().all(|(other, _)| other != name));
        match choice {
            Administration::No => {}
            Administration::Too => scenarios.extend(administration),
            Administration::Only => scenarios = administration,
        }
    }
    if options.guarded {
        session.set_user(authorization::ADMIN);
        if let Err(e) = scenario::prepare(&mut session) {
            return (Vec::new(), vec![format!("{address}: the scenarios' setup failed: {e:#}")]);
        }
    }
    for (name, run) in scenarios {
        if options.only.is_empty()
            || options.only.iter().any(|only| name.starts_with(only.as_str()))
        {
            session.begin(&name);
            if let Err(e) = run(&mut session) {
                errors.push(format!("{address}: scenario {name} stopped: {e:#}"));
            }
        }
    }
    (session.transcript, errors)
}

fn main() -> Result<()> {
    let options = parse_options()?;
    let mut intended: Vec<IntendedDifference> = Vec::new();
    for file in &options.differences {
        let name = || file.display().to_string();
        let list = std::fs::read(file).with_context(name)?;
        intended.append(&mut serde_json::from_slice(&list).with_context(name)?);
    }
    let intended: Vec<IntendedDifference> =
        intended.into_iter().flat_map(IntendedDifference::alternatives).collect();
    let ((a, errors_a), (b, errors_b)) = std::thread::scope(|scope| {
        let a = scope.spawn(|| run_scenarios(&options.a, &options));
        let b = scope.spawn(|| run_scenarios(&options.b, &options));
        (a.join().expect("the first side"), b.join().expect("the second side"))
    });
    let report = compare(&a, &b, &intended);
    print_report(&report, &options);
    let errors = [errors_a, errors_b].concat();
    errors.iter().for_each(|line| print_line(line));
    let differ: usize = report.apis.values().map(|c| c.differ).sum();
    let same: usize = report.apis.values().map(|c| c.compared - c.differ).sum();
    let stale = if options.only.is_empty() { report.stale.len() } else { 0 };
    report
        .stale
        .iter()
        .take(stale)
        .for_each(|p| print_line(&format!("an intended difference no longer occurs: {p}")));
    print_line(&format!("{same} passed, {} failed", differ + errors.len()));
    std::process::exit(i32::from(differ + errors.len() > 0));
}

fn print_report(report: &Report, options: &Options) {
    let mut shown: BTreeMap<&str, usize> = BTreeMap::new();
    if options.intended {
        // Lists the differences that each pattern matches, to review whether its reason applies to them.
        let covered = report.differences.iter().filter_map(|d| {
            let reason = d.reason.as_ref()?;
            Some((reason, format!("  {}: {} and {}", d.location, d.a, d.b)))
        });
        let covered: BTreeSet<_> = covered.collect();
        covered.iter().for_each(|(reason, line)| print_line(&format!("{reason}\n{line}")));
    }
    for d in report.differences.iter().filter(|d| d.reason.is_none()) {
        let api = d.location.split('/').next().unwrap_or_default();
        let count = shown.entry(api).or_default();
        *count += 1;
        if options.all || *count <= SHOWN_PER_API {
            print_line(&format!(
                "{} v{}\n    {}: {}\n    {}: {}",
                d.location, d.version, options.a, d.a, options.b, d.b
            ));
        }
    }
    print_line(&format!(
        "{:<30} {:>10} {:>9} {:>8} {:>8}",
        "API", "versions", "compared", "intended", "differ"
    ));
    for (api, c) in &report.apis {
        let versions = c.versions.iter().filter(|v| **v >= 0);
        let range = match (versions.clone().min(), versions.max()) {
            (Some(first), Some(last)) => format!("{first}-{last}"),
            _ => "raw".to_owned(),
        };
        print_line(&format!(
            "{api:<30} {range:>10} {:>9} {:>8} {:>8}",
            c.compared, c.intended, c.differ
        ));
    }
}

#[allow(clippy::print_stdout, reason = "the report is the program's output")]
fn print_line(line: &str) {
    println!("{line}");
}
