"""Object stores, and Ottla clusters that keep tables in them."""

import json
import os
import runpy
from pathlib import Path
from typing import Any

import requests
from checks import TIMEOUT, until
from cluster_client import Client, Settings
from destination import Cli, Ottla
from fixture import Run
from iceberg_tools import CACHE, TESTS
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.table import Table
from support.broker import OttlaProcess

OBJECTS = runpy.run_path(str(TESTS / "compat/objects"))
ACCESS_KEY, SECRET_KEY = OBJECTS["CLIENT"].values()
DAY_MS = 86_400_000
SHORT_SNAPSHOTS = {"ottla.iceberg.snapshot.retention.ms": 3000}


class Store:
    """A directory, or a bucket of a real S3 server. Either keeps its objects as files under `root`."""

    def __init__(self, run: Run, is_s3: bool = False) -> None:
        self.endpoint, self.properties = "", {}
        if is_s3:
            os.environ.update(OBJECTS["CLIENT"])
            self.server = run.stack.enter_context(OBJECTS["store"](CACHE, run.folder))
            self.root, self.uri = self.server.directory / OBJECTS["BUCKET"], f"s3://{OBJECTS['BUCKET']}"
            self.endpoint = f"http://{self.server.bootstrap}"
            self.address = f"{self.uri}?endpoint={self.endpoint}&region=us-east-1"
            self.properties = {"s3.endpoint": self.endpoint, "s3.region": "us-east-1", "s3.access-key-id": ACCESS_KEY, "s3.secret-access-key": SECRET_KEY}
        else:
            self.root = run.folder / "directory"
            self.root.mkdir()
            self.address = self.uri = self.root.as_uri()

    def path(self, uri: str) -> Path:
        return self.root / uri.removeprefix(f"{self.uri}/")

    def tiering(self) -> dict[str, object]:
        """Broker settings with which tables share the store of tiered storage."""
        return {"remote.log.storage.system.enable": "true", "ottla.remote.store": self.address,
                "remote.log.manager.task.interval.ms": 200, "log.retention.check.interval.ms": 200}


def table_config(mode: str = "raw") -> dict[str, object]:
    return {"ottla.iceberg.mode": mode, "ottla.iceberg.lag.ms": 500}


class Tables(Client):
    """A cluster as the users of its tables see it."""

    cli: Cli
    store: Store | None = None
    external_catalog = ""

    def ready_line(self) -> dict[str, str]:
        raise NotImplementedError

    def catalog_url(self) -> str:
        return self.external_catalog or self.ready_line()["iceberg_catalog"]

    def catalog(self) -> RestCatalog:
        return RestCatalog("ottla", uri=self.catalog_url(), **(self.store.properties if self.store else {}))

    def load(self, name: str) -> Table:
        return self.catalog().load_table(("kafka", name))

    def create_table(self, topic: str, mode: str = "raw", partitions: int = 1, config: Settings | None = None) -> str:
        return self.create(topic, partitions, {**table_config(mode), "retention.ms": -1, **(config or {})})

    def describe(self, topic: str) -> dict[str, Any]:
        (item,) = self.cli("topic", "describe", topic)["items"]
        assert item.get("iceberg"), f"{topic} has no table: {item}"
        return item["iceberg"]

    def query(self, topic: str, engine: str) -> str:
        return {query["engine"]: query["text"] for query in self.describe(topic)["queries"]}[engine]

    def wait_for_rows(self, topic: str, rows: int, seconds: float = TIMEOUT) -> dict[str, Any]:
        """Returns the table's contents, once it has exactly these rows, no lag and no problem."""

        def contents() -> dict[str, Any]:
            status = self.describe(topic)
            status.pop("queries", None)
            assert status["contents"] and (status["contents"]["rows"], status["lag_records"], status["problems"]) == (rows, 0, []), status
            return status["contents"]

        return until(f"{rows} rows of {topic}", contents, seconds)

    def register(self, subject: str, kind: str, schema: object) -> bytes:
        """Returns what a serializer puts before the payload."""
        body = {"schemaType": kind, "schema": schema if isinstance(schema, str) else json.dumps(schema)}
        response = requests.post(f"{self.ready_line()['schema_registry']}/subjects/{subject}/versions", json=body, timeout=TIMEOUT)
        assert response.ok, response.text
        return b"\0" + response.json()["id"].to_bytes(4, "big") + (b"\0" if kind == "PROTOBUF" else b"")


class Dev(Tables):
    """`ottla dev`."""

    def __init__(self, run: Run, *options: object) -> None:
        self.broker = OttlaProcess(["env", f"TMPDIR={run.folder}", run.binary, "dev", "--port", 0, *options], run.folder / "dev.log")
        run.stack.callback(self.broker.kill)
        super().__init__(self.broker.start(TIMEOUT).bootstrap)
        self.cli = Cli(run.binary, self.bootstrap, run.folder / "commands.log")

    def ready_line(self) -> dict[str, str]:
        return self.broker.ready_line


class Cluster(Ottla, Tables):
    """`ottla serve`, with a schema registry and, unless it has an external one, a catalog."""

    def __init__(self, run: Run, store: Store | None = None, settings: Settings | None = None, brokers: int = 1, name: str = "cluster") -> None:
        self.store, self.data = store or Store(run), run.folder / name / "data"
        own = {"ottla.schema.registry.listener": "127.0.0.1:0", **(settings or {})}
        if "ottla.remote.store" not in own:
            own["ottla.iceberg.store"] = self.store.address
        if "ottla.iceberg.rest.uri" not in own:
            own.setdefault("ottla.iceberg.catalog.listener", "127.0.0.1:0")
        super().__init__(run.stack, run.binary, run.folder / name, brokers, own)

    def ready_line(self) -> dict[str, str]:
        return next(node.ready_line for node in self.nodes.values() if node.is_running())

    def kill(self, node: int) -> None:
        self.nodes[node].kill()

    def revive(self, node: int) -> None:
        self.nodes[node].start()
