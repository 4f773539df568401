"""Runs commands for `fleet`, `degraded` and `operations`, and builds their programs in the kit's cache."""
import os
import subprocess
from pathlib import Path

KIT = Path(__file__).resolve().parent


def run(*command: object, cwd: Path | None = None) -> str:
    return subprocess.run(list(map(str, command)), cwd=cwd, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def program(name: str) -> Path:
    folder = Path(os.environ.get("KIT_CACHE", Path.home() / ".cache/kafka-kit")) / "programs"
    folder.mkdir(parents=True, exist_ok=True)
    return folder / name


def build_load(name: str) -> None:
    run("go", "build", "-buildvcs=false", "-o", program(name), cwd=KIT / "loads" / name)
