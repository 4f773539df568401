"""The cases that every language's helper runs, with confluent-kafka. docs/design/tests.md describes their format."""
import json
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from ottla import Broker, ControlError

CASES = json.loads(Path(__file__).with_name("cases.json").read_text())
#: The controls whose parameters are the helper's keywords.
DIRECT = {"seen", "settled", "rebalance", "lead", "later", "save", "load"}


class Refused(Exception):
    """The client has reported an error."""


class Steps:
    """A method for each of the other steps."""

    def __init__(self, ottla, pool):
        self.ottla, self.pool, self.faults, self.tables, self.stopping = ottla, pool, [], [], Event()

    def fault(self, **params):
        self.faults.append(self.ottla.fault(**params))

    def hits(self, fault, wait=None, within=None):
        if wait:
            self.faults[fault - 1].wait(wait, within)
        return self.faults[fault - 1].hits

    def release(self, fault):
        self.faults[fault - 1].release()

    def remove(self, fault):
        self.faults[fault - 1].remove()

    def broker(self, broker, act):
        getattr(self.ottla.broker(broker), act)()

    def disk(self, broker, health):
        self.ottla.broker(broker).disk(health)

    def topic(self, **params):
        self.ottla.topic(**params)

    def end(self):
        self.ottla.end_test()

    def addresses(self):
        return {name: len(getattr(self.ottla, name)) for name in ("brokers", "schema_registries", "iceberg_catalogs", "rest_urls")}

    def post(self) -> int:
        headers = {"Content-Type": "application/vnd.kafka.json.v2+json"}
        with urlopen(Request(f"{self.ottla.rest_url}/topics/orders", b'{"records": [{"value": 1}]}', headers), timeout=60) as response:
            return int(response.status)

    def table(self):
        deadline = time.monotonic() + 60
        while not self.tables:
            try:
                with urlopen(f"{self.ottla.iceberg_catalog}/v1/namespaces/kafka/tables/orders", timeout=60) as response:
                    self.tables.append(Path(json.load(response)["metadata"]["location"].removeprefix("file://")))
            except HTTPError:
                assert time.monotonic() < deadline
                time.sleep(0.05)
        assert self.tables[0].exists()

    def produce(self, value=None, hex=None, key=None, partition=0, headers=()):
        errors = []
        producer = Producer({"bootstrap.servers": self.ottla.bootstrap, "client.id": "shop", "enable.idempotence": True, "retry.backoff.ms": 10})
        producer.produce("orders", value or bytes.fromhex(hex), key, partition, lambda error, _: errors.append(error), headers=list(map(tuple, headers)))
        assert producer.flush(30) == 0
        if errors[0]:
            raise Refused(errors[0].name())

    def send(self, **record):
        self.sending = self.pool.submit(self.produce, **record)

    def sent(self):
        self.sending.result()

    def records(self):
        consumer = Consumer({"bootstrap.servers": self.ottla.bootstrap, "group.id": "count"})
        low, high = consumer.get_watermark_offsets(TopicPartition("orders", 0), timeout=30)
        consumer.close()
        return high - low

    def consume(self):
        def poll():
            quick = {"heartbeat.interval.ms": 50, "auto.commit.interval.ms": 50, "auto.offset.reset": "earliest"}
            consumer = Consumer({"bootstrap.servers": self.ottla.bootstrap, "group.id": "billing", "client.id": "till", **quick})
            consumer.subscribe(["orders"])
            while not self.stopping.is_set():
                consumer.poll(0.05)
            consumer.close()

        self.consuming = self.pool.submit(poll)

    def leave(self):
        self.stopping.set()
        self.consuming.result()


def matches(expected, found):
    if isinstance(expected, dict):
        return all(key in found and matches(value, found[key]) for key, value in expected.items())
    if isinstance(expected, list):
        if expected[-1:] == ["..."]:
            expected, found = expected[:-1], found[: len(expected) - 1]
        return len(expected) == len(found) and all(map(matches, expected, found))
    return found > 0 if expected == ">0" else expected == found


@pytest.mark.parametrize("case", CASES, ids=lambda case: case["name"])
def test_case(case):
    with ThreadPoolExecutor() as pool, Broker(case.get("settings"), case.get("brokers", 1)) as ottla:
        steps = Steps(ottla, pool)
        try:
            for name, params, *expected in case["do"]:
                step = getattr(ottla if name in DIRECT else steps, name)
                if expected and isinstance(expected[0], dict) and "fails" in expected[0]:
                    with pytest.raises((ControlError, Refused)) as error:
                        step(**params)
                    assert expected[0]["fails"] in str(error.value)
                else:
                    found = step(**params)
                    assert all(matches(one, found) for one in expected), (name, params, found)
        finally:
            steps.stopping.set()
    assert not any(table.exists() for table in steps.tables)
