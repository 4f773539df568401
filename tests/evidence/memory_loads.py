"""Clients that make a broker allocate: lookups, recompression, stalled consumers, idle connections, new state and scrapes.

Each load is one round against one broker, in raw requests. It returns how many operations succeeded.
"""
import contextlib
import functools
import gzip
import os
import socket
import sys
import time
import urllib.request
from collections.abc import Callable, Iterable
from struct import pack

from kit import find

sys.path.insert(0, str(find()))
from perf_wire import Reader, crc32c, text, varint

TOPICS = {"expanding:30": "retention.ms=-1", "recompressed:30": "compression.type=lz4", "tail:60": "retention.ms=-1"}


def array(items: Iterable[bytes]) -> bytes:
    listed = list(items)
    return pack(">i", len(listed)) + b"".join(listed)


def blob(value: bytes) -> bytes:
    return pack(">i", len(value)) + value


def batch(values: list[bytes], compressed: bool = False, producer: int = -1) -> bytes:
    records = [b"\0\0" + varint(at) + b"\1" + varint(len(value)) + value + b"\0" for at, value in enumerate(values)]
    payload, now, first = b"".join(varint(len(record)) + record for record in records), int(time.time() * 1000), min(producer, 0)
    body = pack(">hiqqqhii", compressed, len(values) - 1, now, now, producer, first, first, len(values))
    body += gzip.compress(payload) if compressed else payload
    return pack(">qiibI", 0, len(body) + 9, -1, 2, crc32c(body)) + body


@functools.cache
def expanding_batch() -> bytes:
    """10 MB of records in 30 KB."""
    return batch([b"0123456789" * 1000] * 1000, compressed=True)


@functools.cache
def random_batch(size: int) -> bytes:
    return batch([os.urandom(size)])


class Connection(socket.socket):
    def request(self, key: int, version: int, body: bytes) -> Connection:
        self.sendall(blob(pack(">hhi", key, version, 1) + text("memory") + body))
        return self

    def response(self) -> bytes:
        with self.makefile("rb") as stream:
            size = int.from_bytes(stream.read(4), "big")
            body = stream.read(size)
        if not size or len(body) < size:
            raise ConnectionResetError
        return body[4:]

    def succeeded(self, topic: str) -> bool:
        """For the first partition of a Produce, ListOffsets or OffsetCommit response."""
        return self.response()[14 + len(topic):][:2] == b"\0\0"

    def produce(self, topic: str, partitions: list[int], records: bytes, acks: int = -1) -> Connection:
        data = array(pack(">i", partition) + blob(records) for partition in partitions)
        return self.request(0, 7, pack(">hhi", -1, acks, 30_000) + array([text(topic) + data]))


class Round(contextlib.ExitStack):
    """The connections of one round, which end with it. `factor` multiplies the number of clients."""

    def __init__(self, node: int, port: int, http: str, factor: int = 1) -> None:
        super().__init__()
        self.node, self.port, self.http, self.factor = node, port, http, factor

    def connect(self) -> Connection:
        connection = self.enter_context(Connection())
        connection.settimeout(120)
        connection.connect(("127.0.0.1", self.port))
        return connection

    def partitions(self, topic: str) -> list[tuple[int, int, int]]:
        """The index, the leader and the ISR's size of each."""
        data = self.connect().request(3, 0, array([text(topic)])).response()
        read, found = Reader(data.split(text(topic), 1)[1]), []
        for _ in range(read.get(">i")[0]):
            _error, index, leader = read.get(">hii")
            _replicas, isr = (read.get(f">{read.get('>i')[0]}i") for _ in range(2))
            found.append((index, leader, len(isr)))
        return found

    def led(self, topic: str) -> list[int]:
        return [index for index, leader, _ in self.partitions(topic) if leader == self.node]

    def fill(self, topic: str, records: bytes) -> int:
        connection, led = self.connect(), self.led(topic)
        return sum(connection.produce(topic, led[at:at + 10], records).succeeded(topic) for at in range(0, len(led), 10))

    def concurrently(self, topic: str, send: Callable[[Connection, int], Connection]) -> int:
        count = 20 * self.factor
        sent = [send(self.connect(), partition) for partition in (self.led(topic) * count)[:count]]
        return sum(connection.succeeded(topic) for connection in sent)

    def metrics(self) -> list[str]:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"{self.http}/metrics", timeout=120) as response:
            return [line.decode() for line in response if line.startswith(b"ottla_memory_")]


def lookups(on: Round) -> int:
    topic = "expanding"
    return on.concurrently(topic, lambda client, index: client.request(2, 1, pack(">i", -1) + array([text(topic) + array([pack(">iq", index, 1)])])))


def recompression(on: Round) -> int:
    return on.concurrently("recompressed", lambda client, index: client.produce("recompressed", [index], expanding_batch()))


def stalled_consumers(on: Round) -> int:
    """Four sets of consumers each fetch the newest megabyte of every partition, and read nothing."""
    led, writer = on.led("tail"), on.connect()
    for _ in range(4):
        offsets = [writer.produce("tail", [index], random_batch(1_000_000)).response()[20:28] for index in led]
        wanted = array(pack(">i8si", index, offset, 1 << 20) for index, offset in zip(led, offsets, strict=True))
        for _ in range(5 * on.factor):
            on.connect().request(1, 4, pack(">iiiib", -1, 500, 1, 50 << 20, 0) + array([text("tail") + wanted]))
    return 20 * on.factor if led else 0


def idle_connections(on: Round) -> int:
    """Only the last broker gets the multiple, because of this process's limit on open files."""
    accepted = 0
    with contextlib.suppress(ConnectionResetError):
        for _ in range(1000 * (on.factor if on.node == 2 else 1)):
            accepted += bool(on.connect().request(18, 0, b"").response())
    return accepted


def unacknowledged_flood(on: Round) -> int:
    led, connection = on.led("tail"), on.connect()
    # A broker that no longer leads closes the connection.
    with contextlib.suppress(ConnectionError):
        for index in led * 3:
            connection.produce("tail", [index], random_batch(1_000_000), acks=0)
        connection.request(18, 0, b"").response()
        return len(led) * 3
    return 0


def scrape(on: Round) -> int:
    return int(bool(on.metrics()))


def producer_state(on: Round) -> int:
    """With 1,000 partitions, 30,000 pairs of producer and partition in the cluster."""
    led, connection = on.led("busy"), on.connect()
    return sum(connection.produce("busy", led, batch([b"x"], producer=10**9 + number)).succeeded("busy") for number in range(30 * on.factor))


def committed_offsets(on: Round) -> int:
    """100,000 offsets in the cluster. This broker accepts those of the groups that it coordinates."""
    connection, offsets = on.connect(), array([text("busy") + array(pack(">iqh", index, 0, 0) for index in range(100))])
    commits = (text(f"empty-{group}") + pack(">ihq", -1, 0, -1) + offsets for group in range(1000 * on.factor))
    return sum(connection.request(8, 2, commit).succeeded("busy") for commit in commits)


STATE = [producer_state, committed_offsets]
BURSTS = [lookups, recompression, stalled_consumers, idle_connections, unacknowledged_flood, scrape]
