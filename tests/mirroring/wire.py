"""Raw requests, for what client libraries hide: stored batches, leader epochs, sequence numbers and error codes. Nothing is retried."""

import hashlib
import struct
import time
from typing import NamedTuple

from perf_wire import Reader, Wire, crc32c, text, varint

LATEST, EARLIEST = -1, -2
NOT_ENOUGH_REPLICAS, POLICY_VIOLATION, INVALID_PRODUCER_ID_MAPPING = 19, 44, 49
ONE = struct.pack(">i", 1)


class Partition(NamedTuple):
    leader: int
    address: str
    epoch: int
    replicas: list[int]
    isr: list[int]


class Batch(NamedTuple):
    first: int
    last: int
    records: int
    attributes: int
    producer: int
    size: int
    #: Of all bytes after the leader epoch, which a mirror overwrites.
    digest: str


def call(addresses: str, key: int, version: int, body: bytes) -> Reader:
    """Asks the first of the brokers that responds."""
    first, _, others = addresses.partition(",")
    try:
        with Wire(first, 2 if others else 20) as connection:
            return connection.call(key, version, body)
    except OSError:
        if not others:
            raise
        return call(others, key, version, body)


def items(response: Reader) -> range:
    return range(response.get(">i")[0])


def metadata(bootstrap: str, topic: str) -> tuple[dict[int, str], list[Partition]]:
    """The live brokers, and the topic's partitions if it exists."""
    response, brokers, found = call(bootstrap, 3, 7, ONE + text(topic) + b"\0"), {}, {}
    response.get(">i")
    for _ in items(response):
        (node,), host, (port,), _rack = response.get(">i"), response.text(), response.get(">i"), response.text()
        brokers[node] = f"{host}:{port}"
    response.text()
    response.get(f">iih{len(text(topic))}x?")
    for _ in items(response):
        _error, index, leader, epoch = response.get(">hiii")
        replicas, isr, _offline = ([response.get(">i")[0] for _ in items(response)] for _ in range(3))
        found[index] = Partition(leader, brokers.get(leader, ""), epoch, replicas, isr)
    return brokers, [found[index] for index in sorted(found)]


def partitions(bootstrap: str, topic: str) -> list[Partition]:
    found = metadata(bootstrap, topic)[1]
    assert found, f"{topic} does not exist"
    assert all(partition.address for partition in found), f"a partition of {topic} has no leader"
    return found


def offsets(bootstrap: str, topic: str, timestamp: int = LATEST) -> list[int]:
    leaders, found = [partition.address for partition in partitions(bootstrap, topic)], {}
    for address in set(leaders):
        asked = [struct.pack(">iq", index, timestamp) for index, leader in enumerate(leaders) if leader == address]
        response = call(address, 2, 1, struct.pack(">ii", -1, 1) + text(topic) + struct.pack(">i", len(asked)) + b"".join(asked))
        response.get(f">i{len(text(topic))}x")
        for _ in items(response):
            index, error, _, offset = response.get(">ihqq")
            assert error == 0, f"ListOffsets of {topic}-{index}: error {error}"
            found[index] = offset
    return [found[index] for index in range(len(leaders))]


def fetch(address: str, topic: str, partition: int, offset: int) -> list[Batch]:
    body = struct.pack(">iiiibiii", -1, 500, 1, 8 << 20, 0, 0, -1, 1) + text(topic) + struct.pack(">iiiqqii", 1, partition, -1, offset, -1, 8 << 20, 0)
    response, found = call(address, 1, 10, body), []
    (error,) = response.get(f">14x{len(text(topic))}x8xh24x")
    assert error == 0, f"Fetch of {topic}-{partition} at {offset}: error {error}"
    response.get(f">{16 * len(items(response))}x4x")
    data = memoryview(response.data)[response.at:]
    while len(data) >= 12 and (size := 12 + struct.unpack_from(">i", data, 8)[0]) <= len(data):
        first, attributes, delta, producer, records = struct.unpack_from(">q13xhi16xq6xi", data)
        found.append(Batch(first, first + delta, records, attributes, producer, size, hashlib.sha256(data[16:size]).hexdigest()[:16]))
        data = data[size:]
    return found


def init_producer(bootstrap: str) -> tuple[int]:
    """A new producer id, in a tuple because it may be 0."""
    error, producer = call(bootstrap, 22, 1, struct.pack(">hi", -1, 60_000)).get(">4xhq")
    assert error == 0, f"InitProducerId: error {error}"
    return (producer,)


def produce(bootstrap: str, topic: str, value: bytes, producer: int = -1, sequence: int = -1, transaction: str = "") -> tuple[int, int]:
    """Sends one record to partition 0, and returns the error code and the offset."""
    record, now = bytes([0, 0, 0, 1]) + varint(len(value)) + value + b"\0", int(time.time() * 1000)
    checked = struct.pack(">hiqqqhii", 16 if transaction else 0, 0, now, now, producer, min(producer, 0), sequence, 1) + varint(len(record)) + record
    batch = struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked
    body = text(transaction) if transaction else struct.pack(">h", -1)
    body += struct.pack(">hii", -1, 15_000, 1) + text(topic) + struct.pack(">iii", 1, 0, len(batch)) + batch
    return call(partitions(bootstrap, topic)[0].address, 0, 7, body).get(f">4x{len(text(topic))}x8xhq")


def write_abort_marker(bootstrap: str, topic: str, producer: int) -> int:
    """What `kafka-transactions abort` sends for partition 0. Returns the error code."""
    name = bytes([len(topic) + 1]) + topic.encode()
    body = struct.pack(">xbqh?b", 2, producer, 0, False, 2) + name + struct.pack(">bixixx", 2, 0, 0)
    return call(partitions(bootstrap, topic)[0].address, 27, 1, body).get(f">11x{len(name)}x5xh")[0]
