"""A disk image of limited speed, like a cloud volume, for a loop device. Needs root, a C compiler and libfuse3-dev."""
import math
import struct
import subprocess
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from programs import KIT, program, run
from support.waiting import until


@dataclass(frozen=True)
class Limits:
    """The default is no limit."""

    mb_s: float = math.inf
    operations: float = math.inf
    sync_ms: float = 0
    #: Whether reads share the first two limits with writes. Otherwise they are free.
    includes_reads: bool = True


def build_disk() -> None:
    run("cc", "-O2", "-o", program("slow_disk"), KIT / "perf.d/slow_disk.c", *run("pkg-config", "--cflags", "--libs", "fuse3").split(), "-lm")


class SlowDisk:
    """Shows `image` as `file` until `undo` is closed. Stopping `process` stalls the disk."""

    def __init__(self, image: Path, limits: Limits, undo: ExitStack, real_time: bool = False) -> None:
        """With `real_time`, the disk keeps its speed while the machine's cores are busy."""
        self.file, self._limits = image.with_suffix(".slow"), image.with_suffix(".limits")
        self.file.touch()
        self._limits.touch()
        self.limit(limits)
        priority = ["chrt", "-f", "1"] if real_time else []
        self.process = subprocess.Popen([*priority, program("slow_disk"), image, self._limits, self.file])
        until(f"the mount of {self.file}", lambda: self.file.stat().st_size or self.process.poll() is not None)
        if self.process.poll() is not None:
            raise RuntimeError(f"slow_disk could not mount {self.file}")
        undo.callback(run, "umount", "--lazy", self.file)

    def limit(self, limits: Limits) -> None:
        # The program has mapped the file, so it must not be truncated.
        with open(self._limits, "r+b") as file:
            file.write(struct.pack("4d", limits.mb_s * 1e6, limits.operations, limits.sync_ms / 1000, limits.includes_reads))
