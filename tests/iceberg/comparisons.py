"""Compares a table with its topic, and its metadata with the files in the store."""

from typing import Any

from checks import same, until
from cluster_client import Client
from deployment import Cluster, Tables
from readers import DuckDb, PyIceberg, Reader, Row


def consumed(cluster: Client, topic: str) -> list[Row]:
    """What a `read_committed` consumer gets."""
    return [Row(record.partition, record.offset, record.timestamp[1], record.key, record.value) for record in cluster.records(topic)]


def same_rows(reader: Reader, table: str, expected: list[Row]) -> None:
    got, wanted = (sorted(rows, key=lambda row: row[:3]) for rows in (reader.rows(table), expected))
    same(got, wanted, f"{table} in {type(reader).__name__}")


def has_rows(cluster: Tables, topic: str, expected: list[Row]) -> dict[str, Any]:
    """Waits for a raw table, reads it with PyIceberg and DuckDB, and returns its contents."""
    contents = cluster.wait_for_rows(topic, len(expected))
    name = cluster.describe(topic)["name"]
    for reader in (PyIceberg(cluster), DuckDb(cluster)):
        same_rows(reader, name, expected)
    return contents


def matches_topic(cluster: Tables, topic: str, count: int) -> list[Row]:
    expected = until("the topic's records", lambda: same(len(rows := consumed(cluster, topic)), count, "got") and rows)
    contents = has_rows(cluster, topic, expected)
    same((contents["gaps"], contents["missed_offsets"], contents["error_rows"]), ([], 0, 0), "gaps, missed offsets and errors")
    return expected


def gaps(contents: dict[str, Any]) -> list[tuple[str, int, int]]:
    return [(gap["cause"], gap["from"], gap["to"]) for gap in contents["gaps"]]


def wait_until_tidy(cluster: Cluster, name: str) -> None:
    """Waits until an idle table has one snapshot, one file for each partition, and no orphan."""

    def is_tidy() -> bool:
        table = cluster.load(name)
        same(len(table.snapshots()), 1, "snapshots")
        snapshot, files = table.current_snapshot(), [task.file for task in table.scan().plan_files()]
        same(len(files), len({(file.spec_id, repr(file.partition)) for file in files}), "data files")
        used = [snapshot.manifest_list, *(manifest.manifest_path for manifest in snapshot.manifests(table.io)), *(file.file_path for file in files)]
        stored = [path for path in cluster.store.path(table.location()).rglob("*") if path.is_file()]
        stored = [path for path in stored if not path.name.endswith((".metadata.json", ".metadata.json.crc", "version-hint.text"))]
        return same(set(stored) ^ set(map(cluster.store.path, used)), set(), "orphans and missing files")

    until(f"the maintenance of {name}", is_tidy)
