"""Topics for every reader: transactions with every codec, and the extreme values of every type."""

import io
import json
import math
from collections.abc import Callable
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any, NamedTuple

import fastavro
from checks import TIMEOUT, same
from cluster_client import Producer, numbered
from deployment import DAY_MS, Tables, table_config
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, timestamp_pb2, wrappers_pb2
from readers import EPOCH, Filter, Reader

COMMITTED, HELD_BACK = 173, 15
# Six values each. Two in a row share a file.
BOOLEANS = [False, False, True, True, None, None]
INTS = [-2**31, -1, 0, 2**31 - 1, 256, None]
LONGS = [-2**63 + 1, -1, 0, 2**63 - 1, 2**32, None]
FLOATS = [math.nan, 1.5, -0.0, -2.25, math.nan, None]
DOUBLES = [-1e300, math.nan, -0.0, 1e300, math.nan, None]
FINITE = [-1.5e300, 0.1, -0.0, 1.5e300, 2.5, None]
STRINGS = ["", "a" + "é" * 100, "\uffee", "\U0010ffff" * 40, "\ud7ff" * 70, None]
BYTES = [b"", b"\x01" + b"\xff" * 99, b"\x7f", b"\xff" * 100, b"\x80", None]
DATES = [date(1901, 1, 1), date(1969, 12, 31), date(1970, 1, 1), date(2200, 1, 1), date(2024, 2, 29), None]
INSTANTS = [*(EPOCH + timedelta(microseconds=count) for count in (-2 * 10**15, -1, 0, 7 * 10**15, 1)), None]
DECIMALS = [*map(Decimal, ("-9999999.99", "-1.29", "-0.01", "1.28", "9999999.99")), None]
COLORS = ["RED", "RED", "BLUE", "RED", "BLUE", None]
LISTS = [[1, 2], [], [3], [], [-1, 0, 1], []]
MAPS = [{"a": 1}, {}, {"é": -1}, {}, {"": 0}, {}]
POINTS = [{"x": 1}, {"x": -1}, None, {"x": 7}, {"x": 0}, None]


def write_transactions(cluster: Tables, topic: str) -> Producer:
    """Writes COMMITTED records, some before the table exists. HELD_BACK more wait for the returned producer's transaction."""
    cluster.create(topic, 3, {"retention.ms": -1})
    for number, codec in enumerate(("none", "gzip", "snappy", "lz4", "zstd")):
        values = [value * 20 for value in numbered(codec, 20)]
        headers = [("codec", codec.encode()), ("codec", b""), ("null", None)]
        cluster.producer({"compression.type": codec}).send(topic, values, number % 3, headers=headers, timestamp=(20_000 + number) * DAY_MS - 1)
    cluster.configure(topic, table_config())
    plain, first, second = cluster.producer(), cluster.transactional("first"), cluster.transactional("second")
    for key, value in ((None, b"\xff\0"), (b"tombstone", None), (b"", b"")):
        plain.produce(topic, value, key, 1)
    first.begin_transaction()
    second.begin_transaction()
    for partition in (0, 1, 2) * 2:
        first.send(topic, numbered("aborted", 7), partition)
        second.send(topic, numbered("committed", 10), partition)
    first.abort_transaction(TIMEOUT)
    second.commit_transaction(TIMEOUT)
    first.begin_transaction()
    first.send(topic, numbered("open", 5))
    for partition in (0, 2):
        plain.send(topic, numbered("later", 10), partition)
    return first


class Column(NamedTuple):
    source: Any
    iceberg: str
    values: list[Any]
    #: What the producer writes, if the table has it in another form.
    written: list[Any] | None = None


def logical(base: str, name: str, **more: int) -> dict[str, object]:
    return {"type": base, "logicalType": name, **more}


def avro_record(name: str, **fields: object) -> dict[str, object]:
    return {"type": "record", "name": name, "fields": [{"name": field, "type": kind} for field, kind in fields.items()]}


AVRO = {
    "flag": Column("boolean", "boolean", BOOLEANS), "i32": Column("int", "int", INTS), "i64": Column("long", "long", LONGS),
    "f32": Column("float", "float", FLOATS), "f64": Column("double", "double", DOUBLES),
    "words": Column("string", "string", STRINGS), "octets": Column("bytes", "binary", BYTES),
    "born": Column(logical("int", "date"), "date", DATES),
    "instant": Column(logical("long", "timestamp-micros"), "timestamptz", INSTANTS),
    "millis": Column(logical("long", "timestamp-millis"), "timestamptz", [at and at.replace(microsecond=1000) for at in INSTANTS]),
    "wall": Column(logical("long", "local-timestamp-micros"), "timestamp", [at and at.replace(tzinfo=None) for at in INSTANTS],
                   [at and (at - EPOCH) // timedelta(microseconds=1) for at in INSTANTS]),
    "clock": Column(logical("long", "time-micros"), "long", [0, 1, 2, DAY_MS * 1000 - 1, 3, None]),
    "price": Column(logical("bytes", "decimal", precision=9, scale=2), "decimal(9, 2)", DECIMALS),
    "total": Column(logical("bytes", "decimal", precision=30, scale=2), "decimal(30, 2)", [number and number * 10**15 for number in DECIMALS]),
    "guid": Column(logical("string", "uuid"), "string", [f"{digit * 8}-0000-4000-8000-000000000000" for digit in "0189af"]),
    "pair": Column({"type": "fixed", "name": "Pair", "size": 2}, "binary", [b"\0\0", b"ab", b"\x7f\0", b"\xff\xff", b"cd", None]),
    "color": Column({"type": "enum", "name": "Color", "symbols": ["RED", "BLUE"]}, "string", COLORS),
    "items": Column({"type": "array", "items": "long"}, "list<long>", LISTS),
    "counts": Column({"type": "map", "values": "long"}, "map<string, long>", MAPS),
    "spot": Column(avro_record("Point", x="long"), "struct", POINTS),
}
PROTOBUF = {
    **{f"v_{kind}": Column(kind, "int", INTS) for kind in ("int32", "sint32", "sfixed32")},
    **{f"v_{kind}": Column(kind, "long", LONGS) for kind in ("int64", "sint64", "sfixed64")},
    **{f"v_{kind}": Column(kind, "long", [0, 1, 2, 2**32 - 1, 2**31, None]) for kind in ("uint32", "fixed32")},
    **{f"v_{kind}": Column(kind, "decimal(20, 0)", [*map(Decimal, numbers), None], [*numbers, None])
       for kind in ("uint64", "fixed64") for numbers in [(0, 128, 2, 2**64 - 1, 2**63)]},
    "flag": Column("bool", "boolean", BOOLEANS), "f32": Column("float", "float", FLOATS), "f64": Column("double", "double", DOUBLES),
    "words": Column("string", "string", STRINGS), "octets": Column("bytes", "binary", BYTES), "color": Column(".Color", "string", COLORS),
    "instant": Column(".google.protobuf.Timestamp", "timestamptz", INSTANTS),
    "wrapped": Column(".google.protobuf.Int32Value", "int", INTS, [None if number is None else {"value": number} for number in INTS]),
    "items": Column("int64", "list<long>", LISTS), "spot": Column(".Point", "struct", POINTS),
}
JSON = {
    "flag": Column({"type": "boolean"}, "boolean", BOOLEANS), "i64": Column({"type": "integer"}, "long", LONGS),
    "f64": Column({"type": "number"}, "double", FINITE), "words": Column({"type": "string"}, "string", STRINGS),
}
JSON_SCHEMA = JSON | {
    "born": Column({"type": "string", "format": "date"}, "date", DATES),
    "instant": Column({"type": "string", "format": "date-time"}, "timestamptz", INSTANTS),
    "items": Column({"type": "array", "items": {"type": "integer"}}, "list<long>", LISTS),
    "counts": Column({"type": "object", "additionalProperties": {"type": "integer"}}, "map<string, long>", MAPS),
    "spot": Column({"type": "object", "properties": {"x": {"type": "integer"}}}, "struct", POINTS),
}
Encoder = Callable[[dict[str, Any]], bytes]


def encode_json(record: dict[str, Any]) -> bytes:
    def text(value: date | datetime) -> str:
        return value.isoformat()

    return json.dumps({name: value for name, value in record.items() if value is not None}, default=text).encode()


def avro_encoder(cluster: Tables, subject: str, **fields: object) -> Encoder:
    schema = avro_record("Sample", **fields)
    prefix = cluster.register(subject, "AVRO", schema)

    def encode(record: dict[str, Any]) -> bytes:
        fastavro.schemaless_writer(payload := io.BytesIO(), schema, record)
        return prefix + payload.getvalue()

    return encode


def protobuf_encoder(cluster: Tables) -> Encoder:
    """Builds the text for the registry and the descriptor for Google's library side by side, which saves installing protoc."""
    pool, fields, lines = descriptor_pool.DescriptorPool(), [], []
    imports = [pool.AddSerializedFile(module.DESCRIPTOR.serialized_pb).name for module in (timestamp_pb2, wrappers_pb2)]
    for number, (name, column) in enumerate(PROTOBUF.items(), 1):
        label = "repeated" if column.values is LISTS else "optional"
        kind = {"type_name": column.source} if column.source.startswith(".") else {"type": f"TYPE_{column.source.upper()}"}
        fields.append({"name": name, "number": number, "label": f"LABEL_{label.upper()}", **kind})
        lines.append(f"{label} {column.source} {name} = {number};")
    point = {"name": "Point", "field": [{"name": "x", "number": 1, "label": "LABEL_OPTIONAL", "type": "TYPE_INT64"}]}
    color = {"name": "Color", "value": [{"name": "RED", "number": 0}, {"name": "BLUE", "number": 1}]}
    pool.Add(descriptor_pb2.FileDescriptorProto(name="s", dependency=imports, message_type=[{"name": "Sample", "field": fields}, point], enum_type=[color]))
    text = ['syntax = "proto3";', *(f'import "{name}";' for name in imports), "message Sample {", *lines, "}",
            "message Point { int64 x = 1; }", "enum Color { RED = 0; BLUE = 1; }"]
    prefix, sample = cluster.register("protobuf", "PROTOBUF", "\n".join(text)), message_factory.GetMessageClass(pool.FindMessageTypeByName("Sample"))
    return lambda record: prefix + sample(**record).SerializeToString()


def write_columns(cluster: Tables, mode: str, columns: dict[str, Column], encode: Encoder) -> str:
    """Returns a table with three files, whose partitions are days."""
    topic, producer = cluster.create_table("typed", mode), cluster.producer()
    for offset in range(6):
        record = {name: (column.written or column.values)[offset] for name, column in columns.items()}
        producer.enqueue(topic, [encode(record)], timestamp=(1 + offset // 2) * DAY_MS)
    producer.finish()
    same(cluster.wait_for_rows(topic, 6)["error_rows"], 0, "rows with an error")
    return topic


def write_avro(cluster: Tables) -> str:
    return write_columns(cluster, "schema", AVRO, avro_encoder(cluster, "avro", **{name: ["null", column.source] for name, column in AVRO.items()}))


def check_filters(reader: Reader, table: str, columns: dict[str, Column]) -> None:
    """Searches each primitive column for each of its values."""
    primitives = {name: column.values for name, column in columns.items() if not isinstance(column.values[0], list | dict)}
    primitives["_kafka_timestamp"] = [EPOCH + timedelta(days=1 + offset // 2) for offset in range(6)]
    wrong = []
    for where in dict.fromkeys(Filter(name, values[offset]) for offset in range(6) for name, values in primitives.items()):
        expected = [offset for offset, value in enumerate(primitives[where.column]) if where.accepts(value)]
        if (got := sorted(reader.offsets(table, where))) != expected:
            wrong.append(f"{where!s:.100}: offsets {got}, expected {expected}")
    assert not wrong, "\n".join([f"filters in {type(reader).__name__}:", *wrong])
