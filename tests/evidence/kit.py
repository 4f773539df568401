"""Finds the kit (a real Kafka, other people's suites, load generators) and starts the brokers that are to be judged with it.

Owns where the kit is, how both brokers are started for it, and their end. Never touches a process it did not start.
"""
import json, os, re, runpy, select, shutil, signal, subprocess, sys, tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
RESULTS = HERE / "results"
free_port = runpy.run_path(str(ROOT / "tests/compat/broker.py"))["free_port"]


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


def set_options(settings):
    """The `--set` options for these settings, without those that are None."""
    return [word for key, value in settings.items() if value is not None for word in ("--set", f"{key}={value}")]


class Process:
    """A broker with any command line. Its output goes to `log`, except the line of `--print json`, which `ready` reads."""

    def __init__(self, command, log, env=None):
        self.command, self.log, self.env = command, Path(log), env

    def __enter__(self):
        self.spawn()
        return self.ready()

    def spawn(self):
        with open(self.log, "ab") as log:
            stdout = subprocess.PIPE if "--print" in self.command else log
            self.process = subprocess.Popen([str(word) for word in self.command], stdout=stdout, stderr=log, text=True, env=self.env)

    def ready(self, timeout=None):
        # Unlike select(), poll() takes descriptors above 1023.
        output = select.poll()
        output.register(self.process.stdout, select.POLLIN)
        line = output.poll(timeout and timeout * 1000) and self.process.stdout.readline()
        if not line:
            sys.exit(f"ottla did not start:\n{self.log.read_text(errors='replace')[-2000:]}")
        self.said = json.loads(line)
        self.bootstrap, self.pid = self.said["bootstrap"], self.said["pid"]
        return self

    def restart(self):
        stop([self])
        self.__enter__()

    def __exit__(self, *_):
        stop([self])


def stop(brokers, how=signal.SIGTERM):
    """Signals all the brokers, then waits for each. One that takes over a minute is killed."""
    for broker in brokers:
        broker.process.send_signal(how)
    for broker in brokers:
        try:
            broker.process.wait(60)
        except subprocess.TimeoutExpired:
            broker.process.kill()
            broker.process.wait()


class Ottla(Process):
    """`ottla serve` on a port of 127.0.0.1, in a folder of its own; `prefix` may enter a network namespace.

    A setting of None leaves the broker's default.
    """

    def __init__(self, binary, folder, settings, port=None, prefix=()):
        self.port = port or free_port()
        address = f"PLAINTEXT://127.0.0.1:{self.port}"
        settings = {"listeners": address, "advertised.listeners": address, "log.dirs": folder, "ottla.http.listener": ""} | settings
        super().__init__([*prefix, binary, "serve", "--print", "json", *set_options(settings)], f"{folder}.log")


class Three:
    """Three brokers that form one cluster; nodes 0 to 2 may end and come back one by one."""

    def __init__(self, binary, folder, settings):
        self.nodes, folder = {}, Path(folder)
        folder.mkdir(parents=True)
        ports = {node: (free_port(), free_port()) for node in (0, 1, 2)}
        voters = ",".join(f"{node}@127.0.0.1:{inner}" for node, (_, inner) in ports.items())
        for node, (port, inner) in ports.items():
            address = f"PLAINTEXT://127.0.0.1:{port}"
            own = {"node.id": node, "listeners": f"{address},CONTROLLER://127.0.0.1:{inner}", "controller.listener.names": "CONTROLLER",
                   "controller.quorum.voters": voters, "offsets.topic.replication.factor": 3}
            # Leaders and replicas must stay in place during a measurement.
            own["ottla.balance"] = "off"
            self.nodes[node] = Ottla(binary, folder / str(node), own | settings, port)
        self.bootstrap = ",".join(f"127.0.0.1:{port}" for port, _ in ports.values())

    def __enter__(self):
        for node in self.nodes.values():
            node.spawn()
        try:
            # The first node waits for the others, so it would wait forever for one that has exited.
            for node in self.nodes.values():
                node.ready(300)
        except BaseException:
            self.__exit__()
            raise
        return self

    def pids(self):
        return [node.pid for node in self.nodes.values()]

    def end(self, node, how):
        self.nodes[node].process.send_signal(how)
        self.nodes[node].process.wait(60)

    def start(self, node):
        self.nodes[node].__enter__()

    def restart(self):
        """Restarts one broker after the other."""
        for node in self.nodes.values():
            node.restart()

    def __exit__(self, *_):
        for node in self.nodes.values():
            if node.process.poll() is None:
                node.process.kill()
                node.process.wait()


class Kafka:
    """A real Kafka with its own defaults, from the kit."""

    def __init__(self, kit, folder, *options):
        self.kit, self.folder, self.options = kit, folder, options

    def __enter__(self):
        return self.start()

    def start(self):
        words = [str(word) for word in (self.kit / "kafka", "start", "--dir", self.folder, "--bare", *self.options)]
        done = subprocess.run(words, check=True, capture_output=True, text=True)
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
