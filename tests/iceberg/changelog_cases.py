"""Cases about topics whose records are changes by key: their types, and the query for the current state."""

import json
import os
import subprocess
from collections.abc import Callable
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any, NamedTuple

import connect
import debezium
import engine
import samples
from checks import TIMEOUT, contains, same, until
from deployment import DAY_MS, Cluster, table_config
from engine_cases import TOPIC, Spark
from fixture import Run
from iceberg_tools import HERE
from readers import DuckDb, PyIceberg, SqlReader

import packages

JSON = "org.apache.kafka.connect.json.JsonConverter"
APICURIO, AVRO = "2.6.13.Final", "1.12.0"
UNWRAP = {"transforms": "unwrap", "transforms.unwrap.type": "io.debezium.transforms.ExtractNewRecordState"}


def current_state(cluster: Cluster, topic: str, reader: SqlReader, columns: str) -> list[tuple[Any, ...]]:
    """Runs the query that `topic describe` prints."""
    queries = {query["engine"]: query["text"] for query in cluster.describe(topic).get("current_state", [])}
    assert queries, f"{topic} has no query for the current state"
    query = queries["Spark" if isinstance(reader, Spark) else "DuckDB"].removesuffix(";")
    return [tuple(row) for row in reader.query(f"SELECT {columns} FROM ({query}) ORDER BY 1")]


def wrapped(name: str, fields: list[dict[str, Any]], payload: object) -> bytes:
    return json.dumps({"schema": {"type": "struct", "name": name, "fields": fields}, "payload": payload}).encode()


def connect_json(run: Run) -> None:
    """Connect's JSON gets typed columns for values and keys. The printed query gives the last row of each key that is not deleted."""
    cluster, key = Cluster(run), [{"type": "int32", "field": "id"}]
    row = [*key, {"type": "int32", "name": "io.debezium.time.Date", "field": "born"},
           {"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2", "connect.decimal.precision": "10"}, "field": "due"}]
    envelope = [*({"type": "struct", "fields": row, "field": name} for name in ("before", "after")), {"type": "string", "field": "op"}]
    topics, producer = [cluster.create_table(name, "json", 2) for name in ("changes", "flat")], cluster.producer()
    # Key 1 moves to the other partition, as when a topic grows. The timestamps of key 3 go back.
    records = [(0, 1, "AQ==", 1), (0, 2, "AQ==", 1), (0, 3, "AQ==", 5), (1, 1, "/rAb", 2), (0, 2, None, 2), (0, 3, "Ag==", 4)]
    for number, (partition, one, due, day) in enumerate(records):
        after = due and {"id": one, "born": -3593, "due": due}
        values = [wrapped("shop.Envelope", envelope, {"before": None, "after": after, "op": "u" if due else "d"}), wrapped("shop.Value", row, after)]
        for topic, value in zip(topics, values, strict=True):
            # A key's bytes differ with its schema.
            producer.produce(topic, value, wrapped(f"shop.Key{number}", key, {"id": one}), partition, timestamp=day * DAY_MS)
    producer.finish()
    for topic in topics:
        same(cluster.wait_for_rows(topic, 6)["error_rows"], 0, "the error rows")
        expected = [(1, date(1960, 3, 1), Decimal("-859.89")), (3, date(1960, 3, 1), Decimal("0.02"))]
        same(current_state(cluster, topic, DuckDb(cluster), "id, born, due"), expected, f"the state of {topic}")
    first = PyIceberg(cluster).scan("changes")[0]
    same((first["_kafka_key_fields"], first["_kafka_type"]), ({"id": 1}, "shop.Envelope"), "the key and the type")
    contains(cluster.cli.attempt("topic", "describe", "flat", "--section", "iceberg", output="table").stdout, "AND NOT _kafka_tombstone;")
    preview = cluster.cli("topic", "erase-rows", "changes", "--column", "after.id", "--value", 3, "--dry-run")
    same(preview["items"][0]["searched"], "before.id, after.id", "the columns that can have a row's value")
    same(cluster.cli("topic", "erase-rows", "changes", "--key", 1, "--yes")["items"][0]["rows"], 2, "the rows of a decoded key")


def event_types(run: Run) -> None:
    """Rows name their schema and its record. Only a key of the topic's subject is decoded. A declared timestamp has its unit."""
    cluster = Cluster(run)
    topic = cluster.create_table("events", "schema", config={"cleanup.policy": "compact", "ottla.iceberg.column.types": "at:timestamptz(s)"})
    prefixes = [cluster.register(name, "AVRO", samples.avro_record(name, at="long")) for name in ("Shipped", "Cancelled")]
    keys, producer = [cluster.register("events-key", "AVRO", '"long"') + b"\x0e", prefixes[0] + b"\x0e"], cluster.producer()
    for key, value in (*zip(keys, (prefix + b"\x02" for prefix in prefixes), strict=True), (keys[0], None)):
        producer.produce(topic, value, key)
    producer.finish()
    cluster.wait_for_rows(topic, 3)
    found = [[row[f"_kafka_{name}"] for name in ("type", "schema_id", "key_fields", "tombstone")] for row in PyIceberg(cluster).scan(topic)]
    same(found, [["Shipped", 1, {"value": 7}, False], ["Cancelled", 2, None, False], [None, None, {"value": 7}, True]], "the rows")
    same(current_state(cluster, topic, DuckDb(cluster), '_kafka_type, "at"'), [("Cancelled", datetime.fromtimestamp(1, UTC))], "the state")


def avro_converter(folder: Path) -> None:
    """Builds the plugin. Confluent's own converter is not in Maven Central."""

    def download(home: Path) -> None:
        apicurio = [f"io.apicurio:apicurio-registry-{name}:{APICURIO}" for name in ("utils-converter", "serdes-avro-serde")]
        for artifact in (*apicurio, f"org.apache.avro:avro:{AVRO}"):
            packages.sh("mvn", "-q", "-B", "dependency:copy", f"-Dartifact={artifact}", f"-DoutputDirectory={home}", cwd=home)

    jars = packages.install(f"avro-data-{APICURIO}", download)
    (services := folder / "classes/META-INF/services").mkdir(parents=True)
    (services / "org.apache.kafka.connect.storage.Converter").write_text("AvroConverter\n")
    subprocess.run(["javac", "-cp", f"{jars}/*:{connect.install()}/*", "-d", folder / "classes", HERE / "AvroConverter.java"], check=True)
    (plugin := folder / "plugins/avro").mkdir(parents=True)
    subprocess.run(["jar", "-cf", plugin / "converter.jar", "-C", folder / "classes", "."], check=True)
    for jar in jars.glob("*.jar"):
        (plugin / jar.name).symlink_to(jar)


class Form(NamedTuple):
    mode: str
    settings: dict[str, str]


class Programs:
    """The part of the kit's `Run` that PostgreSQL and Connect use."""

    start = engine.Run.start

    def __init__(self, bootstrap: str, folder: Path) -> None:
        self.java, self.folder = {"bootstrap.servers": bootstrap}, folder
        self.programs: list[tuple[subprocess.Popen[bytes], int]] = []
        folder.mkdir(mode=0o755)


def follow_database(run: Run, cluster: Cluster) -> tuple[debezium.Database, list[str]]:
    """Starts PostgreSQL, and a connector for each form of records. Returns their topics."""
    os.chmod(run.folder.parent, 0o755)
    programs = Programs(cluster.bootstrap, run.folder / "engines")
    run.stack.callback(lambda: [engine.kill(*program) for program in reversed(programs.programs)])
    avro_converter(programs.folder)
    (programs.folder / "plugins/debezium").symlink_to(debezium.install())
    database = debezium.Database(programs)
    database.sql("CREATE TABLE people (id int PRIMARY KEY, name text, born date, due numeric(10, 2), rate numeric, seen timestamp);"
                 "INSERT INTO people SELECT n, 'p' || n, date '1960-03-01' + n, n - 859.89, n / 8.0, timestamp '2026-01-01 00:00:00.000001' "
                 "FROM generate_series(1, 200) n")
    worker = connect.Worker(programs, "connect", **{"plugin.path": programs.folder / "plugins", "session.timeout.ms": 30_000})
    avro = {f"{part}.converter{key}": value for part in ("key", "value")
            for key, value in (("", "AvroConverter"), (".registry", cluster.ready_line()["schema_registry"]))}
    rewrite = UNWRAP | {"transforms.unwrap.delete.tombstone.handling.mode": "rewrite"}
    forms = {"json": Form("json", {}), "flat": Form("json", UNWRAP), "rewritten": Form("json", rewrite), "avro": Form("schema", avro)}
    for name, form in forms.items():
        cluster.create(f"{name}.public.people", 3, table_config(form.mode))
        worker.connector(name, **{
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput", "topic.prefix": name, "slot.name": name,
            "publication.name": name, "database.hostname": "127.0.0.1", "database.port": database.port, "database.user": "judge", "database.password": "-",
            "database.dbname": "postgres", "key.converter": JSON, "value.converter": JSON, **form.settings})
    return database, [f"{name}.public.people" for name in forms]


def debezium_postgres(run: Run) -> None:
    """With real Debezium, in JSON and Avro, the printed query equals the PostgreSQL table in DuckDB and in Spark."""
    cluster = Cluster(run)
    database, topics = follow_database(run, cluster)
    for topic in topics:
        cluster.wait_for_rows(topic, 200, 3 * TIMEOUT)
    database.sql("UPDATE people SET due = due + 0.5, born = born - 400 WHERE id % 3 = 0; DELETE FROM people WHERE id % 7 = 0;"
                 "UPDATE people SET id = id + 1000 WHERE id % 11 = 0; ALTER TABLE people ADD COLUMN city text;"
                 "UPDATE people SET city = 'Praha' WHERE id % 5 = 0; INSERT INTO people (id, name) VALUES (7, 'again'), (5000, NULL)")
    kinds: dict[str, Callable[[str], object]] = {"id": int, "name": str, "born": date.fromisoformat, "due": Decimal, "rate": Decimal,
                                                 "seen": datetime.fromisoformat, "city": str}
    lines = database.sql(f"SELECT {', '.join(kinds)} FROM people ORDER BY id").splitlines()
    expected = [tuple(kind(text) if text else None for kind, text in zip(kinds.values(), line.split("|"), strict=True)) for line in lines]

    def check(topic: str, reader: SqlReader) -> bool:
        assert "city" in str(cluster.load(topic.replace(".", "_")).schema())
        return same(current_state(cluster, topic, reader, ", ".join(kinds)), expected, f"the state of {topic}")

    for topic in topics:
        until(f"the state of {topic}", lambda topic=topic: check(topic, DuckDb(cluster)))  # type: ignore[misc]
        same(cluster.describe(topic)["contents"]["error_rows"], 0, "the error rows")
    cluster.send(cluster.create_table(TOPIC), [b"first"])
    cluster.wait_for_rows(TOPIC, 1)
    (spark := Spark(run)).connect(cluster)
    for topic in topics:
        check(topic, spark)
