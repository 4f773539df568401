"""The few requests that budgets send, written out by hand: there is no client whose own work would count."""
import socket
import struct
import time


def text(s):
    return struct.pack(">h", len(s)) + s.encode()


def connected(port):
    sock = socket.create_connection(("127.0.0.1", port), timeout=60)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return sock


def request(sock, key, version, body):
    """The body of the answer."""
    send(sock, key, version, body)
    return response(sock)


def send(sock: socket.socket, key: int, version: int, body: bytes) -> None:
    frame = struct.pack(">hhi", key, version, 7) + text("budgets") + body
    sock.sendall(struct.pack(">i", len(frame)) + frame)


def response(sock: socket.socket) -> bytes:
    size = struct.unpack(">i", receive(sock, 4))[0]
    return receive(sock, size)[4:]


def receive(sock, n):
    out = b""
    while len(out) < n:
        part = sock.recv(n - len(out))
        if not part:
            raise ConnectionError("the broker closed the connection")
        out += part
    return out


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def batch(value=b"hello"):
    """One record, as Produce takes it."""
    now = int(time.time() * 1000)
    record = bytes([0, 0, 0, 1]) + varint(len(value)) + value + bytes([0])
    record = varint(len(record)) + record
    tail = struct.pack(">hiqqqhii", 0, 0, now, now, -1, -1, -1, 1) + record
    head = struct.pack(">ibI", 0, 2, crc32c(tail))
    return struct.pack(">qi", 0, len(head) + len(tail)) + head + tail


def varint(number):
    """Of a length, in zigzag."""
    number, out = number * 2, b""
    while number > 0x7F:
        out, number = out + bytes([number & 0x7F | 0x80]), number >> 7
    return out + bytes([number])


def asked_for(sock, name):
    """Metadata of a topic, which makes it."""
    request(sock, 3, 4, struct.pack(">i", 1) + text(name) + b"\x01")


def produce(sock, name, records):
    """With acks=all to partition 0; the error of the answer."""
    body = struct.pack(">hhii", -1, -1, 30_000, 1) + text(name) + struct.pack(">iii", 1, 0, len(records)) + records
    answer = request(sock, 0, 3, body)
    return struct.unpack_from(">h", answer, 4 + 2 + len(name) + 4 + 4)[0]


def fetch(sock, name, most):
    """From the beginning of partition 0, so many bytes; the answer."""
    body = struct.pack(">iiiibi", -1, 500, 1, most, 0, 1) + text(name) + struct.pack(">iiqi", 1, 0, 0, most)
    return request(sock, 1, 4, body)


def create_topic(sock: socket.socket, name: str, partitions: int) -> None:
    created = request(sock, 19, 2, struct.pack(">i", 1) + text(name) + struct.pack(">ihiii?", partitions, 1, 0, 0, 600_000, False))
    assert struct.unpack_from(">h", created, 4 + 4 + 2 + len(name))[0] == 0, created


class FetchSession:
    """Follows partition 0 of an empty topic, with the first `idle` others in its session."""

    def __init__(self, port: int, topic: str, idle: int) -> None:
        self.sock, self.topic, self.id, self.epoch = connected(port), topic, 0, 0
        self.send(1 + idle, wait_ms=1)
        self.receive()

    def send(self, partitions: int = 1, wait_ms: int = 60_000) -> None:
        """Each fetch after the first takes one record."""
        offsets = [max(self.epoch - 1, 0)] + [0] * (partitions - 1)
        wanted = b"".join(struct.pack(">iqqi", index, offset, -1, 1 << 20) for index, offset in enumerate(offsets))
        head = struct.pack(">iiiibiii", -1, wait_ms, 1, 1 << 20, 0, self.id, self.epoch, 1)
        send(self.sock, 1, 7, head + text(self.topic) + struct.pack(">i", partitions) + wanted + struct.pack(">i", 0))

    def receive(self) -> bytes:
        fetched = response(self.sock)
        error, self.id = struct.unpack_from(">hi", fetched, 4)
        assert (error, bool(self.id)) == (0, True), fetched
        self.epoch += 1
        return fetched
