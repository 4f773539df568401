//! `ottla dev --apply` and the Rust harness.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;

use ottla_broker::host::Host;
use ottla_broker::{BrokerOptions, Storage};
use ottla_config::ConfigLayers;
use ottla_harness::blocking::TestCluster;
use ottla_testkit::{Faults, node};

use super::{Project, SHOP};
use crate::process::Broker;

const PRODUCTION: &str = "topics: [{name: big, replicas: 5, config: {min.insync.replicas: 4}}]";

#[test]
fn every_broker_has_the_files_when_it_is_ready() {
    for (options, replicas) in [("--control", 1), ("--brokers 3", 3)] {
        let mut project = Project::new("127.0.0.1:1");
        project.write("shop.yaml", SHOP);
        project.write("big.yaml", PRODUCTION);
        let line = format!("dev --port 0 --apply shop.yaml --apply big.yaml {options}");
        let broker = Broker::start(&mut project.command(&line));
        for address in broker.bootstrap.split(',') {
            address.clone_into(&mut project.bootstrap);
            let fitted =
                format!("  replicas: {replicas}\n  config:\n    min.insync.replicas: {replicas}");
            project.expect("export", 0, &[&fitted, "name: ann", "subject: orders-value"]);
        }
        // Only a development broker skips the ACLs that it cannot have.
        project.expect("apply shop.yaml", 1, &["has no authorizer"]);
    }
}

#[test]
fn a_broker_that_cannot_apply_its_file_exits_without_reporting_ready() {
    let project = Project::new("127.0.0.1:1");
    let start = "dev --port 0 --data data --apply a.yaml";
    project.write("a.yaml", "topics: [{name: orders}]");
    drop(Broker::start(&mut project.command(start)));
    for (entry, code, error) in [
        ("partition: 2", 2, "a.yaml:1: unknown key partition"),
        ("config: {x: 1}", 1, "a.yaml:1: topic orders: Unknown topic config name: x"),
        ("config: {retention.ms: 1}", 2, "CONSENT_NEEDED"),
    ] {
        project.write("a.yaml", format!("topics: [{{name: orders, {entry}}}]"));
        let text = project.run(start, code);
        assert!(text.contains(error) && !text.contains("bootstrap"), "{text}");
    }
}

#[test]
fn the_harness_applies_files() {
    let mut project = Project::new("");
    let builder = |file| TestCluster::builder().apply(project.write("a.yaml", file));
    let error = builder("topic: []").start_blocking().unwrap_err().to_string();
    assert!(error.contains("a.yaml:1: unknown key topic; did you mean topics?"), "{error}");
    let cluster = builder(PRODUCTION).start_blocking().unwrap();
    cluster.bootstrap().clone_into(&mut project.bootstrap);
    project.expect("topic list", 0, &["big"]);
}

#[tokio::test]
async fn the_health_check_fails_while_files_are_applied() {
    let values = [("listeners", "PLAINTEXT://127.0.0.1:0"), ("ottla.http.listener", "127.0.0.1:0")];
    let values = values.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let options = BrokerOptions {
        config: ConfigLayers::from_static(values.into()),
        storage: Storage::Memory,
        seed: None,
        clock: None,
        host: Host::System,
        log_filter: None,
    };
    let controls = Arc::new(Faults::default());
    let nodes = node::start_all(vec![options], Some(&controls)).await.unwrap();
    for (is_applying, status) in [(true, " 503 "), (false, " 200 ")] {
        controls.set_applying(is_applying);
        let mut stream = TcpStream::connect(nodes[0].started.http.as_ref().unwrap()).unwrap();
        stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.contains(status), "{response}");
    }
}
