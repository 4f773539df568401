"""An idempotent producer on librdkafka: numbered records to all partitions in turn, and what became of each."""
import sys

import payload
from confluent_kafka import Producer
from history import BASE, name, note, parts, stop, topic

p = Producer({**BASE, "acks": "all", "enable.idempotence": True, "delivery.timeout.ms": 600000, "linger.ms": 2, "message.timeout.ms": 600000})
first, count, sequence, left = int(sys.argv[6]) << 40, 0, [0] * parts, [0]
def delivered(error, message, part, seq, value):
    left[0] -= 1
    kind = "ok" if error is None else "info"
    fields = {"offset": message.offset()} if error is None and message.offset() >= 0 else {}
    note(kind, "produce", topic=topic, partition=part, session=name, seq=seq, values=[value], **fields)
def send():
    global count
    part, value = count % parts, first + count
    note("invoke", "produce", topic=topic, partition=part, session=name, seq=sequence[part], values=[value])
    p.produce(topic, payload.value(topic, part, value), partition=part, on_delivery=lambda e, m, a=part, s=sequence[part], v=value: delivered(e, m, a, s, v))
    sequence[part] += 1; count += 1; left[0] += 1
while not stop.is_set():
    if left[0] < 400: send()
    # confluent-kafka 2.16.1 may end a call that served callbacks with an exception of class str, which there is none of.
    try: p.poll(0.003 if left[0] < 400 else 0.05)
    except SystemError as e: print(e, file=sys.stderr, flush=True)
for _ in range(parts): send()
print(p.flush(600), flush=True)
