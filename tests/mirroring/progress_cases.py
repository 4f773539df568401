"""Cases that need what a mirror stores: a command's topics, skipped offsets, promoted names and a reversal's progress."""

import signal

import wire
from checks import TIMEOUT, becomes, contains, same, until
from cluster_client import numbered, result
from destination import identical
from fault_cases import pause
from fixture import Run
from metadata_cases import acls, mirror_user
from source import AUTHORIZER, Kafka, acl


def together(run: Run, kafka: Kafka) -> None:
    """One command's topics wait for each other, also over a restart, and are cancelled together."""
    topics = idle, busy, alone = [kafka.create(run.name(name)) for name in ("idle", "busy", "alone")]
    producer = kafka.transactional(run.name("open"))
    producer.begin_transaction()
    producer.send(busy, [b"open"])
    ottla = run.mirror(kafka)

    def phases() -> list[str]:
        status = ottla.status()
        return [status[topic, 0]["phase"] for topic in topics]

    ottla.mirror("promote", idle, busy, "--no-wait")
    ottla.stop(signal.SIGKILL)
    ottla.start()
    # A promotion that began later has finished, so the first one has had enough time.
    ottla.mirror("promote", alone)
    same(phases(), ["promoting", "promoting", "promoted"], "the phases")
    until("the reason", lambda: contains(ottla.status()[idle, 0]["waiting_for"] or "", busy))
    ottla.mirror("resume", busy)
    same(phases(), ["mirroring", "mirroring", "promoted"], "the phases after the cancellation")
    contains(ottla.notes("resume"), f"still promoted: {alone}")
    producer.commit_transaction(TIMEOUT)
    ottla.mirror("promote")


def undo(run: Run, kafka: Kafka) -> None:
    """A promotion without new records is undone, with a read-only account and a source that has gone on."""
    topic, group, ottla = kafka.create(run.name("orders")), run.name("app"), run.ottla()
    kafka.send(topic, numbered("old", 10))
    kafka.commit(group, topic, 7)
    ottla.connect(mirror_user(run, kafka))
    ottla.mirror("create", "--topics", run.name("*"), "--groups", run.name("*"), "--no-acls")
    ottla.mirror("promote")
    kafka.send(topic, numbered("late", 10))
    ottla.mirror("reverse", "--finish", "--dry-run")
    ottla.mirror("reverse", "--finish")
    identical(kafka, ottla, topic)


def purged(run: Run, kafka: Kafka) -> None:
    """A mirror continues whenever the source deletes records first, as Kafka Streams does, and counts them."""
    topic = kafka.create(run.name("repartition"))
    ottla = run.mirror(kafka)
    for start in (7, 17):
        pause(ottla, topic)
        kafka.send(topic, numbered("record", 10))
        kafka.trim(topic, start)
        ottla.mirror("resume", topic)
        ottla.mirror("status", "--wait")
        identical(kafka, ottla, topic)
    becomes(lambda: ottla.status()[topic, 0]["skipped"], {"first": 0, "last": 16, "count": 14}, "the skipped offsets")
    ottla.stop(signal.SIGKILL)
    ottla.start()
    contains(ottla.notes("promote"), f"{topic}-0 (14 of the offsets 0 to 16)")


def emptied_source(run: Run, kafka: Kafka) -> None:
    """A reversal continues after the source has deleted all that it wrote back, but not after another producer's records."""
    topic, foreign = (kafka.create(run.name(name)) for name in ("orders", "foreign"))
    ottla = run.mirror(kafka)
    ottla.mirror("promote")
    for cluster, name in ((ottla, topic), (ottla, foreign), (kafka, foreign)):
        cluster.send(name, numbered("expired", 5))
    ottla.mirror("reverse", topic)
    ottla.mirror("promote", topic)
    for name in (topic, foreign):
        kafka.trim(name, 5)
    ottla.send(topic, [b"first"])
    ottla.mirror("reverse", topic, "--timeout", f"{TIMEOUT}s")
    ottla.stop(signal.SIGKILL)
    ottla.start()
    ottla.send(topic, [b"second"])
    ottla.mirror("reverse", topic, "--finish")
    same([(record.offset, record.value) for record in kafka.records(topic)], [(5, b"first"), (6, b"second")], "the records on Kafka")
    contains(ottla.notes("reverse", foreign, codes=(1,)), "another producer may have written")


def deleted_promoted(run: Run, kafka: Kafka) -> None:
    """A promoted topic that is deleted stays deleted, and its fence is never copied. Another cluster's fence is named."""
    topic, other = (kafka.create(run.name(name)) for name in ("orders", "other"))
    ottla = run.ottla(AUTHORIZER)
    ottla.connect(mirror_user(run, kafka, "ALTER"))
    ottla.mirror("create", "--topics", run.name("*"), "--groups", run.name("*"))
    ottla.mirror("promote", topic, "--fence")
    ottla.cli("topic", "delete", topic, "--yes")
    foreign = acl("*", "WRITE", "TOPIC", other, permission="DENY")
    result(kafka.admin.create_acls([foreign]))
    until("a later copy of the ACLs", lambda: foreign in acls(ottla, "*"))
    same(wire.metadata(ottla.bootstrap, topic)[1], [], "the deleted topic")
    ottla.create(topic)
    contains(ottla.notes("promote"), "as a fence does: they are copied")
    same([entry for entry in acls(ottla, "*") if entry.name == topic], [], "copies of the fence")
