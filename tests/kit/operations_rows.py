"""The rows of `operations`. Each calls `begin` where its cost starts to count, and returns once it has set the work going."""
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from degraded_application import TOPIC, metadata
from degraded_machine import Machine
from operations_cluster import ASSIGNMENT, DATA, EVENTS, TABLE, Cluster, in_sync, segments, stored_mb

#: The broker that stops, or gives up replicas, and the one that gets them.
SUBJECT, SPARE = 2, 3
#: A crashed broker is away for at most so many seconds.
CRASH_S = 10
#: Where a replaced disk's files wait for the row's end. Deleting them earlier would delay the other brokers' syncs.
OLD_DISK = "old-disk"

Begin = Callable[[], None]


class Work(NamedTuple):
    reference_mb: float
    is_done: Callable[[], bool]
    details: dict[str, float]


def evict(machine: Machine) -> None:
    for path in filter(Path.is_file, machine.mount.rglob("*")):
        with path.open() as file:
            # Dirty pages would stay.
            os.fdatasync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def bring_back(cluster: Cluster, stopped: float, downtime: float, begin: Begin) -> Work:
    """The reference is what the broker has missed."""
    machine = cluster.machines[SUBJECT]
    cluster.require("the stopped broker is still in sync", lambda: in_sync(2))
    time.sleep(max(stopped + downtime - time.time(), 0))
    begin()
    now = time.time()
    machine.start()
    return Work(cluster.produced_mb(stopped, now), lambda: machine.has_started() and in_sync(), {"away_s": round(now - stopped)})


def restart(cluster: Cluster, begin: Begin) -> Work:
    broker, downtime = cluster.machines[SUBJECT].broker.process, cluster.options.downtime
    broker.terminate()
    broker.wait(cluster.options.patience)
    stopped = time.time()
    time.sleep(downtime / 3)
    # The command fails for the absent broker, and lists the replicas of the others.
    compacted = len(cluster.command("topic", "compact", TABLE, check=False))
    work = bring_back(cluster, stopped, downtime, begin)
    return work._replace(details=work.details | {"compacted_replicas": compacted})


def crash(cluster: Cluster, begin: Begin) -> Work:
    cluster.machines[SUBJECT].kill()
    stopped = time.time()
    evict(cluster.machines[SUBJECT])
    return bring_back(cluster, stopped, min(cluster.options.downtime, CRASH_S), begin)


def replace(cluster: Cluster, begin: Begin) -> Work:
    machine = cluster.machines[SUBJECT]
    machine.kill()
    stopped, stored = time.time(), stored_mb(machine)
    (machine.mount / "data").rename(cluster.folder / OLD_DISK)
    work = bring_back(cluster, stopped, 0, begin)
    return work._replace(reference_mb=stored + work.reference_mb)


def move(cluster: Cluster, begin: Begin) -> Work:
    source = cluster.machines[SUBJECT]
    moved = [(topic, partition) for topic in DATA for partition in range(len(ASSIGNMENT) // 2)]
    size = sum(stored_mb(source, f"{topic}-{partition}") for topic, partition in moved)
    begin()
    for topic, partition in moved:
        target = ",".join(str(SPARE if broker == SUBJECT else broker) for broker in ASSIGNMENT[partition])
        cluster.command("partition", "move", f"{topic}:{partition}", "--to", target)
    return Work(size, lambda: not any((source.mount / f"data/{topic}-{partition}").exists() for topic, partition in moved) and in_sync(), {})


def expire(cluster: Cluster, begin: Begin) -> Work:
    old = [path for machine in cluster.machines for path in segments(machine, f"{EVENTS}-*")]
    size = stored_mb(cluster.machines[0], f"{EVENTS}-*")
    begin()
    cluster.command("topic", "set", EVENTS, "retention.ms=5000", "segment.ms=5000")
    # A segment has a longer name while it awaits its deletion.
    return Work(size, lambda: not any(any(path.parent.glob(f"{path.name}*")) for path in old), {})


def return_leaders(cluster: Cluster) -> bool:
    """Elects the preferred leaders, so that clients use the broker that came back. Returns whether it leads its share."""
    cluster.command("partition", "elect", check=False)
    return all(sum(one.leader == SUBJECT for one in metadata(topic)[1]) >= len(ASSIGNMENT) // 3 for topic in (TOPIC, *DATA))


#: In the order in which they run.
ROWS: dict[str, Callable[[Cluster, Begin], Work]] = {"restart": restart, "crash": crash, "replace": replace, "move": move, "expire": expire}
