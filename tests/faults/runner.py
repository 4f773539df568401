"""The command line of `availability` and `balancing`.

Owns: the private network and mounts, a new cluster for each case, the results. Never: what a case does.
"""
import argparse
import contextlib
import fnmatch
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from cases import Run
from cluster import Cluster, Failure, shell
from support.tools import jars, java, venv
from workload import Workload

HERE = Path(__file__).resolve().parent


@dataclass
class Suite[R: Run]:
    description: str
    cases: dict[str, Callable[[R], None]]
    run: type[R]
    #: The case that needs --old.
    upgrade: str


def arguments[R: Run](suite: Suite[R]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=suite.description, epilog="cases:\n  " + "\n  ".join(suite.cases),
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("ottla", type=Path, metavar="OTTLA")
    parser.add_argument("cases", nargs="*", metavar="CASE", help="names or patterns such as 'hanging-*'; all by default")
    parser.add_argument("--default", default="*", metavar="CASE,...", help="the cases to run if none is named")
    parser.add_argument("--java", action="store_true", help="run Java's clients beside librdkafka's")
    parser.add_argument("--slack", type=float, default=1, help="multiplies every bound, for a loaded machine")
    parser.add_argument("--old", type=Path, metavar="BINARY", help=f"the release that {suite.upgrade} starts from")
    parser.add_argument("--no-upgrade", action="store_true", help="leave out what needs --old")
    parser.add_argument("--keep", action="store_true", help="keep the logs and data of cases that pass, too")
    parser.add_argument("--cache", type=Path, default=HERE.parent.parent / "target" / "compat")
    parser.add_argument("--unshared", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_intermixed_args()
    options.cases = options.cases or options.default.split(",")
    for pattern in options.cases:
        if not fnmatch.filter(suite.cases, pattern):
            parser.error(f"no case matches {pattern}; --help lists them")
    options.cases = [name for pattern in options.cases for name in fnmatch.filter(suite.cases, pattern)]
    if options.no_upgrade:
        options.cases = [name for name in options.cases if name != suite.upgrade] or parser.error("--no-upgrade leaves no case")
    if suite.upgrade in options.cases and not options.old:
        parser.error(f"{suite.upgrade} needs --old BINARY; --no-upgrade leaves it out")
    return options


def client_commands(cache: Path, with_java: bool) -> dict[str, list[str]]:
    """The command of each client library. Downloads what the cache lacks."""
    cache.mkdir(parents=True, exist_ok=True)
    commands = {"librdkafka": [str(venv(cache)), str(HERE / "clients" / "defaults.py")]}
    if with_java:
        commands["java"] = java(jars(cache, "kafka"), "256m", "OFF", str(HERE / "clients" / "Defaults.java"))
    return commands


def passes[R: Run](suite: Suite[R], name: str, options: argparse.Namespace, clients: dict[str, list[str]]) -> bool:
    print(f"{name}:")
    began, work = time.monotonic(), Path(tempfile.mkdtemp(prefix=f"ottla-{name}-"))
    with contextlib.ExitStack() as cleanup:
        cluster = Cluster(options.ottla.resolve(), work, options.slack, cleanup)
        run = suite.run(cluster, Workload(clients, cluster), options.old and options.old.resolve())
        cleanup.callback(run.workload.stop)
        try:
            suite.cases[name](run)
            run.verify()
        except Failure as failure:
            run.expect(False, str(failure))
    keep = bool(run.failures or options.keep)
    gaps = "".join(f"; longest gap {gap:.1f} s of {bound:g}" for bound, gap in sorted(run.gaps.items()))
    print(f"{'FAILED' if run.failures else 'ok'} {name} ({time.monotonic() - began:.0f} s{gaps}){f'; logs in {work}' if keep else ''}", flush=True)
    if not keep:
        shutil.rmtree(work)
    return not run.failures


def main[R: Run](suite: Suite[R]) -> None:
    options = arguments(suite)
    clients = client_commands(options.cache.resolve(), options.java)
    if not options.unshared:
        unshare = ["unshare", "--net", "--mount"]
        if subprocess.run([*unshare, "true"], check=False).returncode:
            sys.exit("error: cannot create namespaces: run this as root, in a container with --privileged")
        os.execvp("unshare", [*unshare, sys.executable, "-u", *sys.argv, "--unshared"])
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    # With private names, the brokers' namespaces end with this process however it ends.
    Path("/run/netns").mkdir(exist_ok=True)
    shell("mount", "-t", "tmpfs", "tmpfs", "/run/netns")
    shell("ip", "link", "set", "lo", "up")
    failed = [name for name in options.cases if not passes(suite, name, options, clients)]
    if failed:
        sys.exit(f"FAILED: {' '.join(failed)}")
