//! `cargo xtask test`: selects steps from the catalog and runs them in order, with the builds that they
//! share.
//!
//! It installs nothing outside the checkout and the user's caches. A missing tool is reported before the
//! first step.

mod builds;
mod catalog;
mod tools;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail};

use self::builds::{Builds, RELEASE_BUILD};
use self::catalog::{Action, BACKGROUND, Step, Suite};
use crate::steps::{self, BackgroundCommand, Priority, Steps, cargo, print_line};
use crate::test_build;
use crate::workspace::target_dir;

/// The steps of `cargo xtask verify`.
pub(crate) const STATIC_CHECKS: [&str; 8] =
    ["format", "tidy", "layering", "licences", "generated", "lint", "clippy", "rustdoc"];

const CI_SCRIPT_TIMEOUT: &str = "25m";

/// Runs the steps that `words` select; `extra` is passed on to their programs.
pub(crate) fn run(root: &Path, words: &[&str], extra: &[String]) -> Result<()> {
    if words == ["--list"] || words == ["--help"] {
        print_line(&list());
        return Ok(());
    }
    let selected = select(words)?;
    tools::check(selected.iter().flat_map(|(_, step)| step.tools))?;
    let mut outcome = Steps::default();
    run_steps(&selected, &Builds::from_environment(root)?, extra, &mut outcome)?;
    print_line(&format!("--- {}", outcome.summary()));
    outcome.finish()
}

/// The by-hand steps that a release runs.
pub(crate) struct ByHand(Vec<(Suite, &'static Step)>);

impl ByHand {
    /// The steps with these names, or all.
    ///
    /// # Errors
    /// A name is not that of a by-hand step, or a tool is missing.
    pub(crate) fn select(names: &[&str]) -> Result<Self> {
        let all = Self(Vec::new()).left_out();
        if let Some(name) = names.iter().find(|name| !all.contains(name)) {
            bail!(
                "{name} is not a by-hand step. Name none to run all, or some of {}",
                all.join(", ")
            );
        }
        let selected = select(if names.is_empty() { &all } else { names })?;
        tools::check(selected.iter().flat_map(|(_, step)| step.tools))?;
        Ok(Self(selected))
    }

    pub(crate) fn left_out(&self) -> Vec<&'static str> {
        let all = catalog::steps().filter(|(suite, _)| *suite == Suite::ByHand);
        let is_selected = |name: &str| self.0.iter().any(|(_, step)| step.name == name);
        all.map(|(_, step)| step.name).filter(|name| !is_selected(name)).collect()
    }

    pub(crate) fn run(&self, root: &Path, binary: PathBuf, outcome: &mut Steps) -> Result<()> {
        run_steps(&self.0, &Builds::from_environment(root)?.with_release(binary), &[], outcome)
    }
}

fn run_steps(
    selected: &[(Suite, &'static Step)],
    given: &Builds<'_>,
    extra: &[String],
    outcome: &mut Steps,
) -> Result<()> {
    let root = given.root;
    let logs = target_dir(root)?.join("steps");
    let builds_release =
        selected.iter().any(|(_, step)| step.needs_release()) && !given.has_release();
    let mut release = (selected.len() > 1 && builds_release)
        .then(|| {
            BackgroundCommand::start(
                &cargo(root, RELEASE_BUILD),
                Priority::Low,
                logs.join("release"),
            )
        })
        .transpose()?;
    for suite in selected.chunk_by(|a, b| a.0 == b.0) {
        let is_in_ci = matches!(suite[0].0, Suite::Quick | Suite::Slow);
        let builds = if is_in_ci { &given.without_release() } else { given };
        let mut running = BTreeMap::new();
        for (_, step) in suite {
            for (later, priority) in starting_with(step.name, suite) {
                let start =
                    |command| BackgroundCommand::start(&command, priority, logs.join(later.name));
                running.insert(later.name, command(builds, &later.action, extra).and_then(start));
            }
            if let Some(build) = release.take_if(|_| step.needs_release()) {
                outcome.run("release build", || build.join());
            }
            let mut record = |name: &str, action: &Action| {
                outcome.run(name, || {
                    steps::run_recorded(command(builds, action, extra)?, &logs.join(name))
                });
            };
            match (running.remove(step.name), &step.action) {
                (Some(process), _) => outcome.run(step.name, || process?.join()),
                (None, Action::Check(check)) => outcome.check(step.name, || check(root)),
                (None, Action::Scripts(lines)) => {
                    for (number, line) in (1..).zip(*lines) {
                        record(&format!("{}-{number}", step.name), &Action::Script(line));
                    }
                }
                (None, action) => record(step.name, action),
            }
        }
    }
    Ok(())
}

/// The selected steps that start in the background when the step `first` does.
fn starting_with(
    first: &str,
    selected: &[(Suite, &'static Step)],
) -> Vec<(&'static Step, Priority)> {
    let find = |name| selected.iter().map(|(_, step)| *step).find(|step| step.name == name);
    let entries = BACKGROUND.iter().filter(|(_, with, _)| *with == first);
    entries.filter_map(|(name, _, priority)| Some((find(*name)?, *priority))).collect()
}

/// The selected steps, in the catalog's order.
fn select(words: &[&str]) -> Result<Vec<(Suite, &'static Step)>> {
    let selects = |word: &str, (suite, step): (Suite, &Step)| match word {
        "--all" => suite != Suite::Evidence,
        "--slow" => suite == Suite::Slow,
        "--by-hand" => suite == Suite::ByHand,
        "--evidence" => suite == Suite::Evidence,
        name => step.name == name,
    };
    let is_known = |word: &str| catalog::steps().any(|step| selects(word, step));
    if let Some(word) = words.iter().find(|word| !is_known(word)) {
        bail!("there is no step {word}\n{}", list());
    }
    let is_selected = |step: &(Suite, &Step)| match words {
        [] => step.0 == Suite::Quick,
        words => words.iter().any(|word| selects(word, *step)),
    };
    Ok(catalog::steps().filter(is_selected).collect())
}

fn list() -> String {
    let describe = |wanted| -> String {
        let steps = catalog::steps().filter(|(suite, _)| *suite == wanted);
        steps.map(|(_, step)| format!("\n  {:19}{}", step.name, step.about)).collect()
    };
    format!(
        "cargo xtask test [--all | --slow | --by-hand | --evidence | STEP…] [-- ARGUMENTS FOR THE STEP]\n\n\
         By default:{}\n\nWith --slow:{}\n\nWith --by-hand, which CI does not run:{}\n\n\
         With --evidence, which takes hours and is not part of --all:{}",
        describe(Suite::Quick),
        describe(Suite::Slow),
        describe(Suite::ByHand),
        describe(Suite::Evidence)
    )
}

/// The command of a step, after building the programs that it needs.
fn command(builds: &Builds<'_>, action: &Action, extra: &[String]) -> Result<Command> {
    let root = builds.root;
    let mut command = match action {
        Action::Check(_) | Action::Scripts(_) => bail!("this step has no single command"),
        Action::Cargo(arguments) => cargo(root, arguments),
        Action::Task(arguments) => task(arguments)?,
        Action::Rust { long } => task(&catalog::rust(*long, extra))?,
        // `--doc` would ignore `doctest = false`. Only the name of a doc test has a file in it.
        Action::DocTests => test_build::command(root, "test", &["--quiet", "--", ".rs"]),
        Action::Script(line) => {
            let mut command = Command::new("python3");
            if std::env::var_os("CI").is_some() {
                // A script that hangs fails with its stack, and leaves time for the other steps.
                command = Command::new("timeout");
                command.args(["--signal=ABRT", CI_SCRIPT_TIMEOUT, "python3", "-Xfaulthandler"]);
            }
            // Unbuffered, because its output goes to a file.
            command.arg("-u").args(builds.arguments(line, extra)?).current_dir(root);
            command
        }
    };
    command.args(extra);
    Ok(command)
}

fn task(arguments: &[&str]) -> Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(arguments);
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(words: &[&str]) -> Vec<&'static str> {
        select(words).unwrap().iter().map(|(_, step)| step.name).collect()
    }

    #[test]
    fn every_step_is_in_one_suite_and_all_leaves_out_the_evidence() {
        assert_eq!(
            [names(&[]), names(&["--slow"]), names(&["--by-hand"])].concat(),
            names(&["--all"])
        );
        assert_eq!(
            names(&["--all"]).len() + names(&["--evidence"]).len(),
            catalog::steps().count()
        );
        for (_, step) in catalog::steps() {
            assert_eq!(names(&[step.name]), [step.name]);
        }
        assert_eq!(names(&STATIC_CHECKS), STATIC_CHECKS);
    }

    #[test]
    fn a_background_step_starts_with_an_earlier_step_and_only_if_it_is_selected() {
        for (name, with, _) in BACKGROUND {
            // Otherwise nothing would wait for its result.
            assert_eq!(names(&[name, with]), [*with, *name]);
            let started = starting_with(with, &select(&[name, with]).unwrap());
            assert_eq!(Vec::from_iter(started.iter().map(|(step, _)| step.name)), [*name]);
        }
    }

    #[test]
    fn the_readme_names_every_step_that_ci_leaves_out() {
        let (_, by_hand) = include_str!("../../README.md").split_once("## By hand").unwrap();
        for name in names(&["--by-hand", "--evidence"]) {
            assert!(by_hand.contains(&format!("`{name}`")), "{name}");
        }
    }

    #[test]
    fn every_word_in_braces_is_known() {
        let lines = catalog::steps().flat_map(|(_, step)| step.scripts());
        for word in lines.flat_map(|line| line.split(' ')).filter(|word| word.contains('{')) {
            assert!(builds::Placeholder::parse(word).is_some(), "{word}");
        }
    }

    #[test]
    fn a_misspelt_step_is_rejected() {
        let error = select(&["format", "clipy"]).err().unwrap().to_string();
        assert!(error.starts_with("there is no step clipy\n"), "{error}");
    }

    #[test]
    fn the_default_steps_need_neither_root_nor_a_release_build() {
        for (_, step) in select(&[]).unwrap() {
            assert!(!step.needs_release() && !step.tools.contains(&tools::ROOT), "{}", step.name);
        }
    }
}
