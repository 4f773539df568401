"""The raw, pipelined Kafka client of `capacity`. It retries as real clients do, and raises `Stop` when it gives up."""
import contextlib
import itertools
import socket
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from struct import pack, unpack_from

from kit import ROOT, find
from memory_loads import array, blob

sys.path.insert(0, str(find()))
from perf_wire import Reader, text, varint
from support.tools import packages

# The kit's checksum in pure Python would take minutes for these loads.
sys.path.insert(0, str(packages(ROOT / "target/compat", "crc32c==2.9.post0")))
from crc32c import crc32c  # type: ignore[import-not-found]

# The Java client's request.timeout.ms. A retriable error is retried for as long.
TIMEOUT_SECONDS = 30
# Kafka handles one request of a connection at a time, so only many connections fill its coordinators' batches.
CONNECTIONS = 64
RETRIABLE = {3: "UNKNOWN_TOPIC_OR_PARTITION", 5: "LEADER_NOT_AVAILABLE", 6: "NOT_LEADER_OR_FOLLOWER", 7: "REQUEST_TIMED_OUT",
             14: "COORDINATOR_LOAD_IN_PROGRESS", 15: "COORDINATOR_NOT_AVAILABLE", 16: "NOT_COORDINATOR", 19: "NOT_ENOUGH_REPLICAS",
             51: "CONCURRENT_TRANSACTIONS", 56: "KAFKA_STORAGE_ERROR", 89: "THROTTLING_QUOTA_EXCEEDED"}
ERRORS = RETRIABLE | {-1: "UNKNOWN_SERVER_ERROR", 2: "CORRUPT_MESSAGE", 10: "MESSAGE_TOO_LARGE", 18: "RECORD_LIST_TOO_LARGE",
                      37: "INVALID_PARTITIONS", 40: "INVALID_CONFIG", 44: "POLICY_VIOLATION"}
REFUSED, TOO_SLOW, TIME_LIMIT, WRONG_DATA = "refused", "too slow", "time limit", "wrong data"
BATCH_HEADER_BYTES = 61


class Stop(Exception):
    """Why a load cannot grow further."""

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(reason, detail)
        self.reason, self.detail = reason, detail


def refusal(code: int) -> Stop:
    return Stop(REFUSED, ERRORS.get(code, f"error {code}"))


def frame(key: int, version: int, body: bytes) -> bytes:
    header = pack(">hhi", key, version, 1) + text("capacity")
    return b"".join((pack(">i", len(header) + len(body)), header, body))


def record(value: bytes, key: bytes = b"", offset_delta: int = 0) -> bytes:
    head: bytes = b"\0\0" + varint(offset_delta) + (varint(len(key)) + key if key else b"\1") + varint(len(value))
    return b"".join((varint(len(head) + len(value) + 1), head, value, b"\0"))


def batch(records: bytes, count: int = 1, producer: int = -1) -> bytes:
    """With a producer id, that producer's first batch in a partition."""
    now, first = int(time.time() * 1000), min(producer, 0)
    head = pack(">hiqqqhii", 0, count - 1, now, now, producer, first, first, count)
    return pack(">qiibI", 0, len(head) + len(records) + 9, -1, 2, crc32c(records, crc32c(head))) + head + records


def produce_request(topic: str, partitions: Sequence[int], records: bytes) -> bytes:
    sized = blob(records)
    data = array(pack(">i", partition) + sized for partition in partitions)
    return frame(0, 7, pack(">hhii", -1, -1, TIMEOUT_SECONDS * 1000, 1) + text(topic) + data)


def error_at(position: int) -> Callable[[bytes], int]:
    return lambda response: int(unpack_from(">h", response, position)[0])


def partition_error(response: bytes, entry_bytes: int) -> int:
    """The first error in a response for one topic, whose entries begin with a partition and an error code."""
    start = 10 + unpack_from(">h", response, 4)[0]
    end = start + unpack_from(">i", response, start - 4)[0] * entry_bytes
    low_bytes = response[start + 5:end:entry_bytes]
    failed = low_bytes.lstrip(b"\0")
    return error_at(start + 4 + (len(low_bytes) - len(failed)) * entry_bytes)(response) if failed else 0


def produce_error(response: bytes) -> int:
    return partition_error(response, 30)


def receive(connection: socket.socket) -> bytes:
    """One response, without its correlation id."""
    def exactly(size: int) -> bytes:
        parts = []
        while size:
            parts.append(connection.recv(min(size, 1 << 20)))
            if not parts[-1]:
                raise ConnectionResetError("the broker closed the connection")
            size -= len(parts[-1])
        return b"".join(parts)

    return exactly(unpack_from(">i", exactly(8))[0] - 4)


class Client(contextlib.ExitStack):
    """Connections to one broker, which close with the client. Nothing is sent after `deadline`."""

    def __init__(self, port: int, deadline: float) -> None:
        super().__init__()
        self.port, self.deadline = port, deadline
        self.pool: list[socket.socket] = []

    def check_deadline(self) -> None:
        if time.monotonic() > self.deadline:
            raise Stop(TIME_LIMIT)

    def connect(self) -> socket.socket:
        self.check_deadline()
        connection = self.enter_context(socket.socket())
        connection.settimeout(TIMEOUT_SECONDS)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.connect(("127.0.0.1", self.port))
        return connection

    def exchange(self, requests: Sequence[bytes]) -> Iterator[bytes]:
        """The responses, in order. A connection's unanswered requests fit in its socket buffers, so that sending cannot deadlock."""
        width = min(CONNECTIONS, len(requests))
        while len(self.pool) < width:
            # The round trip keeps the listener's backlog from overflowing.
            self.pool.append(self.connect())
            self.pool[-1].sendall(frame(18, 0, b""))
            receive(self.pool[-1])
        window = width * max(1, min(32, 32_768 // len(requests[0])))
        for start in range(0, len(requests), window):
            self.check_deadline()
            sent = requests[start:start + window]
            for index, connection in enumerate(self.pool[:len(sent)]):
                connection.sendall(b"".join(sent[index::width]))
            yield from (receive(self.pool[index % width]) for index in range(len(sent)))

    def call(self, requests: Sequence[bytes], error_of: Callable[[bytes], int]) -> list[bytes]:
        """A successful response to each request."""
        responses, pending, progress = [b""] * len(requests), list(range(len(requests))), time.monotonic()
        while pending:
            failed = {}
            for index, response in zip(pending, self.exchange([requests[index] for index in pending]), strict=True):
                responses[index] = response
                if code := error_of(response):
                    if code not in RETRIABLE:
                        raise refusal(code)
                    failed[index] = code
            if len(failed) < len(pending):
                progress = time.monotonic()
            elif time.monotonic() - progress > TIMEOUT_SECONDS:
                raise refusal(failed[pending[0]])
            if pending := list(failed):
                time.sleep(min(1, 0.1 + (time.monotonic() - progress) / 4))
        return responses

    def create(self, topics: Sequence[str], partitions: int, configs: Mapping[str, object] | None = None) -> None:
        """Returns when each partition has taken a record."""
        entries = array(text(name) + text(str(value)) for name, value in (configs or {}).items())
        rest = pack(">ihi", partitions, 1, 0) + entries + pack(">ib", TIMEOUT_SECONDS * 1000, 0)
        self.call([frame(19, 2, pack(">i", 1) + text(topic) + rest) for topic in topics], lambda got: error_at(10 + got[9])(got))
        first = batch(record(b"v", b"first"))
        self.call([produce_request(topic, range(partitions), first) for topic in topics], produce_error)

    def set_config(self, topic: str, name: str, value: str) -> None:
        self.call([frame(44, 0, array([b"\2" + text(topic) + array([text(name) + b"\0" + text(value)])]) + b"\0")], error_at(8))

    def find_coordinator(self, key: str, transactional: bool = False) -> None:
        self.call([frame(10, 1, text(key) + pack(">b", transactional))], error_at(4))

    def init_producers(self, transactional_ids: Sequence[str | None]) -> list[int]:
        requests = [frame(22, 0, (text(name) if name else pack(">h", -1)) + pack(">i", 60_000)) for name in transactional_ids]
        return [unpack_from(">q", response, 6)[0] for response in self.call(requests, error_at(4))]

    def produce(self, topic: str, records: bytes) -> int:
        """Writes to partition 0, and returns the first offset."""
        return int(unpack_from(">q", self.call([produce_request(topic, [0], records)], produce_error)[0], 16 + len(topic))[0])

    def fetch(self, topic: str, offset: int, max_bytes: int = 1 << 20) -> list[memoryview]:
        """The whole batches of one response for partition 0."""
        wanted = array([text(topic) + array([pack(">iqi", 0, offset, max_bytes)])])
        response = self.call([frame(1, 4, pack(">iiiib", -1, 500, 1, max_bytes, 0) + wanted)], error_at(18 + len(topic)))[0]
        rest, batches = memoryview(response)[44 + len(topic):], []
        while len(rest) >= BATCH_HEADER_BYTES and (size := 12 + unpack_from(">i", rest, 8)[0]) <= len(rest):
            batches.append(rest[:size])
            rest = rest[size:]
        return batches

    def write_and_read(self, topic: str, records: bytes) -> None:
        fetched = self.fetch(topic, self.produce(topic, records))
        if not fetched or not records.endswith(fetched[0][BATCH_HEADER_BYTES:]) or len(fetched[0]) != len(records):
            raise Stop(WRONG_DATA, "an acknowledged record was not fetched")

    def join(self, groups: Sequence[str], topic: str) -> list[bytes]:
        """Gives each group one classic member, whose session outlasts the row. Returns the group, generation and member id of each, encoded."""
        subscription = pack(">h", 0) + array([text(topic)]) + pack(">i", -1)
        assignment = blob(pack(">h", 0) + array([text(topic) + array([pack(">i", 0)])]) + pack(">i", -1))
        rest = pack(">ii", 1_800_000, 300_000) + text("") + text("consumer") + array([text("range") + blob(subscription)])
        members, syncs = [], []
        for group, response in zip(groups, self.call([frame(11, 3, text(group) + rest) for group in groups], error_at(4)), strict=True):
            read = Reader(response)
            generation, _protocol, _leader, member = read.get(">ihi")[2], read.text(), read.text(), text(read.text())
            members.append(text(group) + pack(">i", generation) + member)
            syncs.append(frame(14, 1, members[-1] + array([member + assignment])))
        self.call(syncs, error_at(4))
        return members

    def commit(self, members: Sequence[bytes], topic: str, partitions: int) -> None:
        rest = pack(">q", -1) + array([text(topic) + array(pack(">iqh", index, 1, 0) for index in range(partitions))])
        self.call([frame(8, 2, member + rest) for member in members], lambda response: partition_error(response, 6))


PROBE_TOPIC, PROBE_NUMBERS = "probe", itertools.count()


def probe(port: int, deadline: float) -> None:
    """A new idempotent producer writes a record, and the member of a new group reads it and commits, on a new connection."""
    group = f"probe-{next(PROBE_NUMBERS)}"
    with Client(port, deadline) as client:
        client.call([frame(18, 0, b"")], error_at(0))
        client.call([frame(3, 1, array([text(PROBE_TOPIC)]))], lambda response: error_at(response.index(text(PROBE_TOPIC)) - 2)(response))
        producer = client.init_producers([None])[0]
        client.find_coordinator(group)
        members = client.join([group], PROBE_TOPIC)
        client.write_and_read(PROBE_TOPIC, batch(record(group.encode()), producer=producer))
        client.commit(members, PROBE_TOPIC, 1)
