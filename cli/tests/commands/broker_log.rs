//! Tests of the broker's log output.

use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{ChildStderr, Command, Stdio};

use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, GroupId, JoinGroupRequest, LeaveGroupRequest,
};
use kafka_protocol::protocol::StrBytes;
use ottla_client::{Client, ClientOptions, text};
use ottla_harness::blocking::TestCluster;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::process::{Broker, Process};

const OTTLA: &str = env!("CARGO_BIN_EXE_ottla");

/// A running `ottla dev`; killed when the test fails.
struct Server {
    broker: Broker,
    log: Lines<BufReader<ChildStderr>>,
}

impl Server {
    fn start(flags: &[&str]) -> Self {
        let mut command = Command::new(OTTLA);
        command.args(["dev", "--port", "0", "--print", "json"]).args(flags).env_clear();
        let mut broker = Broker::start(command.stderr(Stdio::piped()));
        let log = BufReader::new(broker.process.0.stderr.take().unwrap()).lines();
        Self { broker, log }
    }

    fn run(&self, line: &str, input: &str) {
        let mut command = Command::new(OTTLA);
        command
            .args(line.split(' '))
            .args(["--bootstrap-server", &self.broker.bootstrap])
            .env_clear();
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    }

    /// Stops the server and returns its whole log.
    fn stop(mut self) -> Vec<Value> {
        kill_process(Pid::from_child(&self.broker.process.0), Signal::TERM).unwrap();
        self.log.by_ref().map(|line| serde_json::from_str(&line.unwrap()).unwrap()).collect()
    }
}

fn count(log: &[Value], fields: &Value) -> usize {
    let has_all =
        |line: &&Value| fields.as_object().unwrap().iter().all(|(key, value)| line[key] == *value);
    log.iter().filter(has_all).count()
}

#[test]
fn every_change_is_logged_once_and_not_again_at_a_restart() {
    let data = tempfile::tempdir().unwrap();
    let authorizer =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let flags = [
        ["--log", "info", "--data", data.path().to_str().unwrap()],
        ["--set", authorizer, "--set", "super.users=User:ANONYMOUS"],
        ["--set", "offsets.topic.num.partitions=1", "--set", "group.initial.rebalance.delay.ms=0"],
    ];
    let server = Server::start(flags.as_flattened());
    server.run("topic create orders:2 gone --config segment.ms=600000", "");
    server.run("topic set orders retention.ms=86400000", "");
    server.run("kafka-topics --alter --topic orders --partitions 3", "");
    server.run("produce orders", "one\n");
    server.run("consume orders --group shop -o start --num 1", "");
    server
        .run("kafka-configs --alter --user ann --add-config SCRAM-SHA-256=[password=hunter2]", "");
    server.run("acl grant ann read orders", "");
    server.run("topic delete gone --yes", "");
    let log = server.stop();
    for fields in [
        json!({"message": "broker started", "broker": 1, "topics": 0}),
        json!({"message": "topic created", "topic": "orders", "partitions": 2, "configs": "segment.ms=600000"}),
        json!({"message": "topic config changed"}),
        json!({"topic": "orders", "configs": "retention.ms=86400000"}),
        json!({"message": "partitions added", "topic": "orders", "from": 2, "to": 3}),
        json!({"message": "member joined the group", "group": "shop", "host": "/127.0.0.1"}),
        json!({"message": "group rebalanced", "group": "shop", "members": 1}),
        json!({"message": "member left the group", "group": "shop"}),
        json!({"message": "group is empty", "group": "shop"}),
        json!({"message": "SCRAM credential created", "user": "ann", "mechanism": "SCRAM-SHA-256"}),
        json!({"message": "ACL created", "principal": "User:ann", "resource": "orders"}),
        json!({"message": "topic deleted", "topic": "gone"}),
        json!({"message": "broker stopped"}),
    ] {
        assert_eq!(count(&log, &fields), 1, "{fields} in {log:#?}");
    }
    let again = Server::start(flags.as_flattened()).stop();
    assert_eq!(count(&again, &json!({"message": "broker started", "topics": 2})), 1, "{again:#?}");
    let is_replayed = |line: &Value| {
        ["topic", "group", "user", "principal"].iter().any(|key| !line[key].is_null())
    };
    assert!(!again.iter().any(is_replayed), "{again:#?}");
}

fn join(member: &StrBytes, subscription: &'static str, reason: &str) -> JoinGroupRequest {
    let protocol = JoinGroupRequestProtocol::default()
        .with_name(text("range"))
        .with_metadata(subscription.into());
    JoinGroupRequest::default()
        .with_group_id(GroupId(text("classic")))
        .with_member_id(member.clone())
        .with_session_timeout_ms(60_000)
        .with_rebalance_timeout_ms(60_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol])
        .with_reason(Some(text(reason)))
}

fn leave(group: &str, member: StrBytes, reason: &str) -> LeaveGroupRequest {
    let member = MemberIdentity::default().with_member_id(member).with_reason(Some(text(reason)));
    LeaveGroupRequest::default().with_group_id(GroupId(text(group))).with_members(vec![member])
}

#[tokio::test]
async fn members_are_logged_with_their_client_and_its_reasons() {
    let flags = [
        ["--log", "info"],
        ["--set", "offsets.topic.num.partitions=1"],
        ["--set", "group.initial.rebalance.delay.ms=0"],
    ];
    let server = Server::start(flags.as_flattened());
    server.run("produce t", "one\n");
    // The coordinator is ready after this.
    server.run("consume t --group first -o start --num 1", "");
    let options = ClientOptions::to([&server.broker.bootstrap]);
    let client =
        Client::connect(ClientOptions { client_id: "shop".to_owned(), ..options }).await.unwrap();
    let member = client.send_any(|_| join(&text(""), "a", "")).await.unwrap().member_id;
    for (subscription, reason) in [("a", "it's new"), ("b", "new topic")] {
        let joined = client.send_any(|_| join(&member, subscription, reason)).await.unwrap();
        assert_eq!(joined.error_code, 0);
    }
    let long = format!("\u{1b}\n{}", "é".repeat(300));
    client.send_any(|_| leave("classic", member.clone(), &long)).await.unwrap();
    for (member, epoch) in [("a", 0), ("b", 0), ("a", -1)] {
        let heartbeat = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text("new")))
            .with_member_id(text(member))
            .with_member_epoch(epoch)
            .with_rebalance_timeout_ms(60_000)
            .with_subscribed_topic_names(Some(vec![text("t").into()]))
            .with_topic_partitions(Some(Vec::new()));
        assert_eq!(client.send_any(|_| heartbeat.clone()).await.unwrap().error_code, 0);
    }
    client.send_any(|_| leave("new", text("b"), "removed by an admin")).await.unwrap();
    let log = server.stop();
    let escaped = format!(r"\u{{1b}}\n{}", "é".repeat(253));
    for (group, event, client_reason) in [
        ("classic", "joined", Some("it's new")),
        ("classic", "rejoined", Some("new topic")),
        ("classic", "left", Some(escaped.as_str())),
        ("new", "left", None),
        ("new", "left", Some("removed by an admin")),
    ] {
        let fields = json!({
            "message": format!("member {event} the group"),
            "group": group,
            "client_id": "shop",
            "host": "/127.0.0.1",
            "client_reason": client_reason,
        });
        assert_eq!(count(&log, &fields), 1, "{fields} in {log:#?}");
    }
}

#[test]
fn only_the_request_logger_logs_client_versions() {
    let software_line = |filter: &str| {
        let server = Server::start(&["--log", filter]);
        server.run("topic list", "");
        server.stop().into_iter().find(|line| line["message"] == "client reported its software")
    };
    assert_eq!(software_line("info"), None);
    let line = software_line("warn,request=debug").unwrap();
    assert_eq!(line["client_software_name"], "ottla-cli");
    assert_eq!(line["client_software_version"], env!("CARGO_PKG_VERSION"));
    assert!(line["client_id"].is_string() && line["peer"].is_string(), "{line}");
}

#[test]
fn many_topics_in_one_request_are_summarized() {
    let server = Server::start(&["--log", "info"]);
    let names: Vec<String> = (0..50).map(|number| format!("t{number}")).collect();
    server.run(&format!("topic create {}", names.join(" ")), "");
    let log = server.stop();
    assert_eq!(count(&log, &json!({"message": "topic created"})), 20);
    assert_eq!(count(&log, &json!({"message": "more topics created", "count": 30})), 1);
}

#[test]
fn three_brokers_do_not_warn_of_each_other_as_they_start_and_stop() {
    let log = Server::start(&["--brokers", "3"]).stop();
    let is_about_peer =
        |line: &&Value| line["message"].as_str().unwrap().contains("cannot be reached");
    assert_eq!(log.iter().find(is_about_peer), None);
}

#[test]
fn a_static_value_that_the_cluster_overrides_is_reported_with_its_fix() {
    let data = tempfile::tempdir().unwrap();
    let start =
        |setting: &str| Server::start(&["--data", data.path().to_str().unwrap(), "--set", setting]);
    let mentions = |server: Server, text: &str| {
        server.stop().iter().filter(|line| line["message"].as_str().unwrap().contains(text)).count()
    };
    assert_eq!(mentions(start("min.insync.replicas=1"), "overrides it"), 0);
    let fix = "config set --broker default min.insync.replicas=2";
    let server = start("min.insync.replicas=2");
    server.run(fix, "");
    assert_eq!(mentions(server, fix), 1);
    assert_eq!(mentions(start("min.insync.replicas=2"), "overrides it"), 0);
}

/// Reads a log up to its first line that contains one of `parts`.
fn line_with(log: &mut Lines<BufReader<ChildStderr>>, parts: &[&str]) -> String {
    log.map(Result::unwrap).find(|line| parts.iter().any(|part| line.contains(part))).unwrap()
}

#[test]
fn too_few_brokers_for_an_auto_created_topic_are_a_warning() {
    let mut server = Server::start(&["--log", "info", "--set", "default.replication.factor=2"]);
    let mut command = Command::new(OTTLA);
    command.args(["produce", "orders", "-b", &server.broker.bootstrap]).env_clear();
    let mut producer = Process(command.stdin(Stdio::piped()).spawn().unwrap());
    producer.0.stdin.take().unwrap().write_all(b"one\n").unwrap();
    let line = line_with(&mut server.log, &["cannot auto-create"]);
    assert!(line.contains("\"WARN\"") && line.contains("default.replication.factor"), "{line}");
}

#[test]
fn a_node_that_gets_no_connection_back_names_its_address() {
    let cluster = TestCluster::builder().brokers(2).start_blocking().unwrap();
    let controllers = [1, 2].map(|node| cluster.listener_of(node, "CONTROLLER").unwrap());
    // Nothing accepts the connections to this address.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (announced, data) = (silent.local_addr().unwrap(), tempfile::tempdir().unwrap());
    let mut command = Command::new(OTTLA);
    command.args(["serve", "--port", "0", "--print", "json"]).env_clear();
    command.env("KAFKA_NODE_ID", "7").env("KAFKA_PROCESS_ROLES", "broker");
    command.env("KAFKA_LOG_DIRS", data.path()).env("KAFKA_LISTENERS", "PLAINTEXT://127.0.0.1:0");
    command.env("KAFKA_ADVERTISED_LISTENERS", format!("PLAINTEXT://{announced}"));
    command.env("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS", controllers.join(","));
    let mut node = Process(command.stderr(Stdio::piped()).spawn().unwrap());
    let mut log = BufReader::new(node.0.stderr.take().unwrap()).lines();
    let line = line_with(&mut log, &["no connection back", "no majority"]);
    assert!(line.contains(&format!("no connection back at {announced}")), "{line}");
    assert!(!line.contains("recover"), "{line}");
}
