"""A consumer that does with records what `curl -o /dev/null` does with an object: it takes them off the socket.

Owns: Fetch, one at a time, with the sizes that Java's consumer and librdkafka ask for. Never: looks into a batch.
"""
import socket
import struct

PARTITION_BYTES = 1 << 20
# Before a batch's length begins to count, and where the offset of its last record stands.
LOG_OVERHEAD, LAST_DELTA = 12, 23


def _fill(door: socket.socket, room: memoryview) -> None:
    while room:
        came = door.recv_into(room, 0, socket.MSG_WAITALL)
        if not came:
            raise ConnectionError("the broker closed the connection")
        room = room[came:]


def consume(bootstrap: str, topic: str, end: int) -> int:
    """Reads partition 0 from its beginning up to an offset; gives the bytes of its batches."""
    host, port = bootstrap.rsplit(":", 1)
    name, room = struct.pack(">h", len(topic)) + topic.encode(), memoryview(bytearray(8 * PARTITION_BYTES))
    offset = total = 0
    with socket.create_connection((host, int(port))) as door:
        door.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while offset < end:
            request = struct.pack(">hhihiiiibi", 1, 4, 7, -1, -1, 500, 1, 50 << 20, 0, 1) + name + struct.pack(">iiqi", 1, 0, offset, PARTITION_BYTES)
            door.sendall(struct.pack(">i", len(request)) + request)
            _fill(door, room[:4])
            (size,) = struct.unpack_from(">i", room)
            _fill(door, room[:size])
            # Behind the correlation id, the throttle time, the topic and the partition's number.
            at = 12 + len(name) + 8
            error, _, _, aborted, _ = struct.unpack_from(">hqqii", room, at)
            assert error == 0 and aborted <= 0, f"error {error} at offset {offset}"
            at += 26
            while at + LOG_OVERHEAD <= size and offset < end:
                base, length = struct.unpack_from(">qi", room, at)
                if at + LOG_OVERHEAD + length > size:
                    break
                assert base == offset, f"a batch begins at {base}, not at {offset}"
                offset += struct.unpack_from(">i", room, at + LAST_DELTA)[0] + 1
                at += LOG_OVERHEAD + length
                total += LOG_OVERHEAD + length
    return total
