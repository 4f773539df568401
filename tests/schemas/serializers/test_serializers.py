"""Each library writes to a topic that validates payloads, and every library reads the record."""
import re
from base64 import b64decode, b64encode
from collections.abc import Iterator
from contextlib import closing

import examples
import pytest
from confluent_kafka import KafkaException
from driver import Driver, DriverError
from ottla import Broker
from topic import Record, Topic

FORMATS = list(examples.EXTENSIONS)
#: The libraries that have the whole wire format. kafkajs has neither ids in headers nor Protobuf's message indexes.
COMPLETE = ["confluent-python", "confluent-node", "franz-go"]
ALL = [*COMPLETE, "kafkajs"]
WRITERS = [(writer, kind) for writer in ALL for kind in FORMATS if (writer, kind) != ("kafkajs", "PROTOBUF")]

Drivers = dict[str, Driver]


@pytest.fixture
def topic(request: pytest.FixtureRequest, cluster: Broker) -> Iterator[Topic]:
    with closing(Topic(cluster, re.sub(r"[\W_]+", "-", request.node.name).strip("-"), "payload")) as created:
        yield created


def assert_refused(topic: Topic, record: Record) -> None:
    with pytest.raises(KafkaException, match="INVALID_RECORD"):
        topic.produce(record)


@pytest.mark.parametrize(("writer", "kind"), WRITERS)
def test_a_schema_with_a_reference_evolves(topic: Topic, drivers: Drivers, writer: str, kind: str) -> None:
    url = topic.cluster.schema_registry
    old, new = examples.order(kind, url), examples.order(kind, url, examples.ADD_NOTE[kind], note="ring twice")
    records = [topic.round_trip(drivers[writer], version) for version in (old, new)]
    with pytest.raises(DriverError, match=r"status 409: .*price"):
        topic.serialize(drivers[writer], examples.order(kind, url, examples.PRICE_AS_STRING[kind], price="free"))
    for reader in ALL:
        for version, record in zip((old, new), records, strict=True):
            assert topic.deserialize(drivers[reader], version, record) == version["value"], reader
    # A producer that has not been upgraded can still write.
    topic.produce(records[0])


@pytest.mark.parametrize("kind", FORMATS)
@pytest.mark.parametrize("writer", COMPLETE)
def test_the_id_is_in_a_header(topic: Topic, drivers: Drivers, writer: str, kind: str) -> None:
    example = examples.customer(kind) | {"header": True}
    record = topic.round_trip(drivers[writer], example)
    for reader in COMPLETE:
        assert topic.deserialize(drivers[reader], example, record) == example["value"], reader
    assert_refused(topic, record | {"headers": {}})


@pytest.mark.parametrize("writer", COMPLETE)
def test_a_nested_message(topic: Topic, drivers: Drivers, writer: str) -> None:
    parcel = {"sentAt": "2024-06-03T12:00:00Z", "weightGrams": "-9007199254740993", "size": "LARGE", "locker": 7}
    example = examples.protobuf_message("shipment", "shop.Shipment.Parcel", parcel)
    record = topic.round_trip(drivers[writer], example)
    for reader in COMPLETE:
        assert topic.deserialize(drivers[reader], example, record) == parcel, reader


@pytest.mark.parametrize("writer", COMPLETE)
def test_a_protobuf_map(topic: Topic, drivers: Drivers, writer: str) -> None:
    example = examples.protobuf_message("manifest", "shop.Manifest", {"labels": {"shop": "north"}})
    record = topic.round_trip(drivers[writer], example)
    # As in Confluent's registry, the text of a descriptor has `option map_entry`, which Go's compiler refuses.
    for reader in sorted({"confluent-python", "confluent-node", writer}):
        assert topic.deserialize(drivers[reader], example, record) == example["value"], reader


@pytest.mark.parametrize("writer", COMPLETE)
def test_a_message_nested_after_a_map(topic: Topic, drivers: Drivers, writer: str) -> None:
    """The libraries disagree on whether indexes count the map's entry, and the broker accepts both."""
    example = examples.protobuf_message("manifest", "shop.Manifest.Item", {"price": 12.5})
    assert topic.deserialize(drivers[writer], example, topic.round_trip(drivers[writer], example)) == example["value"]


@pytest.mark.parametrize("kind", FORMATS)
def test_libraries_share_a_subject(topic: Topic, drivers: Drivers, kind: str) -> None:
    example = examples.order(kind, topic.cluster.schema_registry)
    first, again = ([b64decode(topic.serialize(drivers[writer], example)["value"])[:5] for writer in ALL] for _ in range(2))
    assert first == again
    # A Protobuf descriptor and its source text are different schemas, unless they are normalized.
    assert kind == "PROTOBUF" or len(set(first)) == 1


@pytest.mark.parametrize("kind", FORMATS)
def test_a_bad_record_is_refused(topic: Topic, drivers: Drivers, kind: str) -> None:
    record = topic.serialize(drivers["confluent-python"], examples.order(kind, topic.cluster.schema_registry))
    good = b64decode(record["value"])
    truncated, without_id, unknown_id = good[:-1], b"an order", b"\0\x7f" + good[2:]
    for bad in (truncated, without_id, unknown_id):
        assert_refused(topic, record | {"value": b64encode(bad).decode()})
    assert topic.produce(record) == 0


def test_json_that_violates_a_referenced_schema_is_refused(topic: Topic, drivers: Drivers) -> None:
    # By default this serializer does not validate.
    example = examples.order("JSON", topic.cluster.schema_registry, customer={"name": 7})
    assert_refused(topic, topic.serialize(drivers["confluent-node"], example))


def test_protobuf_without_message_indexes_passes_only_the_id_check(topic: Topic, drivers: Drivers) -> None:
    kafkajs, example = drivers["kafkajs"], examples.order("PROTOBUF", topic.cluster.schema_registry)
    assert_refused(topic, topic.serialize(kafkajs, example))
    with closing(Topic(topic.cluster, "id-only", "id")) as lenient:
        assert lenient.deserialize(kafkajs, example, lenient.round_trip(kafkajs, example)) == example["value"]


@pytest.mark.parametrize("library", ALL)
def test_basic_authentication(secured: Broker, drivers: Drivers, library: str) -> None:
    driver = drivers[library]
    request = examples.customer("AVRO") | {"url": secured.schema_registry, "topic": library, "login": "admin:secret"}
    assert driver.call("deserialize", record=driver.call("serialize", **request), **request) == request["value"]
    for login, status in [("", 401), ("guest:welcome", 403), ("admin:wrong", 401)]:
        with pytest.raises(DriverError, match=f"status {status}"):
            driver.call("serialize", **request | {"login": login})
