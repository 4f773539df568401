"""Cases in which `check`, `verify` or a dry run must predict a failure."""

import contextlib
import os
import signal

from checks import TIMEOUT, contains, same, until
from cluster_client import numbered, result
from confluent_kafka.admin import NewPartitions
from destination import CONDITION_NOT_MET, caught_up
from fixture import Run
from metadata_cases import mirror_user
from record_cases import HOUR, hours_ago
from source import Kafka, acl

FAILS = (CONDITION_NOT_MET,)


def open_transaction(run: Run, kafka: Kafka) -> None:
    """A transaction that stays open fails `verify` and the dry run. `check`, `status` and the promotion name its producer."""
    topic, producer = kafka.create(run.name("orders")), kafka.transactional(run.name("open"))
    kafka.send(topic, numbered("before", 3))
    producer.begin_transaction()
    producer.send(topic, [b"open"], timestamp=hours_ago(1))
    name = f"producer {kafka.batches(topic)[0][-1].producer}"
    kafka.send(topic, numbered("after", 100))
    ottla = run.mirror(kafka)
    caught_up(kafka, ottla, topic)
    (row,) = ottla.mirror("verify", codes=FAILS)["items"]
    same((row["compared"], row["not_compared"], row["result"]), (3, 101, "unknown"), "the verification")
    for verb in ("check", "status"):
        contains(ottla.notes(verb), name)
    for option in ("--dry-run", "--timeout=5s"):
        notes = ottla.notes("promote", option, codes=FAILS)
        assert name in notes and "ottla txn abort" in notes, notes
    producer.commit_transaction(TIMEOUT)
    ottla.mirror("promote")
    same(ottla.mirror("verify")["items"][0]["not_compared"], 0, "the offsets that were not compared")


def shorter_copy(run: Run, kafka: Kafka) -> None:
    """`verify` reports the source's records before the copy's log start."""
    topic = kafka.create(run.name("orders"))
    kafka.send(topic, numbered("order", 10))
    ottla = run.mirror(kafka)
    ottla.mirror("promote")
    ottla.trim(topic, 4)
    contains(ottla.notes("verify", codes=FAILS), "only the source has offsets 0 to 3")


def uncopied(run: Run, kafka: Kafka) -> None:
    """`verify` reports the source's topics, partitions and records that came after the cutover."""
    late, grown = kafka.create(run.name("late")), kafka.create(run.name("grown"))
    ottla = run.mirror(kafka)
    ottla.mirror("promote")
    ottla.mirror("verify")
    new = kafka.create(run.name("new"))
    contains(ottla.notes("verify", codes=FAILS), f"there is no copy of {new}")
    kafka.send(late, numbered("late", 7))
    contains(ottla.notes("verify", late, codes=FAILS), "offsets 0 to 6 after the cutover")
    result(kafka.admin.create_partitions([NewPartitions(grown, 2)]))
    until("the new partition", lambda: contains(ottla.notes("verify", grown, codes=FAILS), "has 2 partitions"))
    contains(ottla.notes("check", "--topics", f"{late}|absent"), "absent: the source has no such topic")


def reverse_obstacles(run: Run, kafka: Kafka) -> None:
    """The dry run finds records without a key for a compacted topic, and a group with members on the source."""
    topic, group = kafka.create(run.name("orders")), run.name("app")
    kafka.commit(group, topic, 0)
    ottla = run.mirror(kafka)
    ottla.mirror("promote")
    producer = ottla.producer()
    producer.produce(topic, b"keyless")
    producer.finish()
    ottla.commit(group, topic, 1)
    kafka.configure(topic, {"cleanup.policy": "compact"})
    with contextlib.ExitStack() as stack:
        kafka.join(stack, group, topic)
        notes = ottla.notes("reverse", "--finish", "--dry-run", codes=FAILS)
    assert "records have no key" in notes and "while they have members" in notes, notes


def promote_preview(run: Run, kafka: Kafka) -> None:
    """The dry run fails while the last copy of the metadata would."""
    topic, group = kafka.create(run.name("orders")), run.name("app")
    kafka.send(topic, numbered("order", 10))
    ottla = run.mirror(kafka, settings={"offset.metadata.max.bytes": 10, "ottla.mirror.sync.interval.ms": 60_000})
    ottla.mirror("status", "--wait")
    kafka.commit(group, topic, 7, metadata="x" * 11)
    contains(ottla.notes("promote", "--dry-run", codes=FAILS), "offset.metadata.max.bytes")
    kafka.commit(group, topic, 8)
    contains(ottla.notes("promote", "--dry-run"), "no problems found")


def reverse_preview(run: Run, kafka: Kafka) -> None:
    """The dry run names each permission and limit that a reversal needs, and then the reversal works."""
    topic, group, user, ottla = kafka.create(run.name("orders")), run.name("app"), run.name("mirror"), run.ottla()
    kafka.commit(group, topic, 0)
    ottla.connect(mirror_user(run, kafka))
    plan = ottla.notes("create", "--topics", run.name("*"), "--groups", run.name("*"), "--no-acls")
    ottla.mirror("promote")
    kafka.configure(topic, {"message.timestamp.before.max.ms": HOUR})
    producer = ottla.transactional("local")
    producer.begin_transaction()
    producer.send(topic, [b"old"], timestamp=hours_ago(2))
    producer.commit_transaction(TIMEOUT)
    ottla.commit(group, topic, 1)
    for cause, fix in (
        ("may not write to", lambda: result(kafka.admin.create_acls([acl(user, "WRITE", "TOPIC", topic)]))),
        ("older than", lambda: kafka.configure(topic, {"message.timestamp.before.max.ms": 9 * HOUR})),
        ("need markers", lambda: result(kafka.admin.create_acls([acl(user, "CLUSTER_ACTION", "BROKER", "kafka-cluster")]))),
        ("cannot commit", lambda: result(kafka.admin.create_acls([acl(user, "READ", "GROUP", group)]))),
    ):
        until(cause, lambda cause=cause: contains(ottla.notes("reverse", "--dry-run", codes=FAILS), cause))
        fix()
    until("the dry run to pass", lambda: contains(ottla.notes("reverse", "--finish", "--dry-run"), "no problems found"))
    same(kafka.ends(topic), [0], "the source's end after the dry runs")
    ottla.mirror("reverse", "--finish")
    same((kafka.values(topic), kafka.committed(group, topic)), ([b"old"], 1), "the records and the offset")
    contains(plan, f"going back with {topic}: the mirror's principal may not write")


def client_files(run: Run, kafka: Kafka) -> None:
    """`check` fails if a node other than the active controller lacks the client file."""
    kafka.create(run.name("orders"))
    # Each node looks in its own working directory.
    ottla = run.ottla({"ottla.mirror.config.dir": "."})
    ottla.connect({"bootstrap.servers": kafka.bootstrap})
    ottla.stop(signal.SIGTERM)
    files = [run.folder / f"node-{number}" / ottla.client_file.name for number in ottla.nodes]
    for file, node in zip(files, ottla.nodes.values(), strict=True):
        file.parent.mkdir()
        os.link(ottla.client_file, file)
        with contextlib.chdir(file.parent):
            node.spawn()
    options = ("--topics", run.name("*"), "--groups", run.name("*"))
    for file in files:
        until("the check to pass", lambda: contains(ottla.notes("check", *options), "no problems found"))
        file.unlink()
        until("the check to fail", lambda file=file: contains(ottla.notes("check", *options, codes=(1, CONDITION_NOT_MET)), file.name))
        os.link(ottla.client_file, file)
