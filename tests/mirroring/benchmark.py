"""The measurements of tests/evidence/mirroring."""

import argparse
import contextlib
import json
import logging
import os
import shutil
import signal
import statistics
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import kit
from checks import TIMEOUT, becomes, same, until
from destination import Ottla, memory_mib, steady_rate
from environment import CACHE
from fixture import Run
from source import Kafka, properties
from support.ports import reserve_port
from support.tools import KAFKA_VERSION, jars, java

RECORD_BYTES, BATCH_BYTES, PARTITIONS = 1000, 1 << 17, 12
Figures = dict[str, float]


class Sizes(NamedTuple):
    """Amounts of data are MB of values."""

    copy: int
    warm_ups: int
    rounds: int
    partitions: tuple[int, ...]
    lags: tuple[int, ...]
    throttles: tuple[int, ...]
    throttle_seconds: int


FULL = Sizes(copy=600, warm_ups=2, rounds=3, partitions=(100, 1000), lags=(10, 1000), throttles=(2, 20), throttle_seconds=15)
SMOKE = Sizes(copy=60, warm_ups=0, rounds=1, partitions=(10,), lags=(1, 5), throttles=(2,), throttle_seconds=5)


def report(name: str, figures: Figures) -> Figures:
    rounded = {key: round(value, 3) for key, value in figures.items()}
    print(name, rounded, file=sys.stderr)
    return rounded


def measure(ottla: Ottla, topic: str, records: int, *other_pids: int) -> Figures:
    """Watches the topic fill. The CPU time is that of the broker and the other processes."""
    samples, deadline = [], time.monotonic() + 2 * TIMEOUT
    while not samples or samples[-1][0] < records:
        assert time.monotonic() < deadline, f"{topic} did not get {records} records: {samples[-1:]}"
        if copied := sum(ottla.ends(topic)):
            samples.append((copied, time.monotonic(), kit.cpu_seconds(ottla.nodes[0].pid, *other_pids)))
        time.sleep(0.02)
    copied, seconds, cpu = (last - first for first, last in zip(samples[0], samples[-1], strict=True))
    assert copied, "the copy was too short to measure"
    return {"mb_per_s": copied * RECORD_BYTES / 1e6 / seconds, "cpu_s_per_gb": cpu / (copied * RECORD_BYTES / 1e9), "measured_share": copied / records}


class MirrorMaker:
    """One JVM for all rounds. Each round is a new MirrorSourceConnector, with the source's batch size instead of the slow default."""

    def __init__(self, run: Run, kafka: Kafka, ottla: Ottla) -> None:
        self.kafka, self.ottla, self.url = kafka, ottla, f"http://127.0.0.1:{reserve_port()}"
        file = run.folder / "worker.properties"
        file.write_text(properties({
            "bootstrap.servers": ottla.bootstrap, "listeners": self.url, "plugin.discovery": "service_load",
            "offset.storage.file.filename": run.folder / "offsets", "producer.batch.size": BATCH_BYTES,
            **{f"{part}.converter": "org.apache.kafka.connect.converters.ByteArrayConverter" for part in ("key", "value")},
        }))
        command = java(jars(CACHE, "mirror-maker"), "1g", "WARN", "-Xms1g", "org.apache.kafka.connect.cli.ConnectStandalone", str(file), measured=True)
        self.pid = run.start("mirror-maker", command).process.pid
        until("MirrorMaker to start", lambda: self.request("GET", ""), 2 * TIMEOUT)

    def request(self, method: str, path: str, body: dict[str, str] | None = None) -> bytes:
        data = json.dumps(body).encode() if body else None
        request = urllib.request.Request(f"{self.url}/connectors{path}", data, {"Content-Type": "application/json"}, method=method)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=TIMEOUT) as response:
            return response.read()

    def copy(self, alias: str, topic: str, records: int) -> Figures:
        copy = self.ottla.create(f"{alias}.{topic}", PARTITIONS)
        self.request("PUT", f"/{alias}/config", {
            "connector.class": "org.apache.kafka.connect.mirror.MirrorSourceConnector", "topics": topic, "tasks.max": str(os.cpu_count()),
            "source.cluster.alias": alias, "source.cluster.bootstrap.servers": self.kafka.bootstrap,
            "target.cluster.alias": "ottla", "target.cluster.bootstrap.servers": self.ottla.bootstrap,
            "replication.factor": "1", "offset-syncs.topic.replication.factor": "1", "sync.topic.acls.enabled": "false",
        })
        figures = measure(self.ottla, copy, records, self.pid)
        self.request("DELETE", f"/{alias}")
        self.ottla.delete(copy)
        return figures


@dataclass
class Benchmark:
    binary: Path
    root: Path
    kafka: Kafka
    sizes: Sizes

    @contextlib.contextmanager
    def broker(self) -> Iterator[tuple[Run, Ottla]]:
        folder = Path(tempfile.mkdtemp(dir=self.root))
        with contextlib.ExitStack() as stack:
            ottla = Ottla(stack, self.binary, folder)
            ottla.connect({"bootstrap.servers": self.kafka.bootstrap})
            yield Run(stack, self.binary, folder, 1), ottla
        shutil.rmtree(folder)

    def fill(self, topic: str, megabytes: int) -> int:
        """Grows the source's topic to this size, and returns its number of records."""
        producer = self.kafka.producer({"batch.size": BATCH_BYTES, "linger.ms": 100, "queue.buffering.max.messages": 0})
        ends, value = self.kafka.ends(topic), os.urandom(RECORD_BYTES)
        for partition, end in enumerate(ends):
            for _ in range(end, megabytes * 10**6 // RECORD_BYTES // len(ends)):
                producer.produce(topic, value, partition=partition)
            if len(producer) > 40_000:
                producer.finish()
        producer.finish()
        # Kafka's write-back must not compete with the destination's fsyncs.
        os.sync()
        return sum(self.kafka.ends(topic))

    def mirror(self, topic: str, records: int) -> Figures:
        with self.broker() as (run, ottla):
            command = run.start("create", ottla.cli.command("mirror", "create", "source", "--topics", topic))
            figures = measure(ottla, topic, records)
            command.finish()
            same(ottla.ends(topic), self.kafka.ends(topic), "the end offsets")
            return figures

    def produce(self, topic: str, records: int) -> Figures:
        with self.broker() as (run, ottla):
            ottla.create(topic, PARTITIONS)
            run.start("load", ottla.cli.command("bench", "produce", "--topic", topic, "--size", RECORD_BYTES, "--batch", BATCH_BYTES, "--duration", "2m"))
            return measure(ottla, topic, records)

    def first_copy(self) -> dict[str, object]:
        topic = self.kafka.create("first", PARTITIONS)
        records, rounds = self.fill(topic, self.sizes.copy), []
        with self.broker() as (run, ottla):
            maker = MirrorMaker(run, self.kafka, ottla)
            for number in range(self.sizes.warm_ups):
                report("warm-up", maker.copy(f"warm{number}", topic, records))
            for number in range(self.sizes.rounds):
                rounds.append({
                    "mirror_maker": report("MirrorMaker 2", maker.copy(f"round{number}", topic, records)),
                    "mirror": report("mirror", self.mirror(topic, records)),
                    "produce": report("produce", self.produce(topic, records)),
                })

        def against(other: str) -> Figures:
            ratios = {key: statistics.median(row["mirror"][key] / row[other][key] for row in rounds) for key in ("mb_per_s", "cpu_s_per_gb")}
            return report(f"mirror / {other}", ratios)

        return {"rounds": rounds, "median_ratios": {other: against(other) for other in ("mirror_maker", "produce")}}

    def memory(self) -> Iterator[Figures]:
        for partitions in self.sizes.partitions:
            topic = self.kafka.create(f"memory-{partitions}", partitions)
            for lag in self.sizes.lags:
                records = self.fill(topic, lag)
                with self.broker() as (_, ottla):
                    idle = memory_mib(ottla, "VmRSS")
                    ottla.mirror("create", "--topics", topic)
                    becomes(lambda topic=topic: sum(ottla.ends(topic)), records, "the copy")
                    yield report("memory", {"partitions": partitions, "lag_mb": lag, "idle_mib": idle, "peak_mib": memory_mib(ottla, "VmHWM")})

    def throttles(self) -> Iterator[Figures]:
        topic = self.kafka.create("throttled", PARTITIONS)
        for limit in self.sizes.throttles:
            records = self.fill(topic, limit * self.sizes.throttle_seconds)
            stored = sum(file.stat().st_size for file in self.kafka.nodes[0].directory.glob(f"data/{topic}-*/*.log"))
            with self.broker() as (_, ottla):
                ottla.mirror("create", "--topics", topic, "--throttle", limit * 10**6)
                rate = steady_rate(ottla, topic, records, TIMEOUT) * stored / records / 1e6
                yield report("throttle", {"limit_mb_per_s": limit, "mb_per_s": rate, "ratio": rate / limit})


def main(description: str) -> None:
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--binary", type=Path, default=kit.default_binary())
    parser.add_argument("--smoke", action="store_true", help="tiny sizes, which only show that the benchmark runs")
    parser.add_argument("--only", choices=("first_copy", "throttle", "memory"), action="append")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    logging.basicConfig(level=logging.CRITICAL)
    sizes = SMOKE if options.smoke else FULL
    results = {"commit": kit.commit(), "machine": kit.machine(), "kafka": KAFKA_VERSION, "sizes": sizes._asdict()}
    with tempfile.TemporaryDirectory(prefix="ottla-mirroring-") as root, contextlib.ExitStack() as stack:
        benchmark = Benchmark(options.binary.resolve(), Path(root), Kafka(stack, Path(root) / "kafka", measured=not options.smoke), sizes)
        parts = {"first_copy": benchmark.first_copy, "throttle": lambda: list(benchmark.throttles()), "memory": lambda: list(benchmark.memory())}
        results |= {name: part() for name, part in parts.items() if not options.only or name in options.only}
    print(json.dumps(results, indent=1))
