"""The librdkafka consumer; see programs.py."""

import sys

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition


def main(bootstrap: str, topic: str, group: str, count: str) -> None:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False})
    if group == "-":
        consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
    else:
        consumer.subscribe([topic])
    left = int(count)
    while left:
        message = consumer.poll()
        if message.error():
            print(message.error(), file=sys.stderr)
            continue
        print(message.offset(), message.value().decode(), flush=True)
        left -= 1
        if group != "-":
            consumer.commit(message, asynchronous=False)
    consumer.close()


main(*sys.argv[1:])
