"""A real Apache Kafka with one node, from Maven's jars."""
import subprocess
from pathlib import Path

from support.ports import reserve_port
from support.server import Server, answers
from support.tools import jars, java

HERE = Path(__file__).resolve().parent

# What a cluster of one node must be told, and nothing else.
ONE_NODE = {
    "node.id": 0, "offsets.topic.replication.factor": 1, "transaction.state.log.replication.factor": 1,
    "transaction.state.log.min.isr": 1, "share.coordinator.state.topic.replication.factor": 1,
    "share.coordinator.state.topic.min.isr": 1, "group.initial.rebalance.delay.ms": 0,
}


class Kafka(Server):
    """A real Apache Kafka with one node, its own defaults but for what one node needs."""

    def __init__(self, cache, directory, settings=(), profile="kafka"):
        self.libs = jars(cache, profile)
        super().__init__([], directory)
        controller, node = reserve_port(), self.directory
        config = node / "server.properties"
        properties = ONE_NODE | {
            "process.roles": "broker,controller", "controller.listener.names": "CONTROLLER",
            "listeners": f"PLAINTEXT://127.0.0.1:{self.port},CONTROLLER://127.0.0.1:{controller}",
            "advertised.listeners": f"PLAINTEXT://127.0.0.1:{self.port}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "controller.quorum.bootstrap.servers": f"127.0.0.1:{controller}", "log.dirs": node / "data",
        } | dict(settings)
        config.write_text("".join(f"{k}={v}\n" for k, v in properties.items()))
        self.command = java(self.libs, "1g", "INFO", "kafka.Kafka", str(config))
        self.probe = self.registered
        if not (node / "data" / "meta.properties").exists():
            storage = java(self.libs, "256m", "WARN", "kafka.tools.StorageTool")
            uuid = subprocess.run([*storage, "random-uuid"], check=True, capture_output=True, text=True).stdout.strip()
            subprocess.run([*storage, "format", "--standalone", "-t", uuid, "-c", str(config)], check=True,
                           stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.starts = 0

    def spawn(self):
        self.starts = self.log.read_text().count("Kafka Server started") if self.log.exists() else 0
        super().spawn()

    def registered(self, port):
        """ApiVersions is answered before the broker is registered, so the log is asked as well."""
        return answers(port) and self.log.read_text(errors="replace").count("Kafka Server started") > self.starts
