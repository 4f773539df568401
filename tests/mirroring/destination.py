"""The Ottla cluster that mirrors, its `ottla mirror` commands, and the comparison of a copy with its source."""

import contextlib
import json
import re
import signal
import statistics
import subprocess
import time
from pathlib import Path
from typing import Any

import wire
from checks import TIMEOUT, becomes, same, until
from cluster_client import Client, Settings
from source import SMALL, properties
from support import broker
from support.cluster import OttlaCluster
from support.process import start_all, stop_all

NAME = "source"
CONDITION_NOT_MET = 3
#: A mirrored partition's first leader resigns, so that the next one has at least this epoch.
MIRROR_EPOCH_MIN = 100_000


class Cli:
    def __init__(self, binary: Path, bootstrap: str, log: Path) -> None:
        self.binary, self.bootstrap, self.log = binary, bootstrap, log

    def command(self, *words: object, output: str = "json") -> list[str]:
        return [str(word) for word in (self.binary, *words, "-b", self.bootstrap, "--format", output)]

    def attempt(self, *words: object, output: str = "json") -> subprocess.CompletedProcess[str]:
        done = subprocess.run(self.command(*words, output=output), stdin=subprocess.DEVNULL, capture_output=True, text=True,
                              timeout=2 * TIMEOUT, check=False)
        with self.log.open("a") as log:
            print(time.strftime("%T"), *words, f"-> {done.returncode}\n{done.stdout}{done.stderr}", file=log)
        return done

    def __call__(self, *words: object, codes: tuple[int, ...] = (0,)) -> Any:
        done = self.attempt(*words)
        assert done.returncode in codes, f"{words}: exit code {done.returncode}\n{done.stderr:.1500}{done.stdout:.1500}"
        return json.loads(done.stdout)


class Ottla(Client):
    """One broker, or three with three replicas of each partition. `stack` stops them."""

    def __init__(self, stack: contextlib.ExitStack, binary: Path, folder: Path, replicas: int = 1, settings: Settings | None = None) -> None:
        self.client_file = folder / "mirrors" / f"{NAME}.properties"
        self.client_file.parent.mkdir(parents=True)
        own = {**SMALL, "ottla.mirror.config.dir": self.client_file.parent, "default.replication.factor": replicas, **(settings or {})}
        self.nodes = OttlaCluster(binary, folder / "data", own).nodes if replicas == 3 else {0: broker.Ottla(binary, folder / "data", own | {"node.id": 0})}
        stack.callback(self.stop, signal.SIGKILL)
        self.start()
        super().__init__(",".join(node.bootstrap for node in self.nodes.values()))
        self.cli = Cli(binary, self.bootstrap, folder / "commands.log")
        becomes(lambda: len(wire.metadata(self.bootstrap, "none")[0]), replicas, "Ottla's brokers")

    def start(self) -> None:
        start_all(self.nodes.values())

    def stop(self, how: signal.Signals) -> None:
        stop_all(self.nodes.values(), how, must_exit=True)

    def connect(self, settings: Settings) -> None:
        self.client_file.write_text(properties(settings))
        self.client_file.chmod(0o600)

    def mirror(self, verb: str, *words: object, codes: tuple[int, ...] = (0,)) -> Any:
        return self.cli("mirror", verb, NAME, *words, codes=codes)

    def notes(self, verb: str, *words: object, codes: tuple[int, ...] = (0,)) -> str:
        """The notes and errors of a command, as a person sees them."""
        done = self.cli.attempt("mirror", verb, NAME, *words, output="table")
        assert done.returncode in codes, done
        return done.stderr

    def status(self) -> dict[tuple[str, int], Any]:
        """The fields of each partition and its topic."""
        (mirror,) = self.mirror("status", codes=(0, CONDITION_NOT_MET))["items"]
        return {(topic["name"], partition["partition"]): topic | partition for topic in mirror["topics"] for partition in topic["partitions"]}

    def failures(self) -> dict[tuple[str, int], dict[str, str]]:
        """The cause and the fix of each partition that has stopped."""
        return {key: row["problem"] for key, row in self.status().items() if row["is_failed"]}


def caught_up(source: Client, copy: Client, topic: str) -> None:
    until(f"the end offsets of {topic}", lambda: same(copy.ends(topic), source.ends(topic), "got"))
    until(f"the start offsets of {topic}", lambda: same(copy.starts(topic), source.starts(topic), "got"))


def await_raised_epochs(copy: Client, topic: str) -> None:
    """An empty topic has its offsets even before its second election."""
    until(f"the mirror's leaders of {topic}", lambda: all(one.epoch >= MIRROR_EPOCH_MIN for one in wire.partitions(copy.bootstrap, topic)))


def identical(source: Client, copy: Client, *topics: str) -> None:
    """Waits for the offsets, then compares the stored bytes and what a `read_committed` consumer gets."""
    for topic in topics:
        await_raised_epochs(copy, topic)
        caught_up(source, copy, topic)
        for index, (got, expected) in enumerate(zip(copy.batches(topic), source.batches(topic), strict=True)):
            same(got, expected, f"the batches of {topic}-{index}")
        same(copy.records(topic), source.records(topic), f"the committed records of {topic}")


def memory_mib(ottla: Ottla, field: str) -> float:
    return int(re.findall(rf"{field}:\s+(\d+)", Path(f"/proc/{ottla.nodes[0].pid}/status").read_text())[0]) / 1024


def steady_rate(copy: Client, topic: str, records: int, seconds: float) -> float:
    """Waits for a throttled copy. Returns its records per second without the first and last tenth, as a fit because fetches make steps."""
    samples, deadline = [], time.monotonic() + seconds
    while (copied := sum(copy.ends(topic))) < records:
        assert time.monotonic() < deadline, f"{copied} of {records} records were copied in {seconds} s"
        if 0.1 <= copied / records <= 0.9:
            samples.append((time.monotonic(), copied))
        time.sleep(0.25)
    assert len({copied for _, copied in samples}) > 2, f"the copy came in bursts: {samples}"
    return statistics.linear_regression(*zip(*samples, strict=True)).slope
