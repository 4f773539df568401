//! The steps to run before a release, for which CI has no time or no network.
//!
//! Those that need the release build come last, because it is made beside the others.

use std::path::Path;

use anyhow::Result;

use super::{Action, Step};
use crate::steps::{self, cargo};
use crate::suite::tools::{
    CARGO_DENY, CHROMIUM, CLIPPY, CURL, IP, JDK, KCAT, KERBEROS, LLVM_TOOLS, MAVEN, MICROMAMBA,
    MKFS, MKFS_XFS, NPM, OPENSSL, PYTHON, ROOT, VALGRIND,
};

pub(super) const STEPS: &[Step] = &[
    Step {
        name: "rustdoc",
        about: "links in doc comments",
        tools: &[],
        action: Action::Check(rustdoc),
    },
    Step {
        name: "macos",
        about: "all code compiles without a warning for macOS on ARM, tests too",
        tools: &[PYTHON, MICROMAMBA],
        action: Action::Script("tests/lint/macos"),
    },
    Step {
        name: "without-proc",
        about: "the quick steps as on a Mac: without /proc, and with 256 open files",
        tools: &[PYTHON, NPM, CLIPPY, ROOT],
        action: Action::Script("tests/lint/without-proc"),
    },
    Step {
        name: "without-features",
        about: "the Rust harness compiles without its optional features, as the manual embeds it",
        tools: &[CLIPPY],
        action: Action::Cargo(&[
            "clippy",
            "--locked",
            "--quiet",
            "--package=ottla-harness",
            "--no-default-features",
            "--",
            "-Dwarnings",
        ]),
    },
    Step {
        name: "workflows",
        about: "actionlint, and the release's assets with their notices and checksums",
        tools: &[PYTHON, MICROMAMBA, JDK, MAVEN, NPM],
        action: Action::Script("tests/packages/workflows"),
    },
    Step {
        name: "presets",
        about: "seeds of each preset of the simulation",
        tools: &[CLIPPY],
        action: Action::Task(&["seed-tests", "presets::"]),
    },
    Step {
        name: "simulated-features",
        about: "each feature of the random simulation has its effect in some seed",
        tools: &[CLIPPY],
        action: Action::Task(&["seed-tests", "features::"]),
    },
    Step {
        name: "planted-bugs",
        about: "the simulation finds each bug that is planted in the broker",
        tools: &[CLIPPY],
        action: Action::Task(&["seed-tests", "planted_bugs::"]),
    },
    Step {
        name: "coverage",
        about: "the lines that no seed runs; takes the first seed, their number and scenarios",
        tools: &[LLVM_TOOLS],
        action: Action::Task(&["coverage"]),
    },
    Step {
        name: "avro-oracle",
        about: "random Avro schemas and payloads, compared with Apache Avro's Java library",
        tools: &[PYTHON, JDK, MAVEN],
        action: Action::Script("tests/schemas/avro-oracle"),
    },
    Step {
        name: "kubernetes",
        about: "the Helm chart on a real control plane: install, scale, upgrade, evict",
        tools: &[PYTHON, MICROMAMBA, IP, OPENSSL, ROOT],
        action: Action::Script("tests/kubernetes/run --only lifecycle {debug}"),
    },
    Step {
        name: "advisories",
        about: "known vulnerabilities of dependencies; needs to reach GitHub",
        tools: &[CARGO_DENY],
        action: Action::Cargo(&["deny", "--locked", "check", "advisories"]),
    },
    Step {
        name: "balancing",
        about: "a cluster grows, is maintained and shrinks under clients; takes case names",
        tools: &[PYTHON, IP, ROOT],
        action: Action::Script(
            "tests/faults/balancing --slack 5 --default grow,maintenance,remove-controller {debug}",
        ),
    },
    Step {
        name: "object-stores",
        about: "the contract and a restore for S3, Azure, Google and a directory; tiered storage on S3",
        tools: &[PYTHON, KCAT, NPM, OPENSSL],
        action: Action::Script("tests/compat/objects {debug}"),
    },
    Step {
        name: "image",
        about: "the image under test modules, compose files and Kubernetes",
        tools: &[PYTHON, JDK, MAVEN, NPM, IP, CURL, ROOT],
        action: Action::Script("tests/image/run {debug}"),
    },
    Step {
        name: "console",
        about: "all flows of the web console in a browser; takes flow names",
        tools: &[PYTHON, NPM, CHROMIUM, OPENSSL],
        action: Action::Script("tests/console/run {debug}"),
    },
    Step {
        name: "manual",
        about: "the manual's sh blocks, files and inline commands; takes page names",
        tools: &[KERBEROS, PYTHON, JDK, MAVEN, IP, CURL, OPENSSL, ROOT],
        action: Action::Script("tests/manual/run {debug}"),
    },
    Step {
        name: "cli-on-kafka",
        about: "the CLI's snapshot tests, against Apache Kafka",
        tools: &[PYTHON, JDK, MAVEN],
        action: Action::Script("tests/compat/snapshots"),
    },
    Step {
        name: "apply",
        about: "declared topics and permissions, from Apache Kafka to Ottla and under librdkafka",
        tools: &[PYTHON, JDK, MAVEN],
        action: Action::Script("tests/compat/apply {debug}"),
    },
    Step {
        name: "corpus",
        about: "a text corpus through several clients, a restart and a kill",
        tools: &[PYTHON, JDK, MAVEN, KCAT],
        action: Action::Script("tests/compat/corpus {start}"),
    },
    Step {
        name: "serializers",
        about: "schema registry serializers in Python, Node and Go",
        tools: &[PYTHON, NPM],
        action: Action::Script("tests/schemas/serializers/run {debug}"),
    },
    Step {
        name: "rest",
        about: "the REST API with quotas, killed leaders and floods; takes case names",
        tools: &[PYTHON, CURL, OPENSSL],
        action: Action::Script("tests/rest/run --binary {debug}"),
    },
    Step {
        name: "plugin",
        about: "a bucket shared with Kafka and Aiven's plugin",
        tools: &[PYTHON, JDK, MAVEN, KCAT, OPENSSL],
        action: Action::Script("tests/compat/plugin {debug}"),
    },
    Step {
        name: "kafka-schemas",
        about: "the differential tests' message layouts are those of Apache Kafka",
        tools: &[PYTHON, JDK, MAVEN],
        action: Action::Script("tests/differential/make-schemas --check"),
    },
    Step {
        name: "disks",
        about: "one broker with a full, missing or unreadable disk",
        tools: &[PYTHON, MKFS, ROOT],
        action: Action::Script("tests/compat/disks {debug}"),
    },
    Step {
        name: "upgrade",
        about: "an upgrade from the previous release, with rollback, finalizing, faults and balancing",
        tools: &[PYTHON, IP, ROOT],
        action: Action::Scripts(&[
            "tests/faults/rollback --slack 5 --old {previous} {debug}",
            "tests/faults/availability --slack 5 --default rolling-upgrade --old {previous} {debug}",
            "tests/faults/balancing --slack 5 --default upgrade --old {previous} {debug}",
            "tests/faults/even-replicas --slack 5 --old {previous} {debug}",
        ]),
    },
    Step {
        name: "embedding",
        about: "ottla-harness in an empty project, with the newest dependencies that it allows",
        tools: &[PYTHON],
        action: Action::Script("tests/packages/embedding"),
    },
    Step {
        name: "mirroring",
        about: "all cases of mirroring Apache Kafka; takes case names",
        tools: &[PYTHON, JDK, MAVEN, NPM, OPENSSL],
        action: Action::Script("tests/mirroring/run --binary {release}"),
    },
    Step {
        name: "iceberg",
        about: "Iceberg tables with faults, S3 and an external catalog; takes case names",
        tools: &[PYTHON, JDK, MAVEN],
        action: Action::Script("tests/iceberg/run --binary {debug}"),
    },
    Step {
        name: "iceberg-engines",
        about: "Iceberg tables, read by Polars, ClickHouse, Spark and Trino",
        tools: &[PYTHON, JDK, MAVEN],
        action: Action::Script("tests/iceberg/run --default engines --binary {debug}"),
    },
    Step {
        name: "packages",
        about: "the packages, installed and used outside the checkout",
        tools: &[PYTHON, JDK, MAVEN, NPM, KCAT, IP, KERBEROS, ROOT],
        action: Action::Script("tests/packages/run {release}"),
    },
    Step {
        name: "adoption",
        about: "Kerberos, group ACLs, topic policies and retry backoff; takes case names",
        tools: &[PYTHON, JDK, MAVEN, KCAT, OPENSSL, KERBEROS],
        action: Action::Script("tests/compat/adoption {release}"),
    },
    Step {
        name: "aws",
        about: "MSK's IAM login and Glue's signatures, checked by Amazon's libraries",
        tools: &[PYTHON, JDK, MAVEN, OPENSSL, IP, ROOT],
        action: Action::Script("tests/aws/run --binary {debug}"),
    },
    Step {
        name: "failing-tasks",
        about: "health reports a task that keeps failing, until it works again; needs Linux",
        tools: &[PYTHON],
        action: Action::Script("tests/faults/failing-tasks {debug}"),
    },
    Step {
        name: "power-loss",
        about: "recovery from a copy of a running broker's XFS or ext4 device",
        tools: &[PYTHON, KCAT, MKFS, MKFS_XFS, ROOT],
        action: Action::Script("tests/faults/power-loss {release}"),
    },
    Step {
        name: "disk-damage",
        about: "one damaged file in a cluster of three; takes case names",
        tools: &[PYTHON],
        action: Action::Script("tests/faults/disk-damage {release}"),
    },
    Step {
        name: "kafka-tests",
        about: "all of Apache Kafka's own integration tests; takes patterns of class names",
        tools: &[PYTHON, JDK, MAVEN, IP, ROOT],
        action: Action::Script("tests/kafka-tests/run --binary {release}"),
    },
    Step {
        name: "budgets",
        about: "the binary's size and an idle broker's memory",
        tools: &[PYTHON],
        action: Action::Script("tests/budgets/run --sizes --check --binary {release}"),
    },
    Step {
        name: "instructions",
        about: "CPU instructions per request",
        tools: &[PYTHON, VALGRIND],
        action: Action::Script("tests/budgets/instructions --check --binary {release}"),
    },
];

fn rustdoc(root: &Path) -> Result<Vec<String>> {
    let mut command = cargo(root, &["doc", "--locked", "--workspace", "--no-deps", "--quiet"]);
    command
        .args(["--keep-going", "--lib", "--bins", "--examples"])
        .env("RUSTDOCFLAGS", "-Dwarnings");
    steps::run(&mut command).map(|()| Vec::new())
}
