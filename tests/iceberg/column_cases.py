"""Cases about columns: types, statistics, changing schemas and bad records."""

import functools
import hashlib
import json
from collections.abc import Iterator
from datetime import date, datetime
from decimal import Decimal
from typing import Any

import pyarrow.parquet
import requests
import samples
from checks import becomes, same
from comparisons import wait_until_tidy
from deployment import DAY_MS, SHORT_SNAPSHOTS, Cluster, table_config
from fixture import Run
from readers import EPOCH, OPERATORS, DuckDb, Filter, PyIceberg
from samples import Column, avro_encoder, check_filters, encode_json, write_columns


def check_columns(cluster: Cluster, table: str, columns: dict[str, Column]) -> None:
    schema, rows = cluster.load(table).schema(), PyIceberg(cluster).scan(table)
    for name, column in columns.items():
        kind = schema.find_type(name)
        same("struct" if kind.is_struct else str(kind), column.iceberg, f"the type of {name}")
        got = [dict(row[name]) if column.values is samples.MAPS else row[name] for row in rows]
        # As text, NaN equals itself and -0.0 differs from 0.0.
        same(list(map(str, got)), list(map(str, column.values)), f"the values of {name}")
    for reader in (PyIceberg(cluster), DuckDb(cluster)):
        check_filters(reader, table, columns)


def avro_types(run: Run) -> None:
    """Scans and filters find the extreme values of each Avro type: NaN, -0.0, dates before 1970, long strings."""
    cluster = Cluster(run)
    check_columns(cluster, samples.write_avro(cluster), samples.AVRO)


def protobuf_types(run: Run) -> None:
    """The same for Protobuf."""
    cluster = Cluster(run)
    check_columns(cluster, write_columns(cluster, "schema", samples.PROTOBUF, samples.protobuf_encoder(cluster)), samples.PROTOBUF)


def json_schema_types(run: Run) -> None:
    """The same for JSON Schema."""
    cluster, columns = Cluster(run), samples.JSON_SCHEMA
    prefix = cluster.register("json", "JSON", {"type": "object", "properties": {name: column.source for name, column in columns.items()}})
    check_columns(cluster, write_columns(cluster, "schema", columns, lambda record: prefix + encode_json(record)), columns)


def json_types(run: Run) -> None:
    """The same for JSON without a schema."""
    cluster = Cluster(run)
    check_columns(cluster, write_columns(cluster, "json", samples.JSON, encode_json), samples.JSON)


def row_groups(run: Run) -> None:
    """Filters find long strings that only one row group has, before and after its file is merged."""
    cluster = Cluster(run, settings=SHORT_SNAPSHOTS)
    topic, words = cluster.create("wide", config={"retention.ms": -1}), []
    for part in (["m"] * 300 + ["a" + "é" * 100, "語" * 100], ["n"] * 300):
        values = [encode_json({"word": word, "filler": hashlib.shake_128(b"%d" % at).hexdigest(30_000)}) for at, word in enumerate(part, len(words))]
        words += part
        cluster.send(topic, values, timestamp=DAY_MS)
        cluster.configure(topic, table_config("json"))
        cluster.wait_for_rows(topic, len(words))
        wait_until_tidy(cluster, topic)
        for reader in (PyIceberg(cluster), DuckDb(cluster)):
            for word in set(words):
                same(sorted(reader.offsets(topic, Filter("word", word))), [at for at, found in enumerate(words) if found == word], f"the rows with {word}")
    (task,) = cluster.load(topic).scan().plan_files()
    assert pyarrow.parquet.read_metadata(cluster.store.path(task.file.file_path)).num_row_groups > 1, "the case needs more data for a second row group"


def wrong_filters(cluster: Cluster, table: str, columns: dict[str, list[Any]]) -> Iterator[str]:
    """Compares each column with each of its values, which are listed by offset."""
    readers = PyIceberg(cluster), DuckDb(cluster)
    for name, values in columns.items():
        for where in dict.fromkeys(Filter(name, value, sign) for value in values for sign in OPERATORS):
            if where.sign != "=" and (where.value is None or where.is_nan):
                continue
            for reader in readers:
                # DuckDB orders NaN above all numbers.
                has_nans = where.sign == ">" and isinstance(reader, DuckDb)
                expected = [offset for offset, value in enumerate(values) if where.accepts(value) or (has_nans and Filter(name, value).is_nan)]
                if (got := sorted(reader.offsets(table, where))) != expected:
                    yield f"{table} in {type(reader).__name__}, {name} {where.sign} {where.value!r:.60}: offsets {got}, expected {expected}"


def ranges(run: Run) -> None:
    """=, <, > and IS NULL match a full scan for each type, also in identity, bucket and time partitions, before and after a merge."""
    cluster, wrong = Cluster(run, settings=SHORT_SNAPSHOTS), []
    columns = {name: column for name, column in samples.AVRO.items() if not isinstance(column.values[0], list | dict)}
    encode = avro_encoder(cluster, "avro", **{name: ["null", column.source] for name, column in columns.items()})
    records = [encode({name: (column.written or column.values)[at] for name, column in columns.items()}) for at in range(6)]
    # With `day` or `month` of a timestamp before 1970, DuckDB 1.5.5 skips matching files, also in a table that PyIceberg wrote.
    specs = {"plain": "none", "identities": "words, i64, flag, born", "times": "hour(instant), hour(wall), year(millis), day(born)",
             "buckets": "bucket(5, words), bucket(5, i32), bucket(5, instant), bucket(5, octets)"}
    for topic, spec in specs.items():
        cluster.create_table(topic, "schema", config={"ottla.iceberg.partition.by": spec})
        names, written = [name for name in columns if spec == "none" or name in spec], []
        # The commits share some partitions, and each has values beyond the other's bounds.
        for part in ((0, 1, 5), (1, 2, 3, 4, 5)):
            cluster.send(topic, [records[at] for at in part])
            written += part
            cluster.wait_for_rows(topic, len(written))
            wait_until_tidy(cluster, topic)
            rows = PyIceberg(cluster).scan(topic)
            scanned = {name: [row[name] for row in rows] for name in names}
            for name, values in scanned.items():
                same(list(map(str, values)), [str(columns[name].values[at]) for at in written], f"{name} in {topic}")
            wrong += wrong_filters(cluster, topic, scanned)
        same({len(task.file.partition) for task in cluster.load(topic).scan().plan_files()}, {0 if spec == "none" else 4}, f"the partition fields of {topic}")
    assert not wrong, "\n".join(wrong)


def unions(run: Run) -> None:
    """Scans and filters find the branches of an Avro union and a Protobuf oneof in a merged file. Protobuf maps keep their entries."""
    cluster = Cluster(run, settings=SHORT_SNAPSHOTS)
    encode = avro_encoder(cluster, "avro", choice=["long", "null", "string", samples.avro_record("Point", x="long"), {"type": "array", "items": "long"}])
    branches = {"long": -1, "string": "é", "point": {"x": 0}, "array": [1, 2]}
    avro = [(encode({"choice": value}), {"choice": dict.fromkeys(branches) | {name: value}}) for name, value in branches.items()]
    prefix = cluster.register("protobuf", "PROTOBUF", """syntax = "proto3";
        message M { oneof choice { sint64 id = 1; string word = 2; Point spot = 3; } map<string, int64> counts = 4; map<sint32, Point> spots = 5; }
        message Point { int64 x = 1; }""")
    messages = {
        "": {}, "0800": {"id": 0}, "1200": {"word": ""}, "1a00": {"spot": {"x": 0}},
        "0801 22060a02c3a91001 2a06080112020807": {"id": -1, "counts": {"é": 1}, "spots": {-1: {"x": 7}}},
        # The last branch and a key's last entry count. An empty entry has the default key and value.
        "0802 120161 22050a01611001 22050a01611002 2200": {"word": "a", "counts": {"a": 2, "": 0}},
    }
    unset = {"id": None, "word": None, "spot": None, "counts": {}, "spots": {}}
    protobuf = [(prefix + bytes.fromhex(text), unset | fields) for text, fields in messages.items()]
    for topic, records, paths in (("avro", [*avro, (encode({"choice": None}), {"choice": None})], ("choice.long", "choice.string", "choice.point.x")),
                                  ("protobuf", protobuf, ("id", "word", "spot.x"))):
        cluster.create_table(topic, "schema")
        for count, (value, _) in enumerate(records, 1):
            cluster.send(topic, [value], timestamp=DAY_MS)
            cluster.wait_for_rows(topic, count)
        wait_until_tidy(cluster, topic)
        expected = [row for _, row in records]
        for table in (cluster.load(topic).scan().to_arrow(), DuckDb(cluster).connection.execute(f"FROM ottla.kafka.{topic}").to_arrow_table()):
            same(table.sort_by("_kafka_offset").select(list(expected[0])).to_pylist(maps_as_pydicts="strict"), expected, f"the rows of {topic}")
        leaves = {path: [functools.reduce(lambda value, name: value and value[name], path.split("."), row) for row in expected] for path in paths}
        wrong = list(wrong_filters(cluster, topic, leaves))
        assert not wrong, "\n".join(wrong)


def evolution(run: Run) -> None:
    """One topic has added, widened, renamed and incompatible fields, three formats, garbage and tombstones."""
    cluster = Cluster(run)
    topic, producer = cluster.create_table("mixed", "schema"), cluster.producer()
    first = avro_encoder(cluster, "first", id="int", ratio="float")
    wider = avro_encoder(cluster, "wider", id="long", ratio="double", note="string")
    other = avro_encoder(cluster, "other", id="string")
    old, renamed, empty = (cluster.register(f"proto{at}", "PROTOBUF", f'syntax = "proto3"; message M {{ {field} }}')
                           for at, field in enumerate(("string town = 1;", "string city = 1;", "")))
    document = cluster.register("json", "JSON", {"type": "object", "properties": {"id": {"type": "integer"}}})
    producer.send(topic, [first({"id": 1, "ratio": 0.5}), old + b"\x0a\x04Brno"])
    cluster.wait_for_rows(topic, 2)
    large = wider({"id": 2**40, "ratio": 0.1, "note": "new"})
    bad = [b"garbage", b"\0\0", b"\0\0\x0f\0\0unknown id", large[:-2], old + b"\x0a\x7f", document + b"{"]
    producer.enqueue(topic, [large, other({"id": "text"}), renamed + b"\x0a\x04Prag", empty, document + b'{"id": 3}', *bad])
    producer.produce(topic, None, b"tombstone")
    producer.send(topic, [first({"id": 4, "ratio": 1.5})])
    same(cluster.wait_for_rows(topic, 15)["error_rows"], len(bad), "rows with an error")
    rows = PyIceberg(cluster).scan(topic)
    same([row["_kafka_value"] for row in rows if row["_kafka_error"]], bad, "the bytes of bad records")
    (text_id,) = (name for name, value in rows[3].items() if value == "text")
    fields = [{name: value for name, value in row.items() if value is not None and not name.startswith("_kafka")} for row in rows]
    expected = [{"id": 1, "ratio": 0.5}, {"city": "Brno"}, {"id": 2**40, "ratio": 0.1, "note": "new"}, {text_id: "text"}, {"city": "Prag"}, {}, {"id": 3}]
    same(fields, [*expected, *[{}] * 7, {"id": 4, "ratio": 1.5}], "the fields")
    for reader in (PyIceberg(cluster), DuckDb(cluster)):
        for column, value, offset in (("id", 1, 0), ("ratio", 0.5, 0), ("city", "Brno", 1), ("id", 2**40, 2), (text_id, "text", 3)):
            same(reader.offsets(topic, Filter(column, value)), [offset], f"{column} = {value} in {type(reader).__name__}")


def bad_json(run: Run) -> None:
    """10,000 keys, changing types, clashing names and garbage lose no value and do not stall the table."""
    cluster = Cluster(run)
    topic, keys = cluster.create_table("documents", "json"), {f"key{number}": number for number in range(10_000)}
    documents = [{"v": 1}, {"v": "text"}, {"v": 2.5}, {"V": 3, "v": 4, "_kafka_offset": 5, "_partition": 6, "a.b": 7, "": 8}, keys, {"late": 9}]
    bad = [b"{", b"\xff\xfe", b'{"v": 1} trailing', b'{"v":' + b"[" * 100_000]
    cluster.send(topic, [*map(encode_json, documents), *bad, b'{"v": 10}'])
    same(cluster.wait_for_rows(topic, 11)["error_rows"], len(bad), "rows with an error")
    rows = PyIceberg(cluster).scan(topic)
    own = {f"_kafka_{name}" for name in ("partition", "offset", "epoch", "timestamp", "key", "headers", "value", "rest", "error", "tombstone")}
    same(len(set(rows[0]) - own), 200, "the number of columns")
    for row, document in zip(rows, documents, strict=False):
        values = [*(value for name, value in row.items() if name not in own and value is not None), *json.loads(row["_kafka_rest"] or "{}").values()]
        same(sorted(values), sorted(document.values()), f"the values at offset {row['_kafka_offset']}")
    same([row["_kafka_value"] for row in rows if row["_kafka_error"]], bad, "the bytes of bad records")
    same(DuckDb(cluster).offsets(topic, Filter("v", 10)), [10], "the last record")


def json_numbers(run: Run) -> None:
    """An integer and a later fraction share a column, ids stay exact, a declared time partitions the table, and a split is noted."""
    cluster = Cluster(run)
    topic = cluster.create_table("quakes", "json")
    for count, record in enumerate(({"id": 1, "mag": 2}, {"id": 2**63 - 1, "mag": 4.5}), 1):
        cluster.send(topic, [encode_json(record)])
        cluster.wait_for_rows(topic, count)
    same(DuckDb(cluster).query("SELECT id FROM ottla.kafka.quakes WHERE mag >= 4.5"), [(2**63 - 1,)], "the strong ones")
    cluster.configure(topic, {"ottla.iceberg.column.types": "felt:timestamptz, cost:decimal(9,2)", "ottla.iceberg.partition.by": "year(felt)"})
    becomes(lambda: [str(field.transform) for field in cluster.load(topic).spec().fields], ["year"], "the spec")
    cluster.send(topic, [encode_json({"mag": "strong", "felt": "1970-01-01T00:00:00Z", "cost": 0.1})])
    cluster.wait_for_rows(topic, 3)
    for reader in (PyIceberg(cluster), DuckDb(cluster)):
        same([reader.offsets(topic, where) for where in (Filter("felt", EPOCH), Filter("cost", Decimal("0.10")))], [[2], [2]], "the declared columns")
    same(cluster.describe(topic)["notes"], ["the field mag is split between the columns mag and mag_string"], "the notes")


def unicode_names(run: Run) -> None:
    """Readers filter by non-Latin columns, also in a table that is partitioned by one."""
    cluster = Cluster(run)
    topic = cluster.create_table("people", "json", config={"ottla.iceberg.partition.by": "город"})
    cluster.send(topic, [encode_json({"Город": city, "価格": price}) for city, price in (("Брно", 1.5), ("Рим", 2.5))])
    cluster.wait_for_rows(topic, 2)
    for reader in (PyIceberg(cluster), DuckDb(cluster)):
        same([reader.offsets(topic, where) for where in (Filter("город", "Рим"), Filter("価格", 1.5))], [[1], [0]], "the rows")


def long_partition(run: Run) -> None:
    """A partition value that would bloat the manifests makes an error row."""
    cluster = Cluster(run)
    topic = cluster.create_table("visits", "json", config={"ottla.iceberg.partition.by": "city"})
    cluster.send(topic, [encode_json({"city": city}) for city in ("Brno", "x" * 100_000)])
    same(cluster.wait_for_rows(topic, 2)["error_rows"], 1, "rows with an error")


def swapped_names(run: Run) -> None:
    """Columns follow a subject's versions when two fields swap names, although the newer schema has the lower id."""
    cluster = Cluster(run)
    schemas = [f'syntax = "proto3"; message M {{ int32 {a} = 1; int32 {b} = 2; }}' for a, b in (("lat", "lon"), ("lon", "lat"))]
    cluster.register("staging", "PROTOBUF", schemas[1])
    topic = cluster.create_table("places", "schema")
    for count, schema in enumerate([*schemas, schemas[0]], 1):
        cluster.send(topic, [cluster.register("places-value", "PROTOBUF", schema) + bytes.fromhex("080a 1014")])
        cluster.wait_for_rows(topic, count)
    same([(row.get("lon"), row.get("lat")) for row in PyIceberg(cluster).scan(topic)], [(10, 20)] * 3, "the rows in PyIceberg")
    same(DuckDb(cluster).query("SELECT lon, lat FROM ottla.kafka.places WHERE lon = 10"), [(10, 20)] * 3, "the rows in DuckDB")


def debezium(run: Run) -> None:
    """Debezium's dates, times and decimals get SQL types."""
    cluster, noon = Cluster(run), datetime.fromisoformat("1970-01-01T12:00:00")
    types = {
        "time.Date": ({"type": "int"}, 20513, date(2026, 3, 1)), "time.Time": ({"type": "int"}, 5, 5000),
        "time.Timestamp": ({"type": "long"}, DAY_MS // 2, noon), "time.NanoTimestamp": ({"type": "long"}, DAY_MS * 500_000, noon),
        "time.ZonedTimestamp": ({"type": "string"}, "1970-01-01T01:00:00.000000+01:00", EPOCH),
        "data.VariableScaleDecimal": (samples.avro_record("Number", scale="int", value="bytes"), {"scale": 2, "value": b"\xfe\x0b"}, Decimal("-5.01")),
    }
    fields = {name.partition(".")[2]: ["null", kind | {"connect.name": f"io.debezium.{name}"}] for name, (kind, _, _) in types.items()}
    _, written, expected = zip(*types.values(), strict=True)
    encode = avro_encoder(cluster, "changes-value", after=samples.avro_record("Value", **fields), op="string")
    cluster.send(cluster.create_table("changes", "schema"), [encode({"after": dict(zip(fields, written, strict=True)), "op": "c"})])
    cluster.wait_for_rows("changes", 1)
    (row,) = PyIceberg(cluster).scan("changes")
    same((*row["after"].values(), row["op"], row["_kafka_rest"]), (*expected, "c", None), "the row")


def deleted_version(run: Run) -> None:
    """Deleting the version that renamed a column restores the name, and registering it again repeats the rename."""
    cluster = Cluster(run)
    topic = cluster.create_table("people", "schema")

    def register(name: str) -> bytes:
        return cluster.register("people-value", "PROTOBUF", f'syntax = "proto3"; message M {{ string {name} = 1; }}')

    def expect(name: str) -> None:
        becomes(lambda: [row.get(name) for row in PyIceberg(cluster).scan(topic)], ["a", "b"], f"the column {name}")

    cluster.send(topic, [register("name") + b"\n\1a", register("wrong") + b"\n\1b"])
    cluster.wait_for_rows(topic, 2)
    expect("wrong")
    requests.delete(f"{cluster.ready_line()['schema_registry']}/subjects/people-value/versions/2", timeout=60).raise_for_status()
    expect("name")
    register("wrong")
    expect("wrong")
    requests.delete(f"{cluster.ready_line()['schema_registry']}/subjects/people-value", timeout=60).raise_for_status()
    register("name")
    expect("name")
