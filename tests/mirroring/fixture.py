"""What one run of a case owns: its names on the shared Kafka, its folder and its processes."""

import contextlib
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from checks import TIMEOUT, same
from cluster_client import Settings
from destination import Ottla
from source import Kafka, OldKafka


@dataclass
class Program:
    process: subprocess.Popen[bytes]
    output: Path

    def lines(self) -> list[str]:
        return self.output.read_text().splitlines()

    def finish(self) -> list[str]:
        same(self.process.wait(2 * TIMEOUT), 0, f"the exit code of {self.output.stem}")
        return self.lines()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


@dataclass
class Run:
    stack: contextlib.ExitStack
    binary: Path
    folder: Path
    replicas: int

    def name(self, name: str) -> str:
        """The name of a topic, group or user that no other case has."""
        return f"{self.folder.name}.{name}"

    def ottla(self, settings: Settings | None = None) -> Ottla:
        return Ottla(self.stack, self.binary, self.folder, self.replicas, {"ottla.mirror.sync.interval.ms": 500, **(settings or {})})

    def mirror(self, kafka: Kafka | OldKafka, *options: object, proxied: bool = False, settings: Settings | None = None) -> Ottla:
        """A new cluster that mirrors this case's topics and groups."""
        ottla = self.ottla(settings)
        ottla.connect({"bootstrap.servers": kafka.proxied if proxied else kafka.bootstrap})
        ottla.mirror("create", "--topics", self.name("*"), "--groups", self.name("*"), "--no-acls", "--no-quotas", *options)
        return ottla

    def start(self, name: str, command: Sequence[object]) -> Program:
        path = self.folder / f"{name}.out"
        with path.open("w") as output, path.with_suffix(".log").open("a") as log:
            process = subprocess.Popen([str(word) for word in command], stdin=subprocess.DEVNULL, stdout=output, stderr=log)
        program = Program(process, path)
        self.stack.callback(program.kill)
        return program
