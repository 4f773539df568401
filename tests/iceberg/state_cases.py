"""Cases in which a key's last record is not its current state: the printed query is right, or fails with the reason."""

import base64
import json
import os
import re
import shutil
import signal
import time
from decimal import Decimal
from typing import Any

import connect
import debezium
import engine
import requests
from changelog_cases import JSON, UNWRAP, Programs, avro_converter, wrapped
from checks import TIMEOUT, becomes, contains, same, until
from deployment import DAY_MS, Cluster, table_config
from engine_cases import TOPIC, Spark
from fixture import Run
from readers import DuckDb, SqlReader

PLACEHOLDER = "__debezium_unavailable_value"
Field = dict[str, Any]
ID, BIO = {"type": "int32", "field": "id"}, {"type": "string", "field": "bio"}
SOURCE = [{"type": "string", "field": "table"}, {"type": "string", "field": "snapshot"}, {"type": "int64", "field": "lsn"}]
SNAPSHOT_CHECK = re.compile(r"(raise_)?error\('the last snapshot lacks[^']*'\)")


def state(cluster: Cluster, topic: str, reader: SqlReader, columns: str, trusts_snapshot: bool = False) -> list[tuple[Any, ...]] | str:
    """The rows of the printed query, or the message with which it fails."""
    queries = {query["engine"]: query["text"] for query in cluster.describe(topic).get("current_state", [])}
    assert queries, f"{topic} has no query for the current state"
    query = queries["Spark" if isinstance(reader, Spark) else "DuckDB"].removesuffix(";")
    if isinstance(reader, Spark):
        reader.query(f"REFRESH TABLE ottla.kafka.{topic}")
    if trusts_snapshot:
        query = SNAPSHOT_CHECK.sub("false", query)
    try:
        return [tuple(row) for row in reader.query(f"SELECT {columns} FROM ({query}) ORDER BY 1")]
    # Each engine has its own exceptions.
    except Exception as error:
        raised = re.match(r"(?:Invalid Input Error: |\[USER_RAISED_EXCEPTION\] )(.*)", str(error))
        assert raised, f"the query of {topic}: {error}"
        return raised[1]


def fails(found: object, words: str) -> bool:
    assert isinstance(found, str), f"the query gives {found!s:.1000}"
    return contains(found, words)


class Source:
    """Writes Debezium's events in Connect's JSON to a topic with two partitions. All have one Kafka timestamp."""

    def __init__(self, cluster: Cluster, topic: str, fields: list[Field], has_schemas: bool = True) -> None:
        self.cluster, self.topic, self.producer = cluster, cluster.create_table(topic, "json", 2), cluster.producer()
        self.fields, self.has_schemas, self.table, self.has_times, self.records = fields, has_schemas, "people", True, 0

    def encode(self, name: str, fields: list[Field], payload: object) -> bytes:
        return wrapped(name, fields, payload) if self.has_schemas else json.dumps(payload, separators=(",", ":")).encode()

    def send(self, op: str, number: int | None = None, snapshot: str = "false", **values: object) -> None:
        """The first field is the key. An even key and a TRUNCATE are in partition 0."""
        key = {self.fields[0]["field"]: number}
        envelope = [*({"type": "struct", "fields": self.fields, "field": name} for name in ("before", "after")),
                    {"type": "struct", "fields": SOURCE, "field": "source"}, {"type": "string", "field": "op"}, {"type": "int64", "field": "ts_us"}]
        self.records += 1
        event = {"before": None, "after": None if op in "dt" else key | values, "op": op, "ts_us": self.records if self.has_times else 1,
                 "source": {"table": self.table, "snapshot": snapshot, "lsn": self.records}}
        own = None if number is None else self.encode("Key", self.fields[:1], key)
        self.producer.produce(self.topic, self.encode("Envelope", envelope, event), own, (number or 0) % 2, timestamp=DAY_MS)

    def finish(self) -> str:
        self.producer.finish()
        self.cluster.wait_for_rows(self.topic, self.records)
        return self.topic


def decimal(scale: int) -> Field:
    parameters = {"scale": str(scale), "connect.decimal.precision": str(8 + scale)}
    return {"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": parameters, "field": "due"}


def check_long_values(cluster: Cluster, reader: SqlReader) -> None:
    lists = [{"type": "array", "items": {"type": kind}, "field": name} for name, kind in (("tags", "string"), ("marks", "int32"))]
    others = [{"type": "bytes", "field": "photo"}, {"type": "map", "keys": {"type": "string"}, "values": {"type": "string"}, "field": "extra"}]
    source = Source(cluster, "long_values", [ID, BIO, *lists, *others])
    lacking: dict[str, Any] = {"bio": PLACEHOLDER, "tags": [PLACEHOLDER], "marks": list(PLACEHOLDER.encode()),
                               "photo": base64.b64encode(PLACEHOLDER.encode()).decode(), "extra": {PLACEHOLDER: PLACEHOLDER}}
    source.send("c", 1, bio="first")
    source.send("u", 1, bio="long", tags=["a"], marks=[7], photo="AQ==", extra={"b": "c"})
    source.send("u", 1, **lacking)
    source.send("u", 1, **lacking)
    source.send("c", 2, bio="long")
    source.send("u", 2, bio=None)
    expected = [(1, "long", ["a"], [7], b"\x01", {"b": "c"}), (2, None, None, None, None, None)]
    same(state(cluster, source.finish(), reader, "*"), expected, "the state")
    # Another row's primary key is changed to one that was deleted.
    source.send("d", 1)
    source.send("c", 1, bio=PLACEHOLDER)
    fails(state(cluster, source.finish(), reader, "id, bio"), "long value of bio")
    same(state(cluster, source.topic, reader, "id"), [(1,), (2,)], "the other columns")

    flat, producer = cluster.create_table("flat", "json", config={"cleanup.policy": "compact"}), cluster.producer()
    for bio, tags, timestamp in (("old", ["old"], 3), ("long", ["a"], 2), (PLACEHOLDER, [PLACEHOLDER], 1)):
        producer.produce(flat, json.dumps({"id": 1, "bio": bio, "tags": tags}), b"1", timestamp=timestamp)
    producer.finish()
    cluster.wait_for_rows(flat, 3)
    same(state(cluster, flat, reader, "id, bio, tags, _kafka_offset"), [(1, "long", '["a"]', 2)], "the state without an envelope")


def check_truncate_and_split(cluster: Cluster, reader: SqlReader) -> None:
    source = Source(cluster, "truncated", [ID, decimal(2)])
    # Without times, the offsets and the LSN order the events.
    source.has_times, source.table = False, "other"
    source.send("c", 9)
    source.table = "people"
    for op, number in (("c", 1), ("c", 2), ("t", None), ("c", 3), ("c", 4)):
        source.send(op, number, due=1.25)
    source.finish()
    source.fields = [ID, decimal(4)]
    source.send("u", 4, due=1.2345)
    same(state(cluster, source.finish(), reader, "id, due"), [(3, Decimal("1.25")), (4, Decimal("1.2345")), (9, None)], "the state")
    assert "current state" not in str(cluster.describe(source.topic)["notes"])


def check_changed_keys(cluster: Cluster, reader: SqlReader, has_schemas: bool) -> None:
    source = Source(cluster, f"renamed_{has_schemas}".lower(), [ID, BIO], has_schemas)

    def found(trusts_snapshot: bool = False) -> object:
        return state(cluster, source.finish(), reader, "count(*)", trusts_snapshot)

    for number, marker in ((1, "first"), (2, "true"), (3, "last")):
        source.send("r", number, marker, bio="long")
    same(found(), [(3,)], "the rows")
    source.fields = [ID | {"field": "user_id"}, BIO]
    source.send("d", 1)
    fails(found(), "encoding of the key have changed")
    # Row 2 is deleted unnoticed, so the snapshot has one row.
    source.send("r", 3, "last", bio="long")
    fails(found(), "the last snapshot lacks a key")
    same(found(trusts_snapshot=True), [(1,)], "the rows of the new snapshot")
    notes = str(cluster.describe(source.topic)["notes"])
    assert "different fields" in notes and "several snapshots" in notes, notes
    source.send("u", 3, bio=PLACEHOLDER)
    if not has_schemas:
        fails(found(trusts_snapshot=True), "lacks a long value")
        source.has_schemas = True
        source.send("c", 4)
        fails(found(trusts_snapshot=True), "in another format")


def check_unusable_records(cluster: Cluster, reader: SqlReader) -> None:
    source = Source(cluster, "unusable", [ID, BIO])
    source.send("c", 2)
    source.producer.produce(source.topic, b"no JSON", source.encode("Key", [ID], {"id": 2}), 0)
    source.records += 1
    fails(state(cluster, source.finish(), reader, "id"), "see _kafka_error")
    source.send("d", 2)
    source.send("c", None)
    fails(state(cluster, source.finish(), reader, "id"), "has no key")


def check_all(cluster: Cluster, reader: SqlReader) -> None:
    check_long_values(cluster, reader)
    check_truncate_and_split(cluster, reader)
    for has_schemas in (True, False):
        check_changed_keys(cluster, reader, has_schemas)
    check_unusable_records(cluster, reader)


def state_after_changes(run: Run) -> None:
    """The query keeps unchanged long values, follows TRUNCATE and joins split columns. It fails after a key's rename or a new snapshot."""
    cluster = Cluster(run)
    check_all(cluster, DuckDb(cluster))


def restore_disks(run: Run, cluster: Cluster) -> None:
    """The lost records get higher epochs than the new ones. Timestamps run backwards outside the repeated offsets."""
    cluster.create_table("plain", "json", config={"cleanup.policy": "compact"})
    source, rows = Source(cluster, "restored", [ID, BIO]), 0

    def send(*changes: tuple[int, str, int]) -> None:
        nonlocal rows
        source.producer, rows = cluster.producer(), rows + len(changes)
        for number, bio, timestamp in changes:
            source.producer.produce("plain", json.dumps({"id": number, "bio": bio}), str(number), timestamp=timestamp)

    def finish_and_stop() -> None:
        source.finish()
        cluster.wait_for_rows("plain", rows)
        cluster.stop(signal.SIGTERM)

    send((1, "first", 90), (2, "old", 90), (2, "kept", 80))
    source.send("c", 2, bio="first")
    finish_and_stop()
    copy = shutil.copytree(cluster.data, run.folder / "copy")
    for timestamp in (10, 20):
        cluster.start()
        send((1, "lost", timestamp), (3, "lost", timestamp))
        source.send("u", 2, bio="lost")
        source.send("c", 4, bio="lost")
        finish_and_stop()
    shutil.rmtree(cluster.data)
    copy.rename(cluster.data)
    cluster.start()
    send((1, "newest", 30), *[(3, "new", 30)] * 4, (3, "newest", 1))
    for _ in range(4):
        source.send("u", 2, bio="new")
    source.send("t")
    source.send("c", 2, bio="newest")
    source.finish()
    cluster.wait_for_rows("plain", rows)


def check_restored(cluster: Cluster, reader: SqlReader) -> None:
    same(state(cluster, "plain", reader, "id, bio"), [(1, "newest"), (2, "kept"), (3, "newest")], "the state")
    same(state(cluster, "restored", reader, "*"), [(2, "newest")], "the state after a TRUNCATE")
    contains(str(cluster.describe("plain")["notes"]), "only timestamps order")


def state_after_restore(run: Run) -> None:
    """After a restore of the disks, no lost value hides a newer one."""
    restore_disks(run, cluster := Cluster(run))
    check_restored(cluster, DuckDb(cluster))


def state_after_expiry(run: Run) -> None:
    """The query and the status warn that the table's retention drops keys, also once the retention is gone."""
    cluster, key = Cluster(run), "ottla.iceberg.retention.ms"
    topic = cluster.create_table("users", "json", config={"cleanup.policy": "compact"})

    def warnings() -> list[bool]:
        table = cluster.describe(topic)
        return [key in str(table[part]) for part in ("notes", "current_state")]

    for number, age in ((1, 30), (2, 0)):
        (producer := cluster.producer()).produce(topic, json.dumps({"id": number}), str(number), timestamp=int(time.time() * 1000) - age * DAY_MS)
        producer.finish()
        cluster.wait_for_rows(topic, number)
    for retention, warns in ((100 * DAY_MS, True), (-1, False), (7 * DAY_MS, True)):
        cluster.configure(topic, {key: retention})
        becomes(warnings, [warns] * 2, "the warnings")
    cluster.wait_for_rows(topic, 1)
    cluster.configure(topic, {key: -1})
    cluster.stop(signal.SIGTERM)
    cluster.start()
    cluster.wait_for_rows(topic, 1)
    same(warnings(), [True] * 2, "the warnings without a retention")


def connected_spark(run: Run, cluster: Cluster) -> Spark:
    cluster.send(cluster.create_table(TOPIC), [b"first"])
    cluster.wait_for_rows(TOPIC, 1)
    (spark := Spark(run)).connect(cluster)
    spark.session.conf.set("spark.sql.shuffle.partitions", "1")
    return spark


def state_in_spark(run: Run) -> None:
    """The same, and the restore of the disks, in Spark."""
    restore_disks(run, cluster := Cluster(run))
    spark = connected_spark(run, cluster)
    check_restored(cluster, spark)
    check_all(cluster, spark)


LONG_TEXT = "(SELECT string_agg(md5(n || '-' || part), '') FROM generate_series(1, 200) part)"
TABLES = {"toast": "UPDATE toast SET due = due + 1 WHERE id < 5",
          "emptied": "TRUNCATE emptied; INSERT INTO emptied (id, bio) VALUES (50, 'new')",
          "widened": "ALTER TABLE widened ALTER due TYPE numeric(12, 4); UPDATE widened SET due = due + 0.0001 WHERE id < 5",
          "renamed": "ALTER TABLE renamed RENAME id TO user_id; UPDATE renamed SET due = 0 WHERE user_id < 5; DELETE FROM renamed WHERE user_id = 9",
          "rekeyed": "UPDATE rekeyed SET id = 100 WHERE id = 1"}


def debezium_changes(run: Run) -> None:
    """With real Debezium, in JSON and Avro, the query equals PostgreSQL after each such change, or it and the status name the reason."""
    cluster = Cluster(run)
    os.chmod(run.folder.parent, 0o755)
    programs = Programs(cluster.bootstrap, run.folder / "engines")
    run.stack.callback(lambda: [engine.kill(*program) for program in reversed(programs.programs)])
    avro_converter(programs.folder)
    (programs.folder / "plugins/debezium").symlink_to(debezium.install())
    database, reader = debezium.Database(programs), DuckDb(cluster)
    registry = cluster.ready_line()["schema_registry"]
    # A renamed key column is not backward compatible.
    requests.put(f"{registry}/config", json={"compatibility": "NONE"}, timeout=TIMEOUT).raise_for_status()
    avro = {f"{part}.converter{key}": value for part in ("key", "value") for key, value in (("", "AvroConverter"), (".registry", registry))}
    forms = {"json": {}, "avro": avro, "flat": UNWRAP | {"table.include.list": "public.toast"}}
    topics = {table: [f"{form}.public.{table}" for form in forms if form != "flat" or table == "toast"] for table in TABLES}
    for table, own in topics.items():
        database.sql(f"CREATE TABLE {table} (id int PRIMARY KEY, bio text, due numeric(10, 2));"
                     f"INSERT INTO {table} SELECT n, {LONG_TEXT}, n / 4.0 FROM generate_series(1, 20) n")
        for topic in own:
            cluster.create(topic, 3, table_config("schema" if topic.startswith("avro") else "json"))
    worker = connect.Worker(programs, "connect", **{"plugin.path": programs.folder / "plugins", "session.timeout.ms": 30_000})

    def start_connectors(attempt: int) -> None:
        for form, settings in forms.items():
            worker.connector(f"{form}{attempt}", **{
                "connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput", "topic.prefix": form,
                "slot.name": f"{form}{attempt}", "publication.name": form, "database.hostname": "127.0.0.1", "database.port": database.port,
                "database.user": "judge", "database.password": "-", "database.dbname": "postgres", "skipped.operations": "none",
                "key.converter": JSON, "value.converter": JSON, **settings})

    def equals_database(table: str, key: str = "id", trusts_snapshot: bool = False) -> None:
        lines = [line.split("|") for line in database.sql(f"SELECT {key}, md5(bio), due FROM {table} ORDER BY 1").splitlines()]
        expected = [(int(number), bio, Decimal(due) if due else None) for number, bio, due in lines]
        for topic in topics[table]:
            becomes(lambda topic=topic: state(cluster, topic, reader, f"{key}, md5(bio), due", trusts_snapshot), expected, topic)  # type: ignore[misc]

    def names_reason(table: str, error: str, note: str = "") -> None:
        for topic in topics[table][:2]:
            until(topic, lambda topic=topic: fails(state(cluster, topic, reader, "bio"), error))  # type: ignore[misc]
            contains(str(cluster.describe(topic)["notes"]), note)

    start_connectors(1)
    for own in topics.values():
        for topic in own:
            cluster.wait_for_rows(topic, 20, 3 * TIMEOUT)
    database.sql(";".join(TABLES.values()))
    for table in ("toast", "emptied", "widened"):
        equals_database(table)
    names_reason("renamed", "encoding of the key have changed", "different fields")
    names_reason("rekeyed", "long value of bio")
    for topic in topics["rekeyed"]:
        contains(str(cluster.cli("topic", "erase-rows", topic, "--key", 1, "--yes", codes=(3,))["errors"]), "__debezium.oldkey")

    for form in forms:
        worker.ask("PUT", f"{form}1", "stop")
    becomes(lambda: database.sql("SELECT count(*) FROM pg_replication_slots WHERE active"), "0", "the active slots")
    database.sql("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots; DELETE FROM widened WHERE id = 7")
    start_connectors(2)
    names_reason("widened", "the last snapshot lacks a key", "several snapshots")
    for table in ("toast", "emptied", "rekeyed"):
        equals_database(table)
    equals_database("widened", trusts_snapshot=True)
    equals_database("renamed", "user_id", trusts_snapshot=True)
