//! Tests of `mirror`, `dev --mirror` and `user import`, with Ottla as the source.

use std::path::Path;
use std::process::{Command, Stdio};

use ottla_harness::Builder;
use ottla_harness::blocking::TestCluster;

use crate::process::Broker;

const SCRAM: &str = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-512";

fn command(line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.args(line.split(' ')).env_clear();
    command
}

/// Checks a command's exit code, and a part of its stdout and stderr.
#[track_caller]
fn expect(bootstrap: &str, line: &str, code: i32, part: &str) {
    let output =
        command(&format!("{line} -b {bootstrap} --format tsv --timeout 60s")).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let status = output.status;
    assert!(status.code() == Some(code) && text.contains(part), "{line}: {status}\n{text}");
}

fn builder() -> Builder {
    TestCluster::builder().config("offsets.topic.num.partitions", "1")
}

fn append(cluster: &TestCluster) {
    cluster.produce("orders", 0, &[(b"k", b"a"), (b"k", b"b")]).unwrap();
}

fn source() -> TestCluster {
    let source = builder().topic("orders", 1).start_blocking().unwrap();
    append(&source);
    source
}

/// A cluster with a client file for the mirror `old`.
fn target(source: &TestCluster, dir: &Path) -> TestCluster {
    let text = format!("bootstrap.servers={}", source.bootstrap());
    std::fs::write(dir.join("old.properties"), text).unwrap();
    builder().config("ottla.mirror.config.dir", dir.to_str().unwrap()).start_blocking().unwrap()
}

#[test]
fn a_topic_moves_to_another_cluster_and_back() {
    let (source, dir) = (source(), tempfile::tempdir().unwrap());
    let target = target(&source, dir.path());
    let (old, new) = (source.bootstrap(), target.bootstrap());
    let change = |line: &str, preview: &str, result: &str| {
        // A second preview shows that the first changed nothing.
        let dry_run = format!("{line} --dry-run");
        for (line, part) in
            [(&*dry_run, preview), (&dry_run, preview), (line, result), (line, result)]
        {
            expect(new, line, 0, part);
        }
    };
    expect(new, "mirror check other", 1, "other.properties");
    expect(new, "mirror create old --throttle 0", 2, "mirror pause");
    expect(new, "mirror create old --adopt", 2, "CONSENT_NEEDED");
    expect(new, "mirror check old", 0, "orders\t1\t2\t");
    expect(new, "mirror create old --dry-run", 0, "orders\t1\t2\t");
    expect(new, "mirror status", 0, "no mirrors");
    expect(new, "mirror create old --throttle 1MiB", 0, "is running");
    expect(new, "mirror create old", 0, "is running");
    expect(new, "mirror status --wait", 0, "throttled to 1.0 MiB/s");
    expect(new, "mirror verify old", 0, "orders\t2\t0\tsame");
    expect(new, "mirror pause old other", 1, "other");
    expect(new, "mirror delete old", 1, "--delete-topics");

    change("mirror pause old", "mirroring\tpaused", "\tpaused\n");
    append(&source);
    expect(new, "mirror status --wait", 3, "PAUSED");
    change("mirror resume old", "paused\tmirroring", "\tmirroring\n");
    expect(old, "group seek app --topic orders --to 3 --yes", 0, "");
    change("mirror promote old", "mirroring\tpromoting", "\tpromoted\n");
    expect(new, "group lag app", 0, "app\t1\t");

    append(&target);
    change("mirror reverse old", "promoted\treversing", "has caught up");
    assert_eq!(source.records("orders").unwrap().len(), 6);
    change("mirror reverse old --finish", "reversing\tfailing-back", "\tmirroring\n");
    expect(new, "mirror delete old --delete-topics", 2, "CONSENT_NEEDED");
    expect(new, "mirror delete old --delete-topics --yes", 0, "orders\tmirroring\tdeleted");
    expect(new, "mirror delete old", 0, "nothing to delete");
    expect(new, "topic describe orders", 1, "UNKNOWN_TOPIC");
}

#[test]
fn the_status_has_the_sources_address_only_for_an_administrator() {
    let (source, dir) = (source(), tempfile::tempdir().unwrap());
    let text = format!("bootstrap.servers={}", source.bootstrap());
    std::fs::write(dir.path().join("old.properties"), text).unwrap();
    let target = builder()
        .config("ottla.mirror.config.dir", dir.path().to_str().unwrap())
        .config("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .config("allow.everyone.if.no.acl.found", "true")
        .start_blocking()
        .unwrap();
    let new = target.bootstrap();
    let has_address = || {
        let output = command(&format!("mirror status -b {new} --format json")).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(text.contains("source_cluster"), "{text}");
        text.contains(source.bootstrap())
    };
    for line in ["mirror create old", "mirror status --wait"] {
        expect(new, line, 0, "");
    }
    assert!(has_address());
    // With this ACL, nobody may alter the cluster any more.
    expect(new, "acl grant ANONYMOUS describe cluster", 0, "");
    assert!(!has_address());
}

#[test]
fn a_source_with_late_records_is_not_reversed() {
    let (source, dir) = (source(), tempfile::tempdir().unwrap());
    let target = target(&source, dir.path());
    let new = target.bootstrap();
    for line in ["mirror create old", "mirror status --wait", "mirror failover old --yes"] {
        expect(new, line, 0, "orders");
    }
    // Both logs have the same end offset.
    source.produce("orders", 0, &[(b"k", b"late"), (b"k", b"later")]).unwrap();
    append(&target);
    expect(new, "mirror reverse old --dry-run", 3, "the source has other records");
    expect(new, "mirror reverse old", 1, "PARTITION_FAILED");
    expect(new, "mirror verify old", 3, "DIFFERS");
}

#[test]
fn a_primary_and_its_standby_swap_roles_twice() {
    let dir = tempfile::tempdir().unwrap();
    let first = builder().config("ottla.mirror.config.dir", dir.path().to_str().unwrap());
    let first = first.topic("orders", 1).start_blocking().unwrap();
    let second = target(&first, dir.path());
    let (old, new) = (first.bootstrap(), second.bootstrap());
    std::fs::write(dir.path().join("new.properties"), format!("bootstrap.servers={new}")).unwrap();
    append(&first);
    expect(old, "quota set --user ann produce=1111", 0, "");
    expect(new, "mirror create old", 0, "orders");
    expect(old, "mirror create new --adopt --yes", 1, "still mirrors");
    expect(new, "mirror promote old", 0, "promoted");

    append(&second);
    expect(new, "quota set --user ann produce=777", 0, "");
    expect(old, "mirror create new --adopt --yes", 0, "orders");
    expect(old, "mirror promote new", 0, "promoted");
    expect(old, "quota list", 0, "777");

    append(&first);
    expect(new, "mirror create old --adopt --yes", 0, "orders");
    expect(new, "mirror status --wait --partitions", 0, "mirroring\t6\t6\t0");
}

#[test]
fn the_status_follows_each_fix_of_a_conflict_at_once() {
    let (source, dir) = (source(), tempfile::tempdir().unwrap());
    for fix in [
        "topic delete orders --yes",
        "mirror create old --exclude-topics orders",
        "mirror create old --adopt --yes",
    ] {
        let target = target(&source, dir.path());
        let new = target.bootstrap();
        expect(new, "config set --broker default ottla.mirror.sync.interval.ms=3600000", 0, "");
        expect(new, "topic create orders", 0, "");
        expect(new, "mirror create old --topics other", 0, "");
        expect(new, "mirror status", 0, "");
        expect(new, "mirror create old --topics orders", 3, "exists in this cluster");
        expect(new, "mirror status", 3, "exists in this cluster");
        expect(new, "mirror pause old", 0, "");
        expect(new, "mirror status", 0, "paused");
        expect(new, "mirror resume old", 0, "");
        expect(new, "mirror status", 3, "exists in this cluster");
        expect(new, fix, 0, "");
        expect(new, "mirror status --wait", 0, "active");
    }
}

#[test]
fn records_are_given_up_only_with_consent() {
    let (source, dir) = (source(), tempfile::tempdir().unwrap());
    let target = target(&source, dir.path());
    let new = target.bootstrap();
    for line in [
        "mirror create old --on-deleted stop",
        "mirror status --wait",
        "mirror pause old",
        "mirror status",
    ] {
        expect(new, line, 0, "orders");
    }
    append(&source);
    expect(source.bootstrap(), "topic trim orders --before end --yes", 0, "");
    expect(new, "mirror resume old", 0, "");
    expect(new, "mirror status --wait", 3, "PARTITION_FAILED");
    expect(new, "mirror promote old", 1, "mirror resume old orders --skip-deleted");
    expect(new, "mirror resume old --skip-deleted", 2, "orders-0: skips offsets 2 to 3");
    expect(new, "mirror resume old --skip-deleted --yes", 0, "");
    expect(new, "mirror status --wait --partitions", 0, "mirroring\t4\t4\t0");

    expect(new, "mirror failover old", 2, "may be lost");
    source.stop();
    for _ in 0..2 {
        expect(new, "mirror failover old --yes", 0, "orders\t0\t4\t4\t0\t");
    }
    expect(new, "mirror delete old", 0, "promoted\tdetached");
    append(&target);
}

#[test]
fn a_new_mirror_skips_what_the_source_deleted_first() {
    let (source, dir) = (source(), tempfile::tempdir().unwrap());
    let target = target(&source, dir.path());
    let new = target.bootstrap();
    for line in ["mirror create old", "mirror status --wait", "mirror pause old", "mirror status"] {
        expect(new, line, 0, "orders");
    }
    append(&source);
    expect(source.bootstrap(), "topic trim orders --before end --yes", 0, "");
    expect(new, "mirror resume old", 0, "");
    expect(new, "mirror status --wait", 0, "orders-0 (2 of the offsets 2 to 3)");
}

#[test]
fn a_promotion_is_undone_while_only_the_source_has_new_records() {
    let (source, dir) = (source(), tempfile::tempdir().unwrap());
    let target = target(&source, dir.path());
    let new = target.bootstrap();
    expect(new, "mirror create old", 0, "orders");
    expect(new, "mirror promote old", 0, "offsets of 0 groups");
    append(&source);
    expect(new, "mirror status", 3, "mirror reverse old orders --finish");
    expect(new, "mirror reverse old --finish", 0, "promoted\tmirroring");
    expect(new, "mirror status --wait --partitions", 0, "mirroring\t4\t4\t0");
}

#[test]
fn dev_keeps_its_mirror_paused_and_leaves_no_client_file() {
    let source = source();
    let [data, temp] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let line = format!("dev --port 0 --exit-with-parent --mirror {} --data", source.bootstrap());
    for phase in ["mirroring", "paused"] {
        let mut dev = command(&line);
        dev.arg(data.path()).env("TMPDIR", temp.path());
        let mut dev = Broker::start(dev.stdin(Stdio::piped()));
        let new = dev.bootstrap.as_str();
        expect(new, "mirror status --wait", 0, &format!("source\torders\t{phase}\t1\t0\t0"));
        expect(new, "mirror pause source", 0, "");
        assert_eq!(temp.path().read_dir().unwrap().count(), 1);
        // This closes its stdin.
        assert!(dev.process.0.wait().unwrap().success());
        assert_eq!(temp.path().read_dir().unwrap().count(), 0);
    }
}

#[test]
fn an_imported_user_logs_in_and_cannot_manage_mirrors() {
    let dir = tempfile::tempdir().unwrap();
    let source = builder().disk().start_blocking().unwrap();
    let target = builder()
        .config("listeners", "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0")
        .config("sasl.enabled.mechanisms", "SCRAM-SHA-512")
        .config("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .config("super.users", "User:ANONYMOUS")
        .start_blocking()
        .unwrap();
    let [new, sasl] =
        ["PLAINTEXT", "SASL_PLAINTEXT"].map(|name| target.listener_of(1, name).unwrap());
    let (old, file) = (source.bootstrap(), dir.path().join("password"));
    for (at, user, password) in
        [(old, "ann", "a"), (old, "bob", "b"), (old, "eve", "e"), (new, "bob", "c")]
    {
        std::fs::write(&file, password).unwrap();
        expect(at, &format!("user set {user} --password-file {}", file.display()), 0, "");
    }
    expect(old, "user delete eve --yes", 0, "");
    let login = |user, password| {
        format!("{sasl} {SCRAM} -X sasl.username={user} -X sasl.password={password}")
    };
    let import = format!("user import {}", source.data_dir().unwrap().display());
    expect(new, &format!("{import} --dry-run"), 0, "would be imported");
    let copy = dir.path().join("kafka-1");
    std::fs::create_dir(&copy).unwrap();
    std::fs::write(copy.join("00000000000000000000.log"), "").unwrap();
    let rename = "of the topic 'kafka'; if it is a copy of the metadata log, rename it";
    expect(new, &format!("user import {}", copy.display()), 1, rename);
    let absent = "contains no folder named __cluster_metadata-0";
    expect(new, &format!("user import {}", dir.path().display()), 1, absent);
    expect(new, &import, 0, "ann\tSCRAM-SHA-512\timported\nbob\tSCRAM-SHA-512\tkept\nusers who");
    expect(new, &format!("{import} --overwrite"), 2, "CONSENT_NEEDED");
    expect(&login("bob", "c"), "topic list", 0, "");
    let overwrite = format!("{import} --overwrite --yes");
    expect(new, &overwrite, 0, "replaced");
    expect(&login("bob", "b"), "topic list", 0, "");

    let ann = login("ann", "a");
    expect(&ann, "mirror status", 1, "grant USER describe cluster");
    expect(new, "acl grant ann describe cluster", 0, "");
    expect(&ann, "mirror status", 0, "no mirrors");
    expect(&ann, &overwrite, 1, "grant USER alter cluster");
    for verb in ["check", "create", "verify", "pause", "promote --dry-run", "failover", "delete"] {
        expect(&ann, &format!("mirror {verb} old"), 1, "grant USER alter cluster");
    }
}
