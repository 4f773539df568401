"""Apache Kafka as a mirror's source. Each broker has a direct listener, one behind a proxy, and one with SASL_SSL."""

import base64
import contextlib
import subprocess
import uuid
from pathlib import Path

import wire
from checks import TIMEOUT, becomes
from cluster_client import Client, Settings, result
from confluent_kafka.admin import AclBinding, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion
from environment import CACHE
from proxy import Proxy
from support.certificates import make_certificate
from support.ports import listens, reserve_port
from support.server import Server
from support.tools import KAFKA_VERSION, jars, java

from broker import ONE_NODE

SESSION_SECONDS = 4
CONTROLLER = 9
SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule required"
AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"}
#: Both clusters start their coordinators sooner with these.
SMALL = {"offsets.topic.num.partitions": 2, "transaction.state.log.num.partitions": 1, "share.coordinator.state.topic.num.partitions": 1,
         "group.initial.rebalance.delay.ms": 0, "auto.create.topics.enable": "false"}
SETTINGS = ONE_NODE | AUTHORIZER | SMALL | {
    "controller.listener.names": "CONTROLLER", "inter.broker.listener.name": "PLAINTEXT",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,PROXIED:PLAINTEXT,SECURE:SASL_SSL",
    "ssl.keystore.type": "PEM", "sasl.enabled.mechanisms": "SCRAM-SHA-256", "connections.max.reauth.ms": SESSION_SECONDS * 1000,
    "listener.name.secure.scram-sha-256.sasl.jaas.config": f"{SCRAM_MODULE};",
    "log.cleaner.backoff.ms": 200, "log.cleaner.dedupe.buffer.size": 4 << 20, "log.retention.check.interval.ms": 500, "log.initial.task.delay.ms": 500,
    "auto.leader.rebalance.enable": "false",
    # Not Ottla's default, so a copy has it only if effective values are copied.
    "log.retention.hours": 1000,
}


def properties(settings: Settings) -> str:
    return "".join(f"{key}={value}\n" for key, value in settings.items())


def password(user: str) -> str:
    return f"password-of-{user}"


def scram(user: str) -> dict[str, object]:
    return {"sasl.mechanism": "SCRAM-SHA-256", "sasl.username": user, "sasl.password": password(user)}


def acl(user: str, operation: str, kind: str, name: str, pattern: str = "LITERAL", permission: str = "ALLOW") -> AclBinding:
    return AclBinding(kind, name, pattern, f"User:{user}", "*", operation, permission)


class Kafka(Client):
    """One node, or several brokers with a separate controller, so that any broker can fail. `stack` stops them."""

    def __init__(self, stack: contextlib.ExitStack, folder: Path, brokers: int = 1, settings: Settings | None = None,
                 version: str = KAFKA_VERSION, measured: bool = False, far: tuple[str, str] | None = None) -> None:
        """`far` replaces the proxy with two hosts: the one to listen on, and the one that leads to it."""
        self.nodes = {node: Server([], folder / str(node)) for node in ([0] if brokers == 1 else [CONTROLLER, *range(brokers)])}
        self.proxies = [stack.enter_context(contextlib.closing(Proxy(reserve_port()))) for _ in range(brokers)]
        self.secure = [f"127.0.0.1:{reserve_port()}" for _ in range(brokers)]
        self.certificate, _, key_store = make_certificate(folder, "source", ["127.0.0.1"])
        libs = jars(CACHE, "kafka", version=version)
        voter, port = (0, reserve_port()) if brokers == 1 else (CONTROLLER, self.nodes[CONTROLLER].port)
        common = SETTINGS | {"controller.quorum.voters": f"{voter}@127.0.0.1:{port}", "ssl.keystore.location": key_store,
                             "default.replication.factor": brokers, "offsets.topic.replication.factor": brokers}
        cluster = base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
        for number, node in self.nodes.items():
            own, listeners = {"node.id": number, "log.dirs": node.directory / "data"}, {}
            if number != CONTROLLER:
                plain, secure = self.proxies[number], self.secure[number]
                plain.address = f"{far[1]}:{plain.home}" if far else plain.address
                listeners["broker"] = f"PLAINTEXT://{node.bootstrap},PROXIED://{far[0] if far else '127.0.0.1'}:{plain.home},SECURE://{secure}"
                own["advertised.listeners"] = f"PLAINTEXT://{node.bootstrap},PROXIED://{plain.address},SECURE://{secure}"
            if number == voter:
                listeners["controller"] = f"CONTROLLER://127.0.0.1:{port}"
            file = node.directory / "server.properties"
            file.write_text(properties({**common, **own, "process.roles": ",".join(listeners), "listeners": ",".join(listeners.values()), **(settings or {})}))
            storage = java(libs, "256m", "ERROR", "kafka.tools.StorageTool", "format", f"--cluster-id={cluster}", "-c", str(file))
            formatted = subprocess.run(storage, check=False, capture_output=True, timeout=3 * TIMEOUT)
            assert formatted.returncode == 0, formatted
            node.command = java(libs, "1g", "INFO", "kafka.Kafka", str(file), measured=measured)
            stack.callback(node.kill)
            node.start()
        super().__init__(",".join(self.nodes[node].bootstrap for node in range(brokers)))
        self.proxied = ",".join(proxy.address for proxy in self.proxies)
        becomes(lambda: len(wire.metadata(self.bootstrap, "none")[0]), brokers, "Kafka's brokers")

    def switch(self, port: int | None) -> None:
        """Points the proxied addresses at another broker, or at none."""
        for proxy in self.proxies:
            proxy.switch(port)

    def reset_proxies(self) -> None:
        for proxy in self.proxies:
            proxy.switch(proxy.home)

    def add_user(self, user: str, *acls: AclBinding) -> dict[str, object]:
        """Returns the user's client settings."""
        credential = UserScramCredentialUpsertion(user, ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096), password(user).encode())
        result(self.admin.alter_user_scram_credentials([credential]))
        result(self.admin.create_acls(list(acls)))
        settings = {"bootstrap.servers": self.secure[0], "security.protocol": "SASL_SSL", "ssl.ca.location": str(self.certificate)}
        # The broker learns of the user after the controller has responded.
        assert Client(self.bootstrap, settings | scram(user)).admin.cluster_id(TIMEOUT)
        return settings | scram(user)


class OldKafka(Client):
    """Kafka 2.8 with ZooKeeper and the protocol of 2.7, so without topic ids. `stack` stops both."""

    def __init__(self, stack: contextlib.ExitStack, folder: Path) -> None:
        libs = jars(CACHE, "kafka", version="2.8.2")
        main = ("-Dzookeeper.admin.enableServer=false", "org.apache.zookeeper.server.ZooKeeperServerMain")
        keeper = Server(java(libs, "128m", "ERROR", *main, "{dir}/settings"), folder / "zookeeper", listens)
        broker = Server(java(libs, "512m", "INFO", "kafka.Kafka", "{dir}/settings"), folder / "broker")
        own = {"zookeeper.connect": keeper.bootstrap, "listeners": f"PLAINTEXT://{broker.bootstrap}", "log.dirs": broker.directory / "data",
               "inter.broker.protocol.version": "2.7", "log.message.format.version": "2.7", "log.cleaner.enable": "false"}
        address = {"clientPortAddress": "127.0.0.1", "clientPort": keeper.port}
        for node, settings in ((keeper, address | {"dataDir": keeper.directory}), (broker, ONE_NODE | SMALL | own)):
            (node.directory / "settings").write_text(properties(settings))
            stack.callback(node.kill)
            node.start()
        super().__init__(broker.bootstrap)
        self.proxied = self.bootstrap
        becomes(lambda: len(wire.metadata(self.bootstrap, "none")[0]), 1, "Kafka's broker")
