"""Cases about columns: types, statistics, changing schemas and bad records."""

import hashlib
import json

import pyarrow.parquet
import samples
from checks import same
from comparisons import wait_until_tidy
from deployment import DAY_MS, SHORT_SNAPSHOTS, Cluster, table_config
from fixture import Run
from readers import DuckDb, Filter, PyIceberg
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
    own = {f"_kafka_{name}" for name in ("partition", "offset", "epoch", "timestamp", "key", "headers", "value", "rest", "error")}
    same(len(set(rows[0]) - own), 200, "the number of columns")
    for row, document in zip(rows, documents, strict=False):
        values = [*(value for name, value in row.items() if name not in own and value is not None), *json.loads(row["_kafka_rest"] or "{}").values()]
        same(sorted(values), sorted(document.values()), f"the values at offset {row['_kafka_offset']}")
    same([row["_kafka_value"] for row in rows if row["_kafka_error"]], bad, "the bytes of bad records")
    same(DuckDb(cluster).offsets(topic, Filter("v", 10)), [10], "the last record")
