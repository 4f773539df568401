"""Scripted checks through Kafka 4.3.1's own command line tools; each asserts on what the tool prints. Needs: automatic
topic creation, one broker or more, an authorizer (acls), the admin APIs behind each tool."""

import json
import os
import re
import subprocess
import time
from datetime import UTC, datetime, timedelta

from . import common
from .common import eventually, unique
from .java_commands import (
    ARCHIVE,
    LIMIT,
    QUICK_START,
    broker_id,
    command,
    consume,
    filled,
    group_offsets,
    member,
    new_topic,
    offsets,
    produce,
    same,
    tool,
)


def prepare(ctx):
    os.environ["KAFKA_VERSION"] = "4.3.1"  # the cases assert on what this release prints
    common.need(ctx, {"openjdk-17-jre-headless": "java", "maven": "mvn"})
    subprocess.run([common.KIT / "kafka", "fetch"], check=True, stdout=subprocess.DEVNULL)


def run(ctx):
    prepare(ctx)
    if not ARCHIVE.exists():
        ARCHIVE.parent.mkdir(parents=True, exist_ok=True)
        common.run(command("topics", ctx, "--list"), LIMIT, env={"JAVA_TOOL_OPTIONS": f"{QUICK_START} -XX:ArchiveClassesAtExit={ARCHIVE}"})
    return common.scripted(ctx, CASES)


CASES = []


def case(fn):
    CASES.append(fn)
    return fn


# ---- kafka-topics


@case
def topics_create_list(ctx):
    t = new_topic(ctx, partitions=3)
    assert t in tool(ctx, "topics", "--list").splitlines()


@case
def topics_describe(ctx):
    t = new_topic(ctx, "--config", "retention.ms=60000", partitions=3)
    text = tool(ctx, "topics", "--describe", "--topic", t)
    text.has(rf"^Topic: {t}\tTopicId: [\w-]{{22}}\tPartitionCount: 3\tReplicationFactor: 1\tConfigs: .*retention\.ms=60000")
    same(re.findall(r"Partition: (\d+)\tLeader: \d+\tReplicas: \d+\tIsr: \d+", text), ["0", "1", "2"])


@case
def topics_describe_default_partitions(ctx):
    t = unique("jt")
    tool(ctx, "topics", "--create", "--topic", t)
    want = re.search(r"num\.partitions=(\d+)", tool(ctx, "configs", "--describe", "--all", "--entity-type", "brokers", "--entity-name", broker_id(ctx))).group(
        1
    )
    tool(ctx, "topics", "--describe", "--topic", t).has(rf"PartitionCount: {want}\t")


@case
def topics_describe_filters(ctx):
    t = new_topic(ctx)
    for flag in ("--unavailable-partitions", "--under-replicated-partitions", "--at-min-isr-partitions", "--topics-with-overrides"):
        text = tool(ctx, "topics", "--describe", "--topic", t, flag)
        # with one replica and min.insync.replicas=1 the partition is at the minimum and nothing else
        (text.has if flag == "--at-min-isr-partitions" else text.lacks)(rf"Topic: {t}\tPartition: 0")


@case
def topics_create_existing(ctx):
    t = new_topic(ctx)
    tool(ctx, "topics", "--create", "--topic", t, fails=True).has("TopicExistsException")
    tool(ctx, "topics", "--create", "--topic", t, "--if-not-exists").lacks("Exception")


@case
def topics_alter_partitions(ctx):
    t = new_topic(ctx, partitions=2)
    tool(ctx, "topics", "--alter", "--topic", t, "--partitions", 5)
    eventually(lambda: tool(ctx, "topics", "--describe", "--topic", t).has("PartitionCount: 5\t"))
    tool(ctx, "topics", "--alter", "--topic", t, "--partitions", 3, fails=True).has("InvalidPartitionsException")


@case
def topics_delete(ctx):
    t = new_topic(ctx)
    tool(ctx, "topics", "--delete", "--topic", t)
    eventually(lambda: tool(ctx, "topics", "--list").lacks(f"^{t}$"))
    tool(ctx, "topics", "--delete", "--topic", t, fails=True).has("does not exist as expected")
    tool(ctx, "topics", "--delete", "--topic", t, "--if-exists")


@case
def topics_delete_and_create_again(ctx):
    t = filled(ctx, 3)

    def ident():
        return re.search(r"TopicId: (\S+)", tool(ctx, "topics", "--describe", "--topic", t)).group(1)

    before = ident()
    tool(ctx, "topics", "--delete", "--topic", t)
    eventually(lambda: tool(ctx, "topics", "--create", "--topic", t, "--partitions", 1))
    assert ident() != before, f"the new topic has the old id {before}"
    same(offsets(ctx, t, "latest"), [f"{t}:0:0"])


@case
def topics_replica_assignment(ctx):
    t, node = unique("jt"), broker_id(ctx)
    tool(ctx, "topics", "--create", "--topic", t, "--replica-assignment", f"{node},{node}")
    tool(ctx, "topics", "--describe", "--topic", t).has(
        "PartitionCount: 2\tReplicationFactor: 1", rf"Partition: 1\tLeader: {node}\tReplicas: {node}\tIsr: {node}"
    )


@case
def topics_create_invalid(ctx):
    def create(*args):
        return tool(ctx, "topics", "--create", *args, fails=True)

    create("--topic", unique("jt"), "--replication-factor", 99).has("InvalidReplicationFactorException")
    create("--topic", unique("jt"), "--replica-assignment", "4711").has("InvalidReplicaAssignmentException|InvalidReplicationFactor")
    create("--topic", "no spaces").has("InvalidTopicException")


# ---- kafka-configs, kafka-client-metrics, kafka-acls


def configs(ctx, kind, name, *args, **kw):
    who = ["--entity-default"] if name is None else ["--entity-name", name]
    return tool(ctx, "configs", "--entity-type", kind, *who, *args, **kw)


@case
def configs_topic(ctx):
    t = new_topic(ctx)
    configs(ctx, "topics", t, "--alter", "--add-config", "retention.ms=1234567,cleanup.policy=[compact,delete]")

    def read(*a):
        return configs(ctx, "topics", t, "--describe", *a)

    eventually(
        lambda: read().has(
            r"retention\.ms=1234567 sensitive=false synonyms=\{DYNAMIC_TOPIC_CONFIG:retention\.ms=1234567", r"cleanup\.policy=compact,delete sensitive=false"
        )
    )
    configs(ctx, "topics", t, "--alter", "--delete-config", "retention.ms")
    eventually(lambda: read().lacks(r"retention\.ms=1234567").has("cleanup.policy=compact,delete"))


@case
def configs_topic_all(ctx):
    t = new_topic(ctx)
    configs(ctx, "topics", t, "--describe", "--all").has(
        r"max\.message\.bytes=\d+ sensitive=false",
        r"retention\.ms=\d+",
        r"segment\.bytes=1073741824",
        r"compression\.type=producer",
        r"cleanup\.policy=delete",
        r"min\.insync\.replicas=1",
        r"message\.timestamp\.type=CreateTime",
    )


@case
def configs_topic_invalid(ctx):
    t = new_topic(ctx)
    configs(ctx, "topics", t, "--alter", "--add-config", "retention.ms=soon", fails=True).has("InvalidConfigurationException")
    configs(ctx, "topics", t, "--alter", "--add-config", "cleanup.policy=shred", fails=True).has("InvalidConfigurationException")
    configs(ctx, "topics", unique("no"), "--describe", fails=None).has("does(n't| not) exist")
    configs(ctx, "topics", t, "--describe").lacks("soon|shred")


@case
def configs_broker(ctx):
    node = broker_id(ctx)

    def change(*a):
        return configs(ctx, "brokers", node, "--alter", *a)

    change("--add-config", "message.max.bytes=1500000")
    try:
        eventually(
            lambda: configs(ctx, "brokers", node, "--describe").has(
                r"message\.max\.bytes=1500000 sensitive=false synonyms=\{DYNAMIC_BROKER_CONFIG:message\.max\.bytes=1500000"
            )
        )
    finally:
        change("--delete-config", "message.max.bytes")
    eventually(lambda: configs(ctx, "brokers", node, "--describe").lacks("message.max.bytes=1500000"))


@case
def configs_broker_default(ctx):
    def change(*a):
        return configs(ctx, "brokers", None, "--alter", *a)

    change("--add-config", "log.retention.ms=605000000")
    try:
        eventually(lambda: configs(ctx, "brokers", None, "--describe").has("log.retention.ms=605000000"))
        t = new_topic(ctx)
        eventually(
            lambda: configs(ctx, "topics", t, "--describe", "--all").has(
                r"\bretention\.ms=605000000 .*DYNAMIC_DEFAULT_BROKER_CONFIG:log\.retention\.ms=605000000"
            )
        )
    finally:
        change("--delete-config", "log.retention.ms")
    eventually(lambda: configs(ctx, "brokers", None, "--describe").lacks("605000000"))


@case
def configs_broker_read_only(ctx):
    configs(ctx, "brokers", broker_id(ctx), "--alter", "--add-config", "node.id=77", fails=True).has("InvalidRequestException|Cannot update")


@case
def configs_broker_all(ctx):
    node = broker_id(ctx)
    configs(ctx, "brokers", node, "--describe", "--all").has(
        rf"\bnode\.id={node} sensitive=false", r"num\.partitions=\d+ ", r"auto\.create\.topics\.enable=true", r"log\.retention\.hours=168"
    )


@case
def configs_group(ctx):
    g = unique("jg")
    configs(ctx, "groups", g, "--alter", "--add-config", "consumer.heartbeat.interval.ms=6000")
    eventually(lambda: configs(ctx, "groups", g, "--describe").has(r"consumer\.heartbeat\.interval\.ms=6000 sensitive=false synonyms=\{DYNAMIC_GROUP_CONFIG:"))
    configs(ctx, "groups", g, "--alter", "--add-config", "consumer.heartbeat.interval.ms=never", fails=True).has("InvalidConfigurationException")
    configs(ctx, "groups", g, "--alter", "--delete-config", "consumer.heartbeat.interval.ms")
    eventually(lambda: configs(ctx, "groups", g, "--describe").lacks("heartbeat.interval.ms=6000"))


@case
def configs_quotas(ctx):
    u, c = unique("user"), unique("client")
    configs(ctx, "users", u, "--alter", "--add-config", "producer_byte_rate=1024,consumer_byte_rate=2048")
    configs(ctx, "clients", c, "--alter", "--add-config", "request_percentage=50")
    eventually(lambda: configs(ctx, "users", u, "--describe").has(f"user-principal '{u}'", r"producer_byte_rate=1024\.0", r"consumer_byte_rate=2048\.0"))
    eventually(lambda: configs(ctx, "clients", c, "--describe").has(f"client-id '{c}'", r"request_percentage=50\.0"))
    configs(ctx, "users", u, "--alter", "--delete-config", "producer_byte_rate,consumer_byte_rate")
    configs(ctx, "clients", c, "--alter", "--delete-config", "request_percentage")
    eventually(lambda: configs(ctx, "users", u, "--describe").lacks("byte_rate"))


@case
def configs_scram(ctx):
    u = unique("user")
    configs(ctx, "users", u, "--alter", "--add-config", "SCRAM-SHA-256=[iterations=4096,password=secret]")
    eventually(lambda: configs(ctx, "users", u, "--describe").has(f"'{u}' are SCRAM-SHA-256=iterations=4096$").lacks("secret"))
    configs(ctx, "users", u, "--alter", "--delete-config", "SCRAM-SHA-256")
    eventually(lambda: configs(ctx, "users", u, "--describe").lacks("iterations"))


@case
def client_metrics(ctx):
    n = unique("metrics")
    tool(ctx, "client-metrics", "--alter", "--name", n, "--metrics", "org.apache.kafka.consumer.", "--interval", 30000)
    eventually(lambda: tool(ctx, "client-metrics", "--describe", "--name", n).has("interval.ms=30000", r"metrics=org\.apache\.kafka\.consumer\."))
    eventually(lambda: tool(ctx, "client-metrics", "--list").has(f"^{n}$"))
    tool(ctx, "client-metrics", "--delete", "--name", n)
    eventually(lambda: tool(ctx, "client-metrics", "--list").lacks(f"^{n}$"))


@case
def acls(ctx):
    t, g = unique("jt"), unique("jg")
    tool(ctx, "acls", "--add", "--allow-principal", "User:bob", "--consumer", "--topic", t, "--group", g)

    def entry(op):
        return rf"\(principal=User:bob, host=\*, operation={op}, permissionType=ALLOW\)"

    eventually(lambda: tool(ctx, "acls", "--list", "--topic", t).has(f"name={t}, patternType=LITERAL", entry("READ"), entry("DESCRIBE")))
    eventually(lambda: tool(ctx, "acls", "--list", "--group", g).has("resourceType=GROUP", entry("READ")))
    tool(ctx, "acls", "--add", "--deny-principal", "User:eve", "--operation", "Write", "--topic", t, "--resource-pattern-type", "prefixed")
    eventually(lambda: tool(ctx, "acls", "--list", "--topic", t, "--resource-pattern-type", "match").has("User:eve, .*DENY", "PREFIXED"))
    tool(ctx, "acls", "--remove", "--force", "--topic", t, "--resource-pattern-type", "prefixed")
    tool(ctx, "acls", "--remove", "--force", "--topic", t)
    tool(ctx, "acls", "--remove", "--force", "--group", g)
    eventually(lambda: tool(ctx, "acls", "--list", "--topic", t, "--resource-pattern-type", "match").lacks("principal="))


# ---- console producer and consumer


@case
def console_round_trip(ctx):
    t = filled(ctx, 10)
    same(consume(ctx, t, 10, "--from-beginning"), [f"m{i}" for i in range(10)])


@case
def console_auto_create(ctx):
    t = unique("jt")
    produce(ctx, t, ["a", "b", "c"])
    same(sorted(consume(ctx, t, 3, "--from-beginning")), ["a", "b", "c"])


@case
def console_keys_headers(ctx):
    t = new_topic(ctx)
    before = int(time.time() * 1000) - 60000
    produce(
        ctx,
        t,
        ["h1:x,h2:y\tk1\tv1", "h3:z\tk2\tNIL"],
        "--reader-property",
        "parse.key=true",
        "--reader-property",
        "parse.headers=true",
        "--reader-property",
        "null.marker=NIL",
    )
    lines = consume(
        ctx, t, 2, "--from-beginning", *(x for k in ("key", "headers", "offset", "partition", "timestamp") for x in ("--formatter-property", f"print.{k}=true"))
    )
    parts = [line.split("\t") for line in lines]
    same([p[1:] for p in parts], [["Partition:0", "Offset:0", "h1:x,h2:y", "k1", "v1"], ["Partition:0", "Offset:1", "h3:z", "k2", "null"]])
    stamp = re.fullmatch(r"CreateTime:(\d+)", parts[0][0])
    assert stamp and before < int(stamp.group(1)) < before + 180000, parts


@case
def console_log_append_time(ctx):
    t = new_topic(ctx, "--config", "message.timestamp.type=LogAppendTime")
    produce(ctx, t, ["x"])
    got = consume(ctx, t, 1, "--from-beginning", "--formatter-property", "print.timestamp=true")
    assert re.fullmatch(r"LogAppendTime:\d+\tx", got[0]), got


def console_codec(codec):
    def fn(ctx):
        t = new_topic(ctx)
        want = [f"{codec}-{i}-" + "x" * 200 for i in range(50)]
        produce(ctx, t, want, f"--compression-codec={codec}")
        same(consume(ctx, t, 50, "--from-beginning"), want)

    fn.__name__ = f"console_compression_{codec}"
    return case(fn)


for codec in ("none", "gzip", "snappy", "lz4", "zstd"):
    console_codec(codec)


@case
def console_topic_compression(ctx):
    t = new_topic(ctx, "--config", "compression.type=lz4")
    want = ["y" * 500 for _ in range(50)]
    produce(ctx, t, want, "--compression-codec=gzip")
    same(consume(ctx, t, 50, "--from-beginning"), want)


@case
def console_offset(ctx):
    t = filled(ctx, 10)
    same(consume(ctx, t, 3, "--partition", 0, "--offset", 4), ["m4", "m5", "m6"])
    same(consume(ctx, t, 2, "--partition", 0, "--offset", "earliest"), ["m0", "m1"])


@case
def console_group_continues(ctx):
    t, g = filled(ctx, 10), unique("jg")
    same(consume(ctx, t, 4, "--group", g, "--from-beginning"), ["m0", "m1", "m2", "m3"])
    same(consume(ctx, t, 6, "--group", g, "--from-beginning"), ["m4", "m5", "m6", "m7", "m8", "m9"])
    same(group_offsets(ctx, g), {(t, 0): ("10", "10", "0")})


@case
def console_group_protocol_consumer(ctx):
    t, g = filled(ctx, 10), unique("jg")
    prop = ("--group", g, "--from-beginning", "--command-property", "group.protocol=consumer")
    same(consume(ctx, t, 4, *prop), ["m0", "m1", "m2", "m3"])
    same(consume(ctx, t, 6, *prop), ["m4", "m5", "m6", "m7", "m8", "m9"])


@case
def console_whitelist(ctx):
    p = unique("jtw")
    for i in range(2):
        tool(ctx, "topics", "--create", "--topic", f"{p}-{i}", "--partitions", 1)
        produce(ctx, f"{p}-{i}", [f"t{i}"])
    text = tool(ctx, "console-consumer", "--include", f"{p}-.*", "--from-beginning", "--max-messages", 2, "--timeout-ms", 30000)
    text.has("^t0$", "^t1$")


@case
def console_too_large(ctx):
    t = new_topic(ctx, "--config", "max.message.bytes=2000")
    text = tool(ctx, "console-producer", "--topic", t, "--sync", stdin="z" * 5000 + "\n", fails=None)
    text.has("RecordTooLargeException")
    same(offsets(ctx, t, "latest"), [f"{t}:0:0"])


@case
def console_large(ctx):
    t, value = new_topic(ctx), "z" * 900_000
    produce(ctx, t, [value], "--command-property", "linger.ms=0")
    same(consume(ctx, t, 1, "--from-beginning"), [value])


# ---- kafka-consumer-groups, kafka-groups


@case
def groups_describe(ctx):
    t, g = filled(ctx, 10), unique("jg")
    consume(ctx, t, 4, "--group", g, "--from-beginning")
    eventually(lambda: same(group_offsets(ctx, g), {(t, 0): ("4", "10", "6")}))
    tool(ctx, "consumer-groups", "--describe", "--group", g, "--state").has(r"has no active members", rf"^{g}\s.*\sEmpty\s+0\s*$")
    tool(ctx, "consumer-groups", "--list").has(f"^{g}$")
    same(tool(ctx, "consumer-groups", "--list", "--state", "Empty").rows(g)[0][1], "Empty")
    same(tool(ctx, "consumer-groups", "--list", "--type", "classic").rows(g)[0][1].lower(), "classic")
    same([x.lower() for x in tool(ctx, "groups", "--list").rows(g)[0][1:3]], ["classic", "consumer"])
    same(len(tool(ctx, "groups", "--list", "--consumer").rows(g)), 1)
    same(tool(ctx, "groups", "--list", "--share").rows(g), [])


def groups_live(protocol, assignor):
    def fn(ctx):
        t, g = filled(ctx, 5), unique("jg")
        with member(ctx, t, g, protocol):
            eventually(lambda: tool(ctx, "consumer-groups", "--describe", "--group", g, "--state").has(rf"^{g}\s.*\s{assignor}\s+Stable\s.*\b1\s*$"), 30)
            rows = tool(ctx, "consumer-groups", "--describe", "--group", g, "--members", "--verbose").rows(g)
            same(len(rows), 1)
            assert re.search(rf"{t}(\(0\)|:0)", " ".join(rows[0])), rows
            eventually(lambda: same(group_offsets(ctx, g), {(t, 0): ("5", "5", "0")}))
            same(tool(ctx, "groups", "--list").rows(g)[0][1].lower(), protocol)
            tool(ctx, "consumer-groups", "--delete", "--group", g, fails=None).has("GroupNotEmptyException")
            tool(ctx, "consumer-groups", "--reset-offsets", "--group", g, "--topic", t, "--to-earliest", "--execute", fails=None).has(
                "inactive, but the current state is Stable"
            )
            tool(ctx, "consumer-groups", "--delete-offsets", "--group", g, "--topic", t, fails=None).has("GroupSubscribedToTopic|subscribed")
        eventually(lambda: tool(ctx, "consumer-groups", "--describe", "--group", g, "--state").has(rf"^{g}\s.*\sEmpty\s+0\s*$"))

    fn.__name__ = f"groups_live_{protocol}"
    return case(fn)


groups_live("classic", "range")
groups_live("consumer", "uniform")


def reset(ctx, group, topic, *how, run="--execute"):
    text = tool(ctx, "consumer-groups", "--reset-offsets", "--group", group, "--topic", topic, *how, run)
    return {int(r[2]): int(r[3]) for r in text.rows(group)}


@case
def groups_reset_earliest_latest(ctx):
    t, g = filled(ctx, 10), unique("jg")
    same(reset(ctx, g, t, "--to-latest", run="--dry-run"), {0: 10})
    tool(ctx, "consumer-groups", "--describe", "--group", g, fails=None).lacks(rf"{t} +0 +10")
    same(reset(ctx, g, t, "--to-latest"), {0: 10})
    same(group_offsets(ctx, g), {(t, 0): ("10", "10", "0")})
    same(reset(ctx, g, t, "--to-earliest"), {0: 0})
    same(group_offsets(ctx, g), {(t, 0): ("0", "10", "10")})


@case
def groups_reset_to_offset_shift(ctx):
    t, g = filled(ctx, 10), unique("jg")
    same(reset(ctx, g, t, "--to-offset", 6), {0: 6})
    same(reset(ctx, g, t, "--shift-by", -2), {0: 4})
    same(reset(ctx, g, t, "--to-current"), {0: 4})
    same(reset(ctx, g, t, "--shift-by", 100), {0: 10})
    same(reset(ctx, g, f"{t}:0", "--to-offset", 3), {0: 3})
    same(group_offsets(ctx, g), {(t, 0): ("3", "10", "7")})
    same(consume(ctx, t, 2, "--group", g), ["m3", "m4"])


@case
def groups_reset_by_time(ctx):
    t, g = filled(ctx, 4), unique("jg")
    time.sleep(1.5)
    middle = datetime.now(UTC)
    time.sleep(1.5)
    produce(ctx, t, ["late"])

    def stamp(when):
        return when.strftime("%Y-%m-%dT%H:%M:%S.") + f"{when.microsecond // 1000:03d}"

    same(reset(ctx, g, t, "--to-datetime", stamp(middle)), {0: 4})
    same(reset(ctx, g, t, "--to-datetime", stamp(middle - timedelta(hours=1))), {0: 0})
    same(reset(ctx, g, t, "--to-datetime", stamp(middle + timedelta(hours=1))), {0: 5})
    same(reset(ctx, g, t, "--by-duration", "PT1H"), {0: 0})
    same(reset(ctx, g, t, "--by-duration", "PT0S"), {0: 5})


@case
def groups_reset_from_file(ctx):
    t, g = filled(ctx, 10), unique("jg")
    plan = ctx.work / f"{g}.csv"
    reset(ctx, g, t, "--to-offset", 7)
    text = tool(ctx, "consumer-groups", "--reset-offsets", "--group", g, "--topic", t, "--to-current", "--export", "--dry-run")
    same(text.has(f"^{t},0,7$").count(t), 1)
    plan.write_text(f"{t},0,5\n")
    text = tool(ctx, "consumer-groups", "--reset-offsets", "--group", g, "--from-file", plan, "--execute")
    same([r[1:] for r in text.rows(g)], [[t, "0", "5"]])
    same(group_offsets(ctx, g), {(t, 0): ("5", "10", "5")})


@case
def groups_reset_all_topics(ctx):
    a, b, g = filled(ctx, 3), filled(ctx, 4), unique("jg")
    reset(ctx, g, a, "--to-earliest"), reset(ctx, g, b, "--to-earliest")
    text = tool(ctx, "consumer-groups", "--reset-offsets", "--group", g, "--all-topics", "--to-latest", "--execute")
    same(sorted(r[1:] for r in text.rows(g)), sorted([[a, "0", "3"], [b, "0", "4"]]))


@case
def groups_delete(ctx):
    t, g = filled(ctx, 2), unique("jg")
    reset(ctx, g, t, "--to-earliest")
    tool(ctx, "consumer-groups", "--delete", "--group", g).has("was successful")
    eventually(lambda: tool(ctx, "consumer-groups", "--list").lacks(f"^{g}$"))
    tool(ctx, "consumer-groups", "--delete", "--group", g, fails=None).has("GroupIdNotFoundException")


@case
def groups_delete_offsets(ctx):
    a, b, g = filled(ctx, 2), filled(ctx, 2), unique("jg")
    reset(ctx, g, a, "--to-latest"), reset(ctx, g, b, "--to-latest")
    tool(ctx, "consumer-groups", "--delete-offsets", "--group", g, "--topic", a).has(rf"^{a}\s+0\s+Successful")
    same(set(group_offsets(ctx, g)), {(b, 0)})


@case
def groups_describe_missing(ctx):
    tool(ctx, "consumer-groups", "--describe", "--group", unique("none"), fails=None).has("GroupIdNotFoundException|does not exist|not found")


# ---- offsets and records


@case
def offsets_latest_earliest(ctx):
    t = filled(ctx, 10)
    for when, want in (("latest", 10), ("-1", 10), ("earliest", 0), ("-2", 0), ("earliest-local", 0), ("-4", 0)):
        same(offsets(ctx, t, when), [f"{t}:0:{want}"], when)


@case
def offsets_max_timestamp(ctx):
    t = filled(ctx, 3)
    time.sleep(0.1)
    produce(ctx, t, ["latest"])
    same(offsets(ctx, t, "max-timestamp"), [f"{t}:0:3"])
    same(offsets(ctx, new_topic(ctx), "-3"), [])


@case
def offsets_tiered(ctx):
    t = filled(ctx, 3)
    same(offsets(ctx, t, "latest-tiered"), [])  # nothing is tiered: no offset is known
    same(offsets(ctx, t, "-5"), [])


@case
def offsets_timestamp(ctx):
    t = filled(ctx, 4)
    time.sleep(1.5)
    middle = int(time.time() * 1000)
    time.sleep(1.5)
    produce(ctx, t, ["late"])
    same(offsets(ctx, t, middle), [f"{t}:0:4"])
    same(offsets(ctx, t, 1), [f"{t}:0:0"])
    same(offsets(ctx, t, middle + 3_600_000), [])


@case
def offsets_selection(ctx):
    t = new_topic(ctx, partitions=3)
    tool(ctx, "get-offsets", "--topic", t, "--partitions", "0,2").lacks(f"{t}:1:").has(f"{t}:0:0", f"{t}:2:0")
    same(tool(ctx, "get-offsets", "--topic-partitions", f"{t}:1-3").rows_of(t), [f"{t}:1:0", f"{t}:2:0"])
    tool(ctx, "get-offsets", "--exclude-internal-topics").lacks("^__consumer_offsets:").has(f"^{t}:0:0")


def delete_records(ctx, topic, offset):
    plan = ctx.work / f"{unique()}.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": 0, "offset": offset}]}))
    return tool(ctx, "delete-records", "--offset-json-file", plan, fails=None)


@case
def records_delete(ctx):
    t = filled(ctx, 10)
    delete_records(ctx, t, 4).has(rf"partition: {t}-0\s+low_watermark: 4$")
    same(offsets(ctx, t, "earliest"), [f"{t}:0:4"])
    same(consume(ctx, t, 2, "--from-beginning"), ["m4", "m5"])
    delete_records(ctx, t, -1).has("low_watermark: 10$")
    same(offsets(ctx, t, "earliest"), [f"{t}:0:10"])


@case
def records_delete_out_of_range(ctx):
    t = filled(ctx, 3)
    delete_records(ctx, t, 99).has("OffsetOutOfRangeException")
    same(offsets(ctx, t, "earliest"), [f"{t}:0:0"])


@case
def log_dirs(ctx):
    t = filled(ctx, 20)
    text = tool(ctx, "log-dirs", "--describe", "--topic-list", t)
    answer = json.loads(next(line for line in text.splitlines() if line.startswith("{")))
    found = [p for b in answer["brokers"] for d in b["logDirs"] for p in d["partitions"]]
    assert all(d["error"] is None for b in answer["brokers"] for d in b["logDirs"]), answer
    same([p["partition"] for p in found], [f"{t}-0"])
    assert found[0]["size"] > 100 and found[0]["isFuture"] is False and found[0]["offsetLag"] == 0, found


# ---- the cluster


@case
def api_versions(ctx):
    text = tool(ctx, "broker-api-versions")
    text.has(r"^\S+:\d+ \(id: \d+ rack: \S+ isFenced: false\) -> \(")
    keys = (
        "Produce(0) Fetch(1) ListOffsets(2) Metadata(3) OffsetCommit(8) OffsetFetch(9) FindCoordinator(10) JoinGroup(11) "
        "Heartbeat(12) LeaveGroup(13) SyncGroup(14) DescribeGroups(15) ListGroups(16) SaslHandshake(17) ApiVersions(18) "
        "CreateTopics(19) DeleteTopics(20) DeleteRecords(21) InitProducerId(22) OffsetForLeaderEpoch(23) AddPartitionsToTxn(24) "
        "AddOffsetsToTxn(25) EndTxn(26) TxnOffsetCommit(28) DescribeAcls(29) CreateAcls(30) DeleteAcls(31) DescribeConfigs(32) "
        "DescribeLogDirs(35) SaslAuthenticate(36) CreatePartitions(37) DeleteGroups(42) ElectLeaders(43) IncrementalAlterConfigs(44) "
        "AlterPartitionReassignments(45) ListPartitionReassignments(46) OffsetDelete(47) DescribeClientQuotas(48) AlterClientQuotas(49) "
        "DescribeUserScramCredentials(50) AlterUserScramCredentials(51) DescribeQuorum(55) DescribeCluster(60) DescribeProducers(61) "
        "DescribeTransactions(65) ListTransactions(66) ConsumerGroupHeartbeat(68) ConsumerGroupDescribe(69) DescribeTopicPartitions(75)"
    )
    missing = [k for k in keys.split() if not re.search(rf"\t{re.escape(k)}: .*\[usable: \d+\]", text)]
    same(missing, [], "keys that are not usable:")


@case
def cluster_id(ctx):
    text = tool(ctx, "cluster", "cluster-id").has(r"^Cluster ID: [\w-]{22}$")
    same(tool(ctx, "cluster", "cluster-id"), text)


@case
def cluster_endpoints(ctx):
    _host, port = ctx.first
    tool(ctx, "cluster", "list-endpoints").has(rf"^{broker_id(ctx)}\s+\S+\s+{port}\s+\S+\s+unfenced\s+broker")


@case
def features(ctx):
    text = tool(ctx, "features", "describe")

    def level(name):
        return int(re.search(rf"Feature: {name}\s.*FinalizedVersionLevel: (\d+)", text).group(1))

    text.has(r"^Feature: metadata\.version\s+SupportedMinVersion: \S+\s+SupportedMaxVersion: \S+\s+FinalizedVersionLevel: 4\.\d-IV\d+\s+Epoch: \d+")
    assert level("group.version") >= 1 and level("transaction.version") >= 2, text


@case
def quorum_status(ctx):
    text = tool(ctx, "metadata-quorum", "describe", "--status")
    text.has(r"^ClusterId:\s+[\w-]{22}$", r"^LeaderId:\s+\d+$", r"^LeaderEpoch:\s+[1-9]\d*$", r"^HighWatermark:\s+[1-9]\d*$", r"^CurrentVoters:\s+\[.+\]$")
    same(re.search(r"ClusterId:\s+(\S+)", text).group(1), re.search(r"ID: (\S+)", tool(ctx, "cluster", "cluster-id")).group(1))
    rows = [line.split() for line in tool(ctx, "metadata-quorum", "describe", "--replication").splitlines() if line[:1].isdigit()]
    same([r[-1] for r in rows].count("Leader"), 1)


@case
def leader_election(ctx):
    t = new_topic(ctx)
    tool(ctx, "leader-election", "--election-type", "preferred", "--topic", t, "--partition", 0).has(f"Valid replica already elected for partitions.*{t}-0")
    tool(ctx, "leader-election", "--election-type", "preferred", "--all-topic-partitions").lacks("rror|xception")  # names only what it changed
    tool(ctx, "leader-election", "--election-type", "preferred", "--topic", unique("no"), "--partition", 0, fails=True).has("UnknownTopicOrPartition")


@case
def reassign(ctx):
    t, node = filled(ctx, 3), broker_id(ctx)
    part = f"{t}-0"
    topics = ctx.work / f"{t}-topics.json"
    topics.write_text(json.dumps({"version": 1, "topics": [{"topic": t}]}))
    text = tool(ctx, "reassign-partitions", "--generate", "--topics-to-move-json-file", topics, "--broker-list", node)
    proposed = json.loads(text.split("Proposed partition reassignment configuration", 1)[1].strip().splitlines()[0])
    same([(p["topic"], p["partition"], p["replicas"]) for p in proposed["partitions"]], [(t, 0, [int(node)])])
    plan = ctx.work / f"{t}-plan.json"
    plan.write_text(json.dumps(proposed))
    tool(ctx, "reassign-partitions", "--execute", "--reassignment-json-file", plan).has(f"Successfully started partition reassignment.*{part}")
    eventually(lambda: tool(ctx, "reassign-partitions", "--verify", "--reassignment-json-file", plan).has(f"Reassignment of partition {part} is completed"))
    tool(ctx, "reassign-partitions", "--list").lacks(part)
    same(consume(ctx, t, 3, "--from-beginning"), ["m0", "m1", "m2"])
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": t, "partition": 0, "replicas": [4711]}]}))
    tool(ctx, "reassign-partitions", "--execute", "--reassignment-json-file", plan, fails=True).has("4711")


# ---- transactions, performance and verifiable programs


@case
def transactions(ctx):
    t, x = new_topic(ctx), unique("tx")
    tool(
        ctx,
        "producer-perf-test",
        "--topic",
        t,
        "--num-records",
        300,
        "--record-size",
        50,
        "--throughput",
        -1,
        "--transactional-id",
        x,
        "--transaction-duration-ms",
        50,
    ).has(r"^300 records sent")
    row = eventually(lambda: tool(ctx, "transactions", "list").has(rf"^{x}\s.*CompleteCommit")).rows(x)[0]
    described = tool(ctx, "transactions", "describe", "--transactional-id", x)
    seen = next(line.split() for line in described.splitlines() if f"\t{x}" in line)
    same((seen[0], seen[2], seen[4]), (row[1], row[2], "CompleteCommit"))
    producers = tool(ctx, "transactions", "describe-producers", "--topic", t, "--partition", 0).rows(row[2])
    same([(p[0], p[-1]) for p in producers], [(row[2], "None")])
    end = int(offsets(ctx, t, "latest")[0].rsplit(":", 1)[1])
    assert end > 300, f"commit markers take offsets: the end must be above 300, is {end}"
    same(len(consume(ctx, t, 300, "--from-beginning", "--isolation-level", "read_committed")), 300)
    tool(ctx, "transactions", "find-hanging", "--broker-id", broker_id(ctx)).lacks(x)


@case
def producer_consumer_perf(ctx):
    t = new_topic(ctx, partitions=3)
    tool(ctx, "producer-perf-test", "--topic", t, "--num-records", 20000, "--record-size", 100, "--throughput", -1, "--command-property", "acks=all").has(
        r"^20000 records sent, \d+\.\d+ records/sec"
    )
    text = tool(ctx, "consumer-perf-test", "--topic", t, "--num-records", 20000, "--timeout", 30000)
    same(text.splitlines()[-1].split(", ")[4], "20000")
    same(sum(int(line.rsplit(":", 1)[1]) for line in offsets(ctx, t, "latest")), 20000)


@case
def e2e_latency(ctx):
    tool(ctx, "e2e-latency", "--topic", new_topic(ctx), "--num-records", 100, "--producer-acks", "all", "--record-size", 100).has(
        r"^Avg latency: \d+\.\d+ ms", r"^Percentiles: 50th = \d+, 99th = \d+, 99\.9th = \d+"
    )


def verifiable(protocol):
    def fn(ctx):
        t, g = new_topic(ctx, partitions=2), unique("jg")
        events = [
            json.loads(x)
            for x in tool(ctx, "verifiable-producer", "--topic", t, "--max-messages", 500, "--throughput", 5000, "--acks", -1).splitlines()
            if x.startswith("{")
        ]
        acked = {(e["partition"], e["offset"]) for e in events if e["name"] == "producer_send_success"}
        same((len(acked), events[-1]["sent"], events[-1]["acked"]), (500, 500, 500))
        events = [
            json.loads(x)
            for x in tool(
                ctx, "verifiable-consumer", "--topic", t, "--group-id", g, "--group-protocol", protocol, "--max-messages", 500, "--reset-policy", "earliest"
            ).splitlines()
            if x.startswith("{")
        ]
        ranges = [p for e in events if e["name"] == "records_consumed" for p in e["partitions"]]
        read = {(p["partition"], o) for p in ranges for o in range(p["minOffset"], p["maxOffset"] + 1)}
        same((sum(p["count"] for p in ranges), read), (500, acked))
        commits = [e for e in events if e["name"] == "offsets_committed"]
        assert commits and all(e["success"] for e in commits), commits

    fn.__name__ = f"verifiable_{protocol}"
    return case(fn)


verifiable("classic")
verifiable("consumer")
