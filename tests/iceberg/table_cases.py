"""Cases about which records a table has, its settings and its maintenance."""

import random
import re
import subprocess
import time
from datetime import timedelta
from pathlib import Path

from checks import TIMEOUT, becomes, same, until
from cluster_client import numbered
from comparisons import consumed, has_rows, matches_topic, same_rows, wait_until_tidy
from deployment import DAY_MS, SHORT_SNAPSHOTS, Cluster, Dev, Store, table_config
from destination import caught_up
from fixture import Run
from iceberg_tools import duckdb_connection
from pyiceberg.table import StaticTable
from readers import EPOCH, DuckDb, Filter, PyIceberg
from samples import COMMITTED, HELD_BACK, encode_json, write_transactions

TIERED = {"remote.storage.enable": "true", "segment.bytes": 1 << 20, "local.retention.bytes": 1, "retention.ms": -1}


def dev(run: Run) -> None:
    """After `ottla dev` and one config, the queries of `topic describe` read the topic."""
    broker = Dev(run)
    topic = broker.create("Shop.Orders-v1", 2)
    broker.send(topic, [encode_json({"amount": amount}) for amount in range(5)])
    broker.cli("topic", "set", topic, "ottla.iceberg.mode=json")
    broker.wait_for_rows(topic, 5)
    connection = duckdb_connection()
    assert connection.execute(broker.query(topic, "DuckDB")).fetchall()
    same(connection.execute("SELECT count(*), sum(amount) FROM ottla.kafka.shop_orders_v1").fetchall(), [(5, 10)], "count and sum")
    printed = []
    exec(broker.query(topic, "PyIceberg"), {"print": printed.append})
    same(len(printed[0]), 5, "the rows that PyIceberg prints")


def check_records(cluster: Cluster) -> None:
    topic, producer = "orders", write_transactions(cluster, "orders")
    matches_topic(cluster, topic, COMMITTED)
    producer.commit_transaction(TIMEOUT)
    matches_topic(cluster, topic, COMMITTED + HELD_BACK)
    headers = [[(header["key"], header["value"]) for header in row["_kafka_headers"] or []] for row in PyIceberg(cluster).scan(topic)]
    same(headers, [record.headers or [] for record in cluster.records(topic)], "the headers")
    location, duckdb = cluster.load(topic).location(), DuckDb(cluster)
    becomes(lambda: duckdb.query(f"SELECT count(_kafka_offset) FROM iceberg_scan('{location}')"), [(COMMITTED + HELD_BACK,)], "the rows without a catalog")
    has_rows(cluster, cluster.create_table("unused"), [])


def records(run: Run) -> None:
    """PyIceberg and DuckDB match a `read_committed` consumer, with aborted and open transactions and every codec."""
    check_records(Cluster(run))


def records_s3(run: Run) -> None:
    """The same on S3, with three brokers."""
    check_records(Cluster(run, Store(run, is_s3=True), brokers=3))


def wrong_settings(run: Run) -> None:
    """A wrong setting gets an error that names it, and changes nothing."""
    cluster = Cluster(run)
    topic, taken = cluster.create_table("orders"), cluster.create_table("a.b")
    before = cluster.cli("config", "list", "--topic", topic)["items"]
    for setting in ("mode=parquet", "lag.ms=99", "lag.ms=soon", "retention.ms=-2", "table.name=../up", "table.name=a_b",
                    "partition.by=week(at)", "partition.by=bucket(0, id)", "partition.by=day(", "partition.by=a,b,c,d,e"):
        done = cluster.cli.attempt("topic", "set", topic, "retention.bytes=12345678", f"ottla.iceberg.{setting}")
        assert done.returncode and f"ottla.iceberg.{setting.partition('=')[0]}" in done.stdout + done.stderr, done
    same(cluster.cli("config", "list", "--topic", topic)["items"], before, "the config")
    done = cluster.cli.attempt("topic", "create", "A-B", "-c", "ottla.iceberg.mode=raw")
    assert done.returncode and taken in done.stdout + done.stderr, done
    assert "A-B" not in cluster.admin.list_topics(timeout=TIMEOUT).topics
    cluster.send(topic, numbered("after", 3))
    matches_topic(cluster, topic, 3)
    done = run.ottla().cli.attempt("topic", "create", "no-store", "-c", "ottla.iceberg.mode=raw")
    assert done.returncode and "ottla.iceberg.store" in done.stdout + done.stderr, done
    for setting in ("memory.bytes=1000", "snapshot.retention.ms=1", "namespace=a/b", "store=nonsense", "rest.uri=nonsense", "catalog.listener=127.0.0.1:x"):
        command = [run.binary, "dev", "--port", "0", "--set", f"ottla.iceberg.{setting}"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        assert done.returncode and f"ottla.iceberg.{setting.partition('=')[0]}" in done.stderr, done


def mirrored(run: Run) -> None:
    """The table of a topic in `ottla dev --mirror` has the source's committed records, and continues after a promotion."""
    source = Cluster(run)
    topic, producer = "orders", write_transactions(source, "orders")
    source.configure(topic, {"ottla.iceberg.mode": "off"})
    source.trim(topic, 5)
    copy = Dev(run, "--mirror", source.bootstrap)
    copy.partitions(topic)
    copy.configure(topic, table_config())
    same(matches_topic(copy, topic, COMMITTED - 5), consumed(source, topic), "the source's records")
    producer.commit_transaction(TIMEOUT)
    caught_up(source, copy, topic)
    copy.cli("mirror", "promote", "source", topic)
    copy.send(topic, numbered("promoted", 5))
    matches_topic(copy, topic, COMMITTED + HELD_BACK)


def smallest_budget(run: Run) -> None:
    """Records pass through a mirror, tiered storage and a table, although each step needs more than its memory pool has."""
    store, source, count = Store(run), Dev(run), 24
    topic = source.create("large")
    source.send(topic, [bytes([number]) * 800_000 for number in range(count)])
    copy = Cluster(run, store, store.tiering() | {"ottla.memory.bytes": 32 << 20})
    copy.connect({"bootstrap.servers": source.bootstrap})
    copy.mirror("create", "--topics", topic)
    caught_up(source, copy, topic)
    copy.mirror("promote", topic)
    copy.configure(topic, TIERED)
    copy.send(topic, [b"rolls the segment"])
    becomes(lambda: len(list(copy.data.glob(f"{topic}-0/*.log"))), 1, "the local segments")
    copy.configure(topic, table_config())
    same(matches_topic(copy, topic, count + 1)[:count], consumed(source, topic), "the source's records")


def compacted(run: Run) -> None:
    """A compacted topic's table keeps every version and tombstone, although the cleaner runs more often than the table commits."""
    cluster = Cluster(run, settings={"log.cleaner.backoff.ms": 100})
    config = {"cleanup.policy": "compact", "segment.ms": 100, "min.cleanable.dirty.ratio": 0, "ottla.iceberg.lag.ms": 8000}
    topic, producer, history = cluster.create_table("prices", config=config), cluster.producer(), []
    cluster.wait_for_rows(topic, 0)

    def write_until_compacted() -> bool:
        for key, value in ((b"a", b"%d" % len(history)), (b"b", b"set"), (b"b", None)):
            producer.produce(topic, value, key)
            history.append((key, value))
        producer.finish()
        return len(cluster.records(topic)) < len(history) - 30

    until("compaction", write_until_compacted)
    same(cluster.wait_for_rows(topic, len(history))["gaps"], [], "gaps")
    same([(row.key, row.value) for row in PyIceberg(cluster).rows(topic)], history, "the history")


def partitioning(run: Run) -> None:
    """Filters find the rows of every `partition.by` that a table has had, so the readers compute the same partitions."""
    cluster = Cluster(run)
    topic, producer = cluster.create_table("visits", "json"), cluster.producer()
    specs = {"city": ["identity"], "bucket(4, id), bucket(3, city)": ["bucket[4]", "bucket[3]"], "none": [],
             **{f"{unit}(_kafka_timestamp)": [unit] for unit in ("hour", "month", "year", "day")}}
    visits = [(-1, "Köln/Süd", 1), (34, "a=b c", 31 * DAY_MS - 1), (2**40, None, 365 * DAY_MS), (5, "", 20_000 * DAY_MS)]
    producer.send(topic, [b'{"id": 0, "city": "first"}'], timestamp=DAY_MS)
    cluster.wait_for_rows(topic, 1)
    written = [{"id": 0, "city": "first", "_kafka_timestamp": EPOCH + timedelta(days=1)}]
    for text, transforms in specs.items():
        cluster.configure(topic, {"ottla.iceberg.partition.by": text})
        becomes(lambda: [str(field.transform) for field in cluster.load(topic).spec().fields], transforms, f"the spec for {text}")
        for number, city, at in visits:
            producer.enqueue(topic, [encode_json({"id": number, "city": city})], timestamp=at)
            written.append({"id": number, "city": city, "_kafka_timestamp": EPOCH + timedelta(milliseconds=at)})
        producer.finish()
        cluster.wait_for_rows(topic, len(written))
    same(len({task.file.spec_id for task in cluster.load(topic).scan().plan_files()}), len(specs), "the specs that have files")
    for reader in (PyIceberg(cluster), DuckDb(cluster)):
        for where in {Filter(*field) for row in written for field in row.items()}:
            expected = [offset for offset, row in enumerate(written) if where.accepts(row[where.column])]
            same(sorted(reader.offsets(topic, where)), expected, f"{where} in {type(reader).__name__}")
    cluster.configure(topic, {"ottla.iceberg.partition.by": "country"})
    until("a note on the missing column", lambda: "country" in str(cluster.describe(topic)["notes"]))
    producer.send(topic, [b'{"country": "cz"}'])
    cluster.wait_for_rows(topic, len(written) + 1)
    becomes(lambda: [str(field.transform) for field in cluster.load(topic).spec().fields], ["identity"], "the spec with the new column")


def retention(run: Run) -> None:
    """A table keeps what its topic deletes. Its own retention drops old days and their files."""
    cluster, now = Cluster(run, settings=SHORT_SNAPSHOTS), int(time.time() * 1000)
    topic = cluster.create_table("events")
    for age in (30, 0, 10, 2):
        cluster.send(topic, numbered(f"age-{age}", 5), timestamp=now - age * DAY_MS)
    rows = matches_topic(cluster, topic, 20)
    cluster.trim(topic, 20)
    cluster.configure(topic, {"ottla.iceberg.retention.ms": 5 * DAY_MS})
    same(has_rows(cluster, topic, rows[5:10] + rows[15:])["gaps"], [], "gaps")
    wait_until_tidy(cluster, topic)


def topic_changes(run: Run) -> None:
    """New partitions, a pause, a new table name and a recreated topic lose nothing. A table outlives its topic."""
    cluster = Cluster(run)
    topic = cluster.create_table("orders")
    cluster.send(topic, numbered("first", 10))
    location = cluster.wait_for_rows(topic, 10)["location"]
    cluster.cli("topic", "grow", topic, 3)
    cluster.send(topic, numbered("grown", 10), 2)
    matches_topic(cluster, topic, 20)
    cluster.configure(topic, {"ottla.iceberg.mode": "off"})
    cluster.send(topic, numbered("paused", 10), 1)
    cluster.configure(topic, table_config())
    matches_topic(cluster, topic, 30)
    cluster.delete(topic)
    cluster.send(cluster.create_table(topic), numbered("recreated", 4))
    matches_topic(cluster, topic, 4)
    same(StaticTable.from_metadata(location).scan().to_arrow().num_rows, 30, "the rows of the deleted topic")
    cluster.configure(topic, {"ottla.iceberg.table.name": "renamed"})
    becomes(lambda: cluster.describe(topic)["name"], "renamed", "the table's name")
    matches_topic(cluster, topic, 4)


def maintenance(run: Run) -> None:
    """Files, manifests and snapshots stay few over many commits, and queries are right while they are replaced."""
    cluster = Cluster(run, settings={"ottla.iceberg.snapshot.retention.ms": 6000})
    topic, producer, duckdb = cluster.create_table("ticks"), cluster.producer(), DuckDb(cluster)
    operations, previous = set(), None
    for count in range(1, 41):
        producer.send(topic, [b"%d" % count], timestamp=DAY_MS)
        cluster.wait_for_rows(topic, count)
        if previous:
            same(previous.scan().to_arrow().num_rows, count - 1, "the rows of a query that began before the commit")
        same(sorted(row.offset for row in duckdb.rows(topic)), list(range(count)), "the offsets")
        previous = cluster.load(topic)
        snapshot = previous.current_snapshot()
        assert int(snapshot.summary["total-data-files"]) <= 10 and len(snapshot.manifests(previous.io)) <= 20, snapshot
        operations |= {one.summary.operation.value for one in previous.snapshots()}
    same(operations, {"append", "replace"}, "the operations")
    wait_until_tidy(cluster, topic)
    matches_topic(cluster, topic, 40)


def memory(pid: int) -> int:
    """Without the pages of the binary and of other files."""
    return int(re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) << 10


def backfill(run: Run) -> None:
    """A year of shuffled timestamps, larger than the memory budget, is converted from tiered storage within it."""
    store, budget, count, seed = Store(run), 64 << 20, 10_000, random.randrange(2**32)
    print(f"seed {seed}")
    cluster, chance = Cluster(run, store, store.tiering() | {"ottla.iceberg.memory.bytes": budget}), random.Random(seed)
    topic, producer = cluster.create("year", config=TIERED), cluster.producer({"compression.type": "lz4"})
    for _ in range(count):
        producer.enqueue(topic, [chance.randbytes(500) * 20], timestamp=19_000 * DAY_MS + chance.randrange(365 * DAY_MS))
    producer.finish()
    becomes(lambda: len(list(cluster.data.glob(f"{topic}-0/*.log"))), 1, "the local segments")
    expected, usage = consumed(cluster, topic), [memory(cluster.nodes[0].pid)]
    cluster.configure(topic, table_config())

    def converted() -> int | None:
        usage.append(memory(cluster.nodes[0].pid))
        return (cluster.describe(topic)["contents"] or {}).get("rows")

    becomes(converted, count, "the backfill", 5 * TIMEOUT)
    same_rows(DuckDb(cluster), topic, expected)
    same(len({task.file.partition[0] for task in cluster.load(topic).scan().plan_files()}), 365, "days")
    assert max(usage) - usage[0] <= budget, f"memory grew from {usage[0] >> 20} to {max(usage) >> 20} MiB"
