//! Tests that the client settings reach the requests of the commands that produce or consume.

use std::io::{BufRead, BufReader};
use std::sync::mpsc::channel;
use std::time::Duration;

use kafka_protocol::messages::{FetchRequest, InitProducerIdRequest, ProduceRequest};
use kafka_protocol::protocol::Request;
use ottla_protocol::records::{BatchIter, Codec};

use super::mock::{MockCluster, Reply};
use super::{no_script, start};

const BENCH: &str = "--topic t --duration 60s";

/// The first request of type `R` that the command sends.
fn first_request<R: Request + Send + 'static>(line: &str) -> R {
    let (sender, requests) = channel();
    let mock = MockCluster::start(1, move |_, received| {
        received.is::<R>().then(|| {
            sender.send(received.decode::<R>()).ok();
            Reply::NoResponse
        })
    });
    mock.with_state(|state| state.append(0, b"a"));
    let _command = start(&mock, line);
    requests.recv_timeout(Duration::from_secs(60)).expect(line)
}

#[test]
fn acks_and_compression_apply() {
    for command in
        [format!("bench produce {BENCH}"), format!("bench e2e {BENCH}"), "doctor --write t".into()]
    {
        let request: ProduceRequest =
            first_request(&format!("{command} -X acks=1 -X compression.type=lz4"));
        let records = request.topic_data[0].partition_data[0].records.as_ref().unwrap();
        let batch = BatchIter::new(records).next().unwrap().unwrap();
        assert_eq!(request.acks, 1, "{command}");
        assert_eq!(batch.header().attributes.codec(), Some(Codec::Lz4), "{command}");
    }
}

#[test]
fn a_flag_overrides_a_setting() {
    for load in ["produce", "e2e"] {
        let line = format!("bench {load} {BENCH} --acks 1 -X acks=all");
        assert_eq!(first_request::<ProduceRequest>(&line).acks, 1, "{load}");
    }
}

#[test]
fn fetch_settings_apply() {
    let settings = "-X fetch.min.bytes=2 -X fetch.max.bytes=3 -X fetch.max.wait.ms=4 \
                    -X max.partition.fetch.bytes=5 -X isolation.level=read_committed";
    for command in
        [format!("bench consume {BENCH}"), format!("bench e2e {BENCH}"), "consume t".into()]
    {
        let request: FetchRequest = first_request(&format!("{command} {settings}"));
        let per_partition = request.topics[0].partitions[0].partition_max_bytes;
        let limits = [request.min_bytes, request.max_bytes, request.max_wait_ms, per_partition];
        assert_eq!((limits, request.isolation_level), ([2, 3, 4, 5], 1), "{command}");
    }
}

#[test]
fn the_transaction_timeout_applies() {
    let line = format!("bench transactions {BENCH} -X transaction.timeout.ms=7000");
    assert_eq!(first_request::<InitProducerIdRequest>(&line).transaction_timeout_ms, 7000);
}

#[test]
fn a_setting_that_cannot_apply_is_a_warning() {
    let mock = MockCluster::start(1, no_script);
    for setting in ["acks=0", "enable.idempotence=true", "group.id=g"] {
        let mut command = start(&mock, &format!("bench e2e {BENCH} -X {setting}"));
        let mut lines = BufReader::new(command.0.stderr.take().unwrap()).lines();
        let expected = format!("warning: {setting} has no effect on `ottla bench e2e`");
        assert_eq!(lines.next().unwrap().unwrap(), expected);
    }
}

#[test]
fn a_benchmark_warns_of_tuning_settings() {
    let mock = MockCluster::start(1, no_script);
    for key in ["linger.ms", "retries", "max.in.flight.requests.per.connection"] {
        let mut command = start(&mock, &format!("bench e2e {BENCH} -X {key}=1"));
        let mut lines = BufReader::new(command.0.stderr.take().unwrap()).lines();
        let expected = format!("warning: {key} has no effect on `ottla bench e2e`");
        assert_eq!(lines.next().unwrap().unwrap(), expected);
    }
}
