"""A server on this machine as if it were a cloud's: it takes a while to begin, and one connection brings only so much.

Owns: a relay on 127.0.0.1 that holds bytes back. Never: looks at them, or changes one.
"""
import contextlib
import socket
import threading
import time
from collections.abc import Iterator

FIRST_BYTE_SECONDS, BYTES_A_SECOND = 0.03, 100e6


def _pass_on(source: socket.socket, to: socket.socket, is_answer: bool) -> None:
    room, due = memoryview(bytearray(1 << 18)), 0.0
    with contextlib.suppress(OSError):
        while came := source.recv_into(room):
            if is_answer:
                # What a sleep took too long is made up for; a connection that rested has saved nothing.
                due = max(due, time.monotonic() - 0.01) + came / BYTES_A_SECOND
            else:
                due = time.monotonic() + FIRST_BYTE_SECONDS
            time.sleep(max(0.0, due - time.monotonic()))
            to.sendall(room[:came])
    with contextlib.suppress(OSError):
        to.shutdown(socket.SHUT_RDWR)
    source.close()


@contextlib.contextmanager
def far(port: int) -> Iterator[str]:
    """The address at which the server of this port is far away. For requests that are short: each read of one is held back."""
    def accept() -> None:
        with contextlib.suppress(OSError):
            while True:
                client, server = door.accept()[0], socket.create_connection(("127.0.0.1", port))
                for source, to in ((client, server), (server, client)):
                    to.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=_pass_on, args=(source, to, source is server), daemon=True).start()
    with socket.create_server(("127.0.0.1", 0)) as door:
        threading.Thread(target=accept, daemon=True).start()
        yield f"127.0.0.1:{door.getsockname()[1]}"
