"""The cluster of `operations`: its data, its running load, and the counters of its brokers."""
import argparse
import json
import re
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from degraded_application import TOPIC, Application, metadata, start_load
from degraded_machine import BOOTSTRAP, Machine
from programs import run
from support.waiting import Waiter

#: The compacted topic, and the one with retention. Each has half of the data.
TABLE, EVENTS = DATA = ("table", "events")
#: The replicas of each partition, in all three topics.
ASSIGNMENT = [[(partition + n) % 3 for n in range(3)] for partition in range(6)]
VALUE_BYTES = 4000
SETTINGS = ["ottla.balance=off", "log.retention.check.interval.ms=1000"]


class Counters(NamedTuple):
    """In MB, or MB/s, of all brokers together."""

    sent: float
    read: float
    disk_read: float


class Record(NamedTuple):
    due: float
    done: float
    size: int


class Load:
    """The records that a producer has had acknowledged, or that a consumer has read."""

    def __init__(self, topic: str, arguments: list[str], undo: ExitStack) -> None:
        self._records: list[Record] = []
        self._process = start_load(topic, arguments, undo)
        threading.Thread(target=self._listen, daemon=True).start()

    def _listen(self) -> None:
        for due, done, size in map(str.split, self._process.stdout or []):
            self._records.append(Record(int(due) / 1e6, int(done) / 1e6, int(size)))

    def records(self, since: float, until: float) -> list[Record]:
        if self._process.poll() is not None:
            raise SystemExit(f"a load has exited: {self._process.args!r}")
        return [record for record in list(self._records) if since <= record.done < until]


def sent_bytes(machine: Machine) -> int:
    listed = json.loads(run(*machine.inside, "nft", "--json", "list counter ip peers sent"))
    return int(listed["nftables"][-1]["counter"]["bytes"])


def read_bytes(machine: Machine, counter: str) -> int:
    """Since the broker started. `rchar` includes sendfile, but not recv."""
    if not machine.broker.is_running():
        return 0
    return int(re.findall(rf"(?m)^{counter}: (\d+)", Path(f"/proc/{machine.broker.pid}/io").read_text())[0])


def segments(machine: Machine, folders: str) -> list[Path]:
    return list(machine.mount.glob(f"data/{folders}/*.log"))


def stored_mb(machine: Machine, folders: str = "*") -> float:
    while True:
        try:
            return sum(path.stat().st_size for path in segments(machine, folders)) / 1e6
        except FileNotFoundError:
            continue


def in_sync(replicas: int = 3) -> bool:
    """Whether every partition has a leader, and exactly so many of its three replicas in sync."""
    topics = [metadata(topic)[1] for topic in (TOPIC, *DATA)]
    return all(topics) and all(one.leader >= 0 and (one.replicas, one.in_sync) == (3, replicas) for topic in topics for one in topic)


class Cluster:
    def __init__(self, folder: Path, gigabytes: float, options: argparse.Namespace, undo: ExitStack) -> None:
        self.folder, self.options, self._undo = folder, options, undo
        self.machines: list[Machine] = []
        run(options.binary, "cluster", "secret", folder / "secret")
        self.add_brokers(3)
        assignment = ":".join(",".join(map(str, replicas)) for replicas in ASSIGNMENT)
        # A ratio of 1 leaves the time of each compaction to the benchmark.
        compacted = ["-c", "cleanup.policy=compact", "-c", "min.cleanable.dirty.ratio=1"]
        for topic, configs in {TOPIC: [], EVENTS: [], TABLE: compacted}.items():
            self.command("topic", "create", topic, "--assignment", assignment, *configs)
        keys = ["-keys", str(max(int(gigabytes * 1e9 / len(DATA) / VALUE_BYTES), 1)), "-value", str(VALUE_BYTES)]
        self._fill(keys)
        self.application = Application(options.rate, undo)
        self.producers = [Load(topic, [*keys, "-updates", str(options.load / len(DATA))], undo) for topic in DATA]
        self.consumers = [Load(topic, ["-follow"], undo) for topic in DATA]
        self.require("the load has not started", lambda: all(load.records(0, time.time()) for load in self.consumers))

    def _fill(self, keys: list[str]) -> None:
        for topic in DATA:
            if start_load(topic, [*keys, "-fill"], self._undo).wait():
                raise SystemExit(f"could not fill {topic}")
        self.require("the replicas are not in sync after the fill", in_sync)
        self.command("topic", "compact", TABLE)
        self.command("topic", "set", TABLE, f"segment.ms={max(self.options.downtime * 1000 // 8, 1)}")

    def add_brokers(self, count: int) -> None:
        for _ in range(count):
            machine = Machine(len(self.machines), self.folder, None, self._undo)
            rule = 'oifname "lan" ip daddr 192.0.2.1-192.0.2.99 counter name sent;'
            run(*machine.inside, "nft", f"table ip peers {{ counter sent {{ }}; chain out {{ type filter hook output priority 0; {rule} }}; }}")
            machine.configure(self.options.binary, None, [*SETTINGS, *self.options.set])
            machine.start()
            self._undo.callback(machine.kill)
            self.machines.append(machine)
        self.require("the brokers have not started", lambda: all(one.has_started() for one in self.machines) and metadata()[0] == len(self.machines))

    def command(self, *words: str, check: bool = True) -> list[str]:
        """Returns the rows that a command of Ottla prints."""
        common = ["-b", BOOTSTRAP, "--timeout", f"{self.options.patience}s", "--format", "tsv"]
        done = subprocess.run([self.options.binary, *common, *words], capture_output=True, text=True, check=False)
        if check and done.returncode:
            raise SystemExit(f"{' '.join(words)}: {done.stderr}")
        return done.stdout.splitlines()

    def wait_until(self, holds: Callable[[], bool]) -> bool:
        return Waiter(self.options.patience, pause=0.2).holds(holds)

    def require(self, failure: str, holds: Callable[[], bool]) -> None:
        if not self.wait_until(holds):
            raise SystemExit(failure)

    def counters(self) -> Counters:
        """A stopped broker has read nothing, so a difference may span a start, but not a stop."""
        reads = (sum(read_bytes(machine, counter) for machine in self.machines) / 1e6 for counter in ("rchar", "read_bytes"))
        return Counters(sum(map(sent_bytes, self.machines)) / 1e6, *reads)

    def produced_mb(self, since: float, until: float) -> float:
        """The keys and values of all three topics."""
        application = len(self.application.latencies(since, until)) * (8 + 1024)
        return (application + sum(record.size for load in self.producers for record in load.records(since, until))) / 1e6
