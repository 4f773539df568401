"""The scripted librdkafka, old releases of it, called as C programs do. Usage: librdkafka.py BOOTSTRAP [CASE...]

The environment's LIBRDKAFKA is the library: the wheels of old releases have it, for a Python that need not be there.
"""
import ctypes, os, sys
from ctypes import byref, c_char_p, c_int, c_int32, c_int64, c_size_t, c_void_p, create_string_buffer
from check import REPLICAS, librdkafka_settings, payloads, run, same, unique, until

BOOTSTRAP, LIMIT_MS = sys.argv[1], 60_000
LIB = ctypes.CDLL(os.environ["LIBRDKAFKA"])
PRODUCER, CONSUMER, COPY = 0, 1, 2


class Message(ctypes.Structure):
    _fields_ = [("error", c_int), ("topic", c_void_p), ("partition", c_int32), ("payload", c_void_p), ("length", c_size_t),
                ("key", c_void_p), ("key_length", c_size_t), ("offset", c_int64), ("private", c_void_p)]


class Partition(ctypes.Structure):
    _fields_ = [("topic", c_char_p), ("partition", c_int32), ("offset", c_int64), ("metadata", c_void_p),
                ("metadata_size", c_size_t), ("opaque", c_void_p), ("error", c_int), ("private", c_void_p)]


def call(name, *arguments, gives=c_void_p):
    """`rd_kafka_NAME`; what is a pointer must be declared, or it is cut to 32 bits."""
    function = getattr(LIB, f"rd_kafka_{name}")
    function.restype = gives
    return function(*[a.encode() if isinstance(a, str) else c_void_p(a) if isinstance(a, int) and a > 2**31 else a for a in arguments])


def fine(error, what):
    assert error == 0, f"{what}: {call('err2str', error, gives=c_char_p).decode()}"


def client(kind, settings):
    conf, why = call("conf_new"), create_string_buffer(512)
    for key, value in (librdkafka_settings(BOOTSTRAP) | {"topic.metadata.refresh.interval.ms": "500"} | settings).items():
        same(call("conf_set", conf, key, value, why, c_size_t(512), gives=c_int), 0, why.value)
    made = call("new", c_int(kind), conf, why, c_size_t(512))
    assert made, why.value
    return made


def asked(request, options, names):
    """Sends one request of an admin and looks at the answer for each topic."""
    rk = client(PRODUCER, {})
    queue, wanted = call("queue_new", rk), (c_void_p * 1)(options)
    call(request, rk, wanted, c_size_t(1), None, queue, gives=None)
    event = call("queue_poll", queue, c_int(LIMIT_MS))
    assert event, f"{request}: no answer"
    fine(call("event_error", event, gives=c_int), request)
    count = c_size_t()
    results = call(f"{names}_result_topics", call(f"event_{names}_result", event), byref(count), gives=ctypes.POINTER(c_void_p))
    for i in range(count.value):
        fine(call("topic_result_error", results[i], gives=c_int), request)
    call("event_destroy", event, gives=None)
    call("queue_destroy", queue, gives=None)
    call("destroy", rk, gives=None)


def new_topic(name, partitions=1):
    topic, why = unique(name), create_string_buffer(512)
    asked("CreateTopics", call("NewTopic_new", topic, c_int(partitions), c_int(REPLICAS), why, c_size_t(512)), "CreateTopics")
    return topic


def fill(topic, values):
    rk = client(PRODUCER, {"acks": "all", "enable.idempotence": "true", "linger.ms": "5"})
    handle = call("topic_new", rk, topic, None)
    for value in values:
        same(call("produce", handle, c_int32(0), c_int(COPY), value, c_size_t(len(value)), b"k", c_size_t(1), None, gives=c_int), 0, "queued")
    fine(call("flush", rk, c_int(LIMIT_MS), gives=c_int), "flush")
    call("topic_destroy", handle, gives=None)
    call("destroy", rk, gives=None)


def member(group, topic):
    rk = client(CONSUMER, {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": "false", "session.timeout.ms": "6000",
                           "heartbeat.interval.ms": "300"})
    call("poll_set_consumer", rk, gives=c_int)
    topics = call("topic_partition_list_new", c_int(1))
    call("topic_partition_list_add", topics, topic, c_int32(-1))
    fine(call("subscribe", rk, topics, gives=c_int), "subscribe")
    return rk


def poll(rk):
    """The next record's offset and value, if there is one."""
    message = call("consumer_poll", rk, c_int(100), gives=ctypes.POINTER(Message))
    if not message:
        return None
    m = message.contents
    got = (m.offset, ctypes.string_at(m.payload, m.length)) if m.error == 0 else None
    call("message_destroy", message, gives=None)
    return got


def read(rk, count):
    got = []
    until(lambda: [got.append(m) for m in [poll(rk)] if m] and len(got) >= count, lambda: f"{len(got)} records")
    same(poll(rk), None, "a record too many")
    return got


def leave(rk):
    fine(call("consumer_close", rk, gives=c_int), "close")
    call("destroy", rk, gives=None)


def values(topic: str, n: int) -> list[bytes]:
    return [value.encode() for value in payloads(topic, n)]


def produce_consume():
    topic = new_topic("c-plain", 3)
    fill(topic, values(topic, 500))
    rk = member(unique("g"), topic)
    same(read(rk, 500), list(enumerate(values(topic, 500))), "records")
    leave(rk)


def commits():
    topic, group = new_topic("c-commits"), unique("g")
    fill(topic, values(topic, 100))
    rk = member(group, topic)
    read(rk, 100)
    offsets = call("topic_partition_list_new", c_int(1))
    call("topic_partition_list_add", offsets, topic, c_int32(0), gives=ctypes.POINTER(Partition)).contents.offset = 60
    fine(call("commit", rk, offsets, c_int(0), gives=c_int), "commit")
    leave(rk)
    rk = member(group, topic)
    same(read(rk, 40)[0], (60, values(topic, 100)[60]), "first after the commit")
    leave(rk)


def admin():
    topic, why = new_topic("c-admin", 2), create_string_buffer(512)
    asked("CreatePartitions", call("NewPartitions_new", topic, c_size_t(5), why, c_size_t(512)), "CreatePartitions")
    asked("DeleteTopics", call("DeleteTopic_new", topic), "DeleteTopics")


run({"produce-consume": produce_consume, "commits": commits, "admin": admin}, sys.argv[2:])
