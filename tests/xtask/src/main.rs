//! `cargo xtask TASK`: the repository's development tasks.
//!
//! This file only dispatches to each task's module. A task that fails prints the reason on stderr and exits
//! with 1.

use std::process::{Command, ExitCode};

use anyhow::{Result, bail};

mod config_reference;
mod coverage;
mod imports;
mod layering;
mod licences;
mod metadata;
mod notices;
mod old_figures;
mod pages;
mod previous_release;
mod readme;
mod release;
mod rust_tests;
mod shapes;
mod source;
mod steps;
mod suite;
mod tables;
mod test_build;
mod tidy;
mod workspace;

const USAGE: &str = "cargo xtask TASK, where TASK is one of
  test              the tests to run before a commit; --list names all steps and suites
  verify            only the steps that run no test: format, lints, generated files
  release [STEP…]   install from a fresh clone, run the by-hand steps, and list old figures
  old-figures       the published figures that are older than the previous release
  previous-release  build the previous release into your cache, unless it is there
  rust-tests [ARGS] all Rust test programs but the simulation's, with these arguments
  seed-tests [ARGS] the simulation's test program
  simulation ARGS   run or soak seeds; without arguments, it lists the scenarios
  coverage [ARGS]   the lines that no seed runs; takes the first seed, their number and scenarios
  tidy              sizes, headers, names, banned calls, the API table, scripts without a step
  layering          which crate may use which, and which file within a crate
  licences          licences, versions and origins of dependencies (deny.toml)
  compat [ARGS]     the clients people use against the broker of this tree
  differential      the same requests to a real Kafka and to the broker of this tree
  readme            what README.md and docs/ show, run and compared
  tables            write their tables and chart from tests/evidence; --check compares only
  config-reference  write config/reference.md; --check compares only
  notices           write THIRD-PARTY-NOTICES; --check compares only
  package [KIND…]   archive, deb, wheel and npm of a release build; --help tells more
  publish STEP TAG  what the release workflow runs for a pushed tag; --help tells more
  shapes            write the tables in protocol/src/guard; see its module";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    steps::raise_file_limit();
    match run(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            steps::print_line(&format!("xtask: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn run(args: &[String]) -> Result<()> {
    let root = workspace::root()?;
    let Some((task, args)) = args.split_first() else { bail!("{USAGE}") };
    let check_only = args.iter().any(|arg| arg == "--check");
    let mut steps = steps::Steps::default();
    match task.as_str() {
        "test" => {
            let mut parts = args.splitn(2, |arg| arg == "--");
            let words: Vec<&str> = parts.next().into_iter().flatten().map(String::as_str).collect();
            return suite::run(&root, &words, parts.next().unwrap_or_default());
        }
        "verify" => return suite::run(&root, &suite::STATIC_CHECKS, &[]),
        "release" => return release::run(&root, &Vec::from_iter(args.iter().map(String::as_str))),
        "old-figures" => steps::print_line(&old_figures::report(&root)?),
        "previous-release" => {
            steps::print_line(&previous_release::binary(&root)?.to_string_lossy());
        }
        "rust-tests" => return rust_tests::run(&root, args),
        "seed-tests" => return rust_tests::run_simulation(&root, args),
        "simulation" => {
            let program = test_build::binary(&root, "ottla-simulation")?;
            return steps::run(Command::new(program).args(args));
        }
        "coverage" => return coverage::run(&root, args),
        "compat" if args.is_empty() => return suite::run(&root, &["clients", "cli-on-kafka"], &[]),
        "compat" => return suite::run(&root, &["clients"], args),
        "differential" | "readme" | "tidy" | "layering" | "licences" => {
            return suite::run(&root, &[task], args);
        }
        "package" => {
            return steps::run(Command::new("packages/build").args(args).current_dir(&root));
        }
        "publish" => {
            return steps::run(Command::new("packages/publish").args(args).current_dir(&root));
        }
        "shapes" => return shapes::run(args),
        "tables" if !check_only => return tables::write(&root),
        "tables" => steps.check(task, || tables::check(&root)),
        "config-reference" if !check_only => return config_reference::write(&root),
        "config-reference" => steps.check(task, || config_reference::check(&root)),
        "notices" if !check_only => return notices::write(&root),
        "notices" => steps.check(task, || notices::check(&root)),
        _ => bail!("unknown task {task}\n{USAGE}"),
    }
    steps.finish()
}
