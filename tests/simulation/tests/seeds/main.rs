//! The simulation's tests: determinism of a seed, seeds of each scenario and feature, and planted bugs that
//! must be found. CI leaves out the modules `presets`, `features` and `planted_bugs`, which take most of the time.
//!
//! No test depends on what one seed does, because any change to the broker changes that. A test that needs an
//! event searches for it. A failing seed is printed with the command that replays it.

#![allow(clippy::unwrap_used, reason = "a test may panic on an unexpected error")]

mod commits;
mod features;
mod planted_bugs;
mod presets;

use std::process::{Command, Output};

use ottla_simulation::scenario::random::{Feature, Features};

/// How long faults go on in one seed here, in simulated milliseconds.
const MILLIS: &str = "5000";
/// A search gives up after this many seeds. It needs a few.
const SEARCH_SEEDS_MAX: u64 = 200;
/// A seed draws about three.
const FEATURES_PER_RUN: usize = 5;

fn simulation(args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla-simulation"));
    command.args(args).args(["--millis", MILLIS]);
    command.output().expect("the simulation starts")
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&*output.stdout, &output.stderr].concat()).into_owned()
}

/// Asserts that every seed of a range passes, and returns the printed summary.
fn assert_seeds_pass(scenario: &str, first: u64, seeds: u64) -> String {
    let output = simulation(&["soak", scenario, &first.to_string(), &seeds.to_string()]);
    assert!(output.status.success(), "{}", text(&output));
    text(&output)
}

/// Runs seeds of a scenario with its options until `is_found` accepts what one prints. Each must pass.
fn search(scenario: &[&str], wanted: &str, mut is_found: impl FnMut(&str) -> bool) {
    // With one first seed, all searches would run on the same cluster.
    let first = u64::from(crc32c::crc32c(scenario.concat().as_bytes()));
    let found = (first..first + SEARCH_SEEDS_MAX).any(|seed| {
        let output = simulation(&[&["run"], scenario, &[&seed.to_string(), "--details"]].concat());
        assert!(output.status.success(), "{}", text(&output));
        is_found(&text(&output))
    });
    assert!(found, "no seed of {scenario:?} shows {wanted}");
}

/// The value of a counter in a run's last line, which leaves out some that are 0.
fn counter(run: &str, name: &str) -> u64 {
    let outcome = run.lines().rfind(|line| line.starts_with("seed=")).unwrap();
    let value = outcome.split(' ').find_map(|word| word.strip_prefix(name));
    value.map_or(0, |value| value.parse().unwrap())
}

/// The step `short-simulation`. The tests outside this module continue with the next seeds.
mod short {
    #[test]
    fn one_broker() {
        super::assert_seeds_pass("single", 1, 4);
    }

    #[test]
    fn three_brokers() {
        super::assert_seeds_pass("cluster", 1, 3);
    }

    #[test]
    fn random_actions_and_faults() {
        super::assert_seeds_pass("random", 1, 3);
    }
}

/// The features share a few runs, each in the first one that has room and no conflict.
#[test]
fn each_feature_passes_among_others() {
    let mut runs: Vec<Vec<&str>> = Vec::new();
    for name in Feature::ALL.iter().map(|feature| feature.name()) {
        let fits = |run: &&mut Vec<&str>| {
            let names = format!("{},{name}", run.join(","));
            run.len() < FEATURES_PER_RUN && names.parse::<Features>().is_ok()
        };
        match runs.iter_mut().find(fits) {
            Some(run) => run.push(name),
            None => runs.push(vec![name]),
        }
    }
    for run in runs {
        search(&["random", "--features", &run.join(",")], "an end", |_| true);
    }
}

#[test]
fn one_seed_gives_one_trace() {
    for scenario in [
        "single",
        "cluster",
        "repeats",
        "absences",
        "queues",
        "tiers",
        "random --features dedicated-controllers,vanished-objects,mirror,tables,applications,secret",
    ] {
        let args = Vec::from_iter(["run"].into_iter().chain(scenario.split(' ')).chain(["1"]));
        let [first, second] = [0, 1].map(|_| text(&simulation(&args)));
        assert!(first.contains("trace="), "{first}");
        assert_eq!(first, second, "{scenario} is not deterministic");
    }
}
