"""Polars, ClickHouse, Spark and Trino. Each starts once, and connects as `topic describe` says."""

import importlib
import json
import os
import shlex
import sys
from collections.abc import Callable
from types import ModuleType
from typing import Any

import downloads
import requests
import samples
from checks import TIMEOUT, same, until
from cluster_client import numbered
from comparisons import consumed, same_rows
from deployment import ACCESS_KEY, DAY_MS, SECRET_KEY, Cluster, Store
from fixture import Run
from readers import OPERATORS, Filter, Reader, Row, SqlReader, row_of
from source import properties
from support.ports import reserve_port
from support.tools import SHORT_LIVED

TOPIC = "orders"


def installed(name: str, version: str) -> ModuleType:
    sys.path.append(str(downloads.wheels(f"{name}=={version}")))
    return importlib.import_module(name)


class Polars:
    def __init__(self, cluster: Cluster) -> None:
        os.environ["POLARS_ICEBERG_PLANNER"] = "pyiceberg"
        self.cluster, self.polars = cluster, installed("polars", "2.2.0")

    def scan(self, table: str) -> Any:
        return self.polars.scan_iceberg(self.cluster.load(table), storage_options=self.cluster.store.properties or None)

    def rows(self, table: str) -> list[Row]:
        return [row_of(row) for row in self.scan(table).collect().to_dicts()]

    def offsets(self, table: str, where: Filter) -> list[int]:
        column = self.polars.col(where.column)
        condition = column.is_null() if where.value is None else column.is_nan() if where.is_nan else OPERATORS[where.sign](column, where.value)
        return self.scan(table).filter(condition).collect()["_kafka_offset"].to_list()


class ClickHouse(SqlReader):
    table, milliseconds, is_nan = "ottla.`kafka.{}`", "toUnixTimestamp64Milli({})", "isNaN({})"
    date, decimal = "toDate32('{}')", "toDecimal128('{}', 2)"
    timestamp = timestamptz = "toDateTime64('{}', 6, 'UTC')"

    def __init__(self, run: Run) -> None:
        installed("chdb", "4.5.1")
        # Without a server, ClickHouse reads local tables only under its working directory.
        run.stack.callback(os.chdir, os.getcwd())
        os.chdir(run.folder)
        self.session = importlib.import_module("chdb.session").Session(f"{run.folder}/clickhouse")
        run.stack.callback(self.session.close)

    def connect(self, cluster: Cluster) -> Reader:
        text, store = cluster.query(TOPIC, "ClickHouse"), cluster.store
        if store.endpoint:
            head, settings = text.split(")\n  SETTINGS ")
            text = f"{head}, '{ACCESS_KEY}', '{SECRET_KEY}') SETTINGS storage_endpoint = '{store.endpoint}/{store.root.name}', {settings}"
        self.paste(f"DROP DATABASE IF EXISTS ottla;\n{text}")
        return self

    def query(self, sql: str) -> list[Any]:
        return [json.loads(line.decode(errors="replace")) for line in self.session.query(sql, "JSONCompactEachRow").bytes().splitlines()]


class Spark(SqlReader):
    milliseconds, timestamp, timestamptz = "unix_millis({})", "TIMESTAMP_NTZ '{}'", "TIMESTAMP '{}Z'"

    def __init__(self, run: Run) -> None:
        os.environ.update(SPARK_LOCAL_IP="127.0.0.1", SPARK_LOCAL_DIRS=str(run.folder), SPARK_HOME=installed("pyspark", "4.1.4").__path__[0])
        self.root = importlib.import_module("pyspark.sql").SparkSession.builder.master("local[1]").config(map={
            "spark.driver.extraClassPath": f"{downloads.spark_jars()}/*", "spark.driver.extraJavaOptions": f"-XX:+UseSerialGC {SHORT_LIVED}",
            "spark.driver.host": "127.0.0.1", "spark.ui.enabled": False, "spark.ui.showConsoleProgress": False,
            "spark.sql.warehouse.dir": str(run.folder / "spark")}).getOrCreate()
        run.stack.callback(self.root.stop)

    def connect(self, cluster: Cluster) -> Reader:
        self.session, words = self.root.newSession(), shlex.split(cluster.query(TOPIC, "Spark"))
        for setting in (word for word in words if word.startswith("spark.sql.")):
            self.session.conf.set(*setting.split("=", 1))
        for key, value in {**cluster.store.properties, "s3.path-style-access": "true"}.items():
            self.session.conf.set(f"spark.sql.catalog.ottla.{key}", value)
        self.paste(words[-1])
        return self

    def query(self, sql: str) -> list[Any]:
        return self.session.sql(sql).collect()


class Trino(SqlReader):
    milliseconds, timestamptz = "CAST(to_unixtime({}) * 1000 AS bigint)", "TIMESTAMP '{} UTC'"
    to_hex, from_hex, is_nan = "to_hex({})", "X'{}'", "is_nan({})"

    def __init__(self, run: Run) -> None:
        home, port, config = downloads.trino(), reserve_port(), run.folder / "trino.properties"
        self.url = f"http://127.0.0.1:{port}"
        config.write_text(properties({
            "node.environment": "test", "node.bind-ip": "127.0.0.1", "node.internal-address": "127.0.0.1", "http-server.http.port": port,
            "discovery.uri": self.url, "http-server.log.enabled": "false", "plugin.dir": home / "plugin",
            "catalog.management": "dynamic", "catalog.store": "memory"}))
        java = [downloads.java_for_trino(), "-Xmx2g", SHORT_LIVED, "-XX:+UseG1GC", f"-Dconfig={config}"]
        server = run.start("trino", ["env", "-C", run.folder, *java, "-cp", f"{home}/lib/*", "io.trino.server.TrinoServer"]).process
        until("Trino", lambda: server.poll() is not None or self.query("SELECT node_id FROM system.runtime.nodes"), 5 * TIMEOUT)
        same(server.poll(), None, "Trino's exit code")

    def connect(self, cluster: Cluster) -> Reader:
        s3 = {"endpoint": cluster.store.endpoint, "region": "us-east-1", "path-style-access": "true",
              "aws-access-key": ACCESS_KEY, "aws-secret-key": SECRET_KEY}
        more = "".join(f"\"s3.{key}\" = '{value}', " for key, value in s3.items() if cluster.store.endpoint)
        head, tail = cluster.query(TOPIC, "Trino").split("WITH (")
        self.paste(f"DROP CATALOG IF EXISTS ottla;\n{head}WITH ({more}{tail}")
        return self

    def query(self, sql: str) -> list[Any]:
        page, rows = requests.post(f"{self.url}/v1/statement", sql.encode(), headers={"X-Trino-User": "test"}, timeout=TIMEOUT).json(), []
        while "nextUri" in page:
            page = requests.get(page["nextUri"], timeout=TIMEOUT).json()
            rows += page.get("data", [])
        assert "error" not in page, f"{sql}: {page['error']!s:.1500}"
        return rows


def check_changed_tables(cluster: Cluster, reader: Reader) -> None:
    same(reader.rows("unused"), [], "an empty table")
    merged, producer = cluster.create_table("merged"), cluster.producer()
    for commits in range(1, 10):
        producer.send(merged, numbered(str(commits), 2), timestamp=DAY_MS)
        contents = cluster.wait_for_rows(merged, 2 * commits)
    assert contents["files"] < commits, contents
    same_rows(reader, merged, consumed(cluster, merged))
    evolved = cluster.create_table("evolved", "schema")
    producer.send(evolved, [samples.avro_encoder(cluster, "narrow", id="int")({"id": 1})])
    cluster.wait_for_rows(evolved, 1)
    cluster.configure(evolved, {"ottla.iceberg.partition.by": "bucket(4, id)"})
    until("the new spec", lambda: "bucket" in str(cluster.load(evolved).spec()))
    producer.send(evolved, [samples.avro_encoder(cluster, "wide", id="long", note="string")({"id": 2**40, "note": "new"})])
    cluster.wait_for_rows(evolved, 2)
    filters = [Filter("id", 1), Filter("note", None), Filter("id", 2**40), Filter("note", "new")]
    same([reader.offsets(evolved, where) for where in filters], [[0], [0], [1], [1]], "an evolved table")


def check_engine(run: Run, connect: Callable[[Cluster], Reader]) -> None:
    for name in ("s3", "local"):
        cluster = Cluster(run, Store(run, name == "s3"), name=name)
        samples.write_transactions(cluster, TOPIC)
        cluster.wait_for_rows(TOPIC, samples.COMMITTED)
        reader = connect(cluster)
        same_rows(reader, TOPIC, consumed(cluster, TOPIC))
    cluster.wait_for_rows(cluster.create_table("unused"), 0)
    check_changed_tables(cluster, reader)
    typed = samples.write_avro(cluster)
    if isinstance(reader, SqlReader):
        same(len(reader.query(f"SELECT * FROM {reader.table.format(typed)}")), 6, "rows with every type")
    samples.check_filters(reader, typed, samples.AVRO)


def polars(run: Run) -> None:
    """Polars matches a `read_committed` consumer locally and on S3, reads merged and evolved tables, and filters every type."""
    check_engine(run, Polars)


def clickhouse(run: Run) -> None:
    """The same for ClickHouse."""
    check_engine(run, ClickHouse(run).connect)


def spark(run: Run) -> None:
    """The same for Spark."""
    check_engine(run, Spark(run).connect)


def trino(run: Run) -> None:
    """The same for Trino, which needs Java 24 or 25."""
    check_engine(run, Trino(run).connect)
