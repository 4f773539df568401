//! The only list of test steps, with each step's name, required tools and command. Each suite has a file.
//!
//! The scripts themselves decide what they check.

mod by_hand;
mod evidence;
mod quick;
mod slow;

use std::path::Path;

use anyhow::Result;

use super::tools::Tool;
use crate::steps::Priority;

pub(super) struct Step {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    pub(super) tools: &'static [Tool],
    pub(super) action: Action,
}

impl Step {
    /// The command lines of its Python scripts.
    pub(super) const fn scripts(&self) -> &[&'static str] {
        match &self.action {
            Action::Script(line) => std::slice::from_ref(line),
            Action::Scripts(lines) => lines,
            _ => &[],
        }
    }

    pub(super) fn needs_release(&self) -> bool {
        self.scripts().iter().any(|line| line.contains("{release}"))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Suite {
    Quick,
    Slow,
    ByHand,
    Evidence,
}

pub(super) enum Action {
    /// Returns the problems that it finds.
    Check(fn(&Path) -> Result<Vec<String>>),
    Cargo(&'static [&'static str]),
    /// Another task of this program.
    Task(&'static [&'static str]),
    DocTests,
    Rust {
        long: bool,
    },
    /// A Python script with its arguments. `builds` replaces the words in braces.
    Script(&'static str),
    /// Several of those. Each runs even if an earlier one fails.
    Scripts(&'static [&'static str]),
}

/// Every step with its suite, in execution order.
pub(super) fn steps() -> impl Iterator<Item = (Suite, &'static Step)> {
    let suites = [
        (Suite::Quick, quick::STEPS),
        (Suite::Slow, slow::STEPS),
        (Suite::ByHand, by_hand::STEPS),
        (Suite::Evidence, evidence::STEPS),
    ];
    suites.into_iter().flat_map(|(suite, steps)| steps.iter().map(move |step| (suite, step)))
}

/// The scripts that steps run directly.
fn script_paths() -> Vec<&'static str> {
    let lines = steps().flat_map(|(_, step)| step.scripts());
    lines.filter_map(|line| line.split(' ').next()).collect()
}

/// The steps that run in the background, each with the earlier step that it starts with. A run waits for each
/// at its own place in the suite.
pub(super) const BACKGROUND: &[(&str, &str, Priority)] = &[
    // It mostly waits, and has its own networks. Only linters run beside it.
    ("availability", "lint-go-java", Priority::Normal),
    // It needs about one core, and so does each step beside it.
    ("short-console", "racks", Priority::Normal),
    // These have no deadlines, so they take the CPU time that the others leave.
    ("client-builds", "lint-go-java", Priority::Low),
    ("short-simulation", "lint-go-java", Priority::Lowest),
    ("simulation", "lint-go-java", Priority::Lowest),
];

/// Parts of the names of the Rust tests that take most of the time.
const LONG_TESTS: &[&str] = &[
    "disasters::",
    "histories_with_",
    "kafkas_dump_tool_reads",
    "malformed_frames_do_no_harm",
    "raft::tests::faults::",
    "snapshots::a_power_cut",
    "two_hundred_clusters",
    "what_a_killed_kafka_left_opens",
];

/// The task for the long Rust tests or for all others; a filter of the caller's selects from both.
pub(super) fn rust(long: bool, filter: &[String]) -> Vec<&'static str> {
    let mut args = vec!["rust-tests"];
    match (filter, long) {
        ([], true) => args.extend(LONG_TESTS),
        ([], false) => args.extend(LONG_TESTS.iter().flat_map(|name| ["--skip", name])),
        // Skipping further tests selects no long one.
        ([first, ..], false) if first == "--skip" => return rust(false, &[]),
        _ => {}
    }
    args
}
