"""Assertions, and waiting for a condition."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")
#: Seconds. Only a failing case waits this long.
TIMEOUT = 60


def same(got: T, expected: T, what: str) -> bool:
    if got == expected:
        return True
    if isinstance(got, list) and isinstance(expected, list):
        at = next((n for n, (a, b) in enumerate(zip(got, expected, strict=False)) if a != b), min(len(got), len(expected)))
        raise AssertionError(f"{what}: {len(got)} items, expected {len(expected)}; from item {at}: {got[at:at + 3]!s:.600}, not {expected[at:at + 3]!s:.600}")
    raise AssertionError(f"{what}: {got!s:.1000}, expected {expected!s:.1000}")


def contains(text: str, part: str) -> bool:
    assert part in text, f"{part!r} is not in: {text:.1500}"
    return True


def until(what: str, condition: Callable[[], T | None], seconds: float = TIMEOUT) -> T:
    """The condition's first true value. A failed assertion or connection counts as false."""
    began = time.monotonic()
    while True:
        try:
            if value := condition():
                return value
            last = repr(value)
        except (AssertionError, OSError) as error:
            last = str(error)
        waited = time.monotonic() - began
        if waited > seconds:
            raise AssertionError(f"waited {seconds} s for {what}: {last}")
        time.sleep(min(0.5, 0.02 + waited / 10))


def becomes(read: Callable[[], T], expected: T, what: str, seconds: float = TIMEOUT) -> None:
    until(what, lambda: same(read(), expected, "got"), seconds)
