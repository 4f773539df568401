"""Restarts a script in the Python that has confluent-kafka, with the other suites' modules on its path."""

import os
import runpy
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
TESTS = HERE.parent
CACHE = TESTS.parent / "target/compat"


def enter() -> None:
    python = runpy.run_path(str(TESTS / "compat/broker.py"))["venv"](CACHE)
    if Path(sys.prefix).resolve() != python.parents[1].resolve():
        os.execv(python, [python, "-u", *sys.argv])
    sys.path += [str(TESTS / name) for name in ("compat", "evidence", "kit")]
