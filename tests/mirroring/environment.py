"""Restarts a script in the Python that has confluent-kafka, with the other suites' modules on its path."""

import os
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from support.tools import venv

HERE = Path(__file__).resolve().parent
TESTS = HERE.parent
CACHE = TESTS.parent / "target/compat"


def enter() -> None:
    python = venv(CACHE)
    if Path(sys.prefix).resolve() != python.parents[1].resolve():
        os.execv(python, [python, "-u", *sys.argv])
    sys.path += [str(TESTS / name) for name in ("compat", "evidence", "kit")]
