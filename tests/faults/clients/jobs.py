"""Lines of two words, a payload that comes once and one of 40 that come again and again, to all partitions in turn; as producer.py."""
import sys

import payload
from confluent_kafka import Producer
from history import BASE, note, parts, stop, topic

p = Producer({**BASE, "acks": "all", "enable.idempotence": True, "delivery.timeout.ms": 600000, "message.timeout.ms": 600000, "linger.ms": 5})
count, left = 0, [0]


def send():
    global count
    value = f"{payload.value(topic, count % parts, count).decode()} w{count % 40:02}"
    def delivered(error, message):
        left[0] -= 1
        note("info" if error else "ok", "produce", value=value)
    p.produce(topic, value, partition=count % parts, on_delivery=delivered)
    count += 1; left[0] += 1


while not stop.is_set():
    if left[0] < 400:
        send()
    try:
        p.poll(1 / int(sys.argv[6]))
    except SystemError as e:  # as in producer.py
        print(e, file=sys.stderr, flush=True)
print(p.flush(600), flush=True)
