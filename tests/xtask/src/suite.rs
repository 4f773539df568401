//! `cargo xtask test`: selects steps from the catalog and runs them in order, with the builds that they
//! share.
//!
//! It installs nothing outside the checkout and the user's caches. A missing tool is reported before the
//! first step.

mod catalog;
mod tools;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail};

use self::catalog::{Action, BACKGROUND, Broker, STEPS, Step, Suite};
use crate::steps::{self, BackgroundCommand, Priority, Steps, cargo, print_line};

/// The steps of `cargo xtask verify`.
pub(crate) const STATIC_CHECKS: [&str; 8] =
    ["format", "tidy", "layering", "licences", "generated", "lint", "clippy", "rustdoc"];

const RELEASE_BUILD: &[&str] = &["build", "--locked", "--release"];
/// With the whole workspace and its examples, dependencies get the features that they have in the tests.
/// Otherwise cargo would build most of them again.
const DEBUG_BUILD: &[&str] =
    &["build", "--quiet", "--locked", "--workspace", "--bin", "ottla", "--examples"];
/// Uses only free ports, to avoid conflicts with other processes.
const START_ARGS: &str = "dev --data {dir} --port {port} --set ottla.http.listener=127.0.0.1:0";
/// The script options that select a broker.
const BROKER_OPTIONS: [&str; 5] = ["--kafka", "--bootstrap", "--start-cmd", "--self", "--b"];

/// Runs the steps that `words` select; `extra` is passed on to their programs.
pub(crate) fn run(root: &Path, words: &[&str], extra: &[String]) -> Result<()> {
    if words == ["--list"] || words == ["--help"] {
        print_line(&list());
        return Ok(());
    }
    let selected = select(words)?;
    tools::check(selected.iter().flat_map(|step| step.tools))?;
    let logs = target_dir(root)?.join("steps");
    let mut release = (selected.len() > 1 && selected.iter().any(|step| step.needs_release()))
        .then(|| {
            BackgroundCommand::start(
                &cargo(root, RELEASE_BUILD),
                Priority::Low,
                logs.join("release"),
            )
        })
        .transpose()?;
    let mut outcome = Steps::default();
    for suite in selected.chunk_by(|a, b| a.suite == b.suite) {
        let mut running = BTreeMap::new();
        for step in suite.iter().filter(|_| suite.len() > 1) {
            if let Some((_, priority)) = BACKGROUND.iter().find(|(name, _)| *name == step.name) {
                let start =
                    |command| BackgroundCommand::start(&command, *priority, logs.join(step.name));
                running.insert(step.name, command(root, &step.action, extra).and_then(start));
            }
        }
        for step in suite {
            if let Some(build) = release.take_if(|_| step.needs_release()) {
                outcome.run("release build", || build.join());
            }
            match (running.remove(step.name), &step.action) {
                (Some(process), _) => outcome.run(step.name, || process?.join()),
                (None, Action::Check(check)) => outcome.check(step.name, || check(root)),
                (None, action) => outcome.run(step.name, || {
                    steps::run_recorded(command(root, action, extra)?, &logs.join(step.name))
                }),
            }
        }
    }
    print_line(&format!("--- {}", outcome.summary()));
    outcome.finish()
}

/// The selected steps, in the catalog's order.
fn select(words: &[&str]) -> Result<Vec<&'static Step>> {
    let selects = |word: &str, step: &Step| match word {
        "--all" => true,
        "--slow" => step.suite == Suite::Slow,
        "--by-hand" => step.suite == Suite::ByHand,
        name => step.name == name,
    };
    if let Some(word) = words.iter().find(|word| !STEPS.iter().any(|step| selects(word, step))) {
        bail!("there is no step {word}\n{}", list());
    }
    let is_selected = |step: &&Step| match words {
        [] => step.suite == Suite::Quick,
        words => words.iter().any(|word| selects(word, step)),
    };
    Ok(STEPS.iter().filter(is_selected).collect())
}

fn list() -> String {
    let describe = |suite| -> String {
        let steps = STEPS.iter().filter(|step| step.suite == suite);
        steps.map(|step| format!("\n  {:18}{}", step.name, step.about)).collect()
    };
    format!(
        "cargo xtask test [--all | --slow | --by-hand | STEP…] [-- ARGUMENTS FOR THE STEP]\n\n\
         By default:{}\n\nWith --slow:{}\n\nWith --by-hand, which CI does not run:{}",
        describe(Suite::Quick),
        describe(Suite::Slow),
        describe(Suite::ByHand)
    )
}

/// The command of a step, after building the broker that it tests.
fn command(root: &Path, action: &Action, extra: &[String]) -> Result<Command> {
    let mut command = match action {
        Action::Check(_) => bail!("this step has no command"),
        Action::Cargo(arguments) => cargo(root, arguments),
        Action::Rust { long } => {
            let mut command = cargo(root, &catalog::rust(*long, !extra.is_empty()));
            // Most integration tests wait for brokers. In CI the long ones run beside other steps.
            let is_set = |name| std::env::var_os(name).is_some();
            if !is_set("RUST_TEST_THREADS") {
                let extra = if *long && is_set("CI") { 1 } else { 3 };
                let threads = std::thread::available_parallelism()?.get() + extra;
                command.env("RUST_TEST_THREADS", threads.to_string());
            }
            command
        }
        Action::Simulation(part) => cargo(root, &[catalog::SIMULATION_TESTS, part].concat()),
        Action::Script(words, broker) => {
            let mut command = Command::new("python3");
            // Unbuffered, because its output goes to a file.
            command.arg("-u").args(words.split(' ')).current_dir(root);
            let has_broker = extra.iter().any(|word| BROKER_OPTIONS.contains(&word.as_str()));
            match broker {
                Broker::Debug => command.arg(debug_broker(root)?),
                Broker::Release => command.arg(build(root, RELEASE_BUILD, "release")?),
                Broker::StartCommand if !has_broker => command.args([
                    "--start-cmd",
                    &format!("{} {START_ARGS}", debug_broker(root)?.display()),
                ]),
                Broker::StartCommand | Broker::None => &mut command,
            };
            command
        }
    };
    command.args(extra);
    Ok(command)
}

fn debug_broker(root: &Path) -> Result<PathBuf> {
    build(root, DEBUG_BUILD, "debug")
}

fn build(root: &Path, arguments: &[&str], profile: &str) -> Result<PathBuf> {
    steps::run(&mut cargo(root, arguments))?;
    Ok(target_dir(root)?.join(profile).join("ottla"))
}

/// Cargo's target directory.
fn target_dir(root: &Path) -> Result<PathBuf> {
    match std::env::var_os("CARGO_TARGET_DIR") {
        Some(dir) => std::path::absolute(dir).context("CARGO_TARGET_DIR"),
        None => Ok(root.join("target")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(words: &[&str]) -> Vec<&'static str> {
        select(words).unwrap().iter().map(|step| step.name).collect()
    }

    #[test]
    fn the_three_suites_run_every_step_once() {
        assert_eq!(
            [names(&[]), names(&["--slow"]), names(&["--by-hand"])].concat(),
            names(&["--all"])
        );
        for (name, _) in BACKGROUND {
            assert_eq!(names(&[name]), [*name]);
        }
        for step in STEPS {
            assert_eq!(names(&[step.name]), [step.name]);
        }
        assert_eq!(names(&STATIC_CHECKS), STATIC_CHECKS);
    }

    #[test]
    fn the_readme_names_every_step_that_ci_leaves_out() {
        let (_, by_hand) = include_str!("../../README.md").split_once("## By hand").unwrap();
        for name in names(&["--by-hand"]) {
            assert!(by_hand.contains(&format!("`{name}`")), "{name}");
        }
    }

    #[test]
    fn a_misspelt_step_is_rejected() {
        let error = select(&["format", "clipy"]).err().unwrap().to_string();
        assert!(error.starts_with("there is no step clipy\n"), "{error}");
    }

    #[test]
    fn the_default_steps_need_neither_root_nor_a_release_build() {
        for step in select(&[]).unwrap() {
            assert!(!step.needs_release() && !step.tools.contains(&tools::ROOT), "{}", step.name);
        }
    }
}
