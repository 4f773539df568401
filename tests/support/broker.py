"""One process of Ottla, which is ready when it prints its addresses."""
import json
import select
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from support.ports import reserve_port
from support.process import Process

Settings = Mapping[str, object]


def set_options(settings: Settings) -> list[str]:
    """The `--set` options for these settings, without those that are None."""
    return [word for key, value in settings.items() if value is not None for word in ("--set", f"{key}={value}")]


class OttlaProcess(Process):
    """Any command line that runs Ottla with `--print json`. Its start has no timeout by default, because benchmarks recover large logs."""

    reads_stdout = True
    #: The JSON line of the last start.
    ready_line: dict[str, Any]

    @property
    def bootstrap(self) -> str:
        return str(self.ready_line["bootstrap"])

    @property
    def pid(self) -> int:
        """The broker's own, also under a program such as strace."""
        return int(self.ready_line["pid"])

    def wait_ready(self, seconds: float | None = None) -> None:
        stdout = self.process.stdout
        assert stdout
        # Unlike select(), poll() takes descriptors above 1023.
        poller = select.poll()
        poller.register(stdout, select.POLLIN)
        if not poller.poll(None if seconds is None else seconds * 1000):
            raise self.error(f"ottla was not ready within {seconds} s")
        if not (line := stdout.readline()):
            raise self.error(f"ottla exited with {self.process.wait(self.stop_seconds)} before it was ready")
        self.ready_line = json.loads(line)


class Ottla(OttlaProcess):
    """`ottla serve` on a port of 127.0.0.1, with its data in `folder` and its log in `FOLDER.log`.

    A setting of None leaves the broker's default. `prefix` may enter a network namespace.
    """

    def __init__(self, binary: Path | str, folder: Path | str, settings: Settings, port: int | None = None, prefix: Iterable[object] = ()) -> None:
        self.port = port or reserve_port()
        address = f"PLAINTEXT://127.0.0.1:{self.port}"
        own = {"listeners": address, "advertised.listeners": address, "log.dirs": folder, "ottla.http.listener": "", **settings}
        super().__init__([*prefix, binary, "serve", "--print", "json", *set_options(own)], f"{folder}.log")


class OttlaDev(OttlaProcess):
    """`ottla dev` on ports that the kernel picks. It prints only errors, on this process's stderr, and exits with this process."""

    def __init__(self, binary: Path | str, *options: object) -> None:
        super().__init__([binary, "dev", "--port", 0, "--print", "json", "--exit-with-parent", "--log", "error", *options], None)
