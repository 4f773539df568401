//! Tests the Kafka-compatible tools against the recorded output of the real ones, and the intended
//! differences.
//!
//! In `kafka_tools/answers.txt`, `$` begins a command, in which `@` stands for `--bootstrap-server`; `<` is a
//! line of its stdin, `>` a line of its stdout, and `exit` its exit code unless that is 0.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::process::{self, Process};

const OTTLA: &str = env!("CARGO_BIN_EXE_ottla");
const RECORDED_OUTPUT: &str = include_str!("kafka_tools/answers.txt");

struct Broker(process::Broker);

impl Broker {
    /// Starts a broker with the settings under which the output was recorded.
    fn start() -> Self {
        let mut command = Command::new(OTTLA);
        command
            .args(["dev", "--port", "0", "--print", "json"])
            .args([
                "--set",
                "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            ])
            .args([
                "--set",
                "super.users=User:ANONYMOUS",
                "--set",
                "offsets.topic.num.partitions=1",
            ])
            .env_clear();
        Self(process::Broker::start(&mut command))
    }

    fn spawn(&self, line: &str) -> Child {
        let line = line.replace('@', &format!("--bootstrap-server={}", self.0.bootstrap));
        let mut command = Command::new(OTTLA);
        command.args(line.split(' ')).env_clear();
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    /// Stdout, stderr and the exit code.
    fn run(&self, line: &str, input: &str) -> (String, String, i32) {
        let mut child = self.spawn(line);
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (text(output.stdout), text(output.stderr), output.status.code().unwrap())
    }

    fn ok(&self, line: &str, input: &str) -> String {
        let (out, err, code) = self.run(line, input);
        assert_eq!(code, 0, "{line}: {out}{err}");
        out
    }
}

/// Masks values that differ between runs, and sorts output whose order depends on Java's hash tables.
fn normalize(command: &str, lines: Vec<String>) -> Vec<String> {
    let masked = |mut line: String| {
        for label in [
            "TopicId: ",
            "Cluster ID: ",
            "CreateTime:",
            "ClusterId:",
            "HighWatermark:",
            "directoryId",
        ] {
            if let Some(start) = line.find(label).map(|at| at + label.len()) {
                let end = line[start..].find('\t').map_or(line.len(), |at| start + at);
                line.replace_range(start..end, "*");
            }
        }
        let Some((head, configs)) = line.split_once("\tConfigs: ") else { return line };
        let mut configs: Vec<&str> = configs.split(',').collect();
        configs.sort_unstable();
        format!("{head}\tConfigs: {}", configs.join(","))
    };
    let mut lines: Vec<String> = lines.into_iter().map(masked).collect();
    if command.starts_with("kafka-acls") {
        // The first entry that is added has a space before it.
        lines = lines.iter().map(|line| line.replace("> \t", ">\t")).collect();
        lines.sort();
    }
    if command.starts_with("kafka-broker-api-versions") {
        // One API of each form, so that a new API needs no new recording.
        let kept = [">\tProduce(", ">\tOffsetDelete(", ">\tPushTelemetry("];
        lines.retain(|line| {
            !line.starts_with(">\t") || kept.iter().any(|api| line.starts_with(api))
        });
    }
    lines
}

#[test]
fn the_output_matches_that_of_kafkas_tools() {
    let broker = Broker::start();
    let mut differences = Vec::new();
    for case in RECORDED_OUTPUT.split("\n$ ").skip(1) {
        let command = case.lines().next().unwrap();
        let input: String = case
            .lines()
            .filter_map(|line| Some(format!("{}\n", line.strip_prefix('<')?)))
            .collect();
        let recorded =
            case.lines().filter(|line| line.starts_with('>') || line.starts_with("exit "));
        let (out, err, code) = broker.run(command, &input);
        let printed =
            out.lines().map(|line| format!(">{}", line.replace(&broker.0.bootstrap, "HOST:PORT")));
        let ours = normalize(
            command,
            printed.chain((code != 0).then(|| format!("exit {code}"))).collect(),
        );
        let kafkas = normalize(command, recorded.map(str::to_owned).collect());
        if ours != kafkas {
            differences.push(format!("{command}\n  Kafka: {kafkas:?}\n  Ottla: {ours:?}\n  {err}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn kafka_configs_changes_log_levels() {
    let broker = Broker::start();
    let alter = "kafka-configs @ --entity-type broker-loggers --entity-name 1 --alter";
    let is_debug = || {
        let levels = broker.ok("kafka-configs @ --broker-logger 1 --describe", "");
        levels.contains("  kafka.log=DEBUG ")
    };
    broker.ok(&format!("{alter} --add-config kafka.log=DEBUG"), "");
    assert!(is_debug());
    broker.ok(&format!("{alter} --delete-config kafka.log"), "");
    assert!(!is_debug());
}

#[test]
fn an_option_that_would_be_ignored_is_rejected() {
    let broker = Broker::start();
    for (line, reason) in [
        ("kafka-topics @ --alter --topic t --delete-config a", "--delete-config is not supported"),
        (
            "kafka-topics @ --delete --topic .* --unavailable-partitions",
            "cannot be used with --delete",
        ),
        ("kafka-console-consumer @ --topic t --formatter my.Avro", "only DefaultMessageFormatter"),
        (
            "kafka-console-consumer @ --topic t --value-deserializer my.Long",
            "only StringDeserializer",
        ),
        (
            "kafka-console-producer @ --topic t --property parse.keys=true",
            "parse.keys is not supported",
        ),
        ("kafka-consumer-groups @ --delete --group g --topic t", "cannot be used with --delete"),
        ("kafka-configs @ --describe --user a --client b", "exactly one entity"),
        ("kafka-acls @ --remove --force --topic t --operation Read", "--allow-principal"),
        ("kafka-acls @ --remove --topic t", "needs --force"),
    ] {
        let (out, err, code) = broker.run(line, "");
        assert!(out.is_empty() && err.contains(reason) && code == 1, "{line}: {code} {out}{err}");
    }
}

#[test]
fn older_option_names_work_and_an_expression_spares_internal_topics() {
    let broker = Broker::start();
    let produce = format!("kafka-console-producer --broker-list {} --topic t", broker.0.bootstrap);
    broker
        .ok(&format!("{produce} --property parse.key=true --producer-property acks=1"), "k\tv\r\n");
    let consume =
        "kafka-console-consumer @ --whitelist t --max-messages 1 --property print.key=true";
    let settings = "--consumer-property group.id=g --consumer-property auto.offset.reset=earliest";
    assert_eq!(broker.ok(&format!("{consume} {settings}"), ""), "k\tv\n");
    broker.ok("kafka-topics @ --delete --topic .*", "");
    assert_eq!(broker.ok("kafka-topics @ --list", ""), "__consumer_offsets\n");
}

#[test]
fn a_consumer_waits_for_its_topic_and_commits_at_a_signal() {
    let broker = Broker::start();
    let mut consumer = Process(broker.spawn("kafka-console-consumer @ --topic late --group g"));
    let mut warnings = BufReader::new(consumer.0.stderr.take().unwrap()).lines();
    assert!(warnings.next().unwrap().unwrap().contains("waiting"));
    broker.ok("kafka-console-producer @ --topic late", "one\n");
    let mut records = BufReader::new(consumer.0.stdout.take().unwrap()).lines();
    assert_eq!(records.next().unwrap().unwrap(), "one");
    let members = broker.ok("kafka-consumer-groups @ --describe --group g --members --verbose", "");
    assert!(members.contains(" late:0 "), "{members}");
    let reset =
        "kafka-consumer-groups @ --reset-offsets --group g --topic late --to-earliest --execute";
    assert!(broker.ok(reset, "").contains("the current state is Stable."));
    kill_process(Pid::from_child(&consumer.0), Signal::INT).unwrap();
    assert_eq!(warnings.next().unwrap().unwrap(), "Processed a total of 1 messages");
    let offsets = broker.ok("kafka-consumer-groups @ --describe --group g", "");
    let row: Vec<&str> = offsets.lines().last().unwrap().split_whitespace().collect();
    assert_eq!(row, ["g", "late", "0", "1", "1", "0", "-", "-", "-"]);
}

#[test]
fn the_counts_of_the_streams_quick_start_can_be_read() {
    let broker = Broker::start();
    let create = "kafka-topics --create @ --replication-factor 1 --partitions 1 --topic counts";
    broker.ok(&format!("{create} --config cleanup.policy=compact"), "");
    broker.ok("kafka-topics @ --describe --exclude-internal", "");
    // The second number starts like schema id 1.
    let records = r#"{"key":"all","value":{"base64":"AAAAAAAAAAE="}}
        {"key":"many","value":{"base64":"AAAAAAEAAAA="}}
        {"key":"gone"}
        {"key":"text","value":"x"}
        {"key":"last","value":{"base64":"//////////8="}}"#;
    broker.ok("produce counts --input json @", records);
    let package = "org.apache.kafka.common.serialization";
    let consume = format!(
        "kafka-console-consumer @ --topic counts --from-beginning --max-messages 5 \
         --formatter-property print.key=true --formatter-property print.value=true \
         --formatter-property key.deserializer={package}.StringDeserializer \
         --formatter-property value.deserializer={package}.LongDeserializer"
    );
    let valid = "all\t1\nmany\t16777216\ngone\tnull\n";
    let (out, err, code) = broker.run(&format!("{consume} --group g"), "");
    assert_eq!((out.as_str(), code), (valid, 1), "{err}");
    assert!(err.contains("offset 3 of counts-0: the size of the value is 1"), "{err}");
    let committed = broker.ok("kafka-consumer-groups @ --describe --group g", "");
    assert_eq!(committed.lines().last().unwrap().split_whitespace().nth(3), Some("3"));
    assert_eq!(
        broker.ok(&format!("{consume} --skip-message-on-error"), ""),
        format!("{valid}last\t-1\n")
    );
    let expected = "all=1;many=16777216;gone=;text=0x78;last=-1;".to_owned();
    assert_eq!(
        broker.run("consume counts -e -f %k=%v{int64}; @", ""),
        (expected, String::new(), 0)
    );
}

#[test]
fn commits_can_be_read_from_their_topic() {
    let broker = Broker::start();
    broker.ok("kafka-console-producer @ --topic t", "one\n");
    broker.ok(
        "kafka-consumer-groups @ --reset-offsets --group g --topic t --to-latest --execute",
        "",
    );
    broker.ok("kafka-consumer-groups @ --delete --group g", "");
    let key = r#"{"group":"g","topic":"t","partition":0}"#;
    let (out, err, _) = broker.run(r"consume __consumer_offsets -e -f %k=%v\n @", "");
    assert!(out.contains(&format!(r#"{{"OffsetCommit":{key}}}={{"offset":1,"#)), "{out}");
    assert_eq!(err, "");

    let records = out.lines().count();
    let formatted = |name: &str| {
        let consume = format!(
            "kafka-console-consumer @ --topic __consumer_offsets --from-beginning --max-messages {records} \
             --formatter org.apache.kafka.tools.consumer.{name}MessageFormatter"
        );
        broker.ok(&consume, "")
    };
    let (commits, start) =
        (formatted("Offsets"), format!(r#"{{"key":{{"type":1,"data":{key}}},"value":"#));
    let values: Vec<&str> =
        commits.lines().map(|line| line.strip_prefix(&start).expect(line)).collect();
    let commit =
        r#"{"version":4,"data":{"offset":1,"leaderEpoch":-1,"metadata":"","commitTimestamp":"#;
    assert!(matches!(values[..], [first, "null}"] if first.starts_with(commit)), "{commits}");
    let groups = formatted("GroupMetadata");
    assert!(
        groups.ends_with("{\"key\":{\"type\":2,\"data\":{\"group\":\"g\"}},\"value\":null}\n"),
        "{groups}"
    );
}
