"""The rows of `capacity`: what each one grows, its bound and its time limit.

A load takes the amounts to reach, in rising order. It yields each amount once the broker has acknowledged all of it, and raises `Stop` otherwise.
"""
import itertools
import os
import select
import socket
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from struct import pack, unpack_from

from capacity_wire import (
    PROBE_TOPIC,
    REFUSED,
    TIME_LIMIT,
    TIMEOUT_SECONDS,
    TOO_SLOW,
    WRONG_DATA,
    Client,
    Stop,
    batch,
    frame,
    produce_error,
    produce_request,
    receive,
    record,
    refusal,
)
from perf_wire import text

TOPIC, WIDE_PARTITIONS, TOPIC_PARTITIONS, BATCH_KEYS = "load", 200, 50, 10_000
SLOW_BYTES, SLOW_BYTES_PER_SECOND, SLOW_TICK_SECONDS = 900_000, 100_000, 0.2


def increments(amounts: list[int], unit: int = 1) -> Iterator[tuple[int, range]]:
    """Each amount, with the numbers of the units that it adds."""
    return ((amount, range(before // unit, amount // unit)) for before, amount in itertools.pairwise([0, *amounts]))


def producers(client: Client, amounts: list[int]) -> Iterator[int]:
    client.create([TOPIC], WIDE_PARTITIONS)
    for amount, added in increments(amounts, WIDE_PARTITIONS):
        batches = [batch(record(b"v"), producer=producer) for producer in client.init_producers([None] * len(added))]
        client.call([produce_request(TOPIC, range(WIDE_PARTITIONS), records) for records in batches], produce_error)
        yield amount


def groups(client: Client, amounts: list[int]) -> Iterator[int]:
    for amount, added in increments(amounts):
        client.join([f"group-{number}" for number in added], PROBE_TOPIC)
        yield amount


def offsets(client: Client, amounts: list[int]) -> Iterator[int]:
    client.create([TOPIC], WIDE_PARTITIONS)
    for amount, added in increments(amounts, WIDE_PARTITIONS):
        client.commit([text(f"group-{number}") + pack(">i", -1) + text("") for number in added], TOPIC, WIDE_PARTITIONS)
        yield amount


def transactional_ids(client: Client, amounts: list[int]) -> Iterator[int]:
    client.find_coordinator("transactional-0", transactional=True)
    for amount, added in increments(amounts):
        client.init_producers([f"transactional-{number}" for number in added])
        yield amount


def partitions(client: Client, amounts: list[int]) -> Iterator[int]:
    for amount, added in increments(amounts, TOPIC_PARTITIONS):
        client.create([f"{TOPIC}-{number}" for number in added], TOPIC_PARTITIONS)
        yield amount


def connections(client: Client, amounts: list[int]) -> Iterator[int]:
    idle = select.poll()
    for amount, added in increments(amounts):
        # Kafka's listener has a backlog of 50.
        for start in range(0, len(added), 40):
            opened = [client.connect() for _ in added[start:start + 40]]
            for connection in opened:
                connection.sendall(frame(18, 0, b""))
            for connection in opened:
                receive(connection)
                idle.register(connection, select.POLLIN)
        if closed := idle.poll(0):
            raise Stop(REFUSED, f"{len(closed)} idle connections were closed")
        yield amount


def send_slowly(client: Client, count: int, request: bytes) -> None:
    """A sender that the broker holds up does not catch up afterwards, as on a slow link."""
    unsent, unanswered, responses = {}, {}, select.poll()
    for _ in range(count):
        connection = client.connect()
        connection.sendall(frame(18, 0, b""))
        receive(connection)
        # Otherwise the kernel would take the whole request, and hide a broker that does not read.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 32_768)
        connection.setblocking(False)
        responses.register(connection, select.POLLIN)
        unsent[connection], unanswered[connection.fileno()] = memoryview(request), connection
    began = time.monotonic()
    while unanswered:
        client.check_deadline()
        tick = time.monotonic()
        if tick - began > TIMEOUT_SECONDS:
            raise Stop(TOO_SLOW, f"{len(unanswered)} were not acknowledged in {TIMEOUT_SECONDS} s")
        for connection, rest in unsent.items():
            try:
                unsent[connection] = rest[connection.send(rest[:int(SLOW_BYTES_PER_SECOND * SLOW_TICK_SECONDS)]):] if rest else rest
            except BlockingIOError:
                continue
        for descriptor, _ in responses.poll(0):
            responses.unregister(descriptor)
            with unanswered.pop(descriptor) as connection:
                connection.settimeout(TIMEOUT_SECONDS)
                if code := produce_error(receive(connection)):
                    raise refusal(code)
        time.sleep(max(0, tick + SLOW_TICK_SECONDS - time.monotonic()))


def slow_senders(client: Client, amounts: list[int]) -> Iterator[int]:
    client.create([TOPIC], 1)
    request = produce_request(TOPIC, [0], batch(record(os.urandom(SLOW_BYTES))))
    for amount in amounts:
        send_slowly(client, amount, request)
        yield amount


def message_size(client: Client, amounts: list[int]) -> Iterator[int]:
    client.create([TOPIC], 1)
    block = os.urandom(1024)
    for amount in amounts:
        client.write_and_read(TOPIC, batch(record(block * (amount // len(block)))))
        yield amount


def record_counts(client: Client, start: int, end: int, max_bytes: int) -> Iterator[int]:
    """The number of records that are left in each batch between two offsets."""
    while start < end:
        for found in client.fetch(TOPIC, start, max_bytes):
            base = unpack_from(">q", found)[0]
            if base >= end:
                return
            yield unpack_from(">i", found, 57)[0]
            start = base + unpack_from(">i", found, 23)[0] + 1


def keys(client: Client, amounts: list[int]) -> Iterator[int]:
    """Writes all keys and then all again, into one segment, and waits until the cleaner has removed the first copies."""
    [amount] = amounts
    client.create([TOPIC], 1, {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0})
    template = b"".join(record(b"v", b"PREFIX%04d" % index, index) for index in range(BATCH_KEYS))
    written = [client.produce(TOPIC, batch(template.replace(b"PREFIX", b"%06d" % number), BATCH_KEYS))
               for _ in range(2) for number in range(amount // BATCH_KEYS)]
    first, second = written[0], written[0] + amount
    # The active segment is never cleaned, and only a write rolls it. The config takes effect asynchronously.
    client.set_config(TOPIC, "segment.ms", "500")
    for _ in range(3):
        time.sleep(0.6)
        client.produce(TOPIC, batch(record(b"v", b"roll")))
    deadline, client.deadline = client.deadline, client.deadline + TIMEOUT_SECONDS  # leaves time to count
    while any(record_counts(client, first, second, 1)) and time.monotonic() < deadline:
        time.sleep(0.5)
    if left := sum(record_counts(client, first, second, 8 << 20)):
        raise Stop(TIME_LIMIT, f"{amount - left:,} keys were deduplicated")
    if (kept := sum(record_counts(client, second, second + amount, 8 << 20))) != amount:
        raise Stop(WRONG_DATA, f"{kept:,} of the latest records are left")
    yield amount


@dataclass(frozen=True)
class Row:
    load: Callable[[Client, list[int]], Iterator[int]]
    title: str
    bound: int
    seconds: int
    steps: int = 20
    # Every amount is a multiple of this.
    unit: int = 1
    # Each step doubles the amount, instead of adding the same.
    doubles: bool = False
    # Each one takes a file descriptor in Kafka, so the machine's limit lowers the bound.
    needs_files: bool = False

    def amounts(self, scale: float, spare_files: int) -> list[int]:
        bound = min(self.bound * scale, spare_files) if self.needs_files else self.bound * scale
        exact = (bound / 2 ** (self.steps - step) if self.doubles else bound * step / self.steps for step in range(1, self.steps + 1))
        return sorted({max(1, round(amount / self.unit)) * self.unit for amount in exact})


ROWS = {row.load.__name__.replace("_", "-"): row for row in (
    Row(producers, "pairs of idempotent producer and partition", 1_000_000, 90, unit=WIDE_PARTITIONS),
    Row(groups, "groups with one member", 50_000, 90),
    Row(offsets, "committed offsets", 2_000_000, 90, unit=WIDE_PARTITIONS),
    Row(transactional_ids, "transactional ids", 250_000, 90),
    Row(partitions, "partitions with one record", 25_000, 120, unit=TOPIC_PARTITIONS, needs_files=True),
    Row(connections, "idle connections", 25_000, 90, needs_files=True),
    Row(slow_senders, "concurrent senders of 900 KB at 100 KB/s", 1000, 120, steps=5),
    Row(message_size, "bytes in one message", 256 << 20, 60, steps=5, unit=1024, doubles=True),
    Row(keys, "keys deduplicated by compaction", 6_000_000, 120, steps=1, unit=BATCH_KEYS),
)}
