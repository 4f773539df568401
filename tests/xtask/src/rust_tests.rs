//! Runs the test programs of the test build side by side. `cargo test` would run one after another, and leave
//! cores idle during each one's last test.
//!
//! Invariant: a run fails if a program fails, ends without a result, or no test was selected.

use std::cmp::Reverse;
use std::fs::{self, File};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context as _, Result, ensure};

use crate::steps::print_line;
use crate::test_build::{self, TestProgram};
use crate::workspace::target_dir;

/// The program that runs the simulation's seeds, which has its own steps.
const SIMULATION: &str = "seeds";
const PROGRAMS_AT_ONCE: usize = 2;

/// `arguments` go to each program.
pub(crate) fn run(root: &Path, arguments: &[String]) -> Result<()> {
    let mut programs = test_build::test_programs(root)?;
    programs.retain(|program| program.name != SIMULATION);
    // The largest ones contain a broker, and take longest.
    programs.sort_by_cached_key(|one| Reverse(one.path.metadata().map_or(0, |file| file.len())));
    run_and_count(root, &programs, arguments)
}

pub(crate) fn run_simulation(root: &Path, arguments: &[String]) -> Result<()> {
    run_and_count(root, &[test_build::test_program(root, SIMULATION)?], arguments)
}

fn run_and_count(root: &Path, programs: &[TestProgram], arguments: &[String]) -> Result<()> {
    // Steps run side by side.
    let logs = target_dir(root)?.join(format!("steps/programs-{}", std::process::id()));
    fs::create_dir_all(&logs)?;
    let passed = run_all(programs, arguments, &logs)?;
    fs::remove_dir_all(logs)?;
    print_line(&format!("{passed} passed, 0 failed"));
    Ok(())
}

/// Returns the number of tests.
fn run_all(programs: &[TestProgram], arguments: &[String], logs: &Path) -> Result<usize> {
    let (next, passed, failed) = (AtomicUsize::new(0), AtomicUsize::new(0), AtomicUsize::new(0));
    let work = || {
        while let Some(program) = programs.get(next.fetch_add(1, Ordering::Relaxed)) {
            match run_one(program, arguments, logs) {
                Ok(tests) => passed.fetch_add(tests, Ordering::Relaxed),
                Err(error) => {
                    print_line(&format!("FAILED {}: {error:#}", program.name));
                    failed.fetch_add(1, Ordering::Relaxed)
                }
            };
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..PROGRAMS_AT_ONCE {
            scope.spawn(work);
        }
    });
    let (passed, failed) = (passed.into_inner(), failed.into_inner());
    ensure!(failed == 0, "{failed} of {} test programs failed", programs.len());
    ensure!(passed > 0, "no test matches {}", arguments.join(" "));
    Ok(passed)
}

fn run_one(program: &TestProgram, arguments: &[String], logs: &Path) -> Result<usize> {
    // A pipe would stay open in a process that a failed test leaves behind.
    let log = logs.join(program.path.file_name().unwrap_or_default());
    let file = File::create(&log)?;
    let mut command = program.command(arguments);
    if std::env::var_os("RUST_TEST_THREADS").is_none() {
        // Most integration tests wait for brokers.
        let threads = std::thread::available_parallelism()?.get() + 1;
        command.env("RUST_TEST_THREADS", threads.to_string());
    }
    let status = command.stdout(file.try_clone()?).stderr(file).status()?;
    let output = String::from_utf8_lossy(&fs::read(log)?).into_owned();
    ensure!(status.success(), "{status}\n{output}");
    let passed = passed_tests(&output).with_context(|| format!("no result\n{output}"))?;
    if passed > 0 {
        print_line(&format!("{}: {}\n", program.name, output.trim()));
    }
    Ok(passed)
}

/// The number of tests that a program has run, or has printed for `--list`.
fn passed_tests(output: &str) -> Option<usize> {
    output.lines().rev().find_map(|line| {
        let listed = line.ends_with(" benchmarks").then_some(line);
        line.strip_prefix("test result: ok. ").or(listed)?.split(' ').next()?.parse().ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a program for each shell script.
    fn outcome(name: &str, scripts: &[&str]) -> Result<usize, String> {
        let dir = std::env::temp_dir().join(format!("xtask-{name}-{}", std::process::id()));
        let program = |(number, script): (usize, &&str)| {
            let package_dir = dir.join(format!("package-{number}"));
            let path = package_dir.join(format!("sh-{number}"));
            fs::create_dir_all(&package_dir).unwrap();
            fs::write(package_dir.join("script"), script).unwrap();
            std::os::unix::fs::symlink("/bin/sh", &path).unwrap();
            TestProgram { name: name.to_owned(), path, package_dir }
        };
        let programs = Vec::from_iter(scripts.iter().enumerate().map(program));
        let outcome = run_all(&programs, &["script".to_owned()], &dir);
        fs::remove_dir_all(dir).unwrap();
        outcome.map_err(|error| error.to_string())
    }

    const TWO: &str = "echo test result: ok. 2 passed";
    const NONE: &str = "echo test result: ok. 0 passed";

    #[test]
    fn every_program_runs_once_in_its_package() {
        assert_eq!(outcome("passing", &[TWO, NONE, TWO, TWO]), Ok(6));
    }

    #[test]
    fn a_failure_an_early_exit_or_an_empty_selection_fails_the_run() {
        let scripts = [TWO, &format!("{TWO}; exit 1"), "exit 0"];
        assert_eq!(outcome("failing", &scripts).unwrap_err(), "2 of 3 test programs failed");
        assert_eq!(outcome("empty", &[NONE]).unwrap_err(), "no test matches script");
    }
}
