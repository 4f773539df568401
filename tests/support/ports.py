"""TCP ports on 127.0.0.1 for servers that must know their port before they start."""
import socket
import sys

_reservations: list[socket.socket] = []


def reserve_port() -> int:
    """A port that the kernel assigns to no other socket until this process exits or calls exec.

    A released port could be taken before the server binds it, or while the server restarts. So it stays bound without
    listening, and a server that sets SO_REUSEADDR can listen on it. Only Linux allows that; elsewhere it is released.
    """
    reservation = socket.socket()
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("127.0.0.1", 0))
    port: int = reservation.getsockname()[1]
    if sys.platform == "linux":
        _reservations.append(reservation)
    else:
        reservation.close()
    return port


def listens(port: int) -> bool:
    with socket.socket() as probe:
        probe.settimeout(2)
        return probe.connect_ex(("127.0.0.1", port)) == 0
