"""The machines of `degraded` and `operations`: each has a network namespace, a disk, and a broker."""
import ctypes
import os
import shutil
import subprocess
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

from programs import KIT, run
from slow_disk import Limits, SlowDisk
from support.process import Process

#: The three voters. Further machines take the next addresses.
HOSTS = [f"192.0.2.{n}" for n in (1, 2, 3)]
PORT = 9092
BOOTSTRAP = ",".join(f"{host}:{PORT}" for host in HOSTS)
MAKE_FILE_SYSTEM = {"xfs": ["mkfs.xfs", "-q", "-s", "size=4096"], "ext4": ["mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0"]}
CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000


def enter_private_network() -> None:
    """Gives this process its own mounts, and a network with only a switch. Call it before starting a thread."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS | CLONE_NEWNET):
        raise SystemExit(f"cannot create namespaces, which needs root: {os.strerror(ctypes.get_errno())}")
    run("mount", "--make-rprivate", "/")
    run("ip", "link", "set", "lo", "up")
    # Without an address of its own, a bridge changes it when a port is added.
    run("ip", "link", "add", "switch", "address", "02:00:00:00:00:01", "type", "bridge")
    run("ip", "addr", "add", "192.0.2.100/24", "dev", "switch")
    run("ip", "link", "set", "switch", "up")


class Volume(NamedTuple):
    mb_s: int
    gigabytes: int
    file_system: str


class Machine:
    def __init__(self, number: int, base: Path, volume: Volume | None, undo: ExitStack) -> None:
        """Without a volume, its disk is a plain directory under `base`."""
        self.number, self.host, self.home = number, f"192.0.2.{number + 1}", base / str(number)
        self.mount, self.log = self.home / "mount", self.home / "log"
        self.mount.mkdir(parents=True)
        #: The cgroups that its broker is in, also after a restart.
        self.cgroups: list[Path] = []
        self._connect(undo)
        if volume:
            self.disk_limits = Limits(mb_s=volume.mb_s, operations=3000, sync_ms=1)
            self._mount_disk(volume, undo)

    def _connect(self, undo: ExitStack) -> None:
        holder = undo.enter_context(subprocess.Popen(["unshare", "-n", "sh", "-c", "echo; exec cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert holder.stdout
        holder.stdout.readline()
        #: The prefix of a command that runs in this machine's network.
        self.inside, port = ["nsenter", "-t", str(holder.pid), "-n"], f"to{self.number}"
        run("sh", "-ec", f"ip link add {port} type veth peer name lan netns {holder.pid}; ip link set {port} master switch up")
        undo.callback(run, "ip", "link", "del", port)
        run(*self.inside, "sh", "-ec", f"ip link set lo up; ip addr add {self.host}/24 dev lan; ip link set lan up")

    def _mount_disk(self, volume: Volume, undo: ExitStack) -> None:
        image, mb_s = self.home / "image", volume.mb_s
        run("truncate", "-s", f"{volume.gigabytes}g", image)
        undo.callback(image.unlink)
        run(*MAKE_FILE_SYSTEM[volume.file_system], image)
        self.disk = SlowDisk(image, self.disk_limits, undo, real_time=True)
        device = run("losetup", "--find", "--show", self.disk.file)
        undo.callback(run, "losetup", "--detach", device)
        self.block = Path("/sys/block") / Path(device).name
        # A loop device reads ahead 20 times as much as Linux does on a disk.
        queue = {"queue/max_sectors_kb": mb_s * 64 // 25, "queue/read_ahead_kb": 128, "queue/nr_requests": 64,
                 "bdi/strict_limit": 1, "bdi/max_bytes": 20 * mb_s << 20}
        for name, value in queue.items():
            # A loop device keeps its settings for its next user.
            restored = self.block / name.replace("max_bytes", "max_ratio")
            undo.callback(restored.write_text, restored.read_text())
            (self.block / name).write_text(str(value))
        run("mount", "-o", "noatime", device, self.mount)
        undo.callback(run, "umount", self.mount)
        # Unmounting writes all dirty pages.
        undo.callback(self.limit_disk, Limits())

    def limit_disk(self, limits: Limits) -> None:
        self.disk_limits = limits
        self.disk.limit(limits)

    def configure(self, ottla: str, kafka_jars: str | None, settings: list[str]) -> None:
        """The broker is Apache Kafka if its jars are given."""
        file = self.home / "server.properties"
        roles = "broker,controller" if self.host in HOSTS else "broker"
        file.write_text("\n".join([
            f"node.id={self.number}", f"process.roles={roles}", f"log.dirs={self.mount}/data", "min.insync.replicas=2",
            f"listeners=PLAINTEXT://{self.host}:{PORT},CONTROLLER://{self.host}:9093", "controller.listener.names=CONTROLLER",
            "controller.quorum.voters=" + ",".join(f"{n}@{host}:9093" for n, host in enumerate(HOSTS)),
            "offsets.topic.num.partitions=3", "group.initial.rebalance.delay.ms=0", "log.segment.delete.delay.ms=1000",
            "log.retention.check.interval.ms=10000", f"ottla.cluster.secret.file={self.home.parent}/secret", *settings, ""]))
        self.command = [ottla, "serve", "-c", str(file)]
        self.format: list[str] = []
        if kafka_jars:
            java = ["java", "-Xmx1g", "-Xms1g", "-Dkit.log.level=INFO", f"-Dlog4j2.configurationFile={KIT}/log4j2.xml", "-cp", f"{kafka_jars}/*"]
            self.format = [*java, "kafka.tools.StorageTool", "format", "-t", "em9uZXMtem9uZXMtem9uZQ", "-c", str(file)]
            self.command = [*java, "kafka.Kafka", str(file)]
        self.erase()

    def erase(self) -> None:
        """Gives the stopped broker an empty log directory."""
        shutil.rmtree(self.mount / "data", ignore_errors=True)
        if self.format:
            run(*self.format)

    def start(self) -> None:
        self.broker = Process([*self.inside, *self.command], self.log).start()
        for group in self.cgroups:
            (group / "cgroup.procs").write_text(str(self.broker.pid))

    def has_started(self) -> bool:
        log = self.log.read_text()
        if not self.broker.is_running():
            raise SystemExit(f"broker {self.number} has exited:\n{log[-2000:]}")
        return "Kafka Server started" in log or "broker started" in log

    def kill(self) -> None:
        self.broker.kill()

    def suspicions(self) -> int:
        return self.log.read_bytes().count(b"is suspected to be down")

    def written_mb(self) -> float:
        return int((self.block / "stat").read_text().split()[6]) * 512 / 1e6

    def writes(self) -> int:
        return int((self.block / "stat").read_text().split()[4])

    def stored_mb(self, topic: str) -> float:
        total = 0
        for segment in self.mount.glob(f"data/{topic}-*/*.log"):
            # The cleaner may just have replaced it.
            with suppress(FileNotFoundError):
                total += segment.stat().st_size
        return total / 1e6

    def cpu_seconds(self) -> float:
        return sum(map(int, Path(f"/proc/{self.broker.pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13])) / 100
