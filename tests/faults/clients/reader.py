"""Reads every partition from its start, without a group."""
import payload
from confluent_kafka import Consumer, TopicPartition
from history import BASE, name, note, parts, stop, topic

c = Consumer({**BASE, "group.id": name, "enable.auto.commit": False, "auto.offset.reset": "error"})
c.assign([TopicPartition(topic, n, 0) for n in range(parts)])
at = [0] * parts
while not stop.is_set():
    got = [[] for _ in range(parts)]
    for m in c.consume(500, 0.3):
        if m.error() is None: got[m.partition()].append((m.offset(), payload.check(m.topic(), m.partition(), m.value())))
        elif "AUTO_OFFSET_RESET" in m.error().name() or "OUT_OF_RANGE" in m.error().name():
            note("fail", "out_of_range", topic=topic, partition=m.partition(), node=0, **{"from": at[m.partition()]})
    for n, records in enumerate(got):
        if records:
            note("ok", "poll", topic=topic, partition=n, node=0, records=records, high_watermark=records[-1][0] + 1, log_start=0, **{"from": at[n]})
            at[n] = records[-1][0] + 1
print("done", flush=True)
