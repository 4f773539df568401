"""Profile-guided optimisation: builds Ottla with counters, runs `ottla bench` against it, and builds it again with them.

Only the workspace's crates get counters. They include the generic code of openraft and tokio that they instantiate.
A profile names functions by symbols that differ between targets, so it serves only the target that ran.
"""
import json
import os
import platform
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable
from pathlib import Path

HERE = Path(__file__).resolve().parent

#: The compiler optimises for size what no load runs, so these cover small and large batches, every codec and transactions.
LOADS = [
    "produce --partitions 60 --batch 0 --rate 3000 --clients 3 --duration 10s",
    "produce --partitions 4 --batch 0 --size 100 --in-flight 50",
    "produce --partitions 16",
    "produce --partitions 2 --batch 500000 --size 100",
    "produce --partitions 4 --acks 1",
    *(f"produce --partitions 4 --compression {codec}" for codec in ["lz4", "zstd", "snappy", "gzip"]),
    "produce --partitions 4 --config segment.bytes=4194304 --config retention.bytes=16777216",
    "consume --partitions 4 --records 100000",
    "e2e --partitions 30 --rate 2000 --duration 6s",
    "e2e --rate 200 --size 100",
    "transactions --partitions 8 --clients 4 --spread 2",
]
DURATION = ["--duration", "1s"]
#: One node writes without Raft.
CLUSTER_SIZES = [3, 1]
SETTINGS = ["log.segment.delete.delay.ms=0", "log.retention.check.interval.ms=500", "log.initial.task.delay.ms=0"]
#: For all loads on one cluster, which take under a minute.
TIMEOUT_SECONDS = 600


class TrainingError(Exception):
    """The instrumented brokers or a load failed."""


def profile_merger() -> Path | None:
    """The `llvm-profdata` of this compiler, which rustup installs if needed. Another LLVM may not read its profiles."""
    libraries = subprocess.check_output(["rustc", "--print", "target-libdir"], text=True)
    program = Path(libraries.strip()).with_name("bin") / "llvm-profdata"
    if not program.exists() and shutil.which("rustup"):
        subprocess.run(["rustup", "component", "add", "llvm-tools"], stdout=sys.stderr, check=False)
    return program if program.exists() else None


def obstacle(target: str) -> str | None:
    """Why the target cannot be trained on this machine."""
    if platform.libc_ver()[0] != "glibc" or not target.startswith(f"{platform.machine()}-unknown-linux-"):
        return "only Linux with glibc on the same architecture can train it"
    return None if profile_merger() else "llvm-profdata is missing: rustup component add llvm-tools"


def run_loads(binary: Path, brokers: int, bootstrap: str, environment: dict[str, str]) -> None:
    # The client's counters would make the CLI's code look hot.
    client = environment | {"LLVM_PROFILE_FILE": os.devnull}
    for load in LOADS:
        words = load.split() + ([] if DURATION[0] in load else DURATION)
        bench = ["bench", *words, "--warm-up=0s", f"--replicas={brokers}", "-b", bootstrap]
        if subprocess.run([binary, *bench], stdout=sys.stderr, env=client, check=False).returncode:
            raise TrainingError(f"`ottla bench {load}` failed")


def train(binary: Path, brokers: int, counters: Path) -> None:
    """Runs the loads on a cluster, which writes its counters into that directory when it exits."""
    written = counters / f"{brokers}.profraw"
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("OTTLA_", "KAFKA_"))}
    environment = inherited | {"LLVM_PROFILE_FILE": str(written)}
    # The data is on the build's disk, because a broker does not sync a file system in memory, as /tmp often is.
    with tempfile.TemporaryDirectory(prefix="training-", dir=counters.parent) as data:
        serve = ["dev", f"--brokers={brokers}", f"--data={data}", "--port=0", "--print=json", "--log=error", "--exit-with-parent"]
        serve += [f"--set={setting}" for setting in SETTINGS]
        with subprocess.Popen([binary, *serve], stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment) as cluster:
            # Killing the brokers also ends every wait for them.
            deadline = threading.Timer(TIMEOUT_SECONDS, cluster.kill)
            deadline.start()
            try:
                ready = cluster.stdout and cluster.stdout.readline()
                if not ready:
                    raise TrainingError("the brokers did not start")
                run_loads(binary, brokers, json.loads(ready)["bootstrap"], inherited)
            finally:
                cluster.terminate()
                cluster.wait()
                deadline.cancel()
    if cluster.returncode or not written.exists() or not written.stat().st_size:
        raise TrainingError(f"the brokers wrote no profile, and ended with {cluster.returncode}")


def optimise(rebuild: Callable[[dict[str, str]], Path], counters: Path) -> Path:
    """Returns the optimised binary. `rebuild` compiles the workspace's crates anew, with these variables."""
    shutil.rmtree(counters, ignore_errors=True)
    counters.mkdir(parents=True)
    wrapper = {"RUSTC_WORKSPACE_WRAPPER": str(HERE / "pgo-wrapper")}
    instrumented = rebuild(wrapper | {"OTTLA_PGO": f"-Cprofile-generate={counters}"})
    try:
        for brokers in CLUSTER_SIZES:
            train(instrumented, brokers, counters)
    except TrainingError as error:
        sys.exit(f"packages/build: the training failed: {error}; --no-pgo builds without it")
    finally:
        # Nobody must take it for the finished binary.
        instrumented.unlink()
    profile = counters / "ottla.profdata"
    subprocess.run([str(profile_merger()), "merge", "-o", profile, *counters.glob("*.profraw")], check=True)
    return rebuild(wrapper | {"OTTLA_PGO": f"-Cprofile-use={profile}"})
