"""The workloads of `compare`. Each runs one round against a running broker, and fails if it loses a record."""

import contextlib
import importlib.machinery
import itertools
import json
import os
import subprocess
import time
import types
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from compare_rounds import Broker, Figures, Row, metered, say
from kit import ROOT

perf = types.ModuleType("perf")
perf.__file__ = str(ROOT / "tests/kit/perf")
importlib.machinery.SourceFileLoader("perf", perf.__file__).exec_module(perf)

KIB = 1024
THROUGHPUT = ("records_per_s", "cpu_s_per_gb")
SERIAL = itertools.count()
# By default librdkafka pauses for a second when its queue is full, and waits out its last fetch before it exits.
CONSUMER = ("fetch.queue.backoff.ms=1", "fetch.wait.max.ms=100")
TAIL_CONSUMERS, TAIL_RATE = 4, 20_000
PRIMING_STEP_SECONDS, PRIMED_JIT_SHARE = 10, 0.1
# A small --scale shortens no `ottla bench` below this, because a cold Kafka would not complete a transaction.
BENCH_SECONDS_MIN = 4


def output(*command: object) -> str:
    done = subprocess.run([str(word) for word in command], check=False, stdout=subprocess.PIPE, text=True, timeout=120)
    if done.returncode:
        # With --format json, the error is in the output.
        say(done.stdout)
    done.check_returncode()
    return done.stdout


def generate(broker: Broker, mode: str, topic: str, *options: str) -> Figures:
    """Runs the kit's load generator, which exits with an error if a record fails."""
    return json.loads(output(perf.HOME / "load", mode, f"b={broker.bootstrap}", f"t={topic}", *options))


def throughput(result: Figures, expected: int) -> Figures:
    if result["failed"] or result["records"] != expected:
        raise RuntimeError(f"expected {expected} records: {result}")
    return {"records_per_s": result["records"] / result["seconds"], "bytes": result["bytes"]}


@dataclass(frozen=True)
class Loads:
    binary: Path
    share_reader: Path
    scale: float
    # The brokers' log directories are below it.
    data: Path

    def count(self, records: int) -> int:
        return max(1, int(records * self.scale))

    def cli(self, broker: Broker, *words: object) -> str:
        return output(self.binary, *words, "-b", broker.bootstrap)

    def bench(self, broker: Broker, verb: str, topic: str, seconds: float, *words: object) -> Figures:
        duration = f"{1000 * max(seconds * self.scale, min(seconds, BENCH_SECONDS_MIN)):.0f}ms"
        report = self.cli(broker, "bench", verb, "--topic", topic, "--duration", duration, "--warm-up", "0s", "--format", "json", *words)
        return json.loads(report)["items"][0]

    def create(self, broker: Broker, topic: str, partitions: int) -> None:
        """Creates a topic with a replica on each node."""
        self.cli(broker, "topic", "create", f"{topic}:{partitions}:{len(broker.pids)}")

    @contextlib.contextmanager
    def topic(self, broker: Broker, partitions: int) -> Iterator[str]:
        name = f"compare-{next(SERIAL)}"
        self.create(broker, name, partitions)
        try:
            yield name
        finally:
            broker.delete(name)

    def small_requests(self, broker: Broker, topic: str) -> Figures:
        """One producer and one consumer. More would take the CPU from the JIT compiler."""
        common = (f"p={len(broker.pids)}", "n=100000000", f"max={max(1, PRIMING_STEP_SECONDS * self.scale)}")
        with ThreadPoolExecutor() as pool:
            reading = pool.submit(generate, broker, "consume", topic, *common, "max.partition.fetch.bytes=2000", *CONSUMER)
            written = generate(broker, "produce", topic, *common, "linger.ms=0", "batch.num.messages=10", "queue.buffering.max.messages=300")
            return {"requests": written["requests"] + reading.result()["requests"]}

    def small_transactions(self, broker: Broker, topic: str) -> Figures:
        result = self.bench(broker, "transactions", topic, PRIMING_STEP_SECONDS, "--clients", 4, "--size", 100)
        return {"commits": result["requests_per_s"] * result["seconds"]}

    def prime(self, kafka: Broker, load: Callable[[Broker, str], Figures], seconds: float) -> list[Figures]:
        """Repeats `load` until the JIT compiler is nearly idle or `seconds` have passed, and returns the figures of each step.

        The JVM compiles a method after thousands of calls, and a round of full batches makes only hundreds.
        """
        deadline, steps = time.monotonic() + seconds * self.scale, []
        while time.monotonic() < deadline:
            with self.topic(kafka, 4) as topic:
                steps.append(metered(kafka, partial(load, kafka, topic)))
            say("  priming:", steps[-1])
            if steps[-1]["jit_s"] < PRIMED_JIT_SHARE * steps[-1]["cpu_s"]:
                break
        return steps

    def write(self, broker: Broker, topic: str, *, records: int, size: int, partitions: int = 1, options: tuple[str, ...] = ()) -> Figures:
        return throughput(generate(broker, "produce", topic, f"p={partitions}", f"n={records}", f"s={size}", *options), records)

    def produce(self, label: str, records: int, size: int, partitions: int = 1, *options: str) -> Row:
        write = partial(self.write, size=size, partitions=partitions, options=options)

        def run(broker: Broker, topic: str) -> Figures:
            # After a flush, Kafka's next entry in each mapped index causes a page fault. Two batches above the index interval go first.
            for _ in range(2):
                write(broker, topic, records=partitions * (1 + 6000 // size), options=())
            return metered(broker, lambda: write(broker, topic, records=self.count(records)))

        return Row(label, THROUGHPUT, run, partitions)

    def consume(self, label: str, records: int, size: int) -> Row:
        records = self.count(records)

        def run(broker: Broker, topic: str) -> Figures:
            options = [word for setting in CONSUMER for word in ("-X", setting)]
            return metered(broker, lambda: throughput(perf.rdkafka_performance(broker, False, topic, records, size, *options)[0], records))

        return Row(label, THROUGHPUT, run, fill=partial(self.write, records=records, size=size), reads_old_data=True)

    def consume_from_disk(self) -> Row:
        cached = self.consume("consume 1 KiB, from the disk", 600_000, KIB)

        def run(broker: Broker, topic: str) -> Figures:
            for segment in self.data.rglob(f"{topic}-0/*.log"):
                with segment.open("rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            before = broker.disk_read()
            figures = cached.run(broker, topic)
            if broker.disk_read() - before < figures["bytes"] / 2:
                raise RuntimeError(f"{broker.name} read most records from the page cache")
            return figures

        return replace(cached, run=run)

    def consume_newest(self) -> Row:
        def load(broker: Broker, topic: str) -> Figures:
            result = self.bench(broker, "consume", topic, 1)
            return {"records_per_s": result["records_per_s"], "bytes": result["records_per_s"] * result["seconds"] * KIB}

        # They fit in Ottla's tail cache.
        fill = partial(self.write, records=700, size=KIB)
        return Row("consume 1 KiB, newest data", THROUGHPUT, lambda broker, topic: metered(broker, lambda: load(broker, topic)), fill=fill)

    def tail(self) -> Row:
        """The CPU time includes the producer's requests, and is per GB consumed."""
        records = self.count(TAIL_RATE)

        def load(broker: Broker, topic: str) -> Figures:
            with ThreadPoolExecutor() as pool:
                reading = pool.submit(generate, broker, "consume", topic, f"n={records}", f"s={KIB}", f"c={TAIL_CONSUMERS}", "max=20", *CONSUMER)
                # The generator rounds the number of records down.
                generate(broker, "latency", topic, f"s={KIB}", f"rate={TAIL_RATE}", f"secs={(records + 0.5) / TAIL_RATE}", "warm=0")
                result = reading.result()
            if result["records"] < records * TAIL_CONSUMERS:
                raise RuntimeError(f"the consumers missed records: {result}")
            return {"bytes": result["bytes"]}

        def run(broker: Broker, _: str) -> Figures:
            with self.topic(broker, 1) as topic:
                # Kafka's first index entry is slow, so it is written here.
                self.write(broker, topic, records=2, size=5000, options=("batch.num.messages=1",))
                return metered(broker, lambda: load(broker, topic))

        return Row(f"{TAIL_CONSUMERS} consumers follow a producer", ("cpu_s_per_gb",), run)

    def latency(self) -> Row:
        def load(broker: Broker, topic: str) -> Figures:
            result = generate(broker, "e2e", topic, "s=100", "rate=500", f"secs={2 * self.scale}", "warm=0.3", "max=20", "linger.ms=0")
            return {key: result[key] for key in ("p50_ms", "p99_ms", "samples")}

        def run(broker: Broker, _: str) -> Figures:
            with self.topic(broker, 1) as topic:
                return metered(broker, lambda: load(broker, topic))

        return Row("500 records/s of 100 B, end to end", ("p50_ms", "p99_ms"), run)

    def transactions(self, label: str, producers: int) -> Row:
        def load(broker: Broker, topic: str) -> Figures:
            result = self.bench(broker, "transactions", topic, 1.2, "--clients", producers)
            rate = result["requests_per_s"]
            return {"transactions_per_s": rate, "transactions": rate * result["seconds"], "p50_ms": result["p50_ms"], "p99_ms": result["p99_ms"]}

        metrics = ("transactions_per_s", "cpu_us_per_transaction", "p50_ms", "p99_ms")
        return Row(label, metrics, lambda broker, topic: metered(broker, lambda: load(broker, topic)), producers)

    def share_group(self) -> Row:
        records, size, partitions = self.count(250_000), 100, 4

        def load(broker: Broker, topic: str, group: str) -> Figures:
            rate, read = map(float, output(self.share_reader, broker.bootstrap, topic, records, "share", group).split())
            return {"records_per_s": rate, "bytes": read * size}

        def run(broker: Broker, topic: str) -> Figures:
            group = f"share-{next(SERIAL)}"
            self.cli(broker, "config", "set", "--group", group, "share.auto.offset.reset=earliest")
            return metered(broker, lambda: load(broker, topic, group))

        # With batches above the limit of locked records, franz-go would wait for Kafka's fetches to time out.
        fill = partial(self.write, records=records, size=size, partitions=partitions, options=("batch.num.messages=500",))
        return Row("share consumer, 100 B", THROUGHPUT, run, partitions, fill)

    def rows(self) -> dict[str, list[Row]]:
        """The rows of each part. A round takes one or two seconds on two cores."""
        return {
            "produce": [
                self.produce("produce 100 B", 1_200_000, 100),
                self.produce("produce 1 KiB", 250_000, KIB),
                self.produce("produce 1 KiB, 256 partitions", 150_000, KIB, 256),
                self.produce("produce 1 KiB of JSON, lz4", 200_000, KIB, 1, "json=1", "compression.type=lz4"),
            ],
            "consume": [
                self.consume_newest(),
                self.tail(),
                self.consume("consume 100 B, older data", 1_200_000, 100),
                self.consume("consume 1 KiB, older data", 600_000, KIB),
                self.consume_from_disk(),
            ],
            "latency": [self.latency()],
            "transactions": [self.transactions("transactions, 8 producers", 8)],
            "groups": [self.share_group()],
            "cluster": [self.produce("produce 1 KiB, 3 replicas", 100_000, KIB, 16)],
        }
