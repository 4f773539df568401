"""librdkafka's producer and group consumer with default settings, for `availability` and `balancing`.

  run TOPIC...                          starts both for each line of stdin: NAME BOOTSTRAP FIRST_SEQUENCE once|always
  fill BOOTSTRAP TOPIC RECORDS SIZE     writes so many records to each partition
  dump BOOTSTRAP TOPIC...               reads everything

Prints a line for each record that is acknowledged or read: MONOTONIC_NANOS NAME write|read TOPIC PARTITION OFFSET SEQUENCE.
"""
import itertools
import os
import random
import sys
import threading
import time
import traceback
from functools import partial

import payload
from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)

PARTITIONS = 3
#: Seconds between two records of a producer to a partition, and so the shortest gap.
INTERVAL = 0.5


def log(name: str, operation: str, error: KafkaError | None, message: Message) -> None:
    if error:
        print(name, operation, error, file=sys.stderr)
        return
    topic, partition = message.topic(), message.partition()
    sequence = payload.check(topic, partition, message.value())
    os.write(1, f"{time.monotonic_ns()} {name} {operation} {topic} {partition} {message.offset()} {sequence}\n".encode())


def produce(name: str, bootstrap: str, topics: list[str], first: int, once: bool) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "client.id": name})
    for sequence in itertools.count(first):
        for topic, partition in itertools.product(topics, range(PARTITIONS)):
            producer.produce(topic, payload.value(topic, partition, sequence), partition=partition, on_delivery=partial(log, name, "write"))
        if once:
            producer.flush()
            return
        due = time.monotonic() + INTERVAL
        while (left := due - time.monotonic()) > 0.001:
            producer.poll(left)


def consume(name: str, bootstrap: str, topics: list[str], once: bool) -> None:
    consumer = Consumer({"bootstrap.servers": bootstrap, "client.id": name, "group.id": name})
    consumer.subscribe(topics)
    seen: set[object] = set()
    while not once or len(seen) < len(topics) * PARTITIONS:
        if (message := consumer.poll(1)) is not None:
            log(name, "read", message.error(), message)
            if not message.error():
                seen.add((message.topic(), message.partition()))
    consumer.close()


def run(*topics: str) -> None:
    def abort(raised: threading.ExceptHookArgs) -> None:
        traceback.print_exception(raised.exc_value)
        os._exit(1)

    threading.excepthook = abort
    for line in sys.stdin:
        name, bootstrap, first, mode = line.split()
        threading.Thread(target=produce, args=(name, bootstrap, list(topics), int(first), mode == "once")).start()
        threading.Thread(target=consume, args=(name, bootstrap, list(topics), mode == "once")).start()
    os._exit(0)


def fill(bootstrap: str, topic: str, records: str, size: str) -> None:
    def delivered(error: KafkaError | None, message: Message) -> None:
        if error:
            raise KafkaException(error)
        log("fill", "write", None, message)

    # The bulk is in the key: JSON with random numbers, which is expensive to compress. Lingering makes batches of 1 MB.
    rng = random.Random(0)
    text = "".join(f'{{"user":{rng.randrange(10**6)},"state":"paid","items":[{rng.randrange(99)}]}}' for _ in range(30_000))
    keys = itertools.cycle(text[at:at + int(size)] for at in range(0, len(text) - int(size), int(size)))
    producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 200})
    for partition in producer.list_topics(topic).topics[topic].partitions:
        for sequence in range(int(records)):
            producer.produce(topic, payload.value(topic, partition, sequence), next(keys), partition=partition, on_delivery=delivered)
    producer.flush()


def dump(bootstrap: str, *topics: str) -> None:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "dump", "enable.auto.commit": False, "enable.partition.eof": True})
    known = consumer.list_topics().topics
    unread = {(topic, partition) for topic in topics for partition in known[topic].partitions}
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for topic, partition in unread])
    while unread:
        if (message := consumer.poll(1)) is None:
            continue
        if (error := message.error()) and error.code() == KafkaError._PARTITION_EOF:
            unread -= {(message.topic(), message.partition())}
        else:
            log("dump", "read", error, message)


match sys.argv[1:]:
    case ["run", *rest]:
        run(*rest)
    case ["fill", *rest]:
        fill(*rest)
    case ["dump", *rest]:
        dump(*rest)
    case _:
        sys.exit(__doc__)
