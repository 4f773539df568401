"""librdkafka 2.15.1's own C tests 0001-0089, without the purely local ones, one process per number. Needs: automatic
topic creation, num.partitions=4, one broker, an authorizer (0081)."""

import json
import os
import re
import shlex
import time
from pathlib import Path

from . import common

PACKAGE = "@confluentinc/kafka-javascript@1.10.1"  # carries librdkafka's source with its tests; its examples are left out
HOME = "librdkafka-2.15.1"
FIRST, LAST = 1, 89
LIMIT = 240  # seconds for one number; the slowest takes about 40 on a real Kafka
DEBS = {
    "libssl-dev": "/usr/include/openssl/ssl.h",
    "zlib1g-dev": "/usr/include/zlib.h",
    "libzstd-dev": "/usr/include/zstd.h",
    "libsasl2-dev": "/usr/include/sasl/sasl.h",
    "libcurl4-openssl-dev": "curl-config",
    "g++": "g++",
    "make": "make",
    "rapidjson-dev": "/usr/include/rapidjson/schema.h",
}  # rapidjson: 0053 skips without it
LEFT_OUT = ("TEST_F_LOCAL", "TEST_F_SOCKEM", "TEST_F_MANUAL", "TEST_F_KNOWN_ISSUE")
STATES = {"PASSED": "pass", "SKIPPED": "skip"}


def prepare(ctx):
    common.need(ctx, DEBS)

    def build(home):
        common.build_step(home, ["npm", "pack", "--ignore-scripts", PACKAGE])
        common.build_step(home, ["tar", "xzf", next(home.glob("*.tgz")), "--strip-components=3", "package/deps/librdkafka"])
        common.build_step(home, ["./configure"])
        common.build_step(home, ["make", "-j2", "libs"])
        common.build_step(home, ["make", "-j2", "-C", "tests", "build"])

    return common.once(HOME, build)


def catalogue(home):
    """{number: [case names]} read from the table in the suite's main program."""
    found = {}
    for number, name, flags in re.findall(r"^\s*_TEST\((\d{4})(_\w+),\s*([\w\s|]+)[,)]", (home / "tests/test.c").read_text(), re.M):
        plain = [f for f in re.split(r"[|\s]+", flags) if f in LEFT_OUT]
        if FIRST <= int(number) <= LAST and not plain:
            found.setdefault(number, []).append(number + name)
    return found


def quick(home, number):
    """False where the quick mode (-Q) would leave out every subtest, or the test, and still answer PASSED."""
    text = "".join(f.read_text() for f in (home / "tests").glob(f"{number}-*.c*"))
    return not re.search(r"\bSUB_TEST\(|Test skipped due to quick mode", text)


def kafka_home(folder: Path) -> str:
    """A stand-in for Kafka's distribution, of which the suite runs bin/kafka-topics.sh."""
    common.run([common.KIT / "kafka", "fetch"], 600)
    script = folder / "bin" / "kafka-topics.sh"
    script.parent.mkdir(parents=True, exist_ok=True)
    # The suite's own KAFKA_VERSION would select jars that were not fetched, and a layout cannot download them.
    version = f"KAFKA_VERSION={shlex.quote(os.environ['KAFKA_VERSION'])}" if "KAFKA_VERSION" in os.environ else "-u KAFKA_VERSION"
    script.write_text(f'#!/bin/sh\nexec env {version} {shlex.quote(str(common.KIT / "kafka"))} tool kafka-topics "$@"\n')
    script.chmod(0o755)
    return str(folder)


def run(ctx):
    home = prepare(ctx)
    conf = ctx.work / "test.conf"
    conf.write_text(f"bootstrap.servers={ctx.bootstrap}\ntest.topic.random=true\ntest.timeout.multiplier=2\n")
    kafka = kafka_home(ctx.work / "kafka")

    def one(item):
        number, names = item
        report = ctx.work / f"{number}.json"
        began = time.monotonic()
        done = common.run(
            ["./test-runner", "-L", "-E", "-K", "-p1", *(["-Q"] if quick(home, number) else [])],
            LIMIT,
            cwd=home / "tests",
            merge=True,
            env={
                "TESTS": number,
                "TEST_REPORT": str(report),
                "TEST_KAFKA_VERSION": ctx.version,
                "KAFKA_VERSION": ctx.version,
                "LD_LIBRARY_PATH": f"{home}/src:{home}/src-cpp",
                "RDKAFKA_TEST_CONF": str(conf),
                "KAFKA_PATH": kafka,
                "BROKERS": ctx.bootstrap,
            },
        )
        took = time.monotonic() - began
        text = re.sub(r"\x1b\[[0-9;]*m", "", done.out)
        try:
            tests = json.loads(report.read_text())["tests"]
        except (FileNotFoundError, ValueError):  # killed or aborted: what finished says so in the output
            tests = {n: {"state": s, "duration": 0} for n, s in re.findall(r"= Test (\w+) (PASSED|SKIPPED|FAILED) =", text)}
        answers = {}
        for name in names:
            t = tests.get(name, {"state": "RUNNING", "duration": took})
            what = STATES.get(t["state"], "fail")
            detail = ""
            if what == "skip":
                detail = "\n".join(re.findall(rf"\[{name} .*[Ss]kip.*", text)[:3])
            elif what == "fail":
                over = f"\n(over the limit of {LIMIT} s)" if done.timed_out else f"\n(exit status {done.rc})"
                mine = [line for line in text.splitlines() if f"[{name}" in line] or text.splitlines()
                detail = "\n".join(mine[-common.DETAIL_LINES + 1 :]) + over
            answers[name] = common.result(what, t["duration"] or took, detail)
        return answers

    chosen = {n: [c for c in names if ctx.wanted(c)] for n, names in catalogue(home).items()}
    # the longest first, so that none of them is left alone at the end
    slow = ["0081", "0089", "0045", "0026", "0055", "0033", "0077", "0018", "0050", "0061", "0052", "0042"]
    order = sorted((i for i in chosen.items() if i[1]), key=lambda i: (slow.index(i[0]) if i[0] in slow else 99, i[0]))
    return common.each(ctx, order, one)
