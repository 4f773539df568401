"""The part `tls` of `compare`: kcat produces and consumes over TLS. The kit's librdkafka has no TLS."""

import contextlib
import subprocess
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

from compare_loads import KIB, THROUGHPUT, Loads
from compare_rounds import Broker, Figures, Row, measure, metered
from secured import Secured

RECORDS, SMALL_RECORDS = 250_000, 50_000
# No login, because Kafka 4 rejects the SCRAM messages of the librdkafka in Debian's kcat.
SETTINGS = {"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURE:SSL", "log.segment.delete.delay.ms": 1000}
# kcat pauses for a second when its queue is full.
CONSUMER = ("queued.min.messages=10000000", "queued.max.messages.kbytes=2000000", "fetch.wait.max.ms=100")


class TlsLoads:
    def __init__(self, loads: Loads, servers: dict[str, Secured], folder: Path) -> None:
        self.servers, self.records = servers, loads.count(RECORDS)
        self.large, self.small = folder / "large", folder / "small"
        self.large.write_text(("x" * KIB + "\n") * self.records)
        self.small.write_text(("x" * 100 + "\n") * SMALL_RECORDS)

    def kcat(self, broker: Broker, topic: str, words: list[object], *settings: str) -> Figures:
        server = self.servers[broker.name]
        options = [word for setting in ("security.protocol=SSL", f"ssl.ca.location={server.ca}", *settings) for word in ("-X", setting)]
        began = time.monotonic()
        subprocess.run(["kcat", "-q", "-b", server.secure, "-t", topic, "-p", "0", *options, *map(str, words)], check=True, timeout=120)
        return {"records_per_s": self.records / (time.monotonic() - began), "bytes": self.records * KIB}

    def produce(self, broker: Broker, topic: str) -> Figures:
        return self.kcat(broker, topic, ["-P", "-l", self.large], "acks=all", "linger.ms=5")

    def consume(self, broker: Broker, topic: str) -> Figures:
        return self.kcat(broker, topic, ["-C", "-o", "beginning", "-c", self.records, "-f", ""], *CONSUMER)

    def small_requests(self, broker: Broker, topic: str) -> Figures:
        self.kcat(broker, topic, ["-P", "-l", self.small], "linger.ms=0", "batch.num.messages=5")
        self.kcat(broker, topic, ["-C", "-o", "beginning", "-c", SMALL_RECORDS, "-f", ""], "max.partition.fetch.bytes=2000", *CONSUMER)
        return {}

    def rows(self) -> list[Row]:
        return [
            Row("produce 1 KiB over TLS", THROUGHPUT, lambda broker, topic: metered(broker, partial(self.produce, broker, topic))),
            Row("consume 1 KiB over TLS", THROUGHPUT, lambda broker, topic: metered(broker, partial(self.consume, broker, topic)), fill=self.produce),
        ]


def rows(loads: Loads, kit: Path, folder: Path, priming_seconds: float, rounds: tuple[int, int]) -> Iterator[dict[str, Any]]:
    """`rounds` are Kafka's warm-up rounds, and the measured ones."""
    with Secured(loads.binary, folder / "kafka", kit, SETTINGS) as kafka, Secured(loads.binary, folder / "ottla", None, SETTINGS) as ottla:
        servers = {"kafka": kafka, "ottla": ottla}
        tls, brokers = TlsLoads(loads, servers, folder), [Broker(name, server.plain, [server.pid]) for name, server in servers.items()]
        loads.prime(brokers[0], tls.small_requests, priming_seconds)
        for number, row in enumerate(tls.rows()):
            topic = f"tls-{number}"
            with contextlib.ExitStack() as undo:
                for broker in brokers:
                    loads.create(broker, topic, 1)
                    undo.callback(broker.delete, topic)
                    if row.fill:
                        row.fill(broker, topic)
                yield measure(row, topic, brokers, *rounds)
