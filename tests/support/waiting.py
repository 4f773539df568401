"""Polling until a condition holds. A suite with other limits makes its own `Waiter`."""
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TypeVar

T = TypeVar("T")
#: What is waited for. A function is called only after a timeout, so it can report the final state.
Description = str | Callable[[], str]


class WaitTimeoutError(AssertionError):
    """A condition did not come true in time. Runners treat it as any failed assertion."""


@dataclass(frozen=True)
class Waiter:
    """Every method makes at least one attempt, and takes a timeout that replaces `seconds`."""

    seconds: float = 60
    #: Seconds between attempts. By default they grow, so that a short wait ends soon and a long one costs little CPU time.
    pause: float | None = None
    #: The exceptions that mean "not yet". Any other ends the wait.
    retry_on: tuple[type[Exception], ...] = ()

    def attempts(self, seconds: float | None = None) -> Iterator[None]:
        """Yields before each attempt, until the timeout."""
        began = time.monotonic()
        yield
        while (waited := time.monotonic() - began) <= self._timeout(seconds):
            time.sleep(min(0.5, 0.02 + waited / 10) if self.pause is None else self.pause)
            yield

    def until(self, what: Description, condition: Callable[[], T | None], seconds: float | None = None) -> T:
        """Returns the condition's first true value."""
        last = ""
        for _ in self.attempts(seconds):
            try:
                if value := condition():
                    return value
                last = ""
            except self.retry_on as error:
                last = f": {error}"
        raise self._timed_out(what, last, seconds)

    def until_equal(self, what: Description, read: Callable[[], object], expected: object, seconds: float | None = None) -> None:
        last = ""
        for _ in self.attempts(seconds):
            try:
                if (found := read()) == expected:
                    return
                last = repr(found)
            except self.retry_on as error:
                last = str(error)
        raise self._timed_out(what, f": expected {expected!r}, found {last}", seconds)

    def holds(self, condition: Callable[[], object], seconds: float | None = None) -> bool:
        """Whether the condition comes true in time."""
        for _ in self.attempts(seconds):
            try:
                if condition():
                    return True
            except self.retry_on:
                continue
        return False

    def retry(self, action: Callable[[], T], seconds: float | None = None) -> T:
        """Returns the result of the first attempt that raises nothing, even a false one. A timeout raises the last attempt's exception."""
        for _ in self.attempts(seconds):
            try:
                return action()
            except self.retry_on as error:
                last = error
        raise last

    def _timeout(self, seconds: float | None) -> float:
        return self.seconds if seconds is None else seconds

    def _timed_out(self, what: Description, detail: str, seconds: float | None) -> WaitTimeoutError:
        return WaitTimeoutError(f"waited {self._timeout(seconds):g} s for {what() if callable(what) else what}{detail}")


until = Waiter().until
