//! Tests of `ottla apply`, `ottla export` and `ottla dev --apply`.

mod access;
mod development;
mod input_files;

use std::path::PathBuf;
use std::process::{Command, Stdio};

use ottla_harness::blocking::TestCluster;
use ottla_harness::{ErrorCode, Fault, on};
use serde_json::Value;
use tempfile::TempDir;

const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

const SHOP: &str = r#"
x-week: &week {retention.ms: 7d, min.cleanable.dirty.ratio: 0.50}
topics:
  - name: orders
    partitions: 2
    config: {<<: *week, cleanup.policy: [compact, delete]}
  - name: "007"
users:
  - {name: ann, password: {env: SECRET}}
  - {name: ann, mechanism: SCRAM-SHA-256, iterations: 8192}
acls:
  - {principal: "User:ann", resource: topic, name: ord, pattern: prefixed, operations: [read, write]}
  - {principal: "User:CN=a: b, #c", resource: cluster, operations: alter, permission: deny, host: 10.0.0.1}
quotas:
  - {user: ann, client-id: "*", producer_byte_rate: 1MiB, request_percentage: 12.5}
schemas:
  - {subject: z/money, type: avro, schema: '{"type": "fixed", "name": "Money", "size": 8}'}
  - subject: orders-value
    type: avro
    compatibility: full
    references: [{name: Money, subject: z/money}]
    schema: |
      {"type": "record", "name": "Order", "fields": [{"name": "sum", "type": "Money"}]}
"#;

/// A directory of files, and the cluster that its commands go to.
struct Project {
    directory: TempDir,
    bootstrap: String,
}

impl Project {
    fn new(bootstrap: &str) -> Self {
        Self { directory: tempfile::tempdir().unwrap(), bootstrap: bootstrap.to_owned() }
    }

    fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> PathBuf {
        let path = self.directory.path().join(name);
        std::fs::write(&path, contents).unwrap();
        path
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
        command.args(line.split(' ')).current_dir(&self.directory).stdin(Stdio::null()).env_clear();
        command.envs([("SECRET", "hunter2"), ("ANN_PASSWORD", "hunter3")]);
        command.env("OTTLA_BOOTSTRAP_SERVERS", &self.bootstrap);
        command
    }

    /// Checks the exit code, and returns stdout and stderr.
    #[track_caller]
    fn run(&self, line: &str, code: i32) -> String {
        let output = self.command(line).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "ottla {line}: {text}");
        assert!(!text.contains("hunter"), "a password is shown: {text}");
        text
    }

    #[track_caller]
    fn expect(&self, line: &str, code: i32, parts: &[&str]) {
        let text = self.run(line, code);
        for part in parts {
            assert!(text.contains(part), "ottla {line} does not print {part}: {text}");
        }
    }

    /// The changes of a plan.
    #[track_caller]
    fn changes(&self, line: &str, code: i32) -> Vec<String> {
        let report: Value =
            serde_json::from_str(&self.run(&format!("{line} --format json"), code)).unwrap();
        let words = |item: &Value| {
            let fields = ["action", "name", "change"].map(|key| item[key].as_str().unwrap_or("-"));
            fields.join(" ")
        };
        report["items"].as_array().unwrap().iter().map(words).collect()
    }
}

fn start() -> (TestCluster, Project) {
    let cluster = TestCluster::builder()
        .config("authorizer.class.name", AUTHORIZER)
        .config("super.users", "User:ANONYMOUS")
        .start_blocking()
        .unwrap();
    let project = Project::new(cluster.bootstrap());
    (cluster, project)
}

#[test]
fn a_second_run_changes_nothing_and_an_export_rebuilds_the_cluster() {
    let (_cluster, first) = start();
    first.write("shop.yaml", SHOP);
    let plan = first.changes("apply shop.yaml --check", 3);
    assert_eq!(first.changes("apply shop.yaml --dry-run", 0), plan);
    assert_eq!(first.run("export", 0), "{}\n");
    assert_eq!(first.changes("apply shop.yaml", 0), plan);
    assert_eq!(first.run("apply shop.yaml --prune", 0), "nothing to change\n");
    first.run("apply shop.yaml --check", 0);

    let export = first.run("export", 0);
    for part in [
        "- name: \"007\"\n",
        "    retention.ms: 604800000\n",
        "  mechanism: SCRAM-SHA-256\n  iterations: 8192\n",
        "  name: ord\n  pattern: prefixed\n  operations:\n  - read\n  - write\n",
        "  host: \"10.0.0.1\"\n  permission: deny\n",
        "  producer_byte_rate: 1048576\n  request_percentage: 12.5\n",
        "  compatibility: full\n",
    ] {
        assert!(export.contains(part), "{part} is not in {export}");
    }
    let (_other, second) = start();
    second.write("export.yaml", &export);
    second.run("apply export.yaml", 0);
    assert_eq!(second.run("export", 0), export);
    second.run("apply export.yaml --prune --check", 0);
}

#[test]
fn nothing_is_changed_unless_the_cluster_accepts_everything() {
    let (_cluster, project) = start();
    project.run("topic create old --partitions 3", 0);
    project.write("s.yaml", "schemas: [{subject: s, type: avro, schema: '\"int\"'}]");
    project.run("apply s.yaml", 0);
    let before = project.run("export", 0);
    let file = "topics:
- name: good
- name: typo
  config:
    retention.mss: 1
- {name: old, partitions: 2, replicas: 2}
users: [{name: bob, password: {env: MISSING}}]
quotas: [{user: ann, producer_byte_rate: -1}]
schemas:
- {subject: s, type: avro, schema: '\"string\"'}
- {subject: new, type: avro, schema: '{'}
";
    project.write("a.yaml", file);
    let errors = [
        "a.yaml:5: topic typo: Unknown topic config name: retention.mss",
        "a.yaml:6: topic old: it has 3 partitions, which cannot be reduced to 2",
        "a.yaml:6: topic old: its replication factor is 1, not 2",
        "a.yaml:7: user bob: the variable MISSING is not set",
        "a.yaml:8: quota user=ann: ",
        "a.yaml:10: schema s: it is incompatible",
        "a.yaml:11: schema new: ",
    ];
    project.expect("apply a.yaml --yes", 1, &errors);
    assert_eq!(project.run("export", 0), before);
}

#[test]
fn a_change_that_can_lose_records_or_move_keys_needs_consent() {
    let (_cluster, project) = start();
    project.run("topic create orders --partitions 1 -c retention.bytes=1000", 0);
    let before = project.run("export", 0);
    for (entry, options) in [
        ("partitions: 2", ""),
        // Shorter than the broker's default.
        ("config: {retention.ms: 1h}", ""),
        ("config: {cleanup.policy: compact}", ""),
        ("config: {}", " --prune"),
    ] {
        project.write("a.yaml", format!("topics: [{{name: new}}, {{name: orders, {entry}}}]"));
        let parts = ["CONSENT_NEEDED", "needs consent: topic orders"];
        project.expect(&format!("apply a.yaml{options}"), 2, &parts);
        assert_eq!(project.run("export", 0), before);
    }
    project.write("a.yaml", "topics: [{name: orders, config: {retention.ms: 30d}}]");
    project.run("apply a.yaml", 0);
    project.write("a.yaml", "topics: [{name: orders, partitions: 2, config: {retention.ms: 1h}}]");
    assert_eq!(project.run("apply a.yaml --keep-topics", 0), "nothing to change\n");
    project.run("apply a.yaml --yes", 0);
    project.expect(
        "export",
        0,
        &["partitions: 2", "retention.ms: 3600000", "retention.bytes: 1000"],
    );
}

#[test]
fn pruning_touches_only_what_the_files_name() {
    let (_cluster, project) = start();
    for line in [
        "topic create orders other -c segment.ms=100000 -c leader.replication.throttled.replicas=*",
        "acl grant ann write topic:orders",
        "acl grant bob write topic:orders",
        "quota set --user ann produce=5 consume=6",
        "quota set --user bob produce=5",
    ] {
        project.run(line, 0);
    }
    let file = "topics: [{name: orders}]
acls: [{principal: 'User:ann', resource: topic, name: orders, operations: [read]}]
quotas: [{user: ann, producer_byte_rate: 5}]";
    project.write("a.yaml", file);
    assert_eq!(project.changes("apply a.yaml", 0), ["create User:ann allow read topic orders"]);
    let removals = [
        "remove orders segment.ms: 100000 -> unset",
        "remove user=ann consumer_byte_rate: 6 -> unset",
        "remove User:ann allow write topic orders",
    ];
    assert_eq!(project.changes("apply a.yaml --prune", 0), removals);
    project.run("apply a.yaml --prune --check", 0);
    project.expect("export", 0, &["name: other", "segment.ms", "User:bob", "user: bob"]);
}

#[test]
fn pruning_keeps_the_configs_that_protect_an_internal_topic() {
    let (_cluster, project) = start();
    project.run("topic create t _schemas -c cleanup.policy=compact -c retention.ms=-1", 0);
    project.write("a.yaml", "topics: [{name: t}, {name: _schemas}]");
    let removals =
        ["remove t cleanup.policy: compact -> unset", "remove t retention.ms: -1 -> unset"];
    assert_eq!(project.changes("apply a.yaml --prune --check", 3), removals);
}

#[test]
fn pruning_reads_subdirectories_and_removes_the_quota_of_a_named_user() {
    let (_cluster, project) = start();
    project.run("acl grant ann read topic:orders", 0);
    project.run("quota set --user ann produce=5", 0);
    std::fs::create_dir_all(project.directory.path().join("k/acls")).unwrap();
    project.write("k/kustomization.yaml", "resources: [ann.yaml]");
    project
        .write("k/ann.yaml", "acls: [{principal: 'User:ann', resource: cluster, operations: []}]");
    let rule = "acls: [{principal: 'User:ann', resource: topic, name: orders, operations: [read]}]";
    project.write("k/acls/ann.yaml", rule);
    let removal = "remove user=ann producer_byte_rate: 5 -> unset";
    assert_eq!(project.changes("apply k --prune", 0), [removal]);
}

#[test]
fn nothing_that_has_no_effect_passes_in_silence() {
    let (_cluster, project) = start();
    project.write("user.yaml", "users: [{name: bob}]");
    project.expect("apply user.yaml --check", 3, &["bob gets no password"]);
    project.write(
        "acl.yaml",
        "acls: [{principal: 'User:a*', resource: cluster, operations: all, permission: deny}]",
    );
    project.expect("apply acl.yaml --dry-run", 0, &["acl.yaml:1: a* is one name"]);
    project.expect("apply - --check", 2, &["it is empty"]);
    project.write("typo.yaml", "users: [{name: bob, password:hunter2}]");
    project.expect("apply typo.yaml", 2, &["unknown key password:"]);
}

#[test]
fn a_failed_run_removes_no_acl_and_can_be_repeated() {
    let (cluster, project) = start();
    project.run("acl grant ann delete topic:orders", 0);
    project.write("shop.yaml", SHOP);
    let _fault = cluster.fault(on("CreateAcls").error(ErrorCode::ClusterAuthorizationFailed));
    project.expect("apply shop.yaml --prune", 1, &["done", "failed", "unfinished", "shop.yaml:12"]);
    project.run("acl check ann delete topic:orders", 0);
    // A retriable error is no failure.
    let _fault = cluster.fault(on("CreateAcls").error(ErrorCode::NotController));
    assert_eq!(project.changes("apply shop.yaml --prune", 0).len(), 4);
    project.run("apply shop.yaml --prune --check", 0);
}

#[test]
fn a_plan_for_2000_topics_takes_at_most_three_times_the_requests_for_20() {
    let (cluster, project) = start();
    let all = Fault::default();
    assert!(cluster.seen(&all).is_empty());
    let requests = |count: usize, config: &str, line: &str, code: i32| {
        let topic = |number| format!("- {{name: t{count}-{number}, config: {{{config}}}}}\n");
        project.write("a.yaml", format!("topics:\n{}", String::from_iter((0..count).map(topic))));
        let before = cluster.seen(&all).len();
        assert_eq!(project.changes(line, code).len(), count);
        cluster.seen(&all).len() - before
    };
    for (config, line, code) in
        [("", "apply a.yaml", 0), ("segment.ms: 1d", "apply a.yaml --check", 3)]
    {
        // An unoptimised broker takes seconds for so many topics.
        let line = &format!("{line} --timeout 10m -X request.timeout.ms=600000");
        let (few, many) = (requests(20, config, line, code), requests(2_000, config, line, code));
        assert!(few > 0 && many <= 3 * few, "{line}: {few} and {many} requests");
    }
}

#[test]
fn a_request_with_too_many_default_partitions_is_split() {
    let cluster = TestCluster::builder().config("num.partitions", "4000").start_blocking().unwrap();
    let project = Project::new(cluster.bootstrap());
    project.write("a.yaml", "topics: [{name: a}, {name: b}, {name: c}]");
    assert_eq!(project.changes("apply a.yaml --dry-run", 0).len(), 3);
}
