"""A minimal Kafka client for `scale`, for brokers on 127.0.0.1.

Its own cost is linear in the number of partitions, so that the ratios are the brokers'. Like Java's producer it sends one request to
each leader, with acks=all. It checks that offsets only grow: a partition that lost an acknowledged record would repeat one.
"""
import io
import socket
import struct
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

Partition = tuple[str, int]
PRODUCE, METADATA, CREATE_TOPICS = (0, 3), (3, 4), (19, 2)
TOPIC_ALREADY_EXISTS, POLICY_VIOLATION = 36, 44


class Response(io.BytesIO):
    def take(self, layout: str) -> tuple[int, ...]:
        return struct.unpack(">" + layout, self.read(struct.calcsize(">" + layout)))

    def text(self) -> str:
        return self.read(max(self.take("h")[0], 0)).decode()

    def array(self) -> range:
        return range(self.take("i")[0])


def text(value: str) -> bytes:
    return struct.pack(">h", len(value)) + value.encode()


def array(items: list[bytes]) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


def varint(value: int) -> bytes:
    out, value = b"", value << 1
    while value > 127:
        out, value = out + bytes([value & 127 | 128]), value >> 7
    return out + bytes([value])


def batch(size: int) -> bytes:
    """A record batch with one value of so many bytes."""
    record, now = b"\0\0\0\1" + varint(size) + bytes(size) + b"\0", int(time.time() * 1000)
    body = struct.pack(">hiqqqhii", 0, 0, now, now, -1, -1, -1, 1) + varint(len(record)) + record
    crc = 0xFFFFFFFF
    for byte in body:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return struct.pack(">qiibI", 0, len(body) + 9, -1, 2, crc ^ 0xFFFFFFFF) + body


class Client:
    def __init__(self, ports: list[int], timeout: float) -> None:
        self.ports, self.timeout = ports, timeout
        self.leaders: dict[Partition, int | None] = {}
        self.offsets: dict[Partition, int] = {}

    def attempts(self, what: str) -> Iterator[None]:
        """Pauses for a twentieth of the time so far, so that polling costs a long phase no larger a share than a short one."""
        began = time.monotonic()
        while (spent := time.monotonic() - began) < self.timeout:
            yield
            time.sleep(max(0.02, spent / 20))
        sys.exit(f"timed out waiting for {what}")

    def call(self, port: int, api: tuple[int, int], body: bytes, times: int = 1) -> list[Response]:
        """The responses that arrive before the connection fails."""
        responses = []
        with suppress(OSError, struct.error), socket.create_connection(("127.0.0.1", port), self.timeout) as link, link.makefile("rb") as reader:
            link.sendall((struct.pack(">ihhih", len(body) + 10, *api, 0, -1) + body) * times)
            for _ in range(times):
                size, _correlation = struct.unpack(">ii", reader.read(8))
                responses.append(Response(reader.read(size - 4)))
        return responses

    def create(self, topic: str, partitions: int, replicas: int) -> None:
        body = array([text(topic) + struct.pack(">ihii", partitions, replicas, 0, 0)]) + struct.pack(">i?", 60_000, False)
        for _ in self.attempts(f"topic {topic}"):
            for response in self.call(self.ports[-1], CREATE_TOPICS, body):
                _, _, (error,), message = response.take("ii"), response.text(), response.take("h"), response.text()
                if error == POLICY_VIOLATION:
                    sys.exit(message)
                if error in (0, TOPIC_ALREADY_EXISTS):
                    self.offsets |= {(topic, index): -1 for index in range(partitions)}
                    return

    def refresh(self, partitions: list[Partition]) -> None:
        for response in self.call(self.ports[-1], METADATA, array([text(topic) for topic in {topic for topic, _ in partitions}]) + b"\0"):
            response.take("i")
            ports = {}
            for _ in response.array():
                (node,), _host, (port,), _rack = response.take("i"), response.text(), response.take("i"), response.text()
                ports[node] = port
            _cluster, _controller = response.text(), response.take("i")
            for _ in response.array():
                _error, topic, _internal = response.take("h"), response.text(), response.take("?")
                for _ in response.array():
                    _, index, leader, replicas = response.take("hiii")
                    response.read(4 * response.take(f"{4 * replicas}xi")[0])
                    self.leaders[topic, index] = ports.get(leader)

    def await_leaders(self, ports: list[int]) -> None:
        left = list(self.offsets)
        for _ in self.attempts("leaders"):
            self.refresh(left)
            if not (left := [partition for partition in left if self.leaders.get(partition) not in ports]):
                return

    def produce(self, port: int, partitions: list[Partition], records: bytes, times: int = 1) -> list[Partition]:
        """Sends to those of the partitions that this broker leads; returns one item for each acknowledgement."""
        topics: dict[str, list[bytes]] = {}
        for topic, index in partitions:
            if self.leaders.get((topic, index)) == port:
                topics.setdefault(topic, []).append(struct.pack(">ii", index, len(records)) + records)
        body = struct.pack(">hhi", -1, -1, 30_000) + array([text(topic) + array(parts) for topic, parts in topics.items()])
        done = []
        for response in self.call(port, PRODUCE, body, times) if topics else []:
            for topic in (response.text() for _ in response.array()):
                for index, error, offset in (response.take("ihq8x") for _ in response.array()):
                    if error:
                        continue
                    if offset <= self.offsets[topic, index]:
                        sys.exit(f"{topic}-{index} acknowledged offset {offset} twice")
                    self.offsets[topic, index] = offset
                    done.append((topic, index))
        return done

    def write_to_each(self) -> None:
        left, records = list(self.offsets), batch(32)
        with ThreadPoolExecutor() as pool:
            for _ in self.attempts("a record in each partition"):
                self.refresh(left)
                sent = [pool.submit(self.produce, port, left, records) for port in self.ports]
                done = {partition for request in sent for partition in request.result()}
                if not (left := [partition for partition in left if partition not in done]):
                    return

    def fill(self, partition: Partition, records: bytes, count: int) -> None:
        while count > 0:
            for _ in self.attempts("a write"):
                self.refresh([partition])
                if done := sum(len(self.produce(port, [partition], records, min(count, 500))) for port in self.ports):
                    count -= done
                    break
