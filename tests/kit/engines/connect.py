"""Kafka Connect in distributed mode: its file connectors, restarts, two workers, offsets by REST, MirrorMaker 2, an exactly-once source."""

import json
import signal
import time

import engine
import shop
from engine import http, kill, retry, same
from support.ports import reserve_port

import packages

VERSION = "4.3.1"
SOURCE = f"org.apache.kafka:connect-runtime, connect-file, connect-json, connect-mirror {VERSION} (Maven)"
FILE = "org.apache.kafka.connect.file.FileStream"
LOG4J = engine.HERE.parent / "log4j2.xml"
JVM = ["-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", f"-Dlog4j2.configurationFile={LOG4J}"]


def install():
    parts = [f"org.apache.kafka:connect-{part}:{VERSION}" for part in ("runtime", "file", "json", "mirror")]
    return packages.jars(f"connect-{VERSION}", *parts, "org.apache.logging.log4j:log4j-slf4j-impl:2.25.5")


class Worker:
    """One process of a Connect cluster; its three internal topics are made by itself."""

    def __init__(self, r, group, name="worker", **settings):
        self.r, self.group, self.name, self.url = r, group, name, f"http://127.0.0.1:{reserve_port()}"
        config = {
            **r.java,
            **{f"{client}.{k}": v for client in ("producer", "consumer", "admin") for k, v in r.java.items()},
            "group.id": group,
            "listeners": self.url,
            "config.storage.topic": f"{group}-configs",
            "offset.storage.topic": f"{group}-offsets",
            "status.storage.topic": f"{group}-status",
            "config.storage.replication.factor": 1,
            "offset.storage.replication.factor": 1,
            "status.storage.replication.factor": 1,
            "key.converter": "org.apache.kafka.connect.storage.StringConverter",
            "value.converter": "org.apache.kafka.connect.storage.StringConverter",
            "plugin.discovery": "service_load",
            # Short, so that a killed worker is missed soon.
            "session.timeout.ms": 5000,
            "heartbeat.interval.ms": 1000,
            "scheduled.rebalance.max.delay.ms": 2000,
            "offset.flush.interval.ms": 1000,
        } | settings
        self.file = r.folder / f"{name}.properties"
        self.file.write_text("".join(f"{k}={v}\n" for k, v in config.items()))
        self.start()

    def start(self):
        self.process = self.r.start(self.name, "java", *JVM, "-cp", f"{install()}/*", "org.apache.kafka.connect.cli.ConnectDistributed", self.file)

        def up():
            if self.process.poll() is not None:
                raise RuntimeError(f"the worker ended with {self.process.returncode}")
            http("GET", f"{self.url}/health")

        retry(up, 60)

    def ask(self, method, kind, path, body=None):
        """About the connector of this kind. Its name is new in each run: the group of a sink is named after it alone."""
        return http(method, f"{self.url}/connectors/{self.group}-{kind}/{path}", body)

    def state(self, kind):
        s = self.ask("GET", kind, "status")
        return [s["connector"], *s["tasks"]]

    def running(self, kind, seconds=60):
        def check():
            states = self.state(kind)
            failed = [s["trace"] for s in states if s["state"] == "FAILED"]
            if failed:
                raise RuntimeError(f"{kind} failed: " + " | ".join(x for x in failed[0].splitlines() if not x.startswith("\tat"))[:400])
            assert len(states) > 1 and all(s["state"] == "RUNNING" for s in states), f"{kind}: {states}"

        retry(check, seconds)

    def connector(self, kind, **config):
        retry(lambda: self.ask("PUT", kind, "config", {k: str(v) for k, v in config.items()}), 30)
        self.running(kind)


def file_source(w, file, topic, **more):
    w.connector(
        "source",
        **{
            "connector.class": FILE + "SourceConnector",
            "file": file,
            "topic": topic,
            "topic.creation.default.partitions": 1,
            "topic.creation.default.replication.factor": 1,
            **more,
        },
    )


def file_sink(w, file, topic, **more):
    w.connector("sink", **{"connector.class": FILE + "SinkConnector", "file": file, "topics": topic, **more})


def order_lines(r, n):
    """ASCII only: the file source notes how many characters it has read, and skips as many bytes when it starts again."""
    return [json.dumps(o) for o in shop.orders(r.random, n)]


def append(file, lines):
    with open(file, "a", encoding="utf-8") as f:
        f.writelines(line + "\n" for line in lines)


def lines_of(file):
    return file.read_text("utf-8").split("\n")[:-1] if file.exists() else []


def values(r, topic, committed=False):
    return [m.value().decode() for m in r.read(topic, committed)]


def file_to_topic_to_file(r):
    """Lines of a file arrive in another one, all, once, in order; the internal topics are as Connect wants them."""
    lines, topic, group = order_lines(r, 20_000), r.name("orders"), r.name("connect")
    append(r.folder / "in", lines[:15_000])
    w = Worker(r, group)
    file_source(w, r.folder / "in", topic)
    retry(lambda: r.read(topic), 30)  # Connect makes this topic; were the sink first, its consumer would have the broker do it
    file_sink(w, r.folder / "out", topic)
    append(r.folder / "in", lines[15_000:])
    retry(lambda: same(lines_of(r.folder / "out"), lines, "lines"), 60)
    same(values(r, topic), lines)
    assert r.settings(f"{group}-offsets")["cleanup.policy"] == "compact"


def worker_stopped_and_started(r):
    """After SIGTERM and a new start each connector goes on where it was: nothing lost, nothing twice."""
    lines, topic = order_lines(r, 10_000), r.topic("orders", 1)
    append(r.folder / "in", lines[:5000])
    w = Worker(r, r.name("connect"))
    file_source(w, r.folder / "in", topic)
    file_sink(w, r.folder / "out", topic)
    retry(lambda: same(lines_of(r.folder / "out"), lines[:5000], "lines"), 60)
    kill(w.process, signal.SIGTERM)
    append(r.folder / "in", lines[5000:])
    w.start()
    retry(lambda: same(lines_of(r.folder / "out"), lines, "lines"), 60)


def worker_killed_and_another_takes_over(r):
    """Two workers share the tasks; one is killed in the middle: the other goes on, at least once and in order."""
    lines, topic, group = order_lines(r, 20_000), r.topic("orders", 1), r.name("connect")
    workers = [Worker(r, group, name, **{"consumer.session.timeout.ms": 6000}) for name in ("worker-a", "worker-b")]
    file_source(workers[0], r.folder / "in", topic)
    file_sink(workers[0], r.folder / "out", topic)
    owners = {s["worker_id"] for name in ("source", "sink") for s in workers[0].state(name)[1:]}
    assert len(owners) == 2, f"tasks of both connectors at {owners}"
    for i in range(0, 10_000, 500):
        append(r.folder / "in", lines[i : i + 500])
        time.sleep(0.05)
    kill(workers[0].process)
    append(r.folder / "in", lines[10_000:])

    def all_arrived():
        same(list(dict.fromkeys(lines_of(r.folder / "out"))), lines, "different lines")

    retry(all_arrived, 60)
    workers[1].running("source")
    workers[1].running("sink")


def offsets_by_rest(r):
    """A stopped sink is sent back to the start: Connect reads, alters and deletes the offsets of its group."""
    lines, topic = order_lines(r, 1000), r.topic("orders", 1)
    append(r.folder / "in", lines)
    w = Worker(r, r.name("connect"))
    file_source(w, r.folder / "in", topic)
    file_sink(w, r.folder / "out", topic)
    retry(lambda: same(lines_of(r.folder / "out"), lines, "lines"), 30)

    def offset():
        got = w.ask("GET", "sink", "offsets")["offsets"]
        return [o["offset"]["kafka_offset"] for o in got]

    retry(lambda: same(offset(), [1000], "offsets"), 20)
    for verb, body, start in (
        ("PATCH", {"offsets": [{"partition": {"kafka_topic": topic, "kafka_partition": 0}, "offset": {"kafka_offset": 900}}]}, 900),
        ("DELETE", None, 0),
    ):
        w.ask("PUT", "sink", "stop")
        retry(lambda verb=verb, body=body: w.ask(verb, "sink", "offsets", body), 20)
        (r.folder / "out").unlink()
        w.ask("PUT", "sink", "resume")
        retry(lambda verb=verb, start=start: same(lines_of(r.folder / "out"), lines[start:], f"lines after {verb}"), 30)


def sink_in_a_group_of_the_new_protocol(r):
    """group.protocol=consumer (KIP-848) for the consumers of a sink with two tasks."""
    lines, topic = order_lines(r, 5000), r.topic("orders", 4)
    r.write(topic, ((None, line) for line in lines))
    w = Worker(r, r.name("connect"))
    file_sink(w, r.folder / "out", topic, **{"tasks.max": 2, "consumer.override.group.protocol": "consumer"})
    retry(lambda: same(sorted(lines_of(r.folder / "out")), sorted(lines), "lines"), 60)
    assert r.group_type(f"connect-{w.group}-sink") == "CONSUMER"


def mirror_maker(r):
    """MirrorMaker 2 from the cluster to itself: records, partitions and settings of a topic, and the offsets of a group in the copy."""
    topic, group = r.topic("orders", 3, retention_ms=7_200_000), r.name("readers")
    records = [(str(o["order"]), json.dumps(o)) for o in shop.orders(r.random, 6000)]
    r.write(topic, records)
    r.commit(group, topic, 1000)
    w = Worker(r, r.name("connect"))
    settings = {
        **{f"{end}.cluster.{k}": v for end in ("source", "target") for k, v in r.java.items()},
        "source.cluster.alias": "west",
        "target.cluster.alias": "east",
        "topics": topic,
        "groups": group,
        "replication.factor": 1,
        "offset-syncs.topic.replication.factor": 1,
        "checkpoints.topic.replication.factor": 1,
        "sync.group.offsets.enabled": "true",
        "emit.checkpoints.interval.seconds": 1,
        "sync.group.offsets.interval.seconds": 1,
        "refresh.groups.interval.seconds": 1,
        **{f"{part}.converter": "org.apache.kafka.connect.converters.ByteArrayConverter" for part in ("key", "value")},
    }
    w.connector("mirror", **{"connector.class": "org.apache.kafka.connect.mirror.MirrorSourceConnector", **settings})

    def by_partition(t):
        return sorted((m.partition(), m.offset(), m.key(), m.value()) for m in r.read(t))

    retry(lambda: same(by_partition(f"west.{topic}"), by_partition(topic)), 60)
    assert r.settings(f"west.{topic}")["retention.ms"] == "7200000"
    w.connector("checkpoints", **{"connector.class": "org.apache.kafka.connect.mirror.MirrorCheckpointConnector", **settings})

    def translated():
        offset = r.committed(group, f"west.{topic}")
        assert 0 < offset <= 3000, f"the group is at {offset} in the copy"
        return offset

    return f"the group is at {retry(translated, 40)} in the copy, 3000 in the original"


def exactly_once_source(r):
    """exactly.once.source.support=enabled: the worker is killed twice in the middle, and each line is committed once.

    What the killed one had open holds up the new one until the broker has aborted it."""
    lines, topic = order_lines(r, 20_000), r.topic("orders", 1)
    w = Worker(r, r.name("connect"), **{"exactly.once.source.support": "enabled", "producer.transaction.timeout.ms": 5000})
    file_source(w, r.folder / "in", topic, **{"exactly.once.support": "required", "transaction.boundary": "poll", "batch.size": 100})
    for part in range(0, 20_000, 5000):
        for i in range(part, part + 5000, 250):
            append(r.folder / "in", lines[i : i + 250])
            time.sleep(0.02)
        if part in (0, 10_000):
            kill(w.process)
            w.start()
    retry(lambda: same(values(r, topic, committed=True), lines), 60)
    return f"{len(values(r, topic))} records uncommitted ones included"


CASES = [
    file_to_topic_to_file,
    worker_stopped_and_started,
    worker_killed_and_another_takes_over,
    offsets_by_rest,
    mirror_maker,
    sink_in_a_group_of_the_new_protocol,
    exactly_once_source,
]
