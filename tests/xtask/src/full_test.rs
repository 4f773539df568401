//! `cargo xtask test`: everything that CI does, on a fresh machine as well.
//!
//! Owns: the order (checks, cargo's tests, real clients, the release build, the simulation), what goes on beside
//! the tests, installing Debian packages that are missing. Never: decides what a client must do; `tests/compat`
//! does, and installs its own PyPI, npm and Maven packages.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail};

use crate::steps::{self, Beside, Steps, Turn, cargo, say};
use crate::{readme, verify};

/// The scripted clients, and the program that runs them.
const COMPAT: &str = "tests/compat/run";
/// What the command line prints, on a real Kafka.
const SNAPSHOTS: &str = "tests/compat/snapshots";
/// A text corpus through one client and out of others, across a restart and a kill.
const CORPUS: &str = "tests/compat/corpus";
/// Kills under load, each followed by a count of what was acknowledged.
const CRASH: &str = "tests/compat/crash";
/// Consumers that read from the replica in their rack.
const RACKS: &str = "tests/compat/racks";
/// An application of the streams protocol.
const STREAMS: &str = "tests/compat/streams";
/// Clients that come by tokens.
const LOGINS: &str = "tests/compat/logins";
/// Each client through TLS, with every mechanism and key store.
const SECURED: &str = "tests/compat/secured";
/// The second tier on a real S3 server.
const OBJECTS: &str = "tests/compat/objects";
/// A bucket that a Kafka with Aiven's plugin and the broker share.
const PLUGIN: &str = "tests/compat/plugin";
/// The same requests to a real Kafka, compared field by field.
const DIFFERENTIAL: &str = "tests/differential/run";
/// The web console, in a browser.
const CONSOLE: &str = "tests/console/run";
/// Packages, installed and used outside the checkout.
const PACKAGES: &str = "tests/packages/run";
/// The image where people have another one: test modules, compose files, Kubernetes.
const IMAGE: &str = "tests/image/run";
/// How much memory the release build needs when idle, and how large it is.
const BUDGETS: &str = "tests/budgets/run";
/// How many instructions requests cost beside an empty one.
const INSTRUCTIONS: &str = "tests/budgets/instructions";
/// Whole brokers in simulated time, with faults from seeds. A workspace of its own: it must not share features
/// with the product.
const SIMULATION: &[&str] =
    &["test", "--release", "--locked", "--manifest-path", "tests/simulation/Cargo.toml"];
/// What a user builds. Its last step takes minutes on one core.
const RELEASE_BUILD: &[&str] = &["build", "--locked", "--release"];
/// The broker as the tests have built it: the whole workspace, and with the examples, since cargo then gives
/// dependencies the features that tests want, too. Otherwise it would build most of them once more.
const BROKER_BUILD: &[&str] = &["build", "--locked", "--workspace", "--bin", "ottla", "--examples"];
/// Ports of its own for the broker, so that nothing else on the machine is in the way.
const START: &str = "dev --data {dir} --port {port} --set ottla.http.listener=127.0.0.1:0";

pub(crate) fn run(root: &Path) -> Result<()> {
    let mut outcome = Steps::default();
    outcome.check("toolchain", || {
        for component in ["rustfmt", "clippy"] {
            ensure_component(component)?;
        }
        Ok(Vec::new())
    });
    // Tests wait a lot, so what knows no clock goes on beside them: long builds and the simulation. The release
    // build has the first turn, since it ends with minutes on one core; seeds then fill the other one.
    let logs = target_folder(root)?.join("beside");
    let release = Beside::start(&cargo(root, RELEASE_BUILD), Turn::First, logs.join("release"))?;
    let simulation = Beside::start(&cargo(root, SIMULATION), Turn::Last, logs.join("simulation"))?;
    ensure_program("python3", "python3")?;
    let mut prepare = Command::new("python3");
    prepare.args([OBJECTS, "--prepare"]).current_dir(root);
    let server = Beside::start(&prepare, Turn::First, logs.join("s3-server"))?;
    outcome.check("verify", || Ok(problems(verify::run(root))));
    // One invocation for the whole workspace, so that features are unified once.
    outcome.command(
        "cargo test",
        &mut cargo(root, &["test", "--locked", "--workspace", "--no-fail-fast"]),
    );
    with_real_clients(root, &mut outcome, server)?;
    outcome.check("release build", || Ok(problems(release.join())));
    of_the_release_build(root, &mut outcome)?;
    outcome.check("simulation", || Ok(problems(simulation.join())));
    say(&format!("--- {}", outcome.summary()));
    outcome.finish()
}

/// Other people's programs against the broker as the tests have built it, with its assertions.
fn with_real_clients(root: &Path, outcome: &mut Steps, s3_server: Beside) -> Result<()> {
    outcome.check("readme", || readme(root));
    outcome.check("clients", || Ok(problems(compat(root, &[]))));
    for (name, program, arguments) in [
        ("text corpus", CORPUS, &[][..]),
        // Each run has other moments.
        ("kill -9", CRASH, &["--rounds".to_owned(), "8".to_owned()]),
        ("differential", DIFFERENTIAL, &[]),
    ] {
        outcome.check(name, || Ok(problems(script(root, program, arguments))));
    }
    for (name, program) in
        [("racks", RACKS), ("streams", STREAMS), ("logins", LOGINS), ("secured clients", SECURED)]
    {
        outcome.check(name, || Ok(problems(with_broker(root, program))));
    }
    outcome.check("S3 server's build", || Ok(problems(s3_server.join())));
    outcome.check("object stores", || Ok(problems(with_broker(root, OBJECTS))));
    outcome.check("Kafka's plugin", || Ok(problems(with_broker(root, PLUGIN))));
    let broker = target_folder(root)?.join("debug/ottla");
    outcome.command("console", Command::new(CONSOLE).arg(broker).current_dir(root));
    Ok(())
}

/// What users get: packed, in the image, weighed and counted.
fn of_the_release_build(root: &Path, outcome: &mut Steps) -> Result<()> {
    let broker = target_folder(root)?.join("release/ottla");
    for (name, program) in [("packages", PACKAGES), ("image", IMAGE)] {
        outcome.command(name, Command::new(program).arg(&broker).current_dir(root));
    }
    outcome.check("budgets", || Ok(problems(budgets(root))));
    outcome.check("instructions", || Ok(problems(instructions(root))));
    Ok(())
}

/// An error as the problems of a step.
fn problems(outcome: Result<()>) -> Vec<String> {
    outcome.err().map(|error| format!("{error:#}")).into_iter().collect()
}

/// Runs a program with real clients that starts the broker of this tree by itself.
fn with_broker(root: &Path, program: &str) -> Result<()> {
    for needed in ["python3", "kcat"] {
        ensure_program(needed, needed)?;
    }
    let broker = build_broker(root)?;
    steps::run(Command::new("python3").arg(program).arg(broker).current_dir(root))
}

/// Runs the clients people use against the broker of this tree, and our own command line against a
/// real Kafka; with `arguments` only the clients, whose runner gets them.
pub(crate) fn compat(root: &Path, arguments: &[String]) -> Result<()> {
    // What failed stands there, if it came so far.
    let failed = target_folder(root)?.join("compat/failed.txt");
    if let Err(error) = script(root, COMPAT, arguments) {
        let cases = std::fs::read_to_string(failed).unwrap_or_default();
        bail!("{error}{}{}", if cases.is_empty() { "" } else { "\n" }, cases.trim_end());
    }
    if !arguments.is_empty() {
        return Ok(());
    }
    steps::run(Command::new("python3").arg(SNAPSHOTS).current_dir(root))
}

/// Holds what a user builds to the budgets that do not depend on the machine's speed.
fn budgets(root: &Path) -> Result<()> {
    let binary = target_folder(root)?.join("release/ottla");
    let mut command = Command::new("python3");
    command.arg(BUDGETS).args(["--sizes", "--check", "--binary"]).arg(binary);
    steps::run(command.current_dir(root))
}

/// The same of what its requests cost.
fn instructions(root: &Path) -> Result<()> {
    ensure_program("valgrind", "valgrind")?;
    let binary = target_folder(root)?.join("release/ottla");
    let mut command = Command::new("python3");
    command.arg(INSTRUCTIONS).args(["--check", "--binary"]).arg(binary);
    steps::run(command.current_dir(root))
}

/// Compares the broker of this tree with a real Kafka; `arguments` go to the program.
pub(crate) fn differential(root: &Path, arguments: &[String]) -> Result<()> {
    script(root, DIFFERENTIAL, arguments)
}

/// Runs one of the programs that start the broker themselves.
fn script(root: &Path, program: &str, arguments: &[String]) -> Result<()> {
    if !root.join(program).exists() {
        bail!("{program} is not there");
    }
    ensure_program("python3", "python3")?;
    let broker = build_broker(root)?;
    let mut command = Command::new("python3");
    command.arg(program).current_dir(root);
    let own = ["--kafka", "--bootstrap", "--start-cmd", "--self", "--b"];
    if !arguments.iter().any(|argument| own.contains(&argument.as_str())) {
        command.args(["--start-cmd", &format!("{} {START}", broker.display())]);
    }
    steps::run(command.args(arguments))
}

/// Runs what the README shows.
pub(crate) fn readme(root: &Path) -> Result<Vec<String>> {
    for program in ["curl", "kcat"] {
        ensure_program(program, program)?;
    }
    readme::check(root, &build_broker(root)?)
}

/// The broker of this tree, as the tests have built it.
fn build_broker(root: &Path) -> Result<PathBuf> {
    steps::run(&mut cargo(root, BROKER_BUILD))?;
    Ok(target_folder(root)?.join("debug/ottla"))
}

/// Where cargo builds.
fn target_folder(root: &Path) -> Result<PathBuf> {
    match std::env::var_os("CARGO_TARGET_DIR") {
        Some(folder) => std::path::absolute(folder).context("CARGO_TARGET_DIR"),
        None => Ok(root.join("target")),
    }
}

/// Adds a component of the toolchain when it is missing.
fn ensure_component(component: &str) -> Result<()> {
    let subcommand = if component == "rustfmt" { "fmt" } else { component };
    let is_there = Command::new(env!("CARGO")).args([subcommand, "--version"]).output();
    if is_there.is_ok_and(|output| output.status.success()) {
        return Ok(());
    }
    say(&format!("--- {component} is missing: rustup component add {component}"));
    steps::run(Command::new("rustup").args(["component", "add", component]))
}

/// Installs a Debian package when its program is missing.
fn ensure_program(program: &str, package: &str) -> Result<()> {
    if is_installed(program) {
        return Ok(());
    }
    say(&format!("--- {program} is missing: apt-get install {package}"));
    let prefix: &[&str] = if is_installed("sudo") { &["sudo"] } else { &[] };
    let apt = |arguments: &[&str]| {
        let words: Vec<&str> =
            prefix.iter().chain(&["apt-get"]).chain(arguments).copied().collect();
        let (first, rest) = words.split_first().context("no command")?;
        steps::run(Command::new(first).args(rest).env("DEBIAN_FRONTEND", "noninteractive"))
    };
    apt(&["update", "-qq"])?;
    apt(&["install", "-qq", "-y", "--no-install-recommends", package])
}

fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join(program).is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_looked_for_on_the_path() {
        assert!(is_installed("sh"));
        assert!(!is_installed("no-such-program-at-all"));
    }

    #[test]
    fn a_tree_without_clients_fails() {
        let sentence = compat(Path::new("/nonexistent"), &[]).unwrap_err().to_string();
        assert_eq!(sentence, "tests/compat/run is not there");
    }
}
