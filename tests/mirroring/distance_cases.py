"""Cases with a source that is far away. They count requests; `long_link` measures times."""

import random

from checks import TIMEOUT, becomes, contains, same
from cluster_client import numbered
from destination import identical
from fixture import Run
from source import Kafka

PRODUCE, FETCH, LIST_OFFSETS, API_VERSIONS, WRITE_TXN_MARKERS = 0, 1, 2, 18, 27
ROUND_TRIP = 0.15


def far_partitions(run: Run, kafka: Kafka) -> None:
    """A verification and a reversal of 150 partitions combine their requests, so that they share the round trips."""
    partitions, (proxy,) = 150, kafka.proxies
    topic, producer = kafka.create(run.name("orders"), partitions), kafka.producer()
    for partition in range(partitions):
        producer.enqueue(topic, numbered("old", 3), partition)
    producer.finish()
    proxy.latency = ROUND_TRIP
    ottla = run.mirror(kafka, proxied=True)
    ottla.mirror("status", "--wait")
    proxy.requests.clear()
    ottla.mirror("verify")
    assert proxy.requests[API_VERSIONS] < partitions / 4 and proxy.requests[LIST_OFFSETS] < 2 * partitions, proxy.requests
    ottla.mirror("promote")
    producer = ottla.transactional(run.name("app"))
    for finish in (producer.commit_transaction, producer.abort_transaction, producer.commit_transaction, producer.commit_transaction):
        producer.begin_transaction()
        for partition in range(partitions):
            producer.enqueue(topic, numbered("new", 2), partition)
        producer.finish()
        finish(TIMEOUT)
    proxy.requests.clear()
    ottla.mirror("reverse", "--finish")
    assert max(proxy.requests[PRODUCE], proxy.requests[WRITE_TXN_MARKERS]) < partitions, proxy.requests
    same(kafka.records(topic), ottla.records(topic), "the records")


def far_backlog(run: Run, kafka: Kafka) -> None:
    """One partition with batches of all sizes is copied on many connections, also across a cut. `check` names the send buffer."""
    topic, producer, sizes, (proxy,) = kafka.create(run.name("large")), kafka.producer(), random.Random(1), kafka.proxies
    for _ in range(300):
        producer.send(topic, [sizes.randbytes(sizes.choice([100, 3_000, 9_000]))] * sizes.randrange(1, 90))
    ottla, proxy.latency = run.ottla({"ottla.memory.bytes": 2 << 30}), ROUND_TRIP
    ottla.connect({"bootstrap.servers": kafka.proxied})
    options = ["--topics", run.name("*"), "--groups", run.name("*"), "--no-acls", "--no-quotas"]
    notes = ottla.notes("check", *options)
    assert contains(notes, "socket.send.buffer.bytes=102400 limits a connection") and contains(notes, "the first copy takes about")
    proxy.requests.clear()
    ottla.mirror("create", *options)
    becomes(lambda: proxy.requests[API_VERSIONS] >= 12, True, "further connections")
    proxy.switch(proxy.home)
    proxy.latency = ROUND_TRIP
    identical(kafka, ottla, topic)
    ottla.mirror("verify")


def slow_source(run: Run, kafka: Kafka) -> None:
    """A source that takes 2.6 s for each response is not reported as down."""
    topic, (proxy,) = kafka.create(run.name("orders")), kafka.proxies
    ottla = run.mirror(kafka, proxied=True)
    ottla.mirror("status", "--wait")
    proxy.latency = 2.6
    kafka.send(topic, [b"late"])
    ottla.mirror("status", "--wait", "--timeout", f"{TIMEOUT}s")
    same(ottla.values(topic), [b"late"], "the records")


def purged_failback(run: Run, kafka: Kafka) -> None:
    """After a failback, records that were deleted in this cluster are no difference, as in a repartition topic of Kafka Streams."""
    topic = kafka.create(run.name("repartition"))
    kafka.send(topic, numbered("old", 5))
    ottla = run.mirror(kafka)
    ottla.mirror("promote")
    ottla.send(topic, numbered("new", 5))
    ottla.mirror("reverse")
    ottla.trim(topic, 8)
    ottla.mirror("reverse", "--finish")
    (row,) = ottla.mirror("verify")["items"]
    same((row["result"], row["not_compared"]), ("same", 8), "the result")
