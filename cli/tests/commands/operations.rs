//! What operators do to a cluster whose brokers come and go.
//!
//! Owns: runs of the binary against three embedded brokers, some of which are killed. Never: compares whole
//! outputs; `snapshots` does.

use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use ottla_harness::Builder;
use ottla_harness::blocking::TestCluster;

const PATIENCE: Duration = Duration::from_secs(60);

/// What a command said, and its exit code.
struct Said {
    code: i32,
    out: String,
    err: String,
}

fn ottla(cluster: &TestCluster, line: &str) -> Said {
    let Output { status, stdout, stderr } = Command::new(env!("CARGO_BIN_EXE_ottla"))
        .args(line.split(' '))
        .env_clear()
        .env("OTTLA_BOOTSTRAP_SERVERS", cluster.bootstrap())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    Said { code: status.code().unwrap(), out: text(stdout), err: text(stderr) }
}

/// Repeats a command until it has said what is wanted.
fn until(cluster: &TestCluster, line: &str, wanted: impl Fn(&Said) -> bool) -> Said {
    let began = Instant::now();
    loop {
        let said = ottla(cluster, line);
        if wanted(&said) {
            return said;
        }
        let Said { code, out, err } = said;
        assert!(began.elapsed() < PATIENCE, "ottla {line}: exit {code}\n{out}\n{err}");
        // Paces a poll of the cluster.
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn done(cluster: &TestCluster, line: &str) -> Said {
    until(cluster, line, |said| said.code == 0)
}

/// Brokers 1 to 3; one that is gone is soon fenced.
fn three() -> Builder {
    TestCluster::builder().brokers(3).config("broker.session.timeout.ms", "1500")
}

#[test]
fn without_a_majority_it_is_said_who_is_missing() {
    let mut cluster = three().start_blocking().unwrap();
    done(&cluster, "cluster quorum");
    cluster.kill(3);
    let silent = |said: &Said| said.out.lines().any(|row| row.ends_with("\tsilent"));
    let two = until(&cluster, "cluster quorum --format tsv", silent);
    assert_eq!(two.code, 0, "two of three decide");
    cluster.kill(2);
    let began = Instant::now();
    let lost = until(&cluster, "cluster quorum", |said| said.err.contains("NO_MAJORITY"));
    assert!(lost.err.contains("nothing is heard of node 2, node 3"), "{}", lost.err);
    assert!(lost.err.contains("start them"), "{}", lost.err);
    assert_eq!(lost.code, 3);
    let create = until(&cluster, "topic create t", |said| said.err.contains("NO_MAJORITY"));
    assert_eq!(create.code, 4, "{}", create.err);
    assert!(began.elapsed() < Duration::from_secs(25), "sooner than --timeout");
}

#[test]
fn a_silent_voter_is_a_finding_also_where_it_holds_nothing() {
    let mut cluster = three().start_blocking().unwrap();
    done(&cluster, "cluster health");
    cluster.kill(3);
    let fenced = |said: &Said| !said.out.contains("cannot be reached") && said.code != 0;
    let unwell = until(&cluster, "cluster health --format tsv", fenced);
    assert_eq!(unwell.code, 3);
    assert_eq!(unwell.out, "error\tnode 3\tvotes on the metadata, and is silent\n");
}

/// Three brokers; `t` has one record in each of its partitions 0 to 2, of which broker 3 alone holds the
/// last.
fn with_unreplicated_topic() -> TestCluster {
    let cluster = three().config("offsets.topic.num.partitions", "1").start_blocking().unwrap();
    done(&cluster, "topic create t --assignment 1:2:3");
    for partition in 0..3 {
        cluster.produce("t", partition, &[(b"k", format!("t-{partition}").as_bytes())]).unwrap();
    }
    done(&cluster, "group seek g --topic t --to start --yes");
    cluster
}

#[test]
fn an_offline_partition_is_named_and_the_rest_is_shown() {
    const CAUSE: &str = "no leader: broker 3 is down";
    let mut cluster = with_unreplicated_topic();
    let health = done(&cluster, "cluster health").out;
    assert!(health.contains("`ottla partition move t --to 1,2,3 --wait`"), "{health}");
    assert!(health.ends_with("\nhealthy\n"), "{health}");
    cluster.kill(3);
    until(&cluster, "cluster health", |said| said.out.contains("partitions 2; broker 3 is down"));
    for (line, code, shown) in [
        ("group lag g --by partition --format tsv", 1, "g\tt\t1\t-\t1\t1\t"),
        ("group lag --max 9 --format tsv", 3, "g\t-\t-\t-\n"),
        ("group list --format tsv", 0, "\t0\t-\t"),
        ("topic describe t --format tsv", 0, "t\t3\t1\t-\t-\t"),
        ("topic offsets t --format tsv", 1, "t\t1\t0\t1\t"),
        ("consume t -e", 1, "t-1\n"),
    ] {
        let said = until(&cluster, line, |said| said.out.contains(shown));
        assert!(said.err.contains("t-2: ") && said.err.contains(CAUSE), "{line}: {}", said.err);
        assert_eq!(said.code, code, "{line}: {}", said.err);
    }
    for tool in ["kafka-console-consumer --from-beginning --max-messages 2", "kafka-get-offsets"] {
        let line = format!("{tool} --topic t --bootstrap-server {}", cluster.bootstrap());
        let said = done(&cluster, &line);
        assert_eq!(said.out.lines().count(), 2, "{line}: {}", said.out);
        assert!(said.err.contains(CAUSE), "{line}: {}", said.err);
    }
}

#[test]
fn a_broker_that_is_stopped_can_be_removed() {
    let mut cluster = three().start_blocking().unwrap();
    done(&cluster, "topic create t:3:2");
    let moved = done(&cluster, "broker remove 3 --yes --wait");
    assert!(moved.err.contains("repeat this") || moved.err.contains("stop it"), "{}", moved.err);
    let stop = until(&cluster, "broker remove 3 --yes --wait", |said| said.err.contains("stop it"));
    assert_eq!(stop.code, 0);
    done(&cluster, "topic create later:6:2");
    assert_eq!(done(&cluster, "partition list --broker 3 --format tsv").out, "");
    cluster.kill(3);
    let removed = until(&cluster, "broker remove 3 --yes", |said| said.err.contains("no part of"));
    assert!(removed.err.contains("`ottla cluster quorum remove 3`"), "{}", removed.err);
    assert_eq!(removed.code, 0);
    done(&cluster, "cluster quorum remove 3 --yes");
    assert_eq!(done(&cluster, "cluster quorum --format tsv").out.lines().count(), 2);
    done(&cluster, "cluster health");
    let again = ottla(&cluster, "broker remove 3 --yes");
    assert_eq!(again.code, 1, "it is gone: {}", again.err);
}

#[test]
fn a_drained_broker_gets_its_share_back() {
    let cluster = three().start_blocking().unwrap();
    done(&cluster, "topic create t:3:3");
    done(&cluster, "partition move t:0 --to 1,2,3 --wait");
    let leads = |said: &Said| said.out.lines().any(|row| row.split('\t').nth(2) == Some("1"));
    until(&cluster, "broker drain 1 --wait", |said| said.code == 0);
    until(&cluster, "partition list --format tsv", |said| !leads(said));
    let plan = done(&cluster, "partition rebalance --apply --wait --format tsv");
    assert!(plan.out.lines().all(|row| row.ends_with("\t0")), "nothing is copied: {}", plan.out);
    done(&cluster, "partition elect");
    until(&cluster, "partition list --format tsv", leads);
}

#[test]
fn groups_and_transactions_are_listed_as_soon_as_others_have_them() {
    // It stays in the metadata for longer than the test takes.
    let mut cluster =
        three().config("broker.session.timeout.ms", "600000").start_blocking().unwrap();
    done(&cluster, "topic create t:1:3");
    done(&cluster, "consume t -g readers -e");
    done(&cluster, "produce t --transactional-id writer");
    cluster.kill(3);
    let began = Instant::now();
    for (line, name) in [("group list", "readers"), ("group lag", "readers"), ("txn list", "")] {
        let listed = ottla(&cluster, &format!("{line} --format tsv"));
        assert_eq!(listed.code, 0, "{line}: {}", listed.err);
        assert!(listed.out.contains(name), "{line}: {}", listed.out);
    }
    assert!(began.elapsed() < Duration::from_secs(30), "{:?}", began.elapsed());
}

#[test]
fn a_new_cluster_has_the_id_that_it_is_told() {
    for brokers in [1, 3] {
        let told = TestCluster::builder().brokers(brokers).config("ottla.cluster.id", "told");
        let mut cluster = told.start_blocking().unwrap();
        assert_eq!(cluster.cluster_id(), "told");
        cluster.restart().unwrap();
        assert_eq!(cluster.cluster_id(), "told", "{brokers} brokers");
    }
}

#[test]
fn a_dead_broker_keeps_nobody_from_moving_its_partitions() {
    // It stays in the metadata for longer than the test takes.
    let mut cluster =
        three().config("broker.session.timeout.ms", "600000").start_blocking().unwrap();
    done(&cluster, "topic create t:1:2");
    done(&cluster, "partition move t --to 1,3 --wait");
    cluster.kill(3);
    let plan = done(&cluster, "partition move t --to 1,2 --dry-run --format tsv");
    assert_eq!(plan.out, "t\t0\t1,3\t1,2\t0\n");
    done(&cluster, "partition rebalance");
}

#[test]
fn a_move_that_is_under_way_is_cancelled() {
    let cluster = three().start_blocking().unwrap();
    done(&cluster, "topic create t:1:2");
    done(&cluster, "partition move t --to 1,2 --wait");
    let value = vec![b'x'; 500_000];
    for _ in 0..4 {
        cluster.produce("t", 0, &[(b"k", &value)]).unwrap();
    }
    // 2 MB at 1 kB/s take half an hour.
    done(&cluster, "config set --broker 3 follower.replication.throttled.rate=1000");
    done(&cluster, "config set --topic t follower.replication.throttled.replicas=*");
    done(&cluster, "partition move t --to 3,1");
    let moving = ottla(&cluster, "partition moves --format tsv");
    assert!(moving.out.starts_with("t\t0\t"), "{}{}", moving.out, moving.err);
    let cancelled = ottla(&cluster, "partition cancel --format tsv");
    assert_eq!(cancelled.code, 0, "{}", cancelled.err);
    assert!(cancelled.out.starts_with("t\t0\t"), "{}", cancelled.out);
    until(&cluster, "partition moves --format tsv", |said| said.out.is_empty());
    // Replicas and those in sync are as before; the leader tells the second of them a moment later.
    let as_before = |said: &Said| said.out.contains("\t1,2\t1,2\t");
    until(&cluster, "partition list --format tsv", as_before);
    assert_eq!(cluster.records("t").unwrap().len(), 4);
}
