"""Three brokers lose their disks: what three new ones have of them, from the object store.

Owns the lost cluster, the new one and the comparison. Never starts the store, or looks at its objects but to make them older.
"""
import json, os, shutil, signal, subprocess, sys, time

import payload
from support.cluster import OttlaCluster
from support.waiting import Waiter

SETTINGS = {"remote.log.storage.system.enable": "true", "remote.log.manager.task.interval.ms": 200, "log.retention.check.interval.ms": 200,
            "group.initial.rebalance.delay.ms": 0, "super.users": "User:ANONYMOUS", "auto.create.topics.enable": "false",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
TOPIC = ["remote.storage.enable=true", "segment.bytes=1048576", "local.retention.bytes=1", "retention.ms=-1", "max.message.bytes=123456"]
# What nobody may have to type in again.
KEPT = ["user list", "acl list", "quota list", "config list --broker default --non-default", "config list --topic old --non-default",
        "config list --topic plain --non-default"]


# A member of a group that is there before one of its topics is.
MEMBER = """
import sys
from confluent_kafka import Consumer
consumer = Consumer({"bootstrap.servers": sys.argv[1], "group.id": "slow", "auto.offset.reset": "latest", "topic.metadata.refresh.interval.ms": 500})
consumer.subscribe(["old", "new"])
while True:
    message = consumer.poll(1)
    if message is None or message.error(): print("waits", flush=True)
    else: print(message.topic(), message.partition(), message.offset(), flush=True)
"""


class Cluster:
    """What people say to one."""

    def __init__(self, ottla, bootstrap):
        self.words = [str(ottla), "-b", bootstrap]

    def run(self, text, stdin="", **more):
        try:
            done = subprocess.run([*self.words, *text.split(" ")], input=stdin, capture_output=True, text=True, timeout=300)
        except subprocess.TimeoutExpired as late:
            sys.exit(f"{text}: timed out after {len((late.stdout or b'').splitlines())} lines of output\n{(late.stderr or b'').decode()[-2000:]}")
        if done.returncode != more.get("exit", 0):
            sys.exit(f"{text}: exit {done.returncode}\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
        return done

    def told(self, text):
        return json.loads(self.run(f"{text} --format json").stdout)["items"]

    def records(self):
        """Every record by partition, in the order of offsets."""
        found = {}
        for line in self.run("consume old -o start -e -f %p\\t%o\\t%k\\t%v\\n").stdout.splitlines():
            partition, offset, *record = line.split("\t")
            assert payload.check("old", int(partition), record[1].encode()) == int(record[0]), line[:80]
            found.setdefault(int(partition), []).append((int(offset), *record))
        return {partition: sorted(records) for partition, records in found.items()}

    def offsets(self, group):
        [found] = self.told(f"group describe {group}")
        return {(of["topic"], of["partition"]): of["committed"] for of in found["partitions"]}


def fill(cluster, first, count):
    for partition in range(3):
        numbers = range(first + partition, first + count, 3)
        cluster.run(f"produce old -p {partition} -k :", "".join(f"{n}:{payload.value('old', partition, n, 1000).decode()}\n" for n in numbers))


def settle(folder):
    """Waits until the disks have nothing but the segments that are written to."""
    many = lambda: [str(of) for of in folder.glob("?/old-*") if len(list(of.glob("*.log"))) > 1]
    Waiter(120, pause=0.1).until_equal("the upload", many, [])


def lose(ottla, folder, settings):
    """A cluster with all that is to come back, until its brokers are killed and their disks are gone. Gives what it had."""
    with OttlaCluster(ottla, folder, settings) as three:
        cluster = Cluster(ottla, three.bootstrap)
        cluster.run("topic create old -p 3 -r 3 " + " ".join(f"-c {of}" for of in TOPIC))
        cluster.run("topic create plain -p 1 -r 3 -c retention.ms=7200000")
        cluster.run("user set ann", "geheim\n")
        cluster.run("acl grant ann --consume old --group slow")
        cluster.run("quota set --user ann produce=1000000")
        cluster.run("config set --broker default log.retention.ms=7200000")
        fill(cluster, 0, 9000)
        cluster.run("consume old -o start -n 1000 --group slow")
        cluster.run("consume old -o start -n 9000 --group fast")
        settle(folder)
        three.stop()
        three.start()
        known = sum(map(len, cluster.records().values()))
        # Nobody but the disks will ever know of these.
        fill(cluster, 9000, 50)
        had = {"records": cluster.records(), "slow": cluster.offsets("slow"), "fast": cluster.offsets("fast"), "known": known}
        had |= {text: cluster.told(text) for text in KEPT}
        for node in three.nodes:
            three.stop(node, how=signal.SIGKILL)
    shutil.rmtree(folder)
    return had


def hear(member, is_enough):
    """What a member has read until it is enough; every second it says something."""
    heard, deadline = [], time.monotonic() + 60
    while not is_enough(heard):
        line = member.stdout.readline().split()
        if not line or time.monotonic() > deadline:
            sys.exit(f"the member has read no more than {heard[:20]}")
        heard += [line] if len(line) == 3 else []
    return heard


def compare(python, ottla, folder, settings, had):
    """Restores it, and says what is not as it was."""
    with OttlaCluster(ottla, folder, settings) as three:
        cluster, wrong = Cluster(ottla, three.bootstrap), []
        check = cluster.run("doctor").stdout
        if "writes, reads, lists and deletes" not in check:
            wrong.append(f"doctor does not tell of the store: {check}")
        cluster.run("topic create new -p 1 -r 3")
        member = subprocess.Popen([python, "-c", MEMBER, three.bootstrap], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        try:
            hear(member, lambda _: any(of["group"] == "slow" and of["state"] == "Stable" for of in cluster.told("group list")))
            [plan] = cluster.told("cluster restore --dry-run")
            [report] = cluster.told("cluster restore --yes")
            first = {}
            for topic, partition, offset in hear(member, lambda heard: len({of[1] for of in heard}) == 3):
                first.setdefault((topic, int(partition)), int(offset))
        finally:
            member.kill()
            member.wait()
        if first != had["slow"]:
            wrong.append(f"a member that was there goes on at {first}, and not at {had['slow']}")
        for text in KEPT:
            if (now := cluster.told(text)) != had[text]:
                wrong.append(f"{text}: {now}, and not {had[text]}")
        there, ends = cluster.records(), {}
        for partition, records in had["records"].items():
            back = there.get(partition, [])
            ends["old", partition] = len(back)
            if not back or back != records[:len(back)]:
                wrong.append(f"partition {partition} has {len(back)} other records")
        # A group that had read all that came back goes on at the first new record, beyond the offsets that are skipped.
        fast = cluster.offsets("fast")
        if any(fast[key] != at if at < ends[key] else fast[key] < report["offset_gap"] + ends[key] for key, at in had["fast"].items()):
            wrong.append(f"fast goes on at {fast} of {ends}")
        [old] = [of for of in report["topics"] if of["topic"] == "old"]
        back, all_of_it = sum(ends.values()), sum(map(len, had["records"].values()))
        if not had["known"] <= back + old["gone"] <= all_of_it or old["gone"] <= 0 or old["records"] != back:
            wrong.append(f"{back} of {all_of_it} records came back, and {had['known']} were known of: {old}")
        if [of["gone"] for of in plan["topics"]] != [of["gone"] for of in report["topics"]]:
            wrong.append(f"the plan was another one: {plan}")
        fill(cluster, 9050, 100)
        print(f"lost and restored: {back} records of {all_of_it}; {old['gone']} are said to be gone")
        return wrong


def run(python, ottla, store, address, folder):
    """`python` has confluent-kafka; `store` is the folder in which the server keeps the bucket's objects."""
    settings = SETTINGS | {"ottla.remote.store": address}
    had = lose(ottla, folder / "lost", settings)
    for word in store.glob("**/ottla/cluster/*/alive"):
        # Nobody has time to wait until their silence is long enough.
        os.utime(word, (time.time() - 3600,) * 2)
    if wrong := compare(python, ottla, folder / "new", settings, had):
        sys.exit("\n".join(wrong))
