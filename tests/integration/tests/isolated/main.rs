//! Integration tests that observe their whole process: its log, allocations, threads or open files.
//!
//! They share one program, because each program has to link a broker. Each test starts the program again, and
//! runs alone in that process.

#![allow(clippy::unwrap_used, reason = "a test may panic on an unexpected error")]

use std::process::Command;

use ottla_allocations::CountingAllocator;

/// The first statement of every test.
macro_rules! run_in_own_process {
    () => {
        if std::env::var_os($crate::IS_ALONE).is_none() {
            return $crate::run_current_test_alone();
        }
    };
}

mod group_log;
#[cfg(target_os = "linux")]
mod leaks;
mod malformed_frames;
mod misconfiguration;
mod secrets;
mod unauthenticated;

/// This variable is set in a process that runs one test.
const IS_ALONE: &str = "TEST_IS_ALONE";

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn run_current_test_alone() {
    // The test runner names each thread after its test.
    let name = std::thread::current().name().unwrap().to_owned();
    let mut command = Command::new(std::env::current_exe().unwrap());
    let output = command.args(["--exact", &name]).env(IS_ALONE, "1").output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && text.contains("ok. 1 passed"), "{text}");
}

#[test]
fn every_test_runs_in_its_own_process() {
    let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/isolated")).unwrap();
    for path in files.map(|file| file.unwrap().path()).filter(|path| !path.ends_with("main.rs")) {
        let text = std::fs::read_to_string(&path).unwrap();
        let tests = text.matches("\n#[test]").count() + text.matches("\n#[tokio::test").count();
        assert_eq!(text.matches("run_in_own_process!();").count(), tests, "{}", path.display());
    }
}
