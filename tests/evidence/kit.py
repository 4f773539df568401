"""Finds the kit (a real Kafka, other people's suites, load generators), starts its Kafka, and says what a result was measured on.

Never touches a process it did not start.
"""
import os, re, shutil, subprocess, tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
RESULTS = HERE / "results"


def find():
    """The kit's folder. Its Kafka is the release of the suites' baselines, unless KAFKA_VERSION is set."""
    os.environ.setdefault("KAFKA_VERSION", "4.3.1")
    return ROOT / "tests" / "kit"


def filesystem(folder) -> str:
    """The type of a folder's file system, and whether it has a journal, which makes a sync cost more."""
    kind, device = subprocess.check_output(["findmnt", "-fno", "FSTYPE,SOURCE", "-T", folder], text=True).split()
    has_journal = kind == "xfs" or any(Path("/proc/fs/jbd2").glob(f"{Path(device).resolve().name}-*"))
    return f"{'XFS' if kind == 'xfs' else kind} {'with' if has_journal else 'without'} a journal"


def machine(folder=None) -> dict[str, object]:
    """What the figures were measured on."""
    cpu = next((line.split(":", 1)[1].strip() for line in open("/proc/cpuinfo") if line.startswith("model name")), "?")
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    return {"cpu": cpu, "cores": os.cpu_count(), "memory_gib": round(memory, 1), "filesystem": filesystem(folder or tempfile.gettempdir())}


def cpu_seconds(*pids):
    """Processor time that these processes took so far."""
    ticks = 0
    for pid in pids:
        user, system = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13]
        ticks += int(user) + int(system)
    return ticks / os.sysconf("SC_CLK_TCK")


def default_binary():
    return Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "release" / "ottla"


def commit():
    """The commit of this tree, with a mark when something is not committed but what was measured."""
    git = lambda *words: subprocess.run(["git", *words], cwd=ROOT, capture_output=True, text=True).stdout.strip()
    return git("rev-parse", "--short", "HEAD") + ("+changes" if git("status", "--porcelain", "--untracked-files=no", "--", f":!{RESULTS.relative_to(ROOT)}") else "")


class Kafka:
    """A real Kafka with its own defaults, from the kit."""

    def __init__(self, kit, folder, *options):
        self.kit, self.folder, self.options = kit, folder, options

    def __enter__(self):
        return self.start()

    def start(self):
        words = [str(word) for word in (self.kit / "kafka", "start", "--dir", self.folder, "--bare", *self.options)]
        try:
            done = subprocess.run(words, check=True, capture_output=True, text=True)
        except KeyboardInterrupt:
            # The nodes that have already started would run on, and disturb the next measurement.
            if Path(self.folder, "state.json").exists():
                self.stop()
            raise
        self.bootstrap = re.search(r"127\.0\.0\.1:\d+", done.stdout)[0]
        pids = subprocess.run([self.kit / "kafka", "pids", self.folder], check=True, capture_output=True, text=True)
        self.pids = [int(pid) for pid in pids.stdout.split()]
        self.pid = self.pids[0]
        self.bootstraps = ",".join(dict.fromkeys(re.findall(r"127\.0\.0\.1:\d+", done.stdout)))
        return self

    def stop(self):
        """Ends it and keeps its folder."""
        subprocess.run([self.kit / "kafka", "stop", self.folder], check=True, stdout=subprocess.DEVNULL)

    def __exit__(self, *_):
        self.stop()
        shutil.rmtree(self.folder, ignore_errors=True)
