"""A broker under `perf`: its topics, and the CPU time and memory of its processes."""

import contextlib
import os
import re
import struct
import sys
import time
from pathlib import Path

from perf_wire import Wire
from support.waiting import Waiter

GB, MB = 1e9, 1e6
TICK = os.sysconf("SC_CLK_TCK")


def say(*what):
    print(*what, file=sys.stderr, flush=True)


class Broker:
    def __init__(self, name, bootstrap, pids, start=None, start_port=None):
        self.name, self.bootstrap, self.pids, self.start, self.start_port = name, bootstrap, pids, start, start_port
        for pid in pids:
            if not Path(f"/proc/{pid}/stat").exists():
                sys.exit(f"perf: no process {pid}")

    def cpu(self):
        """CPU seconds of all threads, living and ended. The process clock has nanoseconds where /proc/PID/stat has 1/100 s."""
        total = 0.0
        for pid in self.pids:
            try:
                total += time.clock_gettime(~pid << 3 | 2)
            except OSError:
                f = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
                total += (int(f[11]) + int(f[12])) / TICK
        return total

    def memory(self):
        """(RSS, peak RSS) in MB."""
        got = [0.0, 0.0]
        for pid in self.pids:
            status = Path(f"/proc/{pid}/status").read_text()
            for i, key in enumerate(("VmRSS", "VmHWM")):
                got[i] += int(re.search(rf"{key}:\s+(\d+)", status)[1]) / 1024 * 1.048576
        return got

    def reset_peak(self):
        for pid in self.pids:
            with contextlib.suppress(OSError):  # then the peak is that of the process's whole life
                Path(f"/proc/{pid}/clear_refs").write_text("5")

    def disk_read(self):
        try:
            return sum(int(re.search(r"^read_bytes: (\d+)", Path(f"/proc/{p}/io").read_text(), re.M)[1]) for p in self.pids)
        except OSError:
            return 0

    def files(self):
        """Regular files of at least 64 KiB in the folders where the broker has files open for writing."""
        folders = set()
        for pid in self.pids:
            for fd in Path(f"/proc/{pid}/fd").iterdir():
                try:
                    target = os.readlink(fd)
                    flags = int(re.search(r"flags:\s+(\d+)", Path(f"/proc/{pid}/fdinfo/{fd.name}").read_text())[1], 8)
                except OSError:
                    continue
                if target.startswith("/") and not target.startswith(("/dev", "/proc")) and flags & 3 and os.path.isfile(target):
                    folders.add(os.path.dirname(target))
        for folder in folders:
            try:
                for e in os.scandir(folder):
                    if e.is_file(follow_symlinks=False) and e.stat().st_size >= 65536:
                        yield e.path
            except OSError:
                continue  # a topic that is being deleted

    def drop_cache(self):
        for path in self.files():
            try:
                fd = os.open(path, os.O_RDONLY)
            except OSError:
                continue
            try:
                os.fsync(fd)
                os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
            except OSError:
                pass
            finally:
                os.close(fd)

    def settle(self, limit=15):
        """Wait until the broker is quiet, so that one row does not pay for the one before."""
        end = time.monotonic() + limit
        while time.monotonic() < end:
            c = self.cpu()
            time.sleep(0.4)
            if self.cpu() - c < 0.02:
                return

    def create(self, topic, partitions):
        with Wire(self.bootstrap) as w:
            w.create(topic, partitions)
            if not Waiter(60, pause=0.05).holds(lambda: w.leaders(topic) >= partitions):
                raise RuntimeError(f"{topic}: not every partition got a leader")

    def delete(self, topic):
        try:
            with Wire(self.bootstrap) as w:
                w.delete(topic)
        except (OSError, struct.error, RuntimeError) as e:
            say(f"perf: {self.name}: {topic} not deleted: {e}")


def system_busy():
    """(busy, stolen) CPU seconds of the whole machine."""
    f = [int(x) / TICK for x in Path("/proc/stat").read_text().split("\n", 1)[0].split()[1:9]]
    return f[0] + f[1] + f[2] + f[5] + f[6], f[7]


def load_average():
    return round(os.getloadavg()[0], 2)


class Meter:
    """Everything that is read around one measured stretch."""

    def __init__(self, broker):
        self.b = broker

    def __enter__(self):
        self.b.reset_peak()
        self.rss0 = self.b.memory()[0]
        self.read0, self.sys0, self.t0, self.cpu0 = self.b.disk_read(), system_busy(), time.monotonic(), self.b.cpu()
        return self

    def __exit__(self, *_):
        cpu, wall, busy = self.b.cpu() - self.cpu0, time.monotonic() - self.t0, system_busy()
        rss, peak = self.b.memory()
        self.wall, self.cpu = wall, cpu
        self.got = {
            "cpu_s": cpu,
            "wall_s": wall,
            "rss_mb": rss,
            "peak_mb": peak,
            "rss_growth_mb": rss - self.rss0,
            "disk_read_mb": (self.b.disk_read() - self.read0) / MB,
            "load": load_average(),
        }
        self.busy, self.stolen = busy[0] - self.sys0[0], busy[1] - self.sys0[1]

    def result(self, gen_cpu=0.0, **more):
        g = self.got | {k: v for k, v in more.items() if v is not None}
        g["gen_cpu_s"] = gen_cpu
        # cores that neither the broker nor the generator used: other programs, the kernel's write-back, and what a hypervisor took
        g["others_cores"] = max(0.0, (self.busy + self.stolen - self.cpu - gen_cpu) / self.wall)
        if g.get("bytes", 0) >= 50 * MB:  # with less, requests are what costs, and a figure per GB misleads
            g["cpu_s_per_gb"] = self.cpu / g["bytes"] * GB
            g["gen_cpu_s_per_gb"] = gen_cpu / g["bytes"] * GB
        if g.get("records") and g.get("seconds"):
            rate = g.pop("rate", None) or g["records"] / g["seconds"]
            g["records_per_s"] = rate
            g["mb_per_s"] = rate * g["bytes"] / g["records"] / MB
            g["records_per_cpu_s"] = g["records"] / self.cpu if self.cpu else 0
        if g.get("requests"):
            g["cpu_us_per_request"] = self.cpu / g["requests"] * 1e6
        return {k: round(v, 5) if isinstance(v, float) else v for k, v in g.items()}
