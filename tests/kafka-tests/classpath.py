"""Downloads Kafka's jars, compiles the launcher and the adapter, and caches both between runs."""
from __future__ import annotations

import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
import zipfile
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
POM = HERE / "pom.xml"
CACHE = Path.home() / ".cache/ottla-tests/kafka-tests"
#: These JVMs are short-lived or mostly wait, so the optimizing compiler and parallel collectors only cost CPU.
FRUGAL_JVM = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]


@dataclass(frozen=True)
class Classpath:
    jars: Path
    launcher: Path
    adapter: Path
    #: A folder of further compiled test classes.
    extra: Path | None

    def text(self, with_adapter: bool) -> str:
        """Our classes come first, so that they replace Kafka's classes of the same names."""
        adapter = self.adapter if with_adapter else None
        entries = [adapter, self.launcher, HERE / "launcher/resources", self.extra, self.jars / "*"]
        return os.pathsep.join(str(entry) for entry in entries if entry)

    def maven_classes(self) -> list[str]:
        files: list[str] = []
        for jar in self.jars.glob("*-test.jar"):
            with zipfile.ZipFile(jar) as archive:
                files += archive.namelist()
        return test_classes(files)

    def extra_classes(self) -> list[str]:
        folder = self.extra
        return test_classes(str(file.relative_to(folder)) for file in folder.rglob("*.class")) if folder else []


def test_classes(files: Iterable[str]) -> list[str]:
    """The classes that may have tests, nested ones too. The launcher finds out which of them start a cluster."""
    names = (file.removesuffix(".class").replace("/", ".") for file in files if file.endswith(".class"))
    return sorted(name for name in names if re.search(r"Test\w*$", name))


def kafka_version() -> str:
    return POM.read_text().partition("<kafka.version>")[2].partition("<")[0]


def digest(files: Iterable[Path]) -> str:
    return hashlib.sha256(b"".join(file.read_bytes() for file in files)).hexdigest()[:12]


def cached(name: str, inputs: Iterable[Path], fill: Callable[[Path], object]) -> Path:
    """A folder of the cache, named after its inputs. It appears only when complete, so runs can share the cache."""
    folder = CACHE / f"{name}-{digest(inputs)}"
    if not folder.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=CACHE) as work:
            fill(Path(work, name))
            try:
                Path(work, name).rename(folder)
            except OSError:
                if not folder.exists():
                    raise
    return folder


def download(target: Path) -> None:
    # Maven gets a copy of the file, so that it writes nothing into the checkout.
    pom = shutil.copy(POM, target.parent)
    command = ["mvn", "-q", "-B", "-f", pom, "dependency:copy-dependencies", f"-DoutputDirectory={target}"]
    # Even with -B, Maven prints colour codes, and standard output may be a list of tests.
    subprocess.run(command, check=True, stdout=sys.stderr)


def compile_java(sources: list[Path], classpath: list[Path], target: Path) -> None:
    options = [*(f"-J{option}" for option in FRUGAL_JVM), "-proc:none", "-nowarn", "-encoding", "UTF-8"]
    subprocess.run(["javac", *options, "-cp", os.pathsep.join(map(str, classpath)), "-d", target, *sources], check=True)


def prepare(extra: Path | None) -> Classpath:
    launcher_sources = sorted((HERE / "launcher").rglob("*.java"))
    adapter_sources = sorted((HERE / "adapter").rglob("*.java"))
    jars = cached("jars", [POM], download)
    launcher = cached(
        "launcher", [POM, *launcher_sources], lambda target: compile_java(launcher_sources, [jars / "*"], target)
    )
    adapter = cached(
        "adapter",
        [POM, *launcher_sources, *adapter_sources],
        lambda target: compile_java(adapter_sources, [launcher, jars / "*"], target),
    )
    return Classpath(jars, launcher, adapter, extra)
