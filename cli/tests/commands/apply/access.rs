//! Strimzi's manifests, passwords, and the permissions that result.

use ottla_harness::blocking::TestCluster;

use super::{AUTHORIZER, Project, start};
use crate::process::Broker;

const MANIFESTS: &str = "
apiVersion: kafka.strimzi.io/v1
kind: KafkaTopic
metadata: {name: orders-resource, labels: {strimzi.io/cluster: shop}}
spec: {topicName: Orders_1, partitions: 2, replicas: 1, config: {retention.ms: 7200000}}
status: {observedGeneration: 1}
---
apiVersion: v1
kind: List
items:
- apiVersion: kafka.strimzi.io/v1beta2
  kind: KafkaUser
  metadata: {name: ann}
  spec:
    authentication: {type: scram-sha-512}
    quotas: {producerByteRate: 1048576}
    authorization:
      type: simple
      acls:
      - {resource: {type: topic, name: Orders, patternType: prefix}, operations: [Read, DescribeConfigs]}
      - {resource: {type: topic, name: Orders_2}, operation: All, type: deny}
- apiVersion: kafka.strimzi.io/v1
  kind: KafkaUser
  metadata: {name: bob}
  spec:
    authentication: {type: tls}
    authorization: {type: simple, acls: [{resource: {type: cluster}, operations: [IdempotentWrite]}]}
---
{apiVersion: kafka.strimzi.io/v1, kind: KafkaUser, metadata: {name: eve}, spec: {authentication: {type: scram-sha-512}}}
---
{apiVersion: kafka.strimzi.io/v1, kind: KafkaConnect, metadata: {name: c}}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaTopic
metadata: {name: foreign, annotations: {strimzi.io/managed: 'false'}}
---
";

#[test]
fn strimzis_manifests_apply_and_the_rest_is_named() {
    let (_cluster, project) = start();
    project.write("m.yaml", MANIFESTS);
    let expected = [
        "create Orders_1 partitions=2 replicas=1 retention.ms=7200000",
        "update user=ann producer_byte_rate: unset -> 1048576",
        "create ann SCRAM-SHA-512 password",
        "create User:ann allow read topic prefix Orders",
        "create User:ann allow describe-configs topic prefix Orders",
        "create User:ann deny all topic Orders_2",
        "create User:CN=bob allow idempotent-write cluster kafka-cluster",
        "warning - m.yaml:26: no certificate is issued: the client needs one for CN=bob",
        "warning - m.yaml:31: KafkaConnect of kafka.strimzi.io/v1 is skipped: only Strimzi's \
         KafkaTopic and KafkaUser are applied",
        "warning - m.yaml:35: foreign is skipped, because strimzi.io/managed is false",
        "warning - m.yaml:29: user eve gets no password: the variable EVE_PASSWORD is not set",
    ];
    assert_eq!(project.changes("apply m.yaml", 0), expected);
    // The missing user is the only difference.
    assert_eq!(project.changes("apply m.yaml --prune --check", 3), expected[7..]);
}

#[test]
fn two_users_do_not_share_a_password_by_accident() {
    let project = Project::new("127.0.0.1:1");
    project.write("a.yaml", "users:\n- name: ann\n- name: Ann");
    project.expect("apply a.yaml", 2, &["ANN_PASSWORD is also the password at a.yaml:"]);
}

#[test]
fn a_secured_development_broker_gives_exactly_the_declared_access() {
    let mut project = Project::new("127.0.0.1:1");
    project.write("m.yaml", MANIFESTS);
    let admin = "topics: [{name: Orders_2}]\nusers: [{name: admin, password: {file: admin.txt}}]";
    project.write("admin.yml", admin);
    project.write("admin.txt", "\u{feff}root\r\n");
    let broker = Broker::start(&mut project.command(&format!(
        "dev --port 0 --apply . --set listeners=SASL_PLAINTEXT://127.0.0.1:0 \
         --set security.inter.broker.protocol=SASL_PLAINTEXT --set super.users=User:admin \
         --set sasl.enabled.mechanisms=SCRAM-SHA-512 --set authorizer.class.name={AUTHORIZER}"
    )));
    project.bootstrap.clone_from(&broker.bootstrap);
    let run = |(user, password): (&str, &str), line: &str, code| {
        let login = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-512";
        project.run(
            &format!("{line} {login} -X sasl.username={user} -X sasl.password={password}"),
            code,
        )
    };
    let (admin, ann) = (("admin", "root"), ("ann", "hunter3"));
    run(ann, "consume Orders_1 --exit-at-end", 0);
    for line in ["consume Orders_2 --exit-at-end", "topic delete Orders_1 --yes", "export"] {
        assert!(run(ann, line, 1).contains("AUTHORIZATION_FAILED"), "{line}");
    }
    assert!(run(ann, "apply m.yaml", 1).contains("changes need Create, Alter or AlterConfigs"));
    // A file of topics needs no permission on the cluster.
    project.write("own.txt", "topics: [{name: Orders_1, partitions: 2, replicas: 1}]");
    run(ann, "apply own.txt --check", 0);

    project.write("new.txt", "users: [{name: ann, password: {env: SECRET}}]");
    run(admin, "apply new.txt", 0);
    run(ann, "topic list", 0);
    run(admin, "apply new.txt --update-passwords", 0);
    run(("ann", "hunter2"), "topic list", 0);
    run(ann, "topic list", 4);
}

#[test]
fn pruning_needs_consent_to_lock_out_its_account_lift_a_deny_or_remove_all_acls_of_a_user() {
    let cluster = TestCluster::builder()
        .config("authorizer.class.name", AUTHORIZER)
        .config("super.users", "User:ANONYMOUS")
        .config("listeners", "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0")
        .config("sasl.enabled.mechanisms", "SCRAM-SHA-512")
        .start_blocking()
        .unwrap();
    let project = Project::new(cluster.bootstrap());
    project.write("ann.yaml", "users: [{name: ann}]");
    for line in [
        "apply ann.yaml",
        "acl grant ann all cluster",
        "acl grant bob all cluster",
        "acl grant eve read topic:secret --deny",
    ] {
        project.run(line, 0);
    }
    let prune = format!(
        "apply a.yaml --prune -b {} -X security.protocol=SASL_PLAINTEXT \
         -X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=ann -X sasl.password=hunter3",
        cluster.listener_of(1, "SASL_PLAINTEXT").unwrap()
    );
    let write = |user: &str, operations: &str| {
        let acl = format!(
            "principal: 'User:{user}', resource: topic, name: t, operations: [{operations}]"
        );
        project.write("a.yaml", format!("acls: [{{{acl}}}]"));
    };
    let before = project.run("export", 0);
    for (user, operations, risk) in [
        ("ann", "write", "(can lock out the account that applies the files)"),
        ("eve", "write", "(lifts a deny)"),
        ("bob", "", "(the files list no ACL for this principal)"),
    ] {
        write(user, operations);
        project.expect(&prune, 2, &["CONSENT_NEEDED", risk]);
    }
    project.write("a.yaml", "users: [{name: bob, password: {env: SECRET}}]");
    project.expect(&prune, 2, &["the files list no ACL"]);
    assert_eq!(project.run("export", 0), before);

    write("bob", "write");
    project.expect(&prune, 0, &["allow all cluster"]);
    write("eve", "write");
    project.expect(&format!("{prune} --yes"), 0, &["deny read topic secret"]);
}

#[test]
fn pruning_removes_the_earlier_login_of_a_kafka_user() {
    let (_cluster, project) = start();
    let write = |login: &str| {
        let manifest = format!(
            "{{apiVersion: kafka.strimzi.io/v1, kind: KafkaUser, metadata: {{name: ann}}, spec: {{
              authentication: {{type: {login}}}, quotas: {{producerByteRate: 5}},
              authorization: {{type: simple,
                acls: [{{resource: {{type: topic, name: t}}, operation: Read}}]}}}}}}"
        );
        project.write("m.yaml", manifest);
    };
    let removals = |line: &str| {
        let mut changes = project.changes(line, 0);
        changes.retain(|change| change.starts_with("remove"));
        changes
    };
    write("scram-sha-512");
    project.run("apply m.yaml", 0);
    write("tls-external");
    assert_eq!(removals("apply m.yaml"), [""; 0]);
    project.expect("apply m.yaml --prune", 2, &["needs consent: user ann"]);
    let expected = [
        "remove user=ann producer_byte_rate: 5 -> unset",
        "remove ann SCRAM-SHA-512 password",
        "remove User:ann allow read topic t",
    ];
    assert_eq!(removals("apply m.yaml --prune --yes"), expected);
    project.run("apply m.yaml --prune --check", 0);
    write("scram-sha-512");
    let expected = [
        "remove user=CN=ann producer_byte_rate: 5 -> unset",
        "remove User:CN=ann allow read topic t",
    ];
    assert_eq!(removals("apply m.yaml --prune --yes"), expected);

    // Another file declares this password.
    write("tls-external");
    project.write("ann.yaml", "users: [{name: ann}]");
    let changes = removals("apply m.yaml ann.yaml --prune --yes");
    assert!(changes.iter().all(|change| !change.contains("password")), "{changes:?}");
}
