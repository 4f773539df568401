"""Assertions, and waiting for a condition."""

from collections.abc import Callable

from support.waiting import Waiter

#: Seconds. Only a failing case waits this long.
TIMEOUT = 60
#: A failed assertion or connection counts as false.
until = Waiter(TIMEOUT, retry_on=(AssertionError, OSError)).until


def same[T](got: T, expected: T, what: str) -> bool:
    if got == expected:
        return True
    if isinstance(got, list) and isinstance(expected, list):
        at = next((n for n, (a, b) in enumerate(zip(got, expected, strict=False)) if a != b), min(len(got), len(expected)))
        raise AssertionError(f"{what}: {len(got)} items, expected {len(expected)}; from item {at}: {got[at:at + 3]!s:.600}, not {expected[at:at + 3]!s:.600}")
    raise AssertionError(f"{what}: {got!s:.1000}, expected {expected!s:.1000}")


def contains(text: str, part: str) -> bool:
    assert part in text, f"{part!r} is not in: {text:.1500}"
    return True


def becomes[T](read: Callable[[], T], expected: T, what: str, seconds: float = TIMEOUT) -> None:
    until(what, lambda: same(read(), expected, "got"), seconds)
