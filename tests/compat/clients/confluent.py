"""The scripted confluent-kafka (librdkafka) client. Usage: confluent.py BOOTSTRAP [CASE...]"""
import sys, time
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewPartitions, NewTopic
from check import REPLICAS, librdkafka_settings, payloads, restart_broker, run, same, unique, until

CLUSTER = librdkafka_settings(sys.argv[1])
LIMIT = 60


def producer(**settings):
    return Producer(CLUSTER | {"acks": "all"} | settings)


def consumer(group, **settings):
    return Consumer(CLUSTER | {"group.id": group, "auto.offset.reset": "earliest",
                     "enable.auto.commit": False, "session.timeout.ms": 6000} | settings)


def new_topic(name, partitions=1, **configs):
    admin = AdminClient(CLUSTER)
    topic = unique(name)
    for future in admin.create_topics([NewTopic(topic, partitions, REPLICAS, config=configs)]).values():
        future.result(LIMIT)
    return topic


def send(p, topic, values, **options):
    errors = []
    for value in values:
        p.produce(topic, value, on_delivery=lambda e, m: errors.append(e) if e else None, **options)
        p.poll(0)
    same(p.flush(LIMIT), 0, "unsent records")
    same(errors, [], "delivery errors")


def read(c, count):
    """`count` records and not one more than that for half a second."""
    got, deadline = [], time.monotonic() + LIMIT
    while len(got) < count and time.monotonic() < deadline:
        m = c.poll(1)
        if m is not None:
            assert m.error() is None, m.error()
            got.append(m)
    extra = c.poll(0.5)
    assert extra is None, f"one record too many: {extra.value()!r}"
    return got


def values(topic: str, n: int, prefix: str = "v") -> list[bytes]:
    return [value.encode() for value in payloads(topic, n, prefix)]


def produce_consume():
    topic = new_topic("cc-plain", 3)
    send(producer(), topic, values(topic, 1000), partition=1, key=b"k", headers=[("h", b"\x00\xff"), ("h", None)])
    c = consumer(unique("g"))
    c.subscribe([topic])
    got = read(c, 1000)
    same([m.value() for m in got], values(topic, 1000), "values")
    same([m.offset() for m in got], list(range(1000)), "offsets")
    same({m.key() for m in got}, {b"k"}, "keys")
    same(got[0].headers(), [("h", b"\x00\xff"), ("h", None)], "headers")
    c.close()


def codecs():
    for codec in ("none", "gzip", "snappy", "lz4", "zstd"):
        topic = new_topic(f"cc-{codec}")
        send(producer(**{"compression.type": codec, "linger.ms": 20}), topic, values(topic, 500, codec * 20))
        c = consumer(unique("g"))
        c.assign([TopicPartition(topic, 0, 0)])
        same([m.value() for m in read(c, 500)], values(topic, 500, codec * 20), codec)
        c.close()


def idempotent():
    topic = new_topic("cc-idempotent")
    send(producer(**{"enable.idempotence": True, "linger.ms": 0}), topic, values(topic, 2000))
    c = consumer(unique("g"))
    c.assign([TopicPartition(topic, 0, 0)])
    same([m.value() for m in read(c, 2000)], values(topic, 2000), "values")
    c.close()


def rebalance():
    topic, group, assigned = new_topic("cc-rebalance", 4), unique("g"), {}

    def follow(name):
        def note(c, parts):
            assigned[name] = {p.partition for p in parts}

        def forget(c, parts):
            assigned[name] = set()
        return {"on_assign": note, "on_revoke": forget}

    def poll_until(*members, wanted):
        until(lambda: [m.poll(0.05) for m in members] and wanted(), lambda: f"the group did not settle: {assigned}", LIMIT)

    one, two = consumer(group), consumer(group)
    one.subscribe([topic], **follow("one"))
    poll_until(one, wanted=lambda: assigned.get("one") == {0, 1, 2, 3})
    two.subscribe([topic], **follow("two"))
    poll_until(one, two, wanted=lambda: len(assigned["one"]) == 2 and len(assigned.get("two", ())) == 2
          and assigned["one"] | assigned["two"] == {0, 1, 2, 3})
    two.close()
    poll_until(one, wanted=lambda: assigned["one"] == {0, 1, 2, 3})
    one.close()


def cooperative():
    topic, group = new_topic("cc-cooperative", 4), unique("g")
    one, two = (consumer(group, **{"partition.assignment.strategy": "cooperative-sticky"}) for _ in range(2))
    one.subscribe([topic])
    two.subscribe([topic])
    deadline = time.monotonic() + LIMIT
    while time.monotonic() < deadline:
        one.poll(0.05), two.poll(0.05)
        held = [{p.partition for p in c.assignment()} for c in (one, two)]
        if [len(h) for h in held] == [2, 2] and held[0] | held[1] == {0, 1, 2, 3}:
            break
    else:
        raise AssertionError(f"the group did not settle: {held}")
    one.close(), two.close()


def consumer_protocol():
    """The coordinator tells what to consume (KIP-848)."""
    topic, group = new_topic("cc-consumer-protocol", 4), unique("g")
    settings = CLUSTER | {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False,
                "group.protocol": "consumer"}
    one, two = Consumer(settings), Consumer(settings)
    one.subscribe([topic])
    send(producer(), topic, values(topic, 100), partition=0)
    same([m.value() for m in read(one, 100)], values(topic, 100), "values")
    one.commit(asynchronous=False)
    two.subscribe(["^" + topic])
    deadline = time.monotonic() + LIMIT
    while time.monotonic() < deadline:
        one.poll(0.05), two.poll(0.05)
        held = [{p.partition for p in c.assignment()} for c in (one, two)]
        if [len(h) for h in held] == [2, 2] and held[0] | held[1] == {0, 1, 2, 3}:
            break
    else:
        raise AssertionError(f"the group did not settle: {held}")
    one.close(), two.close()
    same(consumer(group).committed([TopicPartition(topic, 0)], LIMIT)[0].offset, 100, "committed")


def seek():
    topic = new_topic("cc-seek")
    start = int(time.time() - 3600) * 1000  # Recent, because retention would delete older records during the case.
    for i in range(100):
        producer_time = start + i * 1000
        SEEKER.produce(topic, values(topic, 100)[i], timestamp=producer_time)
    same(SEEKER.flush(LIMIT), 0, "unsent records")
    c = consumer(unique("g"))
    c.assign([TopicPartition(topic, 0, 0)])
    same(len(read(c, 100)), 100, "records")
    c.seek(TopicPartition(topic, 0, 42))
    same(read(c, 58)[0].value(), values(topic, 100)[42], "after seek to 42")
    found = c.offsets_for_times([TopicPartition(topic, 0, start + 69_500)], LIMIT)
    same(found[0].offset, 70, "offset for time")
    same(c.get_watermark_offsets(TopicPartition(topic, 0), LIMIT), (0, 100), "watermarks")
    c.close()


SEEKER = producer(**{"retries": 5})


def commits():
    topic, group = new_topic("cc-commits"), unique("g")
    send(producer(), topic, values(topic, 100))
    c = consumer(group)
    c.subscribe([topic])
    got = read(c, 100)
    c.commit(offsets=[TopicPartition(topic, 0, got[59].offset() + 1, metadata="note")], asynchronous=False)
    c.close()
    c = consumer(group)
    c.subscribe([topic])
    same(read(c, 40)[0].value(), values(topic, 100)[60], "first after the commit")
    same(c.committed([TopicPartition(topic, 0)], LIMIT)[0].offset, 60, "committed")
    c.close()


def admin():
    admin = AdminClient(CLUSTER)
    topic = new_topic("cc-admin", 2, **{"retention.ms": "3600000"})
    resource = ConfigResource(ConfigResource.Type.TOPIC, topic)
    configs = {}

    def is_described():
        """A broker of a cluster may not know the new topic yet."""
        try:
            configs.update(admin.describe_configs([resource])[resource].result(LIMIT))
        except KafkaException as e:
            same(e.args[0].code(), KafkaError.UNKNOWN_TOPIC_OR_PART, "error of DescribeConfigs")
        return configs
    until(is_described, lambda: "the topic is unknown")
    same(configs["retention.ms"].value, "3600000", "retention.ms")
    list(admin.create_partitions([NewPartitions(topic, 5)]).values())[0].result(LIMIT)
    until(lambda: len(admin.list_topics(topic, timeout=LIMIT).topics[topic].partitions) == 5, lambda: "five partitions were never seen", LIMIT)
    if hasattr(admin, "describe_cluster"):  # from 2.3 on
        assert list(admin.describe_cluster(request_timeout=LIMIT).result(LIMIT).nodes)
    list(admin.delete_topics([topic]).values())[0].result(LIMIT)
    until(lambda: topic not in admin.list_topics(timeout=LIMIT).topics, lambda: "the topic was never gone", LIMIT)
    try:
        list(admin.create_topics([NewTopic("not/legal", 1, 1)]).values())[0].result(LIMIT)
    except KafkaException as e:
        same(e.args[0].name(), "TOPIC_EXCEPTION", "error of a bad name")
    else:
        raise AssertionError("a topic with a bad name was created")


def restart():
    topic, group = new_topic("cc-restart"), unique("g")
    p, c = producer(**{"enable.idempotence": True}), consumer(group)
    send(p, topic, values(topic, 500))
    c.subscribe([topic])
    got = read(c, 500)
    c.commit(got[-1], asynchronous=False)
    restart_broker()
    send(p, topic, values(topic, 500, "w"))
    more = read(c, 500)
    same([m.value() for m in got + more], values(topic, 500) + values(topic, 500, "w"), "values")
    same([m.offset() for m in got + more], list(range(1000)), "offsets")
    c.commit(got[299], asynchronous=False)
    c.close()
    c = consumer(group)
    c.subscribe([topic])
    same(len(read(c, 700)), 700, "records after the committed offset")
    c.close()


run({"produce-consume": produce_consume, "codecs": codecs, "idempotent": idempotent, "rebalance": rebalance,
     "cooperative": cooperative, "consumer-protocol": consumer_protocol, "seek": seek, "commits": commits, "admin": admin, "restart": restart}, sys.argv[2:])
