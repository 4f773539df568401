//! The steps that CI runs after the quick ones. They test the build with assertions.

use super::{Action, Step};
use crate::readme;
use crate::suite::builds;
use crate::suite::tools::{
    CHROMIUM, CLIPPY, CURL, CXX, IP, JDK, KCAT, KERBEROS, MAVEN, NFT, NPM, OPENSSL, PYTHON, ROOT,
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
        name: "balancing",
        about: "a cluster grows, is maintained and shrinks under clients; takes case names",
        tools: &[PYTHON, IP, ROOT],
        action: Action::Script(
            "tests/faults/balancing --slack 5 --default grow,maintenance,remove-controller {debug}",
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
        name: "racks",
        about: "consumers that read from the replica in their rack",
        tools: &[PYTHON, JDK, MAVEN, KCAT],
        action: Action::Script("tests/compat/racks {debug}"),
    },
    Step {
        name: "streams",
        about: "Kafka Streams with the streams protocol",
        tools: &[PYTHON, JDK, MAVEN, KCAT],
        action: Action::Script("tests/compat/streams {debug}"),
    },
    Step {
        name: "short-mirroring",
        about: "a mirror of Apache Kafka: the copy, a promotion and a failback",
        tools: &[PYTHON, JDK, MAVEN, OPENSSL],
        action: Action::Script(
            "tests/mirroring/run --default records:1,reverse:1,busy-group:1,hidden-groups --binary {debug}",
        ),
    },
    Step {
        name: "short-iceberg",
        about: "Iceberg tables, read by PyIceberg and DuckDB",
        tools: &[PYTHON],
        action: Action::Script("tests/iceberg/run --default quick --binary {debug}"),
    },
    Step {
        name: "logins",
        about: "OAuth and delegation tokens",
        tools: &[PYTHON, JDK, MAVEN, KCAT, OPENSSL],
        action: Action::Script("tests/compat/logins {debug}"),
    },
    Step {
        name: "short-adoption",
        about: "Kerberos, group ACLs, topic policies and retry backoff, with real clients",
        tools: &[PYTHON, JDK, MAVEN, KCAT, OPENSSL, KERBEROS],
        action: Action::Script("tests/compat/adoption {debug} --quick"),
    },
    Step {
        name: "secured",
        about: "clients over TLS, with every mechanism and key store",
        tools: &[PYTHON, JDK, MAVEN, NPM, KCAT, OPENSSL],
        action: Action::Script("tests/compat/secured {debug}"),
    },
    Step {
        name: "object-stores",
        about: "tiered storage and a restore, on an S3 server",
        tools: &[PYTHON, KCAT],
        action: Action::Script("tests/compat/objects {debug}"),
    },
    Step {
        name: "ipv6",
        about: "listeners and outgoing connections without IPv4",
        tools: &[PYTHON, IP, NFT, OPENSSL, ROOT],
        action: Action::Script("tests/compat/ipv6 {debug}"),
    },
    Step {
        name: "console",
        about: "the web console in a browser",
        tools: &[PYTHON, NPM, CHROMIUM],
        action: Action::Script("tests/console/run {debug}"),
    },
    Step {
        name: "image",
        about: "the image under test modules, compose files and Kubernetes",
        tools: &[PYTHON, JDK, MAVEN, NPM, IP, CURL, ROOT],
        action: Action::Script("tests/image/run {debug}"),
    },
    Step {
        name: "manual",
        about: "the manual's sh blocks, files and inline commands; takes page names",
        tools: &[KERBEROS, PYTHON, JDK, MAVEN, IP, CURL, OPENSSL, ROOT],
        action: Action::Script("tests/manual/run {debug}"),
    },
    Step {
        name: "short-simulation",
        about: "seeds of one broker and of three, with faults",
        tools: &[CLIPPY],
        action: Action::Simulation(&["--test", "seeds", "short::"]),
    },
    Step {
        name: "simulation-clippy",
        about: "builds the simulation with clippy",
        tools: &[CLIPPY],
        action: Action::Simulation(&["--no-run", "--quiet"]),
    },
    Step {
        name: "simulation",
        about: "all other seeds, and planted bugs that must be found; takes a filter",
        tools: &[CLIPPY],
        action: Action::Simulation(&["--no-fail-fast", "--", "--skip", "short::"]),
    },
];
