"""The scripted kafka-python, old and new. Usage: kafka_python.py BOOTSTRAP [CASE...]; the package is found through PYTHONPATH."""
import sys, threading
from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import ConfigResource, ConfigResourceType, KafkaAdminClient, NewPartitions, NewTopic
from kafka.structs import OffsetAndMetadata
from check import REPLICAS, payloads, run, same, unique, until

BOOTSTRAP = sys.argv[1]
POLL_MS = 500


def new_topic(name, partitions=1):
    admin, topic = KafkaAdminClient(bootstrap_servers=BOOTSTRAP), unique(name)
    admin.create_topics([NewTopic(topic, partitions, REPLICAS, topic_configs={"retention.ms": "3600000"})])
    admin.close()
    return topic


def fill(topic, values):
    producer = KafkaProducer(bootstrap_servers=BOOTSTRAP, acks="all", linger_ms=5)
    sent = [producer.send(topic, value, key=b"k", headers=[("h", b"\x00\xff")], partition=0) for value in values]
    producer.flush()
    same([f.get(30).offset for f in sent], list(range(len(values))), "offsets that the producer was told")
    producer.close()


def member(group, topic):
    consumer = KafkaConsumer(topic, bootstrap_servers=BOOTSTRAP, group_id=group, auto_offset_reset="earliest", enable_auto_commit=False,
                             session_timeout_ms=6000, heartbeat_interval_ms=300, metadata_max_age_ms=1000)
    # Without metadata, 3.0.13 assigns itself nothing and joins again. If a poll times out during that second join, it never
    # applies the assignment, on Kafka too.
    until(lambda: topic in consumer.topics(), lambda: "the topic is unknown")
    return consumer


def read(consumer, count):
    got = []
    until(lambda: [got.extend(part) for part in consumer.poll(200).values()] and len(got) >= count, lambda: f"{len(got)} records")
    same(sum(map(len, consumer.poll(200).values())), 0, "records too many")
    return got


def values(topic: str, n: int, prefix: str = "v") -> list[bytes]:
    return [value.encode() for value in payloads(topic, n, prefix)]


def produce_consume():
    topic = new_topic("kp-plain")
    fill(topic, values(topic, 500))
    consumer = member(unique("g"), topic)
    got = read(consumer, 500)
    same([r.value for r in got], values(topic, 500), "values")
    same([(r.key, r.headers) for r in got[:1]], [(b"k", [("h", b"\x00\xff")])], "key and headers")
    consumer.close()


def rebalance():
    topic, group = new_topic("kp-rebalance", 4), unique("g")
    one = member(group, topic)
    held = lambda *members: [len(m.poll(POLL_MS) and () or m.assignment()) for m in members]
    until(lambda: held(one) == [4], lambda: held(one))
    two = member(group, topic)
    settle(one, two)
    two.close()
    until(lambda: held(one) == [4], lambda: held(one))
    one.close()


def settle(one, two):
    """Polls both side by side, since `poll` does not return while a group is incomplete, until each holds a half."""
    done = threading.Event()

    def follow():
        while not done.is_set():
            two.poll(POLL_MS)
    thread = threading.Thread(target=follow, daemon=True)
    thread.start()
    until(lambda: one.poll(POLL_MS) is not None and len(one.assignment()) == 2 and len(two.assignment()) == 2,
          lambda: (one.assignment(), two.assignment()))
    done.set()
    thread.join()
    same(len(one.assignment() | two.assignment()), 4, "partitions of both")


def commits():
    topic, group = new_topic("kp-commits"), unique("g")
    fill(topic, values(topic, 100))
    consumer = member(group, topic)
    read(consumer, 100)
    rest = [-1] * (len(OffsetAndMetadata._fields) - 2)
    consumer.commit({TopicPartition(topic, 0): OffsetAndMetadata(60, "note", *rest)})
    consumer.close()
    consumer = member(group, topic)
    same(read(consumer, 40)[0].value, values(topic, 100)[60], "first after the commit")
    same(consumer.committed(TopicPartition(topic, 0)), 60, "committed")
    consumer.close()


def admin():
    topic, admin = new_topic("kp-admin", 2), KafkaAdminClient(bootstrap_servers=BOOTSTRAP)
    assert "3600000" in str(admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)])), "retention.ms"
    admin.create_partitions({topic: NewPartitions(5)})
    probe = KafkaConsumer(bootstrap_servers=BOOTSTRAP)
    until(lambda: probe.topics() and len(probe.partitions_for_topic(topic)) == 5, lambda: probe.partitions_for_topic(topic))
    admin.delete_topics([topic])
    until(lambda: topic not in probe.topics(), lambda: "the topic is still there")
    probe.close()
    admin.close()


run({"produce-consume": produce_consume, "rebalance": rebalance, "commits": commits, "admin": admin}, sys.argv[2:])
