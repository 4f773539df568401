"""The brokers of a case, and the Kafka clients and commands that check what the REST API did."""

import contextlib
import logging
import re
import signal
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from rest_client import TIMEOUT, Api, from_base64
from support.broker import Ottla, Settings, set_options
from support.cluster import OttlaCluster
from support.ports import reserve_port
from support.waiting import Waiter

WAIT = Waiter(TIMEOUT, retry_on=(AssertionError,))
ADMIN = "admin:admin-secret"
DEFAULTS = {
    "ottla.schema.registry.listener": "127.0.0.1:0", "ottla.http.listener": "127.0.0.1:0", "auto.create.topics.enable": "false",
    "transaction.state.log.num.partitions": 1, "offsets.topic.num.partitions": 1,
}
SECURED = {
    "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT", "inter.broker.listener.name": "PLAINTEXT",
    "sasl.enabled.mechanisms": "SCRAM-SHA-512", "super.users": "User:admin",
    "listener.name.plaintext.scram-sha-512.sasl.jaas.config": 'org.apache.kafka.common.security.scram.ScramLoginModule required user_admin="admin-secret";',
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
}
ADMIN_CLIENT = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "admin", "sasl.password": "admin-secret"}


def rest_listener() -> Settings:
    """Its port is reserved, because clients keep sending to a broker that was killed."""
    return {"ottla.rest.listener": f"127.0.0.1:{reserve_port()}"}


class Record(NamedTuple):
    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]

    @classmethod
    def from_fetch(cls, record: Mapping[str, Any]) -> Record:
        """Takes the binary format."""
        headers = [(header["name"], from_base64(header["value"])) for header in record["headers"]]
        return cls(record["offset"], record["timestamp"], from_base64(record["key"]), from_base64(record["value"]), headers)


@dataclass
class Brokers:
    binary: Path
    nodes: dict[int, Ottla]
    is_secured: bool

    def api(self, node: int = 0) -> Api:
        """The REST API. `create` makes other brokers than 0 the leaders."""
        return Api(self.nodes[node].ready_line["rest_url"], ADMIN if self.is_secured else None)

    def registry_url(self, node: int = 0) -> str:
        return str(self.nodes[node].ready_line["schema_registry"])

    def registry(self) -> SchemaRegistryClient:
        return SchemaRegistryClient({"url": self.registry_url(), "timeout": TIMEOUT})

    def http(self, node: int = 0) -> Api:
        """The listener of the metrics and the console."""
        return Api(self.nodes[node].ready_line["http"])

    def metric(self, name: str, node: int = 0, **labels: object) -> float:
        """The sum of the series with these labels. The family must exist."""
        text = self.http(node).get("/metrics").body.decode()
        assert f"# TYPE {name.removesuffix('_total')}" in text, f"there is no metric {name}"
        series = re.findall(rf"(?m)^{name}(\{{.*\}})? (\S+)$", text)
        return sum(float(value) for found, value in series if all(f'{label}="{wanted}"' in found for label, wanted in labels.items()))

    def client_settings(self) -> dict[str, str]:
        running = ",".join(node.bootstrap for node in self.nodes.values() if node.is_running())
        return {"bootstrap.servers": running, **(ADMIN_CLIENT if self.is_secured else {})}

    def ottla(self, *arguments: object, stdin: str = "") -> str:
        settings = [word for key, value in self.client_settings().items() for word in ("-X", f"{key}={value}")]
        command = [str(self.binary), *map(str, arguments), *settings, "--timeout", f"{TIMEOUT}s"]
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"ottla {arguments}: {done.stdout}{done.stderr}"
        return done.stdout

    def create(self, topic: str, partitions: int = 1, settings: Settings | None = None) -> str:
        """In a cluster, brokers 1 and 2 lead the partitions in turn, and broker 0 follows."""
        replicas = [("1,2,0", "2,1,0")[index % 2] if len(self.nodes) > 1 else "0" for index in range(partitions)]
        configs = [word for key, value in (settings or {}).items() for word in ("--config", f"{key}={value}")]
        self.ottla("topic", "create", topic, "--assignment", ":".join(replicas), *configs)
        WAIT.until_equal(f"the preferred leaders of {topic}", lambda: self.leaders(topic), [int(one[0]) for one in replicas])
        return topic

    def leaders(self, topic: str, node: int = 0) -> list[int]:
        return [partition["leader"] for partition in self.api(node).get(f"/topics/{topic}/partitions").json()]

    def add_user(self, name: str, *topics: str) -> Api:
        """Returns the client of a user who may write and read these topics."""
        self.ottla("user", "set", name, stdin=f"{name}-secret\n")
        for topic in topics:
            self.ottla("acl", "grant", name, "--produce", topic, "--consume", topic)
        api = self.api().as_user(f"{name}:{name}-secret")
        WAIT.until(f"the user {name}", lambda: api.get("/brokers").json() and all(api.fetch(topic, 0).status == 200 for topic in topics))
        return api

    def producer(self, settings: Settings | None = None) -> Producer:
        return Producer({**self.client_settings(), **(settings or {})}, logger=logging.getLogger("producer"))

    def consume(self, topic: str, partition: int = 0) -> list[Record]:
        """All that a `read_committed` consumer reads."""
        settings = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True, "isolation.level": "read_committed"}
        consumer = Consumer({**self.client_settings(), **settings, "fetch.wait.max.ms": 10, "check.crcs": True}, logger=logging.getLogger("consumer"))
        with contextlib.closing(consumer):
            consumer.assign([TopicPartition(topic, partition, -2)])
            records: list[Record] = []
            while (message := consumer.poll(TIMEOUT)) is not None:
                if error := message.error():
                    assert error.code() == KafkaError._PARTITION_EOF, error
                    return records
                records.append(Record(message.offset(), message.timestamp()[1], message.key(), message.value(), message.headers() or []))
        raise AssertionError(f"the consumer did not reach the end of {topic}:{partition}")

    def values(self, topic: str, partition: int = 0) -> list[bytes | None]:
        return [record.value for record in self.consume(topic, partition)]


@dataclass
class Run:
    """One case. Its brokers are killed when it ends."""

    stack: contextlib.ExitStack
    binary: Path
    folder: Path

    def broker(self, settings: Settings | None = None, name: str = "broker") -> Brokers:
        node = Ottla(self.binary, self.folder / name, {**DEFAULTS, **rest_listener(), "node.id": 0, **(settings or {})})
        self.stack.callback(node.stop, signal.SIGKILL)
        return Brokers(self.binary, {0: node.start(TIMEOUT)}, "super.users" in (settings or {}))

    def cluster(self, settings: Settings | None = None) -> Brokers:
        cluster = OttlaCluster(self.binary, self.folder / "cluster", {**DEFAULTS, **(settings or {})})
        for node in cluster.nodes.values():
            node.command += set_options(rest_listener())
        return Brokers(self.binary, self.stack.enter_context(cluster).nodes, "super.users" in (settings or {}))
