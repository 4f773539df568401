"""Real brokers that form one cluster, each in a network namespace of its own, and the trouble they get.

Owns: namespaces and their links, the brokers' processes, faults from a seed. Never: starts a client, or judges what one saw.
"""
import json, os, shlex, signal, subprocess, sys, time
from pathlib import Path

# The scripts in clients/ import tests/compat/payload.py.
os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [str(Path(__file__).resolve().parent.parent / "compat"), os.environ.get("PYTHONPATH")]))


class Network:
    """A namespace for each node on a bridge, or 127.0.0.1 where that is asked for."""

    def __init__(self, use, nodes=(1, 2, 3)):
        self.nodes = nodes
        self.tag = f"{os.getpid() % 4096:x}"
        self.net = f"10.{77 + os.getpid() % 100}.{os.getpid() // 100 % 200}"
        self.real = use
        if use:
            self.make()

    def sh(self, command):
        try:
            return subprocess.run(shlex.split(command), capture_output=True, text=True)
        except FileNotFoundError as missing:
            return subprocess.CompletedProcess(command, 127, "", str(missing))

    def make(self):
        bridge = f"ob{self.tag}"
        steps = [f"ip link add {bridge} type bridge", f"ip addr add {self.net}.254/24 dev {bridge}", f"ip link set {bridge} up"]
        for n in self.nodes:
            ns, v = f"o{self.tag}n{n}", f"ov{self.tag}{n}"
            steps += [f"ip netns add {ns}", f"ip link add {v} type veth peer name eth0 netns {ns}", f"ip link set {v} master {bridge}",
                      f"ip link set {v} up", f"ip netns exec {ns} ip addr add {self.net}.{n}/24 dev eth0",
                      f"ip netns exec {ns} ip link set eth0 up", f"ip netns exec {ns} ip link set lo up"]
        for step in steps:
            done = self.sh(step)
            if done.returncode:
                self.remove()
                sys.exit(f"error: links cannot be cut, as there are no network namespaces: {step}: {done.stderr.strip()}\n"
                         "  run this as root, with iproute2 installed, in a container with --privileged;\n"
                         "  or with --no-namespaces, which leaves partitions of the network out")

    def prefix(self, n):
        return ["ip", "netns", "exec", f"o{self.tag}n{n}"] if self.real else []

    def host(self, n):
        return f"{self.net}.{n}" if self.real else "127.0.0.1"

    def inside(self, n):
        """What runs a command where node `n` runs; 254 is where the clients are."""
        return "" if n == 254 else f"ip netns exec o{self.tag}n{n} "

    def cut(self, n, other, way):
        """Drops what comes to `n` from `other` (254: the clients), or what goes there, or both: routes into nothing."""
        for source, target in {"in": [(other, n)], "out": [(n, other)], "both": [(other, n), (n, other)]}[way]:
            self.sh(f"{self.inside(source)}ip route add blackhole {self.net}.{target}/32")

    def heal(self):
        if self.real:
            for source in (*self.nodes, 254):
                for target in (*self.nodes, 254):
                    self.sh(f"{self.inside(source)}ip route del blackhole {self.net}.{target}/32")

    def remove(self):
        for n in self.nodes:
            self.sh(f"ip netns del o{self.tag}n{n}")
        self.sh(f"ip link del ob{self.tag}")


class Node:
    def __init__(self, n, network, work, ottla, ports, more={}):
        self.n, self.host, self.port = n, network.host(n), ports[n][0]
        self.log, self.data, self.process, self.paused = work / f"n{n}.log", work / f"n{n}", None, False
        voters = ",".join(f"{m}@{network.host(m)}:{ports[m][1]}" for m in (1, 2, 3))
        settings = {
            "process.roles": "broker,controller", "node.id": n, "controller.listener.names": "CONTROLLER", "controller.quorum.voters": voters,
            "listeners": f"PLAINTEXT://{self.host}:{self.port},CONTROLLER://{self.host}:{ports[n][1]}", "log.dirs": self.data,
            "ottla.http.listener": "", "offsets.topic.num.partitions": 3, "offsets.topic.replication.factor": 3, "transaction.state.log.num.partitions": 3,
            "log.segment.bytes": 1 << 20,
            "group.initial.rebalance.delay.ms": 0, **more,
        }
        self.command = network.prefix(n) + [ottla, "serve"] + [w for k, v in settings.items() if v is not None for w in ("--set", f"{k}={v}")]

    def start(self):
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log, stdin=subprocess.DEVNULL, start_new_session=True)

    def up(self):
        return self.process is not None and self.process.poll() is None

    def signal(self, number):
        if self.up():
            # The namespace's wrapper execs the broker, so this is the broker.
            self.process.send_signal(number)

    def down(self, number):
        self.signal(signal.SIGCONT)
        self.signal(number)
        try:
            self.process.wait(30)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


class Trouble:
    def __init__(self, nodes, network, rng, note):
        self.nodes, self.network, self.rng, self.note, self.counts = nodes, network, rng, note, {}

    def once(self):
        node = self.rng.choice(self.nodes)
        kinds = ["kill", "kill", "kill", "term", "pause", "all"] + (["cut", "cut", "cut", "clients"] if self.network.real else [])
        kind = self.rng.choice(kinds)
        self.counts[kind] = self.counts.get(kind, 0) + 1
        span = self.rng.choice([0.2, 1, 3, 8]) * self.rng.uniform(0.5, 1.5)
        self.note(f"{kind} n{node.n} for {span:.1f} s")
        if kind in ("kill", "term", "all"):
            which = self.nodes if kind == "all" else [node]
            for each in which:
                each.down(signal.SIGTERM if kind == "term" else signal.SIGKILL)
            time.sleep(span)
            for each in which:
                each.start()
        elif kind == "pause":
            node.signal(signal.SIGSTOP)
            time.sleep(span)
            node.signal(signal.SIGCONT)
        else:
            way = self.rng.choice(["in", "out", "both"])
            others = [254] if kind == "clients" else [m.n for m in self.nodes if m is not node]
            if kind == "cut" and self.rng.random() < 0.3:
                others = others[:1]
            elif kind == "cut" and self.rng.random() < 0.3:
                others.append(254)
            for other in others:
                self.network.cut(node.n, other, way)
            time.sleep(span)
            self.network.heal()
        time.sleep(self.rng.uniform(0.1, 4))


def wait_for(what, seconds, complaints):
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        if what():
            return
        time.sleep(0.5)
    complaints.append(f"{what.__name__} was not so within {seconds} s after the last fault")


def create(python, bootstrap, topic, partitions):
    text = ("import sys, time\nfrom confluent_kafka.admin import AdminClient, NewTopic\n"
            "a = AdminClient({'bootstrap.servers': sys.argv[1], 'log_level': 0})\n"
            "for _ in range(60):\n"
            "    try:\n"
            "        [f.result(20) for f in a.create_topics([NewTopic(sys.argv[2], int(sys.argv[3]), 3)]).values()]; sys.exit(0)\n"
            "    except Exception as e:\n"
            "        if 'ALREADY_EXISTS' in str(e): sys.exit(0)\n"
            "        print(e, flush=True); time.sleep(1)\n"
            "sys.exit(1)")
    subprocess.run([python, "-c", text, bootstrap, topic, str(partitions)], check=True)
