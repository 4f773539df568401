"""Retry backoff and the delivery delay of share groups. Only lower bounds of times are checked, so a slow machine passes."""
import itertools
import signal
import time
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import AcknowledgeType, Producer, ShareConsumer
from fixture import TIMEOUT, case, command, go_client, java_client, until

SETTINGS = {"group.share.auto.offset.reset": "earliest", "group.errors.deadletterqueue.topic.name": "dlq.jobs",
            "group.share.min.heartbeat.interval.ms": 500, "group.share.heartbeat.interval.ms": 500, "group.share.max.partition.max.record.locks": 10_000}
BACKOFF = "ottla.share.retry.backoff.ms"


def fill(run, count, *group_settings):
    run.cli("topic", "create", "jobs")
    run.cli("topic", "create", "dlq.jobs", "--config", "errors.deadletterqueue.group.enable=true")
    run.cli("produce", "jobs", "-X", "batch.size=4096", stdin="job\n" * count)
    run.cli("config", "set", "--group", "workers", *group_settings)


def dead_letters(run):
    return len(run.cli("consume", "dlq.jobs", "--exit-at-end", "--format", "json").splitlines())


def work(run, fails, is_done):
    """Runs one member. Returns each delivery's offset, count and time."""
    member = ShareConsumer({"bootstrap.servers": run.bootstrap, "group.id": "workers", "share.acknowledgement.mode": "explicit", "log_level": 0})
    member.subscribe(["jobs"])
    seen, deadline = [], time.monotonic() + TIMEOUT
    while not is_done(seen):
        assert time.monotonic() < deadline, f"timed out after {len(seen)} deliveries"
        for record in member.poll(0.1):
            seen.append((record.offset(), record.delivery_count(), time.time()))
            member.acknowledge(record, AcknowledgeType.RELEASE if fails(seen) else AcknowledgeType.ACCEPT)
    member.commit_sync(TIMEOUT)
    member.close()
    return seen


def records(run):
    return (run.items("group", "describe", "workers")[0].get("work") or [{}])[0]


@case(quick=True)
def doubling(run):
    first = 0.25 if run.is_quick else 1
    run.single(SETTINGS | {BACKOFF: int(first * 1000)})
    fill(run, 1, "share.delivery.count.limit=5")
    with ThreadPoolExecutor() as threads:
        others = [threads.submit(command, *client, "release", run.bootstrap, "jobs") for client in (java_client(), [go_client()])]
        times = [[at for *_, at in work(run, lambda _: True, lambda seen: len(seen) == 5)]]
        times += [[int(millis) / 1000 for millis in other.result().split()] for other in others]
    for client, deliveries in zip(("librdkafka", "Java", "franz-go"), times, strict=True):
        gaps = [round(later - earlier, 3) for earlier, later in itertools.pairwise(deliveries)]
        print(f"        {client}: {gaps}")
        assert all(gap >= first * factor for gap, factor in zip(gaps, (1, 2, 4, 8), strict=True)), client
    until("one dead letter per group", lambda: dead_letters(run) == 3)


@case(quick=False)
def others_overtake(run):
    run.single(SETTINGS)
    fill(run, 100_000, f"{BACKOFF}=300000")
    seen = work(run, lambda seen: seen[-1][0] % 100 == 0, lambda seen: len(seen) >= 100_000)
    assert sorted(offset for offset, *_ in seen) == list(range(100_000))
    run.cli("config", "set", "--group", "workers", f"{BACKOFF}=0")
    seen = work(run, lambda _: False, lambda seen: len(seen) >= 1000)
    assert sorted(one[:2] for one in seen) == [(offset, 2) for offset in range(0, 100_000, 100)]


@case(quick=False)
def outage(run):
    run.single(SETTINGS)
    fill(run, 20_000, f"{BACKOFF}=1000")
    work(run, lambda seen: seen[-1][2] < seen[0][2] + 10, lambda seen: sum(at >= seen[0][2] + 10 for *_, at in seen[-20_000:]) == 20_000)
    assert dead_letters(run) == 0


@case(quick=False)
def failover(run):
    cluster = run.cluster(SETTINGS)
    fill(run, 19_000, f"{BACKOFF}=45000", "share.partition.max.record.locks=10000")
    first = {offset: at for offset, _, at in work(run, lambda seen: seen[-1][0] % 2, lambda seen: len(seen) >= 19_000)}
    # One of them leads the partition, and one coordinates it.
    for node in cluster.nodes:
        cluster.stop(node, how=signal.SIGKILL)
        cluster.start(node)
    assert time.time() < first[1] + 40, "the restarts took as long as the backoff, so an early delivery would pass"
    seen = work(run, lambda _: False, lambda seen: len(seen) >= 9500)
    assert sorted(one[:2] for one in seen) == [(offset, 2) for offset in range(1, 19_000, 2)]
    assert all(at >= first[offset] + 45 for offset, _, at in seen)


@case(quick=False)
def delay(run):
    run.single(SETTINGS)
    fill(run, 1_000_000, "ottla.share.delivery.delay.ms=3600000")
    shown = {}
    assert work(run, lambda _: False, lambda _: "workers" in run.cli("group", "list") and (shown.update(records(run)) or shown.get("next_due"))) == []
    assert (shown["locked"], shown["waiting"]) == (0, 0)
    until("the member to leave", lambda: run.items("group", "list")[0]["state"] == "Empty")
    run.cli("group", "seek", "workers", "--to", "end", "--yes")
    run.cli("config", "set", "--group", "workers", "ottla.share.delivery.delay.ms=3000")
    producer, sent = Producer({"bootstrap.servers": run.bootstrap}), time.time()
    producer.produce("jobs", b"from the future", timestamp=int((sent + 3000) * 1000))
    producer.flush(TIMEOUT)
    [(offset, _, at)] = work(run, lambda _: False, bool)
    assert offset == 1_000_000
    assert at >= sent + 3
