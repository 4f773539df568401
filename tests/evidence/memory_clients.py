"""The well-behaved clients of the memory benchmark: one that checks for loss, and short-lived ones of each kind."""
import contextlib
import threading
import time
from collections.abc import Callable
from struct import pack
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, ShareConsumer, TopicPartition
from members import Reader, text
from memory_loads import Round


def settings(bootstrap: str) -> dict[str, Any]:
    return {"bootstrap.servers": bootstrap, "log_level": 0, "metadata.recovery.strategy": "none", "reconnect.backoff.max.ms": 1000}


class SteadyClient(threading.Thread):
    """Writes numbered records to every partition of `busy`, and reads them in a group."""

    def __init__(self, bootstrap: str, partitions: int, rate: int) -> None:
        super().__init__(daemon=True)
        self.settings, self.partitions, self.rate, self.done = settings(bootstrap), partitions, rate, threading.Event()
        self.acknowledged: set[bytes] = set()
        self.latencies: list[float] = []
        self.failed = self.consumed = 0

    def on_delivery(self, error: Any, message: Any) -> None:
        if error:
            self.failed += 1
        else:
            self.acknowledged.add(message.key())
            self.latencies.append(message.latency())

    def run(self) -> None:
        producer, number = Producer(self.settings | {"enable.idempotence": True}), 0
        with contextlib.closing(Consumer(self.settings | {"group.id": "steady", "auto.offset.reset": "earliest"})) as consumer:
            consumer.subscribe(["busy"])
            while not self.done.wait(0.1):
                for _ in range(self.rate // 10):
                    number += 1
                    producer.produce("busy", b"v" * 1024, b"%d" % number, number % self.partitions, on_delivery=self.on_delivery)
                producer.poll(0)
                self.consumed += sum(bool(message.key()) for message in consumer.consume(10_000, 0))
        unsent = producer.flush(120)
        self.failed += unsent

    def finish(self) -> dict[str, float]:
        """Stops, and reads the topic again from its start."""
        self.done.set()
        self.join()
        missing, deadline = set(self.acknowledged), time.monotonic() + 300
        with contextlib.closing(Consumer(self.settings | {"group.id": "steady", "enable.auto.commit": False})) as consumer:
            consumer.assign([TopicPartition("busy", index, OFFSET_BEGINNING) for index in range(self.partitions)])
            while missing and time.monotonic() < deadline:
                missing.difference_update(message.key() for message in consumer.consume(500, 0.2))
        ordered = sorted(self.latencies)
        return {"acknowledged": len(ordered), "consumed": self.consumed, "failed": self.failed, "lost": len(missing),
                "latency_p50_s": round(ordered[len(ordered) // 2], 3), "latency_max_s": round(ordered[-1], 1)}


def receive(consumer: Any, poll: Callable[[], Any]) -> None:
    with contextlib.closing(consumer):
        consumer.subscribe(["busy"])
        deadline = time.monotonic() + 60
        while not any(not message.error() for message in poll()):
            if time.monotonic() > deadline:
                raise TimeoutError("no record in a minute")


def group_member(protocol: str, bootstrap: str, name: str) -> None:
    consumer = Consumer(settings(bootstrap) | {"group.id": name, "client.id": name, "group.protocol": protocol})
    receive(consumer, lambda: consumer.consume(10, 0.5))


def share_member(bootstrap: str, name: str) -> None:
    # Share groups do not expire, so ten of them are reused.
    consumer = ShareConsumer(settings(bootstrap) | {"group.id": f"share-{name[-1]}", "client.id": name})
    receive(consumer, lambda: consumer.poll(0.5))


def streams_member(bootstrap: str, name: str) -> None:
    """librdkafka has no streams groups. This member joins in raw requests, and leaves its session to expire once it has tasks."""
    topology = b"\1" + pack(">i", 0) + b"\2" + text("0") + b"\2" + text("busy") + b"\1" * 5 + b"\0\0"
    join = b"\0" + text(name) * 2 + pack(">iihi", 0, 0, 0, 30_000) + topology + b"\1" * 3 + text(name) + b"\xff\1\0\0\0\0"
    for address in bootstrap.split(",") * 40:
        with contextlib.suppress(OSError), Round(-1, int(address.split(":")[1]), "") as on:
            read = Reader(on.connect().request(88, 0, join).response()[5:])
            error, *_ = read.take(">h"), read.text(), read.text(), read.take(">16s")
            for _status in range(read.varint() - 1):
                read.take(">b"), read.text(), read.tags()
            if not error and read.varint() > 1:
                return
        time.sleep(0.5)
    raise TimeoutError("no task in a minute")


def transaction(bootstrap: str, name: str) -> None:
    producer = Producer(settings(bootstrap) | {"transactional.id": name, "client.id": name})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("busy", b"in a transaction")
    producer.commit_transaction(60)
