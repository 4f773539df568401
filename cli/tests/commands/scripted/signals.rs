//! Tests that SIGTERM ends `produce`, `consume`, `bench` and Kafka's tools, whatever they are waiting for.

use std::io::{Read, Write};
use std::time::{Duration, Instant};

use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ApiKey};

use super::mock::{MockCluster, Reply};
use super::{Process, no_script, start};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Sends SIGTERM, and waits for the exit without reading any output. Returns stderr.
fn interrupt(mut process: Process, line: &str) -> String {
    process.terminate();
    let started = Instant::now();
    while process.0.try_wait().unwrap().is_none() {
        assert!(started.elapsed() < TIMEOUT, "`ottla {line}` ignores the signal");
        // Paces a poll of the process.
        std::thread::sleep(Duration::from_millis(20));
    }
    let (code, _, err) = process.output();
    assert_eq!(code, 130, "{line}: {err}");
    err
}

fn check_unanswered(line: &str, api: ApiKey, expected: &str) {
    let mock = MockCluster::start(1, move |_, received| {
        (received.key == api as i16).then_some(Reply::NoResponse)
    });
    let timeouts = if line.starts_with("kafka-") {
        "--max-block-ms 600000 --request-timeout-ms 600000"
    } else {
        "--timeout 10m -X request.timeout.ms=600000"
    };
    let mut process = start(&mock, &format!("{line} {timeouts}"));
    process.0.stdin.take().unwrap().write_all(b"x\n").unwrap();
    mock.wait_until(line, |state| state.count(api) > 0);
    let err = interrupt(process, line);
    assert!(err.contains(expected), "{line}: {err}");
}

#[test]
fn a_signal_ends_the_wait_for_any_response() {
    let cases = [
        ("produce t", ApiKey::Metadata, "no record was sent"),
        ("produce t", ApiKey::InitProducerId, ""),
        ("produce t --transactional-id a", ApiKey::FindCoordinator, ""),
        ("produce t", ApiKey::Produce, "the last records may be missing"),
        ("kafka-console-producer --topic t", ApiKey::Metadata, "no record was sent"),
        ("kafka-console-producer --topic t", ApiKey::Produce, "the last records may be missing"),
        ("consume t", ApiKey::ListOffsets, ""),
        ("consume t -g g", ApiKey::OffsetCommit, "closing timed out"),
        ("consume t -g g -e", ApiKey::LeaveGroup, "closing timed out"),
        ("bench produce", ApiKey::CreateTopics, "ottla topic delete ottla-bench-"),
    ];
    std::thread::scope(|scope| {
        for (line, api, expected) in cases {
            scope.spawn(move || check_unanswered(line, api, expected));
        }
    });
}

#[test]
fn a_signal_ends_the_wait_for_stdout() {
    let mock = MockCluster::start(1, no_script);
    let value = "x".repeat(2 << 20);
    mock.with_state(|state| state.append(0, value.as_bytes()));
    // In JSON format, the report of the interruption blocks on stdout too.
    let line = "consume t --last 1 --format json";
    let mut process = start(&mock, line);
    process.0.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    interrupt(process, line);
}

#[test]
fn a_signal_ends_the_console_producers_wait_for_an_abort() {
    let mock = MockCluster::start(1, |_, received| match ApiKey::try_from(received.key) {
        Ok(ApiKey::AddPartitionsToTxn) => {
            let response = AddPartitionsToTxnResponse::default();
            Some(received.respond::<AddPartitionsToTxnRequest>(&response))
        }
        Ok(ApiKey::EndTxn) => Some(Reply::NoResponse),
        _ => None,
    });
    let line = "kafka-console-producer --topic t --command-property transactional.id=a \
                --max-block-ms 600000 --request-timeout-ms 600000";
    let mut process = start(&mock, line);
    // Stdin stays open, so the transaction is still open at the signal.
    process.0.stdin.as_mut().unwrap().write_all(b"x\n").unwrap();
    mock.wait_until(line, |state| state.count(ApiKey::Produce) > 0);
    interrupt(process, line);
}

#[test]
fn a_signal_drops_an_incomplete_line_without_waiting_for_the_rest() {
    for line in ["produce t", "kafka-console-producer --topic t"] {
        let mock = MockCluster::start(1, no_script);
        let mut process = start(&mock, line);
        process.0.stdin.as_mut().unwrap().write_all(b"whole\nhal").unwrap();
        mock.wait_until(line, |state| state.count(ApiKey::Produce) > 0);
        let err = interrupt(process, line);
        assert!(!err.contains("may be missing"), "{line}: {err}");
        assert_eq!(mock.with_state(|state| state.count(ApiKey::Produce)), 1, "{line}");
    }
}

#[test]
fn the_console_consumer_counts_only_what_a_blocked_stdout_accepted() {
    let mock = MockCluster::start(1, no_script);
    mock.with_state(|state| (0..2000).for_each(|_| state.append(0, &[b'x'; 999])));
    let line = "kafka-console-consumer --topic t --partition 0 --offset 0";
    let mut process = start(&mock, line);
    let mut stdout = process.0.stdout.take().unwrap();
    stdout.read_exact(&mut [0]).unwrap();
    let err = interrupt(process, line);
    let printed = std::io::read_to_string(stdout).unwrap().lines().count();
    assert!(err.contains(&format!("a total of {printed} messages")), "{printed}: {err}");
}
