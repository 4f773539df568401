"""Cases in which clients move to the copy, and back."""

import collections
import random

import programs
import wire
from checks import TIMEOUT, becomes, contains, same, until
from cluster_client import Client, Producer, numbered
from confluent_kafka import ElectionType, TopicPartition
from destination import NAME, Cli, caught_up, identical
from environment import TESTS
from fixture import Program, Run
from source import Kafka


def interleave(cluster: Client, topic: str, label: str) -> list[bytes]:
    """Overlapping commits, aborts and plain records in partitions 0 and 1. Returns the committed values of each."""
    producers, committed = [cluster.transactional(f"{topic}.{name}") for name in "ab"], []
    for number, commits in enumerate(((True, False), (False, True), (True, True))):
        for index, producer in enumerate(producers):
            values = numbered(f"{label}-{number}-{index}", 3)
            begin(producer, topic, values)
            committed += values * commits[index]
        committed.append(f"{label}-{number}-plain".encode())
        for partition in (0, 1):
            cluster.send(topic, committed[-1:], partition)
        for producer, is_committed in zip(producers, commits, strict=True):
            (producer.commit_transaction if is_committed else producer.abort_transaction)(TIMEOUT)
    becomes(lambda: cluster.values(topic).count(committed[-1]), 2, "the last markers")
    return committed


def begin(producer: Producer, topic: str, values: list[bytes]) -> Producer:
    producer.begin_transaction()
    for partition in (0, 1):
        producer.send(topic, values, partition)
    return producer


def promote(run: Run, kafka: Kafka) -> None:
    """Commits and aborts match. `promote` waits for an open transaction, survives an interruption, and copies the last offsets."""
    topic, group = kafka.create(run.name("orders"), 2), run.name("app")
    ottla = run.mirror(kafka)
    committed = interleave(kafka, topic, "old")
    idle, unfinished = kafka.create(run.name("idle")), begin(kafka.transactional(run.name("open")), topic, [b"open"])
    identical(kafka, ottla, topic, idle)
    same(ottla.values(topic), committed * 2, "the committed records")
    ottla.mirror("promote", idle, "--dry-run")
    same(wire.produce(ottla.bootstrap, idle, b"early")[0], wire.POLICY_VIOLATION, "the error after a dry run")
    command = run.start("promote", ottla.cli.command("mirror", "promote", NAME, topic))
    until("the promotion to wait", lambda: "transaction" in (ottla.status()[topic, 0]["waiting_for"] or ""))
    # A promotion that began later has finished, so the first one has had enough time.
    ottla.mirror("promote", idle)
    same(command.process.poll(), None, "the waiting command's exit code")
    same(wire.produce(ottla.bootstrap, topic, b"early")[0], wire.NOT_ENOUGH_REPLICAS, "the error during a promotion")
    command.kill()
    kafka.commit(group, topic, 9)
    unfinished.commit_transaction(TIMEOUT)
    ottla.mirror("promote")
    same(ottla.committed(group, topic), 9, "the group's offset")
    identical(kafka, ottla, topic)
    committed += [b"open", *interleave(ottla, topic, "new")]
    same(ottla.values(topic), committed * 2, "the committed records")


def failover(run: Run, kafka: Kafka) -> None:
    """Without the source, `failover` aborts and reports an open transaction, and accepts a producer that is ahead of the copy."""
    topic, plain = kafka.create(run.name("orders"), 2), kafka.create(run.name("plain"))
    committed = interleave(kafka, topic, "old")
    unfinished = begin(kafka.transactional(run.name("open")), topic, [b"open"])
    (producer,) = until("a producer id", lambda: wire.init_producer(kafka.bootstrap))
    same(wire.produce(kafka.bootstrap, plain, b"copied", producer, 0), (0, 0), "the response")
    ottla = run.mirror(kafka, proxied=True)
    identical(kafka, ottla, topic, plain)
    ends, aborted = kafka.ends(topic), kafka.batches(topic)[0][-1].producer
    kafka.switch(None)
    unfinished.commit_transaction(TIMEOUT)
    same(wire.produce(kafka.bootstrap, plain, b"lost", producer, 1), (0, 1), "the response")
    losses = ottla.mirror("failover", "--yes")["items"]
    same(sorted((row["topic"], row["aborted_producers"]) for row in losses), [(topic, [aborted])] * 2 + [(plain, [])], "the reported producers")
    same(ottla.ends(topic), [end + 1 for end in ends], "the end offsets with the abort markers")
    same(wire.produce(ottla.bootstrap, plain, b"next", producer, 2), (0, 1), "the response to a producer that is ahead")
    kafka.reset_proxies()
    committed += interleave(ottla, topic, "new")
    same(ottla.values(topic), committed * 2, "the committed records")
    same(ottla.values(plain), [b"copied", b"next"], "the plain records")


def producers(run: Run, kafka: Kafka) -> None:
    """After `promote`, new idempotent producers and those that retry behind a switched address lose and duplicate nothing."""
    topic, raw = (kafka.create(run.name(name)) for name in ("orders", "raw"))
    ottla, values = run.mirror(kafka), numbered("running", 30)
    (producer,) = until("a producer id", lambda: wire.init_producer(kafka.bootstrap))
    same(wire.produce(kafka.bootstrap, raw, b"first", producer, 0), (0, 0), "the response")
    running = Client(kafka.proxied).producer({"enable.idempotence": True})
    running.send(topic, values[:10])
    kafka.proxies[0].drops_responses = True
    running.enqueue(topic, values[10:20])
    until("records that are written and not acknowledged", lambda: kafka.ends(topic)[0] > 10)
    kafka.switch(None)
    running.enqueue(topic, values[20:])
    ottla.mirror("promote")
    same(wire.produce(ottla.bootstrap, raw, b"first", producer, 0), (0, 0), "the response to a retry")
    same(wire.produce(ottla.bootstrap, raw, b"second", producer, 1), (0, 1), "the response to the next batch")
    same(ottla.values(raw), [b"first", b"second"], "the records")
    kafka.switch(ottla.nodes[0].port)
    running.finish()
    for number in range(3):
        values += numbered(f"new-{number}", 10)
        ottla.producer({"enable.idempotence": True}).send(topic, values[-10:])
    same(ottla.values(topic), values, "the records")


def raise_epoch(run: Run, kafka: Kafka, topic: str) -> None:
    """Moves the leadership to the other broker."""
    old = kafka.partitions(topic)[0].leader
    Cli(run.binary, kafka.bootstrap, run.folder / "commands.log")("partition", "move", topic, "--to", f"{1 - old},{old}")
    kafka.admin.elect_leaders(ElectionType.PREFERRED, [TopicPartition(topic, 0)]).result(TIMEOUT)
    becomes(lambda: kafka.partitions(topic)[0].leader, 1 - old, "the new leader")


def consumers(run: Run, kafka: Kafka) -> None:
    """With source epochs above 20, Java, librdkafka and franz-go continue at the next record: restarted, or behind a switched address."""
    topic, values, names = kafka.create(run.name("orders")), numbered("order", 30), ("java", "librdkafka", "franz-go")
    expected = [f"{offset} {value.decode()}" for offset, value in enumerate(values)]
    while kafka.partitions(topic)[0].epoch <= 20:
        raise_epoch(run, kafka, topic)
    kafka.send(topic, values[:10])
    ottla = run.mirror(kafka)

    def start(kind: str, bootstrap: str, count: int) -> list[Program]:
        groups = {name: "-" if kind == "assigned" else run.name(f"{kind}-{name}") for name in names}
        return [run.start(f"{kind}-{name}", [*programs.consumer(name), bootstrap, topic, group, count]) for name, group in groups.items()]

    for consumer in start("restarted", kafka.bootstrap, 10):
        same(consumer.finish(), expected[:10], consumer.output.stem)
    raise_epoch(run, kafka, topic)
    kafka.send(topic, values[10:20])
    running = start("running", kafka.proxied, 30) + start("assigned", kafka.proxied, 30)
    becomes(lambda: [consumer.lines() for consumer in running], [expected[:20]] * len(running), "the running consumers")
    becomes(lambda: [kafka.committed(run.name(f"running-{name}"), topic) for name in names], [20] * len(names), "their commits")
    ottla.mirror("promote")
    kafka.switch(ottla.nodes[0].port)
    # As after any lost membership, a consumer cannot commit what it reads before it has joined again.
    becomes(lambda: [name for name in names if not ottla.members(run.name(f"running-{name}"))], [], "the groups to join again", 2 * TIMEOUT)
    ottla.send(topic, values[20:])
    for consumer in start("restarted", ottla.bootstrap, 20):
        same(consumer.finish(), expected[10:], consumer.output.stem)
    for consumer in running:
        same(consumer.finish(), expected, consumer.output.stem)


def reverse(run: Run, kafka: Kafka) -> None:
    """Transactions and group offsets go back to Kafka with the same offsets. After the failback, a second promotion works."""
    topic, group = kafka.create(run.name("orders"), 2), run.name("app")
    committed = interleave(kafka, topic, "first")
    kafka.commit(group, topic, 3)
    ottla = run.mirror(kafka)
    ottla.mirror("promote")

    def compare() -> None:
        caught_up(ottla, kafka, topic)
        same(kafka.records(topic), ottla.records(topic), "the committed records with their offsets")
        same(kafka.values(topic), committed * 2, "the committed values")

    committed += interleave(ottla, topic, "promoted")
    ottla.mirror("reverse")
    compare()
    committed += interleave(ottla, topic, "reversing")
    offset = ottla.ends(topic)[0] - 5
    ottla.commit(group, topic, offset)
    ottla.mirror("reverse", "--finish")
    same(kafka.ends(topic), ottla.ends(topic), "the end offsets after the failback")
    same(kafka.committed(group, topic), offset, "the group's offset on Kafka")
    same(wire.produce(ottla.bootstrap, topic, b"late")[0], wire.POLICY_VIOLATION, "the error after the failback")
    committed += interleave(kafka, topic, "back")
    kafka.commit(group, topic, offset + 10)
    compare()
    ottla.mirror("verify")
    ottla.mirror("promote")
    same(ottla.committed(group, topic), offset + 10, "the group's offset after the second promotion")
    committed += interleave(ottla, topic, "again")
    same(ottla.values(topic), committed * 2, "the committed values")


def small_source_batches(run: Run, kafka: Kafka) -> None:
    """A failback splits the batches that it has joined, if the source's limits are lower than the copy's."""
    messages = kafka.create(run.name("messages"), config={"max.message.bytes": 5_000})
    segments = kafka.create(run.name("segments"), config={"segment.bytes": 1 << 20})
    ottla = run.mirror(kafka)
    ottla.mirror("promote")
    kafka.configure(segments, {"internal.segment.bytes": 5_000})
    ottla.configure(messages, {"max.message.bytes": 1 << 20})
    values = [value.ljust(1_000, b".") for value in numbered("promoted", 300)]
    for topic in (messages, segments):
        ottla.send(topic, values)
    contains(ottla.notes("reverse", "--finish", "--dry-run"), "no problems found")
    ottla.mirror("reverse", "--finish")
    for topic in (messages, segments):
        same(kafka.values(topic), values, f"the values of {topic}")
        same(kafka.ends(topic), ottla.ends(topic), f"the end offsets of {topic}")


def oversized_record(run: Run, kafka: Kafka) -> None:
    """A reversal names the limit that a single record exceeds, and continues once it is raised."""
    topic = kafka.create(run.name("orders"), config={"max.message.bytes": 5_000})
    ottla = run.mirror(kafka)
    ottla.mirror("promote")
    ottla.configure(topic, {"max.message.bytes": 1 << 20})
    ottla.mirror("reverse")
    values = [bytes(20_000), *numbered("small", 20)]
    ottla.send(topic, values)
    until("the problem", lambda: contains(str(ottla.status()), "raise max.message.bytes"))
    kafka.configure(topic, {"max.message.bytes": 1 << 20})
    ottla.mirror("reverse", "--finish")
    same(kafka.values(topic), values, "the values")


def streams(run: Run, kafka: Kafka) -> None:
    """An `exactly_once_v2` application moves to Ottla and back, without its local state. Every count is exact."""
    lines, counts = (kafka.create(run.name(name), 2) for name in ("lines", "counts"))
    program = programs.java_program(TESTS / "evidence/streams/WordCount.java", "streams")
    ottla, chance = run.mirror(kafka, "--topics", "word-count-.*", "--groups", "word-count"), random.Random(1)
    sent: collections.Counter[bytes] = collections.Counter()

    def send(cluster: Client) -> None:
        for partition in (0, 1):
            words = [chance.choices(numbered("word", 20), k=5) for _ in range(50)]
            sent.update(word for line in words for word in line)
            cluster.send(lines, map(b" ".join, words), partition)

    def count(cluster: Client, name: str) -> None:
        application = run.start(name, [*program, cluster.bootstrap, run.folder / name, lines, counts])
        send(cluster)
        until(f"the counts ({name})", lambda: len(cluster.records(counts)) >= sent.total(), 2 * TIMEOUT)
        application.kill()
        until("the application's sessions to expire", lambda: not cluster.members("word-count"))
        got = sorted((record.key, int(record.value)) for record in cluster.records(counts))
        same(got, sorted((word, n + 1) for word, total in sent.items() for n in range(total)), f"the counts ({name})")
        # The application finds these on the other cluster.
        send(cluster)

    count(kafka, "before")
    ottla.mirror("promote")
    ottla.mirror("reverse")
    count(ottla, "moved")
    ottla.mirror("reverse", "--finish")
    count(kafka, "back")
    caught_up(kafka, ottla, counts)
    same(ottla.records(counts), kafka.records(counts), "the counts on both clusters")
    same(ottla.failures(), {}, "failed partitions")
