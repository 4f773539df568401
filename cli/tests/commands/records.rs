//! Tests of `ottla produce` and `ottla consume`, including rejected records and signals.

use std::io::{Read, Write};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use ottla_harness::blocking::TestCluster;
use rustix::process::{Pid, Signal, kill_process};

use crate::process::Process;

const TIMEOUT: Duration = Duration::from_secs(60);

impl Process {
    fn start(cluster: &TestCluster, args: &str) -> Self {
        Self(command(cluster, args).spawn().unwrap())
    }

    /// Sends a signal, and returns the exit code and stderr. Stdin stays open.
    fn stop_with(mut self, signal: Signal) -> (i32, String) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
        let mut stderr = String::new();
        self.0.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
        (self.0.wait().unwrap().code().unwrap(), stderr)
    }
}

fn command(cluster: &TestCluster, args: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command
        .args(args.split(' '))
        .env_clear()
        .env("OTTLA_BOOTSTRAP_SERVERS", cluster.bootstrap())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

fn ottla(cluster: &TestCluster, args: &str, input: impl AsRef<[u8]>) -> Output {
    let mut child = command(cluster, args).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_ref()).unwrap();
    child.wait_with_output().unwrap()
}

/// Runs a command and returns the exit code, stdout and stderr.
fn run_text(cluster: &TestCluster, args: &str, input: impl AsRef<[u8]>) -> (i32, String, String) {
    let Output { status, stdout, stderr } = ottla(cluster, args, input);
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (status.code().unwrap(), text(stdout), text(stderr))
}

fn run_until(cluster: &TestCluster, args: &str, wanted: impl Fn(&str) -> bool) {
    let started = Instant::now();
    loop {
        let (_, out, err) = run_text(cluster, args, "");
        if wanted(&out) {
            return;
        }
        assert!(started.elapsed() < TIMEOUT, "ottla {args}: {out}{err}");
        // Paces a poll of the cluster.
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn nothing_is_sent_or_reported_after_a_rejected_record() {
    let cluster = TestCluster::builder()
        .topic_with("t", |topic| topic.config("max.message.bytes", "200"))
        .start_blocking()
        .unwrap();
    let lines = format!("fits\n{}\nfits\nfits\n", "x".repeat(300));
    for settings in ["-X batch.size=1 -X acks=1", "-X acks=all"] {
        let (code, _, err) = run_text(&cluster, &format!("produce t {settings}"), &lines);
        assert!(err.starts_with("1 record to t-0 at offset "), "{err}");
        assert!(err.contains("[MESSAGE_TOO_LARGE]"), "{err}");
        assert_eq!(code, 1);
    }
    assert_eq!(run_text(&cluster, "consume t -e", "").1, "fits\nfits\n");
}

#[test]
fn records_written_despite_a_rejected_one_are_reported() {
    let cluster = TestCluster::builder().topic("t", 3).start_blocking().unwrap();
    let value = |size: usize| "x".repeat(size);
    let record = |partition: usize| {
        format!(
            "{{\"partition\":{partition},\"value\":\"{}\"}}\n",
            value(1 + 2_000_000 * usize::from(partition == 0))
        )
    };
    let (code, _, err) =
        run_text(&cluster, "produce t --input json", (0..3).map(record).collect::<String>());
    assert_eq!(code, 1, "{err}");
    assert!(err.contains("1 record to t-1 at offset 0\n1 record to t-2 at offset 0\n"), "{err}");
    assert!(err.contains("error: t-0: "), "{err}");
}

#[test]
fn batches_respect_max_message_bytes() {
    let cluster = TestCluster::builder()
        .topic_with("t", |topic| topic.config("max.message.bytes", "10000"))
        .start_blocking()
        .unwrap();
    let lines: String = (0..5000).map(|number| format!("{number:0100}\n")).collect();
    let (code, _, err) = run_text(&cluster, "produce t", &lines);
    assert_eq!((code, &*err), (0, "5000 records to t-0 at offsets 0 to 4999\n"));
    assert_eq!(run_text(&cluster, "consume t -e", "").1, lines);
}

#[test]
fn byte_order_marks_and_crlf_are_stripped() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    let windows = "\u{feff}key:one\r\nkey:NULL\r\n";
    let (code, _, err) = run_text(&cluster, "produce t -k : --null NULL", windows);
    assert_eq!(code, 0, "{err}");
    assert_eq!(ottla(&cluster, "produce t --input raw", b"\xff\xfea\r\n").status.code(), Some(0));
    let read = ottla(&cluster, "consume t -e -f %k=%v{hex};", "");
    assert_eq!(String::from_utf8(read.stdout).unwrap(), "key=6f6e65;key=;=fffe610d;");
    let wide: Vec<u8> = "\u{feff}a\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let (code, _, err) = run_text(&cluster, "produce t", wide);
    assert!(code == 2 && err.contains("stdin is UTF-16"), "{err}");
    let document = r#"{"id":123456789012345678901,"price":1.10}"#;
    let line = format!("{{\"value\":{document}}}\r\n");
    assert_eq!(run_text(&cluster, "produce t --input json", line).0, 0);
    assert_eq!(run_text(&cluster, "consume t --last 1", "").1, format!("{document}\n"));
}

#[test]
fn records_that_are_too_old_for_their_topic_are_warned_of() {
    let cluster = TestCluster::builder()
        .topic("t", 1)
        .topic_with("kept", |topic| topic.config("retention.ms", "-1"))
        .start_blocking()
        .unwrap();
    let old = "{\"timestamp\":1600000000000,\"value\":\"old\"}\n".repeat(2);
    let (code, _, err) = run_text(&cluster, "produce t --input json", &old);
    assert_eq!((code, err.matches("older than its retention.ms (7d)").count()), (0, 1), "{err}");
    assert!(err.contains("jq -c 'del(.timestamp)'"), "{err}");
    let (_, _, err) = run_text(&cluster, "produce kept --input json", &old);
    assert!(!err.contains("warning"), "{err}");
}

#[test]
fn input_written_before_a_signal_is_produced() {
    const LINES: usize = 60_000;
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    for signal in [Signal::INT, Signal::TERM] {
        let mut writer = Process::start(&cluster, "produce t");
        let mut stdin = writer.0.stdin.take().unwrap();
        let lines: String = (0..LINES).map(|number| format!("{number:090}\n")).collect();
        stdin.write_all(lines.as_bytes()).unwrap();
        // The command must not wait for the rest of this line.
        stdin.write_all(b"half a line").unwrap();
        let (code, stderr) = writer.stop_with(signal);
        assert_eq!(code, 130, "{stderr}");
        assert!(stderr.contains(&format!("{LINES} records to t-0 at offsets ")), "{stderr}");
    }
    assert_eq!(run_text(&cluster, "consume t -e", "").1.lines().count(), 2 * LINES);
}

#[test]
fn a_signal_aborts_the_transaction() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    for signal in [Signal::INT, Signal::TERM] {
        let mut writer = Process::start(&cluster, "produce t --transactional-id x");
        let mut stdin = writer.0.stdin.take().unwrap();
        stdin.write_all(b"never to be seen\n").unwrap();
        run_until(&cluster, "txn producers t --open --format tsv", |out| !out.is_empty());
        let (code, stderr) = writer.stop_with(signal);
        assert_eq!((code, &*stderr), (130, "the open transaction was aborted\n"));
        run_until(&cluster, "txn producers t --open --format tsv", str::is_empty);
    }
}

#[test]
fn a_bench_that_is_interrupted_leaves_no_topic() {
    let cluster = TestCluster::start().unwrap();
    let bench = Process::start(&cluster, "bench produce --duration 60s");
    let topics = "topic list ottla-bench-* --format tsv";
    run_until(&cluster, topics, |out| !out.is_empty());
    assert_eq!(bench.stop_with(Signal::TERM).0, 130);
    assert_eq!(run_text(&cluster, topics, "").1, "");
}

#[test]
fn a_bench_names_the_topic_that_it_cannot_delete() {
    let cluster =
        TestCluster::builder().config("delete.topic.enable", "false").start_blocking().unwrap();
    let (code, _, err) =
        run_text(&cluster, "bench produce --duration 1s --warm-up 50ms --rate 100", "");
    // A stalled machine may get no response within the measurement.
    assert!(code == 0 || err.contains("NOTHING_MEASURED"), "{err}");
    for part in ["temporary topic ottla-bench-", "TOPIC_DELETION_DISABLED", "--topic"] {
        assert!(err.contains(part), "{err}");
    }
}

#[test]
fn last_skips_markers_and_aborted_or_filtered_records() {
    let cluster = TestCluster::builder().topic("t", 1).topic("u", 2).start_blocking().unwrap();
    let numbers = |from: usize| (from..=20).map(|number| format!("{number}\n")).collect::<String>();
    let (code, _, err) =
        run_text(&cluster, "produce t --transactional-id x --commit-every 1", numbers(1));
    assert_eq!(code, 0, "{err}");
    assert_eq!(run_text(&cluster, "consume t --last 10", "").1, numbers(11));
    // Put aborted records between the last committed records and the end offset.
    let wrong = "{\"value\":\"aborted\"}\n".repeat(50) + "{\n";
    assert_eq!(run_text(&cluster, "produce t --input json --transactional-id x", wrong).0, 2);
    let committed = "consume t --last 3 --isolation read-committed";
    assert_eq!(run_text(&cluster, committed, "").1, numbers(18));
    assert_eq!(run_text(&cluster, "consume t --last 2 --value 1*", "").1, "18\n19\n");
    assert_eq!(
        run_text(&cluster, "consume t --last 100 --isolation read-committed", "").1,
        numbers(1)
    );
    assert_eq!(run_text(&cluster, "consume u --last 3", "").1, "", "an empty topic ends, too");
}

#[cfg(target_os = "linux")]
#[test]
fn a_full_disk_on_stdout_is_reported() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    assert_eq!(run_text(&cluster, "produce t", "a\n").0, 0);
    for args in ["consume t --last 1", "consume t -e", "topic list"] {
        let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
        let child = command(&cluster, args).stdout(full).spawn().unwrap();
        let Output { status, stderr, .. } = child.wait_with_output().unwrap();
        assert_eq!(status.code(), Some(1), "{args}");
        assert!(String::from_utf8(stderr).unwrap().contains("stdout cannot be written"), "{args}");
    }
}
