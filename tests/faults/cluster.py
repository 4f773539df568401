"""A cluster configured as docs/clusters.md says, with the firewalls, links and disks of its machines.

Owns: starting and querying brokers, injecting lasting faults. Never: touches a network or file system that it did not create.
"""
import contextlib
import http.client
import json
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import metadata
from brokers import Node
from support.network import Network
from support.waiting import Waiter

#: The brokers of most cases, and all that have a machine.
NODES, MACHINES = (1, 2, 3), (1, 2, 3, 4, 5)
CLIENT_PORT, CONTROLLER_PORT, HTTP_PORT = 9092, 9093, 9644
#: Seconds for steps that have no promised bound, such as a start.
TIMEOUT = 30


class Failure(Exception):
    """A case cannot go on."""


def shell(*words: object) -> None:
    subprocess.run([str(word) for word in words], check=True)


class MovableNetwork(Network):
    """A network whose nodes can get new addresses."""

    shift = 0

    def host(self, n: int) -> str:
        return f"{self.net}.{n + self.shift}"

    def renumber(self) -> None:
        self.shift += 10
        for n in MACHINES:
            shell(*self.prefix(n), "ip", "-4", "addr", "flush", "dev", "eth0")
            shell(*self.prefix(n), "ip", "addr", "add", f"{self.host(n)}/24", "dev", "eth0")

    def remove(self) -> None:
        # The kernel removes a namespace's links later, and the next case needs their names at once.
        for n in MACHINES:
            self.sh(f"ip link del ov{self.tag}{n}")
        super().remove()


class Cluster:
    def __init__(self, ottla: Path, work: Path, slack: float, cleanup: contextlib.ExitStack) -> None:
        self.ottla, self.work, self.slack, self.cleanup = ottla, work, slack, cleanup
        self.network = MovableNetwork(True, MACHINES)
        cleanup.callback(self.network.remove)
        self.running: dict[int, Node] = {}
        self.console_cookie = ""
        # A case may change these; they apply from a broker's next start. A setting of None is left out.
        self.bootstrap_nodes: tuple[int, ...] = NODES
        self.overrides: dict[str, object] = {}
        self.racks: dict[int, str] = {}
        self.binaries = dict.fromkeys(MACHINES, ottla)
        self.log_dirs = {n: [work / f"n{n}"] for n in MACHINES}
        self.open_files: int | None = None

    def settings(self, n: int) -> dict[str, object]:
        host = self.network.host
        return {
            "controller.quorum.voters": None,
            "controller.quorum.bootstrap.servers": ",".join(f"{host(m)}:{CONTROLLER_PORT}" for m in self.bootstrap_nodes),
            "log.dirs": ",".join(map(str, self.log_dirs[n])),
            "ottla.http.listener": f"{host(n)}:{HTTP_PORT}",
            "ottla.console": "read",
            "default.replication.factor": 3,
            "min.insync.replicas": 2,
            "broker.rack": self.racks.get(n),
            "ottla.balance": "off" if self.binaries[n] == self.ottla else None,
            # How full the host's disk is must not decide a case. Cases with their own disks keep the default.
            "ottla.balance.disk.percent": 100 if self.binaries[n] == self.ottla and self.log_dirs[n] == [self.work / f"n{n}"] else None,
            **self.overrides,
        }

    def node(self, n: int) -> Node:
        ports = dict.fromkeys(MACHINES, (CLIENT_PORT, CONTROLLER_PORT))
        return Node(n, self.network, self.work, str(self.binaries[n]), ports, self.settings(n))

    def start(self, *nodes: int) -> None:
        limit = ["prlimit", f"--nofile={self.open_files}"] if self.open_files else []
        for n in nodes:
            node = self.running[n] = self.node(n)
            node.command = ["setpriv", "--pdeathsig", "KILL", *limit, *node.command]
            node.start()
            self.cleanup.callback(node.kill)

    def stop(self, *nodes: int, how: signal.Signals = signal.SIGTERM) -> None:
        for n in nodes:
            self.running.pop(n).stop(how)

    def kill(self, *nodes: int) -> None:
        self.stop(*nodes, how=signal.SIGKILL)

    def others(self, *nodes: int) -> list[int]:
        return sorted(self.running.keys() - nodes)

    def controller(self) -> int:
        node = -1

        def known() -> bool:
            nonlocal node
            node = self.metadata(min(self.running)).controller
            return node in self.running

        self.wait("there is a controller", known)
        return node

    def address(self, n: int) -> str:
        return f"{self.network.host(n)}:{CLIENT_PORT}"

    def bootstrap(self) -> str:
        return ",".join(map(self.address, self.running))

    def log(self, n: int) -> str:
        return (self.work / f"n{n}.log").read_text(errors="replace")

    def log_bytes(self, n: int, partition: str) -> int:
        while True:
            # A replica may be deleted meanwhile.
            with contextlib.suppress(FileNotFoundError):
                return sum(file.stat().st_size for folder in self.log_dirs[n] for file in folder.glob(f"{partition}/*.log"))

    def metadata(self, n: int, software: bytes = b"") -> metadata.Metadata:
        return metadata.fetch(self.network.host(n), CLIENT_PORT, 2 * self.slack, software)

    def get(self, n: int, path: str) -> str | None:
        """The body of an HTTP response with status 200."""
        connection = http.client.HTTPConnection(self.network.host(n), HTTP_PORT, timeout=2 * self.slack)
        with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(connection):
            connection.request("GET", path)
            response = connection.getresponse()
            return response.read().decode() if response.status == 200 else None
        return None

    def console(self, n: int, query: str, arguments: object) -> dict[str, Any]:
        """The response to a query of the console's API."""
        address = f"{self.network.host(n)}:{HTTP_PORT}"
        headers = {"Content-Type": "application/json", "Origin": f"http://{address}", "Cookie": self.console_cookie}
        with contextlib.closing(http.client.HTTPConnection(address, timeout=TIMEOUT * self.slack)) as connection:
            connection.request("POST", f"/console/api/{query}", json.dumps(arguments), headers)
            response = connection.getresponse()
            if response.status != 200:
                raise Failure(f"the console's {query} failed: {response.status} {response.read().decode()}")
            self.console_cookie = response.getheader("Set-Cookie", self.console_cookie).split(";")[0]
            return dict(json.load(response))

    def is_ready(self, n: int) -> bool:
        return self.get(n, "/readyz") is not None

    def attempt(self, line: str, via: int | None = None) -> subprocess.CompletedProcess[str]:
        """Runs an `ottla` command that may fail."""
        command = [str(self.ottla), *line.split(), "-b", self.address(via) if via else self.bootstrap()]
        try:
            return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT * self.slack, check=False)
        except subprocess.TimeoutExpired as error:
            raise Failure(f"`ottla {line}` did not end within {error.timeout:.0f} s") from error

    def cli(self, line: str, via: int | None = None, check: bool = True) -> str:
        """What an `ottla` command prints."""
        done = self.attempt(line, via)
        if check and done.returncode:
            raise Failure(f"`ottla {line}` failed: {done.stderr.strip()}")
        return done.stdout

    def voters(self) -> dict[int, str]:
        """The directory id of each metadata voter that is caught up."""
        items = json.loads(self.cli("cluster quorum --format json", check=False) or "{}").get("items", [])
        replicas = [replica for item in items for replica in item["replicas"]]
        return {r["node"]: r["directory"] for r in replicas if r["role"] != "observer" and r["state"] == "ok"}

    def eventually(self, condition: Callable[[], object], seconds: float) -> bool:
        """Whether the condition comes true in time. A broker that exits meanwhile ends the case."""
        def is_met() -> object:
            for n, node in self.running.items():
                if not node.is_running():
                    raise Failure(f"broker {n} exited: {self.log(n)[-400:].strip()}")
            return condition()

        return Waiter(seconds * self.slack, pause=0.25).holds(is_met)

    def wait(self, what: str, condition: Callable[[], object]) -> None:
        if not self.eventually(condition, TIMEOUT):
            raise Failure(f"waited {TIMEOUT * self.slack:.0f} s in vain until {what}")

    def wait_ready(self) -> None:
        self.wait("all running brokers are ready", lambda: all(map(self.is_ready, self.running)))

    def wait_in_sync(self) -> None:
        def in_sync(n: int) -> bool:
            view = self.metadata(n)
            return len(view.brokers) == len(self.running) and all(p.leader > 0 and set(p.isr) == set(p.replicas) for p in view.partitions.values())

        self.wait_ready()
        self.wait("all replicas are in sync", lambda: all(map(in_sync, self.running)))

    @contextlib.contextmanager
    def firewall(self, links: list[tuple[int, int]], match: str) -> Iterator[None]:
        """Drops matching packets of each (source, target). The target drops them, so that the source gets no error."""
        for source, target in links:
            rules = ("add table ip cut; add chain ip cut input { type filter hook input priority 0; }; "
                     f"add rule ip cut input ip saddr {self.network.host(source)} {match} drop")
            shell(*self.network.prefix(target), "nft", rules)
        yield
        for target in {target for _, target in links}:
            shell(*self.network.prefix(target), "nft", "delete table ip cut")

    @contextlib.contextmanager
    def slow_link(self, n: int, rate: str) -> Iterator[None]:
        """Limits the traffic to a node."""
        device = ("dev", f"ov{self.network.tag}{n}", "root")
        shell("tc", "qdisc", "add", *device, "tbf", "rate", rate, "burst", "32kb", "latency", "50ms")
        yield
        shell("tc", "qdisc", "del", *device)

    def memory_disk(self, n: int, megabytes: int) -> None:
        """Gives a broker a file system of its own, whose usage does not depend on the host's."""
        mount = self.work / f"disk{n}-{megabytes}"
        mount.mkdir()
        shell("mount", "-t", "tmpfs", "-o", f"size={megabytes}M", "tmpfs", mount)
        self.cleanup.callback(shell, "umount", "--lazy", mount)
        self.log_dirs[n] = [mount / "data"]

    def disk(self, mount: Path, megabytes: int) -> Path:
        """Mounts a new ext4 file system, whose image is a sparse file beside the mount point."""
        image = mount.with_suffix(".img")
        mount.mkdir()
        shell("truncate", "-s", f"{megabytes}M", image)
        self.cleanup.callback(image.unlink)
        shell("mkfs.ext4", "-q", "-m", 0, "-b", 4096, "-E", "lazy_journal_init=1", image)
        shell("mount", "-o", "loop,noinit_itable", image, mount)
        self.cleanup.callback(shell, "umount", "--lazy", mount)
        return mount


@contextlib.contextmanager
def frozen(mount: Path) -> Iterator[None]:
    """Blocks writes to a file system from `Cluster.disk`. A child thaws it when its stdin closes, even if this process is killed."""
    script = 'mountpoint -q "$0" && fsfreeze --freeze "$0" && { echo frozen; read -r _; fsfreeze --unfreeze "$0"; }'
    with subprocess.Popen(["sh", "-c", script, mount], stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as child:
        if not (child.stdout and child.stdout.readline()):
            raise Failure(f"cannot freeze {mount}")
        yield
