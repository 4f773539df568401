//! The steps that CI runs after the quick ones. They test the build with assertions.

use std::path::Path;

use anyhow::Result;

use super::{Action, Step};
use crate::readme;
use crate::steps::git;
use crate::suite::builds;
use crate::suite::tools::{
    CHROMIUM, CLIPPY, CURL, CXX, IP, JDK, KCAT, KERBEROS, MAVEN, MKFS_XFS, NFT, NPM, OPENSSL,
    PYTHON, ROOT,
};

pub(super) const STEPS: &[Step] = &[
    Step {
        name: "lint-go-java",
        about: "go vet and javac's lints",
        tools: &[PYTHON, JDK, MAVEN],
        action: Action::Script("tests/lint/run vet javac"),
    },
    Step {
        name: "availability",
        about: "clients are served during lasting faults; takes case names",
        tools: &[PYTHON, IP, NFT, ROOT],
        action: Action::Script(
            "tests/faults/availability --slack 5 \
             --default isolated-controller,one-way,replaced-disks,majority-lost {debug}",
        ),
    },
    Step {
        name: "long-rust",
        about: "exhaustive Rust tests, and those that start Apache Kafka",
        tools: &[PYTHON, JDK, MAVEN],
        action: Action::Rust { long: true },
    },
    Step {
        name: "readme",
        about: "the commands that the README and the manual show",
        tools: &[CURL, KCAT],
        action: Action::Check(|root| readme::check(root, &builds::debug_broker(root)?)),
    },
    Step {
        name: "line-endings",
        about: "a clone on Windows gets the bytes that one on Linux gets",
        tools: &[],
        action: Action::Check(line_endings),
    },
    Step {
        name: "client-builds",
        about: "compiles the Rust and Go clients ahead of `clients`",
        tools: &[PYTHON, CXX],
        action: Action::Script(
            "tests/compat/run --prepare --client rdkafka --client franz-go --client sarama \
             --client kafka-go",
        ),
    },
    Step {
        name: "clients",
        about: "every scripted client, on one broker or on the production layout",
        tools: &[PYTHON, JDK, MAVEN, NPM, KCAT, CXX, IP, OPENSSL, ROOT],
        action: Action::Script("tests/compat/run --layout mixed {start}"),
    },
    Step {
        name: "crash",
        about: "kill -9 under load",
        tools: &[PYTHON],
        action: Action::Script("tests/compat/crash --rounds 4 {start}"),
    },
    Step {
        name: "differential",
        about: "the same requests to Apache Kafka, compared field by field",
        tools: &[PYTHON, JDK, MAVEN, IP, OPENSSL, ROOT],
        action: Action::Script("tests/differential/run --layout mixed {start}"),
    },
    Step {
        name: "short-kafka-tests",
        about: "a sample of Apache Kafka's own integration tests",
        tools: &[PYTHON, JDK, MAVEN, IP, ROOT],
        action: Action::Script("tests/kafka-tests/run --sample --binary {debug}"),
    },
    Step {
        name: "support",
        about: "the package with which the scripts start brokers, reserve ports and wait",
        tools: &[PYTHON, OPENSSL],
        action: Action::Script("tests/support/self-test {debug}"),
    },
    Step {
        name: "racks",
        about: "consumers that read from the replica in their rack",
        tools: &[PYTHON, JDK, MAVEN, KCAT],
        action: Action::Script("tests/compat/racks {debug}"),
    },
    Step {
        name: "even-replicas",
        about: "half of two or four replicas are killed under load; takes case names",
        tools: &[PYTHON],
        action: Action::Script("tests/faults/even-replicas --slack 5 {debug}"),
    },
    Step {
        name: "streams",
        about: "Kafka Streams with the streams protocol",
        tools: &[PYTHON, JDK, MAVEN, KCAT],
        action: Action::Script("tests/compat/streams {debug}"),
    },
    Step {
        name: "short-rest",
        about: "the REST API, with curl and a Python client",
        tools: &[PYTHON, CURL, OPENSSL],
        action: Action::Script("tests/rest/run --default quick --binary {debug}"),
    },
    Step {
        name: "logins",
        about: "OAuth and delegation tokens",
        tools: &[PYTHON, JDK, MAVEN, KCAT, OPENSSL],
        action: Action::Script("tests/compat/logins {debug}"),
    },
    Step {
        name: "secured",
        about: "clients over TLS, with every mechanism and key store",
        tools: &[PYTHON, JDK, MAVEN, NPM, KCAT, OPENSSL],
        action: Action::Script("tests/compat/secured {debug}"),
    },
    Step {
        name: "ipv6",
        about: "listeners and outgoing connections without IPv4",
        tools: &[PYTHON, IP, NFT, OPENSSL, ROOT],
        action: Action::Script("tests/compat/ipv6 {debug}"),
    },
    Step {
        name: "short-console",
        about: "the web console in a browser: its main flows, its access checks and every page",
        tools: &[PYTHON, NPM, CHROMIUM, OPENSSL],
        action: Action::Script(
            "tests/console/run {debug} first_ten_seconds records odd_records users access \
             read_only unauthorized_requests cluster every_page",
        ),
    },
    Step {
        name: "short-power-loss",
        about: "recovery from a copy of a running broker's XFS device",
        tools: &[PYTHON, KCAT, MKFS_XFS, ROOT],
        action: Action::Script("tests/faults/power-loss {debug} xfs"),
    },
    Step {
        name: "short-manual",
        about: "the commands and files of the pages that set up and secure a cluster",
        tools: &[KERBEROS, PYTHON, JDK, MAVEN, IP, CURL, OPENSSL, ROOT],
        action: Action::Script("tests/manual/run {debug} README quick-start clusters security"),
    },
    Step {
        name: "short-simulation",
        about: "seeds of one broker and of three, with faults",
        tools: &[CLIPPY],
        action: Action::Task(&["seed-tests", "short::"]),
    },
    Step {
        name: "simulation",
        about: "a run with each feature, and the determinism of seeds; takes a filter",
        tools: &[CLIPPY],
        action: Action::Task(&[
            "seed-tests",
            "--skip",
            "short::",
            "--skip",
            "features::",
            "--skip",
            "presets::",
            "--skip",
            "planted_bugs::",
        ]),
    },
];

/// Git for Windows adds carriage returns unless an attribute prevents it, and the image's scripts then fail.
fn line_endings(root: &Path) -> Result<Vec<String>> {
    let files = git(root, &["ls-files", "--eol"])?;
    let is_kept =
        |attributes: &str| attributes.contains("eol=lf") || attributes.contains("attr/-text");
    let converted = files
        .lines()
        .filter_map(|line| line.split_once('\t'))
        .filter(|(attributes, _)| !is_kept(attributes));
    Ok(converted.map(|(_, path)| format!("{path}: give it eol=lf in .gitattributes")).collect())
}
