"""Measures the broker's CPU for schema validation, and the time to load a large registry.

    python3 schema_validation.py [BINARY]

It sends prepared batches of 1 KiB records, so that the client costs little. The levels take turns,
and each ratio is to a topic without validation that gets the same bytes. Linux only.
"""

import gzip
import json
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import time
from http.client import HTTPConnection
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
import kit
from support.broker import Ottla
from support.ports import reserve_port

LEVELS = ("off", "id", "payload")
ROUNDS = 5
REQUESTS = 1_000
PIPELINED = 5
BATCH_RECORDS = 64
VERSIONS = 100_000
FIELDS = [f"f{number}" for number in range(1, 16)]


def crc_entry(value: int) -> int:
    for _ in range(8):
        value = (value >> 1) ^ (0x82F63B78 if value & 1 else 0)
    return value


CRC_TABLE = [crc_entry(byte) for byte in range(256)]


def varint(number: int) -> bytes:
    out, rest = bytearray(), number << 1
    while rest >= 0x80:
        out.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes([*out, rest])


def sized(data: bytes) -> bytes:
    return varint(len(data)) + data


def batch(records: list[tuple[bytes, bytes]], codec: str, ages_ms: list[int] | None = None) -> bytes:
    ages = ages_ms or [0] * len(records)
    oldest = max(ages)
    data = b"".join(
        sized(b"\0" + varint(oldest - ages[index]) + varint(index) + sized(key) + sized(value) + b"\0")
        for index, (key, value) in enumerate(records)
    )
    now, count = int(time.time() * 1000), len(records)
    body = struct.pack(">hiqqqhii", codec == "gzip", count - 1, now - oldest, now - min(ages), -1, -1, -1, count)
    body += gzip.compress(data) if codec == "gzip" else data
    crc = 0xFFFFFFFF
    for byte in body:
        crc = CRC_TABLE[(crc ^ byte) & 0xFF] ^ (crc >> 8)
    return struct.pack(">qiibI", 0, len(body) + 9, -1, 2, crc ^ 0xFFFFFFFF) + body


def produce(broker: Ottla, topic: str, records: bytes, times: int) -> None:
    """Sends Produce v3 with acks=1."""
    body = struct.pack(">hhihhhiih", 0, 3, 0, -1, -1, 1, 30_000, 1, len(topic)) + topic.encode()
    body += struct.pack(">iii", 1, 0, len(records)) + records
    frame = struct.pack(">i", len(body)) + body
    with socket.create_connection(("127.0.0.1", broker.port), 60) as link:
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        responses = link.makefile("rb")
        for step in range(times + PIPELINED):
            if step >= PIPELINED:
                response = responses.read(int.from_bytes(responses.read(4), "big"))
                if code := struct.unpack_from(">h", response, 18 + len(topic))[0]:
                    sys.exit(f"{topic} refused a batch with error {code}")
            if step < times:
                link.sendall(frame)


def cli(broker: Ottla, *words: str) -> bytes:
    environment = {"OTTLA_BOOTSTRAP_SERVERS": broker.bootstrap}
    done = subprocess.run([broker.command[0], *words], env=environment, check=False, capture_output=True)
    if done.returncode:
        sys.exit(f"ottla {' '.join(words)}: {done.stderr.decode()}")
    return done.stdout


def schema_id(port: int, path: str, body: dict[str, str] | None = None) -> int:
    link = HTTPConnection("127.0.0.1", port, timeout=60)
    text, headers = json.dumps(body) if body else None, {"Content-Type": "application/json"}
    link.request("POST" if body else "GET", path, text, headers)
    answer = json.load(link.getresponse())
    if "id" not in answer:
        sys.exit(f"{path}: {answer}")
    return int(answer["id"])


def avro_schema(name: str) -> str:
    fields = [{"name": field, "type": "string"} for field in FIELDS]
    return json.dumps({"type": "record", "name": name, "fields": fields})


def samples() -> dict[str, tuple[str, bytes]]:
    """For each format: a schema, and what follows its id in a record."""
    text = b"x" * 66
    members = " ".join(f"string {name} = {name[1:]};" for name in FIELDS)
    message = b"".join(bytes([int(name[1:]) << 3 | 2, len(text)]) + text for name in FIELDS)
    schema = {"type": "object", "properties": {name: {"type": "string"} for name in FIELDS}}
    return {
        "AVRO": (avro_schema("R"), sized(text) * len(FIELDS)),
        "PROTOBUF": (f'syntax = "proto3"; message R {{ {members} }}', b"\0" + message),
        "JSON": (json.dumps(schema), json.dumps(dict.fromkeys(FIELDS, "x" * 58)).encode()),
    }


def cpu_seconds(pid: int) -> float:
    """Reads the process's CPU clock, because the ticks in /proc are too coarse."""
    return time.clock_gettime(~pid << 3 | 2)


def measure_cpu(broker: Ottla, port: int, kind: str, codec: str) -> None:
    schema, payload = samples()[kind]
    seconds: dict[str, list[float]] = {level: [] for level in LEVELS}
    for turn in range(ROUNDS):
        for level in LEVELS:
            topic = f"{kind}-{codec}-{level}-{turn}"
            cli(broker, "topic", "create", topic)
            cli(broker, "topic", "set", topic, f"ottla.value.schema.validation={level}")
            body = {"schemaType": kind, "schema": schema}
            prefix = struct.pack(">bi", 0, schema_id(port, f"/subjects/{topic}-value/versions", body))
            records = batch([(b"", prefix + payload)] * BATCH_RECORDS, codec)
            produce(broker, topic, records, REQUESTS // 10)
            before = cpu_seconds(broker.pid)
            produce(broker, topic, records, REQUESTS)
            seconds[level].append(cpu_seconds(broker.pid) - before)
            cli(broker, "topic", "delete", topic, "--yes")
    megabytes = REQUESTS * BATCH_RECORDS * len(payload) / 1e6
    for level in LEVELS:
        median = statistics.median(seconds[level])
        ratio, rate = median / statistics.median(seconds["off"]), megabytes / median
        print(f"{kind:9}{codec:5}{level:8}{ratio:6.2f} x off {rate:7.0f} MB per CPU second")


def stored(number: int) -> tuple[bytes, bytes]:
    place = {"subject": f"s{(number - 1) // 10}", "version": (number - 1) % 10 + 1}
    key = {"keytype": "SCHEMA", **place, "magic": 1}
    value = {**place, "id": number, "schema": avro_schema(f"R{number}"), "deleted": False}
    return json.dumps(key, separators=(",", ":")).encode(), json.dumps(value).encode()


def fill_registry(broker: Ottla) -> None:
    cli(broker, "topic", "create", "_schemas")
    cli(broker, "topic", "set", "_schemas", "cleanup.policy=compact", "compression.type=uncompressed")
    for first in range(1, VERSIONS, 500):
        records = [stored(number) for number in range(first, first + 500)]
        produce(broker, "_schemas", batch(records, "gzip"), 1)


def main() -> None:
    binary = Path(sys.argv[1] if len(sys.argv) > 1 else kit.default_binary()).resolve()
    port = reserve_port()
    settings = {
        "ottla.schema.registry.listener": f"127.0.0.1:{port}",
        "log.segment.delete.delay.ms": "0",
    }
    with tempfile.TemporaryDirectory() as folder:
        with Ottla(binary, f"{folder}/cpu", settings) as broker:
            for kind in samples():
                measure_cpu(broker, port, kind, "none")
            measure_cpu(broker, port, "AVRO", "gzip")
        with Ottla(binary, f"{folder}/load", {}) as broker:
            fill_registry(broker)
        began = time.monotonic()
        with Ottla(binary, f"{folder}/load", settings):
            last = schema_id(port, f"/subjects/s{VERSIONS // 10 - 1}/versions/latest")
            print(f"started and loaded {last} versions in {time.monotonic() - began:.2f} s")


if __name__ == "__main__":
    main()
