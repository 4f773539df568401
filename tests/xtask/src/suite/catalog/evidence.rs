//! Third-party suites, benchmarks and soaks, which take hours together.
//!
//! Invariant: a step writes to `tests/evidence/results` only what a table shows, and changes no other tracked
//! file. Otherwise the next step would mark its commit with `+changes`.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::{Action, Step};
use crate::steps;
use crate::suite::tools::{
    CARGO_FUZZ, CXX, IP, JDK, KCAT, MAVEN, MICROMAMBA, MKFS, MKFS_XFS, NFT, NPM, OPENSSL, PYTHON,
    ROOT, STRACE,
};
use crate::workspace::target_dir;

pub(super) const STEPS: &[Step] = &[
    Step {
        name: "client-table",
        about: "every scripted client; rewrites results",
        tools: &[PYTHON, JDK, MAVEN, NPM, KCAT, CXX],
        action: Action::Script(
            "tests/compat/run --out tests/evidence/results/clients.json {start}",
        ),
    },
    Step {
        name: "kafka-tests-table",
        about: "all of Apache Kafka's own integration tests; rewrites results",
        tools: &[PYTHON, JDK, MAVEN, IP, ROOT],
        action: Action::Script(
            "tests/kafka-tests/run --record tests/evidence/results/kafka-tests.json --binary {release}",
        ),
    },
    Step {
        name: "suites",
        about: "the test suites of five clients; rewrites results; takes suite names",
        tools: &[PYTHON, JDK, MAVEN, KCAT, CXX, IP, ROOT],
        action: Action::Script("tests/evidence/suites --binary {release}"),
    },
    Step {
        name: "cluster-suites",
        about: "two of those suites on three brokers; rewrites results",
        tools: &[PYTHON, JDK, MAVEN, CXX],
        action: Action::Script("tests/evidence/cluster --binary {release} suites"),
    },
    Step {
        name: "engines",
        about: "Connect, Debezium, Spark, Flink, Hadoop, Streams; rewrites results; takes names",
        tools: &[PYTHON, JDK, MAVEN, ROOT],
        action: Action::Script("tests/evidence/engines --binary {release}"),
    },
    Step {
        name: "production-suites",
        about: "the clients' suites on the production layout, against Kafka there; takes suite names",
        tools: &[PYTHON, JDK, MAVEN, KCAT, CXX, IP, OPENSSL, ROOT],
        action: Action::Script(
            "tests/evidence/suites --layout production --kafka --binary {release}",
        ),
    },
    Step {
        name: "production-engines",
        about: "the engines on the production layout; takes engine names",
        tools: &[PYTHON, JDK, MAVEN, IP, OPENSSL, ROOT],
        action: Action::Script("tests/evidence/engines --layout production --binary {release}"),
    },
    Step {
        name: "figures",
        about: "every published benchmark, beside Apache Kafka; rewrites results; takes part names",
        tools: &[PYTHON, JDK, MAVEN, CXX, KCAT, IP, MKFS_XFS, ROOT],
        action: Action::Script("tests/evidence/figures --binary {release}"),
    },
    Step {
        name: "bench-cluster",
        about: "idle partitions and catch-up on three brokers; rewrites results",
        tools: &[PYTHON, CXX],
        action: Action::Script("tests/evidence/cluster --binary {release} idle catchup"),
    },
    Step {
        name: "bench-replication",
        about: "three replicas against one, and against plain files; rewrites results",
        tools: &[PYTHON, CXX],
        action: Action::Script("tests/evidence/copies --binary {release}"),
    },
    Step {
        name: "bench-console",
        about: "the cost of the console's viewers and searches; rewrites results",
        tools: &[PYTHON],
        action: Action::Script("tests/evidence/console --megabytes 500 --binary {release}"),
    },
    Step {
        name: "bench-profiles",
        about: "further loads and durability settings against Apache Kafka; takes profile names",
        tools: &[PYTHON, JDK, MAVEN, CXX],
        action: Action::Script("tests/evidence/perf --out {out} --binary {release}"),
    },
    Step {
        name: "bench-groups",
        about: "many groups, large groups and share groups against Apache Kafka",
        tools: &[PYTHON, JDK, MAVEN, CXX],
        action: Action::Script("tests/evidence/groups --out {out} --binary {release}"),
    },
    Step {
        name: "bench-zones",
        about: "a quiet topic's latency while slow links between brokers are busy",
        tools: &[PYTHON, CXX, KCAT, IP, ROOT],
        action: Action::Script("tests/kit/zones --binary {release} ottla"),
    },
    Step {
        name: "bench-memory",
        about: "memory per replica, after a burst, and under many loads with a budget of 512 MiB",
        tools: &[PYTHON],
        action: Action::Scripts(&[
            "tests/evidence/memory --binary {release} replica",
            "tests/evidence/memory --binary {release} burst",
            "tests/evidence/memory --binary {release} pressure",
            "tests/evidence/memory --binary {release} pressure --clients 10",
        ]),
    },
    Step {
        name: "bench-capacity",
        about: "how much one broker takes, against Apache Kafka with the same memory",
        tools: &[PYTHON, JDK, MAVEN],
        action: Action::Script("tests/evidence/capacity --out {out} --binary {release}"),
    },
    Step {
        name: "bench-fleet",
        about: "many producers on many partitions beside Kafka, on slow disks; needs root",
        tools: &[PYTHON, JDK, MAVEN],
        action: Action::Script("tests/kit/fleet ottla kafka --slow --publish --binary {release}"),
    },
    Step {
        name: "bench-factors",
        about: "the failover of two replicas: with 10,000 partitions, and after a long term",
        tools: &[PYTHON],
        action: Action::Scripts(&[
            "tests/evidence/failover-factors {release}",
            "tests/evidence/failover-factors --entries 10000000 {release}",
        ]),
    },
    Step {
        name: "bench-degraded",
        about: "latency and leader changes on slow or overloaded machines, beside Kafka",
        tools: &[PYTHON, JDK, MAVEN, CXX, IP, NFT, MKFS_XFS, ROOT],
        action: Action::Script("tests/kit/degraded ottla kafka --binary {release}"),
    },
    Step {
        name: "bench-operations",
        about: "the cost of routine operations as the data grows; needs 30 GB of disk",
        tools: &[PYTHON, IP, NFT, ROOT],
        action: Action::Script("tests/kit/operations --binary {release}"),
    },
    Step {
        name: "bench-scale",
        about: "up to 50,000 partitions, and a restart with 10 GB; needs 33 GB of disk",
        tools: &[PYTHON],
        action: Action::Scripts(&[
            "tests/evidence/scale --binary {release} replicated 1000 10000",
            "tests/evidence/scale --binary {release} single 5000 50000",
            "tests/evidence/scale --binary {release} startup 1 10",
        ]),
    },
    Step {
        name: "bench-segments",
        about: "a million segments in the object store",
        tools: &[PYTHON],
        action: Action::Script("tests/evidence/segments --out {out} --binary {release}"),
    },
    Step {
        name: "bench-threads",
        about: "crash recovery and compaction with more threads",
        tools: &[PYTHON, STRACE],
        action: Action::Script("tests/evidence/parallelism --binary {release}"),
    },
    Step {
        name: "bench-reads",
        about: "the cost of verifying fetched records",
        tools: &[PYTHON, KCAT],
        action: Action::Script("tests/evidence/verified-reads --binary {release}"),
    },
    Step {
        name: "bench-schemas",
        about: "the cost of schema validation",
        tools: &[PYTHON],
        action: Action::Script("tests/evidence/schema_validation.py {release}"),
    },
    Step {
        name: "bench-rest",
        about: "the cost of producing over HTTP, against a Kafka producer",
        tools: &[PYTHON],
        action: Action::Script("tests/rest/run --binary {release} cost"),
    },
    Step {
        name: "bench-mirroring",
        about: "a mirror against MirrorMaker 2, its memory and its throttle",
        tools: &[PYTHON, JDK, MAVEN],
        action: Action::Script("tests/evidence/mirroring --binary {release}"),
    },
    Step {
        name: "bench-long-link",
        about: "a mirror's first copy and commands at a round trip of 150 ms; needs root",
        tools: &[PYTHON, JDK, MAVEN],
        action: Action::Script("tests/mirroring/long_link --binary {release}"),
    },
    Step {
        name: "bench-iceberg",
        about: "Iceberg conversion against a bare Parquet writer; takes part names",
        tools: &[PYTHON],
        action: Action::Script("tests/evidence/iceberg --binary {release}"),
    },
    Step {
        name: "all-availability",
        about: "every lasting fault; takes case names",
        tools: &[PYTHON, IP, NFT, MKFS, ROOT],
        action: Action::Script("tests/faults/availability --no-upgrade {release}"),
    },
    Step {
        name: "all-balancing",
        about: "every balancing case; takes case names",
        tools: &[PYTHON, IP, NFT, MKFS, ROOT],
        action: Action::Script("tests/faults/balancing --no-upgrade {release}"),
    },
    Step {
        name: "all-kubernetes",
        about: "every scenario of the Helm chart",
        tools: &[PYTHON, MICROMAMBA, IP, OPENSSL, ROOT],
        action: Action::Script("tests/kubernetes/run {release}"),
    },
    Step {
        name: "soak-records",
        about: "15 minutes of random kills, pauses and cuts under producers and consumers",
        tools: &[PYTHON, JDK, MAVEN, IP, ROOT],
        action: Action::Script("tests/faults/run --checker {simulation} --ottla {release}"),
    },
    Step {
        name: "soak-transactions",
        about: "the same faults under transactional copiers",
        tools: &[PYTHON, JDK, MAVEN, IP, ROOT],
        action: Action::Script("tests/faults/copies --ottla {release}"),
    },
    Step {
        name: "soak-groups",
        about: "the same faults under every group type",
        tools: &[PYTHON, JDK, MAVEN, IP, ROOT],
        action: Action::Script("tests/faults/groups --ottla {release}"),
    },
    Step {
        name: "soak-memory",
        about: "an hour in which topics, producers and groups come and go",
        tools: &[PYTHON],
        action: Action::Script("tests/evidence/memory --binary {release} soak"),
    },
    Step {
        name: "soak-simulation",
        about: "500 more seeds of the random simulation",
        tools: &[],
        action: Action::Task(&["simulation", "soak", "random", "1000", "500"]),
    },
    Step {
        name: "fuzz",
        about: "five minutes of malformed input for each fuzzer",
        tools: &[CARGO_FUZZ],
        action: Action::Check(fuzz),
    },
];

/// Each fuzzer starts from its committed corpus, and adds inputs only to a folder in the target directory.
fn fuzz(root: &Path) -> Result<Vec<String>> {
    let mut problems = Vec::new();
    for corpus in std::fs::read_dir(root.join("tests/fuzz/corpus"))? {
        let corpus = corpus?;
        let found = target_dir(root)?.join("fuzz").join(corpus.file_name());
        std::fs::create_dir_all(&found)?;
        let mut command = Command::new("rustup");
        command.args(["run", "nightly", "cargo", "fuzz", "run", "--fuzz-dir", "tests/fuzz"]);
        command.arg(corpus.file_name()).arg(found).arg(corpus.path());
        command.args(["--", "-max_total_time=300"]).current_dir(root);
        problems.extend(steps::run(&mut command).err().map(|error| format!("{error:#}")));
    }
    Ok(problems)
}
