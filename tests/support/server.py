"""A server from any command line, with a reserved port and a directory: a broker under test, Apache Kafka or an object store."""
import socket
import struct
from collections.abc import Callable, Iterable
from pathlib import Path

from support.ports import reserve_port
from support.process import Process
from support.waiting import Waiter

_START = Waiter(120, pause=0.02)


def answers(port: int, host: str = "127.0.0.1") -> bool:
    """Whether an ApiVersions v0 request gets a response without an error."""
    api_versions, correlation_id = 18, 7
    request = struct.pack(">hhih", api_versions, 0, correlation_id, 6) + b"compat"
    try:
        with socket.create_connection((host, port), timeout=2) as connection, connection.makefile("rb") as response:
            connection.sendall(struct.pack(">i", len(request)) + request)
            return response.read(10)[4:] == struct.pack(">ih", correlation_id, 0)
    except OSError:
        return False


class Server(Process):
    """In `command`, `{port}` and `{dir}` stand for its port and directory. It is ready when `probe` accepts the port.

    The log is `DIRECTORY.log`, so that it survives the loss of the directory.
    """

    def __init__(self, command: Iterable[object], directory: Path | str, probe: Callable[[int], bool] = answers) -> None:
        super().__init__(command, f"{Path(directory)}.log")
        self.directory, self.port, self.probe = Path(directory), reserve_port(), probe
        self.directory.mkdir(parents=True, exist_ok=True)

    @property
    def bootstrap(self) -> str:
        return f"127.0.0.1:{self.port}"

    def arguments(self) -> list[str]:
        return [word.format(port=self.port, dir=self.directory) for word in self.command]

    def wait_ready(self, seconds: float | None = None) -> None:
        for _ in _START.attempts(seconds):
            if self.probe(self.port):
                return
            if not self.is_running():
                raise self.error(f"the server exited with {self.process.returncode} before it was ready")
        raise self.error(f"the server was not ready within {seconds or _START.seconds:g} s")
