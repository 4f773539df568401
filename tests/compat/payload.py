"""Record values that say where they belong: `@topic/partition/sequence/`, padded with dots to one size.

Workloads write these and check each one that they read, so that a record delivered under another topic or partition is noticed.
"""
from pathlib import Path

#: The first line of a client script that is run with `python -c`.
IMPORT = f"import sys; sys.path.insert(0, {str(Path(__file__).resolve().parent)!r}); import payload\n"


def value(topic: str, partition: int, sequence: int, size: int = 40) -> bytes:
    return f"@{topic}/{partition}/{sequence:08}/".encode().ljust(size, b".")


def check(topic: str | None, partition: int | None, read: bytes | None) -> int:
    """The sequence of a value that was read from this partition. Raises if it belongs elsewhere or is damaged."""
    read = read or b""
    fields = read.split(b"/")
    sequence = int(fields[2]) if len(fields) == 4 and fields[2].isdigit() else 0
    if topic is None or partition is None or read != value(topic, partition, sequence, len(read)):
        raise AssertionError(f"{topic}-{partition} returned a record that is not its own: {read[:80]!r}")
    return sequence
