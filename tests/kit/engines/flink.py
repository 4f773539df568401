"""Flink: windows in event time from topic to topic, at least once; the same exactly once, killed and restored from a checkpoint."""

import json

import engine
import shop
from engine import kill, retry, same

import packages

VERSION, CONNECTOR = "2.2.1", "5.0.0-2.2"
SOURCE = f"apache-flink {VERSION} (PyPI), org.apache.flink:flink-sql-connector-kafka {CONNECTOR} (Maven)"
WINDOW = 60_000  # ms


def install():
    jars = packages.jars(f"flink-kafka-{CONNECTOR}", f"org.apache.flink:flink-sql-connector-kafka:{CONNECTOR}", alone=True)
    return packages.venv(f"flink-{VERSION}", f"apache-flink=={VERSION}"), next(jars.glob("*.jar"))


class Job:
    """flink_job.py in Flink's own Python: turnover per city and minute from `orders` to `turnover`."""

    def __init__(self, r, guarantee, naming="incrementing"):
        self.r, self.guarantee, self.naming = r, guarantee, naming
        self.orders, self.turnover, self.group = r.topic("orders", 4), r.topic("turnover", 2), r.name("flink")
        self.checkpoints = r.folder / "checkpoints"

    def start(self, restore=""):
        python, jar = install()
        # The connector's jar has its Kafka classes under another name, and JAAS wants the name.
        client = json.dumps(self.r.java).replace("org.apache.kafka.", "org.apache.flink.kafka.shaded.org.apache.kafka.")
        self.process = self.r.start(
            "job",
            python,
            engine.HERE / "flink_job.py",
            jar,
            client,
            self.orders,
            self.turnover,
            self.group,
            self.guarantee,
            self.naming,
            self.checkpoints,
            restore,
            env={"FLINK_LOG_DIR": str(self.r.folder), "JVM_ARGS": "-Xmx1g -XX:+UseSerialGC -XX:TieredStopAtLevel=1"},
        )

    def sell(self, orders):
        self.r.write(self.orders, ((str(o["order"]), json.dumps(o)) for o in orders))

    def close(self, last):
        """A later order in each partition: the clock of a topic is that of its slowest partition."""
        for p in range(4):
            self.r.write(self.orders, [("-", json.dumps(last | {"at": last["at"] + shop.HOUR, "city": "-"}))], p)

    def windows(self, more_than=0):
        if self.process.poll() is not None:
            raise RuntimeError(f"the job ended with {self.process.returncode}")
        got = [(m.key().decode(), *json.loads(m.value()).values()) for m in self.r.read(self.turnover, committed=True)]
        assert len(got) > more_than, f"no more than {more_than} windows"
        return got

    def finished(self, orders, seconds=60):
        """Every window once, and the group's offsets at the end of the topic, where lag is read from."""
        want = shop.turnover(orders, WINDOW)
        retry(lambda: same(sorted(self.windows()), want, "windows"), seconds)
        retry(lambda: same(self.r.committed(self.group, self.orders), len(orders) + 4, "offsets"), 20)
        return f"{len(want)} windows"


def windows_at_least_once(r):
    """Turnover per city and minute of event time, while orders come in."""
    orders, job = list(shop.orders(r.random, 20_000)), Job(r, "at-least-once")
    job.start()
    for i in range(0, 20_000, 2000):
        job.sell(orders[i : i + 2000])
    job.close(orders[-1])
    return job.finished(orders, 90)


def exactly_once_killed_and_restored(r, naming="incrementing"):
    """The same in transactions; the job is killed while it works and goes on from its newest checkpoint."""
    orders, job = list(shop.orders(r.random, 20_000)), Job(r, "exactly-once", naming)
    job.start()
    job.sell(orders[:5000])
    seen = len(retry(job.windows, 60))
    for i in range(5000, 10_000, 500):
        job.sell(orders[i : i + 500])
    retry(lambda: job.windows(more_than=seen), 30)
    kill(job.process)
    newest = max(job.checkpoints.glob("*/chk-*/_metadata"), key=lambda f: f.stat().st_mtime)
    job.sell(orders[10_000:])
    job.close(orders[-1])
    job.start(restore=newest.parent)
    return job.finished(orders)


def exactly_once_with_pooled_names(r):
    """Flink's newer way to name transactions: after the restart it asks the broker which ones are open."""
    return exactly_once_killed_and_restored(r, "pooling")


CASES = [windows_at_least_once, exactly_once_killed_and_restored, exactly_once_with_pooled_names]
