"""Shortens the files of a failed test for the run's output, which is often all that remains of a CI run."""
from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

#: A run with many failures has a common cause, which the first ones show.
TESTS_MAX = 3
LINES_MAX = 15
LINE_LENGTH_MAX = 240


def log_folder(out: Path, test: str) -> Path:
    """The folder that `RunningTest.logs` gives a test."""
    return out / "logs" / re.sub(r"[^\w.#=-]+", "_", test, flags=re.ASCII)


def of_test(out: Path, test: str) -> Iterator[str]:
    """The test's own frames of the stack trace, and the end of each node's log."""
    folder = log_folder(out, test)
    for file in [*folder.glob("trace"), *sorted(folder.glob("node-*.log"))]:
        lines = file.read_text(errors="replace").splitlines()
        if file.name == "trace":
            lines = [line for line in lines if re.match(r"\s+at (org\.apache\.|unit\.|integration\.)?kafka\.", line)][:LINES_MAX]
        yield f"{file}:"
        yield from (f"    {line.strip()[:LINE_LENGTH_MAX]}" for line in lines[-LINES_MAX:])
