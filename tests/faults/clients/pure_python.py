"""kafka-python, which shares no code with librdkafka: one idempotent producer, and one member of the group `members`."""
import logging, os, sys, threading

import payload
from history import bootstrap, name, note, parts, stop, topic
from kafka import ConsumerRebalanceListener, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.errors import KafkaError
from kafka.structs import OffsetAndMetadata

# Into its .err, which a run that fails leaves behind.
logging.basicConfig(level=logging.WARNING, format="%(asctime)s %(threadName)s %(name)s %(message)s")
SERVERS = bootstrap.split(",")
left = threading.Semaphore(400)


def delivered(kind, fields, offset=None):
    left.release()
    note(kind, "produce", **fields, **({} if offset is None else {"offset": offset}))


def produce():
    producer = KafkaProducer(bootstrap_servers=SERVERS, acks="all", enable_idempotence=True, delivery_timeout_ms=600_000, linger_ms=2,
                             max_block_ms=600_000, reconnect_backoff_max_ms=500)
    first, count, sequence = int(sys.argv[6]) << 40, 0, [0] * parts

    def send():
        nonlocal count
        part, value = count % parts, first + count
        fields = dict(topic=topic, partition=part, session=name, seq=sequence[part], values=[value])
        note("invoke", "produce", **fields)
        future = producer.send(topic, payload.value(topic, part, value), partition=part)
        future.add_callback(lambda message, fields=fields: delivered("ok", fields, message.offset))
        future.add_errback(lambda error, fields=fields: delivered("info", fields))
        sequence[part] += 1; count += 1

    while not stop.wait(0.003):
        if left.acquire(timeout=0.5):
            send()
    for _ in range(parts):
        left.acquire(); send()
    producer.flush(600)


class Given(ConsumerRebalanceListener):
    """Notes which partitions were given; a listener of kafka-python may ask for nothing itself."""

    def __init__(self):
        self.partitions = []

    def on_partitions_revoked(self, revoked):
        pass

    def on_partitions_assigned(self, assigned):
        self.partitions = list(assigned)


def consume():
    consumer, given = KafkaConsumer(bootstrap_servers=SERVERS, group_id="members", enable_auto_commit=False, auto_offset_reset="earliest",
                                    session_timeout_ms=6000, heartbeat_interval_ms=500, reconnect_backoff_max_ms=500), Given()
    consumer.subscribe([topic], listener=given)
    while not stop.is_set():
        try:
            polled = consumer.poll(timeout_ms=300, max_records=200)
        except KafkaError:  # it tells what it would try again, such as a coordinator that cannot be found
            continue
        for p in given.partitions:
            note("invoke", "fetch_committed", group="members", topic=p.topic, partition=p.partition, offset=-1)
            try:
                offset = consumer.committed(p, timeout_ms=20_000)
            except KafkaError:
                continue
            note("ok", "fetch_committed", group="members", topic=p.topic, partition=p.partition, offset=-1 if offset is None else offset)
        given.partitions = []
        for p, messages in polled.items():
            for message in messages:
                payload.check(p.topic, p.partition, message.value)
            offset = messages[-1].offset + 1
            fields = dict(group="members", member=name, generation=0, topic=topic, partition=p.partition, offset=offset)
            note("invoke", "commit", **fields)
            try:
                consumer.commit({p: OffsetAndMetadata(offset, "", -1)}, timeout_ms=20_000)
                note("ok", "commit", **fields)
            except KafkaError:
                note("info", "commit", **fields)


def ended(args):
    """A thread that fails ends the client, for the run to complain of."""
    threading.__excepthook__(args)
    os._exit(3)


threading.excepthook = ended
reader = threading.Thread(target=consume)
reader.start()
produce()
reader.join()
print("done", flush=True)
