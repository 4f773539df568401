"""A network namespace for each node, on one bridge, with links that can be cut. Needs root."""
import os
import shlex
import subprocess
import sys
from collections.abc import Sequence

#: The bridge's own host number. Clients run there.
CLIENTS = 254


class Network:
    """Node N has the address `NET.N`. Without `use`, there are no namespaces, and all nodes are on 127.0.0.1."""

    def __init__(self, use: bool, nodes: Sequence[int] = (1, 2, 3)) -> None:
        self.nodes, self.real = nodes, use
        # Runs that share a machine need different names and addresses.
        self.tag = f"{os.getpid() % 4096:x}"
        self.net = f"10.{77 + os.getpid() % 100}.{os.getpid() // 100 % 200}"
        if use:
            self.make()

    def sh(self, command: str) -> subprocess.CompletedProcess[str]:
        try:
            return subprocess.run(shlex.split(command), capture_output=True, text=True, check=False)
        except FileNotFoundError as missing:
            return subprocess.CompletedProcess(command, 127, "", str(missing))

    def make(self) -> None:
        bridge = f"ob{self.tag}"
        steps = [f"ip link add {bridge} type bridge", f"ip addr add {self.net}.{CLIENTS}/24 dev {bridge}", f"ip link set {bridge} up"]
        for n in self.nodes:
            namespace, link = f"o{self.tag}n{n}", f"ov{self.tag}{n}"
            steps += [f"ip netns add {namespace}", f"ip link add {link} type veth peer name eth0 netns {namespace}", f"ip link set {link} master {bridge}",
                      f"ip link set {link} up", f"ip netns exec {namespace} ip addr add {self.net}.{n}/24 dev eth0",
                      f"ip netns exec {namespace} ip link set eth0 up", f"ip netns exec {namespace} ip link set lo up"]
        for step in steps:
            done = self.sh(step)
            if done.returncode:
                self.remove()
                sys.exit(f"error: links cannot be cut, as there are no network namespaces: {step}: {done.stderr.strip()}\n"
                         "  run this as root, with iproute2 installed, in a container with --privileged;\n"
                         "  or with --no-namespaces, which leaves partitions of the network out")

    def prefix(self, n: int) -> list[str]:
        """Runs a command on a node. `ip` replaces itself with the command, so signals reach that."""
        return ["ip", "netns", "exec", f"o{self.tag}n{n}"] if self.real else []

    def host(self, n: int) -> str:
        return f"{self.net}.{n}" if self.real else "127.0.0.1"

    def cut(self, n: int, other: int, way: str) -> None:
        """Drops the packets from `other` to `n` ("in"), those from `n` to `other` ("out"), or "both"."""
        for source, target in {"in": [(other, n)], "out": [(n, other)], "both": [(other, n), (n, other)]}[way]:
            self._blackhole("add", source, target)

    def heal(self) -> None:
        if self.real:
            for source in (*self.nodes, CLIENTS):
                for target in (*self.nodes, CLIENTS):
                    self._blackhole("del", source, target)

    def remove(self) -> None:
        for n in self.nodes:
            self.sh(f"ip netns del o{self.tag}n{n}")
        self.sh(f"ip link del ob{self.tag}")

    def _blackhole(self, verb: str, source: int, target: int) -> None:
        inside = "" if source == CLIENTS else f"ip netns exec o{self.tag}n{source} "
        self.sh(f"{inside}ip route {verb} blackhole {self.net}.{target}/32")
