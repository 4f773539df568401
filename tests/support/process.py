"""A server's process and its log: start, stop, kill and restart. Subclasses say when the server is ready."""
from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import TypeVar

P = TypeVar("P", bound="Process")


class ProcessError(subprocess.SubprocessError):
    """A process did not start or stop. It is no AssertionError, so that no wait retries it."""


class Process:
    """A command, run without a shell. Its output is appended to `log`, or without one goes to this process's own.

    `command` and `log` may be changed, and apply from the next start. With `new_session`, Ctrl-C does not reach it.
    """

    #: Seconds from a signal until the process is killed, or None for no limit.
    stop_seconds: float | None = 60
    #: Whether stdout is a pipe for `wait_ready`.
    reads_stdout = False

    def __init__(self, command: Iterable[object], log: Path | str | None, env: Mapping[str, str] | None = None, *, new_session: bool = False) -> None:
        self.command = [str(word) for word in command]
        self.log, self._has_log = Path(log or os.devnull), log is not None
        self._env, self._new_session = env, new_session
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def process(self) -> subprocess.Popen[bytes]:
        if self._process is None:
            raise ProcessError(f"never started: {' '.join(self.arguments())}")
        return self._process

    @property
    def pid(self) -> int:
        return self.process.pid

    def arguments(self) -> list[str]:
        return self.command

    def spawn(self) -> None:
        """Starts the process without waiting until it is ready."""
        arguments = self.arguments()
        # With this option, Ottla exits when its stdin closes.
        stdin = subprocess.PIPE if "--exit-with-parent" in arguments else subprocess.DEVNULL
        with self.log.open("ab") as file:
            log = file if self._has_log else None
            self._process = subprocess.Popen(arguments, stdin=stdin, stdout=subprocess.PIPE if self.reads_stdout else log, stderr=log,
                                             env=self._env, start_new_session=self._new_session)

    def wait_ready(self, seconds: float | None = None) -> None:
        """A plain process is ready at once."""

    def start(self: P, seconds: float | None = None) -> P:
        start_all([self], seconds)
        return self

    def is_running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def send_signal(self, how: signal.Signals) -> None:
        if self.is_running():
            self.process.send_signal(how)

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        stop_all([self], how)

    def kill(self) -> None:
        self.stop(signal.SIGKILL)

    def restart(self) -> None:
        self.stop()
        self.start()

    def log_tail(self, characters: int = 2000) -> str:
        return self.log.read_text(errors="replace")[-characters:]

    def error(self, problem: str) -> ProcessError:
        return ProcessError(f"{problem}: {' '.join(self.arguments())}\n{self.log_tail()}")

    def __enter__(self: P) -> P:
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.stop()


def start_all(processes: Iterable[Process], seconds: float | None = None) -> None:
    """Spawns all before it waits for each, because the nodes of a cluster wait for each other. A failure kills them all."""
    group = list(processes)
    try:
        for one in group:
            one.spawn()
        for one in group:
            one.wait_ready(seconds)
    except BaseException:
        stop_all(group, signal.SIGKILL)
        raise


def stop_all(processes: Iterable[Process], how: signal.Signals = signal.SIGTERM, *, must_exit: bool = False) -> None:
    """Signals all that run, then waits for each. One that exceeds its `stop_seconds` is killed, which is an error with `must_exit`."""
    running, late = [one for one in processes if one.is_running()], []
    for one in running:
        one.send_signal(how)
        if how != signal.SIGKILL:
            # A paused process handles no other signal.
            one.send_signal(signal.SIGCONT)
    for one in running:
        try:
            one.process.wait(one.stop_seconds)
        except subprocess.TimeoutExpired:
            late.append(one)
            one.process.kill()
            one.process.wait()
    if late and must_exit:
        raise late[0].error(f"no exit within {late[0].stop_seconds} s of {how.name}")
