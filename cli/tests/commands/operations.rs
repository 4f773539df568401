//! Tests of admin commands against three embedded brokers, some of which are killed.
//!
//! Complete outputs are compared in the `snapshots` tests, not here.

mod balancing;
mod compaction;
mod upgrade;

use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use ottla_harness::Builder;
use ottla_harness::blocking::TestCluster;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The output and exit code of a command.
struct CommandOutput {
    code: i32,
    out: String,
    err: String,
}

fn ottla(cluster: &TestCluster, line: &str) -> CommandOutput {
    let Output { status, stdout, stderr } = Command::new(env!("CARGO_BIN_EXE_ottla"))
        .args(line.split(' '))
        .env_clear()
        .env("OTTLA_BOOTSTRAP_SERVERS", cluster.bootstrap())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    CommandOutput { code: status.code().unwrap(), out: text(stdout), err: text(stderr) }
}

/// Repeats a command until its output satisfies `wanted`.
fn run_until(
    cluster: &TestCluster,
    line: &str,
    wanted: impl Fn(&CommandOutput) -> bool,
) -> CommandOutput {
    let started = Instant::now();
    loop {
        let output = ottla(cluster, line);
        if wanted(&output) {
            return output;
        }
        let CommandOutput { code, out, err } = output;
        assert!(started.elapsed() < TIMEOUT, "ottla {line}: exit {code}\n{out}\n{err}");
        // Paces a poll of the cluster.
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn await_success(cluster: &TestCluster, line: &str) -> CommandOutput {
    run_until(cluster, line, |output| output.code == 0)
}

/// Brokers 1 to 3, with a short session timeout so that a dead broker is fenced quickly.
fn three_brokers() -> Builder {
    TestCluster::builder().brokers(3).config("broker.session.timeout.ms", "1500")
}

#[test]
fn without_a_majority_the_missing_voters_are_named() {
    let mut cluster = three_brokers().start_blocking().unwrap();
    await_success(&cluster, "cluster quorum");
    cluster.kill(3);
    let silent = |output: &CommandOutput| output.out.lines().any(|row| row.ends_with("\tsilent"));
    // Two of three decide, but only after an election if node 3 was the controller.
    run_until(&cluster, "cluster quorum --format tsv", |output| silent(output) && output.code == 0);
    cluster.kill(2);
    let started = Instant::now();
    let lost = run_until(&cluster, "cluster quorum", |output| output.err.contains("NO_MAJORITY"));
    assert!(lost.err.contains("no response from node 2, node 3"), "{}", lost.err);
    assert!(lost.err.contains("start them"), "{}", lost.err);
    assert_eq!(lost.code, 3);
    let create = run_until(&cluster, "topic create t", |output| output.err.contains("NO_MAJORITY"));
    assert_eq!(create.code, 4, "{}", create.err);
    assert!(started.elapsed() < Duration::from_secs(25), "sooner than --timeout");
}

#[test]
fn a_silent_voter_is_reported_even_without_partitions() {
    let mut cluster = three_brokers().start_blocking().unwrap();
    await_success(&cluster, "cluster health");
    cluster.kill(3);
    // Other findings come and go until there is a controller and it has fenced the broker.
    let unhealthy = run_until(&cluster, "cluster health --format tsv", |output| {
        let errors = output.out.lines().filter(|row| row.starts_with("error"));
        errors.eq(["error\tnode 3\tmetadata voter does not respond"])
    });
    assert_eq!(unhealthy.code, 3);
    let listed =
        run_until(&cluster, "broker list --format tsv", |output| output.out.contains("\tdown\t"));
    assert!(!listed.out.contains("\n3\t-\t"), "a fenced broker keeps its address: {}", listed.out);
}

#[test]
fn the_minimum_isr_is_at_least_a_majority() {
    let mut cluster = three_brokers().start_blocking().unwrap();
    await_success(&cluster, "topic create t:1:3 -c min.insync.replicas=1");
    let describe = format!("kafka-topics --bootstrap-server {} --describe", cluster.bootstrap());
    let [at, under] = ["at", "under"].map(|word| format!("{describe} --{word}-min-isr-partitions"));
    await_success(&cluster, "cluster health");
    run_until(&cluster, &at, |output| output.code == 0 && output.out.is_empty());
    cluster.kill(3);
    run_until(&cluster, &at, |output| output.out.contains("Topic: t\tPartition: 0\t"));
    run_until(&cluster, &under, |output| output.code == 0 && output.out.is_empty());
}

/// Three brokers; `t` has one record in each of its partitions 0 to 2, of which broker 3 alone holds the
/// last.
fn with_unreplicated_topic() -> TestCluster {
    let cluster =
        three_brokers().config("offsets.topic.num.partitions", "1").start_blocking().unwrap();
    await_success(&cluster, "topic create t --assignment 1:2:3");
    for partition in 0..3 {
        cluster.produce("t", partition, &[(b"k", format!("t-{partition}").as_bytes())]).unwrap();
    }
    await_success(&cluster, "group seek g --topic t --to start --yes");
    cluster
}

#[test]
fn an_offline_partition_is_named_and_the_rest_is_shown() {
    const CAUSE: &str = "no leader: broker 3 is down";
    let mut cluster = with_unreplicated_topic();
    let health = await_success(&cluster, "cluster health").out;
    assert!(health.contains("`ottla partition move --to 1,2,3 t`"), "{health}");
    assert!(health.ends_with("\nhealthy\n"), "{health}");
    cluster.kill(3);
    run_until(&cluster, "cluster health", |output| {
        output.out.contains("partitions 2; broker 3 is down")
    });
    for (line, code, shown) in [
        ("group lag g --by partition --format tsv", 1, "g\tt\t1\t-\t1\t1\t"),
        ("group lag --max 9 --format tsv", 3, "g\t-\t-\t-\n"),
        ("group list --format tsv", 0, "\t0\t-\t"),
        ("topic describe t --format tsv", 0, "t\t3\t1\t-\t-\t"),
        ("topic offsets t --format tsv", 1, "t\t1\t0\t1\t"),
        ("consume t -e", 1, "t-1\n"),
    ] {
        let output = run_until(&cluster, line, |output| output.out.contains(shown));
        assert!(
            output.err.contains("t-2: ") && output.err.contains(CAUSE),
            "{line}: {}",
            output.err
        );
        assert_eq!(output.code, code, "{line}: {}", output.err);
    }
    for tool in ["kafka-console-consumer --from-beginning --max-messages 2", "kafka-get-offsets"] {
        let line = format!("{tool} --topic t --bootstrap-server {}", cluster.bootstrap());
        let output = await_success(&cluster, &line);
        assert_eq!(output.out.lines().count(), 2, "{line}: {}", output.out);
        assert!(output.err.contains(CAUSE), "{line}: {}", output.err);
    }
}

#[test]
fn a_broker_that_is_stopped_can_be_removed() {
    let mut cluster =
        three_brokers().config("ottla.balance.interval.ms", "200").start_blocking().unwrap();
    await_success(&cluster, "topic create t:3:2");
    let moved = await_success(&cluster, "broker remove 3 --yes --wait --timeout 60s");
    assert!(moved.err.contains("repeat this") || moved.err.contains("stop it"), "{}", moved.err);
    let stop = run_until(&cluster, "broker remove 3 --yes --wait", |output| {
        output.err.contains("stop it")
    });
    assert_eq!(stop.code, 0);
    await_success(&cluster, "topic create later:6:2");
    assert_eq!(await_success(&cluster, "partition list --broker 3 --format tsv").out, "");
    cluster.kill(3);
    let removed = run_until(&cluster, "broker remove 3 --yes", |output| {
        output.err.contains("was removed from")
    });
    assert_eq!(removed.code, 0);
    await_success(&cluster, "cluster quorum remove 3 --yes");
    assert_eq!(await_success(&cluster, "cluster quorum --format tsv").out.lines().count(), 2);
    await_success(&cluster, "cluster health");
    let again = ottla(&cluster, "broker remove 3 --yes");
    assert_eq!(again.code, 0, "it is repeatable: {}", again.err);
    for (line, code) in [
        ("broker remove 9 --yes", "[BROKER_ID_NOT_REGISTERED]"),
        ("broker remove 9 --dry-run", "[BROKER_ID_NOT_REGISTERED]"),
        ("cluster quorum remove 9 --yes", "[VOTER_NOT_FOUND]"),
    ] {
        let mistyped = ottla(&cluster, line);
        assert!(mistyped.code == 1 && mistyped.err.contains(code), "{line}: {}", mistyped.err);
    }
    await_success(&cluster, "broker remove 3 --dry-run");
    await_success(&cluster, "broker remove 9 --dry-run --if-exists");
    await_success(&cluster, "broker remove 3 9 --yes --wait --if-exists");
}

#[test]
fn a_drained_broker_gets_its_share_back() {
    let cluster = three_brokers().start_blocking().unwrap();
    await_success(&cluster, "topic create t:3:3");
    await_success(&cluster, "partition move t:0 --to 1,2,3 --wait");
    let leads =
        |output: &CommandOutput| output.out.lines().any(|row| row.split('\t').nth(2) == Some("1"));
    run_until(&cluster, "broker drain 1 --wait", |output| output.code == 0);
    run_until(&cluster, "partition list --format tsv", |output| !leads(output));
    let plan = await_success(&cluster, "partition rebalance --apply --wait --format tsv");
    assert!(plan.out.lines().all(|row| row.ends_with("\t0")), "nothing is copied: {}", plan.out);
    await_success(&cluster, "partition elect");
    run_until(&cluster, "partition list --format tsv", leads);
}

#[test]
fn groups_and_transactions_are_listed_right_after_failover() {
    // The killed broker stays in the metadata for the whole test.
    let mut cluster =
        three_brokers().config("broker.session.timeout.ms", "600000").start_blocking().unwrap();
    await_success(&cluster, "topic create t:1:3");
    await_success(&cluster, "consume t -g readers -e");
    await_success(&cluster, "produce t --transactional-id writer");
    cluster.kill(3);
    let started = Instant::now();
    for (line, name) in [("group list", "readers"), ("group lag", "readers"), ("txn list", "")] {
        let listed = ottla(&cluster, &format!("{line} --format tsv"));
        assert_eq!(listed.code, 0, "{line}: {}", listed.err);
        assert!(listed.out.contains(name), "{line}: {}", listed.out);
    }
    assert!(started.elapsed() < Duration::from_secs(30), "{:?}", started.elapsed());
}

#[test]
fn a_new_cluster_uses_the_configured_id() {
    for brokers in [1, 3] {
        let builder = TestCluster::builder().brokers(brokers).config("ottla.cluster.id", "told");
        let mut cluster = builder.start_blocking().unwrap();
        assert_eq!(cluster.cluster_id(), "told");
        cluster.restart().unwrap();
        assert_eq!(cluster.cluster_id(), "told", "{brokers} brokers");
    }
}

#[test]
fn a_dead_broker_does_not_block_reassignment() {
    // The killed broker stays in the metadata for the whole test.
    let mut cluster =
        three_brokers().config("broker.session.timeout.ms", "600000").start_blocking().unwrap();
    await_success(&cluster, "topic create t:1:2");
    await_success(&cluster, "partition move t --to 1,3 --wait");
    await_success(&cluster, "topic create other:1:3");
    cluster.produce("t", 0, &[(b"k", b"v")]).unwrap();
    let dirs = await_success(&cluster, "partition dirs t --broker 3 --format tsv").out;
    assert!(dirs.starts_with("t\t0\t3\t/") && dirs.lines().count() == 1, "{dirs}");
    cluster.kill(3);
    let dirs = run_until(&cluster, "partition dirs t --format tsv", |output| {
        output.out.starts_with("t\t0\t1\t/")
    });
    assert!(dirs.code != 0 && dirs.err.contains("broker 3"), "{}", dirs.err);
    let plan = await_success(&cluster, "partition move t --to 1,2 --dry-run --format tsv");
    let bytes =
        plan.out.strip_prefix("t\t0\t1,3\t1,2\t").and_then(|rest| rest.trim().parse::<u64>().ok());
    assert!(bytes > Some(0), "{}", plan.out);
    await_success(&cluster, "partition rebalance");
}

#[test]
fn an_ongoing_reassignment_is_cancelled() {
    let cluster = three_brokers().start_blocking().unwrap();
    await_success(&cluster, "topic create t:1:2");
    await_success(&cluster, "partition move t --to 1,2 --wait");
    let value = vec![b'x'; 500_000];
    for _ in 0..4 {
        cluster.produce("t", 0, &[(b"k", &value)]).unwrap();
    }
    // 2 MB at 1 kB/s take half an hour.
    await_success(&cluster, "config set --broker 3 follower.replication.throttled.rate=1000");
    await_success(&cluster, "config set --topic t follower.replication.throttled.replicas=*");
    await_success(&cluster, "partition move t --to 3,1");
    let moving = ottla(&cluster, "partition moves --format tsv");
    assert!(moving.out.starts_with("t\t0\t"), "{}{}", moving.out, moving.err);
    for (line, expected) in [
        ("partition list t", "behind (moving to 3)"),
        ("partition list t --format tsv", "\tbehind\n"),
        ("partition list t --format json", "\"copying_to\": \"3\""),
        ("topic list t --format json", "\"copying\": 1"),
    ] {
        run_until(&cluster, line, |output| output.out.contains(expected));
    }
    run_until(&cluster, "topic list t", |output| output.err.contains("moving 1 under-replicated"));
    let cancelled = ottla(&cluster, "partition cancel --format tsv");
    assert_eq!(cancelled.code, 0, "{}", cancelled.err);
    assert!(cancelled.out.starts_with("t\t0\t"), "{}", cancelled.out);
    run_until(&cluster, "partition moves --format tsv", |output| output.out.is_empty());
    // The replicas and the ISR are as before. The leader reports the ISR a moment later.
    let as_before = |output: &CommandOutput| output.out.contains("\t1,2\t1,2\t");
    run_until(&cluster, "partition list --format tsv", as_before);
    assert_eq!(cluster.records("t").unwrap().len(), 4);
}

#[test]
fn only_its_exact_name_deletes_an_internal_topic() {
    let cluster = TestCluster::builder().start_blocking().unwrap();
    await_success(&cluster, "topic create t");
    await_success(&cluster, "group seek app --topic t --to start --yes");
    assert_eq!(ottla(&cluster, "topic trim * --before end --dry-run").code, 0);
    for (names, is_deleted) in [("*", false), ("t __*", false), ("* __consumer_offsets", true)] {
        let plan = await_success(&cluster, &format!("topic delete {names} --dry-run")).out;
        assert_eq!(plan.contains("__consumer_offsets"), is_deleted, "{names}: {plan}");
    }
}

#[test]
fn the_removal_of_a_voter_shows_its_current_role_and_how_to_undo_it() {
    let cluster = three_brokers().start_blocking().unwrap();
    let asked = run_until(&cluster, "cluster quorum remove 3", |output| output.code == 2);
    assert!(asked.out.contains("voter") || asked.out.contains("leader"), "{}", asked.out);
    assert!(asked.err.contains("can be undone with `ottla cluster quorum add 3`"), "{}", asked.err);
}

#[test]
fn an_unclean_election_is_previewed_with_its_leader_and_offset() {
    let mut cluster = three_brokers().start_blocking().unwrap();
    await_success(&cluster, "config set --broker default ottla.witness.enable=false");
    await_success(&cluster, "topic create t:1:2");
    await_success(&cluster, "partition move t --to 1,3 --wait");
    cluster.produce("t", 0, &[(b"k", b"v")]).unwrap();
    cluster.kill(3);
    run_until(&cluster, "partition elect t --unclean --dry-run", |output| {
        output.out.contains("broker 1 would lead with the records before offset 1;")
    });
    run_until(&cluster, "partition elect t --unclean --yes", |output| {
        output.err.contains("elected a new leader for 1 partition")
    });
}
