//! Strimzi's manifests, passwords, and the permissions that result.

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
