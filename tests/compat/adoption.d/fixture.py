"""What the cases share: their list, brokers, and the commands of clients."""
import contextlib
import functools
import json
import subprocess
from pathlib import Path

from support.broker import Ottla
from support.cluster import OttlaCluster
from support.tools import SHORT_LIVED, go, jars
from support.waiting import Waiter

from broker import HERE

CACHE = HERE.parents[1] / "target/compat"
#: Seconds. Only a failing case waits this long.
TIMEOUT = 120
AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
SMALL = {"offsets.topic.num.partitions": 1, "share.coordinator.state.topic.num.partitions": 1, "group.initial.rebalance.delay.ms": 0}
CASES = {}
until = Waiter(TIMEOUT, pause=0.05).until


def case(*, quick):
    def register(function):
        CASES[f"{function.__module__}.{function.__name__}"] = (function, quick)
        return function
    return register


def command(*words, stdin="", fails=False):
    """Returns the stdout, or all output if the command has to fail."""
    done = subprocess.run(list(map(str, words)), input=stdin, text=True, capture_output=True, timeout=2 * TIMEOUT, check=False)
    assert fails is None or bool(done.returncode) == fails, f"exit code {done.returncode} of {words}\n{done.stdout[-1500:]}{done.stderr[-1500:]}"
    return done.stdout if fails is False else done.stdout + done.stderr


@functools.cache
def java_client():
    classes, libraries = CACHE / "adoption-classes", f"{jars(CACHE, 'kafka')}/*"
    command("javac", "-proc:none", "-cp", libraries, "-d", classes, HERE / "java/Adoption.java")
    return ["java", SHORT_LIVED, "-XX:+UseSerialGC", "-cp", f"{libraries}:{classes}", "Adoption"]


@functools.cache
def go_client():
    subprocess.run([go(CACHE), "build", "-o", CACHE / "adoption-go", "./adoption"], cwd=HERE / "go", check=True)
    return CACHE / "adoption-go"


def options(settings):
    return [word for key, value in settings.items() for word in ("-X", f"{key}={value}")]


class Run(contextlib.ExitStack):
    """One case. Its brokers end with it."""

    def __init__(self, binary: Path, folder: Path, is_quick: bool):
        super().__init__()
        self.binary, self.folder, self.is_quick, self.login = binary, folder, is_quick, {}

    def single(self, settings, name="broker", port=None):
        broker = self.enter_context(Ottla(self.binary, self.folder / name, SMALL | settings, port))
        self.bootstrap = f"localhost:{broker.port}"
        return broker

    def cluster(self, settings):
        cluster = self.enter_context(OttlaCluster(self.binary, self.folder / "cluster", SMALL | {"default.replication.factor": 3} | settings))
        self.bootstrap = cluster.bootstrap
        return cluster

    def cli(self, *words, **how):
        return command(self.binary, *words, "-b", self.bootstrap, "--timeout", f"{TIMEOUT}s", *options(self.login), **how)

    def items(self, *words):
        return json.loads(self.cli(*words, "--format", "json"))["items"]

    def logs(self):
        return "".join(file.read_text(errors="replace") for file in [*self.folder.glob("*.log"), *self.folder.glob("cluster/*.log")])
