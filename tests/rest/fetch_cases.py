"""Paging by `Ottla-Next-Offset` gives the records that a `read_committed` consumer reads."""

import random
import struct

from deployment import WAIT, Brokers, Record, Run
from produce_cases import AVRO_ORDER
from rest_client import AVRO, JSON, TIMEOUT, Response, fetch_path, from_base64, same

MIB = 1 << 20


def compare(brokers: Brokers, topic: str, *sizes: int) -> list[Record]:
    """Pages with each `max_bytes`, in both formats."""
    expected = brokers.consume(topic)
    assert expected, f"{topic} is empty"
    for size in sizes:
        same([Record.from_fetch(record) for record in brokers.api().page_through(topic, max_bytes=size)], expected, f"{topic} in pages of {size} bytes")
        offsets = [record["offset"] for record in brokers.api().page_through(topic, accept=JSON, max_bytes=size)]
        same(offsets, [record.offset for record in expected], f"{topic} as JSON in pages of {size} bytes")
    return expected


def transactions(run: Run) -> None:
    """Pages pass markers and the aborted records of two interleaved producers, and stop at an open transaction."""
    brokers = run.cluster()
    api, topic = brokers.api(), brokers.create("orders")
    producers = [brokers.producer({"transactional.id": codec, "compression.type": codec}) for codec in ("none", "zstd")]
    for producer in producers:
        producer.init_transactions(TIMEOUT)
    for commits in ((False, False), (True, False), (False, True), (True, True), (False, False)):
        for producer in producers:
            producer.begin_transaction()
        for producer, commit in [*zip(producers, commits, strict=True)] * 2:
            for number in range(3):
                producer.produce(topic, b"committed" * 20 if commit else bytes(200_000), str(number), headers=[("a", b"\xff"), ("b", None)])
            producer.flush(TIMEOUT)
        for producer, commit in zip(producers, commits, strict=True):
            (producer.commit_transaction if commit else producer.abort_transaction)(TIMEOUT)
    WAIT.until_equal("the last marker", lambda: api.offsets(topic), (0, 70))
    producers[0].begin_transaction()
    producers[0].produce(topic, b"open")
    producers[0].flush(TIMEOUT)
    api.produce(topic, "behind").json()
    same(len(compare(brokers, topic, 0, 1000, MIB)), 24, "committed records")
    for offset in (70, 71, 72):
        page = api.fetch(topic, offset)
        same((page.json(), page.next_offset), ([], offset), "a page in the open transaction")
    waiting = api.send("GET", fetch_path(topic, 70, timeout=20_000))
    producers[0].commit_transaction(TIMEOUT)
    same([from_base64(record["value"]) for record in Response.read(waiting).json()], [b"open", b'"behind"'], "the waiting fetch")


def compacted(run: Run) -> None:
    """Pages pass the gaps and tombstones of a compacted topic, with every codec."""
    brokers = run.cluster()
    topic, keys = brokers.create("prices", 1, {"cleanup.policy": "compact"}), random.Random(1)
    for codec in ("none", "gzip", "snappy", "lz4", "zstd"):
        producer = brokers.producer({"compression.type": codec, "batch.num.messages": 20})
        for number in range(200):
            producer.produce(topic, None if number % 11 == 0 else f"{number:0100}", f"{codec}-{number}" if number % 40 == 0 else str(keys.randrange(15)))
        same(producer.flush(TIMEOUT), 0, "unsent records")
    brokers.ottla("topic", "compact", topic)
    assert len(compare(brokers, topic, 1, 1000, MIB)) <= 40, "the topic was not compacted"


def tiered(run: Run) -> None:
    """Pages go from tiered storage into the local log."""
    (run.folder / "store").mkdir()
    store = {"remote.log.storage.system.enable": "true", "ottla.remote.store": f"file://{run.folder}/store", "remote.log.manager.task.interval.ms": 200}
    brokers = run.cluster({**store, "log.retention.check.interval.ms": 200, "log.initial.task.delay.ms": 0})
    topic = brokers.create("events", 1, {"remote.storage.enable": "true", "segment.bytes": MIB, "local.retention.bytes": 1, "retention.ms": -1})
    producer, data = brokers.producer({"transactional.id": "events", "batch.size": 100_000}), random.Random(1)
    producer.init_transactions(TIMEOUT)
    for index in range(12):
        producer.begin_transaction()
        for _ in range(50):
            producer.produce(topic, data.randbytes(10_000))
        producer.flush(TIMEOUT)
        (producer.abort_transaction if index % 3 == 1 else producer.commit_transaction)(TIMEOUT)
    WAIT.until_equal("the last marker", lambda: brokers.api().offsets(topic), (0, 612))
    segments = run.folder / "cluster/1" / f"{topic}-0"
    WAIT.until("the leader to delete its first segment", lambda: min(int(file.stem) for file in segments.glob("*.log")) > 0)
    same(len(compare(brokers, topic, 300_000, 16 * MIB)), 400, "committed records")


def undecodable(run: Run) -> None:
    """A record that is not JSON, or does not fit its schema, comes as base64 and blocks no reader. So does a large one."""
    brokers = run.cluster()
    api, topic = brokers.api(), brokers.create("orders", 1, {"max.message.bytes": 8 * MIB})
    order = {"value_schema": AVRO_ORDER, "records": [{"value": {"id": 1, "note": None}}]}
    schema_id = api.post(f"/topics/{topic}", order, AVRO).json()["value_schema_id"]
    odd = [b"", b"plain text", b"\xff\xfe", b'{"a":', b'"\xff"', b"1 2", b"NaN", b"[" * 5000 + b"]" * 5000, b"\0", struct.pack(">bi", 0, schema_id) + b"\xff",
           struct.pack(">bi", 0, 999_999) + b"\2", b"\xff" * 3 * MIB]
    producer = brokers.producer({"message.max.bytes": 8 * MIB})
    for value in odd:
        producer.produce(topic, value, value[:100])
    same(producer.flush(TIMEOUT), 0, "unsent records")
    api.produce(topic, "last").json()
    compare(brokers, topic, 1, MIB)
    first, *middle, last = api.page_through(topic, accept=JSON)
    same((first["value"], last["value"], "value_encoding" in last), ({"id": 1, "note": None}, "last", False), "the records that are JSON")
    same([(record.get("value_encoding"), record.get("key_encoding")) for record in middle], [("base64", "base64")] * len(odd), "encodings")
    same([from_base64(record["value"]) for record in middle], odd, "values")


def waiting(run: Run) -> None:
    """A fetch at the end returns an empty page after its timeout, or the next record, small or large."""
    brokers = run.cluster()
    api, topic = brokers.api(), brokers.create("orders")
    page = api.fetch(topic, 0, timeout=100)
    same((page.json(), page.next_offset), ([], 0), "the page of an empty partition")
    for offset, value in enumerate(["small", "large" * 100_000]):
        fetches = [brokers.api(node).send("GET", fetch_path(topic, offset, timeout=20_000), headers={"Accept": JSON}) for node in brokers.nodes]
        api.produce(topic, value).json()
        for page in map(Response.read, fetches):
            same(([record["value"] for record in page.json()], page.next_offset), ([value], offset + 1), "the page of a waiting fetch")


def large_offsets(run: Run) -> None:
    """Offsets above 2^53, which a double cannot hold, keep every digit. The case moves a stopped broker's only batch there."""
    brokers, start = run.broker(), 2**53 + 1
    topic = brokers.create("orders")
    brokers.api().produce(topic, 1, 2, 3).json()
    brokers.nodes[0].stop()
    log = run.folder / "broker" / f"{topic}-0"
    batch = (log / f"{0:020}.log").read_bytes()
    for file in set(log.iterdir()) - {log / "partition.metadata"}:
        file.unlink()
    # The checksum does not cover a batch's base offset.
    (log / f"{start:020}.log").write_bytes(struct.pack(">q", start) + batch[8:])
    brokers.nodes[0].start(TIMEOUT)
    api = brokers.api()
    same(api.produce(topic, 4).json()["offsets"][0]["offset"], start + 3, "the v2 offset")
    same(api.produce_v3(topic, {"value": {"type": "JSON", "data": 5}}).json()["offset"], start + 4, "the v3 offset")
    same([record.offset for record in compare(brokers, topic, 1, MIB)], list(range(start, start + 5)), "offsets")
    assert f"{start} to {start + 5}" in api.fetch(topic, start - 1).json(400)["message"]
