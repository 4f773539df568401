"""Real brokers that form one cluster, each in a network namespace of its own, and the trouble they get.

Owns: the brokers' settings, faults from a seed. Never: starts a client, or judges what one saw.
"""
import json, os, signal, subprocess, time
from pathlib import Path

from support.broker import set_options
from support.process import Process
from support.waiting import Waiter

# The scripts in clients/ import tests/compat/payload.py.
os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [str(Path(__file__).resolve().parent.parent / "compat"), os.environ.get("PYTHONPATH")]))


class Node(Process):
    stop_seconds = 30

    def __init__(self, n, network, work, ottla, ports, more={}):
        self.n, self.host, self.port = n, network.host(n), ports[n][0]
        self.data = work / f"n{n}"
        voters = ",".join(f"{m}@{network.host(m)}:{ports[m][1]}" for m in (1, 2, 3))
        settings = {
            "process.roles": "broker,controller", "node.id": n, "controller.listener.names": "CONTROLLER", "controller.quorum.voters": voters,
            "listeners": f"PLAINTEXT://{self.host}:{self.port},CONTROLLER://{self.host}:{ports[n][1]}", "log.dirs": self.data,
            "ottla.http.listener": "", "offsets.topic.num.partitions": 3, "offsets.topic.replication.factor": 3, "transaction.state.log.num.partitions": 3,
            "log.segment.bytes": 1 << 20,
            "group.initial.rebalance.delay.ms": 0, **more,
        }
        super().__init__([*network.prefix(n), ottla, "serve", *set_options(settings)], work / f"n{n}.log", new_session=True)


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
                each.stop(signal.SIGTERM if kind == "term" else signal.SIGKILL)
            time.sleep(span)
            for each in which:
                each.start()
        elif kind == "pause":
            node.send_signal(signal.SIGSTOP)
            time.sleep(span)
            node.send_signal(signal.SIGCONT)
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
    if not Waiter(seconds, pause=0.5).holds(what):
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
