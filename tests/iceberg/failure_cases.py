"""Cases in which brokers, the store or the registry fail."""

import os
import shutil
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import wire
from checks import becomes, same, until
from cluster_client import numbered
from comparisons import consumed, gaps, has_rows, matches_topic, wait_until_tidy
from deployment import SHORT_SNAPSHOTS, Cluster, Store, table_config
from fixture import Run
from readers import PyIceberg
from samples import avro_encoder
from table_cases import TIERED


def interrupt(cluster: Cluster, topic: str, victim: int, how: signal.Signals) -> None:
    """Stops a broker when a round has uploaded a file, and brings it back after the others have committed without it."""
    data = cluster.store.path(cluster.load(topic).location()) / "data"
    files = set(data.glob("*"))
    until("an upload", lambda: set(data.glob("*")) - files)
    cluster.nodes[victim].process.send_signal(how)
    cluster.cli.bootstrap = cluster.nodes[(victim + 1) % 3].bootstrap

    def rows() -> int:
        status = cluster.describe(topic)
        assert status["coordinator"] != victim and status["contents"], status
        return status["contents"]["rows"]

    before = until("a coordinator", rows)
    until(f"a commit after {how.name} of broker {victim}", lambda: rows() > before)
    if how == signal.SIGSTOP:
        cluster.nodes[victim].process.send_signal(signal.SIGCONT)
    else:
        cluster.nodes[victim].process.wait()
        cluster.revive(victim)


def kills(run: Run) -> None:
    """Coordinators and writers are killed, paused and moved under load. Each offset appears once, and no orphan remains."""
    cluster, is_done = Cluster(run, Store(run, is_s3=True), SHORT_SNAPSHOTS, brokers=3), threading.Event()
    topic, producer = cluster.create_table("orders", partitions=3), cluster.producer({"enable.idempotence": True})
    cluster.wait_for_rows(topic, 0)

    def produce() -> int:
        count = 0
        while not is_done.wait(0.05):
            producer.enqueue(topic, [b"%d" % count], count % 3)
            count += 1
        producer.finish()
        return count

    def spread_leaders() -> list[int]:
        cluster.cli.attempt("partition", "elect", topic, "--yes")
        partitions = cluster.partitions(topic)
        assert all(len(partition.isr) == 3 and partition.leader == partition.replicas[0] for partition in partitions), partitions
        return [partition.leader for partition in partitions]

    with ThreadPoolExecutor() as pool:
        load = pool.submit(produce)
        try:
            for how, partition in ((signal.SIGKILL, 0), (signal.SIGSTOP, 0), (signal.SIGKILL, 1), (signal.SIGSTOP, 2)):
                interrupt(cluster, topic, until("the preferred leaders", spread_leaders)[partition], how)
            cluster.cli("partition", "move", f"{topic}:0", "--to", until("the preferred leaders", spread_leaders)[1], "--wait")
        finally:
            is_done.set()
    cluster.wait_for_rows(topic, load.result())
    wait_until_tidy(cluster, topic)
    matches_topic(cluster, topic, load.result())


def store_outage(run: Run) -> None:
    """Producers continue without the store. The table reports the outage, catches up, and reports what was deleted meanwhile."""
    cluster = Cluster(run, Store(run, is_s3=True))
    topic, producer = cluster.create_table("orders"), cluster.producer({"retries": 0, "message.timeout.ms": 5000})
    producer.send(topic, numbered("before", 10))
    before = matches_topic(cluster, topic, 10)
    cluster.store.server.kill()

    def is_reported() -> bool:
        producer.send(topic, numbered("during", 10))
        status = cluster.describe(topic)
        return bool(status["problems"] and status["lag_records"])

    until("a problem and a lag", is_reported)
    until("a finding of `cluster health`", lambda: "iceberg" in cluster.cli.attempt("cluster", "health").stdout.lower())
    cluster.kill(0)
    cluster.revive(0)
    cluster.send(topic, numbered("restarted", 10))
    cluster.trim(topic, 15)
    cluster.store.server.start()
    contents = has_rows(cluster, topic, before + consumed(cluster, topic))
    same((gaps(contents), contents["missed_offsets"]), ([("deleted", 10, 15)], 5), "gaps and missed offsets")


def vanished_table(run: Run) -> None:
    """A table whose directory is away is reported, also after a restart. It is built anew only when the operator asks for that."""
    cluster = Cluster(run, settings=SHORT_SNAPSHOTS)
    topic = cluster.create_table("orders")
    cluster.send(topic, numbered("before", 10))
    before, folder = matches_topic(cluster, topic, 10), cluster.store.path(cluster.load(topic).location())
    cluster.trim(topic, 10)
    wait_until_tidy(cluster, topic)
    moved = folder.rename(folder.with_name("moved"))
    until("a problem of the idle table", lambda: "vanished" in str(cluster.describe(topic)["problems"]))
    cluster.send(topic, numbered("during", 10))
    cluster.kill(0)
    cluster.revive(0)
    until("the problem after a restart", lambda: "vanished" in str(cluster.describe(topic)["problems"]))
    moved.rename(folder)
    has_rows(cluster, topic, before + consumed(cluster, topic))

    wait_until_tidy(cluster, topic)
    cluster.configure(topic, {"ottla.iceberg.mode": "off"})
    shutil.rmtree(folder)
    cluster.configure(topic, {"ottla.iceberg.mode": "raw"})
    matches_topic(cluster, topic, 10)


def vanished_before_expiry(run: Run) -> None:
    """The expiry of a snapshot writes nothing in place of a table that is away."""
    cluster = Cluster(run, settings={"ottla.iceberg.snapshot.retention.ms": 12_000})
    topic = cluster.create_table("orders")
    cluster.send(topic, [b"first"])
    folder = cluster.store.path(cluster.wait_for_rows(topic, 1)["location"])
    for rows in range(2, 5):
        cluster.send(topic, [b"later"])
        snapshots = cluster.wait_for_rows(topic, rows)["snapshots"]
    until("the first expiry", lambda: cluster.describe(topic)["contents"]["snapshots"] < snapshots)
    folder.rename(folder.with_name("moved"))
    until("a problem", lambda: "vanished" in str(cluster.describe(topic)["problems"]))


def damaged_file(run: Run) -> None:
    """A damaged data file is reported until it is put back, and the other files are still merged."""
    cluster = Cluster(run)
    topic = cluster.create_table("orders", config={"ottla.iceberg.partition.by": "none"})
    cluster.send(topic, [b"first"])
    (file,) = (cluster.store.path(cluster.wait_for_rows(topic, 1)["location"]) / "data").iterdir()
    intact = file.read_bytes()
    file.write_bytes(intact[:9] + bytes([intact[9] ^ 1]) + intact[10:])
    for rows in range(2, 9):
        cluster.send(topic, [b"later"])
        becomes(lambda: cluster.describe(topic)["contents"]["rows"], rows, "rows")
    until("a problem", lambda: "checksum" in str(cluster.describe(topic)["problems"]))
    becomes(lambda: cluster.describe(topic)["contents"]["files"], 2, "files")
    cluster.kill(0)
    cluster.revive(0)
    until("the problem after a restart", lambda: file.name in str(cluster.describe(topic)["problems"]))
    file.write_bytes(intact)
    matches_topic(cluster, topic, 8)


def registry_outage(run: Run) -> None:
    """While the registry is unavailable, a table waits instead of writing valid records as errors."""
    cluster = Cluster(run, brokers=3)
    encode, topic = avro_encoder(cluster, "orders-value", id="long"), cluster.create("orders", config=table_config("schema"), replicas=[0])
    cluster.cli("partition", "move", "_schemas", "--to", 2, "--wait")
    cluster.kill(2)
    # A restart makes the writer forget the schemas.
    cluster.kill(0)
    cluster.revive(0)
    cluster.send(topic, [encode({"id": number}) for number in range(10)])
    until("a problem", lambda: "schema" in str(cluster.describe(topic)["problems"]))
    cluster.send(topic, [encode({"id": 10})])
    cluster.revive(2)
    same(cluster.wait_for_rows(topic, 11)["error_rows"], 0, "rows with an error")
    same([row["id"] for row in PyIceberg(cluster).scan(topic)], list(range(11)), "the ids")


def unclean_election(run: Run) -> None:
    """A table keeps the rows that an unclean election loses, gets the new records with their offsets, and reports both."""
    cluster = Cluster(run, brokers=3)
    topic = cluster.create("orders", config=table_config(), replicas=[0, 1])
    cluster.send(topic, numbered("kept", 10))
    matches_topic(cluster, topic, 10)
    # A commit needs both replicas, so one can be behind only if its disk goes back to an earlier state.
    cluster.kill(1)
    earlier = shutil.copytree(cluster.data / "1", run.folder / "earlier")
    cluster.revive(1)
    cluster.producer({"enable.idempotence": True}).send(topic, numbered("lost", 10))
    before = matches_topic(cluster, topic, 20)
    cluster.kill(0)
    cluster.kill(1)
    shutil.rmtree(cluster.data / "1")
    earlier.rename(cluster.data / "1")
    cluster.revive(1)

    def elect() -> list[int]:
        cluster.cli.attempt("partition", "elect", topic, "--unclean", "--yes")
        return wire.offsets(cluster.bootstrap, topic)

    becomes(elect, [10], "the end offset after the election")
    cluster.send(topic, numbered("new", 15))
    same(gaps(has_rows(cluster, topic, before + consumed(cluster, topic)[10:])), [("truncated", 10, 20)], "gaps")
    same(cluster.describe(topic)["contents"]["gaps"][0]["epochs"], "increasing", "the order of the epochs")
    same(len({(row["_kafka_epoch"], row["_kafka_offset"]) for row in PyIceberg(cluster).scan(topic)}), 35, "distinct epochs and offsets")


def restore(run: Run, *options: object) -> None:
    """A cluster that is restored from the store continues the table, and does not count the skipped offsets as lost."""
    store = Store(run)
    lost = Cluster(run, store, store.tiering(), name="lost")
    topic = lost.create_table("orders", config=TIERED)
    lost.send(topic, [value.ljust(10_000) for value in numbered("tiered", 250)])
    becomes(lambda: len(list(lost.data.glob(f"{topic}-0/*.log"))), 1, "the local segments")
    lost.cli("cluster", "backup")
    lost.send(topic, numbered("local", 10))
    before = matches_topic(lost, topic, 260)
    lost.kill(0)
    # A restore waits until the lost cluster has been silent for long.
    for heartbeat in store.root.glob("ottla/cluster/*/alive"):
        os.utime(heartbeat, (time.time() - 3600,) * 2)
    cluster = Cluster(run, store, store.tiering())
    cluster.cli("cluster", "restore", "--yes", *options)
    cluster.send(topic, numbered("restored", 10))
    after = consumed(cluster, topic)[-10:]
    contents = has_rows(cluster, topic, before + after)
    same(contents["missed_offsets"], 0, "missed offsets")
    # The restore writes a marker at the offset before the first new record.
    same([(cause, end) for cause, _, end in gaps(contents)][-1:], [("restore", after[0].offset - 1)], "the last gap")


def restore_small_gap(run: Run) -> None:
    """The same with a gap that its length does not tell from compaction."""
    restore(run, "--offset-gap", 1000)


def restore_without_records(run: Run) -> None:
    """A topic that comes back empty gets a new table, and the restore says which name the old one gets."""
    store = Store(run)
    lost = Cluster(run, store, store.tiering(), name="lost")
    lost.send(lost.create_table("orders"), [b"first"])
    lost.wait_for_rows("orders", 1)
    lost.cli("cluster", "backup")
    lost.stop(signal.SIGTERM)
    cluster = Cluster(run, store, store.tiering())
    plan = cluster.cli.attempt("cluster", "restore", "--dry-run", output="table").stderr
    cluster.cli("cluster", "restore", "--yes")
    cluster.wait_for_rows("orders", 0)
    (renamed,) = {name for _, name in cluster.catalog().list_tables("kafka")} - {"orders"}
    assert f"keeps its rows as {renamed}," in plan, plan
    same(len(PyIceberg(cluster).rows(renamed)), 1, "the old table's rows")
