//! Tests of `consume --group`: coordinator failover, leaving the group on a signal, and removing members.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use ottla_harness::blocking::TestCluster;
use rustix::process::{Pid, Signal, kill_process};

use crate::process::Process;

fn ottla(bootstrap: &str, args: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command
        .args(args.split(' '))
        .env_clear()
        .env("OTTLA_BOOTSTRAP_SERVERS", bootstrap)
        .stdin(Stdio::null())
        .stdout(Stdio::piped());
    command
}

/// The node id of a group's coordinator, from `group describe`.
fn coordinator(bootstrap: &str, group: &str) -> i32 {
    let output = ottla(bootstrap, &format!("group describe {group} --format json"))
        .output()
        .expect("it runs");
    let text = String::from_utf8(output.stdout).expect("text");
    let (_, after) = text.split_once("\"coordinator\":").expect(&text);
    let digits: String = after.trim_start().chars().take_while(char::is_ascii_digit).collect();
    digits.parse().expect(&text)
}

#[test]
fn a_group_consumer_survives_the_loss_of_its_coordinator() {
    let mut cluster = TestCluster::builder()
        .brokers(3)
        .topic_with("t", |t| t.partitions(1).replicas(3))
        .config("group.initial.rebalance.delay.ms", "0")
        .start_blocking()
        .unwrap();
    let bootstrap = cluster.bootstrap().to_owned();
    cluster.produce("t", 0, &[(b"", b"before")]).unwrap();
    let mut consumer = Process(
        ottla(
            &bootstrap,
            "consume t -o start --group g -X session.timeout.ms=30000 -X heartbeat.interval.ms=50",
        )
        .spawn()
        .unwrap(),
    );
    let mut lines = BufReader::new(consumer.0.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "before");
    cluster.kill(coordinator(&bootstrap, "g"));
    cluster.produce("t", 0, &[(b"", b"after")]).unwrap();
    // Delivery is at least once, so an uncommitted record may be repeated.
    let mut rest = lines.map(Result::unwrap).skip_while(|line| line == "before");
    assert_eq!(rest.next().as_deref(), Some("after"), "the consumer continues");
}

#[test]
fn a_stopped_consumer_leaves_its_group() {
    let cluster = TestCluster::builder()
        .topic("t", 1)
        .config("group.initial.rebalance.delay.ms", "0")
        .start_blocking()
        .unwrap();
    cluster.produce("t", 0, &[(b"", b"first")]).unwrap();
    for signal in [Signal::TERM, Signal::INT] {
        let mut consumer =
            Process(ottla(cluster.bootstrap(), "consume t -o start --group g").spawn().unwrap());
        let mut lines = BufReader::new(consumer.0.stdout.take().unwrap()).lines();
        assert_eq!(lines.next().unwrap().unwrap(), "first");
        let described = ottla(cluster.bootstrap(), "group describe g").output().unwrap();
        assert!(String::from_utf8_lossy(&described.stdout).contains("PARTITION-COUNT"));
        kill_process(Pid::from_child(&consumer.0), signal).unwrap();
        assert_eq!(consumer.0.wait().unwrap().code(), Some(130), "{signal:?}");
        // The deletion would be rejected if the group still had a member.
        let deleted = ottla(cluster.bootstrap(), "group delete g --yes").output().unwrap();
        assert!(deleted.status.success(), "{signal:?}: {deleted:?}");
    }
}

#[test]
fn stopped_members_are_removed_by_instance_id_or_all_at_once() {
    let cluster = TestCluster::builder()
        .topic("t", 1)
        .config("group.initial.rebalance.delay.ms", "0")
        .start_blocking()
        .unwrap();
    cluster.produce("t", 0, &[(b"", b"first")]).unwrap();
    let check = |args: &str, code: i32, expected: &str| {
        let output =
            ottla(cluster.bootstrap(), &format!("group remove-members g {args}")).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(code) && text.contains(expected), "{args}: {text}");
    };
    for (setting, target) in
        [("group.instance.id=a", "a"), ("group.instance.id=a", "--all"), ("client.id=a", "--all")]
    {
        let line = format!("consume t -o start -g g -X enable.auto.commit=false -X {setting}");
        let mut consumer = Process(ottla(cluster.bootstrap(), &line).spawn().unwrap());
        let mut lines = BufReader::new(consumer.0.stdout.take().unwrap()).lines();
        assert_eq!(lines.next().unwrap().unwrap(), "first");
        drop(consumer);
        check("b --yes", 1, "no member with this group.instance.id");
        check(target, 2, "CONSENT_NEEDED");
        check(&format!("{target} --dry-run"), 0, "would be removed");
        check(&format!("{target} --yes"), 0, "  removed");
        check("--all", 0, "the group has no members");
    }
}

#[test]
fn the_member_that_blocks_a_rebalance_is_shown_and_removed_by_its_id() {
    let cluster = TestCluster::builder()
        .topic("t", 1)
        .config("group.initial.rebalance.delay.ms", "0")
        .start_blocking()
        .unwrap();
    cluster.produce("t", 0, &[(b"", b"first")]).unwrap();
    let run = |args: &str| {
        let output = ottla(cluster.bootstrap(), args).output().unwrap();
        assert!(output.status.success(), "{args}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let consume = |client: &str| {
        let settings = "-X enable.auto.commit=false -X session.timeout.ms=300000";
        let line = format!("consume t -o start -g g {settings} -X client.id={client}");
        let mut consumer = Process(ottla(cluster.bootstrap(), &line).spawn().unwrap());
        let lines = BufReader::new(consumer.0.stdout.take().unwrap()).lines();
        (consumer, lines)
    };
    let (killed, mut lines) = consume("killed");
    assert_eq!(lines.next().unwrap().unwrap(), "first");
    assert!(run("group describe g").contains("PROTOCOL"));
    assert!(run("group describe g --format json").contains(r#""protocol": "classic""#));
    drop(killed);
    let (mut waiting, mut lines) = consume("waiting");
    while !run("group describe g").contains("waiting-") {
        assert!(waiting.0.try_wait().unwrap().is_none(), "the second consumer has exited");
        // Paces a poll for the second member's JoinGroup.
        std::thread::sleep(Duration::from_millis(20));
    }
    let described = run("group describe g");
    let (_, table) = described.split_once("WAITING-FOR").expect(&described);
    let cells: Vec<&str> = table.split_whitespace().collect();
    assert!(matches!(cells[..], [_, "killed", _, "-", "rejoin"]), "{described}");
    let removed = run(&format!("group remove-members g {} --yes", cells[0]));
    assert!(!removed.contains("waiting-"), "{removed}");
    assert_eq!(lines.next().unwrap().unwrap(), "first");
    assert!(!run("group describe g").contains("WAITING-FOR"));
}
