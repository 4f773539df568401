"""Lists and runs tests in worker JVMs. launcher/Worker.java is the other side.

Each JVM has a network namespace with only loopback, because some tests dial fixed ports and made-up hosts.
"""
from __future__ import annotations

import contextlib
import json
import os
import queue
import signal
import subprocess
import tempfile
import threading
from collections.abc import Generator, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from classpath import FRUGAL_JVM, Classpath
from lists import by_class, class_of
from verdict import ERROR, Result

#: Large classes are split into batches, so that no worker is left alone with one at the end.
BATCH_SIZE = 10
#: JUnit interrupts a test long before this. A worker that reports nothing for so long is stuck.
SILENCE_LIMIT_SECONDS = 900
JVM_OPTIONS = [
    *FRUGAL_JVM,
    "-Xmx1g",
    # Standard output carries the events.
    "-XX:+DisplayVMOutputToStderr",
    "-Xlog:disable",
    # For Mockito, and for the KDC of the Kerberos tests.
    "-Djdk.attach.allowAttachSelf=true",
    "--add-opens=java.security.jgss/sun.security.krb5=ALL-UNNAMED",
]


class WorkerError(Exception):
    """A JVM died, or a class failed outside of its tests."""


@dataclass(frozen=True)
class Setup:
    classpath: Classpath
    out: Path
    #: None runs Kafka's own broker in the JVM.
    binary: Path | None


class Worker:
    """One JVM, with the nodes that it starts and a temporary folder for their data."""

    def __init__(self, setup: Setup, name: str) -> None:
        self.log = setup.out / f"jvm-{name}.log"
        self.folder = tempfile.TemporaryDirectory(prefix="kafka-tests-", ignore_cleanup_errors=True)
        properties = {"java.io.tmpdir": self.folder.name, "ottla.logs": str(setup.out / "logs")}
        if setup.binary:
            secret = f"{self.folder.name}/cluster.secret"
            subprocess.run([setup.binary, "cluster", "secret", secret], check=True, capture_output=True)
            properties |= {"ottla.binary": str(setup.binary), "ottla.secret": secret}
        unshare = ["unshare", "-n" if os.getuid() == 0 else "-rn", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
        java = ["java", *JVM_OPTIONS, *(f"-D{key}={value}" for key, value in properties.items())]
        java += ["-cp", setup.classpath.text(with_adapter=setup.binary is not None), "ottla.launcher.Worker"]
        with self.log.open("ab") as log:
            self.jvm = subprocess.Popen(
                [*unshare, *java], cwd=self.folder.name, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log,
                bufsize=0, start_new_session=True,
            )

    def kill(self) -> None:
        """Ends the JVM and its nodes, which are all in its process group."""
        if self.jvm.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.jvm.pid, signal.SIGKILL)

    def close(self) -> None:
        self.kill()
        self.jvm.wait()
        self.folder.cleanup()

    def request(self, class_name: str, tests: list[str] | None) -> Iterator[dict[str, Any]]:
        """The events of running these tests of a class, or of listing the class if `tests` is None."""
        assert self.jvm.stdin
        with contextlib.suppress(BrokenPipeError):
            self.jvm.stdin.write(json.dumps({"className": class_name, "tests": tests}).encode() + b"\n")
        while line := self.read_line():
            event = json.loads(line)
            if event["event"] == "done":
                return
            if event["event"] == "error":
                raise WorkerError(f"{class_name} failed outside of a test: {event['message']}. See {self.log}")
            yield event
        raise WorkerError(f"the JVM died or was stuck in {class_name}. See {self.log}")

    def read_line(self) -> bytes:
        assert self.jvm.stdout
        watchdog = threading.Timer(SILENCE_LIMIT_SECONDS, self.kill)
        watchdog.start()
        try:
            return self.jvm.stdout.readline()
        finally:
            watchdog.cancel()


def list_tests(classpath: Classpath, out: Path, classes: Iterable[str]) -> list[str]:
    """The tests of these classes that start a cluster."""
    with contextlib.closing(Worker(Setup(classpath, out, binary=None), "list")) as worker:
        return sorted(event["test"] for class_name in classes for event in worker.request(class_name, None))


class Pool:
    """Runs tests on several workers. Most tests wait more than they compute, so there can be more than cores."""

    def __init__(self, setup: Setup, tests: Iterable[str]) -> None:
        self.setup = setup
        self.batches: queue.SimpleQueue[list[str]] = queue.SimpleQueue()
        for class_tests in by_class(tests).values():
            for start in range(0, len(class_tests), BATCH_SIZE):
                self.batches.put(class_tests[start:start + BATCH_SIZE])
        #: None says that a thread has ended.
        self.results: queue.SimpleQueue[Result | None] = queue.SimpleQueue()
        self.workers: dict[str, Worker] = {}
        self.stopping = False

    def run(self, size: int) -> Generator[Result]:
        """The results as they arrive. Closing the iterator ends all processes."""
        count = min(size, self.batches.qsize())
        threads = [threading.Thread(target=self.serve, args=(str(number + 1),)) for number in range(count)]
        try:
            for thread in threads:
                thread.start()
            for _ in threads:
                yield from iter(self.results.get, None)
        finally:
            self.stopping = True
            for thread in threads:
                # A thread may just be starting a worker, so this repeats until it has ended.
                while thread.is_alive():
                    for worker in list(self.workers.values()):
                        worker.kill()
                    thread.join(0.2)

    def serve(self, name: str) -> None:
        try:
            with contextlib.suppress(queue.Empty):
                while not self.stopping:
                    self.run_batch(name, self.batches.get_nowait())
        finally:
            if name in self.workers:
                self.workers.pop(name).close()
            self.results.put(None)

    def run_batch(self, name: str, batch: list[str]) -> None:
        if name not in self.workers:
            self.workers[name] = Worker(self.setup, name)
        pending = set(batch)
        try:
            for event in self.workers[name].request(class_of(batch[0]), batch):
                pending.discard(event["test"])
                self.results.put(Result(event["test"], event["outcome"], event["message"], event["seconds"]))
            if pending:
                raise WorkerError(f"JUnit did not run the test. See {self.workers[name].log}")
        except WorkerError as error:
            # If the class failed after its last test, that test carries the error.
            for test in sorted(pending) or batch[-1:]:
                self.results.put(Result(test, ERROR, str(error)))
            self.workers.pop(name).close()
