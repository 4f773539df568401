"""The records of tests/evidence/iceberg, and a producer that sends the same prepared batches again and again."""

import json
import random
import socket
import struct
import sys
import time
from collections.abc import Iterable
from functools import cache
from itertools import accumulate, cycle, islice
from pathlib import Path
from typing import Any

from scale_client import text
from schema_validation import batch, sized, varint

SEED = 1
#: About 16 MB. A record repeats far beyond zstd's window and the size of a Parquet page.
RECORDS, BATCH_RECORDS = 16_384, 256
YEAR_MS = 365 * 86_400_000
TYPES = {bool: "boolean", int: "long", float: "double", str: "string"}
Event = dict[str, Any]


@cache
def events() -> list[Event]:
    """Product reviews of about 1 KB as JSON, whose words have Zipf's distribution."""
    draw = random.Random(SEED)
    words = ["".join(draw.choices("eeettaaooiinnsshrdlcumwfgypb", k=draw.randint(2, 9))) for _ in range(5_000)]
    weights = list(accumulate(1 / rank for rank in range(1, len(words) + 1)))

    def phrase(count: int, separator: str = " ") -> str:
        return separator.join(draw.choices(words, cum_weights=weights, k=count))

    return [{
        "id": f"{draw.getrandbits(128):032x}", "user_id": draw.randrange(10**7), "created_ms": 1_700_000_000_000 + 7 * index,
        "country": draw.choice(["US", "DE", "IN", "BR", "JP", "FR"]), "stars": draw.randint(1, 5), "price": draw.randrange(10**5) / 100,
        "verified": draw.random() < 0.8, "path": f"/products/{phrase(4, '/')}",
        "agent": f"Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/{draw.randint(100, 140)}.0",
        "title": phrase(8), "body": phrase(draw.randint(60, 130)),
    } for index in range(RECORDS)]


def fields() -> dict[str, str]:
    return {name: TYPES[type(value)] for name, value in events()[0].items()}


def avro_schema() -> str:
    return json.dumps({"type": "record", "name": "Review", "fields": [{"name": name, "type": kind} for name, kind in fields().items()]})


def avro(value: bool | int | float | str) -> bytes:
    if isinstance(value, str):
        return sized(value.encode())
    if isinstance(value, float):
        return struct.pack("<d", value)
    return bytes([value]) if isinstance(value, bool) else varint(value)


@cache
def records(schema_id: int | None) -> list[tuple[bytes, bytes]]:
    """Keys and values: Avro with a schema id, and JSON without."""
    def encode(event: Event) -> bytes:
        if schema_id is None:
            return json.dumps(event, separators=(",", ":")).encode()
        return struct.pack(">bi", 0, schema_id) + b"".join(map(avro, event.values()))

    return [(b"user-%d" % event["user_id"], encode(event)) for event in events()]


def record_bytes(schema_id: int | None = None) -> float:
    return sum(len(key) + len(value) for key, value in records(schema_id)) / RECORDS


@cache
def batches(schema_id: int | None, spread_ms: int, size: int) -> list[bytes]:
    draw = random.Random(SEED)
    return [batch(records(schema_id)[at:at + size], "none", [draw.randint(0, spread_ms) for _ in range(size)]) for at in range(0, RECORDS, size)]


def write_rows(path: Path, mode: str) -> None:
    """The input of bare_parquet."""
    columns = ({"_kafka_value": "binary"} if mode == "raw" else fields()) | {"_kafka_key": "binary", "_kafka_timestamp": "timestamptz"}
    lines, now = [[f"{name}:{kind}" for name, kind in columns.items()]], int(time.time() * 1000)
    for index, (event, (key, value)) in enumerate(zip(events(), records(None), strict=True)):
        cells = [value.decode()] if mode == "raw" else [cell if isinstance(cell, str) else json.dumps(cell) for cell in event.values()]
        lines.append([*cells, key.decode(), str((now + index // BATCH_RECORDS) * 1000)])
    path.write_text("".join("\t".join(line) + "\n" for line in lines))


def produce(port: int, topic: str, prepared: Iterable[bytes], count: int, interval: float = 0) -> list[float]:
    """Sends batches to partition 0 with acks=1. A latency counts from when its request was due, if the one before held it up."""
    head, latencies = struct.pack(">hhihhhii", 0, 3, 0, -1, -1, 1, 30_000, 1) + text(topic), []
    with socket.create_connection(("127.0.0.1", port), 60) as link, link.makefile("rb") as responses:
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        began = time.perf_counter()
        for index, data in enumerate(islice(cycle(prepared), count)):
            frame = struct.pack(">i", len(head) + 12 + len(data)) + head + struct.pack(">iii", 1, 0, len(data)) + data
            due = began + index * interval
            if (early := due - time.perf_counter()) > 0:
                time.sleep(early)
                due = time.perf_counter()
            link.sendall(frame)
            response = responses.read(int.from_bytes(responses.read(4), "big"))
            latencies.append(time.perf_counter() - due)
            if code := struct.unpack_from(">h", response, 18 + len(topic))[0]:
                sys.exit(f"{topic} refused a batch with error {code}")
    return latencies
