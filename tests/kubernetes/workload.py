"""A producer and a consumer group (librdkafka) that check that no acknowledged record is lost, and measure pauses."""
import contextlib
import itertools
import threading
import time
from collections.abc import Iterator

import payload
from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer
from control_plane import Json, wait_for

TOPIC, PARTITIONS = "orders", 6


class Workload:
    def __init__(self, client: Json) -> None:
        # The test's balancer gives leadership back twenty times sooner than by default, so clients must reconnect sooner too.
        self.client = client | {"log_level": 0, "reconnect.backoff.max.ms": 500, "socket.connection.setup.timeout.ms": 1500}
        self.producer = Producer(self.client | {"enable.idempotence": True})
        #: The times of these events, by the record's sequence number.
        self.sent: list[float] = []
        self.acknowledged: dict[int, float] = {}
        self.consumed: dict[int, float] = {}
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=target, daemon=True) for target in (self.produce, self.consume)]
        for thread in self.threads:
            thread.start()
        self.catch_up()

    def produce(self) -> None:
        def delivered(error: KafkaError | None, message: Message) -> None:
            assert error is None, error
            self.acknowledged[payload.check(message.topic(), message.partition(), message.value())] = time.monotonic()

        for sequence in itertools.takewhile(lambda _: not self.stopping.wait(0.02), itertools.count()):
            self.sent.append(time.monotonic())
            partition = sequence % PARTITIONS
            self.producer.produce(TOPIC, payload.value(TOPIC, partition, sequence), partition=partition, on_delivery=delivered)
            self.producer.poll(0)
        self.producer.flush()

    def consumer(self, group: str) -> Consumer:
        consumer = Consumer(self.client | {"group.id": group, "auto.offset.reset": "earliest"})
        consumer.subscribe([TOPIC])
        return consumer

    @staticmethod
    def poll(consumer: Consumer) -> list[int]:
        return [payload.check(one.topic(), one.partition(), one.value()) for one in consumer.consume(10_000, 0.05) if not one.error()]

    def consume(self) -> None:
        with contextlib.closing(self.consumer("app-live")) as consumer:
            while not self.stopping.is_set():
                for sequence in self.poll(consumer):
                    self.consumed.setdefault(sequence, time.monotonic())

    def catch_up(self) -> int:
        """Waits for all records so far and a new one in each partition, and returns their number."""
        end = len(self.sent) + PARTITIONS
        wait_for("the producer and the consumer", lambda: all(one in self.acknowledged and one in self.consumed for one in range(end)))
        return end

    @contextlib.contextmanager
    def step(self, name: str) -> Iterator[None]:
        first, began = len(self.sent), time.monotonic()
        yield
        records = range(first, self.catch_up())
        producer, consumer = (max(times[one] - self.sent[one] for one in records) for times in (self.acknowledged, self.consumed))
        print(f"  {name:36} {time.monotonic() - began:5.1f} s; longest pause: producer {producer:.1f} s, consumer {consumer:.1f} s")

    def replicas(self) -> list[list[int]]:
        """Each partition's replicas, or nothing while the brokers do not answer."""
        try:
            return [partition.replicas for partition in self.producer.list_topics(TOPIC, 10).topics[TOPIC].partitions.values()]
        except KafkaException:
            return []

    def finish(self) -> None:
        """Stops, and reads the topic again: a record can be lost after it was consumed."""
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        read: list[int] = []
        with contextlib.closing(self.consumer("app-check")) as consumer:
            def has_all() -> bool:
                read.extend(self.poll(consumer))
                return self.acknowledged.keys() <= set(read)

            wait_for("every acknowledged record", has_all)
        assert sorted(read) == sorted(self.acknowledged), "records were duplicated"
        print(f"  all {len(read)} acknowledged records are there")
