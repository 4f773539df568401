"""What a row of `degraded` does to the machines. Each fault lasts until its `undo` is closed."""
import os
import signal
import threading
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from degraded_machine import Machine
from programs import run

#: The field of `Limits` that each fault of a disk sets.
DISK_LIMITS = {"sync": "sync_ms", "iops": "operations", "bandwidth": "mb_s"}

Link = tuple[Machine, Machine]


def start_fault(machines: list[Machine], what: str, values: list[str], undo: ExitStack) -> None:
    match what, values:
        case "calm", []:
            pass
        case "restart", []:
            machines[2].kill()
            machines[2].start()
        case "cut", []:
            drop_packets([(machines[1], machines[2])], 100, what, undo)
        case _, ["one" | "all" as who, amount]:
            degrade(machines, machines if who == "all" else machines[2:], what, float(amount), undo)
        case _:
            raise SystemExit(f"unknown row {':'.join([what, *values])}; see --help")


def degrade(machines: list[Machine], chosen: list[Machine], what: str, amount: float, undo: ExitStack) -> None:
    links = [(a, b) for a in machines for b in chosen if a.number < b.number]
    if what == "pause":
        repeat(lambda during: stop_processes([machine.broker.pid for machine in chosen], during), amount, undo)
    elif what == "stall":
        repeat(lambda during: stop_processes([machine.disk.process.pid for machine in chosen], during), amount, undo)
    elif what == "outage":
        repeat(lambda during: drop_packets(links, 100, what, during), amount, undo)
    elif what == "loss":
        drop_packets(links, int(amount), what, undo)
    elif what == "cpu":
        for machine in chosen:
            limit_in_cgroup(machine, "cpu.cfs_quota_us", str(int(amount * 100_000)), undo)
    elif what == "cgroup":
        for machine in chosen:
            device = (machine.block / "dev").read_text().strip()
            limit_in_cgroup(machine, "blkio.throttle.write_bps_device", f"{device} {int(amount * 1e6)}", undo)
    elif what in DISK_LIMITS:
        for machine in chosen:
            undo.callback(machine.limit_disk, machine.disk_limits)
            machine.limit_disk(replace(machine.disk_limits, **{DISK_LIMITS[what]: amount}))
    else:
        raise SystemExit(f"unknown row {what}; see --help")


def stop_processes(pids: list[int], undo: ExitStack) -> None:
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
        undo.callback(os.kill, pid, signal.SIGCONT)


def drop_packets(links: list[Link], percent: int, name: str, undo: ExitStack) -> None:
    """Drops in both directions. Each fault has a table of its own `name`, so that a row can join several."""
    chance = f"numgen random mod 100 < {percent}" if percent < 100 else ""
    peers: dict[Machine, list[str]] = {}
    for a, b in links:
        peers.setdefault(a, []).append(b.host)
        peers.setdefault(b, []).append(a.host)
    for machine, hosts in peers.items():
        rule = f"ip saddr {{ {', '.join(hosts)} }} {chance} drop;"
        run(*machine.inside, "nft", f"table ip fault_{name} {{ chain in {{ type filter hook input priority 0; {rule} }}; }}")
        undo.callback(run, *machine.inside, "nft", f"delete table ip fault_{name}")


def limit_in_cgroup(machine: Machine, setting: str, value: str, undo: ExitStack) -> None:
    controller = setting.split(".")[0]
    memberships = [line.split(":") for line in Path("/proc/self/cgroup").read_text().split()]
    parent = next((path for _, controllers, path in memberships if controller in controllers.split(",")), None)
    if parent is None:
        raise SystemExit(f"this row needs the controller {controller} of cgroup v1")
    group = Path(f"/sys/fs/cgroup/{controller}{parent}/degraded-{machine.broker.pid}")
    group.mkdir()
    undo.callback(group.rmdir)
    (group / setting).write_text(value)
    (group / "cgroup.procs").write_text(str(machine.broker.pid))
    machine.cgroups.append(group)
    undo.callback(machine.cgroups.remove, group)
    undo.callback(lambda: (group.parent / "cgroup.procs").write_text(str(machine.broker.pid)))


def in_background(loop: Callable[[threading.Event], None], undo: ExitStack) -> None:
    """Runs `loop`, which must return once its event is set."""
    done = threading.Event()
    thread = threading.Thread(target=loop, args=[done])
    thread.start()
    undo.callback(thread.join)
    undo.callback(done.set)


def repeat(fault: Callable[[ExitStack], None], seconds: float, undo: ExitStack) -> None:
    """Applies a fault for `seconds`, every 10 s."""
    def loop(done: threading.Event) -> None:
        while not done.wait(0.5):
            with ExitStack() as during:
                fault(during)
                done.wait(seconds)
            done.wait(max(9.5 - seconds, 0))

    in_background(loop, undo)
