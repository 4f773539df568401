//! The only list of test steps, with each step's name, required tools and command.
//!
//! The scripts themselves decide what they check.

use std::path::Path;

use anyhow::Result;

use super::tools::{
    CARGO_DENY, CHROMIUM, CLIPPY, CURL, CXX, IP, JDK, KCAT, MAVEN, MICROMAMBA, NFT, NPM, OPENSSL,
    PYTHON, ROOT, RUSTFMT, Tool, VALGRIND,
};
use crate::metadata::Metadata;
use crate::steps::{self, Priority, cargo};
use crate::{config_reference, layering, licences, readme, shapes, tables, tidy};

pub(super) struct Step {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    pub(super) suite: Suite,
    pub(super) tools: &'static [Tool],
    pub(super) action: Action,
}

impl Step {
    pub(super) const fn needs_release(&self) -> bool {
        matches!(self.action, Action::Script(_, Broker::Release))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Suite {
    /// The steps that a contributor runs before a commit.
    Quick,
    Slow,
    /// CI has no time or no network for these. They run with `--all`, or by name.
    ByHand,
}

pub(super) enum Action {
    /// Returns the problems that it finds.
    Check(fn(&Path) -> Result<Vec<String>>),
    Cargo(&'static [&'static str]),
    Rust {
        long: bool,
    },
    /// A Python script with its arguments.
    Script(&'static str, Broker),
    /// `cargo test` in the simulation's workspace, with these arguments.
    Simulation(&'static [&'static str]),
}

/// The broker that a script gets as its last argument.
pub(super) enum Broker {
    None,
    /// The path of the build with assertions.
    Debug,
    /// `--start-cmd` for that build.
    StartCommand,
    /// The path of the release build.
    Release,
}

/// The steps in execution order: cheap checks first, and those that need the release build last.
pub(super) const STEPS: &[Step] = &[
    Step {
        name: "format",
        about: "rustfmt, on the simulation too",
        suite: Suite::Quick,
        tools: &[RUSTFMT],
        action: Action::Check(format),
    },
    Step {
        name: "tidy",
        about: "sizes, headers, names, banned calls, the API table",
        suite: Suite::Quick,
        tools: &[],
        action: Action::Check(|root| tidy::check(root, LONG_TESTS)),
    },
    Step {
        name: "layering",
        about: "dependencies between crates and between files",
        suite: Suite::Quick,
        tools: &[],
        action: Action::Check(layering::check),
    },
    Step {
        name: "licences",
        about: "licences, versions and origins of dependencies",
        suite: Suite::Quick,
        tools: &[],
        action: Action::Check(licences),
    },
    Step {
        name: "generated",
        about: "generated files and tables are up to date",
        suite: Suite::Quick,
        tools: &[],
        action: Action::Check(generated),
    },
    Step {
        name: "lint",
        about: "linters and type checkers of Python, JavaScript and shell",
        suite: Suite::Quick,
        tools: &[PYTHON, NPM],
        action: Action::Script("tests/lint/run ruff mypy eslint tsc shellcheck", Broker::None),
    },
    Step {
        name: "clippy",
        about: "clippy, on tests too",
        suite: Suite::Quick,
        tools: &[CLIPPY],
        action: Action::Cargo(&[
            "clippy",
            "--locked",
            "--workspace",
            "--all-targets",
            "--quiet",
            "--",
            "-Dwarnings",
        ]),
    },
    Step {
        name: "rust",
        about: "unit and integration tests; takes a filter",
        suite: Suite::Quick,
        tools: &[],
        action: Action::Rust { long: false },
    },
    Step {
        name: "few-clients",
        about: "librdkafka, KafkaJS and kafka-python",
        suite: Suite::Quick,
        tools: &[PYTHON, NPM],
        action: Action::Script(
            "tests/compat/run --client confluent-kafka --client confluent-kafka-shares \
             --client kafkajs-2 --client kafka-python-3",
            Broker::StartCommand,
        ),
    },
    Step {
        name: "lint-go-java",
        about: "go vet and javac's lints",
        suite: Suite::Slow,
        tools: &[PYTHON, JDK, MAVEN],
        action: Action::Script("tests/lint/run vet javac", Broker::None),
    },
    Step {
        name: "availability",
        about: "clients are served during lasting faults; takes case names",
        suite: Suite::Slow,
        tools: &[PYTHON, IP, NFT, ROOT],
        action: Action::Script(
            "tests/faults/availability --slack 5 \
             --default isolated-controller,one-way,replaced-disks,majority-lost",
            Broker::Debug,
        ),
    },
    Step {
        name: "balancing",
        about: "a cluster grows, is maintained and shrinks under clients; takes case names",
        suite: Suite::Slow,
        tools: &[PYTHON, IP, ROOT],
        action: Action::Script(
            "tests/faults/balancing --slack 5 --default grow,maintenance,remove-controller",
            Broker::Debug,
        ),
    },
    Step {
        name: "long-rust",
        about: "exhaustive Rust tests, and those that start Apache Kafka",
        suite: Suite::Slow,
        tools: &[PYTHON, JDK, MAVEN],
        action: Action::Rust { long: true },
    },
    Step {
        name: "readme",
        about: "the commands that the README and the manual show",
        suite: Suite::Slow,
        tools: &[CURL, KCAT],
        action: Action::Check(|root| readme::check(root, &super::debug_broker(root)?)),
    },
    Step {
        name: "client-builds",
        about: "compiles the Rust and Go clients ahead of `clients`",
        suite: Suite::Slow,
        tools: &[PYTHON, CXX],
        action: Action::Script(
            "tests/compat/run --prepare --client rdkafka --client franz-go --client sarama \
             --client kafka-go",
            Broker::None,
        ),
    },
    Step {
        name: "clients",
        about: "every scripted client",
        suite: Suite::Slow,
        tools: &[PYTHON, JDK, MAVEN, NPM, KCAT, CXX],
        action: Action::Script("tests/compat/run", Broker::StartCommand),
    },
    Step {
        name: "crash",
        about: "kill -9 under load",
        suite: Suite::Slow,
        tools: &[PYTHON],
        action: Action::Script("tests/compat/crash --rounds 4", Broker::StartCommand),
    },
    Step {
        name: "differential",
        about: "the same requests to Apache Kafka, compared field by field",
        suite: Suite::Slow,
        tools: &[PYTHON, JDK, MAVEN],
        action: Action::Script("tests/differential/run", Broker::StartCommand),
    },
    Step {
        name: "racks",
        about: "consumers that read from the replica in their rack",
        suite: Suite::Slow,
        tools: &[PYTHON, JDK, MAVEN, KCAT],
        action: Action::Script("tests/compat/racks", Broker::Debug),
    },
    Step {
        name: "streams",
        about: "Kafka Streams with the streams protocol",
        suite: Suite::Slow,
        tools: &[PYTHON, JDK, MAVEN, KCAT],
        action: Action::Script("tests/compat/streams", Broker::Debug),
    },
    Step {
        name: "short-mirroring",
        about: "a mirror of Apache Kafka: the copy, a promotion and a failback",
        suite: Suite::Slow,
        tools: &[PYTHON, JDK, MAVEN, OPENSSL],
        action: Action::Script(
            "tests/mirroring/run --default records:1,reverse:1 --binary",
            Broker::Debug,
        ),
    },
    Step {
        name: "short-iceberg",
        about: "Iceberg tables, read by PyIceberg and DuckDB",
        suite: Suite::Slow,
        tools: &[PYTHON],
        action: Action::Script("tests/iceberg/run --default quick --binary", Broker::Debug),
    },
    Step {
        name: "logins",
        about: "OAuth and delegation tokens",
        suite: Suite::Slow,
        tools: &[PYTHON, JDK, MAVEN, KCAT, OPENSSL],
        action: Action::Script("tests/compat/logins", Broker::Debug),
    },
    Step {
        name: "secured",
        about: "clients over TLS, with every mechanism and key store",
        suite: Suite::Slow,
        tools: &[PYTHON, JDK, MAVEN, NPM, KCAT, OPENSSL],
        action: Action::Script("tests/compat/secured", Broker::Debug),
    },
    Step {
        name: "object-stores",
        about: "tiered storage and a restore, on an S3 server",
        suite: Suite::Slow,
        tools: &[PYTHON, KCAT],
        action: Action::Script("tests/compat/objects", Broker::Debug),
    },
    Step {
        name: "ipv6",
        about: "listeners and outgoing connections without IPv4",
        suite: Suite::Slow,
        tools: &[PYTHON, IP, NFT, OPENSSL, ROOT],
        action: Action::Script("tests/compat/ipv6", Broker::Debug),
    },
    Step {
        name: "console",
        about: "the web console in a browser",
        suite: Suite::Slow,
        tools: &[PYTHON, NPM, CHROMIUM],
        action: Action::Script("tests/console/run", Broker::Debug),
    },
    Step {
        name: "image",
        about: "the image under test modules, compose files and Kubernetes",
        suite: Suite::Slow,
        tools: &[PYTHON, JDK, MAVEN, NPM, IP, CURL, ROOT],
        action: Action::Script("tests/image/run", Broker::Debug),
    },
    Step {
        name: "manual",
        about: "the manual's sh blocks, files and inline commands; takes page names",
        suite: Suite::Slow,
        tools: &[PYTHON, JDK, MAVEN, IP, CURL, OPENSSL, ROOT],
        action: Action::Script("tests/manual/run", Broker::Debug),
    },
    Step {
        name: "short-simulation",
        about: "seeds of one broker and of three, with faults",
        suite: Suite::Slow,
        tools: &[CLIPPY],
        action: Action::Simulation(&["--test", "seeds", "short::"]),
    },
    Step {
        name: "simulation-clippy",
        about: "builds the simulation with clippy",
        suite: Suite::Slow,
        tools: &[CLIPPY],
        action: Action::Simulation(&["--no-run", "--quiet"]),
    },
    Step {
        name: "simulation",
        about: "all other seeds, and planted bugs that must be found; takes a filter",
        suite: Suite::Slow,
        tools: &[CLIPPY],
        action: Action::Simulation(&["--no-fail-fast", "--", "--skip", "short::"]),
    },
    Step {
        name: "rustdoc",
        about: "links in doc comments",
        suite: Suite::ByHand,
        tools: &[],
        action: Action::Check(rustdoc),
    },
    Step {
        name: "avro-oracle",
        about: "random Avro schemas and payloads, compared with Apache Avro's Java library",
        suite: Suite::ByHand,
        tools: &[PYTHON, JDK, MAVEN],
        action: Action::Script("tests/schemas/avro-oracle", Broker::None),
    },
    Step {
        name: "kubernetes",
        about: "the Helm chart on a real control plane: install, scale, upgrade, evict",
        suite: Suite::ByHand,
        tools: &[PYTHON, MICROMAMBA, IP, OPENSSL, ROOT],
        action: Action::Script("tests/kubernetes/run --only lifecycle", Broker::Debug),
    },
    Step {
        name: "advisories",
        about: "known vulnerabilities of dependencies; needs to reach GitHub",
        suite: Suite::ByHand,
        tools: &[CARGO_DENY],
        action: Action::Cargo(&["deny", "--locked", "check", "advisories"]),
    },
    Step {
        name: "cli-on-kafka",
        about: "the CLI's snapshot tests, against Apache Kafka",
        suite: Suite::ByHand,
        tools: &[PYTHON, JDK, MAVEN],
        action: Action::Script("tests/compat/snapshots", Broker::None),
    },
    Step {
        name: "corpus",
        about: "a text corpus through several clients, a restart and a kill",
        suite: Suite::ByHand,
        tools: &[PYTHON, JDK, MAVEN, KCAT],
        action: Action::Script("tests/compat/corpus", Broker::StartCommand),
    },
    Step {
        name: "serializers",
        about: "schema registry serializers in Python, Node and Go",
        suite: Suite::ByHand,
        tools: &[PYTHON, NPM],
        action: Action::Script("tests/schemas/serializers/run", Broker::Debug),
    },
    Step {
        name: "plugin",
        about: "a bucket shared with Kafka and Aiven's plugin",
        suite: Suite::ByHand,
        tools: &[PYTHON, JDK, MAVEN, KCAT, OPENSSL],
        action: Action::Script("tests/compat/plugin", Broker::Debug),
    },
    Step {
        name: "mirroring",
        about: "all cases of mirroring Apache Kafka; takes case names",
        suite: Suite::ByHand,
        tools: &[PYTHON, JDK, MAVEN, NPM, OPENSSL],
        action: Action::Script("tests/mirroring/run --binary", Broker::Release),
    },
    Step {
        name: "iceberg",
        about: "Iceberg tables with faults, S3 and an external catalog; takes case names",
        suite: Suite::ByHand,
        tools: &[PYTHON, JDK, MAVEN],
        action: Action::Script("tests/iceberg/run --binary", Broker::Debug),
    },
    Step {
        name: "iceberg-engines",
        about: "Iceberg tables, read by Polars, ClickHouse, Spark and Trino",
        suite: Suite::ByHand,
        tools: &[PYTHON, JDK, MAVEN],
        action: Action::Script("tests/iceberg/run --default engines --binary", Broker::Debug),
    },
    Step {
        name: "packages",
        about: "the packages, installed and used outside the checkout",
        suite: Suite::ByHand,
        tools: &[PYTHON, JDK, MAVEN, NPM, KCAT, IP, ROOT],
        action: Action::Script("tests/packages/run", Broker::Release),
    },
    Step {
        name: "disk-damage",
        about: "one damaged file in a cluster of three; takes case names",
        suite: Suite::ByHand,
        tools: &[PYTHON],
        action: Action::Script("tests/faults/disk-damage", Broker::Release),
    },
    Step {
        name: "budgets",
        about: "the binary's size and an idle broker's memory",
        suite: Suite::ByHand,
        tools: &[PYTHON],
        action: Action::Script("tests/budgets/run --sizes --check --binary", Broker::Release),
    },
    Step {
        name: "instructions",
        about: "CPU instructions per request",
        suite: Suite::ByHand,
        tools: &[PYTHON, VALGRIND],
        action: Action::Script("tests/budgets/instructions --check --binary", Broker::Release),
    },
];

/// The steps that start with the first step of their suite. A run waits for each at its place in [`STEPS`].
pub(super) const BACKGROUND: &[(&str, Priority)] = &[
    // These mostly wait, and have their own networks. Only linters run beside them.
    ("availability", Priority::Normal),
    ("balancing", Priority::Normal),
    // These have no deadlines, so they take the CPU time that the others leave.
    ("client-builds", Priority::Low),
    ("short-simulation", Priority::Lowest),
    ("simulation-clippy", Priority::Lowest),
    ("simulation", Priority::Lowest),
];

const SIMULATION: &str = "tests/simulation/Cargo.toml";

/// Parts of the names of the Rust tests that take most of the time.
const LONG_TESTS: &[&str] = &[
    "disasters::",
    "histories_with_",
    "kafkas_dump_tool_reads",
    "malformed_frames_do_no_harm",
    "raft::tests::faults::",
    "snapshots::a_power_cut",
    "what_a_killed_kafka_left_opens",
];

/// Cargo's arguments for the long Rust tests or for all others; a filter of the caller's selects from both.
pub(super) fn rust(long: bool, is_filtered: bool) -> Vec<&'static str> {
    let mut args = vec!["test", "--locked", "--workspace", "--no-fail-fast"];
    match (is_filtered, long) {
        (true, _) => args.extend(["--tests", "--"]),
        (false, true) => args.extend(["--tests", "--"].iter().chain(LONG_TESTS)),
        (false, false) => {
            args.push("--");
            args.extend(LONG_TESTS.iter().flat_map(|name| ["--skip", name]));
        }
    }
    args
}

/// Cargo's arguments for the simulation's tests. It is a workspace of its own, because the features that plant
/// bugs must never reach a build of the product.
pub(super) const SIMULATION_TESTS: &[&str] = &[
    "test",
    "--release",
    "--locked",
    "--manifest-path",
    SIMULATION,
    // Clippy compiles the simulation's own crate. `cargo clippy` would first check the whole broker again.
    "--config=build.rustc-workspace-wrapper='clippy-driver'",
    "--config=env.CLIPPY_ARGS='-Dwarnings'",
];

fn format(root: &Path) -> Result<Vec<String>> {
    steps::run(&mut cargo(root, &["fmt", "--all", "--check"]))?;
    steps::run(&mut cargo(root, &["fmt", "--manifest-path", SIMULATION, "--check"]))?;
    Ok(Vec::new())
}

fn licences(root: &Path) -> Result<Vec<String>> {
    Ok(licences::check(&Metadata::load(root)?, &licences::Rules::load(root)?))
}

fn generated(root: &Path) -> Result<Vec<String>> {
    let mut problems = [config_reference::check(root)?, tables::check(root)?].concat();
    problems.extend(shapes::run(&["--check".to_owned()]).err().map(|error| format!("{error:#}")));
    Ok(problems)
}

/// With the examples, dependencies have the features that they have for clippy, and are not checked again.
fn rustdoc(root: &Path) -> Result<Vec<String>> {
    let mut command = cargo(root, &["doc", "--locked", "--workspace", "--no-deps", "--quiet"]);
    command
        .args(["--keep-going", "--lib", "--bins", "--examples"])
        .env("RUSTDOCFLAGS", "-Dwarnings");
    steps::run(&mut command).map(|()| Vec::new())
}
