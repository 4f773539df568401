//! Tests of the refusals, warnings and fixes of the `topic` and `config` commands.

use std::process::Command;

use ottla_harness::blocking::TestCluster;

/// Returns the exit code, and stdout followed by stderr.
fn run(cluster: &TestCluster, line: &str) -> (i32, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_ottla"))
        .args(line.split(' '))
        .env_clear()
        .env("OTTLA_BOOTSTRAP_SERVERS", cluster.bootstrap())
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text)
}

#[test]
fn a_dry_run_fails_like_the_deletion_if_that_is_disabled() {
    let cluster = TestCluster::builder()
        .topic("t", 1)
        .config("delete.topic.enable", "false")
        .start_blocking()
        .unwrap();
    for line in ["topic delete t --dry-run", "topic delete t --yes"] {
        let (code, text) = run(&cluster, line);
        assert!(code == 1 && text.contains("TOPIC_DELETION_DISABLED"), "{line}: {text}");
        assert!(!text.contains("would be deleted"), "{line}: {text}");
    }
}

#[test]
fn trim_does_not_advise_retention_for_an_internal_topic() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    // These create the internal topics.
    assert_eq!(run(&cluster, "group seek g --topic t --to start --yes").0, 0);
    assert_eq!(run(&cluster, "produce t --transactional-id a").0, 0);
    for topic in ["__consumer_offsets", "__transaction_state"] {
        let (code, text) = run(&cluster, &format!("topic trim {topic} --before end --dry-run"));
        assert!(code == 1 && text.contains("keep this policy") && !text.contains("+="), "{text}");
    }
}

#[test]
fn a_time_without_its_at_sign_and_a_key_in_place_of_the_separator_are_refused() {
    let cluster = TestCluster::builder().topic("t", 2).start_blocking().unwrap();
    cluster.produce("t", 0, &[(b"k", b"v")]).unwrap();
    let (code, text) = run(&cluster, "topic trim t --before 1798779000 --yes");
    assert!(code == 1 && text.contains("--before @1798779000") && !text.contains("t:1"), "{text}");
    assert_eq!(cluster.records("t").unwrap().len(), 1);
    assert_eq!(run(&cluster, "topic trim t --before 1 --yes").0, 0, "the other partition is empty");

    let (code, text) = run(&cluster, "produce t -k ord-7");
    assert!(code == 2 && text.contains("--key KEY"), "{text}");
    for flags in ["-k :", r"-k \t", "-K sep", "--key-separator sep", "-k : --null-key null"] {
        assert_eq!(run(&cluster, &format!("produce t {flags}")).0, 0, "{flags}");
    }
}

#[test]
fn doubtful_input_is_refused_or_gets_a_warning() {
    let cluster = TestCluster::builder().topic("t", 2).start_blocking().unwrap();
    cluster.produce("t", 0, &[(b"k", b"v")]).unwrap();
    for (line, code, part) in [
        ("topic trim t --before @2999-01-01 --yes", 1, "is in the future"),
        ("topic trim t --before @1798779000000000000 --yes", 2, "write 1798779000000"),
        ("topic trim t --before +2 --yes", 1, "no selected partition has 2 records"),
        ("topic trim t --before 2 --yes", 1, "nothing was deleted"),
        ("topic create orders 3", 2, "orders:3"),
        ("topic create a b 3 1", 2, "b:3:1"),
        ("group seek h --topic t --to @2999-01-01 --yes", 0, "is in the future"),
        ("acl grant ann read a,b --deny --dry-run", 0, "no topic can be named a,b"),
        ("acl grant an* read t --deny --dry-run", 0, "no pattern or list"),
        ("acl grant ann read t --host localhost --dry-run", 0, "matches nobody"),
        ("group seek g --topic t --to 1798779000 --yes", 1, "--to @1798779000"),
        ("group seek g --topic t --to @20270101 --yes", 2, "2027-01-01"),
        ("group seek g --topic t --by -1 --yes", 0, "no committed offset"),
        ("group seek g --topic t --to 99 --yes", 0, "the end is used"),
        ("partition move t --to 1,1 --dry-run", 1, "named twice"),
        ("partition move t --to 9 --dry-run", 0, "broker 9 is down or does not exist"),
        ("partition rebalance --exclude-broker 9 --apply", 2, "no such broker"),
        ("acl grant user:ann read t --deny --dry-run", 0, "write User:ann"),
        ("acl grant ann read *-eu --deny --dry-run", 0, "is no pattern"),
        ("consume t -e -f %s", 0, "unlike in kcat"),
        ("consume t --from-beginning", 2, "--offset start"),
        ("produce t --acks -1 -H auth:YQ==", 0, "\"auth:YQ\""),
    ] {
        let (found, text) = run(&cluster, line);
        assert!(found == code && text.contains(part), "{line}: {found}, {text}");
    }
    cluster.produce("t", 1, &[(b"k", b"1"), (b"k", b"2"), (b"k", b"3")]).unwrap();
    assert_eq!(run(&cluster, "topic trim t --before 2 --yes").0, 1);
    assert_eq!(cluster.records("t").unwrap().len(), 4, "the longer partition is refused too");
}

#[test]
fn only_its_exact_name_changes_an_internal_topic() {
    let builder = TestCluster::builder().topic("t", 1).topic("_t", 1).topic("_schemas", 1);
    let cluster = builder.start_blocking().unwrap();
    assert_eq!(run(&cluster, "group seek g --topic t --to start --yes").0, 0);
    let describe = || run(&cluster, "kafka-topics --describe --topic __consumer_offsets|_schemas");
    let before = describe();
    for line in [
        "topic set * retention.ms=1d",
        "topic set _* segment.ms=1d",
        "topic unset _* segment.bytes",
        "topic grow _* +1",
        "topic trim _* --before end --yes",
        "partition move * --to 1",
        "partition elect *",
        "group seek g --topic * --to start --yes",
        "kafka-topics --alter --topic .* --partitions 60",
        "topic delete _* --yes",
        "kafka-topics --delete --topic .*",
    ] {
        let (code, text) = run(&cluster, line);
        let mut named = text.lines().filter(|line| line.contains("_schemas")).peekable();
        assert!(code == 0 && named.peek().is_some(), "{line}: {text}");
        assert!(named.all(|line| line.contains("exact name")), "{line}: {text}");
    }
    assert_eq!(describe(), before);
    assert_eq!(run(&cluster, "topic set __consumer_offsets max.message.bytes=10MiB").0, 0);
    for (line, code, part) in [
        ("topic delete __consumer_offsets", 2, "and lose all groups and their committed offsets"),
        ("topic delete _schemas --dry-run", 0, "this loses all registered schemas"),
        ("topic delete _schemas --yes", 0, "deleted"),
    ] {
        let (found, text) = run(&cluster, line);
        assert!(found == code && text.contains(part), "{line}: {found}, {text}");
    }
}

#[test]
fn a_dry_run_fails_like_the_deletion_of_the_registrys_topic() {
    let builder = TestCluster::builder().config("ottla.schema.registry.listener", "127.0.0.1:0");
    let builder = builder.config("ottla.schema.registry.takeover", "start");
    let cluster =
        builder.topic_with("_schemas", |topic| topic.compacted().keep()).start_blocking().unwrap();
    for flag in ["--yes", "--dry-run"] {
        let (code, text) = run(&cluster, &format!("topic delete _schemas {flag}"));
        assert!(
            code == 1 && text.contains("POLICY_VIOLATION") && !text.contains("would be"),
            "{text}"
        );
    }
}

#[test]
fn a_repeated_unset_says_that_no_override_was_set() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    assert_eq!(run(&cluster, "topic set t retention.ms=1d").0, 0);
    for is_repeat in [false, true] {
        let (code, text) = run(&cluster, "topic unset t retention.ms");
        assert_eq!((code, text.contains("no override of retention.ms")), (0, is_repeat), "{text}");
    }
}

#[test]
fn growing_to_the_current_count_names_that_count() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    let (code, text) = run(&cluster, "topic grow t 1");
    assert!(code == 1 && text.contains("already has 1 partition"), "{text}");
}

#[test]
fn if_not_exists_warns_of_explicit_differences() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    let (code, text) = run(&cluster, "topic create t:2:3 -c retention.ms=5 --if-not-exists");
    for part in ["count 1, not 2", "factor 1, not 3", "retention.ms=604800000, not 5"] {
        assert!(code == 0 && text.contains(part), "{text}");
    }
    for same in ["t", "t:1:1 -c retention.ms=7d -c min.cleanable.dirty.ratio=0.50"] {
        let (code, text) = run(&cluster, &format!("topic create {same} --if-not-exists"));
        assert!(code == 0 && !text.contains("warning"), "{text}");
    }
}

#[test]
fn config_list_refers_a_pattern_to_topic_describe() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    let (code, text) = run(&cluster, "config list --topic *");
    assert!(code == 1 && text.contains("topic describe '*' --section configs"), "{text}");
    assert_eq!(run(&cluster, "topic describe * --section configs").0, 0);
}

#[test]
fn an_empty_section_and_the_help_name_the_setting() {
    let cluster = TestCluster::builder().topic("t", 1).topic("u", 1).start_blocking().unwrap();
    for (line, part) in [
        ("topic describe t --section iceberg", "`ottla topic set t ottla.iceberg.mode=json`"),
        ("topic describe t u --section tiers", "set TOPIC remote.storage.enable=true"),
        ("--help", "ottla.iceberg.mode"),
    ] {
        let (code, text) = run(&cluster, line);
        assert!(code == 0 && text.contains(part), "{line}: {text}");
    }
    assert!(!run(&cluster, "topic describe t").1.contains("note"));
}

#[test]
fn a_read_only_key_is_refused_with_its_dynamic_synonym() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    for stem in ["log.retention", "log.roll", "log.roll.jitter"] {
        let (code, text) = run(&cluster, &format!("config set --broker default {stem}.hours=1"));
        assert!(code == 1 && text.contains(&format!("use {stem}.ms instead")), "{text}");
    }
}

#[test]
fn a_topic_key_is_explained_without_a_topic() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    let line = "config explain message.timestamp.after.max.ms";
    let (code, text) = run(&cluster, line);
    assert!(code == 0 && text.contains("for topics") && text.contains("add --topic"), "{text}");
    // A script must not take the default for the cluster's value.
    assert_eq!(run(&cluster, &format!("{line} --format json")).0, 1);
}

#[test]
fn explain_names_a_broker_setting_in_another_unit() {
    let builder = TestCluster::builder().topic("t", 1).config("log.retention.hours", "48");
    let cluster = builder.config("log.roll.hours", "2").start_blocking().unwrap();
    for (key, expected) in [
        ("retention.ms", "for topic t, from the broker's startup configuration"),
        ("retention.ms", "* log.retention.hours = 48"),
        ("segment.ms", "* log.roll.hours = 2"),
        ("segment.jitter.ms", "for topic t, from the default"),
    ] {
        let (code, text) = run(&cluster, &format!("config explain {key} --topic t"));
        assert!(code == 0 && text.contains(expected), "{text}");
    }
}

#[test]
fn a_default_for_one_broker_reaches_existing_topics() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    let records = [(&b"k"[..], &[b'x'; 5_000][..])];
    cluster.produce("t", 0, &records).unwrap();
    assert_eq!(run(&cluster, "config set --broker 1 message.max.bytes=2000").0, 0);
    assert!(cluster.produce("t", 0, &records).is_err());
}
