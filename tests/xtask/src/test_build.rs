//! The one build of the workspace that is linted, tested and simulated. Its settings are in [`CONFIG`].
//!
//! Invariant: every command here selects the whole workspace, a test and the binary `ottla`. Dependencies would
//! otherwise get other features or settings, and cargo would compile the broker again.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::steps::{self, cargo};
use crate::workspace::target_dir;

const CONFIG: &str = ".cargo/test-build.toml";
/// The test that is quickest to build.
pub(crate) const SMALLEST_TEST: &str = "--test=builds";
const BROKER: &str = "--bin=ottla";
/// All code. `--all-targets` would add a program for each library that has no tests.
const ALL_TARGETS: &[&str] = &["--tests", "--examples", "--bench=*", "--bin=ottla*"];

/// An executable with tests.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TestProgram {
    /// The name of cargo's target.
    pub(crate) name: String,
    pub(crate) path: PathBuf,
    pub(crate) package_dir: PathBuf,
}

impl TestProgram {
    pub(crate) fn command(&self, arguments: &[impl AsRef<OsStr>]) -> Command {
        let mut command = Command::new(&self.path);
        command.args(arguments).current_dir(&self.package_dir);
        command
    }
}

/// What cargo reports, also for the crates that it did not have to compile again.
#[derive(Debug, Default)]
struct Report {
    programs: Vec<TestProgram>,
    /// A library and its unit tests repeat each other's.
    diagnostics: BTreeSet<String>,
}

/// `cargo build` or `cargo test` for this build.
pub(crate) fn command(root: &Path, subcommand: &str, arguments: &[&str]) -> Command {
    let mut command = cargo(root, &[subcommand, "--config", CONFIG, "--locked", "--workspace"]);
    if cfg!(target_os = "linux") {
        // Huge pages speed up rustc. Ottla's allocator does not read this variable.
        command.env("MALLOC_CONF", "thp:always,metadata_thp:always");
    }
    command.args(arguments);
    command
}

/// Builds one binary, and returns its path.
pub(crate) fn binary(root: &Path, name: &str) -> Result<PathBuf> {
    compile(root, &["--bin", name, BROKER, SMALLEST_TEST])?;
    Ok(target_dir(root)?.join("debug").join(name))
}

/// Builds one test program.
pub(crate) fn test_program(root: &Path, name: &str) -> Result<TestProgram> {
    compile(root, &["--test", name, BROKER])?
        .programs
        .pop()
        .with_context(|| format!("no test program {name}"))
}

pub(crate) fn test_programs(root: &Path) -> Result<Vec<TestProgram>> {
    Ok(compile(root, &["--tests"])?.programs)
}

/// Builds all code, and returns the warnings of rustc and clippy.
pub(crate) fn warnings(root: &Path) -> Result<Vec<String>> {
    Ok(Vec::from_iter(compile(root, ALL_TARGETS)?.diagnostics))
}

fn compile(root: &Path, targets: &[&str]) -> Result<Report> {
    let mut build = command(root, "build", &["--message-format=json"]);
    steps::remove_package_variables(build.args(targets).stderr(Stdio::inherit()));
    let output = build.output().context("cannot start cargo")?;
    let report = Report::parse(&String::from_utf8_lossy(&output.stdout))?;
    ensure!(output.status.success(), "the build failed\n{}", String::from_iter(report.diagnostics));
    Ok(report)
}

impl Report {
    fn parse(json_lines: &str) -> Result<Self> {
        let mut report = Self::default();
        for line in json_lines.lines() {
            let unexpected = || format!("cargo printed {line}");
            let message: Value = serde_json::from_str(line).with_context(unexpected)?;
            let text = |key| message.pointer(key).and_then(Value::as_str).with_context(unexpected);
            if message["reason"] == "compiler-message" {
                report.diagnostics.insert(text("/message/rendered")?.to_owned());
            } else if message["profile"]["test"] == true {
                report.programs.push(TestProgram {
                    name: text("/target/name")?.to_owned(),
                    path: text("/executable")?.into(),
                    package_dir: Path::new(text("/manifest_path")?).with_file_name(""),
                });
            }
        }
        Ok(report)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const LINTED: &str = "#![deny(clippy::needless_return)]\npub fn one() -> u8 { return 1; }";

    /// A workspace with our build settings and one library.
    fn project(name: &str) -> PathBuf {
        let root = std::env::temp_dir().join(format!("xtask-{name}-{}", std::process::id()));
        fs::create_dir_all(root.join(".cargo")).unwrap();
        for file in [CONFIG, ".cargo/rustc-wrapper"] {
            std::os::unix::fs::symlink(
                crate::workspace::root().unwrap().join(file),
                root.join(file),
            )
            .unwrap();
        }
        let package = "name = 'a'\nversion = '0.0.0'\n";
        let manifest =
            format!("[workspace]\n[package]\n{package}edition = '2024'\n[lib]\npath = 'a.rs'");
        fs::write(root.join("Cargo.toml"), manifest).unwrap();
        fs::write(root.join("Cargo.lock"), format!("version = 4\n[[package]]\n{package}")).unwrap();
        root
    }

    #[test]
    fn a_lint_is_reported_by_every_build_and_only_an_error_stops_it() {
        let root = project("lint");
        let build = || compile(&root, &["--lib", "--tests", "--quiet", "--target-dir=target"]);
        fs::write(root.join("a.rs"), "broken").unwrap();
        assert!(build().unwrap_err().to_string().contains("a.rs:1"));
        fs::write(root.join("a.rs"), LINTED).unwrap();
        for report in [build().unwrap(), build().unwrap()] {
            let [lint] = &Vec::from_iter(&report.diagnostics)[..] else { panic!("{report:?}") };
            assert!(lint.contains("needless_return"), "{lint}");
            let [program] = &report.programs[..] else { panic!("{report:?}") };
            assert!(program.path.is_file() && program.package_dir.join("a.rs").is_file());
        }
        fs::remove_dir_all(root).unwrap();
    }
}
