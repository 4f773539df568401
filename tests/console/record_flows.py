"""Flows about records: complete lists, search, reading bytes, saving, sending again, and share groups."""
from __future__ import annotations

import json
import random
import re
import struct
import time
import uuid
from collections.abc import Callable
from datetime import UTC, datetime

from confluent_kafka import AcknowledgeType, Producer, ShareConsumer, murmur2
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions
from labels import LabelledProducer
from many import commit_for
from playwright.sync_api import Page, expect
from stage import READ_CLIPBOARD, Stage, until

NANOSECONDS = 1_700_000_000_123_456_789


def expect_list(page: Page, labels: list[str]) -> None:
    """Waits until the list has exactly these records, in this order."""
    expect(page.locator(".records tbody tr:not(.detail)")).to_have_text([re.compile(re.escape(label)) for label in labels])


def complete_lists(stage: Stage) -> None:
    """A page of a list or a search is the next 100 records by time, of its own topic, whichever brokers lead the partitions."""
    broker = stage.broker("log.retention.ms=-1", brokers=3)
    client, began = LabelledProducer(broker.bootstrap), int(datetime(2024, 1, 15, 12, tzinfo=UTC).timestamp()) * 1000
    written: dict[str, list[str]] = {"north": [], "south": []}
    for topic, labels in written.items():
        stage.run(broker, "topic", "create", topic, "--partitions", "6")
        # Partition 0 is busy, and the others are quiet.
        labels += [client.send(topic, 0 if index % 4 else 1 + index % 5, {"status": "ok"}, timestamp=began + 1000 * index) for index in range(600)]
    client.flush()
    page = stage.page(f"{broker.link}#/topics/north", timezone_id="Europe/Berlin")
    expect_list(page, written["north"][::-1][:100])
    page.get_by_role("button", name="Show more").first.click()
    expect_list(page, written["north"][::-1][:200])
    page.goto(f"{broker.link}#/topics/south?from=start&find=status")
    expect_list(page, written["south"][:100])
    page.goto(f"{broker.link}#/topics/north?find=status")
    expect_list(page, written["north"][::-1][:100])
    # An opened record stays where it is, and nothing that arrives meanwhile is lost.
    page.locator(".records [data-row]").first.click()
    expect(page.get_by_text("Live is paused")).to_be_visible()
    newer = client.send("north", 3, {"status": "ok"})
    client.flush()
    page.locator(".records [data-row]").first.click()
    expect_list(page, [newer, *written["north"][::-1][:100]])
    # More than can be followed: the list has the newest ones, not two parts with a hole between them.
    page.get_by_role("button", name="Live").click()
    burst = [client.send("north", 0, {"status": "ok"}) for _ in range(300)]
    client.flush()
    page.get_by_role("button", name="Live").click()
    expect_list(page, burst[::-1][:100])
    # A link names the same moment in another time zone.
    page.get_by_label("Begin").select_option("time")
    expect(page).to_have_url(re.compile("at=.*Z"))
    page.get_by_label("Time", exact=True).fill("2024-01-15T13:00:08")
    expect_list(page, written["north"][8:108])
    expect_list(stage.page(page.url, timezone_id="America/New_York"), written["north"][8:108])


def live_transactions(stage: Stage) -> None:
    """Records that were listed before their transaction ended get its outcome, and the committed ones are saved."""
    broker = stage.broker("num.partitions=2")
    producers = [LabelledProducer(broker.bootstrap, transactional_id=name) for name in ("commits", "aborts")]
    for partition, producer in enumerate(producers):
        producer.client.init_transactions(40)
        producer.client.begin_transaction()
        for _ in range(2):
            producer.send("ledger", partition)
        producer.flush()
    page = stage.page(f"{broker.link}#/topics/ledger")
    tags = page.locator(".records .tag")
    expect(tags).to_have_text(["open"] * 4)
    producers[0].client.commit_transaction(40)
    expect(tags).to_have_text(["open"] * 2)
    producers[1].client.abort_transaction(40)
    expect(tags).to_have_text(["aborted"] * 2)
    page.get_by_role("button", name="Save", exact=True).click()
    expect(page.get_by_text("Saved 2 records. Left out 2 records")).to_be_visible()


def added_partition(stage: Stage) -> None:
    """A live list includes a partition that is added while it is shown."""
    broker = stage.broker()
    client = LabelledProducer(broker.bootstrap)
    first = client.send("grows")
    client.flush()
    page = stage.page(f"{broker.link}#/topics/grows")
    page.wait_for_event("request", lambda request: "wait_ms" in (request.post_data or ""))
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_partitions([NewPartitions("grows", 2)])["grows"].result(40)
    client = LabelledProducer(broker.bootstrap)
    second = client.send("grows", 1)
    client.flush()
    expect_list(page, [second, first])


def interrupted_list(stage: Stage) -> None:
    """A list says when it cannot read, and continues by itself without a gap."""
    broker = stage.broker()
    client = LabelledProducer(broker.bootstrap)
    first = client.send("events")
    client.flush()
    page = stage.context().new_page()
    page.route("**/api/position", lambda route: route.abort(), times=1)
    page.goto(f"{broker.link}#/topics/events")
    expect_list(page, [first])
    page.route("**/api/records", lambda route: route.abort())
    expect(page.get_by_text("Live is interrupted")).to_be_visible()
    second = client.send("events")
    client.flush()
    page.unroute("**/api/records")
    expect_list(page, [second, first])
    expect(page.get_by_text("Live is interrupted")).to_have_count(0)


def offline_partition(stage: Stage) -> None:
    """A partition without a leader is named, and records of the others can still be sent again."""
    broker = stage.broker(brokers=3, control=True)
    broker.control("topic", name="single", partitions=3, replicas=1)
    client = LabelledProducer(broker.bootstrap)
    for partition in range(3):
        client.send("single", partition)
    client.flush()
    broker.control("broker", broker=3, act="kill")
    (offline,) = until("an offline partition", lambda: broker.ask("position", {"topic": "single"})[1].get("offline"), 60)
    for partition in range(3):
        _, response = broker.ask("change/produce", {"topic": "single", "again": [partition, "0"]})
        if partition == offline:
            assert f"partition {offline} has no leader" in response["error"]["message"], response
        else:
            assert response == {"partition": partition, "offset": "1"}, response
    page = stage.page(f"{broker.link}#/topics/single?tab=partitions")
    expect(page.get_by_text("not counting 1 unavailable partition")).to_be_visible()
    page.get_by_role("link", name="Brokers").click()
    expect(page.get_by_role("row", name=re.compile(r"^3 \S+:\d+ down$"))).to_be_visible()
    for path, counts in (("topics", 1), ("", 2)):
        page.goto(f"{broker.link}#/{path}")
        expect(page.get_by_title("Not counting 1 unavailable partition")).to_have_count(counts)


def phone_and_escapes(stage: Stage) -> None:
    """A phone has room for a record's value, JSON shows its letters, and a setting takes a unit."""
    broker = stage.broker()
    client = LabelledProducer(broker.bootstrap)
    client.client.produce("people", json.dumps({"name": "José 😀", "hidden": "\u202e"}))
    client.flush()
    page = stage.page(f"{broker.link}#/topics/people", viewport={"width": 390, "height": 800})
    row = page.locator(".records tbody tr").first
    value = row.locator("td").last.bounding_box()
    assert value and 300 < value["width"] <= 390, value
    row.locator("button").click()
    expect(page.get_by_label("value", exact=True)).to_contain_text(re.compile(r'"José 😀",\s+"hidden": "\\u202e"'))
    assert broker.ask("change/set", {"topic": "people", "key": "retention.ms", "value": "3d"})[0] == 200
    assert "259200000" in json.dumps(broker.ask("configs", {"topic": "people"})[1])


def whole_records(stage: Stage) -> None:
    """All of a record can be read, copied, saved and restored; a copy stays in its partition."""
    broker = stage.broker(f"log.message.timestamp.after.max.ms={2**63 - 1}", "num.partitions=2")
    client = LabelledProducer(broker.bootstrap)
    trace, long_key = "\tat a.b.C.run(C.java:1)\n" * 100 + "Caused by: the end", json.dumps({"tenant": "t" * 160, "id": 7})
    headers = [("trace", trace.encode()), ("raw", b"\xff\x00"), ("none", None), *((f"h{index}", b"v") for index in range(57))]
    other = 1 - murmur2(long_key.encode(), 2)
    client.send("letters", other, {"text": "x" * 6000, "err": "0x80070005", "name": "Иванов"}, key=long_key, headers=headers)
    client.send("letters", other, key="evil\u202egnp.exe", timestamp=NANOSECONDS)
    client.client.produce("letters", b"\x00\x00\x00\x00\x11\x00\x08\x96\x01\x12\x05hello", struct.pack(">q", 1_700_000_000_000), partition=1 - other)
    client.client.produce("letters", None, uuid.UUID(int=2**127 + 5).bytes, partition=1 - other)
    client.flush()
    page = stage.page(f"{broker.link}#/topics/letters")
    rows = page.locator(".records tbody tr")
    expect(rows.filter(has_text=str(NANOSECONDS))).to_contain_text("evil\\u{202e}gnp.exe")
    avro = rows.filter(has_text="schema 17")
    expect(avro.locator("td.key")).to_have_text(re.compile(r"^1700000000000 0x0000018bcfe56800 8 B$"))
    expect(avro.locator("td").last).to_have_text(re.compile("^schema 17 hello 0x"))
    avro.locator("button").click()
    expect(page.get_by_label("value", exact=True)).to_contain_text(re.compile(r"68 65 6c 6c 6f +\.+hello"))
    if stage.shows:
        page.screenshot(path=stage.shown("record-binary"))
    page.get_by_label("Show value as").select_option("Protobuf")
    expect(page.get_by_label("value", exact=True)).to_have_text('1: 150\n2: "hello"')
    rows.filter(has_text="0x8000").locator("button").click()
    page.get_by_label("Show key as").select_option("UUID")
    expect(page.get_by_label("key", exact=True)).to_have_text("80000000-0000-0000-0000-000000000005")
    rows.filter(has_text="tenant").locator("button").click()
    expect(page.get_by_label("key", exact=True)).to_contain_text('"id": 7')
    expect(page.locator(".headers")).to_contain_text(re.compile("Caused by: the end.*h56", re.DOTALL))
    page.get_by_role("button", name="Copy").last.click()
    until("the whole value in the clipboard", lambda: "x" * 6000 in page.evaluate(READ_CLIPBOARD))
    if stage.shows:
        page.screenshot(path=stage.shown("record-headers"), full_page=True)
    stage.accessible(page)
    saved_and_restored(stage, page)
    stage.has_copies = True
    page.get_by_role("button", name="Send again").click()
    page.locator(".sure .danger").click()
    expect(page.get_by_text(f"Stored once more: partition {other},")).to_be_visible()
    for text in ("0x80070005", "иванов"):
        page.goto(f"{broker.link}#/topics/letters?find={text}")
        expect(page.get_by_label("Find in records")).to_have_value(text)
        expect(rows.filter(has_text="tenant")).to_have_count(2)
    stage.run(broker, "topic", "create", "typed", "--partitions", "1")
    assert broker.ask("change/produce", {"topic": "typed", "value": "0g", "formats": {"value": "hex"}})[0] == 400
    page.goto(f"{broker.link}#/topics/typed?tab=send")
    page.get_by_role("textbox", name="Key").fill("68 69")
    page.get_by_label("key as").select_option("hex")
    page.get_by_role("textbox", name="Value").fill("0x80070005")
    page.get_by_role("button", name="Send").click()
    expect(page.get_by_text("Stored: partition 0")).to_be_visible()
    typed = json.loads(stage.run(broker, "consume", "typed", "-e", "--format", "json"))
    assert (typed["key"], typed["value"]) == ("hi", "0x80070005"), typed


def saved_and_restored(stage: Stage, page: Page) -> None:
    """The file is what `consume` writes, without the aborted record, and `produce` makes the same records of it."""
    broker = stage.brokers[0]

    def consumed(topic: str) -> list[str]:
        lines = stage.run(broker, "consume", topic, "-e", "--isolation", "read-committed", "--format", "json").split("\n")[:-1]
        return sorted(lines, key=lambda line: json.loads(line)["partition"])

    aborting = LabelledProducer(broker.bootstrap, transactional_id="undone").client
    aborting.init_transactions(20)
    aborting.begin_transaction()
    aborting.produce("letters", b"never committed", partition=0)
    aborting.flush()
    aborting.abort_transaction()
    page.reload()
    expect(page.locator(".records tbody tr").filter(has_text="never committed")).to_be_visible()
    with page.expect_download() as download:
        page.get_by_role("button", name="Save", exact=True).click()
    expect(page.get_by_text("Saved 4 records. Left out 1 record of aborted or open transactions.")).to_be_visible()
    saved = download.value.path().read_text()
    assert saved.split("\n")[:-1] == consumed("letters")
    stage.run(broker, "produce", "restore", "--input", "json", stdin=saved)
    assert [line.replace('"topic":"restore"', '"topic":"letters"') for line in consumed("restore")] == consumed("letters")


def share_group(stage: Stage) -> None:
    """A share group shows the figures of `ottla group describe`, and a warning once its worker has stopped."""
    broker = stage.broker()
    client = LabelledProducer(broker.bootstrap)
    for index in range(40):
        client.send(("jobs", "mail")[index % 2], timestamp=int(time.time()) * 1000 - 600_000)
    client.flush()
    earliest = ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    for altered in admin.incremental_alter_configs([ConfigResource("GROUP", "workers", incremental_configs=[earliest])]).values():
        altered.result(30)
    worker = ShareConsumer({"bootstrap.servers": broker.bootstrap, "group.id": "workers", "share.acknowledgement.mode": "explicit"})
    worker.subscribe(["jobs"])
    # The first record stays, so the lag is less than the end minus the start offset.
    for record in until("records", lambda: list(worker.poll(0.2)), 60):
        worker.acknowledge(record, AcknowledgeType.ACCEPT if record.offset() in range(1, 6) else AcknowledgeType.RELEASE)
    worker.commit_sync()
    (described,) = json.loads(stage.run(broker, "group", "describe", "workers", "--format", "json"))["items"]
    assert described["lag"] == 15, described
    page = stage.page(f"{broker.link}#/topics/jobs?tab=groups")
    expect(page.locator("tbody tr")).to_have_text(re.compile("workers.*share15$"))
    page.goto(broker.link)
    page.locator(".lagging").get_by_role("link", name="workers").click()
    work = [str(described["work"][0][name]) for name in ("locked", "waiting", "deliveries", "dead_letters")]
    expect(page.locator("tbody").first.locator("td")).to_have_text(["0", "0", "20", re.compile(r"^15 · oldest \d+ min"), *work])
    worker.close()
    expect(page.locator(".why")).to_contain_text("no worker is connected")
    expect(page.locator(".bar")).to_contain_text("lag of 15 records")
    expect(page.get_by_role("heading", name="Reset offsets")).to_have_count(0)
    if stage.shows:
        page.screenshot(path=stage.shown("share-group"))
    fits_a_phone(stage, page)


def fits_a_phone(stage: Stage, page: Page) -> None:
    """No page is wider than a phone, with long names in it."""
    broker, name = stage.brokers[0], "orders_of_the_european_warehouse_v2"
    client = LabelledProducer(broker.bootstrap, transactional_id=f"{name}_tx")
    client.client.init_transactions(20)
    client.client.begin_transaction()
    client.send(name)
    client.flush()
    commit_for(broker.bootstrap, [f"{name}_reader"], name)
    page.set_viewport_size({"width": 375, "height": 700})
    for path in ("transactions", "groups", f"groups/{name}_reader", "groups/workers", "topics", f"topics/{name}"):
        page.goto(f"{broker.link}#/{path}")
        expect(page.locator("tbody tr").filter(has_text={"transactions": "from group", "groups/workers": "jobs"}.get(path, name)).first).to_be_visible()
        if stage.shows:
            page.screenshot(path=stage.shown(f"phone-{path.replace('/', '-')}"))
        assert page.evaluate("document.documentElement.scrollWidth") <= 375, path


def compressed_copies(stage: Stage) -> None:
    """A record that fits only when compressed can be dead-lettered and sent again. A dead letter names what it lacks."""
    broker = stage.broker()
    stage.run(broker, "topic", "create", "jobs", "dlq.jobs")
    stage.run(broker, "config", "set", "--topic", "dlq.jobs", "errors.deadletterqueue.group.enable=true", "max.message.bytes=2000")
    stage.run(broker, "config", "set", "--group", "workers", "share.auto.offset.reset=earliest",
              "errors.deadletterqueue.topic.name=dlq.jobs", "errors.deadletterqueue.copy.record.enable=true")
    client = Producer({"bootstrap.servers": broker.bootstrap, "compression.type": "zstd", "message.max.bytes": 3_000_000})
    noise = random.Random(0).randbytes(3000)
    for key, value in ((b"k", b"x" * 2_000_000), (b"k", noise), (noise, b"v")):
        client.produce("jobs", value, key, headers={"trace": "t"})
    assert client.flush(30) == 0
    with ShareConsumer({"bootstrap.servers": broker.bootstrap, "group.id": "workers", "share.acknowledgement.mode": "explicit"}) as worker:
        worker.subscribe(["jobs"])
        rejected = 0
        while rejected < 3:
            for record in until("records", lambda: list(worker.poll(0.2))):
                worker.acknowledge(record, AcknowledgeType.REJECT)
                rejected += 1
            worker.commit_sync()
    until("three dead letters", lambda: broker.ask("position", {"topic": "dlq.jobs"})[1]["records"] == 3)
    found = []
    for letter in broker.ask("records", {"topic": "dlq.jobs", "at": {"0": ["0", "0", "3"]}, "limit": 3})[1]["records"]:
        headers = {name: value["text"] for name, value in letter["headers"]}
        found.append((*(letter[part] and letter[part]["bytes"] for part in ("key", "value")), headers.get("trace"), headers.get("__dlq.errors.omitted")))
    _, copy = broker.ask("change/produce", {"topic": "jobs", "again": [0, "0"]})
    assert found == [(1, 2_000_000, "t", None), (1, None, "t", "value"), (None, None, None, "key,value,headers")], (found, copy)
    assert copy == {"partition": 0, "offset": "3"}, copy


RECORD_FLOWS: list[Callable[[Stage], None]] = [
    phone_and_escapes,
    complete_lists, live_transactions, added_partition, interrupted_list, offline_partition, whole_records, share_group,
    compressed_copies,
]
