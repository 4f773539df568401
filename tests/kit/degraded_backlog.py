"""The rows of `degraded` that need old records: a consumer drains them from the disks, or a replaced or returning broker copies them."""
import os
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack

from degraded_application import metadata, start_load
from degraded_faults import in_background
from degraded_machine import Machine
from programs import run
from slow_disk import Limits

TOPIC = "backlog"

#: Returns how many seconds the work took, or None if it has not ended.
Duration = Callable[[], float | None]


def is_in_sync(topic: str = TOPIC) -> bool:
    return all(one.in_sync == one.replicas for one in metadata(topic)[1])


def fill(machines: list[Machine], megabytes: int) -> None:
    """Writes the records at full speed, and leaves none of them in the page cache."""
    with ExitStack() as undo:
        for machine in machines:
            undo.callback(machine.limit_disk, machine.disk_limits)
            machine.limit_disk(Limits())
        start_load(TOPIC, ["-bulk", "200", "-batch", "1000000", "-total", str(megabytes)], undo).wait()
        while not is_in_sync():
            time.sleep(0.5)
        run("sync", "-f", *(machine.mount for machine in machines))
    for path in (path for machine in machines for path in machine.mount.glob(f"data/{TOPIC}-*/*.log")):
        with path.open() as segment:
            os.posix_fadvise(segment.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def time_until(steps: list[Callable[[], bool]], undo: ExitStack) -> Duration:
    """Measures until each of the conditions has held, one after another."""
    began = time.time()
    took: list[float] = []

    def loop(done: threading.Event) -> None:
        while steps and not done.wait(0.2):
            if steps[0]():
                del steps[0]
        if not steps:
            took.append(round(time.time() - began, 1))

    in_background(loop, undo)
    return lambda: took[0] if took else None


def drain(megabytes: int, undo: ExitStack) -> Duration:
    consumer = start_load(TOPIC, ["-drain", "-total", str(megabytes)], undo)
    return time_until([lambda: consumer.poll() == 0], undo)


def replace(machine: Machine, undo: ExitStack) -> Duration:
    machine.kill()
    machine.erase()
    machine.start()
    return time_until([lambda: not is_in_sync(), is_in_sync], undo)


def take_down(machine: Machine, seconds: int, undo: ExitStack) -> Duration:
    """Keeps a broker away from the topic `bulk`, and measures from its return."""
    time.sleep(2)
    machine.kill()
    time.sleep(seconds)
    machine.start()
    return time_until([lambda: is_in_sync("bulk")], undo)
