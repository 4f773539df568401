"""Smoke with kcat 1.7.1 (Debian's package, librdkafka 2.0.2): metadata, produce, consume, offsets, groups, queries. Needs:
automatic topic creation. Runs in seconds: the first suite to try."""

import json
import re
import time

from . import common
from .common import unique

LIMIT = 40
VERSION = "1.7.1"


def prepare(ctx):
    common.need(ctx, {"kcat": "kcat"})


def run(ctx):
    prepare(ctx)
    found = re.search(r"Version (\S+) \(.*librdkafka (\S+)", common.run(["kcat", "-V"], 10).both)
    ctx.extra["kcat"] = found.group(1) if found else "?"
    if ctx.extra["kcat"] != VERSION:
        common.say(f"suite: kcat {ctx.extra['kcat']} instead of {VERSION}")
    return common.scripted(ctx, CASES)


CASES = []


def case(fn):
    CASES.append(fn)
    return fn


def kcat(ctx, *args, stdin=None, fails=False):
    done = common.run(["kcat", "-b", ctx.bootstrap, *args], LIMIT, stdin=stdin)
    shown = f"kcat {' '.join(map(str, args))}\n{common.tail(done.both)}"
    assert not done.timed_out, f"no end after {LIMIT} s: {shown}"
    assert (done.rc != 0) == fails, f"exit status {done.rc}: {shown}"
    return done


def same(got, want):
    assert got == want, f"got {str(got)[:500]!r}, expected {str(want)[:500]!r}"


def produce(ctx, topic, lines, *args):
    kcat(ctx, "-P", "-t", topic, "-p", "0", *args, stdin="\n".join(lines))


def consume(ctx, topic, *args):
    """The messages of partition 0 up to the end of the log, which kcat must find by itself (-e)."""
    return kcat(ctx, "-C", "-q", "-e", "-t", topic, "-p", "0", *args).out.splitlines()


def filled(ctx, n=10, *args):
    t = unique("kc")
    produce(ctx, t, [f"m{i}" for i in range(n)], *args)
    return t


M = [f"m{i}" for i in range(10)]


@case
def metadata_text(ctx):
    t = filled(ctx, 1)
    out = kcat(ctx, "-L").out
    assert re.search(r"^ [1-9]\d* brokers:$", out, re.M) and re.search(r"broker \d+ at \S+:\d+", out), out
    assert re.search(rf'topic "{t}" with \d+ partitions:\n    partition 0, leader \d+, replicas: \d+.*isrs: \d+', out), out


@case
def metadata_json(ctx):
    t = filled(ctx, 1)
    answer = json.loads(kcat(ctx, "-L", "-J", "-t", t).out)
    same([x["topic"] for x in answer["topics"]], [t])
    ids = {b["id"] for b in answer["brokers"]}
    parts = answer["topics"][0]["partitions"]
    same([p["partition"] for p in parts], list(range(len(parts))))
    assert all(p["leader"] in ids and {r["id"] for r in p["isrs"]} <= ids for p in parts), answer
    assert answer["originating_broker"]["name"] and answer["controllerid"] in ids, answer


@case
def metadata_auto_create(ctx):
    t = unique("kc")
    kcat(ctx, "-L", "-t", t, "-X", "allow.auto.create.topics=true")
    common.eventually(lambda: same(json.loads(kcat(ctx, "-L", "-J", "-t", t).out)["topics"][0].get("error"), None))


@case
def produce_consume(ctx):
    same(consume(ctx, filled(ctx), "-o", "beginning"), M)


def codec(name):
    def fn(ctx):
        t = unique("kc")
        want = [f"{name}-{i}-" + "abc" * 100 for i in range(200)]
        produce(ctx, t, want, "-z", name)
        same(consume(ctx, t, "-o", "beginning"), want)
        same(consume(ctx, t, "-o", "150"), want[150:])  # starts inside a compressed batch

    fn.__name__ = f"compression_{name}"
    return case(fn)


for name in ("none", "gzip", "snappy", "lz4", "zstd"):
    codec(name)


def acks(level):
    def fn(ctx):
        t = unique("kc")
        produce(ctx, t, M, "-X", f"acks={level}")
        common.eventually(lambda: same(consume(ctx, t, "-o", "beginning"), M))

    fn.__name__ = f"acks_{level.replace('-1', 'all')}"
    return case(fn)


for level in ("0", "1", "-1"):
    acks(level)


@case
def idempotent(ctx):
    t = unique("kc")
    produce(ctx, t, M, "-X", "enable.idempotence=true")
    same(consume(ctx, t, "-o", "beginning"), M)


@case
def keys(ctx):
    t = unique("kc")
    produce(ctx, t, ["k1:v1", "k2:v2", ":v3"], "-K", ":")
    same(consume(ctx, t, "-o", "beginning", "-f", "%k=%s|%K,%S\n"), ["k1=v1|2,2", "k2=v2|2,2", "=v3|0,2"])


@case
def null_values(ctx):
    t = unique("kc")
    produce(ctx, t, ["k1:", "k2:v"], "-K", ":", "-Z")
    got = [json.loads(x) for x in consume(ctx, t, "-o", "beginning", "-J")]
    same([(m["key"], m["payload"]) for m in got], [("k1", None), ("k2", "v")])


@case
def headers(ctx):
    t = unique("kc")
    produce(ctx, t, ["v"], "-H", "a=1", "-H", "b=two", "-H", "a=3", "-H", "empty")
    same(json.loads(consume(ctx, t, "-o", "beginning", "-J")[0])["headers"], ["a", "1", "b", "two", "a", "3", "empty", None])


@case
def json_envelope(ctx):
    t = filled(ctx, 2)
    got = [json.loads(x) for x in consume(ctx, t, "-o", "beginning", "-J")]
    same([(m["topic"], m["partition"], m["offset"], m["tstype"], m["payload"]) for m in got], [(t, 0, 0, "create", "m0"), (t, 0, 1, "create", "m1")])
    assert abs(got[0]["ts"] / 1000 - time.time()) < 120, got


@case
def offset_end(ctx):
    same(consume(ctx, filled(ctx), "-o", "end"), [])


@case
def offset_tail(ctx):
    same(consume(ctx, filled(ctx), "-o", "-3"), M[-3:])


@case
def offset_absolute(ctx):
    t = filled(ctx)
    same(consume(ctx, t, "-o", "7"), M[7:])
    same(consume(ctx, t, "-o", "2", "-c", "3"), M[2:5])


@case
def offset_out_of_range(ctx):
    t = filled(ctx)
    same(consume(ctx, t, "-o", "1000", "-X", "auto.offset.reset=earliest"), M)
    same(consume(ctx, t, "-o", "1000", "-X", "auto.offset.reset=latest"), [])


def by_time(ctx):
    """Two waves of messages and the moment (ms) between them."""
    t = filled(ctx, 5)
    time.sleep(0.6)
    middle = int(time.time() * 1000)
    time.sleep(0.6)
    produce(ctx, t, ["late0", "late1"])
    return t, middle


@case
def offset_by_timestamp(ctx):
    t, middle = by_time(ctx)
    same(consume(ctx, t, "-o", f"s@{middle}"), ["late0", "late1"])
    same(consume(ctx, t, "-o", "s@1", "-o", f"e@{middle}"), M[:5])


@case
def query_by_timestamp(ctx):
    t, middle = by_time(ctx)

    def query(when):
        return kcat(ctx, "-Q", "-t", f"{t}:0:{when}").out.strip()

    same(query(middle), f"{t} [0] offset 5")
    same(query(1), f"{t} [0] offset 0")
    same(query(middle + 3_600_000), f"{t} [0] offset -1")


@case
def query_ends(ctx):
    t = filled(ctx)
    same(kcat(ctx, "-Q", "-t", f"{t}:0:-1").out.strip(), f"{t} [0] offset 10")
    same(kcat(ctx, "-Q", "-t", f"{t}:0:-2").out.strip(), f"{t} [0] offset 0")


@case
def end_of_partition_notice(ctx):
    t = filled(ctx, 3)
    done = kcat(ctx, "-C", "-e", "-t", t, "-p", "0", "-o", "beginning")
    assert f"Reached end of topic {t} [0] at offset 3: exiting" in done.err, done.both


@case
def group(ctx):
    t, g = filled(ctx), unique("kg")

    def read(*a):
        return kcat(ctx, "-q", "-e", *a, "-X", "auto.offset.reset=earliest", "-G", g, t).out.splitlines()

    same(read(), M)
    produce(ctx, t, ["new"])
    same(read(), ["new"])  # from the committed offset


@case
def group_strategies(ctx):
    t = filled(ctx)
    for strategy in ("range", "roundrobin", "cooperative-sticky"):
        same(
            kcat(
                ctx, "-q", "-e", "-X", "auto.offset.reset=earliest", "-X", f"partition.assignment.strategy={strategy}", "-G", unique("kg"), t
            ).out.splitlines(),
            M,
        )


@case
def group_all_partitions(ctx):
    t, g = unique("kc"), unique("kg")
    kcat(ctx, "-P", "-t", t, "-K", ":", stdin="\n".join(f"key{i}:v{i}" for i in range(100)))
    out = kcat(ctx, "-q", "-e", "-X", "auto.offset.reset=earliest", "-G", g, t).out.splitlines()
    same(sorted(out), sorted(f"v{i}" for i in range(100)))


@case
def message_too_large(ctx):
    t = unique("kc")
    done = kcat(ctx, "-P", "-t", t, "-p", "0", "-X", "message.max.bytes=4000000", "-D", ";", stdin="x" * 2_000_000, fails=True)
    assert "Message size too large" in done.err, done.both
    same(consume(ctx, t, "-o", "beginning"), [])


@case
def large_message(ctx):
    t, value = unique("kc"), "x" * 900_000
    produce(ctx, t, [value])
    same(consume(ctx, t, "-o", "beginning"), [value])


@case
def many_small(ctx):
    t, want = unique("kc"), [str(i) for i in range(20000)]
    produce(ctx, t, want, "-X", "linger.ms=5")
    same(consume(ctx, t, "-o", "beginning"), want)


@case
def unknown_partition(ctx):
    t = filled(ctx, 1)
    done = kcat(ctx, "-P", "-t", t, "-p", "999", stdin="x", fails=True)
    assert "Unknown partition" in done.err, done.both


@case
def unknown_topic(ctx):
    done = kcat(ctx, "-C", "-e", "-t", unique("none"), "-X", "allow.auto.create.topics=false", fails=True)
    assert "Unknown topic or partition" in done.both, done.both


@case
def transaction(ctx):
    t = unique("kc")
    produce(ctx, t, ["a", "b"], "-X", f"transactional.id={unique('tx')}")
    same(consume(ctx, t, "-o", "beginning", "-X", "isolation.level=read_committed"), ["a", "b"])
    same(kcat(ctx, "-Q", "-t", f"{t}:0:-1").out.strip(), f"{t} [0] offset 3")  # the commit marker takes one
