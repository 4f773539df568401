"""Brokers and three dedicated controllers on 127.0.0.1, so that any of the brokers can fail."""
import json
import signal
import subprocess
from pathlib import Path
from typing import Any, Self

from support.broker import Ottla, Settings
from support.ports import reserve_port
from support.process import start_all, stop_all
from support.waiting import Waiter

CONTROLLERS = (101, 102, 103)
_START_SECONDS = 300


class DedicatedCluster:
    """Brokers count from 1. Each node has its data in `folder/N` and its log in `folder/N.log`. Leaving the context kills them."""

    def __init__(self, binary: Path | str, folder: Path, brokers: int, settings: Settings) -> None:
        folder.mkdir(parents=True)
        self.binary = binary
        self.brokers = tuple(range(1, brokers + 1))
        peer_ports = {node: reserve_port() for node in self.brokers + CONTROLLERS}
        self.nodes: dict[int, Ottla] = {}
        for node, peer_port in peer_ports.items():
            port = reserve_port()
            listeners = f"CONTROLLER://127.0.0.1:{peer_port}"
            if node in self.brokers:
                listeners += f",PLAINTEXT://127.0.0.1:{port}"
            own = {
                "node.id": node,
                "process.roles": "broker" if node in self.brokers else "controller",
                "listeners": listeners,
                "advertised.listeners": listeners,
                "controller.listener.names": "CONTROLLER",
                "controller.quorum.voters": ",".join(f"{one}@127.0.0.1:{peer_ports[one]}" for one in CONTROLLERS),
                # Leaders and replicas must stay in place, however full the host's disk is.
                "ottla.balance": "off",
                "ottla.balance.disk.percent": 100,
            }
            self.nodes[node] = Ottla(binary, folder / str(node), {**own, **settings}, port)

    def bootstrap(self) -> str:
        """The brokers that run."""
        return ",".join(f"127.0.0.1:{self.nodes[node].port}" for node in self.brokers if self.nodes[node].is_running())

    def start(self, *nodes: int) -> None:
        start_all([self.nodes[node] for node in nodes], _START_SECONDS)

    def kill(self, *nodes: int) -> None:
        stop_all([self.nodes[node] for node in nodes], signal.SIGKILL)

    def attempt(self, arguments: str) -> subprocess.CompletedProcess[str]:
        command = [str(self.binary), *arguments.split(), "--bootstrap-server", self.bootstrap()]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def cli(self, arguments: str) -> str:
        done = self.attempt(arguments)
        assert done.returncode == 0, f"ottla {arguments}: {done.stdout}{done.stderr}"
        return done.stdout

    def items(self, arguments: str) -> list[dict[str, Any]]:
        """What a command lists, whatever its exit code is."""
        done = self.attempt(f"{arguments} --format json")
        assert done.stdout, f"ottla {arguments}: {done.stderr}"
        return list(json.loads(done.stdout)["items"])

    def wait_in_sync(self, seconds: float = 120) -> None:
        def is_in_sync() -> bool:
            return self.attempt("cluster health").returncode == 0 and not self.items("partition list --unhealthy")

        Waiter(seconds, retry_on=(AssertionError,)).until("all replicas to be in sync", is_in_sync)

    def __enter__(self) -> Self:
        self.start(*self.nodes)
        return self

    def __exit__(self, *_: object) -> None:
        self.kill(*self.nodes)
