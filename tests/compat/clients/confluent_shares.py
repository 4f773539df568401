"""The scripted share consumer of confluent-kafka (librdkafka, KIP-932). Usage: confluent_shares.py BOOTSTRAP [CASE...]"""
import sys, time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import AcknowledgeType, Message, Producer, ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic
from check import run, same, unique

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
import payload  # noqa: E402

BOOTSTRAP = sys.argv[1]
LIMIT = 60


def send_jobs(topic: str, partitions: int, count: int) -> list[str]:
    """Sends payloads to all partitions in turn, and returns them."""
    producer = Producer({"bootstrap.servers": BOOTSTRAP, "batch.num.messages": 10})
    jobs = [payload.value(topic, number % partitions, number) for number in range(count)]
    for number, job in enumerate(jobs):
        producer.produce(topic, job, partition=number % partitions)
    same(producer.flush(LIMIT), 0, "unsent records")
    return [job.decode() for job in jobs]


def text(record: Message) -> str:
    return (record.value() or b"").decode()


def send(topic: str, values: list[str]) -> None:
    producer = Producer({"bootstrap.servers": BOOTSTRAP, "batch.num.messages": 10})
    for value in values:
        producer.produce(topic, value, value)
    same(producer.flush(LIMIT), 0, "unsent records")


def new_queue(partitions: int, values: list[str], settings: dict[str, str]) -> tuple[str, str]:
    """A topic with these records, and a group that begins with the first of them."""
    admin, topic, group = AdminClient({"bootstrap.servers": BOOTSTRAP}), unique("cs-jobs"), unique("cs-workers")
    admin.create_topics([NewTopic(topic, partitions, 1)])[topic].result(LIMIT)
    entries = [ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET) for key, value in (settings | {"share.auto.offset.reset": "earliest"}).items()]
    for done in admin.incremental_alter_configs([ConfigResource("group", group, incremental_configs=entries)]).values():
        done.result(LIMIT)
    send(topic, values)
    return topic, group


def worker(topic: str, group: str, mode: str = "explicit") -> ShareConsumer:
    member = ShareConsumer({"bootstrap.servers": BOOTSTRAP, "group.id": group, "share.acknowledgement.mode": mode})
    member.subscribe([topic])
    return member


def work(members: list[ShareConsumer], count: int, verdict: Callable[[Message], AcknowledgeType] | None) -> list[tuple[str, int | None]]:
    """So many deliveries, each with its number. Without a verdict the client accepts by itself."""
    got: list[tuple[str, int | None]] = []
    deadline = time.monotonic() + LIMIT
    while len(got) < count:
        assert time.monotonic() < deadline, f"{len(got)} of {count} deliveries came"
        for member in members:
            for record in member.poll(0.2):
                assert record.error() is None, record.error()
                if text(record).startswith("@"):
                    payload.check(record.topic(), record.partition(), record.value())
                got.append((text(record), record.delivery_count()))
                if verdict:
                    member.acknowledge(record, verdict(record))
            same([error for error in member.commit_sync(LIMIT).values() if error], [], "errors of a commit")
    return got


def nothing_is_left(topic: str, group: str) -> None:
    """Whatever the group had left would come before a new record."""
    send(topic, ["last"])
    with worker(topic, group, "implicit") as member:
        same(work([member], 1, None), [("last", 1)], "what the next member gets")


def queue() -> None:
    topic, group = new_queue(3, [], {})
    jobs = send_jobs(topic, 3, 300)
    with worker(topic, group) as one, worker(topic, group) as other:
        got = work([one, other], 300, lambda _: AcknowledgeType.ACCEPT)
    same(sorted(got), sorted((job, 1) for job in jobs), "deliveries")
    nothing_is_left(topic, group)


def deliveries() -> None:
    topic, group = new_queue(1, ["good", "bad", "never"], {"share.delivery.count.limit": "3"})
    verdicts = {"good": AcknowledgeType.ACCEPT, "bad": AcknowledgeType.REJECT, "never": AcknowledgeType.RELEASE}
    with worker(topic, group) as member:
        got = work([member], 5, lambda record: verdicts[text(record)])
    same(Counter(got), Counter([("good", 1), ("bad", 1), ("never", 1), ("never", 2), ("never", 3)]), "deliveries")
    nothing_is_left(topic, group)


def implicit() -> None:
    topic, group = new_queue(1, [], {})
    jobs = send_jobs(topic, 1, 50)
    with worker(topic, group, "implicit") as member:
        same(work([member], 50, None), [(job, 1) for job in jobs], "deliveries")
    nothing_is_left(topic, group)


def several_topics() -> None:
    """Batches of one size, above 1 KiB, in four topics: a ShareFetch response must not mix them up."""
    first, group = new_queue(1, [], {})
    topics = [first, *(unique("cs-jobs") for _ in range(3))]
    admin, producer = AdminClient({"bootstrap.servers": BOOTSTRAP}), Producer({"bootstrap.servers": BOOTSTRAP})
    for created in admin.create_topics([NewTopic(topic, 1, 1) for topic in topics[1:]]).values():
        created.result(LIMIT)
    with ShareConsumer({"bootstrap.servers": BOOTSTRAP, "group.id": group}) as member:
        member.subscribe(topics)
        for sequence in range(8):
            values = {topic: payload.value(topic, 0, sequence, 2000) for topic in topics}
            for topic, value in values.items():
                producer.produce(topic, value)
            same(producer.flush(LIMIT), 0, "unsent records")
            same(sorted(work([member], len(topics), None)), sorted((value.decode(), 1) for value in values.values()), "deliveries")


run({"share-topics": several_topics, "share-queue": queue, "share-words": deliveries, "share-implicit": implicit}, sys.argv[2:])
