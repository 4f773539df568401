"""Builds the clients that run as processes, in the versions and the cache of tests/compat.

A consumer takes BOOTSTRAP TOPIC GROUP COUNT, prints `OFFSET VALUE` for each record of partition 0, and exits after COUNT records.
With the group `-` it assigns itself the partition and commits nothing.
"""

import functools
import subprocess
import sys
from pathlib import Path

from environment import CACHE, HERE, TESTS
from support.tools import SHORT_LIVED, go, jars, java

BUILT = CACHE / "mirroring"


@functools.cache
def compile_java(source: Path, profile: str) -> Path:
    subprocess.run(["javac", f"-J{SHORT_LIVED}", "-proc:none", "-cp", f"{jars(CACHE, profile)}/*", "-d", BUILT, source], check=True)
    return BUILT


def java_program(source: Path, profile: str = "kafka") -> list[str]:
    command = java(jars(CACHE, profile), "256m", "INFO", source.stem)
    command[command.index("-cp") + 1] += f":{compile_java(source, profile)}"
    return command


@functools.cache
def consumer(name: str) -> list[object]:
    if name == "java":
        return [*java_program(HERE / "clients/Consume.java")]
    if name == "librdkafka":
        return [sys.executable, HERE / "clients/consume.py"]
    if name == "kafkajs":
        subprocess.run([sys.executable, TESTS / "compat/run", "--prepare", "--client", "kafkajs-2.2.4"], check=True)
        return ["env", f"NODE_PATH={CACHE}/npm-kafkajs-2.2.4/node_modules", "node", HERE / "clients/consume.js"]
    subprocess.run([go(CACHE), "build", "-buildvcs=false", "-o", BUILT / "consume", "./consume"], cwd=TESTS / "compat/go", check=True)
    return [BUILT / "consume", name]
