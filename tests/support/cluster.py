"""Three processes of Ottla on 127.0.0.1 that form one cluster."""
import signal
from pathlib import Path
from typing import TypeVar

from support.broker import Ottla, Settings
from support.ports import reserve_port
from support.process import start_all, stop_all

C = TypeVar("C", bound="OttlaCluster")
#: A node waits for the others, so it would wait forever for one that has exited.
_START_SECONDS = 300


class OttlaCluster:
    """Nodes 0 to 2, each with its data in `folder/N` and its log in `folder/N.log`. Leaving its context kills them."""

    def __init__(self, binary: Path | str, folder: Path | str, settings: Settings) -> None:
        Path(folder).mkdir(parents=True)
        ports = {node: (reserve_port(), reserve_port()) for node in range(3)}
        voters = ",".join(f"{node}@127.0.0.1:{controller}" for node, (_, controller) in ports.items())
        self.nodes: dict[int, Ottla] = {}
        for node, (port, controller) in ports.items():
            own = {
                "node.id": node, "listeners": f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}",
                "controller.listener.names": "CONTROLLER", "controller.quorum.voters": voters, "offsets.topic.replication.factor": 3,
                # Leaders and replicas must stay in place during a case or a measurement.
                "ottla.balance": "off",
            }
            self.nodes[node] = Ottla(binary, Path(folder, str(node)), {**own, **settings}, port)
        self.bootstrap = ",".join(f"127.0.0.1:{port}" for port, _ in ports.values())

    def pids(self) -> list[int]:
        return [node.pid for node in self.nodes.values()]

    def start(self, *nodes: int) -> None:
        """Starts these nodes, or all, and waits until they are ready."""
        start_all([self.nodes[node] for node in nodes or self.nodes], _START_SECONDS)

    def stop(self, *nodes: int, how: signal.Signals = signal.SIGTERM) -> None:
        """Stops these nodes, or all. Fails if one does not exit within a minute."""
        stop_all([self.nodes[node] for node in nodes or self.nodes], how, must_exit=True)

    def restart(self) -> None:
        """A rolling restart."""
        for node in self.nodes.values():
            node.restart()

    def __enter__(self: C) -> C:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        stop_all(self.nodes.values(), signal.SIGKILL)
