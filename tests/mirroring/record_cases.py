"""Cases in which the copy must equal its source, whatever the logs contain and however large they are."""

import itertools
import json
import os
import signal
import time

import programs
import wire
from checks import TIMEOUT, becomes, same, until
from cluster_client import Client, numbered
from destination import NAME, Cli, Ottla, caught_up, identical, memory_mib, steady_rate
from environment import TESTS
from fixture import Run
from source import Kafka

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
HOUR = 3_600_000


def hours_ago(hours: int) -> int:
    return int(time.time() * 1000) - hours * HOUR


def compacted(kafka: Kafka, topic: str) -> str:
    """A log with gaps at its start, between batches and inside them, and with an empty batch."""
    kafka.create(topic, config={"cleanup.policy": "compact", "segment.ms": HOUR, "min.cleanable.dirty.ratio": 0})
    producer, old, replaced = kafka.producer({"linger.ms": 1000}), hours_ago(2), numbered("replaced", 10)
    for number in range(5):
        producer.send(topic, replaced, timestamp=old)
        producer.send(topic, [*replaced[:3], *numbered(f"kept-{number}", 3), *replaced[3:]], timestamp=old)
    kafka.producer({"enable.idempotence": True}).send(topic, replaced, timestamp=old)
    producer.send(topic, replaced, timestamp=old)
    producer.send(topic, [b"in the next segment"])
    becomes(lambda: sum(batch.records for batch in kafka.batches(topic)[0]), 26, "Kafka's compaction")
    (log,) = kafka.batches(topic)
    assert log[0].first > 0 and any(a.last + 1 < b.first for a, b in itertools.pairwise(log)) and any(batch.records == 0 for batch in log), log
    return topic


def logs_with_gaps(run: Run, kafka: Kafka) -> list[str]:
    formerly = compacted(kafka, run.name("formerly-compacted"))
    kafka.configure(formerly, {"cleanup.policy": "delete"})
    trimmed, producer = kafka.create(run.name("trimmed")), kafka.producer({"linger.ms": 1000})
    for batch in "abc":
        producer.send(trimmed, numbered(batch, 10))
    kafka.trim(trimmed, 15)
    assert kafka.batches(trimmed)[0][0].first < 15, "the log start is not inside a batch"
    return [compacted(kafka, run.name("compacted")), formerly, trimmed]


def other_logs(run: Run, kafka: Kafka) -> list[str]:
    codecs = kafka.create(run.name("codecs-internal"), len(CODECS))
    for index, codec in enumerate(CODECS):
        kafka.producer({"compression.type": codec}).send(codecs, numbered(codec * 100, 50), index, headers={"h": b"\0\xff"}, timestamp=hours_ago(500))
    same([log[0].attributes & 7 for log in kafka.batches(codecs)], list(range(len(CODECS))), "the source's codecs")
    stamped = kafka.create(run.name("append-time"), config={"message.timestamp.type": "LogAppendTime"})
    kafka.send(stamped, numbered("stamped", 20))
    large = kafka.create(run.name("large"), config={"max.message.bytes": 8 << 20})
    kafka.producer({"message.max.bytes": 8 << 20}).send(large, [b"before", os.urandom(5 << 20), b"after"])
    # A producer could no longer write these batches.
    kafka.configure(codecs, {"compression.type": "gzip", "message.timestamp.before.max.ms": HOUR})
    kafka.configure(large, {"max.message.bytes": 10_000, "segment.bytes": 1 << 20})
    empty = kafka.create(run.name("empty"), 2)
    kafka.send(empty, numbered("deleted", 30))
    kafka.trim(empty, 30)
    return [codecs, stamped, large, empty]


def records(run: Run, kafka: Kafka) -> None:
    """Codecs, LogAppendTime, large batches, gaps and trimmed logs match, also after all brokers are killed or stopped."""
    topics = logs_with_gaps(run, kafka) + other_logs(run, kafka)
    ottla = run.mirror(kafka)
    identical(kafka, ottla, *topics)
    same({len(partition.replicas) for topic in topics for partition in ottla.partitions(topic)}, {run.replicas}, "replication factors")
    kafka.trim(run.name("trimmed"), 25)
    for how in (signal.SIGKILL, signal.SIGTERM):
        ottla.stop(how)
        for topic in topics:
            kafka.send(topic, numbered(how.name, 3))
        ottla.start()
        identical(kafka, ottla, *topics)
    ottla.mirror("verify")


def move(ottla: Ottla, topics: list[str], brokers: list[int]) -> None:
    for topic in topics:
        ottla.cli("partition", "move", topic, "--to", ",".join(map(str, brokers)))
    until(f"the move to {brokers}", lambda: all(sorted(p.replicas) == sorted(p.isr) == brokers for topic in topics for p in ottla.partitions(topic)))


def moves(run: Run, kafka: Kafka) -> None:
    """The same logs match after every replica was replaced, from one replica to three and back."""
    topics = logs_with_gaps(run, kafka) + other_logs(run, kafka)
    ottla = run.mirror(kafka, "--replication-factor", 1)
    identical(kafka, ottla, *topics)
    for number, brokers in enumerate(([0], [1], [0, 1, 2], [2])):
        move(ottla, topics, brokers)
        for topic in topics:
            caught_up(kafka, ottla, topic)
            kafka.send(topic, numbered(f"move-{number}", 3))
        identical(kafka, ottla, *topics)


def gap_clients(run: Run, kafka: Kafka) -> None:
    """kafka-go and KafkaJS, which fail on some empty batches, read logs with gaps."""
    topics = logs_with_gaps(run, kafka)
    ottla = run.mirror(kafka)
    for topic, name in itertools.product(topics, ("kafka-go", "kafkajs")):
        caught_up(kafka, ottla, topic)
        expected = [f"{record.offset} {record.value.decode()}" for record in kafka.records(topic)]
        consumer = run.start(name, [*programs.consumer(name), ottla.bootstrap, topic, f"{name}.{topic}", len(expected)])
        same(consumer.finish(), expected, f"{topic} in {name}")


def dev(run: Run, kafka: Kafka) -> None:
    """`ottla dev --mirror` copies records and group offsets, and creates nothing on the source."""
    topic, group = kafka.create(run.name("orders"), 2), run.name("app")
    kafka.send(topic, numbered("old", 20))
    kafka.commit(group, topic, 7)

    def inventory() -> tuple[set[str], set[str]]:
        return set(kafka.admin.list_topics(timeout=TIMEOUT).topics), {found.group_id for found in kafka.admin.list_consumer_groups().result(TIMEOUT).valid}

    before = inventory()
    broker = run.start("dev", [run.binary, "dev", "--port", 0, "--mirror", kafka.bootstrap])
    ottla = Client(json.loads(until("the ready line", broker.lines)[0])["bootstrap"])
    identical(kafka, ottla, topic)
    kafka.send(topic, numbered("new", 20), 1)
    identical(kafka, ottla, topic)
    becomes(lambda: ottla.committed(group, topic), 7, "the group's offset")
    Cli(run.binary, ottla.bootstrap, run.folder / "commands.log")("mirror", "verify", NAME, topic)
    same(inventory(), before, "the source's topics and groups")


def copy_over_slow_link(run: Run, kafka: Kafka, is_tiered: bool) -> None:
    partitions, throttle = 1000, 2_000_000
    tiering = {"remote.storage.enable": "true", "segment.ms": HOUR} if is_tiered else {}
    topic, producer = kafka.create(run.name("wide"), partitions, tiering), kafka.producer({"batch.size": 16_384, "enable.idempotence": True})
    for count, timestamp in ((60, hours_ago(2)), (1, hours_ago(0))):
        for index in range(partitions):
            producer.enqueue(topic, [os.urandom(1000) for _ in range(count)], index, timestamp=timestamp)
        producer.finish()
    if is_tiered:
        # Any earlier, and Kafka would roll a segment for each old batch.
        kafka.configure(topic, {"local.retention.ms": HOUR})
        becomes(lambda: len(list(kafka.nodes[0].directory.glob(f"data/{topic}-*/{0:020}.log"))), 0, "Kafka to delete its uploaded segments", 5 * TIMEOUT)
    expected = kafka.batches(topic)
    count, size = sum(kafka.ends(topic)), sum(batch.size for log in expected for batch in log)
    kafka.proxies[0].latency = 0.1
    ottla = run.mirror(kafka, "--throttle", throttle, proxied=True)
    ratio = steady_rate(ottla, topic, count, 4 * TIMEOUT) * size / count / throttle
    same(ottla.batches(topic), expected, "the batches")
    lags, leaders = [], ottla.partitions(topic)
    for index in range(0, partitions, 100):
        producer.send(topic, [b"new"], index)
        sent = time.monotonic()
        until("the new record", lambda index=index: wire.fetch(leaders[index].address, topic, index, count // partitions))
        lags.append(time.monotonic() - sent)
    print(f"     the rate is {ratio:.0%} of the throttle, and the final lag at most {max(lags):.2f} s")
    assert 0.9 <= ratio <= 1.1 and max(lags) < 1, (ratio, lags)


def old_source(run: Run) -> None:
    """1,000 partitions from Kafka 3.9, 100 ms away: the throttle holds within 10 %, and the lag ends below a second."""
    copy_over_slow_link(run, Kafka(run.stack, run.folder / "kafka", version="3.9.2"), is_tiered=False)


def tiered_source(run: Run) -> None:
    """The same from a Kafka that has the records only in its tiered storage."""
    classes = programs.compile_java(TESTS / "differential/java/FolderStorage.java", "kafka")
    settings = {
        "remote.log.storage.system.enable": "true", "remote.log.manager.task.interval.ms": 5000,
        "remote.log.storage.manager.class.name": "FolderStorage", "remote.log.storage.manager.class.path": f"{classes}/",
        "rsm.config.dir": run.folder / "bucket", "remote.log.metadata.manager.listener.name": "PLAINTEXT",
        "rlmm.config.remote.log.metadata.topic.replication.factor": 1, "rlmm.config.remote.log.metadata.topic.num.partitions": 1,
    }
    copy_over_slow_link(run, Kafka(run.stack, run.folder / "kafka", settings=settings), is_tiered=True)


def backlog(run: Run, kafka: Kafka) -> None:
    """A backlog of 400 MB needs no more memory than the responses in flight."""
    topic, producer = kafka.create(run.name("large"), 20), kafka.producer({"batch.size": 1 << 17})
    ottla = run.mirror(kafka)
    identical(kafka, ottla, topic)
    ottla.mirror("pause")
    for partition in range(20):
        producer.send(topic, [bytes(20_000)] * 1000, partition)
    before = memory_mib(ottla, "VmHWM")
    ottla.mirror("resume")
    becomes(lambda: ottla.ends(topic), [1000] * 20, "the copy")
    growth = memory_mib(ottla, "VmHWM") - before
    assert growth < 80, f"the peak grew by {growth:.0f} MiB"
    ottla.mirror("verify")
    kafka.delete(topic)
