"""Reads everything once the faults are over."""
import payload
from confluent_kafka import Consumer, TopicPartition
from history import BASE, note, parts, topic

c = Consumer({**BASE, "group.id": "final", "enable.auto.commit": False})
for n in range(parts):
    low, high = c.get_watermark_offsets(TopicPartition(topic, n), 60)
    got, silent = [], 0
    c.assign([TopicPartition(topic, n, low)])
    while (not got or got[-1][0] < high - 1) and high > low and silent < 40:
        batch = c.consume(5000, 0.5)
        silent = 0 if batch else silent + 1
        got += [(m.offset(), payload.check(m.topic(), m.partition(), m.value())) for m in batch if m.error() is None]
    note("ok", "final_read", topic=topic, partition=n, node=0, records=[r for r in got if r[0] < high], high_watermark=high, log_start=low, **{"from": low})
print("done", flush=True)
