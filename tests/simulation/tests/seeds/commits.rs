//! A few cases of the scenario `commits`, whose number is the step that a fault interrupts.

use crate::{simulation, text};

/// Returns the timeline of a case of `commits`, which must pass.
fn commit_case(case: u64) -> String {
    let output = simulation(&["run", "commits", &case.to_string(), "--details"]);
    assert!(output.status.success(), "{}", text(&output));
    text(&output)
}

/// `soak commits 0 741` interrupts every step.
#[test]
fn a_table_survives_a_pause_before_a_commit_and_a_kill_after_it() {
    let uninterrupted = commit_case(349);
    for operation in ["Append", "Replace"] {
        let note = format!("{operation} is current after step ");
        let step =
            uninterrupted.lines().find_map(|line| line.split_once(&note)?.1.parse::<u64>().ok());
        let step = step.unwrap_or_else(|| panic!("no {operation} in {uninterrupted}"));
        let (killed, paused) = (commit_case(step), commit_case(350 + step - 1));
        assert!(killed.contains(&note) && killed.contains("fault: Kill"), "{killed}");
        assert!(!paused.contains(&note) && paused.contains("fault: Pause"), "{paused}");
    }
}

#[test]
fn a_killed_table_writer_leaves_no_orphan() {
    assert!(commit_case(705).contains("fault: Kill"));
}

#[test]
fn a_day_without_the_store_delays_only_the_table() {
    commit_case(740);
}
