"""Cases with a secured source: metadata, users, schemas, write protection and fencing."""

import json
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from typing import Any

import wire
from checks import TIMEOUT, becomes, same, until
from cluster_client import Client, numbered, result
from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import AclBinding, AclBindingFilter, NewPartitions
from destination import NAME, Cli, Ottla, identical
from fixture import Run
from source import AUTHORIZER, SESSION_SECONDS, Kafka, acl, password, scram
from support.ports import reserve_port


def mirror_user(run: Run, kafka: Kafka, *more_on_cluster: str) -> dict[str, object]:
    """A user with no more than the permissions that a mirror needs."""
    user = run.name("mirror")
    topics = [acl(user, operation, "TOPIC", "*") for operation in ("READ", "DESCRIBE_CONFIGS")]
    groups = [acl(user, operation, "GROUP", "*") for operation in ("DESCRIBE", "DESCRIBE_CONFIGS")]
    cluster = [acl(user, operation, "BROKER", "kafka-cluster") for operation in ("DESCRIBE", "DESCRIBE_CONFIGS", *more_on_cluster)]
    return kafka.add_user(user, *topics, *groups, *cluster)


def acls_of(user: str) -> AclBindingFilter:
    return AclBindingFilter("ANY", None, "ANY", f"User:{user}", None, "ANY", "ANY")


def acls(cluster: Client, user: str) -> set[AclBinding]:
    return set(cluster.admin.describe_acls(acls_of(user)).result(TIMEOUT))


def delivery_errors(cluster: Client, topic: str) -> list[int]:
    producer = cluster.producer()
    producer.enqueue(topic, [b"attempt"])
    same(producer.flush(TIMEOUT), 0, "records without a response")
    return [error.code() for error in producer.errors]


def topics_follow(run: Run, kafka: Kafka, ottla: Ottla, topic: str) -> None:
    same(ottla.config(topic, "retention.ms"), kafka.config(topic, "retention.ms"), "the source's default retention")
    result(kafka.admin.create_partitions([NewPartitions(topic, 3)]))
    becomes(lambda: len(kafka.ends(topic)), 3, "the source's partitions")
    kafka.send(topic, numbered("grown", 5), 2)
    excluded, added = (kafka.create(run.name(name)) for name in ("excluded", "added"))
    kafka.send(added, numbered("added", 5))
    kafka.configure(topic, {"max.message.bytes": 54_321})
    kafka.commit(run.name("app"), topic, 4)
    identical(kafka, ottla, topic, added)
    same(wire.metadata(ottla.bootstrap, excluded)[1], [], "the excluded topic")
    becomes(lambda: ottla.config(topic, "max.message.bytes"), "54321", "the changed config")
    becomes(lambda: ottla.committed(run.name("app"), topic), 4, "the group's offset")


def acls_and_quotas_follow(run: Run, kafka: Kafka, ottla: Ottla, topic: str) -> None:
    user, source = run.name("bob"), Cli(run.binary, kafka.bootstrap, ottla.cli.log)
    local = acl(user, "DESCRIBE", "TOPIC", topic)
    copied = [acl(user, "WRITE", "TOPIC", run.name(""), "PREFIXED"), acl(user, "DELETE", "TOPIC", topic, permission="DENY"),
              acl(user, "READ", "GROUP", run.name("app")), acl(user, "WRITE", "TRANSACTIONAL_ID", "t"), acl(user, "DESCRIBE", "BROKER", "kafka-cluster")]
    result(ottla.admin.create_acls([local]))
    result(kafka.admin.create_acls(copied))
    source("quota", "set", "--user", user, "produce=123456")
    becomes(lambda: acls(ottla, user), {local, *copied}, "the ACLs")
    until("the quota", lambda: "123456" in str(ottla.cli("quota", "list")))
    same(ottla.cli("quota", "list")["items"], source("quota", "list")["items"], "the quotas")
    result(kafka.admin.delete_acls([acls_of(user)]))
    source("quota", "unset", "--user", user, "produce")
    becomes(lambda: acls(ottla, user), {local}, "the deletion of the copied ACLs")
    becomes(lambda: ottla.cli("quota", "list")["items"], [], "the deletion of the quota")


def refused(what: str, change: Callable[[], object]) -> None:
    try:
        change()
    except KafkaException as error:
        same(error.args[0].code(), wire.POLICY_VIOLATION, f"the error of {what}")
    else:
        raise AssertionError(f"{what} was accepted")


def writes_are_refused(ottla: Ottla, topic: str) -> None:
    same(delivery_errors(ottla, topic), [wire.POLICY_VIOLATION], "the errors of Produce")
    same(wire.write_abort_marker(ottla.bootstrap, topic, 1), wire.POLICY_VIOLATION, "the error of WriteTxnMarkers")
    refused("DeleteRecords", lambda: ottla.trim(topic, 1))
    refused("CreatePartitions", lambda: result(ottla.admin.create_partitions([NewPartitions(topic, 9)])))
    refused("IncrementalAlterConfigs", lambda: ottla.configure(topic, {"retention.ms": 1}))
    producer = ottla.transactional("local")
    producer.begin_transaction()
    producer.enqueue(topic, [b"transactional"])
    producer.flush(TIMEOUT)
    assert producer.errors, "a transactional record was not refused"
    producer.abort_transaction(TIMEOUT)


def metadata(run: Run, kafka: Kafka) -> None:
    """Topics, partitions, configs, offsets, ACLs and quotas follow over SASL_SSL with expiring sessions. Every write is refused."""
    topic, ottla = kafka.create(run.name("orders")), run.ottla(AUTHORIZER)
    kafka.send(topic, numbered("old", 10))
    settings, options = mirror_user(run, kafka), ("--topics", run.name("*"), "--exclude-topics", run.name("excluded"), "--groups", run.name("*"))
    ottla.connect(settings | {"sasl.password": "wrong"})
    denied = ottla.cli.attempt("mirror", "check", NAME, *options)
    assert denied.returncode and "authenticat" in (denied.stdout + denied.stderr).lower(), denied
    ottla.connect(settings)
    until("the brokers to reload the file", lambda: topic in str(ottla.mirror("check", *options)), 10)
    ottla.mirror("create", *options)
    identical(kafka, ottla, topic)
    topics_follow(run, kafka, ottla, topic)
    acls_and_quotas_follow(run, kafka, ottla, topic)
    writes_are_refused(ottla, topic)
    # Kafka closes a connection that is used after its session's end. `status` fails on any problem.
    deadline = time.monotonic() + 2 * SESSION_SECONDS
    while time.monotonic() < deadline:
        kafka.send(topic, [b"new"])
        identical(kafka, ottla, topic)
        ottla.mirror("status")
    secret = password(run.name("mirror")).encode()
    same([file for file in run.folder.rglob("*") if file.is_file() and secret in file.read_bytes()], [ottla.client_file], "the files with the password")


def users(run: Run, kafka: Kafka) -> None:
    """A SCRAM user that was imported from Kafka's metadata log authenticates, and reads with its copied ACL."""
    topic, user = kafka.create(run.name("orders")), run.name("ann")
    kafka.send(topic, numbered("order", 10))
    kafka.add_user(user, acl(user, "READ", "TOPIC", topic), acl(user, "READ", "GROUP", "*"))
    plain, sasl = (f"127.0.0.1:{reserve_port()}" for _ in range(2))
    listeners = dict.fromkeys(("listeners", "advertised.listeners"), f"PLAINTEXT://{plain},SASL_PLAINTEXT://{sasl}")
    ottla = run.ottla(AUTHORIZER | listeners | {"sasl.enabled.mechanisms": "SCRAM-SHA-256"})
    ottla.connect({"bootstrap.servers": kafka.bootstrap})
    assert user in str(ottla.mirror("create", "--topics", run.name("*"))), "the missing user is not reported"
    ottla.cli("user", "import", kafka.nodes[0].directory / "data/__cluster_metadata-0")
    identical(kafka, ottla, topic)
    becomes(lambda: acls(ottla, user), acls(kafka, user), "the user's ACLs")
    client = Client(plain, {"bootstrap.servers": sasl, "security.protocol": "SASL_PLAINTEXT", **scram(user)})
    same(client.values(topic), numbered("order", 10), "the user's records")


def schemas(run: Run, kafka: Kafka) -> None:
    """The registry serves Confluent's `_schemas` with the same ids, and registers schemas only after the promotion."""
    topic, producer = kafka.create("_schemas", config={"cleanup.policy": "compact"}), kafka.producer()
    run.stack.callback(kafka.delete, topic)
    ottla = run.ottla({"ottla.schema.registry.listener": "http://127.0.0.1:0"})
    ottla.connect(mirror_user(run, kafka))
    ottla.mirror("create", "--topics", topic, "--no-acls", "--no-quotas")

    def registry(path: str, schema: str | None = None) -> Any:
        body = json.dumps({"schema": schema}).encode() if schema else None
        request = urllib.request.Request(ottla.nodes[0].ready_line["schema_registry"] + path, body, {"Content-Type": "application/json"})
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=TIMEOUT) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            return json.load(error)

    for number, schema in ((41, '"string"'), (77, '"long"')):
        version = {"subject": f"subject-{number}", "version": 1}
        key, value = {"keytype": "SCHEMA", **version, "magic": 1}, {**version, "id": number, "schema": schema, "deleted": False}
        producer.produce(topic, json.dumps(value), json.dumps(key))
        producer.finish()
        becomes(lambda number=number: registry(f"/schemas/ids/{number}").get("schema"), schema, f"schema {number}")
    response = registry("/subjects/new/versions", '"int"')
    assert "mirror" in response.get("message", ""), response
    identical(kafka, ottla, topic)
    ottla.mirror("promote")
    response = registry("/subjects/new/versions", '"int"')
    assert response.get("id", 0) > 77, response


def fence(run: Run, kafka: Kafka) -> None:
    """`promote --fence` stops a forgotten producer and loses none of its records. A super user's write is reported."""
    topic, user, ottla = kafka.create(run.name("orders")), run.name("app"), run.ottla(AUTHORIZER)
    granted = [acl(user, "WRITE", "TOPIC", topic), acl(user, "READ", "TOPIC", topic), acl(user, "READ", "GROUP", "*")]
    application = Client(kafka.bootstrap, kafka.add_user(user, *granted))
    ottla.connect(mirror_user(run, kafka, "ALTER"))
    ottla.mirror("create", "--topics", run.name("*"), "--groups", run.name("*"))
    application.send(topic, [b"first"])
    command, acknowledged = run.start("promote", ottla.cli.command("mirror", "promote", NAME, "--fence")), [b"first"]
    errors = until("the fence", lambda: delivery_errors(application, topic) or acknowledged.append(b"attempt"))
    same(errors, [KafkaError.TOPIC_AUTHORIZATION_FAILED], "the forgotten producer's errors")
    command.finish()
    same(ottla.values(topic), acknowledged, "the acknowledged records")
    same(application.values(topic), acknowledged, "what consumers still read on the source")
    assert acls(kafka, "*"), "the source has no fence"
    same([entry for entry in acls(ottla, "*") if entry.name == topic], [], "copies of the fence")
    kafka.send(topic, numbered("super-user", 3))
    becomes(lambda: ottla.status()[topic, 0]["lag_records"], 3, "the records that only the source has")
    assert ottla.status()[topic, 0]["problem"], "the write after the cutover is not reported as a problem"
