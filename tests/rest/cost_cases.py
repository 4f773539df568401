"""Measures the broker's CPU time for JSON records over HTTP, against the same batches from librdkafka. It needs Linux."""

import json
import statistics
from collections.abc import Callable
from functools import partial
from pathlib import Path

from confluent_kafka import Producer
from deployment import Brokers, Run
from rest_client import TIMEOUT, Api, same

ROUNDS = 5
#: Records per request, and requests per round.
LOADS = ((500, 200), (1, 3000))
TOPIC = "orders"
KEY = "customer-4711"
SMALL = {"order": 4711, "customer": "customer-4711", "item": "green tea", "price": 12.5, "paid": True, "tags": ["gift"]}
VALUES = (SMALL, {"orders": [SMALL] * 10})


def compact(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


def cpu_seconds(brokers: Brokers) -> float:
    """Of the threads that run now. A round is too short for the clock ticks of `stat`."""
    threads = Path(f"/proc/{brokers.nodes[0].pid}/task").glob("*/schedstat")
    return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9


def post(api: Api, body: bytes) -> None:
    same(api.post(f"/topics/{TOPIC}", body).status, 200, "the status")


def produce(producer: Producer, value: bytes, records: int) -> None:
    key = compact(KEY)
    for _ in range(records):
        producer.produce(TOPIC, value, key)
    same(producer.flush(TIMEOUT), 0, "unsent records")


def seconds_per_request(brokers: Brokers, send: Callable[[], None], records: int, requests: int) -> float:
    _, end = brokers.api().offsets(TOPIC)
    before = cpu_seconds(brokers)
    for _ in range(requests):
        send()
    used = cpu_seconds(brokers) - before
    same(brokers.api().offsets(TOPIC)[1], end + records * requests, "the end offset")
    return used / requests


def cost(run: Run) -> None:
    """Prints the medians of interleaved rounds on one broker, after a round of warm-up."""
    brokers = run.broker()
    brokers.create(TOPIC)
    for records, requests in LOADS:
        producer = brokers.producer({"acks": "all", "linger.ms": 1000, "batch.num.messages": records})
        for value in VALUES:
            body = compact({"records": [{"key": KEY, "value": value}] * records})
            senders = (partial(post, brokers.api().keep_alive(), body), partial(produce, producer, compact(value), records))
            rounds = [[seconds_per_request(brokers, send, records, requests) for send in senders] for _ in range(ROUNDS + 1)][1:]
            http, kafka = (statistics.median(seconds) * 1e6 for seconds in zip(*rounds, strict=True))
            print(f"     {records} x {len(compact(value))} B: HTTP {http:.0f} us, librdkafka {kafka:.0f} us per request, ratio {http / kafka:.2f}")
