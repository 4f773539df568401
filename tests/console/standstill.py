"""Programs that consume and stand still, each for another reason, as they do at people's.

Each begins with records in a topic and runs until it is stopped.
"""
from __future__ import annotations

import json
import socket
import struct
import threading
from typing import Callable

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from support.waiting import Waiter

TOPIC, GROUP, CLIENT = "payments", "billing", "billing-1"


class Program:
    """An application with one consumer, which does something with each record."""

    def __init__(self, bootstrap: str, work: Callable[[dict], object], **settings: object) -> None:
        self.consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": GROUP, "client.id": CLIENT, "auto.offset.reset": "earliest",
                                  "enable.auto.commit": False, **{key.replace("_", "."): value for key, value in settings.items()}})
        self.consumer.subscribe([TOPIC])
        self.work, self.ends, self.done = work, threading.Event(), 0
        self.keeps: Producer | None = None
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self) -> None:
        while not self.ends.is_set():
            record = self.consumer.poll(0.2)
            if record is None or record.error():
                continue
            try:
                self.work(json.loads(record.value()))
                self.consumer.commit(record, asynchronous=False)
                self.done += 1
            except ValueError:
                # Tried again, as frameworks do it.
                self.consumer.seek(TopicPartition(record.topic(), record.partition(), record.offset()))
                self.ends.wait(0.5)
            except KafkaException as refused:
                if refused.args[0].code() not in (KafkaError.UNKNOWN_TOPIC_OR_PART, KafkaError._UNKNOWN_PARTITION):
                    raise
        self.consumer.close()

    def stop(self) -> None:
        self.ends.set()
        self.thread.join(20)


def filled(bootstrap: str, count: int = 60, **changed: object) -> None:
    """Puts payments there, of which one may be odd."""
    client = Producer({"bootstrap.servers": bootstrap, "linger.ms": 0})
    for index in range(count):
        payment = {"id": index, "amount": 10 + index} | (changed if index == count // 2 else {})
        client.produce(TOPIC, json.dumps(payment), f"order-{index}")
    client.flush()


def once(program: Program, count: int) -> Program:
    """The program, after it has done so many records."""
    assert Waiter(30, pause=0.05).holds(lambda: program.done >= count), f"{program.done} of {count} done"
    return program


def poisoned(bootstrap: str) -> Program:
    """It fails on a record, and tries it again for ever."""
    filled(bootstrap, amount="twelve")
    return once(Program(bootstrap, lambda payment: int(payment["amount"])), 30)


def held_back(bootstrap: str) -> Program:
    """It reads committed records, and a transaction stays open."""
    filled(bootstrap)
    program = once(Program(bootstrap, lambda _: None, isolation_level="read_committed"), 60)
    transfer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "transfer", "transaction.timeout.ms": 600_000})
    transfer.init_transactions(20)
    transfer.begin_transaction()
    transfer.produce(TOPIC, json.dumps({"id": 60, "amount": 1}), "half-done")
    transfer.flush()
    filled(bootstrap)
    program.keeps = transfer  # Its end would end the transaction.
    return program


def hanging(bootstrap: str) -> Program:
    """It got a record and does not call poll() any more; its client stays connected."""
    filled(bootstrap)
    program: Program

    def work(payment: dict) -> None:
        if payment["id"] == 30:
            program.ends.wait()

    program = Program(bootstrap, work)
    return once(program, 30)


def without_topic(bootstrap: str) -> Program:
    """Somebody deleted what it reads."""
    filled(bootstrap)
    program = once(Program(bootstrap, lambda _: None, topic_metadata_refresh_interval_ms=2000), 60)
    admin = AdminClient({"bootstrap.servers": bootstrap})
    admin.delete_topics([TOPIC])[TOPIC].result(20)
    return program


def read_at_follower(bootstrap: str, offset: int) -> None:
    """One fetch, as a consumer sends it to the replica in its rack. `ottla dev` has one rack, so that no client is sent there."""
    cluster = AdminClient({"bootstrap.servers": bootstrap}).list_topics(TOPIC, timeout=20)
    partition = cluster.topics[TOPIC].partitions[0]
    follower = cluster.brokers[next(node for node in partition.isrs if node != partition.leader)]
    client, topic = (struct.pack(">h", len(name)) + name.encode() for name in (CLIENT, TOPIC))
    # Version 11, without a session: one partition, none that is forgotten, and an empty rack.
    request = struct.pack(">hhi", 1, 11, 0) + client + struct.pack(">iiiibiii", -1, 500, 1, 1 << 20, 0, 0, -1, 1) + topic
    request += struct.pack(">iiiqqiih", 1, 0, -1, offset, -1, 1 << 20, 0, 0)
    with socket.create_connection((follower.host, follower.port), 20) as door:
        door.sendall(struct.pack(">i", len(request)) + request)
        assert door.recv(1), "the follower does not answer"
