"""Lag that committed offsets do not show, in the console, the command line and the metrics."""
from __future__ import annotations

import re
import subprocess
from contextlib import closing
from urllib.request import urlopen

from confluent_kafka import Consumer, Producer, TopicPartition
from playwright.sync_api import expect
from stage import Broker, Stage, until


def consumer_of(broker: Broker) -> Consumer:
    return Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "billing", "enable.auto.commit": False, "auto.offset.reset": "earliest"})


def uncommitted_partition(stage: Stage) -> None:
    """A consumer that never gets past a partition's first record does not look healthy. Empty partitions do not count."""
    broker = stage.broker()
    stage.run(broker, "topic", "create", "orders:4")
    for partition in "012":
        stage.run(broker, "produce", "orders", "-p", partition, stdin="x\n" * 5)
    assert broker.ask("change/delete-records", {"topic": "orders", "before": {"2": "5"}})[0] == 200
    page = stage.page(broker.link)
    row = page.get_by_role("row").filter(has_text="billing")
    with closing(consumer_of(broker)) as consumer:
        consumer.subscribe(["orders"])
        until("a record", lambda: consumer.poll(0.2))
        expect(row.locator(".state.warn")).to_contain_text("Stable, no commit on 2 partitions")
        with urlopen(f"{broker.http}/metrics", timeout=60) as response:
            assert b'lag_unknown_partitions{consumergroup="billing",topic="orders"} 2\n' in response.read()
        consumer.commit(offsets=[TopicPartition("orders", 0, 5)], asynchronous=False)
    expect(row).to_contain_text(re.compile("Empty, no commit on 1 partition.*unknown"))
    expect(page.get_by_text("1 with unknown lag")).to_be_visible()
    row.get_by_role("link").click()
    expect(page.locator(".why")).to_contain_text("no active consumers")
    expect(page.locator(".bar")).to_contain_text("lag unknown")
    expect(page.get_by_text("The lag of the last hour is unknown.")).to_be_visible()
    page.goto(f"{broker.link}#/topics/orders?from=group&at=billing")
    expect(page.locator("td.partition")).to_have_text(["1"] * 5)

    for command, code in (("list", 0), ("describe billing", 0), ("lag", 0), ("lag --max 4", 3), ("lag --max 5", 0)):
        done = subprocess.run([stage.ottla, "group", *command.split(), "-b", broker.bootstrap], capture_output=True, text=True, check=False)
        assert done.returncode == code and "omits the records of orders-1, where" in done.stderr, done
    with urlopen(f"{broker.http}/metrics", timeout=60) as response:
        assert b'lag_unknown_partitions{consumergroup="billing",topic="orders"} 1\n' in response.read()


def lag_beside_a_marker(stage: Stage) -> None:
    """A partition with only a transaction marker left does not hide another partition's unread record."""
    broker = stage.broker()
    stage.run(broker, "topic", "create", "orders:3")
    stage.run(broker, "produce", "orders", "-p", "1", stdin="read\nunread\n")
    client = Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": "till"})
    client.init_transactions(30)
    client.begin_transaction()
    for partition in (0, 2):
        client.produce("orders", "read", partition=partition)
    client.commit_transaction(30)
    with closing(consumer_of(broker)) as consumer:
        consumer.commit(offsets=[TopicPartition("orders", partition, 1) for partition in range(3)], asynchronous=False)
    until("the markers", lambda: broker.ask("topic", {"name": "orders"})[1]["records"] == 6)
    (row,) = broker.ask("groups")[1]["rows"]
    assert row["lag"] > 0 and row["waits_ms"] is not None, row


LAG_FLOWS = [uncommitted_partition, lag_beside_a_marker]
