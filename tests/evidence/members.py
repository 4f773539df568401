"""Members of groups of the consumer protocol (KIP-848), thousands in one process: joining, heartbeats, and taking what they are given.

Owns their side of ConsumerGroupHeartbeat. Never reads a record, or judges.
"""
import asyncio, random, resource, struct, time, uuid

HEARTBEAT, VERSION = 68, 1
FIND_COORDINATOR, FIND_VERSION = 10, 4
# Coordinators that load, are not there yet, or are about to take over.
PASSING, PAUSE = {14, 15, 16}, 0.1


def text(value):
    """A compact string; None is null."""
    return b"\0" if value is None else varint(len(value) + 1) + value.encode()


def varint(number):
    out = bytearray()
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*out, number])


class Reader:
    def __init__(self, data):
        self.data, self.at = data, 0

    def take(self, form):
        values = struct.unpack_from(form, self.data, self.at)
        self.at += struct.calcsize(form)
        return values[0]

    def varint(self):
        number = shift = 0
        while True:
            byte = self.take(">B")
            number |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return number

    def text(self):
        length = self.varint() - 1
        self.at += max(length, 0)
        return None if length < 0 else self.data[self.at - length:self.at].decode()

    def tags(self):
        for _ in range(self.varint()):
            self.varint()
            self.at += self.varint()


def frame(api, version, body):
    body = struct.pack(">hhih", api, version, 1, -1) + b"\0" + body
    return struct.pack(">i", len(body)) + body


async def receive(reader):
    """An answer, from behind its correlation id and tags on."""
    length, = struct.unpack(">i", await reader.readexactly(4))
    answer = Reader(await reader.readexactly(length))
    answer.take(">i")
    answer.tags()
    return answer


async def coordinated(host, port, group):
    """Until a group has a coordinator: whoever asks first has its topic made."""
    reader, writer = await asyncio.open_connection(host, port)
    code = None
    while code != 0:
        writer.write(frame(FIND_COORDINATOR, FIND_VERSION, b"\0" + varint(2) + text(group) + b"\0"))
        answer = await receive(reader)
        answer.take(">i")
        answer.varint(), answer.text(), answer.take(">i"), answer.text(), answer.take(">i")
        code = answer.take(">h")
        await asyncio.sleep(PAUSE if code else 0)
    writer.close()


class Member:
    def __init__(self, group, topic):
        self.group, self.topic, self.id = group, topic, str(uuid.uuid4())
        self.epoch, self.owned, self.interval, self.has_to_tell = 0, set(), 5.0, True
        self.error = None
        # Part of an interval by which the next heartbeat comes sooner, once.
        self.sooner = 0.0

    def request(self):
        joins = self.epoch == 0
        topics = varint(2) + text(self.topic) if joins else b"\0"
        by_id = {}
        for topic, partition in sorted(self.owned):
            by_id.setdefault(topic, []).append(partition)
        owned = varint(len(by_id) + 1) + b"".join(
            topic + varint(len(of) + 1) + struct.pack(f">{len(of)}i", *of) + b"\0" for topic, of in by_id.items())
        body = (text(self.group) + text(self.id) + struct.pack(">i", self.epoch) + text(None) + text(None)
                + struct.pack(">i", 300_000 if joins else -1) + topics + text(None) + text(None)
                + (owned if joins or self.has_to_tell else b"\0") + b"\0")
        self.has_to_tell = False
        return frame(HEARTBEAT, VERSION, body)

    def hear(self, of):
        """Takes an answer, and gives the seconds until the next heartbeat."""
        of.take(">i")
        code, message = of.take(">h"), of.text()
        if code in PASSING:
            self.has_to_tell = True
            return PAUSE
        if code:
            self.error = f"{code} {message}"
            return 0
        of.text()
        self.epoch, self.interval = of.take(">i"), of.take(">i") / 1000
        if of.take(">b") >= 0:
            owned = set()
            for _ in range(of.varint() - 1):
                topic, of.at = of.data[of.at:of.at + 16], of.at + 16
                owned |= {(topic, of.take(">i")) for _ in range(of.varint() - 1)}
                of.tags()
            if owned != self.owned:
                self.owned, self.has_to_tell = owned, True
        sooner, self.sooner = self.sooner, 0.0
        return 0 if self.has_to_tell else self.interval * (1 - sooner)

    async def live(self, host, port):
        """One connection each, as clients have; what is new is confirmed at once."""
        while self.error is None:
            try:
                reader, writer = await asyncio.open_connection(host, port)
                while self.error is None:
                    writer.write(self.request())
                    await asyncio.sleep(self.hear(await receive(reader)))
            except (ConnectionResetError, TimeoutError):
                # Thousands at once are more than the queue of Kafka's listener holds. Clients try again.
                if self.epoch != 0:
                    raise
                await asyncio.sleep(PAUSE)


def room_for(connections):
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(most, connections + 1000) if most > 0 else connections + 1000, most))


def is_stable(members, partitions):
    """Whether a group's members have every partition, each once, in one epoch."""
    held = [of for member in members for of in member.owned]
    return len(held) == len(set(held)) == partitions and len({member.epoch for member in members}) == 1 \
        and not any(member.has_to_tell for member in members)


def nothing_new(interval_ms: int) -> bytes:
    """The frame that tells a member to stay as it is."""
    body = struct.pack(">iBih", 1, 0, 0, 0) + text(None) + text(str(uuid.uuid4())) + struct.pack(">iibB", 1, interval_ms, -1, 0)
    return struct.pack(">i", len(body)) + body


async def start(bootstrap, groups, topic, is_broker=True):
    """Starts all members at once; `groups` has the number of members of each group by its name."""
    room_for(sum(groups.values()))
    host, port = bootstrap.split(",")[0].rsplit(":", 1)
    if is_broker:
        await coordinated(host, int(port), next(iter(groups)))
    members = {group: [Member(group, topic) for _ in range(count)] for group, count in groups.items()}
    lives = [asyncio.create_task(member.live(host, int(port))) for of in members.values() for member in of]
    return members, lives


async def until_stable(members, lives, partitions, limit):
    """Seconds until every group is stable; the first error of a member ends it."""
    began = time.monotonic()
    while not all(is_stable(of, partitions) for of in members.values()):
        ended = next((life for life in lives if life.done()), None)
        if ended or time.monotonic() > began + limit:
            errors = {member.error for of in members.values() for member in of if member.error}
            raise SystemExit(f"the groups are not stable after {time.monotonic() - began:.0f} s: {errors or (ended and ended.exception())}")
        await asyncio.sleep(0.01)
    return time.monotonic() - began


def scatter(members: dict[str, list[Member]]) -> None:
    """Has heartbeats come evenly, as those of programs do that did not start together."""
    dice = random.Random(1)
    for member in (member for of in members.values() for member in of):
        member.sooner = dice.random()


async def end(lives):
    for life in lives:
        life.cancel()
    await asyncio.gather(*lives, return_exceptions=True)
