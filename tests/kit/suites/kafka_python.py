"""kafka-python 3.0.12's own integration tests (from its source package). Needs: one broker with node id 0, num.partitions=4,
group.min.session.timeout.ms of 1000 or less, automatic topic creation, transactions, an authorizer."""

import json
import sys
import time

from . import common

HOME = "kafka-python-3.0.12"
PINS = [
    "kafka-python==3.0.12",
    "pytest==9.2.0",
    "pytest-mock==3.17.0",
    "pytest-timeout==2.4.0",
    "py==1.11.0",
    "lz4==4.4.5",
    "zstandard==0.25.0",
    "python-snappy==0.7.3",
    "cramjam==2.14.0",
    "crc32c==2.9.post0",
    "iniconfig==2.3.1",
    "packaging==26.3",
    "pluggy==1.7.0",
    "Pygments==2.21.0",
]
LIMIT = 120  # seconds for one test
WHOLE = 1500
LEFT_OUT = ("test_sasl_integration.py", "test_ssl_integration.py")  # start brokers of their own

# The source package lacks one module that the fixtures import; against a running broker this is all that is needed.
SERVICE = """class ExternalService:
    def __init__(self, host, port):
        self.host, self.port = host, port

    def open(self):
        pass

    start = stop = close = dump_logs = open


class SpawnedService:
    def __init__(self, *args, **kw):
        raise RuntimeError("this run uses a broker that is already there")
"""


def prepare(ctx):
    def build(home):
        python = home / "venv/bin/python"
        common.build_step(home, [sys.executable, "-m", "venv", home / "venv"])
        common.build_step(home, [python, "-m", "pip", "install", "-q", "--no-deps", *PINS])
        common.build_step(home, [python, "-m", "pip", "download", "-q", "--no-deps", "--no-binary", ":all:", PINS[0], "-d", home])
        common.build_step(home, ["tar", "xzf", next(home.glob("*.tar.gz"))])
        source = next(home.glob("kafka_python-*/"))
        source.rename(home / "source")
        (home / "source/test/service.py").write_text(SERVICE)
        (home / "source/test/__init__.py").touch()  # or the standard library's package `test` is found instead
        # The installed client is the one under test: without this the source folder would come first.
        (home / "source/kafka").rename(home / "source/unused-kafka")

    return common.once(HOME, build)


def run(ctx):
    home = prepare(ctx)
    lines = ctx.work / "lines"
    env = {
        "KAFKA_VERSION": ctx.version,
        "KAFKA_URI": f"kafka://{ctx.bootstrap.split(',')[0]}",
        "KAFKA_ROOT": str(ctx.work),
        "KIT_LINES": str(lines),
        "PYTHONPATH": f"{common.KIT / 'suites'}:{home / 'source'}",
        "PYTHONDONTWRITEBYTECODE": "1",
    }
    base = [
        home / "venv/bin/python",
        "-m",
        "pytest",
        "-p",
        "pytest_lines",
        "-p",
        "no:cacheprovider",
        "--tb=short",
        "-q",
        "-W",
        "ignore",
        "-o",
        "addopts=",
        "-o",
        "log_level=WARNING",
        "--timeout",
        str(LIMIT),
        "--timeout-method",
        "signal",
    ]
    listed = common.run([*base, "--collect-only", "test/integration"], 120, env=env, cwd=home / "source", merge=True).out
    tests = [x for x in listed.splitlines() if "::" in x and x.startswith("test/") and not any(f in x for f in LEFT_OUT)]
    if not tests:
        raise SystemExit("suite: pytest found no tests\n" + common.tail(listed))
    names = {t: t.split("/")[-1].replace(".py::", "::") for t in tests}
    todo = [t for t in tests if ctx.wanted(names[t])]
    cases, deadline = {}, time.monotonic() + WHOLE
    while todo and time.monotonic() < deadline:
        lines.write_text("")
        began = time.monotonic()
        done = common.run([*base, *todo], max(60, deadline - time.monotonic()), env=env, cwd=home / "source", merge=True)
        entries = [json.loads(x) for x in lines.read_text().splitlines()]
        for e in entries:
            if "name" in e:
                cases[names[e["name"]]] = common.result(e["result"], e["seconds"], e["detail"])
        started = [e["started"] for e in entries if "started" in e]
        if started and names[started[-1]] not in cases:  # the process ended in the middle of this one
            cases[names[started[-1]]] = common.result("fail", time.monotonic() - began, done.out)
        elif not started:
            cases[names[todo[0]]] = common.result("fail", 0, done.out)
        todo = [t for t in todo if names[t] not in cases]
    for t in todo:
        cases[names[t]] = common.result("fail", 0, f"not reached in {WHOLE} s")
    for name, r in cases.items():
        common.say(f"  {r['result']:5} {r['seconds']:7.1f}s  {name}")
    return cases
