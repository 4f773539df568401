"""The backup of a compacted topic on an S3 server: two uploads, the loss of all disks, and a restore."""
from __future__ import annotations

import os
import signal
import time
from pathlib import Path

import payload
from lost import SETTINGS, Cluster
from support.cluster import OttlaCluster


def latest(cluster: Cluster) -> dict[str, tuple[str, ...]]:
    """The partition, offset and value of each key's last record."""
    lines = cluster.run("consume accounts -o start -e -f %k\\t%p\\t%o\\t%v\\n").stdout.splitlines()
    return {key: tuple(rest) for key, *rest in (line.split("\t") for line in lines)}


def run(ottla: Path, objects: Path, address: str, folder: Path) -> None:
    """`objects` is the directory in which the server keeps the objects of `address`."""
    settings = SETTINGS | {"ottla.remote.store": address}
    with OttlaCluster(ottla, folder / "compacted-lost", settings) as three:
        cluster = Cluster(ottla, three.bootstrap)
        cluster.run("topic create accounts -p 2 -r 3 -c cleanup.policy=compact")
        lines = (f"{number % 500}:{payload.value('accounts', 0, number, 10_000).decode()}\n" for number in range(2500))
        for text in ("".join(lines), "1:changed\n2:NULL\nnew:added\n"):
            cluster.run("produce accounts -k : --null NULL -z none", text)
            cluster.run("cluster backup")
        before = latest(cluster)
        assert (len(before), before["1"][2], before["2"][2]) == (501, "changed", "")
        for node in three.nodes:
            three.stop(node, how=signal.SIGKILL)
    for lease in objects.glob("ottla/cluster/*/alive"):
        # A restore waits until the lease has expired.
        os.utime(lease, (time.time() - 3600,) * 2)
    with OttlaCluster(ottla, folder / "compacted-new", settings) as three:
        cluster = Cluster(ottla, three.bootstrap)
        cluster.run("cluster restore --yes")
        after = latest(cluster)
        assert after == before, f"these keys differ: {[key for key in before | after if before.get(key) != after.get(key)]}"
        cluster.run("produce accounts -k :", "1:restored\n")
        cluster.run("cluster backup")
        assert latest(cluster)["1"][2] == "restored"
    print(f"compacted and restored: {len(after)} keys")
