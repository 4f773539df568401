"""Runs Kafka's command line tools for the cases of java_tools.py, and reads their output."""

import re
import subprocess

from . import common
from .common import unique

LIMIT = 90
ARCHIVE = common.CACHE / "suites" / "java-tools-4.3.1.jsa"  # loaded classes of one tool: halves the CPU time of every start
QUICK_START = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xlog:disable"
FAST = {"JAVA_TOOL_OPTIONS": f"{QUICK_START} -XX:SharedArchiveFile={ARCHIVE}"}


def command(name, ctx, *args):
    where = ["--bootstrap-server", ctx.bootstrap]  # kafka-cluster alone wants it after its subcommand
    return [common.KIT / "kafka", "tool", f"kafka-{name}", *([*args, *where] if name == "cluster" else [*where, *args])]


def tool(ctx, name, *args, stdin=None, fails=False):
    """What the tool printed, both streams; asserts on the exit status (fails=None: either)."""
    done = common.run(command(name, ctx, *args), LIMIT, env=FAST, stdin=stdin)
    text = "\n".join(line for line in done.both.splitlines() if not line.startswith("Picked up JAVA_TOOL_OPTIONS"))
    shown = f"kafka-{name} {' '.join(map(str, args))}\n{common.tail(text)}"
    assert not done.timed_out, f"no end after {LIMIT} s: {shown}"
    if fails is not None:
        assert (done.rc != 0) == fails, f"exit status {done.rc}: {shown}"
    return Text(text, shown)


class Text(str):
    def __new__(cls, text, shown):
        self = super().__new__(cls, text)
        self.shown = shown
        return self

    def has(self, *patterns):
        for p in patterns:
            assert re.search(p, self, re.M), f"expected /{p}/ in: {self.shown}"
        return self

    def lacks(self, *patterns):
        for p in patterns:
            assert not re.search(p, self, re.M), f"unexpected /{p}/ in: {self.shown}"
        return self

    def rows(self, first):
        """The columns of the lines whose first column is `first`."""
        return [line.split() for line in self.splitlines() if line.split()[:1] == [first]]

    def rows_of(self, topic):
        """The lines TOPIC:PARTITION:OFFSET of a topic."""
        return sorted(line for line in self.splitlines() if line.startswith(f"{topic}:"))


def same(got, want, about=""):
    assert got == want, f"{about} got {got!r}, expected {want!r}"


def new_topic(ctx, *args, partitions=1):
    t = unique("jt")
    tool(ctx, "topics", "--create", "--topic", t, "--partitions", partitions, *args).has(f"Created topic {t}\\.")
    return t


def produce(ctx, topic, lines, *args):
    tool(ctx, "console-producer", "--topic", topic, *args, stdin="".join(f"{x}\n" for x in lines))


def consume(ctx, topic, n, *args):
    text = tool(ctx, "console-consumer", "--topic", topic, "--max-messages", n, "--timeout-ms", 30000, *args)
    return [x for x in text.splitlines() if x and not x.startswith(("Processed a total", "The consumer rebalance", "["))]


def filled(ctx, n=10, *args):
    t = new_topic(ctx)
    produce(ctx, t, [f"m{i}" for i in range(n)], *args)
    return t


def offsets(ctx, topic, when):
    return tool(ctx, "get-offsets", "--topic", topic, "--time", when).rows_of(topic)


def group_offsets(ctx, group):
    """{(topic, partition): (current, end, lag)} from --describe."""
    text = tool(ctx, "consumer-groups", "--describe", "--group", group)
    return {(r[1], int(r[2])): tuple(r[3:6]) for r in text.rows(group)}


def broker_id(ctx):
    return re.search(r"\(id: (\d+) ", tool(ctx, "broker-api-versions")).group(1)


class Background:
    """A tool that runs beside the case, ended with it."""

    def __init__(self, ctx, name, *args):
        self.cmd = [str(c) for c in command(name, ctx, *args)]

    def __enter__(self):
        self.p = subprocess.Popen(
            self.cmd, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, stdin=subprocess.DEVNULL, env={**common.os.environ, **FAST}, start_new_session=True
        )
        common.LIVE.add(self.p)
        return self

    def __exit__(self, *_):
        common.end(self.p, grace=10)
        self.p.wait()
        common.LIVE.discard(self.p)


def member(ctx, topic, group, protocol="classic"):
    return Background(ctx, "verifiable-consumer", "--topic", topic, "--group-id", group, "--group-protocol", protocol, "--reset-policy", "earliest")
