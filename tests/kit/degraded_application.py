"""The application of `degraded`: when its records were sent and read, and what Metadata says about its topic."""
import socket
import struct
import subprocess
import threading
import time
from contextlib import ExitStack
from typing import NamedTuple

from degraded_machine import BOOTSTRAP, HOSTS, PORT
from programs import program

TOPIC = "app"
#: A record is late if it takes more seconds than this.
LATE_S = 1


class Partition(NamedTuple):
    leader: int
    epoch: int
    replicas: int
    in_sync: int
    offline: int


def metadata(topic: str = TOPIC) -> tuple[int, list[Partition]]:
    """The number of brokers, and the topic's partitions, from Metadata v7."""
    request = struct.pack(f">hhihih{len(topic)}s?", 3, 7, 1, -1, 1, len(topic), topic.encode(), False)
    with socket.create_connection((HOSTS[0], PORT), 60) as broker, broker.makefile("rb") as response:
        broker.sendall(struct.pack(">i", len(request)) + request)

        def read(form: str) -> int:
            return int(struct.unpack(form, response.read(struct.calcsize(form)))[0])

        def skip(length: str, size: int = 1) -> int:
            """Skips a string or an array, and returns its length."""
            return len(response.read(max(read(length), 0) * size)) // size

        brokers = read(">12xi")
        for _ in range(brokers):
            skip(">4xh")  # id, host
            skip(">4xh")  # port, rack
        skip(">h")  # cluster id
        skip(">10xh")  # controller, number of topics, error, name
        return brokers, [Partition(read(">6xi"), read(">i"), skip(">i", 4), skip(">i", 4), skip(">i", 4)) for _ in range(read(">xi"))]


def leader_epochs() -> int | None:
    """Their sum, or None unless every partition has a leader and all replicas in sync."""
    _, partitions = metadata()
    healthy = partitions and all(one.leader >= 0 and one.in_sync == one.replicas for one in partitions)
    return sum(one.epoch for one in partitions) if healthy else None


def start_load(topic: str, arguments: list[str], undo: ExitStack) -> subprocess.Popen[str]:
    command = [program("degraded"), "-bootstrap", BOOTSTRAP, "-topic", topic, *arguments]
    load = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    undo.callback(load.kill)
    return load


class Application:
    """Times are seconds since 1970. A record is known by the time when it was due."""

    def __init__(self, rate: int, undo: ExitStack, topic: str = TOPIC) -> None:
        self._times: dict[str, dict[float, float]] = {"sent": {}, "acked": {}, "failed": {}, "read": {}}
        self._process = start_load(topic, ["-rate", str(rate)], undo)
        threading.Thread(target=self._listen, daemon=True).start()

    def _listen(self) -> None:
        for what, *at in map(str.split, self._process.stdout or []):
            self._times[what].setdefault(int(at[0]) / 1e6, int(at[-1]) / 1e6)

    def _sent(self, since: float, until: float) -> list[float]:
        return [due for due in list(self._times["sent"]) if since <= due < until]

    def latencies(self, since: float, until: float) -> list[float]:
        """Sorted. A record that is still missing counts as read now."""
        now = time.time()
        return sorted(self._times["read"].get(due, now) - due for due in self._sent(since, until))

    def longest_wait(self, since: float, until: float) -> float | None:
        """For an acknowledgement. A record that still waits counts until now. None if one failed, or none was sent."""
        now, sent = time.time(), self._sent(since, until)
        if any(due in self._times["failed"] for due in sent):
            return None
        return max((self._times["acked"].get(due, now) - due for due in sent), default=None)

    def unread(self, since: float, until: float) -> int:
        return sum(due not in self._times["read"] for due in self._sent(since, until))

    def last_late_read(self, since: float) -> float:
        """When the last late record was read, or `since` if there was none."""
        now = time.time()
        return max((at for due in self._sent(since, now) if (at := self._times["read"].get(due, now)) - due > LATE_S), default=since)

    def wait_until_calm(self, since: float) -> int | None:
        """Waits for healthy partitions and 4 s without a late record. Returns `leader_epochs`, or None after three minutes."""
        for _ in range(180):
            time.sleep(1)
            if time.time() - self.last_late_read(since) > 4 and (epochs := leader_epochs()) is not None:
                return epochs
        return None
