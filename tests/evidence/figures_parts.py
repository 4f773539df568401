"""The parts of `figures`: which script measures which loads. A part returns all its figures, or raises an exception."""

import json
import signal
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kit import HERE, ROOT

Result = dict[str, Any]

# Words from the labels of `compare`'s rows. Only the older records of 100 B are left out: those of 1 KiB show the same cost.
ONE_NODE_ROWS = ["end to end", "produce", "consume 1 KiB", "transactions"]
# A limited disk's bandwidth, and the bulk loads in percent of it. Just above 100, Kafka's page cache still hides the overload.
DISK_MB_S, BULK_PERCENT, BULK_BATCH_BYTES = 25, [0, 40, 80, 110, 150], 256 << 10
# With more partitions, three Kafka brokers would fill two cores.
APPLICATION = {"partitions": 60, "rate": 100}
# Partitions, records of 1 KiB a second, and records in a batch. Three brokers and their clients must fit on two cores.
SIZING_LOADS = [(100, 500, 1), (1000, 500, 1), (100, 2000, 1), (24, 10_000, 16), (24, 30_000, 256)]
# The budget of a broker in a container of 1 GiB.
SIZING_MEMORY_BYTES = (1 << 30) * 70 // 100
# The rows of `capacity`, and the share of their bounds that Kafka reaches quickly. Connections run until the open files are used up.
CAPACITY_SCALES = {"producers,groups,partitions": 0.4, "connections": 1}
CLEANUP_SECONDS = 60


@dataclass(frozen=True)
class Run:
    binary: Path
    commit: str
    is_smoke: bool
    build_minutes: float | None
    # An empty folder for the scripts' output.
    folder: Path
    deadline: float

    def size[T](self, real: T, smoke: T) -> T:
        return smoke if self.is_smoke else real

    def script(self, *command: object) -> None:
        with subprocess.Popen([*map(str, command), "--binary", self.binary]) as process:
            try:
                process.wait(self.deadline - time.monotonic())
            except subprocess.TimeoutExpired, KeyboardInterrupt:
                stop(process)
                raise
        if process.returncode:
            raise RuntimeError(f"{command[0]} exited with status {process.returncode}")

    def read(self, name: str) -> Result:
        return json.loads((self.folder / name).read_text())


def stop(process: subprocess.Popen[bytes]) -> None:
    """Lets a script stop its brokers and unmount its disks."""
    # After Ctrl-C the script is already cleaning up, and a second signal would interrupt that.
    with suppress(subprocess.TimeoutExpired):
        process.wait(10)
    process.send_signal(signal.SIGINT)
    with suppress(subprocess.TimeoutExpired):
        process.wait(CLEANUP_SECONDS)
    process.kill()


def compare(run: Run, *parts: str, only: list[str] | None = None) -> Result:
    tiny = ["--scale", 0.02, "--rounds", 1, "--warm-rounds", 1, "--priming", 0.1]
    selection = [f"--only={words}" for words in only or []]
    run.script(HERE / "compare", *parts, *selection, "--commit", run.commit, "--out", run.folder, *run.size([], tiny))
    results = [run.read(f"compare-{part}.json") for part in parts]
    return {"rounds": results[0]["rounds"], "priming": results[0].get("priming"), "rows": [row for result in results for row in result["rows"]]}


def overload(run: Run) -> Result:
    loads = {percent: f"bulk:{DISK_MB_S * percent / 100:g}:{BULK_BATCH_BYTES}" if percent else "calm" for percent in BULK_PERCENT}
    seconds = run.size(40, 2)
    application = [f"--{name}={value}" for name, value in APPLICATION.items()]
    # The disks are in memory, so they are only as large as one row needs.
    run.script(
        ROOT / "tests/kit/degraded", "ottla", "kafka", "--rows", ",".join(loads.values()), *application, "--disk", DISK_MB_S, "--volume-gb", 4,
        "--seconds", seconds, "--jvm-warm-up", run.size(150, 2), "--results", run.folder / "degraded.json",
    )
    measured = run.read("degraded.json")
    # A list of rounds for each broker, as in the rows of `compare`.
    rows = [{"label": row, "percent": percent, **{broker: [measured[broker][row]] for broker in measured}} for percent, row in loads.items()]
    return {"rounds": 1, "disk_mb_s": DISK_MB_S, "row_seconds": seconds, "application": APPLICATION, "rows": rows}


def sizing(run: Run) -> Result:
    rows = []
    for partitions, rate, batch in SIZING_LOADS:
        load = f"{partitions // run.size(1, 8)}x{rate // run.size(1, 20)}x{batch}"
        # Each load gets new brokers, because a broker keeps memory from the load before.
        # The write-ahead log grows during the warm-up, and the measured time is that between two checkpoints.
        run.script(
            ROOT / "tests/kit/fleet", "ottla", "--slow", "--rows", load, "--warm-up", run.size(20, 1), "--seconds", run.size(20, 1),
            "--no-system-calls", "--set", f"ottla.memory.bytes={SIZING_MEMORY_BYTES}", "--results", run.folder / "fleet.json",
        )
        figures = run.read("fleet.json")["ottla"][load]
        if figures["unread"]:
            raise RuntimeError(f"the brokers did not keep up with {load}: {figures}")
        rows.append({"partitions": partitions, "records_per_s": rate, "batch_records": batch, **figures})
    return {"memory_bytes": SIZING_MEMORY_BYTES, "rows": rows}


def failover(run: Run) -> Result:
    run.script(HERE / "cluster", "failover", "handover", "--sizes", run.size(1000, 10), "--kills", run.size(3, 1), "--out", run.folder)
    return {"crash": run.read("cluster-failover.json")["rows"][0], "shutdown": run.read("cluster-handover.json")["rows"][0]}


def partitions(run: Run) -> Result:
    run.script(HERE / "scale", "replicated", *run.size([1000, 10_000], [10, 20]), "--results", run.folder / "scale.json")
    return run.read("scale.json")


def memory(run: Run) -> Result:
    for rows, scale in CAPACITY_SCALES.items():
        run.script(HERE / "capacity", "--only", rows, "--scale", scale * run.size(1, 0.005), "--out", run.folder)
    # `capacity` names the checkout's commit, which need not be the binary's.
    measured = run.read("capacity.json")
    for brokers in measured.values():
        for result in brokers.values():
            del result["commit"]
    return {"rows": measured}


def build(run: Run) -> Result:
    return {"binary_bytes": run.binary.stat().st_size, "build_minutes": run.build_minutes}


@dataclass(frozen=True)
class Part:
    measure: Callable[[Run], Result]
    minutes: float
    about: str


PARTS = {
    "build": Part(build, 0, "the binary's size, and --build-minutes"),
    "start": Part(lambda run: compare(run, "start"), 1, "the time to the first record, and idle memory"),
    "one-node": Part(
        lambda run: compare(run, "latency", "produce", "consume", "transactions", only=ONE_NODE_ROWS), 7, "latency, produce, consume and transactions",
    ),
    "three-nodes": Part(lambda run: compare(run, "cluster"), 3, "produce with three replicas"),
    "overload": Part(overload, 11, "an application's latency and disk writes, from an idle disk to an overloaded one"),
    "sizing": Part(sizing, 4.5, "what example loads need on three brokers"),
    "failover": Part(failover, 1.5, "the pause after a leader crashes or shuts down"),
    "partitions": Part(partitions, 2, "creation, failover and restarts with many partitions"),
    "tls": Part(lambda run: compare(run, "tls"), 2.5, "produce and consume over TLS"),
    "memory": Part(memory, 2.5, "peak memory with many producers, groups, partitions and connections"),
}
