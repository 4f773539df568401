"""A topic that validates its values. All drivers' records go through it with one Kafka client, since serializers only make bytes."""
from base64 import b64decode, b64encode
from contextlib import closing
from typing import Any

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from driver import Driver
from examples import Example
from ottla import Broker

TIMEOUT_SECONDS = 60

Record = dict[str, Any]


class Topic:
    def __init__(self, cluster: Broker, name: str, validation: str) -> None:
        self.cluster = cluster
        self.name = cluster.topic(name, ottla_value_schema_validation=validation)
        self.producer = Producer({"bootstrap.servers": cluster.bootstrap})

    def serialize(self, writer: Driver, example: Example) -> Record:
        return writer.call("serialize", url=self.cluster.schema_registry, topic=self.name, **example)

    def deserialize(self, reader: Driver, example: Example, record: Record) -> object:
        """Asks another broker than `serialize` does."""
        return reader.call("deserialize", url=self.cluster.schema_registries[-1], topic=self.name, record=record, **example | {"value": None})

    def produce(self, record: Record) -> int:
        """Returns the record's offset."""
        reports = []
        headers = {name: b64decode(value) for name, value in record["headers"].items()}
        self.producer.produce(self.name, b64decode(record["value"]), headers=headers, on_delivery=lambda *report: reports.append(report))
        assert self.producer.flush(TIMEOUT_SECONDS) == 0, f"no response for {self.name}"
        [(error, message)] = reports
        if error:
            raise KafkaException(error)
        return message.offset()

    def fetch(self, offset: int) -> Record:
        with closing(Consumer({"bootstrap.servers": self.cluster.bootstrap, "group.id": "readers", "enable.auto.commit": False})) as consumer:
            consumer.assign([TopicPartition(self.name, 0, offset)])
            message = consumer.poll(TIMEOUT_SECONDS)
        assert message is not None and not message.error(), f"no record at offset {offset} of {self.name}"
        headers = {name: b64encode(value).decode() for name, value in message.headers() or []}
        return {"value": b64encode(message.value()).decode(), "headers": headers}

    def round_trip(self, writer: Driver, example: Example) -> Record:
        """The example as a consumer receives it."""
        return self.fetch(self.produce(self.serialize(writer, example)))

    def close(self) -> None:
        self.producer.close()
