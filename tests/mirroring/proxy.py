"""A TCP proxy on loopback: an address that can be slow, lose responses, go down, or switch to another cluster."""

import collections
import contextlib
import queue
import socket
import threading
import time


class Proxy:
    def __init__(self, target: int) -> None:
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        self.home, self.lock = target, threading.Lock()
        self.sockets: set[socket.socket] = set()
        self.switch(target)
        threading.Thread(target=self.accept, daemon=True).start()

    def switch(self, target: int | None) -> None:
        """Closes all connections and ends all faults. New connections go to this port, or are closed."""
        with self.lock:
            self.target = target
            for connection in self.sockets:
                shut(connection)
            self.latency, self.drops_responses = 0.0, False
            #: The plaintext requests by API key.
            self.requests: collections.Counter[int] = collections.Counter()

    def close(self) -> None:
        self.switch(None)
        shut(self.listener)
        self.listener.close()

    def accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        with client, socket.socket() as server:
            with self.lock:
                if self.target is None or server.connect_ex(("127.0.0.1", self.target)):
                    return
                self.sockets |= {client, server}
            for connection in (client, server):
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            requests: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()
            threads = [threading.Thread(target=send_when_due, args=(requests, server)), threading.Thread(target=self.respond, args=(server, client))]
            for thread in threads:
                thread.start()
            with contextlib.suppress(OSError):
                unread = b""
                while data := client.recv(1 << 18):
                    requests.put((time.monotonic() + self.latency, data))
                    unread = self.count(unread + data)
            requests.put((0, b""))
            for thread in threads:
                thread.join()
            with self.lock:
                self.sockets -= {client, server}

    def count(self, data: bytes) -> bytes:
        """Returns what follows the whole frames."""
        while len(data) >= (end := 4 + int.from_bytes(data[:4], "big")):
            self.requests[int.from_bytes(data[4:6], "big")] += 1
            data = data[end:]
        return data

    def respond(self, server: socket.socket, client: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := server.recv(1 << 18):
                if not self.drops_responses:
                    client.sendall(data)
        shut(client)


def send_when_due(requests: queue.SimpleQueue[tuple[float, bytes]], server: socket.socket) -> None:
    with contextlib.suppress(OSError):
        for due, data in iter(requests.get, (0, b"")):
            time.sleep(max(0, due - time.monotonic()))
            server.sendall(data)
    shut(server)


def shut(connection: socket.socket) -> None:
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
