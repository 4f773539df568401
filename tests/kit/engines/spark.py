"""Spark: a batch job over a topic, and windows in event time from topic to topic with a checkpoint."""

import collections
import json

import engine
import shop
from engine import kill, retry, same

import packages

VERSION = "4.3.0"
SOURCE = f"pyspark {VERSION} (PyPI), org.apache.spark:spark-sql-kafka-0-10_2.13 {VERSION} (Maven)"
WINDOW = 600_000  # ms


def install():
    jars = packages.jars(f"spark-kafka-{VERSION}", f"org.apache.spark:spark-sql-kafka-0-10_2.13:{VERSION}")
    return packages.venv(f"spark-{VERSION}", f"pyspark=={VERSION}"), jars


def job(r, what, *args, **client):
    """Starts spark_job.py in Spark's own Python."""
    python, jars = install()
    return r.start(
        what,
        python,
        engine.HERE / "spark_job.py",
        what,
        ",".join(map(str, sorted(jars.glob("*.jar")))),
        json.dumps({**r.java, **client}),
        *args,
        env={"SPARK_LOCAL_IP": "127.0.0.1", "SPARK_LOCAL_DIRS": str(r.folder)},
    )


def finish(p, seconds):
    rc = p.wait(seconds)
    assert rc == 0, f"the job ended with {rc}"


def some_texts(r, n):
    return [(None, f"{o['customer']} from {o['city']} wants {o['item']}") for o in shop.orders(r.random, n)]


def count(r, topic, texts, **client):
    out = r.topic("counts", 2)
    finish(job(r, "words", topic, out, **client), 90)
    want = collections.Counter(w for _, t in texts for w in t.split())
    same(sorted((m.key().decode(), int(m.value())) for m in r.read(out)), sorted(want.items()), "words")


def word_count_of_a_topic(r):
    """Every word of 20,000 records, counted in a batch job and written to another topic."""
    texts, topic = some_texts(r, 20_000), r.topic("texts", 4)
    r.write(topic, texts)
    count(r, topic, texts)


def word_count_of_what_is_committed(r):
    """The same with read_committed: an aborted transaction lies between two others, and one is still open."""
    texts, topic = some_texts(r, 10_000), r.topic("texts", 4)
    r.transaction(topic, texts[:5000]).commit_transaction(30)
    r.transaction(topic, some_texts(r, 1000)).abort_transaction(30)
    r.transaction(topic, texts[5000:]).commit_transaction(30)
    still_open = r.transaction(topic, some_texts(r, 1000))
    count(r, topic, texts, **{"isolation.level": "read_committed"})
    still_open.abort_transaction(30)


def windows_stopped_and_resumed(r):
    """Turnover per city and ten minutes of event time. The job is killed when its first windows are out, and goes on from its checkpoint."""
    orders = list(shop.orders(r.random, 20_000))
    topic, out = r.topic("orders", 4), r.topic("turnover", 2)

    def sell(some):
        r.write(topic, ((o["city"], json.dumps(o)) for o in some))

    def windows():
        return [(m.key().decode(), *json.loads(m.value()).values()) for m in r.read(out)]

    first = job(r, "windows", topic, out, r.folder / "checkpoint", "forever")

    def more_than(n):
        if first.poll() is not None:
            raise RuntimeError(f"the job ended with {first.returncode}")
        assert len(windows()) > n, f"{n} windows and no more"
        return len(windows())

    sell(orders[:5000])
    noted = retry(lambda: more_than(0), 60)
    sell(orders[5000:10_000])
    written = retry(lambda: more_than(noted), 30)
    kill(first)
    sell(orders[10_000:])
    sell([orders[-1] | {"at": orders[-1]["at"] + shop.HOUR * 24, "city": "-"}])  # closes all windows before it
    finish(job(r, "windows", topic, out, r.folder / "checkpoint", "to the end"), 90)
    got = windows()
    same(sorted(set(got)), shop.turnover(orders, WINDOW), "windows")
    assert len(got) - len(set(got)) <= written - noted, f"{len(got)} records for {len(set(got))} windows: it began anew"
    return f"{written} windows before the kill, {len(got) - len(set(got))} written twice"


CASES = [word_count_of_a_topic, windows_stopped_and_resumed, word_count_of_what_is_committed]
