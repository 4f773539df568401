"""The scripted aiokafka, old and new. Usage: aiokafka_client.py BOOTSTRAP [CASE...]; the package is found through PYTHONPATH."""
import asyncio, sys, time
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.admin import AIOKafkaAdminClient
from check import REPLICAS, payloads, run, same, unique

try:
    from aiokafka.admin import NewPartitions, NewTopic
except ImportError:  # before 0.10 they were kafka-python's
    from kafka.admin import NewPartitions, NewTopic

BOOTSTRAP, LIMIT = sys.argv[1], 60


async def until(reached, what):
    deadline = time.monotonic() + LIMIT
    while not await reached():
        assert time.monotonic() < deadline, f"not within {LIMIT} s: {what()}"
        await asyncio.sleep(0.02)


async def new_topic(name, partitions=1):
    admin, topic = AIOKafkaAdminClient(bootstrap_servers=BOOTSTRAP), unique(name)
    await admin.start()
    await admin.create_topics([NewTopic(topic, partitions, REPLICAS)])
    await admin.close()
    return topic


async def fill(topic, values):
    producer = AIOKafkaProducer(bootstrap_servers=BOOTSTRAP, acks="all", enable_idempotence=True)
    await producer.start()
    sent = [await producer.send(topic, value, key=b"k", headers=[("h", b"\x00\xff")], partition=0) for value in values]
    same([(await f).offset for f in sent], list(range(len(values))), "offsets that the producer was told")
    await producer.stop()


async def member(group, topic):
    consumer = AIOKafkaConsumer(topic, bootstrap_servers=BOOTSTRAP, group_id=group, auto_offset_reset="earliest",
                                enable_auto_commit=False, session_timeout_ms=6000, heartbeat_interval_ms=300)
    await consumer.start()
    return consumer


async def read(consumer, count):
    got = []

    async def more():
        got.extend(r for part in (await consumer.getmany(timeout_ms=200)).values() for r in part)
        return len(got) >= count
    await until(more, lambda: f"{len(got)} records")
    same(sum(map(len, (await consumer.getmany(timeout_ms=200)).values())), 0, "records too many")
    return got


def values(topic: str, n: int, prefix: str = "v") -> list[bytes]:
    return [value.encode() for value in payloads(topic, n, prefix)]


async def produce_consume():
    topic = await new_topic("aio-plain")
    await fill(topic, values(topic, 500))
    consumer = await member(unique("g"), topic)
    got = await read(consumer, 500)
    same([r.value for r in got], values(topic, 500), "values")
    same((got[0].key, list(got[0].headers)), (b"k", [("h", b"\x00\xff")]), "key and headers")
    await consumer.stop()


async def rebalance():
    topic, group = await new_topic("aio-rebalance", 4), unique("g")
    one = await member(group, topic)

    def held(*members, each):
        async def reached():
            return [len(m.assignment()) for m in members] == [each] * len(members)
        return until(reached, lambda: [m.assignment() for m in members])
    await held(one, each=4)
    two = await member(group, topic)
    await held(one, two, each=2)
    same(len(one.assignment() | two.assignment()), 4, "partitions of both")
    await two.stop()
    await held(one, each=4)
    await one.stop()


async def commits():
    topic, group = await new_topic("aio-commits"), unique("g")
    await fill(topic, values(topic, 100))
    consumer = await member(group, topic)
    await read(consumer, 100)
    await consumer.commit({TopicPartition(topic, 0): (60, "note")})
    await consumer.stop()
    consumer = await member(group, topic)
    same((await read(consumer, 40))[0].value, values(topic, 100)[60], "first after the commit")
    same(await consumer.committed(TopicPartition(topic, 0)), 60, "committed")
    await consumer.stop()


async def admin():
    topic, admin = await new_topic("aio-admin", 2), AIOKafkaAdminClient(bootstrap_servers=BOOTSTRAP)
    await admin.start()
    await admin.create_partitions({topic: NewPartitions(5)})

    async def grown():
        return [len(t["partitions"]) for t in await admin.describe_topics([topic])] == [5]
    await until(grown, lambda: "five partitions were never seen")
    await admin.delete_topics([topic])

    async def gone():
        return topic not in await admin.list_topics()
    await until(gone, lambda: "the topic is still there")
    await admin.close()


CASES = {"produce-consume": produce_consume, "rebalance": rebalance, "commits": commits, "admin": admin}
run({name: lambda case=case: asyncio.run(case()) for name, case in CASES.items()}, sys.argv[2:])
