"""Members of the groups `classic` and `consumer` on librdkafka, until they are killed: BOOTSTRAP TOPIC FOLDER NAME. Notes as Members.java's."""
import sys, threading

import payload
from confluent_kafka import Consumer, KafkaException

bootstrap, topic, folder, name = sys.argv[1:]
OF_KIND = {"classic": {"session.timeout.ms": 6000, "heartbeat.interval.ms": 500, "partition.assignment.strategy": "range"},
           "consumer": {"group.protocol": "consumer"}}


def consume(kind):
    consumer = Consumer({"bootstrap.servers": bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 500, "topic.metadata.refresh.interval.ms": 2000,
                         "group.id": kind, "enable.auto.commit": False, "auto.offset.reset": "earliest", **OF_KIND[kind]})
    consumer.subscribe([topic])
    with open(f"{folder}/{name}-{kind}", "a") as notes:
        while True:
            records = [m for m in consumer.consume(200, 0.3) if m.error() is None]
            for m in records:
                try:
                    payload.check(m.topic(), m.partition(), m.value().split(b" ")[0])
                except AssertionError as wrong:
                    with open(f"{folder}/{name}-wrong", "a") as out:
                        print(kind, wrong, file=out)
            notes.writelines(f"{m.partition()} {m.offset()}\n" for m in records)
            notes.flush()
            try:
                if records:
                    consumer.commit(asynchronous=False)
            except KafkaException:
                pass  # They come again.


for each in [threading.Thread(target=consume, args=[kind]) for kind in OF_KIND]:
    each.start()
