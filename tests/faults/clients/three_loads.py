"""Writes with acks=all, commits transactions and commits a group's offsets, each in a loop: BOOTSTRAP TOPIC NAME.

It prints `ready` once each load works. After a line on stdin, it waits until each load has finished a round that began after that
line. It then prints the seconds that each took, and every value that was acknowledged, as JSON.
"""
import itertools
import json
import os
import sys
import threading
import time
import traceback
from collections.abc import Callable

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

BOOTSTRAP, TOPIC, NAME = sys.argv[1:]
BASE = {"bootstrap.servers": BOOTSTRAP, "log_level": 0}
PAUSE = 0.05

producer = Producer({**BASE, "enable.idempotence": True})
transactional = Producer({**BASE, "transactional.id": NAME})
consumer = Consumer({**BASE, "group.id": NAME, "enable.auto.commit": False})
partitions = list(producer.list_topics(TOPIC, timeout=60).topics[TOPIC].partitions)
numbers = itertools.count()
acknowledged: list[str] = []
#: When each load's last complete round began and ended.
rounds: dict[str, tuple[float, float]] = {}
finished = threading.Condition()


def send_to_all(client: Producer) -> list[str]:
    """Returns the values that were delivered."""
    delivered = []

    def on_delivery(error, message):
        if not error:
            delivered.append(message.value().decode())

    for partition in partitions:
        client.produce(TOPIC, f"{NAME}-{next(numbers)}", partition=partition, on_delivery=on_delivery)
    client.flush()
    return delivered


def write() -> bool:
    delivered = send_to_all(producer)
    acknowledged.extend(delivered)
    return len(delivered) == len(partitions)


def repeat_if_retriable(step: Callable[[], None]) -> None:
    while True:
        try:
            return step()
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def transact() -> bool:
    transactional.begin_transaction()
    delivered = send_to_all(transactional)
    try:
        repeat_if_retriable(transactional.commit_transaction)
    except KafkaException as error:
        if not error.args[0].txn_requires_abort():
            raise
        repeat_if_retriable(transactional.abort_transaction)
        return False
    acknowledged.extend(delivered)
    return True


def commit() -> bool:
    consumer.consume(100, PAUSE)
    if not consumer.assignment():
        return False
    try:
        results = consumer.commit(offsets=[TopicPartition(TOPIC, partitions[0], 1)], asynchronous=False)
    except KafkaException:
        return False
    return not any(one.error for one in results)


def repeat(load: Callable[[], bool]) -> None:
    try:
        while True:
            began = time.monotonic()
            if load():
                with finished:
                    rounds[load.__name__] = (began, time.monotonic())
                    finished.notify_all()
            time.sleep(PAUSE)
    except KafkaException:
        traceback.print_exc()
        os._exit(1)


def await_rounds(since: float) -> dict[str, float]:
    waits: dict[str, float] = {}
    with finished:
        while len(waits) < len(LOADS):
            finished.wait()
            waits = {name: ended - since for name, (began, ended) in rounds.items() if began >= since} | waits
    return waits


LOADS = (write, transact, commit)
repeat_if_retriable(transactional.init_transactions)
consumer.subscribe([TOPIC])
for one in LOADS:
    threading.Thread(target=repeat, args=(one,), daemon=True).start()
await_rounds(0)
print("ready", flush=True)
sys.stdin.readline()
waits = await_rounds(time.monotonic())
print(json.dumps({"waits": waits, "acknowledged": acknowledged[:]}), flush=True)
# A transaction may be open. The next client with this name aborts it.
os._exit(0)
