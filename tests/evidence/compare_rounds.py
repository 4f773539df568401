"""The method of `compare`: warms up Kafka, alternates the measured rounds, and accounts for CPU time. It knows no workload."""

import contextlib
import os
import statistics
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parent.parent / "kit"))
from perf_meter import Broker, say, system_busy

Figures = dict[str, float]

# Kafka still gets faster if the median of its last WINDOW rounds beats that of the WINDOW before by more than GAIN.
WINDOW, GAIN = 3, 1.05
# Seconds of a row's warm-up after which no round is added to the minimum.
WARM_UP_SECONDS = 24
QUIET_CORES, QUIET_SECONDS = 0.15, 0.1


@dataclass(frozen=True)
class Row:
    """A workload. The tables show its `metrics`, and the first one decides whether Kafka is warm."""

    label: str
    metrics: tuple[str, ...]
    run: Callable[[Broker, str], Figures]
    partitions: int = 1
    # Writes to the row's new topic before the first round.
    fill: Callable[[Broker, str], object] | None = None
    # Restarts Ottla after `fill` to empty its tail cache, and adds an Ottla that does not verify reads.
    reads_old_data: bool = False


def compiler_seconds(broker: Broker) -> dict[Path, float]:
    """The CPU time of each JIT compiler thread."""
    found = {}
    for thread in (thread for pid in broker.pids for thread in Path(f"/proc/{pid}/task").iterdir()):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            name, rest = (thread / "stat").read_text().rsplit(")", 1)
            if "CompilerThre" in name:
                found[thread] = sum(map(int, rest.split()[11:13])) / os.sysconf("SC_CLK_TCK")
    return found


def wait_until_quiet(brokers: list[Broker], seconds: float) -> None:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        before = sum(broker.cpu() for broker in brokers)
        time.sleep(QUIET_SECONDS)
        if sum(broker.cpu() for broker in brokers) - before < QUIET_CORES * QUIET_SECONDS:
            return


def metered(broker: Broker, load: Callable[[], Figures]) -> Figures:
    """Adds the broker's CPU time, without that of its JIT compiler, to the figures of `load`."""
    compilers = compiler_seconds(broker)
    began, machine, clients, cpu = time.monotonic(), sum(system_busy()), sum(os.times()[:4]), broker.cpu()
    figures = load()
    busy = (sum(system_busy()) - machine) / (time.monotonic() - began)
    if len(broker.pids) > 1:
        # A follower may still be copying after the last acknowledgement.
        wait_until_quiet([broker], 0.5)
    cpu = broker.cpu() - cpu
    others = (sum(system_busy()) - machine - (sum(os.times()[:4]) - clients) - cpu) / (time.monotonic() - began)
    jit = min(cpu, sum(seconds - compilers.get(thread, 0) for thread, seconds in compiler_seconds(broker).items()))
    figures |= {"cpu_s": cpu - jit, "jit_s": jit, "others_cores": max(0, others), "machine_cores": busy}
    if "bytes" in figures:
        figures["cpu_s_per_gb"] = (cpu - jit) * 1e9 / figures["bytes"]
    if "transactions" in figures:
        figures["cpu_us_per_transaction"] = (cpu - jit) * 1e6 / figures["transactions"]
    return {key: round(value, 4) for key, value in figures.items()}


def speedup(earlier: list[Figures], later: list[Figures], metric: str) -> float:
    """Above 1 if the later rounds are better."""
    before, after = (statistics.median(figures[metric] for figures in rounds) for rounds in (earlier, later))
    return after / before if metric.endswith("_per_s") else before / after


def is_improving(rounds: list[Figures], metric: str) -> bool:
    return len(rounds) >= 2 * WINDOW and speedup(rounds[-2 * WINDOW:-WINDOW], rounds[-WINDOW:], metric) > GAIN


def measure(row: Row, topic: str, brokers: list[Broker], warm_rounds: int, rounds: int) -> dict[str, Any]:
    """Every round of a row, by broker. The first broker is Kafka."""

    def once(broker: Broker, phase: str) -> Figures:
        # No round pays for the dirty pages of the one before.
        os.sync()
        wait_until_quiet(brokers, 0.5)
        figures = row.run(broker, topic)
        say(f"  {row.label}, {broker.name}, {phase}:", *(f"{key}={figures[key]:,.2f}" for key in (*row.metrics, "jit_s", "others_cores")))
        return figures

    deadline, metric = time.monotonic() + WARM_UP_SECONDS, row.metrics[0]
    warm_up: list[Figures] = []
    while len(warm_up) < warm_rounds or (is_improving(warm_up, metric) and time.monotonic() < deadline):
        warm_up.append(once(brokers[0], "warm-up"))
    for broker in brokers[1:]:
        once(broker, "warm-up")
    measured: dict[str, list[Figures]] = {broker.name: [] for broker in brokers}
    for number in range(rounds):
        for broker in brokers[::-1] if number % 2 else brokers:
            measured[broker.name].append(once(broker, f"round {number + 1}"))
    gain = round(speedup(warm_up[-WINDOW:], measured["kafka"], metric), 3)
    return {"label": row.label, "metrics": row.metrics, **measured, "kafka_warm_up": warm_up, "kafka_speedup": gain}
