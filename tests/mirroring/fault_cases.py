"""Cases in which brokers fail, or a cluster changes its history."""

import re
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import wire
from checks import TIMEOUT, becomes, contains, same, until
from cluster_client import Client, numbered
from destination import CONDITION_NOT_MET, NAME, Ottla, identical
from fixture import Run
from source import Kafka


def in_sync(cluster: Client, topic: str) -> None:
    until(f"the replicas of {topic}", lambda: all(len(partition.isr) == len(partition.replicas) for partition in cluster.partitions(topic)))


def interrupt_leader(cluster: Kafka | Ottla, topic: str, how: signal.Signals) -> None:
    """Kills or pauses the leader of partition 0 until another broker leads and appends."""
    leader = cluster.partitions(topic)[0].leader
    others = Client(",".join(address for node, address in wire.metadata(cluster.bootstrap, topic)[0].items() if node != leader))
    node = cluster.nodes[leader]
    node.process.send_signal(how)
    until("new leaders", lambda: all(partition.leader != leader for partition in others.partitions(topic)))
    end = others.ends(topic)[0]
    until("appends by the new leader", lambda: others.ends(topic)[0] > end)
    if how == signal.SIGSTOP:
        node.process.send_signal(signal.SIGCONT)
    else:
        node.process.wait()
        node.start()
    in_sync(others, topic)


def leader_faults(run: Run, kafka: Kafka) -> None:
    """Leaders on both sides are paused and killed under load. No record is lost or duplicated."""
    topics, done = [kafka.create(run.name(name), 2) for name in ("orders", "payments")], threading.Event()
    ottla = run.mirror(kafka)

    def load() -> int:
        producer, count = kafka.producer({"enable.idempotence": True, "topic.metadata.refresh.interval.ms": 1000, "socket.timeout.ms": 5000}), 0
        while not done.wait(0.05):
            for topic in topics:
                for partition in (0, 1):
                    producer.enqueue(topic, [f"load-{count + n}".encode() for n in range(5)], partition)
            count += 5
        producer.finish()
        return count

    def copying() -> None:
        ends = kafka.ends(topics[0])
        until("the copy to continue", lambda: all(copied > end for copied, end in zip(ottla.ends(topics[0]), ends, strict=True)))

    sent = run.stack.enter_context(ThreadPoolExecutor()).submit(load)
    run.stack.callback(done.set)
    copying()
    for how in (signal.SIGSTOP, signal.SIGKILL):
        interrupt_leader(kafka, topics[0], how)
        copying()
        if run.replicas == 3:
            interrupt_leader(ottla, topics[0], how)
        else:
            ottla.stop(signal.SIGKILL)
            ottla.start()
        copying()
    done.set()
    expected = numbered("load", sent.result()) * 2
    for topic in topics:
        identical(kafka, ottla, topic)
        same(ottla.values(topic), expected, "the acknowledged records")
    same(ottla.failures(), {}, "failed partitions")


def only_these_fail(ottla: Ottla, cause: str, *topics: str) -> None:
    """Partition 0 of each topic has stopped with this cause, and cannot be promoted."""
    becomes(lambda: set(ottla.failures()), {(topic, 0) for topic in topics}, "the failed partitions")
    for problem in ottla.failures().values():
        assert re.search(cause, problem["cause"]) and problem["fix"], problem
    until("the failure in the cluster's health", lambda: topics[0] in str(ottla.cli("cluster", "health", codes=(CONDITION_NOT_MET,))))
    refused = ottla.cli.attempt("mirror", "promote", NAME, topics[0])
    assert refused.returncode in (1, CONDITION_NOT_MET) and topics[0] in refused.stdout + refused.stderr, refused


def pause(ottla: Ottla, topic: str) -> None:
    ottla.mirror("pause", topic)
    same(ottla.status()[topic, 0]["phase"], "paused", "the phase")


def unclean_election(run: Run, kafka: Kafka) -> None:
    """The source loses copied records and writes others. Only those partitions fail, and `verify` finds the difference."""
    topics = _, paused = [kafka.create(run.name(name), 2, {"unclean.leader.election.enable": "true"}, [0, 1]) for name in ("live", "paused")]
    ottla = run.mirror(kafka)
    for topic in topics:
        for partition in (0, 1):
            kafka.send(topic, numbered("safe", 10), partition)
    kafka.nodes[1].stop()
    for topic in topics:
        kafka.send(topic, numbered("lost", 10))
    identical(kafka, ottla, *topics)
    ottla.mirror("verify")
    # This topic never sees the shorter log.
    pause(ottla, paused)
    kafka.nodes[0].stop()
    kafka.nodes[1].start()
    for topic in topics:
        same(kafka.ends(topic), [10, 10], "the source's end offsets after the election")
        for partition in (0, 1, 0, 1):
            kafka.send(topic, numbered("next", 10), partition)
    kafka.nodes[0].start()
    in_sync(kafka, paused)
    ottla.mirror("resume", paused)
    only_these_fail(ottla, "unclean election", *topics)
    for topic in topics:
        becomes(lambda topic=topic: ottla.ends(topic), [20, 30], "the end offsets")
        same(ottla.values(topic), numbered("safe", 10) + numbered("lost", 10) + numbered("safe", 10) + numbered("next", 10) * 2, topic)
    same([row["result"] for row in ottla.mirror("verify", codes=(CONDITION_NOT_MET,))["items"]], ["differs"] * 2, "the verdicts")


def recreated(run: Run, kafka: Kafka) -> None:
    """A topic is recreated and filled past the copy's end. It fails and keeps its records, and others continue."""
    topics = topic, other = [kafka.create(run.name(name)) for name in ("orders", "other")]
    kafka.send(topic, numbered("old", 10))
    ottla = run.mirror(kafka, proxied=True)
    identical(kafka, ottla, *topics)
    kafka.switch(None)
    kafka.delete(topic)
    kafka.create(topic)
    for name in topics * 2:
        kafka.send(name, numbered("new", 10))
    kafka.reset_proxies()
    only_these_fail(ottla, "recreated", topic)
    identical(kafka, ottla, other)
    same(ottla.values(topic), numbered("old", 10), "the failed topic")
    ottla.mirror("verify", topic, codes=(CONDITION_NOT_MET,))
    ottla.mirror("verify", other)


def retention(run: Run, kafka: Kafka) -> None:
    """Retention overtakes a paused mirror with `--on-deleted stop`. It skips the deleted records only when told to."""
    topic = kafka.create(run.name("orders"))
    kafka.send(topic, numbered("copied", 10))
    ottla = run.mirror(kafka, "--on-deleted", "stop")
    identical(kafka, ottla, topic)
    pause(ottla, topic)
    kafka.send(topic, numbered("expired", 10))
    kafka.configure(topic, {"retention.ms": 1})
    becomes(lambda: kafka.starts(topic), [20], "Kafka's retention")
    kafka.configure(topic, {"retention.ms": -1})
    becomes(lambda: kafka.config(topic, "retention.ms"), "-1", "the new retention")
    kafka.send(topic, numbered("new", 10))
    ottla.mirror("resume", topic)
    only_these_fail(ottla, "deleted", topic)
    same(ottla.values(topic), numbered("copied", 10), "the failed topic")
    ottla.mirror("resume", topic, "--skip-deleted", "--yes")
    identical(kafka, ottla, topic)
    same(ottla.values(topic), numbered("new", 10), "the resumed topic")
    same(ottla.failures(), {}, "failed partitions")


def compaction(run: Run, kafka: Kafka) -> None:
    """Compaction removes a tombstone that a paused mirror has not copied. That is reported, and a new copy lacks the key."""
    config = {"cleanup.policy": "compact", "segment.ms": 100, "min.cleanable.dirty.ratio": 0, "delete.retention.ms": 3000}
    topic, producer = kafka.create(run.name("accounts"), 2, config), kafka.producer()
    for partition in (0, 1):
        producer.send(topic, [b"deleted"] if partition == 0 else [b"other"], partition)
        producer.send(topic, [b"kept"], partition)
    ottla = run.mirror(kafka)
    identical(kafka, ottla, topic)
    pause(ottla, topic)
    producer.produce(topic, None, b"deleted", 0)

    def keys(cluster: Client) -> set[bytes | None]:
        return {record.key for record in cluster.records(topic)}

    def is_removed() -> bool:
        # Kafka cleans only a log that has new segments. Partition 1 is compacted too, but misses no tombstone.
        for partition in (0, 1):
            producer.send(topic, [b"new"], partition)
        return b"deleted" not in keys(kafka)

    until("Kafka to remove the tombstone", is_removed)
    ottla.mirror("resume", topic)
    only_these_fail(ottla, "tombstone|compact", topic)
    ottla.cli("topic", "delete", topic, "--yes")
    becomes(ottla.failures, {}, "the failed partitions")
    becomes(lambda: ottla.ends(topic), kafka.ends(topic), "the new copy")
    same(keys(ottla), {b"kept", b"other", b"new"}, "the keys")
    ottla.mirror("verify")


def missing_topic(run: Run, kafka: Kafka) -> None:
    """A promotion does not finish while the source has lost a topic, or has gained one. Both fixes work."""
    topic, gone = (kafka.create(run.name(name)) for name in ("orders", "gone"))
    kafka.send(gone, [b"kept"])
    unfinished = kafka.transactional(run.name("open"))
    unfinished.begin_transaction()
    unfinished.send(topic, [b"open"])
    ottla = run.mirror(kafka)
    identical(kafka, ottla, topic, gone)
    kafka.delete(gone)
    ottla.mirror("promote", "--no-wait")
    late = kafka.create(run.name("late"))
    kafka.send(late, [b"late"])
    unfinished.commit_transaction(TIMEOUT)
    until("the wait for the lost topic", lambda: gone in (ottla.status()[topic, 0]["waiting_for"] or ""))
    notes = ottla.notes("promote", "--timeout", "5s", codes=(CONDITION_NOT_MET,))
    for part in (f"lacks {late}", "mirror resume", f"{gone}-0", "mirror failover"):
        contains(notes, part)
    same([key for key, row in ottla.status().items() if row["cutover"] is not None], [], "the promoted partitions")
    ottla.mirror("failover", gone, "--yes")
    ottla.mirror("resume")
    ottla.mirror("promote")
    same([ottla.values(name) for name in (topic, gone, late)], [[b"open"], [b"kept"], [b"late"]], "the records")
    # Now this cluster has the only copy, so the fix must not be to delete it.
    ottla.mirror("reverse", gone, "--no-wait")
    contains(until("the problem", lambda: ottla.status()[gone, 0]["problem"])["fix"], "end the reversal")


def deleted_here(run: Run, kafka: Kafka) -> None:
    """A reversal leaves out records that Ottla has deleted, and says so, also after a restart and the failback."""
    topic, values = kafka.create(run.name("orders")), numbered("order", 20)
    kafka.send(topic, values[:5])
    ottla = run.mirror(kafka)
    ottla.mirror("promote")
    ottla.send(topic, values[5:])
    ottla.trim(topic, 12)
    note = f"{topic}-0 (7 of the offsets 5 to 11)"
    contains(ottla.notes("reverse"), note)
    ottla.stop(signal.SIGKILL)
    ottla.start()
    same(ottla.ends(topic), [20], "the end offsets after the restart")
    contains(ottla.notes("reverse", "--finish"), note)
    contains(ottla.notes("status"), note)
    same(ottla.status()[topic, 0]["not_written_back"], {"first": 5, "last": 11, "count": 7}, "the skipped offsets")
    expected = [(offset, value) for offset, value in enumerate(values) if not 5 <= offset <= 11]
    same([(record.offset, record.value) for record in kafka.records(topic)], expected, "the records on Kafka")


def expired_tombstone(run: Run, kafka: Kafka) -> None:
    """A tombstone expires on Ottla before it is written back. The failback is refused, because the key would return."""
    topic = kafka.create(run.name("accounts"), 1, {"cleanup.policy": "compact"})
    kafka.send(topic, [b"deleted"])
    # The start of a reversal compares only the last offsets.
    kafka.send(topic, numbered("kept", 200))
    ottla = run.mirror(kafka, settings={"log.cleaner.backoff.ms": 200})
    ottla.mirror("promote")
    ottla.configure(topic, {"segment.ms": 100, "min.cleanable.dirty.ratio": 0, "delete.retention.ms": 100})
    producer = ottla.producer()
    producer.produce(topic, None, b"deleted", 0)

    def is_removed() -> bool:
        producer.send(topic, [b"new"])
        return b"deleted" not in {record.key for record in ottla.records(topic)}

    until("Ottla to remove the tombstone", is_removed)
    notes = ottla.notes("reverse", "--finish", codes=(1,))
    for part in ("only the source has the record at offset 0", "end the reversal"):
        contains(notes, part)
    ottla.mirror("promote")
    assert is_removed(), "the key has returned"
