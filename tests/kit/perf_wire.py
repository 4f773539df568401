"""The few raw Kafka requests of `perf`. A client library would add its own waits."""

import socket
import struct
import time


def crc32c_table():
    table = []
    for byte in range(256):
        n = byte
        for _ in range(8):
            n = n >> 1 ^ 0x82F63B78 if n & 1 else n >> 1
        table.append(n)
    return table


CRC = crc32c_table()


def crc32c(data):
    c = 0xFFFFFFFF
    for b in data:
        c = CRC[(c ^ b) & 255] ^ c >> 8
    return c ^ 0xFFFFFFFF


class Wire:
    def __init__(self, bootstrap, timeout=60):
        host, port = bootstrap.split(",")[0].rsplit(":", 1)
        self.s = socket.create_connection((host, int(port)), timeout=timeout)
        self.s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.n = 0

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.s.close()

    def take(self, n):
        got = bytearray()
        while len(got) < n:
            more = self.s.recv(n - len(got))
            if not more:
                raise ConnectionError("closed by the broker")
            got += more
        return bytes(got)

    def call(self, key, version, body):
        self.n += 1
        head = struct.pack(">hhih4s", key, version, self.n, 4, b"perf")
        self.s.sendall(struct.pack(">i", len(head) + len(body)) + head + body)
        return Reader(self.take(struct.unpack(">i", self.take(4))[0])[4:])

    def create(self, topic, partitions):
        name = text(topic)
        r = self.call(19, 2, struct.pack(">i", 1) + name + struct.pack(">ihiii?", partitions, 1, 0, 0, 60000, False))
        r.get(">ii")
        r.text()
        (code,) = r.get(">h")
        if code not in (0, 36):
            raise RuntimeError(f"CreateTopics {topic}: error {code}")

    def delete(self, topic):
        r = self.call(20, 1, struct.pack(">i", 1) + text(topic) + struct.pack(">i", 60000))
        r.get(">ii")
        r.text()
        return r.get(">h")[0]

    def leaders(self, topic):
        """How many partitions have a leader (Metadata v1)."""
        r = self.call(3, 1, struct.pack(">i", 1) + text(topic))
        for _ in range(r.get(">i")[0]):
            r.get(">i")
            r.text()
            r.get(">i")
            r.text()
        r.get(">i")
        led = 0
        for _ in range(r.get(">i")[0]):
            r.get(">h")
            r.text()
            r.get(">?")
            for _ in range(r.get(">i")[0]):
                code, _, leader = r.get(">hii")
                for _ in range(2):
                    r.get(f">{r.get('>i')[0]}i")
                led += code == 0 and leader >= 0
        return led

    def produce(self, topic, value):
        """One record, acks=all (Produce v3); the error code."""
        record = bytes([0, 0, 0, 1]) + varint(len(value)) + value + b"\0"
        records = varint(len(record)) + record
        now = int(time.time() * 1000)
        tail = struct.pack(">hiqqqhii", 0, 0, now, now, -1, -1, -1, 1) + records
        batch = struct.pack(">qiibI", 0, len(tail) + 9, -1, 2, crc32c(tail)) + tail
        r = self.call(0, 3, struct.pack(">hhii", -1, -1, 30000, 1) + text(topic) + struct.pack(">iii", 1, 0, len(batch)) + batch)
        r.get(">i")
        r.text()
        r.get(">i")
        return r.get(">ih")[1]


class Reader:
    def __init__(self, data):
        self.data, self.at = data, 0

    def get(self, fmt):
        got = struct.unpack_from(fmt, self.data, self.at)
        self.at += struct.calcsize(fmt)
        return got

    def text(self):
        (n,) = self.get(">h")
        return self.get(f">{n}s")[0].decode() if n >= 0 else None


def text(s):
    return struct.pack(">h", len(s)) + s.encode()


def varint(n):
    n, out = n << 1, b""
    while n > 127:
        out, n = out + bytes([n & 127 | 128]), n >> 7
    return out + bytes([n])
