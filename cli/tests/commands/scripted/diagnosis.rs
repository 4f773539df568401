//! Tests of how commands cope with frozen or misconfigured brokers, and what they say about them.

use std::io::{BufRead, BufReader};

use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use kafka_protocol::messages::*;

use super::default_handlers::{metadata, string};
use super::mock::{MockCluster, ReceivedRequest, Reply};
use super::{run, start};

/// Longer than the mock waits for anything, so a command that sits out a timeout fails its test.
const LONG_TIMEOUTS: &str = "-X socket.connection.setup.timeout.ms=600000 --timeout 600s";

fn with_frozen_broker(id: i32) -> MockCluster {
    MockCluster::start(2, move |_, received| (received.broker == id).then_some(Reply::NoResponse))
}

#[test]
fn a_frozen_bootstrap_server_is_not_waited_for() {
    let mock = with_frozen_broker(1);
    let servers = format!("{},{}", mock.address(1), mock.address(2));
    let command = start(&mock, &format!("partition list -b {servers} {LONG_TIMEOUTS}"));
    mock.wait_until("the second server is used", |state| state.count(ApiKey::Metadata) > 0);
    assert_eq!(command.output().0, 0);
}

#[test]
fn a_command_names_the_frozen_broker_that_it_waits_for() {
    let mock = with_frozen_broker(2);
    mock.with_state(|state| state.leader = 2);
    let mut command = start(&mock, "topic offsets t");
    let mut lines = BufReader::new(command.0.stderr.take().unwrap()).lines();
    let expected = format!("warning: the broker at {} does not respond", mock.address(2));
    assert!(lines.any(|line| line.unwrap().starts_with(&expected)));
}

#[test]
fn every_bootstrap_server_that_fails_is_named() {
    let mock = MockCluster::start(2, |_, _| Some(Reply::NoResponse));
    let (first, second) = (mock.address(1), mock.address(2));
    let (code, _, err) = run(&mock, &format!("partition list -b {first},{second} --timeout 1s"));
    assert!(code == 4 && err.contains(&first) && err.contains(&second), "{code} {err}");
}

#[test]
fn health_waits_for_a_silent_broker_only_while_the_cluster_considers_it_up() {
    let mock = MockCluster::start(2, |state, received| {
        if received.broker == 2 {
            return Some(Reply::NoResponse);
        }
        // Two requests precede the checks. Broker 2 is still up at the first poll after them.
        (received.is::<MetadataRequest>() && state.count(ApiKey::Metadata) > 3).then(|| {
            let mut response = metadata(state);
            response.brokers.truncate(1);
            received.respond::<MetadataRequest>(&response)
        })
    });
    let command = start(&mock, &format!("cluster health {LONG_TIMEOUTS}"));
    mock.wait_until("two polls and the last request", |state| state.count(ApiKey::Metadata) > 4);
    let (code, out, err) = command.output();
    assert!(code == 3 && out.contains("the cluster considers it down"), "{code} {out}{err}");
}

#[test]
fn doctor_does_not_blame_settings_that_work_with_another_broker() {
    let mock = MockCluster::start(1, |_, _| None);
    // The kernel accepts connections, and nothing reads them.
    let frozen = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = frozen.local_addr().unwrap();
    mock.with_state(|state| state.brokers.push(address));
    let timeout = "-X socket.connection.setup.timeout.ms=3000";
    let (code, _, err) = run(&mock, &format!("doctor -b {address},{} {timeout}", mock.address(1)));
    assert_eq!((code, err.matches("its process is frozen").count()), (3, 1), "{err}");
    assert!(!err.contains("security.protocol") && !err.contains("advertised.listeners"), "{err}");
}

#[test]
fn doctor_calls_a_dead_bootstrap_address_stale_unless_a_broker_is_missing() {
    // A socket that is bound but does not listen accepts no connections, and keeps its port.
    let dead = tokio::net::TcpSocket::new_v4().unwrap();
    dead.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = dead.local_addr().unwrap();
    for (replicas, is_stale) in [(1, true), (2, false)] {
        let mock = MockCluster::start(1, move |state, received| {
            received.is::<MetadataRequest>().then(|| {
                let mut response = metadata(state);
                let partition = &mut response.topics[0].partitions[0];
                partition.replica_nodes = (1..=replicas).map(BrokerId).collect();
                received.respond::<MetadataRequest>(&response)
            })
        });
        let (code, _, err) = run(&mock, &format!("doctor -b {address},{}", mock.address(1)));
        assert_eq!((code, err.contains(&format!("{address} is stale"))), (3, is_stale), "{err}");
        assert_ne!(err.contains("clients fail") || err.contains("start the"), is_stale, "{err}");
    }
}

/// Responds to DescribeConfigs with one config.
fn config_reply(received: &ReceivedRequest, name: &str, value: &str) -> Option<Reply> {
    received.is::<DescribeConfigsRequest>().then(|| {
        let request: DescribeConfigsRequest = received.decode();
        let config = DescribeConfigsResourceResult::default()
            .with_name(string(name))
            .with_value(Some(string(value)));
        let result = DescribeConfigsResult::default()
            .with_resource_name(request.resources[0].resource_name.clone())
            .with_configs(vec![config]);
        let response = DescribeConfigsResponse::default().with_results(vec![result]);
        received.respond::<DescribeConfigsRequest>(&response)
    })
}

#[test]
fn a_partition_under_its_minimum_isr_is_said_to_refuse_writes() {
    for (minimum, in_sync, expected) in [("3", 2, true), ("2", 2, false), ("4", 3, false)] {
        let mock = MockCluster::start(3, move |state, received| {
            if !received.is::<MetadataRequest>() {
                return config_reply(received, "min.insync.replicas", minimum);
            }
            let mut response = metadata(state);
            let partition = &mut response.topics[0].partitions[0];
            partition.replica_nodes = (1..=3).map(BrokerId).collect();
            partition.isr_nodes = (1..=in_sync).map(BrokerId).collect();
            Some(received.respond::<MetadataRequest>(&response))
        });
        for line in ["cluster health", "partition list"] {
            let (_, out, err) = run(&mock, line);
            assert_eq!(out.contains("acks=all writes are refused"), expected, "{line}: {out}{err}");
        }
    }
}

/// Ottla or Apache Kafka, with `min.insync.replicas=1` and a leader that is alone in an ISR of three replicas.
fn with_one_of_three_in_sync(is_ottla: bool) -> MockCluster {
    let mock = MockCluster::start(3, move |state, received| {
        if received.is::<DescribeClusterRequest>() {
            let mut response = DescribeClusterResponse::default();
            if is_ottla {
                response.unknown_tagged_fields.insert(ottla_balancer::admin::TAG, "{}".into());
            }
            return Some(received.respond::<DescribeClusterRequest>(&response));
        }
        if !received.is::<MetadataRequest>() {
            return config_reply(received, "min.insync.replicas", "1");
        }
        let mut response = metadata(state);
        let partition = &mut response.topics[0].partitions[0];
        partition.replica_nodes = (1..=3).map(BrokerId).collect();
        partition.isr_nodes = vec![BrokerId(1)];
        Some(received.respond::<MetadataRequest>(&response))
    });
    mock.with_state(|state| state.more_apis.push((ApiKey::DescribeCluster, 0)));
    mock
}

#[test]
fn a_minority_is_under_the_minimum_isr_on_ottla_and_at_it_on_kafka() {
    for is_ottla in [true, false] {
        let mock = with_one_of_three_in_sync(is_ottla);
        let describe = format!("kafka-topics --bootstrap-server {} --describe", mock.address(1));
        let under = format!("\"under_min_isr\":{is_ottla}");
        for (line, text, expected) in [
            (format!("{describe} --under-min-isr-partitions"), "Partition:0", is_ottla),
            (format!("{describe} --at-min-isr-partitions"), "Partition:0", !is_ottla),
            ("partition list".to_owned(), "nomajority", is_ottla),
            ("partition list --format json".to_owned(), under.as_str(), true),
        ] {
            let (code, out, err) = run(&mock, &line);
            let is_found = out.replace(' ', "").contains(text);
            assert_eq!((code, is_found), (0, expected), "{is_ottla}: {line}: {out}{err}");
        }
    }
}

#[test]
fn doctor_warns_of_configs_that_should_agree_and_does_not_fail() {
    for (key, expected) in [("message.max.bytes", true), ("num.io.threads", false)] {
        let mock = MockCluster::start(3, move |_, received| {
            config_reply(received, key, if received.broker == 3 { "9" } else { "8" })
        });
        let (code, out, err) = run(&mock, "doctor");
        let warns = out.contains("differs: 8 on brokers 1, 2; 9 on broker 3");
        assert_eq!((code, warns), (0, expected), "{out}{err}");
    }
}

#[test]
fn a_deletion_preview_does_not_wait_for_a_frozen_broker_that_leads_nothing() {
    let mock = MockCluster::start(2, |_, received| match received.broker {
        2 => Some(Reply::NoResponse),
        _ => config_reply(received, "delete.topic.enable", "false"),
    });
    mock.with_state(|state| state.controller = 2);
    let command = start(&mock, &format!("topic delete t --dry-run {LONG_TIMEOUTS}"));
    mock.wait_until("broker 1 is asked", |state| state.count(ApiKey::DescribeConfigs) > 0);
    let (code, _, err) = command.output();
    assert!(code == 1 && err.contains("TOPIC_DELETION_DISABLED"), "{code} {err}");
}

#[test]
fn group_list_does_not_wait_for_a_frozen_broker_that_coordinates_nothing() {
    let mock = MockCluster::start(2, |state, received| {
        if received.broker == 1 {
            return Some(Reply::NoResponse);
        }
        if received.is::<ListGroupsRequest>() {
            return Some(received.respond::<ListGroupsRequest>(&ListGroupsResponse::default()));
        }
        let mut response = metadata(state);
        response.topics[0].name = Some(TopicName(string("__consumer_offsets")));
        received.is::<MetadataRequest>().then(|| received.respond::<MetadataRequest>(&response))
    });
    mock.with_state(|state| state.leader = 2);
    let command = start(&mock, &format!("group list -b {} {LONG_TIMEOUTS}", mock.address(2)));
    mock.wait_until("broker 2 is asked", |state| state.count(ApiKey::ListGroups) > 0);
    assert_eq!(command.output().0, 0);
}

#[test]
fn an_election_preview_warns_of_an_offline_preferred_replica() {
    let mock = MockCluster::start(1, |state, received| {
        let mut response = metadata(state);
        let partition = &mut response.topics[0].partitions[0];
        partition.replica_nodes = vec![BrokerId(2), BrokerId(1)];
        partition.offline_replicas = vec![BrokerId(2)];
        received.is::<MetadataRequest>().then(|| received.respond::<MetadataRequest>(&response))
    });
    let (code, _, err) = run(&mock, "partition elect t --dry-run");
    assert!(code == 0 && err.contains("t-0 would fail") && err.contains("2 is offline"), "{err}");
}

#[test]
fn a_connection_that_closes_at_once_may_be_over_a_limit() {
    let mock = MockCluster::start(1, |_, _| None);
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    for command in ["topic list", "doctor"] {
        let (_, _, err) = run(&mock, &format!("{command} -b {address} --timeout 3s"));
        assert!(err.contains("max.connections.per.ip"), "{command}: {err}");
    }
}

#[test]
fn doctor_shows_that_clients_leave_a_forwarded_address() {
    let mock = MockCluster::start(2, super::no_script);
    // The second listener still answers, but is not advertised.
    mock.with_state(|state| state.brokers.truncate(1));
    let (advertised, forwarded) = (mock.address(1), mock.address(2));
    let (_, out, _) = run(&mock, &format!("doctor -b {forwarded} --format tsv"));
    let row = out.lines().find(|row| row.starts_with("advertised")).unwrap();
    let expected = format!("clients bootstrap at {forwarded}, then use {advertised}");
    assert!(row.contains("\tok\t") && row.ends_with(&expected), "{out}");
    assert!(!run(&mock, "doctor --format tsv").1.contains("clients bootstrap"));
}

#[test]
fn one_stopped_broker_is_not_reported_as_an_unreachable_cluster() {
    let mut mock = MockCluster::start(2, |_, received| {
        received
            .is::<ListGroupsRequest>()
            .then(|| received.respond::<ListGroupsRequest>(&ListGroupsResponse::default()))
    });
    mock.stop(2);
    let (code, _, err) = run(&mock, "group list --timeout 3s");
    assert!(code == 4 && err.contains("broker 2 cannot be reached"), "{code} {err}");
    assert!(!err.contains("address in -b"), "{err}");
}

#[test]
fn kafka_topics_says_what_it_cannot_describe() {
    let mock = MockCluster::start(1, |state, received| {
        if received.is::<ListPartitionReassignmentsRequest>() {
            let denied = ListPartitionReassignmentsResponse::default().with_error_code(31);
            return Some(received.respond::<ListPartitionReassignmentsRequest>(&denied));
        }
        received.is::<MetadataRequest>().then(|| {
            let mut response = metadata(state);
            (response.topics[0].error_code, response.topics[0].partitions) = (5, Vec::new());
            received.respond::<MetadataRequest>(&response)
        })
    });
    let tool = format!("kafka-topics --bootstrap-server {}", mock.address(1));
    let (code, out, err) = run(&mock, &format!("{tool} --describe --unavailable-partitions"));
    assert!(code == 1 && out.contains("t (LEADER_NOT_AVAILABLE)"), "{code} {out} {err}");
    assert!(err.contains("reassignments are unknown"), "{err}");
}
