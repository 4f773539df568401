"""The tests of the Rust crate rdkafka 0.39.0 (librdkafka 2.12.1), one process per test. Needs: one broker with node id 0,
num.partitions=3, automatic topic creation, transactions; test_metadata::test_metadata also the port 9092 (see --netns)."""

import json
import subprocess
import time
from pathlib import Path

from . import common

VERSION = "0.39.0"
HOME = f"rust-rdkafka-{VERSION}"
LIMIT = 120
LOCAL = ("utils", "test_topic_partition_list")  # never talk to a broker
# Wants its messages to time out after 100 ms, so it fails whenever the broker creates a topic and answers faster than that.
LEFT_OUT = ("test_low_producers::test_base_producer_timeout",)
DEBS = {"g++": "g++", "make": "make", "zlib1g-dev": "/usr/include/zlib.h", "pkg-config": "pkg-config"}


def prepare(ctx):
    common.need(ctx, DEBS)

    def build(home):
        # A package that only names the crate: cargo then fetches the crate's source, tests included.
        stub = home / "stub"
        (stub / "src").mkdir(parents=True)
        (stub / "src/lib.rs").touch()
        (stub / "Cargo.toml").write_text(
            f'[package]\nname = "stub"\nversion = "0.0.0"\nedition = "2021"\n[workspace]\n[dependencies]\nrdkafka = "={VERSION}"\n'
        )
        common.build_step(home, ["cargo", "fetch"], cwd=stub)
        meta = json.loads(subprocess.run(["cargo", "metadata", "--format-version=1"], cwd=stub, check=True, capture_output=True).stdout)
        source = next(Path(p["manifest_path"]).parent for p in meta["packages"] if p["name"] == "rdkafka")
        common.build_step(home, ["cp", "-r", source, home / "crate"])
        built = subprocess.run(
            ["nice", "-n", "10", "cargo", "test", "--no-run", "--locked", "--tests", "-j2", "--message-format=json"],
            cwd=home / "crate",
            stdout=subprocess.PIPE,
            check=False,
        )
        if built.returncode:
            raise SystemExit("suite: building the crate's tests failed")
        programs = {}
        for line in built.stdout.splitlines():
            m = json.loads(line)
            if m.get("executable") and m["target"]["kind"] == ["test"] and m["target"]["name"] not in LOCAL:
                programs[m["target"]["name"]] = m["executable"]
        (home / "programs.json").write_text(json.dumps(programs, indent=1))

    return common.once(HOME, build)


def run(ctx):
    home = prepare(ctx)
    env = {"KAFKA_HOST": ctx.bootstrap, "KAFKA_VERSION": ctx.version, "RUST_LOG": "off", "RUST_BACKTRACE": "0"}
    tests = []
    for name, program in json.loads((home / "programs.json").read_text()).items():
        listed = common.run([program, "--list", "--format", "terse"], 30).out
        # the test in utils.rs is compiled into every program
        tests += [
            (f"{name}::{t}", program, t)
            for t in (line.removesuffix(": test") for line in listed.splitlines() if line.endswith(": test"))
            if not t.startswith("utils::")
        ]

    def one(item):
        name, program, test = item
        began = time.monotonic()
        done = common.run([program, "--exact", test, "--nocapture"], LIMIT, env=env, cwd=home / "crate", merge=True)
        passed = done.rc == 0 and "1 passed" in done.out
        what = "pass" if passed else "skip" if "1 ignored" in done.out else "fail"
        note = f"\n(over the limit of {LIMIT} s)" if done.timed_out else f"\n(exit status {done.rc})"
        return {name: common.result(what, time.monotonic() - began, "" if passed else done.out + note)}

    return common.each(ctx, [t for t in tests if ctx.wanted(t[0]) and t[0] not in LEFT_OUT], one)
