"""Cases with other sources than one current broker: a secured cluster, and Kafka 2.8 with ZooKeeper."""

import wire
from checks import TIMEOUT, becomes, contains, same, until
from cluster_client import numbered
from confluent_kafka.admin import NewTopic
from cutover_cases import interleave
from destination import CONDITION_NOT_MET, caught_up, identical
from fault_cases import only_these_fail, pause
from fixture import Run
from metadata_cases import mirror_user
from record_cases import hours_ago
from source import Kafka, OldKafka


def migration(run: Run) -> None:
    """From three brokers over TLS with a read-only account: one topic is promoted, and one fails over after Kafka is killed."""
    kafka = Kafka(run.stack, run.folder / "kafka", 3)
    ottla, group = run.ottla(), run.name("app")
    topics = moved, _ = [kafka.create(run.name(name), 3) for name in ("moved", "standby")]
    for topic in topics:
        interleave(kafka, topic, "old")
        kafka.send(topic, numbered("plain", 100), 2)
        kafka.commit(group, topic, 9)
    ottla.connect(mirror_user(run, kafka) | {"bootstrap.servers": ",".join(kafka.secure)})
    until("all brokers to know the user", lambda: contains(ottla.notes("check"), "no problems found"))
    contains(ottla.notes("check", "--replication-factor", 1), f"{moved} (1 instead of 3)")
    same([topic["replicas"] for topic in ottla.mirror("create")["items"][0]["topics"]], [3, 3], "the replicas")
    identical(kafka, ottla, *topics)
    ottla.mirror("verify")
    contains(ottla.notes("promote", moved, "--dry-run"), "no problems found")
    contains(ottla.notes("promote", moved), "the offsets of 1 group")
    expected = {topic: kafka.records(topic) for topic in topics}
    for node in kafka.nodes.values():
        node.kill()
    same([row["lost_at_least"] for row in ottla.mirror("failover", "--yes")["items"]], [0] * 3, "the losses")
    for topic in topics:
        same((ottla.records(topic), ottla.committed(group, topic)), (expected[topic], 9), f"the records and the offset in {topic}")
        interleave(ottla, topic, "new")
    ottla.mirror("status")


def foreign_producer(run: Run) -> None:
    """A transactional producer from the source fails, also on a cluster that never had a transaction."""
    ottla = run.ottla()
    topic = ottla.create("orders")
    becomes(lambda: wire.produce(ottla.bootstrap, topic, b"x", 7, 0, "moved")[0], wire.INVALID_PRODUCER_ID_MAPPING, "the error")


def old_format(run: Run) -> None:
    """Format 1 grows in the copy. The promotion waits until `retention.bytes` keeps all of the source's records."""
    kafka = OldKafka(run.stack, run.folder / "kafka")
    topic = kafka.create(run.name("orders"), 1, {"message.format.version": "0.10.2", "segment.bytes": 1 << 20, "retention.bytes": 1_200_000})
    kafka.send(topic, numbered("r", 32_000))
    ottla = run.mirror(kafka)
    caught_up(kafka, ottla, topic)
    cause = "retention.bytes would delete offsets 0 to"
    contains(ottla.notes("promote", "--dry-run", codes=(CONDITION_NOT_MET,)), cause)
    contains(ottla.notes("check"), "message.format.version")
    ottla.mirror("promote", "--no-wait")
    problem = until("the problem", lambda: ottla.status()[topic, 0]["problem"])
    contains(problem["cause"], cause)
    limit = problem["fix"].split()[-1]
    kafka.configure(topic, {"retention.bytes": limit})
    ottla.mirror("promote")
    same(ottla.config(topic, "retention.bytes"), limit, "the copy's limit")
    ottla.mirror("verify")
    contains(ottla.notes("reverse", "--dry-run", codes=(CONDITION_NOT_MET,)), "message.format.version")


def old_timestamps(run: Run) -> None:
    """A promoted topic accepts the timestamps that Kafka 2.8 did."""
    kafka = OldKafka(run.stack, run.folder / "kafka")
    topic = kafka.create(run.name("orders"))
    kafka.send(topic, [b"there"], timestamp=hours_ago(-2))
    ottla = run.mirror(kafka)
    ottla.mirror("promote")
    ottla.send(topic, [b"here"], timestamp=hours_ago(-2))
    same(ottla.values(topic), [b"there", b"here"], "the records")


def without_ids(run: Run) -> None:
    """Without topic ids, an empty topic that is recreated and filled past the copy's end fails."""
    kafka = OldKafka(run.stack, run.folder / "kafka")
    topic = kafka.create(run.name("orders"))
    kafka.send(topic, numbered("old", 100))
    kafka.trim(topic, 100)
    ottla = run.mirror(kafka)
    caught_up(kafka, ottla, topic)
    pause(ottla, topic)
    kafka.delete(topic)
    # ZooKeeper keeps the name for longer than the metadata does.
    until("the name to be free", lambda: kafka.admin.create_topics([NewTopic(topic, 1, 1)])[topic].exception(TIMEOUT) is None)
    for count in (100, 50):
        kafka.send(topic, numbered("new", count))
    ottla.mirror("resume", topic)
    only_these_fail(ottla, "recreated", topic)
