//! Files as people save them, and mistakes in them.

use super::{Project, SHOP, start};

#[test]
fn files_from_windows_give_the_same_cluster() {
    let (_cluster, project) = start();
    project.write("a.yaml", SHOP);
    project.run("apply a.yaml", 0);
    let text = format!("\u{feff}{}", SHOP.replace('\n', "\r\n"));
    let utf16 = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    project.write("notepad.yaml", text);
    project.write("powershell.yaml", utf16);
    for file in ["notepad.yaml", "powershell.yaml"] {
        assert_eq!(project.run(&format!("apply {file} --prune --check"), 0), "nothing to change\n");
    }
}

#[test]
fn a_mistake_is_reported_with_its_line_before_connecting() {
    let project = Project::new("127.0.0.1:1");
    let acl = |rest| format!("acls:\n- {{resource: topic, operations: read, {rest}}}");
    let aliases = (1..30).map(|n| format!("x-{n}: &a{n} [*a{0}, *a{0}, *a{0}]\n", n - 1));
    let manifest = "apiVersion: kafka.strimzi.io/v1\nkind: KafkaTopic\nmetadata: {name: a}\n";
    for (file, error) in [
        (
            "topics:\n- name: a\n  partition: 1",
            ":3: unknown key partition; did you mean partitions?",
        ),
        ("topics:\n- name: a\n  partitions: 0", ":3: 0 is not a whole number from 1 to"),
        ("topics:\n- name: a\n  partitions:\n\n- name: b", ":3: a value is missing"),
        ("topics:\n- name: a\n  name: b", ":3: the key name is repeated"),
        ("topics: [{name: a, <<: {name: b, name: c}}]", ":1: the key name is repeated"),
        ("topics:\n- name: a\n  name: a", ":3: the key name is repeated"),
        ("topics:\n- name: a\n  partitions: 1e+01", ":3: 1e+01 is not a whole number"),
        (&format!("{manifest}spec:\n  partitions: 1.5e+00"), ":5: 1.5e+00 is not a whole number"),
        (
            "topics:\n- name: a\n---\ntopics:\n- name: a",
            ":5: topic a is already declared at a.yaml:2",
        ),
        ("topics:\n- name: a\n partitions: 1", ":3: this is not valid YAML"),
        ("topics:\n  a: {}", ":2: expected a list"),
        ("topics: [{name: !Ref a}]", ":1: tags are not supported"),
        ("topics: &a [*a]", ":1: an alias is inside its own anchor"),
        ("users:\n- name: a\n  password: hunter2", ":3: write password: {env: VARIABLE}"),
        ("schemas: [{subject: s, file: s.avsc}]", ":1: s.avsc: No such file"),
        (&acl("principal: ann, name: a"), ":2: write User:ann"),
        (&acl("principal: 'User:a', name: a*"), ":2: a* is no pattern"),
        (&acl("principal: 'User:a', name: a, host: "), ":2: a value is missing"),
        (&format!("{manifest}spec:\n  replica: 1"), ":5: unknown key replica"),
        (&format!("x-0: &a0 a\n{}", String::from_iter(aliases)), "once its aliases are expanded"),
        (&format!("{}{}", "[".repeat(100), "]".repeat(100)), "more than 32 levels"),
        (&"#".repeat(17 << 20), "exceeds the limit of 16 MiB"),
    ] {
        project.write("a.yaml", file);
        project.expect("apply a.yaml", 2, &["error: a.yaml", error]);
    }
}

#[test]
fn rendered_charts_are_read_as_helm_reads_them() {
    let (_cluster, project) = start();
    let chart = "\
apiVersion: v1
kind: Service
metadata: {name: shop, name: store}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaTopic
metadata:
  name: 1e3
  labels: {team: sales, team: billing}
spec:
  topicName:
  replicas:
  partitions: 2
  partitions: 3
  config:
    retention.ms: 1.2096e+09
    retention.ms: 1.2096e+09
    flush.ms: 9.223372036854776e+18
    segment.ms:
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata: {name: idle}
spec:
  authentication:
  authorization: {type: simple, acls: }
";
    project.write("chart.yaml", chart);
    let output = project.run("apply chart.yaml", 0);
    let warning = "chart.yaml:14: spec.partitions has different values; the last one counts";
    assert!(output.contains(warning) && output.matches("different").count() == 1, "{output}");
    let config = "{retention.ms: 1209600000, flush.ms: 9223372036854775807}";
    project.write("own.yaml", format!("topics: [{{name: 1e3, partitions: 3, config: {config}}}]"));
    assert_eq!(project.run("apply own.yaml --prune --check", 0), "nothing to change\n");
}

#[test]
fn a_manifest_that_a_missing_separator_hides_is_reported() {
    let (_cluster, project) = start();
    let topic = "apiVersion: kafka.strimzi.io/v1\nkind: KafkaTopic\nmetadata: {name: a}\n";
    let list = "---\napiVersion: v1\nkind: List\nitems:\n";
    project.write("a.yaml", format!("{topic}apiVersion: v1\nkind: ConfigMap\n{list}"));
    project.expect("apply a.yaml", 0, &["a.yaml:5: kind is repeated", "is a --- missing?"]);
}
