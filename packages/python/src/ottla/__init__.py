"""A Kafka-compatible broker for tests.

    with ottla.Broker() as broker:
        producer = Producer({"bootstrap.servers": broker.bootstrap})

With pytest the fixture `ottla` is such a broker; with unittest `ottla.TestCase` has one.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import unittest
import warnings
from contextlib import suppress
from datetime import timedelta
from http.client import HTTPConnection
from importlib import metadata
from pathlib import Path
from typing import Any, Mapping, Sequence, Union
from urllib.parse import urlsplit

__all__ = ["Broker", "ControlError", "Fault", "Files", "Node", "Span", "TestCase", "program"]

#: A time such as `"250ms"`, `"30s"` or `"8d"`, or a `timedelta`.
Span = Union[str, timedelta]
#: One or several files or directories of `ottla apply`.
Files = Union[str, "os.PathLike[str]", Sequence[Union[str, "os.PathLike[str]"]]]


def program() -> str:
    """Where this package's `ottla` is, also when its environment is not on the path. `OTTLA_PROGRAM` names another one."""
    if named := os.environ.get("OTTLA_PROGRAM"):
        return named
    for file in metadata.files("ottla") or []:
        if file.name == "ottla" and file.parent.name == "bin":
            path = Path(str(file.locate()))
            if path.exists():
                return str(path)
    # `pip install --target` moves programs and does not note it.
    found = shutil.which("ottla")
    if found is None:
        raise FileNotFoundError("the program `ottla` is neither where its package put it nor on the PATH")
    return found


class ControlError(AssertionError):
    """What a test asked of its broker makes no sense, or did not happen in time."""


class Fault:
    """Requests that go wrong; `with` it, they do so until the end of the block, which fails if there was none."""

    def __init__(self, broker: Broker, number: int) -> None:
        self._broker, self._number = broker, number

    @property
    def hits(self) -> int:
        """How many requests went wrong so far."""
        return self._broker._ask("hits", fault=self._number)["hits"]

    def wait(self, hits: int = 1, within: Span | None = None) -> None:
        """Waits until so many did. In a coroutine `await asyncio.to_thread(fault.wait)`, or nobody sends them."""
        self._broker._ask("hits", fault=self._number, wait=hits, within=within)

    def release(self) -> None:
        """Lets go of the requests that it holds."""
        self._broker._ask("release", fault=self._number)

    def remove(self) -> None:
        self._broker._ask("remove", fault=self._number)

    def __enter__(self) -> Fault:
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        never_hit = self._broker._ask("remove", fault=self._number).get("never_hit")
        if never_hit and kind is None:
            # Reading the hits keeps the end of the test from reporting the fault a second time.
            self._broker._ask("hits", fault=self._number)
            raise ControlError(f"never hit: {never_hit[0]}")


class Node:
    """One broker of a cluster."""

    def __init__(self, cluster: Broker, number: int) -> None:
        self._cluster, self._number = cluster, number

    def kill(self) -> None:
        """As `kill -9`."""
        self._act("kill")

    def stop(self) -> None:
        """As SIGTERM: it hands over what it leads."""
        self._act("stop")

    def freeze(self) -> None:
        """It stands still, and its connections with it."""
        self._act("freeze")

    def start(self) -> None:
        """After any of the others, on the same address and data."""
        self._act("start")

    def disk(self, health: str) -> None:
        """`full`, `slow`, `failing` or `well`."""
        self._cluster._ask("disk", broker=self._number, health=health)

    def _act(self, act: str) -> None:
        self._cluster._ask("broker", broker=self._number, act=act)


class Broker:
    """A broker in a process of its own, on free ports, with its data in memory.

    It ends with the `with` block, which fails where a fault was never hit; by `stop()`; and in any case with the
    process that started it. `settings` are those of a Kafka broker; several `brokers` form a cluster.
    The topics, users, ACLs, quotas and schemas in the files of `apply` exist when it has started.
    """

    #: For `bootstrap.servers`.
    bootstrap: str
    #: The same addresses as a list.
    brokers: list[str]
    #: Serves `/metrics`.
    http: str
    #: For `schema.registry.url`: the first broker's schema registry. Empty if the registry is off.
    schema_registry: str
    #: The registry URL of every broker, for tests that stop brokers.
    schema_registries: list[str]
    #: The URL of the first broker's Iceberg catalog. Empty if the catalog is off.
    iceberg_catalog: str
    #: The catalog URL of every broker.
    iceberg_catalogs: list[str]
    #: The URL of the first broker's REST API, which produces and fetches over HTTP. Empty if it is off.
    rest_url: str
    #: The REST API's URL on every broker.
    rest_urls: list[str]
    _temporary_directory: str | None = None

    def __init__(self, settings: Mapping[str, object] | None = None, brokers: int = 1, *, apply: Files = ()) -> None:
        command = [program(), "dev", "--port=0", "--print=json", "--exit-with-parent", "--control"]
        if brokers > 1:
            command.append(f"--brokers={brokers}")
        for path in [apply] if isinstance(apply, (str, os.PathLike)) else apply:
            command.append(f"--apply={os.fspath(path)}")
        for key, value in (settings or {}).items():
            command.append(f"--set={key}={str(value).lower() if isinstance(value, bool) else value}")
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self._process.stdout is not None
        ready = self._process.stdout.readline()
        if not ready:
            self._kill()
            raise RuntimeError("the broker did not start; it says why on stderr")
        addresses = json.loads(ready)
        self.bootstrap, self.http = addresses["bootstrap"], addresses["http"]
        self.schema_registry = addresses.get("schema_registry", "")
        self.schema_registries = addresses.get("schema_registries", [])
        self.brokers = self.bootstrap.split(",")
        self.iceberg_catalog = addresses.get("iceberg_catalog", "")
        self.iceberg_catalogs = addresses.get("iceberg_catalogs", [])
        self.rest_url = addresses.get("rest_url", "")
        self.rest_urls = addresses.get("rest_urls", [])
        self._temporary_directory = addresses.get("temporary_directory")
        self._control = urlsplit(addresses["control"])

    def stop(self) -> None:
        """Ends it at once, with a warning if a fault was never hit."""
        never_hit = []
        with suppress(OSError):
            if self._process.poll() is None:
                never_hit = self._ask("end")["never_hit"]
        self._kill()
        if never_hit:
            warnings.warn(f"never hit: {'; '.join(never_hit)}", stacklevel=2)

    def _kill(self) -> None:
        self._process.kill()
        # Also closes the pipes.
        self._process.communicate()
        # A killed broker cannot remove its tables.
        if self._temporary_directory:
            shutil.rmtree(self._temporary_directory, ignore_errors=True)

    def topic(
        self,
        name: str,
        partitions: int = 1,
        replicas: int | None = None,
        *,
        keep: bool = False,
        settings: Mapping[str, object] | None = None,
        **more: object,
    ) -> str:
        """Makes a topic, with `settings` or keywords such as `cleanup_policy="compact"`; gives its name. With `keep`, it may exist."""
        plain = {key.replace("_", "."): str(value) for key, value in {**(settings or {}), **more}.items()}
        self._ask("topic", name=name, partitions=partitions, replicas=replicas, keep=keep, settings=plain)
        return name

    def fault(
        self,
        api: str | None = None,
        *,
        topic: str | None = None,
        partition: int | None = None,
        group: str | None = None,
        transaction: str | None = None,
        client: str | None = None,
        broker: int | None = None,
        skip: int = 0,
        times: int | str = 1,
        error: str | None = None,
        delay: Span | None = None,
        hold: bool = False,
        disconnect: bool = False,
        silence: bool = False,
        after: bool = False,
    ) -> Fault:
        """Has requests go wrong: those of an API, a topic, a client…; once, `times` or `"any"` number of times.

        They get an `error` such as `NOT_LEADER_OR_FOLLOWER`, a `delay`, wait until they are released (`hold`),
        lose their connection (`disconnect`) or are never answered (`silence`); `after` lets them take effect first.
        """
        which = {"topic": topic, "partition": partition, "group": group, "transaction": transaction, "client": client}
        what = {"error": error, "delay": delay, "hold": hold, "disconnect": disconnect, "silence": silence}
        asked = {"api": api, "broker": broker, "skip": skip, "times": times, "after": after, **which, **what}
        return Fault(self, self._ask("fault", **asked)["fault"])

    def seen(
        self,
        api: str | None = None,
        *,
        topic: str | None = None,
        partition: int | None = None,
        group: str | None = None,
        transaction: str | None = None,
        client: str | None = None,
        broker: int | None = None,
        wait: int | None = None,
        within: Span | None = None,
    ) -> list[dict[str, Any]]:
        """The requests so far, with records, `acks` and the answer's `error`; with `wait`, once so many are answered."""
        which = {"topic": topic, "partition": partition, "group": group, "transaction": transaction, "client": client}
        return self._ask("seen", api=api, broker=broker, wait=wait, within=within, **which)["requests"]

    def settled(
        self, group: str, members: int | None = None, lag: int | None = None, within: Span | None = None
    ) -> list[dict[str, Any]]:
        """Waits until a group's members have their partitions and fetch them; with `lag=0` until these are read to the end.

        `members=0` waits until the consumers have left. Warns if a member does not fetch."""
        return self._ask("settled", group=group, members=members, lag=lag, within=within)["members"]

    def rebalance(self, group: str) -> None:
        """Begins a rebalance now."""
        self._ask("rebalance", group=group)

    def lead(self, topic: str, partition: int, broker: int) -> None:
        """Has a broker lead a partition."""
        self._ask("lead", topic=topic, partition=partition, broker=broker)

    def later(
        self, span: Span, *, topic: str | None = None, client: str | None = None, transaction: str | None = None
    ) -> None:
        """Does now what is due after so long: a topic's retention and compaction, the end of a client's session, the
        abort that fences a transaction's producer. The clock stays as it is."""
        self._ask("later", span=span, topic=topic, client=client, transaction=transaction)

    def broker(self, number: int = 1) -> Node:
        """One of the brokers, to `kill()`, `stop()`, `freeze()` or `start()`."""
        return Node(self, number)

    def save(self, name: str = "") -> None:
        """Remembers all that the brokers hold."""
        self._ask("save", name=name)

    def load(self, name: str = "") -> None:
        """Goes back to what was saved, at the same address."""
        self._ask("load", name=name)

    def end_test(self) -> None:
        """Removes all faults and starts `seen` anew. A fault that was never hit is an error."""
        if never_hit := self._ask("end")["never_hit"]:
            raise ControlError(f"never hit: {'; '.join(never_hit)}")

    def _ask(self, control: str, **parameters: object) -> Any:
        for name in ("delay", "within", "span"):
            if isinstance(value := parameters.get(name), (int, float)) and value != 0:
                raise TypeError(f'{name}={value} has no unit: write "{value}s", "{value}ms" or a timedelta')
        assert self._control.hostname is not None
        connection = HTTPConnection(self._control.hostname, self._control.port)
        try:
            given = {key: value for key, value in parameters.items() if value is not None}
            body = json.dumps(given, default=lambda span: round(span / timedelta(milliseconds=1)))
            connection.request("POST", f"{self._control.path}/{control}", body)
            answer = json.load(connection.getresponse())
        finally:
            connection.close()
        if "error" in answer:
            raise ControlError(answer["error"])
        if answer.get("warning"):
            warnings.warn(answer["warning"], stacklevel=3)
        return answer

    def __enter__(self) -> Broker:
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        try:
            if kind is None and self._process.poll() is None:
                self.end_test()
        finally:
            self._kill()


class TestCase(unittest.TestCase):
    """A test of unittest with a broker of its own, `self.ottla`."""

    #: Settings of the brokers.
    settings: Mapping[str, object] = {}
    #: How many form the cluster.
    brokers: int = 1
    #: Files of `ottla apply`.
    apply_files: Files = ()
    ottla: Broker

    def setUp(self) -> None:
        super().setUp()
        self.ottla = Broker(self.settings, self.brokers, apply=self.apply_files)
        self.addCleanup(self.ottla.stop)
        self.addCleanup(self.ottla.end_test)
