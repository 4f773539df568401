"""Testcontainers' module for Java with its own code, against the engine of `engine.py`. What it needs comes from Maven, once."""
import os, subprocess, sys
from pathlib import Path

from support.tools import jars

HERE = Path(__file__).resolve().parent
CACHE = HERE.parents[1] / "target/compat"


def prepare_java():
    libs, classes = jars(CACHE, "testcontainers"), CACHE / "testcontainers-classes"
    source = HERE / "clients/Kafka.java"
    if not (classes / "Kafka.class").exists() or (classes / "Kafka.class").stat().st_mtime < source.stat().st_mtime:
        subprocess.run(["javac", "-nowarn", "-cp", f"{libs}/*", "-d", classes, source], check=True, stdout=sys.stderr)
    return ["java", "-Xmx256m", "-XX:+UseSerialGC", "-cp", f"{classes}:{libs}/*", "Kafka"]


PREPARED = {"java": prepare_java}


def check(name, socket, client, serves):
    """Runs one module's program, and uses the broker that it says it has."""
    environment = {**os.environ, "DOCKER_HOST": f"unix://{socket}", "TESTCONTAINERS_RYUK_DISABLED": "true", "HOME": str(socket.parent),
                   "TESTCONTAINERS_HOST_OVERRIDE": "localhost"}
    log = socket.parent / f"{name}.log"
    with log.open("w") as errors:
        process = subprocess.Popen(PREPARED[name](), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, text=True, env=environment)
    try:
        bootstrap = process.stdout.readline().strip()
        if not bootstrap:
            raise AssertionError(f"no broker; it said:\n{log.read_text()[-3000:]}")
        serves(client, bootstrap.removeprefix("PLAINTEXT://"))
        process.stdin.close()
        assert process.wait(60) == 0, log.read_text()[-3000:]
    finally:
        process.kill()
