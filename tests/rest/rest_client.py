"""An HTTP client that shows statuses and headers as they are, and runners for curl and kafka-mcp."""

import base64
import http.client
import json
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from email.message import Message
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from rest_tools import HERE, python_with_kafka_mcp

JSON = "application/vnd.kafka.json.v2+json"
BINARY = "application/vnd.kafka.binary.v2+json"
AVRO = "application/vnd.kafka.avro.v2+json"
V3 = "application/json"
#: Seconds. Only a failing case waits this long.
TIMEOUT = 90
Headers = Mapping[str, str]


def same(got: object, expected: object, what: str) -> None:
    if got == expected:
        return
    if isinstance(got, list) and isinstance(expected, list):
        at = next((n for n, (a, b) in enumerate(zip(got, expected, strict=False)) if a != b), min(len(got), len(expected)))
        raise AssertionError(f"{what}: {len(got)} items, expected {len(expected)}; from item {at}: {got[at:at + 3]!s:.600}, not {expected[at:at + 3]!s:.600}")
    raise AssertionError(f"{what}: {got!s:.1000}, expected {expected!s:.1000}")


def to_base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def from_base64(text: str | None) -> bytes | None:
    return None if text is None else base64.b64decode(text)


def v3_path(topic: str) -> str:
    return f"/v3/clusters/any/topics/{topic}/records"


def fetch_path(topic: str, offset: int, partition: int = 0, **query: int) -> str:
    return f"/topics/{topic}/partitions/{partition}/records?offset={offset}" + "".join(f"&{name}={value}" for name, value in query.items())


@dataclass(frozen=True)
class Response:
    status: int
    headers: Message
    body: bytes

    @classmethod
    def read(cls, connection: http.client.HTTPConnection) -> Response:
        response = connection.getresponse()
        return cls(response.status, response.headers, response.read())

    def __str__(self) -> str:
        return f"{self.status} {self.body[:500].decode(errors='replace').strip()}"

    def json(self, status: int = 200) -> Any:
        assert self.status == status, f"expected status {status}, got {self}"
        return json.loads(self.body)

    def lines(self, status: int = 200) -> list[Any]:
        """The results of a v3 request."""
        assert self.status == status, f"expected status {status}, got {self}"
        return [json.loads(line) for line in self.body.splitlines()]

    @property
    def next_offset(self) -> int:
        return int(self.headers["Ottla-Next-Offset"])


@dataclass(frozen=True)
class Api:
    """One HTTP listener. Each request has a new connection, unless `connection` is set."""

    url: str
    #: USER:PASSWORD
    login: str | None = None
    connection: http.client.HTTPConnection | None = None

    def connect(self) -> http.client.HTTPConnection:
        return http.client.HTTPConnection(urlsplit(self.url).netloc, timeout=TIMEOUT)

    def keep_alive(self) -> Api:
        """A client that fails instead of connecting a second time."""
        connection = self.connect()
        connection.connect()
        connection.auto_open = 0
        return replace(self, connection=connection)

    def as_user(self, login: str | None) -> Api:
        return replace(self, login=login)

    def send(self, method: str, path: str, body: bytes | None = None, headers: Headers | None = None) -> http.client.HTTPConnection:
        """Sends a request without reading its response."""
        connection = self.connection or self.connect()
        login = {"Authorization": f"Basic {to_base64(self.login.encode())}"} if self.login else {}
        connection.request(method, path, body, {**login, **(headers or {})})
        return connection

    def request(self, method: str, path: str, body: bytes | None = None, headers: Headers | None = None) -> Response:
        connection = self.send(method, path, body, headers)
        try:
            return Response.read(connection)
        finally:
            if not self.connection:
                connection.close()

    def get(self, path: str, headers: Headers | None = None) -> Response:
        return self.request("GET", path, None, headers)

    def post(self, path: str, body: object, content_type: str = JSON, headers: Headers | None = None) -> Response:
        """Sends bytes as they are, and anything else as JSON."""
        return self.request("POST", path, body if isinstance(body, bytes) else json.dumps(body).encode(), {"Content-Type": content_type, **(headers or {})})

    def produce(self, topic: str, *values: object) -> Response:
        return self.post(f"/topics/{topic}", {"records": [{"value": value} for value in values]})

    def produce_v3(self, topic: str, *records: object) -> Response:
        return self.post(v3_path(topic), "\n".join(map(json.dumps, records)).encode(), V3)

    def fetch(self, topic: str, offset: int, partition: int = 0, accept: str = BINARY, **query: int) -> Response:
        return self.get(fetch_path(topic, offset, partition, **query), {"Accept": accept})

    def offsets(self, topic: str, partition: int = 0) -> tuple[int, int]:
        found = self.get(f"/topics/{topic}/partitions/{partition}/offsets").json()
        return found["beginning_offset"], found["end_offset"]

    def page_through(self, topic: str, partition: int = 0, accept: str = BINARY, **query: int) -> list[Any]:
        """Every record of a partition. Each page must advance."""
        (offset, end), records = self.offsets(topic, partition), []
        while offset < end:
            page = self.fetch(topic, offset, partition, accept, **query)
            records += page.json()
            assert page.next_offset > offset, f"the page at offset {offset} of {end} does not advance: {page}"
            offset = page.next_offset
        return records


def curl(*arguments: object, stdin: bytes = b"") -> tuple[int, bytes]:
    """The status and the body."""
    command = ["curl", "--silent", "--show-error", "--max-time", str(TIMEOUT), "--write-out", "%{http_code}", *map(str, arguments)]
    done = subprocess.run(command, input=stdin, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()
    return int(done.stdout[-3:]), done.stdout[:-3]


def kafka_mcp(api: Api, calls: Sequence[Mapping[str, object]]) -> list[Any]:
    command: list[Path | str] = [python_with_kafka_mcp(), HERE / "mcp_client.py", api.url]
    return list(json.loads(subprocess.run(command, input=json.dumps(calls), stdout=subprocess.PIPE, text=True, check=True).stdout))
