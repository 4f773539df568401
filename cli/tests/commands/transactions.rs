//! Tests of transactions in the CLI: producing in them, inspecting them, and aborting them from another
//! client.

use std::io::Write;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use ottla_harness::blocking::TestCluster;

use crate::process::Process;

const TIMEOUT: Duration = Duration::from_secs(60);

fn spawn(cluster: &TestCluster, line: &str) -> Child {
    Command::new(env!("CARGO_BIN_EXE_ottla"))
        .args(line.split(' '))
        .env_clear()
        .env("OTTLA_BOOTSTRAP_SERVERS", cluster.bootstrap())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

fn run_with_input(cluster: &TestCluster, line: &str, input: &str) -> (i32, String, String) {
    let mut child = spawn(cluster, line);
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    decode_output(child.wait_with_output().unwrap())
}

fn run(cluster: &TestCluster, line: &str) -> (i32, String, String) {
    run_with_input(cluster, line, "")
}

fn decode_output(output: Output) -> (i32, String, String) {
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

fn run_until(cluster: &TestCluster, line: &str, wanted: impl Fn(&str) -> bool) -> String {
    let started = Instant::now();
    loop {
        let (code, out, err) = run(cluster, line);
        if wanted(&out) {
            return out;
        }
        assert!(started.elapsed() < TIMEOUT, "ottla {line}: exit {code}\n{out}\n{err}");
        // Paces a poll of the cluster.
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Waits until transaction `a` has its commit markers, which are written after EndTxn is answered.
fn await_markers(cluster: &TestCluster) {
    run_until(cluster, "txn list a --format tsv", |out| out.contains("CompleteCommit"));
}

fn start() -> TestCluster {
    TestCluster::builder().topic("t", 2).topic("u", 1).start_blocking().unwrap()
}

const COMMITTED: &str = "consume t -e --isolation read-committed";

#[test]
fn stdin_is_one_transaction_unless_commit_every_is_set() {
    let cluster = start();
    let (code, _, err) =
        run_with_input(&cluster, "produce t -p 0 --transactional-id a", "1\n2\n3\n");
    assert_eq!(code, 0, "{err}");
    assert!(err.contains("3 records to t-0 at offsets 0 to 2"), "{err}");
    // Each commit writes a marker, which uses an offset.
    let lines = "4\n5\n6\n7\n8\n";
    let (code, _, err) =
        run_with_input(&cluster, "produce t -p 0 --transactional-id a --commit-every 2", lines);
    assert_eq!(code, 0, "{err}");
    await_markers(&cluster);
    let (_, out, _) = run(&cluster, "consume t:0 -e -f %o\\n --isolation read-committed");
    assert_eq!(out, "0\n1\n2\n4\n5\n7\n8\n10\n");
    let (code, _, err) = run(&cluster, "produce t --commit-every 2");
    assert_eq!(code, 2, "{err}");
}

#[test]
fn transactions_follow_each_other_at_once_on_the_same_partitions() {
    let cluster = start();
    let record = |number: i32| format!("{{\"partition\":{},\"value\":\"x\"}}\n", number % 2);
    let records: String = (0..200).map(record).collect();
    let line = "produce t --input json --transactional-id a --commit-every 2";
    let (code, _, err) = run_with_input(&cluster, line, &records);
    assert_eq!(code, 0, "{err}");
    await_markers(&cluster);
    assert_eq!(run(&cluster, COMMITTED).1.lines().count(), 200);
}

#[test]
fn invalid_input_aborts_the_whole_transaction() {
    let cluster = start();
    let records = "{\"topic\":\"t\",\"value\":\"a\"}\n{\"topic\":\"u\",\"value\":\"b\"}\n";
    let (code, _, err) =
        run_with_input(&cluster, "produce --input json --transactional-id a", records);
    assert_eq!(code, 0, "each record goes to its topic: {err}");
    assert_eq!(run(&cluster, "consume t u -e").1.lines().count(), 2);
    let wrong = format!("{records}{{\n");
    let (code, _, err) =
        run_with_input(&cluster, "produce --input json --transactional-id a", &wrong);
    assert_eq!(code, 2, "{err}");
    assert!(err.contains("the open transaction was aborted"), "{err}");
    let (_, out, _) = run(&cluster, "consume t u -e --isolation read-committed");
    assert_eq!(out.lines().count(), 2, "{out}");
}

#[test]
fn an_open_transaction_is_seen_and_aborted() {
    let cluster = start();
    let mut writer = Process(spawn(&cluster, "produce t -p 1 --transactional-id pipeline"));
    let mut stdin = writer.0.stdin.take().unwrap();
    stdin.write_all(b"never to be seen\n").unwrap();
    let open = run_until(&cluster, "txn producers t --open --format tsv", |out| !out.is_empty());
    assert!(open.starts_with("t\t1\t"), "{open}");
    let listed =
        run_until(&cluster, "txn list pipe* --state Ongoing --format tsv", |out| !out.is_empty());
    let cells: Vec<&str> = listed.trim_end().split('\t').collect();
    assert_eq!((cells[0], cells[1], cells[3]), ("pipeline", "Ongoing", "1"));
    assert_eq!(run(&cluster, "txn list --older-than 1h --format tsv").1, "");
    let (code, out, _) = run(&cluster, "txn describe pipeline");
    assert!(
        code == 0 && out.contains("Partitions of pipeline\nTOPIC  PARTITION\nt              1\n"),
        "{out}"
    );
    assert!(out.contains("PRODUCER  EPOCH  TIMEOUT\n"), "{out}");
    let columns = |command: &str| run(&cluster, &format!("txn {command} pipeline --columns")).1;
    assert_eq!(columns("describe"), columns("list"));
    // The transaction is old enough, but its coordinator still tracks it.
    let (code, out, err) = run(&cluster, "txn hanging --older-than 0s");
    assert_eq!(code, 0, "{out}{err}");

    assert_eq!(run(&cluster, "txn abort pipeline").0, 2, "no terminal to confirm on");
    let (code, out, err) = run(&cluster, "txn abort pipeline --yes");
    assert!(code == 0 && out.contains("aborted"), "{out}{err}");
    run_until(&cluster, "txn producers t --open --format tsv", str::is_empty);
    drop(stdin);
    let mut child = std::mem::replace(&mut writer.0, spawn(&cluster, "topic list"));
    let mut err = String::new();
    std::io::Read::read_to_string(&mut child.stderr.take().unwrap(), &mut err).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(1), "{err}");
    assert!(err.contains("PRODUCER_FENCED"), "{err}");
    assert_eq!(run(&cluster, COMMITTED).1, "");
    let (code, _, err) = run(&cluster, "txn abort pipeline --yes");
    assert!(code == 1 && err.contains("no transaction is open"), "{err}");
    assert!(run(&cluster, "txn describe pipelin").2.contains("did you mean \"pipeline\"?"));
}

#[test]
fn a_transaction_timeout_is_reported_as_such() {
    let every = "transaction.abort.timed.out.transaction.cleanup.interval.ms";
    let cluster =
        TestCluster::builder().topic("t", 1).config(every, "50").start_blocking().unwrap();
    let line = "produce t --transactional-id slow -X transaction.timeout.ms=200";
    let mut writer = spawn(&cluster, line);
    let mut stdin = writer.stdin.take().unwrap();
    stdin.write_all(b"one\n").unwrap();
    run_until(&cluster, "txn list slow --format tsv", |out| out.contains("CompleteAbort"));
    drop(stdin);
    let (code, _, err) = decode_output(writer.wait_with_output().unwrap());
    assert_eq!(code, 1, "{err}");
    assert!(
        err.contains("open for longer than its 200ms") && err.contains("--commit-every"),
        "{err}"
    );
}

#[test]
fn an_abort_marker_unblocks_a_partition() {
    let cluster = start();
    let mut writer = Process(spawn(&cluster, "produce t -p 1 --transactional-id lost"));
    writer.0.stdin.as_mut().unwrap().write_all(b"x\n").unwrap();
    run_until(&cluster, "txn producers t --open --format tsv", |out| !out.is_empty());
    writer.0.kill().unwrap();
    let (code, out, err) = run(&cluster, "txn abort --partition t:1 --yes");
    assert!(code == 0 && out.contains("aborted"), "{out}{err}");
    assert_eq!(run(&cluster, "txn producers t --open --format tsv").1, "");
    let (code, _, err) = run(&cluster, "txn abort --partition t:1 --yes");
    assert!(code == 1 && err.contains("no transaction is open on this partition"), "{err}");
    assert_eq!(run(&cluster, "txn abort --partition t --yes").0, 2, "two partitions");
}

#[test]
fn a_consumer_that_stops_at_an_open_transaction_says_so() {
    let cluster = start();
    run_with_input(&cluster, "produce t -p 1 --transactional-id a", "1\n2\n");
    await_markers(&cluster);
    assert!(!run(&cluster, COMMITTED).2.contains("open transaction"));
    let mut writer = Process(spawn(&cluster, "produce t -p 1 --transactional-id b"));
    writer.0.stdin.as_mut().unwrap().write_all(b"open\n").unwrap();
    run_until(&cluster, "consume t -e", |out| out.contains("open"));
    for options in ["", " --format json", " --last 1", " -o end", " -g g", " -n 5"] {
        let (code, _, err) = run(&cluster, &format!("{COMMITTED}{options}"));
        assert!(code == 0 && err.contains("`ottla txn producers t:1 --open`"), "{options}: {err}");
        assert!(!err.contains("t-0"), "{options}: {err}");
    }
    assert!(!run(&cluster, &format!("{COMMITTED} -n 1")).2.contains("open transaction"));
}

#[test]
fn the_time_lag_skips_transaction_markers() {
    let cluster = start();
    assert_eq!(run_with_input(&cluster, "produce u --transactional-id a", "1\n").0, 0);
    await_markers(&cluster);
    assert_eq!(run(&cluster, "group seek g --topic u:0 --to 1 --yes").0, 0);
    let line = "group lag g --max 1h --format tsv";
    let (code, out, err) = run(&cluster, line);
    assert_eq!((code, out.as_str()), (0, "g\t1\t1\t-\n"), "{err}");
    let old_record = r#"{"value":"2","timestamp":1000}"#;
    assert_eq!(run_with_input(&cluster, "produce u --input json", old_record).0, 0);
    assert_eq!(run(&cluster, line).0, 3);
}

#[test]
fn the_time_lag_skips_deleted_records() {
    let cluster = start();
    let old_records = "{\"value\":\"v\",\"timestamp\":1000}\n".repeat(3);
    assert_eq!(run(&cluster, "topic set u retention.ms=-1").0, 0);
    assert_eq!(run_with_input(&cluster, "produce u --input json", &old_records).0, 0);
    assert_eq!(run(&cluster, "group seek g --topic u:0 --to 0 --yes").0, 0);
    for (start, exit, has_age) in [(2, 3, true), (3, 0, false)] {
        assert_eq!(run(&cluster, &format!("topic trim u --before {start} --yes")).0, 0);
        let (code, out, err) = run(&cluster, "group lag g --max 1h --format tsv");
        assert_eq!((code, out != "g\t3\t3\t-\n"), (exit, has_age), "{out}{err}");
    }
}
