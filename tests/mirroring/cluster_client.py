"""Reads and changes either cluster with librdkafka and raw requests, which share no code with Ottla."""

import contextlib
import functools
import logging
import time
from collections.abc import Iterable, Mapping
from concurrent.futures import Future
from typing import Any, NamedTuple

import confluent_kafka as rdkafka
import wire
from checks import TIMEOUT, becomes, same, until
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

Settings = Mapping[str, object]


def committed_offsets(consumer: rdkafka.Consumer, topic: str) -> list[TopicPartition] | None:
    """None while a new Kafka creates and loads its offsets topic."""
    error = rdkafka.KafkaError
    try:
        return consumer.committed([TopicPartition(topic, 0)], TIMEOUT)
    except rdkafka.KafkaException as failure:
        if failure.args[0].code() in (error.NOT_COORDINATOR, error.COORDINATOR_LOAD_IN_PROGRESS, error.COORDINATOR_NOT_AVAILABLE):
            return None
        raise


class Record(NamedTuple):
    partition: int
    offset: int
    timestamp: tuple[int, int]
    key: bytes | None
    headers: object
    value: bytes | None


def numbered(prefix: str, count: int) -> list[bytes]:
    return [f"{prefix}-{number}".encode() for number in range(count)]


def result(futures: Mapping[Any, Future]) -> Any:
    """Waits for all parts of an admin request, and returns the last one's result."""
    return [future.result(TIMEOUT) for future in futures.values()][-1]


class Producer(rdkafka.Producer):
    def __init__(self, settings: Settings) -> None:
        errors: list[rdkafka.KafkaError] = []
        super().__init__({"delivery.report.only.error": True, "on_delivery": lambda error, _: errors.append(error), **settings})
        self.errors = errors

    def enqueue(self, topic: str, values: Iterable[bytes], partition: int = 0, **fields: object) -> None:
        """A record's key is the start of its value."""
        for value in values:
            self.produce(topic, value, value[:20], partition, **fields)

    def send(self, topic: str, values: Iterable[bytes], partition: int = 0, **fields: object) -> None:
        self.enqueue(topic, values, partition, **fields)
        self.finish()

    def finish(self) -> None:
        same(self.flush(TIMEOUT), 0, "unacknowledged records")
        same(self.errors, [], "delivery errors")


class Client:
    def __init__(self, bootstrap: str, settings: Settings | None = None) -> None:
        self.bootstrap = bootstrap
        self.settings = {"bootstrap.servers": bootstrap, "logger": logging.getLogger("librdkafka"), "reconnect.backoff.max.ms": 500, **(settings or {})}

    @functools.cached_property
    def admin(self) -> AdminClient:
        return AdminClient(self.settings)

    def producer(self, settings: Settings | None = None) -> Producer:
        producer = Producer({**self.settings, **(settings or {})})
        # A topic that is first used before there is a connection waits a second for its metadata.
        producer.cluster_id(TIMEOUT)
        return producer

    def transactional(self, name: str) -> Producer:
        producer = self.producer({"transactional.id": name, "transaction.timeout.ms": 600_000})
        producer.init_transactions(TIMEOUT)
        return producer

    def send(self, topic: str, values: Iterable[bytes], partition: int = 0, **fields: object) -> None:
        self.producer({"max.in.flight": 1}).send(topic, values, partition, **fields)

    def create(self, topic: str, partitions: int = 1, config: Settings | None = None, replicas: list[int] | None = None) -> str:
        placement = {"replica_assignment": [replicas] * partitions} if replicas else {}
        result(self.admin.create_topics([NewTopic(topic, partitions, config={key: str(value) for key, value in (config or {}).items()}, **placement)]))
        becomes(lambda: wire.offsets(self.bootstrap, topic), [0] * partitions, f"the new topic {topic}", 3 * TIMEOUT)
        return topic

    def delete(self, topic: str) -> None:
        result(self.admin.delete_topics([topic]))
        becomes(lambda: wire.metadata(self.bootstrap, topic)[1], [], f"the deletion of {topic}")

    def configure(self, name: str, config: Settings, kind: str = "topic") -> None:
        entries = [ConfigEntry(key, str(value), incremental_operation=AlterConfigOpType.SET) for key, value in config.items()]
        result(self.admin.incremental_alter_configs([ConfigResource(kind, name, incremental_configs=entries)]))

    def config(self, name: str, key: str, kind: str = "topic") -> str:
        return result(self.admin.describe_configs([ConfigResource(kind, name)]))[key].value

    def trim(self, topic: str, offset: int, partition: int = 0) -> None:
        same(result(self.admin.delete_records([TopicPartition(topic, partition, offset)])).low_watermark, offset, "the log start offset")

    def commit(self, group: str, topic: str, offset: int, **fields: object) -> None:
        with contextlib.closing(rdkafka.Consumer({**self.settings, "group.id": group})) as consumer:
            until("the coordinator", lambda: committed_offsets(consumer, topic))
            same(consumer.commit(offsets=[TopicPartition(topic, 0, offset, **fields)], asynchronous=False)[0].error, None, "the commit's error")

    def committed(self, group: str, topic: str) -> int:
        with contextlib.closing(rdkafka.Consumer({**self.settings, "group.id": group})) as consumer:
            return until("the coordinator", lambda: committed_offsets(consumer, topic))[0].offset

    def join(self, stack: contextlib.ExitStack, group: str, topic: str) -> rdkafka.Consumer:
        """A member that commits nothing."""
        consumer = stack.enter_context(contextlib.closing(rdkafka.Consumer({**self.settings, "group.id": group, "enable.auto.commit": False})))
        consumer.subscribe([topic])
        until("the assignment", lambda: consumer.poll(0.2) is None and consumer.assignment())
        return consumer

    def members(self, group: str) -> list[Any]:
        return result(self.admin.describe_consumer_groups([group])).members

    def partitions(self, topic: str) -> list[wire.Partition]:
        return until(f"the leaders of {topic}", lambda: wire.partitions(self.bootstrap, topic))

    def ends(self, topic: str) -> list[int]:
        return until(f"the end offsets of {topic}", lambda: wire.offsets(self.bootstrap, topic))

    def starts(self, topic: str) -> list[int]:
        return until(f"the start offsets of {topic}", lambda: wire.offsets(self.bootstrap, topic, wire.EARLIEST))

    def batches(self, topic: str) -> list[list[wire.Batch]]:
        """The stored batches of each partition."""
        logs: list[list[wire.Batch]] = []
        for index, (start, end, partition) in enumerate(zip(self.starts(topic), self.ends(topic), self.partitions(topic), strict=True)):
            log: list[wire.Batch] = []
            while (offset := log[-1].last + 1 if log else start) < end:
                log += until(f"{topic}-{index} at {offset}", functools.partial(wire.fetch, partition.address, topic, index, offset))
            logs.append(log)
        return logs

    def records(self, topic: str, isolation: str = "read_committed") -> list[Record]:
        settings = {"group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True, "fetch.wait.max.ms": 10}
        starts, found, deadline = self.starts(topic), [], time.monotonic() + TIMEOUT
        unread = set(range(len(starts)))
        with contextlib.closing(rdkafka.Consumer({**self.settings, **settings, "isolation.level": isolation, "auto.offset.reset": "error"})) as consumer:
            consumer.list_topics(topic, TIMEOUT)
            consumer.assign([TopicPartition(topic, index, start) for index, start in enumerate(starts)])
            while unread:
                assert time.monotonic() < deadline, f"the consumer hangs in partitions {unread} of {topic}"
                if (message := consumer.poll(0.1)) is None:
                    continue
                if message.error():
                    assert message.error().code() == rdkafka.KafkaError._PARTITION_EOF, message.error()
                    unread.discard(message.partition())
                else:
                    found.append(Record(message.partition(), message.offset(), message.timestamp(), message.key(), message.headers(), message.value()))
        return sorted(found, key=lambda record: record.partition)

    def values(self, topic: str) -> list[bytes | None]:
        return [record.value for record in self.records(topic)]
