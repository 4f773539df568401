"""Damages one file of a three-broker cluster, and checks what clients get and whether the cluster heals.

    disk-damage OTTLA [--list] [--jobs N] [--wait S] [--keep] [NAME or GLOB ...]

Consumers use librdkafka's defaults: check.crcs=false, read_committed.
A name is FILE.DAMAGE.WHEN. Broker 1 has the damage, and is made leader whenever the cluster allows it.
WHEN is `stopped` (after a clean stop), `running` (after one full read) or `killed` (after kill -9).
In `*-crcs` the consumer checks CRCs, and retries after an error.
`all.*` damages a different batch on each replica, so every record still has two intact copies.
In `all.last-copy-crcs` both followers have the same damage, which leaves one. `two.*` spares broker 3.
In `wal.*` the segment of `plain` loses its newest records too, as in a power loss.
`upload.*` tiers the topic after the damage, to a directory store. `rebuild*` then replaces the disk of broker 3.

    right     clients got the acknowledged data, at most after errors, and all replicas are whole again;
              or the file has no copy elsewhere, and its broker exits and names it while the others serve
    LOST      the brokers removed the last intact copy of a batch
    WRONG     a client got altered, aborted, misplaced or too few records or a wrong offset, or crashed
    STUCK     clients still cannot read or write after --wait seconds
    UNHEALED  clients are served, but a replica stays damaged, offline or out of sync
    SETUP     the case did not get as far as its damage
"""

import argparse
import fnmatch
import gc
import multiprocessing
import os
import shutil
import signal
import struct
import subprocess
import sys
import tempfile
import time
from contextlib import closing, suppress
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, OffsetSpec
from support.broker import Ottla
from support.ports import reserve_port
from support.process import stop_all
from support.waiting import Waiter

NODES = (1, 2, 3)
TOPICS = ("plain", "compact", "txn")
OFFSETS, TXN_STATE, METADATA = "__consumer_offsets", "__transaction_state", "__cluster_metadata"
LOG_START = 20  # of `plain`, after DeleteRecords
GROUPS = {f"group-{n}": 100 + n for n in range(4)}


class Wrong(Exception):
    """A client got a wrong answer."""


class NotYet(Exception):
    """A state that may still pass."""


NOT_YET = (NotYet, KafkaException, FileNotFoundError)


def retry(seconds, action):
    try:
        return Waiter(seconds, pause=0.4, retry_on=NOT_YET).retry(action)
    except NOT_YET as error:
        raise NotYet(str(error)) from None


class Cluster:
    def __init__(self, root, ports, settings=()):
        self.root, self.ports, self.settings, self.brokers = Path(root), ports, dict(setting.split("=", 1) for setting in settings), {}
        self.servers = ",".join(f"127.0.0.1:{port}" for port in ports[:3])
        self.client = {"bootstrap.servers": self.servers, "log_level": 0, "reconnect.backoff.max.ms": 300}
        self.root.mkdir(parents=True, exist_ok=True)

    def data(self, node):
        return self.root / f"data{node}"

    def log(self, node):
        return self.brokers[node].log.read_text(errors="replace")

    def segments(self, node, topic):
        return [path for path in sorted(self.data(node).glob(f"{topic}-0/*.log")) if path.stat().st_size]

    def start(self, *nodes):
        for node in nodes or NODES:
            settings = {
                "node.id": node,
                "listeners": f"PLAINTEXT://127.0.0.1:{self.ports[node - 1]},CONTROLLER://127.0.0.1:{self.ports[node + 2]}",
                "controller.listener.names": "CONTROLLER",
                "controller.quorum.bootstrap.servers": ",".join(f"127.0.0.1:{port}" for port in self.ports[3:]),
                "offsets.topic.num.partitions": 1,
                "transaction.state.log.num.partitions": 1,
                "auto.create.topics.enable": "false",
                "log.cleaner.backoff.ms": 500,
                "ottla.scrub.interval.ms": 5000,
            }
            broker = self.brokers[node] = Ottla(os.environ["OTTLA_BIN"], self.data(node), settings | self.settings, self.ports[node - 1])
            broker.spawn()  # A damaged broker may never be ready.
            (self.root / f"broker{node}.pid").write_text(str(broker.process.pid))

    def stop(self, *nodes, how=signal.SIGTERM):
        stop_all([self.brokers.pop(node) for node in nodes or list(self.brokers)], how)

    def exited(self):
        return [node for node, broker in self.brokers.items() if not broker.is_running()]

    def ottla(self, *args):
        done = subprocess.run([os.environ["OTTLA_BIN"], *args, "-b", self.servers], stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
        return done.stdout + done.stderr

    def settled(self, leader=1):
        """Every partition has three replicas in sync and, if given, this leader."""
        for node in self.exited():
            raise NotYet(f"broker {node} has exited: {self.log(node).strip().splitlines()[-1]}")
        admin = AdminClient(self.client)
        topics = admin.list_topics(timeout=3).topics
        for name in (*TOPICS, OFFSETS, TXN_STATE):
            if name not in topics or not topics[name].partitions:
                raise NotYet(f"{name} is not listed")
        partitions = {name: topic.partitions[0] for name, topic in topics.items()}
        if leader and any(one.leader != leader and leader in one.isrs for one in partitions.values()):
            self.ottla("partition", "elect", "--timeout", "3s")
        for name, one in partitions.items():
            if len(one.isrs) < 3 or one.leader < 0 or leader not in (None, one.leader):
                raise NotYet(f"{name} has leader {one.leader} and ISR {one.isrs}")


# ---- The data


def fill(cluster):
    """Returns the acknowledged and committed records as {topic: {offset: (key, value, timestamp)}}."""
    admin, acked = AdminClient(cluster.client), {topic: {} for topic in TOPICS}
    clock = iter(range(int(time.time() - 600) * 1000, 1 << 62, 10))

    def joined():
        if len(admin.list_topics(timeout=3).brokers) < 3:
            raise NotYet("fewer than three brokers")

    def send(producer, topic, keys, label="good"):
        sent = []
        for key in keys:
            stamp = next(clock)
            producer.produce(topic, f"{label}-{stamp}-".ljust(100, "x"), key, 0, timestamp=stamp, on_delivery=lambda *done: sent.append(done))
        if producer.flush(60) or any(error for error, _ in sent):
            raise NotYet(f"cannot fill {topic}")
        if label == "good":
            acked[topic].update({one.offset(): (one.key(), one.value(), one.timestamp()[1]) for _, one in sent})

    def configure(topic, configs):
        entries = [ConfigEntry(key, str(value), incremental_operation=AlterConfigOpType.SET) for key, value in configs.items()]
        for done in admin.incremental_alter_configs([ConfigResource("TOPIC", topic, incremental_configs=entries)]).values():
            done.result()

    def compacted():
        for node in NODES:
            closed = b"".join(path.read_bytes() for path in cluster.segments(node, "compact")[:-1])
            if closed.count(b"hot-0") > 1:
                raise NotYet("not compacted")

    retry(60, joined)
    for topic in TOPICS:
        config = {"internal.segment.bytes": "32768", "min.cleanable.dirty.ratio": "0.01", "cleanup.policy": "compact" if topic == "compact" else "delete"}
        admin.create_topics([NewTopic(topic, 1, replica_assignment=[list(NODES)], config=config)])[topic].result()
    producer = Producer({**cluster.client, "enable.idempotence": True, "linger.ms": 500})
    writer = Producer({**cluster.client, "transactional.id": "writer", "linger.ms": 500, "retry.backoff.ms": 10})
    writer.init_transactions(60)
    for client in (producer, writer):
        client.list_topics(timeout=30)
    for n in range(120):
        send(producer, "plain", [f"key-{n}-{k}" for k in range(10)])
        send(producer, "compact", [f"hot-{k}" if n % 3 == 2 else f"key-{n}-{k}" for k in range(10)])
    for n in range(40):
        writer.begin_transaction()
        for _ in range(3):
            send(writer, "txn", [f"key-{n}-{k}" for k in range(10)], "aborted" if n % 3 == 1 else "good")
        (writer.abort_transaction if n % 3 == 1 else writer.commit_transaction)(60)
    for behind in (50, 0):
        for group, offset in GROUPS.items():
            with closing(Consumer({**cluster.client, "group.id": group})) as member:
                retry(30, lambda at=offset - behind: member.commit(offsets=[TopicPartition("plain", 0, at)], asynchronous=False))
    with closing(Consumer({**cluster.client, "group.id": "busy"})) as member:
        for offset in range(300):  # so that no election reads the commits above
            retry(30, lambda at=offset: member.commit(offsets=[TopicPartition("plain", 0, at)], asynchronous=False))
    for done in admin.delete_records([TopicPartition("plain", 0, LOG_START)]).values():
        done.result()
    acked["plain"] = {offset: record for offset, record in acked["plain"].items() if offset >= LOG_START}
    for topic in (OFFSETS, TXN_STATE):
        cluster.ottla("partition", "move", f"{topic}:0", "--to", "1,2,3", "--wait")
    keys = (
        "retention.ms",
        "retention.bytes",
        "segment.ms",
        "flush.ms",
        "flush.messages",
        "delete.retention.ms",
        "max.compaction.lag.ms",
        "message.timestamp.after.max.ms",
        "message.timestamp.before.max.ms",
    )
    for n in range(290):  # enough changes for a metadata snapshot, and some after it
        configure("plain", dict.fromkeys(keys, 10**10 + n))
    configure("plain", {"retention.ms": 77777777777})
    retry(60, compacted)
    retry(60, cluster.settled)
    return acked


# ---- What clients get


def read(cluster, topic, start, seconds, **config):
    """Returns the records from `start` on, the errors, and whether the end was reached."""
    consumer = Consumer(
        {
            **cluster.client,
            "group.id": "reader",
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "fetch.wait.max.ms": 50,
            "auto.offset.reset": "error",
            **config,
        }
    )
    consumer.assign([TopicPartition(topic, 0, start)])
    records, errors, ended, deadline = [], set(), False, time.monotonic() + seconds
    while not ended and time.monotonic() < deadline:
        message = consumer.poll(0.2)
        if message is None:
            continue
        if not message.error():
            records.append((message.offset(), (message.key(), message.value(), message.timestamp()[1])))
        elif message.error().code() == KafkaError._PARTITION_EOF:
            ended = True
        else:
            errors.add(message.error().name())
            if config.get("check.crcs"):  # Retry at the same record, as a restarted application would.
                time.sleep(0.3)
                consumer.unassign()
                consumer.assign([TopicPartition(topic, 0, records[-1][0] + 1 if records else start)])
    consumer.close()
    return records, sorted(errors), ended


def check_records(cluster, topic, acked, seconds, start=-2, **config):
    records, errors, ended = read(cluster, topic, start, seconds, **config)
    records = [(offset, record) for offset, record in records if record[0] != b"probe"]
    got, known = dict(records), set(acked.values())
    needed = {record[0]: offset for offset, record in sorted(acked.items())}.values() if topic == "compact" else acked
    reached, delivered = float("inf") if ended else max(got, default=-1), set(got.values())
    strange = [record for offset, record in records if acked.get(offset) != record]
    aborted = sum((record[1] or b"").startswith(b"aborted") for record in strange)
    moved = sum(record in known for record in strange)
    counts = {
        "aborted": aborted,
        "at a wrong offset": moved,
        "altered or unknown": len(strange) - aborted - moved,
        "twice": len(records) - len(got),
        "missing": sum(start <= offset < reached and offset not in got and acked[offset] not in delivered for offset in needed),
    }
    told = ", ".join(errors) or "no error"
    if any(counts.values()):
        raise Wrong(f"{topic}: records " + ", ".join(f"{what}: {count}" for what, count in counts.items() if count) + f" ({told})")
    if not ended:
        raise NotYet(f"{topic}: the consumer stops after {len(got)} records ({told})")


def check_clients(cluster, acked, seconds, **config):
    admin = AdminClient(cluster.client)

    def expect(what, right, ask):
        try:
            found = retry(seconds, ask)
        except NotYet as error:
            raise NotYet(f"{what}: {error}") from None
        if found != right:
            raise Wrong(f"{what} is {found}, not {right}")

    def only(futures):
        return next(iter(futures.values())).result()

    def committed(group):
        with closing(Consumer({**cluster.client, "group.id": group})) as member:
            (found,) = member.committed([TopicPartition("plain", 0)], 3)
        if found.error:
            raise NotYet(found.error.name())
        return found.offset

    for topic in TOPICS:
        check_records(cluster, topic, acked[topic], seconds, **config)
    check_records(cluster, "plain", acked["plain"], seconds, start=455, **config)
    for offset in range(285, 1200, 40):
        query = {TopicPartition("plain", 0): OffsetSpec.for_timestamp(acked["plain"][offset][2])}
        expect("the offset for a timestamp", offset, lambda query=query: only(admin.list_offsets(query, request_timeout=3)).offset)
    for group, offset in GROUPS.items():
        expect(f"the offset of {group}", offset, lambda group=group: committed(group))
    expect("retention.ms", "77777777777", lambda: only(admin.describe_configs([ConfigResource("TOPIC", "plain")], request_timeout=3))["retention.ms"].value)


def check_writes(cluster, acked, seconds):
    writer, sent = Producer({**cluster.client, "transactional.id": "writer"}), []
    try:
        writer.init_transactions(seconds)
        writer.begin_transaction()
        for topic in TOPICS:
            writer.produce(topic, "probe", "probe", 0, on_delivery=lambda _, one: sent.append(one))
        writer.commit_transaction(seconds)
    except KafkaException as error:
        raise NotYet(f"no transaction: {error}") from None
    for one in sent:
        if one.offset() is not None and 0 <= one.offset() <= max(acked[one.topic()]):
            raise Wrong(f"{one.topic()}: offset {one.offset()} is used again")


def check_replicas(cluster, pristine, bad_batches):
    cluster.settled(leader=None)
    for node in NODES:
        for topic in (*TOPICS, OFFSETS, TXN_STATE, METADATA):
            log = b"".join(path.read_bytes() for path in cluster.segments(node, topic))
            whole = True
            if topic in ("plain", "txn"):
                before = b"".join(path.read_bytes() for path in pristine.segments(node, topic))
                whole = b"".join(batch for _, batch in batches(before) if base_offset(batch) >= LOG_START) in log
            if not whole or any(batch in log for batch in bad_batches):
                raise NotYet(f"{topic} stays damaged on broker {node}, and is listed as in sync")


# ---- Damage. Each function takes the file's content, changes it, and returns the damaged batch if there is one.


def batches(log):
    at = 0
    while at + 12 <= len(log):
        end = at + 12 + struct.unpack_from(">i", log, at + 8)[0]
        yield at, bytes(log[at:end])
        at = end


def base_offset(batch):
    return struct.unpack_from(">q", batch)[0]


def is_data(batch):
    return not batch[22] & 0x20


def in_batch(byte, mask, among=is_data, place=0.5):
    """Flips a bit of one batch. A negative `byte` counts from its end; a mask of None sets the lowest clear bit."""

    def damage(log):
        found = [(at, batch) for at, batch in batches(log) if among(batch)]
        at, batch = found[min(int(len(found) * place), len(found) - 1)]
        log[at + byte % len(batch)] ^= mask or ~batch[byte] & batch[byte] + 1
        return bytes(log[at : at + len(batch)])

    return damage


def flip(byte=None, mask=1):
    def damage(content):
        content[len(content) // 2 if byte is None else byte] ^= mask

    return damage


def flip_after(text, mask=1):
    def damage(content):
        content[content.index(text) + len(text)] ^= mask

    return damage


def zero(content):
    at = len(content) // 2 // 4096 * 4096
    content[at : at + 4096] = bytes(len(content[at : at + 4096]))
    return bytes(content[at - 64 : at + 4096]) if at else None


def zero_page_of(text):
    def damage(content):
        at = content.index(text) // 4096 * 4096
        content[at : at + 4096] = bytes(4096)

    return damage


def cut_at(text):
    def damage(content):
        del content[content.index(text) :]

    return damage


def zero_tail(content):
    content[-4096:] = bytes(len(content[-4096:]))


def truncate(content):
    del content[len(content) // 2 :]


def cut_at_batch(log):
    starts = [at for at, _ in batches(log)]
    del log[starts[len(starts) * 3 // 4] :]


def apply(path, damage):
    if damage is None:
        return path.unlink()
    with open(path, "r+b") as file:
        content = bytearray(file.read())
        before, batch = len(content), damage(content)
        file.seek(0)
        file.write(content)
        if len(content) < before:
            file.truncate()
    return batch


def segment(topic, index, suffix=".log"):
    return lambda cluster, node: cluster.segments(node, topic)[index].with_suffix(suffix)


def file(pattern):
    return lambda cluster, node: max(cluster.data(node).glob(pattern))


def is_commit(batch):
    return b"group-" in batch


def is_snapshot(batch):
    return b"snapshot" in batch[:300].lower()


def all_cases():
    """{name: (when, [(node, file, damage)], consumer configs)}"""
    cases = {"control.none.running": ("running", [], {}), "control.none.killed": ("killed", [], {})}
    value = in_batch(-5, 1)
    known = {
        "flip": flip(),
        "zero": zero,
        "truncate": truncate,
        "delete": None,
        "cut": cut_at_batch,
        "value": value,
        # Header fields that the CRC does not cover
        "offset": in_batch(7, None),
        "lastoffset": in_batch(6, 0x04, place=1),
        "length": in_batch(9, 0x10),
        "epoch": in_batch(13, 1),
        "magic": in_batch(16, 1),
        "pid": in_batch(50, 1, lambda batch: b"aborted" in batch),
        "marker": in_batch(69, 1, lambda batch: not is_data(batch) and batch[69] == 0),
    }

    def add(name, where, damages, whens, config=None, **special):
        for damage in damages.split():
            for when in whens.split():
                cases[f"{name}.{damage}.{when}"] = (when, [(1, where, {**known, **special}[damage])], config or {})

    add("old", segment("plain", 1), "value offset length zero truncate delete", "stopped running")
    add("old", segment("plain", 1), "lastoffset epoch magic", "running")
    add("old-crcs", segment("plain", 1), "value lastoffset", "running", {"check.crcs": True})
    add("oldest", segment("plain", 0), "delete", "stopped")
    add("active", segment("plain", -1), "value offset epoch zero cut delete", "stopped")
    add("active", segment("plain", -1), "value truncate", "killed")
    add("compact", segment("compact", 1), "value offset length zero truncate delete", "stopped")
    add("txn", segment("txn", 1), "pid marker", "stopped")
    add("index", segment("plain", 1, ".index"), "flip zero", "running")
    add("index", segment("plain", 1, ".index"), "truncate delete", "stopped")
    add("timeindex", segment("plain", 1, ".timeindex"), "flip", "stopped running", flip=flip(3 * 12 + 2))
    add("txnindex", segment("txn", 1, ".txnindex"), "flip zero", "stopped running", flip=flip(9))
    add("txnindex", segment("txn", 1, ".txnindex"), "delete", "stopped")
    add("txnindex-active", segment("txn", -1, ".txnindex"), "flip delete", "killed", flip=flip(9))
    add("producers", file("txn-0/*.snapshot"), "flip delete", "stopped")
    add("seals", file("txn-0/segment-seals"), "flip delete", "stopped")
    add("epochs", file("plain-0/leader-epoch-checkpoint"), "flip zero", "stopped", flip=flip(4, 8))
    add("topic-id", file("plain-0/partition.metadata"), "flip zero", "stopped", flip=other_letter)
    add("groups", segment(OFFSETS, -1), "value length cut", "stopped", value=in_batch(-16, 1, is_commit, 0.8), length=in_batch(9, 0x10, is_commit))
    add("txn-state", segment(TXN_STATE, -1), "value", "stopped")
    add("journal", file("replica-journal"), "flip truncate zerotail delete", "stopped", zerotail=zero_tail)
    add("wal", file("ottla-wal"), "none header value frame cut delete", "killed", none=lambda _: None, header=flip(9),
        value=flip_after(b"logged-5-"), frame=zero_page_of(b"logged-5-"), cut=cut_at(b"logged-5-"))
    add("recovery-point", file("recovery-point-offset-checkpoint"), "flip delete", "killed", flip=flip_after(b"plain 0 ", 2))
    add("log-start", file("log-start-offset-checkpoint"), "flip delete", "stopped", flip=flip_after(b"plain 0 ", 4))
    add("watermark", file("replication-offset-checkpoint"), "zero", "stopped")
    add("identity", file("meta.properties"), "zero", "stopped")
    add("quorum", file("ottla-quorum.json"), "truncate", "stopped")
    add("metadata", segment(METADATA, -1), "value cut delete", "stopped", value=in_batch(-5, 1, lambda batch: b"77777777777" in batch))
    add("metadata-snapshot", segment(METADATA, -1), "value", "stopped", value=in_batch(-5, 1, is_snapshot))
    add("rebuild", segment("plain", 1), "none value", "running", none=lambda _: None)
    add("rebuild-compact", segment("compact", 1), "value", "running")
    add("upload", segment("plain", 1), "none value lastoffset epoch", "running", none=lambda _: None)
    add("upload", segment("txn", 1, ".txnindex"), "txnindex", "running", txnindex=flip(9))

    def everywhere(name, when, where, damage, config=None):
        cases[f"all.{name}.{when}"] = (when, [(node, where(node), damage(node)) for node in NODES], config or {})

    cases["two.value-crcs.running"] = ("running", [(node, segment("plain", node - 1), value) for node in (1, 2)], {"check.crcs": True})
    everywhere("value-crcs", "running", lambda node: segment("plain", node - 1), lambda _: value, {"check.crcs": True})
    everywhere("last-copy-crcs", "running", lambda node: segment("plain", min(node - 1, 1)), lambda _: value, {"check.crcs": True})
    everywhere("compact-crcs", "running", lambda node: segment("compact", node - 1), lambda _: value, {"check.crcs": True})
    everywhere("truncate", "stopped", lambda node: segment("plain", node), lambda _: truncate)
    everywhere("groups", "stopped", lambda _: segment(OFFSETS, -1), lambda node: in_batch(-16, 1, is_commit, 0.45 + 0.15 * node))
    everywhere("metadata", "stopped", lambda _: segment(METADATA, -1), lambda node: in_batch(16, 1, place=0.9 + 0.02 * node))
    return cases


def other_letter(content):
    """Flips the case bit of a letter in the topic id."""
    start = content.index(b"topic_id: ") + 10
    content[next(at for at in range(start, len(content)) if chr(content[at]).isalpha())] ^= 0x20


# ---- Running


def upload(cluster, path, wait):
    """Tiers the topic of `path`, and waits until its records are only in the store."""
    topic = path.parent.name.removesuffix("-0")

    def gone():
        cluster.ottla("topic", "set", topic, "remote.storage.enable=true", "local.retention.ms=1s")
        if any(cluster.segments(node, topic) for node in NODES):
            raise NotYet("uploads have stopped")

    retry(2 * wait, gone)


def write_through_wal(cluster, acked):
    """Adds records that broker 1 has synced only in its write-ahead log. Returns their segment, and its length before."""
    retry(30, (cluster.data(1) / "ottla-wal").stat)
    producer, sent = Producer(cluster.client), []
    for n in range(10):
        producer.produce("plain", f"logged-{n}-x", "key", 0, on_delivery=lambda error, one: error or sent.append(one))
        producer.flush(60)
        if n == 2:
            path = cluster.segments(1, "plain")[-1]
            length = path.stat().st_size
    acked["plain"].update({one.offset(): (one.key(), one.value(), one.timestamp()[1]) for one in sent})
    return path, length


def judge(cluster, pristine, acked, name, wait):
    when, damages, config = all_cases()[name]
    failure = "SETUP"
    try:
        if when != "stopped":
            cluster.start()
            retry(60, cluster.settled)
            check_clients(cluster, acked, 60)
        if when == "killed":
            unsynced = name.startswith("wal.") and write_through_wal(cluster, acked)
            cluster.stop(1, how=signal.SIGKILL)
            if unsynced:
                os.truncate(*unsynced)
        paths = [where(cluster, node) for node, where, _ in damages]
        bad_batches = [batch for path, (_, _, damage) in zip(paths, damages, strict=False) if (batch := apply(path, damage))]
        if when != "running":
            cluster.start(*(node for node in NODES if node not in cluster.brokers))
            with suppress(NotYet):  # A damaged replica need not lead.
                retry(wait, lambda: cluster.exited() or cluster.settled())
        if name.startswith("rebuild"):
            failure = "UNHEALED"
            cluster.stop(3)
            shutil.rmtree(cluster.data(3))
            cluster.start(3)
            retry(2 * wait, lambda: check_replicas(cluster, pristine, bad_batches))
        if name.startswith("upload"):
            failure = "UNHEALED"
            upload(cluster, paths[0], wait)
            failure = "STUCK"
            check_clients(cluster, acked, wait)
            stored = b"".join(path.read_bytes() for path in cluster.root.glob("store/**/*.log"))
            return ("UNHEALED", "the store has the damaged batch") if any(batch in stored for batch in bad_batches) else ("right", "")
        failure = "STUCK"
        check_clients(cluster, acked, wait, **config)
        check_writes(cluster, acked, wait)
        failure = "UNHEALED"
        restarted = cluster.exited()
        last_words = cluster.log(1).rpartition("\nerror:")[2].replace(str(cluster.root), "")
        if restarted == [1] and paths and paths[0].parent == cluster.data(1) and paths[0].name.removeprefix("replica-") in last_words:
            return "right", "the broker exits and names the file"
        if restarted:
            cluster.start(*restarted)  # as a service manager would
        retry(wait, lambda: check_replicas(cluster, pristine, bad_batches))
        retry(wait, cluster.settled)
        failure = "STUCK"
        check_clients(cluster, acked, wait, **config)
        return "right", "after the broker exited and was restarted" if restarted else ""
    except Wrong as error:
        return "SETUP" if failure == "SETUP" else "WRONG", str(error)
    except NotYet as error:
        return failure, (f"brokers {cluster.exited()} have exited; " if failure == "STUCK" and cluster.exited() else "") + str(error)


def worker(root, ports, names, right, options):
    """Fills one cluster, and runs cases on copies of its directories."""
    os.setpgrp()  # so that main() can end its brokers, even if the client library crashes
    pristine = Cluster(root / f"pristine-{ports[0]}", ports, options.set)
    try:
        pristine.start()
        acked = fill(pristine)
    finally:
        pristine.stop()
    gc.collect()  # no client threads may run during a fork
    for name in iter(names.get, None):
        cluster = Cluster(root / name, ports, options.set)
        child = multiprocessing.Process(target=run_case, args=(name, cluster, pristine, acked, right, options))
        child.start()
        child.join()
        if child.exitcode:
            for path in cluster.root.glob("*.pid"):
                with suppress(ProcessLookupError):
                    os.kill(int(path.read_text()), signal.SIGKILL)
            report(*(("WRONG", name, "librdkafka crashes on what it was sent") if child.exitcode < 0 else ("SETUP", name, "see the traceback")))
            time.sleep(1)


def run_case(name, cluster, pristine, acked, right, options):
    for node in NODES:
        shutil.copytree(pristine.data(node), cluster.data(node), ignore=shutil.ignore_patterns("ottla-reserve"))
    if name.startswith("upload."):
        (cluster.root / "store").mkdir()
        cluster.settings |= {
            "remote.log.storage.system.enable": "true",
            "ottla.remote.store": f"file://{cluster.root}/store",
            "remote.log.manager.task.interval.ms": 500,
            "log.retention.check.interval.ms": 500,
            "log.initial.task.delay.ms": 0,
        }
    try:
        verdict, detail = judge(cluster, pristine, acked, name, options.wait)
        if options.keep and verdict != "right":
            (cluster.root / "health.txt").write_text(cluster.ottla("cluster", "health", "--timeout", "3s"))
    finally:
        cluster.stop(how=signal.SIGKILL)
    if name.startswith("all.") and verdict != "right" and (lost := destroyed(cluster, pristine, all_cases()[name])):
        verdict, detail = "LOST", f"{lost} batches have no intact copy any more; {detail}"
    with right.get_lock():
        right.value += verdict == "right"
    report(verdict, name, detail.replace(f"{cluster.root}/", ""))


def destroyed(cluster, pristine, case):
    """How many batches that all replicas of the damaged partition had are now in no file of any broker."""
    _, where, _ = case[1][0]
    topic = where(pristine, 1).parent.name.removesuffix("-0")
    had = [{batch for path in pristine.segments(node, topic) for _, batch in batches(path.read_bytes())} for node in NODES]
    left = b"".join(path.read_bytes() for path in cluster.root.glob(f"data*/{topic}-0*/*") if path.suffix != ".deleted")
    return sum(batch not in left for batch in set.intersection(*had))


def report(verdict, name, detail):
    print(f"{verdict:9}{name:33}{detail[:260]}".rstrip() + "\n", end="", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("ottla", metavar="OTTLA")
    parser.add_argument("names", nargs="*", default=["*"])
    parser.add_argument("--list", action="store_true", help="print the names of the cases")
    parser.add_argument("--jobs", type=int, default=4, help="clusters that run at once")
    parser.add_argument("--wait", type=float, default=20, help="seconds for each read and for the repair")
    parser.add_argument("--keep", action="store_true", help="keep data, logs and health reports")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a further broker config")
    options = parser.parse_intermixed_args()
    for pattern in options.names:
        if not fnmatch.filter(all_cases(), pattern):
            parser.error(f"no case matches {pattern}")
    chosen = [name for name in all_cases() if any(fnmatch.fnmatch(name, pattern) for pattern in options.names)]
    if options.list:
        return print("\n".join(chosen))
    if not shutil.which(options.ottla):
        parser.error(f"{options.ottla} is not a program")
    os.environ["OTTLA_BIN"] = options.ottla
    multiprocessing.set_start_method("fork")
    root, jobs = Path(tempfile.mkdtemp(prefix="disk-damage-")), min(options.jobs, len(chosen))
    names, right, ports = multiprocessing.SimpleQueue(), multiprocessing.Value("i"), [reserve_port() for _ in range(6 * jobs)]
    for name in chosen + [None] * jobs:
        names.put(name)
    workers = [multiprocessing.Process(target=worker, args=(root, ports[6 * n : 6 * n + 6], names, right, options)) for n in range(jobs)]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    for one in workers:
        one.start()
    try:
        for one in workers:
            one.join()
    finally:
        for one in workers:
            with suppress(ProcessLookupError):
                os.killpg(one.pid, signal.SIGKILL)
    if options.keep:
        print(f"kept {root}")
    else:
        shutil.rmtree(root)
    print(f"{right.value} of {len(chosen)} right")
    return int(right.value != len(chosen))


if __name__ == "__main__":
    sys.exit(main())
