"""A member of the group `members` on librdkafka: commits what it has read."""
import payload
from confluent_kafka import Consumer, TopicPartition, KafkaException
from history import BASE, name, note, parts, stop, topic

c = Consumer({**BASE, "group.id": "members", "enable.auto.commit": False, "auto.offset.reset": "earliest", "session.timeout.ms": 6000,
              "heartbeat.interval.ms": 500})
def fetch(consumer, given):
    for p in given: note("invoke", "fetch_committed", group="members", topic=p.topic, partition=p.partition, offset=-1)
    try:
        for p in consumer.committed(given, timeout=20):
            note("ok", "fetch_committed", group="members", topic=p.topic, partition=p.partition, offset=max(p.offset, -1))
    except KafkaException: pass
c.subscribe([topic], on_assign=fetch)
while not stop.is_set():
    high = {}
    for m in c.consume(200, 0.3):
        if m.error() is None:
            payload.check(m.topic(), m.partition(), m.value())
            high[m.partition()] = m.offset() + 1
    for part, offset in high.items():
        fields = dict(group="members", member=name, generation=0, topic=topic, partition=part, offset=offset)
        note("invoke", "commit", **fields)
        try:
            c.commit(offsets=[TopicPartition(topic, part, offset)], asynchronous=False)
            note("ok", "commit", **fields)
        except KafkaException: note("info", "commit", **fields)
print("done", flush=True)
